//! Patterns of members-filtered requests (rpc.md 6.1).

use villein_core::event::MemberInfo;
use villein_core::go_regex::{GoRegex, GoRegexError, anchored};

use crate::limits::REQUEST_PROGRAM_BYTES_MAX;

/// The compiled patterns of one request or the error of the first invalid one, and the budget used
/// in bytes.
pub(crate) type Compiled = (Result<Filter, GoRegexError>, usize);

/// The patterns of one request, anchored as upstream anchors them.
pub(crate) struct Filter {
    name: Option<GoRegex>,
    status: Option<GoRegex>,
    tags: Vec<(Vec<u8>, GoRegex)>,
}

impl Filter {
    /// Compiles the patterns. Together they may use [`REQUEST_PROGRAM_BYTES_MAX`]; beyond that, a
    /// pattern is too large.
    pub(crate) fn new(tags: &[(Vec<u8>, Vec<u8>)], status: &[u8], name: &[u8]) -> Compiled {
        let mut left = REQUEST_PROGRAM_BYTES_MAX;
        match Self::within(&mut left, tags, status, name) {
            Ok(filter) => (Ok(filter), REQUEST_PROGRAM_BYTES_MAX - left),
            // Charge the whole budget, because a pattern that is too large is compiled until it
            // reaches the limit.
            Err(error) => (Err(error), REQUEST_PROGRAM_BYTES_MAX),
        }
    }

    fn within(
        left: &mut usize,
        tags: &[(Vec<u8>, Vec<u8>)],
        status: &[u8],
        name: &[u8],
    ) -> Result<Self, GoRegexError> {
        let mut pattern = |text: &[u8]| anchored(text, left);
        let mut optional = |text: &[u8]| (!text.is_empty()).then(|| pattern(text)).transpose();
        let (name, status) = (optional(name)?, optional(status)?);
        let tags = tags
            .iter()
            .map(|(key, text)| Ok((key.clone(), pattern(text)?)));
        Ok(Self {
            name,
            status,
            tags: tags.collect::<Result<_, _>>()?,
        })
    }

    /// Returns `true` if a member matches. A missing tag counts as empty.
    pub(crate) fn matches(&self, member: &MemberInfo) -> bool {
        let holds = |pattern: &Option<GoRegex>, text: &[u8]| {
            pattern
                .as_ref()
                .is_none_or(|pattern| pattern.is_match(text))
        };
        holds(&self.name, member.name.as_bytes())
            && holds(&self.status, member.status.to_string().as_bytes())
            && (self.tags.is_empty() || {
                let tags = member.tags();
                self.tags.iter().all(|(key, pattern)| {
                    pattern.is_match(tags.get(key).map_or(b"", Vec::as_slice))
                })
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compiled(patterns: usize, text: &str) -> (bool, usize) {
        let tags: Vec<_> = (0..patterns)
            .map(|key| (key.to_string().into_bytes(), text.as_bytes().to_vec()))
            .collect();
        let (filter, bytes) = Filter::new(&tags, b"", b"");
        (filter.is_ok(), bytes)
    }

    #[test]
    fn the_patterns_of_one_request_share_what_they_may_compile_to() {
        let large = ".{1000}".repeat(60);
        let (fits, each) = compiled(1, &large);
        assert!(fits && each > 0);
        let most = REQUEST_PROGRAM_BYTES_MAX / each;
        assert!((2..20).contains(&most), "{most}");
        assert_eq!(compiled(most - 1, &large), (true, (most - 1) * each));
        assert_eq!(
            compiled(most + 1, &large),
            (false, REQUEST_PROGRAM_BYTES_MAX)
        );
        let (fits, bytes) = compiled(100, "web.*");
        assert!(
            fits && bytes < REQUEST_PROGRAM_BYTES_MAX / 2,
            "ordinary patterns have room: {bytes}"
        );
        let hosts: String = (0..2_000).map(|host| format!("host{host}|")).collect();
        assert!(compiled(1, &hosts).0, "a list of hosts, too");
        let (fits, bytes) = compiled(1, &"[a]".repeat(1_000));
        assert!(fits && bytes > 100_000, "what is read costs, too: {bytes}");
    }

    #[test]
    fn a_pattern_that_is_too_large_is_refused_in_the_words_of_one_that_go_refuses_as_too_large() {
        let pattern = ".{1000}".repeat(200);
        let (filter, bytes) = Filter::new(&[], b"", pattern.as_bytes());
        let error = filter.err().map(|error| error.to_string());
        assert_eq!(
            error,
            Some(format!(
                "error parsing regexp: regexp/syntax: internal error: `^{pattern}$`"
            ))
        );
        assert_eq!(bytes, REQUEST_PROGRAM_BYTES_MAX);
    }
}
