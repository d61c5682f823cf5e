//! The uplinks of a scenario: the rates and queues that limit the traffic of a host, or of a group of
//! hosts, with all others. Their effect on packets is in `world/network/uplinks.rs`.
//!
//! An uplink has no name. Its set of hosts identifies it, so each host can be behind only one.

use std::collections::BTreeMap;
use std::fmt;

use super::parse::Names;
use super::parse::read::{Parsed, Source, Table, Value};
use super::{HostId, Scenario, Verb};
use crate::units::{Rate, join};

/// The limits of `queue`, in bytes. A full-size packet must fit.
const QUEUE_MIN: i64 = 2_000;
const QUEUE_MAX: i64 = 1_000_000_000;

/// The properties of an uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Uplink {
    up: Rate,
    down: Rate,
    /// The bytes that can wait in each direction.
    pub(crate) queue: u64,
}

impl Uplink {
    pub(crate) const UNLIMITED: Self = Self {
        up: Rate::Unlimited,
        down: Rate::Unlimited,
        queue: 64_000,
    };

    pub(crate) const fn rate(self, direction: Direction) -> Rate {
        match direction {
            Direction::Up => self.up,
            Direction::Down => self.down,
        }
    }

    pub(crate) fn has_rate(self) -> bool {
        self.up != Rate::Unlimited || self.down != Rate::Unlimited
    }
}

/// A direction, as the hosts behind an uplink see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Up,
    Down,
}

impl fmt::Display for Direction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Up => "upload",
            Self::Down => "download",
        })
    }
}

/// A change of the uplink of some hosts. Properties that are `None` stay unchanged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UplinkRule {
    /// The hosts that share the uplink, sorted.
    pub(crate) nodes: Vec<HostId>,
    /// Line in the scenario file.
    pub(crate) line: usize,
    up: Option<Rate>,
    down: Option<Rate>,
    queue: Option<u64>,
}

impl UplinkRule {
    pub(super) fn read(table: &Table<'_>, names: &Names) -> Parsed<Self> {
        let value = table.need("nodes")?;
        let mut nodes = names.list(&value, "uplink")?;
        nodes.sort();
        refuse_link_keys(table)?;
        let rule = Self {
            nodes,
            line: value.source.line(&value.span),
            up: table.read("up", |value| value.parsed(Rate::read))?,
            down: table.read("down", |value| value.parsed(Rate::read))?,
            queue: table.bytes("queue", QUEUE_MIN, QUEUE_MAX)?,
        };
        table.finish()?;
        if rule.up.is_none() && rule.down.is_none() && rule.queue.is_none() {
            return Err(table.error("uplink needs up, down or queue, such as up = \"256kbit/s\""));
        }
        Ok(rule)
    }

    /// Returns `uplink` with the properties of this rule.
    pub(crate) fn applied_to(&self, uplink: Uplink) -> Uplink {
        Uplink {
            up: self.up.unwrap_or(uplink.up),
            down: self.down.unwrap_or(uplink.down),
            queue: self.queue.unwrap_or(uplink.queue),
        }
    }

    /// Lists the properties that the rule changes.
    pub(crate) fn text(&self) -> String {
        let all = [
            self.up.map(|rate| format!("up {rate}")),
            self.down.map(|rate| format!("down {rate}")),
            self.queue.map(|bytes| format!("queue {bytes} bytes")),
        ];
        join(all.into_iter().flatten(), ", ")
    }
}

/// Points to `[[link]]` if an uplink has one of its most common keys.
fn refuse_link_keys(table: &Table<'_>) -> Parsed<()> {
    let entries = table.entries();
    let is_of_link = |key: &str| ["delay", "loss"].contains(&key);
    match entries.iter().find(|(key, _)| is_of_link(key)) {
        Some((key, value)) => Err(value.error(format!(
            "an uplink has no \"{key}\"; put it into a [[link]] with from = its nodes and both = true"
        ))),
        None => Ok(()),
    }
}

/// Parses `[uplink]` or `[[uplink]]`.
pub(super) fn uplinks(value: &Value<'_>, names: &Names) -> Parsed<Vec<UplinkRule>> {
    let read = |item: &Value<'_>| UplinkRule::read(&item.table()?, names);
    if value.is_table() {
        return Ok(vec![read(value)?]);
    }
    value.each(|item| read(&item))
}

/// Checks that each host is behind only one uplink, and that some host is not behind it.
pub(super) fn check_groups(source: &Source<'_>, scenario: &Scenario) -> Parsed<()> {
    let mut first_rules = BTreeMap::<HostId, &UplinkRule>::new();
    for rule in scenario.uplink_rules() {
        if rule.nodes.len() == scenario.nodes.len() {
            return Err(source.error_in_line(
                rule.line,
                "all nodes would share this uplink, so no packet would cross it; write one uplink for each host or site",
            ));
        }
        for &host in &rule.nodes {
            let first = *first_rules.entry(host).or_insert(rule);
            if first.nodes != rule.nodes {
                let problem = format!(
                    "node \"{}\" is already behind the uplink of line {}; to change that uplink, name the same nodes",
                    scenario.name(host),
                    first.line
                );
                return Err(source.error_in_line(rule.line, problem));
            }
        }
    }
    Ok(())
}

impl Scenario {
    /// Returns the rules about uplinks from the start, and then those of the steps.
    pub(crate) fn uplink_rules(&self) -> impl Iterator<Item = &UplinkRule> {
        let stepped = self.steps.distinct().filter_map(|step| match &step.verb {
            Verb::Uplink(rule) => Some(rule),
            _ => None,
        });
        self.uplinks.iter().chain(stepped)
    }
}
