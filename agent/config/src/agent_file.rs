//! Parses `agent.toml`, the settings of one node. Each nested table has a module.

mod action;
mod backup;
mod file;
mod log;
mod platform;
mod runtime_socket;
mod web;

pub use crate::values::is_name;
pub use action::{ActionConfig, ServiceControl};
pub use backup::BackupConfig;
pub use file::FileConfig;
pub use log::LogConfig;
pub use runtime_socket::RuntimeSocket;
pub use web::WebConfig;

use self::platform::{INTERFACE_REMEDY, is_absolute, is_interface_name, path_remedy};
use crate::old_keys;
use crate::problems::{Checker, Problems};
use crate::values::NAME_REMEDY;
use action::RawAction;
use backup::RawBackup;
use file::RawFile;
use ha_core::base::text::validation_error;
use ha_core::model::node_address::NodeAddressClash;
use ha_core::model::{ConflictPolicy, FenceMode, Role, VirtualIp, node_address};
use ha_core::state::labels::NodeLabels;
use log::RawLog;
use runtime_socket::RawRuntimeSockets;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use toml::Spanned;
use web::RawWeb;

/// The maximum size of the file in bytes.
const AGENT_FILE_MAX: usize = 64 << 10;
const PROXY_PORT: u16 = 15_000;
/// Each gateway is probed every second.
const GATEWAYS_MAX: usize = 8;
/// Applies separately to labels, facts and files.
const ENTRIES_MAX: usize = 64;

/// How this node receives traffic for a virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VipMode {
    /// The agent adds the address to an interface, and the kernel redirects traffic to the proxy.
    /// Needs privileges.
    Kernel,
    /// The agent answers for the address itself, from raw frames. The operating system never has
    /// the address. Needs Npcap on Windows, and `CAP_NET_RAW` on Linux.
    Packet,
    /// The agent assigns the address to Windows, and local programs serve it. Nothing is proxied.
    Native,
    /// This node never owns a virtual IP.
    None,
    /// The proxy binds to an address that already exists, such as a loopback address. Needs no
    /// privileges.
    Bind,
}

