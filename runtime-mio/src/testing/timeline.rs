//! The record of faults and membership changes, worded like that of `sim run`.

use std::fmt;

use villein_core::{MemberEventKind, Time};

/// Entries within this many nanoseconds have the same time in the text.
const RESOLUTION: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct Timeline(Vec<(u64, Entry)>);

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
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut entries = self.0.iter().peekable();
        while let Some((at, entry)) = entries.next() {
            write!(f, "{:>5}.{:02}s  ", at / 100, at % 100)?;
            match entry {
                Entry::Step(text) => writeln!(f, "{text}")?,
                Entry::Change(change) => {
                    let mut line = change.clone();
                    while let Some((next_at, Entry::Change(next))) = entries.peek()
                        && (next_at, &next.hosts, next.kind) == (at, &line.hosts, line.kind)
                    {
                        line.members.extend_from_slice(&next.members);
                        entries.next();
                    }
                    writeln!(f, "{line}")?;
                }
            }
        }
        Ok(())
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
