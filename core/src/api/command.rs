//! Commands to a node and their replies.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::StreamError;
use crate::api::run::{Run, RunUpdate};
use crate::api::why::Diagnosis;
use crate::base::go::quoted::GoQuoted;
use crate::base::types::{JoinTarget, Name, Tags};
use crate::wire::tags::TagCosts;
use crate::wire::{Filter, says_no_key};

/// A command to a node, such as a join or a user event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Contacts the targets in order and exchanges state with every address of each.
    Join {
        /// The nodes to contact.
        targets: Vec<JoinTarget>,
        /// Whether past user events of the cluster are delivered too.
        replay: bool,
    },
    /// Leaves the cluster gracefully. If user events wait for the join, the leave does too. The node keeps
    /// responding until it is dropped.
    Leave,
    /// Joins again after a leave, in the same process.
    // See U-15.
    Rejoin,
    /// Changes a failed member to one that has left.
    ForceLeave {
        /// The member's name. An unknown name is not an error.
        node: Name,
        /// Whether all members forget the member, too.
        prune: bool,
    },
    /// Sends a user event to all members.
    UserEvent {
        /// The event's name.
        name: Box<[u8]>,
        /// The payload. Name and payload together are limited by the configuration.
        payload: Box<[u8]>,
        /// Whether receivers may coalesce events with the same name.
        coalesce: bool,
    },
    /// Sends a query.
    Query(Box<Question>),
    /// Responds to a query that was emitted as [`Event::Query`](crate::Event::Query).
    Respond {
        /// The query.
        query: QueryKey,
        /// The payload of the response.
        payload: Box<[u8]>,
    },
    /// Changes the node's tags. Deletions are applied first.
    SetTags {
        /// The tags to set.
        set: Tags,
        /// The tags to delete. Missing ones are not an error.
        delete: Vec<Vec<u8>>,
    },
    /// Replaces all of the node's tags.
    ReplaceTags(Tags),
    /// Changes or lists the encryption keys of all members.
    Key(KeyRequest),
    /// Prepares the end of the process without a leave, or after one. The node first waits for its join if
    /// user events do, and sends its accepted events for up to 2 seconds. Then it announces the stop, so that
    /// it has the full suspicion timeout to return, even if its host refuses connections.
    ///
    /// After the reply, perform the remaining outputs, wait for the pending writes, and exit.
    Stop,
    /// Lets the members test their links, and finds the causes of faults: all, or those of the
    /// member with this name or IP address. It takes 5 to 12 seconds.
    Why(Option<Name>),
    /// Joins agents that the program has discovered by itself, and replies like [`Self::Join`]. It skips no
    /// user events once the node is in contact with its cluster.
    JoinDiscovered(Vec<JoinTarget>),
    /// Starts a run. Each step of its progress is a [`Reply::Run`].
    Run(Box<Run>),
    /// Pings up to 32 members directly, over UDP and then over TCP. Further names are ignored.
    Ping(Vec<Name>),
    /// Asks up to 2,000 members for their release, for [`Node::details`](crate::Node::details). The reply
    /// comes when they have answered or failed to, after 5 seconds at the latest.
    FindReleases(Vec<Name>),
}

/// The parameters of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    /// The query's name. Names with the prefix `_serf_` are reserved for internal queries.
    pub name: Box<[u8]>,
    /// The payload.
    pub payload: Box<[u8]>,
    /// Selects the members that are asked. Every filter must match.
    pub filters: Vec<Filter>,
    /// Whether the members acknowledge receipt immediately.
    pub ack: bool,
    /// Number of other members through which each ack and response is sent in addition.
    pub relay_factor: u8,
    /// Time during which responses are accepted. `None` derives it from the cluster size.
    // See protocol.md 2.8.
    pub timeout: Option<Duration>,
}

