//! Reconnecting: contacts addresses that probably belong to this cluster although no live member
//! has them.
//!
//! The halves of a partitioned cluster stay apart unless one of them reconnects. Each node
//! therefore pings absent addresses, once per [`ping_interval`] with probability `absent /
//! alive`. Here `alive` counts only live members that know the address. The cluster thus tries each
//! about once per interval, or less often if there are more than live members. A response is
//! followed by a push/pull.
//!
//! Every tenth ping uses a stream, because a network may lose all datagrams. Upstream starts a
//! push/pull without a ping. That merges two clusters if a host of the first gets the address of a
//! failed member of the second. A ping here names the member, so no other agent responds to it.
//! Join targets have no known name, so every tenth try contacts them without a ping. They include
//! the address of a failed member through which an operator has joined this node ([`EntryPoints`]).
//!
//! [`EntryPoints`]: crate::serf::contacts::entry_points::EntryPoints

use alloc::vec::Vec;
use core::net::SocketAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::event::Status;
use crate::api::io::StreamError;
use crate::api::log::Log;
use crate::base::rng::Purpose;
use crate::base::sorted::SortedSet;
use crate::base::time::Time;
use crate::base::types::{Addr, GossipAddr, Name, Slot};
use crate::serf::contacts::Contacts;
use crate::state::ctx::Ctx;
use crate::state::members::{Member, Table};
use crate::state::reminders::Reminders;
use crate::state::timer::Timer;
use crate::swim::{ExchangeKind, Swim, phase};

/// Number of pings per `reconnect_interval`. The default of 30 s gives one ping every 3 s.
const PINGS_PER_INTERVAL: u32 = 10;

/// The state of this node's attempts to reach absent addresses.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Reconnects {
    /// Timer phase, random for each node. Otherwise all nodes that saw the same failure would ping
    /// at the same moment.
    phase: Time,
    /// Counts the tries; each [`PINGS_PER_INTERVAL`]-th uses a stream.
    tries: u32,
    /// The addresses that were pinged last, and whether that was logged.
    pinged: Vec<(Absent, bool)>,
    /// When this node last contacted an agent because that agent had pinged it.
    called_back: Option<Time>,
    /// Join targets that respond although no member advertises their address, such as load
    /// balancers. They get no datagram pings, because each response would start a push/pull.
    aliases: SortedSet<Addr>,
    /// Join targets that accepted the connection and then refused the exchange. Each is logged
    /// once.
    refused: SortedSet<Addr>,
    /// Failed members at whose address another agent may run.
    replaced: Reminders<Name, ()>,
    /// Members whose name a second agent still uses, at the address from which it has moved.
    duplicates: Reminders<Name, ()>,
}

impl Reconnects {
    pub(super) fn new(ctx: &mut Ctx<'_>) -> Self {
        let interval = ping_interval(ctx);
        let tries = ctx
            .rng
            .index(Purpose::Reconnect, PINGS_PER_INTERVAL as usize);
        Self {
            phase: phase(ctx.rng, interval, ctx.now),
            tries: tries as u32,
            ..Self::default()
        }
    }

    /// Forgets how a join target responded.
    pub(super) fn forget(&mut self, addr: GossipAddr) {
        self.aliases.remove(&Addr::from(addr));
        self.refused.remove(&Addr::from(addr));
    }
}

/// An absent address to contact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Absent {
    /// The member that had the address; `None` for a join target.
    name: Option<Name>,
    addr: Addr,
}

impl Absent {
    fn new(name: Option<&Name>, addr: impl Into<Addr>) -> Self {
        Self {
            name: name.cloned(),
            addr: addr.into(),
        }
    }

    fn log(&self, ctx: &mut Ctx<'_>, refused: &SortedSet<Addr>) {
        match &self.name {
            Some(name) => ctx.log(Log::Reconnect(name.clone(), self.addr.0)),
            None if !refused.contains(&self.addr) => ctx.log(Log::ReconnectTarget(self.addr.0)),
            None => (),
        }
    }
}

/// Why an address counts as absent.
#[derive(Clone, Copy)]
enum Kind {
    Failed,
    Former,
    Target,
    EntryPoint,
}

