//! The VIP owner's disk is full, failing or read-only. It reports this and gives up the VIP.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ha_tests::cluster::{Config, Plan};
use ha_tests::process::must;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::{disk, require_root, wait};

use crate::files::copy;

#[test]
fn a_holder_whose_disk_is_full_says_so_gives_way_and_comes_back() {
    require_root!("mount", "umount");
    let mut run = Watched::start(Plan {
        config: Config::print(&[1, 2, 3]),
        ..Plan::beside_others()
    });
    let holder = run.holder();
    run.cluster.stop_agent(holder);
    let machines = run.cluster.topology().dir().to_owned();
    let disk = Mount::over(&run.cluster.machine(holder).dir().join("data"), "size=48m");
    run.cluster.start_agent(holder);
    run.cluster.wait_for_all_serving();
    run.phase("the data is on a disk of its own");
    run.cluster.make_holder(holder, SOON);
    run.phase("the disk is full");
    disk.fill();
    let words = gives_way(run, holder, |_| disk.empty());
    // The mount kept the machines' directory from being removed.
    drop(disk);
    std::fs::remove_dir_all(machines).expect("nothing is left behind");
    assert!(
        words.contains("is full (No space left on device): free some space"),
        "it does not say that its disk is full:\n{words}"
    );
}

#[test]
fn a_holder_whose_disk_is_broken_says_so_gives_way_and_comes_back() {
    require_root!("cc");
    flushes_fail(libc::EIO, "Input/output error");
}

/// The kernel remounts a failing disk read-only.
#[test]
fn a_holder_whose_disk_has_become_read_only_says_so_gives_way_and_comes_back() {
    require_root!("cc");
    flushes_fail(libc::EROFS, "Read-only file system");
}

fn flushes_fail(errno: i32, said: &str) {
    let directory = tempfile::tempdir().expect("directory");
    let library = disk::library(directory.path()).expect("the guard looked for cc");
    let run = Watched::start(Plan {
        agent_env: disk::environment(&library),
        config: Config::print(&[1, 2, 3]),
        ..Plan::beside_others()
    });
    let holder = run.holder();
    disk::break_down(run.cluster.machine(holder), errno);
    let words = gives_way(run, holder, |run| {
        assert!(
            disk::was_hit(run.cluster.machine(holder)),
            "nothing was flushed, so nothing was tested"
        );
        disk::delay(run.cluster.machine(holder), Duration::ZERO);
        let note = run.cluster.machine(holder).dir().join("data/failed");
        let text = std::fs::read_to_string(&note).expect("the failure is noted with its boot");
        // Simulate a reboot. Without one, the agent refuses to start.
        std::fs::write(&note, format!("another boot\n{text}")).expect("the note");
    });
    assert!(
        words.contains(said),
        "it does not say what its disk has:\n{words}"
    );
}

/// Waits for a takeover, repairs the disk and restarts the agent. Returns its earlier log.
fn gives_way(mut run: Watched, holder: u8, mend: impl FnOnce(&Watched)) -> String {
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
                .holder()
                .filter(|now| *now != holder)
                .ok_or_else(|| run.cluster.agent(holder).tail())
        },
    );
    run.served_again();
    run.cluster.stop_agent(holder);
    let words = run.cluster.agent_log(holder);
    mend(&run);
    run.cluster.apply(&configs[0]).expect("a majority is there");
    run.cluster.start_agent(holder);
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
