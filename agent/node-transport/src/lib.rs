//! Connections between nodes and from API clients: TLS listeners, their limits, and gRPC channels.

pub mod beacons;
pub mod channels;
#[cfg(feature = "testing")]
pub mod in_memory;
pub mod lineage;
pub mod listener;
pub mod pool;
pub mod revert_guard;
pub mod segment_hosts;
pub(crate) mod streams;
pub mod threads;

/// The metadata key for the role of the user on whose behalf a node sends a request.
pub const ON_BEHALF: &str = "ha-access";
