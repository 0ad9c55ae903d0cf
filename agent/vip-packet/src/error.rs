//! The errors of the capture driver and the adapters.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The version that the tests on Windows install.
const NPCAP_VERSION_TESTED: &str = "1.88";

/// Why Npcap cannot be used. Each message says what to install.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DriverError {
    #[error("Npcap is not installed ({} does not exist): {}", .path.display(), advice())]
    NotInstalled { path: PathBuf },
    #[error("cannot load {} ({}): {}", .path.display(), io::Error::from_raw_os_error(*.code), advice())]
    Load { path: PathBuf, code: i32 },
    #[error("wpcap.dll lacks {name}: {}", advice())]
    MissingFunction { name: String },
    #[error("wpcap.dll is not Npcap but {version:?}: {}", advice())]
    WinPcap { version: String },
    #[error("Npcap {major}.{minor:02} is too old: {}", advice())]
    TooOld { major: u32, minor: u32 },
}

fn advice() -> String {
    format!(
        "install Npcap {NPCAP_VERSION_TESTED} or later from https://npcap.com with the option \"Restrict Npcap driver's access to Administrators only\"; the agent needs no restart. For failover without balancing, vip = \"native\" needs no Npcap (see docs/start/npcap.md)"
    )
}

/// Why an adapter cannot be listed, opened or used.
#[derive(Debug, thiserror::Error)]
pub enum DeviceError {
    #[error(transparent)]
    Driver(#[from] DriverError),
    #[error("cannot list the network interfaces: {0}")]
    List(io::Error),
    #[error(
        "cannot open interface {interface} for packet mode: run the agent as root, or grant it CAP_NET_RAW and CAP_NET_ADMIN"
    )]
    PermissionDenied { interface: String },
    #[error("cannot open interface {interface}: {error}")]
    Open { interface: String, error: io::Error },
    #[error(
        "cannot open interface {interface} with Npcap ({error}): run the agent as a service or as an administrator, and check that `sc query npcap` shows RUNNING"
    )]
    OpenWithNpcap { interface: String, error: io::Error },
    /// A send or receive call failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// An open adapter has stopped working.
    #[error(transparent)]
    Failed(Arc<LinkFailure>),
    #[error("interface {interface} has failed: {failure}; the agent keeps trying to open it")]
    Reopening {
        interface: String,
        failure: Arc<LinkFailure>,
    },
}

/// Why an open adapter must be opened again.
#[derive(Debug, thiserror::Error)]
pub enum LinkFailure {
    #[error("cannot start a thread: {0}")]
    Thread(io::Error),
    #[error("the reader thread panicked")]
    Panicked,
    #[error("cannot wait for frames: {0}")]
    Wait(io::Error),
    #[error(transparent)]
    Receive(io::Error),
    #[error("cannot send: {0}")]
    Send(io::Error),
}
