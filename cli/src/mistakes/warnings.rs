//! Finds command lines that Go's rules accept, but probably not in the way that was meant.

use std::ffi::OsString;

use clap::Command;
use villein_core::keyring::Key;

use super::{Operands, meant_boolean};
use crate::args::{self, Flag, flag_named, is_boolean};

/// Word processors and web pages replace hyphens by these.
const DASHES: [char; 3] = ['\u{2013}', '\u{2014}', '\u{2212}'];

/// Returns the warnings about the arguments of a command.
pub(super) fn find(command: &Command, kind: Operands, words: &[OsString]) -> Vec<String> {
    let line = args::split(command, words);
    let operands = match line.operands {
        Ok(operands) => operands,
        // A command without flags does not parse its arguments.
        Err(_) if command.get_arguments().next().is_none() => words,
        Err(_) => return Vec::new(),
    };
    let is_literal = words[..words.len() - operands.len()]
        .last()
        .is_some_and(|word| word == "--");
    let operands = Vec::from_iter(operands.iter().map(|word| word.to_string_lossy()));
    let unescaped = if is_literal { &[] } else { &operands[..] };
    let boolean = line.flags.last().zip(unescaped.first());
    let mut warnings =
        Vec::from_iter(boolean.and_then(|(flag, word)| detached_boolean(flag, word)));
    if kind == Operands::Logged {
        return warnings;
    }
    if let (Operands::Ignored(advice), Some(word), []) = (kind, operands.first(), &warnings[..]) {
        warnings.push(ignored(command, word, operands.len() > 1, advice));
    }
    warnings.extend(
        line.flags
            .iter()
            .filter_map(|flag| swallowed(command, flag)),
    );
    let unescaped = unescaped.iter().take_while(|word| *word != "--");
    warnings.extend(unescaped.filter_map(|word| unread_flag(command, kind, word)));
    warnings
}

fn detached_boolean(flag: &Flag<'_>, next: &str) -> Option<String> {
    let (name, meant) = (&flag.name, meant_boolean(next)?);
    (is_boolean(flag.arg) && !flag.has_equals_sign).then(|| {
        format!("'{next}' is read as an argument, not as the value of -{name}. To set the flag, write -{name}={meant}")
    })
}

fn ignored(command: &Command, word: &str, has_more: bool, advice: &str) -> String {
    // Standard error often ends up in a log.
    let what = match Key::from_base64(word) {
        Ok(_) => "a key without a flag".to_owned(),
        Err(_) => format!("'{word}'"),
    };
    let more = if has_more {
        " and everything after it"
    } else {
        ""
    };
    let flag = flag_named(command, &format!("-{word}")).filter(|_| !word.starts_with('-'));
    let advice = match flag {
        Some(name) => &format!("Did you mean -{name}?"),
        None if advice.is_empty() => "See -help for the usage",
        None => advice,
    };
    format!("ignoring {what}{more}. {advice}")
}

/// Finds a flag that has taken the next flag as its value, as after an unset shell variable.
fn swallowed(command: &Command, flag: &Flag<'_>) -> Option<String> {
    let (name, other) = (&flag.name, flag_named(command, flag.value.to_str()?)?);
    (!flag.has_equals_sign)
        .then(|| format!("-{other} is read as the value of -{name}, not as a flag"))
}

/// Finds a flag among the operands. Its value is not shown, because it may be a secret.
fn unread_flag(command: &Command, kind: Operands, word: &str) -> Option<String> {
    let Some(name) = flag_named(command, &word.to_lowercase().replace(DASHES, "-")) else {
        // `serf event` looks like `serf query`, but has no filters.
        let is_filter = word.starts_with("-node=") || word.starts_with("-tag=");
        let warning = "events go to all members, and the filter is sent as the payload. To select \
                       members, use 'serf query' or 'serf run'";
        return (kind == Operands::Payload && is_filter).then(|| warning.to_owned());
    };
    let advice = match kind {
        _ if word.starts_with(DASHES) => "It starts with a typographic dash: type a hyphen instead",
        Operands::CheckedPayload if flag_named(command, word).is_some() => return None,
        Operands::Payload | Operands::CheckedPayload => {
            "Put flags before the name, or put -- before the name if this is the payload"
        }
        _ => "Put flags before all other arguments",
    };
    Some(format!("-{name} is not read as a flag here. {advice}"))
}
