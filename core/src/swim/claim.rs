//! Moves of a member's name to another address, for example after a container was rescheduled.
//!
//! Upstream refuses the new address until the old member has been forgotten, which takes about a
//! minute. Here both addresses are pinged [`PINGS`] times within one probe interval, with the
//! member's name. If the old one answers, the claim is a name conflict, so that a live member never
//! loses its name. If only the new one answers, the name moves there. If none does, the claim is
//! ignored, because it may be a recorded message from an earlier address.
//!
//! Each member checks for itself and forwards the claim at once, because waiting for the result
//! would add one probe interval per hop.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::log::Log;
use crate::api::why::Cause;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::types::{GossipAddr, Incarnation, SeqNo, Slot};
use crate::state::ctx::{Ctx, To};
use crate::state::evidence::TROUBLE_KEPT;
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::pings::{Asked, ping};
use crate::swim::shared::{Shared, SwimEvent};
use crate::wire::{Accused, Alive, Encoding, Message};

/// Number of pings to the old address. With 30 percent loss in each direction, all of them fail in
/// 3 percent of the cases.
const PINGS: usize = 5;
/// Maximum number of pings to the new address. More are needed, because one lost name costs more
/// than a late one.
const CLAIMANT_PINGS: usize = 2 * PINGS;
/// Number of probe intervals for which the result of a claim is kept.
const REMEMBERED_FOR: u32 = 10;

/// A claim to the name of a member that is known at another address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Claim {
    /// The alive message that claims the name. For this node's own name, it describes the agent at
    /// the old address.
    alive: Alive,
    /// Set once the new address has answered.
    is_there: bool,
    step: Step,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Step {
    /// The addresses are being pinged. Holds the pings so far.
    Asking(Vec<(SeqNo, Asked)>),
    /// The old member was declared dead; the new address is accepted next.
    Free,
    /// The member has moved to the new address. Holds its last incarnation at the old one.
    Moved(Incarnation),
    /// The old address has answered, and the conflict was reported.
    Refused,
    /// No address has answered.
    Ignored,
    /// This node took its own name over. Messages about the old address may still arrive.
    Taken,
}

impl Claim {
    /// Returns the pings whose acks decide about the claim.
    pub(super) fn pings(&self) -> &[(SeqNo, Asked)] {
        match &self.step {
            Step::Asking(pings) => pings,
            Step::Free | Step::Moved(_) | Step::Refused | Step::Ignored | Step::Taken => &[],
        }
    }
}

/// The change that this node makes to a member because of a claim.
pub(super) enum Ruling {
    /// It takes its own name over from the agent that this message describes.
    TakeOwnName(Alive),
    /// It declares the member at the old address dead.
    Gone(Accused),
    /// It accepts the member at the new address.
    Move(Alive),
}

/// The claims of other addresses to the names of members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Claims {
    claims: SortedMap<Slot, Claim>,
    /// The address from which this node took its own name over. A claim from any other address is
    /// then a conflict that the members decide.
    took_over: Option<GossipAddr>,
}

impl Claims {
    /// Handles an alive message that claims the name of the member in `slot` for another address.
    pub(super) fn on_claim(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        alive: Alive,
    ) {
        let (is_me, addr) = (slot == ctx.table.me(), alive.addr);
        // The slot may have belonged to another member when an earlier claim was made.
        if self
            .claims
            .get(&slot)
            .is_some_and(|claim| claim.alive.node != alive.node)
        {
            self.end(shared, slot);
        }
        let may_ask = self.may_ask(ctx, is_me, addr);
        let remembered_until = ctx.timers.deadline(Timer::Claim(slot)).unwrap_or(ctx.now);
        let refusal_is_old = remembered_until.since(ctx.now)
            <= ctx.config.swim.probe_interval * (REMEMBERED_FOR - 1);
        match self.claims.get_mut(&slot) {
            None
            | Some(Claim {
                step: Step::Moved(_),
                ..
            }) if may_ask => (),
            // The member may have stopped since it refused another address.
            Some(Claim {
                step: Step::Refused,
                alive,
                ..
            }) if may_ask && !alive.addr.is_same(addr) && refusal_is_old => {}
            Some(Claim {
                step: Step::Ignored,
                alive,
                ..
            }) if may_ask && !alive.addr.is_same(addr) => (),
            Some(Claim {
                step: Step::Taken, ..
            }) => return,
            // Ignore copies of the same claim, which gossip delivers for a while.
            Some(claim) if claim.alive.addr.is_same(addr) => {
                if alive.incarnation > claim.alive.incarnation {
                    claim.alive = alive;
                }
                return;
            }
            None | Some(_) => return report_conflict(ctx, shared, slot, addr),
        }
        if !is_me {
            ctx.push(claim_key(slot), &Message::Alive(alive.clone()), None);
        }
        self.claims.insert(
            slot,
            Claim {
                alive,
                is_there: false,
                step: Step::Asking(Vec::new()),
            },
        );
        let ruling = self.on_timer(ctx, shared, slot);
        debug_assert!(ruling.is_none(), "the first step only pings");
    }

