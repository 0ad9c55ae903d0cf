//! The direct ports of each virtual IP.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

use ha_core::model::{PortRange, Protocol};
use ha_core::routing::direct::{BackendPlan, DirectListener};

use crate::linux::nftables::sets::merged;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DirectPorts(pub(super) BTreeMap<IpAddr, Vec<PortRange>>);

impl DirectPorts {
    pub(super) fn of<'a>(backends: impl IntoIterator<Item = &'a BackendPlan>) -> DirectPorts {
        let mut all = DirectPorts::default();
        for DirectListener { vip, ports, .. } in backends.into_iter().flat_map(|b| &b.listeners) {
            all.0.entry(*vip).or_default().extend(ports);
        }
        all
    }

    pub(super) fn vips(&self) -> impl Iterator<Item = IpAddr> {
        self.0.keys().copied()
    }

    /// The ports of one protocol on `vip`, sorted and disjoint.
    pub(crate) fn on(&self, vip: IpAddr, protocol: Protocol) -> Vec<RangeInclusive<u16>> {
        ranges(self.0.get(&vip).into_iter().flatten(), protocol)
    }

    pub(super) fn has_tcp(&self, local: SocketAddr) -> bool {
        let mut ports = self.0.get(&local.ip().to_canonical()).into_iter().flatten();
        ports.any(|range| range.contains(Protocol::Tcp, local.port()))
    }

    pub(super) fn to_vec(&self) -> Vec<(IpAddr, Vec<PortRange>)> {
        self.0.clone().into_iter().collect()
    }
}

/// The ports of one protocol, sorted and disjoint.
pub(super) fn ranges<'a>(
    ports: impl IntoIterator<Item = &'a PortRange>,
    protocol: Protocol,
) -> Vec<RangeInclusive<u16>> {
    let ports = ports.into_iter().filter(|p| p.protocol == protocol);
    merged(&ports.map(|p| p.first..=p.last).collect::<Vec<_>>())
}
