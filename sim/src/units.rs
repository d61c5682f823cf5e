//! Times, probabilities, delays and rates as a scenario writes them. All arithmetic uses integers.

use std::fmt;
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::time::nanos;

use crate::draw::Draw;

/// A millisecond.
pub(crate) const MILLISECOND: Duration = Duration::from_millis(1);
/// A second.
pub(crate) const SECOND: Duration = Duration::from_secs(1);

/// Operations on a [`Time`] that only the simulator needs.
pub(crate) trait TimeExt {
    /// Returns the time that has passed since the origin of its clock.
    fn since_start(self) -> Duration;

    /// Returns the time that is `duration` earlier, or the origin if there is none.
    fn earlier_by(self, duration: Duration) -> Self;

    /// Returns the milliseconds since the origin, rounded down.
    fn whole_millis(self) -> u64;
}

impl TimeExt for Time {
    fn since_start(self) -> Duration {
        self.since(Self::ZERO)
    }

    fn earlier_by(self, duration: Duration) -> Self {
        Self::from_nanos(self.as_nanos().saturating_sub(nanos(duration)))
    }

    fn whole_millis(self) -> u64 {
        millis(self.since_start())
    }
}

/// Returns the milliseconds of a duration, rounded down.
pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the texts of the items with a separator between them.
pub(crate) fn join(items: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    let texts: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    texts.join(separator)
}

/// Parses a duration such as `90s`, `1.5s`, `250ms`, `1m30s` or `2h`.
///
/// # Errors
/// Returns a message with valid examples.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if text.starts_with(['+', '-']) {
        return Err(invalid_time(text));
    }
    Ok(Duration::from_nanos(signed_nanos(text)?.unsigned_abs()))
}

/// Parses a time of a scenario, which is written as the duration since its start.
pub(crate) fn time(text: &str) -> Result<Time, String> {
    Ok(Time::ZERO + duration(text)?)
}

/// Parses a duration that may begin with `+` or `-`. Returns nanoseconds.
pub(crate) fn signed_nanos(text: &str) -> Result<i64, String> {
    villein_core::internal::go::duration::parse(text).map_err(|_| invalid_time(text))
}

fn invalid_time(text: &str) -> String {
    format!("invalid time \"{text}\": expected for example \"90s\" or \"1.5s\"")
}

/// Returns `number * unit`, rounded down. The number may have a fraction.
fn decimal(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let mut value = whole.parse::<u64>().ok()?.checked_mul(unit)?;
    let mut scale = unit;
    for digit in fraction.bytes() {
        scale /= 10;
        value = value
            .checked_add(u64::from(digit.checked_sub(b'0').filter(|&digit| digit < 10)?) * scale)?;
    }
    Some(value)
}

/// A probability in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Chance(pub u32);

impl Chance {
    /// A probability of 100 percent.
    pub const ALWAYS: Self = Self(1_000_000);

    /// Parses a percentage such as `0%`, `0.5%` or `100%`.
    ///
    /// # Errors
    /// Returns a message with a valid example.
    pub fn read(text: &str) -> Result<Self, String> {
        text.strip_suffix('%')
            .and_then(|number| decimal(number, 10_000))
            .filter(|&millionths| millionths <= 1_000_000)
            .and_then(|millionths| u32::try_from(millionths).ok())
            .map(Self)
            .ok_or_else(|| {
                format!("invalid probability \"{text}\": expected \"0%\" to \"100%\", for example \"0.5%\"")
            })
    }

    /// Returns `true` if the probability is greater than 0.
    pub const fn is_possible(self) -> bool {
        self.0 > 0
    }

    /// Returns the probability in percent, rounded down.
    pub(crate) const fn percent(self) -> u32 {
        self.0 / 10_000
    }

    /// Returns `true` with this probability. Draws no random number if the probability is 0.
    pub(crate) fn happens(self, draw: &mut Draw) -> bool {
        self.is_possible() && draw.below(1_000_000) < u64::from(self.0)
    }
}

/// Shown as a scenario writes it: `0.5%`.
impl fmt::Display for Chance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", fraction(self.0.into(), 4))
    }
}