/// An operation on the keys of all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyRequest {
    /// Adds a key to the keyring.
    Install(Box<[u8]>),
    /// Makes a key of the keyring the primary one, which encrypts.
    Use(Box<[u8]>),
    /// Removes a key from the keyring.
    Remove(Box<[u8]>),
    /// Lists the keys.
    List,
    /// Lists the keys of each member. The members receive the same query as for `List`.
    Status,
}

/// A reply to a command. Each command gets one for which [`Reply::is_last`] holds.
///
/// Other replies can precede it. A query has a [`Reply::QueryStarted`], and then its acks and responses.
/// A run has its progress, and a user event may have a [`Reply::EventHeld`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The join has finished.
    Joined {
        /// Number of addresses that were contacted.
        contacted: u32,
        /// The errors. The join has only failed if no address was contacted.
        errors: Vec<JoinError>,
    },
    /// The node has left.
    Left,
    /// The node has joined again.
    Rejoined,
    /// The force-leave has been sent. An unknown name and a live member get the same reply.
    ForceLeft,
    /// The event has been sent.
    EventSent,
    /// The query has been sent.
    QueryStarted,
    /// A member has acknowledged the query.
    QueryAck {
        /// The member. Each is reported at most once.
        from: Name,
    },
    /// A member has responded to the query.
    QueryResponse {
        /// The member. Each is reported at most once.
        from: Name,
        /// The payload of the response.
        payload: Box<[u8]>,
    },
    /// The query has ended. No more acks or responses follow.
    QueryDone,
    /// The response has been sent.
    Responded,
    /// The tags have been changed. The change has been broadcast, or the broadcast has timed out.
    /// With a tags file, this reply precedes the broadcast if too many commands are waiting.
    TagsSet,
    /// The result of a key operation.
    Keys(Box<KeyOutcome>),
    /// The command has failed.
    Failed(CommandError),
    /// The stop has been announced.
    Stopping,
    /// The diagnosis has ended.
    Why(Box<Diagnosis>),
    /// The user event waits for the join, until at most 5 seconds after the node's start. Before that join,
    /// it would get a Lamport time that members skip as outdated. The node will send it even if it has to
    /// leave or stop first, so a driver may confirm it to a client that cannot wait. The last reply follows
    /// as usual.
    EventHeld,
    /// The progress of a run.
    Run(RunUpdate),
    /// These members have answered the ping.
    Pinged(Vec<Name>),
    /// The members have been asked for their release.
    ReleasesFound,
}

impl Reply {
    /// Returns `false` if further replies to the same command follow.
    pub const fn is_last(&self) -> bool {
        match self {
            Self::QueryStarted
            | Self::QueryAck { .. }
            | Self::QueryResponse { .. }
            | Self::EventHeld => false,
            Self::Run(update) => update.is_last(),
            Self::Joined { .. }
            | Self::Left
            | Self::Rejoined
            | Self::ForceLeft
            | Self::EventSent
            | Self::QueryDone
            | Self::Responded
            | Self::TagsSet
            | Self::Keys(_)
            | Self::Failed(_)
            | Self::Stopping
            | Self::Why(_)
            | Self::Pinged(_)
            | Self::ReleasesFound => true,
        }
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The derived form, except that a payload is text.
        match self {
            Self::Joined { contacted, errors } => f
                .debug_struct("Joined")
                .field("contacted", contacted)
                .field("errors", errors)
                .finish(),
            Self::QueryAck { from } => f.debug_struct("QueryAck").field("from", from).finish(),
            Self::QueryResponse { from, payload } => f
                .debug_struct("QueryResponse")
                .field("from", from)
                .field("payload", &GoQuoted(payload))
                .finish(),
            Self::Keys(it) => f.debug_tuple("Keys").field(it).finish(),
            Self::Failed(it) => f.debug_tuple("Failed").field(it).finish(),
            Self::Why(it) => f.debug_tuple("Why").field(it).finish(),
            Self::Left => f.write_str("Left"),
            Self::Rejoined => f.write_str("Rejoined"),
            Self::ForceLeft => f.write_str("ForceLeft"),
            Self::EventSent => f.write_str("EventSent"),
            Self::QueryStarted => f.write_str("QueryStarted"),
            Self::QueryDone => f.write_str("QueryDone"),
            Self::Responded => f.write_str("Responded"),
            Self::TagsSet => f.write_str("TagsSet"),
            Self::Run(it) => f.debug_tuple("Run").field(it).finish(),
            Self::Pinged(it) => f.debug_tuple("Pinged").field(it).finish(),
            Self::EventHeld => f.write_str("EventHeld"),
            Self::ReleasesFound => f.write_str("ReleasesFound"),
            Self::Stopping => f.write_str("Stopping"),
        }
    }
}

