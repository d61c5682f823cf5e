//! The responder's side of a query: sends acks and responses within their budgets, relays those of
//! others, and sends them again when the asker polls for them.

use alloc::boxed::Box;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::cache::Cache;
use super::open::OpenQueries;
use super::{Origin, can_retry};
use crate::api::event::QueryKey;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name};
use crate::serf::carrier::Control;
use crate::serf::direct::fits_datagram;
use crate::serf::query::seen::Seen;
use crate::state::ctx::Ctx;
use crate::swim::Swim;
use crate::wire::{Message, QueryResponse, Relay, SerfMessage, memberlist};

/// Oldest memberlist protocol version that relays responses (protocol.md 2.8).
const RELAY_PROTOCOL: u8 = 5;
/// Number of members that can be scanned in the time that it takes to relay one response.
const MEMBERS_PER_RELAY: usize = 64;
/// Maximum relay factor for a response to an address where no member has been proven to be.
const STRANGER_RELAYS_MAX: u8 = 3;
/// The payload of an ack whose sender answers polls. Other agents send none.
const RETRY_MARK: &[u8] = &[1];
/// The payload of an ack that stands for [`Control::Ready`]. Relays forward only acks and responses.
const READY_MARK: &[u8] = &[2];

/// The kinds of control messages. Each has its own budget, so that load on one does not fail another.
#[derive(Clone, Copy, Debug)]
pub(in crate::serf) enum Reaction {
    Retry,
    Summary,
    Run,
}

/// The state of this node as a responder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Responder {
    /// Queries that this node may still answer, its own included.
    pub(super) open: OpenQueries,
    /// Rate limit for responses that other members relay for us.
    relayed: TokenBucket,
    /// Rate limit for acks and responses to addresses where no member has been proven to be.
    to_unproven: TokenBucket,
    /// Rate limit for relaying the responses of others to addresses where no member has been proven
    /// to be.
    relayed_to_unproven: TokenBucket,
    /// Rate limit for relaying to an address without a member name.
    nameless: TokenBucket,
    /// A random id of this process, and when it started.
    process: u64,
    started: Time,
    /// Rate limits for each kind of [`Reaction`], because an attacker can replay the messages.
    controls: [TokenBucket; 3],
    pub(super) cache: Cache,
}

