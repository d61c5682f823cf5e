//! A fault that `sim replay` has inferred from the recordings of real agents, and the sentences
//! that describe it. `processes.rs` finds the faults of hosts, and `links.rs` those of links. Times
//! are Unix times.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use villein_core::Time;
use villein_core::diagnosis::Cause;
use villein_core::internal::faults::rounded;
use villein_core::internal::time::About;

use super::merge::Merged;
use crate::report::html::Lane;
use crate::scenario::{HostFault, HostId};

/// The end of a fault that lasts until the recordings end.
pub(super) const OPEN: Time = Time::MAX;

/// A fault of hosts, or of the links from some hosts to others.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    /// The hosts, or the senders.
    pub(super) from: Vec<HostId>,
    /// The receivers. Empty for a fault of hosts.
    pub(super) to: Vec<HostId>,
    /// `true` if the links have the fault in the other direction too, or if that is not known.
    pub(super) both: bool,
    /// A process can freeze several times in a row. All other faults have one time.
    pub(super) times: Vec<Range<Time>>,
    /// Time of the last packet that shows a fault of links. A cut ends between this and its end.
    pub(super) last_seen: Time,
    /// Number of packets and connections of other hosts that show the fault, and of all packets on
    /// its links in its time.
    pub(super) bad: u64,
    pub(super) all: u64,
    /// Number of those among all for which only the answer is known, not the arrival.
    pub(super) round_trips: u64,
}

/// A time in which a host has a fault.
pub(super) struct Outage {
    pub(super) time: Range<Time>,
    /// The index of the fault in the list that [`Outages::new`] was given.
    fault: usize,
}

/// The outages of each host, sorted by their start for a search by time.
pub(super) struct Outages(BTreeMap<HostId, Vec<Outage>>);

impl Outages {
    pub(super) fn new(faults: &[Fault]) -> Self {
        let mut all: BTreeMap<HostId, Vec<_>> = BTreeMap::new();
        for (place, fault) in faults
            .iter()
            .enumerate()
            .filter(|(_, fault)| fault.to.is_empty())
        {
            for &host in &fault.from {
                all.entry(host)
                    .or_default()
                    .extend(fault.times.iter().map(|time| Outage {
                        time: time.clone(),
                        fault: place,
                    }));
            }
        }
        for times in all.values_mut() {
            times.sort_by_key(|outage| outage.time.start);
        }
        Self(all)
    }

    /// Returns the times of a host's faults.
    pub(super) fn of(&self, host: HostId) -> &[Outage] {
        self.0.get(&host).map_or(&[], Vec::as_slice)
    }

