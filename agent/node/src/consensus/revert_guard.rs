//! Keeps diverged logs apart: compares histories with peers, blocks Raft traffic until they
//! agree, and records when this node must fence itself. [`ha_core::control::revert_guard`] has the
//! rules.

use super::machine::StateMachine;
use super::peer_addresses::PeerAddresses;
use super::types::{Runtime, Types, Vote};
use crate::environment::{Boxed, CallError, CallTarget, Environment};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::VersionRange;
use ha_core::control::lineage::StaleReason;
use ha_core::control::revert_guard::{
    Beacon, Confirmation, Fingerprint, History, HistoryReply, HistoryRequest, SegmentProbe,
    is_sole_voter,
};
use ha_core::control::survivor::{BeaconKind, SegmentRole, VipBeacon};
use ha_core::state::placement;
use ha_format::entry::{Entry, Payload};
use ha_format::vote::LogId;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ServerState};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a node's previous address may take to respond before the node counts as moved.
const ORIGINAL_TIMEOUT: Duration = Duration::from_millis(500);
/// Leaves the peer time to look for this node's original.
pub(crate) const COMPARE_TIMEOUT: Duration = Duration::from_millis(700);
/// Hosts that a survey probes for signs of life.
const NEIGHBOURS_MAX: usize = 32;
/// Minimum time between two beacons, however many claims and beacons arrive.
const BEACON_GAP: Duration = Duration::from_millis(100);

/// A survivor sends at least two beacons in this time.
const SURVIVOR_HEARD_WITHIN: Duration = Duration::from_millis(1100);

type Metrics<R> = RaftMetrics<Types<R>>;
type MetricsReceiver<R> = WatchReceiverOf<Types<R>, Metrics<R>>;

/// One node's protection against being, or following, a reverted or cloned node.
pub struct HistoryGuard<R: Runtime> {
    me: NodeId,
    record_versions: VersionRange,
    env: Environment,
    machine: StateMachine<R>,
    peer_addresses: PeerAddresses,
    /// Set once Raft runs: Raft's network needs the guard before that.
    running: OnceLock<(MetricsReceiver<R>, SocketAddr)>,
    state: Mutex<GuardState>,
    on_fenced: Notify,
}

#[derive(Default)]
struct GuardState {
    confirmation: Confirmation,
    /// The local term in which each peer's log last agreed. A failed call removes the peer,
    /// because broken connections are the only sign that a memory snapshot was resumed.
    verified: BTreeMap<NodeId, u64>,
    fenced: Option<StaleReason>,
    next_beacon: Instant,
    /// The sender of the last beacon of a VIP owner, if that was a survivor.
    survivor: Option<NodeId>,
    /// The last applied entry that was read. An entry can have megabytes.
    cached: Option<(u64, Fingerprint)>,
}

impl<R: Runtime> HistoryGuard<R> {
    pub(super) fn new(
        me: NodeId,
        record_versions: VersionRange,
        env: Environment,
        machine: StateMachine<R>,
        peer_addresses: PeerAddresses,
    ) -> Self {
        HistoryGuard {
            me,
            record_versions,
            env,
            machine,
            peer_addresses,
            running: OnceLock::new(),
            state: Mutex::default(),
            on_fenced: Notify::new(),
        }
    }

    pub(super) fn attach(&self, metrics: MetricsReceiver<R>, listen: SocketAddr) {
        self.running.get_or_init(|| (metrics, listen));
    }

    /// Whether the node may own the virtual IP, given a lease.
    pub(crate) fn may_claim(&self) -> bool {
        self.confirmation().may_claim() && self.state().fenced.is_none()
    }

    pub fn confirmation(&self) -> Confirmation {
        let known = self.state().confirmation;
        let needs_none = |m: &Metrics<R>| {
            let members = m.membership_config.membership().nodes().count();
            members == 1 || (members > 1 && !votes_alone(m))
        };
        if known != Confirmation::Confirmed && self.metrics(needs_none) == Some(true) {
            self.confirm();
            return Confirmation::Confirmed;
        }
        known
    }

    pub(crate) fn confirm(&self) {
        self.state().confirmation = Confirmation::Confirmed;
    }

    /// Probes the segment. Members and servers are the hosts most likely to be on it.
    pub(crate) fn survey(&self) -> Boxed<SegmentProbe> {
        let facts = self.machine.facts();
        let members = facts.members.values().map(|member| member.address);
        let servers = placement::all(&facts).filter_map(|server| server.address());
        self.env
            .addresses
            .survey(members.chain(servers).take(NEIGHBOURS_MAX).collect())
    }

