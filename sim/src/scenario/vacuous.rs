//! Finds the expectations that can be met without checking what their author meant.
//!
//! They would hide a mistake in the scenario, so they fail the run. This file has what the scenario
//! alone shows. `world/convergence.rs` adds what depends on the run.

use std::fmt;

use villein_core::Command;

use super::parse::is_numbered;
use super::{Counted, Expect, Expectation, Scenario, Verb};

/// Why an expectation says less than it seems to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Vacuity {
    /// These nodes are not compared, because they have shut themselves down.
    ShutDown(String),
    /// The running nodes form this many groups, which are not compared with each other.
    CutApart(usize),
    /// Only this node is a member.
    OneMember(String),
    /// No running node knows another one.
    NoCluster,
    /// `can_decrypt` has a single node in `at`.
    OneNodeChecked,
    /// No step sends such a message before the verdict. The text names the kind.
    NothingSent(&'static str),
    /// No node ever has a tag.
    NoTags,
    /// No node has a key.
    Unencrypted,
    /// No node has a handler for the query with this name.
    NoHandler(String),
    /// The text that a reply must contain is this number.
    BareNumber(String),
    /// The text that a reply or a log line must contain is empty.
    EmptyText,
    /// The count has neither a lower nor an upper limit.
    NoLimit,
    /// `delivered` has excused every delivery.
    AllExcused,
    /// It forbids or counts something about this member, which never exists.
    AbsentMember(String),
}

impl fmt::Display for Vacuity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const USE_SEES: &str = "to require one whole cluster, write sees = { \"*\" = \"alive\" }";
        match self {
            Self::ShutDown(nodes) => write!(
                f,
                "the expectation ignores the nodes that have shut themselves down ({nodes}); {USE_SEES}, \
                 or else expect their shutdown"
            ),
            Self::CutApart(groups) => write!(
                f,
                "the nodes are still cut apart, so the expectation checks each of {groups} groups only by itself; {USE_SEES}"
            ),
            Self::OneMember(node) => write!(
                f,
                "the expectation has compared nothing, because only {node} is a running member; {USE_SEES}"
            ),
            Self::NoCluster => write!(
                f,
                "the expectation has checked nothing, because no node knows another one; {USE_SEES}"
            ),
            Self::OneNodeChecked => f.write_str("can_decrypt compares the nodes in \"at\" with each other, and there is only one"),
            Self::NothingSent(what) => write!(
                f,
                "the expectation has checked nothing, because no earlier step sends {what}"
            ),
            Self::NoTags => f.write_str("tags_agree has compared no tags, because no node has any"),
            Self::Unencrypted => f.write_str(
                "can_decrypt has checked nothing, because no node has a key; write encrypt = true in [cluster]",
            ),
            Self::NoHandler(name) => write!(
                f,
                "the expectation has checked nothing, because no node has a handler for the query {name:?}"
            ),
            Self::BareNumber(number) => write!(
                f,
                "replies looks for the string {number:?} anywhere in a reply, and counts nothing; \
                 to count responses, write answers = {{ name = \"QUERY\", count = {number} }}"
            ),
            Self::EmptyText => f.write_str("every line contains the empty string; give a part of the line"),
            Self::AbsentMember(name) => write!(
                f,
                "the expectation has checked nothing, because no process is ever named {name}; use the name that a restart gives it"
            ),
            Self::AllExcused => f.write_str("the expectation has checked nothing, because it has excused every delivery"),
            Self::NoLimit => f.write_str("min = 0 allows any count; give count or max"),
        }
    }
}

impl Scenario {
    /// Returns `true` if any node has a handler for the queries and runs with this name.
    pub(crate) fn has_handler(&self, name: &str) -> bool {
        self.nodes.iter().any(|it| it.answers.contains_key(name))
    }

    /// Returns `true` if an event or a query is sent before any step has cut nodes apart.
    pub(crate) fn sends_before_any_cut(&self) -> bool {
        let verbs = self.steps.distinct().map(|step| &step.verb);
        verbs
            .take_while(|it| !matches!(it, Verb::Cut { .. } | Verb::Unplug(_)))
            .any(|it| {
                matches!(it, Verb::Event { .. }) || matches!(it.command(), Some(Command::Query(_)))
            })
    }

    /// Returns `true` if a step sends a query.
    pub(crate) fn sends_query(&self) -> bool {
        self.has_verb(|it| matches!(it.command(), Some(Command::Query(_))))
    }

