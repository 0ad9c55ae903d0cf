//! The proxy's startup settings and startup errors.

use ha_core::base::time::{Instant, Timestamp};
use ha_vip_packet::Clients;

/// The proxy's time source. These functions are called on every accept and must be cheap.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// Boot time, suspended time included.
    pub now: fn() -> Instant,
    /// Wall-clock time, for the timestamps of bindings.
    pub wall: fn() -> Timestamp,
}

/// How client connections reach the proxy.
#[derive(Clone, Debug)]
pub enum ListenMode {
    /// The kernel (`tproxy`) redirects all configured ports to one transparent TCP listener and one
    /// UDP socket per worker, on 127.0.0.1 and `::1`. While the gate is closed, the listeners stay
    /// open and reset new connections.
    Transparent {
        /// The port of those listeners.
        port: u16,
    },
    /// Listeners on the frontends' own addresses, open only while the gate is open. They are
    /// exclusive: a second process gets `EADDRINUSE`.
    Bind,
    /// Connections and datagrams come from `ha-vip-packet`. The kernel has no socket on a virtual IP.
    Packet(Clients),
    /// No frontend is served, because the ports of the virtual IPs belong to the applications.
    Off,
}

/// The proxy's startup settings.
#[derive(Clone, Debug)]
pub struct ProxySettings {
    /// Worker threads, clamped to 1..=64.
    pub workers: usize,
    pub listen_mode: ListenMode,
    /// Maximum concurrent sessions, of which half may be UDP flows. Further connections are reset.
    /// 0 derives the value from the limit on open files.
    pub sessions_max: usize,
}

/// Why the proxy did not start.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// A listener could not be opened.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// Prefixed with `udp/` for UDP.
        address: String,
        source: std::io::Error,
    },
    /// A thread, runtime or file descriptor could not be created.
    #[error("cannot start a proxy worker: {0}")]
    Worker(#[from] std::io::Error),
}
