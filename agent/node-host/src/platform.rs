//! What differs between operating systems: the virtual IP and the listening ports.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(windows)]
use windows as system;

pub use system::{
    HAS_KERNEL_MODE, connect_noting_icmp, connections_to, dead_host_responder, find_host, listen,
    prepare_handshake_probe, run_warden, sockets_on, tcp_listeners,
};
pub(crate) use system::{remove_addresses, remove_clientip_rules, remove_direct_rules, start_vips};
