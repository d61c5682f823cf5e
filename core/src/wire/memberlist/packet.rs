//! The layers of a datagram, from outside to inside (gossip-wire.md 1): label, encryption,
//! checksum, compression, compound, message.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::{crypt, decode, kind, lzw};
use crate::base::limits;
use crate::wire::label::{label_overhead, push_label};
use crate::wire::nonce::NonceSource;
use crate::wire::parts::{self, PART_OVERHEAD};
use crate::wire::{Budget, Envelope, Incoming, WireError};

/// Bytes of a compound's type and count.
const COMPOUND_HEADER: usize = 2;
/// Bytes of the checksum's type and value.
const CRC_HEADER: usize = 5;

/// Options for building a datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketForm {
    /// Whether to add a checksum. Only for members that support memberlist protocol 5
    /// (gossip-wire.md 1.3).
    pub crc: bool,
    /// Whether to compress the datagram if that makes it shorter.
    pub compress: bool,
}

/// Returns the bytes that a packet needs in addition to its messages. The checksum is not included,
/// because upstream's packets may exceed the limit by its five bytes (gossip-wire.md 1.6).
pub const fn packet_overhead(envelope: Envelope<'_>) -> usize {
    let seal = if envelope.keyring.is_empty() {
        0
    } else {
        crypt::SEAL_BYTES
    };
    label_overhead(envelope.label)
        .saturating_add(seal)
        .saturating_add(COMPOUND_HEADER)
}

/// Builds a packet from encoded messages and encrypts it if there are keys.
///
/// # Panics
/// Panics if there are more than [`limits::PARTS_MAX`] parts, or if a part is empty or longer than
/// a datagram. Also panics if the label is longer than [`limits::LABEL_BYTES_MAX`]. The sender
/// respects these limits when it selects messages.
pub fn seal_parts<'a>(
    parts: impl Iterator<Item = &'a [u8]> + Clone,
    envelope: Envelope<'_>,
    nonce: impl NonceSource,
    form: PacketForm,
) -> Box<[u8]> {
    let (count, body) = parts::measure(parts.clone());
    let mut out = Vec::with_capacity(
        packet_overhead(envelope)
            .saturating_add(CRC_HEADER)
            .saturating_add(body),
    );
    push_label(envelope.label, &mut out);
    // The headers of encryption and checksum get their space now, so that the body is never moved.
    let head_at = out.len();
    if !envelope.keyring.is_empty() {
        out.resize(head_at.saturating_add(crypt::HEAD_BYTES), 0);
    }
    let crc_at = out.len();
    if form.crc {
        out.resize(crc_at.saturating_add(CRC_HEADER), 0);
    }
    let body_at = out.len();
    push_body(parts, count, &mut out);
    if form.compress {
        compress_from(&mut out, body_at);
    }
    if form.crc {
        write_crc(&mut out, crc_at);
    }
    if !envelope.keyring.is_empty() {
        crypt::seal(&mut out, head_at, envelope, envelope.label, nonce);
    }
    out.into_boxed_slice()
}

/// Appends a single message as it is, or several as a compound.
fn push_body<'a>(parts: impl Iterator<Item = &'a [u8]> + Clone, count: usize, out: &mut Vec<u8>) {
    if count > 1 {
        out.extend_from_slice(&[kind::COMPOUND, u8::try_from(count).unwrap_or_default()]);
        for part in parts.clone() {
            out.extend_from_slice(&parts::length(part));
        }
    }
    for part in parts {
        out.extend_from_slice(part);
    }
}

/// Compresses everything after `body_at`, if that makes it shorter.
fn compress_from(out: &mut Vec<u8>, body_at: usize) {
    let plain = out.get(body_at..).unwrap_or_default();
    if plain.len() < limits::COMPRESS_BYTES_MIN {
        return;
    }
    if let Some(compressed) =
        Some(lzw::compress(plain)).filter(|compressed| compressed.len() < plain.len())
    {
        out.truncate(body_at);
        out.extend_from_slice(&compressed);
    }
}

