//! Runs the agent as a Windows service, which has no console for its messages.

use crate::{BoxError, logging};
use ha_os::fs::repair_service_directory;
use ha_os::paths::base_dir;
use ha_os::service::{self, COMMANDS, EXIT_NEEDS_ADMIN, EventLog};
use ha_setup_bootstrap::identity::IdentityError;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::Level;

/// Runs `agent` as the service, with the log in a file and in the Event Log.
///
/// # Errors
/// The Service Control Manager did not start this process.
pub fn run_as_service(
    config: PathBuf,
    agent: impl FnOnce() -> Result<(), BoxError> + Send + 'static,
    exit_code: fn(&BoxError) -> u8,
) -> io::Result<()> {
    service::run(move || {
        // The process may end before a queued line is written.
        std::panic::set_hook(Box::new(|panic| report(Level::ERROR, &panic.to_string())));
        let logs = match start_logging() {
            Ok(logs) => logs,
            Err(error) => {
                let text = format!("cannot use {}: {error}", base_dir().display());
                report(Level::ERROR, &text);
                return EXIT_NEEDS_ADMIN;
            }
        };
        let code = match config.try_exists() {
            Ok(false) => not_set_up(&config),
            _ => agent().map_or_else(|error| failed(&error, exit_code), |()| 0),
        };
        for log in logs {
            log.flush(Duration::from_secs(1));
        }
        code
    })
}

/// Any user can create a directory in `%ProgramData%`, so it is checked before it is used.
fn start_logging() -> io::Result<[logging::LogQueue; 2]> {
    let directory = base_dir().join("logs");
    let warnings = [
        repair_service_directory(base_dir())?,
        repair_service_directory(&directory)?,
    ];
    let logs = logging::init_for_service(&directory.join("ha-agent.log"), report)?;
    for warning in warnings.into_iter().flatten() {
        tracing::warn!("{warning}");
    }
    Ok(logs)
}

/// Opens the Event Log for each entry, because its service may start later or restart.
fn report(level: Level, text: &str) {
    let written = EventLog::open().and_then(|log| match level {
        Level::ERROR => log.error(text),
        _ => log.warning(text),
    });
    // The log file has the same text.
    written.ok();
}

fn failed(error: &BoxError, exit_code: fn(&BoxError) -> u8) -> u8 {
    if let Some(IdentityError::Missing(data_dir)) = error.downcast_ref() {
        return not_set_up(&data_dir.join("identity.json"));
    }
    tracing::error!("{}", error.to_string().replace('\n', "; "));
    exit_code(error)
}

fn not_set_up(missing: &Path) -> u8 {
    tracing::warn!(
        "ha-agent is not set up yet, so the service stops: {} does not exist. Run `ha-agent setup` as an administrator, or `ha-agent init` or `ha-agent join` and then `{}`",
        missing.display(),
        COMMANDS.start
    );
    EXIT_NEEDS_ADMIN
}
