//! Opens packets for tests. Unlike `Incoming::open`, this accepts only the native encoding.

use alloc::vec::Vec;

use super::read_packet;
use crate::wire::label::{check_label, split_label};
use crate::wire::{Budget, Envelope, Message, WireError};

/// The messages of a packet.
#[derive(Debug)]
pub(crate) struct Packet {
    /// The messages in their original order.
    pub(crate) messages: Vec<Message>,
    /// Number of parts that could not be decoded.
    pub(crate) bad: u32,
}

/// Decrypts and decodes a packet.
///
/// # Errors
/// Returns an error if nothing in the packet is usable. An undecodable part is not an error.
pub(crate) fn open_packet(bytes: &[u8], envelope: Envelope<'_>) -> Result<Packet, WireError> {
    let mut messages = Vec::new();
    let bad = open_packet_with(bytes, envelope, &mut Vec::new(), &mut messages)?;
    Ok(Packet { messages, bad })
}

/// Decodes a packet like [`open_packet`], but appends its messages to `messages` and returns the
/// number of undecodable parts. An encrypted packet is decrypted in `scratch`, whose content is
/// overwritten.
///
/// # Errors
/// Those of [`open_packet`]. `messages` is unchanged then.
pub(crate) fn open_packet_with(
    bytes: &[u8],
    envelope: Envelope<'_>,
    scratch: &mut Vec<u8>,
    messages: &mut Vec<Message>,
) -> Result<u32, WireError> {
    let (label, behind) = split_label(bytes)?.ok_or(WireError::Truncated)?;
    check_label(label, envelope.label)?;
    read_packet(
        behind,
        envelope,
        scratch,
        &mut Budget::datagram(bytes.len()),
        &mut |message, _| messages.push(message),
    )
}
