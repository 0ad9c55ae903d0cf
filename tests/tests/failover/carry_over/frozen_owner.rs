//! What a silent owner's successor does with idle and with busy connections.

use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use ha_core::routing::jobs::{BULK_BYTES, SILENCE_MAX};
use ha_tests::carry_over::{BOUND, plan, wait_for_fault_tolerance};
use ha_tests::cluster::{AGENT_PORT, Cluster};
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root, wait};

use super::{assert_reset, connect};

/// A banner makes a connection busy for 2 s, and the standbys then hear of the change.
pub(super) const IDLE_AFTER: Duration = Duration::from_secs(3);
/// The failover, and a tickle.
const IDLE_RESET_WITHIN: Duration = Duration::from_secs(4);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_the_idle_clients_of_a_silent_owner_are_reset_at_once_in_kernel_mode() {
    require_root!();
    freeze_and_lose_owner("kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_the_idle_clients_of_a_silent_owner_are_reset_at_once_in_packet_mode() {
    require_root!();
    freeze_and_lose_owner("packet");
}

fn freeze_and_lose_owner(vip: &'static str) {
    let mut cluster = Cluster::start(plan(vip, &[3]));
    cluster.make_owner(1, BOUND);
    wait_for_fault_tolerance(&cluster);
    let idle = connect(&cluster);
    let mut late = connect(&cluster);
    let mut job = connect(&cluster);
    job.exchange(BULK_BYTES.into()).expect("the first page");
    sleep(IDLE_AFTER);

    // The standbys do not hear that this job has begun.
    let topology = cluster.topology();
    topology.block_tcp_port(1, AGENT_PORT);
    late.exchange(BULK_BYTES.into()).expect("the first page");
    sleep(Duration::from_millis(200));
    let frozen_at = Instant::now();
    let late_client = late.from.ip().to_string();
    thread::scope(|threads| {
        threads.spawn(|| topology.freeze(&[1], Duration::from_secs(6)));
        assert_reset("a freeze", vec![idle, late], frozen_at, IDLE_RESET_WITHIN);
        job.exchange(BULK_BYTES.into()).expect("the next page");
    });
    job.close().expect("the job arrives");
    wait::until("the late job to be named", BOUND, || {
        let history = cluster.cli_json(&["history", "--cut"])?;
        let cut = history["cut_jobs"].as_array().expect("the cut jobs");
        let is_named = matches!(&cut[..], [job] if job["client"] == late_client.as_str());
        is_named.then_some(()).ok_or(history.to_string())
    });
    wait::until("the report to count only the two resets", BOUND, || {
        let reports = cluster.cli_json(&["failovers"])?.to_string();
        let is_right = reports.contains(r#""sessions_lost":2"#);
        is_right.then_some(()).ok_or(reports)
    });

    cluster.make_owner(2, BOUND);
    wait_for_fault_tolerance(&cluster);
    let mut job = connect(&cluster);
    job.exchange(BULK_BYTES.into()).expect("the first page");
    sleep(IDLE_AFTER);
    let lost_at = Instant::now();
    cluster.kill_machine(2);
    let within = SILENCE_MAX + Duration::from_secs(2);
    assert_reset("a power loss", vec![job], lost_at, within);
    let waited = lost_at.elapsed();
    let least = SILENCE_MAX - Duration::from_secs(1);
    assert_timing!(Stability, waited > least, "the job waited {waited:?}");
}