    pub(crate) fn observe(&self, survey: SegmentProbe) {
        let before = self.confirmation();
        self.state().confirmation.observe(survey);
        let after = self.confirmation();
        if let Some(text) = after.describe("This node").filter(|_| after != before) {
            tracing::warn!("{text}");
        }
    }

    /// Stops all Raft traffic and forbids the virtual IP. The first reason is kept.
    pub fn fence(&self, reason: StaleReason) {
        self.state().fenced.get_or_insert(reason);
        self.on_fenced.notify_one();
    }

    /// Waits until the node is fenced. Only one task may wait.
    pub async fn fenced(&self) -> StaleReason {
        loop {
            if let Some(reason) = self.state().fenced.clone() {
                return reason;
            }
            self.on_fenced.notified().await;
        }
    }

    pub(super) fn refuse_if_fenced(&self) -> io::Result<()> {
        match &self.state().fenced {
            Some(_) => Err(io::Error::other("the node is fenced")),
            None => Ok(()),
        }
    }

    pub(crate) fn has_sole_voter(&self) -> bool {
        self.metrics(|m| {
            m.membership_config
                .membership()
                .get_joint_config()
                .iter()
                .any(|set| set.len() == 1)
        }) == Some(true)
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        self.metrics(votes_alone) == Some(true)
    }

    /// The address that the log has for this node, if the node listens elsewhere.
    pub(crate) fn previous_address(&self) -> Option<SocketAddr> {
        let logged = self.machine.facts().members.get(&self.me)?.listen;
        (logged != self.running.get()?.1).then_some(logged)
    }

    /// A sole voter may be reverted, and a node at a new address may be a clone.
    pub(crate) fn must_compare(&self) -> bool {
        self.metrics(votes_alone) != Some(false) || self.previous_address().is_some()
    }

    pub(crate) fn members(&self) -> Vec<CallTarget> {
        let nodes = self.metrics(|m| m.membership_config.clone());
        let nodes = nodes.iter().flat_map(|m| m.membership().nodes());
        nodes
            .filter(|(id, _)| **id != self.me)
            .map(|(id, node)| CallTarget {
                node: *id,
                at: self.peer_addresses.of(*id, &node.addr),
            })
            .collect()
    }

    /// On a sole voter, the members whose logs are not known to agree. Empty on other nodes.
    pub fn unverified_members(&self) -> Vec<CallTarget> {
        if !self.is_sole_voter() {
            return Vec::new();
        }
        let mut members = self.members();
        members.retain(|member| !self.is_verified(member.node));
        members
    }

    pub(crate) fn is_verified(&self, peer: NodeId) -> bool {
        let term = self.metrics(|m| m.current_term);
        term.is_some() && self.state().verified.get(&peer).copied() == term
    }

    pub(crate) fn on_call_failed(&self, peer: NodeId) {
        self.state().verified.remove(&peer);
    }

    /// Succeeds if a Raft message may be sent to `peer`, comparing logs first where necessary.
    pub(super) async fn admit_outgoing(
        &self,
        peer: &CallTarget,
        timeout: Duration,
    ) -> Result<(), CallError> {
        self.refuse_if_fenced().map_err(unreachable)?;
        if !self.must_compare() {
            return Ok(());
        }
        // A member that lags must not get entries before the others had the chance to object.
        if self.confirmation() == Confirmation::Starting {
            return Err(unreachable(
                "the Raft log has not been compared with the other members yet",
            ));
        }
        if self.is_verified(peer.node) {
            return Ok(());
        }
        self.compare(peer, timeout).await
    }

    /// A sole voter refuses a leader that it did not elect: that leader has another history.
    pub(super) fn admit_leader(&self, vote: &Vote<R>) -> io::Result<()> {
        let foreign = |m: &Metrics<R>| votes_alone(m) && m.vote.leader_id != vote.leader_id;
        if self.metrics(foreign) == Some(true) {
            return Err(io::Error::other(
                "the node is the only voter and did not elect this leader",
            ));
        }
        Ok(())
    }

    /// Compares logs with `peer`, and succeeds if they agree. Either side may fence itself.
    pub(crate) async fn compare(
        &self,
        peer: &CallTarget,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let term = self.metrics(|m| m.current_term).unwrap_or_default();
        let result = self.exchange(peer, timeout).await;
        match result {
            Ok(()) => drop(self.state().verified.insert(peer.node, term)),
            Err(_) => self.on_call_failed(peer.node),
        }
        result
    }