/// The rate of an uplink in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    Unlimited,
    /// At least one kbit/s.
    BitsPerSecond(u64),
}

impl Rate {
    /// The units with their decimal places, largest first.
    const UNITS: [(&str, u32); 3] = [("Gbit", 9), ("Mbit", 6), ("kbit", 3)];

    /// Parses a rate such as `256kbit/s`, `1.5 Mbit` or `none`.
    pub(crate) fn read(text: &str) -> Result<Self, String> {
        let lower = text.to_ascii_lowercase();
        if lower == "none" {
            return Ok(Self::Unlimited);
        }
        let amount = lower.trim_suffix("/s");
        let bits = Self::UNITS.iter().find_map(|&(unit, places)| {
            let number = amount.strip_suffix(&unit.to_ascii_lowercase())?;
            decimal(number.trim_end(), 10_u64.pow(places))
        });
        match bits {
            Some(bits @ 1_000..) => Ok(Self::BitsPerSecond(bits)),
            Some(_) => Err(format!("the rate \"{text}\" is below 1kbit/s")),
            None => Err(format!(
                "invalid rate \"{text}\": expected a number with kbit/s, Mbit/s or Gbit/s, such as \"256kbit/s\" or \"1.5Mbit/s\", or \"none\""
            )),
        }
    }

    /// Returns the time that it takes to send this many bytes.
    pub(crate) fn time_for(self, bytes: u64) -> Duration {
        match self {
            Self::Unlimited => Duration::ZERO,
            Self::BitsPerSecond(bits) => {
                let nanos = u128::from(bytes) * 8 * SECOND.as_nanos() / u128::from(bits);
                Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
            }
        }
    }
}

/// Shown in its largest unit: `1.5Mbit/s`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::BitsPerSecond(bits) = *self else {
            return f.write_str("unlimited");
        };
        let fits = |&(_, places): &(&str, u32)| bits >= 10_u64.pow(places);
        let [.., smallest] = Self::UNITS;
        let (unit, places) = Self::UNITS.into_iter().find(fits).unwrap_or(smallest);
        write!(f, "{}{unit}/s", fraction(bits, places as usize))
    }
}

/// A distribution of delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// A constant delay: `20ms`.
    Fixed(Duration),
    /// Uniform between two values, both included: `1ms..5ms`.
    Uniform(Duration, Duration),
    /// Normal with a mean and a standard deviation, never below zero: `20ms~5ms`.
    Normal(Duration, Duration),
    /// A minimum plus an exponential tail with the given mean: `20ms+5ms`.
    Exponential(Duration, Duration),
}

impl Delay {
    /// Parses one of the four forms.
    ///
    /// # Errors
    /// Returns a message with valid examples.
    pub fn read(text: &str) -> Result<Self, String> {
        let wrong = |_| {
            format!(
                "invalid delay \"{text}\": expected \"20ms\", \"1ms..5ms\" (uniform), \"20ms~5ms\" (normal) or \"20ms+5ms\" (exponential)"
            )
        };
        let time = |text| duration(text).map_err(wrong);
        if let Some((low, high)) = text.split_once("..") {
            let low = time(low)?;
            let high = time(high)?;
            if low > high {
                return Err(format!(
                    "invalid delay \"{text}\": the minimum exceeds the maximum"
                ));
            }
            Ok(Self::Uniform(low, high))
        } else if let Some((middle, deviation)) = text.split_once('~') {
            Ok(Self::Normal(time(middle)?, time(deviation)?))
        } else if let Some((least, mean)) = text.split_once('+') {
            Ok(Self::Exponential(time(least)?, time(mean)?))
        } else {
            time(text).map(Self::Fixed)
        }
    }

    /// Returns a delay that is practically never exceeded. Only one exponential tail in 32,768 is
    /// longer.
    pub(crate) fn longest(self) -> Duration {
        match self {
            Self::Fixed(delay) => delay,
            Self::Uniform(_, high) => high,
            Self::Normal(mean, deviation) => mean + deviation * 6,
            Self::Exponential(least, mean) => least + mean * 10,
        }
    }

