//! Decides when a suspect is declared dead.
//!
//! Three rules differ from upstream:
//!
//! 1. **A suspect is pinged first.** A member that receives a suspicion pings the suspect directly
//!    (in a large cluster, some do), and again before the suspicion ends. An answer restarts the
//!    suspicion. This protects healthy members from an accuser that was itself cut off for a
//!    moment.
//! 2. **A verdict is checked.** A dead message from another member counts at once only if the
//!    suspect did not answer a recent direct ping. Otherwise the suspect is pinged first.
//! 3. **A refused probe is evidence.** A host refuses connections to the agent's port if the
//!    process is gone. A refusal at least `refused_grace` after the suspicion began proves that the
//!    process is gone, if another member got no answer either. A suspect that has answered must
//!    refuse twice.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Lifeguard;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::slot_map::SlotMap;
use crate::base::time::Time;
use crate::base::types::{SeqNo, Slot};
use crate::state::ctx::{Ctx, To};
use crate::state::members::{Member, Table};
use crate::state::queues::{BroadcastKey, BroadcastKind};
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::exchange::ExchangeKind;
use crate::swim::pings::{Asked, Pings, reply_to};
use crate::swim::shared::Shared;
use crate::swim::stopping::Stopping;
use crate::swim::suspicion::{PingTiming, Suspicion};
use crate::wire::{Accused, Message, Ping, SwimState};

/// The origin of a suspicion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SuspicionSource {
    /// Gossip from the accuser, or a failed probe by this node.
    Gossip,
    /// The member list of a push/pull peer. It confirms a suspicion only if `hearsay_confirms` is
    /// on (U-06).
    PushPull,
}

/// A failed probe whose stream ping the target's host refused: nothing listens on the port.
#[derive(Clone, Copy)]
pub(super) struct RefusedProbe {
    pub(super) seq: SeqNo,
    pub(super) sent_at: Time,
    /// `true` if a helper got no answer either, or if no helper was asked.
    pub(super) is_corroborated: bool,
    /// See [`Suspects::refused_grace`].
    pub(super) grace: Duration,
}

/// Returns the timing of direct pings to suspects. A missed ping counts as evidence for two probe
/// intervals.
fn ping_timing(ctx: &Ctx<'_>) -> PingTiming {
    let swim = &ctx.config.swim;
    PingTiming {
        patience: swim.probe_timeout,
        valid: swim.probe_interval.saturating_mul(2),
        interval: swim.probe_interval,
    }
}

/// Returns `true` if the member did not answer the direct pings before the last one.
const fn was_silent(member: &Member) -> bool {
    member.unanswered > 1
}

/// The suspicions of members. Boxed to keep the map compact, so that a lookup touches little
/// memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspects(SlotMap<Box<Suspicion>>);

