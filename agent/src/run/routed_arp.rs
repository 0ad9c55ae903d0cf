//! Searches for a one-armed balancer, and applies the decisions of [`RoutedArp`].

use ha_api::Consensus;
use ha_core::control::routed_arp::RoutedArp;
use ha_node::environment::Clock;
use ha_node_host::vip::VipManager;
use ha_os::boot_now;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How soon a change of the configuration takes effect.
const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(vips: VipManager, consensus: Consensus, clock: Arc<dyn Clock>) {
    let gate = vips.gate();
    let mut gate_changes = gate.subscribe();
    let mut arp = RoutedArp::default();
    loop {
        let config = consensus.facts().config.clone();
        if !gate.is_open(boot_now()) {
            arp.end_ownership();
        }
        vips.addresses().allow_in_arp(arp.allowed(&config));
        for vip in arp.due(&config, boot_now()) {
            if let Some(has_balancer) = search_as_owner(&vips, vip).await {
                arp.record(vip, has_balancer, boot_now());
                vips.addresses().allow_in_arp(arp.allowed(&config));
            }
        }
        tokio::select! {
            _ = gate_changes.changed() => {}
            () = clock.rest(INTERVAL) => {}
        }
    }
}

/// Returns `None` unless this node owns the VIP throughout, because another owner might answer.
async fn search_as_owner(vips: &VipManager, vip: IpAddr) -> Option<bool> {
    let gate = vips.gate();
    let closings = gate.closings();
    let is_owner = || gate.is_open(boot_now()) && gate.closings() == closings;
    if !is_owner() {
        return None;
    }
    let addresses = vips.addresses();
    let search = tokio::task::spawn_blocking(move || addresses.has_balancer(vip));
    match search.await.ok()? {
        Ok(has_balancer) => is_owner().then_some(has_balancer),
        Err(error) => {
            tracing::debug!(%vip, %error, "cannot search for a balancer");
            None
        }
    }
}
