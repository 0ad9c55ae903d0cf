//! Limits the memory of a process with `RLIMIT_DATA`, like a machine without overcommit.

use std::process::Command;

use crate::usage::writable;

/// For [`crate::cluster::Plan::agent_env`]. Stops the allocator from committing a gigabyte at once.
pub fn environment() -> Vec<(String, String)> {
    vec![("MIMALLOC_ARENA_EAGER_COMMIT".to_owned(), "0".to_owned())]
}

/// Allows the process only `bytes` more memory. Needs `prlimit`.
pub fn leave(process: u32, bytes: u64) {
    let limit = format!("--data={}", writable(process) + bytes);
    let set = Command::new("prlimit")
        .args(["--pid", &process.to_string(), &limit])
        .status();
    assert!(
        set.as_ref().is_ok_and(|s| s.success()),
        "prlimit {limit}: {set:?}"
    );
}
