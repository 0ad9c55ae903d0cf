//! `balance = "active-passive"` through a server failure, a VIP failover and a manual move.

use ha_tests::client::{Outcome, Session, many};
use ha_tests::cluster::{Backend, Cluster, Config, Plan};
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

/// Waits for the status to name the server, which must then get 64 clients that arrive at once.
fn assert_active(cluster: &Cluster, number: u8) {
    let name = format!("server-{number}");
    wait::until("the active server", SOON, || {
        let status = cluster.cli_json(&["status"])?;
        let servers = status["servers"].as_array().into_iter().flatten();
        let active: Vec<_> = servers.filter(|s| s["role"] == "active").collect();
        match active[..] {
            [one] if one["server"] == *name => Ok(()),
            _ => Err(format!("{active:?}")),
        }
    });
    let answers = many::ask(cluster.topology().client(1), 64, cluster.address(), SOON);
    let counted = many::count(&answers);
    assert_eq!(
        counted.get(&Outcome::Answered(name)),
        Some(&64),
        "{counted:?}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn all_clients_use_one_server_and_never_fail_back() {
    require_root!();
    let settings = "balance = \"active-passive\"\n\
         check = { tcp = 5022, inter = \"300ms\", timeout = \"2s\", fall = 2, rise = 1 }\n";
    let mut config = Config::simple(5022, &[1, 2, 3]);
    config.backends = vec![Backend::on_nodes("back", settings, &[1, 2, 3])];
    let mut cluster = Cluster::start(Plan {
        config,
        ..Plan::beside_others()
    });
    cluster
        .cli(&["activate", "back/server-1"])
        .expect("activate");
    assert_active(&cluster, 1);

    cluster.kill_server(1);
    assert_active(&cluster, 2);
    let refused = cluster
        .cli(&["activate", "back/server-1"])
        .expect_err("it is down");
    assert!(refused.contains("cannot activate"), "{refused}");
    cluster.start_server(1);
    cluster.wait_for_server("server-1", "UP");
    assert_active(&cluster, 2);

    let owner = cluster.wait_for_agreed_owner(SOON);
    cluster.make_owner(cluster.other_than(owner), SOON);
    assert_active(&cluster, 2);

    let client = cluster.topology().client(1);
    let mut writer = Session::open(client, cluster.address(), SOON).expect("a session");
    cluster
        .cli(&["activate", "back/server-3"])
        .expect("activate");
    assert_active(&cluster, 3);
    assert!(
        writer.ping().is_err(),
        "a session remains on {}",
        writer.server
    );
    let found = cluster.cli_json(&["whereis", "fd00::1"]).expect("whereis");
    let pin = &found["pins"][0];
    assert!(pin["by"] != "" && pin["since_ms"] != 0, "{found}");
    let events = cluster.cli(&["events"]).expect("events");
    assert!(
        events.contains("changed from server-2 to server-3"),
        "{events}"
    );
}
