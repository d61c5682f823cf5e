//! Finds out why the program file of an event handler cannot run.
//!
//! The system's own errors mislead: a script with Windows line ends, or with a missing interpreter,
//! is reported as "not found" although it exists. These functions read the file's first line to name
//! the real cause. [`obstacle`] is for the warning when a handler is configured, and [`windows_file`]
//! for the hint after one has failed.
//!
//! They can block, so the agent calls them only in threads of their own.

#![expect(
    clippy::disallowed_methods,
    reason = "runs in the threads that check handlers and wait for scripts"
)]

use std::env;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use crate::sys::Access;
use crate::sys::files::{self, check_access};
use villein::internal::os::errors::os_error;

/// Number of bytes in which the Linux kernel looks for the interpreter.
const INTERPRETER_BYTES: u64 = 256;

/// Words of a command line that [`windows_file`] looks at.
const WORDS_MAX: usize = 16;

/// Returns why the system cannot execute a program.
pub(crate) fn obstacle(program: &str) -> Option<String> {
    if let Err(error) = check_access(Path::new(program), Access::Execute) {
        let place = match env::current_dir() {
            Ok(directory) if Path::new(program).is_relative() => {
                format!(" in '{}'", directory.display())
            }
            _ => String::new(),
        };
        let error = os_error(&error);
        return Some(format!("'{program}' cannot be executed{place}: {error}"));
    }
    if Path::new(program).is_dir() {
        return Some(format!("'{program}' cannot be executed: it is a directory"));
    }
    let line = first_line(program)?;
    // An interpreter may ignore a carriage return behind an option, as Perl does.
    let is_option = line.rsplit(|byte| *byte == b' ').next()?.starts_with(b"-");
    if line.starts_with(b"#!") && line.ends_with(b"\r") && !is_option {
        return Some(windows_line_ends(program));
    }
    let problem = interpreter_problem(str::from_utf8(&line).ok()?.strip_prefix("#!")?)?;
    Some(format!(
        "'{program}' cannot be executed: interpreter {problem}"
    ))
}

/// Explains a name such as `deploy.sh`, whose file is in the working directory, where a POSIX shell
/// does not look. A name without a dot may be built into the shell.
pub(crate) fn lacks_directory(name: &str) -> Option<String> {
    let is_bare = name.trim_matches('.').contains('.') && !name.contains(std::path::is_separator);
    if !crate::sys::HAS_POSIX_SHELL || !is_bare {
        return None;
    }
    let is_here = check_access(Path::new(name), Access::Execute).is_ok();
    if !is_here || is_in_path(name)? {
        return None;
    }
    Some(format!(
        "'{name}' is not in PATH. For the file in this directory, write ./{name}"
    ))
}

/// Returns `None` if `PATH` is not set.
fn is_in_path(name: &str) -> Option<bool> {
    let has_it = |path: std::path::PathBuf| check_access(&path.join(name), Access::Execute).is_ok();
    Some(env::split_paths(&env::var_os("PATH")?).any(has_it))
}

/// Returns why the interpreter in a script's first line cannot run. `env` looks for it in the
/// directories of `PATH`.
fn interpreter_problem(line: &str) -> Option<String> {
    let line = line.trim();
    let (interpreter, argument) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    if interpreter.is_empty() {
        return None;
    }
    if let Err(error) = check_access(Path::new(interpreter), Access::Execute) {
        return Some(format!("'{interpreter}': {}", os_error(&error)));
    }
    let name = if files::SPLITS_SHEBANG {
        argument.split_whitespace().next()?
    } else {
        argument.trim_start()
    };
    // An option, a path or an assignment is nothing that `env` looks up.
    if !interpreter.ends_with("/env")
        || name.is_empty()
        || name.starts_with('-')
        || name.contains(['/', '='])
    {
        return None;
    }
    if is_in_path(name)? {
        return None;
    }
    Some(format!("'{name}' is in no directory of PATH"))
}

/// Returns a sentence about a file with Windows line ends.
pub(crate) fn windows_line_ends(path: &str) -> String {
    format!(
        "the first line of '{path}' ends in a carriage return. Save the file with Unix line ends"
    )
}

