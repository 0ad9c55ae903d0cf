//! Builds the reply of `ha-cli status`.

mod application;
pub(crate) mod certificates;
mod display_names;
pub(crate) mod explain;
mod first_steps;
mod held_alerts;
mod planned_move;
mod problems;
pub(crate) mod spreads;
mod starts;
mod symptoms;
mod tolerance;
pub mod warnings;

use crate::actions::hooks::hook_statuses;
use crate::actions::{incident_statuses, incident_warnings, trigger_statuses};
use crate::admin::scheduled_maintenance;
use crate::conditions::ConditionWatch;
use crate::context::Context;
use crate::context::quorum::ControllerStatus;
use crate::counters::CounterService;
use crate::cross_checks::{consistency_statuses, mesh_statuses};
use crate::direct::counts::DirectCounts;
use crate::error::RequestError;
use crate::notify::Notifications;
use crate::status::certificates::CertificateMonitor;
use crate::status::symptoms::Symptoms;
use crate::status::warnings::{
    cluster_advisories, counter_warnings, explained_advisories, heavy_client_warnings,
};
use crate::web_access::WebAccess;
use ha_admin_client::states::has_fault;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::units::millis;
use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use ha_core::control::conditions::{ConditionKind, direct_problem};
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::problem::{Problem, Symptom};
use ha_core::model::{AdminState, ClusterConfig, Frontend, Group, GroupMember, Member, VirtualIp};
use ha_core::routing::named_routes::NamedRoutes;
use ha_core::routing::proxy_stats::{ProxyCounters, RefusalCount};
use ha_core::routing::usability::Usability;
use ha_core::routing::view::{ClientKind, ServerView};
use ha_core::state::command::{AdminTarget, DrainEnd};
use ha_core::state::events::{EventKind, EventTarget};
use ha_core::state::overlay::Overlay;
use ha_core::state::placement::{self, Placement};
use ha_core::state::server_status::{self, EffectiveState, StateCause};
use ha_core::state::{AdminRecord, Facts, OwnerRecord, ServerOverrides, Weight};
use ha_proto::control as pb;
use ha_proto::{NodeState, ServerDetail, ServerMode, ServerState};
use std::sync::Arc;
use std::time::Duration;

/// Covers a forwarded status request that waits for the previous leader.
const ELECTION_MARGIN: Duration = Duration::from_secs(2);
/// Completed drains per reply.
const ENDED_DRAINS_MAX: usize = 64;

/// Assembles the status from the other services.
pub(crate) struct StatusService {
    cx: Arc<Context>,
    counters: Arc<CounterService>,
    notifications: Arc<Notifications>,
    certificates: Arc<CertificateMonitor>,
    condition_watch: Arc<ConditionWatch>,
    web_access: Arc<WebAccess>,
    census: spreads::CensusCache,
}

impl StatusService {
    pub(crate) fn new(
        cx: Arc<Context>,
        counters: Arc<CounterService>,
        notifications: Arc<Notifications>,
        certificates: Arc<CertificateMonitor>,
        condition_watch: Arc<ConditionWatch>,
        web_access: Arc<WebAccess>,
    ) -> Self {
        StatusService {
            cx,
            counters,
            notifications,
            certificates,
            condition_watch,
            web_access,
            census: spreads::CensusCache::new(),
        }
    }

    pub(crate) async fn status(
        &self,
        _: pb::StatusRequest,
    ) -> Result<pb::StatusReply, RequestError> {
        let (status, _) = self.assemble().await?;
        Ok(status)
    }

    /// What is wrong as far as this node knows, most severe first.
    pub(crate) async fn problems(&self) -> Result<Vec<Problem>, RequestError> {
        let (_, problems) = self.assemble().await?;
        Ok(problems)
    }

