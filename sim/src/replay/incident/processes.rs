//! Infers the faults of whole hosts and processes from the recordings of real agents.
//!
//! A recording shows the pauses of its own process directly. Everything else is inferred from the
//! *gaps* between a member's signs of life, and from what happened to pings and connections to its
//! address during a gap. For example, a refused connection means that the process was killed, and a
//! late ack that it was paused.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use villein_core::diagnosis::Reason;
use villein_core::{Command, MemberEventKind, Time};
use villein_page::Belief;

use super::fault::{Fault, FaultKind, OPEN};
use super::merge::{MARGIN, Merged, Packet, within};
use crate::replay::observations::{Dial, Observation, PAUSE_MIN, PacketKind};
use crate::scenario::{HostId, Route};
use crate::units::TimeExt;

/// Number of unanswered pings, and the time from the first to the last, that show a lost host. A lossy
/// link has shorter gaps.
const SILENT_PINGS: usize = 6;
const SILENT_TIME: Duration = Duration::from_secs(4);
/// Longest time from a leave or a stop until the process ends.
const ENDING: Duration = Duration::from_secs(10);
/// Number of unanswered pings in a row that show a filter in front of a member that sends.
const DEAF_PINGS: usize = 4;
/// Pauses with less time between them are one fault.
const PAUSES_APART: Duration = Duration::from_secs(10);

/// Returns the faults of all hosts. A late answer on one of the `slow` links is not taken for a
/// pause.
pub(super) fn faults(merged: &Merged<'_>, slow: &[Fault]) -> Vec<Fault> {
    let mut all = Vec::new();
    let recorded = merged.recorded(&merged.span);
    let mut observations = observations_by_host(merged);
    for host in merged.hosts() {
        let observations = observations.remove(&host).unwrap_or_default();
        let signs = Signs::new(merged, slow, host, &recorded, &observations);
        let pauses = merged
            .processes(host)
            .flat_map(|process| process.pauses.clone());
        let mut faults: Vec<Fault> = pauses
            .map(|time| Fault::of_host(FaultKind::Frozen, host, time))
            .collect();
        faults.extend(signs.gaps().filter_map(|gap| signs.explain(gap)));
        faults.sort_by_key(|fault| fault.span().start);
        faults.dedup_by(|later, earlier| {
            let is_close = later.span().start <= earlier.span().end + PAUSES_APART;
            let is_one = is_close && [later.kind, earlier.kind] == [FaultKind::Frozen; 2];
            if is_one {
                earlier.times.append(&mut later.times);
            }
            is_one
        });
        all.append(&mut faults);
    }
    all
}

/// Returns the commands that each host got, and what the recorded agents observed about it.
fn observations_by_host<'m>(merged: &Merged<'m>) -> BTreeMap<HostId, Vec<(Time, &'m Observation)>> {
    let mut observations = BTreeMap::<_, Vec<_>>::new();
    for &(at, witness, observation) in &merged.observations {
        let host = match observation {
            Observation::Command(_) => Some(witness),
            Observation::Member(_, name, _) | Observation::Belief(name, _) => merged.host(name),
            _ => None,
        };
        if let Some(host) = host {
            observations
                .entry(host)
                .or_default()
                .push((at, observation));
        }
    }
    observations
}

/// All that the recordings have about one host. The lists are sorted by time.
struct Signs<'m> {
    merged: &'m Merged<'m>,
    host: HostId,
    /// The times at which it ran: its recordings, its packets and its answers over TCP.
    life: Vec<Range<Time>>,
    pings: Vec<Packet>,
    dials: Vec<(Time, Dial)>,
    /// Its announcements of a leave or a stop.
    endings: Vec<(Time, FaultKind)>,
    /// `true` if the first recording lists it as a member that runs.
    was_alive: bool,
}

