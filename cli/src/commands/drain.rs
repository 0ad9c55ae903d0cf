//! Tracks a drain's progress from successive status replies. `state` does the polling.
//!
//! ```text
//!            the Raft log records the end: empty     -> Drained
//!   Waiting  the Raft log records the end: deadline  -> Cut, or Drained if no sessions remained
//!            ready again or removed, no end recorded -> Cancelled
//!            long after the deadline                 -> Overdue
//!            a receive-only server and no deadline   -> Uncountable
//! ```
//!
//! The Raft log records no end for a drain without a deadline or `--then`. Such a drain counts as
//! finished when it has no sessions, although new ones may still arrive. A server whose direct
//! connections are unknown never counts as empty.
//!
//! In a failover-only cluster, a node is not drained until the virtual IP has left it.

use std::collections::BTreeSet;

use ha_core::base::units::count;
use ha_proto::AdminMode;
use ha_proto::control::{ServerStatus, SetStateReply, StatusReply};

use crate::exit::{Exit, Failure};

/// A ready server does not mean a cancelled drain until this long after the request, because the
/// status may lag behind the acknowledgement.
const SETTLE_MS: u64 = 2_000;

/// How long after its deadline a drain may still show sessions.
const GRACE_MS: u64 = 5_000;

#[derive(Debug)]
pub struct Drain {
    target: String,
    servers: Vec<String>,
    started_ms: u64,
    deadline_ms: u64,
    ready_follows: bool,
    /// The drain's start time in the Raft log, or 0 if no end will be reported.
    began_ms: u64,
    /// Targets whose end is not yet recorded: a node name, or each `backend/server`.
    pending: BTreeSet<String>,
    cut: bool,
    seen_draining: bool,
    /// The last count of the connections to the local ports.
    local_connections: Option<u64>,
    /// The target had the virtual IP of a failover-only cluster.
    was_serving: bool,
    left: u64,
    /// The servers whose direct connections were unknown in the last status, with the reason.
    uncounted: Vec<(String, String)>,
}

#[derive(Clone, Copy, Debug)]
pub struct DrainParams<'a> {
    /// NODE, BACKEND/SERVER or NODE/BACKEND.
    pub target: &'a str,
    pub started_ms: u64,
    /// Unix milliseconds; 0 for none.
    pub deadline_ms: u64,
    /// Whether `--then` was given.
    pub then: bool,
    /// Whether it was `--then ready`.
    pub ready_follows: bool,
}

/// The state of a drain according to one status reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainState {
    Waiting {
        /// Remaining sessions on all its servers.
        left: u64,
        /// The servers that still have sessions.
        servers: Vec<String>,
    },
    /// The node of a failover-only cluster still has the virtual IP, for this reason.
    Serving(String),
    Ended(End),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    /// All sessions finished on their own.
    Drained,
    /// The virtual IP has left a node that may have had connections, after they closed or because of
    /// a fault.
    Moved,
    /// This many sessions were closed at the deadline.
    Cut(u64),
    /// The same, besides an unknown number on these servers.
    CutUncounted(u64, Vec<String>),
    /// Only a deadline can end the drain of this receive-only server.
    Uncountable(String),
    /// This many sessions remain long after the deadline.
    Overdue(u64),
    /// The virtual IP is still on the node long after the deadline, for this reason.
    StillServing(String),
    /// This server was set to ready or removed.
    Cancelled(String),
}

impl Drain {
    /// Starts tracking an accepted drain.
    pub fn new(params: DrainParams<'_>, accepted: SetStateReply) -> Self {
        let SetStateReply {
            servers, began_ms, ..
        } = accepted;
        let ends = params.then || params.deadline_ms != 0;
        let is_address = params.target.parse::<std::net::IpAddr>().is_ok();
        let pending = if params.target.contains('/') || is_address {
            servers.iter().cloned().collect()
        } else {
            BTreeSet::from([params.target.to_owned()])
        };
        Drain {
            target: params.target.to_owned(),
            servers,
            started_ms: params.started_ms,
            deadline_ms: params.deadline_ms,
            ready_follows: params.ready_follows,
            began_ms: if ends { began_ms } else { 0 },
            pending,
            cut: false,
            seen_draining: false,
            local_connections: None,
            was_serving: false,
            left: 0,
            uncounted: Vec::new(),
        }
    }

