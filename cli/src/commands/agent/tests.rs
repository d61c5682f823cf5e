//! Writes the reference of the profiles from the defaults of the core.

use std::time::Duration;

use villein_core::Profile;
use villein_core::config::SwimConfig;
use villein_core::internal::scale::{SUSPICION_MULT_MAX, push_pull_interval, suspicion_min};
use villein_core::internal::settings::{Range, Tunable, Value};
use villein_daemon::config::Setting;

const HEAD: &str = "\
# Profiles and settings of the protocol

`-profile` (config key `profile`) selects these values: `lan` for hosts in one place, `wan` for
distant sites, and `local` for agents on one machine. All agents of a cluster should have the same
profile. To override one value, set its key in a [configuration file](docs/reference/configuration.md), and restart
the agent.

`probe_timeout` must be below `probe_interval`. A time of zero is shown as `off`. To set one, write
a negative time, because 0 keeps the default. With `refused_grace` off, a killed process is reported
only when its suspicion ends.

| | Key | Range | lan | wan | local |
|---|---|---|---|---|---|
";

const SIZES: &str = "
## Times that grow with the cluster

A member that does not answer is suspected first. If its host does not refuse connections, as after
a loss of power, it is reported when the suspicion ends. The suspicion is shortest if several other
members get no answer either. [Reliability](docs/reliability.md) has typical times.

| | Members | lan | wan | local |
|---|---|---|---|---|
";

fn row(head: &str, value: impl Fn(Profile) -> String) -> String {
    let [lan, wan, local] = Profile::ALL.map(value);
    format!("| {head} | {lan} | {wan} | {local} |\n")
}

fn rows_by_size(head: &str, time: impl Fn(&SwimConfig, u64) -> Duration) -> String {
    let rows = [10, 100, 1_000, 10_000].map(|members| {
        row(&format!("{head} | {members}"), |profile| {
            Value::Time(time(&SwimConfig::new(profile), members)).to_string()
        })
    });
    rows.concat()
}

fn shortest_suspicion(swim: &SwimConfig, members: u64) -> Duration {
    suspicion_min(swim.suspicion_mult, members, swim.probe_interval)
}

fn reference() -> String {
    let mut page = HEAD.to_owned();
    for tunable in Tunable::all() {
        let Some(setting) = Setting::of_tunable(tunable).filter(Setting::follows_profile) else {
            continue;
        };
        let range = match tunable.name {
            // More needs `confirmations_needed`, which an agent cannot set.
            "suspicion_mult" => Range::Within(1, SUSPICION_MULT_MAX),
            _ => tunable.range,
        };
        let help = tunable.help.trim_end_matches('.');
        let head = format!("{help} | `{}` | {range}", setting.path());
        page.push_str(&row(&head, |profile| tunable.default(profile).to_string()));
    }
    page.push_str(SIZES);
    page.push_str(&rows_by_size("Shortest suspicion", shortest_suspicion));
    page.push_str(&rows_by_size("Longest suspicion", |swim, members| {
        shortest_suspicion(swim, members) * swim.suspicion_max_mult
    }));
    page.push_str(&rows_by_size("Time between push/pulls", |swim, members| {
        push_pull_interval(swim.push_pull_interval, members)
    }));
    page
}

/// Checks a page of the reference against a `text` whose links start at the root of the repository.
pub(super) fn assert_reference_page(page: &str, text: &str) {
    let text = text
        .replace("](docs/reference/", "](")
        .replace("](docs/", "](../");
    villein_testing::assert_generated_page(page, &text);
}

#[test]
fn the_reference_has_the_times_of_every_profile() {
    assert_reference_page("docs/reference/profiles.md", &reference());
}
