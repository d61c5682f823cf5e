//! Retry-join (cli.md 3.7): keeps this node connected to its configured targets, the *seeds*.
//! This file decides when an attempt runs, and `attempt.rs` what it does.
//!
//! | State | When the timer fires | Delay |
//! |---|---|---|
//! | No attempt has succeeded | join the seeds | `interval` |
//! | Joined, no seed is live | join the seeds | `interval` plus jitter |
//! | Joined, a seed is live | only resolve host names, if any | grows with the cluster |
//!
//! The retry limit applies only in the first state, where exceeding it shuts the agent down. No
//! attempt starts after this node has begun to leave.
//!
//! Serf has only the first state. The other two let the halves of a cluster merge after they have
//! forgotten each other, even if DNS has changed meanwhile (U-46).

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use crate::api::command::{ExchangeError, JoinError};
use crate::api::config::RetryJoin;
use crate::api::event::{Event, ShutdownReason};
use crate::api::io::StreamId;
use crate::api::log::Log;
use crate::api::why::Cause;
use crate::base::rng::{Purpose, Rng};
use crate::base::time::nanos;
use crate::base::types::{Addr, GossipAddr};
use crate::serf::contacts::Contacts;
use crate::serf::contacts::attempt::{Answerer, Attempt, Parts};
use crate::serf::contacts::join_kind::Queued;
use crate::state::ctx::Ctx;
use crate::state::members::Table;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::Swim;

