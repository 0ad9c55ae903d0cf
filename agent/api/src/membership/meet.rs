//! The `Meet` exchange, in which nodes compare the cluster's generation and announce their
//! addresses.

use crate::context::{Context, internal_command};
use crate::error::RequestError;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::lineage::{
    ClusterLineage, PeerInfo, StaleReason, refused_recovery, stale_reason,
};
use ha_core::state::command::Command;
use ha_node_transport::lineage::{self, ContactResult, PeerAddress, places};
use ha_node_transport::listener::ClientCredential;
use ha_proto::consensus::{MeetReply, MeetRequest};
use ha_trust::identity::Subject;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Longest node name accepted from a peer, in bytes.
const NAME_MAX: usize = 63;
/// How long to wait for members. One that is powered off costs 200 ms.
pub const START_WITHIN: Duration = Duration::from_secs(1);
/// Interval of contacting members from before a recovery.
const FORMER_EVERY: Duration = Duration::from_secs(5);
/// How often a sole voter repeats the start check with members that it cannot compare logs with.
const RECHECK_EVERY: Duration = Duration::from_secs(1);
/// Interval of announcing a new address until it is committed.
const MOVED_AGAIN: Duration = Duration::from_millis(500);

/// The cluster's lineage. A node that has just joined takes the generation from its identity.
pub(crate) fn cluster_lineage(cx: &Context) -> ClusterLineage {
    let mut known = ClusterLineage::of(&cx.consensus.facts());
    known.generation = known.generation.max(cx.generation);
    known
}

/// Handles `Meet` for any node certificate of this cluster, including that of a removed node.
pub(crate) async fn handle_meet(
    cx: &Arc<Context>,
    shows: &ClientCredential,
    r: &MeetRequest,
) -> Result<MeetReply, RequestError> {
    let live = cx.trust.live();
    let facts = cx.consensus.facts();
    let caller = match shows {
        ClientCredential::Certificate(claims)
            if claims.cluster == live.identity.cluster
                && claims.until > cx.env.clock.wall()
                && live.trusts_issuer(claims) =>
        {
            match claims.subject {
                Subject::Node(node) => node,
                Subject::User { .. } => return Err(nodes_only()),
            }
        }
        _ => return Err(nodes_only()),
    };
    // A quorum does not yield to the recovery of a node that it has removed.
    let former_id = NodeId::from_slice(&r.recovered_from);
    let was_removed = former_id.is_some_and(|id| facts.trust.removed.contains_key(&id))
        && r.generation > cluster_lineage(cx).generation;
    // `ha-cli recover` keeps the node's ID.
    let has_kept_id = was_removed && former_id == Some(caller);
    let removed = (facts.trust.removed.contains_key(&caller) && !has_kept_id)
        || (was_removed && !is_cut_off(cx).await);
    let known = cluster_lineage(cx);
    let mut original = None;
    if !removed && NodeId::from_slice(&r.cluster) == Some(live.identity.cluster) {
        if r.fenced {
            cx.note_fenced(caller);
        }
        if let Ok(claimed) = r.listen.parse() {
            original = cx.consensus.history().find_original(caller, claimed).await;
        }
        if original.is_none() {
            apply_peer_report(cx, caller, &known, r)?;
        }
    }
    let (by, at, node) = match known.recovered {
        Some((id, by, at)) => (by, at.0, id.0.as_bytes().to_vec()),
        None => (String::new(), 0, Vec::new()),
    };
    Ok(MeetReply {
        cluster: live.identity.cluster.0.as_bytes().to_vec(),
        node: cx.member.id.0.as_bytes().to_vec(),
        name: cx.member.name.clone(),
        generation: known.generation,
        recovered_by: by,
        recovered_at_ms: at,
        recovered_node: node,
        original: original.map_or_else(String::new, |at| at.to_string()),
        removed,
    })
}

fn apply_peer_report(
    cx: &Arc<Context>,
    caller: NodeId,
    known: &ClusterLineage,
    r: &MeetRequest,
) -> Result<(), RequestError> {
    let bad = |what: &str| RequestError::invalid_argument(format!("invalid {what}"));
    if r.recovered_by.len() > NAME_MAX {
        return Err(bad("recovered_by"));
    }
    let peer = PeerInfo {
        name: r.recovered_by.clone(),
        known: ClusterLineage {
            generation: r.generation,
            recovered: None,
            recovered_from: None,
        },
        removed: false,
        original: None,
    };
    // This detects only a newer generation: detecting a rival needs a recovery ID to compare.
    if r.generation > known.generation
        && let Some(StaleReason::Superseded {
            generation, own, ..
        }) = stale_reason(known, &[peer])
    {
        let (by, at) = (r.recovered_by.clone(), Timestamp(r.recovered_at_ms));
        cx.consensus.history().fence(StaleReason::Superseded {
            generation,
            by,
            at,
            own,
        });
        return Ok(());
    }
    if r.generation != known.generation || r.listen.is_empty() {
        return Ok(());
    }
    let listen: SocketAddr = r.listen.parse().map_err(|_| bad("listen"))?;
    let address: IpAddr = r.address.parse().map_err(|_| bad("address"))?;
    let elsewhere = cx.consensus.peer_addresses().note(caller, listen);
    let facts = cx.consensus.facts();
    let member = facts.members.get(&caller);
    let moved = member.is_some_and(|m| elsewhere || m.address != address);
    if moved && cx.is_leader() {
        let shared = cx.clone();
        let relocating = async move { relocate(&shared, caller, listen, address).await };
        cx.env.tasks.spawn("relocate", Box::pin(relocating));
    }
    Ok(())
}

