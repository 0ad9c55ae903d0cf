//! Derives the overall health that monitoring and the web UI report.

use crate::control::{Condition, FrontendStatus, StatusReply};

impl FrontendStatus {
    /// The `status` of a frontend at its connection limit, as in HAProxy.
    pub const FULL: &str = "FULL";

    pub fn is_full(&self) -> bool {
        self.status == Self::FULL
    }
}

/// The health of the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Well,
    /// Clients are served, but something needs attention.
    Degraded,
    /// Some or all clients are not served.
    None,
    /// The responding agent has no quorum: the service is down, or only this node is isolated.
    CutOff,
    /// No agent is reachable, or the responding one cannot ask the VIP owner about the servers.
    Unknown,
}

/// The overall health and the reasons for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub service: Service,
    pub findings: Vec<String>,
}

impl Verdict {
    /// Evaluates a status.
    pub fn of(status: &StatusReply) -> Verdict {
        let (service, findings) = evaluate(status);
        let findings = findings.into_iter().map(|f| f.text).collect();
        Verdict { service, findings }
    }

    /// Like [`Verdict::of`], without the findings that the status also has as conditions.
    pub fn without_conditions(status: &StatusReply) -> Verdict {
        let (service, findings) = evaluate(status);
        let others = findings.into_iter().filter(|f| !f.is_condition);
        let findings = others.map(|f| f.text).collect();
        Verdict { service, findings }
    }
}

struct Finding {
    text: String,
    /// A condition reports the same fault.
    is_condition: bool,
}

impl Finding {
    fn condition(condition: &Condition) -> Finding {
        Finding {
            text: condition.text.clone(),
            is_condition: true,
        }
    }

    fn other(text: String) -> Finding {
        Finding {
            text,
            is_condition: false,
        }
    }
}

/// Quorum loss comes first, because the rest of the status may then be stale.
fn evaluate(status: &StatusReply) -> (Service, Vec<Finding>) {
    let quorum_loss = || Finding {
        text: status.cut_off.clone(),
        is_condition: status.conditions.iter().any(|c| c.kind == "quorum-lost"),
    };
    if !status.knows_owner() {
        return (Service::CutOff, vec![quorum_loss()]);
    }
    if status.is_stale() {
        // Only the VIP owner knows the state of the servers.
        return (Service::Unknown, vec![quorum_loss()]);
    }
    let mut no_service = outages(status);
    if !no_service.is_empty() {
        // On a survivor, starting the missing node may end the outage.
        let warns = |c: &&Condition| c.kind == "quorum-lost" && c.severity != "crit";
        no_service.extend(
            status
                .conditions
                .iter()
                .filter(warns)
                .map(Finding::condition),
        );
        return (Service::None, no_service);
    }
    let findings = degraded(status);
    match findings.is_empty() {
        true => (Service::Well, findings),
        false => (Service::Degraded, findings),
    }
}

#[derive(serde::Serialize)]
struct StatusWithHealth<'a> {
    health: String,
    #[serde(flatten)]
    status: &'a StatusReply,
}

impl StatusReply {
    /// The JSON form, with the verdict as `health`.
    pub fn with_health(&self) -> impl serde::Serialize + '_ {
        StatusWithHealth {
            health: Verdict::of(self).service.word().to_ascii_lowercase(),
            status: self,
        }
    }

    /// When the leader or the VIP owner went missing, whichever is later. A planned handover leaves
    /// both roles vacant for a moment.
    pub fn vacant_since_ms(&self) -> Option<u64> {
        let no_leader = (!self.cut_off.is_empty()).then_some(self.cut_off_since_ms);
        let no_owner = self.conditions.iter().filter(|c| c.kind == "vip-down");
        no_owner.map(|c| c.since_ms).chain(no_leader).max()
    }
}

/// Lists the outages.
fn outages(status: &StatusReply) -> Vec<Finding> {
    let critical = status.conditions.iter().filter(|c| c.severity == "crit");
    let mut found: Vec<_> = critical.map(Finding::condition).collect();
    if status.holder.is_empty() && !status.virtual_ips.is_empty() {
        if !has_condition(status, "vip-down", "") {
            // The condition may follow later, and a warning usually has the cause.
            found.push(Finding::other("no node owns the virtual IPs".to_owned()));
            add_warnings(&mut found, status);
        }
        return found;
    }
    let frontends = status.frontends.iter();
    let stopped = frontends.filter(|f| f.status == "STOP" || f.status == "NO SERVER");
    found.extend(stopped.map(|f| Finding::other(format!("frontend {} is {}", f.name, f.status))));
    found
}

fn has_condition(status: &StatusReply, kind: &str, subject: &str) -> bool {
    let mut conditions = status.conditions.iter();
    conditions.any(|c| c.kind == kind && c.subject == subject)
}

