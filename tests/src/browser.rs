//! Drives Chromium through WebDriver on a test machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use ureq::Agent;
use ureq::http::Request;

use crate::netns::Machine;
use crate::process::{self, Process};
use crate::{sys, wait};

const DRIVER: &str = "http://127.0.0.1:9515";
/// The timeout for startup and for loading a page on a busy machine.
const BOUND: Duration = Duration::from_secs(60);
/// WebDriver's key for an element reference.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

pub struct Browser {
    namespace: String,
    session: String,
    downloads: PathBuf,
    _driver: Process,
}

impl Browser {
    /// Starts a browser that accepts any certificate, like a user who has dismissed the warning.
    pub fn start(machine: &Machine, scripts: bool) -> Browser {
        Browser::launch(machine, scripts, false)
    }

    /// Starts a browser that verifies certificates, and trusts the CAs in these files.
    pub fn start_verifying(machine: &Machine, authorities: &[&str]) -> Browser {
        let store = machine.dir().join(".pki/nssdb");
        std::fs::create_dir_all(&store).expect("a directory");
        let store = format!("sql:{}", store.display());
        for file in authorities {
            process::must(
                &[
                    "certutil", "-d", &store, "-A", "-t", "C,,", "-n", file, "-i", file,
                ],
                "",
            );
        }
        Browser::launch(machine, true, true)
    }

    /// Opens a page, and returns the code of the warning that appears instead.
    #[track_caller]
    pub fn certificate_error(&self, url: &str) -> Option<String> {
        let opened = self.of_session("POST", "/url", json!({ "url": url }));
        let Ok(code) = self.text("#error-code") else {
            opened.unwrap_or_else(|why| panic!("{url}: {why}"));
            return None;
        };
        Some(code.to_uppercase().replace("NET::", ""))
    }

    fn launch(machine: &Machine, scripts: bool, verifies: bool) -> Browser {
        let profile = format!(
            "--user-data-dir={}",
            machine.dir().join("chromium").display()
        );
        let home = format!("HOME={}", machine.dir().display());
        let driver = machine.spawn(
            "chromedriver",
            "env",
            &[&home, "chromedriver", "--port=9515"],
        );
        let mut browser = Browser {
            namespace: machine.namespace().to_owned(),
            session: String::new(),
            downloads: machine.dir().join("downloads"),
            _driver: driver,
        };
        let allowed = if scripts { 1 } else { 2 };
        let wanted = json!({ "capabilities": { "alwaysMatch": {
            "browserName": "chrome",
            "acceptInsecureCerts": !verifies,
            "goog:loggingPrefs": { "browser": "ALL" },
            "goog:chromeOptions": {
                "binary": "/usr/bin/chromium",
                "args": ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--window-size=1440,1200", profile],
                "prefs": {
                    "profile.managed_default_content_settings.javascript": allowed,
                    "profile.default_content_setting_values.automatic_downloads": 1,
                    "credentials_enable_service": false,
                    "download.default_directory": browser.downloads,
                },
            },
        } } });
        let made = wait::until("the browser to start", BOUND, || {
            browser.ask("POST", "/session", Some(&wanted))
        });
        browser.session = made["sessionId"].as_str().expect("a session").to_owned();
        browser
    }

