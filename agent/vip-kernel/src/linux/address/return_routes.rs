//! Return routes for virtual IPs in a subnet in which the node has no address of its own.
//!
//! ```text
//!   ip rule:   from 10.1.0.100 lookup TABLE
//!   TABLE:     10.1.0.0/24 dev eth1
//! ```
//!
//! A route in the main table would also capture the node's own traffic to that subnet. Health
//! checks and Raft would then use the virtual IP as their source and break at every failover. The
//! rule applies only to packets from the virtual IP, so it can stay in place on a standby.

use std::collections::BTreeSet;
use std::io;

use super::plan::VipPlan;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::links::Link;
use crate::linux::netlink::routing::{self, NextHop, OWNER_MASK, Route, Rule, Selector};

/// The first routing table of this module. Each interface has one table.
const TABLES: u32 = 0x4850_0000;

/// Installs the rules and routes that `plan` needs and removes the others.
pub(crate) fn apply(netlink: &mut Netlink, plan: &VipPlan, links: &[Link]) -> io::Result<()> {
    let (mut rules, mut routes) = (BTreeSet::new(), BTreeSet::new());
    for placed in &plan.placed {
        let Some(subnet) = plan.unrouted.get(&placed.address) else {
            continue;
        };
        let (ipv4, index) = (placed.address.is_ipv4(), placed.index);
        let table = TABLES | (index & !OWNER_MASK);
        rules.insert(Rule {
            ipv4,
            selector: Selector::Source(placed.address),
            table,
        });
        // The kernel refuses a route through an interface that is down.
        if links.iter().any(|link| link.index == index && link.carrier) {
            routes.insert(Route {
                ipv4,
                table,
                index,
                next_hop: NextHop::OnLink(*subnet),
            });
        }
    }
    routing::apply(netlink, TABLES, &rules, &routes)
}

/// Removes all rules and routes of this module. Leftovers are harmless, so errors are only logged.
pub(crate) fn remove_all(netlink: &mut Netlink) {
    if let Err(error) = apply(netlink, &VipPlan::default(), &[]) {
        tracing::warn!(%error, "cannot remove the return routes of the virtual IPs");
    }
}
