//! The parsers that the rows of `table.rs` name. Each gets the key and the merged value. They look at
//! nothing else, so what depends on the host or on another setting is checked in `plan.rs`.

use std::ops::RangeInclusive;
use std::time::Duration;

use villein::internal::driver::options::StartError as DriverError;
use villein_core::config::Wire;
use villein_core::error::ConfigError;
use villein_core::internal::keyring::decode_base64;
use villein_core::internal::limits::{DURATION_MAX, LABEL_BYTES_MAX, USER_EVENT_BYTES_MAX};
use villein_core::{JoinTarget, Level, Profile};

use super::refusal::Refusal;
use super::remedies;
use crate::handlers::event_script::{EventScript, InvalidFilter};
use crate::log::LogFormat;

type Key = &'static str;
type Parsed<T> = Result<T, Refusal>;

/// Supported Serf protocol versions.
const PROTOCOLS: RangeInclusive<u8> = 2..=5;

pub(super) fn within(key: Key, number: &i64, range: RangeInclusive<usize>) -> Parsed<usize> {
    let valid = usize::try_from(*number)
        .ok()
        .filter(|it| range.contains(it));
    let (least, most) = range.into_inner();
    valid.ok_or_else(|| {
        Refusal::of(
            key,
            format!("Invalid {key}: {number}. Must be in range: [{least}, {most}]"),
        )
    })
}

/// Parses a time. A negative one is zero, and one beyond the core's limit is that limit.
pub(super) fn at_least(key: Key, nanos: &i64, least: Duration) -> Parsed<Duration> {
    let time = Duration::from_nanos(u64::try_from(*nanos).unwrap_or(0));
    if time < least {
        return Err(Refusal::of(
            key,
            format!("Invalid {key}: must be at least {least:?}"),
        ));
    }
    Ok(time.min(DURATION_MAX))
}

/// Parses a time for which zero means no limit.
pub(super) fn timeout(key: Key, nanos: &i64) -> Parsed<Option<Duration>> {
    Ok(Some(at_least(key, nanos, Duration::ZERO)?).filter(|time| !time.is_zero()))
}

/// Accepts any text, because one valid target is enough for a start.
pub(super) fn targets(_: Key, texts: &[String]) -> Parsed<Vec<JoinTarget>> {
    Ok(texts.iter().map(|text| text.as_str().into()).collect())
}

pub(super) fn handlers(key: Key, texts: &[String]) -> Parsed<Vec<EventScript>> {
    let mut scripts = Vec::new();
    for (index, text) in texts.iter().enumerate() {
        let refuse = |error: InvalidFilter| {
            let message = error.message(text, index + 1);
            Refusal::with_remedy(key, message, remedies::of_handler(text)).in_element(index)
        };
        scripts.extend(EventScript::parse(text).map_err(refuse)?);
    }
    Ok(scripts)
}

/// Parses a log level, ignoring case. The error is a complete message.
pub fn log_level(text: &str) -> Result<Level, String> {
    let name = text.to_uppercase();
    let known = || Level::ALL.map(Level::name).join(" ");
    Level::from_name(&name).ok_or_else(|| {
        format!(
            "Invalid log level: {name}. Valid log levels are: [{}]",
            known()
        )
    })
}

pub(super) fn level(key: Key, text: &str) -> Parsed<Level> {
    log_level(text).map_err(|error| Refusal::of(key, error))
}

pub(super) fn log_format(key: Key, text: &str) -> Parsed<LogFormat> {
    match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err(Refusal::of(
            key,
            format!("Invalid log format: {text}. Must be text or json"),
        )),
    }
}

pub(super) fn profile(key: Key, text: &str) -> Parsed<Profile> {
    let message = format!("Unknown profile: {text}");
    Profile::from_name(text)
        .ok_or_else(|| Refusal::with_remedy(key, message, "write lan, wan or local"))
}

pub(super) fn wire(key: Key, text: &str) -> Parsed<Wire> {
    let message = format!("Unknown wire: {text}. Known are: auto, native, memberlist");
    Wire::from_name(text).ok_or_else(|| Refusal::of(key, message))
}

pub(super) fn label(key: Key, label: &[u8]) -> Parsed<Box<[u8]>> {
    let bytes = label.len();
    if bytes > LABEL_BYTES_MAX {
        let message =
            format!("Invalid label: it has {bytes} bytes, at most {LABEL_BYTES_MAX} are possible");
        return Err(Refusal::of(key, message));
    }
    Ok(label.into())
}

/// Decodes the key, if there is one. Upstream checks its length much later (`check_serf`).
pub(super) fn encrypt_key(key: Key, text: &str) -> Parsed<Option<Vec<u8>>> {
    match decode_base64(text.as_bytes()) {
        _ if text.is_empty() => Ok(None),
        Ok(bytes) => Ok(Some(bytes.to_vec())),
        Err(error) => Err(Refusal::with_remedy(
            key,
            format!("Invalid encryption key: {error}"),
            remedies::key(text),
        )),
    }
}

/// Refuses an address without a port. Other mistakes show when the listener is opened.
pub(super) fn metrics_addr(key: Key, text: &str) -> Parsed<String> {
    if text.is_empty() || text.contains(':') {
        return Ok(text.to_owned());
    }
    let remedy = if let Ok(port) = text.parse::<u16>() {
        format!("Write it with a host, like 127.0.0.1:{port}")
    } else if text.contains('.') || text == "localhost" {
        format!("Write it with a port, like {text}:7374")
    } else {
        "Write HOST:PORT, like 127.0.0.1:7374, or omit it to disable the server".to_owned()
    };
    let message = format!("Invalid metrics_addr: {text}. {remedy}");
    Err(Refusal::of(key, message))
}

pub(super) fn protocol(key: Key, version: &i64) -> Parsed<u8> {
    if let Ok(version) = u8::try_from(*version)
        && PROTOCOLS.contains(&version)
    {
        return Ok(version);
    }
    let (least, most) = PROTOCOLS.into_inner();
    let side = if *version < least.into() {
        "low"
    } else {
        "high"
    };
    let reason =
        format!("Protocol version '{version}' too {side}. Must be in range: [{least}, {most}]");
    let remedy = "remove this setting: the default works with all releases since 0.8.1";
    Err(Refusal::with_remedy(key, serf_failure(reason), remedy))
}

pub(super) fn event_size(key: Key, bytes: &i64) -> Parsed<i64> {
    if *bytes > USER_EVENT_BYTES_MAX as i64 {
        return Err(Refusal::of(key, serf_failure(ConfigError::UserEventBytes)));
    }
    Ok(*bytes)
}

/// Returns upstream's message for what it finds while it creates its Serf instance.
pub(super) fn serf_failure(reason: impl ToString) -> String {
    DriverError::Serf(reason.to_string()).to_string()
}
