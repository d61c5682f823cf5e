//! The invariants between the table's entries and its lists, indexes and counters.

use super::Table;
use crate::api::event::Status;
use crate::wire::SwimState;

impl Table {
    /// Checks that the lists and counters match the entries.
    pub(crate) fn check(&self) -> Result<(), alloc::string::String> {
        self.defects.check()?;
        let mut known = 0_usize;
        for (slot, member) in self.entries() {
            known = known.saturating_add(usize::from(member.state.is_some()));
            let dead = (member.state == Some(SwimState::Dead)).then_some(&self.dead);
            let list = member.is_live().then_some(&self.live).or(dead);
            if list.is_some_and(|list| list.get(member.listed_at as usize) != Some(&slot)) {
                return Err(alloc::format!(
                    "{} is not in the list of its state",
                    member.name()
                ));
            }
            if self.slot(member.name()) != Some(slot) {
                return Err(alloc::format!("{} is not found by its name", member.name()));
            }
            if !self.lookup.addresses.has(slot, member.identity.addr) {
                return Err(alloc::format!(
                    "{} is not found by its address",
                    member.name()
                ));
            }
            if self.proofs.proven.contains(slot) != member.is_proven {
                return Err(alloc::format!(
                    "{} is wrongly counted as proven",
                    member.name()
                ));
            }
            let lists = (self.failed.contains(&slot), self.left.contains(&slot));
            if lists
                != (
                    member.status == Status::Failed,
                    member.status == Status::Left,
                )
            {
                return Err(alloc::format!(
                    "{} is {} and in the lists {lists:?}",
                    member.name(),
                    member.status
                ));
            }
            let tombstone =
                member.state.is_none() && member.status == Status::None && slot != self.me;
            if tombstone != self.tombstones.by_age.contains(&(member.state_since, slot)) {
                return Err(alloc::format!(
                    "{} is wrongly counted as forgotten",
                    member.name()
                ));
            }
        }
        if self.live_without_native().count() != self.without_native {
            return Err(alloc::format!(
                "{} members without native support are counted",
                self.without_native
            ));
        }
        if self.live_others().filter(|it| it.is_proven).count() != self.proofs.live {
            return Err(alloc::format!(
                "{} proven members are counted",
                self.proofs.live
            ));
        }
        if known != self.known || self.live.len().saturating_add(self.dead.len()) > known {
            return Err(alloc::format!(
                "{known} members are known, {} are counted",
                self.known
            ));
        }
        Ok(())
    }
}
