//! Announced stops. An agent that is stopped without a leave announces that, because it may be
//! restarting.
//!
//! The members then do not take a refused connection as proof of a failure (`verdict.rs`, rule 3).
//! The suspicion timeout applies.
//!
//! The announcement is a suspicion of a member by itself. Its incarnation is one below the member's
//! own, so that it works in both encodings: HashiCorp's agents ignore it as stale. They would start
//! their suspicion timeout at once if it were current.

use serde::{Deserialize, Serialize};

use crate::base::sorted::SortedMap;
use crate::base::types::{Incarnation, Slot};
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::swim::trust::is_far;
use crate::wire::{Accused, Message};

/// The live members that have announced their stop, each with the incarnation that stops.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Stopping(SortedMap<Slot, Incarnation>);

impl Stopping {
    /// Returns `true` if the member has announced its stop and has not returned since.
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.0.contains_key(&slot)
    }

    /// Ends the announcement of a member that runs with this incarnation, unless that is the one
    /// that stops.
    pub(super) fn end_before(&mut self, slot: Slot, incarnation: Incarnation) {
        if self.0.get(&slot).is_some_and(|&stops| stops < incarnation) {
            self.0.remove(&slot);
        }
    }

    /// Ends the announcement of a member that is gone.
    pub(super) fn end(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    /// Returns all members that have announced their stop.
    pub(super) fn slots(&self) -> impl Iterator<Item = Slot> {
        self.0.keys().copied()
    }

    /// Returns the announcement of a member that has announced its stop. Each ping to the member
    /// contains it, so that an agent that has returned with the same incarnation refutes it.
    /// Members that ask this node to ping the member receive it too.
    pub(super) fn announcement(&self, ctx: &Ctx<'_>, slot: Slot) -> Option<Message> {
        let stops = *self.0.get(&slot)?;
        ctx.table
            .find(slot)
            .map(|member| announcement(member, stops))
    }

    /// Handles the announcement of the other member in `slot` that it stops.
    pub(super) fn on_announced(&mut self, ctx: &mut Ctx<'_>, slot: Slot, announced: &Accused) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let stops = announced.incarnation.next();
        let is_known = self.0.get(&slot).is_some_and(|&known| known >= stops);
        if !member.is_live()
            || is_known
            || stops < member.incarnation
            || is_far(stops, member.incarnation)
        {
            return;
        }
        ctx.evidence.record_stop(ctx.now, announced.node.clone());
        self.0.insert(slot, stops);
        self.gossip(ctx, slot);
    }

    /// Queues the announcement of a member, if it has made one.
    pub(super) fn gossip(&self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(announcement) = self.announcement(ctx, slot) {
            let kind = BroadcastKind::suspicion(Some(slot));
            ctx.push(BroadcastKey { slot, kind }, &announcement, None);
        }
    }
}

/// Returns the message with which the member announces that its process with this incarnation
/// stops.
pub(super) fn announcement(member: &Member, stops: Incarnation) -> Message {
    let name = member.name().clone();
    Message::Suspect(Accused {
        node: name.clone(),
        incarnation: Incarnation(stops.0.saturating_sub(1)),
        from: name,
    })
}
