//! Metrics of this process from the operating system.

use super::to_float;
use crate::sys::read_proc;

/// Unit of times in /proc. Linux keeps it at 100 for all architectures that this package is built
/// for.
const TICKS_PER_SECOND: u64 = 100;

/// Returns the gauges of upstream's runtime that have a counterpart here. `alloc_bytes` is the
/// resident memory, `sys_bytes` the address space, and `num_goroutines` the number of threads.
/// Empty if there is no /proc.
pub(crate) fn gauges() -> impl Iterator<Item = (&'static str, f64)> {
    let status = read_proc("self/status").unwrap_or_default();
    [
        ("VmRSS:", "runtime.alloc_bytes", 1_024),
        ("VmSize:", "runtime.sys_bytes", 1_024),
        ("Threads:", "runtime.num_goroutines", 1),
    ]
    .into_iter()
    .filter_map(move |(key, name, unit)| Some((name, to_float(field(&status, key)? * unit))))
}

/// Returns the start time of this process in seconds since 1970. Returns `None` if there is no
/// /proc.
///
/// It comes from the kernel's boot time, which follows the clock when that is set. A timestamp
/// taken at start-up would stay wrong after the clock is corrected.
pub(crate) fn start_time() -> Option<u64> {
    let kernel = read_proc("stat")?;
    let booted: u64 = kernel
        .lines()
        .find_map(|line| line.strip_prefix("btime "))?
        .parse()
        .ok()?;
    let stat = read_proc("self/stat")?;
    // The second field is the program's name in parentheses, which may contain blanks. The start is
    // the 22nd.
    let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
    Some(booted + ticks / TICKS_PER_SECOND)
}

fn field(status: &str, key: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix(key))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein::internal::os::clock::Clock;

    #[cfg_attr(
        any(not(target_os = "linux"), feature = "posix"),
        ignore = "needs /proc"
    )]
    #[test]
    fn this_process_has_started_within_the_last_hour() {
        let start = i64::try_from(start_time().expect("a start time")).expect("a time");
        let age = Clock::wall() - start;
        // The boot time is rounded.
        assert!((-2..3_600).contains(&age), "{age} s");
    }

    #[cfg_attr(
        any(not(target_os = "linux"), feature = "posix"),
        ignore = "needs /proc"
    )]
    #[test]
    fn a_process_uses_memory_and_has_a_thread() {
        let gauges: Vec<_> = gauges().collect();
        assert_eq!(gauges.len(), 3);
        assert!(gauges.iter().all(|(_, value)| *value >= 1.0), "{gauges:?}");
        assert_eq!(field("VmRSS:\t    5040 kB\n", "VmRSS:"), Some(5_040));
        assert_eq!(field("VmRSS:\n", "VmRSS:"), None);
    }
}
