//! Writes the state that a restart needs to the snapshot file (protocol.md 2.13, cli.md 3.9).
//!
//! Lines are written at the end of each input, so that a kill loses none of them. Upstream buffers
//! them. Clocks that advance without an event are written within 500 ms.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::Status;
use crate::api::io::{Persist, PersistError, PersistId};
use crate::api::log::Log;
use crate::api::why::Cause;
use crate::base::lamport::LamportTime;
use crate::base::sorted::SortedMap;
use crate::base::time::Time;
use crate::formats::snapshot::{Line, Parsed, SnapshotState, should_compact};
use crate::serf::contacts::former::FormerMembers;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;

/// Maximum delay before an advanced clock is written (protocol.md 2.13).
const CLOCK_INTERVAL: Duration = Duration::from_millis(500);
/// Time between two attempts to rewrite the file after a write error (protocol.md 2.13).
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The snapshot file. Its next lines are in [`Ctx::snapshot`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SnapshotFile {
    /// Set if the file ends in the middle of a line and must be rewritten before anything is
    /// appended.
    stale: bool,
    /// Set after a write error, until a rewrite succeeds.
    failed: bool,
    /// Time of the last rewrite after a write error.
    retried: Option<Time>,
    file_bytes: u64,
    compacted_bytes: u64,
    /// Rewrites that are not known to be durable, with their length in bytes.
    rewrites: SortedMap<PersistId, u64>,
    /// The record of a leave, while it is not known to be durable.
    leave: Option<PersistId>,
}

impl SnapshotFile {
    /// Continues the file of an earlier run, which has `file_bytes`.
    pub(super) fn new(parsed: &Parsed, file_bytes: usize) -> Self {
        Self {
            stale: parsed.torn,
            file_bytes: file_bytes as u64,
            ..Self::default()
        }
    }

    /// Continues a file whose content is unknown.
    #[cfg(feature = "record")]
    pub(super) fn stale() -> Self {
        Self {
            stale: true,
            ..Self::default()
        }
    }

    /// Returns `true` while the record of our leave is not durable.
    pub(super) const fn awaits_leave(&self) -> bool {
        self.leave.is_some()
    }

    /// Returns `true` while a rewrite of the file is not durable.
    fn is_rewriting(&self) -> bool {
        !self.rewrites.is_empty()
    }

    /// Writes the pending lines. Called at the end of every input.
    pub(super) fn write(&mut self, ctx: &mut Ctx<'_>, former: &FormerMembers) {
        if ctx.config.serf.snapshot.is_none() {
            return;
        }
        ctx.append_to_snapshot(&Line::Incarnation(ctx.table.own().incarnation));
        if last_time(ctx) > ctx.snapshot.numbers().clock {
            ctx.arm_if_idle(Timer::SnapshotClocks, ctx.now + CLOCK_INTERVAL);
        }
        if ctx.snapshot.len() == 0 {
            return;
        }
        if self.failed && !self.is_rewriting() {
            // The next rewrite will contain these lines. A rewrite that is already in progress does
            // not.
            ctx.snapshot.take();
            return;
        }
        let grown = self.file_bytes.saturating_add(ctx.snapshot.len() as u64);
        let full =
            should_compact(ctx.table.known(), grown, self.compacted_bytes) && !self.is_rewriting();
        if self.stale || full {
            self.rewrite(ctx, former);
        } else {
            self.append(ctx);
        }
    }

    fn append(&mut self, ctx: &mut Ctx<'_>) -> PersistId {
        let lines = ctx.snapshot.take();
        self.file_bytes = self.file_bytes.saturating_add(lines.len() as u64);
        ctx.persist(Persist::Snapshot {
            lines: lines.into(),
            replace: false,
        })
    }

    /// Rewrites the whole file in compact form.
    fn rewrite(&mut self, ctx: &mut Ctx<'_>, former: &FormerMembers) -> PersistId {
        record_clock(ctx);
        // The complete file contains these lines too.
        ctx.snapshot.take();
        let lines = book(ctx, former).compact();
        let bytes = lines.len() as u64;
        self.stale = false;
        self.file_bytes = bytes;
        let id = ctx.persist(Persist::Snapshot {
            lines: lines.into(),
            replace: true,
        });
        self.rewrites.insert(id, bytes);
        id
    }

    /// Records our leave. The leave does not end until the record is written, or has failed.
    pub(super) fn record_leave(&mut self, ctx: &mut Ctx<'_>, former: &FormerMembers) {
        if ctx.config.serf.snapshot.is_none() {
            return;
        }
        ctx.append_to_snapshot(&Line::Leave);
        self.leave = Some(if self.stale || self.failed {
            self.rewrite(ctx, former)
        } else {
            self.append(ctx)
        });
    }

    /// Handles the result of a write. After an error the whole file is rewritten: at once if the
    /// last retry was at least 30 s ago, otherwise after 30 s. The error is logged once, and the
    /// node stays a member. Returns `true` if it was the record of our leave.
    pub(super) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        former: &FormerMembers,
        id: PersistId,
        result: Result<(), PersistError>,
    ) -> bool {
        let rewrite = self.rewrites.remove(&id);
        match result {
            Ok(()) => {
                if let Some(bytes) = rewrite {
                    self.compacted_bytes = bytes;
                    if core::mem::take(&mut self.failed) {
                        ctx.timers.disarm(Timer::SnapshotRetry);
                        ctx.evidence.end_trouble(Cause::DiskError);
                        ctx.log(Log::SnapshotWritten);
                    }
                }
            }
            Err(PersistError(why)) => {
                let text = alloc::format!("the snapshot cannot be written: {why}. Check the disk.");
                ctx.trouble(Cause::DiskError, &text, 2 * RETRY_INTERVAL);
                if !core::mem::replace(&mut self.failed, true) {
                    ctx.log(Log::SnapshotNotWritten(why));
                }
                let soon = self.retried.is_none_or(|at| ctx.now >= at + RETRY_INTERVAL);
                if soon && rewrite.is_none() && !self.is_rewriting() {
                    let again = self.retry(ctx, former);
                    if let Some(leave) = self.leave.as_mut().filter(|leave| **leave == id) {
                        *leave = again;
                    }
                } else {
                    ctx.arm_if_idle(Timer::SnapshotRetry, ctx.now + RETRY_INTERVAL);
                }
            }
        }
        self.leave.take_if(|leave| *leave == id).is_some()
    }

    /// Rewrites the file after a write error.
    pub(super) fn on_retry(&mut self, ctx: &mut Ctx<'_>, former: &FormerMembers) {
        if self.failed {
            self.retry(ctx, former);
        }
    }

    fn retry(&mut self, ctx: &mut Ctx<'_>, former: &FormerMembers) -> PersistId {
        self.retried = Some(ctx.now);
        self.rewrite(ctx, former)
    }
}

