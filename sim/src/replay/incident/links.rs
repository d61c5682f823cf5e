//! Infers the faults of links from the recordings of real agents: cuts, blocked UDP, size limits,
//! loss and delay.
//!
//! With recordings of both ends, each packet shows whether it arrived. With only the sender's, a
//! ping without an ack is the only evidence, and does not show in which direction something was
//! lost.
//!
//! Each direction of a link is examined alone. Its lost packets are split into bursts, and each
//! burst is explained. [`join`] then combines the faults that are alike, so that a partition
//! becomes one fault instead of one for each link.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::ops::Range;
use std::time::Duration;

use villein_core::Time;
use villein_core::internal::time::nanos;

use super::fault::{Fault, FaultKind, OPEN, Outages};
use super::merge::{Arrival, Merged, Packet, median, within};
use crate::replay::observations::{Dial, PAUSE_MIN, PacketKind};
use crate::scenario::{HostId, Route};
use crate::units::SECOND;

/// Lowest number of lost packets or late answers that is a fault.
const BAD_MIN: usize = 3;
/// Lost packets with more time between them belong to different faults.
const APART: Duration = villein_core::internal::faults::TOGETHER;
/// Time without a lost packet before the end of the recordings, after which loss is over.
const QUIET: Duration = Duration::from_secs(20);
/// Faults whose beginnings and ends differ by less can be the same one.
const NEAR: Duration = Duration::from_secs(10);
/// Consecutive losses count as a cut if random loss would produce them in less than one of this
/// many cases.
const ODDS: u64 = 10_000;
const BILLION: u64 = 1_000_000_000;
/// Lowest number of unanswered pings in a row that show a cut in one direction.
const ONE_WAY_PINGS_MIN: usize = 10;
/// Lowest size limit that is believed, in bytes. Below it, large and small packets differ by chance.
const MTU_MIN: usize = 300;

/// A ping that was answered.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RoundTrip {
    sent: Time,
    took: Duration,
}

