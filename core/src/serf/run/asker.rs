//! The asker's side of a run: offers it batch by batch, confirms starts and collects the results.

use alloc::collections::VecDeque;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::{Message, Tag};
use super::transport::{Transport, fits};
use super::{patience, update};
use crate::api::event::{QueryKey, Status};
use crate::api::io::RequestId;
use crate::api::run::{Run, RunId, RunResult, RunStatus, RunUpdate};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::{Name, QueryId};
use crate::serf::direct::Pace;
use crate::state::ctx::Ctx;
use crate::wire::{Query, QueryResponse};

/// Polls per probe interval while an answer is missing. If 20 percent of all packets are lost, fewer
/// than one in ten million healthy members is given up.
const POLLS: u32 = 4;
/// Attempts to send a payload or to fetch an output over TCP.
const TRANSFER_ATTEMPTS: u8 = 3;

const OVER_LIMIT: &str = "error limit exceeded";
const NO_PAYLOAD: &str = "the payload could not be sent over TCP";
const NO_CONNECTION: &str = "it could not be reached over TCP";
const NO_OUTPUT: &str = "it could not be fetched over TCP";
const NO_PLAIN_ANSWER: &str = "no answer to a plain query (Serf or Villein 0.1.0): it has no handler, or that failed, \
                               was slow, or printed nothing or too much";

/// A run that this node has asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Asking {
    pub(super) request: RequestId,
    pub(super) id: RunId,
    run: Run,
    batch: usize,
    /// The errors that are still allowed. `None` once there were more.
    errors_left: Option<usize>,
    /// The members that have had no offer yet, in their order.
    waiting: VecDeque<Name>,
    /// The members that have had one, until their result is reported.
    active: SortedMap<Name, Target>,
    due: SortedSet<(Time, Name)>,
    /// The deadlines of `unknown` members, which keep their place in the batch.
    held: Vec<Time>,
    /// Number of active members whose handlers have ended, which have given up their place.
    fetching: usize,
    /// The newest Lamport time that an agent without runs has acked. All members share it, because
    /// every new one advances the query clock of the whole cluster.
    ltime: Option<LamportTime>,
    /// Set while the reader of the results is behind.
    pub(in crate::serf) is_paused: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Target {
    phase: Phase,
    deadline: Time,
    due: Time,
    /// The sum of the pauses between polls since the last answer. It does not grow while this node
    /// is stalled.
    silence: Duration,
    offers: u8,
    /// Set while it needs or has a stream, and the number of streams so far.
    is_in_transfer: bool,
    transfers: u8,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    Offered,
    /// The run waits behind other handlers of the member.
    Queued,
    /// The member has sent an ack, so it does not know runs and gets a plain query.
    Plain,
    /// That query was sent.
    Queried,
    /// The start was confirmed with this nonce.
    Confirmed(u64),
    /// The result has arrived without its output.
    Fetching(u64, RunResult),
}

impl Phase {
    const fn has_started(&self) -> bool {
        matches!(
            self,
            Self::Queried | Self::Confirmed(_) | Self::Fetching(..)
        )
    }
}

impl Asking {
    /// Creates a run. Members that are listed as failed are reported at once.
    pub(super) fn new(
        ctx: &mut Ctx<'_>,
        request: RequestId,
        id: RunId,
        mut run: Run,
        members: Vec<Name>,
    ) -> Self {
        let selected = members.len();
        let mut waiting = VecDeque::new();
        for name in members {
            if let Some(absence) = absence(ctx, &name) {
                let result = RunResult::new(RunStatus::Unreachable, absence);
                update(ctx, request, RunUpdate::Result(name, result));
            } else {
                waiting.push_back(name);
            }
        }
        run.nodes = None;
        Self {
            request,
            id,
            batch: run.batch_size(selected).unwrap_or(selected),
            errors_left: Some(run.batch.map_or(selected, |_| run.max_errors.of(selected))),
            run,
            waiting,
            active: SortedMap::new(),
            due: SortedSet::new(),
            held: Vec::new(),
            fetching: 0,
            ltime: None,
            is_paused: false,
        }
    }

