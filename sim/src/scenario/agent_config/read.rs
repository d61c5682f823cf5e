//! Reads an agent's files with the agent's own code.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::path::PathBuf;

use serde_json::Value;
use villein_core::config::{Coalesce, SnapshotConfig};
use villein_core::{Config, JoinTarget, Profile};
use villein_daemon::config::{
    AgentConfig as Loaded, Refusal, Setting, Settings, split_gossip_address, target_problem,
};

use super::conflicts::{FixedAddress, Identity};
use super::{AgentConfig, Target};
use crate::scenario::{Concurrency, HostId, addr};
use crate::units::join;

/// How much of a setting reaches a simulation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Taken {
    Value,
    /// Whether it is set.
    Presence,
    Nothing,
}

impl Taken {
    pub(super) fn of(setting: &Setting) -> Self {
        match setting.key {
            _ if setting.tunable().is_some() => Self::Value,
            "profile"
            | "tags"
            | "role"
            | "label"
            | "wire"
            | "enable_compression"
            | "retry_interval"
            | "retry_max_attempts"
            | "replay_on_join"
            | "rejoin_after_leave"
            | "disable_direct_send"
            | "disable_runs"
            | "event_handler_concurrency"
            | "run_concurrency"
            | "leave_on_terminate"
            | "protocol" => Self::Value,
            "encrypt_key" | "keyring_file" | "snapshot_path" | "tags_file" | "start_join"
            | "retry_join" | "discover" => Self::Presence,
            _ => Self::Nothing,
        }
    }
}

impl AgentConfig {
    /// Merges files and directories. A `profile` takes the place of theirs.
    pub(in crate::scenario) fn read(
        paths: &[PathBuf],
        profile: Option<Profile>,
    ) -> Result<Self, String> {
        let agent = load(paths)?;
        let (set, written) = (&agent.checked, &agent.settings);
        let mut config = Config::new(
            "any".into(),
            addr(HostId(0)).into(),
            profile.unwrap_or(set.profile),
        );
        written.apply(&mut config);
        (config.tags, config.label) = (set.tags.clone(), set.label.clone());
        (config.wire, config.compress) = (set.wire, set.enable_compression);
        config.versions = set.versions();
        let rejoin_after_leave = set.rejoin_after_leave;
        config.serf.snapshot =
            (!set.snapshot_path.is_empty()).then_some(SnapshotConfig { rejoin_after_leave });
        config.serf.tags_file = !set.tags_file.is_empty();
        config.serf.keyring_file = !set.keyring_file.is_empty();
        config.serf.coalesce = Some(Coalesce::AGENT);
        let identity = identity(written);
        let targets = |texts: &[String]| {
            texts
                .iter()
                .map(|it| target(it, identity.bind_port))
                .collect()
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        let files = join(paths.iter().map(|path| path.display()), " + ");
        Ok(Self {
            profile: agent.origins.contains_key("profile").then_some(set.profile),
            delivery: set.delivery(),
            concurrency: Concurrency {
                events: set.event_handler_concurrency,
                runs: set.run_concurrency,
            },
            is_encrypted: config.serf.keyring_file || !written.encrypt_key.is_empty(),
            key_hash: set.encrypt_key.as_ref().map(|key| hasher.hash_one(key)),
            start_join: targets(&written.start_join),
            retry_join: targets(&written.retry_join),
            discover: Some(set.discover.clone()).filter(|name| !name.is_empty()),
            identity,
            retry_interval: set.retry_interval,
            retry_max: set.retry_max(),
            rejoin_after_leave,
            leave_on_terminate: set.leave_on_terminate,
            refusal: agent.check_elsewhere().err().as_ref().map(sentences),
            summary: format!("{files}: {}", taken_settings(&agent)),
            files,
            config,
        })
    }
}

pub(super) fn load(paths: &[PathBuf]) -> Result<Loaded, String> {
    Loaded::load_elsewhere(paths).map_err(|error| sentences(&error))
}

/// Puts a problem and its remedy on one line.
pub(super) fn sentences(refusal: &Refusal) -> String {
    let text = refusal.to_string();
    let lines = text.lines().map(str::trim).filter(|it| !it.is_empty());
    join(lines, ". ").replace(":. ", ": ").replace("?. ", "? ")
}

/// Returns a string without its quotes, and any other value as JSON.
pub(super) fn plain(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

/// Lists the settings of the files that reach a simulation.
fn taken_settings(agent: &Loaded) -> String {
    let mut taken = Vec::new();
    for (setting, value) in agent.settings.values() {
        let Some(value) = value.filter(|_| agent.origins.contains_key(setting.key)) else {
            continue;
        };
        let name = setting.name();
        match Taken::of(&setting) {
            Taken::Value => taken.push(format!("{name}={}", plain(&value))),
            Taken::Presence => taken.push(format!("{name} is set")),
            Taken::Nothing => {}
        }
    }
    if taken.is_empty() {
        return "the defaults".to_owned();
    }
    taken.join(", ")
}

/// Returns `true` if an agent with these settings chooses its address itself.
#[cfg(feature = "cli")]
pub(crate) fn chooses_address(settings: &Settings) -> bool {
    identity(settings).chooses_address
}

fn identity(settings: &Settings) -> Identity {
    // `check_elsewhere` refuses a malformed address.
    let split = |text: &str| split_gossip_address(text).unwrap_or_default();
    let (bind_host, bind_port) = split(&settings.bind);
    let is_one_host = !is_unspecified(&bind_host) && !is_loopback(&bind_host);
    let bound_host = is_one_host.then(|| bind_host.clone());
    // A loopback `bind` is unreachable, whatever is advertised.
    let (key, (host, port)) = if settings.advertise.is_empty() || is_loopback(&bind_host) {
        ("bind", (bind_host, bind_port))
    } else {
        ("advertise", split(&settings.advertise))
    };
    let address = if matches!(&*settings.interface, "lo" | "lo0") {
        Some(FixedAddress {
            key: "interface",
            host: settings.interface.clone(),
            is_loopback: true,
        })
    } else if is_unspecified(&host) {
        None
    } else {
        Some(FixedAddress {
            key,
            is_loopback: is_loopback(&host),
            host,
        })
    };
    Identity {
        name: String::from_utf8_lossy(&settings.node_name).into_owned(),
        chooses_address: address.is_none() && settings.interface.is_empty(),
        address,
        bound_host,
        bind_port,
        advertised_port: port,
    }
}

fn is_unspecified(host: &str) -> bool {
    host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified())
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host
            .parse()
            .is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
}

/// Classifies a join target. One without a port has the agent's own.
fn target(text: &str, own_port: u16) -> Target {
    match JoinTarget::command(text).map(str::trim) {
        Some("") => return Target::Useless("an empty command"),
        Some(_) => return Target::AnyPort,
        None => {}
    }
    // The problem itself is not shown, because it quotes the target, which may have a secret.
    let parsed = JoinTarget::from(text).host_and_port(own_port).ok();
    match parsed.filter(|_| target_problem(text).is_none()) {
        None => Target::Useless("malformed; `serf agent -check` explains why"),
        Some((host, _)) if is_loopback(&host) || is_unspecified(&host) => {
            Target::Useless("the agent's own host")
        }
        Some((host, _)) if JoinTarget::service(&host).is_some() => Target::AnyPort,
        Some((_, port)) => Target::Port(port),
    }
}
