//! Dates and times of day in UTC, as operators type and read them.

use std::ops::Range;
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::time::nanos;

use tz::UtcDateTime;

use crate::units::{SECOND, TimeExt};

pub(super) const DAY: Duration = Duration::from_hours(24);

/// A time of day in UTC, with or without its date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The Unix time at which its day began.
    midnight: Option<Time>,
    since_midnight: Duration,
}

impl Moment {
    /// Parses `05:58`, `05:58:03` or `2026-11-23 05:58:03`.
    ///
    /// # Errors
    /// Returns a message with valid examples.
    pub fn read(text: &str) -> Result<Self, String> {
        Self::parse(text).ok_or_else(|| {
            "expected a time in UTC, such as 05:58, 05:58:03 or \"2026-11-23 05:58:03\"".to_owned()
        })
    }

    fn parse(text: &str) -> Option<Self> {
        let bare = text.trim().trim_end_matches(['Z', 'z']);
        let (date, time) = bare.split_once([' ', 'T', 't']).unwrap_or(("", bare));
        Some(Self {
            midnight: if date.is_empty() {
                None
            } else {
                Some(parse_date(date)?)
            },
            since_midnight: parse_time_of_day(time)?,
        })
    }

    /// Returns the Unix time. Without a date it is the last such time in `span`, or the nearest one
    /// outside.
    pub(super) fn near(self, span: &Range<Time>) -> Time {
        if let Some(midnight) = self.midnight {
            return midnight + self.since_midnight;
        }
        let last_midnight = Time::from_nanos(span.end.as_nanos() / nanos(DAY) * nanos(DAY));
        let today = last_midnight + self.since_midnight;
        let days = [today + DAY, today, today.earlier_by(DAY)];
        let distance = |at: &Time| span.start.since(*at) + at.since(span.end);
        days.into_iter().min_by_key(distance).unwrap_or(today)
    }
}

/// Parses `05:58` or `05:58:03`. A fraction of a second is ignored.
fn parse_time_of_day(text: &str) -> Option<Duration> {
    let (hour, minute, second) = match numbers(text, [':', '.'])?[..] {
        [hour, minute] => (hour, minute, 0),
        [hour, minute, second] | [hour, minute, second, _] => (hour, minute, second),
        _ => return None,
    };
    if hour >= 24 || minute >= 60 || second >= 60 {
        return None;
    }
    Some(Duration::from_secs(
        u64::from(hour * 60 + minute) * 60 + u64::from(second),
    ))
}

/// Parses `2026-11-23`, and returns the Unix time of its beginning.
fn parse_date(text: &str) -> Option<Time> {
    let [year, month, day] = numbers(text, ['-', '/'])?[..] else {
        return None;
    };
    let month = month.try_into().ok()?;
    let day = day.try_into().ok()?;
    let midnight = UtcDateTime::new(year.into(), month, day, 0, 0, 0, 0).ok()?;
    let seconds = u64::try_from(midnight.unix_time()).ok()?;
    seconds.checked_mul(nanos(SECOND)).map(Time::from_nanos)
}

fn numbers(text: &str, separators: [char; 2]) -> Option<Vec<u16>> {
    text.trim()
        .split(separators)
        .map(|number| number.parse().ok())
        .collect()
}

/// Returns a text such as `2026-11-23 05:58:03 to 06:01:10 UTC`.
pub(super) fn period(span: &Range<Time>) -> String {
    let [(first, from), (last, until)] = [span.start, span.end].map(|at| {
        let time = UtcDateTime::from_timespec(at.since_start().as_secs().cast_signed(), 0);
        let time = time.unwrap_or(UtcDateTime::UNIX_EPOCH);
        (
            format!(
                "{:04}-{:02}-{:02} ",
                time.year(),
                time.month(),
                time.month_day()
            ),
            format!(
                "{:02}:{:02}:{:02}",
                time.hour(),
                time.minute(),
                time.second()
            ),
        )
    });
    let last = if last == first { "" } else { &last };
    format!("{first}{from} to {last}{until} UTC")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_without_a_date_is_that_of_the_recordings() {
        let at = |text| {
            Moment::read(text)
                .expect(text)
                .near(&(Time::ZERO..Time::ZERO))
        };
        let night = at("2026-11-22 23:50")..at("2026/11/23T00:20:00Z");
        assert_eq!(
            period(&night),
            "2026-11-22 23:50:00 to 2026-11-23 00:20:00 UTC"
        );
        for (text, minutes) in [("23:55", 5), ("00:10:00", 20), ("0:30:00.25", 40)] {
            let moment = Moment::read(text).expect(text);
            assert_eq!(
                moment.near(&night),
                night.start + minutes * 60 * SECOND,
                "{text}"
            );
        }
        for text in ["", "90s", "24:00", "5", "2026-02-30 05:00", "2026-11-23"] {
            assert!(Moment::read(text).is_err(), "{text}");
        }
    }
}
