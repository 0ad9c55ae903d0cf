//! What a node checks in its own data before a recovery, whether its agent is stopped or running.

use crate::base::id::NodeId;
use crate::model::Role;
use crate::state::Facts;
use std::collections::BTreeSet;

/// Why the cluster is not recovered from this node.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefusal {
    #[error("a witness cannot own the virtual IP: recover the cluster on a server")]
    Witness,
    #[error(
        "this node is not a member according to its own Raft log: it was removed or had only just joined. Recover from another node"
    )]
    NotMember,
    #[error("this node is already the only voter and needs no recovery")]
    OnlyVoter,
    #[error("power off {}, then rerun with `--switched-off {}`. Nothing was changed", .0.join(", "), .0.join(" --switched-off "))]
    NoneNamed(Vec<String>),
    #[error("{} is not one of the other members, which are {}. Nothing was changed", .unknown.join(", "), .others.join(", "))]
    UnknownName {
        unknown: Vec<String>,
        others: Vec<String>,
    },
    #[error("{} was not named: power off every other member and name each one. Nothing was changed", .0.join(", "))]
    NotNamed(Vec<String>),
}

/// # Errors
/// The node is a witness, not a member, or already the only voter.
pub fn check_node(
    facts: &Facts,
    voters: &BTreeSet<NodeId>,
    me: NodeId,
    role: Role,
) -> Result<(), RecoveryRefusal> {
    if role == Role::Witness {
        return Err(RecoveryRefusal::Witness);
    }
    if !facts.members.contains_key(&me) {
        return Err(RecoveryRefusal::NotMember);
    }
    if *voters == BTreeSet::from([me]) {
        return Err(RecoveryRefusal::OnlyVoter);
    }
    Ok(())
}

/// The names of the members that a recovery on `me` removes.
pub fn other_names(facts: &Facts, me: NodeId) -> BTreeSet<String> {
    let others = facts.members.values().filter(|m| m.id != me);
    others.map(|m| m.name.clone()).collect()
}

/// The administrator must name every other member as powered off, so that none is forgotten.
///
/// # Errors
/// A name is missing or unknown.
pub fn check_named(others: &BTreeSet<String>, named: &[String]) -> Result<(), RecoveryRefusal> {
    let named = BTreeSet::from_iter(named.iter().cloned());
    let (unknown, missing) = (
        Vec::from_iter(&named - others),
        Vec::from_iter(others - &named),
    );
    if !unknown.is_empty() {
        let others = others.iter().cloned().collect();
        Err(RecoveryRefusal::UnknownName { unknown, others })
    } else if missing.is_empty() {
        Ok(())
    } else if named.is_empty() {
        Err(RecoveryRefusal::NoneNamed(missing))
    } else {
        Err(RecoveryRefusal::NotNamed(missing))
    }
}
