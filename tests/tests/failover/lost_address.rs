//! The VIP owner's machine loses its `listen` address, as when a DHCP lease expires.

use ha_tests::cluster::Plan;
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::wait;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_that_loses_its_listen_address_names_it_and_is_replaced() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let old = run.owner();
    let machine = run.cluster.machine(old);
    let address = machine.ip();
    let check = |node: u8| run.cluster.cli_at(node, &["status", "--check"], SOON);

    // Many hosts that ran keepalived have this setting.
    machine.sh("echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind");
    machine.sh(&format!("ip addr del {address}/24 dev eth0"));
    run.cluster.wait_for_other_owner(old, SOON);
    run.served_again();
    for node in (1..=3).filter(|&node| node != old) {
        let text = check(node).text();
        assert!(text.contains("WARNING"), "node-{node}: {text}");
        assert!(!text.contains("no quorum"), "node-{node}: {text}");
    }
    // The others cannot reach the node, so only its own status can name the cause.
    let expect_named = || {
        wait::until("the status to name the lost address", SOON, || {
            let text = check(old).text();
            let is_named = text.contains(&format!("lost the address {address}"));
            is_named.then_some(()).ok_or(text)
        })
    };
    expect_named();
    // The web UI's banner and the alert show the text of the condition.
    wait::until("the condition to name the lost address", SOON, || {
        let text = run.cluster.cli_at(old, &["status"], SOON).text();
        let status: serde_json::Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        let is_named = status["conditions"]
            .to_string()
            .contains("lost the address");
        is_named.then_some(()).ok_or(text)
    });
    // With another address, the node can ask the leader for the status.
    machine.sh("ip addr add 10.77.0.77/24 dev eth0");
    expect_named();
    machine.sh("ip addr del 10.77.0.77/24 dev eth0");

    machine.sh(&format!("ip addr add {address}/24 dev eth0"));
    for node in 1..=3 {
        wait::until("the status to be OK", SOON, || check(node).ok());
    }
    run.served_again();
    run.finish().assert_changes_of_hand(1);
}
