//! Former members: those in the snapshot, and those that were forgotten after a long absence.
//!
//! After a restart they are contacted one by one until one responds (protocol.md 2.13, U-49). An
//! address without a host costs several seconds, and an attacker may have invented thousands of
//! members, so all of them are also pinged, many at a time. Later they are pinged from time to time
//! (`reconnect.rs`).

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::net::SocketAddr;
use core::ops::Bound;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::api::command::ExchangeError;
use crate::api::log::Log;
use crate::base::limits;
use crate::base::rng::Purpose;
use crate::base::sorted::SortedMap;
use crate::base::types::{GossipAddr, Name};
use crate::formats::snapshot::{Notice, Parsed};
use crate::serf::contacts::join::jitter;
use crate::state::ctx::Ctx;
use crate::state::timer::Timer;
use crate::swim::{ExchangeKind, Swim};

/// Number of times that the delay between rounds doubles: 30 s, then 1, 2, 4 and 8 minutes, with
/// the default `reconnect_interval`.
const DOUBLINGS_MAX: u32 = 4;
/// First delay between rounds if `reconnect_interval` is 0.
const INTERVAL: Duration = Duration::from_secs(30);

/// Former members of the cluster. Those that left or were pruned are not included.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FormerMembers {
    /// Indexed by name, because thousands of members may be forgotten at one time.
    peers: SortedMap<Name, Peer>,
    /// Members to contact in this round. `trying` is the one being contacted.
    round: VecDeque<(Name, GossipAddr)>,
    trying: Option<(Name, GossipAddr)>,
    rounds: u32,
    /// The last member that was pinged in alphabetical order, or `None` after the last one.
    called: Option<Name>,
    /// Set if the snapshot listed a live member, even only this node. The outcome is then logged
    /// even if no member can be contacted.
    named: bool,
    notices: (Vec<Notice>, u64),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Peer {
    addr: GossipAddr,
    /// Set if the member was alive according to the last information about it.
    alive: bool,
}

impl FormerMembers {
    /// Loads the members of the snapshot, except this node.
    pub(super) fn new(ctx: &Ctx<'_>, parsed: &Parsed) -> Self {
        let alive = parsed.book.alive().map(|peer| (peer, true));
        let failed = parsed.book.failed().map(|peer| (peer, false));
        Self {
            peers: failed
                .chain(alive)
                .filter(|((name, addr), _)| {
                    **name != ctx.config.name && !addr.is_same(ctx.config.advertise)
                })
                .map(|((name, addr), alive)| (name.clone(), Peer { addr: *addr, alive }))
                .collect(),
            called: Some(Name::from("")),
            named: parsed.book.alive().len() > 0,
            notices: (parsed.notices.clone(), parsed.notices_dropped),
            ..Self::default()
        }
    }

    /// Continues with the former members of a checkpoint.
    #[cfg(feature = "record")]
    pub(super) fn resumed(former: Vec<(Name, GossipAddr, bool)>) -> Self {
        let peers = former.into_iter();
        Self {
            peers: peers
                .map(|(name, addr, alive)| (name, Peer { addr, alive }))
                .collect(),
            ..Self::default()
        }
    }

    /// Returns the next members to ping. After a restart all are pinged once, and again as long as
    /// this node is alone.
    pub(super) fn next_called(&mut self, ctx: &Ctx<'_>) -> Vec<(Name, GossipAddr)> {
        if self.called.is_none() && !ctx.table.has_live_others() {
            self.called = Some(Name::from(""));
        }
        let Some(last) = self.called.take() else {
            return Vec::new();
        };
        let next = self
            .peers
            .range((Bound::Excluded(last), Bound::Unbounded))
            .take(limits::FORMER_PINGED_MAX);
        let next: Vec<_> = next.map(|(name, peer)| (name.clone(), peer.addr)).collect();
        self.called = next.last().map(|(name, _)| name.clone());
        next
    }

