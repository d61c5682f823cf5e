//! Says what to type instead, where Serf's error message does not.
//!
//! A hint is made from the command line alone, not from the error. So each function first checks
//! that the word is wrong, and returns `None` rather than a guess.

use std::any::TypeId;
use std::ffi::OsString;

use clap::Command;
use villein_core::Key;
use villein_core::internal::go::duration;
use villein_core::internal::go::number::{parse_bool, parse_int};
use villein_daemon::config::{log_level, nearest, tag_pair};

use super::meant_boolean;
use crate::args::{Flag, is_boolean, is_help, names};
use crate::output::TEXT_OR_JSON;

const RELOAD: &str = "unknown command 'reload'. An agent reloads its configuration on SIGHUP: run \
    'systemctl reload serf', or 'kill -HUP PID'";

/// Returns the hint for a command line that does not start with one of the commands.
pub(crate) fn for_command(words: &[OsString], commands: &[&str]) -> Option<String> {
    let word = words.first()?.to_string_lossy();
    let meant = match &*word {
        "-version" | "-V" => Some("version"),
        // Consul's name for it.
        "exec" => Some("run"),
        "reload" => return Some(RELOAD.to_owned()),
        "" => return None,
        word if word.starts_with('-') && words.iter().any(|it| is_help(it)) => return None,
        word if word.starts_with('-') => {
            return Some("put the command before its flags".to_owned());
        }
        word => similar(word, commands),
    };
    Some(match meant {
        Some(name) => format!("unknown command '{word}'. Did you mean 'serf {name}'?"),
        None => format!("unknown command '{word}'"),
    })
}

/// Returns the hint for an unknown flag.
pub(super) fn for_flag(command: &Command, wrong: &str) -> Option<String> {
    let known = Vec::from_iter(command.get_arguments().flat_map(names));
    let sends_event = known.contains(&"coalesce");
    let meant = match wrong {
        "node" | "tag" if sends_event => {
            return Some(
                "events go to all members. To select some, use 'serf query' or 'serf run'".into(),
            );
        }
        "json" if known.contains(&"format") => "format=json",
        _ => similar(wrong, &known)?,
    };
    Some(format!("did you mean -{meant}?"))
}

/// Returns the closest known word with the same first letter. Typos rarely change that letter,
/// while opposites do: `-unset` does not mean `-set`.
fn similar<'a>(wrong: &str, known: &[&'a str]) -> Option<&'a str> {
    let first = wrong.chars().next()?.to_ascii_lowercase();
    nearest(
        wrong,
        known.iter().copied().filter(|it| it.starts_with(first)),
    )
}

/// Returns a hint if a value does not have the form that the flag's placeholder stands for.
pub(super) fn for_value(flag: &Flag<'_>) -> Option<String> {
    let arg = flag.arg;
    let name = flag.name.as_str();
    let value = flag.value.to_str().filter(|value| !value.is_empty())?;
    if is_boolean(arg) {
        return for_boolean(name, value);
    }
    let placeholder = arg.get_value_names()?.first()?.to_uppercase();
    let help = arg.get_help()?;
    let kind = arg.get_value_parser().type_id();
    let is_integer = kind == TypeId::of::<i64>() || kind == TypeId::of::<u64>();
    let is_digits = value.bytes().all(|byte| byte.is_ascii_digit());
    let wanted = match placeholder.as_str() {
        "DURATION" => return for_duration(name, value),
        "ADDR" if name == "rpc-addr" => return for_rpc_addr(value),
        "KEY=VALUE" | "KEY=REGEXP" if tag_pair(value.as_bytes()).is_err() => {
            &format!("{placeholder}, such as role=web")
        }
        // A command with further formats lists them in its error message.
        _ if arg.get_id() == TEXT_OR_JSON && !matches!(value, "text" | "json") => {
            "text or json, in lower case"
        }
        "KEY" if value == "-" => return None,
        "KEY" if matches!(name, "install" | "rotate") && Key::from_base64(value).is_err() => {
            "a key in base64, as printed by 'serf keygen', or - to read it from standard input"
        }
        "KEY" if matches!(name, "use" | "remove") && Key::from_base64(value).is_err() => {
            "a whole key, as printed by 'serf keys -list'"
        }
        "LEVEL" if log_level(value).is_err() => "trace, debug, info, warn or err",
        _ if is_integer && !is_digits && parse_int(value).is_err() => {
            &format!("a whole number without a unit. {help}")
        }
        _ => return None,
    };
    Some(format!("-{name} takes {wanted}"))
}

fn for_boolean(name: &str, value: &str) -> Option<String> {
    if parse_bool(value).is_ok() {
        return None;
    }
    Some(match meant_boolean(value) {
        Some(meant) => format!("write -{name}={meant}"),
        None => format!("-{name} takes true or false"),
    })
}

fn for_duration(name: &str, value: &str) -> Option<String> {
    let is_valid = |text: &str| duration::parse(text).is_ok();
    if is_valid(value) {
        return None;
    }
    let seconds = format!("{value}s");
    if value.parse::<f64>().is_ok() && is_valid(&seconds) {
        return Some(format!("add a unit, such as -{name}={seconds}"));
    }
    let lower = value.to_lowercase();
    if is_valid(&lower) {
        return Some(format!("write the unit in lower case: -{name}={lower}"));
    }
    Some(format!(
        "-{name} takes a duration such as 500ms, 30s, 5m or 24h"
    ))
}

/// Turns a port, a URL, a path or a host into the address that was probably meant.
fn for_rpc_addr(value: &str) -> Option<String> {
    let example = match value.parse::<u16>() {
        Ok(port) => format!("127.0.0.1:{port}"),
        _ if value == "off" || value.starts_with("unix:") => return None,
        _ if let Some((_, url)) = value.split_once("://") => {
            let host = url.split('/').next().unwrap_or_default();
            format!("{host}{}", if host.contains(':') { "" } else { ":7373" })
        }
        _ if value.contains('/') => format!("unix:{value}"),
        _ if value.contains(':') => return None,
        _ => format!("{value}:7373"),
    };
    Some(format!(
        "-rpc-addr takes HOST:PORT or unix:PATH, such as {example}"
    ))
}
