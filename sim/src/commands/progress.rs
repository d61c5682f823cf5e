//! Progress of long commands: a bar on a terminal, otherwise a line from time to time.

use std::sync::Mutex;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use super::console;

/// Interval between two progress lines if stderr is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(30);

/// Progress display of a long command.
pub(crate) struct Progress {
    bar: ProgressBar,
    length: u64,
    what: &'static str,
    /// Time of the last progress line, since the command began.
    last_line: Mutex<Duration>,
}

impl Progress {
    /// Creates a display for `length` items. `what` is their name in the plural.
    pub(crate) fn new(length: u64, what: &'static str) -> Self {
        let template = format!("{{bar:40}} {{pos}}/{{len}} {what}, {{eta}} to go");
        let style = ProgressStyle::with_template(&template).expect("the template is valid");
        // indicatif hides the bar if stderr is not a terminal.
        let bar = ProgressBar::new(length).with_style(style);
        Self {
            bar,
            length,
            what,
            last_line: Mutex::default(),
        }
    }

    /// Shows that `done` items are finished.
    pub(crate) fn reach(&self, done: u64) {
        self.bar.set_position(done);
        let mut last_line = self
            .last_line
            .lock()
            .expect("no thread panics while it prints");
        let silent = self.elapsed() - *last_line;
        if self.bar.is_hidden() && silent >= LINE_EVERY {
            *last_line += silent;
            console::complain_line(format!("{done} of {} {}", self.length, self.what));
        }
    }

    /// Prints a line without disturbing the bar.
    pub(crate) fn print(&self, text: &str) {
        self.bar.suspend(|| console::complain_line(text));
    }

    /// Returns the time since the command began.
    pub(crate) fn elapsed(&self) -> Duration {
        self.bar.elapsed()
    }

    /// Removes the bar.
    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }
}
