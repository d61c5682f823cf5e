//! `sim replay --report`: fills the HTML page that otherwise shows a simulated run with an incident
//! from the recordings of real agents. Times on the page are milliseconds since the start of the
//! incident's window.

use std::ops::Range;

use villein_core::{Name, Time};
use villein_page::{Bar, NODES_MAX, Page, Process, Source};

use super::fault::FaultKind;
use super::merge::within;
use super::{Incident, LostPacket};
use crate::describe::words::counted;
use crate::replay::observations::Observation;
use crate::report::html::with_history;
use crate::results::history::History;
use crate::scenario::HostId;
use crate::units::TimeExt;

/// Maximum number of lost packets in the timeline, and of bars.
const LOST_MAX: usize = 20_000;
const BARS_MAX: usize = 4_000;

impl Incident<'_> {
    /// Returns the HTML page. `repeat` is the command that makes it.
    ///
    /// # Errors
    /// The cluster has too many members.
    pub fn page(&self, repeat: String) -> Result<String, String> {
        let history = self.history().ok_or_else(|| {
            let count = self.merged.names.len();
            format!("--report shows up to {NODES_MAX} members; the recordings have {count}")
        })?;
        let findings = self.findings();
        let bars = self.bars();
        let lost = self.lost();
        let mut caveats = self.caveats();
        for (count, most, what) in [
            (bars.len(), BARS_MAX, "faults"),
            (lost.len(), LOST_MAX, "lost packets"),
        ] {
            if count > most {
                caveats.push(format!(
                    "Only the first {most} of {count} {what} are drawn. --from and --to select a shorter time."
                ));
            }
        }
        let losses = self.losses();
        let lost = lost
            .into_iter()
            .map(|LostPacket { at, link, text }| (at.whole_millis(), link.from, link.to, text));
        let [(_, period), recorded] = self.facts();
        let page = Page {
            source: Source::Recordings,
            heading: &period,
            title: "from the recordings of real agents",
            badge: &counted(self.faults().count(), "fault"),
            ok: findings.is_empty(),
            facts: vec![
                recorded,
                ("reports of failures", self.reports().len().to_string()),
            ],
            repeat,
            wall: Some(self.window.start.whole_millis()),
            nodes: self.merged.names.iter().map(String::as_str).collect(),
            findings,
            notes: caveats,
            counters: losses
                .iter()
                .map(|loss| (loss.link.as_str(), loss.lost as u64))
                .collect(),
            bars: bars.into_iter().take(BARS_MAX).collect(),
            lost: lost.take(LOST_MAX).collect(),
            ..Page::default()
        };
        Ok(with_history(page, &history).html())
    }

    /// Converts a time to the page's milliseconds.
    fn millis(&self, at: Time) -> u64 {
        self.relative(at).whole_millis()
    }

    /// Returns a sentence for each fault, and for each report that no fault explains.
    fn findings(&self) -> Vec<(u64, String)> {
        let mut findings = Vec::new();
        for fault in self.faults() {
            findings.push((self.millis(fault.span().start), self.sentence(fault)));
        }
        for report in self.reports() {
            if report.fault.is_none() {
                let by = self.merged.name(report.by);
                let of = self.merged.name(report.of);
                let cause = self.cause(report);
                let text = format!("{by} reported {of} as failed, because {cause}.");
                findings.push((self.millis(report.at), text));
            }
        }
        findings.sort();
        findings
    }

    /// Returns a bar for each time of each fault that is shown.
    fn bars(&self) -> Vec<Bar> {
        let mut bars = Vec::new();
        for fault in self.faults() {
            for time in &fault.times {
                if time.start <= self.window.end && self.window.start < time.end {
                    bars.push(Bar {
                        lane: fault.kind.lane().name(),
                        from: self.millis(time.start),
                        until: Some(self.millis(time.end)),
                        text: fault.headline(&self.merged),
                    });
                }
            }
        }
        bars
    }

    fn history(&self) -> Option<History> {
        let merged = &self.merged;
        let name = |host| Name::from(merged.name(host));
        let places = merged.hosts().map(|host| (name(host), host)).collect();
        let mut history = History::of(places, self.relative(Time::MAX))?;
        // Without an observation, the state of the host's process may change. That comes first.
        let edges = |host| {
            let faults = self.outages.of(host).iter().map(|outage| &outage.time);
            let times = faults.chain(merged.processes(host).map(|process| &process.span));
            let edges = times
                .flat_map(|time| [time.start, time.end.next()])
                .chain([Time::ZERO]);
            edges.map(move |at| (at, host, None))
        };
        let observations = merged
            .observations
            .iter()
            .map(|&(at, host, observation)| (at, host, Some(observation)));
        let mut all = Vec::from_iter(merged.hosts().flat_map(edges).chain(observations));
        all.sort_by_key(|&(at, ..)| at);
        for &(at, host, observation) in within(&all, &(Time::ZERO..self.window.end), |&(at, ..)| at)
        {
            let now = self.relative(at);
            let is_shown = at >= self.window.start;
            match observation {
                None => history.process(now, host, &name(host), self.process(host, at)),
                Some(Observation::Belief(of, state)) => {
                    if let Some(of) = merged.host(of) {
                        history.set_view(now, host, of.0, *state);
                    }
                }
                Some(Observation::Health(score)) => history.health(now, host, *score),
                Some(Observation::Heard(id, text)) if is_shown => {
                    history.hear(now, host, *id, text)
                }
                Some(Observation::Written(bytes)) if is_shown => {
                    history.stream_written(now, *bytes)
                }
                Some(_) => {}
            }
        }
        for packets in merged.packets.values() {
            for packet in within(packets, &self.window, |packet| packet.at) {
                history.packet_sent(self.relative(packet.at), packet.bytes);
            }
        }
        for (at, entry) in self.entries() {
            history.record(at, entry);
        }
        history.reach(self.relative(Time::MAX));
        Some(history)
    }

    fn process(&self, host: HostId, at: Time) -> Process {
        let covers = |span: &Range<Time>| span.start <= at && at <= span.end;
        let is_recorded = self
            .merged
            .processes(host)
            .any(|process| covers(&process.span));
        match self
            .outages
            .at(host, at)
            .map(|place| self.faults[place].kind)
        {
            Some(FaultKind::Frozen) => Process::Frozen,
            _ if is_recorded => Process::Up,
            None | Some(FaultKind::Absent | FaultKind::Unreachable | FaultKind::Displaced) => {
                Process::Unseen
            }
            Some(_) => Process::Down,
        }
    }
}
