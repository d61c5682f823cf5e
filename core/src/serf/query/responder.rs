//! The responder's side of a query: sends acks and responses, relays those of other members, and
//! answers the asker's polls (see `retry.rs`).
//!
//! An ack or response goes directly to the asker. In case that link is broken, copies also go
//! through as many random members, the *relays*, as the query's `relay_factor` asks for.
//!
//! A query names the address for its responses, so one forged query could aim the whole cluster's
//! traffic at a victim. Unlike Serf (U-61, U-64), this node therefore checks whether the asker is
//! *proven*: a ping or a connection has shown that the member is at that address.
//!
//! Invariants:
//! - Every datagram to an unproven asker is charged to a rate limit (`unproven.rs`).
//! - A response to an unproven asker uses at most [`UNPROVEN_RELAY_FACTOR_MAX`] relays. While any
//!   other member is proven, it uses only proven relays.
//! - As a relay, this node forwards only to the address of a known member.
//! - An asker that supports fetches is never directly sent a response that exceeds a packet. It
//!   gets an announcement, and then fetches the response on a stream.

use alloc::boxed::Box;
use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::cache::Cache;
use super::open::{Open, OpenQueries};
use super::seen::Seen;
use super::unproven::{Asker, Kind, Unproven};
use super::{Origin, can_retry};
use crate::api::config::Config;
use crate::api::event::QueryKey;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{GossipAddr, Name};
use crate::serf::transport::control::Control;
use crate::serf::transport::direct::fits_datagram;
use crate::state::address_budget::{AddressBudget, Listing};
use crate::state::ctx::Ctx;
use crate::wire::{Message, QueryResponse, Relay, SerfMessage, memberlist};

/// Oldest memberlist protocol version that relays responses (protocol.md 2.8).
const RELAY_PROTOCOL: u8 = 5;
/// Number of members that can be scanned in the time that it takes to relay one response.
const MEMBERS_PER_RELAY: usize = 64;
/// Maximum relay factor for a response to an unproven asker.
const UNPROVEN_RELAY_FACTOR_MAX: u8 = 3;
/// The payload of an ack that tells the asker that this node answers polls. The acks of HashiCorp's
/// agents are empty.
const RETRY_MARK: &[u8] = &[1];
/// The payload of an ack that announces a large response. Relays do not forward a
/// [`Control::Ready`], so the relayed announcement takes this form.
const READY_MARK: &[u8] = &[2];

/// The kinds of messages in carriers that this node reacts to. Each kind has its own rate limit, so
/// that a flood of one kind does not block the others.
#[derive(Clone, Copy, Debug)]
pub(in crate::serf) enum Reaction {
    Retry,
    Summary,
    Run,
}

/// What the asker lacks from the member that it polls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    Response,
    /// The ack, and possibly the response too.
    Ack,
}

/// The rate limit of each [`Reaction`]. An attacker can replay these messages even without the
/// encryption key.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ReactionLimits {
    retries: AddressBudget,
    summaries: AddressBudget,
    runs: AddressBudget,
}

/// The state of this node as a responder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Responder {
    /// Queries that this node may still answer, its own included.
    pub(super) open: OpenQueries,
    /// Rate limit for responses that other members relay for us.
    relayed: TokenBucket,
    pub(in crate::serf) unproven: Unproven,
    /// Rate limit for relay requests that give the recipient's address but not its name.
    nameless: TokenBucket,
    /// A random id that distinguishes this process from others that had the same node name.
    process: u64,
    /// When this process started.
    started: Time,
    reactions: ReactionLimits,
    pub(super) cache: Cache,
}

