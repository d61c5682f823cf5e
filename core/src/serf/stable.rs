//! Saves and loads the state of the Serf layer that survives an upgrade.
//!
//! Another release can read only the stable part of a checkpoint (`state/stable.rs`). Indexes and
//! timers are rebuilt from that part, and everything else starts as in a new node.

use crate::api::event::Status;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::contacts::Contacts;
use crate::serf::snapshot::{SnapshotFile, record_clock};
use crate::state::ctx::Ctx;
use crate::state::stable::{StableDelivery, StableJoins, StableSerf};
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

/// Returns the options for events and runs, and whether this node has had its first push/pull.
pub(crate) const fn save_delivery(serf: &Serf) -> StableDelivery {
    StableDelivery {
        replay: serf.history.replays(),
        direct_send: serf.direct.is_enabled(),
        accept_runs: serf.runs.offers.accepts_runs,
        run_handlers: serf.runs.offers.has_handlers,
        has_contact: serf.history.has_contact(),
    }
}

/// Returns the settings of joins that are not part of the configuration.
pub(crate) const fn save_joins(serf: &Serf) -> StableJoins {
    StableJoins {
        bind_port: serf.contacts.bind_port(),
    }
}

/// Loads the result of [`save`] into a new layer. The member table must be filled already.
pub(crate) fn load(
    serf: &mut Serf,
    ctx: &mut Ctx<'_>,
    swim: &mut Swim,
    saved: StableSerf,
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
    serf.contacts.load(ctx, saved.has_joined, saved.former);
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