    /// The servers whose direct connections are unknown, with the reason.
    pub fn uncounted(&self) -> &[(String, String)] {
        &self.uncounted
    }

    /// Updates the drain from a status reply. `now_ms` is in Unix milliseconds.
    pub fn observe(&mut self, status: &StatusReply, now_ms: u64) -> DrainState {
        let is_ended = self.is_ended_by_log(status);
        if let Some(observation) = self.observe_application(status, now_ms, is_ended) {
            return observation;
        }
        if is_ended {
            if self.cut && (self.was_serving || status.application_on(&self.target).is_some()) {
                return DrainState::Ended(match self.local_connections {
                    // The deadline found a connection, even if the last poll did not.
                    Some(open) => End::Cut(open.max(1)),
                    None => End::CutUncounted(0, vec![self.target.clone()]),
                });
            }
            return self.ended(self.cut);
        }
        let servers: Vec<&ServerStatus> = status
            .servers
            .iter()
            .filter(|s| self.servers.contains(&s.path()))
            .collect();
        if let Some(gone) = self
            .servers
            .iter()
            .find(|path| !servers.iter().any(|s| s.path() == **path))
        {
            return DrainState::Ended(End::Cancelled(gone.clone()));
        }
        let settled = now_ms >= self.started_ms + SETTLE_MS;
        let ready = servers.iter().find(|server| is_ready(server, status));
        self.seen_draining |= ready.is_none();
        if let Some(server) = ready {
            // If the Raft log would record the end, ready without that record means a user
            // cancelled.
            let expected = self.ready_follows && self.began_ms == 0;
            return match (expected, self.seen_draining || settled) {
                (true, true) => self.end(now_ms),
                (false, true) => DrainState::Ended(End::Cancelled(server.path())),
                (_, false) => self.waiting(&servers),
            };
        }
        let left: u64 = servers.iter().map(|s| s.sessions).sum();
        let is_uncountable = |s: &&&ServerStatus| {
            s.uncounted().is_some() && s.direct.as_ref().is_some_and(|d| d.receive_only)
        };
        if let (Some(server), 0) = (servers.iter().find(is_uncountable), self.deadline_ms) {
            return DrainState::Ended(End::Uncountable(server.path()));
        }
        let is_empty = left == 0 && servers.iter().all(|s| s.is_count_settled());
        if is_empty && self.began_ms == 0 && (!self.ready_follows || servers.is_empty()) {
            return self.end(now_ms);
        }
        if left != 0 && self.deadline_ms != 0 && now_ms > self.deadline_ms + GRACE_MS {
            return DrainState::Ended(End::Overdue(left));
        }
        self.waiting(&servers)
    }

    /// `None` unless the target is a node of a failover-only cluster that may still get clients.
    fn observe_application(
        &mut self,
        status: &StatusReply,
        now_ms: u64,
        is_ended: bool,
    ) -> Option<DrainState> {
        let (node, application) = status.applications().find(|(n, _)| n.name == self.target)?;
        let is_cancelled = node.admin() == AdminMode::Ready && !(is_ended && self.ready_follows);
        if is_cancelled && now_ms >= self.started_ms + SETTLE_MS {
            return Some(DrainState::Ended(End::Cancelled(node.name.clone())));
        }
        if !application.may_serve() {
            return None;
        }
        if application.serves && !is_ended {
            self.was_serving = true;
            self.local_connections = application.connections.or(self.local_connections);
        }
        Some(
            match self.deadline_ms != 0 && now_ms > self.deadline_ms + GRACE_MS {
                true => DrainState::Ended(End::StillServing(application.describe())),
                false => DrainState::Serving(application.describe()),
            },
        )
    }

    /// Whether the Raft log records the end for every target.
    fn is_ended_by_log(&mut self, status: &StatusReply) -> bool {
        if self.began_ms == 0 {
            return false;
        }
        let ended = status.ended_drains.iter();
        for end in ended.filter(|e| e.began_ms == self.began_ms) {
            for target in &end.targets {
                self.cut |= self.pending.remove(target) && end.end == "deadline";
            }
        }
        self.pending.is_empty()
    }

    fn waiting(&mut self, servers: &[&ServerStatus]) -> DrainState {
        self.left = servers.iter().map(|s| s.sessions).sum();
        let uncounted = |s: &&ServerStatus| Some((s.path(), s.uncounted()?.to_owned()));
        self.uncounted = servers.iter().filter_map(uncounted).collect();
        let busy = servers
            .iter()
            .filter(|s| s.sessions != 0)
            .map(|s| s.path())
            .collect();
        DrainState::Waiting {
            left: self.left,
            servers: busy,
        }
    }

