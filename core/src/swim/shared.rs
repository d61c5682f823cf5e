//! The state that the handlers of SWIM's messages and timers share. This file also sends pings
//! outside the probe cycle.
//!
//! # Roll calls
//!
//! Anyone who can gossip can forge thousands of members, which would then get most probes and
//! gossip. Probes alone would take long to tell them from real members. So when an unproven member
//! misses the direct ping of a probe, this node starts a *roll call*: it pings a sample of the
//! unproven members at once, and a few proven ones as a control group. If nobody answers, this node
//! may be cut off, and the result is discarded.
//!
//! Each member that answers becomes proven. The next probe tick counts the silent members, and if
//! there are many, this node distrusts unproven members (`state/members/proofs.rs`). A roll call
//! never makes a member a suspect. memberlist has no roll calls.

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::SwimConfig;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng};
use crate::base::time::{Time, nanos};
use crate::base::token_bucket::TokenBucket;
use crate::base::types::{Addr, GossipAddr, Name, SeqNo, Slot};
use crate::state::ctx::{Channel, Ctx, To};
use crate::state::timer::Timer;
use crate::swim::awareness::Awareness;
use crate::swim::budgets::Budgets;
use crate::swim::exchange::ExchangeKind;
use crate::swim::pings::{Outcome, PingPurpose, Pings, RollCall, ping, reply_to};
use crate::swim::relays::RelayCache;
use crate::swim::repair::Repair;
use crate::swim::same_address::SameAddress;
use crate::swim::schedule::Schedule;
use crate::swim::silence::Silence;
use crate::swim::stream::Streams;
use crate::wire::{Message, Ping};

/// Number of proven members in a roll call.
const ROLL_CALL_CONTROLS: usize = 3;

/// Least time between two warnings about late acks.
const LATE_WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// The parts that `Swim` lends to the handler of each message and timer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Shared {
    pub(crate) pings: Pings,
    pub(super) streams: Streams,
    pub(crate) budgets: Budgets,
    pub(crate) schedule: Schedule,
    pub(crate) repair: Repair,
    pub(super) relays: RelayCache,
    pub(super) awareness: Awareness,
    pub(super) same_address: SameAddress,
    pub(super) silence: Silence,
    /// Limits the pings of [`Self::measure`].
    measuring_pings: TokenBucket,
    /// The earliest time for the next [`Log::LateAcks`].
    next_late_warning: Time,
    /// Events that Serf has not processed yet.
    pub(super) events: Vec<SwimEvent>,
    /// Probe ticks fall on this time plus multiples of `probe_interval`.
    probe_phase: Time,
}

/// An event for Serf.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SwimEvent {
    /// A peer has stated that this node is dead.
    DeclaredDead,
    /// This member has declared one dead that this node has no entry for.
    UnknownDead(Slot),
    /// A suspect has refuted its suspicion.
    Refuted,
    /// A member joined or came back.
    Join(Slot),
    /// A member came back at a new address. Holds the old address. [`SwimEvent::Join`] follows.
    Moved(Slot, GossipAddr),
    /// A member is dead or has left.
    Leave(Slot),
    /// A member's metadata changed.
    Update(Slot),
    /// Another address claims a member's name.
    Conflict(Slot, GossipAddr),
    /// The other agent with this node's name has answered the pings of `Swim::recheck_rival`.
    RivalAnswered,
    /// This node contacted the member at this address, and found its own name listed there with a
    /// different address.
    NamedElsewhere(GossipAddr),
    /// An agent at this address pinged this node by name, and no member has the address. While this
    /// node has no other live members, known senders are reported this way too. So is one that pings a
    /// predecessor (`predecessors.rs`).
    PingedByUnknown(GossipAddr),
    /// A ping to this address, which had no live member, was answered.
    AbsentAnswer(GossipAddr),
    /// A stream ping to this address, which had no live member, was accepted and closed without an
    /// answer.
    AbsentRejected(GossipAddr),
    /// An address of a retry-join has answered its ping.
    JoinAck(Addr),
}

