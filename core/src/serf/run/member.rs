//! The member's side of a run, from the offer until the asker has the result.
//!
//! ```text
//! Offer -> Queued --driver: RunReady--> Ready --Confirm--> Running --driver: RunEnded--> Ended
//! ```
//!
//! The driver owns the queue of handlers. If the driver has no handlers, a run is `Ready` at once.
//! After the confirmation, the program sees the run as a query, and its response is the result.
//!
//! Invariants:
//! - Only a `Confirm` with the run's nonce starts the run, and only in the state `Ready`.
//! - A `Running` run is never dropped. In any other state, a run is dropped when the asker releases
//!   it or when it expires. An `Ended` run may also have to make room for a new offer.
//! - Polls do not postpone the expiry of a `Ready` run. Such a run blocks the driver's queue, and
//!   must not do so for long.
//! - When the core drops or declines a run in the driver's queue, it sends [`RunStep::Withdrawn`].

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::{Message, Nonce, QueryIds, leaving};
use super::patience;
use super::restart::{is_poll_key, poll_key};
use super::transport::{Transport, fits};
use crate::api::command::CommandError;
use crate::api::config::{DeliveryConfig, SwimConfig};
use crate::api::event::{Event, QueryEvent, QueryKey};
use crate::api::io::Output;
use crate::api::log::Log;
use crate::api::run::RunStep;
use crate::api::run::{
    InheritedHandlers, InheritedRun, RunId, RunOffer, RunResult, RunStatus, is_run_name,
};
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::text::prefix;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::transport::control::Control;
use crate::state::ctx::Ctx;

