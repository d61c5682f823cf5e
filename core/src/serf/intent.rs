//! Join and leave intents (protocol.md 2.2, 2.6).

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::event::{MemberEventKind, Status};
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::events::END;
use crate::state::ctx::Ctx;
use crate::state::members::{Member, OrderedLookup};
use crate::state::timer::Timer;
use crate::wire::{Clocks, Digest, Intent, NodeState, SerfMessage, SerfState};

/// An intent about an unknown member, or a leave of one that seems to be alive. Only the newest one
/// per name is kept.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct BufferedIntent {
    pub(super) leave: bool,
    pub(super) ltime: LamportTime,
    pub(super) arrived: Time,
}

impl Serf {
    /// Handles a gossiped leave intent. Returns `true` if it is new.
    pub(super) fn on_gossiped_leave(&mut self, ctx: &mut Ctx<'_>, intent: &Intent) -> bool {
        ctx.log(Log::Message("messageLeaveType", intent.node.clone()));
        self.on_leave_intent(ctx, intent, intent.ltime)
    }

    /// Handles a gossiped join intent. Returns `true` if it is new.
    pub(super) fn on_gossiped_join(&mut self, ctx: &mut Ctx<'_>, intent: &Intent) -> bool {
        ctx.log(Log::Message("messageJoinType", intent.node.clone()));
        if intent.node == ctx.config.name && ctx.is_member() {
            adopt_join(ctx, intent.ltime);
            return false;
        }
        self.on_join_intent(ctx, &intent.node, intent.ltime) || self.undoes_leave(ctx, intent)
    }