impl Shared {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        Self {
            probe_phase: phase(ctx.rng, ctx.config.swim.probe_interval, ctx.now),
            schedule: Schedule::new(ctx),
            repair: Repair::default(),
            pings: Pings::default(),
            streams: Streams::default(),
            budgets: Budgets::new(ctx.table.hash_key()),
            relays: RelayCache::default(),
            awareness: Awareness::default(),
            next_late_warning: Time::ZERO,
            same_address: SameAddress::default(),
            silence: Silence::default(),
            measuring_pings: TokenBucket::new(limits::MEASURING_PINGS_PER_SECOND_MAX),
            events: Vec::new(),
        }
    }

    /// Arms the timers for probes, push/pull and gossip, each only if it has something to do.
    pub(super) fn arm_periodic(&mut self, ctx: &mut Ctx<'_>) {
        if ctx.table.probe_order.count() > 0 {
            ctx.arm_if_idle(Timer::ProbeTick, self.next_probe(ctx.now, &ctx.config.swim));
        }
        self.schedule.begin(ctx);
        ctx.arm_gossip();
    }

    /// Returns when the next probe is due.
    pub(super) fn next_probe(&self, now: Time, swim: &SwimConfig) -> Time {
        now.next_on_grid(self.probe_phase, swim.probe_interval)
    }

    /// Records that another member has answered.
    pub(super) fn end_silence(&mut self, ctx: &mut Ctx<'_>) {
        self.silence.end(ctx, &mut self.pings);
    }

    pub(super) fn on_silence_timer(&mut self, ctx: &mut Ctx<'_>) {
        let (pings, streams, budgets) = (&mut self.pings, &mut self.streams, &mut self.budgets);
        self.silence
            .on_timer(ctx, pings, streams, budgets, self.relays.pinger());
    }

    /// Creates a ping for the member `node`, and expects its ack.
    fn new_ping(&mut self, ctx: &mut Ctx<'_>, node: &Name, purpose: PingPurpose) -> Ping {
        let seq = self.pings.new_seq(ctx.rng);
        self.pings.expect(seq, purpose);
        ping(ctx.config, seq, node)
    }

    /// Sends a ping outside the probe cycle, and returns its sequence number. A ping beyond the
    /// rate limit for its address is dropped, which looks like packet loss to the caller.
    pub(super) fn ping_at(
        &mut self,
        ctx: &mut Ctx<'_>,
        node: &Name,
        to: To,
        purpose: PingPurpose,
    ) -> SeqNo {
        let ping = self.new_ping(ctx, node, purpose);
        let seq = ping.seq;
        if self.budgets.may_ping(ctx, to.addr) {
            if self.pings.is_udp_blocked(&ctx.config.swim) {
                self.ping_by_stream(ctx, to.addr, ping.clone());
            }
            ctx.send(Activity::Probe, to, &[Message::Ping(ping)]);
        }
        seq
    }

    /// Sends a copy of a UDP ping over a stream. Either ack answers the ping.
    pub(super) fn ping_by_stream(&mut self, ctx: &mut Ctx<'_>, to: SocketAddr, ping: Ping) {
        let deadline = ctx.now + ctx.config.swim.probe_interval;
        self.streams.open_ping(ctx, to, ping, deadline);
    }

    /// Says that a member's acks take `round_trip`. A full uplink makes those of all members late, so the
    /// warnings about all of them share one limit.
    pub(super) fn warn_of_late_acks(
        &mut self,
        ctx: &mut Ctx<'_>,
        member: Slot,
        round_trip: Duration,
    ) {
        if ctx.now >= self.next_late_warning
            && let Some(name) = ctx.table.entry(member).map(|it| it.name().clone())
        {
            self.next_late_warning = ctx.now + LATE_WARNING_INTERVAL;
            let timeout = ctx.config.swim.probe_timeout;
            ctx.log(Log::LateAcks(name, round_trip, timeout));
        }
    }

    /// Continues after this process has moved to another address.
    #[cfg(feature = "record")]
    pub(super) fn inherit(&mut self, ctx: &mut Ctx<'_>, old: &Self) {
        let Self {
            silence,
            // These describe the traffic and the links of the old address.
            pings: _,
            streams: _,
            budgets: _,
            relays: _,
            awareness: _,
            same_address: _,
            measuring_pings: _,
            next_late_warning: _,
            // The timers start afresh.
            schedule: _,
            repair: _,
            probe_phase: _,
            // This is empty between two inputs.
            events: _,
        } = old;
        self.silence.inherit(ctx, silence);
    }

    /// Pings an address without a live member, by datagram or over a stream. Without a `name`, any
    /// agent at the address answers.
    pub(crate) fn ping_absent(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: Option<&Name>,
        to: SocketAddr,
        channel: Channel,
    ) {
        let (addr, has_name) = (GossipAddr::from(to), name.is_some());
        let name = name.cloned().unwrap_or_else(|| Name::from(""));
        let purpose = PingPurpose::Absent { addr, has_name };
        if channel == Channel::Stream {
            let ping = self.new_ping(ctx, &name, purpose);
            let deadline = ctx.now + ctx.config.swim.stream_timeout;
            self.streams.open_ping(ctx, to, ping, deadline);
        } else {
            self.ping_at(ctx, &name, To::new(to, ctx.fallback_encoding()), purpose);
        }
    }

    /// Starts a push/pull with the agent at `to`, if it answers to `name`. An outcome follows in any case.
    pub(crate) fn contact_by_name(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: ExchangeKind,
        name: &Name,
        to: SocketAddr,
    ) {
        let ping = ping(ctx.config, self.pings.new_seq(ctx.rng), name);
        self.streams.contact_after_ping(ctx, kind, to, ping);
    }

    /// Asks whether any agent is at an address of a retry-join. No peer has chosen that address, and
    /// one host can have many agents, so the rate limit does not apply.
    pub(crate) fn ping_join_target(&mut self, ctx: &mut Ctx<'_>, addr: SocketAddr) {
        let to = To::new(addr, ctx.fallback_encoding());
        let mut ping = self.new_ping(ctx, &"".into(), PingPurpose::JoinTarget(Addr(addr)));
        // Datagrams for dead neighbours can fill a socket. The driver then sends those of this activity
        // from another port, so the ping must say where its ack goes.
        ping.source = Some(reply_to(ctx.config));
        ctx.send(Activity::Serf, to, &[Message::Ping(ping)]);
    }

    /// Same as [`Self::ping_join_target`], over a stream that ends at `deadline`.
    pub(crate) fn ping_join_target_by_stream(
        &mut self,
        ctx: &mut Ctx<'_>,
        addr: SocketAddr,
        deadline: Time,
    ) {
        let ping = self.new_ping(ctx, &"".into(), PingPurpose::JoinTarget(Addr(addr)));
        self.streams.open_ping(ctx, addr, ping, deadline);
    }

    /// Pings an unproven member that seems to exist, for example because it has pinged this node.
    /// An ack makes the member proven.
    pub(crate) fn ping_unproven(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(seq) = self.ping_member(ctx, slot, PingPurpose::Unproven(slot)) {
            self.pings.limit_unproven(seq);
        }
    }

    /// Measures the round trip to a live member, whose next probe may be minutes away.
    pub(crate) fn measure(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        if let Some(member) = ctx.table.find(slot).filter(|it| it.is_live())
            && let Some(to) = ctx.to_slot(slot)
            && self.measuring_pings.take_one(ctx.now)
        {
            let seq = self.pings.new_seq(ctx.rng);
            let ping = Message::Ping(ping(ctx.config, seq, member.name()));
            ctx.round_trips.on_ping(ctx.now, seq, slot);
            // As `Activity::Probe`, a send error would count against the running probe.
            ctx.send(Activity::Serf, to, &[ping]);
        }
    }

    /// Returns `true` if the rate limit allows another ping of [`Self::measure`].
    pub(crate) fn may_measure(&self, now: Time) -> bool {
        self.measuring_pings.left(now) > 0
    }

    fn ping_member(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        purpose: PingPurpose,
    ) -> Option<SeqNo> {
        let name = ctx.table.entry(slot)?.name().clone();
        let to = ctx.to_slot(slot)?;
        Some(self.ping_at(ctx, &name, to, purpose))
    }

    /// Starts a roll call, and discards an unfinished one.
    pub(super) fn start_roll_call(&mut self, ctx: &mut Ctx<'_>) {
        _ = self.pings.take_roll_call();
        let purpose = Purpose::IndirectProbe;
        let controls = ctx.draw_others(purpose, ROLL_CALL_CONTROLS, |member| member.is_proven);
        let sample = ctx.draw_others(purpose, limits::ROLL_CALL_MAX, |member| !member.is_proven);
        for slot in controls.into_iter().chain(sample) {
            self.ping_member(ctx, slot, PingPurpose::RollCall(slot));
        }
    }

    /// Ends the current roll call, if there is one, and counts its answers.
    pub(super) fn finish_roll_call(&mut self, ctx: &mut Ctx<'_>) {
        let RollCall { answered, silent } = self.pings.take_roll_call();
        // If not even the control group answers, this node is probably cut off, and the silence
        // says nothing about the unproven members.
        if answered > 0 {
            self.count_unproven(ctx, answered, silent);
        }
    }

    /// Records the outcome of a probe if its target is unproven. An ack proves the target, and
    /// silence is a sign of forged members.
    pub(super) fn update_proofs(&mut self, ctx: &mut Ctx<'_>, target: Slot, outcome: Outcome) {
        let Some(member) = ctx.table.find(target).filter(|member| !member.is_proven) else {
            return;
        };
        let addr = member.identity.addr;
        match outcome {
            Outcome::Answered => {
                ctx.prove(target, addr);
                self.count_unproven(ctx, 1, 0);
            }
            Outcome::Missed => self.count_unproven(ctx, 0, 1),
        }
    }

    /// Updates the estimate of how many members are forged.
    fn count_unproven(&mut self, ctx: &mut Ctx<'_>, answered: usize, silent: usize) {
        let distrust_began = ctx.count_unproven(answered, silent);
        if distrust_began {
            // Recent gossip may have gone only to forged members. An early push/pull repairs that.
            self.schedule.request_early(ctx);
        }
    }
}

/// Returns a uniformly random time within one `interval` from `now`, so that nodes that start
/// together do not tick together (U-09).
pub(crate) fn phase(rng: &mut Rng, interval: Duration, now: Time) -> Time {
    now + Duration::from_nanos(
        rng.below_inclusive(Purpose::Stagger, nanos(interval).saturating_sub(1)),
    )
}
