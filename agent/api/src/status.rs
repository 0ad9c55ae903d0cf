//! Builds the reply of `ha-cli status`.

mod application;
pub(crate) mod certificates;
mod display_names;
pub(crate) mod explain;
mod first_steps;
mod held_alerts;
mod planned_move;
mod problems;
pub mod simulated;
pub(crate) mod spreads;
mod starts;
mod symptoms;
pub(crate) mod tables;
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
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use ha_core::control::conditions::ConditionKind;
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::problem::{Problem, Symptom};
use ha_core::model::{ClusterConfig, Group, GroupMember};
use ha_core::routing::named_routes::NamedRoutes;
use ha_core::state::Facts;
use ha_core::state::command::DrainEnd;
use ha_core::state::events::{EventKind, EventTarget};
use ha_core::state::overlay::Overlay;
use ha_proto::control as pb;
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
    first_steps: first_steps::FirstStepsCache,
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
            first_steps: first_steps::FirstStepsCache::default(),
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
        conditions.extend(spreads::notices(&census.spreads, &conditions));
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
        let symptoms = self.condition_watch.with_tracker(|tracker| {
            Symptoms::new(conditions, advisories, tracker, facts, wall, is_current)
        });
        let lease_left = snapshot
            .lease_until
            .map_or(Duration::ZERO, |u| u.saturating_since(now));
        let old = old.map(|old| (Timestamp(old.since_ms), old.why));
        let cut_off = self.stale_reason(facts, &snapshot).or(old);
        let mut tables = tables::of(facts, &snapshot, (&counters, &direct), wall);
        for (row, member) in tables.nodes.iter_mut().zip(tables::by_name(facts)) {
            row.carried_sessions = carried.get(&member.id).copied().map_or(0, u64::from);
            row.planned_move = planned_moves.get(&member.id).cloned();
        }
        for row in &mut tables.servers {
            row.sticky_clients = census.clients.get(&ServerId(row.id)).map(|n| *n as u64);
        }
        for row in &mut tables.frontends {
            if let Some((client, sessions)) = heaviest.get(&row.name) {
                row.heaviest = client.to_string();
                row.heaviest_sessions = *sessions;
            }
        }
        let routes = NamedRoutes::of(&snapshot.routes);
        let mut status = pb::StatusReply {
            reports_problems: true,
            // The grants must expire, and the first election may end in a split vote.
            election_ms: millis(self.cx.consensus.grant_length() * 2 + ELECTION_MARGIN),
            cut_off_since_ms: cut_off.as_ref().map_or(0, |(since, _)| since.0),
            cut_off: cut_off.map_or_else(String::new, |(_, why)| why),
            receives_leases: !leads
                && !tables.holder.is_empty()
                && snapshot
                    .contact
                    .is_within(now, self.cx.consensus.grant_length()),
            ended_drains: ended_drains(facts),
            active_version: facts.active_version.0,
            upgrade: upgrade_status(facts),
            endures: tolerance::of(&self.cx, facts, &snapshot),
            planned: scheduled_maintenance(facts, &snapshot.overlay, wall),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            answered_by: self.cx.member.name.clone(),
            config_version: facts.config_version,
            config_applied_ms: facts.history.back().map_or(0, |version| version.at.0),
            spreads: census.spreads,
            timing_change: crate::config::timing::remaining(facts, &snapshot),
            first_steps: Some(self.first_steps.of(facts)),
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
            ..tables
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

fn upgrade_status(facts: &Facts) -> String {
    let members = tables::by_name(facts);
    let record_versions = members.iter().map(|m| (m.name.as_str(), m.record_versions));
    upgrade_progress(facts.active_version, &record_versions.collect::<Vec<_>>())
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
}
