//! The pages that show the cluster: healthy, with a server down, and without quorum.

use ha_tests::client::Session;
use ha_tests::cluster::{Backend, Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use serde_json::json;

use super::{HOSTILE, WebUi};

const SERVER: &str = "terminal-servers/primary-node-2";
const ROW: &str = "[data-server='terminal-servers/primary-node-2']";

/// The names that `setup` gives a Dispatcher Suite cluster, and a composite check like its own.
pub(super) fn plan() -> Plan {
    let mut plan = Plan::beside_others();
    let config = &mut plan.config;
    config.backends.clear();
    let services = [
        (
            "auth",
            "terminal-servers",
            "all = [{ tcp = 5022 }, { tcp = 5012 }]",
        ),
        ("best", "phoenix", "tcp = 50809"),
    ];
    for (frontend, (name, backend, check)) in config.frontends.iter_mut().zip(services) {
        (frontend.name, frontend.backend) = (name.into(), backend.into());
        let check = format!("check = {{ {check}, inter = \"1s\", timeout = \"1s\" }}\n");
        let mut backend = Backend::on_nodes(backend, &check, &[1, 2, 3]);
        for (server, number) in backend.servers.iter_mut().zip(1..) {
            server.name = format!("primary-node-{number}");
        }
        config.backends.push(backend);
    }
    config.further +=
        "[[mesh]]\nname = \"spooler-controllers\"\nlabel = \"spoc\"\nports = [5022]\n";
    plan.agent_lines = "labels = [\"spoc\"]\n";
    plan
}

/// Ends on the first page. Without `HA_FULL`, the other pages are inspected in only one state.
fn inspect_all(ui: &WebUi, state: &str) {
    for (name, path, words) in [
        ("statistics", "/statistics", "terminal-servers"),
        ("haproxy-view", "/statistics?view=haproxy", "LbTot"),
        ("availability", "/availability", "Availability in"),
        ("node", "/nodes/node-2", "terminal-servers"),
        ("server", &format!("/servers/{SERVER}"), "Admin state"),
        ("events", "/events", "VIP owner"),
        ("services", "/", "5014-5019"),
    ] {
        ui.visit(path);
        ui.wait_for("main", words);
        if path == "/" || state == "degraded" || std::env::var_os("HA_FULL").is_some() {
            ui.inspect(&format!("{name}-{state}"));
        }
    }
}

#[track_caller]
fn assert_status(ui: &WebUi, tone: &str, words: &str) {
    ui.wait_for(&format!("#top-status.{tone}"), words);
    let agrees =
        "return document.title.startsWith(document.getElementById('top-status').textContent)";
    assert_eq!(ui.run(agrees), true);
    assert!(ui.has("link[rel=icon][href^='data:']"));
}

fn a_repeated_time_has_its_offset(ui: &WebUi) {
    ui.devtools(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "America/New_York" }),
    );
    // The first event comes after the page is parsed, and before its script runs.
    let source = "document.addEventListener('readystatechange', () => {
        const times = ['04:59:59', '05:00:00', '06:59:59', '07:00:00']
            .map(at => `<time data-local=clock datetime=2026-11-01T${at}Z></time>`);
        document.body.insertAdjacentHTML('beforeend', `<p id=times>${times.join(', ')}.</p>`);
    }, { once: true })";
    let script = ui.devtools(
        "Page.addScriptToEvaluateOnNewDocument",
        json!({ "source": source }),
    );
    ui.visit("/events");
    ui.wait_for("#times", "00:59, 01:00 -04:00, 01:59 -05:00, 02:00.");
    ui.devtools("Page.removeScriptToEvaluateOnNewDocument", script);
}

fn times_are_local(ui: &WebUi) {
    ui.devtools(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Asia/Tokyo" }),
    );
    ui.visit("/events");
    ui.wait_for("footer", "local time (Asia/Tokyo)");
    let hours = "const time = document.querySelector('time[data-local]');
        return (new Date(time.textContent + 'Z') - new Date(time.dateTime)) / 3600000";
    assert_eq!(ui.run(hours), 9);
    ui.visit("/");
    ui.wait_for("#service-auth", "Monthly report");
    ui.follow("#service-auth .strip a");
    ui.wait_for("main", "midnight in the time zone Asia/Tokyo");
}

fn the_menu_and_the_filters_work_on_a_phone(ui: &WebUi) {
    ui.look_as(390, 800, "light");
    for (tab, link, field) in [
        ("/", "main a[href='/statistics']", "scope"),
        ("/events", ".pages a[href='/events']", "grep"),
    ] {
        ui.click(".menu summary");
        ui.keep_picture("menu-390");
        ui.follow(&format!("header nav a[href='{tab}']"));
        ui.follow(link);
        ui.fill(&[(field, HOSTILE)]);
        ui.follow("form.options button");
        assert!(!ui.has("#hostile") && ui.value(field) == HOSTILE, "{link}");
    }
    ui.look_as(1440, 1200, "light");
}

