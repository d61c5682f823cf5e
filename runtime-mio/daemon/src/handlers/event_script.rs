//! A configured event handler: `[FILTER=]SCRIPT` (cli.md 4.1).
//!
//! `user:deploy,query=./x.sh` is parsed into one [`EventScript`] for each filter. The script is a
//! command line for the shell, or after [`ARGV`] a program with its arguments. For the warnings about
//! handlers, this file also works out which program a line runs, where that needs no shell.

use crate::event_filter::EventKind;
use crate::handlers::script_file;

/// Prefix of a command line that is run without a shell.
pub(crate) const ARGV: &str = "argv:";

/// A script and the events that start it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventScript {
    /// Kind of event that starts the script.
    pub event: EventKind,
    /// Name of the user event or query; empty for all names. Always empty for the other kinds.
    pub name: String,
    /// Command line, passed to the shell unchanged.
    pub script: String,
}

/// A filter of a handler that names no known event.
#[derive(Debug)]
pub struct InvalidFilter(String);

impl InvalidFilter {
    /// Returns upstream's message. Where that could quote a password, it has the handler's `number` instead.
    pub(crate) fn message(&self, handler: &str, number: usize) -> String {
        let Self(filter) = self;
        let (filters, script) = handler.split_once('=').unwrap_or_default();
        let problem = if EventScript::may_be_quoted(handler) {
            format!("Event '{filter}' invoking '{script}'")
        } else if is_plain_filter(filters) {
            format!("Event '{filter}' invoking entry {number} of 'event_handlers'")
        } else {
            format!("Entry {number} of 'event_handlers' has no valid event before its first '='")
        };
        let valid = EventKind::ALL.map(EventKind::as_str).join(", ");
        format!("Invalid event script: {problem}\n    Valid events: {valid}, user:NAME, query:NAME")
    }
}

/// Returns `true` for a list of words that can be filters, as opposed to the start of a command line.
fn is_plain_filter(filters: &str) -> bool {
    let is_plain = |char: char| char.is_alphanumeric() || "-_.:*".contains(char);
    filters.split(',').all(|it| it.trim().chars().all(is_plain))
}

