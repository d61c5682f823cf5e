//! Draws random members, uniformly and without replacement.
//!
//! memberlist gives up after a number of random tries, and so can miss the only eligible member
//! (D-02). Here a draw only returns fewer members than requested if no more are eligible.

use alloc::vec::Vec;

use super::{Member, Table};
use crate::base::rng::{Purpose, Rng};
use crate::base::types::Slot;
use crate::wire::SwimState;

/// Random tries per wanted member before a draw falls back to listing all candidates.
const TRIES_PER_MEMBER: usize = 8;

/// A request for up to `count` distinct members. By default the candidates are all live members,
/// including this node.
#[derive(Clone, Copy)]
pub(crate) struct Draw {
    /// Selects the sequence of random numbers that the draw uses.
    pub(crate) purpose: Purpose,
    pub(crate) count: usize,
    /// Adds dead members to the candidates.
    pub(crate) with_dead: bool,
    /// Removes unproven members from the candidates.
    pub(crate) only_proven: bool,
}

impl Draw {
    /// Creates a draw among all live members.
    pub(crate) const fn live(purpose: Purpose, count: usize) -> Self {
        Self {
            purpose,
            count,
            with_dead: false,
            only_proven: false,
        }
    }

    /// Draws from the candidates for which `eligible` returns `true`.
    pub(crate) fn among(
        self,
        table: &Table,
        rng: &mut Rng,
        eligible: impl Fn(Slot, &Member) -> bool,
    ) -> Vec<Slot> {
        let Self { purpose, count, .. } = self;
        let live = table.live();
        let dead = if self.with_dead { table.dead() } else { &[] };
        let total = live.len().saturating_add(dead.len());
        let nth = |number: usize| {
            live.get(number)
                .or_else(|| dead.get(number.checked_sub(live.len())?))
                .copied()
        };
        let fits = |slot: Slot| {
            (!self.only_proven || table.proofs.proven.contains(slot))
                && table.find(slot).is_some_and(|it| eligible(slot, it))
        };
        let mut drawn: Vec<Slot> = Vec::with_capacity(count.min(total));
        // If at most half of the candidates are wanted, try random indexes first, which avoids a
        // scan of the table. For a larger share, too many tries would hit members that are already
        // drawn.
        if count.saturating_mul(2) <= total {
            for _ in 0..count.saturating_mul(TRIES_PER_MEMBER) {
                if drawn.len() == count {
                    break;
                }
                if let Some(slot) = nth(rng.index(purpose, total))
                    .filter(|&slot| fits(slot) && !drawn.contains(&slot))
                {
                    drawn.push(slot);
                }
            }
        }
        if drawn.len() == count {
            return drawn;
        }
        // Complete the draw with a partial shuffle, which cannot miss an eligible member.
        let mut rest = if self.only_proven {
            self.proven_candidates(table)
        } else {
            [live, dead].concat()
        };
        rest.retain(|&slot| fits(slot) && !drawn.contains(&slot));
        while drawn.len() < count && !rest.is_empty() {
            let index = rng.index(purpose, rest.len());
            drawn.push(rest.swap_remove(index));
        }
        drawn
    }

    /// Returns the proven candidates, in the order of the live list and then the dead list. In a
    /// large cluster most members stay unproven for hours, so sorting the few proven ones is faster
    /// than filtering both lists.
    fn proven_candidates(self, table: &Table) -> Vec<Slot> {
        let candidates = table.proofs.proven.slots().filter_map(|slot| {
            let member = table.find(slot)?;
            let is_dead = self.with_dead && member.state == Some(SwimState::Dead);
            if !member.is_live() && !is_dead {
                return None;
            }
            // Sorts live members before dead members, and each group by list index.
            Some((is_dead, member.listed_at, slot))
        });
        let mut candidates: Vec<_> = candidates.collect();
        candidates.sort_unstable();
        candidates.into_iter().map(|(.., slot)| slot).collect()
    }
}
