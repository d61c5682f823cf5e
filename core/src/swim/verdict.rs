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
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::deadline::TimerKind;
use crate::api::io::Activity;
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::limits;
use crate::base::sorted::SortedMap;
use crate::base::types::{Name, SeqNo, Slot};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::members::Member;
use crate::state::queues::BroadcastKey;
use crate::swim::ask::{Asked, Pings, ping_by_stream};
use crate::swim::probe::{Run, source};
use crate::swim::rules::{SuspicionSource, required_confirmations, suspicion_key, time_suspicion};
use crate::swim::stopping::Stopping;
use crate::swim::suspicion::{PingTiming, Suspicion};
use crate::swim::{ExchangeKind, Swim};
use crate::wire::{Accused, Message, Ping, SwimState};

/// Returns the timing of direct pings to suspects. A missed ping counts as evidence for two probe
/// intervals.
pub(super) fn ping_timing(ctx: &Ctx<'_>) -> PingTiming {
    let swim = &ctx.config.swim;
    PingTiming {
        patience: swim.probe_timeout,
        valid: swim.probe_interval.saturating_mul(2),
        interval: swim.probe_interval,
    }
}

/// Returns `true` if the member did not answer the direct pings before the last one.
pub(super) const fn was_silent(member: &Member) -> bool {
    member.unanswered > 1
}

/// The suspicions of members. Boxed to keep the map compact, so that a lookup touches little
/// memory.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspects(SortedMap<Slot, Box<Suspicion>>);

impl Suspects {
    /// Starts a suspicion by `accuser`.
    pub(super) fn start(&mut self, ctx: &mut Ctx<'_>, slot: Slot, accuser: &Name) {
        let swim = &ctx.config.swim;
        let needed = required_confirmations(&swim.lifeguard, swim.suspicion_mult, ctx.members());
        let (min, max) = swim.suspicion_times(ctx.members());
        let mut suspicion = Suspicion::new(ctx.now, accuser.clone(), needed, min, max);
        if *accuser == ctx.config.name {
            suspicion.make_ours();
        }
        if ctx.table.find(slot).is_some_and(was_silent) {
            suspicion.note_silence();
        }
        time_suspicion(ctx, slot, &suspicion);
        self.0.insert(slot, Box::new(suspicion));
    }

    /// Returns the time between two refused probes that prove a member's failure. Returns `None` if
    /// refusals prove nothing: the rule is off, or the member may be restarting. It has announced
    /// its stop, or its announcement may be lost like earlier datagrams, or it runs HashiCorp's Serf
    /// and announces nothing.
    pub(super) fn refused_grace(
        &self,
        ctx: &Ctx<'_>,
        stopping: &Stopping,
        slot: Slot,
    ) -> Option<Duration> {
        let grace = ctx.config.swim.refused_grace;
        let was_silent = match self.0.get(&slot) {
            Some(suspicion) => suspicion.was_silent(),
            None => ctx.table.find(slot).is_some_and(was_silent),
        };
        let may_announce = ctx.table.find(slot).is_some_and(Member::announces_native);
        let may_restart = was_silent || !may_announce || stopping.contains(slot);
        (!grace.is_zero() && !may_restart).then_some(grace)
    }

    /// Records that the suspect refused a probe. The next probe is due `refused_grace` after the
    /// suspicion began, or after now if that has passed.
    pub(super) fn note_refusal(
        &mut self,
        ctx: &Ctx<'_>,
        stopping: &Stopping,
        pings: &mut Pings,
        run: &Run,
    ) {
        let Some(grace) = self
            .refused_grace(ctx, stopping, run.slot)
            .filter(|_| run.refused)
        else {
            return;
        };
        if let Some(suspicion) = self.0.get_mut(&run.slot) {
            let due = suspicion.started() + grace;
            let again = if due > ctx.now { due } else { ctx.now + grace };
            if let Some(before) = suspicion.refuse(run.seq, again) {
                pings.end(before);
            }
            pings.expect(run.seq, Asked::Suspect(run.slot));
        }
    }

    /// Handles a nack that arrives after the end of its probe.
    pub(super) fn on_late_nack(&mut self, pings: &Pings, seq: SeqNo) {
        if let Some(Asked::Suspect(slot)) = pings.purpose(seq)
            && let Some(suspicion) = self.0.get_mut(&slot)
        {
            suspicion.second();
        }
    }

