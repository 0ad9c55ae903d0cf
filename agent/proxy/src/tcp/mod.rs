//! TCP: taking connections, connecting to the server that is found for each, and carrying the bytes.

pub(crate) mod accept;
mod announced;
pub(crate) mod carry;
pub(crate) mod connect;
pub(crate) mod delivery;
mod session;

pub use announced::ANNOUNCED_WITHIN;
