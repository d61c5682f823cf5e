//! Errors about settings, with the file or flag that sets them, and what would be right.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use villein::internal::driver::options::StartError as DriverError;
use villein_core::keyring::decode_base64;
use villein_core::types::JoinTarget;
use villein_core::{ConfigError, NameError};

use super::interfaces::interface_names;
use super::merge::{Origin, Origins};
use crate::config::nearest;
use crate::config::{Setting, Settings};
use crate::handlers::event_script::EventKind;
use crate::start::StartError;

/// The reason why the agent does not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub(super) message: String,
    /// The keys of the settings that cause it, each with its remedy. That is empty if the message
    /// has it.
    causes: Vec<(&'static str, String)>,
    /// A remedy that belongs to no single setting.
    advice: Option<&'static str>,
}

impl From<String> for Refusal {
    fn from(message: String) -> Self {
        Self {
            message,
            causes: Vec::new(),
            advice: None,
        }
    }
}

impl Refusal {
    /// Creates an error whose message names the setting and its valid values.
    pub(crate) fn of(key: &'static str, message: impl Into<String>) -> Self {
        Self::with_remedy(key, message, "")
    }

    pub(crate) fn with_remedy(
        key: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let causes = vec![(key, remedy.into())];
        Self {
            causes,
            ..message.into().into()
        }
    }

    pub(crate) fn with_advice(message: impl Into<String>, advice: &'static str) -> Self {
        Self {
            advice: Some(advice),
            ..message.into().into()
        }
    }

    /// Puts a text before the message.
    pub(super) fn after(mut self, prefix: &str) -> Self {
        self.message.insert_str(0, prefix);
        self
    }

    /// Names the settings behind an error of the driver or the core.
    pub fn of_start(error: &StartError, settings: &Settings) -> Self {
        let message = error.to_string();
        let is_os_error = |kind: ErrorKind| error.listen_error() == Some(kind);
        let (key, remedy) = match error {
            StartError::Driver(DriverError::NoPrivateAddress) => {
                return Self::with_advice(
                    message,
                    "Set 'bind' or 'advertise' to the address of this host",
                );
            }
            StartError::Driver(DriverError::Config(ConfigError::BadName(NameError::Control(
                ..,
            )))) => (
                "node_name",
                "write a name without line breaks, tabs and the like".into(),
            ),
            StartError::Driver(DriverError::Config(error)) => {
                return Self {
                    causes: in_gossip(error),
                    ..message.into()
                };
            }
            StartError::Driver(DriverError::Snapshot(_)) => (
                "snapshot_path",
                snapshot(Path::new(&settings.snapshot_path)),
            ),
            // A port in use is not the fault of the setting.
            _ if is_os_error(ErrorKind::AddrInUse) => return message.into(),
            StartError::Rpc(_) if !settings.rpc_addr.starts_with("unix:") => {
                ("rpc_addr", "write HOST:PORT, unix:PATH or off".into())
            }
            StartError::Http(_) => ("metrics_addr", "write HOST:PORT".into()),
            _ => return message.into(),
        };
        if is_os_error(ErrorKind::AddrNotAvailable) {
            return Self::with_remedy(
                key,
                message,
                "this host has no such address: write one of its own",
            );
        }
        Self::with_remedy(key, message, remedy)
    }

    /// Returns the message, and a line with the origin and the remedy of each cause.
    pub fn explain(self, origins: &Origins) -> String {
        let lines = self.causes.iter().filter_map(|(key, remedy)| {
            let origin = origins.get(key)?;
            match remedy.as_str() {
                // The message names the setting, so only a line in a file is news.
                "" => origin.line.map(|_| line(Some(origin), "change this value")),
                remedy => Some(line(Some(origin), remedy)),
            }
        });
        let advice = self.advice.map(|advice| line(None, advice));
        self.message + &lines.chain(advice).collect::<String>()
    }
}

/// Returns the keys of the object `gossip` that an error of the core is about.
fn in_gossip(error: &ConfigError) -> Vec<(&'static str, String)> {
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
        | ConfigError::SimulatedSeedWithKeys
        | _ => &[],
    };
    let cause = |setting: Setting| {
        let name = setting.place().1;
        let is_named = setting.is_in_gossip() && names.contains(&name);
        is_named.then(|| (setting.key, format!("change '{name}', or remove it")))
    };
    Setting::all().filter_map(cause).collect()
}

