//! The member table: one entry per name, shared by the SWIM and the Serf layer.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::hash::BuildHasher;
use core::time::Duration;

use hashbrown::HashTable;
use serde::{Deserialize, Serialize};

use crate::api::config::Wire;
use crate::api::event::Status;
use crate::base::hash_key::HashKey;
use crate::base::identity::Identity;
use crate::base::limits;
use crate::base::rng::{Purpose, Rng};
use crate::base::sorted::{SortedMap, SortedSet};
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::state::defects::Defects;
use crate::state::digest;
use crate::state::junk::network;
use crate::wire::Encoding;
use crate::wire::SwimState;
use crate::wire::tags::shows_native;

mod check;
mod entry;
mod lookup;
mod probe_order;
mod proof;
mod tombstones;

pub(crate) use entry::Member;
pub(crate) use lookup::{Guess, OrderedLookup};
use probe_order::ProbeOrder;

/// All members by slot and by name, and the lists from which the protocol draws members.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Table {
    key: HashKey,
    #[serde(skip)]
    index: HashTable<Slot>,
    /// Chunks of equal capacity, so that growing never copies an entry. All but the last are full.
    chunks: Vec<Vec<Option<Member>>>,
    free: SortedSet<Slot>,
    /// Alive and suspect members, including this node, without gaps.
    live: Vec<Slot>,
    /// Dead members that are not forgotten, without gaps. Members that left are not included.
    dead: Vec<Slot>,
    /// Members that both layers have forgotten, by the time when they were forgotten.
    tombstones: SortedSet<(Time, Slot)>,
    /// Members whose Serf status is failed.
    failed: SortedSet<Slot>,
    /// Members whose Serf status is left.
    left: SortedSet<Slot>,
    /// When a stale message about a member was last answered (U-04).
    answered: SortedMap<Slot, Time>,
    pub(crate) probe_order: ProbeOrder,
    /// Number of live members without support for the native encoding, not counting this node.
    without_native: usize,
    known: usize,
    me: Slot,
    bounds: Bounds,
    /// Number of unproven members that did not answer a ping, minus those that did (`proof.rs`).
    misled: u8,
    /// Tombstones that were dropped because of a limit since the last [`Table::take_evicted`].
    evicted: u64,
    /// Digest of all members. `None` after a change.
    #[serde(skip)]
    digest: Option<u64>,
    /// See [`Table::revision`].
    #[serde(skip)]
    revision: u64,
    /// The slot that [`Table::slot`] tries first. It has no effect on the result.
    #[serde(skip)]
    likely: Slot,
    pub(crate) defects: Defects,
}

/// The limits of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Bounds {
    /// Maximum entries, including tombstones.
    pub(crate) members: usize,
    /// Maximum tombstones.
    pub(crate) tombstones: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            members: limits::MEMBERS_MAX,
            tombstones: limits::TOMBSTONES_MAX,
        }
    }
}

const CHUNK: usize = 1024;

impl Table {
    /// Makes a table with the given limits that contains only this node. Its state is not set yet.
    pub(crate) fn new(key: HashKey, me: Arc<Identity>, now: Time, bounds: Bounds) -> Self {
        let mut table = Self {
            key,
            index: HashTable::new(),
            chunks: Vec::new(),
            free: SortedSet::new(),
            live: Vec::new(),
            dead: Vec::new(),
            tombstones: SortedSet::new(),
            failed: SortedSet::new(),
            left: SortedSet::new(),
            answered: SortedMap::new(),
            probe_order: ProbeOrder::default(),
            without_native: 0,
            known: 0,
            me: Slot(0),
            bounds,
            misled: 0,
            evicted: 0,
            digest: None,
            revision: 0,
            likely: Slot(0),
            defects: Defects::default(),
        };
        table.me = table.place(me, now);
        table
    }

    /// Returns the key of the name index's hash function.
    pub(crate) const fn hash_key(&self) -> HashKey {
        self.key
    }

    /// Returns the slot of this node.
    pub(crate) const fn me(&self) -> Slot {
        self.me
    }

