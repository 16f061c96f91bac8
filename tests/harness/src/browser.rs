//! A real browser: Chromium without a window, driven over the WebDriver protocol.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};

use crate::deadline::{self, secs};
use crate::http;
use crate::ports;
use crate::process::Process;
use crate::skip;

/// The key Enter, as WebDriver encodes it.
pub const ENTER: &str = "\u{e007}";
/// The key Escape.
pub const ESCAPE: &str = "\u{e00c}";

/// A browser with one open page.
pub struct Browser {
    _driver: Process,
    address: SocketAddr,
    session: String,
}

impl Browser {
    /// Starts the browser. Returns `None` if there is none, and reports the test as skipped.
    #[must_use]
    pub fn start() -> Option<Self> {
        let driver = skip::find("chromedriver")?;
        let port = ports::reserve(1);
        let driver = Process::start(&driver, &[&format!("--port={port}")]);
        let mut browser = Self {
            _driver: driver,
            address: SocketAddr::from(([127, 0, 0, 1], port)),
            session: String::new(),
        };
        let arguments = ["--headless=new", "--no-sandbox", "--disable-gpu"];
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "acceptInsecureCerts": true,
            "goog:chromeOptions": { "args": arguments },
            "goog:loggingPrefs": { "browser": "ALL" },
        }}});
        let session = deadline::until("the browser starts", secs(60), || {
            browser.ask("POST", "/session", &wanted).ok()
        });
        let id = session["sessionId"].as_str().expect("a session has an id");
        browser.session = format!("/session/{id}");
        Some(browser)
    }

    /// Writes a picture of the whole page to a file, for people who look into a failed test.
    pub fn picture(&self, file: &Path) {
        let png = BASE64_STANDARD.decode(self.take_picture());
        fs::write(file, png.expect("base64")).expect("the folder is writable");
    }

    /// The number of colours that cover at least a thousandth of the visible page each. A blank
    /// page has one.
    #[must_use]
    pub fn colours(&self) -> u64 {
        let script = "return (async () => {
            const png = Uint8Array.from(atob(arguments[0]), it => it.charCodeAt(0));
            const picture = await createImageBitmap(new Blob([png]));
            const { width, height } = picture;
            const canvas = new OffscreenCanvas(width, height).getContext('2d');
            canvas.drawImage(picture, 0, 0);
            const pixels = new Uint32Array(canvas.getImageData(0, 0, width, height).data.buffer);
            const counts = new Map();
            for (const pixel of pixels) counts.set(pixel, (counts.get(pixel) ?? 0) + 1);
            return [...counts.values()].filter(it => it > pixels.length / 1000).length;
        })()";
        let run = json!({ "script": script, "args": [self.take_picture()] });
        let colours = self.tell("/execute/sync", &run);
        colours.as_u64().expect("a number")
    }

    /// A picture of the whole page in PNG and Base64.
    fn take_picture(&self) -> String {
        let whole = json!({ "captureBeyondViewport": true });
        let picture = self.order("Page.captureScreenshot", &whole);
        picture["data"].as_str().expect("a picture").to_owned()
    }

    /// Sets the width and the height of the window, and whether the page is dark.
    pub fn resize(&self, width: u32, height: u32, is_dark: bool) {
        let size = json!({
            "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false,
        });
        self.order("Emulation.setDeviceMetricsOverride", &size);
        let scheme = if is_dark { "dark" } else { "light" };
        let media = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.order("Emulation.setEmulatedMedia", &media);
    }

    /// Opens a page and waits until it is loaded.
    pub fn open(&self, url: &str) {
        self.tell("/url", &json!({ "url": url }));
    }

    /// The result of a script in the page.
    #[must_use]
    pub fn run(&self, script: &str) -> Value {
        self.tell("/execute/sync", &json!({ "script": script, "args": [] }))
    }

    /// The text of the element with this CSS selector. It is empty if there is no such element.
    #[must_use]
    pub fn text(&self, selector: &str) -> String {
        let text = self.run_at(selector, "return element?.textContent");
        text.as_str().unwrap_or_default().to_owned()
    }

    /// The content of the field with this CSS selector.
    #[must_use]
    pub fn value(&self, selector: &str) -> String {
        let value = self.run_at(selector, "return element.value");
        value.as_str().expect("a field").to_owned()
    }

    /// Whether the first element with this CSS selector has the focus.
    #[must_use]
    pub fn has_focus(&self, selector: &str) -> bool {
        self.run_at(selector, "return element === document.activeElement") == true
    }

    /// Waits until the text of the element with this CSS selector contains `part`.
    pub fn wait_text(&self, selector: &str, part: &str) {
        let found = deadline::within(secs(30), || {
            self.text(selector).contains(part).then_some(())
        });
        assert!(
            found.is_some(),
            "timed out waiting for {part:?} in {selector}; the page has:\n{}",
            self.run("return document.body.innerText")
        );
    }

    /// Clicks the element with this CSS selector.
    pub fn click(&self, selector: &str) {
        self.tell(&format!("{}/click", self.find(selector)), &json!({}));
    }

    /// Sends one click of a series. The second click of a double click has the `count` 2.
    pub fn click_in_series(&self, selector: &str, count: u32) {
        let centre = "element.scrollIntoView({ block: 'nearest' });
            const { x, y, width, height } = element.getBoundingClientRect();
            return [x + width / 2, y + height / 2]";
        let centre = self.run_at(selector, centre);
        for kind in ["mousePressed", "mouseReleased"] {
            let event = json!({
                "type": kind, "x": centre[0], "y": centre[1], "button": "left", "clickCount": count,
            });
            self.order("Input.dispatchMouseEvent", &event);
        }
    }

    /// Presses keys, wherever the focus is.
    pub fn press(&self, keys: &str) {
        let stroke = |key| ["keyDown", "keyUp"].map(|kind| json!({ "type": kind, "value": key }));
        let strokes = Vec::from_iter(keys.chars().flat_map(stroke));
        let keyboard = json!({ "type": "key", "id": "keyboard", "actions": strokes });
        self.tell("/actions", &json!({ "actions": [keyboard] }));
    }

    /// Empties the field with this CSS selector, and types a text into it.
    pub fn fill(&self, selector: &str, text: &str) {
        self.tell(&format!("{}/clear", self.find(selector)), &json!({}));
        self.write(selector, text);
    }

    /// Types a text into the element with this CSS selector.
    pub fn write(&self, selector: &str, text: &str) {
        let element = self.find(selector);
        self.tell(&format!("{element}/value"), &json!({ "text": text }));
    }

    /// The errors that the page has caused, for example requests that were refused.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        let lines = self.tell("/se/log", &json!({ "type": "browser" }));
        let lines = lines.as_array().cloned().unwrap_or_default();
        let errors = lines.iter().filter(|line| line["level"] == "SEVERE");
        errors.map(|line| line["message"].to_string()).collect()
    }

    /// Runs a script in which `element` is the first one with this CSS selector.
    fn run_at(&self, selector: &str, script: &str) -> Value {
        let selector = json!(selector);
        self.run(&format!(
            "const element = document.querySelector({selector}); {script}"
        ))
    }

    fn find(&self, selector: &str) -> String {
        let wanted = json!({ "using": "css selector", "value": selector });
        let found = self.tell("/element", &wanted);
        let id = found.as_object().and_then(|found| found.values().next());
        let id = id.and_then(Value::as_str).expect("an element has an id");
        format!("/element/{id}")
    }

    /// Gives an order of Chromium's own protocol.
    fn order(&self, command: &str, settings: &Value) -> Value {
        let order = json!({ "cmd": command, "params": settings });
        self.tell("/goog/cdp/execute", &order)
    }

    fn tell(&self, path: &str, body: &Value) -> Value {
        let answer = self.ask("POST", &format!("{}{path}", self.session), body);
        answer.unwrap_or_else(|why| panic!("{path} {body}: {why}"))
    }

    fn ask(&self, method: &str, path: &str, body: &Value) -> Result<Value, String> {
        let reply = http::request(self.address, method, path, &body.to_string(), secs(60));
        let reply = reply.map_err(|error| error.to_string())?;
        let value = reply.json()["value"].take();
        if reply.status == 200 {
            Ok(value)
        } else {
            Err(value.to_string())
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.ask("DELETE", &self.session, &json!({}));
    }
}
