//! A stopping owner that cannot carry its jobs over finishes them before it gives up the VIP.

use std::io;
use std::thread::{self, JoinHandle, sleep};
use std::time::{Duration, Instant};

use ha_tests::carry_over::{BOUND, PORT, plan, wait_for_fault_tolerance};
use ha_tests::cluster::Cluster;
use ha_tests::netns::VIP4;
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root};

use super::connect;

const JOB_LENGTH: Duration = Duration::from_secs(11);
/// How long the jobs run before the first stop.
const HEAD_START: Duration = Duration::from_secs(3);
/// Much shorter than the 60 s that a stopping agent waits even for a stalled job.
const PROMPTLY: Duration = Duration::from_secs(10);

type RunningJob = JoinHandle<io::Result<()>>;

fn start_job(cluster: &Cluster) -> RunningJob {
    let mut connection = connect(cluster);
    thread::spawn(move || {
        let began = Instant::now();
        while began.elapsed() < JOB_LENGTH {
            let sent = connection.exchange(4096);
            sent.map_err(|error| {
                io::Error::other(format!("after {:.1?}: {error}", began.elapsed()))
            })?;
            sleep(Duration::from_millis(200));
        }
        connection.close()
    })
}

#[track_caller]
fn assert_owner_exits_after(cluster: &mut Cluster, owner: u8, jobs: Vec<RunningJob>) {
    let results = Vec::from_iter(
        jobs.into_iter()
            .map(|job| job.join().expect("no job is corrupt")),
    );
    assert!(
        results.iter().all(Result::is_ok),
        "{results:?}\n{}",
        cluster.agent_log(owner)
    );
    let began = Instant::now();
    cluster.wait_for_exit(owner, BOUND);
    let took = began.elapsed();
    assert_timing!(
        Latency,
        took < PROMPTLY,
        "the owner exited {took:?} after the last job"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_upgrade_of_all_nodes_at_once_cuts_no_job_with_serve() {
    require_root!();
    upgrade_all(Duration::ZERO);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_that_is_upgraded_last_cuts_no_job_with_serve() {
    require_root!();
    upgrade_all(Duration::from_secs(1));
}

fn upgrade_all(owner_delay: Duration) {
    let mut plan = plan("kernel", &[1, 2, 3]);
    plan.config.on_quorum_loss = Some("serve");
    let mut cluster = Cluster::start(plan);
    let owner = wait_for_fault_tolerance(&cluster);
    let standbys = Vec::from_iter((1..=3).filter(|node| *node != owner));
    let jobs = Vec::from_iter((0..6).map(|_| start_job(&cluster)));
    sleep(HEAD_START);

    for &node in &standbys {
        cluster.agent(node).signal(libc::SIGTERM);
    }
    sleep(owner_delay);
    cluster.agent(owner).signal(libc::SIGTERM);
    for &node in &standbys {
        cluster.wait_for_exit(node, BOUND);
    }
    sleep(Duration::from_secs(3));
    for &node in &standbys {
        cluster.start_agent(node);
    }

    assert_owner_exits_after(&mut cluster, owner, jobs);
    cluster.start_agent(owner);
    cluster.wait_for_all_serving();
    connect(&cluster).exchange(1).expect("a new job arrives");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_failover_only_owner_waits_for_jobs_but_not_for_an_idle_connection() {
    require_root!();
    let mut cluster = Cluster::machines_only(plan("kernel", &[1, 2, 3]));
    (1..=3).for_each(|node| cluster.start_server(node));
    let config = cluster.topology().dir().join("floating.toml");
    let text = format!(
        "[cluster]\ntiming = \"wan\"\n\
         [[virtual_ip]]\nname = \"print\"\naddress = \"{VIP4}/24\"\nlocal_ports = [{PORT}]\n"
    );
    std::fs::write(&config, text).expect("cluster.toml");
    cluster.init_with(1, &config.to_string_lossy());
    cluster.join(2, 1);
    cluster.join(3, 1);
    let owner = wait_for_fault_tolerance(&cluster);
    let mut idle = connect(&cluster);
    idle.exchange(1).expect("a terminal signs in");
    let jobs = Vec::from_iter((0..3).map(|_| start_job(&cluster)));
    sleep(HEAD_START);

    cluster.agent(owner).signal(libc::SIGTERM);
    assert_owner_exits_after(&mut cluster, owner, jobs);
    cluster.wait_for_other_owner(owner, BOUND);
    assert_ne!(connect(&cluster).banner, idle.banner);
}
