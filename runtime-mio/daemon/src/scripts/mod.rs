//! Runs event handler scripts and sends their query responses to the core.

mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein_core::command::{Command, CommandError, Reply};
use villein_core::event::{Event, QueryKey};
use villein_core::log::Level;
use villein_core::time::About;
use villein_core::{EventId, LamportTime, Note, Request, RunStatus, Time};

use crate::handlers::check::HandlerCheck;
use crate::handlers::event_script::EventKind;
use crate::handlers::process::{Ended, Tail};
use crate::handlers::run::decline;
use crate::handlers::succession::Succession;
use crate::handlers::{Cause, Counts, Handlers};
use crate::limits::{EVENTS_WAITING_MAX, SCRIPT_OUTPUT_BYTES_MAX};
use crate::measure::Metrics;
use crate::options::LiveOptions;
use crate::parts::Context;
use crate::parts::Ticket;
use villein::internal::driver::Stage;
use villein::internal::driver::context::Asker;
use villein::internal::log::Journal;
use villein::internal::log::text::Breaks;
use villein::internal::os::errors::os_error;

/// Time after which the core is told again that a handler is stuck.
const CONGESTION_REPEATED: Duration = Duration::from_secs(2);

/// Runs the event handlers, and warns about risky ones.
pub(super) struct Scripts {
    handlers: Handlers,
    check: HandlerCheck,
    /// The last warnings about tags that share an environment variable.
    shared_variables: Vec<String>,
    /// Since when events have been waiting without a break.
    waiting_since: Option<Time>,
    /// When the core was last told that a handler is stuck.
    congested: Option<Time>,
    /// The figures that the metrics have, once there are handlers.
    reported: Option<Counts>,
    /// The command lines whose last run for a member event has failed, each with the event and the
    /// error. What such a script maintains is out of date until it runs again.
    failed: BTreeMap<String, String>,
    /// Their number, as the metrics have it.
    reported_failing: usize,
}

/// How busy the handlers are, for `serf info` and `serf health`.
pub(crate) struct Load<'a> {
    /// The command lines that are running.
    pub(crate) running: Vec<&'a str>,
    pub(crate) waiting: usize,
    /// How long one of these scripts has kept other events waiting.
    pub(crate) blocked: Duration,
    pub(crate) is_full: bool,
    /// The command lines whose last run for a member event has failed, with the reason.
    pub(crate) failed: &'a BTreeMap<String, String>,
}

impl Scripts {
    pub(super) fn new(waker: &Arc<Waker>, succession: Succession) -> Self {
        Self {
            handlers: Handlers::new(Arc::clone(waker), succession),
            check: HandlerCheck::new(Arc::clone(waker)),
            shared_variables: Vec::new(),
            waiting_since: None,
            congested: None,
            reported: None,
            failed: BTreeMap::new(),
            reported_failing: 0,
        }
    }

    /// Queues an event for its handlers and starts the scripts that can run now. An agent that
    /// waits for its last handlers, or is about to exit, starts no more.
    pub(super) fn on_event(
        &mut self,
        context: &mut Context<'_>,
        live: &LiveOptions,
        event: &Event,
    ) {
        if matches!(
            context.stage(),
            Stage::Finishing { .. } | Stage::Stopping(_)
        ) {
            return self
                .handlers
                .add_late(event, &live.event_handlers, context.journal);
        }
        self.handlers
            .add(event, &live.event_handlers, context.journal);
        self.start_scripts(context, live);
    }

