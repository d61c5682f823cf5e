//! Join and leave intents (protocol.md 2.2): gossiped statements that a member means to stay or go.
//!
//! Gossip reorders and repeats messages, so each intent has a Lamport time, and each member has the
//! time of its last applied intent (`status_ltime`). `membership/status.rs` shows the resulting transitions.
//!
//! Rules:
//! - An intent is *new* if it is later than `status_ltime`. Only new intents are applied and
//!   rebroadcast, which is what ends their gossip.
//! - A *tie* is an intent whose time equals `status_ltime`. If another member is `Leaving`, a
//!   gossiped join counts as new even in a tie.
//! - An intent can overtake the member's `alive` message. For a name that is not listed, the newest
//!   intent waits in a bounded buffer (`buffer.rs`), until `membership/reap.rs` expires it.
//! - While this node means to stay, it never applies a leave about itself. If such a leave is new
//!   or a tie, the node refutes it with a later join.
//! - An intent with an implausible time is dropped before the clock witnesses it (U-59).
//!
//! Serf drops all ties. But a member that restarts without its clock can join at the Lamport time
//! of its previous leave. Within one process, the leave always has a later time than the join. So
//! if the two times are equal, the leave came from an earlier process, and the join should win.

pub(super) mod buffer;
pub(super) mod removals;

use crate::api::event::{MemberEventKind, Status};
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::intent::buffer::{BufferedIntent, IntentKind};
use crate::serf::intent::removals::record_removal_of;
use crate::state::ctx::Ctx;
use crate::state::leavers::Leaver;
use crate::state::members::{Member, Table};
use crate::wire::{Intent, SerfMessage};

/// A member whose status is not `None`.
pub(super) struct Listed {
    pub(super) slot: Slot,
    pub(super) status: Status,
    /// The time of the last intent that was applied to the member.
    pub(super) ltime: LamportTime,
}

impl Listed {
    pub(super) fn find(table: &Table, name: &Name) -> Option<Self> {
        let slot = table.slot(name)?;
        let member = table.find(slot)?;
        if member.status == Status::None {
            return None;
        }
        Some(Self {
            slot,
            status: member.status,
            ltime: member.status_ltime,
        })
    }
}

impl Serf {
    /// Handles a gossiped leave intent. Returns `true` if it is new.
    pub(super) fn on_gossiped_leave(&mut self, ctx: &mut Ctx<'_>, intent: &Intent) -> bool {
        ctx.log(Log::Message("messageLeaveType", intent.node.clone()));
        // A member's own intent is gossiped before its `dead` message, so a much later one is an operator's.
        let left_at = match ctx.table.named(&intent.node) {
            Some(member) => (member.status == Status::Left).then_some(member.status_since),
            None => ctx
                .evidence
                .leavers
                .get(&intent.node)
                .and_then(Leaver::left_at),
        };
        let is_late =
            left_at.is_some_and(|it| ctx.now.since(it) >= ctx.config.serf.broadcast_timeout);
        let is_new = self.on_leave_intent(ctx, intent, intent.ltime);
        if is_new && (is_late || intent.prune) {
            ctx.evidence
                .record_forced_leave(ctx.now, intent.node.clone());
        }
        is_new
    }

    /// Handles a gossiped join intent. Returns `true` if it is new.
    pub(super) fn on_gossiped_join(&mut self, ctx: &mut Ctx<'_>, intent: &Intent) -> bool {
        ctx.log(Log::Message("messageJoinType", intent.node.clone()));
        if intent.node == ctx.config.name && ctx.is_member() {
            adopt_join(ctx, intent.ltime);
            return false;
        }
        self.on_join_intent(ctx, &intent.node, intent.ltime, IntentKind::Join)
            || self.revert_tied_leave(ctx, intent)
    }

    /// Applies a leave intent. Returns `true` if it is new.
    ///
    /// `intent.ltime` decides whether the leave is new, and `stored` becomes the member's Lamport
    /// time. The two differ only in `membership/merge.rs` (U-22).
    pub(super) fn on_leave_intent(
        &mut self,
        ctx: &mut Ctx<'_>,
        intent: &Intent,
        stored: LamportTime,
    ) -> bool {
        if !check_plausible(ctx, intent.ltime) {
            return false;
        }
        ctx.clock.witness(stored);
        let &Intent {
            ltime,
            ref node,
            prune,
        } = intent;
        let Some(Listed {
            slot,
            status,
            ltime: known,
        }) = Listed::find(ctx.table, node)
        else {
            // This node may still be trying to reconnect to the member (`contacts/former.rs`). If
            // the intent prunes the member, stop that, and remove the member from the snapshot.
            if prune {
                if self.contacts.on_prune(node) {
                    ctx.append_to_snapshot(&Line::NotAlive(node.clone()));
                }
                ctx.evidence.leavers.record(node, Leaver::Pruned);
            }
            // This node may already have pruned the member. A peer that hears of the prune late
            // gossips the same leave again. So count only a leave after the prune as new (U-21).
            let pruned_at = ctx.table.named(node).and_then(Member::pruned_at);
            return pruned_at.is_none_or(|known| ltime > known)
                && self.buffer_intent(ctx, node, IntentKind::Leave, ltime);
        };
        // Refute a leave about this node. If the leave has the same Lamport time as our join, a
        // peer that got the leave first may drop the join as stale. So refute the leave in that
        // case too.
        if slot == ctx.table.me() && ctx.is_member() && ltime >= known {
            ctx.clock.witness(ltime);
            self.refuted = true;
            announce_join(ctx);
            return false;
        }
        if ltime <= known {
            return false;
        }
        if let Some(member) = ctx.table.entry_mut(slot) {
            member.status_ltime = stored.max(known);
        }
        match status {
            Status::Alive => self.set_status(ctx, slot, Status::Leaving),
            Status::Failed => {
                self.set_status(ctx, slot, Status::Left);
                self.contacts.on_forced_leave(ctx, slot);
                if let Some(member) = ctx.table.entry(slot) {
                    let name = member.name().clone();
                    let addr = member.identity.addr;
                    ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
                    ctx.log(Log::MemberLeaveForced(name, addr));
                }
                self.emit(ctx, slot, MemberEventKind::Leave);
            }
            Status::Left => record_removal_of(ctx, slot, false),
            Status::Leaving | Status::None => (),
        }
        if prune && slot != ctx.table.me() {
            self.prune(ctx, slot);
        }
        true
    }

