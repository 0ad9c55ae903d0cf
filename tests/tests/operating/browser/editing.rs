//! Editing services, servers, checks and alerts, in the browser and with `ha-cli`.

use std::net::SocketAddr;

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::process::{Finished, run};
use ha_tests::scenario::SOON;
use ha_tests::servers::receivers::Receivers;
use ha_tests::system::System;
use ha_tests::{require_root, wait};
use serde_json::json;

use super::{HOSTILE, WebUi};

/// The password that the mail server expects.
const PASSWORD: &str = "pass word";
const URL_TOKEN: &str = "hooks/S3CRET?sig=a%2Fb";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_daily_changes_need_no_toml() {
    require_root!(
        "chromium",
        "chromedriver",
        "curl",
        "openssl",
        "rsyslogd",
        "aiosmtpd"
    );
    let mut cluster = Cluster::machines_only(Plan {
        agent_env: vec![("SSL_CERT_FILE".into(), "{dir}/ca.pem".into())],
        agent_lines: "labels = [\"print\"]\n",
        ..Plan::beside_others()
    });
    let dir = cluster.topology().dir().join("received");
    std::fs::create_dir(&dir).expect("a directory");
    Receivers::certificates(cluster.topology().client(1), &dir);
    for node in 1..=3 {
        std::fs::copy(
            dir.join("ca.pem"),
            cluster.machine(node).dir().join("ca.pem"),
        )
        .expect("the CA");
        cluster.start_server(node);
    }
    let receivers = Receivers::start(cluster.topology().client(1), &dir);
    cluster.init_three();
    cluster.wait_for_all_serving();
    let mut ui = WebUi::start(&cluster);
    ui.sign_in("admin");
    let first = active(&cluster).1;

    services(&cluster, &ui);
    concurrent_edits(&cluster, &ui);
    alerts(&mut cluster, &ui, &receivers);
    rollback(&cluster, &ui);
    roles(&ui);
    commands(&cluster);
    assert_eq!(active(&cluster).1, first);
    text_editor(&cluster);
    if std::env::var_os("HA_FULL").is_some() {
        without_quorum(&mut cluster, &mut ui);
    }
}

/// The active version and its text.
pub(super) fn active(cluster: &Cluster) -> (u64, String) {
    let shown = wait::until("the configuration", SOON, || {
        cluster.cli_json(&["config", "show"])
    });
    (
        shown["version"].as_u64().expect("a version"),
        shown["text"].as_str().expect("a text").to_owned(),
    )
}

#[track_caller]
fn assert_has(cluster: &Cluster, part: &str) {
    let (_, text) = active(cluster);
    assert!(text.contains(part), "no {part} in:\n{text}");
}

fn cli(cluster: &Cluster, line: &str, input: &str, editor: &str) -> Finished {
    let launcher = cluster.cli_launcher(1);
    let mut command = cluster.machine(1).command(&launcher[0]);
    command.args(&launcher[1..]).args(line.split(' '));
    command
        .env("VISUAL", editor)
        .env("TMPDIR", cluster.machine(1).dir());
    run(command, input.as_bytes(), SOON)
}

#[track_caller]
pub(super) fn change(cluster: &Cluster, line: &str) -> String {
    cli(cluster, &format!("{line} --yes"), "", "")
        .ok()
        .expect(line)
}

/// Submits a form, expects `change` in its review, and applies it.
#[track_caller]
fn apply(ui: &WebUi, fields: &[(&str, &str)], change: &str) {
    ui.submit(fields);
    confirm(ui, change);
}

#[track_caller]
fn confirm(ui: &WebUi, change: &str) {
    ui.wait_for("main:has(#changes)", change);
    assert_no_secret(
        &ui.run("return document.documentElement.outerHTML")
            .to_string(),
    );
    ui.submit(&[]);
    assert!(ui.has("#applied"), "{:?}", ui.text("main"));
}

#[track_caller]
fn assert_no_secret(text: &str) {
    assert!(
        !text.contains(PASSWORD) && !text.contains("S3CRET"),
        "{text}"
    );
}

/// Enters hostile text in all `fields`, of which the first must have an error.
#[track_caller]
fn refuses(ui: &WebUi, path: &str, fields: &[&str]) {
    ui.visit(path);
    ui.submit(&Vec::from_iter(fields.iter().map(|name| (*name, HOSTILE))));
    ui.assert_field_error(fields[0], HOSTILE);
    assert!(fields.iter().all(|name| ui.value(name) == HOSTILE));
}

