//! Ranges of numbered names, which the commands, the diagnosis and the simulator share.
//!
//! There are three notations: `web[1-3,7]`, `web1..3` and `web1..web3`. Numbers keep the leading
//! zeros of the first one, and a backslash makes the next character literal. Callers first look for
//! a member with exactly that name, which wins over a range.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Maximum digits of a number in a range.
const DIGITS_MAX: usize = 18;
/// Maximum bytes of the names of one item.
pub const BYTES_MAX: usize = 700 << 10;

/// The reason why an item cannot be expanded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RangeError {
    /// A bracket has no partner.
    #[error("a {0} is missing")]
    Missing(char),
    /// There is nothing to escape.
    #[error("it ends with a backslash")]
    Backslash,
    /// The text between brackets is not numeric.
    #[error("expected a number or a range such as 01-30, found '{0:.40}'")]
    NotANumber(String),
    /// The first number is the higher one.
    #[error("the range {0} runs backwards")]
    Backwards(String),
    /// The two numbers have different padding.
    #[error("the ends of the range {0} differ in their leading zeros")]
    Padding(String),
    /// There are more names than the caller allows, or they exceed [`BYTES_MAX`].
    #[error("it has too many names")]
    TooMany,
}

/// Returns the names that an item stands for, `most` at the most. An item without a range is one
/// name.
///
/// # Errors
/// Fails if a range in brackets is malformed, or if there are too many names.
pub fn expand(item: &[u8], most: usize) -> Result<Vec<Vec<u8>>, RangeError> {
    let rewritten = with_brackets(item);
    let mut rest = rewritten.as_deref().unwrap_or(item);
    // The names as far as the item has been read. They grow in step.
    let mut names = alloc::vec![Vec::new()];
    loop {
        rest = match rest {
            [] => return Ok(names),
            [b'[', inside @ ..] => {
                let end = inside.iter().position(|&byte| byte == b']');
                let (inside, after) = inside.split_at(end.ok_or(RangeError::Missing(']'))?);
                let numbers = numbers(&String::from_utf8_lossy(inside), most / names.len())?;
                if names.len() * numbers.len() * names[0].len() > BYTES_MAX {
                    return Err(RangeError::TooMany);
                }
                let longer = |name: &Vec<u8>| {
                    Vec::from_iter(numbers.iter().map(|it| [name, it.as_bytes()].concat()))
                };
                names = names.iter().flat_map(longer).collect();
                &after[1..]
            }
            [b']', ..] => return Err(RangeError::Missing('[')),
            [b'\\'] => return Err(RangeError::Backslash),
            [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                names.iter_mut().for_each(|name| name.push(*byte));
                after
            }
        };
        if names.len() * names[0].len() > BYTES_MAX {
            return Err(RangeError::TooMany);
        }
    }
}

/// Returns `true` if an item has one of the two notations with dots.
pub fn is_dotted(item: &[u8]) -> bool {
    with_brackets(item).is_some()
}

/// Rewrites `web1..3` or `web1..web3` as `web[1-3]`. Returns `None` for any other item.
fn with_brackets(item: &[u8]) -> Option<Vec<u8>> {
    if item.iter().any(|byte| br"[]\ ".contains(byte)) {
        return None;
    }
    let dots = item.windows(2).position(|pair| pair == b"..")?;
    let (first, last) = (&item[..dots], &item[dots + 2..]);
    let range = |before: &[u8], low: &[u8], high: &[u8], after: &[u8]| {
        let is_valid =
            padded(number(high)?, low.len()).as_bytes() == high && number(low)? <= number(high)?;
        is_valid.then(|| [before, b"[", low, b"-", high, b"]", after].concat())
    };
    numbers_in(first).find_map(|(before, low, after)| {
        let whole = last.strip_circumfix(before, after);
        let short = after.is_empty().then_some(last);
        let mut ends = whole.into_iter().chain(short);
        ends.find_map(|high| range(before, low, high, after))
    })
}

/// Returns each run of digits in a name, with the text before and after it.
fn numbers_in(name: &[u8]) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
    let mut end = 0;
    chunks(name).filter_map(move |chunk| {
        end += chunk.len();
        let parts = (&name[..end - chunk.len()], chunk, &name[end..]);
        chunk[0].is_ascii_digit().then_some(parts)
    })
}

