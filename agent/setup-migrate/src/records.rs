//! The layout of every 0.1 record, and the values of the fields that were added later.
//!
//! Every field of record version 1 has an explicit value, so that the result does not depend on
//! the model's defaults. `..Default::default()` covers only fields of later versions. The result is
//! encoded at version 1, which omits those fields and fails unless they are empty.

#![allow(
    clippy::needless_update,
    reason = "most records have no field of a later version yet"
)]

use crate::TARGET;
use crate::decode::{Decode, corrupt};
use ha_core::base::id::{Epoch, NodeId};
use ha_core::base::text::printable;
use ha_core::base::time::Timestamp;
use ha_core::base::version::VersionRange;
use ha_core::model::check::{CheckClose, CheckKind, HealthReason};
use ha_core::model::{
    AdminState, Backend, Balance, BindingMode, Check, ClientLimit, ClusterConfig, Failback,
    Frontend, InitState, Journal, Member, Mode, OnDown, OnUp, Persistence, PortRange, Protocol,
    Role, SeenBy, SendProxy, Server, SessionLog, Source, StickyPolicy, Timing, VirtualIp,
};
use ha_core::state::command::{AdminChange, AdminTarget, DrainEnd, HealthChange};
use ha_core::state::events::{EventKind, EventLog, EventRecord};
use ha_core::state::stick::{StickEntry, StickIndex, StickKey};
use ha_core::state::trust::{
    Access, AuthorityRecord, Digest, JoinTicket, RotationStage, TokenRecord, TrustState, UserRecord,
};
use ha_core::state::{
    AdminRecord, ClusterState, ConfigVersion, Facts, HealthRecord, MaintenanceLock, OwnerRecord,
};
use ha_format::backup::Backup;
use ha_format::membership::{Membership, MembershipRecord};
use ha_format::snapshot::Header;
use ha_format::vote::{LogId, Vote};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const KEEPALIVE: Duration = Duration::from_secs(60);

pub struct OldEntry {
    pub id: LogId,
    pub payload: OldPayload,
}

pub enum OldPayload {
    Blank,
    Command {
        at: Timestamp,
        by: String,
        command: Box<OldCommand>,
    },
    Membership(Membership),
}

pub enum OldCommand {
    Found {
        cluster_id: NodeId,
        timing: Timing,
    },
    Restore(Box<Facts>),
    Configure {
        config: Arc<ClusterConfig>,
        text: String,
        expect: Option<u64>,
    },
    Rollback(Option<u64>),
    SetAdmin {
        target: AdminTarget,
        order: AdminChange,
        force: bool,
    },
    Lock {
        owner: String,
        purpose: String,
        expires: Timestamp,
    },
    Unlock(String),
    DrainEnded {
        target: AdminTarget,
        began: Timestamp,
        end: DrainEnd,
    },
    Health(Vec<HealthChange>),
    Bind(Vec<(StickKey, StickEntry)>),
    AddMember(Member),
    Admit {
        member: Member,
        ticket: JoinTicket,
    },
    RemoveMember(NodeId),
    Trust(OldTrustCommand),
    UpdateMember(Member),
    Owner {
        node: NodeId,
        epoch: Epoch,
        reason: String,
    },
    Note {
        kind: String,
        text: String,
    },
}

pub enum OldTrustCommand {
    Introduce {
        fingerprint: Digest,
        certificate: Vec<u8>,
        cross: Vec<u8>,
        sealed_key: Vec<u8>,
    },
    Advance(Digest),
    Retire(Digest),
    MakeToken {
        id: String,
        secret: Digest,
        role: Role,
        expires: Timestamp,
    },
    RevokeToken(String),
    AddUser {
        name: String,
        access: Access,
        key: Digest,
    },
    RemoveUser(String),
}

