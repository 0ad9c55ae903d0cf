//! Packet mode on Windows: Npcap, and the adapter list from the IP Helper API.

mod adapters;
mod inventory;
mod library;
mod pcap;
mod routes;

pub use adapters::static_neighbours;
pub(crate) use adapters::{Watcher, adapters, neighbours};
pub(crate) use inventory::inventory;
pub(crate) use pcap::{Capture, Transmitter, open};
pub(crate) use routes::routes;

use crate::adapter::Adapter;
use crate::device::Driver;
use crate::error::DriverError;
use crate::settings::AdapterSettings;
use windows_registry::LOCAL_MACHINE;

const NPCAP_KEY: &str = r"SYSTEM\CurrentControlSet\Services\npcap\Parameters";
/// The driver settings of all network adapters, one subkey each.
const ADAPTERS_KEY: &str =
    r"SYSTEM\CurrentControlSet\Control\Class\{4d36e972-e325-11ce-bfc1-08002be10318}";

pub(crate) fn driver() -> Result<Driver, DriverError> {
    let description = library::get()?.version.clone();
    let parameters = LOCAL_MACHINE.open(NPCAP_KEY).ok();
    Ok(Driver {
        description,
        admin_only: parameters.map(|key| key.get_u32("AdminOnly").is_ok_and(|value| value != 0)),
    })
}

#[expect(clippy::unnecessary_wraps, reason = "Linux has no such settings")]
pub(crate) fn settings(adapter: &Adapter) -> Option<AdapterSettings> {
    Some(read_settings(&adapter.id).unwrap_or_default())
}

fn read_settings(guid: &str) -> Option<AdapterSettings> {
    let all = LOCAL_MACHINE.open(ADAPTERS_KEY).ok()?;
    let mut keys = all.keys().ok()?.filter_map(|name| all.open(name).ok());
    let key = keys.find(|key| {
        let id = key.get_string("NetCfgInstanceId");
        id.is_ok_and(|id| id.eq_ignore_ascii_case(guid))
    })?;
    // Drivers store numbers as strings or as DWORDs.
    Some(AdapterSettings::read(|keyword| {
        let number = |_| key.get_u32(keyword).map(|number| number.to_string());
        key.get_string(keyword).or_else(number).ok()
    }))
}
