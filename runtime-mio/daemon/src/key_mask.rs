//! Hides encryption keys in messages about flags, arguments and configuration.
//!
//! A key that lands in the wrong place, as in `-encrypt= KEY`, is an invalid value there, and errors quote
//! invalid values. No single check can know that, so the finished message is searched for words that decode
//! as a key. Any 32 letters and digits do, a machine ID for example, so two kinds of words are never hidden:
//! the names of nodes, and paths that exist or that look like ordinary ones.
//!
//! These functions can block, because they look paths up. They take linear time, because a message can quote
//! a whole file.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;

/// What a message has in the place of a secret.
pub const HIDDEN: &str = "(not shown)";

/// The numbers of base64 digits in keys of 16, 24 and 32 bytes.
const DIGITS_OF_16: usize = 22;
const DIGITS_OF_24: usize = 32;
const DIGITS_OF_32: usize = 43;

/// A shorter part of a key gives little away, and may occur in other words.
const TELLING_DIGITS: usize = 6;

/// Decides which of the words that decode as a key are hidden. By default, all but existing paths are.
#[derive(Clone, Debug, Default)]
pub struct KeyMask {
    /// Texts that name nodes.
    names: Vec<String>,
    /// If set, only the words in this command line are hidden. It is in lower case, because some messages
    /// change the case of a value.
    command_line: Option<String>,
}

impl KeyMask {
    /// Returns a mask that leaves these names of nodes alone.
    pub(crate) const fn sparing(names: Vec<String>) -> Self {
        Self {
            names,
            command_line: None,
        }
    }

    /// Returns `true` if an address looks as if it has the name of a host, and not a key.
    pub fn may_name_host(address: &str) -> bool {
        !address.contains(|it: char| it.is_uppercase() || it == '=' || it == ' ')
    }

    /// Returns the mask for a command whose messages can name any member. It hides only what is among the
    /// command's `words`, and not among the `names`.
    pub fn of_command(words: &[OsString], names: Vec<String>) -> Self {
        let line = words.join(" ".as_ref());
        Self {
            names,
            command_line: Some(line.to_string_lossy().to_ascii_lowercase()),
        }
    }

    /// Returns the text with [`HIDDEN`] in the place of each key.
    pub fn apply(&self, text: &str) -> String {
        let keys = self.keys(text);
        // A key that is taken for a path has a directory, which a message can name separately.
        let directories = keys
            .iter()
            .filter_map(|key| text[key.clone()].rsplit_once('/'));
        let directories = HashSet::from_iter(directories.map(|(directory, _)| directory));
        let masked = hide(text, keys);
        let named =
            runs_of_digits(&masked).filter_map(|run| directory_in(&masked, run, &directories));
        hide(&masked, named)
    }

    /// Applies the mask to each of the messages.
    pub fn apply_to_all(&self, messages: &mut [String]) {
        for message in messages {
            *message = self.apply(message);
        }
    }

    /// Returns `true` if [`Self::apply`] would hide a part of the text.
    pub fn finds_key(&self, text: &str) -> bool {
        !self.keys(text).is_empty()
    }

    fn keys(&self, text: &str) -> Vec<Range<usize>> {
        // After an unset variable, `-node $NAME -encrypt=KEY` has made a flag the name.
        let names = self.names.iter().filter(|name| !name.starts_with('-'));
        let in_names = LazyCell::new(|| parts_like_keys(names));
        let typed = LazyCell::new(|| parts_like_keys(&self.command_line));
        let is_secret = |word: &str| {
            let digits = word.trim_end_matches('=');
            let is_typed = || typed.contains(&*digits.to_ascii_lowercase());
            !in_names.contains(digits) && (self.command_line.is_none() || is_typed())
        };
        let (mut keys, mut start) = (Vec::new(), 0);
        for part in text.split_inclusive(ends_path) {
            let is_path = LazyCell::new(|| exists(part.trim_end_matches(ends_path)));
            for key in runs_of_digits(part).filter_map(|run| key_in(part, run)) {
                let word = &part[key.clone()];
                if is_secret(word) && !*is_path && !exists(word) {
                    keys.push(start + key.start..start + key.end);
                }
            }
            start += part.len();
        }
        keys
    }
}

/// Replaces the parts of a text, which must be in order.
fn hide(text: &str, parts: impl IntoIterator<Item = Range<usize>>) -> String {
    let (mut masked, mut copied) = (String::new(), 0);
    for part in parts {
        masked += &text[copied..part.start];
        masked += HIDDEN;
        copied = part.end;
    }
    masked + &text[copied..]
}

