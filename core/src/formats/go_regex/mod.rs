//! Go's regular expressions, compatible with HashiCorp's Serf agent (built with Go 1.19).
//!
//! Member filters and query filters are patterns of Go's `regexp` package. The syntax of Rust's
//! packages differs in about a third of the unusual cases, and they would add 0.8 MB to each
//! program. Patterns that Go rejects are rejected with Go's error text. The compiled size of a
//! pattern also decides which query filters a node answers, so it must not depend on a library.
//!
//! Differences from Go 1.19:
//!
//! * A group can also be named with `(?<name>`, as in Go 1.22 and later.
//! * A pattern may have up to [`PATTERN_BYTES_MAX`] bytes, and [`PROGRAM_BYTES_MAX`] when compiled.
//!   Go's limit is about 128 MiB. Longer patterns are rejected with Go's text for its own limit,
//!   `regexp/syntax: internal error`.
//! * A surrogate such as `\x{D800}` never matches. In Go it matches U+FFFD in some patterns that
//!   start with `^`.
//!
//! As in Go, every byte of the searched text that is not valid UTF-8 counts as one U+FFFD.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects
)]

mod classes;
mod error;
mod escape;
mod parser;
mod program;
mod ranges;
mod stack;
mod unicode;

pub use error::{ErrorCode, GoRegexError};

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::string::String;
use core::str;

use escape::strip_caret;
use program::Program;

/// Maximum bytes of a pattern. Parsing some patterns takes time proportional to the square of their
/// length.
pub const PATTERN_BYTES_MAX: usize = 64 << 10;

/// Maximum bytes of a compiled pattern. It is low because a peer can send a pattern with every
/// query. `.{1000}` takes 12 kB.
pub const PROGRAM_BYTES_MAX: usize = 8 << 20;

/// Bytes charged for each pattern in addition to its compiled size, because every pattern takes
/// some time to prepare.
const PATTERN_COST: usize = 128;
/// The same for a pattern that may read the tables of Unicode, which takes far longer.
const UNICODE_PATTERN_COST: usize = 4 << 10;
/// Bytes charged for each byte of a pattern. A long character class takes time to parse but
/// compiles to almost nothing.
const PATTERN_BYTE_COST: usize = 64;

/// A compiled pattern of Go's `regexp` syntax.
#[derive(Clone, Debug)]
pub struct GoRegex(Matcher);

#[derive(Clone, Debug)]
enum Matcher {
    /// A pattern without special characters, except for `^` at its start and `$` at its end. It
    /// costs nothing.
    Text(Box<[u8]>, Anchors),
    Program(Program),
}

/// The ends of the searched text at which a pattern must match.
#[derive(Clone, Debug)]
struct Anchors {
    start: bool,
    end: bool,
}

impl GoRegex {
    /// Compiles a pattern like `regexp.Compile`.
    ///
    /// # Errors
    ///
    /// Rejects everything that Go 1.19 rejects, and patterns over [`PATTERN_BYTES_MAX`] or
    /// [`PROGRAM_BYTES_MAX`].
    pub fn new(pattern: &[u8]) -> Result<Self, GoRegexError> {
        Self::within(pattern, &mut { PROGRAM_BYTES_MAX })
    }

    /// Compiles a pattern and subtracts its cost from `bytes`, so that several patterns can share a
    /// limit. The cost covers the length of the pattern and its compiled size. If the pattern is
    /// too large, all bytes are subtracted.
    ///
    /// # Errors
    ///
    /// Rejects everything that Go 1.19 rejects, and patterns over [`PATTERN_BYTES_MAX`],
    /// [`PROGRAM_BYTES_MAX`] or `bytes`.
    pub fn within(pattern: &[u8], bytes: &mut usize) -> Result<Self, GoRegexError> {
        let too_big = || ErrorCode::InternalError.quoting(pattern);
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(too_big());
        }
        if let Some(text) = plain_text(pattern) {
            return Ok(Self(text));
        }
        *bytes = bytes.saturating_sub(
            pattern
                .len()
                .saturating_mul(PATTERN_BYTE_COST)
                .saturating_add(preparation_cost(pattern)),
        );
        if *bytes == 0 {
            return Err(too_big());
        }
        let (tree, classes) = parser::parse(pattern)?;
        let Some(program) = Program::new(&tree, classes, PROGRAM_BYTES_MAX.min(*bytes)) else {
            *bytes = 0;
            return Err(too_big());
        };
        *bytes = bytes.saturating_sub(program.memory());
        Ok(Self(Matcher::Program(program)))
    }

    /// Returns the compiled size in bytes. The worst-case time of a match is proportional to it
    /// times the length of the text.
    #[must_use]
    pub fn memory(&self) -> usize {
        match &self.0 {
            Matcher::Text(..) => 0,
            Matcher::Program(program) => program.memory(),
        }
    }

    /// Returns `true` if the pattern matches anywhere in the text, like `Regexp.MatchString`.
    #[must_use]
    pub fn is_match(&self, haystack: &[u8]) -> bool {
        match &self.0 {
            Matcher::Program(program) => program.is_match(&decode(haystack)),
            Matcher::Text(text, anchors) => match (anchors.start, anchors.end) {
                (true, true) => **text == *haystack,
                (true, false) => haystack.starts_with(text),
                (false, true) => haystack.ends_with(text),
                (false, false) => {
                    text.is_empty() || haystack.windows(text.len()).any(|window| *window == **text)
                }
            },
        }
    }
}

fn preparation_cost(pattern: &[u8]) -> usize {
    // A group with flags can turn on case folding.
    let may_read_tables = |text: &[u8]| match *text {
        [b'\\', b'p' | b'P', _] => true,
        [b'(', b'?', next] => next != b':',
        _ => false,
    };
    if pattern.windows(3).any(may_read_tables) {
        UNICODE_PATTERN_COST
    } else {
        PATTERN_COST
    }
}

/// Returns the matcher for a pattern without special characters, or `None` if it has some.
fn plain_text(pattern: &[u8]) -> Option<Matcher> {
    let (text, start) = strip_caret(pattern);
    let end = text.ends_with(b"$");
    let text = text.trim_suffix(b"$");
    let is_plain = text
        .iter()
        .all(|byte| byte.is_ascii() && !br"\.+*?()|[]{}^$".contains(byte));
    is_plain.then(|| Matcher::Text(text.into(), Anchors { start, end }))
}

/// Compiles a member filter: `^` is put in front of the pattern and `$` after it, without
/// parentheses. `bytes` is the limit as in [`GoRegex::within`].
///
/// So `a|b` means "starts with a, or ends with b", `*` alone is valid, and errors quote the added
/// characters too.
///
/// # Errors
///
/// As [`GoRegex::within`].
pub fn anchored(pattern: &[u8], bytes: &mut usize) -> Result<GoRegex, GoRegexError> {
    GoRegex::within(&[b"^", pattern, b"$"].concat(), bytes)
}

/// Decodes text like Go: every byte that is not part of valid UTF-8 becomes one U+FFFD.
fn decode(haystack: &[u8]) -> Cow<'_, str> {
    if let Ok(valid) = str::from_utf8(haystack) {
        return Cow::Borrowed(valid);
    }
    let mut text = String::new();
    for chunk in haystack.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
    }
    Cow::Owned(text)
}
