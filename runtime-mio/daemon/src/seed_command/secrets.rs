//! Keeps the arguments of a command out of the log.
//!
//! A tool that fails often repeats its arguments, and any of them may be a secret. So each *word* of the
//! command line, and of the variables that it names, is hidden in the standard error. The paths of its
//! programs and their subcommands are *public*, because an error is useless without them.

use std::collections::BTreeSet;

use crate::handlers::event_script::ARGV;
use crate::limits::SEED_ERROR_BYTES_MAX;

/// Shorter words are never hidden.
const WORD_BYTES_MIN: usize = 4;
/// A word of this length is unlikely to be part of another one by chance.
const DISTINCTIVE_BYTES: usize = 12;
/// Programs whose first argument is the real program.
const LAUNCHERS: [&str; 4] = ["env", "sh", "bash", "python3"];

/// Returns the path with which a command line begins, unless that may be something else.
pub(super) fn program_path(line: &str) -> Option<&str> {
    let line = line.trim_prefix(ARGV);
    line.split_whitespace()
        .next()
        .filter(|first| is_path(first))
}

/// Returns the end of a command's standard error for the log, without the words of its arguments.
pub(super) fn excerpt(stderr: &str, line: &str) -> String {
    let public = public_words(line);
    let secrets = secret_words(line, &public);
    let mut shown = String::new();
    for piece in stderr.split_inclusive(is_gap) {
        let (word, gap) = piece.split_at(piece.find(is_gap).unwrap_or(piece.len()));
        let follows_escape = ends_in_escape(&shown);
        let is_hidden = word.len() >= WORD_BYTES_MIN
            && !public.contains(word)
            && secrets
                .iter()
                .any(|secret| reveals(word, secret, follows_escape));
        shown.extend([if is_hidden { "..." } else { word }, gap]);
    }
    let start = shown.ceil_char_boundary(shown.len().saturating_sub(SEED_ERROR_BYTES_MAX));
    match shown[start..].trim() {
        "" => String::new(),
        end => format!(": {end:?}"),
    }
}

/// Returns `true` if the next word begins with the rest of `%20`, `\n`, `-p` or a colour code.
fn ends_in_escape(text: &str) -> bool {
    let is_short_flag = text
        .strip_suffix('-')
        .is_some_and(|before| before.is_empty() || before.ends_with([' ', '\n', '\'', '"']));
    is_short_flag
        || ["%", "\\", "\x1b[", "\x1b("]
            .iter()
            .any(|start| text.ends_with(start))
}

fn reveals(word: &str, secret: &str, follows_escape: bool) -> bool {
    // A tool may also print a part of a token, or add a prefix to it.
    let is_part = |part: &str, whole: &str| {
        let is_distinctive = part.len() >= DISTINCTIVE_BYTES || part.contains(char::is_numeric);
        is_distinctive && whole.contains(part)
    };
    // "report" merely ends like "port", but "31mport" and "tok_port" contain that word.
    let is_glued = word
        .strip_suffix(secret)
        .is_some_and(|prefix| follows_escape || !prefix.chars().all(char::is_alphabetic));
    word == secret || is_glued || is_part(word, secret) || is_part(secret, word)
}

fn secret_words(line: &str, public: &BTreeSet<&str>) -> BTreeSet<String> {
    // The arguments of `echo ... >&2` are the error message itself.
    let is_message =
        |part: &str| part.contains("echo ") && part.ends_with('>') && !part.ends_with("2>");
    let parts = line.split([';', '|', '&']).filter(|part| !is_message(part));
    let variables = line.split(is_gap).flat_map(std::env::var);
    let text = Vec::from_iter(parts.map(str::to_owned).chain(variables)).join(" ");
    let text = text.replace(['"', '\''], " ");
    let mut words = Vec::from_iter(text.split(is_gap));
    // The tool sees `-pWORD`, `-vpWORD` and `%20WORD` as `WORD`.
    for (marker, skipped) in [(" -", 1), (" -", 2), (" -", 3), ("%", 2)] {
        for rest in text
            .split(marker)
            .skip(1)
            .filter(|rest| !rest.starts_with('-'))
        {
            words.extend(
                rest.get(skipped..)
                    .and_then(|rest| rest.split(is_gap).next()),
            );
        }
    }
    words.retain(|word| word.len() >= WORD_BYTES_MIN && !public.contains(word));
    words.into_iter().map(str::to_owned).collect()
}

