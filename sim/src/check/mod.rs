//! Safety rules that must hold at every step, whatever fault is injected (protocol.md 3.1, 5.5).
//!
//! The checkers see only what an operator could see: member events, member lists, deadlines and
//! replies. Each rule has a test with a forged history that breaks it.

pub(crate) mod expectations;
mod healthy;
mod own;
pub(crate) mod runs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use villein_core::command::Reply;
use villein_core::event::{MemberEventKind, QueryKey, Status, UserEvent};
use villein_core::io::RequestId;
use villein_core::lamport::LamportTime;
use villein_core::node::{Checked, MemberView, Node, Stats};
use villein_core::types::{Incarnation, Name};
use villein_core::{Time, limits};

use crate::scenario::HostId;
pub use healthy::{PRESENT_PROBES, Reach};
use own::Clocks;
pub use own::Remembered;

/// Prefix of the names of invented members.
pub(crate) const INVENTED: &str = "forged-";

/// Returns `true` for the name of an invented member.
pub(crate) fn is_invented(name: &Name) -> bool {
    name.as_bytes().starts_with(INVENTED.as_bytes())
}

/// A broken safety rule, which means a defect of the core.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The rule.
    pub rule: &'static str,
    /// The observation that breaks it.
    pub seen: String,
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.rule, self.seen)
    }
}

/// Returns the error for a broken rule.
const fn broken(rule: &'static str, seen: String) -> Result<(), Broken> {
    Err(Broken { rule, seen })
}

/// Returns an error unless a rule `holds`.
fn rule(holds: bool, rule: &'static str, seen: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { broken(rule, seen()) }
}

/// Time after which no window of coalesced events is still open.
const WINDOW_MAX: Duration = Duration::from_secs(20);

/// Minimum time between two full checks of an unchanged member list.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which all invariants of a node are checked again. Otherwise a defect that changes an
/// event without any counter would look like an unchanged log.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies the content of a node's member table within one process: a number that changes with
/// each restore, and `Node::revision`.
pub(crate) type Revision = (u64, u64);

/// Observations of one process so far.
#[derive(Debug, Default)]
struct Life {
    name: Option<Name>,
    saved: Option<Incarnation>,
    coalesces: bool,
    health_limit: u8,
    /// The last member list, sorted by name.
    listed: Vec<MemberView>,
    /// Time since which each of these members has had its status, by the node's own clock.
    since: Vec<Time>,
    /// The figures of that list which are checked after every input.
    summary: Summary,
    /// The table from which the list was read, if that is known.
    revision: Option<Revision>,
    /// The parts of the node whose invariants have held since `checked_from`.
    checked: Checked,
    /// Time of the last check of all invariants.
    checked_from: Time,
    /// The number of restores at that time.
    restores: u64,
    /// Time of the last full check of the list.
    looked: Time,
    /// `true` if the process has reported a member event since then.
    told: bool,
    /// The last event about each member. Forgotten members have none.
    events: BTreeMap<Name, MemberEventKind>,
    pending: BTreeMap<RequestId, Asked>,
    user_events: BTreeMap<LamportTime, Vec<UserEvent>>,
    queries: BTreeSet<QueryKey>,
    clocks: Clocks,
}

/// The figures of a member list.
#[derive(Clone, Copy, Debug, Default)]
struct Summary {
    failed: usize,
    left: usize,
    /// The status of the node itself, if it is listed.
    own: Option<Status>,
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

impl Life {
    /// Returns the last entry for a member, and since when it has had its status. `likely` is the
    /// index that is tried first.
    fn seen(&self, name: &Name, likely: usize) -> Option<(&MemberView, Time)> {
        let index = match self.listed.get(likely) {
            Some(member) if member.info.name == *name => likely,
            Some(_) | None => position(&self.listed, name)?,
        };
        Some((&self.listed[index], self.since[index]))
    }

