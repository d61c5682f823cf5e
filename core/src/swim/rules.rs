//! State transitions of members on alive, suspect and dead messages (protocol.md 1.7, as changed by
//! deviations.md).

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::config::Wire;
use crate::api::io::Activity;
use crate::api::log::{Accusation, Log};
use crate::api::measurement::Measurement;
use crate::api::why::Reason;
use crate::base::identity::Identity;
use crate::base::limits;
use crate::base::types::{Incarnation, Meta, SeqNo, Slot};
use crate::state::broadcasts::Waiter;
use crate::state::ctx::{Ctx, To};
use crate::state::evidence::Exit;
use crate::state::members::{Member, Table};
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::state::timers::Timers;
use crate::swim::claim::{Claims, Ruling, announce_leave};
use crate::swim::own::Own;
use crate::swim::pings::Asked;
use crate::swim::reason::add_mark;
use crate::swim::shared::{Shared, SwimEvent};
use crate::swim::stopping::Stopping;
use crate::swim::suspicion::Suspicion;
use crate::swim::trust::{is_believable, is_far};
use crate::swim::verdict::{RefusedProbe, Suspects, SuspicionSource};
use crate::wire::tags::shows_native;
use crate::wire::{Accused, Alive, Message, SwimState};

/// The handling of an accepted alive message: gossiped to other members or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rebroadcast {
    /// It is gossiped, because others may not have received it.
    Yes,
    /// It is not gossiped, because the peer that sent it already gossips it to all members.
    No,
}

/// The live member that an accusation is about.
struct Admitted {
    slot: Slot,
    is_alive: bool,
    enough_accusers: bool,
    /// `true` if the accusation has a higher incarnation than the member had here.
    is_newer: bool,
}

/// The only part that makes a member alive, suspect or dead. It holds the evidence for that.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Rules {
    own: Own,
    suspects: Suspects,
    stopping: Stopping,
    claims: Claims,
    /// Set while this node is alone because the last other member has left on purpose.
    is_left_alone: bool,
}

impl Rules {
    /// `used` is the largest incarnation that the node used before it restarted.
    pub(super) fn new(used: Incarnation) -> Self {
        Self {
            own: Own::new(used),
            suspects: Suspects::default(),
            stopping: Stopping::default(),
            claims: Claims::default(),
            is_left_alone: false,
        }
    }

    pub(super) const fn own(&self) -> &Own {
        &self.own
    }

    pub(super) const fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    pub(super) const fn stopping(&self) -> &Stopping {
        &self.stopping
    }

    pub(super) const fn claims(&self) -> &Claims {
        &self.claims
    }

    pub(super) const fn is_left_alone(&self) -> bool {
        self.is_left_alone
    }

    /// Announces this node for the first time, or again after a leave.
    pub(super) fn bootstrap(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        let me = ctx.table.me();
        self.own.renew(ctx);
        ctx.table.set_state(me, Some(SwimState::Alive), ctx.now);
        shared.events.push(SwimEvent::Join(me));
        self.own.announce(ctx, None);
    }

    /// Changes this node's metadata and announces it with a new incarnation.
    pub(super) fn update(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        meta: Meta,
        waiter: Waiter,
    ) {
        self.own.renew(ctx);
        set_own_meta(ctx, meta);
        shared.events.push(SwimEvent::Update(ctx.table.me()));
        self.own.announce(ctx, Some(waiter));
    }

    /// Handles an alive message. Returns `true` if it was accepted as newer than the stored entry.
    pub(super) fn on_alive(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        alive: Alive,
        rebroadcast: Rebroadcast,
    ) -> bool {
        let slot = ctx.table.slot(&alive.node);
        let about_me = slot == Some(ctx.table.me());
        if (about_me && self.own.is_leaving())
            || !alive.versions.is_sane()
            || !is_believable(alive.incarnation)
        {
            return false;
        }
        // HashiCorp's agents cannot join through a node that lists such a member.
        if !about_me && !ctx.config.versions.accepts(alive.versions) {
            ctx.log(Log::Incompatible(alive.node));
            return false;
        }
        if let Err(error) = alive.node.check(ctx.config.serf.validate_names) {
            ctx.log(Log::BadName(error));
            return false;
        }
        if ctx.config.wire == Wire::Native && !about_me && !shows_native(&alive.meta) {
            ctx.log(Log::NotNative(alive.node));
            return false;
        }
        let slot = match slot {
            Some(slot) => self.is_news(ctx, shared, slot, &alive).then_some(slot),
            None => insert(ctx, &alive),
        };
        if let Some(slot) = slot {
            self.accept(ctx, shared, slot, alive, rebroadcast);
        }
        slot.is_some()
    }

