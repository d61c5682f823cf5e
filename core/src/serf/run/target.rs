//! The asker's handshake with one member of a run, from the offer to the result.
//!
//! ```text
//!           not started                  |      started
//! Offered -> (Queued) -> (Identifying) --|-> Confirmed -> (Fetching) -> (Restarting)
//!    '-----> Legacy ---------------------|-> Queried
//! ```
//!
//! Phases in parentheses may be skipped. Answers of the member advance the phase. Between answers,
//! [`Target::poll`] repeats the message of the phase until `give_up.rs` ends the wait.
//!
//! Invariants:
//! - At most one nonce is confirmed. After that, messages with any other nonce are ignored.
//! - No member is allowed to start while the run is paused.
//! - `unreachable` promises that the handlers never start. After the confirmation, a member can get
//!   that status in only one way: it answers that it is leaving and has not started them.
//! - The wait in the member's queue, the handler and the restart each have their own deadline.
//! - Delays of this node (a stall, a paused run, its queue of transfers, an uplink that its transfers
//!   fill) are not charged to the member.

use alloc::boxed::Box;
use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::env::{Env, Payload};
use super::give_up::{Decision, NO_CONNECTION, NO_OUTPUT, NO_PAYLOAD, NO_RESTART_SUPPORT, Wait};
use super::message::{Message, Nonce, QueryIds, leaving};
use super::patience;
use super::restart::{self, ProcessAnswer, Restart};
use crate::api::config::SwimConfig;
use crate::api::run::{RunResult, RunStatus, RunUpdate};
use crate::base::limits;
use crate::base::time::Time;
use crate::serf::transport::transfers::{Job, Transfer};
use crate::state::round_trips::{LOCAL, with_margin};
use crate::wire::{Query, QueryResponse};

/// Polls per probe interval while an answer is missing. At 20 percent packet loss, the asker then
/// gives up on fewer than one in ten million healthy members.
const POLLS: u32 = 4;
/// Attempts to send a payload or to fetch an output over TCP.
const TRANSFER_ATTEMPTS: u8 = 3;

/// The effect of an input on the run.
#[must_use]
pub(super) enum Step {
    Continue,
    /// The status is known, and only the output is missing.
    Settle(RunStatus),
    Finish(RunResult),
    /// The member has left before its start.
    Left,
}

/// What the asker knows about the handlers of a member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Progress {
    NotStarted,
    /// Their end is unknown. By this time they have timed out and are killed.
    MayRunUntil(Time),
    Ended,
}

/// A member that has had its offer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Target {
    phase: Phase,
    /// The end of the current wait: for the start, for the handlers, or for the member's return
    /// from a restart.
    deadline: Time,
    progress: Progress,
    /// The time of the next poll.
    pub(super) due: Time,
    /// The time since the last answer, as of the next poll. It adds up the scheduled delays between
    /// polls instead of reading the clock, so that a stall of this node does not count.
    silence: Duration,
    /// The number of offers sent in datagrams.
    offers: u8,
    offered_at: Time,
    /// The round trip before any stream to the member. Its first answer sets it.
    idle_round_trip: Option<Duration>,
    /// Set while a transfer to the member is queued or open.
    pub(super) is_in_transfer: bool,
    /// The number of transfers requested since the last [`Self::reset_to`].
    transfers: u8,
    /// The handler that the run waits for, if the member has named one.
    blocker: Option<String>,
    /// Set once the member's process is known, if the run waits for restarts.
    restart: Option<Box<Restart>>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Phase {
    Offered,
    /// The run waits behind other handlers of the member.
    Queued,
    /// The member has acked the offer, so it is a legacy agent. Its plain query waits for a stream.
    Legacy,
    /// The plain query was sent at this time.
    Queried(Time),
    /// The member is ready, and was asked for the id of its process.
    Identifying(Nonce),
    /// The confirmation was sent, so the handlers may be running.
    Confirmed(Nonce),
    /// The result has arrived without its output.
    Fetching(Nonce, RunResult),
    /// The handlers have ended or the member has lost the run, and a new process is expected.
    Restarting,
}

fn unreachable(reason: &str) -> Step {
    Step::Finish(RunResult::new(RunStatus::Unreachable, reason))
}

