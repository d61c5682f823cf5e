//! Parses `agent_config`. A node has the files of `[cluster]`, and then those of its `[[node]]` entries.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use villein_core::Profile;

use super::Names;
use super::read::{Parsed, Table, Value};
use crate::scenario::{AgentConfig, Edition};

/// The configuration of each node.
pub(super) type Configs = Vec<Option<Arc<AgentConfig>>>;

/// Returns the cluster's profile and the configurations. `set` has the settings of the command line.
pub(super) fn read(
    root: &Table<'_>,
    cluster: &Table<'_>,
    set: &Table<'_>,
    names: &Names,
    edition: &Edition,
) -> Parsed<(Profile, Configs)> {
    let profiles = [
        ("lan", Profile::Lan),
        ("wan", Profile::Wan),
        ("local", Profile::Local),
    ];
    let own = cluster.word("profile", &profiles)?;
    let mut known = BTreeMap::<Vec<PathBuf>, Arc<AgentConfig>>::new();
    // Appends the paths in `value` to a list, and returns the configuration of that list.
    let mut add = |list: &mut Vec<PathBuf>, value: &Value<'_>, profile| {
        list.extend(value.texts(|text, item| path(root, text, item))?);
        if !known.contains_key(list) {
            let config = AgentConfig::read(list, profile, edition)
                .map_err(|problem| value.error(format!("agent_config: {problem}")))?;
            known.insert(list.clone(), Arc::new(config));
        }
        Ok(Arc::clone(&known[list]))
    };
    let mut paths = Vec::new();
    let common = cluster.read("agent_config", |value| add(&mut paths, &value, own))?;
    let deployed = common.as_ref().and_then(|config| config.profile);
    let profile = own.or(deployed).unwrap_or(Profile::Lan);
    let (mut lists, mut configs) = (vec![paths; names.all.len()], vec![common; names.all.len()]);
    for item in root.items("node")? {
        let table = item.table()?.named("[[node]]");
        let Some(value) = table.take("agent_config") else {
            continue;
        };
        for host in names.list(&table.need("name")?, "[[node]]")? {
            let config = add(&mut lists[host.index()], &value, Some(profile))?;
            if let Some(other) = config
                .profile
                .filter(|&it| it != profile && Some(it) != deployed)
                && set.take("profile").is_none()
            {
                return Err(value.error(format!(
                    "agent_config: the profile is {other}, but the cluster's is {profile}; all nodes need the same one, so change this file or write profile = \"{other}\" in [cluster]"
                )));
            }
            configs[host.index()] = Some(config);
        }
    }
    Ok((profile, configs))
}

fn path(root: &Table<'_>, text: &str, item: &Value<'_>) -> Parsed<PathBuf> {
    if text.is_empty() {
        return Err(item.error("agent_config is empty: name a file or a directory"));
    } else if root
        .source
        .readable
        .is_some_and(|all| !all.iter().any(|it| it == text))
    {
        return Err(item.error("agent_config: the scenario's file on disk is missing, or lacks this path; save it there first"));
    }
    Ok(Path::new(root.source.file).with_file_name(text))
}
