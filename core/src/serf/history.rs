//! Decides which past user events and queries a process handles.
//!
//! Events are past if they were sent before the first push/pull with another member, whichever side
//! starts it:
//!
//! | The process starts with | Past events |
//! |---|---|
//! | no snapshot, no replay | skipped, unless a member that did not know its name joins it |
//! | a snapshot, no replay, and a first join attempt that reaches another member | skipped |
//! | a snapshot otherwise, or replay | delivered, if they are newer than the snapshot's clock |
//!
//! A member from the snapshot often answers before the join target does. In Serf, the faster one
//! decides. Here the events wait for the result of the attempt (`events/mod.rs`), so that the outcome
//! does not depend on timing.
//!
//! From then on only an operator's join without replay skips events, as in Serf.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::serf::contacts::Contacts;
use crate::state::ctx::Ctx;
use crate::swim::ExchangeKind;
use crate::wire::UserEvent;

/// The other side of a push/pull.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peer {
    /// The kind of the exchange if this node has started it.
    pub(crate) kind: Option<ExchangeKind>,
    /// `false` for this node itself, and for a tool that lists no member.
    pub(crate) is_member: bool,
    /// Whether its state lists this node's name.
    pub(crate) lists_us: bool,
}

impl Peer {
    pub(super) fn is_joined(self) -> bool {
        self.kind.is_some_and(ExchangeKind::is_join)
    }

    /// Returns `true` unless it joins a node that it has never known.
    pub(super) const fn is_our_cluster(self) -> bool {
        self.kind.is_some() || self.lists_us
    }
}

/// How a push/pull treats the user events below the peer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Past {
    /// Those that this node lacks are delivered.
    Deliver,
    /// The same, also for those that [`Past::SkipForNow`] has skipped.
    Replay,
    /// They are never delivered.
    Skip,
    /// They are delivered only if an operator joins with replay.
    SkipForNow,
    /// They wait for the result of the first join attempt.
    Defer,
}

/// The state of that decision.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct History {
    replay: bool,
    has_snapshot: bool,
    has_contact: bool,
    /// Events that arrived by datagram before the first contact. They may be past ones, because
    /// gossip goes on for a moment, and this process may replace one that has handled them.
    early: Vec<UserEvent>,
}

impl History {
    pub(super) const fn new(replay: bool, has_snapshot: bool) -> Self {
        Self {
            replay,
            has_snapshot,
            has_contact: false,
            early: Vec::new(),
        }
    }

    /// Returns `true` after the first push/pull with another member.
    pub(crate) const fn has_contact(&self) -> bool {
        self.has_contact
    }

    /// Returns the setting `replay`.
    pub(super) const fn replays(&self) -> bool {
        self.replay
    }

    /// Returns `true` if past events may be skipped.
    fn skips(&self, ctx: &Ctx<'_>, contacts: &Contacts) -> bool {
        // With a snapshot, only the first attempt of a retry-join counts.
        let counts = !self.has_snapshot || contacts.has_initial_join();
        let retry = ctx.config.serf.retry_join.as_ref().filter(|_| counts);
        let by_operator = contacts.join_kinds().find(|join| !join.is_automatic);
        let join = by_operator
            .map(|join| join.replay)
            .or_else(|| retry.map(|retry| retry.replay));
        !self.replay && join.map_or(!self.has_snapshot, |replay| !replay)
    }

    /// Returns a gossiped event if it can be handled now, or keeps it for the first contact.
    pub(super) fn admit(
        &mut self,
        ctx: &Ctx<'_>,
        contacts: &Contacts,
        event: UserEvent,
    ) -> Option<UserEvent> {
        if self.has_contact || !self.skips(ctx, contacts) {
            return Some(event);
        }
        if self.early.len() < limits::EARLY_EVENTS_MAX && !self.early.contains(&event) {
            self.early.push(event);
        }
        None
    }

    /// Decides about the past events of a push/pull. `clock` is this node's event clock before it.
    pub(super) fn decide(
        &self,
        ctx: &Ctx<'_>,
        contacts: &Contacts,
        peer: Peer,
        clock: LamportTime,
    ) -> Past {
        let join = contacts.join_kinds().next().filter(|_| peer.is_joined());
        if let Some(join) = join.filter(|join| !join.is_automatic) {
            return match (join.replay, peer.is_member) {
                (true, _) => Past::Replay,
                (false, true) => Past::Skip,
                // A seed has joined itself.
                (false, false) => Past::Deliver,
            };
        }
        let is_ours = self.has_snapshot || peer.is_our_cluster();
        match self.is_first(contacts, peer, clock) && is_ours && self.skips(ctx, contacts) {
            true if peer.is_joined() => Past::Skip,
            true if self.has_snapshot => Past::Defer,
            true => Past::SkipForNow,
            false => Past::Deliver,
        }
    }

    /// Returns `true` if a push/pull counts as the first contact. `clock` is as for [`Self::decide`].
    pub(super) fn is_first(&self, contacts: &Contacts, peer: Peer, clock: LamportTime) -> bool {
        let join = contacts.join_kinds().next().filter(|_| peer.is_joined());
        // Agents that restart together may reach each other before a target that knows the events.
        let is_first = !self.has_contact || (join.is_some_and(|it| it.is_first) && clock.0 <= 1);
        is_first && peer.is_member
    }

    /// Returns `true` if a snapshot tells which events this process has missed.
    pub(super) const fn has_snapshot(&self) -> bool {
        self.has_snapshot
    }

    /// Records the first contact. Returns the events that have waited for it.
    pub(super) fn make_contact(&mut self) -> Vec<UserEvent> {
        self.has_contact = true;
        core::mem::take(&mut self.early)
    }
}
