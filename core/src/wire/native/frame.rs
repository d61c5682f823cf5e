//! The frames around native messages: label, header, encryption or checksum, and the parts of a
//! packet.
//!
//! ```text
//! packet:  [f4 len label] b5 version 0 crc32(4)            parts
//!          [f4 len label] b5 version 1 nonce(12)           encrypted parts, tag(16)
//! part:    len(2) message
//! stream:  [f4 len label] b5 version 0 len(4)              message
//!          [f4 len label] b5 version 1 len(4) nonce(12)    encrypted message, tag(16)
//! ```
//!
//! Numbers are big-endian. Checksum and authentication tag cover the header from `b5` on and the
//! label. On a stream only the dialler sends the label, but the frames of both directions are
//! authenticated with it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;
use core::ops::Range;

use super::{decode_stream, decode_within, encode_stream};
use crate::base::limits;
use crate::wire::keyring::{NONCE_BYTES, TAG_BYTES};
use crate::wire::label::{Aad, check_label, label_overhead, push_label, split_label};
use crate::wire::message::VERSION;
use crate::wire::nonce::NonceSource;
use crate::wire::parts::{self, PART_OVERHEAD};
use crate::wire::{Budget, Envelope, Message, Received, StreamMessage, WireError};

/// First byte of every native packet and frame, after the label.
pub const MAGIC: u8 = 0xb5;

const PLAIN: u8 = 0;
const SEALED: u8 = 1;
const PACKET_HEADER: usize = 3;
const STREAM_HEADER: usize = 7;
const CRC_BYTES: usize = 4;
/// The checksum of a packet begins with its header, which is always the same.
const PLAIN_HEADER_CRC: u32 = 0x25cf_d4a8;
const SEAL_BYTES: usize = NONCE_BYTES + TAG_BYTES;

/// Returns the bytes that a packet needs in addition to its messages.
pub const fn packet_overhead(envelope: Envelope<'_>) -> usize {
    let check = if envelope.keyring.is_empty() {
        CRC_BYTES
    } else {
        SEAL_BYTES
    };
    label_overhead(envelope.label)
        .saturating_add(PACKET_HEADER)
        .saturating_add(check)
}

/// Builds a packet from encoded messages and encrypts it if there are keys.
///
/// # Panics
/// Panics if there are more than [`limits::PARTS_MAX`] parts, or if a part is empty or longer than
/// a datagram. Also panics if the label is longer than [`limits::LABEL_BYTES_MAX`]. The sender
/// respects these limits when it selects messages.
pub fn seal_packet(parts: &[&[u8]], envelope: Envelope<'_>, nonce: impl NonceSource) -> Box<[u8]> {
    seal_parts(parts.iter().copied(), envelope, nonce)
}

/// Builds a packet like [`seal_packet`], but from an iterator.
///
/// # Panics
/// As [`seal_packet`].
pub fn seal_parts<'a>(
    parts: impl Iterator<Item = &'a [u8]> + Clone,
    envelope: Envelope<'_>,
    nonce: impl NonceSource,
) -> Box<[u8]> {
    let (_, body) = parts::measure(parts.clone());
    let mut out = Vec::with_capacity(packet_overhead(envelope).saturating_add(body));
    push_label(envelope.label, &mut out);
    let sealer = envelope.keyring.sealer();
    let header = packet_header(sealer.is_some());
    out.extend_from_slice(&header);
    let check_at = out.len();
    match sealer {
        Some(_) => out.extend_from_slice(&[0; NONCE_BYTES]),
        None => out.extend_from_slice(&[0; CRC_BYTES]),
    }
    let body_at = out.len();
    // The parts are a chain of five lists, which a `for` loop would walk again for each part.
    parts.for_each(|part| {
        out.extend_from_slice(&parts::length(part));
        out.extend_from_slice(part);
    });
    let body = out.get_mut(body_at..).unwrap_or_default();
    if let Some(cipher) = sealer {
        let (nonce, tag) = cipher.seal(nonce, Aad::new(&header, envelope.label).as_bytes(), body);
        fill_in(&mut out, check_at..body_at, &nonce);
        out.extend_from_slice(&tag);
    } else {
        let crc = checksum(envelope.label, body).to_be_bytes();
        fill_in(&mut out, check_at..body_at, &crc);
    }
    out.into_boxed_slice()
}

/// Writes a field whose value depends on the bytes after it.
fn fill_in(out: &mut [u8], place: Range<usize>, value: &[u8]) {
    if let Some(place) = out.get_mut(place) {
        place.copy_from_slice(value);
    }
}

/// Returns the header of a packet. That of a stream frame begins with the same bytes.
const fn packet_header(sealed: bool) -> [u8; PACKET_HEADER] {
    [MAGIC, VERSION, if sealed { SEALED } else { PLAIN }]
}