/// The result of a key operation on all members. It is a success only if it
/// succeeded on every member.
// See protocol.md 2.9.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOutcome {
    /// Number of members when the operation started.
    pub nodes: u32,
    /// Number of members that responded.
    pub responses: u32,
    /// Number of members that reported a failure.
    pub errors: u32,
    /// The messages of the members.
    pub messages: BTreeMap<Name, String>,
    /// Number of members that have each key, in base64.
    pub keys: BTreeMap<String, u32>,
    /// Number of members whose primary key is each key, in base64.
    pub primaries: BTreeMap<String, u32>,
    /// The members that did not respond.
    pub missing: Vec<Name>,
    /// The keys of each member that responded, in base64, primary first. Only filled for a status.
    pub rings: BTreeMap<Name, Vec<String>>,
}

impl KeyOutcome {
    /// Returns upstream's error text, or `None` if the operation succeeded.
    pub fn error(&self) -> Option<String> {
        if self.errors > 0 {
            return Some(alloc::format!(
                "{}/{} nodes reported failure",
                self.errors,
                self.nodes
            ));
        }
        (self.responses != self.nodes)
            .then(|| alloc::format!("{}/{} nodes reported success", self.responses, self.nodes))
    }
}

/// The reason why a join target was not contacted. `Display` writes upstream's line.
// See rpc.md 5.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum JoinError {
    /// The name could not be resolved.
    #[error("Failed to resolve {target}: {reason}")]
    Resolve {
        /// The target as written.
        target: String,
        /// The error text of the resolver or the parser.
        reason: String,
    },
    /// The exchange with the address failed.
    #[error("Failed to join {host}: {reason}")]
    Contact {
        /// The IP address without its port.
        host: String,
        /// The cause.
        reason: ExchangeError,
    },
}

impl ExchangeError {
    /// Returns `true` if the peer has other keys or another label.
    pub fn shows_other_key(&self) -> bool {
        matches!(self, Self::Wire(error) if error.is_of_other_cluster())
            || matches!(self, Self::Remote(text) if says_no_key(text))
    }
}

/// Displays join errors in upstream's form: a heading, one indented line for each error, and two
/// line breaks.
pub struct JoinErrors<'a>(pub &'a [JoinError]);

impl JoinErrors<'_> {
    /// Returns `true` if displayed errors say that a peer has closed its stream without an answer.
    /// An RPC client gets only their text.
    pub fn has_closed_stream(text: &str) -> bool {
        let ending = alloc::format!(": {}", StreamError::Closed);
        text.lines().any(|line| line.ends_with(&ending))
    }
}

impl fmt::Display for JoinErrors<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.0.len() == 1 { "" } else { "s" };
        write!(f, "{} error{plural} occurred:", self.0.len())?;
        for error in self.0 {
            write!(f, "\n\t* {error}")?;
        }
        f.write_str("\n\n")
    }
}

