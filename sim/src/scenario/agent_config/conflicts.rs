//! Finds settings with which real agents could not form a cluster.
//!
//! Simulated nodes have the names of the scenario, and addresses and a port of the simulator's
//! choosing. A run would therefore pass with a file that gives all hosts one name, so such files are
//! refused before it, unless the scenario's `per_host` says that each host has another value there.

use std::collections::{BTreeMap, BTreeSet};

use super::{AgentConfig, Target};
use crate::scenario::{JoinPorts, NodeSpec, Scenario, Start, host_at};

/// The keys that `per_host` can name.
pub(in crate::scenario) const PER_HOST_KEYS: [&str; 3] = ["node_name", "bind", "advertise"];

/// The name and the address that some files give to an agent.
#[derive(Debug)]
pub(super) struct Identity {
    /// Empty if it is the name of the host.
    pub(super) name: String,
    /// `None` if it depends on the host.
    pub(super) address: Option<FixedAddress>,
    /// The host in `bind`, if that is a single one's. It matters even if another is advertised.
    pub(super) bound_host: Option<String>,
    pub(super) chooses_address: bool,
    pub(super) bind_port: u16,
    pub(super) advertised_port: u16,
}

#[derive(Debug)]
pub(super) struct FixedAddress {
    /// The setting that it comes from.
    pub(super) key: &'static str,
    pub(super) host: String,
    pub(super) is_loopback: bool,
}

/// Returns the first problem, with its consequence and a remedy.
pub(in crate::scenario) fn check(scenario: &Scenario) -> Result<(), String> {
    let mut used = Used::default();
    // A conflict in the previous configuration must not fail the edit that resolves it.
    for node in scenario.nodes.iter().filter(|it| !it.has_previous_config) {
        let Some(config) = &node.agent_config else {
            continue;
        };
        let files = &config.files;
        if let Some(refusal) = &config.refusal {
            return Err(format!("no agent would start with {files}: {refusal}"));
        }
        if scenario.nodes.len() > 1 {
            let in_files = |problem| format!("{files}: {problem}");
            used.add(&node.name, &config.identity, &scenario.per_host)
                .map_err(in_files)?;
            check_joins(scenario, node, config).map_err(in_files)?;
        }
    }
    Ok(())
}

impl NodeSpec {
    /// Returns the keys of its files whose value is the name or the address of one host.
    pub fn per_host_keys(&self) -> Vec<&'static str> {
        let Some(AgentConfig { identity, .. }) = self.agent_config.as_deref() else {
            return Vec::new();
        };
        let address = identity.address.as_ref();
        let is_set = [
            !identity.name.is_empty(),
            identity.bound_host.is_some(),
            address.is_some_and(|it| it.key == "advertise" && !it.is_loopback),
        ];
        let keys = PER_HOST_KEYS.into_iter().zip(is_set);
        keys.filter_map(|(key, is_set)| is_set.then_some(key))
            .collect()
    }

    /// Returns the `join_ports` without which agents that all have its files could not join each other.
    pub fn needed_join_ports(&self) -> JoinPorts {
        let mut needed = JoinPorts::new();
        let Some(config) = &self.agent_config else {
            return needed;
        };
        let own_port = config.identity.bind_port;
        for targets in [&config.start_join, &config.retry_join] {
            if own_port == 0 || check_ports(targets, &JoinPorts::new(), &[self]).is_ok() {
                continue;
            }
            for target in targets {
                if let Target::Port(port @ 1..) = target {
                    needed.insert(*port, own_port);
                }
            }
        }
        needed
    }
}

/// The names and addresses so far, each with its node.
#[derive(Default)]
struct Used<'a> {
    names: BTreeMap<&'a str, &'a str>,
    addresses: BTreeMap<(&'a str, u16), &'a str>,
}

impl<'a> Used<'a> {
    fn add(
        &mut self,
        node: &'a str,
        identity: &'a Identity,
        per_host: &BTreeSet<&str>,
    ) -> Result<(), String> {
        let name = &identity.name;
        if !name.is_empty()
            && !per_host.contains("node_name")
            && let Some(other) = self.names.insert(name, node)
        {
            return Err(format!(
                "node_name gives {other} and {node} the same name, {name:?}, so only one of them could be a member. {}",
                remedy("node_name")
            ));
        }
        let Some(FixedAddress {
            key,
            host,
            is_loopback,
        }) = &identity.address
        else {
            return Ok(());
        };
        if *is_loopback {
            return Err(format!(
                "{key} is {host}, on the loopback interface, so no other host could reach the agent. Remove it to use the host's own address"
            ));
        }
        // The first address that all nodes get as it is written.
        let (key, host, port) = match &identity.bound_host {
            _ if !per_host.contains(key) => (*key, host, identity.advertised_port),
            Some(host) if !per_host.contains("bind") => ("bind", host, identity.bind_port),
            _ => return Ok(()),
        };
        match self.addresses.insert((host, port), node) {
            Some(other) => Err(format!(
                "{key} gives {other} and {node} the same address, {host}, so only one of them could be reached. {}",
                remedy(key)
            )),
            None => Ok(()),
        }
    }
}

