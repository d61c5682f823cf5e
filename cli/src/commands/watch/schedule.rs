//! Decides when to install the output and when to run the command. This is a pure state machine.
//!
//! A new output is installed at once. The command follows a little later, so that one run covers a
//! batch of changes. Each of the two steps is retried on its own: an installed file still needs its
//! reload while a newer one fails the check.

use std::time::Duration;

use villein_core::Time;

/// Changes within this time cause one run of the command.
pub(super) const BATCH_TIME: Duration = Duration::from_secs(1);
/// The delay between installing an output and running the command. It is a little longer than
/// `BATCH_TIME`, so that the observer's last read of the member list in a batch is included.
const RUN_DELAY: Duration = BATCH_TIME.saturating_add(Duration::from_millis(200));
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// A step of publishing a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Check the newest output and write it.
    Install,
    /// Run the command with the installed output.
    Run,
}

/// A step and its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Due {
    pub(super) at: Time,
    pub(super) step: Step,
}

/// When each step is due.
#[derive(Default)]
pub(super) struct Schedule {
    install: Task,
    run: Task,
}

#[derive(Default)]
struct Task {
    due: Option<Time>,
    /// The delay after the last failure. `None` after a success.
    backoff: Option<Duration>,
    /// Set until the step has been tried with the newest output.
    is_untried: bool,
}

impl Schedule {
    /// Makes a step due for a new output, even if it waits for a retry.
    pub(super) fn request(&mut self, step: Step, now: Time) {
        let at = match step {
            Step::Install => now,
            Step::Run => now + RUN_DELAY,
        };
        let task = self.task(step);
        task.is_untried = true;
        task.due = Some(task.due.map_or(at, |due| due.min(at)));
    }

    /// Returns the step that is due first, so that a stream of changes cannot starve the command.
    pub(super) fn next(&self) -> Option<Due> {
        let (at, step) = match (self.install.due, self.run.due) {
            (Some(install), Some(run)) if run < install => (run, Step::Run),
            (Some(install), _) => (install, Step::Install),
            (None, Some(run)) => (run, Step::Run),
            (None, None) => return None,
        };
        Some(Due { at, step })
    }

    pub(super) const fn is_install_pending(&self) -> bool {
        self.install.due.is_some()
    }

    /// Returns `true` if the command has not yet been started for the installed output.
    pub(super) const fn is_run_owed(&self) -> bool {
        self.run.is_untried
    }

    /// Clears a step and its backoff.
    pub(super) fn finish(&mut self, step: Step) {
        *self.task(step) = Task::default();
    }

    /// Schedules the retry of a failed step, and returns its delay.
    pub(super) fn retry(&mut self, step: Step, now: Time) -> Duration {
        let task = self.task(step);
        let delay = task.backoff.map_or(RETRY_DELAY_MIN, |last| last * 2);
        let delay = delay.min(RETRY_DELAY_MAX);
        task.is_untried = false;
        task.backoff = Some(delay);
        task.due = Some(now + delay);
        delay
    }

    const fn task(&mut self, step: Step) -> &mut Task {
        match step {
            Step::Install => &mut self.install,
            Step::Run => &mut self.run,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_double_up_to_ten_seconds_and_start_again_after_a_success() {
        let mut schedule = Schedule::default();
        let delays = [(); 6].map(|()| schedule.retry(Step::Run, Time::ZERO).as_secs());
        assert_eq!(delays, [1, 2, 4, 8, 10, 10]);
        assert_eq!(
            schedule.next(),
            Some(Due {
                at: Time::from_millis(10_000),
                step: Step::Run
            })
        );
        schedule.finish(Step::Run);
        assert_eq!(schedule.next(), None);
        assert_eq!(schedule.retry(Step::Run, Time::ZERO).as_secs(), 1);
    }

    #[test]
    fn a_new_output_does_not_wait_for_the_retry_of_an_old_one() {
        let mut schedule = Schedule::default();
        schedule.retry(Step::Install, Time::ZERO);
        schedule.request(Step::Install, Time::from_millis(5));
        assert_eq!(
            schedule.next(),
            Some(Due {
                at: Time::from_millis(5),
                step: Step::Install
            })
        );
    }

    #[test]
    fn a_run_is_owed_for_a_new_output_even_if_the_last_one_has_failed() {
        let mut schedule = Schedule::default();
        schedule.retry(Step::Run, Time::ZERO);
        assert!(!schedule.is_run_owed());
        schedule.request(Step::Run, Time::ZERO);
        assert!(schedule.is_run_owed());
    }

    #[test]
    fn a_stream_of_changes_causes_one_run_per_batch() {
        let (mut schedule, mut runs) = (Schedule::default(), Vec::new());
        for millis in (0..4_000).step_by(500) {
            let now = Time::from_millis(millis);
            schedule.request(Step::Install, now);
            while let Some(Due { step, .. }) = schedule.next().filter(|due| due.at <= now) {
                schedule.finish(step);
                match step {
                    Step::Install => schedule.request(Step::Run, now),
                    Step::Run => runs.push(millis),
                }
            }
        }
        assert_eq!(runs, [1_500, 3_000]);
    }
}
