//! Fault counters that can be read from JSON again.

use serde_json::Value;

use crate::faults::Faults;
use crate::units::join;

/// The counters of [`Faults`], in the same order, for one seed or summed over many.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultCounts(Vec<u64>);

impl Default for FaultCounts {
    fn default() -> Self {
        Self::from(&Faults::default())
    }
}

impl From<&Faults> for FaultCounts {
    fn from(faults: &Faults) -> Self {
        Self(faults.list().map(|(_, count)| count).to_vec())
    }
}

impl FaultCounts {
    /// Reads the counts from a JSON object. An absent counter is 0.
    pub(super) fn from_json(object: &Value) -> Self {
        let count = |(name, _)| object[name].as_u64().unwrap_or(0);
        Self(Faults::default().list().map(count).to_vec())
    }

    /// Returns the counts that are not zero as a JSON object.
    pub(super) fn json(&self) -> Value {
        self.happened().collect()
    }

    /// Adds the counts of another seed.
    pub(super) fn add(&mut self, other: &Self) {
        for (sum, count) in self.0.iter_mut().zip(&other.0) {
            *sum = sum.saturating_add(*count);
        }
    }

    /// Returns names and counts in the order of the report.
    pub fn list(&self) -> Vec<(&'static str, u64)> {
        let names = Faults::default().list().map(|(name, _)| name);
        names.into_iter().zip(self.0.iter().copied()).collect()
    }

    /// Returns the counts as one line of text, without those that are zero.
    pub fn line(&self) -> String {
        let text = |(name, count)| format!("{name} {count}");
        join(self.happened().map(text), ", ")
    }

    fn happened(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.list().into_iter().filter(|(_, count)| *count > 0)
    }
}
