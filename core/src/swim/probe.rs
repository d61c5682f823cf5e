//! The probe cycle: direct ping, helpers, stream ping, verdict (protocol.md 1.4).

use alloc::sync::Arc;

use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::config::{NackTiming, SwimConfig};
use crate::api::io::{Activity, StreamId};
use crate::api::log::Log;
use crate::api::measurement::Measurement;
use crate::base::coordinate::Coordinate;
use crate::base::identity::Identity;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Incarnation, SeqNo, Slot};
use crate::state::ctx::{Ctx, Piggyback, To};
use crate::state::members::Member;
use crate::state::timer::Timer;
use crate::swim::pings::{nack_delay, ping, source};
use crate::swim::rules::Rules;
use crate::swim::shared::Shared;
use crate::swim::verdict::RefusedProbe;
use crate::wire::{Accused, Ack, IndirectPing, Message};

/// The prober: at most one probe runs at a time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Probe {
    /// `true` if a tick arrived while a probe was running (D-07).
    pending: bool,
    /// `true` if the last probe was out of turn. The next one is then in turn, so that many
    /// suspects do not block all other probes.
    was_extra: bool,
    run: Option<Run>,
    /// Number of probes that were in turn. It wraps.
    turns: u8,
}

/// While many members seem to be invented, only one in this number of probes may go to an unproven
/// member.
const UNPROVEN_SHARE: u8 = 4;

/// One running probe. The target's data is a copy from the start of the probe.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Run {
    slot: Slot,
    identity: Arc<Identity>,
    incarnation: Incarnation,
    seq: SeqNo,
    sent_at: Time,
    deadline: Time,
    stage: Stage,

    stream: Option<StreamId>,
    stream_acked: bool,
    /// `true` if the target's host refused the stream ping: nothing listens on the port.
    refused: bool,
}