fn add_warnings(found: &mut Vec<Finding>, status: &StatusReply) {
    // Only a leader with quorum separates the advisories from the other warnings.
    let warnings = match status.cut_off.is_empty() {
        true => &status.advisories,
        false => &status.warnings,
    };
    for warning in warnings {
        // An unreachable node is also among the warnings.
        let of_node = format!("node {warning}");
        if found
            .iter()
            .all(|f| f.text != *warning && f.text != of_node)
        {
            found.push(Finding::other(warning.clone()));
        }
    }
}

/// Lists the problems that need attention. Where a node or server has a condition, that decides,
/// because it knows what is planned.
fn degraded(status: &StatusReply) -> Vec<Finding> {
    let nodes = status.nodes.iter();
    let unreachable = nodes
        .filter(|n| !n.state().is_reachable())
        .filter(|n| !has_condition(status, "node-down", &n.name))
        .map(|n| format!("node {} is {}", n.name, n.state));
    let servers = status.servers.iter();
    let down = servers
        .filter(|s| s.state().is_down())
        .filter(|s| !has_condition(status, "server-down", &s.path()))
        .filter(|s| !has_condition(status, "direct-failed", &s.path()))
        .map(|s| format!("server {} is {}", s.path(), s.status));
    let frontends = status.frontends.iter();
    let full = frontends
        .filter(|f| f.is_full())
        .map(|f| format!("frontend {} is FULL", f.name));
    let conditions = status.conditions.iter().filter(|c| c.severity == "warning");
    let conditions = conditions.map(Finding::condition);
    let others = unreachable.chain(down).chain(full).map(Finding::other);
    let mut found: Vec<_> = conditions.chain(others).collect();
    add_warnings(&mut found, status);
    found
}

#[cfg(test)]
mod tests {
    use crate::control::{FrontendStatus, NodeStatus, ServerStatus, VirtualIpStatus};

    use super::*;

    fn healthy() -> StatusReply {
        StatusReply {
            holder: "node-1".into(),
            nodes: vec![NodeStatus {
                name: "node-1".into(),
                state: "leader".into(),
                ..NodeStatus::default()
            }],
            servers: vec![ServerStatus {
                backend: "app".into(),
                server: "a".into(),
                status: "UP".into(),
                ..ServerStatus::default()
            }],
            virtual_ips: vec![VirtualIpStatus::default()],
            frontends: vec![FrontendStatus {
                name: "web".into(),
                status: "OPEN".into(),
                ..FrontendStatus::default()
            }],
            ..StatusReply::default()
        }
    }

    #[test]
    fn the_severity_of_a_condition_decides() {
        for (severity, service, findings) in [
            ("notice", Service::Well, 0),
            ("warning", Service::Degraded, 2),
            ("crit", Service::None, 2),
        ] {
            let mut status = healthy();
            status.nodes[0].state = "unreachable".into();
            status.servers[0].status = "DOWN".into();
            for (kind, subject) in [("node-down", "node-1"), ("server-down", "app/a")] {
                status.conditions.push(crate::control::Condition {
                    kind: kind.into(),
                    subject: subject.into(),
                    severity: severity.into(),
                    text: format!("{subject} is down"),
                    since_ms: 1,
                });
            }
            let verdict = Verdict::of(&status);
            assert_eq!(
                (verdict.service, verdict.findings.len()),
                (service, findings)
            );
        }
    }

    #[test]
    fn a_survivor_has_its_advisories_among_the_warnings() {
        let status = StatusReply {
            cut_off: "no quorum".into(),
            survivor: "node-1".into(),
            answered_by: "node-1".into(),
            warnings: vec!["slow disk".into()],
            ..healthy()
        };
        assert_eq!(Verdict::of(&status).findings, ["slow disk"]);
    }

    #[test]
    fn the_verdict_reflects_the_worst_problem() {
        type Change = fn(&mut StatusReply);
        let rows: [(Change, Service, &str); 9] = [
            (|_| {}, Service::Well, ""),
            (|s| s.servers[0].status = "MAINT".into(), Service::Well, ""),
            (
                |s| s.servers[0].status = "DOWN 1/2".into(),
                Service::Degraded,
                "server app/a is DOWN 1/2",
            ),
            (
                |s| s.nodes[0].state = "unreachable".into(),
                Service::Degraded,
                "node node-1 is unreachable",
            ),
            (
                |s| s.advisories.push("two voters".into()),
                Service::Degraded,
                "two voters",
            ),
            (
                |s| s.frontends[0].status = "FULL".into(),
                Service::Degraded,
                "frontend web is FULL",
            ),
            (
                |s| s.frontends[0].status = "NO SERVER".into(),
                Service::None,
                "frontend web is NO SERVER",
            ),
            (
                |s| s.holder.clear(),
                Service::None,
                "no node owns the virtual IPs",
            ),
            (
                |s| s.cut_off = "no quorum on node-1".into(),
                Service::CutOff,
                "no quorum on node-1",
            ),
        ];
        for (change, service, line) in rows {
            let mut status = healthy();
            change(&mut status);
            let verdict = Verdict::of(&status);
            let findings = verdict.findings.join("; ");
            assert_eq!((verdict.service, findings.as_str()), (service, line));
        }
    }
}
