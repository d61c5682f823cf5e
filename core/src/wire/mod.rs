//! Encoding and decoding of messages: encodings, encryption, labels and limits.
//!
//! Received data is decoded into plain [`Message`] values here. No other module depends on the
//! encoding.
//!
//! `native.rs` is Villein's own encoding, and `memberlist/` is HashiCorp's. Nodes use the native one
//! while all live members support it, which each announces in its metadata
//! (`Table::common_encoding`). A change back to the native encoding may be delayed
//! (`Queues::active_encoding`). Acks, and answers on streams, use the encoding of their request.

#![deny(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::arithmetic_side_effects,
    clippy::cast_possible_truncation
)]

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::wire::keyring::Keyring;
use crate::wire::nonce::NonceSource;
use memberlist::{PacketForm, Progress};

pub(crate) mod ages;
mod bounds;
mod budget;
mod checksum;
mod incoming;
#[expect(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    reason = "the lengths of texts, keys and messages are bounded before"
)]
pub mod keyring;
mod label;
mod marks;
pub mod memberlist;
pub mod message;
pub mod native;
pub mod nonce;
mod parts;
mod pieces;
pub mod tags;

pub use budget::Budget;
pub use checksum::Checksum;
pub use incoming::{Incoming, Received};
pub(crate) use marks::DIRECT_MARK_SEQ;
pub use marks::Mark;
pub use message::{
    Accused, Ack, Alive, Clocks, Digest, EventsAt, Filter, Fired, IndirectPing, Intent, Message,
    NodeState, Ping, PushPull, Query, QueryResponse, Relay, RelayedPing, ReplyTo, SerfMessage,
    SerfState, StreamMessage, SwimState, UserEvent,
};
pub use pieces::Pieces;

/// An encoding of messages. Both encodings carry the same values.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Encoding {
    /// Postcard, used between agents of this project.
    Native,
    /// MessagePack, as used by HashiCorp's memberlist.
    #[default]
    Memberlist,
}

