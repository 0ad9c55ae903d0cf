//! Packet mode on Linux: `AF_PACKET` sockets, and the system's network tables.

mod adapters;
mod filter;
mod host;
mod inventory;
mod large_send;
mod routes;
mod socket;

pub(crate) use adapters::{Watcher, adapters, neighbours};
pub(crate) use inventory::inventory;
pub(crate) use routes::routes;
pub(crate) use socket::{Capture, Transmitter, open};

use crate::adapter::Adapter;
use crate::device::Driver;
use crate::error::DriverError;
use crate::settings::AdapterSettings;

/// The privileges that are missing show when an adapter is opened.
pub(crate) fn driver() -> Result<Driver, DriverError> {
    Ok(Driver {
        description: "AF_PACKET".to_owned(),
        admin_only: None,
    })
}

pub(crate) fn settings(_: &Adapter) -> Option<AdapterSettings> {
    None
}
