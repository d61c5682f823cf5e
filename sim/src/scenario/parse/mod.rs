//! Parses scenario files. Every error has the file and the line.

use std::collections::{BTreeMap, BTreeSet};

use villein_core::JoinTarget;
use villein_core::internal::ranges::{self, RangeError};

use self::cluster::NODES_MAX;
use self::read::{Parsed, Source, Table, Value};
use super::{HostId, NodeSpec, addr};
use crate::units::join;

mod agent_config;
mod brackets;
mod budget;
mod cluster;
mod commands;
mod error;
mod examples;
mod expects;
mod hints;
mod joins;
mod misplaced;
mod moves;
mod pasted;
pub(super) mod read;
mod restarts;
mod retired;
mod settings;
mod steps;
mod tunables;

pub use agent_config::{ConfigList, config_lists};
pub(super) use cluster::scenario;
pub use error::{Problem, ScenarioError};
pub(super) use expects::is_numbered;
pub use settings::effective;
pub(crate) use settings::{key_and_value, settings};
pub(crate) use steps::ACTIVITIES;

/// What errors call the table of the whole file.
const ROOT: &str = "the scenario";

/// Maximum number of node names in an error message.
const NAMES_SHOWN: usize = 20;

/// Returns the nodes that the words of `--node` select, or `None` if there are no words.
pub(super) fn selected(
    nodes: &[NodeSpec],
    words: &[String],
) -> Result<Option<Vec<HostId>>, String> {
    let value = Value {
        source: &Source::new("", ""),
        what: String::new(),
        span: 0..0,
        value: &toml::de::DeValue::Boolean(false),
    };
    let names = Names::new(nodes);
    let hosts = words.iter().map(|word| names.some(word, &value, "--node"));
    let hosts: Vec<_> = hosts
        .collect::<Parsed<_>>()
        .map_err(|error| error.problem.to_string())?;
    Ok((!hosts.is_empty()).then(|| hosts.concat()))
}

/// Returns the names of a numbered range, such as `web1..web3`, `web1..3` or `web[1-3]`. Returns
/// `None` for any other word.
fn numbered_range(word: &str) -> Result<Option<Vec<String>>, String> {
    match ranges::expand(word.as_bytes(), NODES_MAX as usize) {
        Ok(names) if names != [word.as_bytes()] && !word.contains('\\') => {
            let text = |name: &Vec<u8>| String::from_utf8_lossy(name).into_owned();
            Ok(Some(names.iter().map(text).collect()))
        }
        Err(RangeError::TooMany) => Err(format!("a cluster can have at most {NODES_MAX} nodes")),
        Ok(_) | Err(_) => Ok(None),
    }
}

/// Returns the names of a numbered range. Any other word is one name.
pub(crate) fn expand(word: &str) -> Result<Vec<String>, String> {
    Ok(numbered_range(word)?.unwrap_or_else(|| vec![word.to_owned()]))
}

/// The nodes of the cluster, for looking up names.
pub(crate) struct Names {
    /// In the cluster's order.
    all: Vec<String>,
    hosts: BTreeMap<String, HostId>,
}

impl Names {
    fn new(nodes: &[NodeSpec]) -> Self {
        Self::of(nodes.iter().map(|node| node.name.clone()).collect())
    }

    fn of(all: Vec<String>) -> Self {
        let hosts = all.iter().cloned().zip((0..).map(HostId)).collect();
        Self { all, hosts }
    }

    fn find(&self, name: &str) -> Option<HostId> {
        self.hosts.get(name).copied()
    }

    /// Returns the node with this name. An error points to `value`.
    fn one(&self, name: &str, value: &Value<'_>, place: &str) -> Parsed<HostId> {
        self.find(name).ok_or_else(|| {
            let known = self.all.iter().take(NAMES_SHOWN).map(String::as_str);
            let known = join(known.chain(self.all.get(NAMES_SHOWN).map(|_| "…")), ", ");
            value.error(format!(
                "unknown node \"{name}\" in {place}; the cluster has {known}"
            ))
        })
    }

