//! The past events that explain a fault: reports of members, pauses of this process, and packets of
//! other clusters. No rule of the protocol reads them, and a healthy node stores none.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::why::{Failure, Reason};
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name};
use crate::wire::WireError;

/// Shortest delay of a timer that counts as a pause. A ping times out in this time.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// Time for which a packet of another cluster counts: three default intervals of a retry-join.
const STRANGER_KEPT: Duration = Duration::from_secs(90);
/// Bytes that are kept of a stranger's label.
const LABEL_KEPT: usize = 64;
const HOUR: Duration = Duration::from_secs(3_600);

/// The latest events of each kind, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    started: Time,
    exits: VecDeque<Exit>,
    /// The end and the length of each pause.
    pauses: VecDeque<(Time, Duration)>,
    strangers: VecDeque<(Time, GossipAddr, Mismatch)>,
    send_failed: Option<Time>,
}

/// A member that failed or left.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Exit {
    pub(crate) name: Name,
    pub(crate) at: Time,
    /// `None` if it announced its leave.
    pub(crate) reason: Option<Reason>,
    pub(crate) reporter: Name,
    pub(crate) suspected_at: Time,
    /// When it got the status that it had before.
    pub(crate) listed_at: Time,
}

/// The times in which a process did not run. Each may have begun up to a probe interval earlier,
/// because only late timers show it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Pauses {
    pub(crate) count: usize,
    pub(crate) longest: Duration,
    pub(crate) since_first: Duration,
    pub(crate) since_last: Duration,
}

/// A host whose packets cannot be read.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stranger {
    /// Its address with the port 0.
    pub(crate) host: GossipAddr,
    pub(crate) mismatch: Mismatch,
    /// Time since its last packet.
    pub(crate) age: Duration,
}

/// The setting in which another agent differs from this one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mismatch {
    OtherKey,
    NoKey,
    UnexpectedKey,
    Label(Name),
}

/// The result of a ping over TCP. Those that show more about the peer come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Tcp {
    Answered,
    /// The answer shows that the two sides share no key.
    OtherKey,
    /// Only a ping without a name was answered.
    OtherName,
    /// The peer closed the connection without an answer.
    Closed,
    /// The host accepted the connection, and nothing followed.
    Silent,
    Refused,
    NoConnection,
}

impl Evidence {
    pub(crate) fn new(started: Time) -> Self {
        Self {
            started,
            ..Self::default()
        }
    }

    /// Returns when this node was created.
    pub(crate) const fn started(&self) -> Time {
        self.started
    }

    pub(crate) fn note_exit(&mut self, exit: Exit) {
        push(&mut self.exits, exit, limits::EXITS_KEPT_MAX);
    }

    /// Returns since when a member was listed before it first failed or left.
    pub(crate) fn first_listed(&self, name: &Name) -> Option<Time> {
        let exit = self.exits.iter().find(|exit| exit.name == *name);
        exit.map(|exit| exit.listed_at)
    }

    /// Returns the last failure of a member.
    pub(crate) fn failure(&self, now: Time, name: &Name) -> Option<Failure> {
        let is_failure = |exit: &&Exit| exit.name == *name && exit.reason.is_some();
        let failures = self.exits.iter().rev().filter(is_failure);
        let last = failures.clone().next()?;
        let recent = failures.take_while(|exit| now.since(exit.at) <= HOUR);
        Some(Failure {
            reason: last.reason?,
            reporter: last.reporter.clone(),
            suspected: last.at.since(last.suspected_at),
            age: now.since(last.at),
            in_last_hour: recent.map(|_| 1).sum(),
        })
    }

    /// Records a pause if a timer that was `due` fires much too late.
    pub(crate) fn note_timer(&mut self, now: Time, due: Time) {
        if now.since(due) >= PAUSE_MIN {
            push(
                &mut self.pauses,
                (now, now.since(due)),
                limits::PAUSES_KEPT_MAX,
            );
        }
    }

    /// Returns the pauses that ended `within` this time. A single short one does not count.
    pub(crate) fn pauses(&self, now: Time, within: Duration) -> Option<Pauses> {
        let recent = self
            .pauses
            .iter()
            .filter(|(end, _)| now.since(*end) <= within);
        let (first, last) = (recent.clone().next()?, self.pauses.back()?);
        let pauses = Pauses {
            count: recent.clone().count(),
            longest: recent.map(|&(_, length)| length).max()?,
            since_first: now.since(first.0).saturating_add(first.1),
            since_last: now.since(last.0),
        };
        (pauses.count > 1 || pauses.longest >= 2 * PAUSE_MIN).then_some(pauses)
    }

    /// Records unreadable data if it shows another key or label.
    pub(crate) fn note_unreadable(&mut self, now: Time, from: IpAddr, error: &WireError) {
        let mismatch = if let WireError::Label { got, .. } = error {
            Mismatch::Label(Name::new(got.get(..LABEL_KEPT).unwrap_or(got)))
        } else if *error == WireError::NoKey {
            Mismatch::OtherKey
        } else if *error == WireError::NotEncrypted {
            Mismatch::NoKey
        } else if *error == WireError::Encrypted {
            Mismatch::UnexpectedKey
        } else {
            return;
        };
        let host = GossipAddr::from(SocketAddr::new(from, 0));
        self.strangers.retain(|(_, known, _)| *known != host);
        push(
            &mut self.strangers,
            (now, host, mismatch),
            limits::STRANGERS_KEPT_MAX,
        );
    }

    /// Returns the hosts of other clusters that have sent something lately.
    pub(crate) fn strangers(&self, now: Time) -> Vec<Stranger> {
        let all = self.strangers.iter().cloned();
        all.map(|(at, host, mismatch)| Stranger {
            host,
            mismatch,
            age: now.since(at),
        })
        .filter(|stranger| stranger.age <= STRANGER_KEPT)
        .collect()
    }

    pub(crate) const fn note_send_error(&mut self, now: Time) {
        self.send_failed = Some(now);
    }

    /// Returns `true` if this host has refused to send a datagram since that time.
    pub(crate) fn has_send_error(&self, since: Time) -> bool {
        self.send_failed.is_some_and(|at| at >= since)
    }
}

/// Appends an item, and drops the oldest one beyond `most`.
fn push<T>(items: &mut VecDeque<T>, item: T, most: usize) {
    if items.len() >= most {
        items.pop_front();
    }
    items.push_back(item);
}