    /// Returns `true` if an alive message replaces the entry in `slot`. Otherwise it is answered if
    /// its sender needs that.
    fn is_news(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        alive: &Alive,
    ) -> bool {
        let Some(member) = ctx.table.entry(slot) else {
            return false;
        };
        let (state, stored) = (member.state(), member.incarnation);
        let (is_me, same) = (slot == ctx.table.me(), alive.is_of(&member.identity));
        if !member.identity.addr.is_same(alive.addr) {
            match state {
                // The stored address may be invented, so the member cannot be checked there.
                None if is_far(stored, alive.incarnation) => return true,
                None => (),
                Some(_) if !is_me && is_reclaimable(ctx, member) => return true,
                Some(_) => {
                    self.claims.on_claim(ctx, shared, slot, alive.clone());
                    return false;
                }
            }
        }
        if shared.schedule.doubts(ctx, slot, alive.incarnation) {
            return false;
        }
        if is_me {
            if alive.incarnation > stored || (alive.incarnation == stored && !same) {
                let accused = Accused {
                    incarnation: alive.incarnation,
                    ..ctx.table.own().accused_by(&alive.node)
                };
                self.own.refute(ctx, shared, accused, Accusation::Alive);
            }
        } else if alive.incarnation > stored {
            return true;
        } else if let Some(state) = state {
            record_native_marker(ctx, slot, alive, stored);
            if state != SwimState::Alive {
                _ = accuse_again(ctx, slot);
            }
        } else if let Some(accusation) = accuse_again(ctx, slot) {
            // An old incarnation does not revive a forgotten member, because the message may come
            // from an old table (U-05). The accusation is sent directly: forgotten members get no
            // gossip, and this one may have restarted at another address.
            let to = To::new(alive.addr.socket_addr(), ctx.opening());
            ctx.send(Activity::Gossip, to, &[accusation]);
        }
        false
    }

    /// Stores an alive message that is newer than the member's entry.
    fn accept(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        alive: Alive,
        rebroadcast: Rebroadcast,
    ) {
        let Some(member) = ctx.table.entry_mut(slot) else {
            return;
        };
        let identity = if alive.is_of(&member.identity) {
            Arc::clone(&member.identity)
        } else {
            ctx.interner.share(alive.identity())
        };
        let before = member.state();
        let changed = member.identity.meta != identity.meta;
        let moved_from = Some(member.identity.addr).filter(|from| !from.is_same(alive.addr));
        let (addr, incarnation) = (alive.addr, alive.incarnation);
        ctx.measured.push(Measurement::Alive);
        member.incarnation = incarnation;
        ctx.table.forget_answer(slot);
        ctx.table.set_identity(slot, identity);
        self.suspects.end(ctx, &mut shared.pings, slot);
        if before != Some(SwimState::Alive) {
            ctx.table.set_state(slot, Some(SwimState::Alive), ctx.now);
        }
        // Serf must see the move before the join, while the member still has its old status.
        if let Some(from) = moved_from {
            shared.events.push(SwimEvent::Moved(slot, from));
        }
        match before {
            Some(SwimState::Alive | SwimState::Suspect) => {
                if changed {
                    shared.events.push(SwimEvent::Update(slot));
                }
                if before == Some(SwimState::Suspect) {
                    shared.events.push(SwimEvent::Refuted);
                }
            }
            Some(SwimState::Dead | SwimState::Left) => shared.events.push(SwimEvent::Join(slot)),
            None => {
                ctx.table.probe_order.insert(slot, ctx.rng);
                shared.events.push(SwimEvent::Join(slot));
            }
        }
        match rebroadcast {
            Rebroadcast::Yes => {
                ctx.broadcast(BroadcastKey::state(slot), &Message::Alive(alive), None)
            }
            Rebroadcast::No => ctx.queues.forget(slot),
        }
        self.stopping.end_before(slot, incarnation);
        self.claims
            .on_accepted(ctx, shared, slot, addr, incarnation);
    }

