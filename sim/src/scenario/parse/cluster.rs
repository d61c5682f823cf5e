//! Parses a scenario file. This file has the entry point and the sections `[run]`, `[cluster]` and
//! `[[node]]`. `sim/SCENARIOS.md` documents the format.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use toml::de::DeTable;
use villein_core::config::{Coalesce, SerfConfig, SnapshotConfig, SwimConfig, Versions, Wire};
use villein_core::internal::shell;
use villein_core::{Level, Profile, Tags, Time};

use super::agent_config::{FIRST_KEY, NodeConfig};
use super::commands::payload;
use super::joins::{self, retry_join};
use super::read::{Parsed, Problem, Source, Table, Value};
use super::settings::with_table;
use super::tunables::Preset;
use super::{
    Names, ROOT, agent_config, brackets, expand, expects, misplaced, moves, pasted, retired, steps,
    tunables,
};
use crate::scenario::agent_config::conflicts;
use crate::scenario::link::links;
use crate::scenario::uplink;
use crate::scenario::{
    Concurrency, DRAWN_MARK, HandlerAnswer, HostId, Like, Link, LinkRule, Nat, NodeSpec, Scenario,
    Selection, Start, Stateful, Steps, Warning, addr, host_at,
};
use crate::sys::HAS_POSIX_SHELL;
use crate::units::{Delay, time};

/// The gossip encodings by name.
pub(super) const WIRES: [(&str, Wire); 3] = [
    ("auto", Wire::Auto),
    ("native", Wire::Native),
    ("memberlist", Wire::Memberlist),
];

/// Maximum number of nodes.
pub(super) const NODES_MAX: i64 = 20_000;

/// Parses a scenario. Errors refer to it as `file`.
pub(crate) fn scenario(
    file: &str,
    text: &str,
    settings: &[String],
    readable: Option<&[String]>,
    previous: &[PathBuf],
) -> Parsed<Scenario> {
    // TOML's parser would keep the line endings in multi-line strings, and so change the run.
    let text = &text.replace("\r\n", "\n");
    let parse = |text: &str, settings: &[String]| {
        let mut source = Source::new(file, text);
        source.readable = readable;
        source.previous = previous;
        source.recovers = true;
        source.conclude(with_table(settings, |set| with_settings(&source, set)))
    };
    parse(text, settings).map_err(|mut error| {
        // An error in a line of the file may be caused by the settings. If so, it names them.
        if error.line > 0 && !settings.is_empty() && parse(text, &[]).is_ok() {
            error.settings = settings.into();
        }
        let explain = |it: &mut _| misplaced::explain(it, |text| parse(text, &[]).err());
        explain(&mut error);
        error.others.iter_mut().for_each(explain);
        error
    })
}

