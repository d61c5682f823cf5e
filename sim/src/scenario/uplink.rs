//! The uplinks of a scenario: the rates and queues that limit the traffic of a host, or of a group of
//! hosts, with all others. Their effect on packets is in `world/network/uplinks.rs`.
//!
//! An uplink has no name. Its set of hosts identifies it, so each host can be behind only one.

use std::collections::BTreeMap;
use std::fmt;

use super::parse::Names;
use super::parse::read::{Parsed, Problem, Source, Table, Value};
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
    /// The hosts, sorted.
    pub(crate) nodes: Vec<HostId>,
    /// Set if each of them has an uplink of its own. Otherwise they share one.
    is_each: bool,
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
        refuse_common_mistakes(table)?;
        let rule = Self {
            nodes,
            is_each: table.flag("each", false)?,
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

    /// Returns the hosts behind each uplink that the rule is about.
    pub(crate) fn groups(&self) -> impl Iterator<Item = &[HostId]> {
        let size = if self.is_each { 1 } else { self.nodes.len() };
        self.nodes.chunks(size.max(1))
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
            self.is_each.then(|| "one each".to_owned()),
            self.up.map(|rate| format!("up {rate}")),
            self.down.map(|rate| format!("down {rate}")),
            self.queue.map(|bytes| format!("queue {bytes} bytes")),
        ];
        join(all.into_iter().flatten(), ", ")
    }
}

/// Says what to write instead of the keys that are most often tried in an uplink.
fn refuse_common_mistakes(table: &Table<'_>) -> Parsed<()> {
    for (key, value) in table.entries() {
        let advice = match &*key {
            "delay" | "loss" => "put it into a [[link]] with from = its nodes and both = true",
            "rate" | "bandwidth" => "write up = \"256kbit/s\" and down = \"2Mbit/s\"",
            _ => continue,
        };
        let problem = format!("an uplink has no \"{key}\"; {advice}");
        return Err(value.error(Problem::Misplaced(problem)));
    }
    Ok(())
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
    let mut first_groups = BTreeMap::<HostId, (&[HostId], usize)>::new();
    for rule in scenario.uplink_rules() {
        for group in rule.groups() {
            if group.len() == scenario.nodes.len() && !rule.is_each {
                return Err(source.error_in_line(
                    rule.line,
                    "all nodes would share this uplink, so no packet would cross it; write one uplink for each site, or add each = true",
                ));
            }
            for &host in group {
                let (first, line) = *first_groups.entry(host).or_insert((group, rule.line));
                if first != group {
                    let how = if first.len() == 1 && group.len() > 1 {
                        "name it alone, or add each = true"
                    } else if rule.is_each {
                        "name the same nodes, without each"
                    } else {
                        "name the same nodes"
                    };
                    let problem = format!(
                        "node \"{}\" is already behind the uplink of line {line}; to change that uplink, {how}",
                        scenario.name(host),
                    );
                    return Err(source.error_in_line(rule.line, problem));
                }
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