fn unknown(reason: &str) -> Step {
    Step::Finish(RunResult::new(RunStatus::Unknown, reason))
}

impl Target {
    pub(super) fn new(now: Time, timeout: Duration) -> Self {
        Self {
            phase: Phase::Offered,
            deadline: now + timeout,
            progress: Progress::NotStarted,
            due: now,
            silence: Duration::ZERO,
            offers: 0,
            offered_at: now,
            idle_round_trip: None,
            is_in_transfer: false,
            transfers: 0,
            blocker: None,
            restart: None,
        }
    }

    /// Returns `true` once the confirmation or the plain query was sent, even if it has not
    /// arrived.
    pub(super) const fn has_started(&self) -> bool {
        !(self.is_offered() || matches!(self.phase, Phase::Legacy))
    }

    pub(super) const fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns `true` in the phases that lead up to a confirmation.
    const fn is_offered(&self) -> bool {
        matches!(
            self.phase,
            Phase::Offered | Phase::Queued | Phase::Identifying(_)
        )
    }

    fn is_confirmed(&self, nonce: Nonce) -> bool {
        matches!(self.phase, Phase::Confirmed(it) | Phase::Fetching(it, _) if it == nonce)
    }

    /// If the poll is overdue by more than a probe interval, assumes that this node was stalled,
    /// and extends the deadline by the lost time.
    pub(super) fn discount_stall(&mut self, now: Time, config: &SwimConfig) {
        let stall = now.since(self.due);
        if stall > config.probe_interval {
            self.deadline = self.deadline + stall;
            self.due = now;
        }
    }

    /// Schedules the next poll, at the deadline at the latest.
    fn poll_after(&mut self, now: Time, delay: Duration) -> Step {
        self.due = (now + delay).max(now.next());
        if now < self.deadline {
            self.due = self.due.min(self.deadline);
        }
        self.silence = self.silence.saturating_add(self.due.since(now));
        Step::Continue
    }

    /// Schedules the next poll of a member that has just answered.
    fn heard(&mut self, now: Time, config: &SwimConfig) -> Step {
        self.silence = Duration::ZERO;
        self.poll_after(now, config.probe_interval)
    }

    fn reset_to(&mut self, phase: Phase) {
        self.phase = phase;
        self.silence = Duration::ZERO;
        self.transfers = 0;
    }

    /// Enters a phase, and sends its first message.
    fn enter(&mut self, env: &mut Env<'_, '_, '_>, phase: Phase) -> Step {
        self.reset_to(phase);
        self.poll(env)
    }

    /// Takes the round trip from the first answer, unless pings have found a shorter one. The offer may
    /// have been lost, or have waited behind the payloads of other members.
    fn measure_first_answer(&mut self, env: &Env<'_, '_, '_>) {
        self.idle_round_trip.get_or_insert_with(|| {
            let answered = env.ctx.now.since(self.offered_at);
            let slot = env.ctx.table.slot(env.name);
            let pinged = slot.and_then(|it| env.ctx.round_trips.longer_sample(it));
            // A member that used to be local may have moved.
            pinged
                .filter(|&it| it >= LOCAL)
                .map_or(answered, |it| it.min(answered))
        });
    }

    pub(super) fn on_message(&mut self, env: &mut Env<'_, '_, '_>, message: Message) -> Step {
        self.measure_first_answer(env);
        let is_offered = self.is_offered();
        match message {
            Message::Queued if is_offered => self.phase = Phase::Queued,
            Message::Behind(handler) if is_offered => self.blocker = Some(handler),
            Message::NeedsPayload if is_offered => {
                if !self.request_transfer(env, 0) {
                    return unreachable(NO_PAYLOAD);
                }
            }
            Message::Declined(result) if is_offered => return declined(env, result),
            Message::Ready(nonce) if is_offered => return self.on_ready(env, nonce),
            Message::Running(nonce) if self.is_confirmed(nonce) => {
                self.on_running(env);
                // Allow extra time past the deadline before giving up, because the confirmation may
                // have arrived late, and the handler may ignore SIGTERM.
                let limit =
                    self.deadline + patience(&env.ctx.config.swim) + limits::HANDLER_KILL_DELAY;
                if env.ctx.now >= limit && matches!(self.phase, Phase::Confirmed(_)) {
                    return unknown("still running after the timeout");
                }
            }
            Message::Lost(nonce) if self.is_confirmed(nonce) => {
                return self.lose(env, "the agent restarted, or gave up waiting for this one");
            }
            Message::Ended {
                nonce,
                result,
                missing_bytes,
            } if self.is_confirmed(nonce) => {
                return self.on_end(env, nonce, result, missing_bytes);
            }
            // A message for another phase or nonce does not count as an answer.
            Message::Offer { .. }
            | Message::Confirm { .. }
            | Message::Fetch(_)
            | Message::Release
            | Message::NeedsPayload
            | Message::Queued
            | Message::Behind(_)
            | Message::Declined(_)
            | Message::Ready(_)
            | Message::Running(_)
            | Message::Lost(_)
            | Message::Ended { .. } => return Step::Continue,
        }
        self.heard(env.ctx.now, &env.ctx.config.swim)
    }

