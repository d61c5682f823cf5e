//! The suspicion of a member. It expires unless the suspect answers, and sooner with each new
//! accuser (protocol.md 1.6).

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::scale::suspicion_timeout;
use crate::base::time::{Time, nanos};
use crate::base::types::{Name, SeqNo};

/// Timing of the direct pings to a suspect.
#[derive(Clone, Copy, Debug)]
pub(super) struct PingTiming {
    /// Timeout of a direct ping.
    pub(super) patience: Duration,
    /// Time for which a missed ping counts as evidence. After that the suspect may have recovered.
    pub(super) valid: Duration,
    /// Time between two direct pings if this node's own probe has failed.
    pub(super) interval: Duration,
}

/// The running suspicion of one member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Suspicion {
    started: Time,
    /// The shortest and the longest duration, in nanoseconds.
    min: u64,
    max: u64,
    /// Confirmations that shorten the suspicion to `min`. With 0 it lasts `min` from the start.
    needed: u8,
    /// Confirmations received so far.
    confirmations: u8,
    /// The accusers so far. The first one started the suspicion and does not count as a
    /// confirmation. Empty once enough members have confirmed.
    accusers: Vec<Name>,
    /// The last direct ping, until it is answered: its sequence number and when it was sent.
    last_ping: Option<(SeqNo, Time)>,
    /// When the last direct ping that timed out was sent.
    missed: Option<Time>,
    /// `true` if this node's own probe failed. The suspect is then pinged at each interval, because
    /// its network may fail only for moments at a time. A ping that arrives in between informs it
    /// of the suspicion.
    ours: bool,
    /// When the suspect last answered a direct ping.
    answered: Option<Time>,
    /// When another member declared the suspect dead. The next unanswered direct ping then ends the
    /// suspicion.
    condemned: Option<Time>,
    /// The last probe by this node that the suspect's host refused. Few suspicions have one.
    refusal: Option<Box<Refusal>>,
    /// Number of direct pings since the last answer.
    pings: u8,

    /// `true` if the suspect did not answer direct pings even before. Only streams or other members
    /// reached it.
    was_silent: bool,
    /// `true` if its host has refused another member since its last answer.
    refused_other: bool,
}

const _: () = assert!(
    size_of::<Suspicion>() <= 136,
    "a simulation of a large outage has 10^7 of them"
);

/// A refused probe, kept until the suspect is probed again.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Refusal {
    /// Sequence number of the probe, to match nacks that arrive after its end.
    seq: SeqNo,
    /// When to probe the suspect again out of turn. `None` once that probe has started.
    again: Option<Time>,
    /// `true` if a helper got no answer from the suspect either.
    seconded: bool,
}

impl Suspicion {
    /// Starts a suspicion by `accuser`. It lasts `max`. Each confirmation shortens it, down to
    /// `min` after `needed` of them.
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

    /// Records that the suspect did not answer direct pings even before.
    pub(super) const fn record_silence(&mut self) {
        self.was_silent = true;
    }

    /// Returns `true` if the suspect did not answer direct pings even before.
    pub(super) const fn was_silent(&self) -> bool {
        self.was_silent
    }

    /// Records that the suspect's host has refused a probe by another member.
    pub(super) const fn hear_of_refusal(&mut self) {
        self.refused_other = true;
    }

    /// Returns `true` if the suspect's host has refused a probe by any member.
    pub(super) const fn was_refused(&self) -> bool {
        self.refused_other || self.refusal.is_some()
    }

