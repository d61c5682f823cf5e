//! The addresses that a join has yet to contact, and their order.
//!
//! A connection to a host that has vanished takes seconds to time out, and the list of an autoscaling
//! group can have many of those. So a retry-join pings all its addresses at once (U-148):
//!
//! 1. Those that answer are contacted first.
//! 2. If one of them has led to another member, the silent ones are skipped. They remain seeds.
//! 3. Otherwise they are contacted too, because the network may pass only TCP. That can take minutes,
//!    so the seeds are pinged again meanwhile, including those that newer lookups have found.
//!
//! A join command pings nobody, and neither does a retry-join with a single address.

use alloc::collections::{BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};

use crate::base::limits;
use crate::base::types::{Addr, JoinTarget};
use crate::serf::contacts::endpoint::Endpoint;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Candidate {
    pub(super) target: JoinTarget,
    pub(super) endpoint: Endpoint,
    pub(super) ping: Ping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Ping {
    Unsent,
    Silent,
    Answered,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Candidates {
    pub(super) waiting: VecDeque<Candidate>,
    /// Set once an address that has answered has led to another member.
    pub(super) has_found_member: bool,
    /// Set from the first ping of an address until `Timer::JoinPings`.
    pub(super) awaits_acks: bool,
    /// The addresses that were tried after an ack, or with success. They get no second turn.
    pub(super) done: BTreeSet<Addr>,
}

impl Candidates {
    pub(super) fn add(&mut self, target: &JoinTarget, endpoint: Endpoint, ping: Ping) {
        self.waiting.push_back(Candidate {
            target: target.clone(),
            endpoint,
            ping,
        });
    }

    /// Pings the addresses that were added since the last call.
    pub(super) fn ping(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        let (own, timeout) = (ctx.config.advertise.into(), ctx.config.swim.probe_timeout);
        for candidate in &mut self.waiting {
            if candidate.ping == Ping::Unsent && candidate.endpoint.addr != own {
                candidate.ping = Ping::Silent;
                for Addr(to) in candidate.endpoint.addrs() {
                    swim.shared.ping_join_target(ctx, to);
                }
                self.awaits_acks = true;
                ctx.arm_in(Timer::JoinPings, timeout.min(limits::JOIN_PING_WAIT_MAX));
            }
        }
    }

    pub(super) fn on_answer(&mut self, from: Addr) {
        for candidate in &mut self.waiting {
            if candidate.endpoint.has(from) {
                candidate.ping = Ping::Answered;
            }
        }
    }

    /// Returns the address to contact now, if there is one. `is_complete` is set if none will be added.
    pub(super) fn next(&mut self, is_complete: bool) -> Option<Candidate> {
        if let Some(index) = self.waiting.iter().position(|it| it.ping != Ping::Silent) {
            return self.waiting.remove(index);
        }
        // The last chance to find a member is taken with or without an ack.
        let is_last_chance = is_complete && self.waiting.len() == 1 && !self.has_found_member;
        if self.awaits_acks && !is_last_chance {
            return None;
        }
        if self.has_found_member {
            self.waiting.clear();
        }
        self.waiting.pop_front()
    }
}