impl Contacts {
    /// Arms the timer for the next try if there is an absent address.
    pub(in crate::serf) fn arm_reconnect(&self, ctx: &mut Ctx<'_>) {
        let interval = ping_interval(ctx);
        if interval.is_zero() || !ctx.is_member() || ctx.timers.is_armed(Timer::Reconnect) {
            return;
        }
        let is_idle =
            ctx.table.failed().is_empty() && self.departures.is_empty() && self.former.is_empty();
        if !is_idle
            || !self
                .absent_targets(ctx.table, ctx.config.advertise)
                .is_empty()
        {
            ctx.arm(
                Timer::Reconnect,
                ctx.now.next_on_grid(self.reconnects.phase, interval),
            );
        }
    }

    pub(in crate::serf) fn on_reconnect(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !ctx.is_member() || (self.awaits_join(ctx) && !self.retries_join(ctx)) {
            return;
        }
        self.reconnects.pinged.clear();
        swim.shared.pings.forget_absent();
        self.reconnects.tries = self.reconnects.tries.wrapping_add(1);
        let by_stream = self.reconnects.tries.is_multiple_of(PINGS_PER_INTERVAL);
        match self.draw_absent(ctx, by_stream) {
            Some(absent) => {
                let Addr(to) = absent.addr;
                if by_stream {
                    absent.log(ctx, &self.reconnects.refused);
                }
                if by_stream && absent.name.is_none() && !self.awaits_join(ctx) {
                    swim.streams().contact(ctx, ExchangeKind::Reconnect, to);
                } else {
                    self.ping_absent(ctx, swim, absent, by_stream);
                }
            }
            None if by_stream => ctx.log(Log::ReconnectThrottled),
            None => (),
        }
        for (name, addr) in self.former.next_called(ctx) {
            let absent = Absent::new(Some(&name), addr);
            if self
                .reconnects
                .pinged
                .iter()
                .all(|(pinged, _)| *pinged != absent)
            {
                self.ping_absent(ctx, swim, absent, false);
            }
        }
        self.ping_departed(ctx, swim, by_stream);
        self.arm_reconnect(ctx);
    }

    /// Pings members that others forced to leave, and with `by_stream` also a former address. These
    /// pings use a stream, because a firewall may pass only TCP since the outage.
    fn ping_departed(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, by_stream: bool) {
        let forced = self.departures.draw(ctx).into_iter();
        let forced = forced.filter_map(|slot| Some((slot, ctx.table.find(slot)?.identity.addr)));
        let mut departed: Vec<(Slot, GossipAddr)> = forced.collect();
        if by_stream {
            departed.extend(self.departures.draw_moved(ctx));
        }
        for (slot, addr) in departed {
            if let Some(member) = ctx.table.find(slot)
                && !is_live(ctx, Addr::from(addr))
            {
                let absent = Absent::new(Some(member.name()), addr);
                swim.shared
                    .ping_absent(ctx, absent.name.as_ref(), absent.addr.0, by_stream);
                self.reconnects.pinged.push((absent, false));
            }
        }
    }

    fn ping_absent(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim, absent: Absent, by_stream: bool) {
        swim.shared
            .ping_absent(ctx, absent.name.as_ref(), absent.addr.0, by_stream);
        self.reconnects.pinged.push((absent, by_stream));
    }

