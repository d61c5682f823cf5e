//! Joins the observations of several processes: one list of hosts, one clock, and the fate of each packet.
//!
//! Each recording has only its own agent's clock and its own names for its peers. A packet is found
//! again in its receiver's recording by the hash of its bytes. Such pairs show how far the clocks
//! are apart, and a packet without a pair was lost. Times are in Unix time.
//!
//! The *observations* of a process are what `replay/observations.rs` has
//! collected while replaying it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use villein_core::{Name, Time};

use crate::describe::words;
use crate::replay::observations::{Connection, Dial, Observation, PacketKind};
use crate::replay::{InputSpan, Replayed};
use crate::scenario::{HostId, Route};
use crate::units::{SECOND, TimeExt};

/// Longest time between the sending and the reading of a packet, if its receiver runs.
const TRAVEL_MAX: Duration = Duration::from_secs(5);
/// Time at both ends of a recording in which missing packets prove nothing.
pub(super) const MARGIN: Duration = SECOND;
/// Time after a pause in which a process still reads what has waited.
const BACKLOG: Duration = Duration::from_millis(50);
/// A clock before this time, in 2001, has probably never been set. It follows the others.
const CLOCK_SET: Time = Time::from_millis(1_000_000_000_000);

/// One recorded process with its host. Its times are corrected to the clock that all share.
pub(super) struct Witness<'a> {
    pub(super) replayed: &'a Replayed,
    pub(super) host: HostId,
    /// The time at which the process's own clock showed zero.
    origin: Time,
    /// The first and the last input.
    pub(super) span: Range<Time>,
    pub(super) pauses: Vec<Range<Time>>,
}

/// A datagram that a recorded agent has sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet {
    pub(super) at: Time,
    pub(super) bytes: usize,
    pub(super) kind: PacketKind,
    /// Time at which the ack of a ping was read.
    pub(super) answered: Option<Time>,
    pub(super) arrival: Arrival,
}

/// The result of a packet according to the recording of its receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    /// There is no recording of the receiver at that time.
    Unknown,
    Read,
    Unreadable,
    Lost,
}

/// Everything that the recordings show. All lists are sorted by time.
pub(super) struct Merged<'a> {
    /// The names of all members, unique and safe for a terminal.
    pub(super) names: Vec<String>,
    places: BTreeMap<Name, HostId>,
    pub(super) witnesses: Vec<Witness<'a>>,
    pub(super) span: Range<Time>,
    /// Nanoseconds by which the clocks of hosts were ahead.
    pub(super) skews: Vec<(HostId, i64)>,
    /// Links whose receiver has answered pings that its recording does not have. The two
    /// recordings are probably from different clusters.
    pub(super) mismatched: BTreeSet<Route>,
    pub(super) packets: BTreeMap<Route, Vec<Packet>>,
    /// The start and the result of each TCP connection.
    pub(super) dials: BTreeMap<Route, Vec<(Time, Dial)>>,
    /// The times at which packets were read. Those that waited for a paused receiver are left out.
    pub(super) heard: BTreeMap<Route, Vec<Time>>,
    /// All other observations, each with its time and the host that recorded it.
    pub(super) observations: Vec<(Time, HostId, &'a Observation)>,
}

