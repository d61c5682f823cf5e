//! Runs: one handler on many members, at most once on each, with a result for each.
//!
//! ```text
//! asker                    member
//!       --- Offer ------->        queues the run behind its other handlers
//!       <-- Ready(nonce) -        the run is at the head of the queue
//!       -- Confirm(nonce)>        starts the handlers
//!       <-- Ended --------        a large output is then fetched over TCP
//!       --- Release ----->        forgets the run
//! ```
//!
//! A member starts only when it gets the nonce that it has drawn, and keeps the nonce only in
//! memory. The asker confirms one nonce per member, and only while it still waits. So no duplicate,
//! replay or restart starts a run twice, and a member without a confirmation never starts it. No
//! clocks are compared.
//!
//! Only the asker retransmits: it repeats the offer, and later the confirmation, and the member
//! answers each with its state.

mod asker;
mod member;
mod message;
mod restart;
mod select;
mod target;
mod transport;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::api::open::{Note, Options};
use crate::api::run::{Run, RunError, RunId, RunUpdate};
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::types::Name;
use crate::serf::direct::Pace;
use crate::serf::transfers::Need;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::wire::{Query, QueryResponse, memberlist};
use asker::Asking;
use member::Offers;
use message::{Envelope, Message, Tag};
use target::Step;

pub(super) use message::is_in;
pub(super) use transport::Transport;

/// The runs that this node has asked for, and those that it was offered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Runs {
    asked: Vec<Asking>,
    pace: Pace,
    pub(super) offers: Offers,
}

/// Returns the silence after which one side gives up on the other, before the start.
fn patience(ctx: &Ctx<'_>) -> Duration {
    ctx.config.swim.probe_interval.saturating_mul(5)
}

/// Reports the progress of a run to the driver.
fn update(ctx: &mut Ctx<'_>, request: RequestId, update: RunUpdate) {
    ctx.notes.push(Note::Run(request, Box::new(update)));
}

