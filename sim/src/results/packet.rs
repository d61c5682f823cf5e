//! A line of the packet trace, and the words for the messages in it. Payloads are never shown,
//! because those of key operations are secret.

use std::fmt;

use serde_json::{Value, json};
use villein_core::Time;
use villein_core::internal::wire::{
    Incoming, Mark, Message, SerfMessage, StreamMessage, memberlist,
};

use crate::describe::words::counted;

/// The packets of a run, in the order in which they were sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Packets {
    pub(crate) kept: Vec<Packet>,
    /// The number of later ones that exceed the limit.
    pub(crate) left_out: usize,
}

/// A datagram, an attempt to connect, or a message on a stream.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) at: Time,
    /// The name of a host, or else an address.
    pub(crate) from: String,
    pub(crate) to: String,
    pub(crate) transport: Transport,
    pub(crate) messages: Vec<String>,
    pub(crate) bytes: usize,
    pub(crate) fate: PacketFate,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

impl Transport {
    const fn name(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
        }
    }
}

/// What has become of a packet by the end of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PacketFate {
    InFlight,
    /// `problem` says why the receiver could not use it, or not yet.
    Arrived {
        at: Time,
        problem: Option<String>,
    },
    Lost(String),
}

impl Packet {
    pub(crate) fn json(&self) -> Value {
        let (arrived, problem, lost) = match &self.fate {
            PacketFate::InFlight => (None, None, None),
            PacketFate::Arrived { at, problem } => (Some(at.as_nanos()), problem.as_ref(), None),
            PacketFate::Lost(cause) => (None, None, Some(cause)),
        };
        json!({
            "t_ns": self.at.as_nanos(), "kind": "packet", "from": self.from, "to": self.to,
            "transport": self.transport.name(), "messages": self.messages, "bytes": self.bytes,
            "arrived_ns": arrived, "problem": problem, "lost": lost,
        })
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (transport, messages) = (self.transport.name(), self.messages.join(", "));
        write!(f, "{} -> {}  {transport}  {messages}", self.from, self.to)?;
        if self.bytes > 0 {
            write!(f, "  {}", counted(self.bytes, "byte"))?;
        }
        match &self.fate {
            PacketFate::InFlight => f.write_str("  still in flight"),
            PacketFate::Lost(cause) => write!(f, "  lost: {cause}"),
            PacketFate::Arrived { at, problem } => {
                let tenths = at.since(self.at).as_micros() / 100;
                write!(f, "  arrived after {}.{}ms", tenths / 10, tenths % 10)?;
                problem.iter().try_for_each(|it| write!(f, ", {it}"))
            }
        }
    }
}

/// Describes the messages and the mark of a datagram, in their order.
pub(crate) fn contents(incoming: &Incoming) -> Vec<String> {
    let mut parts = Vec::from_iter(incoming.messages.iter().map(|it| message(&it.message)));
    if let Some(mark) = incoming.mark {
        let text = match mark {
            Mark::Direct => "direct".to_owned(),
            Mark::Checksum(sum) => format!("checksum {sum}"),
        };
        parts.insert(mark.position(), text);
    }
    parts
}

fn message(message: &Message) -> String {
    match message {
        Message::Ping(ping) => format!("ping {}", ping.seq.0),
        Message::IndirectPing(ping) => format!("ping-req {} for {}", ping.seq.0, ping.node),
        Message::Ack(ack) => format!("ack {}", ack.seq.0),
        Message::Nack(seq) => format!("nack {}", seq.0),
        Message::Suspect(accused) => format!("suspect {}", accused.node),
        Message::Alive(alive) => format!("alive {}", alive.node),
        Message::Dead(accused) if accused.from == accused.node => format!("left {}", accused.node),
        Message::Dead(accused) => format!("dead {}", accused.node),
        Message::Serf(message) => serf_message(message),
    }
}

fn serf_message(message: &SerfMessage) -> String {
    let text = String::from_utf8_lossy;
    match message {
        SerfMessage::Leave(intent) if intent.prune => format!("prune {}", intent.node),
        SerfMessage::Leave(intent) => format!("leave {}", intent.node),
        SerfMessage::Join(intent) => format!("join {}", intent.node),
        SerfMessage::Event(event) => format!("event {} (time {})", text(&event.name), event.ltime),
        SerfMessage::Query(query) => match villein_core::internal::carried_message(query) {
            Some(name) => name.to_owned(),
            None => format!("query {} (time {})", text(&query.name), query.ltime),
        },
        SerfMessage::Response(it) if it.ack => format!("query ack of {}", it.from),
        SerfMessage::Response(it) => format!("response of {}", it.from),
        SerfMessage::Relay(it) => format!("relay from {} to {}", it.response.from, it.node),
        SerfMessage::RelayedPing(it) => format!("relayed ping for {}", it.node),
    }
}

pub(crate) fn stream_message(message: &StreamMessage) -> String {
    match message {
        StreamMessage::Ping(ping) => format!("ping {}", ping.seq.0),
        StreamMessage::Ack(seq) => format!("ack {}", seq.0),
        StreamMessage::PushPull(state) => {
            let join = if state.join { " to join" } else { "" };
            format!(
                "push/pull{join} with {}",
                counted(state.nodes.len(), "member")
            )
        }
        StreamMessage::Digest(_) => "push/pull digest".to_owned(),
        StreamMessage::Error(text) => format!("error \"{text}\""),
        StreamMessage::User(bytes) => match memberlist::decode_serf(bytes) {
            Ok(message) => serf_message(&message),
            Err(_) => "data".to_owned(),
        },
    }
}
