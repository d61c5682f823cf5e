//! Suggests expectations that hold for any seed, for `sim run --suggest` and the editor.
//!
//! Timing depends on the seed, so the views of many seeds are logged. The steps divide these logs
//! into *phases*. A phase has settled if all seeds end it with the same views, and reach them with a
//! margin. If they don't, they run again without the later steps, to see how long that takes.
//!
//! A deadline allows 1.5 times as long after its step as the slowest seed needs, rounded up. If a member
//! becomes alive, the deadline allows at least ten probe intervals. A rare seed can still be slower. If a
//! deadline would fall after the next step or the end of the run, the expectation is omitted, and the user
//! is told how long the scenario has to wait. Invariants and existing expectations are not checked.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use villein_core::{Status, Time};

use crate::describe::words::{abbreviated_verb, first_ten};
use crate::play::TIMED_NODES_MAX;
use crate::scenario::{Scenario, Verb};
use crate::units::Seconds;
use crate::workers::{cancel, results, unless_cancelled};
pub use crate::world::view_log::View;
use crate::world::view_log::ViewLog;
use crate::world::{POLL_INTERVAL, World};

/// The least deadline of a recovery, in probe intervals. Most take a moment, but a few far longer.
const RECOVERY_PROBES: u32 = 10;

/// Views that all seeds have by a deadline.
pub struct Suggestion {
    /// The view of each host, or `None` if it depends on chance.
    pub views: Vec<Option<View>>,
    /// The time that the slowest seed needs from the step. Zero if no view changes.
    pub slowest: Duration,
    /// The deadline.
    pub by: Time,
}

/// A scenario's runs with many seeds. All errors are complete messages.
pub struct Survey<'a> {
    scenario: Scenario,
    seeds: Range<u64>,
    threads: usize,
    /// Gets the number of finished seeds, and returns `false` to stop them.
    progress: &'a (dyn Fn(u64) -> bool + Sync),
    /// By seed and host.
    logs: Vec<Vec<ViewLog>>,
}

/// Returns the seeds to use by default. With fewer, the tail of the times would exceed the margin.
pub fn usual_seeds(scenario: &Scenario) -> Range<u64> {
    0..(3_000 / scenario.nodes.len().max(1) as u64).clamp(20, 100)
}

/// Returns the times between the steps that can change a view.
pub fn phases(scenario: &Scenario) -> Vec<Range<Time>> {
    // The handler of a run can restart its agent, and a change of keys can lock one out.
    let steps = scenario.steps.iter().filter(|it| {
        !it.verb.is_traffic() || matches!(it.verb, Verb::Run { .. } | Verb::Key { .. })
    });
    let mut times = vec![Time::ZERO];
    times.extend(steps.map(|step| step.at).chain([scenario.until]));
    times.dedup();
    times
        .array_windows()
        .map(|&[start, end]| start..end)
        .collect()
}

impl<'a> Survey<'a> {
    /// Runs the seeds up to the time `until`.
    pub fn run(
        mut scenario: Scenario,
        until: Time,
        seeds: Range<u64>,
        threads: usize,
        progress: &'a (dyn Fn(u64) -> bool + Sync),
    ) -> Result<Self, String> {
        if scenario.nodes.len() > TIMED_NODES_MAX {
            return Err(format!(
                "only clusters of up to {TIMED_NODES_MAX} nodes can be timed; use fewer nodes"
            ));
        }
        scenario.until = until;
        scenario.expects.clear();
        let (done, stop) = (AtomicU64::new(0), AtomicBool::new(false));
        let tick = |_| {
            if !progress(done.load(Ordering::Relaxed)) {
                stop.store(true, Ordering::Relaxed);
                cancel();
            }
        };
        let play = |seed| unless_cancelled(|| World::measured(&scenario, seed).log_views(&tick))?;
        let count = |count| done.store(count, Ordering::Relaxed);
        let logs = results(seeds.clone().collect(), threads, &stop, &count, play);
        let logs = Option::from_iter(logs)
            .ok_or("the cluster does not form; a run with --seeds shows why")?;
        Ok(Self {
            scenario,
            seeds,
            threads,
            progress,
            logs,
        })
    }

    /// Describes what happens at the start or the end of a phase.
    pub fn title(&self, at: Time) -> String {
        let steps = self.scenario.steps.iter().filter(|step| step.at == at);
        match first_ten(steps.map(|step| abbreviated_verb(&self.scenario, &step.verb))) {
            steps if !steps.is_empty() => format!("\"{steps}\" at {}", Seconds::at(at).exact()),
            _ if at == Time::ZERO => "the start".to_owned(),
            _ => "the end of the run (until)".to_owned(),
        }
    }

