//! The fault tolerance that every display shows: how many nodes can fail before the VIP or the last
//! server of a service is lost.

use super::any_of;
use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use ha_core::base::id::ServerId;
use ha_core::control::controller::FaultTolerance;
use ha_core::control::spares::{self, ServiceNodes};
use ha_core::state::Facts;
use ha_proto::control as pb;

/// The number of services without a spare that the fault tolerance names.
const WEAKNESSES_MAX: usize = 3;

/// `None` if this node is not the leader.
pub(super) fn of(
    cx: &Context,
    facts: &Facts,
    snapshot: &ControllerStatus,
) -> Option<pb::Endurance> {
    let vip = snapshot.fault_tolerance.as_ref()?;
    let is_unanswered = |id: ServerId| snapshot.checks.get(&id).is_some_and(|c| c.is_unanswered);
    let (routes, overlay) = (&snapshot.routes, &snapshot.overlay);
    let mut services =
        spares::by_service(facts, routes, overlay, &snapshot.unreachable, is_unanswered);
    let spares = services.values().map(ServiceNodes::spares);
    let deaths = spares.fold(vip.deaths, usize::min);
    let without_quorum = deaths.saturating_sub(vip.deaths - vip.without_quorum);

    services.retain(|_, nodes| nodes.spares() == 0);
    let mut critical = vip.critical.clone();
    critical.extend(services.values().flat_map(|nodes| &nodes.usable));
    let named = services.iter().take(WEAKNESSES_MAX);
    let mut weaknesses = Vec::from_iter(named.map(|(name, nodes)| weakness(facts, name, nodes)));
    if services.len() > WEAKNESSES_MAX {
        weaknesses.push(format!("and {} more", services.len() - WEAKNESSES_MAX));
    }

    let one_disk = vip.alone && cx.consensus.is_unreplicated();
    let mut clauses = match deaths {
        0 if vip.deaths > 0 => Vec::new(),
        0 => vec![limit_of_vip(facts, vip)],
        1 => vec!["any one node can fail".to_owned()],
        many => vec![format!("any {many} nodes can fail")],
    };
    clauses.extend((without_quorum > 0).then(|| "a survivor serves if quorum is lost".to_owned()));
    clauses.extend(one_disk.then(|| "changes are not replicated".to_owned()));
    clauses.extend(weaknesses.iter().cloned());
    Some(pb::Endurance {
        deaths: u32::try_from(deaths).unwrap_or(u32::MAX),
        without_quorum: u32::try_from(without_quorum).unwrap_or(u32::MAX),
        critical: critical.iter().map(|n| facts.node_name(*n)).collect(),
        one_disk,
        one_disk_entries: cx.consensus.unreplicated_writes(),
        text: format!("{deaths}: {}", clauses.join("; ")),
        weaknesses,
    })
}

fn weakness(facts: &Facts, backend: &str, nodes: &ServiceNodes) -> String {
    let name = facts.config.display_names.backend_name(backend);
    match nodes.usable.first() {
        Some(node) => format!(
            "only {} has a usable server of {name}",
            facts.node_name(*node)
        ),
        None => format!("{name} has no usable server"),
    }
}

/// Why the VIP survives no failure.
fn limit_of_vip(facts: &Facts, vip: &FaultTolerance) -> String {
    let names = Vec::from_iter(vip.critical.iter().map(|n| facts.node_name(*n)));
    match names.as_slice() {
        [] => "no running node can own the VIP".to_owned(),
        [only] if facts.members.len() == 1 => format!("{only} is the only node"),
        [only] if vip.sole_owner.is_some() && !vip.alone => {
            format!("{only} is the only running node that can own the VIP")
        }
        [only] => format!("{only} is the only voter, and losing it causes an outage"),
        _ => format!("losing {} causes an outage", any_of(&names)),
    }
}