impl EventScript {
    /// Returns `true` if a message about the configuration may quote a handler, because its command is one
    /// plain path. Any other command can have a password.
    pub(crate) fn may_be_quoted(handler: &str) -> bool {
        let (filters, script) = handler.split_once('=').unwrap_or(("", handler));
        let is_in_path = |char: char| char.is_alphanumeric() || r"-_.~/\".contains(char);
        let without_drive = script
            .split_once(r":\")
            .filter(|(drive, _)| drive.len() == 1);
        let path = without_drive.map_or(script, |(_, path)| path);
        let is_variable =
            !filters.is_empty() && !filters.contains(char::is_lowercase) && filters != "*";
        let is_assignment = is_variable && !path.starts_with(['.', '/']);
        is_plain_filter(filters) && path.chars().all(is_in_path) && !is_assignment
    }

    /// Parses one configured handler. Returns one script for each filter in the comma-separated
    /// list before the first `=`.
    ///
    /// # Errors
    /// Returns the first filter that names no known event.
    pub fn parse(text: &str) -> Result<Vec<Self>, InvalidFilter> {
        let (filters, script) = match text.split_once('=') {
            Some(("", script)) => ("*", script),
            Some(split) => split,
            None => ("*", text),
        };
        filters
            .split(',')
            .map(|filter| Self::with_filter(filter, script))
            .collect()
    }

    /// Returns the filter as people write it: `*`, `user` or `user:deploy`.
    pub fn filter(&self) -> String {
        let event = self.event.as_str();
        if self.name.is_empty() {
            event.to_owned()
        } else {
            format!("{event}:{}", self.name)
        }
    }

    /// Returns `true` if the script handles events of this kind and name. Names must match exactly.
    pub fn is_for(&self, kind: EventKind, name: &[u8]) -> bool {
        self.event == EventKind::Any
            || (self.event == kind && (self.name.is_empty() || self.name.as_bytes() == name))
    }

    /// Returns why the script cannot run, if it begins with the path of a program that is missing
    /// or cannot be executed. A relative path starts in the working directory. This function can
    /// block, because it reads the program's file.
    #[expect(clippy::disallowed_methods, reason = "its callers say why")]
    pub fn obstacle(&self) -> Option<String> {
        match self.program() {
            Some(program) => script_file::obstacle(program),
            None if self.script.contains("||") => None,
            None => script_file::lacks_directory(self.script.split_whitespace().next()?),
        }
    }

    /// Returns the path of the program that the script begins with. Returns `None` if only a shell
    /// can tell which program runs, or if the line has a fallback, as in `./a.sh || ./b.sh`.
    fn program(&self) -> Option<&str> {
        let (line, has_shell) = match self.script.strip_prefix(ARGV) {
            Some(words) => (words, false),
            None => (self.script.as_str(), true),
        };
        let word = match line.strip_prefix('"').and_then(|rest| rest.split_once('"')) {
            Some((quoted, rest)) if has_shell && (rest.is_empty() || rest.starts_with(' ')) => {
                quoted
            }
            _ => line.split_whitespace().next()?,
        };
        if !word.contains(std::path::is_separator) {
            return None;
        }
        let is_special = |char| match char {
            '%' | '^' => !crate::sys::HAS_POSIX_SHELL,
            _ => INTERPRETED.contains(&char) && !std::path::is_separator(char),
        };
        if has_shell && (word.contains(is_special) || line.contains("||")) {
            return None;
        }
        Some(word)
    }

    /// Returns `true` if the script is a shell that executes its standard input: `sh`, `/bin/bash
    /// -s`, `argv:/bin/sh -x`.
    pub fn runs_its_input(&self) -> bool {
        let line = self.script.trim_prefix(ARGV);
        let mut words = line.split_whitespace();
        let program = words.next().unwrap_or_default();
        let is_shell = SHELLS.contains(&program.rsplit('/').next().unwrap_or_default());
        // An argument that is not a flag is a script file, and `-c` is followed by commands.
        // Redirections such as `2>&1` are neither.
        is_shell && words.all(|word| word.contains('>') || (word.starts_with('-') && word != "-c"))
    }

    fn with_filter(filter: &str, script: &str) -> Result<Self, InvalidFilter> {
        let invalid = || InvalidFilter(filter.to_owned());
        let (event, name) = EventKind::parse_filter(filter.as_bytes()).ok_or_else(invalid)?;
        Ok(Self {
            event,
            name: String::from_utf8_lossy(name).into(),
            script: script.into(),
        })
    }
}

const SHELLS: [&str; 11] = [
    "sh", "bash", "dash", "ash", "ksh", "mksh", "zsh", "rbash", "csh", "tcsh", "fish",
];

/// Characters that a shell may interpret in a word. `~`, `=` and `#` are included because of words
/// such as `~/x`, `A=/x` and `#/x`, which are not literal paths.
const INTERPRETED: &[char] = &[
    '|', '&', ';', '<', '>', '(', ')', '$', '`', '\\', '"', '\'', '*', '?', '[', '{', '~', '=', '#',
];

#[cfg(test)]
mod tests {
    use villein_core::MemberEventKind;

    use super::*;

    fn read(text: &str) -> Vec<(&'static str, String, String)> {
        let scripts = EventScript::parse(text).expect("reads");
        scripts
            .into_iter()
            .map(|script| (script.event.as_str(), script.name, script.script))
            .collect()
    }

    #[test]
    fn the_first_equals_sign_ends_the_filter() {
        assert_eq!(read("deploy.sh"), [("*", "".into(), "deploy.sh".into())]);
        assert_eq!(read("=x=y"), [("*", "".into(), "x=y".into())]);
        assert_eq!(read("*=FOO=1 ./x"), [("*", "".into(), "FOO=1 ./x".into())]);
        assert_eq!(read(""), [("*", "".into(), "".into())]);
    }

    #[test]
    fn a_list_of_filters_gives_a_script_for_each() {
        let expected = [
            ("member-join", "".into(), "x".into()),
            ("user", "a:b".into(), "x".into()),
            ("user", "".into(), "x".into()),
            ("query", "load".into(), "x".into()),
        ];
        assert_eq!(read("member-join,user:a:b,user:,query:load=x"), expected);
    }

    #[test]
    fn a_filter_without_a_name_is_shown_without_a_colon() {
        let scripts = EventScript::parse("*,member-reap,user:,user:a:b,query:x=y").expect("reads");
        let filters: Vec<String> = scripts.iter().map(EventScript::filter).collect();
        assert_eq!(filters, ["*", "member-reap", "user", "user:a:b", "query:x"]);
    }

