//! Character classes: `[..]`, `\d`, `\p{..}`, `[:alpha:]`.

use alloc::vec::Vec;

use super::error::{ErrorCode, GoRegexError};
use super::escape::{
    Parsed, Rune, after, check_utf8, consumed, next_rune, parse_escape, strip_caret, until,
};
use super::ranges::{Ranges, merged, negated};
use super::unicode::{Case, Tables};

/// Number of ranges from named classes at which they are merged. It is more than the largest
/// property has.
const RANGES_MERGED_AT: usize = 4_096;

/// A named class and the rest of the pattern, or `None` if the text starts with something else.
type Named<'p> = Result<Option<(Ranges, &'p [u8])>, GoRegexError>;

/// Parses the bracketed class at the start of `text`.
pub(super) fn parse_class<'p>(
    text: &'p [u8],
    case: Case,
    tables: &mut Tables,
) -> Parsed<'p, Ranges> {
    let (mut rest, is_negated) = strip_caret(after(text, 1));
    // Single characters are collected and case-folded at the end. Ranges of named classes are
    // merged regularly, so that repeated names do not multiply the cost.
    let mut plain: Vec<(Rune, Rune)> = Vec::new();
    let mut named: Vec<(Rune, Rune)> = Vec::new();
    let mut room = RANGES_MERGED_AT;
    // A `]` directly after the opening bracket is a literal.
    let mut first = true;
    while first || rest.first() != Some(&b']') {
        first = false;
        if let Some((found, next)) = parse_named(rest, case, tables)? {
            named.extend(found);
            if named.len() >= room {
                named = merged(named);
                room = named.len().saturating_mul(2).max(RANGES_MERGED_AT);
            }
            rest = next;
            continue;
        }
        let (range, next) = parse_range(rest, text)?;
        rest = next;
        plain.push(range);
    }
    if case == Case::Folded {
        plain = tables.fold(&merged(plain));
    }
    plain.append(&mut named);
    let found = merged(plain);
    Ok((
        if is_negated { negated(&found) } else { found },
        after(rest, 1),
    ))
}

/// Parses `[:name:]`, `\p{name}` or `\d`. Returns `None` if something else follows.
pub(super) fn parse_named<'p>(text: &'p [u8], case: Case, tables: &mut Tables) -> Named<'p> {
    if let Some(found) = parse_posix(text, case, tables)? {
        return Ok(Some(found));
    }
    if let Some(found) = parse_property(text, case, tables)? {
        return Ok(Some(found));
    }
    Ok(parse_perl(text, case, tables))
}

/// Parses one character or a range. `whole` is the text that the error about an unclosed class
/// quotes.
fn parse_range<'p>(text: &'p [u8], whole: &[u8]) -> Parsed<'p, (Rune, Rune)> {
    let (low, rest) = parse_char(text, whole)?;
    // A `-` at the end of the class is a literal.
    if !matches!(rest, [b'-', next, ..] if *next != b']') {
        return Ok(((low, low), rest));
    }
    let (high, rest) = parse_char(after(rest, 1), whole)?;
    if high < low {
        return Err(ErrorCode::InvalidCharRange.quoting(consumed(text, rest)));
    }
    Ok(((low, high), rest))
}

fn parse_char<'p>(text: &'p [u8], whole: &[u8]) -> Parsed<'p, Rune> {
    match text.first() {
        None => Err(ErrorCode::MissingBracket.quoting(whole)),
        Some(b'\\') => parse_escape(text),
        Some(_) => next_rune(text),
    }
}

/// Parses `\d`, `\s`, `\w` or their negations. Returns `None` if something else follows. All of
/// them are ASCII classes.
fn parse_perl<'p>(text: &'p [u8], case: Case, tables: &mut Tables) -> Option<(Ranges, &'p [u8])> {
    let [b'\\', letter, rest @ ..] = text else {
        return None;
    };
    let plain: &[(u8, u8)] = match letter.to_ascii_lowercase() {
        b'd' => DIGIT,
        b's' => &[(b'\t', b'\n'), (0x0C, b'\r'), (b' ', b' ')],
        b'w' => WORD,
        _ => return None,
    };
    Some((
        group(plain, letter.is_ascii_uppercase(), case, tables),
        rest,
    ))
}

/// Parses `[:name:]` or `[:^name:]`. Returns `None` if something else follows.
fn parse_posix<'p>(text: &'p [u8], case: Case, tables: &mut Tables) -> Named<'p> {
    let Some((name, rest)) = text.strip_prefix(b"[:").and_then(|body| until(body, b":]")) else {
        return Ok(None);
    };
    let (name, is_negated) = strip_caret(name);
    match POSIX.iter().find(|(known, _)| known.as_bytes() == name) {
        Some((_, plain)) => Ok(Some((group(plain, is_negated, case, tables), rest))),
        None => Err(ErrorCode::InvalidCharRange.quoting(consumed(text, rest))),
    }
}

/// Parses `\pN`, `\p{Name}` or their negations. Returns `None` if something else follows.
fn parse_property<'p>(text: &'p [u8], case: Case, tables: &mut Tables) -> Named<'p> {
    let [b'\\', letter @ (b'p' | b'P'), body @ ..] = text else {
        return Ok(None);
    };
    let (first, rest) = next_rune(body)?;
    let (name, rest) = if first == Rune::from(b'{') {
        let Some((name, rest)) = until(rest, b"}") else {
            check_utf8(text)?;
            return Err(ErrorCode::InvalidCharRange.quoting(text));
        };
        check_utf8(name)?;
        (name, rest)
    } else {
        (consumed(body, rest), rest)
    };
    let (name, inverted) = strip_caret(name);
    let Some(mut found) = tables.property(name, case) else {
        return Err(ErrorCode::InvalidCharRange.quoting(consumed(text, rest)));
    };
    if (*letter == b'P') != inverted {
        found = negated(&found);
    }
    Ok(Some((found, rest)))
}

fn group(plain: &[(u8, u8)], is_negated: bool, case: Case, tables: &mut Tables) -> Ranges {
    let mut found: Ranges = plain
        .iter()
        .map(|&(start, end)| (start.into(), end.into()))
        .collect();
    if case == Case::Folded {
        found = tables.fold(&found);
    }
    if is_negated { negated(&found) } else { found }
}

const DIGIT: &[(u8, u8)] = &[(b'0', b'9')];
const WORD: &[(u8, u8)] = &[(b'0', b'9'), (b'A', b'Z'), (b'_', b'_'), (b'a', b'z')];

/// Names in `[:name:]`. (regexp/syntax/perl_groups.go)
const POSIX: &[(&str, &[(u8, u8)])] = &[
    ("alnum", &[(b'0', b'9'), (b'A', b'Z'), (b'a', b'z')]),
    ("alpha", &[(b'A', b'Z'), (b'a', b'z')]),
    ("ascii", &[(0, 0x7F)]),
    ("blank", &[(b'\t', b'\t'), (b' ', b' ')]),
    ("cntrl", &[(0, 0x1F), (0x7F, 0x7F)]),
    ("digit", DIGIT),
    ("graph", &[(b'!', b'~')]),
    ("lower", &[(b'a', b'z')]),
    ("print", &[(b' ', b'~')]),
    (
        "punct",
        &[(b'!', b'/'), (b':', b'@'), (b'[', b'`'), (b'{', b'~')],
    ),
    ("space", &[(b'\t', b'\r'), (b' ', b' ')]),
    ("upper", &[(b'A', b'Z')]),
    ("word", WORD),
    ("xdigit", &[(b'0', b'9'), (b'A', b'F'), (b'a', b'f')]),
];
