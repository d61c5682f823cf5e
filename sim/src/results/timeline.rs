//! The timeline of a run: its steps, member events, user events, replies and log lines, in order.
//!
//! This is the unfolded form of `--timeline=full` and `sim replay`: only equal events within 10 ms share
//! a line. A large cluster produces millions of entries, so by default only the first ones are kept.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use villein_core::{MemberEventKind, Name, Time};

use crate::describe::words::{ExitReason, all_names, first_two, member_change, one_line, shutdown};
use crate::results::cause::FailureCause;
use crate::scenario::{HostId, Scenario};
use crate::units::{Clock, TimeExt};

/// Number of entries that are kept by default. A run with 1,000 nodes has a million.
const ENTRIES_MAX: usize = 20_000;
/// Maximum number of groups of entries in the text of `sim replay`.
const GROUPS_SHOWN: usize = 200;

/// The address of a member that does not always have the same one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The address.
    pub addr: SocketAddr,
    /// The member's name with its IP address, and its host if that has another name.
    pub label: String,
}

impl Place {
    pub(crate) fn new(scenario: &Scenario, name: &Name, addr: SocketAddr) -> Self {
        let label = match scenario.host_with(addr) {
            Some(host) if *name == Name::from(scenario.name(host)) => {
                format!("{name} ({})", addr.ip())
            }
            Some(host) => format!("{name} ({} on {})", addr.ip(), scenario.name(host)),
            None => format!("{name} ({addr})"),
        };
        Self { addr, label }
    }
}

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
        /// Its address, if that is of interest.
        place: Option<Box<Place>>,
        /// The packet and the fault behind a failure.
        cause: Option<Box<FailureCause>>,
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
    /// More about the preceding reply, which no expectation matches.
    Remark {
        /// The node that ran the command.
        host: HostId,
        /// The remark.
        text: String,
    },
    /// A node asks to be stopped.
    Shutdown {
        /// The node.
        host: HostId,
        /// Reason for the request.
        reason: ExitReason,
    },
    /// A log line at or above the level that the scenario asks for.
    Log {
        /// The node that logged it.
        host: HostId,
        /// Level and text.
        text: String,
    },
}

impl Entry {
    /// Returns `true` unless the scenario shows only other nodes. A process can run under the name
    /// of another host (`restart` with `as`). `guests` has the hosts of such processes, each with
    /// the host whose name it uses.
    pub(crate) fn is_shown(&self, scenario: &Scenario, guests: &BTreeMap<HostId, HostId>) -> bool {
        let is = |host: &HostId, one: &HostId| host == one || guests.get(host) == Some(one);
        scenario.selection.has_any(|one| match self {
            Self::Step { .. } => true,
            Self::Member {
                host, name, place, ..
            } => {
                let runs_there = place
                    .as_ref()
                    .is_some_and(|place| scenario.host_with(place.addr) == Some(one));
                is(host, &one) || scenario.name(one) == name || runs_there
            }
            Self::Received { host, .. }
            | Self::Reply { host, .. }
            | Self::Remark { host, .. }
            | Self::Shutdown { host, .. } => is(host, &one),
            Self::Log { host, text } => is(host, &one) || mentions(text, scenario.name(one)),
        })
    }
}

/// Returns `true` if a text has a name, and not only as a part of a longer one.
fn mentions(text: &str, name: &str) -> bool {
    let continues = |char: char| char.is_alphanumeric() || "-_".contains(char);
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(continues) && !text[at + name.len()..].starts_with(continues)
    })
}

/// Receives each entry with its time.
pub type EntrySink<'a> = Box<dyn FnMut(Time, &Entry) + 'a>;

/// The timeline of a run.
#[derive(Clone, Debug)]
pub struct Timeline {
    entries: Vec<(Time, Entry)>,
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

    pub(crate) fn add(&mut self, at: Time, entry: Entry) {
        if self.entries.len() < self.room {
            return self.entries.push((at, entry));
        }
        self.leave_out();
    }

    /// Forgets all entries.
    pub(crate) fn clear(&mut self) {
        *self = Self::with_room(self.room);
    }

    /// Returns `true` if another entry would be kept.
    pub(crate) const fn has_room(&self) -> bool {
        self.entries.len() < self.room
    }

    /// Counts an entry that is not kept.
    pub(crate) const fn leave_out(&mut self) {
        self.left_out += 1;
    }

    /// Returns the kept entries with their times.
    pub fn entries(&self) -> &[(Time, Entry)] {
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
        let groups = Vec::from_iter(self.groups());
        let (shown, rest) = groups.split_at(groups.len().min(GROUPS_SHOWN));
        let mut lines = Vec::from_iter(shown.iter().flat_map(|group| group.lines(names, clock)));
        let left_out = rest.iter().map(EntryGroup::entries).sum::<usize>() + self.left_out;
        let from = match rest.first() {
            Some(group) => Some(group.at),
            None => self.entries.last().map(|(at, _)| *at),
        };
        if left_out > 0
            && let Some(from) = from
        {
            let from = clock.show(from);
            lines.push(format!(
                "           … {left_out} more entries from {from} on; --format=json writes them all"
            ));
        }
        lines
    }

    /// Returns the entries grouped for display.
    pub(crate) fn groups(&self) -> impl Iterator<Item = EntryGroup<'_>> {
        groups(&self.entries)
    }
}

/// Groups entries. Equal events at several nodes within 10 ms form one group.
fn groups(entries: &[(Time, Entry)]) -> impl Iterator<Item = EntryGroup<'_>> {
    let hundredths = |at: &Time| at.whole_millis() / 10;
    let moments =
        entries.chunk_by(move |(one, _), (other, _)| hundredths(one) == hundredths(other));
    moments.flat_map(moment)
}

