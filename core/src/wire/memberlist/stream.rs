//! Stream messages (gossip-wire.md 2). Unencrypted messages have no length prefix, so their end is
//! found by scanning the MessagePack values. Each byte is scanned once.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::swim::{self, AckFields, PingFields};
use super::{crypt, fields, kind, lzw, push_pull, written};
use crate::base::limits;
use crate::base::text::prefix;
use crate::formats::msgpack::{Limits, ReadError, Reader, Scan, Writer};
use crate::wire::label::{Aad, push_label};
use crate::wire::nonce::NonceSource;
use crate::wire::{Budget, Envelope, Pieces, StreamMessage, WireError};

/// Bytes of type and length in front of an encrypted message.
const SEAL_HEADER: usize = 5;

/// The decoder of a message that starts with its type byte.
type Decode<T> = fn(&[u8]) -> Result<T, WireError>;

/// Returns `true` if this is a valid first byte of a stream after its label.
pub(crate) const fn is_first_byte(byte: u8) -> bool {
    matches!(
        byte,
        kind::PING
            | kind::ACK
            | kind::PUSH_PULL
            | kind::USER
            | kind::COMPRESSED
            | kind::ENCRYPTED
            | kind::ERROR
    )
}

/// The scan position in an unencrypted stream message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Progress {
    /// Offset of the current value, relative to the end of the type byte.
    at: usize,
    scan: Scan,
    /// Number of values that follow. `None` until the first value is complete.
    missing: Option<usize>,
    /// Bytes after the last value.
    tail: usize,
    /// Maximum bytes of an unencrypted message after its decompression.
    pub(crate) expandable: usize,
    /// Bytes that were read and decompressed so far.
    pub(crate) expanded: usize,
}

impl Default for Progress {
    fn default() -> Self {
        Self::NEW
    }
}

impl Progress {
    /// The start of a message.
    pub(crate) const NEW: Self = Self {
        at: 0,
        scan: Scan::NEW,
        missing: None,
        tail: 0,
        expandable: limits::STREAM_EXPANDED_MAX,
        expanded: 0,
    };

    /// Returns the end of the message that starts at `begin`, or `None` if it is incomplete.
    /// Continues the scan of earlier calls.
    fn end(&mut self, received: &Pieces, begin: usize) -> Result<Option<usize>, WireError> {
        let Some(&kind) = received.run(begin).first() else {
            return Ok(None);
        };
        let behind = begin.saturating_add(1);
        let bounds = Limits {
            length: limits::STREAM_EXPANDED_MAX,
            depth: 4,
        };
        while self.missing != Some(0) {
            let value = behind.saturating_add(self.at);
            let len = loop {
                let more = received.run(value.saturating_add(self.scan.position()));
                match self.scan.go_on(more, bounds) {
                    Ok(len) => break len,
                    Err(ReadError::Incomplete) if more.is_empty() => return Ok(None),
                    // Continue with the next piece, if there is one.
                    Err(ReadError::Incomplete) => {}
                    Err(error @ ReadError::Invalid(_)) => return Err(error.into()),
                }
            };
            self.at = self.at.saturating_add(len);
            self.scan = Scan::NEW;
            self.missing = Some(match self.missing {
                Some(missing) => missing.saturating_sub(1),
                None => self.read_head(kind, &received.range(value, value.saturating_add(len)))?,
            });
        }
        let end = behind.saturating_add(self.at).saturating_add(self.tail);
        Ok((end <= received.len()).then_some(end))
    }

    /// Reads from the first value how many values and bytes follow.
    fn read_head(&mut self, kind: u8, value: &[u8]) -> Result<usize, WireError> {
        let (values, tail) = match kind {
            kind::PUSH_PULL => {
                let head = push_pull::PushPullHead::read(&mut Reader::whole(value))?;
                (head.nodes, head.serf_bytes)
            }
            kind::USER => (0, read_user_head(value)?),
            _ => (0, 0),
        };
        if tail > limits::STREAM_EXPANDED_MAX {
            return Err(WireError::TooLarge {
                max: limits::STREAM_EXPANDED_MAX,
            });
        }
        self.tail = tail;
        Ok(values)
    }
}

fn read_user_head(value: &[u8]) -> Result<usize, WireError> {
    let bytes = Reader::whole(value).only_field(b"UserMsgLen", fields::int)?;
    usize::try_from(bytes).map_err(|_| WireError::OutOfRange)
}

/// Encodes the one message that a peer sends on a stream, and encrypts it if there are keys.
/// `dialler` means that the sender opened the stream, so it sends the label header.
///
/// Upstream compresses every stream message, even if it grows (gossip-wire.md 1.4). We only
/// compress long ones.
///
/// # Panics
/// Panics if the label is longer than [`limits::LABEL_BYTES_MAX`].
pub fn seal_stream(
    message: &StreamMessage,
    envelope: Envelope<'_>,
    nonce: impl NonceSource,
    dialler: bool,
    compress: bool,
) -> Box<[u8]> {
    let plain = written(|writer| write(message, writer));
    let compress = compress && plain.len() >= limits::COMPRESS_STREAM_BYTES_MIN;
    let body = if compress {
        lzw::compress(&plain)
    } else {
        plain
    };
    let mut out = Vec::new();
    if dialler {
        push_label(envelope.label, &mut out);
    }
    if envelope.keyring.is_empty() {
        out.extend_from_slice(&body);
        return out.into_boxed_slice();
    }
    let len = body.len().saturating_add(crypt::SEAL_BYTES);
    // A longer message exceeds the limit anyway, so the receiver rejects it.
    let [a, b, c, d] = u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    let header = [kind::ENCRYPTED, a, b, c, d];
    out.extend_from_slice(&header);
    let head_at = out.len();
    out.resize(head_at.saturating_add(crypt::HEAD_BYTES), 0);
    out.extend_from_slice(&body);
    crypt::seal(
        &mut out,
        head_at,
        envelope,
        Aad::new(&header, envelope.label).as_bytes(),
        nonce,
    );
    out.into_boxed_slice()
}

