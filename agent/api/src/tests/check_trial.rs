//! The review of a configuration tries its new health checks.

use super::*;
use ha_admin_client::states::{self, Tone};

/// This check is too slow to take a server down during the test.
const SITE: &str = r#"
virtual_ip = [{ name = "print", address = "10.0.0.100/24" }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [9100], backend = "app" }]

[[backend]]
name = "app"
check = { tcp = 9100, inter = "1m" }
server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" }]
"#;

async fn warns(cluster: &TestCluster, access: Access, check: &str) -> bool {
    let user = ClientCredential::Local("alice".to_owned(), access);
    let change = apply(SITE.replace("tcp = 9100", check));
    let reply = cluster.client(3, user, None).diff(change).await;
    let reply = reply.unwrap().into_inner();
    assert_eq!(reply.problems, []);
    reply
        .warnings
        .concat()
        .contains("backend app fails on every server that is up (app/a: ")
}

#[tokio::test(start_paused = true)]
async fn an_admins_review_warns_of_a_new_check_that_fails_everywhere() {
    let cluster = TestCluster::start(3, SITE).await;
    sleep(Duration::from_secs(70)).await;
    cluster.set_failing([10, 0, 0, 1].into(), true);
    for check in ["tcp = 9010", "service = 'spoler'"] {
        for fails_everywhere in [false, true] {
            cluster.set_failing([10, 0, 0, 2].into(), fails_everywhere);
            assert_eq!(
                warns(&cluster, Access::Admin, check).await,
                fails_everywhere,
                "{check}"
            );
            assert!(!warns(&cluster, Access::Operator, check).await);
        }
    }
    assert!(!warns(&cluster, Access::Admin, "tcp = 9100, rise = 5").await);
}

fn set_all_failing(cluster: &TestCluster, is_failing: bool) {
    for node in 1..=3 {
        cluster.set_failing([10, 0, 0, node].into(), is_failing);
    }
}

fn with_vip_check(keys: &str) -> String {
    let floating = format!("/24\", local_ports = [6000], check = {{ tcp = 6000, {keys} }}");
    SITE.replace("/24\"", &floating)
}

#[tokio::test(start_paused = true)]
async fn the_review_tries_the_check_of_a_new_backend() {
    let cluster = TestCluster::start(1, SITE).await;
    let added = "[[backend]]\nname = 'scan'\ncheck = { tcp = 1 }\nserver = [{ name = 's', address = '10.0.1.1' }]";
    for is_failing in [false, true] {
        cluster.set_failing([10, 0, 1, 1].into(), is_failing);
        let reply = cluster.admin(1).diff(apply(format!("{SITE}{added}"))).await;
        let warnings = reply.unwrap().into_inner().warnings.concat();
        let warns = warnings.contains("the new backend scan fails on every server (scan/s: ");
        assert_eq!(warns, is_failing, "{warnings}");
    }
}

#[tokio::test(start_paused = true)]
async fn no_change_may_make_every_node_fail_the_check_of_a_virtual_ip() {
    let cluster = TestCluster::start(3, SITE).await;
    sleep(Duration::from_secs(5)).await;
    let change = apply(with_vip_check("inter = '1s'"));
    let mut admin = cluster.admin(2);
    set_all_failing(&cluster, true);
    let reviewed = admin.diff(change.clone()).await;
    let applied = admin.apply(change.clone()).await;
    for reply in [reviewed, applied].map(|reply| reply.unwrap().into_inner()) {
        assert_eq!(reply.version, 1);
        assert_eq!(reply.problems[0].key, "virtual_ip.check");
    }

    cluster.set_failing([10, 0, 0, 3].into(), false);
    let reply = admin.diff(change.clone()).await.unwrap().into_inner();
    assert_eq!(reply.problems, [], "one node is enough");

    set_all_failing(&cluster, false);
    for request in [change, apply(SITE.to_owned())] {
        let reply = admin.apply(request).await.unwrap().into_inner();
        assert_eq!(reply.problems, []);
        sleep(Duration::from_secs(5)).await;
    }
    set_all_failing(&cluster, true);
    let reply = admin.rollback(pb::RollbackRequest::default()).await;
    let reply = reply.unwrap().into_inner();
    assert_eq!(reply.version, 3);
    assert_eq!(reply.problems[0].key, "virtual_ip.check");
}

#[tokio::test(start_paused = true)]
async fn a_vip_check_that_fails_everywhere_spares_the_frontends_and_blocks_no_repair() {
    let site = with_vip_check("inter = '1s', addr = '10.0.5.5'");
    let cluster = TestCluster::start(3, &site).await;
    sleep(Duration::from_secs(5)).await;
    cluster.set_failing([10, 0, 5, 5].into(), true);
    sleep(Duration::from_secs(30)).await;
    let status = cluster.status(2).await;
    let effect = &status.problems[0].effect;
    assert!(effect.contains("services continue"), "{status:?}");
    let badge = states::of_service(&status, &status.frontends[0]);
    assert_eq!(badge.0, Tone::Good, "{status:?}");

    let release = apply(site.replace("local_ports", "on_all_down = 'release', local_ports"));
    let reply = cluster.admin(2).apply(release).await.unwrap().into_inner();
    assert_eq!(reply.problems[0].key, "virtual_ip.check");

    let edit = apply(site.replace("'1s'", "'2s'"));
    let reply = cluster.admin(2).apply(edit).await.unwrap().into_inner();
    assert_eq!((reply.version, reply.problems), (2, vec![]));
}

#[tokio::test(start_paused = true)]
async fn nodes_with_the_same_objection_share_one_refusal() {
    let cluster = TestCluster::start(3, SITE).await;
    for node in 1..=3 {
        cluster.attach_checker(node, Refuses(515));
    }
    sleep(Duration::from_secs(5)).await;
    let change = apply(SITE.replace("[9100]", "[515]"));
    let reply = cluster.admin(1).apply(change).await.unwrap().into_inner();
    let found = Vec::from_iter(reply.problems.iter().map(|p| p.found.as_str()));
    assert_eq!(
        found,
        ["a change that node-1, node-2, node-3 cannot carry out: its kernel refuses"]
    );
}
