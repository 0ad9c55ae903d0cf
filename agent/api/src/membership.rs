//! Joining, rejoining, promoting and removing members, one change at a time.

pub mod meet;
mod preview;
mod recover;
mod serve_alone;
mod subnet;

use crate::admin::leadership::{LeavesCluster, hand_over};
use crate::context::Context;
use crate::error::{ErrorKind, RequestError, membership_error, propose_error, rejection_error};
use crate::status::warnings::two_node_warning;
use crate::trust::sign;
use crate::validate::role;
use ha_core::base::id::NodeId;
use ha_core::base::limiter::RateLimiter;
use ha_core::base::sync::lock;
use ha_core::base::units::millis;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::control::controller::LagPolicy;
use ha_core::model::check::Probe;
use ha_core::model::{Member, node_address};
use ha_core::state::command::Command;
use ha_core::state::trust::JoinTicket;
use ha_node::members::Members;
use ha_node_transport::lineage::{self, ContactResult, PeerAddress};
use ha_node_transport::segment_hosts::SegmentHosts;
use ha_proto::control as pb;
use ha_trust::authority::requested_key;
use ha_trust::identity::Subject;
use ha_trust::token::Token;
use openraft_rt_tokio::TokioRuntime;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Longest version string or check kind, in bytes.
const VERSION_MAX: usize = 64;
/// Check kinds that one agent may report.
const CHECKS_MAX: usize = 64;
/// How long a joining node may take to accept a connection.
const REACHED_WITHIN: Duration = Duration::from_secs(1);
/// How long the old member has to respond before it counts as gone.
const ANSWERS_WITHIN: Duration = Duration::from_secs(1);
/// Invalid join tokens allowed from one address within [`WRONG_TOKENS_WINDOW`].
const WRONG_TOKENS_MAX: u32 = 10;
const WRONG_TOKENS_WINDOW: Duration = Duration::from_secs(60);

/// The result of a removal request.
pub(crate) enum Removal {
    Done(pb::MemberReply),
    /// This node is the one to remove. It has handed over, and the new leader must remove it.
    HandedOver,
}

/// Adds, promotes and removes members.
pub(crate) struct Membership {
    cx: Arc<Context>,
    lock: MembershipLock,
    /// Invalid join tokens, by source address.
    wrong_tokens: Mutex<RateLimiter>,
}

impl Membership {
    pub(crate) fn new(cx: Arc<Context>) -> Self {
        Membership {
            wrong_tokens: Mutex::new(RateLimiter::new(WRONG_TOKENS_MAX, WRONG_TOKENS_WINDOW)),
            lock: MembershipLock::default(),
            cx,
        }
    }

    /// Tests whether this node can connect to the caller at `listen`. Only the caller's own address
    /// is tried, so that the RPC cannot be used for port scanning.
    pub(crate) async fn reach(
        &self,
        caller: Option<IpAddr>,
        listen: &str,
    ) -> Result<pb::ReachReply, RequestError> {
        let (prober, mut not_tried) = (&self.cx.env.prober, false);
        let why_not = match listen.parse::<SocketAddr>() {
            _ if listen.is_empty() => String::new(),
            Err(_) => {
                return Err(RequestError::invalid_argument(format!(
                    "invalid `listen` value {listen:?}: use ADDRESS:PORT"
                )));
            }
            Ok(at) if caller.is_none_or(|c| c.to_canonical() != at.ip().to_canonical()) => {
                not_tried = true;
                let from = caller.map(|c| c.to_canonical().to_string());
                let from = from.as_deref().unwrap_or("an unknown address");
                format!("the request came from {from}, and only that address is tested")
            }
            Ok(at) => match prober.probe(Probe::connect(at, REACHED_WITHIN)).await {
                result if result.passed() => String::new(),
                other => format!("cannot connect: {other}"),
            },
        };
        Ok(pb::ReachReply {
            why_not,
            not_tried,
            wall_ms: self.cx.env.clock.wall().0,
            version: self.cx.member.version.clone(),
        })
    }

