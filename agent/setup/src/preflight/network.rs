//! Network checks for the virtual IP: interface, nftables, firewall and address conflicts.

use super::linux::NO_KERNEL_VIP;
use super::{BlockedPorts, CheckOutcome, PreflightContext, PreflightStage, Verdict, machine};
use ha_config::AgentConfig;
use ha_core::control::source_scope::SourceFilter;
use ha_core::model::node_address;
use ha_core::model::{ClusterConfig, LocalPorts, PortRange, VirtualIp};
use ha_node_host::vip::{self, LIFETIME_FAILOVER_TIMEOUT_MIN};
use ha_os::machine::udp_port_owner;
use ha_vip_kernel::platform::preflight::{self, OpenPorts};
use ha_vip_kernel::{FenceMode, NFT_MIN, Vip, VipError, VipSettings};
use ha_vip_packet::host::Adapter;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

/// How long to wait for another machine to answer for a virtual IP.
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);

pub(super) fn settings(context: &PreflightContext) -> VipSettings {
    ha_node_host::vip::settings(context.config)
}

pub(super) fn vips(context: &PreflightContext) -> Vec<Vip> {
    vip::vips(&context.config.interfaces, context.virtual_ips())
}

/// The verdict for rules that were not accepted. A busy machine must not make a change fail.
fn rejected(context: &PreflightContext, error: &VipError) -> Verdict {
    match (&context.stage, error) {
        (PreflightStage::Applying, VipError::TimedOut(_)) => Verdict::Warning,
        _ => context.denied(),
    }
}

pub(super) fn interface(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    let names: Vec<&str> = context
        .virtual_ips()
        .iter()
        .map(|v| v.name.as_str())
        .collect();
    let mut unknown = context
        .config
        .interfaces
        .keys()
        .filter(|n| !names.contains(&n.as_str()));
    let unknown = unknown.next().filter(|_| !names.is_empty());
    let remedy = "in agent.toml, set `interface`, or set `address` to an address of this machine";
    match (
        preflight::interfaces(&settings(context), &vips(context)),
        unknown,
    ) {
        (Err(error), _) => CheckOutcome::failed(error.to_string(), remedy),
        (Ok(_), Some(name)) => CheckOutcome::warning(
            format!("`interface` in agent.toml refers to virtual_ip {name}, which does not exist"),
            format!("use a name from cluster.toml: {}", names.join(", ")),
        ),
        (Ok(found), None) if found.is_empty() => {
            let found = context.config.interface.as_ref().map_or_else(
                || format!("no interface has {}", context.config.address),
                |name| format!("interface {name} does not exist"),
            );
            // The interface may still be found from the subnets of the virtual IPs.
            if context.virtual_ips().is_empty() && context.config.interface.is_none() {
                CheckOutcome::warning(found, remedy)
            } else {
                CheckOutcome::failed(found, remedy)
            }
        }
        (Ok(found), None) => {
            let names: Vec<&str> = found.iter().map(|i| i.name.as_str()).collect();
            match found.iter().find(|i| !i.carrier) {
                None => CheckOutcome::ok(format!("{} has carrier", names.join(", "))),
                Some(down) => CheckOutcome::warning(
                    format!("{} has no carrier", down.name),
                    "check the cable and bring the interface up; until then this node cannot own the virtual IP",
                ),
            }
        }
    }
}

pub(super) fn rules(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    if context.stage == PreflightStage::Starting {
        return CheckOutcome::skipped("checked when the rules are installed");
    }
    let (settings, proxy_port) = (settings(context), context.config.proxy_port);
    if let Err(error) = preflight::interception(&settings, proxy_port) {
        let remedy = format!(
            "install nftables {NFT_MIN} or later and a kernel with nf_tables, nft_tproxy, \
             nft_socket and nft_fib_inet; this node cannot serve clients without them"
        );
        return CheckOutcome(rejected(context, &error), error.to_string(), remedy);
    }
    if let Some(problem) = preflight::bridge_problem(&settings, &vips(context), proxy_port) {
        return CheckOutcome::failed(problem.found, problem.remedy);
    }
    match preflight::fence(&settings) {
        Ok(()) => CheckOutcome::ok("the kernel accepts the fence and interception rules"),
        Err(error) => {
            // The address lifetime can serve as the fence if the failover timeout is long enough.
            let other_fence = context.config.fence != FenceMode::Nftables
                && context
                    .failover_timeout
                    .is_none_or(|p| p >= LIFETIME_FAILOVER_TIMEOUT_MIN);
            let verdict = if other_fence {
                Verdict::Warning
            } else {
                rejected(context, &error)
            };
            let remedy = format!(
                "use a kernel with the arp and netdev families of nf_tables; without them the cluster needs a `failover_timeout` of at least {LIFETIME_FAILOVER_TIMEOUT_MIN:?}"
            );
            CheckOutcome(verdict, error.to_string(), remedy)
        }
    }
}

