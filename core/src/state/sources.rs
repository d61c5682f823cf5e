//! Rate limits per source address.
//!
//! An undecodable packet costs one decryption attempt per key. So the node counts these packets in
//! [`Sources`]. Once a source reaches the limit, its packets are dropped unread for the rest of the
//! [`WINDOW`]. Addresses of live members are exempt, because an attacker could otherwise silence a
//! member by forging its address. `swim/budgets.rs` uses the same type to limit pings.
//!
//! The counts are kept in a hash table of fixed size. If two sources hash to the same bucket, only
//! the first is counted. So a source is never blocked for the packets of another [`network`].

use alloc::vec::Vec;
use core::hash::BuildHasher;
use core::net::IpAddr;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::base::hash_key::HashKey;
use crate::base::limits;
use crate::base::time::Time;
use crate::state::reminders::Reminders;
use crate::wire::WireError;

const WINDOW: Duration = Duration::from_secs(1);

/// Limits logging about sources that use another label or other keys. Two clusters that know each
/// other's addresses exchange packets every few seconds, which would fill the log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct OtherClusters(Reminders<u128, WireError>);

impl OtherClusters {
    /// Returns `true` if the error should be logged. See [`Reminders::should_log`].
    pub(crate) fn should_log(&mut self, now: Time, from: IpAddr, error: &WireError) -> bool {
        self.0.should_log(now, &network(from), error)
    }
}

/// Packet counts by source network.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Sources {
    key: HashKey,
    /// Number of packets in one window at which a source is blocked.
    limit: u32,
    /// A hash table with one source per bucket. Allocated when the first packet is counted.
    buckets: Vec<Option<Window>>,
    /// No source is blocked after this time.
    blocks_end: Time,
}

/// The count for one source during the [`WINDOW`] that starts at `since`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Window {
    network: u128,
    since: Time,
    packets: u32,
    /// Whether the source may exceed the limit. `false` until the limit is reached.
    is_exempt: bool,
}

impl Sources {
    pub(crate) const fn new(key: HashKey, limit: u32) -> Self {
        Self {
            key,
            limit,
            buckets: Vec::new(),
            blocks_end: Time::ZERO,
        }
    }

    /// Returns `true` if `from` has reached the limit in its current window and is not exempt.
    pub(crate) fn is_blocked(&self, now: Time, from: IpAddr) -> bool {
        // Every received packet gets here, so avoid hashing while nothing is blocked.
        if now >= self.blocks_end {
            return false;
        }
        let network = network(from);
        let source = self
            .buckets
            .get(self.bucket_index(network))
            .copied()
            .flatten();
        source.is_some_and(|source| {
            source.network == network
                && source.packets >= self.limit
                && !source.is_exempt
                && now.since(source.since) < WINDOW
        })
    }

    /// Counts a packet. Returns `true` if the source has reached the limit but is exempt.
    /// `is_exempt` is called with the source's [`network`].
    pub(crate) fn count(
        &mut self,
        now: Time,
        from: IpAddr,
        is_exempt: impl FnOnce(u128) -> bool,
    ) -> bool {
        if self.buckets.is_empty() {
            self.buckets.resize(limits::JUNK_SOURCES_MAX, None);
        }
        let network = network(from);
        let index = self.bucket_index(network);
        let Some(bucket) = self.buckets.get_mut(index) else {
            return false;
        };
        let current = bucket.filter(|source| now.since(source.since) < WINDOW);
        let mut source = match current {
            // On a collision, the earlier source keeps the bucket until its window ends.
            Some(source) if source.network != network => return false,
            Some(source) => source,
            None => Window {
                network,
                since: now,
                packets: 0,
                is_exempt: false,
            },
        };
        source.packets = source.packets.saturating_add(1);
        // `is_exempt` may scan the member table, so call it only once per window.
        if source.packets == self.limit {
            source.is_exempt = is_exempt(network);
            self.blocks_end = self.blocks_end.max(source.since + WINDOW);
        }
        *bucket = Some(source);
        source.is_exempt
    }

    fn bucket_index(&self, network: u128) -> usize {
        let hash = self.key.hash_one(network);
        usize::try_from(
            hash.checked_rem(self.buckets.len() as u64)
                .unwrap_or_default(),
        )
        .unwrap_or_default()
    }
}

/// Returns the part of an address that identifies a source: all of an IPv4 address, or the /64
/// prefix of an IPv6 address, because a host can choose the remaining bits freely.
pub(crate) fn network(ip: IpAddr) -> u128 {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits() >> 64 << 64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_host_has_as_many_addresses_of_ipv6_as_it_likes_and_counts_once() {
        let ip = |text: &str| text.parse::<IpAddr>().expect("an address");
        assert_eq!(
            network(ip("2001:db8::1")),
            network(ip("2001:db8::ffff:1:2:3"))
        );
        assert_ne!(network(ip("2001:db8::1")), network(ip("2001:db8:0:1::1")));
        assert_ne!(network(ip("10.0.0.1")), network(ip("10.0.0.2")));
        assert_eq!(network(ip("10.0.0.1")), network(ip("::ffff:10.0.0.1")));
    }
}