    pub(crate) async fn join(&self, r: pb::JoinRequest) -> Result<pb::JoinReply, RequestError> {
        if r.preview {
            return Ok(pb::JoinReply {
                preview: Some(self.preview(&r.name, &r.token).await?),
                ..pb::JoinReply::default()
            });
        }
        let bad =
            |what: &str, e: String| RequestError::invalid_argument(format!("invalid {what}: {e}"));
        let id = r.id.parse::<NodeId>();
        let member = Member {
            id: id.map_err(|e| bad("node ID", e.to_string()))?,
            name: r.name,
            listen: r.listen.parse().map_err(|_| bad("listen", r.listen))?,
            address: r.address.parse().map_err(|_| bad("address", r.address))?,
            role: role(&r.role)?,
            version: r.version,
            record_versions: VersionRange {
                min: RecordVersion(r.speaks_min),
                max: RecordVersion(r.speaks_max),
            },
            checks: r.checks.into_iter().collect(),
        };
        if !ha_config::agent_file::is_name(&member.name) {
            return Err(bad(
                "name",
                format!(
                    "{:?}: use letters (A-Z, a-z), digits, `-`, `_` and `.`",
                    member.name
                ),
            ));
        }
        if member.version.len() > VERSION_MAX {
            return Err(bad("version", format!("longer than {VERSION_MAX} bytes")));
        }
        if member.checks.len() > CHECKS_MAX || member.checks.iter().any(|c| c.len() > VERSION_MAX) {
            return Err(bad(
                "checks",
                format!("more than {CHECKS_MAX} kinds, or one longer than {VERSION_MAX} bytes"),
            ));
        }
        let virtual_ips = &self.cx.consensus.facts().config.virtual_ips;
        if let Some(own) = node_address::clashes(virtual_ips, node_address::of(&member)).first() {
            return Err(RequestError::failed_precondition(format!(
                "{own}, and virtual_ip {} uses it: change `listen` or `address` in the agent.toml of {}, or {}",
                own.virtual_ip,
                member.name,
                node_address::REMEDY
            )));
        }
        let ticket = self.join_ticket(&member, &r.token, &r.request)?;
        let facts = self.cx.consensus.facts();
        let hosts = SegmentHosts::of(&facts.config, Some(&facts));
        if let Some(hosts) = hosts.filter(|_| r.probe_first) {
            return Ok(pb::JoinReply {
                segment: Some(hosts.encode()),
                ..pb::JoinReply::default()
            });
        }
        let _change = self.begin_change(format!("adding {}", member.name), None)?;
        // Sign first, so that a node is never admitted without getting a certificate.
        let certificate = sign(&self.cx, &r.request, &Subject::Node(member.id))?;
        let replaces = match r.rejoin {
            true => self.remove_predecessor(&member).await?,
            false => None,
        };
        // `join` asks for no preview, although it also takes the place of a former member.
        let former = facts.awaited_members().remove(member.name.as_str());
        let labels = former.map(|(_, former)| Vec::from_iter(&former.node_labels.labels));
        let labels = labels.filter(|labels| !r.rejoin && !labels.is_empty());
        let reminder = labels.map(|labels| {
            format!(
                "{} keeps its servers only if its agent.toml has `labels = {labels:?}`",
                member.name
            )
        });
        let other_subnet = subnet::warning(&self.cx, &member).await;
        let admit = Command::Admit {
            member: member.clone(),
            ticket,
            replaces,
        };
        self.cx.propose("", admit).await?;
        self.cx
            .consensus
            .add_learner(member.id, member.listen.to_string())
            .await
            .map_err(|e| propose_error(&e))?;
        let facts = self.cx.consensus.facts();
        let others = facts.members.values().filter(|m| m.id != member.id);
        let members = others.map(|m| m.listen.to_string()).collect();
        let grant = facts.timing_change.map(|change| change.timers.grant);
        Ok(pb::JoinReply {
            cluster: facts.config.name.clone(),
            cluster_id: facts.cluster_id.to_string(),
            timing: facts.timing.word().to_owned(),
            promise_ms: millis(grant.unwrap_or_else(|| self.cx.consensus.grant_length())),
            members,
            certificate,
            authorities: facts.trust.certificates(),
            generation: facts.trust.generation,
            seal: self.cx.trust.live().keyring.seal.0.to_vec(),
            cluster_generation: meet::cluster_lineage(&self.cx).generation,
            segment: None,
            preview: None,
            notes: two_node_warning(&facts, &self.cx.member.name)
                .into_iter()
                .chain(ha_config::NodeNames::of_cluster(&facts).case_warnings())
                .chain(reminder)
                .chain(other_subnet)
                .collect(),
        })
    }

