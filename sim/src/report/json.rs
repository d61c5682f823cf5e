//! The report as JSON, one object per line. It is written while the scenario is played, so its
//! length is not limited.

use std::io::Write;

use serde_json::{Value, json};
use villein_core::Time;
use villein_core::internal::escape::{is_hidden, json_escaped};

use super::{late, repeat, start, verdict};
use crate::check::Violation;
use crate::describe::words::shutdown_code;
use crate::play::{Outcome, Verdict};
use crate::results::packet::Packet;
use crate::results::timeline::{Entry, EntrySink};
use crate::scenario::{HostId, Scenario};

/// Writer for the JSON report of one run.
#[derive(Debug)]
pub struct JsonReport<'a, W> {
    scenario: &'a Scenario,
    /// `None` after a write has failed, for example because the reader closed the pipe.
    out: Option<W>,
    entries: usize,
    /// The entries that wait to be merged with the packets, whose fates are known only at the end.
    held: Vec<(Time, Value)>,
}

impl<'a, W: Write> JsonReport<'a, W> {
    /// Writes the first line, which describes the run.
    pub fn begin(scenario: &'a Scenario, seed: u64, out: W) -> Self {
        let mut report = Self {
            scenario,
            out: Some(out),
            entries: 0,
            held: Vec::new(),
        };
        let first = json!({
            "t_ns": 0, "kind": "run", "scenario": scenario.file, "title": scenario.title, "seed": seed,
            "nodes": scenario.nodes.len(), "profile": scenario.profile.to_string(), "start": start(scenario.start),
            "encrypt": scenario.nodes.iter().all(|node| node.key.is_some()), "until_ns": scenario.until.as_nanos(),
        });
        report.line(&first);
        report
    }

    /// Returns a sink that writes each timeline entry.
    pub fn sink(&mut self) -> EntrySink<'_> {
        Box::new(|at, entry| {
            self.entries += 1;
            let scenario = self.scenario;
            let line = entry_json(|host| scenario.name(host), at, entry);
            if scenario.selection.has_packets {
                self.held.push((at, line));
            } else {
                self.line(&line);
            }
        })
    }

    /// Writes the held entries and the packets in the order of their times.
    fn merge(&mut self, packets: &[Packet]) {
        let mut packets = packets.iter().peekable();
        for (at, line) in std::mem::take(&mut self.held) {
            while let Some(packet) = packets.next_if(|packet| packet.at < at) {
                self.line(&packet.json());
            }
            self.line(&line);
        }
        packets.for_each(|packet| self.line(&packet.json()));
    }

    /// Writes the results of the run. Returns the verdict, which must be the last line.
    #[must_use]
    pub fn end(mut self, outcome: &Outcome) -> Value {
        let scenario = self.scenario;
        let end = scenario.until.as_nanos();
        self.merge(&outcome.packets.kept);
        let left_out =
            outcome.timeline.count().saturating_sub(self.entries) + outcome.packets.left_out;
        if left_out > 0 {
            self.line(&json!({ "t_ns": end, "kind": "left-out", "entries": left_out }));
        }
        let mut faults = outcome.faults.json(scenario.until);
        if !outcome.uplinks.is_empty() {
            faults["uplinks"] = super::uplinks::json(scenario, outcome);
        }
        self.line(&faults);
        if outcome.owed.count > 0 {
            let mut deliveries = outcome.owed.json();
            deliveries["t_ns"] = end.into();
            deliveries["kind"] = "deliveries".into();
            self.line(&deliveries);
        }
        for warning in &outcome.warnings {
            self.line(&json!({ "t_ns": end, "kind": "warning", "text": warning.to_string() }));
        }
        self.line(&json!({ "t_ns": end, "kind": "digest", "digest": outcome.digest.to_string() }));
        for unmet in &outcome.unmet {
            self.line(&json!({
                "t_ns": unmet.at.as_nanos(), "kind": "unmet", "file": scenario.file, "line": unmet.line,
                "expected": unmet.expected, "seen": unmet.seen(),
                "mistake": unmet.excess.as_ref().map(ToString::to_string),
                "late_ns": late(outcome, unmet).map(Time::as_nanos),
            }));
        }
        for miss in &outcome.idle_steps {
            self.line(&json!({
                "t_ns": miss.at.as_nanos(), "kind": "idle-step", "file": scenario.file, "line": miss.line,
                "text": miss.problem.to_string(),
            }));
        }
        if let Some(Violation { at, host, broken }) = &outcome.broken {
            self.line(&json!({
                "t_ns": at.as_nanos(), "kind": "broken", "node": host.map(|host| scenario.name(host)),
                "rule": broken.rule, "seen": broken.seen,
            }));
        }
        let mut last = json!({
            "t_ns": end, "kind": "verdict", "as_expected": outcome.verdict == Verdict::AsExpected,
            "text": verdict(outcome), "expectations": outcome.met + outcome.unmet.len(), "inputs": outcome.inputs,
            "scenario": scenario.file,
        });
        if outcome.verdict != Verdict::AsExpected {
            last["repeat"] = repeat(scenario, outcome.seed).into();
        }
        last
    }

    /// Like [`Self::end`], for a run in which the core has panicked.
    #[must_use]
    pub fn end_in_panic(mut self, seed: u64, message: &str) -> Value {
        self.merge(&[]);
        json!({
            "t_ns": self.scenario.until.as_nanos(), "kind": "verdict", "as_expected": false,
            "text": format!("the core panicked: {message}"), "repeat": repeat(self.scenario, seed),
            "scenario": self.scenario.file,
        })
    }

    fn line(&mut self, record: &Value) {
        let line = json_line(record);
        self.out
            .take_if(|out| out.write_all(line.as_bytes()).is_err());
    }
}

/// Returns a record as a line of output.
pub fn json_line(record: &Value) -> String {
    // JSON allows some characters that command a terminal or hide text. They occur only in strings.
    let mut text = String::new();
    for character in record.to_string().chars() {
        if is_hidden(character) {
            text.push_str(&json_escaped(character));
        } else {
            text.push(character);
        }
    }
    text + "\n"
}

/// Returns a timeline entry as one object.
pub(crate) fn entry_json<'a>(
    name_of: impl Fn(HostId) -> &'a str,
    at: Time,
    entry: &Entry,
) -> Value {
    let at = at.as_nanos();
    let (kind, host, key, text): (&str, _, _, &str) = match entry {
        Entry::Step { text } => return json!({ "t_ns": at, "kind": "step", "text": text }),
        Entry::Member {
            host, kind, name, ..
        } => (&kind.to_string(), host, "member", name),
        Entry::Received { host, text } => ("heard", host, "text", text),
        Entry::Reply { host, text } => ("reply", host, "text", text),
        Entry::Remark { host, text } => ("remark", host, "text", text),
        Entry::Shutdown { host, reason } => ("shutdown", host, "reason", shutdown_code(*reason)),
        Entry::Log { host, text } => ("log", host, "text", text),
    };
    let mut line = json!({ "t_ns": at, "kind": kind, "node": name_of(*host), key: text });
    if let Entry::Member { place, cause, .. } = entry {
        if let Some(place) = place {
            line["addr"] = place.addr.to_string().into();
        }
        if let Some(cause) = cause {
            line["cause"] = cause.json();
        }
    }
    line
}
