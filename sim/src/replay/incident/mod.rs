//! Reconstructs a real incident from the recordings of one or more agents.
//!
//! `merge.rs` puts the recordings on one clock. `processes.rs` and `links.rs` infer the faults.
//! This file then explains each *report*, an agent marking a member as failed, by the ping that was
//! missed and the fault behind it, and prints the result. `page.rs` and `rehearsal.rs` turn it into
//! an HTML page and a scenario.
//!
//! Times are Unix times. Only in timelines do they count from the start of the window that is
//! shown.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};
use villein_core::internal::time::About;
use villein_core::{Command, MemberEventKind, Time};

mod day;
mod fault;
mod links;
mod merge;
mod page;
mod processes;
mod rehearsal;

pub use day::Moment;
pub use rehearsal::Rehearsal;

use super::Replayed;
use super::observations::{Observation, PacketKind};
use crate::describe::words::{self, counted};
use crate::report::entry_json;
use crate::results::cause::FailureCause;
use crate::results::timeline::{Entry, Timeline};
use crate::scenario::{HostId, Route};
use crate::units::{Clock, SECOND, TimeExt, join};
use fault::{Fault, FaultKind, OPEN, Outages};
use merge::{Arrival, Merged, Packet, within};

/// Time that is shown before the first fault, and after the last change.
const LEAD: Duration = Duration::from_secs(30);
const TAIL: Duration = Duration::from_secs(60);
/// Longest time between a ping and a report that it explains, and the shortest.
const CAUSE_AGE_MAX: Duration = Duration::from_secs(60);
const CAUSE_AGE_MIN: Duration = Duration::from_millis(100);
/// Shortest time without a recording at an end of the incident that is mentioned.
const UNCOVERED: Duration = Duration::from_secs(10);
/// Smallest difference between clocks that is mentioned.
const SKEW_SHOWN: Duration = Duration::from_millis(500);

/// The faults and reports within a time.
pub struct Incident<'a> {
    merged: Merged<'a>,
    /// The time that is shown. It begins with a whole second.
    window: Range<Time>,
    /// All faults of the recordings, in the order of their beginnings.
    faults: Vec<Fault>,
    outages: Outages,
    reports: Vec<FailureReport>,
}

/// A recorded agent has marked a member as failed.
struct FailureReport {
    at: Time,
    by: HostId,
    of: HostId,
    /// The last ping from `by` to `of` that was not answered.
    ping: Option<MissedPing>,
    /// The fault that explains it, as an index into the incident's `faults`.
    fault: Option<usize>,
}

struct MissedPing {
    sent: Time,
    /// What became of it, such as "the ping from a to b was lost".
    text: String,
}

/// A packet that a recorded agent has sent and another one has not received.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct LostPacket {
    /// The time since the start of the window.
    at: Time,
    link: Route,
    text: String,
}

/// The number of lost packets on a link.
struct LinkLoss {
    /// The names of its ends.
    link: String,
    lost: usize,
    /// Number of packets whose arrival is known.
    all: usize,
}

impl<'a> Incident<'a> {
    /// Finds the incident between two moments. Without any, it reaches from the first fault to the
    /// last change. Returns `None` if no process has an input.
    ///
    /// # Errors
    /// Nothing was recorded between the moments.
    pub fn new(
        processes: &'a [Replayed],
        from: Option<Moment>,
        to: Option<Moment>,
    ) -> Result<Option<Self>, String> {
        let Some(merged) = Merged::new(processes) else {
            return Ok(None);
        };
        let slow = links::slow(&merged);
        let hosts = processes::faults(&merged, &slow);
        let links = links::faults(&merged, &Outages::new(&hosts));
        let faults = links::join([hosts, links, slow].concat(), merged.span.end);
        let mut incident = Self {
            window: merged.span.clone(),
            outages: Outages::new(&faults),
            faults,
            reports: Vec::new(),
            merged,
        };
        let report = |&(at, by, observation): &(Time, HostId, &Observation)| match observation {
            Observation::Member(MemberEventKind::Failed, name, _) => {
                Some(incident.report(at, by, incident.merged.host(name)?))
            }
            _ => None,
        };
        incident.reports = incident
            .merged
            .observations
            .iter()
            .filter_map(report)
            .collect();
        incident.narrow(from, to)?;
        Ok(Some(incident))
    }

