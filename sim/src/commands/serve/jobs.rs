//! Keeps runs short enough for an editor: it refuses large scenarios, and stops a run that a newer
//! edit has replaced.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use serde::Deserialize;
use villein_core::Time;
use villein_sim::report::{self, html::editor::Progress};
use villein_sim::scenario::{Scenario, Step};

use super::http::{Refusal, Status};

/// More nodes do not fit on the ring.
const NODES_MAX: u64 = 100;
/// The limit for the number of nodes times the simulated seconds.
const NODE_SECONDS_MAX: u64 = 100_000;
/// The limit for steps. Each repetition, node and user event of a step counts as one.
const STEPS_MAX: u64 = 5_000;

pub(super) fn check_size(scenario: &Scenario) -> Result<(), Refusal> {
    let nodes = scenario.nodes.len() as u64;
    let seconds_max = NODE_SECONDS_MAX / nodes.max(1);
    let steps = scenario.steps.iter().map(Step::actions);
    let limit = if nodes > NODES_MAX {
        format!("{NODES_MAX} nodes")
    } else if scenario.until.since(Time::ZERO).as_secs() > seconds_max {
        format!("{seconds_max}s with this number of nodes")
    } else if steps.fold(0, u64::saturating_add) > STEPS_MAX {
        format!("{STEPS_MAX} steps and events")
    } else {
        return Ok(());
    };
    let command = report::command(["run", &scenario.file, "--report=report.html"]);
    let message = format!("the editor runs at most {limit}. Save the scenario, and use: {command}");
    Err(Refusal::new(Status::Invalid, message))
}

/// Identifies a run. Within a series, such as the runs of one page, only the highest number counts.
#[derive(Deserialize)]
pub(super) struct Job {
    series: String,
    number: u64,
}

#[derive(Default)]
struct Newest {
    number: u64,
    percent: u64,
}

/// The newest job of each series.
#[derive(Default)]
pub(super) struct Jobs(Mutex<BTreeMap<String, Newest>>);

impl Jobs {
    /// Does the `work` of a job, which returns `None` if it was stopped.
    pub(super) fn perform<T>(
        &self,
        job: &Job,
        work: impl FnOnce(Progress<'_>) -> Result<Option<T>, Refusal>,
    ) -> Result<T, Refusal> {
        let progress = |percent| {
            let mut all = self.lock();
            let newest = all.entry(job.series.clone()).or_default();
            let number = job.number;
            if number >= newest.number {
                *newest = Newest { number, percent };
            }
            newest.number == number
        };
        // This stops older jobs even if the text of this one is invalid.
        let result = if progress(0) { work(&progress)? } else { None };
        result.ok_or_else(|| Refusal::new(Status::Cancelled, "a newer edit has cancelled this run"))
    }

    pub(super) fn percent(&self, job: &Job) -> u64 {
        let all = self.lock();
        let newest = all.get(&job.series).filter(|it| it.number == job.number);
        newest.map_or(0, |it| it.percent)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Newest>> {
        self.0.lock().expect("nothing panics under this lock")
    }
}
