//! Manages the virtual IPs (VIPs) of one node.
//!
//! ```text
//!   configure, hold(until), release --> bind: the addresses already exist and the proxy binds them
//!                                  \--> platform (linux/): addresses, fence, ARP, interception
//! ```
//!
//! This crate makes no ownership decisions. The caller passes the end of its lease, and the crate
//! ensures that the machine answers for the VIPs until then and no longer. The data plane
//! ([`Traffic`]) is opened and closed with the VIPs.
//!
//! Only Linux has a `platform` module. Other systems have the types and [`BindAddresses`].

mod bind;
#[cfg(target_os = "linux")]
pub mod linux;
mod types;

pub use bind::BindAddresses;
pub use ha_vip::{
    CarryOverLink, DirectError, DirectKernel, DirectUnsupported, ReleaseReason, Traffic,
    VirtualIps, validate,
};
#[cfg(target_os = "linux")]
pub use linux as platform;
pub use types::*;