    /// Records that the handlers have started, at the latest now.
    fn on_running(&mut self, env: &Env<'_, '_, '_>) {
        if let Progress::MayRunUntil(end) = &mut self.progress {
            *end = (*end).min(env.ctx.now + env.shared.run.timeout + limits::HANDLER_KILL_DELAY);
        }
    }

    fn on_ready(&mut self, env: &mut Env<'_, '_, '_>, nonce: Nonce) -> Step {
        if env.shared.run.wait_for_restart.is_none() {
            return self.confirm(env, nonce);
        }
        // Ignore a duplicate `Ready`. Entering the phase again would reset `silence`, although the
        // member has still not sent its process id.
        if matches!(self.phase, Phase::Identifying(it) if it == nonce) {
            return Step::Continue;
        }
        self.enter(env, Phase::Identifying(nonce))
    }

    /// Lets the member start, unless the run is paused or the member has left. [`Self::poll`]
    /// handles those two cases.
    fn confirm(&mut self, env: &mut Env<'_, '_, '_>, nonce: Nonce) -> Step {
        if env.shared.is_paused || env.has_left() {
            return self.poll(env);
        }
        // The member's timeout begins when a confirmation arrives, which it awaits for `patience`.
        let margin = patience(&env.ctx.config.swim).saturating_add(limits::HANDLER_KILL_DELAY);
        self.start(env, margin);
        self.enter(env, Phase::Confirmed(nonce))
    }

    /// Begins the handlers' timeout, which they may outlast by `margin`, and reports the start to
    /// the program.
    fn start(&mut self, env: &mut Env<'_, '_, '_>, margin: Duration) {
        self.deadline = env.ctx.now + env.shared.run.timeout;
        self.progress = Progress::MayRunUntil(self.deadline + margin);
        env.update(RunUpdate::Started(env.name.clone()));
    }

    /// Handles the id of the member's process.
    pub(super) fn on_process(&mut self, env: &mut Env<'_, '_, '_>, answer: &ProcessAnswer) -> Step {
        let now = env.ctx.now;
        if let Phase::Identifying(nonce) = self.phase {
            self.restart = Some(Box::new(Restart::new(now, &env.shared.run, answer)));
            return self.confirm(env, nonce);
        }
        self.watch_for_announced_end(env);
        let (Phase::Restarting, Some(restart)) = (&self.phase, &mut self.restart) else {
            return Step::Continue;
        };
        // Count the process id only if the member is listed as alive, because a restart is not
        // complete until the member is back in the cluster.
        if env.absence().is_none() {
            let was_interrupted = restart.is_interrupted();
            let result = restart.on_answer(now, answer);
            if restart.busy_until().is_none() {
                self.progress = Progress::Ended;
            }
            if let Some(result) = result {
                return Step::Finish(result);
            }
            if restart.is_interrupted() && !was_interrupted {
                env.update(RunUpdate::Interrupted(env.name.clone()));
            }
            if restart.has_returned() {
                self.deadline = now + env.shared.run.wait_for_restart.unwrap_or_default();
            }
        }
        // Poll exactly at the end of the pause, so that the next member does not start late.
        let interval = env.ctx.config.swim.probe_interval;
        let end = restart.end().filter(|&end| end > now);
        self.silence = Duration::ZERO;
        self.poll_after(
            now,
            end.map_or(interval, |end| end.since(now).min(interval)),
        )
    }

