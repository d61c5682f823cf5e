//! Rules for the member events and the member list of one process.
//!
//! An operator sees a member in two ways, which must tell the same story: as events, and as an entry
//! of the list. So each event is checked against the one before, each list against the one before,
//! and the two against each other.
//!
//! Coalescing weakens these rules. It drops events, so their order proves nothing, and it delays
//! them, so a status must agree with the last event only after a delay.
//!
//! Reading a list takes long. So [`Listing`] keeps the last one, and a full check happens only if
//! the list or the events have changed.
//!
//! In a large cluster, many inputs pass between two lists, and a member can fail, be forgotten and
//! return meanwhile. The rules compare *successive* entries, so the caller must also pass each entry
//! whose change the node has logged to [`Checkers::entry`]. Only changes that no rule depends on
//! have no log line: a higher incarnation, a suspicion, the status `leaving`, and an inherited entry.

use std::collections::BTreeMap;
use std::time::Duration;

use villein_core::diagnosis::Stats;
use villein_core::internal::limits;
use villein_core::{MemberEventKind, MemberView, Name, Status, Time};

use super::{Broken, Checkers, Process, broken, is_invented, require};
use crate::scenario::HostId;

/// Time for which coalescing may delay an event, unless its period is longer than half of this.
const COALESCING_MAX: Duration = Duration::from_secs(20);

/// Minimum time between two full checks of an unchanged member list.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

const OWN_INCARNATION: &str = "the own incarnation strictly increases";

/// Identifies the content of a node's member table within one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revision {
    /// The number of restores. A revision of the table means nothing across one.
    pub(crate) restores: u64,
    /// The value of `Node::revision`.
    pub(crate) table: u64,
}

/// The last member list of a process that has passed the checks. Times are those of its own clock.
#[derive(Debug, Default)]
pub(super) struct Listing {
    /// Sorted by name.
    members: Vec<MemberView>,
    /// For each of `members`, the time since which it has had its status.
    status_since: Vec<Time>,
    /// The entries that were read after the list, each with the time since which it has had its
    /// status. A forgotten member has `None`.
    newer: BTreeMap<Name, Option<(MemberView, Time)>>,
    summary: Summary,
    /// The table from which the list was read, if that is known.
    revision: Option<Revision>,
    /// Time of the last full check.
    checked_at: Time,
    /// `true` if the process has reported a member event since then.
    has_new_events: bool,
}

/// The figures of a member list that are checked after every input.
#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    failed: usize,
    left: usize,
    /// The status of the node itself, if it is listed.
    own: Option<Status>,
}

/// A member of a [`Listing`].
#[derive(Clone, Copy)]
pub(super) struct Listed<'a> {
    pub(super) member: &'a MemberView,
    pub(super) status_since: Time,
}

impl Summary {
    fn of(members: &[MemberView], own: Option<&Name>) -> Self {
        let infos = || members.iter().map(|member| &member.info);
        let count = |status| infos().filter(|info| info.status == status).count();
        let own = infos().find(|info| Some(&info.name) == own);
        Self {
            failed: count(Status::Failed),
            left: count(Status::Left),
            own: own.map(|own| own.status),
        }
    }
}

impl Listing {
    /// Returns the entry for a member. `likely` is the index that is tried first.
    pub(super) fn find(&self, name: &Name, likely: usize) -> Option<Listed<'_>> {
        if let Some(newer) = self.newer.get(name) {
            return newer.as_ref().map(|(member, since)| Listed {
                member,
                status_since: *since,
            });
        }
        let index = match self.members.get(likely) {
            Some(member) if member.info.name == *name => likely,
            Some(_) | None => self
                .members
                .binary_search_by(|member| member.info.name.cmp(name))
                .ok()?,
        };
        Some(Listed {
            member: &self.members[index],
            status_since: self.status_since[index],
        })
    }
}

impl Checkers {
    /// Checks that a member event matches the member's status and the event before it.
    pub fn event(
        &mut self,
        host: HostId,
        kind: MemberEventKind,
        name: &Name,
        status: Status,
    ) -> Result<(), Broken> {
        use MemberEventKind::{Failed, Join, Leave, Reap, Update};
        let process = &mut self.processes[host.index()];
        process.listing.has_new_events = true;
        let last = process.last_events.get(name).copied();
        if process.coalescing.is_none() {
            require(
                may_follow(last, kind),
                "events about a member follow each other sensibly",
                || format!("{kind} of {name} after {}", named(last)),
            )?;
            let fits = match kind {
                Join | Update => matches!(status, Status::Alive | Status::Leaving),
                Leave => matches!(status, Status::Left | Status::Leaving),
                Failed => status == Status::Failed,
                Reap => true,
            };
            require(fits, "an event shows the status that it tells of", || {
                format!("{kind} of {name} with status {status}")
            })?;
        }
        match kind {
            Reap => {
                process.last_events.remove(name);
            }
            // An `Update` does not replace the last event, because the member neither joins nor leaves.
            Update if last.is_some() => {}
            Join | Leave | Failed | Update => {
                process.last_events.insert(name.clone(), kind);
            }
        }
        Ok(())
    }

