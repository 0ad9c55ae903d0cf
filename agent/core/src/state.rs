//! The replicated state, which changes only through [`ClusterState::apply`].
//!
//! ```text
//!   StampedCommand --apply--> CommandResult
//!                     |
//!                     +--> facts (members, configuration, health, VIP owner, events), stick table
//! ```
//!
//! A rejected command changes only the clock and the response cache. `apply` uses no clock and no
//! randomness, so nodes that apply the same log have byte-identical states. That includes every
//! text that it stores: see [`stored_text`].

mod active_server;
mod admin;
pub mod backups;
pub mod command;
mod configure;
pub mod cut_jobs;
pub mod direct;
pub mod drill_reports;
pub mod erasures;
pub mod events;
pub mod failover_report;
pub mod faults;
pub mod hooks;
mod imported;
pub mod incidents;
pub mod labels;
mod members;
pub mod notify;
pub mod outage_history;
pub mod overlay;
pub mod placement;
mod planned;
mod queries;
pub mod rebalancing;
mod records;
mod recovery;
pub mod repairs;
pub mod request;
pub mod restarts;
mod server_index;
pub mod server_status;
mod servers;
pub mod stick;
pub mod stored_text;
mod survivors;
pub mod timing;
pub mod trust;
pub mod web_ui;
pub mod working_ports;

pub use admin::{AdminSequence, Shortage};
pub use erasures::{ERASURES_MAX, Erasure, Erasures};
pub use planned::{
    MaintenancePlan, PLAN_DURATION_MAX, PLAN_PAST_MAX, PLANNED_MAX, PlanStep, PlannedMaintenance,
};
pub use records::{
    AdminRecord, ConfigVersion, DnsRecord, EditBase, HealthRecord, MaintenanceLock, OverrideRecord,
    OwnerRecord, PinRecord, ServerOverrides, Weight, WeightRecord,
};
pub use recovery::{FormerMember, NewGeneration, Recovery};
pub use server_index::ServerIndex;
pub use servers::PINS_MAX;
pub use survivors::SurvivorPhase;

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::network::Network;
use crate::base::text::printable;
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use crate::model::{ClusterConfig, Member, Timing};
use command::{Command, CommandResult, Outcome, Rejection, StampedCommand};
use cut_jobs::CutJobs;
use direct::DirectTable;
use drill_reports::DrillReport;
use events::{EventKind, EventLog, EventRecord};
use failover_report::FailoverReports;
use faults::Faults;
use hooks::HookTurn;
use incidents::Incidents;
use labels::NodeLabels;
use notify::{DeliveryCursor, LaneKey};
use outage_history::{Service, ServiceHistory};
use rebalancing::Rebalancing;
use request::ResponseCache;
use restarts::Restart;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use stick::StickIndex;
use timing::TimingChange;
use trust::TrustState;
use working_ports::BackendPorts;

/// Configuration versions retained for rollback, including the current one.
pub const HISTORY_MAX: usize = 11;

/// The state that all members agree on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterState {
    /// The timestamp of the last command, not the maximum. Otherwise a briefly fast clock would
    /// distort every deadline and expire every binding until the other clocks caught up.
    pub clock: Timestamp,
    /// Everything except the bindings. Shared with readers and copied on write.
    pub facts: Arc<Facts>,
    /// The sticky sessions.
    pub stick: StickIndex,
}

