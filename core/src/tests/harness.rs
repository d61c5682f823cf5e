//! Test harness: a cluster on a simulated network with one virtual clock, and a single node whose
//! input comes from the test.

use core::net::{IpAddr, Ipv4Addr};

use super::*;
use crate::node::MemberView;
use crate::wire::native;

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const MILLISECOND: Duration = Duration::from_millis(1);

/// The envelope of nodes without keys and label.
pub(super) const OPEN: Envelope<'static> = Envelope {
    keyring: &Keyring::empty(),
    label: &[],
};

pub(super) const ACTIVITIES: [Activity; Activity::COUNT] = [
    Activity::Probe,
    Activity::Gossip,
    Activity::PushPull,
    Activity::Receiver,
    Activity::Nack,
    Activity::Stream,
    Activity::Serf,
    Activity::Upkeep,
];

/// Returns the address of node `number`.
pub(super) fn addr(number: usize) -> SocketAddr {
    let number = u16::try_from(number).expect("a small cluster");
    SocketAddr::from((
        Ipv4Addr::new(10, 0, (number >> 8) as u8, number as u8),
        7946,
    ))
}

/// Returns the name of node `number`.
pub(super) fn name(number: usize) -> Name {
    Name::from(format!("n{number}").as_str())
}

/// Returns the configuration of node `number`, which uses only the native encoding.
pub(super) fn config(number: usize, profile: Profile) -> Config {
    Config {
        simulation: true,
        wire: Wire::Native,
        ..Config::new(name(number), GossipAddr::from(addr(number)), profile)
    }
}

/// Returns a key of 16, 24 or 32 bytes.
pub(super) fn key(bytes: &[u8]) -> Key {
    Key::new(bytes).expect("a key's length")
}

/// Packs messages into an unencrypted packet.
pub(super) fn packet(messages: &[Message]) -> Box<[u8]> {
    pack(messages, OPEN)
}

/// Packs messages into a packet that is encrypted with the key.
pub(super) fn sealed(messages: &[Message], bytes: &[u8]) -> Box<[u8]> {
    let keyring = Keyring::new([key(bytes)].into());
    pack(
        messages,
        Envelope {
            keyring: &keyring,
            label: &[],
        },
    )
}

fn pack(messages: &[Message], envelope: Envelope<'_>) -> Box<[u8]> {
    let encoded = |message: &Message| {
        let mut bytes = Vec::new();
        native::encode(message, &mut bytes);
        bytes
    };
    let encoded: Vec<Vec<u8>> = messages.iter().map(encoded).collect();
    let parts: Vec<&[u8]> = encoded.iter().map(Vec::as_slice).collect();
    native::seal_packet(&parts, envelope, [3; 12])
}

/// Returns the messages of an unencrypted packet.
pub(super) fn unpack(bytes: &[u8]) -> Vec<Message> {
    let mut incoming = crate::wire::Incoming::default();
    let read = incoming.open(bytes, OPEN, &mut crate::wire::Budget::datagram(bytes.len()));
    let bad = read.expect("a packet of our own");
    assert_eq!(bad, 0, "a part of our own packet cannot be read");
    incoming.messages.into_iter().map(|it| it.message).collect()
}

/// Returns an alive message of node `number`.
pub(super) fn alive(number: usize, incarnation: u32) -> Alive {
    let (incarnation, meta) = (Incarnation(incarnation), signed(&Tags::new()));
    Alive {
        incarnation,
        meta,
        ..Alive::new(name(number), addr(number))
    }
}

pub(super) fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs
        .iter()
        .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
        .collect()
}

/// Returns the reply address of node `number`.
pub(super) fn reply_to(number: usize) -> ReplyTo {
    ReplyTo {
        addr: GossipAddr::from(addr(number)),
        node: name(number),
    }
}

/// Returns metadata with the marker for native support.
pub(super) fn signed(tags: &Tags) -> Meta {
    config(0, Profile::Lan)
        .encode_tags(tags)
        .expect("short tags")
}

/// Returns the content of a suspect or dead message about `node` from `from`.
pub(super) fn accused(node: usize, incarnation: u32, from: usize) -> Accused {
    Accused {
        node: name(node),
        incarnation: Incarnation(incarnation),
        from: name(from),
    }
}

/// Returns a join intent of node `node`.
pub(super) fn join(node: usize, ltime: u64) -> Message {
    Message::Serf(SerfMessage::Join(Intent {
        ltime: LamportTime(ltime),
        node: name(node),
        prune: false,
    }))
}

/// Returns a leave intent of node `node`.
pub(super) fn leave(node: usize, ltime: u64) -> Message {
    Message::Serf(SerfMessage::Leave(Intent {
        ltime: LamportTime(ltime),
        node: name(node),
        prune: false,
    }))
}

/// Returns a user event without a payload.
pub(super) fn event(ltime: u64, name: &str) -> Message {
    let (ltime, name) = (LamportTime(ltime), name.as_bytes().into());
    Message::Serf(SerfMessage::Event(UserEvent {
        ltime,
        name,
        payload: [].into(),
        coalesce: false,
    }))
}

