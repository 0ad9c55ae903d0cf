//! The VIP owner's disk is full, failing or read-only. It reports this, and gives up the VIP if
//! the other nodes can write.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ha_tests::client::{Outcome, many};
use ha_tests::cluster::{Cluster, Config, Mode, Plan, Timing};
use ha_tests::process::must;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::{disk, require_root, survivor, wait};

use crate::files::copy;

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_reports_a_full_disk_hands_over_and_recovers() {
    require_root!("mount", "umount");
    let mut run = Watched::start(Plan {
        config: Config::print(&[1, 2, 3]),
        ..Plan::beside_others().on_disk()
    });
    let owner = run.owner();
    run.cluster.stop_agent(owner);
    let machines = run.cluster.topology().dir().to_owned();
    let disk = Mount::over(&run.cluster.machine(owner).dir().join("data"), "size=48m");
    run.cluster.start_agent(owner);
    run.cluster.wait_for_all_serving();
    run.phase("the data is on a disk of its own");
    run.cluster.make_owner(owner, SOON);
    run.phase("the disk is full");
    disk.fill();
    let words = gives_way(run, owner, |_| disk.empty());
    // The mount kept the machines' directory from being removed.
    drop(disk);
    std::fs::remove_dir_all(machines).expect("nothing is left behind");
    assert!(
        words.contains("is full") && words.contains("free some space"),
        "it does not say that its disk is full:\n{words}"
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_reports_a_broken_disk_hands_over_and_recovers() {
    require_root!("cc");
    flushes_fail(libc::EIO, "Input/output error");
}

/// The kernel remounts a failing disk read-only.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_reports_a_read_only_disk_hands_over_and_recovers() {
    require_root!("cc");
    flushes_fail(libc::EROFS, "Read-only file system");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_vip_stays_in_service_when_every_disk_is_full() {
    require_root!("mount", "umount");
    every_disk_fills(Mode::Proxy);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_mode_stays_in_service_when_every_disk_is_full() {
    require_root!("mount", "umount");
    every_disk_fills(Mode::Direct);
}

fn every_disk_fills(mode: Mode) {
    let mut plan = Plan {
        as_service: false,
        ..mode.plan(5022)
    };
    plan.config.timing = Timing::Wan;
    plan.config.backends[0].settings += "persistence = { expire = \"30m\" }\n";
    let mut cluster = Cluster::machines_only(plan);
    let disks = [1, 2, 3].map(|node| {
        cluster.start_server(node);
        std::fs::create_dir(cluster.data(node)).expect("a directory");
        Mount::over(&cluster.data(node), "size=48m,mode=700")
    });
    cluster.init_three();
    cluster.wait_for_all_serving();
    let (owner, observer) = (cluster.wait_for_agreed_owner(SOON), cluster.observe());
    warns_of(&cluster, owner, &["MB free"]);
    disks[usize::from(owner) - 1].fill();
    let others = (1..).zip(&disks).filter(|(node, _)| *node != owner);
    others.for_each(|(_, disk)| disk.fill());
    warns_of(
        &cluster,
        owner,
        &["1/data is full", "2/data is full", "3/data is full"],
    );

    let mut config = cluster.plan.config.clone();
    config.further = "# padding\n".repeat(50_000);
    let mut acknowledged = 1;
    for port in 6000.. {
        config.frontends[0].listeners = format!("5022, {port}");
        if cluster.apply(&config).is_err() {
            break;
        }
        acknowledged += 1;
        assert!(acknowledged < 50, "the full disks take every change");
    }
    // A stalled log makes a leader give up after 30 s.
    let mut clients = 0;
    wait::throughout("service for new clients", Duration::from_secs(35), || {
        std::thread::sleep(Duration::from_secs(1));
        clients += 1;
        let served = many::ask(
            cluster.topology().client(1),
            clients,
            cluster.address(),
            SOON,
        );
        let is_served = served.values().all(|o| matches!(o, Outcome::Answered(_)));
        (is_served && cluster.owners() == [owner])
            .then_some(())
            .ok_or(format!("{served:?}"))
    });
    assert!(
        cluster
            .agent_log(owner)
            .contains("cannot write the Raft log")
    );
    warns_of(&cluster, cluster.other_than(owner), &["is full"]);
    assert!(!cluster.agent_log(owner).contains("failed to send RaftMsg"));

    disks.iter().for_each(Mount::empty);
    wait::until("changes to work again", 4 * SOON, || {
        // This is the part of the service manager.
        for node in 1..=3 {
            if cluster.agent_ended(node) {
                cluster.start_agent(node);
            }
        }
        cluster.token(owner, &[])
    });
    let version = cluster.cli_json(&["status"]).expect("status")["config_version"].as_u64();
    assert!(version >= Some(acknowledged), "{version:?}");
    observer.finish().assert_single_owner();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_last_server_starts_twice_on_a_full_disk() {
    require_root!("mount", "umount");
    let mut cluster = Cluster::machines_only(Plan {
        nodes: 1,
        first_members: 1,
        as_service: false,
        ports: vec![5022],
        config: Config::simple(5022, &[1]),
        ..Plan::beside_others()
    });
    cluster.start_server(1);
    std::fs::create_dir(cluster.data(1)).expect("a directory");
    let disk = Mount::over(&cluster.data(1), "size=48m,mode=700");
    cluster.init(1);
    let wait_for_reserve = |cluster: &Cluster| {
        wait::until("a complete reserve", SOON, || {
            let file = std::fs::metadata(disk.0.join("reserve")).map_err(|e| e.to_string())?;
            if file.len() == 6 << 20 {
                return Ok(());
            }
            Err(format!("{} bytes\n{}", file.len(), cluster.agent_log(1)))
        })
    };
    wait_for_reserve(&cluster);
    cluster.wait_for_all_serving();

    // There is room for the start, but not for the trial copy of the log as well.
    cluster.stop_agent(1);
    let room = disk.0.join("room");
    std::fs::write(&room, vec![1; 1600 << 10]).expect("a file");
    std::fs::write(disk.0.join("log/padding"), vec![1; 128 << 10]).expect("a longer log");
    disk.fill();
    std::fs::remove_file(room).expect("that file");
    cluster.start_agent(1);
    drop(survivor::client(&cluster, 1));
    wait_for_reserve(&cluster);

    for _ in 0..2 {
        cluster.stop_agent(1);
        disk.fill();
        cluster.start_agent(1);
        drop(survivor::client(&cluster, 1));
    }
    warns_of(
        &cluster,
        1,
        &["is full", "cannot write the connection history"],
    );
    let log = cluster.agent_log(1);
    assert!(!log.contains("being written again"), "{log}");
    disk.empty();
    wait_for_reserve(&cluster);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_reports_that_its_files_are_gone() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others().on_disk());
    std::fs::remove_dir_all(cluster.data(2).join("log")).expect("the log");
    std::fs::write(cluster.data(3).join("identity.json"), "{").expect("the identity");
    warns_of(
        &cluster,
        1,
        &["the Raft log is gone", "identity.json is damaged"],
    );
}

/// Waits until `status --check` is WARNING, and status has these texts.
#[track_caller]
fn warns_of(cluster: &Cluster, node: u8, texts: &[&str]) {
    wait::until(&format!("a warning of {texts:?}"), 2 * SOON, || {
        let status = cluster.cli_at(node, &["status"], SOON).text();
        let check = cluster.cli_at(node, &["status", "--check"], SOON);
        let warns = check.code == Some(1) && texts.iter().all(|text| status.contains(text));
        warns.then_some(()).ok_or(check.text())
    });
}

fn flushes_fail(errno: i32, output: &str) {
    let directory = tempfile::tempdir().expect("directory");
    let library = disk::library(directory.path()).expect("the guard looked for cc");
    let run = Watched::start(Plan {
        agent_env: disk::environment(&library),
        config: Config::print(&[1, 2, 3]),
        ..Plan::beside_others().on_disk()
    });
    let owner = run.owner();
    disk::break_down(run.cluster.machine(owner), errno);
    let words = gives_way(run, owner, |run| {
        assert!(
            disk::was_hit(run.cluster.machine(owner)),
            "nothing was flushed, so nothing was tested"
        );
        disk::delay(run.cluster.machine(owner), Duration::ZERO);
        let note = run.cluster.machine(owner).dir().join("data/failed");
        let text = std::fs::read_to_string(&note).expect("the failure is noted with its boot");
        // Simulate a reboot. Without one, the agent refuses to start.
        std::fs::write(&note, format!("another boot\n{text}")).expect("the note");
    });
    assert!(
        words.contains(output),
        "it does not say what its disk has:\n{words}"
    );
}

/// Waits for a takeover, repairs the disk and restarts the agent. Returns its earlier log.
fn gives_way(mut run: Watched, owner: u8, mend: impl FnOnce(&Watched)) -> String {
    // The store reuses its own free space first, so small writes can succeed on a full disk.
    let configs = [&[1, 2, 3][..], &[1, 2]].map(|nodes| Config {
        further: "# padding\n".repeat(5000),
        ..Config::print(nodes)
    });
    let mut turns = 0;
    wait::until(
        "another node to take over from one that cannot write",
        Duration::from_secs(40),
        || {
            // Force a write.
            turns += 1;
            let _ = run.cluster.apply(&configs[turns % 2]);
            run.cluster
                .owner()
                .filter(|now| *now != owner)
                .ok_or_else(|| run.cluster.agent(owner).tail())
        },
    );
    run.served_again();
    run.cluster.stop_agent(owner);
    let words = run.cluster.agent_log(owner);
    mend(&run);
    run.cluster.apply(&configs[0]).expect("a majority is there");
    run.cluster.start_agent(owner);
    run.cluster.wait_for_all_serving();
    run.served_again();
    run.finish();
    words
}

/// A tmpfs mounted over a directory, with a copy of its contents.
struct Mount(PathBuf);

impl Mount {
    fn over(directory: &Path, options: &str) -> Mount {
        let before = directory.with_file_name("data-before");
        std::fs::rename(directory, &before).expect("the data aside");
        std::fs::create_dir(directory).expect("a place");
        must(
            &[
                "mount",
                "-t",
                "tmpfs",
                "-o",
                options,
                "ha-test",
                &directory.to_string_lossy(),
            ],
            "",
        );
        copy(&before, directory, &[]);
        Mount(directory.to_owned())
    }

    fn fill(&self) {
        let filler = std::fs::File::create(self.0.join("filler")).expect("a file");
        let mut at = 0;
        while filler.write_at(&[0x5a; 4096], at).is_ok_and(|n| n > 0) {
            at += 4096;
        }
    }

    fn empty(&self) {
        std::fs::remove_file(self.0.join("filler")).expect("the filler");
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        must(&["umount", "--lazy", &self.0.to_string_lossy()], "");
    }
}
