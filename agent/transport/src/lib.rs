//! Connections between nodes and from API clients: TLS listeners, their limits, and gRPC channels.

pub mod beacons;
pub mod channels;
pub mod history;
#[cfg(feature = "testing")]
pub mod in_memory;
pub mod lineage;
pub mod listener;
pub mod pool;
pub(crate) mod streams;
pub mod threads;
