//! Checks at start-up that this node still belongs to its cluster.

use super::fenced::Fenced;
use crate::BoxError;
use ha_api::membership::meet::{START_WITHIN, announcement};
use ha_config::AgentConfig;
use ha_core::control::lineage::{FENCED_PREFIX, StaleReason, refused_recovery, stale_reason};
use ha_core::state::Facts;
use ha_node::recovery::StoredState;
use ha_node_transport::lineage::{self, PeerAddress, places};
use ha_setup_bootstrap::identity::Identity;
use ha_trust::store::TrustStore;
use std::sync::Arc;

/// The node cannot run until an administrator acts.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct InterventionRequired(pub String);

/// Asks the known members whether this node still belongs to the cluster. Only a definite answer
/// prevents the start; unreachable members do not.
pub async fn check(
    config: &AgentConfig,
    identity: &Identity,
    trust: &Arc<TrustStore>,
    disk: &StoredState,
) -> Result<(), BoxError> {
    let facts = &disk.state.facts;
    check_unchanged(config, identity, facts)?;
    let known = identity.lineage(facts);
    let question = announcement(config.listen, config.address, identity.cluster_id, &known);
    let mut places = places(facts, identity.node_id);
    // If this machine is a clone, its original answers at the logged address.
    let moved = facts
        .members
        .get(&identity.node_id)
        .filter(|m| m.listen != config.listen);
    places.extend(moved.map(|m| PeerAddress {
        name: m.name.clone(),
        listen: m.listen,
    }));
    let heard = lineage::ask(trust, &places, &question, START_WITHIN).await;
    let met = lineage::agents(heard);
    match stale_reason(&known, &met).or_else(|| refused_recovery(facts, &met)) {
        None => Ok(()),
        Some(why) => Err(record_refusal(config, &why)),
    }
}

/// Returns the error for a stale node. A permanent reason is also saved, so that the next start
/// refuses even if no member is reachable.
pub fn record_refusal(config: &AgentConfig, why: &StaleReason) -> BoxError {
    let words = why.to_string();
    if why.is_permanent() {
        let mark = |identity: &mut Identity| identity.outdated = Some(words.clone());
        if let Err(error) = Identity::update(&config.data_dir, mark) {
            tracing::error!(%error, "stale marker not saved in the node's identity");
        }
    }
    refusal(config, words)
}

/// The error for `reason`. The identity file stores only this text, so its prefix marks a fenced
/// node.
pub fn refusal(config: &AgentConfig, reason: String) -> BoxError {
    if reason.starts_with(FENCED_PREFIX) {
        Fenced::new(config, reason).into()
    } else {
        InterventionRequired(reason).into()
    }
}

/// Rejects a changed name or role: servers refer to their node by name, and a witness never owns
/// the VIP.
fn check_unchanged(
    config: &AgentConfig,
    identity: &Identity,
    facts: &Facts,
) -> Result<(), BoxError> {
    let Some(member) = facts.members.get(&identity.node_id) else {
        return Ok(());
    };
    let changed = [
        ("name", config.name.as_str(), member.name.as_str()),
        ("role", config.role.word(), member.role.word()),
    ];
    match changed.iter().find(|(_, now, before)| now != before) {
        None => match facts.moved(identity.node_id, config.listen, config.address) {
            Ok(_) => Ok(()),
            // Refuse early: peers would otherwise look for this node at another machine's address.
            Err(why) => Err(InterventionRequired(why.to_string()).into()),
        },
        Some((key, now, before)) => Err(InterventionRequired(format!(
            "agent.toml has {key} = \"{now}\", but this node joined as \"{before}\": restore \"{before}\". To change it, run `ha-cli member remove {}`, move {} away, and run `ha-agent join`",
            member.name,
            config.data_dir.display()
        ))
        .into()),
    }
}
