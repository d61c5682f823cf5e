//! The input of a diagnosis: a table of links, and what is known about each member.

use alloc::string::String;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::contact::Contact;
use crate::api::event::Status;
use crate::api::why::{Failure, Reason, SendError, Trouble};
use crate::base::types::{GossipAddr, Name};
use crate::state::evidence::{Pauses, Restarts, Tcp, UnreadableHost};

/// Time for which an event that is over is a finding: a pause, a restart, a leave, a report.
pub(crate) const RECENT: Duration = Duration::from_secs(300);

/// Time before a report in which an event may have disturbed the tests.
pub(super) const TESTS: Duration = Duration::from_secs(12);

/// Time from a refused connection or a stop until the others accept its report.
const REPORT_DELAY_MAX: Duration = Duration::from_secs(5);

/// The index of the asker.
pub(super) const ASKER: usize = 0;

/// Number of lost pings in a row that show a broken link.
pub(crate) const MUTE_MIN: u8 = 4;

/// Returns `false` if the failed process has announced its end, which a member last did `since_end` ago.
pub(super) fn may_be_crash(failure: &Failure, since_end: Option<Duration>) -> bool {
    match failure.reason {
        Reason::Refused => true,
        Reason::Stopped => false,
        Reason::Moved => since_end.is_none_or(|age| age > RECENT + TESTS),
        // A process that says goodbye afterwards was only cut off.
        Reason::Silent => since_end.is_none_or(|age| age > failure.age),
    }
}

/// Everything that the asker has collected.
#[derive(Clone, Debug)]
pub(crate) struct Survey {
    pub(crate) subjects: Vec<Subject>,
    /// Number of members outside the sample, and how many of them have failed.
    pub(crate) untested: usize,
    pub(crate) untested_failed: usize,
    /// The fingerprint of the asker's primary key.
    pub(crate) key: Option<String>,
    pub(crate) label: Name,
    pub(crate) probe_timeout: Duration,
    /// The asker's join targets, if none of them resolves.
    pub(crate) unresolved_targets: Vec<String>,
    /// The addresses of its join targets that are not those of subjects, such as a retired seed.
    pub(crate) absent_seeds: Vec<SocketAddr>,
    /// Its join targets whose first lookup has not ended.
    pub(crate) awaited_targets: Vec<String>,
    /// Whether the asker reaches its cluster.
    pub(crate) contact: Contact,
}

/// A member, or a join target of an asker that is alone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Subject {
    pub(crate) name: Name,
    pub(crate) addr: GossipAddr,
    /// `true` if it runs Villein.
    pub(crate) can_report: bool,
    /// The asker, or else a member that lists it.
    pub(crate) listed_by: usize,
    /// Its status there. A join target has none.
    pub(crate) status: Status,
    pub(crate) status_age: Duration,
    /// `true` if it has left without announcing that.
    pub(crate) is_forced: bool,
    /// `true` if it has announced that its process stops, and has not failed yet.
    pub(crate) is_stopping: bool,
    /// `true` if it has refuted a suspicion or its failure during the tests.
    pub(crate) has_refuted: bool,
    /// The time since it last announced its stop or its leave.
    pub(crate) since_end: Option<Duration>,
    pub(crate) failure: Option<Failure>,
    pub(crate) restarts: Option<Restarts>,
    /// The rest is its own report.
    pub(crate) own: Option<Own>,
    pub(crate) probe_interval: Option<Duration>,
    pub(crate) unreadable_hosts: Vec<UnreadableHost>,
    pub(crate) troubles: Vec<Trouble>,
    /// The time since it has listed the asker as failed.
    pub(crate) asker_failed: Option<Duration>,
    /// Its link to each subject.
    pub(crate) links: Vec<Option<Link>>,
}

/// A member's report about its own process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Own {
    pub(crate) announced: GossipAddr,
    pub(crate) uptime: Duration,
    pub(crate) pauses: Option<Pauses>,
    /// Whether its host has refused any datagram during the test. `Part::CannotSend` has only the
    /// refusals with a known error, and only for members that are tested.
    pub(crate) has_send_errors: bool,
}

