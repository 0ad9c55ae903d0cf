//! Two servers behind a Linux bridge that answers for the VIP from its neighbour table.

use std::time::Duration;

use ha_tests::cluster::Cluster;
use ha_tests::netns::Family;
use ha_tests::process::must;
use ha_tests::survivor::{BOUND, is_full, plan};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

#[track_caller]
fn wait_for_status(cluster: &Cluster, node: u8, wanted: &[&str]) {
    wait::until(&format!("a status with {wanted:?}"), BOUND, || {
        let status = cluster.cli_at(node, &["status"], BOUND).text();
        let has_all = wanted.iter().all(|text| status.contains(text));
        has_all.then_some(()).ok_or(status)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_cache_is_reported_beforehand_and_no_survivor_claims() {
    require_root!();
    let mut plans = vec![plan(2, "kernel")];
    if is_full() {
        plans.extend([plan(2, "packet"), plan(2, "kernel").in_family(Family::Six)]);
    }
    for plan in plans {
        let mut cluster = Cluster::start(plan);
        cluster.make_owner(1, BOUND);
        // A new agent tests at once.
        cluster.kill_process(2);
        let vip = cluster.plan.vip();
        let owner = cluster.topology().node(1);
        let mac = owner.mac_text();
        let script = format!(
            "link set {} type bridge_slave neigh_suppress on\nneighbour replace {vip} lladdr {mac} dev br0\n",
            owner.port()
        );
        must(
            &["ip", "-n", cluster.topology().switch(), "-batch", "-"],
            &script,
        );
        cluster.start_agent(2);
        wait_for_status(
            &cluster,
            1,
            &["from its cache (ARP suppression)", "no redundancy"],
        );

        cluster.kill_process(1);
        wait_for_status(
            &cluster,
            2,
            &["cannot serve without quorum", "ARP suppression", "witness"],
        );
        // This is longer than a survivor waits.
        std::thread::sleep(Duration::from_secs(3));
        let status = cluster.cli_at(2, &["status"], BOUND).text();
        assert!(status.contains("hears no survivor"), "{status}");
    }
}
