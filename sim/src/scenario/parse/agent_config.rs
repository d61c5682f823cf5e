//! Parses `agent_config`. A node has the files of `[cluster]`, and then those of its `[[node]]` entries.
//! If it is marked as `previous`, the files of `--previous` replace them all.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use toml::de::DeTable;
use villein_core::Profile;

use super::cluster::cluster_names;
use super::read::{Parsed, Source, Table, Value};
use super::settings::with_table;
use super::{Names, ROOT};
use crate::scenario::AgentConfig;
use crate::scenario::agent_config::conflicts::PER_HOST_KEYS;

/// The name, in scenarios, of the key that an encrypted cluster starts with.
pub(super) const FIRST_KEY: &str = "first";

const PROFILES: [(&str, Profile); 3] = [
    ("lan", Profile::Lan),
    ("wan", Profile::Wan),
    ("local", Profile::Local),
];

/// What a node gets from its files.
pub(super) struct NodeConfig {
    pub(super) files: Arc<AgentConfig>,
    pub(super) is_previous: bool,
    pub(super) profile: Profile,
    /// The name of its key, in case it is encrypted.
    pub(super) key: String,
}

/// The configuration of each node.
pub(super) type Configs = Vec<Option<NodeConfig>>;

/// What a scenario says about the files of a node.
#[derive(Clone, Default)]
struct Listed<'a> {
    paths: Vec<PathBuf>,
    /// Its last `agent_config`, to which errors point.
    origin: Option<Value<'a>>,
    /// Its `previous`, if that is true.
    previous: Option<Value<'a>>,
}

impl<'a> Listed<'a> {
    fn add(&mut self, root: &Table<'_>, value: Option<&Value<'a>>) -> Parsed<()> {
        if let Some(value) = value {
            self.paths
                .extend(value.texts(|text, item| path(root, text, item))?);
            if self.paths.is_empty() {
                return Err(value.error(EMPTY));
            }
            self.origin = Some(value.clone());
        }
        Ok(())
    }
}

/// Returns the files of `[cluster]`, and those of each node.
fn lists<'a>(
    root: &Table<'a>,
    cluster: &Table<'a>,
    names: &Names,
) -> Parsed<(Listed<'a>, Vec<Listed<'a>>)> {
    let mut common = Listed::default();
    common.add(root, cluster.take("agent_config").as_ref())?;
    let mut lists = vec![common.clone(); names.all.len()];
    for item in root.items("node")? {
        let table = item.table()?.named("[[node]]");
        let (files, previous) = (table.take("agent_config"), table.take("previous"));
        if files.is_none() && previous.is_none() {
            continue;
        }
        for host in names.list(&table.need("name")?, "[[node]]")? {
            let list = &mut lists[host.index()];
            list.add(root, files.as_ref())?;
            if let Some(value) = &previous {
                list.previous = value.flag()?.then(|| value.clone());
            }
        }
    }
    Ok((common, lists))
}

/// The files and directories of some nodes.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigList {
    /// Their paths.
    pub paths: Vec<PathBuf>,
    /// `true` if `--previous` replaces them.
    pub is_replaced: bool,
}

/// Returns the lists of files in a scenario. It reads nothing else, so their changes and warnings can be
/// shown even if the scenario is invalid.
pub fn config_lists(file: &str, text: &str, settings: &[String]) -> BTreeSet<ConfigList> {
    let source = Source::new(file, text);
    let mut found = BTreeSet::new();
    let Ok(root) = DeTable::parse(text) else {
        return found;
    };
    // The run of the scenario reports its errors.
    _ = with_table(settings, |set| {
        let root = Table::new(&source, ROOT, root.span(), root.get_ref());
        let cluster = root.need("cluster")?.table()?.under(set);
        let (_, lists) = lists(&root, &cluster, &cluster_names(&cluster)?)?;
        found.extend(lists.into_iter().map(|list| ConfigList {
            is_replaced: list.previous.is_some(),
            paths: list.paths,
        }));
        Ok(())
    });
    found
}

