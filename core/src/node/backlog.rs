//! Orders the inputs that have waited during a stall around the timers that have expired in it.
//!
//! A process can be stopped at any point, by SIGSTOP or for lack of CPU time. Afterwards its driver passes in
//! what has arrived meanwhile, with the current time. If the timers fired first, the stall would look like
//! silent peers. So a waiting ack is *backdated*: it gets the last moment before the missed deadline. But a
//! query or a suspicion may have arrived at the end of the stall. With that old time, its own timeout would be
//! over at once. Such an input is *postponed* until the timers have fired, which to the node is the same as a
//! delay in the network.
//!
//! While a timer is overdue or inputs are postponed, the first matching row applies:
//!
//! | Input | Effect |
//! |---|---|
//! | a tick, a command or `Report::Hurry`, which can begin a leave | follows the timers and the postponed inputs |
//! | an arrival that is less than [`limits::STALL_MIN`] late, while nothing is postponed | backdated |
//! | any other arrival: a datagram, an event of a stream, or the result of a lookup or a write | postponed, unless [`Backlog::placement`] lets it precede the timers |
//! | any other input | backdated. These start no timeout, and often react to an output |
//!
//! # Invariants
//!
//! - An answer precedes the timers, and a message that starts a timeout follows them.
//! - The user events and queries in datagrams keep their order of arrival, which handlers expect.
//! - Gossip shares packets with answers, so one datagram can need both times. It is then applied twice, first
//!   without the messages that must wait. The network may duplicate a datagram too, so the repeated messages
//!   do no harm.
//! - While inputs are postponed, the next deadline has passed, even if an ack has disarmed the overdue timer.
//! - A command is never postponed, so a report cannot overtake the command that it names.
//! - An unreadable datagram is never postponed. So junk stays out of checkpoints, and [`Node::unusable`]
//!   describes the input that was just recorded.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::io::{Input, Output, Stimulus, StreamEvent, StreamId};
use crate::api::report::Report;
use crate::base::limits;
use crate::base::time::Time;
use crate::node::{Node, canonical};
use crate::state::members::Member;
use crate::wire::{Budget, Envelope, Incoming, Message, SerfMessage};

/// The postponed inputs of one stall.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Backlog {
    /// The time of the first one.
    since: Option<Time>,
    /// The stimuli in postcard, one after the other. Unlike a `Stimulus`, this form owns its bytes.
    encoded: Vec<u8>,
    has_datagram: bool,
    /// The streams that were accepted during the stall.
    new_streams: BTreeSet<StreamId>,
}

/// Where an arrival belongs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Placement {
    BeforeTimers,
    AfterTimers,
    /// Its answers precede the timers, and all of it follows them.
    Both,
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
    /// Returns the time of the first postponed input, if there is one.
    pub(super) const fn since(&self) -> Option<Time> {
        self.since
    }

    /// Only datagrams and the events of streams that were open before the stall can precede the timers.
    fn placement(&self, node: &Node, at: Time, stimulus: &Stimulus<'_>) -> Placement {
        if let Stimulus::Datagram { from, bytes } = *stimulus {
            self.placement_of_datagram(node, at, canonical(from), bytes)
        } else if let Stimulus::Stream { id, event } = stimulus
            && !matches!(event, StreamEvent::Accepted { .. })
            && !self.new_streams.contains(id)
        {
            Placement::BeforeTimers
        } else {
            Placement::AfterTimers
        }
    }

    fn placement_of_datagram(
        &self,
        node: &Node,
        at: Time,
        from: SocketAddr,
        bytes: &[u8],
    ) -> Placement {
        let envelope = Envelope {
            keyring: &node.keyring,
            label: &node.config.label,
        };
        let mut incoming = Incoming::default();
        let is_readable = !node.sources.is_blocked(at, from.ip())
            && incoming
                .open(bytes, envelope, &mut Budget::datagram(bytes.len()))
                .is_ok()
            && !node.config.wire.refuses(incoming.encoding);
        node.drop_gossip_of_join_target(&mut incoming.messages);
        let has = |role| {
            incoming
                .messages
                .iter()
                .any(|it| node.role(&it.message) == role)
        };
        let has_answer = has(Role::Answer);
        let may_overtake = has_answer && !has(Role::UserEvent);
        let must_wait = has(Role::StartsTimeout) || (self.has_datagram && !may_overtake);
        incoming.clear();
        match (is_readable && must_wait, has_answer) {
            (false, _) => Placement::BeforeTimers,
            (true, false) => Placement::AfterTimers,
            (true, true) => Placement::Both,
        }
    }

    #[expect(
        clippy::expect_used,
        reason = "postcard fails only where a length is not known beforehand; all are"
    )]
    fn push(&mut self, at: Time, stimulus: &Stimulus<'_>) {
        self.since.get_or_insert(at);
        self.has_datagram |= matches!(stimulus, Stimulus::Datagram { .. });
        if let Stimulus::Stream { id, .. } = stimulus {
            self.new_streams.insert(*id);
        }
        postcard::to_extend(stimulus, &mut self.encoded).expect("every length is known");
    }

    fn stimuli(&self) -> impl Iterator<Item = Stimulus<'_>> {
        let mut rest = self.encoded.as_slice();
        core::iter::from_fn(move || {
            let (stimulus, after) = postcard::take_from_bytes(rest).ok()?;
            rest = after;
            Some(stimulus)
        })
    }

    /// Returns the inputs that are of use after a move, which ends all streams and lookups.
    #[cfg(feature = "record")]
    pub(super) fn after_move(&self, at: Time) -> Self {
        let mut kept = Self::default();
        self.stimuli()
            .filter(|it| matches!(it, Stimulus::Datagram { .. } | Stimulus::Persisted { .. }))
            .for_each(|it| kept.push(at, &it));
        kept
    }
}

