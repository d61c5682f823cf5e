//! Lists the settings of an agent: the effective ones with their origins, and the reference of all.

use villein_core::Profile;
use villein_core::internal::settings::Value;

use crate::table;
use villein_daemon::config::{HIDDEN, Mark, Origins, Setting, Settings};

/// A wider value, such as a list of handlers, does not push the origins of the other rows aside.
const ALIGNED_MAX: usize = 32;

/// Returns the settings that have a value, each with the file, flag or profile that it comes from.
pub(crate) fn listing(settings: &Settings, origins: &Origins, profile: Profile) -> Vec<u8> {
    let mut rows = Vec::new();
    for (setting, value) in settings.values() {
        let (value, origin) = match value {
            Some(_) if setting.is(Mark::Secret) => (HIDDEN.to_owned(), origin(&setting, origins)),
            Some(value) => (value.to_string(), origin(&setting, origins)),
            None => match value_of_profile(&setting, profile) {
                Some(value) => (value, format!("profile {profile}")),
                None => continue,
            },
        };
        rows.push((setting.path(), value, origin));
    }
    let widths = rows.iter().map(|(_, value, _)| value.chars().count());
    let width = widths.filter(|&it| it <= ALIGNED_MAX).max().unwrap_or(0);
    let cells = rows.into_iter().map(|(path, value, origin)| {
        Vec::from([path, format!("{value:width$}  {origin}")].map(String::into_bytes))
    });
    table::columns(&Vec::from_iter(cells))
}

/// Returns the file or flag that has set a value.
fn origin(setting: &Setting, origins: &Origins) -> String {
    match origins.get(setting.key) {
        None => "default".to_owned(),
        Some(origin) if setting.is(Mark::IgnoredBySerf) => {
            format!("{} (HashiCorp's Serf ignores this setting)", origin.source)
        }
        Some(origin) => origin.source.clone(),
    }
}

/// Returns the value that a setting has from the profile, unless that is "off".
fn value_of_profile(setting: &Setting, profile: Profile) -> Option<String> {
    if !setting.follows_profile() {
        return None;
    }
    match setting.tunable()?.default(profile) {
        // Like the other settings that are off, it is not listed.
        off if off.number() == 0 => None,
        Value::Time(time) => Some(format!("\"{time:?}\"")),
        other => Some(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use villein_core::internal::settings::Range;

    use super::*;
    use crate::commands::agent::tests::assert_reference_page;
    use villein_daemon::config::Slot;

    const HEAD: &str = "\
# Settings of the agent

`serf agent` takes its settings from flags and from JSON files (`-config-file`, also a directory of
`.json` files). Files override the defaults in their order, and flags override files. Lists and tags
of all sources are combined. `false`, `0` and an empty string do not replace a value of an earlier
file. A join target without a port is tried at the port that this agent advertises, and then at the
one that it binds. [Tags](docs/operators/tags.md) shows the format of the tags file, and
[Encryption keys](docs/operators/key-rotation.md) that of the keyring file.

```json
{
    \"node_name\": \"web1\",
    \"retry_join\": [\"10.0.0.1\", \"10.0.0.2\"],
    \"tags\": { \"role\": \"web\" },
    \"gossip\": { \"probe_interval\": \"2s\" }
}
```

`serf agent -check` with the same flags shows the result, and the file, flag or profile that each
value comes from. It exits with 1 if something would prevent a start, or if an event handler starts
with the path of a file that cannot be executed. It warns about settings without effect. It does not
start an agent and writes no files. `serf agent -check-reload` checks only what SIGHUP applies, so
it accepts the files of a running agent whose host has lost an address.

A key such as `mdns.interface` is in an object: `\"mdns\": { \"interface\": \"eth0\" }`. Durations are
written as `\"1m30s\"`. A duration of 0 keeps the default, so write a negative one to get zero. For
`reconnect_interval` and `broadcast_timeout`, a negative duration means 1 s.

SIGHUP applies the settings that are marked with \"yes\". For the others, restart the agent. If a file
cannot be parsed, the old settings stay, and the agent logs the error. HashiCorp's Serf 0.9.4
refuses keys with a star.

| Key | Flag | Value | Default | Meaning | SIGHUP |
|---|---|---|---|---|---|
";

    const LAST_ROW: &str = "| `gossip.KEY` *, `refused_grace` * |  |  | by profile | \
        [The timing of failure detection and gossip](docs/reference/profiles.md) |  |\n";

    fn reference() -> String {
        let mut text = HEAD.to_owned();
        let mut settings = Settings::default();
        for setting in Setting::all().filter(|it| !it.follows_profile()) {
            let flag = if setting.flag.is_empty() {
                String::new()
            } else {
                format!("`{}`", setting.flag)
            };
            let slot = settings.slot(&setting);
            let value = match (&slot, setting.tunable().map(|it| it.range)) {
                (Slot::Toggle(_), _) => format!("{} (the flag sets false)", slot.form()),
                (_, Some(range @ Range::Within(..))) => format!("{}, {range}", slot.form()),
                _ => slot.form().to_owned(),
            };
            let default = if setting.default().is_empty() {
                String::new()
            } else {
                format!("`{}`", setting.default())
            };
            let star = if setting.is(Mark::Own) { " *" } else { "" };
            let reloaded = if setting.is(Mark::Reloaded) {
                "yes"
            } else {
                ""
            };
            text.push_str(&format!(
                "| `{}`{star} | {flag} | {value} | {default} | {} | {reloaded} |\n",
                setting.path(),
                setting.help()
            ));
        }
        text + LAST_ROW
    }

    #[test]
    fn the_values_of_the_profile_are_listed_unless_a_key_replaces_them() {
        let mut settings = Settings::default();
        settings.gossip.insert("gossip_suspicion_mult", 7);
        let text = String::from_utf8(listing(&settings, &Origins::new(), Profile::Wan)).unwrap();
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for row in [
            r#"gossip.probe_interval "5s" profile wan"#,
            r#"refused_grace "4.5s" profile wan"#,
            "gossip.suspicion_mult 7 ",
        ] {
            assert!(text.contains(row), "{text}");
        }
    }

    #[test]
    fn a_long_value_does_not_widen_the_other_rows() {
        let settings = Settings {
            event_handlers: vec!["x".repeat(200)],
            ..Settings::default()
        };
        let text = String::from_utf8(listing(&settings, &Origins::new(), Profile::Lan)).unwrap();
        assert_eq!(text.lines().filter(|it| it.len() > 80).count(), 1, "{text}");
    }

    #[test]
    fn the_reference_lists_every_setting() {
        assert_reference_page("docs/reference/configuration.md", &reference());
    }
}
