//! Whether this node has quorum and current data, and what requests report when it does not.

use crate::context::Context;
use crate::context::direct::ReportedCounts;
use crate::error::RequestError;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::units::millis;
use ha_core::control::availability::Serving;
use ha_core::control::conditions::serving_without_quorum;
use ha_core::control::controller::{
    CheckReport, Controller, FaultTolerance, NodeReport, RaftRole, RaftStatus, Standing, Urgency,
};
use ha_core::control::failover_report::ClockReading;
use ha_core::control::lease::VoterSets;
use ha_core::control::quorum_advice::{Survey, advise, nodes_to_start};
use ha_core::control::survivor::SegmentFault;
use ha_core::routing::usability::Usability;
use ha_core::routing::view::Routes;
use ha_core::state::overlay::Overlay;
use ha_node::consensus::ProposeError;
use ha_proto::control as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;
use std::time::Duration;
use tokio::sync::Semaphore;

/// After this many failover timeouts, an election no longer explains the loss of quorum.
const LASTING: u32 = 10;
const SURVIVOR_COMMANDS: &str = "a local administrator can still run `ha-cli return`, `ready`, `override up`, `backup`, `history` and `recover`";
const CHECKS_PER_QUERY: usize = 256;
/// Time for a quorum to confirm the leadership. A forwarding follower waits for one second.
const CONFIRMED_WITHIN: Duration = Duration::from_millis(500);

/// This node has lost contact with a majority of the voters.
pub struct QuorumLoss {
    /// The time of the last contact.
    pub since: Timestamp,
    /// The message for the user: the cause and the remedy.
    pub message: String,
    /// Whether it has lasted longer than an election takes.
    pub is_lasting: bool,
    /// The node that serves without quorum, if it is this one or answers this one.
    pub reachable_survivor: Option<NodeId>,
}

/// What this node knows about its contact with the voters.
pub(crate) struct VoterContact {
    /// When this node last had quorum, or heard a leader.
    last: Instant,
    voters: VoterSets,
    /// The members that answer this node. Empty while it has quorum.
    pub(crate) survey: Survey,
    /// The node that serves without quorum, which may be this one.
    pub(crate) survivor: Option<NodeId>,
    /// Since when this node is the survivor.
    pub(crate) serves_since: Option<Instant>,
    segment_fault: Option<SegmentFault>,
    /// The survivor, if it has reported to this leader that it cannot write.
    failed_survivor: Option<NodeId>,
}

impl VoterContact {
    pub(crate) fn is_within(&self, now: Instant, period: Duration) -> bool {
        now.saturating_since(self.last) < period
    }

    fn of(now: Instant, c: &Controller) -> VoterContact {
        let serves_since = c.serving_without_quorum();
        let heard = || c.heard_survivor(now).filter(|_| c.holding().is_none());
        let cannot_write = |node: &NodeId| c.report_of(*node).is_some_and(|r| r.cannot_write);
        VoterContact {
            serves_since,
            failed_survivor: heard().filter(cannot_write),
            survivor: serves_since.map(|_| c.me()).or_else(heard),
            segment_fault: c.segment_fault(now),
            last: c.last_quorum_contact(),
            voters: c.raft().voters.clone(),
            survey: Survey::default(),
        }
    }
}

/// The nodes that report a slow disk.
pub(crate) fn slow_disks(c: &Controller) -> BTreeSet<NodeId> {
    let slow = c.reachable_reports().filter(|(_, r)| r.has_slow_disk);
    slow.map(|(node, _)| node).collect()
}

/// Says what an election needs.
pub(crate) fn majority_needed(voters: usize) -> String {
    match voters {
        0 | 1 => "the only voter must be running".to_owned(),
        n => format!(
            "{} of the {n} voters must be running and connected",
            n / 2 + 1
        ),
    }
}

/// Limits concurrent controller snapshots, because each briefly occupies the lease thread.
pub struct SnapshotLimit(pub(crate) Semaphore);

impl Default for SnapshotLimit {
    fn default() -> Self {
        SnapshotLimit(Semaphore::new(4))
    }
}

