//! Connects the event handlers with the node. [`Dispatcher`] is the part that the loop calls.
//!
//! `../handlers/` queues events and runs scripts, but knows neither the node nor the configuration.
//! This part gives it the core's events and runs, with the settings that apply at that moment, and
//! carries the results back. Once a stopping agent is waiting for its last handlers to finish, no
//! more events are queued.
//!
//! | File | Job |
//! |---|---|
//! | `mod.rs` | Passes events and runs on, and starts the scripts that may run |
//! | `output.rs` | Logs the result of a script, and sends its output as the response to a query |
//! | `health.rs` | Tells the core, the metrics and `serf info` how the handlers are doing |
//! | `warnings.rs` | Warns about risky handlers in the configuration |

mod health;
mod output;
mod warnings;

use std::num::NonZeroUsize;
use std::sync::Arc;

use mio::Waker;
use villein_core::run::{RunOffer, RunStatus, RunStep};
use villein_core::{Event, EventId, LamportTime, Loss, QueryKey, Time};

use self::health::Health;
pub(crate) use self::health::Load;
use crate::config::CheckedSettings;
use crate::context::Context;
use crate::handlers::Handlers;
use crate::handlers::check::HandlerCheck;
use crate::handlers::left_open::LateOutput;
use crate::handlers::run::decline;
use crate::handlers::running::{Finished, ScriptSettings};
use crate::handlers::succession::Succession;
use crate::metrics::collect::Metrics;
use villein::internal::driver::Stage;
use villein::internal::log::Logger;
use villein::internal::os::errors::os_error;

/// Runs the event handlers, and warns about risky ones.
pub(super) struct Dispatcher {
    handlers: Handlers,
    health: Health,
    check: HandlerCheck,
    /// The last warnings about tags that share an environment variable.
    shared_variables: Vec<String>,
    /// Set if the next agent gets the user events that this one has not handled before its leave.
    catches_up: bool,
}

impl Dispatcher {
    pub(super) fn new(waker: &Arc<Waker>, succession: Succession, catches_up: bool) -> Self {
        Self {
            handlers: Handlers::new(Arc::clone(waker), succession),
            health: Health::default(),
            check: HandlerCheck::new(Arc::clone(waker)),
            shared_variables: Vec::new(),
            catches_up,
        }
    }

    /// Queues an event for its handlers and starts the scripts that can run now. An agent that
    /// waits for its last handlers, or is about to exit, starts no more.
    pub(super) fn on_event(
        &mut self,
        context: &mut Context<'_>,
        settings: &CheckedSettings,
        event: &Event,
    ) {
        if is_ending(context) {
            return self
                .handlers
                .add_late(event, &settings.event_handlers, context.logger);
        }
        self.handlers
            .add(event, &settings.event_handlers, context.logger);
        self.handlers
            .hurry_own_leave(event, &context.node.config().name);
        self.start_scripts(context, settings);
    }

    /// Queues, starts or removes a run.
    pub(super) fn on_run(
        &mut self,
        context: &mut Context<'_>,
        settings: &CheckedSettings,
        step: RunStep,
        run: &RunOffer,
    ) {
        match step {
            RunStep::Offered if is_ending(context) => {
                context.report(decline(
                    run.id,
                    RunStatus::Unreachable,
                    "the agent is stopping",
                ));
            }
            RunStep::Offered => {
                self.handlers
                    .set_run_concurrency(NonZeroUsize::new(settings.run_concurrency));
                self.handlers
                    .offer(run, &settings.event_handlers, context.logger)
            }
            RunStep::Confirmed => self.handlers.confirm(run),
            RunStep::Withdrawn => self.handlers.withdraw(run.id),
        }
        self.start_scripts(context, settings);
    }

    /// Passes on the core's answer about a missed event.
    pub(super) fn on_attempt(&mut self, event: EventId, may_start: bool) {
        self.handlers.on_attempt(event, may_start);
    }

