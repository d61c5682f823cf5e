//! Sets of member names, such as `web[01-30,35],db1`. A backslash makes the next character literal.
//! A set may be the content of a file, with one item per line, comments and a byte order mark.

use std::collections::{BTreeMap, BTreeSet};

use crate::output::lossy;

/// Maximum names of all sets together, and their bytes. They fit into one RPC request.
const NAMES_MAX: usize = 50_000;
const BYTES_MAX: usize = 700 << 10;
/// Maximum digits of a number in a range.
const DIGITS_MAX: usize = 18;
const BOM: &[u8] = "\u{feff}".as_bytes();

/// Returns the names in the values of a flag.
pub(super) fn expand<'a>(
    flag: &str,
    sets: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Vec<u8>>, String> {
    let mut names = Vec::new();
    for set in sets {
        let invalid = |why| format!("invalid {flag} '{:.80}': {why}", lossy(set));
        let before = names.len();
        expand_one(set, &mut names).map_err(invalid)?;
        // An unset shell variable must not select all members. A list of exceptions may be all comments.
        if names.len() == before && !(flag == "-exclude" && set.contains(&b'#')) {
            return Err(invalid("it has no name".into()));
        }
    }
    if names.iter().map(Vec::len).sum::<usize>() > BYTES_MAX {
        return Err(too_many());
    }
    Ok(names)
}

fn too_many() -> String {
    format!(
        "at most {NAMES_MAX} names with {} KiB can be listed. Select more with -tag",
        BYTES_MAX >> 10
    )
}

fn expand_one(mut set: &[u8], names: &mut Vec<Vec<u8>>) -> Result<(), String> {
    // The names of the current item, as far as it has been read. They grow in step.
    let mut item = vec![Vec::new()];
    let mut is_line_start = true;
    loop {
        set = skip_filler(set, item[0].is_empty(), is_line_start);
        is_line_start = matches!(set, [b'\n' | b'\r', ..]);
        let (literal, rest) = match set {
            // Names have no control characters, so a list can have one per line.
            [] | [b',' | b'\n' | b'\r', ..] => {
                let done = std::mem::replace(&mut item, vec![Vec::new()]);
                names.extend(done.into_iter().filter(|name| !name.is_empty()));
                match set.get(1..) {
                    _ if names.len() > NAMES_MAX => return Err(too_many()),
                    Some(rest) => (None, rest),
                    None => return Ok(()),
                }
            }
            [b'[', rest @ ..] => {
                let end = rest
                    .iter()
                    .position(|&byte| byte == b']')
                    .ok_or("a ] is missing")?;
                let numbers = numbers(&lossy(&rest[..end]), NAMES_MAX / item.len())?;
                let longer = |name: &Vec<u8>| {
                    Vec::from_iter(numbers.iter().map(|it| [name, it.as_bytes()].concat()))
                };
                item = item.iter().flat_map(longer).collect();
                (None, &rest[end + 1..])
            }
            [b']', ..] => return Err("a [ is missing".into()),
            [b'\\'] => return Err("it ends with a backslash".into()),
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => (Some(*byte), rest),
        };
        item.iter_mut().for_each(|name| name.extend(literal));
        if item.len() * item[0].len() > BYTES_MAX {
            return Err(too_many());
        }
        set = rest;
    }
}

/// Skips a byte order mark, blanks around an item, and a comment.
fn skip_filler(mut set: &[u8], is_item_start: bool, is_line_start: bool) -> &[u8] {
    if is_item_start {
        set = set.strip_prefix(BOM).unwrap_or(set);
    }
    let blanks = set.iter().take_while(|byte| b" \t".contains(byte)).count();
    match &set[blanks..] {
        rest @ [b'#', ..] if is_line_start || blanks > 0 => {
            let end = rest.iter().position(|byte| b"\r\n".contains(byte));
            &rest[end.unwrap_or(rest.len())..]
        }
        rest @ ([] | [b',' | b'\n' | b'\r', ..]) => rest,
        rest if is_item_start => rest,
        _ => set,
    }
}

/// Expands the text between brackets to at most `most` numbers. Those of a range have at least the
/// digits of its first one.
fn numbers(text: &str, most: usize) -> Result<Vec<String>, String> {
    let mut numbers = Vec::new();
    for range in text.split(',').map(str::trim) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (Some(low), Some(high)) = (number(first.as_bytes()), number(last.as_bytes())) else {
            return Err(format!(
                "expected a number or a range such as 01-30, found '{range:.40}'"
            ));
        };
        let padded = |number: u64| format!("{number:00$}", first.len());
        if low > high {
            return Err(format!("the range {range} runs backwards"));
        } else if padded(high) != last {
            return Err(format!(
                "the ends of the range {range} differ in their leading zeros"
            ));
        } else if high - low >= (most - numbers.len()) as u64 {
            return Err(too_many());
        }
        numbers.extend((low..=high).map(padded));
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

/// Returns a set with these names. Ranges cover the first or the last number in the names, whichever
/// is shorter.
pub(super) fn fold<'a>(names: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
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
    let mut digits = (0..name.len()).filter(|&at| name[at].is_ascii_digit());
    let inside = if at_last {
        digits.next_back()
    } else {
        digits.next()
    }?;
    let run =
        |bytes: &mut dyn Iterator<Item = &u8>| bytes.take_while(|it| it.is_ascii_digit()).count();
    let start = inside - run(&mut name[..inside].iter().rev());
    let end = inside + run(&mut name[inside..].iter());
    Some((
        &name[..start],
        (end - start, number(&name[start..end])?),
        &name[end..],
    ))
}

