//! The events and members that a program sees.
//!
//! These types mirror those of the core, with strings where the core has bytes. `readers.rs` delivers
//! them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::net::SocketAddr;

use villein_core::diagnosis::SwimState;
use villein_core::{
    Command, Contact, MemberInfo, MemberView, QueryEvent, QueryKey, Status as CoreStatus,
};

use crate::agent::feed::Pending;
use crate::agent::request::request_or_warn_if_too_long;
use crate::driver::controls::Controls;

/// An event of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize),
    serde(rename_all = "snake_case")
)]
#[non_exhaustive]
pub enum Event {
    /// A member has joined or come back. Also sent for each member that is alive when the feed
    /// begins.
    Joined(Member),
    /// A member has left on purpose.
    Left(Member),
    /// A member does not respond any more. A process that restarts within two seconds is not
    /// reported.
    Failed(Member),
    /// A member has changed its tags or its address.
    Updated(Member),
    /// A member that had failed or left is forgotten.
    Forgotten(Member),
    /// A member has sent an event with [`Agent::event`](crate::Agent::event) or `serf event`.
    User(UserEvent),
    /// A member has sent a query with [`Agent::query`](crate::Agent::query) or `serf query`.
    Query(Query),
    /// Another member has the same name, and most members know that one by it. So this agent ends,
    /// some seconds after it has joined. Later requests fail with
    /// [`Error::Ended`](crate::Error::Ended).
    NameTaken,
    /// This number of events was dropped, because too many were waiting. User events, queries and
    /// member events each have room for 4,096, so a flood of one kind does not displace the others.
    /// User events have room for at least 4 MiB, with 128 bytes added for each.
    /// [`Agent::members`](crate::Agent::members) and [`Agent::contact`](crate::Agent::contact) have
    /// the current state. Member events that follow can be older than that, and lead to the same
    /// state.
    Lost(u64),
    /// User events never reached this agent, and it could not fetch them. The other members
    /// keep the events of the last 10 minutes, up to 4 MiB.
    Missed(Missed),
    /// [`Agent::contact`](crate::Agent::contact) has changed to this state. A feed does not begin
    /// with the current one.
    Contact(Contact),
    /// Other members had declared this one failed, because it was cut off or its process was
    /// stalled. They may have taken over its work meanwhile. The event arrives when this member is
    /// back. After a partition, each side can get it, unless the other side was a single member.
    /// If all other members run HashiCorp's Serf, it can be missing.
    DeclaredFailed,
}

/// User events that this agent has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Missed {
    /// Their number. It can be higher if several members have sent events at the same time.
    pub count: u64,
    /// The Lamport time of the oldest one, as the log of an agent shows it.
    pub first: u64,
    /// The Lamport time of the newest one.
    pub last: u64,
}

/// A member of the cluster. Its equality and its hash ignore [suspicion](Self::is_suspected).
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct Member {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// The address at which it receives gossip.
    pub addr: SocketAddr,
    /// Its tags, which it sets itself. Invalid UTF-8 is replaced, except in [`Member::tag_bytes`].
    pub tags: BTreeMap<String, String>,
    /// Its state.
    pub status: Status,
    #[cfg_attr(feature = "serde", serde(default))]
    is_suspected: bool,
    /// The tags whose key or value is not UTF-8.
    #[cfg_attr(feature = "serde", serde(skip))]
    binary_tags: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl Member {
    /// Returns the fields that are compared and hashed.
    fn compared(&self) -> impl Eq + Hash {
        let Self {
            name,
            addr,
            tags,
            status,
            is_suspected: _,
            binary_tags,
        } = self;
        (name, addr, tags, status, binary_tags)
    }
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.compared() == other.compared()
    }
}

impl Eq for Member {}

impl Hash for Member {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.compared().hash(state);
    }
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "lowercase")
)]
#[non_exhaustive]
pub enum Status {
    /// It responds.
    Alive,
    /// It is about to leave.
    Leaving,
    /// It has left on purpose.
    Left,
    /// It does not respond.
    Failed,
}

impl fmt::Display for Status {
    /// Writes the word that `serf members` shows.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Alive => "alive",
            Self::Leaving => "leaving",
            Self::Left => "left",
            Self::Failed => "failed",
        })
    }
}

/// An event that a member has sent to all others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct UserEvent {
    /// Its name.
    pub name: String,
    /// Its content.
    pub payload: Vec<u8>,
}

