//! Sends datagrams to askers that may be forged.
//!
//! An unproven asker gets only what its [`AddressBudget`] allows. A real one can exceed that within a
//! millisecond, for example at a member that many others have chosen as their relay. So if the member list
//! names the asker, further datagrams wait while this node pings it. A real asker answers, is then proven,
//! and gets them one round trip late. The victim of an attack gets a few pings per second, and nothing else.
//!
//! # Invariants
//!
//! - A datagram goes to an unproven address only if it has been charged to a budget.
//! - A datagram waits for at most a probe interval, and all together take at most
//!   [`limits::UNPROVEN_WAITING_BYTES_MAX`]. Those that never go are counted as dropped.
//! - While datagrams wait for a host, it is pinged [`PINGS_PER_WAIT`] times per probe interval, so that a
//!   lost ping or ack does not cost them all.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use crate::api::io::Activity;
use crate::base::limits;
use crate::base::time::Time;
use crate::base::types::{GossipAddr, Name, Slot};
use crate::state::address_budget::{AddressBudget, Exceeded, Listing};
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::Swim;
use crate::wire::{Message, SerfMessage, memberlist};

/// The memory that a waiting datagram counts for besides its message and the asker's name.
const OVERHEAD_BYTES: usize = 128;
const PINGS_PER_WAIT: u32 = 5;

/// Whose message a datagram has. Each kind has its own budget.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Kind {
    Own,
    Relayed,
}

impl Kind {
    /// Returns the name of the limit in the log.
    const fn what(self) -> &'static str {
        match self {
            Self::Own => "responses to unproven addresses",
            Self::Relayed => "relays to unproven addresses",
        }
    }
}

/// The member to which a datagram goes, as a query or a relay request names it.
#[derive(Clone, Copy)]
pub(super) struct Asker<'a> {
    pub(super) name: &'a Name,
    pub(super) addr: GossipAddr,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Waiting {
    since: Time,
    kind: Kind,
    name: Name,
    addr: GossipAddr,
    /// The message in memberlist's encoding.
    message: Box<[u8]>,
}