/// Checks the port to which the kernel redirects intercepted traffic.
pub(super) fn proxy_port(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    let at = SocketAddr::from((Ipv4Addr::LOCALHOST, context.config.proxy_port));
    let remedy = "set `proxy_port` in agent.toml to a free port, or stop the process that uses it. \
                  If agent.toml does not exist yet, stop the process during setup, and set the key afterwards";
    // A running agent would have this socket, so any other conflict is with another program.
    let is_free = TcpListener::bind(at).is_ok();
    if is_free {
        return match other_proxy_conflict(at) {
            Some(found) => CheckOutcome::failed(found, remedy),
            None => CheckOutcome::ok(format!("{at} is free for TCP and UDP")),
        };
    }
    machine::port(context, at, |e| {
        let found = match e.kind() {
            io::ErrorKind::AddrInUse => machine::in_use(at),
            _ => format!("{at}: {e}"),
        };
        CheckOutcome::failed(found, remedy)
    })
}

/// Besides TCP on `v4`, the proxy opens that port for UDP and on `::1`, whatever the frontends are.
fn other_proxy_conflict(v4: SocketAddr) -> Option<String> {
    let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, v4.port()));
    // A machine without IPv6 returns another error, and the proxy runs there.
    let is_in_use = |error: io::Error| error.kind() == io::ErrorKind::AddrInUse;
    if TcpListener::bind(v6).is_err_and(is_in_use) {
        return Some(machine::in_use(v6));
    }
    let is_taken = |at: &SocketAddr| UdpSocket::bind(at).is_err_and(is_in_use);
    let at = [v4, v6].into_iter().find(is_taken)?;
    let who = udp_port_owner(at).unwrap_or_else(|| "another process".to_owned());
    Some(format!("udp/{at} is in use by {who}"))
}

pub(super) fn addresses(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    if context.virtual_ips().is_empty() || context.stage == PreflightStage::Starting {
        return CheckOutcome::skipped("the virtual IPs are unknown without --cluster");
    }
    if let Some(own) = context
        .config
        .conflicting_virtual_ips(context.virtual_ips())
        .first()
    {
        return CheckOutcome::failed(own.to_string(), node_address::REMEDY);
    }
    let (settings, vips) = (settings(context), vips(context));
    match preflight::local_conflicts(&settings, &vips) {
        Err(error) => {
            return CheckOutcome::failed(
                error.to_string(),
                "allow the agent to use rtnetlink (AF_NETLINK)",
            );
        }
        Ok(found) => {
            if let Some((address, taken)) = found.first() {
                let (found, remedy) = taken.describe(*address);
                return CheckOutcome::failed(found, remedy);
            }
        }
    }
    if context.stage == PreflightStage::Applying {
        return CheckOutcome::skipped("the leader looks for other machines with a new address");
    }
    if vips.iter().all(|vip| vip.is_routed) {
        return CheckOutcome::skipped("ARP cannot show whether a routed virtual IP is in use");
    }
    match preflight::remote_conflicts(&settings, &vips, PROBE_TIMEOUT) {
        Err(error) => CheckOutcome::warning(
            error.to_string(),
            "rerun as root or with CAP_NET_RAW to check for an IP address conflict",
        ),
        Ok(claimed) => match claimed.first() {
            None => CheckOutcome::ok("no other machine answers for the virtual IPs"),
            Some((address, taken)) => {
                let (found, remedy) = taken.describe(*address);
                if context.stage == PreflightStage::Creating {
                    CheckOutcome::failed(found, remedy)
                } else {
                    CheckOutcome::warning(
                        found,
                        format!("unless that machine is a member of this cluster, {remedy}"),
                    )
                }
            }
        },
    }
}

/// The ports of `vip` that a node's firewall must admit: those of the proxy, and the others.
fn open_ports(cluster: &ClusterConfig, vip: &VirtualIp) -> [OpenPorts; 2] {
    [true, false].map(|is_proxied| {
        let frontends = cluster.frontends.iter();
        let its =
            frontends.filter(|f| f.virtual_ips.contains(&vip.name) && f.is_direct() != is_proxied);
        let mut ports: Vec<_> = its.flat_map(|f| f.listeners.clone()).collect();
        if let (false, LocalPorts::Listed(local)) = (is_proxied, &vip.floating.local_ports) {
            ports.extend(local);
        }
        OpenPorts {
            address: vip.address,
            ports,
            is_proxied,
        }
    })
}

