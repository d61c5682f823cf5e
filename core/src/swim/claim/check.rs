//! The check of a claim: finds out whether another agent than the claimant holds the name.
//!
//! Invariant: a holder counts as gone only after [`HOLDER_PINGS`] pings and a whole probe interval
//! without an ack, and a kept leave is applied only after the same silence. Pings that the rate limit
//! drops count as sent ([`Check::ping`]).
//!
//! # One agent at both addresses
//!
//! A host can keep the address that its agent has left. That agent then answers both pings, also
//! its own. So before a conflict is reported, the holder gets pings that only an agent which
//! advertises the claimant's address answers ([`address_name`]). After such an ack, the holder
//! counts as silent. The source of an ack could not tell, because relays and routes change it.
//! Lost pings must not stop an agent, so a node also recognises its own ping when that arrives.
//!
//! # Leaves
//!
//! A leave has no address. While a claim exists, it may come from the holder, from the claimant,
//! or from a member that has seen the move (`announce_leave`). So the leave is *kept*, and the
//! check runs again. The leave applies to the agent at the listed address once that agent is
//! silent, and a newer alive message cancels it. A leaving agent answers pings for a few more
//! seconds, so its ack only postpones the check, up to [`POSTPONED_MAX`] times.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::types::{GossipAddr, Incarnation, SeqNo, Slot};
use crate::state::ctx::{Ctx, To};
use crate::state::timer::Timer;
use crate::swim::pings::{PingPurpose, Pings, address_name, ping, relay_request};
use crate::swim::shared::Shared;
use crate::swim::trust::is_far;
use crate::wire::Alive;

/// Number of pings to the holder, spread evenly over one probe interval. There are several so that
/// packet loss rarely costs a running member its name.
pub(super) const HOLDER_PINGS: usize = 5;
/// Number of probe intervals for which the result of a claim is kept.
const RESULT_KEPT_INTERVALS: u32 = 10;
/// Number of times that a leaving holder postpones a claim, each by half a probe interval. An agent
/// that answers for longer keeps running after its leave, or the leave was not its own.
const POSTPONED_MAX: u8 = 20;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Check {
    pub(super) slot: Slot,
    /// The message whose address differs from the member table. For another member's name, it
    /// describes the claimant. For this node's own name, it describes the holder.
    pub(super) alive: Alive,
    /// Whether the holder has answered at any time, and no leave has been attributed to it yet.
    pub(super) holder_answered: bool,
    pub(super) holder: Holder,
    leave: Option<KeptLeave>,
    /// How often a leaving holder has postponed the check.
    postponed: u8,
    /// The outstanding pings.
    sent: Vec<(SeqNo, PingPurpose)>,
}

/// What the running check has found at the holder's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Holder {
    Silent,
    /// An agent of that name has answered. It may be the claimant, on a host with both addresses.
    Unidentified {
        attempts: usize,
    },
    /// The agent there advertises the claimant's address, so there is no other holder.
    IsClaimant,
}

/// The latest leave that has arrived during a claim.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct KeptLeave {
    incarnation: Incarnation,
    /// Cleared once the leave was applied or disproved. It is still kept, to recognize its copies.
    is_pending: bool,
}

/// What a running check needs next, or what it has found.
pub(super) enum Progress {
    PingHolder,
    /// Ask the holder whether it is the claimant.
    Identify,
    /// Another agent than the claimant answers to the name.
    HolderAnswers,
    /// The holder is silent, or is the claimant.
    NoOtherHolder,
}

/// Returns the time between two pings of a check.
pub(super) fn ping_interval(ctx: &Ctx<'_>) -> Duration {
    ctx.config.swim.probe_interval / HOLDER_PINGS as u32
}

impl Check {
    /// Creates a check that replaces an `earlier` one for the same name, and keeps its leave.
    pub(super) fn new(slot: Slot, alive: Alive, earlier: Option<&Self>) -> Self {
        Self {
            slot,
            alive,
            holder_answered: false,
            holder: Holder::Silent,
            leave: earlier.and_then(|it| it.leave),
            postponed: 0,
            sent: Vec::new(),
        }
    }

    /// Returns `true` if the checked message has this address.
    pub(super) fn is_about(&self, addr: GossipAddr) -> bool {
        self.alive.addr.is_same(addr)
    }

    /// Returns `true` if a claim is worth checking although this check has found a conflict.
    ///
    /// The holder may since have ended. Then it has restarted at a third address, or the claimant has
    /// taken the name over and raised its incarnation. The time that a check takes limits their rate.
    pub(super) fn is_outdated_by(&self, alive: &Alive) -> bool {
        !self.is_about(alive.addr) || alive.incarnation > self.alive.incarnation
    }

    /// Handles another claim with the same address, and keeps the newer message.
    pub(super) fn on_duplicate(&mut self, alive: Alive) {
        if alive.incarnation > self.alive.incarnation {
            self.alive = alive;
        }
    }

    /// Returns the next step, and counts it if it is an attempt to identify the holder.
    pub(super) fn proceed(&mut self) -> Progress {
        match self.holder {
            Holder::Silent if self.count(PingPurpose::Holder(self.slot)) < HOLDER_PINGS => {
                Progress::PingHolder
            }
            Holder::Silent | Holder::IsClaimant => Progress::NoOtherHolder,
            Holder::Unidentified { attempts } if attempts >= HOLDER_PINGS => {
                Progress::HolderAnswers
            }
            Holder::Unidentified { attempts } => {
                self.holder = Holder::Unidentified {
                    attempts: attempts + 1,
                };
                Progress::Identify
            }
        }
    }

