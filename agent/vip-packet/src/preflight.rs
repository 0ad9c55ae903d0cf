//! Collects the facts from which preflight decides whether this machine can use packet mode.

use crate::device::Driver;
use crate::error::DriverError;
use crate::link::Link;
use crate::settings::AdapterSettings;
use crate::{adapter, platform, probe};
use ha_vip::{AddressInUse, Interference, Vip, VipSettings};
use std::net::IpAddr;

/// The state of this machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// The capture driver, or what to install or grant.
    pub driver: Result<Driver, DriverError>,
    /// The adapters of the VIPs, or the default adapter if there are no VIPs.
    pub adapters: Vec<AdapterFacts>,
    /// Why the node would decline to own the VIPs, apart from the driver. Each has its remedy.
    pub obstacles: Vec<String>,
    /// The VIPs that this or another machine uses. The latter includes a running VIP owner.
    pub conflicts: Vec<(IpAddr, AddressInUse)>,
}

/// An adapter that packet mode would use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdapterFacts {
    /// The name that `interface` in agent.toml refers to.
    pub name: String,
    /// The MAC address with which the node answers for the VIPs.
    pub mac: [u8; 6],
    /// The largest IP packet, in bytes.
    pub mtu: u16,
    /// Whether the adapter is up and has a link.
    pub carrier: bool,
    /// An offload that defeats the verification of checksums. Linux has none, because its kernel
    /// says which frames it has verified.
    pub coalescing: Option<Interference>,
    /// The settings of the adapter's driver. `None` on Linux.
    pub settings: Option<AdapterSettings>,
}

/// Examines the machine and sends ARP probes for `vips`. Blocks for about 300 ms.
pub fn preflight(settings: &VipSettings, vips: &[Vip]) -> Facts {
    let driver = platform::driver();
    let (plan, mut obstacles) = match platform::adapters() {
        Ok(adapters) => {
            let plan = adapter::plan(settings, vips, &adapters);
            (plan.adapters, plan.obstacles)
        }
        Err(error) => (Vec::new(), vec![error.to_string()]),
    };
    let mut adapters = Vec::new();
    for (adapter, vips) in plan {
        if driver.is_ok() {
            obstacles.extend(Link::open(0, &adapter, &vips).err().map(|e| e.to_string()));
        }
        let settings = platform::settings(&adapter);
        adapters.push(AdapterFacts {
            coalescing: settings.as_ref().and_then(|s| s.coalescing(&adapter.name)),
            settings,
            mac: adapter.mac.unwrap_or_default(),
            mtu: adapter.mtu,
            carrier: adapter.carrier,
            name: adapter.name,
        });
    }
    Facts {
        driver,
        adapters,
        obstacles,
        conflicts: probe::conflicts(settings, vips, &[]).0,
    }
}
