//! Identifiers, time, units, text and networks: the lowest layer.

pub mod expiry_clock;
pub mod hash;
pub mod hex;
pub mod id;
pub mod limiter;
pub mod list;
pub mod network;
pub mod network_map;
pub mod sync;
pub mod text;
pub mod time;
pub mod units;
pub mod version;
