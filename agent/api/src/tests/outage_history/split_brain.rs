//! The reports after a cut-off standby has become a second VIP owner.

use super::*;
use ha_core::control::survivor::{BeaconKind, SegmentRole, VipBeacon};
use ha_core::model::Severity;
use ha_core::state::events::filter::classify;
use std::net::{IpAddr, Ipv4Addr};

const SERVERS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, 1)),
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, 2)),
];

/// Starts a cluster whose last node has just heard the owner's beacon.
async fn start(nodes: u8) -> TestCluster {
    let site = SITE.replace(r#"voter_timeout = "10s""#, r#"on_quorum_loss = "serve""#);
    let cluster = TestCluster::start(nodes, &site).await;
    after(60).await;
    hear_first_node(&cluster, nodes, SegmentRole::Owner);
    cluster
}

fn hear_first_node(cluster: &TestCluster, listener: u8, role: SegmentRole) {
    let owner = cluster.consensus(1);
    let beacon = VipBeacon {
        node: owner.me(),
        kind: BeaconKind::Role(role),
        generation: owner.facts().generation(),
        log: owner.raft_status().last_log,
        is_confirmed: true,
        offers_leadership: false,
        expects_to_claim: false,
        stamp: PausedClock.now(),
    };
    let on_segment = Some(PausedClock.now());
    cluster
        .driver(listener)
        .send(Event::Beacon { beacon, on_segment });
}

async fn cut_off(cluster: &TestCluster, node: u8) {
    cluster.isolate(node);
    cluster.set_own_segment(node, true, &SERVERS);
    after(20).await;
    assert_eq!(cluster.status(node).await.survivor, format!("node-{node}"));
}

async fn reconnect(cluster: &TestCluster, node: u8) {
    cluster.heal();
    after(5).await;
    cluster.set_own_segment(node, false, &SERVERS);
}

/// The old owner and the reason of each move of the VIP.
async fn moves(cluster: &TestCluster, node: u8) -> Vec<(String, String)> {
    let reply = cluster
        .admin(node)
        .failovers(pb::FailoversRequest::default())
        .await;
    let all = reply.unwrap().into_inner().failovers.into_iter();
    all.filter(|f| f.kind == "holder")
        .map(|f| (f.from, f.reason))
        .collect()
}

async fn split_brains(cluster: &TestCluster) -> Vec<String> {
    let mut events = cluster.events(2).await;
    events.retain(|text| text.contains("split brain"));
    events
}

#[tokio::test(start_paused = true)]
async fn a_cut_off_standby_causes_an_event_but_no_outage_or_failover() {
    let cluster = start(3).await;
    cut_off(&cluster, 3).await;
    reconnect(&cluster, 3).await;
    after(40).await;
    expect(&cluster, &[1, 2, 3], &[]).await;
    assert_eq!(moves(&cluster, 3).await, []);
    let events = split_brains(&cluster).await;
    assert!(
        matches!(&events[..], [text] if text.contains("node-1 and node-3")),
        "{events:?}"
    );
    let facts = cluster.consensus(2).facts();
    let event = facts.events.kept().find(|e| e.what.kind() == "split-brain");
    assert_eq!(classify(&event.unwrap().what).1, Severity::Warning);
}

#[tokio::test(start_paused = true)]
async fn its_restart_causes_no_outage_either() {
    let mut cluster = start(3).await;
    cut_off(&cluster, 3).await;
    cluster.kill(3).await;
    reconnect(&cluster, 3).await;
    cluster.start_agent(3).await;
    after(20).await;
    expect(&cluster, &[1, 2, 3], &[]).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_failover_has_only_its_own_downtime() {
    let mut cluster = start(3).await;
    cut_off(&cluster, 3).await;
    reconnect(&cluster, 3).await;
    let killed = after(0).await;
    cluster.kill(1).await;
    let served = served_by_other_than(&cluster, 1).await;
    after(40).await;
    let periods = outages(&cluster, 2).await.services.remove(0).periods;
    assert!(periods[0].start_ms.abs_diff(killed) < 1500, "{periods:?}");
    assert!(
        periods.iter().all(|p| p.end_ms < served + 1500),
        "{periods:?}"
    );
    let moves = moves(&cluster, 3).await;
    assert!(
        matches!(&moves[..], [(from, _)] if from == "node-1"),
        "{moves:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_real_takeover_stays_in_both_reports() {
    let mut cluster = start(3).await;
    let killed = after(0).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let served = served_by_other_than(&cluster, 1).await;
    after(20).await;
    cluster.start_agent(2).await;
    after(15).await;
    expect(&cluster, &[2, 3], &[("quorum-lost", killed, served)]).await;
    assert_eq!(moves(&cluster, 2).await[0].1, "took over without quorum");
    assert!(split_brains(&cluster).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_cannot_refute_the_outage() {
    let cluster = start(2).await;
    cut_off(&cluster, 2).await;
    reconnect(&cluster, 2).await;
    after(5).await;
    assert_eq!(
        outages(&cluster, 1).await.services[0].periods[0].cause,
        "quorum-lost"
    );
    assert_eq!(split_brains(&cluster).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn another_survivor_cannot_refute_the_outage() {
    let cluster = start(3).await;
    cluster.isolate(3);
    // Only the beacon tells a survivor from an owner with quorum. Their spans are the same.
    sleep(Duration::from_millis(20)).await;
    hear_first_node(&cluster, 3, SegmentRole::Survivor);
    cut_off(&cluster, 3).await;
    reconnect(&cluster, 3).await;
    after(40).await;
    let periods = outages(&cluster, 2).await.services.remove(0).periods;
    assert!(
        periods.iter().any(|p| p.cause == "quorum-lost"),
        "{periods:?}"
    );
    assert_eq!(moves(&cluster, 2).await[0].1, "took over without quorum");
}
