//! What `serf agent` prints itself, before the daemon's log exists or after a failed start.

use std::process::ExitCode;

use villein::internal::os::console::escape_lines;
use villein_core::Level;
use villein_daemon::config::{KeyMask, Refusal, StartLog};
use villein_daemon::sys;

use crate::output::lossy;
use crate::ui;

/// Prints messages in the form of the agent's log, without keys.
pub(super) struct Messages {
    pub(super) log: StartLog,
    pub(super) mask: KeyMask,
}

impl Messages {
    /// Prints a message behind Serf's arrow.
    pub(super) fn show(&self, level: Level, text: &str) {
        let text = self.mask.apply(text);
        let text = lossy(&escape_lines(format!("==> {text}").as_bytes()));
        let lines = self.log.lines(level, &text);
        ui::print_exact(lines.trim_suffix('\n'));
    }

    /// Prints the warnings that an agent writes to its log.
    pub(super) fn show_notes(&self, notes: &[String]) {
        for note in notes {
            self.show(Level::Warn, &format!("Warning: {note}"));
        }
    }

    /// Prints why the agent does not start, with advice if the system has denied it a file.
    pub(super) fn fail(&self, refusal: &Refusal) -> ExitCode {
        let mut reason = refusal.to_string();
        if refusal.is_access_denied()
            && let Some(user) = sys::unprivileged_user()
        {
            let unit = if sys::HAS_SYSTEMD {
                ", or set User= in the unit of systemd"
            } else {
                ""
            };
            reason += &format!(
                "\n    The agent runs as the user {user}. Use 'chown {user}' for the file{unit}"
            );
        }
        self.log.send_to_syslog(&self.mask.apply(&reason));
        self.show(Level::Err, &reason);
        if let Some(hint) = refusal.hint {
            ui::hint(hint);
        }
        ExitCode::FAILURE
    }
}
