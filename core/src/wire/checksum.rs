//! The checksum of a member list that probes carry (gossip-wire.md 8.5). `swim/repair.rs` compares it.
//!
//! Agents of different releases compare their checksums, so the hash here must never change. It
//! needs no key: a collision only leaves a repair to the next periodic push/pull.

use core::fmt;
use core::iter::Sum;
use core::ops::{Add, Sub};

use serde::{Deserialize, Serialize};

use crate::base::lamport::LamportTime;
use crate::base::types::{Incarnation, Name, SeqNo};

/// A sum of hashes of members in 20 bits, followed by the lowest 8 bits of the query clock. Together they
/// take four bytes in the native encoding.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checksum(u32);

impl Checksum {
    /// Returns the checksum with the lowest 28 of these bits.
    pub const fn new(bits: u32) -> Self {
        Self(bits % (1 << 28))
    }

    /// Returns the term of a live member.
    pub fn of_member(name: &Name, incarnation: Incarnation) -> Self {
        let name = name.as_bytes().iter().fold(FNV_OFFSET, |hash, &byte| {
            (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME)
        });
        // This is the finalizer of SplitMix64. With a linear hash, each step of an incarnation would cause
        // the same difference, and gossip in flight would look like a missed change.
        let mut bits = name ^ u64::from(incarnation.0);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self::new(((bits ^ (bits >> 31)) & 0xffff_ffff) as u32).without_clock()
    }

    /// Returns the term of the query clock.
    pub const fn of_clock(time: LamportTime) -> Self {
        Self((time.0 & 0xff) as u32)
    }

    /// Returns the sum of the members' terms.
    pub(crate) const fn without_clock(self) -> Self {
        Self(self.0 & !0xff)
    }

    /// Returns the sequence number of the nack that encodes it.
    pub(super) const fn as_seq(self) -> SeqNo {
        SeqNo(self.0)
    }
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

impl Add for Checksum {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::new(self.0.wrapping_add(other.0))
    }
}

impl Sub for Checksum {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self::new(self.0.wrapping_sub(other.0))
    }
}

impl Sum for Checksum {
    fn sum<I: Iterator<Item = Self>>(terms: I) -> Self {
        terms.fold(Self::default(), Add::add)
    }
}

impl fmt::Display for Checksum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:07x}", self.0)
    }
}
