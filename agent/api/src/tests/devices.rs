//! The list of devices.

use super::rebalance::uneven;
use super::*;
use crate::journal::ClusterContacts;
use crate::test_cluster::PausedClock;
use ha_connection_history::Journal;
use ha_core::base::time::Timestamp;
use ha_core::model::{ForwardMode, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::journal::{JournalEntry, SessionEnd};
use ha_core::state::events::EventKind;
use ha_node::environment::Clock as _;

/// The times of the recorded sessions count from here, which is after the cluster's creation.
const START: u64 = 1_800_000_030_000;

#[tokio::test(start_paused = true)]
async fn fifty_thousand_devices_are_filtered_and_paged() {
    let cluster = uneven(1, 50_001).await;
    for (network, server, offset, limit, total, listed, first) in [
        ("", "", 0, 0, 50_001, 1000, Some("10.64.0.0")),
        ("", "", 0, u32::MAX, 50_001, 50_000, Some("10.64.0.0")),
        ("", "app/a", 50_000, 0, 50_001, 1, Some("10.64.195.80")),
        ("10.64.190.0/24", "", 9, 0, 256, 247, Some("10.64.190.9")),
        ("", "app/b", 0, 0, 0, 0, None),
    ] {
        let request = pb::DevicesRequest {
            network: network.to_owned(),
            server: server.to_owned(),
            offset,
            limit,
        };
        let reply = cluster
            .admin(1)
            .devices(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!((reply.total, reply.devices.len()), (total, listed));
        assert_eq!(reply.devices.first().map(|d| d.client.as_str()), first);
        assert!(reply.devices.iter().all(|d| d.servers == ["app/a"]));
    }
}

/// Three nodes. Devices 0 and 1 have a sticky session on `app/a`. Device 0 has moved there from
/// `app/b`, device 1 has been quiet since time 100, and device 2 has disappeared after time 200.
async fn migrated() -> TestCluster {
    let cluster = uneven(3, 2).await;
    tokio::time::sleep(Timestamp(START + 300).saturating_since(PausedClock.wall())).await;
    record(
        &cluster,
        2,
        &[(0, "app/b", 100), (1, "app/a", 100), (2, "app/a", 100)],
    );
    record(&cluster, 3, &[(2, "app/b", 200)]);
    record(&cluster, 1, &[(0, "app/a", 300)]);
    cluster
}

/// Writes sessions into a node's history, each with its device, server and end.
fn record(cluster: &TestCluster, node: u8, sessions: &[(u8, &str, u64)]) {
    let entries = sessions.iter().map(|&(device, server, at)| JournalEntry {
        session: device.into(),
        protocol: Protocol::Tcp,
        client: [10, 64, 0, device].into(),
        port: 9100,
        frontend: "raw".into(),
        server: Some(server.into()),
        began: Timestamp(START + at - 1),
        end: Some(SessionEnd {
            at: Timestamp(START + at),
            reason: CloseReason::Finished,
        }),
        bytes_in: 0,
        bytes_out: 0,
    });
    let dir = cluster.data_dir(node).join("journal");
    let mut journal = Journal::open(&dir, Timestamp(1), Default::default(), 0).unwrap();
    let entries = Vec::from_iter(entries);
    journal.write(&entries, PausedClock.wall()).unwrap();
}

fn absent_since(since: u64, server: &str) -> pb::JournalRequest {
    pb::JournalRequest {
        server: server.to_owned(),
        devices: Some(pb::JournalDevices {
            offset: 0,
            absent_since_ms: if since == 0 { 0 } else { START + since },
        }),
        ..Default::default()
    }
}

/// Asks a follower.
async fn ask(cluster: &TestCluster, request: pb::JournalRequest) -> pb::DevicesReply {
    let reply = cluster.admin(3).journal(request).await.unwrap();
    reply.into_inner().devices.unwrap()
}

/// Each device with its last contact and its previous servers.
fn rows(reply: &pb::DevicesReply) -> Vec<String> {
    let row = |d: &pb::Device| {
        let previous = d.previous_servers.join(" ");
        format!(
            "{} {} [{previous}]",
            d.client,
            d.last_contact_ms.saturating_sub(START)
        )
    };
    reply.devices.iter().map(row).collect()
}

#[tokio::test(start_paused = true)]
async fn the_histories_of_all_nodes_show_who_has_not_come_back() {
    let cluster = migrated().await;
    let moved = "10.64.0.0 300 [app/b]";
    let quiet = "10.64.0.1 100 []";
    let gone = "10.64.0.2 200 [app/b]";
    for (since, server, expected) in [
        (0, "", vec![moved, quiet, gone]),
        (201, "", vec![quiet, gone]),
        (200, "", vec![quiet]),
        (0, "app/b", vec![moved, gone]),
        (201, "app/a", vec![quiet]),
    ] {
        let reply = ask(&cluster, absent_since(since, server)).await;
        assert_eq!(rows(&reply), expected, "{since} {server}");
        assert!(!reply.uncertain);
    }
    cluster
        .wait_for_event(1, "connection history queried: all clients")
        .await;

    // The list that every viewer may read has nothing from the history.
    let request = pb::DevicesRequest::default();
    let reply = cluster.admin(3).devices(request).await.unwrap();
    assert_eq!(rows(reply.get_ref()), ["10.64.0.0 0 []", "10.64.0.1 0 []"]);
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_node_makes_the_contacts_unknown_without_a_delay() {
    let cluster = migrated().await;
    cluster.isolate(2);
    let is_noticed = |s: &pb::StatusReply| s.nodes.iter().any(|n| n.state == "unreachable");
    cluster.wait_for_status(1, is_noticed).await;
    let began = Instant::now();
    let reply = ask(&cluster, absent_since(201, "")).await;
    assert!(began.elapsed() < Duration::from_secs(1));
    assert!(reply.uncertain);
    assert_eq!(reply.silent[0].node, "node-2");
    // Device 0 has certainly come back. Only its sticky session still names device 1.
    assert_eq!(rows(&reply), ["10.64.0.1 0 []", "10.64.0.2 0 []"]);
}

#[tokio::test(start_paused = true)]
async fn an_erased_device_is_hidden_before_the_nodes_have_erased_it() {
    let cluster = migrated().await;
    let erase = pb::EraseJournalRequest {
        client: "10.64.0.2".to_owned(),
        ..Default::default()
    };
    cluster.admin(1).erase_journal(erase).await.unwrap();
    let reply = ask(&cluster, absent_since(201, "")).await;
    assert_eq!(rows(&reply), ["10.64.0.1 100 []"]);
}

#[tokio::test(start_paused = true)]
async fn a_history_that_is_off_does_not_claim_that_all_have_come_back() {
    let off = SITE.replace(
        "voter_timeout",
        "history = { retention = \"0s\" }, voter_timeout",
    );
    let cluster = TestCluster::start(1, &off).await;
    let refused = cluster.admin(1).journal(absent_since(5, "")).await;
    assert_eq!(refused.unwrap_err().code(), Code::FailedPrecondition);
}

#[tokio::test(start_paused = true)]
async fn a_time_before_the_history_was_switched_on_is_not_answered() {
    let off = SITE.replace(
        "voter_timeout",
        "history = { retention = \"0s\" }, voter_timeout",
    );
    let cluster = TestCluster::start(1, &off).await;
    tokio::time::sleep(Timestamp(START + 300).saturating_since(PausedClock.wall())).await;
    cluster
        .admin(1)
        .apply(apply(SITE.to_owned()))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    for (since, uncertain) in [(300, true), (10_000, false)] {
        let reply = cluster.admin(1).journal(absent_since(since, "")).await;
        assert_eq!(
            reply.unwrap().into_inner().devices.unwrap().uncertain,
            uncertain
        );
    }
}

#[tokio::test(start_paused = true)]
async fn the_replicated_state_limits_what_the_history_covers() {
    let cluster = TestCluster::start(1, SITE).await;
    let mut facts = ha_core::state::Facts::clone(&cluster.consensus(1).facts());
    let now = Timestamp(START);
    let young = ClusterContacts::new(&facts, now);
    assert_eq!(young.complete_since, facts.history[0].at);
    assert!(!young.omits_direct);
    let old = ClusterContacts::new(&facts, now + facts.config.journal.keep);
    assert_eq!(old.complete_since, now);

    let removed = EventKind::MemberRemoved {
        node: "node-2".to_owned(),
    };
    std::sync::Arc::make_mut(&mut facts.events).add(now, removed, "");
    std::sync::Arc::make_mut(&mut facts.config).frontends[0].forward = ForwardMode::Direct;
    let changed = ClusterContacts::new(&facts, now + Duration::from_secs(1));
    assert_eq!(changed.complete_since, now);
    assert!(changed.omits_direct);
}
