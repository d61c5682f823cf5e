//! The interface between a node and its driver: one input in, all outputs and the next deadline
//! out.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

pub use crate::api::activity::Activity;
use crate::api::command::{Command, Reply};
use crate::api::event::Event;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::api::report::Report;
use crate::api::run::{RunOffer, RunStep};
use crate::base::lamport::EventId;
use crate::base::time::Time;
use crate::base::types::{Addr, socket_addr};
use crate::wire::WireError;

/// One input of a node.
#[derive(Clone, Debug)]
pub struct Input<'a> {
    /// The current time of the driver's monotonic clock.
    pub at: Time,
    /// The event.
    pub stimulus: Stimulus<'a>,
}

/// An event that the driver reports to the node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stimulus<'a> {
    /// A deadline has expired.
    Tick,
    /// A datagram was received.
    Datagram {
        /// The source address.
        #[serde(with = "socket_addr")]
        from: SocketAddr,
        /// The complete datagram.
        bytes: &'a [u8],
    },
    /// An undecodable datagram was received. Recordings contain this instead of its bytes.
    #[doc(hidden)]
    Unusable {
        /// The source address.
        #[serde(with = "socket_addr")]
        from: SocketAddr,
        /// The reason.
        error: WireError,
    },
    /// Sending a datagram failed locally. A full buffer is [`Stimulus::Stalled`] instead.
    SendFailed {
        /// The destination.
        #[serde(with = "socket_addr")]
        to: SocketAddr,
        /// The activity that sent it.
        activity: Activity,
    },
    /// An event on a stream.
    Stream {
        /// The stream.
        id: StreamId,
        /// The event.
        #[serde(borrow)]
        event: StreamEvent<'a>,
    },
    /// The result of [`Output::Resolve`].
    Resolved {
        /// The id of the request.
        id: ResolveId,
        /// The addresses in the resolver's order, or the error.
        #[serde(with = "resolved")]
        result: Result<Box<[SocketAddr]>, ResolveError>,
    },
    /// The result of [`Output::Persist`].
    Persisted {
        /// The id of the record.
        id: PersistId,
        /// Whether the record is on disk.
        result: Result<(), PersistError>,
    },
    /// The driver still holds unsent data of this activity. Its timers are stalled.
    Stalled {
        /// The activity.
        activity: Activity,
    },
    /// The data of this activity has been sent. Its timers are resumed.
    Resumed {
        /// The activity.
        activity: Activity,
    },
    /// Fresh entropy from the operating system, which is mixed into the nonces.
    Entropy {
        /// The bytes.
        bytes: [u8; 32],
    },
    /// An operator's command. Its [`Output::Reply`] has the same id.
    Command {
        /// An id chosen by the driver.
        id: RequestId,
        /// The command.
        command: Command,
    },
    /// The host has just been suspended, and the times of the inputs do not count that. The user events
    /// that this node holds would otherwise look younger than they are.
    Suspended {
        /// For how long the host has slept.
        length: Duration,
        /// Fresh bytes from the operating system, because the host may be one of several copies.
        entropy: [u8; 32],
    },
    /// Something that the driver may tell the node.
    Report(Report),
}

/// An action that the driver must perform, or information for the node's users.
#[must_use = "an output that is not performed is a lost message"]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Sends a datagram.
    Datagram {
        /// The activity that sends it.
        activity: Activity,
        /// The destination.
        to: SocketAddr,
        /// The complete datagram.
        bytes: Box<[u8]>,
    },
    /// Acts on a stream.
    Stream {
        /// The activity that uses the stream.
        activity: Activity,
        /// The stream.
        id: StreamId,
        /// The action.
        action: StreamAction,
    },
    /// Resolves a host name. The result must not come from a cache of the driver.
    Resolve {
        /// An id that the result repeats.
        id: ResolveId,
        /// The host name, and the port for each address. With port 0, a name such as `dnssrv+NAME`
        /// asks for addresses with their own ports. A driver that lacks this reports an error.
        host: Box<Host>,
    },
    /// An event in the cluster.
    Event(Box<Event>),
    /// The reply to a command.
    Reply {
        /// The command's id.
        id: RequestId,
        /// The reply.
        reply: Box<Reply>,
    },
    /// Stores a record durably.
    Persist {
        /// An id that the result repeats.
        id: PersistId,
        /// The record.
        record: Box<Persist>,
    },
    /// A log record.
    Log(Box<Log>),
    /// The next step of a run on this node. It occurs only with
    /// [`run_handlers`](crate::config::DeliveryConfig::run_handlers).
    Run {
        /// What the driver has to do.
        step: RunStep,
        /// The run.
        offer: Box<RunOffer>,
    },
    /// The answer to [`Report::EventReady`].
    Attempt {
        /// The missed user event.
        event: EventId,
        /// Whether its handlers may start. If not, an [`Event::Missed`] gives the reason.
        may_start: bool,
    },
    /// Something for the program's metrics. It occurs only with [`Config::measure`](crate::Config::measure).
    Measurement(Measurement),
    /// A test of `serf why` for a stateful firewall, which a driver may ignore. Otherwise it sends the
    /// datagram from a new UDP socket, which it need not read, and answers with [`Report::SentFromNewPort`].
    DatagramFromNewPort {
        /// The destination.
        to: SocketAddr,
        /// The complete datagram.
        bytes: Box<[u8]>,
    },
}

const _: () = assert!(
    size_of::<Output>() <= 56,
    "outputs travel in one Vec and must stay small"
);

