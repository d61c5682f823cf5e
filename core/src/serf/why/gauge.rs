//! The gauge of one link: records the results of its tests and decides on retries. It sends
//! nothing.
//!
//! **Small pings** are reported only once they are answered or overdue. Pings that were lost while
//! the target was briefly away (an *outage*, see [`Gauge::outage`]) are left out, so that a restart
//! of the target during the exam does not look like packet loss.
//!
//! **Large pings** go out one at a time, and stop as soon as the full size is answered. A size
//! limit is reported only after [`FULL_TRIES`] losses, because a single loss may be chance.
//!
//! ```text
//! full size --FULL_TRIES lost--> binary search --converged--> full size --FULL_TRIES lost--> end
//! ```
//!
//! **TCP pings** are repeated until the result is conclusive, or [`TCP_TRIES`] have failed in a
//! row.
//!
//! **Pings from a new port** and **large TCP messages** need to pass only once. On a slow or lossy
//! link they can fail by chance, so a failure counts only if the link is fast and reliable
//! ([`Gauge::is_steady`]). It is then reported as a [`Mark`] on the link.

use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::faults::PAUSE_MIN;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::GossipAddr;
use crate::findings::survey::{Link, MUTE_MIN, Mark};
use crate::state::evidence::Tcp;
use crate::state::round_trips::with_margin;

/// Time after which a ping counts as lost, unless the link is known to be slow.
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that a large ping needs on a link of 256 kbit/s, beyond that of a small one.
const LARGE_PING_MARGIN: Duration = Duration::from_millis(50);
/// Sizes of large pings are multiples of this number of bytes.
pub(super) const SIZE_STEP: u8 = 8;
/// Number of lost full-size pings after which the binary search begins.
const FULL_TRIES: u8 = 5;
/// Number of consecutive unanswered small pings after which UDP counts as silent. The ping that was
/// just sent is not included, because it cannot have been answered yet.
const SILENT_MIN: u32 = 3;
const TCP_TRIES: u8 = 3;
/// A link gets [`Mark::NewPortLost`] only after this many unanswered pings from a new port.
const NEW_PORT_TRIES: u8 = 5;
/// A link gets [`Mark::LargeTcpLost`] only after this many lost large TCP messages.
const LARGE_TCP_TRIES: u8 = 2;
/// Minimum consecutive lost pings in an outage.
const OUTAGE_MIN: usize = 2;
/// Maximum outages that have ended, per link. If more streaks of lost pings have ended, they all
/// count as packet loss.
const OUTAGES_MAX: usize = 2;
/// Streaks of lost pings count as outages only if the target has answered at least this many pings
/// per streak.
const ANSWERS_PER_OUTAGE: usize = 4;

