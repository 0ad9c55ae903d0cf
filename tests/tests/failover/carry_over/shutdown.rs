//! The shutdown of a standby empties its server. A plain stop of its agent does not.

use std::io;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ha_core::routing::jobs::BULK_BYTES;
use ha_tests::carry_over::{BOUND, Connection, plan, wait_for_fault_tolerance};
use ha_tests::cluster::Cluster;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

use super::{assert_reset, connect};

/// A connection is idle 2 s after its last reply.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// Longer than the lease, and than a node waits for an answer about the jobs.
const PAUSE: Duration = Duration::from_secs(4);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_standby_closes_its_idle_connections_and_waits_through_a_pause() {
    require_root!();
    let mut cluster = Cluster::start(plan("kernel", &[1, 2, 3]));
    cluster.make_owner(1, BOUND);
    wait_for_fault_tolerance(&cluster);
    let mut to_standby = connect_to(&cluster, 2);
    let mut to_others = [1, 3].map(|node| connect_to(&cluster, node));

    sleep(IDLE_AFTER);
    cluster.stop_agent(2);
    cluster.start_agent(2);
    // The leader counts on the stopped agent for a failover timeout, so its status proves nothing yet.
    wait::until("the new agent to answer", BOUND, || cluster.status_at(2));
    cluster.wait_for_all_serving();
    wait_for_fault_tolerance(&cluster);
    to_standby.exchange(1).expect("a plain stop closes nothing");

    let job = connect_to(&cluster, 2);
    thread::scope(|scope| {
        let (printing, end) = mpsc::channel();
        let job = scope.spawn(move || print_until(job, &end));
        let shutdown = scope.spawn(|| {
            let reply = cluster.cli_at(2, &["patch", "--for-reboot", "--yes"], BOUND);
            reply.ok().expect("the shutdown may go on")
        });
        assert_reset("a shutdown", vec![to_standby], Instant::now(), SOON);
        for connection in &mut to_others {
            connection
                .exchange(1)
                .expect("the other servers keep their clients");
        }

        cluster.topology().pause_switch(PAUSE);
        wait::throughout("the wait for the job", PAUSE, || {
            let is_waiting = !shutdown.is_finished();
            is_waiting.then_some(()).ok_or_else(|| cluster.agent_log(2))
        });
        drop(printing);
        job.join().expect("no panic").expect("the job ends whole");
        let reply = shutdown.join().expect("no panic");
        assert!(reply.contains("\"finished\""), "{reply}");
    });
}

/// Connects until the round robin reaches that node's server.
#[track_caller]
fn connect_to(cluster: &Cluster, node: u8) -> Connection {
    let server = format!("server-{node}");
    wait::until(&format!("a connection to {server}"), SOON, || {
        let connection = connect(cluster);
        if connection.banner == server {
            Ok(connection)
        } else {
            Err(connection.banner)
        }
    })
}

fn print_until(mut job: Connection, end: &Receiver<()>) -> io::Result<()> {
    loop {
        job.exchange(BULK_BYTES.into())?;
        if end.recv_timeout(Duration::from_millis(200)) != Err(RecvTimeoutError::Timeout) {
            return job.close();
        }
    }
}
