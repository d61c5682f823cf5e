//! Warns of the settings in `agent_config` that edition 1 ignores, if they would change a run.

use std::collections::BTreeSet;

use villein_core::{Command, Versions};

use super::conflicts;
use crate::scenario::{Concurrency, HostId, Scenario, Start, Verb, Warning};

pub(in crate::scenario) fn warnings(scenario: &Scenario) -> BTreeSet<Warning> {
    let stopped = nodes_of(scenario, |verb| verb.command() == Some(&Command::Stop));
    let rejoining = nodes_of(scenario, |verb| {
        matches!(verb, Verb::Restart { join: None, .. })
    });
    let mut ignored = BTreeSet::new();
    let mut keys = BTreeSet::new();
    for (host, node) in scenario.hosts().zip(&scenario.nodes) {
        let Some(config) = &node.agent_config else {
            continue;
        };
        let has_to_join =
            rejoining.contains(&host) || (scenario.start != Start::Joined && !node.down);
        if has_to_join && !config.start_join.is_empty() {
            ignored.insert("start_join");
        }
        if has_to_join && !config.retry_join.is_empty() && !node.has_own_retry_join {
            ignored.insert("retry_join with its interval and limit");
        }
        let is_terminated =
            stopped.contains(&host) || node.answers.values().any(|it| it.restart.is_some());
        if config.leave_on_terminate && is_terminated {
            ignored.insert("leave_on_terminate");
        }
        if config.concurrency != Concurrency::ONE_AT_A_TIME && !node.answers.is_empty() {
            ignored.insert("the concurrency of handlers");
        }
        if config.config.versions != Versions::CURRENT {
            ignored.insert("protocol");
        }
        keys.extend(config.key_hash);
    }
    let simulated_keys =
        BTreeSet::from_iter(scenario.nodes.iter().filter_map(|it| it.key.as_ref()));
    if (1..keys.len()).contains(&simulated_keys.len()) {
        ignored.insert("the difference between the values of encrypt_key");
    }
    let mut warnings = BTreeSet::from_iter(ignored.into_iter().map(Warning::IgnoredByEdition));
    warnings.extend(
        conflicts::check(scenario)
            .err()
            .map(Warning::UnusableConfig),
    );
    warnings
}

/// Returns the nodes on which the selected steps act.
fn nodes_of(scenario: &Scenario, is_selected: fn(&Verb) -> bool) -> BTreeSet<HostId> {
    let verbs = scenario
        .steps
        .distinct()
        .flat_map(|step| step.verb.with_parts());
    verbs
        .filter(|verb| is_selected(verb))
        .flat_map(Verb::nodes)
        .copied()
        .collect()
}