/// Returns the place of one of the `directories` at the end of a sequence of digits.
fn directory_in(
    text: &str,
    run: Range<usize>,
    directories: &HashSet<&str>,
) -> Option<Range<usize>> {
    let end = run.end - usize::from(text[run.clone()].ends_with('/'));
    let longest = DIGITS_OF_32.min(end - run.start);
    let mut places = (TELLING_DIGITS..=longest)
        .rev()
        .map(|length| end - length..end);
    places.find(|place| directories.contains(&text[place.clone()]))
}

/// Returns every sequence of digits in the texts that has the length of a key, also inside a longer one.
fn parts_like_keys<'a>(texts: impl IntoIterator<Item = &'a String>) -> HashSet<&'a str> {
    let mut parts = HashSet::new();
    for digits in texts
        .into_iter()
        .flat_map(|text| text.split(|it| !is_digit(it)))
    {
        for length in [DIGITS_OF_16, DIGITS_OF_24, DIGITS_OF_32] {
            parts.extend((length..=digits.len()).map(|end| &digits[end - length..end]));
        }
    }
    parts
}

const fn is_digit(char: char) -> bool {
    char.is_ascii_alphanumeric() || matches!(char, '+' | '/')
}

/// Returns the places of all sequences of base64 digits.
fn runs_of_digits(text: &str) -> impl Iterator<Item = Range<usize>> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let start = end + text[end..].find(is_digit)?;
        let rest = text[start..].trim_start_matches(is_digit);
        end = text.len() - rest.len();
        Some(start..end)
    })
}

/// Returns the place of the key in a sequence of digits, with its padding.
fn key_in(text: &str, run: Range<usize>) -> Option<Range<usize>> {
    let (digits, after) = (&text[run.clone()], &text[run.end..]);
    let rest = after.trim_start_matches('=');
    let padding = after.len() - rest.len();
    // Hardly anything but base64 ends in `=`, so such a key counts even behind a flag or a directory.
    if padding > 0 && !rest.starts_with(is_digit) {
        let length = match digits.len() {
            length @ (DIGITS_OF_16 | DIGITS_OF_24 | DIGITS_OF_32) => length,
            DIGITS_OF_16.. if padding > 1 => DIGITS_OF_16,
            DIGITS_OF_32.. => DIGITS_OF_32,
            _ => return None,
        };
        return Some(run.end - length..run.end + padding);
    }
    let is_key = match digits.len() {
        DIGITS_OF_24 => true,
        // A message has cut the padding off, as that of an unknown flag does. The last digit has unused bits.
        DIGITS_OF_16 => has_both_cases(digits) && digits.ends_with(|it| "AQgw".contains(it)),
        DIGITS_OF_32 => {
            has_both_cases(digits) && digits.ends_with(|it| "AEIMQUYcgkosw048".contains(it))
        }
        _ => false,
    };
    let is_part_of_word =
        continues_word(text[..run.start].chars().rev()) || continues_word(after.chars());
    (is_key && !is_part_of_word && !looks_like_path(digits)).then_some(run)
}

/// Many paths have the length of a key without its padding. But they consist of words, whereas a key changes
/// between letter cases and numbers all the time. Fewer than one key in 10,000 pass for a path.
fn looks_like_path(digits: &str) -> bool {
    let starts_word = |[before, next]: &&[u8; 2]| {
        before.is_ascii_lowercase() && next.is_ascii_uppercase()
            || before.is_ascii_digit() && next.is_ascii_alphabetic()
    };
    let inner_words = digits
        .as_bytes()
        .array_windows()
        .filter(starts_word)
        .count();
    let slashes = digits.matches('/').count();
    let has_words =
        has_both_cases(digits) && !digits.contains('+') && inner_words <= slashes.min(3);
    slashes > 0 && (has_words || !digits.contains(char::is_uppercase))
}

fn has_both_cases(word: &str) -> bool {
    word.contains(char::is_uppercase) && word.contains(char::is_lowercase)
}

/// Returns `true` if these characters beside a word make a longer one, such as `web-WORD` or `WORD.json`.
fn continues_word(mut beside: impl Iterator<Item = char>) -> bool {
    matches!(beside.next(), Some('.' | '-' | '_')) && beside.next().is_some_and(is_digit)
}

/// Returns `true` for the characters that messages put around a path.
fn ends_path(char: char) -> bool {
    char.is_whitespace() || "'\"():".contains(char)
}