impl Contacts {
    /// Starts an attempt to reach the retry-join targets. If a seed is alive, it only resolves
    /// their names again. `is_first` is set before this node's first contact with its cluster.
    pub(in crate::serf) fn on_retry_join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        is_first: bool,
    ) {
        // An attempt arms the timer again when it has a result.
        if !ctx.is_member() || self.incomplete_attempt().is_some() {
            return;
        }
        let Some(retry) = &ctx.config.serf.retry_join else {
            return;
        };
        // After an upgrade the names have no addresses, so a full join is needed to find them.
        if self.has_joined && self.seeds.has_addrs() {
            if self.has_live_seed(ctx.table, ctx.config.advertise) {
                // Each answer arms the timer again.
                for seed in &self.seeds.all {
                    if let Some(lookup) = self.lookups.request(ctx, &seed.target) {
                        lookup.logs_error = true;
                    }
                }
                return;
            }
            // Late dials can take minutes, and a new attempt would lose track of them. Only a node
            // that has lost its whole cluster starts over, once each name has had its first answer.
            if let Some(attempt) = &self.attempt
                && (ctx.table.has_live_others() || attempt.awaits_answer())
            {
                self.drive_attempt(ctx, swim, Attempt::search_again);
                self.arm_seed_check(ctx);
                return;
            }
            ctx.log(Log::SeedsGone);
        }
        ctx.log(Log::RetryJoin(retry.replay));
        ctx.log(Log::Joining(retry.targets.clone(), retry.replay));
        let queued = if !is_first {
            Queued::AfterContact
        } else if self.has_joined || self.retries > 0 {
            Queued::BeforeContact
        } else {
            Queued::Initial
        };
        self.attempt = Some(Attempt::new(
            ctx.now,
            &self.seeds,
            queued,
            self.attempt.as_ref(),
        ));
        self.drive_attempt(ctx, swim, Attempt::on_start);
    }

    /// Passes an event to the running attempt, if there is one, and lets it go on.
    pub(super) fn drive_attempt(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        event: impl FnOnce(&mut Attempt, &mut Ctx<'_>, &mut Parts<'_>),
    ) {
        let Some(mut attempt) = self.attempt.take() else {
            return;
        };
        let was_completed = attempt.is_completed();
        let mut parts = Parts {
            swim,
            seeds: &mut self.seeds,
            lookups: &mut self.lookups,
        };
        event(&mut attempt, ctx, &mut parts);
        let goes_on = attempt.advance(ctx, &mut parts);
        let completes = attempt.is_completed() && !was_completed;
        self.has_joined |= completes;
        if goes_on {
            self.attempt = Some(attempt);
        } else {
            self.end_attempt(ctx, swim, attempt);
        }
        if completes && goes_on {
            self.arm_seed_check(ctx);
        }
        // Start reconnecting if the attempt has found seed addresses that no live member has.
        if completes || !goes_on {
            self.arm_reconnect(ctx);
        }
    }

    fn end_attempt(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, attempt: Attempt) {
        ctx.timers.disarm(Timer::JoinPings);
        swim.shared.pings.forget_join_targets();
        if attempt.is_completed() {
            for seed in &mut self.seeds.all {
                seed.waiting.clear();
            }
            // The interval counts from the end of the late dials, unless this node is alone.
            if ctx.table.has_live_others() {
                ctx.timers.disarm(Timer::RetryJoin);
            }
            self.arm_seed_check(ctx);
        } else {
            self.retry_later(ctx, attempt.tally.errors);
        }
    }

    /// Handles the ack of an address that an attempt has pinged.
    pub(in crate::serf) fn on_join_ack(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, addr: Addr) {
        self.drive_attempt(ctx, swim, |attempt, _, parts| {
            attempt.on_ack(parts.seeds, addr)
        });
    }

    pub(in crate::serf) fn on_join_timer(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        self.drive_attempt(ctx, swim, Attempt::on_timer);
    }

    /// Handles the connection of an attempt's dial. Returns `true` if the push/pull may begin, and
    /// otherwise closes the stream.
    pub(crate) fn on_seed_connected(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        id: StreamId,
    ) -> bool {
        let attempt = self.attempt.as_ref();
        let is_outdated = attempt.is_some_and(|attempt| attempt.is_dial_outdated(ctx, &self.seeds));
        if is_outdated {
            swim.streams().abort(ctx, id);
            self.drive_attempt(ctx, swim, |attempt, _, _| attempt.take_back_dial());
        }
        !is_outdated
    }

    /// Handles the peer's state in an attempt's push/pull. The end of the exchange follows.
    pub(in crate::serf) const fn on_seed_state(&mut self, answerer: Answerer) {
        if let Some(attempt) = &mut self.attempt {
            attempt.set_answerer(answerer);
        }
    }

    /// Handles the end of an attempt's push/pull with one address.
    pub(crate) fn on_seed_exchange(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        to: SocketAddr,
        result: Result<(), ExchangeError>,
    ) {
        self.drive_attempt(ctx, swim, |attempt, ctx, parts| {
            attempt.on_exchange(ctx, parts, Addr(to), result)
        });
    }

    /// Returns the running attempt, unless only its late dials are left.
    pub(super) fn incomplete_attempt(&self) -> Option<&Attempt> {
        self.attempt
            .as_ref()
            .filter(|attempt| !attempt.is_completed())
    }

    /// Schedules the next attempt to reach the retry-join targets. A retry limit of N allows N + 1
    /// attempts; 0 means no limit (cli.md 3.7).
    fn retry_later(&mut self, ctx: &mut Ctx<'_>, errors: Vec<JoinError>) {
        let Some(&RetryJoin { interval, max, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        // Warn only if this node has peers, because it would otherwise look healthy. A node that is
        // alone already has other health warnings.
        if let Some(error) = errors.iter().find(|error| self.suggests_split(error))
            && ctx.table.has_live_others()
        {
            let text = alloc::format!(
                "joins fail, so the cluster may be split. {error}. Check 'retry_join', the keys and the labels."
            );
            ctx.record_trouble(Cause::JoinFailing, &text, interval.saturating_mul(3));
        }
        if self.has_joined {
            let jitter = jitter(ctx.rng, interval);
            ctx.log(Log::RetryJoinFailed(errors, interval + jitter));
            ctx.arm_in(Timer::RetryJoin, interval + jitter);
            return;
        }
        self.retries = self.retries.saturating_add(1);
        // Do not shut down during a leave, because the others might then list this node as failed.
        if max > 0 && self.retries > max && ctx.is_member() {
            ctx.log(Log::RetryJoinExhausted);
            ctx.emit(Event::Shutdown(ShutdownReason::RetryJoinExhausted));
        } else {
            ctx.log(Log::RetryJoinFailed(errors, interval));
            ctx.arm_in(Timer::RetryJoin, interval);
        }
    }

    /// Returns `true` if `error` suggests that a seed is up but cannot be joined.
    fn suggests_split(&self, error: &JoinError) -> bool {
        match error {
            // An unreachable seed does not suggest a split, because it may be restarting or
            // retired.
            JoinError::Resolve { .. }
            | JoinError::Contact {
                reason: ExchangeError::Dial { .. },
                ..
            } => false,
            JoinError::Contact { reason, .. } => {
                let has_always_failed = !self.has_joined && self.retries > 0;
                reason.shows_other_key() || has_always_failed
            }
        }
    }

    /// Returns `true` if another live member has a seed's address, or if there is no other seed to
    /// look for.
    fn has_live_seed(&self, table: &Table, own: GossipAddr) -> bool {
        let seeds = &self.seeds;
        if self.seed_addrs(own).is_empty() {
            // For the first agent of a service, a host name resolves only to its own address. Keep
            // trying the name while this node is alone (U-47).
            return table.has_live_others() || !seeds.has_resolved_name();
        }
        table
            .live_others()
            .any(|member| seeds.contains(Addr(member.socket_addr())))
    }

    /// Schedules the next check of the seeds, once a retry-join has succeeded (U-46).
    pub(super) fn arm_seed_check(&self, ctx: &mut Ctx<'_>) {
        let Some(&RetryJoin { interval, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        if !self.has_joined || !ctx.is_member() {
            return;
        }
        let spread = if !self.has_live_seed(ctx.table, ctx.config.advertise) {
            interval
        } else if self.seeds.has_resolved_name() {
            // A host name may later resolve to members that this node does not know. With a mean
            // jitter of one `interval` per live member, the whole cluster resolves the name about
            // once per `interval`.
            interval
                .saturating_mul(u32::try_from(ctx.table.live().len()).unwrap_or(u32::MAX))
                .saturating_mul(2)
        } else {
            return;
        };
        // Keep a timer that is due soon enough, so that repeated calls do not postpone the check.
        let latest = ctx.now + interval.saturating_add(spread);
        if ctx
            .timers
            .deadline(Timer::RetryJoin)
            .is_none_or(|at| at > latest)
        {
            let jitter = jitter(ctx.rng, spread);
            ctx.arm_in(Timer::RetryJoin, interval.saturating_add(jitter));
        }
    }

    /// Handles a member at `addr` that has failed or left.
    pub(in crate::serf) fn on_gone(&self, ctx: &mut Ctx<'_>, addr: GossipAddr) {
        let addr = Addr(addr.socket_addr());
        // Check the seeds only if the member was a seed or this node is now alone. The check scans
        // all live members, which is too costly to repeat when thousands fail at once.
        if self.seeds.contains(addr) || !ctx.table.has_live_others() {
            self.arm_seed_check(ctx);
        }
    }

    /// Restarts reconnects and retry-join when this node rejoins after a leave.
    pub(in crate::serf) fn resume(&self, ctx: &mut Ctx<'_>) {
        self.arm_reconnect(ctx);
        let Some(&RetryJoin { interval, .. }) = ctx.config.serf.retry_join.as_ref() else {
            return;
        };
        if self.has_joined {
            self.arm_seed_check(ctx);
            return;
        }
        ctx.arm_if_idle(Timer::RetryJoin, ctx.now + interval);
    }

    /// Returns the retry-join targets if an attempt has failed and none of them has ever resolved.
    pub(crate) fn unresolved_targets(&self, retry_join: Option<&RetryJoin>) -> Vec<String> {
        match retry_join {
            Some(retry) if self.retries > 0 && !self.seeds.has_addrs() => {
                retry.targets.iter().map(ToString::to_string).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the retry-join targets whose first lookup has not ended.
    pub(crate) fn awaited_targets(&self) -> Vec<String> {
        let awaited = self
            .seeds
            .all
            .iter()
            .filter(|seed| seed.awaits_first_answer());
        awaited.map(|seed| seed.target.to_string()).collect()
    }

    /// Returns `true` if no retry-join has succeeded and this node knows no member to contact.
    ///
    /// A push/pull with a seed must then be a join instead of a reconnect, because only a join
    /// counts attempts and broadcasts the join intent.
    pub(super) fn awaits_first_join(&self, table: &Table) -> bool {
        let knows_members = table.has_live_others()
            || !table.failed().is_empty()
            || !self.former.is_empty()
            || !self.departures.is_empty();
        !self.has_joined && !knows_members
    }

    /// Returns `true` if a join is under way or a retry is scheduled.
    pub(super) fn is_join_pending(&self, timers: &Timers) -> bool {
        self.attempt.is_some() || !self.commands.is_empty() || timers.is_armed(Timer::RetryJoin)
    }
}

/// Returns a random duration from 0 to `interval`, so that nodes that lost a seed together do not
/// retry together.
pub(super) fn jitter(rng: &mut Rng, interval: Duration) -> Duration {
    Duration::from_nanos(rng.below_inclusive(Purpose::Retry, nanos(interval)))
}