/// Appends the origin and the remedy to the error message about an event handler.
pub(crate) fn of_handler(refusal: String, handler: &str, origin: Option<&Origin>) -> String {
    let filters = handler.split_once('=').map_or("", |(filters, _)| filters);
    let names = || EventKind::ALL.map(EventKind::as_str);
    let is_event = |filter: &str| names().contains(&filter.split(':').next().unwrap_or_default());
    let wrong = filters
        .split(',')
        .find(|filter| !is_event(filter))
        .unwrap_or_default();
    let script = handler.split_once('=').map_or("", |(_, script)| script);
    let is_variable = !wrong.is_empty()
        && script.contains(' ')
        && wrong
            .bytes()
            .all(|c| matches!(c, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    let remedy = match nearest(wrong.trim(), names()) {
        _ if is_variable => {
            format!("the first '=' ends the filter. For all events, write '*={handler}'")
        }
        _ if is_event(wrong.trim()) => format!("remove the whitespace around '{}'", wrong.trim()),
        Some(name) => format!("did you mean '{name}'?"),
        None => "write events and a script, like member-join=./joined.sh".to_owned(),
    };
    refusal + &line(origin, &remedy)
}

/// Returns a warning if a handler has an event without an equals sign behind it. It would then run
/// for all events, and fail.
pub(crate) fn without_equals_sign(handler: &str, origin: Option<&Origin>) -> Option<String> {
    let (event, script) = handler.split_once(':').unwrap_or((handler, "SCRIPT"));
    let kind = EventKind::ALL
        .into_iter()
        .find(|kind| kind.as_str() == event)?;
    // `user:deploy:./x.sh` has a name before the script.
    let named = script
        .split_once(':')
        .filter(|_| matches!(kind, EventKind::User | EventKind::Query));
    let right = named.map_or_else(
        || format!("{event}={script}"),
        |(name, script)| format!("{event}:{name}={script}"),
    );
    let place = origin
        .map(|origin| format!("{origin}: "))
        .unwrap_or_default();
    let message = format!(
        "The event handler '{handler}' has no '=', so it runs for all events and fails: write '{right}'"
    );
    (!handler.contains('=')).then(|| place + &message)
}

/// Returns a warning for each join target that cannot be what was meant.
pub(crate) fn join_targets(settings: &Settings, origins: &Origins) -> Vec<String> {
    let lists = [
        ("start_join", &settings.start_join),
        ("retry_join", &settings.retry_join),
    ];
    let targets = lists
        .into_iter()
        .flat_map(|(key, list)| list.iter().map(move |target| (key, target)));
    let note = |(key, target): (&str, &String)| {
        let place = origins
            .get(key)
            .map(|origin| format!("{origin}: "))
            .unwrap_or_default();
        Some(format!(
            "{place}The join target '{target}' {}",
            target_problem(target)?
        ))
    };
    targets.filter_map(note).collect()
}

/// Returns what is wrong with a join target, as the rest of a sentence about it.
pub fn target_problem(target: &str) -> Option<String> {
    // The text before a slash is the name of a member.
    let is_network = target
        .split_once('/')
        .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok());
    if target.is_empty() {
        Some("is empty: a variable may be unset".to_owned())
    } else if target != target.trim() && !target.trim().contains([',', ' ']) {
        Some("has whitespace around the address: remove it".to_owned())
    } else if target.contains([',', ' ']) {
        Some("is read as one address: write each address on its own".to_owned())
    } else if target.parse::<u16>().is_ok() {
        Some(format!(
            "is read as a host name. For a port, write HOST:{target}"
        ))
    } else if target.contains("://") || is_network {
        Some("must be HOST or HOST:PORT, without a slash".to_owned())
    } else {
        JoinTarget::from(target)
            .problem()
            .map(|problem| format!("is invalid: {problem}"))
    }
}

fn line(origin: Option<&Origin>, remedy: &str) -> String {
    let place = origin
        .map(|origin| format!("{origin}: "))
        .unwrap_or_default();
    format!("\n    {place}{remedy}")
}

pub(super) fn interfaces(wrong: &str) -> String {
    let names = interface_names();
    format!(
        "there is no '{wrong}' on this host, which has: {}",
        names.join(", ")
    )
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
    let is_taken = error.listen_error() == Some(ErrorKind::AddrInUse);
    is_taken.then(|| {
        format!("is another agent running? Stop it, or choose another address with {flags}")
    })
}

/// Returns the remedy for an invalid value of `bind` or `advertise`.
pub(super) fn address(key: &str, text: &str) -> String {
    match text.parse::<u16>() {
        Ok(port) if key == "bind" => return format!("to set only the port, write :{port}"),
        Ok(port) => return format!("write this host's address before the port, as in HOST:{port}"),
        Err(_) => (),
    }
    // `interface_exists` takes any number for the index of an interface.
    if interface_names().iter().any(|name| name == text) {
        return format!("'{text}' is a network interface: set 'interface' (-iface) to it instead");
    }
    if text
        .split('%')
        .next()
        .is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok())
    {
        return format!("write an IPv6 address in brackets, like [{text}]");
    }
    "write HOST, HOST:PORT or [IPV6]:PORT, with a port from 0 to 65535".to_owned()
}

