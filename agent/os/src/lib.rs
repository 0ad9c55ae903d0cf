//! Operating system services for `ha-agent` and `ha-cli`.
//!
//! Each module `x.rs` has the portable interface and logic, and `x/linux.rs` and `x/windows.rs`
//! have the system calls. A platform must return an error for what its system lacks, never `Ok`.
//!
//! The virtual IP (`ha-vip-kernel`) and the data plane (`ha-proxy`) make their own system calls.

#[cfg(not(any(target_os = "linux", windows)))]
compile_error!("only Linux and Windows are supported");

#[cfg(windows)]
mod acl;
pub mod clock;
pub mod desktop;
pub mod dns;
pub mod fault;
pub mod fs;
pub mod ipc;
pub mod machine;
pub mod paths;
pub mod process;
pub mod service;
pub mod source_ports;
pub mod text;
pub mod users;
#[cfg(windows)]
pub mod windows;

pub use clock::{awake_now, boot_now, expiry_now, wall_now};

/// Whether this is the Windows build. Code that only chooses a text or a setting tests this.
pub const WINDOWS: bool = cfg!(windows);
