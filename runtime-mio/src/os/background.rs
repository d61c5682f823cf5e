//! Runs a job that may hang in a thread of its own, for one answer.
//!
//! The loop starts the job and goes on. The thread wakes it when the answer is there, and then ends.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::thread;

use mio::Waker;

/// Runs jobs of one kind, one at a time. A job that hangs keeps no other kind waiting, and no more
/// threads follow it.
pub struct Background<T> {
    name: &'static str,
    waker: Arc<Waker>,
    answer: Option<Receiver<T>>,
}

impl<T: Send + 'static> Background<T> {
    /// Creates it without a job. `name` is that of each job's thread.
    pub const fn new(name: &'static str, waker: Arc<Waker>) -> Self {
        Self {
            name,
            waker,
            answer: None,
        }
    }

    /// Returns `true` until the answer of the last job has been taken.
    pub const fn is_busy(&self) -> bool {
        self.answer.is_some()
    }

    /// Starts a job. It wakes the loop when it has an answer.
    ///
    /// # Errors
    /// Fails if no thread can be started.
    pub fn start(&mut self, job: impl FnOnce() -> T + Send + 'static) -> io::Result<()> {
        let waker = Arc::clone(&self.waker);
        let (sender, answer) = sync_channel(1);
        #[expect(clippy::disallowed_methods, reason = "waits in the thread of the job")]
        let work = move || {
            // Both fail only if the agent has ended.
            if sender.send(job()).is_ok() {
                let _ = waker.wake();
            }
        };
        thread::Builder::new()
            .name(self.name.to_owned())
            .spawn(work)?;
        self.answer = Some(answer);
        Ok(())
    }

    /// Returns the answer of the last job, once.
    ///
    /// # Errors
    /// Returns `Empty` if there is no answer yet, and `Disconnected` if the job has panicked.
    pub fn take(&mut self) -> Result<T, TryRecvError> {
        let answer = self.answer.as_ref().ok_or(TryRecvError::Empty)?.try_recv();
        if !matches!(answer, Err(TryRecvError::Empty)) {
            self.answer = None;
        }
        answer
    }
}
