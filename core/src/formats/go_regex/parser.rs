//! Parses a pattern by Go's rules, in one pass and without recursion. (regexp/syntax/parse.go, Perl
//! flags)

use alloc::vec::Vec;

use super::classes::{parse_class, parse_named};
use super::error::{ErrorCode, GoRegexError};
use super::escape::{
    Parsed, RUNE_MAX, Rune, after, check_utf8, consumed, next_rune, parse_escape, until,
};
use super::program::{Look, Tree};
use super::ranges::Ranges;
use super::stack::{Group, Stack};
use super::unicode::Case;

/// Parses a whole pattern. Returns its tree, and the classes to which that refers.
pub(super) fn parse(pattern: &[u8]) -> Result<(Tree, Vec<Ranges>), GoRegexError> {
    let mut parser = Parser {
        pattern,
        stack: Stack::default(),
        flags: Flags::DEFAULT,
    };
    let mut rest = pattern;
    let mut last_repeat = None;
    while let Some(&first) = rest.first() {
        let before = rest;
        let repeat = parse_count(before);
        rest = match (first, &repeat) {
            (_, Some(repeat)) => parser.repeat(repeat, before, last_repeat)?,
            (b'(', _) => parser.open(before)?,
            (b')', _) => parser.close(before)?,
            (b'\\', _) => parser.backslash(before)?,
            (b'[', _) => parser.bracket(before)?,
            (_, _) => parser.single(first, before)?,
        };
        last_repeat = repeat.map(|_| before);
    }
    match parser.stack.finish() {
        Ok(Some(parsed)) => Ok(parsed),
        Ok(None) => Err(ErrorCode::MissingParen.quoting(pattern)),
        Err(code) => Err(code.quoting(pattern)),
    }
}

/// The flags that `(?flags)` can set. `U` is parsed but ignored, because it only affects which
/// match is found.
#[derive(Clone, Copy)]
pub(super) struct Flags {
    case: Case,
    multi_line: bool,
    dot_newline: bool,
}

impl Flags {
    const DEFAULT: Self = Self {
        case: Case::Sensitive,
        multi_line: false,
        dot_newline: false,
    };
}

struct Parser<'p> {
    pattern: &'p [u8],
    stack: Stack,
    flags: Flags,
}

