//! The record of faults and membership changes, worded like that of `sim run`.

use std::collections::BTreeSet;
use std::fmt;

use villein_core::{MemberEventKind, Time};

/// Entries within this many nanoseconds have the same time in the text.
const RESOLUTION: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct Timeline(Vec<(u64, Entry)>);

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
        self.0
            .push((now.as_nanos() / RESOLUTION, Entry::Step(text)));
    }

    /// Records what a host reports. Other hosts that report the same at this time share the entry.
    pub(super) fn change(&mut self, now: Time, host: &str, member: String, kind: MemberEventKind) {
        let (now, host, members) = (now.as_nanos() / RESOLUTION, host.to_owned(), vec![member]);
        let mut recent = self
            .0
            .iter_mut()
            .rev()
            .map_while(|(at, entry)| match entry {
                Entry::Change(change) if *at == now => Some(change),
                _ => None,
            });
        if let Some(change) = recent.find(|it| it.members == members)
            && change.kind == kind
            && let Err(place) = change.hosts.binary_search(&host)
        {
            return change.hosts.insert(place, host);
        }
        let hosts = vec![host];
        self.0.push((
            now,
            Entry::Change(Change {
                hosts,
                members,
                kind,
            }),
        ));
    }

    /// Returns the entries. Changes that the same hosts report at the same time are joined.
    fn lines(&self) -> Vec<Line> {
        let mut lines: Vec<Line> = Vec::new();
        for (at, entry) in &self.0 {
            if let Some(last) = lines.last_mut()
                && let (Entry::Change(known), Entry::Change(next)) = (&mut last.entry, entry)
                && (last.at, &known.hosts, known.kind) == (*at, &next.hosts, next.kind)
            {
                known.members.extend_from_slice(&next.members);
            } else {
                let (at, entry) = (*at, entry.clone());
                lines.push(Line { at, entry });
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

struct Line {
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