impl Waiting {
    /// Returns the memory that it counts for.
    fn bytes(&self) -> usize {
        self.message.len() + self.name.as_bytes().len() + OVERHEAD_BYTES
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(in crate::serf) struct Unproven {
    own: AddressBudget,
    relayed: AddressBudget,
    /// The datagrams that exceed the budget of their address, oldest first.
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
    /// The number of proofs when `waiting` was last tried. Only a new proof frees a datagram.
    tried_after: u64,
    /// The askers that [`Self::end_input`] will ping.
    busy: Vec<Slot>,
}

impl Unproven {
    pub(super) const fn new() -> Self {
        let total = limits::LISTED_RESPONSES_PER_SECOND_MAX;
        Self {
            own: AddressBudget::new(limits::UNPROVEN_RESPONSES_PER_SECOND_MAX, total),
            relayed: AddressBudget::new(limits::UNPROVEN_RELAYS_PER_SECOND_MAX, total),
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            tried_after: 0,
            busy: Vec::new(),
        }
    }

    const fn budget(&mut self, kind: Kind) -> &mut AddressBudget {
        match kind {
            Kind::Own => &mut self.own,
            Kind::Relayed => &mut self.relayed,
        }
    }

    /// Allows one datagram to an asker, and charges it if the asker is unproven.
    pub(super) fn admit(
        &mut self,
        ctx: &Ctx<'_>,
        kind: Kind,
        asker: Asker<'_>,
    ) -> Result<(), Exceeded> {
        let member = ctx.table.named_at(asker.name, asker.addr);
        if member.is_some_and(|(_, it)| it.is_proven) {
            return Ok(());
        }
        let budget = self.budget(kind);
        let result = budget.try_take(ctx.now, ctx.table, asker.addr, Listing::of(member));
        if result == Err(Exceeded::Own { is_first: true }) {
            self.busy.extend(member.map(|(slot, _)| slot));
        }
        result
    }

    /// Sends a message now, after the asker's proof, or not at all.
    pub(super) fn send(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: Kind,
        asker: Asker<'_>,
        message: SerfMessage,
    ) {
        let admitted = self.admit(ctx, kind, asker);
        self.finish(ctx, kind, asker, message, admitted);
    }

    /// Same as [`Self::send`], for a caller that has called [`Self::admit`] itself.
    pub(super) fn finish(
        &mut self,
        ctx: &mut Ctx<'_>,
        kind: Kind,
        asker: Asker<'_>,
        message: SerfMessage,
        admitted: Result<(), Exceeded>,
    ) {
        let Err(exceeded) = admitted else {
            return send_now(ctx, asker, message);
        };
        if matches!(exceeded, Exceeded::Own { .. })
            && ctx.table.named_at(asker.name, asker.addr).is_some()
        {
            let waiting = Waiting {
                since: ctx.now,
                kind,
                name: asker.name.clone(),
                addr: asker.addr,
                message: memberlist::encode_serf(&message).into(),
            };
            if self.waiting_bytes + waiting.bytes() <= limits::UNPROVEN_WAITING_BYTES_MAX {
                self.waiting_bytes += waiting.bytes();
                self.waiting.push_back(waiting);
                return;
            }
        }
        ctx.count_dropped(kind.what(), self.budget(kind).limit(exceeded), 1);
    }

    /// Sends the datagrams that a proof has freed, and pings the busy askers.
    pub(in crate::serf) fn end_input(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if self.waiting.is_empty() && self.busy.is_empty() {
            return;
        }
        let proofs = ctx.table.proofs.count();
        if core::mem::replace(&mut self.tried_after, proofs) != proofs {
            self.drop_expired(ctx);
            self.try_waiting(ctx);
        }
        for slot in core::mem::take(&mut self.busy) {
            if ctx.table.is_unproven(slot) {
                swim.shared.ping_unproven(ctx, slot);
            }
        }
        if !self.waiting.is_empty() {
            let pause = ctx.config.swim.probe_interval / PINGS_PER_WAIT;
            ctx.arm_if_idle(Timer::UnprovenAskers, ctx.now + pause);
        }
    }

    /// Handles [`Timer::UnprovenAskers`]. One asker per host is enough, and invented members must not
    /// multiply the pings to a victim.
    pub(in crate::serf) fn on_timer(&mut self, ctx: &mut Ctx<'_>) {
        self.drop_expired(ctx);
        let mut hosts = BTreeSet::new();
        let askers = self.waiting.iter().filter(|it| hosts.insert(it.addr.ip()));
        let members = askers.filter_map(|it| ctx.table.named_at(&it.name, it.addr));
        self.busy.extend(members.map(|(slot, _)| slot));
    }

    fn drop_expired(&mut self, ctx: &mut Ctx<'_>) {
        let patience = ctx.config.swim.probe_interval;
        let now = ctx.now;
        while let Some(expired) = self
            .waiting
            .pop_front_if(|it| now.since(it.since) > patience)
        {
            self.waiting_bytes -= expired.bytes();
            let kind = expired.kind;
            let limit = self.budget(kind).limit(Exceeded::Own { is_first: false });
            ctx.count_dropped(kind.what(), limit, 1);
        }
    }

    fn try_waiting(&mut self, ctx: &mut Ctx<'_>) {
        for waiting in core::mem::take(&mut self.waiting) {
            let asker = Asker {
                name: &waiting.name,
                addr: waiting.addr,
            };
            if self.admit(ctx, waiting.kind, asker).is_ok() {
                self.waiting_bytes -= waiting.bytes();
                if let Ok(message) = memberlist::decode_serf(&waiting.message) {
                    send_now(ctx, asker, message);
                }
            } else {
                self.waiting.push_back(waiting);
            }
        }
    }
}

fn send_now(ctx: &mut Ctx<'_>, asker: Asker<'_>, message: SerfMessage) {
    let to = ctx.to_named(asker.name, asker.addr);
    ctx.send(Activity::Serf, to, &[Message::Serf(message)]);
}
