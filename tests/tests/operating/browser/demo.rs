//! The demo's print site, started on a terminal by a user without privileges.

use ha_tests::browser::Browser;
use ha_tests::cluster::{agent_program, cli_program};
use ha_tests::netns::Topology;
use ha_tests::process::{self, must};
use ha_tests::scenario::SOON;
use ha_tests::turn::Turn;
use ha_tests::{require_root, wait};
use std::time::{Duration, Instant};

const BOUND: Duration = Duration::from_secs(90);
/// `tests/scripts/screenshots` plays the frames at the same rate.
const FRAME: Duration = Duration::from_millis(500);
const AS_NOBODY: &str = "setpriv --reuid 65534 --regid 65534 --clear-groups";

fn press(browser: &Browser, node: &str, switch: &str) {
    browser.click(&format!("button[data-path='{node}/{switch}']"));
}

#[track_caller]
fn wait_for_printers(browser: &Browser, node: &str, wanted: u64) {
    let count = format!("return document.querySelectorAll('#demo-{node} .printers a').length");
    wait::until(&format!("{wanted} printers on {node}"), BOUND, || {
        let found = browser.run(&count);
        (found == wanted).then_some(()).ok_or(found.to_string())
    });
}

/// With `HA_SCREENSHOTS=1`, saves frames of the README's recording. Scenes play in the order of
/// their names.
fn record(browser: &Browser, scene: &str, frames: u32) {
    if std::env::var_os("HA_SCREENSHOTS").is_none() {
        return;
    }
    browser.run("document.documentElement.style.overflow = 'hidden'");
    let began = Instant::now();
    for frame in 1..=frames {
        browser.keep_picture(&format!("demo-{scene}-{frame:02}"));
        std::thread::sleep((FRAME * frame).saturating_sub(began.elapsed()));
    }
}

/// Outlines a button, because a screenshot has no mouse pointer.
fn point_at(browser: &Browser, node: &str, switch: &str) {
    browser.run(&format!(
        "const sheet = new CSSStyleSheet();
        sheet.replaceSync(`button[data-path='{node}/{switch}'] {{ outline: 5px solid gold }}`);
        document.adoptedStyleSheets = [sheet]"
    ));
}

fn the_owner_loses_power(browser: &Browser) {
    browser.wait_for("#machines .owner", "node-1");
    record(browser, "1-healthy", 4);
    point_at(browser, "node-1", "power-off");
    record(browser, "2-button", 3);
    press(browser, "node-1", "power-off");
    record(browser, "3-failover", 22);
    browser.wait_for("#demo", "with a measured downtime of");
    browser.wait_for("#verdict[data-health=warning]", "node-1");
    wait_for_printers(browser, "node-1", 0);
    browser.follow("#demo a[href^='/events']");
    // No other node may take over before the lease of 1.6 s has ended.
    let summary = browser.text(".course summary").expect("a report");
    let downtime = summary
        .strip_prefix("Downtime ")
        .and_then(|rest| rest.split_once(" s")?.0.parse::<f64>().ok());
    assert!(downtime.is_some_and(|seconds| seconds > 1.0), "{summary}");
    browser.follow("nav a[href='/']");
    press(browser, "node-1", "power-on");
    browser.wait_for("#top-status", "Healthy");
}

fn the_printers_are_rebalanced(browser: &Browser) {
    browser.follow("a[href^='/rebalance']");
    browser.wait_for("#demo", "simulated");
    browser.follow("main button.go");
    browser.follow("nav a[href='/']");
    browser.wait_for("#demo-node-1", "Printers:");
    browser.follow("#demo-node-1 .printers a");
    browser.wait_for("main", "node-1");
    browser.follow("nav a[href='/']");
}

fn a_spooler_stops(browser: &Browser) {
    press(browser, "node-2", "stop-spooler");
    browser.wait_for("main", "Print spooler on node-2 is not answering");
    wait_for_printers(browser, "node-2", 0);
    press(browser, "node-2", "start-spooler");
    browser.wait_for("#top-status", "Healthy");
}

fn a_server_is_patched(browser: &Browser) {
    // WebDriver does not scroll to a button that the panel covers.
    browser.look_as(1280, 1600, "light");
    browser.follow("a[href*='do=patch'][href$='node-3']");
    browser.follow("main button.go");
    browser.wait_for("#progress", "is empty and can be patched");
    wait_for_printers(browser, "node-3", 0);
    press(browser, "node-3", "reboot");
    browser.wait_for("#demo-node-3", "(rebooting)");
    browser.follow("a[href*='do=return']");
    browser.follow("main button.go");
    browser.wait_for("#progress", "is in service");
}