impl<'m> Signs<'m> {
    fn new(
        merged: &'m Merged<'m>,
        slow: &[Fault],
        host: HostId,
        recorded: &[HostId],
        observations: &[(Time, &Observation)],
    ) -> Self {
        let mut signs = Self {
            merged,
            host,
            life: Vec::new(),
            pings: Vec::new(),
            dials: Vec::new(),
            endings: Vec::new(),
            was_alive: false,
        };
        for &other in recorded {
            signs.add_traffic(other, slow);
        }
        signs.pings.sort_by_key(|ping| ping.at);
        signs.complete_life();
        signs.add_observations(observations);
        signs.dials.sort_by_key(|&(at, _)| at);
        signs
    }

    /// Adds the pings and connections of another host to this one, and the packets that it read.
    fn add_traffic(&mut self, other: HostId, slow: &[Fault]) {
        let merged = self.merged;
        let host = self.host;
        let slow = Vec::from_iter(
            slow.iter()
                .filter(|fault| fault.separates(other, host, fault.span().start)),
        );
        let is_telling = |packet: &&Packet| {
            let waited = |at| {
                merged
                    .processes(other)
                    .any(|process| process.pause_at(at).is_some())
            };
            let is_slow = slow
                .iter()
                .any(|fault| fault.separates(other, host, packet.at));
            packet.kind == PacketKind::Ping && !is_slow && !packet.answered.is_some_and(waited)
        };
        let inbound = Route::new(other, host);
        self.pings
            .extend(merged.packets_on(inbound).iter().filter(is_telling));
        self.dials.extend(merged.dials_on(inbound));
        for &at in merged.heard_on(Route::new(host, other)) {
            self.life.push(at..at);
        }
    }

    /// Adds the answers over TCP and the host's own recordings to the signs of life.
    fn complete_life(&mut self) {
        for &(at, dial) in &self.dials {
            if dial != Dial::Answered {
                continue;
            }
            // A frozen process answers a connection later, so only one without late pings nearby
            // counts.
            let nearby = at.earlier_by(ENDING)..at + ENDING;
            if !within(&self.pings, &nearby, |ping| ping.at)
                .iter()
                .any(is_late)
            {
                self.life.push(at..at);
            }
        }
        let processes = self.merged.processes(self.host);
        // The last packets of a process arrive after its recording has ended.
        let is_echo = |at: Time| {
            processes
                .clone()
                .any(|process| process.span.start < at + MARGIN && at < process.span.end + MARGIN)
        };
        self.life.retain(|time| !is_echo(time.start));
        self.life
            .extend(processes.map(|process| process.span.clone()));
        self.life.sort_by_key(|time| time.start);
    }

    fn add_observations(&mut self, observations: &[(Time, &Observation)]) {
        for &(at, observation) in observations {
            match observation {
                Observation::Command(command) => match **command {
                    Command::Leave => self.endings.push((at, FaultKind::Left)),
                    Command::Stop => self.endings.push((at, FaultKind::Stopped)),
                    _ => {}
                },
                Observation::Member(MemberEventKind::Leave, _, _) => {
                    self.endings.push((at, FaultKind::Left));
                }
                Observation::Member(_, _, Some(Reason::Stopped)) => {
                    self.endings.push((at, FaultKind::Stopped));
                }
                // The connection may have been that of a member without a recording.
                Observation::Member(_, _, Some(Reason::Refused)) => {
                    self.dials.push((at, Dial::Refused));
                }
                Observation::Belief(_, state)
                    if matches!(state.belief, Belief::Alive | Belief::Suspect) =>
                {
                    self.was_alive |= at < self.merged.span.start + ENDING;
                }
                _ => {}
            }
        }
    }

    /// Returns the times without a sign of life. The first one begins at time zero.
    fn gaps(&self) -> impl Iterator<Item = Range<Time>> {
        let mut last = Time::ZERO;
        let life = self.life.iter().cloned().chain(std::iter::once(OPEN..OPEN));
        life.filter_map(move |time| {
            let gap = last..time.start;
            last = last.max(time.end);
            if gap.is_empty() { None } else { Some(gap) }
        })
    }