    /// Pings the holder or the claimant. The direct UDP path to the holder may be broken, so some
    /// pings also go through a relay or over TCP. An ack by any route counts.
    pub(super) fn ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        addr: GossipAddr,
        purpose: PingPurpose,
    ) {
        let slot = self.slot;
        let to = To::new(addr.socket_addr(), ctx.fallback_encoding());
        let name = if let PingPurpose::Identity(_, claimant) = purpose {
            address_name(claimant)
        } else {
            self.alive.node.clone()
        };
        // If the rate limit for the address drops the ping, it still counts as sent, like a lost
        // packet. So the check always ends, but a holder can lose its name without having been
        // pinged. The limit does not apply to the IP address of a live, proven member.
        let seq = shared.ping_at(ctx, &name, to, purpose);

        // A broken link must not make the holder look silent. If the name is this node's own,
        // always ping through a relay too: two agents with one name may be unable to reach each
        // other, although other members reach both. If the name is another member's, use a relay if
        // this node last reached the holder through one.
        let is_to_holder = purpose != PingPurpose::Claimant(slot);
        if slot == ctx.table.me() || (is_to_holder && shared.relays.has(slot)) {
            let ask = relay_request(ctx.config, seq, &name, addr);
            shared.relays.ask_relays(ctx, 1, slot, ask, None);
        }

        // If the holder missed the direct ping of its last probe, also ping it over TCP, which may
        // be the only path to it. Only the first ping of each kind opens a stream, which waits for
        // a whole probe interval. If datagrams reach no member at all, `ping_at` opens the stream
        // instead.
        //
        // For this node's own name, `member` is this node, which never probes itself, so
        // `missed_last_ping` is false. This is a gap: that holder is pinged over TCP only if
        // datagrams reach no member at all.
        let member = ctx.table.find(slot);
        let missed_last_ping = member.is_some_and(|member| member.unanswered > 0);
        let is_first = is_to_holder && self.count(purpose) == 0;
        if missed_last_ping && is_first && !shared.pings.is_udp_blocked(&ctx.config.swim) {
            shared.ping_by_stream(ctx, to.addr, ping(ctx.config, seq, &name));
        }
        self.sent.push((seq, purpose));
    }

    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, PingPurpose)> {
        self.sent.iter().copied()
    }

    /// Returns the number of outstanding pings with this purpose.
    pub(super) fn count(&self, purpose: PingPurpose) -> usize {
        self.pings().filter(|&(_, sent)| sent == purpose).count()
    }

    /// Stops waiting for acks, so that a late ack cannot change the result.
    pub(super) fn end_pings(&mut self, pings: &mut Pings) {
        for (seq, _) in self.sent.drain(..) {
            pings.end(seq);
        }
    }

    /// Records an ack from the holder's address. Returns `true` for the first one.
    pub(super) fn on_holder_ack(&mut self) -> bool {
        let is_first = self.holder == Holder::Silent;
        if is_first {
            self.holder = Holder::Unidentified { attempts: 0 };
            self.holder_answered = true;
        }
        is_first
    }

    pub(super) fn on_same_agent(&mut self, ctx: &mut Ctx<'_>) {
        self.holder = Holder::IsClaimant;
        self.holder_answered = false;
        self.continue_in(ctx, Duration::ZERO);
    }

    /// Arms the timer of the claim.
    pub(super) fn continue_in(&self, ctx: &mut Ctx<'_>, wait: Duration) {
        ctx.arm_in(Timer::Claim(self.slot), wait);
    }

    /// Ends the pings, and arms the timer at which the result expires.
    pub(super) fn finish(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings) {
        self.continue_in(ctx, ctx.config.swim.probe_interval * RESULT_KEPT_INTERVALS);
        self.end_pings(pings);
    }

    /// Ends the pings, and arms the timer at which the check runs again.
    pub(super) fn postpone(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings) {
        self.continue_in(ctx, ctx.config.swim.probe_interval / 2);
        self.end_pings(pings);
    }

    /// Postpones the check and returns `true` if the holder, which has answered, may be leaving.
    /// Otherwise its answer disproves a kept leave.
    pub(super) fn postpone_for_leave(
        &mut self,
        ctx: &mut Ctx<'_>,
        pings: &mut Pings,
        is_listed_as_leaving: bool,
    ) -> bool {
        let is_leaving = self.pending_leave().is_some() || is_listed_as_leaving;
        if !is_leaving || self.postponed >= POSTPONED_MAX {
            self.dismiss_leave();
            return false;
        }
        self.postponed += 1;
        self.postpone(ctx, pings);
        true
    }

    /// Keeps a leave and returns `true`, if it is new and fits the `listed` or the claimed incarnation.
    pub(super) fn keep_leave(&mut self, incarnation: Incarnation, listed: Incarnation) -> bool {
        let fits = |known: Incarnation| incarnation >= known && !is_far(incarnation, known);
        let is_new = self.leave.is_none_or(|kept| incarnation > kept.incarnation);
        if !is_new || !(fits(listed) || fits(self.alive.incarnation)) {
            return false;
        }
        self.leave = Some(KeptLeave {
            incarnation,
            is_pending: true,
        });
        true
    }

    pub(super) fn pending_leave(&self) -> Option<Incarnation> {
        let leave = self.leave.filter(|leave| leave.is_pending)?;
        Some(leave.incarnation)
    }

    pub(super) const fn dismiss_leave(&mut self) {
        if let Some(leave) = &mut self.leave {
            leave.is_pending = false;
        }
    }
}