/// A host name with a port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Host {
    /// The name as written by the operator.
    pub name: String,
    /// The port that is added to each address.
    pub port: u16,
}

/// The id of a stream. Even numbers are opened by the core, odd ones were accepted by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StreamId(pub u64);

impl StreamId {
    /// Returns `true` if the core opened the stream.
    pub const fn is_ours(self) -> bool {
        self.0.is_multiple_of(2)
    }
}

/// An event on a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamEvent<'a> {
    /// A peer opened the stream.
    Accepted {
        /// The peer's address.
        #[serde(with = "socket_addr")]
        from: SocketAddr,
    },
    /// The connection was established.
    Connected,
    /// Bytes were received.
    Bytes(&'a [u8]),
    /// The peer has closed its sending direction.
    Closed,
    /// The stream has failed. No more events follow.
    Failed(StreamError),
    /// The stream has taken this many further bytes of a write that had to wait. This event is optional.
    /// Without it, a push/pull has one stream timeout for sending its state, even over a narrow link.
    Sent(usize),
}

/// The reason why a stream failed. `Display` writes the second half of Go's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamError {
    /// The connection was refused.
    Refused,
    /// The connection timed out.
    TimedOut,
    /// The peer reset the connection.
    Reset,
    /// There is no route to the host.
    HostUnreachable,
    /// There is no route to the network.
    NetworkUnreachable,
    /// The peer closed the stream early.
    Closed,
    /// Another error, with the system's error number.
    Other(i32),
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("connect: connection refused"),
            Self::TimedOut => f.write_str("i/o timeout"),
            Self::Reset => f.write_str("read: connection reset by peer"),
            Self::HostUnreachable => f.write_str("connect: no route to host"),
            Self::NetworkUnreachable => f.write_str("connect: network is unreachable"),
            Self::Closed => f.write_str("EOF"),
            Self::Other(code) => match errno_text(*code) {
                Some(text) => write!(f, "connect: {text}"),
                None => write!(f, "connect: errno {code}"),
            },
        }
    }
}

/// Returns Go's text for the errors that opening a connection can have on Linux. The core cannot
/// ask the C library.
const fn errno_text(code: i32) -> Option<&'static str> {
    Some(match code {
        1 => "operation not permitted",
        11 => "resource temporarily unavailable",
        12 => "cannot allocate memory",
        13 => "permission denied",
        19 => "no such device",
        22 => "invalid argument",
        23 => "too many open files in system",
        24 => "too many open files",
        64 => "machine is not on the network",
        97 => "address family not supported by protocol",
        98 => "address already in use",
        99 => "cannot assign requested address",
        100 => "network is down",
        105 => "no buffer space available",
        112 => "host is down",
        _ => return None,
    })
}

impl core::error::Error for StreamError {}

/// An action on a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamAction {
    /// Opens the stream to this address.
    Connect(SocketAddr),
    /// Sends one complete frame.
    Write(Box<[u8]>),
    /// Sends the queued data, then closes the stream. The node ignores its later events.
    Finish,
    /// Closes the stream immediately. The node ignores its later events.
    Abort,
}

/// Matches a [`Stimulus::Resolved`] to its [`Output::Resolve`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ResolveId(pub u64);

/// Matches a [`Stimulus::Persisted`] to its [`Output::Persist`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PersistId(pub u64);

/// Matches an [`Output::Reply`] to its command. Chosen by the driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(pub u64);

/// The resolver's error text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct ResolveError(pub String);

/// Serialises the result of a lookup.
mod resolved {
    use super::{Addr, Box, ResolveError, SocketAddr, Vec};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    type Addrs = Result<Box<[SocketAddr]>, ResolveError>;

    pub(super) fn serialize<S: Serializer>(
        result: &Addrs,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let result = result
            .as_ref()
            .map(|addrs| addrs.iter().copied().map(Addr).collect::<Vec<_>>());
        result.serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Addrs, D::Error> {
        let result = Result::<Vec<Addr>, ResolveError>::deserialize(deserializer)?;
        Ok(result.map(|addrs| addrs.into_iter().map(|Addr(addr)| addr).collect()))
    }
}

/// The system's error text about a record that could not be stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct PersistError(pub String);

/// A record that must survive a crash.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Persist {
    /// The highest incarnation that this node has used. After a restart it starts above it.
    // See U-04.
    Incarnation(crate::base::types::Incarnation),
    /// Lines for the snapshot file.
    // See cli.md 3.9.
    Snapshot {
        /// The lines.
        lines: Box<[u8]>,
        /// Whether the lines replace the file's content. Otherwise they are appended.
        replace: bool,
    },
    /// The keys for the keyring file, primary first.
    Keyring(Vec<crate::wire::keyring::Key>),
    /// The tags for the tags file.
    Tags(crate::base::types::Tags),
}

/// Stored data of an earlier run, for [`Node::new`](crate::Node::new).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    /// The highest incarnation that is known to have been used.
    pub incarnation: Option<crate::base::types::Incarnation>,
    /// The content of the snapshot file, or `None` if there was none.
    pub snapshot: Option<Box<[u8]>>,
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_failed_connection_has_its_reason_in_words() {
        let shown = [13, 22, 99, 4_096].map(|code| StreamError::Other(code).to_string());
        let words = [
            "permission denied",
            "invalid argument",
            "cannot assign requested address",
            "errno 4096",
        ];
        assert_eq!(shown, words.map(|words| ["connect: ", words].concat()));
    }
}
