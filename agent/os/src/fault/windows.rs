//! Process suspension and termination, and the recovery actions of the service.

use super::not_the_parent;
use super::restart_error::RestartError;
use crate::service;
use crate::windows::owned;
use std::io;
use std::os::windows::io::AsRawHandle as _;
use std::os::windows::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;
use windows_sys::Win32::Foundation::{HANDLE, NTSTATUS, RtlNtStatusToDosError};
use windows_sys::Win32::System::Diagnostics::ToolHelp::{
    CreateToolhelp32Snapshot, PROCESSENTRY32W, Process32FirstW, Process32NextW, TH32CS_SNAPPROCESS,
};
use windows_sys::Win32::System::Threading::{
    DETACHED_PROCESS, GetCurrentProcess, OpenProcess, PROCESS_SUSPEND_RESUME, TerminateProcess,
};

// Win32 can only suspend single threads, which misses those that start meanwhile.
#[link(name = "ntdll")]
unsafe extern "system" {
    fn NtSuspendProcess(process: HANDLE) -> NTSTATUS;
    fn NtResumeProcess(process: HANDLE) -> NTSTATUS;
}

/// A command that runs this program again without a console, whose Ctrl+C would end it.
///
/// # Errors
/// The program's path is unknown.
pub fn helper_command() -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.creation_flags(DETACHED_PROCESS);
    Ok(command)
}

/// Suspends every thread of the parent process, whose ID is `pid`, for `length`.
///
/// # Errors
/// `pid` is not the parent, or Windows refuses.
pub fn suspend_parent(pid: u32, length: Duration) -> io::Result<()> {
    if parent_id()? != pid {
        return Err(not_the_parent(pid));
    }
    // SAFETY: the call returns a new handle or null.
    let parent = unsafe { owned(OpenProcess(PROCESS_SUSPEND_RESUME, 0, pid)) }?;
    // SAFETY: the handle is open and has the right that the call needs.
    let suspended = check_status(unsafe { NtSuspendProcess(parent.as_raw_handle()) });
    if suspended.is_ok() {
        std::thread::sleep(length);
    }
    // A failed call may have suspended some threads. Resuming a running thread has no effect.
    // SAFETY: as above.
    let resumed = check_status(unsafe { NtResumeProcess(parent.as_raw_handle()) });
    suspended.and(resumed)
}

fn check_status(status: NTSTATUS) -> io::Result<()> {
    if status >= 0 {
        return Ok(());
    }
    // SAFETY: the call takes and returns plain values.
    let code = unsafe { RtlNtStatusToDosError(status) };
    Err(io::Error::from_raw_os_error(code.cast_signed()))
}

fn parent_id() -> io::Result<u32> {
    // SAFETY: the call returns a new handle or `INVALID_HANDLE_VALUE`.
    let snapshot = unsafe { owned(CreateToolhelp32Snapshot(TH32CS_SNAPPROCESS, 0)) }?;
    let mut entry = PROCESSENTRY32W {
        dwSize: size_of::<PROCESSENTRY32W>() as u32,
        ..Default::default()
    };
    // SAFETY: the snapshot is open, and `entry` states its own size.
    let mut more = unsafe { Process32FirstW(snapshot.as_raw_handle(), &raw mut entry) };
    while more != 0 {
        if entry.th32ProcessID == std::process::id() {
            return Ok(entry.th32ParentProcessID);
        }
        // SAFETY: as above.
        more = unsafe { Process32NextW(snapshot.as_raw_handle(), &raw mut entry) };
    }
    Err(io::Error::last_os_error())
}

/// Ends this process without any cleanup, which the Service Control Manager treats as a crash.
pub fn kill_self() -> ! {
    // SAFETY: the pseudo handle is always valid.
    unsafe { TerminateProcess(GetCurrentProcess(), 1) };
    std::process::abort()
}

/// Checks that the service manager restarts this process after [`kill_self`]. Blocks.
///
/// # Errors
/// Why it does not, or why that is not known.
pub fn check_restart() -> Result<(), RestartError> {
    if !service::is_supervised() {
        return Err(RestartError::NotAService { manager: "Windows" });
    }
    match service::restarts_after_failure() {
        Ok(true) => Ok(()),
        Ok(false) => Err(RestartError::RecoveryActions),
        Err(error) => Err(RestartError::ReadRecoveryActions(error)),
    }
}