    /// Returns `true` if there is a claim to the member's name.
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.claims.contains_key(&slot)
    }

    /// Returns the pings whose acks decide about the claims.
    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, Asked)> {
        self.claims
            .values()
            .flat_map(|claim| claim.pings())
            .copied()
    }

    /// Checks that each claim ends.
    pub(super) fn check(&self, timers: &Timers) -> Result<(), alloc::string::String> {
        let is_endless = |slot: &&Slot| !timers.is_armed(Timer::Claim(**slot));
        match self.claims.keys().find(is_endless) {
            Some(slot) => Err(alloc::format!(
                "the claim to the name in {slot:?} has no timer"
            )),
            None => Ok(()),
        }
    }

    /// Returns `true` if an agent at `addr` recently claimed the name of a member.
    pub(super) fn is_claimant(&self, addr: GossipAddr) -> bool {
        self.claims
            .values()
            .any(|claim| claim.alive.addr.is_same(addr))
    }

    /// Returns `true` if the addresses may be pinged because of a claim from `addr`. After this
    /// node has taken its own name over, that is only done for the same old address, which members
    /// that were cut off may still list.
    fn may_ask(&self, ctx: &Ctx<'_>, is_me: bool, addr: GossipAddr) -> bool {
        let is_other = self.took_over.is_some_and(|old| !old.is_same(addr));
        ctx.config.swim.lifeguard.ask_first
            && self.claims.len() < limits::CLAIMS_MAX
            && !(is_me && is_other)
    }

    /// Runs the next step of a claim.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
    ) -> Option<Ruling> {
        let claim = self.claims.get(&slot)?;
        let Some(member) = ctx
            .table
            .find(slot)
            .filter(|member| *member.name() == claim.alive.node)
        else {
            self.end(shared, slot);
            return None;
        };
        let (is_me, known_at, is_live) = (
            slot == ctx.table.me(),
            member.identity.addr,
            member.is_live(),
        );
        let incarnation = member.incarnation;
        let theirs = claim.alive.addr;
        let remembered = ctx.config.swim.probe_interval * REMEMBERED_FOR;
        let again = ctx.now + ctx.config.swim.probe_interval / PINGS as u32;
        Some(match &claim.step {
            Step::Asking(sent) if count(sent, Asked::Claimed(slot)) < PINGS => {
                ctx.arm(Timer::Claim(slot), again);
                let asks_claimant = !is_me && !claim.is_there;
                let old = if is_me { theirs } else { known_at };
                self.ping(ctx, shared, slot, old, Asked::Claimed(slot));
                if asks_claimant {
                    self.ping(ctx, shared, slot, theirs, Asked::Claimant(slot));
                }
                return None;
            }
            Step::Asking(_) if is_me => {
                let old = claim.alive.clone();
                self.took_over = Some(theirs);
                self.settle(ctx, shared, slot, Step::Taken, remembered);
                Ruling::TakeOwnName(old)
            }
            Step::Asking(sent) if !claim.is_there => {
                if count(sent, Asked::Claimant(slot)) >= CLAIMANT_PINGS {
                    self.settle(ctx, shared, slot, Step::Ignored, remembered);
                    return None;
                }
                ctx.arm(Timer::Claim(slot), again);
                self.ping(ctx, shared, slot, theirs, Asked::Claimant(slot));
                return None;
            }
            // Report a leave and then a join, because scripts may have to remove the old address.
            Step::Asking(_) if is_live => {
                let accused = member.accused_by(&ctx.config.name);
                ctx.log(Log::NameMoved(accused.node.clone(), known_at));
                self.settle(ctx, shared, slot, Step::Free, Duration::ZERO);
                Ruling::Gone(accused)
            }
            Step::Asking(_) | Step::Free => {
                let alive = claim.alive.clone();
                self.settle(ctx, shared, slot, Step::Moved(incarnation), remembered);
                Ruling::Move(alive)
            }
            Step::Moved(_) | Step::Refused | Step::Ignored | Step::Taken => {
                self.end(shared, slot);
                return None;
            }
        })
    }

    /// Pings an address that has or claims the member's name.
    fn ping(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        addr: GossipAddr,
        asked: Asked,
    ) {
        if let Some(claim) = self.claims.get_mut(&slot)
            && let Step::Asking(sent) = &mut claim.step
        {
            let to = To::new(addr.socket_addr(), ctx.opening());
            let seq = shared.ping_at(ctx, &claim.alive.node, to, asked);
            // Two agents of one name may not reach each other, although the others reach both.
            if slot == ctx.table.me() || (asked == Asked::Claimed(slot) && shared.relays.has(slot))
            {
                shared.relays.ask_relays(ctx, 1, (slot, addr), seq, None);
            }
            // This node may reach the member only over TCP.
            let is_unreached = ctx
                .table
                .find(slot)
                .is_some_and(|member| member.unanswered > 0);
            if is_unreached && sent.is_empty() && !shared.pings.has_only_streams(ctx) {
                shared.ping_by_stream(ctx, to.addr, ping(ctx, seq, &claim.alive.node));
            }
            sent.push((seq, asked));
        }
    }

    /// Refuses a claim because the old address has answered: its member is alive.
    pub(super) fn refuse(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        if let Some(theirs) = self.claims.get(&slot).map(|claim| claim.alive.addr) {
            let remembered = ctx.config.swim.probe_interval * REMEMBERED_FOR;
            self.settle(ctx, shared, slot, Step::Refused, remembered);
            report_conflict(ctx, shared, slot, theirs);
        }
    }

    /// Records an answer of the new address. Returns `true` if the next step is due at once,
    /// because the old one has left enough pings unanswered.
    pub(super) fn on_claimant_answer(&mut self, slot: Slot) -> bool {
        self.claims.get_mut(&slot).is_some_and(|claim| {
            claim.is_there = true;
            count(claim.pings(), Asked::Claimant(slot)) > PINGS
        })
    }

    fn settle(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        step: Step,
        wait: Duration,
    ) {
        ctx.arm_in(Timer::Claim(slot), wait);
        if let Some(claim) = self.claims.get_mut(&slot) {
            claim
                .pings()
                .iter()
                .for_each(|(seq, _)| shared.pings.end(*seq));
            claim.step = step;
        }
    }

    /// Ends the claim of a member that was accepted at `addr`.
    ///
    /// If the member has moved there, its leave from the old address is announced, because
    /// HashiCorp's agents accept a new address only after a leave. Every member announces it,
    /// because the gossip of the moved member alone does not reach all.
    pub(super) fn on_accepted(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        addr: GossipAddr,
        incarnation: Incarnation,
    ) {
        match self
            .claims
            .get(&slot)
            .filter(|claim| claim.alive.addr.is_same(addr))
            .map(|claim| &claim.step)
        {
            // Without a higher incarnation, the leave would apply to the new address, too.
            Some(&Step::Moved(old)) if incarnation <= old => (),
            Some(&Step::Moved(old)) => {
                self.end(shared, slot);
                announce_leave(ctx, slot, old);
            }
            Some(_) => self.end(shared, slot),
            None => (),
        }
    }

    fn end(&mut self, shared: &mut Shared, slot: Slot) {
        if let Some(claim) = self.claims.remove(&slot) {
            claim
                .pings()
                .iter()
                .for_each(|(seq, _)| shared.pings.end(*seq));
        }
    }
}

