//! The moves of hosts to their other address in a random scenario. Times are in milliseconds.
//!
//! Members find each other only through an address that they know. So at most half of the hosts move
//! during the faults, and those that are join targets return before the calm phase.

use super::{Profile, RandomScenario, some_of};
use crate::scenario::{Address, HostId};
use crate::scenario::{CONFIRM_INTERVAL, SCAN_INTERVAL};

/// The longest time that an agent takes to notice a move, in milliseconds.
const FOLLOWING: u64 = (SCAN_INTERVAL.as_millis() + CONFIRM_INTERVAL.as_millis()) as u64;

impl RandomScenario {
    /// Moves some hosts around the times of the faults, in three of ten scenarios.
    pub(super) fn move_hosts(&mut self, faults: &[u64]) {
        if !self.operations.chance(30) {
            return;
        }
        let movers = some_of(&self.names, &mut self.operations);
        for _ in 0..=self.operations.below(4) {
            let span = self.operations.one_of(&[10, 1_000, 4_000]);
            let at = self.operations.one_of(faults) - span + self.operations.below(4 * span);
            if self.operations.chance(20) {
                self.switch(at, &movers);
            } else {
                let one = self.operations.one_of(&movers);
                self.switch(at, &[one]);
            }
        }
        for (node, name) in self.names.iter().enumerate() {
            self.gone[node] |= movers.contains(name);
        }
    }

    /// Moves the hosts back that others know only as join targets.
    pub(super) fn return_to_seed_addresses(&mut self, at: u64) {
        let away = self.seeds.iter().filter(|it| self.at_second.contains(*it));
        let away = Vec::from_iter(away.cloned());
        if !away.is_empty() {
            self.switch(at, &away);
        }
    }

    /// Moves one member of a healthy cluster. Returns the time by which all must have followed.
    pub(super) fn move_in_calm(&mut self, at: u64, profile: Profile) -> u64 {
        let node = self.operations.index(self.names.len());
        let (host, name) = (self.final_hosts[node].clone(), &self.final_names[node]);
        let followed = at + FOLLOWING + profile.converges;
        let addresses = format!("addresses = {{ {name} = {host:?} }}");
        self.writer.expect_by(followed, &addresses);
        self.switch(at, &[host]);
        followed + 15_000
    }

    /// Returns the time by which all agents are at the addresses of their hosts, if the faults end `at`
    /// this time.
    pub(super) fn after_moves(&self, at: u64) -> u64 {
        if self.has_moves { at + FOLLOWING } else { at }
    }

    /// Returns the join target that reaches a member in the calm phase.
    pub(super) fn address(&self, node: usize) -> String {
        let host = &self.final_hosts[node];
        if self.at_second.contains(host) {
            Address::Second.of(HostId(node as u32)).ip().to_string()
        } else {
            host.clone()
        }
    }

    fn switch(&mut self, at: u64, hosts: &[String]) {
        self.has_moves = true;
        let keep_old = self.operations.chance(40);
        self.writer
            .with(at, "move", hosts, &format!("keep_old = {keep_old}"));
        for host in hosts {
            if !self.at_second.remove(host) {
                self.at_second.insert(host.clone());
            }
        }
    }
}
