//! Describes the hardware and Npcap's options for the report of `ha-agent selftest`.

use crate::adapter::Adapter;
use windows_registry::{Key, LOCAL_MACHINE};

const BIOS_KEY: &str = r"HARDWARE\DESCRIPTION\System\BIOS";

/// Named facts. `None` is unknown.
pub(crate) fn inventory(adapter: &Adapter) -> Vec<(&'static str, Option<String>)> {
    let bios = |name| {
        let text = LOCAL_MACHINE.open(BIOS_KEY).ok()?.get_string(name).ok();
        text.filter(|text| !text.is_empty())
    };
    let settings = super::settings(adapter).unwrap_or_default();
    let switch = |is_on| if is_on { "on" } else { "off" }.to_owned();
    let npcap = LOCAL_MACHINE.open(super::NPCAP_KEY).ok();
    vec![
        ("manufacturer", bios("SystemManufacturer")),
        ("model", bios("SystemProductName")),
        // A team has a driver of its own.
        ("adapter_driver", settings.driver),
        ("adapter_rsc", settings.rsc.map(switch)),
        ("adapter_udp_rsc", settings.udp_rsc.map(switch)),
        ("adapter_vlan", settings.vlan.map(|id| id.to_string())),
        ("npcap_options", npcap.as_ref().and_then(numbers)),
    ]
}

fn numbers(key: &Key) -> Option<String> {
    let show = |name: String| Some(format!("{name}={}", key.get_u32(&name).ok()?));
    let all: Vec<_> = key
        .values()
        .ok()?
        .filter_map(|(name, _)| show(name))
        .collect();
    Some(all.join(" "))
}