/// Returns a query of node 1. It requests no acks.
pub(super) fn query(ltime: u64, id: u32, name: &str) -> Query {
    Query {
        ltime: LamportTime(ltime),
        id: QueryId(id),
        origin: GossipAddr::from(addr(1)),
        node: self::name(1),
        filters: Vec::new(),
        ack: false,
        no_broadcast: false,
        relay_factor: 0,
        timeout: 3 * SECOND,
        name: name.as_bytes().into(),
        payload: [].into(),
    }
}

/// Returns the query as a message.
pub(super) fn query_message(query: Query) -> Message {
    Message::Serf(SerfMessage::Query(query.into()))
}

/// Returns the response of node `from` to a query.
pub(super) fn response(query: &Query, from: usize, payload: &[u8]) -> QueryResponse {
    QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: name(from),
        ack: false,
        payload: payload.into(),
    }
}

/// Returns a request to ping `node` at `target`.
pub(super) fn indirect_ping(seq: u32, node: impl Into<Name>, target: SocketAddr) -> Message {
    let (node, target) = (node.into(), target.into());
    Message::IndirectPing(IndirectPing {
        seq: SeqNo(seq),
        node,
        target,
        nack: false,
        source: None,
    })
}

/// Returns a ping of this node.
pub(super) fn ping(seq: u32) -> Message {
    Message::Ping(Ping {
        seq: SeqNo(seq),
        node: name(0),
        source: None,
    })
}

/// Returns the push/pull of a joining node that lists these nodes as alive.
pub(super) fn view_of(numbers: impl IntoIterator<Item = usize>) -> PushPull {
    let nodes = numbers.into_iter().map(|number| NodeState {
        alive: alive(number, 1),
        state: SwimState::Alive,
    });
    PushPull {
        join: true,
        nodes: nodes.collect(),
        serf: SerfState::default(),
        unreadable: 0,
    }
}

/// Returns the command to join through `target`.
pub(super) fn join_through(target: &str) -> Command {
    Command::Join {
        targets: [target.into()].into(),
        replay: false,
    }
}

/// Returns the setting to join through these targets until it succeeds, or `max` times more if that
/// is not 0.
pub(super) fn retry_join(targets: &[&str], interval: Duration, max: u32) -> Option<RetryJoin> {
    let targets = targets
        .iter()
        .map(|target| JoinTarget::from(*target))
        .collect();
    Some(RetryJoin {
        targets,
        interval,
        max,
        replay: false,
    })
}

/// Returns the command to send a user event.
pub(super) fn send_event(name: &str, payload: &[u8]) -> Command {
    Command::UserEvent {
        name: name.as_bytes().into(),
        payload: payload.into(),
        coalesce: false,
    }
}

/// Returns a question to all members that requests acks.
pub(super) fn question(name: &str) -> Question {
    let (name, payload, filters) = (name.as_bytes().into(), [].into(), Vec::new());
    Question {
        name,
        payload,
        filters,
        ack: true,
        relay_factor: 0,
        timeout: None,
    }
}

/// Returns the command to send a query.
pub(super) fn ask(question: Question) -> Command {
    Command::Query(question.into())
}

/// One node, number 0. Its peers exist only as the packets that the test delivers. The node marks
/// members as dead without a last ping, because most tests need dead members. The tests in
/// `verdict.rs` switch `ask_first` on.
pub(super) struct SingleNode {
    pub(super) node: Node,
    pub(super) now: Time,
    pub(super) out: Vec<Output>,
    checks: Checks,
}

impl SingleNode {
    pub(super) fn new(change: impl FnOnce(&mut Config)) -> Self {
        Self::saved(change, Saved::default())
    }

    /// Returns a node that has received alive messages of nodes 1 to `peers`. Its outputs so far
    /// are discarded.
    pub(super) fn with_peers(peers: usize, change: impl FnOnce(&mut Config)) -> Self {
        let mut single = Self::new(change);
        single.hear_all((1..=peers).map(|number| Message::Alive(alive(number, 1))));
        single.out.clear();
        single
    }

    /// Returns a node that behaves as if it had had its first push/pull.
    pub(super) fn saved(change: impl FnOnce(&mut Config), saved: Saved) -> Self {
        let mut single = Self::starting(change, saved);
        single.node.serf.delivery().assume_contact();
        single
    }

    /// Returns a node that has had no contact with its cluster yet.
    pub(super) fn starting(change: impl FnOnce(&mut Config), saved: Saved) -> Self {
        let mut config = config(0, Profile::Lan);
        config.swim.lifeguard.ask_first = false;
        change(&mut config);
        let node = Node::new(config, Seed::simulated(1), Time::ZERO, saved)
            .expect("a valid configuration");
        let mut single = Self::running(node, Time::from_millis(1));
        single.give(Stimulus::Tick);
        single.out.clear();
        single
    }

    /// Returns a node with one proven peer that leaves its events and queries to gossip.
    pub(super) fn gossiping(change: impl FnOnce(&mut Config)) -> Self {
        let options = Options {
            direct_send: false,
            ..Options::default()
        };
        let (mut config, seed) = (config(0, Profile::Lan), Seed::simulated(1));
        change(&mut config);
        let node = Node::with_options(config, &options, seed, Time::ZERO, Saved::default());
        let mut single = Self::running(node.expect("a valid configuration"), Time::ZERO);
        single.meet(1);
        single.out.clear();
        single
    }

