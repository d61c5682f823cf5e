//! Event repair: finds out that user events are missing, and decides whom to fetch them from.
//!
//! Direct sends and gossip have no acks, so packet loss or a partition leaves members without some
//! events. Serf repairs that only at the next push/pull, and only within the window. Villein
//! repairs the whole log, within seconds (U-135, U-139). `log/` defines *window*, *floor*,
//! *mark* and *hole*.
//!
//! # Rounds
//!
//! ```text
//!       trigger               ROUNDS rounds               no event or hole
//! idle --------> fast rounds --------------> slow rounds ------------------> idle
//!                     ^                           |       below the window
//!                     +--------- trigger ---------+
//! ```
//!
//! A trigger is a new event, the return of a member, or a sign that this node is behind or lacks an event
//! below its mark. Each trigger restarts the count. A fast round lasts a probe interval, or less under
//! load. Slow rounds cover the part of the log that push/pulls do not carry, and offered events
//! (`own.rs`). An idle node sends nothing. At the end of a round, a node
//!
//! 1. sends a *summary*, the digest of its events in a range of Lamport times, to a random member.
//!    If the digests differ, the member replies with its own summary, and each fetches from the
//!    other. This finds missing events that leave no hole. The range starts at the mark. For the
//!    events below that, see `referral.rs`.
//! 2. fetches from a random member if its own log has a hole.
//!
//! # Fetches
//!
//! A fetch gets the missing events from one member, in pages, with one stream per page
//! (`fetch.rs`). During a large repair, a *hold* delays the delivery of newer events (`hold.rs`), and
//! starts fetches without waiting for a round.
//!
//! # Invariants
//!
//! - A round ignores the Lamport times that the clock has passed during that round, because their
//!   events may still be in flight.
//! - A summary is compared only if it starts at or above the mark. A reply is never answered.
//! - There is at most one fetch per member, and at most [`limits::EVENT_FETCHES_MAX`] in total.
//! - Each page of a fetch starts later than the previous page. Otherwise the fetch ends.
//! - Rounds and summaries start no fetch while a running fetch is bringing new events.
//! - No fetch starts until this process has decided which past events it handles (`past.rs`).
//!   Until then, the methods here get `None` for `transfers`, the queue of outgoing streams.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::{Config, SwimConfig, Wire};
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::serf::events::fetch::Progress;
use crate::serf::events::hold::{self, Awaited, Hold};
use crate::serf::events::log::EventLog;
use crate::serf::transport::control::{Control, Earlier, Page, Summary};
use crate::serf::transport::transfers::{Job, Transfers};
use crate::state::ctx::Ctx;
use crate::state::members::{Member, Table};
use crate::state::timer::Timer;
use crate::swim::{ExchangeKind, Streams};

/// The number of fast rounds after a trigger. A short partition can heal before any member is
/// suspected, and nothing triggers new rounds then. So the rounds that an event triggered during
/// the partition must still be running when it heals.
const ROUNDS: u8 = 8;
/// The number of fast rounds in which a new hole causes a fetch. The attempts are limited because
/// the event may be lost everywhere. Summaries can still find it later.
const HOLE_ROUNDS: usize = 4;
/// The length of a slow round, in probe intervals.
const SLOW_ROUND_INTERVALS: u32 = 10;
/// A fast round ends early after this many bytes of new events, so that a loss is found before the
/// load has pushed the event out of the other members' logs.
const ROUND_BYTES: usize = limits::EVENTS_KEPT_BYTES_MAX / 8;
/// After a fetch has started, neither a summary nor a running hold starts another for this long.
const FETCH_PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct CatchUp {
    /// The number of fast rounds that remain, including the current one. It is 0 while this node is
    /// idle or in slow rounds.
    fast_rounds_left: u8,
    /// The event clock at the start of the latest rounds, oldest first. The last is for the current
    /// round.
    round_clocks: [LamportTime; HOLE_ROUNDS + 1],
    /// The mark at the start of the current round.
    round_mark: LamportTime,
    /// How far the mark rose during the previous round.
    mark_rise: u64,
    /// The bytes of the current round's new events. A fast round ends early at [`ROUND_BYTES`].
    round_bytes: usize,
    last_new_event_at: Option<Time>,
    /// Until this time, summaries mention this node's own candidates (`referral.rs`).
    mentions_until: Time,
    /// The end of the current [`FETCH_PAUSE`].
    next_fetch: Time,
    /// No push/pull takes the place of a fetch before this time.
    next_push_pull: Time,
    fetches: Vec<Fetch>,
    /// How far this node has fetched from the members that sent the latest pages, newest first. An
    /// entry is kept after its fetch has ended, because this node needs it to answer the member's
    /// flow control checks (`flow.rs`).
    fetched: VecDeque<Progress>,
    hold: Option<Hold>,
}

