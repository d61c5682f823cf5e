//! Start options, control messages and exit status of a driver.

use std::fmt;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError};

use mio::Waker;
use villein_core::command::{Command, Reply};
use villein_core::event::Event;
use villein_core::log::Level;
use villein_core::{Config, ConfigError, Node, Run, RunUpdate};

#[cfg(feature = "daemon")]
use crate::driver::parts::DaemonOptions;
use crate::files::FileOptions;
#[cfg(feature = "record")]
use crate::files::recorder::RecordOptions;
use crate::log::outlet::Sink;

/// Start options of a driver.
pub struct Options {
    /// Configuration of the node. [`crate::driver::Driver::start`] sets `advertise` and
    /// `sends_from_advertise` in it.
    pub config: Config,
    /// More settings of the node.
    pub node: villein_core::Options,
    /// Address for gossip. Port 0 lets the system choose. Both `0.0.0.0` and `::` listen on IPv4
    /// and IPv6.
    pub bind: SocketAddr,
    /// Address advertised to peers. `None` selects the bind address or, if that is unspecified, a
    /// private address of the host.
    pub advertise: Option<SocketAddr>,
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
    /// Function that is called with each event of the cluster, in the driver's thread. It must not
    /// block.
    pub on_event: Option<Listener>,
    /// The feeds of a program that embeds the agent.
    pub feeds: Option<Box<dyn Feeds>>,
    /// Options of the parts that only the program `serf` needs.
    #[cfg(feature = "daemon")]
    pub daemon: DaemonOptions,
}

/// A function that is called with each event of the cluster, and with a handle of the driver.
pub type Listener = Box<dyn FnMut(&Event, &Controls) + Send>;

/// The readers of events in other threads. None of these functions may wait.
pub trait Feeds: Send {
    /// Tells them that user events were lost.
    fn on_missed(&self, missed: &villein_core::Missed);

    /// Returns `true` if half of a reader's queue is in use, and it has not stalled.
    fn is_behind(&self, now: villein_core::Time) -> bool;
}

impl Options {
    /// Returns the options of an agent without files. It logs to standard output.
    pub fn new(config: Config, bind: SocketAddr) -> Self {
        Self {
            config,
            node: villein_core::Options::default(),
            bind,
            advertise: None,
            encrypt_key: None,
            log_level: Level::Info,
            sink: Box::new(io::stdout()),
            files: FileOptions::default(),
            #[cfg(feature = "record")]
            record: None,
            on_event: None,
            feeds: None,
            #[cfg(feature = "daemon")]
            daemon: DaemonOptions::default(),
        }
    }
}

/// The reason why an agent cannot start. `Display` writes upstream's message (cli.md 3.3).
#[derive(Debug)]
pub enum StartError {
    /// The address for gossip cannot be used.
    Address(ErrorKind, String),
    /// The node cannot be set up.
    Serf(String),
    /// The core refuses the configuration.
    Config(ConfigError),
    /// The snapshot file cannot be used.
    Snapshot(String),
    /// The agent listens on all addresses, and none of them can be advertised by default.
    NoPrivateAddress,
    /// Multicast DNS cannot be started.
    #[cfg_attr(not(feature = "daemon"), expect(dead_code))]
    Mdns(String),
    /// The RPC listener cannot be opened.
    #[cfg_attr(not(feature = "daemon"), expect(dead_code))]
    Rpc(String),
    /// The HTTP server for monitoring cannot be started.
    #[cfg_attr(not(feature = "daemon"), expect(dead_code))]
    Http(String),
    /// The recording cannot be started.
    #[cfg_attr(not(feature = "record"), expect(dead_code))]
    Record(String),
    /// The poll loop or the system's entropy is not available.
    System(io::Error),
}

