//! The client protocol (rpc.md): records, their encoding, and sessions for both sides, without
//! sockets.
//!
//! The records have their own types, because their field names are fixed by upstream and those of
//! the core are not. Text is stored as bytes, because names, tags and event names need not be
//! UTF-8.
//!
//! A client sends *requests*, each a header with a command and a sequence number, and for most
//! commands a body. Each request gets one *reply* with the same number. After the reply to a stream,
//! a monitor, a query or a run, any number of *records* follow under that number.
//!
//! | File | Job |
//! |---|---|
//! | `commands.rs` | The tables of all commands and of their replies |
//! | `mod.rs` | The structures in them, the records, and the limits of a connection |
//! | `run.rs` | The request, reply and records of the command `run` |
//! | `codec.rs` | Their encoding in MessagePack |
//! | `session/` | The server's side of a connection |
//! | `filter.rs` | Which events a stream gets |
//! | [`texts`] | The error messages and other strings that clients act on |
//! | `client.rs` | The client's side, which `serf`'s commands use |

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation
)]

use std::net::{IpAddr, SocketAddr};

mod client;
mod codec;
mod commands;
mod filter;
mod run;
mod session;
#[cfg(test)]
mod tests;
pub mod texts;

pub use client::{Client, Incoming};
pub use commands::{Body, Request};
pub use filter::StreamFilter;
pub use run::{Inherited, RunRecord, RunRequest, RunSelection};
pub use session::{CloseReason, Dropped, Refusal, Session, SessionAction};

/// The only protocol version.
pub const VERSION: i32 = 1;

/// Maximum number of records queued for one stream or monitor, not counting user events. Newer ones
/// are dropped (rpc.md 6.2).
pub const RECORDS_MAX: usize = 512;
/// Maximum bytes of stream and monitor records queued for one client. The last record may exceed
/// it.
pub const RECORD_BYTES_MAX: usize = 8 << 20;
/// New user events are dropped once this many bytes of stream and monitor records are queued, which
/// leaves the rest of `RECORD_BYTES_MAX` for other records. It is more than the 4 MiB of past user
/// events that a member stores (`EVENTS_KEPT_BYTES_MAX` in the core).
pub const USER_RECORD_BYTES_MAX: usize = 5 << 20;
/// Maximum bytes of one header or body, and of requests that wait behind an unanswered one.
/// The largest response to a query fits.
pub const REQUEST_BYTES_MAX: usize = villein_core::limits::RESPONSE_BYTES_MAX + 1_024;
/// Maximum bytes of queued replies before the next request is read. The last reply may exceed it.
pub const REPLY_BYTES_MAX: usize = 1 << 16;
/// Maximum bytes of query records queued for one client. Beyond it, acks and responses are dropped,
/// but not the last record of a query. It has room for the large responses that are being fetched
/// when the agent pauses a query.
pub const QUERY_RECORD_BYTES_MAX: usize = 10 << 20;
/// Maximum number of streams per connection.
pub const SUBSCRIPTIONS_MAX: usize = 1_024;
/// Maximum length of a stream's filter, in bytes.
pub const FILTER_BYTES_MAX: usize = 16 << 10;
/// Maximum number of different event kinds in a stream's filter.
pub const FILTER_KINDS_MAX: usize = 256;

/// A key operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOperation {
    /// Adds a key.
    Install,
    /// Makes a key the primary one.
    Use,
    /// Removes a key.
    Remove,
    /// Lists the keys.
    List,
    /// Lists the keys of each member. Only our agents support this command.
    Status,
}

impl KeyOperation {
    const ALL: [Self; 5] = [
        Self::Install,
        Self::Use,
        Self::Remove,
        Self::List,
        Self::Status,
    ];

    /// Returns `true` if the operation changes nothing and therefore has no key.
    pub const fn is_question(self) -> bool {
        matches!(self, Self::List | Self::Status)
    }