/// A running fetch from one member.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Fetch {
    member: Name,
    /// The start of the page that is being fetched.
    since: LamportTime,
    /// When this node asked for that page.
    asked_at: Time,
    /// The start of the following page, once the member has announced one.
    next: Option<LamportTime>,
    /// Set if one of its pages has left an event to a referral.
    has_open_referrals: bool,
    /// Set if the fetch has brought a new event in the current round.
    has_new_events: bool,
}

/// The state that a member has returned from.
#[derive(Clone, Copy)]
pub(super) enum Absence {
    Suspected,
    Failed,
}

/// The result of comparing a member's summary with the local log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Different,
    /// The summary starts below our mark, so it may cover events that this node does not vouch for.
    BelowMark,
}

/// What the caller must do while a hold is active.
pub(super) struct Holding {
    /// Events at or above this Lamport time must wait.
    pub(super) limit: LamportTime,
    /// When to call [`CatchUp::advance_hold`] again.
    pub(super) wake_at: Time,
}

// Rounds and summaries.
impl CatchUp {
    /// Handles an event that was added to the log. `bytes` is 0 if a repair has brought it.
    pub(super) fn on_new_event(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, bytes: usize) {
        self.last_new_event_at = Some(ctx.now);
        self.trigger(ctx, log);
        self.round_bytes = self.round_bytes.saturating_add(bytes);
        if self.round_bytes >= ROUND_BYTES && self.fast_rounds_left > 0 {
            self.round_bytes = 0;
            ctx.arm(Timer::CatchUp, ctx.now);
        }
    }

    /// Triggers rounds if a member that has returned may have missed one of the logged events, or may
    /// have new ones below this node's mark.
    pub(super) fn on_return(&mut self, ctx: &mut Ctx<'_>, log: &EventLog, absence: Absence) {
        let may_differ = match absence {
            // Only this node's own summaries ask for the events below its mark. The rounds of the others
            // may never pick it.
            Absence::Failed => self.last_new_event_at.is_some() || log.doubts(ctx).is_some(),
            // A suspect can only have missed recent events, because after a longer absence it would
            // have been declared dead.
            Absence::Suspected => {
                let (_, longest) = ctx.config.swim.suspicion_times(ctx.cluster_size());
                let is_recent = |at| ctx.now.since(at) <= longest.saturating_mul(2);
                self.last_new_event_at.is_some_and(is_recent)
            }
        };
        if may_differ {
            self.mention_candidates(ctx);
            self.trigger(ctx, log);
        }
    }

    /// Lets the summaries of the next fast rounds mention the events below this node's mark.
    pub(super) fn mention_candidates(&mut self, ctx: &Ctx<'_>) {
        let rounds = u32::from(ROUNDS).saturating_add(1);
        self.mentions_until = ctx.now + ctx.config.swim.probe_interval.saturating_mul(rounds);
    }

    /// Starts the fast rounds, or restarts their count.
    pub(super) fn trigger(&mut self, ctx: &mut Ctx<'_>, log: &EventLog) {
        if !ctx.table.has_live_others() || !is_enabled(&ctx.config.swim) {
            return;
        }
        // If a fast round is already running, keep its deadline. Otherwise a steady stream of
        // events would keep postponing the end of the round.
        if self.fast_rounds_left == 0 {
            // There is no previous fast round, so `mark_rise` starts at 0.
            self.round_mark = log.mark();
            self.start_round(log);
            ctx.arm_in(Timer::CatchUp, ctx.config.swim.probe_interval);
        }
        self.fast_rounds_left = ROUNDS;
    }

    /// Returns the Lamport time below which events have had the whole current round to arrive.
    pub(super) const fn settled(&self) -> LamportTime {
        self.round_clocks[HOLE_ROUNDS]
    }

    fn start_round(&mut self, log: &EventLog) {
        self.round_clocks.rotate_left(1);
        self.round_clocks[HOLE_ROUNDS] = log.time();
        self.mark_rise = log.mark().0.saturating_sub(self.round_mark.0);
        self.round_mark = log.mark();
        self.round_bytes = 0;
    }