/// Decodes a packet without its label, and passes each message and its length to `take`. Returns
/// the number of undecodable parts. An encrypted packet is decrypted in `scratch`.
///
/// # Errors
/// Returns an error if nothing in the packet is usable. `take` has not been called then.
pub(crate) fn read_packet(
    bytes: &[u8],
    envelope: Envelope<'_>,
    scratch: &mut Vec<u8>,
    budget: &mut Budget,
    take: &mut impl FnMut(Message, usize),
) -> Result<u32, WireError> {
    let (header, bytes) = bytes
        .split_first_chunk::<PACKET_HEADER>()
        .ok_or_else(|| short_header(bytes))?;
    let body = if is_sealed(*header, envelope)? {
        let aad = Aad::new(header, envelope.label);
        budget.allocate(bytes.len())?;
        scratch.clear();
        scratch.extend_from_slice(bytes);
        open_in_place(scratch, envelope, &aad)?
    } else {
        let (crc, body) = bytes
            .split_first_chunk::<CRC_BYTES>()
            .ok_or(WireError::Truncated)?;
        if u32::from_be_bytes(*crc) != checksum(envelope.label, body) {
            return Err(WireError::Checksum);
        }
        body
    };
    Ok(read_parts(body, budget, take))
}

/// Encodes the one frame that a peer sends on a stream, and encrypts it if there are keys.
/// `dialler` means that the sender opened the stream, so it sends the label header.
///
/// # Panics
/// Panics if the label is longer than [`limits::LABEL_BYTES_MAX`].
pub fn seal_stream(
    message: &StreamMessage,
    envelope: Envelope<'_>,
    nonce: impl NonceSource,
    dialler: bool,
) -> Box<[u8]> {
    let mut out = Vec::new();
    if dialler {
        push_label(envelope.label, &mut out);
    }
    let sealer = envelope.keyring.sealer();
    let header_at = out.len();
    out.extend_from_slice(&packet_header(sealer.is_some()));
    // The length is filled in below, because the message is encoded in place.
    out.extend_from_slice(&0_u32.to_be_bytes());
    let body_at = out.len();
    if sealer.is_some() {
        out.extend_from_slice(&[0; NONCE_BYTES]);
    }
    let message_at = out.len();
    encode_stream(message, &mut out);
    let tag_bytes = if sealer.is_some() { TAG_BYTES } else { 0 };
    let len = out.len().saturating_sub(body_at).saturating_add(tag_bytes);
    // A longer message exceeds the limit anyway, so the receiver rejects it.
    let len = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    fill_in(&mut out, body_at.saturating_sub(len.len())..body_at, &len);
    if let Some(cipher) = sealer {
        let (head, body) = out.split_at_mut_checked(message_at).unwrap_or_default();
        let header = head.get(header_at..body_at).unwrap_or_default();
        let (nonce, tag) = cipher.seal(nonce, Aad::new(header, envelope.label).as_bytes(), body);
        fill_in(&mut out, body_at..message_at, &nonce);
        out.extend_from_slice(&tag);
    }
    out.into_boxed_slice()
}

/// Decodes the one frame that a peer sends on a stream. Returns `None` while bytes are missing.
/// `dialler` means that the sender opened the stream.
///
/// Until the frame is complete only its header is read, so repeated calls are cheap. An encrypted
/// frame is decrypted in place.
///
/// # Errors
/// Returns an error as soon as the received bytes are known to be invalid. Bytes after the frame
/// are [`WireError::Malformed`]. Label, header and body together may have up to
/// [`limits::STREAM_BYTES_MAX`] bytes.
pub fn open_stream(
    bytes: &mut [u8],
    envelope: Envelope<'_>,
    dialler: bool,
) -> Result<Option<StreamMessage>, WireError> {
    let Some(frame) = read_header(bytes, envelope, dialler)? else {
        return Ok(None);
    };
    let body = match bytes.len().cmp(&frame.end) {
        Ordering::Less => return Ok(None),
        Ordering::Equal => bytes.get_mut(frame.body_at..).unwrap_or_default(),
        Ordering::Greater => return Err(WireError::Malformed),
    };
    let plain = if frame.sealed {
        open_in_place(body, envelope, &Aad::new(&frame.header, envelope.label))?
    } else {
        body
    };
    match decode_stream(plain) {
        // The frame is complete, so a truncated message in it is malformed.
        Err(WireError::Truncated) => Err(WireError::Malformed),
        decoded => decoded.map(Some),
    }
}

/// Returns the length of the one frame that a peer sends on a stream, including the label. Returns
/// `None` if the header is incomplete.
///
/// # Errors
/// Those errors of [`open_stream`] that can be detected from the header.
pub(crate) fn stream_len(
    start: &[u8],
    envelope: Envelope<'_>,
    dialler: bool,
) -> Result<Option<usize>, WireError> {
    Ok(read_header(start, envelope, dialler)?.map(|frame| frame.end))
}

/// A stream frame with a complete header.
struct Frame {
    header: [u8; STREAM_HEADER],
    /// Position of the first byte after the header.
    body_at: usize,
    /// Announced end of the body.
    end: usize,
    sealed: bool,
}

