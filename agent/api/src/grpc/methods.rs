//! One row per RPC, from which the permission table and the `Control` implementation are derived.
//!
//! A row reads `Name method(Request) -> Reply: PERMISSION effect place handler;`.
//!
//! | column | value | meaning |
//! |---|---|---|
//! | effect | `read` | changes nothing |
//! | | `change`, `audited` | a change, or a read that is logged: `by` is set to the caller |
//! | | `unattributed` | a change that a node requests; the message has no `by` |
//! | place | `leader` | runs on the leader; a follower forwards the request |
//! | | `owner` | like `leader`, but a node that serves without quorum answers too |
//! | | `survivor` | like `leader`, but a survivor serves its local administrator; the handler also gets a `Destination` |
//! | | `local` | runs on the node that receives it |
//! | | `custom` | the handler, a method of `ControlService`, decides |
//! | handler | `topic.method` | `async fn(&self, Request)` on that field of `Api` |
//! | | `module::function` | `async fn(&Context, Request)` |

use super::control::{ControlService, Origin, ReplyStream, RpcResult, forward};
use crate::permissions::Permission;
use crate::{actions, admin, direct, trust, web_access};
use futures_util::future::BoxFuture;
use ha_core::state::trust::Access;
use ha_proto::control::control_server::Control;
use ha_proto::control::*;
use tonic::{Request, Response};

const ANYONE: Permission = Permission::Open;
const MEMBER: Permission = Permission::Member;
const VIEWER: Permission = Permission::Access(Access::Viewer);
const OPERATOR: Permission = Permission::Access(Access::Operator);
const ADMIN: Permission = Permission::Access(Access::Admin);
const HISTORY: Permission = Permission::Journal;

/// The permission for a request path, or `None` if there is no such RPC.
pub fn permission_for(path: &str) -> Option<Permission> {
    let short = path.rsplit_once('.').map_or(path, |(_, short)| short);
    let row = TABLE.iter().find(|(name, _)| *name == short);
    row.map(|(_, needed)| *needed)
}

macro_rules! attributed {
    (change $($rest:tt)*) => { attributed!(audited $($rest)*) };
    (audited $service:ident $origin:ident $r:ident) => {{
        let mut message = $r.into_inner();
        $service.attribute(&$origin, &mut message.by)?;
        message
    }};
    (unattributed $($rest:tt)*) => { attributed!(read $($rest)*) };
    (read $service:ident $origin:ident $r:ident) => { $r.into_inner() };
}

macro_rules! dispatch {
    (owner $name:ident $service:ident $origin:ident $r:ident $($handler:tt)+) => {
        match $service.owner(&$origin).await? {
            Some(owner) => forward(&owner, stringify!($name), &$origin, $r).await,
            None => dispatch!(local $name $service $origin $r $($handler)+),
        }
    };
    (survivor $name:ident $service:ident $origin:ident $r:ident $topic:ident . $method:ident) => {
        match $service.leader_or_survivor(&$origin).await? {
            (Some(leader), _) => forward(&leader, stringify!($name), &$origin, $r).await,
            (None, to) => Ok(Response::new($service.api.$topic.$method($r, to).await?)),
        }
    };
    (survivor $name:ident $service:ident $origin:ident $r:ident $($function:ident)::+) => {
        match $service.leader_or_survivor(&$origin).await? {
            (Some(leader), _) => forward(&leader, stringify!($name), &$origin, $r).await,
            (None, to) => Ok(Response::new($($function)::+(&$service.api.cx, $r, to).await?)),
        }
    };
    (leader $name:ident $service:ident $origin:ident $r:ident $($handler:tt)+) => {
        match $service.leader(&$origin).await? {
            Some(leader) => forward(&leader, stringify!($name), &$origin, $r).await,
            None => dispatch!(local $name $service $origin $r $($handler)+),
        }
    };
    (local $name:ident $service:ident $origin:ident $r:ident $topic:ident . $method:ident) => {
        Ok(Response::new($service.api.$topic.$method($r).await?))
    };
    (local $name:ident $service:ident $origin:ident $r:ident $($function:ident)::+) => {
        Ok(Response::new($($function)::+(&$service.api.cx, $r).await?))
    };
    (custom $name:ident $service:ident $origin:ident $r:ident $method:ident) => {
        $service.$method(&$origin, $r).await
    };
}

