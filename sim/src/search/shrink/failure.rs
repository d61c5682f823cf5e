//! Decides whether a smaller scenario fails in the same way as the original, so that the shrinker
//! may keep it.
//!
//! The two failures cannot simply be equal, because removing nodes and steps changes the names,
//! times and counts in them. So those are ignored.

use std::collections::BTreeSet;
use std::mem::discriminant;

use villein_core::{Status, Tags, Time};

use crate::check::Mismatch;
use crate::check::expectations::Unmet;
use crate::check::mismatch::EventLabel;
use crate::play::{self, play_caught};
use crate::scenario::Scenario;

/// The first failure of a play.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// This protocol rule is broken at this time.
    Broken(&'static str, Time),
    /// These expectations are not met. There is at least one.
    Unmet(Vec<Unmet>),
    /// Two plays with the same seed have different outputs.
    Differs,
    /// The core has panicked.
    Panicked,
}

/// How often a scenario is played to find its failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlayCount {
    Once,
    /// The second play restores nodes from checkpoints at other times, and must give the same
    /// outputs.
    Twice,
}

impl Failure {
    /// Plays a scenario once or twice. Returns the failure with its text, or `None` if it passes.
    pub(super) fn of(scenario: &Scenario, plays: PlayCount) -> Option<(Self, String)> {
        let twice = plays == PlayCount::Twice;
        let Some(outcome) = play_caught(scenario, scenario.seed, twice) else {
            return Some((Self::Panicked, "the core panicked".to_owned()));
        };
        let first = outcome.failure()?;
        let failure = match first {
            play::Failure::Differs(_) => Self::Differs,
            play::Failure::Broken(violation) => Self::Broken(violation.broken.rule, violation.at),
            // The shrinker's scenarios tolerate such steps.
            play::Failure::Idle(_) => return None,
            play::Failure::Unmet(_) => Self::Unmet(outcome.unmet.clone()),
        };
        Some((failure, first.to_string()))
    }

    /// Returns the plays that it takes to see this failure again. A difference needs two, and a
    /// panic may happen only in the second.
    pub(super) const fn plays_needed(&self) -> PlayCount {
        match self {
            Self::Differs | Self::Panicked => PlayCount::Twice,
            Self::Broken(..) | Self::Unmet(_) => PlayCount::Once,
        }
    }

    /// Returns the expectations that are not met. Other failures have none.
    pub(super) fn unmet(&self) -> &[Unmet] {
        match self {
            Self::Unmet(all) => all,
            _ => &[],
        }
    }

    /// Returns `true` if a smaller scenario fails in the same way as `scenario`, which has this
    /// failure. Both must have the same list of expectations.
    pub(super) fn is_like(&self, other: &Self, scenario: &Scenario) -> bool {
        match (self, other) {
            (Self::Broken(one, _), Self::Broken(other, _)) => one == other,
            (Self::Unmet(one), Self::Unmet(other)) => {
                let names = scenario.names().flat_map(words).collect();
                let is_same = |(one, other): (&Unmet, &Unmet)| {
                    one.index == other.index
                        && one.missing == other.missing
                        && is_alike(one.evidence(), other.evidence(), &names)
                };
                one.len() == other.len() && one.iter().zip(other).all(is_same)
            }
            (Self::Differs, Self::Differs) | (Self::Panicked, Self::Panicked) => true,
            _ => false,
        }
    }
}

