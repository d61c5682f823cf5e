//! The cluster that `sim init` writes scenarios for, and the times that follow from its settings.
//!
//! Deadlines are computed rather than measured. A few seeds do not show the rare slow ones, and a deadline
//! close to the slowest seed would fail for harmless tuning.

use std::path::{MAIN_SEPARATOR, Path, PathBuf};
use std::time::Duration;

use toml_edit::Value;
use villein_core::internal::forget_after;
use villein_core::internal::scale::push_pull_interval;
use villein_sim::scenario::{NodeSpec, Scenario, config_paths};

use super::{effort, scenarios};

pub(super) struct Cluster {
    /// The paths for `agent_config`.
    configs: Vec<PathBuf>,
    pub(super) count: u32,
    /// Whether the configuration has any. Otherwise the scenarios supply a retry-join.
    pub(super) has_join_targets: bool,
    /// The settings of each node.
    pub(super) node: NodeSpec,
}

/// The seconds that the cluster gets to react. They include the coalescing of member events.
pub(super) struct Deadlines {
    /// Until all members have some news.
    pub(super) spread: u64,
    /// Until all members report a host without power.
    pub(super) detect: u64,
    /// Until each side of a partition reports all of the other.
    pub(super) separate: u64,
    /// Until hosts that can reach each other again form one cluster.
    pub(super) merge: u64,
}

impl Cluster {
    /// Reads a configuration. Fails if this many hosts cannot share it.
    pub(super) fn read(configs: &[PathBuf], count: u32) -> Result<Self, String> {
        let node_of = |text: String| match Scenario::parse("init.toml", &text) {
            Ok(mut scenario) => Ok(scenario.nodes.swap_remove(0)),
            Err(error) => Err(villein_sim::escaped(&error.message())),
        };
        let config = agent_config(configs);
        let alone = node_of(format!(
            "[run]\nuntil = '1s'\n[cluster]\ncount = 1\n{config}"
        ))?;
        let mut cluster = Self {
            configs: configs.to_vec(),
            count,
            has_join_targets: alone.joins_by_itself(),
            node: alone,
        };
        effort::check(&cluster, scenarios::longest(&cluster))?;
        // Only several nodes can conflict, and only they get a supplied join.
        cluster.node = node_of(cluster.head("", "apart", 1))?;
        Ok(cluster)
    }

    /// Returns `true` if the text of a scenario names exactly the files of this configuration. Its
    /// paths may lead there through other links.
    pub(super) fn is_used_in(&self, scenario: &Path, text: &str) -> bool {
        let real = |path: &Path| {
            let path = scenario.with_file_name(".").join(path);
            path.canonicalize().unwrap_or(path)
        };
        let named = config_paths::list(text);
        let own = self.configs.iter().map(|path| real(path));
        named.iter().map(|path| real(Path::new(path))).eq(own)
    }

    /// Makes the paths work in a scenario at this place, in any checkout.
    pub(super) fn locate(&mut self, scenario: &Path) {
        for path in &mut self.configs {
            if let Some(relative) = config_paths::relative_to(path, Some(scenario)) {
                *path = relative;
            }
        }
    }

    /// Returns the sections `[run]` and `[cluster]`.
    pub(super) fn head(&self, title: &str, start: &str, until: u64) -> String {
        let (count, config, seeds) = (self.count, agent_config(&self.configs), self.seeds());
        let mut join = if self.has_join_targets {
            format!(
                "# The nodes that the join targets in the configuration stand for.\njoin_targets = \"{seeds}\""
            )
        } else {
            format!(
                "# The configuration has no join targets, so the scenario supplies the join.\n\
                 # Once it has some, replace this by join_targets = \"{seeds}\".\n\
                 retry_join = {{ targets = \"{seeds}\" }}"
            )
        };
        join += "\n# Nodes with the same discover name find each other.\nmdns = true";
        let per_host = self.node.per_host_keys();
        if !per_host.is_empty() {
            join += &format!(
                "\n# Each host has a value of its own for these keys.\nper_host = {}",
                Value::from_iter(per_host)
            );
        }
        let ports = self.node.needed_join_ports();
        if !ports.is_empty() {
            let ports = Value::from_iter(
                ports
                    .iter()
                    .map(|(from, &to)| (from.to_string(), i64::from(to))),
            );
            join += &format!(
                "\n# A load balancer is assumed to translate their ports.\njoin_ports = {ports}"
            );
        }
        format!(
            r#"[run]
title = "{title}"
until = "{until}s"

[cluster]
count = {count}
start = "{start}"
{config}{join}"#
        )
    }