/// Parses a scenario with the settings of the command line.
fn with_settings(source: &Source<'_>, set: &Table<'_>) -> Parsed<Scenario> {
    let (file, text) = (source.file, source.text);
    let root = DeTable::parse(source.text).map_err(|error| {
        let span = error.span().unwrap_or(0..0);
        let line = text.lines().nth(source.line(&span) - 1).unwrap_or_default();
        let problem = other_format(source).or_else(|| pasted::problem(line));
        if let (None, Some((bracket, problem))) = (&problem, brackets::unclosed(text, span.start)) {
            return source.error(&bracket, problem);
        }
        let problem = problem.or_else(|| repeated_section(line));
        source.error(&span, problem.as_deref().unwrap_or_else(|| error.message()))
    })?;
    let root = Table::new(source, ROOT, root.span(), root.get_ref());
    let run = root.need("run")?.table()?.named("[run]").under(set);
    for section in ["cluster", "node", "link", "uplink", "step", "expect"] {
        root.take(section);
    }
    root.finish()?;
    let title = run.text("title")?.unwrap_or_default();
    let seed = run.number("seed", 0, i64::MAX)?.unwrap_or(1);
    let plays = run.number("plays", 1, 2)?.unwrap_or(2);
    let until = run.recover(run.need("until").and_then(|value| value.parsed(time)))?;
    let logs = run.read("logs", |value| logs(&value))?.flatten();
    run.text("description")?;
    let is_older_file = retired::edition(&run)?;
    run.finish()?;
    let section = root.need("cluster")?;
    let cluster = section.table()?.named("[cluster]").under(set);
    // It takes the place of the file's `lifeguard`, so the file's single settings override it.
    let preset = Preset::read(set)?;
    let names = cluster_names(&cluster)?;
    let (profile, configs) = source
        .recover(agent_config::read(&root, &cluster, &names))?
        .unwrap_or_else(|| (Profile::Lan, names.all.iter().map(|_| None).collect()));
    super::budget::copied(&section, names.all.len())?;
    let mut nodes = nodes(&cluster, &names, configs, &default_node(profile), preset)?;
    let starts = [
        ("join", Start::Join),
        ("joined", Start::Joined),
        ("apart", Start::Apart),
    ];
    let start = cluster.word("start", &starts)?.unwrap_or(Start::Join);
    let follows = cluster.word("disk_follows", &[("host", false), ("name", true)])?;
    let join_ports = cluster.read("join_ports", |value| joins::ports(&value))?;
    let per_host = cluster.read("per_host", |value| agent_config::per_host(&value))?;
    let has_mdns = cluster.read("mdns", |value| joins::mdns(&value, &nodes))?;
    let has_mdns = has_mdns.unwrap_or(false);
    cluster.finish()?;
    overrides(&root, &names, preset, &mut nodes)?;
    joins::apply_agent_configs(&mut nodes, has_mdns);
    let retry = set.read("retry_join", |value| {
        retry_join(&value, &names, nodes.len())
    })?;
    for node in &mut nodes {
        settings(set, preset, node)?;
        if let Some(set) = &retry {
            set(node);
            (node.retry_interval, node.retry_max) = (None, None);
        }
        node.compress = set.flag("compress", node.compress)?;
        tunables::apply_singles(set, &mut node.swim, &mut node.serf)?;
        tunables::apply_agent_keys(set, node)?;
        if let Some(retry_join) = &mut node.serf.retry_join {
            retry_join.interval = node.retry_interval.unwrap_or(retry_join.interval);
            retry_join.replay |= node.delivery.replay;
            retry_join.max = node.retry_max.unwrap_or(retry_join.max);
        }
        if let Some(snapshot) = &mut node.serf.snapshot {
            snapshot.rejoin_after_leave = node
                .rejoin_after_leave
                .unwrap_or(snapshot.rejoin_after_leave);
        }
    }
    let (mut link, mut rules) = root
        .read("link", |value| links(&value, &names))?
        .unwrap_or((Link::PERFECT, Vec::new()));
    LinkRule::read(set, &names)?.set_in(&mut link, &mut rules, nodes.len());
    let uplinks = root.read("uplink", |value| uplink::uplinks(&value, &names))?;
    let mut scenario = Scenario {
        file: file.to_owned(),
        title,
        coalesces_by_default: !is_older_file,
        tolerates_idle_parts: text.lines().any(|line| line.starts_with(DRAWN_MARK)),
        as_written: None,
        seed,
        plays,
        // After a recorded mistake, no step is too late.
        until: until.unwrap_or(Time::MAX),
        logs,
        selection: Selection::default(),
        flags: Vec::new(),
        profile,
        start,
        join_ports: join_ports.unwrap_or_default(),
        per_host: per_host.unwrap_or_default(),
        has_mdns,
        disk_follows_name: follows.unwrap_or(false),
        nodes,
        link,
        rules,
        uplinks: uplinks.unwrap_or_default(),
        steps: Steps::default(),
        expects: Vec::new(),
        doubts: BTreeSet::new(),
    };
    let mistakes = source.mistakes();
    scenario.steps = steps::steps(&root, &names, &scenario)?;
    let has_all_steps = source.mistakes() == mistakes && !root.has_failed();
    scenario.expects = expects::expects(&root, &names, &scenario, has_all_steps)?;
    // The remaining checks are about the whole scenario, of which parts may be missing.
    if source.mistakes() > 0 {
        return Err(source.error_in_line(0, Problem::Consequence));
    }
    uplink::check_groups(source, &scenario)?;
    moves::assign_addresses(source, &mut scenario)?;
    scenario.doubts = doubtful_names(&scenario);
    scenario.doubts.extend(source.warnings());
    scenario.doubts.extend(set.source.warnings_without_lines());
    let origin = cluster.take("agent_config").unwrap_or(section);
    conflicts::check(&scenario)
        .map_err(|problem| origin.error(format!("agent_config: {problem}")))?;
    check(&cluster, &scenario)?;
    Ok(scenario)
}

/// Explains a syntax error in a file that is JSON, as the configuration of an agent is.
fn other_format(source: &Source<'_>) -> Option<String> {
    source.text.trim_start().starts_with('{').then(|| {
        format!(
            "this is JSON, but a scenario is TOML; to write scenarios for an agent's configuration, run: sim init {}",
            shell::quote(source.file.as_bytes(), HAS_POSIX_SHELL)
        )
    })
}

