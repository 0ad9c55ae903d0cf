//! Values that the sample commands and the sample state share.

pub(super) mod commands;
pub(super) mod cut_jobs;
pub(super) mod direct;
mod drills;
mod events;
mod failovers;
pub(super) mod hooks;
pub(super) mod incidents;
mod notify;
mod outage_history;
mod rebalancing;
mod sign_in;
pub(super) mod state;
pub(super) mod timing;
mod web_ui;

use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::model::check::{AgentCheckState, CheckKind, HealthReason};
use ha_core::model::*;
use ha_core::model::{OnMove, OnQuorumLoss};
use ha_core::state::command::{
    AdminChange, AdminTarget, Command, DnsAnswer, DrainEnd, HealthChange, HealthOverride, Outcome,
    Rejection, StampedCommand,
};
use ha_core::state::events::{EventKind, EventLog, EventTarget, TrustChange};
use ha_core::state::hooks::HookCommand;
use ha_core::state::request::{CachedResponse, Request, RequestId, ResponseCache};
use ha_core::state::stick::{StickEntry, StickIndex, StickKey};
use ha_core::state::trust::*;
use ha_core::state::*;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const NOW: Timestamp = Timestamp(1_800_000_000_123);
const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn node(i: u8) -> NodeId {
    NodeId::from_random(u128::from(i) << 120 | u128::from(i))
}

pub(super) const fn digest(i: u8) -> Digest {
    Digest([i; 32])
}

/// Fixed, whichever version is being encoded.
pub(super) const fn record_versions() -> VersionRange {
    VersionRange {
        min: RecordVersion(1),
        max: RecordVersion(1),
    }
}

/// Fixed, whichever kinds this release supports.
pub(super) fn checks() -> BTreeSet<String> {
    ["tcp".to_owned()].into()
}

pub(super) fn member(i: u8, role: Role) -> Member {
    Member {
        id: node(i),
        name: format!("node-{i}"),
        listen: ([10, 0, 0, i], 7400).into(),
        address: [0xfd00, 0, 0, 0, 0, 0, 0, u16::from(i)].into(),
        role,
        version: "0.2.0".to_owned(),
        record_versions: record_versions(),
        checks: checks(),
    }
}

fn virtual_ips(at: RecordVersion) -> Vec<VirtualIp> {
    let vip = |name: &str, host, floating| VirtualIp {
        name: name.to_owned(),
        address: [10, 0, 0, host].into(),
        prefix: 24,
        routing: Routing::default(),
        floating,
    };
    let mut all = vec![vip("print", 100, Floating::default())];
    if at >= RecordVersion(2) {
        let listed = Floating {
            local_ports: LocalPorts::Listed(vec![PortRange::tcp(5432)]),
            check: Some(Check {
                connect_timeout: (at >= RecordVersion(5)).then_some(MINUTE),
                ..Check::of(CheckKind::Icmp)
            }),
            on_all_down: OnAllDown::Release,
            on_gain: Some("promote".to_owned()),
            on_loss: Some("demote".to_owned()),
            warmup: MINUTE * u32::from(at >= RecordVersion(3)),
            expected_up: u32::from(at >= RecordVersion(3)),
        };
        let open = Floating {
            local_ports: LocalPorts::All,
            ..Floating::default()
        };
        all.extend([vip("db", 101, listed), vip("dns", 102, open)]);
    }
    if at >= RecordVersion(5) {
        all[0].routing = Routing {
            routed: true,
            follow_within: Some(2 * MINUTE),
        };
    }
    all
}

