//! Parses the steps of a scenario that start processes: `restart`, and `rolling`, which restarts
//! nodes one after the other.

use villein_core::Command;

use super::read::{Parsed, Table};
use super::{Names, cluster};
use crate::scenario::{HostId, Like, Rolling, Turn, Verb};
use crate::units::SECOND;

/// Makes the step that ends the processes of some nodes.
type Ending = fn(Vec<HostId>) -> Verb;

/// The ways in which `rolling` ends a process.
const ENDINGS: [(&str, Ending); 3] = [
    ("stop", |nodes| Verb::order(nodes, Command::Stop)),
    ("leave", |nodes| Verb::Leave { nodes, stay: false }),
    ("crash", |nodes| Verb::Crash {
        nodes,
        power: false,
    }),
];

pub(super) fn restart(nodes: Vec<HostId>, table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let name = table.read("as", |value| names.one(value.text()?, &value, "as"))?;
    start(nodes, name, table, names)
}

/// Parses the keys that `restart` and `rolling` have in common. The new process gets the name of
/// the host `name`.
fn start(
    nodes: Vec<HostId>,
    name: Option<HostId>,
    table: &Table<'_>,
    names: &Names,
) -> Parsed<Verb> {
    let disk = table.word("disk", &[("kept", true), ("lost", false)])?;
    Ok(Verb::Restart {
        nodes,
        disk: disk.unwrap_or(true),
        join: table.read("join", |value| names.targets(&value))?,
        name: name.map(|host| names.all[host.index()].clone()),
        wire: table.word("wire", &cluster::WIRES)?,
        like: table.word("like", &Like::ALL)?,
    })
}

pub(super) fn rolling(nodes: Vec<HostId>, table: &Table<'_>, names: &Names) -> Parsed<Verb> {
    let end = table.word("end", &ENDINGS)?.unwrap_or(ENDINGS[0].1);
    let onto = table.read("onto", |value| match names.list(&value, "onto")? {
        hosts if hosts.len() == nodes.len() => Ok(hosts),
        hosts => Err(value.error(format!(
            "onto needs one host for each node: {}, not {}",
            nodes.len(),
            hosts.len()
        ))),
    })?;
    let turn = |(&old, &new): (&HostId, &HostId)| {
        let start = start(vec![new], (new != old).then_some(old), table, names)?;
        Ok(Turn {
            end: end(vec![old]),
            start,
        })
    };
    let turns = nodes.iter().zip(onto.as_ref().unwrap_or(&nodes)).map(turn);
    Ok(Verb::Rolling(Box::new(Rolling {
        turns: turns.collect::<Parsed<_>>()?,
        down: table.duration("down")?.unwrap_or(SECOND),
        wait: table.duration("wait")?.unwrap_or_default(),
    })))
}
