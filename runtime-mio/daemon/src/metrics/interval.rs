//! The metrics of one interval of 10 seconds, or of the whole time since the start.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use villein_core::Time;

use super::PREFIX;
use super::aggregate::Aggregate;
use crate::limits::METRIC_NAMES_MAX;
use villein::internal::os::local_time::Zone;

/// Counters that are exported as 0 from the start. If a counter first appeared with the value 1,
/// Prometheus would not see that as an increase.
const FROM_THE_START: [&str; 7] = [
    "serf.member.join",
    "serf.member.left",
    "serf.member.failed",
    "serf.member.flap",
    "serf.missed_events",
    "memberlist.degraded.probe",
    "memberlist.repairs",
];

pub(super) struct Interval {
    /// Start in seconds since 1970.
    pub(super) start: i64,
    /// `true` once the values that are read once per interval have been read.
    pub(super) has_periodic_values: bool,
    pub(super) gauges: BTreeMap<Cow<'static, str>, f64>,
    pub(super) counters: Series,
    pub(super) samples: Series,
    /// Indexed by [`Direction`]. These are not in `counters`, because a map lookup per datagram
    /// would be too slow.
    pub(super) udp: [UdpBytes; 2],
}

/// Aggregated values by name.
pub(super) type Series = BTreeMap<Cow<'static, str>, Aggregate>;

#[derive(Clone, Copy)]
pub(super) enum Direction {
    Sent,
    Received,
}

/// The counter for the bytes of datagrams in one direction.
pub(super) struct UdpBytes {
    pub(super) name: &'static str,
    pub(super) values: Aggregate,
    /// The part of the sum that the sinks already have.
    reported: f64,
}

impl UdpBytes {
    const fn new(name: &'static str) -> Self {
        Self {
            name,
            values: Aggregate::NONE,
            reported: 0.0,
        }
    }

    /// Returns the bytes that were counted since the last call.
    pub(super) fn take_unreported(&mut self) -> f64 {
        let unreported = self.values.sum() - self.reported;
        self.reported = self.values.sum();
        unreported
    }
}

impl Interval {
    pub(super) const fn new(start: i64) -> Self {
        Self {
            start,
            has_periodic_values: false,
            gauges: BTreeMap::new(),
            counters: BTreeMap::new(),
            samples: BTreeMap::new(),
            udp: [
                UdpBytes::new("memberlist.udp.sent"),
                UdpBytes::new("memberlist.udp.received"),
            ],
        }
    }

    /// Creates the interval that never ends, for Prometheus.
    pub(super) fn total() -> Self {
        let counters = FROM_THE_START.map(|name| (Cow::Borrowed(name), Aggregate::NONE));
        Self {
            counters: counters.into(),
            ..Self::new(0)
        }
    }

    pub(super) fn add_datagram(&mut self, now: Time, direction: Direction, bytes: f64) {
        self.udp[direction as usize].values.add(now, bytes);
    }

    /// Appends the values in go-metrics' format. `origin` is the Unix time of [`Time::ZERO`] in
    /// nanoseconds.
    pub(super) fn dump(&self, text: &mut String, origin: i128) {
        let time = Zone::default().stamp(self.start).dashed();
        // Writing to a string cannot fail.
        for (name, value) in &self.gauges {
            let _ = writeln!(text, "[{time} +0000 UTC][G] '{PREFIX}.{name}': {value:.3}");
        }
        let mut counters = self.counters.clone();
        for udp in &self.udp {
            if udp.values.is_used() {
                counters.insert(udp.name.into(), udp.values);
            }
        }
        for (kind, series) in [('C', &counters), ('S', &self.samples)] {
            for (name, aggregate) in series {
                let all = aggregate.shown(origin);
                let _ = writeln!(text, "[{time} +0000 UTC][{kind}] '{PREFIX}.{name}': {all}");
            }
        }
    }
}

/// Adds a value, unless its name is new and the series has too many names.
pub(super) fn add(series: &mut Series, name: Cow<'static, str>, now: Time, value: f64) {
    // Names that come from outside, such as those of events, must not crowd out the built-in
    // metrics. The built-in names are string literals, and so `Cow::Borrowed`.
    let is_own = matches!(name, Cow::Borrowed(_));
    if series.len() < METRIC_NAMES_MAX || is_own || series.contains_key(&name) {
        series
            .entry(name)
            .or_insert(Aggregate::NONE)
            .add(now, value);
    }
}
