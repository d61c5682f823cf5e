//! Start options and reloadable settings of the daemon.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use villein::internal::log::outlet::Sink;
use villein::internal::os::stdio;
use villein_core::{Level, Tags};

use crate::config::CheckedSettings;
use crate::config::fingerprints::Fingerprints;
use crate::log::syslog::Syslog;
use crate::mdns::MdnsOptions;

/// Start options of a daemon.
pub struct Options {
    /// Those of the node, its network and its files.
    pub driver: villein::internal::driver::options::Options,
    /// Those of the daemon's own parts.
    pub daemon: DaemonOptions,
}

/// The settings of the daemon's parts, and what they get from the process and the host.
pub struct DaemonOptions {
    /// The settings.
    pub settings: CheckedSettings,
    /// Token that RPC clients must send. Empty if none is required.
    pub rpc_auth: Vec<u8>,
    /// Set if the output goes to systemd's journal, which reads the priority at the beginning of
    /// each line.
    pub log_to_journal: bool,
    /// Value of the `TZ` environment variable.
    pub time_zone: Option<String>,
    /// Lines for the beginning of the log.
    pub first_log_lines: Vec<(Level, String)>,
    /// Lines printed below `==> Serf agent running!`, without a final line break.
    pub banner: String,
    /// Set to handle the signals of the process, and to report the state to systemd. At most one
    /// agent per process may set this.
    pub signals: bool,
    /// Set by a SIGHUP during the start. The agent then reloads as soon as it runs.
    pub early_hangup: Arc<AtomicBool>,
    /// The content of the keyring file and the tags file at the start.
    pub state_files: Fingerprints,
    /// Reads the configuration again on SIGHUP. `None` if there is no configuration to read.
    pub reload: Option<Reloader>,
    /// Output for the measurements that SIGUSR1 requests, normally standard error.
    pub dump: Sink,
    /// Connection to the host's syslog. `None` if no log lines are sent there.
    pub syslog: Option<Syslog>,
}

impl DaemonOptions {
    /// Returns the options of an agent that writes to standard error, and handles no signals.
    pub fn new(settings: CheckedSettings) -> Self {
        Self {
            settings,
            rpc_auth: Vec::new(),
            log_to_journal: false,
            time_zone: None,
            first_log_lines: Vec::new(),
            banner: String::new(),
            signals: false,
            early_hangup: Arc::default(),
            state_files: Fingerprints::new(),
            reload: None,
            dump: Box::new(stdio::Blocking(io::stderr())),
            syslog: None,
        }
    }
}

impl CheckedSettings {
    /// Returns `None` if discovery is off.
    pub(crate) fn mdns(&self) -> Option<MdnsOptions> {
        let mut interfaces = [&self.mdns_interface, &self.interface].into_iter();
        (!self.discover.is_empty()).then(|| MdnsOptions {
            cluster: self.discover.clone(),
            interface: interfaces.find(|name| !name.is_empty()).cloned(),
            ipv4: !self.mdns_disable_ipv4,
            ipv6: !self.mdns_disable_ipv6,
        })
    }
}

/// A function that reads the configuration again.
///
/// # Errors
/// Returns the problems, one per line. The old settings then stay in effect.
pub type Reloader = Box<dyn FnMut() -> Result<Reload, Vec<String>> + Send>;

/// Settings from a configuration that was read again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reload {
    /// Warnings about the configuration.
    pub warnings: Vec<String>,
    /// Errors about single settings, which keep their old values.
    pub errors: Vec<String>,
    /// The content of the keyring file and the tags file, which a reload does not apply.
    pub state_files: Fingerprints,
    /// The new log level, or the error message for an invalid one. The old level then stays in
    /// effect.
    pub log_level: Result<Level, String>,
    /// Configured tags, which replace those of the node. `None` if a tags file defines them.
    pub tags: Option<Tags>,
    /// Names of the settings that have changed and apply from now on, for the log.
    pub changed: Vec<String>,
    /// The other settings, of which only those with the mark `Reloaded` apply.
    pub settings: CheckedSettings,
}
