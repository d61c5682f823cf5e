//! The past events that explain a fault: reports and restarts of members, pauses and troubles of this
//! process, and packets of other clusters.
//!
//! No rule of the protocol reads them, and a healthy node stores none.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::{IpAddr, SocketAddr};
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::why::{Cause, Failure, Reason, Trouble};
use crate::base::faults::{PAUSE_MIN, QUEUED_MAX};
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name};
use crate::state::members::{Member, Table};
use crate::state::queues::Queues;
use crate::wire::WireError;

/// Time for which a packet of another cluster counts: three default intervals of a retry-join.
const STRANGER_KEPT: Duration = Duration::from_secs(90);
/// Bytes that are kept of a stranger's label.
const LABEL_KEPT: usize = 64;
/// Time for which a trouble counts, unless it is known to end sooner or later.
pub(crate) const TROUBLE_KEPT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3_600);

/// The latest events of each kind, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Evidence {
    started: Time,
    exits: VecDeque<Exit>,
    /// The end and the length of each pause.
    pauses: VecDeque<(Time, Duration)>,
    unreadable_hosts: VecDeque<(Time, GossipAddr, Mismatch)>,
    send_failed: Option<Time>,
    /// The members that came back with an empty table, without having announced their end.
    restarts: VecDeque<(Time, Name)>,
    /// The members that have announced that their process stops.
    stops: VecDeque<(Time, Name)>,
    /// The last trouble of each cause, and until when it counts.
    troubles: Vec<(Time, Trouble)>,
}

/// The restarts of one member that it did not announce.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Restarts {
    pub(crate) count: usize,
    pub(crate) since_first: Duration,
    pub(crate) since_last: Duration,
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
pub(crate) struct UnreadableHost {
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

    pub(crate) fn record_exit(&mut self, exit: Exit) {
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

    /// Returns the last failure or leave of a member.
    pub(crate) fn last_exit(&self, name: &Name) -> Option<&Exit> {
        self.exits.iter().rfind(|exit| exit.name == *name)
    }

    pub(crate) fn record_stop(&mut self, now: Time, name: Name) {
        self.stops.retain(|(_, known)| *known != name);
        push(&mut self.stops, (now, name), limits::RESTARTS_KEPT_MAX);
    }

    /// Returns when a member last announced its stop or its leave.
    pub(crate) fn announced_end(&self, name: &Name) -> Option<Time> {
        let stop = self.stops.iter().find(|(_, known)| known == name);
        let leave = self.last_exit(name).filter(|exit| exit.reason.is_none());
        stop.map(|&(at, _)| at).max(leave.map(|exit| exit.at))
    }

    pub(crate) fn record_restart(&mut self, now: Time, name: Name) {
        // One process can join by several addresses of this node.
        let is_same = |(at, known): &(Time, Name)| *known == name && now.since(*at) < PAUSE_MIN;
        if !self.restarts.iter().any(is_same) {
            push(&mut self.restarts, (now, name), limits::RESTARTS_KEPT_MAX);
        }
    }

    /// Returns the restarts of a member `within` this time. Each node sees some by the refusals in
    /// between, and the join target sees all.
    pub(crate) fn restarts(&self, now: Time, name: &Name, within: Duration) -> Option<Restarts> {
        let joins = self.restarts.iter().filter(|(_, known)| known == name);
        let is_crash = |exit: &&Exit| exit.name == *name && exit.reason == Some(Reason::Refused);
        let crashes = self.exits.iter().filter(is_crash);
        let count = |times: Vec<Time>| {
            let ages = times.iter().map(|&at| now.since(at));
            let ages = ages.filter(|&age| age <= within);
            Some(Restarts {
                count: ages.clone().count(),
                since_first: ages.clone().max()?,
                since_last: ages.min()?,
            })
        };
        let seen = [
            count(crashes.map(|exit| exit.at).collect()),
            count(joins.map(|&(at, _)| at).collect()),
        ];
        seen.into_iter().flatten().max_by_key(|it| it.count)
    }

    pub(crate) fn record_trouble(&mut self, until: Time, cause: Cause, member: Name, text: &str) {
        self.end_trouble(cause);
        let text = text[..text.floor_char_boundary(limits::TROUBLE_BYTES_MAX)].into();
        let trouble = Trouble {
            cause,
            member,
            text,
        };
        self.troubles.push((until, trouble));
    }

    pub(crate) fn end_trouble(&mut self, cause: Cause) {
        self.troubles.retain(|(_, trouble)| trouble.cause != cause);
    }

    /// Returns the troubles that last.
    pub(crate) fn troubles(&self, now: Time, table: &Table, queues: &Queues) -> Vec<Trouble> {
        let queued = queues.events.len().max(queues.queries.len());
        let flood = (queued > QUEUED_MAX && table.has_live_others()).then(|| Trouble {
            cause: Cause::EventFlood,
            member: table.own().name().clone(),
            text: "events or queries arrive faster than gossip spreads them. Find their sender in 'serf monitor', and send fewer.".into(),
        });
        // A doubt about a member that has left ends when it is back.
        let is_back = |name: &Name| table.named(name).is_some_and(Member::is_live);
        let is_over = |it: &Trouble| it.cause == Cause::Undecided && is_back(&it.member);
        let lasting = self
            .troubles
            .iter()
            .filter(|(until, it)| now < *until && !is_over(it));
        lasting.map(|(_, it)| it.clone()).chain(flood).collect()
    }

    /// Records a pause if a timer that was `due` fires much too late.
    pub(crate) fn record_timer(&mut self, now: Time, due: Time) {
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

    /// Records an unreadable stream if it shows another key or label. Datagrams do not count: a
    /// damaged one looks the same.
    pub(crate) fn record_unreadable(&mut self, now: Time, from: IpAddr, error: &WireError) {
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
        self.unreadable_hosts.retain(|(_, known, _)| *known != host);
        push(
            &mut self.unreadable_hosts,
            (now, host, mismatch),
            limits::UNREADABLE_HOSTS_KEPT_MAX,
        );
    }

    /// Returns the hosts of other clusters that have sent something lately.
    pub(crate) fn unreadable_hosts(&self, now: Time) -> Vec<UnreadableHost> {
        let all = self.unreadable_hosts.iter().cloned();
        all.map(|(at, host, mismatch)| UnreadableHost {
            host,
            mismatch,
            age: now.since(at),
        })
        .filter(|stranger| stranger.age <= STRANGER_KEPT)
        .collect()
    }

    pub(crate) const fn record_send_error(&mut self, now: Time) {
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
