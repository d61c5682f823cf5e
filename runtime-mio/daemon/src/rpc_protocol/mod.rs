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
//! | `structures.rs` | The structures in them |
//! | `mod.rs` | The records, and the limits of a connection |
//! | `run.rs` | The records of the command `run`, and its conversions |
//! | `codec.rs` | Headers, records and single values in MessagePack |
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

mod client;
mod codec;
mod commands;
mod filter;
mod run;
mod session;
mod structures;
#[cfg(test)]
mod tests;
pub mod texts;

pub use client::{Client, Incoming};
pub use commands::{Body, Request};
pub use filter::StreamFilter;
pub use run::RunRecord;
pub use session::{CloseReason, Dropped, Refusal, Session, SessionAction};
pub use structures::*;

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
pub const REQUEST_BYTES_MAX: usize = villein_core::internal::limits::RESPONSE_BYTES_MAX + 1_024;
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

/// Pairs of text, in the order received.
pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Statistics: sections by name, each with its entries, all as text.
pub type Stats = Vec<(Vec<u8>, Pairs)>;

/// Nodes with their keys in base64.
pub type Rings = Vec<(Vec<u8>, Option<Vec<Vec<u8>>>)>;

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