    /// Returns the suspect whose probe after a refusal is most overdue, or `None` if none is due.
    /// Skips members that seem to be invented.
    pub(super) fn due_again(&mut self, ctx: &Ctx<'_>) -> Option<Slot> {
        let is_misled = ctx.table.is_misled();
        let due = self
            .0
            .iter()
            .filter_map(|(&slot, suspicion)| Some((suspicion.again()?, slot)));
        let due = due.filter(|&(again, slot)| {
            again <= ctx.now && !(is_misled && ctx.table.is_doubted(slot))
        });
        let (_, slot) = due.min()?;
        self.0.get_mut(&slot)?.probed_again();
        Some(slot)
    }

    /// Returns `true` if a probe that has just failed proves that the process is gone.
    pub(super) fn is_gone(&self, ctx: &Ctx<'_>, stopping: &Stopping, run: &Run) -> bool {
        let Some(grace) = self
            .refused_grace(ctx, stopping, run.slot)
            .filter(|_| run.refused)
        else {
            return false;
        };
        let Some(suspicion) = self.0.get(&run.slot) else {
            return false;
        };
        // A node in poor health waits longer for its probes. Its evidence is then too old, and the
        // fault may be its own.
        let is_recent = ctx.now.since(run.sent_at) <= ping_timing(ctx).valid;
        let is_seconded = run.is_seconded() || suspicion.is_seconded(&ctx.config.name);
        is_recent
            && run.sent_at >= suspicion.started() + grace
            && is_seconded
            && suspicion.is_refusal_enough()
    }

    /// Restarts a suspicion because the accusation has a higher incarnation: the suspect has
    /// refuted the last one.
    pub(super) fn renew(&mut self, ctx: &mut Ctx<'_>, slot: Slot, accused: Accused) {
        let Some(suspicion) = self.0.get_mut(&slot) else {
            return;
        };
        suspicion.renew(ctx.now, &accused.from);
        time_suspicion(ctx, slot, suspicion);
        let key = suspicion_key(ctx, slot, &accused.from);
        ctx.queues.swim.invalidate_range(BroadcastKey::all(slot));
        ctx.broadcast(key, &Message::Suspect(accused), None);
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
        let Some(suspicion) = self.0.get_mut(&slot) else {
            return;
        };
        if accused.from == ctx.config.name {
            suspicion.make_ours();
        }
        if suspicion.confirm(&accused.from) {
            time_suspicion(ctx, slot, suspicion);
            let key = suspicion_key(ctx, slot, &accused.from);
            ctx.broadcast(key, &Message::Suspect(accused.clone()), None);
        }
    }

    pub(super) fn end(&mut self, ctx: &mut Ctx<'_>, pings: &mut Pings, slot: Slot) {
        if let Some(suspicion) = self.0.remove(&slot) {
            ctx.timers.disarm(TimerKind::Suspicion(slot));
            suspicion.pings().for_each(|seq| pings.end(seq));
        }
    }

    /// Returns an accusation for a member that pings this node but is suspected, dead or has left
    /// here, so that it can refute it. It may have been cut off when that was gossiped, and members
    /// that have left get no gossip.
    pub(super) fn accusation_of(&self, ctx: &Ctx<'_>, to: To) -> Option<Message> {
        let is_there = |member: &&Member| member.identity.addr.socket_addr() == to.addr;
        let suspects = self.0.keys().take(limits::SUSPECTS_SEARCHED_MAX);
        let suspect = suspects
            .filter_map(|&slot| ctx.table.find(slot))
            .find(is_there);
        let accused = suspect.or_else(|| {
            let is_gone = |member: &&Member| {
                matches!(member.state(), Some(SwimState::Dead | SwimState::Left))
            };
            let mut members = ctx
                .table
                .entries()
                .map(|(_, member)| member)
                .filter(is_gone);
            if ctx.table.known() == ctx.table.live().len() {
                None
            } else {
                members.find(is_there)
            }
        })?;
        let (node, incarnation) = (accused.name().clone(), accused.incarnation);
        Some(Message::Suspect(Accused {
            node,
            incarnation,
            from: ctx.config.name.clone(),
        }))
    }

    /// Returns the pings whose acks restart a suspicion.
    pub(super) fn pings(&self) -> impl Iterator<Item = (SeqNo, Asked)> {
        self.0.iter().flat_map(|(&slot, suspicion)| {
            suspicion
                .pings()
                .map(move |seq| (seq, Asked::Suspect(slot)))
        })
    }

    /// Returns the suspicion of a member.
    pub(super) fn get(&self, slot: Slot) -> Option<&Suspicion> {
        self.0.get(&slot).map(|suspicion| &**suspicion)
    }
}

