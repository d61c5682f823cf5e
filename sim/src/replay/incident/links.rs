//! Finds the faults of links. With recordings of both ends, each packet shows whether it arrived.
//! Otherwise only the pings do, and not in which direction something was lost.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::ops::Range;

use super::fault::{Fault, FaultKind, OPEN, Outages};
use super::merge::{Arrival, Merged, Packet, median, within};
use crate::replay::notes::{Dial, PAUSE_MIN, PacketKind};
use crate::scenario::HostId;
use crate::units::SECOND;

/// Lowest number of lost packets or late answers that is a fault.
const BAD_MIN: usize = 3;
/// Lost packets with more time between them belong to different faults.
const APART: u64 = villein_core::faults::TOGETHER.as_nanos() as u64;
/// Time without a lost packet before the end of the recordings, after which loss is over.
const QUIET: u64 = 20 * SECOND;
/// Faults whose beginnings and ends differ by less can be the same one.
const NEAR: u64 = 10 * SECOND;
/// Losses in a row are a cut if chance explains them in less than one of this many cases.
const ODDS: u64 = 10_000;
const BILLION: u64 = 1_000_000_000;
/// Lowest number of unanswered pings in a row that show a cut in one direction.
const ONE_WAY_PINGS_MIN: usize = 10;
/// Lowest size limit that is believed, in bytes. Below it, large and small packets differ by chance.
const MTU_MIN: usize = 300;

type Link = (HostId, HostId);

/// Returns the times in which all answers on a link were late by about the same time.
pub(super) fn slow(merged: &Merged<'_>) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (&link, packets) in &merged.packets {
        let ends = merged.runs(link.0).chain(merged.runs(link.1));
        let trips = packets
            .iter()
            .filter_map(|ping| Some((ping.at, ping.answered?)));
        let trips = trips.filter(|&(_, at)| ends.clone().all(|run| run.pause_at(at).is_none()));
        let trips = Vec::from_iter(trips.map(|(sent, at)| (sent, at.saturating_sub(sent))));
        let is_alike = |&(_, one): &(u64, u64), &(_, other): &(u64, u64)| {
            one.min(other) >= PAUSE_MIN && 4 * one.abs_diff(other) <= one
        };
        for run in trips.chunk_by(is_alike).filter(|run| run.len() > BAD_MIN) {
            let (first, last) = (run[0].0, run[run.len() - 1].0);
            // A process that continues answers all pings at once.
            if last + run[run.len() - 1].1 < first + run[0].1 + SECOND {
                continue;
            }
            let time = median(run.iter().map(|&(_, time)| time).collect()).unwrap_or(0);
            let end = if trips.last() == run.last() {
                OPEN
            } else {
                last
            };
            let count = run.len() as u64;
            faults.push(Fault {
                to: vec![link.1],
                both: true,
                bad: count,
                all: count,
                ..Fault::of_host(FaultKind::Slow(time), link.0, first..end)
            });
        }
    }
    faults
}

/// Returns `true` if a packet has not arrived, or if its ack has not where only that is known.
pub(super) fn is_lost(packet: &Packet) -> bool {
    match packet.arrival {
        Arrival::Read => false,
        Arrival::Lost | Arrival::Unreadable => true,
        Arrival::Unknown => packet.kind == PacketKind::Ping && packet.answered.is_none(),
    }
}

/// Returns the losses that the faults of `hosts` do not explain.
pub(super) fn faults(merged: &Merged<'_>, hosts: &Outages) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (&link, packets) in &merged.packets {
        let is_telling = |packet: &&Packet| {
            (packet.arrival != Arrival::Unknown || packet.kind == PacketKind::Ping)
                && hosts.at(link.1, packet.at).is_none()
        };
        let packets = Vec::from_iter(packets.iter().filter(is_telling).copied());
        let series = Series {
            merged,
            link,
            packets: &packets,
        };
        let lost = Vec::from_iter((0..packets.len()).filter(|&place| is_lost(&packets[place])));
        let bursts = lost
            .chunk_by(|&one, &next| next == one + 1 || packets[next].at - packets[one].at <= APART);
        let mut pending =
            Vec::from_iter(bursts.map(|burst| &packets[burst[0]..=burst[burst.len() - 1]]));
        while let Some(burst) = pending.pop() {
            faults.extend(series.explain(burst, &mut pending));
        }
    }
    faults
}

