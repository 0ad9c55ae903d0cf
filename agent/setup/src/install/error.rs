//! The errors of installation, for both platforms.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

/// Why the programs or the service cannot be installed or removed.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    /// The service manager or a permission check has failed. The error names its object.
    #[error(transparent)]
    System(#[from] io::Error),
    #[error("{}: {error}", .path.display())]
    File { path: PathBuf, error: io::Error },
    #[error("cannot find the path of this program: {0}")]
    OwnPath(io::Error),
    #[error("{} exists, so a package is installed: upgrade the package, or remove it first (`apt-get remove ha-agent`)", .package.display())]
    PackageInstalled { package: PathBuf },
    #[error("{error}. The installed programs run as root: copy {} to a directory that only root can write, and install from there", .programs.join(" and "))]
    UnsafeSource {
        error: Box<InstallError>,
        programs: [&'static str; 2],
    },
    #[error("{command}: {}", String::from_utf8_lossy(.stderr).trim())]
    CommandFailed { command: String, stderr: Vec<u8> },
    #[error(
        "systemd-sysusers: {error}: create the user ha-agent and the group ha-admin manually, or change them in {unit}"
    )]
    NoSysusers {
        error: io::Error,
        unit: &'static str,
    },
    #[error("systemctl: {error}")]
    NoSystemctl { error: io::Error },
    #[error("--start is for the Windows service: omit it")]
    StartUnsupported,
    #[error("cannot install {}: {error}", .path.display())]
    UntrustedProgram { path: PathBuf, error: io::Error },
    #[error("cannot register the Event Log source ha-agent: {error}")]
    RegisterEventSource { error: io::Error },
    #[error("cannot remove the Event Log source ha-agent: {error}")]
    RemoveEventSource { error: io::Error },
    #[error("--root is not supported on Windows: omit it")]
    RootUnsupported,
    #[error("cannot find the Program Files directory: %ProgramFiles% is not set")]
    NoProgramFiles,
    #[error(
        "cannot change the service ha-agent: open PowerShell with \"Run as administrator\" and try again"
    )]
    NotElevated,
    #[error("the service ha-agent ({}) was not installed by `ha-agent install`: if the MSI installed it, {remedy}; otherwise remove it with `sc.exe delete ha-agent`", .program.display())]
    ForeignService {
        program: OsString,
        remedy: &'static str,
    },
}

/// Names the file that an error belongs to.
pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> InstallError {
    move |error| InstallError::File {
        path: path.to_owned(),
        error,
    }
}
