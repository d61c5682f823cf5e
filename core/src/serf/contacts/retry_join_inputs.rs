//! Passes timers, acks and the results of dials to retry-join, and answers questions about it. A
//! node without retry-join has no seeds and no attempt.

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::net::SocketAddr;

use crate::api::command::ExchangeError;
use crate::api::io::StreamId;
use crate::base::types::{Addr, GossipAddr};
use crate::serf::contacts::Contacts;
use crate::serf::contacts::attempt::{Answerer, Attempt, Parts};
use crate::serf::contacts::retry_join::{Next, RetryJoiner};
use crate::serf::contacts::seeds::{NO_SEEDS, Seeds};
use crate::state::ctx::Ctx;
use crate::state::members::Table;
use crate::state::timer::Timer;
use crate::state::timers::Timers;
use crate::swim::Swim;

impl Contacts {
    /// Handles the timer of retry-join. `is_first` is set before this node's first contact with its
    /// cluster.
    pub(in crate::serf) fn on_retry_join(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        is_first: bool,
    ) {
        let contact = self.contact();
        let Some(joiner) = &mut self.retry_join else {
            return;
        };
        match joiner.on_timer(ctx, &mut self.lookups, contact, is_first) {
            Next::Wait => (),
            Next::SearchAgain => {
                self.drive_attempt(ctx, swim, Attempt::search_again);
                self.arm_seed_check(ctx);
            }
            Next::StartAttempt => self.drive_attempt(ctx, swim, Attempt::on_start),
        }
    }

    /// Passes an event to the running attempt, if there is one, and lets it go on.
    pub(super) fn drive_attempt(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        event: impl FnOnce(&mut Attempt, &mut Ctx<'_>, &mut Parts<'_>),
    ) {
        let contact = self.contact();
        let Some(joiner) = &mut self.retry_join else {
            return;
        };
        // Start reconnecting if the attempt has found seed addresses that no live member has.
        if joiner.drive(ctx, swim, &mut self.lookups, contact, event) {
            self.arm_reconnect(ctx);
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
        let is_outdated = self
            .attempt()
            .is_some_and(|attempt| attempt.is_dial_outdated(ctx, self.seeds()));
        if is_outdated {
            swim.streams().abort(ctx, id);
            self.drive_attempt(ctx, swim, |attempt, _, _| attempt.take_back_dial());
        }
        !is_outdated
    }

    /// Handles the peer's state in an attempt's push/pull. The end of the exchange follows.
    pub(in crate::serf) fn on_seed_state(&mut self, to: Addr, answerer: Answerer) {
        if let Some(attempt) = self.attempt_mut() {
            attempt.set_answerer(to, answerer);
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

    /// Handles a member at `addr` that has failed or left.
    pub(in crate::serf) fn on_gone(&self, ctx: &mut Ctx<'_>, addr: GossipAddr) {
        let addr = Addr(addr.socket_addr());
        // Check the seeds only if the member was a seed or this node is now alone. The check scans
        // all live members, which is too costly to repeat when thousands fail at once.
        if self.seeds().contains(addr) || !ctx.table.has_live_others() {
            self.arm_seed_check(ctx);
        }
    }

    /// Restarts reconnects and retry-join when this node rejoins after a leave.
    pub(in crate::serf) fn resume(&self, ctx: &mut Ctx<'_>) {
        self.arm_reconnect(ctx);
        if let Some(joiner) = &self.retry_join {
            joiner.resume(ctx, self.contact());
        }
    }

    pub(super) fn arm_seed_check(&self, ctx: &mut Ctx<'_>) {
        if let Some(joiner) = &self.retry_join {
            joiner.arm_seed_check(ctx, self.contact());
        }
    }

    pub(super) fn seeds(&self) -> &Seeds {
        self.retry_join
            .as_ref()
            .map_or(&NO_SEEDS, |joiner| &joiner.seeds)
    }

    pub(super) fn attempt(&self) -> Option<&Attempt> {
        self.retry_join.as_ref()?.attempt.as_ref()
    }

    pub(super) fn attempt_mut(&mut self) -> Option<&mut Attempt> {
        self.retry_join.as_mut()?.attempt.as_mut()
    }

    /// Returns the running attempt, unless only its late dials are left.
    pub(super) fn incomplete_attempt(&self) -> Option<&Attempt> {
        self.retry_join.as_ref()?.incomplete_attempt()
    }

    /// Returns `true` once a retry-join has succeeded.
    pub(in crate::serf) fn has_joined(&self) -> bool {
        self.retry_join
            .as_ref()
            .is_some_and(RetryJoiner::has_joined)
    }

    /// Returns the retry-join targets if an attempt has failed and none of them has ever resolved.
    pub(crate) fn unresolved_targets(&self) -> Vec<String> {
        self.retry_join
            .as_ref()
            .map_or_else(Vec::new, RetryJoiner::unresolved_targets)
    }

    /// Returns the retry-join targets whose first lookup has not ended.
    pub(crate) fn awaited_targets(&self) -> Vec<String> {
        let seeds = self.seeds().all.iter();
        let awaited = seeds.filter(|seed| seed.awaits_first_answer());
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
        !self.has_joined() && !knows_members
    }

    /// Returns `true` if a join is under way or a retry is scheduled.
    pub(super) fn is_join_pending(&self, timers: &Timers) -> bool {
        self.attempt().is_some() || !self.commands.is_empty() || timers.is_armed(Timer::RetryJoin)
    }
}
