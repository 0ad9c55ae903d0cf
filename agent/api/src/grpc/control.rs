//! The `Control` service: validates requests, forwards them to the leader, and handles the RPCs
//! that `methods` marks as `custom`.

use super::guard::{DIRECTORY_SESSION, FORWARDED, NAMED, principal};
use super::web_ui::{WebStream, WebUiHandle};
use super::{kind_of, maintenance};
use crate::api::Api;
use crate::context::Destination;
use crate::error::{ErrorKind, RequestError};
use crate::journal::{ClusterContacts, Cursor, merge_pages, page_size};
use crate::member_client::{MemberClient, MemberError, UNREACHABLE, channel_pool};
use crate::membership::Removal;
use crate::permissions::{Caller, Principal};
use crate::sign_in::encoding;
use crate::status::explain;
use crate::{actions, events, trust};
use futures_util::future::{BoxFuture, join_all};
use ha_admin_client::REQUEST_MAX;
use ha_core::base::id::NodeId;
use ha_core::base::network::Network;
use ha_core::base::text::validate_strings;
use ha_core::base::time::Timestamp;
use ha_core::control::controller::Controller;
use ha_core::state::trust::Access;
use ha_node_transport::ON_BEHALF;
use ha_node_transport::listener::ClientCredential;
use ha_node_transport::pool::ChannelPool;
use ha_proto::Message;
use ha_proto::control as pb;
use ha_proto::control::control_server::ControlServer;
use serde::Serialize;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio_stream::{Stream, StreamExt as _};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

/// Largest reply from the leader, in bytes: a backup.
const LEADER_REPLY_MAX: usize = 64 << 20;
/// Timeout of a forwarded request.
const LEADER_WITHIN: Duration = Duration::from_secs(60);
/// How long to wait for the leader's status before answering from this node's data.
const STATUS_WITHIN: Duration = Duration::from_secs(1);
/// How long a status request waits for a handover. A forwarding node waits a little longer.
const HANDOVER_WITHIN: Duration = Duration::from_millis(800);
const HANDOVER_POLL: Duration = Duration::from_millis(20);
/// Largest reply, in bytes, and timeout when querying every member. `ha-cli` waits longer.
const MEMBER_REPLY_MAX: usize = 16 << 20;
const MEMBER_WITHIN: Duration = Duration::from_secs(4);

pub(super) type RpcResult<T> = Result<Response<T>, Status>;
pub(super) type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The origin of a request whose text fields have been validated.
pub(super) struct Origin {
    who: Principal,
    /// Another member forwarded it, so it must not be forwarded again.
    forwarded: bool,
}

impl Origin {
    /// Rejects control characters in any field, because texts end up in logs and terminals.
    pub(super) fn of<T: Serialize>(request: &Request<T>) -> Result<Origin, Status> {
        plain(request.get_ref())?;
        Ok(Origin {
            who: principal(request)?,
            forwarded: request.metadata().contains_key(FORWARDED),
        })
    }

    /// The operating system vouches for this caller. A node without quorum may have outdated users.
    fn is_local_admin(&self) -> bool {
        matches!(self.who.caller, Caller::Local(_, Access::Admin)) && self.who.from.is_none()
    }

    /// Wraps a message for the leader, with the caller's role and name.
    fn forward<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let headers = request.metadata_mut();
        headers.insert(FORWARDED, MetadataValue::from_static("1"));
        if let Some(access) = self.who.caller.access() {
            headers.insert(ON_BEHALF, MetadataValue::from_static(access.word()));
        }
        // User names and hexadecimal keys are always valid in a header.
        if let Some((name, key)) = &self.who.named
            && let Ok(named) = format!("{name} {key}").parse()
        {
            headers.insert(NAMED, named);
        }
        if let Some(session) = &self.who.directory
            && let Ok(session) = encoding::to_header(session).parse()
        {
            headers.insert(DIRECTORY_SESSION, session);
        }
        request.set_timeout(LEADER_WITHIN);
        request
    }
}

fn plain(value: &impl Serialize) -> Result<(), RequestError> {
    validate_strings(value).map_err(|e| RequestError::invalid_argument(e.to_string()))
}