    /// Applies a join intent. Returns `true` if it is new. If its member is not listed, it is buffered
    /// as `kind`.
    pub(super) fn on_join_intent(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        ltime: LamportTime,
        kind: IntentKind,
    ) -> bool {
        if !check_plausible(ctx, ltime) {
            return false;
        }
        ctx.clock.witness(ltime);
        let Some(Listed {
            slot,
            status,
            ltime: known,
        }) = Listed::find(ctx.table, node)
        else {
            return self.buffer_intent(ctx, node, kind, ltime);
        };
        if ltime <= known {
            return false;
        }
        // A push/pull can report an intent about this node that is later than our own join. It
        // gives only the intent's time, not its kind. The intent is probably the leave of an
        // earlier process, so refute it.
        if slot == ctx.table.me() && ctx.is_member() {
            announce_join(ctx);
            return false;
        }
        if let Some(member) = ctx.table.entry_mut(slot) {
            member.status_ltime = ltime;
        }
        // A join intent only reverts `Leaving`. A member that has failed or left stays so until
        // SWIM reports it alive.
        if status == Status::Leaving {
            self.set_status(ctx, slot, Status::Alive);
        }
        true
    }

    /// Handles a join with the same Lamport time as the member's leave. If the member is `Leaving`
    /// and is not this node, it becomes `Alive` again. Returns `true` if the status changed.
    fn revert_tied_leave(&mut self, ctx: &mut Ctx<'_>, join: &Intent) -> bool {
        let Some(member) = Listed::find(ctx.table, &join.node) else {
            return false;
        };
        let is_tie = member.status == Status::Leaving
            && member.ltime == join.ltime
            && member.slot != ctx.table.me();
        if is_tie {
            self.set_status(ctx, member.slot, Status::Alive);
        }
        is_tie
    }

    /// Returns `true` if the buffer has a leave that is later than the member's last applied
    /// intent.
    pub(super) fn has_buffered_leave(&self, member: &Member) -> bool {
        self.intents.get(member.name()).is_some_and(|intent| {
            intent.kind == IntentKind::Leave && intent.ltime > member.status_ltime
        })
    }

    /// Buffers an intent. Returns `false` if it is not later than the buffered intent for that
    /// name, or if the buffer is full.
    pub(super) fn buffer_intent(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        kind: IntentKind,
        ltime: LamportTime,
    ) -> bool {
        if self
            .intents
            .get(node)
            .is_some_and(|known| ltime <= known.ltime)
        {
            return false;
        }
        let intent = BufferedIntent {
            kind,
            ltime,
            arrived: ctx.now,
        };
        if !self.intents.insert(node, intent) {
            if kind != IntentKind::Placeholder {
                ctx.count_dropped("intent buffer", limits::INTENTS_BUFFERED_MAX, 1);
            }
            return false;
        }
        self.arm_reap(ctx);
        true
    }
}

/// Applies a new join intent to this node and broadcasts it (protocol.md 2.3).
pub(super) fn announce_join(ctx: &mut Ctx<'_>) {
    let ltime = ctx.clock.time();
    ctx.clock.witness(ltime);
    ctx.table.own_mut().status_ltime = ltime;
    broadcast_join(ctx, ltime);
}

/// Adopts the time of a gossiped join about this node, if it is later than our own.
///
/// The join then comes from an earlier process or from another node with our name. It is not
/// refuted, because two nodes with the same name would outbid each other forever.
fn adopt_join(ctx: &mut Ctx<'_>, ltime: LamportTime) {
    if check_plausible(ctx, ltime) {
        ctx.clock.witness(ltime);
        let own = ctx.table.own_mut();
        own.status_ltime = own.status_ltime.max(ltime);
    }
}

pub(super) fn broadcast_join(ctx: &mut Ctx<'_>, ltime: LamportTime) {
    let node = ctx.config.name.clone();
    let intent = Intent {
        ltime,
        node: node.clone(),
        prune: false,
    };
    ctx.broadcast_intent(node, SerfMessage::Join(intent), &[], None);
}

/// Returns `false`, and reports the drop, if `ltime` is implausibly far ahead (U-59).
fn check_plausible(ctx: &mut Ctx<'_>, ltime: LamportTime) -> bool {
    let is_plausible = ctx.clock.believes(ctx.now, ltime);
    ctx.check_time(is_plausible, "Lamport time of a join or leave")
}
