//! The output of `serf status -watch`: redrawn on a terminal, and appended to anything else.

use std::io::{self, IsTerminal as _, Write as _};

use console::Term;
use villein::internal::os::stdio;
use villein_daemon::json::escape;

use super::Format;
use super::print::{self, Printer, Size};
use super::view::View;
use crate::output::shown;
use crate::table::wrap;
use crate::ui;

/// Moves the cursor to the top, and cuts long lines off, so that the table cannot scroll.
const START_FRAME: &str = "\x1b[H\x1b[?7l";
const CLEAR_LINE: &str = "\x1b[2K";
/// Clears the rest of the terminal, and lets lines wrap again.
const END_FRAME: &str = "\x1b[J\x1b[?7h";

/// The output of a watch.
pub(super) struct Screen {
    format: Format,
    printer: Printer,
    /// Set if the output is a terminal, on which each table replaces the last one.
    redraws: bool,
    /// The last view or error, so that only a change is appended.
    last: Option<Result<View, String>>,
    /// The text on the terminal, so that only a change is drawn.
    drawn: Vec<u8>,
}

impl Screen {
    pub(super) fn new(format: Format) -> Self {
        Self {
            format,
            printer: Printer::new(),
            redraws: format == Format::Text && io::stdout().is_terminal() && ui::has_ansi(),
            last: None,
            drawn: Vec::new(),
        }
    }

    /// Shows a view, or the error that has prevented it.
    pub(super) fn show(&mut self, view: Result<View, String>) {
        if self.redraws {
            return self.redraw(&view);
        }
        match (&view, &self.last) {
            (Ok(view), Some(Ok(last))) if view.is_like(last) => (),
            (Ok(view), _) => self.append(view),
            (Err(_), Some(Err(_))) => (),
            (Err(error), _) => ui::complain(retrying(error)),
        }
        self.last = Some(view);
    }

    fn redraw(&mut self, view: &Result<View, String>) {
        let size = Term::stdout().size_checked().map(|(lines, columns)| Size {
            // The cursor takes the last line.
            lines: usize::from(lines).saturating_sub(1),
            columns: columns.into(),
        });
        let text = match view {
            Ok(view) => self.printer.table(view, size),
            Err(error) => wrap(&retrying(error), size.map_or(usize::MAX, |it| it.columns)).into(),
        };
        if text == self.drawn {
            return;
        }
        let mut frame = Vec::from(START_FRAME);
        for line in text.split(|&byte| byte == b'\n') {
            frame.extend([CLEAR_LINE.as_bytes(), line, b"\n"].concat());
        }
        frame.extend(END_FRAME.as_bytes());
        // A closed terminal ends the process by its signal.
        let mut out = stdio::stdout();
        _ = out.write_all(&frame).and_then(|()| out.flush());
        self.drawn = text;
    }

    fn append(&self, view: &View) {
        match self.format {
            Format::Text => {
                ui::print(self.printer.time_of(view));
                ui::print_exact([&self.printer.table(view, None)[..], b"\n"].concat());
            }
            Format::Json => ui::print_exact(escape(&print::json(view).to_string())),
            Format::Ip => ui::print(Vec::from_iter(print::ips(view)).join(" ")),
        }
    }
}

fn retrying(error: &str) -> String {
    format!("{}. Trying again", shown(error.as_bytes()))
}