    fn narrow(&mut self, from: Option<Moment>, to: Option<Moment>) -> Result<(), String> {
        let all = &self.merged.span;
        let from = from.map(|from| from.near(all));
        let day = from.map_or_else(|| all.clone(), |from| from..(from + day::DAY).previous());
        let to = to.map(|to| to.near(&day));
        self.window = from.unwrap_or(Time::ZERO).max(all.start)..to.unwrap_or(OPEN).min(all.end);
        if self.window.start > self.window.end {
            return Err(format!(
                "nothing was recorded between --from and --to: the recordings cover {}",
                day::period(all)
            ));
        }
        let edges = self
            .faults()
            .flat_map(|fault| [fault.span().start, fault.span().end]);
        let times = edges
            .filter(|&at| at != OPEN)
            .chain(self.reports().iter().map(|report| report.at));
        let times = Vec::from_iter(times.filter(|_| from.or(to).is_none()));
        let Range { start, end } = self.window;
        let start = times
            .iter()
            .min()
            .map_or(start, |first| start.max(first.earlier_by(LEAD)));
        let end = times.iter().max().map_or(end, |&last| end.min(last + TAIL));
        let whole_second = Time::ZERO + Duration::from_secs(start.since_start().as_secs());
        self.window = whole_second..end.max(start);
        Ok(())
    }

    /// Finds the packet and the fault behind a report.
    fn report(&self, at: Time, by: HostId, of: HostId) -> FailureReport {
        let packets = self.merged.packets_on(Route::new(by, of));
        let ages = at.earlier_by(CAUSE_AGE_MAX)..at.earlier_by(CAUSE_AGE_MIN);
        let is_missed = |ping: &&Packet| {
            ping.kind == PacketKind::Ping && ping.answered.is_none_or(|ack| ack > at)
        };
        let ping = within(packets, &ages, |packet| packet.at)
            .iter()
            .rfind(is_missed);
        // The member may have restarted just before the report.
        let lately = [at, at.earlier_by(SECOND)]
            .into_iter()
            .find_map(|at| self.outages.at(of, at));
        let ping = ping
            .filter(|ping| lately.is_none_or(|fault| self.faults[fault].span().start <= ping.at));
        let then = ping.map_or(at, |ping| ping.at);
        let fault = lately
            .or_else(|| self.outages.at(of, then))
            .or_else(|| {
                self.faults
                    .iter()
                    .position(|fault| fault.separates(by, of, then))
            })
            .or_else(|| self.outages.at(by, then));
        let is_frozen = fault.is_some_and(|fault| self.faults[fault].kind == FaultKind::Frozen);
        let from = self.merged.name(by);
        let to = self.merged.name(of);
        let text = |ping: &Packet| match ping.arrival {
            Arrival::Lost => format!("the ping from {from} to {to} was lost"),
            Arrival::Unreadable => format!("the ping from {from} to {to} could not be decoded"),
            _ if is_frozen || ping.answered.is_some() => {
                format!("the ping from {from} to {to} was not answered in time")
            }
            Arrival::Read => format!("the ack from {to} to {from} was lost"),
            Arrival::Unknown => format!("the ping from {from} to {to} got no answer"),
        };
        let ping = ping.map(|ping| MissedPing {
            sent: ping.at,
            text: text(ping),
        });
        FailureReport {
            at,
            by,
            of,
            ping,
            fault,
        }
    }

    /// Returns the faults that are shown.
    fn faults(&self) -> impl Iterator<Item = &Fault> + Clone {
        self.faults.iter().filter(|fault| {
            let Range { start, end } = fault.span();
            fault.kind != FaultKind::Absent && start <= self.window.end && self.window.start < end
        })
    }

