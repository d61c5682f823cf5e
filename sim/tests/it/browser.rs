//! Headless Chromium, with a mouse and a keyboard that tests operate over its DevTools protocol.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};
use tempfile::TempDir;

/// Seconds after which Chromium counts as hung. On a busy machine, one page can take over a minute.
pub(crate) const HUNG_AFTER: &str = "600";

/// Returns `true` if Chromium and `timeout` are installed. Otherwise the test is skipped.
pub(crate) fn has_chromium() -> bool {
    ["chromium", "timeout"]
        .into_iter()
        .all(|name| villein_testing::installed(name).is_some())
}

/// Returns the flags for a temporary profile, and for no network access but to 127.0.0.1.
pub(crate) fn flags(profile: &Path) -> Vec<String> {
    let flags = [
        "--headless",
        "--no-sandbox",
        "--disable-gpu",
        "--no-first-run",
        "--disable-sync",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-default-apps",
        "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        "--hide-scrollbars",
        &format!("--user-data-dir={}", profile.display()),
    ];
    flags.map(str::to_owned).to_vec()
}

/// A browser with one page. An uncaught error in the page fails the test.
pub(crate) struct Browser {
    process: Child,
    replies: BufReader<ChildStdout>,
    session: Option<Value>,
    calls: u64,
    _profile: TempDir,
}

impl Browser {
    pub(crate) fn open(url: &str) -> Self {
        let profile = tempfile::tempdir().unwrap();
        // Chromium reads commands from descriptor 3, and exits when that is closed.
        let mut process = Command::new("sh")
            .args([
                "-c",
                &format!(r#"exec timeout {HUNG_AFTER} chromium "$@" 3<&0 4>&1 >/dev/null 2>&1"#),
                "sh",
            ])
            .args(["--remote-debugging-pipe", "--window-size=1400,950"])
            .args(flags(profile.path()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut browser = Self {
            replies: BufReader::new(process.stdout.take().unwrap()),
            process,
            session: None,
            calls: 0,
            _profile: profile,
        };
        let target = browser.call("Target.createTarget", json!({ "url": "about:blank" }));
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        browser.session = Some(browser.call("Target.attachToTarget", attach)["sessionId"].take());
        browser.call("Runtime.enable", json!({}));
        browser.call(
            "Emulation.setFocusEmulationEnabled",
            json!({ "enabled": true }),
        );
        browser.call("Page.navigate", json!({ "url": url }));
        browser
    }

    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.calls += 1;
        let mut call = json!({ "id": self.calls, "method": method, "params": params });
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        write!(self.process.stdin.as_ref().unwrap(), "{call}\0").unwrap();
        loop {
            let mut bytes = Vec::new();
            self.replies.read_until(0, &mut bytes).unwrap();
            assert_eq!(bytes.pop(), Some(0), "Chromium has ended");
            let mut reply: Value = serde_json::from_slice(&bytes).unwrap();
            assert!(reply["method"] != "Runtime.exceptionThrown", "{reply}");
            if reply["id"] == self.calls {
                assert!(reply["error"].is_null(), "{call}: {reply}");
                return reply["result"].take();
            }
        }
    }

    /// Returns the value of an expression, or `null` if it throws.
    pub(crate) fn evaluate(&mut self, expression: &str) -> Value {
        let params = json!({ "expression": expression, "returnByValue": true });
        self.call("Runtime.evaluate", params)["result"]["value"].take()
    }

    /// Returns the text of the visible elements that match a selector.
    pub(crate) fn text(&mut self, selector: &str) -> String {
        let all = format!(
            "[...document.querySelectorAll({selector:?})].filter((it) => it.checkVisibility())"
        );
        let text = self.evaluate(&format!(
            "{all}.map((it) => it.value || it.textContent).join('\\n')"
        ));
        text.as_str().unwrap_or_default().to_owned()
    }

    #[track_caller]
    pub(crate) fn wait_for(&mut self, selector: &str, wanted: &str) {
        if let Err(last) = villein_testing::poll(|| self.text(selector), |it| it.contains(wanted)) {
            panic!("{selector} lacks {wanted:?}: {last:?}");
        }
    }

    /// Waits until the page has drawn a whole frame, and so has handled all changes of its layout.
    pub(crate) fn wait_for_frame(&mut self) {
        let frames =
            "new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))";
        let params = json!({ "expression": frames, "awaitPromise": true });
        self.call("Runtime.evaluate", params);
    }

    pub(crate) fn resize(&mut self, width: u32, height: u32) {
        let window =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.call("Emulation.setDeviceMetricsOverride", window);
        self.wait_for_frame();
    }

    /// Clicks the middle of the first element that matches a selector.
    pub(crate) fn click(&mut self, selector: &str) {
        self.click_around(selector, |_| {});
    }

    /// Like [`Self::click`], but calls `meanwhile` while the button is down.
    pub(crate) fn click_around(&mut self, selector: &str, meanwhile: impl FnOnce(&mut Self)) {
        let place = self.evaluate(&format!(
            "{{ const it = document.querySelector({selector:?}); it.scrollIntoView({{ block: 'nearest' }});
            const box = it.getBoundingClientRect(); [box.x + box.width / 2, box.y + box.height / 2] }}"
        ));
        assert!(place.is_array(), "there is no {selector}");
        let event = |kind| json!({ "type": kind, "x": place[0], "y": place[1], "button": "left", "clickCount": 1 });
        self.call("Input.dispatchMouseEvent", event("mousePressed"));
        meanwhile(self);
        self.call("Input.dispatchMouseEvent", event("mouseReleased"));
    }

    /// Presses a key such as `Enter` or `Ctrl+s`.
    pub(crate) fn press(&mut self, key: &str) {
        let (modifiers, key) = key.strip_prefix("Ctrl+").map_or((0, key), |key| (2, key));
        let (code, text) = match key {
            "Enter" => (13, "\r"),
            "Tab" => (9, ""),
            _ => (0, ""),
        };
        for kind in ["keyDown", "keyUp"] {
            let event = json!({ "type": kind, "key": key, "modifiers": modifiers, "windowsVirtualKeyCode": code, "text": text });
            self.call("Input.dispatchKeyEvent", event);
        }
    }

    /// Replaces the text of a field.
    pub(crate) fn fill(&mut self, selector: &str, text: &str) {
        self.evaluate(&format!(
            "{{ const it = document.querySelector({selector:?}); it.focus(); it.select() }}"
        ));
        self.insert(text);
    }

    /// Types a text at the caret.
    pub(crate) fn insert(&mut self, text: &str) {
        self.call("Input.insertText", json!({ "text": text }));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        drop(self.process.stdin.take());
        let _ = self.process.wait();
    }
}
