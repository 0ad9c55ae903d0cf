//! Samples of the whole replicated state.

use super::failovers::{failovers, planned, recovery};
use super::hooks::{hook_turn, node_labels};
use super::*;
use ha_core::state::SurvivorPhase;
use ha_core::state::cut_jobs::CutJobs;
use ha_core::state::faults::Faults;
use ha_core::state::restarts::Restart;

/// The result of applying every sample command to a new cluster. All releases must agree on it.
pub(in crate::samples) fn replayed(at: RecordVersion) -> ClusterState {
    let mut state = ClusterState::default();
    let (found, others): (Vec<_>, Vec<_>) = super::commands::commands(at)
        .into_iter()
        .partition(|(name, _)| *name == "found");
    for (_, stamped) in found.into_iter().chain(others) {
        let _ = state.apply(&stamped);
    }
    state
}

/// A state that uses everything that exists at version `at`.
pub(in crate::samples) fn state(at: RecordVersion) -> ClusterState {
    let mut events = EventLog::default();
    let typed = events::typed(at).into_iter().map(EventKind::Typed);
    let web_ui = EventKind::Trust(TrustChange::WebUi("disabled".to_owned()));
    let typed = typed.chain((at.0 >= 3).then_some(web_ui));
    let typed = typed.chain(super::sign_in::events().into_iter().filter(|_| at.0 >= 3));
    for what in events::happened().into_iter().chain(typed) {
        events.add(NOW, what, "alice");
    }
    let typed = events
        .kept()
        .find(|e| matches!(e.what, EventKind::Typed(_)));
    let expired_changes = Vec::from_iter(typed.cloned().map(Arc::new));
    let mut stick = StickIndex::default();
    for (key, entry) in (1..=5).map(binding) {
        stick.put(key, entry, 100);
    }
    let server = |name: &str| ("a".to_owned(), name.to_owned());
    let facts = Facts {
        cluster_id: node(99),
        timing: Timing::Fast,
        drill_reports: super::drills::records(at).into(),
        timing_change: super::timing::change(at),
        availability: super::outage_history::records(at).into(),
        restarts: BTreeMap::from_iter((at >= RecordVersion(6)).then_some((
            node(2),
            Restart {
                since: NOW,
                is_shutting_down: true,
                is_overdue: false,
            },
        ))),
        working_ports: super::cut_jobs::working_ports(at).into(),
        cut_jobs: Arc::new(CutJobs {
            kept: super::cut_jobs::jobs(at).into(),
            dropped_until: Timestamp(u64::from(at >= RecordVersion(7))),
        }),
        faults: Arc::new(Faults {
            kept: Vec::from_iter(super::outage_history::faults(at).into_iter().map(Arc::new)),
        }),
        rebalancings: super::rebalancing::records(at).into(),
        active_version: at,
        members: Arc::new(
            (1..=3)
                .map(|i| (node(i), member(i, Role::Server)))
                .collect(),
        ),
        config: Arc::new(config(at)),
        config_version: 12,
        edit_base: (at >= RecordVersion(7)).then(|| ha_core::state::EditBase {
            version: 9,
            config: Arc::new(config(at)),
        }),
        history: Arc::new(
            [ConfigVersion {
                retiming: super::timing::retiming(at),
                version: 12,
                at: NOW,
                by: "alice".to_owned(),
                text: "[cluster]\nname = \"site\"\n".to_owned(),
                config: Arc::new(ClusterConfig {
                    failback: Failback::Manual,
                    ..config(at)
                }),
            }]
            .into(),
        ),
        server_ids: Arc::new(BTreeMap::from([
            (server("server-1"), ServerId(1)),
            (server("server-2"), ServerId(2)),
        ])),
        next_server_id: 3,
        server_admin: BTreeMap::from([(ServerId(1), admin(AdminState::Maintenance))]),
        node_admin: BTreeMap::from([(node(2), admin(AdminState::Drain))]),
        orders: Arc::new(AdminSequence {
            last: 9,
            nodes: BTreeMap::from([(node(2), 9)]),
            servers: BTreeMap::from([(ServerId(1), 4)]),
        }),
        answers: Arc::new(answers(at)),
        health: Arc::new(BTreeMap::from([(ServerId(1), health())])),
        adjusted: Arc::new(adjusted()),
        pins: Arc::new(
            [(
                ("a".to_owned(), network()),
                PinRecord {
                    server: ServerId(1),
                    since: NOW,
                    by: "eve".to_owned(),
                },
            )]
            .into(),
        ),
        dns: Arc::new(dns()),
        owner: Some(OwnerRecord {
            node: node(1),
            epoch: Epoch(7),
            since: NOW,
            reason: "elected".to_owned(),
        }),
        delivery_cursors: Arc::new(notify::delivery_cursors(at)),
        maintenance: Some(MaintenanceLock {
            owner: "owner".to_owned(),
            purpose: "rolling restart".to_owned(),
            by: "alice".to_owned(),
            since: NOW,
            expires: NOW,
        }),
        trust: Arc::new(trust(at)),
        events: Arc::new(events),
        recovery: Some(recovery(at)),
        node_labels: Arc::new([(node(1), node_labels())].into()),
        hooks: Arc::new([("spoc".to_owned(), hook_turn())].into()),
        incidents: Arc::new(incidents::incidents(at)),
        failovers: Arc::new(failovers()),
        planned: Arc::new(planned()),
        plans_made: 3,
        survivors: match at >= RecordVersion(3) {
            true => SurvivorPhase::On,
            false => SurvivorPhase::Off,
        },
        erasures: Arc::new(erasures()),
        direct: direct::table(at),
        server_index: Default::default(),
        expired_changes: Arc::new(expired_changes),
        has_older_backup: at >= RecordVersion(7),
    };
    ClusterState {
        clock: NOW,
        facts: Arc::new(facts),
        stick,
    }
}

