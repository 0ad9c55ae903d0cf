//! The TCP ports of each virtual IP on which programs other than the proxy may have connections.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use ha_core::model::Protocol;

use crate::linux::direct::delivery::{self, PortKind};
use crate::linux::direct::ports::DirectPorts;
use crate::linux::netlink::Netlink;
use crate::linux::nftables::sets::{self, merged};
use crate::types::{Intercept, Vip};

/// The ports of an address without an [`Intercept`].
pub(crate) const ALL_PORTS: RangeInclusive<u16> = 1..=u16::MAX;
const TIMEOUT: Duration = Duration::from_millis(500);

/// Empty in a cluster without local ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ServicePorts(BTreeMap<IpAddr, Vec<RangeInclusive<u16>>>);

impl ServicePorts {
    /// Reads the ports from the agent's tables, for a process that does not have the configuration.
    /// There are none if the tables cannot be read.
    pub(crate) fn installed() -> ServicePorts {
        let read = || -> io::Result<_> {
            let mut netfilter = Netlink::open(libc::NETLINK_NETFILTER, TIMEOUT)?;
            let ports = ServicePorts(sets::local_tcp_ports(&mut netfilter)?);
            Ok(ports.without(&delivery::installed(&mut netfilter, PortKind::Direct)?))
        };
        read().unwrap_or_default()
    }

    /// Leaves out the direct ports, whose connections continue through the next VIP owner.
    pub(crate) fn without(&self, direct: &DirectPorts) -> ServicePorts {
        let rest = self.0.iter().map(|(&address, ports)| {
            let others = [complement(ports), direct.on(address, Protocol::Tcp)].concat();
            (address, complement(&others))
        });
        ServicePorts(rest.filter(|(_, ports)| !ports.is_empty()).collect())
    }

    /// Adds the ports of a new configuration. Connections outlive the removal of their port, so
    /// earlier ports remain unless the proxy has taken them over.
    pub(crate) fn add(&mut self, vips: &[Vip], intercepts: &[Intercept]) {
        for vip in vips {
            let mut ports = self.0.remove(&vip.address).unwrap_or_default();
            let intercept = intercepts.iter().find(|i| i.address == vip.address);
            ports.extend(intercept.map_or(vec![ALL_PORTS], |i| i.local.tcp.clone()));
            let mut others = complement(&ports);
            others.extend(intercept.iter().flat_map(|i| i.ports.clone()));
            let ports = complement(&others);
            if !ports.is_empty() {
                self.0.insert(vip.address, ports);
            }
        }
    }

    pub(crate) fn addresses(&self) -> BTreeSet<IpAddr> {
        self.0.keys().copied().collect()
    }

    pub(crate) fn of(&self, address: IpAddr) -> &[RangeInclusive<u16>] {
        self.0.get(&address).map_or(&[], Vec::as_slice)
    }
}

fn complement(ports: &[RangeInclusive<u16>]) -> Vec<RangeInclusive<u16>> {
    let (mut gaps, mut next) = (Vec::new(), Some(1));
    for range in merged(ports) {
        if let Some(first) = next.filter(|first| first < range.start()) {
            gaps.push(first..=range.start() - 1);
        }
        next = range.end().checked_add(1);
    }
    gaps.extend(next.map(|first| first..=u16::MAX));
    gaps
}