    /// Returns `true` if a handler responds with exactly this payload.
    fn has_response(&self, payload: &str) -> bool {
        let mut answers = self.nodes.iter().flat_map(|it| it.answers.values());
        answers.any(|it| it.payload == payload)
    }

    /// Returns why an expectation checks nothing in any run, if it does not.
    pub(crate) fn vacuity(&self, expect: &Expect) -> Option<Vacuity> {
        let has_step = |is_wanted: &dyn Fn(&Verb) -> bool| {
            let mut earlier = self.steps.iter().take_while(|it| it.at < expect.by);
            // An attacker sends messages of all kinds.
            earlier.any(|it| is_wanted(&it.verb) || matches!(it.verb, Verb::Forge { .. }))
        };
        let is_event = |verb: &Verb| matches!(verb, Verb::Event { .. });
        let is_query = |verb: &Verb| matches!(verb.command(), Some(Command::Query(_)));
        let sets_tags = |verb: &Verb| matches!(verb.command(), Some(Command::SetTags { .. }));
        let absent = |member| Vacuity::AbsentMember(self.name(member).to_owned());
        let (counted, min) = match &expect.what {
            Expectation::Delivered if !has_step(&is_event) && !has_step(&is_query) => {
                return Some(Vacuity::NothingSent("an event or a query"));
            }
            Expectation::TagsAgree
                if self.nodes.iter().all(|it| it.tags.is_empty()) && !has_step(&sets_tags) =>
            {
                return Some(Vacuity::NoTags);
            }
            Expectation::CanDecrypt if self.nodes.iter().all(|it| it.key.is_none()) => {
                return Some(Vacuity::Unencrypted);
            }
            Expectation::CanDecrypt if expect.at.as_ref().is_some_and(|it| it.len() == 1) => {
                return Some(Vacuity::OneNodeChecked);
            }
            // A ban or a count for several members still has a meaning if one of them exists.
            Expectation::NeverSees(sees) if sees.iter().all(|it| self.is_absent_entry(it)) => {
                return Some(absent(sees.first()?.0));
            }
            Expectation::Count {
                what: Counted::Members { of: Some(of), .. },
                ..
            } if of.iter().all(|&member| self.never_starts(member)) => {
                return Some(absent(*of.first()?));
            }
            Expectation::Count {
                min: 0,
                max: u64::MAX,
                ..
            } => return Some(Vacuity::NoLimit),
            Expectation::Count { what, min, .. } => (what, *min),
            _ => return None,
        };
        let is_run = |verb: &Verb| matches!(verb, Verb::Run { .. });
        match counted {
            Counted::Replies { text, .. } | Counted::Logs(text) if text.is_empty() => {
                Some(Vacuity::EmptyText)
            }
            Counted::Replies { text, .. }
                if text.trim().parse::<u64>().is_ok() && !self.has_response(text.trim()) =>
            {
                Some(Vacuity::BareNumber(text.trim().to_owned()))
            }
            // If something is required, its absence fails the expectation.
            _ if min > 0 => None,
            Counted::Received { query: false, .. } if !has_step(&is_event) => {
                Some(Vacuity::NothingSent("an event"))
            }
            Counted::Received {
                query,
                name: Some(name),
                ..
            } if !has_step(&|it| sends(it, *query, name)) => {
                Some(Vacuity::NothingSent("a message with that name"))
            }
            Counted::Received {
                query: false,
                payload: Some(payload),
                ..
            } if !has_step(&|it| sends_payload(it, payload)) => {
                Some(Vacuity::NothingSent("an event with that payload"))
            }
            Counted::Received { query: true, .. } | Counted::Answers(_)
                if !has_step(&is_query) && !has_step(&is_run) =>
            {
                Some(Vacuity::NothingSent("a query"))
            }
            Counted::Answers(name) if !self.has_handler(name) => {
                Some(Vacuity::NoHandler(name.clone()))
            }
            _ => None,
        }
    }
}

/// Returns `true` if a step may send the query or the event with this name.
fn sends(verb: &Verb, is_query: bool, wanted: &str) -> bool {
    match (verb, verb.command()) {
        (Verb::Event { name, numbers, .. }, _) => {
            !is_query && (name == wanted || is_numbered(name, numbers, wanted))
        }
        (_, Some(Command::Query(query))) => is_query && *query.name == *wanted.as_bytes(),
        (Verb::Run { .. }, _) => is_query,
        _ => false,
    }
}

/// Returns `true` if a step may send an event with this payload.
fn sends_payload(verb: &Verb, wanted: &str) -> bool {
    matches!(verb, Verb::Event { payload, numbers, .. } if is_numbered(payload, numbers, wanted))
}