/// A query from a member, which waits for answers.
#[derive(Clone)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct Query {
    /// The name of the member that asks. Empty if that runs an old release of Serf.
    pub from: String,
    /// Its name.
    pub name: String,
    /// Its content.
    pub payload: Vec<u8>,
    #[cfg_attr(feature = "serde", serde(skip))]
    key: QueryKey,
    #[cfg_attr(feature = "serde", serde(skip))]
    controls: Controls,
}

impl PartialEq for Query {
    fn eq(&self, other: &Self) -> bool {
        (self.key, &self.from, &self.name, &self.payload)
            == (other.key, &other.from, &other.name, &other.payload)
    }
}

impl Eq for Query {}

impl fmt::Debug for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Query")
            .field("from", &self.from)
            .field("name", &self.name)
            .field("payload", &self.payload)
            .finish_non_exhaustive()
    }
}

impl UserEvent {
    /// Returns the content as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.payload)
    }
}

impl Query {
    pub(super) fn of(query: &QueryEvent, controls: &Controls) -> Self {
        Self {
            from: text(query.from.as_bytes()),
            name: text(&query.name),
            payload: query.payload.to_vec(),
            key: query.key,
            controls: controls.clone(),
        }
    }

    /// Returns the content as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.payload)
    }

    /// Sends an answer. One that is too late is dropped, and one that is too long is dropped with a
    /// warning in the log. [`Query::try_answer`] reports both.
    pub fn answer(&self, payload: impl AsRef<[u8]>) {
        drop(self.try_answer(payload));
    }

    /// Sends an answer. The result is an error if the answer is too late, too long, or not the
    /// first one.
    pub fn try_answer(&self, payload: impl AsRef<[u8]>) -> Pending<()> {
        let command = Command::Respond {
            query: self.key,
            payload: payload.as_ref().into(),
        };
        request_or_warn_if_too_long(
            &self.controls,
            command,
            "the answer to query",
            self.name.clone(),
        )
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Member {
    /// Creates a member that is alive and has no tags, for the unit tests of your own functions.
    ///
    /// ```
    /// let mut member = villein::Member::new("web-1", ([10, 0, 0, 1], 7946).into());
    /// member.tags.insert("role".into(), "web".into());
    /// member.status = villein::Status::Failed;
    /// ```
    pub fn new(name: impl Into<String>, addr: SocketAddr) -> Self {
        Self {
            name: name.into(),
            addr,
            tags: BTreeMap::new(),
            status: Status::Alive,
            is_suspected: false,
            binary_tags: BTreeMap::new(),
        }
    }

    /// Returns the value of a tag exactly as the member has set it.
    pub fn tag_bytes(&self, key: impl AsRef<[u8]>) -> Option<&[u8]> {
        let key = key.as_ref();
        match self.binary_tags.get(key) {
            Some(value) => Some(value),
            None => Some(self.tags.get(str::from_utf8(key).ok()?)?.as_bytes()),
        }
    }

    /// Returns `true` if the member responds and is not about to leave.
    pub fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }

    /// Returns `true` if the member has missed a probe, and is reported as failed unless it responds
    /// soon. It [is alive](Self::is_alive) until then. No event reports a suspicion, but
    /// [`Agent::watch_members`](crate::Agent::watch_members) does.
    pub const fn is_suspected(&self) -> bool {
        self.is_suspected
    }

    /// Sets the result of [`Member::is_suspected`] for this value, as a unit test needs.
    pub const fn set_suspected(&mut self, is_suspected: bool) {
        self.is_suspected = is_suspected;
    }

    /// Converts an entry of the core's member list.
    pub(super) fn listed(member: &MemberView) -> Self {
        Self {
            is_suspected: is_suspected(member),
            ..Self::of(&member.info)
        }
    }

    /// Converts the member of an event.
    pub(super) fn of(info: &MemberInfo) -> Self {
        let mut raw = info.tags();
        let tags = raw.iter().map(|(key, value)| (text(key), text(value)));
        let tags = tags.collect();
        raw.retain(|key, value| str::from_utf8(key).is_err() || str::from_utf8(value).is_err());
        Self {
            name: text(info.name.as_bytes()),
            addr: info.addr.socket_addr(),
            tags,
            binary_tags: raw,
            status: match info.status {
                CoreStatus::Alive => Status::Alive,
                CoreStatus::Leaving => Status::Leaving,
                CoreStatus::Left => Status::Left,
                CoreStatus::Failed | CoreStatus::None => Status::Failed,
            },
            is_suspected: false,
        }
    }
}

pub(super) fn is_suspected(member: &MemberView) -> bool {
    member.state == Some(SwimState::Suspect)
}