impl Run {
    /// Returns the probe as evidence that the target's process is gone, or `None` if it is none.
    fn refusal(&self, ctx: &Ctx<'_>, rules: &Rules) -> Option<RefusedProbe> {
        let grace = rules
            .suspects()
            .refused_grace(ctx, rules.stopping(), self.slot)?;
        let is_corroborated =
            matches!(self.stage, Stage::Indirect { asked, nacks, .. } if asked == 0 || nacks > 0);
        self.refused.then_some(RefusedProbe {
            seq: self.seq,
            sent_at: self.sent_at,
            is_corroborated,
            grace,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Stage {
    Direct,
    Indirect {
        asked: u32,
        nacks_expected: u32,
        nacks: u32,
    },
}

impl Probe {
    /// Returns `true` if a probe is running.
    pub(super) const fn is_running(&self) -> bool {
        self.run.is_some()
    }

    pub(super) fn on_stream_ack(&mut self, seq: SeqNo) {
        if let Some(run) = self.run.as_mut().filter(|run| run.seq == seq) {
            run.stream_acked = true;
        }
    }

    pub(super) fn on_tick(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, rules: &mut Rules) {
        if ctx.table.probe_order.count() == 0 {
            return;
        }
        ctx.arm(Timer::ProbeTick, shared.next_probe(ctx));
        shared.learn_from_roll_call(ctx);
        if self.run.is_some() {
            self.pending = true;
        } else {
            self.begin_probe(ctx, shared, rules);
        }
    }

    /// Probes the next member in the probe order, or a suspect that is due out of turn. Gives up
    /// after a full pass without a live member.
    fn begin_probe(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, rules: &mut Rules) {
        let extra = if self.was_extra {
            None
        } else {
            rules.due_again(ctx)
        };
        self.was_extra = extra.is_some();
        if let Some(slot) = extra {
            return self.ping(ctx, shared, rules, slot);
        }
        self.turns = self.turns.wrapping_add(1);
        // Invented members would otherwise get most probes, and real failures would go unnoticed.
        let passes_over =
            ctx.table.proofs.distrusts_unproven() && !self.turns.is_multiple_of(UNPROVEN_SHARE);
        let mut passed_over = 0;
        let mut wrapped = false;
        for _ in 0..=ctx.table.probe_order.count().saturating_mul(2) {
            let Some(slot) = ctx.table.probe_order.advance() else {
                if wrapped {
                    return;
                }
                // The rest of the old pass had no live member, so a whole new one is searched.
                wrapped = true;
                let before = ctx.now.earlier(ctx.config.swim.gossip_to_dead);
                ctx.table.end_probe_pass(before, ctx.now, ctx.rng);
                continue;
            };
            let Some(member) = ctx.table.find(slot).filter(|member| member.is_live()) else {
                continue;
            };
            if !passes_over || member.is_proven || passed_over == limits::PASSED_OVER_MAX {
                return self.ping(ctx, shared, rules, slot);
            }
            passed_over += 1;
        }
    }

    fn ping(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, rules: &Rules, slot: Slot) {
        let seq = shared.pings.new_seq(ctx);
        let Some(member) = ctx.table.entry(slot) else {
            return;
        };
        let is_suspect = member.is_suspect();
        let suspicion = (is_suspect && ctx.config.swim.lifeguard.buddy)
            .then(|| Message::Suspect(member.accused_by(&ctx.config.name)));
        let (identity, incarnation) = (Arc::clone(&member.identity), member.incarnation);
        let swim = &ctx.config.swim;
        let timeout = if swim.lifeguard.scale_timeout {
            shared.awareness.scale(swim.probe_timeout)
        } else {
            swim.probe_timeout
        };
        let deadline = ctx.now + shared.awareness.scale(swim.probe_interval);
        let Some(to) = ctx.to_slot(slot) else { return };
        if shared.awareness.score() > 0 {
            ctx.measure(Measurement::DegradedProbe);
        }
        let ping = Message::Ping(ping(ctx, seq, &identity.name));
        ctx.arm_in(Timer::ProbeTimeout, timeout);
        ctx.arm(Timer::ProbeDeadline, deadline);
        if let Some(suspicion) = suspicion.or_else(|| rules.stopping().announcement(ctx, slot)) {
            // The agent there may have been replaced by one that does not understand the native
            // encoding.
            let to = To {
                encoding: ctx.opening(),
                ..to
            };
            ctx.send(Activity::Probe, to, &[ping, suspicion]);
        } else {
            ctx.send_packet(Activity::Probe, to, &[ping], Piggyback::Counted);
        }
        let stage = Stage::Direct;
        self.run = Some(Run {
            slot,
            identity,
            incarnation,
            seq,
            sent_at: ctx.now,
            deadline,
            stage,

            stream: None,
            stream_acked: false,
            refused: false,
        });
    }

    /// Handles a local send error of the ping. Helpers are asked at once, because no ack can
    /// arrive.
    pub(super) fn on_send_failed(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        to: SocketAddr,
    ) {
        if self
            .run
            .as_ref()
            .is_some_and(|run| run.identity.addr.socket_addr() == to)
        {
            self.ask_relays(ctx, shared);
        }
    }

    /// Lets other members and a stream try, because the direct ping was not answered.
    pub(super) fn ask_relays(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        let has_silent_unproven = ctx.table.proofs.has_silent_unproven();
        let Some(run) = self.run.as_mut().filter(|run| run.stage == Stage::Direct) else {
            return;
        };
        ctx.timers.disarm(Timer::ProbeTimeout);
        ctx.log(Log::PingFailed(run.identity.name.clone()));
        shared.pings.count_probe(ctx, run.slot, false);
        let (target, seq, deadline) = (run.slot, run.seq, run.deadline);
        let (name, addr) = (run.identity.name.clone(), run.identity.addr);
        let wanted = ctx.config.swim.indirect_checks as usize;
        let is_proven = ctx
            .table
            .find(target)
            .is_some_and(|member| member.is_proven);
        // Prefer proven helpers: invented members send no nacks, and missing nacks raise this
        // node's health score.
        let is_proven_helper = |member: &&Member| member.is_proven && *member.name() != name;
        let only_proven = has_silent_unproven
            || ctx
                .table
                .live_others()
                .filter(is_proven_helper)
                .take(wanted)
                .count()
                == wanted;
        let helpers = shared.relays.draw(ctx, target, wanted, only_proven);
        let (mut asked, mut nacks_expected) = (0_u32, 0_u32);
        for helper in helpers {
            let Some(to) = ctx.to_slot(helper) else {
                continue;
            };
            asked = asked.saturating_add(1);
            let versions = ctx
                .table
                .find(helper)
                .map(|member| member.identity.versions);
            let nack = versions.is_some_and(|versions| versions.protocol_max() >= 4);
            if nack && nack_in_time(&ctx.config.swim, ctx.now, deadline) {
                nacks_expected = nacks_expected.saturating_add(1);
            }
            ctx.trace(|| Log::HelperAsked(to.addr, name.clone()));
            let ask = IndirectPing {
                seq,
                node: name.clone(),
                target: addr,
                nack,
                source: source(ctx),
            };
            ctx.send_packet(
                Activity::Probe,
                to,
                &[Message::IndirectPing(ask)],
                Piggyback::Counted,
            );
        }
        let stream_ping = ctx.config.swim.stream_ping && run.identity.versions.protocol_max() >= 3;

        run.stage = Stage::Indirect {
            asked,
            nacks_expected,
            nacks: 0,
        };
        if stream_ping {
            let ping = ping(ctx, seq, &name);
            run.stream = shared
                .streams
                .open_ping(ctx, addr.socket_addr(), ping, deadline);
        }
        if !is_proven {
            shared.verify_members(ctx);
        }
    }

    pub(super) fn on_ack(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        rules: &mut Rules,
        from: SocketAddr,
        Ack { seq, coordinate }: Ack,
    ) {
        if let Some(run) = self.run.as_ref().filter(|run| run.seq == seq) {
            // A helper forwards an ack without its coordinate.
            if run.stage == Stage::Direct || coordinate.is_some() {
                shared.pings.count_probe(ctx, run.slot, true);
            }
            // Only the direct ping measures a round trip (protocol.md 2.14).
            if let Some(other) =
                coordinate.filter(|_| run.stage == Stage::Direct && ctx.config.serf.coordinates)
            {
                update_coordinate(ctx, run, &other);
            }
            let time = ctx.now.since(run.sent_at);
            ctx.trace(|| Log::PingAnswered(run.identity.name.clone(), time));
            shared.relays.learn(ctx, run.slot, from);
            shared.learn_from_probe(ctx, run.slot, true);
            shared.awareness.judge(ctx, -1);
            self.end_probe(ctx, shared, rules);
        } else if !rules.on_ack(ctx, shared, Some(from), seq) {
            shared.pings.forward_ack(ctx, seq);
        }
    }

    pub(super) fn on_nack(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        rules: &mut Rules,
        seq: SeqNo,
    ) {
        let Some(run) = self.run.as_mut().filter(|run| run.seq == seq) else {
            return rules.on_late_nack(shared, seq);
        };
        if let Stage::Indirect { nacks, .. } = &mut run.stage {
            *nacks = nacks.saturating_add(1);
        }
        self.end_refused(ctx, shared, rules);
    }

    /// Handles a stream ping that the target's host refused. A process that is merely slow does not
    /// cause that.
    pub(super) fn on_stream_refused(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        rules: &mut Rules,
        seq: SeqNo,
    ) {
        if let Some(run) = self.run.as_mut().filter(|run| run.seq == seq) {
            run.refused = true;
            self.end_refused(ctx, shared, rules);
        }
    }

    /// Ends a refused probe early once every helper has reported that it got no answer either.
    fn end_refused(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, rules: &mut Rules) {
        let is_over = self.run.as_ref().is_some_and(|run| {
            let all_nacked =
                matches!(run.stage, Stage::Indirect { asked, nacks, .. } if nacks >= asked);
            all_nacked && run.refusal(ctx, rules).is_some()
        });
        if is_over {
            self.on_deadline(ctx, shared, rules);
        }
    }

    pub(super) fn on_deadline(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        rules: &mut Rules,
    ) {
        let Some(run) = self.run.clone() else {
            return;
        };
        shared.same_address.on_silence(ctx, &run.identity);
        if run.stream_acked {
            ctx.log(Log::TcpOnly(run.identity.name.clone()));
            shared.awareness.judge(ctx, -1);
            if shared.pings.has_only_streams(ctx) {
                shared.schedule.replace_gossip(ctx);
            }
            // The agent there may have been replaced by one that does not understand the native
            // encoding and lists no members. This ping makes it contact this node.
            if ctx.active_encoding() != ctx.opening() {
                let to = To::new(run.identity.addr.socket_addr(), ctx.opening());
                let seq = shared.pings.new_seq(ctx);
                let ping = ping(ctx, seq, &run.identity.name);
                ctx.send(Activity::Probe, to, &[Message::Ping(ping)]);
            }
        } else {
            // A helper that does not even send its nack shows a fault near this node.
            let delta = match run.stage {
                Stage::Indirect {
                    nacks_expected: expected @ 1..,
                    nacks,
                    ..
                } => i32::try_from(expected.saturating_sub(nacks)).unwrap_or(i32::MAX),
                Stage::Indirect { .. } | Stage::Direct => 1,
            };
            shared.awareness.judge(ctx, delta);
            shared.learn_from_probe(ctx, run.slot, false);
            let from = ctx.config.name.clone();
            let accused = Accused {
                node: run.identity.name.clone(),
                incarnation: run.incarnation,
                from,
            };
            rules.on_failed_probe(ctx, shared, run.slot, accused, run.refusal(ctx, rules));
        }
        self.end_probe(ctx, shared, rules);
    }

    fn end_probe(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared, rules: &mut Rules) {
        let Some(run) = self.run.take() else {
            return;
        };
        ctx.measure(Measurement::Probe(ctx.now.since(run.sent_at)));
        ctx.timers.disarm(Timer::ProbeTimeout);
        ctx.timers.disarm(Timer::ProbeDeadline);
        if let Some(stream) = run.stream {
            shared.streams.abort(ctx, stream);
        }
        if core::mem::take(&mut self.pending) {
            self.begin_probe(ctx, shared, rules);
        }
    }
}

/// Returns `true` if a nack is expected from a helper that is asked now. Upstream expects all
/// nacks, even late ones (U-01).
fn nack_in_time(swim: &SwimConfig, now: Time, deadline: Time) -> bool {
    match swim.lifeguard.nacks {
        NackTiming::Fitted { .. } => now + nack_delay(swim) < deadline,
        NackTiming::OfTimeout { .. } => true,
    }
}

/// Moves this node's coordinate by the round trip of a probe to the member at `other`.
fn update_coordinate(ctx: &mut Ctx<'_>, run: &Run, other: &Coordinate) {
    let (before, rtt) = (*ctx.coordinates.own(), ctx.now.since(run.sent_at));
    if let Err(why) = ctx.coordinates.update(ctx.rng, run.slot, other, rtt) {
        let name = run.identity.name.clone();
        ctx.measure(Measurement::CoordinateRejected);
        return ctx.log(Log::CoordinateRejected(name, alloc::format!("{why}")));
    }
    let distance = before.distance(ctx.coordinates.own());
    ctx.measure(Measurement::CoordinateMoved(distance));
}