macro_rules! methods {
    ($($name:ident $rpc:ident($request:ty) -> $reply:ty:
       $permission:ident $effect:ident $place:ident $($handler:ident)::+ $(. $method:ident)?;)*) => {
        /// Every RPC of both services as `Service/Name`, with the permission that it requires.
        pub const TABLE: &[(&str, Permission)] = &[
            ("Consensus/AppendEntries", MEMBER),
            ("Consensus/Vote", MEMBER),
            ("Consensus/PreVote", MEMBER),
            ("Consensus/TransferLeader", MEMBER),
            ("Consensus/InstallSnapshot", MEMBER),
            ("Consensus/Lease", MEMBER),
            ("Consensus/Heartbeats", MEMBER),
            ("Consensus/Release", MEMBER),
            ("Consensus/Merge", MEMBER),
            ("Consensus/CarryOver", MEMBER),
            ("Consensus/Evidence", MEMBER),
            ("Consensus/JobList", MEMBER),
            ("Consensus/Jobs", MEMBER),
            ("Consensus/History", MEMBER),
            ("Consensus/Beacon", MEMBER),
            // The handler checks the certificate itself, because it also answers removed nodes.
            ("Consensus/Meet", ANYONE),
            $((concat!("Control/", stringify!($name)), $permission),)*
        ];

        impl Control for ControlService {
            type AuditStream = ReplyStream<AuditPiece>;
            type EventsStream = ReplyStream<EventRecord>;
            type PageStream = ReplyStream<PagePiece>;

            $(fn $rpc<'s: 'f, 'f>(&'s self, request: Request<$request>) -> BoxFuture<'f, RpcResult<$reply>>
            where
                Self: 'f,
            {
                // This function has none of the lifetime bounds of `async_trait`, so the compiler can
                // reuse its `Send` and `Sync` checks for all methods.
                fn handle(service: &ControlService, request: Request<$request>) -> BoxFuture<'_, RpcResult<$reply>> {
                    Box::pin(async move {
                        #[allow(unused_variables, reason = "a local read only needs the validation")]
                        let origin = Origin::of(&request)?;
                        let r = attributed!($effect service origin request);
                        dispatch!($place $name service origin r $($handler)::+ $(. $method)?)
                    })
                }
                handle(self, request)
            })*
        }
    };
}