fn report_conflict(ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot, theirs: GossipAddr) {
    // The member may have been forgotten since the claim.
    let Some(member) = ctx.table.find(slot) else {
        return;
    };
    let (name, mine) = (member.name().clone(), member.identity.addr);
    let state = member.state().map_or(0, |state| state as u8);
    let (cause, text) = if member.is_live() {
        let fix = "Set 'node_name' on one of them.";
        (
            Cause::DuplicateName,
            alloc::format!("the agents at {mine} and {theirs} both claim this name. {fix}"),
        )
    } else {
        let next = "If that is one agent with two addresses, it is accepted after about a minute: run 'serf why' again.";
        (
            Cause::Undecided,
            alloc::format!(
                "it has returned at {theirs}, but the name still answers at {mine}. {next}"
            ),
        )
    };
    let until = ctx.now + 2 * TROUBLE_KEPT;
    ctx.evidence
        .record_trouble(until, cause, name.clone(), &text);
    ctx.log(Log::Conflict(name, mine, theirs, state));
    shared.events.push(SwimEvent::Conflict(slot, theirs));
}

fn count(pings: &[(SeqNo, Asked)], kind: Asked) -> usize {
    pings.iter().filter(|&&(_, asked)| asked == kind).count()
}

/// Queues a leave message with the member's incarnation at its old address, if gossip uses
/// memberlist's encoding.
pub(super) fn announce_leave(ctx: &mut Ctx<'_>, slot: Slot, incarnation: Incarnation) {
    if ctx.active_encoding() == Encoding::Memberlist
        && let Some(member) = ctx.table.entry(slot)
    {
        let leave = Accused {
            incarnation,
            ..member.accused_by(member.name())
        };
        ctx.push(claim_key(slot), &Message::Dead(leave), None);
    }
}

/// Returns the queue key of a claim. It is separate from the key of the member's latest state.
const fn claim_key(slot: Slot) -> BroadcastKey {
    BroadcastKey {
        slot,
        kind: BroadcastKind::CLAIM,
    }
}