/// The runs that were offered to this node, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Offers {
    pub(in crate::serf) accepts_runs: bool,
    /// Set if the driver starts handlers. Otherwise the program sees each run as a query.
    pub(in crate::serf) has_handlers: bool,
    /// The handler that queued runs wait for, if the driver has named one.
    blocker: Option<String>,
    accepted: Vec<Accepted>,
    /// The runs that earlier processes have started.
    inherited: Vec<InheritedRun>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Accepted {
    offer: RunOffer,
    nonce: Nonce,
    state: State,
    /// When the run expires. At that time, a `Running` run ends as `unknown`, and any other run is
    /// dropped. `None` while the driver's handlers run, because the driver enforces their timeout.
    expires: Option<Time>,
    /// Polls before this time were sent while the result was on its way.
    crossed_until: Time,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum State {
    /// The run waits behind other handlers.
    Queued,
    /// The nonce was sent, and the run waits for the confirmation.
    Ready,
    Running {
        since: Time,
    },
    Ended {
        result: RunResult,
        fetches: u8,
    },
}

/// Returns the time at which a run expires if no poll arrives. It includes a margin, because an
/// asker with a longer probe interval than ours polls less often.
fn keep_until(now: Time, config: &SwimConfig) -> Time {
    now + patience(config).saturating_mul(3)
}

/// Logs a step of a run, and passes it to a driver that has handlers.
fn tell_driver(ctx: &mut Ctx<'_>, step: RunStep, offer: RunOffer) {
    ctx.log(match step {
        RunStep::Offered => Log::RunOffered(offer.title()),
        RunStep::Confirmed => Log::RunConfirmed(offer.title()),
        RunStep::Withdrawn => Log::RunWithdrawn(offer.title()),
    });
    let offer = Box::new(offer);
    ctx.out.push(Output::Run { step, offer });
}

impl Offers {
    pub(super) const fn new(config: DeliveryConfig) -> Self {
        Self {
            accepts_runs: config.accept_runs,
            has_handlers: config.run_handlers,
            blocker: None,
            accepted: Vec::new(),
            inherited: Vec::new(),
        }
    }

    #[cfg(feature = "record")]
    pub(super) fn clear(&mut self) {
        self.accepted.clear();
    }

    fn find(&mut self, id: RunId) -> Option<&mut Accepted> {
        self.accepted.iter_mut().find(|it| it.offer.id == id)
    }

    /// Handles a message of an asker.
    pub(super) fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
        from: Name,
        message: Message,
    ) {
        // A `Release` gets no answer, so handle it before checking the rate limit for answers.
        if let Message::Release = message {
            self.drop_where(ctx, |it| it.offer.id == id && !it.is_running());
            return;
        }
        if from != ctx.config.name && !net.may_react(ctx, &from) {
            return;
        }
        if let Message::Confirm { nonce, timeout } = message {
            self.on_confirm(ctx, net, id, &from, nonce, timeout);
            return;
        }
        let Message::Offer {
            ltime,
            name,
            payload,
            remaining,
        } = message
        else {
            return;
        };
        if !ctx.is_member() {
            net.answer(ctx, &from, id, Message::Declined(leaving()));
            return;
        }
        // If the run is already known, the offer is a poll. Answer it with the run's state.
        if let Some(run) = self.find(id) {
            run.on_poll(ctx, net);
            if matches!(run.state, State::Queued)
                && let Some(handler) = self.blocker.clone()
            {
                net.answer(ctx, &from, id, Message::Behind(handler));
            }
            return;
        }
        if !self.accepts_runs {
            let result = RunResult::new(RunStatus::NoHandler, "runs are disabled");
            net.answer(ctx, &from, id, Message::Declined(result));
            return;
        }
        let Some(payload) = payload else {
            net.answer(ctx, &from, id, Message::NeedsPayload);
            return;
        };
        // Ignore an offer with an invalid name or an oversized payload. A real asker never sends
        // one, because it checks the same limits (`Run::check`).
        if is_run_name(&name) && payload.len() <= limits::RUN_PAYLOAD_BYTES_MAX {
            let offer = RunOffer {
                awaits_restart: false,
                id,
                from,
                ltime,
                name,
                payload,
                until: ctx.now + remaining.min(limits::DURATION_MAX),
            };
            self.accept(ctx, net, offer);
        }
    }

    fn on_confirm(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
        from: &Name,
        nonce: Nonce,
        timeout: Duration,
    ) {
        let has_handlers = self.has_handlers;
        // The id is not enough: after a restart, a duplicate of the offer brings the same run back.
        let Some(run) = self.find(id).filter(|it| it.nonce == nonce) else {
            net.answer(ctx, from, id, Message::Lost(nonce));
            return;
        };
        if let State::Ready = run.state {
            run.start(ctx, timeout, has_handlers);
            // The handlers may stop this process before the next poll.
            if run.offer.awaits_restart {
                run.report(ctx, net);
            }
        } else if ctx.now >= run.crossed_until {
            run.on_poll(ctx, net);
        }
    }

    /// Queues a new run. At the limit, the run replaces the oldest one that has ended.
    fn accept(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, offer: RunOffer) {
        let id = offer.id;
        if self.accepted.len() >= limits::RUNS_ACCEPTED_MAX {
            let Some(oldest) = self.accepted.iter().position(Accepted::has_ended) else {
                ctx.count_dropped("accepted runs", limits::RUNS_ACCEPTED_MAX, 1);
                let result = RunResult::new(RunStatus::Unreachable, "it has too many other runs");
                net.answer(ctx, &offer.from, id, Message::Declined(result));
                return;
            };
            self.accepted.remove(oldest);
        }
        if self.has_handlers {
            tell_driver(ctx, RunStep::Offered, offer.clone());
        }
        self.accepted.push(Accepted {
            expires: Some(keep_until(ctx.now, &ctx.config.swim).min(offer.until)),
            offer,
            // A restarted agent must not draw the same nonces again. Drivers ensure that by mixing
            // fresh entropy into this generator.
            nonce: Nonce(ctx.rng.next_u64(Purpose::Nonce)),
            state: State::Queued,
            crossed_until: Time::ZERO,
        });
        if !self.has_handlers {
            self.on_ready(ctx, net, id);
        }
    }

    pub(super) fn inherited(&self) -> &[InheritedRun] {
        &self.inherited
    }

    /// Stores the state of a run that an earlier process has started.
    pub(in crate::serf) fn inherit(&mut self, mut run: InheritedRun) {
        if let InheritedHandlers::Finished(result) = &mut run.handlers {
            *result = result.summary();
            result.limit();
        }
        self.inherited.retain(|it| it.id != run.id);
        if self.inherited.len() >= limits::RUNS_INHERITED_MAX {
            self.inherited.remove(0);
        }
        self.inherited.push(run);
    }

    /// Returns `true` if a poll is for [`Self::on_process_poll`]. Without handlers, nothing outlives
    /// this process, and it answers as for any unknown query.
    pub(in crate::serf) fn answers_poll(&self, key: QueryKey) -> bool {
        self.has_handlers && is_poll_key(key)
    }

    /// Tells an asker that waits for a restart about this process.
    pub(in crate::serf) fn on_process_poll(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        from: &Name,
        key: QueryKey,
    ) {
        if !net.may_react(ctx, from) {
            return;
        }
        for run in &mut self.accepted {
            run.offer.awaits_restart |= poll_key(run.offer.id) == key;
        }
        let run = self.inherited.iter().find(|it| poll_key(it.id) == key);
        let answer = Control::Process {
            key,
            process: net.process(),
            run: run.cloned().map(Box::new),
        };
        net.send_answer(ctx, from, answer.query(ctx, net.clock()));
    }

    /// Records that one of this node's own runs waits for its restart. Other askers show that by a poll.
    pub(super) fn await_own_restart(&mut self, id: RunId) {
        for run in &mut self.accepted {
            run.offer.awaits_restart |= run.offer.id == id;
        }
    }

    pub(in crate::serf) fn set_blocker(&mut self, mut handler: String) {
        handler.truncate(prefix(&handler, limits::RUN_REASON_BYTES_MAX).len());
        self.blocker = Some(handler);
    }

    /// Declines the runs that have not started. A confirmation may already be on its way, so each
    /// run is kept with its nonce. The answer then says that this node is leaving, instead of
    /// `Lost`.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        for run in self.accepted.iter_mut().filter(|it| it.is_waiting()) {
            run.state = State::Ended {
                result: leaving(),
                fetches: 0,
            };
            run.expires = Some(keep_until(ctx.now, &ctx.config.swim));
            run.offer.until = ctx.now;
            net.answer(
                ctx,
                &run.offer.from,
                run.offer.id,
                Message::Declined(leaving()),
            );
            if self.has_handlers {
                tell_driver(ctx, RunStep::Withdrawn, run.offer.clone());
            }
        }
    }

    /// Asks for the confirmation of a run that has reached the head of the queue.
    pub(in crate::serf) fn on_ready(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
    ) {
        if let Some(run) = self.find(id).filter(|it| matches!(it.state, State::Queued)) {
            run.state = State::Ready;
            run.expires = Some(ctx.now + patience(&ctx.config.swim));
            run.report(ctx, net);
        }
    }

    /// Sends the result of a run to its asker. If the run has not started, it is declined with that
    /// result.
    pub(in crate::serf) fn on_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
        mut result: RunResult,
    ) {
        result.limit();
        self.make_room(result.bytes());
        let Some(run) = self.find(id).filter(|it| !it.has_ended()) else {
            return;
        };
        let State::Running { since: started } = run.state else {
            let result = result.summary();
            let offer = run.offer.clone();
            self.accepted.retain(|it| it.offer.id != id);
            net.answer(ctx, &offer.from, id, Message::Declined(result.clone()));
            ctx.log(Log::RunEnded(offer.title(), result.into()));
            return;
        };
        result.duration = ctx.now.since(started);
        ctx.log(Log::RunEnded(run.offer.title(), result.summary().into()));
        run.state = State::Ended { result, fetches: 0 };
        let round_trip = ctx.round_trip_to(&run.offer.from);
        run.crossed_until = ctx.now + round_trip.min(ctx.config.swim.probe_interval);
        run.on_poll(ctx, net);
    }

    /// Drops the oldest outputs until `bytes` more fit into [`limits::RUN_OUTPUTS_KEPT_BYTES_MAX`].
    fn make_room(&mut self, mut bytes: usize) {
        for run in self.accepted.iter_mut().rev() {
            if let State::Ended { result, .. } = &mut run.state {
                bytes = bytes.saturating_add(result.bytes());
                if bytes > limits::RUN_OUTPUTS_KEPT_BYTES_MAX && result.bytes() > 0 {
                    result.lose_output("the member needed the room for newer runs");
                }
            }
        }
    }

    /// Returns `true` if `key` belongs to a run that the program sees as a query.
    pub(in crate::serf) fn has_query(&self, key: QueryKey) -> bool {
        !self.has_handlers && self.accepted.iter().any(|it| it.key() == key)
    }

    /// Ends a run that the program sees as a query, with the program's response as its output.
    pub(in crate::serf) fn respond(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        key: QueryKey,
        payload: Box<[u8]>,
    ) -> Result<(), CommandError> {
        let run = self.accepted.iter().find(|it| it.key() == key);
        let run = run.ok_or(CommandError::UnknownQuery)?;
        let limit = limits::RUN_OUTPUT_BYTES_MAX;
        match &run.state {
            State::Running { .. } if payload.len() > limit => {
                Err(CommandError::ResponseTooLong { limit })
            }
            State::Running { .. } => {
                let mut result = RunResult::new(RunStatus::Ok, "");
                result.stdout = payload.into();
                self.on_end(ctx, net, run.offer.id, result);
                Ok(())
            }
            State::Ended { result, .. } if result.status == RunStatus::Ok => {
                let is_over = ctx.now > run.offer.until;
                Err(CommandError::AlreadyResponded { is_over })
            }
            State::Ended { .. } => Err(CommandError::PastDeadline),
            State::Queued | State::Ready => Err(CommandError::UnknownQuery),
        }
    }

    /// Returns a result with its output. Fetches are limited, because an attacker can replay them.
    pub(super) fn fetch(&mut self, id: RunId, nonce: Nonce) -> Option<RunResult> {
        let run = self.find(id).filter(|it| it.nonce == nonce)?;
        let State::Ended { result, fetches } = &mut run.state else {
            return None;
        };
        *fetches = fetches.saturating_add(1);
        if *fetches > limits::FETCHES_PER_RESPONSE_MAX {
            return None;
        }
        Some(result.clone())
    }

    /// Drops the runs whose time is up, and ends the queries that the program has not answered.
    pub(super) fn expire(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        let now = ctx.now;
        let is_due = |it: &Accepted| it.expires.is_some_and(|at| at <= now);
        // First end the runs that are overdue and still `Running`. Ending a run postpones its
        // expiry, so `drop_where` below keeps its result.
        while let Some(run) = self
            .accepted
            .iter()
            .find(|it| is_due(it) && it.is_running())
        {
            let reason = "the program that embeds the agent did not answer";
            self.on_end(
                ctx,
                net,
                run.offer.id,
                RunResult::new(RunStatus::Unknown, reason),
            );
        }
        self.drop_where(ctx, is_due);
    }

    fn drop_where(&mut self, ctx: &mut Ctx<'_>, is_dropped: impl Fn(&Accepted) -> bool) {
        for run in self.accepted.extract_if(.., |it| is_dropped(it)) {
            if self.has_handlers && run.is_waiting() {
                tell_driver(ctx, RunStep::Withdrawn, run.offer);
            }
        }
    }

    pub(super) fn next_due(&self) -> Option<Time> {
        self.accepted.iter().filter_map(|it| it.expires).min()
    }
}