impl VipMode {
    /// The value in `agent.toml`.
    pub const fn word(self) -> &'static str {
        match self {
            VipMode::Kernel => "kernel",
            VipMode::Packet => "packet",
            VipMode::Native => "native",
            VipMode::None => "none",
            VipMode::Bind => "bind",
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawAgent {
    /// Node name, unique in the cluster. It cannot change after the node joins.
    name: Spanned<String>,
    /// Absolute path for the cluster's data and the node's keys, on a local disk. It is created if
    /// missing.
    data_dir: Spanned<std::path::PathBuf>,
    /// `"ADDRESS:PORT"` for other nodes and remote `ha-cli`. It is advertised, so it cannot be a
    /// wildcard address or port 0.
    listen: Spanned<String>,
    /// IP address of the servers on this node. Default: that of `listen`.
    address: Option<Spanned<String>>,
    /// Interface for all virtual IPs, or for each by name: `{ print = "eth0.20" }`. The agent
    /// otherwise takes the most specific subnet that contains the VIP, or else the interface with
    /// `address`. VLANs, bonds, bridges and macvlans work. Default: by subnet.
    interface: Option<Spanned<toml::Value>>,
    /// Up to 8 IP addresses. The node can own the VIP only while one of them answers.
    gateway: Option<Spanned<toml::Value>>,
    /// Response to an IP address conflict: `"defend"` or `"yield"`. Default: `"defend"`.
    on_conflict: Option<Spanned<String>>,
    /// As VIP owner, refuse connections to failed nodes. Default: `false`.
    #[serde(default)]
    answer_for_dead: bool,
    /// Take part in the VIP probe, and as VIP owner probe the other nodes' direct ports.
    /// Default: `true`.
    probe_vip: Option<bool>,
    /// How the node holds the VIP: `"kernel"`, `"packet"`, `"native"`, `"bind"` or `"none"`.
    /// Default: `"kernel"`; on Windows `"packet"`.
    vip: Option<Spanned<String>>,
    /// How Linux enforces the lease: `"auto"`, `"nftables"` or `"lifetime"`. Default: `"auto"`.
    fence: Option<Spanned<String>>,
    /// A `"witness"` votes, but never owns a VIP or carries traffic. The role cannot change after
    /// the node joins. Default: `"server"`.
    role: Option<Spanned<String>>,
    /// Proxy threads, up to 256; more than 64 count as 64. 0 means one per core. Default: `0`.
    workers: Option<Spanned<u16>>,
    /// Concurrent sessions, up to half of them UDP flows. Further connections are reset. 0 means
    /// 3/8 of (open file limit − 256). Default: `0`.
    sessions_max: Option<Spanned<u32>>,
    /// Loopback TCP and UDP port to which `vip = "kernel"` redirects clients. Default: `15000`.
    proxy_port: Option<Spanned<u16>>,
    /// Absolute path of the socket for `ha-cli`. Windows derives a pipe name from it, or uses
    /// `'\\.\pipe\NAME'` as it is. Default: `control.sock` in `/run/ha-agent`, or outside the
    /// service in `data_dir`.
    socket: Option<Spanned<std::path::PathBuf>>,
    /// Up to 8 HAProxy runtime sockets.
    runtime_socket: Option<Spanned<RawRuntimeSockets>>,
    /// This node's own HTTP listener.
    web: Option<Spanned<RawWeb>>,
    /// Scheduled backups.
    backup: Option<Spanned<RawBackup>>,
    /// Destination of the session log. Default: local syslog; on Windows `sessions.log` in
    /// `data_dir`.
    log: Option<Spanned<RawLog>>,
    /// Up to 256 programs and services that the cluster may run here.
    #[serde(default)]
    action: Vec<RawAction>,
    /// Up to 64 names by which `cluster.toml` selects this node.
    #[serde(default)]
    labels: Vec<Spanned<String>>,
    /// Up to 64 values that hooks can write into files: `{ guid = "4d36e972" }`.
    #[serde(default)]
    facts: BTreeMap<String, Spanned<String>>,
    /// Up to 64 files for hooks and consistency checks.
    #[serde(default)]
    file: Vec<RawFile>,
}

/// Recognises a top-level key that was appended to a file with tables. Returns its position, its
/// name and the header of the first table.
fn misplaced_key<'a>(text: &'a str, error: &toml::de::Error) -> Option<(usize, &'a str, &'a str)> {
    let at = text.get(..error.span()?.start)?.rfind('\n')? + 1;
    let line = text[at..].lines().next()?;
    let (top, tables) = text.split_at(text[..at].find("\n[")? + 1);
    toml::from_str::<RawAgent>(&format!("{top}{line}")).ok()?;
    let header = tables.split(['#', '\n']).next()?;
    Some((at, line.split_once('=')?.0.trim(), header.trim()))
}

/// A valid `agent.toml`, with the defaults filled in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentConfig {
    pub name: String,
    /// Holds the Raft log and the node's identity.
    pub data_dir: PathBuf,
    /// The address for peers and remote users.
    pub listen: SocketAddr,
    /// The address on which this node's backend servers listen.
    pub address: IpAddr,
    /// The interface of virtual IPs that are not in `interfaces`. `None`: chosen by subnet, or else
    /// the interface that has `address`.
    pub interface: Option<String>,
    /// Interfaces by virtual IP name.
    pub interfaces: BTreeMap<String, String>,
    /// If not empty, one of these must respond for this node to be eligible as VIP owner.
    pub gateways: Vec<IpAddr>,
    /// The `on_conflict` key.
    pub on_claim: ConflictPolicy,
    /// Whether the VIP owner refuses connections on behalf of cluster nodes that are down.
    pub answer_for_dead: bool,
    /// Whether this node probes the virtual IPs while another node owns them.
    pub probe_vip: bool,
    pub vip: VipMode,
    pub fence: FenceMode,
    pub role: Role,
    /// Proxy threads; 0: one per core.
    pub workers: usize,
    /// Concurrent sessions; 0: as many as the file descriptor limit allows.
    pub sessions_max: usize,
    /// The loopback port to which the kernel redirects traffic.
    pub proxy_port: u16,
    /// The local control socket; see [`AgentConfig::socket_path`] for the default.
    pub socket: Option<PathBuf>,
    pub runtime_sockets: Vec<RuntimeSocket>,
    pub actions: Vec<ActionConfig>,
    /// The `labels` and `facts` that this node publishes.
    pub node_labels: NodeLabels,
    pub files: Vec<FileConfig>,
    /// `None`: the web UI has no listener.
    pub web: Option<WebConfig>,
    pub backup: Option<BackupConfig>,
    pub log: LogConfig,
}

