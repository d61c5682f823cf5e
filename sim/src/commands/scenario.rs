//! `sim help scenario`: prints the reference of the scenario format.

use std::process::ExitCode;

use super::console;

pub(crate) const REFERENCE: &str = include_str!("../../SCENARIOS.md");

pub(crate) fn execute() -> ExitCode {
    console::print(REFERENCE);
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use villein_core::Profile;
    use villein_core::internal::settings::Tunable;

    #[test]
    fn the_reference_ends_with_every_key_of_config() {
        const HEADING: &str = "## The keys of `config`\n\n";
        let (written, _) = super::REFERENCE.split_once(HEADING).unwrap();
        let mut page = format!(
            "{written}{HEADING}| Key | lan | wan | local | Description | Range |\n|---|---|---|---|---|---|\n"
        );
        for tunable in Tunable::all() {
            let Tunable {
                name, help, range, ..
            } = tunable;
            let [lan, wan, local] = Profile::ALL.map(|profile| tunable.default(profile));
            page += &format!("| `{name}` | {lan} | {wan} | {local} | {help} | {range} |\n");
        }
        villein_testing::assert_generated_page("sim/SCENARIOS.md", &page);
    }
}
