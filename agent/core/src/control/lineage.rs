//! Decides from the answers of its peers whether a node still belongs to its cluster.

use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::state::Facts;
use std::fmt;
use std::net::SocketAddr;

/// Begins the stored reason of a node with a stale log. Nothing else in `identity.json`
/// marks such a node, so this text must not change.
pub const FENCED_PREFIX: &str = "this node is fenced: ";

/// A node's knowledge of its cluster's recoveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterLineage {
    /// Starts at 1 and increases with each recovery.
    pub generation: u64,
    /// The id and name of the node that last recovered the cluster, and the time.
    pub recovered: Option<(NodeId, String, Timestamp)>,
    /// The id that this recovering node had before, if it is known.
    pub recovered_from: Option<NodeId>,
}

impl ClusterLineage {
    /// The lineage in the replicated state.
    pub fn of(facts: &Facts) -> ClusterLineage {
        let recovery = facts.recovery.as_ref();
        ClusterLineage {
            generation: facts.generation(),
            recovered: recovery.map(|r| (r.node, r.by.clone(), r.at)),
            recovered_from: recovery.and_then(|r| r.was),
        }
    }
}

/// A peer's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerInfo {
    pub name: String,
    pub known: ClusterLineage,
    /// The asking node was removed from the cluster.
    pub removed: bool,
    /// Set if the asking node is a clone: the address at which its original answers.
    pub original: Option<SocketAddr>,
}

/// Why a node must not take part in the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StaleReason {
    /// The node's log is stale compared with that of the member `peer` at `listen`.
    Diverged { peer: String, listen: String },
    /// The node is a copy of a member that still answers.
    Cloned { original: SocketAddr },
    /// The cluster was recovered without this node.
    Superseded {
        /// The cluster's current generation.
        generation: u64,
        /// The node that recovered it.
        by: String,
        at: Timestamp,
        /// The generation of this node's log.
        own: u64,
    },
    /// A beacon shows that the cluster was recovered without this node.
    NewerGeneration { generation: u64, own: u64 },
    Removed {
        /// The peer that reported the removal.
        says: String,
    },
    /// Two nodes recovered the cluster independently. An administrator must choose one.
    Rival {
        generation: u64,
        /// The other node.
        by: String,
        at: Timestamp,
    },
}

impl StaleReason {
    /// Whether the node can only return under a new id.
    pub const fn is_permanent(&self) -> bool {
        !matches!(self, StaleReason::Rival { .. })
    }
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaleReason::Diverged { peer, listen } => write!(
                f,
                "{FENCED_PREFIX}its data is older than that of {peer}, probably because a snapshot was reverted. \
                 The data is kept. To repair the node, run `ha-cli token create` on {peer}; then stop the agent here, \
                 run `ha-agent rejoin {listen} --token TOKEN` and start the agent. \
                 If {peer} has no quorum, first see `ha-cli recover --help` there"
            ),
            StaleReason::Cloned { original } => write!(
                f,
                "this machine is a clone of the member that is running at {original}, so the agent does not start. \
                 To add it as a new node, set another `name` in agent.toml, empty its `data_dir` and run `ha-agent join`. \
                 To replace the original, stop the original and run `ha-agent rejoin` here"
            ),
            StaleReason::Superseded {
                generation,
                by,
                at,
                own,
            } => write!(
                f,
                "this cluster was recovered as generation {generation} by {by} at {at}, so this node's data (generation {own}) is obsolete and the node must not serve. Nothing was changed. To bring the node back under its name, run `ha-cli token create` on {by}, then \
                 `ha-agent rejoin ADDRESS --token TOKEN` here"
            ),
            StaleReason::NewerGeneration { generation, own } => write!(
                f,
                "another node recovered this cluster as generation {generation}, so this node's data (generation {own}) is obsolete and the node must not serve. \
                 To bring the node back, run `ha-cli token create` on the recovered node, then `ha-agent rejoin ADDRESS --token TOKEN` here"
            ),
            StaleReason::Removed { says } => write!(
                f,
                "{says} reports that this node was removed from the cluster. Nothing was changed. To bring the node back under its name, run `ha-cli token create` on {says}, then `ha-agent rejoin ADDRESS --token TOKEN` here"
            ),
            StaleReason::Rival { generation, by, at } => write!(
                f,
                "split brain: this cluster was recovered twice as generation {generation}, here and by {by} at {at}. Nothing was changed. Choose the node to keep, stop the agent on the other node, and run `ha-agent rejoin` there"
            ),
        }
    }
}