/// Classifies a transport failure: a request that never connected is safe to retry, but one whose
/// connection broke may have taken effect.
fn forwarding_error(status: Status) -> Status {
    let mut cause = std::error::Error::source(&status);
    if cause.is_none() {
        return status;
    }
    let message = status.message();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return RequestError::unavailable(format!("the leader is unreachable: {message}"))
                .into();
        }
        cause = error.source();
    }
    RequestError::deadline_exceeded(format!("the connection to the leader broke ({message}); the request may have taken effect: check `ha-cli events`")).into()
}

/// Forwards a request to the leader.
pub(super) async fn forward<Q: Message, A: Message + Default>(
    leader: &MemberClient<'_>,
    method: &str,
    origin: &Origin,
    request: Q,
) -> RpcResult<A> {
    let reply = leader.call(method, origin.forward(request)).await;
    reply.map_err(forwarding_error)
}

/// The leader's status, or `None` if it does not reply in time.
async fn leader_status(
    leader: &MemberClient<'_>,
    origin: &Origin,
) -> Option<RpcResult<pb::StatusReply>> {
    let reply = leader.call("Status", origin.forward(pb::StatusRequest {}));
    tokio::time::timeout(STATUS_WITHIN, reply).await.ok()
}

/// Handles control requests on this node, or forwards them to the leader.
pub struct ControlService {
    pub(super) api: Arc<Api>,
    channels: ChannelPool,
    web_ui: WebUiHandle,
}

impl ControlService {
    /// Creates the service. Its connections to other members run on the current runtime.
    pub fn server(api: Arc<Api>, web_ui: WebUiHandle) -> ControlServer<Self> {
        let channels = channel_pool(&api.cx);
        ControlServer::new(ControlService {
            api,
            channels,
            web_ui,
        })
        .max_decoding_message_size(REQUEST_MAX)
    }

    /// Replaces a request's `by` field with the authenticated caller.
    pub(super) fn attribute(&self, origin: &Origin, by: &mut String) -> Result<(), Status> {
        *by = origin.who.by(by, &self.api.cx.member.name);
        Ok(plain(by)?)
    }