    /// Draws an absent address, or returns `None` if it is another member's turn. Each kind gets an
    /// equal share, so that thousands of forgotten members do not delay the others. Each address of
    /// a kind is drawn with probability `1 / alive`, or less if there are too many. For entry
    /// points it is `1 / sqrt(alive)`, because only one member or all of them may have joined
    /// there.
    fn draw_absent(&self, ctx: &mut Ctx<'_>, by_stream: bool) -> Option<Absent> {
        let mut targets = self.absent_targets(ctx.table, ctx.config.advertise);
        let mut entries = self.entry_points.of(ctx.table.failed_members());
        entries.retain(|addr| !targets.contains(addr));
        if !by_stream {
            let is_silent = |addr: &Addr| {
                self.reconnects.aliases.contains(addr) || self.reconnects.refused.contains(addr)
            };
            targets.retain(|addr| !is_silent(addr));
            entries.retain(|addr| !is_silent(addr));
        }
        let kinds = [
            (Kind::Failed, ctx.table.failed().len()),
            (Kind::Former, self.former.len()),
            (Kind::Target, targets.len()),
            (Kind::EntryPoint, entries.len()),
        ];
        let kinds: Vec<(Kind, usize)> = kinds.into_iter().filter(|&(_, count)| count > 0).collect();
        let &(kind, count) = kinds.get(ctx.rng.index(Purpose::Reconnect, kinds.len()))?;
        let place = ctx.rng.index(Purpose::Reconnect, count);
        let live = ctx.table.live().len();
        let (absent, alive) = match kind {
            Kind::Failed => {
                let member = ctx.table.entry(*ctx.table.failed().iter().nth(place)?)?;
                let absent = Absent::new(Some(member.name()), member.identity.addr);
                (absent, witnesses(ctx, member.status_since))
            }
            Kind::Former => {
                let (name, addr, _) = self.former.all().nth(place)?;
                (Absent::new(Some(name), addr), live)
            }
            Kind::Target => (Absent::new(None, *targets.get(place)?), live),
            Kind::EntryPoint => (Absent::new(None, *entries.get(place)?), live.isqrt()),
        };
        // The kind was drawn with probability `1 / kinds`, which the first factor makes up for.
        let (share, alive) = ((kinds.len() * count) as u64, alive.max(1) as u64);
        let is_turn = ctx.rng.ratio(Purpose::Reconnect, share, alive);
        (is_turn && !is_live(ctx, absent.addr)).then_some(absent)
    }

    /// Returns the addresses that a node without other members should have joined: absent join
    /// targets, and members that were alive before its restart.
    pub(crate) fn missed_addrs(&self, table: &Table, own: GossipAddr) -> SortedSet<Addr> {
        let former = self
            .former
            .all()
            .filter(|&(.., alive)| alive)
            .map(|(_, addr, _)| Addr::from(addr));
        self.absent_targets(table, own)
            .into_iter()
            .chain(former)
            .collect()
    }

    /// Returns the join targets whose address no live member has. Addresses of members that left or
    /// were pruned are excluded.
    pub(crate) fn absent_targets(&self, table: &Table, own: GossipAddr) -> Vec<Addr> {
        let mut targets = self.joins.target_addrs(own);
        if targets.is_empty() {
            return Vec::new();
        }
        for (_, member) in table.entries() {
            let is_absent = match member.status {
                Status::Failed => true,
                Status::None => self.former.has(member.name()),
                Status::Alive | Status::Leaving | Status::Left => false,
            };
            if !is_absent {
                targets.remove(&Addr::from(member.identity.addr));
            }
        }
        targets.into_iter().collect()
    }

    /// Handles the response of an absent address to a ping: starts a push/pull, or the next
    /// retry-join if this node has not joined yet. One answer is enough, because its sender
    /// probably knows the others. A push/pull with each of them would be too much if a large
    /// cluster restarts.
    pub(in crate::serf) fn on_absent_answer(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        addr: GossipAddr,
    ) {
        let addr = Addr::from(addr);
        if !ctx.is_member() || is_live(ctx, addr) {
            return;
        }
        let answered = core::mem::take(&mut self.reconnects.pinged)
            .into_iter()
            .find(|(absent, _)| absent.addr == addr);
        if let Some((absent, is_logged)) = answered {
            let namesake = absent.name.as_ref().and_then(|name| ctx.table.named(name));
            if let Some(member) = namesake.filter(|member| member.status == Status::Alive) {
                let (name, known_at) = (member.name().clone(), member.identity.addr);
                if self.reconnects.duplicates.is_news(ctx.now, &name, &()) {
                    ctx.log(Log::NameInTwoClusters(
                        name,
                        known_at,
                        GossipAddr::from(addr.0),
                    ));
                }
                return;
            }
            if !is_logged {
                absent.log(ctx, &self.reconnects.refused);
            }
            if absent.name.is_none() && self.awaits_join(ctx) {
                if ctx.timers.is_armed(Timer::RetryJoin) {
                    ctx.arm(Timer::RetryJoin, ctx.now);
                }
                return;
            }
            swim.streams().contact(ctx, ExchangeKind::Reconnect, addr.0);
        }
    }

