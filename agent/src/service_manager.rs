//! Reports the agent's state to the service manager: systemd or the Service Control Manager.
//!
//! If the driver stops responding, the reports stop and the service's watchdog ends the agent.

#[cfg(windows)]
mod windows;

#[cfg(windows)]
pub use windows::run_as_service;

use ha_core::control::controller::{Controller, RaftRole};
use ha_node::driver::DriverHandle;
use ha_node::environment::Clock;
use ha_os::service::{self, ServiceState};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The longest time between two reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum number of reports per watchdog timeout.
const REPORTS_PER_TIMEOUT: u32 = 3;
const FINISHING_JOBS: &str = "stopping: waiting for running jobs to finish";

/// Keeps the periodic report from replacing [`FINISHING_JOBS`].
static IS_FINISHING_JOBS: AtomicBool = AtomicBool::new(false);

/// # Errors
/// Always: under systemd the agent runs as an ordinary program.
#[cfg(not(windows))]
pub fn run_as_service(
    _config: std::path::PathBuf,
    _agent: impl FnOnce() -> Result<(), crate::BoxError> + Send + 'static,
    _exit_code: fn(&crate::BoxError) -> u8,
) -> std::io::Result<()> {
    let text = "--service is for the Windows service: omit it";
    Err(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
}

pub fn ready() {
    service::notify(ServiceState::Ready);
}

pub fn stopping() {
    service::notify(ServiceState::Stopping("handing over and stopping"));
}

/// Shows that the stop waits for jobs, and asks for the time to do so.
pub fn finishing_jobs() {
    IS_FINISHING_JOBS.store(true, Ordering::Relaxed);
    service::notify(ServiceState::FinishingJobs(FINISHING_JOBS));
}

/// Resets the watchdog until the driver ends. Returns at once if there is no service manager.
pub async fn report_until_stopped(clock: &dyn Clock, driver: DriverHandle) {
    if !service::is_supervised() {
        return;
    }
    let interval = service::watchdog_timeout().map_or(REPORT_INTERVAL, |timeout| {
        (timeout / REPORTS_PER_TIMEOUT).min(REPORT_INTERVAL)
    });
    while let Some(status) = driver.ask(summary).await {
        alive(status).await;
        clock.sleep(interval).await;
    }
}

/// Resets the watchdog and sets the line that `systemctl status` shows.
pub async fn alive(status: String) {
    // Sending blocks if the service manager does not read.
    tokio::task::spawn_blocking(move || service::notify(ServiceState::Alive(&status)))
        .await
        .ok();
}

/// One line for `systemctl status`.
fn summary(c: &Controller) -> String {
    if IS_FINISHING_JOBS.load(Ordering::Relaxed) {
        return FINISHING_JOBS.to_owned();
    }
    let raft = c.raft();
    match (c.holding(), raft.role, raft.leader) {
        (Some(held), ..) => format!("owns the virtual IP in epoch {}", held.epoch),
        _ if c.serving_without_quorum().is_some() => {
            "serving without quorum: see `ha-cli status`".to_owned()
        }
        (None, RaftRole::Leader, _) => {
            "leader, but does not own the virtual IP: see `ha-cli explain vip`".to_owned()
        }
        (None, _, Some(leader)) => format!("following leader {}", c.facts().node_name(leader)),
        (None, _, None) => "no leader".to_owned(),
    }
}