impl Runs {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            asked: Vec::new(),
            pace: Pace::default(),
            offers: Offers::new(options),
        }
    }

    /// Forgets all runs. A copy of a node must not act on the nonces of the original.
    #[cfg(feature = "record")]
    pub(crate) fn forget_all(&mut self) {
        self.asked.clear();
        self.offers.clear();
    }

    /// Selects the members of a run, and starts it.
    pub(super) fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &Transport<'_>,
        request: RequestId,
        run: Run,
    ) {
        let is_full = self.asked.len() >= limits::RUNS_ASKED_MAX;
        let abandoned = self.asked.iter().position(|it| it.shared.request.is_none());
        let selection = if !ctx.is_member() {
            Err(RunError::NotMember)
        } else if is_full && abandoned.is_none() {
            Err(RunError::Busy)
        } else {
            run.check().and_then(|()| select::select(ctx, &run))
        };
        let (members, left) = match selection {
            Ok(selection) => selection,
            Err(error) => return update(ctx, request, RunUpdate::Refused(error)),
        };
        let id = RunId(ctx.rng.next_u64(Purpose::Nonce));
        let selected = RunUpdate::Selected {
            id,
            members: members.clone(),
            left,
            process: net.process(),
        };
        update(ctx, request, selected);
        if run.dry_run {
            return update(ctx, request, RunUpdate::Done);
        }
        if let Some(oldest) = abandoned.filter(|_| is_full) {
            self.asked.remove(oldest);
        }
        self.asked.push(Asking::new(ctx, request, id, run, members));
    }

    /// Returns the run of a request if it is in progress.
    pub(super) fn asked(&mut self, request: RequestId) -> Option<&mut Asking> {
        self.asked
            .iter_mut()
            .find(|run| run.shared.request == Some(request))
    }

    /// Starts no more members of any run, because this node stops.
    pub(super) fn stop_all(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        for run in &mut self.asked {
            run.stop(ctx, net, "the asking agent is stopping");
        }
    }

    /// Stops our own runs, and declines those of others.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        self.stop_all(ctx, net);
        self.offers.on_leave(ctx, net);
    }

    /// Handles the message in a carrier. Returns the encoded answer if it came on a stream.
    pub(super) fn on_carrier(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        carrier: &Query,
        is_stream: bool,
    ) -> Option<Box<[u8]>> {
        let envelope = message::read(carrier, &ctx.config.name)?;
        // A live asker releases a replayed offer at once, so that it cannot hold up other handlers.
        let sender = ctx.table.named(&envelope.from)?;
        if matches!(envelope.message, Message::Offer { .. }) && !sender.is_live() {
            return None;
        }
        if let Message::Fetch(nonce) = envelope.message {
            let result = is_stream.then(|| self.offers.fetch(envelope.id, nonce))??;
            return Some(net.encode(ctx, envelope.id, Message::Ended(nonce, result, 0)));
        }
        self.on_message(ctx, net, envelope);
        None
    }

    fn on_message(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, envelope: Envelope) {
        let Envelope { from, id, message } = envelope;
        if !message.is_for_asker() {
            return self.offers.on_message(ctx, net, id, from, message);
        }
        let run = self.asked.iter_mut().find(|run| run.shared.id == id);
        match run.filter(|run| run.awaits(&from)) {
            Some(run) => run.step(ctx, net, &from, |it, env| it.on_message(env, message)),
            // The member would keep its other handlers waiting.
            None if matches!(message, Message::Ready(_)) && net.may_react(ctx) => {
                net.answer(ctx, &from, id, Message::Release);
            }
            None => (),
        }
    }

    /// Returns `true` if an ack or a response comes from an agent that does not know runs.
    pub(super) fn expects(&self, response: &QueryResponse) -> bool {
        self.asked
            .iter()
            .any(|run| Tag::of(run.shared.id).is_in(response.id))
    }

    /// Handles such an ack or response.
    pub(super) fn on_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        response: QueryResponse,
    ) {
        let mut runs = self.asked.iter_mut();
        if let Some(run) = runs.find(|run| Tag::of(run.shared.id).is_in(response.id)) {
            let from = response.from.clone();
            run.step(ctx, net, &from, |it, env| it.on_response(env, response));
        }
    }

    /// Returns the run that polls for this query to learn the ids of processes.
    pub(super) fn polling_for(&mut self, key: QueryKey) -> Option<&mut Asking> {
        self.asked
            .iter_mut()
            .find(|run| restart::poll_key(run.shared.id) == key)
    }

    /// Handles the answer to such a poll.
    pub(super) fn on_process(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        key: QueryKey,
        from: &Name,
        process: u64,
    ) {
        if let Some(run) = self.polling_for(key) {
            run.step(ctx, net, from, |it, env| it.on_process(env, process));
        }
    }

    /// Returns whether a run still needs a transfer with this member.
    pub(super) fn need(&self, id: RunId, member: &Name) -> Need {
        match self
            .asked
            .iter()
            .find(|run| run.shared.id == id && run.awaits(member))
        {
            None => Need::Never,
            Some(run) if run.shared.is_paused => Need::Later,
            Some(_) => Need::Now,
        }
    }

    /// Returns the request of a transfer that has connected, unless it has no purpose any more.
    pub(super) fn request(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        id: RunId,
        member: &Name,
    ) -> Option<Box<[u8]>> {
        let run = self.asked.iter_mut().find(|run| run.shared.id == id)?;
        let mut request = None;
        run.step(ctx, net, member, |it, env| {
            request = it.transfer_request(env);
            Step::Continue
        });
        Some(memberlist::query(&request?).into())
    }

    /// Handles the end of a transfer. If it has failed, the next poll leads to another.
    pub(super) fn on_transfer_end(&mut self, id: RunId, member: &Name) {
        let run = self.asked.iter_mut().find(|run| run.shared.id == id);
        if let Some(target) = run.and_then(|run| run.target(member)) {
            target.is_in_transfer = false;
        }
    }

    /// Does the work that is due, and arms the timer for the rest.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        loop {
            while let Some(envelope) = net.take_local() {
                self.on_message(ctx, net, envelope);
            }
            self.offers.expire(ctx, net);
            for run in &mut self.asked {
                run.advance(ctx, net, &mut self.pace);
            }
            if !net.has_local() {
                break;
            }
        }
        for run in self.asked.extract_if(.., |run| run.is_over()) {
            run.shared.update(ctx, RunUpdate::Done);
        }
        let asked = self.asked.iter().filter_map(|run| run.next_due(ctx.now));
        let asked = asked.min().map(|at| self.pace.delay(ctx.now, at));
        match asked.into_iter().chain(self.offers.next_due()).min() {
            Some(at) => ctx.arm(Timer::Runs, at),
            None => ctx.timers.disarm(Timer::Runs),
        }
    }
}