/// The replicated state without the bindings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Facts {
    /// Unique to this cluster. Nil until the cluster is created.
    pub cluster_id: NodeId,
    /// The configured timing.
    pub timing: Timing,
    /// The latest change of the timing in this generation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timing_change: Option<TimingChange>,
    /// The record version in use. 0 until the cluster is created, and never lowered.
    pub active_version: RecordVersion,
    /// All members, including learners.
    pub members: Arc<BTreeMap<NodeId, Member>>,
    /// The active configuration, with label servers expanded per node. See [`Facts::written`].
    pub config: Arc<ClusterConfig>,
    /// Increases by one with each configuration.
    pub config_version: u64,
    /// The latest versions, the current one last.
    pub history: Arc<VecDeque<ConfigVersion>>,
    /// Server ids by backend and name. An id is stable while its server is configured.
    pub server_ids: Arc<BTreeMap<(String, String), ServerId>>,
    /// The highest server id assigned so far.
    pub next_server_id: u32,
    /// Administrative states of servers. Absent means ready.
    pub server_admin: BTreeMap<ServerId, AdminRecord>,
    /// Administrative states of nodes. Absent means ready.
    pub node_admin: BTreeMap<NodeId, AdminRecord>,
    /// Sequence numbers of administrative changes.
    pub orders: Arc<AdminSequence>,
    /// Responses to recent user requests.
    pub answers: Arc<ResponseCache>,
    /// Health check results. Absent means up.
    pub health: Arc<BTreeMap<ServerId, HealthRecord>>,
    /// Health overrides, weights and agent check states.
    pub adjusted: Arc<BTreeMap<ServerId, ServerOverrides>>,
    /// Runtime pins, by backend name and client network.
    pub pins: Arc<BTreeMap<(String, Network), PinRecord>>,
    /// Addresses of the servers' DNS names. Absent means not yet resolved.
    pub dns: Arc<BTreeMap<String, DnsRecord>>,
    /// The last recorded VIP owner.
    #[serde(rename = "holder")]
    pub owner: Option<OwnerRecord>,
    /// Delivery progress of each notification channel and lane.
    #[serde(rename = "told")]
    pub delivery_cursors: Arc<BTreeMap<LaneKey, DeliveryCursor>>,
    pub maintenance: Option<MaintenanceLock>,
    /// Scheduled and running maintenance, ordered by start time.
    pub planned: Arc<Vec<PlannedMaintenance>>,
    /// The number of the last plan.
    pub plans_made: u64,
    pub trust: Arc<TrustState>,
    pub events: Arc<EventLog>,
    /// Each member's labels and facts. Absent if it has none.
    #[serde(rename = "belongings")]
    pub node_labels: Arc<BTreeMap<NodeId, NodeLabels>>,
    /// The latest turn of each hook.
    pub hooks: Arc<BTreeMap<String, HookTurn>>,
    pub incidents: Arc<Incidents>,
    /// Failover reports.
    #[serde(rename = "stories")]
    pub failovers: Arc<FailoverReports>,
    /// The last recovery or restore, if any.
    pub recovery: Option<Recovery>,
    /// Pending erasures from the connection history.
    pub erasures: Arc<Erasures>,
    /// The forwarding table of direct frontends.
    pub direct: Arc<DirectTable>,
    /// The changes of conditions that have left `events` and still matter.
    #[serde(skip)]
    pub expired_changes: Arc<Vec<Arc<EventRecord>>>,
    #[serde(skip)]
    pub survivors: SurvivorPhase,
    /// The reports of the latest drills, newest first.
    #[serde(skip)]
    pub drill_reports: Arc<VecDeque<DrillReport>>,
    /// The outage history.
    #[serde(skip)]
    pub availability: Arc<BTreeMap<Service, ServiceHistory>>,
    /// The latest rebalancing of each stick table.
    #[serde(skip)]
    pub rebalancings: Arc<BTreeMap<String, Rebalancing>>,
    #[serde(skip)]
    pub restarts: BTreeMap<NodeId, Restart>,
    /// The forwarded ports that have ever worked.
    #[serde(skip)]
    pub working_ports: Arc<BackendPorts>,
    #[serde(skip)]
    pub cut_jobs: Arc<CutJobs>,
    #[serde(skip)]
    pub faults: Arc<Faults>,
    /// `None` if nothing was edited since a file was last applied.
    #[serde(skip)]
    pub edit_base: Option<EditBase>,
    /// Outlasts the event of a backup. Readers ask [`Facts::has_backup`].
    #[serde(skip)]
    pub has_older_backup: bool,
    #[serde(skip)]
    pub server_index: ServerIndex,
}

impl ClusterState {
    /// A cheap copy for serialisation only. It lacks the expiry order of the bindings.
    #[must_use]
    pub fn for_serialisation(&self) -> ClusterState {
        ClusterState {
            clock: self.clock,
            facts: self.facts.clone(),
            stick: self.stick.to_write(),
        }
    }

    /// Applies a command or rejects it. A repeated request gets its earlier response and has no
    /// effect.
    pub fn apply(&mut self, stamped: &StampedCommand) -> CommandResult {
        self.clock = stamped.at;
        let Some(request) = stamped.request else {
            return self.execute(stamped);
        };
        if let Some(answer) = self.facts.answers.lookup(request, stamped.at) {
            return answer;
        }
        let answer = self.execute(stamped);
        let facts = Arc::make_mut(&mut self.facts);
        Arc::make_mut(&mut facts.answers).remember(request.id, stamped.at, answer.clone());
        answer
    }

