//! Tracks which of this node's own events no other member has confirmed, and warns if they are lost.
//!
//! A member cannot always notice a missing event: it leaves no hole if another sender has used its
//! Lamport time, and nobody has heard of an event whose sender was cut off. Only the sender knows.
//!
//! One member is enough, because the others can fetch the event from there. It confirms an event by
//! sending it back, as gossip usually does within a second, or with an equal summary. For the events
//! that remain after a round of repair, and at a leave, this node starts a check (`check.rs`).
//!
//! The node warns if it leaves with unconfirmed events, or forgets one. It also warns if an event was
//! unconfirmed while it was out of touch, and every member that a check asks then rejects it as too old.
//! For other events that proves nothing, because those members may just have joined. The node stays
//! quiet if it lists no member that can confirm.
//!
//! An event from before the join ends up below this node's own mark, where no summary and no push/pull
//! compares it. The members within reach may all skip it, while one that would take it is cut off. So the
//! node *offers* such events in each round, even after the warning, for as long as members keep events. A
//! confirmation does not end the offer, because the members that have taken the event may restart.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::config::Wire;
use crate::api::contact::Contact;
use crate::api::event::Status;
use crate::api::log::Log;
use crate::base::lamport::LamportTime;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::{Name, Slot};
use crate::serf::events::check::{Check, SAMPLE};
use crate::serf::events::log::{END, EventLog};
use crate::serf::transport::control::Control;
use crate::state::ctx::Ctx;
use crate::state::members::Member;

/// How long a leaving node waits for a member's first answer, in probe intervals. The wait is meant
/// to outlast a short outage.
const LEAVE_INTERVALS: u32 = 5;
/// The members that are asked after a round of repair.
const ROUND_SAMPLE: usize = 3;
/// The minimum time between two warnings. The events in between are added up.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OwnEvents {
    /// The Lamport times of the unconfirmed events. The log has all of them.
    unconfirmed: BTreeSet<LamportTime>,
    check: Check,
    offer: Option<Offer>,
    /// The member that has last answered a check or a fetch.
    answerer: Option<Name>,
    /// Whether this node is in touch with its cluster. `None` before the end of the first input.
    contact: Option<Contact>,
    /// The Lamport time after the last event that was unconfirmed while this node was out of touch.
    stranded_below: LamportTime,
    /// Set from the start of a leave until it no longer waits for confirmations.
    is_leaving: bool,
    too_old: Option<TooOld>,
    next_warning: Time,
}

/// The events that were unconfirmed when the mark rose above them.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Offer {
    range: Range<LamportTime>,
    until: Time,
}

/// The events for the next warning.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct TooOld {
    count: u64,
    first: LamportTime,
    last: LamportTime,
}

impl OwnEvents {
    pub(super) fn on_sent(&mut self, ltime: LamportTime) {
        // Members that join later skip the events that this node has sent while it was alone.
        if self.contact == Some(Contact::Alone) {
            return;
        }
        self.unconfirmed.insert(ltime);
    }

    /// Records whether this node is in touch with its cluster, at the end of every input.
    pub(super) fn set_contact(&mut self, contact: Contact) {
        self.contact = Some(contact);
        // This includes the events from the first seconds of a cut, before the node noticed it.
        if self.is_out_of_touch()
            && let Some(last) = self.unconfirmed.last()
        {
            self.stranded_below = self.stranded_below.max(last.next());
        }
    }

    pub(super) const fn is_out_of_touch(&self) -> bool {
        matches!(self.contact, Some(Contact::Joining | Contact::CutOff))
    }

    pub(super) fn is_all_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    pub(super) fn unconfirmed(&self) -> usize {
        self.unconfirmed.len()
    }

    /// Removes the unconfirmed events in `range`, and returns them.
    fn take(&mut self, range: Range<LamportTime>) -> Vec<LamportTime> {
        let range = range.start..range.end.max(range.start);
        let taken = Vec::from_iter(self.unconfirmed.range(range).copied());
        for ltime in &taken {
            self.unconfirmed.remove(ltime);
        }
        taken
    }