fn read_header(
    bytes: &[u8],
    envelope: Envelope<'_>,
    dialler: bool,
) -> Result<Option<Frame>, WireError> {
    let mut rest = bytes;
    // Before the first byte, a missing label is not yet a wrong one.
    if dialler && !bytes.is_empty() {
        let Some((label, behind)) = split_label(bytes)? else {
            return Ok(None);
        };
        check_label(label, envelope.label)?;
        rest = behind;
    }
    let Some((&header, body)) = rest.split_first_chunk::<STREAM_HEADER>() else {
        let error = short_header(rest);
        return if error == WireError::Truncated {
            Ok(None)
        } else {
            Err(error)
        };
    };
    let [magic, version, kind, len @ ..] = header;
    let body_at = bytes.len().saturating_sub(body.len());
    let len = usize::try_from(u32::from_be_bytes(len)).unwrap_or(usize::MAX);
    let end = len.saturating_add(body_at);
    let sealed = is_sealed([magic, version, kind], envelope)?;
    if end > limits::STREAM_BYTES_MAX {
        return Err(WireError::TooLong { bytes: end as u64 });
    }
    if sealed && len < SEAL_BYTES {
        return Err(WireError::Malformed);
    }
    Ok(Some(Frame {
        header,
        body_at,
        end,
        sealed,
    }))
}

/// Decrypts `nonce | ciphertext | tag` in place.
fn open_in_place<'a>(
    bytes: &'a mut [u8],
    envelope: Envelope<'_>,
    aad: &Aad,
) -> Result<&'a [u8], WireError> {
    let (nonce, bytes) = bytes
        .split_first_chunk_mut::<NONCE_BYTES>()
        .ok_or(WireError::Truncated)?;
    let (sealed, tag) = bytes
        .split_last_chunk_mut::<TAG_BYTES>()
        .ok_or(WireError::Truncated)?;
    if envelope.keyring.open(nonce, aad.as_bytes(), sealed, tag) {
        Ok(sealed)
    } else {
        Err(WireError::NoKey)
    }
}

/// Decodes the parts of a packet. An undecodable part does not affect the others. If a length is
/// invalid, or there are more than [`limits::PARTS_MAX`] parts, the rest counts as one.
fn read_parts(mut rest: &[u8], budget: &mut Budget, take: &mut impl FnMut(Message, usize)) -> u32 {
    let mut bad = 0_u32;
    for _ in 0..limits::PARTS_MAX {
        if rest.is_empty() {
            return bad;
        }
        let part = rest
            .split_first_chunk::<PART_OVERHEAD>()
            .and_then(|(len, behind)| {
                behind.split_at_checked(usize::from(u16::from_be_bytes(*len)))
            });
        let Some((part, behind)) = part else {
            return bad.saturating_add(1);
        };
        // The list of messages doubles its capacity when it is full.
        let room = budget.allocate(size_of::<Received>().saturating_mul(2));
        match room.and_then(|()| decode_within(part, budget)) {
            Ok(message) => take(message, part.len()),
            Err(_) => bad = bad.saturating_add(1),
        }
        rest = behind;
    }
    bad.saturating_add(u32::from(!rest.is_empty()))
}

/// Returns `true` if the packet or frame is encrypted. Returns an error if that does not match the
/// keyring.
const fn is_sealed(
    [magic, version, kind]: [u8; 3],
    envelope: Envelope<'_>,
) -> Result<bool, WireError> {
    match (magic, version, kind) {
        (MAGIC, VERSION, PLAIN) if envelope.keyring.is_empty() => Ok(false),
        (MAGIC, VERSION, PLAIN) => Err(WireError::NotEncrypted),
        (MAGIC, VERSION, SEALED) if envelope.keyring.is_empty() => Err(WireError::Encrypted),
        (MAGIC, VERSION, SEALED) => Ok(true),
        (MAGIC, VERSION, kind) => Err(WireError::Kind(kind)),
        (MAGIC, version, _) => Err(WireError::Version(version)),
        (magic, _, _) => Err(WireError::Magic(magic)),
    }
}

/// Returns the error for an incomplete header.
const fn short_header(bytes: &[u8]) -> WireError {
    match bytes {
        [] | [MAGIC] | [MAGIC, VERSION] | [MAGIC, VERSION, PLAIN | SEALED, ..] => {
            WireError::Truncated
        }
        [MAGIC, VERSION, kind, ..] => WireError::Kind(*kind),
        [MAGIC, version, ..] => WireError::Version(*version),
        [magic, ..] => WireError::Magic(*magic),
    }
}

fn checksum(label: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(PLAIN_HEADER_CRC);
    debug_assert_eq!(PLAIN_HEADER_CRC, crc32fast::hash(&packet_header(false)));
    if !label.is_empty() {
        hasher.update(label);
    }
    hasher.update(body);
    hasher.finalize()
}