    /// Queues, starts or removes a run.
    pub(super) fn on_note(&mut self, context: &mut Context<'_>, live: &LiveOptions, note: &Note) {
        match note {
            Note::RunOffered(run)
                if matches!(
                    context.stage(),
                    Stage::Finishing { .. } | Stage::Stopping(_)
                ) =>
            {
                let request = decline(run.id, RunStatus::Unreachable, "the agent is stopping");
                context.request(Asker::Nobody, request);
            }
            Note::RunOffered(run) => {
                self.handlers.set_run_concurrency(live.run_concurrency);
                self.handlers
                    .offer(run, &live.event_handlers, context.journal)
            }
            Note::RunConfirmed(run) => self.handlers.confirm(run),
            Note::RunWithdrawn(run) => self.handlers.withdraw(run.id),
            Note::Coalesced(..)
            | Note::Unhandled(..)
            | Note::Run(..)
            | Note::RunEnded(..)
            | Note::SendFromNewPort(..)
            | Note::Undecided(..)
            | Note::Undelivered(..)
            | Note::Unsent
            | Note::Unconfirmed
            | Note::TooOld(..)
            | Note::Missed(..)
            | Note::RunReported(..)
            | Note::Pinged(..)
            | Note::Contact(..)
            | Note::DeclaredFailed
            | Note::Inherited(..)
            | _ => return,
        }
        self.start_scripts(context, live);
    }

    fn start_scripts(&mut self, context: &mut Context<'_>, live: &LiveOptions) {
        if matches!(context.stage(), Stage::Stopping(_)) {
            return;
        }
        self.handlers.set_run_concurrency(live.run_concurrency);
        while let Some((at, line)) = self.handlers.next_line(
            &live.event_handlers,
            live.handler_concurrency,
            context.journal,
        ) {
            let started = self.handlers.start(
                (at, line.clone()),
                (&context.node.config().name, &context.node.tags()),
                context.registry,
                (context.clock.now(), live.handler_limit),
                context.node.config().serf.query_response_bytes,
            );
            if let Err(error) = started {
                // System errors are worded as in Go. Our own errors keep their text.
                let reason = match error.raw_os_error() {
                    Some(_) => os_error(&error),
                    None => error.to_string(),
                };
                let problem = format_args!("agent: Error invoking script '{line}': {reason}");
                context.journal.error(problem);
                if let Some(kind) = self.handlers.kind_at(at) {
                    self.record_result(&line, kind, Some(&reason));
                }
            }
        }
        self.report_runs(context);
        let is_waiting = self.handlers.counts().waiting > 0;
        self.waiting_since = is_waiting.then(|| self.waiting_since.unwrap_or(context.now));
    }

    /// Passes the news about runs on to the core.
    pub(super) fn report_runs(&mut self, context: &mut Context<'_>) {
        for request in self.handlers.take_requests() {
            context.request(Asker::Nobody, request);
        }
    }

    fn record_result(&mut self, line: &str, kind: EventKind, problem: Option<&str>) {
        if !matches!(kind, EventKind::Members(_)) {
            return;
        }
        match problem {
            Some(problem) => {
                let why = format!("{}: {problem}", kind.as_str());
                self.failed.insert(line.to_owned(), why);
            }
            None => _ = self.failed.remove(line),
        }
    }

    /// Passes on to the metrics what has changed. The first call creates all series.
    fn report(&mut self, now: Time, metrics: &mut Metrics) {
        let counts = self.handlers.counts();
        let before = self.reported.replace(counts);
        let old = before.unwrap_or_default();
        for (name, more) in [
            ("agent.handlers.runs", counts.runs - old.runs),
            ("agent.handlers.failures", counts.failures - old.failures),
            ("agent.handlers.dropped", counts.dropped - old.dropped),
        ] {
            if more > 0 || before.is_none() {
                metrics.count(now, name, more);
            }
        }
        if counts.waiting != old.waiting || before.is_none() {
            metrics.gauge(now, "agent.handlers.waiting", counts.waiting);
        }
        let failing = self.failed.len();
        if std::mem::replace(&mut self.reported_failing, failing) != failing || before.is_none() {
            metrics.gauge(now, "agent.handlers.failing", failing);
        }
    }