    fn seed_count(&self) -> u32 {
        (self.count / 3).min(3)
    }

    /// Returns the nodes that the others join.
    pub(super) fn seeds(&self) -> String {
        nodes(1, self.seed_count())
    }

    pub(super) fn all_but_seeds(&self) -> String {
        nodes(self.seed_count() + 1, self.count)
    }

    /// Returns two halves. The first has the seeds.
    pub(super) fn halves(&self) -> [String; 2] {
        let middle = self.count.div_ceil(2);
        [nodes(1, middle), nodes(middle + 1, self.count)]
    }

    /// Returns `true` if SIGTERM makes an agent forget the members in its snapshot, and mDNS does not
    /// make up for that.
    pub(super) fn forgets_on_sigterm(&self) -> bool {
        let snapshot = self.node.serf.snapshot.as_ref();
        self.node.leave_on_terminate
            && !self.node.discovers()
            && snapshot.is_some_and(|it| !it.rejoin_after_leave)
    }

    /// Returns the shortest time for which a member is suspected before it is reported.
    pub(super) fn suspicion(&self) -> Duration {
        let (shortest, _) = self.node.swim.suspicion_times(self.count.into());
        shortest
    }

    pub(super) fn push_pull_interval(&self) -> Duration {
        push_pull_interval(self.node.swim.push_pull_interval, self.count.into())
    }

    /// Returns the seconds for which a member that has failed or left stays listed.
    pub(super) fn memory(&self) -> u64 {
        let tag = self
            .node
            .tags
            .get(forget_after::TAG)
            .and_then(|it| forget_after::parse(it));
        let usual = self
            .node
            .serf
            .reconnect_timeout
            .min(self.node.serf.tombstone_timeout);
        tag.unwrap_or(usual).min(usual).as_secs()
    }

    /// Returns this percentage of the usual deadlines.
    pub(super) fn deadlines(&self, percent: u32) -> Deadlines {
        let (probe, gossip) = (
            self.node.swim.probe_interval,
            self.node.swim.gossip_interval,
        );
        let coalescing = self
            .node
            .serf
            .coalesce
            .map(|it| it.period)
            .unwrap_or_default();
        let seconds = |time: Duration| {
            ((time + coalescing) * percent / 100)
                .as_secs()
                .max(1)
                .next_multiple_of(5)
        };
        let spread = gossip * 25 + probe * 2;
        // A member that gossip has missed learns of a join only from its next push/pull.
        let repair = self.push_pull_interval().clamp(probe * 30, probe * 150);
        Deadlines {
            spread: seconds(spread),
            detect: seconds(probe * 10 + self.suspicion() * 2 + spread),
            separate: seconds(probe * 60 + self.suspicion() * 12),
            merge: seconds(probe * 20 + repair + spread),
        }
    }
}

/// Returns the nodes with these numbers, as a scenario selects them.
pub(super) fn nodes(first: u32, last: u32) -> String {
    if first == last {
        format!("n{first}")
    } else {
        format!("n{first}..n{last}")
    }
}

/// Returns the line with this key, or nothing without any path.
fn agent_config(paths: &[PathBuf]) -> String {
    let portable = |path: &PathBuf| path.to_string_lossy().replace(MAIN_SEPARATOR, "/");
    let value = match paths {
        [] => return String::new(),
        [only] => Value::from(portable(only)),
        _ => paths.iter().map(portable).collect(),
    };
    format!("agent_config = {value}\n")
}