/// Returns `true` if two observations are the same apart from their nodes and numbers. "a sees b
/// left" is thus like "c sees a left", and unlike "a sees b failed". `names` has the words of which
/// the names of nodes consist.
fn is_alike(one: &Mismatch, other: &Mismatch, names: &BTreeSet<&str>) -> bool {
    use Mismatch as O;
    let same_words = |a: &str, b: &str| plain_words(a, names) == plain_words(b, names);
    let same_event = |a: &EventLabel, b: &EventLabel| {
        same_words(&a.name, &b.name) && same_words(&a.payload, &b.payload)
    };
    if is_seen_by_guest(one) != is_seen_by_guest(other) {
        return false;
    }
    if let (Some(one), Some(other)) = (wrong_statuses(one), wrong_statuses(other)) {
        return one == other;
    }
    match (one, other) {
        (O::NoProcess(a), O::NoProcess(b))
        | (O::NoReply(a), O::NoReply(b))
        | (O::TooFewEvents(a), O::TooFewEvents(b))
        | (O::Address { host: a, .. }, O::Address { host: b, .. }) => a.is_some() == b.is_some(),
        (
            O::ForbiddenStatus {
                standing: a,
                is_from_start: a_from_start,
                ..
            },
            O::ForbiddenStatus {
                standing: b,
                is_from_start: b_from_start,
                ..
            },
        ) => a == b && a_from_start == b_from_start,
        (O::Tags { tags: a, .. }, O::Tags { tags: b, .. }) => {
            a.is_empty() == b.is_empty() && tag_words(a, names) == tag_words(b, names)
        }
        (O::Keys { keys: a, .. }, O::Keys { keys: b, .. }) => {
            a.is_empty() == b.is_empty() && same_words(&a.join(" "), &b.join(" "))
        }
        (O::Received { name: a, .. }, O::Received { name: b, .. })
        | (O::Reply { line: a, .. }, O::Reply { line: b, .. })
        | (O::Logged { line: a, .. }, O::Logged { line: b, .. })
        | (O::IncompleteQuery { query: a, .. }, O::IncompleteQuery { query: b, .. }) => {
            same_words(a, b)
        }
        (O::MissedEvent { event: a, .. }, O::MissedEvent { event: b, .. }) => same_event(a, b),
        (
            O::WrongDelivery {
                event: a,
                reason: a_reason,
                ..
            },
            O::WrongDelivery {
                event: b,
                reason: b_reason,
                ..
            },
        ) => a_reason == b_reason && same_event(a, b),
        (O::WrongReport { reason: a, .. }, O::WrongReport { reason: b, .. }) => a == b,
        // All others have only nodes, numbers, and what their expectation has fixed.
        _ => discriminant(one) == discriminant(other),
    }
}

/// Returns the statuses other than alive in a mismatch about statuses. Where a small cluster
/// shows "a sees b left", a large one shows "a sees b left, c sees it alive".
fn wrong_statuses(mismatch: &Mismatch) -> Option<BTreeSet<Status>> {
    let mut statuses = match mismatch {
        Mismatch::Status { status, .. } => BTreeSet::from([*status]),
        Mismatch::StatusesDiffer { statuses, .. } => BTreeSet::from(*statuses),
        _ => return None,
    };
    statuses.remove(&Status::Alive);
    Some(statuses)
}

/// Returns `true` if the mismatch was seen by a *guest*, a process that runs under another name
/// than that of its host.
const fn is_seen_by_guest(mismatch: &Mismatch) -> bool {
    match mismatch {
        Mismatch::NotListed { watcher, .. }
        | Mismatch::Status { watcher, .. }
        | Mismatch::Address { watcher, .. }
        | Mismatch::Tags { watcher, .. }
        | Mismatch::Keys { watcher, .. } => watcher.host.is_some(),
        _ => false,
    }
}

/// Returns the words of a quoted text, such as a payload or a log line, without names and numbers.
fn plain_words<'a>(text: &'a str, names: &BTreeSet<&str>) -> BTreeSet<&'a str> {
    let has_digit = |word: &str| word.contains(|char: char| char.is_ascii_digit());
    words(text)
        .filter(|word| !word.is_empty() && !has_digit(word) && !names.contains(word))
        .collect()
}

/// Returns the words in the keys and values of tags, without names and numbers.
fn tag_words(tags: &Tags, names: &BTreeSet<&str>) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for bytes in tags.keys().chain(tags.values()) {
        let text = String::from_utf8_lossy(bytes);
        all.extend(plain_words(&text, names).into_iter().map(str::to_owned));
    }
    all
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|char: char| !char.is_alphanumeric())
}

#[cfg(test)]
mod tests {
    use villein_core::Name;

    use super::*;
    use crate::check::Watcher;

    #[test]
    fn observations_are_alike_apart_from_nodes_and_numbers() {
        let is_alike = |one, other| is_alike(&one, &other, &BTreeSet::from(["a", "b", "c"]));
        let sees = |node: &str, member: &str, status| Mismatch::Status {
            watcher: Watcher {
                name: node.to_owned(),
                host: None,
            },
            member: Name::from(member),
            status,
            wanted: None,
        };
        let left = || sees("a", "b", Status::Left);
        assert!(is_alike(left(), sees("c", "a", Status::Left)));
        assert!(!is_alike(left(), sees("a", "b", Status::Failed)));
        assert!(!is_alike(left(), Mismatch::NoMember));
        let differ = Mismatch::StatusesDiffer {
            member: Name::from("b"),
            nodes: ["c", "a"].map(str::to_owned),
            statuses: [Status::Alive, Status::Left],
        };
        assert!(is_alike(left(), differ));
        let logged = |line: &str| Mismatch::Logged {
            node: Name::from("a"),
            line: line.to_owned(),
        };
        assert!(is_alike(logged("b is 5s late"), logged("c is 12s late")));
        assert!(!is_alike(logged("b is 5s late"), logged("b is 5s early")));
    }
}
