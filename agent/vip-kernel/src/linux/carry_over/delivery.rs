//! Delivers the marked packets to a former owner's proxy, although the node no longer has the VIPs.
//!
//! ```text
//!   ip rule:  fwmark FINISHING_MARK iif eth0 lookup TABLE      TABLE: local default dev lo
//! ```
//!
//! The entries exist only during a carry-over, because any rule slows all route lookups down.

use std::collections::BTreeSet;
use std::io;

use super::rules::FINISHING_MARK;
use crate::linux::address::plan::VipPlan;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::routing::{self, NextHop, Route, Rule, Selector};
use crate::linux::nftables::ufw;

const TABLE: u32 = FINISHING_MARK;
const LOOPBACK: u32 = 1;

/// Its sockets stay open, so that an owner without free descriptors can still hand over.
pub(crate) struct Delivery {
    route: Netlink,
    netfilter: Netlink,
    may_exist: bool,
}

impl Delivery {
    pub(crate) const fn new(route: Netlink, netfilter: Netlink) -> Delivery {
        Delivery {
            route,
            netfilter,
            may_exist: false,
        }
    }

    /// Adds what is missing.
    pub(crate) fn install(&mut self, plan: &VipPlan) -> io::Result<()> {
        self.may_exist = true;
        apply(&mut self.route, &mut self.netfilter, plan)
    }

    pub(crate) fn remove(&mut self) -> io::Result<()> {
        if self.may_exist {
            apply(&mut self.route, &mut self.netfilter, &VipPlan::default())?;
        }
        self.may_exist = false;
        Ok(())
    }
}

/// Leftovers are harmless without the mark, so an error is only logged.
pub(crate) fn remove_leftovers(route: &mut Netlink, netfilter: &mut Netlink) {
    if let Err(error) = apply(route, netfilter, &VipPlan::default()) {
        tracing::debug!(%error, "cannot remove the routes of a former VIP owner");
    }
}

fn apply(route: &mut Netlink, netfilter: &mut Netlink, plan: &VipPlan) -> io::Result<()> {
    let mut rules = BTreeSet::new();
    let mut routes = BTreeSet::new();
    for vip in &plan.placed {
        let ipv4 = vip.address.is_ipv4();
        let selector = Selector::Mark {
            mark: FINISHING_MARK,
            iif: vip.interface.clone(),
        };
        rules.insert(Rule {
            ipv4,
            selector,
            table: TABLE,
        });
        routes.insert(Route {
            ipv4,
            table: TABLE,
            index: LOOPBACK,
            next_hop: NextHop::Local,
        });
    }
    let has_ipv4 = rules.iter().any(|rule| rule.ipv4);
    // ufw may be reloading, and the next check tries again.
    if let Err(error) = ufw::apply(
        netfilter,
        FINISHING_MARK,
        "ha-agent former VIP owner",
        has_ipv4,
    ) {
        tracing::debug!(%error, "cannot change the rule for a former VIP owner in ufw");
    }
    routing::apply(route, TABLE, &rules, &routes)
}
