//! Accepts or refuses this node's response to a query.
//!
//! The application may respond once, until the query's deadline, and within the size limit. A
//! refused response does not count, so the application may try again with a shorter one.

use alloc::boxed::Box;

use super::responder::{own_response, response_limit};
use super::{Origin, Queries, can_retry};
use crate::api::command::{CommandError, Reply};
use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::base::limits;
use crate::state::ctx::Ctx;
use crate::wire::{QueryResponse, memberlist};

impl Queries {
    /// Handles the application's command to respond to a query.
    pub(in crate::serf) fn respond(
        &mut self,
        ctx: &mut Ctx<'_>,
        id: RequestId,
        key: QueryKey,
        payload: Box<[u8]>,
    ) {
        match self.try_respond(ctx, key, payload) {
            Ok(()) => ctx.reply(id, Reply::Responded),
            Err(error) => ctx.reply(id, Reply::Failed(error)),
        }
    }

    fn try_respond(
        &mut self,
        ctx: &mut Ctx<'_>,
        key: QueryKey,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let Some(open) = self.responder.open.get(key).cloned() else {
            return Err(CommandError::UnknownQuery);
        };
        let is_over = open.is_over(ctx.now);
        if open.is_answered {
            return Err(CommandError::AlreadyResponded { is_over });
        }
        if is_over {
            return Err(CommandError::PastDeadline);
        }
        // Keep a copy only if the asker may poll for the response, or fetch it.
        if can_retry(key) && !open.origin.addr.is_same(ctx.config.advertise) {
            self.send_response(ctx, &open.origin, payload.clone())?;
            self.responder.cache.insert(ctx, key, payload, open.until);
        } else {
            self.send_response(ctx, &open.origin, payload)?;
        }
        let round_trip = ctx.round_trip_to(&open.origin.node);
        self.responder.open.set_answered(ctx.now, key, round_trip);
        Ok(())
    }

    /// Sends this node's response to a query. Fails only if the response is too long.
    pub(super) fn send_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: &Origin,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let response = own_response(&ctx.config.name, origin.key, payload);
        self.send_to_asker(ctx, origin, response)
    }

    /// Checks the size of an ack or response, and passes it to the asker, which may be this node.
    pub(super) fn send_to_asker(
        &mut self,
        ctx: &mut Ctx<'_>,
        origin: &Origin,
        response: QueryResponse,
    ) -> Result<(), CommandError> {
        let limit = response_limit(ctx.config, origin.key);
        if is_too_long(&response, limit) {
            return Err(CommandError::ResponseTooLong { limit });
        }
        if origin.addr.is_same(ctx.config.advertise) {
            self.on_response(ctx, ctx.config.advertise.socket_addr(), response);
        } else {
            self.responder.send(ctx, self.seen.time(), origin, response);
        }
        Ok(())
    }
}

/// Compares a response with its size limit. A limit up to [`limits::QUERY_BYTES_MAX`] applies to
/// the encoded message, as in Serf. A higher limit applies to the payload alone.
fn is_too_long(response: &QueryResponse, limit: usize) -> bool {
    response.payload.len() > limit
        || (limit <= limits::QUERY_BYTES_MAX && memberlist::response(response).len() > limit)
}
