//! The virtual IPs (VIPs) on their Ethernet segment: what kernel mode and packet mode share.
//!
//! Each mode implements [`VirtualIps`] for the agent, and [`FrameIo`] for the probes. This crate
//! opens no socket.

pub mod announce;
pub mod beacons;
pub mod conflict;
mod direct_error;
pub mod echo;
pub mod frames;
pub mod gateway;
pub mod handover;
mod interface;
mod io;
pub mod probe;
pub mod query;
pub mod tcp;
pub mod tickle;
pub mod types;
mod validate;

pub use direct_error::{DirectError, DirectUnsupported, InstallError};
pub use interface::{CarryOverLink, DirectKernel, ReleaseReason, Traffic, VirtualIps};
pub use io::{FrameIo, Nic};
pub use types::*;
pub use validate::validate;

/// Selects the commands that messages suggest.
const WINDOWS: bool = cfg!(windows);
