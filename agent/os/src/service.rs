//! The agent's service under systemd or the Windows Service Control Manager: reports from the
//! running agent, and starting and stopping it.
//!
//! Without a service manager, reports are discarded. A report blocks while systemd is not reading.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

use std::time::Duration;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(windows)]
use windows as system;

#[cfg(target_os = "linux")]
pub(crate) use linux::show;
#[cfg(windows)]
pub(crate) use windows::restarts_after_failure;

pub use system::{
    COMMANDS, disable, is_supervised, is_system_stopping, notify, query, runtime_dir, start,
    stderr_is_journal, stop, watchdog_timeout,
};
#[cfg(windows)]
pub use windows::{
    EventLog, configure, program, register, register_event_source, run, unregister,
    unregister_event_source,
};

pub const NAME: &str = "ha-agent";
/// The exit code after which the service manager does not restart the agent.
pub const EXIT_NEEDS_ADMIN: u8 = 8;
/// How long a stop of the agent or a shutdown of the machine may wait for running jobs.
pub const JOBS_WAIT: Duration = Duration::from_secs(300);

/// This system's commands, for help and messages.
#[derive(Clone, Copy, Debug)]
pub struct Commands {
    /// Starts the service now and at every boot.
    pub enable: &'static str,
    pub start: &'static str,
    pub stop: &'static str,
    pub restart: &'static str,
    /// Shows the service's latest messages.
    pub logs: &'static str,
    /// Lists the listening ports with their processes.
    pub listeners: &'static str,
    /// Completes "run it ...".
    pub admin: &'static str,
}

/// The state of the service, according to the service manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    NotInstalled,
    Stopped,
    Starting,
    Running,
    Stopping,
}

/// What the service reports. The text is the status line that `systemctl status` shows.
#[derive(Clone, Copy, Debug)]
pub enum ServiceState<'a> {
    Ready,
    /// Also resets the watchdog.
    Alive(&'a str),
    Stopping(&'a str),
    /// Follows `Stopping`, and extends the time limit of the stop by [`JOBS_WAIT`].
    FinishingJobs(&'a str),
}