    pub(super) fn running(node: Node, now: Time) -> Self {
        Self {
            node,
            now,
            out: Vec::new(),
            checks: Checks::default(),
        }
    }

    /// Delivers one stimulus, collects the outputs and checks the node's invariants.
    pub(super) fn give(&mut self, stimulus: Stimulus<'_>) {
        self.node.handle_into(
            Input {
                at: self.now,
                stimulus,
            },
            &mut self.out,
        );
        self.checks.after_input(&self.node, self.now);
    }

    /// Delivers messages in one packet from node `from`.
    pub(super) fn hear(&mut self, from: usize, messages: &[Message]) {
        let bytes = packet(messages);
        self.give(Stimulus::Datagram {
            from: addr(from),
            bytes: &bytes,
        });
    }

    /// Delivers many messages from node 1, 32 in each packet.
    pub(super) fn hear_all(&mut self, messages: impl IntoIterator<Item = Message>) {
        let messages: Vec<Message> = messages.into_iter().collect();
        messages
            .chunks(32)
            .for_each(|messages| self.hear(1, messages));
    }

    /// Delivers a push/pull from node `from` on a new stream.
    pub(super) fn is_told(&mut self, from: usize, state: PushPull) {
        self.accept(from as u64, addr(from));
        self.receive_state(from as u64, state);
    }

    /// Receives the state of a peer on inbound stream `number`.
    pub(super) fn receive_state(&mut self, number: u64, state: PushPull) {
        self.receive_state_on(StreamId(number * 2 + 1), state);
    }

    /// Receives the state of a peer on an inbound or outbound stream.
    pub(super) fn receive_state_on(&mut self, id: StreamId, state: PushPull) {
        let keyring = Keyring::new(self.node.keys().cloned().collect());
        let envelope = Envelope {
            keyring: &keyring,
            label: &[],
        };
        let frame = native::seal_stream(&StreamMessage::PushPull(state), envelope, [0; 12], true);
        self.stream(id, StreamEvent::Bytes(&frame));
    }

    /// Lets node `number` join through this node. That proves its address.
    pub(super) fn meet(&mut self, number: usize) {
        self.is_told(number, view_of([number]));
    }

    /// Advances the clock. Each timer fires exactly at its deadline.
    pub(super) fn wait(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(deadline) = self
            .node
            .next_deadline()
            .filter(|deadline| deadline.at <= end)
        {
            self.now = deadline.at;
            self.give(Stimulus::Tick);
        }
        self.now = end;
        self.give(Stimulus::Tick);
    }

    pub(super) fn command(&mut self, command: Command) {
        self.give(Stimulus::Command {
            id: RequestId(1),
            command,
        });
    }

    pub(super) fn stream(&mut self, id: StreamId, event: StreamEvent<'_>) {
        self.give(Stimulus::Stream { id, event });
    }

    /// Accepts inbound stream `number`, whose id is `2 * number + 1`.
    pub(super) fn accept(&mut self, number: u64, from: SocketAddr) {
        self.stream(StreamId(number * 2 + 1), StreamEvent::Accepted { from });
    }

    /// Takes the ids of the streams that the node has aborted since the last call.
    pub(super) fn aborted(&mut self) -> Vec<u64> {
        let is_abort = |output: &mut Output| {
            matches!(
                output,
                Output::Stream {
                    action: StreamAction::Abort,
                    ..
                }
            )
        };
        let ids = self
            .out
            .extract_if(.., is_abort)
            .filter_map(|output| match output {
                Output::Stream { id, .. } => Some(id.0),
                _ => None,
            });
        ids.collect()
    }

    /// Returns the number of log messages that report dropped `what`.
    pub(super) fn drops(&self, what: &str) -> usize {
        self.logs()
            .iter()
            .filter(|log| matches!(log, Log::Dropped(dropped, _) if *dropped == what))
            .count()
    }

    /// Checks that the node still acknowledges a ping and adds a new member.
    #[track_caller]
    pub(super) fn works_on(&mut self) {
        self.out.clear();
        self.hear(200, &[ping(77)]);
        let is_ack = |(to, message): &(SocketAddr, Message)| {
            *to == addr(200) && matches!(message, Message::Ack(ack) if ack.seq == SeqNo(77))
        };
        assert!(self.sent().iter().any(is_ack), "a ping is answered");
        self.hear(200, &[Message::Alive(alive(200, 1))]);
        assert_eq!(self.belief(200), Some((SwimState::Alive, 1)));
    }

    /// Reports that the peer has refused the connection.
    pub(super) fn refuse(&mut self, id: StreamId) {
        self.stream(id, StreamEvent::Failed(StreamError::Refused));
    }

    /// Reports the result of writing a record to disk.
    pub(super) fn persisted(&mut self, id: PersistId, result: Result<(), PersistError>) {
        self.give(Stimulus::Persisted { id, result });
    }

