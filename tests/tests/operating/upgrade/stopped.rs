//! A cluster that is too old for a rolling upgrade stops all its nodes instead.

use std::time::Duration;

use ha_tests::carry_over::BOUND;
use ha_tests::client::many;
use ha_tests::cluster::{Cluster, release_dir};
use ha_tests::observer::Observer;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

use super::{NEWEST_VERSION, OLD_RELEASE, OLD_VERSION};
use super::{assert_has_tokens, create_token, start_release, status, wait_for_newest_version};

const CLIENTS: u32 = 60;
/// Several times the wait after which a survivor would claim the VIP.
const ALONE_FOR: Duration = Duration::from_secs(20);

fn ask(cluster: &Cluster) -> many::Map {
    let client = cluster.topology().client(1);
    many::ask(client, CLIENTS, cluster.address(), SOON)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_old_cluster_serves_again_once_a_majority_is_upgraded() {
    require_root!();
    let Some(release) = release_dir(OLD_RELEASE) else {
        return;
    };
    let mut cluster = start_release(release);
    // With this policy, only the age of its data keeps a single node from serving.
    let mut config = cluster.plan.config.clone();
    config.on_quorum_loss = Some("serve");
    cluster.apply(&config).expect("the policy");
    let sticky = ask(&cluster);
    let mut tokens = vec![create_token(&cluster)];
    assert_eq!(status(&cluster)["active_version"], OLD_VERSION);
    for node in 1..=3 {
        cluster.stop_agent(node);
        let is_compacted = cluster.data(node).join("snapshot").exists();
        assert!(!is_compacted, "the new agent must replay the whole log");
    }

    cluster.plan.release = None;
    let observer = Observer::start(cluster.topology(), &[cluster.address().ip()]);
    cluster.start_agent(1);
    wait::throughout("no VIP owner", ALONE_FOR, || {
        let owners = cluster.owners();
        owners.is_empty().then_some(()).ok_or(format!("{owners:?}"))
    });
    assert!(!cluster.agent_ended(1), "node-1 must wait for a majority");

    observer.phase("a majority is upgraded");
    cluster.start_agent(2);
    cluster.wait_for_agreed_owner(BOUND);
    for node in [1, 2] {
        wait_for_newest_version(&cluster, node, BOUND);
    }
    many::assert_nobody_moved(&sticky, &ask(&cluster));
    tokens.push(create_token(&cluster));

    observer.phase("the third node catches up");
    cluster.start_agent(3);
    cluster.wait_for_all_serving();
    wait_for_newest_version(&cluster, 3, BOUND);
    observer.phase("the third node leads");
    cluster.make_owner(3, BOUND);
    assert_eq!(status(&cluster)["active_version"], NEWEST_VERSION);
    assert_has_tokens(&cluster, 3, &tokens);
    many::assert_nobody_moved(&sticky, &ask(&cluster));
    observer.finish().assert_single_owner();
}