    /// Passes the member's last leave or announced stop on to the wait for its restart. Each poll
    /// does so, because the evidence has only the latest ones of all members.
    fn watch_for_announced_end(&mut self, env: &Env<'_, '_, '_>) {
        if let Some(restart) = &mut self.restart
            && let Some(at) = env.ctx.evidence.announced_end(env.name)
        {
            restart.on_announced_end(at);
        }
    }

    /// Handles the result of the handlers, and fetches the output if that was left out.
    fn on_end(
        &mut self,
        env: &mut Env<'_, '_, '_>,
        nonce: Nonce,
        mut result: RunResult,
        missing_bytes: usize,
    ) -> Step {
        // During the fetch, the member answers every poll with another copy of the result. Only the
        // first copy arrives in the phase `Confirmed`.
        let is_first = matches!(self.phase, Phase::Confirmed(_));
        // If the result is `leaving()`, the member began to leave before the confirmation arrived,
        // and has not started the handlers.
        if is_first && result == leaving() {
            return Step::Left;
        }
        result.limit();
        result.deny_non_start();
        if result.has_ended() {
            self.progress = Progress::Ended;
        }
        // Skip the fetch if no output is missing, or if the run is abandoned and nobody would read
        // the output.
        if missing_bytes == 0 || env.shared.request.is_none() {
            return self.conclude(env, result);
        }
        if !self.request_transfer(env, missing_bytes) {
            result.lose_output(NO_OUTPUT);
            return self.conclude(env, result);
        }
        self.phase = Phase::Fetching(nonce, result.summary());
        let step = self.heard(env.ctx.now, &env.ctx.config.swim);
        // If the member has yet to restart, its final status is not known. It then keeps its place
        // in the batch, so do not return `Step::Settle`.
        let keeps_place = self.restart.is_some() && restart::may_follow(&result);
        if is_first && !keeps_place {
            let update = RunUpdate::Fetching(env.name.clone(), result.summary());
            env.update(update);
            return Step::Settle(result.status);
        }
        step
    }

    /// Handles a confirmed member whose result or output will never arrive.
    fn lose(&mut self, env: &mut Env<'_, '_, '_>, why: &str) -> Step {
        if let Phase::Fetching(_, result) = &self.phase {
            let mut result = result.clone();
            result.lose_output(why);
            return self.conclude(env, result);
        }
        // A restart may have ended the old process before it could send a result. So if the run
        // expects a restart, wait for the new process.
        let (Some(restart), Progress::MayRunUntil(end)) = (&mut self.restart, self.progress) else {
            return unknown(why);
        };
        restart.begin_without_result(env.ctx.now, end);
        self.await_restart(env)
    }

    /// Finishes with the result of the handlers, unless a restart has to follow.
    fn conclude(&mut self, env: &mut Env<'_, '_, '_>, mut result: RunResult) -> Step {
        let restart = self.restart.as_mut();
        let Some(restart) = restart.filter(|_| restart::may_follow(&result)) else {
            return Step::Finish(result);
        };
        let bytes = env.shared.kept_bytes.saturating_add(result.bytes());
        if bytes <= limits::RUN_OUTPUTS_KEPT_BYTES_MAX {
            env.shared.kept_bytes = bytes;
        } else {
            result.lose_output("too many members were restarting");
        }
        // The program also keeps the result in memory during the restart. Pass it the copy to which
        // the size limit above was applied.
        env.update(RunUpdate::Restarting(env.name.clone(), result.clone()));
        restart.begin_after(env.ctx.now, result, env.has_left());
        self.await_restart(env)
    }

    /// Begins to poll for a new process.
    fn await_restart(&mut self, env: &mut Env<'_, '_, '_>) -> Step {
        self.deadline = env.ctx.now + env.shared.run.wait_for_restart.unwrap_or_default();
        self.enter(env, Phase::Restarting)
    }

    /// Lets the member forget the run.
    pub(super) fn release(self, env: &mut Env<'_, '_, '_>) {
        if let Some(restart) = &self.restart {
            env.shared.kept_bytes = env.shared.kept_bytes.saturating_sub(restart.bytes());
        }
        env.ask(Message::Release);
    }