impl Accepted {
    const fn is_waiting(&self) -> bool {
        matches!(self.state, State::Queued | State::Ready)
    }

    const fn is_running(&self) -> bool {
        matches!(self.state, State::Running { .. })
    }

    const fn has_ended(&self) -> bool {
        matches!(self.state, State::Ended { .. })
    }

    /// Returns the key of the query that a program without handlers sees.
    const fn key(&self) -> QueryKey {
        QueryKey {
            ltime: self.offer.ltime,
            id: QueryIds::of(self.offer.id).plain_query(),
        }
    }

    fn start(&mut self, ctx: &mut Ctx<'_>, timeout: Duration, has_handlers: bool) {
        self.offer.until = self.offer.until.min(ctx.now + timeout);
        self.state = State::Running { since: ctx.now };
        let offer = self.offer.clone();
        // The payload can be large, and is not needed after the start.
        self.offer.payload = Box::default();
        if has_handlers {
            self.expires = None;
        } else {
            self.expires = Some(self.offer.until);
            ctx.emit(Event::Query(QueryEvent {
                key: self.key(),
                from: offer.from.clone(),
                name: offer.name.clone(),
                payload: offer.payload.clone(),
            }));
        }
        if has_handlers {
            tell_driver(ctx, RunStep::Confirmed, offer);
        } else {
            ctx.log(Log::RunConfirmed(offer.title()));
        }
    }

