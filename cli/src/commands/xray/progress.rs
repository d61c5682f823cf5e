//! The progress of a scan or a test of links, on standard error if that is a terminal.

use std::io::Write as _;
use std::time::{Duration, Instant};

use villein::internal::os::stdio;

use crate::client::stopwatch;
use crate::ui;

/// Time after which a terminal shows the progress.
const PROGRESS_AFTER: Duration = Duration::from_millis(500);

/// One line on a terminal for work that takes long. It is erased at the end.
pub(super) struct Progress {
    began: Instant,
    is_shown: bool,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self {
            began: stopwatch(),
            is_shown: false,
        }
    }

    pub(super) fn show(&mut self, done: usize, all: usize, what: &str) {
        if self.began.elapsed() >= PROGRESS_AFTER && ui::can_show_progress() {
            _ = write!(stdio::stderr(), "\r{done} of {all} {what}\x1b[K");
            self.is_shown = true;
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_shown {
            _ = write!(stdio::stderr(), "\r\x1b[K");
        }
    }
}
