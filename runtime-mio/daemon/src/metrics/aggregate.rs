//! Summarises the values of one metric in constant space, and shows the summary as go-metrics does,
//! the library that Serf uses.

use villein_core::Time;

use super::to_float;
use villein::internal::os::local_time::Zone;

/// Count, sum, sum of squares, minimum and maximum of a metric's values.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Aggregate {
    count: u64,
    sum: f64,
    squares: f64,
    min: f64,
    max: f64,
    updated: Time,
}

impl Aggregate {
    pub(crate) const NONE: Self = Self {
        count: 0,
        sum: 0.0,
        squares: 0.0,
        min: f64::INFINITY,
        max: f64::NEG_INFINITY,
        updated: Time::ZERO,
    };

    pub(crate) fn add(&mut self, now: Time, value: f64) {
        self.count = self.count.saturating_add(1);
        self.sum += value;
        self.squares += value * value;
        self.min = self.min.min(value);
        self.max = self.max.max(value);
        self.updated = now;
    }

    pub(crate) const fn is_used(&self) -> bool {
        self.count > 0
    }

    pub(crate) const fn sum(&self) -> f64 {
        self.sum
    }

    pub(crate) const fn count(&self) -> f64 {
        to_float(self.count)
    }

    /// Returns the sample standard deviation, as in go-metrics.
    fn deviation(&self) -> f64 {
        let count = self.count();
        let divisor = count * (count - 1.0);
        if divisor > 0.0 {
            ((count * self.squares - self.sum * self.sum).max(0.0) / divisor).sqrt()
        } else {
            0.0
        }
    }

    /// Formats the values as go-metrics does. `origin` is the Unix time of [`Time::ZERO`] in
    /// nanoseconds.
    pub(crate) fn shown(&self, origin: i128) -> String {
        let mean = self.sum / self.count();
        let deviation = self.deviation();
        let mut text = format!("Count: {}", self.count);
        if deviation > 0.0 {
            let Self { min, max, .. } = self;
            text += &format!(" Min: {min:.3} Mean: {mean:.3} Max: {max:.3} Stddev: {deviation:.3}");
        }
        let updated = go_time(origin, self.updated);
        format!("{text} Sum: {:.3} LastUpdated: {updated}", self.sum)
    }
}

/// Formats a time in UTC as Go's `Time.String` does if the time contains a monotonic clock reading.
fn go_time(origin: i128, time: Time) -> String {
    let nanos = origin + i128::from(time.as_nanos());
    let second = i64::try_from(nanos.div_euclid(1_000_000_000)).unwrap_or(i64::MAX);
    let date = Zone::default().stamp(second).dashed();
    let fraction = format!(".{:09}", nanos.rem_euclid(1_000_000_000));
    let fraction = fraction.trim_end_matches(['0', '.']);
    let since = time.since(Time::ZERO);
    let seconds = since.as_secs();
    let nanos = since.subsec_nanos();
    format!("{date}{fraction} +0000 UTC m=+{seconds}.{nanos:09}")
}
