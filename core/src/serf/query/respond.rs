//! Accepts this node's responses to queries, and queries that their asker repeats.

use alloc::boxed::Box;

use super::open::Open;
use super::responder::{limit, own_response};
use super::{Origin, Queries, can_retry};
use crate::api::command::{CommandError, Reply};
use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::base::limits;
use crate::serf::reply;
use crate::state::ctx::Ctx;
use crate::wire::{SerfMessage, memberlist};

impl Queries {
    /// Answers a query for the application, at most once and only before its deadline.
    pub(in crate::serf) fn respond(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RequestId,
        key: QueryKey,
        payload: Box<[u8]>,
    ) {
        let answer = match self.responder.open.get(key).cloned() {
            None => Err(CommandError::UnknownQuery),
            Some(Open {
                answered: true,
                until,
                ..
            }) => Err(CommandError::AlreadyResponded {
                is_over: ctx.now > until,
            }),
            Some(Open { until, .. }) if ctx.now > until => Err(CommandError::PastDeadline),
            Some(Open { origin, until, .. }) => {
                let is_remote = !origin.addr.is_same(ctx.config.advertise);
                let copy = (can_retry(key) && is_remote).then(|| payload.clone());
                let sent = self.send_response(ctx, &origin, false, payload);
                if let Some(copy) = copy.filter(|_| sent.is_ok()) {
                    self.responder.cache.insert(ctx, key, copy, until);
                }
                sent
            }
        };
        match answer {
            Ok(()) => {
                self.responder.open.set_answered(key);
                reply(ctx, id, Reply::Responded);
            }
            Err(error) => reply(ctx, id, Reply::Failed(error)),
        }
    }

    /// Checks the size of an ack or response, and passes it to the asker, which may be this node.
    pub(super) fn send_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: &Origin,
        ack: bool,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let response = own_response(ctx, origin.key, ack, payload);
        let limit = limit(ctx, origin.key);
        let is_payload_limit = limit > limits::QUERY_BYTES_MAX;
        if response.payload.len() > limit
            || (!is_payload_limit && memberlist::response(&response).len() > limit)
        {
            return Err(CommandError::ResponseTooLong { limit });
        }
        if origin.addr.is_same(ctx.config.advertise) {
            self.on_response(ctx, ctx.config.advertise.socket_addr(), response);
        } else {
            self.responder.send(ctx, self.seen.time(), origin, response);
        }
        Ok(())
    }

    /// Runs a query that the asker repeats for this process, if it is still new.
    pub(super) fn on_repeat(&mut self, ctx: &mut Ctx<'_>, process: u64, bytes: &[u8]) {
        if self.responder.process() == process
            && let Ok(SerfMessage::Query(query)) = memberlist::decode_serf(bytes)
            && !query.name.starts_with(super::internal::PREFIX)
        {
            self.on_query(ctx, &query);
        }
    }
}
