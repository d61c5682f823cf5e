//! Dates and times of day in UTC, as operators type and read them.

use std::ops::Range;

use tz::UtcDateTime;

use crate::units::SECOND;

pub(super) const DAY: u64 = 86_400 * SECOND;

/// A time of day in UTC, with or without its date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Nanoseconds of Unix time at midnight, and since then.
    midnight: Option<u64>,
    time: u64,
}

impl Moment {
    /// Parses `05:58`, `05:58:03` or `2026-11-23 05:58:03`.
    ///
    /// # Errors
    /// Returns a message with valid examples.
    pub fn read(text: &str) -> Result<Self, String> {
        let bare = text.trim().trim_end_matches(['Z', 'z']);
        let (date, time) = bare.split_once([' ', 'T', 't']).unwrap_or(("", bare));
        let numbers = |text: &str, signs: &[char]| {
            let numbers = text
                .trim()
                .split(signs)
                .map(|number| number.parse::<u16>().ok());
            numbers.collect::<Option<Vec<u16>>>()
        };
        let parsed = || {
            let (hour, minute, second) = match numbers(time, &[':', '.'])?[..] {
                [hour @ ..24, minute @ ..60] => (hour, minute, 0),
                [hour @ ..24, minute @ ..60, second @ ..60]
                | [hour @ ..24, minute @ ..60, second @ ..60, _] => (hour, minute, second),
                _ => return None,
            };
            let time = (u64::from(hour * 60 + minute) * 60 + u64::from(second)) * SECOND;
            if date.is_empty() {
                return Some(Self {
                    midnight: None,
                    time,
                });
            }
            let [year, month, day] = numbers(date, &['-', '/'])?[..] else {
                return None;
            };
            let day = UtcDateTime::new(
                year.into(),
                month.try_into().ok()?,
                day.try_into().ok()?,
                0,
                0,
                0,
                0,
            );
            let midnight = u64::try_from(day.ok()?.unix_time())
                .ok()?
                .checked_mul(SECOND)?;
            Some(Self {
                midnight: Some(midnight),
                time,
            })
        };
        parsed().ok_or_else(|| {
            "expected a time in UTC, such as 05:58, 05:58:03 or \"2026-11-23 05:58:03\"".to_owned()
        })
    }

    /// Returns the nanoseconds of Unix time. Without a date it is the last such time in `span`, or the
    /// nearest one outside.
    pub(super) fn near(self, span: &Range<u64>) -> u64 {
        if let Some(midnight) = self.midnight {
            return midnight.saturating_add(self.time);
        }
        let today = span.end / DAY * DAY + self.time;
        let days = [today.saturating_add(DAY), today, today.saturating_sub(DAY)];
        let distance = |at: &u64| span.start.saturating_sub(*at) + at.saturating_sub(span.end);
        days.into_iter().min_by_key(distance).unwrap_or(today)
    }
}

/// Returns a text such as `2026-11-23 05:58:03 to 06:01:10 UTC`.
pub(super) fn period(span: &Range<u64>) -> String {
    let [(first, from), (last, until)] = [span.start, span.end].map(|at| {
        let time = UtcDateTime::from_timespec((at / SECOND).cast_signed(), 0);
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
        let at = |text| Moment::read(text).expect(text).near(&(0..0));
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
