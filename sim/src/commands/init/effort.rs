//! Refuses intervals with which the scenarios would take hours to simulate.
//!
//! Deadlines grow with the long intervals, and the work per simulated second with the short ones. Such
//! a configuration usually has a wrong unit, as `200m` is for `200ms`.

use std::time::Duration;

use villein_core::internal::settings::{Tunable, Value};

use super::cluster::Cluster;

/// The most probes, push/pulls or reconnects of a node in one scenario. The defaults need about 700.
const ROUNDS_MAX: u128 = 30_000;
/// Probes cost less than connections, so a small cluster may have this many in all its nodes together.
const PROBES_OF_SMALL_CLUSTER_MAX: u128 = 600_000;
/// A round of gossip with nothing to say costs this much less.
const GOSSIP_ROUNDS_PER_PROBE: u32 = 5;

/// The settings that decide the length of the scenarios, or the work in them.
const INTERVALS: [&str; 4] = [
    "probe_interval",
    "gossip_interval",
    "push_pull_interval",
    "reconnect_interval",
];

/// Checks the work for scenarios of up to this `length`. The error names the settings.
pub(super) fn check(cluster: &Cluster, length: Duration) -> Result<(), String> {
    let (swim, serf) = (&cluster.node.swim, &cluster.node.serf);
    let packets_max = ROUNDS_MAX.max(PROBES_OF_SMALL_CLUSTER_MAX / u128::from(cluster.count));
    let limits = [
        (swim.probe_interval, packets_max),
        (swim.gossip_interval * GOSSIP_ROUNDS_PER_PROBE, packets_max),
        (swim.push_pull_interval, ROUNDS_MAX),
        (serf.reconnect_interval, ROUNDS_MAX),
    ];
    let fits = |(interval, max): (Duration, u128)| {
        // Zero turns something off.
        let rounds = length.as_nanos().checked_div(interval.as_nanos());
        rounds.is_none_or(|it| it <= max)
    };
    if limits.into_iter().all(fits) {
        return Ok(());
    }
    let mut changed = Vec::new();
    for tunable in Tunable::all().filter(|it| INTERVALS.contains(&it.name)) {
        let (value, usual) = (
            tunable.value(swim, serf),
            tunable.default(cluster.node.profile),
        );
        if value != usual {
            changed.push(format!("{} = {value} (default {usual})", tunable.name));
        }
    }
    Err(format!(
        "The scenarios would have too many rounds to simulate in their {}. Check the value and the unit of {}",
        Value::Time(length),
        changed.join(", ")
    ))
}