    async fn assemble(&self) -> Result<(pb::StatusReply, Vec<Problem>), RequestError> {
        let (now, mut snapshot, old) = self.cx.status_and_staleness().await?;
        snapshot.checks = self.cx.ask_per_server(Controller::check_report).await;
        snapshot.survivor_changes = self.cx.survivor_changes().await;
        snapshot.usabilities = snapshot.routes.usabilities();
        let planned_moves = planned_move::effects(&self.cx).await;
        let next_owner = &self.cx.consensus.carry_over().next_owner;
        // This comes before all counts, so that a list that arrives meanwhile is not missed.
        let carried_sessions_pending = next_owner.awaits_list();
        let carried = next_owner.sessions_by_node();
        let carried_total: u64 = carried.values().copied().map(u64::from).sum();
        let held_alerts = self
            .notifications
            .with_notifier(|_, m| held_alerts::notices(m));
        let applied = self.cx.consensus.read();
        let (facts, counters) = (&applied.facts, self.counters.totals(None).await);
        let mut conditions = self.condition_watch.observe(now, facts, &snapshot).await;
        let has = |kind| conditions.iter().any(|c| c.kind == kind);
        let probe = if has(ConditionKind::VipUnreachable) {
            self.cx
                .driver
                .ask(Controller::vip_verdict)
                .await
                .unwrap_or_default()
        } else {
            Default::default()
        };
        let mut census = self.census.get(&self.cx, facts, &snapshot.overlay).await;
        spreads::add_progress(&self.cx, facts, &mut census.spreads);
        spreads::discount_lost_nodes(facts, &snapshot, &mut census.spreads);
        conditions.extend(census.spreads.iter().filter_map(spreads::notice));
        let heaviest = self.cx.data_plane.heaviest();
        let direct = DirectCounts::new(facts, &snapshot.direct, None);
        let direct_total = direct.total();
        let leads = snapshot.raft.role == RaftRole::Leader;
        let wall = self.cx.env.clock.wall();
        let frontends = facts.config.frontends.iter();
        let total = frontends.filter_map(|f| Some(counters.frontends.get(&f.name)?.total));
        conditions.extend(self.notifications.conditions());
        let mut advisories = counter_warnings(&counters, &self.counters.recent_faults());
        advisories.extend(incident_warnings(facts, &snapshot));
        advisories.extend(application::advisory(facts, &snapshot));
        if leads {
            advisories.extend(self.certificates.problems());
            advisories.extend(self.web_access.advisories(facts));
        }
        advisories.extend(heavy_client_warnings(&heaviest, &counters));
        let confirmation = self.cx.consensus.history().confirmation();
        advisories.extend(confirmation.describe(&self.cx.member.name));
        let undated = advisories.into_iter().map(Symptom::advisory);
        let mut advisories = cluster_advisories(facts, &snapshot, wall);
        advisories.extend(undated);
        advisories.extend(explained_advisories(facts, &snapshot));
        let is_current = leads && !snapshot.quorum_lost;
        let watch = &self.condition_watch;
        let symptoms = Symptoms::new(conditions, advisories, watch, facts, wall, is_current);
        let name = |id: Option<NodeId>| id.map_or_else(String::new, |id| facts.node_name(id));
        let lease_left = snapshot
            .lease_until
            .map_or(Duration::ZERO, |u| u.saturating_since(now));
        let owner = vip_owner(facts, &snapshot, (now, wall));
        let owner = owner.as_ref();
        let old = old.map(|old| (Timestamp(old.since_ms), old.why));
        let cut_off = self.stale_reason(facts, &snapshot).or(old);
        let virtual_ip = |v: &VirtualIp| pb::VirtualIpStatus {
            name: v.name.clone(),
            address: format!("{}/{}", v.address, v.prefix),
            local_ports: application::local_ports(v),
            routed: v.is_routed(),
            holder: name(owner.map(|h| h.node)),
        };
        let routes = NamedRoutes::of(&snapshot.routes);
        let is_owner = owner.is_some_and(|owner| owner.node == snapshot.me);
        let frontend = |f: &Frontend| {
            let heaviest = heaviest.get(&f.name);
            let view = routes.frontend(&f.name).filter(|_| is_owner);
            let state = view.map(|view| snapshot.serving.of_service(&snapshot.routes, view));
            pb::FrontendStatus {
                availability: state.map_or("", |state| state.word()).to_owned(),
                heaviest: heaviest.map_or_else(String::new, |(client, _)| client.to_string()),
                heaviest_sessions: heaviest.map_or(0, |(_, sessions)| *sessions),
                ..frontend_status(f, &routes, (&counters, &direct), owner.is_some())
            }
        };
        let mut status = pb::StatusReply {
            problems: Vec::new(),
            reports_problems: true,
            // The grants must expire, and the first election may end in a split vote.
            election_ms: millis(self.cx.consensus.grant_length() * 2 + ELECTION_MARGIN),
            cut_off_since_ms: cut_off.as_ref().map_or(0, |(since, _)| since.0),
            cut_off: cut_off.map_or_else(String::new, |(_, why)| why),
            receives_leases: !leads
                && owner.is_some()
                && snapshot
                    .contact
                    .is_within(now, self.cx.consensus.grant_length()),
            ended_drains: ended_drains(facts),
            failover_only: facts.config.is_failover_only(),
            awaited_nodes: facts
                .awaited_members()
                .into_keys()
                .map(Into::into)
                .collect(),
            active_version: facts.active_version.0,
            upgrade: upgrade_status(facts),
            endures: tolerance::of(&self.cx, facts, &snapshot),
            planned: scheduled_maintenance(facts, &snapshot.overlay, wall),
            cluster: facts.config.name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            answered_by: self.cx.member.name.clone(),
            term: snapshot.raft.term,
            leader: name(snapshot.raft.leader),
            holder: name(owner.map(|h| h.node)),
            epoch: owner.map_or(0, |h| h.epoch.0),
            holder_since_ms: owner.map_or(0, |h| h.since.0),
            holder_reason: owner.map_or_else(String::new, |h| h.reason.clone()),
            survivor: name(snapshot.contact.survivor),
            config_version: facts.config_version,
            config_applied_ms: facts.history.back().map_or(0, |version| version.at.0),
            nodes: by_name(facts)
                .into_iter()
                .map(|m| pb::NodeStatus {
                    carried_sessions: carried.get(&m.id).copied().map_or(0, u64::from),
                    planned_move: planned_moves.get(&m.id).cloned(),
                    ..node_status(facts, &snapshot, m)
                })
                .collect(),
            servers: placement::all(facts)
                .map(|p| pb::ServerStatus {
                    sticky_clients: census.clients.get(&p.id).map(|n| *n as u64),
                    ..server_status(facts, &snapshot, (&counters, &direct), &p)
                })
                .collect(),
            spreads: census.spreads,
            timing_change: crate::config::timing::remaining(facts, &snapshot),
            first_steps: first_steps::of(&facts.events, wall),
            display_names: display_names::listed(&facts.config.display_names),
            virtual_ips: facts.config.virtual_ips.iter().map(virtual_ip).collect(),
            frontends: facts.config.frontends.iter().map(frontend).collect(),
            hooks: hook_statuses(facts, &snapshot),
            meshes: mesh_statuses(facts, &snapshot),
            sames: consistency_statuses(facts, &snapshot),
            whens: trigger_statuses(facts, &snapshot),
            incidents: incident_statuses(facts),
            groups: group_statuses(&facts.config, &routes, &snapshot.overlay),
            sessions: counters.sessions + carried_total + u64::from(direct_total.known),
            carried_sessions_pending,
            direct_sessions: direct_total.known.into(),
            sessions_unknown: direct_total.is_partial,
            sessions_total: total.fold(0, u64::saturating_add),
            flows: counters.flows,
            flows_max: counters.flows_max,
            datagrams_dropped: counters.dropped,
            bindings: self.cx.consensus.sticky_sessions().len() as u64,
            bindings_uncommitted: counters.bindings_uncommitted,
            fence: self.cx.env.addresses.fence(),
            lease_left_ms: lease_left.as_millis() as u64,
            warnings: symptoms.warnings(),
            warnings_are_classified: is_current,
            advisories: symptoms.advisories(),
            conditions: symptoms.conditions(),
        };
        let to_start = self.cx.voters_to_start(&snapshot);
        let mut problems = problems::group(&symptoms, &status, facts, &snapshot, &to_start, &probe);
        if has_fault(&status) && !status.spreads.iter().any(pb::Spread::is_running) {
            problems.retain(|problem| problem.id.kind.as_condition() != ConditionKind::Uneven);
        }
        if is_current {
            problems.extend(held_alerts);
        }
        status.problems = problems.iter().map(|p| symptoms.problem(p)).collect();
        Ok((status, problems))
    }

