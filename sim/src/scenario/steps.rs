//! The list of a scenario's steps.
//!
//! `every` expands one `[[step]]` to thousands of steps, and a run asks many times a second whether
//! there is one of some kind. So the list knows where each series begins.

use std::collections::BTreeSet;
use std::ops::Deref;

use super::Step;

/// Steps, sorted by time.
#[derive(Clone, Debug, Default)]
pub struct Steps {
    all: Vec<Step>,
    /// The index of the first step of each series.
    firsts: Vec<usize>,
}

impl Steps {
    /// Sorts the steps. Those with the same time keep their order.
    pub fn new(mut all: Vec<Step>) -> Self {
        all.sort_by_key(|step| step.at);
        let mut begun = BTreeSet::new();
        let firsts = (0..all.len())
            .filter(|&index| begun.insert(all[index].series))
            .collect();
        Self { all, firsts }
    }

    /// Returns the steps without their repetitions.
    pub(crate) fn distinct(&self) -> impl Iterator<Item = &Step> + Clone {
        self.firsts.iter().map(|&index| &self.all[index])
    }

    pub(crate) fn retain(&mut self, keep: impl FnMut(&Step) -> bool) {
        self.all.retain(keep);
        *self = Self::new(std::mem::take(&mut self.all));
    }
}

impl Deref for Steps {
    type Target = [Step];

    fn deref(&self) -> &[Step] {
        &self.all
    }
}
