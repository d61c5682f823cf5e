//! Notices that the loop has not run for a while, and says why.
//!
//! Members suspect an agent that does not answer, and its operator must be able to tell a busy agent
//! from a stopped or swapped-out process, or a suspended machine. So the loop reports when it goes to
//! sleep, when it wakes, and when each part of a turn ends (a *lap*). The time in which it could not
//! answer is the sum of the last turn, the delay of the wake-up, and the suspension. The largest of
//! the three counts as the cause.

use std::fmt;
use std::mem;
use std::time::Duration;

use villein_core::Time;

/// Shortest pause that is reported. Other members start to suspect an agent that is silent for
/// about this long.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Longest turn of the loop that is not logged.
const TURN_MAX: Duration = Duration::from_millis(100);

/// The part of a turn outside housekeeping: the node's packets, streams and timers, with their
/// outputs and their recording. It is one part, so that an idle turn reads the clock less often.
pub(crate) const PROTOCOL: &str = "gossip";

/// Compares when the poll loop should have run with when it did run, and finds the part of a turn
/// that took longest.
#[derive(Debug, Default)]
pub(crate) struct PauseDetector {
    /// When the last wait ended.
    woke_at: Option<Time>,
    /// End of the last part of the current turn.
    lap_ended_at: Time,
    /// The longest part of the current turn.
    longest: Lap,
    /// Time that the loop was busy after the last wait.
    busy: Duration,
    /// When the current wait should end. `None` if no timer is set.
    due: Option<Time>,
}

/// A part of a turn. Longer ones are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Lap {
    took: Duration,
    part: &'static str,
}

/// A time in which the loop did not run. `Display` writes where it went, as a sentence for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    pub(crate) length: Duration,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The machine was suspended.
    Suspended,
    /// The wait ended too late.
    NotScheduled,
    /// This part of a turn took this long: the process was busy, waited for something, or was
    /// stopped meanwhile.
    Busy(Lap),
}

impl fmt::Display for Pause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Cause::Suspended => f.write_str("The machine was suspended"),
            Cause::NotScheduled => f.write_str(
                "The process got no CPU time: look for swapping, CPU limits or a stopped process",
            ),
            Cause::Busy(Lap { took, part }) => {
                write!(
                    f,
                    "For {:.1} s of it, the agent was handling {part}",
                    took.as_secs_f64()
                )
            }
        }
    }
}

impl PauseDetector {
    /// Records the end of a part of the current turn.
    pub(crate) fn lap(&mut self, now: Time, part: &'static str) {
        let took = now.since(self.lap_ended_at);
        self.longest = self.longest.max(Lap { took, part });
        self.lap_ended_at = now;
    }

    /// Records the start of a wait of at most `timeout`.
    pub(crate) fn sleep(&mut self, now: Time, timeout: Option<Duration>) {
        self.lap(now, PROTOCOL);
        self.busy = self.woke_at.map_or(Duration::ZERO, |woke| now.since(woke));
        self.due = timeout.map(|timeout| now + timeout);
    }

    /// Describes the turn before the current wait and its longest part, if it took longer than
    /// [`TURN_MAX`]. A wait that ended too late does not count, because the process did not run.
    pub(crate) fn slow_turn(&self) -> Option<String> {
        if self.busy <= TURN_MAX {
            return None;
        }
        Some(format!(
            "the loop was busy for {} ms: {} ({} ms)",
            self.busy.as_millis(),
            self.longest.part,
            self.longest.took.as_millis()
        ))
    }

    /// Records the end of a wait. Returns the pause if it has at least [`PAUSE_MIN`].
    ///
    /// `suspended` is time that `now` does not include, because the clock stops during suspension.
    /// Time spent in the loop also counts, because a turn normally takes milliseconds.
    pub(crate) fn wake(&mut self, now: Time, suspended: Duration) -> Option<Pause> {
        self.woke_at = Some(now);
        self.lap_ended_at = now;
        let longest = mem::take(&mut self.longest);
        let overslept = self.due.map_or(Duration::ZERO, |due| now.since(due));
        let length = self.busy + overslept + suspended;
        if length < PAUSE_MIN {
            return None;
        }
        let cause = if suspended >= overslept.max(self.busy) {
            Cause::Suspended
        } else if overslept >= self.busy {
            Cause::NotScheduled
        } else {
            Cause::Busy(longest)
        };
        Some(Pause { length, cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_turn_names_its_longest_part_and_a_late_wake_up_is_no_slow_turn() {
        let at = Time::from_millis;
        let mut detector = PauseDetector::default();
        detector.sleep(at(0), Some(Duration::ZERO));
        detector.wake(at(900), Duration::ZERO);
        detector.sleep(at(1_000), None);
        assert_eq!(detector.slow_turn(), None);
        detector.wake(at(2_000), Duration::ZERO);
        detector.lap(at(2_090), "RPC clients");
        detector.sleep(at(2_101), None);
        let line = "the loop was busy for 101 ms: RPC clients (90 ms)";
        assert_eq!(detector.slow_turn().as_deref(), Some(line));
    }

    #[test]
    fn a_pause_counts_whether_it_comes_during_a_wait_a_turn_or_with_the_clock() {
        let at = Time::from_millis;
        let millis = Duration::from_millis;
        let shown =
            |pause: Option<Pause>| pause.map(|pause| (pause.length.as_millis(), pause.to_string()));
        let pause = |length, text: &str| Some((length, text.to_owned()));
        let mut detector = PauseDetector::default();
        detector.sleep(at(5_000), Some(millis(200)));
        assert_eq!(
            detector.wake(at(5_300), Duration::ZERO),
            None,
            "the time before the first wait does not count"
        );
        detector.sleep(at(5_301), Some(millis(200)));
        let unscheduled =
            "The process got no CPU time: look for swapping, CPU limits or a stopped process";
        assert_eq!(
            shown(detector.wake(at(6_501), Duration::ZERO)),
            pause(1_001, unscheduled)
        );
        detector.lap(at(6_601), "event handlers");
        detector.lap(at(9_401), "HTTP clients");
        detector.sleep(at(9_501), Some(millis(200)));
        let busy = "For 2.8 s of it, the agent was handling HTTP clients";
        assert_eq!(
            shown(detector.wake(at(9_600), Duration::ZERO)),
            pause(3_000, busy)
        );
        detector.sleep(at(9_600), None);
        assert_eq!(
            detector.wake(at(99_600), Duration::ZERO),
            None,
            "nothing was to be done"
        );
        detector.sleep(at(99_600), Some(millis(200)));
        assert_eq!(
            shown(detector.wake(at(99_700), millis(7_000))),
            pause(7_000, "The machine was suspended")
        );
        detector.sleep(at(102_700), Some(millis(200)));
        let busy = "For 3.0 s of it, the agent was handling gossip";
        assert_eq!(
            shown(detector.wake(at(102_800), Duration::ZERO)),
            pause(3_000, busy),
            "a turn without other parts"
        );
    }
}