    /// Applies a leave intent. Returns `true` if it is new. `record` is the Lamport time that is
    /// stored; it may be lower than the intent's.
    pub(super) fn on_leave_intent(
        &mut self,
        ctx: &mut Ctx<'_>,
        intent: &Intent,
        record: LamportTime,
    ) -> bool {
        if !believes(ctx, intent.ltime) {
            return false;
        }
        ctx.clock.witness(record);
        let &Intent {
            ltime,
            ref node,
            prune,
        } = intent;
        let Some((slot, status, known)) = known_status(ctx, node) else {
            if prune && self.contacts.on_prune(node) {
                ctx.append_to_snapshot(&Line::NotAlive(node.clone()));
            }
            // A peer that missed a prune passes it on again.
            let pruned_at = ctx.table.named(node).and_then(Member::pruned_at);
            return pruned_at.is_none_or(|known| ltime > known)
                && self.buffer(ctx, node, true, ltime);
        };
        // Refute a leave about this node with a later join, because the node is alive. A leave from
        // an earlier run may have the Lamport time of our own join. Then each member keeps the
        // intent that it receives first.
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
            member.status_ltime = record.max(known);
        }
        match status {
            Status::Alive => self.set_status(ctx, slot, Status::Leaving),
            Status::Failed => {
                self.set_status(ctx, slot, Status::Left);
                self.contacts.on_forced_leave(ctx, slot);
                if let Some(member) = ctx.table.entry(slot) {
                    let (name, addr) = (member.name().clone(), member.identity.addr);
                    ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
                    ctx.log(Log::MemberLeaveForced(name, addr));
                }
                self.emit(ctx, slot, MemberEventKind::Leave);
            }
            Status::Leaving | Status::Left | Status::None => (),
        }
        if prune && slot != ctx.table.me() {
            self.prune(ctx, slot);
        }
        true
    }

    /// Applies a join intent. Returns `true` if it is new.
    pub(super) fn on_join_intent(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        ltime: LamportTime,
    ) -> bool {
        if !believes(ctx, ltime) {
            return false;
        }
        ctx.clock.witness(ltime);
        let Some((slot, status, known)) = known_status(ctx, node) else {
            return self.buffer(ctx, node, false, ltime);
        };
        if ltime <= known {
            return false;
        }
        // A peer has a later intent about this node than our last one, probably a leave from an
        // earlier run. Refute it.
        if slot == ctx.table.me() && ctx.is_member() {
            announce_join(ctx);
            return false;
        }
        if let Some(member) = ctx.table.entry_mut(slot) {
            member.status_ltime = ltime;
        }
        if status == Status::Leaving {
            self.set_status(ctx, slot, Status::Alive);
        }
        true
    }

    /// Reverts a leave that has the same Lamport time as a join, and returns `true` if it did.
    /// Within one run a leave is always later than the join. With equal times, the leave is from an
    /// earlier run, and the member has lost its clock since.
    fn undoes_leave(&mut self, ctx: &mut Ctx<'_>, join: &Intent) -> bool {
        let Some((slot, Status::Leaving, known)) = known_status(ctx, &join.node) else {
            return false;
        };
        let undoes = known == join.ltime && slot != ctx.table.me();
        if undoes {
            self.set_status(ctx, slot, Status::Alive);
        }
        undoes
    }

    /// Returns `true` if a peer has reported that a member left after its last known intent.
    pub(super) fn has_reported_leave(&self, member: &Member) -> bool {
        self.intents
            .get(member.name())
            .is_some_and(|intent| intent.leave && intent.ltime > member.status_ltime)
    }

    /// Stores an intent about an unknown member, or a leave of one that seems to be alive. Returns
    /// `true` if it is newer than the stored one.
    fn buffer(&mut self, ctx: &mut Ctx<'_>, node: &Name, leave: bool, ltime: LamportTime) -> bool {
        if self
            .intents
            .get(node)
            .is_some_and(|known| ltime <= known.ltime)
        {
            return false;
        }
        if self.intents.len() >= limits::INTENTS_BUFFERED_MAX && !self.intents.contains_key(node) {
            ctx.dropped("intent buffer", limits::INTENTS_BUFFERED_MAX, 1);
            return false;
        }
        self.intents.insert(
            node.clone(),
            BufferedIntent {
                leave,
                ltime,
                arrived: ctx.now,
            },
        );
        self.arm_reap(ctx);
        true
    }

    /// Returns the Serf part of a push/pull that lists `nodes`. If `nodes` is truncated, the
    /// statuses of the other members are left out too, because a peer refuses a state that is too
    /// long.
    pub(crate) fn local_state(&self, ctx: &Ctx<'_>, nodes: &[NodeState]) -> SerfState {
        let is_cut = nodes.len() < ctx.table.known();
        let listed: SortedSet<&Name> = if is_cut {
            nodes.iter().map(|node| &node.alive.node).collect()
        } else {
            SortedSet::new()
        };
        let is_shown = |member: &&Member| !is_cut || listed.contains(member.name());
        let shown = || ctx.table.listed().filter(is_shown);
        let Clocks {
            members,
            events,
            queries,
        } = self.clocks(ctx);
        SerfState {
            ltime: members,
            event_ltime: events,
            query_ltime: queries,
            statuses: shown()
                .map(|member| (member.name().clone(), member.status_ltime))
                .collect(),
            left: shown()
                .filter(|member| member.status == Status::Left)
                .map(|member| member.name().clone())
                .collect(),
            events: self.events.log().window(),
        }
    }

    fn clocks(&self, ctx: &Ctx<'_>) -> Clocks {
        Clocks {
            members: ctx.clock.time(),
            events: self.events.log().time(),
            queries: self.queries.seen().time(),
        }
    }

    /// Returns the digest of this node's state. It covers the user events since `since` that are
    /// still in this node's own window.
    pub(crate) fn digest(&self, ctx: &mut Ctx<'_>, since: LamportTime) -> Digest {
        let log = self.events.log();
        let events_since = since.max(log.window_floor());
        Digest {
            clocks: self.clocks(ctx),
            // Equal digests would skip the exchange that a first contact needs.
            members: ctx.table.digest() ^ u64::from(!self.history.has_contact()),
            events_since,
            events: log.digest(events_since..END),
        }
    }

    /// Merges the statuses of a peer's push/pull. None of them is rebroadcast. Leaves of members in
    /// `returned` are outdated and ignored.
    pub(crate) fn merge_statuses(
        &mut self,
        ctx: &mut Ctx<'_>,
        state: &SerfState,
        returned: &SortedSet<Name>,
    ) {
        let left: SortedSet<&Name> = state.left.iter().collect();
        for &(ref node, ltime) in state
            .statuses
            .iter()
            .filter(|(node, _)| left.contains(node) && !returned.contains(node))
        {
            let Some((slot, status, _)) = known_status(ctx, node) else {
                // The member left before this node knew it. If it appears, it has come back, and no
                // intent up to this time is new.
                self.on_join_intent(ctx, node, ltime);
                continue;
            };
            // The peer's side may have forced the member to leave while it could not reach it. The
            // member itself refutes that.
            if status == Status::Alive && slot != ctx.table.me() {
                self.buffer(ctx, node, true, ltime);
                continue;
            }
            // U-22: for a failed member the leave counts as one tick later, so that both sides
            // agree that it left. For any other member, a leave that was applied already is not
            // new, because the member may have come back since.
            let said = if status == Status::Failed {
                LamportTime(ltime.0.saturating_add(1))
            } else {
                ltime
            };
            self.on_leave_intent(
                ctx,
                &Intent {
                    ltime: said,
                    node: node.clone(),
                    prune: false,
                },
                ltime,
            );
            // The member may have announced this leave. If not, the members that applied it first
            // still ping it.
            if status == Status::Failed {
                self.contacts.on_reported_leave(slot);
            }
        }
        let mut walk = OrderedLookup::default();
        for &(ref node, ltime) in state
            .statuses
            .iter()
            .filter(|(node, _)| !left.contains(node))
        {
            let member = walk
                .slot(ctx.table, node)
                .and_then(|slot| ctx.table.find(slot));
            if member
                .is_some_and(|member| member.status != Status::None && ltime <= member.status_ltime)
            {
                ctx.clock.witness(ltime);
            } else {
                self.on_join_intent(ctx, node, ltime);
            }
            self.repeat_refutation(ctx, node, ltime);
        }
    }

    /// U-20: repeats the join intent that refuted a leave, if a peer has an older Lamport time for
    /// this node.
    fn repeat_refutation(&self, ctx: &mut Ctx<'_>, node: &Name, heard: LamportTime) {
        let own = ctx.table.own().status_ltime;
        if self.refuted && ctx.is_member() && *node == ctx.config.name && heard < own {
            broadcast_join(ctx, own);
        }
    }

    pub(super) fn arm_leaving_check(&self, ctx: &mut Ctx<'_>) {
        match self.leaving.first() {
            Some(&(since, _)) => ctx.arm(Timer::LeavingCheck, since + leaving_patience(ctx)),
            None => ctx.timers.disarm(Timer::LeavingCheck),
        }
    }

    /// U-20: marks members as alive that have been leaving for too long and still respond.
    pub(super) fn on_leaving_check(&mut self, ctx: &mut Ctx<'_>) {
        let patience = leaving_patience(ctx);
        let is_due = |&&(since, _): &&(Time, Slot)| ctx.now.since(since) >= patience;
        // The list is sorted by time, so only the members that are due are visited.
        let due: Vec<(Time, Slot)> = self.leaving.iter().take_while(is_due).copied().collect();
        for (since, slot) in due {
            let Some(member) = ctx.table.entry(slot) else {
                continue;
            };
            if member.is_alive() {
                ctx.log(Log::LeavingReverted(member.name().clone()));
                self.set_status(ctx, slot, Status::Alive);
            } else {
                // The member is suspected. Restart its wait, to check it again after the suspicion.
                ctx.table.set_status(slot, Status::Leaving, ctx.now);
                self.leaving.remove(&(since, slot));
                self.leaving.insert((ctx.now, slot));
            }
        }
        self.arm_leaving_check(ctx);
    }
}

