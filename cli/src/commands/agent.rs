//! The `serf agent` command.

use std::ffi::{OsStr, OsString};
use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::ExitCode;

use villein::daemon::sys::{self, die_of_broken_pipe, first_process, raise_descriptor_limit};
use villein::daemon::{
    DaemonOptions, Driver, Exit, FileOptions, KeptFile, LiveOptions, MdnsOptions, Options,
    RecordOptions, Reload, Reloader, StartError, TelemetryOptions, advertised, os_error,
};
use villein_core::config::{Coalesce, RetryJoin, SnapshotConfig};
use villein_core::limits;
use villein_core::log::Level;
use villein_core::types::{GossipAddr, JoinTarget, Name, Versions};
use villein_core::{Config, Node, Saved, Seed, Time};

use crate::agent::{
    self, AgentConfig, Check, ConfigError, Kept, Mark, Origin, Origins, Refusal, Setting, Settings,
    Slot, StartPlan, TAGS_TWICE, banner, duration, encode_keys, encode_tags, log_level,
};
use crate::args::FlagError;
use crate::mistakes::{Operands, point_out};
use crate::{help, ui};

/// Loads the configuration and runs the agent.
pub(crate) fn run_command(words: &[OsString]) -> ExitCode {
    if let Some(code) = first_process::run_below() {
        return code;
    }
    point_out(agent::command, Operands::Logged, words, load_and_run)
}

fn load_and_run(words: &[OsString]) -> ExitCode {
    match AgentConfig::load(words) {
        Ok(config) => run(config, words.to_vec()),
        Err(ConfigError::Refused(refusal)) => fail(&refusal),
        Err(ConfigError::Flags(error)) => {
            let Some(line) = error.line() else {
                ui::print(format!("==> {}", help::command(&agent::command())));
                return ExitCode::FAILURE;
            };
            // No usage, which would hide the cause in a service's log.
            let hint = if let FlagError::Undefined(flag) = &error {
                agent::hint(flag)
            } else {
                String::new()
            };
            ui::complain(format!(
                "{line}\n{hint}{}'serf agent -help' lists all flags.",
                if hint.is_empty() { "" } else { " " }
            ));
            ExitCode::FAILURE
        }
    }
}

/// Runs an agent until it stops. `words` are parsed again at each reload.
fn run(config: AgentConfig, words: Vec<OsString>) -> ExitCode {
    let AgentConfig {
        mut settings,
        live,
        warnings,
        mut notes,
        mut origins,
        check,
    } = config;
    for warning in warnings {
        ui::print(format!("==> {warning}"));
    }
    if check == Some(Check::Reload) {
        notes.extend(agent::check_warnings(&settings, &live.event_handlers));
        show_notes(&notes);
        let has_tags_twice = !settings.tags_file.is_empty() && !settings.tags.is_empty();
        let level = log_level(&settings.log_level).map_err(|error| Refusal::of("log_level", error));
        let refused = level.and_then(|_| match has_tags_twice {
            true => Err(agent::tags_twice()),
            false => Ok(agent::check_tags(&settings)?),
        });
        return refused.map_or_else(
            |refusal| fail(&refusal.explain(&origins)),
            |()| ExitCode::SUCCESS,
        );
    }
    let refuse = |notes: &[String], refusal: Refusal, origins: &Origins| {
        show_notes(notes);
        fail(&refusal.explain(origins))
    };
    let plan = match agent::plan(&settings) {
        Ok(plan) => plan,
        Err(refusal) => return refuse(&notes, refusal, &origins),
    };
    for notice in &plan.notices {
        ui::print(format!("==> {notice}"));
    }
    let checked = Kept::read(&settings).and_then(|kept| {
        if let Some(tags) = &kept.tags {
            settings.tags.clone_from(tags);
        }
        agent::check_serf(&settings, &plan).map(|()| kept)
    });
    let mut kept = match checked {
        Ok(kept) => kept,
        Err(refusal) => {
            ui::print("==> Starting Serf agent...");
            return refuse(&notes, refusal, &origins);
        }
    };
    if check.is_some() {
        notes.extend(
            kept.lines
                .into_iter()
                .filter(|(level, _)| *level == Level::Warn)
                .map(|(_, line)| line),
        );
        show_notes(&notes);
        if kept.tags.is_some() {
            origins.insert(
                "tags",
                Origin {
                    source: settings.tags_file.to_string_lossy().into_owned(),
                    line: None,
                },
            );
        }
        return show(settings, &live, &plan, origins);
    }
    notes.extend(agent::check_kept_files(&settings));
    // The log appears only after the start-up join, and not at all if that fails.
    if !settings.start_join.is_empty() {
        show_notes(&notes);
    }
    kept.lines
        .extend(notes.iter().map(|note| (Level::Warn, note.clone())));
    raise_descriptor_limit();
    let public = hide_secrets(&settings, &RandomState::new());
    let agent = match Driver::start(options(settings, live, plan, kept, words)) {
        Ok(agent) => agent,
        Err(error) => {
            let code = refuse(&notes, Refusal::of_start(&error, &public), &origins);
            agent::port_in_use(&error).into_iter().for_each(ui::hint);
            return code;
        }
    };
    let exit = agent.run();
    if exit == Exit::BrokenPipe {
        die_of_broken_pipe();
    }
    ExitCode::from(exit.code())
}

