//! SWIM messages (gossip-wire.md 4). Fields are written in alphabetical order and read in any
//! order. A structure may also be a list in upstream's order of declaration.

use alloc::vec::Vec;

use super::fields::{self, Field, Raw};
use super::{kind, serf, written};
use crate::base::coordinate::{AXES, Coordinate};
use crate::base::types::{Incarnation, Name, SeqNo, Versions};
use crate::formats::msgpack::{Optional, ReadError, Reader, Writer, structure};
use crate::wire::{
    Accused, Ack, Alive, IndirectPing, Message, NodeState, Ping, ReplyTo, SwimState, WireError,
    bounds,
};

/// First byte of an ack's payload: the version of its format (gossip-wire.md 7).
const PING_VERSION: u8 = 1;

/// Writes a message with its type byte. A Serf message is the content of a user message.
pub(super) fn write(message: &Message, writer: &mut Writer) {
    match message {
        Message::Ping(ping) => PingFields::write(writer.raw_byte(kind::PING), ping),
        Message::IndirectPing(ask) => {
            IndirectPingFields::write(writer.raw_byte(kind::INDIRECT_PING), ask)
        }
        Message::Ack(ack) => {
            AckFields::write(writer.raw_byte(kind::ACK), ack.seq, ack.coordinate.as_ref())
        }
        Message::Nack(seq) => NackFields::write(writer.raw_byte(kind::NACK), *seq),
        Message::Suspect(accused) => AccusedFields::write(writer.raw_byte(kind::SUSPECT), accused),
        Message::Dead(accused) => AccusedFields::write(writer.raw_byte(kind::DEAD), accused),
        Message::Alive(alive) => AliveFields::write(writer.raw_byte(kind::ALIVE), alive),
        Message::Serf(message) => serf::write(message, writer.raw_byte(kind::USER)),
    }
}

pub(super) fn read(kind: u8, reader: &mut Reader<'_>) -> Result<Message, WireError> {
    Ok(match kind {
        kind::PING => Message::Ping(read_ping(reader)?),
        kind::INDIRECT_PING => Message::IndirectPing(read_indirect_ping(reader)?),
        kind::ACK => Message::Ack(read_ack(reader)?),
        kind::NACK => Message::Nack(SeqNo(NackFields::read(reader)?.seq)),
        kind::SUSPECT => Message::Suspect(read_accused(reader)?),
        kind::DEAD => Message::Dead(read_accused(reader)?),
        kind::ALIVE => Message::Alive(AliveFields::read(reader)?.check()?),
        _ if kind <= kind::ERROR => return Err(WireError::Unexpected),
        _ => return Err(WireError::Magic(kind)),
    })
}

structure! {
    pub(super) PingFields<'a> from (ping: &Ping) {
        1 b"Node" node: Raw<'a> = &ping.node,
        0 b"SeqNo" seq: u32 = ping.seq.0,
        2 b"SourceAddr" source_ip: Raw<'a> = source_ip(&ping.source),
        4 b"SourceNode" source_node: Raw<'a> = source_node(&ping.source),
        3 b"SourcePort" source_port: u16 = source_port(&ping.source),
    }
}

pub(super) fn read_ping(reader: &mut Reader<'_>) -> Result<Ping, WireError> {
    let ping = PingFields::read(reader)?;
    Ok(Ping {
        seq: SeqNo(ping.seq),
        node: bounds::addressee(&ping.node)?,
        source: reply_to(&ping.source_ip, ping.source_port, &ping.source_node)?,
    })
}

structure! {
    IndirectPingFields<'a> from (ask: &IndirectPing) {
        4 b"Nack" nack: bool = ask.nack,
        3 b"Node" node: Raw<'a> = &ask.node,
        2 b"Port" port: u16 = ask.target.port(),
        0 b"SeqNo" seq: u32 = ask.seq.0,
        5 b"SourceAddr" source_ip: Raw<'a> = source_ip(&ask.source),
        7 b"SourceNode" source_node: Raw<'a> = source_node(&ask.source),
        6 b"SourcePort" source_port: u16 = source_port(&ask.source),
        1 b"Target" ip: Raw<'a> = ask.target.ip_bytes(),
    }
}

fn read_indirect_ping(reader: &mut Reader<'_>) -> Result<IndirectPing, WireError> {
    let ask = IndirectPingFields::read(reader)?;
    Ok(IndirectPing {
        seq: SeqNo(ask.seq),
        node: bounds::addressee(&ask.node)?,
        target: fields::addr(&ask.ip, ask.port)?,
        nack: ask.nack,
        source: reply_to(&ask.source_ip, ask.source_port, &ask.source_node)?,
    })
}

/// Returns the IP of a reply address. An empty reply address is omitted.
fn source_ip(source: &Option<ReplyTo>) -> Optional<&[u8]> {
    Optional(source.as_ref().map(|source| source.addr.ip_bytes()))
}

fn source_port(source: &Option<ReplyTo>) -> Optional<u16> {
    Optional(source.as_ref().map(|source| source.addr.port()))
}

fn source_node(source: &Option<ReplyTo>) -> Optional<&Name> {
    let node = source.as_ref().map(|source| &source.node);
    Optional(node.filter(|node| !node.as_bytes().is_empty()))
}