impl Swim {
    /// Runs the next step of a suspicion: a direct ping, or the dead message.
    pub(super) fn on_suspicion_timer(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        let Some(suspicion) = self.suspects.0.get(&slot) else {
            return;
        };
        if ctx.config.swim.lifeguard.ask_first && !suspicion.is_over(ctx.now, ping_timing(ctx)) {
            return self.ask_suspect(ctx, slot);
        }
        let (confirmations, is_condemned) = (suspicion.confirmations(), suspicion.is_condemned());
        if !suspicion.is_confirmed() {
            ctx.measure(Measurement::DegradedTimeout);
        }
        let Some(member) = ctx.table.find(slot) else {
            return;
        };
        let from = ctx.config.name.clone();
        let accused = Accused {
            node: member.name().clone(),
            incarnation: member.incarnation,
            from,
        };
        let name = accused.node.clone();
        ctx.log(if is_condemned {
            Log::MarkConfirmed(name)
        } else {
            Log::MarkFailed(name, confirmations)
        });
        self.mark_dead(ctx, slot, accused);
    }

    /// Pings a suspect directly and sends it the suspicion, so that it can refute it. If it was
    /// silent, another member is asked to ping it, too. A ping beyond the limit for its address
    /// counts as unanswered.
    pub(super) fn ask_suspect(&mut self, ctx: &mut Ctx<'_>, slot: Slot) {
        let seq = self.pings.new_seq(ctx);
        let Some(suspicion) = self.suspects.0.get_mut(&slot) else {
            return;
        };
        if let Some(before) = suspicion.record_ping(seq, ctx.now, ping_timing(ctx)) {
            self.pings.end(before);
        }
        let seeks_helper = suspicion.seeks_helper(ctx.now, ping_timing(ctx));
        let was_silent = suspicion.was_silent();
        time_suspicion(ctx, slot, suspicion);
        self.pings.expect(seq, Asked::Suspect(slot));
        let Some(member) = ctx.table.find(slot) else {
            return;
        };
        let (node, incarnation) = (member.name().clone(), member.incarnation);
        let addr = member.identity.addr;
        // The agent there may have been replaced by one that does not understand the native
        // encoding.
        let to = To::new(addr.socket_addr(), ctx.opening());
        if !self.pings.may_ping(ctx, to.addr) {
            return;
        }
        let ping = Ping {
            seq,
            node: node.clone(),
            source: source(ctx),
        };
        if seeks_helper && (was_silent || self.pings.has_only_streams(ctx)) {
            ping_by_stream(ctx, &mut self.streams, to.addr, ping.clone());
        }
        let suspicion = Message::Suspect(Accused {
            node,
            incarnation,
            from: ctx.config.name.clone(),
        });
        // With the suspicion first, the ack can contain the refutation.
        ctx.send_packet(
            Activity::Probe,
            to,
            &[suspicion.clone(), Message::Ping(ping)],
            Piggyback::None,
        );
        if seeks_helper || self.ways.has(slot) {
            // The helper may know a refutation that this node has missed.
            let helper = self
                .ways
                .ask_helper(ctx, (slot, addr), seq, Some(suspicion));
            if let Some(suspicion) = self.suspects.0.get_mut(&slot) {
                suspicion.set_helper(helper);
            }
        }
    }

    /// Handles a suspect's answer to [`Swim::ask_suspect`], or its late answer to a refused probe.
    pub(super) fn on_suspect_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        from: Option<SocketAddr>,
    ) {
        if let (Some(from), Some(suspicion)) = (from, self.suspects.0.get(&slot)) {
            self.ways
                .learn(ctx, slot, suspicion.helper().as_slice(), from);
        }
        if let Some(suspicion) = self.suspects.0.get_mut(&slot) {
            suspicion.pings().for_each(|seq| self.pings.end(seq));
            let again = suspicion.answer(ctx.now);
            time_suspicion(ctx, slot, suspicion);
            let Some(member) = ctx.table.find(slot) else {
                return;
            };
            let to = member.identity.addr.socket_addr();
            ctx.log(Log::SuspectAnswered(member.name().clone()));
            if again {
                // The suspect answers but does not refute the suspicion. It may have restarted and
                // have no members to gossip to.
                self.streams.contact(ctx, ExchangeKind::Reconnect, to);
            }
        }
    }

    /// Handles a dead message from another member about a live member.
    pub(super) fn on_verdict(
        &mut self,
        ctx: &mut Ctx<'_>,
        slot: Slot,
        state: SwimState,
        accused: Accused,
    ) {
        if !ctx.config.swim.lifeguard.ask_first {
            return self.mark_dead(ctx, slot, accused);
        }
        if state == SwimState::Alive {
            self.suspect(ctx, slot, accused.clone());
        }
        let Some(suspicion) = self.suspects.0.get_mut(&slot) else {
            return;
        };
        if suspicion.condemn(ctx.now, ping_timing(ctx)) {
            return self.mark_dead(ctx, slot, accused);
        }
        time_suspicion(ctx, slot, suspicion);
    }
}
