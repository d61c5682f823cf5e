//! Decides which settings of an agent's files a scenario exercises.
//!
//! Many settings reach a simulation and still change nothing in it: a limit for events needs an event,
//! and a timeout of an hour needs an hour. A setting counts only if it is listed here, so that a new one
//! is left for review until somebody has thought about it.

use std::collections::BTreeSet;

use villein_core::{Command, Filter};

use crate::scenario::{Counted, Expectation, Scenario, Start, Verb};
use crate::units::TimeExt;

/// The settings without which no cluster works, not even an idle one.
const BASIC: &[&str] = &[
    "profile",
    "protocol",
    "wire",
    "label",
    "encrypt_key",
    "enable_compression",
    "probe_interval",
    "probe_timeout",
    "gossip_interval",
    "gossip_nodes",
    "retransmit_mult",
    "push_pull_interval",
];

impl Scenario {
    /// Returns the names of the settings in `agent_config` on which a run depends.
    pub fn exercised_settings(&self) -> BTreeSet<&'static str> {
        let mut current = self.nodes.iter().filter(|it| !it.has_previous_config);
        let Some(node) = current.find(|it| it.agent_config.is_some()) else {
            return BTreeSet::new();
        };
        let has = |test: fn(&Verb) -> bool| self.has_verb(test);
        let has_cut = has(|it| matches!(it, Verb::Cut { .. } | Verb::Unplug(_)));
        let has_failure = has_cut || has(|it| matches!(it, Verb::Crash { .. } | Verb::Pause(_)));
        let has_stop = has(|it| it.command() == Some(&Command::Stop));
        let has_event = has(|it| matches!(it, Verb::Event { .. }));
        let has_query = has(|it| matches!(it.command(), Some(Command::Query(_))));
        let has_run = has(|it| matches!(it, Verb::Run { .. }));
        let has_late_node = self.start != Start::Joined && self.nodes.iter().any(|it| it.down);
        let has_cold_start = self.has_verb(
            |it| matches!(it, Verb::Crash { nodes, .. } if nodes.len() == self.nodes.len()),
        );
        let forgets = node.serf.reconnect_timeout < self.until.since_start();
        // Any other way to join would hide a wrong name.
        let needs_mdns = self.has_mdns
            && !node.has_own_retry_join
            && node
                .agent_config
                .as_ref()
                .is_some_and(|it| it.retry_join.is_empty() && it.start_join.is_empty());
        let checks_all_tags = node
            .tags
            .iter()
            .all(|(key, _)| self.filters_by_value_of(key));
        let rows: [(bool, &[&str]); 14] = [
            (true, BASIC),
            (!self.per_host.contains("node_name"), &["node_name"]),
            (needs_mdns, &["discover"]),
            (has_failure, &["suspicion_mult"]),
            (has_cut, &["reconnect_interval", "suspicion_max_mult"]),
            (has_cut && forgets, &["reconnect_timeout"]),
            (has_stop, &["leave_on_terminate"]),
            (has_cold_start, &["snapshot_path"]),
            (has_cold_start && has_stop, &["rejoin_after_leave"]),
            (
                has_late_node,
                &[
                    "start_join",
                    "retry_join",
                    "retry_interval",
                    "retry_max_attempts",
                ],
            ),
            (has_event, &["user_event_size_limit"]),
            (
                has_query,
                &["query_size_limit", "query_response_size_limit"],
            ),
            (has_run, &["disable_runs"]),
            (self.filters_by_tags() && checks_all_tags, &["tags", "role"]),
        ];
        let rows = rows.into_iter().filter(|&(applies, _)| applies);
        rows.flat_map(|(_, names)| names.iter().copied())
            .chain(self.counts_past_events().then_some("replay_on_join"))
            .collect()
    }

    /// Returns `true` if a query selects members by their tags.
    pub(crate) fn filters_by_tags(&self) -> bool {
        self.has_query_filter(|it| matches!(it, Filter::Tag { .. }))
    }

    /// Returns `true` if a query selects members by this tag, and does not accept any value.
    fn filters_by_value_of(&self, tag: &[u8]) -> bool {
        self.has_query_filter(
            |it| matches!(it, Filter::Tag { key, pattern } if **key == *tag && **pattern != *b"."),
        )
    }

    fn has_query_filter(&self, is_wanted: impl Fn(&Filter) -> bool) -> bool {
        self.has_verb(|it| matches!(it.command(), Some(Command::Query(query)) if query.filters.iter().any(&is_wanted)))
    }

    /// Returns `true` if a process starts after an event, and an expectation counts events.
    fn counts_past_events(&self) -> bool {
        let verbs = self.steps.distinct().map(|step| &step.verb);
        let mut later = verbs.skip_while(|it| !matches!(it, Verb::Event { .. }));
        let counts_events = |what: &Expectation| match what {
            Expectation::Count { what, .. } => {
                matches!(what, Counted::Received { query: false, .. })
            }
            _ => false,
        };
        later.any(|it| matches!(it, Verb::Restart { .. } | Verb::Rolling(_)))
            && self.expects.iter().any(|it| counts_events(&it.what))
    }
}
