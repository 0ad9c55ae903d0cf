//! Membership faults: replacing nodes, removing members and shrinking to one voter.

use super::agent;
use super::invariants::ideal::{RegisterKey, Value};
use super::invariants::replication;
use super::machine::Running;
use super::operator::within_patience;
use super::planted::Planted;
use super::scheduler::{self, world_now};
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::control::controller::LagPolicy;
use ha_core::state::command::Command;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A replacement is abandoned if the removal takes more milliseconds than this.
const REMOVED_WITHIN: u64 = 6000;
/// Milliseconds after which a powered-off node is known to be down and another node leads.
const UNHEARD: u64 = 1500;

/// Powers off `node` and replaces it under the same name after `lasts` milliseconds.
pub async fn replace(universe: &Arc<Universe>, node: usize, lasts: u64) {
    if universe.size() < 3 || !universe.is_started(node) {
        return;
    }
    let old = universe.id_of(node);
    universe.lose_power(node);
    scheduler::world_ms(lasts).await;
    if !take_out(universe, node, old).await {
        // Restart it instead, and join it again if it was partly removed.
        trace::note(&format!("node-{node} could not be removed and comes back"));
        agent::start(universe, node, false);
        return agent::join_when_running(universe, node).await;
    }
    join_replacement(universe, node).await;
}

/// Replaces a node that cannot return under its ID.
pub async fn force_replace(universe: &Arc<Universe>, node: usize) {
    let old = universe.id_of(node);
    universe.lose_power(node);
    // No timeout here: the wait for the end of all faults has one.
    while !take_out(universe, node, old).await {}
    // Otherwise another fault has already replaced it.
    if universe.id_of(node) == old {
        join_replacement(universe, node).await;
    }
}

/// Waits until the cluster tolerates the loss of `node`. A user would not destroy a sole voter,
/// because `ha-cli status` warns of the outage.
pub async fn until_dispensable(universe: &Universe, node: usize) {
    let id = universe.id_of(node);
    let knows = |n: usize| {
        let voters = universe
            .running(n)
            .map(|r| r.consensus.raft_status().voters);
        voters.is_some_and(|sets| {
            !sets.is_empty() && sets.iter().all(|set| !set.contains(&id) || set.len() >= 3)
        })
    };
    // Every node must know the new voters, because any of them may lead next.
    while !is_removed(universe, id) && !(1..=universe.size()).all(knows) {
        scheduler::world_ms(10).await;
    }
}

/// Tries for a while to remove the member `old`, and returns whether that succeeded.
pub async fn take_out(universe: &Arc<Universe>, node: usize, old: NodeId) -> bool {
    let began = world_now();
    while !is_removed(universe, old) {
        if world_now() > began + REMOVED_WITHIN * 1_000_000 {
            return false;
        }
        remove(universe, node, old).await;
        scheduler::world_ms(50).await;
    }
    true
}

pub async fn join_replacement(universe: &Arc<Universe>, node: usize) {
    // Another fault may have restarted the old machine.
    universe.lose_power(node);
    universe.replace(node);
    universe.with(|s| s.counts.add("nodes replaced"));
    agent::start(universe, node, false);
    agent::join_when_running(universe, node).await;
}

/// Whether the leader has dropped the node from both Raft and the member list.
fn is_removed(universe: &Universe, id: NodeId) -> bool {
    universe.leader().is_some_and(|(_, leader)| {
        let (news, facts) = (leader.consensus.raft_status(), leader.consensus.facts());
        let counted = news.votes(id) || news.learners.contains(&id);
        !counted && !facts.members.contains_key(&id)
    })
}

async fn remove(universe: &Arc<Universe>, node: usize, old: NodeId) {
    let Some((at, leader)) = universe.leader() else {
        return;
    };
    // Names are unique, so its replacement must be refused until the removal.
    let early = agent::member_as(universe, node, universe.next_id_of(node));
    let whole = universe.clone();
    let asked = scheduler::spawn_on(at, async move {
        if leader.consensus.facts().members.contains_key(&old) {
            let answer = leader
                .consensus
                .propose(agent::stamped(&leader, Command::AddMember(early)))
                .await;
            if let Ok(Ok(_)) = answer
                && leader.consensus.facts().members.contains_key(&old)
            {
                whole.with(|s| s.check(Err(format!("unique: node-{node} is a member twice"))));
            }
        }
        let behind = [LagPolicy::IsMissing, LagPolicy::IsForgiven][node % 2];
        leader.members().remove(old, behind).await.ok();
        if !leader.consensus.raft_status().votes(old) {
            whole
                .submit_membership(
                    RegisterKey::Member(old),
                    Value::Is(false),
                    &leader,
                    Command::RemoveMember(old),
                )
                .await;
        }
    });
    within_patience(asked).await;
}

