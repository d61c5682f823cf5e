//! Finds and fetches the user events that a member has missed.
//!
//! For a few rounds after a new event, and after a member was unreachable, a node sends a digest of
//! its events, a *summary*, to one random member per round. If their digests differ, each fetches
//! from the other (`fetch.rs`). A node that sees a hole in its own log fetches without asking. A
//! round takes a probe interval, or less if the load would replace the log sooner. Slow rounds
//! follow until push/pulls cover the whole log. Then an idle cluster sends nothing.
//!
//! A member that was away learns of the newest events first. Handling them at once would make the
//! repair end on older ones. So a *hold* keeps them waiting until the older ones are there, or
//! until fetches stop making progress.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Wire;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::serf::carrier::{Control, Summary};
use crate::serf::events::fetch::Page;
use crate::serf::events::log::{END, EventLog};
use crate::serf::transfers::{Job, Transfers};
use crate::state::ctx::Ctx;
use crate::state::members::Member;
use crate::state::timer::Timer;
use crate::swim::{ExchangeKind, Streams};

/// Rounds after each cause. They outlast a partition that is too short for a suspicion.
const ROUNDS: u8 = 8;
/// Rounds in which a hole causes a fetch. Nobody may have its event, and summaries go on anyway.
const HOLE_ROUNDS: usize = 4;
/// Probe intervals of each further round, while there are events or holes that no push/pull covers.
const SLOW_ROUND: u32 = 10;
/// Bytes of new events after which a round ends early.
const ROUND_BYTES: usize = limits::EVENTS_KEPT_BYTES_MAX / 8;
/// The pause between the fetches of a hold, and between those that summaries cause.
const FETCH_PAUSE: Duration = Duration::from_millis(200);
/// Probe intervals without progress after which a hold ends.
const HOLD_INTERVALS: u32 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CatchUp {
    rounds: u8,
    /// The event clock at the end of the last rounds, oldest first. Events that are newer than the
    /// last of these may still be on their way.
    clocks: [LamportTime; HOLE_ROUNDS + 1],
    /// The floor at the end of the last round, and how far it has risen in that round.
    floor: (LamportTime, u64),
    /// Bytes of the new events in this round.
    bytes: usize,
    /// When this node last got a new event.
    news_at: Option<Time>,
    /// The ends of the pauses after a fetch and after a push/pull.
    next_fetch: Time,
    next_exchange: Time,
    fetches: Vec<Fetch>,
    /// The members that have last sent a page, and the time below which their events are here.
    fetched: VecDeque<(Name, LamportTime)>,
    hold: Option<Hold>,
}

/// A fetch from one member, which takes one stream per page.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Fetch {
    member: Name,
    /// The start of the page that is being fetched.
    since: LamportTime,
    /// The start of the page after it.
    next: Option<LamportTime>,
    /// Set if a push/pull follows unless the member answers. Older agents do not.
    falls_back: bool,
    /// Set if it has brought new events in this round.
    has_news: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Hold {
    /// The times whose holes must be filled.
    gap: Range<LamportTime>,
    /// A member that may have more events from this time on. Events of several senders share
    /// Lamport times, so they can be missing without a hole.
    source: Option<(Name, LamportTime)>,
    /// The highest time up to which events could be delivered, and when it has last risen.
    reached: LamportTime,
    progress_at: Time,
}

impl CatchUp {
    /// Handles a new event. `bytes` is 0 if it was fetched.
    pub(super) fn on_news(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, bytes: usize) {
        self.news_at = Some(ctx.now);
        self.begin(ctx, log);
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes >= ROUND_BYTES && self.rounds > 0 {
            self.bytes = 0;
            ctx.arm(Timer::CatchUp, ctx.now);
        }
    }

    /// Handles a member that has returned after it had failed, or has only been suspected.
    pub(super) fn on_return(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, has_failed: bool) {
        let (_, longest) = ctx.config.swim.suspicion_times(ctx.members());
        let may_have_missed = |at| has_failed || ctx.now.since(at) <= longest.saturating_mul(2);
        if self.news_at.is_some_and(may_have_missed) {
            self.begin(ctx, log);
        }
    }