fn ranges(numbers: &BTreeSet<(usize, u64)>) -> String {
    let mut ranges: Vec<(String, String, u64)> = Vec::new();
    for &(width, number) in numbers {
        let text = format!("{number:0width$}");
        match ranges.last_mut() {
            Some((first, last, high)) if format!("{:01$}", *high + 1, first.len()) == text => {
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

    fn expanded(set: &str) -> Result<String, String> {
        let names = expand("-node", [set.as_bytes()].into_iter())?;
        Ok(lossy(&names.join(&b' ')))
    }

    #[test]
    fn ranges_expand_with_their_padding() {
        for (set, names) in [
            ("web[08-10],db1", "web08 web09 web10 db1"),
            ("n[9-10,3].lan", "n9.lan n10.lan n3.lan"),
            ("r[1-2]h[1-2]", "r1h1 r1h2 r2h1 r2h2"),
            ("a\r\n\r\nb,\n", "a b"),
            (r"a\,b,\[::1\]", "a,b [::1]"),
        ] {
            assert_eq!(expanded(set).as_deref(), Ok(names));
        }
    }

    #[test]
    fn lists_are_read_as_people_save_them() {
        for (set, names) in [
            (
                "\u{feff}# front, [old]\r\na\r\n\r\n\u{feff}b # rack 3",
                &["a", "b"][..],
            ),
            (" a \n\tb,  c[1, 2]\t\n  # d", &["a", "b", "c1", "c2"]),
            ("db#2,#3,my host", &["db#2", "#3", "my host"]),
            (r"\#a,b\ #c,d\ ", &["#a", "b #c", "d "]),
        ] {
            let found = expand("-node", [set.as_bytes()].into_iter()).unwrap();
            assert_eq!(Vec::from_iter(found.iter().map(|it| lossy(it))), names);
        }
        assert_eq!(
            expand("-exclude", [&b"# nobody"[..]].into_iter()),
            Ok(vec![])
        );
        assert!(expand("-exclude", [&b", \n"[..]].into_iter()).is_err());
        assert!(expanded("# nobody\n").unwrap_err().contains("no name"));
    }

    #[test]
    fn invalid_and_huge_sets_are_refused_with_the_reason() {
        for (set, reason) in [
            ("", "no name"),
            ("web[1-", "] is missing"),
            ("web1]", "[ is missing"),
            ("web[]", "expected a number"),
            ("web[a-c]", "expected a number"),
            ("web[+1-3]", "expected a number"),
            ("web[5-1]", "backwards"),
            ("web[1-03]", "leading zeros"),
            ("web[1-1000000000]", "at most 50000"),
            ("a[1-1000]b[1-1000]c[1-1000]", "at most 50000"),
            ("a[1-50000],b", "at most 50000"),
            ("[1-50000]-has-a-long-name", "700 KiB"),
        ] {
            let error = expanded(set).unwrap_err();
            assert!(error.contains(reason), "{set}: {error}");
        }
        assert!(expanded("n[1-50000]").is_ok());
    }

    #[test]
    fn names_fold_at_the_number_that_differs() {
        let folded = |names: &str| lossy(&fold(names.split(' ').map(str::as_bytes)));
        assert_eq!(folded("n10 n9 n8 db n1"), "db,n[1,8-10]");
        assert_eq!(folded("w1.dc1 w2.dc1 w3.dc1"), "w[1-3].dc1");
    }

    #[test]
    fn folded_names_expand_to_themselves() {
        let parts = [
            "",
            "a",
            "0",
            "1",
            "09",
            "10",
            "99",
            ",",
            "[",
            "\\",
            "-",
            "#",
            " ",
            "1234567890123456789",
        ];
        let all = parts.map(|one| parts.map(|two| parts.map(|three| [one, two, three].concat())));
        let all = BTreeSet::from_iter(all.into_iter().flatten().flatten().map(String::into_bytes));
        for step in 1..20 {
            let names = BTreeSet::from_iter(all.iter().skip(1).step_by(step).cloned());
            let set = fold(names.iter().map(Vec::as_slice));
            assert_eq!(
                BTreeSet::from_iter(expand("-node", [&set[..]].into_iter()).unwrap()),
                names
            );
        }
    }
}
