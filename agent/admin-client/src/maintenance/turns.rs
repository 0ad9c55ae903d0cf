//! Decides whether a machine can be spared for patching.
//!
//! Several machines can get that answer at once. The cluster then lets only one node go out.

use crate::health::{is_counted_on, is_healthy, state_of};
use crate::redundancy::Fallback;
use crate::states::{enforced_usability, has_condition, is_node_lost, usability};
use ha_core::control::conditions::ConditionKind;
use ha_core::routing::usability::Usability;
use ha_proto::control::{NodeStatus, ServerStatus, StatusReply};
use ha_proto::{ApplicationState, Machine};
use std::collections::BTreeSet;
use std::fmt;

/// Why a machine cannot be spared. A `String` is the name of a node or of a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoLeader,
    OnlyNode,
    OnlyServer(String),
    /// The other machines run the application as passive servers.
    OnlyActive,
    Locked,
    NodeOut(String),
    NodeRestarting(String),
    /// A node and its state.
    Unhealthy(String, String),
    Quorum,
    NoSuccessor,
    NoStandby,
    NoWarmServer(String),
}

impl Obstacle {
    /// Whether only an administrator can remove it, so that waiting is futile.
    pub fn is_permanent(&self) -> bool {
        matches!(
            self,
            Self::OnlyNode | Self::OnlyServer(_) | Self::OnlyActive
        )
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoLeader => f.write_str("no leader with a quorum answers"),
            Self::OnlyNode => f.write_str("it is the only node"),
            Self::OnlyServer(backend) => write!(f, "no other machine has a server of {backend}"),
            Self::OnlyActive => {
                f.write_str("it is the active server: switch the application first")
            }
            Self::Locked => f.write_str("another task holds the maintenance lock"),
            Self::NodeOut(node) => write!(f, "{node} is out of service"),
            Self::NodeRestarting(node) => write!(f, "{node} is restarting"),
            Self::Unhealthy(node, state) => write!(
                f,
                "{node} is {state}, so taking another node out of service could lose quorum"
            ),
            Self::Quorum => f.write_str("too few other nodes are ready to keep the quorum"),
            Self::NoSuccessor => f.write_str("no other node can own the virtual IP"),
            Self::NoStandby => f.write_str("no standby is ready"),
            Self::NoWarmServer(backend) => write!(f, "no other server of {backend} is up and warm"),
        }
    }
}

/// # Errors
/// The first reason why `machine` must stay in service.
pub fn check(status: &StatusReply, machine: &Machine<'_>) -> Result<(), Obstacle> {
    if !status.cut_off.is_empty() || status.answered_by != status.leader {
        return Err(Obstacle::NoLeader);
    }
    if has_condition(status, ConditionKind::MaintenanceLock.word()) {
        return Err(Obstacle::Locked);
    }
    let others = Vec::from_iter(status.nodes.iter().filter(|n| n.name != machine.name));
    if others.is_empty() {
        return Err(Obstacle::OnlyNode);
    }
    if let Some(node) = others.iter().find(|n| n.admin().is_out()) {
        return Err(Obstacle::NodeOut(node.name.clone()));
    }
    if let Some(node) = others.iter().find(|n| n.restarting) {
        return Err(Obstacle::NodeRestarting(node.name.clone()));
    }
    let is_node = others.len() < status.nodes.len();
    if is_node && !keep_quorum(status, &others) {
        return Err(Obstacle::Quorum);
    }
    let mut applications = others.iter().filter_map(|n| n.application.as_ref());
    if machine.application().is_some() && !applications.clone().any(|a| a.is_up()) {
        if applications.any(|a| a.is(ApplicationState::Passive)) {
            return Err(Obstacle::OnlyActive);
        }
        return Err(Obstacle::NoStandby);
    }
    if machine.name == status.holder && !others.iter().any(|n| can_own(status, n)) {
        return Err(Obstacle::NoSuccessor);
    }
    check_servers(status, machine)
}

