//! Runs independent jobs, such as the seeds of a sweep, on several threads. A stop flag ends the
//! work early.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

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

#[cfg(test)]
mod tests {
    use super::*;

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
