//! The TCP data path: accepts connections, connects to servers and relays bytes.

pub(crate) mod accept;
pub(crate) mod connect;
pub(crate) mod delivery;
mod drill_transfer;
mod proxy_protocol;
mod raw_client;
pub(crate) mod relay;
mod session;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod vip_probe;

pub use proxy_protocol::PROXY_HEADER_TIMEOUT;
