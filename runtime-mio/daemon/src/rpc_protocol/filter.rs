//! The filter of a stream, such as `member-join,user:deploy`: which events the client gets (rpc.md
//! 6.2).

use std::collections::BTreeSet;

use villein_core::MemberEventKind;

use super::{FILTER_BYTES_MAX, FILTER_KINDS_MAX, StreamEvent};
use crate::event_filter::EventKind;

/// A set of event kinds, written as a comma-separated list. An event matches if one of the kinds
/// does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamFilter(BTreeSet<Kind>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    All,
    Members(MemberEventKind),
    /// User events with this name, or all of them if it is empty. The same goes for queries.
    User(Vec<u8>),
    Query(Vec<u8>),
    /// Gaps in the stream. `All` leaves them out, because Serf's clients do not know the record.
    Missed,
}

impl StreamFilter {
    /// Parses a filter. Empty text means `*`, spaces are not trimmed, and a repeated kind counts
    /// once.
    ///
    /// Returns `None` if the text is invalid, longer than [`FILTER_BYTES_MAX`], or has more than
    /// [`FILTER_KINDS_MAX`] different kinds.
    pub fn parse(text: &[u8]) -> Option<Self> {
        if text.is_empty() {
            return Some(Self([Kind::All].into()));
        }
        if text.len() > FILTER_BYTES_MAX {
            return None;
        }
        let kinds: BTreeSet<Kind> = text
            .split(|&byte| byte == b',')
            .map(Kind::parse)
            .collect::<Option<_>>()?;
        if kinds.len() > FILTER_KINDS_MAX {
            return None;
        }
        Some(Self(kinds))
    }

    /// Returns `true` if `event` matches the filter.
    pub fn matches(&self, event: &StreamEvent) -> bool {
        self.0.iter().any(|kind| kind.matches(event))
    }

    /// Returns `true` if the client wants to be told of gaps in its stream.
    pub fn has_gaps(&self) -> bool {
        self.0.contains(&Kind::Missed)
    }

    /// Returns `true` if some queries match the filter.
    pub fn has_queries(&self) -> bool {
        self.0
            .iter()
            .any(|kind| matches!(kind, Kind::All | Kind::Query(_)))
    }
}

impl Kind {
    fn parse(text: &[u8]) -> Option<Self> {
        if text == b"missed" {
            return Some(Self::Missed);
        }
        let (kind, name) = EventKind::parse_filter(text)?;
        Some(match kind {
            EventKind::Any => Self::All,
            EventKind::Members(kind) => Self::Members(kind),
            EventKind::User => Self::User(name.to_vec()),
            EventKind::Query => Self::Query(name.to_vec()),
        })
    }

    fn matches(&self, event: &StreamEvent) -> bool {
        let fits = |wanted: &Vec<u8>, name: &Vec<u8>| wanted.is_empty() || wanted == name;
        match (self, event) {
            (kind, StreamEvent::Missed { .. }) => *kind == Self::Missed,
            (Self::All, _) => true,
            (Self::Members(wanted), StreamEvent::Members { kind, .. }) => wanted == kind,
            (Self::User(wanted), StreamEvent::User { name, .. })
            | (Self::Query(wanted), StreamEvent::Query { name, .. }) => fits(wanted, name),
            (Self::Members(_) | Self::User(_) | Self::Query(_) | Self::Missed, _) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::format;
    use std::string::String;

    use super::*;

    #[test]
    fn a_stream_of_other_events_has_no_queries() {
        let has_queries =
            |text: &str| StreamFilter::parse(text.as_bytes()).map(|it| it.has_queries());
        assert_eq!(
            ["", "*", "user,query:load"].map(has_queries),
            [Some(true); 3]
        );
        assert_eq!(has_queries("member-reap,user"), Some(false));
    }

    #[test]
    fn the_grammar_is_upstreams() {
        for text in [
            "",
            "*",
            "user",
            "user:",
            "user:deploy",
            "query,member-join",
            "member-reap,*",
            "user:a b",
        ] {
            assert!(StreamFilter::parse(text.as_bytes()).is_some(), "{text:?}");
        }
        for text in [
            "user, query",
            ",",
            "user:a,b",
            "member-join:foo",
            "bogus",
            "User",
            "member-join,",
        ] {
            assert!(StreamFilter::parse(text.as_bytes()).is_none(), "{text:?}");
        }
    }

    #[test]
    fn a_name_is_compared_whole_and_an_empty_one_fits_all() {
        let user = |name: &str| StreamEvent::User {
            ltime: 1,
            name: name.into(),
            payload: None,
            coalesce: false,
        };
        let wants = |filter: &str, name: &str| {
            StreamFilter::parse(filter.as_bytes()).is_some_and(|f| f.matches(&user(name)))
        };
        assert!(wants("user:deploy", "deploy") && !wants("user:deploy", "deploy2"));
        assert!(
            wants("user:", "anything") && wants("user", "anything") && !wants("query", "anything")
        );
    }

    #[test]
    fn a_filter_of_more_kinds_or_bytes_than_the_bounds_is_not_read_and_a_repeated_kind_is_one() {
        let users = |count: usize| {
            (0..count)
                .map(|number| format!("user:{number}"))
                .collect::<Vec<String>>()
                .join(",")
        };
        let kinds = |text: &str| StreamFilter::parse(text.as_bytes()).map(|filter| filter.0.len());
        assert_eq!(kinds(&users(FILTER_KINDS_MAX)), Some(FILTER_KINDS_MAX));
        assert_eq!(kinds(&users(FILTER_KINDS_MAX + 1)), None);
        let twice = [users(FILTER_KINDS_MAX), users(FILTER_KINDS_MAX)].join(",");
        assert_eq!(kinds(&twice), Some(FILTER_KINDS_MAX));
        let named = |bytes: usize| format!("user:{}", "x".repeat(bytes - "user:".len()));
        assert_eq!(
            (
                kinds(&named(FILTER_BYTES_MAX)),
                kinds(&named(FILTER_BYTES_MAX + 1))
            ),
            (Some(1), None)
        );
        let same = |count: usize| ["user"].repeat(count).join(",");
        assert_eq!(
            (kinds(&same(3_000)), kinds(&same(200_000))),
            (Some(1), None)
        );
    }
}
