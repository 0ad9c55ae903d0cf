//! A node restarts at a new IP address, and announces it until the Raft log has it.

use super::agent;
use super::machine::Running;
use super::operator::within_patience;
use super::scheduler;
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::control::controller::RaftRole;
use ha_core::state::command::Command;
use std::net::SocketAddr;
use std::sync::Arc;

const MOVES_MAX: u8 = 100;
/// Milliseconds between announcements.
const AGAIN: u64 = 500;

/// Stops `node` and starts it at a new address after `lasts` milliseconds.
pub async fn change_address(universe: &Arc<Universe>, node: usize, lasts: u64) {
    let id = universe.id_of(node);
    universe.kill(node);
    let moved = universe.with(|s| {
        let moves = &mut s.nodes[node].moves;
        *moves = (*moves + 1).min(MOVES_MAX);
        *moves
    });
    scheduler::world_ms(lasts).await;
    agent::start(universe, node, false);
    let here = universe.listen_of(node);
    trace::note(&format!("node-{node} moved to {here}"));
    // The node may be replaced or move again.
    let is_here = || universe.id_of(node) == id && universe.with(|s| s.nodes[node].moves) == moved;
    while is_here() {
        if is_known(universe, id, here) {
            universe.with(|s| s.counts.add("addresses changed"));
            return;
        }
        for other in 1..=universe.size() {
            announce(universe, (node, id), other, here).await;
        }
        scheduler::world_ms(AGAIN).await;
    }
}

/// Whether the leader knows the new address or has removed the node.
fn is_known(universe: &Universe, id: NodeId, here: SocketAddr) -> bool {
    universe.leader().is_some_and(|(_, leader)| {
        let facts = leader.consensus.facts();
        facts.members.get(&id).is_none_or(|m| m.listen == here)
    })
}

/// Announces the address to `other`, which proposes the change if it is the leader.
async fn announce(
    universe: &Arc<Universe>,
    (node, id): (usize, NodeId),
    other: usize,
    here: SocketAddr,
) {
    let reaches = node == other || universe.with(|s| s.network.hop(node, other).is_some());
    let Some(running) = universe
        .running(other)
        .filter(|_| reaches && universe.is_started(node))
    else {
        return;
    };
    let address = universe.address_of(node);
    let heard = scheduler::spawn_on(other, async move {
        let Running { consensus, .. } = &running;
        let is_new = node == other || consensus.peer_addresses().note(id, here);
        if is_new && consensus.raft_status().role == RaftRole::Leader {
            let relocate = Command::Relocate {
                node: id,
                listen: here,
                address,
            };
            let relocate = agent::stamped(&running, relocate);
            consensus.propose(relocate).await.ok();
        }
    });
    within_patience(heard).await;
}
