//! A page in headless Chromium, with a mouse and a keyboard that tests operate.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::chromium::Chromium;

/// A page that shares no storage with any other. An uncaught error in it fails the test.
pub(crate) struct Page {
    chromium: Arc<Chromium>,
    context: Value,
    session: Value,
}

impl Page {
    pub(crate) fn open(url: &str) -> Self {
        let chromium = Chromium::shared();
        let call = |method, params| chromium.call(None, method, params).unwrap();
        let context = call("Target.createBrowserContext", json!({}))["browserContextId"].take();
        let blank = json!({ "url": "about:blank", "browserContextId": context });
        let target = call("Target.createTarget", blank);
        let attach = json!({ "targetId": target["targetId"], "flatten": true });
        let session = call("Target.attachToTarget", attach)["sessionId"].take();
        let mut page = Self {
            chromium,
            context,
            session,
        };
        page.call("Runtime.enable", json!({}));
        page.call(
            "Emulation.setFocusEmulationEnabled",
            json!({ "enabled": true }),
        );
        page.call("Page.navigate", json!({ "url": url }));
        page
    }

    #[track_caller]
    pub(crate) fn call(&mut self, method: &str, params: Value) -> Value {
        self.chromium
            .call(Some(&self.session), method, params)
            .unwrap()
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

impl Drop for Page {
    fn drop(&mut self) {
        let context = json!({ "browserContextId": self.context });
        let _ = self
            .chromium
            .call(None, "Target.disposeBrowserContext", context);
    }
}