methods! {
    // Status and monitoring
    Status status(StatusRequest) -> StatusReply: VIEWER read custom best_status;
    Events events(EventsRequest) -> ReplyStream<EventRecord>: VIEWER read custom stream_events;
    ExplainVip explain_vip(ExplainVipRequest) -> ExplainVipReply: VIEWER read custom best_explanation;
    Failovers failovers(FailoversRequest) -> FailoversReply: VIEWER read local failovers.failovers;
    Outages outages(OutagesRequest) -> OutagesReply: VIEWER read local outage_history.outages;
    ReportOutages report_outages(ReportOutagesRequest) -> ReportOutagesReply: MEMBER unattributed local outage_history.report_outages;
    Endpoints endpoints(EndpointsRequest) -> EndpointsReply: VIEWER read local admin::sessions::endpoints;
    Stats stats(StatsRequest) -> StatsReply: VIEWER read owner stats.stats;
    ClearCounters clear_counters(ClearCountersRequest) -> ClearCountersReply: OPERATOR change leader counters.clear_counters;
    Numbers numbers(NumbersRequest) -> NumbersReply: MEMBER unattributed custom receive_counters;

    // Maintenance
    Maintain maintain(MaintainRequest) -> MaintainReply: OPERATOR change custom maintain_on_owner;
    PreviewMaintenance preview_maintenance(MaintainRequest) -> MaintainReply: VIEWER read custom best_preview;
    SetState set_state(SetStateRequest) -> SetStateReply: OPERATOR change survivor admin::set_state;
    Adjust adjust(AdjustRequest) -> AdjustReply: OPERATOR change survivor admin::adjust;
    Lock lock(LockRequest) -> TrustReply: OPERATOR change leader admin::lock;
    Plan plan(PlanRequest) -> PlanReply: OPERATOR change leader admin::plan;
    PrepareShutdown prepare_shutdown(PrepareShutdownRequest) -> PrepareShutdownReply: OPERATOR change local admin::prepare_shutdown;
    MoveLeader move_leader(MoveLeaderRequest) -> MoveLeaderReply: OPERATOR change leader admin::leadership::move_leader;

    // Failover drill
    DrillSurvey drill_survey(DrillSurveyRequest) -> DrillSurveyReply: ADMIN read leader drills.drill_survey;
    DrillStep drill_step(DrillStepRequest) -> DrillStepReply: ADMIN change leader drills.drill_step;
    DrillResult drill_result(DrillResultRequest) -> DrillResultReply: ADMIN audited leader drills.drill_result;
    DrillOnNode drill_on_node(DrillOnNodeRequest) -> DrillOnNodeReply: MEMBER read local drills.drill_on_node;
    StoreDrillReport store_drill_report(StoreDrillReportRequest) -> StoreDrillReportReply: ADMIN change leader crate::drill::reports::store;
    DrillReports drill_reports(DrillReportsRequest) -> DrillReportsReply: VIEWER read local crate::drill::reports::list;

    // Sessions and the connection history
    Sessions sessions(SessionsRequest) -> SessionsReply: VIEWER read owner sessions.list;
    EndSessions end_sessions(EndSessionsRequest) -> EndSessionsReply: OPERATOR change leader sessions.end;
    DirectSessionsOfNode direct_sessions_of_node(DirectSessionsRequest) -> SessionsReply: MEMBER read local direct::local::sessions;
    EndDirectSessionsOfNode end_direct_sessions_of_node(DirectSessionsRequest) -> EndSessionsReply: MEMBER unattributed local direct::local::end_sessions;
    ShareConnections share_connections(ShareConnectionsRequest) -> ShareConnectionsReply: MEMBER unattributed local tickles.share_connections;
    ClosedPorts closed_ports(ClosedPortsRequest) -> ClosedPortsReply: MEMBER read local closed_ports.answer;
    Whereis whereis(WhereisRequest) -> WhereisReply: VIEWER read owner sessions.whereis;
    Devices devices(DevicesRequest) -> DevicesReply: VIEWER read owner sessions.devices;
    Tables tables(TablesRequest) -> TablesReply: VIEWER read owner admin::sticky::tables;
    Unbind unbind(UnbindRequest) -> UnbindReply: OPERATOR change leader admin::sticky::unbind;
    Pin pin(PinRequest) -> PinReply: OPERATOR change leader admin::sticky::pin;
    Unpin unpin(PinRequest) -> PinReply: OPERATOR change leader admin::sticky::unpin;
    Rebalance rebalance(RebalanceRequest) -> RebalanceReply: OPERATOR change leader crate::rebalance::rebalance;
    Journal journal(JournalRequest) -> JournalReply: HISTORY audited custom merged_journal;
    JournalOfNode journal_of_node(JournalRequest) -> JournalReply: MEMBER read local journal.journal_of_node;
    EraseJournal erase_journal(EraseJournalRequest) -> EraseJournalReply: ADMIN change leader journal.erase_journal;

    // Configuration
    Apply apply(ApplyRequest) -> ApplyReply: ADMIN change leader config.apply;
    Diff diff(ApplyRequest) -> ApplyReply: VIEWER read custom dry_run;
    CheckConfigOnNode check_config_on_node(CheckConfigRequest) -> CheckConfigReply: MEMBER read local node_checks.check_config_on_node;
    Rollback rollback(RollbackRequest) -> ApplyReply: ADMIN change leader config.rollback;
    ConfigHistory config_history(ConfigHistoryRequest) -> ConfigHistoryReply: VIEWER read custom config_history_for_role;
    SetSecret set_secret(SetSecretRequest) -> TrustReply: ADMIN change leader trust::secrets::set_secret;
    Secrets secrets(SecretsRequest) -> SecretsReply: ADMIN read leader trust::secrets::secrets;
    RemoveSecret remove_secret(RemoveSecretRequest) -> TrustReply: ADMIN change leader trust::secrets::remove_secret;

    // Membership. A joining node has no certificate yet; `Join` checks its token.
    Reach reach(ReachRequest) -> ReachReply: ANYONE read custom reach_caller;
    Join join(JoinRequest) -> JoinReply: ANYONE unattributed custom rate_limited_join;
    PromoteMember promote_member(PromoteMemberRequest) -> MemberReply: ADMIN change leader membership.promote_member;
    RemoveMember remove_member(RemoveMemberRequest) -> MemberReply: ADMIN change custom remove_via_successor;
    Backup backup(BackupRequest) -> BackupReply: ADMIN audited survivor backups.backup;
    Recover recover(RecoverRequest) -> RecoverReply: ADMIN change custom recover_locally;
    ServeAlone serve_alone(ServeAloneRequest) -> MemberReply: ADMIN change custom serve_alone_locally;

    // Access control
    CreateToken create_token(CreateTokenRequest) -> CreateTokenReply: ADMIN change leader trust::create_token;
    Tokens tokens(TokensRequest) -> TokensReply: ADMIN read leader trust::tokens;
    RevokeToken revoke_token(RevokeTokenRequest) -> TrustReply: ADMIN change leader trust::revoke_token;
    AddUser add_user(AddUserRequest) -> RenewReply: ADMIN change leader trust::add_user;
    Users users(UsersRequest) -> UsersReply: ADMIN read leader trust::users;
    RemoveUser remove_user(RemoveUserRequest) -> TrustReply: ADMIN change leader trust::remove_user;
    SetUser set_user(SetUserRequest) -> TrustReply: ADMIN change leader sign_ins.set_user;
    ChangePassword change_password(ChangePasswordRequest) -> TrustReply: VIEWER change custom change_own_password;
    RecordSignIns record_sign_ins(RecordSignInsRequest) -> RecordSignInsReply: MEMBER unattributed local sign_ins.record_sign_ins;
    Renew renew(RenewRequest) -> RenewReply: VIEWER read custom renew_own;
    Authorities authorities(AuthoritiesRequest) -> AuthoritiesReply: VIEWER read leader trust::authorities::authorities;
    RotateAuthority rotate_authority(RotateAuthorityRequest) -> TrustReply: ADMIN change leader trust::authorities::rotate_authority;
    RetireAuthority retire_authority(RetireAuthorityRequest) -> TrustReply: ADMIN change leader trust::authorities::retire_authority;
    AuditBundle audit_bundle(AuditBundleRequest) -> TrustReply: VIEWER audited leader crate::bundle::audit;
    Audit audit(AuditRequest) -> ReplyStream<AuditPiece>: VIEWER read custom stream_audit_log;

    // Actions and checks. `Copies` is not for viewers, because application files may be confidential.
    Offers offers(OffersRequest) -> OffersReply: VIEWER read custom all_offers;
    OffersOfNode offers_of_node(OffersRequest) -> NodeOffers: MEMBER read local actions::offers_of_node;
    Copies copies(CopiesRequest) -> CopiesReply: OPERATOR read custom all_copies;
    CopyOfNode copy_of_node(CopiesRequest) -> SameCopy: MEMBER read local cross_checks.copy_of_node;

    // Notifications
    Notifies notifies(NotifiesRequest) -> NotifiesReply: VIEWER read leader notify.notifies;
    NotifyAttempts notify_attempts(NotifiesRequest) -> NotifyAttemptsReply: VIEWER read local notify.attempts;
    NotifyAttemptsOfNode notify_attempts_of_node(NotifiesRequest) -> NotifyAttemptsReply: MEMBER read local notify.attempts_of_node;
    NotifyTest notify_test(NotifyTestRequest) -> NotifyTestReply: OPERATOR change leader notify.notify_test;
    NotifyEnded notify_ended(NotifyEndedRequest) -> NotifyEndedReply: MEMBER unattributed custom receive_delivery;

    // Web UI. Each request that it makes is authorised separately.
    PageLink page_link(PageLinkRequest) -> PageLinkReply: VIEWER read custom web_link;
    Page page(PageRequest) -> ReplyStream<PagePiece>: VIEWER read custom web_request;
    EnableWebUi enable_web_ui(EnableWebUiRequest) -> TrustReply: ADMIN change leader web_access::settings::enable;
    DisableWebUi disable_web_ui(DisableWebUiRequest) -> TrustReply: ADMIN change leader web_access::settings::disable;
    WebUiStatus web_ui_status(WebUiStatusRequest) -> WebUiStatusReply: OPERATOR read owner web_access.status;
    WebUiOnNode web_ui_on_node(WebUiOnNodeRequest) -> WebUiOnNodeReply: MEMBER read local web_access.on_node;
}
