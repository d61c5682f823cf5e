//! Tells a driver which of the inputs that have waited during a stall need the current time.
//!
//! A waiting ack must count before its probe times out, so the driver passes it in with a time from
//! the start of the stall. But a query or a suspicion may have arrived at the end of the stall. With
//! that old time, its own timeout would be over at once. Such an input is *postponed* until the timers
//! have fired, which to the node is the same as a delay in the network.
//!
//! # Invariants
//!
//! - An answer precedes the timers, and a message that starts a timeout follows them.
//! - The user events and queries in datagrams keep their order of arrival, which handlers expect.
//! - Gossip shares packets with answers, so one datagram can need both times. It is then passed in
//!   twice, first without the messages that must wait. The network may duplicate a datagram too, so
//!   the repeated messages do no harm.

use alloc::collections::BTreeSet;
use core::net::SocketAddr;

use crate::api::io::{Stimulus, StreamEvent, StreamId};
use crate::api::report::Report;
use crate::base::limits;
use crate::base::time::Time;
use crate::node::Node;
use crate::state::members::Member;
use crate::wire::{Budget, Envelope, Incoming, Message, SerfMessage};

/// Decides which of the inputs that have waited during one stall follow the due timers.
///
/// If [`Node::was_stalled`], a driver creates a new `Backlog`, and then:
///
/// 1. Shows each waiting input to [`Backlog::postpone`], in the order of arrival. It keeps a
///    postponed input, and passes in any other at once, with the time [`Node::before_timers`].
/// 2. Passes in [`Stimulus::Tick`] with the current time.
/// 3. Passes in the postponed inputs in their order, with the current time.
///
/// The [crate's documentation](crate) has an example.
#[derive(Clone, Debug, Default)]
pub struct Backlog {
    has_postponed_datagram: bool,
    /// The streams that were accepted during the stall.
    new_streams: BTreeSet<StreamId>,
}

/// Says that an input must follow the due timers.
#[derive(Clone, Debug, Default)]
pub struct Postponed {
    /// Set if the input also has answers that those timers may wait for. Pass this to
    /// [`Node::request`] at once, with the time [`Node::before_timers`]. It has no reply.
    pub answers: Option<Report>,
}

/// The messages of a datagram that the node handles.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Selection {
    All,
    BeforeTimers,
}

/// What a message means for the time of its datagram.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Answer,
    StartsTimeout,
    UserEvent,
    Other,
}

impl Backlog {
    /// Returns `None` if a waiting input precedes the due timers. Only datagrams and the events of
    /// streams that were open before the stall can do so.
    #[must_use]
    pub fn postpone(&mut self, node: &Node, stimulus: &Stimulus<'_>) -> Option<Postponed> {
        if let Stimulus::Datagram { from, bytes } = *stimulus {
            let postponed = self.postpone_datagram(node, from, bytes);
            self.has_postponed_datagram |= postponed.is_some();
            return postponed;
        }
        if let Stimulus::Stream { id, event } = stimulus {
            if matches!(event, StreamEvent::Accepted { .. }) {
                self.new_streams.insert(*id);
            }
            if !self.new_streams.contains(id) {
                return None;
            }
        }
        Some(Postponed::default())
    }

    fn postpone_datagram(&self, node: &Node, from: SocketAddr, bytes: &[u8]) -> Option<Postponed> {
        let envelope = Envelope {
            keyring: &node.keyring,
            label: &node.config.label,
        };
        let mut incoming = Incoming::default();
        // An unreadable datagram has no messages.
        _ = incoming.open(bytes, envelope, &mut Budget::datagram(bytes.len()));
        node.drop_gossip_of_join_target(&mut incoming.messages);
        let has = |role| {
            incoming
                .messages
                .iter()
                .any(|it| node.role(&it.message) == role)
        };
        let has_answer = has(Role::Answer);
        let may_overtake = has_answer && !has(Role::UserEvent);
        let must_wait = has(Role::StartsTimeout) || (self.has_postponed_datagram && !may_overtake);
        incoming.clear();
        must_wait.then(|| Postponed {
            answers: has_answer.then(|| Report::TakeAnswers(from, bytes.into())),
        })
    }
}

impl Node {
    /// Returns `true` if the next deadline has passed by 100 ms or more, for example because the
    /// process was stopped. The inputs that have waited meanwhile then need a [`Backlog`].
    pub fn was_stalled(&self, now: Time) -> bool {
        self.timers
            .next()
            .is_some_and(|(deadline, _)| now.since(deadline) >= limits::STALL_MIN)
    }

    /// Returns the latest time up to `now` at which an input fires no timer.
    pub fn before_timers(&self, now: Time) -> Time {
        self.timers
            .next()
            .map_or(now, |(deadline, _)| now.min(deadline.previous()))
    }

    /// Returns `true` if a message of a postponed datagram is handled together with its answers. That
    /// includes intents, without which a leave would look like a failure.
    pub(super) fn may_precede_timers(&self, message: &Message) -> bool {
        matches!(self.role(message), Role::Answer | Role::Other)
    }

    fn role(&self, message: &Message) -> Role {
        // A refutation or a leave ends a suspicion.
        let news_of = |name| {
            if self.table.named(name).is_some_and(Member::is_suspect) {
                Role::Answer
            } else {
                Role::Other
            }
        };
        match message {
            Message::Ack(_) | Message::Nack(_) | Message::Serf(SerfMessage::Response(_)) => {
                Role::Answer
            }
            Message::Alive(alive) => news_of(&alive.node),
            Message::Dead(left) if left.node == left.from => news_of(&left.node),
            Message::Suspect(accused) | Message::Dead(accused)
                if accused.node == self.config.name =>
            {
                Role::Other
            }
            Message::Suspect(_)
            | Message::Dead(_)
            | Message::IndirectPing(_)
            | Message::Serf(SerfMessage::Query(_)) => Role::StartsTimeout,
            Message::Serf(SerfMessage::Event(_)) => Role::UserEvent,
            Message::Ping(_) | Message::Serf(_) => Role::Other,
        }
    }
}