/// The table changes between the press and the release of one of its links.
fn an_update_does_not_swallow_a_click(ui: &WebUi, cluster: &Cluster) {
    let mouse = |kind: &str| {
        let at = ui.run(&format!(
            "return document.querySelector(\"{ROW} a\").getBoundingClientRect()"
        ));
        let [x, y] = ["x", "y"].map(|axis| at[axis].as_f64().expect("pixels") + 5.0);

        let event = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
        ui.devtools("Input.dispatchMouseEvent", event);
    };
    ui.run(&format!(
        "document.querySelector(\"{ROW}\").scrollIntoView({{ block: 'center' }})"
    ));
    mouse("mousePressed");
    let below = "terminal-servers/primary-node-3";
    cluster
        .cli(&["drain", below, "--reason", HOSTILE])
        .expect("a drain");
    ui.wait_for("#machine-node-3", "Draining");
    assert!(!ui.has("#hostile"));
    mouse("mouseReleased");
    ui.wait_for("h1", "primary-node-2");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_pages_follow_the_cluster_into_an_outage() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(plan());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let standby = cluster.other_than(owner);
    let client = cluster.topology().client(1);
    let jobs = [(); 7].map(|()| Session::open(client, cluster.address(), SOON).expect("a session"));
    let mut ui = WebUi::start(&cluster);
    let at_vip = ui.base.clone();
    let at_standby = format!("https://{}:8404", cluster.machine(standby).ip4());

    ui.base.clone_from(&at_standby);
    ui.sign_in("viewer");
    assert!(!ui.has("main .button"));
    a_repeated_time_has_its_offset(&ui);
    times_are_local(&ui);
    the_menu_and_the_filters_work_on_a_phone(&ui);
    ui.visit("/statistics");
    ui.wait_for("#graphs figure", "peak 7");

    ui.base = at_vip;
    ui.sign_in("admin");
    ui.wait_for("#verdict", "All services are available");
    inspect_all(&ui, "healthy");
    drop(jobs);
    an_update_does_not_swallow_a_click(&ui, &cluster);

    ui.visit("/");
    ui.run(&format!("document.querySelector(\"{ROW} a\").focus()"));
    cluster.kill_server(2);
    let cause = "tcp 5022: connection refused or host unreachable";
    ui.wait_for(ROW, cause);
    ui.wait_for("#verdict[data-health=warning]", "not answering");
    assert!(ui.has(&format!("{ROW} a:focus")));
    let check = cluster.cli_at(owner, &["status", "--check"], SOON);
    assert!(
        check.code == Some(1) && check.text().contains(cause),
        "{check:?}"
    );

    cluster.make_owner(standby, SOON);
    ui.wait_for("#machines .owner", &format!("node-{standby}"));
    ui.visit("/statistics");
    ui.wait_for("#graphs figure", "peak 7");
    inspect_all(&ui, "degraded");

    ui.base = at_standby;
    ui.sign_in("operator");
    assert!(ui.has("a[href*='do=patch']") && !ui.has("a[href^='/edit']"));
    ui.follow("#machines .owner a[href^='/events']");
    ui.click(".course summary");
    ui.inspect("failovers");
    ui.visit("/#mesh");
    assert!(ui.has("#mesh[open]"));
    ui.visit("/nodes/node-1");
    ui.click("#technical summary");
    for node in (1..=3).filter(|node| *node != standby) {
        cluster.kill_process(node);
    }
    ui.wait_for("#quorum", "last known state");
    assert!(ui.has("#technical[open]"));
    inspect_all(&ui, "no-quorum");
    ui.wait_for("#verdict[data-health=critical]", "probably stopped");

    // A frozen agent closes no connection: it only falls silent.
    cluster.freeze(standby);
    ui.wait_for("#verdict", "Connection lost");
    assert_status(&ui, "unknown", "No connection");
    ui.inspect("services-offline");
    cluster.thaw(standby);
    ui.wait_for("#verdict", "probably stopped");
    assert!(ui.has("#connection:empty"));

    // A form has no stream, and keeps its input.
    ui.visit("/account");
    ui.run("window.loaded = 'once'");
    assert_status(&ui, "bad", "No quorum");
    cluster.freeze(standby);
    assert_status(&ui, "unknown", "No connection");
    ui.wait_for("#connection a", "node-");
    cluster.thaw(standby);
    ui.devtools("Network.clearBrowserCookies", json!({}));
    assert_status(&ui, "unknown", "Signed out");
    assert_eq!(ui.run("return window.loaded"), "once");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_remaining_pages_are_usable_in_an_outage() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(plan());
    let mut ui = WebUi::start(&cluster);
    ui.base = format!("https://{}:8404", cluster.machine(1).ip4());
    ui.sign_in("admin");
    let inspect = |state: &str, paths: &[&str]| {
        for path in paths {
            ui.visit(path);
            let name = path.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
            ui.inspect(&format!("{state}{name}"));
        }
    };
    for action in ["drain", "return", "weight", "down", "lead"] {
        inspect("form", &[&format!("/change?do={action}&target=node-2")]);
    }
    inspect(
        "form",
        &[
            "/edit/server?backend=phoenix&name=primary-node-2",
            "/enter/expired",
            "/nowhere",
        ],
    );

    cluster.kill_process(2);
    ui.visit("/");
    ui.wait_for("#verdict[data-health=warning]", "node-2");
    inspect("node-lost", &["/", "/nodes/node-2"]);
    cluster.restore(2);
    cluster.wait_for_all_serving();

    for node in 1..=3 {
        cluster.kill_server(node);
    }
    ui.visit("/");
    ui.wait_for("#verdict[data-health=critical]", "phoenix");
    inspect("no-server", &["/"]);

    for node in [2, 3] {
        cluster.kill_process(node);
    }
    ui.wait_for("#verdict", "probably stopped");
    inspect(
        "no-quorum",
        &[
            "/clients",
            "/alerts",
            "/configuration",
            "/users",
            "/tools",
            "/settings",
            "/audit",
            "/join",
            "/patch/node-2",
        ],
    );
}
