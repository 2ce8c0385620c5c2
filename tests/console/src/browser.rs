//! Chromium, controlled through the WebDriver protocol (<https://www.w3.org/TR/webdriver2/>).

use crate::driver::{SharedDriver, TIMEOUT};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// A browser with one window. When this value is dropped, another test can use the browser.
#[derive(Debug)]
pub struct Browser {
    driver: SharedDriver,
}

/// A key without a character.
#[derive(Debug, Clone, Copy)]
pub enum Key {
    /// The key at the left that moves the focus.
    Tab,
    /// Return.
    Enter,
    /// Closes dialogs.
    Escape,
    /// Moves down in lists.
    Down,
    /// Moves up in lists.
    Up,
    /// Opens a folder.
    Right,
    /// Closes a folder.
    Left,
    /// Moves to the end of a list.
    End,
}

/// The identifier of elements in messages.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// Errors of clicks while the page changes: the element was replaced, is covered by another one, or has no size yet.
const TEMPORARY: [&str; 3] =
    ["stale element", "element click intercepted", "element not interactable"];

/// Defines `visible(text)`, which returns the smallest element that a user could click to choose a text: a button, link,
/// field or row, in the topmost dialog if one is open. Texts are compared without spaces at their ends.
const VISIBLE: &str = r#"
const visible = (text) => {
  const root = [...document.querySelectorAll("dialog[open]")].at(-1) ?? document.body;
  const candidates = root.querySelectorAll(
    "button, a, input, select, textarea, label, [role=treeitem], [role=option], summary");
  const names = (element) => [element.innerText, element.getAttribute("aria-label"), element.placeholder,
    element.querySelector?.(".name")?.innerText, element.labels?.[0]?.innerText];
  const found = [...candidates].filter((element) => !element.disabled && element.checkVisibility()
    && names(element).some((name) => name?.trim() === text));
  return found.find((element) => !found.some((other) => other !== element && element.contains(other)));
};
"#;

impl Browser {
    /// Starts the browser, or continues to use that of an earlier test with an empty page.
    ///
    /// # Panics
    /// If Chromium or its driver is not installed.
    #[must_use]
    pub fn start() -> Browser {
        let browser = Browser { driver: SharedDriver::acquire() };
        browser.open("about:blank");
        browser.resize(1280, 800);
        browser.prefer_dark(false);
        browser
    }

    /// Sends a command, and returns its result or the error of the browser.
    fn send(&self, path: &str, body: &Value) -> Result<Value, String> {
        self.driver.get().send(path, body)
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.send(path, body).unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Sets the size of the window.
    pub fn resize(&self, width: u32, height: u32) {
        let metrics =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.devtools("Emulation.setDeviceMetricsOverride", &metrics);
    }

    /// Chooses dark or light colours, like the setting of the user's system.
    pub fn prefer_dark(&self, dark: bool) {
        let value = if dark { "dark" } else { "light" };
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": value}]});
        self.devtools("Emulation.setEmulatedMedia", &features);
    }

    fn devtools(&self, command: &str, parameters: &Value) {
        self.post("/goog/cdp/execute", &json!({"cmd": command, "params": parameters}));
    }

    /// Opens an address.
    pub fn open(&self, url: &str) {
        self.post("/url", &json!({"url": url}));
    }

    /// Runs a script in the page, and returns its result.
    #[must_use]
    pub fn run(&self, script: &str) -> Value {
        self.post("/execute/sync", &json!({"script": script, "args": []}))
    }

    /// Waits for the result of an asynchronous function: `body` can use `await` and `return`.
    ///
    /// # Panics
    /// If the function fails.
    #[must_use]
    pub fn run_async(&self, body: &str) -> Value {
        let script = format!(
            "const done = arguments[0];
             (async () => {{ {body} }})().then((value) => done([value]), (error) => done(error.stack));"
        );
        let result = self.post("/execute/async", &json!({"script": script, "args": []}));
        result.get(0).cloned().unwrap_or_else(|| panic!("{body}: {result}"))
    }

    /// Waits until an expression is true in the page, and returns its value.
    pub fn wait(&self, expression: &str) -> Value {
        // The page looks again whenever it could have changed, so no time is wasted.
        let script = format!(
            "{VISIBLE}
             const done = arguments[0];
             const check = () => {{
               const value = {expression};
               if (value) done(value); else setTimeout(check, 10);
             }};
             check();"
        );
        let result = self.send("/execute/async", &json!({"script": script, "args": []}));
        result.unwrap_or_else(|error| {
            let page = self.run("return `${location}\n${document.body.innerText}`");
            panic!("{expression}: {error}\nThe page:\n{}", page.as_str().unwrap_or_default())
        })
    }

    /// Waits until the page shows a text.
    pub fn see(&self, text: &str) {
        self.wait(&format!("document.body.innerText.includes({})", json!(text)));
    }

    /// Waits until the page does not show a text any more.
    pub fn see_no(&self, text: &str) {
        self.wait(&format!("!document.body.innerText.includes({})", json!(text)));
    }

    /// Waits for a button, link, field or row with a text, and clicks on it.
    pub fn click(&self, text: &str) {
        self.click_element(&format!("visible({})", json!(text)));
    }

    /// Clicks twice at the place of a button. The second click is `pause` after the first, and hits what is there then.
    pub fn click_twice(&self, text: &str, pause: Duration) {
        let element = self.wait(&format!("visible({})", json!(text)));
        let click = ["pointerDown", "pointerUp"].map(|kind| json!({"type": kind, "button": 0}));
        let start = json!({"type": "pointerMove", "origin": element, "x": 0, "y": 0});
        let pause = json!({"type": "pause", "duration": pause.as_millis()});
        let actions = [&[start][..], &click, &[pause], &click].concat();
        self.post(
            "/actions",
            &json!({"actions": [{"type": "pointer", "id": "mouse", "actions": actions}]}),
        );
    }

    /// Chooses a file with a text in the open dialog.
    pub fn choose_file(&self, text: &str) {
        self.wait("document.querySelector('[type=file]')");
        let _ = self.run(&format!(
            "const [input, transfer] = [document.querySelector('[type=file]'), new DataTransfer()];
             transfer.items.add(new File([{}], 'keys.jsonl'));
             input.files = transfer.files;
             input.dispatchEvent(new Event('change'));",
            json!(text)
        ));
    }

    /// Fills in the dialog of the login, with the password `pw`.
    pub fn log_in(&self, user: &str) {
        self.fill("User", user);
        self.fill("Password", "pw");
        self.key(Key::Enter);
    }

    /// Waits for an option of a menu, and selects it.
    pub fn choose(&self, menu: &str, option: &str) {
        let (menu, option) = (json!(menu), json!(option));
        self.click_element(&format!(
            "[...visible({menu})?.options ?? []].find((option) => option.text === {option})"
        ));
    }

    /// Waits until an expression returns an element, and clicks on it.
    fn click_element(&self, expression: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let element = self.wait(expression);
            let id = element[ELEMENT].as_str().expect("an element");
            match self.send(&format!("/element/{id}/click"), &json!({})) {
                Ok(_) => return,
                Err(error) => {
                    let is_temporary = TEMPORARY.iter().any(|kind| error.starts_with(kind));
                    let may_repeat = is_temporary && Instant::now() < deadline;
                    assert!(may_repeat, "click on {expression}: {error}");
                }
            }
        }
    }