    /// Handles a poll: postpones the expiry of a `Queued` or `Ended` run, and reports the state.
    fn on_poll(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        let keep_until = keep_until(ctx.now, &ctx.config.swim);
        match self.state {
            State::Queued => self.expires = Some(keep_until.min(self.offer.until)),
            // If a partition cuts the asker off, it keeps polling until the run's timeout or for
            // `RUN_SILENCE_MAX`. Keep the result long enough for both cases.
            State::Ended { .. } => {
                self.expires = Some(keep_until.max(self.offer.until) + limits::RUN_SILENCE_MAX);
            }
            State::Ready | State::Running { .. } => (),
        }
        self.report(ctx, net);
    }

    /// Tells the asker the state of the run.
    fn report(&self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        let RunOffer { id, from, .. } = &self.offer;
        let nonce = self.nonce;
        let message = match &self.state {
            State::Queued => Message::Queued,
            State::Ready => Message::Ready(nonce),
            State::Running { .. } => Message::Running(nonce),
            State::Ended { result, .. } => {
                let whole = || Message::whole_result(nonce, result.clone());
                // The first test avoids encoding a large output only to measure it.
                let is_small = result.bytes() <= ctx.config.swim.packet_bytes
                    && fits(ctx, &net.carrier(ctx, *id, whole()));
                if is_small || *from == ctx.config.name {
                    whole()
                } else {
                    Message::Ended {
                        nonce,
                        result: result.summary(),
                        missing_bytes: result.bytes(),
                    }
                }
            }
        };
        net.answer(ctx, from, *id, message);
    }
}
