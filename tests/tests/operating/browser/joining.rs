//! Adding, replacing and removing a node. These machines have no service manager, so the page's
//! `setup` command makes a dry run, and its token is then used by hand.

use super::{HOSTILE, WebUi};
use ha_tests::cluster::{Cluster, Config, Plan, agent_program};
use ha_tests::scenario::SOON;
use ha_tests::{require_root, wait};

/// Runs the page's command on node-4. Returns its plan and its token.
fn dry_run(ui: &WebUi, cluster: &Cluster) -> (String, String) {
    let command = ui
        .text(".instructions > pre:only-of-type")
        .expect("a command");
    let token = command.rsplit(' ').next().expect("a token").to_owned();
    let urls =
        ui.run("return [location.href, document.body.dataset.poll, ...document.links].join()");
    assert!(
        token.starts_with("ha1-") && !urls.to_string().contains(&token),
        "{urls}"
    );
    let line = command.replacen("ha-agent", &agent_program(), 1) + " --dry-run";
    let plan = cluster.machine(4).run(&["sh", "-c", &line], SOON);
    (plan.ok().expect("a plan"), token)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_admin_adds_and_replaces_a_node() {
    require_root!("chromium", "chromedriver", "curl", "openssl");
    let mut cluster = Cluster::start(Plan {
        nodes: 4,
        agent_says: [(4, "labels = [\"extra\"]\n".to_owned())].into(),
        ..Plan::beside_others()
    });
    let ui = WebUi::start(&cluster);
    for role in ["viewer", "operator"] {
        ui.sign_in(role);
        ui.assert_denied("/join");
    }
    ui.sign_in("admin");
    ui.visit("/join?replace=node-1");
    ui.submit(&[]);
    ui.wait_for("main", "node-1 is still running");
    ui.visit("/join");
    ui.submit(&[("name", HOSTILE), ("labels", HOSTILE)]);
    ui.assert_field_error("name", HOSTILE);
    ui.assert_field_error("labels", HOSTILE);
    ui.inspect("join-form");
    ui.submit(&[("name", "node-4"), ("labels", "extra, more")]);
    let (plan, token) = dry_run(&ui, &cluster);
    assert!(plan.contains("labels   extra, more"), "{plan}");
    ui.fail_over(&mut cluster);
    cluster
        .apply(&Config::print(&[1, 2, 3, 4]))
        .expect("a fourth server");
    cluster
        .join_with(4, 1, &["--token", &token])
        .expect("a join");
    ui.wait_for("#progress", "waiting for its agent");
    cluster.start_agent(4);
    ui.wait_for("#progress", ": down");
    cluster.start_server(4);
    ui.wait_for("#progress", "Done: node-4 has joined");
    ui.wait_for("#progress", ": up");
    ui.inspect("join-done");
    assert_eq!(
        ui.run("return document.querySelector('.instructions').checkVisibility()"),
        false
    );

    cluster.stop_agent(4);
    let replace = ["token", "create", "--replace", "node-4"];
    wait::until("node-4 to be lost", SOON, || cluster.cli(&replace));
    ui.visit("/join");
    ui.follow("main a[href='/join?replace=node-4']");
    ui.inspect("join-replace");
    ui.submit(&[]);
    ui.inspect("join-commands");
    let (plan, token) = dry_run(&ui, &cluster);
    assert!(
        plan.contains("replace the lost member") && plan.contains("labels   extra\n"),
        "{plan}"
    );
    cluster.rejoin_with(4, 1, &token).expect("a rejoin");
    cluster.start_agent(4);
    ui.wait_for("#progress", "Done: node-4 has joined");

    ui.visit("/nodes/node-4");
    ui.click("#more-actions summary");
    ui.follow("a[href='/nodes/node-4/remove']");
    ui.wait_for("main", "3 nodes remain");
    ui.inspect("node-remove");
    ui.submit(&[]);
    ui.wait_for("h1", "node-4 was removed");
    ui.inspect("node-removed");

    ui.visit("/join");
    ui.submit(&[]);
    ui.visit("/");
    ui.inspect("nodes-tokens");
    let id = ui.text("#tokens tbody th").expect("an unused token");
    ui.follow("#tokens a");
    ui.submit(&[]);
    ui.wait_for("#machines", "node-1");
    assert!(!ui.has(&format!("#token-{id}")) && !ui.has("#machine-node-4"));

    finish_the_setup(&ui);
    replace_the_certificate(&ui, &cluster);
}

/// Visits the checklist and the settings, which saves the time for another cluster.
fn finish_the_setup(ui: &WebUi) {
    ui.visit("/");
    ui.wait_for("#checklist .done", "Add nodes");
    ui.inspect("checklist");
    ui.click("#dismiss");
    ui.visit("/");
    assert_eq!(
        ui.run("return document.getElementById('checklist').checkVisibility()"),
        false
    );
    for (path, part, words, name) in [
        ("/alerts", "main", "By email", "alerts-introduction"),
        ("/help?q=patching", ".hit", "Patch", "help-search"),
        ("/help/tasks/patch", "article", "Return", "help"),
        ("/audit?grep=node-4", "#audit", "node-4", "audit"),
        ("/edit/quorum", "main", "split brain", "settings-quorum"),
        ("/edit/timing", "main", "snapshot", "settings-timing"),
    ] {
        ui.visit(path);
        ui.wait_for(part, words);
        ui.inspect(name);
    }
    let other = if ui.value("timing") == "wan" {
        "lan"
    } else {
        "wan"
    };
    ui.visit("/edit/quorum");
    ui.submit(&[("policy", "serve")]);
    ui.submit(&[]);
    // A new timeout needs no restart, so this change runs to its end.
    ui.visit("/edit/timing");
    ui.submit(&[("failover_timeout", "5s")]);
    ui.inspect("settings-timing-review");
    ui.submit(&[]);
    for (button, name) in [
        ("Apply the timing", "timing-apply"),
        ("Finish the change", "timing-finish"),
    ] {
        ui.wait_for("#progress", button);
        ui.inspect(name);
        ui.submit(&[]);
    }
    ui.wait_for("#progress", "Keep serving on one node");
    ui.visit("/edit/timing");
    ui.submit(&[("timing", other)]);
    ui.submit(&[]);
    ui.wait_for("#progress", "Apply the timing");
    ui.submit(&[]);
    ui.wait_for("#progress", "Restart the agent on these nodes");
    ui.inspect("timing-restart");
    ui.follow("main a[href='/settings']");
    ui.wait_for("#timing", "incomplete");
    ui.click("#certificate summary");
    ui.inspect("settings");
}

fn replace_the_certificate(ui: &WebUi, cluster: &Cluster) {
    ui.follow("a[href='/settings/certificate/own']");
    let truncated = "-----BEGIN CERTIFICATE-----";
    ui.submit(&[("certificate", truncated), ("key", truncated)]);
    ui.wait_for("main", "export the whole file again");
    ui.inspect("certificate-upload");
    // One file has the key and the certificate.
    let create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - \
        -days 90 -subj /CN=print -addext subjectAltName=DNS:print";
    let created = cluster.machine(1).run(&["sh", "-c", create], SOON);
    let pem = created.ok().expect("a certificate");
    ui.submit(&[("certificate", &pem), ("key", &pem)]);
    ui.wait_for("h1", "The certificate was replaced");
    ui.visit("/settings");
    ui.wait_for("#certificate", "Your own certificate");
    upload_as_pfx(ui, cluster, &pem);
    ui.visit("/settings/certificate/built-in");
    ui.inspect("certificate-built-in");
    ui.submit(&[("names", "print.example.com")]);
    ui.wait_for("h1", "The certificate was replaced");
}

fn upload_as_pfx(ui: &WebUi, cluster: &Cluster, pem: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |name| dir.path().join(name).display().to_string();
    let pfx = path("web.pfx");
    std::fs::write(path("web.pem"), pem).expect("a file");
    let export = format!(
        "openssl pkcs12 -export -in {} -out {pfx} -passout pass:secret",
        path("web.pem")
    );
    cluster
        .machine(1)
        .run(&["sh", "-c", &export], SOON)
        .ok()
        .expect("a PFX file");
    ui.visit("/settings/certificate/own");
    for (password, result) in [("mistyped", "Wrong password"), ("secret", "was replaced")] {
        ui.write("input[type=file]", &pfx);
        wait::until("the browser to read the file", SOON, || {
            let text = ui.value("certificate");
            text.contains("CERTIFICATE").then_some(()).ok_or(text)
        });
        ui.submit(&[("password", password)]);
        ui.wait_for("main", result);
    }
    let password = path("password.txt");
    std::fs::write(&password, "\u{feff}secret \r\n").expect("a file");
    let enable = [
        "ui",
        "enable",
        "--certificate",
        &pfx,
        "--password-file",
        &password,
    ];
    cluster.cli(&enable).expect("an accepted PFX file");
}
