//! Aggregates the agent's metrics and delivers them (cli.md 3.11). `collect.rs` decides what is
//! measured, under upstream's names.
//!
//! Each value goes to up to three destinations:
//!
//! | Destination | Gets | Exists |
//! |---|---|---|
//! | The dump after SIGUSR1 | the last minute, in intervals of 10 seconds | always |
//! | Prometheus | the totals since the start | with an HTTP address |
//! | The *sinks*, statsd and statsite | each value as a line, in one batch per second | with their addresses |
//!
//! An interval starts with its first value, so an idle agent does not wake up for metrics. Only if
//! there is a sink does the poll loop wake once per second. Anybody can invent event names, which
//! become names of metrics, so their number and length are limited.
//!
//! | File | Job |
//! |---|---|
//! | `interval.rs` | The values of one interval, and their text in the dump |
//! | `aggregate.rs` | Count, sum, minimum and maximum of one metric |
//! | `exposition.rs` | Prometheus' text format |
//! | `sinks.rs` | The threads that send to statsd and statsite |
//! | `process.rs` | Memory, threads and start time of this process |

mod aggregate;
pub(crate) mod collect;
pub(crate) mod exposition;
mod interval;
mod process;
mod sinks;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::fmt::Write as _;
use std::mem;
use std::time::Duration;

use villein::internal::os::clock::Clock;
use villein_core::diagnosis::Stats;
use villein_core::internal::keyring::SEALED_MAX;
use villein_core::internal::text::prefix;
use villein_core::{Contact, Node, Time};

use self::exposition::{Exposition, Value};
use self::interval::{Direction, Interval, add};
use self::sinks::Sinks;
use crate::config::CheckedSettings;
use crate::limits::{
    METRIC_INTERVALS_MAX, METRIC_NAME_BYTES_MAX, METRIC_NAMES_MAX, METRIC_PENDING_BYTES_MAX,
};

/// Prefix of every metric name.
const PREFIX: &str = "serf-agent";
/// Length of an interval in seconds.
const INTERVAL_SECS: i64 = 10;
/// Time between two transfers to the sinks.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);

/// The type of a metric in statsd's protocol.
#[derive(Clone, Copy)]
enum StatsdType {
    Counter,
    Timer,
    Gauge,
}

impl StatsdType {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "c",
            Self::Timer => "ms",
            Self::Gauge => "g",
        }
    }
}

/// All metrics of the agent.
pub(crate) struct Telemetry {
    /// Intervals, oldest first. The last one is in progress.
    intervals: VecDeque<Interval>,
    /// All values since the start. `None` without an HTTP server for Prometheus.
    total: Option<Interval>,
    /// Set if Prometheus wants a metric for each member.
    pub(crate) lists_members: bool,
    has_reload_failed: bool,
    sinks: Option<Sinks>,
    /// The host name, for the names of gauges.
    host: String,
    /// Unix time of [`Time::ZERO`] in nanoseconds.
    origin: i128,
    /// End of the current interval.
    interval_ends: Time,
    /// Time of the next transfer to the sinks.
    flush_at: Time,
}

impl Telemetry {
    /// Creates empty metrics and starts one thread for each sink.
    pub(crate) fn new(settings: &CheckedSettings, now: Time) -> Self {
        Self {
            intervals: VecDeque::new(),
            total: if settings.metrics_addr.is_empty() {
                None
            } else {
                Some(Interval::total())
            },
            lists_members: settings.metrics_members,
            has_reload_failed: false,
            sinks: Sinks::start(settings),
            host: gethostname::gethostname().to_string_lossy().into_owned(),
            origin: 0,
            interval_ends: now,
            flush_at: now + FLUSH_INTERVAL,
        }
    }

    /// Adds to a counter. Except for Prometheus, blanks and separators in the name become `_`.
    pub(crate) fn count(&mut self, now: Time, name: impl Into<Cow<'static, str>>, n: u64) {
        let name = truncate(name.into());
        let value = to_float(n);
        if let Some(total) = &mut self.total {
            add(&mut total.counters, name.clone(), now, value);
        }
        let name = for_statsd(name);
        self.queue_for_sinks(&name, value, StatsdType::Counter);
        add(&mut self.interval(now).counters, name, now, value);
    }

    /// Adds a value to a series, usually a duration in milliseconds.
    pub(crate) fn sample(&mut self, now: Time, name: impl Into<Cow<'static, str>>, value: f64) {
        let name = truncate(name.into());
        if let Some(total) = &mut self.total {
            add(&mut total.samples, name.clone(), now, value);
        }
        let name = for_statsd(name);
        self.queue_for_sinks(&name, value, StatsdType::Timer);
        add(&mut self.interval(now).samples, name, now, value);
    }

