//! The badges of services, servers and nodes, and the reasons for a server's state.

use crate::snapshot::Snapshot;
use ha_admin_client::states::{self, Label, last_known};
use ha_core::base::units::span;
use ha_core::model::check::HealthReason;
use ha_proto::control::{FrontendStatus, NodeStatus, ServerStatus, StatusReply};
use maud::{Output, ToHtml, html};

pub use ha_admin_client::states::{Tone, backends, countdown, is_node_lost};

/// A state, which renders as a badge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State(pub Tone, pub &'static str);

const UNKNOWN: State = State(Tone::Unknown, "Unknown");

impl ToHtml for State {
    fn append_html_to(&self, output: &mut Output) {
        output.push(html! { span class={ "badge " (self.0.class()) } { (self.1) } });
    }
}

impl From<Label> for State {
    fn from(Label(tone, words): Label) -> State {
        State(tone, words)
    }
}

pub fn of_virtual_ips(status: &StatusReply) -> State {
    states::of_virtual_ips(status).into()
}

pub fn of_service(status: &StatusReply, frontend: &FrontendStatus) -> State {
    states::of_service(status, frontend).into()
}

pub fn of_node(status: &StatusReply, node: &NodeStatus) -> State {
    states::of_node(status, node).into()
}

/// The state of [`of_server`], without the reasons.
pub fn server_badge(status: &StatusReply, server: &ServerStatus) -> State {
    states::of_server(status, server).into()
}

/// A server's state, and the reasons for it.
pub fn of_server(snapshot: &Snapshot, server: &ServerStatus) -> (State, String) {
    let (state, remark) = last_known(&snapshot.status, server);
    if server.state().is_stale {
        return (
            UNKNOWN,
            format!("last known state: {}", state.1.to_lowercase()),
        );
    }
    let mut reasons = vec![remark];
    reasons.extend(countdown(server));
    if server.state().fails_its_checks() {
        if is_node_lost(&snapshot.status, server) {
            reasons.push(format!("{} is unreachable", server.node));
        }
        reasons.push(check_failure(snapshot, server));
    }
    reasons.extend(server.direct_problem().map(str::to_owned));
    reasons.push(server.reason.clone());
    for (end_ms, what) in [
        (server.deadline_ms, "remaining sessions are closed"),
        (server.forced_until_ms, "the override ends"),
    ] {
        if end_ms > snapshot.now_ms {
            reasons.push(format!("{what} in {}", span(end_ms - snapshot.now_ms)));
        }
    }
    if server.throttle > 0 {
        reasons.push(format!("slow start at {} % of its weight", server.throttle));
    }
    reasons.retain(|reason| !reason.is_empty());
    (state.into(), reasons.join("; "))
}