/// Why a node with lineage `own` must stop, given its peers' answers. `None` if no peer objects.
pub fn stale_reason(own: &ClusterLineage, met: &[PeerInfo]) -> Option<StaleReason> {
    let newest = met.iter().max_by_key(|m| m.known.generation)?;
    if newest.known.generation > own.generation {
        let (by, at) = match &newest.known.recovered {
            Some((_, by, at)) => (by.clone(), *at),
            None => (newest.name.clone(), Timestamp::default()),
        };
        return Some(StaleReason::Superseded {
            generation: newest.known.generation,
            by,
            at,
            own: own.generation,
        });
    }
    if let Some(original) = met.iter().find_map(|m| m.original) {
        return Some(StaleReason::Cloned { original });
    }
    let mut same = met.iter().filter(|m| m.known.generation == own.generation);
    let id = |k: &ClusterLineage| k.recovered.as_ref().map(|(id, ..)| *id);
    // A node that has just joined does not yet have the entry that names the recovering node.
    same.clone()
        .find(|m| own.recovered.is_some() && id(&m.known) != id(own))
        .and_then(|m| m.known.recovered.clone())
        .map(|(_, by, at)| StaleReason::Rival {
            generation: own.generation,
            by,
            at,
        })
        .or_else(|| {
            same.find(|m| m.removed).map(|m| StaleReason::Removed {
                says: m.name.clone(),
            })
        })
}

/// Why a node that has recovered alone must stop: members with quorum had removed it before. Once
/// another node has joined it, an administrator must choose between the two clusters.
pub fn refused_recovery(facts: &Facts, met: &[PeerInfo]) -> Option<StaleReason> {
    let refuses = |m: &&PeerInfo| m.removed && m.known.generation < facts.generation();
    let says = met.iter().find(refuses)?.name.clone();
    (facts.members.len() == 1).then_some(StaleReason::Removed { says })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    fn known(generation: u64, by: u8) -> ClusterLineage {
        let recovered = (generation > 1).then(|| (node(by), format!("node-{by}"), Timestamp(7)));
        ClusterLineage {
            generation,
            recovered,
            recovered_from: None,
        }
    }

    fn met(generation: u64, by: u8, removed: bool) -> PeerInfo {
        PeerInfo {
            name: "node-9".into(),
            known: known(generation, by),
            removed,
            original: None,
        }
    }

    #[test]
    fn later_generation_supersedes_an_earlier_one() {
        let own = known(2, 1);
        assert_eq!(stale_reason(&own, &[]), None, "nobody answers");
        assert_eq!(
            stale_reason(&own, &[met(2, 1, false), met(1, 0, false)]),
            None
        );
        assert_eq!(
            stale_reason(&own, &[met(1, 0, true)]),
            None,
            "a removal in an earlier generation is irrelevant"
        );
        let later = stale_reason(&own, &[met(1, 0, false), met(3, 2, true), met(2, 1, false)]);
        let superseded = StaleReason::Superseded {
            generation: 3,
            by: "node-2".into(),
            at: Timestamp(7),
            own: 2,
        };
        assert_eq!(later, Some(superseded));
        assert!(later.is_some_and(|l| l.is_permanent()));
    }

    #[test]
    fn detects_removal_and_rival_recoveries() {
        let removed = stale_reason(&known(1, 0), &[met(1, 0, false), met(1, 0, true)]);
        assert_eq!(
            removed,
            Some(StaleReason::Removed {
                says: "node-9".into()
            })
        );
        let rival = stale_reason(&known(2, 1), &[met(2, 3, true)]).unwrap();
        assert!(matches!(&rival, StaleReason::Rival { by, .. } if by == "node-3"));
        assert!(!rival.is_permanent());
        for words in [rival.to_string(), removed.unwrap().to_string()] {
            assert!(words.contains("ha-agent rejoin"), "{words}");
        }
    }
}