fn services(cluster: &Cluster, ui: &WebUi) {
    ui.visit("/edit/service");
    ui.wait_for(".templates", "Dispatcher Suite");
    ui.inspect("edit-templates");
    refuses(
        ui,
        "/edit/service?profile=custom",
        &["ports", "name", "servers"],
    );
    ui.submit(&[
        ("name", "lpd"),
        ("ports", "5012"),
        ("servers", ""),
        ("tick.servers.node-1", ""),
        ("tick.servers.node-2", ""),
        ("tick.servers.node-3", ""),
        ("tick.servers.label:print", "1"),
    ]);
    ui.assert_field_error("ports", "5012");
    ui.inspect("edit-service");
    change(cluster, "port remove paragon 5012");
    ui.submit(&[]);
    ui.submit(&[]);
    ui.inspect("edit-review");
    confirm(ui, "Add a server on every node with the label print");
    ui.wait_for("#service-lpd", "5012");
    ui.inspect("edit-applied");
    wait::until("the new service to answer", SOON, || {
        let address = SocketAddr::new(cluster.address().ip(), 5012);
        let session = Session::open(cluster.topology().client(1), address, SOON);
        session
            .map_err(|e| format!("{e:?}"))?
            .ping()
            .map_err(|e| format!("{e:?}"))
    });

    refuses(
        ui,
        "/edit/server?backend=lpd",
        &["name", "host", "label", "port", "weight"],
    );
    ui.inspect("edit-server");
    ui.visit("/edit/server?backend=lpd");
    apply(
        ui,
        &[("name", "spare"), ("node", "node-1"), ("backup", "1")],
        "Add server lpd/spare",
    );
    ui.visit("/edit/server?backend=lpd&name=print-node-2");
    ui.follow("a.related");
    assert_eq!(ui.value("label"), "print");
    ui.visit("/servers/lpd/print-node-2");
    ui.follow("main a[href^='/edit/server']");
    apply(ui, &[("weight", "4")], "Change “Weight” to 4");
    ui.wait_for("#admin-state", "weight 4");
    assert_eq!(ui.run("return location.search"), "");
    ui.visit("/edit/server?backend=lpd&name=print-node-3");
    ui.follow("a.danger");
    assert_eq!(
        ui.text("#changes").as_deref(),
        Ok("Remove server lpd/print-node-3")
    );
    assert!(ui.has("button.go.danger"));
    ui.inspect("edit-remove");
    confirm(ui, "lpd/print-node-3 is removed");
    let status = cluster.cli(&["status"]).expect("a status");
    assert!(status.contains("print-node-1") && !status.contains("print-node-3"));

    refuses(
        ui,
        "/edit/check?backend=lpd",
        &["interval", "ports", "fall", "rise"],
    );
    ui.visit("/edit/check?backend=lpd");
    // Input for another kind is hidden, and then ignored.
    assert!(ui.has("[hidden] #field-path"));
    ui.fill(&[("kind", "http"), ("path", "/health")]);
    assert!(!ui.has("[hidden] #field-path") && ui.has("[hidden] #field-service"));
    ui.submit(&[("kind", "tcp")]);
    ui.wait_for("#changes", "changes nothing");
    ui.follow("button[value=back]");
    ui.inspect("edit-check");
    ui.submit(&[("ports", "5012, 5022")]);
    ui.wait_for("#affected[open]", "all of [tcp 5012, tcp 5022]");
    confirm(ui, "from 5012 to 5012, 5022");

    ui.visit("/edit/service");
    ui.follow(".templates a[href$=imagenow]");
    // No node runs the application.
    ui.submit(&[("failover_only", "1")]);
    ui.wait_for("main", "health check that fails on every node");
    ui.inspect("edit-unfit");
    ui.submit(&[("failover_only", "")]);
    ui.wait_for("main", "the new backend imagenow fails on every server");
    confirm(ui, "Add service ImageNow on port 6000");
    ui.visit("/edit/service?name=imagenow");
    ui.submit(&[("display_name", "LPD")]);
    ui.assert_field_error("display_name", "LPD");
    apply(
        ui,
        &[("display_name", HOSTILE)],
        "Change “Name” from ImageNow",
    );
    ui.visit("/");
    ui.wait_for("main", "<img id=hostile");
    assert!(!ui.has("#hostile"), "a display name became markup");
    refuses(ui, "/edit/service?name=imagenow", &["sticky", "ports"]);
    ui.follow("a.danger");
    confirm(ui, "Remove backend ImageNow Server");
    ui.visit("/edit/service?name=imagenow&remove=1");
    ui.wait_for("main", "may have been removed in the meantime");
}

/// Sends the page's form as a click whose response is lost, and returns the final status.
fn send_unseen(ui: &WebUi) -> serde_json::Value {
    ui.run(
        "const form = document.querySelector('form.edit');
        const body = new URLSearchParams(new FormData(form, form.querySelector('.go')));
        return fetch(form.action, { method: 'POST', body }).then(r => r.status)",
    )
}

