//! The pace of an exam: how many bytes of tests a round may send to distant targets.
//!
//! All members start their exams at once, and many of their links may cross one narrow uplink. At full
//! speed the tests would fill its queue. That delays the probes until members are suspected, and the exam
//! then reports the loss that it has caused itself.
//!
//! So the *rate* per target starts below one small ping per round, and follows the round trips of those
//! pings. It grows while they stay near the first ones of their link, and is halved when most do not. A test
//! that exceeds the rest of a round's budget is sent with a corresponding probability. If the members saved
//! up for it instead, they would all send it in the same round.
//!
//! Invariants:
//! - Tests of targets on the local network are not limited.
//! - The rate grows only on acks of pings that were sent at that rate. On a long link, it would
//!   otherwise keep growing while the first signs of a queue are on their way.
//! - For the same reason, only acks of pings since the last halving can halve it again.
//! - Lost pings do not lower the rate, because they may be the fault that the exam is looking for.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::rng::{Purpose, Rng};

/// The bytes on the wire of a small ping, or one from a new port.
pub(super) const PING_BYTES: usize = 128;
/// The bytes that one side sends for a TCP connection, besides its message.
pub(super) const STREAM_BYTES: usize = 400;

/// Bytes per target and round.
const RATE_MIN: usize = PING_BYTES / 8;
const RATE_INITIAL: usize = PING_BYTES / 2;
/// A round trip that exceeds the first ones of its link by this time shows a queue.
const QUEUE_DELAY: Duration = Duration::from_millis(75);
/// The rate also grows after this many rounds without any ack, so that silent targets get their pings.
const SILENT_ROUNDS: u8 = 4;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Pace {
    rate: usize,
    /// What this round may still send.
    left: usize,
    /// Set if a test had to wait in this round.
    has_deferred: bool,
    /// The first round with the current rate.
    since: u8,
    /// The first round after the last halving.
    halved_in: u8,
    /// The acks that have arrived in this round, of pings since the last halving.
    prompt: u32,
    delayed: u32,
    /// Set if a ping that was sent at the current rate had a prompt ack.
    is_confirmed: bool,
    /// The rounds since the last ack of any distant target.
    silent_rounds: u8,
}

impl Pace {
    pub(super) const NEW: Self = Self {
        rate: RATE_INITIAL,
        left: 0,
        has_deferred: false,
        since: 0,
        halved_in: 0,
        prompt: 0,
        delayed: 0,
        is_confirmed: false,
        silent_rounds: 0,
    };

    /// Records the ack of a distant target. `excess` is its round trip minus that of the idle link.
    pub(super) fn on_ack(&mut self, round: u8, excess: Duration) {
        self.silent_rounds = 0;
        if round < self.halved_in {
            return;
        }
        if excess < QUEUE_DELAY {
            self.prompt += 1;
            self.is_confirmed |= round >= self.since;
        } else {
            self.delayed += 1;
        }
    }

    /// Adapts the rate, and renews the budget for a number of distant `targets`, each of which has its
    /// turn once in `stride` rounds.
    pub(super) fn begin_round(&mut self, round: u8, targets: usize, stride: usize) {
        let is_clear = self.is_confirmed || self.silent_rounds >= SILENT_ROUNDS;
        if self.delayed > self.prompt {
            self.halved_in = round;
            self.set_rate(round, self.rate / 2);
        } else if is_clear && self.has_deferred {
            self.set_rate(round, self.rate.saturating_add(self.rate / 4));
        }
        (self.prompt, self.delayed, self.has_deferred) = (0, 0, false);
        self.silent_rounds += 1;
        self.left = self.rate.saturating_mul(targets) / stride.max(1);
    }

    fn set_rate(&mut self, round: u8, rate: usize) {
        self.rate = rate.max(RATE_MIN);
        (self.since, self.is_confirmed) = (round, false);
    }

    /// Drops the rest of this round's budget.
    pub(super) const fn end_round(&mut self) {
        self.left = 0;
    }

    /// Takes `bytes` from the budget of this round. Returns `false` if the test has to wait.
    pub(super) fn take(&mut self, rng: &mut Rng, bytes: usize) -> bool {
        let left = self.left;
        self.left = left.saturating_sub(bytes);
        let is_sent = left >= bytes || (left > 0 && rng.index(Purpose::QueryId, bytes) < left);
        self.has_deferred |= !is_sent;
        is_sent
    }

    /// Returns `true` if a test had to wait in this round.
    pub(super) const fn has_deferred(&self) -> bool {
        self.has_deferred
    }
}
