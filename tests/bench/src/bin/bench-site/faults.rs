//! Disks that can fill up and clocks that can step. Both are set up before any process starts.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use ha_tests::netns::Machine;
use ha_tests::preload;
use ha_tests::process::must;

const FAKETIME: &str = "faketime/libfaketimeMT.so.1";
const OFFSET_FILE: &str = "clock-offset";

/// A tmpfs that is unmounted on drop.
pub struct Disk(PathBuf);

impl Disk {
    pub fn mount(directory: PathBuf) -> Disk {
        fs::create_dir(&directory).expect("a mount point");
        let path = directory.display().to_string();
        // An agent warns if less than 256 MB is free.
        let options = "size=384m,mode=700";
        must(
            &["mount", "-t", "tmpfs", "-o", options, "ha-test", &path],
            "",
        );
        Disk(directory)
    }

    pub fn fill(&self) {
        let mut filler = File::create(self.0.join("filler")).expect("a filler file");
        let error = io::copy(&mut io::repeat(0), &mut filler).expect_err("the input is endless");
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }

    pub fn free(&self) {
        fs::remove_file(self.0.join("filler")).expect("the filler file is removed");
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // `umount` prints its own errors. A second panic in a failed run would abort all runs.
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

/// Preloads libfaketime into the machine's processes. The host's clock never changes.
pub fn fake_clock(machine: &Machine) {
    let library = fs::read_dir("/usr/lib")
        .expect("/usr/lib is readable")
        .flatten()
        .map(|entry| entry.path().join(FAKETIME))
        .find(|path| path.is_file())
        .unwrap_or_else(|| {
            panic!("/usr/lib/*/{FAKETIME} is missing: install the libfaketime package")
        });
    set_clock_offset(machine, "+0");
    machine.set_environment(vec![
        ("LD_PRELOAD", library.into()),
        (
            "FAKETIME_TIMESTAMP_FILE",
            machine.dir().join(OFFSET_FILE).into(),
        ),
        ("FAKETIME_CACHE_DURATION", "1".into()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ("FAKETIME_DISABLE_SHM", "1".into()),
        ("NO_FAKE_STAT", "1".into()),
    ]);
}

/// `offset` is in libfaketime's syntax, such as `+55d`.
pub fn set_clock_offset(machine: &Machine, offset: &str) {
    preload::configure(machine, OFFSET_FILE, offset);
}