/// Explains a syntax error in a line such as the second `[step]`.
fn repeated_section(line: &str) -> Option<String> {
    let header = line.split('#').next()?.trim();
    let inner = header.strip_circumfix('[', ']')?;
    let name = inner.strip_circumfix('[', ']').unwrap_or(inner);
    let is_list = ["node", "link", "uplink", "step", "expect"].contains(&name);
    is_list.then(|| format!("to have several sections of this kind, begin each with [[{name}]]"))
}

/// Returns a warning for each valid name that was probably meant as several nodes.
fn doubtful_names(scenario: &Scenario) -> BTreeSet<Warning> {
    scenario
        .names()
        .filter(|name| name.contains("..") || name.contains([',', '[']))
        .map(|name| Warning::DoubtfulName(name.to_owned()))
        .collect()
}

/// Parses `logs`: a level, or `true` for WARN and ERR.
fn logs(value: &Value<'_>) -> Parsed<Option<Level>> {
    if value.is_text() {
        let levels = [
            ("debug", Level::Debug),
            ("info", Level::Info),
            ("warn", Level::Warn),
            ("err", Level::Err),
        ];
        return value.word(&levels).map(Some);
    }
    Ok(value.flag()?.then_some(Level::Warn))
}

/// Parses the names in `[cluster]`.
pub(super) fn cluster_names(cluster: &Table<'_>) -> Parsed<Names> {
    let names: Vec<String> = match (cluster.take("nodes"), cluster.take("count")) {
        (Some(list), None) => names(&list)?,
        (None, Some(count)) => (1..=count.number(1, NODES_MAX)?)
            .map(|number| format!("n{number}"))
            .collect(),
        (None, None) => {
            return Err(cluster.error("[cluster] needs \"nodes\" (a list of names) or \"count\""));
        }
        (Some(_), Some(count)) => {
            return Err(count.error("[cluster] has both \"nodes\" and \"count\"; use only one"));
        }
    };
    let mut seen = BTreeSet::new();
    let is_invalid =
        |name: &&String| name.is_empty() || *name == "*" || !seen.insert((*name).clone());
    if let Some(name) = names.iter().find(is_invalid) {
        return Err(cluster.error(format!(
            "invalid node name \"{name}\" in [cluster]: names must be unique, and neither empty nor \"*\""
        )));
    }
    Ok(Names::of(names))
}

/// Returns the node that `serf agent` starts without any setting.
fn default_node(profile: Profile) -> NodeSpec {
    NodeSpec {
        agent_config: None,
        has_previous_config: false,
        profile,
        versions: Versions::CURRENT,
        join_targets: None,
        has_own_retry_join: false,
        start_join: Vec::new(),
        leave_on_terminate: false,
        name: String::new(),
        like: Like::Villein,
        swim: SwimConfig::new(profile),
        serf: SerfConfig {
            coalesce: Some(Coalesce::AGENT),
            ..SerfConfig::new(profile)
        },
        delivery: villein_core::config::DeliveryConfig::default(),
        retry_interval: None,
        retry_max: None,
        rejoin_after_leave: None,
        balancer: None,
        tags: Tags::new(),
        label: String::new(),
        key: None,
        wire: Wire::Auto,
        any_address: true,
        advertise: None,
        nat: None,
        moves: false,
        compress: true,
        persist: false,
        down: false,
        drift_ppm: 0,
        answers: BTreeMap::new(),
        concurrency: Concurrency::ONE_AT_A_TIME,
    }
}

/// Returns the nodes with the settings of `[cluster]`, which override those of their `configs`.
fn nodes(
    cluster: &Table<'_>,
    names: &Names,
    configs: agent_config::Configs,
    default: &NodeSpec,
    preset: Option<Preset>,
) -> Parsed<Vec<NodeSpec>> {
    let join_targets = joins::targets(cluster, names, configs.len())?;
    let with = |config: Option<NodeConfig>| {
        let mut node = default.clone();
        let mut key = FIRST_KEY.to_owned();
        if let Some(config) = config {
            config.files.apply(&mut node);
            node.agent_config = Some(config.files);
            node.has_previous_config = config.is_previous;
            node.profile = config.profile;
            key = config.key;
        }
        if let Some(preset) = preset {
            preset.apply(&mut node.swim);
        }
        let has_key = node.agent_config.as_ref().is_some_and(|it| it.is_encrypted);
        node.join_targets.clone_from(&join_targets);
        node.compress = cluster.flag("compress", node.compress)?;
        settings(cluster, preset, &mut node)?;
        node.key = cluster.flag("encrypt", has_key)?.then_some(key);
        Ok(node)
    };
    let plain = with(None)?;
    let retry = cluster.read("retry_join", |value| {
        retry_join(&value, names, configs.len())
    })?;
    let node = |(name, config): (&String, Option<_>)| {
        let mut node = if config.is_some() {
            with(config)?
        } else {
            plain.clone()
        };
        node.name.clone_from(name);
        if let Some(set) = &retry {
            set(&mut node);
        }
        Ok(node)
    };
    names.all.iter().zip(configs).map(node).collect()
}

