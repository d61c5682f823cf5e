//! Starts the scripts of active events, and follows them to their end.
//!
//! `mod.rs` chooses the next script, and `process.rs` manages a single one. This file has what
//! concerns all of them: it passes readiness events on, shares the reads of a turn among their
//! pipes, collects those that have ended, and finds the next time at which one needs attention.

use std::time::Duration;
use std::{io, mem};

use mio::Registry;
use villein::internal::log::Logger;
use villein::internal::os::shortage::Shortage;
use villein_core::internal::limits::RUN_OUTPUT_BYTES_MAX;
use villein_core::run::RunStatus;
use villein_core::{Name, Tags, Time};

use super::{Handlers, NextScript};
use crate::deadline::earliest;
use crate::handlers::invocation::Invocation;
use crate::handlers::left_open::{LateOutput, LeftOpen};
use crate::handlers::pipes::OutputPipe;
use crate::handlers::process::{self, Ended, Job, PIPES_PER_SCRIPT, SLOW, Script};
use crate::limits::{OUTPUTS_LEFT_OPEN_MAX, SCRIPT_READS_PER_TURN};

/// What the start of a script needs to know of the node and its configuration.
pub(crate) struct ScriptSettings<'a> {
    pub(crate) node: &'a Name,
    pub(crate) tags: &'a Tags,
    /// The setting `event_handler_timeout`.
    pub(crate) limit: Option<Duration>,
    /// The largest response to a query.
    pub(crate) response_bytes: usize,
}

/// A script that has ended, with the event that it was run for.
pub(crate) struct Finished {
    pub(crate) invocation: Invocation,
    pub(crate) ended: Ended,
}

impl Handlers {
    /// Starts the script that [`Self::next_script`] has returned. One that will be tried again is no error.
    pub(crate) fn start(
        &mut self,
        next: &NextScript,
        settings: &ScriptSettings<'_>,
        registry: &Registry,
        now: Time,
        logger: &mut Logger,
    ) -> io::Result<()> {
        self.limit_left_open(registry, logger);
        let Some(active) = self.active.get_mut(next.index) else {
            return Ok(());
        };
        let mut limit = settings.limit;
        if let Some(run) = &mut active.run {
            limit = Some(run.limit(now, limit));
            // This process was frozen after the confirmation, or earlier scripts took all the time.
            if limit == Some(Duration::ZERO) {
                run.fail(RunStatus::Timeout, "no time was left to start a handler");
                return Ok(());
            }
        }
        // The code of an earlier script would pass for the result of the whole run.
        let leaves_code =
            active.lines.is_empty() && active.run.as_ref().is_some_and(|it| it.awaits_restart);
        let first_pipe = self.next_pipe;
        self.next_pipe += PIPES_PER_SCRIPT;
        let started = match active.event.environment(settings.node, settings.tags) {
            Ok(environment) => {
                let job = Job {
                    line: next.line.clone(),
                    environment,
                    input: active.event.input.clone(),
                    first_pipe,
                    separates_errors: active.run.is_some(),
                    limit,
                    exit_codes: self.succession.exit_codes().filter(|_| leaves_code),
                };
                Script::start(job, now, registry, &self.waker)
            }
            Err(error) => Err(process::refused(&next.line, &error)),
        };
        self.counts.runs += u64::from(!active.retry.is_repeating);
        let script = match started {
            Ok(script) => active.script.insert(script),
            Err(error) => {
                if let Some(shortage) = Shortage::of_spawn(&error)
                    && self
                        .retries
                        .on_failure(active, &next.line, &shortage, now, logger)
                {
                    return Ok(());
                }
                active.retry.is_repeating = false;
                self.counts.failures += 1;
                if let Some(run) = &mut active.run {
                    run.fail(RunStatus::Failed, error.to_string());
                }
                return Err(error);
            }
        };
        self.handled.extend(active.unrecorded.take());
        if active.run.is_some() {
            script.keep_output(RUN_OUTPUT_BYTES_MAX);
        } else if active.event.query.is_some() {
            script.keep_output(settings.response_bytes);
        }
        Ok(())
    }

    /// Serves the pipes of all scripts. Returns the scripts that have ended.
    pub(crate) fn progress(
        &mut self,
        now: Time,
        buffer: &mut [u8],
        logger: &mut Logger,
    ) -> Vec<Finished> {
        let reads = self.reads_per_script();
        if self.waiting.is_empty() {
            self.log_dropped(logger);
        }
        let mut finished = Vec::new();
        for active in &mut self.active {
            let Some(mut script) = active.script.take() else {
                continue;
            };
            let exit = script.progress(now, reads, buffer);
            if script.has_just_started() {
                self.retries.on_start(&active.retry, &script.line, logger);
            }
            if let Some(exit) = exit {
                if let Some(shortage) = script.shortage(&exit)
                    && self
                        .retries
                        .on_failure(active, &script.line, &shortage, now, logger)
                {
                    continue;
                }
                let invocation = active.event.invocation(&script.line);
                let ended = script.end(exit);
                self.retries.on_end(active, ended.code);
                if let Some(run) = &mut active.run {
                    run.add(now, &ended);
                }
                finished.push(Finished { invocation, ended });
                continue;
            }
            if script.turns_slow(now) {
                let line = &script.line;
                let problem = format_args!("agent: Script '{line}' slow, execution exceeding 1s");
                logger.warn(problem);
            }
            active.script = Some(script);
        }
        for Finished { invocation, ended } in &mut finished {
            self.counts.failures += u64::from(ended.problem.is_some());
            for pipe in mem::take(&mut ended.left_open) {
                self.leave_open(pipe, invocation, ended);
            }
        }
        finished
    }