fn write_crc(out: &mut [u8], crc_at: usize) {
    let (head, body) = out
        .split_at_mut_checked(crc_at.saturating_add(CRC_HEADER))
        .unwrap_or_default();
    let crc = crc32fast::hash(body).to_be_bytes();
    if let Some((first, place)) = head.get_mut(crc_at..).and_then(<[u8]>::split_first_mut) {
        *first = kind::CRC;
        place.copy_from_slice(&crc);
    }
}

/// Decodes a packet without its label. Returns the number of its messages that could not be
/// decoded.
///
/// # Errors
/// Returns an error if nothing in the packet is usable. An undecodable part of a compound is not an
/// error.
pub(crate) fn read_packet(
    bytes: &[u8],
    envelope: Envelope<'_>,
    incoming: &mut Incoming,
    budget: &mut Budget,
) -> Result<u32, WireError> {
    if envelope.keyring.is_empty() {
        return read_checked(bytes, incoming, budget);
    }
    let mut plain = core::mem::take(&mut incoming.plain);
    let read = crypt::open(bytes, envelope, envelope.label, &mut plain, budget)
        .and_then(|()| read_checked(&plain, incoming, budget));
    incoming.plain = plain;
    read
}

/// Verifies the checksum, if there is one. It is only valid here. Anywhere else its type byte is an
/// unknown kind of message.
fn read_checked(
    bytes: &[u8],
    incoming: &mut Incoming,
    budget: &mut Budget,
) -> Result<u32, WireError> {
    match bytes {
        [kind::CRC, a, b, c, d, behind @ ..] => {
            budget.spend(behind.len())?;
            if crc32fast::hash(behind) != u32::from_be_bytes([*a, *b, *c, *d]) {
                return Err(WireError::Checksum);
            }
            read_any(behind, limits::NESTING_MAX, incoming, budget)
        }
        _ => read_any(bytes, limits::NESTING_MAX, incoming, budget),
    }
}

fn read_any(
    bytes: &[u8],
    depth: u8,
    incoming: &mut Incoming,
    budget: &mut Budget,
) -> Result<u32, WireError> {
    let inner = || depth.checked_sub(1).ok_or(WireError::Nested);
    match bytes.split_first() {
        None => Err(WireError::Truncated),
        Some((&kind::COMPOUND, behind)) => read_compound(behind, inner()?, incoming, budget),
        Some((&kind::COMPRESSED, behind)) => {
            let inner = inner()?;
            let plain = lzw::expand(behind, limits::DATAGRAM_BYTES_MAX, budget)?;
            read_any(&plain, inner, incoming, budget)
        }
        Some(_) => {
            // The list of messages doubles its capacity when it is full.
            budget.allocate(size_of::<crate::wire::Received>().saturating_mul(2))?;
            if incoming.messages.len() >= limits::PARTS_MAX {
                return Err(WireError::TooCostly);
            }
            incoming.push(decode(bytes, budget)?, bytes, budget)?;
            Ok(0)
        }
    }
}

/// Decodes the parts of a compound. An undecodable part does not affect the others. An incomplete
/// part and everything after it count as one.
fn read_compound(
    bytes: &[u8],
    depth: u8,
    incoming: &mut Incoming,
    budget: &mut Budget,
) -> Result<u32, WireError> {
    budget.spend(bytes.len())?;
    let (&count, behind) = bytes.split_first().ok_or(WireError::Truncated)?;
    let table = usize::from(count).saturating_mul(PART_OVERHEAD);
    let (lengths, mut bodies) = behind.split_at_checked(table).ok_or(WireError::Truncated)?;
    let mut bad = 0_u32;
    for length in lengths.as_chunks::<PART_OVERHEAD>().0 {
        let Some((part, rest)) = bodies.split_at_checked(usize::from(u16::from_be_bytes(*length)))
        else {
            return Ok(bad.saturating_add(1));
        };
        bodies = rest;
        bad = bad.saturating_add(read_any(part, depth, incoming, budget).unwrap_or(1));
    }
    Ok(bad)
}
