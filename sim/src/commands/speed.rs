//! `sim speed`: its options and output. The measurement is in `measure/speed.rs`.

use std::process::ExitCode;
use std::time::Duration;

use villein_sim::measure::speed::{json, measure, text};

use super::console;
use super::progress::Progress;
use crate::Format;

/// Measure the speed of the simulator on this machine.
///
/// Prints the CPU time of idle clusters and the share of push/pulls. Exit codes: 0 success; 2 wrong
/// usage.
#[derive(clap::Args)]
pub(crate) struct Speed {
    /// Cluster sizes to measure.
    #[arg(long, value_delimiter = ',', default_value = "10,100,1000", value_parser = clap::value_parser!(u64).range(2..=20_000))]
    nodes: Vec<u64>,
    /// Simulated seconds for each cluster.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    /// Output format.
    #[arg(long, value_enum, default_value_t = Format::Text)]
    format: Format,
}

impl Speed {
    pub(crate) fn execute(self) -> Result<ExitCode, String> {
        if cpu().is_none() {
            return Err(
                "cannot read the CPU time from /proc/thread-self/schedstat, which only Linux has"
                    .to_owned(),
            );
        }
        let progress = Progress::new(self.nodes.len() as u64, "clusters");
        let mut speeds = Vec::new();
        for (done, &nodes) in (0..).zip(&self.nodes) {
            progress.reach(done);
            let speed = measure(nodes, self.seconds, &|| cpu().unwrap_or_default());
            speeds.push(speed.map_err(|error| error.to_string())?);
        }
        progress.finish();
        console::print(&match self.format {
            Format::Text => text(&speeds),
            Format::Json => json(&speeds),
        });
        Ok(ExitCode::SUCCESS)
    }
}

/// Returns the CPU time of this thread. Returns `None` if the system is not Linux.
fn cpu() -> Option<Duration> {
    let text = villein_daemon::sys::read_proc("thread-self/schedstat")?;
    text.split_whitespace()
        .next()?
        .parse()
        .ok()
        .map(Duration::from_nanos)
}