    /// Takes the streams that the node has opened since the last call, each with its destination.
    pub(super) fn dials(&mut self) -> Vec<(StreamId, SocketAddr)> {
        let mut dials = Vec::new();
        self.out.retain(|output| match output {
            Output::Stream {
                id,
                action: StreamAction::Connect(to),
                ..
            } => {
                dials.push((*id, *to));
                false
            }
            _ => true,
        });
        dials
    }

    /// Answers the lookups that the node has requested, and those that follow from the answers.
    /// Returns their host names.
    pub(super) fn resolve(&mut self, result: Result<&[SocketAddr], &str>) -> Vec<String> {
        let is_lookup = |output: &mut Output| matches!(output, Output::Resolve { .. });
        let mut names = Vec::new();
        loop {
            let Some(Output::Resolve { id, host }) = self.out.extract_if(.., is_lookup).next()
            else {
                return names;
            };
            names.push(host.name);
            let result = result.map(Box::from).map_err(|it| ResolveError(it.into()));
            self.give(Stimulus::Resolved { id, result });
        }
    }

    /// Delivers the response of node `from` to a query.
    pub(super) fn answer(&mut self, query: &Query, from: usize, payload: &[u8]) {
        self.hear(
            1,
            &[Message::Serf(SerfMessage::Response(response(
                query, from, payload,
            )))],
        );
    }

    /// Returns the first frame that the node has written to a stream.
    pub(super) fn written(&self) -> Option<Box<[u8]>> {
        self.out.iter().find_map(|output| match output {
            Output::Stream {
                action: StreamAction::Write(frame),
                ..
            } => Some(frame.clone()),
            _ => None,
        })
    }

    /// Takes the messages sent since the last call, and returns the first query among them.
    pub(super) fn sent_query(&mut self) -> Query {
        let query = self
            .sent()
            .into_iter()
            .find_map(|(_, message)| match message {
                Message::Serf(SerfMessage::Query(query)) => Some(*query),
                _ => None,
            });
        query.expect("a query is gossiped")
    }

    /// Takes the messages sent since the last call, each with its destination.
    pub(super) fn sent(&mut self) -> Vec<(SocketAddr, Message)> {
        let mut sent = Vec::new();
        self.out.retain(|output| match output {
            Output::Datagram { to, bytes, .. } => {
                sent.extend(unpack(bytes).into_iter().map(|message| (*to, message)));
                false
            }
            _ => true,
        });
        sent
    }

    /// Takes the events since the last call, as text.
    pub(super) fn events(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        self.out.retain(|output| match output {
            Output::Event(event) => {
                events.push(show(event));
                false
            }
            _ => true,
        });
        events
    }

    /// Takes the replies since the last call.
    pub(super) fn replies(&mut self) -> Vec<Reply> {
        let is_reply = |output: &mut Output| matches!(output, Output::Reply { .. });
        let replies = self
            .out
            .extract_if(.., is_reply)
            .filter_map(|output| match output {
                Output::Reply { reply, .. } => Some(*reply),
                _ => None,
            });
        replies.collect()
    }

    pub(super) fn logs(&self) -> Vec<Log> {
        self.out
            .iter()
            .filter_map(|output| match output {
                Output::Log(log) => Some((**log).clone()),
                _ => None,
            })
            .collect()
    }

    /// Returns the state and the incarnation that the node has stored for member `number`.
    pub(super) fn belief(&self, number: usize) -> Option<(SwimState, u32)> {
        let view = self.node.member(&name(number))?;
        Some((view.state?, view.incarnation.0))
    }

    pub(super) fn status(&self, number: usize) -> Option<Status> {
        self.node.member(&name(number)).map(|view| view.info.status)
    }

    /// Takes the records that the node has asked to persist.
    pub(super) fn persists(&mut self) -> Vec<(PersistId, Persist)> {
        let is_record = |output: &mut Output| matches!(output, Output::Persist { .. });
        let records = self
            .out
            .extract_if(.., is_record)
            .filter_map(|output| match output {
                Output::Persist { id, record } => Some((id, *record)),
                _ => None,
            });
        records.collect()
    }

    /// Advances the clock by `duration`. The members that `answers` selects answer every ping.
    pub(super) fn live(&mut self, duration: Duration, answers: impl Fn(usize) -> bool) {
        let end = self.now + duration;
        while self.now < end {
            self.wait(10 * MILLISECOND);
            for (to, message) in self.sent() {
                let Message::Ping(ping) = message else {
                    continue;
                };
                let number = (0..100)
                    .find(|&number| addr(number) == to)
                    .expect("a known address");
                if answers(number) {
                    self.ack(number, ping.seq);
                }
            }
        }
    }

    /// Delivers the ack of node `from`.
    pub(super) fn ack(&mut self, from: usize, seq: SeqNo) {
        self.hear(
            from,
            &[Message::Ack(Ack {
                seq,
                coordinate: None,
            })],
        );
    }

    /// Waits for the next gossip and returns `true` if the message was sent since the last call.
    pub(super) fn gossips(&mut self, message: &Message) -> bool {
        self.wait(450 * MILLISECOND);
        self.sent().iter().any(|(_, sent)| sent == message)
    }
}

