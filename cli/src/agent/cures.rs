//! Cures for settings that the agent refuses: the file or flag that sets them, and what would be
//! right.

use std::net::IpAddr;
use std::path::Path;

use villein::daemon::EventKind;
use villein_core::keyring::decode_base64;
use villein_core::types::JoinTarget;

use super::merge::{Origin, Origins};
use super::settings::{Setting, Settings};
use crate::nearest::nearest;

/// A part of an error message, the key of the setting that causes it, and the cure. The cure is
/// empty if the message has it.
type Cure = (&'static str, &'static str, fn(&Settings) -> String);

const CURES: &[Cure] = &[
    ("Invalid network interface", "interface", |set| {
        interfaces(&set.interface)
    }),
    ("Invalid mDNS network interface", "mdns_interface", |set| {
        interfaces(&set.mdns_interface)
    }),
    ("mDNS interface specified without", "mdns_interface", |_| {
        "set 'discover' too, or remove this setting".into()
    }),
    ("Invalid log level", "log_level", |_| String::new()),
    ("Invalid log format", "log_format", |_| String::new()),
    ("invalid syslog facility", "syslog_facility", |_| {
        "write a facility such as LOCAL0 or DAEMON".into()
    }),
    ("Invalid bind address", "bind", |set| address(&set.bind)),
    ("Invalid advertise address", "advertise", |set| {
        address(&set.advertise)
    }),
    ("Invalid encryption key", "encrypt_key", |set| {
        key(&set.encrypt_key)
    }),
    ("key size must be", "encrypt_key", |set| {
        key(&set.encrypt_key)
    }),
    (
        "Encryption key not allowed while using a keyring",
        "encrypt_key",
        |set| key_or_file(Path::new(&set.keyring_file)),
    ),
    (
        "Failed to setup the Serf agent: stat ",
        "keyring_file",
        |set| first_keyring(Path::new(&set.keyring_file)),
    ),
    ("Unknown profile", "profile", |_| {
        "write lan, wan or local".into()
    }),
    ("Unknown wire", "wire", |_| String::new()),
    ("Invalid label", "label", |_| String::new()),
    (
        "Invalid event_handler_concurrency",
        "event_handler_concurrency",
        |_| String::new(),
    ),
    ("Protocol version", "protocol", |_| {
        "remove this setting: the default works with all releases since 0.8.1".into()
    }),
    (
        "user event size limit exceeds",
        "user_event_size_limit",
        |_| String::new(),
    ),
    ("contains a control character", "node_name", |_| {
        "write a name without line breaks, tabs and the like".into()
    }),
    ("failed to open snapshot", "snapshot_path", |set| {
        snapshot(Path::new(&set.snapshot_path))
    }),
    (
        "Error starting RPC listener: listen tcp",
        "rpc_addr",
        |_| "write HOST:PORT, unix:PATH or off".into(),
    ),
    (
        "Error starting the metrics listener",
        "metrics_addr",
        |_| "write HOST:PORT".into(),
    ),
];

/// Appends the origin of an invalid setting and its cure to an error message, on a line of its own.
pub(crate) fn with_cure(refusal: String, settings: &Settings, origins: &Origins) -> String {
    let found = CURES
        .iter()
        .find(|(problem, key, _)| refusal.contains(problem) && origins.contains_key(key));
    let Some((_, key, cure)) = found else {
        return of_gossip(refusal, origins);
    };
    let origin = origins.get(key);
    // A port in use is not the fault of the setting.
    if refusal.ends_with("address already in use") {
        return refusal;
    }
    if refusal.ends_with("cannot assign requested address") {
        return refusal
            + &line(
                origin,
                "this host has no such address: write one of its own",
            );
    }
    match cure(settings) {
        // The message names the setting, so only a line in a file is news.
        cure if cure.is_empty() && origin.is_none_or(|origin| origin.line.is_none()) => refusal,
        cure if cure.is_empty() => refusal + &line(origin, "change this value"),
        cure => refusal + &line(origin, &cure),
    }
}

/// Appends the origin of each key of the object `gossip` that an error of the core names.
fn of_gossip(mut refusal: String, origins: &Origins) -> String {
    let words = refusal.replace(' ', "_");
    for setting in Setting::all() {
        if let ("gossip", name) = setting.place()
            && words.contains(name)
            && let Some(origin) = origins.get(setting.key)
        {
            refusal += &line(Some(origin), &format!("change '{name}', or remove it"));
        }
    }
    refusal
}

/// Appends the origin and the cure to the error message about an event handler.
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
    let cure = match nearest(wrong.trim(), names()) {
        _ if is_variable => {
            format!("the first '=' ends the filter. For all events, write '*={handler}'")
        }
        _ if is_event(wrong.trim()) => format!("remove the blank beside '{}'", wrong.trim()),
        Some(name) => format!("did you mean '{name}'?"),
        None => "write events and a script, like member-join=./joined.sh".to_owned(),
    };
    refusal + &line(origin, &cure)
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