    /// Returns `true` if an unchanged member list needs a full check. Apart from the list, its
    /// result depends only on the events, and on the time if they are coalesced.
    fn is_due(&self, at: Time) -> bool {
        self.told || (self.coalesces && at.since(self.looked) >= LOOK_INTERVAL)
    }
}

/// Returns the index of a member in a list that is sorted by name.
fn position(members: &[MemberView], name: &Name) -> Option<usize> {
    let found = members.binary_search_by(|member| member.info.name.cmp(name));
    found.ok()
}

/// A command without a reply, or a query in progress.
#[derive(Clone, Debug, Default)]
struct Asked {
    is_query: bool,
    is_started: bool,
    acks: BTreeSet<Name>,
    answers: BTreeSet<Name>,
}

/// Checks all safety rules for all nodes. Each check returns the rule that is broken, if there is
/// one.
#[derive(Debug)]
pub struct Checkers {
    names: Vec<Name>,
    lives: Vec<Life>,
}

impl Checkers {
    /// Creates the checkers for a cluster with these names, before any process has started.
    pub fn new(names: &[Name]) -> Self {
        let mut sorted = names.to_vec();
        sorted.sort();
        Self {
            names: sorted,
            lives: names.iter().map(|_| Life::default()).collect(),
        }
    }

    /// Records that a process starts. Only the incarnation on its disk carries over from an earlier
    /// one.
    pub fn start(
        &mut self,
        host: HostId,
        name: Name,
        saved: Option<Incarnation>,
        coalesces: bool,
        awareness_max: u8,
    ) {
        let health_limit = awareness_max;
        self.lives[host.index()] = Life {
            name: Some(name),
            saved,
            coalesces,
            health_limit,
            ..Life::default()
        };
    }

    /// Checks that the node's next deadline is later than the input.
    pub fn deadline(&self, at: Time, next: Option<Time>) -> Result<(), Broken> {
        let Some(next) = next else { return Ok(()) };
        rule(
            next > at,
            "the next deadline is later than the input",
            || format!("input at {at}, deadline at {next}"),
        )
    }

    /// Records that a command was given.
    pub fn command(&mut self, host: HostId, id: RequestId, is_query: bool) {
        let asked = Asked {
            is_query,
            ..Asked::default()
        };
        self.lives[host.index()].pending.insert(id, asked);
    }

    /// Checks a reply. Each command has exactly one. A query has a start, then acks and responses,
    /// and an end.
    pub fn reply(&mut self, host: HostId, id: RequestId, reply: &Reply) -> Result<(), Broken> {
        let pending = &mut self.lives[host.index()].pending;
        let Some(asked) = pending.get_mut(&id) else {
            let seen = format!("{reply:?} to {id:?}, which is not open");
            return broken("each command has one reply", seen);
        };
        let (name, fits) = match reply {
            Reply::QueryStarted => (
                "a query begins once",
                asked.is_query && !std::mem::replace(&mut asked.is_started, true),
            ),
            Reply::QueryAck { from } => (
                "a member acknowledges a query once",
                asked.is_started && asked.acks.insert(from.clone()),
            ),
            Reply::QueryResponse { from, .. } => (
                "a member answers a query once",
                asked.is_started && asked.answers.insert(from.clone()),
            ),
            Reply::QueryDone => {
                let fits = asked.is_started;
                pending.remove(&id);
                ("a query ends after its beginning", fits)
            }
            Reply::Joined { .. }
            | Reply::Left
            | Reply::Rejoined
            | Reply::ForceLeft
            | Reply::EventSent
            | Reply::Responded
            | Reply::TagsSet
            | Reply::Keys(_)
            | Reply::QueryEnded
            | Reply::Stopping
            | Reply::Why(_)
            | Reply::Failed(_) => {
                let fits = !asked.is_started;
                pending.remove(&id);
                ("each command has one reply", fits)
            }
        };
        rule(fits, name, || format!("{reply:?} to {id:?}"))
    }

    /// Checks that a process receives each user event only once.
    pub fn user_event(&mut self, host: HostId, event: &UserEvent) -> Result<(), Broken> {
        let life = &mut self.lives[host.index()];
        life.clocks.heard[0] = event.ltime.max(life.clocks.heard[0]);
        let told = life.user_events.entry(event.ltime).or_default();
        let is_new = !told
            .iter()
            .any(|other| (&other.name, &other.payload) == (&event.name, &event.payload));
        told.push(event.clone());
        let name = String::from_utf8_lossy(&event.name);
        rule(is_new, "a process gets an event once", || {
            format!("{name} of time {} comes again", event.ltime)
        })
    }

    /// Checks that a process receives each query only once.
    pub fn asked(&mut self, host: HostId, query: QueryKey) -> Result<(), Broken> {
        let heard = &mut self.lives[host.index()].clocks.heard[1];
        *heard = query.ltime.max(*heard);
        let is_new = self.lives[host.index()].queries.insert(query);
        rule(is_new, "a process gets a query once", || {
            format!("the query of time {} comes again", query.ltime)
        })
    }

