//! The `ha_agent_*` metrics, for cluster state that HAProxy has no equivalent for.

use super::metrics::Metrics;
use crate::health::{Health, severity};
use ha_proto::Verdict;
use ha_proto::control as pb;
use std::collections::BTreeMap;

/// Writes the metrics derived from the status. Every node reports on all nodes, so samples have a
/// `node` label.
pub(super) fn cluster(metrics: &mut Metrics<'_>, status: &pb::StatusReply) {
    if !metrics.wants("agent") {
        return;
    }
    let s = &status.clone().observed();
    let mut one = |name: &str, help: &str, labels: &[(&str, &str)], value: f64| {
        metrics.sample(&format!("ha_agent_{name}"), help, labels, value);
    };
    let is = |yes: bool| f64::from(u8::from(yes));
    one(
        "build_info",
        "Version of the responding agent. Always 1.",
        &[("version", &s.version)],
        1.0,
    );
    one(
        "quorum_lost",
        "1 if the responding node has no quorum. Its other metrics may then be stale.",
        &[],
        is(!s.cut_off.is_empty() && !s.receives_leases),
    );
    one(
        "serving_without_quorum",
        "1 if the responding node, or a node that it reaches, is serving without quorum.",
        &[],
        is(!s.survivor.is_empty()),
    );
    one(
        "config_applied_timestamp_seconds",
        "Unix time at which the last known configuration was applied.",
        &[],
        (s.config_applied_ms / 1000) as f64,
    );
    one(
        "health_state",
        "Result of `ha-cli status --check` on this node: 0 OK, 1 warning, 2 critical, 3 unknown.",
        &[],
        f64::from(Health::of(Verdict::of(s).service) as u8),
    );
    let mut conditions = BTreeMap::new();
    for c in &s.conditions {
        let key = (c.kind.as_str(), severity(c));
        *conditions.entry(key).or_insert(0.0) += 1.0;
    }
    for ((kind, severity), count) in conditions {
        let help = "Number of current conditions of this kind. Absent while there is none.";
        let labels = [("kind", kind), ("severity", severity)];
        one("condition", help, &labels, count);
    }
    for n in &s.nodes {
        let labels = [
            ("node", n.name.as_str()),
            ("role", &n.role),
            ("version", &n.version),
            ("fence", &n.fence),
        ];
        one(
            "node_info",
            "Role, version and fence mode of the node. Always 1.",
            &labels,
            1.0,
        );
    }
    type Of = fn(&pb::StatusReply, &pb::NodeStatus) -> bool;
    let facts: [(&str, &str, Of); 3] = [
        ("leader", "1 if the node is the Raft leader.", |s, n| {
            s.leader == n.name
        }),
        (
            "node_reachable",
            "0 if the leader, or without quorum this node, cannot reach the node, or if the node is detached or must rejoin, otherwise 1.",
            |_, n| n.state().is_reachable(),
        ),
        ("node_votes", "1 if the node is a voter.", |_, n| n.voter),
    ];
    for (name, help, of) in facts {
        for n in &s.nodes {
            one(name, help, &[("node", &n.name)], is(of(s, n)));
        }
    }
    for n in &s.nodes {
        for state in ["ready", "drain", "maint"] {
            let labels = [("node", n.name.as_str()), ("state", state)];
            one(
                "node_state",
                "1 for the current administrative state of the node.",
                &labels,
                is(n.admin == state),
            );
        }
    }
    for n in &s.nodes {
        let help = "Number of times the node's machine was paused since its agent started.";
        one(
            "stalls_total",
            help,
            &[("node", &n.name)],
            f64::from(n.stalls),
        );
    }
    for vip in &s.virtual_ips {
        for n in &s.nodes {
            let labels = [("vip", vip.name.as_str()), ("node", &n.name)];
            one(
                "vip_owner",
                "1 if the node owns the virtual IP. Without quorum, 1 only for a survivor.",
                &labels,
                is(vip.holder == n.name),
            );
        }
    }
    for f in s.frontends.iter().filter(|f| f.is_direct()) {
        let help = "Present for each frontend in direct mode. Always 1.";
        one("direct_frontend_info", help, &[("proxy", &f.name)], 1.0);
    }
    type OfServer = fn(&pb::DirectStatus) -> Option<f64>;
    let direct: [(&str, &str, OfServer); 2] = [
        (
            "direct_connections",
            "Open direct TCP connections of the server. Absent while they cannot be counted.",
            |d| d.connections.map(|n| n as f64),
        ),
        (
            "direct_problem",
            "1 if a problem keeps direct mode from using the server, otherwise 0.",
            |d| Some(f64::from(u8::from(!d.problem.is_empty()))),
        ),
    ];
    for (name, help, of) in direct {
        for server in &s.servers {
            if let Some(value) = server.direct.as_ref().and_then(of) {
                let labels = [("proxy", &*server.backend), ("server", &*server.server)];
                one(name, help, &labels, value);
            }
        }
    }
    for server in &s.servers {
        if let Some(clients) = server.sticky_clients {
            let labels = [("proxy", &*server.backend), ("server", &*server.server)];
            one(
                "server_sticky_clients",
                "Clients whose sticky session leads to the server.",
                &labels,
                clients as f64,
            );
        }
    }
    let seconds = |ms: u64| ms as f64 / 1000.0;
    let figures = [
        (
            "epoch",
            "Epoch, which increases with each change of VIP owner.",
            s.epoch as f64,
        ),
        (
            "holder_since_seconds",
            "Unix time at which the VIP owner took over.",
            seconds(s.holder_since_ms),
        ),
        (
            "lease_remaining_seconds",
            "Time remaining on the VIP owner's lease.",
            seconds(s.lease_left_ms),
        ),
        (
            "raft_term",
            "Raft term, which increases with each election.",
            s.term as f64,
        ),
        (
            "config_version",
            "Version of the active configuration.",
            s.config_version as f64,
        ),
        (
            "sticky_sessions",
            "Number of sticky sessions.",
            s.bindings as f64,
        ),
        (
            "bindings_uncommitted_total",
            "Sticky sessions that were used before a quorum had stored them.",
            s.bindings_uncommitted as f64,
        ),
        ("flows", "Number of open UDP flows.", s.flows as f64),
        (
            "datagrams_dropped_total",
            "UDP datagrams dropped for lack of a server or of capacity.",
            s.datagrams_dropped as f64,
        ),
        (
            "warnings",
            "Number of warnings in `ha-cli status`.",
            s.warnings.len() as f64,
        ),
    ];
    for (name, help, value) in figures {
        one(name, help, &[], value);
    }
    if let Some(tolerance) = &s.endures {
        one(
            "failure_tolerance",
            "Number of nodes that can fail without causing an outage of a service.",
            &[],
            f64::from(tolerance.deaths),
        );
    }
}

