//! Whether all is well: what monitoring is told and what the page begins with. Pure.

use crate::control::StatusReply;

/// How well the service is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Well,
    /// Clients are served, and somebody should look at it.
    Degraded,
    /// Clients are not served.
    None,
    /// The agent that was asked hears no majority: nobody serves, or it is alone with that.
    CutOff,
    /// Who could say it does not answer: no agent does.
    Unknown,
}

/// The judgement and what it rests on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    pub service: Service,
    pub findings: Vec<String>,
}

impl Verdict {
    /// No service is worse than a blind agent, and that is worse than anything else: what a cut-off agent shows may
    /// be old.
    pub fn of(status: &StatusReply) -> Verdict {
        if !status.cut_off.is_empty() {
            return Verdict {
                service: Service::CutOff,
                findings: vec![status.cut_off.clone()],
            };
        }
        let no_service = not_served(status);
        if !no_service.is_empty() {
            return Verdict {
                service: Service::None,
                findings: no_service,
            };
        }
        let findings = degraded(status);
        let service = if findings.is_empty() {
            Service::Well
        } else {
            Service::Degraded
        };
        Verdict { service, findings }
    }
}

/// Where clients get nothing.
fn not_served(status: &StatusReply) -> Vec<String> {
    if status.holder.is_empty() && !status.virtual_ips.is_empty() {
        // The cause is usually among the warnings.
        let outage = "nobody holds the virtual IPs".to_owned();
        return [vec![outage], status.warnings.clone()].concat();
    }
    let stopped = status.frontends.iter();
    stopped
        .filter(|f| f.status == "STOP" || f.status == "NO SERVER")
        .map(|f| format!("frontend {} is {}", f.name, f.status))
        .collect()
}

/// What somebody should look at. What an operator wants to be out is not among it.
fn degraded(status: &StatusReply) -> Vec<String> {
    let nodes = status.nodes.iter();
    let away = nodes
        .filter(|n| !["leader", "follower", "learner"].contains(&n.state.as_str()))
        .map(|n| format!("node {} is {}", n.name, n.state));
    let servers = status.servers.iter();
    let down = servers
        .filter(|s| s.status.starts_with("DOWN"))
        .map(|s| format!("server {} is {}", s.path(), s.status));
    let frontends = status.frontends.iter();
    let full = frontends
        .filter(|f| f.status == "FULL")
        .map(|f| format!("frontend {} is FULL", f.name));
    away.chain(down)
        .chain(full)
        .chain(status.warnings.iter().cloned())
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::control::{FrontendStatus, NodeStatus, ServerStatus, VirtualIpStatus};

    use super::*;

    fn well() -> StatusReply {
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
    fn monitoring_hears_how_bad_it_is() {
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
                |s| s.warnings.push("two voters".into()),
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
                "nobody holds the virtual IPs",
            ),
            (
                |s| s.cut_off = "node-1 hears no leader".into(),
                Service::CutOff,
                "node-1 hears no leader",
            ),
        ];
        for (change, service, line) in rows {
            let mut status = well();
            change(&mut status);
            let verdict = Verdict::of(&status);
            let findings = verdict.findings.join("; ");
            assert_eq!((verdict.service, findings.as_str()), (service, line));
        }
    }
}
