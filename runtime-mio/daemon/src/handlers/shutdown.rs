//! What happens to event handlers when the agent stops.
//!
//! A handler may be what restarts the agent, so a stop does not end it:
//!
//! | At the stop | What happens |
//! |---|---|
//! | A script is running | It goes on, and is recorded for the next agent (`succession.rs`) |
//! | A script has timed out | It is killed |
//! | An active event has more scripts | They never run. A run reports that as its result |
//! | A script waits for a retry | It gets no more time. Its user event is left to the next agent, or reported as missed |
//! | An event waits, or arrives late | It is named in the log |
//!
//! An agent may also crash, so [`Handlers::save`] keeps the record up to date in every turn.

use std::time::Duration;

use villein::internal::log::Logger;
use villein_core::{Event, MemberEventKind, Name, Time};

use super::Handlers;
use crate::event_filter::EventKind;
use crate::handlers::active_event::ActiveEvent;
use crate::handlers::event_script::EventScript;
use crate::handlers::invocation::HandlerEvent;
use crate::handlers::left_open::LeftOpen;
use crate::limits::{EVENTS_NAMED_PER_LINE, EVENTS_WAITING_MAX};

impl Handlers {
    /// Records the running scripts and the latest runs for the next agent.
    pub(crate) fn save(&mut self, now: Time) {
        for script in self.active.iter_mut().flat_map(|it| &mut it.script) {
            if script.identify() {
                self.succession.on_start();
            }
        }
        let own = self.active.iter().filter_map(|it| it.to_record(now));
        self.succession.save(own);
    }

    /// Lets an event that has just been added go first, if it is the leave of the agent called `own`.
    pub(crate) fn hurry_own_leave(&mut self, event: &Event, own: &Name) {
        if let Event::Members {
            kind: MemberEventKind::Leave,
            members,
        } = event
            && members.iter().any(|member| member.name == *own)
            && let Some(leave) = HandlerEvent::of(event)
        {
            self.waiting.hurry(&leave);
        }
    }

    /// Leaves the user events that have not started to the next agent. An event counts as handled
    /// from its start, and the exit may kill its script, as it does in a container, or come before its next one.
    /// The next agent gets the events from another member's memory, so call this only if there is such a member.
    pub(crate) const fn hold_user_events(&mut self) {
        self.holds_user_events = true;
    }

    /// Lets no script wait for a retry any more.
    pub(crate) const fn stop_retries(&mut self, next_catches_up: bool) {
        self.retries.next_catches_up = next_catches_up;
        self.retries.is_stopped = true;
    }

    /// Gives up the scripts that have not got their last retry.
    pub(crate) fn give_up_retries(&mut self) {
        for active in &mut self.active {
            if active.retry.is_repeating && active.script.is_none() {
                self.retries.give_up(active);
            }
        }
    }

    /// Remembers a user event that is not handled because the agent is stopping.
    pub(crate) fn add_late(&mut self, event: &Event, scripts: &[EventScript], logger: &mut Logger) {
        let Some(event) = HandlerEvent::of(event).filter(|it| it.kind == EventKind::User) else {
            return;
        };
        if !scripts.iter().any(|script| event.matches(script)) {
            // This queues nothing, but logs the event and counts it as handled.
            self.enqueue(event, scripts, logger);
        } else if self.late.len() < EVENTS_WAITING_MAX {
            self.late.push(event);
        }
    }

    /// Logs the scripts that still run, and the events that were never handled.
    pub(crate) fn log_unhandled(&self, logger: &mut Logger) {
        for script in self.scripts() {
            let line = &script.line;
            let fate = if script.has_timed_out() {
                "has timed out, and is killed"
            } else {
                "still runs"
            };
            logger.info(format_args!("agent: Script '{line}' {fate} at shutdown"));
        }
        // The next agent does not get an event whose first script has started, because that would run twice.
        for ActiveEvent { event, lines, .. } in &self.active {
            if event.kind != EventKind::User {
                continue;
            }
            for line in lines {
                logger.warn(format_args!(
                    "agent: Script '{line}' was not started for {event} before the shutdown"
                ));
            }
        }
        let unstarted = Vec::from_iter(self.waiting.iter().chain(&self.late));
        let count = self.unlogged_drops + unstarted.len() as u64;
        if count > 0 {
            let problem = format_args!(
                "agent: dropped {count} events at shutdown: their handlers had not started"
            );
            logger.warn(problem);
        }
        for events in unstarted.chunks(EVENTS_NAMED_PER_LINE) {
            let names = Vec::from_iter(events.iter().map(|event| match event.ltime {
                0 => event.to_string(),
                ltime => format!("{:.128} (LTime: {ltime})", event.to_string()),
            }));
            let names = names.join(", ");
            logger.warn(format_args!("agent: Not handled at shutdown: {names}"));
        }
    }

    /// Lets running scripts, and the services that scripts have started, outlive the agent.
    /// Ends the runs that have no script to continue.
    pub(crate) fn hand_over(&mut self, now: Time, logger: &mut Logger) {
        for active in &mut self.active {
            if let Some(script) = &mut active.script {
                script.await_launch();
            }
            if let Some(run) = active.take_interrupted_run() {
                self.requests.push(run.end(&mut self.succession));
            }
        }
        let own = self.active.iter().filter_map(|it| it.to_record(now));
        self.succession.stop(own.collect(), logger);
        let scripts = self.active.drain(..).filter_map(|it| it.script);
        let services = self.left_open.drain(..).map(LeftOpen::hand_over);
        let results = Vec::from_iter(scripts.map(|it| it.hand_over(logger)).chain(services));
        for result in results {
            if let Err(error) = result {
                logger.warn(format_args!(
                    "agent: Failed to keep the output of a script open after shutdown: {error}"
                ));
            }
        }
    }

    /// Waits until the record of the stop is written, for `timeout` at most.
    pub(crate) fn finish(&self, timeout: Duration) {
        self.succession.finish(timeout);
    }
}
