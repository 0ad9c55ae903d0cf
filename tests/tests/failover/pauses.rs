//! Pauses of 1 to 8 s cut no job, and no ARP request or SYN has two answers. The site has three
//! servers, `wan`, `on_quorum_loss = "serve"` and the vendor's checks.
//!
//! Each kind of pause occurs once, or ten times with `HA_FULL=1`, which freezes the owner 30 times.
//! `HA_SEED` chooses other lengths.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use ha_tests::application::vendor_plan;
use ha_tests::carry_over::{BOUND, Connection, wait_for_fault_tolerance};
use ha_tests::cluster::{Cluster, Timing};
use ha_tests::observer::syn_acks;
use ha_tests::survivor::{self, STEADY, is_full};
use ha_tests::system::System as _;
use ha_tests::turn::Turn;
use ha_tests::{assert_timing, require_root, wait};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// Two for each server.
const JOBS: u8 = 6;
/// One page is enough for the proxy to count the session as a job.
const PAGE_BYTES: u64 = 10_000;
const PAGE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pause {
    Switch,
    Standbys,
    FormerOwner,
    Owner,
}

const PAUSES: [Pause; 4] = [
    Pause::Switch,
    Pause::Owner,
    Pause::FormerOwner,
    Pause::Standbys,
];
/// When further jobs begin, in milliseconds after the first. The pause begins with the fourth.
const LATE_JOBS: [u64; 7] = [0, 400, 490, 500, 520, 600, 1500];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn no_job_is_cut_in_kernel_mode() {
    require_root!("tcpdump");
    run(&start(3, "kernel"), &PAUSES, 4, 40);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn no_job_is_cut_in_packet_mode() {
    require_root!("tcpdump");
    run(&start(3, "packet"), &PAUSES, 4, 40);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn freezes_of_the_owner_of_three_cut_no_job_in_kernel_mode() {
    require_root!("tcpdump");
    run(&start(3, "kernel"), &[Pause::Owner], 3, 30);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn freezes_of_the_owner_of_three_cut_no_job_in_packet_mode() {
    require_root!("tcpdump");
    run(&start(3, "packet"), &[Pause::Owner], 3, 30);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn freezes_of_the_owner_of_two_cut_no_job_in_kernel_mode() {
    require_root!("tcpdump");
    run(&start(2, "kernel"), &[Pause::Owner], 3, 30);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn freezes_of_the_owner_of_two_cut_no_job_in_packet_mode() {
    require_root!("tcpdump");
    run(&start(2, "packet"), &[Pause::Owner], 3, 30);
}

/// The absent node might be a survivor, so the owner must listen for it after the pause.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_long_pause_of_the_switch_cuts_no_job_while_one_server_is_off() {
    require_root!();
    let mut cluster = start(3, "packet");
    let absent = cluster.other_than(settle(&cluster));
    cluster.stop_agent(absent);
    let jobs = Vec::from_iter((1..=JOBS).map(|host| Job::start(&cluster, [10, 78, 1, host])));
    cluster.topology().pause_switch(Duration::from_secs(11));
    survivor::client(&cluster, 1).finish();
    let cut = Vec::from_iter(jobs.into_iter().filter_map(|job| job.finish().err()));
    assert_timing!(Stability, cut.is_empty(), "{cut:?}");
}

/// The owner freezes before the last ACK arrives, and the client then waits for the server's banner.
/// Kernel mode cannot pass: Linux forgets a handshake when the fence drops its repeated SYN-ACK.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_freeze_in_a_handshake_cuts_no_job_in_packet_mode() {
    require_root!();
    const DEVICE: [u8; 4] = [10, 78, 1, 1];
    let cluster = start(3, "packet");
    let owner = settle(&cluster);
    let topology = cluster.topology();
    let client = topology.client(1);
    client.sh("nft 'add table ip lossy; \
        add chain ip lossy output { type filter hook output priority 0; }; \
        add rule ip lossy output ip saddr 10.78.1.1 tcp flags == ack counter drop'");
    let job = Job::start_after(&cluster, DEVICE, Duration::ZERO);
    wait::until("the loss of the ACK", BOUND, || {
        let rules = client.sh("nft list table ip lossy");
        let has_dropped = !rules.contains("packets 0 ");
        has_dropped.then_some(()).ok_or(rules)
    });
    thread::scope(|threads| {
        threads.spawn(|| topology.freeze(&[owner], Duration::from_secs(5)));
        thread::sleep(Duration::from_secs(3));
        client.sh("nft delete table ip lossy");
    });
    let result = job.finish();
    assert_timing!(Stability, result.is_ok(), "{result:?}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_thawed_owner_resets_no_job_of_the_next_one_in_packet_mode() {
    require_root!();
    freeze_after_lost_syn_acks("packet");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_thawed_owner_resets_no_job_of_the_next_one_in_kernel_mode() {
    require_root!();
    freeze_after_lost_syn_acks("kernel");
}

/// The owner freezes after its SYN-ACKs were lost, and the next owner answers the repeated SYNs. When
/// the former owner thaws, one of those jobs has ended, and the other still lacks its last ACK.
fn freeze_after_lost_syn_acks(vip: &'static str) {
    let cluster = start(3, vip);
    let owner = settle(&cluster);
    let topology = cluster.topology();
    let client = topology.client(1);
    let mac = topology.node(owner).mac_text();
    client.sh(&format!(
        "nft 'add table ip lossy; \
        add chain ip lossy input {{ type filter hook input priority 0; }}; \
        add chain ip lossy output {{ type filter hook output priority 0; }}; \
        add rule ip lossy input ether saddr {mac} ip daddr 10.78.1.1 tcp flags syn counter drop; \
        add rule ip lossy input ether saddr {mac} ip daddr 10.78.1.2 tcp flags syn counter drop; \
        add rule ip lossy output ip saddr 10.78.1.2 tcp flags == ack drop'"
    ));
    let observer = cluster.observe();
    let _asking = topology.keep_asking(cluster.plan.vip());
    // A node without connections would not log that it has heard the next owner.
    let earlier = Job::start(&cluster, [10, 78, 1, 3]);
    let [ended, unfinished] =
        [1, 2].map(|host| Job::start_after(&cluster, [10, 78, 1, host], Duration::ZERO));
    wait::until("the loss of both SYN-ACKs", BOUND, || {
        let rules = client.sh("nft list table ip lossy");
        let has_dropped = !rules.contains("packets 0 ");
        has_dropped.then_some(()).ok_or(rules)
    });
    thread::scope(|threads| {
        let freeze = threads.spawn(|| topology.freeze(&[owner], Duration::from_secs(6)));
        wait::until("the next owner's SYN-ACK", BOUND, || {
            let sockets = client.sh("ss -Htn state established src 10.78.1.2");
            let is_connected = sockets.contains("10.78.1.2");
            is_connected.then_some(()).ok_or(sockets)
        });
        assert_timing!(Coverage, !freeze.is_finished(), "the thaw came first");
    });
    wait::until("the former owner's list", BOUND, || {
        let log = cluster.agent_log(owner);
        let has_listed = log.contains("finishing the paused connections");
        has_listed.then_some(()).ok_or(log)
    });
    client.sh("nft delete table ip lossy");
    let healed = Instant::now();
    let jobs = [earlier, ended, unfinished];
    let cut = Vec::from_iter(jobs.into_iter().filter_map(|job| job.finish().err()));
    let waited = healed.elapsed();
    observer.finish().assert_no_overlap(cluster.plan.vip());
    assert_timing!(Stability, cut.is_empty(), "{cut:?}");
    // The next SYN-ACK is due within 4 s. The former owner lists the ports for 12 s or more.
    assert_timing!(Latency, waited < Duration::from_secs(9), "{waited:?}");
}

fn start(nodes: u8, vip: &'static str) -> Cluster {
    let mut plan = vendor_plan(Timing::Wan);
    plan.nodes = nodes;
    plan.first_members = nodes;
    for backend in &mut plan.config.backends {
        backend.servers.truncate(nodes.into());
    }
    plan.vip = vip;
    plan.turn = Turn::BesideOthers;
    plan.config.on_quorum_loss = Some("serve");
    let cluster = Cluster::start(plan);
    cluster.topology().remove_switch_addresses();
    cluster
}

/// Waits until the last pause is over for the cluster, and returns the VIP owner.
fn settle(cluster: &Cluster) -> u8 {
    cluster.wait_for_all_serving();
    if cluster.plan.nodes == 2 {
        return cluster.wait_for_agreed_owner(BOUND);
    }
    wait_for_fault_tolerance(cluster)
}

fn run(cluster: &Cluster, pauses: &[Pause], usual_rounds: u8, full_rounds: u8) {
    let seed: u64 = std::env::var("HA_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    println!("seed {seed}");
    let mut random = SmallRng::seed_from_u64(seed);
    let capture = syn_acks::capture(cluster.topology().client(1));
    let rounds = if is_full() { full_rounds } else { usual_rounds };
    let mut cut = 0;
    for (round, pause) in (1..=rounds).zip(pauses.iter().copied().cycle()) {
        let length = Duration::from_millis(random.random_range(1000..=8000));
        cut += run_round(cluster, round, pause, length);
    }
    let syns = syn_acks::assert_one_answer_each(capture);
    assert!(
        syns >= usize::from(rounds) * STEADY,
        "the capture has only {syns} SYN-ACKs"
    );
    assert_timing!(Stability, cut == 0, "{rounds} pauses cut {cut} jobs");
}

/// Returns the number of jobs that were cut.
fn run_round(cluster: &Cluster, round: u8, pause: Pause, length: Duration) -> usize {
    let topology = cluster.topology();
    let vip = cluster.plan.vip();
    let owner = settle(cluster);
    let standbys = [owner % 3 + 1, (owner + 1) % 3 + 1];
    let observer = cluster.observe();
    let _asking = topology.keep_asking(vip);
    // The devices are new, because those of an earlier pause may all stick to one server.
    let jobs = Vec::from_iter((1..=JOBS).map(|host| Job::start(cluster, [10, 78, round, host])));
    if pause == Pause::FormerOwner {
        cluster.make_owner(standbys[0], BOUND);
        wait_for_fault_tolerance(cluster);
    }
    let client = survivor::client(cluster, 1);

    let mut cut = Vec::new();
    let downtime = vip_downtime_during(cluster, || {
        let late = Vec::from_iter((101..).zip(LATE_JOBS).map(|(host, after)| {
            Job::start_after(cluster, [10, 78, round, host], Duration::from_millis(after))
        }));
        // `nft` takes a moment to block the ports.
        thread::sleep(Duration::from_millis(LATE_JOBS[3] - 20));
        match pause {
            Pause::Switch => topology.pause_switch(length),
            Pause::Standbys => topology.freeze(&standbys, length),
            Pause::FormerOwner | Pause::Owner => topology.freeze(&[owner], length),
        }
        // The jobs must outlast an election that begins just after the pause.
        client.wait_for_service(4 * STEADY, BOUND);
        cut.extend(
            jobs.into_iter()
                .chain(late)
                .filter_map(|job| job.finish().err()),
        );
    });
    let report = observer.finish();
    println!(
        "pause {round}, {pause:?} for {length:.1?}: VIP down for {downtime:.1?}, a client waited {:.1?}; \
         first owner node-{owner}, {} moves; {} jobs cut {cut:?}",
        client.finish().gap().stall,
        report.changes_of_hand(vip),
        cut.len()
    );
    report.assert_no_overlap(vip);
    cut.len()
}

/// The total time without an ARP answer. The switch's own requests also pass while it pauses.
fn vip_downtime_during(cluster: &Cluster, event: impl FnOnce() + Send) -> Duration {
    const STEP: Duration = Duration::from_millis(50);
    let mut downtime = Duration::ZERO;
    thread::scope(|threads| {
        let event = threads.spawn(event);
        while !event.is_finished() {
            let asked = Instant::now();
            let owners = cluster.topology().who_answers(cluster.plan.vip(), STEP);
            if owners.is_empty() {
                downtime += asked.elapsed();
            } else {
                thread::sleep(STEP);
            }
        }
    });
    downtime
}

/// Sends pages on one connection until it is finished or dropped.
struct Job {
    running: Sender<()>,
    thread: JoinHandle<Result<(), String>>,
}

impl Job {
    fn start(cluster: &Cluster, device: [u8; 4]) -> Job {
        let namespace = cluster.topology().client(1).namespace();
        let from = SocketAddr::from((device, 0));
        let mut connection =
            Connection::open(namespace, from, cluster.address()).expect("a connection");
        connection.exchange(PAGE_BYTES).expect("the first page");
        let label = format!("{} to {}", connection.from, connection.banner);
        let began = Instant::now();
        let describe = move |error| format!("{label} after {:.1?}: {error}", began.elapsed());
        let (running, stopped) = mpsc::channel();
        let send = move || -> io::Result<()> {
            while stopped.recv_timeout(PAGE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                connection.exchange(PAGE_BYTES)?;
            }
            connection.close()
        };
        let thread = thread::spawn(move || send().map_err(describe));
        Job { running, thread }
    }

    /// The job connects after `delay`, and ends after three pages.
    fn start_after(cluster: &Cluster, device: [u8; 4], delay: Duration) -> Job {
        let namespace = cluster.topology().client(1).namespace().to_owned();
        let address = cluster.address();
        let send = move || -> io::Result<()> {
            thread::sleep(delay);
            let mut connection = Connection::open(&namespace, (device, 0).into(), address)?;
            for _ in 0..3 {
                connection.exchange(PAGE_BYTES)?;
                thread::sleep(PAGE_INTERVAL);
            }
            connection.close()
        };
        let describe = move |error| format!("{device:?}, begun after {delay:?}: {error}");
        Job {
            running: mpsc::channel().0,
            thread: thread::spawn(move || send().map_err(describe)),
        }
    }

    fn finish(self) -> Result<(), String> {
        drop(self.running);
        self.thread.join().expect("the job is not corrupt")
    }
}
