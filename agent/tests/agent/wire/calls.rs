//! Peer calls against an echo server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ha_node::environment::{Call, CallError, CallTarget, MESSAGE_MAX};
use ha_node_host::environment;
use ha_node_transport::channels::{IdlePolicy, PeerChannels, STREAM_REQUEST_MAX, server};
use ha_node_transport::listener::{ApiListener, ClientCredential};
use ha_node_transport::pool::ChannelPool;
use ha_node_transport::threads::Handles;
use ha_os::wall_now;
use ha_proto::consensus::Envelope;
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_proto::consensus::consensus_server::ConsensusServer;
use ha_trust::authority::Authority;
use ha_trust::keyring::Keyring;
use ha_trust::store::TrustStore;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tonic::Code;

use crate::wire::cable::Cable;
use crate::wire::certificates::{CLIENT, Cluster, SERVER, WITHIN, id};
use crate::wire::clock::StoppedClock;
use crate::wire::echo::{Echo, HEARTBEATS};

const CALLS: [Call; 10] = [
    Call::AppendEntries,
    Call::Vote,
    Call::PreVote,
    Call::TransferLeader,
    Call::Lease,
    Call::Release,
    Call::CarryOver,
    Call::Jobs,
    Call::JobList,
    Call::Evidence,
];

impl Cluster {
    /// Starts an echo server and returns channels to it.
    async fn served(&self) -> (PeerChannels, CallTarget) {
        let at = self.serve(loopback()).await;
        (self.channels(), server_at(at))
    }

    pub async fn serve(&self, at: SocketAddr) -> SocketAddr {
        self.serve_by(at, self.trust(SERVER)).await
    }

    async fn serve_by(&self, at: SocketAddr, trust: Arc<TrustStore>) -> SocketAddr {
        let listener = TcpListener::bind(at).await.expect("a port");
        let address = listener.local_addr().expect("its address");
        let incoming = ApiListener {
            listener,
            local: None,
            trust,
            is_node_address: Arc::new(|_| true),
            known: Arc::new(|shows| matches!(shows, ClientCredential::Certificate(_))),
        }
        .open(Arc::new(environment::SystemClock), &Handles::current())
        .expect("a thread");
        tokio::spawn(async move {
            let _others = incoming.others;
            let service = ConsensusServer::new(Echo).max_decoding_message_size(MESSAGE_MAX);
            server()
                .add_service(service)
                .serve_with_incoming(incoming.members)
                .await
                .expect("it serves");
        });
        address
    }
}

pub fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().expect("an address")
}

/// Sends an empty lease message.
async fn ping(peers: &PeerChannels, to: CallTarget) -> Result<Vec<u8>, CallError> {
    peers.call(to, Call::Lease, Vec::new(), WITHIN).await
}

fn server_at(at: SocketAddr) -> CallTarget {
    CallTarget {
        node: id(SERVER),
        at: at.to_string(),
    }
}

#[tokio::test]
async fn each_call_reaches_its_method_and_brings_its_answer() {
    let _clock = StoppedClock::stop();
    let cluster = Cluster::new();
    let (peers, to) = cluster.served().await;
    let answered = async |call, body: &[u8]| {
        let answer = peers.call(to.clone(), call, body.to_vec(), WITHIN).await;
        let answer = answer.expect("answered");
        assert_eq!(answer[1..], *body, "{call:?}");
        answer[0]
    };
    let much = vec![1; STREAM_REQUEST_MAX + 1];
    for (method, call) in CALLS.into_iter().enumerate() {
        assert_eq!(answered(call, &much).await, method as u8, "{call:?}");
    }
    for _ in 0..3 {
        let little = answered(Call::AppendEntries, &much[1..]).await;
        assert_eq!(
            little, HEARTBEATS,
            "small messages use the heartbeat stream"
        );
    }
}

