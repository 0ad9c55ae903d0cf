//! The part of the status that follows from the replicated state and the controller: the VIP owner,
//! and the rows of the nodes, services and servers.

use super::{application, display_names};
use crate::context::quorum::ControllerStatus;
use crate::direct::counts::DirectCounts;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::conditions::direct_problem;
use ha_core::control::controller::RaftRole;
use ha_core::model::{AdminState, Frontend, Member, VirtualIp};
use ha_core::routing::named_routes::NamedRoutes;
use ha_core::routing::proxy_stats::{ProxyCounters, RefusalCount};
use ha_core::routing::usability::Usability;
use ha_core::routing::view::{ClientKind, ServerView};
use ha_core::state::command::AdminTarget;
use ha_core::state::placement::{self, Placement};
use ha_core::state::server_status::{self, EffectiveState, StateCause};
use ha_core::state::{AdminRecord, Facts, OwnerRecord, ServerOverrides, Weight};
use ha_proto::control as pb;
use ha_proto::{NodeState, ServerDetail, ServerMode, ServerState};

pub(super) fn of(
    facts: &Facts,
    snapshot: &ControllerStatus,
    counts: (&ProxyCounters, &DirectCounts<'_>),
    wall: Timestamp,
) -> pb::StatusReply {
    let name = |id: Option<NodeId>| id.map_or_else(String::new, |id| facts.node_name(id));
    let owner = vip_owner(facts, snapshot, wall);
    let owner = owner.as_ref();
    let holder = name(owner.map(|owner| owner.node));
    let virtual_ip = |v: &VirtualIp| pb::VirtualIpStatus {
        name: v.name.clone(),
        address: format!("{}/{}", v.address, v.prefix),
        local_ports: application::local_ports(v),
        routed: v.is_routed(),
        holder: holder.clone(),
    };
    let routes = NamedRoutes::of(&snapshot.routes);
    let is_owner = owner.is_some_and(|owner| owner.node == snapshot.me);
    let frontend = |f: &Frontend| {
        let view = routes.frontend(&f.name).filter(|_| is_owner);
        let state = view.map(|view| snapshot.serving.of_service(&snapshot.routes, view));
        let unwatched = view
            .into_iter()
            .flat_map(|view| snapshot.serving.unjudged_ports(view));
        pb::FrontendStatus {
            unwatched_ports: Vec::from_iter(unwatched.map(|ports| ports.to_string())).join(","),
            availability: state.map_or("", |state| state.word()).to_owned(),
            ..frontend_status(f, &routes, counts, owner.is_some())
        }
    };
    let members = by_name(facts).into_iter();
    let awaited = facts.awaited_members().into_keys();
    pb::StatusReply {
        cluster: facts.config.name.clone(),
        answered_by: facts.node_name(snapshot.me),
        failover_only: facts.config.is_failover_only(),
        awaited_nodes: awaited.map(Into::into).collect(),
        term: snapshot.raft.term,
        leader: name(snapshot.raft.leader),
        epoch: owner.map_or(0, |h| h.epoch.0),
        holder_since_ms: owner.map_or(0, |h| h.since.0),
        holder_reason: owner.map_or_else(String::new, |h| h.reason.clone()),
        survivor: name(snapshot.contact.survivor),
        nodes: members.map(|m| node_status(facts, snapshot, m)).collect(),
        servers: placement::all(facts)
            .map(|place| server_status(facts, snapshot, counts, &place))
            .collect(),
        display_names: display_names::listed(&facts.config.display_names),
        virtual_ips: facts.config.virtual_ips.iter().map(virtual_ip).collect(),
        frontends: facts.config.frontends.iter().map(frontend).collect(),
        holder,
        ..pb::StatusReply::default()
    }
}

/// The Raft log may name a failed VIP owner, and never names a survivor.
fn vip_owner(facts: &Facts, snapshot: &ControllerStatus, wall: Timestamp) -> Option<OwnerRecord> {
    let now = snapshot.taken_at;
    if let Some(node) = snapshot.contact.survivor {
        let to_wall = |since| Timestamp(wall.0.saturating_sub(millis(now.saturating_since(since))));
        return Some(OwnerRecord {
            node,
            epoch: facts.owner.as_ref().map(|h| h.epoch).unwrap_or_default(),
            since: snapshot
                .contact
                .serves_since
                .map(to_wall)
                .unwrap_or_default(),
            reason: "serving without quorum".to_owned(),
        });
    }
    facts.owner.clone().filter(|h| match snapshot.raft.role {
        RaftRole::Leader => h.node == snapshot.me && snapshot.lease_until > Some(now),
        _ => Some(h.node) == snapshot.raft.leader,
    })
}

fn node_status(facts: &Facts, snapshot: &ControllerStatus, m: &Member) -> pb::NodeStatus {
    let voter = snapshot.raft.votes(m.id);
    let state = if snapshot.fenced.contains(&m.id) {
        NodeState::Fenced
    } else if snapshot.quorum_lost && m.id != snapshot.me {
        match snapshot.unreachable.contains(&m.id) {
            true => NodeState::Unreachable,
            false => NodeState::Reachable,
        }
    } else if snapshot.raft.leader == Some(m.id) {
        NodeState::Leader
    } else if !voter && !snapshot.raft.learners.contains(&m.id) {
        // An interrupted join or removal: a member that does not receive the Raft log.
        NodeState::Detached
    } else if snapshot.unreachable.contains(&m.id) {
        NodeState::Unreachable
    } else if snapshot.has_lost_its_log.contains(&m.id) {
        NodeState::Reverted
    } else if !voter {
        NodeState::Learner
    } else {
        NodeState::Follower
    };
    let standing = snapshot.standings.get(&m.id);
    let report = snapshot.reports.get(&m.id);
    let stalls = report.map_or_else(Default::default, |r| r.stalls);
    let record = facts.node_admin.get(&m.id);
    let admin = record.map(|a| a.state);
    let drain = record.filter(|a| a.state == AdminState::Drain && a.ended.is_none());
    let labels = facts.node_labels.get(&m.id).cloned().unwrap_or_default();
    pb::NodeStatus {
        labels_pending: report.is_none_or(|r| r.details.node_labels != labels),
        labels: labels.labels.into_iter().collect(),
        application: application::status(facts, snapshot, m.id),
        stalls: stalls.count,
        stalled_at_ms: stalls.last_at.0,
        stalled_ms: millis(stalls.last_for),
        id: m.id.to_string(),
        name: m.name.clone(),
        address: m.listen.to_string(),
        role: m.role.word().to_owned(),
        state: state.word().to_owned(),
        admin: admin.unwrap_or(AdminState::Ready).word().to_owned(),
        // The Raft log has only the version from the join or the last update.
        version: report
            .map(|r| r.agent_version.clone())
            .filter(|v| !v.is_empty())
            .unwrap_or_else(|| m.version.clone()),
        voter,
        order: facts.order_of(&AdminTarget::Node(m.id)),
        fence: report.map_or_else(String::new, |r| r.fence.clone()),
        deadline_ms: drain.and_then(|a| a.deadline).map_or(0, |at| at.0),
        drain_runs: record.is_some_and(AdminRecord::is_running_drain),
        standing: standing.map_or("", |standing| standing.word()).to_owned(),
        restarting: facts.is_restarting(m.id),
        slow_disk: snapshot
            .reachable_report(m.id)
            .is_some_and(|r| r.has_slow_disk),
        // Filled in by `status`.
        carried_sessions: 0,
        planned_move: None,
    }
}

pub(super) fn by_name(facts: &Facts) -> Vec<&Member> {
    let mut members: Vec<&Member> = facts.members.values().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    members
}

pub(crate) fn frontend_status(
    f: &Frontend,
    routes: &NamedRoutes<'_>,
    (counters, direct): (&ProxyCounters, &DirectCounts<'_>),
    held: bool,
) -> pb::FrontendStatus {
    let count = counters.frontends.get(&f.name).copied().unwrap_or_default();
    let full = f.maxconn > 0 && count.now >= f.maxconn;
    let mut servers = routes.behind(&f.name).flat_map(|b| &b.servers);
    let is_forwarded_to = |s: &ServerView| !f.is_direct() || !s.has_direct_fault;
    let can_serve = servers.any(|s| s.accepts(ClientKind::Bound) && is_forwarded_to(s));
    let direct = direct.frontend(f).unwrap_or_default();
    let last = |away: RefusalCount| away.last.map_or_else(String::new, |c| c.to_string());
    let listeners: Vec<String> = f.listeners.iter().map(ToString::to_string).collect();
    pb::FrontendStatus {
        name: f.name.clone(),
        virtual_ip: f.virtual_ips.join(","),
        listeners: listeners.join(","),
        backend: f.backend.clone(),
        status: if !held {
            "STOP"
        } else if !can_serve {
            "NO SERVER"
        } else if full {
            pb::FrontendStatus::FULL
        } else {
            "OPEN"
        }
        .to_owned(),
        sessions: u64::from(count.now) + u64::from(direct.known),
        sessions_total: count.total,
        maxconn: u64::from(f.maxconn),
        forward: f.forward.word().to_owned(),
        sessions_unknown: direct.is_partial,
        limited: count.limited.connections,
        last_limited: last(count.limited),
        denied: count.denied.connections,
        last_denied: last(count.denied),
        // Filled in by `status`.
        availability: String::new(),
        unwatched_ports: String::new(),
        heaviest: String::new(),
        heaviest_sessions: 0,
    }
}

pub(crate) fn server_status(
    facts: &Facts,
    snapshot: &ControllerStatus,
    (counters, direct): (&ProxyCounters, &DirectCounts<'_>),
    place: &Placement<'_>,
) -> pb::ServerStatus {
    let (b, s, id) = (place.backend, place.server, place.id);
    let standing = server_status::of(facts, &snapshot.overlay, place);
    let count = counters.servers.get(&id).copied().unwrap_or_default();
    let address = place
        .address()
        .map_or_else(|| "?".to_owned(), |a| a.to_string());
    let port = s.port.map_or_else(String::new, |p| format!(":{p}"));
    let health = facts.health.get(&id).filter(|_| place.check().is_some());
    let nothing = ServerOverrides::default();
    let adjusted = facts.adjusted.get(&id).unwrap_or(&nothing);
    let forced = adjusted.forced.as_ref();
    let throttle = snapshot.overlay.grown.get(&id).copied();
    let checks = snapshot.checks.get(&id);
    let changed = snapshot.survivor_changes.get(&id).copied();
    let since = [
        changed.or(health.map(|h| h.since)).map_or(0, |at| at.0),
        standing.order.since.0,
        forced.map_or(0, |f| f.since.0),
    ];
    let gets_no_clients = direct.is_only_direct(&b.name) && direct_problem(facts, id).is_some();
    let warm_at = checks.and_then(|checks| checks.warm_at);
    let is_passive = server_status::is_passive(facts, &snapshot.overlay, place)
        && !checks.is_some_and(|checks| checks.is_unanswered);
    let usability = snapshot.usabilities.get(&id).copied();
    let own = facts.server_admin.get(&id);
    let direct = direct.server(place);
    let connections = direct.as_ref().and_then(|d| d.connections).unwrap_or(0);
    pb::ServerStatus {
        backend: b.name.clone(),
        server: s.name.clone(),
        address: format!("{address}{port}"),
        host: place.address().map_or_else(String::new, |a| a.to_string()),
        status: match place.awaits() {
            // Without an address it can be neither checked nor used.
            Some(_) if place.address().is_none() && standing.admin != AdminState::Maintenance => {
                ServerState::new(ServerMode::Down, ServerDetail::NotJoined).to_string()
            }
            _ if gets_no_clients && standing.up && standing.admin == AdminState::Ready => {
                ServerState::new(ServerMode::Down, ServerDetail::Direct).to_string()
            }
            _ => standing.status_text(checks.map(|checks| checks.status.as_str())),
        },
        admin: standing.admin.word().to_owned(),
        own_drain_ends: own.is_some_and(|own| own.then.is_some() || own.ended.is_some()),
        drain_runs: own.is_some_and(AdminRecord::is_running_drain),
        own_admin: own
            .map_or(AdminState::Ready, |own| own.state)
            .word()
            .to_owned(),
        sessions: u64::from(count.now) + connections,
        sessions_total: count.total,
        queued: u64::from(count.queued),
        weight: u32::from(standing.weight),
        backup: s.backup,
        since_ms: since.into_iter().max().unwrap_or_default(),
        check: match (checks, health) {
            (Some(checks), _) => checks.last.clone(),
            (None, Some(health)) => health.why.to_string(),
            (None, None) => String::new(),
        },
        check_failure: health
            .filter(|h| !h.up && !h.warms && !standing.up && standing.cause == StateCause::Checks)
            .map_or_else(String::new, |h| h.why.summary()),
        admin_since_ms: match standing.admin == standing.order.state {
            true => standing.order.since.0,
            false => 0,
        },
        id: id.0,
        bytes_in: count.bytes_in,
        bytes_out: count.bytes_out,
        node: s.node.clone().unwrap_or_default(),
        reason: reason(&standing, adjusted),
        deadline_ms: standing.order.deadline.map_or(0, |d| d.0),
        connect_errors: count.connect_errors,
        order: facts.order_of(&AdminTarget::Servers(vec![id])),
        forced_until_ms: forced.and_then(|f| f.until).map_or(0, |until| until.0),
        warmup_left_ms: warm_at.map_or(0, |at| millis(at.saturating_since(snapshot.taken_at))),
        usability: usability.map_or("", Usability::word).to_owned(),
        usable: usability.map(Usability::works),
        avoid_hung: b.avoid_hung,
        hang_enforced: snapshot.overlay.findings.has_enforced_hang(id),
        throttle: throttle.map_or(0, u32::from),
        dns_name: s.dns_name.clone().unwrap_or_default(),
        direct,
        // Filled in by `status`.
        sticky_clients: None,
        role: match b.balance {
            ha_core::model::Balance::ActivePassive if facts.active_server(b) == Some(id) => {
                "active"
            }
            ha_core::model::Balance::ActivePassive => "standby",
            _ if is_passive => "passive",
            _ => "",
        }
        .to_owned(),
    }
}

/// The reason that a user, or the server itself, gave for its state.
fn reason(standing: &EffectiveState, adjusted: &ServerOverrides) -> String {
    match (&standing.cause, &adjusted.forced) {
        (StateCause::Override, Some(forced)) => match forced.reason.as_str() {
            "" => format!("forced by {}", forced.by),
            reason => format!("{reason} (forced by {})", forced.by),
        },
        (StateCause::Itself(reported), _) => format!("reported by the server: {reported}"),
        _ => match (&adjusted.weight, standing.order.reason.as_str()) {
            (Some(set), "") => match set.weight {
                Weight::Percent(share) => format!("weight {share}% by {}", set.by),
                Weight::Absolute(weight) => format!("weight {weight} by {}", set.by),
            },
            (_, reason) => reason.to_owned(),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_a_row_for_every_state() {
        use StateCause::*;
        let other = || ha_core::model::ServerName {
            backend: "a".into(),
            server: "b".into(),
        };
        let causes = [
            Unchecked,
            Order,
            Unresolved,
            DrainOf(other()),
            MaintenanceOf(other()),
            Override,
            Checks,
            LastResort,
            ChecksOf(other()),
            Itself(String::new()),
        ];
        // `server_status` adds these two.
        let mut texts = std::collections::BTreeSet::from(
            ["DOWN (not joined)", "DOWN (direct)"].map(String::from),
        );
        for cause in causes {
            for admin in [
                AdminState::Ready,
                AdminState::Drain,
                AdminState::Maintenance,
            ] {
                for checks in ["UP", "UP 2/3", "DOWN", "DOWN 1/2", "DOWN (warmup)"] {
                    texts.extend([0, 100].map(|share| {
                        let state = EffectiveState {
                            order: Default::default(),
                            admin,
                            sticky: Default::default(),
                            up: checks.starts_with("UP"),
                            cause: cause.clone(),
                            weight: 1,
                            share,
                            maxconn: 0,
                            minconn: 0,
                        };
                        state.status_text(Some(checks))
                    }));
                }
            }
        }
        let rows = ha_test_support::states::rows("servers");
        assert_eq!(texts, rows.iter().map(|row| row["state"].clone()).collect());
    }
}
