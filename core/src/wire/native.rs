//! The native encoding: postcard, used between agents of this project.
//!
//! The messages in `message.rs` define it: serde encodes their fields in the order of declaration.
//! A received length or count never reserves memory, and the limits of `limits.rs` are checked
//! before anything is copied.

use alloc::vec::Vec;

use postcard::{DecodeError, DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};

use super::{Budget, Message, SerfMessage, StreamMessage, UserEvent, WireError, bounds};
use crate::base::limits;
use crate::base::text::prefix;

pub(crate) mod fields;
mod frame;
pub(crate) mod push_pull;
mod query;
#[cfg(test)]
mod tests;

pub use super::message::VERSION;
pub use super::parts::PART_OVERHEAD;
pub use frame::{MAGIC, open_stream, packet_overhead, seal_packet, seal_parts, seal_stream};
pub(crate) use frame::{read_packet, stream_len};
#[cfg(test)]
pub(crate) use tests::{open_packet, open_packet_with};

/// First bytes of the messages in a packet.
mod kind {
    pub(super) const PING: u8 = 0;
    pub(super) const INDIRECT_PING: u8 = 1;
    pub(super) const ACK: u8 = 2;
    pub(super) const NACK: u8 = 3;
    pub(super) const SUSPECT: u8 = 4;
    pub(super) const ALIVE: u8 = 5;
    pub(super) const DEAD: u8 = 6;
    pub(super) const LEAVE: u8 = 7;
    pub(super) const JOIN: u8 = 8;
    pub(super) const EVENT: u8 = 9;
    pub(super) const QUERY: u8 = 10;
    pub(super) const RESPONSE: u8 = 11;
    pub(super) const RELAY: u8 = 12;
}

/// First bytes of the messages on a stream.
mod stream_kind {
    pub(super) const PING: u8 = 0;
    pub(super) const ACK: u8 = 1;
    pub(super) const PUSH_PULL: u8 = 2;
    pub(super) const ERROR: u8 = 3;
    pub(super) const USER: u8 = 4;
    pub(super) const DIGEST: u8 = 5;
}

/// Appends one encoded message.
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    match message {
        Message::Ping(ping) => append(kind::PING, ping, out),
        Message::IndirectPing(ask) => append(kind::INDIRECT_PING, ask, out),
        Message::Ack(ack) => append(kind::ACK, ack, out),
        Message::Nack(seq) => append(kind::NACK, seq, out),
        Message::Suspect(accused) => append(kind::SUSPECT, accused, out),
        Message::Alive(alive) => append(kind::ALIVE, alive, out),
        Message::Dead(accused) => append(kind::DEAD, accused, out),
        Message::Serf(SerfMessage::Leave(intent)) => append(kind::LEAVE, intent, out),
        Message::Serf(SerfMessage::Join(intent)) => append(kind::JOIN, intent, out),
        Message::Serf(SerfMessage::Event(event)) => append(kind::EVENT, event, out),
        Message::Serf(SerfMessage::Query(query)) => {
            out.push(kind::QUERY);
            query::append(query, out);
        }
        Message::Serf(SerfMessage::Response(response)) => append(kind::RESPONSE, response, out),
        Message::Serf(SerfMessage::Relay(relay)) => append(kind::RELAY, relay, out),
        Message::Serf(SerfMessage::RelayedPing(_)) => debug_assert!(false, "no node sends it"),
    }
}

/// Decodes one message, which must fill `bytes` completely.
///
/// # Errors
/// [`WireError::Truncated`], [`WireError::Malformed`] (also for trailing bytes),
/// [`WireError::OutOfRange`] or [`WireError::TooCostly`].
pub fn decode(bytes: &[u8]) -> Result<Message, WireError> {
    decode_within(bytes, &mut Budget::datagram(bytes.len()))
}