    /// Checks that a member event matches the member's status and the event before it.
    pub fn event(
        &mut self,
        host: HostId,
        kind: MemberEventKind,
        name: &Name,
        status: Status,
    ) -> Result<(), Broken> {
        use MemberEventKind::{Failed, Join, Leave, Reap, Update};
        let life = &mut self.lives[host.index()];
        life.told = true;
        let last = life.events.get(name).copied();
        // An `Update` does not replace the last event, because the member neither joins nor leaves.
        let allowed = match (last, kind) {
            (None, Join) => true,
            // Coalescing drops events that a later one in the same window replaces.
            (None, Leave | Failed | Update | Reap) => life.coalesces,
            (Some(Join | Update), Leave | Failed | Update) => true,
            (Some(Join | Update), Join | Reap) => false,
            (Some(Leave), Join | Reap) => true,
            (Some(Leave), Leave | Failed | Update) => false,
            // A failed member can later be marked as left.
            (Some(Failed), Join | Leave | Reap) => true,
            (Some(Failed), Failed | Update) => false,
            (Some(Reap), _) => true,
        };
        rule(
            allowed || life.coalesces,
            "events about a member follow each other sensibly",
            || format!("{kind} of {name} after {}", named(last)),
        )?;
        let fits = match kind {
            Join | Update => matches!(status, Status::Alive | Status::Leaving),
            Leave => matches!(status, Status::Left | Status::Leaving),
            Failed => status == Status::Failed,
            Reap => true,
        };
        rule(
            fits || life.coalesces,
            "an event shows the status that it tells of",
            || format!("{kind} of {name} with status {status}"),
        )?;
        match kind {
            Reap => {
                life.events.remove(name);
            }
            Update if last.is_some() => {}
            Join | Leave | Failed | Update => {
                life.events.insert(name.clone(), kind);
            }
        }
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
        let life = &mut self.lives[host.index()];
        let is_same_table = revision.is_some() && revision == life.revision;
        let changed = (!is_same_table).then(members);
        let changed = changed.filter(|members| *members != life.listed);
        let members = changed.as_ref().unwrap_or(&life.listed);
        let summary = changed.as_ref().map_or(life.summary, |members| {
            Summary::of(members, life.name.as_ref())
        });
        bounds(life, summary, stats)?;
        if changed.is_some() || life.is_due(at) {
            life.since = listing(&self.names, life, at, members)?;
            (life.told, life.looked) = (false, at);
        }
        if let Some(members) = changed {
            (life.listed, life.summary) = (members, summary);
        }
        life.revision = revision;
        Ok(())
    }

    /// Checks the invariants of a node that has been restored this many times.
    pub(crate) fn invariants(
        &mut self,
        host: HostId,
        node: &Node,
        at: Time,
        restores: u64,
    ) -> Result<(), Broken> {
        let life = &mut self.lives[host.index()];
        if life.restores != restores || at.since(life.checked_from) >= FULL_CHECK_INTERVAL {
            life.checked = Checked::default();
            life.checked_from = at;
            life.restores = restores;
        }
        node.check_since(&mut life.checked)
            .map_err(|violation| Broken {
                rule: "the node's own invariants hold",
                seen: violation.0,
            })
    }

    /// Returns the last member list of a node that has passed the checks.
    pub(crate) fn listed(&self, host: HostId) -> &[MemberView] {
        &self.lives[host.index()].listed
    }

    /// Returns the status of a node in that list.
    pub(crate) fn listed_status(&self, host: HostId) -> Status {
        self.lives[host.index()].summary.own.unwrap_or(Status::None)
    }