/// A member's report about one other member, the target. Its numbers are not trusted.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Link {
    /// Small pings: all, those without an answer, and those after the last answer.
    pub(crate) sent: u8,
    pub(crate) lost: u8,
    pub(crate) lost_at_end: u8,
    pub(crate) fastest_ms: u16,
    pub(crate) slowest_ms: u16,
    /// Bytes of the largest ping that was answered, if those of full size were not.
    pub(crate) size_limit: Option<u16>,
    /// `true` if packets of the target arrive while its answers do not.
    pub(crate) is_heard: bool,
    /// The target's own small pings: those that arrived, and the gaps between them.
    pub(crate) received: u8,
    pub(crate) missed: u8,
    /// The source of the target's packets, if it is not the target's address.
    pub(crate) elsewhere: Option<GossipAddr>,
    /// The last ping over TCP, and how many in a row have failed.
    pub(crate) tcp: Option<Tcp>,
    pub(crate) tcp_failures: u8,
    /// Time for which the target's name had been listed at the command, at least.
    pub(crate) known_seconds: u64,
    pub(crate) is_listed_failed: bool,
    /// These travel separately, as parts of their own.
    #[serde(skip)]
    pub(crate) marks: Vec<Mark>,
    /// Why the reporter's own host has refused to send pings. It travels separately, too.
    #[serde(skip)]
    pub(crate) send_error: Option<SendError>,
}

/// A result of the tests of one link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// The target did not answer for a moment. Those pings are not counted in the link.
    Outage,
    /// It answers pings from the gossip port, but none from a new port.
    NewPortLost,
    /// It answers a ping over TCP, but gets no message that fills a segment.
    LargeTcpLost,
}

impl Mark {
    pub(crate) const ALL: [Self; 3] = [Self::Outage, Self::NewPortLost, Self::LargeTcpLost];
}

impl Subject {
    pub(crate) const fn new(name: Name, addr: GossipAddr) -> Self {
        Self {
            name,
            addr,
            can_report: false,
            listed_by: ASKER,
            status: Status::None,
            status_age: Duration::ZERO,
            is_forced: false,
            is_stopping: false,
            has_refuted: false,
            since_end: None,
            failure: None,
            restarts: None,
            troubles: Vec::new(),
            asker_failed: None,
            own: None,
            probe_interval: None,
            unreadable_hosts: Vec::new(),
            links: Vec::new(),
        }
    }

    /// Returns `true` if it is a member that should run.
    pub(super) const fn is_tested(&self) -> bool {
        !matches!(self.status, Status::None | Status::Left)
    }

    /// Returns the address that it reports to advertise, or else the one that it is listed with.
    pub(super) fn announced(&self) -> GossipAddr {
        self.own.map_or(self.addr, |own| own.announced)
    }

    /// Returns `true` if it has sent a report or refuted a suspicion during the tests.
    pub(super) const fn is_running(&self) -> bool {
        self.own.is_some() || self.has_refuted
    }

    /// Returns `true` if it has failed after it announced a stop.
    pub(super) fn was_stopped(&self) -> bool {
        let reason = self.failure.as_ref().map(|it| it.reason);
        self.status == Status::Failed && reason == Some(Reason::Stopped)
    }

    /// Returns `true` if its last failure was the end of an earlier process. After a quick restart, the
    /// report can come when the new one is running already.
    pub(crate) fn failed_before_start(&self) -> bool {
        let both = self.own.zip(self.failure.as_ref());
        both.is_some_and(|(own, failure)| {
            let delay = match failure.reason {
                Reason::Silent if !may_be_crash(failure, self.since_end) => return false,
                Reason::Silent => failure.suspected,
                Reason::Refused | Reason::Stopped | Reason::Moved => {
                    failure.suspected.max(REPORT_DELAY_MAX)
                }
            };
            own.uptime <= failure.age.saturating_add(delay)
        })
    }