    pub(super) fn load(&self, now: Time) -> Load<'_> {
        let (running, waiting) = self.handlers.state();
        let since = self.waiting_since.zip(self.handlers.oldest_start());
        Load {
            running,
            waiting,
            blocked: since.map_or(Duration::ZERO, |(one, other)| now.since(one.max(other))),
            is_full: self.handlers.is_full(),
            failed: &self.failed,
        }
    }

    /// Tells the core while a handler keeps events waiting, and when that is over.
    fn report_congestion(&mut self, context: &mut Context<'_>) {
        if self.waiting_since.is_none() && self.congested.is_none() {
            return;
        }
        let load = self.load(context.now);
        let is_blocked = load.blocked > villein_core::faults::BLOCKED_MAX;
        let is_stuck = load.is_full || is_blocked || load.waiting > EVENTS_WAITING_MAX;
        let text = is_stuck.then(|| {
            let effect = if load.is_full {
                "is running, and the full queue drops events".to_owned()
            } else if is_blocked {
                format!("has blocked others for {}", About(load.blocked))
            } else {
                "is running, and the queue is long".to_owned()
            };
            format!(
                "the handler '{:.60}' {effect} ({} waiting). If it is slow, raise event_handler_concurrency. If it hangs, set event_handler_timeout.",
                load.running.join("; "),
                load.waiting
            )
        });
        let is_due = self.congested.map_or(is_stuck, |at| {
            !is_stuck || context.now.since(at) >= CONGESTION_REPEATED
        });
        if is_due {
            self.congested = is_stuck.then_some(context.now);
            let trouble = Request::Trouble(villein_core::Cause::HandlerStuck, text);
            context.request(Asker::Nobody, trouble);
        }
    }

    /// Takes the queries that no script will respond to any more.
    pub(super) fn take_finished(&mut self) -> Vec<QueryKey> {
        self.handlers.take_finished()
    }

    /// Takes the user events that need no handler any more.
    pub(super) fn take_handled(&mut self) -> Vec<EventId> {
        self.handlers.take_handled()
    }

    /// Takes the Lamport times of the user events that did not fit into the queue.
    pub(super) fn take_dropped(&mut self) -> Vec<LamportTime> {
        self.handlers.take_dropped()
    }

    /// Transfers data to and from running scripts, and handles those that have ended.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        live: &LiveOptions,
        metrics: &mut Metrics,
    ) {
        self.poll_check(context.journal);
        self.report_congestion(context);
        let late = self.handlers.late_output(context.now, context.buffer);
        let ended = self
            .handlers
            .progress(context.now, context.buffer, context.journal);
        for (cause, mut output) in late {
            trim_and_log(&cause, &mut output, context.journal);
            answer_query(cause, output, context);
        }
        let has_ended =
            self.handlers.poll_adopted(context.now, context.journal) || !ended.is_empty();
        for (cause, ended) in ended {
            metrics.on_script(&cause.line, ended.took, context.clock.now());
            self.record_result(&cause.line, cause.kind, ended.problem.as_deref());
            conclude(cause, ended, context);
        }
        if has_ended {
            self.start_scripts(context, live);
        }
        self.handlers.save(context.clock.now());
        // A reload may have removed a handler since its failure.
        self.failed
            .retain(|line, _| live.event_handlers.iter().any(|it| it.script == *line));
        if self.reported.is_some() || !live.event_handlers.is_empty() {
            self.report(context.now, metrics);
        }
    }

    /// Handles a response that the core has rejected: sends the `shorter` one if it was too long,
    /// or else logs the reason.
    pub(super) fn answered(
        &mut self,
        context: &mut Context<'_>,
        cause: &Cause,
        shorter: Option<&Tail>,
        reply: &Reply,
    ) {
        let Reply::Failed(error) = reply else { return };
        if let (CommandError::ResponseTooLong { .. }, Some(shorter)) = (error, shorter) {
            warn_if_truncated(cause, shorter, context.journal);
            return answer_query(cause.clone(), shorter.clone(), context);
        }
        // One log line is enough for a process that goes on writing.
        self.handlers.discard_output(cause);
        let (line, query) = (&cause.line, &cause.name);
        // The core removes a query some time after its deadline.
        let error = if *error == CommandError::UnknownQuery {
            &CommandError::PastDeadline
        } else {
            error
        };
        let remedy = match error {
            CommandError::ResponseTooLong { .. } => {
                ". Print less, or raise query_response_size_limit".to_owned()
            }
            _ if cause.is_late => {
                format!(". A background process wrote it after script '{line}' had ended")
            }
            _ => String::new(),
        };
        let problem = format_args!(
            "agent: Failed to respond to query 'query: {query}': failed to respond to key query: {error}{remedy}"
        );
        context.journal.warn(problem);
    }

    pub(super) fn hand_over(&mut self, context: &mut Context<'_>) {
        self.handlers
            .hand_over(context.clock.now(), context.journal);
        self.report_runs(context);
    }

    /// Records that a pipe of a script is ready.
    pub(super) fn on_ready(&mut self, pipe: u64) {
        self.handlers.ready(pipe);
    }

    /// Returns the handlers, to read their state.
    pub(super) const fn handlers(&self) -> &Handlers {
        &self.handlers
    }
}

