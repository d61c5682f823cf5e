//! Decides how each node joins by itself: as the scenario's `retry_join` says, or as its
//! `agent_config` does. The addresses in those files mean nothing here, so `join_targets` says which
//! nodes they stand for.

use std::collections::BTreeMap;

use villein_core::JoinTarget;
use villein_core::config::RetryJoin;

use super::read::{Parsed, Table, Value};
use super::{Names, budget};
use crate::scenario::{HostId, JoinPorts, NodeSpec, addr};
use crate::units::SECOND;

/// Parses a `retry_join`, of which this many `nodes` get a copy. Returns the function that gives a
/// node its copy, with the defaults of its `agent_config`.
pub(super) fn retry_join(
    value: &Value<'_>,
    names: &Names,
    nodes: usize,
) -> Parsed<impl Fn(&mut NodeSpec) + use<>> {
    if !value.is_table() {
        return Err(value.error("retry_join must be a table, such as { targets = [\"a\"] }, which can also have interval = \"30s\" and max = 3"));
    }
    value.whole(|table| {
        let targets = names.targets(&table.need("targets")?)?;
        budget::spend(value, targets.len() as u64 * nodes as u64)?;
        let interval = table.duration("interval")?;
        let max = table.number("max", 0, u32::MAX.into())?;
        let replay = table.read("replay", |value| value.flag())?;
        Ok(move |node: &mut NodeSpec| {
            let config = node.agent_config.as_deref();
            node.delivery.replay &= replay != Some(false);
            node.has_own_retry_join = true;
            node.serf.retry_join = Some(RetryJoin {
                targets: targets.clone(),
                interval: interval
                    .unwrap_or_else(|| config.map_or(30 * SECOND, |it| it.retry_interval)),
                max: max.unwrap_or_else(|| config.map_or(0, |it| it.retry_max)),
                replay: replay.unwrap_or(false),
            });
        })
    })
}

/// Parses `join_targets`, of which this many `nodes` get a copy.
pub(super) fn targets(
    table: &Table<'_>,
    names: &Names,
    nodes: usize,
) -> Parsed<Option<Vec<JoinTarget>>> {
    table.read("join_targets", |value| {
        let targets = names.targets(&value)?;
        if targets.is_empty() {
            return Err(value.error("join_targets needs at least one node"));
        }
        budget::spend(&value, targets.len() as u64 * nodes as u64)?;
        Ok(targets)
    })
}

/// Parses `join_ports`.
pub(super) fn ports(value: &Value<'_>) -> Parsed<JoinPorts> {
    let mut ports = JoinPorts::new();
    for (dialled, forwarded) in value.table()?.entries() {
        let dialled = dialled.parse().map_err(|_| {
            value.error("join_ports must map ports to ports, as in { 17946 = 7946 }")
        })?;
        ports.insert(dialled, forwarded.number(1, u16::MAX.into())? as u16);
    }
    Ok(ports)
}

/// Parses `mdns`.
pub(super) fn mdns(value: &Value<'_>, nodes: &[NodeSpec]) -> Parsed<bool> {
    let is_on = value.flag()?;
    // Each node that uses mDNS gets all such nodes as join targets.
    let count = nodes.iter().filter(|it| is_on && it.discovers()).count() as u64;
    budget::spend(value, count * count)?;
    Ok(is_on)
}

/// Gives the nodes the joins of their files. Without `join_targets`, those lead to the targets of the
/// scenario's `retry_join`, or else to the first node with the same label. With `has_mdns`, `discover`
/// leads to the nodes with the same name instead.
pub(super) fn apply_agent_configs(nodes: &mut [NodeSpec], has_mdns: bool) {
    let mut discoverable = BTreeMap::<String, Vec<JoinTarget>>::new();
    for (host, node) in (0..).map(HostId).zip(&*nodes) {
        if let Some(name) = node
            .agent_config
            .as_ref()
            .and_then(|it| it.discover.clone())
        {
            let target = addr(host).to_string().as_str().into();
            discoverable.entry(name).or_default().push(target);
        }
    }
    let mut firsts = BTreeMap::new();
    for (host, node) in (0..).map(HostId).zip(nodes) {
        let first = *firsts.entry(node.label.clone()).or_insert(host);
        let Some(config) = &node.agent_config else {
            continue;
        };
        let mut targets = match (&node.join_targets, &node.serf.retry_join) {
            (Some(targets), _) | (None, Some(RetryJoin { targets, .. })) => targets.clone(),
            (None, None) => vec![addr(first).to_string().as_str().into()],
        };
        if !config.start_join.is_empty() {
            node.start_join.clone_from(&targets);
        }
        // mDNS is modelled as a retry-join that never gives up.
        let retries = !config.retry_join.is_empty();
        // An agent whose own retry-join gives up exits, whatever mDNS has found.
        let may_give_up = retries && config.retry_max > 0;
        if let Some(name) = config
            .discover
            .as_ref()
            .filter(|_| has_mdns && !may_give_up)
        {
            targets.retain(|it| retries && !discoverable[name].contains(it));
            targets.extend_from_slice(&discoverable[name]);
        }
        if (retries || config.discover.is_some()) && !node.has_own_retry_join {
            node.serf.retry_join = Some(RetryJoin {
                targets,
                interval: config.retry_interval,
                max: if retries { config.retry_max } else { 0 },
                replay: false,
            });
        }
    }
}