/// The test results for the link to one target. Sizes are in units of [`SIZE_STEP`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Gauge {
    /// Bit `n` is set if a small ping was sent in round `n`.
    sent: u64,
    /// The bits of `sent` whose ping was answered.
    answered: u64,
    /// When the latest ack for a small ping arrived.
    answered_at: Option<Time>,
    /// `None` until a small ping is answered.
    round_trips: Option<RoundTrips>,
    /// The size of the largest answered ping: the lower bound of the binary search.
    largest_passed: u8,
    /// The size of the smallest lost large ping: the upper bound of the binary search.
    smallest_lost: Option<u8>,
    /// Number of lost full-size pings.
    full_lost: u8,
    /// The latest large ping.
    large: Option<LargePing>,
    /// When the latest packet from the target arrived.
    heard_at: Option<Time>,
    /// Bit `n` is set if the target's own small ping with the number `n` has arrived.
    received: u64,
    /// The latest source of the target's packets that was not its advertised address.
    elsewhere: Option<GossipAddr>,
    /// The result of the latest TCP ping.
    tcp: Option<Tcp>,
    /// Number of consecutive failed TCP pings.
    tcp_failures: u8,
    new_port: Tries,
    large_tcp: Tries,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct RoundTrips {
    fastest: Duration,
    slowest: Duration,
    first: Duration,
    latest: Duration,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct LargePing {
    size: u8,
    sent_at: Time,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TcpTest {
    Ping,
    /// A ping without a node name, which any agent answers.
    UnnamedPing,
    /// A message that fills a TCP segment.
    Large,
}

/// The attempts of a test that needs to pass only once.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Tries {
    count: u8,
    has_passed: bool,
}

impl Tries {
    const fn add(&mut self) {
        self.count = self.count.saturating_add(1);
    }

    const fn has_failed(self, tries: u8) -> bool {
        !self.has_passed && self.count >= tries
    }
}

impl Gauge {
    pub(super) const fn has_answered(&self) -> bool {
        self.answered != 0
    }

    /// Returns `true` if a ping in either direction is missing. One whose ack can still be on its way
    /// does not count.
    pub(super) fn has_missing_ping(&self, now: Time, rounds: &[Time]) -> bool {
        let timeout = with_margin(self.round_trip().unwrap_or_default());
        self.sent & !self.answered & older_than(timeout, now, rounds) != 0
            || gaps(self.received) > 0
    }

    /// Returns the round trip of the last small ping that was answered.
    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.map(|it| it.latest)
    }

    /// Returns the last round with a small ping.
    pub(super) const fn last_round(&self) -> Option<u32> {
        self.sent.checked_ilog2()
    }

    /// Records a small ping as sent. Returns the number of small pings sent so far.
    pub(super) fn on_ping(&mut self, round: u8) -> u8 {
        self.sent |= bit(round);
        saturating_u8(self.sent.count_ones())
    }

    /// Records the ack of a small ping. Returns by how much its round trip exceeds the first one.
    pub(super) fn on_ack(&mut self, round: u8, sent_at: Time, now: Time) -> Option<Duration> {
        let unanswered = self.sent & !self.answered;
        // Ignore the ack unless its ping is still unanswered, because a duplicate ack would distort
        // the round-trip times.
        if unanswered & bit(round) == 0 {
            return None;
        }
        self.answered |= bit(round);
        self.answered_at = Some(now);
        let time = now.since(sent_at);
        let round_trips = self.round_trips.get_or_insert(RoundTrips {
            fastest: time,
            slowest: time,
            first: time,
            latest: time,
        });
        round_trips.fastest = round_trips.fastest.min(time);
        round_trips.slowest = round_trips.slowest.max(time);
        round_trips.latest = time;
        Some(time.saturating_sub(round_trips.first))
    }

    /// Returns the size of the large ping that is due, which is at most `full`.
    pub(super) fn due_large_ping(&mut self, now: Time, full: u8) -> Option<u8> {
        // Large packets go only to a target that has answered.
        let slowest = self.round_trips?.slowest;
        if self.largest_passed >= full {
            return None;
        }
        if let Some(LargePing { size, sent_at }) = self.large
            && size > self.largest_passed
        {
            // The previous large ping is unanswered. Count it as lost after the slowest round trip so
            // far, with a margin for its size.
            if now.since(sent_at) < slowest + LARGE_PING_MARGIN {
                return None;
            }
            self.large = None;
            self.full_lost += u8::from(size == full);
            self.smallest_lost = Some(self.smallest_lost.map_or(size, |lost| lost.min(size)));
        }
        self.next_size(full)
    }

    pub(super) const fn on_large_ping(&mut self, now: Time, size: u8) {
        self.large = Some(LargePing { size, sent_at: now });
    }

    /// Returns `true` from the loss of a large ping until the search for the size limit has ended.
    pub(super) fn is_searching(&self, full: u8) -> bool {
        self.full_lost > 0 && self.largest_passed < full && self.next_size(full).is_some()
    }

    /// Returns the size to try next, or `None` if the test has ended.
    fn next_size(&self, full: u8) -> Option<u8> {
        let lost = self.smallest_lost.unwrap_or(full);
        // Try the usual size of packets first, because a slow link leaves time for few steps.
        let usual = saturating_u8(limits::PACKET_BYTES / usize::from(SIZE_STEP));
        let middle = if self.largest_passed < usual && usual < lost {
            usual
        } else {
            self.largest_passed.midpoint(lost)
        };
        if self.full_lost >= FULL_TRIES && middle > self.largest_passed {
            Some(middle)
        } else if self.full_lost < 2 * FULL_TRIES {
            Some(full)
        } else {
            None
        }
    }

    pub(super) fn on_large_ack(&mut self, size: u8) {
        self.largest_passed = self.largest_passed.max(size);
    }

    /// Records a packet from the target. If it is a small ping of the target's exam, `number` is
    /// the number of that ping. If it did not come from the target's advertised address,
    /// `elsewhere` is its source.
    pub(super) fn on_packet(
        &mut self,
        now: Time,
        number: Option<u8>,
        elsewhere: Option<GossipAddr>,
    ) {
        self.heard_at = Some(now);
        self.received |= number.map_or(0, bit);
        self.elsewhere = elsewhere.or(self.elsewhere);
    }

    pub(super) const fn needs_new_port_ping(&self) -> bool {
        self.has_answered() && !self.new_port.has_passed
    }

    pub(super) const fn on_new_port_ping(&mut self) {
        self.new_port.add();
    }

    pub(super) const fn on_new_port_ack(&mut self) {
        self.new_port.has_passed = true;
    }

    /// Returns the TCP ping that is due. If `is_sampled` is set, TCP is tested even if UDP works.
    pub(super) fn due_tcp_ping(&self, is_sampled: bool) -> Option<TcpTest> {
        self.needs_tcp_ping(is_sampled)
            .then(|| self.tcp_ping_kind())
    }

    fn needs_tcp_ping(&self, is_sampled: bool) -> bool {
        let silent = unanswered_at_end(self.sent, self.answered);
        match self.tcp {
            None => is_sampled || silent > SILENT_MIN,
            // Test once more at the moment when UDP falls silent: the process may have stopped.
            Some(Tcp::Answered) => self.has_answered() && silent == SILENT_MIN + 1,
            // The agent at this address has another encryption key or name. A retry would not
            // change that.
            Some(Tcp::OtherKey | Tcp::OtherName) => false,
            Some(Tcp::Closed | Tcp::Silent | Tcp::Refused | Tcp::NoConnection) => {
                self.tcp_failures < TCP_TRIES
            }
        }
    }

    /// Returns `true` if the latest small pings are unanswered.
    pub(super) fn is_silent(&self) -> bool {
        unanswered_at_end(self.sent, self.answered) > SILENT_MIN
    }

    /// Returns `true` if UDP is silent, and the last ping over TCP did not connect.
    pub(super) fn seems_down(&self) -> bool {
        self.is_silent() && matches!(self.tcp, Some(Tcp::NoConnection | Tcp::Refused))
    }

    pub(super) fn needs_large_tcp(&self) -> bool {
        let is_undecided = !self.large_tcp.has_passed && self.large_tcp.count < LARGE_TCP_TRIES;
        is_undecided && self.has_answered() && self.tcp == Some(Tcp::Answered)
    }

    fn tcp_ping_kind(&self) -> TcpTest {
        // If the target closed the last connection, retry without a name. An agent closes the
        // connection when a ping names another agent, and the retry shows whether that was the
        // reason.
        if self.tcp == Some(Tcp::Closed) {
            TcpTest::UnnamedPing
        } else {
            TcpTest::Ping
        }
    }

    pub(super) fn on_large_tcp(&mut self, result: Tcp) {
        // Count only silence as a loss. A closed connection is normal, because the receiver closes
        // it once it has read the message.
        if result == Tcp::Silent {
            self.large_tcp.add();
        } else {
            self.large_tcp.has_passed = true;
        }
    }

    pub(super) fn on_tcp_ping(&mut self, result: Tcp) {
        let is_answered = result == Tcp::Answered;
        let was_unnamed = self.tcp_ping_kind() == TcpTest::UnnamedPing;
        // If the named TCP ping failed and the unnamed retry was answered, the agent at this
        // address seems to have another name. But small pings carry the target's name too. If the
        // agent has answered one of them, the name is right.
        let is_other_name = is_answered && was_unnamed && !self.has_answered();
        self.tcp_failures = if is_answered {
            0
        } else {
            self.tcp_failures.saturating_add(1)
        };
        self.tcp = Some(if is_other_name {
            Tcp::OtherName
        } else {
            result
        });
    }

    /// Returns the bits of `sent` whose ping is answered or overdue.
    fn decided(&self, now: Time, rounds: &[Time]) -> u64 {
        let slowest = self.round_trips.unwrap_or_default().slowest;
        let timeout = PING_TIMEOUT.max(slowest.saturating_mul(2));
        self.answered | (self.sent & older_than(timeout, now, rounds))
    }

    /// Returns the bits of the pings that were lost during an outage, or zero if there was none. A
    /// few streaks of lost pings count as outages. Scattered single losses count as packet loss.
    fn outage(&self, now: Time, rounds: &[Time]) -> u64 {
        let sent = self.decided(now, rounds);
        let pings = (0..saturating_u8(rounds.len())).filter(|&round| sent & bit(round) != 0);
        let pings: Vec<u8> = pings.collect();
        let is_lost = |round: &u8| self.answered & bit(*round) == 0;
        let mut streaks: Vec<&[u8]> = pings.chunk_by(|a, b| is_lost(a) == is_lost(b)).collect();
        streaks.retain(|streak| streak.iter().all(is_lost));
        // A streak that includes the latest ping may not be over, so it is judged separately below.
        let at_end = streaks.pop_if(|streak| streak.last() == pings.last());
        let answers = self.answered.count_ones() as usize;
        if streaks.len() > OUTAGES_MAX
            || answers < ANSWERS_PER_OUTAGE * streaks.len().max(1)
            || streaks.iter().any(|streak| streak.len() < OUTAGE_MIN)
        {
            return 0;
        }
        // Count the final streak as an outage only if it is shorter than `MUTE_MIN`. Otherwise the
        // target may be gone, so those pings must be reported as lost.
        streaks
            .extend(at_end.filter(|streak| (OUTAGE_MIN..MUTE_MIN.into()).contains(&streak.len())));
        streaks
            .concat()
            .into_iter()
            .fold(0, |all, it| all | bit(it))
    }

    /// Returns `true` if the link is fast, and has lost no small ping since its first answer.
    fn is_steady(&self, now: Time, rounds: &[Time]) -> bool {
        let lost = self.decided(now, rounds) & !self.answered;
        // A stateful firewall in front of the target drops our pings until the target has pinged
        // this node. So ignore losses before the first answer.
        let lost_since_first_answer = lost.checked_shr(self.answered.trailing_zeros());
        // Require a fast link, because on a slow link a test that seems to have failed may still be
        // under way.
        let is_fast = self.round_trips.is_some_and(|it| it.slowest < PAUSE_MIN);
        lost_since_first_answer == Some(0) && is_fast
    }

    /// Returns `true` if the link has this mark.
    pub(super) fn has(&self, mark: Mark, now: Time, rounds: &[Time]) -> bool {
        let is_steady = self.is_steady(now, rounds);
        match mark {
            Mark::Outage => self.outage(now, rounds) != 0,
            Mark::NewPortLost => is_steady && self.new_port.has_failed(NEW_PORT_TRIES),
            Mark::LargeTcpLost => is_steady && self.large_tcp.has_failed(LARGE_TCP_TRIES),
        }
    }

    /// Returns the results to report. `rounds` has the start time of each round.
    pub(super) fn link(&self, now: Time, rounds: &[Time], full: u8) -> Link {
        let RoundTrips {
            fastest, slowest, ..
        } = self.round_trips.unwrap_or_default();
        let outage = self.outage(now, rounds);
        let sent = self.decided(now, rounds) & !outage;
        let millis = |time: Duration| u16::try_from(time.as_millis()).unwrap_or(u16::MAX);
        // `is_heard` means that the target no longer acks, but that its other packets still arrive.
        // A target that has simply stopped may also have sent packets shortly after its last ack.
        // So count only packets that arrived well after that ack.
        let heard_since = self
            .answered_at
            .map_or(Time::ZERO, |at| at + 2 * PING_TIMEOUT);
        // If there was an outage, report no size limit and no count of TCP failures, because the
        // outage may have caused those losses.
        let size_limit =
            if self.full_lost >= FULL_TRIES && self.largest_passed < full && outage == 0 {
                Some(u16::from(self.largest_passed) * u16::from(SIZE_STEP))
            } else {
                None
            };
        Link {
            sent: saturating_u8(sent.count_ones()),
            lost: saturating_u8((sent & !self.answered).count_ones()),
            lost_at_end: saturating_u8(unanswered_at_end(sent, self.answered)),
            fastest_ms: millis(fastest),
            slowest_ms: millis(slowest),
            size_limit,
            is_heard: self.heard_at.is_some_and(|at| at >= heard_since),
            received: saturating_u8(self.received.count_ones()),
            missed: saturating_u8(gaps(self.received)),
            elsewhere: self.elsewhere,
            tcp: self.tcp,
            tcp_failures: if outage == 0 { self.tcp_failures } else { 0 },
            ..Link::default()
        }
    }
}

fn bit(number: u8) -> u64 {
    1_u64.checked_shl(number.into()).unwrap_or(0)
}

/// Returns the bits of the rounds that began at least `age` ago.
fn older_than(age: Duration, now: Time, rounds: &[Time]) -> u64 {
    let count = rounds.partition_point(|&at| now.since(at) >= age);
    bit(saturating_u8(count)).wrapping_sub(1)
}

/// Returns the number of clear bits between the lowest and the highest set bit.
const fn gaps(bits: u64) -> u32 {
    bits.count_zeros()
        .saturating_sub(bits.leading_zeros() + bits.trailing_zeros())
}

/// Returns the number of pings that were sent after the last answered ping.
fn unanswered_at_end(sent: u64, answered: u64) -> u32 {
    sent.checked_shr(answered.bit_width())
        .map_or(0, u64::count_ones)
}

pub(super) fn saturating_u8(count: impl TryInto<u8>) -> u8 {
    count.try_into().unwrap_or(u8::MAX)
}
