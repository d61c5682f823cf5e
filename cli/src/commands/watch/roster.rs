//! Decides which members are listed. This is a pure state machine.
//!
//! An agent that is cut off reports all others as failed, one after the other, and a restarted one
//! knows nobody. A list that followed the agent would then be empty while every server is healthy.
//! So the agent's word is enough to add a member, but to remove one, a *witness* must show that the
//! agent is in contact: a live, selected member on another host that answers a ping.
//!
//! ```text
//!        alive and selected           failed, left or unknown
//! absent -----------------> listed <=========================> missing (still listed)
//!    ^                        |             alive again           |
//!    +------ drained ---------+                                   |
//!    +------ a witness answers outside a hold, or it is pruned ---+
//! ```
//!
//! A member is *drained* when it is no longer selected, for example because it has changed a tag.
//! It is *pruned* when the agent forgets it after it has left, as with `serf force-leave -prune`.
//! With the tag `forget_after`, the agent also does that by itself, even while it is cut off. Such a
//! member counts as pruned only if it is forgotten too soon for that.
//!
//! A missing member is also removed when a live one has its address, which proves that it is gone.
//!
//! An agent without a tags file loses its tags at a restart or reload, until `serf check` has
//! restored its own. So a member keeps its last result for `grace`.
//!
//! Members come back one by one after an outage, and the first one's answer must not cause the
//! others to be removed. So a *hold* begins when somebody is missing and no witness answers, or
//! when the agent is lost. It ends when nobody is missing, or when witnesses have answered for
//! `grace`.
//!
//! # Invariants
//!
//! - Every member that the agent last reported as alive and selected is listed.
//! - A missing member is removed only outside a hold, and only by a ping that was sent after it went
//!   missing, or `grace` later if it has left. The exceptions are a member that was drained before,
//!   one whose address is taken, and one that had left and that the agent has forgotten, which is
//!   also how a prune appears.
//! - There is no list before [`FirstList`] allows it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use villein_core::internal::forget_after;
use villein_core::internal::ranges::natural_order;
use villein_core::{Status, Time};

use super::member::{Member, Name};
use super::witnesses::Witnesses;

/// An entry of the agent's member list.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) member: Member,
    pub(super) status: Status,
    pub(super) is_selected: bool,
    /// Whether this is the agent itself.
    pub(super) is_agent: bool,
}

/// When a new watcher has its first list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FirstList {
    /// When witnesses have answered for `grace`. The existing file may know more than the agent.
    AfterGrace,
    /// When a witness answers, because there is no file to lose.
    AtFirstAnswer,
    /// When a witness answers, or `grace` after the start if none does, because other programs wait
    /// for the file.
    AtFirstAnswerOrAfterGrace,
}

/// What has happened to a member, for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    Added,
    Returned,
    Drained,
    Left,
    Failed,
    Unknown,
    Held,
    Removed,
    Replaced,
    Pruned,
}

/// The list, and the state of its rules. Times count from the watcher's start.
pub(super) struct Roster {
    grace: Duration,
    /// `None` once there is a list.
    awaited: Option<FirstList>,
    entries: BTreeMap<Name, Entry>,
    witnesses: Witnesses,
    is_holding: bool,
    /// Whether the list differs from the one that was taken last.
    is_changed: bool,
    changes: BTreeMap<Change, Vec<Name>>,
}

struct Entry {
    /// The member as it was when it was last alive.
    member: Member,
    missing: Option<Missing>,
    /// When the agent last listed it with another status than left.
    not_left_at: Time,
    forget_after: Option<Duration>,
    /// Since when it lacks the tag from which `member.health` was read.
    untagged_since: Option<Time>,
}

impl Entry {
    /// Returns `true` if it may have been left for as long as its tag `forget_after` allows.
    fn may_have_expired(&self, now: Time) -> bool {
        /// The agent makes a list somewhat before the watcher has read it.
        const READ_TIME: Duration = Duration::from_secs(3);
        let age = now.since(self.not_left_at) + READ_TIME;
        self.forget_after.is_some_and(|limit| age >= limit)
    }
}

#[derive(Clone, Copy)]
struct Missing {
    /// Only a ping from this time on can remove the member.
    removable_from: Time,
    is_logged_as_held: bool,
}

impl Roster {
    pub(super) const fn new(grace: Duration, first_list: FirstList, seed: usize) -> Self {
        Self {
            grace,
            awaited: Some(first_list),
            entries: BTreeMap::new(),
            witnesses: Witnesses::new(seed),
            is_holding: false,
            is_changed: true,
            changes: BTreeMap::new(),
        }
    }

