//! The error with which an agent refuses to start.
//!
//! The message is that of HashiCorp's agent, because scripts may look for it. Below it,
//! [`Refusal::explain`] adds the file or flag that caused it, and a *remedy*: a hint on how to fix
//! it.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;

use villein::internal::driver::options::StartError as DriverError;
use villein::internal::os::errors::{is_access_denied, os_error};
use villein_core::error::{ConfigError, NameError};

use super::merge::Origins;
use super::remedies::{self, line};
use super::{KeyMask, Setting, Settings};
use crate::error::StartError;

/// The reason why the agent does not start. `Display` writes its message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    message: String,
    causes: Vec<Cause>,
    /// A remedy that belongs to no single setting.
    advice: Option<&'static str>,
    /// Advice for standard error, where it does not change what scripts read.
    pub hint: Option<&'static str>,
    is_access_denied: bool,
    /// The index of the invalid element, if the setting is a list.
    pub(super) element: Option<usize>,
}

/// A setting that causes a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Cause {
    key: &'static str,
    /// `None` if the message has the remedy.
    remedy: Option<String>,
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self {
            message,
            causes: Vec::new(),
            advice: None,
            hint: None,
            is_access_denied: false,
            element: None,
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Refusal {
    /// Creates an error whose message names the setting and its valid values.
    pub(super) fn of(key: &'static str, message: impl Into<String>) -> Self {
        let mut refusal = Self::from(message.into());
        refusal.causes.push(Cause { key, remedy: None });
        refusal
    }

    /// Creates an error about the setting `key`, whose message lacks the remedy.
    pub(super) fn with_remedy(
        key: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self::from(message.into()).caused_by(key, remedy)
    }

    /// Creates an error with a remedy that belongs to no single setting.
    pub(super) fn with_advice(message: impl Into<String>, advice: &'static str) -> Self {
        Self {
            advice: Some(advice),
            ..message.into().into()
        }
    }

    /// Creates an error about a file. The system's reason follows `operation` after a colon.
    pub(super) fn of_file(operation: impl fmt::Display, error: &io::Error) -> Self {
        Self {
            is_access_denied: is_access_denied(error),
            ..format!("{operation}: {}", os_error(error)).into()
        }
    }

    /// Adds a setting that causes the error.
    pub(super) fn caused_by(mut self, key: &'static str, remedy: impl Into<String>) -> Self {
        let remedy = Some(remedy.into());
        self.causes.push(Cause { key, remedy });
        self
    }

    pub(super) const fn in_element(mut self, index: usize) -> Self {
        self.element = Some(index);
        self
    }

    /// Prepends `prefix` to the message.
    pub(super) fn after(mut self, prefix: &str) -> Self {
        self.message.insert_str(0, prefix);
        self
    }

    /// Names the settings behind an error of the driver or the core.
    pub fn of_start(error: &StartError, settings: &Settings) -> Self {
        let mut refusal = Self::from(error.to_string());
        refusal.is_access_denied = error.is_access_denied();
        let listener = |refusal: Self, key, forms| match error.listen_error() {
            // A port in use is not the fault of the setting.
            Some(ErrorKind::AddrInUse) => refusal,
            Some(ErrorKind::AddrNotAvailable) => {
                refusal.caused_by(key, "this host has no such address: write one of its own")
            }
            _ => refusal.caused_by(key, forms),
        };
        match error {
            StartError::Driver(DriverError::NoPrivateAddress) => {
                refusal.advice = Some("Set 'bind' or 'advertise' to the address of this host");
                refusal
            }
            StartError::Driver(DriverError::Config(ConfigError::BadName(NameError::Control(
                ..,
            )))) => refusal.caused_by(
                "node_name",
                "write a name without line breaks, tabs and the like",
            ),
            StartError::Driver(DriverError::Config(error)) => {
                refusal.causes = causes_in_gossip(error);
                refusal
            }
            StartError::Driver(DriverError::Snapshot(error)) if error.is_foreign_file() => {
                refusal.caused_by("snapshot_path", remedies::FOREIGN_SNAPSHOT)
            }
            StartError::Driver(DriverError::Snapshot(_)) => {
                let remedy = remedies::snapshot(Path::new(&settings.snapshot_path));
                refusal.caused_by("snapshot_path", remedy)
            }
            StartError::Rpc(_) if !settings.rpc_addr.starts_with("unix:") => {
                listener(refusal, "rpc_addr", "write HOST:PORT, unix:PATH or off")
            }
            StartError::Http(_) => listener(refusal, "metrics_addr", "write HOST:PORT"),
            _ => refusal,
        }
    }

    /// Appends a line with the origin and the remedy of each cause to the message.
    pub fn explain(mut self, origins: &Origins) -> Self {
        for cause in std::mem::take(&mut self.causes) {
            let Some(origin) = origins.get(cause.key) else {
                continue;
            };
            match cause.remedy {
                Some(remedy) => self.message += &line(Some(origin), &remedy),
                // The message names the setting, so the origin is only worth adding if it is a line
                // in a file.
                None if origin.line.is_some() => {
                    self.message += &line(Some(origin), "change this value")
                }
                None => {}
            }
        }
        if let Some(advice) = self.advice.take() {
            self.message += &line(None, advice);
        }
        self
    }

    /// Hides the keys in the message.
    pub(super) fn masked(mut self, mask: &KeyMask) -> Self {
        self.message = mask.apply(&self.message);
        self
    }

    /// Returns `true` if the agent's user lacks a permission.
    pub const fn is_access_denied(&self) -> bool {
        self.is_access_denied
    }
}

/// Returns the keys of the object `gossip` that an error of the core is about.
fn causes_in_gossip(error: &ConfigError) -> Vec<Cause> {
    let names: &[&str] = match error {
        ConfigError::ProbeTimeout { .. } => &["probe_interval", "probe_timeout"],
        ConfigError::Zero { what }
        | ConfigError::TooLong { what, .. }
        | ConfigError::Range { what, .. } => &[what],
        ConfigError::Name { .. }
        | ConfigError::BadName(..)
        | ConfigError::AdvertisePort
        | ConfigError::AdvertiseUnspecified
        | ConfigError::Label { .. }
        | ConfigError::Keys { .. }
        | ConfigError::Tags(..)
        | ConfigError::UserEventBytes
        | ConfigError::SimulatedSeedWithKeys => &[],
    };
    let range = if let ConfigError::Range { min, max, .. } = error {
        format!(" to a number from {min} to {max}")
    } else {
        String::new()
    };
    let mut causes = Vec::new();
    for setting in Setting::all() {
        let name = setting.name();
        if setting.is_in_gossip() && names.contains(&name) {
            causes.push(Cause {
                key: setting.key,
                remedy: Some(format!("change '{name}'{range}, or remove it")),
            });
        }
    }
    causes
}

/// Returns a hint if the agent cannot start because one of its addresses is taken.
pub fn port_in_use(error: &StartError) -> Option<String> {
    let flags = match error {
        StartError::Driver(DriverError::Address(..)) => {
            "-bind (a second agent also needs its own -rpc-addr and -node)"
        }
        StartError::Rpc(_) => "-rpc-addr",
        StartError::Http(_) => "-metrics-addr",
        _ => return None,
    };
    if error.listen_error() != Some(ErrorKind::AddrInUse) {
        return None;
    }
    Some(format!(
        "is another agent running? Stop it, or choose another address with {flags}"
    ))
}