/// Prints the warnings that an agent writes to its log.
fn show_notes(notes: &[String]) {
    notes
        .iter()
        .for_each(|note| ui::print(format!("==> Warning: {note}")));
}

/// Prints the settings with their origins, what will fail on this host, and what would prevent a
/// start. Fails only for the latter.
fn show(
    mut settings: Settings,
    live: &LiveOptions,
    plan: &StartPlan,
    mut origins: Origins,
) -> ExitCode {
    // A start announces the free port that it gets, so the check needs any number but 0.
    let (advertise, chosen) = match advertised(plan.bind, plan.advertise, plan.bind.port().max(1)) {
        Ok(advertised) => advertised,
        Err(error) => return fail(&Refusal::of_start(&error, &settings).explain(&origins)),
    };
    let node = Config {
        advertise,
        ..node_config(&settings, plan)
    };
    if let Err(error) = Node::new(
        node,
        Seed::from_entropy([0; 32]),
        Time::ZERO,
        Saved::default(),
    ) {
        return fail(&Refusal::of_start(&StartError::Config(error), &settings).explain(&origins));
    }
    let mut warnings = agent::check_warnings(&settings, &live.event_handlers);
    if let Some(chosen) = chosen {
        warnings.extend(chosen.former.map(|former| {
            format!(
                "'advertise': this agent will advertise {}, but early builds of Villein 0.1.0 advertised {former} on this host. If you upgrade \
                 from a build without 'serf why' and other members reach only {former}, set 'advertise' to it",
                chosen.ip
            )
        }));
        settings.advertise = chosen.ip.to_string();
        origins.insert(
            "advertise",
            Origin {
                source: chosen.reason,
                line: None,
            },
        );
    }
    ui::print(agent::listing(&settings, &origins, plan.profile));
    show_notes(&warnings);
    let problems = agent::check_host(&settings, plan);
    problems
        .iter()
        .for_each(|problem| ui::print(format!("==> {problem}")));
    if problems.is_empty() {
        // Scripts read the settings from standard output.
        ui::complain("OK: the configuration is valid");
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Prints why the agent does not start, with advice if the system has denied it a file.
fn fail(refusal: &str) -> ExitCode {
    ui::print(format!("==> {refusal}"));
    let is_denied = refusal.contains(&os_error(&ErrorKind::PermissionDenied.into()));
    if let Some(user) = sys::unprivileged_user().filter(|_| is_denied) {
        let unit = if sys::HAS_SYSTEMD {
            ", or set User= in the unit of systemd"
        } else {
            ""
        };
        ui::print(format!(
            "    The agent runs as the user {user}. Use 'chown {user}' for the file{unit}"
        ));
    }
    ExitCode::FAILURE
}

fn options(
    config: Settings,
    live: LiveOptions,
    plan: StartPlan,
    kept: Kept,
    words: Vec<OsString>,
) -> Options {
    let banner = banner(&config, &plan);
    let mut node = node_config(&config, &plan);
    node.keys = kept.keys;
    let reload = reloader(words, &config, kept.tags.is_some());
    let (files, record) = (files(&config), record(&config));
    let mut options = villein_core::Options::default();
    options.replay = config.replay_on_join;
    options.direct_send = !config.disable_direct_send;
    (options.accept_runs, options.run_handlers) = (!config.disable_runs, true);
    options.reports_handled = true;
    let daemon = DaemonOptions {
        log_format: plan.log_format,
        log_to_journal: plan.log_to_journal,
        time_zone: std::env::var("TZ").ok(),
        banner,
        mdns: mdns(&config),
        replay: config.replay_on_join,
        live,
        syslog: plan.syslog,
        telemetry: TelemetryOptions {
            http: config.metrics_addr,
            members: config.metrics_members,
            statsd: config.statsd_addr,
            statsite: config.statsite_addr,
        },
        signals: true,
        stop_timeout: duration(config.stop_timeout).min(limits::DURATION_MAX),
        first_log_lines: kept.lines,
        reload: Some(reload),
        start_join: targets(config.start_join),
        rpc_addr: config.rpc_addr,
        rpc_auth: plan.rpc_auth,
        ..DaemonOptions::default()
    };
    Options {
        node: options,
        advertise: plan.advertise,
        encrypt_key: plan.encrypt_key,
        log_level: plan.log_level,
        files,
        record,
        daemon,
        ..Options::new(node, plan.bind)
    }
}

/// Converts the configuration to that of the core. The advertised address is final only when the
/// sockets are open.
fn node_config(config: &Settings, plan: &StartPlan) -> Config {
    let mut node = Config::new(
        Name::new(config.node_name.clone()),
        GossipAddr::from(plan.advertise.unwrap_or(plan.bind)),
        plan.profile,
    );
    node.tags = config.tags.clone();
    node.wire = plan.wire;
    node.label = config.label.clone().into();
    node.compress = config.enable_compression;
    if let Ok(protocol) = u8::try_from(config.protocol) {
        let [pmin, pmax, pcur, dmin, dmax, _] = Versions::CURRENT.0;
        node.versions = Versions([pmin, pmax, pcur, dmin, dmax, protocol]);
    }
    config.apply(&mut node);
    node.serf.coalesce = Some(Coalesce::AGENT);
    node.serf.snapshot = Some(SnapshotConfig {
        rejoin_after_leave: config.rejoin_after_leave,
    });
    if !config.retry_join.is_empty() {
        node.serf.retry_join = Some(RetryJoin {
            targets: targets(config.retry_join.clone()),
            interval: duration(config.retry_interval).min(limits::DURATION_MAX),
            // A negative number means no limit, like 0.
            max: u32::try_from(config.retry_max_attempts.max(0)).unwrap_or(u32::MAX),
            replay: config.replay_on_join,
        });
    }
    node
}

/// Returns the files that the agent keeps.
fn files(config: &Settings) -> FileOptions {
    let path = |path: &OsStr| (!path.is_empty()).then(|| PathBuf::from(path));
    FileOptions {
        snapshot: path(&config.snapshot_path),
        keyring: path(&config.keyring_file).map(|path| KeptFile {
            path,
            encode: encode_keys,
        }),
        tags: path(&config.tags_file).map(|path| KeptFile {
            path,
            encode: encode_tags,
        }),
    }
}

/// Returns the options of the recording, if one is configured.
fn record(config: &Settings) -> Option<RecordOptions> {
    let limit = config.record_limit.unsigned_abs().saturating_mul(1 << 20);
    (!config.record.is_empty()).then(|| RecordOptions {
        directory: PathBuf::from(&config.record),
        limit,
    })
}

/// Returns the options of mDNS discovery, if it is enabled.
fn mdns(config: &Settings) -> Option<MdnsOptions> {
    let interface = [&config.mdns_interface, &config.interface]
        .into_iter()
        .find(|name| !name.is_empty());
    (!config.discover.is_empty()).then(|| MdnsOptions {
        cluster: config.discover.clone(),
        interface: interface.cloned(),
        ipv4: !config.mdns_disable_ipv4,
        ipv6: !config.mdns_disable_ipv6,
    })
}

fn targets(texts: Vec<String>) -> Vec<JoinTarget> {
    texts
        .into_iter()
        .map(|text| JoinTarget::new(text.into_bytes()))
        .collect()
}

/// Returns the settings with a hash in place of each secret, to notice a change without keeping it.
fn hide_secrets(settings: &Settings, hasher: &RandomState) -> Settings {
    let mut hidden = settings.clone();
    for setting in Setting::all().filter(|setting| setting.is(Mark::Secret)) {
        if let Slot::Text(secret) = hidden.slot(&setting)
            && !secret.is_empty()
        {
            *secret = hasher.hash_one(&*secret).to_string();
        }
    }
    hidden
}

/// Returns a function that loads the configuration again.
///
/// With a tags file, a reload keeps the current tags. The original replaces them by the configured
/// tags, of which there are none, and so empties the file.
///
/// Settings that have changed since the start but need a restart are named in the warnings.
fn reloader(words: Vec<OsString>, started: &Settings, has_tags_file: bool) -> Reloader {
    let hasher = RandomState::new();
    // The agent must not hold keys and tokens that it no longer uses.
    let started = hide_secrets(started, &hasher);
    let mut applied = started.clone();
    Box::new(move || {
        let AgentConfig {
            settings,
            live,
            mut warnings,
            notes,
            ..
        } = AgentConfig::reload(&words).map_err(|error| vec![error.to_string()])?;
        warnings.extend(notes.into_iter().map(|note| format!("Warning: {note}")));
        let mut accepted = hide_secrets(&settings, &hasher);
        let waiting = accepted.changes(&started);
        for setting in waiting.filter(|setting| !setting.is(Mark::Reloaded)) {
            let key = setting.path();
            warnings.push(format!(
                "'{key}' has changed: restart the agent to apply it"
            ));
        }
        if let Some(problem) = settings.protocol_problem() {
            warnings.push(format!("The next start would fail: {problem}"));
        }
        if has_tags_file && !settings.tags.is_empty() {
            warnings.push(format!("Failed to update tags: {TAGS_TWICE}"));
        }
        let log_level = log_level(&settings.log_level);

        if log_level.is_err() {
            accepted.log_level.clone_from(&applied.log_level);
        }
        if has_tags_file || agent::check_tags(&settings).is_err() {
            accepted.tags.clone_from(&applied.tags);
            accepted.role.clone_from(&applied.role);
        }
        let changed = accepted
            .changes(&applied)
            .filter(|setting| setting.is(Mark::Reloaded))
            .map(|setting| setting.path())
            .collect();
        applied = accepted;
        let tags = (!has_tags_file).then_some(settings.tags);
        Ok(Reload {
            log_level,
            live,
            warnings,
            tags,
            changed,
        })
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use villein::daemon::EventScript;
    use villein_core::config::Wire;
    use villein_core::types::Tags;

    use super::*;

    #[test]
    fn a_reload_names_every_change_that_needs_a_restart_also_of_secrets() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        let words = vec![OsString::from("-config-file"), path.clone().into()];
        std::fs::write(&path, r#"{"rpc_auth": "one", "bind": "127.0.0.1"}"#).unwrap();
        let started = AgentConfig::load(&words).unwrap().settings;
        let mut reload = reloader(words, &started, false);
        assert_eq!(reload().unwrap().warnings, [""; 0]);
        std::fs::write(
            &path,
            r#"{"rpc_auth": "two", "bind": "127.0.0.2", "log_level": "debug"}"#,
        )
        .unwrap();
        let Reload {
            warnings, changed, ..
        } = reload().unwrap();
        let wanted = ["bind", "rpc_auth"]
            .map(|key| format!("'{key}' has changed: restart the agent to apply it"));
        assert_eq!(
            (warnings, changed),
            (wanted.into(), vec!["log_level".to_owned()])
        );
    }

    /// Starts with the first file and reloads each of the others. Returns the changed settings and
    /// the warnings of each reload.
    fn reloads(files: &[&str], kept_tags: Option<Tags>) -> Vec<(String, Vec<String>)> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a.json");
        let words = vec![OsString::from("-config-file"), path.clone().into()];
        std::fs::write(&path, files[0]).unwrap();
        let mut started = AgentConfig::load(&words).unwrap().settings;
        let has_tags_file = kept_tags.is_some();
        started.tags = kept_tags.unwrap_or(started.tags);
        let mut reload = reloader(words, &started, has_tags_file);
        let reloaded = files[1..].iter().map(|file| {
            std::fs::write(&path, file).unwrap();
            let Reload {
                changed, warnings, ..
            } = reload().unwrap();
            (changed.join(" "), warnings)
        });
        reloaded.collect()
    }

    #[test]
    fn a_reload_warns_of_a_value_that_prevents_the_next_start() {
        let (_, warnings) = &reloads(&["{}", r#"{"gossip": {"gossip_nodes": 99}}"#], None)[0];
        let wanted = "The next start would fail: gossip_nodes is 99, must be 0 to 64";
        assert_eq!(warnings.last().unwrap(), wanted);
    }

    #[test]
    fn a_reload_applies_a_changed_role() {
        let [(changed, warnings)] =
            &reloads(&[r#"{"role": "web"}"#, r#"{"role": "db"}"#], None)[..]
        else {
            panic!()
        };
        assert_eq!(changed, "tags role");
        assert_eq!(
            *warnings,
            ["Deprecation warning: 'Role' has been replaced with 'Tags'"]
        );
    }

    #[test]
    fn a_reload_does_not_list_values_that_are_refused() {
        let long = format!(
            r#"{{"tags": {{"a": "{}"}}, "leave_on_terminate": true}}"#,
            "x".repeat(600)
        );
        let files = [
            "{}",
            r#"{"log_level": "bogus"}"#,
            "{}",
            &long,
            r#"{"tags": {"a": "1"}}"#,
        ];
        let changed: Vec<String> = reloads(&files, None)
            .into_iter()
            .map(|(changed, _)| changed)
            .collect();
        assert_eq!(
            changed,
            ["", "", "leave_on_terminate", "tags leave_on_terminate"]
        );
    }

    #[test]
    fn a_reload_does_not_change_the_tags_of_a_tags_file() {
        let kept = Tags::from([(b"a".to_vec(), b"1".to_vec())]);
        let reloaded = reloads(&["{}", "{}", r#"{"tags": {"b": "2"}}"#], Some(kept));
        let refusal = format!("Failed to update tags: {TAGS_TWICE}");
        assert_eq!(
            reloaded,
            [(String::new(), vec![]), (String::new(), vec![refusal])]
        );
    }

    fn load(file: &str, line: &str) -> AgentConfig {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("agent.json");
        std::fs::write(&path, file).unwrap();
        let mut words: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
        words.extend(["-config-file".into(), path.into_os_string()]);
        AgentConfig::load(&words).unwrap()
    }

    fn node(file: &str, line: &str) -> Config {
        let config = load(file, line).settings;
        node_config(&config, &agent::plan(&config).unwrap())
    }

    #[test]
    fn every_setting_of_handlers_reaches_the_agent() {
        let file = r#"{"event_handlers": ["user=x"], "event_handler_timeout": "30s", "event_handler_concurrency": 3, "run_concurrency": 2,
                       "leave_on_terminate": true, "skip_leave_on_interrupt": true}"#;
        let wanted = LiveOptions {
            leave_on_terminate: true,
            skip_leave_on_interrupt: true,
            event_handlers: EventScript::parse("user=x").unwrap(),
            handler_limit: Some(Duration::from_secs(30)),
            handler_concurrency: 3.try_into().unwrap(),
            run_concurrency: 2.try_into().ok(),
        };
        assert_eq!(load(file, "").live, wanted);
        assert_eq!(load("{}", "").live, LiveOptions::default());
    }

    #[test]
    fn every_setting_reaches_the_node() {
        let file = r#"{
            "broadcast_timeout": "7s", "reconnect_interval": "11s", "reconnect_timeout": "12h", "tombstone_timeout": "13h",
            "user_event_size_limit": 600, "query_size_limit": 2000, "query_response_size_limit": 3000,
            "disable_name_resolution": true, "disable_coordinates": true, "validate_node_names": true, "rejoin_after_leave": true,
            "wire": "memberlist", "label": "blue", "enable_compression": false, "tags": {"dc": "east"}, "refused_grace": "2s",
            "disable_key_queries": true,
            "retry_join": ["127.0.0.9"], "retry_interval": "5s", "retry_max_attempts": 4, "replay_on_join": true
        }"#;
        let node = node(
            file,
            "-node n -bind 127.0.0.1 -protocol 4 -profile wan -role web",
        );
        let (serf, secs) = (&node.serf, Duration::from_secs);
        assert_eq!(
            (node.name.as_bytes(), node.advertise.to_string().as_str()),
            (&b"n"[..], "127.0.0.1:7946")
        );
        assert_eq!(node.versions.delegate_current(), 4);
        assert_eq!(
            (node.swim.probe_interval, node.swim.refused_grace),
            (secs(5), secs(2))
        );
        let tags = [(&b"dc"[..], &b"east"[..]), (b"role", b"web")]
            .map(|(key, value)| (key.to_vec(), value.to_vec()));
        assert_eq!(node.tags, tags.into());
        assert_eq!(
            (serf.broadcast_timeout, serf.reconnect_interval),
            (secs(7), secs(11))
        );
        assert_eq!(
            (serf.reconnect_timeout, serf.tombstone_timeout),
            (secs(12 * 3600), secs(13 * 3600))
        );
        assert_eq!(
            (
                serf.user_event_bytes,
                serf.query_bytes,
                serf.query_response_bytes
            ),
            (600, 2000, 3000)
        );
        assert_eq!(
            (node.wire, &*node.label, node.compress),
            (Wire::Memberlist, &b"blue"[..], false)
        );
        assert!(
            !serf.resolve_conflicts
                && !serf.key_queries
                && !serf.coordinates
                && serf.validate_names
        );
        assert_eq!(serf.coalesce, Some(Coalesce::AGENT));
        assert_eq!(
            serf.snapshot,
            Some(SnapshotConfig {
                rejoin_after_leave: true
            })
        );
        let targets = vec![JoinTarget::new(b"127.0.0.9".as_slice())];
        assert_eq!(
            serf.retry_join,
            Some(RetryJoin {
                targets,
                interval: secs(5),
                max: 4,
                replay: true
            })
        );
        assert!(node.validate().is_ok());
    }

    #[test]
    fn gossip_settings_replace_those_of_the_profile() {
        let file = r#"{"gossip": {"probe_interval": "3s", "probe_timeout": "700ms", "gossip_interval": "150ms",
            "gossip_to_dead": "20s", "push_pull_interval": "50s", "dead_reclaim": "9s", "indirect_checks": 5,
            "suspicion_mult": 7, "suspicion_max_mult": 8, "gossip_nodes": 2, "retransmit_mult": 3}}"#;
        let swim = node(file, "-node n -bind 127.0.0.1").swim;
        let millis = [
            swim.probe_interval,
            swim.probe_timeout,
            swim.gossip_interval,
            swim.gossip_to_dead,
            swim.push_pull_interval,
            swim.dead_reclaim,
        ];
        assert_eq!(
            millis.map(|time| time.as_millis()),
            [3_000, 700, 150, 20_000, 50_000, 9_000]
        );
        let numbers = [
            swim.indirect_checks,
            swim.suspicion_mult,
            swim.suspicion_max_mult,
            swim.gossip_nodes,
        ];
        assert_eq!((numbers, swim.retransmit_mult), ([5, 7, 8, 2], 3));
        let node = node(
            r#"{"gossip": {"suspicion_mult": 100}}"#,
            "-node n -bind 127.0.0.1",
        );
        assert!(
            node.validate()
                .unwrap_err()
                .to_string()
                .contains("suspicion_mult")
        );
    }

    #[test]
    fn values_beyond_our_bounds_do_not_stop_the_start() {
        let file = r#"{"reconnect_timeout": "87600h", "query_size_limit": 1000000, "query_response_size_limit": -1,
                       "user_event_size_limit": -1, "refused_grace": "-1s"}"#;
        let node = node(file, "-node n -bind 127.0.0.1");
        assert_eq!(node.swim.refused_grace, Duration::ZERO);
        assert_eq!(
            (node.serf.query_bytes, node.serf.query_response_bytes),
            (limits::QUERY_BYTES_MAX, 1)
        );
        assert_eq!(
            (node.serf.user_event_bytes, node.serf.reconnect_timeout),
            (0, limits::DURATION_MAX)
        );
        assert_eq!(node.validate().map_err(|error| error.to_string()), Ok(()));
    }
}
