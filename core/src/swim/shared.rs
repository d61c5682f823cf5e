//! The parts that probes, answers and rules all use, and the pings that need several of them.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng};
use crate::base::time::{Time, nanos};
use crate::base::types::{GossipAddr, Name, SeqNo, Slot};
use crate::state::ctx::{Ctx, To};
use crate::state::timer::Timer;
use crate::swim::awareness::Awareness;
use crate::swim::pings::{Asked, Pings, ping};
use crate::swim::relays::RelayCache;
use crate::swim::same_address::SameAddress;
use crate::swim::schedule::Schedule;
use crate::swim::stream::Streams;
use crate::swim::trust::Budgets;
use crate::wire::{Message, Ping};

/// Number of proven members in a roll call.
const CONTROLS: usize = 3;

/// The parts that the layer lends out during a call. Each of them has private fields.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Shared {
    pub(crate) pings: Pings,
    pub(super) streams: Streams,
    pub(crate) budgets: Budgets,
    pub(crate) schedule: Schedule,
    pub(super) relays: RelayCache,
    pub(super) awareness: Awareness,
    pub(super) same_address: SameAddress,
    /// Events that Serf has not processed yet.
    pub(super) events: Vec<SwimEvent>,
    probe_phase: Time,
}

/// An event for Serf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SwimEvent {
    /// A suspect has refuted its suspicion.
    Refuted,
    /// A member joined or came back.
    Join(Slot),
    /// A member comes back at another address than this one. [`SwimEvent::Join`] follows.
    Moved(Slot, GossipAddr),
    /// A member is dead or has left.
    Leave(Slot),
    /// A member's metadata changed.
    Update(Slot),
    /// Another address claims a member's name.
    Conflict(Slot, GossipAddr),
    /// The member at this address, which this node has contacted, lists this node's name at another
    /// address.
    NamedElsewhere(GossipAddr),
    /// An agent pinged this node by name from this address. No member has the address, or this node
    /// has no other live members.
    PingedByUnknown(GossipAddr),
    /// A ping to this address, which had no live member, was answered.
    AbsentAnswer(GossipAddr),
    /// A stream ping to this address, which had no live member, was accepted and closed without an
    /// answer.
    AbsentRejected(GossipAddr),
}