    /// A client of the leader, or `None` if this node is the leader. Boxed, because every RPC
    /// would otherwise embed this future.
    pub(super) fn leader<'a>(
        &'a self,
        origin: &'a Origin,
    ) -> BoxFuture<'a, Result<Option<MemberClient<'a>>, Status>> {
        Box::pin(async move { Ok(self.find_leader(Some(origin)).await?) })
    }

    /// Like [`ControlService::leader`], but without quorum it finds the survivor.
    pub(super) fn owner<'a>(
        &'a self,
        origin: &'a Origin,
    ) -> BoxFuture<'a, Result<Option<MemberClient<'a>>, Status>> {
        Box::pin(async move {
            let cx = &self.api.cx;
            let loss = match cx.consensus.facts().survivors_possible() {
                true => cx.quorum_loss().await,
                false => None,
            };
            let survivor = loss.and_then(|loss| loss.reachable_survivor);
            match survivor.map(|node| (node, cx.consensus.address_of(node))) {
                Some((node, _)) if node == cx.member.id => Ok(None),
                Some((node, Some(at))) if !origin.forwarded => {
                    let client = MemberClient::new(&self.channels, node, &at)?;
                    Ok(Some(client.with_reply_max(LEADER_REPLY_MAX)))
                }
                _ => self.leader(origin).await,
            }
        })
    }

    /// Like [`ControlService::leader`], but a survivor serves its local administrator itself.
    pub(super) async fn leader_or_survivor<'a>(
        &'a self,
        origin: &'a Origin,
    ) -> Result<(Option<MemberClient<'a>>, Destination), Status> {
        let cx = &self.api.cx;
        if origin.is_local_admin() && cx.is_survivor() && cx.quorum_loss().await.is_some() {
            return Ok((None, Destination::Survivor));
        }
        Ok((self.leader(origin).await?, Destination::RaftLog))
    }

    /// Fails without quorum or without a leader. Nothing has been changed in that case.
    async fn find_leader(
        &self,
        origin: Option<&Origin>,
    ) -> Result<Option<MemberClient<'_>>, RequestError> {
        let cx = &self.api.cx;
        let forwarded = origin.is_some_and(|origin| origin.forwarded);
        let raft = cx.consensus.raft_status();
        let remote = raft.leader.filter(|id| *id != cx.member.id).map(|id| {
            let unknown =
                || RequestError::unavailable("the leader's address is not known yet: try again");
            let address = raft.addresses.get(&id).ok_or_else(unknown)?;
            let client = MemberClient::new(&self.channels, id, address);
            let client = client.map_err(|e| RequestError::internal(e.message()))?;
            Ok::<_, RequestError>(client.with_reply_max(LEADER_REPLY_MAX))
        });
        let remote = remote.transpose()?;
        let Some(loss) = cx.quorum_loss().await else {
            return match remote {
                Some(_) if forwarded => Err(RequestError::unavailable(
                    "the leader is changing: try again",
                )),
                None if raft.leader.is_none() => Err(cx.no_leader().await),
                remote => Ok(remote),
            };
        };
        // This node may be able to reach a leader that it does not hear from.
        if let (Some(leader), Some(origin), false) = (remote, origin, forwarded)
            && loss.reachable_survivor.is_none()
            && let Some(Ok(_)) = leader_status(&leader, origin).await
        {
            return Ok(Some(leader));
        }
        Err(loss.into())
    }

    /// Calls an RPC that another member answers for itself.
    async fn query_member<Q: Message, A: Message + Default>(
        &self,
        id: NodeId,
        method: &str,
        request: Q,
    ) -> Result<A, Status> {
        let addresses = self.api.cx.consensus.raft_status().addresses;
        let address = addresses
            .get(&id)
            .ok_or_else(|| Status::unavailable("its address is unknown"))?;
        let client =
            MemberClient::new(&self.channels, id, address)?.with_reply_max(MEMBER_REPLY_MAX);
        let reply = client.call_within(method, request, MEMBER_WITHIN).await;
        reply.map_err(|status| match MemberError::from(status) {
            MemberError::Failed(status) => status,
            error => Status::unavailable(error.to_string()),
        })
    }
}

/// The handlers of the `custom` rows in `methods`.
impl ControlService {
    /// Waits for a handover to finish, because the status would show an outage in the meantime.
    pub(super) async fn best_status(
        &self,
        origin: &Origin,
        r: pb::StatusRequest,
    ) -> RpcResult<pb::StatusReply> {
        let (cx, clock) = (&self.api.cx, &self.api.cx.env.clock);
        let deadline = clock.now() + HANDOVER_WITHIN;
        let last_handover = async || {
            let now = clock.now();
            cx.driver.ask(move |c| c.last_handover(now)).await.flatten()
        };
        loop {
            let before = last_handover().await;
            if before.is_some_and(|(_, lasts)| lasts) && clock.now() < deadline {
                clock.sleep(HANDOVER_POLL).await;
                continue;
            }
            let reply = self.current_status(origin, r).await;
            if clock.now() >= deadline || last_handover().await == before {
                return reply;
            }
        }
    }

    /// Falls back to this node's data if neither a leader nor a survivor replies.
    async fn current_status(
        &self,
        origin: &Origin,
        r: pb::StatusRequest,
    ) -> RpcResult<pb::StatusReply> {
        if let Ok(Some(leader)) = self.owner(origin).await {
            match leader_status(&leader, origin).await {
                Some(Ok(mut reply)) => {
                    let (status, fault) = (reply.get_mut(), self.api.cx.lost_address());
                    status.warnings.extend(fault.clone());
                    status.advisories.extend(fault.clone());
                    let symptom = fault.map(pb::Condition::advisory);
                    status.problems.extend(symptom.map(pb::Problem::of));
                    return Ok(reply);
                }
                // The caller or this node was removed, so the local data is obsolete.
                Some(Err(refused))
                    if matches!(
                        refused.code(),
                        Code::PermissionDenied | Code::Unauthenticated
                    ) =>
                {
                    return Err(refused);
                }
                _ => {}
            }
        }
        Ok(Response::new(self.api.status.status(r).await?))
    }

