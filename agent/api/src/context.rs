//! The context that all handlers share, and the way in which they propose commands.

pub(crate) mod direct;
pub mod peers;
pub mod quorum;

use crate::Consensus;
use crate::context::peers::PeerKnowledge;
use crate::context::quorum::SnapshotLimit;
use crate::data_plane::DataPlane;
use crate::error::{RequestError, propose_error, rejection_error};
use crate::permissions::{Caller, GuardContext, authenticate};
use crate::validate::fits;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::controller::RaftRole;
use ha_core::control::local_changes::LocalRefusal;
use ha_core::model::Member;
use ha_core::state::Facts;
use ha_core::state::command::{Command, Outcome, StampedCommand};
use ha_core::state::events::typed::TypedEvent;
use ha_core::state::request::Request;
use ha_health_check::CheckContext;
use ha_node::consensus::ProposeError;
use ha_node::driver::DriverHandle;
use ha_node::environment::Environment;
use ha_node::rebalancer::Rebalancer;
use ha_node_transport::listener::ClientCredential;
use ha_proto::control as pb;
use ha_trust::store::{TrustSnapshot, TrustStore};
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for its change to be committed.
const COMMIT_WITHIN: Duration = Duration::from_secs(10);
/// Longest `by` value in the Raft log, in bytes.
pub(crate) const BY_MAX: usize = 512;

/// Where the change or the audit event of a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Destination {
    RaftLog,
    /// This node is a survivor, and the caller is its local administrator.
    Survivor,
}

/// What every handler and background task needs: this node, and its access to the cluster.
pub struct Context {
    /// This node.
    pub member: Member,
    pub consensus: Consensus,
    pub driver: DriverHandle,
    pub rebalancer: Arc<Rebalancer>,
    pub data_plane: Arc<dyn DataPlane>,
    /// The clock, the task spawner, probes and addresses.
    pub env: Environment,
    pub trust: Arc<TrustStore>,
    /// Runs the actions that `agent.toml` defines.
    pub actions: Arc<CheckContext>,
    /// The cluster's generation when this node joined.
    pub generation: u64,
    pub snapshots: SnapshotLimit,
    pub peers: PeerKnowledge,
}

impl Context {
    /// Proposes a command and waits for its result.
    pub(crate) async fn propose(
        &self,
        by: &str,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        self.propose_once(by, None, command).await
    }

    /// Like `propose`, but a retry of the same request is applied only once.
    pub(crate) async fn propose_once(
        &self,
        by: &str,
        asked: Option<&pb::Asked>,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        self.propose_at(self.env.clock.wall(), by, asked, command)
            .await
    }

    /// Like `propose_at`, but a retry whose result is known needs neither quorum nor a log entry.
    pub(crate) async fn recall_or_propose(
        &self,
        at: Timestamp,
        by: &str,
        asked: Option<&pb::Asked>,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        match self.earlier_result(at, asked) {
            Some(result) => result,
            None => self.propose_at(at, by, asked, command).await,
        }
    }

    /// Like `propose_once`, with an explicit timestamp.
    pub(crate) async fn propose_at(
        &self,
        at: Timestamp,
        by: &str,
        asked: Option<&pb::Asked>,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        let request = self.idempotency_key(at, asked)?;
        fits("`by`", by, BY_MAX)?;
        // Do not append without quorum: the entry could be committed unexpectedly much later.
        if let Some(loss) = self.quorum_loss().await {
            return Err(loss.into());
        }
        let stamped = StampedCommand {
            at,
            by: by.to_owned(),
            command,
            request,
        };
        match tokio::time::timeout(COMMIT_WITHIN, self.consensus.propose(stamped)).await {
            Err(_) => Err(RequestError::deadline_exceeded(format!(
                "the change was not committed within {COMMIT_WITHIN:?} and may still take effect: check `ha-cli events`"
            ))),
            Ok(Err(ProposeError::NotLeader(_))) => Err(self.no_leader().await),
            Ok(Err(e)) => Err(propose_error(&e)),
            Ok(Ok(answer)) => answer.map_err(|r| rejection_error(&r)),
        }
    }

