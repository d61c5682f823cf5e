//! Compiles and matches the patterns of a `members-filtered` request (rpc.md 6.1).
//!
//! They are Go's regular expressions. A short pattern can compile to a huge program, so the patterns
//! of one request share a size limit, and the caller charges their size to the turn (`budget.rs`).

use villein_core::internal::go_regex::{GoRegex, GoRegexError, anchored};
use villein_core::internal::node::SharedMember;
use villein_core::internal::wire::tags;

use crate::limits::REQUEST_PROGRAM_BYTES_MAX;

/// The patterns of one request, anchored as upstream anchors them.
pub(crate) struct Filter {
    name: Option<GoRegex>,
    status: Option<GoRegex>,
    tags: Vec<TagPattern>,
}

struct TagPattern {
    key: Vec<u8>,
    pattern: GoRegex,
}

/// The result of compiling the patterns of a request.
pub(crate) struct Compiled {
    /// The error is that of the first invalid pattern.
    pub(crate) filter: Result<Filter, GoRegexError>,
    /// What the attempt has cost, in bytes of compiled patterns.
    pub(crate) bytes: usize,
}

impl Filter {
    /// Compiles the patterns. Together they may use [`REQUEST_PROGRAM_BYTES_MAX`]; beyond that, a
    /// pattern is too large.
    pub(crate) fn compile(tags: &[(Vec<u8>, Vec<u8>)], status: &[u8], name: &[u8]) -> Compiled {
        let mut bytes_left = REQUEST_PROGRAM_BYTES_MAX;
        let filter = Self::compile_within(&mut bytes_left, tags, status, name);
        let bytes = match filter {
            Ok(_) => REQUEST_PROGRAM_BYTES_MAX - bytes_left,
            // A pattern that is too large is compiled until it reaches the limit.
            Err(_) => REQUEST_PROGRAM_BYTES_MAX,
        };
        Compiled { filter, bytes }
    }

    fn compile_within(
        bytes_left: &mut usize,
        tags: &[(Vec<u8>, Vec<u8>)],
        status: &[u8],
        name: &[u8],
    ) -> Result<Self, GoRegexError> {
        let mut filter = Self {
            name: None,
            status: None,
            tags: Vec::new(),
        };
        if !name.is_empty() {
            filter.name = Some(anchored(name, bytes_left)?);
        }
        if !status.is_empty() {
            filter.status = Some(anchored(status, bytes_left)?);
        }
        for (key, text) in tags {
            filter.tags.push(TagPattern {
                key: key.clone(),
                pattern: anchored(text, bytes_left)?,
            });
        }
        Ok(filter)
    }

    /// Returns `true` if a member matches. A missing tag counts as empty.
    pub(crate) fn matches(&self, member: &SharedMember) -> bool {
        if let Some(name) = &self.name
            && !name.is_match(member.name().as_bytes())
        {
            return false;
        }
        if let Some(status) = &self.status
            && !status.is_match(member.status.as_str().as_bytes())
        {
            return false;
        }
        self.tags.iter().all(|TagPattern { key, pattern }| {
            pattern.is_match(tags::value(member.meta(), key).unwrap_or_default())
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
        let Compiled { filter, bytes } = Filter::compile(&tags, b"", b"");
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
        let Compiled { filter, bytes } = Filter::compile(&[], b"", pattern.as_bytes());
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