    /// Sets a gauge. It keeps its value until it is set again.
    pub(crate) fn gauge(&mut self, now: Time, name: impl Into<Cow<'static, str>>, value: f64) {
        let name = name.into();
        if let Some(total) = &mut self.total {
            total.gauges.insert(name.clone(), value);
        }
        // With a sink the name includes the host name, as upstream does, because a sink may collect
        // values from several hosts.
        let name = if self.sinks.is_some() {
            for_statsd(format!("{}.{name}", self.host).into())
        } else {
            name
        };
        self.queue_for_sinks(&name, value, StatsdType::Gauge);
        let gauges = &mut self.interval(now).gauges;
        if gauges.len() < METRIC_NAMES_MAX || gauges.contains_key(&name) {
            gauges.insert(name, value);
        }
    }

    /// Counts a sent datagram.
    pub(crate) fn udp_sent(&mut self, now: Time, bytes: usize) {
        self.udp(now, Direction::Sent, bytes);
    }

    /// Counts a received datagram.
    pub(crate) fn udp_received(&mut self, now: Time, bytes: usize) {
        self.udp(now, Direction::Received, bytes);
    }

    fn udp(&mut self, now: Time, direction: Direction, bytes: usize) {
        let bytes = to_float(bytes as u64);
        self.interval(now).add_datagram(now, direction, bytes);
        if let Some(total) = &mut self.total {
            total.add_datagram(now, direction, bytes);
        }
    }

    /// Returns the interval that contains `now`.
    fn interval(&mut self, now: Time) -> &mut Interval {
        if now >= self.interval_ends || self.intervals.is_empty() {
            // The offset is measured again, because the monotonic clock stops during suspension and
            // the wall clock may be adjusted.
            self.begin_interval(now, Clock::wall_nanos() - i128::from(now.as_nanos()));
        }
        let last = self.intervals.len() - 1;
        &mut self.intervals[last]
    }

    /// Begins the interval that contains `now`. Intervals start at multiples of 10 seconds of the
    /// wall clock. `origin` is the Unix time of [`Time::ZERO`] in nanoseconds.
    fn begin_interval(&mut self, now: Time, origin: i128) {
        self.queue_udp_sums();
        self.origin = origin;
        let nanos = origin + i128::from(now.as_nanos());
        let second = i64::try_from(nanos.div_euclid(1_000_000_000)).unwrap_or(i64::MAX);
        let start = second - second.rem_euclid(INTERVAL_SECS);
        let left = i128::from(start + INTERVAL_SECS) * 1_000_000_000 - nanos;
        self.interval_ends = now + Duration::from_nanos(u64::try_from(left).unwrap_or_default());
        self.intervals.push_back(Interval::new(start));
        while self.intervals.len() > METRIC_INTERVALS_MAX + 1 {
            self.intervals.pop_front();
        }
    }

    fn queue_for_sinks(&mut self, name: &str, value: f64, kind: StatsdType) {
        if let Some(sinks) = &mut self.sinks
            && sinks.pending.len() < METRIC_PENDING_BYTES_MAX
        {
            let kind = kind.as_str();
            // Writing to a string cannot fail.
            let _ = writeln!(sinks.pending, "{PREFIX}.{name}:{value:.6}|{kind}");
        }
    }

    /// Queues the datagram bytes for the sinks, as one sum for many datagrams.
    fn queue_udp_sums(&mut self) {
        let Some(interval) = self.intervals.back_mut() else {
            return;
        };
        let sums = interval
            .udp
            .each_mut()
            .map(|udp| (udp.name, udp.take_unreported()));
        for (name, sum) in sums {
            if sum > 0.0 {
                self.queue_for_sinks(name, sum, StatsdType::Counter);
            }
        }
    }

