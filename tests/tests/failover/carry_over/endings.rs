//! What ends the connections of a former owner: its stop, the setting, or an unsuitable network.

use std::io::Write as _;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ha_core::routing::jobs::BULK_BYTES;
use ha_tests::carry_over::{BOUND, Connection, plan, wait_for_fault_tolerance};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::netns::VIP4;
use ha_tests::scenario::SOON;
use ha_tests::system::System as _;
use ha_tests::{assert_timing, require_root, wait};

use super::{assert_reset, connect, take_reset};

/// Shorter than a stopping agent waits for a job.
const PROMPTLY: Duration = Duration::from_secs(5);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_stop_misdirected_syns_and_the_setting_end_the_connections() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        clients: 4,
        ..plan("kernel", &[3])
    });
    a_stop_waits_only_for_the_job(&mut cluster);
    a_second_signal_ends_the_wait(&mut cluster);
    late_syns_make_the_former_owner_reset(&cluster);
    the_setting_resets_at_the_move(&cluster);
}

fn a_stop_waits_only_for_the_job(cluster: &mut Cluster) {
    cluster.make_owner(1, BOUND);
    let idle = connect(cluster);
    // Each block of this job is answered at once, and all of them are less than a bulk transfer.
    let mut job = stop_during_job(cluster, 100);
    let began = Instant::now();
    wait::until("the idle connection's reset during the job", SOON, || {
        sleep(Duration::from_millis(200));
        job.exchange(100).expect("the job continues");
        take_reset(&idle).then_some(()).ok_or("it is open".into())
    });
    let took = began.elapsed();
    assert_timing!(Latency, took < PROMPTLY, "the reset took {took:?}");
    job.close().expect("the job ends whole");
    restart_after_prompt_exit(cluster);
}

fn a_second_signal_ends_the_wait(cluster: &mut Cluster) {
    cluster.make_owner(1, BOUND);
    let job = stop_during_job(cluster, BULK_BYTES);
    cluster.agent(1).signal(libc::SIGTERM);
    assert_reset("a second signal", vec![job], Instant::now(), PROMPTLY);
    restart_after_prompt_exit(cluster);
}

/// Signals node-1, and returns a job that has continued for two seconds after the handover.
fn stop_during_job(cluster: &mut Cluster, block: u32) -> Connection {
    wait_for_fault_tolerance(cluster);
    let mut job = connect(cluster);
    job.exchange(block.into()).expect("the job begins");
    cluster.agent(1).signal(libc::SIGTERM);
    cluster.wait_for_other_owner(1, SOON);
    for _ in 0..10 {
        sleep(Duration::from_millis(200));
        job.exchange(block.into()).expect("the job continues");
    }
    assert!(!cluster.agent_ended(1), "the agent must wait for the job");
    job
}

fn restart_after_prompt_exit(cluster: &mut Cluster) {
    let began = Instant::now();
    cluster.wait_for_exit(1, BOUND);
    let took = began.elapsed();
    assert_timing!(Latency, took < PROMPTLY, "the exit took {took:?}");
    cluster.start_agent(1);
    cluster.wait_for_all_serving();
}

fn late_syns_make_the_former_owner_reset(cluster: &Cluster) {
    cluster.make_owner(1, BOUND);
    let stale = [2, 3, 4].map(|number| cluster.topology().client(number));
    let mac = cluster.machine(1).mac_text();
    for client in stale {
        client.sh(&format!(
            "ip neighbour replace {VIP4} lladdr {mac} dev eth0 nud permanent"
        ));
    }
    let mut idle = connect(cluster);
    cluster.make_owner(2, BOUND);
    // Without open connections, a former owner passes SYNs on for only 1 s.
    for _ in 0..14 {
        let attempt = stale[0].connect(cluster.address(), PROMPTLY);
        attempt.expect("the SYN is passed on");
        sleep(Duration::from_millis(500));
    }
    idle.exchange(1).expect("one stale client ends nothing");
    let began = Instant::now();
    wait::until("the former owner to reset its connection", SOON, || {
        let attempts = stale.map(|c| c.connect(cluster.address(), Duration::from_millis(200)));
        sleep(Duration::from_millis(100));
        take_reset(&idle)
            .then_some(())
            .ok_or(format!("{attempts:?}"))
    });
    let took = began.elapsed();
    assert!(took >= Duration::from_secs(3), "reset after only {took:?}");
    wait::until("the event", SOON, || {
        let events = cluster.cli(&["events"])?;
        let has_event = events.contains("node-1 reset its connections");
        has_event.then_some(()).ok_or(events)
    });
}

fn the_setting_resets_at_the_move(cluster: &Cluster) {
    const OPEN: u64 = 17;
    cluster.reset_on_move();
    // This move ends all earlier sessions.
    cluster.make_owner(3, BOUND);
    let open = Vec::from_iter((0..OPEN).map(|_| connect(cluster)));
    wait::until("the status to count the sessions", SOON, || {
        let count = cluster.cli_json(&["status"])?["sessions"].as_u64();
        (count == Some(OPEN))
            .then_some(())
            .ok_or(format!("{count:?}"))
    });
    let launcher = cluster.cli_launcher(3);
    let words = Vec::from_iter(launcher.iter().map(String::as_str).chain(["move-leader"]));
    let moved = cluster.machine(3).run(&words, SOON);
    assert_eq!(moved.code, Some(0), "{}", moved.stderr);
    let has_count = moved
        .stderr
        .split_whitespace()
        .any(|word| word.parse::<u64>() == Ok(OPEN));
    assert!(
        has_count,
        "no warning about {OPEN} connections: {}",
        moved.stderr
    );
    assert_reset("on_move = \"reset\"", open, Instant::now(), PROMPTLY);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn source_guard_costs_only_the_old_connections_in_kernel_mode() {
    require_root!();
    move_behind_source_guard("kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn source_guard_costs_only_the_old_connections_in_packet_mode() {
    require_root!();
    move_behind_source_guard("packet");
}

fn move_behind_source_guard(vip: &'static str) {
    let cluster = Cluster::start(plan(vip, &[3]));
    let topology = cluster.topology();
    cluster.make_owner(1, BOUND);
    for node in topology.nodes() {
        let rule = format!(
            "iifname {} ip saddr != {{ {}, {VIP4} }}",
            node.port(),
            node.ip4()
        );
        topology.drop_frames(&rule);
    }
    let idle = connect(&cluster);
    let mut busy = connect(&cluster);
    cluster.make_owner(2, BOUND);
    let moved = Instant::now();
    // The switch has bound the VIP to the new owner's port.
    topology.drop_frames(&format!(
        "iifname {} ip saddr {VIP4}",
        topology.node(1).port()
    ));
    busy.stream
        .write_all(&[0; 10_000])
        .expect("an open connection");
    let mut new = Vec::from_iter((0..20).map(|_| connect(&cluster)));
    let took = moved.elapsed();
    assert_timing!(Latency, took < PROMPTLY, "new connections took {took:?}");
    assert_reset(
        "source guard",
        vec![idle, busy],
        moved,
        Duration::from_secs(25),
    );
    for connection in &mut new {
        connection.exchange(10_000).expect("a new connection works");
    }
}
