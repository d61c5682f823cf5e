//! The way in which a scenario fails, in a form that a smaller scenario can have too.

use std::collections::BTreeSet;

use crate::check::expectations::Unmet;
use crate::play::{self, play_caught};
use crate::scenario::Scenario;

/// The first failure of a play.
#[derive(Clone, Debug)]
pub(super) enum Failure {
    /// This protocol rule is broken at this time, in nanoseconds.
    Broken(&'static str, u64),
    /// These expectations are not met. There is at least one.
    Unmet(Vec<Unmet>),
    Differs,
    Panicked,
}

impl Failure {
    /// Plays a scenario once or twice. Returns the failure with its text, or `None` if it passes.
    pub(super) fn of(scenario: &Scenario, twice: bool) -> Option<(Self, String)> {
        let Some(outcome) = play_caught(scenario, scenario.seed, twice) else {
            return Some((Self::Panicked, "the core panicked".to_owned()));
        };
        let first = outcome.failure()?;
        let failure = match first {
            play::Failure::Differs(_) => Self::Differs,
            play::Failure::Broken(at, broken) => Self::Broken(broken.rule, at),
            play::Failure::Unmet(_) => Self::Unmet(outcome.unmet.clone()),
        };
        Some((failure, first.to_string()))
    }

    /// Returns `true` if the failure may show only in the second play, which restores other checkpoints.
    pub(super) const fn needs_two_plays(&self) -> bool {
        matches!(self, Self::Differs | Self::Panicked)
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
                let kind = |unmet| kind(unmet, &names);
                one.iter().map(kind).eq(other.iter().map(kind))
            }
            (Self::Differs, Self::Differs) | (Self::Panicked, Self::Panicked) => true,
            _ => false,
        }
    }
}

/// Returns the expectation and the kind of its observation, without the nodes and the numbers.
/// "a sees b left" is thus like "c sees a left", and unlike "a sees b failed".
fn kind<'a>(unmet: &'a Unmet, names: &BTreeSet<&str>) -> (usize, bool, BTreeSet<&'a str>) {
    let seen = unmet.mistake.as_ref().unwrap_or(&unmet.seen);
    // Only large clusters have ", not alive" or ", c sees it alive" after the observation.
    let seen = seen.split_once(", not ").map_or(&**seen, |(seen, _)| seen);
    let counts = |word: &&str| {
        !names.contains(word)
            && !["", "it", "alive"].contains(word)
            && !word.contains(|char: char| char.is_ascii_digit())
    };
    let words = words(seen).filter(counts).collect();
    (unmet.index, unmet.missing, words)
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|char: char| !char.is_alphanumeric())
}
