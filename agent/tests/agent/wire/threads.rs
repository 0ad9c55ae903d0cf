//! The lease does not depend on any thread that callers can occupy.

use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use ha_core::base::time::Instant;
use ha_core::control::controller::ControllerSettings;
use ha_core::model::{Role, Timing};
use ha_node::environment::{Call, CallTarget};
use ha_node_transport::channels::{IdlePolicy, PeerChannels};
use ha_node_transport::pool::ChannelPool;
use ha_node_transport::threads::control;
use ha_os::boot_now;
use ha_proto::control::StatusRequest;
use ha_proto::control::control_client::ControlClient;
use ha_trust::store::TrustStore;
use tokio::runtime::Handle;
use tonic::Code;

use crate::wire::certificates::{Cluster, id};
use crate::wire::diffs::with_access;
use crate::wire::nodes::{
    Asked, Running, SOON, await_renewals, cluster, lan_cluster, owner, until,
};

/// They span several leases.
const RENEWALS: usize = 40;
/// More than the limit of concurrent forwarded requests.
const QUESTIONS: usize = 300;

/// Threads that are blocked until `end` is called.
#[derive(Clone, Default)]
struct Occupied(Arc<(Mutex<Occupation>, Condvar)>);

#[derive(Default)]
struct Occupation {
    threads: usize,
    over: bool,
}

impl Occupied {
    /// Blocks every worker of these runtimes, and returns once all are blocked.
    fn all(runtimes: &[&Handle]) -> Occupied {
        let occupied = Occupied::default();
        let mut wanted = 0;
        for runtime in runtimes {
            for _ in 0..runtime.metrics().num_workers() {
                wanted += 1;
                let occupied = occupied.clone();
                runtime.spawn(async move {
                    let (lock, over) = &*occupied.0;
                    let mut now = lock.lock().expect("no panic");
                    now.threads += 1;
                    let _over = over.wait_while(now, |o| !o.over).expect("no panic");
                });
            }
        }
        until("all threads to be occupied", || {
            occupied.0.0.lock().expect("no panic").threads == wanted
        });
        println!("{wanted} threads are occupied");
        occupied
    }

    fn end(&self) {
        self.0.0.lock().expect("no panic").over = true;
        self.0.1.notify_all();
    }
}

/// Unblocks the threads on drop, also after a panic.
struct Ends(Occupied);

impl Drop for Ends {
    fn drop(&mut self) {
        self.0.end();
    }
}

#[test]
fn the_lease_is_renewed_while_all_other_threads_are_blocked() {
    renew_beside_blocked_threads(&cluster(&Cluster::new()));
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn beside_blocked_threads_the_lease_is_renewed_in_time() {
    let nodes = lan_cluster(&Cluster::new());
    let holds = owner(&nodes).expect("a VIP owner");
    let from = boot_now();
    renew_beside_blocked_threads(&nodes);
    let to = boot_now();
    for (n, node) in nodes.iter().enumerate().filter(|(n, _)| *n != holds) {
        assert_eq!(node.addresses.since(from), [], "node {}", n + 1);
    }
    kept_throughout(&nodes[holds].addresses.since(from), from, to);
}

/// The threads stay blocked until the last renewal, so a lease that needed one would never get there.
fn renew_beside_blocked_threads(nodes: &[Running]) {
    let holds = owner(nodes).expect("a VIP owner");
    let at = CallTarget {
        node: id(holds as u128 + 1),
        at: nodes[holds].at.to_string(),
    };
    let as_member = nodes[(holds + 1) % nodes.len()].trust.clone();
    let others: Vec<&Handle> = nodes.iter().map(|n| n.others.handle()).collect();

    let _occupied = Ends(Occupied::all(&others));
    let test = control().expect("threads");
    test.block_on(async {
        ask_what_waits(&as_member, &at).await;
        // A member can still connect and get a reply, here to a malformed message.
        let peers = PeerChannels::new(id(2), as_member.clone());
        let answer = peers
            .call(at.clone(), Call::Lease, b"?".to_vec(), SOON)
            .await;
        let answer = format!("{answer:?}");
        assert!(answer.contains("InvalidArgument"), "{answer}");
    });
    await_renewals(nodes, RENEWALS);
}

/// Forwards more requests than the limit. The lease thread refuses the excess at once.
async fn ask_what_waits(as_member: &Arc<TrustStore>, at: &CallTarget) {
    let mut asking = tokio::task::JoinSet::new();
    // One connection carries 64 concurrent requests.
    for _ in 0..QUESTIONS.div_ceil(60) {
        let channels = ChannelPool::new(as_member.clone(), Handle::current(), IdlePolicy::Closed);
        let channel = channels.to(at.node, &at.at).expect("an address");
        for _ in 0..60 {
            let mut client = ControlClient::new(channel.clone());
            let question = with_access(StatusRequest {}, "viewer");
            asking.spawn(async move { client.status(question).await.map_err(|s| s.code()) });
        }
    }
    let refused = async {
        while let Some(answer) = asking.join_next().await {
            if answer.expect("no panic").err() == Some(Code::ResourceExhausted) {
                return;
            }
        }
        panic!("no request was refused");
    };
    tokio::time::timeout(SOON, refused).await.expect("in time");
    // Leave the accepted requests pending.
    asking.detach_all();
}

/// Asserts that the lease was always renewed within half its length and never released.
pub fn kept_throughout(asked: &[(Instant, Asked)], from: Instant, to: Instant) {
    let lease = ControllerSettings::of(id(1), Role::Server, Timing::Lan.failover_timeout()).lease;
    let (mut before, mut until, mut longest) = (from, None, Duration::ZERO);
    for &(at, asked) in asked.iter().take_while(|(at, _)| *at <= to) {
        let Asked::Hold { until: next } = asked else {
            panic!("released at {at:?}: {asked:?}");
        };
        longest = longest.max(at.saturating_since(before));
        assert!(
            until.is_none_or(|until| at < until),
            "the lease expired: renewed {:?} after the last renewal",
            at.saturating_since(before)
        );
        (before, until) = (at, Some(next));
    }
    longest = longest.max(to.saturating_since(before));
    println!("the longest time between two renewals was {longest:?}, a lease is {lease:?}");
    assert!(
        until.is_some_and(|until| until > to),
        "not renewed at the end"
    );
    ha_test_support::assert_timing!(Latency, longest < lease / 2, "{longest:?}");
}
