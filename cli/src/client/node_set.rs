//! Sets of member names, such as `web[01-30,35],db1`. [`ranges`] has the notations of an item.
//!
//! A set may be the content of a file, with one item per line, comments and a byte order mark. A
//! member's name may itself look like a range or a list, so the set, each item and each word of an
//! item are first looked up among the [`Known`] names.

use std::collections::BTreeSet;
use std::fmt;

use villein_core::internal::ranges::{self, BYTES_MAX, RangeError};
use villein_daemon::rpc_protocol::Member;

use crate::output::lossy;

/// Maximum names of all sets together. With [`BYTES_MAX`], they fit into one RPC request.
const NAMES_MAX: usize = 50_000;
/// A set is an argument, which `"$(cat a b)"` can fill with several files. So any item can follow this mark.
const BOM: &[u8] = "\u{feff}".as_bytes();

/// A flag whose values are sets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetFlag {
    Node,
    Exclude,
}

impl fmt::Display for SetFlag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Node => "-node",
            Self::Exclude => "-exclude",
        })
    }
}

/// The names of the members. Such a name is never read as a range or a list.
pub(crate) type Known<'a> = BTreeSet<&'a [u8]>;

pub(crate) fn known(members: &[Member]) -> Known<'_> {
    members.iter().map(|member| &member.name[..]).collect()
}

/// Returns `true` if the meaning of a set can depend on the names of the members.
pub(crate) fn is_ambiguous(set: &[u8]) -> bool {
    set.iter().any(|byte| b"[],".contains(byte)) || set.windows(2).any(|pair| pair == b"..")
}

/// Returns the names in the values of a flag.
pub(crate) fn expand<'a>(
    flag: SetFlag,
    sets: impl Iterator<Item = &'a [u8]>,
    known: &Known<'_>,
) -> Result<Vec<Vec<u8>>, String> {
    let mut names = Vec::new();
    for set in sets {
        let invalid = |why| format!("invalid {flag} '{:.80}': {why}", lossy(set));
        let before = names.len();
        expand_one(set, known, &mut names).map_err(|error| match error {
            RangeError::TooMany => invalid(too_many()),
            other => invalid(other.to_string()),
        })?;
        // An empty set is an error, so that an unset shell variable does not select all members.
        // Only `-exclude` may be a file that has nothing but comments.
        if names.len() == before && !(flag == SetFlag::Exclude && set.contains(&b'#')) {
            return Err(invalid("it has no name".into()));
        }
    }
    Ok(names)
}

fn too_many() -> String {
    format!(
        "at most {NAMES_MAX} names with {} KiB can be listed. Select more with -tag",
        BYTES_MAX >> 10
    )
}

/// Appends the names of one set. The limits apply to all `names`.
fn expand_one(set: &[u8], known: &Known<'_>, names: &mut Vec<Vec<u8>>) -> Result<(), RangeError> {
    let mut bytes: usize = names.iter().map(Vec::len).sum();
    let items = if known.contains(set) {
        vec![set]
    } else {
        items(set)
    };
    for item in items {
        // `serf xray` separates its ranges by spaces, which otherwise belong to a name.
        let mut words = Vec::from_iter(item.split(|&byte| byte == b' '));
        if known.contains(item) || !words.iter().any(|word| ranges::is_dotted(word)) {
            words = vec![item];
        }
        for word in words.into_iter().filter(|word| !word.is_empty()) {
            let expanded = if known.contains(word) {
                vec![word.to_vec()]
            } else {
                ranges::expand(word, NAMES_MAX - names.len())?
            };
            bytes += expanded.iter().map(Vec::len).sum::<usize>();
            names.extend(expanded);
            if names.len() > NAMES_MAX || bytes > BYTES_MAX {
                return Err(RangeError::TooMany);
            }
        }
    }
    Ok(())
}

/// Splits a set at commas and line ends. The items keep their brackets and backslashes.
fn items(mut set: &[u8]) -> Vec<&[u8]> {
    let mut items = Vec::new();
    let mut position = Position::LineStart;
    while !set.is_empty() {
        set = skip_filler(set, position);
        let mut rest = set;
        // Names have no control characters, so a list can have one per line.
        while !matches!(
            skip_filler(rest, Position::InItem),
            [] | [b',' | b'\n' | b'\r', ..]
        ) {
            // A comma in brackets or after a backslash does not end the item.
            let length = match rest {
                [b'[', ..] => rest.iter().position(|&it| it == b']').unwrap_or(1),
                [b'\\', _, ..] => 2,
                _ => 1,
            };
            rest = &rest[length..];
        }
        items.push(&set[..set.len() - rest.len()]);
        rest = skip_filler(rest, Position::InItem);
        position = match rest {
            [b'\n' | b'\r', ..] => Position::LineStart,
            _ => Position::AfterComma,
        };
        set = rest.get(1..).unwrap_or_default();
    }
    items
}

/// Where the reader of a set is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    LineStart,
    AfterComma,
    InItem,
}

/// Skips a byte order mark, blanks around an item, and a comment. A `#` starts a comment only at
/// the start of a line or after a blank, because names may contain it.
fn skip_filler(mut set: &[u8], position: Position) -> &[u8] {
    let is_item_start = position != Position::InItem;
    if is_item_start {
        set = set.trim_prefix(BOM);
    }
    let blanks = set.iter().take_while(|byte| b" \t".contains(byte)).count();
    match &set[blanks..] {
        rest @ [b'#', ..] if position == Position::LineStart || blanks > 0 => {
            let end = rest.iter().position(|byte| b"\r\n".contains(byte));
            &rest[end.unwrap_or(rest.len())..]
        }
        rest @ ([] | [b',' | b'\n' | b'\r', ..]) => rest,
        rest if is_item_start => rest,
        _ => set,
    }
}

#[cfg(test)]
mod tests {
    use villein_core::internal::ranges::fold;

    use super::*;

    const NOBODY: Known<'static> = BTreeSet::new();

    fn expanded(set: &str) -> Result<String, String> {
        let names = expand(SetFlag::Node, [set.as_bytes()].into_iter(), &NOBODY)?;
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
    fn a_list_of_xray_is_a_set_and_a_name_wins_over_a_range() {
        assert_eq!(expanded("db n9..10 w1..w2").unwrap(), "db n9 n10 w1 w2");
        let known = Known::from([&b"n1..2"[..], b"n[3-4]", b"a,b"]);
        let sets = [&b"n1..2, n[3-4],n5..6"[..], b"a,b"];
        let names = expand(SetFlag::Node, sets.into_iter(), &known).unwrap();
        assert_eq!(lossy(&names.join(&b' ')), "n1..2 n[3-4] n5 n6 a,b");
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
            let found = expand(SetFlag::Node, [set.as_bytes()].into_iter(), &NOBODY).unwrap();
            assert_eq!(Vec::from_iter(found.iter().map(|it| lossy(it))), names);
        }
        assert_eq!(
            expand(SetFlag::Exclude, [&b"# nobody"[..]].into_iter(), &NOBODY),
            Ok(vec![])
        );
        assert!(expand(SetFlag::Exclude, [&b", \n"[..]].into_iter(), &NOBODY).is_err());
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
                BTreeSet::from_iter(
                    expand(SetFlag::Node, [&set[..]].into_iter(), &NOBODY).unwrap()
                ),
                names
            );
        }
    }
}