    /// Returns the mean delay.
    pub(crate) fn mean(self) -> Duration {
        match self {
            Self::Fixed(delay) | Self::Normal(delay, _) => delay,
            Self::Uniform(low, high) => (low + high) / 2,
            Self::Exponential(least, mean) => least + mean,
        }
    }

    /// Draws a delay.
    pub(crate) fn draw(self, draw: &mut Draw) -> Duration {
        match self {
            Self::Fixed(delay) => delay,
            Self::Uniform(low, high) => {
                low + draw.duration_below(high - low + Duration::from_nanos(1))
            }
            Self::Normal(mean, deviation) => normal(mean, deviation, draw),
            Self::Exponential(least, mean) => least + exponential(mean, draw),
        }
    }
}

/// Shown as a scenario writes it.
impl fmt::Display for Delay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (one, sign, other) = match *self {
            Self::Fixed(delay) => return Length(delay).fmt(f),
            Self::Uniform(low, high) => (low, "..", high),
            Self::Normal(middle, deviation) => (middle, "~", deviation),
            Self::Exponential(least, mean) => (least, "+", mean),
        };
        write!(f, "{}{sign}{}", Length(one), Length(other))
    }
}

/// A duration, shown in milliseconds with two decimals at most.
pub(crate) struct Length(pub(crate) Duration);

impl fmt::Display for Length {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", fraction(nanos(self.0) / 10_000, 2))
    }
}

/// Formats a number whose last `places` digits are decimals, without trailing zeros.
fn fraction(number: u64, places: usize) -> String {
    let unit = 10_u64.pow(places as u32);
    let text = format!("{}.{:0places$}", number / unit, number % unit);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Draws from an approximate normal distribution. The sum of twelve uniform numbers between 0 and 1
/// has a standard deviation of 1 and is accurate within three deviations.
fn normal(mean: Duration, deviation: Duration, draw: &mut Draw) -> Duration {
    let sum: i128 = (0..6)
        .map(|_| {
            let pair = draw.next();
            i128::from(pair & 0xffff_ffff) + i128::from(pair >> 32)
        })
        .sum();
    let offset = (sum - (6_i128 << 32)) * i128::from(nanos(deviation)) / (1_i128 << 32);
    Duration::from_nanos(u64::try_from(i128::from(nanos(mean)) + offset).unwrap_or(0))
}

/// Draws from an approximate exponential distribution. The number of heads in a row plus a uniform
/// fraction has a mean of 1.5, so the sum is scaled by 2/3.
fn exponential(mean: Duration, draw: &mut Draw) -> Duration {
    let heads = u128::from(draw.next().trailing_ones());
    let fraction = u128::from(draw.next());
    let value = ((heads << 64) + fraction) / 3 * 2;
    let scaled = ((value >> 32) * mean.as_nanos()) >> 32;
    Duration::from_nanos(u64::try_from(scaled).unwrap_or(u64::MAX))
}

/// A duration, shown in seconds with two decimals: `12.34s`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seconds(pub Duration);

impl Seconds {
    /// Returns the seconds with as many decimals as they need: `90s` or `0.125s`.
    pub fn exact(self) -> String {
        format!("{}s", fraction(nanos(self.0), 9))
    }

    /// Shows a time as the duration since the start.
    pub fn at(time: Time) -> Self {
        Self(time.since_start())
    }
}

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hundredths = millis(self.0) / 10;
        f.pad(&format!("{}.{:02}s", hundredths / 100, hundredths % 100))
    }
}

/// A duration, shown as a scenario writes it, to a tenth of a second: `1h2m3.4s`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span(pub(crate) Duration);

impl Span {
    /// Shows a time as the duration since the start.
    pub(crate) fn at(time: Time) -> Self {
        Self(time.since_start())
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tenths = (millis(self.0) + 50) / 100;
        for (count, unit) in [(tenths / 36_000, 'h'), (tenths / 600 % 60, 'm')] {
            if count > 0 {
                write!(f, "{count}{unit}")?;
            }
        }
        if !tenths.is_multiple_of(600) || tenths == 0 {
            write!(f, "{}s", fraction(tenths % 600, 1))?;
        }
        Ok(())
    }
}