    /// Returns `true` from the offer to a member until its result.
    pub(super) fn awaits(&self, name: &Name) -> bool {
        self.active.contains_key(name)
    }

    pub(super) fn is_over(&self) -> bool {
        self.waiting.is_empty() && self.active.is_empty()
    }

    /// Skips all members that have not started.
    pub(in crate::serf) fn stop(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, why: &str) {
        self.skip(ctx, net, why, |phase| !phase.has_started());
    }

    /// Skips the waiting members, and the active ones in some phases.
    fn skip(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        why: &str,
        is_skipped: fn(&Phase) -> bool,
    ) {
        let active = self.active.iter().filter(|(_, it)| is_skipped(&it.phase));
        let active = Vec::from_iter(active.map(|(name, _)| name.clone()));
        for name in active.into_iter().chain(core::mem::take(&mut self.waiting)) {
            self.finish(ctx, net, &name, RunResult::new(RunStatus::Skipped, why));
        }
    }

    /// Reports the result of a member.
    fn finish(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        name: &Name,
        result: RunResult,
    ) {
        let (status, mut is_counted) = (result.status, false);
        if let Some(target) = self.active.remove(name) {
            self.due.remove(&(target.due, name.clone()));
            is_counted = matches!(target.phase, Phase::Fetching(..));
            self.fetching = self.fetching.saturating_sub(is_counted.into());
            net.ask(ctx, name, self.id, Message::Release);
            if status == RunStatus::Unknown {
                self.held.push(target.deadline);
            }
        }
        update(ctx, self.request, RunUpdate::Result(name.clone(), result));
        if !is_counted {
            self.count(ctx, net, status);
        }
    }

    /// Counts an error. Beyond the limit, only members whose offer is in flight still start.
    fn count(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, status: RunStatus) {
        if !matches!(status, RunStatus::Ok | RunStatus::Skipped)
            && let Some(left) = self.errors_left
        {
            self.errors_left = left.checked_sub(1);
            if self.errors_left.is_none() {
                self.skip(ctx, net, OVER_LIMIT, |phase| *phase == Phase::Queued);
            }
        }
    }

    /// Handles a message of an active member.
    pub(super) fn on_message(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        from: &Name,
        message: Message,
    ) {
        let Some(target) = self.active.get_mut(from) else {
            return;
        };
        let is_offered = matches!(target.phase, Phase::Offered | Phase::Queued);
        let confirmed = match target.phase {
            Phase::Confirmed(nonce) | Phase::Fetching(nonce, ..) => Some(nonce),
            Phase::Offered | Phase::Queued | Phase::Plain | Phase::Queried => None,
        };
        let mut pause = ctx.config.swim.probe_interval;
        match message {
            Message::Queued if is_offered && self.errors_left.is_none() => {
                return self.finish(
                    ctx,
                    net,
                    from,
                    RunResult::new(RunStatus::Skipped, OVER_LIMIT),
                );
            }
            Message::Queued if is_offered => target.phase = Phase::Queued,
            Message::NeedsPayload if is_offered => {
                if !target.request_transfer(net, self.id, from, 0) {
                    return self.finish(
                        ctx,
                        net,
                        from,
                        RunResult::new(RunStatus::Unreachable, NO_PAYLOAD),
                    );
                }
            }
            Message::Declined(mut result) if is_offered => {
                result.limit();
                if result.status != RunStatus::NoHandler {
                    result.status = RunStatus::Unreachable;
                }
                return self.finish(ctx, net, from, result);
            }
            Message::Ready(nonce) if is_offered && ctx.now < target.deadline => {
                (target.phase, target.transfers) = (Phase::Confirmed(nonce), 0);
                let confirm = Message::Confirm(nonce, target.deadline.since(ctx.now));
                net.ask(ctx, from, self.id, confirm);
                update(ctx, self.request, RunUpdate::Started(from.clone()));
                pause /= POLLS;
            }
            Message::Running(nonce) if confirmed == Some(nonce) => (),
            Message::Lost(nonce) if confirmed == Some(nonce) => {
                let result = target.lost("the agent restarted, or gave up waiting for this one");
                return self.finish(ctx, net, from, result);
            }
            Message::Ended(nonce, result, missing) if confirmed == Some(nonce) => {
                self.on_end(ctx, net, from, (nonce, result, missing));
            }
            Message::Offer { .. }
            | Message::Confirm(..)
            | Message::Fetch(_)
            | Message::Release
            | Message::NeedsPayload
            | Message::Queued
            | Message::Declined(_)
            | Message::Ready(_)
            | Message::Running(_)
            | Message::Lost(_)
            | Message::Ended(..) => return,
        }
        self.schedule(ctx, from, pause, true);
    }

