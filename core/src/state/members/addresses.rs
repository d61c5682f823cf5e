//! Finds members by their address. Most pings do not name their sender.

use alloc::vec::Vec;
use core::net::IpAddr;

use crate::base::types::{GossipAddr, Slot};

/// Slots that are compared at once.
const GROUP: usize = 64;

/// A short hash of the address in each slot. A search reads these two bytes of every member, and the
/// entries of few. A hash table would take four times the memory.
///
/// The hash has no key: addresses that collide make a search read every entry, and nothing worse.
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
        if let Some(place) = self.0.get_mut(number) {
            *place = hash(addr);
        }
    }

    /// Returns `true` if a search for `addr` finds `slot`.
    pub(super) fn has(&self, slot: Slot, addr: GossipAddr) -> bool {
        self.0.get(slot.0 as usize) == Some(&hash(addr))
    }

    /// Returns the slots that may have this address, in order. Some of them may be free.
    pub(super) fn candidates(&self, addr: GossipAddr) -> impl Iterator<Item = Slot> {
        let wanted = hash(addr);
        let groups = self.0.chunks(GROUP).zip((0..).step_by(GROUP));
        groups
            .filter(move |(group, _)| group.contains(&wanted))
            .flat_map(|(group, first)| group.iter().zip(first..))
            .filter_map(move |(&hash, number)| (hash == wanted).then_some(Slot(number)))
    }

    /// Returns the allocated bytes.
    #[cfg(test)]
    pub(super) const fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<u16>()
    }
}

/// Hashes an address. Both forms of an IPv4 address have the same hash.
fn hash(addr: GossipAddr) -> u16 {
    let ip = match addr.ip() {
        IpAddr::V4(ip) => u64::from(ip.to_bits()),
        IpAddr::V6(ip) => (ip.to_bits() >> 64) as u64 ^ ip.to_bits() as u64,
    };
    let number = ip.rotate_left(16) ^ u64::from(addr.port());
    // 2^64 divided by the golden ratio spreads neighbouring numbers evenly.
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 48) as u16
}
