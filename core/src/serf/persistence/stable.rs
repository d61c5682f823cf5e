//! Saves and loads the state of the Serf layer that survives an upgrade or a move.
//!
//! Another release can read only the stable part of a checkpoint (`state/stable.rs`). Indexes and
//! timers are rebuilt from that part, and everything else starts as in a new node.

use super::snapshot::{SnapshotFile, record_clock};
use crate::api::event::Status;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::contacts::Contacts;
use crate::serf::contacts::former::FormerMembers;
use crate::state::ctx::Ctx;
use crate::state::members::Table;
use crate::state::stable::{StableExpiries, StableSerf};
use crate::state::timer::Timer;
use crate::swim::Swim;

/// Returns the state that survives an upgrade.
pub(crate) fn save(serf: &Serf) -> StableSerf {
    let (events, held_events) = serf.events.save();
    StableSerf {
        held_members: serf.coalescer.save(),
        has_joined: serf.contacts.has_joined(),
        former: serf.contacts.save_former(),
        events,
        held_events,
        queries: serf.queries.seen().save(),
    }
}

/// Returns when former members expire.
pub(crate) fn save_expiries(serf: &Serf) -> StableExpiries {
    StableExpiries {
        former: serf.contacts.save_expiries(),
    }
}

/// Loads the result of [`save`] into a new layer. The member table must be filled already.
pub(crate) fn load(
    serf: &mut Serf,
    ctx: &mut Ctx<'_>,
    swim: &mut Swim,
    saved: StableSerf,
    expiries: StableExpiries,
    has_contact: bool,
) {
    if has_contact {
        serf.delivery().assume_contact();
        // The time of the last answer is not saved, so the silence starts afresh.
        swim.end_silence(ctx);
    }
    let me = ctx.table.me();
    serf.leaving = ctx
        .table
        .entries()
        .filter(|(slot, member)| member.status == Status::Leaving && *slot != me)
        .map(|(slot, member)| (member.status_since, slot))
        .collect();
    serf.arm_leaving_check(ctx);
    serf.arm_reap(ctx);
    serf.coalescer.load(ctx, saved.held_members);
    let former = FormerMembers::resumed(saved.former, expiries.former);
    serf.contacts.load(ctx, saved.has_joined, former);
    serf.contacts.begin_contact(ctx, swim);
    serf.events.load(ctx, saved.events, saved.held_events);
    serf.queries.seen_mut().load(saved.queries);
    if !ctx.is_member() {
        Contacts::pause(ctx);
        ctx.append_to_snapshot(&Line::Leave);
    }
    // The saved state does not include the length of the snapshot file. Mark the file as stale, so
    // that it is rewritten instead of appended to.
    serf.snapshot = SnapshotFile::stale();
    record_clock(ctx);
    ctx.append_to_snapshot(&Line::QueryClock(serf.queries.seen().last()));
}

/// Gives a layer that was loaded from `old` what the same process still needs after a move.
pub(crate) fn take_over(serf: &mut Serf, table: &Table, old: &Serf, old_table: &Table) {
    let Serf {
        refuted,
        declared,
        intents,
        contacts,
        events,
        queries,
        runs,
        // `load` has restored or rebuilt these.
        leaving: _,
        coalescer: _,
        snapshot: _,
        // These belong to commands and messages that the move ends.
        leave: _,
        ending: _,
        waits: _,
        tags: _,
        direct: _,
        why: _,
        // Other members repeat these in push/pulls, or are asked again.
        prunes: _,
        inheritance: _,
        releases: _,
    } = old;
    serf.intents.clone_from(intents);
    serf.declared.clone_from(declared);
    serf.refuted = *refuted;
    serf.contacts.take_over(contacts, old_table, table);
    serf.events.take_over(events);
    serf.queries.take_over(queries);
    serf.runs.take_over(runs);
}

/// Tells the application and other members of this node's new address.
pub(crate) fn announce_move(serf: &mut Serf, ctx: &mut Ctx<'_>, swim: &mut Swim) {
    // These timers find their own next deadlines.
    ctx.arm(Timer::ResponsesEnd, ctx.now);
    ctx.arm(Timer::Runs, ctx.now);
    swim.update(ctx, ctx.table.own().identity.meta.clone(), None);
    serf.contacts.on_own_move(ctx, swim);
}