    /// Sends a summary, fetches if there is a hole, and schedules the end of the next round.
    /// `query_clock` is needed only because a summary travels inside a query (`transport/carrier.rs`).
    pub(super) fn end_round(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
        transfers: Option<&mut Transfers>,
    ) {
        // Events below `settled` have had the whole round to arrive.
        let [oldest, .., settled] = self.round_clocks;
        let searched = if self.fast_rounds_left > 0 {
            oldest..settled
        } else {
            // In a slow round, search only below the window, because push/pulls repair the window.
            LamportTime(0)..settled.window_start()
        };
        self.start_round(log);
        if !ctx.is_member() || !ctx.table.has_live_others() {
            self.fast_rounds_left = 0;
            return;
        }
        self.fast_rounds_left = self.fast_rounds_left.saturating_sub(1);

        if let Some(slot) = draw_peer(ctx, |_| true) {
            let summary = self.summary(ctx, log, log.mark()..settled);
            Control::Summary(summary).send(ctx, slot, query_clock);
        }

        // While a fetch is bringing new events, rounds and summaries start no other fetch. Reset
        // `has_new_events` in every round, or a member that stops answering would keep this node
        // from asking others.
        let was_productive = self.has_productive_fetch();
        for fetch in &mut self.fetches {
            fetch.has_new_events = false;
        }
        if let Some(transfers) = transfers
            && !was_productive
            && log.holes(searched).next().is_some()
        {
            self.fetch_from_any(ctx, transfers);
        }

        let interval = ctx.config.swim.probe_interval;
        if self.fast_rounds_left > 0 {
            ctx.arm_in(Timer::CatchUp, interval);
        } else if log.expiry().is_some() {
            // The log has an event or a hole below the window, so continue with a slow round.
            Self::plan_slow_round(ctx);
        }
    }

    /// Lets a slow round follow, unless a fast one does.
    pub(super) fn plan_slow_round(ctx: &mut Ctx<'_>) {
        let length = ctx
            .config
            .swim
            .probe_interval
            .saturating_mul(SLOW_ROUND_INTERVALS);
        ctx.arm_if_idle(Timer::CatchUp, ctx.now + length);
    }

    /// Returns a summary of `range` that is not marked as a reply.
    fn summary(&self, ctx: &Ctx<'_>, log: &EventLog, range: Range<LamportTime>) -> Summary {
        // Under load all floors keep rising, and the receiver cannot compare a summary that starts
        // below its mark. So start where our mark will probably be in one round.
        let predicted_mark = LamportTime(log.mark().0.saturating_add(self.mark_rise));
        let since = if range.contains(&predicted_mark) {
            predicted_mark
        } else {
            range.start
        };
        let until = range.end;
        let doubts = log.doubts(ctx);
        let mentioned = doubts.filter(|_| ctx.now < self.mentions_until);
        let digest = mentioned.map_or(0, |it| log.candidates_digest(ctx, it));
        let question = doubts.map(|it| Earlier::Question(it, digest));
        Summary {
            since,
            until,
            digest: log.digest(since..until),
            is_reply: false,
            earlier: question,
        }
    }

    /// Compares a member's summary with the log, and sends our own summary back if needed. If the
    /// two differ, the caller goes on with [`Self::repair_from`].
    pub(super) fn on_summary(
        &self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
        from: Slot,
        theirs: Summary,
    ) -> Comparison {
        let comparison = compare(log, theirs);
        if theirs.is_reply {
            return comparison;
        }
        let candidates = match theirs.earlier {
            Some(Earlier::Question(doubts, _)) => log.candidates_digest(ctx, doubts),
            Some(Earlier::Answer(_)) | None => 0,
        };
        let is_reply = match comparison {
            Comparison::Equal if candidates == 0 => return comparison,
            Comparison::Equal => true,
            // A digest does not show which side lacks events. Reply with our summary, so that the
            // sender also sees the difference and fetches from this node.
            Comparison::Different => true,
            // Send a summary that starts at our mark. It is not marked as a reply, so that the
            // sender answers if the digests differ.
            Comparison::BelowMark => false,
        };
        // The sender's range ends at a value of its own clock. If the sender has missed the newest
        // events, its clock is behind, and its range leaves out those very events. So extend our
        // summary to `settled`, below which events have had a whole round to arrive. Never end it
        // before `theirs.until`, or it might leave out the difference that was just found.
        let [.., settled, _] = self.round_clocks;
        let range = theirs.since.max(log.mark())..theirs.until.max(settled);
        let mut ours = self.summary(ctx, log, range.start..range.end.max(range.start));
        if is_reply {
            ours.earlier = (candidates != 0).then_some(Earlier::Answer(candidates));
        }
        if !range.is_empty() || ours.earlier.is_some() {
            ours.is_reply = is_reply;
            Control::Summary(ours).send(ctx, from, query_clock);
        }
        comparison
    }
}