    pub(crate) async fn remove_member(
        &self,
        r: pb::RemoveMemberRequest,
    ) -> Result<Removal, RequestError> {
        let began = self.cx.env.clock.wall();
        let has_left = |name: &str| {
            Removal::Done(pb::MemberReply {
                message: format!(
                    "{name} was removed from the cluster; stop its agent. To add a new or reinstalled machine, run the command that `ha-cli token create` prints. A machine that still has its agent.toml returns with `ha-agent rejoin`"
                ),
            })
        };
        // Another node may have taken the name since the first attempt.
        if let Some(before) = self.cx.earlier_result(began, r.asked.as_ref()) {
            return before.map(|_| has_left(&r.node));
        }
        let facts = self.cx.consensus.facts();
        if let Some((id, _)) = facts.awaited_members().get(r.node.as_str()) {
            let (forget, asked) = (Command::ForgetMember(*id), r.asked.as_ref());
            self.cx.propose_at(began, &r.by, asked, forget).await?;
            return Ok(has_left(&r.node));
        }
        let member = self.cx.find_member(&r.node)?;
        if facts.members.len() == 1 {
            return Err(RequestError::failed_precondition(format!(
                "cannot remove {}, the only node: stop its agent instead",
                member.name
            )));
        }
        if member.id == self.cx.member.id {
            hand_over(&self.cx, &r.by, LeavesCluster::Yes).await?;
            return Ok(Removal::HandedOver);
        }
        let _change = self.begin_change(format!("removing {}", member.name), r.asked.as_ref())?;
        let behind = if r.force {
            LagPolicy::IsForgiven
        } else {
            LagPolicy::IsMissing
        };
        self.members()
            .remove(member.id, behind)
            .await
            .map_err(|e| membership_error(&e))?;
        self.cx
            .propose_at(
                began,
                &r.by,
                r.asked.as_ref(),
                Command::RemoveMember(member.id),
            )
            .await?;
        Ok(has_left(&member.name))
    }

    pub(crate) async fn promote_member(
        &self,
        r: pb::PromoteMemberRequest,
    ) -> Result<pb::MemberReply, RequestError> {
        let began = self.cx.env.clock.wall();
        let votes = |name: &str| pb::MemberReply {
            message: format!("{name} is now a voter"),
        };
        if let Some(before) = self.cx.earlier_result(began, r.asked.as_ref()) {
            return before.map(|_| votes(&r.node));
        }
        let member = self.cx.find_member(&r.node)?;
        let _change = self.begin_change(format!("promoting {}", member.name), r.asked.as_ref())?;
        let news = self.cx.consensus.raft_status();
        if news.votes(member.id) {
            return Ok(pb::MemberReply {
                message: format!("{} is already a voter", member.name),
            });
        }
        if !news.learners.contains(&member.id) {
            // A previous leader failed in the middle of a removal.
            return Err(RequestError::failed_precondition(format!(
                "{0} is partly removed and does not receive the Raft log: finish with `ha-cli member remove {0}`, or run `ha-agent rejoin` on it",
                member.name
            )));
        }
        self.members()
            .promote(member.id)
            .await
            .map_err(|e| membership_error(&e))?;
        // The voter set is not part of the replicated state, so record the promotion as an event.
        let reply = votes(&member.name);
        let note = Command::Note {
            kind: "member".to_owned(),
            text: reply.message.clone(),
        };
        self.cx
            .propose_at(began, &r.by, r.asked.as_ref(), note)
            .await?;
        Ok(reply)
    }