    /// Returns the name of the command on the wire.
    const fn command(self) -> &'static str {
        match self {
            Self::Install => "install-key",
            Self::Use => "use-key",
            Self::Remove => "remove-key",
            Self::List => "list-keys",
            Self::Status => "key-status",
        }
    }
}

/// The parameters of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    /// Names of the members to ask; empty for all.
    pub filter_nodes: Vec<Vec<u8>>,
    /// Patterns by tag.
    pub filter_tags: Pairs,
    /// Set if acks are requested.
    pub request_ack: bool,
    /// Number of other members that also relay each response.
    pub relay_factor: u8,
    /// Timeout in nanoseconds; 0 for the default.
    pub timeout: i64,
    /// Its name.
    pub name: Vec<u8>,
    /// Its payload.
    pub payload: Option<Vec<u8>>,
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq)]
pub struct Reply {
    /// The error text; empty on success.
    pub error: Vec<u8>,
    /// The body. Some commands have one even after an error (rpc.md 6).
    pub body: Body,
}

impl Reply {
    /// Creates a successful reply without a body.
    pub const fn ok() -> Self {
        Self::with(Body::None)
    }

    /// Creates a successful reply with a body.
    pub const fn with(body: Body) -> Self {
        Self {
            error: Vec::new(),
            body,
        }
    }

    /// Creates an error reply, with the empty body that `request` requires after an error.
    pub fn error(request: &Request, text: impl Into<Vec<u8>>) -> Self {
        Self {
            error: text.into(),
            body: Body::after_error(request),
        }
    }
}

/// The reply to [`Request::Why`]. It has the fields of [`Diagnosis`](villein_core::Diagnosis).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WhyReport {
    /// Number of members that were tested.
    pub asked: u64,
    /// Number of members that sent their own results.
    pub answered: u64,
    /// The faults, worst first.
    pub findings: Vec<WhyFinding>,
    /// Sentences about what could not be tested.
    pub notes: Vec<Vec<u8>>,
    /// Sentences about the member that the request named.
    pub evidence: Vec<Vec<u8>>,
    /// Each member with the results of its pings.
    pub matrix: Vec<(Vec<u8>, Vec<Vec<u8>>)>,
}

/// One fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WhyFinding {
    /// The name of its cause.
    pub cause: Vec<u8>,
    /// The member to look at.
    pub member: Vec<u8>,
    /// The other members that it concerns.
    pub with: Vec<Vec<u8>>,
    /// The time of its first sign, as in RFC 3339.
    pub since: Vec<u8>,
    /// The fault and its remedy.
    pub text: Vec<u8>,
    /// Sentences about the member.
    pub evidence: Vec<Vec<u8>>,
}

/// Pairs of text, in the order received.
pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Statistics: sections by name, each with its entries, all as text.
pub type Stats = Vec<(Vec<u8>, Pairs)>;

/// A member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub name: Vec<u8>,
    /// Its address: 4 or 16 bytes.
    pub addr: Vec<u8>,
    /// Its port.
    pub port: u16,
    /// Its tags.
    pub tags: Pairs,
    /// The status: alive, leaving, left, failed or none.
    pub status: Vec<u8>,
    /// Memberlist protocol versions: minimum, maximum, in use.
    pub protocol: [u8; 3],
    /// Serf protocol versions: minimum, maximum, in use.
    pub delegate: [u8; 3],
    /// The best encoding that the member supports, by name. `None` if it was not requested or is
    /// not known.
    pub encoding: Option<Vec<u8>>,
    /// Time and reason of its last failure. Only sent if `encodings` was requested and the member
    /// has failed before.
    pub failure: Option<Vec<u8>>,
    /// `None` if they were not requested, or if the agent is older than 0.2.2.
    pub details: Option<Details>,
}