    /// Like a `survivor` row, but the handler needs the status.
    pub(super) async fn maintain_on_owner(
        &self,
        origin: &Origin,
        r: pb::MaintainRequest,
    ) -> RpcResult<pb::MaintainReply> {
        let (leader, to) = self.leader_or_survivor(origin).await?;
        if let Some(leader) = leader {
            return forward(&leader, "Maintain", origin, r).await;
        }
        let status = self.api.status.status(pb::StatusRequest {}).await?;
        let reply = maintenance::run(&self.api.cx, &status, &r, to).await?;
        Ok(Response::new(reply))
    }

    /// Falls back to the best status, so that a page can say that no leader answers.
    pub(super) async fn best_preview(
        &self,
        origin: &Origin,
        r: pb::MaintainRequest,
    ) -> RpcResult<pb::MaintainReply> {
        if let Ok(Some(owner)) = self.owner(origin).await
            && let call = forward(&owner, "PreviewMaintenance", origin, r.clone())
            && let Ok(Ok(reply)) = tokio::time::timeout(STATUS_WITHIN, call).await
        {
            return Ok(reply);
        }
        let status = self.best_status(origin, pb::StatusRequest {}).await?;
        let reply = maintenance::preview(&self.api.cx, status.get_ref(), &r).await?;
        Ok(Response::new(reply))
    }

    /// Falls back to this node's data only after a lasting loss of quorum.
    pub(super) async fn best_explanation(
        &self,
        origin: &Origin,
        r: pb::ExplainVipRequest,
    ) -> RpcResult<pb::ExplainVipReply> {
        match self.find_leader(Some(origin)).await {
            Ok(Some(leader)) => forward(&leader, "ExplainVip", origin, r).await,
            Err(error) if error.kind != ErrorKind::NoQuorum => Err(error.into()),
            _ => Ok(Response::new(explain::explain_vip(&self.api.cx, r).await?)),
        }
    }

    /// Each node on the way masks the text, because the others may be of an older release.
    pub(super) async fn config_history_for_role(
        &self,
        origin: &Origin,
        r: pb::ConfigHistoryRequest,
    ) -> RpcResult<pb::ConfigHistoryReply> {
        let mut reply = match self.owner(origin).await? {
            Some(owner) => forward(&owner, "ConfigHistory", origin, r).await?,
            None => Response::new(self.api.config.config_history(r).await?),
        };
        if origin.who.caller.access() != Some(Access::Admin) {
            self.api.config.mask(reply.get_mut()).await?;
        }
        Ok(reply)
    }

    /// A viewer may call `Diff`, so it must never apply the file.
    pub(super) async fn dry_run(
        &self,
        origin: &Origin,
        mut r: pb::ApplyRequest,
    ) -> RpcResult<pb::ApplyReply> {
        r.dry_run = true;
        if let Some(leader) = self.leader(origin).await? {
            return leader.call("Diff", origin.forward(r)).await;
        }
        // A check sends any bytes to any address, or runs an action. Only a user who could apply it
        // may therefore try it.
        let reply = if origin.who.caller.access() == Some(Access::Admin) {
            self.api.config.review(r).await?
        } else {
            self.api.config.apply(r).await?
        };
        Ok(Response::new(reply))
    }

    /// Counts invalid tokens on the node that the caller connected to.
    pub(super) async fn rate_limited_join(
        &self,
        origin: &Origin,
        r: pb::JoinRequest,
    ) -> RpcResult<pb::JoinReply> {
        let (membership, who) = (&self.api.membership, &origin.who);
        let from = who
            .from
            .filter(|_| !matches!(who.caller, Caller::Member(_)));
        membership.begin_join_attempt(from)?;
        let reply = match self.leader(origin).await {
            Ok(Some(leader)) => forward(&leader, "Join", origin, r).await,
            Ok(None) => membership
                .join(r)
                .await
                .map(Response::new)
                .map_err(Status::from),
            Err(status) => Err(status),
        };
        let refused = reply.as_ref().err();
        membership.end_join_attempt(from, refused.and_then(|s| Some((kind_of(s)?, s.message()))));
        reply
    }

