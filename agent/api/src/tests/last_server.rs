//! What a local administrator can do on a node without quorum.

use super::*;
use ha_core::base::time::Timestamp;
use ha_core::state::command::{AdminChange, AdminTarget, Command, HealthOverride};
use pb::adjust_request::What;
use tonic::Status;

const SETTLED: Duration = Duration::from_secs(15);

async fn start(nodes: u8) -> TestCluster {
    let site = SITE.replace(r#"voter_timeout = "10s""#, r#"on_quorum_loss = "serve""#);
    let cluster = TestCluster::start(nodes, &site).await;
    sleep(Duration::from_secs(2)).await;
    cluster
}

async fn lose(cluster: &mut TestCluster, lost: &[u8], survivor: u8) {
    sleep(Duration::from_secs(1)).await;
    for node in lost {
        cluster.kill(*node).await;
    }
    cluster
        .wait_for_status(survivor, |s| s.is_from_survivor())
        .await;
}

fn state(target: &str, state: &str) -> pb::SetStateRequest {
    pb::SetStateRequest {
        target: target.to_owned(),
        state: state.to_owned(),
        force: true,
        ..Default::default()
    }
}

fn force(target: &str, up: bool, ends_after_ms: u64) -> pb::AdjustRequest {
    pb::AdjustRequest {
        target: target.to_owned(),
        what: Some(What::Override(pb::Override {
            up,
            ends_after_ms,
            reason: "test".to_owned(),
        })),
        force: true,
        ..Default::default()
    }
}

pub(super) async fn recover(cluster: &TestCluster, on: u8, lost: &[u8]) -> Result<u64, Status> {
    let request = pb::RecoverRequest {
        switched_off: lost.iter().map(|n| format!("node-{n}")).collect(),
        ..Default::default()
    };
    let reply = cluster.admin(on).recover(request).await?;
    Ok(reply.into_inner().generation)
}

async fn count_events(cluster: &TestCluster, node: u8, text: &str) -> usize {
    let events = cluster.events(node).await;
    events.iter().filter(|event| event.contains(text)).count()
}

#[tokio::test(start_paused = true)]
async fn a_survivor_returns_servers_in_memory_and_stores_that_with_quorum() {
    let mut cluster = start(2).await;
    cluster
        .admin(1)
        .set_state(state("app/a", "maint"))
        .await
        .unwrap();
    cluster.set_failing([10, 0, 1, 2].into(), true);
    lose(&mut cluster, &[1], 2).await;
    let (mut admin, events) = (
        cluster.admin(2),
        cluster.consensus(2).facts().events.last_seq(),
    );

    let local = |access| ClientCredential::Local("root".to_owned(), access);
    let mut operator = cluster.client(2, local(Access::Operator), None);
    let mut browser = cluster.client(2, local(Access::Admin), Some([10, 9, 0, 1].into()));
    for refused in [
        operator.set_state(state("app/a", "ready")).await.err(),
        browser.set_state(state("app/a", "ready")).await.err(),
        browser.backup(pb::BackupRequest::default()).await.err(),
        browser.journal(pb::JournalRequest::default()).await.err(),
        browser.recover(pb::RecoverRequest::default()).await.err(),
        admin.set_state(state("app/b", "drain")).await.err(),
        admin.adjust(force("app/b", false, 0)).await.err(),
    ] {
        let refused = refused.unwrap();
        assert!(
            refused.message().contains("a local administrator"),
            "{refused}"
        );
    }

    assert!(
        admin
            .set_state(state("app/a", "ready"))
            .await
            .unwrap()
            .get_ref()
            .in_memory
    );
    assert!(
        admin
            .adjust(force("app/b", true, 0))
            .await
            .unwrap()
            .get_ref()
            .in_memory
    );
    admin.backup(pb::BackupRequest::default()).await.unwrap();
    let are_up = |s: &pb::StatusReply| s.servers.iter().all(|s| s.status.starts_with("UP"));
    cluster.wait_for_status(2, are_up).await;
    assert_eq!(cluster.consensus(2).facts().events.last_seq(), events);

    cluster.start_agent(1).await;
    for _ in 0..1500 {
        assert!(cluster.consensus(2).facts().server_admin.is_empty());
        sleep(SETTLED / 1500).await;
    }
    assert!(are_up(&cluster.status(1).await));
    assert!(cluster.consensus(1).facts() == cluster.consensus(2).facts());
    assert_eq!(count_events(&cluster, 1, "backup created").await, 1);
}

#[tokio::test(start_paused = true)]
async fn the_leader_drops_a_local_change_whose_target_has_changed() {
    let cluster = start(3).await;
    let mut admin = cluster.admin(1);
    for target in ["app/a", "app/b"] {
        admin.set_state(state(target, "maint")).await.unwrap();
    }
    sleep(Duration::from_secs(1)).await;
    cluster.isolate(3);
    sleep(Duration::from_secs(2)).await;
    let servers = Vec::from_iter(cluster.consensus(3).facts().server_ids.values().copied());
    let (a, b) = (servers[0], servers[1]);
    let up = HealthOverride {
        up: true,
        until: None,
        reason: String::new(),
    };
    for command in [
        Command::SetAdmin {
            target: AdminTarget::Servers(servers.clone()),
            order: AdminChange::default(),
            force: false,
            expect: None,
        },
        Command::Override {
            servers,
            order: Some(up),
            force: false,
        },
    ] {
        cluster
            .consensus(3)
            .change_locally(&command.stamp(Timestamp(1), "root"))
            .await
            .unwrap()
            .unwrap();
    }
    admin.set_state(state("app/a", "maint")).await.unwrap();
    admin.adjust(force("app/b", false, 0)).await.unwrap();

    cluster.heal();
    sleep(SETTLED).await;
    let facts = cluster.consensus(1).facts();
    assert!(facts.in_maintenance(a) && !facts.in_maintenance(b));
    let forced = [a, b].map(|id| facts.adjusted[&id].forced.as_ref().unwrap().up);
    assert_eq!(forced, [true, false]);
    assert!(facts == cluster.consensus(3).facts());
    assert_eq!(count_events(&cluster, 1, "was dropped").await, 2);
}

#[tokio::test(start_paused = true)]
async fn a_window_and_a_local_override_end_by_the_survivors_clock() {
    let mut cluster = start(2).await;
    let window = pb::PlanRequest {
        target: "app/a".to_owned(),
        from_ms: cluster.consensus(1).read().clock.0,
        lasts_ms: 60_000,
        ..Default::default()
    };
    cluster.admin(1).plan(window).await.unwrap();
    lose(&mut cluster, &[1], 2).await;
    cluster.set_failing([10, 0, 1, 2].into(), true);
    cluster
        .admin(2)
        .adjust(force("app/b", true, 30_000))
        .await
        .unwrap();
    sleep(SETTLED).await;
    let servers = cluster.status(2).await.servers;
    assert!(servers[0].state().is_in_maintenance() && servers[1].status.starts_with("UP"));
    let have_ended = |s: &pb::StatusReply| {
        s.planned.is_empty() && s.servers[0].status == "UP" && s.servers[1].status == "DOWN"
    };
    cluster.wait_for_status(2, have_ended).await;

    cluster.start_agent(1).await;
    sleep(SETTLED).await;
    assert!(have_ended(&cluster.status(1).await));
    assert!(cluster.consensus(1).facts() == cluster.consensus(2).facts());
}

#[tokio::test(start_paused = true)]
async fn a_learner_a_follower_and_a_leader_recover_without_releasing_the_vip() {
    for (survivor, lost) in [(2, &[1u8][..]), (3, &[1, 2]), (1, &[2, 3])] {
        let mut cluster = start(1 + lost.len() as u8).await;
        cluster
            .admin(1)
            .set_state(state("app/a", "maint"))
            .await
            .unwrap();
        lose(&mut cluster, lost, survivor).await;
        let mut admin = cluster.admin(survivor);
        admin.set_state(state("app/a", "ready")).await.unwrap();
        let watching = async {
            for _ in 0..2000 {
                assert_eq!(cluster.owners(), [survivor]);
                sleep(Duration::from_millis(1)).await;
            }
        };
        let (generation, ()) = tokio::join!(recover(&cluster, survivor, lost), watching);
        assert_eq!(generation.unwrap(), 2);
        assert!(
            !admin
                .set_state(state("app/b", "ready"))
                .await
                .unwrap()
                .get_ref()
                .in_memory
        );

        let token = cluster.token(survivor, Role::Server).await;
        cluster.join(4, Role::Server, &token).await.unwrap();
        sleep(SETTLED).await;
        let facts = cluster.consensus(4).facts();
        assert!(facts == cluster.consensus(survivor).facts() && facts.server_admin.is_empty());
        assert_eq!(
            (facts.members.len(), facts.trust.removed.len()),
            (2, lost.len())
        );
        assert_eq!(cluster.owners(), [survivor]);
        drop(cluster);
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_needs_every_other_member_named_and_silent() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let refusal = async |cluster: &TestCluster, named: &[u8], wanted: &str| {
        let refused = recover(cluster, 3, named).await.unwrap_err();
        assert!(refused.message().contains(wanted), "{refused}");
    };
    refusal(&cluster, &[1, 2], "is not lost").await;
    cluster.kill(2).await;
    cluster.block_inbound(1);
    refusal(&cluster, &[1, 2], "another machine answers").await;
    cluster.kill(1).await;
    sleep(Duration::from_millis(300)).await;
    refusal(&cluster, &[1, 2], "had quorum a moment ago").await;
    cluster.wait_for_status(3, has_no_quorum).await;
    refusal(&cluster, &[], "--switched-off node-1 --switched-off node-2").await;
    refusal(&cluster, &[1], "node-2 was not named").await;
    refusal(&cluster, &[1, 2, 3], "node-3 is not one of the other").await;

    assert_eq!(recover(&cluster, 3, &[1, 2]).await.unwrap(), 2);
    cluster.wait_for_status(3, |s| s.holder == "node-3").await;
    refusal(&cluster, &[1, 2], "already the only voter").await;
    let problems = cluster.status(3).await.problems;
    let rejoin = problems
        .iter()
        .find(|p| p.kind == pb::Problem::REJOIN)
        .unwrap();
    assert_eq!(
        rejoin.what,
        "The cluster was recovered without node-1 and node-2."
    );
    assert_eq!(rejoin.symptoms[0].kind, "advisory");
    assert_ne!(rejoin.since_ms, 0);
}

#[tokio::test(start_paused = true)]
async fn a_kill_after_any_write_of_a_recovery_leaves_the_old_cluster_or_the_new() {
    for writes in 0..5 {
        let mut cluster = start(2).await;
        cluster
            .admin(1)
            .set_state(state("app/a", "maint"))
            .await
            .unwrap();
        lose(&mut cluster, &[1], 2).await;
        cluster.limit_writes(2, Some(writes));
        recover(&cluster, 2, &[1]).await.ok();
        assert_eq!(cluster.owners(), [2], "after {writes} writes");
        cluster.kill(2).await;
        cluster.limit_writes(2, None);
        cluster.start_agent(2).await;
        sleep(SETTLED).await;
        assert_eq!(cluster.owners(), [2], "after {writes} writes");

        // The second write is the snapshot.
        let (facts, is_old) = (cluster.consensus(2).facts(), writes < 2);
        let wanted = if is_old { (1, 2) } else { (2, 1) };
        assert_eq!((facts.generation(), facts.members.len()), wanted);
        assert_eq!(facts.server_admin.len(), 1);
        if is_old {
            cluster.start_agent(1).await;
            sleep(SETTLED).await;
        }
        cluster
            .admin(2)
            .set_state(state("app/b", "drain"))
            .await
            .unwrap();
        drop(cluster);
        sleep(Duration::from_secs(1)).await;
    }
}
