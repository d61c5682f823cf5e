//! The evidence about one suspect, and the times that follow from it (protocol.md 1.6).
//!
//! A [`Suspicion`] sends nothing. `verdict.rs` states the rules, and acts on the results.
//!
//! ```text
//! started                                              final ping     end
//!    |---- interval ----|---- interval ----|-- ... --------|- timeout -|
//!                     ping               ping
//!               (only if this node's own probe failed)
//! ```
//!
//! The *deadline* is Lifeguard's suspicion timeout: `max` after the start, shrinking to `min` as
//! further accusers confirm the suspicion. The *end* is the deadline, or the arrival of another
//! member's `dead` message (a *verdict*). The suspicion is *over* once the end has come and a ping
//! has recently timed out.
//!
//! # Invariants
//!
//! - Each accuser counts once, and the accuser that started the suspicion is not a confirmation.
//!   [`Suspicion::record_answer`] describes the one exception.
//! - A ping is evidence only after its timeout, and then only for [`PingTiming::miss_lifetime`].
//! - An answer restarts the timeout, and discards the confirmations, missed pings, refusals and
//!   verdict. It does not end the suspicion: that takes a refutation.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::SwimConfig;
use crate::base::scale::suspicion_timeout;
use crate::base::time::{Time, nanos};
use crate::base::types::{Name, SeqNo};

/// Timing of the pings to a suspect.
#[derive(Clone, Copy, Debug)]
pub(super) struct PingTiming {
    /// How long the suspect has to answer a ping.
    timeout: Duration,
    /// How long a missed ping counts as evidence. Later, the suspect may have recovered.
    miss_lifetime: Duration,
    /// Time between two pings if this node's own probe has failed.
    interval: Duration,
}

impl PingTiming {
    pub(super) const fn new(swim: &SwimConfig) -> Self {
        Self {
            timeout: swim.probe_timeout,
            miss_lifetime: swim.probe_interval.saturating_mul(2),
            interval: swim.probe_interval,
        }
    }

    /// Returns `true` if a probe that began at `sent_at` is recent enough to count as evidence.
    pub(super) fn is_recent(self, now: Time, sent_at: Time) -> bool {
        now.since(sent_at) <= self.miss_lifetime
    }
}

/// The pings whose timeout shows that a suspect does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequiredMiss {
    AnyPing,
    /// Only a ping through many relays (`relays.rs`).
    Search,
}

/// The running suspicion of one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspicion {
    /// When the timeout began, or was last restarted.
    started: Time,
    /// The shortest and the longest duration, in nanoseconds.
    min: u64,
    max: u64,
    /// Confirmations that shorten the suspicion to `min`. With 0 it lasts `min` from the start.
    needed: u8,
    confirmations: u8,
    /// The accusers so far, in order, to recognize duplicates. Emptied to save memory once enough
    /// members have confirmed.
    accusers: Vec<Name>,
    /// The latest ping, until the suspect answers.
    last_ping: Option<SentPing>,
    /// Send time of the latest ping before `last_ping` that timed out.
    missed_ping_at: Option<Time>,
    /// Whether this node is an accuser, because its own probe has failed. Once the suspicion has
    /// enough confirmations, a failed probe no longer sets this flag.
    own_probe_failed: bool,
    /// When the suspect last answered a ping.
    answered_at: Option<Time>,
    /// When another member's verdict arrived.
    verdict_at: Option<Time>,
    /// This node's latest refused probe. Boxed because few suspicions have one.
    refusal: Option<Box<Refusal>>,
    /// Number of pings since the suspicion began or the suspect last answered.
    pings_sent: u8,
    /// Whether the suspect was already missing direct pings before it was suspected, so that only
    /// relays or streams reached it.
    was_silent_before: bool,
    /// Whether another member has reported a refusal.
    refused_other: bool,
}

const _: () = assert!(
    size_of::<Suspicion>() <= 136,
    "a simulation of a large outage has 10^7 of them"
);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct SentPing {
    seq: SeqNo,
    sent_at: Time,
    is_search: bool,
}

