//! Lets the integration tests drive a [`World`] step by step, and plant defects in it.

use villein_core::{Command, Node, Output};

use crate::check::Broken;
use crate::draw::Purpose;
use crate::scenario::{HostId, Scenario};
use crate::units::SECOND;
use crate::world::hosts::Down;
use crate::world::observer::Observer;
use crate::world::{Invocation, POLL_INTERVAL};

pub use crate::world::World;
pub use crate::world::meter::{Delivery, MemberReport, Meter};

impl<'a> World<'a> {
    /// Returns a world that checks all rules, at the start of the scenario's own time.
    pub fn checked(scenario: &'a Scenario, seed: u64) -> Self {
        let mut world = Self::new(scenario, seed, Purpose::RestoreFirst, None, None);
        world.observer.start_timing();
        assert!(world.bring_up(), "a cluster forms on a perfect network");
        world
    }

    /// Returns the first broken rule.
    pub fn broken(&self) -> Option<&Broken> {
        Some(&self.observer.violation()?.broken)
    }

    /// Returns the counters of a measurement.
    pub const fn meter(&self) -> &Meter {
        self.observer.meter()
    }

    /// Replaces those counters.
    pub fn set_meter(&mut self, meter: Meter) {
        self.observer.measure(meter);
    }

    /// Returns the node of a running Villein process.
    pub fn node(&mut self, host: HostId) -> Option<&mut Node> {
        self.hosts[host].core_mut()
    }

    /// Gives a node a command.
    pub fn give(&mut self, host: HostId, command: Command) {
        self.command(host, Invocation::new("", command));
    }

    /// Cuts the power of a host.
    pub fn power_off(&mut self, host: HostId) {
        self.stop(host, Down::Power);
    }

    /// Performs an output as if the node had returned it.
    pub fn forge(&mut self, host: HostId, output: Output) {
        self.perform(host, output);
    }

    /// Runs the checks that are due once a second, and lets that second pass without any input.
    pub fn skip_second(&mut self) {
        self.observe(Observer::check_present);
        self.schedule.reach(self.now() + SECOND);
    }

    /// Runs until the expectations are next timed, and times them.
    ///
    /// # Panics
    /// Panics if the incremental and the full test of an expectation disagree.
    pub fn poll_expectations(&mut self) {
        self.run_for(POLL_INTERVAL);
        self.observe(Observer::time_expectations);
        self.observer.compare_with_full_tests(self.state());
    }
}
