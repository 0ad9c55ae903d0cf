//! Searches for a one-armed balancer, and applies the decisions of [`RoutedArp`].

use super::vip_events::note;
use futures_util::future::join_all;
use ha_api::Consensus;
use ha_api::status::warnings::CONFLICT_EVENT;
use ha_core::control::routed_arp::{BypassRisk, RoutedArp};
use ha_core::state::Facts;
use ha_node::environment::Environment;
use ha_node_host::vip::VipManager;
use ha_os::boot_now;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

/// How soon a change of the configuration takes effect.
const INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn run(vips: VipManager, consensus: Consensus, env: Environment) {
    let gate = vips.gate();
    let mut gate_changes = gate.subscribe();
    let mut arp = RoutedArp::default();
    // The VIPs that were last logged as left to a balancer.
    let mut hidden = BTreeSet::new();
    loop {
        let facts = consensus.facts();
        let config = &facts.config;
        if gate.is_open(boot_now()) {
            arp.record_answering(&arp.allowed(config), boot_now());
        } else {
            arp.end_ownership();
        }
        vips.addresses().allow_in_arp(arp.allowed(config));
        let due = arp.due(config, boot_now());
        let results = join_all(due.iter().map(|vip| search_as_owner(&vips, &facts, *vip))).await;
        for (vip, result) in due.into_iter().zip(results) {
            let Some(has_answer) = result else {
                continue;
            };
            let can_hide = vips.addresses().can_hide_from_arp();
            if let Some(risk) = arp.record(vip, has_answer, can_hide, boot_now()) {
                let text = describe(risk, vip, &facts.node_name(consensus.me()));
                tracing::warn!("{text}");
                note(&env, &consensus, CONFLICT_EVENT, text);
            }
            let allowed = arp.allowed(config);
            if allowed.contains(&vip) {
                if hidden.remove(&vip) {
                    tracing::info!(%vip, "no load balancer answers ARP; this node answers again");
                }
            } else if hidden.insert(vip) {
                tracing::info!(%vip, "leaving ARP to a load balancer");
            }
            vips.addresses().allow_in_arp(allowed);
        }
        tokio::select! {
            _ = gate_changes.changed() => {}
            () = env.clock.rest(INTERVAL) => {}
        }
    }
}

fn describe(risk: BypassRisk, vip: IpAddr, node: &str) -> String {
    match risk {
        BypassRisk::AnsweredEarlier => format!(
            "a load balancer now answers ARP for {vip}, as {node} did before: clear the router's ARP entry for it, or clients may lose the VIP when it moves"
        ),
        BypassRisk::StillAnswers => format!(
            "a load balancer and {node} both answer ARP for {vip}: fix the nftables error in the log of {node}, then clear the router's ARP entry for the VIP"
        ),
    }
}

/// Returns `None` unless this node owns the VIP throughout, because another owner might answer.
async fn search_as_owner(vips: &VipManager, facts: &Facts, vip: IpAddr) -> Option<bool> {
    let gate = vips.gate();
    let closings = gate.closings();
    let is_owner = || gate.is_open(boot_now()) && gate.closings() == closings;
    if !is_owner() {
        return None;
    }
    let addresses = vips.addresses();
    let members = Vec::from_iter(
        facts
            .members
            .values()
            .flat_map(|m| [m.listen.ip(), m.address]),
    );
    let search = tokio::task::spawn_blocking(move || addresses.has_balancer(vip, &members));
    match search.await.ok()? {
        Ok(has_balancer) => is_owner().then_some(has_balancer),
        Err(error) => {
            tracing::debug!(%vip, %error, "cannot search for a balancer");
            None
        }
    }
}
