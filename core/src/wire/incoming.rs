//! Decodes received packets of both encodings.

use super::label::{check_label, split_label};
use super::{
    Budget, Encoding, Envelope, Mark, Message, SerfMessage, WireError, ages, memberlist, native,
};
use crate::base::age::Age;
use alloc::vec::Vec;

/// The messages of a received packet, and the decoder's buffers. Reused for every packet.
#[derive(Clone, Debug, Default)]
pub struct Incoming {
    /// The encoding of the packet.
    pub encoding: Encoding,
    /// The messages in their original order.
    pub messages: Vec<Received>,
    /// The packet's mark, which is not among the messages.
    pub mark: Option<Mark>,
    /// The original bytes of the messages that may be forwarded, concatenated.
    originals: Vec<u8>,
    /// Buffer for the decrypted packet.
    pub(super) plain: Vec<u8>,
}

/// A received message.
#[derive(Clone, Debug)]
pub struct Received {
    /// The decoded message.
    pub message: Message,
    /// Its encoded length in bytes.
    pub len: u32,
    /// The age of a user event, if the packet tells one.
    pub(crate) age: Age,
    /// Start of its bytes in `originals`, if it may be forwarded.
    original: Option<u32>,
}

impl Incoming {
    /// Decodes a packet. Returns the number of its messages that could not be decoded.
    ///
    /// # Errors
    /// Returns an error if nothing in the packet is usable. There are no messages then.
    pub fn open(
        &mut self,
        bytes: &[u8],
        envelope: Envelope<'_>,
        budget: &mut Budget,
    ) -> Result<u32, WireError> {
        self.clear();
        let (label, behind) = split_label(bytes)?.ok_or(WireError::Truncated)?;
        check_label(label, envelope.label)?;
        let read = match behind.first() {
            None => Err(WireError::Truncated),
            Some(&native::MAGIC) => {
                self.encoding = Encoding::Native;
                let plain = &mut self.plain;
                native::read_packet(behind, envelope, plain, budget, &mut |message, len| {
                    self.messages.push(Received {
                        message,
                        len: count(len),
                        age: Age::UNKNOWN,
                        original: None,
                    });
                })
            }
            Some(_) => {
                self.encoding = Encoding::Memberlist;
                let read = memberlist::read_packet(behind, envelope, self, budget);
                if read.is_err() {
                    self.messages.clear();
                }
                read
            }
        };
        ages::take_from_datagram(&mut self.messages);
        self.mark = Mark::take(&mut self.messages);
        read
    }

    /// Clears the packet. Decrypted data is overwritten, because it may contain a key and the next
    /// packet may be shorter.
    pub fn clear(&mut self) {
        if !self.plain.is_empty() {
            self.plain.fill(0);
            // An empty list may point to no memory, for which `memset` is slow on some processors.
            if !self.originals.is_empty() {
                self.originals.fill(0);
            }
        }
        self.plain.clear();
        self.originals.clear();
        self.mark = None;
        self.messages.clear();
    }

    /// Adds a message, whose encoded form is `bytes`. They are kept if it may be forwarded.
    pub(super) fn push(
        &mut self,
        message: Message,
        bytes: &[u8],
        budget: &mut Budget,
    ) -> Result<(), WireError> {
        let original = is_passed_on(&message).then(|| count(self.originals.len()));
        if original.is_some() {
            budget.spend(bytes.len())?;
            budget.allocate(bytes.len())?;
            self.originals.extend_from_slice(bytes);
        }
        self.messages.push(Received {
            message,
            len: count(bytes.len()),
            age: Age::UNKNOWN,
            original,
        });
        Ok(())
    }

    /// Returns the original bytes of a message if it may be forwarded, else an empty slice.
    pub fn original(&self, received: &Received) -> &[u8] {
        let Some(start) = received.original else {
            return &[];
        };
        let behind = self.originals.get(start as usize..).unwrap_or_default();
        behind.get(..received.len as usize).unwrap_or_default()
    }
}

/// Returns `true` if upstream forwards the message unchanged (gossip-wire.md 5).
const fn is_passed_on(message: &Message) -> bool {
    matches!(
        message,
        Message::Serf(
            SerfMessage::Join(_)
                | SerfMessage::Leave(_)
                | SerfMessage::Event(_)
                | SerfMessage::Query(_)
        )
    )
}

/// Converts a length within a packet, which is far below 4 GiB.
fn count(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