    /// Records that another member has this node's events in `range`.
    pub(super) fn confirm(&mut self, range: Range<LamportTime>) {
        self.take(range);
    }

    /// Begins to offer the unconfirmed events below a `mark` that has risen. Returns `false` if there are none.
    pub(super) fn on_mark(&mut self, now: Time, mark: LamportTime) -> bool {
        let Some(range) = self.unconfirmed_below(mark) else {
            return false;
        };
        let start = self
            .offer
            .as_ref()
            .map_or(range.start, |it| it.range.start.min(range.start));
        self.offer = Some(Offer {
            range: start..range.end,
            until: now + limits::EVENTS_KEPT_FOR,
        });
        true
    }

    /// Asks a few members about the offered events, so that they fetch those. Returns `false` if there is
    /// no offer.
    pub(super) fn repeat_offer(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
    ) -> bool {
        self.offer.take_if(|it| it.until <= ctx.now);
        let Some(Offer { range, .. }) = &self.offer else {
            return false;
        };
        // A running check asks the same.
        if self.check.pending() == 0 {
            let check = Control::Check {
                range: range.clone(),
                digest: log.digest(range.clone()),
            };
            for slot in draw_confirmers(ctx, ROUND_SAMPLE) {
                check.send(ctx, slot, query_clock);
            }
        }
        true
    }

    /// Returns the smallest range with all unconfirmed events below `until`, if there are any.
    fn unconfirmed_below(&self, until: LamportTime) -> Option<Range<LamportTime>> {
        let mut times = self.unconfirmed.range(..until).copied();
        let first = times.next()?;
        Some(first..times.next_back().unwrap_or(first).next())
    }

    pub(super) fn on_answer(&mut self, ctx: &Ctx<'_>, slot: Slot, reached: LamportTime) {
        if let Some(confirmed) = self.check.on_answer(ctx, slot, reached) {
            self.answerer = ctx.table.find(slot).map(|it| it.name().clone());
            self.confirm(confirmed);
            if let Some(floor) = self.check.rejected_below() {
                self.on_expired(ctx, floor.min(self.stranded_below));
            }
        }
    }

    /// Handles a member that rejects the events below `floor`.
    pub(super) fn on_floor(&mut self, slot: Slot, floor: LamportTime) {
        self.check.on_floor(slot, floor);
    }

    /// Handles a page of a member that has forgotten the events below `floor`, as all others will.
    pub(super) fn on_page(&mut self, ctx: &Ctx<'_>, member: &Name, floor: LamportTime) {
        self.answerer = Some(member.clone());
        self.on_expired(ctx, floor);
    }

    /// Gives up on the events below `floor`, which members no longer accept.
    pub(super) fn on_expired(&mut self, ctx: &Ctx<'_>, floor: LamportTime) {
        let mut too_old = self.too_old;
        for ltime in self.take(LamportTime(0)..floor) {
            let sum = too_old.get_or_insert(TooOld {
                count: 0,
                first: ltime,
                last: ltime,
            });
            sum.count = sum.count.saturating_add(1);
            sum.last = ltime;
        }
        if too_old.is_some() && self.expects_confirmation(ctx) {
            self.too_old = too_old;
        }
    }

    /// Gives up on the events below `floor`, for which the log has no room.
    pub(super) fn on_displaced(&mut self, ctx: &mut Ctx<'_>, floor: LamportTime) {
        let count = self.take(LamportTime(0)..floor).len() as u64;
        if count > 0 && self.expects_confirmation(ctx) {
            let limit = limits::EVENTS_KEPT_BYTES_MAX;
            ctx.count_dropped("memory for unconfirmed user events", limit, count);
        }
    }

    /// Asks a few members about the unconfirmed events below `settled`, unless a check is running.
    pub(super) fn on_round(&mut self, ctx: &mut Ctx<'_>, settled: LamportTime) {
        if self.check.pending() == 0 && !self.is_leaving {
            self.start_check(ctx, settled, ROUND_SAMPLE, 1);
        }
    }