    #[test]
    fn a_script_is_for_the_events_that_its_filter_names() {
        let is_for = |filter: &str, kind, name: &str| {
            EventScript::parse(&format!("{filter}=x")).expect("reads")[0]
                .is_for(kind, name.as_bytes())
        };
        let join = EventKind::Members(MemberEventKind::Join);
        assert!(
            is_for("*", join, "")
                && is_for("*", EventKind::User, "a")
                && is_for("*", EventKind::Query, "a")
        );
        assert!(
            is_for("member-join", join, "")
                && !is_for("member-leave", join, "")
                && !is_for("user", join, "")
        );
        assert!(is_for("user", EventKind::User, "a") && is_for("user:a", EventKind::User, "a"));
        assert!(
            !is_for("user:a", EventKind::User, "ab") && !is_for("user:a", EventKind::Query, "a")
        );
        assert!(
            is_for("query:a", EventKind::Query, "a") && is_for("query:", EventKind::Query, "a")
        );
    }

    #[test]
    fn a_shell_without_a_file_or_commands_of_its_own_runs_its_input() {
        let runs = |script: &str| {
            EventScript::parse(&format!("query:x={script}")).expect("reads")[0].runs_its_input()
        };
        for script in [
            "sh",
            "bash",
            "/bin/sh",
            " /usr/bin/bash -s ",
            "sh -e -x 2>&1",
            "argv:/bin/sh",
            "argv:sh -s",
            "tcsh",
            "fish",
        ] {
            assert!(runs(script), "{script}");
        }
        for script in [
            "sh deploy.sh",
            "bash -c 'echo x'",
            "sh -e deploy.sh",
            "shred",
            "cat",
            "",
            "argv:",
            "./deploy.sh",
        ] {
            assert!(!runs(script), "{script}");
        }
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "has the paths of Linux")]
    #[test]
    fn a_program_that_is_missing_or_not_executable_is_an_obstacle() {
        let obstacle = |text| EventScript::parse(text).expect("reads")[0].obstacle();
        assert_eq!(
            ["user=/bin/sh x", "user=sh /nosuch", "argv:/bin/true"].map(obstacle),
            [None, None, None]
        );
        for works in [
            "/nosuch; true",
            "/nosuch|cat",
            "/nosuch&&true",
            "/nosuch>&1",
            "/nosuch</dev/null",
            r"/my\ dir/program",
            "/nosuch/$SERF_EVENT",
            "/nosuch/o?.sh",
            "/nosuch/{a,b}",
            "/nosuch x || true",
            "~/nosuch",
            "A=/nosuch true",
            "#/nosuch",
        ] {
            let script = &EventScript::parse(&format!("user={works}")).expect("reads")[0];
            assert_eq!(
                script.obstacle(),
                None,
                "{works}: only a shell knows what runs"
            );
        }
        let missing = "'/nosuch/x' cannot be executed: no such file or directory";
        assert_eq!(obstacle("user=/nosuch/x y").as_deref(), Some(missing));
        let here = std::env::current_dir().expect("a directory");
        let missing = format!(
            "'./nosuch' cannot be executed in '{}': no such file or directory",
            here.display()
        );
        assert_eq!(
            ["user=./nosuch x", "argv:./nosuch"].map(obstacle),
            [Some(missing.clone()), Some(missing)]
        );
        assert_eq!(
            obstacle("/etc/passwd").as_deref(),
            Some("'/etc/passwd' cannot be executed: permission denied")
        );
    }

    #[test]
    fn a_refusal_has_the_number_of_a_handler_that_is_more_than_a_path() {
        for text in [
            "TOKEN=secret ./x",
            "TOKEN=secret",
            "curl -u me:secret https://x?a=b",
            "curl https://x?token=secret",
            "member-joined=./x secret",
            "member-joined=https://me:secret@x",
        ] {
            let error = EventScript::parse(text)
                .expect_err("is refused")
                .message(text, 3);
            assert!(
                error.contains("ntry 3 of") && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn filters_that_name_no_event_are_refused() {
        for (text, event, script) in [
            ("foo=bar", "foo", "bar"),
            ("query:a,foo:b:c=x", "foo:b:c", "x"),
            ("query,=x", "", "x"),
            ("member-join:x=y", "member-join:x", "y"),
            (" user=x", " user", "x"),
        ] {
            let error = EventScript::parse(text)
                .expect_err("is refused")
                .message(text, 1);
            let first = format!("Invalid event script: Event '{event}' invoking '{script}'");
            let rest = "    Valid events: *, member-join, member-leave, member-failed, member-update, member-reap, user, query, \
                user:NAME, query:NAME";
            assert_eq!(error, format!("{first}\n{rest}"));
        }
    }
}