    /// Returns the revision of the table from which that list was read.
    pub(crate) fn revision(&self, host: HostId) -> Option<Revision> {
        self.lives[host.index()].revision
    }
}

/// Checks a member list against the last one and the events. Both `names` and `members` are sorted.
/// Returns the time since which each member has had its status.
fn listing(
    names: &[Name],
    life: &Life,
    at: Time,
    members: &[MemberView],
) -> Result<Vec<Time>, Broken> {
    let mut times = Vec::with_capacity(members.len());
    for (index, member) in members.iter().enumerate() {
        let (name, status) = (&member.info.name, member.info.status);
        let before = life.seen(name, index);
        let own = life.name.as_ref() == Some(name);
        if let Some((before, _)) = before {
            succession(own, before, member)?;
        } else {
            rule(
                names.binary_search(name).is_ok() || is_invented(name),
                "only members of the cluster are listed",
                || format!("{name} is listed"),
            )?;
            if let Some(saved) = life.saved.filter(|_| own) {
                let first = member.incarnation;
                rule(
                    first > saved,
                    "the own incarnation strictly increases",
                    || format!("{name} begins at {first} with {saved} on disk"),
                )?;
            }
        }
        let since = before
            .filter(|(before, _)| before.info.status == status)
            .map_or(at, |(_, since)| since);
        let last = life.events.get(name).copied();
        // An agent that starts learns of failed members from its peers, and reports nothing about
        // them until they return.
        let is_inherited = member.state.is_none()
            && matches!(status, Status::Failed | Status::Left)
            && before.is_none_or(|(before, _)| before.state.is_none())
            && last.is_none();
        if !is_inherited && (!life.coalesces || at.since(since) >= WINDOW_MAX) {
            agreement(name, status, last)?;
        }
        times.push(since);
    }
    // Coalescing delays the event about a forgotten member, which has already left the list.
    if !life.coalesces {
        // Both are sorted, so each search continues where the last one ended.
        let mut listed = members.iter().map(|member| &member.info.name);
        let is_gone = |name: &&Name| !listed.any(|listed| listed == *name);
        if let Some(gone) = life.events.keys().find(is_gone) {
            let seen = format!("{gone} is not listed any more");
            broken("a member is listed until it is forgotten", seen)?;
        }
    }
    Ok(times)
}

/// Checks two successive entries for a member in the list of one process.
fn succession(own: bool, before: &MemberView, now: &MemberView) -> Result<(), Broken> {
    let (old, new) = (before.incarnation, now.incarnation);
    let (name, before, now) = (&now.info.name, &before.info, &now.info);
    let moved = before.addr != now.addr;
    // A forged incarnation that is far too high can be replaced by the member's real one.
    let jump = old.0.saturating_sub(new.0);
    let moved = moved || (!own && jump > limits::INCARNATION_JUMP_MAX);
    let increases = if own {
        "the own incarnation strictly increases"
    } else {
        "the incarnation of a member never decreases"
    };
    if new < old && (own || !moved) {
        return broken(increases, format!("{name} went from {old} to {new}"));
    }
    // Tags that are set after a leave are announced by a rejoin.
    let is_silent = own && now.status == Status::Left;
    let has_other_tags = || now.meta != before.meta && now.tags() != before.tags();
    if new == old && !moved && !is_silent && has_other_tags() {
        let seen = format!("those of {name} changed at incarnation {new}");
        return broken("tags change with a higher incarnation only", seen);
    }
    let was = before.status;
    let is_back = matches!(was, Status::Left | Status::Failed) && now.status == Status::Alive;
    rule(
        !is_back || moved || new > old,
        "nobody comes back without a higher incarnation",
        || format!("{name} went from {was} to alive at incarnation {new}"),
    )
}

/// Returns the text for the last event about a member.
fn named(last: Option<MemberEventKind>) -> String {
    last.map_or_else(|| "nothing".to_owned(), |last| last.to_string())
}

/// Checks that a member's status matches the last event about it.
fn agreement(name: &Name, status: Status, last: Option<MemberEventKind>) -> Result<(), Broken> {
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
    rule(agrees, "the listing agrees with the events", || {
        format!("{name} is {status}, the last event was {}", named(last))
    })
}

fn bounds(life: &Life, summary: Summary, stats: &Stats) -> Result<(), Broken> {
    let bound = |what, count: usize, below: usize| {
        rule(count < below, "nothing grows beyond its bound", || {
            format!("{what} {count}, which must be below {below}")
        })
    };
    let (health, intents) = (stats.health_score.into(), stats.intent_queue);
    bound("health score", health, life.health_limit.into())?;
    bound("intent queue", intents, limits::INTENTS_QUEUED_MAX + 1)?;
    for (status, count, listed) in [
        (Status::Failed, stats.failed, summary.failed),
        (Status::Left, stats.left, summary.left),
    ] {
        if listed != count {
            let seen = format!("{count} {status}, {listed} listed");
            return broken("the numbers agree with the listing", seen);
        }
    }
    Ok(())
}