impl StartError {
    /// Returns the cause, without the steps that upstream's message names before it.
    pub(crate) fn problem(&self) -> String {
        match self {
            Self::Address(_, problem) | Self::Serf(problem) | Self::Snapshot(problem) | Self::Record(problem) => problem.clone(),
            Self::Config(error) => error.to_string(),
            Self::NoPrivateAddress => "Failed to create memberlist: Failed to get final advertise address: No private IP address found, and explicit IP not provided".to_owned(),
            Self::Mdns(_) | Self::Rpc(_) | Self::Http(_) | Self::System(_) => self.to_string(),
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
            Self::Mdns(problem) => write!(f, "Error starting mDNS listener: {problem}"),
            Self::Rpc(problem) => write!(f, "Error starting RPC listener: {problem}"),
            Self::Http(problem) => write!(f, "Error starting the metrics listener: {problem}"),
            Self::Record(problem) => write!(f, "Error starting the recording: {problem}"),
            Self::System(problem) => write!(f, "Failed to start the Serf agent: {problem}"),
        }
    }
}

impl std::error::Error for StartError {}

impl From<io::Error> for StartError {
    fn from(error: io::Error) -> Self {
        Self::System(error)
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
    #[cfg(feature = "daemon")]
    pub const fn code(self) -> u8 {
        match self {
            Self::Graceful => 0,
            Self::Abrupt => 1,
            Self::BrokenPipe => 141,
        }
    }
}

/// A control message from another thread to a running driver. Functions in it must not block.
pub enum Control {
    /// Pass a command to the node, and each of its replies to the function.
    Command(Box<Command>, OnReply),
    /// Start a run, and pass each of its updates to the function.
    Run(Box<Run>, OnUpdate),
    /// Call a function with the node.
    Look(Box<dyn FnOnce(&Node) + Send>),
    /// Leave the cluster, then stop.
    Leave,
    /// Drop everything at once, as if the process had been killed.
    Kill,
    /// Handle this signal as if the process had received it.
    #[cfg(feature = "daemon")]
    Signal(crate::os::signals::Signal),
}

/// A function that is called with each reply to a command. It is dropped after the last one.
pub type OnReply = Box<dyn FnMut(Reply) + Send>;

/// A function that is called with each update of a run. It returns `false` to abandon the run.
pub type OnUpdate = Box<dyn FnMut(RunUpdate) -> bool + Send>;

/// A handle that controls a driver from another thread.
#[derive(Clone, Debug)]
pub struct Controls {
    pub(crate) sender: SyncSender<Control>,
    pub(crate) waker: Arc<Waker>,
    /// The number of refused messages that the driver has not logged yet.
    pub(crate) refused: Arc<AtomicUsize>,
}

impl Controls {
    /// Sends a control message. If the agent has ended, it is dropped.
    ///
    /// # Errors
    /// Returns the message if too many are waiting already.
    pub fn send(&self, control: Control) -> Result<(), Control> {
        match self.sender.try_send(control) {
            Err(TrySendError::Full(control)) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                Err(control)
            }
            Ok(()) | Err(TrySendError::Disconnected(_)) => {
                // Waking fails only if the agent has ended.
                let _ = self.waker.wake();
                Ok(())
            }
        }
    }

    /// Sends a control message, and waits for room if there are too many.
    #[expect(clippy::disallowed_methods, reason = "runs in the program's threads")]
    pub(crate) fn send_waiting(&self, control: Control) {
        // This fails only if the agent has ended.
        let _ = self.sender.send(control);
        let _ = self.waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use mio::{Poll, Token};

    use super::*;
    use crate::limits::CONTROLS_MAX;

    #[test]
    fn an_agent_that_is_told_too_much_at_once_does_not_hear_the_rest() {
        let poll = Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), Token(0)).expect("a waker"));
        let (sender, control) = sync_channel(CONTROLS_MAX);
        let controls = Controls {
            sender,
            waker,
            refused: Arc::default(),
        };
        assert!((0..CONTROLS_MAX).all(|_| controls.send(Control::Leave).is_ok()));
        assert!(matches!(controls.send(Control::Kill), Err(Control::Kill)));
        let heard: Vec<_> = control.try_iter().collect();
        assert!(
            heard.len() == CONTROLS_MAX
                && heard
                    .iter()
                    .all(|control| matches!(control, Control::Leave))
        );
        assert!(controls.send(Control::Kill).is_ok(), "there is room again");
        assert!(matches!(control.try_recv(), Ok(Control::Kill)));
    }
}
