//! Decides whether the owner answers ARP and neighbour discovery for a routed VIP.
//!
//! A one-armed balancer answers for the VIP itself. A router that learnt the owner's MAC address
//! would bypass it, and keep that address after a move. Other routers find the VIP only by the
//! owner's answers. The configuration can be the same in both cases, so the owner asks the segment.

use crate::base::time::Instant;
use crate::model::{ClusterConfig, VirtualIp};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

const SEARCH_INTERVAL: Duration = Duration::from_secs(5);
/// How long the owner still leaves ARP to a silent balancer, which may be rebooting.
const BALANCER_ABSENCE_MAX: Duration = Duration::from_secs(600);

/// One node's searches for a balancer that answers for each VIP.
#[derive(Debug, Default)]
pub struct RoutedArp {
    /// The last search since this node acquired the VIPs.
    searched: BTreeMap<IpAddr, Instant>,
    /// The last search that found a balancer.
    found: BTreeMap<IpAddr, Instant>,
}

impl RoutedArp {
    /// The VIPs for which the owner should search now. A standby must not search, because it could
    /// take the owner for a balancer.
    pub fn due(&self, config: &ClusterConfig, now: Instant) -> Vec<IpAddr> {
        let vips = config.virtual_ips.iter();
        vips.filter(|vip| may_have_balancer(config, vip))
            .map(|vip| vip.address)
            .filter(|vip| {
                self.searched
                    .get(vip)
                    .is_none_or(|at| now >= *at + SEARCH_INTERVAL)
            })
            .collect()
    }

    pub fn record(&mut self, vip: IpAddr, has_balancer: bool, now: Instant) {
        self.searched.insert(vip, now);
        if has_balancer {
            self.found.insert(vip, now);
        }
    }

    /// A balancer may appear before the node owns the VIPs again.
    pub fn end_ownership(&mut self) {
        self.searched.clear();
    }

    /// The VIPs that may appear in this node's ARP packets while it owns them.
    pub fn allowed(&self, config: &ClusterConfig) -> BTreeSet<IpAddr> {
        let vips = config.virtual_ips.iter();
        vips.filter(|vip| !may_have_balancer(config, vip) || self.lacks_balancer(vip.address))
            .map(|vip| vip.address)
            .collect()
    }

    fn lacks_balancer(&self, vip: IpAddr) -> bool {
        let Some(searched) = self.searched.get(&vip) else {
            return false;
        };
        self.found
            .get(&vip)
            .is_none_or(|found| *searched >= *found + BALANCER_ABSENCE_MAX)
    }
}

fn may_have_balancer(config: &ClusterConfig, vip: &VirtualIp) -> bool {
    vip.is_routed() && config.owner_probe.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_search_as_the_owner_rules_out_a_balancer() {
        let vip = IpAddr::from([10, 0, 0, 100]);
        let mut arp = RoutedArp::default();
        assert!(!arp.lacks_balancer(vip));
        for (seconds, is_found, is_ruled_out) in [
            (0, false, true),
            (5, true, false),
            (600, false, false),
            (605, false, true),
        ] {
            arp.record(vip, is_found, Instant::ZERO + Duration::from_secs(seconds));
            assert_eq!(arp.lacks_balancer(vip), is_ruled_out, "after {seconds} s");
        }
        arp.end_ownership();
        assert!(!arp.lacks_balancer(vip));
    }
}
