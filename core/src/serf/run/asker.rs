//! The asker's side of a run: decides which member is next, and reports the results.
//!
//! Invariants:
//! - At most `batch` members hold a slot. A member holds one from its offer until its outcome is
//!   known, and then for the pause. An `unknown` one holds it until its timeout.
//! - Every stop goes through [`Asking::stop`], after which no member gets its first confirmation.
//! - Each selected member gets exactly one result.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::select::{LEFT, absence, has_left};
use super::target::{Env, Step, Target};
use super::transport::Transport;
use crate::api::io::RequestId;
use crate::api::open::Note;
use crate::api::run::{Run, RunId, RunResult, RunStatus, RunUpdate};
use crate::base::lamport::LamportTime;
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::direct::Pace;
use crate::state::ctx::Ctx;

/// The time that a program has to save the results, or to pause the run, before this node restarts.
const OWN_START_DELAY: Duration = Duration::from_secs(2);

/// A run that this node has asked for.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Asking {
    pub(in crate::serf) shared: Shared,
    /// Set if the members were selected by name, so that those that leave are not excused.
    is_by_name: bool,
    batch: usize,
    /// The errors that are still allowed.
    errors_left: usize,
    /// The members that have had no offer yet, in their order.
    waiting: VecDeque<Name>,
    /// This node, while its restart has to wait for the results of all others.
    last: Option<Name>,
    /// The members that have had an offer, until their result is reported.
    active: SortedMap<Name, Target>,
    due: SortedSet<(Time, Name)>,
    /// The active members that have given up their slot, because only their output is missing.
    settled: SortedSet<Name>,
    /// When the slots of finished members become free.
    held: Vec<Time>,
}

/// The state that all members of a run share.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Shared {
    /// The request that gets the updates. `None` once the program has abandoned the run, which then
    /// only logs the results of the members that have started.
    pub(super) request: Option<RequestId>,
    pub(super) id: RunId,
    pub(super) run: Run,
    /// The newest Lamport time that an agent without runs has acked. All members share it, because
    /// every new one advances the query clock of the whole cluster.
    pub(super) ltime: Option<LamportTime>,
    /// The output of the members that have yet to restart.
    pub(super) kept_bytes: usize,
    /// Set while the reader of the results is behind or silent.
    pub(in crate::serf) is_paused: bool,
}

impl Shared {
    pub(super) fn update(&self, ctx: &mut Ctx<'_>, update: RunUpdate) {
        if let Some(request) = self.request {
            super::update(ctx, request, update);
        }
    }
}

impl Asking {
    /// Creates a run. Members that are listed as failed or left are reported at once.
    pub(super) fn new(
        ctx: &mut Ctx<'_>,
        request: RequestId,
        id: RunId,
        mut run: Run,
        members: Vec<Name>,
    ) -> Self {
        let (selected, restarts) = (members.len(), run.wait_for_restart.is_some());
        let mut asking = Self {
            is_by_name: run.nodes.take().is_some(),
            batch: run.batch_size(selected).unwrap_or(selected),
            errors_left: run.batch.map_or(selected, |_| run.max_errors.of(selected)),
            shared: Shared {
                request: Some(request),
                id,
                run,
                ltime: None,
                kept_bytes: 0,
                is_paused: false,
            },
            waiting: VecDeque::new(),
            last: None,
            active: SortedMap::new(),
            due: SortedSet::new(),
            settled: SortedSet::new(),
            held: Vec::new(),
        };
        for name in members {
            if let Some(absence) = absence(ctx, &name) {
                asking.report(ctx, name, RunResult::new(RunStatus::Unreachable, absence));
            } else if restarts && name == ctx.config.name {
                asking.last = Some(name);
            } else {
                asking.waiting.push_back(name);
            }
        }
        asking
    }

    /// Returns `true` from the offer to a member until its result.
    pub(super) fn awaits(&self, name: &Name) -> bool {
        self.active.contains_key(name)
    }

    pub(super) fn target(&mut self, name: &Name) -> Option<&mut Target> {
        self.active.get_mut(name)
    }

    pub(super) fn is_over(&self) -> bool {
        self.waiting.is_empty() && self.active.is_empty() && self.last.is_none()
    }

    /// Skips all members that have not started.
    pub(in crate::serf) fn stop(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, why: &str) {
        let offered = self.active.iter().filter(|(_, it)| !it.has_started());
        let mut names = Vec::from_iter(offered.map(|(name, _)| name.clone()));
        names.extend(self.waiting.drain(..).chain(self.last.take()));
        for name in names {
            self.release(ctx, net, &name);
            if has_left(ctx, &name) {
                self.report_left(ctx, name);
            } else {
                self.report(ctx, name, RunResult::new(RunStatus::Skipped, why));
            }
        }
    }