    /// Starts the rounds, or makes them last longer.
    pub(super) fn begin(&mut self, ctx: &mut Ctx<'_>, log: &EventLog) {
        if ctx.table.has_live_others()
            && is_enabled(ctx)
            && core::mem::replace(&mut self.rounds, ROUNDS) == 0
        {
            self.floor.0 = log.floor();
            self.end_round(log);
            ctx.arm_in(Timer::CatchUp, ctx.config.swim.probe_interval);
        }
    }

    fn end_round(&mut self, log: &EventLog) {
        self.clocks.rotate_left(1);
        self.clocks[HOLE_ROUNDS] = log.time();
        self.floor = (log.floor(), log.floor().0.saturating_sub(self.floor.0.0));
        self.bytes = 0;
    }

    /// Ends a round. `clock` is the time of the query clock. `transfers` is `None` while this node
    /// has not decided which past events it handles.
    pub(super) fn on_timer(
        &mut self,
        ctx: &mut Ctx<'_>,
        (log, clock): (&EventLog, LamportTime),
        transfers: Option<&mut Transfers>,
    ) {
        let [recent, .., settled] = self.clocks;
        let searched = match self.rounds {
            0 => LamportTime(0)..settled.window_start(),
            _ => recent..settled,
        };
        self.end_round(log);
        if !ctx.is_member() || !ctx.table.has_live_others() {
            self.rounds = 0;
            return;
        }
        self.rounds = self.rounds.saturating_sub(1);
        if let Some(slot) = draw(ctx, |_| true) {
            let summary = self.summary(log, log.floor()..settled, false);
            Control::Summary(summary).send(ctx, slot, clock);
        }
        // A member that does not answer must not keep the others from being asked.
        let mut is_advancing = false;
        for fetch in &mut self.fetches {
            is_advancing |= core::mem::take(&mut fetch.has_news);
        }
        if let Some(transfers) = transfers
            && !is_advancing
            && log.holes(searched).next().is_some()
        {
            self.fetch_from_any(ctx, transfers);
        }
        let interval = ctx.config.swim.probe_interval;
        if self.rounds > 0 {
            ctx.arm_in(Timer::CatchUp, interval);
        } else if log.expiry().is_some() {
            ctx.arm_in(Timer::CatchUp, interval.saturating_mul(SLOW_ROUND));
        }
    }

    fn summary(&self, log: &EventLog, range: Range<LamportTime>, is_reply: bool) -> Summary {
        // While floors rise, the receiver's may be above ours by the time that it compares.
        let ahead = LamportTime(log.floor().0.saturating_add(self.floor.1));
        let since = if range.contains(&ahead) {
            ahead
        } else {
            range.start
        };
        let until = range.end;
        Summary {
            since,
            until,
            digest: log.digest(since..until),
            is_reply,
        }
    }

    /// Compares the summary of the member in `slot` with our events. Returns `true` if they differ.
    pub(super) fn on_summary(
        &self,
        ctx: &mut Ctx<'_>,
        (log, clock): (&EventLog, LamportTime),
        (slot, theirs): (Slot, Summary),
    ) -> bool {
        let is_comparable = theirs.since >= log.floor();
        let differs = is_comparable && log.digest(theirs.since..theirs.until) != theirs.digest;
        let [.., settled, _] = self.clocks;
        let range = theirs.since.max(log.floor())..theirs.until.max(settled);
        // Either side may be the one that lacks events, so each must get a summary that it can
        // compare. One that begins later starts the exchange anew.
        if !theirs.is_reply && (differs || !is_comparable) && !range.is_empty() {
            Control::Summary(self.summary(log, range, differs)).send(ctx, slot, clock);
        }
        differs
    }

    /// Returns the time below which the last fetch has brought all events of a member.
    pub(super) fn fetched_from(&self, ctx: &Ctx<'_>, slot: Slot) -> LamportTime {
        let name = ctx.table.find(slot).map(Member::name);
        let last = self.fetched.iter().find(|it| Some(&it.0) == name);
        last.map(|it| it.1).unwrap_or_default()
    }

    /// Fetches from a member that seems to have more events.
    pub(super) fn repair(&mut self, ctx: &Ctx<'_>, transfers: &mut Transfers, slot: Slot) {
        let is_advancing = self.fetches.iter().any(|it| it.has_news);
        if ctx.now >= self.next_fetch
            && !is_advancing
            && let Some(member) = ctx.table.find(slot)
        {
            self.fetch(ctx, transfers, member.name().clone(), true);
        }
    }