    /// Like `propose_at`, for a command that a survivor may accept too.
    pub(crate) async fn submit(
        &self,
        to: Destination,
        at: Timestamp,
        by: &str,
        asked: Option<&pb::Asked>,
        command: Command,
    ) -> Result<Outcome, RequestError> {
        if to == Destination::RaftLog {
            return self.propose_at(at, by, asked, command).await;
        }
        fits("`by`", by, BY_MAX)?;
        let is_note = matches!(command, Command::Note { .. });
        match self.consensus.change_locally(&command.stamp(at, by)).await {
            // A failed disk must not prevent a backup, whose audit event is such a note.
            Ok(Err(error)) if !is_note => Err(RequestError::internal(format!(
                "cannot store the change, so it may be incomplete, and a restart of the agent would undo it: {error}"
            ))),
            Ok(_) => Ok(Outcome::Done),
            Err(LocalRefusal::Rejected(why)) => Err(rejection_error(&why)),
            Err(LocalRefusal::NeedsQuorum) => Err(self.no_leader().await),
        }
    }

    /// Finds a member by name or ID.
    pub(crate) fn find_member(&self, name: &str) -> Result<Member, RequestError> {
        let facts = self.consensus.facts();
        let id = name.parse::<NodeId>().ok();
        let by_id = id.and_then(|id| facts.members.get(&id));
        let found = by_id.or_else(|| facts.member_named(name));
        found.cloned().ok_or_else(|| {
            let mut known: Vec<&str> = facts.members.values().map(|m| m.name.as_str()).collect();
            known.sort_unstable();
            let known = known.join(", ");
            RequestError::not_found(format!("unknown node {name}: use one of {known}"))
        })
    }

    /// Checks a connection's credential against the current state.
    pub(crate) fn authenticate(
        &self,
        credential: &ClientCredential,
    ) -> Result<Caller, RequestError> {
        authenticate(credential, &self.live(), &self.facts(), self.wall())
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.consensus.raft_status().role == RaftRole::Leader
    }

    /// Returns the idempotency key of an attempt made at `at`. Fails if its ID is malformed.
    pub(crate) fn idempotency_key(
        &self,
        at: Timestamp,
        asked: Option<&pb::Asked>,
    ) -> Result<Option<Request>, RequestError> {
        let attempt = asked.map(|asked| {
            let id = asked.id.parse();
            let id = id.map_err(|e| RequestError::invalid_argument(format!("asked.id: {e}")))?;
            let age = Duration::from_millis(asked.age_ms);
            Ok(self.consensus.facts().answers.request(id, at, age))
        });
        attempt.transpose()
    }

    /// Returns the result of an earlier attempt at the same request. Call this before any check
    /// that depends on the current state. The state machine also detects duplicates.
    pub(crate) fn earlier_result(
        &self,
        at: Timestamp,
        asked: Option<&pb::Asked>,
    ) -> Option<Result<Outcome, RequestError>> {
        let request = match self.idempotency_key(at, asked) {
            Ok(request) => request?,
            Err(refused) => return Some(Err(refused)),
        };
        let answer = self.consensus.facts().answers.lookup(request, at)?;
        Some(answer.map_err(|r| rejection_error(&r)))
    }

    /// Records an event. A failure is only logged: callers find the problem again later.
    pub async fn record_event(&self, kind: &str, text: String) {
        let kind = kind.to_owned();
        self.try_to_record(Command::Note { kind, text }).await;
    }

    /// Like [`Context::record_event`], for a typed event.
    pub(crate) async fn record(&self, event: TypedEvent) {
        self.try_to_record(Command::Record(event)).await;
    }

    async fn try_to_record(&self, command: Command) {
        if let Err(error) = self.propose("", command).await {
            tracing::debug!(?error, "event not recorded");
        }
    }
}

/// Stamps a command that the agent issues by itself, without a user or a request.
pub(crate) fn internal_command(at: Timestamp, command: Command) -> StampedCommand {
    StampedCommand {
        at,
        by: String::new(),
        command,
        request: None,
    }
}

impl GuardContext for Context {
    fn facts(&self) -> Arc<Facts> {
        self.consensus.facts()
    }
    fn live(&self) -> Arc<TrustSnapshot> {
        self.trust.live()
    }
    fn wall(&self) -> Timestamp {
        self.env.clock.wall()
    }
}
