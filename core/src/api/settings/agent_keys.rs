//! The protocol's settings by the names of an agent's configuration keys, for `Builder::setting` and
//! for scenarios. The daemon corrects or ignores some values, because HashiCorp's Serf starts with
//! them. Programs have no such history, so here these values are errors.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Range, Tunable, Value};
use crate::api::config::Config;
use crate::base::go::{duration, number};

/// What a setting changes.
#[derive(Clone, Copy)]
enum Target {
    /// The [`Tunable`] of the core with this name. For a boolean, `true` selects the opposite of
    /// the default: `disable_coordinates` turns `coordinates` off.
    Tunable(&'static str),
    RetryInterval,
    DisableDirectSend,
    DisableRuns,
}

/// The keys outside the object `gossip`. A test of the daemon compares them with its table.
const KEYS: [(&str, Target); 15] = [
    ("disable_coordinates", Target::Tunable("coordinates")),
    ("disable_key_queries", Target::Tunable("key_queries")),
    ("reconnect_interval", Target::Tunable("reconnect_interval")),
    ("reconnect_timeout", Target::Tunable("reconnect_timeout")),
    ("tombstone_timeout", Target::Tunable("tombstone_timeout")),
    ("retry_interval", Target::RetryInterval),
    ("broadcast_timeout", Target::Tunable("broadcast_timeout")),
    ("refused_grace", Target::Tunable("refused_grace")),
    ("user_event_size_limit", Target::Tunable("user_event_bytes")),
    ("query_size_limit", Target::Tunable("query_bytes")),
    (
        "query_response_size_limit",
        Target::Tunable("query_response_bytes"),
    ),
    ("disable_direct_send", Target::DisableDirectSend),
    ("disable_runs", Target::DisableRuns),
    (
        "disable_name_resolution",
        Target::Tunable("resolve_conflicts"),
    ),
    ("validate_node_names", Target::Tunable("validate_names")),
];
/// The durations for which the core takes zero as "off". For the others, it means "at once".
const OPTIONAL: [&str; 4] = [
    "gossip_to_dead",
    "push_pull_interval",
    "dead_reclaim",
    "refused_grace",
];
/// The durations that must be at least one second.
const AT_LEAST_A_SECOND: [&str; 2] = ["retry_interval", "broadcast_timeout"];

struct Setting {
    /// The key, without the name of its object.
    key: &'static str,
    is_in_gossip: bool,
    target: Target,
}

impl Setting {
    fn all() -> impl Iterator<Item = Self> {
        let top_level = KEYS.into_iter().map(|(key, target)| Self {
            key,
            is_in_gossip: false,
            target,
        });
        let gossip = Tunable::all().filter_map(|tunable| {
            Some(Self {
                key: tunable.key.strip_prefix("gossip_")?,
                is_in_gossip: true,
                target: Target::Tunable(tunable.name),
            })
        });
        top_level.chain(gossip)
    }

    /// Returns `true` for its key, which may have `gossip.` before it if it is in that object.
    fn is_named(&self, name: &str) -> bool {
        name == self.key || (self.is_in_gossip && name.strip_prefix("gossip.") == Some(self.key))
    }
}

/// Returns the agent's key for a tunable of the core, if that has another name. As a boolean, the key
/// selects the opposite of the default.
pub fn agent_key(tunable: &str) -> Option<&'static str> {
    let is_for = |it: &Setting| matches!(it.target, Target::Tunable(name) if name == tunable);
    Some(Setting::all().find(is_for)?.key).filter(|&key| key != tunable)
}

/// Changes the setting `name`. The error is a complete message.
pub fn apply(name: &str, text: &str, config: &mut Config) -> Result<(), String> {
    set(&find(name)?, text.trim(), config)
        .map_err(|problem| format!("invalid value {text:?} for the setting {name:?}: {problem}"))
}

fn find(name: &str) -> Result<Setting, String> {
    let wanted = name.trim().to_ascii_lowercase();
    let found = Setting::all().find(|setting| setting.is_named(&wanted));
    found.ok_or_else(|| {
        let names = Vec::from_iter(Setting::all().map(|setting| setting.key)).join(", ");
        format!("unknown setting {name:?}. The settings are: {names}")
    })
}

fn set(setting: &Setting, text: &str, config: &mut Config) -> Result<(), String> {
    match setting.target {
        Target::Tunable(name) => {
            let tunable = Tunable::all().find(|tunable| tunable.name == name);
            let tunable = tunable.expect("the keys name tunables of the core");
            let number = match tunable.lan_default() {
                Value::Flag(default) => u64::from(default != switch(text)?),
                Value::Time(_) => nanos(setting.key, text)?,
                Value::Number(_) | Value::Unset => integer(tunable, text)?,
            };
            (tunable.set)(&mut config.swim, &mut config.serf, number);
        }
        Target::RetryInterval => {
            let interval = Duration::from_nanos(nanos(setting.key, text)?);
            if let Some(retry_join) = &mut config.serf.retry_join {
                retry_join.interval = interval;
            }
        }
        Target::DisableDirectSend => config.delivery.direct_send = !switch(text)?,
        Target::DisableRuns => config.delivery.accept_runs = !switch(text)?,
    }
    Ok(())
}

fn switch(text: &str) -> Result<bool, &'static str> {
    number::parse_bool(text).map_err(|_| "write true or false")
}

fn nanos(key: &str, text: &str) -> Result<u64, &'static str> {
    const SECOND: i64 = 1_000_000_000;
    let nanos =
        duration::parse(text).map_err(|_| "write a duration such as \"500ms\" or \"2s\"")?;
    let is_optional = OPTIONAL.contains(&key);
    match nanos {
        0 if is_optional => Err("omit it for the default, or write \"-1s\" for off"),
        ..=0 if !is_optional => Err("write a duration above zero"),
        ..SECOND if AT_LEAST_A_SECOND.contains(&key) => Err("write at least \"1s\""),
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