    fn execute(&mut self, stamped: &StampedCommand) -> CommandResult {
        let by = stamped.by.as_str();
        let answer = match &stamped.command {
            command if stamped.is_imported() => {
                self.apply_imported(command);
                Ok(Outcome::Done)
            }
            Command::Bind(bindings) => Ok(self.bind(bindings)),
            Command::MergeBindings(bindings) => Ok(self.merge_bindings(bindings)),
            Command::Unbind { client } => self.unbind(*client, by),
            other => stamped
                .check_texts()
                .and_then(|()| self.change_facts(other, by)),
        };
        debug_assert!(self.owner_is_known(), "the holder is a member");
        answer
    }

    /// Applies the command to a copy of the facts, and keeps the copy only on success.
    fn change_facts(&mut self, command: &Command, by: &str) -> CommandResult {
        let mut next = Facts::clone(&self.facts);
        let at = self.clock;
        let outcome = match command {
            Command::Found {
                cluster_id,
                timing,
                version,
            } => next.create(*cluster_id, *timing, *version),
            Command::Restore { facts, member } => next.restore(facts, member, at, by),
            Command::Recover { facts, was, member } => next.recover(facts, *was, member, at, by),
            Command::Configure {
                config,
                text,
                expect,
            } => next.configure(config, text, *expect, at, by),
            Command::Retime {
                config,
                text,
                expect,
                change,
            } => next.retime((config, text), *expect, **change, at, by),
            Command::Edit {
                config,
                text,
                expect,
                change,
            } => next.edit((config, text), *expect, change.as_deref(), at, by),
            Command::EndTimingPhase { step, done } => Ok(next.end_timing_phase(*step, done)),
            Command::Rollback { version, expect } => next.rollback(*version, *expect, at, by),
            Command::SetAdmin {
                target,
                order,
                force,
                expect,
            } => {
                let done = next.order(target, order, *force, *expect, at, by);
                if done.is_ok() {
                    next.end_superseded_plans(target, at);
                }
                done
            }
            Command::Lock {
                owner,
                purpose,
                expires,
            } => next.lock(owner, purpose, *expires, at, by),
            Command::Unlock { owner } => Ok(next.unlock(owner, at, by)),
            Command::DrainEnded { target, began, end } => {
                next.drain_ended(target, *began, *end, at)
            }
            Command::Health(changes) => Ok(next.note_health(changes, at)),
            Command::Resolve(answers) => Ok(next.resolve(answers, at)),
            Command::AgentReported { server, says } => next.set_agent_state(*server, says, at),
            Command::Override {
                servers,
                order,
                force,
            } => next.override_health(servers, order.as_ref(), *force, at, by),
            Command::OverrideEnded { server, began } => next.override_ended(*server, *began, at),
            Command::SetWeight { servers, weight } => next.set_weight(servers, *weight, at, by),
            Command::Pin { clients, server } => next.pin(*clients, *server, at, by),
            Command::Unpin { clients, backend } => next.unpin(*clients, backend, at, by),
            Command::Bind(_) | Command::MergeBindings(_) | Command::Unbind { .. } => {
                Ok(Outcome::Done)
            }
            Command::AddMember(member) => next.add_member(member, at, by),
            Command::Admit {
                member,
                ticket,
                replaces,
            } => next.admit(member, ticket, *replaces, at),
            Command::Relocate {
                node,
                listen,
                address,
            } => next.relocate(*node, *listen, *address, at),
            Command::Trust(order) => next.change_trust(order, at, by),
            Command::RemoveMember(node) => next.remove_member(*node, at, by),
            Command::ForgetMember(node) => next.forget_member(*node, at, by),
            Command::Direct(table) => Ok(next.set_direct_table(table)),
            Command::Describe {
                node,
                agent_version,
                record_versions,
                checks,
            } => next.describe_member(*node, agent_version, *record_versions, checks, at),
            Command::SetLabels { node, node_labels } => next.update_labels(*node, node_labels, at),
            Command::Hook { hook, order } => next.hook(hook, order, at, by),
            Command::Incident(order) => next.incident(order, at, by),
            Command::Activate(version) => next.activate(*version, at, by),
            Command::Rebase(version) => next.raise_version(*version, at, by),
            Command::Owner {
                node,
                epoch,
                reason,
            } => next.note_owner(*node, *epoch, reason, at),
            Command::Notify(step) => next.advance_cursor(step),
            Command::Erase { clients } => next.erase(*clients, at, by),
            Command::Erased { up_to } => Ok(next.erased(*up_to)),
            Command::Note { kind, text } => {
                let (kind, text) = (plain(kind), plain(text));
                next.event(at, EventKind::Note { kind, text }, by);
                Ok(Outcome::Done)
            }
            Command::Record(event) => {
                next.event(at, EventKind::Typed(event.map(|text| plain(text))), by);
                Ok(Outcome::Done)
            }
            Command::EndSurvivorPhase {
                config_version,
                from,
            } => Ok(next.end_survivor_phase(*config_version, *from)),
            Command::Rebalance(orders) => Ok(next.start_rebalancing(orders, at, by)),
            Command::EndRebalance { table, began, end } => {
                Ok(next.end_rebalancing((table, *began), *end, at, by))
            }
            Command::Restart { node, step } => Ok(next.note_restart(*node, *step, at)),
            Command::CloseDrain { target, began } => Ok(next.close_drain(target, *began)),
            Command::Plan(order) => next.plan(order, at, by),
            Command::Unplan(target) => next.unplan(target, at, by),
            Command::PlanDue { number } => next.advance_plan(*number, at),
            Command::StoreDrillReport { drill, json } => {
                Ok(next.store_drill_report(drill, json, at, by))
            }
            Command::RecordAvailability(report) => {
                next.record_availability(report, at);
                Ok(Outcome::Done)
            }
            Command::RecordWorkingPorts(ports) => {
                next.record_working_ports(ports);
                Ok(Outcome::Done)
            }
            Command::RecordCutJobs(jobs) => {
                next.record_cut_jobs(jobs, at);
                Ok(Outcome::Done)
            }
            Command::RecordFaults(reports) => {
                next.record_faults(reports, at);
                Ok(Outcome::Done)
            }
            Command::ReportTakeover(takeover) => {
                Arc::make_mut(&mut next.failovers).add_takeover(takeover);
                Ok(Outcome::Done)
            }
            Command::SetTimeline { number, .. } if next.is_report_final(*number) => {
                Ok(Outcome::Done)
            }
            Command::SetTimeline { number, course } => {
                Arc::make_mut(&mut next.failovers).set_timeline(*number, course);
                Ok(Outcome::Done)
            }
        }?;
        next.choose_active_servers(&self.facts.config, at);
        if next.config_version != self.facts.config_version {
            next.record_working_ports(&BackendPorts::new());
        }
        let servers_changed = !Arc::ptr_eq(&next.server_ids, &self.facts.server_ids);
        self.facts = Arc::new(next);
        if let Command::Relocate { node, address, .. } = command {
            let moved = self.facts.servers_on(*node);
            self.stick
                .move_hosts(|server| moved.contains(&server), *address);
        }
        if let Command::Resolve(answers) = command {
            for (moved, address) in self.facts.servers_moved(answers) {
                self.stick
                    .move_hosts(|server| moved.contains(&server), address);
            }
        }
        if servers_changed {
            let known: BTreeSet<ServerId> = self.facts.server_ids.values().copied().collect();
            self.stick.remove_where(|_, e| !known.contains(&e.server));
        }
        Ok(outcome)
    }

