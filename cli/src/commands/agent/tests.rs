//! Writes the reference of the profiles from the defaults of the core.

use std::time::Duration;

use villein_core::internal::scale::{push_pull_interval, suspicion_min};
use villein_core::internal::settings::{Tunable, Value};
use villein_core::{Profile, SwimConfig};
use villein_daemon::config::Setting;

const HEAD: &str = "\
# Profiles and settings of the protocol

`-profile` (config key `profile`) selects these values: `lan` for hosts in one place, `wan` for
distant sites, and `local` for agents on one machine. All agents of a cluster should have the same
profile. To override one value, set its key in a configuration file. The simulator takes the same
keys, and those at the end of `sim help scenario`.

`probe_timeout` must be below `probe_interval`, and `suspicion_mult` at most 10. A time of zero is
shown as `off`. In an agent's files, 0 keeps the default, and a negative time sets zero (1 s for
`reconnect_interval` and `broadcast_timeout`).

| | Key | Range | lan | wan | local |
|---|---|---|---|---|---|
";

const SIZES: &str = "
## Times that grow with the cluster

A member that does not answer is suspected first. If its host does not refuse connections, as after
a loss of power, it is reported when the suspicion ends. That takes the shorter time if enough other
members get no answer either, and at most the longer one. docs/reliability.md has typical times, and
docs/internals/failure-detection.md the formulas.

| | Members | lan | wan | local |
|---|---|---|---|---|
";

fn text(duration: Duration) -> String {
    Value::Time(duration).to_string()
}

fn row(head: &str, value: impl Fn(Profile) -> String) -> String {
    let [lan, wan, local] = Profile::ALL.map(value);
    format!("| {head} | {lan} | {wan} | {local} |\n")
}

fn reference() -> String {
    let mut page = HEAD.to_owned();
    for tunable in Tunable::all() {
        let sets_it = |setting: &Setting| {
            setting
                .tunable()
                .is_some_and(|set| set.name == tunable.name)
        };
        let Some(setting) = Setting::all().find(sets_it) else {
            continue;
        };
        // A key such as `disable_coordinates` has the opposite value of its tunable.
        if setting.key.starts_with("disable_") {
            page.push_str(&row(
                &format!("{} | `{}` | ", setting.help(), setting.key),
                |_| "false".to_owned(),
            ));
            continue;
        }
        let help = tunable.help.trim_end_matches('.');
        let head = format!("{help} | `{}` | {}", setting.path(), tunable.range);
        page.push_str(&row(&head, |profile| tunable.default(profile).to_string()));
    }
    page.push_str(SIZES);
    for members in [10, 100, 1_000, 10_000] {
        page.push_str(&row(&format!("Suspicion | {members}"), |profile| {
            let swim = SwimConfig::new(profile);
            let min = suspicion_min(swim.suspicion_mult, members, swim.probe_interval);
            format!("{} to {}", text(min), text(min * swim.suspicion_max_mult))
        }));
    }
    for members in [10, 100, 1_000, 10_000] {
        page.push_str(&row(
            &format!("Time between push/pulls | {members}"),
            |profile| {
                text(push_pull_interval(
                    SwimConfig::new(profile).push_pull_interval,
                    members,
                ))
            },
        ));
    }
    page
}

#[test]
fn the_reference_has_the_times_of_every_profile() {
    villein_testing::assert_generated_page("docs/reference/profiles.md", &reference());
}
