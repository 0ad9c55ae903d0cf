//! Credentials in the configuration.

use super::*;
use crate::trust::secrets::open_secret;

fn with_check(keys: &str) -> pb::ApplyRequest {
    apply(SITE.replace("tcp = 9100", &format!("http = 80, {keys}")))
}

async fn send(cluster: &TestCluster, request: pb::ApplyRequest) -> pb::ApplyReply {
    cluster.admin(1).apply(request).await.unwrap().into_inner()
}

async fn text(cluster: &TestCluster, access: Access, version: u64) -> String {
    let caller = ClientCredential::Local("somebody".to_owned(), access);
    let mut client = cluster.client(1, caller, None);
    let reply = client.config_history(pb::ConfigHistoryRequest { version });
    reply.await.unwrap().into_inner().versions.remove(0).text
}

#[tokio::test(start_paused = true)]
async fn only_an_admin_reads_a_key_and_nobody_applies_its_mask() {
    let cluster = TestCluster::start(1, SITE).await;
    send(&cluster, with_check("path = '/?key=S3CRET'")).await;
    send(&cluster, with_check("path = '/new?key=S3CRET'")).await;
    for version in [2, 3] {
        for access in [Access::Viewer, Access::Operator, Access::Admin] {
            let shown = text(&cluster, access, version).await;
            assert_eq!(shown.contains("S3CRET"), access == Access::Admin, "{shown}");
        }
    }
    let masked = text(&cluster, Access::Viewer, 2).await;
    let reply = send(&cluster, apply(masked)).await;
    assert_eq!(
        (reply.version, &*reply.problems[0].key),
        (3, "backend.check.path")
    );
}

#[tokio::test(start_paused = true)]
async fn a_file_delivers_the_secret_of_a_check() {
    let cluster = TestCluster::start(1, SITE).await;
    let reply = send(&cluster, with_check("path = '/{secret}', secret = 'unset'")).await;
    assert!(reply.problems[0].remedy.contains("secret set unset"));

    for (value, version) in [("S3CRET", 2), ("S3CRET", 2), ("S3CRET-2", 3)] {
        let keys = format!("path = '/{{secret}}', secret_value = '{value}'");
        assert_eq!(send(&cluster, with_check(&keys)).await.version, version);
        let facts = cluster.consensus(1).facts();
        assert!(!format!("{:?}", facts.history).contains("S3CRET"));
        let (name, _) = facts.config.check_secrets().pop_first().unwrap();
        assert_eq!(*open_secret(cluster.context(1), name).unwrap(), value);
        let removal = pb::RemoveSecretRequest {
            name: name.to_owned(),
            ..Default::default()
        };
        let refused = cluster.admin(1).remove_secret(removal).await.unwrap_err();
        assert!(refused.message().contains("backend app uses"), "{refused}");
    }
}