/// Logs the result of a script and responds to its query, if there is one (cli.md 4.4).
fn conclude(cause: Cause, mut ended: Ended, context: &mut Context<'_>) {
    let line = &cause.line;
    let seconds = ended.took.as_secs_f64();
    context.journal.debug(format_args!(
        "agent: Script '{line}' ended after {seconds:.3} s"
    ));
    trim_and_log(&cause, &mut ended.output, context.journal);
    match ended.problem {
        Some(problem) => {
            let errors = ended.errors.filter(|errors| errors.total > 0);
            let mut said = errors.unwrap_or(ended.output).bytes;
            let detail = failure_detail(said.make_contiguous(), ended.cause);
            context.journal.error(format_args!(
                "agent: Error invoking script '{line}': {problem}{detail}"
            ));
        }
        None if ended.output.total > 0 => answer_query(cause, ended.output, context),
        None => {}
    }
}

fn warn_if_truncated(Cause { line, .. }: &Cause, output: &Tail, journal: &mut Journal) {
    let (total, limit) = (output.total, output.limit);
    if output.is_truncated() {
        let problem = format_args!(
            "agent: Script '{line}' generated {total} bytes of output, truncated to {limit}"
        );
        journal.warn(problem);
    }
}

/// Logs a script's output. If it exceeds the limit of a query's response, it is first cut to the
/// size that Serf keeps.
fn trim_and_log(cause: &Cause, output: &mut Tail, journal: &mut Journal) {
    if cause.query.is_some() && output.is_truncated() {
        *output = output.shortened();
    }
    warn_if_truncated(cause, output, journal);
    let bytes = output.bytes.make_contiguous();
    let said =
        String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(SCRIPT_OUTPUT_BYTES_MAX)..]);
    let said = said.strip_suffix('\n').unwrap_or(&said);
    let said = format_args!(
        "agent: Event '{}' script output: {said}",
        cause.kind.as_str()
    );
    journal.log_lines(Level::Debug, Breaks::None, said);
}

/// Sends output as the response, if the script was run for a query.
fn answer_query(cause: Cause, output: Tail, context: &mut Context<'_>) {
    if let Some(query) = cause.query {
        // Only the core knows whether it fits: the limit depends on the encoding and on the asker.
        let shorter = (output.bytes.len() > SCRIPT_OUTPUT_BYTES_MAX).then(|| output.shortened());
        let payload = Vec::from(output.bytes).into();
        context.command(
            Ticket::Handler(cause, shorter),
            Command::Respond { query, payload },
        );
    }
}

/// Returns the last line of a failed script's output, and the cause if it is known. The whole
/// output is only logged at the level DEBUG. Its last line usually has the reason.
fn failure_detail(output: &[u8], cause: Option<String>) -> String {
    let output = String::from_utf8_lossy(output);
    let last = output.lines().next_back().unwrap_or_default().trim();
    // Upstream's packages run the agent as root, ours does not.
    let is_denied =
        last.to_ascii_lowercase().contains("permission denied") && crate::sys::is_unprivileged();
    let hint = match cause {
        Some(cause) => format!(": {cause}"),
        None if is_denied => {
            ". Scripts run as the agent's user, which is not root. Check that the file is executable, too".to_owned()
        }
        None => String::new(),
    };
    if last.is_empty() {
        hint
    } else {
        format!(" ({last:.200}){hint}")
    }
}