impl Responder {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        Self {
            open: OpenQueries::default(),
            relayed: TokenBucket::new(limits::RELAYED_PER_SECOND_MAX),
            to_unproven: TokenBucket::new(limits::UNPROVEN_RESPONSES_PER_SECOND_MAX),
            relayed_to_unproven: TokenBucket::new(limits::UNPROVEN_RELAYS_PER_SECOND_MAX),
            nameless: TokenBucket::new(limits::NAMELESS_RELAYS_PER_SECOND_MAX),
            process: ctx.rng.next_u64(Purpose::QueryId),
            started: ctx.now,
            controls: [limits::CONTROLS_PER_SECOND_MAX; 3].map(TokenBucket::new),
            cache: Cache::default(),
        }
    }

    /// Returns the id of this process.
    pub(in crate::serf) const fn process(&self) -> u64 {
        self.process
    }

    pub(super) fn check(&self) -> Result<(), String> {
        self.open.check()?;
        self.cache.check()
    }

    /// Takes one reaction to a control message from the budget.
    pub(in crate::serf) fn may_react(&mut self, ctx: &mut Ctx<'_>, kind: Reaction) -> bool {
        let [retries, summaries, runs] = &mut self.controls;
        match kind {
            Reaction::Retry => ctx.take_one(retries, "retries of queries"),
            Reaction::Summary => ctx.take_one(summaries, "summaries of events"),
            Reaction::Run => ctx.take_one(runs, "messages of runs"),
        }
    }

    /// Pings an asker that no probe has reached yet, before a series of its queries uses up the
    /// budget for unproven addresses.
    pub(in crate::serf) fn prove_asker(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        (name, addr): (&Name, GossipAddr),
    ) {
        let budget = self.to_unproven.per_second() as usize;
        if self.to_unproven.left(ctx.now) < budget / 2
            && let Some((slot, asker)) = ctx.table.named_at(name, addr)
            && !asker.is_proven
            && self.to_unproven.take_one(ctx.now)
        {
            swim.shared.ask_unproven(ctx, slot);
        }
    }

    /// Sends an ack or response to the asker, directly and through `relay_factor` members. `clock`
    /// is the time of the query clock.
    ///
    /// A response that is too large for a packet is announced instead, if the asker can fetch it.
    /// Relays get the announcement, because the network may drop IP fragments. They also get the
    /// whole response if UDP can carry it, as in Serf, because the asker may have no TCP to this node.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        origin: &Origin,
        response: QueryResponse,
    ) {
        let is_large = can_retry(origin.key)
            && !response.ack
            && !fits_packet(ctx, origin.key, &response.payload);
        if !self.may_send(ctx, (&origin.node, origin.addr)) {
            return;
        }
        self.relay(ctx, origin, &response);
        let message = if is_large {
            self.relay_ready(ctx, origin);
            Control::Ready(origin.key, response.payload.len()).message(ctx, clock)
        } else {
            SerfMessage::Response(response)
        };
        let to = ctx.to_named(&origin.node, origin.addr);
        ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
    }

    /// Sends an ack or response through the relays that the asker wants, unless it is too large.
    fn relay(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, response: &QueryResponse) {
        let limit = limit(ctx, origin.key).min(limits::QUERY_BYTES_MAX);
        if origin.relay_factor == 0 || response.payload.len() > limit {
            return;
        }
        let relay = Relay {
            to: origin.addr,
            node: origin.node.clone(),
            response: response.clone(),
        };
        if memberlist::relay(&relay).len() > limit {
            return;
        }
        let is_proven = ctx.is_proven(&origin.node, origin.addr);
        let helpers = if is_proven {
            origin.relay_factor
        } else {
            origin.relay_factor.min(STRANGER_RELAYS_MAX)
        };
        self.relay_response(ctx, usize::from(helpers), &relay, is_proven);
    }

    /// Tells the asker through relays that it can fetch a response.
    fn relay_ready(&mut self, ctx: &mut Ctx<'_>, origin: &Origin) {
        let ready = own_response(ctx, origin.key, true, READY_MARK.into());
        self.relay(ctx, origin, &ready);
    }

    /// Sends a response through up to `wanted` other members, within the rate limit. If the asker
    /// is not proven, only proven members relay it, because an attacker may have invented a
    /// thousand members at a victim's address.
    fn relay_response(&mut self, ctx: &mut Ctx<'_>, wanted: usize, relay: &Relay, is_proven: bool) {
        if wanted == 0 || ctx.table.known() <= wanted {
            return;
        }
        let helpers = wanted.min(self.relayed.left(ctx.now));
        let lost = wanted.saturating_sub(helpers) as u64;
        if lost > 0 {
            ctx.dropped(
                "relayed answers",
                limits::RELAYED_PER_SECOND_MAX as usize,
                lost,
            );
        }
        if helpers == 0 {
            return;
        }
        let any = is_proven || !ctx.table.proofs.has_proven_others();
        // U-25: the asker does not relay responses to itself.
        let picked = ctx.draw_others(Purpose::Relay, helpers, |member| {
            !member.identity.addr.is_same(relay.to)
                && member.is_alive()
                && (any || member.is_proven)
                && member.identity.versions.protocol_max() >= RELAY_PROTOCOL
        });
        // If too few members were found, all of them were scanned. That work counts against the
        // rate limit.
        let searched = if picked.len() < helpers {
            ctx.table.live().len() / MEMBERS_PER_RELAY
        } else {
            0
        };
        self.relayed
            .take(ctx.now, picked.len().saturating_add(searched));
        let message = Message::Serf(SerfMessage::Relay(relay.clone()));
        for slot in picked {
            if let Some(to) = ctx.to_slot(slot) {
                ctx.send(Activity::Serf, to, core::slice::from_ref(&message));
            }
        }
    }

    /// Relays a response or a ping to the member that it names. Unknown addresses get nothing, so that peers
    /// cannot aim our traffic at a third party.
    pub(in crate::serf) fn forward(
        &mut self,
        ctx: &mut Ctx<'_>,
        (node, to): (Name, GossipAddr),
        message: SerfMessage,
    ) {
        let member = if node.as_bytes().is_empty() {
            // Without a name, the address must be searched among all members.
            if !ctx.take_one(&mut self.nameless, "relays without a name") {
                return;
            }
            ctx.table.at(to).next()
        } else {
            ctx.table.named_at(&node, to)
        };
        let is_proven = member.is_some_and(|(_, member)| member.is_proven);
        match member.and_then(|(slot, _)| ctx.to_slot(slot)) {
            Some(to) => {
                let budget = &mut self.relayed_to_unproven;
                if is_proven || ctx.take_one(budget, "relays to unproven addresses") {
                    ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
                }
            }
            None => ctx.log(Log::RelayRefused(node, to)),
        }
    }

    /// Records that the application will not respond to a query.
    pub(in crate::serf) fn decline(&mut self, key: QueryKey) {
        self.open.set_declined(key);
    }

    /// Sends again what the asker lacks of a query, or says why there is nothing.
    pub(super) fn on_poll(
        &mut self,
        ctx: &mut Ctx<'_>,
        seen: &Seen,
        asker: &Origin,
        wants_ack: bool,
    ) {
        let (key, clock) = (asker.key, seen.time());
        let open = self.open.get(key).filter(|it| ctx.now <= it.until).cloned();
        // While a handler runs, a poll gets no answer and costs nothing.
        let is_pending = open
            .as_ref()
            .is_some_and(|it| !it.answered && !it.is_declined);
        if (is_pending && !wants_ack) || !self.may_react(ctx, Reaction::Retry) {
            return;
        }
        let Some(open) = open else {
            let control = if seen.is_new(key.ltime, key.id) {
                Control::Unseen(key, self.process, ctx.now.since(self.started))
            } else {
                Control::Declined(key)
            };
            return self.send_control(ctx, clock, asker, &control);
        };
        if wants_ack {
            self.send(
                ctx,
                clock,
                &open.origin,
                own_response(ctx, key, true, ack_payload(key)),
            );
        }
        match self.cache.get(key) {
            // The relayed copies are not repeated: they may be lost because of their size.
            Some(payload) if !fits_packet(ctx, key, payload) => {
                let (origin, ready) = (&open.origin, Control::Ready(key, payload.len()));
                self.send_control(ctx, clock, origin, &ready);
                if origin.relay_factor > 0 && self.may_send(ctx, (&origin.node, origin.addr)) {
                    self.relay_ready(ctx, origin);
                }
            }
            Some(payload) => {
                let response = own_response(ctx, key, false, payload.into());
                self.send(ctx, clock, &open.origin, response);
            }
            // This ends the polls, so it waits until the ack has arrived.
            None if !wants_ack => {
                self.send_control(ctx, clock, &open.origin, &Control::Declined(key));
            }
            None => (),
        }
    }

    /// Returns the encoded response that an asker fetches.
    pub(super) fn on_fetch(&mut self, ctx: &Ctx<'_>, key: QueryKey) -> Option<Box<[u8]>> {
        let response = own_response(ctx, key, false, self.cache.fetch(key)?.into());
        Some(memberlist::response(&response).into())
    }

    /// Drops the cached responses to queries that are over.
    pub(in crate::serf) fn expire_responses(&mut self, ctx: &mut Ctx<'_>) {
        self.cache.expire(ctx);
    }

    fn send_control(
        &mut self,
        ctx: &mut Ctx<'_>,
        clock: LamportTime,
        origin: &Origin,
        control: &Control,
    ) {
        let message = control.message(ctx, clock);
        self.send_message(ctx, (&origin.node, origin.addr), message);
    }

    /// Sends a message to an asker, within the budget for unproven addresses.
    pub(in crate::serf) fn send_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        (name, addr): (&Name, GossipAddr),
        message: SerfMessage,
    ) {
        if self.may_send(ctx, (name, addr)) {
            let to = ctx.to_named(name, addr);
            ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
        }
    }

    /// Returns `true` if a datagram may go to an asker. An attacker may have invented a member
    /// there, to make the whole cluster send packets to a victim.
    fn may_send(&mut self, ctx: &mut Ctx<'_>, (name, addr): (&Name, GossipAddr)) -> bool {
        ctx.is_proven(name, addr)
            || ctx.take_one(&mut self.to_unproven, "responses to unproven addresses")
    }
}

