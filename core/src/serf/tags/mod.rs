//! Changes to this node's own tags.
//!
//! A change is checked for size, written to the tags file if there is one, and only then applied
//! and broadcast. A restart therefore finds the tags that the cluster has seen. Serf also writes
//! tags that are too long, and then fails to start (U-52).
//!
//! The results of health checks, `check.*`, are the exception. A full disk makes applications fail,
//! and the host must be able to say so. So a change of only those applies even if the write fails.
//!
//! Only one change is written at a time. The others wait in order, because each applies to the
//! result of the previous change.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation
)]

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::command::{CommandError, Reply};
use crate::api::io::{Persist, PersistError, PersistId, RequestId};
use crate::base::limits;
use crate::base::types::{Meta, Tags};
use crate::serf::transport::waits::Waits;
use crate::state::broadcasts::Waiter;
use crate::state::ctx::Ctx;
use crate::swim::Swim;
use crate::swim::rules::set_own_meta;

/// A requested change to this node's tags.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum TagChange {
    /// Deletes tags, then sets tags (cli.md 2.7).
    Edit { set: Tags, delete: Vec<Vec<u8>> },
    /// Replaces all tags.
    Replace(Tags),
}

impl TagChange {
    fn apply_to(self, mut tags: Tags) -> Tags {
        match self {
            Self::Edit { set, delete } => {
                tags.retain(|key, _| !delete.contains(key));
                tags.extend(set);
                tags
            }
            Self::Replace(tags) => tags,
        }
    }
}

/// The changes that have not been applied yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct TagChanges {
    writing: Option<Writing>,
    /// Empty unless a change is being written.
    queue: VecDeque<Queued>,
}

/// A change that is being written to the tags file.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Writing {
    record: PersistId,
    request: RequestId,
    /// The encoded tags, to broadcast after the write.
    meta: Meta,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Queued {
    request: RequestId,
    change: TagChange,
}

impl TagChanges {
    /// Changes this node's tags. Tags that are too long are refused. With a tags file, tags that
    /// cannot be written to it are refused too. Unchanged tags are not broadcast.
    pub(super) fn add(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        waits: &mut Waits,
        id: RequestId,
        change: TagChange,
    ) {
        if self.writing.is_none() {
            self.begin(ctx, swim, waits, id, change);
            return;
        }
        // The change that is being written counts towards the limit.
        if self.queue.len().saturating_add(1) >= limits::PERSISTS_MAX {
            ctx.reply(id, Reply::Failed(CommandError::Busy));
            return;
        }
        self.queue.push_back(Queued {
            request: id,
            change,
        });
    }

    fn begin(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        waits: &mut Waits,
        id: RequestId,
        change: TagChange,
    ) {
        let tags = change.apply_to(ctx.table.own().info().tags());
        let meta = match ctx.config.encode_tags(&tags) {
            Ok(meta) => meta,
            Err(costs) => {
                ctx.reply(id, Reply::Failed(CommandError::TagsTooLong(costs)));
                return;
            }
        };
        if !ctx.config.serf.tags_file {
            announce(ctx, swim, waits, id, meta);
            return;
        }
        let record = ctx.persist(Persist::Tags(tags));
        self.writing = Some(Writing {
            record,
            request: id,
            meta,
        });
    }

    /// Handles the result of writing the tags file, then starts the next change. Returns `false` if
    /// `id` belongs to another write.
    pub(super) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        waits: &mut Waits,
        id: PersistId,
        result: &Result<(), PersistError>,
    ) -> bool {
        let Some(Writing { request, meta, .. }) =
            self.writing.take_if(|writing| writing.record == id)
        else {
            return false;
        };
        match result {
            Ok(()) => announce(ctx, swim, waits, request, meta),
            Err(PersistError(why)) => {
                apply_unsaved(ctx, swim, meta);
                ctx.reply(request, Reply::Failed(CommandError::NotKept(why.clone())));
            }
        }
        // Begin the queued changes in order until one starts a write. A change that is refused
        // starts none.
        while self.writing.is_none()
            && let Some(next) = self.queue.pop_front()
        {
            self.begin(ctx, swim, waits, next.request, next.change);
        }
        true
    }
}

/// Applies tags that could not be written, if they differ only in the results of health checks.
fn apply_unsaved(ctx: &mut Ctx<'_>, swim: &mut Swim, meta: Meta) {
    let mut own = ctx.table.own().info();
    let old = own.tags();
    own.meta = meta;
    let new = own.tags();
    let is_setting = |(key, _): &(&Vec<u8>, &Vec<u8>)| !key.starts_with(b"check.");
    if old == new
        || old
            .iter()
            .filter(is_setting)
            .ne(new.iter().filter(is_setting))
    {
        return;
    }
    if swim.is_leaving() {
        set_own_meta(ctx, own.meta);
    } else {
        swim.update(ctx, own.meta, None);
    }
}

/// Broadcasts the new tags. The reply is sent when the broadcast ends or times out, or at once if
/// the command cannot wait.
fn announce(ctx: &mut Ctx<'_>, swim: &mut Swim, waits: &mut Waits, id: RequestId, meta: Meta) {
    if ctx.table.own().identity.meta == meta {
        ctx.reply(id, Reply::TagsSet);
        return;
    }
    // During a leave, set the tags only locally, because broadcasting them takes an `alive`
    // message, which would undo the leave.
    if swim.is_leaving() {
        set_own_meta(ctx, meta);
        ctx.reply(id, Reply::TagsSet);
        return;
    }
    // The tags are set even if the broadcast is slow, so a timeout is a success too.
    let number = waits.begin(ctx, id, Reply::TagsSet, Reply::TagsSet);
    if number.is_none() && !ctx.config.serf.tags_file {
        ctx.reply(id, Reply::Failed(CommandError::Busy));
        return;
    }
    swim.update(ctx, meta, number.map(Waiter::Command));
    let Some(number) = number else {
        // Too many commands are waiting. It is too late to refuse, because the tags file already
        // has the change, and a restart would apply it.
        ctx.reply(id, Reply::TagsSet);
        return;
    };
    if !ctx.table.has_live_others() {
        waits.complete(ctx, number);
    }
}
