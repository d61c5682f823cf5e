//! The member's side of a run: the offers that it has accepted, until their results have arrived.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::{Message, Tag, leaving};
use super::patience;
use super::transport::{Transport, fits};
use crate::api::command::CommandError;
use crate::api::event::{Event, QueryEvent, QueryKey};
use crate::api::open::{Note, Options};
use crate::api::run::{RunId, RunOffer, RunResult, RunStatus, is_run_name};
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::state::ctx::Ctx;

/// The runs that were offered to this node, oldest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Offers {
    pub(in crate::serf) accepts_runs: bool,
    /// Without handlers, a run is a query to the program.
    pub(in crate::serf) has_handlers: bool,
    /// The handler that queued runs wait for, if the driver has named one.
    blocker: Option<String>,
    accepted: Vec<Accepted>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Accepted {
    offer: RunOffer,
    nonce: u64,
    state: State,
    /// When the run is dropped. `None` while it waits for the driver's result.
    expires: Option<Time>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum State {
    Queued,
    /// The nonce was sent.
    Ready,
    /// The handlers started at this time.
    Running(Time),
    /// The result, and how often it was fetched.
    Ended(RunResult, u8),
}

/// Returns until when a queued run is kept without news from its asker, whose probe interval may be longer
/// than ours.
fn keep_until(ctx: &Ctx<'_>) -> Time {
    ctx.now + patience(ctx).saturating_mul(3)
}

impl Offers {
    pub(super) const fn new(options: &Options) -> Self {
        Self {
            accepts_runs: options.accept_runs,
            has_handlers: options.run_handlers,
            blocker: None,
            accepted: Vec::new(),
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
        if let Message::Release = message {
            return self.drop_where(ctx, |it| it.offer.id == id && !it.is_running());
        }
        if from != ctx.config.name && !net.may_react(ctx) {
            return;
        }
        let (accepts_runs, has_handlers) = (self.accepts_runs, self.has_handlers);
        match (self.find(id), message) {
            (Some(run), Message::Confirm(nonce, remaining)) if run.nonce == nonce => {
                if let State::Ready = run.state {
                    run.start(ctx, remaining, has_handlers);
                } else {
                    run.on_poll(ctx, net);
                }
            }
            (_, Message::Confirm(nonce, _)) => net.answer(ctx, &from, id, Message::Lost(nonce)),
            (_, Message::Offer { .. }) if !ctx.is_member() => {
                net.answer(ctx, &from, id, Message::Declined(leaving()));
            }
            (Some(run), Message::Offer { .. }) => {
                run.on_poll(ctx, net);
                if matches!(run.state, State::Queued)
                    && let Some(handler) = self.blocker.clone()
                {
                    net.answer(ctx, &from, id, Message::Behind(handler));
                }
            }
            (None, Message::Offer { .. }) if !accepts_runs => {
                let result = RunResult::new(RunStatus::NoHandler, "runs are disabled");
                net.answer(ctx, &from, id, Message::Declined(result));
            }
            (None, Message::Offer { payload: None, .. }) => {
                net.answer(ctx, &from, id, Message::NeedsPayload);
            }
            (
                None,
                Message::Offer {
                    ltime,
                    name,
                    payload: Some(payload),
                    remaining,
                },
            ) if is_run_name(&name) && payload.len() <= limits::RUN_PAYLOAD_BYTES_MAX => {
                let offer = RunOffer {
                    id,
                    from,
                    ltime,
                    name,
                    payload,
                    until: ctx.now + remaining.min(limits::DURATION_MAX),
                };
                self.accept(ctx, net, offer);
            }
            _ => (),
        }
    }

    fn accept(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, offer: RunOffer) {
        let id = offer.id;
        if self.accepted.len() >= limits::RUNS_ACCEPTED_MAX {
            let has_ended = |it: &Accepted| matches!(it.state, State::Ended(..));
            let Some(oldest) = self.accepted.iter().position(has_ended) else {
                ctx.dropped("accepted runs", limits::RUNS_ACCEPTED_MAX, 1);
                let result = RunResult::new(RunStatus::Unreachable, "it has too many other runs");
                return net.answer(ctx, &offer.from, id, Message::Declined(result));
            };
            self.accepted.remove(oldest);
        }
        if self.has_handlers {
            ctx.notes.push(Note::RunOffered(Box::new(offer.clone())));
        }
        self.accepted.push(Accepted {
            expires: Some(keep_until(ctx).min(offer.until)),
            offer,
            // Drivers mix fresh entropy into this stream.
            nonce: ctx.rng.next_u64(Purpose::Nonce),
            state: State::Queued,
        });
        if !self.has_handlers {
            self.on_ready(ctx, net, id);
        }
    }

    pub(in crate::serf) fn set_blocker(&mut self, mut handler: String) {
        handler.truncate(handler.floor_char_boundary(limits::RUN_REASON_BYTES_MAX));
        self.blocker = Some(handler);
    }

    /// Declines the runs that have not started. Their nonces are kept, so that a confirmation in
    /// flight gets a definite answer.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        for run in self.accepted.iter_mut().filter(|it| it.is_waiting()) {
            (run.state, run.expires) = (State::Ended(leaving(), 0), Some(keep_until(ctx)));
            run.offer.until = ctx.now;
            net.answer(
                ctx,
                &run.offer.from,
                run.offer.id,
                Message::Declined(leaving()),
            );
            if self.has_handlers {
                ctx.notes
                    .push(Note::RunWithdrawn(Box::new(run.offer.clone())));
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
            run.expires = Some(ctx.now + patience(ctx));
            run.report(ctx, net);
        }
    }

    /// Sends the result of a run. One that has not started is declined.
    pub(in crate::serf) fn on_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
        mut result: RunResult,
    ) {
        result.limit();
        self.make_room(result.bytes());
        let Some(run) = self
            .find(id)
            .filter(|it| !matches!(it.state, State::Ended(..)))
        else {
            return;
        };
        let State::Running(started) = run.state else {
            let result = result.summary();
            let (offer, declined) = (run.offer.clone(), Message::Declined(result.clone()));
            self.accepted.retain(|it| it.offer.id != id);
            net.answer(ctx, &offer.from, id, declined);
            return ctx.notes.push(Note::RunEnded(Box::new((offer, result))));
        };
        result.duration = ctx.now.since(started);
        let ended = (run.offer.clone(), result.summary());
        ctx.notes.push(Note::RunEnded(Box::new(ended)));
        run.state = State::Ended(result, 0);
        run.on_poll(ctx, net);
    }

    /// Drops the oldest outputs until `bytes` more fit.
    fn make_room(&mut self, mut bytes: usize) {
        for run in self.accepted.iter_mut().rev() {
            if let State::Ended(result, _) = &mut run.state {
                bytes = bytes.saturating_add(result.bytes());
                if bytes > limits::RUN_OUTPUTS_KEPT_BYTES_MAX && result.bytes() > 0 {
                    result.lose_output("the member needed the room for newer runs");
                }
            }
        }
    }

    /// Returns `true` if the program has seen a run as this query.
    pub(in crate::serf) fn has_query(&self, key: QueryKey) -> bool {
        !self.has_handlers && self.accepted.iter().any(|it| it.key() == key)
    }

    /// Ends such a run with the program's response.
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
            State::Running(_) if payload.len() > limit => {
                Err(CommandError::ResponseTooLong { limit })
            }
            State::Running(_) => {
                let mut result = RunResult::new(RunStatus::Ok, "");
                result.stdout = payload.into();
                self.on_end(ctx, net, run.offer.id, result);
                Ok(())
            }
            State::Ended(result, _) if result.status == RunStatus::Ok => {
                let is_over = ctx.now > run.offer.until;
                Err(CommandError::AlreadyResponded { is_over })
            }
            State::Ended(..) => Err(CommandError::PastDeadline),
            State::Queued | State::Ready => Err(CommandError::UnknownQuery),
        }
    }

    /// Returns a whole result for a stream, unless it was fetched too often.
    pub(super) fn fetch(&mut self, id: RunId, nonce: u64) -> Option<RunResult> {
        let run = self.find(id).filter(|it| it.nonce == nonce)?;
        let State::Ended(result, fetches) = &mut run.state else {
            return None;
        };
        *fetches = fetches.saturating_add(1);
        (*fetches <= limits::FETCHES_PER_RESPONSE_MAX).then(|| result.clone())
    }

    /// Drops the runs whose time is up, and ends the queries that the program has not answered.
    pub(super) fn expire(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        let now = ctx.now;
        let is_due = |it: &Accepted| it.expires.is_some_and(|at| at <= now);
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
                ctx.notes.push(Note::RunWithdrawn(Box::new(run.offer)));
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
        matches!(self.state, State::Running(_))
    }

    /// Returns the key of the query that a program without handlers sees.
    const fn key(&self) -> QueryKey {
        let (ltime, id) = (self.offer.ltime, Tag::of(self.offer.id).query());
        QueryKey { ltime, id }
    }

    fn start(&mut self, ctx: &mut Ctx<'_>, remaining: Duration, has_handlers: bool) {
        self.offer.until = self.offer.until.min(ctx.now + remaining);
        self.state = State::Running(ctx.now);
        self.expires = (!has_handlers).then_some(self.offer.until);
        let offer = self.offer.clone();
        self.offer.payload = Box::default();
        if !has_handlers {
            ctx.emit(Event::Query(QueryEvent {
                key: self.key(),
                from: offer.from.clone(),
                name: offer.name.clone(),
                payload: offer.payload.clone(),
            }));
        }
        ctx.notes.push(Note::RunConfirmed(Box::new(offer)));
    }

    fn on_poll(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        match self.state {
            State::Queued => self.expires = Some(keep_until(ctx).min(self.offer.until)),
            // An asker that is cut off asks until the timeout, or for `RUN_SILENCE_MAX`.
            State::Ended(..) => {
                self.expires =
                    Some(keep_until(ctx).max(self.offer.until) + limits::RUN_SILENCE_MAX);
            }
            State::Ready | State::Running(_) => (),
        }
        self.report(ctx, net);
    }

    /// Tells the asker the state of the run.
    fn report(&self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        let (RunOffer { id, from, .. }, nonce) = (&self.offer, self.nonce);
        let message = match &self.state {
            State::Queued => Message::Queued,
            State::Ready => Message::Ready(nonce),
            State::Running(_) => Message::Running(nonce),
            State::Ended(result, _) => {
                let whole = || Message::Ended(nonce, result.clone(), 0);
                let is_small = result.bytes() <= ctx.config.swim.packet_bytes
                    && fits(ctx, &net.carrier(ctx, *id, whole()));
                if is_small || *from == ctx.config.name {
                    whole()
                } else {
                    Message::Ended(nonce, result.summary(), result.bytes())
                }
            }
        };
        net.answer(ctx, from, *id, message);
    }
}
