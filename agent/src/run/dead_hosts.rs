//! Implements `answer_for_dead`: the VIP owner refuses connections to failed nodes' addresses, so
//! that clients fail fast.

use ha_api::context::Context;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::control::controller::Controller;
use ha_core::model::Role;
use ha_core::state::Facts;
use ha_node_host::platform::dead_host_responder;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

const KIND: &str = "stand-in";
/// Poll interval for failed nodes.
const EVERY: Duration = Duration::from_millis(500);
/// Grace period for a node that has just joined or is restarting.
const AFTER: Duration = Duration::from_secs(5);

pub async fn answer_for_dead(config: AgentConfig, cx: Arc<Context>) {
    if !config.answer_for_dead || ha_node_host::vip::election_role(&config) == Role::Witness {
        return;
    }
    if !config.manages_kernel_addresses() || config.address.is_ipv6() {
        return tracing::warn!(
            "answer_for_dead is ignored: it requires vip = \"kernel\" and an IPv4 `address`"
        );
    }
    let answer_for = match dead_host_responder(ha_node_host::vip::settings(&config)) {
        Ok(answer_for) => answer_for,
        Err(error) => {
            return tracing::error!(%error, "answer_for_dead not started");
        }
    };
    let (mut known, mut since) = (BTreeMap::new(), BTreeMap::new());
    loop {
        cx.env.clock.rest(EVERY).await;
        let gone = cx
            .driver
            .ask(Controller::failed_nodes)
            .await
            .unwrap_or_default();
        let gone = past_grace_period(&mut since, gone, cx.env.clock.now());
        let gone = addresses(&cx.consensus.facts(), &gone);
        if gone == known || !answer_for(gone.keys().copied().collect()) {
            continue;
        }
        for (address, name) in gone.iter().filter(|(a, _)| !known.contains_key(*a)) {
            let by = &config.name;
            let text = format!(
                "{name} is unreachable from a majority: {by} refuses connections to {address} unless that machine responds"
            );
            cx.record_event(KIND, text).await;
        }
        for (address, name) in known.iter().filter(|(a, _)| !gone.contains_key(*a)) {
            tracing::info!(%address, name, "stopped refusing connections to this node");
        }
        known = gone;
    }
}

/// The nodes in `gone` that have been unreachable for the whole grace period.
fn past_grace_period(
    since: &mut BTreeMap<NodeId, Instant>,
    gone: BTreeSet<NodeId>,
    now: Instant,
) -> BTreeSet<NodeId> {
    since.retain(|node, _| gone.contains(node));
    let mut for_long = gone;
    for_long.retain(|node| now.saturating_since(*since.entry(*node).or_insert(now)) >= AFTER);
    for_long
}

fn addresses(facts: &Facts, gone: &BTreeSet<NodeId>) -> BTreeMap<Ipv4Addr, String> {
    let members = gone.iter().filter_map(|id| facts.members.get(id));
    members
        .filter_map(|m| match m.address {
            IpAddr::V4(address) => Some((address, m.name.clone())),
            IpAddr::V6(_) => None,
        })
        .collect()
}
