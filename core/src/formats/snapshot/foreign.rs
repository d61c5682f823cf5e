//! Tells a snapshot from a file that `-snapshot` names by mistake, which the agent would overwrite.
//!
//! The format has no header, and a power cut can truncate a snapshot or replace any part of it by NUL bytes.
//! Other files have NUL bytes too, and an archive or a log can even contain records. So a file is cut into
//! *pieces* at each newline and NUL byte, and these decide:
//!
//! - A file that starts with a record is a snapshot, whatever has happened to its end.
//! - Any other file with records must have at least as many of them as of other pieces, apart from comments
//!   and the remains of cut records.
//! - A file without records may only have the remains of one.
//!
//! `leave`, `clock:` and `coordinate:` occur in other texts too, so these records outweigh nothing.

use super::{
    ALIVE, ALONE, CLOCK, COORDINATE, EVENT_CLOCK, EXPIRES, FAILED, INCARNATION, LEAVE, LEFT, Line,
    NOT_ALIVE, PRUNED, QUERY_CLOCK,
};
use crate::formats::event_record::{ATTEMPT, HANDLED, MARKS, RecordLine};

/// The beginnings of all records that have a value.
const KEYWORDS: [&[u8]; 15] = [
    ALIVE,
    NOT_ALIVE,
    CLOCK,
    EVENT_CLOCK,
    QUERY_CLOCK,
    COORDINATE,
    FAILED,
    EXPIRES,
    LEFT,
    PRUNED,
    ALONE,
    INCARNATION,
    HANDLED.as_bytes(),
    ATTEMPT.as_bytes(),
    MARKS.as_bytes(),
];

/// Returns `true` if a file cannot be a snapshot, not even one that a power cut has damaged.
pub fn is_foreign(bytes: &[u8]) -> bool {
    let text = bytes.trim_prefix("\u{feff}".as_bytes()).trim_ascii_start();
    let (mut records, mut others, mut comments, mut tails) = (0_u64, 0_u64, 0_u64, 0_u64);
    let (mut ambiguous, mut follows_nul) = (0_u64, false);
    for (index, with_end) in text.split_inclusive(|it| b"\n\0".contains(it)).enumerate() {
        let piece = Piece::new(with_end);
        let may_be_tail = follows_nul && piece.is_text();
        follows_nul = with_end.ends_with(&[0]);
        if piece.text.is_empty() || piece.is_cut && piece.begins_record() {
            continue;
        }
        let count = match index {
            _ if piece.is_ambiguous() => &mut ambiguous,
            0 if piece.is_record() => return false,
            // A tar archive starts like this, with the name of its first file.
            0 if piece.is_cut => return true,
            _ if piece.is_record() => &mut records,
            _ if may_be_tail => &mut tails,
            _ if piece.text.starts_with(b"#") => &mut comments,
            _ => &mut others,
        };
        *count = count.saturating_add(1);
    }
    let has_no_record = records == 0 && ambiguous == 0;
    others > records || has_no_record && (comments > 0 || tails > 1)
}

/// The bytes up to a newline, a NUL byte or the end of the file.
struct Piece<'a> {
    text: &'a [u8],
    /// Set if it does not end with a newline.
    is_cut: bool,
}

impl<'a> Piece<'a> {
    fn new(with_end: &'a [u8]) -> Self {
        Self {
            text: with_end.trim_suffix(&[0]).trim_ascii_end(),
            is_cut: !with_end.ends_with(b"\n"),
        }
    }

    fn is_record(&self) -> bool {
        matches!(Line::read(self.text), Ok(Some(_))) || RecordLine::read(self.text).is_some()
    }

    fn is_ambiguous(&self) -> bool {
        matches!(
            Line::read(self.text),
            Ok(Some(Line::Leave | Line::Clock(_)))
        ) || self.text.starts_with(COORDINATE)
    }

    fn begins_record(&self) -> bool {
        let begins =
            |keyword: &&[u8]| keyword.starts_with(self.text) || self.text.starts_with(keyword);
        KEYWORDS.iter().any(begins) || LEAVE.starts_with(self.text)
    }

    fn is_text(&self) -> bool {
        !self.text.iter().any(u8::is_ascii_control)
    }
}
