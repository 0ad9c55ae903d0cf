//! The administrator's jobs in Chromium, signed in at the virtual IP over HTTPS.

mod demo;
mod directory;
mod editing;
mod editor;
mod joining;
mod outage;
mod patching;
mod rebalancing;
mod services;
mod tools;
mod users;

use std::ops::Deref;

use ha_tests::browser::Browser;
use ha_tests::cluster::Cluster;
use ha_tests::netns::VIP4;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;
use serde_json::json;

/// Text that would break out of HTML, TOML or a shell command. `inspect` looks for its element.
pub const HOSTILE: &str = r#"'"><img id=hostile src=x>]\ $(id) `id` %PATH% é"#;
/// The users, who are named after their roles.
pub const ROLES: [&str; 3] = ["viewer", "operator", "admin"];

/// Lists the elements whose text is clipped, or that widen the page.
const CUT_OFF: &str = "
    const width = document.documentElement.clientWidth;
    const isClipped = e => ['hidden', 'clip'].includes(getComputedStyle(e).overflowX) && e.scrollWidth > e.clientWidth + 1;
    const isOutside = e => !e.parentElement.closest('.scroll') && e.getBoundingClientRect().right > width + 1;
    return [...document.querySelectorAll('header *, main *')]
        .filter(e => e instanceof HTMLElement && e.checkVisibility() && e.offsetWidth > 1)
        .filter(e => isOutside(e) || (isClipped(e) && !e.matches('input, select')))
        .slice(0, 3).map(e => e.outerHTML.slice(0, 200))";

/// A browser on the first client, with a user for each role.
pub struct WebUi {
    browser: Browser,
    /// The URL to which `visit` appends a path. It begins as that of the virtual IP.
    pub base: String,
    passwords: [String; 3],
}

impl Deref for WebUi {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl WebUi {
    /// Switches the web UI on as the manual says, and starts the browser.
    pub fn start(cluster: &Cluster) -> WebUi {
        let client = cluster.topology().client(1);
        cluster
            .cli(&["ui", "enable", "--allow", &client.ip4().to_string()])
            .expect("ui enable");
        let passwords = ROLES.map(|role| {
            let added =
                cluster.cli_json(&["user", "add", role, "--role", role, "--web", "--generate"]);
            added.expect("a user")["password"]
                .as_str()
                .expect("a password")
                .to_owned()
        });
        let ui = WebUi {
            browser: Browser::start(client, true),
            base: format!("https://{VIP4}:8404"),
            passwords,
        };
        ui.wait_until_served(cluster);
        ui
    }

    pub fn password(&self, role: &str) -> &str {
        &self.passwords[ROLES.iter().position(|r| *r == role).expect("a role")]
    }

    /// Signs in as the user of one of the [`ROLES`], and ends on the first page.
    #[track_caller]
    pub fn sign_in(&self, role: &str) {
        self.try_sign_in(role, self.password(role));
        self.wait_for("#verdict", "");
    }

    /// Sends the sign-in form like a new browser, so that the previous session stays open.
    #[track_caller]
    pub fn try_sign_in(&self, name: &str, password: &str) {
        self.devtools("Network.clearBrowserCookies", json!({}));
        self.visit("/sign-in");
        self.submit(&[("name", name), ("password", password)]);
    }

    #[track_caller]
    pub fn visit(&self, path: &str) {
        self.open(&format!("{}{path}", self.base));
    }

    /// Fills in the fields, presses the main button and waits for the next page.
    #[track_caller]
    pub fn submit(&self, fields: &[(&str, &str)]) {
        self.fill(fields);
        self.follow("main button.go");
        assert!(!self.has("#hostile"), "text became markup");
    }

    /// Asserts that the field has an error beside it and still holds `input`.
    #[track_caller]
    pub fn assert_field_error(&self, name: &str, input: &str) {
        let has_error = self.has(&format!("[id=\"notes-{name}\"] .error"));
        assert!(has_error, "no error beside {name}: {:?}", self.text("main"));
        assert_eq!(self.value(name), input);
    }

    #[track_caller]
    pub fn assert_denied(&self, path: &str) {
        self.visit(path);
        self.wait_for("h1", "Permission denied");
    }

    /// Checks the page's layout and accessibility at 390 px in dark and at 1440 px in light. With
    /// `HA_SCREENSHOTS=1`, also saves it as `target/page/NAME-WIDTH.png` and `NAME-WIDTH-dark.png`.
    #[track_caller]
    pub fn inspect(&self, name: &str) {
        assert!(!self.has("#hostile"), "{name}: text became markup");
        for (width, colours) in [(390, "dark"), (1440, "light")] {
            self.look_as(width, 500, colours);
            let height = self.run("return document.documentElement.scrollHeight");
            let height = height.as_u64().expect("pixels").min(3000) as u32;
            if std::env::var_os("HA_SCREENSHOTS").is_some() {
                for (colours, suffix) in [("light", ""), ("dark", "-dark")] {
                    self.look_as(width, height, colours);
                    self.keep_picture(&format!("{name}-{width}{suffix}"));
                }
            }
            self.look_as(width, height, colours);
            assert_eq!(
                self.run(CUT_OFF),
                json!([]),
                "{name} is cut off at {width} px"
            );
            if let Some(violations) = self.hindrances() {
                assert_eq!(violations, json!([]), "{name} at {width} px");
            }
        }
        self.look_as(1440, 1200, "light");
        let mut messages = self.complaints();
        messages.retain(|m| m.contains("Content Security Policy") || m.contains("Uncaught"));
        assert!(messages.is_empty(), "{name}: {messages:?}");
    }

    /// Kills the VIP owner's agent, waits for its successor, and starts the agent again.
    pub fn fail_over(&self, cluster: &mut Cluster) {
        let owner = cluster.wait_for_agreed_owner(SOON);
        cluster.kill_process(owner);
        self.wait_until_served(cluster);
        cluster.restore(owner);
        cluster.wait_for_member(owner);
    }

    /// Waits until a node answers at `base`.
    pub fn wait_until_served(&self, cluster: &Cluster) {
        let url = format!("{}/icon.svg", self.base);
        let curl = ["curl", "-fksS", "--max-time", "3", &url];
        wait::until("the web UI to answer", SOON, || {
            cluster.topology().client(1).run(&curl, SOON).ok()
        });
    }
}