    /// Starts a push/pull with a member that may have more events, if no fetch is possible.
    pub(super) fn exchange(&mut self, ctx: &mut Ctx<'_>, streams: &mut Streams, slot: Slot) {
        if ctx.now >= self.next_exchange
            && let Some(to) = ctx.to_slot(slot)
        {
            // Under load, each round may need one before its events leave the peer's window.
            let [.., before, last] = self.clocks;
            let interval = ctx.config.swim.probe_interval;
            let is_urgent = last.0.saturating_sub(before.0) >= limits::SEEN_TIMES / 4;
            let pause = if is_urgent {
                interval / 2
            } else {
                interval.saturating_mul(2)
            };
            self.next_exchange = ctx.now + pause;
            streams.contact(ctx, ExchangeKind::Reconnect, to.addr);
        }
    }

    fn fetch_from_any(&mut self, ctx: &mut Ctx<'_>, transfers: &mut Transfers) {
        let wire = ctx.config.wire;
        let is_asked = |member: &Member| self.fetches.iter().any(|it| it.member == *member.name());
        let slot = draw(ctx, |it| may_be_villein(wire, it) && !is_asked(it));
        if let Some(member) = slot.and_then(|slot| ctx.table.find(slot)) {
            self.fetch(
                ctx,
                transfers,
                member.name().clone(),
                member.supports_native(),
            );
        }
    }

    fn fetch(&mut self, ctx: &Ctx<'_>, transfers: &mut Transfers, member: Name, falls_back: bool) {
        if self.fetches.len() < limits::EVENT_FETCHES_MAX && self.find(&member).is_none() {
            self.next_fetch = ctx.now + FETCH_PAUSE;
            transfers.add(Job::Repair, member.clone(), 0);
            self.fetches.push(Fetch {
                member,
                since: LamportTime(0),
                next: None,
                falls_back,
                has_news: false,
            });
        }
    }

    fn find(&self, member: &Name) -> Option<usize> {
        self.fetches.iter().position(|it| it.member == *member)
    }

    /// Returns the start of the page that is being fetched from this member.
    pub(super) fn next_page(&self, member: &Name) -> Option<LamportTime> {
        Some(self.fetches.get(self.find(member)?)?.since)
    }

    /// Fetches the events of a push/pull from its peer, unless that is known not to answer fetches.
    pub(super) fn fetch_instead(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        peer: Option<&Name>,
    ) -> bool {
        let member = peer.and_then(|name| ctx.table.named(name));
        if ctx.now < self.next_exchange || !member.is_some_and(Member::supports_native) {
            return false;
        }
        self.begin(ctx, log);
        self.hold(ctx, log.end()..log.end(), peer);
        self.holds()
    }

    /// Handles a page whose events are in the log now. `has_news` tells if any was new.
    pub(super) fn on_page(&mut self, now: Time, member: &Name, page: &Page, has_news: bool) {
        let Some(fetch) = self.find(member).and_then(|at| self.fetches.get_mut(at)) else {
            return;
        };
        fetch.next = page.next.filter(|&next| next > fetch.since);
        fetch.falls_back = false;
        fetch.has_news |= has_news;
        self.fetched.retain(|it| it.0 != *member);
        self.fetched
            .push_front((member.clone(), page.next.unwrap_or(page.clock)));
        self.fetched.truncate(2 * limits::EVENT_FETCHES_MAX);
        if let Some(next) = page.next.filter(|_| has_news) {
            let hold = self.hold.get_or_insert_with(|| Hold::new(now, next..next));
            hold.source.get_or_insert_with(|| (member.clone(), next));
        }
        let Some(hold) = &mut self.hold else { return };
        if hold.source.as_ref().is_some_and(|it| it.0 == *member) {
            hold.source = page.next.map(|next| (member.clone(), next));
        }
    }

