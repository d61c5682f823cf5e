//! Runs several jobs at a time, while their output stays in order.
//!
//! Each job waits for its [`Turn`] before it prints or writes anything. So results do not pile up
//! behind a slow job, and a job that needs the whole machine waits before it starts.

use std::cell::Cell;
use std::io::{self, Write};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use villein::internal::os::clock::Clock;
use villein_core::Time;

use super::console::Stdout;

/// The number of jobs that have ended.
#[derive(Default)]
struct Ended(Mutex<usize>, Condvar);

/// The right to print, once all earlier jobs have ended.
pub(super) struct Turn<'a> {
    pub(super) index: usize,
    ended: &'a Ended,
    /// Measures the time since the start of the job.
    clock: Clock,
    waited: Cell<Duration>,
}

impl Turn<'_> {
    pub(super) fn has_come(&self) -> bool {
        self.ended.0.lock().is_ok_and(|ended| *ended == self.index)
    }

    pub(super) fn wait(&self) {
        let Ended(count, changed) = self.ended;
        let count = count.lock().expect("nothing panics under this lock");
        let before = self.clock.now();
        drop(changed.wait_while(count, |ended| *ended < self.index));
        self.waited.update(|it| it + self.clock.now().since(before));
    }

    /// Returns the time of the job so far, without its waits for other jobs.
    pub(super) fn time_worked(&self) -> Duration {
        self.clock
            .now()
            .since(Time::ZERO)
            .saturating_sub(self.waited.get())
    }
}

/// Passes the turn on, also after a panic.
impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.wait();
        *self.ended.0.lock().expect("nothing panics under this lock") += 1;
        self.ended.1.notify_all();
    }
}

/// Writes to standard output when the turn has come.
impl Write for &Turn<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.wait();
        Stdout.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Stdout.flush()
    }
}

/// Runs `count` jobs on up to `threads` threads, and returns their results in order.
pub(super) fn run<R: Send>(
    count: usize,
    threads: usize,
    job: impl Fn(&Turn<'_>) -> R + Sync,
) -> Vec<R> {
    let (ended, next, results) = (
        &Ended::default(),
        AtomicUsize::new(0),
        Mutex::new(Vec::new()),
    );
    let work = || {
        let indices = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for index in indices.take_while(|&index| index < count) {
            let turn = Turn {
                index,
                ended,
                clock: Clock::start(),
                waited: Cell::default(),
            };
            let result = job(&turn);
            turn.wait();
            results.lock().expect("no push panics").push(result);
        }
    };
    std::thread::scope(|scope| {
        for _ in 1..threads.min(count) {
            // Fewer threads do the same work.
            _ = std::thread::Builder::new().spawn_scoped(scope, work);
        }
        work();
    });
    results.into_inner().expect("no push panics")
}
