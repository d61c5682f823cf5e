//! The rate limit for traffic that a forged or replayed message can cause (threat-model.md).
//!
//! An attacker can name any address as the one to answer, and can invent members there. But in a large
//! cluster most real members are unproven too, and a budget that they all share would be used up as soon as
//! they act together. So each address has a budget of its own, and only the rest is shared:
//!
//! | Per second | Limit |
//! |---|---|
//! | One address | `per_address` |
//! | All ports of a host on which no member is proven | `per_address` |
//! | All addresses that the member list does not name | `per_address` |
//! | All addresses that it names | `total` |
//!
//! A host is one IP address, also with IPv6, where a whole cluster may be in one subnet. A proven member
//! shows that its host belongs to the cluster, and such a host may run many agents.
//!
//! # Invariants
//!
//! - Every message that is allowed is counted for its address and its host.
//! - Only such a message adds an entry, so the two shared limits also bound the memory.

use alloc::collections::BTreeMap;
use core::net::IpAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::time::Time;
use crate::base::token_bucket::TokenBucket;
use crate::base::types::GossipAddr;
use crate::state::ctx::Ctx;
use crate::state::members::Table;

const WINDOW: Duration = Duration::from_secs(1);

/// Whether the member list names an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    Listed,
    Unlisted,
}

impl Listing {
    /// Converts the result of looking up a member.
    pub(crate) fn of<T>(member: Option<T>) -> Self {
        member.map_or(Self::Unlisted, |_| Self::Listed)
    }
}

/// The limit that a message would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exceeded {
    /// That of its address or host. `is_first` is set once per second for each of them.
    Own { is_first: bool },
    /// That of all unlisted addresses.
    Unlisted,
    /// That of all listed addresses.
    Total,
}

/// The budgets for one kind of message. Kinds do not share one, so that a flood of responses, for
/// example, blocks no indirect ping.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AddressBudget {
    per_address: u32,
    total: u32,
    unlisted: TokenBucket,
    /// The start of the [`WINDOW`] that the following fields count.
    since: Time,
    listed: u32,
    hosts: BTreeMap<u128, Host>,
    addresses: BTreeMap<(u128, u16), Usage>,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Usage {
    messages: u32,
    was_exceeded: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Host {
    usage: Usage,
    has_proven: bool,
    /// The number of proofs when the proven members were last searched for this host. A flood must not
    /// cause a search for each of its packets.
    searched_after: u64,
}

impl AddressBudget {
    pub(crate) const fn new(per_address: u32, total: u32) -> Self {
        Self {
            per_address,
            total,
            unlisted: TokenBucket::new(per_address),
            since: Time::ZERO,
            listed: 0,
            hosts: BTreeMap::new(),
            addresses: BTreeMap::new(),
        }
    }

    /// Charges one message. If it exceeds a limit, counts it as dropped and returns `false`.
    pub(crate) fn take_one(
        &mut self,
        ctx: &mut Ctx<'_>,
        addr: GossipAddr,
        listing: Listing,
        what: &'static str,
    ) -> bool {
        let result = self.try_take(ctx.now, ctx.table, addr, listing);
        if let Err(exceeded) = result {
            ctx.count_dropped(what, self.limit(exceeded), 1);
        }
        result.is_ok()
    }

    /// Charges one message, unless it exceeds a limit.
    pub(crate) fn try_take(
        &mut self,
        now: Time,
        table: &Table,
        addr: GossipAddr,
        listing: Listing,
    ) -> Result<(), Exceeded> {
        if now.since(self.since) >= WINDOW {
            self.since = now;
            self.listed = 0;
            self.hosts.clear();
            self.addresses.clear();
        }
        match listing {
            Listing::Listed if self.listed >= self.total => return Err(Exceeded::Total),
            Listing::Unlisted if self.unlisted.left(now) == 0 => return Err(Exceeded::Unlisted),
            Listing::Listed | Listing::Unlisted => (),
        }
        let ip = addr.ip();
        let host = self.hosts.entry(bits(ip)).or_default();
        if host.usage.messages >= self.per_address && !host.has_proven(table, ip) {
            return Err(host.usage.exceed());
        }
        let usage = self.addresses.entry((bits(ip), addr.port())).or_default();
        if usage.messages >= self.per_address {
            return Err(usage.exceed());
        }
        usage.messages += 1;
        host.usage.messages += 1;
        match listing {
            Listing::Listed => self.listed += 1,
            Listing::Unlisted => self.unlisted.take(now, 1),
        }
        Ok(())
    }

    /// Returns the value of a limit, for the log.
    pub(crate) const fn limit(&self, exceeded: Exceeded) -> usize {
        match exceeded {
            Exceeded::Own { .. } | Exceeded::Unlisted => self.per_address as usize,
            Exceeded::Total => self.total as usize,
        }
    }
}

impl Usage {
    const fn exceed(&mut self) -> Exceeded {
        let is_first = !core::mem::replace(&mut self.was_exceeded, true);
        Exceeded::Own { is_first }
    }
}

impl Host {
    fn has_proven(&mut self, table: &Table, ip: IpAddr) -> bool {
        let proofs = table.proofs.count();
        if !self.has_proven && self.searched_after != proofs {
            self.searched_after = proofs;
            self.has_proven = table.has_proven_on(ip);
        }
        self.has_proven
    }
}

/// Returns an IP address as the key of a map.
const fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}
