//! Event handlers: decides which script runs when, and runs it (cli.md 4).
//!
//! An event that some handler matches waits in the queue. It becomes *active* when the concurrency
//! limit allows it, which by default is one event at a time. Its scripts then run one after
//! another, in the order of the configuration. A script is a process whose pipes are served by the
//! poll loop, so nothing here blocks. Other events do not wait for processes that a script leaves
//! running.
//!
//! Runs (`serf run`) wait among the events, unless `run_concurrency` gives them a [`Lane`] of their
//! own. The core has no handler queue: it tells this module when to queue, start or drop a run.
//!
//! A running handler is not killed when its agent stops. The next agent process *adopts* it: it
//! counts the handler against the same limits, and tells its core which runs it has inherited.
//!
//! Nothing here knows the node. [`Handlers`] collects what the core must learn, and `../handler_dispatch/`
//! takes it from there and passes it on.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | Queues events and runs, and chooses the next script |
//! | `running.rs` | Starts that script, and follows all running ones to their end |
//! | `retry.rs` | Tries a script again if the host lacks the resources to start it |
//! | `shutdown.rs` | What happens to all of them when the agent stops |
//! | `event_script.rs` | A configured handler: `[FILTER=]SCRIPT` |
//! | `invocation.rs` | An event as its scripts see it: environment and input |
//! | `received.rs` | The log line about an event |
//! | `queue.rs` | The order and the limits of waiting events |
//! | `active_event.rs`, `run.rs` | An active event, and what a run adds to it |
//! | `process.rs`, `pipes.rs` | One script: its process and timeout, and its input and output |
//! | `left_open.rs` | The output of background processes after their script has ended |
//! | `exit_codes.rs` | Keeps the exit code of a handler that outlives the agent |
//! | `succession.rs` | Adopts the handlers of the previous agent, and records ours for the next |
//! | `state_file.rs`, `identity.rs` | The file for that, and how a process is recognised in it |
//! | `check.rs`, `script_file.rs` | Finds out why a handler's program cannot run |

mod active_event;
pub(crate) mod check;
pub(crate) mod event_script;
pub(crate) mod exit_codes;
mod identity;
pub(crate) mod invocation;
pub(crate) mod left_open;
pub(crate) mod pipes;
pub(crate) mod process;
mod queue;
pub(crate) mod received;
mod retry;
pub(crate) mod run;
pub(crate) mod running;
mod script_file;
mod shutdown;
pub(crate) mod state_file;
pub(crate) mod succession;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::mem;
use std::num::NonZeroUsize;
use std::sync::Arc;

use mio::Waker;
use villein::internal::log::Logger;
use villein_core::run::{RunId, RunOffer, RunStatus};
use villein_core::{Event, EventId, LamportTime, Level, Loss, QueryKey, Report};

use crate::event_filter::EventKind;
use crate::handlers::active_event::ActiveEvent;
use crate::handlers::event_script::EventScript;
use crate::handlers::invocation::HandlerEvent;
use crate::handlers::left_open::LeftOpen;
use crate::handlers::queue::Queue;
use crate::handlers::retry::{Retries, Retry};
use crate::handlers::run::{ActiveRun, decline};
use crate::handlers::state_file::Handler;
use crate::handlers::succession::Succession;
use crate::limits::HANDLER_CONCURRENCY_MAX;

/// The queue of events and the events whose scripts are running.
pub(crate) struct Handlers {
    waker: Arc<Waker>,
    /// The queue of [`Lane::Events`].
    waiting: Queue,
    /// The queue of [`Lane::Runs`]. It is empty without `run_concurrency`. The core limits its length.
    runs: VecDeque<HandlerEvent>,
    run_concurrency: Option<NonZeroUsize>,
    /// Events being handled, in the order in which they started.
    active: Vec<ActiveEvent>,
    retries: Retries,
    succession: Succession,
    left_open: VecDeque<LeftOpen>,
    /// The id of the next pipe.
    next_pipe: u64,
    /// User events that arrived after the agent had begun to stop.
    late: Vec<HandlerEvent>,
    /// Set once the waiting user events are left to the next agent.
    holds_user_events: bool,
    /// The missed user event at the head of the queue, while the core records its attempt.
    ready: Option<EventId>,
    /// Set from the core's answer about that event until the next turn.
    is_answered: bool,

    counts: Counts,
    /// Events dropped since the last log line about dropped events.
    unlogged_drops: u64,
    /// Set from a dropped event until the queue is short again.
    has_overflowed: bool,