pub(super) fn own_response(
    ctx: &Ctx<'_>,
    key: QueryKey,
    ack: bool,
    payload: Box<[u8]>,
) -> QueryResponse {
    QueryResponse {
        ltime: key.ltime,
        id: key.id,
        from: ctx.config.name.clone(),
        ack,
        payload,
    }
}

/// Returns `true` if this node's response with this payload fits into a packet.
fn fits_packet(ctx: &Ctx<'_>, key: QueryKey, payload: &[u8]) -> bool {
    let encoded = || memberlist::response(&own_response(ctx, key, false, payload.into()));
    payload.len() <= ctx.config.swim.packet_bytes && fits_datagram(ctx, encoded().len())
}

/// Returns `true` if an ack announces a large response.
pub(in crate::serf) fn is_announcement(response: &QueryResponse) -> bool {
    response.ack && *response.payload == *READY_MARK
}

/// Returns the payload of this node's ack to a query.
pub(super) fn ack_payload(key: QueryKey) -> Box<[u8]> {
    if can_retry(key) { RETRY_MARK } else { &[] }.into()
}

/// Returns the size limit for a response to a query.
pub(super) fn limit(ctx: &Ctx<'_>, key: QueryKey) -> usize {
    let limit = ctx.config.serf.query_response_bytes;
    if can_retry(key) {
        limit
    } else {
        limit.min(limits::QUERY_BYTES_MAX)
    }
}
