//! What a replay observes of one recorded agent process: its packets, its
//! connections, its pauses, and its view of each member (its *beliefs*). `incident/` combines the
//! observations of several processes to infer faults.
//!
//! Times are those of the process's own clock.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use villein_core::diagnosis::Reason;
use villein_core::error::{CommandError, WireError};
use villein_core::{
    Command, Event, Input, Level, Log, MemberEventKind, MemberView, Name, Node, Output, Reply,
    ShutdownReason, Status, Stimulus, StreamAction, StreamError, StreamEvent, StreamId, Time,
};
use villein_page::Belief;

use crate::describe::words;
use crate::results::cause::{Probe, Sniffer};
use crate::results::history::{MemberState, SpreadId};

/// Shortest delay of a timer that counts as a pause of the process.
pub(super) const PAUSE_MIN: Duration = villein_core::internal::faults::PAUSE_MIN;
/// Largest cluster whose member list is compared after every input.
const SMALL: usize = 16;
/// Time per member between two comparisons in a larger one. Log lines are followed at once.
const SCAN_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(5);

/// The other end of a packet or connection: an index into [`Observations::peers`].
pub(super) type Peer = usize;

/// A datagram that the agent has sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) at: Time,
    pub(super) to: Peer,
    pub(super) hash: u64,
    pub(super) bytes: usize,
    pub(super) kind: PacketKind,
    /// Time at which the direct ack of a ping was read.
    pub(super) answered: Option<Time>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PacketKind {
    Ping,
    Ack,
    Other,
}

/// A datagram that the agent has read. One that it could not decode has no hash.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read {
    pub(super) at: Time,
    pub(super) from: Peer,
    pub(super) hash: Option<u64>,
}

/// A TCP connection that the agent has opened.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connection {
    pub(super) at: Time,
    pub(super) to: Peer,
    pub(super) dial: Dial,
}

/// The furthest stage of a TCP connection that the agent has opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dial {
    Unanswered,
    Refused,
    Connected,
    Closed,
    Answered,
}

/// Anything else that happened at the agent.
#[derive(Clone, Debug)]
pub(super) enum Observation {
    Belief(Name, MemberState),
    /// A log line about a member's status. A failure has its reason.
    Member(MemberEventKind, Name, Option<Reason>),
    /// An operator, here or elsewhere, has forced a member to leave.
    Forced(Name),
    Health(u8),
    /// A user event or a query.
    Heard(SpreadId, String),
    Warning(String),
    Command(Box<Command>),
    /// Bytes that were written to a stream.
    Written(usize),
}

/// The observations about one process. All lists are sorted by time.
#[derive(Debug)]
pub(super) struct Observations {
    /// Names and addresses. The name is empty if no member has the address.
    pub(super) peers: Vec<(Name, SocketAddr)>,
    pub(super) sent: Vec<Sent>,
    pub(super) read: Vec<Read>,
    pub(super) dials: Vec<Connection>,
    /// From the last input before each pause of the process to the first one after it.
    pub(super) pauses: Vec<Range<Time>>,
    /// Everything else, with its time.
    pub(super) rest: Vec<(Time, Observation)>,
    /// The current peer at each address.
    current: BTreeMap<SocketAddr, Peer>,
    /// The index of each entry of `peers`.
    places: BTreeMap<(Name, SocketAddr), Peer>,
    /// The index in `sent` of each unanswered ping, by its sequence number.
    pings: BTreeMap<u32, usize>,
    /// The index in `dials` of each unfinished connection.
    streams: BTreeMap<StreamId, usize>,
    beliefs: BTreeMap<Name, MemberState>,
    health: u8,
    /// `true` once the node has lost its name, after which it announces no stop.
    has_lost_name: bool,
    next_scan: Time,
    last_input: Option<Time>,
    sniffer: Sniffer,
}

impl Observations {
    pub(super) fn new() -> Self {
        Self {
            peers: Vec::new(),
            sent: Vec::new(),
            read: Vec::new(),
            dials: Vec::new(),
            pauses: Vec::new(),
            rest: Vec::new(),
            current: BTreeMap::new(),
            places: BTreeMap::new(),
            pings: BTreeMap::new(),
            streams: BTreeMap::new(),
            beliefs: BTreeMap::new(),
            health: 0,
            has_lost_name: false,
            next_scan: Time::ZERO,
            last_input: None,
            sniffer: Sniffer::new(),
        }
    }

