//! The commands of a survivor's local administrator, from `return` to the lost node's replacement.

use ha_tests::client::Session;
use ha_tests::cluster::{CUT_OFF, Cluster, Config, Plan};
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{assert_timing, require_root, wait};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_survivor_returns_its_server_and_replaces_the_lost_node_without_a_reset() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        nodes: 2,
        first_members: 2,
        config: Config {
            on_quorum_loss: Some("serve"),
            ..Config::simple(5022, &[1, 2])
        },
        ..Plan::default()
    });
    let expect = |cluster: &Cluster, line: &str, code, wanted: &str| {
        let done = cluster.cli_at(2, &Vec::from_iter(line.split(' ')), 3 * SOON);
        let text = done.text() + &done.stderr;
        match done.code == Some(code) && text.contains(wanted) {
            true => Ok(()),
            false => Err(format!("{line}: {done:?}")),
        }
    };
    cluster.make_owner(1, SOON);
    cluster.cli(&["maintenance", "node-2"]).unwrap();
    // Each node lists the events that it has applied itself.
    wait::until("node-2 to know", SOON, || {
        expect(&cluster, "events", 0, "maint")
    });
    cluster.kill_process(1);
    cluster.kill_server(1);
    wait::until("a survivor", 2 * SOON, || {
        expect(&cluster, "status", CUT_OFF, "`ha-cli return`")
    });
    expect(
        &cluster,
        "return node-2",
        0,
        "only this node has the change",
    )
    .unwrap();
    cluster.kill_process(2);
    cluster.start_agent(2);
    let mut session = wait::until("a session after the restart", 3 * SOON, || {
        Session::open(cluster.topology().client(1), cluster.address(), SOON)
            .map_err(|error| error.to_string())
    });
    let recover = "recover --switched-off node-1";
    for (line, code, wanted) in [
        ("history", 0, "node-1"),
        ("token create --replace node-1", CUT_OFF, recover),
        (recover, 2, "confirmation required"),
    ] {
        expect(&cluster, line, code, wanted).unwrap();
    }
    expect(&cluster, &format!("{recover} --yes"), 0, "generation").unwrap();
    let ping = session.ping();
    assert_timing!(Stability, ping.is_ok(), "after the recovery: {ping:?}");
    expect(&cluster, "events", 0, "connection history queried").unwrap();

    cluster.start_agent(1);
    cluster.wait_for_exit(1, SOON);
    assert!(cluster.agent_log(1).contains("recovered as generation 2"));
    cluster.rejoin(1, 2);
    let ping = session.ping();
    assert_timing!(Stability, ping.is_ok(), "after the rejoin: {ping:?}");
    assert_eq!(cluster.owners(), [2]);
}
