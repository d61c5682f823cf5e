//! Parses command lines as Go's `flag` package does, based on the clap definition of each command.
//!
//! clap provides the flags: names, types, defaults and help. This module handles what clap does
//! differently: single dashes, booleans that never take the next argument, and flags that end at
//! the first operand. It also words clap's errors as Go does.

use std::any::TypeId;
use std::ffi::{OsStr, OsString};
use std::fmt;

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, ArgAction, ArgMatches, Command, Parser};
use villein_core::internal::go::number::parse_bool;
use villein_core::internal::go::quoted::GoQuoted;
use villein_daemon::config::KeyMask;
use villein_daemon::sys::os_string;

use crate::output::shown;
use crate::ui;

/// The value placeholder of every boolean flag. clap's errors contain it, which lets `in_go_words`
/// recognise an error about a boolean flag.
const BOOLEAN: &str = "BOOL";

/// Error for an invalid command line. `Display` is Go's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FlagError {
    /// An unknown flag.
    Undefined(String),
    /// The message about a malformed flag such as `---x` or `-=x`, a flag without its value at the
    /// end of the line, or an invalid value for the flag's type.
    Invalid(String),
    /// A request for help, such as `-help=...`. It is the only variant without an error message.
    Help,
}

impl fmt::Display for FlagError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Undefined(flag) => write!(f, "flag provided but not defined: -{flag}"),
            Self::Invalid(message) => f.write_str(message),
            Self::Help => f.write_str("flag: help requested"),
        }
    }
}

impl FlagError {
    fn value(flag: &str, value: &str, reason: &str) -> Self {
        let value = GoQuoted(value.as_bytes());
        Self::Invalid(format!("invalid value {value} for flag -{flag}: {reason}"))
    }

    /// Returns the message for stderr. Returns `None` for a request for help.
    pub(crate) fn line(&self) -> Option<String> {
        match self {
            Self::Undefined(_) | Self::Invalid(_) => {
                Some(shown(ui::masked(&self.to_string()).as_bytes()))
            }
            Self::Help => None,
        }
    }
}

/// Returns `true` for a request for help.
pub(crate) fn is_help(word: &OsStr) -> bool {
    word == "-h" || word == "-help" || word == "--help"
}

/// Parses the arguments after a command's name. Returns the flags and the operands.
pub(crate) fn parse<T: Parser>(words: &[OsString]) -> Result<(T, Vec<OsString>), FlagError> {
    let (matches, operands) = matches(T::command(), words)?;
    let flags = T::from_arg_matches(&matches).map_err(|error| in_go_words(&error))?;
    Ok((flags, operands))
}

/// Like [`parse`], for a command without a struct for its flags.
pub(crate) fn matches(
    command: Command,
    words: &[OsString],
) -> Result<(ArgMatches, Vec<OsString>), FlagError> {
    let Line { flags, operands } = split(&command, words);
    let mut for_clap = vec![OsString::from(command.get_name())];
    for_clap.extend(flags.iter().map(Flag::for_clap));
    // As in Go, the last of several values counts.
    let command = command
        .args_override_self(true)
        .mut_args(with_boolean_value);
    let matches = command
        .try_get_matches_from(for_clap)
        .map_err(|error| in_go_words(&error))?;
    // As in Go, an invalid value before this point takes precedence over the error that stopped the
    // parser.
    Ok((matches, operands?.to_vec()))
}

/// Makes a boolean flag take a value, as in `-coalesce=false`. clap's own switches have none.
fn with_boolean_value(arg: Arg) -> Arg {
    if !is_boolean(&arg) {
        return arg;
    }
    let default = match arg.get_default_values().first() {
        Some(default) => default.clone(),
        None => "false".into(),
    };
    arg.action(ArgAction::Set)
        .value_parser(parse_bool)
        .value_name(BOOLEAN)
        .default_value(default)
}

/// A command line whose values have not been parsed yet.
pub(crate) struct Line<'a, 'w> {
    pub(crate) flags: Vec<Flag<'a>>,
    /// The words after the flags, or the error that ended the flags.
    pub(crate) operands: Result<&'w [OsString], FlagError>,
}

/// A flag on a command line.
pub(crate) struct Flag<'a> {
    pub(crate) arg: &'a Arg,
    /// The name as it was typed, which may be an alias.
    pub(crate) name: String,
    /// The flag's value. For a boolean flag without one, it is the string `true`.
    pub(crate) value: OsString,
    pub(crate) has_equals_sign: bool,
}

impl Flag<'_> {
    /// Returns the flag as `--name=value`, which clap cannot take for anything else.
    fn for_clap(&self) -> OsString {
        let mut word = OsString::from(format!("--{}=", self.name));
        word.push(&self.value);
        word
    }
}

