//! Relates maintenance windows to machines, and finds those that overlap.

use ha_proto::Machine;
use ha_proto::control::{PlannedMaintenance, StatusReply};
use std::cell::LazyCell;
use std::collections::BTreeSet;

/// The name of the machine that a window concerns.
fn machine_of(status: &StatusReply, window: &PlannedMaintenance) -> Option<String> {
    // All servers of one window are on the same machine.
    let first = window.target.split(',').next()?;
    Some(Machine::find(status, first)?.name)
}

/// The windows of the machine of `target` and of its servers, earliest first.
pub fn windows_of<'a>(status: &'a StatusReply, target: &str) -> Vec<&'a PlannedMaintenance> {
    let machine = LazyCell::new(|| Machine::find(status, target).map(|machine| machine.name));
    let all = status.planned.iter();
    all.filter(|w| machine.is_some() && machine_of(status, w) == *machine)
        .collect()
}

/// The target with which a request cancels `window`. A request always cancels its target's earliest
/// window, so a later one has none.
pub fn cancel_target(status: &StatusReply, window: &PlannedMaintenance) -> Option<String> {
    if status.planned.iter().find(|w| w.target == window.target) != Some(window) {
        return None;
    }
    let Some((first, _)) = window.target.split_once(',') else {
        return Some(window.target.clone());
    };
    let server = status.servers.iter().find(|s| s.path() == first)?;
    if server.node.is_empty() {
        return Some(server.host.clone());
    }
    Some(format!("{}/{}", server.node, server.backend))
}

/// Warns if another machine is scheduled to be out at the same time. A drain counts as out.
pub fn overlap_warning(status: &StatusReply, window: &PlannedMaintenance) -> Option<String> {
    let own = machine_of(status, window)?;
    let others: BTreeSet<String> = status
        .planned
        .iter()
        .filter(|other| other.drain_at_ms < window.until_ms && window.drain_at_ms < other.until_ms)
        .filter_map(|other| machine_of(status, other))
        .filter(|machine| *machine != own)
        .collect();
    if others.is_empty() {
        return None;
    }
    let others = Vec::from_iter(others).join(" and ");
    Some(format!(
        "the windows of {own} and {others} overlap, including their drains. A machine may have to stay in service during its window, so move one of them"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::{NodeStatus, ServerStatus};

    fn window(target: &str, drain_at_ms: u64) -> PlannedMaintenance {
        PlannedMaintenance {
            target: target.into(),
            drain_at_ms,
            from_ms: drain_at_ms + 10,
            until_ms: drain_at_ms + 20,
            ..PlannedMaintenance::default()
        }
    }

    fn cluster() -> StatusReply {
        let node = |name: &str| NodeStatus {
            name: name.into(),
            ..NodeStatus::default()
        };
        let server = |backend: &str, node: &str| ServerStatus {
            backend: backend.into(),
            server: "s".into(),
            node: node.into(),
            host: "10.0.0.9".into(),
            ..ServerStatus::default()
        };
        StatusReply {
            nodes: vec![node("n1"), node("n2")],
            servers: vec![server("a", "n1"), server("b", ""), server("c", "")],
            planned: vec![window("n1", 100), window("n1", 200), window("b/s,c/s", 300)],
            ..StatusReply::default()
        }
    }

    #[test]
    fn only_the_windows_of_two_machines_overlap() {
        for (target, drain_at_ms, warns) in [
            ("n2", 80, false),
            ("n2", 81, true),
            ("n2", 119, true),
            ("n2", 120, false),
            ("a/s", 100, false),
            ("n1", 300, true),
        ] {
            let warning = overlap_warning(&cluster(), &window(target, drain_at_ms));
            assert_eq!(warning.is_some(), warns, "{target} at {drain_at_ms}");
        }
    }

    #[test]
    fn only_the_earliest_window_of_a_target_can_be_cancelled() {
        let status = cluster();
        let targets = Vec::from_iter(status.planned.iter().map(|w| cancel_target(&status, w)));
        assert_eq!(targets, [Some("n1".into()), None, Some("10.0.0.9".into())]);
    }
}