fn concurrent_edits(cluster: &Cluster, ui: &WebUi) {
    ui.visit("/edit/service?name=lpd");
    ui.submit(&[("ports", "5012, 515")]);
    change(cluster, "service set lpd --sticky 2h --ports 5012,631");
    ui.submit(&[]);
    ui.assert_field_error("ports", "5012, 515");
    assert_eq!(ui.value("sticky"), "2h");
    ui.inspect("edit-conflict");
    apply(ui, &[("ports", "5012, 515, 631")], "Add port 515 to lpd");
    assert_has(cluster, "[5012, 631, 515]");
    assert_has(cluster, "\"2h\"");
}

fn alerts(cluster: &mut Cluster, ui: &WebUi, receivers: &Receivers) {
    let at = cluster.topology().client(1).ip4();
    ui.visit("/edit/pagerduty");
    ui.inspect("edit-pagerduty");
    ui.visit("/edit/microsoft365");
    ui.inspect("edit-microsoft365");
    // The node holds each secret separately, so the client secret is no proxy password.
    ui.submit(&[
        ("to", "ops@example.org"),
        ("from", "ha@example.org"),
        ("tenant", "t-1"),
        ("client_id", "app"),
        ("password", PASSWORD),
        ("proxy", "127.0.0.1:3128"),
        ("proxy_user", "ha"),
    ]);
    ui.assert_field_error("proxy_password", "");
    ui.submit(&[("proxy_password", URL_TOKEN)]);
    assert!(ui.has("ul#changes"));

    refuses(ui, "/edit/email", &["name", "to", "from", "mailer", "user"]);
    ui.submit(&[("name", "mail"), ("password", PASSWORD)]);
    ui.assert_field_error("mailer", HOSTILE);
    ui.inspect("edit-email");
    let mailer = format!("{at}:2525");
    ui.submit(&[
        ("to", "ops@example.org"),
        ("from", "ha@example.org"),
        ("mailer", &mailer),
        ("user", "ha-agent"),
    ]);
    assert_eq!(
        cluster.cli_json(&["secret", "list"]).expect("a list")["secrets"],
        json!([])
    );
    let (version, _) = active(cluster);
    assert_eq!(send_unseen(ui), 200);
    ui.fail_over(cluster);
    confirm(ui, "Add alert channel mail");
    assert_eq!(active(cluster).0, version + 1);

    ui.visit("/alerts");
    ui.follow("main a[href='/alerts/add']");
    ui.follow("main a[href='/edit/webhook']");
    ui.submit(&[("url", HOSTILE)]);
    ui.assert_field_error("url", "");
    let url = format!("http://{at}:8080/{URL_TOKEN}");
    ui.submit(&[("name", "chat"), ("url", &url)]);
    cluster.wait_for_all_serving();
    ui.fail_over(cluster);
    ui.submit(&[]);
    ui.assert_field_error("url", "");
    apply(ui, &[("url", &url)], "Add alert channel chat");
    assert_test(ui, "mail", "message sent");
    assert_test(ui, "chat", "message sent");
    ui.wait_for("[data-channel=chat]", "Passed on");
    assert!(
        receivers
            .received()
            .iter()
            .any(|t| t["path"] == format!("/{URL_TOKEN}"))
    );
}

#[track_caller]
fn assert_test(ui: &WebUi, channel: &str, result: &str) {
    ui.visit("/alerts");
    ui.follow(&format!("[data-channel={channel}] button"));
    ui.wait_for("#tested", result);
    // A reload of this URL sends no second message.
    let query = ui.run("return location.search").to_string();
    assert!(query.contains(&format!("tested={channel}")), "{query}");
}

/// A rollback also restores the previous password.
fn rollback(cluster: &Cluster, ui: &WebUi) {
    let (version, text) = active(cluster);
    ui.visit("/edit/channel?name=mail");
    apply(ui, &[("password", HOSTILE)], "Change “Password”");
    assert_test(ui, "mail", "failed");
    ui.inspect("alerts");
    ui.visit("/configuration");
    ui.inspect("configuration");
    ui.follow(&format!("a[href='/configuration/{version}/rollback']"));
    change(cluster, "notify remove chat");
    ui.submit(&[]);
    ui.wait_for("main", "Nothing was rolled back");
    ui.inspect("rollback");
    assert_eq!(send_unseen(ui), 200);
    confirm(ui, "Add alert channel chat");
    assert_eq!(active(cluster), (version + 3, text));
    ui.visit(&format!("/configuration/{version}"));
    ui.inspect("configuration-version");
}