    /// A leader that is to be removed hands over, and its successor removes it.
    pub(super) async fn remove_via_successor(
        &self,
        origin: &Origin,
        r: pb::RemoveMemberRequest,
    ) -> RpcResult<pb::MemberReply> {
        let mut leader = self.leader(origin).await?;
        if leader.is_none() {
            if let Removal::Done(reply) = self.api.membership.remove_member(r.clone()).await? {
                return Ok(Response::new(reply));
            }
            leader = self.find_leader(None).await?;
        }
        let failed =
            || RequestError::unavailable("the leadership could not be handed over: try again");
        let leader = leader.ok_or_else(failed)?;
        leader.call("RemoveMember", origin.forward(r)).await
    }

    pub(super) async fn recover_locally(
        &self,
        origin: &Origin,
        r: pb::RecoverRequest,
    ) -> RpcResult<pb::RecoverReply> {
        if !origin.is_local_admin() {
            return Err(Status::permission_denied(
                "only a local administrator may recover the cluster: run `ha-cli recover` on the surviving node, without --context",
            ));
        }
        Ok(Response::new(self.api.membership.recover(r).await?))
    }

    pub(super) async fn serve_alone_locally(
        &self,
        origin: &Origin,
        r: pb::ServeAloneRequest,
    ) -> RpcResult<pb::MemberReply> {
        if !origin.is_local_admin() {
            return Err(Status::permission_denied(
                "only a local administrator may let a node serve alone: run `ha-cli serve-alone` on that node, without --context",
            ));
        }
        Ok(Response::new(self.api.membership.serve_alone(r).await?))
    }

    /// Takes the user's name from the certificate, never from the request.
    pub(super) async fn renew_own(
        &self,
        origin: &Origin,
        mut r: pb::RenewRequest,
    ) -> RpcResult<pb::RenewReply> {
        match &origin.who.caller {
            Caller::User(name, _) => r.name.clone_from(name),
            Caller::Forwarded(..) => {}
            _ => {
                return Err(Status::failed_precondition(
                    "only a user's own certificate can be renewed: use --context FILE",
                ));
            }
        }
        match self.leader(origin).await? {
            Some(leader) => forward(&leader, "Renew", origin, r).await,
            None => Ok(Response::new(trust::renew(&self.api.cx, r).await?)),
        }
    }

    /// Takes the user's name from the session. The node that knows the browser's address verifies
    /// the current password, so that the limits on sign-ins apply.
    pub(super) async fn change_own_password(
        &self,
        origin: &Origin,
        mut r: pb::ChangePasswordRequest,
    ) -> RpcResult<pb::TrustReply> {
        let (who, sign_ins) = (&origin.who, &self.api.sign_ins);
        if who.directory.is_some() {
            return Err(Status::failed_precondition(
                "you are signed in with a domain account: change its password in Windows",
            ));
        }
        let key = match (&who.caller, &who.named, &who.shows, who.from) {
            (Caller::Forwarded(..), Some((_, key)), ..) => *key,
            (.., ClientCredential::Session(session), Some(from)) => {
                r.name.clone_from(&session.name);
                let current = std::mem::take(&mut r.current);
                let verified = sign_ins.verify(from, &r.name, &current).await;
                if verified.is_ok() && r.password == current {
                    return Err(Status::invalid_argument(
                        "this is your current password: choose another one",
                    ));
                }
                verified.map_err(|error| match error.kind {
                    ErrorKind::Unauthenticated => {
                        RequestError::permission_denied("the current password is wrong")
                    }
                    _ => error,
                })?
            }
            _ => {
                return Err(Status::failed_precondition(
                    "you have not signed in with a password: an admin can set one with `ha-cli user passwd NAME`",
                ));
            }
        };
        match self.leader(origin).await? {
            Some(leader) => forward(&leader, "ChangePassword", origin, r).await,
            None => Ok(Response::new(sign_ins.change_password(r, key).await?)),
        }
    }