    fn start_scripts(&mut self, context: &mut Context<'_>, settings: &CheckedSettings) {
        if matches!(context.stage(), Stage::Stopping(_)) {
            return;
        }
        self.stop_retries_if_ending(context);
        if self.catches_up && has_left_live_members(context) {
            self.handlers.hold_user_events();
        }
        self.handlers
            .set_run_concurrency(NonZeroUsize::new(settings.run_concurrency));
        while let Some(next) = self.handlers.next_script(
            &settings.event_handlers,
            NonZeroUsize::new(settings.event_handler_concurrency).unwrap_or(NonZeroUsize::MIN),
            |id| context.node.needs_attempt(id),
            context.logger,
        ) {
            let config = context.node.config();
            let settings = ScriptSettings {
                node: &config.name,
                tags: &context.node.tags(),
                limit: settings.event_handler_timeout,
                response_bytes: config.serf.query_response_bytes,
            };
            let now = context.clock.now();
            let started =
                self.handlers
                    .start(&next, &settings, context.registry, now, context.logger);
            if let Err(error) = started {
                // System errors are worded as in Go. Our own errors keep their text.
                let reason = match error.raw_os_error() {
                    Some(_) => os_error(&error),
                    None => error.to_string(),
                };
                let line = &next.line;
                let problem = format_args!("agent: Error invoking script '{line}': {reason}");
                context.logger.error(problem);
                self.health.on_result(line, next.kind, Some(&reason));
            }
        }
        self.report_runs(context);
        self.health.track_queue(&self.handlers, context.now);
    }

    fn stop_retries_if_ending(&mut self, context: &Context<'_>) {
        if is_ending(context) || context.has_requested_leave() {
            self.handlers.stop_retries(self.catches_up);
        }
    }

    /// Logs what the shutdown leaves undone.
    pub(super) fn log_unhandled(&mut self, logger: &mut Logger) {
        self.handlers.log_unhandled(logger);
        self.handlers.stop_retries(self.catches_up);
        self.handlers.give_up_retries();
    }

    pub(super) fn load(&self, now: Time) -> Load<'_> {
        self.health.load(&self.handlers, now)
    }

    /// Tells the core about the progress of runs.
    pub(super) fn report_runs(&mut self, context: &mut Context<'_>) {
        for request in self.handlers.take_requests() {
            context.report(request);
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

    /// Takes the Lamport times of the user events that have not reached a handler, each with the reason.
    pub(super) fn take_dropped(&mut self) -> Vec<(LamportTime, Loss)> {
        self.handlers.take_dropped()
    }

    /// Transfers data to and from running scripts, and handles those that have ended.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        settings: &CheckedSettings,
        metrics: &mut Metrics,
    ) {
        self.poll_check(context.logger);
        self.stop_retries_if_ending(context);
        self.health.report_congestion(&self.handlers, context);
        let late = self.handlers.late_output(context.now, context.buffer);
        let finished = self
            .handlers
            .progress(context.now, context.buffer, context.logger);
        for LateOutput { invocation, output } in late {
            output::on_late_output(invocation, output, context);
        }
        let has_adopted_ended = self.handlers.poll_adopted(context.now, context.logger);
        let is_retry_due = self.handlers.poll_retries(context.now);
        let is_answered = self.handlers.take_answered();
        let has_room = has_adopted_ended || is_retry_due || is_answered || !finished.is_empty();
        for Finished { invocation, ended } in finished {
            let line = &invocation.line;
            metrics.on_script(line, ended.took, context.clock.now());
            self.health
                .on_result(line, invocation.kind, ended.problem.as_deref());
            output::on_ended(invocation, ended, context);
        }
        if has_room {
            self.start_scripts(context, settings);
        }
        if let Some(request) = self.handlers.take_shortage() {
            context.report(request);
        }
        self.handlers.save(context.clock.now());
        self.health.forget_removed(&settings.event_handlers);
        self.health.update_metrics(
            &self.handlers,
            &settings.event_handlers,
            context.now,
            metrics,
        );
    }

    /// Lets running scripts outlive the agent.
    pub(super) fn hand_over(&mut self, context: &mut Context<'_>) {
        self.handlers.hand_over(context.clock.now(), context.logger);
        self.report_runs(context);
    }

    /// Records that a pipe of a script is ready.
    pub(super) fn on_ready(&mut self, pipe: u64) {
        self.handlers.on_ready(pipe);
    }

    /// Returns the handlers, to read their state.
    pub(super) const fn handlers(&self) -> &Handlers {
        &self.handlers
    }
}

/// Returns `true` if the agent waits for its last handlers, or is about to exit.
fn is_ending(context: &Context<'_>) -> bool {
    matches!(
        context.stage(),
        Stage::Finishing { .. } | Stage::Stopping(_)
    )
}

/// Returns `true` if the agent's leave has ended, and it lists another member as alive. By then, it
/// has heard of the leaves that began within about half a second of its own.
fn has_left_live_members(context: &Context<'_>) -> bool {
    matches!(context.stage(), Stage::Finishing { .. }) && context.node.lists_other_as_alive()
}