    /// Since when and why the status may be stale, on a follower or a leader without quorum.
    fn stale_reason(
        &self,
        facts: &Facts,
        snapshot: &ControllerStatus,
    ) -> Option<(Timestamp, String)> {
        let leads = snapshot.raft.role == RaftRole::Leader;
        if leads && !snapshot.quorum_lost {
            return None;
        }
        let now = self.cx.env.clock.now();
        let cut_off = self.cx.describe_quorum_loss(now, &snapshot.contact);
        let own = snapshot.reports.get(&self.cx.member.id);
        let shortage = own.filter(|own| own.lacks_sockets);
        let why = match snapshot.raft.leader {
            _ if snapshot.quorum_lost => return Some((cut_off.since, cut_off.message)),
            Some(leader) => match shortage {
                Some(own) => format!(
                    "{} cannot connect to the leader, because {}",
                    self.cx.member.name, own.why_not
                ),
                None => format!(
                    "the leader, {}, does not respond to {}",
                    facts.node_name(leader),
                    self.cx.member.name
                ),
            },
            None => format!("{} has no leader at the moment", self.cx.member.name),
        };
        Some((cut_off.since, self.cx.after_lost_address(why)))
    }
}

/// The Raft log may name a failed VIP owner, and never names a survivor.
fn vip_owner(
    facts: &Facts,
    snapshot: &ControllerStatus,
    (now, wall): (Instant, Timestamp),
) -> Option<OwnerRecord> {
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

/// The most recent completed drains, oldest first.
fn ended_drains(facts: &Facts) -> Vec<pb::DrainEnd> {
    let ended = facts.events.after(0).filter_map(|e| {
        let EventKind::DrainEnded {
            target, began, end, ..
        } = &e.what
        else {
            return None;
        };
        Some(pb::DrainEnd {
            began_ms: began.0,
            targets: match target {
                EventTarget::Node(name) => vec![name.clone()],
                EventTarget::Servers(names) => names.clone(),
            },
            end: match end {
                DrainEnd::Empty => "empty",
                DrainEnd::Deadline => "deadline",
            }
            .to_owned(),
            at_ms: e.at.0,
        })
    });
    let mut ended: Vec<_> = ended.collect();
    ended.drain(..ended.len().saturating_sub(ENDED_DRAINS_MAX));
    ended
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

fn upgrade_status(facts: &Facts) -> String {
    let members = by_name(facts);
    let record_versions = members.iter().map(|m| (m.name.as_str(), m.record_versions));
    upgrade_progress(facts.active_version, &record_versions.collect::<Vec<_>>())
}

fn by_name(facts: &Facts) -> Vec<&Member> {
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

fn group_statuses(
    config: &ClusterConfig,
    routes: &NamedRoutes<'_>,
    overlay: &Overlay,
) -> Vec<pb::GroupStatus> {
    let of_member = |group: &Group, m: &GroupMember| {
        let backend = routes.backend(&m.backend);
        let takes_new_clients = backend.is_some_and(|b| !b.places(|_| false).is_empty());
        let held_back = overlay.held_back.get(&group.name);
        let held_back = held_back.is_some_and(|held| held.contains(&m.backend));
        let status = match (takes_new_clients, held_back) {
            (false, _) => "DOWN",
            (true, true) => "HELD",
            (true, false) => "UP",
        };
        let clients: Vec<String> = m.clients.iter().map(ToString::to_string).collect();
        pb::GroupMemberStatus {
            backend: m.backend.clone(),
            status: status.to_owned(),
            clients: clients.join(","),
            weight: u32::from(m.weight),
        }
    };
    let of_group = |group: &Group| pb::GroupStatus {
        name: group.name.clone(),
        balance: group.balance.word().to_owned(),
        members: group.members.iter().map(|m| of_member(group, m)).collect(),
    };
    config.groups.iter().map(of_group).collect()
}

/// Sorts and joins names: `node-1 or node-3`.
fn any_of(names: &[String]) -> String {
    let mut names = names.to_vec();
    names.sort();
    names.join(" or ")
}

/// Describes the progress of an upgrade; empty if the active version is every member's newest.
fn upgrade_progress(active: RecordVersion, members: &[(&str, VersionRange)]) -> String {
    // The members' records say nothing here, because only a leader can update them.
    if active < CURRENT.min && active != RecordVersion::default() {
        return format!(
            "version {active} is too old to run; the cluster serves again once a majority of the voters is upgraded and running, which activates version {} at once",
            CURRENT.max
        );
    }
    let newest = members
        .iter()
        .map(|(_, record_versions)| record_versions.max)
        .max();
    let newest = newest.unwrap_or_default().max(active);
    let behind = members.iter().filter(|(_, s)| !s.contains(newest));
    let names: Vec<&str> = behind.map(|(name, _)| *name).collect();
    let names = names.join(", ");
    match (newest > active, names.is_empty()) {
        (false, true) => String::new(),
        (false, false) => format!(
            "version {active} is active; upgrade and start {names}, because an older release cannot take part"
        ),
        (true, true) => format!(
            "version {active} is active; {newest} is activated once all members have been up for a minute, after which a downgrade is impossible"
        ),
        (true, false) => format!(
            "version {active} is active; {newest} is activated after you upgrade {names} (until then any node can be downgraded)"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(active: u32, newest: [u32; 3]) -> String {
        let record_versions = newest.map(|max| VersionRange {
            min: RecordVersion(1),
            max: RecordVersion(max),
        });
        let names = ["node-1", "node-2", "node-3"];
        let members = Vec::from_iter(names.into_iter().zip(record_versions));
        upgrade_progress(RecordVersion(active), &members)
    }

    #[test]
    fn nodes_that_block_an_upgrade_are_named() {
        assert_eq!(progress(6, [6, 6, 6]), "");
        assert!(progress(6, [7, 6, 7]).contains("7 is activated after you upgrade node-2 ("));
        assert!(progress(6, [7, 6, 6]).contains("upgrade node-2, node-3 ("));
        assert!(progress(6, [7, 7, 7]).contains("7 is activated once all members"));
    }

    #[test]
    fn a_stopped_cluster_waits_for_a_majority_and_then_names_the_rest() {
        assert_eq!(upgrade_progress(RecordVersion::default(), &[]), "");
        for recorded in [[4, 4, 4], [6, 4, 6]] {
            assert!(progress(4, recorded).contains("once a majority of the voters is upgraded"));
        }
        assert!(progress(7, [4, 4, 4]).contains("start node-1, node-2, node-3,"));
        assert!(progress(7, [7, 7, 4]).contains("7 is active; upgrade and start node-3,"));
        assert_eq!(progress(7, [7, 7, 7]), "");
    }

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