/// The way in which the times of a timeline are shown.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Clock {
    /// As [`Seconds`] since the start.
    Run,
    /// As the time of day in UTC. The start is at this Unix time.
    Wall(Time),
}

impl Clock {
    /// Returns the text for a time since the start.
    pub(crate) fn show(self, at: Time) -> String {
        let Self::Wall(start) = self else {
            return Seconds::at(at).to_string();
        };
        let hundredths = (start + at.since_start()).whole_millis() / 10;
        let hour = hundredths / 360_000 % 24;
        let minute = hundredths / 6_000 % 60;
        let second = hundredths / 100 % 60;
        format!("{hour:02}:{minute:02}:{second:02}.{:02}", hundredths % 100)
    }
}

/// Displays a number of bytes with a decimal unit, as providers bill them.
#[derive(Clone, Copy)]
pub(crate) struct Bytes(pub(crate) u64);

impl fmt::Display for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (unit, name) = match self.0 {
            bytes @ ..1_000 => return write!(f, "{bytes} bytes"),
            1_000..1_000_000 => (1_000, "kB"),
            1_000_000..1_000_000_000 => (1_000_000, "MB"),
            _ => (1_000_000_000, "GB"),
        };
        let tenths = (self.0 + unit / 20) / (unit / 10);
        write!(f, "{}.{} {name}", tenths / 10, tenths % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::Purpose;

    #[test]
    fn times_are_read_without_floats() {
        for (text, want) in [
            ("0s", Ok(0)),
            ("1.5s", Ok(1_500_000_000)),
            ("250ms", Ok(250_000_000)),
            ("1m30s", Ok(90_000_000_000)),
            ("0.1us", Ok(100)),
        ] {
            assert_eq!(duration(text).map(nanos), want, "{text}");
        }
        for text in ["", "5", "s", "5 s", "-1s", "1x", "99999999999h"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_span_is_shown_as_it_is_written() {
        for text in [
            "0s", "0.1s", "10s", "59.9s", "1m", "30m28.5s", "3h2m", "1h10s",
        ] {
            assert_eq!(Span(duration(text).expect(text)).to_string(), text);
        }
    }

    #[test]
    fn chances_are_exact() {
        assert_eq!(Chance::read("0.05%"), Ok(Chance(500)));
        assert_eq!(Chance::read("100%"), Ok(Chance::ALWAYS));
        assert!(
            Chance::read("101%").is_err()
                && Chance::read("0.5").is_err()
                && Chance::read("-1%").is_err()
        );
    }

    #[test]
    fn rates_are_read_in_bits() {
        for (text, shown) in [
            ("256kbit/s", "256kbit/s"),
            ("1500 KBit", "1.5Mbit/s"),
            ("1gbit/s", "1Gbit/s"),
            ("none", "unlimited"),
        ] {
            assert_eq!(Rate::read(text).expect(text).to_string(), shown);
        }
        // In `tc`, kbps means kilobytes.
        for text in ["", "256", "256kbps", "32kB/s", "0kbit/s", "-1Mbit/s"] {
            assert!(Rate::read(text).is_err(), "{text}");
        }
        assert_eq!(Rate::BitsPerSecond(256_000).time_for(32_000), SECOND);
    }

    #[test]
    fn each_form_of_delay_has_its_mean() {
        let mut draw = Draw::new(1, Purpose::Network);
        for (text, mean, least, most) in [
            ("20ms", 20_000_000, 20_000_000, 20_000_000),
            ("1ms..5ms", 3_000_000, 1_000_000, 5_000_000),
            ("20ms~5ms", 20_000_000, 0, 50_000_000),
            ("20ms+5ms", 25_000_000, 20_000_000, u64::MAX),
        ] {
            let delay = Delay::read(text).expect(text);
            let drawn: Vec<u64> = (0..20_000).map(|_| nanos(delay.draw(&mut draw))).collect();
            assert!(
                drawn.iter().all(|nanos| (least..=most).contains(nanos)),
                "{text}"
            );
            let got = drawn.iter().sum::<u64>() / 20_000;
            assert!(got.abs_diff(mean) < mean / 50, "{text}: mean {got}");
        }
        assert!(Delay::read("5ms..1ms").is_err());
    }
}