    /// Handles a legacy agent's ack of an offer, or its response to the plain query.
    pub(super) fn on_response(
        &mut self,
        env: &mut Env<'_, '_, '_>,
        response: QueryResponse,
    ) -> Step {
        if response.ack && self.is_offered() {
            // Cap the acked time at our clock. A genuine ack repeats the Lamport time of our offer,
            // which is never ahead of our clock.
            let acked = response.ltime.min(env.net.clock());
            env.shared.ltime = env.shared.ltime.max(Some(acked));
            env.net.witness(env.ctx, response.ltime);
            // A legacy agent reports no process id, so its restart cannot be detected.
            if env.shared.run.wait_for_restart.is_some() {
                return unreachable(NO_RESTART_SUPPORT);
            }
            self.measure_first_answer(env);
            return self.enter(env, Phase::Legacy);
        }
        if response.ack {
            return Step::Continue;
        }
        let Phase::Queried(sent) = self.phase else {
            return Step::Continue;
        };
        self.progress = Progress::Ended;
        let mut result = RunResult::new(RunStatus::Ok, "");
        result.stdout = response.payload.into();
        result.duration = env.ctx.now.since(sent);
        result.limit();
        Step::Finish(result)
    }

    /// Repeats the message of the current phase, or gives up on the member.
    pub(super) fn poll(&mut self, env: &mut Env<'_, '_, '_>) -> Step {
        let now = env.ctx.now;
        let interval = env.ctx.config.swim.probe_interval;
        if !self.has_started() && env.has_left() {
            return Step::Left;
        }
        if !self.has_started() && env.shared.is_paused {
            // Send nothing, so that the offer expires and stops blocking the member's other
            // handlers. The handshake starts over with a full timeout when the run resumes.
            self.reset_to(Phase::Offered);
            self.deadline = now + interval + env.shared.run.timeout;
            return self.poll_after(now, interval / POLLS);
        }
        self.watch_for_announced_end(env);
        // On a narrow link, polls and answers wait behind this node's transfers, or are dropped.
        if let Some(at) = env.net.last_delay()
            && env.absence().is_none()
        {
            self.silence = self.silence.min(now.since(at));
            // A transfer that could not connect through that queue has to wait for its turn again.
            if self.is_in_transfer
                && matches!(
                    self.phase,
                    Phase::Offered | Phase::Legacy | Phase::Fetching(..)
                )
            {
                self.deadline = self.deadline.max(at + env.shared.run.timeout);
            }
        }
        match self.wait(env).decide(&self.phase) {
            Decision::KeepWaiting => (),
            Decision::ResetSilence => self.silence = Duration::ZERO,
            Decision::LoseOutput(why) => return self.lose(env, why),
            Decision::Finish(result) => return Step::Finish(result),
        }
        match self.phase {
            Phase::Offered | Phase::Queued => self.send_offer(env),
            Phase::Identifying(_) | Phase::Restarting if env.is_local() => {
                // This node only ever sees its old process, which has inherited nothing of the run.
                let answer = ProcessAnswer::only_id(env.net.process());
                return self.on_process(env, &answer);
            }
            Phase::Identifying(_) | Phase::Restarting => {
                env.net.ask_process(env.ctx, env.name, env.shared.id);
            }
            Phase::Confirmed(nonce) | Phase::Fetching(nonce, _) => {
                env.send_confirmation(nonce);
            }
            Phase::Legacy => {
                if !self.request_transfer(env, 0) {
                    return unreachable(NO_CONNECTION);
                }
            }
            // Never repeat a plain query. It has no nonce, so a repetition could start the handlers
            // twice.
            Phase::Queried(_) => (),
        }
        self.poll_after(now, self.poll_interval(env))
    }

    /// Returns how long to wait for the answer to a poll.
    fn poll_interval(&self, env: &Env<'_, '_, '_>) -> Duration {
        let interval = env.ctx.config.swim.probe_interval;
        let patience = patience(&env.ctx.config.swim);
        // If the member has been silent for too long to blame packet loss, poll it less often. It
        // may be rebooting, which takes minutes.
        if self.silence >= patience {
            return interval;
        }
        // Wait for the round trip only in the first half of the patience. The second half needs all its
        // polls, or packet loss would make the asker give up on distant members.
        let first_half = (patience / 2).saturating_sub(self.silence);
        let round_trip = with_margin(env.ctx.round_trip_to(env.name));
        round_trip.min(first_half).max(interval / POLLS)
    }

