//! Chooses the order of nodes in a rolling run and checks that it is safe to proceed.

use ha_admin_client::health::is_healthy;
use ha_proto::ApplicationState;
use ha_proto::control::StatusReply;

use crate::exit::{Exit, Failure};

/// The nodes to process: `named` in that order, or else all.
///
/// # Errors
/// A name is unknown, or any node is unhealthy.
pub(super) fn nodes(status: &StatusReply, named: &[String]) -> Result<Vec<String>, Failure> {
    let known: Vec<&str> = status.nodes.iter().map(|n| n.name.as_str()).collect();
    if let Some(unknown) = named.iter().find(|n| !known.contains(&n.as_str())) {
        return Err(Failure::new(
            Exit::NotFound,
            format!(
                "node {unknown} not found; the nodes are {}",
                known.join(", ")
            ),
        ));
    }
    if let Some(unhealthy) = status.nodes.iter().find(|n| !is_healthy(status, n)) {
        return Err(Failure::new(
            Exit::Refused,
            format!(
                "{} is {}: taking another node out of service could lose quorum",
                unhealthy.name, unhealthy.state
            ),
        )
        .remedy("restore that node first"));
    }
    let is_active_included = status.application_on(&status.holder).is_some()
        && (named.is_empty() || named.contains(&status.holder));
    let mut others = status.applications().filter(|(_, a)| !a.serves);
    if is_active_included && others.all(|(_, a)| a.is(ApplicationState::Passive)) {
        let message = format!(
            "{} is the active server, and has no standby that could take over",
            status.holder
        );
        return Err(Failure::new(Exit::Refused, message).remedy(
            "restart the nodes one by one, and switch the application over with its own tools",
        ));
    }
    Ok(if named.is_empty() {
        known.into_iter().map(str::to_owned).collect()
    } else {
        named.to_vec()
    })
}

/// Removes the next node from `left`. With `leader_last`, skips the leader while others remain.
pub(super) fn next(status: &StatusReply, left: &mut Vec<String>, leader_last: bool) -> String {
    let at = left
        .iter()
        .position(|n| !leader_last || *n != status.leader)
        .unwrap_or(0);
    left.remove(at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::NodeStatus;

    fn status(states: &[(&str, &str)]) -> StatusReply {
        let nodes = states
            .iter()
            .map(|(name, state)| NodeStatus {
                name: (*name).into(),
                state: (*state).into(),
                ..NodeStatus::default()
            })
            .collect();
        StatusReply {
            nodes,
            ..StatusReply::default()
        }
    }

    #[test]
    fn all_nodes_must_be_healthy_before_one_is_drained() {
        let healthy = status(&[("a", "leader"), ("b", "follower")]);
        assert_eq!(nodes(&healthy, &[]).unwrap(), ["a", "b"]);
        assert_eq!(nodes(&healthy, &["b".into()]).unwrap(), ["b"]);
        let refusal = |status: &StatusReply, only: &[String]| nodes(status, only).unwrap_err().exit;
        assert_eq!(refusal(&healthy, &["c".into()]), Exit::NotFound);
        let degraded = status(&[("a", "leader"), ("b", "unreachable")]);
        assert_eq!(refusal(&degraded, &[]), Exit::Refused);
        let three = [("c", "follower"), ("a", "leader"), ("b", "learner")];
        assert_eq!(refusal(&status(&three), &["a".into()]), Exit::Refused);
        assert_eq!(
            nodes(&status(&three[1..]), &["a".into()]).unwrap().len(),
            1,
            "one of two nodes votes"
        );
        let many = [
            ("a", "leader"),
            ("b", "follower"),
            ("c", "follower"),
            ("d", "follower"),
            ("e", "follower"),
            ("f", "follower"),
            ("g", "follower"),
            ("h", "learner"),
            ("i", "learner"),
        ];
        assert_eq!(
            nodes(&status(&many), &[]).unwrap().len(),
            9,
            "nodes beyond seven stay learners"
        );
        let status = StatusReply {
            leader: "a".into(),
            ..StatusReply::default()
        };
        let next = |leader_last| next(&status, &mut vec!["a".into(), "b".into()], leader_last);
        assert_eq!(next(true), "b");
        assert_eq!(next(false), "a");
    }
}