impl Encoding {
    /// Returns the name used in flags and listings.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Memberlist => "memberlist",
        }
    }

    /// Appends one encoded message.
    #[doc(hidden)]
    pub fn encode(self, message: &Message, out: &mut Vec<u8>) {
        match self {
            Self::Native => native::encode(message, out),
            Self::Memberlist => memberlist::encode(message, out),
        }
    }

    /// Decodes one message that was encoded by this node or received in this encoding.
    ///
    /// # Errors
    /// Returns an error if it cannot be decoded.
    #[doc(hidden)]
    pub fn decode(self, bytes: &[u8]) -> Result<Message, WireError> {
        match self {
            Self::Native => native::decode(bytes),
            Self::Memberlist => memberlist::decode(bytes, &mut Budget::datagram(bytes.len())),
        }
    }

    /// Returns the bytes that a packet needs in addition to its messages.
    pub(crate) const fn packet_overhead(self, envelope: Envelope<'_>) -> usize {
        match self {
            Self::Native => native::packet_overhead(envelope),
            Self::Memberlist => memberlist::packet_overhead(envelope),
        }
    }

    /// Returns the bytes that each message of a packet needs in addition to its own.
    pub(crate) const fn part_overhead(self) -> usize {
        match self {
            Self::Native => native::PART_OVERHEAD,
            Self::Memberlist => memberlist::PART_OVERHEAD,
        }
    }

    /// Builds a packet from encoded messages and encrypts it if there are keys. `form` only applies
    /// to memberlist's encoding.
    ///
    /// # Panics
    /// As [`native::seal_packet`].
    pub fn seal_parts<'a>(
        self,
        parts: impl Iterator<Item = &'a [u8]> + Clone,
        envelope: Envelope<'_>,
        nonce: impl NonceSource,
        form: PacketForm,
    ) -> Box<[u8]> {
        match self {
            Self::Native => native::seal_parts(parts, envelope, nonce),
            Self::Memberlist => memberlist::seal_parts(parts, envelope, nonce, form),
        }
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Encodes the one message that a peer sends on a stream, and encrypts it if there are keys.
/// `dialler` means that the sender opened the stream, so it sends the label header. `compress` only
/// applies to memberlist's encoding.
///
/// # Panics
/// Panics if the label is longer than [`crate::base::limits::LABEL_BYTES_MAX`].
pub fn seal_stream(
    encoding: Encoding,
    message: &StreamMessage,
    envelope: Envelope<'_>,
    nonce: impl NonceSource,
    dialler: bool,
    compress: bool,
) -> Box<[u8]> {
    match encoding {
        Encoding::Native => native::seal_stream(message, envelope, nonce, dialler),
        Encoding::Memberlist => {
            memberlist::seal_stream(message, envelope, nonce, dialler, compress)
        }
    }
}

/// Detects the encoding of a stream from its first bytes. Returns `None` if there are too few bytes
/// or the encoding is unknown. `dialler` means that the sender opened the stream.
pub fn stream_encoding(bytes: &[u8], dialler: bool) -> Option<Encoding> {
    let behind = if dialler {
        label::split_label(bytes).ok()??.1
    } else {
        bytes
    };
    match *behind.first()? {
        native::MAGIC => Some(Encoding::Native),
        byte if memberlist::is_first_byte(byte) => Some(Encoding::Memberlist),
        _ => None,
    }
}

/// Decodes the one message that a peer sends on a stream, in either encoding. Returns `None` while
/// bytes are missing. `progress` must be kept between the calls, so that no byte is scanned twice.
/// The decoded bytes are removed from `received`.
///
/// # Errors
/// Returns an error as soon as the received bytes are known to be invalid.
pub fn open_stream(
    received: &mut Pieces,
    envelope: Envelope<'_>,
    dialler: bool,
    progress: &mut Progress,
) -> Result<Option<StreamMessage>, WireError> {
    let start = received.start();
    let mut behind = start;
    if dialler {
        let Some((got, rest)) = label::split_label(start)? else {
            return Ok(None);
        };
        if !rest.is_empty() || !got.is_empty() {
            label::check_label(got, envelope.label)?;
        }
        behind = rest;
    }
    match behind.first() {
        None => Ok(None),
        Some(&native::MAGIC) => match native::stream_len(start, envelope, dialler)? {
            Some(len) if len <= received.len() => {
                native::open_stream(&mut received.take(), envelope, dialler)
            }
            Some(_) | None => Ok(None),
        },
        Some(&byte) if !memberlist::is_first_byte(byte) => Err(WireError::Magic(byte)),
        Some(_) => {
            let before = start.len().saturating_sub(behind.len());
            memberlist::read_stream(
                received,
                before,
                envelope,
                progress,
                memberlist::read_message,
            )
        }
    }
}

/// The keys and the label, which both ends of a packet or stream must share.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The keys. An empty keyring means no encryption.
    pub keyring: &'a Keyring,
    /// The label. Empty means no label.
    pub label: &'a [u8],
}

/// The reason why received data is unusable. The texts are upstream's where they exist there.
// See cli.md 2.6.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WireError {
    /// The data is shorter than announced.
    Truncated,
    /// The first byte belongs to no known encoding.
    Magic(u8),
    /// The version of the native encoding is not supported.
    Version(u8),
    /// The packet kind or flags are unknown.
    Kind(u8),
    /// The peer uses another label.
    Label {
        /// The peer's label. Empty if it has none.
        got: Box<[u8]>,
        /// Our label. Empty if we have none.
        want: Box<[u8]>,
    },
    /// The data is not encrypted, but we have keys.
    NotEncrypted,
    /// The data is encrypted, but we have no keys.
    Encrypted,
    /// None of our keys can decrypt the data.
    NoKey,
    /// The checksum is wrong.
    Checksum,
    /// The bytes are not a valid message.
    Malformed,
    /// The announced length exceeds the limit of a stream.
    TooLong {
        /// The announced length in bytes.
        bytes: u64,
    },
    /// A message of this kind is not allowed here.
    Unexpected,
    /// A value in the message is out of range.
    OutOfRange,
    /// The compression algorithm is unknown.
    Compression(u8),
    /// The decompressed data exceeds the limit.
    TooLarge {
        /// The limit in bytes.
        max: usize,
    },
    /// Compound and compressed messages are nested too deeply.
    Nested,
    /// Decoding would take more work or memory than allowed for a packet of this length.
    TooCostly,
    /// The configuration excludes the encoding.
    NotSpoken(Encoding),
    /// The source has sent too many undecodable packets.
    Flood,
}

