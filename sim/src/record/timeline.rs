//! The timeline: all events of a run in order.

use std::collections::BTreeMap;

use villein_core::event::{MemberEventKind, ShutdownReason};

use crate::record::clue::Clue;
use crate::record::words::{few, short, why, word};
use crate::scenario::HostId;
use crate::units::Clock;

/// Number of entries kept for the text report, which shows a few hundred. A run with 1,000 nodes
/// has a million.
const ENTRIES_MAX: usize = 20_000;
/// Maximum number of groups of entries in a text.
const GROUPS_SHOWN: usize = 200;

/// A timeline entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry {
    /// A step of the scenario.
    Step {
        /// Description of the step.
        text: String,
    },
    /// A node reports a member event.
    Member {
        /// The reporting node.
        host: HostId,
        /// Kind of the event.
        kind: MemberEventKind,
        /// Name of the member.
        name: String,
        /// The packet and the fault behind a failure.
        clue: Option<Box<Clue>>,
    },
    /// A node receives a user event or a query.
    Received {
        /// The receiving node.
        host: HostId,
        /// Kind and name of the event, and its payload.
        text: String,
    },
    /// A command has its reply.
    Reply {
        /// The node that ran the command.
        host: HostId,
        /// Command and reply.
        text: String,
    },
    /// A node asks to be stopped.
    Shutdown {
        /// The node.
        host: HostId,
        /// Reason for the request.
        reason: ShutdownReason,
    },
    /// A log line at or above the level that the scenario asks for.
    Log {
        /// The node that logged it.
        host: HostId,
        /// Level and text.
        text: String,
    },
}

/// Receives each entry with its time in nanoseconds.
pub type EntrySink<'a> = Box<dyn FnMut(u64, &Entry) + 'a>;

/// The timeline of a run.
#[derive(Clone, Debug)]
pub struct Timeline {
    entries: Vec<(u64, Entry)>,
    room: usize,
    left_out: usize,
}

impl Timeline {
    pub(crate) const fn new() -> Self {
        Self::with_room(ENTRIES_MAX)
    }

    /// Creates a timeline that keeps `room` entries and counts the others.
    pub(crate) const fn with_room(room: usize) -> Self {
        Self {
            entries: Vec::new(),
            room,
            left_out: 0,
        }
    }

    pub(crate) fn add(&mut self, at: u64, entry: Entry) {
        if self.has_room() {
            self.entries.push((at, entry));
        } else {
            self.leave_out();
        }
    }

    /// Returns `true` if another entry would be kept.
    pub(crate) const fn has_room(&self) -> bool {
        self.entries.len() < self.room
    }

    /// Counts an entry that is not kept.
    pub(crate) const fn leave_out(&mut self) {
        self.left_out += 1;
    }

    /// Returns the kept entries with their times in nanoseconds.
    pub fn entries(&self) -> &[(u64, Entry)] {
        &self.entries
    }

    /// Returns the number of entries that were not kept.
    pub(crate) const fn left_out(&self) -> usize {
        self.left_out
    }

    /// Returns the number of all entries, including those that were not kept.
    pub(crate) const fn count(&self) -> usize {
        self.entries.len() + self.left_out
    }

    /// Returns the first lines of the text, and a last one that counts the missing entries. `names`
    /// are those of the hosts.
    pub(crate) fn lines(&self, names: &[&str], clock: Clock) -> Vec<String> {
        let told: Vec<EntryGroup<'_>> = self.told().collect();
        let (shown, rest) = told.split_at(told.len().min(GROUPS_SHOWN));
        let left_out = rest.iter().map(EntryGroup::entries).sum::<usize>() + self.left_out;
        let from = rest
            .first()
            .map(|told| told.at)
            .or_else(|| self.entries.last().map(|(at, _)| *at));
        let more = from.filter(|_| left_out > 0).map(|from| {
            let from = clock.show(from);
            format!(
                "           … {left_out} more entries from {from} on; --format=json writes them all"
            )
        });
        let lines = shown.iter().flat_map(|group| group.lines(names, clock));
        lines.chain(more).collect()
    }

    /// Returns the entries grouped for display. Equal events at several nodes within 10 ms form one
    /// group.
    pub(crate) fn told(&self) -> impl Iterator<Item = EntryGroup<'_>> {
        self.entries
            .chunk_by(|(one, _), (other, _)| one / 10_000_000 == other / 10_000_000)
            .flat_map(moment)
    }
}

/// A group of entries.
pub(crate) struct EntryGroup<'a> {
    /// Time of the first entry within the same 10 ms.
    pub(crate) at: u64,
    /// Time of the last entry within the same 10 ms.
    pub(crate) until: u64,
    /// The nodes. Empty for a step.
    pub(crate) hosts: Vec<HostId>,
    pub(crate) what: What<'a>,
    /// One clue for each fault behind the failures.
    clues: Vec<&'a Clue>,
}

