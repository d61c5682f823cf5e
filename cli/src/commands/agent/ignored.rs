//! Finds the words of the agent's command line that are not read as what they spell, and the keys and
//! tokens among them. The daemon decides whether that is a warning or an error.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use clap::Command;
use villein_core::Key;
use villein_daemon::config::{
    HIDDEN, IgnoredArguments, IgnoredPart, KeyMask, Secrets, Setting, Settings, Slot,
};

use crate::args::{self, Flag, flag_named, is_boolean, names};
use crate::mistakes::DASHES;

/// The flags whose value is a secret. The agent has no `-rpc-auth`, but all other commands do.
const SECRET_FLAGS: [&str; 2] = ["encrypt", "rpc-auth"];

/// Describes the words behind the flags, if there are any.
pub(super) fn arguments(
    command: &Command,
    flags: &[Flag<'_>],
    operands: &[OsString],
) -> Option<IgnoredArguments> {
    let word = operands.first()?.to_string_lossy();
    let detached = detached_flag(flags);
    let mut secrets = secrets_in(command, operands);
    // An empty `-encrypt` turns encryption off, whatever else follows it.
    if let Some(flag) = &detached
        && (flag != "encrypt" || Key::from_base64(&word).is_ok())
    {
        secrets |= supplied_by(flag, &operands[0]);
    }
    let first = match detached {
        Some(flag) if SECRET_FLAGS.contains(&&*flag) => HIDDEN.to_owned(),
        // The first operand can look like a flag only if `--` came before it, so name that as the cause.
        _ if word.len() > 1 && word.starts_with('-') => "--".to_owned(),
        _ => without_secret(&word),
    };
    let mut names = Vec::new();
    for flag in args::flags_in(command, operands) {
        let text = flag.to_string_lossy();
        let name = text.split(['=', ' ']).next().unwrap_or_default();
        let name = format!("-{}", name.trim_start_matches('-'));
        if !names.contains(&name) {
            names.push(name);
        }
    }
    Some(IgnoredArguments {
        first,
        names,
        secrets,
    })
}

/// Returns the name of the flag whose value the first operand may be, as in `-encrypt= KEY`, and in
/// `-tag $UNSET -encrypt KEY`.
fn detached_flag(flags: &[Flag<'_>]) -> Option<String> {
    let last = flags.last()?;
    match last.value.to_str()? {
        "" => Some(last.name.clone()),
        value => Spelled::read(value)
            .filter(|it| it.value.is_none())
            .map(|it| it.name),
    }
}

/// Returns the flags that would have encrypted gossip, if a later and empty one did not replace them.
pub(super) fn replaced_keys(flags: &[Flag<'_>]) -> Vec<IgnoredPart> {
    let mut parts = Vec::new();
    for name in ["encrypt", "keyring-file"] {
        let mut values = flags
            .iter()
            .filter(|it| it.name == name)
            .map(|it| &it.value);
        if values.next_back().is_some_and(|it| it.is_empty()) && values.any(|it| !it.is_empty()) {
            parts.push(IgnoredPart {
                text: format!("Only the last -{name} counts, and it is empty. Write it only once"),
                secrets: Secrets::KEY,
            });
        }
    }
    parts
}

/// Returns the flags that have become a part of another flag's value.
pub(super) fn swallowed(command: &Command, flags: &[Flag<'_>]) -> Vec<IgnoredPart> {
    let parts = flags.iter().filter_map(|flag| {
        let setting = Setting::all().find(|it| flag.arg.get_id() == it.key)?;
        let (name, value) = (&flag.name, flag.value.to_string_lossy());
        let is_path = matches!(Settings::default().slot(&setting), Slot::File(_));
        // A command has flags of its own.
        let is_command = setting.key == "event_handlers" || value.contains("exec=");
        let words = value.split_whitespace().map(OsString::from);
        let inner = Vec::from_iter(words.skip_while(|word| !args::is_flag(word)));
        let secrets = secrets_in(command, &inner);
        let text = if flag_named(command, &value).is_some()
            || value.starts_with('-') && (is_path || secrets != Secrets::NONE)
        {
            // `-node $NAME -bind=10.0.0.1` names the node `-bind=10.0.0.1` if the variable is unset.
            let shown = without_secret(&value);
            format!("-{name} has the value '{shown}': a variable before it may be unset")
        } else if secrets != Secrets::NONE && !is_command {
            format!("The value of -{name} contains further flags: remove the quotes around them")
        } else {
            return None;
        };
        Some(IgnoredPart { text, secrets })
    });
    parts.collect()
}

/// A word that is meant as a flag, even in the wrong case or with a typographic dash.
struct Spelled<'a> {
    name: String,
    value: Option<&'a str>,
}

impl<'a> Spelled<'a> {
    fn read(word: &'a str) -> Option<Self> {
        let word = word.trim_start();
        let body = word.trim_start_matches(|it| it == '-' || DASHES.contains(&it));
        let (name, value) = match body.split_once(['=', ' ']) {
            Some((name, value)) => (name, Some(value)),
            None => (body, None),
        };
        (body.len() < word.len() && !name.is_empty()).then(|| Self {
            name: name.to_lowercase().replace('_', "-"),
            value,
        })
    }
}

/// Returns what these words would have supplied, had they been read as they were meant.
fn secrets_in(command: &Command, words: &[OsString]) -> Secrets {
    let mut secrets = Secrets::NONE;
    let mut words = words.iter();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        let flag = Spelled::read(&text).filter(|it| {
            let mut args = command.get_arguments();
            it.name.starts_with("rpc-auth")
                || args.any(|arg| !is_boolean(arg) && names(arg).contains(&&*it.name))
        });
        secrets |= match flag {
            Some(Spelled { name, value }) => {
                let value = value
                    .map(OsStr::new)
                    .or_else(|| words.next().map(|it| &**it));
                supplied_by(&name, value.unwrap_or_default())
            }
            None if has_key(&text) => Secrets::KEY,
            // A pattern such as `-config-file *.json` leaves all files but the first without their flag.
            None => Secrets::in_path(Path::new(word)),
        };
    }
    secrets
}

fn supplied_by(flag: &str, value: &OsStr) -> Secrets {
    match flag {
        _ if value.is_empty() => Secrets::NONE,
        "encrypt" | "keyring-file" => Secrets::KEY,
        "rpc-auth" | "rpc-auth-file" => Secrets::TOKEN,
        "config-file" | "config-dir" => Secrets::in_path(Path::new(value)),
        _ => Secrets::NONE,
    }
}

/// Returns `true` if a word has a key. What could be a host name is more likely a machine ID.
fn has_key(word: &str) -> bool {
    let value = word
        .trim_end_matches('=')
        .rsplit('=')
        .next()
        .unwrap_or(word);
    KeyMask::default().finds_key(word) && !KeyMask::may_name_host(value)
}

/// Hides the value in a word that spells the flag of a secret. A token has no form by which `KeyMask` could
/// find it.
fn without_secret(word: &str) -> String {
    match Spelled::read(word) {
        Some(Spelled {
            name,
            value: Some(value),
        }) if SECRET_FLAGS.contains(&&*name) && !value.is_empty() => {
            format!("{}{HIDDEN}", &word[..word.len() - value.len()])
        }
        Some(_) | None => word.to_owned(),
    }
}