    /// Returns when the poll loop must wake to feed the sinks. Returns `None` without a sink.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.sinks.is_some().then_some(self.flush_at)
    }

    /// Returns `true` if [`Self::poll`] has something to do.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        let is_new_interval = now >= self.interval_ends
            || self
                .intervals
                .back()
                .is_none_or(|interval| !interval.has_periodic_values);
        is_new_interval || self.deadline().is_some_and(|at| at <= now)
    }

    /// Reads the periodic values at the start of an interval and before each transfer to the sinks.
    /// Then feeds the sinks, if it is time.
    pub(crate) fn poll(&mut self, now: Time, node: &Node) {
        let is_new_interval = !mem::replace(&mut self.interval(now).has_periodic_values, true);
        let is_flush_due = self.deadline().is_some_and(|at| at <= now);
        if !is_new_interval && !is_flush_due {
            return;
        }
        let stats = self.measure_node(now, node);
        if is_new_interval {
            for (name, len) in [
                ("serf.queue.Intent", stats.intent_queue),
                ("serf.queue.Event", stats.event_queue),
                ("serf.queue.Query", stats.query_queue),
            ] {
                self.sample(now, name, to_float(len as u64));
            }
        }
        if is_flush_due {
            self.flush_at = now + FLUSH_INTERVAL;
            self.queue_udp_sums();
            if let Some(sinks) = &mut self.sinks {
                sinks.flush();
            }
        }
    }

    /// Returns `true` if the values have a destination besides the dump.
    const fn is_monitored(&self) -> bool {
        self.sinks.is_some() || self.total.is_some()
    }

    /// Sets the gauges about the process and the node.
    fn measure_node(&mut self, now: Time, node: &Node) -> Stats {
        if self.is_monitored() {
            for (name, value) in process::gauges() {
                self.gauge(now, name, value);
            }
        }
        let has_succeeded = u8::from(!self.has_reload_failed);
        self.gauge(now, "agent.reload.successful", has_succeeded.into());
        let stats = node.stats();
        self.gauge(now, "memberlist.health.score", stats.health_score.into());
        let live = stats.members - stats.failed - stats.left;
        if stats.encrypted {
            let used = to_float(stats.sealed_by_all) * 100.0 / to_float(SEALED_MAX);
            self.gauge(now, "serf.key_budget", used);
        }
        for (name, members) in [
            ("serf.members.alive", live),
            ("serf.members.failed", stats.failed),
            ("serf.members.left", stats.left),
        ] {
            self.gauge(now, name, to_float(members as u64));
        }
        for &contact in Contact::ALL {
            let is_current = u8::from(contact == node.contact());
            self.gauge(now, format!("serf.contact.{contact}"), is_current.into());
        }
        stats
    }

    /// Returns all values since the start, for Prometheus, and the statistics that they come from.
    pub(crate) fn exposition(&mut self, now: Time, node: &Node) -> (Exposition, Stats) {
        let stats = self.measure_node(now, node);
        let mut page = Exposition::default();
        let Some(total) = &self.total else {
            return (page, stats);
        };
        if let Some(start) = process::start_time() {
            page.add_start_time(start);
        }
        for (name, value) in &total.gauges {
            page.add(name, Value::Gauge(*value));
        }
        for (name, values) in &total.counters {
            page.add(name, Value::Counter(values.sum()));
        }
        for udp in &total.udp {
            page.add(udp.name, Value::Counter(udp.values.sum()));
        }
        for (name, values) in &total.samples {
            page.add(
                name,
                Value::Summary {
                    sum: values.sum(),
                    count: values.count(),
                },
            );
        }
        (page, stats)
    }

    /// Reads the process gauges for the last finished interval, before a dump. Without a sink they
    /// are read only here, because that takes longer than handling many packets.
    pub(crate) fn prepare_dump(&mut self, now: Time, node: &Node) {
        let current = self.interval(now).start;

        if self.intervals.len() > 1 && self.last_minute(current).next().is_none() {
            // An idle agent measures nothing, and nothing has changed since.
            self.measure_node(now, node);
            let gauges = self.interval(now).gauges.clone();
            let before = Interval {
                gauges,
                ..Interval::new(current - INTERVAL_SECS)
            };
            self.intervals.insert(self.intervals.len() - 1, before);
        }
        if self.is_monitored() {
            return;
        }
        let finished = self
            .intervals
            .iter_mut()
            .rev()
            .find(|interval| interval.start < current);
        if let Some(last) = finished {
            last.gauges
                .extend(process::gauges().map(|(name, value)| (Cow::Borrowed(name), value)));
        }
    }

    /// Returns the finished intervals of the last minute in go-metrics' format. Times are in UTC.
    pub(crate) fn dump(&mut self, now: Time) -> String {
        let current = self.interval(now).start;
        let mut text = String::new();

        for interval in self.last_minute(current) {
            interval.dump(&mut text, self.origin);
        }
        text
    }

    /// Returns the finished intervals of the minute before the interval that starts at `current`.
    fn last_minute(&self, current: i64) -> impl Iterator<Item = &Interval> {
        let starts = current - INTERVAL_SECS * METRIC_INTERVALS_MAX as i64..current;
        let intervals = self.intervals.iter();
        intervals.filter(move |interval| starts.contains(&interval.start))
    }
}

