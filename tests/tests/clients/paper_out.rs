//! CUPS prints to p910nd through the `custom` profile, and the printer runs out of paper.

use std::io::Write as _;
use std::net::SocketAddr;
use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::hangs;
use ha_tests::scenario::SOON;
use ha_tests::servers::cups;
use ha_tests::servers::p910nd::{self, PORT, Printer};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

/// Twice the time in which the profile's checks mark a server down.
const MINUTE: Duration = Duration::from_secs(60);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_job_waits_for_paper_in_kernel_mode() {
    run_out_of_paper("kernel", Duration::from_secs(3));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_job_waits_for_paper_in_packet_mode() {
    run_out_of_paper("packet", Duration::from_secs(90));
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_waiting_jobs_of_several_devices_are_no_hang() {
    require_root!(&p910nd::program());
    let (cluster, mut printer) = start("packet");
    // The first job fills the printer's buffer. The others are as small as requests.
    let lengths = [200_000, 100, 100, 100];
    let mut jobs = Vec::new();
    for (device, length) in (1..).zip(lengths) {
        let mut job = hangs::connect(&cluster, device, PORT);
        job.write_all(&vec![device; length]).expect("a job");
        jobs.push(job);
    }
    // A request would count as unanswered after 15 s.
    std::thread::sleep(Duration::from_secs(20));
    hangs::assert_no_mark(&cluster);
    drop(jobs);
    wait::until("the end of the jobs", MINUTE, || {
        let length = printer.print().len();
        let is_over = length == lengths.iter().sum::<usize>();
        is_over.then_some(()).ok_or(format!("{length} bytes"))
    });
}

/// Starts two nodes, with the printer on the second.
fn start(vip: &'static str) -> (Cluster, Printer) {
    let cluster = Cluster::form(Plan {
        vip,
        nodes: 2,
        first_members: 2,
        sample_servers: false,
        as_service: true,
        ..Plan::beside_others()
    });
    let printer = Printer::start(cluster.machine(2));
    crate::profiles::apply(&cluster, "custom", &["nodes=node-2", "ports=9100"]);
    cluster.wait_for_server("server-1", "UP");
    (cluster, printer)
}

fn run_out_of_paper(vip: &'static str, down_for: Duration) {
    require_root!("cupsd", "curl", &cups::socket_backend(), &p910nd::program());
    let (cluster, mut printer) = start(vip);
    let server = cluster.machine(2);

    let client = cluster.topology().client(1);
    let _queue = cups::start_with_printer(client, cluster.address_on(PORT));
    let job = Vec::from_iter((0..2_000_000_u32).map(|at| (at % 251) as u8));
    let document = client.dir().join("job");
    std::fs::write(&document, &job).expect("the document");
    let _request = cups::print(client, SocketAddr::new(client.ip4(), cups::PORT), &document);
    wait::until("the first page", MINUTE, || {
        printer.print().first().copied().ok_or("nothing".to_owned())
    });

    // Other senders fill the listen queue of the busy server, so that its checks fail.
    let direct = SocketAddr::new(server.ip4(), PORT);
    let connect = |_| client.connect(direct, Duration::from_secs(1)).ok();
    let others = Vec::from_iter((0..100).map_while(connect));
    wait::until("the server to go down", MINUTE, || {
        let state = cluster.status()?.server("server-1").to_owned();
        state.starts_with("DOWN").then_some(()).ok_or(state)
    });
    std::thread::sleep(down_for);
    let status = cluster.cli_at(1, &["status"], SOON).text();

    drop(others);
    wait::until("the end of the job", MINUTE, || {
        let length = printer.print().len();
        let is_over = length >= job.len() && cups::completed_jobs(client) == 1;
        is_over.then_some(()).ok_or(format!("{length} bytes"))
    });
    assert!(printer.print() == job, "the job must arrive whole and once");
    assert!(status.contains("One job waits"), "{status}");
    hangs::assert_no_mark(&cluster);
}