impl Suspects {
    /// Starts the suspicion of an alive member, and gossips it.
    pub(super) fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        accused: Accused,
    ) {
        ctx.table.set_state(slot, Some(SwimState::Suspect), ctx.now);
        ctx.measure(Measurement::Suspect);
        let accuser = &accused.from;
        let swim = &ctx.config.swim;
        let needed = required_confirmations(&swim.lifeguard, swim.suspicion_mult, ctx.members());
        let (min, max) = swim.suspicion_times(ctx.members());
        let mut suspicion = Suspicion::new(ctx.now, accuser.clone(), needed, min, max);
        if *accuser == ctx.config.name {
            suspicion.make_ours();
        }
        if ctx.table.find(slot).is_some_and(was_silent) {
            suspicion.record_silence();
        }
        time_suspicion(ctx, slot, &suspicion);
        self.0.insert(slot, Box::new(suspicion));
        // In a large cluster only some members ping the suspect, which refutes the suspicion for all.
        // Otherwise the pings after an outage would grow with the square of the cluster.
        let askers = limits::SUSPECT_PINGERS as u64;
        if swim.lifeguard.ask_first
            && *accuser != ctx.config.name
            && ctx.rng.ratio(Purpose::IndirectProbe, askers, ctx.members())
        {
            self.ask(ctx, shared, slot);
        }
        ctx.queues.forget(slot);
        gossip(ctx, slot, accused);
    }

    /// Returns the time between two refused probes that prove a member's failure. Returns `None` if
    /// refusals prove nothing: the rule is off, or the member may be restarting. It has announced
    /// its stop, or its announcement may be lost like earlier datagrams.
    pub(super) fn refused_grace(
        &self,
        ctx: &Ctx<'_>,
        stopping: &Stopping,
        slot: Slot,
    ) -> Option<Duration> {
        let grace = ctx.config.swim.refused_grace;
        let was_silent = match self.0.get(slot) {
            Some(suspicion) => suspicion.was_silent(),
            None => ctx.table.find(slot).is_some_and(was_silent),
        };
        let may_restart = was_silent || stopping.contains(slot);
        (!grace.is_zero() && !may_restart).then_some(grace)
    }

    /// Records that the suspect refused a probe. The next probe is due `refused_grace` after the
    /// suspicion began, or after now if that has passed.
    pub(super) fn record_refusal(
        &mut self,
        ctx: &Ctx<'_>,
        pings: &mut Pings,
        slot: Slot,
        RefusedProbe { seq, grace, .. }: RefusedProbe,
    ) {
        if let Some(suspicion) = self.0.get_mut(slot) {
            let due = suspicion.started() + grace;
            let again = if due > ctx.now { due } else { ctx.now + grace };
            if let Some(before) = suspicion.refuse(seq, again) {
                pings.end(before);
            }
            pings.expect(seq, Asked::Suspect(slot));
        }
    }

    /// Records that the suspect's host has refused a probe by another member.
    pub(super) fn hear_of_refusal(&mut self, slot: Slot) {
        if let Some(suspicion) = self.0.get_mut(slot) {
            suspicion.hear_of_refusal();
        }
    }

    /// Records that a helper got no answer from the suspect either.
    pub(super) fn corroborate(&mut self, slot: Slot) {
        if let Some(suspicion) = self.0.get_mut(slot) {
            suspicion.corroborate();
        }
    }

    /// Returns the suspect whose probe after a refusal is most overdue, or `None` if none is due.
    /// Skips members that seem to be invented.
    pub(super) fn due_again(&mut self, ctx: &Ctx<'_>) -> Option<Slot> {
        let distrusts_unproven = ctx.table.proofs.distrusts_unproven();
        let due = self
            .0
            .iter()
            .filter_map(|(slot, suspicion)| Some((suspicion.again()?, slot)));
        let due = due.filter(|&(again, slot)| {
            again <= ctx.now && !(distrusts_unproven && ctx.table.is_unproven(slot))
        });
        let (_, slot) = due.min()?;
        self.0.get_mut(slot)?.probed_again();
        Some(slot)
    }

    /// Returns `true` if a probe that has just failed proves that the process is gone.
    pub(super) fn is_gone(&self, ctx: &Ctx<'_>, slot: Slot, probe: RefusedProbe) -> bool {
        let Some(suspicion) = self.0.get(slot) else {
            return false;
        };
        // A node in poor health waits longer for its probes. Its evidence is then too old, and the
        // fault may be its own.
        let is_recent = ctx.now.since(probe.sent_at) <= ping_timing(ctx).valid;
        let is_corroborated = probe.is_corroborated || suspicion.is_corroborated(&ctx.config.name);
        is_recent
            && probe.sent_at >= suspicion.started() + probe.grace
            && is_corroborated
            && suspicion.is_refusal_enough()
    }

    /// Restarts a suspicion because the accusation has a higher incarnation: the suspect has
    /// refuted the last one.
    pub(super) fn renew(&mut self, ctx: &mut Ctx<'_>, slot: Slot, accused: Accused) {
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        suspicion.renew(ctx.now, &accused.from);
        time_suspicion(ctx, slot, suspicion);
        ctx.queues.forget(slot);
        gossip(ctx, slot, accused);
    }

    pub(super) fn confirm(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        accused: &Accused,
        source: SuspicionSource,
    ) {
        if source == SuspicionSource::PushPull && !ctx.config.swim.lifeguard.hearsay_confirms {
            return;
        }
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        if accused.from == ctx.config.name {
            suspicion.make_ours();
        }
        if suspicion.confirm(&accused.from) {
            time_suspicion(ctx, slot, suspicion);
            gossip(ctx, slot, accused.clone());
        }
    }

    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings, slot: Slot) {
        if let Some(suspicion) = self.0.remove(slot) {
            ctx.timers.disarm(Timer::Suspicion(slot));
            suspicion.pings().for_each(|seq| pings.end(seq));
        }
    }

    /// Returns an accusation for a member that pings this node but is suspected, dead or has left
    /// here, so that it can refute it. It may have been cut off when that was gossiped, and members
    /// that have left get no gossip. `named` is the member if its ping says who it is.
    pub(super) fn accusation_of(
        &self,
        ctx: &Ctx<'_>,
        to: To,
        named: Option<Slot>,
    ) -> Option<Message> {
        let accuse = |member: &Member| Message::Suspect(member.accused_by(&ctx.config.name));
        if let Some(member) = named.and_then(|slot| ctx.table.entry(slot)) {
            return (member.state().is_some() && !member.is_alive()).then(|| accuse(member));
        }
        // The search reads the address of every member, so it is skipped while all are alive.
        if self.0.is_empty() && ctx.table.known() == ctx.table.live().len() {
            return None;
        }
        let is_accused = |&(slot, member): &(Slot, &Member)| {
            let mut searched = self.0.slots().take(limits::SUSPECTS_SEARCHED_MAX);
            let is_gone = member.state().is_some() && !member.is_live();
            is_gone || (member.is_suspect() && searched.any(|other| other == slot))
        };
        let members = ctx.table.at(to.addr.into());
        let there = members.filter(|(_, member)| member.socket_addr() == to.addr);
        // The first suspect, or else the first member that is gone.
        let accused = there.filter(is_accused).map(|(_, member)| member);
        accused
            .min_by_key(|member| !member.is_suspect())
            .map(accuse)
    }

    /// Returns the pings whose acks restart a suspicion.
    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, Asked)> {
        self.0.iter().flat_map(|(slot, suspicion)| {
            suspicion
                .pings()
                .map(move |seq| (seq, Asked::Suspect(slot)))
        })
    }

    /// Returns the suspicion of a member.
    pub(super) fn get(&self, slot: Slot) -> Option<&Suspicion> {
        self.0.get(slot).map(|suspicion| &**suspicion)
    }

    /// Runs the next step of a suspicion. Returns the dead message if the suspicion is over.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
    ) -> Option<Accused> {
        let suspicion = self.0.get(slot)?;
        if ctx.config.swim.lifeguard.ask_first && !suspicion.is_over(ctx.now, ping_timing(ctx)) {
            self.ask(ctx, shared, slot);
            return None;
        }
        if !suspicion.is_confirmed() {
            ctx.measure(Measurement::DegradedTimeout);
        }
        let accused = ctx.table.entry(slot)?.accused_by(&ctx.config.name);
        let name = accused.node.clone();
        ctx.log(if suspicion.is_condemned() {
            Log::MarkConfirmed(name)
        } else {
            Log::MarkFailed(name, suspicion.confirmations())
        });
        Some(accused)
    }

    /// Pings a suspect directly and sends it the suspicion, so that it can refute it. If it was
    /// silent, another member is asked to ping it, too. A ping beyond the limit for its address
    /// counts as unanswered.
    fn ask(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        let seq = shared.pings.new_seq(ctx);
        let (Some(suspicion), Some(member)) = (self.0.get_mut(slot), ctx.table.entry(slot)) else {
            return;
        };
        let (addr, is_unreached) = (member.identity.addr, member.unanswered > 0);
        // Thousands may ask at once. Beyond its budget for strangers, the suspect answers those that
        // it finds by name.
        let ping = Ping {
            seq,
            node: member.name().clone(),
            source: Some(reply_to(ctx)),
        };
        let accusation = Message::Suspect(member.accused_by(&ctx.config.name));
        if let Some(before) = suspicion.record_ping(seq, ctx.now, ping_timing(ctx)) {
            shared.pings.end(before);
        }
        time_suspicion(ctx, slot, suspicion);
        shared.pings.expect(seq, Asked::Suspect(slot));
        // The agent there may have been replaced by one that does not understand the native
        // encoding.
        let to = To::new(addr.socket_addr(), ctx.opening());
        if !shared.budgets.may_ping(ctx, to.addr) {
            return;
        }
        // A verdict of another member can make the first ping the last one.
        let may_decide = is_unreached && suspicion.is_first_check();
        let seeks_helper = may_decide || suspicion.seeks_helper(ctx.now, ping_timing(ctx));
        let tries_all = (is_unreached || suspicion.has_missed_ping())
            && !suspicion.is_confirmed()
            && suspicion.is_last(ctx.now, ping_timing(ctx));
        let needs_stream = suspicion.was_silent() || shared.pings.has_only_streams(ctx);
        if may_decide || tries_all || (seeks_helper && needs_stream) {
            shared.ping_by_stream(ctx, to.addr, ping.clone());
        }
        // With the suspicion first, the ack can contain the refutation.
        let messages = [accusation.clone(), Message::Ping(ping)];
        ctx.send(Activity::Probe, to, &messages);
        if seeks_helper || shared.relays.has(slot) {
            // The helper may know a refutation that this node has missed.
            let news = Some(accusation);
            let count = if tries_all {
                limits::LAST_PING_RELAYS_MAX
            } else {
                1
            };
            shared
                .relays
                .ask_relays(ctx, count, (slot, addr), seq, news);
        }
    }

    /// Handles a suspect's answer to [`Self::ask`], or its late answer to a refused probe. `from`
    /// is `None` if it came over a stream.
    pub(super) fn on_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        from: Option<SocketAddr>,
    ) {
        let (Some(suspicion), Some(member)) = (self.0.get_mut(slot), ctx.table.entry(slot)) else {
            return;
        };
        let (name, to) = (member.name().clone(), member.socket_addr());
        if let Some(from) = from {
            shared.relays.learn(ctx, slot, from);
        }
        suspicion.pings().for_each(|seq| shared.pings.end(seq));
        let again = suspicion.answer(ctx.now);
        time_suspicion(ctx, slot, suspicion);
        ctx.log(Log::SuspectAnswered(name));
        if again {
            // The suspect answers but does not refute the suspicion. It may have restarted and have
            // no members to gossip to.
            shared.streams.contact(ctx, ExchangeKind::Reconnect, to);
        }
    }

    /// Handles a dead message from another member about a live member. Returns `true` if it counts
    /// at once.
    pub(super) fn on_verdict(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        accused: &Accused,
    ) -> bool {
        if !ctx.config.swim.lifeguard.ask_first {
            return true;
        }
        if ctx.table.find(slot).is_some_and(Member::is_alive) {
            self.start(ctx, shared, slot, accused.clone());
        }
        let Some(suspicion) = self.0.get_mut(slot) else {
            return false;
        };
        let counts = suspicion.condemn(ctx.now, ping_timing(ctx));
        if !counts {
            time_suspicion(ctx, slot, suspicion);
        }
        counts
    }

    /// Checks that exactly the suspects have a suspicion and its timer.
    pub(super) fn check(&self, table: &Table, timers: &Timers) -> Result<(), String> {
        let suspects = || table.entries().filter(|(_, member)| member.is_suspect());
        let slots = || self.0.slots();
        let has_timers = slots().eq(timers.suspicions());
        if !slots().eq(suspects().map(|(slot, _)| slot)) || !has_timers {
            return Err(format!(
                "{:?} are suspects, {:?} have suspicions, and the timers are {:?}",
                Vec::from_iter(suspects().map(|(slot, _)| slot)),
                Vec::from_iter(slots()),
                Vec::from_iter(timers.suspicions())
            ));
        }
        for (slot, suspicion) in self.0.iter() {
            if let Some(member) = table.find(slot)
                && suspicion.is_confirmed() != member.enough_accusers
            {
                return Err(format!(
                    "{}: the accusers of its entry are not those of its suspicion",
                    member.name()
                ));
            }
        }
        Ok(())
    }
}

