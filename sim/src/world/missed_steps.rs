//! Counts how often each `[[step]]` has missed, as `effects.rs` finds it.
//!
//! A step that never acts is a mistake in the scenario, which then tests less than it says. So it
//! fails the run. But in a test of faults, it is normal that one of a step's nodes is down, or that a
//! command fails because of a lost packet.
//!
//! Invariant: a step with an unexpected miss gets either one failure or one warning, about its first miss.

use std::collections::{BTreeMap, BTreeSet};

use crate::scenario::{Miss, Scenario, Step, Warning};

/// Why an action of a step has missed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// It would with every seed.
    Scenario,
    /// It may act with another seed.
    Chance,
}

struct Misses {
    first: Miss,
    /// The number of single actions that would miss with every seed.
    certain: u64,
}

/// The misses of each `[[step]]`, by its index in the file.
#[derive(Default)]
pub(super) struct MissedSteps(BTreeMap<usize, Misses>);

impl MissedSteps {
    /// Records that some of the [actions](Step::actions) of a step have missed.
    pub(super) fn add(&mut self, step: &Step, miss: Miss, actions: u64, origin: Origin) {
        let first = Misses {
            first: miss,
            certain: 0,
        };
        let misses = self.0.entry(step.series.table).or_insert(first);
        if origin == Origin::Scenario {
            misses.certain += actions;
        }
    }

    /// Returns the steps that have never acted, and the warnings about the others. The steps in
    /// `expected` have got a reply that the scenario asks for, so they may be refused.
    pub(super) fn finish(
        self,
        scenario: &Scenario,
        expected: &BTreeSet<usize>,
    ) -> (Vec<Miss>, Vec<Warning>) {
        let mut actions = BTreeMap::<usize, u64>::new();
        for step in scenario.steps.iter() {
            *actions.entry(step.series.table).or_default() += step.actions();
        }
        let (mut idle, mut warnings) = (Vec::new(), Vec::new());
        for (table, Misses { first, certain }) in self.0 {
            if first.problem.is_in_reply() && expected.contains(&table) {
                continue;
            }
            if certain >= actions[&table] && !scenario.tolerates_idle_parts {
                idle.push(first);
            } else {
                warnings.push(Warning::Step(first));
            }
        }
        (idle, warnings)
    }
}
