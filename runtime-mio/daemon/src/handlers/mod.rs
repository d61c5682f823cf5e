//! Event handlers: decides which script runs when (cli.md 4).
//!
//! Events are handled in the order of `queue.rs`, one at a time or as many at once as the
//! configuration allows. The scripts for one event run one after another, in the order of the
//! configuration. A script is a process whose pipes are served by the poll loop, so nothing here
//! blocks. Other events do not wait for processes that a script leaves running.
//!
//! Runs wait among the events, unless `run_concurrency` gives them their own queue and limit.
//! Handlers that an earlier agent has left running count against the same limits (`succession.rs`).

pub(crate) mod check;
mod current;
pub(crate) mod event_script;
mod identity;
pub(crate) mod invocation;
mod left_open;
pub(crate) mod process;
mod queue;
pub(crate) mod run;
mod script_file;
mod state_file;
pub(crate) mod succession;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use mio::{Registry, Waker};
use villein_core::event::{Event, QueryKey};
use villein_core::limits::RUN_OUTPUT_BYTES_MAX;
use villein_core::log::Level;
use villein_core::types::{Name, Tags};
use villein_core::{EventId, LamportTime, Request, RunId, RunOffer, RunStatus, Time};

use crate::handlers::current::Current;
use crate::handlers::event_script::{EventKind, EventScript};
use crate::handlers::invocation::Occurrence;
use crate::handlers::left_open::LeftOpen;
use crate::handlers::process::{Ended, Output, SLOW, Script, Tail};
use crate::handlers::queue::Queue;
use crate::handlers::run::{ActiveRun, decline};
use crate::handlers::state_file::Handler;
use crate::handlers::succession::Succession;
use crate::limits::{
    EVENTS_NAMED_PER_LINE, EVENTS_WAITING_MAX, HANDLER_CONCURRENCY_MAX, OUTPUTS_LEFT_OPEN_MAX,
    SCRIPT_READS_PER_TURN,
};
use villein::internal::log::Journal;

/// The queue of events and the events whose scripts are running.
pub(crate) struct Handlers {
    waker: Arc<Waker>,
    waiting: Queue,
    /// The separate queue of runs. The core limits its length.
    runs: VecDeque<Occurrence>,
    run_concurrency: Option<NonZeroUsize>,
    /// The handler that the core was last told keeps runs waiting.
    blocker: Option<String>,
    /// Events dropped since the last log line about dropped events.
    dropped: u64,
    /// Events being handled, in the order in which they started.
    current: Vec<Current>,
    succession: Succession,
    left_open: VecDeque<LeftOpen>,
    /// Number of pipes created so far; the next pipe's id.
    pipes: u64,
    counts: Counts,
    /// Set from a dropped event until the queue is short again.
    has_overflowed: bool,
    /// The user events whose scripts have started, that have none, or that were dropped.
    handled: Vec<EventId>,
    /// User events that arrived after the agent had begun to stop.
    late: Vec<Occurrence>,
    /// Queries whose scripts have all ended, or that have none.
    finished: Vec<QueryKey>,
    /// The news about runs for the core.
    requests: Vec<Request>,
    dropped_times: Vec<LamportTime>,
}

/// Figures for the metrics. The counters run from the start of the agent.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) runs: u64,
    pub(crate) failures: u64,
    pub(crate) dropped: u64,
    pub(crate) waiting: usize,
}

