//! The addresses of a join target, and the ports at which they are tried.
//!
//! If a target has no port, Serf uses its own bound port. Here the advertised port comes first,
//! because members behind NAT usually publish the same port. The bound port is tried if that fails
//! (U-138). SRV records and commands can name a port for each address, which is then the only one.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::base::types::{Addr, JoinTarget};

/// The two ports at which a join target without a port is tried, in this order.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Ports {
    pub(super) advertised: u16,
    pub(super) bound: u16,
}

impl Ports {
    /// Returns the two ports if they differ, and the target has none of its own.
    pub(super) fn of(self, target: &JoinTarget) -> Option<Self> {
        // If the default port changes the result, the target has no port.
        (target.read(self.bound) != target.read(self.advertised)).then_some(self)
    }

    /// Reads an address that the driver has found for a target.
    pub(super) fn endpoint(self, target: &JoinTarget, addr: SocketAddr) -> Endpoint {
        let mut addr = Addr(addr);
        let ports = if addr.0.port() == 0 && target.lists_ports() {
            addr.0.set_port(self.advertised);
            (self.bound != self.advertised).then_some(self)
        } else {
            self.of(target)
        };
        Endpoint { addr, ports }
    }

    /// Reads all addresses of a target, in the driver's order and without duplicates.
    pub(super) fn endpoints(self, target: &JoinTarget, addrs: &[SocketAddr]) -> Vec<Endpoint> {
        let mut seen = BTreeSet::new();
        let all = addrs.iter().map(|&addr| self.endpoint(target, addr));
        all.filter(|it| seen.insert(it.addr)).collect()
    }

    /// Returns the same host at both ports.
    pub(super) fn at(self, host: Addr) -> [Addr; 2] {
        [self.advertised, self.bound].map(|port| {
            let Addr(mut addr) = host;
            addr.set_port(port);
            Addr(addr)
        })
    }
}

/// An address of a join target.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Endpoint {
    pub(super) addr: Addr,
    /// Set if nobody has named its port, and this node's two ports differ.
    pub(super) ports: Option<Ports>,
}

impl Endpoint {
    /// Returns the one or two addresses at which its agent may be.
    pub(super) fn addrs(self) -> impl Iterator<Item = Addr> {
        let bound = self.ports.map(|ports| ports.at(self.addr)[1]);
        [self.addr].into_iter().chain(bound)
    }

    pub(super) fn has(self, addr: Addr) -> bool {
        self.addrs().any(|it| it == addr)
    }
}