fn trust(at: RecordVersion) -> TrustState {
    let authority = |i: u8, stage| AuthorityRecord {
        fingerprint: digest(i),
        certificate: vec![0x30, i],
        cross: vec![i],
        sealed_key: vec![7; 20],
        stage,
        since: NOW,
    };
    let token = |used, revoked| TokenRecord {
        secret: digest(3),
        role: Role::Server,
        expires: NOW,
        made: NOW,
        by: "alice".to_owned(),
        used,
        revoked,
    };
    let user = UserRecord {
        access: Access::Viewer,
        journal: true,
        key: digest(5),
        password: (at.0 >= 3).then(|| vec![8; 20]),
        sessions: BTreeMap::from_iter((at.0 >= 3).then_some((digest(7), super::sign_in::SESSION))),
        groups: Vec::from_iter((at.0 >= 5).then(super::sign_in::group)),
        since: NOW,
        by: "root".to_owned(),
    };
    TrustState {
        generation: 3,
        authorities: vec![
            authority(1, RotationStage::Leaving),
            authority(2, RotationStage::Signing),
            authority(3, RotationStage::Spreading),
        ],
        tokens: BTreeMap::from([
            ("0a1b".to_owned(), token(Some((node(3), digest(4))), false)),
            ("0a1c".to_owned(), token(None, true)),
        ]),
        users: BTreeMap::from([("alice".to_owned(), user)]),
        removed: BTreeMap::from([(node(9), NOW)]),
        web_ui: super::web_ui::state(at),
        directory_epoch: u64::from(at.0 >= 5),
        secrets: BTreeMap::from([(
            "smtp".to_owned(),
            SecretRecord {
                sealed: vec![9; 30],
                since: NOW,
                by: "alice".to_owned(),
            },
        )]),
    }
}

