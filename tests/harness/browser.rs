//! A headless Chromium that a test drives: WebDriver, which is JSON over HTTP.

use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tempfile::TempDir;
use ureq::Agent;
use ureq::http::Request;

use crate::{BackgroundProcess, Program, eventually};

/// The timeout of one WebDriver command, so that a hung page fails its test.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Chromium's engine without its user interface, which takes a sixth of the CPU time to start.
const BROWSER: &str = "/usr/bin/chromium-headless-shell";
/// Disables background activity, so that the browser loads only the page under test.
const FLAGS: [&str; 7] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
];

/// A browser with one page. It exits on drop.
#[derive(Debug)]
pub struct Browser {
    /// `HOST:PORT` of the driver.
    address: String,
    session: String,
    _driver: BackgroundProcess,
    _profile: TempDir,
}

impl Browser {
    /// Starts a new browser and navigates to `url`.
    pub fn open(url: &str) -> Self {
        assert!(Path::new(BROWSER).exists(), "{BROWSER} is missing; run `make tools-test`");
        let profile = tempfile::tempdir().unwrap();
        let driver = Program::new("chromedriver").split_args("--port=0");
        let mut driver = driver.env("TMPDIR", profile.path().to_str().unwrap()).start();
        let started = driver.wait_for_line("port", |line| line.contains("successfully on port"));
        let port = started.trim_end_matches('.').rsplit(' ').next().unwrap().to_owned();
        let address = format!("127.0.0.1:{port}");
        let mut flags = FLAGS.map(str::to_owned).to_vec();
        if rustix::process::geteuid().is_root() {
            // Disable the sandbox, which Chromium does not support for root.
            flags.push("--no-sandbox".into());
        }
        let options = json!({ "goog:chromeOptions": { "binary": BROWSER, "args": flags } });
        let wanted = json!({ "capabilities": { "alwaysMatch": options } });
        let response = webdriver(&address, "POST", "/session", &wanted);
        let session = response["sessionId"].as_str().expect("a session").to_owned();
        let browser = Self { address, session, _driver: driver, _profile: profile };
        browser.navigate(url);
        browser
    }

    pub fn navigate(&self, url: &str) {
        self.session_command("POST", "/url", &json!({ "url": url }));
    }

    /// Runs `return EXPRESSION` in the page.
    pub fn evaluate(&self, expression: &str) -> Value {
        let script = json!({ "script": format!("return {expression}"), "args": [] });
        self.session_command("POST", "/execute/sync", &script)
    }

    /// Polls an expression until it is neither null nor false, and returns its value.
    pub fn wait_for(&self, what: &str, expression: &str) -> Value {
        let is_there = |value: &Value| !matches!(value, Value::Null | Value::Bool(false));
        eventually(what, || Some(self.evaluate(expression)).filter(is_there))
    }

    /// Waits for an element and clicks it as a person would: it must be visible.
    pub fn click(&self, selector: &str) {
        eventually(selector, || {
            let query = json!({ "using": "css selector", "value": selector });
            let found = self.session_command("POST", "/elements", &query);
            let element = found.as_array()?.first()?.as_object()?.values().next()?.as_str()?;
            let path = format!("/session/{}/element/{element}/click", self.session);
            match try_webdriver(&self.address, "POST", &path, &json!({})) {
                Ok(_) => Some(()),
                // The page re-rendered after the lookup, so the click was not sent. Retry.
                Err(failure) if failure["error"] == "stale element reference" => None,
                Err(failure) => panic!("click {selector}: {}", failure["message"]),
            }
        });
    }

    /// A full-page PNG screenshot at this viewport width, in the light or dark theme.
    pub fn screenshot(&self, width: u32, is_dark: bool) -> Vec<u8> {
        let scheme = json!({ "name": "prefers-color-scheme", "value": if is_dark { "dark" } else { "light" } });
        self.devtools("Emulation.setEmulatedMedia", json!({ "features": [scheme] }));
        let screen =
            json!({ "width": width, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        self.devtools("Emulation.setDeviceMetricsOverride", screen);
        let picture =
            self.devtools("Page.captureScreenshot", json!({ "captureBeyondViewport": true }));
        BASE64_STANDARD.decode(picture["data"].as_str().expect("a picture")).unwrap()
    }

    /// Makes the page use a time zone such as `Europe/Berlin`.
    pub fn set_time_zone(&self, name: &str) {
        self.devtools("Emulation.setTimezoneOverride", json!({ "timezoneId": name }));
    }

    fn devtools(&self, command: &str, parameters: Value) -> Value {
        self.session_command(
            "POST",
            "/goog/cdp/execute",
            &json!({ "cmd": command, "params": parameters }),
        )
    }

    fn session_command(&self, method: &str, path: &str, body: &Value) -> Value {
        webdriver(&self.address, method, &format!("/session/{}{path}", self.session), body)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Close the browser first. Killing only the driver would leave it running.
        if !std::thread::panicking() {
            self.session_command("DELETE", "", &json!({}));
        } else {
            let url = format!("http://{}/session/{}", self.address, self.session);
            let _ = agent(Duration::from_secs(5)).delete(url).call();
        }
    }
}

fn webdriver(address: &str, method: &str, path: &str, body: &Value) -> Value {
    try_webdriver(address, method, path, body)
        .unwrap_or_else(|failure| panic!("{method} {path}: {}", failure["message"]))
}

/// Sends a WebDriver command. Returns the response's `value`, as an error unless the status is 200.
fn try_webdriver(address: &str, method: &str, path: &str, body: &Value) -> Result<Value, Value> {
    let (status, text) = http(address, method, path, &[], &body.to_string());
    let response: Value =
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"));
    let value = response["value"].clone();
    if status == 200 { Ok(value) } else { Err(value) }
}

/// Sends an HTTP request and returns the status and body. `headers` may override `Host`.
pub fn http(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> (u16, String) {
    let mut request = Request::builder().method(method).uri(format!("http://{address}{path}"));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let agent = agent(RESPONSE_TIMEOUT);
    let response = match method {
        "POST" => agent.run(request.header("Content-Type", "application/json").body(body).unwrap()),
        _ => agent.run(request.body(()).unwrap()),
    };
    let mut response = response.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    let body = response.body_mut().with_config().limit(u64::MAX).read_to_vec().unwrap();
    (response.status().as_u16(), String::from_utf8_lossy(&body).into_owned())
}

/// An HTTP client that returns errors and redirects as they are.
fn agent(timeout: Duration) -> Agent {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    config.timeout_global(Some(timeout)).build().into()
}