    async fn exchange(&self, peer: &CallTarget, timeout: Duration) -> Result<(), CallError> {
        let reply = self.send_history(peer, false, timeout).await?;
        if let Some(original) = reply.original {
            self.fence(StaleReason::Cloned { original });
            return Err(unreachable("this node is a clone"));
        }
        if !self
            .judge(&reply.history, reply.diverged)
            .map_err(unreachable)?
        {
            return Ok(());
        }
        if !reply.diverged {
            // Only the longer log can show a differing entry, so the peer may not know yet.
            self.send_history(peer, true, timeout).await?;
        }
        Err(unreachable("the logs have diverged"))
    }

    pub(super) async fn send_history(
        &self,
        peer: &CallTarget,
        diverged: bool,
        timeout: Duration,
    ) -> Result<HistoryReply, CallError> {
        let history = self.summary().map_err(unreachable)?;
        let request = HistoryRequest::Compare { history, diverged };
        self.env.peers.history(peer.clone(), request, timeout).await
    }

    /// Returns whether the logs have diverged, and fences this node if it is the stale one.
    pub(super) fn judge(&self, peer: &History, reported: bool) -> io::Result<bool> {
        let own = self.summary()?;
        let diverged = reported || peer.contradicts(&self.machine.facts().events) || {
            let ahead = peer.applied > own.applied;
            let last = if ahead {
                self.last_entry()?.index
            } else {
                own.applied
            };
            own.diverges_from(peer, last, self.fingerprint(peer.applied)?)
        };
        if diverged && own.loses_to(peer) {
            self.fence_as_stale(peer.node, peer.listen.to_string());
        } else if diverged {
            let node = self.machine.facts().node_name(peer.node);
            tracing::warn!(
                node,
                "a member has a stale log, probably from a reverted snapshot; run `ha-agent rejoin` on it"
            );
        }
        Ok(diverged)
    }

    fn fence_as_stale(&self, current: NodeId, listen: String) {
        // The stale log may predate the member.
        let name = self
            .machine
            .facts()
            .members
            .get(&current)
            .map(|m| m.name.clone());
        let peer = name.unwrap_or_else(|| "another member".to_owned());
        self.fence(StaleReason::Diverged { peer, listen });
    }

    /// `node` claims to listen at `claimed`. Returns its known address if it still responds there,
    /// which makes the claimant a clone.
    pub async fn find_original(&self, node: NodeId, claimed: SocketAddr) -> Option<SocketAddr> {
        let known = if node == self.me {
            self.running.get()?.1
        } else {
            self.peer_addresses.of(node, "").parse().ok()?
        };
        let is_clone =
            known != claimed && (node == self.me || self.answers_at(node, known, claimed).await);
        if is_clone {
            let node = self.machine.facts().node_name(node);
            tracing::warn!(node, clone = %claimed, original = %known, "refused a clone of a running member");
        }
        is_clone.then_some(known)
    }

    /// Whether `node` answers at `at` and is not the process that listens at `claimed`.
    pub(crate) async fn answers_at(
        &self,
        node: NodeId,
        at: SocketAddr,
        claimed: SocketAddr,
    ) -> bool {
        let to = CallTarget {
            node,
            at: at.to_string(),
        };
        let reply = self
            .env
            .peers
            .history(to, HistoryRequest::Query, ORIGINAL_TIMEOUT);
        reply
            .await
            .is_ok_and(|reply| reply.history.listen != claimed)
    }

    /// Handles an IP address conflict on a virtual IP that this node owns.
    pub fn on_foreign_claim(&self) {
        self.observe(SegmentProbe::Claimed);
        self.send_beacon();
    }

    /// An authenticated beacon arrived on the segment.
    pub fn on_beacon(&self, beacon: Beacon) {
        let Some((own, alone)) = self.beacon() else {
            return;
        };
        if alone && beacon.supersedes(&own) {
            self.fence_as_stale(beacon.node, self.peer_addresses.of(beacon.node, "ADDRESS"));
        } else if own.supersedes(&beacon) {
            self.send_beacon();
        }
    }

    /// Notes who answers for the VIPs. A fenced node has no controller to do that.
    pub fn on_vip_beacon(&self, beacon: &VipBeacon) {
        if let BeaconKind::Role(role @ (SegmentRole::Survivor | SegmentRole::Owner)) = beacon.kind {
            self.state().survivor = (role == SegmentRole::Survivor).then_some(beacon.node);
        }
    }