// Fetches.
impl CatchUp {
    /// Asks a member for its events, after it has sent a digest that differs from ours.
    pub(super) fn repair_from(
        &mut self,
        ctx: &mut Ctx<'_>,
        streams: &mut Streams,
        transfers: Option<&mut Transfers>,
        slot: Slot,
    ) {
        let Some(transfers) = transfers else {
            self.push_pull(ctx, streams, slot);
            return;
        };
        if ctx.now >= self.next_fetch
            && !self.has_productive_fetch()
            && let Some(member) = ctx.table.find(slot)
        {
            self.start_fetch(ctx.now, transfers, member.name());
        }
    }

    fn has_productive_fetch(&self) -> bool {
        self.fetches.iter().any(|fetch| fetch.has_new_events)
    }

    /// Starts a push/pull in place of a fetch, unless the previous one is too recent.
    pub(super) fn push_pull(&mut self, ctx: &mut Ctx<'_>, streams: &mut Streams, slot: Slot) {
        if ctx.now >= self.next_push_pull
            && let Some(to) = ctx.to_slot(slot)
            && !streams.is_busy_for(to.addr)
        {
            self.next_push_pull = ctx.now + ctx.config.swim.probe_interval.saturating_mul(2);
            streams.contact(ctx, ExchangeKind::Reconnect, to.addr);
        }
    }

    fn fetch_from_any(&mut self, ctx: &mut Ctx<'_>, transfers: &mut Transfers) {
        let wire = ctx.config.wire;
        let fits = |it: &Member| it.may_be_villein(wire) && !self.is_fetching_from(it.name());
        if let Some(slot) = draw_peer(ctx, fits)
            && let Some(member) = ctx.table.find(slot)
        {
            self.start_fetch(ctx.now, transfers, member.name());
        }
    }

    pub(super) fn start_fetch(&mut self, now: Time, transfers: &mut Transfers, member: &Name) {
        if self.fetches.len() >= limits::EVENT_FETCHES_MAX || self.is_fetching_from(member) {
            return;
        }
        self.next_fetch = now + FETCH_PAUSE;
        transfers.add(Job::Repair, member.clone(), 0);
        self.fetches.push(Fetch {
            member: member.clone(),
            // Start at 0 to cover the whole log. `fetch::request` raises the start to the mark.
            since: LamportTime(0),
            asked_at: now,
            next: None,
            has_open_referrals: false,
            has_new_events: false,
        });
    }

    fn is_fetching_from(&self, member: &Name) -> bool {
        self.fetches.iter().any(|it| it.member == *member)
    }

    /// Records that the request of the fetch from `member` is being sent. Returns the start of its page.
    pub(super) fn on_request(&mut self, now: Time, member: &Name) -> Option<LamportTime> {
        let fetch = self.fetches.iter_mut().find(|it| it.member == *member)?;
        fetch.asked_at = now;
        Some(fetch.since)
    }

    /// Records whether a page has left open referrals. Returns `true` if any page of its fetch has.
    pub(super) fn record_referrals(&mut self, member: &Name, are_open: bool) -> bool {
        let mut fetches = self.fetches.iter_mut();
        fetches
            .find(|it| it.member == *member)
            .is_some_and(|fetch| {
                fetch.has_open_referrals |= are_open;
                fetch.has_open_referrals
            })
    }

    /// Returns when this node asked `member` for the current page.
    pub(super) fn page_asked_at(&self, member: &Name) -> Option<Time> {
        let fetch = self.fetches.iter().find(|it| it.member == *member)?;
        Some(fetch.asked_at)
    }

    /// Returns the Lamport time below which all of a member's events were fetched, or 0 if unknown.
    pub(super) fn fetched_from(&self, table: &Table, slot: Slot) -> LamportTime {
        let name = table.find(slot).map(Member::name);
        let progress = self.fetched.iter().find(|it| Some(&it.member) == name);
        progress.map_or(LamportTime(0), |it| it.fetched_until)
    }

