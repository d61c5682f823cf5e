//! Gateways that translate addresses. A host behind one has another source address outside, and
//! only answers find their way in, unless the gateway forwards the host's own address.

use std::net::SocketAddr;

use villein_core::Time;

use super::Network;
use crate::scenario::{Address, HostId, Nat, Route, addr, mapped, mapped_host};

impl Network<'_> {
    /// Returns the gateway between a host and its peer, if the host is behind one.
    fn gateway(&self, host: HostId, peer: HostId) -> Option<Nat> {
        if !self.has_begun {
            return None;
        }
        let own = self.scenario.nodes[host.index()].nat?;
        match self.scenario.nodes[peer.index()].nat {
            Some(other) if other.gateway == own.gateway => None,
            Some(_) | None => Some(own),
        }
    }

    /// Returns the source address that a receiver sees.
    pub(super) fn source(&self, route: Route, address: Address) -> SocketAddr {
        match self.gateway(route.from, route.to) {
            Some(nat) => mapped(route.from, nat),
            None => address.of(route.from),
        }
    }

    /// Returns the host that an address leads to.
    pub(super) fn receiver(&self, to: SocketAddr) -> Option<HostId> {
        let nodes = &self.scenario.nodes;
        self.scenario
            .host_with(to)
            .or_else(|| mapped_host(to, nodes))
    }

    /// Returns `true` if the receiver's gateway drops what is sent to `address`, which is the
    /// receiver's own or its translated one.
    pub(super) fn is_unmapped(&self, route: Route, address: SocketAddr, now: Time) -> bool {
        let Some(nat) = self.gateway(route.to, route.from) else {
            return false;
        };
        if address == addr(route.to) {
            !nat.forward
        } else {
            !self.links.is_answer(route, nat.timeout, now)
        }
    }
}
