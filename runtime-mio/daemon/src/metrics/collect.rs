//! Decides what is measured, and under which of Serf's names (cli.md 3.6 and 3.11).
//!
//! The loop shows this part each arrival from the network, each output and event of the core, and
//! the core's own measurements. It turns them into counters, samples and gauges, which `mod.rs`
//! aggregates and delivers. It also writes the dump after SIGUSR1, and the page for Prometheus.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use mio::Waker;
use villein::internal::gossip::Arrival;
use villein::internal::log::Logger;
use villein::internal::log::outlet::{Outlet, Sink};
use villein::internal::os::clock::Clock;
use villein_core::diagnosis::Measurement;
use villein_core::{
    Event, Loss, MemberEventKind, MemberView, Output, Persist, PersistId, Status, StreamAction,
    StreamEvent, Time,
};

use crate::config::CheckedSettings;
use crate::context::Context;
use crate::metrics::{Telemetry, to_float};

/// Counts what happens, for monitoring.
pub(crate) struct Metrics {
    telemetry: Telemetry,
    dump: Outlet,
    /// Records of the snapshot that wait for the disk, oldest first.
    snapshot_writes: VecDeque<SnapshotWrite>,
}

#[derive(Clone, Copy)]
struct SnapshotWrite {
    id: PersistId,
    began: Time,
    metric: &'static str,
}

/// How a measurement of the core is recorded.
enum Metric {
    /// The counter with this name goes up by one.
    Counter(&'static str),
    /// The series with this name gets a value: a size in bytes, or a time in milliseconds.
    Sample(&'static str, f64),
}

impl Metrics {
    pub(crate) fn new(settings: &CheckedSettings, dump: Sink, waker: &Arc<Waker>) -> Self {
        let mut dump = Outlet::new(dump);
        dump.set_waker(Arc::clone(waker));
        Self {
            telemetry: Telemetry::new(settings, Time::ZERO),
            dump,
            snapshot_writes: VecDeque::new(),
        }
    }

    /// Adds to a counter.
    pub(crate) fn count(&mut self, now: Time, name: impl Into<Cow<'static, str>>, n: u64) {
        self.telemetry.count(now, name, n);
    }

    /// Sets a gauge.
    pub(crate) fn gauge(&mut self, now: Time, name: &'static str, value: usize) {
        self.telemetry.gauge(now, name, to_float(value as u64));
    }

    /// Records whether the last reload has failed.
    pub(crate) const fn set_reload_failed(&mut self, has_failed: bool) {
        self.telemetry.has_reload_failed = has_failed;
    }

    /// Records what the core has measured in the input at `now`.
    fn on_measurement(&mut self, measurement: Measurement, now: Time, clock: &Clock) {
        use Metric::{Counter, Sample};

        let bytes = |bytes: usize| to_float(bytes as u64);
        let metric = match measurement {
            Measurement::Alive => Counter("memberlist.msg.alive"),
            Measurement::Suspect => Counter("memberlist.msg.suspect"),
            Measurement::Dead => Counter("memberlist.msg.dead"),
            Measurement::DegradedProbe => Counter("memberlist.degraded.probe"),
            Measurement::DegradedTimeout => Counter("memberlist.degraded.timeout"),
            Measurement::Member(MemberEventKind::Join) => Counter("serf.member.join"),
            Measurement::Member(MemberEventKind::Leave) => Counter("serf.member.left"),
            Measurement::Member(MemberEventKind::Failed) => Counter("serf.member.failed"),
            Measurement::Member(MemberEventKind::Update) => Counter("serf.member.update"),
            Measurement::Member(MemberEventKind::Reap) => return,
            Measurement::Repair => Counter("memberlist.repairs"),
            Measurement::Flap => Counter("serf.member.flap"),
            Measurement::CoordinateRejected => Counter("serf.coordinate.rejected"),
            Measurement::QueryAck => Counter("serf.query_acks"),
            Measurement::QueryAckAgain => Counter("serf.query_duplicate_acks"),
            Measurement::QueryResponse => Counter("serf.query_responses"),
            Measurement::QueryResponseAgain => Counter("serf.query_duplicate_responses"),
            Measurement::Probe(took) => Sample("memberlist.probeNode", millis(took)),
            Measurement::PushPull(took) => Sample("memberlist.pushPullNode", millis(took)),
            Measurement::GossipRound => Sample("memberlist.gossip", millis(clock.now().since(now))),
            Measurement::CoordinateMoved(by) => Sample("serf.coordinate.adjustment-ms", millis(by)),
            Measurement::SerfReceived(len) => Sample("serf.msgs.received", bytes(len)),
            Measurement::SerfSent(len) => Sample("serf.msgs.sent", bytes(len)),
        };
        match metric {
            Sample(name, value) => self.telemetry.sample(now, name, value),
            Counter(name) => self.count(now, name, 1),
        }
    }

    /// Counts an output of the core. Remembers when a record of the snapshot goes to the disk.
    pub(crate) fn on_output(&mut self, output: &Output, now: Time, clock: &Clock) {
        match output {
            Output::Datagram { bytes, .. } => self.telemetry.udp_sent(now, bytes.len()),
            Output::Stream { action, .. } => match action {
                StreamAction::Connect(_) => self.count(now, "memberlist.tcp.connect", 1),
                StreamAction::Write(frame) => {
                    self.count(now, "memberlist.tcp.sent", frame.len() as u64);
                }
                StreamAction::Finish | StreamAction::Abort => {}
            },
            Output::Persist { id, record } => {
                if let Persist::Snapshot { replace, .. } = **record {
                    let metric = if replace {
                        "serf.snapshot.compact"
                    } else {
                        "serf.snapshot.appendLine"
                    };
                    self.snapshot_writes.push_back(SnapshotWrite {
                        id: *id,
                        began: now,
                        metric,
                    });
                }
            }
            Output::Measurement(measurement) => self.on_measurement(*measurement, now, clock),
            Output::Resolve { .. }
            | Output::Event(_)
            | Output::Reply { .. }
            | Output::Log(_)
            | Output::Run { .. }
            | Output::Attempt { .. }
            | Output::DatagramFromNewPort { .. } => {}
        }
    }

    /// Counts an arrival from the network.
    pub(crate) fn on_arrival(&mut self, arrival: &Arrival, now: Time) {
        match arrival {
            Arrival::Datagram(_, len) => self.telemetry.udp_received(now, *len),
            Arrival::Stream(_, StreamEvent::Accepted { .. }) => {
                self.telemetry.count(now, "memberlist.tcp.accept", 1)
            }
            Arrival::Bytes(..) | Arrival::Stream(..) => {}
        }
    }

    /// Counts a cluster event.
    pub(crate) fn on_event(&mut self, event: &Event, now: Time) {
        match event {
            Event::User(event) => self.count_named("serf.events", &event.name, now),
            Event::Query(query) => self.count_named("serf.queries", &query.name, now),
            // A slow client is no fault of this agent, and must not raise an alert.
            Event::Missed(missed) if missed.loss == Loss::RpcStream => {}
            Event::Missed(missed) => self.count(now, "serf.missed_events", missed.count),
            // These are counted as measurements.
            Event::Members { .. } => {}
            Event::Shutdown(_)
            | Event::Contact(_)
            | Event::DeclaredFailed
            | Event::InheritedReaped(_) => {}
        }
    }

    /// Records how long a record of the snapshot waited for the disk. `id` is the record that has
    /// just been written. Earlier records that are still listed here were never written, and get no
    /// sample.
    pub(crate) fn on_persisted(&mut self, id: PersistId, now: Time) {
        while let Some(write) = self.snapshot_writes.pop_front_if(|write| write.id <= id) {
            if write.id == id {
                self.telemetry
                    .sample(now, write.metric, millis(now.since(write.began)));
            }
        }
    }

    /// Records the run time of a script.
    pub(crate) fn on_script(&mut self, line: &str, took: Duration, now: Time) {
        self.telemetry
            .sample(now, format!("agent.invoke.{line}"), millis(took));
    }

    /// Counts an event or a query twice: in the total of its kind, and under its own name.
    fn count_named(&mut self, kind: &'static str, name: &[u8], now: Time) {
        self.count(now, kind, 1);
        let name = format!("{kind}.{}", String::from_utf8_lossy(name));
        self.count(now, name, 1);
    }

    /// Returns `true` if [`Self::poll`] has something to do although nothing has happened.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        self.telemetry.is_due(now)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.telemetry.deadline()
    }

    /// Reads periodic values, feeds the sinks, and logs why a dump could not be written.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) {
        if let Some(error) = self.dump.failure() {
            context.logger.warn(format_args!(
                "agent: measurements cannot be written: {error}"
            ));
        }
        self.telemetry.poll(context.now, context.node);
    }

