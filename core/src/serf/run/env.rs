//! The context of the asker's handshake with one member, and the queries that are built from it.

use super::asker::Shared;
use super::give_up::Outage;
use super::message::{Message, Nonce};
use super::select::has_left;
use super::transport::{Transport, fits};
use crate::api::contact::Contact;
use crate::api::event::QueryKey;
use crate::api::phrases::NotAlive;
use crate::api::run::RunUpdate;
use crate::api::why::Reason;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::types::{Name, QueryId};
use crate::state::ctx::Ctx;
use crate::wire::Query;

/// What a [`Target`](super::target::Target) may use while it handles one input.
pub(super) struct Env<'a, 'c, 't> {
    pub(super) ctx: &'a mut Ctx<'c>,
    pub(super) net: &'a mut Transport<'t>,
    pub(super) shared: &'a mut Shared,
    /// The name of the member.
    pub(super) name: &'a Name,
}

/// Whether an offer contains the payload of the run.
#[derive(Clone, Copy)]
pub(super) enum Payload {
    Included,
    Omitted,
}

impl Env<'_, '_, '_> {
    /// Returns `true` if the member is this node.
    pub(super) fn is_local(&self) -> bool {
        *self.name == self.ctx.config.name
    }

    /// Returns `true` if the member is leaving or has left.
    pub(super) fn has_left(&self) -> bool {
        has_left(self.ctx, self.name)
    }

    pub(super) fn absence(&self) -> Option<NotAlive> {
        NotAlive::of(self.ctx.now, self.ctx.table, self.name)
    }

    /// Returns `true` if the member is listed as failed, and for a better reason than silence.
    pub(super) fn has_exited(&self) -> bool {
        matches!(self.absence(), Some(NotAlive::FailedFor(_)))
            && matches!(
                self.ctx.evidence.last_exit(self.name).map(|it| it.reason),
                Some(Some(Reason::Refused | Reason::Stopped))
            )
    }

    pub(super) fn outage(&self) -> Outage {
        let recently = self.ctx.now.earlier(limits::RUN_SILENCE_MAX);
        if self.net.contacts.contact() != Contact::CutOff {
            if self.net.contacts.was_cut_off_since(recently) {
                Outage::JustEnded
            } else {
                Outage::None
            }
        } else if self.shared.spares_a_peer {
            Outage::Ongoing
        } else {
            Outage::Possible
        }
    }

    pub(super) fn update(&mut self, update: RunUpdate) {
        self.shared.update(self.ctx, update);
    }

    pub(super) fn ask(&mut self, message: Message) {
        self.net.ask(self.ctx, self.name, self.shared.id, message);
    }

    pub(super) fn send_confirmation(&mut self, nonce: Nonce) {
        let timeout = self.shared.run.timeout;
        self.ask(Message::Confirm { nonce, timeout });
    }

    pub(super) fn offer(&self, payload: Payload) -> Message {
        let run = &self.shared.run;
        Message::Offer {
            ltime: self.net.clock(),
            name: run.name.clone(),
            payload: match payload {
                Payload::Included => Some(run.payload.clone()),
                Payload::Omitted => None,
            },
            // On the member, `remaining` covers both the wait in the queue and the handlers. Send
            // the maximum, so that a long wait takes no time away from the handlers. Both still
            // have a limit: the asker times the wait, and the confirmation carries the timeout of
            // the handlers.
            remaining: limits::DURATION_MAX,
        }
    }

    /// Returns the carrier of an offer, which includes the payload if that fits into a datagram.
    pub(super) fn offer_for_datagram(&self, key: QueryKey) -> Query {
        // This test avoids encoding a large payload only to measure it.
        if self.shared.run.payload.len() <= self.ctx.config.swim.packet_bytes {
            let carrier = self.carrier(key, self.offer(Payload::Included));
            if fits(self.ctx, &carrier) {
                return carrier;
            }
        }
        self.carrier(key, self.offer(Payload::Omitted))
    }

    pub(super) fn carrier(&self, key: QueryKey, offer: Message) -> Query {
        self.net
            .offer(self.ctx, self.name, key, self.shared.id, offer)
    }

    /// Returns the query that a legacy agent gets instead of the run.
    pub(super) fn plain_query(&self, key: QueryKey) -> Query {
        let run = &self.shared.run;
        Query {
            node: self.ctx.config.name.clone(),
            ack: false,
            timeout: run.timeout,
            name: run.name.clone(),
            payload: run.payload.clone(),
            // Build a carrier to get the remaining fields, such as the key and the filter.
            // `Release` is only a placeholder: the `payload` field above replaces it.
            ..self.carrier(key, Message::Release)
        }
    }

    /// Returns the key for an offer or a plain query. `shared` is a Lamport time that the run has
    /// used before. The key reuses it while it is recent, and otherwise takes the current time,
    /// because legacy agents reject queries that are too old.
    pub(super) fn key(&self, shared: Option<LamportTime>, id: QueryId) -> QueryKey {
        let clock = self.net.clock();
        let is_recent = |it: &LamportTime| clock.0.saturating_sub(it.0) < limits::SEEN_TIMES / 2;
        let ltime = shared.filter(is_recent).unwrap_or(clock);
        QueryKey { ltime, id }
    }
}
