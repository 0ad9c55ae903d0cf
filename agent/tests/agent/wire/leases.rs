//! The shared lease stream: replies match their requests, unanswered requests expire, and a removed
//! member is refused on an open stream.

use std::net::SocketAddr;
use std::time::Duration;

use ha_core::base::version::CURRENT;
use ha_core::control::lease::Lease;
use ha_core::state::command::Command;
use ha_format::encode_message;
use ha_node::environment::{Call, CallError, CallTarget};
use ha_node_transport::channels::{IdlePolicy, STREAM_REQUEST_MAX, channel, client_tls};
use ha_os::boot_now;
use ha_proto::consensus::Numbered;
use ha_proto::consensus::consensus_client::ConsensusClient;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::wire::calls::loopback;
use crate::wire::certificates::{Cluster, SERVER, WITHIN, id};
use crate::wire::nodes::{Running, cluster, member, owner, stamped};

/// More than the limit of outstanding requests per peer.
const MANY: usize = 300;

#[tokio::test]
async fn unanswered_requests_do_not_block_or_mix_up_replies() {
    let (cluster, short) = (Cluster::new(), Duration::from_millis(300));
    let to = CallTarget {
        node: id(SERVER),
        at: cluster.serve(loopback()).await.to_string(),
    };
    let peers = cluster.channels();
    let ask = |body: Vec<u8>, within| peers.call(to.clone(), Call::Lease, body, within);
    for round in 0..3 {
        let silent = (0..MANY).map(|_| ask(b"silence".to_vec(), short));
        let silent = futures_util::future::join_all(silent);
        let exchange = async {
            let mut answered = 0;
            for n in 0..20_u8 {
                // The stream may have been reset because of the unanswered requests.
                if let Ok(answer) = ask(vec![round, n], WITHIN).await {
                    assert_eq!(answer, [4, round, n], "the reply to another request");
                    answered += 1;
                }
            }
            answered
        };
        let (silent, answered) = tokio::join!(silent, exchange);
        assert!(silent.iter().all(Result::is_err));
        assert!(answered > 0, "round {round}");
        assert_eq!(ask(vec![round], WITHIN).await, Ok(vec![4, round]));
    }
    let one = ask(b"silence".to_vec(), short).await;
    assert!(matches!(one, Err(CallError::NoAnswer(_))), "{one:?}");
}

/// A member's lease stream to a node.
struct Asks {
    questions: mpsc::Sender<Numbered>,
    answers: Streaming<Numbered>,
    number: u64,
}

impl Asks {
    async fn of(issuer: &Cluster, member: u128, node: &Running, to: u128) -> Asks {
        let at = node.at.to_string();
        let tls = client_tls(&issuer.trust(member));
        let way = channel(&at, Some(id(to)), tls, IdlePolicy::Closed).expect("an address");
        let (questions, asked) = mpsc::channel(1);
        let mut client = ConsensusClient::new(way);
        let answers = client.lease(ReceiverStream::new(asked)).await;
        Asks {
            questions,
            answers: answers.expect("a member is accepted").into_inner(),
            number: 7,
        }
    }

    async fn ask(&mut self, body: Vec<u8>) -> Result<(), Status> {
        self.number += 1;
        let number = self.number;
        let question = Numbered { number, body };
        self.questions.send(question).await.expect("it is open");
        let answer = timeout(WITHIN, self.answers.message()).await;
        let answer = answer.expect("in time")?.expect("it is open");
        assert_eq!(answer.number, number);
        Ok(())
    }
}

/// A liveness probe, which is never granted a lease.
fn probe() -> Vec<u8> {
    let lease = Lease {
        term: 0,
        sent: boot_now(),
    };
    encode_message(CURRENT.max, CURRENT, &lease).expect("a message")
}

#[test]
fn an_open_stream_refuses_removed_members_and_oversized_messages() {
    let issuer = Cluster::new();
    let nodes = cluster(&issuer);
    let leads = owner(&nodes).expect("a VIP owner");
    let consensus = nodes[leads].node.consensus.clone();
    nodes[0].others.block_on(async {
        let to = leads as u128 + 1;
        let mut fourth = Asks::of(&issuer, 4, &nodes[leads], to).await;
        for _ in 0..3 {
            fourth.ask(probe()).await.expect("answered");
        }
        let member = member(4, SocketAddr::from(([127, 0, 0, 1], 9)));
        for command in [Command::AddMember(member), Command::RemoveMember(id(4))] {
            fourth.ask(probe()).await.expect("it is not removed yet");
            let done = consensus.propose(stamped(command)).await;
            done.expect("committed").expect("accepted");
        }
        let removed = fourth.ask(probe()).await.expect_err("it is removed");
        assert_eq!(removed.code(), Code::PermissionDenied, "{removed}");

        let mut fifth = Asks::of(&issuer, 5, &nodes[leads], to).await;
        fifth.ask(probe()).await.expect("answered");
        let much = fifth.ask(vec![0; STREAM_REQUEST_MAX + 1]).await;
        let much = much.expect_err("the message is too large");
        assert_eq!(much.code(), Code::ResourceExhausted, "{much}");
    });
    assert_eq!(owner(&nodes), Some(leads), "the VIP has not moved");
}
