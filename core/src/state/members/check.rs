//! The invariants between the table's entries and its lists, indexes and counters.

use alloc::format;
use alloc::string::String;

use super::{Member, Table, Tombstone};
use crate::api::event::Status;
use crate::wire::SwimState;

impl Table {
    /// Checks that the lists and counters match the entries.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.defects.check()?;
        let mut known = 0_usize;
        for (slot, member) in self.entries() {
            known = known.saturating_add(usize::from(member.state.is_some()));
            let list = match member.state {
                Some(SwimState::Alive | SwimState::Suspect) => Some(&self.live),
                Some(SwimState::Dead) => Some(&self.dead),
                Some(SwimState::Left) | None => None,
            };
            if list.is_some_and(|list| list.get(member.listed_at as usize) != Some(&slot)) {
                return Err(format!("{} is not in the list of its state", member.name()));
            }
            if self.slot(member.name()) != Some(slot) {
                return Err(format!("{} is not found by its name", member.name()));
            }
            if !self.lookup.addresses.has(slot, member.identity.addr) {
                return Err(format!("{} is not found by its address", member.name()));
            }
            if self.proofs.proven.contains(slot) != member.is_proven {
                return Err(format!("{} is wrongly counted as proven", member.name()));
            }
            let in_failed = self.failed.contains(&slot);
            let in_left = self.left.contains(&slot);
            if in_failed != (member.status == Status::Failed)
                || in_left != (member.status == Status::Left)
            {
                return Err(format!(
                    "{} is {} and in the lists ({in_failed}, {in_left})",
                    member.name(),
                    member.status
                ));
            }
            let key = Tombstone::of(slot, member);
            let is_tombstone = member.is_forgotten_by_both() && slot != self.me;
            if is_tombstone != self.tombstones.by_age.contains(&key) {
                return Err(format!("{} is wrongly counted as forgotten", member.name()));
            }
        }
        if self.checksum != self.live_members().map(Member::checksum).sum() {
            return Err("the checksum does not match the live members".into());
        }
        if self.live_without_native().count() != self.without_native {
            return Err(format!(
                "{} members without native support are counted",
                self.without_native
            ));
        }
        if self.live_others().filter(|it| it.is_proven).count() != self.proofs.live {
            return Err(format!("{} proven members are counted", self.proofs.live));
        }
        // `known` also counts the members that have left, which are in neither list. So it may
        // exceed the sum of the two lengths.
        if known != self.known || self.live.len().saturating_add(self.dead.len()) > known {
            return Err(format!(
                "{known} members are known, {} are counted",
                self.known
            ));
        }
        Ok(())
    }
}
