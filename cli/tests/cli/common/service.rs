//! The mock's implementation of each RPC.

use ha_proto::control::*;
use ha_proto::{AGAIN, CONFIRM};
use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::BoxFuture;
use tonic::server::{Grpc, NamedService};
use tonic::{Request, Response, Status};

use super::mock::{MockState, hint};

/// Replies from the state and records each request in it.
#[derive(Clone)]
pub struct Service(pub Arc<Mutex<MockState>>);

impl Service {
    /// Replies with `answer`, unless the state refuses the request.
    fn answer<Q: std::fmt::Debug, A>(
        &self,
        request: Request<Q>,
        answer: impl FnOnce(&mut MockState) -> A,
    ) -> Answer<A> {
        let mut state = self.0.lock().unwrap();
        state.requests.push(format!("{:?}", request.into_inner()));
        if state.no_leader > 0 {
            state.no_leader -= 1;
            return Err(hint(Status::unavailable("there is no leader"), AGAIN));
        }
        match state.refuse.clone() {
            Some(status) => Err(status),
            None => Ok(Response::new(answer(&mut state))),
        }
    }

    fn move_leader(&self, request: Request<MoveLeaderRequest>) -> Answer<MoveLeaderReply> {
        let answer = self.answer(request, |state| state.moved.clone());
        let failures = &mut self.0.lock().unwrap().move_failures;
        if failures.is_empty() {
            answer
        } else {
            Err(failures.remove(0))
        }
    }

    /// Passes a reply on, unless the state says to lose it.
    fn lost<A>(&self, answer: Answer<A>) -> Answer<A> {
        let mut state = self.0.lock().unwrap();
        if state.lost == 0 {
            return answer;
        }
        state.lost -= 1;
        Err(Status::unavailable("the connection broke"))
    }
}

type Answer<A> = Result<Response<A>, Status>;

type Items<T> = tokio_stream::Iter<std::vec::IntoIter<Result<T, Status>>>;

impl NamedService for Service {
    const NAME: &'static str = control_server::SERVICE_NAME;
}

/// Routes by name instead of implementing `Control`, so that a new RPC needs no stub here. Like the
/// previous release, it lacks `Maintain`, so the tests see each change that the operation makes.
impl tower::Service<http::Request<Body>> for Service {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let path = request.uri().path().to_lowercase();
        let (name, mock) = (path.rsplit('/').next(), self.clone());
        macro_rules! route {
            ($kind:ident: $($method:ident)*) => {$(
                if name == Some(stringify!($method).replace('_', "").as_str()) {
                    let handler = tower::service_fn(move |q| ready(mock.$method(q)));
                    let mut grpc = Grpc::new(tonic_prost::ProstCodec::default());
                    return Box::pin(async move { Ok(grpc.$kind(handler, request).await) });
                }
            )*};
        }
        route! { server_streaming: audit events page }
        route! { unary:
            status failovers plan set_secret secrets remove_secret notifies notify_test
            clear_counters stats adjust unbind pin unpin set_state lock apply diff backup
            create_token tokens revoke_token add_user renew users remove_user set_user authorities
            rotate_authority retire_authority rollback config_history remove_member
            promote_member move_leader sessions end_sessions tables whereis journal copies
            endpoints offers erase_journal page_link explain_vip prepare_shutdown
        }
        Box::pin(ready(Ok(Status::unimplemented("not mocked").into_http())))
    }
}

/// Defines the handlers whose reply does not depend on the request.
macro_rules! handlers {
    ($($name:ident($request:ty) -> $reply:ty: $answer:expr;)*) => {$(
        fn $name(&self, q: Request<$request>) -> Answer<$reply> {
            self.answer(q, $answer)
        }
    )*};
}

