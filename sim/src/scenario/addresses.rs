//! The addresses of the simulated hosts. They follow from a host's index: the first is
//! 10.0.0.1:7946. A host behind a NAT gateway also has a *mapped* address, which the others see,
//! and one that moves has a second address, starting with 10.1.0.1.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::{HostId, Nat, NodeSpec, Scenario};

/// The port of every simulated agent.
pub(crate) const PORT: u16 = 7946;

const FIRST: u32 = 0x0a00_0001;

/// Returns the address of a host, starting with 10.0.0.1. No socket is opened.
pub(crate) fn addr(host: HostId) -> SocketAddr {
    (Ipv4Addr::from(FIRST.saturating_add(host.0)), PORT).into()
}

/// Returns the host at an address. Returns `None` if the port is not the agent's, or if the cluster
/// has no such host.
pub(crate) fn host_at(addr: SocketAddr, hosts: usize) -> Option<HostId> {
    let IpAddr::V4(ip) = addr.ip() else {
        return None;
    };
    let place = u32::from(ip).checked_sub(FIRST)?;
    (addr.port() == PORT && (place as usize) < hosts).then_some(HostId(place))
}

/// The distance from a host's first address to its second one.
const SECOND_OFFSET: u32 = 1 << 16;

/// One of the two addresses of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Address {
    First,
    Second,
}

impl Address {
    pub(crate) fn of(self, host: HostId) -> SocketAddr {
        match self {
            Self::First => addr(host),
            Self::Second => addr(HostId(host.0 + SECOND_OFFSET)),
        }
    }

    pub(crate) const fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

impl Scenario {
    /// Returns the host that an address belongs to, whether or not the host is there now. Only a host
    /// that a step moves has a second address, so that other scenarios can use those as they like.
    pub(crate) fn owner(&self, addr: SocketAddr) -> Option<(HostId, Address)> {
        let count = self.nodes.len();
        let place = host_at(addr, SECOND_OFFSET as usize + count)?;
        let Some(host) = place.0.checked_sub(SECOND_OFFSET).map(HostId) else {
            return (place.index() < count).then_some((place, Address::First));
        };
        let moves = self.nodes[host.index()].moves;
        moves.then_some((host, Address::Second))
    }

    /// Returns the host of [`Self::owner`].
    pub(crate) fn host_with(&self, addr: SocketAddr) -> Option<HostId> {
        self.owner(addr).map(|(host, _)| host)
    }
}

/// The address of the first gateway, 100.64.0.1.
const FIRST_GATEWAY: u32 = 0x6440_0001;

/// The port that a gateway gives to the first host.
const FIRST_MAPPED_PORT: u32 = 20_000;

/// Returns the source address that a host's packets have outside its gateway.
pub(crate) fn mapped(host: HostId, nat: Nat) -> SocketAddr {
    let ip = Ipv4Addr::from(FIRST_GATEWAY + nat.gateway);
    (ip, (FIRST_MAPPED_PORT + host.0) as u16).into()
}

/// Returns the host that has this address outside its gateway.
pub(crate) fn mapped_host(addr: SocketAddr, nodes: &[NodeSpec]) -> Option<HostId> {
    let host = HostId(u32::from(addr.port()).checked_sub(FIRST_MAPPED_PORT)?);
    (mapped(host, nodes.get(host.index())?.nat?) == addr).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_and_hosts_are_one_to_one() {
        assert_eq!(addr(HostId(300)).to_string(), "10.0.1.45:7946");
        assert_eq!(host_at(addr(HostId(300)), 301), Some(HostId(300)));
        assert_eq!(host_at(addr(HostId(300)), 300), None);
        assert_eq!(host_at(SocketAddr::new(addr(HostId(0)).ip(), 1), 5), None);
    }
}
