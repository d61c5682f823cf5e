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
    use villein_daemon::config::Setting;

    const HEADING: &str = "## The keys of `config`\n\n";

    const SHARED: &str = "\
These keys have the same meaning as an agent's setting, which is described under
[Profiles](docs/reference/profiles.md) or [Settings](docs/reference/configuration.md).

| Key | lan | wan | local | The agent's setting | Range |
|---|---|---|---|---|---|
";

    const OWN: &str = "
An agent has no setting for these:

| Key | lan | wan | local | Description | Range |
|---|---|---|---|---|---|
";

    #[test]
    fn the_reference_ends_with_every_key_of_config() {
        let (mut shared, mut own) = (SHARED.replace("](docs/", "](../docs/"), OWN.to_owned());
        for tunable in Tunable::all() {
            let Tunable {
                name, help, range, ..
            } = tunable;
            let [lan, wan, local] = Profile::ALL.map(|profile| tunable.default(profile));
            let row =
                |text: &str| format!("| `{name}` | {lan} | {wan} | {local} | {text} | {range} |\n");
            if let Some(setting) = Setting::of_tunable(tunable) {
                let is_opposite = setting.key.starts_with("disable_");
                let prefix = if is_opposite { "the opposite of " } else { "" };
                shared += &row(&format!("{prefix}`{}`", setting.path()));
            } else {
                own += &row(help);
            }
        }
        let (written, _) = super::REFERENCE.split_once(HEADING).unwrap();
        let page = format!("{written}{HEADING}{shared}{own}");
        villein_testing::assert_generated_page("sim/SCENARIOS.md", &page);
    }
}