    // The remaining fields collect reports for the core, until a `take_*` method fetches them.
    /// The user events whose scripts have started, that have none, or that were dropped.
    handled: Vec<EventId>,
    /// The user events that were dropped.
    dropped_times: Vec<LamportTime>,
    /// Queries whose scripts have all ended, or that have none.
    finished_queries: Vec<QueryKey>,
    /// Requests that tell the core about the progress of runs and missed events.
    requests: Vec<Report>,
    /// The handler that keeps runs waiting, as the core was last told.
    blocker: Option<String>,
}

/// A queue together with its limit of concurrency.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Lane {
    Events,
    /// Only used with `run_concurrency`.
    Runs,
}

/// A script that may start now. It is valid until the next call that changes the [`Handlers`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NextScript {
    /// The index of its event among the active ones.
    index: usize,
    pub(crate) kind: EventKind,
    pub(crate) line: String,
}

/// Figures for the metrics. The counters run from the start of the agent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) runs: u64,
    pub(crate) failures: u64,
    pub(crate) dropped: u64,
    pub(crate) waiting: usize,
}

impl Handlers {
    /// Creates an empty queue.
    pub(crate) fn new(waker: Arc<Waker>, succession: Succession) -> Self {
        Self {
            waker,
            waiting: Queue::default(),
            runs: VecDeque::new(),
            run_concurrency: None,
            blocker: None,
            unlogged_drops: 0,
            active: Vec::new(),
            retries: Retries::default(),
            succession,
            left_open: VecDeque::new(),
            next_pipe: 0,
            counts: Counts::default(),
            has_overflowed: false,
            handled: Vec::new(),
            late: Vec::new(),
            holds_user_events: false,
            ready: None,
            is_answered: false,
            finished_queries: Vec::new(),
            requests: Vec::new(),
            dropped_times: Vec::new(),
        }
    }

    /// Applies the setting, and moves the waiting runs to the right queue.
    pub(crate) fn set_run_concurrency(&mut self, most: Option<NonZeroUsize>) {
        if mem::replace(&mut self.run_concurrency, most) == most {
            return;
        }
        if most.is_some() {
            let moved = std::iter::from_fn(|| self.waiting.remove_run(|_| true));
            self.runs.extend(moved);
        } else {
            for run in self.runs.drain(..) {
                self.waiting.insert(self.waiting.len(), run);
            }
        }
    }

    /// Returns the lane of an event, given its run if it is one.
    const fn lane_of(&self, run: Option<RunId>) -> Lane {
        if run.is_some() && self.run_concurrency.is_some() {
            Lane::Runs
        } else {
            Lane::Events
        }
    }

    fn active_in(&self, lane: Lane) -> impl Iterator<Item = &ActiveEvent> {
        self.active
            .iter()
            .filter(move |it| self.lane_of(it.event.run_id()) == lane)
    }

    fn adopted_in(&self, lane: Lane) -> impl Iterator<Item = &Handler> {
        self.succession
            .adopted()
            .filter(move |it| self.lane_of(it.run) == lane)
    }

    fn has_room(&self, lane: Lane, concurrency: NonZeroUsize) -> bool {
        let taken = self.active_in(lane).count() + self.adopted_in(lane).count();
        taken < concurrency.get().min(HANDLER_CONCURRENCY_MAX)
    }

    /// Takes the next run or event that may be handled now.
    fn pop(
        &mut self,
        event_concurrency: NonZeroUsize,
        needs_attempt: impl Fn(EventId) -> bool,
    ) -> Option<HandlerEvent> {
        if let Some(run_concurrency) = self.run_concurrency
            && !self.runs.is_empty()
            && self.has_room(Lane::Runs, run_concurrency)
        {
            return self.runs.pop_front();
        }
        if !self.has_room(Lane::Events, event_concurrency) {
            return None;
        }
        let at = self.next_waiting()?;
        let id = self.waiting.iter().nth(at)?.id;
        // Once the core has been asked, its answer decides, even if the event no longer needs an attempt.
        if let Some(id) = id.filter(|&id| self.ready == Some(id) || needs_attempt(id)) {
            if self.ready.replace(id) != Some(id) {
                self.requests.push(Report::EventReady(id));
            }
            return None;
        }
        self.waiting.remove(at)
    }

    /// Takes the core's answer about a missed user event, and removes that event unless it `may_start`.
    pub(crate) fn on_attempt(&mut self, id: EventId, may_start: bool) {
        self.ready = None;
        let at = self.waiting.iter().position(|it| it.id == Some(id));
        if let Some(at) = at.filter(|_| !may_start) {
            self.waiting.remove(at);
        }
        // The core can answer for the next event at once, so going on from here would recurse.
        self.is_answered = true;
        _ = self.waker.wake();
    }