/// Checks the invariants of nodes. A check visits every member, so nodes with hundreds of them are
/// checked less often.
#[derive(Default)]
struct Checks {
    /// Number of inputs until the next check.
    skip: usize,
}

impl Checks {
    fn after_input(&mut self, node: &Node, now: Time) {
        if self.skip > 0 {
            self.skip -= 1;
            return;
        }
        node.check()
            .unwrap_or_else(|violation| panic!("{} at {now}: {violation}", node.config().name));
        self.skip = node.entries().saturating_sub(50);
    }
}

/// Returns `true` if a node's native frame is a push/pull.
fn is_state(node: &Node, bytes: &[u8], id: StreamId) -> bool {
    let keyring = Keyring::new(node.keys().cloned().collect());
    let envelope = Envelope {
        keyring: &keyring,
        label: &node.config().label,
    };
    matches!(
        native::open_stream(&mut bytes.to_vec(), envelope, id.is_ours()),
        Ok(Some(StreamMessage::PushPull(_)))
    )
}

/// Formats an event as one line.
pub(super) fn show(event: &Event) -> String {
    match event {
        Event::Members { kind, members } => {
            let names: Vec<String> = members
                .iter()
                .map(|member| format!("{}", member.name))
                .collect();
            format!("{kind} {}", names.join(","))
        }
        Event::User(event) => {
            let (name, payload) = (
                String::from_utf8_lossy(&event.name),
                String::from_utf8_lossy(&event.payload),
            );
            format!("user {} {name} {payload}", event.ltime)
        }
        Event::Query(query) => format!(
            "query {} {}",
            query.key.ltime,
            String::from_utf8_lossy(&query.name)
        ),
        Event::Shutdown(reason) => format!("shutdown {reason:?}"),
    }
}

/// A datagram or stream event in transit to a node.
enum Arrival {
    Persisted(PersistId),
    Datagram {
        from: SocketAddr,
        bytes: Box<[u8]>,
    },
    Bytes {
        id: StreamId,
        bytes: Box<[u8]>,
    },
    Stream {
        id: StreamId,
        event: StreamEvent<'static>,
    },
}

/// A recorded transmission, which an attacker could replay.
#[derive(Clone, Debug)]
pub(super) enum Said {
    Datagram(Box<[u8]>),
    /// Bytes written by the side that opened the stream.
    Stream(Box<[u8]>),
}

/// Nodes on a simulated network with a latency of 0.5 ms. Its only faults are cuts between nodes.
pub(super) struct Cluster {
    pub(super) nodes: Vec<Option<Node>>,
    pub(super) now: Time,
    pub(super) log: Vec<(Time, usize, String)>,
    /// Log messages, each with its node's number.
    pub(super) lines: Vec<(usize, Log)>,
    /// The last reply to each command.
    pub(super) replies: BTreeMap<(usize, u64), Reply>,
    /// Queries that were delivered as events, each with its node's number.
    pub(super) queries: Vec<(usize, QueryKey)>,
    /// Every reply, with its time.
    pub(super) heard: Vec<(Time, usize, u64, Reply)>,
    /// The notes, each with its node's number.
    pub(super) notes: Vec<(usize, Note)>,
    /// The options of nodes that start from now on.
    pub(super) options: Options,
    /// The snapshot files by node name. Only nodes with an entry get their writes confirmed.
    pub(super) snapshots: BTreeMap<Name, Vec<u8>>,
    pub(super) packets: u64,
    /// Number and bytes of datagrams to unknown or unreachable addresses, by destination.
    pub(super) astray: BTreeMap<SocketAddr, (usize, usize)>,
    /// Number of full states sent in push/pulls.
    pub(super) states: u64,
    /// Recorded transmissions with sender and receiver. Responses on streams are not recorded.
    pub(super) tape: Vec<(usize, usize, Said)>,
    /// Whether all connections come from one address that is no member's, as behind a gateway. They
    /// do not prove a member's address then.
    pub(super) has_gateway: bool,
    arrivals: BTreeMap<(Time, u64), (usize, Arrival)>,
    sequence: u64,
    peers: BTreeMap<(usize, StreamId), (usize, StreamId)>,
    accepted: u64,
    cuts: BTreeSet<(usize, usize)>,
    /// Nodes that receive no datagrams.
    pub(super) deaf: BTreeSet<usize>,
    /// Pairs of a sender and a receiver whose datagrams are lost.
    pub(super) muted: BTreeSet<(usize, usize)>,
    /// Datagrams above this size are lost, as on a path that drops IP fragments.
    pub(super) mtu: usize,
    /// Nodes that receive datagrams only from gossip ports, as behind a stateful firewall.
    pub(super) filtered: BTreeSet<usize>,
    /// Nodes whose firewall drops new TCP connections.
    pub(super) closed: BTreeSet<usize>,
    /// Nodes whose streams lose writes above 1,500 bytes.
    pub(super) narrow: BTreeSet<usize>,
    /// Time until a connection to a crashed node is refused.
    pub(super) refusal_delay: Duration,
    requests: u64,
    change: fn(&mut Config),
    checks: Checks,
}

const LATENCY: Duration = Duration::from_micros(500);

