//! The members that have answered at their address, and whether the others seem to be invented.

use serde::{Deserialize, Serialize};

use crate::base::slot_map::SlotMap;

/// Number of silent unproven members from which most unproven members count as invented.
const MISLED: u8 = 4;
const MISLED_MAX: u8 = 8;

/// Counts proven and unproven members. The table keeps it consistent with the entries.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Proofs {
    /// The members that are proven to be at their address, whatever their state.
    pub(super) proven: SlotMap<()>,
    /// Number of live members among them, not counting this node.
    pub(super) live: usize,
    /// Number of unproven members that did not answer a ping, minus those that did. At most
    /// [`MISLED_MAX`].
    misled: u8,
}

impl Proofs {
    pub(super) const fn new() -> Self {
        Self {
            proven: SlotMap::new(),
            live: 0,
            misled: 0,
        }
    }

    /// Returns `true` if another live member has proved to be at its address.
    pub(crate) const fn has_proven_others(&self) -> bool {
        self.live > 0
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
    /// Otherwise invented ones would replace real ones as relays and as targets of probes, gossip
    /// and push/pulls, and failures would go unnoticed.
    pub(crate) const fn distrusts_unproven(&self) -> bool {
        self.misled >= MISLED && self.has_proven_others()
    }

    /// Returns `true` if more unproven members were silent than answered lately. A push/pull with
    /// one of them would probably fail, and the next push/pull may be minutes away.
    pub(crate) const fn has_silent_unproven(&self) -> bool {
        self.misled > 0 && self.has_proven_others()
    }
}