enums! {
    OldPayload { 0 => Blank, 1 => Command { at, by, command }, 2 => Membership(membership) }
    OldCommand {
        0 => Found { cluster_id, timing },
        1 => Restore(facts),
        2 => Configure { config, text, expect },
        3 => Rollback(version),
        4 => SetAdmin { target, order, force },
        5 => Lock { owner, purpose, expires },
        6 => Unlock(owner),
        7 => DrainEnded { target, began, end },
        8 => Health(changes),
        9 => Bind(bindings),
        10 => AddMember(member),
        11 => Admit { member, ticket },
        12 => RemoveMember(node),
        13 => Trust(command),
        14 => UpdateMember(member),
        15 => Owner { node, epoch, reason },
        16 => Note { kind, text },
    }
    OldTrustCommand {
        0 => Introduce { fingerprint, certificate, cross, sealed_key },
        1 => Advance(fingerprint),
        2 => Retire(fingerprint),
        3 => MakeToken { id, secret, role, expires },
        4 => RevokeToken(id),
        5 => AddUser { name, access, key },
        6 => RemoveUser(name),
    }
    Access { 0 => Viewer, 1 => Operator, 2 => Admin }
    AdminState { 0 => Ready, 1 => Drain, 2 => Maintenance }
    AdminTarget { 0 => Node(node), 1 => Servers(servers) }
    Balance { 0 => RoundRobin, 1 => LeastConn, 2 => Source, 3 => First, 4 => Random }
    BindingMode { 0 => Commit, 1 => Async }
    CheckClose { 0 => Rst, 1 => Fin }
    DrainEnd { 0 => Empty, 1 => Deadline }
    Failback { 0 => Never, 1 => Auto { prefer, hold_down }, 2 => Manual }
    OnDown { 0 => Purge, 1 => Keep }
    Role { 0 => Server, 1 => Witness }
    RotationStage { 0 => Spreading, 1 => Signing, 2 => Leaving }
    StickyPolicy { 0 => Honour, 1 => Move }
    Timing { 0 => Lan, 1 => Fast, 2 => Wan }
}

structs! {
    OldEntry { id, payload }
    LogId { term, index }
    Membership { voters, nodes }
    MembershipRecord { at, membership }
    Backup { made, version, failover_timeout_ms, seal, facts; bindings: StickIndex::default() }

    ClusterState { clock, facts, stick }
    Facts {
        cluster_id, timing, members, config, config_version, history, server_ids, next_server_id,
        server_admin, node_admin, health, owner, maintenance, trust, events;
        active_version: TARGET,
        ..Facts::default()
    }
    Member {
        id, name, listen, address, role, version;
        record_versions: VersionRange { min: TARGET, max: TARGET },
        checks: ["tcp".to_owned()].into(),
    }
    AdminChange { state, sticky, deadline, then, reason, lock }
    AdminRecord { state, sticky, deadline, then, ended, since, by, reason }
    MaintenanceLock { owner, purpose, by, since, expires }
    HealthChange { server, up, why; warms: false }
    HealthRecord { up, since, why; warms: false }
    HealthReason { code; ..HealthReason::default() }
    OwnerRecord { node, epoch, since, reason }
    StickKey { table, client }
    StickEntry { server, host, bound_at, used_at, expire }

    TrustState { generation, authorities, tokens, users, removed; secrets: BTreeMap::new(), web_ui: None, directory_epoch: 0 }
    AuthorityRecord { fingerprint, certificate, cross, sealed_key, stage, since }
    TokenRecord { secret, role, expires, made, by, used, revoked }
    UserRecord { access, key, since, by; journal: false, password: None, sessions: BTreeMap::new(), groups: Vec::new() }
    JoinTicket { token, secret, key }

    ClusterConfig {
        name, virtual_ips, frontends, backends, failback, bindings_max, certificate_lifetime;
        journal: Journal {
            keep: Duration::from_secs(30 * 86_400),
            size: 256 << 20,
            mask_v4: 32,
            mask_v6: 128,
        },
        ..ClusterConfig::default()
    }
    VirtualIp { name, address, prefix; routing: Default::default(), floating: Default::default() }
    PortRange { first, last; protocol: Protocol::Tcp }
    Persistence { expire, table, mask_v4, mask_v6, mode; ..Persistence::default() }
    Backend {
        name, balance, persistence, check, on_down, connect_timeout, server_timeout, queue_timeout,
        maxqueue, retries, redispatch, observe, servers;
        down_for: Duration::ZERO,
        fullconn: 0,
        expected_up: 0,
        avoid_hung: false,
        server_fin_timeout: Duration::ZERO,
        keepalive: KEEPALIVE,
        send_proxy: SendProxy::Off,
        server_close: false,
        certificate: None,
        pins: Vec::new(),
        on_up: OnUp::Keep,
        source: Source::Auto,
        ..Backend::default()
    }
    Server {
        name, node, address, port, weight, backup, maxconn;
        label: None,
        minconn: 0,
        check: None,
        track: None,
        warmup: Duration::ZERO,
        slowstart: Duration::ZERO,
        init_state: InitState::Up,
        instead_of: None,
        dns_name: None,
        ..Server::default()
    }
}

