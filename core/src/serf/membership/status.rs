//! The status of each member, and the member events that report it (protocol.md 2.2).
//!
//! Applications need to know whether a member is gone on purpose. The status therefore combines
//! SWIM's events, which this file applies, with join and leave intents (`intent/`).
//!
//! ```text
//!       SWIM join            leave intent
//! None ----------> Alive ------------------> Leaving
//!                    |   <------------------    |
//!          SWIM dead |  join intent, timeout    | SWIM dead
//!                    v                          v
//!                  Failed -----------------> Left
//!                            leave intent
//! ```
//!
//! A SWIM join makes a member `Alive` from any status. `reap.rs` takes `Failed` and `Left` members
//! back to `None`, which means not listed, and `inherit.rs` adds members as `Failed`. No event is
//! emitted when an intent or the timeout moves a member between `Alive` and `Leaving`.
//!
//! Invariant: `Serf::leaving` holds exactly the members that are `Leaving`, apart from this node.
//! It is sorted by their `status_since`.
//!
//! Differences from Serf:
//! - When SWIM declares an `Alive` member dead, it goes straight to `Left` in two cases: the member
//!   sent the `dead` message itself (U-19), or a newer leave intent about it is buffered. In Serf,
//!   a lost intent turns a leave into a failure.
//! - A `Leaving` member that keeps responding becomes `Alive` again after [`leaving_timeout`]. In
//!   Serf, a lost refutation can keep it `Leaving` forever (U-20).

use alloc::vec::Vec;
use core::time::Duration;

use super::declared;
use crate::api::event::{Event, MemberEventKind, Status};
use crate::api::forget_after;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::intent::buffer::IntentKind;
use crate::serf::intent::removals::record_removal_of;
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{SwimState, tags};

/// A member that comes back within this time after it failed counts as flapping, as in Serf.
const FLAP_TIMEOUT: Duration = Duration::from_secs(60);