    /// Clicks on a field, and replaces its text.
    pub fn fill(&self, field: &str, text: &str) {
        self.click(field);
        let _ = self.run("document.activeElement.select()");
        self.type_text(text);
    }

    /// Types a text into the element with the focus.
    pub fn type_text(&self, text: &str) {
        self.press(text.chars().map(String::from));
    }

    /// Presses a key.
    pub fn key(&self, key: Key) {
        let code = match key {
            Key::Tab => '\u{e004}',
            Key::End => '\u{e010}',
            Key::Enter => '\u{e007}',
            Key::Escape => '\u{e00c}',
            Key::Left => '\u{e012}',
            Key::Up => '\u{e013}',
            Key::Right => '\u{e014}',
            Key::Down => '\u{e015}',
        };
        self.press([code.to_string()]);
    }

    fn press(&self, keys: impl IntoIterator<Item = String>) {
        let press = |key| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let actions: Vec<Value> = keys.into_iter().flat_map(press).collect();
        let keyboard = json!({"type": "key", "id": "keyboard", "actions": actions});
        self.post("/actions", &json!({"actions": [keyboard]}));
    }

    /// Returns the text in the clipboard.
    #[must_use]
    pub fn clipboard(&self) -> String {
        let permission = json!({"name": "clipboard-read"});
        self.post("/permissions", &json!({"descriptor": permission, "state": "granted"}));
        let text = self.run_async("return navigator.clipboard.readText();");
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Clicks on a button, and returns the content of the file with a name that the browser then downloads.
    ///
    /// # Panics
    /// If the file does not appear.
    #[must_use]
    pub fn download(&self, button: &str, name: &str) -> Vec<u8> {
        let folder = tempfile::tempdir().expect("a temporary directory can be created");
        let behavior = json!({"behavior": "allow", "downloadPath": folder.path()});
        self.devtools("Browser.setDownloadBehavior", &behavior);
        self.click(button);
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // The browser can reserve the name with an empty file, which it replaces with the complete one.
            match std::fs::read(folder.path().join(name)) {
                Ok(content) if !content.is_empty() => return content,
                _ => {
                    let page = self.run("return document.body.innerText");
                    assert!(Instant::now() < deadline, "{name} is missing. The page:\n{page}");
                }
            }
        }
    }

    /// Writes a picture of the window to a file.
    ///
    /// # Panics
    /// If the file cannot be written.
    pub fn picture(&self, file: &Path) {
        let driver = self.driver.get();
        let response = driver.agent.get(format!("{}/screenshot", driver.session)).call();
        let reply = response.and_then(|mut response| response.body_mut().read_json::<Value>());
        let reply = reply.expect("the browser responds");
        let picture = BASE64_STANDARD.decode(reply["value"].as_str().expect("a picture"));
        std::fs::write(file, picture.expect("base64")).expect("the file can be written");
    }
}
