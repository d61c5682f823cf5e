//! The clock of the random cluster, and the network between its hosts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use villein_core::{
    Command, Config, Output, Report, RequestId, Stimulus, StreamAction, StreamError, StreamEvent,
    StreamId, Time,
};

use super::host::Host;
use super::{ACTIVITIES, NODES, addr};

/// Maximum number of packets in flight. Beyond it the oldest is dropped.
const QUEUED_MAX: usize = 256;
/// More timers or deliveries in one step mean that the nodes never come to rest.
const INPUTS_MAX: usize = 100_000;

/// What is on its way to a node.
pub(super) enum Arrival {
    Datagram(SocketAddr, Box<[u8]>),
    Bytes(StreamId, Box<[u8]>),
    Stream(StreamId, StreamEvent<'static>),
}

pub(super) struct World {
    pub(super) hosts: Vec<Host>,
    pub(super) now: Time,
    pub(super) arrivals: VecDeque<(usize, Arrival)>,
    /// The other end of each stream.
    ends: BTreeMap<(usize, StreamId), (usize, StreamId)>,
    /// The last number that was used for a stream, a request or a seed.
    serial: u64,
}

impl World {
    pub(super) fn new(settings: Vec<Config>) -> Self {
        let hosts = (0..)
            .zip(settings)
            .map(|(seed, config)| Host::new(config, seed));
        let mut world = Self {
            hosts: hosts.collect(),
            now: Time::ZERO,
            arrivals: VecDeque::new(),
            ends: BTreeMap::new(),
            serial: NODES as u64,
        };
        (0..NODES).for_each(|number| world.give(number, Stimulus::Tick));
        world
    }

    const fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns the id for an accepted stream.
    pub(super) const fn new_stream(&mut self) -> StreamId {
        StreamId(self.next_serial() * 2 + 1)
    }

    pub(super) fn give(&mut self, number: usize, stimulus: Stimulus<'_>) {
        let outputs = self.hosts[number].handle(self.now, &stimulus);
        self.transmit(number, outputs);
    }

    pub(super) fn command(&mut self, number: usize, command: Command) {
        let id = RequestId(self.next_serial());
        self.give(number, Stimulus::Command { id, command });
    }

    pub(super) fn report(&mut self, number: usize, report: Report) {
        self.give(number, Stimulus::Report(report));
    }

    pub(super) fn restart(&mut self, number: usize) {
        self.ends
            .retain(|near, far| near.0 != number && far.0 != number);
        self.arrivals
            .retain(|(to, arrival)| *to != number || matches!(arrival, Arrival::Datagram(..)));
        let seed = self.next_serial();
        self.hosts[number].restart(self.now, seed);
        self.give(number, Stimulus::Tick);
    }

    /// Advances the time without delivering anything.
    pub(super) fn pass(&mut self, pause: Duration) {
        let end = self.now + pause;
        let has_ended = (0..INPUTS_MAX).any(|_| !self.fire_next(end));
        assert!(has_ended, "timers without an end");
    }

    /// Advances the time while the drivers do their duties, and the network delivers at once what
    /// `passes` to its host.
    pub(super) fn run_healthy(
        &mut self,
        pause: Duration,
        passes: impl Fn(usize, &Arrival) -> bool,
    ) {
        let end = self.now + pause;
        let has_ended = (0..INPUTS_MAX).any(|_| {
            self.arrivals.retain(|(to, arrival)| passes(*to, arrival));
            !(self.deliver_next()
                || (0..NODES).any(|number| self.serve(number))
                || self.fire_next(end))
        });
        assert!(has_ended, "messages without an end");
    }

    /// Fires the next timer. Returns `false` if the time has reached `end` without one.
    fn fire_next(&mut self, end: Time) -> bool {
        let deadlines = (0..NODES)
            .filter_map(|number| Some((self.hosts[number].node.next_deadline()?, number)));
        let Some((at, number)) = deadlines.min().filter(|(at, _)| *at <= end) else {
            self.now = end;
            return false;
        };
        self.now = self.now.max(at);
        self.give(number, Stimulus::Tick);
        true
    }