    fn ask(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Value, String> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{DRIVER}{path}"))
            .header("Content-Type", "application/json")
            .body(body.map_or_else(String::new, Value::to_string))
            .expect("a valid request");
        let config = Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(BOUND))
            // The body of an error response names the cause.
            .http_status_as_error(false);
        let client = config.build().new_agent();
        let send = || client.run(request)?.body_mut().read_to_string();
        let sent = sys::in_netns(&self.namespace, send).map_err(|e| e.to_string())?;
        let output = sent.map_err(|e| e.to_string())?;
        let answer: Value = serde_json::from_str(&output).map_err(|e| format!("{e}: {output}"))?;
        match &answer["value"]["error"] {
            Value::Null => Ok(answer["value"].clone()),
            _ => Err(answer["value"].to_string()),
        }
    }

    fn of_session(&self, method: &str, path: &str, body: Value) -> Result<Value, String> {
        let path = format!("/session/{}{path}", self.session);
        self.ask(method, &path, (method == "POST").then_some(&body))
    }

    #[track_caller]
    pub fn open(&self, url: &str) {
        let opened = self.of_session("POST", "/url", json!({ "url": url }));
        opened.unwrap_or_else(|why| panic!("{url}: {why}"));
    }

    fn element(&self, css: &str) -> Result<String, String> {
        let by = json!({ "using": "css selector", "value": css });
        let found = self.of_session("POST", "/element", by)?;
        Ok(found[ELEMENT].as_str().unwrap_or_default().to_owned())
    }

    pub fn text(&self, css: &str) -> Result<String, String> {
        let element = self.element(css)?;
        let text = self.of_session("GET", &format!("/element/{element}/text"), Value::Null)?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    #[track_caller]
    pub fn wait_for(&self, css: &str, words: &str) {
        wait::until(&format!("{words:?} in {css}"), BOUND, || {
            let text = self.text(css)?;
            if text.contains(words) {
                Ok(())
            } else {
                Err(text)
            }
        });
    }

    #[track_caller]
    pub fn click(&self, css: &str) {
        let clicked = wait::try_until(BOUND, || {
            let element = self.element(css)?;
            self.of_session("POST", &format!("/element/{element}/click"), json!({}))
        });
        clicked.unwrap_or_else(|why| panic!("{css}: {why}"));
    }

    #[track_caller]
    pub fn write(&self, css: &str, text: &str) {
        let written = self.element(css).and_then(|element| {
            let keys = json!({ "text": text });
            self.of_session("POST", &format!("/element/{element}/value"), keys)
        });
        written.unwrap_or_else(|why| panic!("{css}: {why}"));
    }

    /// Sets the fields with these names. A check box is ticked by any text.
    #[track_caller]
    pub fn fill(&self, fields: &[(&str, &str)]) {
        self.run(&format!(
            "for (const [name, value] of {}) {{
                const field = document.querySelector(`main [name=\"${{name}}\"]:not([type=hidden])`);
                if (!field) throw new Error(`no field ${{name}} in: ${{document.body.innerText}}`);
                if (field.type === 'checkbox') field.checked = value !== ''; else field.value = value;
                if (field.tagName === 'SELECT' && field.value !== value) throw new Error(`no option ${{value}}`);
                field.dispatchEvent(new Event('change', {{ bubbles: true }}));
            }}",
            json!(fields)
        ));
    }

    /// Returns the value of the field with this name.
    #[track_caller]
    pub fn value(&self, name: &str) -> String {
        let value = self.run(&format!(
            "return document.querySelector('main [name=\"{name}\"]').value"
        ));
        value.as_str().unwrap_or_default().to_owned()
    }

    pub fn has(&self, css: &str) -> bool {
        self.run(&format!("return !!document.querySelector({})", json!(css))) == true
    }

    /// Clicks a link or a button, and waits for the next page.
    #[track_caller]
    pub fn follow(&self, css: &str) {
        self.run("window.previousPage = true");
        self.click(css);
        let script = "return !window.previousPage && document.readyState === 'complete'";
        wait::until(&format!("the page after {css}"), BOUND, || {
            let script = json!({ "script": script, "args": [] });
            match self.of_session("POST", "/execute/sync", script)? {
                Value::Bool(true) => Ok(()),
                _ => Err(self.text("body")?),
            }
        });
    }

    /// Waits for a complete download whose name ends with `suffix`.
    #[track_caller]
    pub fn download(&self, suffix: &str) -> PathBuf {
        wait::until(&format!("the download of *{suffix}"), BOUND, || {
            let files = std::fs::read_dir(&self.downloads).map_err(|e| e.to_string())?;
            let mut files = files.flatten().map(|file| file.path());
            let is_complete = |path: &PathBuf| {
                path.to_string_lossy().ends_with(suffix)
                    && path.metadata().is_ok_and(|m| m.len() > 0)
            };
            files
                .find(is_complete)
                .ok_or_else(|| self.text("main").unwrap_or_default())
        })
    }

    /// Runs a command of the Chrome DevTools Protocol.
    #[track_caller]
    pub fn devtools(&self, command: &str, params: Value) -> Value {
        let request = json!({ "cmd": command, "params": params });
        let done = self.of_session("POST", "/goog/cdp/execute", request);
        done.unwrap_or_else(|why| panic!("{command}: {why}"))
    }

    /// Runs a script that is exempt from the page's Content Security Policy.
    #[track_caller]
    pub fn run(&self, script: &str) -> Value {
        let script = json!({ "script": script, "args": [] });
        let done = self.of_session("POST", "/execute/sync", script);
        done.unwrap_or_else(|why| panic!("{why}"))
    }

    #[track_caller]
    pub fn look_as(&self, width: u32, height: u32, colours: &str) {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        let scheme = json!({ "features": [{ "name": "prefers-color-scheme", "value": colours }] });
        self.devtools("Emulation.setDeviceMetricsOverride", size);
        self.devtools("Emulation.setEmulatedMedia", scheme);
    }

    /// Serious accessibility violations found by axe-core, or `None` if it is not installed.
    #[track_caller]
    pub fn hindrances(&self) -> Option<Value> {
        let axe = crate::cluster::cached("axe-core/package/axe.min.js");
        let Ok(axe) = std::fs::read_to_string(&axe) else {
            crate::guard::skip("needs axe-core (.ci/install-tools installs it)");
            return None;
        };
        let look = "const done = arguments[0]; axe.run(document, { resultTypes: ['violations'] }).then(found => done(
            found.violations.filter(v => ['serious', 'critical'].includes(v.impact)).map(v => [v.id, v.nodes[0].html])))";
        // The library is large, so each page loads it only once.
        if self.run("return 'axe' in window") == false {
            self.run(&axe);
        }
        let script = json!({ "script": look, "args": [] });
        let found = self.of_session("POST", "/execute/async", script);
        Some(found.unwrap_or_else(|why| panic!("{why}")))
    }

    /// Console messages since the last call.
    #[track_caller]
    pub fn complaints(&self) -> Vec<String> {
        let log = self.of_session("POST", "/se/log", json!({ "type": "browser" }));
        let log = log.unwrap_or_else(|why| panic!("{why}"));
        let lines = log.as_array().into_iter().flatten();
        lines.map(|line| line["message"].to_string()).collect()
    }

    /// Saves a screenshot as `target/page/NAME.png`.
    pub fn keep_picture(&self, name: &str) -> PathBuf {
        let picture = self
            .of_session("GET", "/screenshot", Value::Null)
            .expect("a picture");
        let picture = STANDARD
            .decode(picture.as_str().expect("base64"))
            .expect("a PNG");
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/page");
        std::fs::create_dir_all(&dir).expect("a directory for pictures");
        let file = dir.join(format!("{name}.png"));
        std::fs::write(&file, picture).expect("a file");
        file
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Close the session first, because a killed driver leaves the browser running.
        self.of_session("DELETE", "", Value::Null).ok();
    }
}