impl EntryGroup<'_> {
    /// Returns the line of the text report, and one for each clue.
    fn lines(&self, names: &[&str], clock: Clock) -> Vec<String> {
        let who = Vec::from_iter(self.hosts.iter().map(|host| names[host.index()]));
        let who = short(&who) + if who.is_empty() { "" } else { ": " };
        let what = match &self.what {
            What::Single(_, text) => text.clone(),
            What::Shared(None, texts) => few(texts),
            What::Shared(Some(kind), names) => format!("{} {}", short(names), word(*kind)),
        };
        let time = format!("{:>9}", clock.show(self.at));
        let margin = " ".repeat(time.len());
        let because =
            |clue: &&Clue| format!("{margin}    because at {} {clue}", clock.show(clue.at));
        let line = format!("{time}  {who}{what}");
        [line]
            .into_iter()
            .chain(self.clues.iter().map(because))
            .collect()
    }

    /// Returns the number of entries in the group.
    fn entries(&self) -> usize {
        match &self.what {
            What::Single(..) => 1,
            What::Shared(_, texts) => self.hosts.len() * texts.len(),
        }
    }
}

/// Content of a group.
pub(crate) enum What<'a> {
    /// One entry: its kind and its text.
    Single(&'static str, String),
    /// The same event for each of these members. Without a kind: user events and queries.
    Shared(Option<MemberEventKind>, Vec<&'a str>),
}

/// Groups the entries of one moment by event, then by the nodes that report it.
fn moment(moment: &[(u64, Entry)]) -> Vec<EntryGroup<'_>> {
    // The nodes that report each event. User events and queries have no kind.
    let mut reports: BTreeMap<(Option<MemberEventKind>, &str), Vec<HostId>> = BTreeMap::new();
    let mut order = Vec::new();
    let mut report = |kind, text, host| {
        let hosts = reports.entry((kind, text)).or_default();
        if hosts.is_empty() {
            order.push((kind, text));
        }
        hosts.push(host);
    };
    let (at, until) = (moment[0].0, moment[moment.len() - 1].0);
    let mut all = Vec::new();
    let mut clues: BTreeMap<(&str, HostId), &Clue> = BTreeMap::new();
    let group = |hosts, what| EntryGroup {
        at,
        until,
        hosts,
        what,
        clues: Vec::new(),
    };
    let mut tell = |hosts, what| all.push(group(hosts, what));
    for (_, entry) in moment {
        match entry {
            Entry::Step { text } => tell(Vec::new(), What::Single("step", text.clone())),
            Entry::Reply { host, text } => tell(vec![*host], What::Single("reply", text.clone())),
            Entry::Log { host, text } => tell(vec![*host], What::Single("log", text.clone())),
            Entry::Shutdown { host, reason } => {
                let text = format!("asks to be stopped ({})", why(*reason));
                tell(vec![*host], What::Single("shutdown", text));
            }
            Entry::Received { host, text } => report(None, text.as_str(), *host),
            Entry::Member {
                host,
                kind,
                name,
                clue,
            } => {
                report(Some(*kind), name.as_str(), *host);
                clues.extend(clue.as_deref().map(|clue| ((name.as_str(), *host), clue)));
            }
        }
    }
    // Keeps the order of the first reports, because a member that moves to another address fails
    // before it joins.
    order.sort_by_key(|(kind, _)| kind.is_some());
    let mut merged: Vec<(Option<MemberEventKind>, Vec<HostId>, Vec<&str>)> = Vec::new();
    for key @ (kind, text) in order {
        let mut who = reports.remove(&key).unwrap_or_default();
        who.sort();
        match merged
            .iter_mut()
            .find(|(other, hosts, _)| (*other, &hosts[..]) == (kind, &who[..]))
        {
            Some((_, _, texts)) => texts.push(text),
            None => merged.push((kind, who, vec![text])),
        }
    }
    for (kind, hosts, texts) in merged {
        let mut own: Vec<&Clue> = Vec::new();
        let failed = texts
            .iter()
            .filter(|_| kind == Some(MemberEventKind::Failed));
        let reports = failed.flat_map(|&name| hosts.iter().map(move |&host| (name, host)));
        for clue in reports.filter_map(|report| clues.get(&report)) {
            if own.iter().all(|known| known.fault != clue.fault) {
                own.push(clue);
            }
        }
        all.push(EntryGroup {
            clues: own,
            ..group(hosts, What::Shared(kind, texts))
        });
    }
    all
}
