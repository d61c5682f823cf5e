//! The checks of a run: safety rules, and the expectations of its scenario (`expectations.rs`).
//!
//! A safety rule must hold at every step, whatever fault is injected (protocol.md 3.1, 5.5), so a
//! broken one is a defect of the core. [`Checkers`] sees only what an operator could see: member
//! events, member lists, deadlines and replies. It knows nothing of the world, so each rule has a
//! test with a forged history that breaks it.
//!
//! | File | Rules about |
//! |---|---|
//! | `members.rs` | member events and member lists |
//! | `healthy.rs` | failure reports about members that can be reached |
//! | `replies.rs` | replies to commands, user events and queries |
//! | `own.rs` | a node's own state, its datagrams and its files |
//! | `keys.rs` | changes of keys |
//! | `runs.rs` | `serf run` |

pub(crate) mod expectations;
mod healthy;
pub(crate) mod keys;
mod members;
pub(crate) mod mismatch;
mod own;
mod replies;
pub(crate) mod runs;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use villein_core::internal::node::Checked;
use villein_core::{
    Incarnation, LamportTime, MemberEventKind, Name, Node, QueryKey, RequestId, Time, UserEvent,
};

use self::members::Listing;
use self::own::Clocks;
use self::replies::OpenCommand;
use crate::scenario::HostId;

pub use self::healthy::{PRESENT_PROBES, Reach, UNDISTURBED_PROBES};
pub(crate) use self::members::Revision;
pub(crate) use self::mismatch::{Mismatch, Watcher};
pub use self::own::Remembered;

/// The rules that the world checks, too.
pub(crate) const ONE_REPLY: &str = "each command has one reply";
pub(crate) const INVARIANTS_HOLD: &str = "the node's own invariants hold";

/// Time after which all invariants of a node are checked again. The checks in between skip the
/// events and queries of the past.
const FULL_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Prefix of the names of the members that an attacker invents.
const INVENTED: &str = "forged-";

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

/// A broken safety rule with its time and place. It ends the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The time in the scenario.
    pub at: Time,
    /// The node, unless the rule is about the whole cluster.
    pub host: Option<HostId>,
    /// The rule.
    pub broken: Broken,
}

/// Checks all safety rules for all nodes. Each check returns the rule that is broken, if there is
/// one.
#[derive(Debug)]
pub struct Checkers {
    /// The names of all hosts, sorted.
    names: Vec<Name>,
    /// The current or last process of each host.
    processes: Vec<Process>,
}

/// The settings of one process, and what it has shown so far.
#[derive(Debug, Default)]
struct Process {
    /// `None` on a host on which no process has started.
    name: Option<Name>,
    /// The incarnation that was on its disk at its start.
    saved_incarnation: Option<Incarnation>,
    /// The period in which member events are coalesced.
    coalescing: Option<Duration>,
    awareness_max: u8,
    invariants: InvariantChecks,
    listing: Listing,
    /// The last event about each member. Forgotten members have none.
    last_events: BTreeMap<Name, MemberEventKind>,
    commands: BTreeMap<RequestId, OpenCommand>,
    user_events: BTreeMap<LamportTime, Vec<UserEvent>>,
    queries: BTreeSet<QueryKey>,
    clocks: Clocks,
}

/// Lets `Node::check_since` skip the parts of a node that have not changed.
#[derive(Debug, Default)]
struct InvariantChecks {
    /// The parts whose invariants have held since the last full check.
    passed: Checked,
    /// The time of the last full check, and the number of restores then.
    full_at: Time,
    restores: u64,
}

impl Process {
    fn is_named(&self, name: &Name) -> bool {
        self.name.as_ref() == Some(name)
    }
}

impl Checkers {
    /// Creates the checkers for a cluster with these names, before any process has started.
    pub fn new(names: &[Name]) -> Self {
        let mut sorted = names.to_vec();
        sorted.sort();
        Self {
            names: sorted,
            processes: names.iter().map(|_| Process::default()).collect(),
        }
    }

    /// Records that a process starts. Only the incarnation on its disk carries over from an earlier
    /// one.
    pub fn start(
        &mut self,
        host: HostId,
        name: Name,
        saved_incarnation: Option<Incarnation>,
        coalescing: Option<Duration>,
        awareness_max: u8,
    ) {
        self.processes[host.index()] = Process {
            name: Some(name),
            saved_incarnation,
            coalescing,
            awareness_max,
            ..Process::default()
        };
    }

    /// Checks that the node's next deadline is later than the input.
    pub fn deadline(&self, at: Time, next: Option<Time>) -> Result<(), Broken> {
        let Some(next) = next else { return Ok(()) };
        require(
            next > at,
            "the next deadline is later than the input",
            || format!("input at {at}, deadline at {next}"),
        )
    }

    /// Checks the invariants of a node that has been restored this many times.
    pub(crate) fn invariants(
        &mut self,
        host: HostId,
        node: &Node,
        at: Time,
        restores: u64,
    ) -> Result<(), Broken> {
        let checks = &mut self.processes[host.index()].invariants;
        if checks.restores != restores || at.since(checks.full_at) >= FULL_CHECK_INTERVAL {
            *checks = InvariantChecks {
                passed: Checked::default(),
                full_at: at,
                restores,
            };
        }
        match node.check_since(&mut checks.passed) {
            Ok(()) => Ok(()),
            Err(violation) => broken(INVARIANTS_HOLD, violation.0),
        }
    }
}

/// Returns the name of a member that an attacker invents.
pub(crate) fn invented_name(number: u64) -> Name {
    Name::from(format!("{INVENTED}{number}").as_str())
}

/// Returns `true` for the name of an invented member.
pub(crate) fn is_invented(name: &Name) -> bool {
    name.as_bytes().starts_with(INVENTED.as_bytes())
}

/// Returns the error for a broken rule.
const fn broken(rule: &'static str, seen: String) -> Result<(), Broken> {
    Err(Broken { rule, seen })
}

/// Returns an error unless a rule `holds`.
fn require(holds: bool, rule: &'static str, seen: impl FnOnce() -> String) -> Result<(), Broken> {
    if holds { Ok(()) } else { broken(rule, seen()) }
}
