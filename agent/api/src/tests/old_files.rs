//! A file does not undo edits unless its author has seen them.

use super::*;

const CHANNEL: &str = "\n[[notify]]\nname = 'on-call'\nsyslog = 'udp/10.0.0.5:514'\n";

fn file(text: &str) -> pb::ApplyRequest {
    pb::ApplyRequest {
        from_file: true,
        ..apply(text.to_owned())
    }
}

async fn send(cluster: &TestCluster, request: pb::ApplyRequest) {
    let reply = cluster.admin(1).apply(request).await.unwrap().into_inner();
    assert_eq!(reply.problems, []);
}

async fn undone(cluster: &TestCluster, text: &str) -> Vec<String> {
    let preview = pb::ApplyRequest {
        dry_run: true,
        ..file(text)
    };
    let reply = cluster.admin(1).apply(preview).await.unwrap().into_inner();
    assert_eq!(reply.problems, []);
    reply.undone
}

async fn active(cluster: &TestCluster) -> pb::ConfigVersion {
    let version = cluster.consensus(1).facts().config_version;
    let request = pb::ConfigHistoryRequest { version };
    let reply = cluster.admin(1).config_history(request).await;
    reply.unwrap().into_inner().versions.remove(0)
}

#[tokio::test(start_paused = true)]
async fn an_old_file_is_refused_until_it_is_forced() {
    let cluster = TestCluster::start(1, SITE).await;
    // More edits than the history retains.
    for fall in 4..20 {
        let text = SITE.replace("fall = 3", &format!("fall = {fall}"));
        send(&cluster, apply(text + CHANNEL)).await;
    }
    let old = SITE.replace("rise = 2", "rise = 5");
    let refused = cluster.admin(1).apply(file(&old)).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition);
    for words in ["addition of notify on-call", "backend app check", "--force"] {
        assert!(refused.message().contains(words), "{refused}");
    }
    let forced = pb::ApplyRequest {
        force: true,
        ..file(&old)
    };
    send(&cluster, forced).await;
    // A file may undo a file.
    send(&cluster, file(SITE)).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_value_from_before_an_edit_undoes_it() {
    let cluster = TestCluster::start(1, SITE).await;
    let without_b = SITE.replace(", { name = \"b\", address = \"10.0.1.2\" }", "");
    let edited = without_b.replace("[9100]", "[9100, 515]");
    send(&cluster, apply(edited.replace("fall = 3", "fall = 5"))).await;
    send(&cluster, apply(edited.replace("fall = 3", "fall = 6"))).await;
    let current = edited.replace("fall = 3", "fall = 6");
    let check = "the change of backend app check";
    for (text, expected) in [
        (current.replace("\"1s\"", "\"1000ms\""), None),
        (current.replace("515]", "515, 631]"), None),
        (current.replace("fall = 6", "fall = 7"), None),
        (current.replace("fall = 6", "fall = 5"), Some(check)),
        (edited.clone(), Some(check)),
        (
            current.replace("515]", "631]"),
            Some("the change of frontend raw listeners"),
        ),
        (
            SITE.replace("[9100]", "[9100, 515]")
                .replace("fall = 3", "fall = 6"),
            Some("the removal of backend app server b"),
        ),
    ] {
        assert_eq!(
            undone(&cluster, &text).await,
            Vec::from_iter(expected),
            "{text}"
        );
    }
    // The file has adopted the edits, so the next one may drop them.
    send(&cluster, file(&current)).await;
    assert!(undone(&cluster, SITE).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_export_may_undo_the_edits_that_it_contained() {
    let cluster = TestCluster::start(1, SITE).await;
    assert_eq!(active(&cluster).await.export_mark, "");
    send(&cluster, apply(format!("{SITE}{CHANNEL}"))).await;
    let without_channel = format!("{}\n{SITE}", active(&cluster).await.export_mark);
    assert!(undone(&cluster, &without_channel).await.is_empty());

    let later = SITE.replace("fall = 3", "fall = 4");
    send(&cluster, apply(later + CHANNEL)).await;
    let found = undone(&cluster, &without_channel).await;
    assert_eq!(found, ["the change of backend app check"]);

    let fresh = format!("{}\n{SITE}", active(&cluster).await.export_mark);
    send(&cluster, file(&fresh)).await;
    assert!(!active(&cluster).await.text.contains("Exported"));
}