pub(super) fn config(at: RecordVersion) -> ClusterConfig {
    let backend = |name: &str, balance, on_down, persistence, check| Backend {
        name: name.to_owned(),
        balance,
        persistence,
        check,
        on_down,
        down_for: MINUTE,
        fullconn: 500,
        connect_timeout: Duration::from_millis(1500),
        server_timeout: MINUTE,
        server_fin_timeout: Duration::from_secs(30),
        keepalive: MINUTE,
        queue_timeout: Duration::ZERO,
        maxqueue: 10,
        retries: 3,
        redispatch: true,
        observe: Some(5),
        expected_up: 0,
        avoid_hung: false,
        servers: vec![server(1), server(2)],
        pins: vec![Pin {
            clients: vec![Network::of([10, 9, 0, 0].into(), 24)],
            server: "server-1".to_owned(),
        }],
        on_up: if on_down == OnDown::Keep {
            OnUp::ShutdownBackupSessions
        } else {
            OnUp::Return
        },
        send_proxy: match balance {
            Balance::RoundRobin => SendProxy::Off,
            Balance::LeastConn => SendProxy::V1,
            _ => SendProxy::V2,
        },
        server_close: balance == Balance::Source,
        certificate: (balance == Balance::Source).then_some(CertificateRule {
            port: Some(5022),
            days: 30,
            wildcard: true,
        }),
        source: match balance {
            Balance::LeastConn => Source::ClientIp,
            _ => Source::Auto,
        },
    };
    let persistence = |mode| Persistence {
        expire: 30 * MINUTE,
        table: "print".to_owned(),
        mask_v4: 24,
        mask_v6: 64,
        mode,
    };
    let (purge, keep) = (OnDown::Purge, OnDown::Keep);
    ClusterConfig {
        name: "site".to_owned(),
        virtual_ips: virtual_ips(at),
        frontends: modes()
            .map(|mode| Frontend {
                name: "paragon".to_owned(),
                virtual_ips: vec!["print".to_owned(), "print6".to_owned()],
                listeners: vec![
                    PortRange {
                        protocol: Protocol::Tcp,
                        first: 5012,
                        last: 5019,
                    },
                    PortRange::one(Protocol::Udp, 137),
                ],
                backend: "servers".to_owned(),
                maxconn: 2000,
                limit: ClientLimit {
                    sessions: Some(200),
                    rate: Some(Rate {
                        count: 100,
                        per: Duration::from_secs(10),
                    }),
                    mask_v4: 24,
                    mask_v6: 56,
                },
                client_timeout: MINUTE,
                client_fin_timeout: Duration::from_secs(30),
                keepalive: MINUTE,
                mode,
                accept_proxy: vec![network(), network6()],
                udp_timeout: Duration::from_secs(25),
                allow: vec![network()],
                deny: vec![network6()],
                log: match mode {
                    Mode::Tcp => SessionLog::Off,
                    Mode::Http(settings) if settings.forwardfor == ForwardFor::Add => {
                        SessionLog::Tcp
                    }
                    Mode::Http(_) => SessionLog::Http,
                },
                log_sample: 10,
                names: vec!["print.example.org".to_owned()],
                forwardfor_except: Vec::from_iter((at.0 >= 2).then(network)),
                forward: ForwardMode::ALL[usize::from(at.0 >= 2)],
            })
            .into(),
        backends: [
            backend(
                "a",
                Balance::RoundRobin,
                purge,
                Some(persistence(BindingMode::Commit)),
                Some(check()),
            ),
            backend(
                "b",
                Balance::LeastConn,
                keep,
                Some(persistence(BindingMode::Async)),
                None,
            ),
            Backend {
                expected_up: u32::from(at >= RecordVersion(3)),
                avoid_hung: at >= RecordVersion(6),
                ..backend("c", Balance::Source, purge, None, None)
            },
            backend("d", Balance::First, purge, None, None),
            backend("e", Balance::Random, purge, None, None),
            backend("f", Balance::Hash(HashKey::Both), purge, None, None),
        ]
        .into_iter()
        .chain((at.0 >= 2).then(|| backend("g", Balance::ActivePassive, purge, None, None)))
        .chain((at.0 >= 5).then(|| backend("h", Balance::First, OnDown::Finish, None, None)))
        .collect(),
        groups: GroupBalance::ALL
            .map(|balance| Group {
                name: balance.word().to_owned(),
                balance,
                hold_down: MINUTE,
                members: vec![
                    GroupMember {
                        backend: "a".to_owned(),
                        clients: vec![network(), network6()],
                        weight: 3,
                    },
                    GroupMember {
                        backend: "b".to_owned(),
                        clients: Vec::new(),
                        weight: 1,
                    },
                ],
            })
            .into(),
        failback: Failback::Auto {
            prefer: "node-1".to_owned(),
            hold_down: MINUTE,
        },
        bindings_max: 100_000,
        certificate_lifetime: CERTIFICATE_LIFETIME,
        voter_timeout: Some(MINUTE),
        planned_timing: (at >= RecordVersion(5))
            .then(|| Box::new(ha_core::model::Timing::Wan.into())),
        auto_rebalance: at >= RecordVersion(6),
        on_move: if at >= RecordVersion(5) {
            OnMove::Reset
        } else {
            OnMove::Finish
        },
        directory: (at >= RecordVersion(5)).then(sign_in::directory),
        backup: (at >= RecordVersion(5)).then(|| {
            Box::new(ha_core::model::BackupSchedule {
                every: Duration::from_secs(3600),
                keep: 24,
                secret: "backup".to_owned(),
            })
        }),
        owner_probe: (at >= RecordVersion(5)).then(|| {
            Box::new(OwnerProbe {
                port: 7401,
                protocol: OwnerProbeProtocol::Tcp,
                allow: vec![Network::of([10, 0, 9, 0].into(), 24)],
            })
        }),
        on_quorum_loss: match at >= RecordVersion(3) {
            true => OnQuorumLoss::Serve,
            false => OnQuorumLoss::Stop,
        },
        hooks: vec![Hook {
            name: "spoc".to_owned(),
            of: "management".to_owned(),
            label: "spoc".to_owned(),
            file: "spoc.conf".to_owned(),
            then: Some("restart".to_owned()),
            wait: MINUTE,
        }],
        triggers: incidents::triggers(),
        meshes: hooks::meshes(),
        consistency_checks: hooks::consistency_checks(),
        notifies: notify::notifies(at),
        display_names: Box::new(display_names(at)),
        journal: Journal {
            keep: 60 * MINUTE,
            size: 64 << 20,
            mask_v4: 24,
            mask_v6: 56,
        },
    }
}