impl Context {
    /// Returns `None` while this node is a leader with quorum, or hears one.
    pub async fn quorum_loss(&self) -> Option<QuorumLoss> {
        let now = self.env.clock.now();
        let lost = move |c: &Controller| c.has_lost_quorum(now).then(|| VoterContact::of(now, c));
        let mut contact = self.driver.ask(lost).await.flatten()?;
        contact.survey = self.survey().await;
        Some(self.describe_quorum_loss(now, &contact))
    }

    pub(crate) fn describe_quorum_loss(&self, now: Instant, contact: &VoterContact) -> QuorumLoss {
        let lasts = now.saturating_since(contact.last);
        let facts = self.consensus.facts();
        let name = |node| match node == self.member.id {
            true => self.member.name.clone(),
            false => facts.node_name(node),
        };
        let survey = Survey {
            failed_log: contact.survey.failed_log.or(contact.failed_survivor),
            ..contact.survey.clone()
        };
        let advice = advise(self.member.id, &contact.voters, &survey, name);
        let wall = self.env.clock.wall();
        let advice = self.after_lost_address(advice);
        let loss = format!("no quorum for {} s: {advice}", lasts.as_secs().max(1));
        QuorumLoss {
            since: Timestamp(wall.0.saturating_sub(millis(lasts))),
            message: match (contact.survivor, contact.segment_fault) {
                (Some(node), _) => {
                    format!(
                        "{}; {loss}. On {}, {SURVIVOR_COMMANDS}",
                        serving_without_quorum(&facts, node, wall),
                        name(node)
                    )
                }
                (None, Some(fault)) => format!(
                    "{loss}. {} cannot serve without quorum: {fault}",
                    self.member.name
                ),
                (None, None) => loss,
            },
            reachable_survivor: contact
                .survivor
                .filter(|node| contact.survey.running.contains_key(node)),
            is_lasting: contact.survivor.is_some()
                || lasts > self.consensus.grant_length() * LASTING,
        }
    }

    /// The voters whose start restores quorum. Empty if this node has a fault of its own.
    pub(crate) fn voters_to_start(&self, snapshot: &ControllerStatus) -> BTreeSet<NodeId> {
        let contact = &snapshot.contact;
        match snapshot.quorum_lost
            && contact.segment_fault.is_none()
            && self.lost_address().is_none()
        {
            true => nodes_to_start(self.member.id, &contact.voters, &contact.survey),
            false => BTreeSet::new(),
        }
    }

    /// Only this node can name the loss of its address, because the others no longer reach it.
    pub(crate) fn lost_address(&self) -> Option<String> {
        let fault = self.env.prober.lost_address(self.member.listen)?;
        Some(format!(
            "{} is unreachable, because {fault}",
            self.member.name
        ))
    }

    /// Puts a lost address before the `symptom` that it causes.
    pub(crate) fn after_lost_address(&self, symptom: String) -> String {
        match self.lost_address() {
            Some(cause) => format!("{cause}; {symptom}"),
            None => symptom,
        }
    }

    /// Whether this node is serving without quorum.
    pub fn is_survivor(&self) -> bool {
        *self.driver.survivor().borrow()
    }

    /// What this node knows of the servers beyond the replicated state.
    pub(crate) async fn overlay(&self) -> Overlay {
        let overlay = self.driver.ask(Controller::overlay).await;
        overlay.unwrap_or_default()
    }

    /// When a survivor's checks last changed each server's health. Empty on any other node.
    pub(crate) async fn survivor_changes(&self) -> BTreeMap<ServerId, Timestamp> {
        if !self.is_survivor() {
            return BTreeMap::new();
        }
        let changes = self
            .ask_per_server(|c, id| c.check_report(id)?.changed_at)
            .await;
        let (boot, wall) = (self.env.clock.now(), self.env.clock.wall());
        let dated = |(id, at)| (id, ClockReading { boot, wall }.wall_at(at));
        changes.into_iter().map(dated).collect()
    }

    /// The error for a request that found no leader. Nothing was changed.
    pub(crate) async fn no_leader(&self) -> RequestError {
        match self.quorum_loss().await {
            Some(loss) => loss.into(),
            None => RequestError::unavailable(format!(
                "no leader at the moment: {}; try again",
                majority_needed(self.voter_count())
            )),
        }
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        let voters = self.consensus.raft_status().voters;
        voters.into_iter().flatten().collect()
    }