    /// Checks the entry of a member that has just changed. `None` means that it is forgotten.
    pub fn entry(
        &mut self,
        host: HostId,
        at: Time,
        name: &Name,
        member: Option<MemberView>,
    ) -> Result<(), Broken> {
        let process = &mut self.processes[host.index()];
        let mut entry = None;
        if let Some(member) = member {
            let before = process.listing.find(name, 0);
            let status_since = check_entry(&self.names, process, at, before, &member)?;
            entry = Some((member, status_since));
        }
        process.listing.newer.insert(name.clone(), entry);
        process.listing.revision = None;
        Ok(())
    }

    /// Checks a node's member list at a time of its own clock.
    pub fn view(
        &mut self,
        host: HostId,
        at: Time,
        members: &[MemberView],
        stats: &Stats,
    ) -> Result<(), Broken> {
        let mut members = members.to_vec();
        members.sort_by(|one, other| one.info.name.cmp(&other.info.name));
        self.view_of(host, at, None, || members, stats)
    }

    /// Same as [`Self::view`] for a list that is sorted by name. It calls `members` only if the
    /// table has another revision than the last time.
    pub(crate) fn view_of(
        &mut self,
        host: HostId,
        at: Time,
        revision: Option<Revision>,
        members: impl FnOnce() -> Vec<MemberView>,
        stats: &Stats,
    ) -> Result<(), Broken> {
        let process = &mut self.processes[host.index()];
        let mut changed = None;
        if revision.is_none() || revision != process.listing.revision {
            let listing = &process.listing;
            changed =
                Some(members()).filter(|it| !listing.newer.is_empty() || *it != listing.members);
        }
        if let Some(members) = changed {
            let summary = Summary::of(&members, process.name.as_ref());
            check_stats(process, summary, stats)?;
            let status_since = check_list(&self.names, process, at, &members)?;
            process.listing = Listing {
                members,
                status_since,
                newer: BTreeMap::new(),
                summary,
                revision,
                checked_at: at,
                has_new_events: false,
            };
            return Ok(());
        }
        check_stats(process, process.listing.summary, stats)?;
        // Apart from the list, the result of a full check depends only on the events, and on the time
        // if they are coalesced.
        let is_old = process.coalescing.is_some()
            && at.since(process.listing.checked_at) >= RECHECK_INTERVAL;
        if process.listing.has_new_events || is_old {
            process.listing.status_since =
                check_list(&self.names, process, at, &process.listing.members)?;
            process.listing.checked_at = at;
            process.listing.has_new_events = false;
        }
        process.listing.revision = revision;
        Ok(())
    }

    /// Returns the last member list of a node that has passed the checks, if it was read from this
    /// revision of its table.
    pub(crate) fn listed(&self, host: HostId, revision: Revision) -> Option<&[MemberView]> {
        let listing = &self.processes[host.index()].listing;
        if listing.revision == Some(revision) {
            Some(&listing.members)
        } else {
            None
        }
    }

    /// Returns the status of a node in the last of its own lists that has passed the checks.
    pub(crate) fn listed_status(&self, host: HostId) -> Status {
        self.processes[host.index()]
            .listing
            .summary
            .own
            .unwrap_or(Status::None)
    }
}

/// Returns `true` if an event may come after the `last` one about its member, without coalescing.
const fn may_follow(last: Option<MemberEventKind>, next: MemberEventKind) -> bool {
    use MemberEventKind::{Failed, Join, Leave, Reap, Update};
    match last {
        None => matches!(next, Join),
        Some(Join | Update) => matches!(next, Leave | Failed | Update),
        Some(Leave) => matches!(next, Join | Reap),
        // A failed member can later be marked as left.
        Some(Failed) => matches!(next, Join | Leave | Reap),
        Some(Reap) => true,
    }
}

/// Checks a member list against the last one and the events. Both `cluster` and `members` are
/// sorted. Returns the time since which each member has had its status.
fn check_list(
    cluster: &[Name],
    process: &Process,
    at: Time,
    members: &[MemberView],
) -> Result<Vec<Time>, Broken> {
    let mut times = Vec::with_capacity(members.len());
    for (index, member) in members.iter().enumerate() {
        let name = &member.info.name;
        let status = member.info.status;
        let before = process.listing.find(name, index);
        let status_since = check_entry(cluster, process, at, before, member)?;
        let last_event = process.last_events.get(name).copied();
        // An agent that starts learns of failed members from its peers, and reports nothing about
        // them until they return.
        let is_inherited = member.state.is_none()
            && matches!(status, Status::Failed | Status::Left)
            && before.is_none_or(|before| before.member.state.is_none())
            && last_event.is_none();
        // A move of the node opens its window anew, so an event can wait for two periods.
        let may_be_delayed = process.coalescing.is_some_and(|period| {
            at.since(status_since) < period.saturating_mul(2).max(COALESCING_MAX)
        });
        if !is_inherited && !may_be_delayed {
            check_agreement(name, status, last_event)?;
        }
        times.push(status_since);
    }
    // Coalescing delays the event about a forgotten member, which has already left the list.
    if process.coalescing.is_none() {
        // Both are sorted, so each search continues where the last one ended.
        let mut listed = members.iter().map(|member| &member.info.name);
        for name in process.last_events.keys() {
            require(
                listed.any(|listed| listed == name),
                "a member is listed until it is forgotten",
                || format!("{name} is not listed any more"),
            )?;
        }
    }
    Ok(times)
}

