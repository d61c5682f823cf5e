//! A *witness* shows that an unmet expectation can be met: it is a variant of the scenario in which
//! it is, for example with another seed.
//!
//! The shrinker uses it to reject edits that make the failure trivial. A scenario whose cluster
//! does not recover from a partition still fails without its `heal` step, but for another reason.
//! The variant then fails too, so the step is kept.

use std::time::Duration;

use crate::check::expectations::Unmet;
use crate::play::{Outcome, play_caught, play_timed};
use crate::scenario::{Like, Scenario};

/// Time by which a variant runs longer. Without it, a program that makes the same
/// mistake a second later would count as a witness.
const LONGER: Duration = Duration::from_secs(180);

/// Number of other seeds that are tried.
const SEEDS: u64 = 4;

/// A variant of a scenario.
#[derive(Clone, Copy, Debug)]
pub(super) enum Witness {
    /// All nodes run this program.
    Program(Like),
    /// The expectation has no deadline.
    Late,
    /// One of the next seeds is used.
    Seed,
}

impl Witness {
    /// Returns the strongest witness for an expectation of `scenario`, whose file is `text`.
    pub(super) fn find(text: &str, scenario: &Scenario, unmet: &Unmet) -> Option<Self> {
        let other = if scenario.has_model() {
            Like::Villein
        } else {
            Like::Serf
        };
        let mut all = [Self::Program(other), Self::Late, Self::Seed].into_iter();
        all.find(|witness| witness.passes(text, scenario, unmet))
    }

    /// Returns `true` if the expectation is met in this variant of `scenario`.
    pub(super) fn passes(self, text: &str, scenario: &Scenario, unmet: &Unmet) -> bool {
        let mut settings = vec![format!("until={}ns", (scenario.until + LONGER).as_nanos())];
        if let Self::Program(like) = self {
            settings.push(format!("like={}", like.name()));
        }
        let Ok(variant) =
            Scenario::parse_with(&scenario.file, text, &settings).map(super::tolerant)
        else {
            return false;
        };
        let is_met = |outcome: &Outcome| outcome.meets(unmet.index);
        let is_met_with = |seed| play_caught(&variant, seed, false).is_some_and(|it| is_met(&it));
        let came_true = |outcome: Outcome| {
            is_met(&outcome)
                || outcome
                    .reached
                    .get(unmet.index)
                    .is_some_and(Option::is_some)
        };
        match self {
            Self::Program(_) => is_met_with(scenario.seed),
            Self::Late => {
                unmet.missing && play_timed(&variant, scenario.seed).is_some_and(came_true)
            }
            Self::Seed => (1..=SEEDS).any(|next| is_met_with(scenario.seed + next)),
        }
    }
}