    /// Records the progress of a fetch. The caller has already added the page's events to the log.
    pub(super) fn on_page(&mut self, now: Time, member: &Name, page: &Page, has_new_events: bool) {
        let Some(fetch) = self.fetches.iter_mut().find(|it| it.member == *member) else {
            return;
        };
        // A member that has used up its budget for answering fetches sets `next` to the start of
        // the requested page. Ignore a `next` that does not advance, or this node would request
        // that page in a busy loop.
        fetch.next = page.next.filter(|&next| next > fetch.since);
        fetch.has_new_events |= has_new_events;

        self.fetched.retain(|it| it.member != *member);
        self.fetched.push_front(Progress {
            member: member.clone(),
            // The last page covers everything up to the member's clock.
            fetched_until: page.next.unwrap_or(page.clock),
        });
        self.fetched.truncate(2 * limits::EVENT_FETCHES_MAX);

        // If this page had new events, the remaining pages probably have some too. Hold newer
        // events until those pages have arrived.
        if has_new_events && let Some(next) = page.next {
            let new = || Hold::new(now, Awaited::Repair, next..next);
            let hold = self.hold.get_or_insert_with(new);
            hold.offer_source(member, next);
        }
        if let Some(hold) = &mut self.hold {
            match page.next {
                Some(next) => hold.on_fetch_progress(member, next),
                None => hold.on_fetch_end(member),
            }
        }
    }

    /// Requests the next page or ends the fetch, after its stream has closed or failed.
    pub(super) fn on_stream_end(&mut self, transfers: &mut Transfers, member: &Name) {
        let Some(index) = self.fetches.iter().position(|it| it.member == *member) else {
            return;
        };
        let mut fetch = self.fetches.remove(index);
        // `next` is cleared, so that the fetch ends if the next stream brings no page.
        if let Some(next) = fetch.next.take() {
            fetch.since = next;
            transfers.add(Job::Repair, member.clone(), 0);
            self.fetches.push(fetch);
            return;
        }
        if let Some(hold) = &mut self.hold {
            hold.on_fetch_end(member);
        }
    }
}

// The hold.
impl CatchUp {
    /// Starts or extends a hold for the holes in `gap`. If a push/pull suggests that its peer has
    /// more events than it has sent, `source` names that peer.
    pub(super) fn hold(&mut self, ctx: &Ctx<'_>, gap: Range<LamportTime>, source: Option<&Name>) {
        self.start_hold(ctx, gap.clone());
        if let Some(hold) = &mut self.hold {
            hold.extend_gap(gap.end);
            if let Some(source) = source {
                hold.offer_source(source, LamportTime(0));
            }
        }
    }

    fn start_hold(&mut self, ctx: &Ctx<'_>, gap: Range<LamportTime>) {
        // Start a hold only if a fetch could fill the gap. Otherwise it would only delay events.
        if self.hold.is_none()
            && is_enabled(&ctx.config.swim)
            && may_hold(ctx)
            && may_have_villein_peer(ctx.config, ctx.table)
        {
            self.hold = Some(Hold::new(ctx.now, Awaited::Repair, gap));
            // The hold delays events, so allow its first fetch without waiting for `FETCH_PAUSE`.
            self.next_fetch = ctx.now;
        }
    }

    /// Holds events until this node has fetched from the member at `addr`, which may have more.
    pub(super) fn guess(&mut self, ctx: &Ctx<'_>, log: &EventLog, addr: GossipAddr) {
        let member = ctx
            .table
            .at(addr)
            .map(|(_, it)| it)
            .max_by_key(|it| it.is_live());
        if member.is_some_and(|it| !it.may_be_villein(ctx.config.wire)) {
            return;
        }
        self.start_hold(ctx, log.end()..log.end());
        if let Some(hold) = &mut self.hold {
            let is_live = member.is_some_and(Member::is_live);
            hold.add_guess(ctx.now, &ctx.config.swim, addr, is_live);
        }
    }

    /// Starts the fetches for the guesses whose members are live.
    fn fetch_for_guesses(&mut self, ctx: &Ctx<'_>, transfers: &mut Transfers) {
        let Some(mut hold) = self.hold.take() else {
            return;
        };
        for guess in hold.guesses.iter_mut().filter(|it| it.fetched.is_none()) {
            if let Some((_, member)) = ctx.table.at(guess.addr).find(|(_, it)| it.is_live()) {
                self.start_fetch(ctx.now, transfers, member.name());
                guess.fetched = self
                    .is_fetching_from(member.name())
                    .then(|| member.name().clone());
            }
        }
        self.hold = Some(hold);
    }

