//! Unusable addresses, and other notations of a value.

use super::*;

async fn send(cluster: &TestCluster, request: pb::ApplyRequest) -> pb::ApplyReply {
    cluster.admin(1).apply(request).await.unwrap().into_inner()
}

#[tokio::test(start_paused = true)]
async fn a_stored_unusable_address_can_be_kept_and_rolled_back_to() {
    let looping = SITE.replace("10.0.1.2", "10.0.0.100");
    let cluster = TestCluster::start(1, &looping).await;
    let warns = |warnings: &[String]| warnings.iter().any(|w| w.contains("to itself"));
    cluster.wait_for_status(1, |s| warns(&s.warnings)).await;
    let edited = looping.replace("fall = 3", "fall = 4");
    let reply = send(&cluster, apply(edited.clone())).await;
    assert!(reply.version == 2 && warns(&reply.warnings), "{reply:?}");
    assert_eq!(send(&cluster, apply(SITE.to_owned())).await.version, 3);

    let stray = "allow = ['10.0.5.0', '255.255.255.0'], listeners";
    for (text, key) in [
        (looping, "backend.server.address"),
        (SITE.replace("100/24", "255/24"), "virtual_ip.address"),
        (SITE.replace("listeners", stray), "frontend.allow"),
    ] {
        let reply = send(&cluster, apply(text)).await;
        assert_eq!((reply.version, reply.problems[0].key.as_str()), (3, key));
    }

    let preview = pb::ApplyRequest {
        keep_timing: true,
        dry_run: true,
        ..apply(edited)
    };
    let reply = send(&cluster, preview).await;
    assert!(warns(&reply.warnings), "{reply:?}");
    let reply = cluster
        .admin(1)
        .rollback(pb::RollbackRequest::default())
        .await;
    let reply = reply.unwrap().into_inner();
    assert!(reply.version == 4 && warns(&reply.warnings), "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn a_file_with_the_active_settings_reports_no_changes() {
    let cluster = TestCluster::start(1, SITE).await;
    let edited = SITE.replace("fall = 3", "fall = 4");
    assert!(
        !send(&cluster, apply(edited.clone()))
            .await
            .changes
            .is_empty()
    );
    let reply = send(&cluster, apply(edited + "\n# a comment\n")).await;
    assert_eq!((reply.version, reply.changes.len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_netmask_and_a_twelve_hour_clock_are_accepted() {
    let cluster = TestCluster::start(1, SITE).await;
    let text = SITE.replace("/24", "/255.255.255.0")
        + "[[notify]]\nname = 'n'\nwebhook = 'https://a.example.org/'\nhours = '7 AM-6 PM UTC'";
    let request = pb::ApplyRequest {
        dry_run: true,
        ..apply(text)
    };
    let reply = send(&cluster, request).await;
    assert_eq!(reply.problems, []);
}

#[tokio::test(start_paused = true)]
async fn an_edit_cannot_give_two_services_one_name_but_a_file_only_gets_a_warning() {
    let cluster = TestCluster::start(1, SITE).await;
    let second = r#""app" }, { name = "lpd", display_name = "Raw", virtual_ip = "print", listeners = [515], backend = "app" }]"#;
    let edit = apply(SITE.replace("\"app\" }]", second));
    let file = pb::ApplyRequest {
        from_file: true,
        ..edit.clone()
    };
    let reply = send(&cluster, edit).await;
    assert_eq!(reply.problems[0].key, "frontend.display_name");
    let reply = send(&cluster, file).await;
    assert_eq!(reply.version, 2);
    assert!(reply.warnings.concat().contains("more than one service"));
}
