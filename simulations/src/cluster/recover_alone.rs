//! Disaster recovery as in `ha-agent recover --alone`: one node continues from its own disk.
//!
//! The node with the newest log is chosen, as the manual advises, so no acknowledged write is lost.
//! The other nodes return later with a majority of the old voters and must not serve.

use super::agent;
use super::invariants::ideal::{RegisterKey, Value};
use super::membership;
use super::plan::Theme;
use super::planted::Planted;
use super::runtime::NodeRuntime;
use super::scheduler::{self, world_now};
use super::segment::VipControl;
use super::trace;
use super::universe::Universe;
use super::world::NodeWorld;
use ha_core::base::id::NodeId;
use ha_core::control::lineage::{ClusterLineage, PeerInfo, stale_reason};
use ha_core::model::{Role, StoredTimers, Timing};
use ha_node::bootstrap::create_cluster;
use ha_node::consensus::{Consensus, ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::recovery::{self, StoredState};
use std::sync::Arc;

/// The recovered node must own the VIP within this many milliseconds.
const SERVES_WITHIN: u64 = 5000;
/// How long former members run before they are replaced, in milliseconds.
const LEFT_ALONE: u64 = 1500;
const POLL_MS: u64 = 20;

/// Powers off all machines, recovers one after `lasts` milliseconds and restarts the others.
pub async fn goes_on(universe: &Arc<Universe>, lasts: u64) {
    for node in 1..=universe.size() {
        universe.lose_power(node);
    }
    scheduler::world_ms(lasts).await;
    let Some((node, disk)) = newest(universe) else {
        return;
    };
    let was = universe.id_of(node);
    let others = || (1..=universe.size()).filter(|n| *n != node);
    universe.replace(node);
    universe.with(|s| {
        s.invariants.on_another_log();
        // Recovery drops all former members, including this node's old ID.
        let ids = (1..=universe.size()).map(|n| universe.id_of(n));
        for id in ids.chain([was]) {
            let (about, is) = (
                RegisterKey::Member(id),
                Value::Is(id == universe.id_of(node)),
            );
            let ideal = &mut s.invariants.ideal;
            ideal.on_answered(world_now(), about, &is, true);
        }
    });
    if let Err(why) = write(universe, node, was, &disk).await {
        return universe
            .with(|s| s.check(Err(format!("alone: recovery of node-{node} failed: {why}"))));
    }
    universe.with(|s| s.counts.add("nodes recovered alone"));
    agent::start(universe, node, false);
    serves(universe, node).await;
    // Together, so that they form a majority of the old membership.
    for former in others() {
        agent::start(universe, former, false);
    }
    scheduler::world_ms(LEFT_ALONE).await;
    for former in others() {
        membership::join_replacement(universe, former).await;
    }
}

/// Recovers a stopped node from its own disk, whether or not its log is the newest.
pub async fn recover(universe: &Arc<Universe>, node: usize) -> Result<(), String> {
    let (was, disk) = (
        universe.id_of(node),
        universe.with(|s| s.nodes[node].disk.clone()),
    );
    let stored = StoredState::read(&disk).map_err(|e| e.to_string())?;
    universe.replace(node);
    write(universe, node, was, &stored).await
}

/// The server node with the newest log, and its stored state.
fn newest(universe: &Universe) -> Option<(usize, StoredState)> {
    let servers = (1..=universe.size()).filter_map(|n| {
        let (role, disk) = universe.with(|s| (s.nodes[n].role, s.nodes[n].disk.clone()));
        let disk = StoredState::read(&disk).ok()?;
        (role == Role::Server).then_some((n, disk))
    });
    servers.max_by_key(|(_, disk)| disk.last.map(|l| (l.term, l.index)))
}

/// Starts the new log of `node` from the state in `disk`.
async fn write(
    universe: &Arc<Universe>,
    node: usize,
    was: NodeId,
    disk: &StoredState,
) -> Result<(), String> {
    let id = universe.id_of(node);
    let (record_versions, store) =
        universe.with(|s| (s.nodes[node].program, s.nodes[node].disk.clone()));
    let member = agent::member_as(universe, node, id);
    let (commands, _) = recovery::commands(&disk.state, was, member).map_err(|e| e.to_string())?;
    let (commands, term): (Vec<_>, _) = (commands.collect(), disk.term);
    let (whole, listen) = (universe.clone(), universe.listen_of(node).to_string());
    let written = scheduler::spawn_on(node, async move {
        let world = Arc::new(NodeWorld {
            expiry_clock: Default::default(),
            me: node,
            id,
            universe: whole.clone(),
            disk: store,
            vip_control: VipControl::new(node, &whole, whole.planted),
        });
        let settings = ConsensusSettings {
            me: id,
            role: Role::Server,
            stored: StoredTimers::initial(Timing::Lan, whole.failover_timeout),
            bootstrapping: true,
            record_versions,
            snapshot_every: SNAPSHOT_EVERY,
        };
        let consensus =
            Consensus::<NodeRuntime>::start(world.outside(), settings, Arc::new(|_| {})).await;
        let consensus = consensus.map_err(|e| e.to_string())?;
        let first = create_cluster(&*world, &consensus, listen, "recover --alone", commands);
        first.await.map_err(|e| e.to_string())?;
        consensus.shutdown().await;
        let counted = recovery::continue_terms_after(&world.disk, id, term).await;
        counted.map_err(|e| e.to_string())
    });
    written.await.map_err(|e| e.to_string())?
}

async fn serves(universe: &Universe, node: usize) {
    for _ in 0..SERVES_WITHIN / POLL_MS {
        if universe.owner() == Some(node) {
            return;
        }
        scheduler::world_ms(POLL_MS).await;
    }
    universe.with(|s| {
        s.check(Err(format!(
            "alone: node-{node} does not own the VIP {SERVES_WITHIN} ms after its recovery"
        )))
    });
}

/// Whether the peers report that `me` is removed or from an earlier generation. The product's agent
/// then exits and is not restarted.
pub fn must_not_serve(universe: &Universe, me: usize) -> bool {
    if universe.theme != Theme::Alone || universe.planted == Planted::ReturnsUnasked {
        return false;
    }
    let (id, disk) = (
        universe.id_of(me),
        universe.with(|s| s.nodes[me].disk.clone()),
    );
    let own = StoredState::read(&disk).map(|disk| disk.state.facts);
    let Some(own) = own.ok().filter(|f| f.cluster_id != NodeId::default()) else {
        // The node has not joined yet.
        return false;
    };
    let others = (1..=universe.size()).filter(|n| *n != me);
    let met: Vec<PeerInfo> = others
        .filter(|n| universe.with(|s| !s.network.cut.contains(&(me, *n))))
        .filter_map(|n| {
            let facts = universe.running(n)?.consensus.facts();
            Some(PeerInfo {
                name: format!("node-{n}"),
                known: ClusterLineage::of(&facts),
                removed: facts.trust.removed.contains_key(&id),
                original: None,
            })
        })
        .collect();
    let why = stale_reason(&ClusterLineage::of(&own), &met);
    if let Some(why) = &why {
        universe.with(|s| s.counts.add("former members refused"));
        trace::note(&format!("node-{me} does not start: {why}"));
    }
    why.is_some()
}