#[expect(clippy::disallowed_methods, reason = "never runs in the poll loop")]
fn exists(path: &str) -> bool {
    Path::new(path).symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use villein_core::Key;

    use super::*;

    const MACHINE_ID: &str = "4c4c4544004d3510804bb4c04f4e3732";

    fn keys() -> impl Iterator<Item = String> {
        let key = |seed: usize, length| {
            let bytes =
                Vec::from_iter((0..length).map(|at: usize| (seed * 37 + at * at * 59) as u8));
            Key::new(&bytes).unwrap().to_base64()
        };
        (0..64).flat_map(move |seed| [16, 24, 32].map(|length| key(seed, length)))
    }

    #[test]
    fn a_key_of_each_length_is_hidden_wherever_a_message_puts_it() {
        for key in keys() {
            for form in [
                "{}",
                "'{}'",
                "-encrypt={}",
                "stat {}: no",
                "[{} x]",
                "-{}",
                "\u{2013}encrypt {}.",
            ] {
                let mask = |word: &str| KeyMask::default().apply(&form.replace("{}", word));
                let wanted = form.replace("{}", HIDDEN);
                assert_eq!(mask(&key), wanted);
                assert_eq!(mask(key.trim_end_matches('=')), wanted);
                assert_eq!(mask(&key.to_uppercase()), wanted);
            }
        }
    }

    #[test]
    fn a_key_with_many_slashes_is_no_path() {
        assert!(KeyMask::default().finds_key("/FVxEiRA/x0/AHm7KBMdFK/WVou4ulXZ"));
    }

    #[test]
    fn a_padded_key_is_hidden_behind_a_directory() {
        for key in keys().filter(|key| key.ends_with('=')) {
            let masked = KeyMask::default().apply(&format!("open /etc/serf/keys/{key}"));
            assert_eq!(masked, format!("open /etc/serf/keys/{HIDDEN}"));
        }
    }

    #[test]
    fn the_directory_of_a_key_is_hidden_too() {
        let key = "qV9k1licH3hEBmVC7DgAjTMd/TsnJBYxdpTi/oYDl7c=";
        let masked = KeyMask::default().apply(&format!("'{key}': no directory {}", &key[..36]));
        assert_eq!(masked, format!("'{HIDDEN}': no directory {HIDDEN}"));
    }

    #[test]
    fn ordinary_words_stay() {
        for text in [
            "open /var/lib/serf/keyring1: no such file or directory",
            "open /var/lib/serf/somedirectory/keyr.json",
            "open /etc/serf/clusters/production/eu: permission denied",
            "open /Users/alice/projects/serf/confd: no such file or directory",
            "open /Volumes/DATA/SERF/PROD/EU1/conf and /Users/alice/my/config",
            "open Projects/MyApp/Config/SerfAgent1 and /Users/JohnSmith/k8s/serf/MyConf",
            "write -tag=role=web, or -encrypt= and a key",
            &format!("web-{MACHINE_ID} and /var/lib/{MACHINE_ID}/snapshot"),
        ] {
            assert_eq!(KeyMask::default().apply(text), text);
        }
    }

    #[test]
    fn the_name_of_a_node_and_an_existing_path_stay() {
        assert!(KeyMask::default().finds_key(MACHINE_ID));
        assert!(!KeyMask::sparing(vec![format!("{MACHINE_ID}:7946")]).finds_key(MACHINE_ID));

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("MDEyMzQ1Njc4OWFiY2RlZg==");
        let text = format!("open {}: permission denied", path.display());
        assert!(KeyMask::default().finds_key(&text));
        std::fs::write(&path, "").unwrap();
        assert!(cfg!(windows) || !KeyMask::default().finds_key(&text));
    }

    /// This takes minutes if each key made the mask read the whole text again.
    #[test]
    fn many_keys_in_one_word_are_all_hidden() {
        let mut random = villein_testing::Random::new(1);
        let keys = (0..20_000).map(|_| Key::new(&random.bytes(32)).unwrap().to_base64());
        let text = Vec::from_iter(keys).join(",");
        let masked = KeyMask::of_command(&[text.clone().into()], Vec::new()).apply(&text);
        assert_eq!(masked, [HIDDEN; 20_000].join(","));
    }

    #[test]
    fn a_command_hides_only_what_was_typed() {
        let mask = |word: &str| KeyMask::of_command(&[word.into()], Vec::new());
        assert!(mask(&format!("-format={MACHINE_ID}")).finds_key(MACHINE_ID));
        assert!(!mask("-format=json").finds_key(MACHINE_ID));
    }
}
