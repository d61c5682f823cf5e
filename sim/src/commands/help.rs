//! The list of commands in `sim --help`, grouped by task as in `serf --help`. clap has only one list.

use std::fmt::Write as _;

use clap::Command;

/// The headings, each with its commands.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Test a cluster", &["run", "serve", "init", "tune"]),
    ("Find faults", &["shrink", "replay"]),
    ("Learn", &["scenario", "help", "completion"]),
    (
        "Work on Villein itself",
        &["sweep", "merge", "experiment", "speed"],
    ),
];

/// Returns the definition of the command line, with the groups in the place of clap's list.
pub(crate) fn with_groups(sim: Command) -> Command {
    // Only a built definition has the command `help`.
    let mut built = sim.clone();
    built.build();
    let heading = *sim.get_styles().get_header();
    let literal = *sim.get_styles().get_literal();
    let mut list = String::new();
    for (title, names) in GROUPS {
        let _ = writeln!(list, "{heading}{title}:{heading:#}");
        for name in names {
            let about = built.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            let _ = writeln!(list, "  {literal}{name:12}{literal:#}{about}");
        }
        list.push('\n');
    }
    sim.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{list}{heading}Options:{heading:#}\n{{options}}{{after-help}}"
    ))
}