fn remedy(key: &str) -> String {
    format!(
        "Remove it. If each host really gets a value of its own there, add it to per_host = [\"{key}\"] in [cluster]"
    )
}

/// Checks that each way in which a node joins can reach one of the nodes that it is meant to.
fn check_joins(scenario: &Scenario, node: &NodeSpec, config: &AgentConfig) -> Result<(), String> {
    check_usable("start_join", &config.start_join)?;
    check_usable("retry_join", &config.retry_join)?;
    let seeds = seeds(scenario, node);
    let check = |targets| check_ports(targets, &scenario.join_ports, &seeds);
    // A join that the scenario supplies stands for a flag or a command, whose targets have no port.
    let supplied = [Target::Port(config.identity.bind_port)];
    if !config.joins() {
        check(&supplied)?;
    }
    check(&config.start_join)?;
    check(&config.retry_join)
}

/// Returns the nodes that a node joins at its start.
fn seeds<'a>(scenario: &'a Scenario, node: &NodeSpec) -> Vec<&'a NodeSpec> {
    let retries = node.serf.retry_join.iter().flat_map(|it| &it.targets);
    let mut seeds = Vec::new();
    for target in retries.chain(&node.start_join) {
        let addr = target.to_string().parse().ok();
        let host = addr.and_then(|addr| host_at(addr, scenario.nodes.len()));
        seeds.extend(host.map(|host| &scenario.nodes[host.index()]));
    }
    if scenario.start == Start::Join && !node.joins_by_itself() {
        seeds.extend(scenario.nodes.iter().find(|it| it.label == node.label));
    }
    seeds
}

fn check_usable(key: &str, targets: &[Target]) -> Result<(), String> {
    match targets {
        [Target::Useless(what), rest @ ..]
            if rest.iter().all(|it| matches!(it, Target::Useless(_))) =>
        {
            Err(format!(
                "no target of {key} leads to another host, so a new host could not join. The first one is {what}"
            ))
        }
        _ => Ok(()),
    }
}

fn check_ports(
    targets: &[Target],
    join_ports: &JoinPorts,
    seeds: &[&NodeSpec],
) -> Result<(), String> {
    let mut ports = Vec::new();
    for target in targets {
        match target {
            Target::AnyPort => return Ok(()),
            Target::Port(port) => ports.push(*port),
            Target::Useless(_) => {}
        }
    }
    let mut first_miss = None;
    for seed in seeds {
        let Some(AgentConfig {
            identity, files, ..
        }) = seed.agent_config.as_deref()
        else {
            return Ok(());
        };
        let is_dialled = |port| {
            port != 0
                && ports
                    .iter()
                    .any(|it| *join_ports.get(it).unwrap_or(it) == port)
        };
        if is_dialled(identity.bind_port) || is_dialled(identity.advertised_port) {
            return Ok(());
        }
        first_miss.get_or_insert((&seed.name, identity.bind_port, files));
    }
    // An entry of `join_ports` is the likelier cause, so the message prefers a target that has one.
    let forwarded = ports.iter().find(|port| join_ports.contains_key(port));
    match (forwarded.or_else(|| ports.first()), first_miss) {
        (None, _) | (_, None) => Ok(()),
        (_, Some((seed, 0, _))) => Err(format!(
            "bind gives {seed} a random port, so a new host could not join it. Use a fixed port"
        )),
        (Some(dialled), Some((seed, port, files))) if join_ports.contains_key(dialled) => {
            Err(format!(
                "join_ports forwards port {dialled} to {}, but {seed} listens on port {port} (bind in {files}), \
             so a new host could not join. If the load balancer has changed too, change or remove that entry in [cluster]",
                join_ports[dialled]
            ))
        }
        (Some(dialled), Some((seed, port, files))) => Err(format!(
            "agents would dial their join targets at port {dialled}, but {seed} listens on port {port} (bind in {files}), \
             so a new host could not join. Add a target with :{port}, or if a load balancer translates the port, \
             write join_ports = {{ {dialled} = {port} }} in [cluster]"
        )),
    }
}