/// A group of entries.
pub(crate) struct EntryGroup<'a> {
    /// Time of the first entry within the same 10 ms.
    pub(crate) at: Time,
    /// Time of the last entry within the same 10 ms.
    pub(crate) until: Time,
    /// The nodes. Empty for a step.
    pub(crate) hosts: Vec<HostId>,
    pub(crate) what: What<'a>,
    /// One cause for each fault behind the failures.
    causes: Vec<&'a FailureCause>,
}

impl EntryGroup<'_> {
    /// Returns the line of the text report, and one for each cause.
    pub(crate) fn lines(&self, names: &[&str], clock: Clock) -> Vec<String> {
        let who = Vec::from_iter(self.hosts.iter().map(|host| names[host.index()]));
        let who = all_names(&who) + if who.is_empty() { "" } else { ": " };
        let what = match &self.what {
            What::Single(_, text) => text.clone(),
            What::Shared(None, texts) => first_two(texts),
            What::Shared(Some(kind), names) => {
                format!("{} {}", all_names(names), member_change(*kind))
            }
        };
        let time = format!("{:>9}", clock.show(self.at));
        let margin = " ".repeat(time.len());
        let because = |cause: &&FailureCause| {
            format!("{margin}    because at {} {cause}", clock.show(cause.at))
        };
        let line = format!("{time}  {who}{what}");
        [line]
            .into_iter()
            .chain(self.causes.iter().map(because))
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

/// Groups the entries of one moment by event, then by the nodes that report it. Each group has the
/// place of its first entry, so that a query precedes its reply.
fn moment(moment: &[(Time, Entry)]) -> Vec<EntryGroup<'_>> {
    let (at, _) = moment[0];
    let (until, _) = moment[moment.len() - 1];
    let group = |hosts, what| EntryGroup {
        at,
        until,
        hosts,
        what,
        causes: Vec::new(),
    };
    let mut all = BTreeMap::new();
    let mut reports = Reports::default();
    for (index, (_, entry)) in moment.iter().enumerate() {
        let mut single = |hosts, what| {
            all.insert(index, group(hosts, what));
        };
        match entry {
            Entry::Step { text } => single(Vec::new(), What::Single("step", text.clone())),
            Entry::Reply { host, text } | Entry::Remark { host, text } => {
                single(vec![*host], What::Single("reply", text.clone()))
            }
            Entry::Log { host, text } => single(vec![*host], What::Single("log", one_line(text))),
            Entry::Shutdown { host, reason } => {
                let text = format!("shuts down ({})", shutdown(*reason));
                single(vec![*host], What::Single("shutdown", text));
            }
            Entry::Received { host, text } => reports.add(index, None, text, *host),
            Entry::Member {
                host,
                kind,
                name,
                place,
                cause,
            } => {
                let name = place.as_ref().map_or(name, |place| &place.label);
                reports.add(index, Some(*kind), name, *host);
                if let Some(cause) = cause {
                    reports.causes.insert((name, *host), cause);
                }
            }
        }
    }
    for shared in reports.take_shared() {
        all.insert(
            shared.first,
            EntryGroup {
                causes: reports.causes_of(&shared),
                ..group(shared.hosts, What::Shared(shared.kind, shared.texts))
            },
        );
    }
    all.into_values().collect()
}

/// The events of one moment that several nodes may report. An event is a kind with the name of a
/// member, or the text of a user event or query without a kind.
#[derive(Default)]
struct Reports<'a> {
    /// The nodes that report each event.
    hosts: BTreeMap<(Option<MemberEventKind>, &'a str), Vec<HostId>>,
    /// The events in the order of their first reports, each with the index of that entry.
    order: Vec<(usize, Option<MemberEventKind>, &'a str)>,
    /// By the member and the reporting node.
    causes: BTreeMap<(&'a str, HostId), &'a FailureCause>,
}

/// Events of one kind that the same nodes report.
struct SharedEvents<'a> {
    /// The index of their first entry.
    first: usize,
    kind: Option<MemberEventKind>,
    hosts: Vec<HostId>,
    texts: Vec<&'a str>,
}

impl<'a> Reports<'a> {
    fn add(&mut self, index: usize, kind: Option<MemberEventKind>, text: &'a str, host: HostId) {
        let hosts = self.hosts.entry((kind, text)).or_default();
        if hosts.is_empty() {
            self.order.push((index, kind, text));
        }
        hosts.push(host);
    }

    /// Takes the events, grouped by their kind and the nodes that report them.
    fn take_shared(&mut self) -> Vec<SharedEvents<'a>> {
        let mut all: Vec<SharedEvents<'a>> = Vec::new();
        for (first, kind, text) in self.order.drain(..) {
            let mut hosts = self.hosts.remove(&(kind, text)).unwrap_or_default();
            hosts.sort();
            match all
                .iter_mut()
                .find(|it| it.kind == kind && it.hosts == hosts)
            {
                Some(shared) => shared.texts.push(text),
                None => all.push(SharedEvents {
                    first,
                    kind,
                    hosts,
                    texts: vec![text],
                }),
            }
        }
        all
    }

    /// Returns one cause for each fault behind these events, if they are failures.
    fn causes_of(&self, shared: &SharedEvents<'a>) -> Vec<&'a FailureCause> {
        let mut causes: Vec<&FailureCause> = Vec::new();
        if shared.kind != Some(MemberEventKind::Failed) {
            return causes;
        }
        for &name in &shared.texts {
            for &host in &shared.hosts {
                if let Some(&cause) = self.causes.get(&(name, host))
                    && causes.iter().all(|known| known.fault != cause.fault)
                {
                    causes.push(cause);
                }
            }
        }
        causes
    }
}
