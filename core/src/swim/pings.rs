//! Pings outside the probe cycle: to suspects, to the old address of a name that moves, to
//! addresses without a live member, and to members that have never answered.

use alloc::collections::VecDeque;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{NackTiming, SwimConfig};
use crate::api::io::Activity;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::sorted::SortedMap;
use crate::base::time::scaled;
use crate::base::types::{GossipAddr, Name, SeqNo, Slot};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::wire::{Ack, IndirectPing, Message, Ping, ReplyTo};

/// Minimum number of pings in a row without a direct answer. If 5 percent of all pings are lost,
/// this happens once in a month.
pub(super) const UNANSWERED_MIN: u8 = 5;

/// The purpose of a ping outside the probe cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Asked {
    /// Checks whether a suspect is alive.
    Suspect(Slot),
    /// Checks whether a member is alive whose name another address claims.
    Claimed(Slot),
    /// Checks whether there is an agent at the address that claims a member's name.
    Claimant(Slot),
    /// Checks whether there is an agent at an address without a live member.
    Absent(GossipAddr),
    /// Checks whether a member that has never answered is at its stated address.
    Unproven(Slot),
    /// The same for a member of a roll call.
    Called(Slot),
}

impl Asked {
    /// Returns `true` if the ping belongs to a suspicion or a claim.
    const fn is_of_member(self) -> bool {
        matches!(
            self,
            Self::Suspect(_) | Self::Claimed(_) | Self::Claimant(_)
        )
    }
}

/// A ping on behalf of another member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Relay {
    /// The originator's sequence number.
    seq: SeqNo,
    originator: To,
    /// The broadcasts that may be added to the answer.
    piggyback: Piggyback,
}

/// The pings outside the probe cycle, until they are answered or no longer needed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Pings {
    asked: SortedMap<SeqNo, Asked>,
    /// Pings to members that have never answered, but joined through this node or pinged it. Oldest
    /// first.
    unproven: VecDeque<SeqNo>,
    /// Number of pings of the last roll call.
    called: usize,
    relays: SortedMap<SeqNo, Relay>,
    /// Number of probes in a row whose direct ping was not answered, whichever members they went
    /// to.
    unanswered: u8,
}

impl Pings {
    /// Returns the purpose of a ping, or `None` if nobody waits for its answer.
    pub(super) fn purpose(&self, seq: SeqNo) -> Option<Asked> {
        self.asked.get(&seq).copied()
    }

    /// Returns the purpose of a ping that was answered. Further answers count only for suspicions
    /// and claims, which end their pings themselves.
    pub(super) fn answer(&mut self, seq: SeqNo) -> Option<Asked> {
        let asked = self.purpose(seq)?;
        if !asked.is_of_member() {
            self.end(seq);
            self.unproven.retain(|&other| other != seq);
        }
        Some(asked)
    }

    /// Waits for the answer to a ping that its caller sends.
    pub(super) fn expect(&mut self, seq: SeqNo, asked: Asked) {
        self.asked.insert(seq, asked);
        self.called += usize::from(matches!(asked, Asked::Called(_)));
    }

    /// An answer to this ping no longer counts.
    pub(super) fn end(&mut self, seq: SeqNo) {
        self.asked.remove(&seq);
    }

    /// Returns the number of probes in a row whose direct ping was not answered.
    pub(super) const fn unanswered(&self) -> u8 {
        self.unanswered
    }

    /// Counts the direct ping of a probe.
    pub(super) fn count_probe(&mut self, ctx: &mut Ctx<'_>, slot: Slot, answered: bool) {
        ctx.table.count_ping(slot, answered);
        self.unanswered = if answered {
            0
        } else {
            self.unanswered.saturating_add(1)
        };
    }

    /// Returns a random sequence number for a ping. An ack contains no name, so anyone who guesses
    /// the number could answer for a failed member.
    pub(super) fn new_seq(&self, ctx: &mut Ctx<'_>) -> SeqNo {
        loop {
            let seq = SeqNo(ctx.rng.next_u32(Purpose::Sequence));
            if !self.asked.contains_key(&seq) && !self.relays.contains_key(&seq) {
                return seq;
            }
        }
    }

    /// Returns `true` if no member has answered a direct ping for a while. A firewall may pass only
    /// TCP.
    pub(super) fn has_only_streams(&self, ctx: &Ctx<'_>) -> bool {
        ctx.config.swim.lifeguard.ask_first && self.unanswered >= UNANSWERED_MIN
    }

    /// Answers to earlier pings to addresses without a live member no longer count.
    pub(crate) fn forget_absent(&mut self) {
        self.asked
            .retain(|_, asked| !matches!(asked, Asked::Absent(_)));
    }

    /// Ends the oldest ping to an unproven member if there are too many with this new one.
    pub(super) fn limit_unproven(&mut self, seq: SeqNo) {
        if self.unproven.len() >= limits::UNPROVEN_ASKED_MAX
            && let Some(oldest) = self.unproven.pop_front()
        {
            self.end(oldest);
        }
        self.unproven.push_back(seq);
    }