    /// Observes an input before the node handles it.
    pub(super) fn input(&mut self, node: &Node, input: &Input<'_>) {
        let at = input.at;
        if self.last_input.is_none() {
            self.scan(node, at);
        }
        self.find_pause(at, node.next_deadline());
        match &input.stimulus {
            Stimulus::Datagram { from, bytes } => {
                if let Some(Probe::Ack(seq)) =
                    self.sniffer.probe(node.keys(), &node.config().label, bytes)
                    && let Some(&place) = self.pings.get(&seq)
                    && self.peers[self.sent[place].to].1 == *from
                {
                    self.sent[place].answered = Some(at);
                    self.pings.remove(&seq);
                }
                let from = self.peer_at(*from);
                let hash = Some(hash(bytes));
                self.read.push(Read { at, from, hash });
            }
            Stimulus::Unusable { from, error } if *error != WireError::Flood => {
                let from = self.peer_at(*from);
                let hash = None;
                self.read.push(Read { at, from, hash });
            }
            Stimulus::Stream { id, event } => self.on_stream(*id, event),
            // A stop also follows each leave, and the loss of the name.
            Stimulus::Command {
                command: Command::Stop,
                ..
            } if self.has_lost_name || node.status(&node.config().name) == Status::Left => {}
            Stimulus::Command { command, .. } => {
                if let Command::Join { .. }
                | Command::Leave
                | Command::Stop
                | Command::ForceLeave { .. } = command
                {
                    self.rest
                        .push((at, Observation::Command(Box::new(command.clone()))));
                }
            }
            _ => {}
        }
    }

    /// Observes the outputs of an input, and the node after it.
    pub(super) fn outputs(&mut self, node: &Node, at: Time, outputs: &[Output]) {
        // A member that has just joined may get a packet already.
        for output in outputs {
            if let Output::Log(log) = output {
                self.on_log(node, at, log);
            }
        }
        for output in outputs {
            match output {
                Output::Datagram { to, bytes, .. } => self.on_sent(node, at, *to, bytes),
                Output::Stream { id, action, .. } => match action {
                    StreamAction::Connect(to) => {
                        let dial = Connection {
                            at,
                            to: self.peer_at(*to),
                            dial: Dial::Unanswered,
                        };
                        self.streams.insert(*id, self.dials.len());
                        self.dials.push(dial);
                    }
                    StreamAction::Write(bytes) => {
                        self.rest.push((at, Observation::Written(bytes.len())))
                    }
                    StreamAction::Finish | StreamAction::Abort => _ = self.streams.remove(id),
                },
                Output::Event(event) => {
                    self.has_lost_name |= **event == Event::Shutdown(ShutdownReason::NameConflict);
                    self.rest
                        .extend(heard(event).map(|observation| (at, observation)));
                }
                Output::Reply { reply, .. } if **reply == Reply::Failed(CommandError::Stopping) => {
                    self.forget_leave()
                }
                _ => {}
            }
        }
        if at >= self.next_scan {
            self.scan(node, at);
        }
    }

    /// Removes the last leave, which a stop has replaced before it was announced.
    fn forget_leave(&mut self) {
        let is_leave = |it: &Observation| matches!(it, Observation::Command(command) if **command == Command::Leave);
        if let Some(place) = self.rest.iter().rposition(|(_, it)| is_leave(it)) {
            self.rest.remove(place);
        }
    }

    /// Detects that a pause of the process has ended, because an input comes long after a deadline.
    fn find_pause(&mut self, at: Time, due: Option<Time>) {
        let before = self.last_input.replace(at).unwrap_or(at);
        // The deadline stays overdue while the packets that have waited are read.
        if due.is_some_and(|due| at.since(due.max(before)) >= PAUSE_MIN) {
            self.pauses.push(before..at);
        }
    }

    fn on_sent(&mut self, node: &Node, at: Time, addr: SocketAddr, bytes: &[u8]) {
        let (kind, to) = match self.sniffer.probe(node.keys(), &node.config().label, bytes) {
            Some(Probe::Ping(ping)) => {
                self.pings.insert(ping.seq.0, self.sent.len());
                // The name may be that of an earlier agent at the address.
                if ping.node.as_bytes().is_empty() {
                    (PacketKind::Ping, None)
                } else {
                    (PacketKind::Ping, Some(self.peer(ping.node, addr)))
                }
            }
            Some(Probe::Ack(_)) => (PacketKind::Ack, None),
            None => (PacketKind::Other, None),
        };
        let to = to.unwrap_or_else(|| self.peer_at(addr));
        self.sent.push(Sent {
            at,
            to,
            hash: hash(bytes),
            bytes: bytes.len(),
            kind,
            answered: None,
        });
    }

    fn on_stream(&mut self, id: StreamId, event: &StreamEvent<'_>) {
        let Some(&place) = self.streams.get(&id) else {
            return;
        };
        let dial = &mut self.dials[place].dial;
        *dial = match (*dial, event) {
            (_, StreamEvent::Bytes(_)) => Dial::Answered,
            (_, StreamEvent::Failed(StreamError::Refused)) => Dial::Refused,
            (_, StreamEvent::Connected) => Dial::Connected,
            (Dial::Connected, StreamEvent::Closed | StreamEvent::Failed(StreamError::Reset)) => {
                Dial::Closed
            }
            (dial, _) => dial,
        };
    }