    fn reports(&self) -> &[FailureReport] {
        within(
            &self.reports,
            &(self.window.start..self.window.end.next()),
            |report| report.at,
        )
    }

    /// Returns `true` if there is neither a fault nor a report.
    pub fn is_empty(&self) -> bool {
        self.faults().next().is_none() && self.reports().is_empty()
    }

    /// Returns a time since the start of the window, and not after its end.
    fn relative(&self, at: Time) -> Time {
        Time::ZERO + at.min(self.window.end).since(self.window.start)
    }

    const fn clock(&self) -> Clock {
        Clock::Wall(self.window.start)
    }

    /// Returns all reports that one of the faults explains.
    fn caused_by(&self, fault: &Fault) -> impl Iterator<Item = &FailureReport> {
        let is_it = move |place: usize| std::ptr::eq(&self.faults[place], fault);
        self.reports
            .iter()
            .filter(move |report| report.fault.is_some_and(is_it))
    }

    /// Returns a fault with its evidence and the reports that it caused.
    fn sentence(&self, fault: &Fault) -> String {
        let start = fault.span().start;
        let mut text = format!("{}.", fault.text(&self.merged));
        if start < self.window.start {
            let start = Clock::Wall(Time::ZERO).show(start);
            text += &format!(" It began earlier, at {start}.");
        }
        let reports = Vec::from_iter(self.caused_by(fault));
        let Some(first) = reports.first() else {
            return text + " No recorded agent reported a failure.";
        };
        let by = BTreeSet::from_iter(reports.iter().map(|report| report.by));
        let of = BTreeSet::from_iter(reports.iter().map(|report| report.of));
        let list =
            |hosts: &BTreeSet<HostId>| self.merged.list(&Vec::from_iter(hosts.iter().copied()));
        let reported = if by.is_disjoint(&of) {
            list(&of)
        } else {
            "members of the other side".to_owned()
        };
        let after = About(first.at.since(start));
        format!(
            "{text} {} reported {reported} as failed, first after {after}.",
            list(&by)
        )
    }

    fn cause(&self, report: &FailureReport) -> FailureCause {
        let fault = report.fault.map(|place| &self.faults[place]);
        let (at, packet) = match &report.ping {
            Some(ping) => (ping.sent, ping.text.clone()),
            None => {
                let by = self.merged.name(report.by);
                (
                    report.at,
                    format!("{by} accepted the report of another member"),
                )
            }
        };
        FailureCause::new(
            self.relative(at),
            packet,
            self.relative(fault.map_or(at, |fault| fault.span().start)),
            fault.map_or_else(
                || "the recordings do not show why".to_owned(),
                |fault| fault.headline(&self.merged),
            ),
        )
    }

    /// Returns the timeline: the faults and their ends, and what the recorded agents logged and did.
    fn entries(&self) -> Vec<(Time, Entry)> {
        let mut entries = Vec::new();
        for fault in self.faults() {
            let Range { start, end } = fault.span();
            entries.push((
                start,
                Entry::Step {
                    text: format!("fault: {}", self.sentence(fault)),
                },
            ));
            if end < self.window.end {
                let text = format!("fault over: {}", fault.headline(&self.merged));
                entries.push((end, Entry::Step { text }));
            }
        }
        for report in self.reports() {
            let entry = Entry::Member {
                host: report.by,
                kind: MemberEventKind::Failed,
                name: self.merged.name(report.of).to_owned(),
                place: None,
                cause: Some(Box::new(self.cause(report))),
            };
            entries.push((report.at, entry));
        }
        let observations = within(&self.merged.observations, &self.window, |&(at, ..)| at);
        entries.extend(
            observations
                .iter()
                .filter_map(|&(at, host, observation)| Some((at, self.entry(host, observation)?))),
        );
        entries.sort_by_key(|&(at, _)| at);
        entries
            .into_iter()
            .map(|(at, entry)| (self.relative(at), entry))
            .collect()
    }