impl Cluster {
    pub(super) fn new(size: usize, change: fn(&mut Config)) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            now: Time::ZERO,
            log: Vec::new(),
            lines: Vec::new(),
            replies: BTreeMap::new(),
            heard: Vec::new(),
            notes: Vec::new(),
            options: Options::default(),
            queries: Vec::new(),
            snapshots: BTreeMap::new(),
            packets: 0,
            astray: BTreeMap::new(),
            states: 0,
            has_gateway: false,
            tape: Vec::new(),
            arrivals: BTreeMap::new(),
            sequence: 0,
            peers: BTreeMap::new(),
            accepted: 0,
            cuts: BTreeSet::new(),
            deaf: BTreeSet::new(),
            muted: BTreeSet::new(),
            mtu: 65_507,
            filtered: BTreeSet::new(),
            closed: BTreeSet::new(),
            refusal_delay: LATENCY,
            narrow: BTreeSet::new(),
            requests: 0,
            change,
            checks: Checks::default(),
        };
        for number in 0..size {
            cluster.nodes.push(None);
            cluster.start(number, 1);
        }
        cluster
    }

    /// Returns a cluster in which each node lists all nodes as alive.
    pub(super) fn joined(size: usize, change: fn(&mut Config)) -> Self {
        let mut cluster = Self::new(size, change);
        cluster.join_all(1..size, 0);
        cluster.run(5 * SECOND);
        for number in 0..size {
            let alive = cluster
                .statuses(number)
                .values()
                .filter(|&&status| status == Status::Alive)
                .count();
            assert_eq!(
                alive,
                size,
                "node {number} sees {:?}",
                cluster.statuses(number)
            );
        }
        cluster
    }

    /// Changes the configuration of nodes that start from now on.
    pub(super) fn set_change(&mut self, change: fn(&mut Config)) {
        self.change = change;
    }

    pub(super) fn start(&mut self, number: usize, seed: u64) {
        self.start_named(number, name(number), seed);
    }

    /// Starts a node on host `number` with the name of node `other`.
    pub(super) fn start_as(&mut self, number: usize, other: usize) {
        self.start_named(number, name(other), 99);
    }

    fn start_named(&mut self, number: usize, name: Name, seed: u64) {
        let mut config = Config {
            name,
            ..config(number, Profile::Lan)
        };
        (self.change)(&mut config);
        let seed = Seed::simulated(seed * 1000 + number as u64);
        let saved = Saved {
            snapshot: self.snapshots.get(&config.name).map(|it| it[..].into()),
            ..Saved::default()
        };
        self.nodes[number] = Some(
            Node::with_options(config, &self.options, seed, self.now, saved)
                .expect("a valid configuration"),
        );
        self.give(number, Stimulus::Tick);
    }

    /// Starts another node, which joins through node `target`.
    pub(super) fn add(&mut self, target: usize) {
        let number = self.nodes.len();
        self.nodes.push(None);
        self.start(number, 1);
        self.join(number, target);
    }

    pub(super) fn crash(&mut self, number: usize) {
        self.nodes[number] = None;
    }

    /// Moves the node on host `from` to host `to`, as a driver does when its address changes.
    pub(super) fn move_node(&mut self, from: usize, to: usize) {
        let (old, mut outputs) = (self.nodes[from].take().expect("it runs"), Vec::new());
        let new = old.moved(self.now, addr(to).into(), &[9; 32], &mut outputs);
        self.nodes
            .resize_with(self.nodes.len().max(to + 1), || None);
        self.nodes[to] = Some(new.expect("a valid address"));
        self.handled(to, outputs);
    }

    pub(super) fn cut(&mut self, one: &[usize], other: &[usize]) {
        for &a in one {
            for &b in other {
                self.cuts.insert((a, b));
                self.cuts.insert((b, a));
            }
        }
    }

    pub(super) fn heal(&mut self) {
        self.cuts.clear();
    }

    pub(super) fn command(&mut self, number: usize, command: Command) -> u64 {
        self.requests += 1;
        let id = RequestId(self.requests);
        self.give(number, Stimulus::Command { id, command });
        self.requests
    }

    pub(super) fn join(&mut self, number: usize, target: usize) -> u64 {
        self.command(number, join_through(&addr(target).to_string()))
    }

    /// Lets each of the nodes join through node `target`.
    pub(super) fn join_all(&mut self, numbers: impl IntoIterator<Item = usize>, target: usize) {
        numbers
            .into_iter()
            .for_each(|number| _ = self.join(number, target));
    }

    pub(super) fn node(&self, number: usize) -> &Node {
        self.nodes[number].as_ref().expect("the node is up")
    }

    pub(super) fn statuses(&self, number: usize) -> BTreeMap<String, Status> {
        let shown = |view: MemberView| (format!("{}", view.info.name), view.info.status);
        self.node(number).members().into_iter().map(shown).collect()
    }

    pub(super) fn status(&self, at: usize, of: usize) -> Option<Status> {
        self.node(at).member(&name(of)).map(|view| view.info.status)
    }

    /// Checks the status of node `of` at each of the other nodes.
    #[track_caller]
    pub(super) fn assert_status(
        &self,
        at: impl IntoIterator<Item = usize>,
        of: usize,
        status: Option<Status>,
    ) {
        for at in at {
            assert_eq!(self.status(at, of), status, "n{of} at n{at}");
        }
    }

    /// Returns `true` if every running node lists every running node as alive.
    pub(super) fn all_see_all(&self) -> bool {
        let running = || (0..self.nodes.len()).filter(|&number| self.nodes[number].is_some());
        running().all(|at| running().all(|of| self.status(at, of) == Some(Status::Alive)))
    }

    /// Runs the cluster until `is_done` returns `true`. Returns the time in seconds, or `None`
    /// after `limit` seconds.
    pub(super) fn seconds_until(
        &mut self,
        limit: u32,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<u32> {
        (1..=limit).find(|_| {
            self.run(SECOND);
            is_done(self)
        })
    }

    /// Returns how many events of all nodes begin with `text`.
    pub(super) fn count_events(&self, text: &str) -> usize {
        self.log
            .iter()
            .filter(|(.., event)| event.starts_with(text))
            .count()
    }

    /// Delivers a packet from an address that is no member's.
    pub(super) fn inject(&mut self, at: usize, bytes: &[u8]) {
        self.give(
            at,
            Stimulus::Datagram {
                from: addr(99),
                bytes,
            },
        );
    }

    /// Sends the last recorded stream to a node again, `times` times. Returns the sizes of the answers.
    pub(super) fn replay_stream(&mut self, at: usize, times: u64) -> Vec<usize> {
        let frame = self.tape.iter().rev().find_map(|(_, to, said)| match said {
            Said::Stream(frame) if *to == at => Some(frame.clone()),
            _ => None,
        });
        let (frame, node) = (
            frame.expect("a stream"),
            self.nodes[at].as_mut().expect("it runs"),
        );
        let mut outputs = Vec::new();
        for id in (0..times).map(|number| StreamId(1_000_001 + 2 * number)) {
            for event in [
                StreamEvent::Accepted { from: addr(99) },
                StreamEvent::Bytes(&frame),
            ] {
                let (at, stimulus) = (self.now, Stimulus::Stream { id, event });
                node.handle_into(Input { at, stimulus }, &mut outputs);
            }
        }
        let size = |output: &Output| match output {
            Output::Stream {
                action: StreamAction::Write(frame),
                ..
            } => Some(frame.len()),
            _ => None,
        };
        outputs.iter().filter_map(size).collect()
    }

    /// Events of one node as text, in order.
    pub(super) fn events(&self, number: usize) -> Vec<&str> {
        self.log
            .iter()
            .filter(|(_, at, _)| *at == number)
            .map(|(_, _, text)| text.as_str())
            .collect()
    }

    /// Runs the cluster for `duration` of virtual time.
    pub(super) fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let arrival = self.arrivals.keys().next().map(|&(at, _)| at);
            let deadline = self
                .nodes
                .iter()
                .enumerate()
                .filter_map(|(number, node)| Some((node.as_ref()?.next_deadline()?.at, number)))
                .min();
            let next = arrival.into_iter().chain(deadline.map(|(at, _)| at)).min();
            let Some(next) = next.filter(|&next| next <= end) else {
                break;
            };
            self.now = next;
            if arrival == Some(next) {
                let ((_, _), (number, arrival)) = self.arrivals.pop_first().expect("an arrival");
                self.arrive(number, arrival);
            } else if let Some((_, number)) = deadline {
                self.give(number, Stimulus::Tick);
            }
        }
        self.now = end;
    }

    fn arrive(&mut self, number: usize, arrival: Arrival) {
        match arrival {
            Arrival::Datagram { from, bytes } => self.give(
                number,
                Stimulus::Datagram {
                    from,
                    bytes: &bytes,
                },
            ),
            Arrival::Bytes { id, bytes } => {
                self.give(
                    number,
                    Stimulus::Stream {
                        id,
                        event: StreamEvent::Bytes(&bytes),
                    },
                );
            }
            Arrival::Persisted(id) => self.give(number, Stimulus::Persisted { id, result: Ok(()) }),
            Arrival::Stream { id, event } => self.give(number, Stimulus::Stream { id, event }),
        }
    }

    pub(super) fn give(&mut self, number: usize, stimulus: Stimulus<'_>) {
        let Some(node) = self.nodes[number].as_mut() else {
            return;
        };
        let outputs = node.handle(Input {
            at: self.now,
            stimulus,
        });
        self.handled(number, outputs);
    }

    pub(super) fn request(&mut self, number: usize, request: Request) -> RequestId {
        self.requests += 1;
        let (id, node) = (RequestId(self.requests), self.nodes[number].as_mut());
        let outputs = node.expect("it runs").request(self.now, id, request);
        self.handled(number, outputs);
        id
    }

    fn handled(&mut self, number: usize, outputs: Vec<Output>) {
        let node = self.nodes[number].as_ref().expect("it runs");
        self.checks.after_input(node, self.now);
        let notes = node.notes().to_vec();
        for output in outputs {
            self.perform(number, output);
        }
        for note in notes {
            let Note::SendFromNewPort(to, bytes) = note else {
                self.notes.push((number, note));
                continue;
            };
            let is_open = |peer: &usize| !self.deaf.contains(peer) && !self.filtered.contains(peer);
            if let Some(peer) = self.reach(number, to).filter(is_open) {
                let from = SocketAddr::new(addr(number).ip(), 50_000);
                self.send(peer, Arrival::Datagram { from, bytes });
            }
            self.request(number, Request::SentFromNewPort(to));
        }
    }

    pub(super) fn perform(&mut self, number: usize, output: Output) {
        match output {
            Output::Datagram { to, bytes, .. } => {
                self.packets += 1;
                if let Some(peer) = self
                    .reach(number, to)
                    .filter(|peer| !self.deaf.contains(peer) && bytes.len() <= self.mtu)
                    .filter(|&peer| !self.muted.contains(&(number, peer)))
                {
                    self.tape
                        .push((number, peer, Said::Datagram(bytes.clone())));
                    self.send(
                        peer,
                        Arrival::Datagram {
                            from: addr(number),
                            bytes,
                        },
                    );
                } else {
                    let (packets, total) = self.astray.entry(to).or_default();
                    (*packets, *total) = (*packets + 1, *total + bytes.len());
                }
            }
            Output::Stream { id, action, .. } => self.stream(number, id, action),
            Output::Event(event) => {
                if let Event::Query(query) = &*event {
                    self.queries.push((number, query.key));
                }
                self.log.push((self.now, number, show(&event)));
            }
            Output::Reply { id, reply } => {
                self.heard.push((self.now, number, id.0, (*reply).clone()));
                self.replies.insert((number, id.0), *reply);
            }
            Output::Log(log) => self.lines.push((number, *log)),
            Output::Persist { id, record } => {
                let name = self.node(number).config().name.clone();
                if let Persist::Snapshot { lines, replace } = *record
                    && let Some(file) = self.snapshots.get_mut(&name)
                {
                    file.truncate(if replace { 0 } else { file.len() });
                    file.extend(lines);
                    self.send(number, Arrival::Persisted(id));
                }
            }
            Output::Resolve { .. } => (),
        }
    }

    fn stream(&mut self, number: usize, id: StreamId, action: StreamAction) {
        match action {
            StreamAction::Connect(to) => match self.reach(number, to) {
                Some(peer) if self.closed.contains(&peer) => (),
                Some(peer) if self.nodes[peer].is_some() => {
                    self.accepted += 1;
                    let other = StreamId(self.accepted * 2 + 1);
                    self.peers.insert((number, id), (peer, other));
                    self.peers.insert((peer, other), (number, id));
                    let from = if self.has_gateway {
                        addr(250)
                    } else {
                        addr(number)
                    };
                    self.send(
                        peer,
                        Arrival::Stream {
                            id: other,
                            event: StreamEvent::Accepted { from },
                        },
                    );
                    self.send(
                        number,
                        Arrival::Stream {
                            id,
                            event: StreamEvent::Connected,
                        },
                    );
                }
                Some(_) => self.send_after(
                    self.refusal_delay,
                    number,
                    Arrival::Stream {
                        id,
                        event: StreamEvent::Failed(StreamError::Refused),
                    },
                ),
                None if matches!(to.ip(), IpAddr::V4(ip) if ip.octets()[..2] == [10, 8]) => {
                    self.send(
                        number,
                        Arrival::Stream {
                            id,
                            event: StreamEvent::Failed(StreamError::Refused),
                        },
                    );
                }
                // The connection attempt gets no response. The core's own timeout ends it.
                None => (),
            },
            StreamAction::Write(bytes) => {
                self.states += u64::from(is_state(self.node(number), &bytes, id));
                if let Some(&(peer, other)) = self
                    .peers
                    .get(&(number, id))
                    .filter(|(peer, _)| !self.is_cut(number, *peer))
                    .filter(|(peer, _)| {
                        bytes.len() <= 1_500 || self.narrow.is_disjoint(&[number, *peer].into())
                    })
                {
                    if id.is_ours() {
                        self.tape.push((number, peer, Said::Stream(bytes.clone())));
                    }
                    self.send(peer, Arrival::Bytes { id: other, bytes });
                }
            }
            StreamAction::Finish | StreamAction::Abort => {
                if let Some((peer, other)) = self.peers.remove(&(number, id)) {
                    self.send(
                        peer,
                        Arrival::Stream {
                            id: other,
                            event: StreamEvent::Closed,
                        },
                    );
                }
            }
        }
    }

    fn send(&mut self, to: usize, arrival: Arrival) {
        self.send_after(LATENCY, to, arrival);
    }

    fn send_after(&mut self, delay: Duration, to: usize, arrival: Arrival) {
        self.sequence += 1;
        self.arrivals
            .insert((self.now + delay, self.sequence), (to, arrival));
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cuts.contains(&(from, to))
    }

    fn reach(&self, from: usize, to: SocketAddr) -> Option<usize> {
        (0..self.nodes.len())
            .find(|&number| addr(number) == to)
            .filter(|&peer| !self.is_cut(from, peer))
    }
}