fn a_sign_in_server_hangs(browser: &Browser) {
    browser.follow("nav a[href='/']");
    press(browser, "node-1", "hang-sign-in");
    browser.wait_for("#demo", "Printers that are trying again");
    wait_for_printers(browser, "node-1", 0);
    for (width, height) in [(390, 844), (1440, 900)] {
        browser.look_as(width, height, "light");
        let fits = "const panel = document.querySelector('#demo');
            panel.scrollIntoView();
            return panel.scrollWidth <= innerWidth";
        assert_eq!(browser.run(fits), true, "at {width} px");
        browser.keep_picture(&format!("panel-{width}"));
    }
    wait::until("the repair", Duration::from_secs(60), || {
        let text = browser
            .run("return fetch('/events').then(page => page.text())")
            .to_string();
        text.contains("The agent has restarted it, and it runs again")
            .then_some(())
            .ok_or(text)
    });
    browser.wait_for("#top-status", "Healthy");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_user_cuts_the_power_stops_a_spooler_patches_and_rebalances() {
    require_root!("script", "setpriv", "chromium", "chromedriver", "curl");
    let topology = Topology::new(0, 1, Turn::BesideOthers);
    let (pc, dir) = (
        topology.client(1),
        tempfile::tempdir().expect("a directory"),
    );
    let home = dir.path().display().to_string();
    must(&["cp", &agent_program(), &cli_program(), &home], "");
    let in_home =
        |line: &str| format!("cd '{home}' && export SHELL=/bin/sh TMPDIR=$PWD/tmp && {line}");
    pc.sh(&in_home("mkfifo keys && mkdir tmp && chown -R 65534 ."));
    // This PATH has no browser.
    let start = format!(
        "exec {AS_NOBODY} script -qfec 'PATH=$PWD TERM=xterm exec ha-cli demo' /dev/null <> keys > screen"
    );
    let mut demo = pc.spawn("demo", "sh", &["-c", &in_home(&start)]);
    let log = dir.path().join("screen");
    let screen = wait::until("the demo to start", BOUND, || {
        let screen = std::fs::read_to_string(&log).unwrap_or_default();
        screen
            .contains("Ctrl-C")
            .then_some(screen)
            .ok_or_else(|| process::tail(&log, 30))
    });
    let from = |start: &str| {
        let mut found = screen
            .lines()
            .filter_map(|line| Some(&line[line.find(start)?..]));
        found.next().expect(&screen)
    };
    let link = from("http://127.");
    let status = pc.sh(&in_home(&format!(
        "{}; ./ha-cli status",
        from("export HA_ADDRESS")
    )));
    assert!(status.contains("Print spooler on node-3"), "{status}");

    let browser = Browser::start(pc, true);
    browser.look_as(1280, 960, "light");
    browser.open(link);
    browser.wait_for("#top-status", "Healthy");
    browser.wait_for("#demo", "simulated");
    browser.wait_for("#demo-node-1", "Printers:");
    the_owner_loses_power(&browser);
    the_printers_are_rebalanced(&browser);
    a_spooler_stops(&browser);
    a_server_is_patched(&browser);
    a_sign_in_server_hangs(&browser);

    // The controls need the session, and remain when no agent is left.
    let (site, _) = link.split_once("/open/").expect(link);
    let stranger = [
        "curl",
        "-sS",
        "-d",
        "",
        &format!("{site}/demo/node-1/power-off"),
    ];
    assert!(pc.run(&stranger, SOON).text().contains("Not signed in"));
    for node in ["node-1", "node-2", "node-3"] {
        press(&browser, node, "power-off");
        browser.wait_for(&format!("#demo-{node}"), "(off)");
    }
    browser.open(link);
    browser.wait_for("body", "No agent answers");
    press(&browser, "node-1", "power-on");
    browser.wait_for("#verdict", "");

    pc.sh(&in_home(r"printf '\003' > keys"));
    let ended = wait::until("the demo to end", BOUND, || {
        demo.ended().ok_or_else(String::new)
    });
    assert!(ended.success(), "{}", process::tail(&log, 30));
    assert_eq!(pc.sh(&in_home("ls tmp")), "");
}
