//! Sends the messages of runs: as datagrams, on streams, or to this node itself.

use alloc::boxed::Box;
use alloc::collections::VecDeque;

use super::message::{Envelope, Message, NAME};
use super::restart::poll_key;
use crate::api::event::QueryKey;
use crate::api::run::RunId;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::contacts::Contacts;
use crate::serf::query::{Queries, Reaction};
use crate::serf::transport::carrier::carrier;
use crate::serf::transport::control::Control;
use crate::serf::transport::direct::{Direct, fits_datagram};
use crate::serf::transport::transfers::Transfer;
use crate::state::ctx::Ctx;
use crate::wire::{Filter, Query, SerfMessage, memberlist};

/// The parts of the node through which runs send, borrowed for one input.
pub(in crate::serf) struct Transport<'a> {
    direct: &'a mut Direct,
    queries: &'a mut Queries,
    pub(super) contacts: &'a Contacts,
    /// Messages from this node to itself. `Runs::advance` handles them within the same input.
    local: VecDeque<Envelope>,
}

impl<'a> Transport<'a> {
    pub(in crate::serf) const fn new(
        direct: &'a mut Direct,
        queries: &'a mut Queries,
        contacts: &'a Contacts,
    ) -> Self {
        Self {
            direct,
            queries,
            contacts,
            local: VecDeque::new(),
        }
    }

    /// Returns the time of the query clock.
    pub(super) const fn clock(&self) -> LamportTime {
        self.queries.seen().time()
    }

    /// Advances the query clock after a legacy agent has seen a query of ours at `ltime`. If that
    /// agent restarts, it rejects all queries with that Lamport time, so later queries need a
    /// higher one.
    pub(super) fn witness(&mut self, ctx: &mut Ctx<'_>, ltime: LamportTime) {
        if ltime >= self.clock() {
            self.queries.gossip_clock(ctx, self.clock());
        }
    }

    /// Charges one answer to the budget for run messages. Returns `false` if the budget is used up.
    /// Answers are limited because an attacker can replay the messages.
    pub(super) fn may_react(&mut self, ctx: &mut Ctx<'_>, sender: &Name) -> bool {
        self.queries.responder.may_react(ctx, Reaction::Run, sender)
    }

    pub(super) fn carrier(&self, ctx: &Ctx<'_>, id: RunId, message: Message) -> Query {
        carrier(
            ctx,
            self.clock(),
            NAME,
            &envelope(&ctx.config.name, id, message),
        )
    }

    /// Returns the carrier of an offer. Unlike other carriers, it selects its recipient and
    /// requests an ack. Only legacy agents send the ack, which is how the asker recognises them.
    pub(super) fn offer(
        &self,
        ctx: &Ctx<'_>,
        to: &Name,
        key: QueryKey,
        id: RunId,
        offer: Message,
    ) -> Query {
        Query {
            ltime: key.ltime,
            id: key.id,
            filters: [Filter::Nodes([to.clone()].into())].into(),
            ack: true,
            ..self.carrier(ctx, id, offer)
        }
    }

    /// Encodes a message for a stream.
    pub(super) fn encode(&self, ctx: &Ctx<'_>, id: RunId, message: Message) -> Box<[u8]> {
        memberlist::query(&self.carrier(ctx, id, message)).into()
    }

    /// Passes a message to this node itself.
    fn loop_back(&mut self, me: &Name, id: RunId, message: Message) {
        self.local.push_back(envelope(me, id, message));
    }

    /// Sends a message of the asker.
    pub(super) fn ask(&mut self, ctx: &mut Ctx<'_>, to: &Name, id: RunId, message: Message) {
        if *to == ctx.config.name {
            self.loop_back(&ctx.config.name, id, message);
        } else {
            self.send(ctx, to, self.carrier(ctx, id, message));
        }
    }

    /// Returns the id of this process.
    pub(super) const fn process(&self) -> u64 {
        self.queries.responder.process()
    }

    /// Asks a member for the id of its process.
    pub(super) fn ask_process(&mut self, ctx: &mut Ctx<'_>, to: &Name, id: RunId) {
        let poll = Control::Poll {
            key: poll_key(id),
            wants_ack: false,
        };
        let poll = poll.query(ctx, self.clock());
        self.send(ctx, to, poll);
    }

    /// Sends a carrier from the asker to a member at once. If it waited in the queues of
    /// [`Direct`], the asker would mistake the delay for silence of the member.
    pub(super) fn send(&mut self, ctx: &mut Ctx<'_>, to: &Name, carrier: Query) {
        if let Some(slot) = ctx.table.slot(to) {
            self.direct
                .send_now(ctx, slot, SerfMessage::Query(Box::new(carrier)));
        }
    }

    /// Sends a member's message to the asker, within the budget for responses to unproven
    /// addresses.
    pub(super) fn answer(&mut self, ctx: &mut Ctx<'_>, to: &Name, id: RunId, message: Message) {
        if *to == ctx.config.name {
            self.loop_back(&ctx.config.name, id, message);
            return;
        }
        self.send_answer(ctx, to, self.carrier(ctx, id, message));
    }

    /// Sends any carrier as [`Self::answer`] does.
    pub(super) fn send_answer(&mut self, ctx: &mut Ctx<'_>, to: &Name, carrier: Query) {
        if let Some(addr) = ctx.table.named(to).map(|member| member.identity.addr) {
            let message = SerfMessage::Query(Box::new(carrier));
            self.queries.responder.send_message(ctx, to, addr, message);
        }
    }

    pub(super) fn queue_transfer(&mut self, transfer: Transfer) {
        self.direct.transfers.push(transfer);
    }

    /// Returns when an ack last showed that a payload or an output of any run may be filling this node's link.
    pub(super) const fn last_delay(&self) -> Option<Time> {
        self.direct.transfers.last_delay()
    }

    pub(super) fn take_local(&mut self) -> Option<Envelope> {
        self.local.pop_front()
    }

    pub(super) fn has_local(&self) -> bool {
        !self.local.is_empty()
    }
}

fn envelope(me: &Name, id: RunId, message: Message) -> Envelope {
    let from = me.clone();
    Envelope { from, id, message }
}

/// Returns `true` if a carrier fits into a datagram, together with its type byte.
pub(super) fn fits(ctx: &Ctx<'_>, carrier: &Query) -> bool {
    fits_datagram(ctx, memberlist::query(carrier).len().saturating_add(1))
}
