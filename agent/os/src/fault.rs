//! Suspends and kills the agent, for a failover drill.
//!
//! A suspended process cannot resume itself, so a child of the same program does both.

#[cfg(target_os = "linux")]
mod linux;
mod restart_error;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

pub use platform::{check_restart, helper_command, kill_self, suspend_parent};
pub use restart_error::RestartError;

use std::io;

fn not_the_parent(pid: u32) -> io::Error {
    let text = format!("process {pid} is not the parent of this process");
    io::Error::new(io::ErrorKind::InvalidInput, text)
}