/// A rolling restart goes through every node, so it needs all of them.
///
/// # Errors
/// The first reason why it must not take `machine` out.
pub fn check_rolling(status: &StatusReply, machine: &Machine<'_>) -> Result<(), Obstacle> {
    if let Some(node) = status.nodes.iter().find(|n| !is_healthy(status, n)) {
        return Err(Obstacle::Unhealthy(
            node.name.clone(),
            state_of(node).to_owned(),
        ));
    }
    let mut others = status.applications().filter(|(_, a)| !a.serves);
    let is_active = machine.application().is_some() && machine.name == status.holder;
    if is_active && others.all(|(_, a)| a.is(ApplicationState::Passive)) {
        return Err(Obstacle::OnlyActive);
    }
    Ok(())
}

/// The reported fault tolerance cannot answer this. It counts on a survivor under the policy
/// "serve", and it does not know that a patch moves the only vote.
fn keep_quorum(status: &StatusReply, others: &[&NodeStatus]) -> bool {
    let voters = status.nodes.iter().filter(|n| n.voter).count();
    if let [partner] = others {
        return voters == 1 && is_counted_on(partner);
    }
    let voting = others
        .iter()
        .filter(|n| is_counted_on(n) && n.state().votes())
        .count();
    // A lost node soon loses its vote. That must not let a second node of three go out.
    let running = others.iter().filter(|n| is_counted_on(n)).count();
    voting > voters / 2 && running > status.nodes.len() / 2
}

fn can_own(status: &StatusReply, node: &NodeStatus) -> bool {
    let kind = ConditionKind::NodeIneligible.word();
    let mut conditions = status.conditions.iter();
    node.role != "witness"
        && is_counted_on(node)
        && !conditions.any(|c| c.kind == kind && c.subject == node.name)
}

fn check_servers(status: &StatusReply, machine: &Machine<'_>) -> Result<(), Obstacle> {
    let rest = Vec::from_iter(
        status
            .servers
            .iter()
            .filter(|s| !machine.servers.contains(s)),
    );
    let warm = Vec::from_iter(rest.iter().copied().filter(|s| is_warm(status, s)));
    // A backend loses nothing with a server that is already down or out.
    let affected: BTreeSet<&str> = machine
        .servers
        .iter()
        .filter(|s| !matches!(usability(s), Usability::Down | Usability::TakenOut))
        .map(|s| s.backend.as_str())
        .collect();
    for backend in affected {
        if matches!(Fallback::of(status, backend, &warm), Fallback::Servers(_)) {
            continue;
        }
        if matches!(Fallback::of(status, backend, &rest), Fallback::Passive) {
            return Err(Obstacle::OnlyActive);
        }
        let name = status.backend_name(backend).to_owned();
        let mut grouped = status.groups.iter().flat_map(|g| &g.members);
        if rest.iter().any(|s| s.backend == backend) || grouped.any(|m| m.backend == backend) {
            return Err(Obstacle::NoWarmServer(name));
        }
        return Err(Obstacle::OnlyServer(name));
    }
    Ok(())
}