    /// Handles the agent's whole member list. `pruned` names the members that had left and that the
    /// agent has forgotten since the last call.
    pub(super) fn on_members(&mut self, now: Time, view: &[Sighting], pruned: &BTreeSet<Name>) {
        for sighting in view {
            self.apply_announcement(now, sighting);
        }
        self.mark_missing(now, view);
        self.remove_missing(Change::Pruned, |name, entry, _| {
            pruned.contains(name) && !entry.may_have_expired(now)
        });
        if self.misses_somebody() {
            let live = view.iter().filter(|it| it.status == Status::Alive);
            let taken = BTreeSet::from_iter(live.map(|it| it.member.addr));
            self.remove_missing(Change::Replaced, |_, it, _| taken.contains(&it.member.addr));
        }
        self.apply_witnesses();
        self.witnesses.set_candidates(candidates(view));
        if !self.witnesses.has_candidates() {
            self.on_silence();
        }
        if !self.misses_somebody() {
            self.is_holding = false;
        }
        self.log_held();
    }

    /// Handles the loss of the connection to the agent.
    pub(super) fn on_agent_lost(&mut self) {
        self.witnesses.set_candidates(Vec::new());
        self.on_answers(Vec::new());
    }

    /// Returns when [`Self::start_ping`] is due, if pings are needed.
    pub(super) fn next_ping(&self) -> Option<Time> {
        let is_needed = self.awaited.is_some() || self.misses_somebody();
        if is_needed {
            self.witnesses.next_round()
        } else {
            None
        }
    }

    /// Returns the members to ping now.
    pub(super) fn start_ping(&mut self, now: Time) -> Vec<Name> {
        self.witnesses.start_round(now)
    }

    /// Handles the result of the pings. They take effect with the next member list, because a
    /// missing member may have returned meanwhile.
    pub(super) fn on_answers(&mut self, answered: Vec<Name>) {
        self.witnesses.end_round(answered);
        if !self.has_witness() {
            self.on_silence();
        }
    }

    /// Returns `true` if somebody has answered the last pings.
    pub(super) const fn has_witness(&self) -> bool {
        self.witnesses.streak().is_some()
    }

    /// Returns the listed members that are not alive.
    pub(super) fn missing(&self) -> BTreeSet<Name> {
        let missing = self.entries.iter().filter(|(_, it)| it.missing.is_some());
        missing.map(|(name, _)| name.clone()).collect()
    }

    /// Returns `true` until there is a first list.
    pub(super) const fn is_starting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Returns the list if it is the first one or has changed.
    pub(super) fn take_list(&mut self, now: Time) -> Option<Vec<Member>> {
        if self.awaited == Some(FirstList::AtFirstAnswerOrAfterGrace)
            && now.since(Time::ZERO) >= self.grace
        {
            self.finish_start();
        }
        if self.is_starting() || !std::mem::take(&mut self.is_changed) {
            return None;
        }
        let mut list = Vec::from_iter(self.entries.values().map(|it| it.member.clone()));
        list.sort_by_cached_key(|member| natural_order(&member.name));
        Some(list)
    }

    /// Returns what has happened to the list since the last call, and to whom.
    pub(super) fn take_changes(&mut self) -> BTreeMap<Change, Vec<Name>> {
        if self.is_starting() {
            self.changes.clear();
        }
        std::mem::take(&mut self.changes)
    }

    /// Allows the first list, in which everybody is new.
    fn finish_start(&mut self) {
        if self.awaited.take().is_some() {
            self.changes.clear();
            for name in self.entries.keys() {
                self.changes
                    .entry(Change::Added)
                    .or_default()
                    .push(name.clone());
            }
        }
    }