    /// Starts a hold that waits for `awaited`, or lets the current one wait for that.
    pub(super) fn await_next(&mut self, now: Time, log: &EventLog, awaited: Awaited) {
        let new = || Hold::new(now, awaited, log.end()..log.end());
        self.hold.get_or_insert_with(new).await_next(now, awaited);
    }

    /// Returns what the hold waits for, or `None` if there is no hold.
    pub(super) fn awaited(&self) -> Option<Awaited> {
        self.hold.as_ref().map(|hold| hold.awaited)
    }

    pub(super) fn is_guessing(&self) -> bool {
        self.hold.as_ref().is_some_and(|it| !it.guesses.is_empty())
    }

    pub(super) fn end_hold(&mut self) {
        self.hold = None;
    }

    /// Ends the hold, or keeps a fetch running for it. Returns `None` if no hold remains.
    pub(super) fn advance_hold(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        transfers: Option<&mut Transfers>,
    ) -> Option<Holding> {
        let hold = self.hold.as_mut()?;
        // The datagrams that have piled up during a pause count as having arrived before it.
        if ctx.evidence.pauses(ctx.now, FETCH_PAUSE).is_some() {
            hold.on_pause(ctx.now);
        }
        let timeout = hold::timeout(&ctx.config.swim, self.fetches.len());
        let Some(limit) = hold.advance(ctx.now, log, timeout) else {
            self.hold = None;
            return None;
        };
        let is_due = ctx.now >= self.next_fetch;
        if is_due {
            // Advance `next_fetch` even if no fetch starts, because it is also used as `wake_at`.
            self.next_fetch = ctx.now + FETCH_PAUSE;
        }
        if let Some(transfers) = transfers {
            if is_due {
                self.fetch_for_hold(ctx, transfers);
            }
            self.fetch_for_guesses(ctx, transfers);
        }
        Some(Holding {
            limit,
            wake_at: self.next_fetch,
        })
    }

    /// Fetches from the hold's source if that is live, and else from one random member at a time.
    fn fetch_for_hold(&mut self, ctx: &mut Ctx<'_>, transfers: &mut Transfers) {
        if let Some(name) = self.hold.as_ref().and_then(Hold::source)
            && let Some(source) = ctx.table.named(name)
            && source.is_live()
        {
            self.start_fetch(ctx.now, transfers, source.name());
        } else if self.fetches.is_empty() && self.hold.as_ref().is_some_and(Hold::has_evidence) {
            self.fetch_from_any(ctx, transfers);
        }
    }
}

pub(super) fn compare(log: &EventLog, theirs: Summary) -> Comparison {
    if theirs.since < log.mark() {
        Comparison::BelowMark
    } else if log.digest(theirs.since..theirs.until) == theirs.digest {
        Comparison::Equal
    } else {
        Comparison::Different
    }
}

/// Returns `false` during a leave after which no process would get the events that still wait.
fn may_hold(ctx: &Ctx<'_>) -> bool {
    ctx.is_member() || ctx.config.serf.rejoins_after_leave()
}

/// Returns `false` if the operator has turned push/pulls off, and so chosen to do without repairs.
const fn is_enabled(config: &SwimConfig) -> bool {
    !config.push_pull_interval.is_zero()
}

fn may_have_villein_peer(config: &Config, table: &Table) -> bool {
    let is_villein_peer = |it: &Member| it.supports_native() && *it.name() != config.name;
    // Gossip can overtake the reply to a join, so a node that knows nobody may be about to meet one.
    config.wire == Wire::Memberlist || table.known() == 1 || table.listed().any(is_villein_peer)
}

/// Draws another alive member that `fits`. Unproven members may be forged, so they are left out
/// while this node distrusts them.
pub(super) fn draw_peer(ctx: &mut Ctx<'_>, fits: impl Fn(&Member) -> bool) -> Option<Slot> {
    let trusts_all = !ctx.table.proofs.distrusts_unproven();
    let fits = |it: &Member| it.is_alive() && (trusts_all || it.is_proven) && fits(it);
    ctx.draw_others(Purpose::PushPullPeer, 1, fits).pop()
}
