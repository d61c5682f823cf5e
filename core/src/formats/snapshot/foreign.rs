//! Tells a snapshot from a file that `-snapshot` names by mistake, which the agent would overwrite.
//!
//! The format has no header, and a power cut can truncate a snapshot or replace any part of it by NUL bytes.
//! Other files have NUL bytes too, and an archive or a log can even contain records. So a file is cut into
//! *pieces* at each newline and NUL byte, and these decide:
//!
//! - A file that starts with a record is a snapshot, whatever has happened to its end.
//! - Otherwise at least half of its pieces must be records. The beginning of a cut record does not
//!   count, and neither does the first text after a NUL byte, which may be the end of one.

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
    let (mut follows_nul, mut has_seen_tail) = (false, false);
    let (mut records, mut others) = (0_usize, 0_usize);
    for (index, with_end) in text.split_inclusive(|it| b"\n\0".contains(it)).enumerate() {
        let piece = Piece::new(with_end);
        let may_be_tail = follows_nul && !has_seen_tail && piece.is_text();
        follows_nul = with_end.ends_with(&[0]);
        if piece.text.is_empty() || piece.is_cut && piece.begins_record() {
            continue;
        }
        if piece.is_record() {
            if index == 0 {
                return false;
            }
            records = records.saturating_add(1);
        } else if index == 0 && piece.is_cut {
            // A tar archive starts like this, with the name of its first file.
            return true;
        } else if may_be_tail {
            has_seen_tail = true;
        } else {
            others = others.saturating_add(1);
        }
    }
    others > records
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
        matches!(Line::read(self.text), Ok(Some(_)))
            || RecordLine::read(self.text).is_some()
            || self.text.starts_with(COORDINATE)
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