/// Parses the list `nodes`, and expands its ranges.
fn names(list: &Value<'_>) -> Parsed<Vec<String>> {
    if let Ok(count) = list.number(0, i64::MAX) {
        return Err(list.error(format!(
            "nodes must be a list of names; for {count} nodes, write count = {count}"
        )));
    }
    let mut names = Vec::new();
    for word in list.texts(|word, _| Ok(word))? {
        names.extend(expand(word).map_err(|problem| list.error(problem))?);
        if names.len() > NODES_MAX as usize {
            return Err(list.error(format!("a cluster can have at most {NODES_MAX} nodes")));
        }
    }
    Ok(names)
}

/// Parses the settings that `[cluster]` and `[[node]]` have in common.
fn settings(table: &Table<'_>, preset: Option<Preset>, node: &mut NodeSpec) -> Parsed<()> {
    table.read("config", |config| {
        config.whole(|table| {
            tunables::apply(table, preset, &mut node.swim, &mut node.serf)?;
            tunables::apply_agent_keys(table, node)
        })
    })?;
    files(table, node)?;
    table.read("answers", |answers| {
        for (query, value) in answers.table()?.entries() {
            node.answers.insert(query, answer(&value)?);
        }
        Ok(())
    })?;
    node.like = table.word("like", &Like::ALL)?.unwrap_or(node.like);
    node.wire = table.word("wire", &WIRES)?.unwrap_or(node.wire);
    node.any_address = table.flag("any_address", node.any_address)?;
    node.persist = table.flag("persist", node.persist)?;
    node.delivery.replay = table.flag("replay", node.delivery.replay)?;
    node.delivery.direct_send = table.flag("direct_send", node.delivery.direct_send)?;
    retired::events_await_join(table)?;
    node.delivery.run_handlers = true;
    node.delivery.reports_handled = true;
    if let Some(label) = table.text("label")? {
        node.label = label;
    }
    Ok(())
}

/// Parses `[[node]]`, which overrides the settings of some nodes.
fn overrides(
    root: &Table<'_>,
    names: &Names,
    preset: Option<Preset>,
    nodes: &mut [NodeSpec],
) -> Parsed<()> {
    for (gateway, item) in (0..).zip(root.items("node")?) {
        let table = item.table()?.named("[[node]]");
        let hosts = table
            .need("name")
            .and_then(|it| names.list(&it, "[[node]]"));
        let hosts = names.or_first(&table, hosts)?;
        super::budget::copied(&item, hosts.len())?;
        let retry = table.read("retry_join", |value| retry_join(&value, names, hosts.len()))?;
        let advertise = table.read("advertise", |value| advertised(&value, names))?;
        let nat = table.read("nat", |value| nat(&value, gateway))?;
        let balancer = table.read("balancer", |value| balancer(&value, nodes.len()))?;
        let join_targets = joins::targets(&table, names, hosts.len())?;
        // `nodes` has applied these two.
        table.take("agent_config");
        table.take("previous");
        let drift = table.number("drift_ppm", -100_000, 100_000)?;
        for host in hosts {
            let node = &mut nodes[host.index()];
            settings(&table, preset, node)?;
            if let Some(set) = &retry {
                set(node);
            }
            node.join_targets = join_targets.clone().or_else(|| node.join_targets.take());
            node.down = table.flag("down", node.down)?;
            node.advertise = advertise.or(node.advertise);
            node.balancer = balancer.or(node.balancer);
            node.nat = nat.unwrap_or(node.nat);
            node.drift_ppm = drift.unwrap_or(node.drift_ppm);
            if let Some(tags) = table.read("tags", |value| tags(&value))? {
                let config = node.agent_config.as_ref();
                node.tags = config.map(|it| it.config.tags.clone()).unwrap_or_default();
                node.tags.extend(tags);
            }
            node.key = table.text("key")?.or_else(|| node.key.take());
        }
        table.finish()?;
    }
    Ok(())
}

