//! Decides when a suspect is declared dead.
//!
//! memberlist declares a suspect dead when its suspicion times out, and believes any other member's
//! `dead` message (a *verdict*). So a node that was cut off for a moment can get healthy members
//! reported as failed, while a killed process is reported no sooner than a slow one. Villein keeps
//! Lifeguard's timeout and confirmations (protocol.md 1.6), and adds three rules:
//!
//! 1. **A suspect is pinged first.** A timeout counts only if the suspect has missed a recent ping
//!    from this node. Each ping carries the suspicion, so that the suspect can refute it. A node
//!    pings the suspect:
//!    - when it hears of the suspicion (in a large cluster, only some nodes do),
//!    - periodically, if its own probe has failed,
//!    - just before the timeout.
//! 2. **A verdict is checked.** A verdict counts at once only if the suspect has missed a recent
//!    ping. Otherwise the member becomes or stays a suspect, and one ping decides.
//! 3. **A refusal is evidence.** A host refuses TCP connections to the port of a process that is
//!    gone. A failed probe with a refusal makes a suspect dead at once, if all of these hold:
//!    - The member is not presumed to be restarting ([`Suspects::refused_grace`]).
//!    - The probe is recent. When it began, the suspicion had run for at least `refused_grace`.
//!    - The failure is *corroborated*: another member could not reach the suspect either, or there
//!      was no relay to ask.
//!    - Enough probes were refused. One is normally enough. A suspect that has answered a ping
//!      during the suspicion must have refused two probes since its last answer.
//!
//!    If the member is presumed to be restarting, the refusal is ignored. Otherwise, if a condition
//!    is not met, the suspect is probed again out of turn.
//!
//! After a sign of broken links, the missed ping of rules 1 and 2 must be a search (`relays.rs`).
//!
//! Rules 1 and 2 need the setting `ask_first`, and rule 3 a `refused_grace` above zero.
//!
//! ```text
//!        failed probe, suspicion or verdict           timeout and a missed ping (1)
//!       ----------------------------------->          verdict and a missed ping (2)
//! Alive                                      Suspect -------------------------------> Dead
//!       <-----------------------------------  |   ^   refused probe (3)
//!        refutation                           +---+
//!                        an ack, or a suspicion of a higher incarnation, restarts the timeout
//! ```
//!
//! `rules.rs` filters out stale accusations, calls [`Suspects`], and carries out the change to dead
//! or alive. `suspicion.rs` keeps the evidence about one suspect and times its pings, and
//! `suspect_ping.rs` chooses their paths.
//!
//! # Invariants
//!
//! - A member has a [`Suspicion`] and a suspicion timer exactly while it is a suspect.
//! - A suspect's `Member::enough_accusers` equals [`Suspicion::is_confirmed`].
//! - [`Pings`] waits for exactly the pings that [`Suspicion::pings`] lists, so that an ack for an
//!   earlier suspicion cannot restart a later one.
//! - A suspicion is gossiped when it starts or is renewed, and for each confirmation that counts.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{Config, Lifeguard, SwimConfig};
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::api::why::Reason;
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
use crate::swim::pings::{PingPurpose, Pings, relay_request, reply_to};
use crate::swim::relays::search_relays;
use crate::swim::shared::Shared;
use crate::swim::stopping::Stopping;
use crate::swim::suspect_ping::SuspectPing;
use crate::swim::suspicion::{PingTiming, RequiredMiss, Suspicion};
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

/// A failed probe in which the target's host refused the TCP connection: nothing listens on the
/// port.
#[derive(Clone, Copy)]
pub(super) struct RefusedProbe {
    pub(super) seq: SeqNo,
    pub(super) sent_at: Time,
    /// Whether a relay sent a nack, or there was no relay to ask.
    pub(super) is_corroborated: bool,
    /// See [`Suspects::refused_grace`].
    pub(super) grace: Duration,
}

/// Returns `true` if the member has missed the direct pings of several probes in a row. A single
/// miss is not enough, because it may belong to the very probe that starts the suspicion.
const fn was_silent_before(member: &Member) -> bool {
    member.unanswered > 1
}