impl AgentConfig {
    /// Whether this node adds virtual IPs to an interface, which needs privileges.
    pub fn manages_kernel_addresses(&self) -> bool {
        self.vip_mode() == VipMode::Kernel
    }

    /// The mode that is in effect: a witness ignores `vip`.
    pub fn vip_mode(&self) -> VipMode {
        match self.role {
            Role::Server => self.vip,
            Role::Witness => VipMode::None,
        }
    }

    /// Returns the virtual IPs that are this node's own addresses.
    pub fn conflicting_virtual_ips(&self, virtual_ips: &[VirtualIp]) -> Vec<NodeAddressClash> {
        let here = [self.listen.ip(), self.address].map(|ip| (self.name.as_str(), ip));
        node_address::clashes(virtual_ips, here)
    }

    /// Returns the control socket: `socket` if set, or else `control.sock` in the service manager's
    /// `runtime_dir` or, without one, in the data directory.
    pub fn socket_path(&self, runtime_dir: Option<PathBuf>) -> PathBuf {
        self.socket.clone().unwrap_or_else(|| {
            runtime_dir
                .unwrap_or_else(|| self.data_dir.clone())
                .join("control.sock")
        })
    }

    /// Parses and validates `text`. `file` is the name to use in problems.
    ///
    /// # Errors
    /// Returns every problem found.
    pub fn parse(file: &str, text: &str) -> Result<AgentConfig, Problems> {
        let mut checker = Checker::new(file, text);
        if text.len() > AGENT_FILE_MAX {
            checker.file_problem(
                format!("{} bytes", text.len()),
                format!("use at most {AGENT_FILE_MAX}"),
            );
            return checker.finish(None);
        }
        let text = &old_keys::convert(&mut checker);
        if checker.has_problems() {
            return checker.finish(None);
        }
        let mut checker = Checker::new(file, text);
        let raw: RawAgent = match toml::from_str(text) {
            Ok(raw) => raw,
            Err(e) => {
                match misplaced_key(text, &e) {
                    Some((at, key, table)) => checker.problem(
                        at,
                        key,
                        format!("`{key}` below a table header, which makes it part of that table"),
                        format!("move this line above the first table, {table}"),
                    ),
                    None => checker.syntax(&e),
                }
                return checker.finish(None);
            }
        };
        if !is_name(raw.name.get_ref()) {
            checker.problem(
                raw.name.span().start,
                "name",
                format!("{:?}", raw.name.get_ref()),
                NAME_REMEDY,
            );
        }
        if !is_absolute(raw.data_dir.get_ref()) {
            checker.problem(
                raw.data_dir.span().start,
                "data_dir",
                format!("{:?}", raw.data_dir.get_ref()),
                path_remedy("/var/lib/ha-agent", "data"),
            );
        }
        let listen = raw
            .listen
            .get_ref()
            .parse::<SocketAddr>()
            .ok()
            .filter(|l| !l.ip().is_unspecified() && l.port() != 0);
        if listen.is_none() {
            checker.problem(
                raw.listen.span().start,
                "listen",
                format!("{:?}", raw.listen.get_ref()),
                "write the address and port at which other nodes reach this one, e.g. \"10.0.0.1:7400\" (not 0.0.0.0: the address is advertised to them)",
            );
        }
        let address = match &raw.address {
            None => listen.map(|l| l.ip()),
            Some(a) => {
                let parsed = a.get_ref().parse::<IpAddr>().ok();
                if parsed.is_none() {
                    checker.problem(
                        a.span().start,
                        "address",
                        format!("{:?}", a.get_ref()),
                        "write an IP address, e.g. \"10.0.0.1\"",
                    );
                }
                parsed
            }
        };
        let modes = platform::VIP_MODES;
        let vip = checker.choice("vip", raw.vip.as_ref(), modes, modes[0].1);
        let on_claim = checker.choice(
            "on_conflict",
            raw.on_conflict.as_ref(),
            &[
                ("defend", ConflictPolicy::Defend),
                ("yield", ConflictPolicy::Yield),
            ],
            ConflictPolicy::default(),
        );
        let gateways = parse_gateways(&mut checker, raw.gateway.as_ref());
        let fence = checker.choice(
            "fence",
            raw.fence.as_ref(),
            &[
                ("auto", FenceMode::Auto),
                ("nftables", FenceMode::Nftables),
                ("lifetime", FenceMode::Lifetime),
            ],
            FenceMode::default(),
        );
        let role = checker.choice(
            "role",
            raw.role.as_ref(),
            &[("server", Role::Server), ("witness", Role::Witness)],
            Role::Server,
        );
        let workers = raw
            .workers
            .as_ref()
            .map_or(0, |w| usize::from(*w.get_ref()));
        if workers > 256 {
            checker.problem(
                raw.workers.as_ref().map_or(0, |w| w.span().start),
                "workers",
                workers,
                "use 0 (one per core) to 256",
            );
        }
        let proxy_port = raw.proxy_port.as_ref().map_or(PROXY_PORT, |p| *p.get_ref());
        if proxy_port == 0 {
            checker.problem(
                raw.proxy_port.as_ref().map_or(0, |p| p.span().start),
                "proxy_port",
                0,
                "use a free port, 1 to 65535",
            );
        }
        if let Some(socket) = raw.socket.as_ref().filter(|s| !is_absolute(s.get_ref())) {
            checker.problem(
                socket.span().start,
                "socket",
                format!("{:?}", socket.get_ref()),
                path_remedy("/run/ha-agent/control.sock", "control.sock"),
            );
        }
        let actions = action::parse_all(&mut checker, &raw.action);
        let (node_labels, files) = (
            parse_node_labels(&mut checker, &raw),
            file::parse_all(&mut checker, &raw.file),
        );
        let runtime_sockets = runtime_socket::parse_all(&mut checker, raw.runtime_socket.as_ref());
        let web = web::parse(&mut checker, raw.web.as_ref());
        let backup = backup::parse(&mut checker, raw.backup.as_ref(), raw.data_dir.get_ref());
        let log = log::parse(&mut checker, raw.log.as_ref(), raw.data_dir.get_ref());
        let (interface, interfaces) = parse_interfaces(&mut checker, raw.interface.as_ref());
        let config = listen.zip(address).map(|(listen, address)| AgentConfig {
            name: raw.name.into_inner(),
            data_dir: raw.data_dir.into_inner(),
            listen,
            address,
            interface,
            interfaces,
            gateways,
            on_claim,
            answer_for_dead: raw.answer_for_dead,
            probe_vip: raw.probe_vip.unwrap_or(true),
            vip,
            fence,
            role,
            workers,
            proxy_port,
            runtime_sockets,
            actions,
            node_labels,
            files,
            web,
            backup,
            log,
            socket: raw.socket.map(toml::Spanned::into_inner),
            sessions_max: raw.sessions_max.map_or(0, |s| s.into_inner() as usize),
        });
        checker.finish(config)
    }
}

