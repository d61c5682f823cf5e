//! Random choices of members (D-02).

use alloc::vec::Vec;

use super::{Member, Table};
use crate::base::rng::{Purpose, Rng};
use crate::base::types::Slot;
use crate::wire::SwimState;

/// A choice of up to `count` distinct members. The live ones take part.
#[derive(Clone, Copy)]
pub(crate) struct Draw {
    pub(crate) purpose: Purpose,
    pub(crate) count: usize,
    /// Dead members take part, too.
    pub(crate) with_dead: bool,
    /// Unproven members do not take part.
    pub(crate) only_proven: bool,
}

impl Draw {
    /// Makes a choice among all live members.
    pub(crate) const fn live(purpose: Purpose, count: usize) -> Self {
        Self {
            purpose,
            count,
            with_dead: false,
            only_proven: false,
        }
    }

    /// Draws uniformly from the `eligible` members. Uses rejection sampling if few of many are
    /// wanted, else a partial shuffle.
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
        if count.saturating_mul(2) <= total {
            for _ in 0..count.saturating_mul(8) {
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
        let mut rest = if self.only_proven {
            self.proven(table)
        } else {
            [live, dead].concat()
        };
        rest.retain(|&slot| fits(slot) && !drawn.contains(&slot));
        while drawn.len() < count && !rest.is_empty() {
            let place = rng.index(purpose, rest.len());
            drawn.push(rest.swap_remove(place));
        }
        drawn
    }

    /// Returns the proven members that take part, in the order of the table's lists. In a large
    /// cluster they are few for hours.
    fn proven(self, table: &Table) -> Vec<Slot> {
        let placed = table.proofs.proven.slots().filter_map(|slot| {
            let member = table.find(slot)?;
            let is_dead = self.with_dead && member.state == Some(SwimState::Dead);
            (member.is_live() || is_dead).then_some((is_dead, member.listed_at, slot))
        });
        let mut placed: Vec<_> = placed.collect();
        placed.sort_unstable();
        placed.into_iter().map(|(.., slot)| slot).collect()
    }
}
