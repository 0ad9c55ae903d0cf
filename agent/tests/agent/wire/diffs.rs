//! A viewer cannot delay the lease, whatever file it submits.

use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ha_config::cluster_file::FILE_MAX;
use ha_config::parse_cluster;
use ha_node_transport::channels::IdlePolicy;
use ha_node_transport::pool::ChannelPool;
use ha_node_transport::threads::control;
use ha_os::boot_now;
use ha_proto::control::control_client::ControlClient;
use ha_proto::control::{ApplyRequest, LockRequest, SetStateRequest};
use tokio::runtime::Handle;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::wire::certificates::{Cluster, id};
use crate::wire::nodes::{Running, SOON, cluster, lan_cluster, owner};
use crate::wire::threads::kept_throughout;

/// Long enough for twenty leases to run out.
const ASKED_FOR: Duration = Duration::from_secs(5);
const VIEWERS: usize = 6;

/// The largest valid file: the maximum number of servers, padded with a comment.
fn largest() -> String {
    let mut text = String::from("[cluster]\nname = \"site\"\n");
    for backend in 0..4 {
        let _ = write!(text, "[[backend]]\nname = \"b{backend}\"\n");
        for server in 0..1024 {
            let _ = write!(
                text,
                "[[backend.server]]\nname = \"{backend}-{server}-{}\"\naddress = \"10.0.0.{}\"\nport = 1\n",
                "x".repeat(40),
                server % 256
            );
        }
    }
    text.push('#');
    text.extend(std::iter::repeat_n('x', FILE_MAX - text.len()));
    text
}

pub fn with_access<T>(request: T, access: &'static str) -> Request<T> {
    let mut request = Request::new(request);
    let access = access.parse().expect("letters");
    request.metadata_mut().insert("ha-access", access);
    request
}

/// Restricts this thread and its future children to two CPUs, like the smallest machines.
fn on_two_processors() {
    let size = std::mem::size_of::<libc::cpu_set_t>();
    // SAFETY: zeroes are a valid set, both calls are about this thread and get a set of that size, and each number is one
    // that a set has room for.
    unsafe {
        let (mut all, mut two): (libc::cpu_set_t, libc::cpu_set_t) = std::mem::zeroed();
        assert_eq!(libc::sched_getaffinity(0, size, &raw mut all), 0);
        let may_use = (0..libc::CPU_SETSIZE as usize).filter(|n| libc::CPU_ISSET(*n, &all));
        may_use.take(2).for_each(|n| libc::CPU_SET(n, &mut two));
        assert_eq!(libc::sched_setaffinity(0, size, &raw const two), 0);
    }
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn beside_a_flood_of_diffs_the_lease_is_renewed_in_time() {
    on_two_processors();
    let largest = largest();
    parse_cluster("cluster.toml", &largest).expect("the file is valid");
    let head = "[[virtual_ip]]\nname = \"v\"\naddress = \"10.0.0.100/24\"\n[[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nbackend = \"b\"\nlisteners = [";
    let zeroes = format!("{head}{}]\n", "0, ".repeat((FILE_MAX - 500) / 3));
    let fewer = format!("{head}{}]\n", "0, ".repeat(4000));
    let lines = "\n".repeat(FILE_MAX);
    let files = Arc::new([largest, zeroes, fewer, lines]);

    let nodes = lan_cluster(&Cluster::new());
    let holds = owner(&nodes).expect("a VIP owner");
    let from = boot_now();
    let (answered, refused) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let test = control().expect("threads");
    test.block_on(async {
        let viewers = (0..VIEWERS).map(|viewer| {
            let (files, answered, refused) = (files.clone(), &answered, &refused);
            let mut client = connect(&nodes, (holds + 1) % 3, holds);
            async move {
                for file in (0..files.len()).cycle().skip(viewer) {
                    if boot_now().saturating_since(from) > ASKED_FOR {
                        return;
                    }
                    let question = ApplyRequest {
                        text: files[file].clone(),
                        ..ApplyRequest::default()
                    };
                    match client.diff(with_access(question, "viewer")).await {
                        Ok(answer) => {
                            assert!(answer.get_ref().problems.len() <= 101);
                            answered.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(status) => {
                            assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
                            refused.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
            }
        });
        futures_util::future::join_all(viewers).await;
    });
    let to = boot_now();
    for (n, node) in nodes.iter().enumerate().filter(|(n, _)| *n != holds) {
        assert_eq!(node.addresses.since(from), [], "node {}", n + 1);
    }
    println!("{answered:?} diffs were answered, {refused:?} refused");
    assert!(answered.into_inner() >= files.len(), "each file was read");
    kept_throughout(&nodes[holds].addresses.since(from), from, to);
}

/// A client of node `to` that has the certificate of node `from`.
pub fn connect(nodes: &[Running], from: usize, to: usize) -> ControlClient<Channel> {
    let trust = nodes[from].trust.clone();
    let channels = ChannelPool::new(trust, Handle::current(), IdlePolicy::Closed);
    let channel = channels.to(id(to as u128 + 1), &nodes[to].at.to_string());
    ControlClient::new(channel.expect("an address"))
}

/// A line break in a reason could forge a line in the audit log.
#[test]
fn control_characters_in_requests_are_rejected() {
    let nodes = cluster(&Cluster::new());
    let holds = owner(&nodes).expect("a VIP owner");
    let test = control().expect("threads");
    test.block_on(async {
        let mut client = connect(&nodes, (holds + 1) % 3, holds);
        let lock = |purpose: &str, by: &str| LockRequest {
            owner: "me".into(),
            purpose: purpose.into(),
            by: by.into(),
            ttl_ms: 1000,
            ..LockRequest::default()
        };
        for evil in [
            "a\nb", "\x1b[2J", "\u{9b}2J", "\u{202e}", "\u{2028}", "\x7f",
        ] {
            let reason = SetStateRequest {
                target: "node-1".into(),
                state: "drain".into(),
                reason: evil.into(),
                ..SetStateRequest::default()
            };
            let (purpose, by) = (lock(evil, ""), lock("", evil));
            let answers = [
                client
                    .set_state(with_access(reason, "admin"))
                    .await
                    .map(drop),
                client.lock(with_access(purpose, "admin")).await.map(drop),
                client.lock(with_access(by, "admin")).await.map(drop),
            ];
            for answer in answers {
                let status = answer.expect_err(evil);
                assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
                assert!(
                    status.message().contains("control character U+"),
                    "{status:?}"
                );
            }
        }
        for evil in ['\u{200e}', '\x1b'] {
            let file = ApplyRequest {
                text: format!("\n# {evil}\n"),
                ..ApplyRequest::default()
            };
            let reply = client.diff(with_access(file, "viewer")).await;
            let problem = &reply.expect("a reply").into_inner().problems[0];
            assert_eq!(problem.line, 2, "{problem:?}");
            assert!(
                ![&problem.key, &problem.found]
                    .iter()
                    .any(|t| t.contains(evil))
            );
        }
        let plain = lock("updates", "");
        let taken = tokio::time::timeout(SOON, client.lock(with_access(plain, "admin")));
        taken
            .await
            .expect("in time")
            .expect("plain text is accepted");
    });
}
