//! The addresses of a join target, and the ports at which they are tried.
//!
//! If a target has no port, Serf uses its own bound port. Here the advertised port comes first,
//! because members behind NAT usually publish the same port. The bound port is tried if that fails
//! (U-138). SRV records and commands can name a port for each address, which is then the only one.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::api::config::Config;
use crate::base::limits;
use crate::base::types::{Addr, JoinTarget};
use crate::state::ctx::Ctx;

/// This node's two ports, at which a join target without a port is tried in this order.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ports {
    pub(super) advertised: u16,
    bound: u16,
}

impl Ports {
    pub(super) fn new(config: &Config, bind_port: Option<u16>) -> Self {
        let advertised = config.advertise.port();
        let bound = bind_port.unwrap_or(advertised);
        Self { advertised, bound }
    }

    /// Reads an address of a target.
    pub(super) fn endpoint(self, target: &JoinTarget, mut addr: SocketAddr) -> Endpoint {
        let has_two_ports = if addr.port() == 0 && target.lists_ports() {
            addr.set_port(self.advertised);
            self.bound != self.advertised
        } else {
            // If the default port changes the result, the target has no port.
            target.read(self.bound) != target.read(self.advertised)
        };
        let mut bound = addr;
        bound.set_port(self.bound);
        Endpoint {
            addr: Addr(addr),
            bound: has_two_ports.then_some(Addr(bound)),
        }
    }

    /// Reads the addresses that the driver has found for a target, in its order and without duplicates.
    pub(super) fn endpoints(
        self,
        ctx: &mut Ctx<'_>,
        target: &JoinTarget,
        addrs: &[SocketAddr],
    ) -> Vec<Endpoint> {
        let mut seen = BTreeSet::new();
        let all = addrs.iter().map(|&addr| self.endpoint(target, addr));
        let mut endpoints = Vec::from_iter(all.filter(|endpoint| seen.insert(endpoint.addr)));
        if endpoints.len() > limits::RESOLVED_MAX {
            let over = endpoints.drain(limits::RESOLVED_MAX..).len();
            ctx.count_dropped("addresses of one name", limits::RESOLVED_MAX, over as u64);
        }
        endpoints
    }
}

/// A host of a join target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Endpoint {
    /// The address that is tried first.
    pub(super) addr: Addr,
    /// The same host at the bound port, if nobody has named its port and this node's two ports differ.
    pub(super) bound: Option<Addr>,
}

impl Endpoint {
    /// Returns the one or two addresses at which its agent may be.
    pub(super) fn addrs(self) -> impl Iterator<Item = Addr> {
        [self.addr].into_iter().chain(self.bound)
    }

    pub(super) fn has(self, addr: Addr) -> bool {
        self.addr == addr || self.bound == Some(addr)
    }

    /// Returns the address to try after the dial of `failed`, if there is another one.
    pub(super) fn fallback(self, failed: Addr) -> Option<Addr> {
        self.bound.filter(|&bound| bound != failed)
    }
}
