//! Builds the packets, messages and commands of tests.

use villein_core::internal::wire::EventsAt;

use super::*;

/// Packs messages into an unencrypted packet.
pub(crate) fn packet(messages: &[Message]) -> Box<[u8]> {
    pack(messages, OPEN)
}

/// Packs messages into a packet that is encrypted with the key.
pub(crate) fn sealed(messages: &[Message], bytes: &[u8]) -> Box<[u8]> {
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
pub(crate) fn unpack(bytes: &[u8]) -> Vec<Message> {
    let mut incoming = villein_core::internal::wire::Incoming::default();
    let read = incoming.open(
        bytes,
        OPEN,
        &mut villein_core::internal::wire::Budget::datagram(bytes.len()),
    );
    let bad = read.expect("a packet of our own");
    assert_eq!(bad, 0, "a part of our own packet cannot be read");
    incoming.messages.into_iter().map(|it| it.message).collect()
}

/// Returns an alive message of node `number`.
pub(crate) fn alive(number: usize, incarnation: u32) -> Alive {
    let (incarnation, meta) = (Incarnation(incarnation), signed(&Tags::new()));
    Alive {
        incarnation,
        meta,
        ..Alive::new(name(number), addr(number))
    }
}

pub(crate) fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs
        .iter()
        .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
        .collect()
}

/// Returns the reply address of node `number`.
pub(crate) fn reply_to(number: usize) -> ReplyTo {
    ReplyTo {
        addr: GossipAddr::from(addr(number)),
        node: name(number),
    }
}

/// Returns metadata with the marker for native support.
pub(crate) fn signed(tags: &Tags) -> Meta {
    config(0, Profile::Lan)
        .encode_tags(tags)
        .expect("short tags")
}

/// Returns the content of a suspect or dead message about `node` from `from`.
pub(crate) fn accused(node: usize, incarnation: u32, from: usize) -> Accused {
    Accused {
        node: name(node),
        incarnation: Incarnation(incarnation),
        from: name(from),
    }
}

/// Returns a join intent of node `node`.
pub(crate) fn join(node: usize, ltime: u64) -> Message {
    Message::Serf(SerfMessage::Join(Intent {
        ltime: LamportTime(ltime),
        node: name(node),
        prune: false,
    }))
}

/// Returns a leave intent of node `node`.
pub(crate) fn leave(node: usize, ltime: u64) -> Message {
    Message::Serf(SerfMessage::Leave(Intent {
        ltime: LamportTime(ltime),
        node: name(node),
        prune: false,
    }))
}

/// Returns a user event without a payload.
pub(crate) fn event(ltime: u64, name: &str) -> Message {
    let (ltime, name) = (LamportTime(ltime), name.as_bytes().into());
    Message::Serf(SerfMessage::Event(UserEvent {
        ltime,
        name,
        payload: [].into(),
        coalesce: false,
    }))
}

/// Returns a query of node 1. It requests no acks.
pub(crate) fn query(ltime: u64, id: u32, name: &str) -> Query {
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
pub(crate) fn query_message(query: Query) -> Message {
    Message::Serf(SerfMessage::Query(query.into()))
}

/// Returns the response of node `from` to a query.
pub(crate) fn response(query: &Query, from: usize, payload: &[u8]) -> QueryResponse {
    QueryResponse {
        ltime: query.ltime,
        id: query.id,
        from: name(from),
        ack: false,
        payload: payload.into(),
    }
}

/// Returns a request to ping `node` at `target`.
pub(crate) fn indirect_ping(seq: u32, node: impl Into<Name>, target: SocketAddr) -> Message {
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
pub(crate) fn ping(seq: u32) -> Message {
    Message::Ping(Ping {
        seq: SeqNo(seq),
        node: name(0),
        source: None,
    })
}

/// Returns the push/pull of a joining node that lists these nodes as alive.
pub(crate) fn view_of(numbers: impl IntoIterator<Item = usize>) -> PushPull {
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
pub(crate) fn join_through(target: &str) -> Command {
    Command::Join {
        targets: [target.into()].into(),
        replay: false,
    }
}

/// Returns the setting to join through these targets until it succeeds, or `max` times more if that
/// is not 0.
pub(crate) fn retry_join(targets: &[&str], interval: Duration, max: u32) -> Option<RetryJoin> {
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
pub(crate) fn send_event(name: &str, payload: &[u8]) -> Command {
    Command::UserEvent {
        name: name.as_bytes().into(),
        payload: payload.into(),
        coalesce: false,
    }
}

/// Returns a question to all members that requests acks.
pub(crate) fn question(name: &str) -> Question {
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
pub(crate) fn ask(question: Question) -> Command {
    Command::Query(question.into())
}

/// Returns the events of a push/pull without the entry that has their ages.
pub(crate) fn real_events(state: &PushPull) -> impl Iterator<Item = &EventsAt> {
    state.serf.events.iter().filter(|at| at.ltime.0 > 0)
}
