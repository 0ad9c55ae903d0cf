//! SIGSTOP, SIGCONT and SIGKILL, and the restart policy of the systemd unit.

use super::not_the_parent;
use super::restart_error::RestartError;
use crate::service;
use rustix::process::{self, Signal};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

/// The values of `Restart=` with which systemd restarts a process that SIGKILL has ended.
const RESTARTING: [&str; 4] = ["always", "on-failure", "on-abnormal", "on-abort"];

/// A command that runs this program again, out of reach of Ctrl-C.
///
/// # Errors
/// None on Linux.
pub fn helper_command() -> io::Result<Command> {
    // This path names the running program even after an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command.process_group(0);
    Ok(command)
}

/// Suspends every thread of the parent process, whose ID is `pid`, for `length`.
///
/// # Errors
/// `pid` is not the parent, or it may not be signalled.
pub fn suspend_parent(pid: u32, length: Duration) -> io::Result<()> {
    let parent = || process::getppid().filter(|p| p.as_raw_nonzero().get().cast_unsigned() == pid);
    process::kill_process(parent().ok_or_else(|| not_the_parent(pid))?, Signal::STOP)?;
    std::thread::sleep(length);
    // If the parent has been killed, another process may have its ID.
    match parent() {
        Some(parent) => Ok(process::kill_process(parent, Signal::CONT)?),
        None => Ok(()),
    }
}

/// Ends this process without any cleanup.
pub fn kill_self() -> ! {
    process::kill_process(process::getpid(), Signal::KILL).ok();
    // The first process of a container ignores its own SIGKILL.
    std::process::abort()
}

/// Checks that the service manager restarts this process after [`kill_self`]. Blocks.
///
/// # Errors
/// Why it does not, or why that is not known.
pub fn check_restart() -> Result<(), RestartError> {
    if !service::is_supervised() {
        return Err(RestartError::NotAService { manager: "systemd" });
    }
    let shown = service::show("MainPID,Restart");
    let shown = shown.map_err(RestartError::ReadPolicy)?;
    restarts(&shown, std::process::id())
}

fn restarts(shown: &str, pid: u32) -> Result<(), RestartError> {
    let value = |key| shown.lines().find_map(|line| line.strip_prefix(key));
    if value("MainPID=") != Some(&pid.to_string()) {
        return Err(RestartError::NotMainProcess);
    }
    match value("Restart=").unwrap_or("no") {
        policy if RESTARTING.contains(&policy) => Ok(()),
        policy => Err(RestartError::Policy(policy.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_main_process_of_a_restarting_unit_may_be_killed() {
        assert!(restarts("Restart=always\nMainPID=7\n", 7).is_ok());
        for shown in [
            "Restart=always\nMainPID=70\n",
            "Restart=no\nMainPID=7\n",
            "Restart=on-success\nMainPID=7\n",
            "",
        ] {
            assert!(restarts(shown, 7).is_err(), "{shown}");
        }
    }

    #[test]
    fn only_the_parent_is_suspended() {
        // Linux allocates no process ID above 2^22.
        let error = suspend_parent(1 << 23, Duration::ZERO).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
}