/// A failed probe whose TCP connection the suspect's host refused.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Refusal {
    /// Sequence number of the probe, to match acks and nacks that arrive after its end.
    seq: SeqNo,
    /// When to probe the suspect again out of turn. `None` once that probe has started.
    reprobe_at: Option<Time>,
    /// Whether a relay's nack arrived after its probe had ended. The flag carries over from one
    /// refused probe to the next.
    is_corroborated: bool,
}

impl Suspicion {
    /// Starts a suspicion whose timeout shrinks from `max` to `min` over `needed` confirmations.
    pub(super) fn new(now: Time, accuser: Name, needed: u8, min: Duration, max: Duration) -> Self {
        let mut suspicion = Self {
            min: nanos(min),
            max: nanos(max),
            needed,
            ..Self::default()
        };
        suspicion.renew(now, &accuser);
        suspicion
    }

    pub(super) const fn record_earlier_silence(&mut self) {
        self.was_silent_before = true;
    }

    pub(super) const fn was_silent_before(&self) -> bool {
        self.was_silent_before
    }

    /// Records that the suspect's host has refused a probe by another member.
    pub(super) const fn hear_of_refusal(&mut self) {
        self.refused_other = true;
    }

    pub(super) const fn has_refused_other(&self) -> bool {
        self.refused_other
    }

    /// Returns `true` if the suspect's host has refused a probe by any member.
    pub(super) const fn was_refused(&self) -> bool {
        self.refused_other || self.refusal.is_some()
    }

    pub(super) const fn record_own_failed_probe(&mut self) {
        self.own_probe_failed = true;
    }

    pub(super) const fn own_probe_failed(&self) -> bool {
        self.own_probe_failed
    }

    /// Counts a confirmation. Returns `false` if the accuser is not new or enough members have
    /// confirmed.
    pub(super) fn confirm(&mut self, accuser: &Name) -> bool {
        if self.is_confirmed() || self.accusers.contains(accuser) {
            return false;
        }
        self.confirmations = self.confirmations.saturating_add(1);
        if self.is_confirmed() {
            self.accusers = Vec::new();
        } else {
            self.accusers.reserve_exact(1);
            self.accusers.push(accuser.clone());
        }
        true
    }

    /// Returns `true` if enough members have confirmed, so that another accuser changes nothing.
    pub(super) const fn is_confirmed(&self) -> bool {
        self.confirmations >= self.needed
    }

    pub(super) const fn confirmations(&self) -> u8 {
        self.confirmations
    }

    /// Returns when the suspicion timeout expires, given the confirmations so far.
    pub(super) fn deadline(&self) -> Time {
        let min = Duration::from_nanos(self.min);
        let max = Duration::from_nanos(self.max);
        self.started + suspicion_timeout(self.confirmations(), self.needed, min, max)
    }

    /// Returns when the next ping is due or, after the final ping, when the suspicion is over. A
    /// time in the past means at once.
    pub(super) fn next_step(&self, timing: PingTiming) -> Time {
        let end = self.end();
        let last_sent = self.last_ping.map(|ping| ping.sent_at);
        // If this node's own probe failed, ping once per interval, because the suspect's network
        // may work only for moments at a time. Any ping that gets through lets the suspect refute.
        let periodic = last_sent.unwrap_or(self.started) + timing.interval;
        if self.own_probe_failed && !self.is_final_ping(periodic, timing) {
            return periodic;
        }
        // The final ping gets its full timeout, even if a confirmation or a verdict has brought the
        // end forward.
        if let Some(sent_at) = last_sent
            && self.is_final_ping(sent_at, timing)
        {
            return end.max(sent_at + timing.timeout);
        }
        // The final ping is sent one timeout before the end, so that it does not delay detection.
        self.started + end.since(self.started).saturating_sub(timing.timeout)
    }

    /// Returns `true` if a ping at `sent_at` is the final one. That is the case if less than two
    /// ping timeouts remain until the end: one for this ping, and one for a further ping.
    pub(super) fn is_final_ping(&self, sent_at: Time, timing: PingTiming) -> bool {
        self.end() < sent_at + timing.timeout * 2
    }

    /// Returns when the suspicion ends if the suspect does not answer.
    fn end(&self) -> Time {
        self.verdict_at.unwrap_or_else(|| self.deadline())
    }