/// What `serf status` shows of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Details {
    /// For how many nanoseconds it has had its status, if that is known.
    pub age: Option<u64>,
    /// When that status began, in seconds since 1970. Unlike a time that a client computes from
    /// `age`, it does not vary with the delay of the reply. `None` before 0.2.3.
    pub since: Option<u64>,
    /// Its Villein version, or `<0.2.2` for an older one, or `serf` for HashiCorp's Serf. Empty if
    /// unknown.
    pub release: Vec<u8>,
    /// Why it has failed. Empty if it has not, or if that is unknown.
    pub reason: Vec<u8>,
    /// Set if it is alive, but has missed a probe.
    pub is_suspected: bool,
    /// Set if asking the member for its release may bring a newer result. To ask, a client lists it
    /// in the `details` of another `members-filtered` request.
    pub is_pending: bool,
}

impl Member {
    /// Returns the IP address, unless its length is invalid. Like Go, treats an IPv4-mapped IPv6
    /// address as IPv4.
    pub fn ip(&self) -> Option<IpAddr> {
        match <[u8; 4]>::try_from(&self.addr[..]) {
            Ok(v4) => Some(v4.into()),
            Err(_) => Some(IpAddr::from(<[u8; 16]>::try_from(&self.addr[..]).ok()?).to_canonical()),
        }
    }

    /// Returns the address as `ip:port` or `[v6]:port`.
    pub fn address(&self) -> String {
        match self.ip() {
            Some(ip) => SocketAddr::new(ip, self.port).to_string(),
            None if self.addr.is_empty() => format!(":{}", self.port),
            None => {
                let digits: String = self.addr.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("?{digits}:{}", self.port)
            }
        }
    }
}

/// Result of a key operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyReport {
    /// Messages by node.
    pub messages: Pairs,
    /// Number of nodes that have each key. `None` if no keys were requested.
    pub keys: Option<Vec<(Vec<u8>, u64)>>,
    /// Number of nodes that were asked.
    pub nodes: u64,
    /// Number of nodes that failed.
    pub errors: u64,
    /// Number of nodes that responded.
    pub responses: u64,
    /// The keys of each node, primary first; `None` for a node that did not respond. Only
    /// [`KeyOperation::Status`] sets this field.
    pub rings: Option<Rings>,
}

/// Nodes with their keys in base64.
pub type Rings = Vec<(Vec<u8>, Option<Vec<Vec<u8>>>)>;

/// A network coordinate.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Coordinate {
    /// Adjustment, in seconds.
    pub adjustment: f64,
    /// Error, without unit.
    pub error: f64,
    /// Height, in seconds.
    pub height: f64,
    /// Position, in seconds.
    pub vec: Vec<f64>,
}

/// An event for the subscribers of streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamEvent {
    /// Members changed.
    Members {
        /// What has happened to them.
        kind: villein_core::MemberEventKind,
        /// The members.
        members: Vec<Member>,
    },
    /// A user event.
    User {
        /// Its Lamport time.
        ltime: u64,
        /// Its name.
        name: Vec<u8>,
        /// Its payload.
        payload: Option<Vec<u8>>,
        /// Set if receivers may coalesce it.
        coalesce: bool,
    },
    /// A query.
    Query {
        /// Its Lamport time.
        ltime: u64,
        /// Its name.
        name: Vec<u8>,
        /// Its payload.
        payload: Option<Vec<u8>>,
    },
    /// A gap in the stream, for a client whose filter has the kind `missed`.
    Missed {
        /// A lower bound for the number of missing records.
        count: u64,
        /// Why they are missing.
        reason: GapReason,
    },
}

/// Why a stream has a gap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GapReason {
    /// The client did not read its records in time.
    SlowClient,
    /// The agent itself has never received the user events.
    NotReceived,
}

impl GapReason {
    const fn name(self) -> &'static str {
        match self {
            Self::SlowClient => "slow-client",
            Self::NotReceived => "not-received",
        }
    }
}

/// A record of a running query, for the client that sent it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryRecord {
    /// A node received the query.
    Ack {
        /// The node's name.
        from: Vec<u8>,
    },
    /// A node responded.
    Response {
        /// The node's name.
        from: Vec<u8>,
        /// The payload of the response.
        payload: Option<Vec<u8>>,
    },
    /// The query has ended.
    Done,
}