    /// Keeps the output pipe that background processes of a script still hold.
    pub(super) fn leave_open(&mut self, pipe: OutputPipe, invocation: &Invocation, ended: &Ended) {
        let may_answer = invocation.query.is_some() && ended.problem.is_none();
        let late = if may_answer {
            Some(Invocation {
                is_late: true,
                ..invocation.clone()
            })
        } else {
            None
        };
        self.left_open
            .push_back(LeftOpen::new(pipe, late, ended.output.limit));
    }

    /// Passes the oldest of these pipes to other processes, so that new scripts have enough descriptors.
    pub(super) fn limit_left_open(&mut self, registry: &Registry, logger: &mut Logger) {
        let excess = self.left_open.len().saturating_sub(OUTPUTS_LEFT_OPEN_MAX);
        for output in self.left_open.drain(..excess) {
            if let Err(error) = output.release(registry) {
                logger.warn(format_args!(
                    "agent: Failed to keep the output of a script's background process open: {error}"
                ));
            }
        }
    }

    /// Reads the output of processes that run on after their script. Returns output that can answer
    /// a query.
    pub(crate) fn late_output(&mut self, now: Time, buffer: &mut [u8]) -> Vec<LateOutput> {
        let reads = self.reads_per_script();
        let mut late = Vec::new();
        for output in &mut self.left_open {
            late.extend(output.progress(now, reads, buffer));
        }
        self.left_open.retain(|output| !output.has_ended());
        late
    }

    /// Discards further output of a script whose answer was refused.
    pub(crate) fn discard_output(&mut self, refused: &Invocation) {
        for output in &mut self.left_open {
            output.discard(refused);
        }
    }

    /// All scripts share one budget of reads, so that many scripts delay the poll loop no longer
    /// than one.
    fn reads_per_script(&self) -> usize {
        (SCRIPT_READS_PER_TURN / (self.active.len() + self.left_open.len()).max(1)).max(1)
    }

    /// Checks on the handlers adopted from the previous agent (`succession.rs`). Returns `true` if
    /// one has made room in its queue.
    pub(crate) fn poll_adopted(&mut self, now: Time, logger: &mut Logger) -> bool {
        self.succession.poll(now, logger)
    }

    /// Ends the waits for a retry that are due. Returns `true` if there were any.
    pub(crate) fn poll_retries(&mut self, now: Time) -> bool {
        let mut is_due = false;
        for active in &mut self.active {
            is_due |= self.retries.resume(&mut active.retry, now);
        }
        is_due
    }

    /// Handles a readiness event for a pipe.
    pub(crate) fn on_ready(&mut self, pipe: u64) {
        for script in self.active.iter_mut().flat_map(|it| &mut it.script) {
            script.on_ready(pipe);
        }
        for output in &mut self.left_open {
            output.on_ready(pipe);
        }
    }

    pub(super) fn scripts(&self) -> impl Iterator<Item = &Script> {
        self.active.iter().flat_map(|it| &it.script)
    }

    /// Returns the command lines that are running, the adopted ones first.
    pub(crate) fn running_lines(&self) -> Vec<&str> {
        let adopted = self.succession.adopted().map(|it| it.line.as_str());
        let own = self.scripts().map(|script| script.line.as_str());
        adopted.chain(own).collect()
    }

    /// Returns when the oldest script that can keep events waiting has started. Runs do not count,
    /// because their timeout says how long they may take, and ends them.
    pub(crate) fn oldest_start(&self) -> Option<Time> {
        let events = self.active.iter().filter(|it| it.run.is_none());
        let own = events.flat_map(|it| &it.script).map(|it| it.started).min();
        if self.succession.adopted().any(|it| it.run.is_none()) {
            return earliest([own, self.succession.adopted_at()]);
        }
        own
    }

    /// Returns when [`Self::progress`] must be called without a readiness event; `now` if there is
    /// work already.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        if !self.handled.is_empty()
            || self.retries.report.is_some()
            || self.scripts().any(Script::is_ready)
        {
            return Some(now);
        }
        // While events wait, the next one to become active logs the dropped ones.
        let log_dropped_at = if self.unlogged_drops > 0 && self.waiting.is_empty() {
            Some(now + SLOW)
        } else {
            None
        };
        earliest([
            earliest(self.scripts().map(Script::deadline)),
            earliest(self.left_open.iter().map(|output| output.deadline(now))),
            earliest(self.active.iter().map(|it| it.retry.at)),
            log_dropped_at,
            self.succession.deadline(),
        ])
    }
}
