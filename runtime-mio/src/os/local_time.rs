//! Local time for log lines.
//!
//! Serf's log shows local time, which Rust's standard library does not know. A [`Zone`] is read once
//! from the system's zone files, so that formatting a line never waits for the disk.

use std::fmt;
use std::fs;
use std::path::Path;

use tz::{TimeZone, UtcDateTime};

const ZONE_DIRS: [&str; 3] = [
    "/usr/share/zoneinfo/",
    "/usr/lib/locale/TZ/",
    "/etc/zoneinfo/",
];
const FILE_BYTES_MAX: u64 = 1 << 20;

/// A time zone.
#[derive(Debug, PartialEq, Eq)]
pub struct Zone(TimeZone);

impl Default for Zone {
    fn default() -> Self {
        Self(TimeZone::utc())
    }
}

impl Zone {
    /// Loads the time zone for a value of `TZ`, as Go does. Unset means the system's zone; empty or
    /// unknown means UTC.
    #[expect(clippy::disallowed_methods, reason = "runs only at the start")]
    pub fn load(tz: Option<&str>) -> Self {
        let read = |path: &Path| {
            if fs::metadata(path).ok()?.len() > FILE_BYTES_MAX {
                return None;
            }
            TimeZone::from_tz_data(&fs::read(path).ok()?).ok()
        };
        let zone = match tz.map(|tz| tz.trim_prefix(':')) {
            None => read(Path::new("/etc/localtime")),
            Some("") => None,
            Some(path) if path.starts_with('/') => read(Path::new(path)),
            Some(name) if name.split('/').any(|part| part == "..") => None,
            Some(name) => ZONE_DIRS
                .iter()
                .find_map(|dir| read(&Path::new(dir).join(name))),
        };
        zone.map(Self).unwrap_or_default()
    }

    /// Converts `unix`, in seconds since 1970, to a time in this zone.
    pub fn stamp(&self, unix: i64) -> Stamp {
        let offset = self
            .0
            .find_local_time_type(unix)
            .map_or(0, |kind| kind.ut_offset());
        let local = UtcDateTime::from_timespec(unix.saturating_add(i64::from(offset)), 0);
        Stamp(local.unwrap_or(UtcDateTime::UNIX_EPOCH))
    }
}

/// Formats seconds since 1970 like `2026-11-23T05:25:00Z`.
pub fn rfc3339(unix: i64) -> String {
    Zone::default().stamp(unix).dashed().replace(' ', "T") + "Z"
}

/// Formats the current time like `2026-11-23T05:25:00Z`.
pub fn rfc3339_now() -> String {
    rfc3339(super::clock::Clock::wall())
}

/// A local time. `Display` is the format of log lines: `2026/11/23 06:22:05`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stamp(UtcDateTime);

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let year = self.0.year();
        let month = self.0.month();
        let day = self.0.month_day();
        write!(f, "{year:04}/{month:02}/{day:02} {}", self.time_of_day())
    }
}

impl Stamp {
    /// Returns the time in Go's format: `2026-11-23 06:22:05`.
    pub fn dashed(self) -> String {
        self.to_string().replace('/', "-")
    }

    /// Returns the time in syslog's format: `Nov 23 06:05:04`, with the day padded with a blank
    /// (RFC 3164, 4.1.2).
    pub fn rfc3164(self) -> impl fmt::Display {
        const MONTHS: [&str; 12] = [
            "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
        ];
        // Months count from 1 to 12.
        let month = MONTHS[usize::from(self.0.month()) - 1];
        let day = self.0.month_day();
        fmt::from_fn(move |f| write!(f, "{month} {day:>2} {}", self.time_of_day()))
    }

    fn time_of_day(self) -> String {
        let hour = self.0.hour();
        let minute = self.0.minute();
        let second = self.0.second();
        format!("{hour:02}:{minute:02}:{second:02}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (unix, want) in [
            (0, "1970/01/01 00:00:00"),
            (951_782_399, "2000/02/28 23:59:59"),
            (951_782_400, "2000/02/29 00:00:00"),
            (1_795_500_000, "2026/11/24 06:00:00"),
            (-1, "1969/12/31 23:59:59"),
        ] {
            assert_eq!(Zone::default().stamp(unix).to_string(), want);
        }
    }

    #[test]
    fn syslog_has_dates_of_its_own() {
        for (unix, want) in [
            (0, "Jan  1 00:00:00"),
            (1_795_500_000, "Nov 24 06:00:00"),
            (-1, "Dec 31 23:59:59"),
        ] {
            assert_eq!(Zone::default().stamp(unix).rfc3164().to_string(), want);
        }
    }

    #[test]
    fn daylight_saving_counts_and_unknown_zones_are_utc() {
        let berlin = Zone(TimeZone::from_posix_tz("CET-1CEST,M3.5.0,M10.5.0/3").expect("a rule"));
        assert_eq!(
            berlin.stamp(1_774_745_999).to_string(),
            "2026/03/29 01:59:59"
        );
        assert_eq!(
            berlin.stamp(1_774_746_000).to_string(),
            "2026/03/29 03:00:00"
        );
        for unknown in ["", "Nowhere/At_all", "../../etc/passwd", "/etc/passwd"] {
            assert_eq!(Zone::load(Some(unknown)), Zone::default(), "{unknown}");
        }
    }
}
