//! The drill, the backup and the support bundle, at the virtual IP and through `ha-cli ui`.

use std::path::PathBuf;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan, agent_program};
use ha_tests::drill::supervised;
use ha_tests::process::Process;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

use super::{HOSTILE, WebUi};
use crate::remote_user::context;

const BOUND: Duration = Duration::from_secs(240);
/// Makes the page send each request twice, and ignore the first reply.
const SEND_TWICE: &str = "
    const send = fetch;
    window.fetch = (...request) => send(...request).then(r => r.text()).then(() => send(...request))";
/// The second click comes after the page has cleared the form.
const CLICK_TWICE: &str = "
    const button = document.querySelector('#backup button');
    button.click();
    setTimeout(() => button.click(), 50)";

fn events(cluster: &Cluster, text: &str) -> usize {
    let found = wait::until("the events", SOON, || {
        cluster.cli(&["events", "--grep", text])
    });
    found.matches(text).count()
}

fn show_plan(ui: &WebUi, query: &str) {
    wait::until("a plan", SOON, || {
        ui.visit(&format!("/tools/drill?{query}"));
        ui.has("#start").then_some(()).ok_or(ui.text("main")?)
    });
}

/// Acts as the service manager until the page shows the report.
fn await_report(ui: &WebUi, cluster: &mut Cluster) -> String {
    wait::until("the report", BOUND, || {
        std::thread::sleep(Duration::from_millis(300));
        if let Some(node) = cluster
            .plan
            .members()
            .find(|node| cluster.agent_ended(*node))
        {
            cluster.wait_for_other_owner(node, SOON);
            cluster.start_agent(node);
        }
        ui.text("[data-result]")
            .map_err(|_| ui.text("body").unwrap_or_default())
    })
}

fn download_backup(ui: &WebUi) -> PathBuf {
    ui.visit("/tools");
    ui.fill(&[("passphrase", HOSTILE), ("repeat", HOSTILE)]);
    ui.run(CLICK_TWICE);
    ui.download(".ha-backup")
}

fn download_bundle(ui: &WebUi) -> String {
    ui.visit("/tools");
    ui.click("#bundle button");
    let file = ui.download(".txt");
    let text = std::fs::read_to_string(&file).expect("the bundle");
    std::fs::remove_file(file).expect("the bundle");
    text
}