    pub(crate) fn voter_count(&self) -> usize {
        self.voters().len()
    }

    /// Returns `None` if the applied state includes every change acknowledged before this call: the
    /// lease is valid, or a quorum confirms the leadership. Otherwise says why it may be stale.
    ///
    /// # Errors
    /// Another node is the leader.
    pub(crate) async fn staleness(&self) -> Result<Option<pb::MayBeOld>, RequestError> {
        let clock = self.env.clock.clone();
        let is_current = self.driver.ask(move |c| c.is_current(clock.now())).await;
        if is_current == Some(true) {
            return Ok(None);
        }
        if self.is_survivor() {
            return Ok(Some(self.stale_since().await));
        }
        match self.consensus.confirm(CONFIRMED_WITHIN).await {
            Ok(()) => Ok(None),
            Err(ProposeError::NotLeader(_)) => Err(self.no_leader().await),
            Err(_) => Ok(Some(self.stale_since().await)),
        }
    }

    async fn stale_since(&self) -> pb::MayBeOld {
        let now = self.env.clock.now();
        let Some(mut contact) = self.driver.ask(move |c| VoterContact::of(now, c)).await else {
            return pb::MayBeOld {
                why: "the agent is stopping".to_owned(),
                since_ms: self.env.clock.wall().0,
            };
        };
        contact.survey = self.survey().await;
        self.describe_quorum_loss(now, &contact).into()
    }

    /// Returns the controller's status and its staleness, for RPCs that any node answers. A
    /// follower's reply is marked as stale by its handler.
    pub(crate) async fn status_and_staleness(
        &self,
    ) -> Result<(Instant, ControllerStatus, Option<pb::MayBeOld>), RequestError> {
        let leads = self.consensus.raft_status().leader == Some(self.member.id);
        let asked = match leads {
            true => self.staleness().await.ok(),
            false => None,
        };
        let now = self.env.clock.now();
        let snapshot = self.controller_status(now).await?;
        let old = match asked {
            Some(old) => old,
            // Elected in the meantime: earlier commits may not have been applied yet.
            None if snapshot.raft.role == RaftRole::Leader => Some(self.stale_since().await),
            None => None,
        };
        Ok((now, snapshot, old))
    }

    /// Queries the controller for each server. The lease thread handles only a few in one iteration.
    pub(crate) async fn ask_per_server<T: Send + 'static>(
        &self,
        query: fn(&Controller, ServerId) -> Option<T>,
    ) -> BTreeMap<ServerId, T> {
        let ids: Vec<ServerId> = self
            .consensus
            .facts()
            .server_ids
            .values()
            .copied()
            .collect();
        let mut all = BTreeMap::new();
        for some in ids.chunks(CHECKS_PER_QUERY).map(<[ServerId]>::to_vec) {
            let read = move |c: &Controller| {
                Vec::from_iter(some.into_iter().filter_map(|id| Some((id, query(c, id)?))))
            };
            all.extend(self.driver.ask(read).await.unwrap_or_default());
        }
        all
    }

    /// Takes a snapshot of the controller. Fails if the driver has stopped.
    pub(crate) async fn controller_status(
        &self,
        now: Instant,
    ) -> Result<ControllerStatus, RequestError> {
        let members = self.consensus.facts().members.clone();
        let mut reverted = self.consensus.peers_with_lost_log();
        reverted.retain(|node| members.contains_key(node));
        let take = move |c: &Controller| ControllerStatus {
            fault_tolerance: c.fault_tolerance_without(now, &reverted),
            has_lost_its_log: reverted,
            ..ControllerStatus::of(now, c)
        };
        let turn = self.snapshots.0.acquire().await;
        let snapshot = self.driver.ask(take).await;
        drop(turn);
        let mut snapshot =
            snapshot.ok_or_else(|| RequestError::unavailable("the agent is stopping"))?;
        if snapshot.quorum_lost {
            snapshot.contact.survey = self.survey().await;
            let running = &snapshot.contact.survey.running;
            let unreachable = members.keys().filter(|node| !running.contains_key(node));
            snapshot.unreachable = unreachable.copied().collect();
        }
        // A fenced copy of a machine has the ID of its original, which may be healthy.
        snapshot.fenced = &self.fenced_members() & &snapshot.unreachable;
        Ok(snapshot)
    }
}

