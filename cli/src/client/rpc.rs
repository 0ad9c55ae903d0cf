//! One method of [`Cluster`] for each RPC of the control API.
//!
//! The methods add the caller's identity to the request. A returned `String` is the cluster's
//! confirmation message, unless stated otherwise.

use std::time::Duration;

use ha_admin_client::maintenance;
use ha_config::cluster_file::{FILE_MAX, parse_cluster};
use ha_proto::control::*;
use serde::Serialize;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Streaming};

use super::{CallError, Client, Cluster, Retry, caller_identity, refusal};
use crate::exit::{Exit, Failure};

/// Maximum size of a large reply, in bytes, such as a backup or a page with thousands of servers.
const LARGE_REPLY_MAX: usize = 64 << 20;
/// Timeout for a connection history query. An unreachable node takes 4 s.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(15);
/// A recovery waits for the lost nodes, writes all sticky sessions and holds an election.
const RECOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// A busy leader hashes a password slowly, because it does so at low priority.
const PASSWORD_TIMEOUT: Duration = Duration::from_secs(15);
/// The agent answers within 5 s after its wait, even if jobs are still open.
const SHUTDOWN_TIMEOUT: Duration = ha_os::service::JOBS_WAIT.saturating_add(Duration::from_secs(8));

/// The result of `apply`, `diff` and `rollback`.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Applied {
    /// Whether the configuration was applied. The reply alone does not say.
    pub applied: bool,
    /// The active version afterwards, the changes and any errors.
    #[serde(flatten)]
    pub reply: ApplyReply,
}

/// The closure that makes one attempt at an RPC.
macro_rules! rpc {
    ($name:ident) => {
        async |mut client: Client, request| client.$name(request).await
    };
}

