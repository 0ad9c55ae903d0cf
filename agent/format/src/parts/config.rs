//! Layouts of the cluster configuration.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::network::Network;
use ha_core::model::check::CheckKind;
use ha_core::model::directory::Directory;
use ha_core::model::{
    AgentCheck, Backend, Balance, BindingMode, CertificateRule, Check, ClientLimit, ClusterConfig,
    ConsistencyCheck, DigestSource, Failback, ForwardFor, ForwardMode, Frontend, Group,
    GroupBalance, GroupMember, HashKey, Hook, HttpMode, InitState, Journal, Mesh, Mode,
    NotifyChannel, OnDown, OnUp, Persistence, Pin, PortRange, Protocol, Rate, SeenBy, SendProxy,
    Server, ServerName, SessionLog, Source, Trigger, VirtualIp,
};
use ha_core::model::{BackupSchedule, OwnerProbe, OwnerProbeProtocol, Routing, TimingSettings};
use ha_core::model::{DisplayNames, Floating, LocalPorts, Naming, OnAllDown, OnMove, OnQuorumLoss};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

structs! {
    ClusterConfig {
        name: String,
        virtual_ips: Vec<VirtualIp>,
        frontends: Vec<Frontend>,
        backends: Vec<Backend>,
        groups: Vec<Group>,
        failback: Failback,
        bindings_max: u32,
        certificate_lifetime: Duration,
        voter_timeout: Option<Duration>,
        notifies: Vec<NotifyChannel>,
        journal: Journal,
        hooks: Vec<Hook>,
        triggers: Vec<Trigger>,
        meshes: Vec<Mesh>,
        consistency_checks: Vec<ConsistencyCheck>,
        [3] on_quorum_loss: OnQuorumLoss,
        [4] display_names: Box<DisplayNames>,
        [5] on_move: OnMove,
        [5] planned_timing: Option<Box<TimingSettings>>,
        [5] owner_probe: Option<Box<OwnerProbe>>,
        [5] directory: Option<Box<Directory>>,
        [5] backup: Option<Box<BackupSchedule>>,
        [6] auto_rebalance: bool,
    }
    BackupSchedule { every: Duration, keep: u16, secret: String }
    OwnerProbe { port: u16, protocol: OwnerProbeProtocol, allow: Vec<Network> }
    DisplayNames {
        frontends: BTreeMap<String, Naming>,
        backends: BTreeMap<String, Naming>,
        virtual_ips: BTreeMap<String, Naming>,
    }
    Naming { display_name: Option<String>, port_names: BTreeMap<u16, String> }
    Mesh { name: String, label: String, ports: Vec<u16>, within: Duration }
    ConsistencyCheck { name: String, copy: DigestSource, label: String, every: Duration }
    Hook {
        name: String,
        of: String,
        label: String,
        file: String,
        then: Option<String>,
        wait: Duration,
    }
    CertificateRule { port: Option<u16>, days: u16, wildcard: bool }
    Journal { keep: Duration, size: u64, mask_v4: u8, mask_v6: u8 }
    // `floating` and `routing` take no bytes at version 1. Their fields have the marks, so that a
    // refusal names the key.
    VirtualIp { name: String, address: IpAddr, prefix: u8, floating: Floating, routing: Routing }
    Routing { [5] routed: bool, [5] follow_within: Option<Duration> }
    Floating {
        [2] local_ports: LocalPorts,
        [2] check: Option<Check>,
        [2] on_all_down: OnAllDown,
        [2] on_gain: Option<String>,
        [2] on_loss: Option<String>,
        [3] warmup: Duration,
        [3] expected_up: u32,
    }
    Frontend {
        name: String,
        virtual_ips: Vec<String>,
        listeners: Vec<PortRange>,
        backend: String,
        maxconn: u32,
        limit: ClientLimit,
        client_timeout: Duration,
        client_fin_timeout: Duration,
        keepalive: Duration,
        mode: Mode,
        accept_proxy: Vec<Network>,
        udp_timeout: Duration,
        allow: Vec<Network>,
        deny: Vec<Network>,
        log: SessionLog,
        log_sample: u8,
        names: Vec<String>,
        [2] forwardfor_except: Vec<Network>,
        [2] forward: ForwardMode,
    }
    HttpMode { forwardfor: ForwardFor, request_timeout: Duration }
    Network { address: IpAddr, prefix: u8 }
    ClientLimit { sessions: Option<u32>, rate: Option<Rate>, mask_v4: u8, mask_v6: u8 }
    Rate { count: u32, per: Duration }
    PortRange { protocol: Protocol, first: u16, last: u16 }
    Backend {
        name: String,
        balance: Balance,
        persistence: Option<Persistence>,
        check: Option<Check>,
        on_down: OnDown,
        down_for: Duration,
        fullconn: u32,
        connect_timeout: Duration,
        server_timeout: Duration,
        server_fin_timeout: Duration,
        keepalive: Duration,
        queue_timeout: Duration,
        maxqueue: u32,
        retries: u32,
        redispatch: bool,
        observe: Option<u32>,
        servers: Vec<Server>,
        send_proxy: SendProxy,
        server_close: bool,
        certificate: Option<CertificateRule>,
        pins: Vec<Pin>,
        on_up: OnUp,
        source: Source,
        [3] expected_up: u32,
        [6] avoid_hung: bool,
    }
    Group { name: String, balance: GroupBalance, hold_down: Duration, members: Vec<GroupMember> }
    GroupMember { backend: String, clients: Vec<Network>, weight: u16 }
    Pin { clients: Vec<Network>, server: String }
    Server {
        name: String,
        node: Option<String>,
        label: Option<String>,
        address: Option<IpAddr>,
        port: Option<u16>,
        weight: u16,
        backup: bool,
        maxconn: u32,
        minconn: u32,
        check: Option<Check>,
        track: Option<ServerName>,
        warmup: Duration,
        slowstart: Duration,
        init_state: InitState,
        instead_of: Option<String>,
        dns_name: Option<String>,
    }
    ServerName { backend: String, server: String }
    Persistence { expire: Duration, table: String, mask_v4: u8, mask_v6: u8, mode: BindingMode }
    Check {
        kind: CheckKind,
        inter: Duration,
        fastinter: Duration,
        downinter: Duration,
        timeout: Duration,
        rise: u16,
        fall: u16,
        spread: u8,
        seen_by: SeenBy,
        addr: Option<IpAddr>,
        agent: Option<AgentCheck>,
        [5] connect_timeout: Option<Duration>,
    }
    AgentCheck { port: u16, inter: Duration }
}