#[tokio::test]
async fn a_snapshot_may_be_larger_than_any_message() {
    let _clock = StoppedClock::stop();
    let cluster = Cluster::new();
    let (peers, to) = cluster.served().await;
    let body = vec![1; 2 * MESSAGE_MAX + 17];
    let within = Duration::from_secs(60);
    let answer = peers.call(to.clone(), Call::InstallSnapshot, body.clone(), within);
    let answer = answer.await.expect("answered");
    let number =
        |at: usize| u64::from_le_bytes(answer[at..at + 8].try_into().expect("eight bytes"));
    assert_eq!(number(8), body.len() as u64, "every byte came");
    assert!(number(0) > 16, "in {} pieces", number(0));
    let refused = peers.call(to, Call::AppendEntries, body, WITHIN).await;
    assert!(
        matches!(refused, Err(CallError::NoAnswer(_))),
        "other messages are limited: {refused:?}"
    );
}

#[tokio::test]
async fn an_unanswered_call_ends_at_its_deadline_and_holds_nothing_up() {
    let cluster = Cluster::new();
    let (peers, to) = cluster.served().await;
    let within = Duration::from_millis(400);
    let began = Instant::now();
    let silent = peers.call(to.clone(), Call::Vote, b"silence".to_vec(), within);
    let silent = silent.await;
    assert!(matches!(silent, Err(CallError::NoAnswer(_))), "{silent:?}");
    assert!(began.elapsed() >= within, "not before the deadline");

    let _clock = StoppedClock::stop();
    let silent = peers.call(to.clone(), Call::Vote, b"silence".to_vec(), 2 * WITHIN);
    let meanwhile = async {
        for _ in 0..20 {
            let answer = ping(&peers, to.clone()).await;
            answer.expect("the connection is shared, its calls are not");
        }
    };
    tokio::select! {
        biased;
        silent = silent => panic!("the silent call ended first: {silent:?}"),
        () = meanwhile => {}
    }
}

