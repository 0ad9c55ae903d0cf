//! Runs a child process as another user, without the agent's capabilities.

#![allow(
    unsafe_code,
    reason = "capabilities can only be dropped between fork and exec"
)]

use std::io;
use tokio::process::Command;

/// `_LINUX_CAPABILITY_VERSION_3` from `linux/capability.h`.
const CAPABILITY_VERSION: u32 = 0x2008_0522;

/// Sets the user and group of `command`. If the privileges cannot be dropped, it does not start.
///
/// The kernel clears capabilities on a change of user only if the old user is root, and the
/// packaged agent is not root. An action that is configured to run as root keeps them.
pub(super) fn run_as(command: &mut Command, user: u32, group: u32) {
    // This also clears the supplementary groups.
    command.uid(user).gid(group);
    if user != 0 {
        // SAFETY: the hook makes one system call. It neither allocates nor locks.
        unsafe { command.pre_exec(drop_capabilities) };
    }
}

/// Empties the effective, permitted and inheritable sets, and thereby the ambient set.
fn drop_capabilities() -> io::Result<()> {
    let mut header = [CAPABILITY_VERSION, 0];
    let sets = [[0_u32; 3]; 2];
    // SAFETY: the arrays have the layouts that capset(2) specifies. Process 0 is the caller.
    match unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
