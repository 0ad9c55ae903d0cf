//! The `Meet` RPC: it requires a node certificate, tells a removed node so, and updates a member's
//! address.

use std::net::SocketAddr;
use std::sync::Arc;

use ha_core::base::id::NodeId;
use ha_core::control::lineage::{ClusterLineage, PeerInfo};
use ha_core::state::command::Command;
use ha_node_transport::channels::{self, IdlePolicy};
use ha_node_transport::lineage::{ContactResult, PeerAddress, ask, question};
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_trust::tls;
use tonic::Code;

use crate::wire::certificates::{Cluster, WITHIN, id};
use crate::wire::nodes::{Running, cluster, member, owner, until};

fn known(generation: u64) -> ClusterLineage {
    ClusterLineage {
        generation,
        recovered: None,
        recovered_from: None,
    }
}

fn place(node: &Running) -> PeerAddress {
    PeerAddress {
        name: "it".into(),
        listen: node.at,
    }
}

/// The reply of node `to` to a caller with these certificates and this generation.
fn met(
    nodes: &[Running],
    to: usize,
    trust: &Arc<ha_trust::store::TrustStore>,
    cluster: NodeId,
    generation: u64,
) -> ContactResult {
    let question = question(cluster, &known(generation));
    let heard = nodes[0]
        .others
        .block_on(ask(trust, &[place(&nodes[to])], &question, WITHIN));
    heard.into_iter().next().expect("one answer").1
}

#[test]
fn meet_requires_a_node_certificate_and_reports_removal() {
    let issuer = Cluster::new();
    let nodes = cluster(&issuer);
    let leads = owner(&nodes).expect("a VIP owner");
    let config = Arc::new(tls::client_by_fingerprint(None).expect("settings"));
    let at = nodes[leads].at.to_string();
    let refused = nodes[0].others.block_on(async {
        let client_tls = Arc::new(move || config.clone());
        let channel =
            channels::channel(&at, None, client_tls, IdlePolicy::Closed).expect("an address");
        let mut client = ConsensusClient::new(channel);
        let asked = client.meet(question(id(9), &known(7))).await;
        asked.expect_err("an unauthenticated client")
    });
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");
    let other = Cluster::new();
    let foreign = met(&nodes, leads, &other.trust(1), id(9), 7);
    assert!(
        matches!(foreign, ContactResult::Unreachable(_)),
        "{foreign:?}"
    );

    let fourth = issuer.trust(4);
    let here = |removed| {
        let peer = PeerInfo {
            name: format!("node-{}", leads + 1),
            known: known(1),
            removed,
            original: None,
        };
        ContactResult::Agent(id(leads as u128 + 1), peer)
    };
    assert_eq!(met(&nodes, leads, &fourth, id(9), 1), here(false));
    nodes[leads].commit(Command::AddMember(member(4, ([127, 0, 0, 1], 9).into())));
    nodes[leads].commit(Command::RemoveMember(id(4)));
    assert_eq!(met(&nodes, leads, &fourth, id(9), 1), here(true));
    // A removed node cannot fence the cluster with a newer generation.
    assert_eq!(met(&nodes, leads, &fourth, id(9), 7), here(true));
    assert!(owner(&nodes).is_some());
}

#[test]
fn a_new_address_is_dialled_once_the_old_one_is_silent() {
    let issuer = Cluster::new();
    let mut nodes = cluster(&issuer);
    let leads = owner(&nodes).expect("a VIP owner");
    let moves = (leads + 1) % nodes.len();
    let consensus = nodes[leads].node.consensus.clone();
    let (who, trust) = (id(moves as u128 + 1), nodes[moves].trust.clone());
    let (leader, threads) = ([place(&nodes[leads])], nodes[leads].others.handle().clone());
    let reported = |listen: SocketAddr| {
        let question = ha_proto::consensus::MeetRequest {
            listen: listen.to_string(),
            address: listen.ip().to_string(),
            ..question(id(9), &known(1))
        };
        threads.block_on(ask(&trust, &leader, &question, WITHIN));
    };
    let elsewhere = SocketAddr::from(([127, 0, 0, 7], 7400));
    let original = nodes[moves].at;
    reported(elsewhere);
    assert_eq!(
        consensus.raft_status().addresses[&who],
        original.to_string(),
        "a clone is refused"
    );
    drop(nodes.remove(moves));
    reported(elsewhere);
    assert_eq!(
        consensus.raft_status().addresses[&who],
        elsewhere.to_string()
    );
    let logged = || consensus.facts().members[&who].listen;
    until("the log to have it", || logged() == elsewhere);
    // The node is not at that address, so only its own announcement can correct it.
    reported(original);
    until("the log to have it again", || logged() == original);
}