impl Decode for Frontend {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        Ok(Frontend {
            name: Decode::decode(input)?,
            virtual_ips: vec![Decode::decode(input)?],
            listeners: Decode::decode(input)?,
            backend: Decode::decode(input)?,
            maxconn: Decode::decode(input)?,
            client_timeout: Decode::decode(input)?,
            limit: ClientLimit {
                sessions: None,
                rate: None,
                mask_v4: 32,
                mask_v6: 64,
            },
            client_fin_timeout: Duration::ZERO,
            keepalive: KEEPALIVE,
            mode: Mode::Tcp,
            accept_proxy: Vec::new(),
            udp_timeout: Duration::from_secs(30),
            allow: Vec::new(),
            deny: Vec::new(),
            log: SessionLog::Off,
            log_sample: 100,
            names: Vec::new(),
            ..Frontend::default()
        })
    }
}

impl Decode for Check {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let port = Decode::decode(input)?;
        Ok(Check {
            inter: Decode::decode(input)?,
            fastinter: Decode::decode(input)?,
            downinter: Decode::decode(input)?,
            timeout: Decode::decode(input)?,
            rise: Decode::decode(input)?,
            fall: Decode::decode(input)?,
            kind: CheckKind::Tcp {
                port,
                close: Decode::decode(input)?,
            },
            spread: 0,
            seen_by: SeenBy::Both,
            addr: None,
            agent: None,
            ..Check::default()
        })
    }
}

impl Decode for ConfigVersion {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let ((version, at), by) = Decode::decode(input)?;
        // The list of changes is now computed from the history on demand.
        let _changes = Vec::<String>::decode(input)?;
        let (text, config) = Decode::decode(input)?;
        Ok(ConfigVersion {
            retiming: None,
            version,
            at,
            by,
            text,
            config,
        })
    }
}

impl Decode for EventRecord {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let (seq, at) = Decode::decode(input)?;
        let (kind, text): (String, String) = Decode::decode(input)?;
        Ok(EventRecord {
            seq,
            at,
            what: event(&kind, &text),
            by: Decode::decode(input)?,
        })
    }
}

/// Converts a 0.1 event, which was a line of text.
pub fn event(kind: &str, text: &str) -> EventKind {
    let version = text
        .strip_prefix("configuration ")
        .and_then(|rest| rest.split_once(" applied"));
    match version.and_then(|(number, _)| number.parse().ok()) {
        Some(version) if kind == "config" => EventKind::ConfigApplied { version },
        _ => EventKind::Note {
            kind: kind.to_owned(),
            text: printable(text).into_owned(),
        },
    }
}

impl Decode for EventLog {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let (last, kept): (u64, Vec<EventRecord>) = Decode::decode(input)?;
        Ok(EventLog::of(last, kept))
    }
}

impl Decode for StickIndex {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        Vec::<(StickKey, StickEntry)>::decode(input).map(StickIndex::from_iter)
    }
}

impl Decode for Vote {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        Ok(Vote {
            term: Decode::decode(input)?,
            node: Option::<NodeId>::decode(input)?.unwrap_or_default(),
            committed: Decode::decode(input)?,
        })
    }
}

impl Decode for Header {
    fn decode(input: &mut &[u8]) -> io::Result<Self> {
        let (last, membership) = Decode::decode(input)?;
        let _snapshot_id = String::decode(input)?;
        Ok(Header { last, membership })
    }
}