    /// Listens for a node that answers for the VIPs without a quorum.
    pub(super) async fn find_survivor(&self) -> Option<NodeId> {
        self.state().survivor = None;
        self.env.clock.sleep(SURVIVOR_HEARD_WITHIN).await;
        self.state().survivor
    }

    pub(crate) fn send_beacon(&self) {
        let Some((beacon, _)) = self.beacon() else {
            return;
        };
        let (now, mut state) = (self.env.clock.now(), self.state());
        if state.fenced.is_none() && now >= state.next_beacon {
            state.next_beacon = now + BEACON_GAP;
            drop(state);
            self.env.addresses.broadcast(beacon);
        }
    }

    /// This leader's beacon, and whether it is the sole voter under that membership.
    fn beacon(&self) -> Option<(Beacon, bool)> {
        let (membership_index, alone) = self.metrics(|m| {
            let (membership, applied) = ((*m.membership_config.log_id())?, m.last_applied?);
            let settled = m.state == ServerState::Leader
                && applied.leader_id.term == m.current_term
                && applied.index >= membership.index;
            settled.then(|| (membership.index, votes_alone(m)))
        })??;
        let facts = self.machine.facts();
        let recovered_by = facts
            .recovery
            .as_ref()
            .map_or(0, |r| r.node.0.as_u64_pair().0);
        let lineage = facts.generation() ^ recovered_by;
        Some((
            Beacon {
                node: self.me,
                lineage,
                membership_index,
            },
            alone,
        ))
    }

    pub(super) fn summary(&self) -> io::Result<History> {
        let starting = || io::Error::other("the node is starting");
        let (metrics, listen) = self.running.get().ok_or_else(starting)?;
        let last_event = self
            .machine
            .facts()
            .events
            .kept()
            .last()
            .map(|e| (e.seq, e.at));
        let mut history = {
            let m = metrics.borrow_watched();
            let membership = *m.membership_config.log_id();
            History {
                node: self.me,
                listen: *listen,
                term: m.current_term,
                membership_term: membership.map_or(0, |id| id.leader_id.term),
                membership_index: membership.map_or(0, |id| id.index),
                voters: m.membership_config.membership().get_joint_config().clone(),
                applied: m.last_applied.map_or(0, |id| id.index),
                fingerprint: None,
                last_event: last_event.unwrap_or_default(),
            }
        };
        history.fingerprint = self.fingerprint(history.applied)?;
        self.state().cached = history.fingerprint.map(|found| (history.applied, found));
        Ok(history)
    }

    fn fingerprint(&self, index: u64) -> io::Result<Option<Fingerprint>> {
        if let Some((_, found)) = self.state().cached.filter(|(at, _)| *at == index) {
            return Ok(Some(found));
        }
        // Between installing a snapshot and purging the log, the store may hold obsolete entries.
        let in_snapshot = self
            .metrics(|m| m.snapshot)
            .flatten()
            .filter(|id| id.index == index);
        let Some(bytes) = self.env.store.read(index..index.saturating_add(1))?.pop() else {
            return Ok(None);
        };
        let entry: Entry = ha_format::decode(self.record_versions, &bytes)?;
        let (term, proposed_at) = match &entry.payload {
            Payload::Command(stamped) => (entry.id.term, stamped.at),
            Payload::Blank | Payload::Membership(_) => (entry.id.term, Timestamp::default()),
        };
        let obsolete = in_snapshot.is_some_and(|id| id.leader_id.term != term);
        Ok((!obsolete).then_some(Fingerprint { term, proposed_at }))
    }

    /// The end of the log, read from the store because metrics lag behind it.
    pub(super) fn last_entry(&self) -> io::Result<LogId> {
        let stored = match self.env.store.last()? {
            Some(bytes) => ha_format::decode::<Entry>(self.record_versions, &bytes)?.id,
            None => LogId::default(),
        };
        let applied = self.machine.read();
        Ok(stored.max(LogId {
            term: applied.applied_term,
            index: applied.applied_index,
        }))
    }

    fn metrics<T>(&self, read: impl FnOnce(&Metrics<R>) -> T) -> Option<T> {
        Some(read(&self.running.get()?.0.borrow_watched()))
    }

    fn state(&self) -> MutexGuard<'_, GuardState> {
        lock(&self.state)
    }
}

fn votes_alone<R: Runtime>(m: &Metrics<R>) -> bool {
    is_sole_voter(m.membership_config.membership().get_joint_config(), m.id)
}

fn unreachable(why: impl ToString) -> CallError {
    CallError::Unreachable(why.to_string())
}