fn display_names(at: RecordVersion) -> DisplayNames {
    let named = |identifier: &str, name: &str| {
        let naming = Naming {
            display_name: Some(name.to_owned()),
            port_names: [(5555, "Spooler Controller".to_owned())].into(),
        };
        BTreeMap::from_iter((at.0 >= 4).then(|| (identifier.to_owned(), naming)))
    };
    DisplayNames {
        frontends: named("paragon", "Paragon sign-in"),
        backends: named("a", "Terminal Server"),
        virtual_ips: named("print", "Printing"),
    }
}

/// Each mode needs its own frontend.
fn modes() -> [Mode; 4] {
    let http = |forwardfor| {
        Mode::Http(HttpMode {
            forwardfor,
            request_timeout: Duration::from_millis(2500),
        })
    };
    [
        Mode::Tcp,
        http(ForwardFor::Add),
        http(ForwardFor::Replace),
        http(ForwardFor::Keep),
    ]
}

fn network() -> Network {
    Network {
        address: [10, 9, 0, 0].into(),
        prefix: 16,
    }
}

fn network6() -> Network {
    Network {
        address: [0xfd00, 9, 0, 0, 0, 0, 0, 0].into(),
        prefix: 32,
    }
}

fn check() -> Check {
    Check {
        kind: CheckKind::from_record("tcp", "port = 5022, close = \"fin\""),
        inter: Duration::from_secs(5),
        fastinter: Duration::from_secs(1),
        downinter: MINUTE,
        timeout: Duration::from_millis(900),
        connect_timeout: None,
        rise: 2,
        fall: 3,
        spread: 10,
        seen_by: SeenBy::Owner,
        addr: Some([10, 0, 0, 40].into()),
        agent: Some(AgentCheck {
            port: 8081,
            inter: MINUTE,
        }),
    }
}

fn server(i: u8) -> Server {
    Server {
        name: format!("server-{i}"),
        node: (i == 1).then(|| "node-1".to_owned()),
        label: (i == 1).then(|| "spoc".to_owned()),
        address: (i == 2).then(|| [10, 0, 0, 9].into()),
        port: (i == 2).then_some(5022),
        weight: 256,
        backup: i == 2,
        maxconn: 7,
        minconn: 3,
        check: (i == 1).then(|| Check {
            seen_by: SeenBy::Node,
            ..Check::of(CheckKind::Icmp)
        }),
        track: (i == 2).then(|| ServerName {
            backend: "a".to_owned(),
            server: "server-1".to_owned(),
        }),
        warmup: MINUTE,
        slowstart: Duration::from_secs(30),
        init_state: if i == 1 {
            InitState::FullyDown
        } else {
            InitState::Down
        },
        instead_of: (i == 2).then(|| "server-1".to_owned()),
        dns_name: (i == 1).then(|| "print01.example.org".to_owned()),
    }
}

fn health() -> HealthRecord {
    HealthRecord {
        up: false,
        warms: true,
        since: NOW,
        why: finding(),
    }
}

pub(super) fn finding() -> HealthReason {
    HealthReason {
        code: "L7STS/503".to_owned(),
        text: "wanted 200-399".to_owned(),
        took: Duration::from_millis(12),
        check: "http 80 /".to_owned(),
        seen_by: "node-1".to_owned(),
        beside: true,
    }
}

pub(super) fn admin(state: AdminState) -> AdminRecord {
    AdminRecord {
        state,
        sticky: StickyPolicy::Move,
        deadline: Some(NOW),
        then: Some(AdminState::Maintenance),
        ended: Some(DrainEnd::Deadline),
        since: NOW,
        by: "alice".to_owned(),
        reason: "updates".to_owned(),
    }
}

pub(super) fn binding(i: u8) -> (StickKey, StickEntry) {
    let key = StickKey {
        table: if i.is_multiple_of(2) { "print" } else { "scan" }.into(),
        client: if i == 3 {
            [0xfd00, 1, 2, 3, 4, 5, 6, 7].into()
        } else {
            [10, 0, 7, i].into()
        },
    };
    let entry = StickEntry {
        server: ServerId(u32::from(i)),
        host: [10, 0, 0, i].into(),
        bound_at: NOW,
        used_at: Timestamp(NOW.0 + 5),
        expire: 30 * MINUTE,
    };
    (key, entry)
}

pub(super) fn erasures() -> Erasures {
    let erasure = |number, clients| Erasure {
        number,
        clients,
        at: NOW,
    };
    Erasures {
        last: 9,
        open: [erasure(8, network()), erasure(9, network6())].into(),
    }
}

pub(super) fn dns() -> BTreeMap<String, DnsRecord> {
    let known = DnsRecord {
        address: Some([10, 0, 0, 9].into()),
        since: NOW,
        lost: Some("a text".to_owned()),
    };
    BTreeMap::from([("print01.example.org".to_owned(), known)])
}