#[tokio::test]
async fn a_stopped_peer_is_unreachable_until_it_starts() {
    let reserved = TcpListener::bind(loopback()).await.expect("a port");
    let at = reserved.local_addr().expect("its address");
    drop(reserved);
    let cluster = Cluster::new();
    let peers = cluster.channels();
    // A call that waited for its deadline would end with `NoAnswer`.
    let nobody = ping(&peers, server_at(at)).await;
    assert!(
        matches!(nobody, Err(CallError::Unreachable(_))),
        "{nobody:?}"
    );
    cluster.serve(at).await;
    let began = Instant::now();
    while ping(&peers, server_at(at)).await.is_err() {
        assert!(began.elapsed() < WITHIN, "not found again");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// TCP alone would keep the dead connection for minutes.
#[tokio::test]
async fn a_black_holed_connection_is_given_up_and_a_new_one_made() {
    let cluster = Cluster::new();
    let cable = Cable::to(cluster.serve(loopback()).await).await;
    let (peers, to) = (cluster.channels(), server_at(cable.address));
    let short = Duration::from_millis(100);
    for round in 1..=3 {
        let clock = StoppedClock::stop();
        ping(&peers, to.clone()).await.expect("it works");
        drop(clock);
        assert_eq!(
            cable.made.load(Ordering::Relaxed),
            round,
            "exactly one connection per round"
        );
        cable.cut();
        let cut = Instant::now();
        let lost = peers.call(to.clone(), Call::Lease, Vec::new(), short).await;
        assert!(matches!(lost, Err(CallError::NoAnswer(_))), "{lost:?}");
        while ping(&peers, to.clone()).await.is_err() {
            assert!(
                cut.elapsed() < WITHIN,
                "the dead connection is still used after {:?}",
                cut.elapsed()
            );
        }
        println!(
            "round {round}: works again {:?} after the cut",
            cut.elapsed()
        );
    }
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn three_dead_connections_are_replaced_in_time() {
    ha_test_support::assert_ends_within(
        a_black_holed_connection_is_given_up_and_a_new_one_made,
        Duration::from_secs(10),
    );
}

#[tokio::test]
async fn another_node_at_a_peers_address_gets_no_calls() {
    let cluster = Cluster::new();
    let at = cluster.serve(loopback()).await;
    let to = CallTarget {
        node: id(3),
        at: at.to_string(),
    };
    let lost = ping(&cluster.channels(), to).await;
    assert!(matches!(lost, Err(CallError::Unreachable(_))), "{lost:?}");
}

/// A forged CA with the same names, on either side.
#[tokio::test]
async fn a_forged_ca_is_rejected_in_both_directions() {
    let (cluster, impostor) = (Cluster::new(), Cluster::new());
    let at = cluster.serve(loopback()).await;
    let refused = ping(&impostor.channels(), server_at(at)).await;
    assert!(
        matches!(refused, Err(CallError::Unreachable(_))),
        "{refused:?}"
    );
    let at = impostor.serve(loopback()).await;
    let refused = ping(&cluster.channels(), server_at(at)).await;
    assert!(
        matches!(refused, Err(CallError::Unreachable(_))),
        "{refused:?}"
    );
}

/// No call fails during the steps of a CA rotation.
#[tokio::test]
async fn no_call_fails_during_a_ca_rotation() {
    let _clock = StoppedClock::stop();
    let cluster = Cluster::new();
    let next = Authority::generate(id(9), wall_now()).expect("another authority");
    let (client, served) = (cluster.trust(CLIENT), cluster.trust(SERVER));
    let serving = cluster.serve_by(loopback(), served.clone());
    let to = server_at(serving.await);
    let peers = PeerChannels::new(id(CLIENT), client.clone());
    let old = &cluster.authority;
    let both =
        |node, first: &Authority, second: &Authority| cluster.keyring(node, &[first, second]);
    let steps: [(&TrustStore, Keyring); 6] = [
        (&client, both(CLIENT, old, &next)),
        (&served, both(SERVER, old, &next)),
        (&served, both(SERVER, &next, old)),
        (&client, both(CLIENT, &next, old)),
        (&client, cluster.keyring(CLIENT, &[&next])),
        (&served, cluster.keyring(SERVER, &[&next])),
    ];
    for (store, keyring) in steps {
        for _ in 0..20 {
            ping(&peers, to.clone()).await.expect("no call fails");
        }
        store.replace(keyring).expect("replaced");
    }
    ping(&peers, to.clone()).await.expect("no call fails");
    // A node that missed the whole rotation is no longer trusted.
    let late = ping(&cluster.channels(), to).await;
    assert!(late.is_err(), "{late:?}");
}

/// Forwarded requests share one handshake.
#[tokio::test]
async fn a_channel_is_reused_until_it_fails() {
    let cluster = Cluster::new();
    let cable = Cable::to(cluster.serve(loopback()).await).await;
    let (trust, at) = (cluster.trust(CLIENT), cable.address.to_string());
    let channels = ChannelPool::new(trust, Handle::current(), IdlePolicy::Closed);
    let ask = || async {
        let channel = channels.to(id(SERVER), &at).expect("an address");
        let mut client = ConsensusClient::new(channel);
        let answer = tokio::time::timeout(WITHIN, client.release(Envelope::default())).await;
        answer.expect("in time").map_err(|status| status.code())
    };
    let clock = StoppedClock::stop();
    for _ in 0..20 {
        ask().await.expect("answered");
    }
    drop(clock);
    assert_eq!(cable.made.load(Ordering::Relaxed), 1);
    cable.cut();
    assert_eq!(ask().await.err(), Some(Code::Unavailable));
    channels.forget(id(SERVER), &at);
    let _clock = StoppedClock::stop();
    ask().await.expect("answered by a new one");
    assert_eq!(cable.made.load(Ordering::Relaxed), 2);
}