/// Splits the arguments into flags and operands.
pub(crate) fn split<'a, 'w>(command: &'a Command, words: &'w [OsString]) -> Line<'a, 'w> {
    let mut flags = Vec::new();
    let mut words = words.iter();
    let operands = loop {
        let rest = words.as_slice();
        let Some(word) = words.next().filter(|word| *word != "--") else {
            break Ok(words.as_slice());
        };
        match flag(command, word, &mut words) {
            Ok(Some(flag)) => flags.push(flag),
            Ok(None) => break Ok(rest),
            Err(error) => break Err(error),
        }
    };
    Line { flags, operands }
}

/// Returns the name of the command's flag that a word spells, with or without a value.
pub(crate) fn flag_named<'a>(command: &'a Command, word: &str) -> Option<&'a str> {
    let name = word
        .strip_prefix('-')?
        .split('=')
        .next()?
        .trim_start_matches('-');
    command
        .get_arguments()
        .flat_map(names)
        .find(|it| *it == name)
}

/// Returns the flags among `words`, skipping the operands at which Go's parser would stop. Each has
/// the form `--flag=value`. Unknown flags are returned as they are.
pub(crate) fn flags_in(command: &Command, words: &[OsString]) -> Vec<OsString> {
    let mut flags = Vec::new();
    let mut words = words.iter();
    while let Some(word) = words.next() {
        match flag(command, word, &mut words) {
            Ok(flag) => flags.extend(flag.as_ref().map(Flag::for_clap)),
            Err(_) => flags.push(word.clone()),
        }
    }
    flags
}

/// Reads a flag from an argument, and from the next one if the flag needs a value.
/// Returns `None` for an operand and for `--`.
fn flag<'a, 'w>(
    command: &'a Command,
    word: &OsStr,
    rest: &mut impl Iterator<Item = &'w OsString>,
) -> Result<Option<Flag<'a>>, FlagError> {
    let body = match word.as_encoded_bytes() {
        b"-" | b"--" => return Ok(None),
        [b'-', b'-', body @ ..] | [b'-', body @ ..] => body,
        _ => return Ok(None),
    };
    if let [b'-' | b'=', ..] = body {
        let word = word.to_string_lossy();
        return Err(FlagError::Invalid(format!("bad flag syntax: {word}")));
    }
    let mut parts = body.splitn(2, |byte| *byte == b'=');
    let name = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let mut args = command.get_arguments();
    let arg = match args.find(|arg| names(arg).contains(&&*name)) {
        Some(arg) => arg,
        None if name == "help" || name == "h" => return Err(FlagError::Help),
        None => return Err(undefined(&word.to_string_lossy())),
    };
    let missing = || FlagError::Invalid(format!("flag needs an argument: -{name}"));
    let value = match parts.next() {
        Some(value) => os_string(value.to_vec()),
        None if is_boolean(arg) => "true".into(),
        None => rest.next().ok_or_else(missing)?.clone(),
    };
    // Go accepts any bytes. We accept invalid UTF-8 only for flags such as names, tags and files,
    // because addresses and numbers cannot contain it.
    if value.to_str().is_none() && !takes_any_bytes(arg) {
        let value = value.to_string_lossy();
        return Err(FlagError::value(&name, &value, "not valid UTF-8"));
    }
    Ok(Some(Flag {
        arg,
        name: name.into(),
        value,
        has_equals_sign: body.contains(&b'='),
    }))
}

/// Returns the error for a word with an unknown flag. The name can include a secret, as in `-encryptKEY`,
/// and in `"-rpc-auth TOKEN"` as one word.
fn undefined(word: &str) -> FlagError {
    let word = word
        .strip_prefix("--")
        .or_else(|| word.strip_prefix('-'))
        .unwrap_or(word);
    let (word, rest) = word
        .split_once(' ')
        .map_or((word, ""), |(word, _)| (word, " ..."));
    // Only with its padding is a key recognised inside a word.
    FlagError::Undefined(match KeyMask::default().apply(word) {
        masked if masked.contains('=') => masked.split('=').take(1).collect(),
        masked => masked + rest,
    })
}

/// Returns the flag's name and its aliases.
pub(crate) fn names(arg: &Arg) -> Vec<&str> {
    arg.get_long_and_visible_aliases().unwrap_or_default()
}

/// Returns `true` if the flag is boolean. Such a flag takes a value only after an equals sign.
pub(crate) fn is_boolean(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<bool>()
}

/// Returns `true` if the flag's value may contain any bytes.
fn takes_any_bytes(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<OsString>()
}

/// Converts clap's error about a value to Go's wording. All other errors are found before clap is
/// called.
fn in_go_words(error: &clap::Error) -> FlagError {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => text.clone(),
        Some(_) | None => String::new(),
    };
    // clap names the flag as `--name <PLACEHOLDER>`.
    let arg = text(ContextKind::InvalidArg);
    let flag = arg.split([' ', '=']).next().unwrap_or_default();
    let flag = flag.trim_start_matches('-');
    let value = text(ContextKind::InvalidValue);
    let reason = std::error::Error::source(error)
        .map_or_else(|| error.kind().to_string(), ToString::to_string);
    if !arg.ends_with(&format!("<{BOOLEAN}>")) {
        return FlagError::value(flag, &value, &reason);
    }
    let value = GoQuoted(value.as_bytes());
    FlagError::Invalid(format!(
        "invalid boolean value {value} for -{flag}: {reason}"
    ))
}