/// Defines the methods for read-only RPCs whose arguments are the fields of the request.
macro_rules! queries {
    ($($(#[$doc:meta])* $name:ident($($arg:ident: $type:ty),*): $request:ident -> $reply:ty;)*) => {$(
        $(#[$doc])*
        pub async fn $name(&mut self, $($arg: $type),*) -> Result<$reply, Failure> {
            let call = async |c: Client, q| c.max_decoding_message_size(LARGE_REPLY_MAX).$name(q).await;
            self.call_any(Retry::Idempotent, $request { $($arg),* }, call).await
        }
    )*};
}

/// Like `queries!`, for changes that return only a confirmation message.
macro_rules! commands {
    ($($(#[$doc:meta])* $name:ident($($arg:ident: $type:ty),*): $request:ident;)*) => {$(
        $(#[$doc])*
        pub async fn $name(&mut self, $($arg: $type),*) -> Result<String, Failure> {
            let body = $request { $($arg,)* ..Default::default() };
            Ok(self.change(body, rpc!($name)).await?.message)
        }
    )*};
}

impl Cluster {
    queries! {
        status(): StatusRequest -> StatusReply;
        /// Lists sessions. An empty filter matches all, and a `limit` of 0 is unlimited.
        sessions(client: String, server: String, limit: u32): SessionsRequest -> SessionsReply;
        /// A client's sticky sessions and pins.
        whereis(client: String): WhereisRequest -> WhereisReply;
        endpoints(frontend: String): EndpointsRequest -> EndpointsReply;
        /// A sign-in link to the responding agent's web UI.
        page_link(): PageLinkRequest -> PageLinkReply;
        /// One failover report by number, or all with 0.
        failovers(number: u64): FailoversRequest -> FailoversReply;
        /// Explains the placement of a virtual IP, or of all if `name` is empty.
        explain_vip(name: String): ExplainVipRequest -> ExplainVipReply;
        /// Fetches one version with its text, or with 0 all retained versions without their text.
        config_history(version: u64): ConfigHistoryRequest -> ConfigHistoryReply;
        /// Lists join tokens in any state.
        tokens(): TokensRequest -> TokensReply;
        users(): UsersRequest -> UsersReply;
        /// Lists the CAs and the nodes that have not completed a rotation.
        authorities(): AuthoritiesRequest -> AuthoritiesReply;
        secrets(): SecretsRequest -> SecretsReply;
        web_ui_status(check_nodes: bool): WebUiStatusRequest -> WebUiStatusReply;
        /// What each node can do in a drill. With `quick`, `cannot_kill` is not valid.
        drill_survey(quick: bool): DrillSurveyRequest -> DrillSurveyReply;
        drill_reports(): DrillReportsRequest -> DrillReportsReply;
        /// The outages of one service, or of all if `service` is empty.
        outages(since_ms: u64, until_ms: u64, service: String): OutagesRequest -> OutagesReply;
        /// The notification channels and their queues.
        notifies(): NotifiesRequest -> NotifiesReply;
    }

    /// The actions and services of each node.
    pub async fn offers(&mut self) -> Result<OffersReply, Failure> {
        self.offers_of(OffersRequest::default()).await
    }

    pub async fn offers_of(&mut self, body: OffersRequest) -> Result<OffersReply, Failure> {
        self.call_any(Retry::Idempotent, body, rpc!(offers)).await
    }

    commands! {
        remove_member(node: String, force: bool): RemoveMemberRequest;
        promote_member(node: String): PromoteMemberRequest;
        revoke_token(id: String): RevokeTokenRequest;
        remove_user(name: String, force: bool): RemoveUserRequest;
        rotate_authority(): RotateAuthorityRequest;
        /// Stops trusting the old CA. `force` proceeds even if that locks nodes out.
        retire_authority(force: bool): RetireAuthorityRequest;
        set_secret(name: String, value: Vec<u8>): SetSecretRequest;
        /// Fails if the configuration still uses the secret.
        remove_secret(name: String): RemoveSecretRequest;
        disable_web_ui(): DisableWebUiRequest;
    }

    /// Enables the web UI on the nodes, or changes its settings.
    pub async fn enable_web_ui(&mut self, body: EnableWebUiRequest) -> Result<(), Failure> {
        self.change(body, rpc!(enable_web_ui)).await.map(drop)
    }

    /// Takes a target out of service, or returns it.
    pub async fn maintain(&mut self, body: MaintainRequest) -> Result<MaintainReply, Failure> {
        let call = async |c: Client, q| {
            maintenance::call(c.max_decoding_message_size(LARGE_REPLY_MAX), q).await
        };
        self.change(body, call).await
    }

    /// Says what [`Cluster::maintain`] would do, or how far it is.
    pub async fn preview(&mut self, body: MaintainRequest) -> Result<MaintainReply, Failure> {
        let call = async |c: Client, q| {
            maintenance::preview(c.max_decoding_message_size(LARGE_REPLY_MAX), q).await
        };
        self.call_any(Retry::Idempotent, body, call).await
    }

    /// Changes an override or a weight, or controls an action or a hook.
    pub async fn adjust(&mut self, body: AdjustRequest) -> Result<AdjustReply, Failure> {
        self.change(body, rpc!(adjust)).await
    }

    /// Clears a client's sticky sessions and returns their servers.
    pub async fn unbind(&mut self, client: String) -> Result<Vec<String>, Failure> {
        let body = UnbindRequest {
            client,
            ..Default::default()
        };
        Ok(self.change(body, rpc!(unbind)).await?.servers)
    }

    pub async fn rebalance(&mut self, body: RebalanceRequest) -> Result<Vec<Spread>, Failure> {
        Ok(self.change(body, rpc!(rebalance)).await?.spreads)
    }

    /// Pins clients to `BACKEND/SERVER`, or unpins them from `BACKEND`. Returns the normalised
    /// network.
    pub async fn pin(
        &mut self,
        clients: String,
        target: String,
        pinned: bool,
    ) -> Result<String, Failure> {
        let body = PinRequest {
            clients,
            target,
            ..Default::default()
        };
        let reply = if pinned {
            self.change(body, rpc!(pin)).await?
        } else {
            self.change(body, rpc!(unpin)).await?
        };
        Ok(reply.clients)
    }

    /// Acquires or renews the maintenance lock. A `ttl_ms` of 0 releases it.
    pub async fn lock(
        &mut self,
        owner: String,
        purpose: String,
        ttl_ms: u64,
    ) -> Result<(), Failure> {
        let body = LockRequest {
            owner,
            purpose,
            ttl_ms,
            release: ttl_ms == 0,
            ..Default::default()
        };
        self.change(body, rpc!(lock)).await.map(drop)
    }

    /// Transfers leadership, to any eligible node if `to` is empty. It happens only if `from` still
    /// leads in `expect_term`, so a repeated or late attempt has no effect.
    pub async fn move_leader_from(
        &mut self,
        from: String,
        expect_term: u64,
        to: String,
    ) -> Result<MoveLeaderReply, Failure> {
        let body = MoveLeaderRequest {
            to,
            by: caller_identity(),
            from,
            expect_term,
        };
        self.call_any(Retry::Deduplicated, body, rpc!(move_leader))
            .await
    }

    /// The cluster ignores a report that it already has, so a repeated attempt has no effect.
    pub async fn store_drill_report(
        &mut self,
        body: StoreDrillReportRequest,
    ) -> Result<StoreDrillReportReply, Failure> {
        let by = caller_identity();
        let body = StoreDrillReportRequest { by, ..body };
        self.call_any(Retry::Idempotent, body, rpc!(store_drill_report))
            .await
    }

    /// Starts a step of a drill. The request names the epoch, so a repeated attempt has no effect.
    pub async fn drill_step(&mut self, body: DrillStepRequest) -> Result<DrillStepReply, Failure> {
        let by = caller_identity();
        let body = DrillStepRequest { by, ..body };
        self.call_any(Retry::Deduplicated, body, rpc!(drill_step))
            .await
    }

    /// Ends the step that began in `epoch`, and tests the new owner.
    pub async fn drill_result(
        &self,
        drill: String,
        epoch: u64,
    ) -> Result<DrillResultReply, Failure> {
        let mut patient = self.clone();
        patient.extend_timeout(ha_admin_client::drill::RESULT_TIMEOUT);
        let by = caller_identity();
        let body = DrillResultRequest { drill, epoch, by };
        patient
            .call_any(Retry::Idempotent, body, rpc!(drill_result))
            .await
    }

    /// Queries the connection history of all nodes.
    pub async fn journal(&mut self, body: JournalRequest) -> Result<JournalReply, Failure> {
        self.extend_timeout(HISTORY_TIMEOUT);
        let body = JournalRequest {
            by: caller_identity(),
            ..body
        };
        self.call_any(Retry::Idempotent, body, rpc!(journal)).await
    }

    /// Each node's copy for a consistency check.
    pub async fn copies(&mut self, name: String) -> Result<CopiesReply, Failure> {
        let call = async |c: Client, q| {
            let mut c = c.max_decoding_message_size(LARGE_REPLY_MAX);
            c.copies(q).await
        };
        self.call_any(Retry::Idempotent, CopiesRequest { name }, call)
            .await
    }

    /// Erases clients from the connection history of all nodes.
    pub async fn erase_journal(&mut self, client: String) -> Result<EraseJournalReply, Failure> {
        let body = EraseJournalRequest {
            client,
            ..Default::default()
        };
        self.change(body, rpc!(erase_journal)).await
    }

    /// Streams events since `since_ms` (0 for all), with at most `limit` past events (0 for all).
    pub async fn events(
        &mut self,
        since_ms: u64,
        grep: String,
        follow: bool,
        limit: u32,
    ) -> Result<impl Stream<Item = Result<EventRecord, Failure>> + Unpin + use<>, Failure> {
        let body = EventsRequest {
            since_ms,
            grep,
            follow,
            limit,
        };
        // A fresh request drops the gRPC deadline, so the timeout covers only the first reply.
        let call = async |mut c: Client, q: Request<EventsRequest>| {
            c.events(Request::new(q.into_inner())).await
        };
        let stream = self.call_any(Retry::Idempotent, body, call).await?;
        Ok(stream.map(|item| item.map_err(|status| refusal(&status))))
    }

    /// Forwards a web UI request. Forms carry a request ID, so a retry is applied once.
    pub async fn page(&mut self, body: PageRequest) -> Result<Streaming<PagePiece>, Failure> {
        let retry = match body.method.as_str() {
            "POST" => Retry::Deduplicated,
            _ => Retry::Idempotent,
        };
        // Pages stream updates, so the timeout covers only the first reply.
        let call = async |c: Client, q: Request<PageRequest>| {
            let mut c = c.max_decoding_message_size(LARGE_REPLY_MAX);
            c.page(Request::new(q.into_inner())).await
        };
        self.call_any(retry, body, call).await
    }

    /// Empties the responding agent's machine for a shutdown, or cancels that. It does not wait for a
    /// leader, and does not try again after a timeout.
    pub async fn prepare_shutdown(mut self, cancel: bool) -> Result<PrepareShutdownReply, Failure> {
        if !cancel {
            self.timeout = SHUTDOWN_TIMEOUT;
        }
        let body = || PrepareShutdownRequest {
            by: caller_identity(),
            cancel,
        };
        let call = rpc!(prepare_shutdown);
        match self.try_each_address(Retry::UnlessSlow, &body, &call).await {
            Ok(reply) => Ok(reply),
            Err(
                CallError::Transient(failure)
                | CallError::InDoubt(failure)
                | CallError::Fatal(failure),
            ) => Err(failure),
        }
    }

    /// The node of the responding agent. The status names the leader instead, but the head of the
    /// audit log is local, also without quorum.
    pub async fn node_name(&mut self) -> Result<String, Failure> {
        let call = async |mut c: Client, q: Request<AuditRequest>| {
            let mut pieces = c.audit(q).await?.into_inner();
            pieces.message().await.map(Response::new)
        };
        let head = self
            .call_any(Retry::Idempotent, AuditRequest {}, call)
            .await?;
        head.map(|head| head.node)
            .ok_or_else(|| Failure::unexpected("the agent did not report its node name"))
    }

    /// Applies an edit of the configuration if `expect_version` is active (0 for any).
    pub async fn apply(
        &mut self,
        text: String,
        file: String,
        expect_version: u64,
    ) -> Result<Applied, Failure> {
        self.send_apply(apply_request(text, file, expect_version, false))
            .await
    }

    /// Like [`Self::apply`], for a file that may be older than the active version. `force` lets it
    /// undo edits.
    pub async fn apply_file(
        &mut self,
        text: String,
        file: String,
        expect_version: u64,
        force: bool,
    ) -> Result<Applied, Failure> {
        let mut body = apply_request(text, file, expect_version, false);
        body.from_file = true;
        body.force = force;
        self.send_apply(body).await
    }

    /// What [`Self::apply_file`] would change.
    pub async fn diff_file(
        &mut self,
        text: String,
        file: String,
        expect_version: u64,
    ) -> Result<Applied, Failure> {
        let mut body = apply_request(text, file, expect_version, true);
        body.from_file = true;
        self.dry_run(body).await
    }

    async fn send_apply(&mut self, body: ApplyRequest) -> Result<Applied, Failure> {
        if body.text.len() > FILE_MAX {
            return self.too_large(&body).await;
        }
        let reply = self.change(body, rpc!(apply)).await;
        Ok(Applied::from(reply.map_err(invalid)?))
    }

    /// What `apply` would change.
    pub async fn diff(
        &mut self,
        text: String,
        file: String,
        expect_version: u64,
    ) -> Result<Applied, Failure> {
        self.dry_run(apply_request(text, file, expect_version, true))
            .await
    }

    /// Like [`Self::diff`], for a rollback, which keeps the timing.
    pub async fn diff_rollback(
        &mut self,
        text: String,
        file: String,
        expect_version: u64,
    ) -> Result<Applied, Failure> {
        let mut body = apply_request(text, file, expect_version, true);
        body.keep_timing = true;
        self.dry_run(body).await
    }

    /// Answers in the agent's place, because gRPC may refuse the request before the agent sees it.
    async fn too_large(&mut self, body: &ApplyRequest) -> Result<Applied, Failure> {
        let found = parse_cluster(&body.file, &body.text)
            .err()
            .unwrap_or_default();
        let problems = found.0.into_iter().map(|p| ConfigProblem {
            file: p.file,
            line: p.line,
            key: p.key,
            found: p.found,
            remedy: p.remedy,
        });
        let problems = problems.collect();
        let version = self.status().await?.config_version;
        Ok(Applied {
            applied: false,
            reply: ApplyReply {
                version,
                problems,
                ..ApplyReply::default()
            },
        })
    }

    async fn dry_run(&mut self, body: ApplyRequest) -> Result<Applied, Failure> {
        if body.text.len() > FILE_MAX {
            return self.too_large(&body).await;
        }
        let reply = self.call_any(Retry::Idempotent, body, rpc!(diff)).await;
        Ok(Applied {
            applied: false,
            reply: reply.map_err(invalid)?,
        })
    }

    /// Restores `version` (0 for the previous one) if `expect_version` is active (0 for any).
    pub async fn rollback(
        &mut self,
        version: u64,
        expect_version: u64,
    ) -> Result<Applied, Failure> {
        let body = RollbackRequest {
            version,
            expect_version,
            ..Default::default()
        };
        let reply = self.change(body, rpc!(rollback)).await?;
        Ok(Applied::from(reply))
    }

    /// Fetches the unencrypted backup contents.
    pub async fn backup(&mut self) -> Result<BackupReply, Failure> {
        let body = BackupRequest {
            by: caller_identity(),
        };
        let call =
            async |c: Client, q| c.max_decoding_message_size(LARGE_REPLY_MAX).backup(q).await;
        self.call_any(Retry::Idempotent, body, call).await
    }

    /// A node that has recovered refuses a repetition.
    pub async fn recover(
        &mut self,
        switched_off: Vec<String>,
        dry_run: bool,
    ) -> Result<RecoverReply, Failure> {
        self.extend_timeout(RECOVER_TIMEOUT);
        let body = RecoverRequest {
            switched_off,
            dry_run,
            by: caller_identity(),
        };
        self.call_any(Retry::UnlessSlow, body, rpc!(recover)).await
    }

    pub async fn serve_alone(&mut self) -> Result<MemberReply, Failure> {
        let body = ServeAloneRequest {
            by: caller_identity(),
        };
        self.call_any(Retry::UnlessSlow, body, rpc!(serve_alone))
            .await
    }

    /// Creates a join token. The reply is the only place where the token appears.
    pub async fn create_token(
        &mut self,
        ttl_ms: u64,
        role: String,
    ) -> Result<CreateTokenReply, Failure> {
        let body = CreateTokenRequest {
            ttl_ms,
            role,
            ..Default::default()
        };
        self.change(body, rpc!(create_token)).await
    }

    /// Adds a user with a certificate or a read-only password.
    pub async fn add_user(&mut self, body: AddUserRequest) -> Result<RenewReply, Failure> {
        self.change(body, rpc!(add_user)).await
    }

    /// Adds or changes a user who signs in to the web UI.
    pub async fn set_user(&mut self, body: SetUserRequest) -> Result<String, Failure> {
        self.extend_timeout(PASSWORD_TIMEOUT);
        Ok(self.change(body, rpc!(set_user)).await?.message)
    }

    /// Renews the caller's certificate from a certificate request (PKCS #10, DER).
    pub async fn renew(&mut self, request: Vec<u8>) -> Result<RenewReply, Failure> {
        let body = RenewRequest {
            request,
            name: String::new(),
        };
        self.call_any(Retry::Idempotent, body, rpc!(renew)).await
    }

    pub async fn notify_test(&mut self, name: String) -> Result<NotifyTestReply, Failure> {
        let by = caller_identity();
        let body = NotifyTestRequest { name, by };
        self.call_any(Retry::UnlessSlow, body, rpc!(notify_test))
            .await
    }

    /// Streams the responding agent's audit log. A chunk may end in the middle of a line.
    pub async fn audit(
        &mut self,
    ) -> Result<impl Stream<Item = Result<AuditPiece, Failure>> + Unpin + use<>, Failure> {
        // A fresh request drops the gRPC deadline, so the timeout covers only the first reply.
        let call = async |mut c: Client, q: Request<AuditRequest>| {
            c.audit(Request::new(q.into_inner())).await
        };
        let stream = self
            .call_any(Retry::Idempotent, AuditRequest {}, call)
            .await?;
        Ok(stream.map(|item| item.map_err(|status| refusal(&status))))
    }
}

fn apply_request(text: String, file: String, expect_version: u64, dry_run: bool) -> ApplyRequest {
    ApplyRequest {
        text,
        file,
        dry_run,
        expect_version,
        by: caller_identity(),
        ..ApplyRequest::default()
    }
}

impl From<ApplyReply> for Applied {
    fn from(reply: ApplyReply) -> Self {
        Applied {
            applied: reply.problems.is_empty(),
            reply,
        }
    }
}

/// An invalid argument here refers to the file, not to the command line.
fn invalid(failure: Failure) -> Failure {
    match failure.exit {
        Exit::Usage => Failure {
            exit: Exit::Invalid,
            ..failure
        },
        _ => failure,
    }
}
