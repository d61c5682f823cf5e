//! Finds the time at which each expectation comes true, also if that is too late.

use villein_core::{Activity, Output};

use super::Observer;
use crate::check::expectations::Watch;
use crate::world::scene::Scene;
use crate::world::verdicts::Verdict;

impl Observer<'_> {
    /// Finds these times from now on.
    pub(crate) const fn time(&mut self) {
        self.has_changed = Some(true);
    }

    pub(crate) const fn is_timed(&self) -> bool {
        self.has_changed.is_some()
    }

    /// Records that something has happened that can make an expectation true or false.
    pub(crate) fn note_change(&mut self) {
        self.has_changed = self.has_changed.map(|_| true);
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
        if self.has_changed == Some(false) && !outputs.iter().all(is_probe) {
            self.note_change();
        }
    }

    /// Looks at all expectations, if something has changed.
    pub(crate) fn time_expectations(&mut self, scene: Scene<'_>) {
        if self.has_changed == Some(true) {
            self.has_changed = Some(false);
            (0..self.scenario.expects.len()).for_each(|index| self.time_expectation(scene, index));
        }
    }

    /// Until its verdict, an expectation can become false again. After it, the first time counts.
    pub(super) fn time_expectation(&mut self, scene: Scene<'_>, index: usize) {
        let (expect, now) = (&self.scenario.expects[index], scene.agenda.time());
        let Watch {
            reached, is_judged, ..
        } = self.judge.watches[index];
        if self.is_timed() && expect.what.waits() && !(is_judged && reached.is_some()) {
            let holds = Verdict::has_happened(scene, (&self.judge, &self.deliveries), index);
            self.judge.watches[index].reached = reached.or(Some(now)).filter(|_| holds);
        }
    }
}