    /// Membership operations that refuse a change which could not be completed.
    pub(crate) fn members(&self) -> Members<'_, TokioRuntime> {
        Members {
            consensus: &self.cx.consensus,
            driver: &self.cx.driver,
            clock: &*self.cx.env.clock,
        }
    }

    /// Starts a membership change. A retry may find its own first attempt still running, so it gets
    /// an error that allows another retry.
    pub(crate) fn begin_change(
        &self,
        what: String,
        asked: Option<&pb::Asked>,
    ) -> Result<MembershipGuard, RequestError> {
        let change = self.lock.take(what);
        let change = change.and_then(|change| self.check_not_joint().map(|()| change));
        change.map_err(|refused| match asked {
            Some(again) if again.age_ms > 0 => RequestError::unavailable(refused.text),
            _ => refused,
        })
    }

    /// Fails during joint consensus, which a previous leader may have left unfinished.
    pub(crate) fn check_not_joint(&self) -> Result<(), RequestError> {
        if self.cx.consensus.raft_status().voters.len() > 1 {
            return Err(RequestError::failed_precondition(
                "another membership change is still in progress: try again",
            ));
        }
        Ok(())
    }

    /// Removes the member that `new` replaces from the Raft membership, and returns its ID. Returns
    /// `None` if no other member has that name.
    ///
    /// # Errors
    /// The roles differ, the old member is still running, or the removal would lose quorum.
    pub(crate) async fn remove_predecessor(
        &self,
        new: &Member,
    ) -> Result<Option<NodeId>, RequestError> {
        let facts = self.cx.consensus.facts();
        let Some(old) = facts.member_named(&new.name).filter(|m| m.id != new.id) else {
            return Ok(None);
        };
        let name = &old.name;
        if old.role != new.role {
            return Err(RequestError::invalid_argument(format!(
                "{name} is a {}, but `role` in its agent.toml is {}, and a node cannot rejoin with another role: run `ha-cli member remove {name}`, then `ha-agent join` on it",
                old.role.word(),
                new.role.word()
            )));
        }
        if self.is_running(old).await {
            return Err(RequestError::failed_precondition(format!(
                "cannot replace {name}, which is still running: stop its agent first, or set another `name` in agent.toml if this is a different machine"
            )));
        }
        self.members()
            .remove(old.id, LagPolicy::IsMissing)
            .await
            .map_err(|e| membership_error(&e))?;
        Ok(Some(old.id))
    }

    async fn is_running(&self, member: &Member) -> bool {
        let id = member.id;
        if id == self.cx.member.id {
            return true;
        }
        let place = PeerAddress {
            name: member.name.clone(),
            listen: member.listen,
        };
        let cluster = self.cx.consensus.facts().cluster_id;
        let question = lineage::question(cluster, &meet::cluster_lineage(&self.cx));
        let heard = lineage::ask(&self.cx.trust, &[place], &question, ANSWERS_WITHIN).await;
        if matches!(heard.first(), Some((_, ContactResult::Agent(there, _))) if *there == id) {
            return true;
        }
        // The leader may still reach it at another address.
        let driver = &self.cx.driver;
        let is_unreachable = driver.ask(move |c| c.unreachable().contains(&id)).await;
        let raft = self.cx.consensus.raft_status();
        (raft.votes(id) || raft.learners.contains(&id)) && is_unreachable != Some(true)
    }

    /// Rate-limits token guessing. An attempt is counted before it is checked, so that parallel
    /// attempts count too; `end_join_attempt` refunds those that were not guesses.
    pub fn begin_join_attempt(&self, from: Option<IpAddr>) -> Result<(), RequestError> {
        let Some(from) = from else { return Ok(()) };
        let (mut limiter, now) = (lock(&self.wrong_tokens), self.cx.env.clock.now());
        if limiter.is_over(now, from) {
            return Err(RequestError::resource_exhausted(format!(
                "too many invalid join tokens from {from} (limit {WRONG_TOKENS_MAX}): wait a minute, then try again with a valid token"
            )));
        }
        limiter.note(now, from);
        Ok(())
    }

    /// Refunds the attempt unless it was refused as invalid.
    pub fn end_join_attempt(&self, from: Option<IpAddr>, refused: Option<(ErrorKind, &str)>) {
        use ErrorKind::{
            AlreadyExists, InvalidArgument, NotFound, PermissionDenied, Unauthenticated,
        };
        let Some(from) = from else { return };
        match refused {
            Some((
                NotFound | Unauthenticated | PermissionDenied | InvalidArgument | AlreadyExists,
                why,
            )) => tracing::warn!(%from, error = why, "join refused"),
            _ => lock(&self.wrong_tokens).undo(from),
        }
    }

    /// Validates a join request's token and key.
    pub fn join_ticket(
        &self,
        member: &Member,
        token: &str,
        request: &[u8],
    ) -> Result<JoinTicket, RequestError> {
        if token.is_empty() {
            return Err(RequestError::unauthenticated(
                "a join token is required: create one with `ha-cli token create` on any member",
            ));
        }
        let token: Token = token.parse()?;
        let facts = self.cx.consensus.facts();
        if facts.trust.authority(token.authority).is_none() {
            return Err(RequestError::permission_denied(format!(
                "this token is for another cluster: {}",
                ha_trust::tls::OTHER_CLUSTER
            )));
        }
        let key =
            requested_key(request).map_err(|e| RequestError::invalid_argument(e.to_string()))?;
        let ticket = JoinTicket {
            token: token.id(),
            secret: token.secret(),
            key,
        };
        // The state machine decides, but an unauthenticated client must not fill the Raft log.
        facts
            .check_ticket(member, &ticket, self.cx.env.clock.wall())
            .map_err(|r| rejection_error(&r))?;
        Ok(ticket)
    }
}

/// Describes the membership change in progress, if any.
#[derive(Clone, Default)]
pub(crate) struct MembershipLock(Arc<Mutex<Option<String>>>);

/// Held during a membership change.
pub(crate) struct MembershipGuard(MembershipLock);

impl MembershipLock {
    fn take(&self, what: String) -> Result<MembershipGuard, RequestError> {
        let mut now = lock(&self.0);
        if let Some(other) = &*now {
            return Err(RequestError::failed_precondition(format!(
                "another membership change is in progress ({other}): try again when it has finished"
            )));
        }
        *now = Some(what);
        Ok(MembershipGuard(self.clone()))
    }
}

impl Drop for MembershipGuard {
    fn drop(&mut self) {
        *lock(&self.0.0) = None;
    }
}