    fn owner_is_known(&self) -> bool {
        self.facts
            .owner
            .as_ref()
            .is_none_or(|h| self.facts.members.contains_key(&h.node))
    }
}

impl Facts {
    fn create(
        &mut self,
        cluster_id: NodeId,
        timing: Timing,
        version: RecordVersion,
    ) -> CommandResult {
        if self.cluster_id != NodeId::default() {
            return Err(Rejection::AlreadyFounded);
        }
        (self.cluster_id, self.timing, self.active_version) = (cluster_id, timing, version);
        Ok(Outcome::Done)
    }

    fn note_owner(
        &mut self,
        node: NodeId,
        epoch: Epoch,
        reason: &str,
        at: Timestamp,
    ) -> CommandResult {
        if let Some(now) = &self.owner
            && now.epoch > epoch
        {
            return Err(Rejection::EpochOver(epoch, now.epoch));
        }
        if !self.members.contains_key(&node) {
            return Err(Rejection::NodeUnknown(node.to_string()));
        }
        let reason = plain(reason);
        let what = EventKind::OwnerChanged {
            node: self.node_name(node),
            epoch,
            reason: reason.clone(),
        };
        self.event(at, what, "");
        self.owner_lost(node, epoch, &reason, at);
        self.owner = Some(OwnerRecord {
            node,
            epoch,
            since: at,
            reason,
        });
        Ok(Outcome::Done)
    }

    fn event(&mut self, at: Timestamp, what: EventKind, by: &str) {
        self.keep_expiring_change();
        self.remember_backup(&what);
        let seen = (!self.config.triggers.is_empty()).then(|| what.clone());
        Arc::make_mut(&mut self.events).add(at, what, by);
        if let Some(what) = seen {
            self.fire_triggers(&what, at);
        }
    }
}

/// Escapes control characters.
fn plain(text: &str) -> String {
    printable(text).into_owned()
}

#[cfg(test)]
pub(crate) mod tests;