    fn entry(&self, host: HostId, observation: &Observation) -> Option<Entry> {
        let member = |kind, name| {
            let of = self.merged.host(name).filter(|&of| of != host)?;
            let name = self.merged.name(of).to_owned();
            Some(Entry::Member {
                host,
                kind,
                name,
                place: None,
                cause: None,
            })
        };
        Some(match observation {
            Observation::Member(MemberEventKind::Failed, ..)
            | Observation::Belief(..)
            | Observation::Health(_)
            | Observation::Written(_) => return None,
            Observation::Member(kind, name, _) => member(*kind, name)?,
            Observation::Forced(name) => member(MemberEventKind::Leave, name)?,
            Observation::Heard(_, text) => Entry::Received {
                host,
                text: words::printable(text),
            },
            Observation::Warning(text) => Entry::Log {
                host,
                text: words::printable(text),
            },
            Observation::Command(command) => {
                let text = match &**command {
                    Command::Join { targets, .. } => format!("join {}", join(targets, ",")),
                    Command::ForceLeave { node, .. } => format!("force-leave {node}"),
                    Command::Leave => "leave".to_owned(),
                    _ => "stop".to_owned(),
                };
                Entry::Reply {
                    host,
                    text: format!("command: {}", words::printable(&text)),
                }
            }
        })
    }

    /// Returns the lost packets, sorted by time.
    fn lost(&self) -> Vec<LostPacket> {
        let mut lost = Vec::new();
        for (&link, packets) in &self.merged.packets {
            let packets = within(packets, &self.window, |packet| packet.at).iter();
            for packet in packets.filter(|packet| packet.arrival == Arrival::Lost) {
                let kind = match packet.kind {
                    PacketKind::Ping => "ping",
                    PacketKind::Ack => "ack",
                    PacketKind::Other => "packet",
                };
                let text = format!(
                    "{kind} of {} bytes to {} lost",
                    packet.bytes,
                    self.merged.name(link.to)
                );
                let at = self.relative(packet.at);
                lost.push(LostPacket { at, link, text });
            }
        }
        lost.sort();
        lost
    }

    /// Returns the losses on each link that has some.
    fn losses(&self) -> Vec<LinkLoss> {
        let mut losses = Vec::new();
        for (&Route { from, to }, packets) in &self.merged.packets {
            let mut lost = 0;
            let mut all = 0;
            for packet in within(packets, &self.window, |packet| packet.at) {
                lost += usize::from(packet.arrival == Arrival::Lost);
                all += usize::from(packet.arrival != Arrival::Unknown);
            }
            if lost > 0 {
                let link = format!("{} to {}", self.merged.name(from), self.merged.name(to));
                losses.push(LinkLoss { link, lost, all });
            }
        }
        losses
    }

    /// Returns the limits of what is shown.
    fn caveats(&self) -> Vec<String> {
        let recorded = self.merged.recorded(&self.window);
        let others = Vec::from_iter(self.merged.hosts().filter(|host| !recorded.contains(host)));
        let mut caveats = Vec::new();
        if !others.is_empty() {
            let names = self.merged.list(&others);
            caveats.push(format!("There is no recording of {names}. Faults there show only in the pings and connections of the others."));
        }
        for &(host, skew) in &self.merged.skews {
            let size = Duration::from_nanos(skew.unsigned_abs());
            if size < SKEW_SHOWN {
                continue;
            }
            let name = self.merged.name(host);
            let way = if skew > 0 { "ahead" } else { "behind" };
            caveats.push(format!(
                "The clock of {name} was {} {way}. Its times are corrected.",
                About(size)
            ));
        }
        for &host in &recorded {
            let spans = self.merged.processes(host).map(|process| &process.span);
            let first = spans
                .clone()
                .map(|span| span.start)
                .min()
                .unwrap_or_default();
            let last = spans.map(|span| span.end).max().unwrap_or(OPEN);
            let is_late = first > self.window.start + UNCOVERED;
            let is_early = last + UNCOVERED < self.window.end
                && self.outages.at(host, last + SECOND).is_none();
            let mut caveat = |edge, at| {
                let at = Clock::Wall(Time::ZERO).show(at);
                caveats.push(format!(
                    "The recording of {} {edge} at {at}.",
                    self.merged.name(host)
                ));
            };
            if is_late {
                caveat("begins", first);
            }
            if is_early {
                caveat("ends", last);
            }
        }
        if let Some(&Route { from, to }) = self.merged.mismatched.first() {
            let from = self.merged.name(from);
            let to = self.merged.name(to);
            caveats.push(format!(
                "The recordings of {from} and {to} are probably from different clusters: {to} has answered pings that it has not recorded."
            ));
        }
        caveats.dedup();
        caveats
    }