/// Looks at the cluster port and at the ports of the virtual IPs. Finds nothing if the rules cannot be
/// read, which preflight then reports.
pub(crate) fn blocked_ports(
    config: &AgentConfig,
    cluster: Option<&ClusterConfig>,
) -> Vec<BlockedPorts> {
    let find = |settings: &VipSettings, vips: &[Vip], ports: &[OpenPorts]| {
        let interface = preflight::interfaces(settings, vips)
            .unwrap_or_default()
            .pop();
        let problems = preflight::firewall_problems(settings, vips, ports).unwrap_or_default();
        let closed = problems.into_iter().filter_map(|problem| problem.closed);
        closed.map(move |(manager, ports)| BlockedPorts {
            manager,
            ports,
            interface: interface.as_ref().map(|i| i.name.clone()),
        })
    };
    let own = OpenPorts {
        address: config.listen.ip(),
        ports: vec![PortRange::tcp(config.listen.port())],
        is_proxied: false,
    };
    let mut blocked = Vec::from_iter(find(&VipSettings::new(own.address), &[], &[own]));
    // Packet mode receives its frames before any firewall.
    if let Some(cluster) = cluster.filter(|_| config.manages_kernel_addresses()) {
        for virtual_ip in cluster.virtual_ips.chunks(1) {
            let vips = vip::vips(&config.interfaces, virtual_ip);
            blocked.extend(find(
                &vip::settings(config),
                &vips,
                &open_ports(cluster, &virtual_ip[0]),
            ));
        }
    }
    blocked
}

/// The firewall rules that block the port of the web UI or the owner probe, each with its remedy.
pub fn web_firewall(config: &AgentConfig, cluster: &ClusterConfig, port: u16) -> Vec<String> {
    let open = |address, is_proxied| OpenPorts {
        address,
        ports: vec![PortRange::tcp(port)],
        is_proxied,
    };
    let own = [open(config.address, false)];
    let mut found = preflight::firewall_problems(&VipSettings::new(config.address), &[], &own)
        .unwrap_or_default();
    if config.manages_kernel_addresses() {
        let vips = vip::vips(&config.interfaces, &cluster.virtual_ips);
        // Of a VIP's ports, only the local ones have connection tracking.
        let of_vip = |v: &VirtualIp| open(v.address, v.floating.local_ports != LocalPorts::All);
        let ports = Vec::from_iter(cluster.virtual_ips.iter().map(of_vip));
        found.extend(
            preflight::firewall_problems(&vip::settings(config), &vips, &ports).unwrap_or_default(),
        );
    }
    found.dedup_by(|a, b| a.remedy == b.remedy);
    found
        .iter()
        .map(|problem| format!("{}: {}", problem.found, problem.remedy.replace('\n', "; ")))
        .collect()
}

/// `None` if the rules cannot be read.
pub(super) fn source_filter(_: &[Adapter]) -> Option<Box<dyn SourceFilter>> {
    preflight::source_filter(&VipSettings::new(Ipv4Addr::UNSPECIFIED.into())).ok()
}

/// Looks for firewall rules that would drop client traffic.
pub(super) fn firewall(context: &PreflightContext) -> CheckOutcome {
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::skipped(NO_KERNEL_VIP);
    }
    if context.virtual_ips().is_empty() || context.stage == PreflightStage::Starting {
        return CheckOutcome::skipped("the virtual IPs are unknown without --cluster");
    }
    let of_vips = |c| {
        context
            .virtual_ips()
            .iter()
            .flat_map(move |v| open_ports(c, v))
    };
    let ports: Vec<OpenPorts> = context.cluster.into_iter().flat_map(of_vips).collect();
    match preflight::firewall_problems(&settings(context), &vips(context), &ports) {
        // The nftables check has already reported a missing `nft`.
        Err(error) => CheckOutcome::skipped(&error.to_string()),
        Ok(found) => match found.first() {
            None => CheckOutcome::ok(
                "no firewall rule on this machine drops traffic to the virtual IPs",
            ),
            Some(first) => {
                let more = match found.len() {
                    1 => String::new(),
                    all => format!(" (and {} similar)", all - 1),
                };
                let remedies: Vec<&str> = found.iter().map(|f| f.remedy.as_str()).collect();
                CheckOutcome::warning(format!("{}{more}", first.found), remedies.join("\n"))
            }
        },
    }
}

/// Checks that local servers can see client addresses, if a backend requires that.
pub(super) fn clientip(context: &PreflightContext) -> CheckOutcome {
    if !context.cluster.is_some_and(super::change::uses_clientip) {
        return CheckOutcome::skipped("no known backend has source = \"clientip\"");
    }
    if !context.config.manages_kernel_addresses() {
        return CheckOutcome::warning(
            "servers on this node cannot see client addresses, because that needs a server with vip = \"kernel\"",
            "remove this node's servers from backends with source = \"clientip\"",
        );
    }
    match preflight::clientip(&settings(context)) {
        None => CheckOutcome::ok("the kernel accepts the rules that preserve client addresses"),
        Some(lacks) => {
            let verdict = if lacks.for_all {
                context.denied()
            } else {
                Verdict::Warning
            };
            let remedy = "see docs/advanced/client-addresses.md#requirements, or remove source = \"clientip\" from cluster.toml";
            CheckOutcome(verdict, lacks.why, remedy.to_owned())
        }
    }
}
