//! Where an output goes: the check, the file or standard output, and the command.
//!
//! These are the watcher's effects on its host. `publisher.rs` calls them in that order, and decides
//! what follows an error. A file that has the right content already is not touched.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

use villein::internal::files::durable::{replace_shared, write_like, written_file};
use villein::internal::os::bounded;
use villein::internal::os::console::escape_lines;
use villein::internal::os::errors::os_error;
use villein::internal::os::stdio;
use villein_daemon::subprocess::{self, Runner};
use villein_daemon::sys::{self, Access, files};

use super::Level;
use super::template::OUTPUT_BYTES_MAX;
use crate::client::service::{log, validate_command};

/// What becomes of the output of a check.
#[derive(Clone, Copy)]
pub(super) enum CheckOutput {
    Shown,
    Discarded,
}

/// The flags that say what to do with an output.
pub(super) struct Target {
    /// `None` for standard output.
    pub(super) file: Option<PathBuf>,
    /// A line for the shell.
    pub(super) check: Option<String>,
    /// A program and its arguments, or nothing.
    pub(super) command: Vec<OsString>,
    pub(super) timeout: Duration,
    pub(super) checks: Runner,
    pub(super) commands: Runner,
}

impl Target {
    /// Finds the mistakes that would otherwise show only at the first list.
    pub(super) fn validate(&self, template: Option<&Path>) -> Result<(), String> {
        if let Some(file) = &self.file {
            validate_file(file, template)
                .map_err(|problem| format!("invalid -out '{}': {problem}", file.display()))?;
        }
        if self.check.as_ref().is_some_and(|it| it.trim().is_empty()) {
            return Err("-check is empty, so it would accept every file".into());
        }
        validate_command(&self.command)
    }

    /// Returns `true` if there is a file to write, and it does not exist.
    pub(super) fn is_missing(&self) -> bool {
        let is_missing = |file: &PathBuf| file.try_exists().is_ok_and(|exists| !exists);
        self.file.as_ref().is_some_and(is_missing)
    }

    /// Returns `true` if there is a file to write, and it lacks this content.
    pub(super) fn file_differs(&self, output: &[u8]) -> bool {
        self.file.is_some() && self.content().is_none_or(|it| it != output)
    }

    /// Reads the file, if there is one that a watcher may have written.
    fn content(&self) -> Option<Vec<u8>> {
        let file = files::open_to_read(self.file.as_ref()?).ok()?;
        bounded::read_open(&file, OUTPUT_BYTES_MAX).ok()
    }

    /// Runs the check on a copy of the output.
    pub(super) fn check(&self, output: &Arc<[u8]>, shown: CheckOutput) -> Result<(), String> {
        let Some(line) = &self.check else {
            return Ok(());
        };
        // The copy is not beside the file, where a program that reads the whole directory would
        // find it. It has the same name, because some checks go by the extension.
        let unwritable = |error| {
            let folder = env::temp_dir();
            let folder = folder.display();
            let error = os_error(&error);
            format!("cannot write the file for the check to {folder}: {error}")
        };
        let folder = tempfile::tempdir().map_err(unwritable)?;
        let name = self.file.as_deref().and_then(Path::file_name);
        let copy = folder
            .path()
            .join(name.unwrap_or_else(|| "output".as_ref()));
        write_like(&copy, output, self.file.as_deref())
            .map_err(|error| format!("cannot write the file for the check: {error}"))?;
        let mut command = subprocess::shell(line);
        command.env("SERF_FILE", &copy);
        match shown {
            CheckOutput::Shown => command.stdout(io::stderr()),
            CheckOutput::Discarded => command.stdout(Stdio::null()).stderr(Stdio::null()),
        };
        self.checks
            .run(command, Arc::clone(output), self.timeout)
            .map_err(|failure| format!("the check has failed: {failure}"))
    }

    pub(super) fn write(&self, output: &[u8]) -> Result<(), String> {
        let Some(path) = &self.file else {
            return print(output);
        };
        if self.file_differs(output) {
            replace_shared(path, output)
                .map_err(|error| format!("cannot write {}: {error}", path.display()))?;
            log(Level::Info, format!("Wrote {}", path.display()));
        } else {
            log(Level::Info, format!("{} is up to date", path.display()));
        }
        Ok(())
    }

    pub(super) fn run_command(&self, output: &Arc<[u8]>) -> Result<(), String> {
        let Some((program, args)) = self.command.split_first() else {
            return Ok(());
        };
        let mut command = Command::new(program);
        command.args(args);
        let program = program.display();
        self.commands
            .run(command, Arc::clone(output), self.timeout)
            .map_err(|failure| format!("the command {program} has failed: {failure}"))?;
        log(Level::Info, format!("Ran {program}"));
        Ok(())
    }
}

fn validate_file(path: &Path, template: Option<&Path>) -> Result<(), String> {
    let ends_like_directory = path.to_string_lossy().ends_with(std::path::is_separator);
    if path.file_name().is_none() || ends_like_directory || path == "-" {
        return Err("expected the name of a file. For standard output, leave out -out".into());
    }
    if fs::metadata(path).is_ok_and(|file| !file.is_file()) {
        return Err("it is no regular file".into());
    }
    if let (Ok(out), Some(Ok(template))) = (path.canonicalize(), template.map(Path::canonicalize))
        && out == template
    {
        return Err("it is the template".into());
    }
    let file = written_file(path)?;
    let folder = file.parent().filter(|it| !it.is_empty());
    let folder = folder.unwrap_or_else(|| ".".as_ref());
    match files::check_access(folder, Access::Create) {
        // The file is then overwritten in place.
        Err(_) if files::check_access(&file, Access::ReadWrite).is_ok() => Ok(()),
        Err(error) => Err(format!(
            "cannot write to the directory {}: {}",
            folder.display(),
            os_error(&error)
        )),
        Ok(()) if !folder.is_dir() => Err(format!("{} is no directory", folder.display())),
        Ok(()) => Ok(()),
    }
}

fn print(output: &[u8]) -> Result<(), String> {
    let mut stdout = stdio::stdout();
    let written = if io::stdout().is_terminal() {
        stdout.write_all(&escape_lines(output))
    } else {
        stdout.write_all(output)
    };
    written.and_then(|()| stdout.flush()).map_err(|error| {
        if error.kind() == io::ErrorKind::BrokenPipe {
            sys::die_of_broken_pipe();
        }
        format!("cannot write to standard output: {}", os_error(&error))
    })
}
