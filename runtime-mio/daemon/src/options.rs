//! Start options and reloadable settings of the daemon.

use std::io;
use std::num::NonZeroUsize;
use std::time::Duration;

use villein_core::log::Level;
use villein_core::types::{JoinTarget, Tags};

use crate::handlers::event_script::EventScript;
use crate::log::LogFormat;
use crate::log::syslog::Syslog;
use crate::mdns::MdnsOptions;
use crate::metrics::TelemetryOptions;
use villein::internal::log::outlet::Sink;

/// Start options of a daemon.
pub struct Options {
    /// Those of the node, its network and its files.
    pub driver: villein::internal::driver::options::Options,
    /// Those of the daemon's own parts.
    pub daemon: DaemonOptions,
}

/// Start options of the daemon's parts.
pub struct DaemonOptions {
    /// Address for RPC clients: `host:port`, `unix:PATH`, or `off`.
    pub rpc_addr: String,
    /// Token that RPC clients must send. Empty if none is required.
    pub rpc_auth: Vec<u8>,
    /// Form of the log's output.
    pub log_format: LogFormat,
    /// Set if the output goes to systemd's journal, which reads the priority at the beginning of
    /// each line.
    pub log_to_journal: bool,
    /// Value of the `TZ` environment variable.
    pub time_zone: Option<String>,
    /// Lines for the beginning of the log.
    pub first_log_lines: Vec<(Level, String)>,
    /// Lines printed below `==> Serf agent running!`, without a final line break.
    pub banner: String,
    /// Addresses to join at start-up. The agent stops if none of them can be reached.
    pub start_join: Vec<JoinTarget>,
    /// Settings for finding other agents by multicast DNS. `None` disables it.
    pub mdns: Option<MdnsOptions>,
    /// Set to deliver past user events after the start-up join and after joins of discovered
    /// agents.
    pub replay: bool,
    /// Settings that a reload can change.
    pub live: LiveOptions,
    /// Set to handle the signals of the process, and to report the state to systemd. At most one
    /// agent per process may set this.
    pub signals: bool,
    /// Maximum time from a signal to the exit.
    pub stop_timeout: Duration,
    /// Reads the configuration again on SIGHUP. `None` if there is no configuration to read.
    pub reload: Option<Reloader>,
    /// Destinations for metrics while the agent runs.
    pub telemetry: TelemetryOptions,
    /// Output for the measurements that SIGUSR1 requests, normally standard error.
    pub dump: Sink,
    /// Connection to the host's syslog. `None` if no log lines are sent there.
    pub syslog: Option<Syslog>,
}

impl Default for DaemonOptions {
    /// Returns the options of an agent without event handlers and RPC clients.
    fn default() -> Self {
        Self {
            rpc_addr: "off".to_owned(),
            rpc_auth: Vec::new(),
            log_format: LogFormat::default(),
            log_to_journal: false,
            time_zone: None,
            first_log_lines: Vec::new(),
            banner: String::new(),
            start_join: Vec::new(),
            mdns: None,
            replay: false,
            live: LiveOptions::default(),
            signals: false,
            stop_timeout: crate::limits::STOP_TIMEOUT,
            reload: None,
            telemetry: TelemetryOptions::default(),
            dump: Box::new(io::stderr()),
            syslog: None,
        }
    }
}

/// Settings that a reload can change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveOptions {
    /// Set to leave the cluster on SIGTERM.
    pub leave_on_terminate: bool,
    /// Set to stop without leaving the cluster on SIGINT.
    pub skip_leave_on_interrupt: bool,
    /// The event handlers, in the order in which they run (cli.md 4).
    pub event_handlers: Vec<EventScript>,
    /// Maximum run time of a script. After that, the script and its process group are killed.
    /// `None` sets no limit, as upstream.
    pub handler_limit: Option<Duration>,
    /// Number of events handled at the same time, at most
    /// `HANDLER_CONCURRENCY_MAX`. Upstream handles one.
    pub handler_concurrency: NonZeroUsize,
    /// Number of runs handled at the same time, in their own queue. `None` queues them as events.
    pub run_concurrency: Option<NonZeroUsize>,
}

impl Default for LiveOptions {
    fn default() -> Self {
        Self {
            leave_on_terminate: false,
            skip_leave_on_interrupt: false,
            event_handlers: Vec::new(),
            handler_limit: None,
            handler_concurrency: NonZeroUsize::MIN,
            run_concurrency: None,
        }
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
    /// The new log level, or the error message for an invalid one. The old level then stays in
    /// effect.
    pub log_level: Result<Level, String>,
    /// Configured tags, which replace those of the node. `None` if a tags file defines them.
    pub tags: Option<Tags>,
    /// Names of the settings that have changed and apply from now on, for the log.
    pub changed: Vec<String>,
    /// All other settings.
    pub live: LiveOptions,
}