impl Service {
    handlers! {
        remove_secret(RemoveSecretRequest) -> TrustReply: |_| Default::default();
        notify_test(NotifyTestRequest) -> NotifyTestReply: |state| state.tested.clone();
        clear_counters(ClearCountersRequest) -> ClearCountersReply: |_| Default::default();
        stats(StatsRequest) -> StatsReply: |_| Default::default();
        diff(ApplyRequest) -> ApplyReply: |state| state.apply.clone();
        renew(RenewRequest) -> RenewReply: |_| Default::default();
        rotate_authority(RotateAuthorityRequest) -> TrustReply: |_| Default::default();
        rollback(RollbackRequest) -> ApplyReply: |state| state.apply.clone();
        promote_member(PromoteMemberRequest) -> MemberReply: |_| Default::default();
        sessions(SessionsRequest) -> SessionsReply: |state| state.sessions.clone();
        end_sessions(EndSessionsRequest) -> EndSessionsReply: |_| Default::default();
        tables(TablesRequest) -> TablesReply: |_| Default::default();
        journal(JournalRequest) -> JournalReply: |state| state.journal.clone();
        copies(CopiesRequest) -> CopiesReply: |_| Default::default();
        explain_vip(ExplainVipRequest) -> ExplainVipReply: |state| state.explain.clone();
    }

    fn status(&self, q: Request<StatusRequest>) -> Answer<StatusReply> {
        self.answer(q, |state| {
            if !state.next_statuses.is_empty() {
                state.status = state.next_statuses.remove(0);
            }
            state.status.clone()
        })
    }

    fn failovers(&self, q: Request<FailoversRequest>) -> Answer<FailoversReply> {
        let number = q.get_ref().number;
        self.answer(q, |state| {
            let mut failovers = state.failovers.clone();
            failovers.retain(|f| number == 0 || f.number == number);
            FailoversReply {
                failovers,
                may_be_old: state.may_be_old.clone(),
            }
        })
    }

    fn plan(&self, q: Request<PlanRequest>) -> Answer<PlanReply> {
        let asked = q.get_ref().clone();
        let planned = PlannedMaintenance {
            target: asked.target,
            drain_at_ms: asked.from_ms.saturating_sub(asked.drain_ms),
            from_ms: asked.from_ms,
            until_ms: asked.from_ms + asked.lasts_ms,
            state: "planned".into(),
            ..PlannedMaintenance::default()
        };
        self.answer(q, |_| PlanReply {
            planned: (!asked.cancel).then_some(planned),
        })
    }

    fn set_secret(&self, q: Request<SetSecretRequest>) -> Answer<TrustReply> {
        self.answer(q, |_| TrustReply {
            message: "secret smtp is set".into(),
        })
    }

    fn secrets(&self, q: Request<SecretsRequest>) -> Answer<SecretsReply> {
        self.answer(q, |state| SecretsReply {
            may_be_old: state.may_be_old.clone(),
            ..Default::default()
        })
    }

    fn notifies(&self, q: Request<NotifiesRequest>) -> Answer<NotifiesReply> {
        self.answer(q, |state| NotifiesReply {
            may_be_old: state.may_be_old.clone(),
            ..Default::default()
        })
    }

    fn audit(&self, q: Request<AuditRequest>) -> Answer<Items<AuditPiece>> {
        self.answer(q, |state| {
            let pieces: Vec<_> = state.audit_head.iter().cloned().map(Ok).collect();
            tokio_stream::iter(pieces)
        })
    }

    fn adjust(&self, q: Request<AdjustRequest>) -> Answer<AdjustReply> {
        let servers = vec![q.get_ref().target.clone()];
        self.answer(q, |_| AdjustReply {
            servers,
            incident: 12,
            in_memory: false,
        })
    }

    fn unbind(&self, q: Request<UnbindRequest>) -> Answer<UnbindReply> {
        let bound = q.get_ref().client == "10.0.7.1";
        let answer = self.answer(q, |_| UnbindReply {
            servers: vec!["ts/primary-1".to_owned()],
        });
        if bound {
            answer
        } else {
            Err(Status::not_found("it has no sticky session"))
        }
    }