/// Proposes a member's new addresses. A failure is only logged.
async fn relocate(cx: &Context, node: NodeId, listen: SocketAddr, address: IpAddr) {
    let command = Command::Relocate {
        node,
        listen,
        address,
    };
    let stamped = internal_command(cx.env.clock.wall(), command);
    match cx.consensus.propose(stamped).await {
        Ok(Ok(_)) => {}
        Ok(Err(why)) => {
            tracing::warn!(%node, %listen, error = %why, "member's new address rejected")
        }
        Err(error) => {
            tracing::info!(%node, %listen, %error, "member's new address not committed yet")
        }
    }
}

/// Members from before the last recovery that have not rejoined.
fn former_members(cx: &Context) -> Vec<PeerAddress> {
    let facts = cx.consensus.facts();
    let recovery = facts.recovery.iter();
    let former = recovery.flat_map(|r| r.former.values());
    let place = |f: &ha_core::state::FormerMember| PeerAddress {
        name: f.name.clone(),
        listen: f.listen,
    };
    former.map(place).collect()
}

fn nodes_only() -> RequestError {
    RequestError::unauthenticated("only nodes of this cluster may make this request")
}

/// The `Meet` request with which a node announces its addresses.
pub fn announcement(
    listen: SocketAddr,
    address: IpAddr,
    cluster: NodeId,
    known: &ClusterLineage,
) -> MeetRequest {
    MeetRequest {
        listen: listen.to_string(),
        address: address.to_string(),
        ..lineage::question(cluster, known)
    }
}

/// Repeats the start check on a sole voter. If the node was removed or the cluster was recovered
/// after its snapshot was taken, the members refuse to compare logs with it.
pub(crate) async fn recheck_membership(cx: Arc<Context>) {
    let guard = cx.consensus.history();
    loop {
        cx.env.clock.rest(RECHECK_EVERY).await;
        let unverified = guard.unverified_members();
        if unverified.is_empty() {
            continue;
        }
        let (facts, known) = (cx.consensus.facts(), cluster_lineage(&cx));
        let places = unverified.iter().filter_map(|member| {
            Some(PeerAddress {
                name: facts.node_name(member.node),
                listen: member.at.parse().ok()?,
            })
        });
        let places: Vec<PeerAddress> = places.collect();
        let question = lineage::question(facts.cluster_id, &known);
        let heard = lineage::ask(&cx.trust, &places, &question, START_WITHIN).await;
        if let Some(reason) =
            stale_reason(&known, &lineage::agents(heard)).filter(StaleReason::is_permanent)
        {
            guard.fence(reason);
        }
    }
}

/// Stops this node once a member confirms its removal. The leader stops replicating to a removed
/// node, which would otherwise report a lost quorum for ever.
pub(crate) async fn stop_if_removed(cx: Arc<Context>) {
    loop {
        cx.env.clock.rest(RECHECK_EVERY).await;
        let (me, facts) = (cx.member.id, cx.consensus.facts());
        if facts.members.contains_key(&me) && !is_cut_off(&cx).await {
            continue;
        }
        let known = cluster_lineage(&cx);
        let question = lineage::question(facts.cluster_id, &known);
        let heard = lineage::ask(&cx.trust, &places(&facts, me), &question, START_WITHIN).await;
        if let Some(why @ StaleReason::Removed { .. }) =
            stale_reason(&known, &lineage::agents(heard))
        {
            cx.consensus.history().fence(why);
        }
    }
}

async fn is_cut_off(cx: &Context) -> bool {
    let now = cx.env.clock.now();
    cx.driver.ask(move |c| c.has_lost_quorum(now)).await != Some(false)
}

/// On the leader, tells members from before a recovery that they are superseded.
pub(crate) async fn notify_former_members(cx: Arc<Context>) {
    loop {
        cx.env.clock.rest(FORMER_EVERY).await;
        let former = former_members(&cx);
        if former.is_empty() || !cx.is_leader() {
            continue;
        }
        let facts = cx.consensus.facts();
        let question = lineage::question(facts.cluster_id, &cluster_lineage(&cx));
        for (place, heard) in lineage::ask(&cx.trust, &former, &question, START_WITHIN).await {
            let ContactResult::Agent(id, met) = heard else {
                continue;
            };
            let own = cluster_lineage(&cx);
            if met.known.generation < own.generation && met.removed {
                tracing::error!(node = %place.name, "split brain: the cluster was recovered from a node that had been removed, and its members still have quorum");
                if let Some(why) = refused_recovery(&facts, &[met]) {
                    cx.consensus.history().fence(why);
                }
            } else if met.known.generation < own.generation {
                tracing::warn!(node = %place.name, %id, generation = met.known.generation, "node from before the recovery told to stop; run `ha-agent rejoin` on it");
            } else if let Some(rival @ StaleReason::Rival { .. }) = stale_reason(&own, &[met]) {
                tracing::error!(node = %place.name, "{rival}");
            }
        }
    }
}

/// Announces this node's addresses until the Raft log has them.
pub(crate) async fn announce_address(cx: Arc<Context>) {
    loop {
        let facts = cx.consensus.facts();
        let me = cx.member.id;
        let (listen, address) = (cx.member.listen, cx.member.address);
        let known = facts.members.get(&me).map(|m| (m.listen, m.address));
        if known == Some((listen, address)) {
            return;
        }
        if known.is_some() {
            if cx.is_leader() {
                relocate(&cx, me, listen, address).await;
            } else {
                let question =
                    announcement(listen, address, facts.cluster_id, &cluster_lineage(&cx));
                lineage::ask(&cx.trust, &places(&facts, me), &question, START_WITHIN).await;
            }
        }
        cx.env.clock.sleep(MOVED_AGAIN).await;
    }
}
