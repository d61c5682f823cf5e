//! Finds command lines that Go's rules accept, but probably not in the way that was meant.
//!
//! Flags end at the first operand, a boolean flag never takes the next word, and any other flag
//! always does. So `event -coalesce false deploy` sends an event named `false`, without an error.
//! After `--`, operands are taken as they are, which is how a script avoids most findings.

use std::borrow::Cow;
use std::ffi::OsString;

use clap::Command;
use villein_core::Key;

use super::{Operands, meant_boolean};
use crate::args::{self, Flag, flag_named, is_boolean};

/// Word processors and web pages replace hyphens by these.
pub(crate) const DASHES: [char; 3] = ['\u{2013}', '\u{2014}', '\u{2212}'];

/// Something on a command line that is probably not meant, with the advice about it.
pub(super) enum Finding {
    /// A word is ignored, or read as something else than what it spells.
    Slip(String),
    /// The line is unusual, but may be right.
    Doubt(String),
}

/// What a command does about a slip, which the wording must reflect.
#[derive(Clone, Copy)]
pub(super) enum OnSlip {
    Warn,
    Fail,
}

impl Finding {
    pub(super) fn text(&self) -> &str {
        let (Self::Slip(text) | Self::Doubt(text)) = self;
        text
    }
}

/// Returns the findings about the arguments of a command.
pub(super) fn find(
    command: &Command,
    kind: Operands,
    on_slip: OnSlip,
    words: &[OsString],
) -> Vec<Finding> {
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

    let mut findings = Vec::new();
    if let Some(flag) = last_flag
        && let Some(word) = unescaped.first()
    {
        findings.extend(detached_boolean(flag, word).map(Finding::Slip));
    }
    let is_first_operand_explained = !findings.is_empty();
    findings.extend(doubtful_tags(&line.flags, kind));
    findings.extend(repeated_filter(&line.flags).map(Finding::Doubt));
    if kind == Operands::Logged {
        return findings;
    }
    findings.extend(repeated_key(&line.flags).map(Finding::Slip));
    if let Operands::Ignored(advice) = kind
        && let Some(word) = operands.first()
        && !is_first_operand_explained
    {
        findings.push(Finding::Slip(match last_flag {
            Some(flag) if flag.has_equals_sign && flag.value.is_empty() => format!(
                "-{}= is empty, and what follows it is ignored. Remove the space after the equals sign",
                flag.name
            ),
            Some(_) | None => {
                let (what, advice) = stray_word(command, word, advice);
                match (on_slip, operands.len()) {
                    (OnSlip::Fail, _) => format!("did not expect {what}. {advice}"),
                    (OnSlip::Warn, 1) => format!("ignoring {what}. {advice}"),
                    (OnSlip::Warn, _) => format!("ignoring {what} and everything after it. {advice}"),
                }
            }
        }));
    }
    for flag in &line.flags {
        findings.extend(swallowed(command, flag).map(Finding::Slip));
    }
    if kind == Operands::Payload {
        findings.extend(
            line.flags
                .iter()
                .filter_map(empty_filter)
                .map(Finding::Slip),
        );
    }
    if matches!(kind, Operands::Payload | Operands::CheckedPayload) {
        findings.extend(doubtful_message(kind, unescaped).map(Finding::Doubt));
    }
    for word in unescaped.iter().take_while(|word| *word != "--") {
        findings.extend(unread_flag(command, kind, word));
    }
    findings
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

/// Finds a key that is given twice, and a list of tags in one flag. Both are valid.
fn doubtful_tags(flags: &[Flag<'_>], kind: Operands) -> Vec<Finding> {
    // `serf run`, `serf status` and `serf watch` apply all their filters.
    let applies_all = matches!(kind, Operands::CheckedPayload | Operands::Command);
    let tags = Vec::from_iter(flags.iter().filter_map(Tag::of));
    let replaced = tags.iter().enumerate().find(|(index, tag)| {
        let replaces_it = |later: &Tag<'_>| later.key == tag.key && later.value != tag.value;
        !applies_all && tags[*index..].iter().any(replaces_it)
    });
    let replaced = replaced.map(|(_, Tag { name, key, .. })| {
        let text = format!("only the last -{name} for '{key}' counts");
        if kind == Operands::Payload {
            Finding::Slip(format!(
                "{text}. To match several values, write -{name} '{key}=^(a|b)$'"
            ))
        } else {
            // A script may set a default first, and override it.
            Finding::Doubt(text)
        }
    });
    let odd = tags.iter().find_map(odd_tag).map(Finding::Doubt);
    odd.into_iter().chain(replaced).collect()
}

fn odd_tag(&Tag { name, key, value }: &Tag<'_>) -> Option<String> {
    let mut further_items = value.split([',', ' ']).skip(1);
    if further_items.any(|item| item.contains('=')) {
        return Some(format!(
            "everything after '{key}=' is read as one value. For several tags, repeat -{name}"
        ));
    }
    (key.ends_with(' ') || value.starts_with([' ', '='])).then(|| {
        format!("-{name} takes KEY=VALUE. A space or a second '=' becomes part of the key or value")
    })
}

/// Finds a filter of a query that an unset shell variable has left empty.
fn empty_filter(flag: &Flag<'_>) -> Option<String> {
    if flag.name == "node" && flag.value.is_empty() {
        return Some("-node is empty, perhaps because a variable is unset".to_owned());
    }
    let key = Tag::of(flag).filter(|tag| tag.value.is_empty())?.key;
    Some(format!(
        "the pattern of -tag {key}= is empty, and would select all members. If that is intended, write -tag '{key}=.*'"
    ))
}

/// Finds a key that a later one replaces.
fn repeated_key(flags: &[Flag<'_>]) -> Option<String> {
    let name = ["install", "use", "remove", "rotate"]
        .into_iter()
        .find(|name| {
            let mut keys = flags
                .iter()
                .filter(|it| it.name == *name)
                .map(|it| &it.value);
            keys.next().is_some_and(|first| keys.any(|it| it != first))
        })?;
    Some(format!(
        "-{name} takes one key. Run the command once for each"
    ))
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

/// Describes the first operand of a command that takes none, and says what to write instead.
fn stray_word(command: &Command, word: &str, advice: &str) -> (String, String) {
    // Do not repeat a key or a flag's value, because stderr often ends up in a log.
    let what = match Key::from_base64(word) {
        Ok(_) => "a key without a flag".to_owned(),
        Err(_) if word.replace(DASHES, "-").starts_with('-') => {
            format!("'{}'", word.split('=').next().unwrap_or(word))
        }
        Err(_) => format!("'{word}'"),
    };
    let flag = flag_named(command, &format!("-{word}")).filter(|_| !word.starts_with('-'));
    let advice = match flag {
        Some(name) => &format!("Did you mean -{name}?"),
        None if advice.is_empty() => "See -help for the usage",
        None => advice,
    };
    (what, advice.to_owned())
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
fn unread_flag(command: &Command, kind: Operands, word: &str) -> Option<Finding> {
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
    Some(Finding::Slip(format!(
        "-{name} is not read as a flag here. {advice}"
    )))
}

/// Finds an operand that is none of the command's flags, but was probably meant as one.
fn misspelled_flag(command: &Command, kind: Operands, word: &str) -> Option<Finding> {
    // `serf event` looks like `serf query`, but has no filters.
    let is_filter = word.starts_with("-node=") || word.starts_with("-tag=");
    let warning = "events go to all members, and the filter is sent as the payload. To select \
                       members, use 'serf query' or 'serf run'";
    if kind == Operands::Payload && is_filter {
        return Some(Finding::Doubt(warning.to_owned()));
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
    let escape = match kind {
        Operands::Payload => ". If this is the payload, put -- before the name",
        _ => "",
    };
    Some(Finding::Slip(format!(
        "-{typed} is not read as a flag. If you meant -{name}, put it before all other arguments{escape}"
    )))
}
