//! The filter with which a generated scenario notices that a tag was renamed, removed or changed.

use toml_edit::InlineTable;
use villein_core::Tags;

/// The bytes that a filter takes besides its tag and its pattern.
const FILTER_BYTES: usize = 20;

/// A query's filter for today's tags, and the names of those that it does not fully check.
#[derive(Default)]
pub(super) struct TagFilter {
    pub(super) patterns: InlineTable,
    /// The tags that must exist, but may have any value.
    pub(super) any_value: Vec<String>,
    /// The tags that do not fit into the query.
    pub(super) omitted: Vec<String>,
}

impl TagFilter {
    /// Covers as many of the tags as fit into `room` bytes, beginning with the role.
    pub(super) fn new(tags: &Tags, mut room: usize) -> Self {
        let mut tags = Vec::from_iter(tags);
        tags.sort_by_key(|(key, _)| *key != b"role");
        let mut filter = Self::default();
        for (key, value) in tags {
            let key = String::from_utf8_lossy(key).into_owned();
            let value = String::from_utf8_lossy(value);
            let may_change = key != "role" && is_volatile(&value);
            let pattern = if may_change {
                ".".to_owned()
            } else {
                exact_pattern(&value)
            };
            let bytes = key.len() + pattern.len() + FILTER_BYTES;
            if bytes > room {
                filter.omitted.push(key);
                continue;
            }
            room -= bytes;
            filter.patterns.insert(&key, pattern.into());
            if may_change {
                filter.any_value.push(key);
            }
        }
        filter
    }
}

/// Returns `true` for a value that is expected to change: a number, a version or a hash. A name such
/// as `us-east-1` or `postgres16` is none of these.
fn is_volatile(value: &str) -> bool {
    let is_number = value.trim_start_matches('v').starts_with(char::is_numeric);
    let has_version = value
        .as_bytes()
        .windows(3)
        .any(|it| matches!(it, [b'0'..=b'9', b'.', b'0'..=b'9']));
    is_number
        || has_version
        || value
            .split(|it: char| !it.is_alphanumeric())
            .any(is_build_id)
}

/// Returns `true` for a word such as `build4711` or `deadbeef`.
fn is_build_id(word: &str) -> bool {
    let digits = word.chars().filter(char::is_ascii_digit).count();
    let is_numbered = word.len() >= 6 && digits >= 3;
    // Git abbreviates a hash to seven characters. A shorter word, such as `facade`, may be a name.
    let is_hash = word.len() >= 7 && word.chars().all(|it| it.is_ascii_hexdigit());
    is_numbered || is_hash
}

/// Returns the regular expression that matches only this value.
fn exact_pattern(value: &str) -> String {
    let mut pattern = String::from("^");
    for character in value.chars() {
        if r"\.+*?()|[]{}^$".contains(character) {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern + "$"
}

#[cfg(test)]
mod tests {
    use super::is_volatile;

    #[test]
    fn versions_and_hashes_may_change_but_names_may_not() {
        for value in [
            "41",
            "v2",
            "release-1.2.3",
            "abc123",
            "main-deadbeef",
            "g1a2b3c4",
            "build4711",
        ] {
            assert!(is_volatile(value), "{value}");
        }
        for value in [
            "web",
            "us-east-1",
            "postgres16",
            "rack12",
            "web/api",
            "api-facade",
            "",
        ] {
            assert!(!is_volatile(value), "{value}");
        }
    }
}