    /// Handles a suspicion: `accused.from` got no answer from `accused.node`.
    pub(super) fn on_suspect(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        accused: Accused,
        source: SuspicionSource,
    ) {
        let Some(admitted) = self.admit(ctx, shared, &accused) else {
            return;
        };
        let slot = admitted.slot;
        if slot == ctx.table.me() {
            self.own.refute(ctx, shared, accused, Accusation::Suspect);
        } else if admitted.is_alive {
            self.suspects.start(ctx, shared, slot, accused);
            // Members that have started since the announcement would hear only the suspicion.
            self.stopping.gossip(ctx, slot);
        } else if ctx.config.swim.lifeguard.ask_first && admitted.is_newer {
            self.suspects.renew(ctx, slot, accused);
        } else if !admitted.enough_accusers {
            self.suspects.confirm(ctx, slot, &accused, source);
        }
    }

    /// Handles a dead message. It is a leave if `accused.from` is the member itself.
    pub(super) fn on_dead(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, accused: Accused) {
        self.on_report(ctx, shared, accused, false);
    }

    /// The same for a gossiped one, which may say that a connection to the member `is_refused`.
    pub(super) fn on_report(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        accused: Accused,
        is_refused: bool,
    ) {
        let Some(Admitted { slot, .. }) = self.admit(ctx, shared, &accused) else {
            return;
        };
        let counts = if slot == ctx.table.me() {
            if !self.own.is_leaving() {
                return self.own.refute(ctx, shared, accused, Accusation::Dead);
            }
            true
        } else if accused.from == accused.node {
            // Ignore leaves while there is a claim to the name, because anyone can forge a leave.
            // The pings to the old address decide.
            !self.claims.contains(slot)
        } else {
            self.suspects.on_verdict(ctx, shared, slot, &accused)
        };
        if counts {
            self.mark_dead(
                ctx,
                shared,
                slot,
                accused,
                is_refused.then_some(Reason::Refused),
            );
        } else if is_refused {
            self.suspects.hear_of_refusal(slot);
        }
    }

    /// Makes a member dead or left. Without a `reason`, that of its suspicion is recorded.
    fn mark_dead(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        mut accused: Accused,
        reason: Option<Reason>,
    ) {
        let on_purpose = accused.from == accused.node;
        let suspicion = self.suspects.get(slot);
        let reason = match reason {
            _ if on_purpose => None,
            None | Some(Reason::Refused) if self.stopping.contains(slot) => Some(Reason::Stopped),
            None if suspicion.is_some_and(Suspicion::was_refused) => Some(Reason::Refused),
            None => Some(Reason::Silent),
            Some(_) => reason,
        };
        ctx.evidence.record_exit(Exit {
            name: accused.node.clone(),
            at: ctx.now,
            reason,
            reporter: accused.from.clone(),
            suspected_at: suspicion.map_or(ctx.now, Suspicion::started),
            listed_at: ctx
                .table
                .entry(slot)
                .map_or(ctx.now, |member| member.status_since),
        });
        if reason == Some(Reason::Refused) {
            add_mark(&mut accused);
        }
        self.suspects.end(ctx, &mut shared.pings, slot);
        shared.relays.forget(slot);
        let state = if on_purpose {
            SwimState::Left
        } else {
            SwimState::Dead
        };
        ctx.table.set_state(slot, Some(state), ctx.now);
        self.is_left_alone = on_purpose && !ctx.table.has_live_others();
        ctx.measure(Measurement::Dead);
        shared.events.push(SwimEvent::Leave(slot));
        self.stopping.end(slot);
        let waiter = (slot == ctx.table.me()).then_some(Waiter::LeaveDead);
        ctx.broadcast(BroadcastKey::state(slot), &Message::Dead(accused), waiter);
    }

    /// Returns the member that an accusation is about, or `None` if the accusation is ignored.
    /// Raises the member's stored incarnation to that of the accusation (U-03).
    fn admit(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        accused: &Accused,
    ) -> Option<Admitted> {
        if !is_believable(accused.incarnation) {
            return None;
        }
        let slot = ctx.table.slot(&accused.node)?;
        if shared.schedule.doubts(ctx, slot, accused.incarnation) {
            return None;
        }
        let me = ctx.table.me();
        let member = ctx.table.entry(slot)?;
        if accused.incarnation < member.incarnation {
            if slot == me {
                self.own.repeat(ctx);
            }
            return None;
        }
        let is_newer = accused.incarnation > member.incarnation;
        let admitted = member.is_live().then_some(Admitted {
            slot,
            is_alive: member.is_alive(),
            enough_accusers: member.enough_accusers,
            is_newer,
        });
        // This node's own incarnation is raised only by the refutation.
        if slot != me && accused.incarnation != member.incarnation {
            ctx.table.entry_mut(slot)?.incarnation = accused.incarnation;
        }
        admitted
    }

