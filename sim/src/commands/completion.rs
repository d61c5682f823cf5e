//! `sim completion`: prints the completions for a shell.

use std::process::ExitCode;

use clap::{Args, Command};
use clap_complete::Shell;

use super::console;

/// Wraps the generated function, which offers flags and placeholders where a file belongs. Without any
/// word, bash offers files itself, and also quotes them and descends into directories.
const BASH_FILES: &str = r#"
_sim_or_files() {
    _sim "$@"
    [[ $2 == -* ]] && return
    local word words=()
    for word in "${COMPREPLY[@]}"; do
        [[ $word == [-\<\[]* ]] || words+=("$word")
    done
    COMPREPLY=("${words[@]}")
    [[ $3 == --* && ${words[*]} == "$(set -f; echo $(compgen -f -- "$2"))" ]] && COMPREPLY=()
    return 0
}
complete -F _sim_or_files -o bashdefault -o default sim
"#;

/// Print a script that completes commands and flags.
#[derive(Args)]
#[command(
    after_help = "Examples:\n  eval \"$(sim completion bash)\"\n  sim completion fish | source"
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
        console::print(&String::from_utf8_lossy(&script));
        if self.shell == Shell::Bash {
            console::print(BASH_FILES);
        }
        ExitCode::SUCCESS
    }
}
