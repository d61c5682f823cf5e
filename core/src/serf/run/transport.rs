//! Sends the messages of runs: as datagrams, on streams, or to this node itself.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::{Envelope, Message, NAME};
use crate::api::deadline::TimerKind;
use crate::api::io::StreamId;
use crate::api::run::RunId;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Name, QueryId};
use crate::serf::carrier::carrier;
use crate::serf::direct::{Direct, STEP, fits_datagram};
use crate::serf::query::Queries;
use crate::state::ctx::Ctx;
use crate::swim::{Check, Swim};
use crate::wire::{Filter, Query, SerfMessage, memberlist};

/// The parts that send, lent for one input.
pub(in crate::serf) struct Transport<'a> {
    swim: &'a mut Swim,
    direct: &'a mut Direct,
    queries: &'a mut Queries,
    /// Messages of this node to itself.
    local: VecDeque<Envelope>,
}

impl<'a> Transport<'a> {
    pub(in crate::serf) const fn new(
        swim: &'a mut Swim,
        direct: &'a mut Direct,
        queries: &'a mut Queries,
    ) -> Self {
        Self {
            swim,
            direct,
            queries,
            local: VecDeque::new(),
        }
    }

    /// Returns the time of the query clock.
    pub(super) const fn clock(&self) -> LamportTime {
        self.queries.seen().time()
    }

    /// Follows the clock of an agent that has taken our message for a query. After a restart, it
    /// rejects queries with the same time.
    pub(super) fn witness(&mut self, ltime: LamportTime) {
        let ltime = ltime.min(self.clock());
        self.queries.seen_mut().clock().witness(ltime);
    }

    /// Takes one reaction to a message from the budget, because an attacker can replay it.
    pub(super) fn may_react(&mut self, ctx: &mut Ctx<'_>) -> bool {
        self.queries.responder.may_react(ctx)
    }

    /// Returns the carrier of a message.
    pub(super) fn carrier(&self, ctx: &Ctx<'_>, id: RunId, message: Message) -> Query {
        carrier(ctx, self.clock(), NAME, &envelope(ctx, id, message))
    }

    /// Returns the carrier of an offer. It is a query for one member that requests an ack, which
    /// only agents without runs send.
    pub(super) fn offer(
        &self,
        ctx: &Ctx<'_>,
        (to, query): (&Name, QueryId),
        id: RunId,
        offer: Message,
    ) -> Query {
        Query {
            ltime: self.clock(),
            id: query,
            filters: [Filter::Nodes([to.clone()].into())].into(),
            ack: true,
            ..self.carrier(ctx, id, offer)
        }
    }

    /// Encodes a message for a stream.
    pub(super) fn encode(&self, ctx: &Ctx<'_>, id: RunId, message: Message) -> Box<[u8]> {
        memberlist::query(&self.carrier(ctx, id, message)).into()
    }

    /// Returns `true` if the asker may queue another datagram.
    pub(super) fn has_room(&self) -> bool {
        !self.direct.is_backed_up()
    }

    /// Passes a message to this node itself.
    pub(super) fn loop_back(&mut self, ctx: &Ctx<'_>, id: RunId, message: Message) {
        self.local.push_back(envelope(ctx, id, message));
    }

    /// Queues a message of the asker.
    pub(super) fn ask(&mut self, ctx: &Ctx<'_>, to: &Name, id: RunId, message: Message) {
        if *to == ctx.config.name {
            self.loop_back(ctx, id, message);
        } else {
            self.queue(ctx, to, self.carrier(ctx, id, message));
        }
    }

    /// Queues a carrier of the asker.
    pub(super) fn queue(&mut self, ctx: &Ctx<'_>, to: &Name, carrier: Query) {
        let slot = ctx.table.slot(to);
        let message = SerfMessage::Query(Box::new(carrier));
        self.direct.add(message, Some(slot.into_iter().collect()));
    }

    /// Sends a message at once, within the budget for responses to unproven addresses.
    pub(super) fn answer(&mut self, ctx: &mut Ctx<'_>, to: &Name, id: RunId, message: Message) {
        if *to == ctx.config.name {
            return self.loop_back(ctx, id, message);
        }
        if let Some(addr) = ctx.table.named(to).map(|member| member.identity.addr) {
            let message = SerfMessage::Query(Box::new(self.carrier(ctx, id, message)));
            let responder = &mut self.queries.responder;
            responder.send_message(ctx, (to, addr), message);
            responder.prove_asker(ctx, self.swim, (to, addr));
        }
    }

    /// Returns `true` if a stream can be opened.
    pub(super) fn has_stream(&mut self) -> bool {
        self.swim.streams().has_spare()
    }

    /// Sends a query on a new stream. Returns `None` if the member is not live.
    pub(super) fn open(&mut self, ctx: &mut Ctx<'_>, to: &Name, query: &Query) -> Option<StreamId> {
        let to = ctx.table.named(to).filter(|it| it.is_live())?.socket_addr();
        let request = Check::Request(memberlist::query(query).into());
        let id = self.swim.streams().open_check(ctx, to, request)?;
        ctx.arm_in(TimerKind::Stream(id), ctx.config.swim.stream_timeout);
        Some(id)
    }

    pub(super) fn is_open(&mut self, id: StreamId) -> bool {
        self.swim.streams().is_open(id)
    }

    pub(super) fn take_local(&mut self) -> Option<Envelope> {
        self.local.pop_front()
    }

    pub(super) fn has_local(&self) -> bool {
        !self.local.is_empty()
    }

    /// Sends the queued datagrams.
    pub(super) fn flush(&mut self, ctx: &mut Ctx<'_>) {
        self.direct.start(ctx, self.swim.streams());
    }
}

fn envelope(ctx: &Ctx<'_>, id: RunId, message: Message) -> Envelope {
    let from = ctx.config.name.clone();
    Envelope { from, id, message }
}

/// Returns `true` if a carrier fits into a datagram, together with its type byte.
pub(super) fn fits(ctx: &Ctx<'_>, carrier: &Query) -> bool {
    fits_datagram(ctx, memberlist::query(carrier).len().saturating_add(1))
}

/// Limits the offers and polls of all runs per step, so that their answers do not arrive all at
/// once.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pace {
    until: Time,
    sent: usize,
}

impl Pace {
    /// Takes one datagram from the budget of this step.
    pub(super) fn take(&mut self, now: Time) -> bool {
        if now >= self.until {
            (self.until, self.sent) = (now + STEP, 0);
        }
        self.sent = self.sent.saturating_add(1);
        self.sent <= limits::DIRECT_PER_STEP
    }

    /// Returns when to do work that is due `at`. Overdue work has found no room, and waits a step.
    pub(super) fn delay(&self, now: Time, at: Time) -> Time {
        if at > now {
            at
        } else if self.until > now {
            self.until
        } else {
            now + STEP
        }
    }
}

/// The time after which a transfer that found no free stream is tried again.
pub(super) const STREAM_WAIT: Duration = Duration::from_millis(10);
