//! The jobs for a printer that reads nothing get a bounded share of the sessions.

use std::io::{Read as _, Write as _};
use std::net::Shutdown;

use ha_tests::carry_over::{BOUND, plan};
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Frontend, Plan, Timing};
use ha_tests::delivery::{accept, listen_like_a_printer, with_timeouts};
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{require_root, sys};

const JOB_PORT: u16 = 9100;
/// An eighth of `sessions_max`.
const SHARE: u8 = 4;
/// More than the printer's buffer holds.
const JOB: usize = 200_000;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn stalled_jobs_fill_only_their_own_port() {
    require_root!();
    let mut plan = Plan {
        nodes: 1,
        first_members: 1,
        clients: 2,
        agent_lines: "sessions_max = 32\n",
        ..plan("kernel", &[1])
    };
    plan.config.timing = Timing::Wan;
    plan.config.failover_timeout = None;
    plan.config.frontends.push(Frontend {
        name: "jobs".into(),
        listeners: JOB_PORT.to_string(),
        backend: "back".into(),
        settings: String::new(),
    });
    let cluster = Cluster::machines_only(plan);
    let listen = || listen_like_a_printer(("0.0.0.0", JOB_PORT));
    let printer = sys::in_netns(cluster.machine(1).namespace(), listen).expect("the namespace");
    let cluster = cluster.with_members();
    cluster.wait_for_all_serving();

    let client = cluster.topology().client(2);
    let _jobs = Vec::from_iter((0..SHARE).map(|number| {
        let job = client.connect(cluster.address_on(JOB_PORT), SOON);
        let mut job = with_timeouts(job.expect("an open port"));
        job.write_all(&vec![number; JOB]).expect("a job");
        job.shutdown(Shutdown::Write).expect("its end");
        job
    }));
    cluster.wait_for_conditions("jobs-waiting", &[&format!("jobs:{JOB_PORT} crit")], BOUND);
    cluster.wait_for_refusal(JOB_PORT);
    let other = Session::open(client, cluster.address(), SOON);
    other.expect("the other service").ping().expect("an echo");

    let mut printed = Vec::from_iter((0..SHARE).map(|_| {
        let mut job = Vec::new();
        accept(&printer).read_to_end(&mut job).expect("a whole job");
        job
    }));
    printed.sort();
    let sent = (0..SHARE).map(|number| vec![number; JOB]);
    assert!(printed.into_iter().eq(sent), "each job must arrive whole");
    cluster.wait_for_open_port(JOB_PORT);
    cluster.wait_for_conditions("jobs-waiting", &[], BOUND);
}
