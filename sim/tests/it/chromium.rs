//! Headless Chromium and its DevTools protocol.
//!
//! Starting Chromium costs more than most tests of a page. So the tests that run at the same time
//! share one process, which ends with the last of them.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Arc, Mutex, Weak};

use serde_json::{Value, json};
use tempfile::TempDir;

/// Seconds after which Chromium is killed. On a busy machine, its pages can take ten minutes.
const LIFETIME_MAX: u32 = 1_800;

/// No window but those of the tests, and no network access but to 127.0.0.1.
const FLAGS: &[&str] = &[
    "--headless",
    "--remote-debugging-pipe",
    "--no-sandbox",
    "--disable-gpu",
    "--no-first-run",
    "--no-startup-window",
    "--disable-sync",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-default-apps",
    // Each window would start renderers for its address bar, and a spare one.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,SpareRendererForSitePerProcess",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--hide-scrollbars",
    "--window-size=1400,950",
];

/// Returns `true` if Chromium and `timeout` are installed. Otherwise the test is skipped.
pub(crate) fn has_chromium() -> bool {
    ["chromium", "timeout"]
        .into_iter()
        .all(|name| villein_testing::installed(name).is_some())
}

pub(crate) struct Chromium {
    connection: Mutex<Connection>,
    _profile: TempDir,
}

impl Chromium {
    /// Returns the running Chromium, or starts one.
    pub(crate) fn shared() -> Arc<Self> {
        static RUNNING: Mutex<Weak<Chromium>> = Mutex::new(Weak::new());
        let mut running = RUNNING.lock().unwrap();
        let chromium = running.upgrade().unwrap_or_else(|| Arc::new(Self::start()));
        *running = Arc::downgrade(&chromium);
        chromium
    }

    fn start() -> Self {
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads commands from descriptor 3, and exits when that is closed.
        let mut process = Command::new("sh")
            .args([
                "-c",
                &format!(r#"exec timeout {LIFETIME_MAX} chromium "$@" 3<&0 4>&1 >/dev/null 2>&1"#),
                "sh",
            ])
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let connection = Connection {
            replies: BufReader::new(process.stdout.take().unwrap()),
            process,
            calls: 0,
            exceptions: Vec::new(),
        };
        Self {
            connection: Mutex::new(connection),
            _profile: profile,
        }
    }

    /// Calls a method of the page with this session, or of the browser. Fails if the method fails,
    /// or if the page has had an uncaught error.
    ///
    /// It never panics, because that would poison the lock for the other tests.
    pub(crate) fn call(
        &self,
        session: Option<&Value>,
        method: &str,
        params: Value,
    ) -> io::Result<Value> {
        let mut call = json!({ "method": method, "params": params });
        if let Some(session) = session {
            call["sessionId"] = session.clone();
        }
        let mut connection = self.connection.lock().unwrap();
        let mut reply = connection.exchange(&mut call)?;
        let mut exceptions = connection.exceptions.iter();
        if let Some(exception) = exceptions.find(|it| it.get("sessionId") == session) {
            return Err(io::Error::other(exception.to_string()));
        }
        if !reply["error"].is_null() {
            return Err(io::Error::other(format!("{call}: {reply}")));
        }
        Ok(reply["result"].take())
    }
}

struct Connection {
    process: Child,
    replies: BufReader<ChildStdout>,
    calls: u64,
    /// The uncaught errors of all pages. One can arrive during another page's call.
    exceptions: Vec<Value>,
}

impl Connection {
    fn exchange(&mut self, call: &mut Value) -> io::Result<Value> {
        self.calls += 1;
        call["id"] = self.calls.into();
        write!(self.process.stdin.as_ref().unwrap(), "{call}\0")?;
        loop {
            let mut bytes = Vec::new();
            self.replies.read_until(0, &mut bytes)?;
            if bytes.pop() != Some(0) {
                return Err(io::Error::other(format!("Chromium has ended in {call}")));
            }
            let message: Value = serde_json::from_slice(&bytes)?;
            if message["id"] == self.calls {
                return Ok(message);
            }
            if message["method"] == "Runtime.exceptionThrown" {
                self.exceptions.push(message);
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
