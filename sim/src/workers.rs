//! Runs independent jobs, such as the seeds of a sweep, on several threads. A stop flag ends the
//! work early.

use std::cell::Cell;
use std::panic;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, mpsc};

use villein_core::Time;

/// Runs the jobs on `threads` threads, until none is left or `stop` is set. Passes the results to
/// `take` one at a time, in the order in which the jobs finish.
pub(crate) fn work<J, R>(
    jobs: impl Iterator<Item = J> + Send,
    threads: usize,
    stop: &AtomicBool,
    one: impl Fn(J) -> R + Sync,
    take: impl FnMut(R) + Send,
) {
    let jobs = Mutex::new(jobs);
    let take = Mutex::new(take);
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let Some(job) = jobs.lock().expect("no iterator panics").next() else {
                        return;
                    };
                    let result = one(job);
                    let mut take = take
                        .lock()
                        .expect("no thread panics while it passes on a result");
                    take(result);
                }
            });
        }
    });
}

/// Runs the jobs like [`work`] and returns their results. `each` receives the number of finished
/// jobs.
pub(crate) fn results<J: Send, R: Send>(
    jobs: Vec<J>,
    threads: usize,
    stop: &AtomicBool,
    each: &(dyn Fn(u64) + Sync),
    one: impl Fn(J) -> R + Sync,
) -> Vec<R> {
    let mut results = Vec::new();
    work(jobs.into_iter(), threads, stop, one, |result| {
        results.push(result);
        each(results.len() as u64);
    });
    results
}

/// The payload with which [`cancel`] unwinds.
pub(crate) struct Cancelled;

/// Ends a play from within its `tick`, without the message of a panic.
pub(crate) fn cancel() -> ! {
    panic::resume_unwind(Box::new(Cancelled))
}

/// Returns `None` if `job` was cancelled. Nothing of it is used again then.
pub(crate) fn unless_cancelled<R>(job: impl FnOnce() -> R) -> Option<R> {
    match panic::catch_unwind(panic::AssertUnwindSafe(job)) {
        Err(panic) if !panic.is::<Cancelled>() => panic::resume_unwind(panic),
        result => result.ok(),
    }
}

/// Runs two plays, the second on a thread of its own if it `may_spawn` one. `progress` gets the mean
/// of their times.
pub(crate) fn both<R: Send>(
    first: impl FnOnce(&dyn Fn(Time)) -> R,
    second: impl Fn(&dyn Fn(Time)) -> R + Sync,
    may_spawn: bool,
    progress: &dyn Fn(Time),
) -> [R; 2] {
    let times = [Cell::new(0), Cell::new(0)];
    let tick = |play: usize, now: Time| {
        times[play].set(now.as_nanos());
        progress(Time::from_nanos(u64::midpoint(
            times[0].get(),
            times[1].get(),
        )));
    };
    let second = &second;
    std::thread::scope(|scope| {
        // A panic of the first play drops the receiver, which ends the second.
        let (sender, ticks) = mpsc::sync_channel(64);
        let beside = move || {
            second(&|now| {
                // If the channel is full, a later tick has the news.
                if let Err(mpsc::TrySendError::Disconnected(_)) = sender.try_send(now) {
                    cancel();
                }
            })
        };
        let thread = may_spawn.then(|| std::thread::Builder::new().spawn_scoped(scope, beside));
        let one = first(&|now| {
            ticks.try_iter().for_each(|now| tick(1, now));
            tick(0, now);
        });
        ticks.iter().for_each(|now| tick(1, now));
        match thread {
            Some(Ok(thread)) => [
                one,
                thread.join().unwrap_or_else(|it| panic::resume_unwind(it)),
            ],
            Some(Err(_)) | None => [one, second(&|now| tick(1, now))],
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_counts_the_time_of_two_plays_once() {
        for may_spawn in [false, true] {
            let last = Cell::new(Time::ZERO);
            let play = |tick: &dyn Fn(Time)| (0..=9).map(Time::from_millis).for_each(tick);
            both(play, play, may_spawn, &|now| {
                assert!(last.replace(now) <= now)
            });
            assert_eq!(last.get(), Time::from_millis(9));
        }
    }

    #[test]
    fn the_second_play_ends_with_a_first_one_that_unwinds() {
        let endless = |tick: &dyn Fn(Time)| (0..u64::MAX).map(Time::from_nanos).for_each(tick);
        assert_eq!(
            unless_cancelled(|| both(|_| cancel(), endless, true, &|_| {})),
            None
        );
    }

    #[test]
    fn each_piece_is_done_once_and_none_after_a_stop() {
        let stop = AtomicBool::new(false);
        let mut seen = Vec::new();
        work(0..100, 3, &stop, |piece| piece, |piece| seen.push(piece));
        seen.sort_unstable();
        assert_eq!(seen, (0..100).collect::<Vec<u64>>());
        let mut pieces = 0..100;
        work(
            &mut pieces,
            1,
            &stop,
            |piece| piece,
            |piece| stop.store(piece == 4, Ordering::Relaxed),
        );
        assert_eq!(pieces, 5..100);
    }
}