impl<'a> Merged<'a> {
    /// Returns `None` if no process has an input.
    pub(super) fn new(processes: &'a [Replayed]) -> Option<Self> {
        // The same recording may be named twice.
        let mut seen = BTreeSet::new();
        let is_new = |process: &&'a Replayed| {
            process.span.is_some() && seen.insert((&process.name, process.started, process.span))
        };
        let mut processes: Vec<&Replayed> = processes.iter().filter(is_new).collect();
        processes.sort_by_key(|process| (process.started, process.span));
        let skews = skews(&processes);
        let Hosts {
            names,
            places,
            of_processes,
        } = hosts(&processes);
        let mut witnesses = Vec::new();
        for ((process, host), &skew) in processes.iter().zip(of_processes).zip(&skews) {
            witnesses.push(Witness::new(process, host, skew));
        }
        let spans = witnesses.iter().map(|witness| &witness.span);
        let mut merged = Self {
            names,
            places,
            span: spans.clone().map(|span| span.start).min()?..spans.map(|span| span.end).max()?,
            skews: witnesses
                .iter()
                .map(|witness| witness.host)
                .zip(skews)
                .collect(),
            witnesses,
            mismatched: BTreeSet::new(),
            packets: BTreeMap::new(),
            dials: BTreeMap::new(),
            heard: BTreeMap::new(),
            observations: Vec::new(),
        };
        merged.collect();
        Some(merged)
    }

    pub(super) fn name(&self, host: HostId) -> &str {
        &self.names[host.index()]
    }

    /// Returns the names of hosts. Long lists are shortened.
    pub(super) fn list(&self, hosts: &[HostId]) -> String {
        words::name_list(&Vec::from_iter(hosts.iter().map(|&host| self.name(host))))
    }

    pub(super) fn host(&self, name: &Name) -> Option<HostId> {
        self.places.get(name).copied()
    }

    pub(super) fn hosts(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.names.len() as u32).map(HostId)
    }

    /// Returns the processes of a host.
    pub(super) fn processes(&self, host: HostId) -> impl Iterator<Item = &Witness<'a>> + Clone {
        self.witnesses
            .iter()
            .filter(move |witness| witness.host == host)
    }

    /// Returns the hosts with a recording within `window`.
    pub(super) fn recorded(&self, window: &Range<Time>) -> Vec<HostId> {
        let overlaps = |witness: &Witness<'_>| {
            witness.span.start <= window.end && window.start <= witness.span.end
        };
        self.hosts()
            .filter(|&host| self.processes(host).any(overlaps))
            .collect()
    }

    /// Returns the host of a peer. The address tells two agents of one name apart.
    fn peer(&self, name: &Name, addr: &SocketAddr) -> Option<HostId> {
        let is_it = |witness: &&Witness<'_>| {
            let config = witness.replayed.node.config();
            config.advertise.socket_addr() == *addr
                && (name.as_bytes().is_empty() || *name == config.name)
        };
        let witness = self.witnesses.iter().rfind(is_it);
        witness
            .map(|witness| witness.host)
            .or_else(|| self.host(name))
    }

    /// Returns the packets on a link.
    pub(super) fn packets_on(&self, link: Route) -> &[Packet] {
        self.packets.get(&link).map_or(&[], Vec::as_slice)
    }

    /// Returns the connections that were opened on a link.
    pub(super) fn dials_on(&self, link: Route) -> &[(Time, Dial)] {
        self.dials.get(&link).map_or(&[], Vec::as_slice)
    }

    /// Returns the times at which the receiver of a link read a packet without a wait.
    pub(super) fn heard_on(&self, link: Route) -> &[Time] {
        self.heard.get(&link).map_or(&[], Vec::as_slice)
    }

    /// Fills the lists from the observations of all processes.
    fn collect(&mut self) {
        // For each witness, the host of each of its peers.
        let mut peers: Vec<Vec<Option<HostId>>> = Vec::new();
        for witness in &self.witnesses {
            let known = witness.replayed.observations.peers.iter();
            peers.push(known.map(|(name, addr)| self.peer(name, addr)).collect());
        }
        let reads = Reads::new(&self.witnesses, &peers);
        self.collect_observations(&peers);
        self.collect_packets(&peers, &reads);
        self.drop_contradicted_arrivals();
        self.observations.sort_by_key(|&(at, ..)| at);
        // Processes of one host can overlap if its clock was set back.
        for packets in self.packets.values_mut() {
            packets.sort_by_key(|packet| packet.at);
        }
        for dials in self.dials.values_mut() {
            dials.sort_by_key(|&(at, _)| at);
        }
        for times in self.heard.values_mut() {
            times.sort_unstable();
        }
    }

    /// Collects what needs no comparison between recordings.
    fn collect_observations(&mut self, peers: &[Vec<Option<HostId>>]) {
        for (witness, peers) in self.witnesses.iter().zip(peers) {
            let host = witness.host;
            let observations = &witness.replayed.observations;
            for read in &observations.read {
                let at = witness.time(read.at);
                if let Some(from) = peers[read.from]
                    && witness.pause_at(at).is_none()
                {
                    self.heard
                        .entry(Route::new(from, host))
                        .or_default()
                        .push(at);
                }
            }
            for &Connection { at, to, dial } in &observations.dials {
                if let Some(to) = peers[to] {
                    let dials = self.dials.entry(Route::new(host, to)).or_default();
                    dials.push((witness.time(at), dial));
                }
            }
            for (at, observation) in &observations.rest {
                self.observations
                    .push((witness.time(*at), host, observation));
            }
        }
    }

    /// Collects the sent packets, and looks for each in the recording of its receiver.
    fn collect_packets(&mut self, peers: &[Vec<Option<HostId>>], reads: &Reads) {
        for (witness, peers) in self.witnesses.iter().zip(peers) {
            for sent in &witness.replayed.observations.sent {
                let Some(to) = peers[sent.to].filter(|&to| to != witness.host) else {
                    continue;
                };
                let at = witness.time(sent.at);
                let is_covered = |process: &&Witness<'_>| {
                    process.span.start + MARGIN <= at && at + MARGIN <= process.span.end
                };
                let arrival = match self.processes(to).find(is_covered) {
                    Some(receiver) => reads.arrival(witness.host, receiver, at, sent.hash),
                    None => Arrival::Unknown,
                };
                // The ack may have come after the end of the recording.
                let is_open = sent.kind == PacketKind::Ping
                    && sent.answered.is_none()
                    && at + MARGIN > witness.span.end;
                let packet = Packet {
                    at,
                    bytes: sent.bytes,
                    kind: if is_open {
                        PacketKind::Other
                    } else {
                        sent.kind
                    },
                    answered: sent.answered.map(|at| witness.time(at)),
                    arrival,
                };
                let link = Route::new(witness.host, to);
                self.packets.entry(link).or_default().push(packet);
            }
        }
    }

    /// A ping that was answered has arrived, whatever the receiver's recording says. If that lacks
    /// most of the answered pings of a link, it is not trusted for any packet on it.
    fn drop_contradicted_arrivals(&mut self) {
        for (&link, packets) in &mut self.packets {
            let mut recorded = 0;
            let mut missing = 0;
            for ping in packets.iter().filter(|packet| packet.answered.is_some()) {
                match ping.arrival {
                    Arrival::Read => recorded += 1,
                    Arrival::Lost | Arrival::Unreadable => missing += 1,
                    Arrival::Unknown => {}
                }
            }
            let is_mismatched = missing > recorded;
            if is_mismatched {
                self.mismatched.insert(link);
            }
            for packet in packets {
                if is_mismatched || packet.answered.is_some() && packet.arrival == Arrival::Lost {
                    packet.arrival = Arrival::Unknown;
                }
            }
        }
    }
}

