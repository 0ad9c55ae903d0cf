//! Implausible messages from a member are rejected, and the VIP does not move.

use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::control::lease::Lease;
use ha_format::entry::{Entry, Payload};
use ha_format::peer::{Append, Transfer, VoteRequest};
use ha_format::vote::{LogId, Vote};
use ha_format::{Record, encode_message};
use ha_node::environment::{Call, CallTarget};
use ha_node_transport::channels::PeerChannels;
use ha_os::boot_now;

use crate::wire::certificates::{Cluster, WITHIN, id};
use crate::wire::nodes::{Asked, Running, await_renewals, cluster, owner};

/// How often each message is sent to each node.
const ROUNDS: usize = 20;

fn encoded<T: Record>(message: &T) -> Vec<u8> {
    encode_message(CURRENT.max, CURRENT, message).expect("the message encodes")
}

/// Messages from `me` with maximal numbers, forged senders and gaps in the Raft log.
fn words(me: u128, leader: u128, term: u64) -> Vec<(Call, Vec<u8>)> {
    let last = Lease {
        term: u64::MAX,
        sent: Instant(u64::MAX),
    };
    let vote = |term, node| Vote {
        term,
        node: id(node),
        committed: true,
    };
    let append = |vote, index| Append {
        vote,
        previous: Some(LogId { term: 1, index: 1 }),
        committed: Some(LogId { term: 1, index }),
        entries: vec![Entry {
            version: CURRENT.max,
            id: LogId { term: 1, index },
            payload: Payload::Blank,
        }],
    };
    let asks = |vote, index| VoteRequest {
        vote,
        last: Some(LogId { term, index }),
        transfer: true,
    };
    let far = vote(u64::MAX, me);
    vec![
        (Call::Release, encoded(&last)),
        (Call::Release, encoded(&Lease { term, ..last })),
        (Call::Lease, encoded(&last)),
        (
            Call::Lease,
            encoded(&Lease {
                term: term + 1,
                ..last
            }),
        ),
        (Call::AppendEntries, encoded(&append(far, 2))),
        (Call::AppendEntries, encoded(&append(vote(term, leader), 2))),
        (
            Call::AppendEntries,
            encoded(&append(vote(term, me), u64::MAX)),
        ),
        (Call::Vote, encoded(&asks(far, 2))),
        (Call::PreVote, encoded(&asks(vote(term + 1, me), u64::MAX))),
        (
            Call::TransferLeader,
            encoded(&Transfer {
                from: vote(term, leader),
                to: id(me),
                last: None,
            }),
        ),
    ]
}

#[test]
fn impossible_peer_messages_neither_stop_nor_move_the_service() {
    let nodes = cluster(&Cluster::new());
    let holds = owner(&nodes).expect("a VIP owner");
    let evil = (holds + 1) % nodes.len();
    let (me, leader) = (evil as u128 + 1, holds as u128 + 1);
    let term = nodes[holds].node.consensus.raft_status().term;
    let from = boot_now();
    let threads = ha_node_transport::threads::control().expect("threads");
    threads.block_on(async {
        let peers = PeerChannels::new(id(me), nodes[evil].trust.clone());
        for _ in 0..ROUNDS {
            for (n, node) in nodes.iter().enumerate() {
                for (call, body) in words(me, leader, term) {
                    let to = CallTarget {
                        node: id(n as u128 + 1),
                        at: node.at.to_string(),
                    };
                    peers.call(to, call, body, WITHIN).await.ok();
                }
            }
        }
    });
    // Any damage would show within one lease.
    await_renewals(&nodes, 20);
    for Running { node, .. } in &nodes {
        assert_eq!(
            node.consensus.raft_status().term,
            term,
            "the term is unchanged"
        );
    }
    for (n, node) in nodes.iter().enumerate() {
        for (_, asked) in node.addresses.since(from) {
            let is_renewal = n == holds && asked != Asked::Release;
            assert!(is_renewal, "node {}: {asked:?}", n + 1);
        }
    }
}