/// The packets on one link.
struct Series<'m> {
    merged: &'m Merged<'m>,
    link: Link,
    packets: &'m [Packet],
}

impl Series<'_> {
    /// Explains a burst of losses. If a part of it is a cut or has no loss, the rest is added to `pending`.
    fn explain<'p>(&self, packets: &'p [Packet], pending: &mut Vec<&'p [Packet]>) -> Option<Fault> {
        let packets =
            &packets[packets.iter().position(is_lost)?..=packets.iter().rposition(is_lost)?];
        let (lost, passed): (Vec<&Packet>, Vec<&Packet>) =
            packets.iter().partition(|packet| is_lost(packet));
        if lost.len() < BAD_MIN {
            return None;
        }
        let smallest = lost.iter().map(|packet| packet.bytes).min()?;
        if smallest >= MTU_MIN && passed.iter().all(|packet| packet.bytes < smallest) {
            return Some(self.fault(FaultKind::Mtu(smallest as u64 - 1), packets));
        }
        let around = |run: Range<usize>| [&packets[..run.start], &packets[run.end..]];
        if let Some(run) = unlikely_run(packets, true) {
            let cut = self.cut(&packets[run.clone()]);
            // On a lossy link, many pings in a row get no answer while other packets arrive.
            let is_doubtful = is_round_trip(packets) && !cut.both && run.len() < ONE_WAY_PINGS_MIN;
            if !is_doubtful || self.dials(&cut.span(), Dial::Refused) > 0 {
                pending.extend(around(run));
                return Some(cut);
            }
        }
        if let Some(run) = unlikely_run(packets, false) {
            pending.extend(around(run));
            return None;
        }
        // The first and the last packet are lost by choice, so one of them is not counted.
        let percent = (100 * (lost.len() - 1) / packets.len()) as u64;
        // A ping and its ack each have their chance to be lost.
        let each_way = 100 - (100 * (100 - percent)).isqrt();
        let percent = if is_round_trip(packets) {
            each_way
        } else {
            percent
        };
        Some(self.fault(FaultKind::Loss(percent.max(1)), packets))
    }

    /// Returns the connections that were opened within a time.
    fn all_dials(&self, time: &Range<u64>) -> &[(u64, Dial)] {
        let dials = self
            .merged
            .dials
            .get(&self.link)
            .map_or(&[][..], Vec::as_slice);
        within(dials, time, |&(at, _)| at)
    }

    /// Returns the number of those with one result.
    fn dials(&self, time: &Range<u64>, result: Dial) -> usize {
        self.all_dials(time)
            .iter()
            .filter(|(_, dial)| *dial == result)
            .count()
    }

    /// Explains packets that were all lost.
    fn cut(&self, packets: &[Packet]) -> Fault {
        let (from, to) = self.link;
        // The first and the last loss may lie outside the fault of the other direction.
        let inner = packets[1].at..packets[packets.len() - 1].at;
        let kind = match packets[1].arrival {
            Arrival::Unreadable => FaultKind::Unreadable,
            _ if 2 * self.dials(&inner, Dial::Answered) > self.all_dials(&inner).len() => {
                FaultKind::UdpBlocked
            }
            _ => FaultKind::Cut,
        };
        let heard = self
            .merged
            .heard
            .get(&(to, from))
            .map_or(&[][..], Vec::as_slice);
        let mut fault = self.fault(kind, packets);
        fault.both &= within(heard, &inner, |&at| at).is_empty();
        fault
    }

    fn fault(&self, kind: FaultKind, packets: &[Packet]) -> Fault {
        let (first, last) = (packets[0].at, packets[packets.len() - 1].at);
        let bad = packets.iter().filter(|packet| is_lost(packet)).count() as u64;
        let all = packets.len() as u64;
        let later = within(self.packets, &(last + 1..OPEN), |packet| packet.at);
        let end = match later.first() {
            // Few packets go to a failed member, and many once it is back.
            Some(next) if bad == all => next.at,
            // Loss is over after three times as many good packets as there were between two losses, or
            // after a quiet time.
            Some(_)
                if later.len() as u64 > 3 * all / bad || self.merged.span.end > last + QUIET =>
            {
                last
            }
            _ => OPEN,
        };
        Fault {
            to: vec![self.link.1],
            both: is_round_trip(packets),
            last_seen: last,
            bad,
            all,
            round_trips: round_trips(packets),
            ..Fault::of_host(kind, self.link.0, first..end)
        }
    }
}