fn target_problem(target: &str) -> Option<String> {
    // The text before a slash is the name of a member.
    let is_network = target
        .split_once('/')
        .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok());
    if target.is_empty() {
        Some("is empty: a variable may be unset".to_owned())
    } else if target != target.trim() && !target.trim().contains([',', ' ']) {
        Some("has a blank or line break beside the address: remove it".to_owned())
    } else if target.contains([',', ' ']) {
        Some("is read as one address: write each address on its own".to_owned())
    } else if target.contains("://") || is_network {
        Some("must be HOST or HOST:PORT, without a slash".to_owned())
    } else {
        JoinTarget::from(target)
            .problem()
            .map(|problem| format!("is invalid: {problem}"))
    }
}

fn line(origin: Option<&Origin>, cure: &str) -> String {
    let place = origin
        .map(|origin| format!("{origin}: "))
        .unwrap_or_default();
    format!("\n    {place}{cure}")
}

fn interfaces(wrong: &str) -> String {
    let names = villein::daemon::address::interface_names();
    format!(
        "there is no '{wrong}' on this host, which has: {}",
        names.join(", ")
    )
}

fn address(text: &str) -> String {
    if villein::daemon::address::interface_exists(text) {
        return format!("'{text}' is a network interface: set 'interface' (-iface) to it instead");
    }
    if text.matches(':').count() > 1 && !text.starts_with('[') {
        return format!(
            "write an IPv6 address in brackets, like [{}]",
            text.trim_matches(['[', ']'])
        );
    }
    "write HOST, HOST:PORT or [IPV6]:PORT, with a port from 0 to 65535".to_owned()
}

/// Returns the cure for an invalid key, without showing it.
pub(crate) fn key(text: &str) -> String {
    const NEW: &str = "'serf keygen' prints a valid one";
    match decode_base64(text.as_bytes()) {
        Ok(bytes) => format!("this key has {} bytes: {NEW}", bytes.len()),
        Err(_) if decode_base64(text.trim().as_bytes()).is_ok() => {
            "remove the blank beside the key".to_owned()
        }
        Err(_) => format!("this is no key in base64: {NEW}"),
    }
}

fn key_or_file(keyring: &Path) -> String {
    let shown = keyring.display();
    if keyring.exists() {
        return format!("remove this key, because the keyring file {shown} has the keys");
    }
    format!(
        "the keyring file {shown} does not exist: write [\"KEY\"] with this key into it, and remove the key here"
    )
}

fn first_keyring(path: &Path) -> String {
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
            ("", "a variable may be unset"),
            ("127.0.0.1 ", "has a blank or line break beside the address"),
            ("web1\r", "has a blank or line break beside the address"),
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

    #[test]
    fn an_interface_is_no_address() {
        assert_eq!(
            address("lo"),
            "'lo' is a network interface: set 'interface' (-iface) to it instead"
        );
        assert_eq!(
            address("::1"),
            "write an IPv6 address in brackets, like [::1]"
        );
    }

    #[test]
    fn a_variable_before_the_script_of_a_handler_needs_a_filter_before_it() {
        let cure = of_handler(String::new(), "FOO=bar ./h.sh", None);
        assert_eq!(
            cure,
            "\n    the first '=' ends the filter. For all events, write '*=FOO=bar ./h.sh'"
        );
        assert_eq!(
            of_handler(String::new(), "USER=./x.sh", None),
            "\n    did you mean 'user'?"
        );
    }

    #[test]
    fn a_key_beside_a_missing_keyring_file_is_not_removed_without_a_copy() {
        let cure = key_or_file(Path::new("/nosuch/k.json"));
        assert!(
            cure.starts_with("the keyring file /nosuch/k.json does not exist: write [\"KEY\"]"),
            "{cure}"
        );
        assert_eq!(
            key_or_file(Path::new("/")),
            "remove this key, because the keyring file / has the keys"
        );
    }

    #[test]
    fn a_blank_in_the_filter_of_a_handler_is_named() {
        let cure = of_handler(String::new(), "member-join, member-leave=./x.sh", None);
        assert_eq!(cure, "\n    remove the blank beside 'member-leave'");
    }

    #[test]
    fn the_cure_for_a_key_depends_on_what_is_wrong_and_does_not_show_it() {
        assert_eq!(
            key("MDEyMzQ1Njc4OWFiY2RlZg== "),
            "remove the blank beside the key"
        );
        assert_eq!(
            key("YWJj"),
            "this key has 3 bytes: 'serf keygen' prints a valid one"
        );
        assert_eq!(
            key("secret!"),
            "this is no key in base64: 'serf keygen' prints a valid one"
        );
    }
}
