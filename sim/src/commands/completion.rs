//! `sim completion`: prints the completions for a shell.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

/// Print a script that completes commands and flags.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  source <(sim completion bash)\n  sim completion fish | source"
)]
pub(crate) struct Completion {
    /// The shell that loads it.
    #[arg(ignore_case = true)]
    shell: Shell,
}

impl Completion {
    pub(crate) fn execute(self, mut sim: Command) -> ExitCode {
        // clap_complete would panic if it wrote to a closed pipe.
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut sim, "sim", &mut script);
        super::print(&String::from_utf8_lossy(&script));
        ExitCode::SUCCESS
    }
}