/// Splits a name into runs of digits and runs of other bytes.
fn chunks(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    name.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit())
}

fn padded(number: u64, width: usize) -> String {
    format!("{number:0width$}")
}

/// Expands the text between brackets to at most `most` numbers.
fn numbers(text: &str, most: usize) -> Result<Vec<String>, RangeError> {
    let mut numbers = Vec::new();
    for range in text.split(',').map(str::trim) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (Some(low), Some(high)) = (number(first.as_bytes()), number(last.as_bytes())) else {
            return Err(RangeError::NotANumber(range.into()));
        };
        if low > high {
            return Err(RangeError::Backwards(range.into()));
        } else if padded(high, first.len()) != last {
            return Err(RangeError::Padding(range.into()));
        } else if high - low >= (most - numbers.len()) as u64 {
            return Err(RangeError::TooMany);
        }
        numbers.extend((low..=high).map(|it| padded(it, first.len())));
    }
    Ok(numbers)
}

fn number(digits: &[u8]) -> Option<u64> {
    let is_number = digits.len() <= DIGITS_MAX && digits.iter().all(u8::is_ascii_digit);
    str::from_utf8(digits)
        .ok()
        .filter(|_| is_number)?
        .parse()
        .ok()
}

/// Returns a key that sorts names with their numbers by value: `web2` comes before `web10`.
pub fn natural_order(name: &[u8]) -> impl Ord + use<> {
    #[derive(PartialEq, Eq, PartialOrd, Ord)]
    enum Chunk {
        /// Without leading zeros, the longer number is the larger one.
        Number {
            len: usize,
            digits: Vec<u8>,
        },
        Text(Vec<u8>),
    }

    let chunk = |bytes: &[u8]| {
        if !bytes[0].is_ascii_digit() {
            return Chunk::Text(bytes.to_vec());
        }
        let digits = Vec::from_iter(bytes.iter().copied().skip_while(|&digit| digit == b'0'));
        let len = digits.len();
        Chunk::Number { len, digits }
    };
    (Vec::from_iter(chunks(name).map(chunk)), name.to_vec())
}

/// Consecutive names, written for people.
pub struct NameRange {
    /// `web1..3`, or `web[1-3].lan` if the number is not at the end, or a single name.
    pub text: String,
    /// The number of names.
    pub count: usize,
}

/// Shortens names that are in natural order. At least `shortest` names in a row become a range.
///
/// The result is for reading, and each range can be counted or left out. For a list that a command
/// accepts, see [`fold`].
pub fn consecutive(mut names: &[&str], shortest: usize) -> Vec<NameRange> {
    let mut ranges = Vec::new();
    while let Some(first) = names.first() {
        let counted = numbers_in(first.as_bytes()).filter_map(|(before, low, after)| {
            let (start, width) = (number(low)?, low.len());
            let is_next = |&(name, next): &(&&str, u64)| {
                name.as_bytes() == [before, padded(next, width).as_bytes(), after].concat()
            };
            let count = names.iter().zip(start..).take_while(is_next).count();
            let high = padded(start + (count as u64).saturating_sub(1), width);
            let text = match after {
                [] => [before, low, b"..", high.as_bytes()].concat(),
                _ => [before, b"[", low, b"-", high.as_bytes(), b"]", after].concat(),
            };
            let text = String::from_utf8_lossy(&text).into();
            Some(NameRange { text, count })
        });
        let longest = counted.max_by_key(|range| range.count);
        let range = longest.filter(|range| range.count >= shortest.max(2));
        let range = range.unwrap_or_else(|| NameRange {
            text: (*first).into(),
            count: 1,
        });
        names = &names[range.count..];
        ranges.push(range);
    }
    ranges
}

/// Returns a list of items with these names. Ranges cover the first or the last number in the
/// names, whichever is shorter.
///
/// Unlike [`consecutive`], it takes names in any order, joins ranges across gaps (`web[1-3,7]`), and escapes
/// the characters that have a meaning in a list.
pub fn fold<'a>(names: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let names = Vec::from_iter(names);
    let (last, first) = (fold_at(&names, true), fold_at(&names, false));
    if first.len() < last.len() {
        first
    } else {
        last
    }
}