impl<'p> Parser<'p> {
    /// Handles a repetition. Like the other handlers, it returns the rest of the pattern.
    fn repeat(
        &mut self,
        repeat: &Count<'p>,
        before: &'p [u8],
        last_repeat: Option<&'p [u8]>,
    ) -> Result<&'p [u8], GoRegexError> {
        let refuse = |code: ErrorCode, rest| Err(code.quoting(consumed(before, rest)));
        if repeat.min > COUNT_MAX
            || repeat
                .max
                .is_some_and(|max| max > COUNT_MAX || max < repeat.min)
        {
            return refuse(ErrorCode::InvalidRepeatSize, repeat.rest);
        }
        // A `?` after the operator makes it lazy, which does not change whether a text matches.
        let rest = repeat.rest.strip_prefix(b"?").unwrap_or(repeat.rest);
        if let Some(last) = last_repeat {
            return Err(ErrorCode::InvalidRepeatOp.quoting(consumed(last, rest)));
        }
        match self.stack.repeat(repeat.min, repeat.max, repeat.counted) {
            Ok(()) => Ok(rest),
            Err(code @ (ErrorCode::MissingRepeatArgument | ErrorCode::InvalidRepeatSize)) => {
                refuse(code, rest)
            }
            Err(code) => Err(code.quoting(self.pattern)),
        }
    }

    /// Handles `(`, including the syntax that starts with `(?`.
    fn open(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        let Some(body) = text.strip_prefix(b"(?") else {
            self.stack.open(Group::Capturing, self.flags);
            return Ok(after(text, 1));
        };
        // `(?P<name>` is known to every release of Go, `(?<name>` since Go 1.22.
        if let Some(name) = body.strip_prefix(b"P<").or_else(|| body.strip_prefix(b"<"))
            && !name.is_empty()
        {
            let rest = capture_name(text, name)?;
            self.stack.open(Group::Capturing, self.flags);
            return Ok(rest);
        }
        let ((flags, is_group), rest) = parse_flags(text, body, self.flags)?;
        if is_group {
            self.stack.open(Group::Plain, self.flags);
        }
        self.flags = flags;
        Ok(rest)
    }

    fn close(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        match self.stack.close().map_err(|code| self.whole(code))? {
            Some(outside) => self.flags = outside,
            None => return Err(self.whole(ErrorCode::UnexpectedParen)),
        }
        Ok(after(text, 1))
    }

    fn bracket(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        let found = parse_class(text, self.flags.case, &mut self.stack.tables)?;
        self.class(found)
    }

    fn backslash(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        let look = match text.get(1) {
            Some(b'A') => Look::Start,
            Some(b'z') => Look::End,
            Some(b'b') => Look::Boundary,
            Some(b'B') => Look::NoBoundary,
            // `\C` matches any single byte, which Go does not support.
            Some(b'C') => return Err(ErrorCode::InvalidEscape.quoting(br"\C")),
            Some(b'Q') => return self.quoted(after(text, 2)),
            Some(_) | None => return self.escape(text),
        };
        self.stack
            .push_look(look)
            .map_err(|code| self.whole(code))?;
        Ok(after(text, 2))
    }

    /// Handles the literal text between `\Q` and `\E`, or up to the end of the pattern.
    fn quoted(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        let (mut literal, rest) = until(text, br"\E").unwrap_or((text, &[]));
        while !literal.is_empty() {
            literal = self.literal(next_rune(literal)?)?;
        }
        Ok(rest)
    }

    /// Handles a class or a single character after a backslash.
    fn escape(&mut self, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        match parse_named(text, self.flags.case, &mut self.stack.tables)? {
            Some(found) => self.class(found),
            None => self.literal(parse_escape(text)?),
        }
    }

    fn class(&mut self, (found, rest): (Ranges, &'p [u8])) -> Result<&'p [u8], GoRegexError> {
        let pushed = self.stack.push_class(found);
        pushed.map(|()| rest).map_err(|code| self.whole(code))
    }

    fn literal(&mut self, (rune, rest): (Rune, &'p [u8])) -> Result<&'p [u8], GoRegexError> {
        let pushed = self.stack.push_literal(rune, self.flags.case);
        pushed.map(|()| rest).map_err(|code| self.whole(code))
    }

    /// Handles a one-byte operator or a literal character.
    fn single(&mut self, first: u8, text: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
        let stack = &mut self.stack;
        let pushed = match first {
            b'|' => stack.vertical_bar(),
            b'^' if self.flags.multi_line => stack.push_look(Look::LineStart),
            b'^' => stack.push_look(Look::Start),
            b'$' if self.flags.multi_line => stack.push_look(Look::LineEnd),
            b'$' => stack.push_look(Look::End),
            b'.' if self.flags.dot_newline => stack.push_class(Vec::from([(0, RUNE_MAX)])),
            b'.' => stack.push_class(Vec::from([(0, 0x09), (0x0B, RUNE_MAX)])),
            _ => return self.literal(next_rune(text)?),
        };
        pushed.map_err(|code| self.whole(code))?;
        Ok(after(text, 1))
    }

    /// Makes an error that quotes the whole pattern.
    fn whole(&self, code: ErrorCode) -> GoRegexError {
        code.quoting(self.pattern)
    }
}

/// Maximum count in braces.
const COUNT_MAX: u32 = 1000;

/// A repetition operator.
struct Count<'p> {
    min: u32,
    max: Option<u32>,
    counted: bool,
    rest: &'p [u8],
}

/// Parses the repetition operator at the start of `text`. Returns `None` if there is none, also for
/// braces without counts.
fn parse_count(text: &[u8]) -> Option<Count<'_>> {
    let rest = after(text, 1);
    let (min, max) = match text.first()? {
        b'*' => (0, None),
        b'+' => (1, None),
        b'?' => (0, Some(1)),
        b'{' => return parse_braces(rest),
        _ => return None,
    };
    Some(Count {
        min,
        max,
        counted: false,
        rest,
    })
}

fn parse_braces(text: &[u8]) -> Option<Count<'_>> {
    let (min, rest) = parse_decimal(text)?;
    let (max, rest) = match rest.strip_prefix(b",") {
        None => (Some(min), rest),
        Some(rest) if rest.first() == Some(&b'}') => (None, rest),
        Some(rest) => {
            let (max, rest) = parse_decimal(rest)?;
            (Some(max), rest)
        }
    };
    Some(Count {
        min,
        max,
        counted: true,
        rest: rest.strip_prefix(b"}")?,
    })
}

/// Parses a number without leading zeros. Saturates if it is too large.
fn parse_decimal(text: &[u8]) -> Option<(u32, &[u8])> {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let number = consumed(text, after(text, digits));
    if number.is_empty() || (number.len() > 1 && number.first() == Some(&b'0')) {
        return None;
    }
    let append = |value: u32, byte: &u8| {
        value
            .saturating_mul(10)
            .saturating_add(u32::from(byte.wrapping_sub(b'0')))
    };
    Some((number.iter().fold(0, append), after(text, digits)))
}

/// Parses a group name up to its `>`. `text` starts at the group's parenthesis. As in Go 1.19,
/// duplicate names are allowed.
fn capture_name<'p>(text: &'p [u8], body: &'p [u8]) -> Result<&'p [u8], GoRegexError> {
    let Some((name, rest)) = until(body, b">") else {
        check_utf8(text)?;
        return Err(ErrorCode::InvalidNamedCapture.quoting(text));
    };
    check_utf8(name)?;
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    if name.is_empty() || !name.iter().all(is_word) {
        return Err(ErrorCode::InvalidNamedCapture.quoting(consumed(text, rest)));
    }
    Ok(rest)
}

/// Parses flags up to `:` or `)`. The value is `true` after `:`, which starts a group.
fn parse_flags<'p>(text: &'p [u8], body: &'p [u8], outside: Flags) -> Parsed<'p, (Flags, bool)> {
    let mut flags = outside;
    let mut on = true;
    // Whether a flag follows the `-`.
    let mut complete = true;
    let mut rest = body;
    while !rest.is_empty() {
        let (rune, next) = next_rune(rest)?;
        rest = next;
        match u8::try_from(rune).unwrap_or_default() {
            b'i' => flags.case = if on { Case::Folded } else { Case::Sensitive },
            b'm' => flags.multi_line = on,
            b's' => flags.dot_newline = on,
            b'U' => (),
            b'-' if on => {
                on = false;
                complete = false;
                continue;
            }
            end @ (b':' | b')') if complete => return Ok(((flags, end == b':'), rest)),
            _ => break,
        }
        complete = true;
    }
    Err(ErrorCode::InvalidPerlOp.quoting(consumed(text, rest)))
}
