//! The cards about the network that brings a routed VIP to its owner.

use super::{Grouping, words};
use ha_core::control::conditions::ConditionKind::{Advisory, VipUnreachable};
use ha_core::control::problem::{Card, Problem, ProblemId};
use ha_core::control::vip_probe::{VipVerdict, is_route_unchecked};
use ha_core::model::Severity;

impl Grouping<'_> {
    /// The card of an unreachable VIP, if the network is the likely cause.
    pub(super) fn route_fault(&self, effect: &str) -> Option<Card> {
        let (fault, scope) = match self.probe {
            VipVerdict::Unreachable(fault) => (fault, ""),
            VipVerdict::Doubtful(fault) => (fault, " from every site"),
            _ => return None,
        };
        let owner = &fault.owner;
        fault.route.map(|_| words(
            format!("The route or the outer balancer does not bring the virtual IP to {owner}{scope}."),
            effect,
            format!("Check the route or the balancer, and the firewall on {owner}. If the route still leads to another running node, move the virtual IP there. The router must send no ICMP redirects."),
        ))
    }

    /// This is only a notice, because some networks never let a node reach the VIP.
    pub(super) fn unchecked_routes(&mut self) {
        let snapshot = self.snapshot;
        let Some(own) = snapshot.reports.get(&snapshot.me) else {
            return;
        };
        if snapshot.lease_until.is_none() || self.peek(VipUnreachable, "").is_some() {
            return;
        }
        let standbys = snapshot
            .reports
            .iter()
            .filter(|(node, _)| **node != snapshot.me && !snapshot.unreachable.contains(*node));
        let standbys = Vec::from_iter(standbys.map(|(_, report)| &report.vip_probe));
        for vip in &self.facts.config.virtual_ips {
            if is_route_unchecked(self.facts, vip, &own.vip_probe, &standbys) {
                self.problems.push(Problem {
                    id: ProblemId::new(Advisory, &vip.name),
                    severity: Severity::Notice,
                    card: words(
                        format!("The cluster cannot check the route to the virtual IP {}.", vip.address),
                        "No running standby has reached it, so a fault of the route or the outer balancer raises no alert.",
                        "Test the virtual IP from a client. Let a standby or a witness connect to it, or monitor it from outside.",
                    ),
                    symptoms: Vec::new(),
                });
            }
        }
    }
}