    /// Gives a node one answer that its driver owes. Returns `false` if there is none.
    fn serve(&mut self, number: usize) -> bool {
        let host = &mut self.hosts[number];
        if let Some(&id) = host.writes.first() {
            let result = host.disk_error.clone().map_or(Ok(()), Err);
            self.give(number, Stimulus::Persisted { id, result });
        } else if let Some(&id) = host.lookups.first() {
            let result = Ok([addr(0)].into());
            self.give(number, Stimulus::Resolved { id, result });
        } else if let Some(report) = host.owed.pop_front() {
            self.report(number, report);
        } else {
            return false;
        }
        true
    }

    /// Checks that every command gets its last reply, even if the network is gone for good.
    pub(super) fn finish(mut self) -> BTreeSet<String> {
        for number in 0..NODES {
            for activity in ACTIVITIES {
                self.give(number, Stimulus::Resumed { activity });
            }
            for id in self.hosts[number].unanswered.clone() {
                self.report(number, Report::ResumeResponses(id));
            }
            let end = self.now + Duration::from_hours(1);
            while let Some(id) = self.hosts[number].unanswered.first() {
                assert!(self.now < end, "n{number} never answers {id:?}");
                if !self.serve(number) {
                    let next = self.hosts[number].node.next_deadline().unwrap_or(end);
                    self.now = next.max(self.now + Duration::from_secs(1));
                    self.give(number, Stimulus::Tick);
                }
            }
        }
        self.hosts.into_iter().flat_map(|host| host.seen).collect()
    }

    /// Returns `false` if nothing is in flight.
    pub(super) fn deliver_next(&mut self) -> bool {
        let next = self.arrivals.pop_front();
        next.map(|(to, arrival)| self.deliver(to, &arrival))
            .is_some()
    }

    pub(super) fn deliver(&mut self, to: usize, arrival: &Arrival) {
        let stimulus = match *arrival {
            Arrival::Datagram(from, ref bytes) => Stimulus::Datagram { from, bytes },
            Arrival::Bytes(id, ref bytes) => Stimulus::Stream {
                id,
                event: StreamEvent::Bytes(bytes),
            },
            Arrival::Stream(id, event) => Stimulus::Stream { id, event },
        };
        self.give(to, stimulus);
    }

    fn transmit(&mut self, number: usize, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Datagram { to, bytes, .. } => {
                    if let Some(peer) = peer_at(to) {
                        self.send(peer, Arrival::Datagram(addr(number), bytes));
                    }
                }
                Output::Stream { id, action, .. } => self.stream(number, id, action),
                _ => {}
            }
        }
    }

    fn stream(&mut self, number: usize, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Connect(to) => match peer_at(to) {
                Some(peer) => {
                    let other = self.new_stream();
                    self.ends.insert((number, id), (peer, other));
                    self.ends.insert((peer, other), (number, id));
                    self.send(
                        peer,
                        Arrival::Stream(other, StreamEvent::Accepted { from: addr(number) }),
                    );
                    self.send(number, Arrival::Stream(id, StreamEvent::Connected));
                }
                None => self.send(
                    number,
                    Arrival::Stream(id, StreamEvent::Failed(StreamError::Refused)),
                ),
            },
            StreamAction::Write(bytes) => {
                if let Some(&(peer, other)) = self.ends.get(&(number, id)) {
                    self.send(peer, Arrival::Bytes(other, bytes));
                }
            }
            StreamAction::Finish | StreamAction::Abort => {
                if let Some((peer, other)) = self.ends.remove(&(number, id)) {
                    self.send(peer, Arrival::Stream(other, StreamEvent::Closed));
                }
            }
        }
    }

    fn send(&mut self, to: usize, arrival: Arrival) {
        if self.arrivals.len() >= QUEUED_MAX {
            self.arrivals.pop_front();
        }
        self.arrivals.push_back((to, arrival));
    }
}

fn peer_at(to: SocketAddr) -> Option<usize> {
    (0..NODES).find(|&number| addr(number) == to)
}
