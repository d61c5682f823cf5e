//! Tells a member that others had declared it failed ([`Event::DeclaredFailed`]).
//!
//! The others may have taken over the work of a member that was frozen or cut off. That member
//! rarely receives the `dead` message: it usually refutes a suspicion, and is alive again without
//! having learned what happened. So when a failed member returns, a few of those that listed it as
//! failed send it a *notice*. HashiCorp's agents send none. With them, a `dead` message
//! about this node, or such an entry in a push/pull, serves as the notice.
//!
//! A node that is cut off declares all others failed, which must not alarm them when it returns.
//! So if the sender was cut off, or may have been, a notice counts only if this node was cut off
//! too. In a cluster of two, that is true of both members.
//!
//! # Invariants
//!
//! - One outage is reported once, however many notices arrive.
//! - A failure from before this process started is not reported.

use serde::{Deserialize, Serialize};

use crate::api::contact::Contact;
use crate::api::event::Event;
use crate::api::log::Log;
use crate::api::why::Reason;
use crate::base::lamport::LamportTime;
use crate::base::rng::Purpose;
use crate::base::time::Time;
use crate::base::types::Slot;
use crate::serf::contacts::Contacts;
use crate::serf::transport::control::{Control, FailureNotice, MemberControl};
use crate::state::ctx::Ctx;

/// Expected number of members that send a notice. More would only add to the load after an outage.
const SENDERS: u64 = 8;
/// Number of probe intervals for which accusations from an outage still arrive after its end.
const AFTERMATH_INTERVALS: u32 = 10;

/// Number of probe intervals after a report in which members still declare the same failure,
/// because they have missed the return. A new outage takes longer to be declared.
const STRAGGLER_INTERVALS: u32 = 3;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(in crate::serf) struct Declared {
    reported_at: Option<Time>,
    /// When a `dead` message about this node arrived, unless it was reported then.
    accused_at: Option<Time>,
}

/// Sends a notice to a failed member that returns, if it is this node's turn. `clock` is the time of
/// the query clock.
pub(in crate::serf) fn notify(
    ctx: &mut Ctx<'_>,
    contacts: &Contacts,
    slot: Slot,
    clock: LamportTime,
) {
    let Some(member) = ctx.table.entry(slot) else {
        return;
    };
    // A move is recorded as a failure of the old process, which the new one has nothing to do with.
    let exit = ctx.evidence.last_exit(member.name());
    let has_moved = exit.is_some_and(|exit| exit.reason == Some(Reason::Moved));
    if has_moved || !member.may_be_villein(ctx.config.wire) {
        return;
    }
    let notice = FailureNotice {
        failed_for: ctx.table.status_age(member, ctx.now),
        was_cut_off: contacts.was_cut_off_since(member.status_since),
    };
    let live = ctx.table.live().len() as u64;
    if ctx.rng.ratio(Purpose::Contact, SENDERS, live) {
        Control::Members(MemberControl::WasFailed(notice)).send(ctx, slot, clock);
    }
}

impl Declared {
    pub(in crate::serf) fn on_notice(
        &mut self,
        ctx: &mut Ctx<'_>,
        contacts: &Contacts,
        notice: FailureNotice,
    ) {
        if notice.failed_for > ctx.now.since(ctx.evidence.started()) {
            return;
        }
        let failed_at = ctx.now.earlier(notice.failed_for);
        if !notice.was_cut_off || contacts.was_cut_off_since(failed_at) {
            self.report(ctx, failed_at);
        }
    }

    /// Handles a peer's statement that this node is dead.
    pub(in crate::serf) fn on_accused(&mut self, ctx: &mut Ctx<'_>, contacts: &Contacts) {
        let aftermath = ctx.config.swim.probe_interval * AFTERMATH_INTERVALS;
        let recently = ctx.now.earlier(aftermath);
        if contacts.was_cut_off_since(recently) {
            self.report(ctx, recently);
        } else {
            self.accused_at = Some(ctx.now);
        }
    }

    /// Reports an accusation that arrived during the silence that has now cut this node off. After a
    /// stall, the driver passes in the waiting packets before the node can notice the stall.
    pub(in crate::serf) fn end_input(
        &mut self,
        ctx: &mut Ctx<'_>,
        contact: Contact,
        answered_at: Option<Time>,
    ) {
        if let Some(accused_at) = self.accused_at
            && contact == Contact::CutOff
        {
            self.accused_at = None;
            if answered_at <= Some(accused_at) {
                self.report(ctx, accused_at);
            }
        }
    }

    /// Reports a failure that began at `failed_at`, unless it belongs to the last report.
    fn report(&mut self, ctx: &mut Ctx<'_>, failed_at: Time) {
        let stragglers = ctx.config.swim.probe_interval * STRAGGLER_INTERVALS;
        let is_new = self
            .reported_at
            .is_none_or(|at| at + stragglers < failed_at);
        if ctx.is_member() && is_new {
            self.reported_at = Some(ctx.now);
            ctx.log(Log::DeclaredFailed);
            ctx.emit(Event::DeclaredFailed);
        }
    }
}
