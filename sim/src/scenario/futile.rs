//! Finds the commands that can do nothing in a scenario, although no node refuses them.
//!
//! Some users test exactly that. So a query does not count if an expectation counts its responses, and
//! `world/missed_steps.rs` drops a command whose reply is expected.

use std::collections::BTreeSet;

use villein_core::internal::go_regex::GoRegex;
use villein_core::{Command, Filter, Tags};

use super::{Counted, Expectation, KeyOperation, Scenario, StepProblem, Verb, key_names};

impl Scenario {
    /// Returns the problem of such a command.
    pub(crate) fn futility(&self, verb: &Verb) -> Option<StepProblem> {
        match (verb, verb.command()) {
            (Verb::Run { run, .. }, _) => {
                let name = String::from_utf8_lossy(&run.name);
                if !self.has_handler(&name) {
                    return Some(StepProblem::NoAnswers(name.into_owned()));
                }
                let mut tags = run.tags.iter();
                tags.find_map(|(key, pattern)| self.unknown_tag(key, pattern))
            }
            (_, Some(Command::Query(query))) if !self.counts_query(&query.name) => {
                query.filters.iter().find_map(|filter| match filter {
                    Filter::Tag { key, pattern } => self.unknown_tag(key, pattern),
                    Filter::Nodes(_) | Filter::Unreadable => None,
                })
            }
            (Verb::Key { operation, .. }, _) => self.futile_key_change(operation),
            _ => None,
        }
    }

    /// Returns `true` if an expectation counts the deliveries of a query, or the responses to it.
    fn counts_query(&self, name: &[u8]) -> bool {
        let is_it = |other: &String| other.as_bytes() == name;
        self.expects.iter().any(|expect| match &expect.what {
            Expectation::Count {
                what: Counted::Answers(name),
                ..
            } => is_it(name),
            Expectation::Count {
                what:
                    Counted::Received {
                        query: true, name, ..
                    },
                ..
            } => name.as_ref().is_none_or(is_it),
            _ => false,
        })
    }

    /// Returns a problem if no node ever has a tag that matches.
    fn unknown_tag(&self, key: &[u8], pattern: &[u8]) -> Option<StepProblem> {
        let regex = GoRegex::new(pattern).ok()?;
        let matches = |tags: &Tags| regex.is_match(tags.get(key).map_or(&[], Vec::as_slice));
        let sets_it = |verb: &Verb| matches!(verb.command(), Some(Command::SetTags { set, .. }) if matches(set));
        let is_known = self.nodes.iter().any(|node| matches(&node.tags)) || self.has_verb(sets_it);
        let text = String::from_utf8_lossy;
        (!is_known).then(|| StepProblem::UnknownTag(format!("{}={}", text(key), text(pattern))))
    }

    fn futile_key_change(&self, operation: &KeyOperation) -> Option<StepProblem> {
        match operation {
            KeyOperation::Remove(name) => {
                let known = BTreeSet::from_iter(key_names(self, self.seed).into_values());
                let is_unknown = !known.is_empty() && !known.contains(name.as_str());
                is_unknown.then(|| StepProblem::UnknownKey {
                    name: name.clone(),
                    known: known.iter().map(ToString::to_string).collect(),
                })
            }
            KeyOperation::Rotate(_) => {
                let mut nodes = self.nodes.iter();
                let can_save = nodes.any(|it| it.key.is_some() && it.serf.keyring_file);
                (!can_save).then_some(StepProblem::NoKeyringFile)
            }
            _ => None,
        }
    }
}