    /// Audits the query, asks every member, and lists those that do not reply.
    pub(super) async fn merged_journal(
        &self,
        origin: &Origin,
        r: pb::JournalRequest,
    ) -> RpcResult<pb::JournalReply> {
        let (leader, to) = self.leader_or_survivor(origin).await?;
        if let Some(leader) = leader {
            return forward(&leader, "Journal", origin, r).await;
        }
        let (cx, journal) = (&self.api.cx, &self.api.journal);
        let cursor = Cursor::read(&r.after)?;
        journal.audit_query(&r, to).await?;
        if r.cut {
            return Ok(Response::new(journal.cut_jobs(&r)?));
        }
        if let Some(wanted) = r.devices {
            let contacts = self.all_contacts().await?;
            let devices = self.api.sessions.devices_with_history(r, wanted, contacts);
            return Ok(Response::new(pb::JournalReply {
                devices: Some(devices.await?),
                ..pb::JournalReply::default()
            }));
        }
        let facts = cx.consensus.facts();
        let parts = facts.members.values().map(|member| {
            let request = pb::JournalRequest {
                after: cursor.of(&member.name),
                ..r.clone()
            };
            async move {
                let page = match member.id == cx.member.id {
                    true => journal.journal_of_node(request).await.map_err(Status::from),
                    false => self.query_member(member.id, "JournalOfNode", request).await,
                };
                (member, page)
            }
        });
        let (mut pages, mut silent) = (Vec::new(), Vec::new());
        for (member, part) in join_all(parts).await {
            let node = member.name.clone();
            match part {
                Ok(page) => pages.push((node, page)),
                // A witness forwards no connections.
                Err(_) if !facts.is_server(member.id) => {}
                Err(why) => silent.push(pb::JournalSilence {
                    node,
                    why: why.message().to_owned(),
                }),
            }
        }
        // Hide erased clients even if a node has not erased them yet.
        let is_shown = |s: &pb::JournalSession| {
            let client: Result<Network, _> = s.client.parse();
            client.is_ok_and(|c| !facts.is_erased(c, Timestamp(s.ended_ms)))
        };
        let page = merge_pages(pages, cursor, page_size(r.limit), is_shown);
        Ok(Response::new(pb::JournalReply { silent, ..page }))
    }

    /// Collects the summary of each server's connection history. A witness forwards no connections.
    async fn all_contacts(&self) -> Result<ClusterContacts, RequestError> {
        let cx = &self.api.cx;
        let facts = cx.consensus.facts();
        if !facts.config.journal.is_enabled() {
            return Err(RequestError::failed_precondition(
                "last contacts are not recorded, because the connection history is off: see docs/advanced/privacy.md",
            ));
        }
        // A node that is switched off would delay every page of the list by the whole timeout.
        let unreachable = &cx
            .driver
            .ask(Controller::unreachable)
            .await
            .unwrap_or_default();
        let servers = facts.members.values().filter(|m| facts.is_server(m.id));
        let parts = servers.map(|member| async move {
            let request = pb::JournalRequest {
                devices: Some(pb::JournalDevices::default()),
                // Release 0.7.0 searches its sessions instead.
                limit: 1,
                ..pb::JournalRequest::default()
            };
            let reply = if member.id == cx.member.id {
                let reply = self.api.journal.journal_of_node(request).await;
                reply.map_err(Status::from)
            } else if unreachable.contains(&member.id) {
                Err(Status::unavailable(UNREACHABLE))
            } else {
                self.query_member(member.id, "JournalOfNode", request).await
            };
            (member, reply.map_err(|why| why.message().to_owned()))
        });
        let mut contacts = ClusterContacts::new(&facts, cx.env.clock.expiry_time());
        for (member, reply) in join_all(parts).await {
            contacts.add(&facts, &member.name, reply);
        }
        Ok(contacts)
    }

