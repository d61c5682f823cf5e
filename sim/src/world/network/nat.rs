//! Gateways that translate addresses. A host behind one has another source address outside, and
//! only answers find their way in, unless the gateway forwards the host's own address.

use std::net::SocketAddr;

use super::Network;
use crate::scenario::{HostId, Nat, addr, host_at, mapped, mapped_host};

impl Network<'_> {
    /// Returns the gateway between a host and its peer, if the host is behind one.
    fn gateway(&self, host: HostId, peer: HostId) -> Option<Nat> {
        let nat = |host: HostId| self.scenario.nodes[host.index()].nat;
        let own = nat(host).filter(|_| self.has_begun)?;
        let is_shared = nat(peer).is_some_and(|other| other.gateway == own.gateway);
        (!is_shared).then_some(own)
    }

    /// Returns the source address that a receiver sees.
    pub(super) fn source(&self, from: HostId, to: HostId) -> SocketAddr {
        self.gateway(from, to)
            .map_or_else(|| addr(from), |nat| mapped(from, nat))
    }

    /// Returns the host that an address leads to.
    pub(super) fn receiver(&self, to: SocketAddr) -> Option<HostId> {
        let nodes = &self.scenario.nodes;
        host_at(to, nodes.len()).or_else(|| mapped_host(to, nodes))
    }

    /// Returns `true` if a gateway drops what a host sends to an address of another one.
    pub(super) fn is_unmapped(
        &self,
        (from, to): (HostId, HostId),
        address: SocketAddr,
        now: u64,
    ) -> bool {
        self.gateway(to, from)
            .is_some_and(|nat| match address == addr(to) {
                true => !nat.forward,
                false => !self.links.has_sent((to, from), nat.timeout, now),
            })
    }
}