/// Returns the longest run of packets that were all `lost` or all not, unless chance explains it at
/// the rate of the other packets.
fn unlikely_run(packets: &[Packet], lost: bool) -> Option<Range<usize>> {
    let (mut start, mut longest, mut alike) = (0, 0..0, 0);
    for run in packets.chunk_by(|one, next| is_lost(one) == is_lost(next)) {
        if is_lost(&run[0]) == lost {
            alike += run.len();
            if run.len() > longest.len() {
                longest = start..start + run.len();
            }
        }
        start += run.len();
    }
    // One more packet of the kind makes up for a rate that is estimated from few packets.
    let others = (packets.len() - longest.len()) as u64;
    let alike = (alike - longest.len()) as u64 + u64::from(others > 0);
    // The expected number of such runs, in billionths.
    let starts = packets.len().min(1_000) as u64 * BILLION;
    let expected = longest
        .clone()
        .fold(starts, |count, _| count * alike / (others + 1));
    (longest.len() >= BAD_MIN && expected * ODDS < BILLION).then_some(longest)
}

fn round_trips(packets: &[Packet]) -> u64 {
    packets
        .iter()
        .filter(|packet| packet.arrival == Arrival::Unknown)
        .count() as u64
}

fn is_round_trip(packets: &[Packet]) -> bool {
    2 * round_trips(packets) > packets.len() as u64
}

/// Joins the faults of single links: the two directions of a link, then links with a common end.
/// Hosts that became unreachable together are joined, too.
pub(super) fn join(faults: Vec<Fault>, end: u64) -> Vec<Fault> {
    let is_joinable = |fault: &Fault| !fault.to.is_empty() || fault.kind == FaultKind::Unreachable;
    let (links, mut all): (Vec<Fault>, Vec<Fault>) = faults.into_iter().partition(is_joinable);
    all.extend(join_by(join_by(links, end, opposite), end, adjacent));
    all.sort_by_key(|fault| fault.span().start);
    all
}

/// The senders, the receivers and the flag `both` of a fault.
type Links = (Vec<HostId>, Vec<HostId>, bool);

/// Joins the faults that are alike and for which `links` returns their common links.
fn join_by(
    mut faults: Vec<Fault>,
    end: u64,
    links: fn(&Fault, &Fault) -> Option<Links>,
) -> Vec<Fault> {
    faults.sort_by_key(|fault| fault.span().start);
    let (mut over, mut lasting) = (Vec::new(), Vec::<Fault>::new());
    for mut fault in faults {
        over.extend(lasting.extract_if(.., |earlier| earlier.span().end < fault.span().start));
        // A fault that has grown may fit another earlier one.
        while let Some((place, links)) = lasting.iter().enumerate().find_map(|(place, earlier)| {
            Some((
                place,
                is_alike(earlier, &fault, end).then(|| links(earlier, &fault))??,
            ))
        }) {
            fault = absorb(lasting.remove(place), &fault, links);
        }
        lasting.push(fault);
    }
    over.append(&mut lasting);
    over
}

