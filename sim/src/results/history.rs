//! Data for the report page: each node's view of the members over time, health scores, traffic, and
//! the spread of events.
//!
//! The world has a history only if a report is requested. Collecting it draws no random numbers and
//! does not affect the run. The caller owns the history, so that it survives a panic of the core.
//!
//! The tuples in [`History`] are the rows that `villein-page` takes as they are. Each begins with a
//! time in milliseconds and the node that it is about. A *place* is the index of a host, and so of
//! its row and column on the page.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::diagnosis::SwimState;
use villein_core::{LamportTime, MemberView, Name, QueryId, Status, Time};
pub use villein_page::NODES_MAX;
use villein_page::{Belief, CHANGES_MAX, Change, Process, Traffic};

use crate::results::cause::FailureCause;
use crate::results::story::Story;
use crate::results::timeline::{Entry, Timeline};
use crate::scenario::{HostId, Scenario};
use crate::units::TimeExt;

const ENTRIES_MAX: usize = 200_000;
const HEALTH_MAX: usize = 500_000;
/// Maximum number of causes. Each takes 60 bytes on the page.
const CAUSES_MAX: usize = 20_000;
const SPREADS_MAX: usize = 1_000;
const HEARD_MAX: usize = 500_000;
/// Maximum number of traffic intervals on a page.
const INTERVALS_MAX: u64 = 600;
/// Time between two scans of a node in a large cluster. Events are recorded in addition.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);

/// One node's entry for a member, as far as the page shows it. The default is that of no entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct MemberState {
    pub(crate) belief: Belief,
    pub(crate) incarnation: u32,
}

impl MemberState {
    pub(crate) fn of(member: Option<&MemberView>) -> Self {
        member.map_or_else(Self::default, |member| Self {
            belief: belief(member),
            incarnation: member.incarnation.0,
        })
    }
}

/// Returns a member's status as the page shows it.
fn belief(member: &MemberView) -> Belief {
    match (member.info.status, member.state) {
        (Status::Alive | Status::Leaving, Some(SwimState::Suspect)) => Belief::Suspect,
        (Status::Alive, _) => Belief::Alive,
        (Status::Leaving, _) => Belief::Leaving,
        (Status::Left, _) => Belief::Left,
        (Status::Failed, _) => Belief::Failed,
        (Status::None, _) => Belief::Unknown,
    }
}

/// The last recorded state of one node.
#[derive(Clone, Debug)]
struct Watched {
    process: Process,
    beliefs: Vec<MemberState>,
    health: u8,
    /// The earliest time of the next scan of its member list.
    next: Time,
}

/// How one user event or query has spread: its text, and for each node that it has reached the time
/// of the first delivery in milliseconds.
pub(crate) type Spread = (String, Vec<(u64, HostId)>);

/// Identifies a user event or a query, together with its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SpreadId {
    Event(LamportTime),
    Query(LamportTime, QueryId),
}

/// Why a node has suspected a member or reported it as failed.
#[derive(Debug)]
pub(crate) struct Explanation {
    pub(crate) at_ms: u64,
    pub(crate) node: HostId,
    pub(crate) member: HostId,
    pub(crate) cause: FailureCause,
}

/// Numbers of records dropped because a limit was reached.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LeftOut {
    pub(crate) changes: u64,
    pub(crate) health: u64,
    pub(crate) heard: u64,
    pub(crate) causes: u64,
}