/// One response for each kind of outcome and rejection.
fn answers(at: RecordVersion) -> ResponseCache {
    let text = || "a text".to_owned();
    let refusals = [
        Rejection::ConfigMoved {
            now: 3,
            expected: 2,
        },
        Rejection::OrderMoved {
            now: 9,
            expected: 4,
        },
        Rejection::AskedTooLongAgo,
        Rejection::VersionUnknown(1),
        Rejection::NoEarlierVersion,
        Rejection::NodeUnknown(text()),
        Rejection::ServerUnknown(ServerId(7)),
        Rejection::IdTaken(node(1), text()),
        Rejection::NameTaken(text()),
        Rejection::AddressTaken(text(), text()),
        Rejection::TokenUnknown(text()),
        Rejection::TokenUsed(text(), text()),
        Rejection::TokenRevoked(text()),
        Rejection::TokenExpired(text(), 5),
        Rejection::TokenRole(text(), text(), text()),
        Rejection::NodeRemoved(node(3)),
        Rejection::UserUnknown(text()),
        Rejection::NotBound([10, 0, 7, 1].into()),
        Rejection::PlanUnderWay(text()),
        Rejection::NothingPlanned(text()),
        Rejection::AuthorityUnknown(text()),
        Rejection::RotationUnderWay,
        Rejection::TooMany(text(), 64),
        Rejection::LastServer { backend: text() },
        Rejection::OtherNodeOut {
            node: text(),
            by: text(),
        },
        Rejection::Locked {
            by: text(),
            purpose: text(),
            seconds: 6,
        },
        Rejection::CheckUnknown {
            kind: text(),
            node: text(),
        },
        Rejection::VersionUnsupported {
            version: RecordVersion(2),
            node: text(),
        },
        Rejection::VersionNotHigher {
            version: RecordVersion(1),
            active: RecordVersion(2),
        },
        Rejection::VersionUnsuitable {
            node: text(),
            record_versions: record_versions(),
            needed: RecordVersion(2),
        },
        Rejection::TextRefused {
            field: text(),
            why: text(),
        },
        Rejection::HookUnknown(text()),
        Rejection::TurnOver(text()),
        Rejection::IncidentUnknown(5),
        Rejection::IncidentMoved(5),
        Rejection::AlreadyFounded,
        Rejection::EpochOver(Epoch(1), Epoch(2)),
        Rejection::AddressOfVirtualIp(text(), text()),
        Rejection::CursorMoved(text()),
        Rejection::SecretUnknown(text()),
    ];
    let outcomes = [
        Outcome::Done,
        Outcome::Configured(3),
        Outcome::Incident(300),
        Outcome::Ordered {
            since: NOW,
            number: 9,
        },
    ];
    let since_2 = [
        Rejection::ActivePassive(text()),
        Rejection::CannotActivate(text()),
    ];
    let since_2 = since_2.into_iter().filter(|_| at.0 >= 2);
    let all = outcomes
        .into_iter()
        .map(Ok)
        .chain(refusals.into_iter().chain(since_2).map(Err))
        .chain((at.0 >= 3).then_some(Err(Rejection::WebUiMoved)))
        .chain((at.0 >= 3).then(|| Err(Rejection::UserExists(text()))))
        .chain((at.0 >= 3).then(|| Err(Rejection::UserMoved(text()))))
        .chain((at.0 >= 3).then_some(Err(Rejection::TimingWithSurvivors)));
    let kept = all.enumerate().map(|(n, answer)| CachedResponse {
        id: RequestId([n as u8; 16]),
        at: NOW,
        answer,
    });
    ResponseCache::of(Timestamp(17), kept)
}

fn adjusted() -> BTreeMap<ServerId, ServerOverrides> {
    let forced = OverrideRecord {
        up: false,
        until: Some(NOW),
        since: NOW,
        by: "alice".to_owned(),
        reason: "ink".to_owned(),
    };
    let weight = WeightRecord {
        weight: Weight::Percent(50),
        since: NOW,
        by: "alice".to_owned(),
    };
    let one = ServerOverrides {
        forced: Some(forced),
        weight: Some(weight),
        agent: commands::says(),
    };
    BTreeMap::from([(ServerId(1), one)])
}