enums! {
    DigestSource { 0 => Action(name: String), 1 => File(name: String) }
    Protocol { 0 => Tcp, 1 => Udp }
    LocalPorts { 0 => None, [2] 1 => Listed(ranges: Vec<PortRange>), [2] 2 => All }
    ForwardMode { 0 => Proxy, [2] 1 => Direct }
    OnAllDown { 0 => Keep, [2] 1 => Release }
    Balance { 0 => RoundRobin, 1 => LeastConn, 2 => Source, 3 => First, 4 => Random, 5 => Hash(of: HashKey), [2] 6 => ActivePassive }
    HashKey { 0 => Src, 1 => Dst, 2 => Both }
    OnUp { 0 => Keep, 1 => Return, 2 => ShutdownBackupSessions }
    GroupBalance { 0 => RoundRobin, 1 => Priority, 2 => Geo }
    BindingMode { 0 => Commit, 1 => Async }
    Mode { 0 => Tcp, 1 => Http(settings: HttpMode) }
    ForwardFor { 0 => Add, 1 => Replace, 2 => Keep }
    SessionLog { 0 => Off, 1 => Tcp, 2 => Http }
    SendProxy { 0 => Off, 1 => V1, 2 => V2 }
    Source { 0 => Auto, 1 => ClientIp }
    OnDown { 0 => Purge, 1 => Keep, [5] 2 => Finish }
    SeenBy { 0 => Both, 1 => Node, 2 => Owner }
    InitState { 0 => Up, 1 => FullyUp, 2 => Down, 3 => FullyDown }
    OnQuorumLoss { 0 => Stop, 1 => Serve }
    OnMove { 0 => Finish, 1 => Reset }
    OwnerProbeProtocol { 0 => Http, 1 => Tcp }
    Failback { 0 => Never, 1 => Auto { prefer: String, hold_down: Duration }, 2 => Manual }
}

/// A name and a settings text, so that a new kind needs no new record version.
impl Codec for CheckKind {
    fn write(&self, out: &mut Encoder) {
        crate::form::write_text(self.name(), out);
        self.settings().write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let name = crate::form::read_text(from)?;
        Ok(CheckKind::from_record(name, crate::form::read_text(from)?))
    }
}