    /// Collects the facts from which `give_up.rs` decides.
    fn wait<'a>(&'a self, env: &'a Env<'_, '_, '_>) -> Wait<'a> {
        Wait {
            run: &env.shared.run,
            now: env.ctx.now,
            deadline: self.deadline,
            silence: self.silence,
            patience: patience(&env.ctx.config.swim),
            absence: env.absence(),
            is_in_transfer: self.is_in_transfer,
            transfers: self.transfers,
            blocker: self.blocker.as_deref(),
            restart: self.restart.as_deref(),
            has_exited: env.has_exited(),
            outage: env.outage(),
        }
    }

    fn send_offer(&mut self, env: &mut Env<'_, '_, '_>) {
        if env.is_local() {
            env.ask(env.offer(Payload::Included));
            return;
        }
        self.offers = self.offers.wrapping_add(1);
        // Only the first offer reuses the run's shared Lamport time. A legacy agent that has just
        // restarted may reject that time as too old, so repeated offers use the current time.
        let ltime = if self.offers == 1 {
            env.shared.ltime
        } else {
            None
        };
        let key = env.key(ltime, QueryIds::of(env.shared.id).offer(self.offers));
        let carrier = env.offer_for_datagram(key);
        env.net.send(env.ctx, env.name, carrier);
    }

    /// Queues a transfer unless one is queued or open. `bytes` is the expected size of the answer.
    /// Returns `false` once [`TRANSFER_ATTEMPTS`] are exceeded.
    fn request_transfer(&mut self, env: &mut Env<'_, '_, '_>, bytes: usize) -> bool {
        if !self.is_in_transfer {
            self.is_in_transfer = true;
            let job = Job::Run(env.shared.id);
            let mut transfer = Transfer::new(job, env.name.clone(), bytes, self.transfers);
            transfer.idle_round_trip = self.idle_round_trip.unwrap_or_default();
            env.net.queue_transfer(transfer);
            self.transfers = self.transfers.saturating_add(1);
        }
        self.transfers <= TRANSFER_ATTEMPTS
    }

    /// Returns the message for a stream that has just connected, if the phase still needs one.
    pub(super) fn transfer_request(&mut self, env: &mut Env<'_, '_, '_>) -> Option<Query> {
        let ids = QueryIds::of(env.shared.id);
        match self.phase {
            Phase::Offered | Phase::Queued => {
                // Restart the timeout, because the member can queue the run only once it has the
                // payload.
                self.deadline = env.ctx.now + env.shared.run.timeout;
                let key = env.key(env.shared.ltime, ids.offer(0));
                Some(env.carrier(key, env.offer(Payload::Included)))
            }
            // Send the plain query on a stream, which delivers it at most once. Datagrams can be
            // lost, and would have to be repeated. An agent that restarted between two copies could
            // then run the handlers twice.
            Phase::Legacy if !env.shared.is_paused => {
                self.phase = Phase::Queried(env.ctx.now);
                self.silence = Duration::ZERO;
                let key = env.key(env.shared.ltime, ids.plain_query());
                env.shared.ltime = Some(key.ltime);
                env.net.witness(env.ctx, key.ltime);
                self.start(env, Duration::ZERO);
                Some(env.plain_query(key))
            }
            Phase::Fetching(nonce, _) => Some(env.net.carrier(
                env.ctx,
                env.shared.id,
                Message::Fetch(nonce),
            )),
            Phase::Legacy
            | Phase::Queried(_)
            | Phase::Identifying(_)
            | Phase::Confirmed(_)
            | Phase::Restarting => None,
        }
    }
}

/// Returns the step for a member that has declined the offer.
fn declined(env: &Env<'_, '_, '_>, mut result: RunResult) -> Step {
    if result == leaving() || env.has_left() {
        return Step::Left;
    }
    result.limit();
    // Treat every status except `NoHandler` as `Unreachable`. No handler has started, so a status
    // such as `ok` or `failed` cannot be true.
    if result.status != RunStatus::NoHandler {
        result.status = RunStatus::Unreachable;
    }
    Step::Finish(result)
}
