//! The thread that writes a recording. A blocked disk must not block the agent.
//!
//! The record of an input is *held* while the core handles it, and *settled* afterwards, when it is
//! known whether a shorter form is enough. If the core hangs or panics meanwhile, the thread writes
//! the held record by itself. After a failed write the queue is dropped, and the recorder learns of
//! it from the next [`WriterStatus`].

use std::collections::VecDeque;
use std::io;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::segments::{Job, Segments};
use crate::os::threads::{self, Watched};

/// Stack size of the writing thread.
const STACK_BYTES: usize = 128 << 10;
/// Time after which the record of an input is written although the core is still handling it. If
/// the core hangs, the input that caused it is then in the file.
const HANDLING_MAX: Duration = Duration::from_secs(1);

/// A queue of jobs for the writing thread. When it is dropped, the thread writes all queued jobs
/// and ends.
///
/// The state is notified when a job is queued or done.
pub(super) struct Writer(Arc<Watched<State>>);

#[derive(Default)]
struct State {
    waiting: VecDeque<Job>,
    /// Number of queued jobs, including the one being written.
    jobs: usize,
    /// Total bytes of the queued appends.
    appended: usize,
    /// Record of the input that the core is handling.
    current: Vec<u8>,
    is_closing: bool,
    report: WriterStatus,
}

/// Results of the writing thread since the last report.
#[derive(Default)]
pub(super) struct WriterStatus {
    /// Error of a failed write. Nothing is queued until this is taken.
    pub(super) failure: Option<io::Error>,
    /// `true` if a segment was started.
    pub(super) has_begun: bool,
    /// A problem that does not stop the recording.
    pub(super) warning: Option<String>,
}

impl State {
    const fn is_written(&self) -> bool {
        self.jobs == 0 && (!self.is_closing || self.current.is_empty())
    }

    fn push(&mut self, job: Job) {
        if self.report.failure.is_some() {
            return;
        }
        self.appended += job.appended();
        match (self.waiting.back_mut(), job) {
            (Some(Job::Append(waiting)), Job::Append(more)) => waiting.extend(more),
            (_, job) => {
                self.waiting.push_back(job);
                self.jobs += 1;
            }
        }
    }
}

impl Writer {
    pub(super) fn start(segments: Segments) -> io::Result<Self> {
        let shared = Arc::default();
        let writer = Self(Arc::clone(&shared));
        threads::spawn("recorder", STACK_BYTES, move || run(&shared, segments))?;
        Ok(writer)
    }

    /// Returns the report and the number of queued bytes.
    pub(super) fn take_report(&self) -> (WriterStatus, usize) {
        let mut state = self.0.lock();
        (mem::take(&mut state.report), state.appended)
    }

    pub(super) fn push(&self, job: Job) {
        self.0.lock().push(job);
        self.0.notify();
    }

    /// Holds the record of an input that the core is about to handle.
    pub(super) fn hold(&self, record: Vec<u8>) {
        self.0.lock().current = record;
    }

    /// Queues the held record, or `shorter` in its place. Returns the number of bytes.
    pub(super) fn settle(&self, shorter: Option<Vec<u8>>) -> usize {
        let mut state = self.0.lock();
        let record = mem::take(&mut state.current);
        if record.is_empty() {
            // The record has been written already, because the core took longer than
            // [`HANDLING_MAX`].
            return 0;
        }
        let record = shorter.unwrap_or(record);
        let bytes = record.len();
        state.push(Job::Append(record));
        self.0.notify();
        bytes
    }

    /// Waits up to `timeout` until everything is written. Returns `true` if it is.
    #[expect(clippy::disallowed_methods, reason = "runs only at the end")]
    pub(super) fn drain(&self, timeout: Duration) -> bool {
        self.0.wait(timeout, State::is_written).is_written()
    }

    /// Makes the thread end after the last record, including that of an input still being handled.
    pub(super) fn close(&self) {
        self.0.lock().is_closing = true;
        self.0.notify();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.close();
    }
}

/// Writes the queued jobs until the writer is closed.
#[expect(clippy::disallowed_methods, reason = "waits in the recorder's thread")]
fn run(shared: &Watched<State>, mut segments: Segments) {
    let has_work = |state: &State| state.is_closing || !state.waiting.is_empty();
    loop {
        let mut state = shared.wait(HANDLING_MAX, has_work);
        let Some(job) = state.waiting.pop_front() else {
            let current = mem::take(&mut state.current);
            if !current.is_empty() {
                state.push(Job::Append(current));
            } else if state.is_closing {
                return;
            }
            continue;
        };
        drop(state);
        let written = segments.write(&job);
        let mut state = shared.lock();
        state.jobs -= 1;
        state.appended -= job.appended();
        if let Err(error) = written {
            state.waiting.clear();
            state.jobs = 0;
            state.appended = 0;
            state.report.failure = Some(error);
        } else if matches!(job, Job::Begin(..)) {
            state.report.has_begun = true;
        }
        if let Some(warning) = segments.warning.take() {
            state.report.warning = Some(warning);
        }
        shared.notify();
    }
}
