//! The times for which steps have left hosts without a process.
//!
//! The scenario alone does not tell them: a leave takes a while, a rolling restart waits for each
//! node, and a crash may find no process. So they come from the starts and ends of the run.

use std::collections::BTreeMap;

use villein_core::Time;

use super::bars::Fault;
use crate::describe::words;
use crate::scenario::{HostId, Scenario, Step, Verb};
use crate::world::ProcessChange;

/// The time for which one host has no process.
struct Outage<'a> {
    step: &'a Step,
    from: Time,
    until: Time,
}

/// Returns the outages of the wanted hosts. Those of one step are merged if they lie alike around the
/// times `start` and `end`, so a fault that is active then names exactly the hosts that are down.
pub(super) fn faults(
    scenario: &Scenario,
    changes: &[ProcessChange],
    is_wanted: impl Fn(HostId) -> bool,
    [start, end]: [Time; 2],
) -> Vec<Fault> {
    let mut by_host = BTreeMap::<HostId, Vec<&ProcessChange>>::new();
    for change in changes.iter().filter(|it| is_wanted(it.host)) {
        by_host.entry(change.host).or_default().push(change);
    }
    let mut merged = BTreeMap::<_, (Outage<'_>, Vec<HostId>)>::new();
    for (host, changes) in by_host {
        for it in (0..changes.len()).filter_map(|index| outage(scenario, &changes, index)) {
            let Outage { step, from, until } = it;
            let place = (until < start, until < end, from < end);
            let (all, hosts) = merged
                .entry((step.at, step.series, place))
                .or_insert((it, Vec::new()));
            (all.from, all.until) = (all.from.min(from), all.until.max(until));
            hosts.push(host);
        }
    }
    let fault = |(Outage { step, from, until }, hosts): (Outage<'_>, Vec<HostId>)| {
        let action = match step.verb.lasting().and_then(|it| it.begins) {
            Some(action) => action,
            None if matches!(step.verb, Verb::Rolling(_)) => "rolling restart of".to_owned(),
            None => "leave".to_owned(),
        };
        let hosts = words::hosts_or_count(scenario, &hosts);
        let text = format!("{action} {hosts} (line {})", step.line);
        Fault { from, until, text }
    };
    merged.into_values().map(fault).collect()
}

/// Returns the outage that begins with this one of a host's changes, if a step has caused it.
fn outage<'a>(
    scenario: &'a Scenario,
    changes: &[&ProcessChange],
    index: usize,
) -> Option<Outage<'a>> {
    let (earlier, [end @ ProcessChange { name: None, .. }, later @ ..]) = changes.split_at(index)
    else {
        return None;
    };
    let last_end = earlier.iter().rfind(|it| it.name.is_none());
    let is_cause = |step: &&Step| {
        // A process can start after a rolling restart has begun, and still get its turn.
        let is_spent = match step.verb {
            Verb::Rolling(_) => last_end.is_some_and(|it| step.at <= it.at),
            _ => earlier.last().is_some_and(|start| step.at < start.at),
        };
        !is_spent && step.at <= end.at && step.verb.with_parts().any(|it| it.ends_process(end.host))
    };
    let step = scenario.steps.iter().rfind(is_cause)?;
    let (from, until) = (end.at, later.first().map_or(Time::MAX, |next| next.at));
    (from < until).then_some(Outage { step, from, until })
}
