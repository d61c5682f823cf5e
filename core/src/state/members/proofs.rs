//! Tracks which members are proven, and decides when to distrust the rest.
//!
//! Anyone who can gossip can forge members. memberlist treats all members alike, so forged members
//! would displace real ones as relays and as targets of probes, gossip and push/pulls, and real
//! failures would go unnoticed.
//!
//! ```text
//!            a ping or a connection shows that the member is at its address
//! unproven ------------------------------------------------------------------> proven
//!          <------------------------------------------------------------------
//!                            the member's address changes
//! ```
//!
//! A proof survives changes of the member's state. Being unproven is normal: in a large cluster it
//! takes hours to ping everyone. A node therefore keeps a *silence score*, which rises when an
//! unproven member ignores a ping and falls when one answers. It *distrusts* unproven members only
//! while the score is high. Heavy packet loss also raises the score.

use core::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{Member, Table, recount};
use crate::base::slot_map::SlotMap;
use crate::base::types::{GossipAddr, Slot};
use crate::state::sources::network;

/// The silence score at which distrust begins.
const DISTRUST_THRESHOLD: u8 = 4;
/// Caps the silence score, so that a few answers end the distrust however long it has lasted.
const SILENCE_SCORE_MAX: u8 = 8;

/// The set of proven members, and the evidence that unproven members are forged.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Proofs {
    /// The slots whose entry has `is_proven` set, whatever their state.
    pub(super) proven: SlotMap<()>,
    /// Number of live proven members, not counting this node.
    pub(super) live: usize,
    /// Number of proofs so far, including those that no longer hold.
    count: u64,
    /// Rises for each unproven member that ignores a ping, and falls for each that answers.
    silence_score: u8,
}

impl Proofs {
    pub(super) const fn new() -> Self {
        Self {
            proven: SlotMap::new(),
            live: 0,
            count: 0,
            silence_score: 0,
        }
    }

    /// Returns a number that grows with each new proof.
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    /// Returns `true` if another live member is proven.
    pub(crate) const fn has_proven_others(&self) -> bool {
        self.live > 0
    }

    /// Records how many unproven members have answered or ignored a ping. Returns `true` if the
    /// score was below [`DISTRUST_THRESHOLD`] and has reached it.
    pub(crate) fn count_unproven(&mut self, answered: usize, silent: usize) -> bool {
        let before = self.silence_score;
        let score = usize::from(before)
            .saturating_add(silent)
            .saturating_sub(answered);
        self.silence_score = u8::try_from(score)
            .unwrap_or(u8::MAX)
            .min(SILENCE_SCORE_MAX);
        before < DISTRUST_THRESHOLD && self.silence_score >= DISTRUST_THRESHOLD
    }

    /// Returns `true` if unproven members are likely to be forged, so that callers should prefer
    /// proven members.
    pub(crate) const fn distrusts_unproven(&self) -> bool {
        // Without a proven member to prefer, distrust would leave nobody to talk to.
        self.silence_score >= DISTRUST_THRESHOLD && self.has_proven_others()
    }

    /// A more sensitive version of [`Self::distrusts_unproven`], for which one ignored ping is
    /// enough. It triggers only two precautions: probes use only proven members as random relays,
    /// and an unproven member that pings this node is pinged back.
    pub(crate) const fn has_silent_unproven(&self) -> bool {
        self.silence_score > 0 && self.has_proven_others()
    }
}

impl Table {
    /// Marks a member as proven if `addr` is its current address. Returns `true` if the member has
    /// changed from unproven to proven.
    pub(crate) fn prove(&mut self, slot: Slot, addr: GossipAddr) -> bool {
        let is_unproven_at_addr =
            |member: &Member| !member.is_proven && member.identity.addr.is_same(addr);
        let is_new_proof = self.find(slot).is_some_and(is_unproven_at_addr);
        if is_new_proof {
            self.set_proven(slot, true);
            self.proofs.count += 1;
        }
        is_new_proof
    }

    pub(super) fn set_proven(&mut self, slot: Slot, is_proven: bool) {
        let me = self.me;
        let Some(member) = self.entry_mut(slot) else {
            return;
        };
        let before = core::mem::replace(&mut member.is_proven, is_proven);
        if slot != me && member.is_live() {
            recount(&mut self.proofs.live, before, is_proven);
        }
        if is_proven {
            self.proofs.proven.insert(slot, ());
        } else {
            self.proofs.proven.remove(slot);
        }
    }

    /// Returns `true` if another live member is proven at this IP address.
    pub(crate) fn has_proven_on(&self, ip: IpAddr) -> bool {
        self.proven_ips().any(|it| it == ip)
    }

    /// Returns `true` if another live member is proven at an address whose [`network`] equals `wanted`.
    pub(crate) fn has_proven_in(&self, wanted: u128) -> bool {
        self.proven_ips().any(|it| network(it) == wanted)
    }

    fn proven_ips(&self) -> impl Iterator<Item = IpAddr> {
        let others = self.proofs.proven.slots().filter(|&slot| slot != self.me);
        let members = others.filter_map(|slot| self.find(slot));
        members
            .filter(|member| member.is_live())
            .map(|member| member.identity.addr.ip())
    }

    /// Returns `true` if the member in `slot` is unproven.
    pub(crate) fn is_unproven(&self, slot: Slot) -> bool {
        self.find(slot).is_some_and(|member| !member.is_proven)
    }
}