    /// Returns `true` once after [`Self::on_attempt`].
    pub(crate) const fn take_answered(&mut self) -> bool {
        mem::replace(&mut self.is_answered, false)
    }

    /// Returns the position of the first waiting event that this agent will handle.
    fn next_waiting(&self) -> Option<usize> {
        if self.holds_user_events {
            self.waiting.others().next().map(|(at, _)| at)
        } else {
            (!self.waiting.is_empty()).then_some(0)
        }
    }

    /// Queues an event if a script matches it.
    pub(crate) fn add(&mut self, event: &Event, scripts: &[EventScript], logger: &mut Logger) {
        if let Some(event) = HandlerEvent::of(event) {
            self.enqueue(event, scripts, logger);
        }
    }

    /// Queues a run, or declines it.
    pub(crate) fn offer(&mut self, run: &RunOffer, scripts: &[EventScript], logger: &mut Logger) {
        self.enqueue(HandlerEvent::of_run(run), scripts, logger);
    }

    /// Lets the scripts of a run start.
    pub(crate) fn confirm(&mut self, offer: &RunOffer) {
        for active in &mut self.active {
            if let Some(run) = &mut active.run
                && run.id == offer.id
            {
                run.until = Some(offer.until);
                run.awaits_restart = offer.awaits_restart;
            }
        }
    }

    /// Removes a run that has not started.
    pub(crate) fn withdraw(&mut self, id: RunId) {
        self.active
            .retain(|active| active.event.run_id() != Some(id));
        self.runs.retain(|run| run.run_id() != Some(id));
        self.waiting.remove_run(|run| run == id);
    }

    /// Takes the requests that tell the core about the progress of runs.
    pub(crate) fn take_requests(&mut self) -> Vec<Report> {
        let blocker = self.find_blocker();
        if blocker != self.blocker {
            if let Some(handler) = &blocker {
                self.requests.push(Report::RunsWaitFor(handler.clone()));
            }
            self.blocker = blocker;
        }
        self.requests.extend(self.succession.take_requests());
        mem::take(&mut self.requests)
    }

    /// Takes the request that tells the core of a shortage, or of its end.
    pub(crate) const fn take_shortage(&mut self) -> Option<Report> {
        self.retries.report.take()
    }

    /// Describes the oldest handler that keeps a run waiting, in the syntax of the configuration.
    fn find_blocker(&self) -> Option<String> {
        let lane = if !self.runs.is_empty() {
            Lane::Runs
        } else if self.waiting.others().any(|(_, it)| it.run.is_some()) {
            Lane::Events
        } else {
            return None;
        };
        if let Some(adopted) = self.adopted_in(lane).next() {
            return Some(format!("{}={:.80}", adopted.filter, adopted.line));
        }
        for active in self.active_in(lane) {
            if let Some(script) = &active.script {
                return Some(format!("{}={:.80}", active.filter(), script.line));
            }
        }
        None
    }

    /// Records that no script will start for an event. `status` and `reason` are the result of a run.
    fn give_up(&mut self, event: &HandlerEvent, status: RunStatus, reason: &str) {
        self.finished_queries.extend(event.query);
        self.handled.extend(event.id);
        if let Some(id) = event.run_id() {
            self.requests.push(decline(id, status, reason));
        }
    }

    fn enqueue(&mut self, event: HandlerEvent, scripts: &[EventScript], logger: &mut Logger) {
        if !scripts.iter().any(|script| event.matches(script)) {
            self.give_up(&event, RunStatus::NoHandler, "");
            received::log(&event, logger);
            return log_unmatched(&event, scripts, logger);
        }
        if self.lane_of(event.run_id()) == Lane::Runs {
            return self.runs.push_back(event);
        }
        for dropped in self.waiting.push(event) {
            self.count_dropped(logger);
            self.drop_event(&dropped);
        }
    }

    fn drop_event(&mut self, event: &HandlerEvent) {
        self.give_up(
            event,
            RunStatus::Unreachable,
            "its queue of handlers is full",
        );
        if event.kind == EventKind::User {
            self.dropped_times.push(LamportTime(event.ltime));
        }
    }

    /// Takes the Lamport times of the user events that have not reached a handler, each with the reason.
    pub(crate) fn take_dropped(&mut self) -> Vec<(LamportTime, Loss)> {
        let dropped = self
            .dropped_times
            .drain(..)
            .map(|it| (it, Loss::HandlerQueue));
        let unstarted = self
            .retries
            .missed
            .drain(..)
            .map(|it| (it, Loss::HandlerStart));
        dropped.chain(unstarted).collect()
    }