    /// Sessions seen in the last poll before the deadline count as closed by it.
    fn end(&self, now_ms: u64) -> DrainState {
        self.ended(self.deadline_ms != 0 && now_ms >= self.deadline_ms)
    }

    fn ended(&self, by_deadline: bool) -> DrainState {
        DrainState::Ended(if by_deadline && !self.uncounted.is_empty() {
            let servers = self.uncounted.iter().map(|(server, _)| server.clone());
            End::CutUncounted(self.left, servers.collect())
        } else if by_deadline && self.left != 0 {
            End::Cut(self.left)
        } else if self.was_serving && self.local_connections != Some(0) {
            End::Moved
        } else {
            End::Drained
        })
    }
}

pub fn still_serving(node: &str, why: &str) -> Failure {
    let message = format!("{node} still serves the clients after the drain deadline ({why})");
    Failure::new(Exit::Refused, message).remedy(format!(
        "do not stop it; the drain continues until `ha-cli ready {node}`"
    ))
}

/// Says what the deadline of [`End::CutUncounted`] did.
pub fn uncounted_cut(cut: u64, servers: &[String]) -> String {
    let closed = match cut {
        0 => String::new(),
        _ => format!("closed {} and ", count(cut, "session")),
    };
    format!(
        "the deadline {closed}may have interrupted connections of {}, which cannot be counted",
        servers.join(", ")
    )
}

/// Whether both the server and its node are administratively ready.
fn is_ready(server: &ServerStatus, status: &StatusReply) -> bool {
    let node_ready = status
        .nodes
        .iter()
        .find(|node| node.name == server.node)
        .is_none_or(|node| node.admin() == AdminMode::Ready);
    server.admin() == AdminMode::Ready && node_ready
}

#[cfg(test)]
mod tests {
    use ha_proto::control::{ApplicationStatus, DrainEnd, NodeStatus};

    use super::*;

    #[test]
    fn a_drain_that_empties_before_its_deadline_is_done() {
        let mut drain = drain(60_000, false, 0);
        let busy = DrainState::Waiting {
            left: 2,
            servers: vec!["app/a".into()],
        };
        assert_eq!(drain.observe(&with("drain", 2), 100), busy);
        drain.assert_ends(&with("drain", 0), 200, End::Drained);
    }

    #[test]
    fn sessions_open_at_the_deadline_count_as_closed() {
        let mut drain = drain(1_000, false, 0);
        drain.observe(&with("drain", 3), 900);
        drain.assert_ends(&with("maint", 0), 1_100, End::Cut(3));
    }

    #[test]
    fn sessions_that_outlive_the_deadline_are_reported() {
        let mut drain = drain(1_000, false, 0);
        assert!(matches!(
            drain.observe(&with("drain", 3), 5_900),
            DrainState::Waiting { left: 3, .. }
        ));
        drain.assert_ends(&with("drain", 3), 6_100, End::Overdue(3));
    }

    #[test]
    fn ready_means_cancelled_only_after_draining_was_seen() {
        let mut drain = drain(0, false, 0);
        assert!(
            matches!(
                drain.observe(&with("ready", 3), 100),
                DrainState::Waiting { .. }
            ),
            "the view may lag"
        );
        drain.observe(&with("drain", 3), 200);
        drain.assert_ends(&with("ready", 3), 300, cancelled());
        // The server was removed.
        drain.assert_ends(&StatusReply::default(), 400, cancelled());
    }

    #[test]
    fn then_ready_ends_when_the_server_is_ready() {
        let mut drain = drain(0, true, 0);
        drain.observe(&with("drain", 1), 100);
        assert!(matches!(
            drain.observe(&with("drain", 0), 200),
            DrainState::Waiting { left: 0, .. }
        ));
        drain.assert_ends(&with("ready", 5), 300, End::Drained);
    }

    #[test]
    fn a_drain_of_the_node_counts_for_its_servers() {
        let mut drain = drain(0, false, 0);
        let mut status = with("ready", 0);
        status.servers[0].node = "node-1".into();
        status.nodes = vec![NodeStatus {
            name: "node-1".into(),
            admin: "drain".into(),
            ..NodeStatus::default()
        }];
        drain.assert_ends(&status, 100, End::Drained);
    }

