//! How long ago a user event was sent, as far as a node can tell.
//!
//! Hosts share no clock, so each holder of an event adds the time for which it has held the event. It
//! cannot always measure that: a pause looks like a jump of its clock, and HashiCorp's agents tell no ages
//! at all. So an age is a pair of bounds. The lower one can prove that an event is old, and only the upper
//! one can prove that it is new.
//!
//! Most events have no upper bound, and their lower one serves as an estimate. The *slack* says by how much
//! that may be too low for known reasons, such as the pause of a holder. It proves nothing.
//!
//! # Invariants
//!
//! - Doubt only widens the bounds. They narrow only if another copy of the event has better ones.
//! - An upper bound travels only in the answer to a request, because the asker can time that. A datagram, or a
//!   stream that the peer has opened, may have been held up or replayed. It gives only a lower bound.
//!
//! # Limitation
//!
//! The clock of a paused virtual machine may not count the pause. Its events then look younger than they
//! are, so a new agent can handle one from before its start. If the agent on that machine has started in the
//! last 5 minutes without a snapshot, it can take the events of the pause for ones from before its start.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;

/// Every age may be this much too low, because of delays on the way that nobody has measured.
pub(crate) const SLACK_MIN: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Age {
    min_millis: u32,
    slack_millis: u32,
    /// Set if the slack covers every delay, so that it ends at the upper bound.
    is_bounded: bool,
}

/// An event's age at some moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dated {
    pub(crate) age: Age,
    pub(crate) at: Time,
}

/// Times saturate after 49 days.
fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

impl Age {
    /// The age of an event whose command has just come.
    pub(crate) const FRESH: Self = Self {
        min_millis: 0,
        slack_millis: 0,
        is_bounded: true,
    };
    /// The age of an event that has arrived without one.
    pub(crate) const UNKNOWN: Self = Self {
        is_bounded: false,
        ..Self::FRESH
    };

    pub(crate) fn between(min: Duration, max: Option<Duration>) -> Self {
        match max {
            Some(max) => Self::FRESH.after(min, max),
            None => Self::at_least(min),
        }
    }

    pub(crate) fn at_least(min: Duration) -> Self {
        Self::UNKNOWN.after(min, min)
    }

    pub(crate) fn min(self) -> Duration {
        Duration::from_millis(self.min_millis.into())
    }

    pub(crate) fn slack(self) -> Duration {
        Duration::from_millis(self.slack_millis.into())
    }

    pub(crate) fn max(self) -> Option<Duration> {
        self.is_bounded.then(|| self.with_slack())
    }

    fn with_slack(self) -> Duration {
        self.min().saturating_add(self.slack())
    }

    pub(crate) const fn at(self, at: Time) -> Dated {
        Dated { age: self, at }
    }

    /// Returns the age after a time that is between `at_least` and `at_most`.
    pub(crate) fn after(self, at_least: Duration, at_most: Duration) -> Self {
        let min_millis = millis(self.min().saturating_add(at_least));
        let max_millis = millis(self.with_slack().saturating_add(at_most));
        Self {
            min_millis,
            slack_millis: max_millis.saturating_sub(min_millis),
            is_bounded: self.is_bounded && max_millis < u32::MAX,
        }
    }

    /// Returns the age at the arrival of a message that has told this one. If the message is an answer,
    /// `since_request` is the time since this node has asked.
    pub(crate) fn on_arrival(self, since_request: Option<Duration>) -> Self {
        match since_request {
            Some(time) => self.after(Duration::ZERO, time),
            None => Self {
                is_bounded: false,
                ..self
            },
        }
    }
}

impl Dated {
    /// Takes the better bounds of a `later` copy of the same event. If the two contradict each other, as
    /// after a clock has stopped unnoticed, the event counts as the older of them.
    pub(crate) fn narrow(&mut self, later: Self) {
        let elapsed = later.at.since(self.at);
        let rewind = |bound: Duration| bound.saturating_sub(elapsed);
        let min = self.age.min().max(rewind(later.age.min()));
        let maxima = [self.age.max(), later.age.max().map(rewind)];
        self.age = match maxima.into_iter().flatten().min() {
            Some(max) => Age::FRESH.after(min, max),
            None => {
                let with_slack = self.age.with_slack().min(rewind(later.age.with_slack()));
                Age::UNKNOWN.after(min, with_slack)
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(min: u64, max: Option<u64>) -> Age {
        Age::between(Duration::from_secs(min), max.map(Duration::from_secs))
    }

    #[test]
    fn no_time_gives_an_unknown_age_an_upper_bound() {
        let (short, long) = (Duration::from_secs(2), Duration::from_secs(5));
        let held = Age::UNKNOWN.after(short, long);
        assert_eq!((held.min(), held.max()), (short, None));
        assert_eq!(held.slack(), long - short);
        assert_eq!(Age::FRESH.after(short, long), seconds(2, Some(5)));
        assert_eq!(Age::FRESH.on_arrival(Some(long)), seconds(0, Some(5)));
        assert_eq!(seconds(2, Some(5)).on_arrival(None), held);
    }

    #[test]
    fn a_later_copy_narrows_the_bounds_but_never_lowers_the_lower_one() {
        let (arrival, later) = (Time::from_millis(1_000), Time::from_millis(11_000));
        let mut held = Age::UNKNOWN.at(arrival);
        held.narrow(seconds(30, Some(32)).at(later));
        assert_eq!(held, seconds(20, Some(22)).at(arrival));
        held.narrow(Age::FRESH.at(later));
        assert_eq!(held, seconds(20, Some(20)).at(arrival));
    }
}
