//! Formats the status as Nagios plugin output: one line of text, then performance data.

use crate::control::StatusReply;
use crate::{Service, Verdict};
use std::fmt::Write as _;
use std::time::Duration;

/// How long a check waits for a handover to end, so that a planned one raises no alarm.
pub const HANDOVER_WAIT: Duration = Duration::from_secs(1);
/// How often a check fetches the status during [`HANDOVER_WAIT`].
pub const HANDOVER_POLL: Duration = Duration::from_millis(100);

/// The maximum length of the text, in characters. Monitoring systems truncate longer lines and lose
/// the performance data.
const TEXT_MAX: usize = 875;

impl Service {
    /// Returns the plugin status that starts the line.
    pub const fn word(self) -> &'static str {
        match self {
            Service::Well => "OK",
            Service::Degraded => "WARNING",
            Service::None | Service::CutOff => "CRITICAL",
            Service::Unknown => "UNKNOWN",
        }
    }
}

/// Returns the whole line. Without quorum the performance data is stale and is left out.
pub fn plugin_line(status: &StatusReply) -> String {
    let verdict = Verdict::of(status);
    let text = match verdict.findings.as_slice() {
        [] => summary(status),
        findings => findings.join("; "),
    };
    let mut line = said(verdict.service, &text);
    if !status.is_stale() {
        line.push_str(" |");
        for (name, value, max) in performance_data(status) {
            let max = max.map_or_else(String::new, |max| max.to_string());
            // Writing to a String cannot fail.
            let _ = write!(line, " {name}={value};;;0;{max}");
        }
    }
    line
}

/// Returns a line without performance data, for example when no agent is reachable.
pub fn said(service: Service, text: &str) -> String {
    // A bar would start the performance data, and a newline would end the line.
    let plain: String = text
        .chars()
        .map(|c| if c == '|' || c.is_control() { '/' } else { c })
        .take(TEXT_MAX)
        .collect();
    format!("{}: {plain}", service.word())
}

fn summary(status: &StatusReply) -> String {
    let [nodes, servers, ..] = performance_data(status);
    let of = |(_, up, all): (_, u64, Option<u64>)| format!("{up} of {}", all.unwrap_or(up));
    let owner = match status.holder.as_str() {
        "" => "no virtual IP".to_owned(),
        vip_owner => format!("VIP owner {vip_owner}"),
    };
    format!("{owner}, {} nodes, {} servers up", of(nodes), of(servers))
}

/// Returns the label, value and maximum of each performance data item.
fn performance_data(status: &StatusReply) -> [(&'static str, u64, Option<u64>); 5] {
    let count = |n: usize| n as u64;
    let nodes = status
        .nodes
        .iter()
        .filter(|n| n.state().is_reachable())
        .count();
    let applications = status.applications().map(|(_, a)| a.is_up());
    let servers = status.servers.iter();
    let servers = servers.map(|s| s.usable.unwrap_or_else(|| s.is_up()));
    let are_up = Vec::from_iter(servers.chain(applications));
    let servers = are_up.iter().filter(|is_up| **is_up).count();
    let tolerance = status.endures.as_ref().map_or(0, |e| e.deaths);
    [
        ("nodes", count(nodes), Some(count(status.nodes.len()))),
        ("servers", count(servers), Some(count(are_up.len()))),
        ("sessions", status.sessions, None),
        ("warnings", count(status.warnings.len()), None),
        ("fault_tolerance", tolerance.into(), None),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control::{Endurance, NodeStatus, ServerStatus};

    #[test]
    fn output_is_one_line_with_performance_data() {
        let node = |name: &str, state: &str| NodeStatus {
            name: name.into(),
            state: state.into(),
            ..NodeStatus::default()
        };
        let server = ServerStatus {
            backend: "b".into(),
            server: "s".into(),
            status: "UP".into(),
            ..ServerStatus::default()
        };
        let mut status = StatusReply {
            holder: "node-1".into(),
            nodes: vec![node("node-1", "leader"), node("node-2", "follower")],
            servers: vec![server],
            sessions: 42,
            endures: Some(Endurance {
                deaths: 1,
                ..Endurance::default()
            }),
            ..StatusReply::default()
        };
        assert_eq!(
            plugin_line(&status),
            "OK: VIP owner node-1, 2 of 2 nodes, 1 of 1 servers up | nodes=2;;;0;2 servers=1;;;0;1 sessions=42;;;0; warnings=0;;;0; fault_tolerance=1;;;0;"
        );
        status.nodes[1].state = "unreachable".into();
        status.warnings.push("node-2 is unreachable".into());
        status.warnings.push("a | b\nc".into());
        status.advisories = status.warnings.clone();
        assert_eq!(
            plugin_line(&status),
            "WARNING: node node-2 is unreachable; a / b/c | nodes=1;;;0;2 servers=1;;;0;1 sessions=42;;;0; warnings=2;;;0; fault_tolerance=1;;;0;"
        );
        status.advisories = vec!["w".repeat(5000)];
        assert!(plugin_line(&status).len() < 1024);
        status.cut_off = "no quorum on node-1".into();
        assert_eq!(plugin_line(&status), "CRITICAL: no quorum on node-1");
    }
}
