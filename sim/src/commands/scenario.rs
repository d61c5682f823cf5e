//! `sim help scenario`: prints the reference of the scenario format.

use std::process::ExitCode;

use villein_core::Profile;
use villein_core::settings::Tunable;

/// Returns scenarios/README.md, followed by the keys of `config`. A link puts that file into this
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
    [include_str!("scenario.txt"), head, &rows].concat()
}

pub(crate) fn execute() -> ExitCode {
    super::print(&reference());
    ExitCode::SUCCESS
}

/// The text is a copy, because a package has only its own files, and Windows no symbolic links.
#[test]
fn the_help_is_the_manual_of_scenarios() {
    let manual = std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
        .with_file_name("scenarios")
        .join("README.md");
    let manual = std::fs::read_to_string(manual).expect("the manual");
    assert!(
        include_str!("scenario.txt") == manual,
        "run: cp scenarios/README.md sim/src/commands/scenario.txt"
    );
}
