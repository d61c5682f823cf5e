//! Pings on a client's request ([`Command::Ping`](crate::Command::Ping)).
//!
//! A member that is listed as alive may have been unreachable for half a minute, because this node
//! may itself be cut off and has not yet given up on it. A client that acts on failures, such as
//! `serf watch`, therefore needs to know who answers *now*.
//!
//! ```text
//! request           probe timeout             probe interval
//!    |-- ping by UDP -->|-- silent ones by TCP -->|  the result, or earlier if all have answered
//! ```
//!
//! # Invariants
//!
//! - Every request gets exactly one [`Reply::Pinged`], after [`limits::PING_TIMEOUT_MAX`] at the latest.
//! - Only direct answers count. No relay is asked.
//! - The result changes no member's state and not the local health score.
//! - `OnDemandPings` is armed for the earliest step of all requests.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::command::Reply;
use crate::api::event::Status;
use crate::api::io::{Activity, RequestId};
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{Name, SeqNo};
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::pings::ping;
use crate::swim::shared::Shared;
use crate::wire::Message;

/// The requests that wait for answers.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OnDemandPings {
    requests: Vec<Pending>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Pending {
    id: RequestId,
    /// The members that have not answered. A member's datagram and stream share a sequence number.
    silent: Vec<(SeqNo, Name)>,
    answered: Vec<Name>,
    /// When the silent members are pinged over a stream. `None` once that is done.
    streams_at: Option<Time>,
    deadline: Time,
}

impl OnDemandPings {
    /// Sends the datagrams of a request.
    pub(super) fn start(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &mut Shared,
        id: RequestId,
        mut names: Vec<Name>,
    ) {
        if self.requests.len() >= limits::PING_REQUESTS_MAX {
            ctx.count_dropped("ping requests", limits::PING_REQUESTS_MAX, 1);
            names.clear();
        }
        names.truncate(limits::PING_NODES_MAX);
        names.sort();
        names.dedup();
        let swim = &ctx.config.swim;
        let timeout = swim.probe_interval.min(limits::PING_TIMEOUT_MAX);
        let mut request = Pending {
            id,
            silent: Vec::new(),
            answered: Vec::new(),
            streams_at: Some(ctx.now + swim.probe_timeout.min(timeout / 2)),
            deadline: ctx.now + timeout,
        };
        for name in names {
            if name == ctx.config.name {
                request.answered.push(name);
            } else if let Some(seq) = send_datagram(ctx, shared, &name) {
                request.silent.push((seq, name));
            }
        }
        self.requests.push(request);
        self.finish_and_rearm(ctx);
    }

    /// Handles an ack from a datagram or a stream. Returns `false` if it belongs to no request.
    pub(super) fn on_ack(&mut self, ctx: &mut Ctx<'_>, seq: SeqNo) -> bool {
        for request in &mut self.requests {
            if let Some(index) = request.silent.iter().position(|(it, _)| *it == seq) {
                let (_, name) = request.silent.remove(index);
                request.answered.push(name);
                self.finish_and_rearm(ctx);
                return true;
            }
        }
        false
    }

    pub(super) fn on_timer(&mut self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        for request in &mut self.requests {
            if request.streams_at.take_if(|at| *at <= ctx.now).is_some() {
                request.open_streams(ctx, shared);
            }
        }
        self.finish_and_rearm(ctx);
    }

    fn finish_and_rearm(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now;
        let is_over = |it: &mut Pending| it.silent.is_empty() || it.deadline <= now;
        for request in self.requests.extract_if(.., is_over) {
            ctx.reply(request.id, Reply::Pinged(request.answered));
        }
        let next_step = |it: &Pending| it.streams_at.unwrap_or(it.deadline);
        match self.requests.iter().map(next_step).min() {
            Some(at) => ctx.arm(Timer::OnDemandPings, at),
            None => ctx.timers.disarm(Timer::OnDemandPings),
        }
    }
}

impl Pending {
    fn open_streams(&self, ctx: &mut Ctx<'_>, shared: &mut Shared) {
        for (seq, name) in &self.silent {
            // Clients must not use up the streams that probes and joins need.
            if shared.streams.has_spare()
                && let Some(to) = ctx.table.named(name).map(|it| it.socket_addr())
            {
                let ping = ping(ctx.config, *seq, name);
                shared.streams.open_ping(ctx, to, ping, self.deadline);
            }
        }
    }
}

/// Pings a member over UDP. Returns `None` if it is not listed, or if its address has had too many
/// pings.
fn send_datagram(ctx: &mut Ctx<'_>, shared: &mut Shared, name: &Name) -> Option<SeqNo> {
    let slot = ctx.table.slot(name)?;
    if ctx.table.find(slot)?.status == Status::None {
        return None;
    }
    let to = ctx.to_slot(slot)?;
    if !shared.budgets.may_ping(ctx, to.addr) {
        return None;
    }
    let seq = shared.pings.new_seq(ctx.rng);
    let ping = Message::Ping(ping(ctx.config, seq, name));
    // As `Activity::Probe`, a send error would count against the running probe.
    ctx.send(Activity::Serf, to, &[ping]);
    Some(seq)
}