    /// Records that a probe by this node failed.
    pub(super) const fn make_ours(&mut self) {
        self.ours = true;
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

    /// Returns the number of confirmations so far.
    pub(super) const fn confirmations(&self) -> u8 {
        self.confirmations
    }

    /// Returns the expiry time: `started + max - (max - min) * ln(confirmations + 1) / ln(needed +
    /// 1)`. If `needed` is 0 it is `started + min`.
    pub(super) fn deadline(&self) -> Time {
        let [min, max] = [self.min, self.max].map(Duration::from_nanos);
        self.started + suspicion_timeout(self.confirmations(), self.needed, min, max)
    }

    /// Returns when to ping the suspect next, or when the suspicion ends if no further ping is due.
    /// The last ping is sent one ping timeout before the end, so that its answer is due when the
    /// suspicion ends.
    pub(super) fn next_step(&self, timing: PingTiming) -> Time {
        let deadline = self.end();
        let again = self.last_ping.map_or(self.started, |(_, sent)| sent) + timing.interval;
        if self.ours && again + timing.patience * 2 <= deadline {
            return again;
        }
        match self.last_ping {
            Some((_, sent)) if deadline < sent + timing.patience * 2 => {
                deadline.max(sent + timing.patience)
            }
            Some(_) | None => {
                self.started + deadline.since(self.started).saturating_sub(timing.patience)
            }
        }
    }

    /// Returns when the suspicion ends if the suspect does not answer.
    fn end(&self) -> Time {
        self.condemned.unwrap_or_else(|| self.deadline())
    }

    /// Returns `true` if the suspicion has expired and the suspect did not answer a recent direct
    /// ping.
    pub(super) fn is_over(&self, now: Time, timing: PingTiming) -> bool {
        self.end() <= now && self.is_silent(now, timing)
    }

    /// Returns `true` if the suspect did not answer a recent direct ping in time.
    pub(super) fn is_silent(&self, now: Time, timing: PingTiming) -> bool {
        let sent = self
            .last_ping
            .map(|(_, sent)| sent)
            .into_iter()
            .chain(self.missed);
        let mut ends = sent.map(|sent| sent + timing.patience);
        ends.any(|end| (end..=end + timing.valid).contains(&now))
    }

    /// Records a direct ping to the suspect. Returns the sequence number of the previous one if it
    /// was not answered.
    pub(super) fn record_ping(
        &mut self,
        seq: SeqNo,
        now: Time,
        timing: PingTiming,
    ) -> Option<SeqNo> {
        self.pings = self.pings.saturating_add(1);
        let (before, sent) = self.last_ping.replace((seq, now))?;
        if sent + timing.patience <= now {
            self.missed = Some(sent);
        }
        Some(before)
    }

    /// Returns `true` if another member should ping the suspect, too. That is the case for the last
    /// ping, and for fewer and fewer pings to a silent suspect: the 1st (if this node's own probe
    /// has failed), 2nd, 4th, 8th and so on.
    pub(super) fn seeks_helper(&self, now: Time, timing: PingTiming) -> bool {
        self.is_last(now, timing) || ((self.ours || self.pings > 1) && self.pings.is_power_of_two())
    }

    /// Returns `true` if a direct ping has timed out since the suspect's last answer.
    pub(super) const fn has_missed_ping(&self) -> bool {
        self.missed.is_some()
    }

    /// Returns `true` if only others accuse the suspect, and it was pinged once since.
    pub(super) const fn is_first_check(&self) -> bool {
        !self.ours && self.pings == 1
    }

    /// Returns `true` if no ping follows one that is sent now.
    pub(super) fn is_last(&self, now: Time, timing: PingTiming) -> bool {
        self.end() < now + timing.patience * 2
    }

    /// Restarts the suspicion because the suspect has answered. Returns `true` if it had answered
    /// before and is still suspected.
    pub(super) fn answer(&mut self, now: Time) -> bool {
        self.started = now;
        let again = self.answered.replace(now).is_some();
        self.last_ping = None;
        self.missed = None;
        self.refusal = None;
        self.refused_other = false;
        self.pings = 0;
        self.condemned = None;
        self.confirmations = 0;
        self.accusers.truncate(1);
        again
    }

    /// Restarts the suspicion by `accuser`, because the suspect has refuted the last one.
    pub(super) fn renew(&mut self, now: Time, accuser: &Name) {
        self.started = now;
        self.condemned = None;
        self.confirmations = 0;
        self.accusers = if self.needed > 0 {
            [accuser.clone()].into()
        } else {
            Vec::new()
        };
    }

    /// Records that another member declared the suspect dead. Returns `true` if a recent unanswered
    /// ping confirms that.
    pub(super) fn condemn(&mut self, now: Time, timing: PingTiming) -> bool {
        // Ignore verdicts for two ping timeouts after an answer, because copies of an old one may
        // still arrive.
        let has_answered = self
            .answered
            .is_some_and(|answered| now < answered + timing.patience + timing.patience);
        if !has_answered && self.condemned.is_none() {
            self.condemned = Some(now);
        }
        self.is_silent(now, timing)
    }

    /// Returns `true` if another member has declared the suspect dead since its last answer.
    pub(super) const fn is_condemned(&self) -> bool {
        self.condemned.is_some()
    }

    /// Returns when the suspicion started, or when the suspect last answered.
    pub(super) const fn started(&self) -> Time {
        self.started
    }

    /// Records that the suspect's host refused the probe `seq`, and schedules the next probe for
    /// `again`. Returns the sequence number of the previous refused probe.
    pub(super) fn refuse(&mut self, seq: SeqNo, again: Time) -> Option<SeqNo> {
        let seconded = self.refusal.as_ref().is_some_and(|before| before.seconded);
        self.refusal
            .replace(Box::new(Refusal {
                seq,
                again: Some(again),
                seconded,
            }))
            .map(|before| before.seq)
    }

    /// Records that a helper of the refused probe got no answer either.
    pub(super) const fn corroborate(&mut self) {
        if let Some(refusal) = self.refusal.as_mut() {
            refusal.seconded = true;
        }
    }

    /// Returns `true` if a member other than `me` got no answer from the suspect either.
    pub(super) fn is_corroborated(&self, me: &Name) -> bool {
        self.refusal
            .as_ref()
            .is_some_and(|refusal| refusal.seconded)
            || self.confirmations > 0
            || self.accusers.first().is_some_and(|first| first != me)
    }

    /// Returns `true` if the refused probe that has just ended is enough evidence. If the suspect
    /// has answered before, an earlier refusal is needed too, because a firewall may refuse one.
    pub(super) const fn is_refusal_enough(&self) -> bool {
        self.refusal.is_some() || self.answered.is_none()
    }

    /// Returns when to probe the suspect again out of turn, or `None` if no such probe is
    /// scheduled.
    pub(super) fn again(&self) -> Option<Time> {
        self.refusal.as_ref().and_then(|refusal| refusal.again)
    }

    /// Records that the out-of-turn probe has started.
    pub(super) const fn probed_again(&mut self) {
        if let Some(refusal) = self.refusal.as_mut() {
            refusal.again = None;
        }
    }

    /// Returns the sequence numbers of the pings whose acks restart this suspicion.
    pub(super) fn pings(&self) -> impl Iterator<Item = SeqNo> {
        self.last_ping
            .map(|(seq, _)| seq)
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
    fn only_new_accusers_shorten_it() {
        let mut suspicion = Suspicion::new(Time::ZERO, "first".into(), 3, MIN, MAX);
        assert_eq!(suspicion.deadline(), Time::ZERO + MAX);
        assert!(
            !suspicion.confirm(&"first".into()),
            "the first accuser must not confirm itself"
        );
        assert!(suspicion.confirm(&"b".into()));
        assert!(
            !suspicion.confirm(&"b".into()),
            "a second word of one accuser is no news"
        );
        assert_eq!(suspicion.deadline(), Time::ZERO + Duration::from_secs(16));
        assert!(suspicion.confirm(&"c".into()) && suspicion.confirm(&"d".into()));
        assert_eq!(suspicion.deadline(), Time::ZERO + MIN);
        assert!(!suspicion.confirm(&"e".into()), "enough have confirmed");
    }

    #[test]
    fn without_confirmations_it_is_short_from_the_start() {
        let mut suspicion = Suspicion::new(Time::ZERO, "first".into(), 0, MIN, MAX);
        assert_eq!(suspicion.deadline(), Time::ZERO + MIN);
        assert!(!suspicion.confirm(&"b".into()));
    }
}