/// Decodes one message of a packet like [`decode`]. All messages of a packet share the `budget`.
// Without inlining, each layer copies the message.
#[inline(always)]
pub(crate) fn decode_within(bytes: &[u8], budget: &mut Budget) -> Result<Message, WireError> {
    // Each byte is copied at most once.
    budget.allocate(bytes.len())?;
    let (&kind, rest) = bytes.split_first().ok_or(WireError::Truncated)?;
    Ok(match kind {
        kind::PING => Message::Ping(only(rest)?),
        kind::INDIRECT_PING => Message::IndirectPing(only(rest)?),
        kind::ACK => Message::Ack(only(rest)?),
        kind::NACK => Message::Nack(only(rest)?),
        kind::SUSPECT => Message::Suspect(only(rest)?),
        kind::ALIVE => Message::Alive(only(rest)?),
        kind::DEAD => Message::Dead(only(rest)?),
        kind::LEAVE => Message::Serf(SerfMessage::Leave(only(rest)?)),
        kind::JOIN => Message::Serf(SerfMessage::Join(only(rest)?)),
        kind::EVENT => {
            let event: UserEvent = only(rest)?;
            bounds::event(&event.name, &event.payload)?;
            Message::Serf(SerfMessage::Event(event))
        }
        kind::QUERY => Message::Serf(SerfMessage::Query(query::read(rest, budget)?.into())),
        kind::RESPONSE => Message::Serf(SerfMessage::Response(only(rest)?)),
        kind::RELAY => Message::Serf(SerfMessage::Relay(only(rest)?)),
        _ => return Err(WireError::Malformed),
    })
}

/// Appends an encoded stream message.
fn encode_stream(message: &StreamMessage, out: &mut Vec<u8>) {
    match message {
        StreamMessage::Ping(ping) => append(stream_kind::PING, ping, out),
        StreamMessage::Ack(seq) => append(stream_kind::ACK, seq, out),
        StreamMessage::Error(text) => {
            let text = prefix(text, limits::ERROR_BYTES_MAX);
            append(stream_kind::ERROR, text, out);
        }
        StreamMessage::User(message) => append(stream_kind::USER, message, out),
        StreamMessage::Digest(digest) => append(stream_kind::DIGEST, digest, out),
        StreamMessage::PushPull(state) => {
            out.push(stream_kind::PUSH_PULL);
            push_pull::append(state, out);
        }
    }
}

/// Decodes a stream message, which must fill `bytes` completely.
fn decode_stream(bytes: &[u8]) -> Result<StreamMessage, WireError> {
    let (&kind, rest) = bytes.split_first().ok_or(WireError::Truncated)?;
    Ok(match kind {
        stream_kind::PING => StreamMessage::Ping(only(rest)?),
        stream_kind::ACK => StreamMessage::Ack(only(rest)?),
        stream_kind::PUSH_PULL => StreamMessage::PushPull(push_pull::read(rest)?),
        stream_kind::ERROR => match only::<&str>(rest)? {
            text if text.len() > limits::ERROR_BYTES_MAX => return Err(WireError::OutOfRange),
            text => StreamMessage::Error(text.into()),
        },
        stream_kind::USER => StreamMessage::User(only::<&[u8]>(rest)?.into()),
        stream_kind::DIGEST => StreamMessage::Digest(only(rest)?),
        _ => return Err(WireError::Malformed),
    })
}

/// Decodes a value that fills `bytes` completely.
#[inline(always)]
fn only<'a, T: Deserialize<'a>>(mut bytes: &'a [u8]) -> Result<T, WireError> {
    let value = take(&mut bytes)?;
    if bytes.is_empty() {
        Ok(value)
    } else {
        Err(WireError::Malformed)
    }
}

#[inline(always)]
fn take<'a, T: Deserialize<'a>>(rest: &mut &'a [u8]) -> Result<T, WireError> {
    let mut reader = postcard::Deserializer::from_bytes(rest);
    let value = T::deserialize(&mut reader).map_err(|error| {
        if error == DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd)) {
            WireError::Truncated
        } else if matches!(error, DeserializerError::Custom(_)) {
            // From a check in `fields.rs`, or an unknown variant.
            WireError::OutOfRange
        } else {
            WireError::Malformed
        }
    })?;
    *rest = reader.finalize().map_err(|_| WireError::Malformed)?;
    Ok(value)
}

fn append(kind: u8, value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    out.push(kind);
    push(value, out);
}

/// Appends the encoding of a value.
pub(crate) fn push(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    let done = postcard::to_extend(value, out);
    debug_assert!(
        done.is_ok(),
        "a message has only what postcard can write: {done:?}"
    );
}