    /// Returns `true` if the suspicion has reached its end and the suspect has missed a recent
    /// ping.
    pub(super) fn is_over(&self, now: Time, timing: PingTiming, required: RequiredMiss) -> bool {
        self.end() <= now && self.has_recent_miss(now, timing, required)
    }

    /// Returns `true` if a ping has timed out, at most [`PingTiming::miss_lifetime`] ago.
    pub(super) fn has_recent_miss(
        &self,
        now: Time,
        timing: PingTiming,
        required: RequiredMiss,
    ) -> bool {
        let is_recent_miss = |sent_at: Time| {
            let timed_out = sent_at + timing.timeout;
            timed_out <= now && now <= timed_out + timing.miss_lifetime
        };
        let last_miss = self.last_ping.filter(|ping| is_recent_miss(ping.sent_at));
        match required {
            // An earlier miss still counts while the latest ping is in flight.
            RequiredMiss::AnyPing => {
                last_miss.is_some() || self.missed_ping_at.is_some_and(is_recent_miss)
            }
            RequiredMiss::Search => last_miss.is_some_and(|ping| ping.is_search),
        }
    }

    /// Records a ping to the suspect. Returns the unanswered ping that it replaces, if any.
    pub(super) fn record_ping(
        &mut self,
        seq: SeqNo,
        now: Time,
        timing: PingTiming,
        is_search: bool,
    ) -> Option<SeqNo> {
        self.pings_sent = self.pings_sent.saturating_add(1);
        let previous = self.last_ping.replace(SentPing {
            seq,
            sent_at: now,
            is_search,
        })?;
        // A ping that is replaced before its timeout has not been missed.
        if previous.sent_at + timing.timeout <= now {
            self.missed_ping_at = Some(previous.sent_at);
        }
        Some(previous.seq)
    }

    pub(super) const fn pings_sent(&self) -> u8 {
        self.pings_sent
    }

    /// Returns `true` if a ping before the latest one has timed out, with no answer since.
    pub(super) const fn has_missed_ping(&self) -> bool {
        self.missed_ping_at.is_some()
    }

    /// Returns `true` if the suspect has answered a ping at any time during this suspicion.
    pub(super) const fn has_answered(&self) -> bool {
        self.answered_at.is_some()
    }

    /// Restarts the timeout and discards the evidence, because the suspect has answered a ping.
    ///
    /// Members that had confirmed may confirm again. The first accuser normally may not, because
    /// its name stays in `accusers`. But that list is emptied when a suspicion is fully confirmed.
    /// If that has happened, the first accuser can now count as a confirmation too.
    pub(super) fn record_answer(&mut self, now: Time) {
        self.started = now;
        self.answered_at = Some(now);
        self.last_ping = None;
        self.missed_ping_at = None;
        self.refusal = None;
        self.refused_other = false;
        self.pings_sent = 0;
        self.verdict_at = None;
        self.confirmations = 0;
        self.accusers.truncate(1);
    }

    /// Restarts the timeout with `accuser` as the first accuser. The confirmations and the verdict
    /// are discarded, because they were about an older incarnation. Pings and refusals are kept.
    pub(super) fn renew(&mut self, now: Time, accuser: &Name) {
        self.started = now;
        self.verdict_at = None;
        self.confirmations = 0;
        self.accusers = if self.needed > 0 {
            [accuser.clone()].into()
        } else {
            Vec::new()
        };
    }

    /// Records that another member has declared the suspect dead, which moves the end to `now`.
    pub(super) fn record_verdict(&mut self, now: Time, timing: PingTiming) {
        // Verdicts are ignored for two ping timeouts after an answer, because gossip may still
        // deliver copies of the verdict that the answer has disproved.
        let has_just_answered = self
            .answered_at
            .is_some_and(|answered_at| now < answered_at + timing.timeout + timing.timeout);
        // Record only the first verdict, so that further copies do not postpone the end.
        if !has_just_answered && self.verdict_at.is_none() {
            self.verdict_at = Some(now);
        }
    }

    /// Returns `true` if a verdict was recorded since the timeout began or was last restarted.
    pub(super) const fn has_verdict(&self) -> bool {
        self.verdict_at.is_some()
    }

