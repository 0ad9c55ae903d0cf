//! Native mode: assigns the virtual IPs (VIPs) to Windows, whose own programs then serve them.
//!
//! Three fences end the ownership: the agent, a [`watchdog`] process, and the address lifetime.
//!
//! | thread | task |
//! |---|---|
//! | `ha-native` | adds, renews and removes the addresses |
//! | `ha-adapters` | chooses the adapters, and announces the addresses |
//! | `ha-watchdog` | starts the watchdog process and sends it the lease |
//!
//! The lease thread only stores the lease and wakes `ha-native`.

mod lifetime;
pub mod neighbours;
mod owner;
mod plan;
mod stack;
#[cfg(test)]
mod testing;
mod vips;
pub mod watchdog;
#[cfg(windows)]
mod windows;

pub use ha_vip_packet::host::Adapter;
pub use lifetime::{EXPIRY_DELAY_MAX, FAILOVER_TIMEOUT_MIN, lifetime_of};
pub use owner::RENEWAL_GAIN;
pub use plan::{Placed, Plan, preflight};
pub use stack::{AddressEntry, AddressState, Binding, Detection, IpStack};
pub use vips::NativeVips;
#[cfg(windows)]
pub use windows::system;

/// This machine's IP stack.
///
/// # Errors
/// Always, because this system is not Windows.
#[cfg(not(windows))]
pub fn system() -> std::io::Result<std::sync::Arc<dyn IpStack>> {
    let text = "native mode needs Windows; on Linux, use vip = \"kernel\"";
    Err(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
}
