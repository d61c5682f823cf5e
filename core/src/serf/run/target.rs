//! The asker's exchange with one member of a run, from the offer to the result.
//!
//! ```text
//! Offered -> Queued -> (Identifying) -> Confirmed -> (Fetching) -> (Restarting)
//!    '-----> Plain --> Queried          for agents that do not know runs
//! ```
//!
//! Invariants:
//! - One nonce is confirmed, and none while the run is paused. After that, only the process with
//!   that nonce can say that it has not started.
//! - The wait in the member's queue, the handler and the restart each have their own deadline.
//! - Delays of this node (a stall, a pause, its queue of streams) are not charged to the member.

use alloc::string::String;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::asker::Shared;
use super::message::{Message, Tag, leaving};
use super::patience;
use super::restart::{self, Restart};
use super::select::{absence, has_left};
use super::transport::{Transport, fits};
use crate::api::event::QueryKey;
use crate::api::run::{RunResult, RunStatus, RunUpdate};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Name, QueryId};
use crate::state::ctx::Ctx;
use crate::wire::{Query, QueryResponse};

/// Polls per probe interval while an answer is missing. If 20 percent of all packets are lost, fewer
/// than one in ten million healthy members is given up.
const POLLS: u32 = 4;
/// Attempts to send a payload or to fetch an output over TCP.
const TRANSFER_ATTEMPTS: u8 = 3;

const NO_PAYLOAD: &str = "the payload could not be sent over TCP";
const NO_CONNECTION: &str = "it could not be reached over TCP";
const NO_OUTPUT: &str = "it could not be fetched over TCP";
const NO_CONTACT: &str = "contact was lost";
const NO_PLAIN_ANSWER: &str = "no answer to a plain query (Serf or Villein 0.1.0): it has no handler, or that failed, \
                               was slow, or printed nothing or too much";
const TOO_OLD: &str =
    "its agent (HashiCorp's Serf or Villein 0.1.0) is too old for -wait-for-restart";

/// What a [`Target`] may use while it handles one input.
pub(super) struct Env<'a, 'c, 't> {
    pub(super) ctx: &'a mut Ctx<'c>,
    pub(super) net: &'a mut Transport<'t>,
    pub(super) shared: &'a mut Shared,
    pub(super) name: &'a Name,
}

/// The effect of an input on the run.
#[must_use]
pub(super) enum Step {
    Continue,
    /// The outcome is known, and only the output is missing.
    Settle(RunStatus),
    Finish(RunResult),
    /// The member has left before its start.
    Left,
}

/// A member that has had its offer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Target {
    phase: Phase,
    pub(super) deadline: Time,
    /// The time of the next poll.
    pub(super) due: Time,
    /// The sum of the pauses between polls since the last answer.
    silence: Duration,
    offers: u8,
    /// Set while it needs or has a stream.
    pub(super) is_in_transfer: bool,
    transfers: u8,
    /// The handler that the run waits for, if the member has named one.
    blocker: Option<String>,
    /// The id of the process that was confirmed, if it has to restart.
    process: Option<u64>,
}

/// The numbers are the member's nonce.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Phase {
    Offered,
    /// The run waits behind other handlers of the member.
    Queued,
    /// The member has sent an ack, so it does not know runs and gets a plain query.
    Plain,
    /// That query was sent at this time.
    Queried(Time),
    /// The member is ready, and was asked for the id of its process.
    Identifying(u64),
    Confirmed(u64),
    /// The result has arrived without its output.
    Fetching(u64, RunResult),
    Restarting(Restart),
}

