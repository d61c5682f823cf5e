//! Finds members by address, which is needed because most pings do not name their sender.

use alloc::vec::Vec;
use core::net::IpAddr;

use crate::base::types::{GossipAddr, Slot};

/// Number of hashes that a search tests in one step.
const GROUP: usize = 64;

/// A short hash of each slot's address. A search scans all hashes, and only reads the entries whose
/// hash matches. A hash table would take four times the memory.
///
/// The hash needs no secret key: at worst, crafted collisions make a search read every entry.
#[derive(Clone, Debug, Default)]
pub(super) struct Addresses(Vec<u16>);

impl Addresses {
    pub(super) fn reserve(&mut self, more: usize) {
        self.0.reserve_exact(more);
    }

    pub(super) fn set(&mut self, slot: Slot, addr: GossipAddr) {
        let number = slot.0 as usize;
        if number >= self.0.len() {
            self.0.resize(number + 1, 0);
        }
        if let Some(stored) = self.0.get_mut(number) {
            *stored = hash(addr);
        }
    }

    /// Returns `true` if a search for `addr` finds `slot`.
    pub(super) fn has(&self, slot: Slot, addr: GossipAddr) -> bool {
        self.0.get(slot.0 as usize) == Some(&hash(addr))
    }

    /// Returns the slots whose hash matches `addr`, in order. The caller must check each entry,
    /// because hashes collide and a freed slot keeps its hash.
    pub(super) fn candidates(&self, addr: GossipAddr) -> impl Iterator<Item = Slot> {
        let wanted = hash(addr);
        // `contains` is vectorised, so groups without a match are skipped quickly.
        let groups = self.0.chunks(GROUP).zip((0..).step_by(GROUP));
        groups
            .filter(move |(group, _)| group.contains(&wanted))
            .flat_map(|(group, first)| group.iter().zip(first..))
            .filter_map(move |(&hash, number)| {
                if hash != wanted {
                    return None;
                }
                Some(Slot(number))
            })
    }

    /// Returns the allocated bytes.
    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<u16>()
    }
}

/// Hashes an address. An IPv4 address and its IPv4-mapped form have the same hash.
fn hash(addr: GossipAddr) -> u16 {
    let ip = match addr.ip() {
        IpAddr::V4(ip) => u64::from(ip.to_bits()),
        IpAddr::V6(ip) => (ip.to_bits() >> 64) as u64 ^ ip.to_bits() as u64,
    };
    let number = ip.rotate_left(16) ^ u64::from(addr.port());
    // The factor is 2^64 divided by the golden ratio. It spreads neighbouring numbers evenly.
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16
}