/// Checks an entry against the one `before`. Returns the time since which it has had its status.
fn check_entry(
    cluster: &[Name],
    process: &Process,
    at: Time,
    before: Option<Listed<'_>>,
    member: &MemberView,
) -> Result<Time, Broken> {
    let Some(before) = before else {
        return check_new_entry(cluster, process, member).map(|()| at);
    };
    check_change(process.is_named(&member.info.name), before.member, member)?;
    let has_same_status = before.member.info.status == member.info.status;
    Ok(if has_same_status {
        before.status_since
    } else {
        at
    })
}

/// Checks an entry that the last list did not have.
fn check_new_entry(cluster: &[Name], process: &Process, member: &MemberView) -> Result<(), Broken> {
    let name = &member.info.name;
    let is_known = cluster.binary_search(name).is_ok() || is_invented(name);
    require(is_known, "only members of the cluster are listed", || {
        format!("{name} is listed")
    })?;
    if process.is_named(name)
        && let Some(saved) = process.saved_incarnation
    {
        let first = member.incarnation;
        require(first > saved, OWN_INCARNATION, || {
            format!("{name} begins at {first} with {saved} on disk")
        })?;
    }
    Ok(())
}

/// Checks two successive entries for a member. `is_own` is `true` if that is the process itself.
fn check_change(is_own: bool, before: &MemberView, now: &MemberView) -> Result<(), Broken> {
    let name = &now.info.name;
    let old = before.incarnation;
    let new = now.incarnation;
    // A forged incarnation that is far too high can be replaced by the member's real one.
    let was_forged = !is_own && old.0.saturating_sub(new.0) > limits::INCARNATION_JUMP_MAX;
    // The incarnations of two processes with one name are unrelated.
    let is_replaced = before.info.addr != now.info.addr || was_forged;
    if new < old {
        let seen = || format!("{name} went from {old} to {new}");
        require(!is_own, OWN_INCARNATION, seen)?;
        require(
            is_replaced,
            "the incarnation of a member never decreases",
            seen,
        )?;
    }
    if is_replaced {
        return Ok(());
    }
    // Tags that are set during or after a leave are announced by a rejoin.
    let is_silent = is_own && matches!(now.info.status, Status::Leaving | Status::Left);
    let has_other_tags =
        || now.info.meta != before.info.meta && now.info.tags() != before.info.tags();
    if new == old && !is_silent && has_other_tags() {
        let seen = format!("those of {name} changed at incarnation {new}");
        return broken("tags change with a higher incarnation only", seen);
    }
    let was = before.info.status;
    let is_back = matches!(was, Status::Left | Status::Failed) && now.info.status == Status::Alive;
    require(
        !is_back || new > old,
        "nobody comes back without a higher incarnation",
        || format!("{name} went from {was} to alive at incarnation {new}"),
    )
}

/// Checks that a member's status matches the last event about it.
fn check_agreement(
    name: &Name,
    status: Status,
    last: Option<MemberEventKind>,
) -> Result<(), Broken> {
    use MemberEventKind::{Failed, Join, Leave, Reap, Update};
    let agrees = match (status, last) {
        (Status::Alive | Status::Leaving, Some(Join | Update)) => true,
        (Status::Left, Some(Leave)) => true,
        // A leaving node reports its own leave while its status is still `Leaving`.
        (Status::Leaving, Some(Leave)) => true,
        (Status::Failed, Some(Failed)) => true,
        (Status::None, None) => true,
        (_, Some(Join | Leave | Failed | Update | Reap) | None) => false,
    };
    require(agrees, "the listing agrees with the events", || {
        format!("{name} is {status}, the last event was {}", named(last))
    })
}

/// Checks that the statistics of a node are within their bounds, and agree with its member list.
fn check_stats(process: &Process, summary: Summary, stats: &Stats) -> Result<(), Broken> {
    let bound = |what, count: usize, below: usize| {
        require(count < below, "nothing grows beyond its bound", || {
            format!("{what} {count}, which must be below {below}")
        })
    };
    bound(
        "health score",
        stats.health_score.into(),
        process.awareness_max.into(),
    )?;
    bound(
        "intent queue",
        stats.intent_queue,
        limits::INTENTS_QUEUED_MAX + 1,
    )?;
    let agrees = |status: Status, count: usize, listed: usize| {
        require(
            count == listed,
            "the numbers agree with the listing",
            || format!("{count} {status}, {listed} listed"),
        )
    };
    agrees(Status::Failed, stats.failed, summary.failed)?;
    agrees(Status::Left, stats.left, summary.left)
}

/// Returns the text for the last event about a member.
fn named(last: Option<MemberEventKind>) -> String {
    last.map_or_else(|| "nothing".to_owned(), |last| last.to_string())
}