    /// Returns the index of the fault that a host has at a time.
    pub(super) fn at(&self, host: HostId, at: Time) -> Option<usize> {
        let times = self.of(host);
        let last = times[..times.partition_point(|outage| outage.time.start <= at)].last()?;
        if at <= last.time.end {
            Some(last.fault)
        } else {
            None
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// The member was gone before the recordings began, or has not started yet. It is not shown.
    Absent,
    Killed,
    Stopped,
    Left,
    /// The recording ends, and nothing answers at the address.
    PoweredOff,
    /// Nothing answers at the address of a member without a recording.
    Unreachable,
    /// Another program, or an agent with another name, key or label, has the address.
    Displaced,
    Frozen,
    Cut,
    UdpBlocked,
    Unreadable,
    /// Only packets up to this number of bytes pass.
    Mtu(u64),
    /// This percentage of the packets is lost.
    Loss(u64),
    /// A round trip takes this long.
    Slow(Duration),
}

impl FaultKind {
    /// Returns the cause as `serf why` has it.
    const fn cause(self) -> Cause {
        match self {
            Self::Killed | Self::Stopped => Cause::ProcessDead,
            Self::Left => Cause::Left,
            Self::PoweredOff | Self::Unreachable => Cause::HostDown,
            Self::Absent | Self::Displaced => Cause::Unknown,
            Self::Frozen => Cause::Frozen,
            Self::Cut => Cause::PartialLink,
            Self::UdpBlocked => Cause::UdpBlocked,
            Self::Unreadable => Cause::WrongKey,
            Self::Mtu(_) => Cause::Mtu,
            Self::Loss(_) => Cause::Loss,
            Self::Slow(_) => Cause::SlowLink,
        }
    }

    /// Returns the row of the page's time axis in which it is drawn.
    pub(super) const fn lane(self) -> Lane {
        match self {
            Self::Killed
            | Self::Stopped
            | Self::Left
            | Self::PoweredOff
            | Self::Unreachable
            | Self::Absent
            | Self::Displaced => Lane::Host(HostFault::Down),
            Self::Frozen => Lane::Host(HostFault::Paused),
            Self::Cut | Self::UdpBlocked | Self::Unreadable => Lane::Cut,
            Self::Mtu(_) | Self::Loss(_) | Self::Slow(_) => Lane::Link,
        }
    }
}

impl Fault {
    pub(super) fn of_host(kind: FaultKind, host: HostId, time: Range<Time>) -> Self {
        Self {
            kind,
            from: vec![host],
            to: Vec::new(),
            both: false,
            last_seen: time.start,
            times: vec![time],
            bad: 0,
            all: 0,
            round_trips: 0,
        }
    }

    /// Returns the time from its first beginning to its last end.
    pub(super) fn span(&self) -> Range<Time> {
        self.times[0].start..self.times[self.times.len() - 1].end
    }

    /// Returns `true` if it affects a link between two hosts at that time, in any direction.
    pub(super) fn separates(&self, one: HostId, other: HostId, at: Time) -> bool {
        let covers = |from, to| self.from.contains(&from) && self.to.contains(&to);
        (covers(one, other) || covers(other, one))
            && self.span().start <= at
            && at <= self.span().end
    }

    /// Returns the name of its cause for programs.
    pub(super) fn cause(&self) -> &'static str {
        match self.kind {
            FaultKind::Cut if !self.both => Cause::OneWayLink.name(),
            kind => kind.cause().name(),
        }
    }

    /// Returns a few words that name it.
    pub(super) fn headline(&self, merged: &Merged<'_>) -> String {
        let from = merged.list(&self.from);
        let to = merged.list(&self.to);
        let route = if self.both {
            format!("between {from} and {to}")
        } else {
            format!("from {from} to {to}")
        };
        match self.kind {
            FaultKind::Absent => format!("{from} did not run"),
            FaultKind::Killed => format!("{from} was killed or crashed"),
            FaultKind::Stopped => format!("{from} was stopped without a leave"),
            FaultKind::Left => format!("{from} left the cluster"),
            FaultKind::PoweredOff => format!("the host of {from} went down"),
            FaultKind::Unreachable => format!("{from} went down or out of reach"),
            FaultKind::Displaced => format!("another program or agent had the address of {from}"),
            FaultKind::Frozen => format!("the process of {from} was paused"),
            FaultKind::Cut => format!("nothing passed {route}"),
            FaultKind::UdpBlocked => format!("only TCP passed {route}"),
            FaultKind::Unreadable => format!("packets {route} had another key or label"),
            FaultKind::Mtu(bytes) => format!("no packet above about {bytes} bytes passed {route}"),
            FaultKind::Loss(percent) => format!(
                "about {} % of the packets {route} were lost",
                rounded(percent)
            ),
            FaultKind::Slow(time) => format!("round trips {route} took {}", About(time)),
        }
    }

    /// Returns the headline with the length and the evidence.
    pub(super) fn text(&self, merged: &Merged<'_>) -> String {
        let Range { start, end } = self.span();
        let has_ended = matches!(
            self.kind,
            FaultKind::Killed
                | FaultKind::Stopped
                | FaultKind::Left
                | FaultKind::PoweredOff
                | FaultKind::Unreachable
        );
        let lengths = self
            .times
            .iter()
            .map(|time| time.end.min(merged.span.end).since(time.start));
        let length = match (self.times.len(), has_ended, end) {
            (1, true, OPEN) => ", and did not return".to_owned(),
            (1, true, _) => format!(", and returned after {}", About(end.since(start))),
            (1, false, OPEN) => ", until the recordings end".to_owned(),
            (1, false, _) => format!(", for {}", About(end.since(start))),
            (count, ..) => format!(
                ", {count} times for up to {}",
                About(lengths.max().unwrap_or_default())
            ),
        };
        let bad = self.bad;
        let all = self.all;
        let evidence = match self.kind {
            FaultKind::Killed if bad > 0 => "its host refused connections".to_owned(),
            FaultKind::Killed => "its recording ends without a stop".to_owned(),
            FaultKind::Stopped | FaultKind::Left | FaultKind::Absent => {
                "it announced that".to_owned()
            }
            FaultKind::PoweredOff => {
                "its recording ends, and nothing answered at its address".to_owned()
            }
            FaultKind::Unreachable => "nothing answered at its address, by UDP or TCP".to_owned(),
            FaultKind::Displaced => "connections were closed without an answer".to_owned(),
            FaultKind::Frozen if bad > 0 => {
                "its host accepted packets, and answers came late or never".to_owned()
            }
            FaultKind::Frozen => "its own timers fired late".to_owned(),
            FaultKind::Slow(_) => format!("{bad} pings in a row"),
            _ if self.round_trips == 0 => format!("{bad} of {all} packets did not arrive"),
            _ if self.round_trips == all => {
                format!("{bad} of {all} pings or their answers were lost")
            }
            _ => format!("{bad} of {all} packets or their answers were lost"),
        };
        format!("{}{length} ({evidence})", self.headline(merged))
    }
}
