//! Implements [`CarryOverHost`] with the proxy and this node's `vip` mode.

use crate::vip::VipManager;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::{Connections, PassedConnections, Remainder, SessionOrder};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::view::Routes;
use ha_node::environment::CarryOverHost;
use ha_proxy::Proxy;
use ha_vip_kernel::CarryOverLink;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns `None` if the `vip` mode or the kernel cannot carry connections over.
pub fn host(vips: &VipManager, proxy: Arc<Proxy>) -> Option<Arc<dyn CarryOverHost>> {
    let link = vips.addresses().carry_over()?;
    Some(Arc::new(Host { link, proxy }))
}

struct Host {
    link: Arc<dyn CarryOverLink>,
    proxy: Arc<Proxy>,
}

impl CarryOverHost for Host {
    fn owns_vip(&self) -> bool {
        self.proxy.gate().is_open(ha_os::boot_now())
    }

    fn connections(&self) -> Connections {
        self.proxy.carried_connections()
    }

    fn remainder(&self) -> Option<Remainder> {
        self.link.remainder()
    }

    fn prolong(&self, until: Instant) {
        self.link.prolong(until);
    }

    fn misdirected_since(&self) -> Option<Instant> {
        self.link.misdirected_since()
    }

    fn obey(&self, orders: &BTreeMap<ClientConnection, SessionOrder>, routes: &Routes) {
        self.proxy.obey(orders, routes);
    }

    fn reset_remainder(&self) {
        self.link.reset_remainder();
    }

    fn withhold_resets(&self, until: Option<Instant>) {
        self.link.withhold_resets(until);
        if let Some(until) = until {
            self.proxy.await_passed(until);
        }
    }

    fn pass_on(&self, passed: &PassedConnections, routes: &Routes) -> Vec<ClientConnection> {
        self.link.pass_on(
            passed
                .iter()
                .map(|(connection, to)| (*connection, to.mac))
                .collect(),
        );
        self.proxy.count_passed(passed, routes)
    }
}