/// Continues as the admin alice through `ha-cli ui`.
fn use_tunnel(ui: &mut WebUi, cluster: &Cluster) -> Process {
    let alice = context(cluster, "alice", "admin");
    let (tunnel, link) = crate::web_ui::ui(cluster.topology().client(1), &alice, "ui");
    ui.open(&link);
    ui.wait_for("#verdict", "");
    ui.base = link.split("/open/").next().expect("an address").to_owned();
    tunnel
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_outlives_its_agent_and_a_downloaded_backup_restores_the_cluster() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(supervised(Plan::beside_others()));
    let mut ui = WebUi::start(&cluster);
    for role in ["viewer", "operator"] {
        ui.sign_in(role);
        ui.assert_denied("/tools/drill");
        let bundle = download_bundle(&ui);
        assert!(!ui.has("#backup form, #drill a") && bundle.contains("===== ha-cli config show"));
        for part in ["===== uname -a", "INFO", "\ndata_dir ="] {
            assert_eq!(bundle.contains(part), role == "operator", "{role}: {part}");
        }
        for path in ["backup", "drill", "drill/advance"] {
            let form = "new URLSearchParams(new FormData(document.querySelector('#bundle form')))";
            let post = format!(
                "return fetch('/tools/{path}', {{ method: 'POST', body: {form} }}).then(r => r.status)"
            );
            assert_eq!(ui.run(&post), 403, "{role}: {path}");
        }
    }
    wait::until("two audited bundles", SOON, || {
        let count = events(&cluster, "support bundle of");
        (count == 2).then_some(()).ok_or(count.to_string())
    });

    ui.sign_in("admin");
    ui.visit("/tools");
    ui.submit(&[("passphrase", "<short>"), ("repeat", "<short>")]);
    ui.assert_field_error("passphrase", "");
    ui.submit(&[("passphrase", HOSTILE), ("repeat", "something else")]);
    ui.assert_field_error("repeat", "");
    ui.inspect("tools");
    let backup = download_backup(&ui);

    let owner = cluster.wait_for_agreed_owner(SOON);
    show_plan(&ui, "");
    ui.visit(&format!("/tools/drill?node={HOSTILE}"));
    assert!(ui.has(".note.bad") && !ui.has("#start"));
    ui.inspect("drill-refused");
    show_plan(&ui, "");
    ui.fill(&[("node", &format!("node-{owner}"))]);
    assert!(ui.has("#start button:disabled"));
    ui.follow("#scope button");
    ui.inspect("drill-plan");
    assert_eq!(events(&cluster, "failover drill: "), 0);
    let form = ui.run("return new URLSearchParams(new FormData(document.forms.start)).toString()");
    ui.follow("#start button");
    let report = await_report(&ui, &mut cluster);
    assert!(report.contains("Drill passed: 3 passed"), "{report}");
    assert_eq!(cluster.wait_for_agreed_owner(SOON), owner);
    ui.inspect("drill-report");
    wait::until("the status to be OK", SOON, || {
        cluster.cli(&["status", "--check"])
    });
    let repeat = format!(
        "return fetch('/tools/drill', {{ method: 'POST', body: {form} }}).then(r => r.status)"
    );
    assert_eq!(ui.run(&repeat), 409);
    ui.visit("/tools");
    ui.inspect("tools-drills");
    ui.follow("#drills a");
    ui.wait_for("main", "Drill passed: 3 passed");
    ui.inspect("drill-stored");
    ui.visit("/availability");
    ui.inspect("availability-failovers");
    ui.follow("#drill-faults a");
    ui.wait_for("main", "The list covers");
    assert!(ui.has(".event.k-holder"));
    for once in [
        "backup created",
        "suspending the agent",
        "killing the agent",
    ] {
        assert_eq!(events(&cluster, once), 1, "{once}");
    }

    // The killed agent stays down until `await_report`, so the first step is still running.
    let _tunnel = use_tunnel(&mut ui, &cluster);
    show_plan(&ui, "step=kill");
    ui.follow("#start button");
    ui.run(SEND_TWICE);
    cluster.wait_for_other_owner(owner, BOUND);
    ui.inspect("drill-progress");
    ui.click("#stop");
    let report = await_report(&ui, &mut cluster);
    assert!(
        report.contains("Drill interrupted: 1 passed, 0 failed, 2 skipped"),
        "{report}"
    );
    assert_eq!(cluster.wait_for_agreed_owner(SOON), owner);
    assert_eq!(events(&cluster, "killing the agent"), 2);

    assert!(download_bundle(&ui).contains("===== uname -a"));

    let last = (owner + 1) % 3 + 1;
    ui.base = format!("https://{}:8404", cluster.machine(last).ip4());
    ui.sign_in("admin");
    cluster.kill_process(owner);
    cluster.kill_process(owner % 3 + 1);
    let bundle = download_bundle(&ui);
    for part in [
        "not in the audit log",
        "===== Missing or incomplete",
        "\"answered_by\"",
        "backup created",
    ] {
        assert!(bundle.contains(part), "{part}: {bundle}");
    }

    cluster.stop_agent(last);
    let was = cluster.identity(last)["cluster_id"].clone();
    let (config, machine) = (cluster.write_agent(last), cluster.machine(last));
    std::fs::remove_dir_all(machine.dir().join("data")).expect("the data directory");
    let (passphrase, file) = (format!("HA_PASSPHRASE={HOSTILE}"), backup.to_string_lossy());
    let restore = [
        "env",
        &passphrase,
        &agent_program(),
        "restore",
        "--config",
        &config,
        &file,
    ];
    machine.run(&restore, BOUND).ok().expect("the restore");
    assert_eq!(cluster.identity(last)["cluster_id"], was);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_whole_drill_passes_and_one_whose_browser_sleeps_does_not_resume() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(supervised(Plan::beside_others()));
    let mut ui = WebUi::start(&cluster);
    let owner = cluster.wait_for_agreed_owner(SOON);
    ui.base = format!("https://{}:8404", cluster.machine(owner).ip4());
    ui.sign_in("admin");
    show_plan(&ui, "");
    ui.follow("#start button");
    let report = await_report(&ui, &mut cluster);
    assert!(report.contains("Drill passed: 9 passed"), "{report}");

    let _tunnel = use_tunnel(&mut ui, &cluster);
    download_backup(&ui);
    show_plan(&ui, "step=suspend");
    ui.follow("#start button");
    cluster.wait_for_other_owner(owner, BOUND);
    ui.run("window.send = fetch; window.fetch = () => Promise.reject()");
    wait::until("the lock to be released", BOUND, || {
        std::thread::sleep(Duration::from_secs(1));
        let count = events(&cluster, "lock released");
        (count == 2).then_some(()).ok_or(count.to_string())
    });
    ui.run("window.fetch = window.send");
    let report = await_report(&ui, &mut cluster);
    assert!(report.contains("lost its maintenance lock"), "{report}");
    ui.inspect("drill-abandoned");
    assert_eq!(cluster.wait_for_agreed_owner(SOON), owner);
}