impl Shared {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        Self {
            probe_phase: phase(ctx.rng, ctx.config.swim.probe_interval, ctx.now),
            schedule: Schedule::new(ctx),
            pings: Pings::default(),
            streams: Streams::default(),
            budgets: Budgets::new(ctx.table.hash_key()),
            relays: RelayCache::default(),
            awareness: Awareness::default(),
            same_address: SameAddress::default(),
            events: Vec::new(),
        }
    }

    /// Arms the timers for probes, push/pull and gossip, each only if it has something to do.
    pub(super) fn arm_periodic(&mut self, ctx: &mut Ctx<'_>) {
        if ctx.table.probe_order.count() > 0 {
            ctx.arm_if_idle(Timer::ProbeTick, self.next_probe(ctx));
        }
        self.schedule.begin(ctx);
        ctx.arm_gossip();
    }

    /// Returns when the next probe is due.
    pub(super) fn next_probe(&self, ctx: &Ctx<'_>) -> Time {
        let interval = ctx.config.swim.probe_interval;
        ctx.now.next_on_grid(self.probe_phase, interval)
    }

    /// Sends a ping outside the probe cycle, and returns its sequence number. Too many pings to one
    /// address are not sent, as if they were lost.
    pub(super) fn ping_at(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        to: To,
        asked: Asked,
    ) -> SeqNo {
        let seq = self.pings.new_seq(ctx);
        self.pings.expect(seq, asked);
        if self.budgets.may_ping(ctx, to.addr) {
            let ping = ping(ctx, seq, node);
            if self.pings.has_only_streams(ctx) {
                self.ping_by_stream(ctx, to.addr, ping.clone());
            }
            ctx.send(Activity::Probe, to, &[Message::Ping(ping)]);
        }
        seq
    }

    /// Sends a ping over a stream, too. Its answer counts like that of the datagram.
    pub(super) fn ping_by_stream(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr, ping: Ping) {
        let deadline = ctx.now + ctx.config.swim.probe_interval;
        self.streams.open_ping(ctx, to, ping, deadline);
    }

    /// Pings an address without a live member, by datagram or over a stream.
    pub(crate) fn ping_absent(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: Option<&Name>,
        to: SocketAddr,
        by_stream: bool,
    ) {
        let name = name.cloned().unwrap_or_else(|| Name::from(""));
        let asked = Asked::Absent(GossipAddr::from(to));
        if by_stream {
            let seq = self.pings.new_seq(ctx);
            self.pings.expect(seq, asked);
            let ping = ping(ctx, seq, &name);
            let deadline = ctx.now + ctx.config.swim.stream_timeout;
            self.streams.open_ping(ctx, to, ping, deadline);
        } else {
            self.ping_at(ctx, &name, To::new(to, ctx.opening()), asked);
        }
    }

    /// Pings a member that has never answered but seems to exist. It joined through this node from
    /// another address than its stated one, or it pinged this node. An answer proves that it was
    /// not invented.
    pub(crate) fn ask_unproven(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(seq) = self.ping_member(ctx, slot, Asked::Unproven(slot)) {
            self.pings.limit_unproven(seq);
        }
    }

    fn ping_member(&mut self, ctx: &mut Ctx<'_>, slot: Slot, asked: Asked) -> Option<SeqNo> {
        let (name, to) = (ctx.table.entry(slot)?.name().clone(), ctx.to_slot(slot)?);
        Some(self.ping_at(ctx, &name, to, asked))
    }

    /// Starts a roll call: pings members that have never answered, because one of them did not
    /// answer a probe. An attacker may have invented many of them. Those that answer are then used
    /// as helpers and as targets of probes and gossip.
    pub(super) fn verify_members(&mut self, ctx: &mut Ctx<'_>) {
        _ = self.pings.take_roll_call();
        let mut draw = |count, is_proven| {
            ctx.draw_others(Purpose::IndirectProbe, count, |member| {
                member.is_proven == is_proven
            })
        };
        // If the proven members do not answer either, the fault lies with this node.
        for slot in [draw(CONTROLS, true), draw(limits::ROLL_CALL_MAX, false)].concat() {
            self.ping_member(ctx, slot, Asked::Called(slot));
        }
    }

    /// Records whether a member that had never answered has answered this probe.
    pub(super) fn learn_from_probe(&mut self, ctx: &mut Ctx<'_>, slot: Slot, answered: bool) {
        let Some(member) = ctx.table.find(slot).filter(|member| !member.is_proven) else {
            return;
        };
        let addr = member.identity.addr;
        if answered {
            ctx.prove(slot, addr);
        }
        self.count_unproven(ctx, usize::from(answered), usize::from(!answered));
    }

    /// Ends the last roll call and counts its answers.
    pub(super) fn learn_from_roll_call(&mut self, ctx: &mut Ctx<'_>) {
        if let Some((answered, silent)) = self.pings.take_roll_call() {
            self.count_unproven(ctx, answered, silent);
        }
    }

    /// Updates the estimate of how many members are invented. Brings the next push/pull forward if
    /// they now seem to be many.
    fn count_unproven(&mut self, ctx: &mut Ctx<'_>, answered: usize, silent: usize) {
        if ctx.count_unproven(answered, silent) {
            // Until now, gossip may have reached only invented members.
            self.schedule.advance(ctx);
        }
    }
}

/// Returns a uniformly random time within one `interval` from `now` (U-09).
pub(crate) fn phase(rng: &mut Rng, interval: Duration, now: Time) -> Time {
    now + Duration::from_nanos(
        rng.below_inclusive(Purpose::Stagger, nanos(interval).saturating_sub(1)),
    )
}
