//! Finds command lines that Go's rules accept, but probably not in the way that was meant.
//!
//! Flags end at the first operand, a boolean flag never takes the next word, and any other flag
//! always does. So `event -coalesce false deploy` sends an event named `false`, without an error.
//! After `--`, operands are taken as they are, which is how a script avoids most warnings.

use std::borrow::Cow;
use std::ffi::OsString;

use clap::Command;
use villein_core::Key;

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
    let last_flag = line.flags.last();

    let mut warnings = Vec::new();
    if let Some(flag) = last_flag
        && let Some(word) = unescaped.first()
    {
        warnings.extend(detached_boolean(flag, word));
    }
    let is_first_operand_explained = !warnings.is_empty();
    warnings.extend(doubtful_tags(&line.flags, kind));
    warnings.extend(repeated_filter(&line.flags));
    if kind == Operands::Logged {
        return warnings;
    }
    if let Operands::Ignored(advice) = kind
        && let Some(word) = operands.first()
        && !is_first_operand_explained
    {
        warnings.push(match last_flag {
            Some(flag) if flag.has_equals_sign && flag.value.is_empty() => format!(
                "-{}= is empty, and what follows it is ignored. Remove the space after the equals sign",
                flag.name
            ),
            Some(_) | None => ignored(command, word, operands.len() > 1, advice),
        });
    }
    for flag in &line.flags {
        warnings.extend(swallowed(command, flag));
    }
    if matches!(kind, Operands::Payload | Operands::CheckedPayload) {
        warnings.extend(doubtful_message(kind, unescaped));
    }
    for word in unescaped.iter().take_while(|word| *word != "--") {
        warnings.extend(unread_flag(command, kind, word));
    }
    warnings
}

/// Finds a boolean flag whose value follows as a word of its own.
fn detached_boolean(flag: &Flag<'_>, next: &str) -> Option<String> {
    if !is_boolean(flag.arg) || flag.has_equals_sign {
        return None;
    }
    let name = &flag.name;
    let meant = meant_boolean(next)?;
    Some(format!(
        "'{next}' is read as an argument, not as the value of -{name}. To set the flag, write -{name}={meant}"
    ))
}

/// The value of a `-tag` or `-set`.
struct Tag<'a> {
    /// The name of the flag.
    name: &'a str,
    key: &'a str,
    value: &'a str,
}

impl<'a> Tag<'a> {
    fn of(flag: &'a Flag<'_>) -> Option<Self> {
        let name = flag.name.as_str();
        if !matches!(name, "tag" | "set") {
            return None;
        }
        let (key, value) = flag.value.to_str()?.split_once('=')?;
        Some(Self { name, key, value })
    }
}