    /// Takes the user events that the next agent must not handle.
    pub(crate) fn take_handled(&mut self) -> Vec<EventId> {
        mem::take(&mut self.handled)
    }

    fn count_dropped(&mut self, logger: &mut Logger) {
        self.unlogged_drops += 1;
        self.counts.dropped += 1;
        self.has_overflowed = true;
        if self.unlogged_drops == 1 {
            let count = self.waiting.len();
            let problem = format_args!(
                "agent: event handlers lag behind: {count} events wait, new ones are dropped"
            );
            logger.warn(problem);
        }
    }

    pub(crate) fn counts(&self) -> Counts {
        Counts {
            waiting: self.waiting.len(),
            ..self.counts
        }
    }

    /// Returns `true` if the queue drops events.
    pub(crate) const fn is_full(&self) -> bool {
        self.has_overflowed
    }

    /// Takes the queries that no script and no background process will respond to any more.
    pub(crate) fn take_finished(&mut self) -> Vec<QueryKey> {
        let mut finished = mem::take(&mut self.finished_queries);
        finished.retain(|&key| self.left_open.iter().all(|it| it.query() != Some(key)));
        finished
    }

    /// Returns the next script to run, or `None` if nothing can start now. On the way, it ends the
    /// active events that are done, and activates waiting ones in their place.
    pub(crate) fn next_script(
        &mut self,
        scripts: &[EventScript],
        event_concurrency: NonZeroUsize,
        needs_attempt: impl Fn(EventId) -> bool,
        logger: &mut Logger,
    ) -> Option<NextScript> {
        loop {
            let Some(index) = self.active.iter().position(ActiveEvent::is_idle) else {
                let next = self.pop(event_concurrency, &needs_attempt)?;
                self.activate(next, scripts, logger);
                continue;
            };
            let idle = &mut self.active[index];
            if let Some(line) = idle.next_line() {
                let kind = idle.event.kind;
                return Some(NextScript { index, kind, line });
            }
            let done = self.active.remove(index);
            self.finished_queries.extend(done.event.query);
            // If a stop has ended the retries, the next agent may have the resources.
            if !self.retries.is_stopped {
                self.handled.extend(done.unrecorded);
            }
            if let Some(run) = done.run {
                self.requests.push(run.end(&mut self.succession));
            }
        }
    }

    /// Starts handling an event that has left its queue.
    fn activate(&mut self, event: HandlerEvent, scripts: &[EventScript], logger: &mut Logger) {
        if self.waiting.is_short() {
            self.has_overflowed = false;
        }
        self.log_dropped(logger);
        received::log(&event, logger);
        let matching = scripts.iter().filter(|script| event.matches(script));
        let lines: VecDeque<_> = matching.map(|script| script.script.clone()).collect();
        // A reload may have removed the handlers while the event waited.
        if lines.is_empty() {
            log_unmatched(&event, scripts, logger);
            self.give_up(&event, RunStatus::NoHandler, "");
            return;
        }
        if let Some(id) = event.run_id() {
            self.requests.push(Report::RunReady(id));
        }
        self.active.push(ActiveEvent {
            run: event.run_id().map(ActiveRun::new),
            unrecorded: event.id,
            event,
            lines,
            script: None,
            retry: Retry::default(),
        });
    }

    /// Logs how many events were dropped. If the log's rate limit forbids it now, the count is kept
    /// for later.
    fn log_dropped(&mut self, logger: &mut Logger) {
        let dropped = self.unlogged_drops;
        let problem =
            format_args!("agent: {dropped} events were dropped: event handlers lagged behind");
        if dropped > 0 && logger.log_sum(Level::Warn, problem) {
            self.unlogged_drops = 0;
        }
    }

    /// Returns `true` while an event is handled, or waits for this agent.
    pub(crate) fn is_busy(&self) -> bool {
        !self.active.is_empty() || self.next_waiting().is_some()
    }
}

/// Logs that no handler is for an event. A name that differs only in case is probably a typo.
fn log_unmatched(event: &HandlerEvent, scripts: &[EventScript], logger: &mut Logger) {
    let is_near = |script: &&EventScript| {
        script.event == event.kind
            && script.name.as_bytes().eq_ignore_ascii_case(&event.name)
            && !script.name.is_empty()
    };
    if let Some(near) = scripts.iter().find(is_near) {
        let near = near.filter();
        logger.warn(format_args!(
            "agent: No handler for {event}: the filter '{near}' differs in case"
        ));
    } else if !scripts.is_empty() {
        logger.debug(format_args!("agent: No handler for {event}"));
    }
}
