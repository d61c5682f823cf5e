//! Events that a node emits for its users.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::api::contact::Contact;
use crate::api::missed::Missed;
use crate::base::go::quoted::GoQuoted;
use crate::base::lamport::LamportTime;
use crate::base::types::{GossipAddr, Meta, Name, QueryId, Tags, Versions};
pub use crate::wire::UserEvent;
use crate::wire::tags;

/// An event in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Event {
    /// The status of members has changed. Coalesced events contain several members.
    Members {
        /// The kind of change.
        kind: MemberEventKind,
        /// The members, sorted by name if there are several.
        members: Vec<MemberInfo>,
    },
    /// A user event from any member.
    User(UserEvent),
    /// A query that can be answered with [`Command::Respond`](crate::Command::Respond).
    Query(QueryEvent),
    /// The node must not continue. The driver must stop it.
    Shutdown(ShutdownReason),
    /// User events were lost. There is at most one such event per second and kind of loss.
    Missed(Missed),
    /// [`Node::contact`](crate::Node::contact) has changed to this state.
    Contact(Contact),
    /// Other members had declared this node failed, and may have acted on that.
    DeclaredFailed,
    /// A member that had failed before this node joined has left or was pruned, and is no longer listed.
    /// It has no reap event, because it had no join event.
    InheritedReaped(MemberInfo),
}

/// The identity of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueryKey {
    /// Its Lamport time on the query clock.
    pub ltime: LamportTime,
    /// Its random id.
    pub id: QueryId,
}

/// A query that can be answered.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryEvent {
    /// The identity that a response must contain.
    pub key: QueryKey,
    /// The name of the member that asks. Empty if it runs a release of Serf that does not send it.
    pub from: Name,
    /// The query's name.
    pub name: Box<[u8]>,
    /// The payload.
    pub payload: Box<[u8]>,
}

impl fmt::Debug for QueryEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueryEvent")
            .field("key", &self.key)
            .field("from", &self.from)
            .field("name", &GoQuoted(&self.name))
            .field("payload", &GoQuoted(&self.payload))
            .finish()
    }
}

/// The reason why the driver must stop the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownReason {
    /// The maximum number of retry-join attempts has been reached.
    RetryJoinExhausted,
    /// Another node has the same name, and most members assign the name to it.
    NameConflict,
}

/// A change of a member's status. Coalesced events are emitted in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberEventKind {
    /// The member joined or came back.
    Join,
    /// The member left or was forced to leave.
    Leave,
    /// The member failed.
    Failed,
    /// The member's address, tags or versions changed.
    Update,
    /// The member was forgotten.
    Reap,
}

/// Displays the event's name as used by handlers and RPC clients.
impl fmt::Display for MemberEventKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Join => "member-join",
            Self::Leave => "member-leave",
            Self::Failed => "member-failed",
            Self::Update => "member-update",
            Self::Reap => "member-reap",
        })
    }
}

/// A member's status in Serf.
// See protocol.md 2.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// Unknown to Serf.
    None,
    /// Active.
    Alive,
    /// About to leave.
    Leaving,
    /// Left on purpose.
    Left,
    /// Gone without a leave.
    Failed,
}

impl Status {
    /// Returns the word of [`fmt::Display`], which is also the status in the RPC.
    #[doc(hidden)]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A member as shown in events and listings.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The name.
    pub name: Name,
    /// The gossip address, in its original byte form.
    pub addr: GossipAddr,
    /// The metadata, which contains the tags. It is not decoded, because decoded tags take up to 40
    /// times as much memory and an event can contain thousands of members.
    pub meta: Meta,
    /// The status.
    pub status: Status,
    /// The protocol version bytes.
    pub versions: Versions,
}

impl fmt::Debug for MemberInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tags = self.tags();
        let text = |bytes| String::from_utf8_lossy(bytes);
        let tags = BTreeMap::from_iter(tags.iter().map(|(key, value)| (text(key), text(value))));
        f.debug_struct("MemberInfo")
            .field("name", &self.name)
            .field("addr", &self.addr)
            .field("tags", &tags)
            .field("status", &self.status)
            .field("versions", &self.versions)
            .finish()
    }
}

impl MemberInfo {
    /// Decodes the tags from the metadata.
    pub fn tags(&self) -> Tags {
        tags::decode(&self.meta)
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;

    #[test]
    fn debug_shows_bytes_as_text() {
        let event = UserEvent {
            ltime: LamportTime(1),
            name: (*b"deploy").into(),
            payload: (*b"v\xff").into(),
            coalesce: false,
        };
        assert!(format!("{event:?}").contains(r#"name: "deploy", payload: "v\xff""#));
        let member = MemberInfo {
            name: "a".into(),
            addr: core::net::SocketAddr::from(([10, 0, 0, 1], 7946)).into(),
            meta: Meta::new(b"\xff\x81\xa4role\xa3web"),
            status: Status::Alive,
            versions: Versions::default(),
        };
        assert!(format!("{member:?}").contains(r#"tags: {"role": "web"}"#));
    }
}
