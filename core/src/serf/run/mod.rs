//! Runs: one handler on many members, at most once on each, with a result for each.
//!
//! Serf has only queries. A query cannot tell a failed handler from a dead host (U-136). Also, a
//! frozen member may wake up and handle it after the operator has given up. A run adds a handshake:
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
//! A member draws a nonce when it accepts the offer, and keeps it only in memory. It starts only
//! when the asker sends that nonce back. The asker confirms at most one nonce per member, and none
//! after it has given up on the member. So no duplicate, replay or restart starts a run twice, and
//! a member without a confirmation never starts it. No clocks are compared.
//!
//! Only the asker retransmits: it repeats the offer, and later the confirmation, and the member
//! answers each with its state. Each repetition is called a *poll*.
//!
//! A *legacy agent* (HashiCorp's Serf) does not know runs. It acks the offer like
//! any other query, and then gets a *plain query* with the run's name and payload instead.
//!
//! The *program* is the application that uses this node. On the asker, it starts the run and reads
//! the results. A run is *abandoned* once the program no longer wants its results.
//!
//! On the asker, `select.rs` chooses the members, `asker.rs` schedules them, and `target.rs` does
//! the handshake with each. `give_up.rs` decides how long to wait for a member, and `restart.rs`
//! detects its restart. `member.rs` is the other side.
//!
//! The core has no queue of handlers. It tells the driver with an `Output::Run` when to queue, start or drop
//! a run, and gets a `Report` back. Handlers can outlive their agent, so the next driver adopts
//! them, and tells its node what it has inherited. docs/operators/run.md is the manual.

mod asker;
mod env;
mod give_up;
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

use crate::api::command::Reply;
use crate::api::config::{DeliveryConfig, SwimConfig};
use crate::api::contact::Contact;
use crate::api::event::QueryKey;
use crate::api::io::RequestId;
use crate::api::run::{Run, RunError, RunId, RunUpdate};
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::types::Name;
use crate::serf::transport::direct::Pace;
use crate::serf::transport::transfers::Need;
use crate::state::ctx::{Channel, Ctx};
use crate::state::timer::Timer;
use crate::wire::{Query, QueryResponse, memberlist};
use asker::Asking;
use member::Offers;
use message::{Envelope, Message, QueryIds};
use select::Selection;
use target::Step;

pub(super) use message::{describe, is_carrier};
pub use restart::{ProcessAnswer, Restart};
pub(super) use transport::Transport;

/// The runs that this node has asked for, and those that it was offered.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Runs {
    asked: Vec<Asking>,
    /// Limits the polls of all runs in `asked` together.
    pace: Pace,
    pub(super) offers: Offers,
}

/// Returns how long one side waits for a silent peer before the handlers have started.
const fn patience(config: &SwimConfig) -> Duration {
    config.probe_interval.saturating_mul(5)
}

