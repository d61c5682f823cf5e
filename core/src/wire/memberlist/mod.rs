//! HashiCorp's encoding: MessagePack, as used by Serf since 0.8.0 (gossip-wire.md).
//!
//! Encoders produce the same bytes as upstream. Decoders accept what upstream accepts, within
//! [`Budget`]s and the limits of `limits.rs`. A received length or count never reserves memory.

use alloc::vec::Vec;

use super::{Budget, Message, SerfMessage, WireError};
use crate::formats::msgpack::{Dialect, Reader, Writer};

mod crypt;
mod fields;
mod listing;
mod lzw;
mod lzw_encoder;
mod packet;
mod push_pull;
mod serf;
mod stream;
mod swim;

pub use super::parts::PART_OVERHEAD;
pub use listing::{Answer, Listing, open_answer};
pub(crate) use packet::read_packet;
pub use packet::{PacketForm, packet_overhead, seal_parts};
pub use serf::{event, query, relay, response};
pub use stream::{Progress, seal_stream};
pub(crate) use stream::{is_first_byte, read_message, read_stream};

/// Type bytes of messages (gossip-wire.md 4).
mod kind {
    pub(super) const PING: u8 = 0;
    pub(super) const INDIRECT_PING: u8 = 1;
    pub(super) const ACK: u8 = 2;
    pub(super) const SUSPECT: u8 = 3;
    pub(super) const ALIVE: u8 = 4;
    pub(super) const DEAD: u8 = 5;
    pub(super) const PUSH_PULL: u8 = 6;
    pub(super) const COMPOUND: u8 = 7;
    pub(super) const USER: u8 = 8;
    pub(super) const COMPRESSED: u8 = 9;
    pub(super) const ENCRYPTED: u8 = 10;
    pub(super) const NACK: u8 = 11;
    pub(super) const CRC: u8 = 12;
    pub(super) const ERROR: u8 = 13;
}

/// Appends one encoded message with its type byte.
pub fn encode(message: &Message, out: &mut Vec<u8>) {
    let mut writer = Writer::append_to(Dialect::Gossip, core::mem::take(out));
    swim::write(message, &mut writer);
    *out = writer.finish();
}

/// Decodes one message that starts with its type byte. Trailing bytes are ignored, as in upstream.
///
/// # Errors
/// [`WireError::Truncated`], [`WireError::Malformed`], [`WireError::OutOfRange`],
/// [`WireError::Unexpected`] for a kind that is not a single message, or [`WireError::TooCostly`].
pub fn decode(bytes: &[u8], budget: &mut Budget) -> Result<Message, WireError> {
    // Each byte is read once and copied at most once.
    budget.spend(bytes.len().saturating_mul(2))?;
    budget.allocate(bytes.len())?;
    match bytes.split_first() {
        None => Err(WireError::Truncated),
        Some((&kind::USER, behind)) => serf::read(behind, budget).map(Message::Serf),
        Some((&kind, behind)) => swim::read(kind, &mut Reader::whole(behind)),
    }
}

/// Decodes a Serf message that starts with its own type byte.
///
/// # Errors
/// Those of [`decode`].
pub fn decode_serf(bytes: &[u8]) -> Result<SerfMessage, WireError> {
    serf::read(bytes, &mut Budget::datagram(bytes.len()))
}

/// Encodes a message for [`decode_serf`].
pub(crate) fn encode_serf(message: &SerfMessage) -> Vec<u8> {
    written(|writer| serf::write(message, writer))
}

/// Returns the bytes that `write` produces.
fn written(write: impl FnOnce(&mut Writer)) -> Vec<u8> {
    let mut writer = Writer::new(Dialect::Gossip);
    write(&mut writer);
    writer.finish()
}