/// A survivor stores no failures, but has statistics.
fn check_failure(snapshot: &Snapshot, server: &ServerStatus) -> String {
    if !server.check_failure.is_empty() {
        return server.check_failure.clone();
    }
    let mut rows = snapshot.stats.backends.iter().flat_map(|b| &b.servers);
    let row = rows.find(|row| row.id == server.id && !row.check_status.ends_with("OK"));
    let reason = row.map(|row| HealthReason {
        text: row.check_text.clone(),
        ..HealthReason::from(row.check_status.as_str())
    });
    let words = reason
        .map(|r| r.summary())
        .filter(|words| !words.is_empty());
    words.unwrap_or_else(|| server.check.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_passive_server_on_an_unreachable_node_is_down() {
        let mut snapshot = Snapshot {
            status: crate::testing::cluster(),
            ..Snapshot::default()
        };
        let mut server = snapshot.status.servers[1].clone();
        (server.status, server.role) = ("DOWN".into(), "passive".into());
        assert_eq!(of_server(&snapshot, &server).0.1, "Passive");
        let mut stale = server.clone();
        stale.status += ha_proto::STALE;
        assert_eq!(
            of_server(&snapshot, &stale).1,
            "last known state: not active"
        );
        snapshot.status.nodes[1].state = "unreachable".into();
        let (state, reason) = of_server(&snapshot, &server);
        assert_eq!(
            (state.1, reason.as_str()),
            ("Down", "node-2 is unreachable")
        );
    }

    #[test]
    fn a_restart_explains_an_absence_but_hides_no_other_state() {
        let mut status = crate::testing::cluster();
        status.nodes[1].restarting = true;
        for (state, usability, badge) in [
            ("UP", "restarting", "Restarting"),
            ("UP", "silent", "Restarting"),
            ("DOWN", "down", "Restarting"),
            ("UP", "serving", "Up"),
            ("DOWN (forced)", "down", "Down"),
            ("DOWN (warmup)", "warming", "Warming up"),
            ("MAINT", "taken-out", "Maintenance"),
        ] {
            status.servers[1].status = state.into();
            status.servers[1].usability = usability.into();
            assert_eq!(
                server_badge(&status, &status.servers[1]).1,
                badge,
                "{state}"
            );
        }
        status.servers[0].status = "DOWN".into();
        assert_eq!(server_badge(&status, &status.servers[0]).1, "Down");
        for (state, admin, badge) in [
            ("follower", "ready", "Restarting"),
            ("unreachable", "ready", "Restarting"),
            ("follower", "maint", "Maintenance"),
            ("fenced", "ready", "Must rejoin"),
        ] {
            status.nodes[1].state = state.into();
            status.nodes[1].admin = admin.into();
            assert_eq!(of_node(&status, &status.nodes[1]).1, badge, "{state}");
        }
    }

    #[test]
    fn a_changing_server_is_failing_only_if_the_leader_says_so() {
        for (usability, word) in [("serving", "Up"), ("failing", "Failing")] {
            let server = ServerStatus {
                status: "UP 1/3".into(),
                usability: usability.into(),
                ..ServerStatus::default()
            };
            assert_eq!(server_badge(&StatusReply::default(), &server).1, word);
        }
    }

    /// The leader's `usability`, where the status alone does not imply it.
    fn usability_of(status: &str) -> String {
        if status == "UP 2/3" { "failing" } else { "" }.to_owned()
    }

    #[test]
    fn each_server_status_has_words() {
        for (status, word, reason) in [
            ("UP", "Up", ""),
            ("UP (forced)", "Up", ""),
            ("no check", "Not checked", ""),
            (
                "UP 2/3",
                "Failing",
                "failed a check or a connection, but clients still try it",
            ),
            ("DOWN", "Down", "tcp 5555: connection timed out"),
            ("DOWN 1/2", "Recovering", "passes its check again"),
            ("DOWN (via a/b)", "Down", "follows the state of a/b"),
            ("DRAIN 2/3", "Draining", "gets no new clients"),
            ("MAINT", "Maintenance", ""),
            ("UP (stale)", "Unknown", "last known state: up"),
        ] {
            let server = ServerStatus {
                status: status.into(),
                usability: usability_of(status),
                check_failure: "tcp 5555: connection timed out".into(),
                ..ServerStatus::default()
            };
            let (state, found) = of_server(&Snapshot::default(), &server);
            assert_eq!((state.1, found.as_str()), (word, reason), "{status}");
        }
    }

    #[test]
    fn the_badge_is_right_for_every_state() {
        ha_test_support::states::check("servers", "badge", |row| {
            let mut server = ha_test_support::server_of!(row);
            server.usability = usability_of(&server.status);
            of_server(&Snapshot::default(), &server).0.1
        });
        for row in ha_test_support::states::rows("servers") {
            let mut server = ha_test_support::server_of!(row);
            server.status += ha_proto::STALE;
            assert_eq!(of_server(&Snapshot::default(), &server).0, UNKNOWN);
        }
        ha_test_support::states::check("nodes", "badge", |row| {
            let status = StatusReply {
                answered_by: "another".into(),
                ..ha_test_support::cluster_of!(row["state"])
            };
            of_node(&status, &status.nodes[0]).1
        });
    }
}