/// Returns the number of confirmations that shorten a suspicion to its minimum: the configured
/// `confirmations_needed`, or `suspicion_mult - 2` if it is unset. Returns 0 if there are not
/// enough other members to confirm.
fn required_confirmations(lifeguard: &Lifeguard, mult: u32, members: u64) -> u8 {
    if !lifeguard.confirmations {
        return 0;
    }
    let derived = u8::try_from(mult.saturating_sub(2)).unwrap_or(u8::MAX);
    let needed = lifeguard.confirmations_needed.unwrap_or(derived);
    if members.saturating_sub(2) < u64::from(needed) {
        0
    } else {
        needed
    }
}

/// Arms the timer for the next step of a suspicion, and updates the member's `enough_accusers`.
fn time_suspicion(ctx: &mut Ctx<'_>, slot: Slot, suspicion: &Suspicion) {
    let ask_first = ctx.config.swim.lifeguard.ask_first;
    let step = if ask_first {
        suspicion.next_step(ping_timing(ctx))
    } else {
        suspicion.deadline()
    };
    ctx.arm(Timer::Suspicion(slot), step);
    if let Some(member) = ctx.table.entry_mut(slot) {
        member.enough_accusers = suspicion.is_confirmed();
    }
}

/// Queues a suspicion. With `confirmation_copies` the queue holds one per accuser, otherwise one per
/// member as in upstream (U-11).
fn gossip(ctx: &mut Ctx<'_>, slot: Slot, accused: Accused) {
    let copies = ctx.config.swim.lifeguard.confirmation_copies;
    let accuser = copies.then(|| ctx.table.slot(&accused.from)).flatten();
    let kind = BroadcastKind::suspicion(accuser);
    let suspicion = Message::Suspect(accused);
    ctx.broadcast(BroadcastKey { slot, kind }, &suspicion, None);
}