    /// Handles a result that lacks `missing` bytes of output.
    fn on_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        from: &Name,
        (nonce, mut result, missing): (u64, RunResult, usize),
    ) {
        result.limit();
        // The handlers were allowed to start, whatever the member says.
        if matches!(result.status, RunStatus::Unreachable | RunStatus::Skipped) {
            result.status = RunStatus::Unknown;
        }
        let Some(target) = self.active.get_mut(from).filter(|_| missing > 0) else {
            return self.finish(ctx, net, from, result);
        };
        if !target.request_transfer(net, self.id, from, missing) {
            result.lose_output(NO_OUTPUT);
            return self.finish(ctx, net, from, result);
        }
        if let Phase::Confirmed(_) = target.phase {
            target.phase = Phase::Fetching(nonce, result.summary());
            self.fetching = self.fetching.saturating_add(1);
            self.count(ctx, net, result.status);
        }
    }

    /// Handles the ack of an offer, or the response to the plain query that follows it.
    pub(super) fn on_response(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        response: QueryResponse,
    ) {
        let from = &response.from;
        let Some(target) = self.active.get_mut(from) else {
            return;
        };
        if response.ack && matches!(target.phase, Phase::Offered | Phase::Queued) {
            self.ltime = self.ltime.max(Some(response.ltime.min(net.clock())));
            net.witness(ctx, response.ltime);
            target.phase = Phase::Plain;
            target.request_transfer(net, self.id, from, 0);
        } else if !response.ack && target.phase == Phase::Queried {
            let mut result = RunResult::new(RunStatus::Ok, "");
            result.stdout = response.payload.into();
            result.duration = self
                .run
                .timeout
                .saturating_sub(target.deadline.since(ctx.now));
            result.limit();
            self.finish(ctx, net, from, result);
        }
    }

    /// Sets the time of a member's next poll. With `is_heard`, it has just answered.
    fn schedule(&mut self, ctx: &Ctx<'_>, name: &Name, pause: Duration, is_heard: bool) {
        let Some(target) = self.active.get_mut(name) else {
            return;
        };
        self.due.remove(&(target.due, name.clone()));
        let silence = if is_heard {
            Duration::ZERO
        } else {
            target.silence
        };
        target.silence = silence.saturating_add(pause);
        target.due = (ctx.now + pause).max(ctx.now.next());
        if ctx.now < target.deadline {
            target.due = target.due.min(target.deadline);
        }
        self.due.insert((target.due, name.clone()));
    }

    /// Polls the members that are due, and fills the batch.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, pace: &mut Pace) {
        while let Some((_, name)) = self.due.first().filter(|(at, _)| *at <= ctx.now).cloned()
            && pace.take(ctx.now, 1)
        {
            self.poll(ctx, net, &name);
        }
        self.held.retain(|&until| until > ctx.now);
        while self.has_place()
            && pace.take(ctx.now, 1)
            && let Some(name) = self.waiting.pop_front()
        {
            self.active
                .insert(name.clone(), Target::new(ctx.now + self.run.timeout));
            self.poll(ctx, net, &name);
        }
    }

    /// Returns `true` if the next member can get its offer.
    fn has_place(&self) -> bool {
        let running = self.active.len().saturating_sub(self.fetching);
        let taken = running.saturating_add(self.held.len());
        !self.waiting.is_empty() && !self.is_paused && taken < self.batch
    }

    /// Returns when [`Self::advance`] has work.
    pub(super) fn next_due(&self, now: Time) -> Option<Time> {
        let times = [
            self.due.first().map(|&(at, _)| at),
            self.held.iter().min().copied(),
            self.has_place().then_some(now),
        ];
        times.into_iter().flatten().min()
    }

    /// Sends a member the offer or the confirmation, or gives up on it.
    fn poll(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, name: &Name) {
        let Some(target) = self.active.get_mut(name) else {
            return;
        };
        if let Some(result) = target.give_up(ctx, name) {
            return self.finish(ctx, net, name, result);
        }
        let remaining = target.deadline.since(ctx.now);
        match target.phase {
            Phase::Offered | Phase::Queued if *name == ctx.config.name => {
                net.loop_back(ctx, self.id, offer(&self.run, net, remaining, true));
            }
            Phase::Offered | Phase::Queued => {
                target.offers = target.offers.wrapping_add(1);
                // An agent that has just restarted ignores the shared time, so repeats take a new one.
                let shared = self.ltime.filter(|_| target.offers == 1);
                let to = (
                    name,
                    key(net, shared, Tag::of(self.id).offer(target.offers)),
                );
                let carrier =
                    |whole| net.offer(ctx, to, self.id, offer(&self.run, net, remaining, whole));
                let is_small = self.run.payload.len() <= ctx.config.swim.packet_bytes;
                let whole = is_small.then(|| carrier(true)).filter(|it| fits(ctx, it));
                let carrier = whole.unwrap_or_else(|| carrier(false));
                net.send(ctx, name, carrier);
            }
            Phase::Confirmed(nonce) | Phase::Fetching(nonce, ..) => {
                net.ask(ctx, name, self.id, Message::Confirm(nonce, remaining));
            }
            Phase::Plain => {
                if !target.request_transfer(net, self.id, name, 0) {
                    let result = RunResult::new(RunStatus::Unreachable, NO_CONNECTION);
                    return self.finish(ctx, net, name, result);
                }
            }
            Phase::Queried => (),
        }
        self.schedule(ctx, name, ctx.config.swim.probe_interval / POLLS, false);
    }

    /// Returns the message for a stream to this member that has just connected.
    pub(super) fn transfer_request(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        name: &Name,
    ) -> Option<Query> {
        let target = self.active.get_mut(name)?;
        let (remaining, tag) = (target.deadline.since(ctx.now), Tag::of(self.id));
        match target.phase {
            Phase::Offered | Phase::Queued => {
                let offer = offer(&self.run, net, remaining, true);
                Some(net.offer(
                    ctx,
                    (name, key(net, self.ltime, tag.offer(0))),
                    self.id,
                    offer,
                ))
            }
            // A stream delivers it once. Repeated datagrams could reach two processes.
            Phase::Plain => {
                target.phase = Phase::Queried;
                let key = key(net, self.ltime, tag.query());
                self.ltime = Some(key.ltime);
                net.witness(ctx, key.ltime);
                update(ctx, self.request, RunUpdate::Started(name.clone()));
                let carrier = net.offer(ctx, (name, key), self.id, Message::Release);
                Some(plain_query(ctx, &self.run, remaining, carrier))
            }
            Phase::Fetching(nonce, ..) => Some(net.carrier(ctx, self.id, Message::Fetch(nonce))),
            Phase::Queried | Phase::Confirmed(_) => None,
        }
    }

    pub(super) fn on_transfer_end(&mut self, name: &Name) {
        if let Some(target) = self.active.get_mut(name) {
            target.is_in_transfer = false;
        }
    }
}