impl Serf {
    /// Handles a member that SWIM has seen for the first time, or that has come back.
    pub(in crate::serf) fn on_member_join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        slot: Slot,
    ) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let name = member.name().clone();
        let addr = member.identity.addr;
        let status_age = ctx.table.status_age(member, ctx.now);
        let has_failed = member.status == Status::Failed;
        // An intent about a new member may have arrived earlier, and been buffered. If it is a
        // join, adopt its Lamport time. If it is a leave, it may be stale, so keep it buffered. It
        // applies only once SWIM declares the member dead (U-20).
        if member.status == Status::None
            && let Some(intent) = self.intents.get(&name)
            && intent.kind != IntentKind::Leave
            && let Some(member) = ctx.table.entry_mut(slot)
        {
            member.status_ltime = intent.ltime;
            self.intents.remove(&name);
        }
        if has_failed && status_age < FLAP_TIMEOUT {
            ctx.measure(Measurement::Flap);
        }
        if has_failed || self.contacts.is_forced(slot) {
            declared::notify(ctx, &self.contacts, slot, self.queries.seen().time());
        }
        ctx.table.past.inherited.remove(&name);
        ctx.evidence.leavers.on_return(&name);
        // A member that returns from its snapshot sends no join intent. Without this, a peer that
        // still has the removal would apply it to the member's next failure.
        if let Some(removal) = ctx.table.past.removals.remove(&name)
            && let Some(member) = ctx.table.entry_mut(slot)
        {
            member.status_ltime = member.status_ltime.max(removal.ltime);
        }
        // A returning member may mean that a partition has healed, so look for the members and user
        // events that this node has missed.
        if self.contacts.on_arrival(slot, &name) || has_failed {
            swim.shared.schedule.maybe_request_early(ctx);
            self.events.on_return(ctx, &name);
        }
        // If this node learns of a member before its first push/pull, others are gossiping to it,
        // which means that they already list it. Fetch the full state from this member, unless a
        // push/pull is under way.
        if !self.events.past().has_contact()
            && slot != ctx.table.me()
            && !swim.streams().has_running_exchange()
        {
            self.contacts.on_unknown_sender(ctx, swim, addr);
        }
        self.set_status(ctx, slot, Status::Alive);
        ctx.append_to_snapshot(&Line::Alive(name.clone(), addr));
        self.snapshot.record_expiry(ctx, slot);
        check_own_tags(ctx, slot);
        ctx.log(Log::MemberJoin(name, addr));
        self.emit(ctx, slot, MemberEventKind::Join);
        self.inheritance
            .continue_search(ctx, &mut self.direct.transfers);
    }

    /// Handles a member whose metadata has changed.
    pub(in crate::serf) fn on_member_update(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(member) = ctx.table.find(slot)
            && member.status != Status::None
        {
            ctx.log(Log::MemberUpdate(member.name().clone()));
            self.snapshot.record_tags(ctx, slot);
            check_own_tags(ctx, slot);
            self.emit(ctx, slot, MemberEventKind::Update);
        }
    }

    /// Handles a member that SWIM has declared dead, and decides whether it left or failed.
    pub(in crate::serf) fn on_member_gone(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let name = member.name().clone();
        let addr = member.identity.addr;
        // U-19: a member that announced its own death has left, even if its leave intent was lost.
        let is_announced = member.state() == Some(SwimState::Left);
        let left = match member.status {
            Status::Leaving => true,
            Status::Alive => is_announced || self.has_buffered_leave(member),
            Status::None | Status::Left | Status::Failed => return,
        };
        if left {
            self.set_status(ctx, slot, Status::Left);
            // If the member's own `dead` message has not arrived, its agent may still be running.
            // This node keeps pinging members that were forced to leave, so record the leave as
            // forced.
            if !is_announced {
                self.contacts.on_forced_leave(ctx, slot);
            }
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
            ctx.log(Log::MemberLeave(name, addr));
            self.emit(ctx, slot, MemberEventKind::Leave);
        } else {
            self.set_status(ctx, slot, Status::Failed);
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
            // The `Failed` line lets a restarted agent contact failed members too. Serf ignores the
            // line (U-28).
            ctx.append_to_snapshot(&Line::Failed(name.clone(), addr));
            self.snapshot.record_expiry(ctx, slot);
            ctx.log(Log::MemberFailed(name, addr));
            self.emit(ctx, slot, MemberEventKind::Failed);
            self.contacts.arm_reconnect(ctx);
            self.events.log_mut().on_separation();
        }
        if slot != ctx.table.me() {
            self.contacts.record_exit(left);
        }
        self.contacts.on_gone(ctx, addr);
    }

    /// Sets the status of a member and updates the lists of failed, left and leaving members.
    pub(in crate::serf) fn set_status(&mut self, ctx: &mut Ctx<'_>, slot: Slot, status: Status) {
        let since = ctx
            .table
            .find(slot)
            .map_or(Time::ZERO, |member| member.status_since);
        ctx.table.set_status(slot, status, ctx.now);
        self.leaving.remove(&(since, slot));
        if status == Status::Leaving && slot != ctx.table.me() {
            self.leaving.insert((ctx.now, slot));
            // If the timer is already armed, leave it, because the older entries are due first.
            ctx.arm_if_idle(Timer::LeavingCheck, ctx.now + leaving_timeout(ctx));
        }
        if matches!(status, Status::Failed | Status::Left) {
            self.arm_reap(ctx);
        }
        if status == Status::Left {
            record_removal_of(ctx, slot, false);
        }
        if matches!(status, Status::Left | Status::None)
            && let Some(addr) = ctx.table.find(slot).map(|member| member.identity.addr)
        {
            self.contacts.release(ctx.table, addr, status);
        }
    }

    /// Emits a member event, through the coalescer if it is enabled. Emits nothing about a member
    /// that this process has never seen alive (`inherit.rs`).
    pub(in crate::serf) fn emit(&mut self, ctx: &mut Ctx<'_>, slot: Slot, kind: MemberEventKind) {
        let Some(info) = ctx.table.entry(slot).map(Member::info) else {
            return;
        };
        if ctx.table.past.inherited.contains_key(&info.name) {
            if kind == MemberEventKind::Reap && info.status == Status::Left {
                ctx.log(Log::InheritedReaped(info.name.clone()));
                ctx.emit(Event::InheritedReaped(info));
            }
            return;
        }
        ctx.measure(Measurement::Member(kind));
        if ctx.config.serf.coalesce.is_some() {
            self.coalescer.add(ctx, kind, info);
            if self.coalescer.len() >= limits::COALESCED_MAX {
                self.coalescer.flush(ctx);
            }
        } else {
            let members = [info].into();
            ctx.emit(Event::Members { kind, members });
        }
    }

    /// Arms the timer for the member that has been leaving the longest.
    pub(in crate::serf) fn arm_leaving_check(&self, ctx: &mut Ctx<'_>) {
        match self.leaving.first() {
            Some(&(since, _)) => ctx.arm(Timer::LeavingCheck, since + leaving_timeout(ctx)),
            None => ctx.timers.disarm(Timer::LeavingCheck),
        }
    }

    /// Reverts members to `Alive` if they still respond after [`leaving_timeout`] (U-20).
    pub(in crate::serf) fn on_leaving_check(&mut self, ctx: &mut Ctx<'_>) {
        let timeout = leaving_timeout(ctx);
        // The list is sorted by time, so only the members that are due are visited.
        let due: Vec<(Time, Slot)> = self
            .leaving
            .iter()
            .take_while(|(since, _)| ctx.now.since(*since) >= timeout)
            .copied()
            .collect();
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

/// Warns if the member is this node, and has an invalid `forget_after`.
fn check_own_tags(ctx: &mut Ctx<'_>, slot: Slot) {
    if slot == ctx.table.me()
        && let Some(value) = tags::value(&ctx.table.own().identity.meta, forget_after::TAG)
        && forget_after::parse(value).is_none()
    {
        ctx.log(Log::InvalidForgetAfter(value.into()));
    }
}

/// Returns how long a member may be `Leaving`: the time to announce a leave, plus the longest
/// suspicion (U-20).
pub(in crate::serf) fn leaving_timeout(ctx: &Ctx<'_>) -> Duration {
    let serf = &ctx.config.serf;
    let (_, longest) = ctx.config.swim.suspicion_times(ctx.cluster_size());
    serf.broadcast_timeout
        .saturating_add(serf.leave_propagate_delay)
        .saturating_add(longest)
}