/// The history of a run. It stores times as the page has them, in milliseconds of the scenario's
/// own time.
#[derive(Debug)]
pub struct History {
    /// The host of each member name.
    places: BTreeMap<Name, HostId>,
    watched: Vec<Watched>,
    /// Changes of a node's process, or of its view of one member.
    pub(crate) changes: Vec<(u64, HostId, Change)>,
    /// Changes of the local health scores.
    pub(crate) health: Vec<(u64, HostId, u8)>,
    /// Names of the processes on a host, from the first one that does not have the host's name.
    pub(crate) aliases: Vec<(u64, HostId, String)>,
    pub(crate) causes: Vec<Explanation>,
    pub(crate) traffic: Traffic,
    pub(crate) spreads: Vec<Spread>,
    /// The index in `spreads` of each user event or query, by its identity and its text.
    spread_of: BTreeMap<(SpreadId, String), usize>,
    /// The index in `spreads` and the node of each delivery.
    heard: BTreeSet<(usize, HostId)>,
    pub(crate) timeline: Timeline,
    /// Empty for recordings.
    pub(crate) story: Story,
    /// Time of the last record.
    pub(crate) end: u64,
    pub(crate) left_out: LeftOut,
    has_begun: bool,
}

impl History {
    /// Creates an empty history. Returns `None` if the cluster is larger than [`NODES_MAX`].
    pub fn new(scenario: &Scenario) -> Option<Self> {
        Self::of(scenario.places(), scenario.until)
    }

    /// Like [`Self::new`], for these hosts and a run that lasts until `end`.
    pub(crate) fn of(places: BTreeMap<Name, HostId>, end: Time) -> Option<Self> {
        if places.len() > NODES_MAX {
            return None;
        }
        Some(Self::empty(places, interval(end.whole_millis())))
    }

    fn empty(places: BTreeMap<Name, HostId>, interval: u64) -> Self {
        Self {
            watched: vec![Watched::new(places.len()); places.len()],
            places,
            changes: Vec::new(),
            health: Vec::new(),
            aliases: Vec::new(),
            causes: Vec::new(),
            traffic: Traffic {
                interval,
                ..Traffic::default()
            },
            spreads: Vec::new(),
            spread_of: BTreeMap::new(),
            heard: BTreeSet::new(),
            timeline: Timeline::with_room(ENTRIES_MAX),
            story: Story::default(),
            end: 0,
            left_out: LeftOut::default(),
            has_begun: false,
        }
    }

    /// Starts the history together with the scenario's own time. Discards earlier records.
    pub(crate) fn begin(&mut self) {
        *self = Self::empty(std::mem::take(&mut self.places), self.traffic.interval);
        self.has_begun = true;
    }

    /// Returns `true` if a node of a large cluster is due for a check. Always `false` while the
    /// cluster forms.
    pub(crate) fn is_due(&self, now: Time, host: HostId) -> bool {
        self.has_begun && now >= self.watched[host.index()].next
    }

    /// Records a node's complete member list, which is sorted by name.
    pub(crate) fn view(&mut self, now: Time, host: HostId, members: &[MemberView], health: u8) {
        let mut beliefs = vec![MemberState::default(); self.watched.len()];
        // `places` is sorted by name, too, so one pass is enough.
        let mut members = members.iter().peekable();
        for (name, &place) in &self.places {
            while members.next_if(|member| member.info.name < *name).is_some() {}
            if let Some(member) = members.next_if(|member| member.info.name == *name) {
                beliefs[place.index()] = MemberState::of(Some(member));
            }
        }
        for (place, belief) in (0..).zip(beliefs) {
            self.set_view(now, host, place, belief);
        }
        self.watched[host.index()].next = now + SCAN_INTERVAL;
        self.health(now, host, health);
    }

    /// Records a node's health score.
    pub(crate) fn health(&mut self, now: Time, host: HostId, health: u8) {
        if std::mem::replace(&mut self.watched[host.index()].health, health) != health {
            if self.health.len() < HEALTH_MAX {
                self.health.push((now.whole_millis(), host, health));
            } else {
                self.left_out.health += 1;
            }
        }
        self.end = self.end.max(now.whole_millis());
    }