    /// Stops the run, and sends no more updates.
    pub(in crate::serf) fn abandon(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>) {
        (self.shared.request, self.shared.is_paused) = (None, false);
        self.stop(ctx, net, "interrupted");
    }

    /// Lets an active member handle an input, and carries out the step that it returns.
    pub(super) fn step(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        name: &Name,
        handle: impl FnOnce(&mut Target, &mut Env<'_, '_, '_>) -> Step,
    ) {
        let Some(target) = self.active.get_mut(name) else {
            return;
        };
        self.due.remove(&(target.due, name.clone()));
        target.discount_stall(ctx);
        let shared = &mut self.shared;
        let step = handle(
            target,
            &mut Env {
                ctx,
                net,
                shared,
                name,
            },
        );
        self.due.insert((target.due, name.clone()));
        let deadline = target.has_started().then_some(target.deadline);
        match step {
            Step::Continue => (),
            Step::Settle(status) => {
                self.settled.insert(name.clone());
                self.settle(ctx, net, status, deadline);
            }
            Step::Finish(result) => {
                let status = result.status;
                self.release(ctx, net, name);
                self.report(ctx, name.clone(), result);
                if !self.settled.remove(name) {
                    self.settle(ctx, net, status, deadline);
                }
            }
            Step::Left => {
                self.release(ctx, net, name);
                self.report_left(ctx, name.clone());
            }
        }
    }

    /// Decides when a member's slot becomes free, and counts an error. Only a member that has
    /// started has a `deadline`.
    fn settle(
        &mut self,
        ctx: &mut Ctx<'_>,
        net: &mut Transport<'_>,
        status: RunStatus,
        deadline: Option<Time>,
    ) {
        let run = &self.shared.run;
        // A restarted member is `ok` only after the pause.
        let has_paused = status == RunStatus::Ok && run.wait_for_restart.is_some();
        if let Some(deadline) = deadline.filter(|_| run.batch.is_some() && !has_paused) {
            let may_still_run = status == RunStatus::Unknown && ctx.now < deadline;
            let end = if may_still_run { deadline } else { ctx.now };
            self.held.push(end + run.pause);
        }
        if status != RunStatus::Ok {
            match self.errors_left.checked_sub(1) {
                Some(left) => self.errors_left = left,
                None => self.stop(ctx, net, "error limit exceeded"),
            }
        }
    }

    fn release(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, name: &Name) {
        if let Some(target) = self.active.remove(name) {
            self.due.remove(&(target.due, name.clone()));
            let shared = &mut self.shared;
            target.release(&mut Env {
                ctx,
                net,
                shared,
                name,
            });
        }
    }

    fn report(&self, ctx: &mut Ctx<'_>, name: Name, result: RunResult) {
        let logged = (self.shared.id, name.clone(), result.summary());
        ctx.notes.push(Note::RunReported(Box::new(logged)));
        self.shared.update(ctx, RunUpdate::Result(name, result));
    }

    fn report_left(&self, ctx: &mut Ctx<'_>, name: Name) {
        if !self.is_by_name {
            self.shared.update(ctx, RunUpdate::Left(name.clone()));
        }
        self.report(ctx, name, RunResult::new(RunStatus::Unreachable, LEFT));
    }

    /// Polls the members that are due, and fills the batch.
    pub(super) fn advance(&mut self, ctx: &mut Ctx<'_>, net: &mut Transport<'_>, pace: &mut Pace) {
        while let Some((_, name)) = self.due.first().filter(|(at, _)| *at <= ctx.now).cloned()
            && pace.take(ctx.now, 1)
        {
            self.step(ctx, net, &name, Target::poll);
        }
        self.held.retain(|&until| until > ctx.now);
        while self.has_place()
            && pace.take(ctx.now, 1)
            && let Some(name) = self.waiting.pop_front()
        {
            let target = Target::new(ctx.now, self.shared.run.timeout);
            self.active.insert(name.clone(), target);
            self.step(ctx, net, &name, Target::poll);
        }
        if self.waiting.is_empty()
            && self.active.is_empty()
            && !self.shared.is_paused
            && let Some(own) = self.last.take()
        {
            self.shared.update(ctx, RunUpdate::AskerIsNext);
            self.waiting.push_back(own);
            self.batch = 1;
            self.held.push(ctx.now + OWN_START_DELAY);
        }
    }

    /// Returns `true` if the next member can get its offer.
    fn has_place(&self) -> bool {
        let running = self.active.len().saturating_sub(self.settled.len());
        let taken = running.saturating_add(self.held.len());
        !self.waiting.is_empty() && !self.shared.is_paused && taken < self.batch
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
}