    /// Returns the time and the recorded members.
    fn facts(&self) -> [(&'static str, String); 2] {
        let recorded = self.merged.recorded(&self.window);
        let members = counted(self.merged.names.len(), "member");
        [
            ("incident", day::period(&self.window)),
            (
                "recorded",
                format!(
                    "{} of {members}: {}",
                    recorded.len(),
                    self.merged.list(&recorded)
                ),
            ),
        ]
    }

    /// Returns the incident for a terminal from its first fault on, without log lines, user events and
    /// queries.
    pub fn text(&self) -> String {
        let mut timeline = Timeline::new();
        let is_before = |(_, entry): &(Time, Entry)| {
            !matches!(
                entry,
                Entry::Step { .. } | Entry::Member { cause: Some(_), .. }
            )
        };
        for (at, entry) in self.entries().into_iter().skip_while(is_before) {
            if !matches!(entry, Entry::Log { .. } | Entry::Received { .. }) {
                timeline.add(at, entry);
            }
        }
        let mut lines = Vec::from(self.facts().map(|(name, fact)| format!("{name:10}{fact}")));
        lines.push(String::new());
        let names = Vec::from_iter(self.merged.names.iter().map(String::as_str));
        lines.extend(timeline.lines(&names, self.clock()));
        if self.is_empty() {
            lines.push("No fault was found, and no member was reported.".to_owned());
        }
        lines.push(String::new());
        for LinkLoss { link, lost, all } in self.losses() {
            lines.push(format!(
                "lost      {lost} of {all} packets from {link}, over the whole time"
            ));
        }
        lines.extend(
            self.caveats()
                .iter()
                .map(|caveat| format!("note      {caveat}")),
        );
        lines.join("\n").trim_end().to_owned() + "\n\n"
    }

    /// Returns the incident as one JSON object per line. Its times count from `unix_ns` in the first.
    pub fn json(&self) -> String {
        let names =
            |hosts: &[HostId]| Value::from_iter(hosts.iter().map(|&host| self.merged.name(host)));
        let mut lines = vec![json!({
            "kind": "incident", "unix_ns": self.window.start.as_nanos(),
            "span_ns": self.relative(OPEN).as_nanos(), "members": self.merged.names,
            "recorded": names(&self.merged.recorded(&self.window)), "notes": self.caveats(),
        })];
        lines.extend(self.faults().map(|fault| {
            let Range { start, end } = fault.span();
            json!({
                "kind": "fault", "t_ns": self.relative(start).as_nanos(),
                "until_ns": (end <= self.window.end).then(|| self.relative(end).as_nanos()),
                "cause": fault.cause(), "members": names(&fault.from), "with": names(&fault.to), "text": self.sentence(fault),
            })
        }));
        let entries = self
            .entries()
            .into_iter()
            .filter(|(_, entry)| !matches!(entry, Entry::Step { .. }));
        lines.extend(
            entries.map(|(at, entry)| entry_json(|host| self.merged.name(host), at, &entry)),
        );
        for LostPacket { at, link, text } in self.lost() {
            lines.push(json!({
                "kind": "lost", "t_ns": at.as_nanos(), "node": self.merged.name(link.from),
                "to": self.merged.name(link.to), "text": text,
            }));
        }
        lines.iter().map(|line| format!("{line}\n")).collect()
    }
}