/// The packets that all processes have read and sent. The lists are sorted, so that a binary search
/// finds the entries that match in the first two fields and lie in a range of time.
#[derive(Default)]
struct Reads {
    /// The receiver, the hash and the time.
    decoded: Vec<(HostId, u64, Time)>,
    /// The receiver, the sender and the time.
    undecoded: Vec<(HostId, HostId, Time)>,
    /// The hashes of all packets that were sent.
    sent: Vec<u64>,
}

impl Reads {
    fn new(witnesses: &[Witness<'_>], peers: &[Vec<Option<HostId>>]) -> Self {
        let mut reads = Self::default();
        for (witness, peers) in witnesses.iter().zip(peers) {
            let observations = &witness.replayed.observations;
            for read in &observations.read {
                let at = witness.time(read.at);
                if let Some(hash) = read.hash {
                    reads.decoded.push((witness.host, hash, at));
                } else if let Some(from) = peers[read.from] {
                    reads.undecoded.push((witness.host, from, at));
                }
            }
            reads
                .sent
                .extend(observations.sent.iter().map(|sent| sent.hash));
        }
        reads.decoded.sort_unstable();
        reads.undecoded.sort_unstable();
        reads.sent.sort_unstable();
        reads
    }

    /// Returns what became of a packet that was sent `at` this time.
    fn arrival(&self, from: HostId, receiver: &Witness<'_>, at: Time, hash: u64) -> Arrival {
        fn has<T: Ord + Copy>(sorted: &[T], range: Range<T>) -> bool {
            let next = sorted.get(sorted.partition_point(|item| *item < range.start));
            next.is_some_and(|item| *item < range.end)
        }
        let to = receiver.host;
        let first = at.earlier_by(MARGIN);
        let last = receiver.pause_at(at).map_or(at, |pause| pause.end) + TRAVEL_MAX;
        // If these bytes were sent only once, any read of them is this packet, whatever its time.
        // The clocks may have drifted.
        let is_unique = self
            .sent
            .get(self.sent.partition_point(|&other| other < hash) + 1)
            != Some(&hash);
        let times = if is_unique {
            Time::ZERO..Time::MAX
        } else {
            first..last
        };
        if has(
            &self.decoded,
            (to, hash, times.start)..(to, hash, times.end),
        ) {
            Arrival::Read
        } else if has(&self.undecoded, (to, from, first)..(to, from, last)) {
            Arrival::Unreadable
        } else {
            Arrival::Lost
        }
    }
}

impl<'a> Witness<'a> {
    /// `skew` is the number of nanoseconds by which the process's clock was ahead.
    fn new(process: &'a Replayed, host: HostId, skew: i64) -> Self {
        let origin = Time::from_nanos(process.started.as_nanos().saturating_add_signed(-skew));
        let on_common_clock = |pause: &Range<Time>| {
            origin + pause.start.since_start()..origin + pause.end.since_start()
        };
        Self {
            replayed: process,
            host,
            origin,
            span: span(process, origin),
            pauses: process
                .observations
                .pauses
                .iter()
                .map(on_common_clock)
                .collect(),
        }
    }