/// Returns the remedy for an invalid key, without showing it.
pub(crate) fn key(text: &str) -> String {
    const NEW: &str = "'serf keygen' prints a valid one";
    match decode_base64(text.as_bytes()) {
        Ok(bytes) => format!("this key has {} bytes: {NEW}", bytes.len()),
        Err(_) if decode_base64(text.trim().as_bytes()).is_ok() => {
            "remove the whitespace around the key".to_owned()
        }
        Err(_) => format!("this is not a base64 key: {NEW}"),
    }
}

pub(super) fn key_or_file(keyring: &Path) -> String {
    let shown = keyring.display();
    if keyring.exists() {
        return format!("remove this key, because the keyring file {shown} has the keys");
    }
    format!(
        "the keyring file {shown} does not exist: write [\"KEY\"] with this key into it, and remove the key here"
    )
}

pub(super) fn first_keyring(path: &Path) -> String {
    format!(
        "this is the keyring file. To create it with a new key: (umask 077; echo \"[\\\"$(serf keygen)\\\"]\" > '{}')",
        path.display()
    )
}

fn snapshot(path: &Path) -> String {
    if path.to_string_lossy().ends_with(std::path::is_separator) || path.is_dir() {
        return format!(
            "write the name of a file, like {}",
            path.join("snapshot").display()
        );
    }
    "write the path of a file that this user can write".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handler_without_its_equals_sign_is_named_with_the_right_form() {
        for (handler, right) in [
            ("member-join:./x.sh", Some("member-join=./x.sh")),
            ("user:deploy:./x.sh a", Some("user:deploy=./x.sh a")),
            ("query:./x.sh", Some("query=./x.sh")),
            ("member-leave", Some("member-leave=SCRIPT")),
            ("member-join=./x:y.sh", None),
            ("argv:/bin/x", None),
            ("./x.sh", None),
        ] {
            let warning = without_equals_sign(handler, None);
            let wanted = right.map(|right| format!("write '{right}'"));
            assert_eq!(
                warning.map(|text| text[text.find("write").unwrap()..].to_owned()),
                wanted,
                "{handler}"
            );
        }
    }

    #[test]
    fn a_join_target_that_cannot_be_meant_is_named() {
        for (target, part) in [
            ("127.0.0.1,127.0.0.2", "is read as one address"),
            ("http://127.0.0.1", "without a slash"),
            ("127.0.0.1/24", "without a slash"),
            ("127.0.0.1:99999", "is invalid: "),
            ("7946", "write HOST:7946"),
            ("", "a variable may be unset"),
            ("127.0.0.1 ", "has whitespace around the address"),
            ("web1\r", "has whitespace around the address"),
            ("web1 web2 ", "is read as one address"),
        ] {
            assert!(
                target_problem(target).is_some_and(|problem| problem.contains(part)),
                "{target}"
            );
        }
        for target in [
            "web1",
            "web1/127.0.0.1",
            "127.0.0.1:7946",
            "::1",
            "[::1]:7946",
        ] {
            assert_eq!(target_problem(target), None);
        }
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs the interface lo")]
    #[test]
    fn an_interface_is_no_address() {
        assert_eq!(
            address("bind", "lo"),
            "'lo' is a network interface: set 'interface' (-iface) to it instead"
        );
        assert_eq!(
            address("bind", "::1"),
            "write an IPv6 address in brackets, like [::1]"
        );
    }

    #[test]
    fn a_variable_before_the_script_of_a_handler_needs_a_filter_before_it() {
        let remedy = of_handler(String::new(), "FOO=bar ./h.sh", None);
        assert_eq!(
            remedy,
            "\n    the first '=' ends the filter. For all events, write '*=FOO=bar ./h.sh'"
        );
        assert_eq!(
            of_handler(String::new(), "USER=./x.sh", None),
            "\n    did you mean 'user'?"
        );
    }

    #[test]
    fn a_key_beside_a_missing_keyring_file_is_not_removed_without_a_copy() {
        let remedy = key_or_file(Path::new("/nosuch/k.json"));
        assert!(
            remedy.starts_with("the keyring file /nosuch/k.json does not exist: write [\"KEY\"]"),
            "{remedy}"
        );
        assert_eq!(
            key_or_file(Path::new("/")),
            "remove this key, because the keyring file / has the keys"
        );
    }

    #[test]
    fn a_blank_in_the_filter_of_a_handler_is_named() {
        let remedy = of_handler(String::new(), "member-join, member-leave=./x.sh", None);
        assert_eq!(remedy, "\n    remove the whitespace around 'member-leave'");
    }

    #[test]
    fn the_cure_for_a_key_depends_on_what_is_wrong_and_does_not_show_it() {
        assert_eq!(
            key("MDEyMzQ1Njc4OWFiY2RlZg== "),
            "remove the whitespace around the key"
        );
        assert_eq!(
            key("YWJj"),
            "this key has 3 bytes: 'serf keygen' prints a valid one"
        );
        assert_eq!(
            key("secret!"),
            "this is not a base64 key: 'serf keygen' prints a valid one"
        );
    }
}
