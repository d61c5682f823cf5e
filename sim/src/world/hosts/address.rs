//! The address of a host, and the replacement of its node when that changes.

use std::net::SocketAddr;

use villein_core::{Output, Time};

use super::{Agent, Host, Hosts};
use crate::scenario::{Address, HostId, entropy, gossip_addr};

/// The state of an agent's scans (`../moves.rs`).
#[derive(Clone, Copy)]
pub(crate) struct AddressWatch {
    /// The true time of the next scan. Other scans in the schedule are stale.
    pub(crate) next_scan_at: Time,
    /// Set if the last scan has found the host at its other address.
    pub(crate) has_seen_move: bool,
}

impl Host {
    /// Returns the address from which the host sends.
    pub(crate) const fn address(&self) -> Address {
        self.address
    }

    /// Returns `true` if what is sent to this address of the host reaches it.
    pub(crate) fn has_address(&self, address: Address) -> bool {
        self.has_both_addresses || address == self.address
    }

    /// Returns the state of the scans, if a process makes any.
    pub(crate) fn address_watch(&self) -> Option<AddressWatch> {
        self.process()?.address_watch
    }
}

impl Hosts<'_> {
    /// Returns the current address of a host.
    pub(crate) fn addr(&self, host: HostId) -> SocketAddr {
        self[host].address.of(host)
    }

    /// Returns the address that a process on a host should announce.
    pub(crate) fn announced(&self, host: HostId) -> SocketAddr {
        let advertise = self.scenario.nodes[host.index()].advertise;
        advertise.unwrap_or_else(|| self.addr(host))
    }

    /// Returns the host that an address reaches now.
    pub(crate) fn at(&self, addr: SocketAddr) -> Option<HostId> {
        let (host, address) = self.scenario.owner(addr)?;
        self[host].has_address(address).then_some(host)
    }

    /// Returns `true` if a process still announces the address that its host has left.
    pub(crate) fn is_behind_move(&self, host: HostId) -> bool {
        let node = self[host].node();
        node.is_some_and(|it| it.config().advertise.socket_addr() != self.announced(host))
    }

    /// Switches a host to its other address. Its process does not know that yet.
    pub(crate) fn switch_address(&mut self, host: HostId, keep_old: bool, now: Time) {
        let state = &mut self.list[host.index()];
        state.address = state.address.other();
        state.has_both_addresses = keep_old;
        state.steady_since = now;
        self.faults.address_changes += 1;
    }

    /// Replaces the node of a host with one at the current address, and appends its first outputs.
    /// Returns its next deadline.
    pub(crate) fn move_node(
        &mut self,
        host: HostId,
        now: Time,
        outputs: &mut Vec<Output>,
    ) -> Option<Time> {
        let advertise = gossip_addr(&self.scenario.nodes[host.index()], self.addr(host));
        let state = &mut self.list[host.index()];
        let at = state.local(now).max(state.last_at);
        let entropy = entropy(self.seed, host, state.moves);
        let node = state.core()?.moved(at, advertise, &entropy, outputs);
        let node = Agent::Villein(node.expect("a node can have the address of its host"));
        let deadline = node.next_deadline();
        let process = state.process_mut()?;
        process.node = node;
        process.buffers.drop_work_of_old_node();
        state.moves += 1;
        // The revisions of the new table are unrelated to those of the old one, as after a restore.
        state.restores += 1;
        state.last_at = at;
        state.steady_since = now;
        deadline
    }
}
