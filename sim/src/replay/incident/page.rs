//! The simulator's page, filled with a real incident.

use std::ops::Range;

use villein_core::{Name, Time};
use villein_page::{Bar, NODES_MAX, Page, Process, Source};

use super::Incident;
use super::fault::FaultKind;
use super::merge::within;
use crate::record::history::History;
use crate::record::words::counted;
use crate::replay::notes::Note;
use crate::report::html::render;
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
        let millis = |at| self.relative(at).whole_millis();
        let mut findings = Vec::from_iter(
            self.faults()
                .map(|fault| (millis(fault.span().start), self.sentence(fault))),
        );
        let count = findings.len();
        for report in self
            .reports()
            .iter()
            .filter(|report| report.fault.is_none())
        {
            let (by, of) = (self.merged.name(report.by), self.merged.name(report.of));
            findings.push((
                millis(report.at),
                format!(
                    "{by} reported {of} as failed, because {}.",
                    self.clue(report)
                ),
            ));
        }
        findings.sort();
        let bars = self.faults().flat_map(|fault| {
            let shown = fault
                .times
                .iter()
                .filter(|time| time.start <= self.window.end && self.window.start < time.end);
            shown.map(|time| Bar {
                lane: fault.kind.names().1,
                from: millis(time.start),
                until: Some(millis(time.end)),
                text: fault.headline(&self.merged),
            })
        });
        let (bars, lost, mut notes) = (Vec::from_iter(bars), self.lost(), self.notes());
        for (count, most, what) in [
            (bars.len(), BARS_MAX, "faults"),
            (lost.len(), LOST_MAX, "lost packets"),
        ] {
            let note = || {
                format!(
                    "Only the first {most} of {count} {what} are drawn. --from and --to select a shorter time."
                )
            };
            notes.extend((count > most).then(note));
        }
        let losses = Vec::from_iter(
            self.losses()
                .into_iter()
                .map(|(link, lost, _)| (link, lost as u64)),
        );
        let lost = lost
            .into_iter()
            .map(|(at, (from, to), text)| (at.whole_millis(), from, to, text));
        let [(_, period), recorded] = self.facts();
        let page = Page {
            source: Source::Recordings,
            heading: &period,
            title: "from the recordings of real agents",
            badge: &counted(count, "fault"),
            ok: findings.is_empty(),
            facts: vec![
                recorded,
                ("reports of failures", self.reports().len().to_string()),
            ],
            repeat,
            wall: Some(self.window.start.whole_millis()),
            nodes: self.merged.names.iter().map(String::as_str).collect(),
            findings,
            notes,
            counters: losses
                .iter()
                .map(|(link, lost)| (link.as_str(), *lost))
                .collect(),
            bars: bars.into_iter().take(BARS_MAX).collect(),
            lost: lost.take(LOST_MAX).collect(),
            ..Page::default()
        };
        Ok(render(page, &history))
    }

    fn history(&self) -> Option<History> {
        let merged = &self.merged;
        let name = |host| Name::from(merged.name(host));
        let places = merged.hosts().map(|host| (name(host), host)).collect();
        let mut history = History::of(places, self.relative(Time::MAX))?;
        // Without a note, the state of the host's process may change. That comes first.
        let edges = |host| {
            let faults = self.outages.of(host).iter().map(|(time, _)| time);
            let times = faults.chain(merged.runs(host).map(|run| &run.span));
            let edges = times
                .flat_map(|time| [time.start, time.end.next()])
                .chain([Time::ZERO]);
            edges.map(move |at| (at, host, None))
        };
        let notes = merged
            .notes
            .iter()
            .map(|&(at, host, note)| (at, host, Some(note)));
        let mut all = Vec::from_iter(merged.hosts().flat_map(edges).chain(notes));
        all.sort_by_key(|&(at, ..)| at);
        for &(at, host, note) in within(&all, &(Time::ZERO..self.window.end), |&(at, ..)| at) {
            let (now, is_shown) = (self.relative(at), at >= self.window.start);
            match note {
                None => history.process(now, host, &name(host), self.process(host, at)),
                Some(Note::Belief(of, state)) => {
                    if let Some(of) = merged.host(of) {
                        history.believe(now, host, of.0, *state);
                    }
                }
                Some(Note::Health(score)) => history.health(now, host, *score),
                Some(Note::Heard(id, text)) if is_shown => history.hear(now, host, *id, text),
                Some(Note::Written(bytes)) if is_shown => history.sent(now, 0, 0, *bytes),
                Some(_) => {}
            }
        }
        for packets in merged.packets.values() {
            for packet in within(packets, &self.window, |packet| packet.at) {
                history.sent(self.relative(packet.at), 1, packet.bytes, 0);
            }
        }
        self.entries()
            .into_iter()
            .for_each(|(at, entry)| history.record(at, entry));
        history.reach(self.relative(Time::MAX));
        Some(history)
    }

    fn process(&self, host: HostId, at: Time) -> Process {
        let covers = |span: &Range<Time>| span.start <= at && at <= span.end;
        let is_recorded = self.merged.runs(host).any(|run| covers(&run.span));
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