    /// Returns the outcome of a phase, or else how long to wait for it.
    pub fn suggest(&self, phase: &Range<Time>) -> Result<Suggestion, String> {
        let short = self.outcome(phase);
        if short.is_settled_by(phase.end) {
            return Ok(short);
        }
        // A node that is cut off alone needs up to eight probe intervals for each other one.
        let end = phase.end + self.probe_interval() * (120 + 16 * short.views.len() as u32);
        let mut longer = self.scenario.clone();
        longer.steps.retain(|step| step.at < phase.end);
        let longer = Self::run(longer, end, self.seeds.clone(), self.threads, self.progress)?;
        let long = longer.outcome(&(phase.start..end));
        if long.by > end || long.slowest.is_zero() {
            return Err(format!(
                "after {}, the views depend on chance however long you wait",
                self.title(phase.start)
            ));
        } else if long.by <= phase.end {
            return Ok(long);
        }
        let [step, next] = [phase.start, phase.end].map(|at| self.title(at));
        let [wait, by] =
            [Seconds(long.by.since(phase.start)), Seconds::at(long.by)].map(Seconds::exact);
        Err(format!(
            "{next} comes too early for a safe deadline: wait {wait} after {step}, until {by}"
        ))
    }

    /// Returns the views at the end of a phase, but prefers the failure of a member to its being
    /// forgotten later.
    pub fn outcome(&self, phase: &Range<Time>) -> Suggestion {
        let logs = self.logs.iter().flatten();
        let changes = logs.flat_map(|log| during(log, phase).windows(2));
        let reaps = changes.filter(|it| gains(it, Status::None));
        let forgotten = reaps.map(|it| it[1].0).min();
        // Another seed may forget it a little earlier.
        let end = forgotten.map(|at| phase.start + at.since(phase.start) * 3 / 4);
        let early = end.map(|end| (self.views_at_end(&(phase.start..end)), end));
        match early {
            Some((early, end)) if early.is_settled_by(end) && !early.slowest.is_zero() => early,
            _ => self.views_at_end(phase),
        }
    }

    /// Returns the views at the end of a span within a phase. The deadline is never before that of
    /// the phase's outcome, because views also stand still while a step has not taken effect yet.
    pub fn views_after(&self, span: &Range<Time>) -> Suggestion {
        let mut found = self.views_at_end(span);
        if let Some(phase) = phases(&self.scenario).iter().find(|it| span.end <= it.end) {
            found.by = found.by.max(self.outcome(phase).by);
        }
        found
    }

    /// Returns the views at the end of a span. The deadline can be later than that.
    fn views_at_end(&self, span: &Range<Time>) -> Suggestion {
        let (mut views, mut slowest, mut least) = (Vec::new(), Duration::ZERO, Duration::ZERO);
        for host in 0..self.scenario.nodes.len() {
            let logs = Vec::from_iter(self.logs.iter().map(|it| during(&it[host], span)));
            let mut ends = logs.iter().filter_map(|log| Some(&log.last()?.1));
            let view = ends.next().filter(|&first| ends.all(|it| it == first));
            for change in logs
                .iter()
                .filter(|_| view.is_some())
                .flat_map(|log| log.windows(2))
            {
                let took = change[1].0.since(span.start);
                // The end of a process is an outcome too, unless the step itself has ended it.
                if !change[1].1.is_empty() || took > POLL_INTERVAL {
                    slowest = slowest.max(took);
                }
                if gains(change, Status::Alive) {
                    least = self.probe_interval() * RECOVERY_PROBES;
                }
            }
            views.push(view.cloned());
        }
        let by = span.start + round_up((slowest * 3 / 2).max(least));
        Suggestion { views, slowest, by }
    }

    fn probe_interval(&self) -> Duration {
        let all = self.scenario.nodes.iter().map(|it| it.swim.probe_interval);
        all.max().unwrap_or_default()
    }
}

impl Suggestion {
    /// Returns `true` if all seeds have the same views, with a deadline of at most `end`.
    pub fn is_settled_by(&self, end: Time) -> bool {
        self.by <= end && self.views.iter().all(Option::is_some)
    }
}

/// Returns the view at the start of a span, and those that follow up to its end.
fn during<'l>(log: &'l ViewLog, span: &Range<Time>) -> &'l [(Time, View)] {
    let [start, end] = [span.start, span.end].map(|at| log.partition_point(|it| it.0 <= at));
    &log[start - 1..end]
}

/// Returns `true` if a member has this status in the second of two views, and another in the first.
fn gains(change: &[(Time, View)], status: Status) -> bool {
    let old = change[0].1.iter().chain(std::iter::repeat(&Status::None));
    old.zip(&change[1].1)
        .any(|(&old, &new)| old != status && new == status)
}

fn round_up(time: Duration) -> Duration {
    let seconds = time.as_millis().div_ceil(1_000) as u64;
    Duration::from_secs(seconds.next_multiple_of(match seconds {
        0..3 => 1,
        3..60 => 5,
        _ => 10,
    }))
}