    fn start_check(&mut self, ctx: &mut Ctx<'_>, until: LamportTime, size: usize, intervals: u32) {
        let Some(range) = self.unconfirmed_below(until) else {
            return;
        };
        let members = draw_confirmers(ctx, size);
        self.check = Check::new(ctx, range, members, intervals);
    }

    pub(super) fn begin_leave(&mut self) {
        self.is_leaving = true;
        self.check = Check::default();
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Stops waiting for confirmations, and warns if events may be lost.
    pub(super) fn end_leave(&mut self, ctx: &mut Ctx<'_>) {
        if core::mem::take(&mut self.is_leaving) {
            self.give_up(ctx);
        }
    }

    /// Warns of the events that are still unconfirmed, because this process is about to end.
    pub(super) fn give_up(&mut self, ctx: &mut Ctx<'_>) {
        self.check.end();
        self.warn(ctx);
        if !self.is_all_confirmed() && self.expects_confirmation(ctx) {
            ctx.log(Log::Unconfirmed);
        }
        self.unconfirmed.clear();
    }

    /// Continues the check, and gives a warning that is due. Returns when to call this again.
    pub(super) fn advance(
        &mut self,
        ctx: &mut Ctx<'_>,
        log: &EventLog,
        query_clock: LamportTime,
    ) -> Option<Time> {
        self.check.expire(ctx);
        let first = self.unconfirmed.first().copied();
        if first.is_none_or(|first| first >= self.check.range.end) {
            self.check.end();
            // Events can be sent during the leave, for example by a handler.
            if self.is_leaving {
                let is_patient = ctx.config.wire != Wire::Memberlist;
                let intervals = if is_patient { LEAVE_INTERVALS } else { 1 };
                self.start_check(ctx, END, SAMPLE, intervals);
            }
        }
        if ctx.now >= self.next_warning {
            self.warn(ctx);
        }
        let warn_at = self.too_old.map(|_| self.next_warning);
        let ask_at = self.check.ask(ctx, log, query_clock);
        warn_at.into_iter().chain(ask_at).min()
    }

    /// Returns `true` while a leave has to wait for a confirmation that may still come.
    pub(super) fn awaits_confirmation(&self) -> bool {
        let first = self.unconfirmed.first();
        let is_open = |&first| self.check.pending() > 0 || first >= self.check.range.end;
        self.is_leaving && first.is_some_and(is_open)
    }

    /// Gives the warning about events that are too old, if there are any.
    pub(super) fn warn(&mut self, ctx: &mut Ctx<'_>) {
        if let Some(TooOld { count, first, last }) = self.too_old.take() {
            self.next_warning = ctx.now + WARNING_INTERVAL;
            ctx.log(Log::TooOld(count, first, last));
        }
    }

    /// Returns `true` if this node lists another member, alive or failed, that can answer a check.
    fn expects_confirmation(&self, ctx: &Ctx<'_>) -> bool {
        let wire = ctx.config.wire;
        // With `-wire=memberlist`, the members that this node reaches may all be HashiCorp's.
        if wire == Wire::Memberlist && !self.is_out_of_touch() {
            let answerer = self.answerer.as_ref().and_then(|it| ctx.table.named(it));
            return answerer.is_some_and(|it| it.status == Status::Alive);
        }
        ctx.table.listed().any(|it| {
            matches!(it.status, Status::Alive | Status::Failed)
                && *it.name() != ctx.config.name
                && it.may_be_villein(wire)
        })
    }
}

/// Draws up to `count` members that can answer a check.
fn draw_confirmers(ctx: &mut Ctx<'_>, count: usize) -> Vec<Slot> {
    let wire = ctx.config.wire;
    let fits = |it: &Member| it.is_proven && it.may_be_villein(wire);
    ctx.draw_others(Purpose::PushPullPeer, count, fits)
}