    /// Handles the announcement of a member that it stops.
    pub(super) fn on_stop_announced(&mut self, ctx: &mut Ctx<'_>, announced: &Accused) {
        if announced.node == ctx.config.name {
            self.own.refute_stop(ctx, announced.incarnation.next());
        } else if let Some(slot) = ctx.table.slot(&announced.node) {
            self.stopping.on_announced(ctx, slot, announced);
        }
    }

    /// Handles a probe by this node that nobody answered.
    pub(super) fn on_failed_probe(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        accused: Accused,
        refused: Option<RefusedProbe>,
    ) {
        if refused.is_some_and(|probe| self.suspects.is_gone(ctx, slot, probe)) {
            ctx.log(Log::MarkGone(accused.node.clone()));
            self.mark_dead(ctx, shared, slot, accused, Some(Reason::Refused));
        } else if ctx.table.find(slot).is_some_and(Member::is_live) {
            ctx.log(Log::Suspect(accused.node.clone()));
            self.on_suspect(ctx, shared, accused, SuspicionSource::Gossip);
            if let Some(probe) = refused {
                self.suspects
                    .record_refusal(ctx, &mut shared.pings, slot, probe);
            }
        }
    }

    /// Returns a suspect that must be probed out of turn, and counts that probe as started.
    pub(super) fn due_again(&mut self, ctx: &Ctx<'_>) -> Option<Slot> {
        self.suspects.due_again(ctx)
    }

    /// Handles an ack that does not belong to the running probe. `from` is `None` if it came over a
    /// stream. Returns `false` if this node does not wait for it.
    pub(super) fn on_ack(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        from: Option<SocketAddr>,
        seq: SeqNo,
    ) -> bool {
        match shared.pings.answer(seq) {
            Some(Asked::Suspect(slot)) => self.suspects.on_answer(ctx, shared, slot, from),
            Some(Asked::Claimed(slot)) => self.claims.refuse(ctx, shared, slot),
            Some(Asked::Claimant(slot)) => {
                if self.claims.on_claimant_answer(slot) {
                    self.advance_claim(ctx, shared, slot);
                }
            }
            Some(Asked::Absent(addr)) => shared.events.push(SwimEvent::AbsentAnswer(addr)),
            Some(Asked::Unproven(slot) | Asked::Called(slot)) => {
                if let Some(addr) = ctx.table.find(slot).map(|member| member.identity.addr) {
                    ctx.prove(slot, addr);
                }
            }
            None => return false,
        }
        true
    }

    /// Handles a nack that arrives after the end of its probe.
    pub(super) fn on_late_nack(&mut self, shared: &Shared, seq: SeqNo) {
        if let Some(Asked::Suspect(slot)) = shared.pings.purpose(seq) {
            self.suspects.corroborate(slot);
        }
    }

    /// Runs the next step of a suspicion: a direct ping, or the dead message.
    pub(super) fn advance_suspicion(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        if let Some(accused) = self.suspects.on_timer(ctx, shared, slot) {
            self.mark_dead(ctx, shared, slot, accused, None);
        }
    }

    /// Runs the next step of the claim to a member's name.
    pub(super) fn advance_claim(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        match self.claims.on_timer(ctx, shared, slot) {
            Some(Ruling::TakeOwnName(old)) => {
                ctx.log(Log::NameMoved(old.node, old.addr));
                self.own.take_over(ctx, old.incarnation);
                announce_leave(ctx, slot, old.incarnation);
            }
            Some(Ruling::Gone(accused)) => {
                self.mark_dead(ctx, shared, slot, accused, Some(Reason::Moved))
            }
            Some(Ruling::Move(alive)) => {
                self.accept(ctx, shared, slot, alive, Rebroadcast::Yes);
                shared.arm_periodic(ctx);
            }
            None => (),
        }
    }

    /// Announces that this node leaves. The node continues to answer pings.
    pub(super) fn leave(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        self.own.set_leaving(true);
        self.on_dead(ctx, shared, ctx.table.own().accused_by(&ctx.config.name));
    }