/// Returns `true` if two faults are of one kind and have about the same time. Nothing lasts beyond `end`.
fn is_alike(one: &Fault, other: &Fault, end: u64) -> bool {
    let [this, that] = [one, other].map(|fault| fault.span().start..fault.span().end.min(end));
    let (begins, ends) = (this.start.abs_diff(that.start), this.end.abs_diff(that.end));
    let common = this
        .end
        .min(that.end)
        .saturating_sub(this.start.max(that.start));
    let is_near = begins.max(ends) <= NEAR && common > 0;
    // Few packets show only a part of the time in which a link loses some.
    let is_near = is_near || (matches!(one.kind, FaultKind::Loss(_)) && common > 0);
    let outlasts =
        is_cut(one) && one.last_seen.max(other.last_seen) > this.end.min(that.end) + NEAR;
    discriminant(&one.kind) == discriminant(&other.kind)
        && (is_near || common >= begins + ends)
        && !outlasts
}

/// Returns `true` if nothing passed, so that the end is the first packet that did.
const fn is_cut(fault: &Fault) -> bool {
    matches!(
        fault.kind,
        FaultKind::Cut | FaultKind::UdpBlocked | FaultKind::Unreadable
    )
}

const fn is_undirected(fault: &Fault) -> bool {
    matches!(fault.kind, FaultKind::Loss(_)) && fault.both && fault.round_trips == fault.all
}

fn opposite(one: &Fault, other: &Fault) -> Option<Links> {
    (one.from == other.to && one.to == other.from).then(|| (one.from.clone(), one.to.clone(), true))
}

fn adjacent(one: &Fault, other: &Fault) -> Option<Links> {
    // Pings do not show in which direction they were lost, so they follow packets that do.
    let (one, other) = if is_undirected(one) {
        (other, one)
    } else {
        (one, other)
    };
    let is_reversed = other.both && (one.from == other.to || one.to == other.from);
    let (from, to) = if is_reversed {
        (&other.to, &other.from)
    } else {
        (&other.from, &other.to)
    };
    let union = |one: &[HostId], other| Vec::from_iter(BTreeSet::from_iter([one, other].concat()));
    let is_adjacent =
        (one.both == other.both || is_undirected(other)) && (one.from == *from || one.to == *to);
    is_adjacent.then(|| (union(&one.from, from), union(&one.to, to), one.both))
}

/// Returns one fault on these links for two.
fn absorb(mut fault: Fault, other: &Fault, links: Links) -> Fault {
    (fault.from, fault.to, fault.both) = links;
    let mean = |one: u64, its: u64| (one * fault.all + its * other.all) / (fault.all + other.all);
    fault.kind = match (fault.kind, other.kind) {
        (FaultKind::Loss(_), _) if !fault.both => {
            FaultKind::Loss(100 * (fault.bad + other.bad) / (fault.all + other.all))
        }
        (FaultKind::Loss(one), FaultKind::Loss(its)) => FaultKind::Loss(mean(one, its)),
        (FaultKind::Slow(one), FaultKind::Slow(its)) => FaultKind::Slow(mean(one, its)),
        (FaultKind::Mtu(one), FaultKind::Mtu(its)) => FaultKind::Mtu(one.min(its)),
        (kind, _) => kind,
    };
    let (this, that) = (fault.span(), other.span());
    let end = if is_cut(&fault) {
        this.end.min(that.end)
    } else {
        this.end.max(that.end)
    };
    fault.times[0] = this.start.min(that.start)..end;
    fault.last_seen = fault.last_seen.max(other.last_seen);
    fault.bad += other.bad;
    fault.all += other.all;
    fault.round_trips += other.round_trips;
    if fault.both && (fault.to.len(), &fault.to) < (fault.from.len(), &fault.from) {
        std::mem::swap(&mut fault.from, &mut fault.to);
    }
    fault
}