fn roles(ui: &WebUi) {
    for role in ["viewer", "operator"] {
        ui.sign_in(role);
        ui.assert_denied("/edit/service");
        ui.assert_denied("/configuration/1/rollback");
        ui.visit("/configuration");
        assert!(!ui.has("a[href$=rollback]"));
        ui.visit("/alerts");
        assert!(!ui.has("a[href^='/edit']"));
        assert_eq!(ui.has("#channels button"), role == "operator");
        let statuses = ui.run(
            "const body = new URLSearchParams({ token: document.querySelector('[name=token]').value });
            const post = path => fetch(path, { method: 'POST', body }).then(r => r.status);
            return Promise.all(['/edit/email', '/configuration/1/rollback', '/alerts'].map(post))",
);
        let test = if role == "operator" { 200 } else { 403 };
        assert_eq!(statuses, json!([403, 403, test]));
    }
    assert_test(ui, "mail", "message sent");
}

/// Ends with the configuration that the cluster began with.
fn commands(cluster: &Cluster) {
    let before = active(cluster);
    for (line, code) in [
        ("lpd 99 --dry-run", 0),
        ("lpd 99", 2),
        ("lpd 5022 --yes", 8),
        ("x 99 --yes", 7),
    ] {
        assert_eq!(
            cli(cluster, &format!("port add {line}"), "", "").code,
            Some(code),
            "{line}"
        );
    }
    assert_eq!(active(cluster), before);
    let url = format!(
        "http://{}:8080/{URL_TOKEN}\r\n",
        cluster.topology().client(1).ip4()
    );
    assert_no_secret(
        &cli(cluster, "notify add hook --url --yes", &url, "")
            .ok()
            .expect("a channel"),
    );
    for line in ["notify test hook", "config show", "audit show", "events"] {
        assert_no_secret(&cli(cluster, line, "", "").ok().expect(line));
    }
    for (line, printed) in [
        (
            "service add raw --ports 9100-9101",
            "+ backend raw with 3 servers",
        ),
        ("server add raw/x --node node-2 --backup", "+ backup = true"),
        ("server set raw/x --backup=false", "backup: true -> false"),
        ("server remove raw/x", "- server raw/x"),
        (
            "check set raw --kind http --path /ok",
            "tcp 9100 -> http 9100 /ok\n",
        ),
        ("check remove raw", "has no health check"),
        ("service set raw --sticky=", "without sticky sessions"),
        ("service remove raw", "- backend raw"),
        ("service remove lpd", "- backend lpd"),
        ("notify set mail --user=", "- secret = "),
        ("notify remove mail", "- notify mail"),
        ("notify remove chat", "- notify chat"),
        ("notify remove hook", "no channel remains"),
        ("service set paragon --ports 5012", "still uses port 5022"),
        ("port add paragon 5014-5019 5022", "is active"),
    ] {
        let output = change(cluster, line);
        assert!(output.contains(printed), "{line}: {output}");
    }
}

fn text_editor(cluster: &Cluster) {
    let edit = |editor: &str| cli(cluster, "config edit --yes", "", editor);
    edit("sed -i s/30m/45m/").ok().expect("an edit");
    let rival = format!(
        "{} port add paragon 99 --yes",
        cluster.cli_launcher(1).join(" ")
    );
    for (editor, code, kept) in [
        ("sed -i s/45m/never/", 8, "never"),
        ("sed -i '1i# comment'", 4, "# comment"),
        (&format!("{rival}; sed -i s/45m/50m/"), 4, "50m"),
    ] {
        let failed = edit(editor);
        assert_eq!(failed.code, Some(code), "{}", failed.stderr);
        let path = failed
            .stderr
            .rsplit('"')
            .nth(1)
            .expect("the path of the text");
        assert!(
            std::fs::read_to_string(path)
                .expect("the text")
                .contains(kept)
        );
    }
    assert_has(cluster, "45m");
    assert_has(cluster, "5022, 99]");
    assert!(
        cli(cluster, "rollback", "", "")
            .stderr
            .contains("confirmation required")
    );
}

/// A change that meets an outage keeps its input for another attempt.
fn without_quorum(cluster: &mut Cluster, ui: &mut WebUi) {
    ui.base = format!("https://{}:8404", cluster.machine(1).ip4());
    ui.sign_in("admin");
    ui.visit("/edit/service?name=paragon");
    ui.submit(&[("sticky", "3h")]);
    let (version, _) = active(cluster);
    cluster.kill_process(2);
    cluster.kill_process(3);
    wait::until("the loss of quorum", SOON, || {
        let status = cli(cluster, "status", "", "");
        (status.code == Some(9)).then_some(()).ok_or(status.stderr)
    });
    ui.submit(&[]);
    ui.wait_for("main", "Try again");
    ui.inspect("edit-outage");
    cluster.restore(2);
    cluster.restore(3);
    cluster.wait_for_all_serving();
    ui.submit(&[]);
    assert_has(cluster, "\"3h\"");
    assert_eq!(active(cluster).0, version + 1);
}
