//! `ha-cli drill`: complete, interrupted, abandoned, refused, on two servers and under systemd.

use std::net::SocketAddr;
use std::time::Duration;

use ha_tests::booted::{Booted, Switch};
use ha_tests::carry_over::{self, Connection};
use ha_tests::cluster::{Cluster, Plan, agent_program, cli_program};
use ha_tests::drill::{Drill, assert_passed, supervised};
use ha_tests::observer::Observer;
use ha_tests::process::must;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

fn acquisitions(cluster: &Cluster) -> usize {
    let text = "acquired the virtual IP";
    let events = cluster.cli(&["events", "--grep", text]).expect("events");
    events.matches(text).count()
}

/// Asks the VIP owner, because a node that has just been suspended still lacks quorum.
fn is_locked(cluster: &Cluster) -> bool {
    let owner = cluster.wait_for_agreed_owner(SOON);
    let status = cluster.cli_at(owner, &["status"], SOON).ok();
    let status = status.expect("status");
    status.contains("maintenance-lock")
}

/// Runs a complete drill and an interrupted one on the nodes of `plan`.
fn complete_and_interrupted(plan: Plan) {
    let mut cluster = Cluster::start(supervised(plan));
    let initial = cluster.wait_for_agreed_owner(SOON);
    // The drill must pause the failback, which would take the VIP back during a step.
    let failback = format!(
        "[cluster]\nfailback = \"auto\"\nprefer = \"node-{initial}\"\nfailback_after = \"100ms\"\n"
    );
    let file = cluster.write_config(&cluster.plan.config);
    let text = cluster
        .plan
        .config
        .to_toml()
        .replacen("[cluster]\n", &failback, 1);
    std::fs::write(&file, text).expect("cluster.toml");
    cluster.cli(&["apply", "--yes", &file]).expect("apply");
    let (vip, acquired_before) = (cluster.plan.vip(), acquisitions(&cluster));
    let observer = Observer::start(cluster.topology(), &[vip]);

    let (code, printed) = Drill::start(&cluster, initial, "json", &[]).finish(&mut cluster);
    assert_passed(&printed, 3);
    assert_eq!((code, cluster.owner()), (Some(0), Some(initial)));
    let audited = cluster
        .cli(&["events", "--grep", "failover drill: "])
        .expect("events");
    for fault in [
        "handing the VIP over",
        "suspending the agent",
        "killing the agent",
    ] {
        assert!(audited.matches(fault).count() >= 3, "{fault}: {audited}");
    }
    let status = cluster.cli_json(&["status"]).expect("status");
    assert_eq!(status["sessions_total"], 0, "a probe has reached a server");

    wait::until("the status to be OK", SOON, || {
        cluster.cli(&["status", "--check"])
    });

    let drill = Drill::start(&cluster, initial, "table", &["--step", "suspend"]);
    drill.wait_for_progress("suspending the agent");
    drill.process.signal(libc::SIGINT);
    let (code, printed) = drill.finish(&mut cluster);
    println!("{printed}");
    assert!(printed.contains("Drill interrupted: 1 passed, 0 failed, 2 skipped"));
    assert_eq!((code, cluster.owner()), (Some(5), Some(initial)));
    assert!(!is_locked(&cluster));
    let launcher = cluster.cli_launcher(initial);
    let as_text = |words: [&str; 2]| {
        let line = Vec::from_iter(launcher.iter().map(String::as_str).chain(words));
        cluster.machine(initial).run(&line, SOON).ok()
    };
    let stored = as_text(["drills", "1"]).expect("the first report");
    assert!(stored.contains("Drill passed: 9 passed"), "{stored}");
    assert!(stored.contains("test connection open: 3 of 3"), "{stored}");
    let outages = as_text(["outages", "--csv"]).expect("outages");
    assert!(outages.contains(",total,"), "{outages}");
    assert!(outages.contains(",\"drill\","), "{outages}");
    // A double answer that the drill has missed would add two changes on the wire.
    let (seen, moves) = (observer.finish(), acquisitions(&cluster) - acquired_before);
    assert!(
        (11..=moves).contains(&seen.changes_of_hand(vip)),
        "{moves} moves: {seen}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_passes_and_restores_the_owner_also_when_interrupted() {
    require_root!();
    complete_and_interrupted(Plan::default());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_passes_in_packet_mode() {
    require_root!();
    complete_and_interrupted(Plan {
        vip: "packet",
        ..Plan::default()
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_on_two_servers_tests_the_survivor() {
    require_root!();
    let mut cluster = Cluster::start(ha_tests::survivor::plan(2, "kernel"));
    let initial = cluster.wait_for_agreed_owner(SOON);
    wait::until("the plan", Duration::from_secs(60), || {
        let plan = cluster.cli_at(initial, &["drill"], SOON).stderr;
        let has_downtime = plan.contains("the VIP is down for about");
        has_downtime.then_some(()).ok_or(plan)
    });
    let node = format!("node-{initial}");
    let words = ["--node", &node, "--step", "suspend"];
    let (code, printed) = Drill::start(&cluster, initial, "table", &words).finish(&mut cluster);
    assert!(printed.contains("without quorum: 1 of 1"), "{printed}");
    assert_eq!(code, Some(0), "{printed}");
    assert_eq!(cluster.wait_for_agreed_owner(SOON), initial);
    wait::until("the status to be OK", SOON, || {
        cluster.cli(&["status", "--check"])
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_reports_a_double_answer_and_refuses_a_weak_cluster() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let unconfirmed = cluster.cli_at(owner, &["drill"], SOON);
    assert_eq!(unconfirmed.code, Some(2), "{}", unconfirmed.stderr);
    let skipped = "skip the step `kill`: nothing is known to restart the agent";
    assert!(
        unconfirmed.stderr.contains(skipped),
        "{}",
        unconfirmed.stderr
    );

    let intruder = cluster.topology().client(1).namespace().to_owned();
    let vip = format!("{}/32", cluster.plan.vip());
    let change = |verb| {
        must(
            &["ip", "-n", &intruder, "address", verb, &vip, "dev", "eth0"],
            "",
        )
    };
    change("add");
    let (code, printed) = Drill::start(&cluster, owner, "table", &[]).finish(&mut cluster);
    change("del");
    println!("{printed}");
    assert_eq!(code, Some(1));
    assert!(printed.contains("handover: double answer: ") && printed.contains("answer ARP for"));
    assert!(printed.contains("Drill failed: 0 passed, 1 failed, 8 skipped"));
    assert!(!is_locked(&cluster));

    cluster.kill_process(cluster.other_than(owner));
    wait::until("the drill to be refused", SOON, || {
        let output = cluster.cli_at(owner, &["drill"], SOON);
        let is_refused = output.code == Some(4) && output.stderr.contains("cannot start the drill");
        is_refused.then_some(()).ok_or(output.stderr)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_leader_restores_the_owner_after_an_abandoned_drill() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let initial = cluster.wait_for_agreed_owner(SOON);
    let mut drill = Drill::start(&cluster, initial, "table", &["--step", "suspend"]);
    cluster.wait_for_other_owner(initial, SOON);
    drill.process.kill();
    assert!(is_locked(&cluster));
    wait::until("the initial owner", Duration::from_secs(60), || {
        std::thread::sleep(Duration::from_millis(500));
        let events = cluster.cli(&["events", "--grep", "lock"])?;
        let is_over = events.contains("released") && cluster.owner() == Some(initial);
        is_over.then_some(()).ok_or(events)
    });
}

/// The unit's sandbox must allow the suspension and the query of the restart policy.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drill_passes_under_the_packaged_systemd_unit() {
    require_root!(
        "strip",
        "unshare",
        "nsenter",
        "pivot_root",
        "systemd-run",
        "dbus-daemon"
    );
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let switch = Switch::start(dirs[0].path());
    let mut machines: Vec<Booted> = Vec::new();
    for (number, dir) in (1..).zip(&dirs) {
        let machine = match Booted::boot(dir.path()) {
            Ok(machine) => machine,
            Err(why) => return ha_tests::guard::skip(&format!("needs to boot systemd: {why}")),
        };
        switch.connect(&machine, number);
        start_service(&machine, number, machines.first());
        machines.push(machine);
    }
    let first = &machines[0];
    wait::until("the plan", Duration::from_secs(60), || {
        let output = first.run(&["ha-cli", "drill"]).stderr;
        output
            .contains("The drill has 9 steps")
            .then_some(())
            .ok_or(output)
    });
    let script = "ha-cli --output json drill --yes >/run/drill.tmp; mv /run/drill.tmp /run/drill";
    first.must(&["systemd-run", "sh", "-c", script]);
    let printed = wait::until("the report", Duration::from_secs(240), || {
        std::fs::read_to_string(first.path("/run/drill")).map_err(|error| error.to_string())
    });
    assert_passed(&printed, 3);
    for machine in &machines {
        let restarts = machine.must(&["systemctl", "show", "--property=NRestarts", "ha-agent"]);
        assert_eq!(restarts.trim(), "NRestarts=1");
    }
}

/// Installs the agent with the packaged unit, and creates a cluster or joins that of `member`.
fn start_service(machine: &Booted, number: u8, member: Option<&Booted>) {
    let write = |file, text: &str| std::fs::write(machine.path(file), text).expect("a file");
    for (from, to) in [
        (agent_program(), "/usr/bin/ha-agent"),
        (cli_program(), "/usr/bin/ha-cli"),
    ] {
        must(
            &["strip", "-o", &machine.path(to).to_string_lossy(), &from],
            "",
        );
    }
    machine.must(&["mkdir", "-p", "/etc/ha-agent", "/etc/sysusers.d"]);
    write(
        "/etc/systemd/system/ha-agent.service",
        include_str!("../../../packaging/ha-agent.service"),
    );
    write(
        "/etc/sysusers.d/ha-agent.conf",
        include_str!("../../../packaging/ha-agent.sysusers"),
    );
    machine.must(&["systemd-sysusers"]);
    write(
        "/etc/ha-agent/agent.toml",
        &format!(
            "name = \"node-{number}\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.79.0.{number}:7400\"\n"
        ),
    );
    if let Some(member) = member {
        let made = member.must(&["ha-cli", "--output", "json", "token", "create"]);
        let made: serde_json::Value = serde_json::from_str(&made).expect("JSON");
        let token = made["token"].as_str().expect("a token");
        machine.must(&["ha-agent", "join", "10.79.0.1:7400", "--token", token]);
    } else {
        write("/etc/ha-agent/cluster.toml", ONE_PORT);
        machine.must(&[
            "ha-agent",
            "init",
            "--cluster",
            "/etc/ha-agent/cluster.toml",
        ]);
    }
    machine.must(&["systemctl", "start", "ha-agent"]);
}

const ONE_PORT: &str = r#"
virtual_ip = [{ name = "v", address = "10.79.0.100/24" }]
frontend = [{ name = "f", virtual_ip = "v", listeners = [5022], backend = "b" }]
[[backend]]
name = "b"
server = [{ name = "s", address = "10.79.0.1", port = 9 }]
"#;

/// Each old owner has handed over before, and runs again when its report is written.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_reports_count_the_sessions_that_a_drill_cuts() {
    require_root!();
    let mut cluster = Cluster::start(supervised(carry_over::plan("kernel", &[1, 2, 3])));
    let owner = carry_over::wait_for_fault_tolerance(&cluster);
    let mut cut = 0;
    for (step, lost) in [("handover", 0), ("suspend", 9), ("kill", 9)] {
        let client = cluster.topology().client(1);
        let from = SocketAddr::new(client.ip(), 0);
        let connect = |_| Connection::open(client.namespace(), from, cluster.address());
        let open: Result<Vec<_>, _> = (0..9).map(connect).collect();
        let mut open = open.expect("nine connections");
        // The connections are idle 2 s after their banner, which the other nodes hear within a second.
        std::thread::sleep(Duration::from_secs(3));
        Drill::start(&cluster, owner, "json", &["--step", step]).finish(&mut cluster);
        open.retain_mut(|connection| connection.exchange(1).is_ok());
        assert_eq!(9 - open.len(), lost, "{step}");
        cut += lost as u64;
        wait::until(&format!("{cut} lost sessions after {step}"), SOON, || {
            let all = cluster.cli_json(&["failovers"])?;
            let reports = all["failovers"].as_array().into_iter().flatten();
            let moves = reports.filter(|report| report["kind"] == "holder");
            let counts = Vec::from_iter(moves.map(|report| report["sessions_lost"].as_u64()));
            let total: Option<u64> = counts.iter().copied().sum();
            (total == Some(cut))
                .then_some(())
                .ok_or(format!("{counts:?}"))
        });
    }
}
