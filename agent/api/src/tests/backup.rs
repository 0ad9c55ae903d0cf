//! The cluster's schedule of backups.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_applied_schedule_needs_no_restart_and_keeps_its_secret() {
    const PASSPHRASE: &str = "correct horse";
    let cluster = TestCluster::start(1, SITE).await;
    let mut admin = cluster.admin(1);
    let secret = pb::SetSecretRequest {
        name: "b".to_owned(),
        value: PASSPHRASE.into(),
        ..Default::default()
    };
    admin.set_secret(secret).await.unwrap();
    admin
        .apply(apply(format!("{SITE}[backup]\nsecret = 'b'")))
        .await
        .unwrap();
    let removal = pb::RemoveSecretRequest {
        name: "b".to_owned(),
        ..Default::default()
    };
    assert_eq!(
        admin.remove_secret(removal).await.unwrap_err().code(),
        Code::FailedPrecondition
    );

    sleep(Duration::from_secs(4)).await;
    let files = std::fs::read_dir(cluster.data_dir(1).join("backups")).unwrap();
    let oldest = files.map(|file| file.unwrap().path()).min().unwrap();
    ha_trust::passphrase::decrypt(PASSPHRASE, &std::fs::read(oldest).unwrap()).unwrap();

    sleep(Duration::from_secs(10)).await;
    assert!(cluster.status(1).await.first_steps.unwrap().has_backup);
    let events = cluster.consensus(1).facts().events.clone();
    let texts = events.kept().map(|event| event.what.to_string());
    assert_eq!(texts.filter(|t| t.contains("backup created")).count(), 1);
}