/// Accepts one interface for all virtual IPs, or a table with one for each.
fn parse_interfaces(
    checker: &mut Checker<'_>,
    found: Option<&toml::Spanned<toml::Value>>,
) -> (Option<String>, BTreeMap<String, String>) {
    let Some(found) = found else {
        return (None, BTreeMap::new());
    };
    let at = found.span().start;
    let table = match found.get_ref() {
        toml::Value::String(name) => return (parse_interface(checker, at, name), BTreeMap::new()),
        toml::Value::Table(table) => table,
        other => {
            checker.problem(at, "interface", other, INTERFACE_REMEDY);
            return (None, BTreeMap::new());
        }
    };
    let mut interfaces = BTreeMap::new();
    for (virtual_ip, name) in table {
        let Some(name) = name.as_str() else {
            checker.problem(at, "interface", name, INTERFACE_REMEDY);
            continue;
        };
        let name = parse_interface(checker, at, name);
        interfaces.extend(name.map(|name| (virtual_ip.clone(), name)));
    }
    (None, interfaces)
}

/// Accepts an address or a list of addresses.
fn parse_gateways(
    checker: &mut Checker<'_>,
    found: Option<&toml::Spanned<toml::Value>>,
) -> Vec<IpAddr> {
    let Some(found) = found else {
        return Vec::new();
    };
    let all = match found.get_ref() {
        toml::Value::Array(all) => all.as_slice(),
        one => std::slice::from_ref(one),
    };
    let mut gateways = Vec::new();
    for one in all {
        match one.as_str().map(str::parse) {
            Some(Ok(address)) => gateways.push(address),
            _ => checker.problem(
                found.span().start,
                "gateway",
                one,
                "write the address of a router on the virtual IP's segment, e.g. \"10.0.0.254\", or a list of them",
            ),
        }
    }
    if gateways.len() > GATEWAYS_MAX {
        checker.problem(
            found.span().start,
            "gateway",
            format!("{} addresses", gateways.len()),
            format!("list at most {GATEWAYS_MAX}"),
        );
    }
    gateways
}