    /// Records a node's entry for one member after an event about it.
    pub(crate) fn member(
        &mut self,
        now: Time,
        host: HostId,
        name: &Name,
        member: Option<&MemberView>,
    ) {
        if let Some(&HostId(place)) = self.places.get(name) {
            self.set_view(now, host, place, MemberState::of(member));
        }
    }

    /// Records a node's view of one member.
    pub(crate) fn set_view(&mut self, now: Time, host: HostId, of: u32, state: MemberState) {
        let last = &mut self.watched[host.index()].beliefs[of as usize];
        if std::mem::replace(last, state) != state {
            let change = Change::Belief {
                of,
                belief: state.belief,
                incarnation: state.incarnation,
            };
            self.change(now, host, change);
        }
    }

    /// Records the state of a node's process. Discards the node's views if the process has ended.
    pub(crate) fn process(&mut self, now: Time, host: HostId, name: &Name, process: Process) {
        let count = self.watched.len();
        let watched = &mut self.watched[host.index()];
        if watched.process == process {
            return;
        }
        let starts = watched.process == Process::Down;
        if matches!(process, Process::Down | Process::Unseen) {
            *watched = Watched::new(count);
        }
        watched.process = process;
        self.change(now, host, Change::Process(process));
        let had_alias = || self.aliases.iter().any(|(_, other, _)| *other == host);
        if starts && (self.places.get(name) != Some(&host) || had_alias()) {
            self.aliases
                .push((now.whole_millis(), host, name.to_string()));
        }
    }

    fn change(&mut self, now: Time, host: HostId, change: Change) {
        if self.changes.len() < CHANGES_MAX {
            self.changes.push((now.whole_millis(), host, change));
        } else {
            self.left_out.changes += 1;
        }
    }

    /// Counts a packet of this many bytes.
    pub(crate) fn packet_sent(&mut self, now: Time, bytes: usize) {
        self.sent(now, 1, bytes, 0);
    }

    /// Counts bytes that were written to a stream.
    pub(crate) fn stream_written(&mut self, now: Time, bytes: usize) {
        self.sent(now, 0, 0, bytes);
    }

    /// Adds to all three series of the traffic, so that they have the same length.
    fn sent(&mut self, now: Time, packets: usize, bytes: usize, stream_bytes: usize) {
        // A cluster that does not form in time runs on beyond the end of the scenario.
        let Ok(place @ ..10_000) = usize::try_from(now.whole_millis() / self.traffic.interval)
        else {
            return;
        };
        let add = |counts: &mut Vec<u64>, more| {
            counts.resize(counts.len().max(place + 1), 0);
            counts[place] += more as u64;
        };
        add(&mut self.traffic.packets, packets);
        add(&mut self.traffic.bytes, bytes);
        add(&mut self.traffic.stream_bytes, stream_bytes);
    }

    /// Records that a node received a user event or a query. The timeline shows it as `text`.
    pub(crate) fn hear(&mut self, now: Time, host: HostId, id: SpreadId, text: &str) {
        let key = (id, text.to_owned());
        let known = self.spread_of.get(&key).copied();
        // A restarted node can receive an event again, which does not spread it any further.
        if known.is_some_and(|place| self.heard.contains(&(place, host))) {
            return;
        }
        if self.heard.len() == HEARD_MAX || known.is_none() && self.spreads.len() == SPREADS_MAX {
            self.left_out.heard += 1;
            return;
        }
        let place = known.unwrap_or_else(|| {
            self.spreads.push((text.to_owned(), Vec::new()));
            self.spread_of.insert(key, self.spreads.len() - 1);
            self.spreads.len() - 1
        });
        self.heard.insert((place, host));
        self.spreads[place].1.push((now.whole_millis(), host));
    }

    /// Records why a node suspects or reports a member.
    pub(crate) fn explain(&mut self, now: Time, host: HostId, member: &Name, cause: FailureCause) {
        match self.places.get(member) {
            Some(&of) if self.causes.len() < CAUSES_MAX => {
                self.causes.push(Explanation {
                    at_ms: now.whole_millis(),
                    node: host,
                    member: of,
                    cause,
                });
            }
            Some(_) => self.left_out.causes += 1,
            None => {}
        }
    }