fn fold_at(names: &[&[u8]], at_last: bool) -> Vec<u8> {
    // The numbers with their lengths, by the text around them. `None` for a name without a number.
    let mut patterns = BTreeMap::<_, BTreeSet<(usize, u64)>>::new();
    for &name in names {
        match split(name, at_last) {
            Some((before, digits, after)) => {
                _ = patterns
                    .entry((before, Some(after)))
                    .or_default()
                    .insert(digits)
            }
            None => _ = patterns.entry((name, None)).or_default(),
        }
    }
    let item = |((before, after), numbers): ((&[u8], Option<&[u8]>), BTreeSet<_>)| {
        let ranges = ranges(&numbers);
        let middle = if numbers.len() > 1 {
            format!("[{ranges}]")
        } else {
            ranges
        };
        [
            escape(before),
            middle.into(),
            escape(after.unwrap_or_default()),
        ]
        .concat()
    };
    Vec::from_iter(patterns.into_iter().map(item)).join(&b',')
}

/// The text before a number, its length and value, and the text after it.
type Split<'a> = (&'a [u8], (usize, u64), &'a [u8]);

/// Splits a name around its first or last number.
fn split(name: &[u8], at_last: bool) -> Option<Split<'_>> {
    let mut all = numbers_in(name);
    let (before, digits, after) = if at_last { all.last() } else { all.next() }?;
    Some((before, (digits.len(), number(digits)?), after))
}

fn ranges(numbers: &BTreeSet<(usize, u64)>) -> String {
    let mut ranges: Vec<(String, String, u64)> = Vec::new();
    for &(width, number) in numbers {
        let text = padded(number, width);
        match ranges.last_mut() {
            Some((first, last, high)) if padded(*high + 1, first.len()) == text => {
                (*last, *high) = (text, number);
            }
            _ => ranges.push((text.clone(), text, number)),
        }
    }
    let range = |(first, last, _)| {
        if first == last {
            first
        } else {
            format!("{first}-{last}")
        }
    };
    Vec::from_iter(ranges.into_iter().map(range)).join(",")
}

fn escape(text: &[u8]) -> Vec<u8> {
    let escaped = |&byte: &u8| {
        br",[]\# "
            .contains(&byte)
            .then_some(b'\\')
            .into_iter()
            .chain([byte])
    };
    text.iter().flat_map(escaped).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(item: &str) -> String {
        let names = expand(item.as_bytes(), 100).unwrap();
        String::from_utf8(names.join(&b' ')).unwrap()
    }

    #[test]
    fn three_notations_mean_the_same() {
        for item in ["web[08-10]", "web08..10", "web08..web10"] {
            assert_eq!(expanded(item), "web08 web09 web10");
        }
        assert_eq!(expanded("dc1-ü9.z2..dc1-ü10.z2"), "dc1-ü9.z2 dc1-ü10.z2");
        assert_eq!(expanded("10.0.0.1..2"), "10.0.0.1 10.0.0.2");
        assert_eq!(expand(b"n1..1000", 100), Err(RangeError::TooMany));
    }

    #[test]
    fn other_dots_belong_to_the_name() {
        for name in [
            "a..c", "n3..n1", "a1..b3", "n1..n03", "n1.x..3", "..", "n1..",
        ] {
            assert_eq!(expanded(name), name);
        }
        assert_eq!(expanded(r"n1\..3"), "n1..3");
    }

    #[test]
    fn every_number_in_a_name_sorts_by_its_value() {
        let sorted =
            "7 db r2h9 r2h10 r10h1 web web01 web1 web2 web10 web99999999999999999999 web-1";
        let mut names = Vec::from_iter(sorted.rsplit(' '));
        names.sort_by_key(|name| natural_order(name.as_bytes()));
        assert_eq!(names.join(" "), sorted);
    }

    #[test]
    fn runs_expand_to_their_names() {
        let names = "a db1 db2 h9 h10 h11 h13 w1.dc1 w2.dc1 w3.dc1";
        let ranges = consecutive(&Vec::from_iter(names.split(' ')), 3);
        let texts = Vec::from_iter(ranges.iter().map(|range| range.text.as_str()));
        assert_eq!(texts, ["a", "db1", "db2", "h9..11", "h13", "w[1-3].dc1"]);
        assert_eq!(
            Vec::from_iter(texts.into_iter().map(expanded)).join(" "),
            names
        );
    }
}
