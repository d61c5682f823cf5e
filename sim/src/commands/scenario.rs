//! `sim help scenario`: prints the reference of the scenario format.

use std::process::ExitCode;

use villein_core::Profile;
use villein_core::settings::Tunable;

/// Returns sim/SCENARIOS.md, followed by the keys of `config`. A link puts that file into this
/// package.
pub(crate) fn reference() -> String {
    let row = |tunable: &Tunable| {
        let defaults = Profile::ALL.map(|profile| tunable.default(profile).to_string());
        format!(
            "| `{}` | {} | {} |\n",
            tunable.name,
            defaults.join(" | "),
            tunable.help
        )
    };
    let head = "\n## The keys of `config`\n\n| Key | lan | wan | local | Description |\n|---|---|---|---|---|\n";
    let rows: String = Tunable::all().map(row).collect();
    [include_str!("../../SCENARIOS.md"), head, &rows].concat()
}

pub(crate) fn execute() -> ExitCode {
    super::print(&reference());
    ExitCode::SUCCESS
}
