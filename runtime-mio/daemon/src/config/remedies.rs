//! Remedies for common mistakes in the values of settings.

use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use villein_core::JoinTarget;
use villein_core::internal::keyring::decode_base64;
use villein_core::internal::shell;

use super::interfaces::interface_names;
use super::merge::{Origin, Origins};
use super::{KeyMask, Settings, nearest};
use crate::event_filter::EventKind;
use crate::handlers::event_script::EventScript;

/// Returns the remedy for an invalid event handler.
pub(crate) fn of_handler(handler: &str) -> String {
    let (filters, script) = handler.split_once('=').unwrap_or_default();
    let names = EventKind::ALL.map(EventKind::as_str);
    let is_event = |filter: &str| names.contains(&filter.split(':').next().unwrap_or_default());
    let wrong = filters.split(',').find(|filter| !is_event(filter));
    let wrong = wrong.unwrap_or_default();
    // In `LEVEL=debug ./handler.sh`, the assignment is taken for a filter.
    let is_variable = !wrong.is_empty()
        && script.contains(' ')
        && wrong
            .bytes()
            .all(|c| matches!(c, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    if is_variable {
        "the first '=' ends the filter. For all events, put '*=' before this handler".to_owned()
    } else if is_event(wrong.trim()) {
        format!("remove the whitespace around '{}'", wrong.trim())
    } else if let Some(name) = nearest(wrong.trim(), names) {
        format!("did you mean '{name}'?")
    } else {
        "write events and a script, like member-join=./joined.sh".to_owned()
    }
}

/// Returns a warning if a handler starts with an event name but has no `=`, as in
/// `member-join:./x.sh`. It would then run for all events, and fail.
pub(crate) fn without_equals_sign(
    handler: &str,
    index: usize,
    origin: Option<&Origin>,
) -> Option<String> {
    let right = with_equals_sign(handler)?;
    if !EventScript::may_be_quoted(&right) {
        return Some(entry_without_equals_sign(index, origin));
    }
    let place = place(origin);
    Some(format!(
        "{place}The event handler '{handler}' has no '=', so it runs for all events and fails: write '{right}'"
    ))
}

/// Returns that warning without any part of the handler.
pub(super) fn entry_without_equals_sign(index: usize, origin: Option<&Origin>) -> String {
    format!(
        "{}Entry {} of 'event_handlers' has no '=', so it runs for all events and fails: \
         write it like user:deploy=./deploy.sh",
        place(origin),
        index + 1
    )
}

/// Returns the handler with the `=` that it lacks, if it starts with an event name.
pub(super) fn with_equals_sign(handler: &str) -> Option<String> {
    if handler.contains('=') {
        return None;
    }
    let (event, script) = handler.split_once(':').unwrap_or((handler, "SCRIPT"));
    let kind = EventKind::ALL
        .into_iter()
        .find(|kind| kind.as_str() == event)?;
    Some(match (kind, script.split_once(':')) {
        // `user:deploy:./x.sh` has a name before the script.
        (EventKind::User | EventKind::Query, Some((name, script))) if !name.contains(' ') => {
            format!("{event}:{name}={script}")
        }
        _ => format!("{event}={script}"),
    })
}

/// Returns a warning for each join target that cannot be what was meant.
pub(crate) fn join_targets(settings: &Settings, origins: &Origins) -> Vec<String> {
    let mut notes = Vec::new();
    for (key, targets) in [
        ("start_join", &settings.start_join),
        ("retry_join", &settings.retry_join),
    ] {
        let place = place(origins.get(key));
        for target in targets {
            if let Some(problem) = target_problem(target) {
                notes.push(format!("{place}The join target {problem}"));
            }
        }
    }
    notes
}

/// Returns what is wrong with a join target, beginning with the part of it that may be shown.
pub fn target_problem(target: &str) -> Option<String> {
    let unquoted = target.replace(['"', '\''], "");
    let value = |key| {
        let value = unquoted
            .split_whitespace()
            .find_map(|word| word.strip_prefix(key))?;
        // Further settings may follow without white space.
        value.split('=').next()
    };
    let Some(provider) = value("provider=") else {
        let shown = JoinTarget::from(target);
        return malformed(target).map(|problem| format!("'{shown}' {problem}"));
    };
    let region = value("region=").map_or(String::new(), |it| format!(" --region {it}"));
    let command = match (provider, value("tag_key="), value("tag_value=")) {
        ("aws", Some(key), Some(value)) => format!(
            "aws ec2 describe-instances{region} --filters Name=tag:{key},Values={value} Name=instance-state-name,Values=running \
             --query 'Reservations[].Instances[].PrivateIpAddress' --output text"
        ),
        _ => "COMMAND".to_owned(),
    };
    Some(format!(
        "'provider={provider} ...' cannot work: cloud auto-join is not built in. Let a command print the addresses: -retry-join=\"exec={command}\" (docs/operators/form-a-cluster.md)"
    ))
}

pub(super) fn malformed(target: &str) -> Option<String> {
    // The text before a slash is the name of a member.
    let is_network = target
        .split_once('/')
        .is_some_and(|(address, _)| address.parse::<IpAddr>().is_ok());
    let parsed = JoinTarget::from(target);
    let mentions_exec = crate::seed_command::is_mentioned(target)
        || target.to_ascii_lowercase().starts_with("exec ");
    if JoinTarget::command(target).is_some() {
        None
    } else if JoinTarget::has_key(target) {
        Some("is an encryption key, not an address".to_owned())
    } else if parsed.is_shortened() && mentions_exec {
        Some("must begin with exec= to be a command".to_owned())
    } else if target.is_empty() {
        Some("is empty: a variable may be unset".to_owned())
    } else if parsed.is_shortened() {
        Some("is read as one address: write each address on its own. A command must begin with exec=".to_owned())
    } else if target != target.trim() && !target.contains(',') {
        Some("has whitespace around the address: remove it".to_owned())
    } else if target.contains(',') {
        Some("is read as one address: write each address on its own".to_owned())
    } else if target.parse::<u16>().is_ok() {
        Some(format!(
            "is read as a host name. For a port, write HOST:{target}"
        ))
    } else if target.contains("://") || is_network {
        Some("must be HOST or HOST:PORT, without a slash".to_owned())
    } else {
        parsed
            .problem()
            .map(|problem| format!("is invalid: {problem}"))
    }
}

/// Returns a remedy as a further line of a message.
pub(super) fn line(origin: Option<&Origin>, remedy: &str) -> String {
    format!("\n    {}{remedy}", place(origin))
}

/// Returns the beginning of a message about a value, such as `agent.json:3: `.
pub(super) fn place(origin: Option<&Origin>) -> String {
    origin
        .map(|origin| format!("{origin}: "))
        .unwrap_or_default()
}

/// Returns the remedy for an interface that does not exist.
pub(super) fn interfaces(wrong: &str) -> String {
    let names = interface_names();
    format!(
        "there is no '{wrong}' on this host, which has: {}",
        names.join(", ")
    )
}

/// Returns the remedy for an invalid value of `bind` or `advertise`.
pub(super) fn address(key: &str, text: &str) -> String {
    match text.parse::<u16>() {
        Ok(port) if key == "bind" => return format!("to set only the port, write :{port}"),
        Ok(port) => return format!("write this host's address before the port, as in HOST:{port}"),
        Err(_) => (),
    }
    // Not `interface_exists`, which would take any number for the index of an interface.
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

/// Returns the remedy for a key that is configured beside a keyring file.
pub(super) fn key_or_file(keyring: &Path) -> String {
    let shown = keyring.display();
    // A file in a closed directory must not be taken for a missing one.
    if !matches!(keyring.try_exists(), Ok(false)) {
        return format!("remove this key, because the keyring file {shown} has the keys");
    }
    format!(
        "the keyring file {shown} does not exist: write [\"KEY\"] with this key into it, and remove the key here"
    )
}

/// Returns the remedy for a keyring file whose attributes cannot be read.
pub(super) fn keyring(settings: &Settings, error: &io::Error) -> String {
    let path = &settings.keyring_file;
    if error.kind() != io::ErrorKind::NotFound {
        return "this is the keyring file. The agent's user must be able to read it".to_owned();
    }
    if KeyMask::of(settings).finds_key(&path.to_string_lossy()) {
        return "this must be a path, not a key: write [\"KEY\"] into a file, and name that file"
            .to_owned();
    }
    // `set -C` keeps the command from replacing a key, for example if it is pasted on another host.
    format!(
        "this is the keyring file. To create it with a new key: (umask 077; set -C; echo \"[\\\"$(serf keygen)\\\"]\" > {})",
        shell::quote(path.as_encoded_bytes(), true)
    )
}

pub(super) const FOREIGN_SNAPSHOT: &str =
    "write another path, or delete the file if you do not need it";

/// Returns the remedy for a snapshot file that cannot be opened.
pub(super) fn snapshot(path: &Path) -> String {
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
            ("user:deploy:./x.sh", Some("user:deploy=./x.sh")),
            ("query:./x.sh", Some("query=./x.sh")),
            ("member-leave", Some("member-leave=SCRIPT")),
            ("member-join=./x:y.sh", None),
            ("argv:/bin/x", None),
            ("./x.sh", None),
        ] {
            let warning = without_equals_sign(handler, 0, None);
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
            ("web1 web2 ", "'web1 ...' is read as one address"),
            (
                "provider=aws,key=secret",
                "'provider=aws,key ...' cannot work",
            ),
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
        let remedy = of_handler("FOO=bar ./h.sh");
        assert_eq!(
            remedy,
            "the first '=' ends the filter. For all events, put '*=' before this handler"
        );
        assert_eq!(of_handler("USER=./x.sh"), "did you mean 'user'?");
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
        let remedy = of_handler("member-join, member-leave=./x.sh");
        assert_eq!(remedy, "remove the whitespace around 'member-leave'");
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
