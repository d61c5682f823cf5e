//! The results of a run. Equal ones are kept once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use villein_core::{RunResult, RunStatus};

/// The duration and the exit code of members, by their indexes. The text shows neither, so they
/// must not split a group.
pub(super) type Members = BTreeMap<usize, (Duration, Option<i32>)>;

/// The results of the selected members.
pub(super) struct Results {
    /// The members, in the order of the run.
    pub(super) names: Vec<Vec<u8>>,
    /// The members without a result, with their indexes.
    open: BTreeMap<Vec<u8>, usize>,
    running: BTreeSet<usize>,
    /// The members with their details, by the rest of their result.
    pub(super) groups: BTreeMap<RunResult, Members>,
    /// The number of members with each status.
    pub(super) counts: BTreeMap<RunStatus, usize>,
}

impl Results {
    pub(super) fn new(names: Vec<Vec<u8>>) -> Self {
        Self {
            open: names.iter().cloned().zip(0..).collect(),
            names,
            running: BTreeSet::new(),
            groups: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    pub(super) fn start(&mut self, name: &[u8]) {
        self.running.extend(self.open.get(name));
    }

    pub(super) fn add(&mut self, name: &[u8], mut result: RunResult) {
        let Some(index) = self.open.remove(name) else {
            return;
        };
        self.running.remove(&index);
        *self.counts.entry(result.status).or_default() += 1;
        let details = (
            std::mem::take(&mut result.duration),
            result.exit_code.take(),
        );
        self.groups
            .entry(result)
            .or_default()
            .insert(index, details);
    }

    /// Makes all members without a result `unknown`, with one reason for those that have `started`
    /// and one for the `others`.
    pub(super) fn give_up(&mut self, started: &str, others: &str) {
        for (name, index) in self.open.clone() {
            let reason = if self.running.contains(&index) {
                started
            } else {
                others
            };
            self.add(&name, RunResult::new(RunStatus::Unknown, reason));
        }
    }

    /// Returns a short line about a run in progress.
    pub(super) fn progress(&self) -> String {
        let (all, running) = (self.names.len(), self.running.len());
        let done = all - self.open.len();
        let problems = done - self.counts.get(&RunStatus::Ok).unwrap_or(&0);
        format!("{done}/{all} done, {running} running, {problems} not ok")
    }

    pub(super) fn exit_code(&self) -> u8 {
        let code = |status: &RunStatus| match status {
            RunStatus::Ok => 0,
            RunStatus::Failed | RunStatus::Timeout | RunStatus::NoHandler | RunStatus::Skipped => 2,
            _ => 3,
        };
        self.counts.keys().map(code).max().unwrap_or(0)
    }
}