/// A finished script's command line and the event that it was run for.
#[derive(Clone, Debug)]
pub(crate) struct Cause {
    pub(crate) line: String,
    pub(crate) kind: EventKind,
    pub(crate) name: String,
    pub(crate) query: Option<QueryKey>,
    /// `true` for output that other processes have written after the end of the script.
    pub(crate) is_late: bool,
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
            dropped: 0,
            current: Vec::new(),
            succession,
            left_open: VecDeque::new(),
            pipes: 0,
            counts: Counts::default(),
            has_overflowed: false,
            handled: Vec::new(),
            late: Vec::new(),
            finished: Vec::new(),
            requests: Vec::new(),
            dropped_times: Vec::new(),
        }
    }

    /// Applies the setting, and moves the waiting runs to the right queue.
    pub(crate) fn set_run_concurrency(&mut self, most: Option<NonZeroUsize>) {
        if std::mem::replace(&mut self.run_concurrency, most) == most {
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

    const fn is_separate(&self, occurrence: &Occurrence) -> bool {
        occurrence.run.is_some() && self.run_concurrency.is_some()
    }

    /// Returns what occupies the separate queue of runs, or else the queue of events.
    fn occupants(&self, separate: bool) -> impl Iterator<Item = &Current> {
        let all = self.current.iter();
        all.filter(move |it| self.is_separate(&it.occurrence) == separate)
    }

    /// Returns the adopted handlers that occupy the same queue.
    fn adopted(&self, separate: bool) -> impl Iterator<Item = &Handler> {
        let all = self.succession.adopted();
        all.filter(move |it| (it.run.is_some() && self.run_concurrency.is_some()) == separate)
    }

    /// Takes the next run or event that may be handled now.
    fn pop(&mut self, most: NonZeroUsize) -> Option<Occurrence> {
        let has_room = |separate, most: NonZeroUsize| {
            let taken = self.occupants(separate).count() + self.adopted(separate).count();
            taken < most.get().min(HANDLER_CONCURRENCY_MAX)
        };
        if !self.runs.is_empty() && has_room(true, self.run_concurrency?) {
            return self.runs.pop_front();
        }
        if !has_room(false, most) {
            return None;
        }
        self.waiting.remove(0)
    }

    /// Queues an event if a script matches it.
    pub(crate) fn add(&mut self, event: &Event, scripts: &[EventScript], journal: &mut Journal) {
        if let Some(occurrence) = Occurrence::of(event) {
            self.enqueue(occurrence, scripts, journal);
        }
    }

    /// Queues a run, or declines it.
    pub(crate) fn offer(&mut self, run: &RunOffer, scripts: &[EventScript], journal: &mut Journal) {
        self.enqueue(Occurrence::of_run(run), scripts, journal);
    }

    /// Lets the scripts of a run start.
    pub(crate) fn confirm(&mut self, offer: &RunOffer) {
        let runs = self.current.iter_mut().flat_map(|event| &mut event.run);
        for run in runs.filter(|run| run.id == offer.id) {
            run.until = Some(offer.until);
        }
    }

    /// Removes a run that has not started.
    pub(crate) fn withdraw(&mut self, id: RunId) {
        self.current
            .retain(|event| event.occurrence.run_id() != Some(id));
        self.runs.retain(|run| run.run_id() != Some(id));
        self.waiting.remove_run(|run| run == id);
    }

    /// Takes the news about runs.
    pub(crate) fn take_requests(&mut self) -> Vec<Request> {
        let blocker = self.find_blocker();
        if blocker != self.blocker {
            self.requests
                .extend(blocker.clone().map(Request::RunsWaitFor));
            self.blocker = blocker;
        }
        self.requests.extend(self.succession.take_requests());
        std::mem::take(&mut self.requests)
    }

    /// Describes the oldest handler that keeps a run waiting, in the syntax of the configuration.
    fn find_blocker(&self) -> Option<String> {
        let run = self
            .runs
            .iter()
            .chain(self.waiting.others().map(|(_, it)| it))
            .find(|it| it.run.is_some())?;
        let separate = self.is_separate(run);
        let adopted = self.adopted(separate);
        let own = self.occupants(separate);
        let (filter, line) = adopted
            .map(|it| (it.filter.clone(), &it.line))
            .chain(own.filter_map(|it| Some((it.filter(), &it.script.as_ref()?.line))))
            .next()?;
        Some(format!("{filter}={line:.80}"))
    }

    /// Records that no script will start for an event.
    fn give_up(&mut self, event: &Occurrence, status: RunStatus, reason: &str) {
        self.finished.extend(event.query);
        self.handled.extend(event.id);
        self.requests
            .extend(event.run_id().map(|id| decline(id, status, reason)));
    }

    fn enqueue(&mut self, occurrence: Occurrence, scripts: &[EventScript], journal: &mut Journal) {
        if !scripts.iter().any(|script| occurrence.matches(script)) {
            self.give_up(&occurrence, RunStatus::NoHandler, "");
            log_received(&occurrence, journal);
            return log_unmatched(&occurrence, scripts, journal);
        }
        if self.is_separate(&occurrence) {
            return self.runs.push_back(occurrence);
        }
        for dropped in self.waiting.push(occurrence) {
            self.count_dropped(journal);
            self.drop_event(&dropped);
        }
    }

    fn drop_event(&mut self, event: &Occurrence) {
        self.give_up(
            event,
            RunStatus::Unreachable,
            "its queue of handlers is full",
        );
        if event.kind == EventKind::User {
            self.dropped_times.push(LamportTime(event.ltime));
        }
    }

    /// Takes the Lamport times of the user events that did not fit into the queue.
    pub(crate) fn take_dropped(&mut self) -> Vec<LamportTime> {
        std::mem::take(&mut self.dropped_times)
    }

    /// Takes the user events that the next agent must not handle.
    pub(crate) fn take_handled(&mut self) -> Vec<EventId> {
        std::mem::take(&mut self.handled)
    }

    fn count_dropped(&mut self, journal: &mut Journal) {
        self.dropped += 1;
        self.counts.dropped += 1;
        self.has_overflowed = true;
        if self.dropped == 1 {
            let count = self.waiting.len();
            let problem = format_args!(
                "agent: event handlers lag behind: {count} events wait, new ones are dropped"
            );
            journal.warn(problem);
        }
    }

    /// Remembers a user event that is not handled because the agent is stopping.
    pub(crate) fn add_late(
        &mut self,
        event: &Event,
        scripts: &[EventScript],
        journal: &mut Journal,
    ) {
        let Some(event) = Occurrence::of(event).filter(|it| it.kind == EventKind::User) else {
            return;
        };
        if !scripts.iter().any(|script| event.matches(script)) {
            self.enqueue(event, scripts, journal);
        } else if self.late.len() < EVENTS_WAITING_MAX {
            self.late.push(event);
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

    /// Returns when the oldest script that can keep events waiting has started. Runs do not count,
    /// because their timeout says how long they may take, and ends them.
    pub(crate) fn oldest_start(&self) -> Option<Time> {
        let events = self.current.iter().filter(|event| event.run.is_none());
        let scripts = events.flat_map(|event| &event.script);
        let has_adopted = self.succession.adopted().any(|it| it.run.is_none());
        let adopted_at = self.succession.adopted_at().filter(|_| has_adopted);
        scripts.map(|script| script.started).chain(adopted_at).min()
    }

    /// Takes the queries that no script and no background process will respond to any more.
    pub(crate) fn take_finished(&mut self) -> Vec<QueryKey> {
        let mut finished = std::mem::take(&mut self.finished);
        finished.retain(|&key| self.left_open.iter().all(|it| it.query() != Some(key)));
        finished
    }

    /// Returns the next command line to run and the index of its event. Returns `None` if nothing
    /// can start now.
    pub(crate) fn next_line(
        &mut self,
        scripts: &[EventScript],
        most: NonZeroUsize,
        journal: &mut Journal,
    ) -> Option<(usize, String)> {
        loop {
            let mut events = self.current.iter_mut().enumerate();
            if let Some((at, idle)) = events.find(|(_, event)| event.is_idle()) {
                let goes_on = idle.run.as_ref().is_none_or(ActiveRun::goes_on);
                if let Some(line) = idle.lines.pop_front().filter(|_| goes_on) {
                    return Some((at, line));
                }
                let done = self.current.remove(at);
                self.finished.extend(done.occurrence.query);
                let ended = done.run.map(|run| run.end(&mut self.succession));
                self.requests.extend(ended);
            } else {
                let next = self.pop(most)?;
                self.take_up(next, scripts, journal);
            }
        }
    }

    /// Starts handling an event that has left its queue.
    fn take_up(&mut self, occurrence: Occurrence, scripts: &[EventScript], journal: &mut Journal) {
        self.has_overflowed &= !self.waiting.is_short();
        self.say_dropped(journal);
        log_received(&occurrence, journal);
        let started = scripts.iter().filter(|script| occurrence.matches(script));
        let lines: VecDeque<_> = started.map(|script| script.script.clone()).collect();
        if lines.is_empty() {
            log_unmatched(&occurrence, scripts, journal);
            self.give_up(&occurrence, RunStatus::NoHandler, "");
            return;
        }
        self.handled.extend(occurrence.id);
        self.requests
            .extend(occurrence.run_id().map(Request::RunReady));
        self.current.push(Current {
            run: occurrence.run_id().map(ActiveRun::new),
            occurrence,
            lines,
            script: None,
        });
    }

    /// Logs how many events were dropped. If the log's rate limit forbids it now, the count is kept
    /// for later.
    fn say_dropped(&mut self, journal: &mut Journal) {
        let dropped = self.dropped;
        let problem =
            format_args!("agent: {dropped} events were dropped: event handlers lagged behind");
        if dropped > 0 && journal.log_sum(Level::Warn, problem) {
            self.dropped = 0;
        }
    }

    /// Returns the command lines that are running, and the number of events that wait.
    pub(crate) fn state(&self) -> (Vec<&str>, usize) {
        let adopted = self.succession.adopted().map(|it| it.line.as_str());
        let own = self.running().map(|script| script.line.as_str());
        (adopted.chain(own).collect(), self.waiting.len())
    }

    fn running(&self) -> impl Iterator<Item = &Script> {
        self.current.iter().flat_map(|event| &event.script)
    }

    /// Returns `true` while an event is handled or waits.
    pub(crate) fn is_busy(&self) -> bool {
        !(self.current.is_empty() && self.waiting.is_empty())
    }

    /// Logs at shutdown the scripts that still run, and the events that were never handled.
    pub(crate) fn log_unhandled(&self, journal: &mut Journal) {
        for Script { line, killed, .. } in self.running() {
            let fate = if *killed {
                "has timed out, and is killed"
            } else {
                "still runs"
            };
            journal.info(format_args!("agent: Script '{line}' {fate} at shutdown"));
        }
        // The next agent does not get these events, because their first script would run twice.
        for Current {
            occurrence, lines, ..
        } in &self.current
        {
            for line in lines.iter().filter(|_| occurrence.kind == EventKind::User) {
                journal.warn(format_args!(
                    "agent: Script '{line}' was not started for {occurrence} before the shutdown"
                ));
            }
        }
        let unstarted = Vec::from_iter(self.waiting.iter().chain(&self.late));
        let count = self.dropped + unstarted.len() as u64;
        if count > 0 {
            let problem = format_args!(
                "agent: dropped {count} events at shutdown: their handlers had not started"
            );
            journal.warn(problem);
        }
        for events in unstarted.chunks(EVENTS_NAMED_PER_LINE) {
            let names = Vec::from_iter(events.iter().map(|event| match event.ltime {
                0 => event.to_string(),
                ltime => format!("{:.128} (LTime: {ltime})", event.to_string()),
            }));
            let names = names.join(", ");
            journal.warn(format_args!("agent: Not handled at shutdown: {names}"));
        }
    }

    /// Lets running scripts, and the services that scripts have started, outlive the agent.
    /// Ends the runs that have no script to continue.
    pub(crate) fn hand_over(&mut self, now: Time, journal: &mut Journal) {
        for current in &mut self.current {
            current.script.iter_mut().for_each(Script::await_launch);
            let ended = current.take_cut_run();
            self.requests
                .extend(ended.map(|run| run.end(&mut self.succession)));
        }
        let own = self.current.iter().filter_map(|it| it.record(now));
        self.succession.stop(own.collect(), journal);
        let scripts = self.current.drain(..).filter_map(|event| event.script);
        let services = self.left_open.drain(..).map(|it| it.output.hand_over());
        for error in scripts
            .map(Script::hand_over)
            .chain(services)
            .filter_map(Result::err)
        {
            journal.warn(format_args!(
                "agent: Failed to keep the output of a script open after shutdown: {error}"
            ));
        }
    }

    /// Checks on the adopted handlers. Returns `true` if one has made room in its queue.
    pub(crate) fn poll_adopted(&mut self, now: Time, journal: &mut Journal) -> bool {
        self.succession.poll(now, journal)
    }

    /// Records the running scripts and the latest runs for the next agent.
    pub(crate) fn save(&mut self, now: Time) {
        for script in self.current.iter_mut().flat_map(|event| &mut event.script) {
            if script.identify() {
                self.succession.on_start();
            }
        }
        let own = self.current.iter().filter_map(|it| it.record(now));
        self.succession.save(own);
    }

    /// Waits until the record of the stop is written, for `timeout` at most.
    pub(crate) fn finish(&self, timeout: Duration) {
        self.succession.finish(timeout);
    }

    /// Returns the kind of the event at the index that [`Self::next_line`] returned.
    pub(crate) fn kind_at(&self, at: usize) -> Option<EventKind> {
        Some(self.current.get(at)?.occurrence.kind)
    }

    /// Runs a command line for the event at the index that [`Self::next_line`] returned.
    pub(crate) fn start(
        &mut self,
        (at, line): (usize, String),
        (node, tags): (&Name, &Tags),
        registry: &Registry,
        (now, mut limit): (Time, Option<Duration>),
        response_bytes: usize,
    ) -> io::Result<()> {
        let Some(current) = self.current.get_mut(at) else {
            return Ok(());
        };
        if let Some(run) = &mut current.run {
            limit = Some(run.limit(now, limit));
            // This process was frozen after the confirmation, or earlier scripts took all the time.
            if limit == Some(Duration::ZERO) {
                run.fail(RunStatus::Timeout, "no time was left to start a handler");
                return Ok(());
            }
        }
        let errors = current.run.is_some().then_some(self.pipes + 2);
        let pipes = ([self.pipes, self.pipes + 1], errors);
        self.pipes += 3;
        let input = current.occurrence.input.clone();
        let poll = (registry, &self.waker);
        let started = match current.occurrence.environment(node, tags) {
            Ok(environment) => Script::start(line, environment, input, pipes, poll, (now, limit)),
            Err(error) => Err(process::refused(&line, &error)),
        };
        self.counts.runs += 1;
        self.counts.failures += u64::from(started.is_err());
        if let (Some(run), Err(error)) = (&mut current.run, &started) {
            run.fail(RunStatus::Failed, error.to_string());
        }
        let script = current.script.insert(started?);
        if current.run.is_some() {
            script.keep_output(RUN_OUTPUT_BYTES_MAX);
        } else if current.occurrence.query.is_some() {
            script.keep_output(response_bytes);
        }
        Ok(())
    }

    /// Serves the pipes of all scripts. Returns the scripts that have ended, each with the event it
    /// was run for.
    pub(crate) fn progress(
        &mut self,
        now: Time,
        buffer: &mut [u8],
        journal: &mut Journal,
    ) -> Vec<(Cause, Ended)> {
        let reads = self.reads_per_script();
        if self.waiting.is_empty() {
            self.say_dropped(journal);
        }
        let mut ended = Vec::new();
        for current in &mut self.current {
            let Some(mut script) = current.script.take() else {
                continue;
            };
            if let Some(end) = script.progress(now, reads, buffer) {
                let cause = Cause {
                    line: script.line.clone(),
                    kind: current.occurrence.kind,
                    name: String::from_utf8_lossy(&current.occurrence.name).into_owned(),
                    query: current.occurrence.query,
                    is_late: false,
                };
                let end = script.end(end);
                current.run.iter_mut().for_each(|run| run.add(now, &end));
                ended.push((cause, end));
                continue;
            }
            if script.turns_slow(now) {
                let line = &script.line;
                let problem = format_args!("agent: Script '{line}' slow, execution exceeding 1s");
                journal.warn(problem);
            }
            current.script = Some(script);
        }
        for (cause, ended) in &mut ended {
            self.counts.failures += u64::from(ended.problem.is_some());
            for output in std::mem::take(&mut ended.left_open) {
                self.leave_open(output, cause, ended, journal);
            }
        }
        ended
    }

    /// Reads the output of processes that run on after their script. Returns output that can answer
    /// a query.
    pub(crate) fn late_output(&mut self, now: Time, buffer: &mut [u8]) -> Vec<(Cause, Tail)> {
        let reads = self.reads_per_script();
        let late = self
            .left_open
            .iter_mut()
            .filter_map(|output| output.progress(now, reads, buffer))
            .collect();
        self.left_open.retain(|output| !output.has_ended());
        late
    }

    /// Discards further output of a script whose answer was refused.
    pub(crate) fn discard_output(&mut self, refused: &Cause) {
        self.left_open
            .iter_mut()
            .for_each(|output| output.discard(refused));
    }

    /// All scripts share one budget of reads, so that many scripts delay the poll loop no longer
    /// than one.
    fn reads_per_script(&self) -> usize {
        (SCRIPT_READS_PER_TURN / (self.current.len() + self.left_open.len()).max(1)).max(1)
    }

    /// Keeps the output pipe that background processes of a script still hold. Closes the oldest
    /// one if there are too many.
    fn leave_open(&mut self, output: Output, cause: &Cause, ended: &Ended, journal: &mut Journal) {
        let may_answer = cause.query.is_some() && ended.problem.is_none();
        let late = may_answer.then(|| Cause {
            is_late: true,
            ..cause.clone()
        });
        self.left_open
            .push_back(LeftOpen::new(output, late, ended.output.limit));
        if self.left_open.len() > OUTPUTS_LEFT_OPEN_MAX {
            self.left_open.pop_front();
            let problem = format_args!(
                "agent: Script '{}' and others left more than {OUTPUTS_LEFT_OPEN_MAX} outputs open: the oldest is closed",
                cause.line
            );
            journal.warn(problem);
        }
    }

    /// Handles a readiness event for a pipe.
    pub(crate) fn ready(&mut self, pipe: u64) {
        for script in self.current.iter_mut().flat_map(|event| &mut event.script) {
            script.ready(pipe);
        }
        for output in &mut self.left_open {
            output.on_ready(pipe);
        }
    }

    /// Returns when [`Self::progress`] must be called without a readiness event; `now` if there is
    /// work already.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        if !self.handled.is_empty() || self.running().any(Script::is_ready) {
            return Some(now);
        }
        let left_open = self
            .left_open
            .iter()
            .filter_map(|output| output.deadline(now));
        let unsaid = (self.dropped > 0 && self.waiting.is_empty()).then(|| now + SLOW);
        self.running()
            .filter_map(Script::deadline)
            .chain(left_open)
            .chain(unsaid)
            .chain(self.succession.deadline())
            .min()
    }
}

/// Logs the start of handling as upstream does. Each kind has its own rate limit, so that a flood
/// of one kind does not hide the others.
fn log_received(event: &Occurrence, journal: &mut Journal) {
    match event.kind {
        EventKind::Members(_) | EventKind::Any => {
            journal.info(format_args!("agent: Received event: {event}"));
        }
        EventKind::User => journal.info(format_args!("agent: Received event: {event}")),
        EventKind::Query => journal.info(format_args!("agent: Received event: {event}")),
    }
}

/// Logs that no handler is for an event. A name that differs only in case is probably a typing
/// error.
fn log_unmatched(event: &Occurrence, scripts: &[EventScript], journal: &mut Journal) {
    let is_near = |script: &&EventScript| {
        script.event == event.kind
            && script.name.as_bytes().eq_ignore_ascii_case(&event.name)
            && !script.name.is_empty()
    };
    if let Some(near) = scripts.iter().find(is_near) {
        let near = near.filter();
        journal.warn(format_args!(
            "agent: No handler for {event}: the filter '{near}' differs in case"
        ));
    } else if !scripts.is_empty() {
        journal.debug(format_args!("agent: No handler for {event}"));
    }
}