    /// Applies what a member has said about itself. That needs no witness.
    fn apply_announcement(&mut self, now: Time, sighting: &Sighting) {
        let member = &sighting.member;
        let forget_after = forget_after::of(&member.tags);
        match (sighting.status, sighting.is_selected) {
            (Status::Alive, true) => {
                let before = self.entries.remove(&member.name);
                let mut entry = Entry {
                    member: member.clone(),
                    missing: None,
                    not_left_at: now,
                    forget_after,
                    untagged_since: None,
                };
                if let Some(before) = before.as_ref().filter(|_| member.health.is_none()) {
                    let since = *entry
                        .untagged_since
                        .insert(before.untagged_since.unwrap_or(now));
                    entry.member.health = before
                        .member
                        .health
                        .filter(|_| now.since(since) < self.grace);
                }
                self.is_changed |= before.as_ref().is_none_or(|it| it.member != entry.member);
                self.entries.insert(member.name.clone(), entry);
                match before {
                    None => self.log(Change::Added, &member.name),
                    Some(it) if it.missing.is_some() => self.log(Change::Returned, &member.name),
                    Some(_) => {}
                }
            }
            // A server may be stopped right after it has been drained, so its status does not matter.
            (_, false) => {
                if self.entries.remove(&member.name).is_some() {
                    self.is_changed = true;
                    self.log(Change::Drained, &member.name);
                }
            }
            (status, true) => {
                if let Some(entry) = self.entries.get_mut(&member.name) {
                    entry.forget_after = forget_after;
                    if status != Status::Left {
                        entry.not_left_at = now;
                    }
                }
            }
        }
    }

    fn mark_missing(&mut self, now: Time, view: &[Sighting]) {
        let statuses = BTreeMap::from_iter(view.iter().map(|it| (&it.member.name, it.status)));
        for (name, entry) in &mut self.entries {
            let (change, removable_from) = match statuses.get(name) {
                _ if entry.missing.is_some() => continue,
                Some(Status::Alive) => continue,
                // The packaged agent leaves at every restart, so give it `grace` to come back.
                Some(Status::Leaving | Status::Left) => (Change::Left, now + self.grace),
                Some(Status::Failed) => (Change::Failed, now),
                Some(Status::None) | None => (Change::Unknown, now),
            };
            entry.missing = Some(Missing {
                removable_from,
                is_logged_as_held: false,
            });
            self.changes.entry(change).or_default().push(name.clone());
        }
    }

    /// Acts on the witnesses' answers: allows the first list, ends a hold, and removes the missing
    /// members that are due.
    fn apply_witnesses(&mut self) {
        let Some(streak) = self.witnesses.streak() else {
            return;
        };
        let is_steady = streak.last.since(streak.first) >= self.grace;
        if is_steady || self.awaited != Some(FirstList::AfterGrace) {
            self.finish_start();
        }
        if is_steady {
            self.is_holding = false;
        }
        if !self.is_holding {
            self.remove_missing(Change::Removed, |_, _, it| it.removable_from <= streak.last);
        }
    }

    /// Starts a hold. The next member list ends it if nobody is missing.
    const fn on_silence(&mut self) {
        self.witnesses.end_streak();
        self.is_holding = true;
    }

    fn misses_somebody(&self) -> bool {
        self.entries.values().any(|it| it.missing.is_some())
    }

    fn remove_missing(&mut self, change: Change, is_due: impl Fn(&Name, &Entry, Missing) -> bool) {
        let is_gone = |name: &Name, entry: &mut Entry| {
            entry.missing.is_some_and(|it| is_due(name, entry, it))
        };
        for (name, _) in self.entries.extract_if(.., is_gone) {
            self.is_changed = true;
            self.changes.entry(change).or_default().push(name);
        }
    }

    fn log_held(&mut self) {
        for (name, entry) in &mut self.entries {
            if let Some(missing) = &mut entry.missing
                && self.is_holding
                && !missing.is_logged_as_held
            {
                missing.is_logged_as_held = true;
                let held = self.changes.entry(Change::Held).or_default();
                held.push(name.clone());
            }
        }
    }

    fn log(&mut self, change: Change, name: &Name) {
        self.changes.entry(change).or_default().push(name.clone());
    }
}

/// Returns the members that would be witnesses if they answered.
fn candidates(view: &[Sighting]) -> Vec<Name> {
    // A member on this host answers even while the host is cut off. The exception is a test cluster
    // on localhost, which has no other hosts.
    const LOCALHOST: [IpAddr; 2] = [
        IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(Ipv6Addr::LOCALHOST),
    ];
    let agent = view.iter().find(|it| it.is_agent);
    let own_ip = agent.map(|it| it.member.addr.ip());
    let own_ip = own_ip.filter(|ip| !LOCALHOST.contains(ip));
    let is_candidate = |it: &&Sighting| {
        it.status == Status::Alive
            && it.is_selected
            && !it.is_agent
            && Some(it.member.addr.ip()) != own_ip
    };
    let candidates = view.iter().filter(is_candidate);
    candidates.map(|it| it.member.name.clone()).collect()
}

#[cfg(test)]
mod tests;