    /// Returns its last failure if that was recent.
    pub(super) fn recent_failure(&self) -> Option<&Failure> {
        self.failure
            .as_ref()
            .filter(|failure| failure.age <= RECENT)
    }
}

impl Link {
    /// Returns `true` if no ping was answered, or all until some moment and none after it.
    pub(super) const fn is_mute(&self) -> bool {
        self.lost >= MUTE_MIN && self.lost == self.lost_at_end
    }

    /// Returns `true` if the target answers by UDP.
    pub(crate) const fn answers(&self) -> bool {
        self.has_answered() && !self.is_mute()
    }

    /// Returns `true` if at least one ping was answered.
    pub(super) const fn has_answered(&self) -> bool {
        self.lost < self.sent
    }

    /// Returns `true` if a ping was lost, by UDP or TCP.
    pub(super) const fn has_gaps(&self) -> bool {
        self.lost > 0 || self.lacks_tcp()
    }

    /// Returns `true` if large packets are lost, by UDP or TCP.
    pub(super) fn loses_large(&self) -> bool {
        self.size_limit.is_some() || self.has(Mark::LargeTcpLost)
    }

    pub(super) fn has(&self, mark: Mark) -> bool {
        self.marks.contains(&mark)
    }

    /// Returns `true` if the target answers by UDP or TCP.
    pub(super) fn reaches(&self) -> bool {
        self.answers() || self.tcp == Some(Tcp::Answered)
    }

    /// Returns `true` if pings over TCP have failed repeatedly.
    pub(super) const fn lacks_tcp(&self) -> bool {
        self.tcp_failures > 1
    }
}

impl Survey {
    pub(super) fn is_asker_alone(&self) -> bool {
        self.all()
            .all(|it| it == ASKER || self.subjects[it].status != Status::Alive)
    }

    pub(super) const fn all(&self) -> Range<usize> {
        0..self.subjects.len()
    }

    pub(super) fn name(&self, subject: usize) -> &Name {
        &self.subjects[subject].name
    }

    /// Returns what `from` reports about `to`.
    pub(super) fn link(&self, from: usize, to: usize) -> Option<&Link> {
        self.subjects.get(from)?.links.get(to)?.as_ref()
    }

    /// Returns what the others report about a subject.
    pub(super) fn about(&self, subject: usize) -> impl Iterator<Item = &Link> + Clone {
        self.all().filter_map(move |from| self.link(from, subject))
    }

    /// Returns the number of links to a subject that have a mark.
    pub(super) fn marked(&self, subject: usize, mark: Mark) -> usize {
        self.about(subject).filter(|link| link.has(mark)).count()
    }

    /// Returns `true` if some member gets an answer at the subject's address.
    pub(super) fn is_reached(&self, subject: usize) -> bool {
        self.about(subject).any(Link::reaches)
    }

    /// Returns `true` if packets that `from` has sent to the advertised address of `to` arrive.
    pub(super) fn arrives(&self, from: usize, to: usize) -> bool {
        self.link(to, from).is_some_and(|link| {
            // A member that takes part sends numbered pings there. If none has arrived, the packet
            // from another address has taken another way, such as a join address.
            let takes_part = self.subjects[from].own.is_some() && self.is_reached(from);
            link.is_heard && !(takes_part && link.received == 0 && link.elsewhere.is_some())
        })
    }

    /// Returns `true` if an answer after this many milliseconds is too late for a probe.
    pub(super) fn is_late(&self, millis: u16) -> bool {
        Duration::from_millis(millis.into()) > self.probe_timeout
    }

    /// Returns the hosts whose packets some member cannot read.
    pub(super) fn unreadable_hosts(&self) -> impl Iterator<Item = &UnreadableHost> {
        self.subjects
            .iter()
            .flat_map(|subject| &subject.unreadable_hosts)
    }
}