/// Returns the ping that a suspect must miss before it is declared dead.
fn required_miss(now: Time, shared: &Shared, suspicion: &Suspicion) -> RequiredMiss {
    // The member that reports a refusal has had its own chance to search. Waiting for another search
    // would delay the report of each killed process.
    if shared.relays.doubts_links(now) && !suspicion.has_refused_other() {
        RequiredMiss::Search
    } else {
        RequiredMiss::AnyPing
    }
}

/// The suspicion of each suspect. The values are boxed to keep the map compact, so that a lookup
/// touches little memory.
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
        let needed =
            required_confirmations(&swim.lifeguard, swim.suspicion_mult, ctx.cluster_size());
        let (min, max) = swim.suspicion_times(ctx.cluster_size());
        let mut suspicion = Suspicion::new(ctx.now, accuser.clone(), needed, min, max);
        if *accuser == ctx.config.name {
            suspicion.record_own_failed_probe();
        }
        if ctx.table.find(slot).is_some_and(was_silent_before) {
            suspicion.record_earlier_silence();
        }
        reschedule(ctx, slot, &suspicion);
        self.0.insert(slot, Box::new(suspicion));
        // Rule 1: ping the new suspect. The accuser skips this, because its probe has just done so.
        // If all other members pinged, the pings after an outage would grow with the square of the
        // cluster size. One refutation serves everyone, so in a large cluster only a sample pings.
        let pingers = limits::SUSPECT_PINGERS as u64;
        if swim.lifeguard.ask_first
            && *accuser != ctx.config.name
            && ctx
                .rng
                .ratio(Purpose::IndirectProbe, pingers, ctx.cluster_size())
        {
            self.ping_suspect(ctx, shared, slot);
        }
        // The suspicion supersedes the queued broadcasts about the member.
        ctx.queues.forget(slot);
        gossip(ctx, slot, accused);
    }

    /// Returns how long the member must be a suspect before a refusal can prove its failure.
    /// Returns `None` if refusals prove nothing: rule 3 is off, or the member may be restarting.
    pub(super) fn refused_grace(
        &self,
        swim: &SwimConfig,
        table: &Table,
        stopping: &Stopping,
        slot: Slot,
    ) -> Option<Duration> {
        if swim.refused_grace.is_zero() || stopping.contains(slot) {
            return None;
        }
        // A member that restarts announces its stop over UDP. If it was already missing direct
        // pings, that announcement may have been lost too, so presume that it is restarting. Count
        // only misses from before the suspicion, because a killed process misses all later pings
        // anyway.
        let may_have_announced = match self.0.get(slot) {
            Some(suspicion) => suspicion.was_silent_before(),
            None => table.find(slot).is_some_and(was_silent_before),
        };
        if may_have_announced {
            return None;
        }
        Some(swim.refused_grace)
    }

    /// Records a refused probe that did not prove the failure, and schedules a probe out of turn.
    pub(super) fn record_refusal(
        &mut self,
        now: Time,
        pings: &mut Pings,
        slot: Slot,
        probe: RefusedProbe,
    ) {
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        if let Some(replaced) = suspicion.record_refusal(probe.seq, now, probe.grace) {
            pings.end(replaced);
        }
        // Keep the sequence number registered although the probe has ended, so that a late ack
        // restarts the suspicion, and a late nack corroborates the refusal.
        pings.expect(probe.seq, PingPurpose::Suspect(slot));
    }

    /// Records a relay's late nack for a refused probe of the suspect.
    pub(super) fn corroborate(&mut self, slot: Slot) {
        if let Some(suspicion) = self.0.get_mut(slot) {
            suspicion.corroborate();
        }
    }

    /// Returns the suspect whose probe out of turn is most overdue, and counts that probe as
    /// started. Returns `None` if no probe is due.
    pub(super) fn take_due_reprobe(&mut self, now: Time, table: &Table) -> Option<Slot> {
        // While this node distrusts unproven members, skip unproven suspects, so that forged
        // members cannot take these probes away from real ones. Do not use `has_silent_unproven`
        // here. One failed probe of an unproven member makes it true, so even a single real suspect
        // could be skipped.
        let distrusts_unproven = table.proofs.distrusts_unproven();
        let is_distrusted = |slot| distrusts_unproven && table.is_unproven(slot);
        let (_, slot) = self
            .0
            .iter()
            .filter_map(|(slot, suspicion)| Some((suspicion.reprobe_at()?, slot)))
            .filter(|&(due, slot)| due <= now && !is_distrusted(slot))
            .min()?;
        self.0.get_mut(slot)?.clear_reprobe();
        Some(slot)
    }

    /// Rule 3: returns `true` if a refused probe that has just ended proves that the process is
    /// gone. Must be called before [`Self::record_refusal`] records the same probe.
    pub(super) fn refusal_proves_failure(
        &self,
        now: Time,
        config: &Config,
        slot: Slot,
        probe: RefusedProbe,
    ) -> bool {
        // For a member that is not a suspect yet, the grace period has not even begun.
        let Some(suspicion) = self.0.get(slot) else {
            return false;
        };
        // Require a recent probe. A probe lasts longer when this node is in poor health. By the end
        // of such a probe, the refusal may be out of date. The fault may also be this node's own.
        let is_recent = PingTiming::new(&config.swim).is_recent(now, probe.sent_at);
        // Require a probe that began after the grace period, so that a process that restarts within
        // that period is not reported as failed.
        let is_after_grace = probe.sent_at >= suspicion.started() + probe.grace;
        // Require corroboration, because a firewall may refuse this node while other members reach
        // the suspect.
        let is_corroborated = probe.is_corroborated || suspicion.is_corroborated(&config.name);
        // If the suspect has answered during the suspicion, require two refusals since that answer:
        // an earlier one and this one.
        let has_enough_refusals = !suspicion.has_answered() || suspicion.has_own_refusal();
        is_recent && is_after_grace && is_corroborated && has_enough_refusals
    }

    /// Restarts a suspicion because an accusation with a higher incarnation has arrived. Only a
    /// running member raises its incarnation. So the suspect has refuted in the meantime, and this
    /// node has missed the alive message.
    pub(super) fn renew(&mut self, ctx: &mut Ctx<'_>, slot: Slot, accused: Accused) {
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        suspicion.renew(ctx.now, &accused.from);
        reschedule(ctx, slot, suspicion);
        ctx.queues.forget(slot);
        gossip(ctx, slot, accused);
    }

    /// Restarts the timeout of a suspicion and discards its evidence, because the suspect was
    /// running a moment ago.
    pub(super) fn restart(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings, slot: Slot) {
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        for seq in suspicion.pings() {
            pings.end(seq);
        }
        suspicion.record_answer(ctx.now);
        reschedule(ctx, slot, suspicion);
    }

    /// Handles a further accusation of a suspect. A new accuser shortens the timeout.
    ///
    /// `rules.rs` calls this only while the suspicion still needs confirmations. If this node's own
    /// probe fails at any later time, `own_probe_failed` is not set, and the periodic pings of rule
    /// 1 do not start. The final ping before the timeout is still sent.
    pub(super) fn confirm(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        accused: &Accused,
        source: SuspicionSource,
    ) {
        // By default, do not count an entry of a push/pull as a confirmation, because the peer may
        // only be repeating what it has heard (U-06).
        if source == SuspicionSource::PushPull && !ctx.config.swim.lifeguard.hearsay_confirms {
            return;
        }
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        if accused.from == ctx.config.name {
            suspicion.record_own_failed_probe();
        }
        if suspicion.confirm(&accused.from) {
            reschedule(ctx, slot, suspicion);
            gossip(ctx, slot, accused.clone());
        }
    }

    /// Removes a suspicion with its timer and its pings. The caller changes the member's state.
    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings, slot: Slot) {
        if let Some(suspicion) = self.0.remove(slot) {
            ctx.timers.disarm(Timer::Suspicion(slot));
            for seq in suspicion.pings() {
                pings.end(seq);
            }
        }
    }

    /// Returns the sender of a ping if this node lists it as suspect, dead or left.
    ///
    /// `named` is the sender's slot if the ping names it. Otherwise the sender is found by `addr`.
    pub(super) fn accused_sender<'t>(
        &self,
        table: &'t Table,
        addr: SocketAddr,
        named: Option<Slot>,
    ) -> Option<&'t Member> {
        let is_dead_or_left = |member: &Member| member.state().is_some() && !member.is_live();
        if let Some(member) = named.and_then(|slot| table.entry(slot)) {
            if member.is_suspect() || is_dead_or_left(member) {
                return Some(member);
            }
            return None;
        }
        // If all members are alive, there is nothing to find. Skip the search, which may read the
        // address of every member.
        if self.0.is_empty() && table.known() == table.live().len() {
            return None;
        }
        // Several members can have the same address. A suspect among them takes priority.
        let mut dead_or_left = None;
        for (_, member) in table.at(addr.into()) {
            if member.socket_addr() != addr {
                continue;
            }
            if member.is_suspect() {
                return Some(member);
            }
            if dead_or_left.is_none() && is_dead_or_left(member) {
                dead_or_left = Some(member);
            }
        }
        dead_or_left
    }

    /// Returns the pings whose acks restart a suspicion.
    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, PingPurpose)> {
        self.0.iter().flat_map(|(slot, suspicion)| {
            suspicion
                .pings()
                .map(move |seq| (seq, PingPurpose::Suspect(slot)))
        })
    }

    pub(super) fn get(&self, slot: Slot) -> Option<&Suspicion> {
        self.0.get(slot).map(|suspicion| &**suspicion)
    }

    /// Pings the suspect or, if the suspicion is over, returns the contents of the `dead` message.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
    ) -> Option<Accused> {
        let suspicion = self.0.get(slot)?;
        let swim = &ctx.config.swim;
        let required = required_miss(ctx.now, shared, suspicion);
        // Rule 1: with `ask_first`, ping the suspect unless the suspicion is over. Without
        // `ask_first`, the timer fires only at the deadline, and the suspect is declared dead
        // without a ping.
        if swim.lifeguard.ask_first && !suspicion.is_over(ctx.now, PingTiming::new(swim), required)
        {
            self.ping_suspect(ctx, shared, slot);
            return None;
        }
        if !suspicion.is_confirmed() {
            ctx.measure(Measurement::DegradedTimeout);
        }
        let accused = ctx.table.entry(slot)?.accused_by(&ctx.config.name);
        let name = accused.node.clone();
        ctx.log(if suspicion.has_verdict() {
            Log::MarkConfirmed(name)
        } else {
            Log::MarkFailed(name, suspicion.confirmations())
        });
        Some(accused)
    }

    /// Sends a suspect a ping together with the suspicion. All paths use the same sequence number,
    /// so an ack on any of them counts.
    fn ping_suspect(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, slot: Slot) {
        let seq = shared.pings.new_seq(ctx.rng);
        let suspects = self.0.len();
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let Some(suspicion) = self.0.get_mut(slot) else {
            return;
        };
        let timing = PingTiming::new(&ctx.config.swim);
        let addr = member.identity.addr;
        let missed_probe_ping = member.unanswered > 0;
        let ping = Ping {
            seq,
            node: member.name().clone(),
            // Thousands of members may ping the suspect at once, and its acks are rate-limited. The
            // limit is higher for members that it lists (`budgets.rs`), so include this node's
            // name.
            source: Some(reply_to(ctx.config)),
        };
        let accusation = Message::Suspect(member.accused_by(&ctx.config.name));
        let is_final = suspicion.is_final_ping(ctx.now, timing);
        let is_search = is_final && shared.relays.doubts_links(ctx.now);

        // The ping is recorded before the rate limit is checked. A ping that the limit drops thus
        // counts as missed, and the suspicion still comes to an end.
        if let Some(replaced) = suspicion.record_ping(seq, ctx.now, timing, is_search) {
            shared.pings.end(replaced);
        }
        reschedule(ctx, slot, suspicion);
        shared.pings.expect(seq, PingPurpose::Suspect(slot));
        // Use the fallback encoding, because the suspect may have been replaced by an agent that
        // cannot read the native encoding.
        let to = To::new(addr.socket_addr(), ctx.fallback_encoding());
        if !shared.budgets.may_ping(ctx, to.addr) {
            return;
        }

        let paths = SuspectPing {
            number: suspicion.pings_sent(),
            is_final,
            own_probe_failed: suspicion.own_probe_failed(),
            is_confirmed: suspicion.is_confirmed(),
            missed_probe_ping,
            missed_suspect_ping: suspicion.has_missed_ping(),
            is_udp_bad: suspicion.was_silent_before()
                || shared.pings.is_udp_blocked(&ctx.config.swim),
            has_known_relay: shared.relays.has(slot),
        }
        .extra_paths();
        if paths.has_stream() {
            shared.ping_by_stream(ctx, to.addr, ping.clone());
        }
        let ask = relay_request(ctx.config, seq, &ping.node, addr);
        // The suspicion precedes the ping, so that the ack can already carry the refutation.
        let messages = [accusation.clone(), Message::Ping(ping)];
        ctx.send(Activity::Probe, to, &messages);
        let mut relays = paths.relays();
        if is_search {
            relays = relays.max(search_relays(ctx.cluster_size(), suspects));
        }
        if relays > 0 {
            // Send the suspicion to the relays too, so that a relay that knows of a refutation can
            // send it back.
            //
            // The message must name this node as the accuser, because a relay sends the refutation
            // only to the accuser (`answers.rs`), and HashiCorp's encoding has no other message for
            // the question. The relay may therefore count a confirmation although this node has
            // only heard of the suspicion. That can shorten the relay's timeout, but never below
            // the minimum, and the relay still needs a missed ping of its own (rule 1).
            shared
                .relays
                .ask_relays(ctx, relays, slot, ask, Some(accusation));
        }
    }

    /// Handles a suspect's ack for [`Self::ping_suspect`], or its late ack for a refused probe.
    /// `from` is `None` if the ack came over a stream.
    pub(super) fn on_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        from: Option<SocketAddr>,
    ) {
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let Some(had_answered) = self.get(slot).map(Suspicion::has_answered) else {
            return;
        };
        let name = member.name().clone();
        let to = member.socket_addr();
        if let Some(from) = from {
            shared.relays.learn(ctx, slot, from);
        }
        self.restart(ctx, &mut shared.pings, slot);
        ctx.log(Log::SuspectAnswered(name));
        if had_answered && !shared.streams.is_busy_for(to) {
            // The suspect keeps answering, but no refutation arrives. It may have restarted and
            // know no members to gossip its refutation to. A push/pull gives it the member list.
            shared.streams.contact(ctx, ExchangeKind::Reconnect, to);
        }
    }

    /// Rule 2: handles another member's `dead` message about a live member. Returns `true` if the
    /// member is to be declared dead at once.
    pub(super) fn on_verdict(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        slot: Slot,
        accused: &Accused,
        observed: Option<Reason>,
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
        let timing = PingTiming::new(&ctx.config.swim);
        suspicion.record_verdict(ctx.now, timing);
        if observed == Some(Reason::Refused) {
            suspicion.hear_of_refusal();
        }
        if suspicion.has_recent_miss(ctx.now, timing, required_miss(ctx.now, shared, suspicion)) {
            return true;
        }
        // The suspect has not missed a recent ping, so the verdict does not count yet. Arm the
        // timer to wait for the ping that is in flight, or else to send one.
        reschedule(ctx, slot, suspicion);
        false
    }

    /// Checks the invariants about suspicions, their timers and `enough_accusers`.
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
    // Neither the suspect nor the first accuser can confirm.
    if members.saturating_sub(2) < u64::from(needed) {
        0
    } else {
        needed
    }
}