    /// Adds a failed member that is being forgotten. Returns `false` if there is no room.
    pub(super) fn remember(&mut self, name: &Name, addr: GossipAddr) -> bool {
        let fits = self.peers.len() < limits::SNAPSHOT_FAILED_MAX;
        if fits {
            self.peers.insert(name.clone(), Peer { addr, alive: false });
        }
        fits
    }

    /// Removes a member that came back, left or was pruned. Returns `true` if it was there.
    pub(super) fn forget(&mut self, name: &Name) -> bool {
        self.peers.remove(name).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Returns `true` if the snapshot listed a live member, even only this node.
    pub(super) const fn is_named(&self) -> bool {
        self.named
    }

    pub(super) fn len(&self) -> usize {
        self.peers.len()
    }

    pub(super) fn has(&self, name: &Name) -> bool {
        self.peers.contains_key(name)
    }

    /// Returns name and address of each member, and whether it was alive according to the last
    /// information about it.
    pub(in crate::serf) fn all(&self) -> impl Iterator<Item = (&Name, GossipAddr, bool)> {
        self.peers
            .iter()
            .map(|(name, peer)| (name, peer.addr, peer.alive))
    }

    /// Logs the problems found in the snapshot file.
    pub(crate) fn log_notices(&mut self, ctx: &mut Ctx<'_>) {
        let (notices, more) = core::mem::take(&mut self.notices);
        for notice in notices {
            ctx.log(Log::Snapshot(notice));
        }
        if more > 0 {
            ctx.log(Log::SnapshotMore(more));
        }
    }

    /// Starts a round: members that were alive come first, then failed ones, both in random order.
    pub(in crate::serf) fn begin_round(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        if !ctx.is_member() || ctx.table.has_live_others() || self.trying.is_some() {
            return;
        }
        let (mut alive, mut failed): (Vec<_>, Vec<_>) =
            self.all().partition(|&(_, _, alive)| alive);
        ctx.rng.shuffle(Purpose::SnapshotOrder, &mut alive);
        ctx.rng.shuffle(Purpose::SnapshotOrder, &mut failed);
        self.round = alive
            .into_iter()
            .chain(failed)
            .map(|(name, addr, _)| (name.clone(), addr))
            .collect();
        self.try_next_peer(ctx, swim);
    }

    fn try_next_peer(&mut self, ctx: &mut Ctx<'_>, swim: &mut Swim) {
        self.trying = self.round.pop_front();
        if let Some((name, addr)) = self.trying.clone() {
            ctx.log(Log::SnapshotPeer(name, addr.socket_addr()));
            return swim
                .streams()
                .contact(ctx, ExchangeKind::Snapshot, addr.socket_addr());
        }
        let base = ctx.config.serf.reconnect_interval;
        let base = if base.is_zero() { INTERVAL } else { base };
        let wait = base.saturating_mul(1 << self.rounds.min(DOUBLINGS_MAX));
        let wait = wait.saturating_add(jitter(ctx, wait / 2));
        self.rounds = self.rounds.saturating_add(1);
        ctx.log(Log::SnapshotRejoinFailed(Some(wait)));
        ctx.arm_in(Timer::SnapshotJoin, wait);
    }

    /// Handles the end of an exchange with a former member. One response is enough.
    pub(crate) fn on_exchange(
        &mut self,
        ctx: &mut Ctx<'_>,
        swim: &mut Swim,
        to: SocketAddr,
        result: &Result<(), ExchangeError>,
    ) {
        let Some((name, _)) = self.trying.take() else {
            return;
        };
        match result {
            Ok(()) => {
                ctx.log(Log::SnapshotRejoined(name, to));
                self.round.clear();
            }
            Err(error) => {
                ctx.log(Log::SnapshotPeerFailed(name, to, alloc::format!("{error}")));
                // Another member may have contacted us meanwhile.
                if ctx.is_member() && !ctx.table.has_live_others() {
                    self.try_next_peer(ctx, swim);
                }
            }
        }
    }
}