    /// Rejoins the cluster after a leave, in the same process (U-15).
    pub(super) fn rejoin(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        self.own.set_leaving(false);
        self.bootstrap(ctx, shared);
        shared.arm_periodic(ctx);
    }

    /// Checks the invariants of suspicions, stops and claims (protocol.md 3.1).
    pub(super) fn check(
        &self,
        shared: &Shared,
        table: &Table,
        timers: &Timers,
    ) -> Result<(), String> {
        self.suspects.check(table, timers)?;
        let is_gone = |slot| !table.find(slot).is_some_and(Member::is_live);
        if let Some(slot) = self.stopping.slots().find(|&slot| is_gone(slot)) {
            return Err(format!(
                "the member in {slot:?} is gone, but still expected to stop"
            ));
        }
        shared
            .pings
            .check_owners(self.suspects.pings().chain(self.claims.pings()))?;
        if let Some(slot) = shared.relays.members().find(|&slot| is_gone(slot)) {
            return Err(format!(
                "there is a way to or through {slot:?}, which is gone"
            ));
        }
        self.claims.check(timers)
    }
}

/// Adds an entry for the unknown member of an alive message. Returns `None` if it is refused.
fn insert(ctx: &mut Ctx<'_>, alive: &Alive) -> Option<Slot> {
    // Upstream keeps a dead placeholder for a member with incarnation 0 (U-37).
    if alive.incarnation == Incarnation(0) {
        return None;
    }
    let identity = ctx.interner.share(alive.identity());
    let slot = ctx.table.insert(identity, ctx.now);
    if slot.is_none() {
        ctx.dropped("member table", limits::MEMBERS_MAX, 1);
    }
    slot
}

/// Answers a stale alive message with a suspicion, so that a restarted member learns which
/// incarnation to refute (U-04).
///
/// The suspicion has the stored incarnation and does not depend on the member's stored state. A
/// live member refutes it, so it does no harm. It is sent at most once per member and probe
/// interval. Returns `None` if it is not due.
fn accuse_again(ctx: &mut Ctx<'_>, slot: Slot) -> Option<Message> {
    let (now, interval) = (ctx.now, ctx.config.swim.probe_interval);
    if !ctx.table.may_answer(slot, now, interval) {
        return None;
    }
    let member = ctx.table.entry(slot)?;
    let suspicion = Message::Suspect(member.accused_by(&ctx.config.name));
    let key = BroadcastKey {
        slot,
        kind: BroadcastKind::suspicion(Some(ctx.table.me())),
    };
    if !ctx.queues.swim.contains(&key) {
        ctx.push(key, &suspicion, None);
    }
    Some(suspicion)
}

/// Changes this node's metadata without announcing it. After a leave, an announcement would
/// bring the node back. A rejoin announces the new metadata.
pub(crate) fn set_own_meta(ctx: &mut Ctx<'_>, meta: Meta) {
    let identity = ctx.interner.share(Identity {
        meta,
        ..(*ctx.table.own().identity).clone()
    });
    ctx.table.set_identity(ctx.table.me(), identity);
}

/// Updates whether a member supports the native encoding, from an alive message that is not newer
/// than its entry.
///
/// An agent that was replaced in place restarts with a low incarnation, so its first alive message
/// is ignored as stale. If the message shows no native support, gossip switches to memberlist's
/// encoding, which every agent understands. Only a message with the stored incarnation restores
/// native support.
fn record_native_marker(ctx: &mut Ctx<'_>, slot: Slot, alive: &Alive, stored: Incarnation) {
    let known = ctx
        .table
        .find(slot)
        .filter(|member| member.identity.meta == alive.meta);
    let native = known.map_or_else(|| shows_native(&alive.meta), Member::announces_native);
    if !native || alive.incarnation == stored {
        ctx.table.set_native(slot, native);
    }
}

/// Returns `true` if another address may take over the name of a member that is gone (protocol.md
/// 1.7). With `ask_first` a leave is not enough, because anyone can forge one. The old address is
/// pinged first ([`Claims::on_claim`]).
fn is_reclaimable(ctx: &Ctx<'_>, member: &Member) -> bool {
    let reclaim = ctx.config.swim.dead_reclaim;
    match member.state() {
        None => true,
        Some(SwimState::Left) => !ctx.config.swim.lifeguard.ask_first,
        Some(SwimState::Dead) => !reclaim.is_zero() && ctx.now.since(member.state_since) > reclaim,
        Some(SwimState::Alive | SwimState::Suspect) => false,
    }
}
