//! Assigns each VIP to an adapter.

use crate::stack::{AddressEntry, Binding, IpStack};
use ha_core::model::native::Unsupported;
use ha_vip::{AddressInUse, Vip, VipSettings};
use ha_vip_packet::host::{self, Adapter};
use std::io;
use std::net::IpAddr;

/// A VIP with its adapter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    pub binding: Binding,
    pub prefix: u8,
    pub adapter: Adapter,
}

/// Where this machine would add the VIPs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub placed: Vec<Placed>,
    /// The VIPs that this machine has for another reason. The agent leaves them alone.
    pub in_use: Vec<(IpAddr, AddressInUse)>,
    /// Why the node must not own the VIPs, each with its remedy.
    pub obstacles: Vec<String>,
}

/// Plans the VIPs on this machine. Changes nothing and sends nothing.
///
/// # Errors
/// The adapters or the addresses cannot be listed.
pub fn preflight(stack: &dyn IpStack, settings: &VipSettings, vips: &[Vip]) -> io::Result<Plan> {
    Ok(plan(settings, vips, stack.adapters()?, &stack.addresses()?))
}

pub(crate) fn plan(
    settings: &VipSettings,
    vips: &[Vip],
    mut adapters: Vec<Adapter>,
    table: &[AddressEntry],
) -> Plan {
    // The agent's own addresses must neither count as static nor attract other VIPs.
    let is_static = |address: IpAddr| {
        table
            .iter()
            .any(|e| e.binding.address == address && !e.is_managed())
    };
    for adapter in &mut adapters {
        adapter
            .addresses
            .retain(|(address, _)| address.is_ipv6() || is_static(*address));
    }
    let mut plan = Plan::default();
    for vip in vips {
        let IpAddr::V4(address) = vip.address else {
            plan.obstacles
                .push(Unsupported::Ipv6(vip.name.clone()).to_string());
            continue;
        };
        if let Some(used) = host::local_use(settings, vip.address, &adapters) {
            let (found, remedy) = used.describe(vip.address);
            plan.obstacles.push(format!("{found}: {remedy}"));
            plan.in_use.push((vip.address, used));
            continue;
        }
        match host::choose(settings, vip.address, vip.interface.as_ref(), &adapters) {
            Ok(adapter) => {
                plan.obstacles.extend(adapter.carrier_fault());
                plan.placed.push(Placed {
                    binding: Binding {
                        index: adapter.index,
                        address,
                    },
                    prefix: vip.prefix.unwrap_or(32),
                    adapter: adapter.clone(),
                });
            }
            Err(error) => plan.obstacles.push(error.to_string()),
        }
    }
    plan.obstacles
        .extend(host::gateway_fault("native", settings));
    plan
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stack::Detection;
    use crate::testing::{FakeStack, VIP, settings, vip};

    #[test]
    fn a_static_address_is_an_obstacle_and_a_managed_one_is_not() {
        let stack = FakeStack::default();
        let planned = || preflight(&stack, &settings(), &[vip()]).unwrap();
        let absent = planned();
        assert_eq!(
            (absent.placed[0].binding, absent.placed[0].prefix),
            (VIP, 24)
        );
        stack.add(VIP, 24, 2, Detection::Optimistic).unwrap();
        assert_eq!(planned(), absent);
        stack.state().ignores_lifetimes = true;
        assert_eq!(planned().placed, []);
        assert!(planned().obstacles[0].contains("is a static address"));
    }
}
