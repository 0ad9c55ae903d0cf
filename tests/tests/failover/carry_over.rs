//! After a planned move of the VIP, the former owner finishes its connections.

mod endings;
mod frozen_owner;
mod idle;
mod long_list;
mod pauses;
mod plain_stop;
mod random_faults;
mod restart;
mod shutdown;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ha_tests::carry_over::{BOUND, Connection, patch_day, plan};
use ha_tests::cluster::Cluster;
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root, wait};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_patch_day_cuts_no_job_in_kernel_mode() {
    require_root!();
    patch_day::run(&mut Cluster::start(plan("kernel", &[1, 2, 3])));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_patch_day_cuts_no_job_in_packet_mode_with_serve() {
    require_root!();
    let mut plan = plan("packet", &[1, 2, 3]);
    plan.config.on_quorum_loss = Some("serve");
    patch_day::run(&mut Cluster::start(plan));
}

/// Connects from `client-1` to the first VIP.
#[track_caller]
fn connect(cluster: &Cluster) -> Connection {
    let client = cluster.topology().client(1);
    let from = SocketAddr::new(client.ip(), 0);
    Connection::open(client.namespace(), from, cluster.address()).expect("a connection")
}

/// Whether a reset has arrived since the last call. Sends nothing.
fn take_reset(connection: &Connection) -> bool {
    let error = connection.stream.take_error().expect("the socket's error");
    error.is_some_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[track_caller]
fn assert_reset(cause: &str, mut open: Vec<Connection>, since: Instant, within: Duration) {
    let count = open.len();
    wait::until(&format!("resets after {cause}"), BOUND, || {
        open.retain(|connection| !take_reset(connection));
        let left = Vec::from_iter(open.iter().map(|connection| connection.from));
        left.is_empty()
            .then_some(())
            .ok_or(format!("{left:?} wait"))
    });
    let took = since.elapsed();
    println!("{cause}: {count} connections reset within {took:.1?}");
    assert_timing!(Latency, took < within, "{cause}: resets took {took:?}");
}
