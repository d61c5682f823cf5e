//! Discovered addresses that have not been joined yet, grouped by the host that announced them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::Announcement;

/// A bounded set of addresses from which each announcing host has the same chance. A host that
/// invents thousands of addresses therefore cannot hide the others.
#[derive(Debug)]
pub(super) struct Candidates {
    /// Never holds an empty set.
    by_host: BTreeMap<IpAddr, BTreeSet<SocketAddr>>,
    len: usize,
    max: usize,
}

impl Candidates {
    /// Returns an empty set for up to `max` addresses.
    pub(super) const fn new(max: usize) -> Self {
        Self {
            by_host: BTreeMap::new(),
            len: 0,
            max,
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds an address that `host` announced. If the set is full, it drops a random address of the
    /// host with the most. Returns `false` if the address was already present.
    pub(super) fn insert(&mut self, host: IpAddr, addr: SocketAddr) -> bool {
        if !self.by_host.entry(host).or_default().insert(addr) {
            return false;
        }
        self.len += 1;
        if self.len > self.max {
            self.evict();
        }
        true
    }

    fn evict(&mut self) {
        let most = self.by_host.values().map(BTreeSet::len).max();
        let mut largest_hosts = Vec::new();
        for (&host, addrs) in &self.by_host {
            if Some(addrs.len()) == most {
                largest_hosts.push(host);
            }
        }
        if let Some(host) = pick(largest_hosts)
            && let Some(addr) = self.pick_of(host)
        {
            self.remove(host, addr);
        }
    }

    /// Removes and returns a random address: first a host is chosen, then one of its addresses.
    pub(super) fn draw(&mut self) -> Option<SocketAddr> {
        let host = pick(self.by_host.keys().copied())?;
        let addr = self.pick_of(host)?;
        // Several hosts may have announced it.
        for host in self.by_host.keys().copied().collect::<Vec<_>>() {
            self.remove(host, addr);
        }
        Some(addr)
    }

    /// Returns all addresses, each with the host that announced it.
    pub(super) fn all(&self) -> Vec<Announcement> {
        self.by_host
            .iter()
            .flat_map(|(host, addrs)| addrs.iter().map(|&addr| Announcement { from: *host, addr }))
            .collect()
    }

    fn pick_of(&self, host: IpAddr) -> Option<SocketAddr> {
        pick(self.by_host.get(&host)?.iter().copied())
    }

    fn remove(&mut self, host: IpAddr, addr: SocketAddr) {
        let Some(addrs) = self.by_host.get_mut(&host) else {
            return;
        };
        self.len -= usize::from(addrs.remove(&addr));
        if addrs.is_empty() {
            self.by_host.remove(&host);
        }
    }
}

/// Returns one of the items at random.
fn pick<T>(items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>) -> Option<T> {
    let mut items = items.into_iter();
    // Without entropy the first item is used.
    let random = getrandom::u32().unwrap_or_default() as usize;
    items.nth(random.checked_rem(items.len())?)
}
