//! Reaping (protocol.md 2.5): forgets old entries, so that memory stays bounded as members come and
//! go.
//!
//! | Entry | Expires after |
//! |---|---|
//! | failed member | `reconnect_timeout` |
//! | member that left, old address of a member that moved | `tombstone_timeout` |
//! | buffered intent | `recent_intent_timeout` |
//! | tombstone | `swim.tombstone` |
//! | former member with the tag `forget_after` | `reconnect_timeout` (`contacts/former.rs`) |
//! | other former member | when newer ones displace it |
//!
//! That tag shortens the timeout of a member that has failed or left (`api/forget_after.rs`).
//!
//! An entry expires when it is strictly older than its timeout. A member's age counts from its last
//! change of status, so a force-leave resets the age of a failed member. Serf keeps counting from
//! the failure (U-36). The age of an inherited failure includes the time before this node heard of
//! it.
//!
//! Serf scans every `reap_interval`. Here that is the minimum time between scans, and the timer
//! sleeps until the next expiry, so that an idle node does not wake up.

use alloc::vec::Vec;
use core::time::Duration;

use crate::api::config::Config;
use crate::api::event::{MemberEventKind, Status};
use crate::api::forget_after::shortened;
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::contacts::former::Peer;
use crate::serf::intent::buffer::{BufferedIntent, IntentKind};
use crate::serf::intent::removals::record_removal_of;
use crate::state::ctx::Ctx;
use crate::state::members::{Member, Table};
use crate::state::timer::Timer;

/// Why a member is forgotten.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::serf) enum Erasure {
    Expired,
    Pruned,
    /// It was inherited as failed from a member that had missed its leave (`inherit.rs`).
    Disproved,
}

/// The last time at which an entry about a member is still kept.
struct Expiry {
    slot: Slot,
    at: Time,
}

impl Serf {
    /// Arms the reap timer for `reap_interval` from now, unless it is due sooner.
    pub(in crate::serf) fn arm_reap(&self, ctx: &mut Ctx<'_>) {
        arm_by(ctx, ctx.now + ctx.config.serf.reap_interval);
    }

    /// Returns the time when the next entry expires.
    fn next_expiry(&self, ctx: &Ctx<'_>) -> Option<Time> {
        let serf = &ctx.config.serf;
        let moved = expiries(ctx.table, self.contacts.moved(), |_| serf.tombstone_timeout);
        let members = member_expiries(ctx.table, ctx.config)
            .chain(moved)
            .map(|expiry| expiry.at);
        let intents = self.intents.oldest();
        let intents = intents.map(|arrived| arrived + serf.recent_intent_timeout);
        let tombstone = ctx.table.tombstones.oldest();
        let tombstone = tombstone.map(|since| since + ctx.config.swim.tombstone);
        let others = tombstone.into_iter().chain(self.contacts.next_expiry());
        Some(members.chain(intents).chain(others).min()?.next())
    }

    pub(in crate::serf) fn on_reap(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        let serf = &ctx.config.serf;
        // This node keeps its own entry after a leave, because it may rejoin.
        let due = member_expiries(ctx.table, ctx.config)
            .filter(|expiry| expiry.at < now && expiry.slot != ctx.table.me());
        for expiry in due.collect::<Vec<_>>() {
            self.erase(ctx, expiry.slot, Erasure::Expired);
        }
        self.contacts.expire(ctx);
        self.intents.expire(now, serf.recent_intent_timeout);
        ctx.table
            .expire_tombstones(now.earlier(ctx.config.swim.tombstone));
        if let Some(expiry) = self.next_expiry(ctx) {
            ctx.arm(Timer::Reap, expiry.max(now + serf.reap_interval));
        }
    }

    /// Forgets a member and emits a reap event.
    pub(in crate::serf) fn erase(&mut self, ctx: &mut Ctx<'_>, slot: Slot, erasure: Erasure) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let name = member.name().clone();
        let addr = member.identity.addr;
        let ltime = member.status_ltime;
        // A failed member may still be running behind a partition when its entry expires. Let
        // `Contacts` remember it, so that it is still pinged (U-45) and keeps its snapshot line.
        let may_return = member.status == Status::Failed && erasure == Erasure::Expired;
        let timeout = member
            .forget_after()
            .map(|_| ctx.config.serf.reconnect_timeout);
        let expires = timeout.map(|timeout| ctx.now + timeout);
        let former = Peer::reaped(addr, expires, ctx.now, member.status_since);
        ctx.log(match erasure {
            Erasure::Pruned => Log::MemberReapForced(name.clone(), addr),
            Erasure::Expired | Erasure::Disproved => Log::MemberReap(name.clone()),
        });
        let is_former = self
            .contacts
            .forget(slot, &name, may_return.then_some(former));
        if !is_former {
            ctx.append_to_snapshot(&Line::NotAlive(name.clone()));
        }
        ctx.coordinates.forget(slot);
        ctx.round_trips.forget(slot);
        self.prunes.remove(slot);
        if erasure == Erasure::Pruned {
            record_removal_of(ctx, slot, true);
        }
        // Intents that are still in flight must not count as new (U-21).
        let placeholder = BufferedIntent {
            kind: IntentKind::Placeholder,
            ltime,
            arrived: ctx.now,
        };
        self.intents.insert(&name, placeholder);
        self.arm_reap(ctx);
        // Emit first, so that the event shows the member's last status.
        self.emit(ctx, slot, MemberEventKind::Reap);
        ctx.table.past.inherited.remove(&name);
        self.set_status(ctx, slot, Status::None);
        if let Some(member) = ctx.table.find_mut(slot) {
            // Keep the Lamport time only for a pruned member, because `Member::pruned_at` takes a
            // nonzero time to mean that the member was pruned.
            member.status_ltime = match erasure {
                Erasure::Pruned => ltime,
                Erasure::Expired | Erasure::Disproved => LamportTime(0),
            };
            member.last_event = None;
        }
    }
}

/// Arms the reap timer for `latest`, unless it is due sooner.
pub(in crate::serf) fn arm_by(ctx: &mut Ctx<'_>, latest: Time) {
    if ctx
        .timers
        .deadline(Timer::Reap)
        .is_none_or(|at| at > latest)
    {
        ctx.arm(Timer::Reap, latest);
    }
}

/// Returns the expiries of the failed members, and then of the members that left.
fn member_expiries(table: &Table, config: &Config) -> impl Iterator<Item = Expiry> {
    let limited = |timeout| move |member: &Member| shortened(timeout, member.forget_after());
    let serf = &config.serf;
    let left = expiries(table, table.left().iter(), limited(serf.tombstone_timeout));
    expiries(
        table,
        table.failed().iter(),
        limited(serf.reconnect_timeout),
    )
    .chain(left)
}

/// Returns each member with the time at which its status is `timeout` old.
fn expiries<'a>(
    table: &Table,
    slots: impl Iterator<Item = &'a Slot>,
    timeout: impl Fn(&Member) -> Duration,
) -> impl Iterator<Item = Expiry> {
    slots.filter_map(move |&slot| {
        let member = table.find(slot)?;
        let at = member.status_since + timeout(member).saturating_sub(table.inherited_age(member));
        Some(Expiry { slot, at })
    })
}
