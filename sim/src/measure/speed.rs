//! Measures the speed of the simulator: the CPU time of an idle, formed cluster.

use std::fmt::Write as _;
use std::time::Duration;

use serde_json::json;
use villein_core::config::SwimConfig;
use villein_core::internal::scale::push_pull_interval;

use crate::scenario::{Scenario, ScenarioError};
use crate::world::World;

/// Cost of one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Speed {
    /// Number of nodes.
    pub nodes: u64,
    /// Length of the measurement, in simulated seconds.
    pub seconds: u64,
    /// CPU time until the cluster has formed.
    pub forming: Duration,
    /// CPU time of the idle cluster.
    pub quiet: Duration,
    /// CPU time of the idle cluster without push/pull.
    pub without_push_pull: Duration,
    /// Inputs that the idle nodes processed.
    pub inputs: u64,
}

impl Speed {
    /// Returns the simulated node-seconds per CPU second.
    pub fn per_cpu_second(&self) -> u64 {
        self.nodes * self.seconds * 1_000_000 / micros(self.quiet).max(1)
    }

    /// Returns the share of periodic push/pulls in the cost, in percent.
    pub fn push_pull(&self) -> u64 {
        let with = micros(self.quiet).max(1);
        with.saturating_sub(micros(self.without_push_pull)) * 100 / with
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// Measures an idle, formed cluster twice: as it is, and without push/pull. It starts one push/pull
/// interval after forming, because the first push/pulls come then. `cpu` returns the CPU time that
/// the thread has used.
///
/// Nothing is checked or hashed, so the result is the time of the nodes, their network and the
/// event queue.
///
/// # Errors
/// No cluster can have this number of nodes.
pub fn measure(
    nodes: u64,
    seconds: u64,
    cpu: &dyn Fn() -> Duration,
) -> Result<Speed, ScenarioError> {
    let with = quiet(nodes, seconds, "", cpu)?;
    let config = "config = { push_pull_interval = \"0s\" }\n";
    Ok(Speed {
        without_push_pull: quiet(nodes, seconds, config, cpu)?.quiet,
        ..with
    })
}

/// Measures one cluster. Leaves `without_push_pull` at zero.
fn quiet(
    nodes: u64,
    seconds: u64,
    config: &str,
    cpu: &dyn Fn() -> Duration,
) -> Result<Speed, ScenarioError> {
    let text = format!(
        "[run]\nuntil = \"{seconds}s\"\n[cluster]\ncount = {nodes}\nstart = \"joined\"\n{config}[link]\ndelay = \"0.2ms..2ms\"\n"
    );
    let scenario = Scenario::parse("a quiet cluster", &text)?;
    let interval = push_pull_interval(SwimConfig::new(scenario.profile).push_pull_interval, nodes);
    let mut world = World::measured(&scenario, 1);
    let begun = cpu();
    world.bring_up();
    let forming = cpu().saturating_sub(begun);
    world.run_until(world.zero() + interval);
    let begun = cpu();
    let before = world.inputs();
    world.run_for(Duration::from_secs(seconds));
    Ok(Speed {
        nodes,
        seconds,
        forming,
        quiet: cpu().saturating_sub(begun),
        without_push_pull: Duration::ZERO,
        inputs: world.inputs() - before,
    })
}

/// Formats the results as a table.
pub fn text(speeds: &[Speed]) -> String {
    let mut text = format!(
        "{:>7} {:>8} {:>12} {:>11} {:>14} {:>16} {:>10}\n",
        "nodes", "seconds", "forming, ms", "quiet, ms", "inputs", "node-s/CPU-s", "push/pull"
    );
    for speed in speeds {
        let _ = writeln!(
            text,
            "{:>7} {:>8} {:>12} {:>11} {:>14} {:>16} {:>9}%",
            speed.nodes,
            speed.seconds,
            speed.forming.as_millis(),
            speed.quiet.as_millis(),
            speed.inputs,
            speed.per_cpu_second(),
            speed.push_pull()
        );
    }
    text
}

/// Formats the results as JSON, one object per line.
pub fn json(speeds: &[Speed]) -> String {
    speeds.iter().fold(String::new(), |mut text, speed| {
        let line = json!({
            "kind": "speed", "nodes": speed.nodes, "seconds": speed.seconds, "inputs": speed.inputs,
            "forming_cpu_ms": speed.forming.as_millis() as u64, "quiet_cpu_ms": speed.quiet.as_millis() as u64,
            "without_push_pull_cpu_ms": speed.without_push_pull.as_millis() as u64,
            "node_seconds_per_cpu_second": speed.per_cpu_second(), "push_pull_percent": speed.push_pull(),
        });
        let _ = writeln!(text, "{line}");
        text
    })
}
