//! Checks a configuration that is meant for other hosts, for the simulator.
//!
//! A CI runner lacks the addresses, interfaces and files of those hosts, so `serf agent -check` fails
//! there. These are the checks of a start that fail on every host.
//!
//! Invariants:
//! - No file of the configuration is opened, and no name is resolved.
//! - No error or warning quotes a key, a handler or a command, because CI logs have many readers.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use villein::internal::os::address;
use villein_core::JoinTarget;
use villein_core::error::ConfigError;
use villein_core::internal::forget_after;

use super::host::check_listeners;
use super::load::{check_interfaces, extract_commands};
use super::plan::{check_reload, check_serf_settings, invalid_address, unknown_facility};
use super::state_files::KEYS_TWICE;
use super::{AgentConfig, KeyMask, Origin, Origins, Refusal, Settings, distinct_files, remedies};
use crate::log::syslog::facility_code;

impl AgentConfig {
    /// Checks a result of [`Self::load_elsewhere`].
    ///
    /// # Errors
    /// Returns why no agent would start with it.
    pub fn check_elsewhere(&self) -> Result<(), Refusal> {
        let mask = KeyMask::of(&self.settings);
        check(self).map_err(|refusal| refusal.explain(&self.origins).masked(&mask))
    }
}

/// Returns the agent's warnings about handlers, join targets and tags. They give the number of an entry
/// where the agent quotes it.
pub(super) fn notes(
    settings: &Settings,
    origins: &Origins,
    handler_origins: &[Option<Origin>],
) -> Vec<String> {
    let mut notes = Vec::new();
    let handlers = settings.event_handlers.iter().zip(handler_origins);
    for (index, (handler, origin)) in handlers.enumerate() {
        if remedies::with_equals_sign(handler).is_some() {
            notes.push(remedies::entry_without_equals_sign(index, origin.as_ref()));
        }
    }
    for (key, targets) in [
        ("start_join", &settings.start_join),
        ("retry_join", &settings.retry_join),
    ] {
        let place = remedies::place(origins.get(key));
        for (number, target) in (1..).zip(targets) {
            if let Some(problem) = problem_without_target(target) {
                notes.push(format!("{place}Entry {number} of '{key}' {problem}"));
            }
        }
    }
    let tag = settings.tags.get(forget_after::TAG);
    if let Some(value) = tag.filter(|value| forget_after::parse(value).is_none()) {
        let place = remedies::place(origins.get("tags"));
        notes.push(format!("{place}The tag {}", forget_after::Invalid(value)));
    }
    notes
}

/// Returns what is wrong with a join target, without any part of it.
fn problem_without_target(target: &str) -> Option<String> {
    if JoinTarget::command(target).is_some() {
        return None;
    }
    if target.contains("provider=") {
        let problem = "cannot work, because cloud auto-join is not built in: use exec=COMMAND";
        return Some(problem.to_owned());
    }
    let problem = remedies::malformed(target)?;
    // The parser's own reason quotes the target.
    let has_quote = JoinTarget::from(target)
        .problem()
        .is_some_and(|reason| problem.ends_with(&reason));
    Some(if has_quote {
        "is invalid: write HOST or HOST:PORT".to_owned()
    } else {
        problem
    })
}

fn check(config: &AgentConfig) -> Result<(), Refusal> {
    let settings = &config.settings;
    if let Err(refusal) = config.invalid.check(&["event_handlers"]) {
        let number = refusal.element.unwrap_or_default() + 1;
        return Err(Refusal::with_remedy(
            "event_handlers",
            format!("Entry {number} of 'event_handlers' is invalid"),
            "write events and a script, like member-join=./joined.sh",
        ));
    }
    config.invalid.check_all(|_| true)?;
    extract_commands(&mut settings.clone())?;
    check_interfaces(settings, |_| true)?;
    check_reload(config)?;
    if !settings.encrypt_key.is_empty() && !settings.keyring_file.is_empty() {
        let remedy = "remove 'encrypt_key' or 'keyring_file'";
        return Err(Refusal::with_remedy("encrypt_key", KEYS_TWICE, remedy));
    }
    check_serf_settings(config)?;
    let facility = settings.syslog_facility.to_uppercase();
    if settings.enable_syslog && facility_code(&facility).is_none() {
        return Err(unknown_facility(facility));
    }
    distinct_files::check(config, as_written)?;
    check_addresses(settings)
}

fn check_addresses(settings: &Settings) -> Result<(), Refusal> {
    let parse = |key, text: &str| match split_gossip_address(text) {
        Ok((host, port)) => Ok(without_lookup(&host, port)),
        Err(error) => Err(invalid_address(key, text, &error)),
    };
    let bind = parse("bind", &settings.bind)?;
    if !settings.advertise.is_empty()
        && let Some(addr) = parse("advertise", &settings.advertise)?
        && addr.ip().is_unspecified()
    {
        let message = ConfigError::AdvertiseUnspecified.to_string();
        return Err(Refusal::of("advertise", message));
    }
    // The address of an interface is unknown here.
    let bind = bind.filter(|_| settings.interface.is_empty());
    match check_listeners(settings, bind, listener).into_iter().next() {
        Some(problem) => Err(problem.into()),
        None => Ok(()),
    }
}

/// Returns the host and the port of `bind` or `advertise`.
///
/// # Errors
/// The address is malformed.
pub fn split_gossip_address(text: &str) -> Result<(String, u16), String> {
    let whole = address::with_gossip_port(text);
    let (host, port) = address::split(&whole)?;
    Ok((host.to_owned(), port))
}

/// Returns the TCP address of `rpc_addr` or `metrics_addr`, if it has one that needs no lookup.
fn listener(text: &str) -> Result<Option<SocketAddr>, String> {
    if matches!(text, "" | "off") || text.starts_with("unix:") {
        return Ok(None);
    }
    let (host, port) = address::split(text)?;
    Ok(without_lookup(host, port))
}

fn without_lookup(host: &str, port: u16) -> Option<SocketAddr> {
    let ip: IpAddr = match host {
        "" => Ipv4Addr::UNSPECIFIED.into(),
        "localhost" => Ipv4Addr::LOCALHOST.into(),
        _ => host.parse().ok()?,
    };
    Some(SocketAddr::new(ip, port))
}

fn as_written(path: &Path) -> Option<PathBuf> {
    let is_file = !path.as_os_str().is_empty() && !path.starts_with("/dev");
    is_file.then(|| path.to_owned())
}