/// Returns the times in which all answers on a link were late by about the same time.
pub(super) fn slow(merged: &Merged<'_>) -> Vec<Fault> {
    let mut faults = Vec::new();
    for (&Route { from, to }, packets) in &merged.packets {
        let processes = merged.processes(from).chain(merged.processes(to));
        let mut trips = Vec::new();
        for ping in packets {
            if let Some(answered) = ping.answered
                && processes
                    .clone()
                    .all(|process| process.pause_at(answered).is_none())
            {
                trips.push(RoundTrip {
                    sent: ping.at,
                    took: answered.since(ping.at),
                });
            }
        }
        let is_alike = |one: &RoundTrip, next: &RoundTrip| {
            one.took.min(next.took) >= PAUSE_MIN && 4 * one.took.abs_diff(next.took) <= one.took
        };
        for series in trips
            .chunk_by(is_alike)
            .filter(|series| series.len() > BAD_MIN)
        {
            let first = series[0];
            let last = series[series.len() - 1];
            // A process that continues answers all pings at once.
            if last.sent + last.took < first.sent + first.took + SECOND {
                continue;
            }
            let usual = median(series.iter().map(|trip| trip.took).collect()).unwrap_or_default();
            let end = if trips.last() == Some(&last) {
                OPEN
            } else {
                last.sent
            };
            let count = series.len() as u64;
            faults.push(Fault {
                to: vec![to],
                both: true,
                bad: count,
                all: count,
                ..Fault::of_host(FaultKind::Slow(usual), from, first.sent..end)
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
                && hosts.at(link.to, packet.at).is_none()
        };
        let packets = Vec::from_iter(packets.iter().filter(is_telling).copied());
        let series = Series {
            merged,
            link,
            packets: &packets,
        };
        let lost = Vec::from_iter((0..packets.len()).filter(|&place| is_lost(&packets[place])));
        let bursts = lost.chunk_by(|&one, &next| {
            next == one + 1 || packets[next].at.since(packets[one].at) <= APART
        });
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
    link: Route,
    packets: &'m [Packet],
}

impl Series<'_> {
    /// Returns the fault behind a burst of losses. If only a part of the burst is a cut, or a part
    /// has no loss at all, the packets before and after that part are added to `pending`, to be
    /// explained separately.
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
        let around = |streak: Range<usize>| [&packets[..streak.start], &packets[streak.end..]];
        if let Some(streak) = unlikely_streak(packets, true) {
            let cut = self.cut(&packets[streak.clone()]);
            // On a lossy link, many pings in a row get no answer while other packets arrive.
            let is_doubtful =
                is_round_trip(packets) && !cut.both && streak.len() < ONE_WAY_PINGS_MIN;
            if !is_doubtful || self.dials(&cut.span(), Dial::Refused) > 0 {
                pending.extend(around(streak));
                return Some(cut);
            }
        }
        if let Some(streak) = unlikely_streak(packets, false) {
            pending.extend(around(streak));
            return None;
        }
        // The burst was trimmed to begin and end with a loss, which overstates the rate. So one of
        // the two is not counted.
        let percent = (100 * (lost.len() - 1) / packets.len()) as u64;
        // A round trip fails if either the ping or its ack is lost. So 19 % of failed round trips
        // are a loss of 10 % each way.
        let each_way = 100 - (100 * (100 - percent)).isqrt();
        let percent = if is_round_trip(packets) {
            each_way
        } else {
            percent
        };
        Some(self.fault(FaultKind::Loss(percent.max(1)), packets))
    }

    /// Returns the connections that were opened within a time.
    fn all_dials(&self, time: &Range<Time>) -> &[(Time, Dial)] {
        within(self.merged.dials_on(self.link), time, |&(at, _)| at)
    }

    /// Returns the number of those with one result.
    fn dials(&self, time: &Range<Time>, result: Dial) -> usize {
        self.all_dials(time)
            .iter()
            .filter(|(_, dial)| *dial == result)
            .count()
    }

    /// Explains packets that were all lost.
    fn cut(&self, packets: &[Packet]) -> Fault {
        let Route { from, to } = self.link;
        // The first and the last loss may lie outside the fault of the other direction.
        let inner = packets[1].at..packets[packets.len() - 1].at;
        let kind = match packets[1].arrival {
            Arrival::Unreadable => FaultKind::Unreadable,
            _ if 2 * self.dials(&inner, Dial::Answered) > self.all_dials(&inner).len() => {
                FaultKind::UdpBlocked
            }
            _ => FaultKind::Cut,
        };
        let heard = self.merged.heard_on(Route::new(to, from));
        let mut fault = self.fault(kind, packets);
        fault.both &= within(heard, &inner, |&at| at).is_empty();
        fault
    }

    fn fault(&self, kind: FaultKind, packets: &[Packet]) -> Fault {
        let first = packets[0].at;
        let last = packets[packets.len() - 1].at;
        let bad = packets.iter().filter(|packet| is_lost(packet)).count() as u64;
        let all = packets.len() as u64;
        let later = within(self.packets, &(last.next()..OPEN), |packet| packet.at);
        let end = match later.first() {
            // A cut is taken to last until the next packet, which arrives. Few packets go to a
            // failed member, and many once it is back, so that is closer to its end than the last
            // loss.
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
            to: vec![self.link.to],
            both: is_round_trip(packets),
            last_seen: last,
            bad,
            all,
            round_trips: round_trips(packets),
            ..Fault::of_host(kind, self.link.from, first..end)
        }
    }
}

/// Returns the longest streak of consecutive packets that were all lost, or all delivered if `lost` is
/// `false`. Returns `None` if chance could explain it. For example, 20 losses in a row are no
/// chance if one in ten of the other packets was lost, but may be if nine in ten were.
fn unlikely_streak(packets: &[Packet], lost: bool) -> Option<Range<usize>> {
    let mut start = 0;
    let mut longest = 0..0;
    let mut alike = 0;
    for streak in packets.chunk_by(|one, next| is_lost(one) == is_lost(next)) {
        if is_lost(&streak[0]) == lost {
            alike += streak.len();
            if streak.len() > longest.len() {
                longest = start..start + streak.len();
            }
        }
        start += streak.len();
    }
    // The probability of one such packet is estimated from those outside the streak. One is added, so
    // that a small sample without any does not give a probability of zero.
    let others = (packets.len() - longest.len()) as u64;
    let alike = (alike - longest.len()) as u64 + u64::from(others > 0);
    // The expected number of such streaks, in billionths.
    let starts = packets.len().min(1_000) as u64 * BILLION;
    let expected = longest
        .clone()
        .fold(starts, |count, _| count * alike / (others + 1));
    if longest.len() >= BAD_MIN && expected * ODDS < BILLION {
        Some(longest)
    } else {
        None
    }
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
pub(super) fn join(faults: Vec<Fault>, end: Time) -> Vec<Fault> {
    let is_joinable = |fault: &Fault| !fault.to.is_empty() || fault.kind == FaultKind::Unreachable;
    let (links, mut all): (Vec<Fault>, Vec<Fault>) = faults.into_iter().partition(is_joinable);
    all.extend(join_by(join_by(links, end, opposite), end, adjacent));
    all.sort_by_key(|fault| fault.span().start);
    all
}

/// The links of a fault, as in the fields of [`Fault`].
struct Links {
    from: Vec<HostId>,
    to: Vec<HostId>,
    both: bool,
}

/// Joins the faults that are alike and for which `links` returns their common links.
fn join_by(
    mut faults: Vec<Fault>,
    end: Time,
    links: fn(&Fault, &Fault) -> Option<Links>,
) -> Vec<Fault> {
    faults.sort_by_key(|fault| fault.span().start);
    let mut over = Vec::new();
    let mut lasting = Vec::<Fault>::new();
    for mut fault in faults {
        over.extend(lasting.extract_if(.., |earlier| earlier.span().end < fault.span().start));
        // A fault that has grown may fit another earlier one.
        while let Some((place, links)) = lasting
            .iter()
            .enumerate()
            .filter(|(_, earlier)| is_alike(earlier, &fault, end))
            .find_map(|(place, earlier)| Some((place, links(earlier, &fault)?)))
        {
            fault = absorb(lasting.remove(place), &fault, links);
        }
        lasting.push(fault);
    }
    over.append(&mut lasting);
    over
}

/// Returns `true` if two faults are of one kind and have about the same time. Nothing lasts beyond `end`.
fn is_alike(one: &Fault, other: &Fault, end: Time) -> bool {
    let [this, that] = [one, other].map(|fault| fault.span().start..fault.span().end.min(end));
    let distance = |one: Time, other: Time| one.max(other).since(one.min(other));
    let begins = distance(this.start, that.start);
    let ends = distance(this.end, that.end);
    let common = this.end.min(that.end).since(this.start.max(that.start));
    let is_near = begins.max(ends) <= NEAR && !common.is_zero();
    // With little traffic, the lost packets cover only a part of the time in which a link is lossy.
    // So any overlap is enough.
    let is_near = is_near || (matches!(one.kind, FaultKind::Loss(_)) && !common.is_zero());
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

/// Returns the common links of two faults on the same links in opposite directions.
fn opposite(one: &Fault, other: &Fault) -> Option<Links> {
    if one.from != other.to || one.to != other.from {
        return None;
    }
    Some(Links {
        from: one.from.clone(),
        to: one.to.clone(),
        both: true,
    })
}

/// Returns the common links of two faults with the same senders or the same receivers.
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
    if !is_adjacent {
        return None;
    }
    Some(Links {
        from: union(&one.from, from),
        to: union(&one.to, to),
        both: one.both,
    })
}

/// Returns one fault on these links for two.
fn absorb(mut fault: Fault, other: &Fault, links: Links) -> Fault {
    fault.from = links.from;
    fault.to = links.to;
    fault.both = links.both;
    let mean = |one: u64, its: u64| (one * fault.all + its * other.all) / (fault.all + other.all);
    fault.kind = match (fault.kind, other.kind) {
        (FaultKind::Loss(_), _) if !fault.both => {
            FaultKind::Loss(100 * (fault.bad + other.bad) / (fault.all + other.all))
        }
        (FaultKind::Loss(one), FaultKind::Loss(its)) => FaultKind::Loss(mean(one, its)),
        (FaultKind::Slow(one), FaultKind::Slow(its)) => {
            FaultKind::Slow(Duration::from_nanos(mean(nanos(one), nanos(its))))
        }
        (FaultKind::Mtu(one), FaultKind::Mtu(its)) => FaultKind::Mtu(one.min(its)),
        (kind, _) => kind,
    };
    let this = fault.span();
    let that = other.span();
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
