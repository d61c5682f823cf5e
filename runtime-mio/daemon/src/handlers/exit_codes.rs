//! The file beside the snapshot in which the handlers of runs leave their exit codes.
//!
//! Only a process's parent learns its exit code, and an upgrade handler outlives the agent that is its parent. So
//! if a run waits for a restart, its last handler runs under a shell, which appends the run's id and the code to
//! this file. Other handlers stay children of the agent, which can then tell a signal from an exit code.
//!
//! Invariants:
//! - The shell gets the path only after the file was found to be this user's own.
//! - A missing code never counts as success, so a shell that is killed or cannot write does no harm.

#![expect(
    clippy::disallowed_methods,
    reason = "runs at the start and in threads that may wait for a disk"
)]

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use villein::internal::files::durable::PRIVATE;
use villein_core::run::RunId;

use crate::handlers::event_script::ARGV;
use crate::limits::EXIT_CODES_BYTES_MAX;
use crate::sys::files;
use crate::sys::process::{self, SHELL};

/// The variable that has the file's path.
const PATH_VARIABLE: &str = "SERF_EXIT_CODES";

/// Runs its arguments in a subshell, which contains their `exit` and `exec`, and in which a line's `$PPID` is
/// still the agent. The shell outlasts the SIGTERM of a shutdown, so that the next agent can tell that from a failure.
const WRAPPER: &str = r#"trap 'serf_code=143' TERM
(unset SERF_EXIT_CODES; "$@")
serf_code=${serf_code:-$?}
echo "$SERF_RUN_ID $serf_code" 2>/dev/null >>"$SERF_EXIT_CODES"
exit $serf_code"#;

/// Returns the path of the file that belongs to a snapshot.
pub(crate) fn exit_codes_path(snapshot: &Path) -> PathBuf {
    snapshot.with_added_extension("exits")
}

/// The file. It has a line such as `00f566742fdf1af3 1` for each run.
#[derive(Clone)]
pub(super) struct ExitCodes(Arc<Path>);

impl ExitCodes {
    /// Returns `None` on a host without a shell, where only `argv:` handlers can run.
    pub(super) fn beside(snapshot: &Path) -> Option<Self> {
        Path::new(SHELL)
            .exists()
            .then(|| Self(exit_codes_path(snapshot).into()))
    }

    /// Returns the command that runs a handler's line, and records its exit code after [`Self::attach`].
    pub(super) fn command_of(line: &str) -> Command {
        let mut command = process::shell(WRAPPER);
        // The first argument is the shell's `$0`.
        command.arg(SHELL).env_remove(PATH_VARIABLE);
        match line.strip_prefix(ARGV) {
            Some(words) => command.arg("exec").args(words.split_whitespace()),
            None => command.arg("eval").arg(format!("set --; {line}")),
        };
        command
    }

    /// Prepares the file, and tells the command where it is. This can block.
    pub(super) fn attach(&self, command: &mut Command) {
        // Without the file the handler still has to run, and its result is unknown after a restart.
        if self.prepare().is_ok() {
            command.env(PATH_VARIABLE, &*self.0);
        }
    }

    fn prepare(&self) -> io::Result<()> {
        let Ok(file) = files::open_own(&self.0) else {
            _ = fs::remove_file(&self.0);
            return files::create(&self.0, PRIVATE).map(drop);
        };
        if file.metadata()?.len() > EXIT_CODES_BYTES_MAX / 2 {
            file.set_len(0)?;
        }
        Ok(())
    }

    /// Returns the exit code that the handler of a run has left. This can block.
    pub(super) fn read(&self, run: RunId) -> Option<i32> {
        let mut bytes = Vec::new();
        let file = files::open_own(&self.0).ok()?;
        file.take(EXIT_CODES_BYTES_MAX)
            .read_to_end(&mut bytes)
            .ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let (_, rest) = text.rsplit_once(&format!("{run} "))?;
        rest.split_once('\n')?.0.parse().ok()
    }
}

#[cfg(all(test, unix))]
mod tests {
    use villein_testing::Folder;

    use super::*;

    #[test]
    fn every_kind_of_line_leaves_its_code() {
        let folder = Folder::new();
        let codes = ExitCodes::beside(Path::new(&folder.path("a snapshot.db"))).expect("a shell");
        let parent = format!(
            "test $PPID = {} -a $# = 0 -a -z \"$SERF_EXIT_CODES\"",
            std::process::id()
        );
        let lines = [
            ("exit 3 # the end", 3),
            ("trap true EXIT; cd /; exec false", 1),
            ("case a in a) exit 4;; esac", 4),
            (parent.as_str(), 0),
            ("argv:test $HOME;x = $HOME;x", 0),
            ("argv:false", 1),
            ("kill $$", 143),
        ];
        for (id, (line, code)) in (0..).map(RunId).zip(lines) {
            assert_eq!(codes.read(id), None);
            let mut command = ExitCodes::command_of(line);
            codes.attach(command.env("SERF_RUN_ID", id.to_string()));
            let status = command.status().expect("it starts");
            assert_eq!(
                (status.code(), codes.read(id)),
                (Some(code), Some(code)),
                "{line}"
            );
        }
    }

    #[test]
    fn a_link_in_the_files_place_is_not_written_through() {
        let folder = Folder::new();
        let victim = folder.write("victim", "");
        std::os::unix::fs::symlink(victim, folder.path("snapshot.exits")).expect("a link");
        let codes = ExitCodes::beside(Path::new(&folder.path("snapshot"))).expect("a shell");
        let mut command = ExitCodes::command_of("true");
        codes.attach(&mut command);
        assert!(command.status().expect("it starts").success());
        assert_eq!(folder.read("victim"), "");
    }
}