/// Finds a list of tags in one flag, and a key that is given twice. Both are valid.
fn doubtful_tags(flags: &[Flag<'_>], kind: Operands) -> Option<String> {
    // `serf run`, `serf status` and `serf watch` apply all their filters.
    let applies_all = matches!(kind, Operands::CheckedPayload | Operands::Command);
    let tags = Vec::from_iter(flags.iter().filter_map(Tag::of));
    for (index, &Tag { name, key, value }) in tags.iter().enumerate() {
        let mut further_items = value.split([',', ' ']).skip(1);
        if further_items.any(|item| item.contains('=')) {
            return Some(format!(
                "everything after '{key}=' is read as one value. For several tags, repeat -{name}"
            ));
        }
        if key.ends_with(' ') || value.starts_with([' ', '=']) {
            return Some(format!(
                "-{name} takes KEY=VALUE. A space or a second '=' becomes part of the key or value"
            ));
        }
        let replaces_it = |later: &Tag<'_>| later.key == key && later.value != value;
        if !applies_all && tags[index..].iter().any(replaces_it) {
            return Some(format!("only the last -{name} for '{key}' counts"));
        }
    }
    None
}

/// Finds a filter that is repeated as if it took a list.
fn repeated_filter(flags: &[Flag<'_>]) -> Option<String> {
    let is_repeated = |name: &&str| flags.iter().filter(|it| it.name == *name).count() > 1;
    if is_repeated(&"passing") {
        let advice = "To require several checks, run their commands in one serf check";
        return Some(format!("only the last -passing counts. {advice}"));
    }
    let name = ["name", "status"].into_iter().find(is_repeated)?;
    Some(format!(
        "only the last -{name} counts. To match several values, write -{name}='(a|b)'"
    ))
}

/// Finds a name or payload that will be sent as it is, but probably has another meaning.
fn doubtful_message(kind: Operands, operands: &[Cow<'_, str>]) -> Option<String> {
    let problem = match operands {
        [name, ..] if name.starts_with("user:") || name.starts_with("query:") => {
            "the prefix becomes part of the name. Only a handler's filter needs it"
        }
        [name] if name.contains(' ') => "the name contains a space, and there is no payload",
        [_, payload] if payload == "-" && kind == Operands::Payload => {
            "the payload is '-' itself. Only 'serf run' reads standard input"
        }
        _ => return None,
    };
    Some(format!(
        "{problem}. If that is intended, put -- before the name"
    ))
}

/// Returns the flag that a word spells, even in the wrong case or with a typographic dash.
pub(crate) fn meant_flag<'a>(command: &'a Command, word: &str) -> Option<&'a str> {
    flag_named(command, &word.to_lowercase().replace(DASHES, "-"))
}

/// Returns the warning about operands that the command ignores. `word` is the first of them.
fn ignored(command: &Command, word: &str, has_more: bool, advice: &str) -> String {
    // Do not repeat a key or a flag's value, because stderr often ends up in a log.
    let what = match Key::from_base64(word) {
        Ok(_) => "a key without a flag".to_owned(),
        Err(_) if word.replace(DASHES, "-").starts_with('-') => {
            format!("'{}'", word.split('=').next().unwrap_or(word))
        }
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
    if flag.has_equals_sign {
        return None;
    }
    let name = &flag.name;
    let other = flag_named(command, flag.value.to_str()?)?;
    Some(format!(
        "-{other} is read as the value of -{name}, not as a flag"
    ))
}

/// Finds a flag among the operands. Its value is not shown, because it may be a secret.
fn unread_flag(command: &Command, kind: Operands, word: &str) -> Option<String> {
    let Some(name) = meant_flag(command, word) else {
        return misspelled_flag(command, kind, word);
    };
    let advice = match kind {
        _ if word.starts_with(DASHES) => "It starts with a typographic dash: type a hyphen instead",
        Operands::CheckedPayload => return None,
        Operands::Payload => {
            "Put flags before the name, or put -- before the name if this is the payload"
        }
        _ => "Put flags before all other arguments",
    };
    Some(format!("-{name} is not read as a flag here. {advice}"))
}

/// Finds an operand that is none of the command's flags, but was probably meant as one.
fn misspelled_flag(command: &Command, kind: Operands, word: &str) -> Option<String> {
    // `serf event` looks like `serf query`, but has no filters.
    let is_filter = word.starts_with("-node=") || word.starts_with("-tag=");
    let warning = "events go to all members, and the filter is sent as the payload. To select \
                       members, use 'serf query' or 'serf run'";
    if kind == Operands::Payload && is_filter {
        return Some(warning.to_owned());
    }
    let typed = word
        .strip_prefix('-')?
        .trim_start_matches('-')
        .split(['=', ' '])
        .next()?;
    // Payloads are often flags of other programs, so only a close match counts.
    let stem = |name: &str| name.trim_end_matches('s').replace(['-', '_'], "");
    let name = command
        .get_arguments()
        .flat_map(args::names)
        .find(|it| stem(it) == stem(typed))?;
    Some(format!(
        "-{typed} is not read as a flag. If you meant -{name}, put it before all other arguments"
    ))
}
