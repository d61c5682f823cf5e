//! Output and conditions that tests wait for.

use std::io::{self, Write};
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

/// Timeout after which a test fails. It covers several push/pulls of the profile `local`, which
/// deliver what gossip has missed, and actions that an agent repeats every 30 s.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// Interval between two looks at a condition.
const PAUSE: Duration = Duration::from_millis(50);

/// Repeats `look` until `holds` accepts its result, and returns that result.
///
/// # Errors
/// Returns the last result after [`PATIENCE`].
#[expect(
    clippy::disallowed_methods,
    reason = "agents and files do not tell when they change; they have to be asked"
)]
pub fn poll<T>(mut look: impl FnMut() -> T, holds: impl Fn(&T) -> bool) -> Result<T, T> {
    for _ in 0..PATIENCE.as_millis() / PAUSE.as_millis() {
        let now = look();
        if holds(&now) {
            return Ok(now);
        }
        thread::sleep(PAUSE);
    }
    Err(look())
}

/// Like [`poll`], for work that takes longer on a slower machine. `done` measures it, as in the number
/// of handled events.
///
/// # Errors
/// Returns the last result if `done` has not grown for [`PATIENCE`].
pub fn poll_progress<T>(
    mut look: impl FnMut() -> T,
    holds: impl Fn(&T) -> bool,
    done: impl Fn(&T) -> usize,
) -> Result<T, T> {
    let mut done_before = 0;
    loop {
        match poll(&mut look, &holds) {
            Err(last) if done(&last) > done_before => done_before = done(&last),
            result => return result,
        }
    }
}

/// Waits until `holds` returns `true`.
#[track_caller]
pub fn wait_until(holds: impl FnMut() -> bool) {
    assert!(
        poll(holds, |now| *now).is_ok(),
        "the condition does not become true"
    );
}

/// Calls `play` with all items at the same time, because tests of agents mostly wait.
pub fn side_by_side<T: Send>(items: impl IntoIterator<Item = T>, play: impl Fn(T) + Sync) {
    let play = &play;
    thread::scope(|scope| {
        for item in items {
            // A skipped test is reported with the name of its thread.
            let name = thread::current().name().unwrap_or("a test").to_owned();
            thread::Builder::new()
                .name(name)
                .spawn_scoped(scope, move || play(item))
                .expect("a thread");
        }
    });
}

/// Replaces the timestamp of a log line, as in `    2026/11/23 06:22:05 [INFO] agent: `.
pub fn untimed(line: &str, replacement: &str) -> String {
    let (indent, rest) = line.split_at(line.len() - line.trim_start().len());
    match rest.split_once(" [") {
        Some((time, rest)) if time.len() == 19 && time.as_bytes()[4] == b'/' => {
            format!("{indent}{replacement}[{rest}")
        }
        _ => line.to_owned(),
    }
}

#[derive(Default)]
struct Printed {
    /// Who prints the text, for the message of a failure.
    source: String,
    text: String,
    ended: bool,
}

/// The output of an agent or a command. Tests can wait for text in it.
#[derive(Clone, Default)]
pub struct Output(Arc<(Mutex<Printed>, Condvar)>);

impl Output {
    /// Returns an output whose failures name its command, because many tests run several programs.
    pub fn of(command: &Command) -> Self {
        let printed = Printed {
            source: format!(" ({command:?})"),
            ..Printed::default()
        };
        Self(Arc::new((Mutex::new(printed), Condvar::new())))
    }

    /// Returns the words that name its command in a failure, if it has one.
    pub fn source(&self) -> String {
        self.0.0.lock().expect("no panic").source.clone()
    }

    /// Returns the output so far.
    pub fn text(&self) -> String {
        self.0.0.lock().expect("no panic").text.clone()
    }

    /// Returns the lines so far, without timestamps.
    pub fn lines(&self) -> Vec<String> {
        self.text().lines().map(|line| untimed(line, "")).collect()
    }

    /// Waits until the output contains `wanted`.
    #[track_caller]
    pub fn wait_for(&self, wanted: &str) {
        self.wait_until(wanted, |text| text.contains(wanted));
    }

    /// Waits until `holds` is true of the whole output. Panics if the output ends before, or after
    /// [`PATIENCE`].
    #[track_caller]
    pub fn wait_until(&self, what: &str, holds: impl Fn(&str) -> bool) {
        self.wait(what, |printed| holds(&printed.text));
    }

    /// Waits until the output has ended, and returns it.
    #[track_caller]
    pub fn wait_for_end(&self) -> String {
        self.wait("the end", |printed| printed.ended)
    }

    /// Marks the output as complete.
    pub fn end(&self) {
        self.0.0.lock().expect("no panic").ended = true;
        self.0.1.notify_all();
    }

    #[track_caller]
    fn wait(&self, what: &str, holds: impl Fn(&Printed) -> bool) -> String {
        let printed = self.0.0.lock().expect("no panic");
        let waits = |printed: &mut Printed| !holds(printed) && !printed.ended;
        let (printed, _) = self
            .0
            .1
            .wait_timeout_while(printed, PATIENCE, waits)
            .expect("no panic");
        let (came, text) = (holds(&printed), printed.text.clone());
        drop(printed);
        let source = self.source();
        assert!(came, "{what:?} does not come{source}; so far:\n{text}");
        text
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .0
            .lock()
            .expect("no panic")
            .text
            .push_str(&String::from_utf8_lossy(bytes));
        self.0.1.notify_all();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
