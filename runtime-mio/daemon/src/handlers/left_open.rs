//! Output of processes that run on after their script has ended. It can still answer a query.

use std::mem;

use villein_core::{QueryKey, Time};

use crate::handlers::Cause;
use crate::handlers::process::{Output, Tail};
use crate::limits::LATE_OUTPUT_MAX;

/// An output pipe that processes of an ended script still have open.
pub(crate) struct LeftOpen {
    pub(super) output: Output,
    /// The query that the output may answer. `None` if the output is discarded.
    cause: Option<Cause>,
    tail: Tail,
    /// When the output that has arrived counts as complete. `None` if none has arrived.
    complete_at: Option<Time>,
}

impl LeftOpen {
    pub(crate) const fn new(output: Output, cause: Option<Cause>, limit: usize) -> Self {
        Self {
            output,
            cause,
            tail: Tail::new(limit),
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
    ) -> Option<(Cause, Tail)> {
        let Some(cause) = &self.cause else {
            self.output.read(reads, buffer, |_| ());
            return None;
        };
        let before = self.tail.total;
        self.output
            .read(reads, buffer, |bytes| self.tail.push(bytes));
        // A process that never pauses is not waited for once its first output would be lost.
        let may_wait = self.complete_at.is_none() || !self.tail.is_truncated();
        if self.tail.total > before && may_wait {
            self.complete_at = Some(now + LATE_OUTPUT_MAX);
        }
        self.complete_at
            .take_if(|at| self.output.has_ended() || now >= *at)?;
        let empty = Tail::new(self.tail.limit);
        Some((cause.clone(), mem::replace(&mut self.tail, empty)))
    }

    /// Returns the query that the output may answer.
    pub(crate) fn query(&self) -> Option<QueryKey> {
        self.cause.as_ref()?.query
    }

    /// Discards further output if it is for the same query and script.
    pub(crate) fn discard(&mut self, refused: &Cause) {
        self.cause
            .take_if(|cause| (cause.query, &cause.line) == (refused.query, &refused.line));
    }

    /// Handles a readiness event for a pipe.
    pub(crate) const fn on_ready(&mut self, pipe: u64) {
        self.output.on_ready(pipe);
    }

    /// Returns `true` if all processes have closed the pipe.
    pub(crate) const fn has_ended(&self) -> bool {
        self.output.has_ended()
    }

    /// Returns when [`Self::progress`] must be called without a readiness event; `now` if there is
    /// work already.
    pub(crate) fn deadline(&self, now: Time) -> Option<Time> {
        self.output.is_ready().then_some(now).or(self.complete_at)
    }
}