impl Runs {
    pub(super) fn new(config: DeliveryConfig) -> Self {
        Self {
            asked: Vec::new(),
            pace: Pace::default(),
            offers: Offers::new(config),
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
        mut run: Run,
    ) {
        run.apply_default_batch();
        let is_full = self.asked.len() >= limits::RUNS_ASKED_MAX;
        // If the limit of runs is reached, the new run replaces the oldest abandoned run, whose
        // results are only logged.
        let abandoned = self.asked.iter().position(|it| it.shared.request.is_none());
        let selection = if !ctx.is_member() {
            Err(RunError::NotMember)
        } else if net.contacts.contact() == Contact::Joining && !run.dry_run && run.nodes.is_none()
        {
            // An unknown name is an error, so a run on named members cannot miss any.
            Err(RunError::Joining)
        } else if is_full && abandoned.is_none() {
            Err(RunError::Busy)
        } else {
            run.check()
                .and_then(|()| select::select(ctx, net.contacts, &run))
        };
        let Selection { members, left } = match selection {
            Ok(selection) => selection,
            Err(error) => {
                ctx.reply(request, Reply::Run(RunUpdate::Refused(error)));
                return;
            }
        };
        let id = RunId(ctx.rng.next_u64(Purpose::Nonce));
        let selected = RunUpdate::Selected {
            id,
            members: members.clone(),
            left,
            process: net.process(),
            inherited: self.offers.inherited().to_vec(),
        };
        ctx.reply(request, Reply::Run(selected));
        if run.dry_run {
            ctx.reply(request, Reply::Run(RunUpdate::Done));
            return;
        }
        if is_full && let Some(oldest) = abandoned {
            self.asked.remove(oldest);
        }
        self.asked
            .push(Asking::new(ctx, net, request, id, run, members));
    }

    /// Returns the run that `request` started, unless the run is over or abandoned.
    pub(super) fn find_by_request(&mut self, request: RequestId) -> Option<&mut Asking> {
        self.asked
            .iter_mut()
            .find(|run| run.shared.request == Some(request))
    }

    /// Stops all runs that this node has asked for. Called when this node is stopping.
    pub(super) fn stop_all(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        for run in &mut self.asked {
            run.stop(ctx, net, "the asking agent is stopping");
            if run.shared.run.wait_for_restart.is_some() {
                run.shared.update(ctx, RunUpdate::AskerStops);
            }
        }
    }

    /// Stops our own runs, and declines those of others.
    pub(super) fn on_leave(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        self.stop_all(ctx, net);
        self.offers.on_leave(ctx, net);
    }

    /// Handles the message in a carrier. Returns the encoded answer to a `Fetch` on a stream. All
    /// other messages are answered in datagrams.
    pub(super) fn on_carrier(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        carrier: &Query,
        channel: Channel,
    ) -> Option<Box<[u8]>> {
        let envelope = message::read(carrier, &ctx.config.name)?;
        let sender = ctx.table.named(&envelope.from)?;
        // Any offer may be a replay. A live asker cancels a replayed offer by answering our `Ready`
        // with `Release`. An asker that is gone cannot do that, and the offer would block this
        // node's other handlers until it expires. So ignore the offer if the asker is not live.
        if matches!(envelope.message, Message::Offer { .. }) && !sender.is_live() {
            return None;
        }
        if let Message::Fetch(nonce) = envelope.message {
            if channel != Channel::Stream {
                return None;
            }
            let result = self.offers.fetch(envelope.id, nonce)?;
            return Some(net.encode(ctx, envelope.id, Message::whole_result(nonce, result)));
        }
        self.on_message(ctx, net, envelope);
        None
    }

    fn on_message(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, envelope: Envelope) {
        let Envelope { from, id, message } = envelope;
        let run = self.asked.iter_mut().find(|run| run.shared.id == id);
        if !message.is_for_asker() {
            if run.is_some_and(|it| it.shared.run.wait_for_restart.is_some()) {
                self.offers.await_own_restart(id);
            }
            self.offers.on_message(ctx, net, id, from, message);
            return;
        }
        match run.filter(|run| run.awaits(&from)) {
            Some(run) => run.step(ctx, net, &from, |it, env| it.on_message(env, message)),
            // No run awaits this member, so no confirmation will follow. Release the member, which
            // would otherwise keep its other handlers waiting.
            None if matches!(message, Message::Ready(_)) && net.may_react(ctx, &from) => {
                net.answer(ctx, &from, id, Message::Release);
            }
            None => (),
        }
    }

    /// Returns `true` if `response` is a legacy agent's ack or response for one of our runs.
    pub(super) fn is_legacy_response(&self, response: &QueryResponse) -> bool {
        self.asked
            .iter()
            .any(|run| QueryIds::of(run.shared.id).contains(response.id))
    }

    /// Handles a legacy agent's ack or response. The caller checks [`Self::is_legacy_response`]
    /// first.
    pub(super) fn on_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        response: QueryResponse,
    ) {
        let mut runs = self.asked.iter_mut();
        if let Some(run) = runs.find(|run| QueryIds::of(run.shared.id).contains(response.id)) {
            let from = response.from.clone();
            run.step(ctx, net, &from, |it, env| it.on_response(env, response));
        }
    }

    /// Returns the run that uses `key` to ask for process ids (see `restart.rs`).
    pub(super) fn polling_for(&mut self, key: QueryKey) -> Option<&mut Asking> {
        self.asked
            .iter_mut()
            .find(|run| restart::poll_key(run.shared.id) == key)
    }

    /// Handles a member's answer to a request for its process id.
    pub(super) fn on_process(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        key: QueryKey,
        from: &Name,
        answer: &ProcessAnswer,
    ) {
        if let Some(run) = self.polling_for(key) {
            run.step(ctx, net, from, |it, env| it.on_process(env, answer));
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

    /// Returns the request to send on a stream that has just connected, or `None` if the run no
    /// longer needs the stream.
    pub(super) fn transfer_request(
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

    /// Handles the end of a transfer. After a failure, the next poll leads to a new attempt.
    pub(super) fn on_transfer_end(&mut self, id: RunId, member: &Name) {
        let run = self.asked.iter_mut().find(|run| run.shared.id == id);
        if let Some(target) = run.and_then(|run| run.target(member)) {
            target.is_in_transfer = false;
        }
    }

    /// Does the work that is due, and arms the timer for the rest.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        // Repeat until this node has no more messages to itself. If it is a member of its own run,
        // its asker side and its member side answer each other.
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
        for mut run in self.asked.extract_if(.., |run| run.is_over()) {
            run.report_latecomers(ctx);
            run.shared.update(ctx, RunUpdate::Done);
        }
        let asked = self.asked.iter().filter_map(|run| run.next_due(ctx.now));
        let asked = asked.min().map(|at| self.pace.delay(ctx.now, at));
        match asked.into_iter().chain(self.offers.next_due()).min() {
            Some(at) => ctx.arm(Timer::Runs, at),
            None => ctx.timers.disarm(Timer::Runs),
        }
    }

    /// Continues with the runs whose handlers the driver still has after this node's move.
    #[cfg(feature = "record")]
    pub(super) fn take_over(&mut self, old: &Self) {
        let Self {
            offers,
            // The move ends the commands that have asked for runs.
            asked: _,
            pace: _,
        } = old;
        self.offers.clone_from(offers);
    }
}
