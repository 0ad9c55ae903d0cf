//! Installs and removes the programs and the service without a package.

mod error;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(windows)]
use windows as system;

pub use error::InstallError;
pub use system::{apply_settings, install, remove_settings, start_if_set_up, uninstall};

use ha_os::service::{self, Status};
use std::path::Path;

/// Installs the service unless it is installed. Returns whether it did.
///
/// # Errors
/// The machine has no service manager, or the installation fails.
pub fn ensure_service() -> Result<bool, InstallError> {
    match service::query()? {
        Status::NotInstalled => install(Path::new("/")).map(|_| true),
        _ => system::refresh().map(|()| false),
    }
}

/// Undoes an [`ensure_service`] that installed the service. Configuration and data are kept.
///
/// # Errors
/// The agent cannot be stopped, or a file cannot be removed.
pub fn remove_service() -> Result<Vec<String>, InstallError> {
    uninstall(Path::new("/"))
}