    /// Returns the member in `slot`, or `None` if the slot is free.
    pub(crate) fn find(&self, slot: Slot) -> Option<&Member> {
        let (chunk, offset) = position(slot);
        self.chunks.get(chunk)?.get(offset)?.as_ref()
    }

    /// Returns the member in `slot` for changes, or `None` if the slot is free.
    pub(crate) fn find_mut(&mut self, slot: Slot) -> Option<&mut Member> {
        self.digest = None;
        self.cell(slot)?.as_mut()
    }

    /// Returns a number that changes with each change of an entry, a list or a counter that
    /// [`Table::check`] reads. It starts again after a restore.
    ///
    /// Lists and counters change only together with an entry, and entries only through
    /// [`Table::cell`] and [`Table::append`].
    pub(crate) const fn revision(&self) -> u64 {
        self.revision
    }

    fn cell(&mut self, slot: Slot) -> Option<&mut Option<Member>> {
        self.revision = self.revision.wrapping_add(1);
        let (chunk, offset) = position(slot);
        self.chunks.get_mut(chunk)?.get_mut(offset)
    }

    /// Returns the member in a slot that cannot be free. If it is, the defect is recorded.
    #[track_caller]
    pub(crate) fn entry(&self, slot: Slot) -> Option<&Member> {
        self.defects.expect(self.find(slot))
    }

    /// Same as [`Self::entry`], for changes.
    #[track_caller]
    pub(crate) fn entry_mut(&mut self, slot: Slot) -> Option<&mut Member> {
        self.entry(slot)?;
        self.find_mut(slot)
    }

    /// Returns the digest of the members as a push/pull would list them. Nodes with equal tables
    /// have equal digests.
    pub(crate) fn digest(&mut self) -> u64 {
        let digest = self
            .digest
            .unwrap_or_else(|| digest::of_members(self.entries().map(|(_, member)| member)));
        self.digest = Some(digest);
        digest
    }

