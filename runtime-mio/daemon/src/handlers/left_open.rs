//! The output of processes that run on after their script has ended.
//!
//! A script may start a service, which inherits its output pipe. Closing that pipe would kill the
//! service with SIGPIPE at its next write, so the agent keeps reading it. The output is discarded,
//! unless the script has succeeded for a query: then it can still be the response.

use std::{io, mem};

use mio::Registry;
use villein_core::{QueryKey, Time};

use crate::handlers::invocation::Invocation;
use crate::handlers::pipes::{Capture, OutputPipe, Tail};
use crate::limits::LATE_OUTPUT_MAX;

/// An output pipe that processes of an ended script still have open.
pub(crate) struct LeftOpen {
    capture: Capture,
    /// The script whose query the output may answer. `None` if the output is discarded.
    invocation: Option<Invocation>,
    /// When the output that has arrived counts as complete. `None` if none has arrived.
    complete_at: Option<Time>,
}

/// Output that can answer a query, although its script has ended.
pub(crate) struct LateOutput {
    pub(crate) invocation: Invocation,
    pub(crate) output: Tail,
}

impl LeftOpen {
    pub(crate) const fn new(
        pipe: OutputPipe,
        invocation: Option<Invocation>,
        limit: usize,
    ) -> Self {
        Self {
            capture: Capture::new(pipe, limit),
            invocation,
            complete_at: None,
        }
    }

    /// Reads output with at most `reads` reads. Returns output for a query once nothing more
    /// arrives for [`LATE_OUTPUT_MAX`], or once all processes have closed the pipe.
    pub(crate) fn progress(
        &mut self,
        now: Time,
        reads: usize,
        buffer: &mut [u8],
    ) -> Option<LateOutput> {
        let Some(invocation) = &self.invocation else {
            self.capture.pipe.read(reads, buffer, |_| ());
            return None;
        };
        let before = self.capture.tail.total;
        self.capture.read(reads, buffer);
        let Capture { pipe, tail } = &mut self.capture;
        // New output extends the wait, but only until the buffer overflows. Otherwise a process
        // that writes constantly would never get its response sent.
        let may_wait = self.complete_at.is_none() || !tail.is_truncated();
        if tail.total > before && may_wait {
            self.complete_at = Some(now + LATE_OUTPUT_MAX);
        }
        let complete_at = self.complete_at?;
        if now < complete_at && !pipe.has_ended() {
            return None;
        }
        self.complete_at = None;
        Some(LateOutput {
            invocation: invocation.clone(),
            output: mem::replace(tail, Tail::new(tail.limit)),
        })
    }

    /// Keeps the pipe open for its writers after the agent's exit.
    pub(super) fn hand_over(self) -> io::Result<()> {
        self.capture.pipe.hand_over()
    }

    /// Keeps the pipe open for its writers, without a descriptor of the agent.
    pub(super) fn release(self, registry: &Registry) -> io::Result<()> {
        self.capture.pipe.release(registry)
    }

    /// Returns the query that the output may answer.
    pub(crate) fn query(&self) -> Option<QueryKey> {
        self.invocation.as_ref()?.query
    }

    /// Discards further output if it is for the same query and script.
    pub(crate) fn discard(&mut self, refused: &Invocation) {
        self.invocation
            .take_if(|it| it.query == refused.query && it.line == refused.line);
    }

    /// Handles a readiness event for a pipe.
    pub(crate) const fn on_ready(&mut self, pipe: u64) {
        self.capture.pipe.on_ready(pipe);
    }

    /// Returns `true` if all processes have closed the pipe.
    pub(crate) const fn has_ended(&self) -> bool {
        self.capture.pipe.has_ended()
    }

    /// Returns when [`Self::progress`] must be called without a readiness event; `now` if there is
    /// work already.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        if self.capture.pipe.is_ready() {
            return Some(now);
        }
        self.complete_at
    }
}