fn parse_interface(checker: &mut Checker<'_>, at: usize, name: &str) -> Option<String> {
    let fits = is_interface_name(name);
    if !fits {
        checker.problem(at, "interface", format!("{name:?}"), INTERFACE_REMEDY);
    }
    fits.then(|| name.to_owned())
}

fn parse_node_labels(checker: &mut Checker<'_>, raw: &RawAgent) -> NodeLabels {
    for (key, found) in [
        ("labels", raw.labels.len()),
        ("facts", raw.facts.len()),
        ("file", raw.file.len()),
    ] {
        if found > ENTRIES_MAX {
            checker.problem(
                0,
                key,
                format!("{found} entries"),
                format!("use at most {ENTRIES_MAX}"),
            );
        }
    }
    for (name, value) in &raw.facts {
        let at = value.span().start;
        let own = ["name", "address"].contains(&name.as_str());
        if own || !is_name(name) {
            let remedy = if own {
                "remove it: every node publishes this fact automatically"
            } else {
                NAME_REMEDY
            };
            checker.problem(at, "facts", format!("{name:?}"), remedy);
        }
        if let Some(objection) = validation_error(value.get_ref()) {
            let found = format!("a value of {name} that {objection}");
            checker.problem(
                at,
                "facts",
                found,
                "keep the value to one line of printable text",
            );
        }
    }
    let plain = |(k, v): (&String, &Spanned<String>)| (k.clone(), v.get_ref().clone());
    let labels = raw.labels.iter().map(|l| checker.name("labels", l));
    NodeLabels {
        labels: labels.collect(),
        facts: raw.facts.iter().map(plain).collect(),
    }
}