impl WireError {
    /// Returns `true` if the sender uses another label or other keys than we do.
    pub(crate) const fn is_of_other_cluster(&self) -> bool {
        matches!(
            self,
            Self::Label { .. } | Self::NotEncrypted | Self::Encrypted | Self::NoKey
        )
    }
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Truncated => f.write_str("the message is cut short"),
            Self::Magic(byte) => {
                write!(
                    f,
                    "first byte {byte:#04x} is of no encoding that we know: no agent of Serf, or not of this cluster"
                )
            }
            Self::Version(version) => {
                write!(
                    f,
                    "native encoding version {version} is not known ({} is)",
                    message::VERSION
                )
            }
            Self::Kind(kind) => write!(f, "packet kind {kind} is not known (0 plain, 1 sealed)"),
            Self::Label { got, want } => write!(
                f,
                "label mismatch: theirs is '{}', ours is '{}'",
                String::from_utf8_lossy(got),
                String::from_utf8_lossy(want)
            ),
            Self::NotEncrypted => {
                f.write_str("Encryption is configured but remote state is not encrypted")
            }
            Self::Encrypted => {
                f.write_str("Remote state is encrypted and encryption is not configured")
            }
            Self::NoKey => write!(f, "No {NO_KEY} the message"),
            Self::Checksum => f.write_str("the checksum is wrong"),
            Self::Malformed => f.write_str("the bytes are no message"),
            Self::TooLong { bytes } => {
                write!(
                    f,
                    "{bytes} bytes are announced, at most {} are read",
                    crate::base::limits::STREAM_BYTES_MAX
                )
            }
            Self::Unexpected => f.write_str("the message does not belong here"),
            Self::OutOfRange => f.write_str("a value is outside its bounds"),
            Self::Compression(algorithm) => {
                write!(f, "Cannot decompress unknown algorithm {algorithm}")
            }
            Self::TooLarge { max } => write!(f, "the message expands to more than {max} bytes"),
            Self::Nested => f.write_str("compounds and compressed messages are nested too deeply"),
            Self::TooCostly => {
                f.write_str("the packet asks for more work or memory than its length allows")
            }
            Self::Flood => write!(
                f,
                "{} packets of a second could not be used: no more are read until it is over",
                crate::base::limits::JUNK_PER_SECOND_MAX
            ),
            Self::NotSpoken(encoding) => {
                let ours = match encoding {
                    Encoding::Native => Encoding::Memberlist,
                    Encoding::Memberlist => Encoding::Native,
                };
                write!(
                    f,
                    "the peer speaks {encoding}, this agent only {ours} (-wire={ours})"
                )
            }
        }
    }
}

impl core::error::Error for WireError {}

/// The middle of the text of [`WireError::NoKey`]. The case of its first word differs between
/// HashiCorp's releases.
const NO_KEY: &str = "installed keys could decrypt";

/// Returns `true` if the text of a peer's [`StreamMessage::Error`] reports [`WireError::NoKey`].
pub fn says_no_key(text: &str) -> bool {
    text.contains(NO_KEY)
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    #[test]
    fn a_missing_key_is_read_back_in_both_spellings() {
        let text = WireError::NoKey.to_string();
        assert!(says_no_key(&text));
        assert!(says_no_key(&text.to_lowercase()));
        assert!(!says_no_key(&WireError::Encrypted.to_string()));
    }
}