    /// Contacts an agent that pinged this node but is not a member here. That agent lists this node
    /// as a member. This node may have restarted too quickly to be noticed, or its peers cannot
    /// reach that agent.
    pub(in crate::serf) fn on_unknown_sender(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        addr: GossipAddr,
    ) {
        let pause = ping_interval(ctx);
        let is_due = self
            .reconnects
            .called_back
            .is_none_or(|last| ctx.now.since(last) >= pause);
        // The member that we are joining may ping us before its answer arrives. Unreachable targets
        // can take a minute.
        let is_free =
            ctx.is_member() && !self.joins.is_fresh(ctx.now, ctx.config.swim.probe_interval);
        if is_free && is_due && !pause.is_zero() && !addr.is_same(ctx.config.advertise) {
            self.reconnects.called_back = Some(ctx.now);
            ctx.log(Log::CallBack(addr.socket_addr()));
            swim.streams()
                .contact(ctx, ExchangeKind::Reconnect, addr.socket_addr());
        }
    }

    /// Handles the end of a push/pull with an absent address. Success shows in the membership.
    pub(crate) fn on_reconnect_end(
        &mut self,
        ctx: &mut Ctx<'_>,
        to: SocketAddr,
        result: &Result<(), ExchangeError>,
    ) {
        let addr = Addr(to);
        let is_target = self.entry_points.contains(addr)
            || self
                .joins
                .target_addrs(ctx.config.advertise)
                .contains(&addr);
        match result {
            Ok(()) => {
                self.log_successor(ctx, addr);
                self.reconnects.refused.remove(&addr);
                if is_target && !is_live(ctx, addr) {
                    self.reconnects.aliases.insert(addr);
                }
            }
            Err(error) => {
                self.reconnects.aliases.remove(&addr);
                if is_target && is_refusal(error) {
                    if self.reconnects.refused.insert(addr) {
                        ctx.log(Log::OtherCluster(to, alloc::format!("{error}")));
                    }
                } else {
                    ctx.log(Log::ReconnectFailed(to, alloc::format!("{error}")));
                }
            }
        }
    }

    /// Logs that a live member has the address of a failed one.
    fn log_successor(&self, ctx: &mut Ctx<'_>, addr: Addr) {
        let is_there = |member: &&Member| Addr::from(member.identity.addr) == addr;
        let failed = ctx.table.failed_members().find(is_there);
        let live = ctx.table.live_others().find(is_there);
        if let Some((failed, live)) = failed.zip(live) {
            ctx.log(Log::Successor(
                live.name().clone(),
                failed.name().clone(),
                addr.0,
            ));
        }
    }

    /// Logs that something at a failed member's address accepts connections but does not answer to
    /// the member's name.
    pub(in crate::serf) fn on_absent_rejected(&mut self, ctx: &mut Ctx<'_>, addr: GossipAddr) {
        let mut pinged = self.reconnects.pinged.iter();
        if let Some((absent, _)) = pinged.find(|(absent, _)| absent.addr == Addr::from(addr))
            && let Some(name) = absent.name.clone()
            && self.reconnects.replaced.is_news(ctx.now, &name, &())
        {
            ctx.log(Log::AddressTaken(name, addr.socket_addr()));
        }
    }
}

/// Returns the time between two pings to absent addresses.
fn ping_interval(ctx: &Ctx<'_>) -> Duration {
    ctx.config.serf.reconnect_interval / PINGS_PER_INTERVAL
}

/// Returns the number of live members that were present when another one failed. Members that
/// joined later do not know its address.
pub(super) fn witnesses(ctx: &Ctx<'_>, failed: Time) -> usize {
    ctx.table
        .live_members()
        .filter(|member| member.status_since <= failed)
        .count()
}

/// Returns `true` if a live member has the address.
fn is_live(ctx: &Ctx<'_>, addr: Addr) -> bool {
    ctx.table
        .live_members()
        .any(|member| Addr::from(member.identity.addr) == addr)
}

/// Returns `true` if the peer accepted the connection and then refused the exchange. An agent with
/// another label closes the connection without a response. The response of an agent with other keys
/// cannot be decrypted.
const fn is_refusal(error: &ExchangeError) -> bool {
    match error {
        ExchangeError::Stream(StreamError::Closed | StreamError::Reset)
        | ExchangeError::Unread(StreamError::Closed | StreamError::Reset)
        | ExchangeError::Wire(_)
        | ExchangeError::Remote(_) => true,
        ExchangeError::Stream(_)
        | ExchangeError::Unread(_)
        | ExchangeError::Dial { .. }
        | ExchangeError::TimedOut
        | ExchangeError::Incompatible { .. }
        | ExchangeError::Busy => false,
    }
}
