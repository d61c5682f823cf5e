//! Carries the requests and responses of `keys/` as internal queries.
//!
//! An operation that starts at once is sent directly to each member, ahead of gossip. Its retry and operations
//! that had to queue are only gossiped.
//!
//! Invariants:
//! - Operations run one at a time, in the order of their commands, and each gets one reply.
//! - An operation ends only after all of its queries, so a late response cannot count for the next
//!   operation. Once nobody is missing, it cancels those that still run.
//! - A change is not over while its retry may be on the way to a member. The next operation could overtake
//!   that retry, which would then undo it.

use alloc::boxed::Box;
use alloc::string::ToString;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Origin, Owner, Queries, internal, key_of};
use crate::api::command::{CommandError, KeyRequest, Reply};
use crate::api::io::{PersistError, PersistId, RequestId};
use crate::api::log::Log;
use crate::base::limits;
use crate::base::types::Name;
use crate::serf::keys::operation::KeyOperation;
use crate::serf::keys::payload::write_request;
use crate::serf::keys::responder::{self, Change, Handled, KeyQuery, KeyTask};
use crate::serf::transport::direct::Direct;
use crate::state::ctx::Ctx;
use crate::state::query_queue::default_timeout;
use crate::state::timer::Timer;
use crate::wire::Filter;

// The asker's side.
impl Queries {
    /// Queues a key operation.
    pub(in crate::serf) fn queue_key_operation(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: &mut Direct,
        id: RequestId,
        request: KeyRequest,
    ) {
        if self.key_operations.len() >= limits::KEY_REQUESTS_MAX {
            ctx.reply(id, Reply::Failed(CommandError::Busy));
            return;
        }
        self.key_operations
            .push_back(KeyOperation::new(id, request, ctx.now));
        self.start_next_key_operation(ctx, Some(direct));
    }

    /// Starts the first queued operation, unless it is in progress. An operation whose query cannot
    /// be sent fails, and the next takes its place.
    fn start_next_key_operation(&mut self, ctx: &mut Ctx<'_>, mut direct: Option<&mut Direct>) {
        while let Some(operation) = self.key_operations.front_mut() {
            if operation.is_started {
                return;
            }
            let timeout = default_timeout(ctx.config, ctx.table);
            operation.start(ctx, timeout);
            // Arm the timer first. On a node without peers, sending the query can already end the
            // operation, which disarms the timer.
            ctx.arm_in(Timer::KeyRetry, timeout / 2);
            match self.send_key_query(ctx, direct.take(), timeout, Vec::new()) {
                Ok(()) => return,
                Err(error) => {
                    ctx.timers.disarm(Timer::KeyRetry);
                    if let Some(operation) = self.key_operations.pop_front() {
                        operation.fail(ctx, error);
                    }
                }
            }
        }
    }

