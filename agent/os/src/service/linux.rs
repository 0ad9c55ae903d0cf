//! The systemd notification protocol, sd_notify(3).

mod control;

pub(crate) use control::show;
pub use control::{disable, query, start, stop};

use super::{Commands, ServiceState};
use sd_notify::NotifyState::{ExtendTimeoutUsec, Ready, Status, Stopping, Watchdog};
use std::time::Duration;

pub const COMMANDS: Commands = Commands {
    enable: "systemctl enable --now ha-agent",
    start: "systemctl start ha-agent",
    stop: "systemctl stop ha-agent",
    restart: "systemctl restart ha-agent",
    logs: "journalctl -u ha-agent",
    listeners: "ss -ltnp",
    admin: "as root",
};

/// The unit's `TimeoutStopSec`, which covers the other steps of a stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// Whether a service manager listens for reports.
pub fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Always false: systemd stops the agent and the applications in parallel, which is too late to
/// drain. `ha-agent-shutdown.service` announces the shutdown before that.
pub fn is_system_stopping() -> bool {
    false
}

/// How long the service manager waits for [`ServiceState::Alive`] before it kills the service.
pub fn watchdog_timeout() -> Option<Duration> {
    sd_notify::watchdog_enabled()
}

/// Sends a report. A failure is only logged.
pub fn notify(state: ServiceState<'_>) {
    let sent = match state {
        ServiceState::Ready => sd_notify::notify(&[Ready]),
        ServiceState::Alive(status) => sd_notify::notify(&[Watchdog, Status(status)]),
        ServiceState::Stopping(status) => sd_notify::notify(&[Stopping, Status(status)]),
        ServiceState::FinishingJobs(status) => {
            // systemd counts the new limit from this message.
            let limit = (super::JOBS_WAIT + STOP_TIMEOUT).as_micros() as u32;
            sd_notify::notify(&[ExtendTimeoutUsec(limit), Status(status)])
        }
    };
    if let Err(error) = sent {
        tracing::debug!(%error, "service manager notification failed");
    }
}

/// Whether standard error is connected to the systemd journal.
pub fn stderr_is_journal() -> bool {
    let (Ok(journal), Ok(stderr)) = (
        std::env::var("JOURNAL_STREAM"),
        rustix::fs::fstat(std::io::stderr()),
    ) else {
        return false;
    };
    journal == format!("{}:{}", stderr.st_dev, stderr.st_ino)
}

/// The directory that the service manager keeps for the agent until the next reboot.
pub fn runtime_dir() -> Option<std::path::PathBuf> {
    std::env::var_os("RUNTIME_DIRECTORY").map(Into::into)
}