/// Writes the counters of rejected connections, and those of packet mode.
pub(super) fn rejections(metrics: &mut Metrics<'_>, process: &pb::ProcessStats) {
    if !metrics.wants("agent") {
        return;
    }
    for (name, help, count) in [
        (
            "ha_agent_sessions_shed_total",
            "New connections rejected for lack of capacity.",
            process.shed,
        ),
        (
            "ha_agent_sessions_refused_total",
            "New connections rejected because no server could take them, no frontend matched or the node had no lease.",
            process.refused,
        ),
        (
            "ha_agent_tickle_acks_total",
            "Tickle ACK segments sent to the clients of former VIP owners, including repeats.",
            process.tickle_acks,
        ),
    ] {
        metrics.sample(name, help, &[], count);
    }
    for pb::PacketEvents { event, count } in &process.packet_events {
        metrics.sample(
            "ha_agent_packet_events_total",
            "Frames, drops and TCP events in packet mode.",
            &[("event", event)],
            *count,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::super::metrics::Filter;
    use super::*;
    use ha_test_support::generated::{assert_current, table};

    /// The output for a cluster that has a sample of every metric.
    fn every_metric() -> String {
        let mut status = crate::testing::direct_cluster();
        status.conditions.push(Default::default());
        status.endures = Some(Default::default());
        status.servers[0].sticky_clients = Some(3);
        let mut process = pb::ProcessStats::default();
        process.packet_events.push(Default::default());
        let filter = Filter::default();
        let mut metrics = Metrics::new(&filter);
        cluster(&mut metrics, &status);
        rejections(&mut metrics, &process);
        let text = metrics.finish();
        // Each sentence in a string of this file is a help text.
        let (source, _) = include_str!("agent_metrics.rs")
            .split_once("#[cfg(test)]")
            .unwrap();
        for help in source
            .split('"')
            .filter(|part| part.ends_with('.') && !part.contains('{'))
        {
            assert!(
                text.contains(help),
                "this cluster has no sample for: {help}"
            );
        }
        text
    }

    #[test]
    fn the_reference_describes_every_metric() {
        let row = |metric: &str| {
            let mut lines = metric.lines();
            let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
            let sample = lines.find(|line| !line.starts_with('#')).unwrap();
            let labels = sample
                .split(['{', ','])
                .filter_map(|part| part.split_once('='));
            let labels: Vec<_> = labels.map(|(label, _)| format!("`{label}`")).collect();
            [format!("`{name}`"), labels.join(", "), help.to_owned()]
        };
        let mut rows: Vec<_> = every_metric().split("# HELP ").skip(1).map(row).collect();
        rows.sort();
        let table = table(["metric", "labels", "description"], &rows);
        assert_current("docs/reference/metrics.md", "metrics", &[("agent", table)]);
    }

    #[test]
    fn the_shipped_alert_rules_use_only_exported_metrics() {
        let rules = include_str!("../../../../packaging/prometheus/ha-agent.rules.yml");
        let filter = Filter::default();
        let mut metrics = Metrics::new(&filter);
        let mut status = crate::testing::cluster();
        cluster(&mut metrics, &status);
        crate::testing::lose_quorum(&mut status);
        cluster(&mut metrics, &status);
        rejections(&mut metrics, &pb::ProcessStats::default());
        let text = metrics.finish();
        let exported = text.lines().filter_map(|l| l.split([' ', '{']).next());
        let exported: Vec<&str> = exported.collect();
        let words = rules.split(|c: char| !c.is_alphanumeric() && c != '_');
        let used = words.filter(|w| w.starts_with("ha_agent_") || w.starts_with("haproxy_"));
        let used: Vec<&str> = used.collect();
        assert!(used.contains(&"ha_agent_quorum_lost"));
        for name in used {
            assert!(exported.contains(&name), "{name}:\n{text}");
        }
    }

    #[test]
    fn an_unknown_number_of_direct_connections_has_no_sample() {
        let filter = Filter::default();
        let mut metrics = Metrics::new(&filter);
        cluster(&mut metrics, &crate::testing::direct_cluster());
        let text = metrics.finish();
        let direct = text
            .lines()
            .filter_map(|l| l.strip_prefix("ha_agent_direct_"));
        let expected = [
            "frontend_info{proxy=\"lpd\"} 1",
            "connections{proxy=\"ts\",server=\"primary-1\"} 2",
            "problem{proxy=\"ts\",server=\"primary-1\"} 0",
            "problem{proxy=\"ts\",server=\"primary-2\"} 1",
        ];
        assert_eq!(direct.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn samples_are_labelled_by_node() {
        let node = |name: &str, state: &str| pb::NodeStatus {
            name: name.into(),
            state: state.into(),
            admin: "ready".into(),
            ..pb::NodeStatus::default()
        };
        let status = pb::StatusReply {
            leader: "node-1".into(),
            lease_left_ms: 230,
            bindings: 7,
            endures: Some(pb::Endurance {
                deaths: 2,
                ..pb::Endurance::default()
            }),
            nodes: vec![node("node-1", "leader"), node("node-2", "unreachable")],
            virtual_ips: vec![pb::VirtualIpStatus {
                name: "print".into(),
                holder: "node-1".into(),
                ..pb::VirtualIpStatus::default()
            }],
            ..pb::StatusReply::default()
        };
        let filter = Filter::default();
        let mut metrics = Metrics::new(&filter);
        cluster(&mut metrics, &status);
        let text = metrics.finish();
        for line in [
            "ha_agent_leader{node=\"node-1\"} 1",
            "ha_agent_leader{node=\"node-2\"} 0",
            "ha_agent_vip_owner{vip=\"print\",node=\"node-1\"} 1",
            "ha_agent_node_reachable{node=\"node-2\"} 0",
            "ha_agent_lease_remaining_seconds 0.23",
            "ha_agent_quorum_lost 0",
            "ha_agent_sticky_sessions 7",
            "ha_agent_failure_tolerance 2",
        ] {
            assert!(text.lines().any(|l| l == line), "{line}:\n{text}");
        }
    }

    #[test]
    fn the_owner_and_the_health_state_follow_the_quorum() {
        let assert_lines = |status: &pb::StatusReply, lines: &[&str]| {
            let filter = Filter::default();
            let mut metrics = Metrics::new(&filter);
            cluster(&mut metrics, status);
            let text = metrics.finish();
            for line in lines {
                assert!(text.lines().any(|l| l == *line), "{line}:\n{text}");
            }
        };
        let mut status = crate::testing::cluster();
        assert_lines(&status, &["ha_agent_health_state 0"]);
        status.advisories.push("a disk is slow".into());
        assert_lines(&status, &["ha_agent_health_state 1"]);
        crate::testing::lose_quorum(&mut status);
        let lines = [
            "ha_agent_health_state 2",
            "ha_agent_quorum_lost 1",
            "ha_agent_condition{kind=\"quorum-lost\",severity=\"critical\"} 1",
            "ha_agent_vip_owner{vip=\"print\",node=\"node-1\"} 0",
            "ha_agent_leader{node=\"node-1\"} 0",
        ];
        assert_lines(&status, &lines);
    }

    #[test]
    fn reachability_is_right_for_every_state() {
        ha_test_support::states::check("nodes", "reachable", |row| {
            let filter = Filter::default();
            let mut metrics = Metrics::new(&filter);
            cluster(&mut metrics, &ha_test_support::cluster_of!(row["state"]));
            metrics.finish().contains("node_reachable{node=\"\"} 1")
        });
    }
}