/// Returns `None` unless both address and port are given (gossip-wire.md 4.1).
fn reply_to(ip: &[u8], port: u16, node: &[u8]) -> Result<Option<ReplyTo>, WireError> {
    if ip.is_empty() || port == 0 {
        return Ok(None);
    }
    Ok(Some(ReplyTo {
        addr: fields::addr(ip, port)?,
        node: bounds::addressee(node)?,
    }))
}

// Acks on streams and forwarded acks have no coordinate.
structure! {
    pub(super) AckFields<'a> from (seq: SeqNo, coordinate: Option<&Coordinate>) {
        1 b"Payload" payload: Raw<'a> = coordinate.map(ack_payload),
        0 b"SeqNo" seq: u32 = seq.0,
    }
}

/// Reads an ack. It is valid even if its payload is not.
pub(super) fn read_ack(reader: &mut Reader<'_>) -> Result<Ack, WireError> {
    let ack = AckFields::read(reader)?;
    Ok(Ack {
        seq: SeqNo(ack.seq),
        coordinate: read_coordinate(&ack.payload),
    })
}

structure! {
    CoordinateFields from (coordinate: &Coordinate) {
        2 b"Adjustment" adjustment: f64 = coordinate.adjustment,
        1 b"Error" error: f64 = coordinate.error,
        3 b"Height" height: f64 = coordinate.height,
        0 b"Vec" vec: Option<[f64; AXES]> = coordinate.vec.as_slice(),
    }
}

fn ack_payload(coordinate: &Coordinate) -> Vec<u8> {
    written(|writer| CoordinateFields::write(writer.raw_byte(PING_VERSION), coordinate))
}

/// Decodes the payload of an ack. Returns `None` unless it is a coordinate with our dimensions.
fn read_coordinate(payload: &[u8]) -> Option<Coordinate> {
    let behind = payload.strip_prefix(&[PING_VERSION])?;
    let coordinate = CoordinateFields::read(&mut Reader::whole(behind)).ok()?;
    Some(Coordinate {
        vec: coordinate.vec?,
        error: coordinate.error,
        adjustment: coordinate.adjustment,
        height: coordinate.height,
    })
}

structure! {
    NackFields from (seq: SeqNo) {
        0 b"SeqNo" seq: u32 = seq.0,
    }
}

structure! {
    AccusedFields<'a> from (accused: &Accused) {
        2 b"From" from: Raw<'a> = &accused.from,
        0 b"Incarnation" incarnation: u32 = accused.incarnation.0,
        1 b"Node" node: Raw<'a> = &accused.node,
    }
}

fn read_accused(reader: &mut Reader<'_>) -> Result<Accused, WireError> {
    let accused = AccusedFields::read(reader)?;
    Ok(Accused {
        node: bounds::member(&accused.node)?,
        incarnation: Incarnation(accused.incarnation),
        from: bounds::member(&accused.from)?,
    })
}

structure! {
    AliveFields<'a> from (alive: &Alive) {
        2 b"Addr" ip: Raw<'a> = alive.addr.ip_bytes(),
        0 b"Incarnation" incarnation: u32 = alive.incarnation.0,
        4 b"Meta" meta: Raw<'a> = alive.meta.as_bytes(),
        1 b"Node" node: Raw<'a> = &alive.node,
        3 b"Port" port: u16 = alive.addr.port(),
        5 b"Vsn" versions: Raw<'a> = alive.versions.0.as_slice(),
    }
}

impl AliveFields<'_> {
    fn check(self) -> Result<Alive, WireError> {
        Ok(Alive {
            node: bounds::member(&self.node)?,
            incarnation: Incarnation(self.incarnation),
            addr: fields::addr(&self.ip, self.port)?,
            meta: bounds::meta(&self.meta)?,
            versions: fields::versions(&self.versions)?,
        })
    }
}

// An entry of a push/pull: an alive message with a state.
structure! {
    pub(super) NodeFields<'a> from (NodeState { alive, state }: &NodeState) {
        1 b"Addr" ip: Raw<'a> = alive.addr.ip_bytes(),
        4 b"Incarnation" incarnation: u32 = alive.incarnation.0,
        3 b"Meta" meta: Raw<'a> = alive.meta.as_bytes(),
        0 b"Name" node: Raw<'a> = &alive.node,
        2 b"Port" port: u16 = alive.addr.port(),
        5 b"State" state: i64 = *state as u64,
        6 b"Vsn" versions: Raw<'a> = alive.versions.0.as_slice(),
    }
}

/// Reads an entry of a push/pull. Returns `None` if one of its values is out of range. The other
/// members are not affected. If it `is_lenient`, an alive member may lack its versions, too.
pub(super) fn read_node(
    reader: &mut Reader<'_>,
    is_lenient: bool,
) -> Result<Option<NodeState>, WireError> {
    let mut entry = NodeFields::read(reader)?;
    let state = match entry.state {
        0 => SwimState::Alive,
        1 => SwimState::Suspect,
        2 => SwimState::Dead,
        3 => SwimState::Left,
        _ => return Ok(None),
    };
    // For a member that is not alive only name and incarnation matter.
    if (is_lenient || state != SwimState::Alive) && entry.versions.len() < Versions::CURRENT.0.len()
    {
        entry.versions = Versions::default().0.to_vec().into();
    }
    let alive = AliveFields {
        ip: entry.ip,
        incarnation: entry.incarnation,
        meta: entry.meta,
        node: entry.node,
        port: entry.port,
        versions: entry.versions,
    };
    Ok(alive.check().ok().map(|alive| NodeState { alive, state }))
}