    /// Converts a time of the process's own clock.
    fn time(&self, at: Time) -> Time {
        self.origin + at.since_start()
    }

    /// Returns the pause in which a time lies, or whose backlog is read then.
    pub(super) fn pause_at(&self, at: Time) -> Option<&Range<Time>> {
        let place = self
            .pauses
            .partition_point(|pause| pause.end + BACKLOG < at);
        self.pauses.get(place).filter(|pause| pause.start < at)
    }
}

/// Returns the items of a sorted list whose time is in a range.
pub(super) fn within<'t, T>(
    items: &'t [T],
    range: &Range<Time>,
    time: impl Fn(&T) -> Time,
) -> &'t [T] {
    let later = &items[items.partition_point(|item| time(item) < range.start)..];
    &later[..later.partition_point(|item| time(item) < range.end)]
}

/// Returns the middle value. Returns `None` if there is none.
pub(super) fn median<T: Ord + Copy>(mut values: Vec<T>) -> Option<T> {
    values.sort_unstable();
    values.get(values.len() / 2).copied()
}

/// Returns the Unix times of the first and the last input of a process whose clock showed zero at `origin`.
fn span(process: &Replayed, origin: Time) -> Range<Time> {
    let InputSpan { first, last } = process.span.unwrap_or_default();
    origin + first.since_start()..origin + last.since_start()
}

/// The hosts of an incident.
struct Hosts {
    /// The name of each host.
    names: Vec<String>,
    /// The host of each member.
    places: BTreeMap<Name, HostId>,
    /// The host of each process.
    of_processes: Vec<HostId>,
}