/// Returns how long a member may be leaving before it is checked (U-20):
/// `broadcast_timeout + leave_propagate_delay + suspicion_min * suspicion_max_mult`.
pub(super) fn leaving_patience(ctx: &Ctx<'_>) -> core::time::Duration {
    let serf = &ctx.config.serf;
    let (_, longest) = ctx.config.swim.suspicion_times(ctx.members());
    serf.broadcast_timeout
        .saturating_add(serf.leave_propagate_delay)
        .saturating_add(longest)
}

/// Applies a new join intent to this node and broadcasts it (protocol.md 2.3).
pub(super) fn announce_join(ctx: &mut Ctx<'_>) {
    let ltime = ctx.clock.time();
    ctx.clock.witness(ltime);
    ctx.table.own_mut().status_ltime = ltime;
    broadcast_join(ctx, ltime);
}

/// Adopts the time of an unknown join intent about this node, from an earlier run or from
/// another node with our name. It is not answered with a newer one, because two nodes with the
/// same name would outbid each other forever.
fn adopt_join(ctx: &mut Ctx<'_>, ltime: LamportTime) {
    if believes(ctx, ltime) {
        ctx.clock.witness(ltime);
        let own = ctx.table.own_mut();
        own.status_ltime = own.status_ltime.max(ltime);
    }
}

fn broadcast_join(ctx: &mut Ctx<'_>, ltime: LamportTime) {
    let node = ctx.config.name.clone();
    let intent = Intent {
        ltime,
        node: node.clone(),
        prune: false,
    };
    ctx.broadcast_intent(node, SerfMessage::Join(intent), &[], None);
}

fn believes(ctx: &mut Ctx<'_>, ltime: LamportTime) -> bool {
    let is_plausible = ctx.clock.believes(ctx.now, ltime);
    ctx.check_time(is_plausible, "Lamport time of a join or leave")
}

/// Returns slot, status and Lamport time of a member, or `None` if Serf does not list it.
fn known_status(ctx: &Ctx<'_>, node: &Name) -> Option<(Slot, Status, LamportTime)> {
    let slot = ctx.table.slot(node)?;
    let member = ctx
        .table
        .find(slot)
        .filter(|member| member.status != Status::None)?;
    Some((slot, member.status, member.status_ltime))
}
