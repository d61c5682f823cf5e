//! Which members have proved to be at their addresses, and whether the others seem to be invented.

use super::{Member, Table};
use crate::base::types::{GossipAddr, Slot};
use crate::state::junk::network;

/// Number of silent unproven members from which most unproven members count as invented.
const MISLED: u8 = 4;
const MISLED_MAX: u8 = 8;

impl Table {
    /// Marks a member as proven if `addr` is its address. Returns `true` if it was unproven before.
    pub(crate) fn prove(&mut self, slot: Slot, addr: GossipAddr) -> bool {
        let is_news = |member: &Member| !member.is_proven && member.identity.addr.is_same(addr);
        if self.find(slot).is_some_and(is_news)
            && let Some(member) = self.entry_mut(slot)
        {
            member.is_proven = true;
            return true;
        }
        false
    }

    /// Returns `true` if the member in `slot` is unproven.
    pub(crate) fn is_doubted(&self, slot: Slot) -> bool {
        self.find(slot).is_some_and(|member| !member.is_proven)
    }

    /// Returns `true` if another live member has proved to be at its address.
    pub(crate) fn has_proven_others(&self) -> bool {
        self.live_others().any(|member| member.is_proven)
    }

    /// Returns `true` if another live member with a proven address is in that network.
    pub(crate) fn has_proven_in(&self, wanted: u128) -> bool {
        self.live_others()
            .any(|member| member.is_proven && network(member.identity.addr.ip()) == wanted)
    }

    /// Counts unproven members that were just pinged, by whether they have answered. Returns `true`
    /// if many members seem to be invented from now on.
    pub(crate) fn count_unproven(&mut self, answered: usize, silent: usize) -> bool {
        let before = self.misled;
        let misled = usize::from(before)
            .saturating_add(silent)
            .saturating_sub(answered);
        self.misled = u8::try_from(misled).unwrap_or(u8::MAX).min(MISLED_MAX);
        before < MISLED && self.misled >= MISLED
    }

    /// Returns `true` if many members seem to be invented. Proven members are preferred then.
    /// Otherwise invented ones would replace real ones as helpers and as targets of probes, gossip
    /// and push/pulls, and failures would go unnoticed.
    pub(crate) fn is_misled(&self) -> bool {
        self.misled >= MISLED && self.has_proven_others()
    }

    /// Returns `true` if more unproven members were silent than answered lately. A push/pull with
    /// one of them would probably fail, and the next push/pull may be minutes away.
    pub(crate) fn may_be_misled(&self) -> bool {
        self.misled > 0 && self.has_proven_others()
    }
}
