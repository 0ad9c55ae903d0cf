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
/// How long a router may keep an ARP entry.
const ARP_ENTRY_MAX: Duration = Duration::from_secs(4 * 3600);
/// Short enough to keep a lasting fault in the status.
pub const WARNING_INTERVAL: Duration = Duration::from_secs(540);

/// Why a router may bypass the balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BypassRisk {
    /// This node answered for the VIP before it found the balancer.
    AnsweredEarlier,
    /// This node cannot keep the VIP out of its ARP packets.
    StillAnswers,
}

#[derive(Debug)]
struct Search {
    at: Instant,
    has_answer: bool,
}

/// One node's searches for a balancer that answers for each VIP.
#[derive(Debug, Default)]
pub struct RoutedArp {
    /// The last search since this node acquired the VIPs.
    searched: BTreeMap<IpAddr, Search>,
    /// When two searches in a row last had an answer. A single answer may be a stray one.
    found: BTreeMap<IpAddr, Instant>,
    /// When this node last answered for the VIP, unless it has warned of that.
    answered: BTreeMap<IpAddr, Instant>,
    /// The last warning of [`BypassRisk::StillAnswers`].
    warned: BTreeMap<IpAddr, Instant>,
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
                    .is_none_or(|last| now >= last.at + SEARCH_INTERVAL)
            })
            .collect()
    }

    /// Records a search, and returns the risk to warn of.
    pub fn record(
        &mut self,
        vip: IpAddr,
        has_answer: bool,
        can_hide: bool,
        now: Instant,
    ) -> Option<BypassRisk> {
        let previous = self.searched.insert(
            vip,
            Search {
                at: now,
                has_answer,
            },
        )?;
        if !(has_answer && previous.has_answer) {
            return None;
        }
        self.found.insert(vip, now);
        if can_hide {
            let answered = self.answered.remove(&vip)?;
            return (now < answered + ARP_ENTRY_MAX).then_some(BypassRisk::AnsweredEarlier);
        }
        if self
            .warned
            .get(&vip)
            .is_some_and(|at| now < *at + WARNING_INTERVAL)
        {
            return None;
        }
        self.warned.insert(vip, now);
        Some(BypassRisk::StillAnswers)
    }

    /// Notes that this node answers for `vips` as their owner.
    pub fn record_answering(&mut self, vips: &BTreeSet<IpAddr>, now: Instant) {
        self.answered.extend(vips.iter().map(|vip| (*vip, now)));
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
        let Some(searched) = self.searched.get(&vip).filter(|last| !last.has_answer) else {
            return false;
        };
        self.found
            .get(&vip)
            .is_none_or(|found| searched.at >= *found + BALANCER_ABSENCE_MAX)
    }
}

fn may_have_balancer(config: &ClusterConfig, vip: &VirtualIp) -> bool {
    vip.is_routed() && config.owner_probe.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_router_that_may_bypass_the_balancer_causes_a_warning() {
        let vip = IpAddr::from([10, 0, 0, 100]);
        let earlier = Some(BypassRisk::AnsweredEarlier);
        let still = Some(BypassRisk::StillAnswers);
        for (answered, can_hide, expected) in [
            (None, true, [None; 4]),
            (Some(vip), true, [None, earlier, None, None]),
            (None, false, [None, still, None, still]),
        ] {
            let mut arp = RoutedArp::default();
            arp.record_answering(&BTreeSet::from_iter(answered), Instant::ZERO);
            let times = [5, 10, 15, 600].map(|s| Instant::ZERO + Duration::from_secs(s));
            assert_eq!(
                times.map(|now| arp.record(vip, true, can_hide, now)),
                expected
            );
        }
    }

    #[test]
    fn only_a_search_as_the_owner_rules_out_a_balancer() {
        let vip = IpAddr::from([10, 0, 0, 100]);
        let mut arp = RoutedArp::default();
        assert!(!arp.lacks_balancer(vip));
        for (seconds, is_found, is_ruled_out) in [
            (0, false, true),
            (5, true, false),
            // One answer counts only until the next search.
            (10, false, true),
            (15, true, false),
            (20, true, false),
            (615, false, false),
            (620, false, true),
        ] {
            arp.record(
                vip,
                is_found,
                true,
                Instant::ZERO + Duration::from_secs(seconds),
            );
            assert_eq!(arp.lacks_balancer(vip), is_ruled_out, "after {seconds} s");
        }
        arp.end_ownership();
        assert!(!arp.lacks_balancer(vip));
    }
}
