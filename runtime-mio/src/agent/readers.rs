//! Distributes the events of an agent to the program's feeds, and ends these with the agent.
//!
//! Each call of `Agent::events` or `Agent::on_query` adds a [`Reader`]. The driver converts each event
//! of the core once, and offers a copy to all readers. Each has its own bound, so a slow one loses
//! only its own events.

use std::sync::{Arc, Weak};

use villein_core::internal::limits::{EVENT_OVERHEAD_BYTES, EVENTS_KEPT_BYTES_MAX};
use villein_core::{Event as CoreEvent, MemberEventKind, MemberView, Status as CoreStatus};

use crate::agent::events::{Event, Member, Missed, Query, UserEvent, text};
use crate::agent::feed::{Bound, Feed, Lane, Sender, feed};
use crate::agent::request::Error;
use crate::driver::controls::{Controls, Simulation};
use crate::driver::program::Feeds;
use crate::limits::EVENTS_UNREAD_MAX;
use crate::os::threads::Watched;

/// The feeds of events.
#[derive(Clone)]
pub(crate) struct Readers(Arc<Watched<State>>);

#[derive(Default)]
struct State {
    readers: Vec<Reader>,
    /// Keeps user events until the program opens its first feed. Past events arrive right after the
    /// join, which a program usually awaits first.
    backlog: Option<Backlog>,
    /// The number of events that readers have lost because their feeds were full.
    lost: u64,
    /// The callers of `Agent::shutdown`.
    end_waiters: Vec<Sender<Result<(), Error>>>,
    has_ended: bool,
}

/// Both ends of a feed that the program has not asked for yet.
struct Backlog {
    reader: Reader,
    feed: Feed<Event>,
}

/// The agent's end of one feed of events.
pub(super) struct Reader {
    sender: Sender<Event>,
    /// If set, the reader gets only the queries with this name.
    only_query: Option<String>,
}

/// Returns the size of a user event, counted as in the members' buffer of recent events. So a feed
/// has room for everything that they can replay.
fn bytes_of(event: &Event) -> usize {
    let Event::User(event) = event else { return 0 };
    event.name.len() + event.payload.len() + EVENT_OVERHEAD_BYTES
}

impl Reader {
    pub(super) fn new(
        simulation: Option<Weak<dyn Simulation>>,
        only_query: Option<String>,
    ) -> (Self, Feed<Event>) {
        let bound = Bound {
            items: EVENTS_UNREAD_MAX,
            user_bytes: EVENTS_KEPT_BYTES_MAX,
            bytes_of,
            lost: Event::Lost,
        };
        let (sender, feed) = feed(simulation, Some(bound));
        (Self { sender, only_query }, feed)
    }

    /// Passes on an event if it is wanted. Returns the number of lost events, 0 or 1.
    fn offer(&self, event: &Event) -> u64 {
        let lane = match (event, &self.only_query) {
            (Event::Query(query), Some(name)) if query.name == *name => Lane::Queries,
            (_, Some(_)) => return 0,
            (Event::Query(_), None) => Lane::Queries,
            (Event::User(_), None) => Lane::UserEvents,
            (_, None) => Lane::Other,
        };
        let is_queued = self.sender.send_in(lane, event.clone());
        if is_queued { 0 } else { 1 }
    }
}

impl Readers {
    /// Creates the readers of an agent. If it `catches_up` on past events, its first feed gets those.
    pub(crate) fn new(catches_up: bool) -> Self {
        let mut state = State::default();
        if catches_up {
            let (reader, feed) = Reader::new(None, None);
            state.backlog = Some(Backlog { reader, feed });
        }
        Self(Arc::new(Watched::new(state)))
    }