/// Returns the first file in a command line whose first line ends in a carriage return.
pub(crate) fn windows_file(line: &str) -> Option<&str> {
    let words = line
        .split(|c: char| c.is_whitespace() || "|&;<>()\"'`".contains(c))
        .filter(|word| word.contains('/'));
    words
        .take(WORDS_MAX)
        .find(|path| first_line(path).is_some_and(|line| line.ends_with(b"\r")))
}

/// Returns the first line of a regular file without its line feed. Returns `None` if it is too long
/// to name an interpreter.
fn first_line(path: &str) -> Option<Vec<u8>> {
    if !files::NEEDS_UNIX_LINE_ENDS {
        return None;
    }
    // Opening a named pipe would wait for its writer.
    fs::metadata(path).ok().filter(fs::Metadata::is_file)?;
    let mut bytes = Vec::new();
    File::open(path)
        .ok()?
        .take(INTERPRETER_BYTES)
        .read_to_end(&mut bytes)
        .ok()?;
    bytes.truncate(bytes.iter().position(|byte| *byte == b'\n')?);
    Some(bytes)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    /// Writes an executable file and returns its path.
    fn script(folder: &tempfile::TempDir, name: &str, text: &str) -> String {
        let path = folder.path().join(name);
        fs::write(&path, text).expect("is written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("is executable");
        path.to_str().expect("text").to_owned()
    }

    #[test]
    fn an_interpreter_whose_name_ends_in_a_carriage_return_is_an_obstacle() {
        let folder = tempfile::tempdir().expect("a folder");
        for (text, fails) in [
            ("#!/bin/sh\r\necho x\r\n", true),
            ("#!/usr/bin/env bash\r\n", true),
            ("#!/bin/sh\necho x\r\n", false),
            ("#!/bin/sh -e\r\n", false),
            ("echo x\r\n", false),
            ("", false),
        ] {
            let path = script(&folder, "script", text);
            let wanted = fails.then(|| {
                format!("the first line of '{path}' ends in a carriage return. Save the file with Unix line ends")
            });
            assert_eq!(obstacle(&path), wanted, "{text:?}");
        }
    }

    #[test]
    fn an_interpreter_that_is_missing_or_not_executable_is_an_obstacle() {
        let folder = tempfile::tempdir().expect("a folder");
        for (line, problem) in [
            ("/bin/sh -e", None),
            (" /bin/sh", None),
            ("", None),
            ("/usr/bin/env sh", None),
            ("/usr/bin/env -S nosuch -x", None),
            ("/usr/bin/env A=1", None),
            (
                "/nosuch/sh -e",
                Some("'/nosuch/sh': no such file or directory"),
            ),
            ("/etc/passwd", Some("'/etc/passwd': permission denied")),
            (
                "/usr/bin/env nosuch",
                Some("'nosuch' is in no directory of PATH"),
            ),
            (
                "/usr/bin/env sh -e",
                (!files::SPLITS_SHEBANG).then_some("'sh -e' is in no directory of PATH"),
            ),
        ] {
            let path = script(&folder, "script", &format!("#!{line}\n"));
            let wanted = problem
                .map(|problem| format!("'{path}' cannot be executed: interpreter {problem}"));
            assert_eq!(obstacle(&path), wanted, "{line}");
        }
    }

    #[test]
    fn a_file_with_windows_line_ends_is_found_in_a_command_line() {
        let folder = tempfile::tempdir().expect("a folder");
        let unix = script(&folder, "unix", "#!/bin/sh\n");
        let windows = script(&folder, "windows", "set -e\r\n");
        for line in [
            "{W}",
            "{U} | {W}; {U}",
            "sh '{W}' >/dev/null 2>&1",
            "cd /tmp&&{W} x",
        ] {
            let line = line.replace("{W}", &windows).replace("{U}", &unix);
            assert_eq!(windows_file(&line), Some(&*windows), "{line}");
        }
        for line in [
            unix.as_str(),
            "sh",
            "/dev/zero",
            "cat /proc/self/environ",
            folder.path().to_str().expect("text"),
        ] {
            assert_eq!(windows_file(line), None, "{line}");
        }
    }
}