impl From<QuorumLoss> for RequestError {
    fn from(loss: QuorumLoss) -> Self {
        if loss.is_lasting {
            RequestError::no_quorum(loss.message)
        } else {
            RequestError::unavailable(loss.message)
        }
    }
}

impl From<QuorumLoss> for pb::MayBeOld {
    fn from(loss: QuorumLoss) -> Self {
        pb::MayBeOld {
            why: loss.message,
            since_ms: loss.since.0,
        }
    }
}

/// A snapshot of the state that only the controller has.
pub(crate) struct ControllerStatus {
    pub(crate) taken_at: Instant,
    pub(crate) raft: RaftStatus,
    pub(crate) lease_until: Option<Instant>,
    pub(crate) unreachable: BTreeSet<NodeId>,
    pub(crate) handing_over_to: Option<NodeId>,
    pub(crate) reports: BTreeMap<NodeId, NodeReport>,
    /// These two are filled in only for the status.
    pub(crate) checks: BTreeMap<ServerId, CheckReport>,
    pub(crate) usabilities: BTreeMap<ServerId, Usability>,
    /// Filled in by [`Context::survivor_changes`] where it is needed.
    pub(crate) survivor_changes: BTreeMap<ServerId, Timestamp>,
    pub(crate) overlay: Overlay,
    pub(crate) serving: Serving,
    pub(crate) successor: Option<NodeId>,
    /// Built lazily and off the driver's thread, because it takes milliseconds with many servers.
    pub(crate) routes: LazyLock<Routes, Box<dyn FnOnce() -> Routes + Send>>,
    pub(crate) me: NodeId,
    pub(crate) fault_tolerance: Option<FaultTolerance>,
    pub(crate) standings: BTreeMap<NodeId, Standing>,
    /// Filled in from consensus.
    pub(crate) has_lost_its_log: BTreeSet<NodeId>,
    /// Unreachable nodes whose agents report that they are fenced.
    pub(crate) fenced: BTreeSet<NodeId>,
    pub(crate) contact: VoterContact,
    pub(crate) quorum_lost: bool,
    pub(crate) direct: ReportedCounts,
    pub(crate) drain_successor: Option<NodeId>,
    pub(crate) starved_server: Option<ServerId>,
    pub(crate) local_connections: Option<u32>,
}

impl ControllerStatus {
    /// A member's last report, unless the member is unreachable.
    pub(crate) fn reachable_report(&self, node: NodeId) -> Option<&NodeReport> {
        let report = self.reports.get(&node);
        report.filter(|_| !self.unreachable.contains(&node))
    }
    pub(crate) fn of(now: Instant, c: &Controller) -> ControllerStatus {
        let (facts, overlay) = (c.facts(), c.overlay());
        let (of, with) = (facts.clone(), overlay.clone());
        ControllerStatus {
            routes: LazyLock::new(Box::new(move || Routes::from_facts(&of, &with))),
            overlay,
            taken_at: now,
            serving: c.serving(now),
            me: c.me(),
            fault_tolerance: c.fault_tolerance(now),
            standings: c.standings(now),
            has_lost_its_log: BTreeSet::new(),
            fenced: BTreeSet::new(),
            contact: VoterContact::of(now, c),
            quorum_lost: c.has_lost_quorum(now),
            raft: c.raft().clone(),
            lease_until: c.holding().map(|h| h.until),
            unreachable: c.unreachable(),
            handing_over_to: c.handing_over_to(),
            reports: facts
                .members
                .keys()
                .filter_map(|id| Some((*id, c.report_of(*id)?.clone())))
                .collect(),
            checks: BTreeMap::new(),
            survivor_changes: BTreeMap::new(),
            usabilities: BTreeMap::new(),
            successor: c.successor(Urgency::Advisable),
            starved_server: c.starved_server(),
            drain_successor: c.successor(Urgency::Planned),
            local_connections: c.local_connections(),
            direct: ReportedCounts::of(c),
        }
    }
}
