//! What Villein adds to a packet in the form of a nack (gossip-wire.md 8.5).
//!
//! Other agents ignore the nack of an unknown probe. The decoder takes these nacks out of a packet's
//! messages, so that no code can take one for an answer.

use alloc::vec::Vec;

use super::{Checksum, Message, Received};
use crate::base::types::SeqNo;

/// The sequence number of [`Mark::Direct`], which no ping of ours has.
pub(crate) const DIRECT_MARK_SEQ: SeqNo = SeqNo(0);

/// Information about a whole packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// All members get the user events of this packet directly, so a receiver with a long gossip queue
    /// need not gossip them. It is the first message.
    Direct,
    /// The checksum of the sender's member list. It is the second message, behind a ping or an ack. A
    /// real nack is never in that place, because every agent sends it as the first message.
    Checksum(Checksum),
}

impl Mark {
    /// Returns the nack that encodes it.
    pub const fn encoded(self) -> Message {
        match self {
            Self::Direct => Message::Nack(DIRECT_MARK_SEQ),
            Self::Checksum(checksum) => Message::Nack(checksum.as_seq()),
        }
    }

    /// Returns its position among the messages of a packet.
    pub const fn position(self) -> usize {
        match self {
            Self::Direct => 0,
            Self::Checksum(_) => 1,
        }
    }

    /// Takes the mark out of the messages of a packet.
    pub(super) fn take(messages: &mut Vec<Received>) -> Option<Self> {
        let second = messages.get(1).map(|it| &it.message);
        let mark = match (&messages.first()?.message, second) {
            (Message::Nack(DIRECT_MARK_SEQ), Some(_)) => Self::Direct,
            (Message::Ping(_) | Message::Ack(_), Some(Message::Nack(seq))) => {
                Self::Checksum(Checksum::new(seq.0))
            }
            _ => return None,
        };
        messages.remove(mark.position());
        Some(mark)
    }
}