/// Numbers the hosts. An agent that runs beside another one of its name is a host of its own.
fn hosts(processes: &[&Replayed]) -> Hosts {
    let own = processes.iter().map(|process| &process.node.config().name);
    let others = processes
        .iter()
        .flat_map(|process| &process.observations.peers)
        .map(|(name, _)| name);
    let all = own.chain(others).filter(|name| !name.as_bytes().is_empty());
    let mut names: Vec<String> = Vec::new();
    let mut taken = BTreeSet::from(["*".to_owned()]);
    let mut add = |name: String| {
        let mut name = words::printable(&name);
        while !taken.insert(name.clone()) {
            name.push('_');
        }
        names.push(name);
        HostId(names.len() as u32 - 1)
    };
    let sorted = BTreeSet::from_iter(all).into_iter();
    let places = BTreeMap::from_iter(sorted.map(|name| (name.clone(), add(name.to_string()))));
    let mut doubles = BTreeMap::new();
    let host = |(place, process): (usize, &&Replayed)| {
        let name = &process.node.config().name;
        let addr = process.node.config().advertise;
        let is_rival = |earlier: &&Replayed| {
            let config = earlier.node.config();
            let is_beside =
                span(earlier, earlier.started).end > span(process, process.started).start;
            config.name == *name
                && config.advertise.socket_addr() != addr.socket_addr()
                && is_beside
        };
        if processes[..place].iter().any(is_rival) {
            *doubles
                .entry((name.clone(), addr))
                .or_insert_with(|| add(format!("{name}@{addr}")))
        } else {
            places[name]
        }
    };
    let of_processes = processes.iter().enumerate().map(host).collect();
    Hosts {
        names,
        places,
        of_processes,
    }
}

/// Returns the nanoseconds by which the clock of each process is ahead of the median one. Pings and acks
/// seem to take longer towards a clock that is ahead, and shorter from it.
fn skews(processes: &[&Replayed]) -> Vec<i64> {
    // Signed nanoseconds, because a packet can seem to arrive before it was sent.
    let time = |process: &Replayed, at: Time| {
        (process.started + at.since_start())
            .as_nanos()
            .cast_signed()
    };
    let mut senders = BTreeMap::new();
    for (place, process) in processes.iter().enumerate() {
        for sent in process
            .observations
            .sent
            .iter()
            .filter(|sent| sent.kind != PacketKind::Other)
        {
            // Equal bytes that were sent twice show nothing.
            let sender = senders.entry(sent.hash).and_modify(|sender| *sender = None);
            sender.or_insert_with(|| Some((place, time(process, sent.at))));
        }
    }
    let mut travels: BTreeMap<(usize, usize), Vec<i64>> = BTreeMap::new();
    for (place, process) in processes.iter().enumerate() {
        for read in &process.observations.read {
            if let Some(&Some((sender, at))) = read.hash.and_then(|hash| senders.get(&hash)) {
                travels
                    .entry((sender, place))
                    .or_default()
                    .push(time(process, read.at).saturating_sub(at));
            }
        }
    }
    // The fastest packet has waited least.
    let travel = |from, to| travels.get(&(from, to))?.iter().copied().min();
    let mut skews: Vec<Option<i64>> = vec![None; processes.len()];
    while let Some(first) = skews.iter().position(Option::is_none) {
        // The processes that have exchanged packets with the first one, directly or through others.
        let mut group = vec![(first, 0_i64)];
        skews[first] = Some(0);
        let mut next = 0;
        while let Some(&(known, skew)) = group.get(next) {
            for (other, its) in skews
                .iter_mut()
                .enumerate()
                .filter(|(_, its)| its.is_none())
            {
                if let Some(there) = travel(known, other)
                    && let Some(back) = travel(other, known)
                {
                    let found = skew.saturating_add(there.saturating_sub(back) / 2);
                    *its = Some(found);
                    group.push((other, found));
                }
            }
            next += 1;
        }
        let skews_from = |start| {
            Vec::from_iter(
                group
                    .iter()
                    .filter(|&&(process, _)| processes[process].started >= start)
                    .map(|&(_, skew)| skew),
            )
        };
        let usual = median(skews_from(CLOCK_SET))
            .or_else(|| median(skews_from(Time::ZERO)))
            .unwrap_or(0);
        for (process, skew) in group {
            skews[process] = Some(skew.saturating_sub(usual));
        }
    }
    skews.into_iter().flatten().collect()
}