/// Returns `true` if a word begins with a hyphen.
pub(crate) fn is_flag(word: &OsString) -> bool {
    word.as_encoded_bytes().starts_with(b"-")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A command with one flag of each kind.
    #[derive(Debug, Parser)]
    #[command(name = "probe", disable_help_flag = true, disable_version_flag = true)]
    struct Probe {
        #[arg(long, default_value_t = true)]
        coalesce: bool,
        #[arg(long, value_parser = villein_core::internal::go::number::parse_int, default_value_t = 0)]
        number: i64,
        #[arg(long)]
        tag: Vec<OsString>,
        #[arg(long, default_value = "")]
        format: String,
    }

    fn read(line: &[&str]) -> Result<(Probe, Vec<OsString>), String> {
        let words: Vec<OsString> = line.iter().map(OsString::from).collect();
        parse(&words).map_err(|error| error.to_string())
    }

    #[test]
    fn one_dash_and_two_dashes_are_equal() {
        for line in [["-number", "0x10"], ["--number", "16"]] {
            assert_eq!(read(&line).unwrap().0.number, 16);
        }
        for word in ["-number=-0b1", "--number=-1"] {
            assert_eq!(read(&[word]).unwrap().0.number, -1);
        }
    }

    #[test]
    fn a_switch_leaves_the_next_word_alone() {
        let (flags, operands) = read(&["-coalesce", "false", "x"]).unwrap();
        assert!(flags.coalesce);
        assert_eq!(operands, ["false", "x"]);
        assert!(!read(&["-coalesce=F"]).unwrap().0.coalesce);
    }

    #[test]
    fn flags_end_at_the_first_operand_or_at_two_dashes() {
        assert_eq!(read(&["a", "-nosuch"]).unwrap().1, ["a", "-nosuch"]);
        assert_eq!(
            read(&["-number", "1", "--", "-number", "2"]).unwrap().1,
            ["-number", "2"]
        );
        assert_eq!(
            read(&["-", "-number", "2"]).unwrap().1,
            ["-", "-number", "2"]
        );
        assert_eq!(read(&["", "-number"]).unwrap().1, ["", "-number"]);
    }

    #[test]
    fn scalars_are_replaced_and_lists_grow() {
        let flags = read(&[
            "-tag",
            "a=b",
            "-format=x",
            "-tag=",
            "-format",
            "",
            "-tag",
            "-tag",
        ])
        .unwrap()
        .0;
        assert_eq!(flags.tag, ["a=b", "", "-tag"]);
        assert_eq!(flags.format, "");
    }

    #[cfg_attr(windows, ignore = "arguments are Unicode")]
    #[test]
    fn values_may_be_any_bytes_where_names_are_meant() {
        let odd = os_string(b"-tag=a=\xff".to_vec());
        let (flags, _) = parse::<Probe>(&[odd]).unwrap();
        assert_eq!(flags.tag, [os_string(b"a=\xff".to_vec())]);
        let odd = os_string(b"-format=\xff".to_vec());
        let complaint = parse::<Probe>(&[odd]).unwrap_err().to_string();
        assert_eq!(
            complaint,
            "invalid value \"\u{fffd}\" for flag -format: not valid UTF-8"
        );
    }

    #[test]
    fn complaints_are_those_of_go() {
        let cases: [(&[&str], &str); 10] = [
            (&["-nosuch", "x"], "flag provided but not defined: -nosuch"),
            (&["-number"], "flag needs an argument: -number"),
            (&["---x"], "bad flag syntax: ---x"),
            (&["-=x"], "bad flag syntax: -=x"),
            (
                &["-number", "abc"],
                "invalid value \"abc\" for flag -number: parse error",
            ),
            (
                &["-number="],
                "invalid value \"\" for flag -number: parse error",
            ),
            (
                &["-number=99999999999999999999"],
                "invalid value \"99999999999999999999\" for flag -number: value out of range",
            ),
            (
                &["-coalesce=maybe"],
                "invalid boolean value \"maybe\" for -coalesce: parse error",
            ),
            (
                &["-number=x", "-nosuch"],
                "invalid value \"x\" for flag -number: parse error",
            ),
            (
                &["-nosuch", "-number=x"],
                "flag provided but not defined: -nosuch",
            ),
        ];
        for (line, complaint) in cases {
            assert_eq!(
                read(line).map(|_| ()),
                Err(complaint.to_string()),
                "{line:?}"
            );
        }
    }
}
