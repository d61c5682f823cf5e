//! Start options and exit status of a driver. *Upstream* is HashiCorp's Serf.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use villein_core::error::ConfigError;
use villein_core::{Config, JoinTarget, Level};

use crate::driver::program::Feeds;
#[cfg(feature = "record")]
use crate::files::recorder::RecordOptions;
use crate::files::{FileOptions, SnapshotError};
use crate::gossip::resolver::SeedCommand;
use crate::log::outlet::Sink;
use crate::os::sockets::GossipError;

/// Start options of a driver.
pub struct Options {
    /// Configuration of the node. [`crate::driver::Driver::start`] sets `advertise`,
    /// `sends_from_advertise` and `bind_port` in it.
    pub config: Config,
    /// Address for gossip. Port 0 lets the system choose. Both `0.0.0.0` and `::` listen on IPv4
    /// and IPv6.
    pub bind: SocketAddr,
    /// Address advertised to peers. `None` selects the bind address or, if that is unspecified, a
    /// private address of the host.
    pub advertise: Option<SocketAddr>,
    /// Whether the port that was bound replaces that of `advertise`. A program sets it if it lets the
    /// system choose the port, and advertises only a host.
    pub advertises_bound_port: bool,
    /// Join targets besides those in `config`, for the choice of the advertised address.
    pub start_join: Vec<JoinTarget>,
    /// The commands behind the labels among the retry-join targets.
    pub seed_commands: Vec<Arc<dyn SeedCommand>>,
    /// Whether the agent moves when its host's address changes. Otherwise it only warns. It needs the
    /// feature `record`, and applies if the agent has chosen the address, or with `bound_interface`.
    pub follows_address: bool,
    /// The interface or label for which the address in `bind` only stands.
    pub bound_interface: Option<String>,
    /// Gossip key of 16, 24 or 32 bytes. It is inserted before the keys in `config`.
    pub encrypt_key: Option<Vec<u8>>,
    /// Minimum level of log lines that are written.
    pub log_level: Level,
    /// Output for log lines and messages.
    pub sink: Sink,
    /// Files that the agent keeps. `config` must already contain the keys and tags read from them.
    pub files: FileOptions,
    /// Settings for recording all inputs of the core. `None` disables the recording.
    #[cfg(feature = "record")]
    pub record: Option<RecordOptions>,
    /// The feeds of a program that embeds the agent.
    pub feeds: Option<Box<dyn Feeds>>,
}

impl Options {
    /// Returns the options of an agent without files. It logs to standard output.
    pub fn new(config: Config, bind: SocketAddr) -> Self {
        Self {
            config,
            bind,
            advertise: None,
            advertises_bound_port: false,
            start_join: Vec::new(),
            seed_commands: Vec::new(),
            follows_address: false,
            bound_interface: None,
            encrypt_key: None,
            log_level: Level::Info,
            sink: Box::new(crate::os::stdio::Blocking(io::stdout())),
            files: FileOptions::default(),
            #[cfg(feature = "record")]
            record: None,
            feeds: None,
        }
    }
}

/// The reason why an agent cannot start. `Display` writes upstream's message (cli.md 3.3).
#[derive(Debug)]
pub enum StartError {
    /// The address for gossip cannot be used: the kind of the system's error, and Go's message.
    Address(ErrorKind, String),
    /// The node cannot be set up.
    Serf(String),
    /// The core refuses the configuration.
    Config(ConfigError),
    /// The snapshot file cannot be used.
    Snapshot(SnapshotError),
    /// The agent listens on all addresses, and none of them can be advertised by default.
    NoPrivateAddress,
    /// The recording cannot be started.
    Record(String),
    /// The poll loop or the system's entropy is not available.
    System(io::Error),
}

impl StartError {
    /// Returns the cause, without the steps that upstream's message names before it.
    pub(crate) fn problem(&self) -> String {
        match self {
            Self::Address(_, problem)
            | Self::Serf(problem)
            | Self::Record(problem) => problem.clone(),
            Self::Config(error) => error.to_string(),
            Self::Snapshot(error) => error.to_string(),
            Self::NoPrivateAddress => "Failed to create memberlist: Failed to get final advertise address: No private IP address found, and explicit IP not provided".to_owned(),
            Self::System(_) => self.to_string(),
        }
    }
}

impl fmt::Display for StartError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(_, problem) => write!(
                f,
                "Failed to start the Serf agent: Error creating Serf: Failed to create memberlist: Could not set up network transport: \
                 failed to obtain an address: {problem}"
            ),
            Self::Serf(_) | Self::Config(_) | Self::Snapshot(_) | Self::NoPrivateAddress => write!(
                f,
                "Failed to start the Serf agent: Error creating Serf: {}",
                self.problem()
            ),
            Self::Record(problem) => write!(f, "Error starting the recording: {problem}"),
            Self::System(problem) => write!(f, "Failed to start the Serf agent: {problem}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<GossipError> for StartError {
    fn from(error: GossipError) -> Self {
        Self::Address(error.kind(), error.to_string())
    }
}

/// The way an agent ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The agent left the cluster as requested.
    Graceful,
    /// The agent stopped without a leave, or failed.
    Abrupt,
    /// The reader of the agent's output has gone.
    BrokenPipe,
}

impl Exit {
    /// Returns the exit code of the process (cli.md 3.5).
    pub const fn code(self) -> u8 {
        match self {
            Self::Graceful => 0,
            Self::Abrupt => 1,
            Self::BrokenPipe => 141,
        }
    }
}