fn unreachable(reason: impl Into<String>) -> Step {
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
            due: now,
            silence: Duration::ZERO,
            offers: 0,
            is_in_transfer: false,
            transfers: 0,
            blocker: None,
            process: None,
        }
    }

    pub(super) const fn has_started(&self) -> bool {
        !(self.is_offered() || matches!(self.phase, Phase::Plain))
    }

    const fn is_offered(&self) -> bool {
        matches!(
            self.phase,
            Phase::Offered | Phase::Queued | Phase::Identifying(_)
        )
    }

    const fn is_confirmed(&self, nonce: u64) -> bool {
        matches!(self.phase, Phase::Confirmed(it) | Phase::Fetching(it, _) if it == nonce)
    }

    /// Extends the deadline if this node has missed the time of the poll by far.
    pub(super) fn discount_stall(&mut self, ctx: &Ctx<'_>) {
        let stall = ctx.now.since(self.due);
        if stall > ctx.config.swim.probe_interval {
            (self.deadline, self.due) = (self.deadline + stall, ctx.now);
        }
    }

    /// Schedules the next poll, at the deadline at the latest.
    fn poll_after(&mut self, now: Time, pause: Duration) -> Step {
        self.due = (now + pause).max(now.next());
        if now < self.deadline {
            self.due = self.due.min(self.deadline);
        }
        self.silence = self.silence.saturating_add(self.due.since(now));
        Step::Continue
    }

    /// Schedules the next poll of a member that has just answered.
    fn heard(&mut self, ctx: &Ctx<'_>) -> Step {
        self.silence = Duration::ZERO;
        self.poll_after(ctx.now, ctx.config.swim.probe_interval)
    }

    /// Enters a phase, and sends its first message.
    fn enter(&mut self, env: &mut Env<'_, '_, '_>, phase: Phase) -> Step {
        (self.phase, self.silence, self.transfers) = (phase, Duration::ZERO, 0);
        self.poll(env)
    }

    pub(super) fn on_message(&mut self, env: &mut Env<'_, '_, '_>, message: Message) -> Step {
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
                // The confirmation may have arrived late, and the handler may ignore SIGTERM.
                let limit = self.deadline + patience(env.ctx) + limits::HANDLER_KILL_DELAY;
                if env.ctx.now >= limit && matches!(self.phase, Phase::Confirmed(_)) {
                    return unknown("still running after the timeout");
                }
            }
            Message::Lost(nonce) if self.is_confirmed(nonce) => {
                return self.lose(env, "the agent restarted, or gave up waiting for this one");
            }
            Message::Ended(nonce, result, missing) if self.is_confirmed(nonce) => {
                return self.on_end(env, nonce, result, missing);
            }
            Message::Offer { .. }
            | Message::Confirm(..)
            | Message::Fetch(_)
            | Message::Release
            | Message::NeedsPayload
            | Message::Queued
            | Message::Behind(_)
            | Message::Declined(_)
            | Message::Ready(_)
            | Message::Running(_)
            | Message::Lost(_)
            | Message::Ended(..) => return Step::Continue,
        }
        self.heard(env.ctx)
    }

    fn on_ready(&mut self, env: &mut Env<'_, '_, '_>, nonce: u64) -> Step {
        if env.shared.run.wait_for_restart.is_none() {
            return self.confirm(env, nonce);
        }
        if matches!(self.phase, Phase::Identifying(it) if it == nonce) {
            return Step::Continue;
        }
        self.enter(env, Phase::Identifying(nonce))
    }

    /// Lets the member start, unless the next poll has a reason to hold it back or to give up.
    fn confirm(&mut self, env: &mut Env<'_, '_, '_>, nonce: u64) -> Step {
        if env.shared.is_paused || has_left(env.ctx, env.name) {
            return self.poll(env);
        }
        self.start(env);
        self.enter(env, Phase::Confirmed(nonce))
    }

    fn start(&mut self, env: &mut Env<'_, '_, '_>) {
        self.deadline = env.ctx.now + env.shared.run.timeout;
        env.shared
            .update(env.ctx, RunUpdate::Started(env.name.clone()));
    }

    /// Handles the id of the member's process.
    pub(super) fn on_process(&mut self, env: &mut Env<'_, '_, '_>, process: u64) -> Step {
        if let Phase::Identifying(nonce) = self.phase {
            self.process = Some(process);
            return self.confirm(env, nonce);
        }
        let Phase::Restarting(restart) = &mut self.phase else {
            return Step::Continue;
        };
        let (now, pause) = (env.ctx.now, env.shared.run.pause);
        let is_alive = absence(env.ctx, env.name).is_none();
        match restart.on_answer(now, process, is_alive, pause) {
            Some(result) => Step::Finish(result),
            None => {
                self.deadline = restart.end_of_pause().unwrap_or(self.deadline);
                self.heard(env.ctx)
            }
        }
    }

    /// Handles a result that lacks `missing` bytes of output.
    fn on_end(
        &mut self,
        env: &mut Env<'_, '_, '_>,
        nonce: u64,
        mut result: RunResult,
        missing: usize,
    ) -> Step {
        let is_first = matches!(self.phase, Phase::Confirmed(_));
        if is_first && result == leaving() {
            return Step::Left;
        }
        result.limit();
        // The handlers were allowed to start, whatever the member's driver says.
        if matches!(result.status, RunStatus::Unreachable | RunStatus::Skipped) {
            result.status = RunStatus::Unknown;
        }
        if missing == 0 || env.shared.request.is_none() {
            return self.conclude(env, result);
        }
        if !self.request_transfer(env, missing) {
            result.lose_output(NO_OUTPUT);
            return self.conclude(env, result);
        }
        self.phase = Phase::Fetching(nonce, result.summary());
        let step = self.heard(env.ctx);
        let keeps_slot = self.process.is_some() && restart::may_follow(&result);
        if is_first && !keeps_slot {
            let update = RunUpdate::Fetching(env.name.clone(), result.summary());
            env.shared.update(env.ctx, update);
            return Step::Settle(result.status);
        }
        step
    }

    /// Handles a confirmed member that will say no more about its handlers.
    fn lose(&mut self, env: &mut Env<'_, '_, '_>, why: &str) -> Step {
        if let Phase::Fetching(_, result) = &self.phase {
            let mut result = result.clone();
            result.lose_output(why);
            return self.conclude(env, result);
        }
        self.await_restart(env, None)
            .unwrap_or_else(|| unknown(why))
    }

    /// Finishes with the result of the handlers, unless a restart has to follow.
    fn conclude(&mut self, env: &mut Env<'_, '_, '_>, result: RunResult) -> Step {
        if !restart::may_follow(&result) {
            return Step::Finish(result);
        }
        self.await_restart(env, Some(&result))
            .unwrap_or(Step::Finish(result))
    }

    /// Begins to wait for a new process. Returns `None` if the run expects no restart.
    fn await_restart(
        &mut self,
        env: &mut Env<'_, '_, '_>,
        result: Option<&RunResult>,
    ) -> Option<Step> {
        let (process, wait) = self.process.zip(env.shared.run.wait_for_restart)?;
        let mut kept = result.cloned();
        if let Some(result) = &mut kept {
            match env.shared.kept_bytes.saturating_add(result.bytes()) {
                bytes @ ..=limits::RUN_OUTPUTS_KEPT_BYTES_MAX => env.shared.kept_bytes = bytes,
                _ => result.lose_output("too many members were restarting"),
            }
            // The program keeps this copy too, so the limit applies to it.
            let update = RunUpdate::Restarting(env.name.clone(), result.clone());
            env.shared.update(env.ctx, update);
        }
        self.deadline = env.ctx.now + wait;
        let restart = Restart::new(env.ctx.now, process, kept);
        Some(self.enter(env, Phase::Restarting(restart)))
    }

    /// Lets the member forget the run.
    pub(super) fn release(self, env: &mut Env<'_, '_, '_>) {
        if let Phase::Restarting(restart) = &self.phase {
            env.shared.kept_bytes = env.shared.kept_bytes.saturating_sub(restart.bytes());
        }
        env.ask(Message::Release);
    }

    /// Handles the ack of an offer, or the response to the plain query that follows it.
    pub(super) fn on_response(
        &mut self,
        env: &mut Env<'_, '_, '_>,
        response: QueryResponse,
    ) -> Step {
        if response.ack && self.is_offered() {
            let acked = response.ltime.min(env.net.clock());
            env.shared.ltime = env.shared.ltime.max(Some(acked));
            env.net.witness(env.ctx, response.ltime);
            if env.shared.run.wait_for_restart.is_some() {
                return unreachable(TOO_OLD);
            }
            return self.enter(env, Phase::Plain);
        }
        let (false, &Phase::Queried(sent)) = (response.ack, &self.phase) else {
            return Step::Continue;
        };
        let mut result = RunResult::new(RunStatus::Ok, "");
        (result.stdout, result.duration) = (response.payload.into(), env.ctx.now.since(sent));
        result.limit();
        Step::Finish(result)
    }

    /// Repeats the message of the current phase, or gives up on the member.
    pub(super) fn poll(&mut self, env: &mut Env<'_, '_, '_>) -> Step {
        let (now, interval) = (env.ctx.now, env.ctx.config.swim.probe_interval);
        if !self.has_started() && has_left(env.ctx, env.name) {
            return Step::Left;
        }
        if !self.has_started() && env.shared.is_paused {
            // Without polls the member drops the offer, which would block its other handlers.
            (self.phase, self.silence, self.transfers) = (Phase::Offered, Duration::ZERO, 0);
            self.deadline = now + interval + env.shared.run.timeout;
            return self.poll_after(now, interval / POLLS);
        }
        if let Some(step) = self.give_up(env) {
            return step;
        }
        match self.phase {
            Phase::Offered | Phase::Queued => self.send_offer(env),
            Phase::Identifying(_) | Phase::Restarting(_) if env.is_local() => {
                return self.on_process(env, env.net.process());
            }
            Phase::Identifying(_) | Phase::Restarting(_) => {
                env.net.ask_process(env.ctx, env.name, env.shared.id);
            }
            Phase::Confirmed(nonce) | Phase::Fetching(nonce, _) => {
                env.ask(Message::Confirm(nonce, env.shared.run.timeout));
            }
            Phase::Plain => {
                if !self.request_transfer(env, 0) {
                    return unreachable(NO_CONNECTION);
                }
            }
            Phase::Queried(_) => (),
        }
        // A silence this long is no packet loss, and may last for the minutes of a reboot.
        let is_down = self.silence >= patience(env.ctx);
        self.poll_after(now, if is_down { interval } else { interval / POLLS })
    }

    fn send_offer(&mut self, env: &mut Env<'_, '_, '_>) {
        if env.is_local() {
            return env.ask(env.offer(true));
        }
        self.offers = self.offers.wrapping_add(1);
        // An agent that has just restarted ignores the shared time, so repeats take a new one.
        let shared = env.shared.ltime.filter(|_| self.offers == 1);
        let key = env.key(shared, Tag::of(env.shared.id).offer(self.offers));
        let carrier = |whole| env.carrier(key, env.offer(whole));
        let is_small = env.shared.run.payload.len() <= env.ctx.config.swim.packet_bytes;
        let whole = is_small
            .then(|| carrier(true))
            .filter(|it| fits(env.ctx, it));
        let carrier = whole.unwrap_or_else(|| carrier(false));
        env.net.send(env.ctx, env.name, carrier);
    }

    /// Returns the next step if there is no point in waiting longer.
    fn give_up(&mut self, env: &mut Env<'_, '_, '_>) -> Option<Step> {
        let is_late = env.ctx.now >= self.deadline;
        let is_silent = self.silence >= patience(env.ctx);
        let is_gone = is_silent && self.silence >= limits::RUN_SILENCE_MAX;
        // The first attempt may still wait in our own queue.
        let has_tried = self.transfers > 1;
        let absence = || absence(env.ctx, env.name);
        let no_answer = || unreachable(absence().unwrap_or_else(|| "no answer".into()));
        let run = &env.shared.run;
        match &self.phase {
            Phase::Offered | Phase::Queued | Phase::Identifying(_) if is_silent => {
                Some(no_answer())
            }
            Phase::Offered if self.is_in_transfer || self.transfers > 0 => {
                (is_late && has_tried).then(|| unreachable(NO_PAYLOAD))
            }
            Phase::Offered => is_late.then(no_answer),
            Phase::Queued => is_late.then(|| unreachable(still_queued(self.blocker.as_deref()))),
            Phase::Plain if is_late && has_tried => {
                Some(unreachable("no connection before the timeout"))
            }
            Phase::Plain => absence().map(unreachable),
            Phase::Queried(_) if is_late => Some(unknown(NO_PLAIN_ANSWER)),
            // Such agents do not answer polls, so the failure detector decides.
            Phase::Queried(_) if absence().is_none() => {
                self.silence = Duration::ZERO;
                None
            }
            Phase::Queried(_) => (is_gone && run.batch.is_none()).then(|| unknown(NO_CONTACT)),
            Phase::Confirmed(_) if is_silent => self.give_up_on_handler(env),
            Phase::Identifying(_) | Phase::Confirmed(_) => None,
            Phase::Fetching(..) if is_late && has_tried => Some(self.lose(env, NO_OUTPUT)),
            Phase::Fetching(..) => is_gone.then(|| self.lose(env, NO_CONTACT)),
            Phase::Restarting(restart) => self.give_up_on_restart(env, restart).map(Step::Finish),
        }
    }

    /// Decides about a member that has fallen silent after its confirmation.
    fn give_up_on_handler(&self, env: &Env<'_, '_, '_>) -> Option<Step> {
        let run = &env.shared.run;
        let may_still_run = env.ctx.now < self.deadline + limits::HANDLER_KILL_DELAY;
        let has_left_to_restart = self.process.is_some() && has_left(env.ctx, env.name);
        // It holds its slot anyway while its handler may be running.
        if run.batch.is_some() && may_still_run && !has_left_to_restart {
            return None;
        }
        if let Some(wait) = run.wait_for_restart {
            return (self.silence >= wait).then(|| Step::Finish(restart::not_back(wait)));
        }
        (run.batch.is_some() || self.silence >= limits::RUN_SILENCE_MAX)
            .then(|| unknown(NO_CONTACT))
    }

    /// Decides about a member whose new process is awaited, or has to survive the pause.
    fn give_up_on_restart(&self, env: &Env<'_, '_, '_>, restart: &Restart) -> Option<RunResult> {
        let is_silent = self.silence >= patience(env.ctx);
        let is_absent = absence(env.ctx, env.name).is_some();
        if env.ctx.now >= self.deadline {
            restart.at_deadline(env.shared.run.wait_for_restart?, is_silent || is_absent)
        } else if has_left(env.ctx, env.name) || (is_silent && is_absent) {
            restart.relapse()
        } else {
            None
        }
    }

    /// Queues the member for a stream, unless it has one. Returns `false` after too many attempts.
    fn request_transfer(&mut self, env: &mut Env<'_, '_, '_>, bytes: usize) -> bool {
        if !self.is_in_transfer {
            self.is_in_transfer = true;
            self.transfers = self.transfers.saturating_add(1);
            env.net.transfer(env.name, env.shared.id, bytes);
        }
        self.transfers <= TRANSFER_ATTEMPTS
    }

    /// Returns the message for a stream to this member that has just connected.
    pub(super) fn transfer_request(&mut self, env: &mut Env<'_, '_, '_>) -> Option<Query> {
        let tag = Tag::of(env.shared.id);
        match self.phase {
            Phase::Offered | Phase::Queued => {
                self.deadline = env.ctx.now + env.shared.run.timeout;
                Some(env.carrier(env.key(env.shared.ltime, tag.offer(0)), env.offer(true)))
            }
            // A stream delivers it once. Repeated datagrams could reach two processes.
            Phase::Plain if !env.shared.is_paused => {
                (self.phase, self.silence) = (Phase::Queried(env.ctx.now), Duration::ZERO);
                let key = env.key(env.shared.ltime, tag.query());
                env.shared.ltime = Some(key.ltime);
                env.net.witness(env.ctx, key.ltime);
                self.start(env);
                Some(env.plain_query(key))
            }
            Phase::Fetching(nonce, _) => Some(env.net.carrier(
                env.ctx,
                env.shared.id,
                Message::Fetch(nonce),
            )),
            Phase::Plain
            | Phase::Queried(_)
            | Phase::Identifying(_)
            | Phase::Confirmed(_)
            | Phase::Restarting(_) => None,
        }
    }
}