/// Parses `per_host`.
pub(super) fn per_host(value: &Value<'_>) -> Parsed<BTreeSet<&'static str>> {
    let keys = value.texts(|_, item| item.word(&PER_HOST_KEYS.map(|key| (key, key))))?;
    Ok(keys.into_iter().collect())
}

/// Reads each list of files once.
struct Reader {
    /// The scenario's own profile, which overrides those of all files.
    profile: Option<Profile>,
    known: BTreeMap<Vec<PathBuf>, Arc<AgentConfig>>,
    /// The hashes of the different keys, in the order of the nodes.
    keys: Vec<u64>,
}

impl Reader {
    fn files(&mut self, paths: &[PathBuf], origin: &Value<'_>) -> Parsed<Arc<AgentConfig>> {
        if !self.known.contains_key(paths) {
            let config = AgentConfig::read(paths, self.profile)
                .map_err(|problem| origin.error(format!("{}: {problem}", origin.what)))?;
            self.known.insert(paths.to_vec(), Arc::new(config));
        }
        Ok(Arc::clone(&self.known[paths]))
    }

    fn node(&mut self, list: &Listed<'_>, previous: &[PathBuf]) -> Parsed<Option<NodeConfig>> {
        let (files, is_previous) = match (&list.previous, &list.origin) {
            (Some(mark), _) if !previous.is_empty() => (self.files(previous, mark)?, true),
            (_, Some(origin)) => (self.files(&list.paths, origin)?, false),
            (_, None) => return Ok(None),
        };
        Ok(Some(NodeConfig {
            is_previous,
            profile: self.profile.or(files.profile).unwrap_or(Profile::Lan),
            key: self.key_name(&files),
            files,
        }))
    }

    /// Names the key of some files. A keyring file is assumed to have the first key.
    fn key_name(&mut self, files: &AgentConfig) -> String {
        let hash = files.key_hash;
        if let Some(hash) = hash
            && !self.keys.contains(&hash)
        {
            self.keys.push(hash);
        }
        match self.keys.iter().position(|&it| Some(it) == hash) {
            None | Some(0) => FIRST_KEY.to_owned(),
            Some(index) => format!("encrypt_key {}", index + 1),
        }
    }
}

/// Returns the cluster's profile and the configurations.
pub(super) fn read<'a>(
    root: &Table<'a>,
    cluster: &Table<'a>,
    names: &Names,
) -> Parsed<(Profile, Configs)> {
    let own = cluster.word("profile", &PROFILES)?;
    let mut reader = Reader {
        profile: own,
        known: BTreeMap::new(),
        keys: Vec::new(),
    };
    let (common, lists) = lists(root, cluster, names)?;
    let deployed = match &common.origin {
        Some(origin) => reader.files(&common.paths, origin)?.profile,
        None => None,
    };
    let configs = lists
        .iter()
        .map(|list| reader.node(list, root.source.previous));
    let configs: Configs = configs.collect::<Parsed<_>>()?;

    let mut profiles = configs.iter().map(|it| Some(it.as_ref()?.profile));
    let first = profiles.next().flatten();
    let shared = first.filter(|_| profiles.all(|it| it == first));
    let profile = own.or(shared).or(deployed).unwrap_or(Profile::Lan);
    Ok((profile, configs))
}

const EMPTY: &str = "agent_config is empty: name a file or a directory";

fn path(root: &Table<'_>, text: &str, item: &Value<'_>) -> Parsed<PathBuf> {
    if text.is_empty() {
        return Err(item.error(EMPTY));
    } else if root
        .source
        .readable
        .is_some_and(|all| !all.iter().any(|it| it == text))
    {
        return Err(item.error("agent_config: the scenario's file on disk is missing, or lacks this path; save it there first"));
    }
    Ok(Path::new(root.source.file).with_file_name(text))
}
