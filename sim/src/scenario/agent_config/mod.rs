//! What a scenario takes from the configuration files of real agents.
//!
//! A scenario with its own copy of the settings would never see a harmful edit of the deployed ones.
//! The agent's reader merges the files (`read.rs`), so they mean the same here as in production.
//! `conflicts.rs` checks the names and addresses that a simulation replaces by its own, and
//! `changes.rs` compares two versions of a configuration. `coverage.rs` tells which of its settings a
//! scenario exercises, and `warnings.rs` what the agent would say about them.
//!
//! Invariant: no key, handler or command is kept, so that no output can show one.

#[cfg(feature = "cli")]
pub(super) mod changes;
pub(super) mod conflicts;
mod coverage;
#[cfg(feature = "agent-config")]
pub(super) mod read;
#[cfg(feature = "cli")]
pub(super) mod warnings;

use std::time::Duration;

use villein_core::config::DeliveryConfig;
use villein_core::internal::settings::Tunable;
use villein_core::{Config, Profile};

use self::conflicts::Identity;
use super::{Concurrency, NodeSpec};

/// The settings of some files, as far as the simulator models them.
#[derive(Debug)]
pub(crate) struct AgentConfig {
    /// The profile, if a file names one.
    pub(super) profile: Option<Profile>,
    /// Its name, address, keys and join targets are unused.
    pub(super) config: Config,
    delivery: DeliveryConfig,
    concurrency: Concurrency,
    pub(super) is_encrypted: bool,
    /// A hash of `encrypt_key`, which tells different keys apart.
    pub(super) key_hash: Option<u64>,
    identity: Identity,
    pub(super) start_join: Vec<Target>,
    pub(super) retry_join: Vec<Target>,
    /// The name under which the agent finds others by mDNS.
    pub(super) discover: Option<String>,
    pub(super) retry_interval: Duration,
    pub(super) retry_max: u32,
    pub(super) rejoin_after_leave: bool,
    leave_on_terminate: bool,
    /// Why no agent would start with these files.
    refusal: Option<String>,
    /// The paths, for messages.
    files: String,
    /// The files and their settings, for the header of a report.
    pub(crate) summary: String,
}

impl NodeSpec {
    /// Returns `true` if its files make it find others by mDNS.
    pub fn discovers(&self) -> bool {
        self.agent_config
            .as_ref()
            .is_some_and(|it| it.discover.is_some())
    }
}

/// What is known about a join target without the real network.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// A host with this port.
    Port(u16),
    /// SRV records or a command, which can return any port.
    AnyPort,
    /// It leads to no other host. The text says what it is instead.
    Useless(&'static str),
}

impl AgentConfig {
    #[cfg(not(feature = "agent-config"))]
    pub(super) fn read(_: &[std::path::PathBuf], _: Option<Profile>) -> Result<Self, String> {
        Err(
            "this needs a feature: add features = [\"agent-config\"] to villein-sim in Cargo.toml"
                .into(),
        )
    }

    /// Returns the summary, and the main settings on which an edit of the files has no effect.
    pub(crate) fn describe(&self, node: &NodeSpec) -> String {
        let Config { swim, serf, .. } = &self.config;
        let differs = |it: &&Tunable| it.value(swim, serf) != it.value(&node.swim, &node.serf);
        let mut keys = Vec::from_iter(Tunable::all().filter(differs).map(|it| it.name));
        if self.profile.is_some_and(|it| it != node.profile) {
            keys.push("profile");
        }
        if self.is_encrypted != node.key.is_some() {
            keys.push("encryption");
        }
        if node.concurrency != self.concurrency {
            keys.push("the concurrency of handlers");
        }
        if node.has_own_retry_join && !self.retry_join.is_empty() {
            keys.push("retry_join");
        }
        let lead = keys.first().map_or("", |_| "; overridden: ");
        format!("{}{lead}{}", self.summary, keys.join(", "))
    }

    /// Gives a node the settings that do not depend on other nodes.
    pub(super) fn apply(&self, node: &mut NodeSpec) {
        let config = self.config.clone();
        (node.swim, node.serf, node.tags) = (config.swim, config.serf, config.tags);
        (node.wire, node.compress) = (config.wire, config.compress);
        node.label = String::from_utf8_lossy(&config.label).into_owned();
        node.delivery = self.delivery;
        node.concurrency = self.concurrency;
        node.versions = config.versions;
        node.any_address = self.identity.chooses_address;
        node.leave_on_terminate = self.leave_on_terminate;
    }

    /// Returns `true` if an agent with these files joins others by itself.
    pub(super) const fn joins(&self) -> bool {
        !self.start_join.is_empty() || !self.retry_join.is_empty() || self.discover.is_some()
    }
}
