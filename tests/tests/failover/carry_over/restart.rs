//! The jobs of a former owner outlast a restart of the only voter, which loses its list of them.

use std::thread::{self, sleep};
use std::time::Duration;

use ha_tests::carry_over::{BOUND, plan};
use ha_tests::cluster::{AGENT_PORT, Cluster, Plan};
use ha_tests::require_root;
use ha_tests::system::System as _;

use super::connect;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_restart_of_the_only_voter_cuts_no_job_in_kernel_mode() {
    require_root!();
    restart_during_job("kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_restart_of_the_only_voter_cuts_no_job_in_packet_mode() {
    require_root!();
    restart_during_job("packet");
}

fn restart_during_job(vip: &'static str) {
    // The jobs send in turn, so that some packet arrives between the node's hold and its first list.
    const JOBS: u32 = 100;
    const TURN: Duration = Duration::from_millis(20);
    let mut cluster = Cluster::start(Plan {
        nodes: 2,
        first_members: 2,
        ..plan(vip, &[1])
    });
    cluster.make_owner(1, BOUND);
    let mut jobs = Vec::from_iter((0..JOBS).map(|_| connect(&cluster)));
    cluster.make_owner(2, BOUND);
    for job in &mut jobs {
        job.exchange(4096).expect("the job outlasts the move");
    }

    cluster.kill_process(2);
    // The first list must arrive after node-2 has announced the VIP. Without this, the order is chance.
    let lists = format!(
        "ip daddr {} tcp dport {AGENT_PORT}",
        cluster.machine(2).ip()
    );
    let announcement = format!("arp saddr ip {}", cluster.address().ip());
    cluster.topology().drop_frames_until(&lists, &announcement);
    let sending = Vec::from_iter((0..JOBS).zip(jobs).map(|(number, mut job)| {
        thread::spawn(move || {
            sleep(TURN * number);
            job.exchange(4096)?;
            job.close()
        })
    }));
    cluster.start_agent(2);
    let results = sending
        .into_iter()
        .map(|job| job.join().expect("no job is corrupt"));
    let errors = Vec::from_iter(results.filter_map(Result::err));
    assert!(
        errors.is_empty(),
        "{} jobs were cut: {errors:?}",
        errors.len()
    );
}