impl Responder {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        let total = limits::LISTED_CONTROLS_PER_SECOND_MAX;
        let reactions = || AddressBudget::new(limits::CONTROLS_PER_SECOND_MAX, total);
        Self {
            open: OpenQueries::default(),
            relayed: TokenBucket::new(limits::RELAYED_PER_SECOND_MAX),
            unproven: Unproven::new(),
            nameless: TokenBucket::new(limits::NAMELESS_RELAYS_PER_SECOND_MAX),
            process: ctx.rng.next_u64(Purpose::QueryId),
            started: ctx.now,
            reactions: ReactionLimits {
                retries: reactions(),
                summaries: reactions(),
                runs: reactions(),
            },
            cache: Cache::default(),
        }
    }

    /// Returns the id of this process.
    pub(in crate::serf) const fn process(&self) -> u64 {
        self.process
    }

    pub(super) fn check(&self, is_full: bool) -> Result<(), String> {
        self.open.check(is_full)?;
        self.cache.check()
    }

    /// Charges one reaction to a message that names `sender`. Returns `false` if its rate limit is
    /// exhausted.
    pub(in crate::serf) fn may_react(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: Reaction,
        sender: &Name,
    ) -> bool {
        let (budget, what) = match kind {
            Reaction::Retry => (&mut self.reactions.retries, "retries of queries"),
            Reaction::Summary => (&mut self.reactions.summaries, "summaries of events"),
            Reaction::Run => (&mut self.reactions.runs, "messages of runs"),
        };
        let addr = ctx.table.named(sender).map(|it| it.identity.addr);
        // All unlisted senders share one budget, so any address can stand for theirs.
        let charged = addr.unwrap_or(ctx.config.advertise);
        budget.take_one(ctx, charged, Listing::of(addr), what)
    }

    /// Sends an ack or response to the asker, directly and through relays. `clock` is the time of
    /// the query clock.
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
        let admitted = self.unproven.admit(ctx, Kind::Own, origin.asker());
        if admitted.is_ok() {
            // As in Serf, relay even a large response if it fits into a UDP datagram, because the
            // asker may be unable to fetch it from this node over TCP.
            self.relay(ctx, origin, &response);
            // Relay a short announcement too, because the relayed copies of a large response are
            // lost if the network drops IP fragments.
            if is_large {
                self.relay_ready(ctx, origin);
            }
        }
        let message = if is_large {
            let ready = Control::Ready {
                key: origin.key,
                bytes: response.payload.len(),
            };
            ready.message(ctx, clock)
        } else {
            SerfMessage::Response(response)
        };
        self.unproven
            .finish(ctx, Kind::Own, origin.asker(), message, admitted);
    }

    /// Sends an ack or response through relays. Does nothing if the relay message would exceed the
    /// size limit for responses, or what UDP can carry.
    fn relay(&mut self, ctx: &mut Ctx<'_>, origin: &Origin, response: &QueryResponse) {
        let limit = response_limit(ctx.config, origin.key).min(limits::QUERY_BYTES_MAX);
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
        self.send_to_relays(ctx, &relay, origin.relay_factor);
    }

    /// Tells the asker through relays that it can fetch a response.
    fn relay_ready(&mut self, ctx: &mut Ctx<'_>, origin: &Origin) {
        let ready = ack_with(&ctx.config.name, origin.key, READY_MARK);
        self.relay(ctx, origin, &ready);
    }

    /// Sends a relay message to up to `factor` random members, within the rate limit.
    fn send_to_relays(&mut self, ctx: &mut Ctx<'_>, relay: &Relay, factor: u8) {
        let is_asker_proven = ctx.is_proven(&relay.node, relay.to);
        let wanted = usize::from(if is_asker_proven {
            factor
        } else {
            factor.min(UNPROVEN_RELAY_FACTOR_MAX)
        });
        // As in Serf, a cluster with fewer than `wanted` other members uses no relays at all.
        if wanted == 0 || ctx.table.known() <= wanted {
            return;
        }
        let allowed = wanted.min(self.relayed.left(ctx.now));
        let lost = wanted.saturating_sub(allowed) as u64;
        if lost > 0 {
            ctx.count_dropped(
                "relayed answers",
                limits::RELAYED_PER_SECOND_MAX as usize,
                lost,
            );
        }
        if allowed == 0 {
            return;
        }
        // An unproven asker may be forged. The attacker may also have forged many members at a
        // victim's address, so that the copies for those relays would hit the victim. So accept
        // unproven relays in only two cases: the asker is proven, or no other member is proven.
        let accepts_unproven = is_asker_proven || !ctx.table.proofs.has_proven_others();
        // Never pick the asker as a relay, because that copy would use the same link as the direct
        // response (U-25).
        let picked = ctx.draw_others(Purpose::Relay, allowed, |member| {
            !member.identity.addr.is_same(relay.to)
                && member.is_alive()
                && (accepts_unproven || member.is_proven)
                && member.identity.versions.protocol_max() >= RELAY_PROTOCOL
        });
        // If the draw found too few relays, it has scanned the whole member table. Charge that work
        // to the rate limit too.
        let scan_cost = if picked.len() < allowed {
            ctx.table.live().len() / MEMBERS_PER_RELAY
        } else {
            0
        };
        self.relayed
            .take(ctx.now, picked.len().saturating_add(scan_cost));
        let message = Message::Serf(SerfMessage::Relay(relay.clone()));
        for slot in picked {
            if let Some(to) = ctx.to_slot(slot) {
                ctx.send(Activity::Serf, to, core::slice::from_ref(&message));
            }
        }
    }

    /// Acts as a relay: forwards another member's response or ping query to the member `node` at
    /// the address `to`.
    pub(in crate::serf) fn forward(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: Name,
        to: GossipAddr,
        message: SerfMessage,
    ) {
        let member = if node.as_bytes().is_empty() {
            // Old releases of Serf send no name, so the member must be looked up by its address.
            if !ctx.take_one(&mut self.nameless, "relays without a name") {
                return;
            }
            ctx.table.at(to).next()
        } else {
            ctx.table.named_at(&node, to)
        };
        let Some(name) = member.map(|(_, member)| member.name().clone()) else {
            ctx.log(Log::RelayRefused(node, to));
            return;
        };
        let asker = Asker {
            name: &name,
            addr: to,
        };
        self.unproven.send(ctx, Kind::Relayed, asker, message);
    }

    /// Records that the application will not respond to a query.
    pub(super) fn decline(&mut self, key: QueryKey) {
        self.open.set_declined(key);
    }

    /// Answers a poll with the missing ack or response, or with the reason why there is none.
    pub(super) fn on_poll(
        &mut self,
        ctx: &mut Ctx<'_>,
        seen: &Seen,
        asker: &Origin,
        missing: Missing,
    ) {
        let key = asker.key;
        let clock = seen.time();
        let open = self
            .open
            .get(key)
            .filter(|open| !open.is_over(ctx.now))
            .cloned();
        // If only the response is missing and the handler is still running, send nothing. Check
        // this before the rate limit, so that the polls for a slow handler do not use it up.
        if missing == Missing::Response && open.as_ref().is_some_and(Open::is_pending) {
            return;
        }
        if !self.may_react(ctx, Reaction::Retry, &asker.node) {
            return;
        }
        let Some(open) = open else {
            let control = if seen.is_new(key.ltime, key.id) {
                Control::Unseen {
                    key,
                    process: self.process,
                    uptime: ctx.now.since(self.started),
                }
            } else {
                // The filters did not select this node, or the query is over, evicted or too old.
                Control::Declined(key)
            };
            self.send_control(ctx, clock, asker, &control);
            return;
        };
        // Use the address and the relay factor of the query itself, not those of the poll.
        let origin = &open.origin;
        if missing == Missing::Ack {
            self.send(ctx, clock, origin, own_ack(&ctx.config.name, key));
        }
        if ctx.now < open.crossed_until {
            return;
        }
        let Some(payload) = self.cache.get(key) else {
            // There is no response to repeat. Send `Declined` only if the asker is not waiting for
            // our ack, because `Declined` stops the polls that would recover a lost ack.
            if missing == Missing::Response {
                self.send_control(ctx, clock, origin, &Control::Declined(key));
            }
            return;
        };
        if fits_packet(ctx, key, payload) {
            let response = own_response(&ctx.config.name, key, payload.into());
            self.send(ctx, clock, origin, response);
        } else {
            // The response exceeds a packet, so repeat only its announcement. Do not relay the
            // response again, because its size may be why the first copies were lost.
            let ready = Control::Ready {
                key,
                bytes: payload.len(),
            };
            self.send_control(ctx, clock, origin, &ready);
            if origin.relay_factor > 0
                && self.unproven.admit(ctx, Kind::Own, origin.asker()).is_ok()
            {
                self.relay_ready(ctx, origin);
            }
        }
    }

    /// Returns the encoded response that an asker fetches.
    pub(super) fn on_fetch(&mut self, own_name: &Name, key: QueryKey) -> Option<Box<[u8]>> {
        let response = own_response(own_name, key, self.cache.fetch(key)?.into());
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
        self.send_message(ctx, &origin.node, origin.addr, message);
    }

    /// Sends a message to an asker, within the budget for unproven addresses.
    pub(in crate::serf) fn send_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &Name,
        addr: GossipAddr,
        message: SerfMessage,
    ) {
        self.unproven
            .send(ctx, Kind::Own, Asker { name, addr }, message);
    }
}