    fn pin(&self, q: Request<PinRequest>) -> Answer<PinReply> {
        let clients = q.get_ref().clients.clone();
        self.answer(q, |_| PinReply { clients })
    }

    fn unpin(&self, q: Request<PinRequest>) -> Answer<PinReply> {
        let is_pinned = q.get_ref().clients == "10.9.0.0/24";
        let clients = q.get_ref().clients.clone();
        let answer = self.answer(q, |_| PinReply { clients });
        if is_pinned {
            answer
        } else {
            Err(Status::not_found("it is not pinned"))
        }
    }

    fn set_state(&self, q: Request<SetStateRequest>) -> Answer<SetStateReply> {
        let asks = (q.get_ref().state != "ready" && !q.get_ref().yes)
            .then(|| self.0.lock().unwrap().confirm.clone())
            .flatten();
        if let Some(asks) = asks {
            return Err(hint(Status::failed_precondition(asks), CONFIRM));
        }
        if let Some(refusal) = self.0.lock().unwrap().refuse_next_change.take() {
            return Err(refusal);
        }
        self.lost(self.answer(q, |state| {
            if !state.after_changes.is_empty() {
                state.next_statuses = state.after_changes.remove(0);
            }
            state.set_state.clone()
        }))
    }

    fn prepare_shutdown(&self, q: Request<PrepareShutdownRequest>) -> Answer<PrepareShutdownReply> {
        let result = self.answer(q, |state| state.shutdown_result)?.into_inner();
        Ok(Response::new(PrepareShutdownReply {
            node: "node-2".into(),
            result: result.into(),
        }))
    }

    fn lock(&self, q: Request<LockRequest>) -> Answer<TrustReply> {
        let refused = self.0.lock().unwrap().refuse_lock.clone();
        let answer = self.answer(q, |_| TrustReply::default());
        refused.map_or(answer, Err)
    }

    fn apply(&self, q: Request<ApplyRequest>) -> Answer<ApplyReply> {
        self.lost(self.answer(q, |state| state.apply.clone()))
    }

    fn backup(&self, q: Request<BackupRequest>) -> Answer<BackupReply> {
        self.answer(q, |_| BackupReply {
            content: b"facts".to_vec(),
            cluster: "print".into(),
        })
    }

    fn create_token(&self, q: Request<CreateTokenRequest>) -> Answer<CreateTokenReply> {
        self.answer(q, |_| CreateTokenReply {
            token: "ha1-token".into(),
            id: "0a".into(),
            expires_ms: 0,
        })
    }

    fn tokens(&self, q: Request<TokensRequest>) -> Answer<TokensReply> {
        let token = |id: &str, state: &str| TokenInfo {
            id: id.into(),
            role: "server".into(),
            state: state.into(),
            by: "root on node-1".into(),
            ..Default::default()
        };
        self.answer(q, |state| TokensReply {
            may_be_old: state.may_be_old.clone(),
            tokens: vec![token("0a", "open"), token("0b", "used")],
        })
    }

    fn revoke_token(&self, q: Request<RevokeTokenRequest>) -> Answer<TrustReply> {
        self.answer(q, |_| TrustReply {
            message: "token 0a revoked".into(),
        })
    }

    fn add_user(&self, q: Request<AddUserRequest>) -> Answer<RenewReply> {
        self.answer(q, |_| RenewReply {
            endpoints: vec!["10.0.0.1:7400".into()],
            cluster: "print".into(),
            ..Default::default()
        })
    }

    fn users(&self, q: Request<UsersRequest>) -> Answer<UsersReply> {
        self.answer(q, |state| UsersReply {
            may_be_old: state.may_be_old.clone(),
            users: vec![UserInfo {
                sign_in: false,
                directory: false,
                name: "alice".into(),
                role: "viewer".into(),
                since_ms: 0,
                by: String::new(),
                journal: true,
            }],
        })
    }

    fn set_user(&self, q: Request<SetUserRequest>) -> Answer<TrustReply> {
        self.answer(q, |_| TrustReply {
            message: "user bob saved".into(),
        })
    }