/// Truncates a metric name to the maximum length.
fn truncate(mut name: Cow<'static, str>) -> Cow<'static, str> {
    if name.len() > METRIC_NAME_BYTES_MAX {
        let end = prefix(&name, METRIC_NAME_BYTES_MAX).len();
        name.to_mut().truncate(end);
    }
    name
}

/// Returns a metric name that statsd accepts, with blanks and separators replaced by `_`.
fn for_statsd(name: Cow<'static, str>) -> Cow<'static, str> {
    let is_bad = |c: char| c.is_whitespace() || c.is_control() || matches!(c, ':' | '|');
    if name.contains(is_bad) {
        name.replace(is_bad, "_").into()
    } else {
        name
    }
}

/// Converts to a float, because upstream's values are floats.
#[expect(
    clippy::cast_precision_loss,
    reason = "counts and sizes are far below 2^53"
)]
pub(crate) const fn to_float(n: u64) -> f64 {
    n as f64
}

#[cfg(test)]
mod tests {
    use villein_core::{Config, GossipAddr, Name, Profile, Saved, Seed};

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    /// 2026-11-23 05:25:00.
    const ORIGIN: i128 = 1_795_411_500_000_000_000;

    fn telemetry() -> Telemetry {
        Telemetry::new(&CheckedSettings::default(), Time::ZERO)
    }

    /// Returns the time `secs` seconds after the origin and starts an interval for it, if
    /// necessary.
    fn at(telemetry: &mut Telemetry, secs: u32) -> Time {
        let now = Time::ZERO + SECOND * secs;
        if now >= telemetry.interval_ends {
            telemetry.begin_interval(now, ORIGIN);
        }
        now
    }

    #[test]
    fn finished_intervals_are_shown_in_go_metrics_form() {
        let mut telemetry = telemetry();
        let now = at(&mut telemetry, 1);
        telemetry.count(now, "serf.events", 1);
        telemetry.count(now, "serf.events", 1);
        telemetry.count(now, "serf.events.my event:1", 1);
        telemetry.gauge(now, "runtime.num_goroutines", 22.0);
        for bytes in [61, 150, 272] {
            telemetry.udp_sent(now + SECOND, bytes);
        }
        telemetry.sample(now + Duration::from_micros(1_500), "agent.invoke.cat", 0.25);
        let now = at(&mut telemetry, 10);
        let want = [
            "[2026-11-23 05:25:00 +0000 UTC][G] 'serf-agent.runtime.num_goroutines': 22.000\n",
            "[2026-11-23 05:25:00 +0000 UTC][C] 'serf-agent.memberlist.udp.sent': Count: 3 Min: 61.000 Mean: 161.000 Max: \
             272.000 Stddev: 105.929 Sum: 483.000 LastUpdated: 2026-11-23 05:25:02 +0000 UTC m=+2.000000000\n",
            "[2026-11-23 05:25:00 +0000 UTC][C] 'serf-agent.serf.events': Count: 2 Sum: 2.000 LastUpdated: 2026-11-23 \
             05:25:01 +0000 UTC m=+1.000000000\n",
            "[2026-11-23 05:25:00 +0000 UTC][C] 'serf-agent.serf.events.my_event_1': Count: 1 Sum: 1.000 LastUpdated: \
             2026-11-23 05:25:01 +0000 UTC m=+1.000000000\n",
            "[2026-11-23 05:25:00 +0000 UTC][S] 'serf-agent.agent.invoke.cat': Count: 1 Sum: 0.250 LastUpdated: \
             2026-11-23 05:25:01.0015 +0000 UTC m=+1.001500000\n",
        ];
        assert_eq!(telemetry.dump(now), want.concat());
    }