    /// Adds a reader. Its first events are the live members, and then the backlog.
    pub(super) fn add(&self, reader: Reader, members: &[MemberView]) {
        let mut state = self.0.lock();
        for member in members {
            if member.info.status == CoreStatus::Alive {
                state.lost += reader.offer(&Event::Joined(Member::listed(member)));
            }
        }
        if reader.only_query.is_none()
            && let Some(backlog) = state.backlog.take()
        {
            while let Some(event) = backlog.feed.try_take() {
                if let Event::Lost(count) = event {
                    state.lost += count;
                }
                state.lost += reader.offer(&event);
            }
        }
        state.readers.push(reader);
    }

    /// Sends `Ok` once the agent has ended.
    pub(super) fn await_end(&self, waiter: Sender<Result<(), Error>>) {
        let mut state = self.0.lock();
        if state.has_ended {
            waiter.send(Ok(()));
        } else {
            state.end_waiters.push(waiter);
        }
    }

    /// Returns the length of the longest feed.
    pub(super) fn unread(&self) -> usize {
        let state = self.0.lock();
        let read = state.readers.iter().filter(|it| it.sender.is_read());
        read.map(|it| it.sender.len()).max().unwrap_or(0)
    }

    pub(super) fn lost(&self) -> u64 {
        self.0.lock().lost
    }

    fn publish(&self, event: &Event) {
        let state = &mut *self.0.lock();
        if let Some(backlog) = &state.backlog
            && matches!(event, Event::User(_) | Event::Missed(_))
        {
            // Its losses are counted when the first reader takes it over.
            backlog.reader.offer(event);
        }
        state.readers.retain(|it| it.sender.is_read());
        for reader in &state.readers {
            state.lost += reader.offer(event);
        }
    }
}

impl Feeds for Readers {
    fn wants(&self, event: &CoreEvent) -> bool {
        let state = self.0.lock();
        let is_for = |reader: &Reader| match (event, &reader.only_query) {
            (_, None) => true,
            (CoreEvent::Query(query), Some(name)) => text(&query.name) == *name,
            (_, Some(_)) => false,
        };
        let mut readers = state.readers.iter().filter(|it| it.sender.is_read());
        let is_kept = state.backlog.is_some() && matches!(event, CoreEvent::User(_));
        is_kept || readers.any(is_for)
    }

    fn on_event(&self, event: &CoreEvent, controls: &Controls) {
        match event {
            CoreEvent::Members { kind, members } => {
                let event = match kind {
                    MemberEventKind::Join => Event::Joined,
                    MemberEventKind::Leave => Event::Left,
                    MemberEventKind::Failed => Event::Failed,
                    MemberEventKind::Update => Event::Updated,
                    MemberEventKind::Reap => Event::Forgotten,
                };
                for member in members {
                    self.publish(&event(Member::of(member)));
                }
            }
            CoreEvent::User(event) => self.publish(&Event::User(UserEvent {
                name: text(&event.name),
                payload: event.payload.to_vec(),
            })),
            CoreEvent::Query(query) => self.publish(&Event::Query(Query::of(query, controls))),
            CoreEvent::Shutdown(_) => self.publish(&Event::NameTaken),
            CoreEvent::Missed(missed) => self.publish(&Event::Missed(Missed {
                count: missed.count,
                first: missed.first.0,
                last: missed.last.0,
            })),
            CoreEvent::Contact(contact) => self.publish(&Event::Contact(*contact)),
            CoreEvent::DeclaredFailed => self.publish(&Event::DeclaredFailed),
            CoreEvent::InheritedReaped(_) => {}
        }
    }
}

/// Ends all feeds when it is dropped, even after a panic. It must outlive the driver's sockets,
/// because `Agent::shutdown` promises a free port.
pub(crate) struct EndFeeds(pub(crate) Readers);

impl Drop for EndFeeds {
    fn drop(&mut self) {
        let Self(Readers(state)) = self;
        let mut state = state.lock();
        state.has_ended = true;
        state.readers.clear();
        for waiter in state.end_waiters.drain(..) {
            waiter.send(Ok(()));
        }
    }
}
