//! The *baseline* of a scenario: the same scenario without its faults.
//!
//! The shrinker removes parts of a scenario as long as an expectation stays unmet. If the baseline
//! of the original meets that expectation, the baseline of each smaller scenario must meet it too.
//! Otherwise the result could be a regression test that never passes.

use crate::check::expectations::Unmet;
use crate::play::play_caught;
use crate::scenario::{HostId, Link, Scenario, Verb};

/// The faults that are left out.
#[derive(Clone, Copy, Debug)]
pub(super) struct Baseline {
    network: bool,
    hosts: bool,
}

impl Baseline {
    /// Returns a baseline that meets an expectation. Some faults may have to stay, such as the crash
    /// of a member that is expected to fail.
    pub(super) fn find(scenario: &Scenario, unmet: &Unmet) -> Option<Self> {
        [(true, true), (true, false), (false, true)]
            .into_iter()
            .map(|(network, hosts)| Self { network, hosts })
            .find(|baseline| baseline.passes(scenario, unmet))
    }

    /// Returns `true` if `scenario` meets the expectation without these faults.
    pub(super) fn passes(self, scenario: &Scenario, unmet: &Unmet) -> bool {
        let mut variant = scenario.clone();
        if self.network {
            (variant.link, variant.rules) = (Link::PERFECT, Vec::new());
            variant.uplinks.clear();
        }
        let is_spare = |host: &HostId| scenario.nodes[host.index()].down;
        variant.steps.retain(|step| match &step.verb {
            verb if verb.changes_links() => !self.network,
            Verb::Restart { nodes, .. } if nodes.iter().any(is_spare) => true,
            Verb::Leave { .. } => !self.hosts,
            verb => !self.hosts || verb.with_parts().all(|part| part.fault().is_none()),
        });
        play_caught(&variant, variant.seed, false).is_some_and(|it| it.meets(unmet.index))
    }
}
