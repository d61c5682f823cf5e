//! The addresses of the hosts.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::HostId;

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
