//! A hold delays the delivery of newer user events while older ones are being fetched.
//!
//! A member that was away hears of the newest events first. If it delivered those at once, its
//! handlers would see the repaired, older events last, and could end on a stale state.
//!
//! A hold waits for two things:
//! - its *gap*, a range of Lamport times whose holes must be filled, and
//! - its *source*, a member from which this node must complete a fetch. Events of different senders
//!   can share a Lamport time, so a log without holes can still lack some.
//!
//! Only events below the *limit* are delivered. The limit is the first hole in the gap or the
//! progress of the fetch from the source, whichever is lower. The hold ends when neither a hole nor
//! a source is left. That may never happen, because it is possible that no member has the missing
//! events. So the hold also has a [`timeout`], which restarts whenever the limit reaches a new
//! maximum.

use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::SwimConfig;
use crate::base::lamport::LamportTime;
use crate::base::time::Time;
use crate::base::types::Name;
use crate::serf::events::fetch::Progress;
use crate::serf::events::log::EventLog;

/// The timeout while no fetch is running, in probe intervals.
const TIMEOUT_INTERVALS: u32 = 3;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Hold {
    gap: Range<LamportTime>,
    source: Option<Progress>,
    highest_limit: LamportTime,
    /// The time from which the timeout counts.
    progress_at: Time,
}

impl Hold {
    pub(super) const fn new(now: Time, gap: Range<LamportTime>) -> Self {
        Self {
            gap,
            source: None,
            highest_limit: LamportTime(0),
            progress_at: now,
        }
    }

    pub(super) fn extend_gap(&mut self, end: LamportTime) {
        self.gap.end = self.gap.end.max(end);
    }

    pub(super) fn source(&self) -> Option<&Name> {
        self.source.as_ref().map(|source| &source.member)
    }

    /// Makes `member` the source, unless the hold already has one.
    pub(super) fn offer_source(&mut self, member: &Name, fetched_until: LamportTime) {
        if self.source.is_none() {
            self.source = Some(Progress {
                member: member.clone(),
                fetched_until,
            });
        }
    }

    pub(super) fn on_fetch_progress(&mut self, member: &Name, fetched_until: LamportTime) {
        if let Some(source) = &mut self.source
            && source.member == *member
        {
            source.fetched_until = fetched_until;
        }
    }

    /// Stops waiting for `member`, whether its fetch has completed or failed.
    pub(super) fn on_fetch_end(&mut self, member: &Name) {
        if self.source() == Some(member) {
            self.source = None;
        }
    }

    pub(super) const fn restart_timeout(&mut self, now: Time) {
        self.progress_at = now;
    }

    /// Returns the current limit, or `None` if the hold is over.
    pub(super) fn advance(
        &mut self,
        now: Time,
        log: &EventLog,
        timeout: Duration,
    ) -> Option<LamportTime> {
        let first_hole = log.holes(self.gap.clone()).next().map(|hole| hole.start);
        // The filled part of the gap need not be searched again.
        self.gap.start = first_hole.unwrap_or(self.gap.end);
        let fetched_until = self.source.as_ref().map(|source| source.fetched_until);
        let limit = [first_hole, fetched_until].into_iter().flatten().min()?;
        // A new source can lower the limit, after which it rises through the same Lamport times
        // again. That does not count as progress, so restart the timeout only at a new maximum.
        if limit > self.highest_limit {
            self.highest_limit = limit;
            self.restart_timeout(now);
        }
        if now >= self.progress_at + timeout {
            return None;
        }
        Some(limit)
    }
}

/// Returns how long a hold lasts without progress.
pub(super) const fn timeout(config: &SwimConfig, running_fetches: usize) -> Duration {
    let timeout = config.probe_interval.saturating_mul(TIMEOUT_INTERVALS);
    if running_fetches == 0 {
        return timeout;
    }
    // Wait longer while a fetch is running. The fetch raises the limit only when a whole page has
    // arrived, which can take a long time on a slow link.
    timeout.saturating_add(config.stream_timeout)
}