fn declined(env: &Env<'_, '_, '_>, mut result: RunResult) -> Step {
    if result == leaving() || has_left(env.ctx, env.name) {
        return Step::Left;
    }
    result.limit();
    if result.status != RunStatus::NoHandler {
        result.status = RunStatus::Unreachable;
    }
    Step::Finish(result)
}

fn still_queued(blocker: Option<&str>) -> String {
    let behind = blocker.map(|handler| alloc::format!(", behind '{handler:.160}'"));
    alloc::format!(
        "still waiting for other handlers at the timeout{}",
        behind.unwrap_or_default()
    )
}

impl Env<'_, '_, '_> {
    fn is_local(&self) -> bool {
        *self.name == self.ctx.config.name
    }

    fn ask(&mut self, message: Message) {
        self.net.ask(self.ctx, self.name, self.shared.id, message);
    }

    /// Returns the offer of the run, with its payload if it is `whole`.
    fn offer(&self, whole: bool) -> Message {
        let run = &self.shared.run;
        Message::Offer {
            ltime: self.net.clock(),
            name: run.name.clone(),
            payload: whole.then(|| run.payload.clone()),
            // Members apply the lower of this limit and that of the confirmation. How long a run
            // may wait is decided here, and must not shorten the handler's time.
            remaining: limits::DURATION_MAX,
        }
    }

    fn carrier(&self, key: QueryKey, offer: Message) -> Query {
        self.net
            .offer(self.ctx, (self.name, key), self.shared.id, offer)
    }

    /// Returns the query that replaces the run for an agent without runs.
    fn plain_query(&self, key: QueryKey) -> Query {
        let run = &self.shared.run;
        Query {
            node: self.ctx.config.name.clone(),
            ack: false,
            timeout: run.timeout,
            name: run.name.clone(),
            payload: run.payload.clone(),
            ..self.carrier(key, Message::Release)
        }
    }

    /// Returns the key of a query for an agent without runs: with the `shared` Lamport time of the
    /// run, unless that is missing or will soon be rejected as too old.
    fn key(&self, shared: Option<LamportTime>, id: QueryId) -> QueryKey {
        let clock = self.net.clock();
        let is_recent = |it: &LamportTime| clock.0.saturating_sub(it.0) < limits::SEEN_TIMES / 2;
        let ltime = shared.filter(is_recent).unwrap_or(clock);
        QueryKey { ltime, id }
    }
}