/// Makes `keep` the only voter, stepwise or at once, and joins the others again after `lasts`
/// milliseconds.
pub async fn shrink(universe: &Arc<Universe>, keep: usize, lasts: u64) {
    let keep_id = universe.id_of(keep);
    let Some((at, leader)) = universe.leader().filter(|_| universe.size() >= 2) else {
        return;
    };
    universe.with(|s| s.counts.add("memberships shrunk"));
    let at_once = lasts.is_multiple_of(2);
    let asked = scheduler::spawn_on(at, async move {
        if at_once {
            leader.consensus.change_voters([keep_id].into()).await.ok();
        } else {
            shrink_at(&leader, keep_id).await;
        }
    });
    within_patience(asked).await;
    scheduler::world_ms(lasts).await;
    for node in 1..=universe.size() {
        agent::join_when_running(universe, node).await;
    }
}

/// Removes the voters one at a time, the leader last.
async fn shrink_at(leader: &Running, keep: NodeId) {
    let me = leader.consensus.me();
    let voters: Vec<NodeId> = leader
        .consensus
        .raft_status()
        .voters
        .into_iter()
        .flatten()
        .filter(|n| *n != keep && *n != me)
        .collect();
    for voter in voters {
        let members = leader.members();
        if members.remove(voter, LagPolicy::IsForgiven).await.is_err() {
            return;
        }
    }
    if me != keep {
        // A user cannot request this, because the leader would hand over first.
        leader.consensus.change_voters([keep].into()).await.ok();
    }
}

/// Powers off `down` and requests the removal of a running member, which must succeed only if a
/// quorum remains. After `lasts` milliseconds, restarts `down` and replaces the removed member.
pub async fn remove_while_down(universe: &Arc<Universe>, down: usize, lasts: u64) {
    if universe.size() < 3 || !universe.is_started(down) {
        return;
    }
    // Skip a non-voter: it is about to be replaced, which a power loss would block.
    let id = universe.id_of(down);
    let votes = |set: &BTreeSet<NodeId>| set.contains(&id);
    let leader = universe.leader().map(|(_, leader)| leader);
    if leader.is_some_and(|l| !l.consensus.raft_status().voters.iter().any(votes)) {
        return;
    }
    universe.lose_power(down);
    scheduler::world_ms(UNHEARD).await;
    let out = take_one_out(universe, down).await;
    scheduler::world_ms(lasts).await;
    agent::start(universe, down, false);
    if let Some(node) = out {
        // Another fault may have powered it off and would restart it under its removed ID.
        while !universe.is_started(node) {
            scheduler::world_ms(50).await;
        }
        replace(universe, node, 0).await;
    }
}

/// Returns the node that was fully or partly removed.
async fn take_one_out(universe: &Arc<Universe>, down: usize) -> Option<usize> {
    let (at, leader) = universe.leader()?;
    let is_other = |n: &usize| *n != down && *n != at && universe.is_started(*n);
    let node = (1..=universe.size()).find(is_other)?;
    let (id, consensus) = (universe.id_of(node), leader.consensus.clone());
    let before = consensus.raft_status().voters.first()?.clone();
    if !before.contains(&id) {
        return None;
    }
    let mut stay = before;
    stay.remove(&id);
    let (rest, unasked) = (stay.clone(), universe.planted == Planted::RemovesUnasked);
    let asked = scheduler::spawn_on(at, async move {
        if unasked {
            leader.consensus.change_voters(rest).await.ok();
        } else if let Err(why) = leader.members().remove(id, LagPolicy::IsForgiven).await {
            trace::note(&format!("node-{node} was not removed: {why}"));
        }
    });
    within_patience(asked).await;
    let now = consensus.raft_status();
    if matches!(now.voters.as_slice(), [set] if set.contains(&id)) {
        universe.with(|s| s.counts.add("removals refused"));
        return None;
    }
    // The end of another fault may have restarted it.
    let lives = |n: &&NodeId| **n != universe.id_of(down) || universe.is_started(down);
    let living = stay.iter().filter(lives).count();
    universe.with(|s| s.check(replication::on_removal(node, stay.len(), living)));
    Some(node)
}