    /// Collects the copies of a consistency check. A member that fails is listed with the reason.
    pub(super) async fn all_copies(
        &self,
        _: &Origin,
        r: pb::CopiesRequest,
    ) -> RpcResult<pb::CopiesReply> {
        let checks = &self.api.cross_checks;
        let (members, _permit) = checks.participants(&r.name)?;
        let copies = members.into_iter().map(|member| {
            let r = r.clone();
            async move {
                let copy = match member.id == self.api.cx.member.id {
                    true => checks.copy_of_node(r).await.map_err(Status::from),
                    false => self.query_member(member.id, "CopyOfNode", r).await,
                };
                copy.unwrap_or_else(|why| pb::SameCopy {
                    node: member.name,
                    trouble: why.message().to_owned(),
                    ..pb::SameCopy::default()
                })
            }
        });
        let copies = join_all(copies).await;
        Ok(Response::new(pb::CopiesReply { copies }))
    }

    /// Collects every member's manual actions. A member that fails is listed with the reason.
    pub(super) async fn all_offers(
        &self,
        _: &Origin,
        r: pb::OffersRequest,
    ) -> RpcResult<pb::OffersReply> {
        let cx = &self.api.cx;
        let facts = cx.consensus.facts();
        let mut members: Vec<_> = facts.members.values().collect();
        members.sort_by_key(|m| &m.name);
        members.retain(|m| r.nodes.is_empty() || r.nodes.contains(&m.name));
        let without_state = r.without_state;
        let offers = members.into_iter().map(|member| async move {
            let r = pb::OffersRequest {
                nodes: Vec::new(),
                without_state,
            };
            let offers = match member.id == cx.member.id {
                true => actions::offers_of_node(cx, r).await.map_err(Status::from),
                false => self.query_member(member.id, "OffersOfNode", r).await,
            };
            offers.unwrap_or_else(|why| pb::NodeOffers {
                node: member.name.clone(),
                trouble: why.message().to_owned(),
                ..pb::NodeOffers::default()
            })
        });
        let nodes = join_all(offers).await;
        Ok(Response::new(pb::OffersReply { nodes }))
    }

    pub(super) async fn reach_caller(
        &self,
        origin: &Origin,
        r: pb::ReachRequest,
    ) -> RpcResult<pb::ReachReply> {
        let reply = self.api.membership.reach(origin.who.from, &r.listen);
        Ok(Response::new(reply.await?))
    }

    pub(super) async fn receive_counters(
        &self,
        origin: &Origin,
        r: pb::NumbersRequest,
    ) -> RpcResult<pb::NumbersReply> {
        let reply = self.api.counters.receive_update(&origin.who.caller, r)?;
        Ok(Response::new(reply))
    }

    pub(super) async fn receive_delivery(
        &self,
        origin: &Origin,
        r: pb::NotifyEndedRequest,
    ) -> RpcResult<pb::NotifyEndedReply> {
        let reply = self.api.notify.notify_ended(&origin.who.caller, &r)?;
        Ok(Response::new(reply))
    }

    pub(super) async fn web_link(
        &self,
        origin: &Origin,
        _: pb::PageLinkRequest,
    ) -> RpcResult<pb::PageLinkReply> {
        Ok(Response::new(self.web_ui.link(&origin.who)?))
    }

    pub(super) async fn web_request(
        &self,
        origin: &Origin,
        r: pb::PageRequest,
    ) -> RpcResult<WebStream> {
        self.web_ui.answer(&origin.who, r).await
    }

    pub(super) async fn stream_audit_log(
        &self,
        _: &Origin,
        _: pb::AuditRequest,
    ) -> RpcResult<ReplyStream<pb::AuditPiece>> {
        Ok(stream_reply(self.api.audit.stream()))
    }

    pub(super) async fn stream_events(
        &self,
        origin: &Origin,
        r: pb::EventsRequest,
    ) -> RpcResult<ReplyStream<pb::EventRecord>> {
        let events = events::events(
            self.api.cx.clone(),
            self.api.condition_watch.clone(),
            origin.who.shows.clone(),
            r,
        );
        Ok(stream_reply(events))
    }
}

fn stream_reply<T>(
    items: impl Stream<Item = Result<T, RequestError>> + Send + 'static,
) -> Response<ReplyStream<T>> {
    Response::new(Box::pin(items.map(|item| item.map_err(Status::from))))
}
