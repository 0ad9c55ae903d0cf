//! Describes the hardware for the report of `ha-agent selftest`.

use crate::adapter::Adapter;
use std::fs;

/// Named facts. `None` is unknown.
pub(crate) fn inventory(adapter: &Adapter) -> Vec<(&'static str, Option<String>)> {
    let read = |path: &str| Some(fs::read_to_string(path).ok()?.trim().to_owned());
    let property = |file: &str, key: &str| {
        let text = read(&format!("/sys/class/net/{}/{file}", adapter.name))?;
        text.lines()
            .find_map(|line| line.strip_prefix(key).map(str::to_owned))
    };
    // A bond, a bridge and a VLAN have a type instead of a device.
    let driver = property("device/uevent", "DRIVER=").or_else(|| property("uevent", "DEVTYPE="));
    vec![
        ("manufacturer", read("/sys/class/dmi/id/sys_vendor")),
        ("model", read("/sys/class/dmi/id/product_name")),
        ("adapter_driver", driver),
    ]
}
