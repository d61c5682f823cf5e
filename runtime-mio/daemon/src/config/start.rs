//! Turns checked settings into the options of the node, the driver and the daemon.

use std::ffi::OsStr;
use std::path::PathBuf;

use villein::internal::driver::options::Options as DriverOptions;
use villein::internal::files::recorder::RecordOptions;
use villein::internal::files::{FileOptions, KeptFile};
use villein_core::config::{Coalesce, DeliveryConfig, RetryJoin, SnapshotConfig, Versions};
use villein_core::{Config, GossipAddr, Name};

use super::banner::banner;
use super::command_line::CommandLine;
use super::plan::StartPlan;
use super::reloader::reloader;
use super::state_files::{StateFiles, encode_keys, encode_tags, normalize_keys, normalize_tags};
use super::{AgentConfig, CheckedSettings};
use crate::config::options::{DaemonOptions, Options};
use crate::sys;

/// Returns the options with which the daemon starts. Each reload merges `command_line` again.
pub fn start_options(
    config: AgentConfig,
    plan: StartPlan,
    stored: StateFiles,
    command_line: CommandLine,
) -> Options {
    let mut node = node_config(&config, &plan);
    let state_files = stored.fingerprints();
    node.keys = stored.keys;
    let reload = reloader(command_line, &config.with_commands(), stored.tags.is_some());
    let mut settings = config.checked;
    let banner = banner(&settings, &plan);
    // The daemon has event handlers, and tells the core about their progress.
    node.delivery = DeliveryConfig {
        run_handlers: true,
        reports_handled: true,
        ..settings.delivery()
    };
    node.is_standalone = true;
    let driver = DriverOptions {
        advertise: plan.advertise,
        start_join: settings.start_join.clone(),
        seed_commands: crate::seed_command::table(config.commands, settings.retry_interval),
        follows_address: true,
        bound_interface: plan.binds_interface.then(|| settings.interface.clone()),
        // The daemon keeps the settings, but must not keep a key after its removal.
        encrypt_key: settings.encrypt_key.take(),
        log_level: settings.log_level,
        files: files(&settings),
        record: record(&settings),
        ..DriverOptions::new(node, plan.bind)
    };
    let daemon = DaemonOptions {
        rpc_auth: plan.rpc_auth,
        log_to_journal: sys::is_output_to_journal(),
        time_zone: std::env::var("TZ").ok(),
        first_log_lines: stored.lines,
        banner,
        signals: true,
        state_files,
        reload: Some(reload),
        syslog: plan.syslog,
        ..DaemonOptions::new(settings)
    };
    Options { driver, daemon }
}

/// Converts the configuration to that of the core. The advertised address is final only when the
/// sockets are open.
pub(super) fn node_config(config: &AgentConfig, plan: &StartPlan) -> Config {
    let settings = &config.checked;
    let mut node = Config::new(
        Name::new(settings.node_name.clone()),
        GossipAddr::from(plan.advertise.unwrap_or(plan.bind)),
        settings.profile,
    );
    node.tags = settings.tags.clone();
    node.wire = settings.wire;
    node.label = settings.label.clone();
    node.compress = settings.enable_compression;
    node.versions = settings.versions();
    config.settings.apply(&mut node);
    node.serf.coalesce = Some(Coalesce::AGENT);
    node.serf.snapshot = Some(SnapshotConfig {
        rejoin_after_leave: settings.rejoin_after_leave,
    });
    if !settings.retry_join.is_empty() {
        node.serf.retry_join = Some(RetryJoin {
            targets: settings.retry_join.clone(),
            interval: settings.retry_interval,
            max: settings.retry_max(),
            replay: settings.replay_on_join,
        });
    }
    node
}

impl CheckedSettings {
    /// Returns the delivery of the core as far as settings decide it.
    pub fn delivery(&self) -> DeliveryConfig {
        DeliveryConfig {
            replay: self.replay_on_join,
            direct_send: !self.disable_direct_send,
            accept_runs: !self.disable_runs,
            ..DeliveryConfig::default()
        }
    }

    /// Returns the versions to announce. Only the last, that of Serf's protocol, can be configured.
    pub const fn versions(&self) -> Versions {
        let [pmin, pmax, pcur, dmin, dmax, _] = Versions::CURRENT.0;
        Versions([pmin, pmax, pcur, dmin, dmax, self.protocol])
    }

    /// Returns the limit of join attempts. A negative number means no limit, like 0.
    pub fn retry_max(&self) -> u32 {
        u32::try_from(self.retry_max_attempts.max(0)).unwrap_or(u32::MAX)
    }
}

/// Returns the files that the agent keeps.
fn files(settings: &CheckedSettings) -> FileOptions {
    let path = |path: &OsStr| (!path.is_empty()).then(|| PathBuf::from(path));
    FileOptions {
        snapshot: path(&settings.snapshot_path),
        keyring: path(&settings.keyring_file).map(|path| KeptFile {
            path,
            encode: encode_keys,
            normalize: normalize_keys,
        }),
        tags: path(&settings.tags_file).map(|path| KeptFile {
            path,
            encode: encode_tags,
            normalize: normalize_tags,
        }),
    }
}

/// Returns the options of the recording, if one is configured.
fn record(settings: &CheckedSettings) -> Option<RecordOptions> {
    if settings.record.is_empty() {
        return None;
    }
    Some(RecordOptions {
        directory: PathBuf::from(&settings.record),
        limit: settings.record_limit.unsigned_abs().saturating_mul(1 << 20),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use villein_core::JoinTarget;
    use villein_core::config::Wire;
    use villein_core::internal::limits;

    use super::*;
    use crate::EventScript;
    use crate::config::plan;
    use crate::config::tests::with_file as load;

    fn node(file: &str, line: &str) -> Config {
        let config = load(file, line);
        node_config(&config, &plan(&config).unwrap())
    }

    #[test]
    fn a_reload_applies_the_settings_of_handlers_and_no_others() {
        let file = r#"{"event_handlers": ["user=x"], "event_handler_timeout": "30s", "event_handler_concurrency": 3, "run_concurrency": 2,
                       "leave_on_terminate": true, "skip_leave_on_interrupt": true}"#;
        let mut running = CheckedSettings::default();
        running.reload(load(file, "-stop-timeout 9s").checked);
        let wanted = CheckedSettings {
            leave_on_terminate: true,
            skip_leave_on_interrupt: true,
            event_handlers: EventScript::parse("user=x").unwrap(),
            event_handler_timeout: Some(Duration::from_secs(30)),
            event_handler_concurrency: 3,
            run_concurrency: 2,
            ..CheckedSettings::default()
        };
        assert_eq!(running, wanted);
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