    /// Returns `true` if the member sends right after a gap, or right before a short one, but answers
    /// no pings then. So its process runs, and a filter keeps packets from it.
    fn is_filtered(&self, gap: &Range<Time>) -> bool {
        let place = |at| self.pings.partition_point(|ping| ping.at < at);
        let is_deaf = |pings: Option<&[Packet; DEAF_PINGS]>| {
            pings.is_some_and(|pings| pings.iter().all(|ping| ping.answered.is_none()))
        };
        let before = &self.pings[..place(gap.start)];
        let after = &self.pings[place(gap.end)..];
        is_deaf(after.first_chunk())
            || (gap.end.since(gap.start) < ENDING && is_deaf(before.last_chunk()))
    }

    /// Returns the fault in a gap. Most gaps have none: nobody had a reason to talk.
    fn explain(&self, gap: Range<Time>) -> Option<Fault> {
        let fault = |kind, from| Fault::of_host(kind, self.host, from..gap.end);
        let processes = self.merged.processes(self.host);
        let is_started = processes
            .clone()
            .any(|process| process.span.start == gap.end && process.replayed.is_from_start);
        if gap.start == Time::ZERO && (is_started || !self.was_alive) {
            return Some(fault(FaultKind::Absent, Time::ZERO));
        }
        // A replay that was ended early shows nothing about the end of the process.
        let ended = processes
            .clone()
            .find(|process| process.span.end == gap.start && !process.replayed.is_over);
        let is_restarted = ended.is_some() && is_started;
        let pings = within(&self.pings, &gap, |ping| ping.at);
        let dials = within(&self.dials, &gap, |&(at, _)| at);
        let count = |wanted| dials.iter().filter(|(_, dial)| *dial == wanted).count();
        let refused = count(Dial::Refused);
        let mut missed = pings
            .iter()
            .filter(|ping| ping.answered.is_none() || is_late(ping));
        let failed = dials.iter().filter(|(_, dial)| *dial != Dial::Answered);
        let first = missed
            .clone()
            .map(|ping| ping.at)
            .chain(failed.map(|&(at, _)| at))
            .min();
        // A recording that was copied while the agent ran ends without a fault.
        let from = first
            .filter(|&first| ended.is_none() || first > gap.start + ENDING)
            .unwrap_or(gap.start);
        let is_silent = missed.clone().count() >= SILENT_PINGS
            && missed
                .clone()
                .next_back()
                .is_some_and(|last| last.at >= from + SILENT_TIME);
        let recent = gap.start.earlier_by(ENDING)..gap.end;
        let ending = within(&self.endings, &recent, |&(at, _)| at).first();
        // A process still talks for a while after it has announced its end.
        let is_over = gap.end.since(gap.start) > ENDING || is_restarted || refused > 0;
        // The strongest evidence comes first: an announcement, a refusal, a late answer, then silence.
        let kind = match ending {
            Some(&(at, kind)) if is_over => {
                return Some(fault(kind, first.map_or(at, |_| from.min(at))));
            }
            _ if ended.is_none() && self.is_filtered(&gap) => return None,
            _ if refused > 0 => FaultKind::Killed,
            _ if is_restarted && !is_silent => FaultKind::Killed,
            _ if missed.any(is_late) => FaultKind::Frozen,
            _ if !is_silent => return None,
            _ if count(Dial::Closed) > 0 => FaultKind::Displaced,
            _ if count(Dial::Connected) > count(Dial::Unanswered) => FaultKind::Frozen,
            // The host accepts some connections, so only its links are bad.
            _ if count(Dial::Connected) > 0 => return None,
            _ if is_restarted => FaultKind::PoweredOff,
            _ => FaultKind::Unreachable,
        };
        let bad = if kind == FaultKind::Killed {
            refused
        } else {
            pings.len()
        };
        Some(Fault {
            bad: bad as u64,
            ..fault(kind, from.max(self.merged.span.start))
        })
    }
}

fn is_late(ping: &Packet) -> bool {
    ping.answered.is_some_and(|at| at >= ping.at + PAUSE_MIN)
}