/// Returns the key of a query for an agent without runs: with the `shared` Lamport time of the run,
/// unless that is missing or will soon be rejected as too old.
fn key(net: &Transport<'_>, shared: Option<LamportTime>, id: QueryId) -> QueryKey {
    let is_recent = |it: &LamportTime| net.clock().0.saturating_sub(it.0) < limits::SEEN_TIMES / 2;
    let ltime = shared.filter(is_recent).unwrap_or_else(|| net.clock());
    QueryKey { ltime, id }
}

impl Target {
    const fn new(deadline: Time) -> Self {
        Self {
            phase: Phase::Offered,
            deadline,
            due: Time::ZERO,
            silence: Duration::ZERO,
            offers: 0,
            is_in_transfer: false,
            transfers: 0,
        }
    }

    /// Queues the member for a stream, unless it has one. Returns `false` after too many attempts.
    fn request_transfer(
        &mut self,
        net: &mut Transport<'_>,
        run: RunId,
        name: &Name,
        bytes: usize,
    ) -> bool {
        if !self.is_in_transfer {
            self.is_in_transfer = true;
            self.transfers = self.transfers.saturating_add(1);
            net.transfer(name, run, bytes);
        }
        self.transfers <= TRANSFER_ATTEMPTS
    }

    /// Returns the result if there is no point in waiting longer.
    fn give_up(&self, ctx: &Ctx<'_>, name: &Name) -> Option<RunResult> {
        let (is_late, is_silent) = (ctx.now >= self.deadline, self.silence >= patience(ctx));
        let unreachable = |reason| Some(RunResult::new(RunStatus::Unreachable, reason));
        match self.phase {
            Phase::Queued if is_late && !is_silent => {
                unreachable("still waiting for other handlers at the timeout".into())
            }
            Phase::Offered if is_late && !is_silent && self.transfers > 0 => {
                unreachable(NO_PAYLOAD.into())
            }
            Phase::Offered | Phase::Queued if is_late || is_silent => {
                unreachable(absence(ctx, name).unwrap_or_else(|| "no answer".into()))
            }
            Phase::Plain if is_late => unreachable("no connection before the timeout".into()),
            Phase::Plain => unreachable(absence(ctx, name)?),
            Phase::Queried if is_late => Some(RunResult::new(RunStatus::Unknown, NO_PLAIN_ANSWER)),
            // Such agents do not answer polls, so the failure detector decides.
            Phase::Queried => absence(ctx, name).map(|_| self.lost("contact was lost")),
            Phase::Confirmed(_) if is_silent => Some(self.lost("contact was lost")),
            Phase::Confirmed(_) if ctx.now >= self.deadline + patience(ctx) => Some(
                RunResult::new(RunStatus::Unknown, "still running after the timeout"),
            ),
            // The first attempt may have waited for its turn.
            Phase::Fetching(..) if is_late && self.transfers > 1 => Some(self.lost(NO_OUTPUT)),
            Phase::Fetching(..) if is_silent => Some(self.lost("contact was lost")),
            Phase::Offered | Phase::Queued | Phase::Confirmed(_) | Phase::Fetching(..) => None,
        }
    }

