//! Parses `config = { … }` in a scenario file. Its keys are the *tunables* of the core, the
//! protocol settings such as `probe_interval`. Each may also be spelt as in an agent's configuration.

use std::time::Duration;

use villein_core::config::{Coalesce, Lifeguard, NackTiming, SerfConfig, SwimConfig};
use villein_core::internal::settings::agent_keys::agent_key;
use villein_core::internal::settings::{self, Range, Tunable};
use villein_core::internal::time::nanos;

use super::read::{ScenarioError, Table, Value};
use crate::scenario::NodeSpec;
use crate::units::duration;

/// The most handlers that an agent runs at the same time.
const CONCURRENCY_MAX: i64 = 64;

/// The two values of `lifeguard`.
#[derive(Clone, Copy)]
pub(super) enum Preset {
    Ours,
    Upstream,
}

impl Preset {
    pub(super) fn read(table: &Table<'_>) -> Result<Option<Self>, ScenarioError> {
        table.word(
            "lifeguard",
            &[("ours", Self::Ours), ("upstream", Self::Upstream)],
        )
    }

    pub(super) const fn apply(self, swim: &mut SwimConfig) {
        match self {
            Self::Ours => swim.lifeguard = Lifeguard::OURS,
            Self::Upstream => {
                swim.lifeguard = Lifeguard::UPSTREAM;
                swim.refused_grace = Duration::ZERO;
            }
        }
    }
}

/// Applies the settings of a table, which may have other keys. `forced` replaces its `lifeguard`.
pub(super) fn apply(
    table: &Table<'_>,
    forced: Option<Preset>,
    swim: &mut SwimConfig,
    serf: &mut SerfConfig,
) -> Result<(), ScenarioError> {
    // Applied first, because other settings change single fields of it.
    if let Some(own) = Preset::read(table)? {
        forced.unwrap_or(own).apply(swim);
    }
    apply_singles(table, swim, serf)
}

/// Applies the settings of a table except for `lifeguard`.
pub(super) fn apply_singles(
    table: &Table<'_>,
    swim: &mut SwimConfig,
    serf: &mut SerfConfig,
) -> Result<(), ScenarioError> {
    let gossip = table.read("gossip", |value| value.table())?;
    for tunable in Tunable::all() {
        let agent_key = agent_key(tunable.name);
        let spellings = [
            table.take(tunable.name),
            agent_key.and_then(|key| table.take(key)),
            gossip
                .as_ref()
                .and_then(|it| it.take(tunable.key.strip_prefix("gossip_")?)),
        ];
        let mut values = spellings.into_iter().flatten();
        let Some(value) = values.next() else {
            continue;
        };
        if let Some(other) = values.next() {
            return Err(other.error(format!(
                "{} is set twice, in two spellings; keep one",
                tunable.name
            )));
        }
        let Some(number) = table.recover(number(tunable, &value))? else {
            continue;
        };
        (tunable.set)(swim, serf, number);
        // `SwimConfig` takes its default value for "not set", and then exceeds it with lone messages.
        if tunable.name == "packet_bytes" && swim.lone_packet_bytes() > swim.packet_bytes {
            swim.packet_bytes -= 1;
        }
    }
    gossip.iter().try_for_each(Table::finish)?;
    nack_timing(table, swim)?;
    if let Some(windows) = table.read("coalesce", |value| coalesce(&value))? {
        serf.coalesce = windows;
    }
    Ok(())
}

/// Parses the value of a tunable, in any of its spellings.
fn number(tunable: &Tunable, value: &Value<'_>) -> Result<u64, ScenarioError> {
    let agent_key = agent_key(tunable.name);
    Ok(match (tunable.lan_default(), tunable.range) {
        (settings::Value::Time(_), _) => nanos(value.parsed(time)?),
        (settings::Value::Flag(default), _) if Some(&*value.what) == agent_key => {
            (value.flag()? != default).into()
        }
        (settings::Value::Flag(_), _) => value.flag()?.into(),
        (_, Range::Within(min, max)) => value.number(min as i64, max as i64)?.unsigned_abs(),
        _ => value.number(0, i64::MAX)?.unsigned_abs(),
    })
}

/// Applies the settings of an agent's configuration that are no tunables.
pub(super) fn apply_agent_keys(
    table: &Table<'_>,
    node: &mut NodeSpec,
) -> Result<(), ScenarioError> {
    let delivery = &mut node.delivery;
    delivery.direct_send = !table.flag("disable_direct_send", !delivery.direct_send)?;
    delivery.accept_runs = !table.flag("disable_runs", !delivery.accept_runs)?;
    delivery.replay = table.flag("replay_on_join", delivery.replay)?;
    node.compress = table.flag("enable_compression", node.compress)?;
    node.retry_interval = table.duration("retry_interval")?.or(node.retry_interval);
    node.retry_max = table
        .number("retry_max_attempts", 0, u32::MAX.into())?
        .or(node.retry_max);
    let rejoins = table.read("rejoin_after_leave", |value| value.flag())?;
    node.rejoin_after_leave = rejoins.or(node.rejoin_after_leave);
    let limits = &mut node.concurrency;
    let events = table.number("event_handler_concurrency", 1, CONCURRENCY_MAX)?;
    limits.events = events.unwrap_or(limits.events);
    let runs = table.number("run_concurrency", 0, CONCURRENCY_MAX)?;
    limits.runs = runs.unwrap_or(limits.runs);
    Ok(())
}

/// Parses a time. As in an agent's file, a negative one is zero. So is `off`, as tables show it.
fn time(text: &str) -> Result<Duration, String> {
    if text == "off" {
        return Ok(Duration::ZERO);
    }
    match text.strip_prefix('-') {
        Some(magnitude) => duration(magnitude).map(|_| Duration::ZERO),
        None => duration(text),
    }
}

fn nack_timing(table: &Table<'_>, swim: &mut SwimConfig) -> Result<(), ScenarioError> {
    let permille = |value: Value<'_>| {
        value
            .number(0, 1000)
            .map(|number| u16::try_from(number).unwrap_or(1000))
    };
    match (
        table.take("nack_fitted_permille"),
        table.take("nack_timeout_permille"),
    ) {
        (Some(fitted), None) => {
            swim.lifeguard.nacks = NackTiming::Fitted {
                permille: permille(fitted)?,
            }
        }
        (None, Some(part)) => {
            swim.lifeguard.nacks = NackTiming::OfTimeout {
                permille: permille(part)?,
            }
        }
        (None, None) => {}
        (Some(_), Some(part)) => {
            return Err(
                part.error("use either nack_fitted_permille or nack_timeout_permille, not both")
            );
        }
    }
    Ok(())
}

/// Parses `coalesce`: `true` for the agent's windows, `false` for none, or a table with other
/// windows.
fn coalesce(value: &Value<'_>) -> Result<Option<Coalesce>, ScenarioError> {
    if !value.is_table() {
        return Ok(value.flag()?.then_some(Coalesce::AGENT));
    }
    value.whole(|table| {
        let time = |key| table.need(key)?.parsed(duration);
        Ok(Some(Coalesce {
            period: time("period")?,
            quiet: time("quiet")?,
        }))
    })
}