    /// Returns when the timeout began, or was last restarted.
    pub(super) const fn started(&self) -> Time {
        self.started
    }

    /// Records that the suspect's host refused the probe `seq`, and schedules a probe out of turn.
    /// Returns the refused probe that `seq` replaces, if any.
    pub(super) fn record_refusal(
        &mut self,
        seq: SeqNo,
        now: Time,
        grace: Duration,
    ) -> Option<SeqNo> {
        // A refusal can prove the failure only after the grace period, so probe again when that
        // period ends. If it has already ended, wait for another grace period from now.
        let grace_end = self.started + grace;
        let reprobe_at = if grace_end > now {
            grace_end
        } else {
            now + grace
        };
        let refusal = Refusal {
            seq,
            reprobe_at: Some(reprobe_at),
            is_corroborated: self.has_late_nack(),
        };
        let previous = self.refusal.replace(Box::new(refusal))?;
        Some(previous.seq)
    }

    /// Records a nack that arrived after the end of the refused probe.
    pub(super) const fn corroborate(&mut self) {
        if let Some(refusal) = self.refusal.as_mut() {
            refusal.is_corroborated = true;
        }
    }

    fn has_late_nack(&self) -> bool {
        self.refusal
            .as_ref()
            .is_some_and(|refusal| refusal.is_corroborated)
    }

    /// Returns `true` if another member has failed to reach the suspect too. Any of these shows it:
    ///
    /// - A relay has sent a late nack.
    /// - There is a second accuser.
    /// - The first accuser is stored, and is not `me`. Only a suspicion that needs confirmations
    ///   stores its accusers.
    pub(super) fn is_corroborated(&self, me: &Name) -> bool {
        self.has_late_nack()
            || self.confirmations > 0
            || self.accusers.first().is_some_and(|first| first != me)
    }

    /// Returns `true` if a probe by this node was refused, and the suspect has not answered since.
    pub(super) const fn has_own_refusal(&self) -> bool {
        self.refusal.is_some()
    }

    /// Returns when to probe the suspect again out of turn, or `None` if no such probe is
    /// scheduled.
    pub(super) fn reprobe_at(&self) -> Option<Time> {
        self.refusal.as_ref().and_then(|refusal| refusal.reprobe_at)
    }

    /// Records that the out-of-turn probe has started.
    pub(super) const fn clear_reprobe(&mut self) {
        if let Some(refusal) = self.refusal.as_mut() {
            refusal.reprobe_at = None;
        }
    }

    /// Returns the sequence numbers of the pings whose acks restart this suspicion.
    pub(super) fn pings(&self) -> impl Iterator<Item = SeqNo> {
        self.last_ping
            .map(|ping| ping.seq)
            .into_iter()
            .chain(self.refusal.as_ref().map(|refusal| refusal.seq))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN: Duration = Duration::from_secs(2);
    const MAX: Duration = Duration::from_secs(30);

    #[test]
    fn only_new_accusers_shorten_the_timeout() {
        let mut suspicion = Suspicion::new(Time::ZERO, "first".into(), 3, MIN, MAX);
        assert_eq!(suspicion.deadline(), Time::ZERO + MAX);
        assert!(
            !suspicion.confirm(&"first".into()),
            "the first accuser must not confirm itself"
        );
        assert!(suspicion.confirm(&"b".into()));
        assert!(
            !suspicion.confirm(&"b".into()),
            "an accuser counts only once"
        );
        assert_eq!(suspicion.deadline(), Time::ZERO + Duration::from_secs(16));
        assert!(suspicion.confirm(&"c".into()) && suspicion.confirm(&"d".into()));
        assert_eq!(suspicion.deadline(), Time::ZERO + MIN);
        assert!(!suspicion.confirm(&"e".into()), "enough have confirmed");
    }

    #[test]
    fn timeout_is_minimal_if_no_confirmations_are_needed() {
        let mut suspicion = Suspicion::new(Time::ZERO, "first".into(), 0, MIN, MAX);
        assert_eq!(suspicion.deadline(), Time::ZERO + MIN);
        assert!(!suspicion.confirm(&"b".into()));
    }
}