    #[cfg_attr(
        any(not(target_os = "linux"), feature = "posix"),
        ignore = "needs /proc"
    )]
    #[test]
    fn an_agent_that_has_been_idle_for_minutes_shows_its_values() {
        let addr = GossipAddr::from_bytes(&[127, 0, 0, 1], 7946).expect("4 bytes");
        let config = Config::new(Name::from("n1"), addr, Profile::Lan);
        let node = Node::new(config, Seed::simulated(1), Time::ZERO, Saved::default());
        let node = node.expect("a node");
        let mut telemetry = telemetry();
        let now = at(&mut telemetry, 1);
        telemetry.prepare_dump(now, &node);
        assert_eq!(telemetry.dump(now), "");
        let now = at(&mut telemetry, 300);
        telemetry.prepare_dump(now, &node);
        let text = telemetry.dump(now);
        assert!(
            text.contains(
                "[2026-11-23 05:29:50 +0000 UTC][G] 'serf-agent.serf.members.failed': 0.000\n"
            ),
            "{text}"
        );
        assert!(text.contains("runtime."), "{text}");
    }

    #[test]
    fn the_interval_that_runs_is_not_shown_and_old_ones_are_forgotten() {
        let mut telemetry = telemetry();
        for secs in (0..200).step_by(10) {
            let now = at(&mut telemetry, secs);
            telemetry.count(now, format!("n{secs}"), 1);
        }
        let now = Time::ZERO + SECOND * 195;
        let shown: Vec<String> = telemetry
            .dump(now)
            .lines()
            .map(|line| line.split('\'').nth(1).unwrap_or_default().to_owned())
            .collect();
        assert_eq!(
            shown,
            [130, 140, 150, 160, 170, 180].map(|secs| format!("serf-agent.n{secs}"))
        );
        let later = at(&mut telemetry, 230);
        assert_eq!(
            telemetry.dump(later).lines().count(),
            3,
            "those of 170, 180 and 190"
        );
    }

    #[test]
    fn event_names_that_statsd_does_not_tell_apart_are_different_labels_for_prometheus() {
        let settings = CheckedSettings {
            metrics_addr: "127.0.0.1:0".to_owned(),
            ..CheckedSettings::default()
        };
        let mut telemetry = Telemetry::new(&settings, Time::ZERO);
        let now = at(&mut telemetry, 1);
        for name in ["x y", "x:y", "x_y"] {
            telemetry.count(now, format!("serf.events.{name}"), 1);
            telemetry.sample(now, format!("agent.invoke.{name}"), 1.0);
        }
        let total = telemetry.total.as_ref().expect("is kept for Prometheus");
        let words = |names: Vec<&Cow<'_, str>>| -> Vec<String> {
            names
                .iter()
                .filter_map(|name| Some(name.split_once(".x")?.1.to_owned()))
                .collect()
        };
        let wanted = [" y", ":y", "_y"];
        assert_eq!(words(total.counters.keys().collect()), wanted);
        assert_eq!(words(total.samples.keys().collect()), wanted);
        assert_eq!(
            telemetry.interval(now).counters["serf.events.x_y"].sum(),
            3.0
        );
    }

    #[test]
    fn names_are_bounded() {
        let mut telemetry = telemetry();
        let now = at(&mut telemetry, 1);
        for n in 0..=METRIC_NAMES_MAX {
            telemetry.count(now, format!("serf.events.{n}"), 1);
        }
        telemetry.count(now, "serf.events.0", 1);
        let counters = &telemetry.interval(now).counters;
        assert_eq!(counters.len(), METRIC_NAMES_MAX);
        assert!(counters["serf.events.0"].shown(0).contains("Sum: 2.000"));
    }

    #[test]
    fn of_a_long_name_only_the_beginning_counts() {
        let mut telemetry = telemetry();
        let now = at(&mut telemetry, 1);
        let longest = "x".repeat(METRIC_NAME_BYTES_MAX);
        telemetry.count(now, longest.clone(), 1);
        telemetry.count(now, format!("{longest}y"), 1);
        // The name is cut before a character that would exceed the limit, not within it.
        telemetry.count(now, format!("{}\u{e4}", &longest[1..]), 1);
        let names: Vec<_> = telemetry
            .interval(now)
            .counters
            .keys()
            .map(|name| name.len())
            .collect();
        assert_eq!(names, [METRIC_NAME_BYTES_MAX - 1, METRIC_NAME_BYTES_MAX]);
    }

    #[test]
    fn what_waits_for_the_sinks_is_bounded() {
        // No server listens at this address, and nothing is sent before a flush.
        let settings = CheckedSettings {
            statsd_addr: "127.0.0.1:9".to_owned(),
            ..CheckedSettings::default()
        };
        let mut telemetry = Telemetry::new(&settings, Time::ZERO);
        let line = "serf-agent.x:1.000000|c\n".len();
        let now = at(&mut telemetry, 1);
        let mut count = |times| {
            for _ in 0..times {
                telemetry.count(now, "x", 1);
            }
            telemetry.sinks.as_ref().map(|sinks| sinks.pending.len())
        };
        let lines = METRIC_PENDING_BYTES_MAX.div_ceil(line);
        assert_eq!(count(lines), Some(lines * line));
        assert_eq!(count(1), Some(lines * line));
    }

    #[test]
    fn without_a_sink_nothing_waits_and_nothing_wakes() {
        let mut telemetry = telemetry();
        telemetry.count(Time::ZERO, "serf.events", 1);
        assert!(telemetry.deadline().is_none() && telemetry.sinks.is_none());
    }
}