    /// Ends the last roll call. Returns how many members answered and how many did not, or `None`
    /// if nobody answered.
    pub(super) fn take_roll_call(&mut self) -> Option<(usize, usize)> {
        let called = core::mem::take(&mut self.called);
        let before = self.asked.len();
        self.asked
            .retain(|_, asked| !matches!(asked, Asked::Called(_)));
        let silent = before.saturating_sub(self.asked.len());
        let answered = called.saturating_sub(silent);
        (answered > 0).then_some((answered, silent))
    }

    /// Returns the number of running pings for others.
    pub(super) fn relays(&self) -> usize {
        self.relays.len()
    }

    /// Pings a member for another one, and remembers who receives the answer.
    pub(super) fn relay(
        &mut self,
        ctx: &mut Ctx<'_>,
        ask: &IndirectPing,
        target: GossipAddr,
        originator: To,
        piggyback: Piggyback,
    ) {
        let seq = self.new_seq(ctx);
        self.relays.insert(
            seq,
            Relay {
                seq: ask.seq,
                originator,
                piggyback,
            },
        );
        if ask.nack {
            ctx.arm_in(Timer::RelayNack(seq), nack_delay(&ctx.config.swim));
        }
        // An ack after the nack is still forwarded, because it counts for the originator (U-01).
        ctx.arm_in(Timer::RelayEnd(seq), ctx.config.swim.probe_interval);
        let ping = Message::Ping(ping(ctx, seq, &ask.node));
        // No broadcasts are added, because the target may be gone and they would be lost.
        let to = ctx.to_named(&ask.node, target);
        ctx.send(Activity::Receiver, to, &[ping]);
    }

    /// Forwards an ack without its payload to the originator of an indirect ping.
    pub(super) fn forward_ack(&mut self, ctx: &mut Ctx<'_>, seq: SeqNo) {
        if let Some(relay) = self.relays.remove(&seq) {
            ctx.timers.disarm(Timer::RelayNack(seq));
            ctx.timers.disarm(Timer::RelayEnd(seq));
            let ack = Message::Ack(Ack {
                seq: relay.seq,
                coordinate: None,
            });
            ctx.send_packet(
                Activity::Receiver,
                relay.originator,
                &[ack],
                relay.piggyback,
            );
        }
    }

    pub(super) fn on_relay_nack(&self, ctx: &mut Ctx<'_>, seq: SeqNo) {
        if let Some(relay) = self.relays.get(&seq) {
            ctx.send_packet(
                Activity::Nack,
                relay.originator,
                &[Message::Nack(relay.seq)],
                relay.piggyback,
            );
        }
    }

    pub(super) fn end_relay(&mut self, ctx: &mut Ctx<'_>, seq: SeqNo) {
        self.relays.remove(&seq);
        ctx.timers.disarm(Timer::RelayNack(seq));
    }

    /// Checks that each ping for others ends.
    pub(super) fn check(&self, timers: &Timers) -> Result<(), alloc::string::String> {
        for seq in self.relays.keys() {
            if !timers.is_armed(Timer::RelayEnd(*seq)) {
                return Err(alloc::format!("relay {} has no end", seq.0));
            }
        }
        Ok(())
    }

    /// Checks that the pings of suspicions and claims are exactly those that these have `owned`.
    pub(super) fn check_owners(
        &self,
        mut owned: impl Iterator<Item = (SeqNo, Asked)>,
    ) -> Result<(), alloc::string::String> {
        let count = owned.try_fold(0, |count, (seq, asked)| {
            (self.purpose(seq) == Some(asked)).then(|| count + 1)
        });
        let waiting = self.asked.values().filter(|asked| asked.is_of_member());
        if count == Some(waiting.count()) {
            return Ok(());
        }
        Err(alloc::format!(
            "pings are waited for that belong to nothing, or the reverse: {:?}",
            self.asked
        ))
    }
}

/// Returns the address for answers to this node. Returns `None` if it is the source address of the
/// node's packets.
pub(super) fn source(ctx: &Ctx<'_>) -> Option<ReplyTo> {
    (!ctx.config.sends_from_advertise).then(|| reply_to(ctx))
}

/// Returns the name and the address of this node.
pub(super) fn reply_to(ctx: &Ctx<'_>) -> ReplyTo {
    ReplyTo {
        addr: ctx.config.advertise,
        node: ctx.config.name.clone(),
    }
}

/// Returns a ping that only the agent with the name `node` answers, or any if the name is empty.
pub(super) fn ping(ctx: &Ctx<'_>, seq: SeqNo, node: &Name) -> Ping {
    Ping {
        seq,
        node: node.clone(),
        source: source(ctx),
    }
}

/// Returns how long a helper waits before its nack (U-01).
///
/// `Fitted`: `min(probe_timeout, probe_interval - probe_timeout) * permille / 1000`. `OfTimeout`:
/// `probe_timeout * permille / 1000`.
pub(super) fn nack_delay(swim: &SwimConfig) -> Duration {
    match swim.lifeguard.nacks {
        NackTiming::Fitted { permille } => {
            let room = swim.probe_interval.saturating_sub(swim.probe_timeout);
            scaled(swim.probe_timeout.min(room), u64::from(permille), 1000)
        }
        NackTiming::OfTimeout { permille } => scaled(swim.probe_timeout, u64::from(permille), 1000),
    }
}
