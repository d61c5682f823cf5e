//! Parses the step `move`, and checks that its hosts can move.

use super::Names;
use super::read::{Parsed, Source, Table};
use crate::scenario::{Address, HostId, Like, Scenario, Verb};

pub(super) fn step(nodes: Vec<HostId>, table: &Table<'_>, _: &Names) -> Parsed<Verb> {
    let keep_old = table.flag("keep_old", false)?;
    Ok(Verb::Move { nodes, keep_old })
}

/// Gives each host that a step moves its second address.
pub(super) fn assign_addresses(source: &Source<'_>, scenario: &mut Scenario) -> Parsed<()> {
    let mut programs = Vec::from_iter(scenario.nodes.iter().map(|node| node.like));
    for step in scenario.steps.iter() {
        for verb in step.verb.with_parts() {
            if let Verb::Restart {
                nodes,
                like: Some(like),
                ..
            } = verb
            {
                nodes.iter().for_each(|it| programs[it.index()] = *like);
            }
        }
        let Verb::Move { nodes, .. } = &step.verb else {
            continue;
        };
        for &host in nodes {
            if let Some(obstacle) = obstacle(scenario, host, programs[host.index()]) {
                let name = scenario.name(host);
                return Err(source.error_in_line(
                    step.line,
                    format!("move: node \"{name}\" cannot move, because {obstacle}"),
                ));
            }
            let node = &mut scenario.nodes[host.index()];
            node.moves = true;
            // An agent that is bound to an address would not follow its host.
            node.any_address = true;
        }
    }
    Ok(())
}

/// Returns why a host that runs this program cannot move, and what to do instead.
fn obstacle(scenario: &Scenario, host: HostId, program: Like) -> Option<String> {
    const INSTEAD: &str =
        "to give the member another address, restart it on a spare host with \"as\"";
    let node = &scenario.nodes[host.index()];
    let second = Address::Second.of(host);
    let is_taken = || scenario.nodes.iter().any(|it| it.balancer == Some(second));
    Some(if node.nat.is_some() {
        format!("it has \"nat\"; {INSTEAD}")
    } else if node.advertise.is_some() {
        format!("an agent with \"advertise\" keeps that address; {INSTEAD}")
    } else if program == Like::Serf {
        format!(
            "an agent like {} keeps its address; {INSTEAD}",
            program.name()
        )
    } else if !node.moves && is_taken() {
        let ip = second.ip();
        format!("a balancer has its second address, {ip}; give the balancer another one")
    } else {
        return None;
    })
}
