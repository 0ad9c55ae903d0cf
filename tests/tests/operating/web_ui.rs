//! The web UI in a real browser: sign-in, live updates, drains, client lookup and events.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ha_test_support::loopback::{free_address, own_address};
use ha_tests::browser::Browser;
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan, cli_program};
use ha_tests::netns::{Machine, VIP4};
use ha_tests::process::{self, Process};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::site::Site;
use ha_tests::system::System;
use ha_tests::wait;

use crate::remote_user::context;

pub fn ui(client: &Machine, context: &str, name: &str) -> (Process, String) {
    let words = ["--context", context, "--output", "json", "ui"];
    let process = client.spawn(name, cli_program(), &words);
    let link = wait::until("ha-cli ui to print a link", SOON, || {
        let text = std::fs::read_to_string(&process.log).map_err(|e| e.to_string())?;
        let line = text
            .lines()
            .find(|l| l.contains("\"url\""))
            .ok_or_else(|| text.clone())?;
        let output: serde_json::Value = serde_json::from_str(line).map_err(|e| e.to_string())?;
        Ok(output["url"].as_str().unwrap_or_default().to_owned())
    });
    (process, link)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_operator_uses_the_web_ui_through_a_failover() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(Plan::beside_others());
    let alice = context(&cluster, "alice", "operator");
    let owner = cluster.wait_for_agreed_owner(SOON);
    let stays = cluster.other_than(owner);
    let client = cluster.topology().client(1);
    let address = client.ip4().to_string();
    let mut session = Session::open(client, cluster.address(), SOON).expect("a server");
    session.ping().expect("it answers");

    let (_ui, link) = ui(client, &alice, "ui");
    let browser = Browser::start(client, true);
    browser.open(&link);
    browser.wait_for("#verdict[data-health=ok]", "All services are available");
    browser.wait_for("#machines .owner th", &format!("node-{owner}"));
    for (name, width, height, colours) in [
        ("narrow", 360, 1500, "light"),
        ("dark", 1440, 1200, "dark"),
        ("light", 1440, 1200, "light"),
    ] {
        browser.look_as(width, height, colours);
        browser.keep_picture(name);
        let found = browser.hindrances();
        assert!(found.is_none_or(|f| f == serde_json::json!([])), "{name}");
    }
    browser.run("window.loaded = 'once'");

    // The page updates without user action.
    cluster.kill_process(owner);
    wait::until(
        "the page to name another holder",
        Duration::from_secs(60),
        || {
            let shown = browser.text("#machines .owner th")?;
            let others = (1..=3).filter(|n| *n != owner);
            let found = others
                .filter(|n| shown.contains(&format!("node-{n}")))
                .count();
            if found > 0 && !shown.contains(&format!("node-{owner}")) {
                Ok(())
            } else {
                Err(shown)
            }
        },
    );
    browser.wait_for("#verdict", "unreachable");
    assert_eq!(
        browser.run("return window.loaded"),
        "once",
        "it was not loaded again"
    );

    cluster.restore(owner);
    browser.wait_for("#verdict[data-health=ok]", "All services are available");
    // A drain asks for one confirmation and describes its effect.
    let status = cluster.status().expect("a status");
    let one = &status.servers[usize::from(stays) - 1];
    let server = format!("{}/{}", one.backend, one.server);
    browser.click(&format!("a[href=\"/servers/{server}\"]"));
    browser.click("#more-actions summary");
    browser.click("a[href*=\"do=drain\"]");
    browser.wait_for("form.ask", "New clients go to");
    browser.write("input[name=reason]", "new disks");
    browser.click("button.go");
    browser.wait_for("main", "new disks");
    cluster.wait_for_server(&one.server, "DRAIN");

    browser.click("nav a[href=\"/clients\"]");
    browser.wait_for("#devices", &address);
    browser.write("#field-client", &address);
    browser.click("form[role=search] button");
    browser.wait_for("main", "The client was assigned to");

    browser.click("nav a[href=\"/events\"]");
    browser.wait_for("ol.events", "alice from");
    cluster.cli(&["ready", &server]).expect("ready");
    browser.wait_for("ol.events li.new", "ready");
    let complaints = browser.complaints();
    let violations: Vec<_> = complaints
        .iter()
        .filter(|c| c.contains("Content Security Policy"))
        .collect();
    assert!(violations.is_empty(), "{violations:?}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_web_ui_needs_no_scripts_and_admits_only_its_browser() {
    require_root!("chromium", "chromedriver", "curl");
    let cluster = Cluster::start(Plan::beside_others());
    let bob = context(&cluster, "bob", "viewer");
    let client = cluster.topology().client(1);
    let (_ui, link) = ui(client, &bob, "ui");
    let browser = Browser::start(client, false);
    browser.open(&link);
    browser.wait_for("#verdict[data-health=ok]", "All services are available");
    browser.wait_for("#top-status.good", "");
    browser.keep_picture("without-scripts");
    browser.click("main a[href=\"/statistics\"]");
    browser.wait_for("#graphs time", " UTC");
    browser.click("a[href*=\"view=haproxy\"]");
    browser.wait_for(".stats", "LbTot");
    // Another user of that machine has neither the link nor the cookie.
    let at = link.split("/open/").next().expect("an address");
    for url in [at, link.as_str()] {
        let output = client.run(
            &["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", url],
            SOON,
        );
        assert_eq!(output.text(), "403", "{url}");
    }
    cluster
        .cli(&["user", "remove", "bob", "--yes"])
        .expect("removed");
    browser.wait_for("body", "no longer has access");
}

fn curl(words: &[&str]) -> (String, String) {
    let mut command = Command::new("curl");
    command.args(["-sS", "-w", "\n%{http_code}"]).args(words);
    let output = process::run(command, b"", SOON).text();
    let (body, code) = output.rsplit_once('\n').unwrap_or(("", &output));
    (code.to_owned(), body.to_owned())
}

/// Creates a self-signed certificate. Returns the paths of the certificate and the key.
fn certificate(dir: &Path, name: &str) -> [String; 2] {
    let [certificate, key] =
        ["web.pem", "web.key"].map(|name| dir.join(name).to_string_lossy().into_owned());
    let mut made = Command::new("openssl");
    made.args(["req", "-x509", "-newkey", "ec", "-nodes", "-days", "2"]);
    made.args(["-pkeyopt", "ec_paramgen_curve:P-256", "-subj", "/CN=node"]);
    made.args(["-addext", &format!("subjectAltName={name}")]);
    made.args(["-keyout", &key, "-out", &certificate]);
    process::run(made, b"", SOON).ok().expect("a certificate");
    [certificate, key]
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_web_ui_on_the_vip_follows_the_owner() {
    require_root!("curl", "openssl", "ss");
    let dir = tempfile::tempdir().expect("a directory");
    let [certificate, key] = certificate(dir.path(), &format!("IP:{VIP4}"));
    // The key is in UTF-16, as `>` in Windows PowerShell writes it.
    let pem = std::fs::read_to_string(&key).expect("the key");
    let pem = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let saved: Vec<u8> = pem.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(&key, saved).expect("the key");
    let web = format!(
        "web = {{ listen = \"127.0.0.1:8404\", virtual_ip = \"print\", certificate = {certificate:?}, key = {key:?}, plain = [\"10.77.0.0/24\"] }}\n"
    );
    let cluster = Cluster::start(Plan {
        agent_says: (1..=3).map(|n| (n, web.clone())).collect(),
        ..Plan::beside_others()
    });
    let client = cluster.topology().client(1);
    let at = format!("https://{VIP4}:8404/holder");
    let answers = |node: u8| {
        let wanted = format!("holder: node-{node}\n");
        wait::until("the holder to answer at the virtual IP", SOON, || {
            let words = ["curl", "-sSf", "-m", "2", "--cacert", &certificate, &at];
            let output = client.run(&words, SOON).ok()?;
            if output == wanted {
                Ok(())
            } else {
                Err(output)
            }
        });
    };
    let first = cluster.wait_for_owner(SOON);
    answers(first);
    let next = cluster.other_than(first);
    cluster.move_leader(Some(next)).expect("it moves");
    answers(next);
    wait::until("the first one to listen there no more", SOON, || {
        let words = ["ss", "-Hltn", "sport = :8404"];
        let output = cluster.machine(first).run(&words, SOON).ok()?;
        if output.contains(VIP4) {
            Err(output)
        } else {
            Ok(())
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_web_ui_requires_tls_and_authentication() {
    if !ha_tests::guard::ready(&["curl", "openssl"]) {
        return;
    }
    let mut site = Site::start();
    let dir = site.data().parent().expect("its directory").to_owned();
    let file = |name: &str| dir.join(name).to_string_lossy().into_owned();
    let jar = file("jar");
    let [certificate, key] = certificate(&dir, "DNS:node.test");
    let free = free_address(own_address());
    let agent = std::fs::read_to_string(file("agent.toml")).expect("agent.toml");
    let web =
        format!("web = {{ listen = \"{free}\", certificate = {certificate:?}, key = {key:?} }}\n");
    std::fs::write(file("agent.toml"), agent + &web).expect("agent.toml");
    site.agent.terminate(SOON);
    site.start_again();
    site.serves();
    site.holds();

    let output = |words: &[&str]| -> serde_json::Value {
        let text = site
            .cli(words)
            .ok()
            .unwrap_or_else(|why| panic!("{words:?}: {why}"));
        serde_json::from_str(&text).expect("JSON")
    };
    let at = format!("https://node.test:{}", free.port());
    let resolve = format!("node.test:{}:{}", free.port(), free.ip());
    let secure = ["--resolve", &resolve, "--cacert", &certificate];
    let ask = |words: &[&str]| curl(&[&secure[..], words].concat());
    let link = output(&["ui", "--link"])["url"]
        .as_str()
        .expect("a link")
        .to_owned();
    assert!(link.starts_with(&format!("{at}/enter/")), "{link}");
    assert_eq!(ask(&["-c", &jar, &link]).0, "200");
    assert_eq!(ask(&[&link]).0, "401", "it works once");
    let (code, page) = ask(&["-b", &jar, &at]);
    assert!(
        code == "200" && page.contains("data-health"),
        "{code} {page}"
    );
    assert!(
        curl(&[&format!("http://{free}/")])
            .1
            .contains("requires HTTPS")
    );

    let made = output(&["user", "add", "scraper", "--role", "viewer", "--password"]);
    let who = format!("scraper:{}", made["password"].as_str().expect("a password"));
    let status = format!("{at}/api/v1/status");
    let (code, text) = ask(&["-u", &who, &status]);
    assert!(code == "200" && text.contains("node-1"), "{code} {text}");
    assert_eq!(
        ask(&["-u", &who, "-d", "do=drain", &format!("{at}/change")]).0,
        "403"
    );
    assert_eq!(ask(&["-u", "scraper:guess", &status]).0, "401");
    let refused = site.cli(&["user", "add", "writer", "--role", "operator", "--password"]);
    assert!(refused.code == Some(2), "{refused:?}");
    output(&["user", "remove", "scraper", "--yes"]);
    assert_eq!(ask(&["-u", &who, &status]).0, "401");
}
