//! A removed node raises no alarm, and cannot stop the cluster that removed it.

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;

use crate::recovery::NAMED;

const REMOVE: [&str; 4] = ["member", "remove", "node-3", "--yes"];
const REMOVED: &str = "this node was removed from the cluster";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_removed_node_stops_and_cannot_recover() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    cluster.cli(&REMOVE).expect("the removal");
    cluster.wait_for_exit(3, SOON);
    let log = cluster.agent_log(3);
    assert!(
        log.contains(REMOVED) && !log.contains("ha-cli recover"),
        "{log}"
    );
    cluster.topology().cut_from_peers(3);
    let refusal = cluster.ha_agent(3, &NAMED).ok().expect_err("a refusal");
    assert!(refusal.contains(REMOVED), "{refusal}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_quorum_ignores_the_recovery_of_a_node_that_it_removed() {
    require_root!();
    for starts_connected in [true, false] {
        let mut cluster = Cluster::start(Plan::beside_others());
        cluster.stop_agent(3);
        cluster.cli(&REMOVE).expect("the removal");
        let owner = cluster.wait_for_agreed_owner(SOON);
        cluster.topology().cut_from_peers(3);
        cluster
            .ha_agent(3, &NAMED)
            .ok()
            .expect("it cannot know of its removal");
        if starts_connected {
            cluster.topology().heal();
        }
        cluster.start_agent(3);
        if !starts_connected {
            cluster.wait_for_other_owner(owner, SOON);
            let forget = ["member", "remove", "node-2", "--yes"];
            cluster
                .cli_at(3, &forget, SOON)
                .ok()
                .expect("it expects one node less");
            cluster.topology().heal();
        }
        cluster.wait_for_exit(3, SOON);
        assert!(
            cluster.agent(3).tail().contains(REMOVED),
            "{}",
            cluster.agent_log(3)
        );
        let starts = cluster.agent_log(3).matches("ha-agent is running").count();
        assert_eq!(starts, if starts_connected { 1 } else { 2 });
        assert!(!cluster.agent_ended(1) && !cluster.agent_ended(2));
        assert_ne!(cluster.wait_for_agreed_owner(SOON), 3);
    }
}
