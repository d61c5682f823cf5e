//! Saves and loads the state of the Serf layer that survives an upgrade.

use crate::api::event::Status;
use crate::formats::snapshot::Line;
use crate::serf::Serf;
use crate::serf::contacts::Contacts;
use crate::serf::seen::Seen;
use crate::serf::snapshot::{SnapshotFile, note_clock};
use crate::state::ctx::Ctx;
use crate::state::stable::StableSerf;

impl Serf {
    /// Returns the state that survives an upgrade.
    pub(crate) fn save(&self) -> StableSerf {
        let (has_joined, former) = self.contacts.save();
        let (events, held_events) = self.events.save();
        StableSerf {
            held_members: self.coalescer.save(),
            has_joined,
            former,
            events,
            held_events,
            queries: self.queries.seen().save(|&id| id),
        }
    }

    /// Loads that state into a new layer. The member table is already filled.
    pub(crate) fn load(&mut self, ctx: &mut Ctx<'_>, saved: StableSerf) {
        let me = ctx.table.me();
        let leaving = ctx.table.entries().filter_map(|(slot, member)| {
            (member.status == Status::Leaving && slot != me).then_some((member.status_since, slot))
        });
        self.leaving = leaving.collect();
        self.arm_leaving_check(ctx);
        self.arm_reap(ctx);
        self.coalescer.load(ctx, saved.held_members);
        self.contacts.load(ctx, saved.has_joined, saved.former);
        self.events.load(ctx, saved.events, saved.held_events);
        self.queries.seen_mut().load(saved.queries, Seen::insert);
        if !ctx.is_member() {
            Contacts::pause(ctx);
            ctx.note(&Line::Leave);
        }
        // The length of the snapshot file is unknown, so the next input rewrites it.
        self.snapshot = SnapshotFile::stale();
        note_clock(ctx);
        ctx.note(&Line::EventClock(self.events.seen().last()));
        ctx.note(&Line::QueryClock(self.queries.seen().last()));
    }
}
