//! Facts about the machine: its name, its kernel and its ports.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

#[cfg(target_os = "linux")]
pub use linux::udp_port_owner;
pub use platform::{
    boot_id, ephemeral_ports, hostname, kernel_release, listener_ids, port_owner, tcp_listeners,
};
#[cfg(windows)]
pub use windows::{is_server, tcp_connections_v4, tcp_receivers, tcp_states};