    /// Returns the entry of this node.
    #[expect(
        clippy::expect_used,
        reason = "the node's own entry is placed by `new` and never freed"
    )]
    pub(crate) fn own(&self) -> &Member {
        self.find(self.me).expect("the node's own entry")
    }

    /// Returns the entry of this node for changes.
    #[expect(clippy::expect_used, reason = "as in `own`")]
    pub(crate) fn own_mut(&mut self) -> &mut Member {
        self.find_mut(self.me).expect("the node's own entry")
    }

    /// Returns the entries of the members whose Serf status is failed.
    pub(crate) fn failed_members(&self) -> impl Iterator<Item = &Member> {
        self.failed.iter().filter_map(|&slot| self.entry(slot))
    }

    /// Returns the members that Serf lists.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &Member> {
        let members = self.entries().map(|(_, member)| member);
        members.filter(|member| member.status != Status::None)
    }

    /// Returns the number of members that are not forgotten, including this node.
    pub(crate) const fn known(&self) -> usize {
        self.known
    }

    /// Returns `true` if the failure detector has forgotten members that are still in the table.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.index.len() > self.known
    }

    /// Returns the alive and suspect members, including this node.
    pub(crate) fn live(&self) -> &[Slot] {
        &self.live
    }

    /// Returns the dead members that are not forgotten.
    pub(crate) fn dead(&self) -> &[Slot] {
        &self.dead
    }

    /// Returns the entries of the alive and suspect members, including this node.
    pub(crate) fn live_members(&self) -> impl Iterator<Item = &Member> {
        self.live.iter().filter_map(|&slot| self.find(slot))
    }

    /// Returns the alive and suspect members without this node.
    pub(crate) fn live_others(&self) -> impl Iterator<Item = &Member> {
        self.live
            .iter()
            .filter(|&&slot| slot != self.me)
            .filter_map(|&slot| self.find(slot))
    }

    /// Returns `true` if another member is alive or suspect.
    pub(crate) fn has_live_others(&self) -> bool {
        self.live.iter().any(|&slot| slot != self.me)
    }

    /// Returns `true` if another live member has an address in that network.
    pub(crate) fn has_live_in(&self, wanted: u128) -> bool {
        self.live_others()
            .any(|member| network(member.identity.addr.ip()) == wanted)
    }

    /// Returns the encoding for gossip with all live members. [`Wire::Auto`] selects the native
    /// encoding if there are other live members and all of them support it.
    pub(crate) fn common_encoding(&self, wire: Wire) -> Encoding {
        match wire {
            Wire::Native => Encoding::Native,
            Wire::Memberlist => Encoding::Memberlist,
            Wire::Auto if self.without_native == 0 && self.has_live_others() => Encoding::Native,
            Wire::Auto => Encoding::Memberlist,
        }
    }

    /// Returns the number of other live members without support for the native encoding.
    pub(crate) const fn without_native(&self) -> usize {
        self.without_native
    }

    /// Returns the other live members without support for the native encoding.
    pub(crate) fn live_without_native(&self) -> impl Iterator<Item = &Member> {
        self.live_others().filter(|member| !member.native)
    }

    /// Replaces the identity of a member. Its address must be proven again if it has changed.
    pub(crate) fn set_identity(&mut self, slot: Slot, identity: Arc<Identity>) {
        let native = shows_native(&identity.meta);
        if let Some(member) = self.entry_mut(slot) {
            member.is_proven &= member.identity.addr.is_same(identity.addr);
            member.identity = identity;
            member.announces_native = native;
        }
        self.set_native(slot, native);
    }

    /// Counts the direct ping of a probe. An answer resets the count.
    pub(crate) fn count_ping(&mut self, slot: Slot, answered: bool) {
        let Some(before) = self.find(slot).map(|member| member.unanswered) else {
            return;
        };
        let unanswered = if answered {
            0
        } else {
            before.saturating_add(1)
        };
        // Most pings change nothing, and `find_mut` discards the digest.
        if unanswered != before
            && let Some(member) = self.entry_mut(slot)
        {
            member.unanswered = unanswered;
        }
    }

    /// Returns `true` if a stale message about a member may be answered now, at most once per
    /// `interval`. Records the answer.
    pub(crate) fn may_answer(&mut self, slot: Slot, now: Time, interval: Duration) -> bool {
        let last = self.answered.get(&slot);
        let due = last.is_none_or(|&last| now.since(last) >= interval);
        if due {
            self.answered.insert(slot, now);
        }
        due
    }

    /// Allows an answer to the next stale message about a member.
    pub(crate) fn forget_answer(&mut self, slot: Slot) {
        self.answered.remove(&slot);
    }

    /// Sets whether a member supports the native encoding.
    pub(crate) fn set_native(&mut self, slot: Slot, native: bool) {
        let me = self.me;
        let Some(member) = self.entry_mut(slot) else {
            return;
        };
        let before = core::mem::replace(&mut member.native, native);
        if slot != me && member.is_live() {
            recount(&mut self.without_native, !before, !native);
        }
    }

    /// Returns all entries in slot order.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (Slot, &Member)> {
        self.chunks
            .iter()
            .flatten()
            .enumerate()
            .filter_map(|(number, member)| {
                Some((Slot(u32::try_from(number).ok()?), member.as_ref()?))
            })
    }

    /// Returns all members that Serf lists, sorted by name.
    pub(crate) fn by_name(&self) -> Vec<&Member> {
        let mut members: Vec<_> = self.listed().collect();
        members.sort_unstable_by(|one, other| one.name().cmp(other.name()));
        members
    }

    /// Reserves memory for `more` additional members.
    pub(crate) fn reserve(&mut self, more: usize) {
        let more = more.min(self.bounds.members);
        let (key, chunks) = (self.key, &self.chunks);
        self.index.reserve(more, |&slot| hash_of(key, chunks, slot));
        self.live.reserve_exact(more);
        self.probe_order.reserve(more);
    }

    /// Adds an entry for a new name, in the state "forgotten". Returns `None` if the table is full.
    pub(crate) fn insert(&mut self, identity: Arc<Identity>, now: Time) -> Option<Slot> {
        let held = self.index.len();
        if held >= self.bounds.members && !self.evict() {
            return None;
        }
        Some(self.place(identity, now))
    }

    fn place(&mut self, identity: Arc<Identity>, now: Time) -> Slot {
        let hash = self.key.hash_one(&identity.name);
        let member = Member::new(identity, now);
        let slot = match self.free.pop_first() {
            Some(slot) => {
                if let Some(place) = self.cell(slot) {
                    *place = Some(member);
                }
                slot
            }
            None => self.append(member),
        };
        let (key, chunks) = (self.key, &self.chunks);
        self.index
            .insert_unique(hash, slot, |&slot| hash_of(key, chunks, slot));
        slot
    }

    /// Appends an entry. A chunk is allocated at its full capacity.
    fn append(&mut self, member: Member) -> Slot {
        self.revision = self.revision.wrapping_add(1);
        if self.chunks.last().is_none_or(|chunk| chunk.len() == CHUNK) {
            self.chunks.push(Vec::with_capacity(CHUNK));
        }
        let before = self.chunks.len().saturating_sub(1).saturating_mul(CHUNK);
        let Some(chunk) = self.chunks.last_mut() else {
            return Slot(0);
        };
        let number = before.saturating_add(chunk.len());
        chunk.push(Some(member));
        Slot(u32::try_from(number).unwrap_or(u32::MAX))
    }

    /// Sets the failure detector's state of `slot` and updates the lists.
    #[track_caller]
    pub(crate) fn set_state(&mut self, slot: Slot, state: Option<SwimState>, now: Time) {
        let Some(member) = self.entry_mut(slot) else {
            return;
        };
        let before = core::mem::replace(&mut member.state, state);
        let since = core::mem::replace(&mut member.state_since, now);
        let (at, status, native) = (member.listed_at, member.status, member.native);
        let (was_live, is_live) = (before.is_some_and(SwimState::is_live), member.is_live());
        if !is_live {
            member.unanswered = 0;
        }
        if before.is_none() && status == Status::None {
            self.tombstones.remove(&(since, slot));
        }
        // The last member of the old list fills the gap, so that a random index always hits one.
        if let Some(moved) = self.list_of(before).and_then(|list| unlist(list, at))
            && let Some(moved) = self.entry_mut(moved)
        {
            moved.listed_at = at;
        }
        let listed_at = self.list_of(state).map_or(0, |list| enlist(list, slot));
        if let Some(member) = self.entry_mut(slot) {
            member.listed_at = listed_at;
        }
        if slot != self.me && !native {
            recount(&mut self.without_native, was_live, is_live);
        }
        recount(&mut self.known, before.is_some(), state.is_some());
        self.note_tombstone(slot);
    }

    /// Returns the list that holds the members of a state.
    const fn list_of(&mut self, state: Option<SwimState>) -> Option<&mut Vec<Slot>> {
        match state {
            Some(SwimState::Alive | SwimState::Suspect) => Some(&mut self.live),
            Some(SwimState::Dead) => Some(&mut self.dead),
            Some(SwimState::Left) | None => None,
        }
    }

    /// Sets the Serf status of `slot`.
    #[track_caller]
    pub(crate) fn set_status(&mut self, slot: Slot, status: Status, now: Time) {
        let Some(member) = self.entry_mut(slot) else {
            return;
        };
        let tombstone = (member.state_since, slot);
        member.status = status;
        member.status_since = now;
        // A tombstone's age counts from the time when the last layer forgot the member.
        if member.state.is_none() && status == Status::None {
            member.state_since = now;
        }
        self.tombstones.remove(&tombstone);
        self.failed.remove(&slot);
        self.left.remove(&slot);
        match status {
            Status::Failed => _ = self.failed.insert(slot),
            Status::Left => _ = self.left.insert(slot),
            Status::None | Status::Alive | Status::Leaving => (),
        }
        self.note_tombstone(slot);
    }

    /// Returns the members whose Serf status is failed.
    pub(crate) const fn failed(&self) -> &SortedSet<Slot> {
        &self.failed
    }

    /// Returns the members whose Serf status is left.
    pub(crate) const fn left(&self) -> &SortedSet<Slot> {
        &self.left
    }

    /// Ends a pass over the probe list: forgets members that have been gone since `before`, and
    /// shuffles the rest (protocol.md 1.4).
    pub(crate) fn end_probe_pass(&mut self, before: Time, now: Time, rng: &mut Rng) {
        let mut order = self.probe_order.take();
        let is_gone = |member: &Member| {
            member.state.is_some() && !member.is_live() && member.state_since <= before
        };
        for &slot in &order {
            if self.find(slot).is_some_and(is_gone) {
                self.set_state(slot, None, now);
            }
        }
        order.retain(|&slot| self.find(slot).is_some_and(|member| member.state.is_some()));
        self.probe_order = ProbeOrder::shuffled(order, rng);
    }

    /// Restores what a checkpoint omits: the name index, and the identities shared within the
    /// process.
    #[cfg(feature = "record")]
    pub(crate) fn rebuild(&mut self, interner: &crate::base::identity::Interner) {
        self.index = HashTable::with_capacity(self.entries().count());
        interner.rekey(self.key);
        for member in self.chunks.iter_mut().flatten().flatten() {
            member.identity = interner.share((*member.identity).clone());
        }
        let slots: Vec<_> = self.entries().map(|(slot, _)| slot).collect();
        let (key, chunks) = (self.key, &self.chunks);
        for slot in slots {
            self.index
                .insert_unique(hash_of(key, chunks, slot), slot, |&slot| {
                    hash_of(key, chunks, slot)
                });
        }
    }

    /// Draws up to `count` distinct members uniformly from the `eligible` ones (D-02). Includes the
    /// dead ones if `with_dead` is set. Uses rejection sampling if few of many are wanted, else a
    /// partial shuffle.
    pub(crate) fn draw(
        &self,
        rng: &mut Rng,
        purpose: Purpose,
        count: usize,
        with_dead: bool,
        eligible: impl Fn(Slot, &Member) -> bool,
    ) -> Vec<Slot> {
        let dead: &[Slot] = if with_dead { &self.dead } else { &[] };
        let total = self.live.len().saturating_add(dead.len());
        let nth = |number: usize| {
            self.live
                .get(number)
                .or_else(|| dead.get(number.checked_sub(self.live.len())?))
                .copied()
        };
        let fits = |slot: Slot| self.find(slot).is_some_and(|member| eligible(slot, member));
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
        // The search below visits every member.
        if drawn.len() == count {
            return drawn;
        }
        let mut rest: Vec<Slot> = (0..total)
            .filter_map(nth)
            .filter(|&slot| fits(slot) && !drawn.contains(&slot))
            .collect();
        while drawn.len() < count && !rest.is_empty() {
            let place = rng.index(purpose, rest.len());
            drawn.push(rest.swap_remove(place));
        }
        drawn
    }
}

/// Updates a number of members after a change of one, which may have counted before and may now.
const fn recount(count: &mut usize, before: bool, now: bool) {
    *count = (*count + now as usize).saturating_sub(before as usize);
}

fn enlist(list: &mut Vec<Slot>, slot: Slot) -> u32 {
    list.push(slot);
    u32::try_from(list.len().saturating_sub(1)).unwrap_or(u32::MAX)
}

/// Removes the entry at index `at` and returns the one that was moved into its place.
fn unlist(list: &mut Vec<Slot>, at: u32) -> Option<Slot> {
    let at = at as usize;
    if at < list.len() {
        list.swap_remove(at);
    }
    list.get(at).copied()
}

const fn position(slot: Slot) -> (usize, usize) {
    (slot.0 as usize / CHUNK, slot.0 as usize % CHUNK)
}

fn hash_of(key: HashKey, chunks: &[Vec<Option<Member>>], slot: Slot) -> u64 {
    let (chunk, offset) = position(slot);
    let member = chunks
        .get(chunk)
        .and_then(|chunk| chunk.get(offset))
        .and_then(Option::as_ref);
    member.map_or(0, |member| key.hash_one(&member.identity.name))
}

#[cfg(test)]
mod tests;