/// Parses `advertise`: a node, or an address with or without a port.
fn advertised(value: &Value<'_>, names: &Names) -> Parsed<SocketAddr> {
    let text = value.text()?;
    let usual = addr(HostId(0)).port();
    let written = text
        .parse()
        .or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, usual)));
    match written {
        Ok(addr) if addr.ip().is_unspecified() => {
            Err(value.error("advertise must be the address of one host"))
        }
        Ok(addr) => Ok(addr),
        Err(_) => names.one(text, value, "advertise").map(addr),
    }
}

/// Parses `balancer`: an IP address that none of the `hosts` has.
fn balancer(value: &Value<'_>, hosts: usize) -> Parsed<SocketAddr> {
    let port = addr(HostId(0)).port();
    let written = value.text()?.parse().map(|ip| SocketAddr::new(ip, port));
    let free = written.ok().filter(|&addr| host_at(addr, hosts).is_none());
    free.ok_or_else(|| {
        value.error("balancer must be an IP address that no node has, such as \"10.9.9.9\"")
    })
}

/// Parses `nat`: a flag, or a table with the gateway's options.
fn nat(value: &Value<'_>, gateway: u32) -> Parsed<Option<Nat>> {
    let usual = Nat {
        gateway,
        forward: false,
        timeout: Stateful::USUAL_TIMEOUT,
    };
    if !value.is_table() {
        return Ok(value.flag()?.then_some(usual));
    }
    value.whole(|table| {
        Ok(Some(Nat {
            gateway,
            forward: table.flag("forward", usual.forward)?,
            timeout: table.duration("timeout")?.unwrap_or(usual.timeout),
        }))
    })
}

/// Parses the settings for the agent's files.
fn files(table: &Table<'_>, node: &mut NodeSpec) -> Parsed<()> {
    let (serf, config) = (&mut node.serf, node.agent_config.as_ref());
    table.read("snapshot", |value| {
        let rejoins = if value.is_table() {
            Some(value.whole(|table| table.need("rejoin_after_leave")?.flag())?)
        } else {
            value
                .flag()?
                .then_some(config.is_some_and(|it| it.rejoin_after_leave))
        };
        serf.snapshot = rejoins.map(|rejoin_after_leave| SnapshotConfig { rejoin_after_leave });
        Ok(())
    })?;
    serf.tags_file = table.flag("tags_file", serf.tags_file)?;
    serf.keyring_file = table.flag("keyring_file", serf.keyring_file)?;
    Ok(())
}

/// Parses the answer to a query: a payload, or a table with the payload and the handler's delay.
fn answer(value: &Value<'_>) -> Parsed<HandlerAnswer> {
    let usual_delay = Delay::Uniform(Duration::from_millis(1), Duration::from_millis(5));
    if let Ok(payload) = value.text() {
        return Ok(HandlerAnswer {
            payload: payload.to_owned(),
            after: usual_delay,
            exit: 0,
            restart: None,
        });
    }
    value.whole(|table| {
        let delay = |key| table.read(key, |value| value.parsed(Delay::read));
        Ok(HandlerAnswer {
            after: delay("after")?.unwrap_or(usual_delay),
            payload: payload(&table.need("payload")?)?,
            exit: table.number("exit", 0, 255)?.unwrap_or(0),
            restart: delay("restart")?,
        })
    })
}

pub(super) fn tags(value: &Value<'_>) -> Parsed<Tags> {
    let mut tags = Tags::new();
    for (key, value) in value.table()?.entries() {
        tags.insert(key.into_bytes(), value.text()?.as_bytes().to_vec());
    }
    Ok(tags)
}

/// Validates each node's configuration with the core before anything runs.
fn check(cluster: &Table<'_>, scenario: &Scenario) -> Parsed<()> {
    if scenario.until == Time::ZERO {
        return Err(cluster.error("[run] until must be later than 0s"));
    }
    for host in scenario.hosts() {
        let node = &scenario.nodes[host.index()];
        crate::scenario::config(scenario, host, scenario.seed)
            .validate()
            .map_err(|error| {
                let files = node
                    .agent_config
                    .as_ref()
                    .map(|it| format!(" (with {})", it.summary));
                cluster.error(format!(
                    "node \"{}\": {error}{}",
                    node.name,
                    files.unwrap_or_default()
                ))
            })?;
        let first = &scenario.nodes[0];
        if scenario.start == Start::Joined
            && !node.down
            && (&node.label, &node.key) != (&first.label, &first.key)
        {
            return Err(cluster.error(format!(
                "node \"{}\" has a different label or key than the first node, so the cluster cannot start \"joined\"",
                node.name
            )));
        }
    }
    Ok(())
}
