//! Packet mode on Windows: Npcap, and the adapter list from the IP Helper API.

mod adapters;
mod library;
mod pcap;
mod routes;

pub(crate) use adapters::{Watcher, adapters, neighbours};
pub(crate) use pcap::{Capture, Transmitter, open};
pub(crate) use routes::routes;

use crate::adapter::Adapter;
use crate::device::Driver;
use ha_segment::Interference;
use windows_registry::LOCAL_MACHINE;

const NPCAP_KEY: &str = r"SYSTEM\CurrentControlSet\Services\npcap\Parameters";
/// The driver settings of all network adapters, one subkey each.
const ADAPTERS_KEY: &str =
    r"SYSTEM\CurrentControlSet\Control\Class\{4d36e972-e325-11ce-bfc1-08002be10318}";

pub(crate) fn driver() -> Result<Driver, String> {
    let description = library::get()?.version.clone();
    let parameters = LOCAL_MACHINE.open(NPCAP_KEY).ok();
    Ok(Driver {
        description,
        admin_only: parameters.map(|key| key.get_u32("AdminOnly").is_ok_and(|value| value != 0)),
    })
}

/// An adapter may leave the checksums of coalesced segments invalid, and Npcap does not pass on the
/// flag that says so.
pub(crate) fn offload_problem(adapter: &Adapter) -> Option<Interference> {
    let all = LOCAL_MACHINE.open(ADAPTERS_KEY).ok()?;
    let mut keys = all.keys().ok()?.filter_map(|name| all.open(name).ok());
    let settings = keys.find(|key| {
        let id = key.get_string("NetCfgInstanceId");
        id.is_ok_and(|id| id.eq_ignore_ascii_case(&adapter.id))
    })?;
    let name = &adapter.name;
    (settings.get_string("*RscIPv4").ok()? != "0").then(|| Interference {
        found: format!("receive segment coalescing (RSC) is enabled on {name}, so frames can arrive with invalid checksums and uploads can stall"),
        remedy: format!("run `Disable-NetAdapterRsc -Name '{name}' -IPv4`, which restarts the adapter"),
    })
}