    /// Returns the result of a member that has started and will say no more.
    fn lost(&self, why: &str) -> RunResult {
        let Phase::Fetching(_, result) = &self.phase else {
            return RunResult::new(RunStatus::Unknown, why);
        };
        let mut result = result.clone();
        result.lose_output(why);
        result
    }
}

/// Returns the offer of a run, with its payload if it is `whole`.
fn offer(run: &Run, net: &Transport<'_>, remaining: Duration, whole: bool) -> Message {
    Message::Offer {
        ltime: net.clock(),
        name: run.name.clone(),
        payload: whole.then(|| run.payload.clone()),
        remaining,
    }
}

/// Turns a carrier for one member into the query that replaces the run there.
fn plain_query(ctx: &Ctx<'_>, run: &Run, timeout: Duration, carrier: Query) -> Query {
    Query {
        node: ctx.config.name.clone(),
        ack: false,
        timeout,
        name: run.name.clone(),
        payload: run.payload.clone(),
        ..carrier
    }
}

/// Describes a member that is listed as failed or left. Returns `None` for any other.
fn absence(ctx: &Ctx<'_>, name: &Name) -> Option<String> {
    let member = ctx.table.named(name);
    let (status, since) = member.map_or((Status::None, ctx.now), |it| (it.status, it.status_since));
    Some(match (status, ctx.now.since(since).as_secs()) {
        (Status::Alive | Status::Leaving, _) => return None,
        (Status::Left | Status::None, _) => "it has left".into(),
        (Status::Failed, seconds @ ..120) => alloc::format!("failed for {seconds}s"),
        (Status::Failed, seconds @ ..7_200) => alloc::format!("failed for {}m", seconds / 60),
        (Status::Failed, seconds) => alloc::format!("failed for {}h", seconds / 3_600),
    })
}