pub(super) fn own_response(own_name: &Name, key: QueryKey, payload: Box<[u8]>) -> QueryResponse {
    QueryResponse {
        ltime: key.ltime,
        id: key.id,
        from: own_name.clone(),
        ack: false,
        payload,
    }
}

pub(super) fn own_ack(own_name: &Name, key: QueryKey) -> QueryResponse {
    let mark = if can_retry(key) { RETRY_MARK } else { &[] };
    ack_with(own_name, key, mark)
}

fn ack_with(own_name: &Name, key: QueryKey, mark: &[u8]) -> QueryResponse {
    QueryResponse {
        ack: true,
        ..own_response(own_name, key, mark.into())
    }
}

/// Returns `true` if this node's response with this payload fits into a packet.
fn fits_packet(ctx: &Ctx<'_>, key: QueryKey, payload: &[u8]) -> bool {
    // Avoid copying and encoding a payload that cannot fit.
    if payload.len() > ctx.config.swim.packet_bytes {
        return false;
    }
    let response = own_response(&ctx.config.name, key, payload.into());
    fits_datagram(ctx, memberlist::response(&response).len())
}

/// Returns `true` if an ack announces a large response.
pub(in crate::serf) fn is_announcement(response: &QueryResponse) -> bool {
    response.ack && *response.payload == *READY_MARK
}

