//! Packet mode: serves the virtual IPs (VIPs) from raw Ethernet frames.
//!
//! The operating system never has the addresses. The agent answers ARP with the adapter's own MAC
//! address and checks the lease before it sends, so a dead or suspended agent answers nothing.
//!
//! ```text
//!   adapter --> link --> engine (no I/O) --> plane --+--> TCP --------+--> Clients --> proxy
//!      ^                                             +--> datagrams --+
//!      +------- link <-- fence <-- egress <-- ARP, ICMP, TCP and UDP from any thread
//! ```
//!
//! | thread | task |
//! |---|---|
//! | `ha-packet`, one for each adapter | receives frames and sends the immediate answers |
//! | `ha-packet-send` | flushes the queues when other threads defer plain ACKs |
//! | `ha-packet-timer` | runs TCP timers, sends announcements and finishes releases |
//! | `ha-adapters` | applies the configuration, opens adapters and probes for conflicts |
//!
//! The lease thread only writes the fence and wakes these threads.

mod acks;
mod adapter;
mod arp_budget;
mod backlog;
mod clients;
mod counters;
mod device;
mod drops;
mod egress;
mod engine;
mod error;
mod fence;
pub mod host;
mod link;
#[cfg(target_os = "linux")]
mod linux;
pub mod measure;
mod monitor;
mod neighbours;
#[cfg(any(windows, test))]
mod npcap;
mod ownership;
mod plane;
mod preflight;
mod probe;
mod queue;
mod routes;
mod settings;
pub mod sync;
mod vips;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

pub use clients::{Clients, Datagram, Datagrams, Listener};
pub use counters::Counters;
pub use device::Driver;
#[cfg(any(test, feature = "testing"))]
pub use engine::testing;
pub use error::{DeviceError, DriverError, LinkFailure};
pub use ha_vip_packet_tcp::{self as tcp, Connection, Handle, Hop, SendQueue};
#[cfg(windows)]
pub use platform::static_neighbours;
pub use preflight::{AdapterFacts, Facts, preflight};
pub use probe::find_host;
pub use settings::AdapterSettings;
pub use vips::PacketVips;