/// Adds the member clock to the file if it has advanced.
pub(super) fn record_clock(ctx: &mut Ctx<'_>) {
    ctx.append_to_snapshot(&Line::Clock(last_time(ctx)));
}

/// Returns the last Lamport time that the member clock has given.
const fn last_time(ctx: &Ctx<'_>) -> LamportTime {
    LamportTime(ctx.clock.time().0.saturating_sub(1))
}

/// Returns the complete content of the file.
fn book(ctx: &Ctx<'_>, former: &FormerMembers) -> SnapshotState {
    let rejoin = ctx
        .config
        .serf
        .snapshot
        .is_some_and(|snapshot| snapshot.rejoin_after_leave);
    let mut book = SnapshotState::new(rejoin);
    for (name, addr, alive) in former.all() {
        let name = name.clone();
        book.apply(&if alive {
            Line::Alive(name, addr)
        } else {
            Line::Failed(name, addr)
        });
    }
    for (_, member) in ctx.table.entries() {
        let (name, addr) = (member.name().clone(), member.identity.addr);
        match member.status {
            Status::Alive | Status::Leaving => book.apply(&Line::Alive(name, addr)),
            Status::Failed => book.apply(&Line::Failed(name, addr)),
            Status::Left | Status::None => (),
        }
    }
    if ctx.snapshot.has_left() {
        book.apply(&Line::Leave);
    }
    let lines = ctx.snapshot.numbers().lines();
    lines.iter().for_each(|line| book.apply(line));
    book
}
