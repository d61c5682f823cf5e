//! Decides this node's [`Contact`]: whether its member list can be trusted (U-143).
//!
//! ```text
//!            first answer               silence (`swim/silence.rs`)
//! Joining -----------------> Connected ----------------------------> CutOff
//!    ^                        ^     |  <----------------------------    |
//!    | a join begins or ends  |     |            an answer              |
//!    v                        |     | no other member is expected       |
//!  Alone ---------------------+     v                                   |
//!    ^------------------------------+-----------------------------------+
//! ```
//!
//! Another member is *expected* while it is live or listed as failed. A node cannot tell whether
//! its last peer has crashed or its own network is down, so both end in `CutOff`.
//!
//! If the last live peer has *left*, the group was probably scaled down. But the two may have been cut
//! off together, so the node becomes `Alone` only once it lists no failed member. It then *dismisses*
//! its former members: it still looks for them, but does not expect them, even after a restart.
//!
//! # Invariants
//!
//! - The state only informs. Failure detection does not read it.
//! - `Joining` never follows the first answer.
//! - A node whose last peer has failed does not become `Alone` by forgetting its failed members
//!   after `reconnect_timeout`, because that says nothing about the outage.

use serde::{Deserialize, Serialize};

use crate::api::contact::Contact;
use crate::api::event::Event;
use crate::api::log::Log;
use crate::base::time::Time;
use crate::base::types::GossipAddr;
use crate::serf::contacts::Contacts;
use crate::state::ctx::Ctx;
use crate::swim::Swim;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ContactState {
    current: Contact,
    /// When the node last stopped being cut off.
    returned_at: Option<Time>,
    /// Set if a failed member was forgotten while no other member was live.
    pub(super) has_forgotten_failed: bool,
    /// Set if no other member is live, and the last one has left rather than failed.
    has_last_peer_left: bool,
}

impl ContactState {
    pub(super) const fn new() -> Self {
        Self {
            current: Contact::Alone,
            returned_at: None,
            has_forgotten_failed: false,
            has_last_peer_left: false,
        }
    }
}

impl Contacts {
    pub(crate) const fn contact(&self) -> Contact {
        self.state.current
    }

    pub(crate) const fn has_last_peer_left(&self) -> bool {
        self.state.has_last_peer_left
    }

    /// Records how a live peer has gone. The end of the input undoes this unless it was the last one.
    pub(in crate::serf) const fn record_exit(&mut self, has_left: bool) {
        self.state.has_last_peer_left = has_left;
    }

    /// Returns `true` if this node is cut off, or has been at any time since `since`.
    pub(in crate::serf) fn was_cut_off_since(&self, since: Time) -> bool {
        self.contact() == Contact::CutOff || self.state.returned_at.is_some_and(|at| at >= since)
    }

    /// Sets the contact of a node that has just been created, which is no change to report.
    pub(in crate::serf) fn begin_contact(&mut self, ctx: &Ctx<'_>, swim: &Swim) {
        self.state.current = self.judge_contact(ctx, swim);
    }

    /// Reports a change of the contact. Called at the end of every input.
    pub(in crate::serf) fn update_contact(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let before = self.contact();
        if ctx.table.has_live_others() {
            self.state.has_forgotten_failed = false;
            self.state.has_last_peer_left = false;
            self.former.expect_again();
            // Nobody could answer while this node was alone, so that silence does not count against
            // a member that has returned by gossip.
            if before == Contact::Alone && swim.answered_at().is_some() {
                swim.end_silence(ctx);
            }
        } else if !ctx.table.failed().is_empty() {
            self.former.expect_again();
        } else if self.state.has_last_peer_left && ctx.is_member() {
            self.former.dismiss(ctx);
        }
        let contact = self.judge_contact(ctx, swim);
        if contact == before {
            return;
        }
        self.state.current = contact;
        if before == Contact::CutOff {
            self.state.returned_at = Some(ctx.now);
        }
        ctx.log(Log::Contact(contact));
        ctx.emit(Event::Contact(contact));
        self.arm_reconnect(ctx);
    }

    /// Returns `true` if retry-join or a join command has a target that may be another agent than this
    /// node, whose address is `own`.
    pub(super) fn has_other_target(&self, own: GossipAddr) -> bool {
        self.commands.iter().any(|join| join.is_for_others)
            || self.seeds().all.iter().any(|seed| seed.may_be_other(own))
    }

    fn judge_contact(&self, ctx: &Ctx<'_>, swim: &Swim) -> Contact {
        let expects_others = ctx.table.has_live_others()
            || !ctx.table.failed().is_empty()
            || (self.state.has_forgotten_failed && self.former.are_expected());
        if swim.answered_at().is_none() {
            let has_targets =
                self.former.are_expected() || self.has_other_target(ctx.config.advertise);
            if expects_others || has_targets {
                Contact::Joining
            } else {
                Contact::Alone
            }
        } else if !expects_others {
            Contact::Alone
        } else if swim.is_silent(ctx) {
            Contact::CutOff
        } else {
            Contact::Connected
        }
    }
}
