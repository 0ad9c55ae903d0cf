//! Rebalancing through the API.

use super::*;
use crate::test_cluster::PausedClock;
use ha_core::state::command::Command;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_node::environment::Clock;
use ha_proto::{RebalanceState, Service, Verdict};

fn site() -> String {
    format!(
        "{}persistence = {{ expire = \"30m\" }}",
        SITE.replace("voter_timeout = \"10s\"", "timing = \"wan\"")
    )
}

/// A cluster whose devices are all on the first server.
pub(super) async fn uneven(nodes: u8, devices: u32) -> TestCluster {
    uneven_with(&site(), nodes, devices).await
}

async fn uneven_with(text: &str, nodes: u8, devices: u32) -> TestCluster {
    let cluster = TestCluster::start(nodes, text).await;
    let (consensus, now) = (cluster.consensus(1), PausedClock.wall());
    let entry = StickEntry {
        server: consensus.facts().server_id("app", "a").unwrap(),
        host: [10, 0, 1, 1].into(),
        bound_at: now,
        used_at: now,
        expire: Duration::from_secs(1800),
    };
    let bind = |n: u32| {
        (
            StickKey {
                table: "app".into(),
                client: (0x0a40_0000 + n).to_be_bytes().into(),
            },
            entry,
        )
    };
    for batch in Vec::from_iter((0..devices).map(bind)).chunks(1000) {
        consensus
            .propose(Command::Bind(batch.to_vec()).stamp(now, ""))
            .await
            .unwrap()
            .unwrap();
    }
    cluster
}

fn devices(status: &pb::StatusReply) -> Vec<u64> {
    status
        .servers
        .iter()
        .flat_map(|s| s.sticky_clients)
        .collect()
}

fn with_idle(seconds: u64) -> pb::RebalanceRequest {
    pb::RebalanceRequest {
        idle_ms: Some(seconds * 1000),
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebalancing_survives_a_failover_and_restarts_the_idle_time() {
    let mut cluster = uneven(3, 30).await;
    let status = cluster
        .wait_for_status(2, |s| Verdict::of(s).service == Service::Well)
        .await;
    assert_eq!(
        (&*status.conditions[0].kind, devices(&status)),
        ("uneven", vec![30, 0])
    );
    cluster.admin(2).rebalance(with_idle(30)).await.unwrap();
    sleep(Duration::from_secs(20)).await;
    cluster.kill(1).await;
    sleep(Duration::from_secs(29)).await;
    let status = cluster.status(2).await;
    assert_eq!(devices(&status), [30, 0]);
    assert_eq!(
        status.spreads[0]
            .rebalancing
            .as_ref()
            .unwrap()
            .remaining
            .len(),
        15
    );
    let status = cluster
        .wait_for_status(2, |s| s.spreads[0].is(RebalanceState::Complete))
        .await;
    assert_eq!(devices(&status), [15, 15]);
    assert!(status.conditions.iter().all(|c| c.kind != "uneven"));
}

#[tokio::test(start_paused = true)]
async fn nobody_moves_after_a_dry_run_a_cancellation_or_a_failure() {
    let cluster = uneven(1, 30).await;
    let mut admin = cluster.admin(1);
    let plan = admin
        .rebalance(pb::RebalanceRequest {
            dry_run: true,
            ..with_idle(1)
        })
        .await
        .unwrap();
    assert_eq!(
        (
            plan.get_ref().spreads[0].moves,
            &plan.get_ref().spreads[0].rebalancing
        ),
        (15, &None)
    );
    admin.rebalance(with_idle(10)).await.unwrap();
    let cancelled = admin
        .rebalance(pb::RebalanceRequest {
            cancel: true,
            ..Default::default()
        })
        .await
        .unwrap();
    assert!(cancelled.get_ref().spreads[0].is(RebalanceState::Cancelled));
    sleep(Duration::from_secs(20)).await;
    admin.rebalance(with_idle(10)).await.unwrap();
    cluster.set_failing([10, 0, 1, 2].into(), true);
    cluster
        .wait_for_event(1, "stopped, because server app/b failed")
        .await;
    cluster.set_failing([10, 0, 1, 2].into(), false);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(devices(&cluster.status(1).await), [30, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_names_its_cause() {
    let cluster = TestCluster::start(1, &site()).await;
    let unknown = pb::RebalanceRequest {
        backend: "nope".into(),
        ..Default::default()
    };
    for (request, cause) in [
        (with_idle(0), "at least 1s"),
        (unknown, "unknown backend nope"),
    ] {
        let refusal = cluster.admin(1).rebalance(request).await.unwrap_err();
        assert!(refusal.message().contains(cause), "{refusal}");
    }
}

#[tokio::test(start_paused = true)]
async fn fifty_thousand_sticky_sessions_need_few_log_entries_and_two_events() {
    let cluster = uneven(1, 50_000).await;
    let index = || cluster.consensus(1).read().applied_index;
    let (first, events) = (index(), cluster.events(1).await.len());
    cluster.admin(1).rebalance(with_idle(1)).await.unwrap();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(devices(&cluster.status(1).await), [25_000, 25_000]);
    assert!(index() - first <= 30, "{} entries", index() - first);
    assert_eq!(cluster.events(1).await.len() - events, 2);
}

#[tokio::test(start_paused = true)]
async fn no_notice_sends_devices_to_an_unreachable_node() {
    let mut cluster = uneven(3, 30).await;
    let on_node = site().replace("address = \"10.0.1.2\"", "node = \"node-2\"");
    cluster.admin(1).apply(apply(on_node)).await.unwrap();
    let has = |s: &pb::StatusReply, kind| s.conditions.iter().any(|c| c.kind == kind);
    cluster.wait_for_status(1, |s| has(s, "uneven")).await;
    cluster.kill(2).await;
    let status = cluster.wait_for_status(1, |s| has(s, "node-down")).await;
    assert!(
        status.servers[1].is_up() && !has(&status, "uneven"),
        "{status:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_key_starts_one_rebalancing_for_each_return() {
    for is_automatic in [false, true] {
        let text = site().replace(
            "timing =",
            &format!("auto_rebalance = {is_automatic}, timing ="),
        );
        let cluster = uneven_with(&text, 1, 4).await;
        let is_running = || cluster.consensus(1).facts().running_rebalancings().count() == 1;
        for _ in 0..2 {
            cluster.set_failing([10, 0, 1, 2].into(), true);
            sleep(Duration::from_secs(15)).await;
            assert!(!is_running());
            cluster.set_failing([10, 0, 1, 2].into(), false);
            sleep(Duration::from_secs(15)).await;
            assert_eq!(is_running(), is_automatic);
            let cancel = pb::RebalanceRequest {
                cancel: true,
                ..Default::default()
            };
            cluster.admin(1).rebalance(cancel).await.unwrap();
            sleep(Duration::from_secs(15)).await;
            assert!(!is_running());
        }
    }
}