fn write(message: &StreamMessage, writer: &mut Writer) {
    match message {
        StreamMessage::Ping(ping) => PingFields::write(writer.raw_byte(kind::PING), ping),
        StreamMessage::Ack(seq) => AckFields::write(writer.raw_byte(kind::ACK), *seq, None),
        StreamMessage::PushPull(state) => push_pull::write(state, writer),
        // Only the native encoding has digests. The core never sends one in this encoding.
        StreamMessage::Digest(_) => debug_assert!(false, "memberlist's encoding has no digest"),
        StreamMessage::Error(text) => {
            let end = prefix(text, limits::ERROR_BYTES_MAX).len();
            let text = text.get(..end).unwrap_or_default();
            writer.raw_byte(kind::ERROR);
            writer.structure().field(b"Error", text);
        }
        StreamMessage::User(message) => {
            writer.raw_byte(kind::USER);
            writer.structure().field(b"UserMsgLen", message.len());
            writer.raw_bytes(message);
        }
    }
}

/// Decodes the stream message after the first `label` bytes and removes it from `received`. Returns
/// `None` while bytes are missing. `decode` gets it decrypted and decompressed.
///
/// # Errors
/// Returns an error as soon as the received bytes are known to be invalid.
pub(crate) fn read_stream<T>(
    received: &mut Pieces,
    label: usize,
    envelope: Envelope<'_>,
    progress: &mut Progress,
    decode: Decode<T>,
) -> Result<Option<T>, WireError> {
    match received.run(label).first() {
        None => Ok(None),
        Some(&kind::ENCRYPTED) => read_sealed(received, label, envelope, decode),
        Some(_) if !envelope.keyring.is_empty() => Err(WireError::NotEncrypted),
        Some(_) => match progress.end(received, label)? {
            Some(end) => {
                let mut budget = Budget::stream();
                let bytes = received.take();
                let message = read_plain(
                    bytes.get(label..end).unwrap_or_default(),
                    progress.expandable,
                    &mut budget,
                    decode,
                );
                progress.expanded = budget.work_done();
                message.map(Some)
            }
            None => Ok(None),
        },
    }
}

fn read_sealed<T>(
    received: &mut Pieces,
    label: usize,
    envelope: Envelope<'_>,
    decode: Decode<T>,
) -> Result<Option<T>, WireError> {
    if envelope.keyring.is_empty() {
        return Err(WireError::Encrypted);
    }
    let Some(&header) = received.run(label).first_chunk::<SEAL_HEADER>() else {
        return Ok(None);
    };
    let [_, len @ ..] = header;
    let len = usize::try_from(u32::from_be_bytes(len)).unwrap_or(usize::MAX);
    if len > limits::STREAM_BYTES_MAX {
        return Err(WireError::TooLong { bytes: len as u64 });
    }
    let begin = label.saturating_add(SEAL_HEADER);
    let end = begin.saturating_add(len);
    if received.len() < end {
        return Ok(None);
    }
    let mut plain = Vec::new();
    let aad = Aad::new(&header, envelope.label);
    let bytes = received.take();
    let sealed = bytes.get(begin..end).unwrap_or_default();
    crypt::open(
        sealed,
        envelope,
        aad.as_bytes(),
        &mut plain,
        &mut Budget::stream(),
    )?;
    // The ciphertext is freed first, because the message may expand to many MiB.
    drop(bytes);
    read_plain(
        &plain,
        limits::STREAM_EXPANDED_MAX,
        &mut Budget::stream(),
        decode,
    )
    .map(Some)
}

/// Decodes a complete message. A compressed one may expand to at most `max` bytes.
fn read_plain<T>(
    bytes: &[u8],
    max: usize,
    budget: &mut Budget,
    decode: Decode<T>,
) -> Result<T, WireError> {
    match bytes {
        [kind::COMPRESSED, behind @ ..] => decode(&lzw::expand(behind, max, budget)?),
        _ => decode(bytes),
    }
}

pub(crate) fn read_message(bytes: &[u8]) -> Result<StreamMessage, WireError> {
    let (&kind, behind) = bytes.split_first().ok_or(WireError::Truncated)?;
    let reader = &mut Reader::whole(behind);
    Ok(match kind {
        kind::PING => StreamMessage::Ping(swim::read_ping(reader)?),
        kind::ACK => StreamMessage::Ack(swim::read_ack(reader)?.seq),
        kind::PUSH_PULL => StreamMessage::PushPull(push_pull::read(behind)?),
        kind::ERROR => StreamMessage::Error(read_error(reader)?),
        kind::USER => StreamMessage::User(read_user(behind)?),
        _ => return Err(WireError::Unexpected),
    })
}

fn read_error(reader: &mut Reader<'_>) -> Result<String, WireError> {
    let text = reader.only_field(b"Error", Reader::raw)?;
    let text = text.get(..limits::ERROR_BYTES_MAX).unwrap_or(&text);
    Ok(String::from_utf8_lossy(text).into_owned())
}

fn read_user(bytes: &[u8]) -> Result<Box<[u8]>, WireError> {
    let mut reader = Reader::whole(bytes);
    reader.skip()?;
    let (head, behind) = bytes
        .split_at_checked(reader.position())
        .ok_or(WireError::Truncated)?;
    behind
        .get(..read_user_head(head)?)
        .map(Box::from)
        .ok_or(WireError::Truncated)
}