    /// Follows the log, because member events may be coalesced.
    fn on_log(&mut self, node: &Node, at: Time, log: &Log) {
        if log.level() >= Level::Warn {
            self.rest
                .push((at, Observation::Warning(format!("[{}] {log}", log.level()))));
        }
        let Some(name) = log.member() else {
            return;
        };
        self.set_view(at, name, node.member(name).as_ref());
        let member = |kind, reason| Observation::Member(kind, name.clone(), reason);
        let observation = match log {
            Log::MemberJoin(..) => member(MemberEventKind::Join, None),
            Log::MemberLeave(..) => member(MemberEventKind::Leave, None),
            Log::MemberLeaveForced(..) => Observation::Forced(name.clone()),
            Log::MemberFailed(..) => {
                let reason = node.failure(name).map(|failure| failure.reason);
                member(MemberEventKind::Failed, reason)
            }
            Log::MemberUpdate(_) => member(MemberEventKind::Update, None),
            Log::MemberReap(_) | Log::MemberReapForced(..) => member(MemberEventKind::Reap, None),
            _ => return,
        };
        self.rest.push((at, observation));
    }

    /// Compares the node's members and health with the observations.
    fn scan(&mut self, node: &Node, at: Time) {
        let members = node.members();
        for member in &members {
            self.set_view(at, &member.info.name, Some(member));
        }
        if members.len() > SMALL {
            self.next_scan = at + SCAN_INTERVAL_PER_MEMBER * members.len() as u32;
        }
        let health = node.stats().health_score;
        if std::mem::replace(&mut self.health, health) != health {
            self.rest.push((at, Observation::Health(health)));
        }
    }

    fn set_view(&mut self, at: Time, name: &Name, member: Option<&MemberView>) {
        let state = MemberState::of(member);
        if self.beliefs.get(name).copied().unwrap_or_default() == state {
            return;
        }
        self.beliefs.insert(name.clone(), state);
        self.rest
            .push((at, Observation::Belief(name.clone(), state)));
        if let Some(member) = member {
            let addr = member.info.addr.socket_addr();
            let peer = self.peer(name.clone(), addr);
            // A member that is gone does not displace its successor at the address.
            if state.belief == Belief::Alive || !self.current.contains_key(&addr) {
                self.current.insert(addr, peer);
            }
        }
    }

    fn peer(&mut self, name: Name, addr: SocketAddr) -> Peer {
        *self.places.entry((name, addr)).or_insert_with_key(|peer| {
            self.peers.push(peer.clone());
            self.peers.len() - 1
        })
    }

    fn peer_at(&mut self, addr: SocketAddr) -> Peer {
        let current = self.current.get(&addr).copied();
        current.unwrap_or_else(|| self.peer(Name::from(""), addr))
    }
}

/// Returns the observation about a user event or a query.
fn heard(event: &Event) -> Option<Observation> {
    let text = String::from_utf8_lossy;
    Some(match event {
        Event::User(event) => Observation::Heard(
            SpreadId::Event(event.ltime),
            words::event(&text(&event.name), ""),
        ),
        Event::Query(query) => {
            let id = SpreadId::Query(query.key.ltime, query.key.id);
            Observation::Heard(id, format!("query {}", text(&query.name)))
        }
        _ => return None,
    })
}

/// Identifies a datagram at its sender and its receiver.
fn hash(bytes: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use villein_core::{Config, Profile, RequestId, Saved, Seed};

    use super::*;

    /// Returns the commands that are kept, if each of these has the outputs beside it.
    fn commands(steps: &[(Option<Command>, &[Output])]) -> Vec<Command> {
        let config = Config::new(
            "a".into(),
            crate::scenario::addr(crate::scenario::HostId(0)).into(),
            Profile::Lan,
        );
        let node = Node::new(
            config,
            Seed::from_entropy([1; 32]),
            Time::ZERO,
            Saved::default(),
        )
        .unwrap();
        let mut observations = Observations::new();
        for (command, outputs) in steps {
            let stimulus = command
                .clone()
                .map_or(Stimulus::Tick, |command| Stimulus::Command {
                    id: RequestId(0),
                    command,
                });
            observations.input(
                &node,
                &Input {
                    at: Time::ZERO,
                    stimulus,
                },
            );
            observations.outputs(&node, Time::ZERO, outputs);
        }
        let commands = observations
            .rest
            .into_iter()
            .filter_map(|(_, it)| match it {
                Observation::Command(command) => Some(*command),
                _ => None,
            });
        commands.collect()
    }

    #[test]
    fn a_stop_after_the_loss_of_the_name_is_no_planned_stop() {
        let lost = [Output::Event(Box::new(Event::Shutdown(
            ShutdownReason::NameConflict,
        )))];
        assert_eq!(commands(&[(Some(Command::Stop), &[])]), [Command::Stop]);
        assert_eq!(commands(&[(None, &lost), (Some(Command::Stop), &[])]), []);
    }

    #[test]
    fn a_leave_that_a_stop_has_replaced_is_no_leave() {
        let replaced = [Output::Reply {
            id: RequestId(0),
            reply: Box::new(Reply::Failed(CommandError::Stopping)),
        }];
        let steps = [
            (Some(Command::Leave), &[][..]),
            (Some(Command::Stop), &replaced[..]),
        ];
        assert_eq!(commands(&steps), [Command::Stop]);
    }
}