impl Node {
    /// Applies the table above. `deadline` is the next one, which has passed.
    #[inline(never)]
    pub(super) fn handle_late(
        &mut self,
        Input { at, stimulus }: Input<'_>,
        deadline: Time,
        out: &mut Vec<Output>,
    ) {
        let is_stalled = at.since(deadline) >= limits::STALL_MIN || self.backlog.since.is_some();
        let due = self.timers.first_due(at);
        let before = due.map_or(at, Time::previous).max(self.now);
        let placement = match stimulus {
            Stimulus::Tick | Stimulus::Command { .. } | Stimulus::Report(Report::Hurry) => {
                self.apply_postponed(at, out);
                return self.handle_at(at, stimulus, Selection::All, out);
            }
            Stimulus::Datagram { .. }
            | Stimulus::Stream { .. }
            | Stimulus::Resolved { .. }
            | Stimulus::Persisted { .. }
                if is_stalled =>
            {
                self.backlog.placement(self, before, &stimulus)
            }
            Stimulus::Datagram { .. }
            | Stimulus::Stream { .. }
            | Stimulus::Resolved { .. }
            | Stimulus::Persisted { .. }
            | Stimulus::Unusable { .. }
            | Stimulus::SendFailed { .. }
            | Stimulus::Stalled { .. }
            | Stimulus::Resumed { .. }
            | Stimulus::Entropy { .. }
            | Stimulus::Suspended { .. }
            | Stimulus::Report(_) => Placement::BeforeTimers,
        };
        if due.is_some() {
            self.evidence.record_backdated(before);
        }
        if placement == Placement::BeforeTimers {
            return self.handle_at(before, stimulus, Selection::All, out);
        }
        self.scratch.unusable = None;
        if placement == Placement::Both {
            self.handle_at(before, stimulus.clone(), Selection::BeforeTimers, out);
        }
        self.backlog.push(at, &stimulus);
        if self.backlog.encoded.len() >= limits::POSTPONED_BYTES_MAX {
            self.apply_postponed(at, out);
        }
    }

    /// Fires the timers and then applies the postponed inputs, if there are any.
    fn apply_postponed(&mut self, at: Time, out: &mut Vec<Output>) {
        if self.backlog.since.is_none() {
            return;
        }
        let backlog = core::mem::take(&mut self.backlog);
        self.handle_at(at, Stimulus::Tick, Selection::All, out);
        for stimulus in backlog.stimuli() {
            self.handle_at(at, stimulus, Selection::All, out);
        }
        // A datagram may have become unreadable, but it is not the driver's last input.
        self.scratch.unusable = None;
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