/// Returns the words of the programs' paths, and of their subcommands before the first flag.
fn public_words(line: &str) -> BTreeSet<&str> {
    let (arguments, has_shell) = match line.strip_prefix(ARGV) {
        Some(command) => (command.split_whitespace().collect(), false),
        None => (split_unquoted(line), true),
    };
    // Without white space after it, such a character may be part of a password that lacks its quotes.
    let ends_command = |argument: &&str| has_shell && argument.ends_with([';', '|', '&']);
    let mut public = BTreeSet::from(LAUNCHERS);
    for command in arguments.split_inclusive(ends_command) {
        let arguments = command
            .iter()
            .map(|&argument| argument.trim_end_matches(';'));
        // Assignments to variables, and a launcher, come before the program.
        let mut arguments = arguments.skip_while(|argument| {
            argument.contains('=') || LAUNCHERS.contains(&file_name(argument))
        });
        let Some(program) = arguments.next().filter(|program| may_be_program(program)) else {
            continue;
        };
        public.extend(program.split(is_gap));
        let name = file_name(program);
        // These two have no subcommands, and often pass a secret to the next program.
        let is_echo = matches!(name, "echo" | "printf");
        // A variable may end in a flag.
        if is_echo || !is_path(name) {
            continue;
        }
        for subcommand in arguments.take_while(|argument| may_be_subcommand(argument)) {
            // With a digit, it could just as well be a token.
            if !subcommand.contains(char::is_numeric) {
                public.extend(subcommand.split(is_gap));
            }
        }
    }
    public
}

/// Splits a shell's text at the white space that is not quoted, escaped or in parentheses.
fn split_unquoted(text: &str) -> Vec<&str> {
    let mut closers = Vec::new();
    let mut is_escaped = false;
    let parts = text.split(|char| {
        if std::mem::take(&mut is_escaped) {
            return false;
        }
        match (closers.last(), char) {
            (Some(&closer), _) if closer == char => _ = closers.pop(),
            (Some('\''), _) | (Some('"'), '\'') => (),
            (_, '\\') => is_escaped = true,
            (_, '\'' | '"' | '`') => closers.push(char),
            (_, '(') => closers.push(')'),
            (closer, _) => return closer.is_none() && char.is_whitespace(),
        }
        false
    });
    parts.filter(|part| !part.is_empty()).collect()
}

fn is_gap(char: char) -> bool {
    !char.is_alphanumeric() && char != '_'
}

fn is_path(text: &str) -> bool {
    text.chars()
        .all(|char| char.is_ascii_alphanumeric() || "._-/".contains(char))
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Unlike [`is_path`], this allows quotes and a start such as `$HOME/`.
fn may_be_program(text: &str) -> bool {
    !text.starts_with('-')
        && text
            .split(['"', '\'', '$', '{', '}', '~', '@'])
            .all(is_path)
}

fn may_be_subcommand(text: &str) -> bool {
    let is_allowed = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || char == '-';
    !text.starts_with('-') && text.chars().all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_subcommands_and_similar_words_are_shown() {
        for (line, stderr) in [
            (
                "tool --name port",
                "(hostname) --hostname error:transport a-report",
            ),
            ("env A=b sh ~/seeds.sh list", "seeds.sh: list failed"),
            (
                "gcloud compute instances list --filter=status=RUNNING",
                "WARNING: compute.instances.list",
            ),
            (
                "A='x y' aws ec2 describe-instances --resource x",
                "describe-instances: no source",
            ),
            (
                "argv:/etc/serf/seeds.sh -c /etc/serf",
                "/etc/serf/seeds.sh: not found",
            ),
            (
                "list -a | /opt/tools/filter",
                "/opt/tools/filter: not found",
            ),
        ] {
            assert_eq!(excerpt(stderr, line), format!(": {stderr:?}"));
        }
    }

    #[test]
    fn arguments_are_hidden_wherever_they_appear() {
        for line in [
            "tool list --token swordfish",
            "tool -pswordfish",
            "tool token=a%20swordfish",
            "tool 'a swordfish b'",
            "tool -t 'a&swordfish&b'",
            r"tool -t a\;swordfish",
            "argv:tool -t a;swordfish",
            "T=$(get swordfish x) tool",
            "/bin/echo swordfish | tool",
            "tool -vpswordfish",
            "tool '-pswordfish'",
            "tool -u a&swordfish",
            "$TOOL swordfish",
            "sh -c 'tool swordfish'",
        ] {
            for stderr in [
                "swordfish",
                "a%20swordfish",
                "\x1b[1;31mswordfish",
                "\x1b[Kswordfish",
                "\x1b[38:5:1mswordfish",
                "\x1b(Bswordfish",
                "-xswordfish",
                "\x1b[?25hswordfish",
                "tok_swordfish",
                r"a\nswordfish",
            ] {
                assert!(
                    !excerpt(stderr, line).contains("swordfish"),
                    "{line}: {stderr:?}"
                );
            }
        }
        assert_eq!(excerpt("x_hunter2 ter2", "tool hunter2"), r#": "... ...""#);
    }
}