/// Returns the size limit for a response to a query.
pub(super) fn response_limit(config: &Config, key: QueryKey) -> usize {
    let limit = config.serf.query_response_bytes;
    if can_retry(key) {
        limit
    } else {
        // This asker cannot fetch, so the response must fit into one UDP datagram.
        limit.min(limits::QUERY_BYTES_MAX)
    }
}

/// Returns `true` if `sender` may send this message in a datagram that exceeds a packet: as in Serf, a
/// response through a relay, or to an asker that cannot fetch it. The simulator and the fuzzer check that.
pub fn may_exceed_packet(message: &Message, sender: &Name) -> bool {
    let (response, is_relayed) = if let Message::Serf(SerfMessage::Relay(relay)) = message {
        (&relay.response, true)
    } else if let Message::Serf(SerfMessage::Response(response)) = message {
        (response, response.from != *sender)
    } else {
        return false;
    };
    let (ltime, id) = (response.ltime, response.id);
    (1..=limits::QUERY_BYTES_MAX).contains(&response.payload.len())
        && (is_relayed || !can_retry(QueryKey { ltime, id }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serf::query::RETRY_BIT;
    use crate::tests::wire::listing::Listing;

    #[test]
    fn the_marks_of_retries_have_these_bytes() {
        let mut listing = Listing::default();
        listing.bytes("bit in a query's id", &RETRY_BIT.to_be_bytes());
        listing.bytes("ack of a member that answers polls", RETRY_MARK);
        listing.bytes("ack that announces a response", READY_MARK);
        insta::assert_snapshot!(listing.0, @r"
        bit in a query's id: 80000000
        ack of a member that answers polls: 01
        ack that announces a response: 02
        ");
    }
}
