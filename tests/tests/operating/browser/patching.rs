//! Patching a server and finding a printer, in the browser and with `ha-cli`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ha_core::routing::jobs::BULK_BYTES;
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Config, Mode, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;
use serde_json::json;

use super::{HOSTILE, WebUi};
use crate::grpc::Grpcurl;

/// The browser loads the machine, and an unplanned failover would reset the open job.
pub(super) fn start() -> Cluster {
    let mut plan = Plan::beside_others();
    plan.config.timing = Timing::Wan;
    Cluster::start(plan)
}

fn connect(cluster: &Cluster) -> Session {
    wait::until("a session", SOON, || {
        let client = cluster.topology().client(1);
        let mut session =
            Session::open(client, cluster.address(), SOON).map_err(|e| format!("{e:?}"))?;
        session.ping().map_err(|e| format!("{e:?}"))?;
        Ok(session)
    })
}

/// Sends a document, after which the session counts as a job for 30 s. A patch closes an idle one.
fn start_job(mut session: Session) -> Session {
    let document = "x".repeat(BULK_BYTES as usize);
    session.echo(&document).expect("the job begins");
    session
}

/// The client's sticky server, as `BACKEND/SERVER`.
fn server_of(cluster: &Cluster, client: &str) -> String {
    wait::until("a usable sticky server", SOON, || {
        let found = cluster.cli_json(&["whereis", client])?;
        let sticky = &found["bindings"][0];
        let server = sticky["server"]
            .as_str()
            .filter(|_| sticky["usable"] == true);
        server.map(str::to_owned).ok_or_else(|| found.to_string())
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_vip_owner_is_patched_and_its_former_client_is_found() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = start();
    let ui = WebUi::start(&cluster);
    let client = cluster.topology().client(1).ip4().to_string();
    drop(connect(&cluster));
    let first = server_of(&cluster, &client);
    let number: u8 = first[first.len() - 1..].parse().expect("a numbered server");
    let before = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a clock");
    cluster.make_owner(number, SOON);
    ui.wait_until_served(&cluster);

    ui.sign_in("viewer");
    assert!(!ui.has("a[href*='do=patch']"));
    ui.assert_denied(&format!("/change?do=patch&target={first}"));
    ui.visit("/clients");
    ui.wait_for("#devices", &client);
    ui.inspect("devices");
    ui.submit(&[("client", &client)]);
    ui.wait_for("main", &first);
    ui.inspect("clients-now");
    ui.submit(&[("at", "1s")]);
    ui.wait_for("#history", "permission");

    ui.sign_in("operator");
    ui.follow(&format!("a[href*='do=patch'][href$='-{number}']"));
    ui.wait_for("main", "This node is the VIP owner");
    let too_long = "x".repeat(1001);
    ui.submit(&[("reason", &too_long)]);
    ui.assert_field_error("reason", &too_long);
    ui.inspect("patch-confirm");
    let mut job = start_job(connect(&cluster));
    ui.submit(&[("reason", HOSTILE)]);
    // The page's own address moves to another node while the job is open.
    cluster.wait_for_other_owner(number, SOON);
    ui.wait_for("#progress", "is draining; open sessions: 1");
    job.ping().expect("an open job continues");
    ui.inspect("patch-draining");
    drop(connect(&cluster));
    let second = server_of(&cluster, &client);
    assert_ne!(second, first, "the sticky client moves");
    drop(job);
    ui.wait_for("#progress", "is empty and can be patched");
    assert_ne!(cluster.wait_for_agreed_owner(SOON), number);
    ui.inspect("patch-empty");

    cluster.stop_agent(number);
    ui.follow("a[href*='do=return']");
    ui.submit(&[]);
    ui.wait_for("#progress", "is waiting for its agent");
    cluster.start_agent(number);
    ui.wait_for("#progress", "is in service");

    cluster
        .cli(&["user", "set", "admin", "--history"])
        .expect("the permission");
    ui.sign_in("admin");
    ui.devtools(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Asia/Tokyo" }),
    );
    ui.visit("/clients");
    ui.submit(&[("client", HOSTILE)]);
    ui.assert_field_error("client", HOSTILE);
    ui.submit(&[("client", &client), ("at", HOSTILE)]);
    ui.assert_field_error("at", HOSTILE);
    ui.submit(&[("client", "localhost"), ("at", "")]);
    ui.wait_for("main", "localhost now has the address 127.0.0.1");
    let tokyo = time_of_day(before + Duration::from_secs(9 * 3600));
    ui.submit(&[("client", &client), ("at", &tokyo)]);
    ui.wait_for("#last-used", &first);
    ui.wait_for("#last-used", &tokyo);
    ui.inspect("clients-earlier");
    let found = cluster.cli_json(&["whereis", &client, "--at", "0s"]);
    assert_eq!(found.expect("a history")["last_used"][0]["server"], second);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_window_is_scheduled_in_the_zone_of_the_browser_and_cancelled() {
    require_root!("chromium", "chromedriver", "curl");
    let cluster = start();
    let ui = WebUi::start(&cluster);
    ui.sign_in("operator");
    ui.devtools(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Asia/Tokyo" }),
    );
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a clock");
    let from = now + Duration::from_secs(3 * 3600);
    let tokyo = time_of_day(from + Duration::from_secs(9 * 3600));
    let utc = format!("{} UTC", time_of_day(from));
    cluster
        .cli(&["maintenance", "node-3", "--at", &utc, "--for", "1h"])
        .expect("a window");

    ui.follow("a[href$='do=patch&target=node-2']");
    ui.follow("a[href$='/windows']");
    assert_eq!(ui.value("zone"), "Asia/Tokyo");
    ui.submit(&[("at", &tokyo), ("zone", HOSTILE)]);
    ui.assert_field_error("zone", HOSTILE);
    ui.submit(&[("zone", "Asia/Tokyo"), ("reason", HOSTILE)]);
    ui.wait_for("#windows", "node-2 and node-3 overlap");
    ui.wait_for("#windows", "(Asia/Tokyo)");
    ui.inspect("windows");
    ui.visit("/");
    ui.wait_for("#machine-node-2", &tokyo);
    ui.inspect("services-windows");
    ui.follow("#machine-node-2 a[href$='/windows']");
    ui.follow("#windows button");
    ui.wait_for("#windows", "No window is scheduled");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_browser_the_command_and_grpc_give_the_same_answers() {
    require_root!("chromium", "chromedriver", "curl", "grpcurl", "jq");
    let cluster = start();
    cluster.make_owner(1, SOON);
    let ui = WebUi::start(&cluster);
    let grpc = Grpcurl::connect(&cluster);
    ui.sign_in("operator");
    let window = ["maintenance", "node-2", "--at", "now", "--for", "1h"];
    for (action, page, command, end) in [
        (
            "drain",
            "/change?do=drain&target=node-2",
            &["drain", "node-2", "--wait"][..],
            "node-2 is drained",
        ),
        (
            "patch",
            "/change?do=patch&target=node-2",
            &["patch", "node-2"],
            "node-2 is empty and can be patched",
        ),
        (
            "window",
            "/patch/node-2/windows",
            &window,
            "node-2 is empty and can be patched",
        ),
    ] {
        let deadline_ms = if action == "patch" { 1_800_000 } else { 0 };
        let request = json!({ "action": action, "target": "node-2", "deadline_ms": deadline_ms });
        let effects = grpc.call("PreviewMaintenance", &request)["effects"].clone();
        ui.visit(page);
        for effect in effects.as_array().expect("effects") {
            ui.wait_for("main", effect.as_str().expect("a sentence"));
        }
        assert_eq!(cluster.cli_json(command).expect(action)["effects"], effects);
        ui.visit(&format!("/patch/node-2?do={action}"));
        ui.wait_for("#progress", end);
        assert_eq!(
            grpc.call("PreviewMaintenance", &request)["progress"]["text"],
            end
        );
        cluster.cli(&["return", "node-2"]).expect("a return");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_dialog_shows_a_refusal_first_and_a_stale_one_changes_nothing() {
    require_root!("chromium", "chromedriver", "curl");
    let cluster = start();
    cluster.make_owner(1, SOON);
    let ui = WebUi::start(&cluster);
    let run = |words: &[&str]| cluster.cli(words).expect("a command");
    let admin = || cluster.cli_json(&["status"]).expect("a status")["nodes"][1]["admin"].clone();
    ui.sign_in("operator");

    run(&["drain", "node-2"]);
    ui.visit("/change?do=patch&target=node-3");
    ui.wait_for("[role=alert]", "node-2");
    assert!(ui.has("input[name=force]"));
    ui.inspect("patch-refused");

    ui.visit("/change?do=return&target=node-2");
    run(&["patch", "node-2", "--reason", "disk swap"]);
    ui.submit(&[]);
    ui.wait_for("[role=alert]", "has changed since you opened this page");
    assert_eq!(admin(), "maint");
    ui.submit(&[]);
    ui.wait_for("#progress", "node-2 is in service");

    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .expect("a clock");
    let soon = format!("{} UTC", time_of_day(now + Duration::from_secs(8)));
    run(&[
        "maintenance",
        "node-2",
        "--at",
        &soon,
        "--for",
        "1h",
        "--drain",
        "0",
    ]);
    ui.visit("/patch/node-2/windows");
    ui.wait_for("#windows", "Cancel this window");
    wait::until("the window", 2 * SOON, || {
        (admin() == "maint").then_some(()).ok_or_else(String::new)
    });
    ui.follow("#windows button");
    ui.wait_for("#windows", "its window may have begun");
    assert_eq!(admin(), "maint");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn three_scripts_that_start_together_take_turns() {
    require_root!();
    let cluster = start();
    let script = |number: u8| {
        let run = |words: &[&str]| {
            let ran = cluster.cli_at(number, words, Duration::from_secs(150));
            assert_eq!(ran.code, Some(0), "{ran:?}");
        };
        run(&["patch", "--local", "--take-turns=2m", "--yes"]);
        let status = cluster.cli_json(&["status"]).expect("a status");
        for node in status["nodes"].as_array().expect("nodes") {
            let is_local = node["name"] == format!("node-{number}");
            assert_eq!(node["admin"] != "ready", is_local, "{status}");
        }
        run(&["return", "--local"]);
    };
    std::thread::scope(|scope| {
        for number in 1..=3 {
            scope.spawn(move || script(number));
        }
    });
}

fn time_of_day(unix: Duration) -> String {
    let seconds = unix.as_secs() % 86_400;
    format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// Two machines without an agent, and servers at the addresses of two nodes.
const BY_ADDRESS: &str = r#"
[[backend]]
name = "a"
server = [{ name = "a1", address = "10.77.0.51" }, { name = "a2", address = "10.77.0.52" }]
[[backend]]
name = "b"
server = [{ name = "b1", address = "10.77.0.51" }, { name = "b2", address = "10.77.0.52" }]
[[backend]]
name = "c"
server = [
  { name = "c1", address = "10.77.0.1", port = 5022 },
  { name = "c2", address = "10.77.0.2", port = 5022, backup = true },
]
[[frontend]]
name = "c"
virtual_ip = "print"
listeners = [9100]
backend = "c"
"#;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_commands_empty_every_server_of_a_machine() {
    require_root!();
    let cluster = start();
    let mut config = Config {
        timing: Timing::Wan,
        ..Config::print(&[1, 2, 3])
    };
    config.further = BY_ADDRESS.to_owned();
    cluster.apply(&config).expect("more servers");
    let run = |words: &[&str]| cluster.cli_json(words).expect("the command succeeds");
    let states = || {
        let status = cluster.status().expect("a status");
        ["a1", "b1", "c1"].map(|name| status.server(name).to_owned())
    };
    run(&["maintenance", "b/b1"]);
    for _ in 0..2 {
        let emptied = run(&["patch", "a/a1"]);
        assert_eq!(emptied["machine"], "10.77.0.51");
        assert_eq!(emptied["result"], "empty");
        assert_eq!(emptied["servers"], json!(["a/a1", "b/b1"]));
    }
    let last = cluster
        .cli(&["patch", "b/b2", "--yes"])
        .expect_err("the last servers");
    assert!(last.contains("--force"), "{last}");
    for _ in 0..2 {
        assert_eq!(run(&["return", "a/a1"])["result"], "in_service");
        assert_eq!(states(), ["no check", "MAINT", "no check"]);
    }

    // The refusal for the node also reverses the drain of the server at its address.
    run(&["drain", "node-3"]);
    cluster
        .cli(&["patch", "node-1", "--yes"])
        .expect_err("a second node");
    assert_eq!(states(), ["no check", "MAINT", "no check"]);
    run(&["ready", "node-3"]);

    // Where a move would reset it, the virtual IP stays while that server has a job.
    cluster.reset_on_move();
    cluster.make_owner(1, SOON);
    let client = cluster.topology().client(1);
    let session = Session::open(client, cluster.address_on(9100), SOON).expect("a session");
    let mut job = start_job(session);
    std::thread::scope(|scope| {
        let patch = scope.spawn(|| run(&["patch", "node-1"]));
        cluster.wait_for_server("c1", "DRAIN");
        cluster.assert_vip_stays(1, Duration::from_secs(3));
        job.ping().expect("the job continues");
        drop(job);
        assert_eq!(patch.join().expect("no panic")["result"], "empty");
    });
    run(&["return", "node-1"]);
    assert_eq!(states(), ["no check", "MAINT", "no check"]);

    run(&["return", "10.77.0.51"]);
    assert_eq!(states(), ["no check"; 3]);

    let mut job = start_job(connect(&cluster));
    let server = server_of(&cluster, &cluster.topology().client(1).ip4().to_string());
    let cut = cluster
        .cli(&["patch", &server, "--deadline", "2s"])
        .expect_err("exit code 3");
    assert!(cut.contains("the deadline closed"), "{cut}");
    assert!(job.ping().is_err());
    assert_eq!(run(&["return", &server])["result"], "in_service");

    // An idle session is closed, long before the deadline.
    let mut idle = connect(&cluster);
    let server = format!("terminal-servers/{}", idle.server);
    assert_eq!(run(&["patch", &server])["result"], "empty");
    assert!(idle.ping().is_err());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_active_server_of_a_failover_only_cluster_is_patched() {
    require_root!("chromium", "chromedriver", "curl");
    let mut plan = Mode::Floating.plan(5022);
    plan.config.timing = Timing::Wan;
    // The browser's own connections must not hold up the drain.
    plan.config.further = plan.config.further.replace("[5022]", "\"all\"");
    let mut cluster = Cluster::start(plan);
    cluster.make_owner(1, SOON);
    cluster.kill_server(3);
    let ui = WebUi::start(&cluster);
    ui.sign_in("admin");
    for (node, state) in [(1, "Active"), (2, "Standby"), (3, "Down")] {
        ui.wait_for(&format!("[data-node=node-{node}]"), state);
    }
    assert!(ui.has("a[href='/edit/service']"));
    ui.inspect("failover-only");
    for (path, words) in [
        ("/clients", "All clients go to node-1"),
        ("/statistics", "Standby"),
        ("/", "Standby"),
    ] {
        ui.visit(path);
        ui.wait_for("main", words);
    }

    let job = connect(&cluster);
    ui.follow("a[href$='do=patch&target=node-1']");
    ui.wait_for("main", "This is the active server");
    ui.submit(&[]);
    ui.wait_for("h1", "waiting for 1 connection to close");
    drop(job);
    ui.wait_for("h1", "node-1 is empty and can be patched");
    assert_eq!(cluster.owners(), [2]);
}