    fn send_key_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        direct: Option<&mut Direct>,
        timeout: Duration,
        filters: Vec<Filter>,
    ) -> Result<(), CommandError> {
        let Some(operation) = self.key_operations.front_mut() else {
            return Ok(());
        };
        let (name, key): (&[u8], &[u8]) = match &operation.request {
            KeyRequest::Install(key) => (internal::INSTALL_KEY, key),
            KeyRequest::Use(key) => (internal::USE_KEY, key),
            KeyRequest::Remove(key) => (internal::REMOVE_KEY, key),
            KeyRequest::List => (internal::LIST_KEYS, &[]),
            KeyRequest::Status => (internal::LIST_KEYS, responder::ASK_FOR_STATUS),
        };
        let question = internal::question(name, write_request(key), filters);
        // Count the query first, because it can end before `start` returns.
        operation.running_queries = operation.running_queries.saturating_add(1);
        operation.has_retried = !question.filters.is_empty();
        let asked = self.start(ctx, direct, Owner::Keys, question, timeout);
        if asked.is_err()
            && let Some(operation) = self.key_operations.front_mut()
        {
            operation.running_queries = operation.running_queries.saturating_sub(1);
        }
        asked
    }

    /// Sends the second query, to the members that have not responded.
    pub(in crate::serf) fn on_key_retry(&mut self, ctx: &mut Ctx<'_>) {
        let Some((left, filter)) = self.key_operations.front().and_then(|it| it.retry(ctx)) else {
            return;
        };
        if let Err(error) = self.send_key_query(ctx, None, left, [filter].into()) {
            ctx.log(Log::InternalQueryFailed(
                b"keys".as_slice().into(),
                error.to_string(),
            ));
        }
    }

    /// Adds a member's response to the outcome of the operation in progress.
    pub(super) fn on_key_response(&mut self, ctx: &mut Ctx<'_>, from: Name, payload: &[u8]) {
        if let Some(operation) = self.key_operations.front_mut() {
            operation.on_response(ctx, from, payload);
        }
    }

    /// Cancels the queries of an operation that has all its responses after a retry. Each query by itself may
    /// still lack those that came for the other one. A single query ends like any other, and its gossip goes
    /// on, which reaches members that were not awaited.
    pub(super) fn cancel_answered_key_queries(&mut self, ctx: &mut Ctx<'_>) {
        let front = self.key_operations.front();
        let Some(operation) = front.filter(|it| it.is_answered_after_retry()) else {
            return;
        };
        let of_keys = self
            .running
            .iter()
            .filter(|(_, it)| it.owner == Owner::Keys);
        let is_listing = matches!(operation.request, KeyRequest::List | KeyRequest::Status);
        // The retry has the later Lamport time.
        let retry = of_keys.clone().nth(1);
        if !is_listing && retry.is_some_and(|(_, it)| !it.is_complete()) {
            return;
        }
        let keys = Vec::from_iter(of_keys.map(|(&key, _)| key));
        internal::drop_queued(ctx, |query| keys.contains(&key_of(query)));
        for key in keys {
            self.end_query(ctx, key);
        }
    }

    /// Handles the end of a key query. If the operation is over, replies and starts the next.
    pub(super) fn end_key_query(&mut self, ctx: &mut Ctx<'_>) {
        let Some(operation) = self.key_operations.front_mut() else {
            return;
        };
        operation.running_queries = operation.running_queries.saturating_sub(1);
        if !operation.is_over(ctx.now) {
            return;
        }
        ctx.timers.disarm(Timer::KeyRetry);
        if let Some(operation) = self.key_operations.pop_front() {
            operation.finish(ctx);
        }
        self.start_next_key_operation(ctx, None);
    }
}

// The responder's side.
impl Queries {
    /// Handles a key query, and responds unless the keyring file must be written first.
    pub(super) fn on_key_query(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: Origin,
        task: KeyTask,
        payload: &[u8],
    ) {
        let query = KeyQuery {
            from: &origin.node,
            addr: origin.addr,
            task,
            payload,
        };
        match responder::handle(ctx, &query, &self.unsaved_changes()) {
            Handled::Ignored => (),
            Handled::Respond(answer) => self.answer_key(ctx, &origin, answer),
            Handled::List => self.list_keys(ctx, &origin, payload),
            Handled::Saving(id, change) => {
                self.unsaved.insert(id, (origin, change));
            }
        }
    }

    fn unsaved_changes(&self) -> Vec<&Change> {
        self.unsaved.values().map(|(_, change)| change).collect()
    }

    /// Responds to a key query with the result of writing the keyring file. Returns `false` if no
    /// key query waits for the write `id`.
    pub(in crate::serf) fn on_persisted(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: PersistId,
        result: &Result<(), PersistError>,
    ) -> bool {
        let Some((origin, change)) = self.unsaved.remove(&id) else {
            return false;
        };
        let answer = responder::on_saved(ctx, &change, &self.unsaved_changes(), result);
        self.answer_key(ctx, &origin, answer);
        true
    }

    fn answer_key(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, answer: Box<[u8]>) {
        if let Err(error) = self.send_response(ctx, origin, answer) {
            ctx.log(Log::TaskFailed("respond to key query", error.to_string()));
        }
    }

    /// Responds with as many of this node's keys as fit.
    fn list_keys(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, payload: &[u8]) {
        let storage = responder::storage_remark(ctx, payload);
        for answer in responder::lists(ctx, storage) {
            match self.send_response(ctx, origin, answer) {
                // Try again with one key fewer.
                Err(CommandError::ResponseTooLong { .. }) => (),
                Ok(()) | Err(_) => return,
            }
        }
    }
}
