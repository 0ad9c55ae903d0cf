//! The review of a configuration tries its edited health checks.

use super::*;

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
