//! Finds the time at which each expectation comes true, also if that is too late.
//!
//! The world asks ten times a second. Comparing all member lists that often would take longer than
//! the run, so it is skipped unless something has happened that can change one. Even then, an
//! expectation about lists is tested only if a member table has changed, and one that has held so far
//! only at the nodes whose table has.

use villein_core::{Activity, Output};

use super::Observer;
use super::inspection::revision;
use crate::check::Revision;
use crate::scenario::{Expectation, HostId};
use crate::world::hosts::Host;
use crate::world::state::WorldState;
use crate::world::verdicts::ExpectCheck;

/// Whether the expectations have to be tested again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// Nobody wants their times.
    Off,
    UpToDate,
    /// Something has happened since the last test.
    Stale,
}

/// Differs whenever the member list of a host may differ.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TableState {
    Down,
    Revised(Revision),
    /// The number of inputs of a model of HashiCorp's agent, which counts no revisions.
    Model(u64),
}

impl TableState {
    pub(crate) fn of(host: &Host) -> Self {
        match (host.node(), host.core()) {
            (_, Some(node)) => Self::Revised(revision(host, node)),
            (Some(_), None) => Self::Model(host.inputs()),
            (None, None) => Self::Down,
        }
    }
}

impl Observer<'_> {
    /// Finds these times from now on.
    pub(crate) const fn start_timing(&mut self) {
        self.timing = Timing::Stale;
    }

    pub(crate) fn is_timed(&self) -> bool {
        self.timing != Timing::Off
    }

    /// Records a change of the hosts or links, after which all expectations are tested anew.
    pub(crate) fn note_change(&mut self) {
        self.timed.clear();
        if self.timing == Timing::UpToDate {
            self.timing = Timing::Stale;
        }
    }

    /// Records a change unless the outputs are only probes, so that quiet hours cost nothing.
    pub(super) fn note_outputs(&mut self, outputs: &[Output]) {
        let is_probe = |output: &Output| {
            matches!(
                output,
                Output::Datagram {
                    activity: Activity::Probe | Activity::Receiver,
                    ..
                }
            )
        };
        if self.timing == Timing::UpToDate && !outputs.iter().all(is_probe) {
            self.timing = Timing::Stale;
        }
    }

    /// Tests all expectations, if something has changed.
    pub(crate) fn time_expectations(&mut self, world: WorldState<'_>) {
        if self.timing != Timing::Stale {
            return;
        }
        self.timing = Timing::UpToDate;
        let tables = world.hosts.iter().map(TableState::of).collect();
        let before = std::mem::replace(&mut self.timed, tables);
        let has_changed = |host: &HostId| before.get(host.index()) != self.timed.get(host.index());
        let changed = Vec::from_iter(self.scenario.hosts().filter(has_changed));
        for &host in &changed {
            self.agreement.forget(host);
        }
        for (index, expect) in self.scenario.expects.iter().enumerate() {
            if !expect.what.reads_only_lists() {
                self.time_expectation(world, index, None);
            } else if !changed.is_empty() {
                self.time_expectation(world, index, Some(&changed));
            }
        }
    }

    /// Asserts that [`Self::time_expectations`] has found what tests without its shortcuts find.
    pub(crate) fn compare_with_full_tests(&self, world: WorldState<'_>) {
        for index in (0..self.scenario.expects.len()).filter(|&index| self.is_awaited(index)) {
            let check = ExpectCheck::new(world, &self.judge, &self.deliveries, index);
            assert_eq!(
                check.has_happened(None),
                self.judge.watches[index].reached.is_some(),
                "expectation {index} of {} at {}",
                self.scenario.file,
                world.schedule.scenario_time()
            );
        }
    }

    /// Returns `true` if the time of an expectation is wanted, and not yet final.
    pub(super) fn is_awaited(&self, index: usize) -> bool {
        let watch = &self.judge.watches[index];
        let is_final = watch.is_judged && watch.reached.is_some();
        self.is_timed() && self.scenario.expects[index].what.waits() && !is_final
    }

    /// Tests one expectation. Until its verdict, it can become false again. After it, the first time
    /// counts. `changed` has the hosts whose lists may differ from the last test, if that is known.
    pub(super) fn time_expectation(
        &mut self,
        world: WorldState<'_>,
        index: usize,
        changed: Option<&[HostId]>,
    ) {
        if !self.is_awaited(index) {
            return;
        }
        let holds = match (&self.scenario.expects[index].what, changed) {
            (Expectation::Converged, Some(_)) => {
                world.disagreement_with(&mut self.agreement).is_none()
            }
            (Expectation::Delivered, _) => self.deliveries.is_met(world),
            _ => {
                let only = changed.filter(|_| self.judge.watches[index].reached.is_some());
                ExpectCheck::new(world, &self.judge, &self.deliveries, index).has_happened(only)
            }
        };
        let (watch, now) = (
            &mut self.judge.watches[index],
            world.schedule.scenario_time(),
        );
        if holds {
            watch.reached.get_or_insert(now);
        } else if let Some(since) = watch.reached.take() {
            watch.held = Some(since..now);
        }
    }
}