fn is_warm(status: &StatusReply, server: &ServerStatus) -> bool {
    enforced_usability(server) == Usability::Serving
        && server.has_returned()
        && !is_node_lost(status, server)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::{ApplicationStatus, Condition};

    /// Each letter is a node with one server: Leader, Follower, learner, an Unreachable voter or an
    /// unreachable learner. The nodes are named n0, n1 and so on.
    fn cluster(letters: &str) -> StatusReply {
        let mut status = StatusReply::default();
        for (number, letter) in letters.chars().enumerate() {
            let state = match letter {
                'L' => "leader",
                'F' => "follower",
                'l' => "learner",
                _ => "unreachable",
            };
            status.nodes.push(NodeStatus {
                name: format!("n{number}"),
                state: state.into(),
                admin: "ready".into(),
                voter: letter.is_uppercase(),
                ..NodeStatus::default()
            });
            status.servers.push(ServerStatus {
                backend: "app".into(),
                node: format!("n{number}"),
                status: "UP".into(),
                ..ServerStatus::default()
            });
        }
        status
    }

    fn obstacle(status: &StatusReply) -> Option<Obstacle> {
        check(status, &Machine::find(status, "n0").expect("a node")).err()
    }

    #[test]
    fn the_other_nodes_must_keep_their_quorum() {
        for spared in ["Ll", "lL", "LFF", "FLF", "ULF", "LFFl", "lLFF", "LFFFU"] {
            assert_eq!(obstacle(&cluster(spared)), None, "{spared}");
        }
        for needed in ["Lu", "LF", "LFU", "Lll", "Llu", "lLu", "LFUl", "LFFUU"] {
            assert_eq!(
                obstacle(&cluster(needed)),
                Some(Obstacle::Quorum),
                "{needed}"
            );
        }
        assert_eq!(obstacle(&cluster("L")), Some(Obstacle::OnlyNode));
    }

    #[test]
    fn a_node_that_cannot_vote_keeps_no_quorum() {
        let mut status = cluster("LFF");
        status.nodes[2].standing = "lagging".into();
        assert_eq!(obstacle(&status), None);
        status.nodes[2].standing = "cannot-write".into();
        assert_eq!(obstacle(&status), Some(Obstacle::Quorum));
    }

    #[test]
    fn a_rolling_restart_needs_every_node() {
        let is_allowed = |letters| {
            let status = cluster(letters);
            check_rolling(&status, &Machine::find(&status, "n0").expect("a node")).is_ok()
        };
        for healthy in ["LF", "Ll", "LFF", "LFFFFFFll"] {
            assert!(is_allowed(healthy), "{healthy}");
        }
        for degraded in ["LU", "LFl", "LFU"] {
            assert!(!is_allowed(degraded), "{degraded}");
        }
    }

    #[test]
    fn a_machine_waits_for_its_partner() {
        use Obstacle::*;
        let after = |change: fn(&mut StatusReply)| {
            let mut status = cluster("Ll");
            status.holder = "n0".into();
            status.conditions.push(Condition::default());
            change(&mut status);
            obstacle(&status)
        };
        assert_eq!(after(|s| s.cut_off = "no quorum".into()), Some(NoLeader));
        assert_eq!(
            after(|s| s.conditions[0].kind = "maintenance-lock".into()),
            Some(Locked)
        );
        assert_eq!(
            after(|s| s.nodes[1].admin = "drain".into()),
            Some(NodeOut("n1".into()))
        );
        assert_eq!(
            after(|s| s.nodes[1].restarting = true),
            Some(NodeRestarting("n1".into()))
        );
        assert_eq!(
            after(|s| s.nodes[1].role = "witness".into()),
            Some(NoSuccessor)
        );
        assert_eq!(
            after(|s| s.nodes[0].application = Some(ApplicationStatus::default())),
            Some(NoStandby)
        );
        let is_active = |s: &mut StatusReply| {
            for (node, state) in s.nodes.iter_mut().zip(["active", "passive"]) {
                node.application.get_or_insert_default().state = state.into();
            }
        };
        assert_eq!(after(is_active), Some(OnlyActive));
        assert_eq!(
            after(|s| s.servers.truncate(1)),
            Some(OnlyServer("app".into()))
        );
        assert_eq!(
            after(|s| s.nodes[0].admin = "maint".into()),
            None,
            "a repeated patch"
        );
    }

    #[test]
    fn a_hung_server_is_an_obstacle_only_if_the_hang_is_enforced() {
        let mut status = cluster("Ll");
        status.servers[1].usability = "hung".into();
        assert_eq!(obstacle(&status), None);
        status.servers[1].hang_enforced = true;
        assert_eq!(
            obstacle(&status),
            Some(Obstacle::NoWarmServer("app".into()))
        );
    }

    #[test]
    fn only_a_warm_and_working_server_counts() {
        for (state, usability) in [
            ("UP", "may-be-cold"),
            ("UP", "silent"),
            ("UP 1/3", "serving"),
            ("UP (warmup)", "serving"),
            ("DOWN (warmup)", "warming"),
        ] {
            let mut status = cluster("Ll");
            status.servers[1].status = state.into();
            status.servers[1].usability = usability.into();
            assert_eq!(
                obstacle(&status),
                Some(Obstacle::NoWarmServer("app".into())),
                "{state}"
            );
            status.servers[0].status = "DOWN".into();
            assert_eq!(obstacle(&status), None, "{state}");
        }
    }
}