    /// Returns the nodes that a word selects: one name, `"*"` for all, a numbered range, or
    /// `"a..d"` for those between two nodes in the cluster's order.
    fn some(&self, word: &str, value: &Value<'_>, place: &str) -> Parsed<Vec<HostId>> {
        let hosts = self.select(word, value, place)?;
        budget::spend(value, hosts.len() as u64)?;
        Ok(hosts)
    }

    fn select(&self, word: &str, value: &Value<'_>, place: &str) -> Parsed<Vec<HostId>> {
        let one = |name: &str| self.one(name, value, place);
        if word == "*" {
            return Ok((0..self.all.len() as u32).map(HostId).collect());
        } else if let Some(host) = self.find(word) {
            return Ok(vec![host]);
        }
        let ends = word.split_once("..");
        if let Some(names) = numbered_range(word).map_err(|problem| value.error(problem))? {
            // Between two existing nodes, the cluster may lack some numbers.
            let are_nodes = |(first, last)| self.find(first).is_some() && self.find(last).is_some();
            if ends.is_some_and(are_nodes) {
                return Ok(names.iter().filter_map(|name| self.find(name)).collect());
            }
            return names.iter().map(|name| one(name)).collect();
        }
        let (first, last) = ends.unwrap_or((word, word));
        let first = one(first)?;
        let last = one(last)?;
        if first > last {
            return Err(value.error(format!(
                "invalid range \"{word}\" in {place}: the first node comes after the last one"
            )));
        }
        Ok((first.0..=last.0).map(HostId).collect())
    }

    /// Parses a word that selects nodes, or a list of such words.
    pub(super) fn list(&self, value: &Value<'_>, place: &str) -> Parsed<Vec<HostId>> {
        let hosts = value
            .texts(|word, item| self.some(word, item, place))?
            .concat();
        let mut seen = BTreeSet::new();
        if let Some(twice) = hosts.iter().find(|host| !seen.insert(**host)) {
            let name = &self.all[twice.index()];
            return Err(value.error(format!("duplicate node \"{name}\" in {place}")));
        }
        if hosts.is_empty() {
            return Err(value.error(format!("{place} needs at least one node")));
        }
        Ok(hosts)
    }

    /// Returns the `hosts` that a table names. After a recorded mistake, the first node stands in for
    /// them, so that the other keys are checked.
    fn or_first(&self, table: &Table<'_>, hosts: Parsed<Vec<HostId>>) -> Parsed<Vec<HostId>> {
        if self.all.is_empty() {
            return hosts;
        }
        Ok(table.recover(hosts)?.unwrap_or_else(|| vec![HostId(0)]))
    }

    /// Parses the key `nodes` of a table.
    fn nodes(&self, table: &Table<'_>) -> Parsed<Vec<HostId>> {
        let hosts = table
            .need("nodes")
            .and_then(|value| self.list(&value, &table.what));
        self.or_first(table, hosts)
    }

    /// Parses join targets. Names and ranges of nodes become addresses. Other words with a dot or colon are
    /// addresses or DNS names, and stay as written. Any other word is an error, because it is
    /// probably a misspelt node name.
    fn targets(&self, value: &Value<'_>) -> Parsed<Vec<JoinTarget>> {
        let targets = value.texts(|text, item| {
            let hosts = match self.some(text, item, "targets") {
                Err(_) if text.contains(['.', ':']) && numbered_range(text) == Ok(None) => {
                    return Ok(vec![JoinTarget::from(text)]);
                }
                hosts => hosts?,
            };
            let target = |host| JoinTarget::from(addr(host).to_string().as_str());
            Ok(hosts.into_iter().map(target).collect())
        });
        Ok(targets?.concat())
    }
}
