//! `Builder::setting`. The daemon corrects or ignores some values, because HashiCorp's Serf starts
//! with them. Programs have no such history, so here these values are errors.

use std::time::Duration;

use villein_core::settings::{Range, Tunable, Value};
use villein_core::{Config, Options};

use crate::settings::table::Setting;
use crate::settings::{duration, number};

/// The supported settings that have no [`Tunable`].
const OTHERS: [&str; 3] = ["retry_interval", "disable_direct_send", "disable_runs"];
/// The durations for which the core takes zero as "off". For the others, it means "at once".
const OPTIONAL: [&str; 4] = [
    "gossip_to_dead",
    "push_pull_interval",
    "dead_reclaim",
    "refused_grace",
];

pub(super) fn apply(
    name: &str,
    text: &str,
    config: &mut Config,
    options: &mut Options,
) -> Result<(), String> {
    set(&find(name)?, text.trim(), config, options)
        .map_err(|problem| format!("invalid value {text:?} for the setting {name:?}: {problem}"))
}

fn find(name: &str) -> Result<Setting, String> {
    let all = || Setting::all().filter(|it| it.tunable().is_some() || OTHERS.contains(&it.key));
    let wanted = name.trim().to_ascii_lowercase();
    let found = all().find(|it| it.path() == wanted || it.place().1 == wanted);
    found.ok_or_else(|| {
        let names = Vec::from_iter(all().map(|it| it.place().1)).join(", ");
        format!("unknown setting {name:?}. The settings are: {names}")
    })
}

fn set(
    setting: &Setting,
    text: &str,
    config: &mut Config,
    options: &mut Options,
) -> Result<(), String> {
    if let Some(tunable) = setting.tunable() {
        let number = match tunable.lan_default() {
            // Each switch of the daemon inverts a default.
            Value::Flag(default) => u64::from(default != switch(text)?),
            Value::Time(_) => nanos(setting, text)?,
            Value::Number(_) | Value::Unset => integer(tunable, text)?,
        };
        (tunable.set)(&mut config.swim, &mut config.serf, number);
    } else if setting.key == "disable_direct_send" {
        options.direct_send = !switch(text)?;
    } else if setting.key == "disable_runs" {
        options.accept_runs = !switch(text)?;
    } else {
        let interval = Duration::from_nanos(nanos(setting, text)?);
        if let Some(retry_join) = &mut config.serf.retry_join {
            retry_join.interval = interval;
        }
    }
    Ok(())
}

fn switch(text: &str) -> Result<bool, &'static str> {
    number::parse_bool(text).map_err(|_| "write true or false")
}

fn nanos(setting: &Setting, text: &str) -> Result<u64, &'static str> {
    let nanos =
        duration::parse(text).map_err(|_| "write a duration such as \"500ms\" or \"2s\"")?;
    let is_optional = OPTIONAL.contains(&setting.place().1);
    match nanos {
        0 if is_optional => Err("omit it for the default, or write \"-1s\" for off"),
        ..=0 if !is_optional => Err("write a duration above zero"),
        _ if setting.corrected(nanos) != nanos => Err("write at least \"1s\""),
        _ => Ok(u64::try_from(nanos).unwrap_or(0)),
    }
}

fn integer(tunable: &Tunable, text: &str) -> Result<u64, String> {
    let (min, max) = match tunable.range {
        Range::Within(min, max) => (min.max(1) as u64, max as u64),
        Range::Any | Range::Positive => (1, u64::MAX),
    };
    let number = text.parse().ok().filter(|it| (min..=max).contains(it));
    number.ok_or_else(|| format!("write a number from {min} to {max}"))
}