/// Brings the timer and the member's entry up to date after a suspicion has changed.
fn reschedule(ctx: &mut Ctx<'_>, slot: Slot, suspicion: &Suspicion) {
    let ask_first = ctx.config.swim.lifeguard.ask_first;
    let step = if ask_first {
        suspicion.next_step(PingTiming::new(&ctx.config.swim))
    } else {
        suspicion.deadline()
    };
    ctx.arm(Timer::Suspicion(slot), step);
    if let Some(member) = ctx.table.entry_mut(slot) {
        // Copy the flag to the member's entry, so that `Rules` can drop further accusations without
        // looking up the suspicion.
        member.enough_accusers = suspicion.is_confirmed();
    }
}

/// Queues a `suspect` message for gossip.
fn gossip(ctx: &mut Ctx<'_>, slot: Slot, accused: Accused) {
    // A broadcast replaces any queued one with the same key. memberlist has one key per suspect, so
    // confirmations replace each other before they have spread. Adding the accuser to the key keeps
    // them all in the queue (U-11).
    let accuser = if ctx.config.swim.lifeguard.confirmation_copies {
        ctx.table.slot(&accused.from)
    } else {
        None
    };
    let kind = BroadcastKind::suspicion(accuser);
    let suspicion = Message::Suspect(accused);
    ctx.broadcast(BroadcastKey { slot, kind }, &suspicion, None);
}
