//! The record of faults and membership changes, worded like that of `sim run`.
//!
//! Every host reports each change of each member, which would take many lines. So hosts that report
//! the same change at the same time share a line, and so do members that the same hosts report:
//! `15.86s  a,b: c,d failed`.

use std::collections::BTreeSet;
use std::fmt;

use villein_core::{MemberEventKind, Time};

/// Entries within this many nanoseconds have the same time in the text.
const RESOLUTION: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct Timeline(Vec<Line>);

#[derive(Clone)]
enum Entry {
    Step(String),
    Change(Change),
}

/// A change of some members, and the hosts that have reported it.
#[derive(Clone)]
struct Change {
    hosts: Vec<String>,
    members: Vec<String>,
    kind: MemberEventKind,
}

impl Timeline {
    pub(super) fn step(&mut self, now: Time, text: String) {
        self.0.push(Line {
            at: now.as_nanos() / RESOLUTION,
            entry: Entry::Step(text),
        });
    }

    /// Records what a host reports. Other hosts that report the same at this time share the entry.
    pub(super) fn change(&mut self, now: Time, host: &str, member: String, kind: MemberEventKind) {
        let at = now.as_nanos() / RESOLUTION;
        let host = host.to_owned();
        let members = vec![member];
        if let Some(change) = self.last_change(at, &members)
            && change.kind == kind
            && let Err(place) = change.hosts.binary_search(&host)
        {
            change.hosts.insert(place, host);
            return;
        }
        let change = Change {
            hosts: vec![host],
            members,
            kind,
        };
        self.0.push(Line {
            at,
            entry: Entry::Change(change),
        });
    }

    /// Returns the last change of these members at this time, unless a step has followed it.
    fn last_change(&mut self, at: u64, members: &[String]) -> Option<&mut Change> {
        for line in self.0.iter_mut().rev() {
            let Entry::Change(change) = &mut line.entry else {
                return None;
            };
            if line.at != at {
                return None;
            }
            if change.members == members {
                return Some(change);
            }
        }
        None
    }

    /// Returns the entries. Changes that the same hosts report at the same time are joined.
    fn lines(&self) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        for line in &self.0 {
            if let Some(last) = lines.last_mut()
                && let (Entry::Change(known), Entry::Change(next)) = (&mut last.entry, &line.entry)
                && last.at == line.at
                && known.hosts == next.hosts
                && known.kind == next.kind
            {
                known.members.extend_from_slice(&next.members);
            } else {
                lines.push(line.clone());
            }
        }
        lines
    }

    /// Returns the lines for a failed test. Consecutive updates are folded into one, because a tag
    /// that keeps changing would push the faults out of view.
    pub(super) fn summary(&self) -> Vec<String> {
        let lines = self.lines();
        let runs = lines.chunk_by(|one, next| one.updated().is_some() && next.updated().is_some());
        let fold = |run: &[Line]| {
            if let [line] = run {
                return line.to_string();
            }
            let members = BTreeSet::from_iter(run.iter().filter_map(Line::updated).flatten());
            let members = Vec::from_iter(members.into_iter().map(String::as_str)).join(",");
            let entry = Entry::Step(format!("{} updates of {members}", run.len()));
            let at = run[0].at;
            Line { at, entry }.to_string()
        };
        runs.map(fold).collect()
    }
}

#[derive(Clone)]
struct Line {
    /// The time, in units of [`RESOLUTION`].
    at: u64,
    entry: Entry,
}

impl Line {
    /// Returns the members if the line reports their update.
    fn updated(&self) -> Option<&[String]> {
        match &self.entry {
            Entry::Change(change) if change.kind == MemberEventKind::Update => {
                Some(&change.members)
            }
            Entry::Change(_) | Entry::Step(_) => None,
        }
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A unit of `RESOLUTION` is a hundredth of a second.
        write!(f, "{:>5}.{:02}s  ", self.at / 100, self.at % 100)?;
        match &self.entry {
            Entry::Step(text) => f.write_str(text),
            Entry::Change(change) => change.fmt(f),
        }
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.lines().iter().try_for_each(|it| writeln!(f, "{it}"))
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.kind {
            MemberEventKind::Join => "joined",
            MemberEventKind::Leave => "left",
            MemberEventKind::Failed => "failed",
            MemberEventKind::Update => "updated",
            MemberEventKind::Reap => "forgotten",
        };
        write!(
            f,
            "{}: {} {verb}",
            self.hosts.join(","),
            self.members.join(",")
        )
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn updates_do_not_push_faults_out_of_the_summary() {
        let (mut timeline, at) = (Timeline::default(), |it| {
            Time::ZERO + Duration::from_secs(it)
        });
        timeline.step(at(0), "crash c".into());
        for second in 1..=60 {
            timeline.change(at(second), "a", "b".into(), MemberEventKind::Update);
            timeline.change(at(second), "b", "a".into(), MemberEventKind::Update);
            if second == 4 {
                timeline.change(at(second), "a", "c".into(), MemberEventKind::Failed);
            }
        }
        let wanted = [
            "    0.00s  crash c",
            "    1.00s  8 updates of a,b",
            "    4.00s  a: c failed",
            "    5.00s  112 updates of a,b",
        ];
        assert_eq!(timeline.summary(), wanted);
        assert_eq!(timeline.to_string().lines().count(), 122);
    }
}