    /// Adds a timeline entry.
    pub(crate) fn record(&mut self, now: Time, mut entry: Entry) {
        if let Entry::Member {
            host, name, cause, ..
        } = &mut entry
            && let Some(cause) = cause.take()
        {
            self.explain(now, *host, &Name::from(name.as_str()), *cause);
        }
        self.timeline.add(now, entry);
        self.end = self.end.max(now.whole_millis());
    }

    /// Extends the history to a time.
    pub fn reach(&mut self, now: Time) {
        self.end = self.end.max(now.whole_millis());
    }
}

impl Watched {
    fn new(count: usize) -> Self {
        Self {
            process: Process::Down,
            beliefs: vec![MemberState::default(); count],
            health: 0,
            next: Time::ZERO,
        }
    }
}

/// Returns the shortest round interval that divides `until` milliseconds into at most
/// [`INTERVALS_MAX`] parts.
fn interval(until: u64) -> u64 {
    let least = until.div_ceil(INTERVALS_MAX);
    let round = (2..).flat_map(|power| [1, 2, 5].map(|digit| digit * 10_u64.pow(power)));
    round
        .take_while(|&interval| interval <= 5_000_000_000)
        .find(|&interval| interval >= least)
        .unwrap_or(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(belief: Belief, incarnation: u32) -> MemberState {
        MemberState {
            belief,
            incarnation,
        }
    }

    fn history() -> History {
        let text = "[run]\nuntil = \"9s\"\n[cluster]\nnodes = [\"a\", \"b\"]\n";
        History::new(&Scenario::parse("test.toml", text).expect("a scenario"))
            .expect("two nodes are few")
    }

    #[test]
    fn only_changes_are_kept_and_a_process_that_ends_forgets() {
        let mut history = history();
        let name = Name::from("a");
        history.process(Time::ZERO, HostId(0), &name, Process::Up);
        history.process(Time::from_nanos(1), HostId(0), &name, Process::Up);
        for belief in [Belief::Alive, Belief::Alive, Belief::Failed] {
            history.set_view(Time::from_millis(2), HostId(0), 1, state(belief, 7));
        }
        history.process(Time::from_millis(3), HostId(0), &name, Process::Down);
        history.process(Time::from_millis(4), HostId(0), &name, Process::Up);
        history.set_view(Time::from_millis(4), HostId(0), 1, state(Belief::Failed, 7));
        let belief = |belief| Change::Belief {
            of: 1,
            belief,
            incarnation: 7,
        };
        let changes: Vec<(u64, Change)> = history
            .changes
            .iter()
            .map(|&(at, _, change)| (at, change))
            .collect();
        assert_eq!(
            changes,
            [
                (0, Change::Process(Process::Up)),
                (2, belief(Belief::Alive)),
                (2, belief(Belief::Failed)),
                (3, Change::Process(Process::Down)),
                (4, Change::Process(Process::Up)),
                (4, belief(Belief::Failed)),
            ]
        );
    }

    #[test]
    fn a_change_beyond_the_bound_is_counted() {
        let mut history = history();
        for number in 0..=CHANGES_MAX as u32 {
            history.set_view(
                Time::from_nanos(5),
                HostId(0),
                1,
                state(Belief::Alive, number + 1),
            );
        }
        assert_eq!(
            (history.changes.len(), history.left_out.changes),
            (CHANGES_MAX, 1)
        );
    }

    #[test]
    fn intervals_are_round_and_not_too_many() {
        for (until, want) in [
            (0, 100),
            (60_000, 100),
            (60_001, 200),
            (200_000, 500),
            (7_200_000, 20_000),
        ] {
            assert_eq!(interval(until), want, "{until}");
        }
    }
}