    /// Writes the current measurements. A failure is only logged.
    pub(crate) fn dump(&mut self, context: &mut Context<'_>) {
        self.telemetry.prepare_dump(context.now, context.node);
        let text = self.telemetry.dump(context.now);
        self.put(&text, context.logger);
    }

    fn put(&mut self, text: &str, logger: &mut Logger) {
        if !self.dump.put(text) {
            logger.warn(format_args!(
                "agent: measurements cannot be written: output is blocked or too slow"
            ));
        }
    }

    /// Waits until the dumps are written, for `timeout` at most.
    pub(crate) fn finish(&mut self, timeout: Duration) {
        self.dump.finish(timeout);
    }

    /// Returns all values since the start, for Prometheus.
    pub(crate) fn page(&mut self, context: &Context<'_>) -> String {
        let (mut page, stats) = self.telemetry.exposition(context.now, context.node);
        for (queue, length) in [
            ("intent", stats.intent_queue),
            ("event", stats.event_queue),
            ("query", stats.query_queue),
        ] {
            page.add_gauge("queue_length", "queue", queue, length as f64);
        }
        if self.telemetry.lists_members {
            for MemberView { info, .. } in context.node.members() {
                if matches!(info.status, Status::Alive | Status::Failed) {
                    let is_up = f64::from(u8::from(info.status == Status::Alive));
                    page.add_gauge("member_up", "member", &info.name.to_string(), is_up);
                }
            }
        }
        page.text
    }
}

fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::Level;

    use villein::internal::limits::OUTPUT_BYTES_MAX;

    #[test]
    fn measurements_that_nobody_reads_are_given_up_and_that_is_said() {
        let poll = mio::Poll::new().expect("a poll");
        let waker = Arc::new(Waker::new(poll.registry(), mio::Token(0)).expect("a waker"));
        let (reader, sink) = villein_testing::stalled();
        let mut metrics = Metrics::new(&CheckedSettings::default(), Box::new(sink), &waker);
        let mut logger = Logger::new(Box::new(std::io::sink()), Level::Err);
        let text = "x".repeat(OUTPUT_BYTES_MAX);
        let problem = "agent: measurements cannot be written: output is blocked or too slow";
        let problems = [(); 2].map(|()| {
            metrics.put(&text, &mut logger);
            logger
                .since(0)
                .filter(|line| line.text.ends_with(problem))
                .count()
        });
        assert_eq!(problems, [0, 1]);
        reader.read_on();
        assert!(metrics.dump.finish(villein_testing::PATIENCE));
        assert!(reader.text() == text);
    }
}