    /// The `--then` state applies when the Raft log records the end, after the last session closes.
    #[test]
    fn drain_with_a_deadline_ends_when_the_raft_log_records_it() {
        let mut drain = drain(60_000, false, 17);
        let waits = |o| matches!(o, DrainState::Waiting { .. });
        assert!(waits(drain.observe(&with("drain", 0), 100)));
        let mut other = with("drain", 0);
        other.ended_drains = vec![end(16, "app/a", "empty"), end(17, "app/b", "empty")];
        assert!(waits(drain.observe(&other, 200)), "of other drains");
        let mut ended = with("maint", 0);
        ended.ended_drains = vec![end(17, "app/a", "empty")];
        drain.assert_ends(&ended, 300, End::Drained);
    }

    #[test]
    fn the_log_shows_whether_the_deadline_ended_the_drain() {
        for (left, expected) in [(3, End::Cut(3)), (0, End::Drained)] {
            let mut drain = drain(1_000, false, 17);
            drain.observe(&with("drain", left), 100);
            let mut ended = with("maint", 0);
            ended.ended_drains = vec![end(17, "app/a", "deadline")];
            drain.assert_ends(&ended, 1_100, expected);
        }
    }

    #[test]
    fn ready_without_a_recorded_end_means_cancelled() {
        let mut drain = drain(1_000, true, 17);
        drain.observe(&with("drain", 1), 100);
        drain.assert_ends(&with("ready", 1), 200, cancelled());
    }

    #[test]
    fn a_node_is_not_drained_while_its_application_serves() {
        let status = |admin: &str, serves, ended: Option<&str>| StatusReply {
            nodes: vec![NodeStatus {
                name: "n".into(),
                admin: admin.into(),
                application: Some(ApplicationStatus {
                    serves,
                    connections: serves.then_some(2),
                    ..ApplicationStatus::default()
                }),
                ..NodeStatus::default()
            }],
            ended_drains: Vec::from_iter(ended.map(|how| end(17, "n", how))),
            ..StatusReply::default()
        };
        let still_serving = End::StillServing(String::new());
        for (last, expected) in [
            (status("ready", false, Some("empty")), End::Moved),
            (status("ready", false, Some("deadline")), End::Cut(2)),
            (
                status("ready", true, Some("deadline")),
                still_serving.clone(),
            ),
            (status("drain", true, None), still_serving),
            (status("ready", true, None), End::Cancelled("n".into())),
        ] {
            let mut drain = Drain {
                target: "n".into(),
                pending: ["n".into()].into(),
                servers: Vec::new(),
                ..drain(1_000, true, 17)
            };
            let first = drain.observe(&status("drain", true, None), 100);
            assert!(matches!(first, DrainState::Serving(_)));
            drain.assert_ends(&last, 7_000, expected);
        }
    }

    impl Drain {
        #[track_caller]
        fn assert_ends(&mut self, status: &StatusReply, now_ms: u64, end: End) {
            assert_eq!(self.observe(status, now_ms), DrainState::Ended(end));
        }
    }

    fn cancelled() -> End {
        End::Cancelled("app/a".into())
    }

    fn end(began_ms: u64, target: &str, end: &str) -> DrainEnd {
        DrainEnd {
            began_ms,
            targets: vec![target.into()],
            end: end.into(),
            at_ms: 0,
        }
    }

    fn drain(deadline_ms: u64, ready_follows: bool, began_ms: u64) -> Drain {
        let params = DrainParams {
            target: "app/a",
            started_ms: 0,
            deadline_ms,
            then: ready_follows,
            ready_follows,
        };
        let servers = vec!["app/a".into()];
        let accepted = SetStateReply {
            servers,
            began_ms,
            ..SetStateReply::default()
        };
        Drain::new(params, accepted)
    }

    fn with(admin: &str, sessions: u64) -> StatusReply {
        let server = ServerStatus {
            backend: "app".into(),
            server: "a".into(),
            admin: admin.into(),
            status: "UP".into(),
            sessions,
            ..ServerStatus::default()
        };
        StatusReply {
            servers: vec![server],
            ..StatusReply::default()
        }
    }

    #[test]
    fn a_cancelled_drain_is_recognised_for_every_state() {
        ha_test_support::states::check("servers", "drain", |row| {
            is_ready(&ha_test_support::server_of!(row), &StatusReply::default())
        });
    }
}
