//! What a scenario takes from the configuration files of real agents.
//!
//! A scenario with its own copy of the settings would never see a harmful edit of the deployed ones.
//! The agent's reader merges the files, so they mean the same here as in production. Of keys and
//! paths, only their presence is kept, so that no output can show them.

use std::path::PathBuf;
use std::time::Duration;

use villein_core::config::SnapshotConfig;
use villein_core::settings::Tunable;
use villein_core::{Config, Options, Profile};

use super::{Concurrency, Edition, NodeSpec};

/// The settings of some files, as far as the simulator models them.
#[derive(Debug)]
pub(crate) struct AgentConfig {
    /// The profile, if a file names one.
    pub(super) profile: Option<Profile>,
    /// Its name, address, keys and join targets are unused.
    pub(super) config: Config,
    options: Options,
    concurrency: Option<Concurrency>,
    pub(super) is_encrypted: bool,
    pub(super) retry_interval: Duration,
    pub(super) retry_max: u32,
    pub(super) rejoin_after_leave: bool,
    /// The files and their settings, for the header of a report.
    pub(crate) summary: String,
}

impl AgentConfig {
    #[cfg(not(feature = "agent-config"))]
    pub(super) fn read(_: &[PathBuf], _: Option<Profile>, _: &Edition) -> Result<Self, String> {
        Err(
            "this needs a feature: add features = [\"agent-config\"] to villein-sim in Cargo.toml"
                .into(),
        )
    }

    /// Merges files and directories. A `profile` takes the place of theirs.
    #[cfg(feature = "agent-config")]
    pub(super) fn read(
        paths: &[PathBuf],
        profile: Option<Profile>,
        edition: &Edition,
    ) -> Result<Self, String> {
        use crate::units::join;

        let agent = villein_daemon::config::AgentConfig::load_elsewhere(paths)
            .map_err(|error| join(error.to_string().split_whitespace(), " "))?;
        let (set, written) = (&agent.checked, &agent.settings);
        let addr = super::addr(super::HostId(0));
        let mut config = Config::new("any".into(), addr.into(), profile.unwrap_or(set.profile));
        written.apply(&mut config);
        (config.tags, config.label) = (set.tags.clone(), set.label.clone());
        (config.wire, config.compress) = (set.wire, set.enable_compression);
        let rejoin_after_leave = set.rejoin_after_leave;
        config.serf.snapshot =
            (!set.snapshot_path.is_empty()).then_some(SnapshotConfig { rejoin_after_leave });
        config.serf.tags_file = !set.tags_file.is_empty();
        config.serf.keyring_file = !set.keyring_file.is_empty();
        config.serf.coalesce = edition.coalesce;
        let concurrency = edition.concurrency.map(|_| Concurrency {
            events: set.event_handler_concurrency,
            runs: set.run_concurrency,
        });
        let mut taken = Vec::new();
        for (setting, value) in written.values() {
            let Some(value) = value.filter(|_| agent.origins.contains_key(setting.key)) else {
                continue;
            };
            let name = setting.name();
            let is_in = |keys: &str| keys.split(' ').any(|key| key == name);
            if is_in(PRESENCE_TAKEN) {
                taken.push(format!("{name} is set"));
            } else if setting.tunable().is_some()
                || is_in(VALUE_TAKEN)
                || (concurrency.is_some() && is_in(CONCURRENCY))
            {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                taken.push(format!("{name}={text}"));
            }
        }
        taken.extend(taken.is_empty().then(|| "the defaults".to_owned()));
        let files = join(paths.iter().map(|path| path.display()), " + ");
        Ok(Self {
            profile: agent.origins.contains_key("profile").then_some(set.profile),
            options: set.node_options(),
            concurrency,
            is_encrypted: config.serf.keyring_file || !written.encrypt_key.is_empty(),
            retry_interval: set.retry_interval,
            retry_max: set.retry_max(),
            rejoin_after_leave,
            summary: format!("{files}: {}", taken.join(", ")),
            config,
        })
    }

    /// Returns the summary, and the main settings on which an edit of the files has no effect.
    pub(crate) fn describe(&self, node: &NodeSpec, profile: Profile) -> String {
        let Config { swim, serf, .. } = &self.config;
        let differs = |it: &&Tunable| it.value(swim, serf) != it.value(&node.swim, &node.serf);
        let mut keys = Vec::from_iter(Tunable::all().filter(differs).map(|it| it.name));
        keys.extend(self.profile.filter(|&it| it != profile).map(|_| "profile"));
        keys.extend((self.is_encrypted != node.key.is_some()).then_some("encryption"));
        keys.extend(
            (self.concurrency != node.concurrency).then_some("the concurrency of handlers"),
        );
        let lead = keys.first().map_or("", |_| "; overridden: ");
        format!("{}{lead}{}", self.summary, keys.join(", "))
    }

    pub(super) fn apply(&self, node: &mut NodeSpec) {
        let config = self.config.clone();
        (node.swim, node.serf, node.tags) = (config.swim, config.serf, config.tags);
        (node.wire, node.compress) = (config.wire, config.compress);
        node.label = String::from_utf8_lossy(&config.label).into_owned();
        node.options = self.options.clone();
        node.concurrency = self.concurrency;
    }
}

/// The keys that [`AgentConfig::read`] uses, besides the protocol's settings.
const VALUE_TAKEN: &str = "profile tags role label wire enable_compression retry_interval \
    retry_max_attempts replay_on_join rejoin_after_leave disable_direct_send disable_runs";
const CONCURRENCY: &str = "event_handler_concurrency run_concurrency";
const PRESENCE_TAKEN: &str = "encrypt_key keyring_file snapshot_path tags_file";
