//! Writes the settings of `--set` into a scenario file, so that the result of `sim shrink` fails
//! without any options. A setting is only `key=value`, so the section in which it belongs has to be
//! found first.

use toml_edit::{ArrayOfTables, InlineTable, Item, Table, Value};

use super::document::{Document, replace};
use crate::scenario::{Problem, Scenario, key_and_value};

/// Writes settings that the scenario parser has accepted. `wanted` is the scenario that they give.
pub(super) fn write(document: &mut Document, settings: &[String], wanted: &Scenario) {
    // The keys for a last entry for all nodes, and for a first entry for all links.
    let mut node = Table::new();
    let mut config = InlineTable::new();
    let mut link = Table::new();
    for (key, value) in settings.iter().filter_map(|setting| key_and_value(setting)) {
        // A shell has removed the quotes of a text.
        let value: Value = value.parse().unwrap_or_else(|_| value.into());
        if Section::Run.has_key(key, &value) {
            document.set(&["run"], key, value);
        } else if Section::Link.has_key(key, &value) {
            link.insert(key, value.into());
        } else if Section::Config.has_key(key, &value) {
            if document.get(&["cluster", "config"]).is_none() {
                document.set(&["cluster"], "config", InlineTable::new());
            }
            document.set(&["cluster", "config"], key, value.clone());
            // This key is a preset. In a last `[[node]]` entry for all nodes, it would undo the
            // single settings of the file.
            if key == "lifeguard" {
                replace_in_nodes(document, key, &value);
            } else {
                config.insert(key, value);
            }
        } else {
            document.set(&["cluster"], key, value.clone());
            if key != "agent_config" && Section::Node.has_key(key, &value) {
                node.insert(key, value.into());
            }
        }
    }
    if !link.is_empty() {
        write_link(document, link, wanted);
    }
    // Settings also override those of single nodes, as a last entry for all nodes does.
    let nodes = |scenario: &Scenario| format!("{:?}", scenario.nodes);
    if !Scenario::parse(&wanted.file, &document.to_string())
        .is_ok_and(|it| nodes(&it) == nodes(wanted))
    {
        let mut all = Table::from_iter([("name", "*")]);
        all.extend(node);
        if !config.is_empty() {
            all.insert("config", Item::Value(config.into()));
        }
        make_list(document, "node").push(all);
    }
}

/// Replaces a key of `config` in each `[[node]]` that has it.
fn replace_in_nodes(document: &mut Document, key: &str, value: &Value) {
    for node in document.parts(&["node"]) {
        if document.get(&["node", &node, "config", key]).is_some() {
            document.set(&["node", &node, "config"], key, value.clone());
        }
    }
}

/// Writes the settings for links, with the effect of `LinkRule::set_in`.
fn write_link(document: &mut Document, setting: Table, wanted: &Scenario) {
    make_list(document, "link");
    let written = Scenario::parse(&wanted.file, &document.to_string());
    let (rules, hosts) =
        written.map_or_else(|_| Default::default(), |it| (it.rules, it.nodes.len()));
    let links = make_list(document, "link");
    let general = links
        .iter_mut()
        .zip(rules)
        .filter(|(_, rule)| rule.is_general(hosts));
    for (link, _) in general {
        for (key, new) in &setting {
            if let (Some(Item::Value(old)), Item::Value(new)) = (link.get_mut(key), new) {
                replace(old, new.clone());
            }
        }
    }
    links.insert(0, setting);
}

/// A table of a scenario, other than `[cluster]`, in which a setting can belong.
#[derive(Clone, Copy)]
enum Section {
    Run,
    Link,
    Config,
    Node,
}

impl Section {
    /// Returns `true` if the parser takes a key in this section, whatever it makes of the value.
    /// Asking the parser avoids a second list of all keys.
    fn has_key(self, key: &str, value: &Value) -> bool {
        let run = "[run]\nuntil = \"1s\"";
        let cluster = "[cluster]\ncount = 1";
        let line = format!("{key} = {value}");
        let text = match self {
            Self::Run => format!("{run}\n{line}\n{cluster}"),
            Self::Link => format!("{run}\n{cluster}\n[[link]]\n{line}"),
            Self::Config => format!("{run}\n{cluster}\nconfig = {{ {line} }}"),
            Self::Node => format!("{run}\n{cluster}\n[[node]]\nname = \"*\"\n{line}"),
        };
        !Scenario::parse("", &text)
            .is_err_and(|error| matches!(error.problem, Problem::UnknownKey { .. }))
    }
}

/// Returns a list of sections. A single section becomes its first entry.
fn make_list<'a>(document: &'a mut Document, section: &str) -> &'a mut ArrayOfTables {
    let item = &mut document.root[section];
    let list = match std::mem::take(item).into_array_of_tables() {
        Ok(list) => list,
        Err(single) => single.into_table().into_iter().collect(),
    };
    *item = list.into();
    item.as_array_of_tables_mut().expect("it was just made one")
}