    fn remove_user(&self, q: Request<RemoveUserRequest>) -> Answer<TrustReply> {
        self.answer(q, |_| TrustReply {
            message: "user alice removed".into(),
        })
    }

    fn authorities(&self, q: Request<AuthoritiesRequest>) -> Answer<AuthoritiesReply> {
        self.answer(q, |state| {
            let signing = AuthorityInfo {
                fingerprint: "ab".repeat(32),
                stage: "signing".into(),
                shown_by: vec!["node-1".into()],
                ..Default::default()
            };
            AuthoritiesReply {
                may_be_old: state.may_be_old.clone(),
                authorities: vec![signing],
                waiting_for: state.waiting_for.pop().into_iter().collect(),
            }
        })
    }

    fn retire_authority(&self, q: Request<RetireAuthorityRequest>) -> Answer<TrustReply> {
        self.answer(q, |_| TrustReply {
            message: "CA abababab is no longer trusted".into(),
        })
    }

    fn config_history(&self, q: Request<ConfigHistoryRequest>) -> Answer<ConfigHistoryReply> {
        let version = q.get_ref().version;
        self.answer(q, |state| {
            let mut versions = state.history.clone();
            versions.retain(|v| version == 0 || v.version == version);
            if version == 0 {
                versions.iter_mut().for_each(|v| v.text.clear());
            }
            ConfigHistoryReply {
                versions,
                may_be_old: state.may_be_old.clone(),
            }
        })
    }

    fn remove_member(&self, q: Request<RemoveMemberRequest>) -> Answer<MemberReply> {
        self.answer(q, |_| MemberReply {
            message: "node-3 has left".into(),
        })
    }

    fn whereis(&self, q: Request<WhereisRequest>) -> Answer<WhereisReply> {
        self.answer(q, |state| WhereisReply {
            may_be_old: state.may_be_old.clone(),
            bindings: state.bindings.clone(),
            pins: state.pins.clone(),
            direct: state.direct.clone(),
            ..WhereisReply::default()
        })
    }

    fn endpoints(&self, q: Request<EndpointsRequest>) -> Answer<EndpointsReply> {
        let frontend = q.get_ref().frontend.clone();
        self.answer(q, |_| EndpointsReply {
            frontend,
            endpoints: vec![Endpoint {
                address: "10.0.0.100".to_owned(),
                ..Endpoint::default()
            }],
            ..EndpointsReply::default()
        })
    }

    fn offers(&self, q: Request<OffersRequest>) -> Answer<OffersReply> {
        self.answer(q, |state| OffersReply {
            nodes: state.offers.clone(),
        })
    }

    fn erase_journal(&self, q: Request<EraseJournalRequest>) -> Answer<EraseJournalReply> {
        let clients = q.get_ref().client.clone();
        let waiting_for = vec!["node-3".to_owned()];
        self.answer(q, |_| EraseJournalReply {
            clients,
            waiting_for,
        })
    }

    fn events(&self, q: Request<EventsRequest>) -> Answer<Items<EventRecord>> {
        self.answer(q, |state| {
            let events: Vec<_> = state.events.iter().cloned().map(Ok).collect();
            tokio_stream::iter(events)
        })
    }

    fn page_link(&self, q: Request<PageLinkRequest>) -> Answer<PageLinkReply> {
        self.answer(q, |_| PageLinkReply {
            url: "https://node-1:8404/enter/once".to_owned(),
            expires_ms: 1,
        })
    }

    fn page(&self, q: Request<PageRequest>) -> Answer<Items<PagePiece>> {
        let target = q.get_ref().target.clone();
        self.answer(q, |_| {
            let piece = |(status, body): (u32, String)| PagePiece {
                status,
                body: body.into_bytes(),
                ..PagePiece::default()
            };
            let pieces = [(200, String::new()), (0, format!("this is {target}"))];
            tokio_stream::iter(pieces.map(piece).map(Ok).to_vec())
        })
    }
}
