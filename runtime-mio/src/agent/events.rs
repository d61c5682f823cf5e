//! Events of the cluster and their readers.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use villein_core::command::Command;
use villein_core::event::{
    Event as CoreEvent, MemberEventKind, MemberInfo, QueryKey, Status as CoreStatus,
};
use villein_core::node::MemberView;

use crate::agent::feed::{Bound, Feed, Pending, Sender, feed};
use crate::agent::request::{done, request};
use crate::driver::options::{Controls, Feeds};
use crate::limits::EVENTS_UNREAD_MAX;

/// An event of the cluster.
#[derive(Clone, Debug)]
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
    /// This number of events was dropped, because too many were waiting.
    /// [`Agent::members`](crate::Agent::members) has the current state.
    Lost(u64),
    /// User events never reached this agent, and it could not fetch them. The other members
    /// keep the events of the last 10 minutes, up to 4 MiB.
    Missed(Missed),
}

/// User events that this agent has missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Missed {
    /// Their number. It can be higher if several members have sent events at the same time.
    pub count: u64,
    /// The Lamport time of the oldest one, as the log of an agent shows it.
    pub first: u64,
    /// The Lamport time of the newest one.
    pub last: u64,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// The address at which it receives gossip.
    pub addr: SocketAddr,
    /// Its tags, which it sets itself. Invalid UTF-8 is replaced.
    pub tags: BTreeMap<String, String>,
    /// Its state.
    pub status: Status,
}

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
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

/// An event that a member has sent to all others.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UserEvent {
    /// Its name.
    pub name: String,
    /// Its content.
    pub payload: Vec<u8>,
}

/// A query from a member, which waits for answers.
#[derive(Clone)]
#[non_exhaustive]
pub struct Query {
    /// The name of the member that asks. Empty if that runs an old release of Serf.
    pub from: String,
    /// Its name.
    pub name: String,
    /// Its content.
    pub payload: Vec<u8>,
    key: QueryKey,
    controls: Controls,
}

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
    /// Returns the content as text. Invalid UTF-8 is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.payload)
    }

    /// Sends an answer. An answer that is too late or too long is dropped. [`Query::try_answer`]
    /// reports that.
    pub fn answer(&self, payload: impl AsRef<[u8]>) {
        drop(self.try_answer(payload));
    }

    /// Sends an answer. The result is an error if the answer is too late, too long, or not the
    /// first one.
    pub fn try_answer(&self, payload: impl AsRef<[u8]>) -> Pending<()> {
        let (query, payload) = (self.key, payload.as_ref().into());
        request(&self.controls, Command::Respond { query, payload }, done)
    }
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Member {
    /// Returns `true` if the member responds and is not about to leave.
    pub fn is_alive(&self) -> bool {
        self.status == Status::Alive
    }

    /// Converts a member of the core.
    pub(super) fn of(info: &MemberInfo) -> Self {
        Self {
            name: text(info.name.as_bytes()),
            addr: info.addr.socket_addr(),
            tags: info
                .tags()
                .iter()
                .map(|(key, value)| (text(key), text(value)))
                .collect(),
            status: match info.status {
                CoreStatus::Alive => Status::Alive,
                CoreStatus::Leaving => Status::Leaving,
                CoreStatus::Left => Status::Left,
                CoreStatus::Failed | CoreStatus::None => Status::Failed,
            },
        }
    }
}

/// The feeds of events.
#[derive(Clone, Default)]
pub(super) struct Readers(Arc<Mutex<Vec<Sender<Event>>>>);

impl Readers {
    #[expect(clippy::disallowed_methods, reason = "held only for a moment")]
    fn lock(&self) -> MutexGuard<'_, Vec<Sender<Event>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a reader. Its first events are the live members.
    pub(super) fn add(&self, reader: Sender<Event>, members: &[MemberView]) {
        for member in members
            .iter()
            .filter(|member| member.info.status == CoreStatus::Alive)
        {
            reader.send(Event::Joined(Member::of(&member.info)));
        }
        self.lock().push(reader);
    }

    /// Sends an event of the core to all readers.
    pub(super) fn publish(&self, event: &CoreEvent, controls: &Controls) {
        let mut readers = self.lock();
        readers.retain(Sender::is_read);
        let send = |event: Event| readers.iter().for_each(|reader| reader.send(event.clone()));
        match event {
            CoreEvent::Members { kind, members } => {
                let event = match kind {
                    MemberEventKind::Join => Event::Joined,
                    MemberEventKind::Leave => Event::Left,
                    MemberEventKind::Failed => Event::Failed,
                    MemberEventKind::Update => Event::Updated,
                    MemberEventKind::Reap => Event::Forgotten,
                };
                members
                    .iter()
                    .for_each(|member| send(event(Member::of(member))));
            }
            CoreEvent::User(event) => {
                send(Event::User(UserEvent {
                    name: text(&event.name),
                    payload: event.payload.to_vec(),
                }));
            }
            CoreEvent::Query(query) => send(Event::Query(Query {
                from: text(query.from.as_bytes()),
                name: text(&query.name),
                payload: query.payload.to_vec(),
                key: query.key,
                controls: controls.clone(),
            })),
            CoreEvent::Shutdown(_) => send(Event::NameTaken),
        }
    }
}

impl Feeds for Readers {
    fn on_missed(&self, missed: &villein_core::Missed) {
        let (count, first, last) = (missed.count, missed.first.0, missed.last.0);
        for reader in self.lock().iter() {
            reader.send(Event::Missed(Missed { count, first, last }));
        }
    }

    fn is_behind(&self, now: villein_core::Time) -> bool {
        self.lock()
            .iter()
            .any(|it| it.is_read() && it.is_behind(now))
    }
}

/// Ends all feeds when the agent ends, even if it panics.
pub(super) struct EndFeeds(pub(super) Readers);

impl Drop for EndFeeds {
    fn drop(&mut self) {
        self.0.lock().clear();
    }
}

/// Creates a feed of events.
pub(super) fn event_feed() -> (Sender<Event>, Feed<Event>) {
    feed(Some(Bound {
        items: EVENTS_UNREAD_MAX,
        lost: Event::Lost,
    }))
}