    /// Handles the end of a stream of a fetch.
    pub(super) fn on_stream_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        (streams, transfers): (&mut Streams, &mut Transfers),
        member: &Name,
    ) {
        let Some(mut fetch) = self.find(member).map(|at| self.fetches.remove(at)) else {
            return;
        };
        if let Some(next) = fetch.next.take() {
            fetch.since = next;
            transfers.add(Job::Repair, member.clone(), 0);
            return self.fetches.push(fetch);
        }
        if let Some(hold) = &mut self.hold {
            hold.source.take_if(|it| it.0 == *member);
        }
        if let Some(slot) = ctx.table.slot(member).filter(|_| fetch.falls_back) {
            self.exchange(ctx, streams, slot);
        }
    }

    /// Holds the events from the start of `gap` on, if some member may be able to fill it. `source`
    /// is the member whose push/pull has shown that.
    pub(super) fn hold(&mut self, ctx: &Ctx<'_>, gap: Range<LamportTime>, source: Option<&Name>) {
        let is_villein = |it: &Member| it.supports_native() && *it.name() != ctx.config.name;
        let may_help = || ctx.config.wire == Wire::Memberlist || ctx.table.listed().any(is_villein);
        if self.hold.is_none() && is_enabled(ctx) && ctx.is_member() && may_help() {
            self.hold = Some(Hold::new(ctx.now, gap.clone()));
            self.next_fetch = ctx.now;
        }
        if let Some(hold) = &mut self.hold {
            hold.gap.end = hold.gap.end.max(gap.end);
            if hold.source.is_none() {
                hold.source = source.map(|name| (name.clone(), LamportTime(0)));
            }
        }
    }

    pub(super) const fn holds(&self) -> bool {
        self.hold.is_some()
    }

    /// Starts the time of a hold again, because no fetch was allowed until now.
    pub(super) const fn restart_hold(&mut self, now: Time) {
        if let Some(hold) = &mut self.hold {
            hold.progress_at = now;
        }
    }

    pub(super) fn end_hold(&mut self) {
        self.hold = None;
    }

    /// Continues or ends a hold. Returns the Lamport time from which events must wait, and when to
    /// call this again.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        transfers: Option<&mut Transfers>,
    ) -> (LamportTime, Option<Time>) {
        let Some(hold) = &mut self.hold else {
            return (END, None);
        };
        let hole = log.holes(hold.gap.clone()).next().map(|hole| hole.start);
        hold.gap.start = hole.unwrap_or(hold.gap.end);
        let limit = hold.source.iter().map(|it| it.1).chain(hole).min();
        if let Some(limit) = limit.filter(|&it| it > hold.reached) {
            (hold.reached, hold.progress_at) = (limit, ctx.now);
        }
        let swim = &ctx.config.swim;
        let mut deadline = hold.progress_at + swim.probe_interval.saturating_mul(HOLD_INTERVALS);
        if !self.fetches.is_empty() {
            deadline = deadline + swim.stream_timeout;
        }
        let Some(limit) = limit.filter(|_| ctx.now < deadline) else {
            self.hold = None;
            return (END, None);
        };
        if ctx.now >= self.next_fetch {
            self.next_fetch = ctx.now + FETCH_PAUSE;
            let source = hold.source.as_ref().and_then(|it| ctx.table.named(&it.0));
            match (transfers, source.filter(|it| it.is_live())) {
                (Some(transfers), Some(source)) => {
                    self.fetch(
                        ctx,
                        transfers,
                        source.name().clone(),
                        source.supports_native(),
                    );
                }
                (Some(transfers), None) if self.fetches.is_empty() => {
                    self.fetch_from_any(ctx, transfers)
                }
                _ => (),
            }
        }
        (limit, Some(self.next_fetch))
    }
}

impl Hold {
    const fn new(progress_at: Time, gap: Range<LamportTime>) -> Self {
        Self {
            gap,
            source: None,
            reached: LamportTime(0),
            progress_at,
        }
    }
}

/// Without push/pulls, the operator has chosen to rely on gossip alone.
const fn is_enabled(ctx: &Ctx<'_>) -> bool {
    !ctx.config.swim.push_pull_interval.is_zero()
}

/// With `-wire=memberlist`, Villein's agents look like HashiCorp's.
pub(super) fn may_be_villein(wire: Wire, member: &Member) -> bool {
    wire == Wire::Memberlist || member.supports_native()
}

/// Draws another alive member that is not likely to be invented.
fn draw(ctx: &mut Ctx<'_>, fits: impl Fn(&Member) -> bool) -> Option<Slot> {
    let any = !ctx.table.proofs.distrusts_unproven();
    let fits = |it: &Member| it.is_alive() && (any || it.is_proven) && fits(it);
    ctx.draw_others(Purpose::PushPullPeer, 1, fits).pop()
}