/// The reason why an exchange over a stream failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ExchangeError {
    /// The connection could not be opened.
    #[error("dial tcp {to}: {error}")]
    Dial {
        /// The address.
        #[serde(with = "crate::base::types::socket_addr")]
        to: core::net::SocketAddr,
        /// The cause.
        error: StreamError,
    },
    /// The stream failed.
    #[error("{0}")]
    Stream(StreamError),
    /// The stream failed, and this agent only supports the native encoding.
    #[error(
        "{0} (this agent speaks only native, -wire=native; the peer may speak only memberlist)"
    )]
    Unread(StreamError),
    /// The exchange timed out.
    #[error("i/o timeout")]
    TimedOut,
    /// The received data could not be decrypted or decoded.
    #[error("{0}")]
    Wire(crate::wire::WireError),
    /// The peer refused with this error text.
    #[error("remote error: {value}", value = one_line(.0))]
    Remote(String),
    /// The peer uses protocol versions that we do not support.
    #[error(
        "Node '{}' speaks protocol versions that are incompatible with ours",
        one_line(node)
    )]
    Incompatible {
        /// The peer's name.
        node: Name,
    },
    /// Too many streams are open.
    #[error("too many streams are open")]
    Busy,
}

/// Escapes line breaks in text that a peer has chosen, so that it cannot forge a line.
fn one_line(text: &impl ToString) -> String {
    text.to_string().replace('\n', "\\n")
}

/// The reason why a command failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandError {
    /// The node is leaving or has left.
    #[error("Serf can't Join after Leave or Shutdown")]
    NotAlive,
    /// A leave is under way.
    #[error("Leave already in progress")]
    LeaveInProgress,
    /// The node has not left, so it cannot rejoin.
    #[error("the node has not left")]
    NotLeft,
    /// A force-leave was not broadcast in time.
    #[error("timed out broadcasting node removal")]
    ForceLeaveTimedOut,
    /// Too many commands of this kind are waiting.
    #[error("too many commands are waiting")]
    Busy,
    /// Name and payload of the user event are too long.
    #[error("user event exceeds configured limit of {limit} bytes before encoding")]
    EventTooLong {
        /// The limit of the configuration.
        limit: usize,
    },
    /// The encoded user event is too long.
    #[error("encoded user event exceeds configured limit of {limit} bytes after encoding")]
    EncodedEventTooLong {
        /// The limit of the configuration.
        limit: usize,
    },
    /// The encoded query is too long.
    #[error("query exceeds limit of {limit} bytes")]
    QueryTooLong {
        /// The limit of the configuration.
        limit: usize,
    },
    /// The name is reserved for internal queries.
    #[error("Queries cannot contain the '_serf_' prefix")]
    ReservedQuery,
    /// The node's Serf protocol version does not support the command.
    #[error("Feature not supported")]
    Unsupported,
    /// The query is unknown or has expired.
    #[error("No pending queries matching ID")]
    UnknownQuery,
    /// The query has already been responded to.
    #[error("response already sent")]
    AlreadyResponded {
        /// Whether it has also expired.
        is_over: bool,
    },
    /// The query has expired.
    #[error("response is past the deadline")]
    PastDeadline,
    /// The encoded response is too long.
    #[error("response exceeds limit of {limit} bytes")]
    ResponseTooLong {
        /// The limit of the configuration.
        limit: usize,
    },
    /// The encoded tags are too long.
    #[error("{0}")]
    TagsTooLong(TagCosts),
    /// A record could not be stored. Contains the cause.
    #[error("{0}")]
    NotKept(String),
    /// A stop has replaced a leave that was still waiting for the join.
    #[error("the agent stops without a leave")]
    Stopping,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_stream_is_read_back_from_join_errors() {
        for (error, is_closed) in [(StreamError::Closed, true), (StreamError::Reset, false)] {
            let errors = [JoinError::Contact {
                host: "10.0.0.1".into(),
                reason: ExchangeError::Stream(error),
            }];
            let text = JoinErrors(&errors).to_string();
            assert_eq!(JoinErrors::has_closed_stream(&text), is_closed, "{text}");
        }
    }
}
