//! Finds the time at which each expectation comes true, also if that is too late.
//!
//! The world asks ten times a second. Comparing all member lists that often would take longer than
//! the run, so it is skipped unless something has happened that can change one.

use villein_core::{Activity, Output};

use super::Observer;
use crate::world::scene::Scene;
use crate::world::verdicts::Verdict;

/// Whether the expectations have to be tested again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// Nobody wants their times.
    Off,
    UpToDate,
    /// Something has happened since the last test.
    Stale,
}

impl Observer<'_> {
    /// Finds these times from now on.
    pub(crate) const fn start_timing(&mut self) {
        self.timing = Timing::Stale;
    }

    pub(crate) fn is_timed(&self) -> bool {
        self.timing != Timing::Off
    }

    /// Records that something has happened that can make an expectation true or false.
    pub(crate) fn note_change(&mut self) {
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
            self.note_change();
        }
    }

    /// Tests all expectations, if something has changed.
    pub(crate) fn time_expectations(&mut self, scene: Scene<'_>) {
        if self.timing != Timing::Stale {
            return;
        }
        self.timing = Timing::UpToDate;
        for index in 0..self.scenario.expects.len() {
            self.time_expectation(scene, index);
        }
    }

    /// Returns `true` if the time of an expectation is wanted, and not yet final.
    pub(super) fn is_awaited(&self, index: usize) -> bool {
        let watch = &self.judge.watches[index];
        let is_final = watch.is_judged && watch.reached.is_some();
        self.is_timed() && self.scenario.expects[index].what.waits() && !is_final
    }

    /// Tests one expectation. Until its verdict, it can become false again. After it, the first time
    /// counts.
    pub(super) fn time_expectation(&mut self, scene: Scene<'_>, index: usize) {
        if !self.is_awaited(index) {
            return;
        }
        let holds = Verdict::new(scene, &self.judge, &self.deliveries, index).has_happened();
        let reached = &mut self.judge.watches[index].reached;
        if !holds {
            *reached = None;
        } else if reached.is_none() {
            *reached = Some(scene.agenda.scenario_time());
        }
    }
}
