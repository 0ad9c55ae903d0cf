//! Read-only checks of whether this machine can serve the virtual IPs.

pub(crate) mod firewall;

pub use super::direct::prerequisites as direct;
pub use firewall::{FirewallProblem, OpenPorts, source_filter};

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ha_core::control::survivor::SegmentQuery;
use ha_core::model::PortRange;
use ha_core::routing::clientip::ClientIpProblem;
use ha_vip::query::{LiveHost, QueryError};

use super::address::host::HostAddresses;
use super::address::plan::{PlacedVip, VipPlan, place, without_ipv6};
use super::netlink::addresses::KernelAddress;
use super::netlink::{Netlink, addresses, links};
use super::nftables::bridge;
use super::nftables::nft::Nft;
use super::nftables::ruleset::{
    Features, Targets, fence_rules, fence_sets, intercept, reinjection,
};
use super::probe;
use crate::types::{AddressInUse, Interface, Interference, Vip, VipError, VipSettings};
use firewall::ForeignRules;

/// Maximum number of concurrent address probes.
const MAX_PROBES: usize = 32;

struct NetworkSnapshot {
    plan: VipPlan,
    links: Vec<links::Link>,
    known: Vec<KernelAddress>,
    errors: Vec<VipError>,
    /// The interface of the default route, if there is one.
    default_interface: Option<u32>,
}

fn snapshot(settings: &VipSettings, vips: &[Vip]) -> Result<NetworkSnapshot, VipError> {
    let mut route = Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(500))
        .map_err(VipError::kernel("open rtnetlink"))?;
    let links = links::list(&mut route).map_err(VipError::kernel("list interfaces"))?;
    let known = addresses::list(&mut route).map_err(VipError::kernel("list addresses"))?;
    let host = HostAddresses::read(settings.node_address, &mut route);
    let (plan, mut errors) = place(settings, vips, &links, &known, &host, &BTreeSet::new());
    errors.extend(without_ipv6(&plan));
    Ok(NetworkSnapshot {
        plan,
        links,
        known,
        errors,
        default_interface: host.default_interface,
    })
}

impl NetworkSnapshot {
    /// The interface of a virtual IP, or of an address of this machine.
    fn interface_of(&self, address: IpAddr) -> Option<&str> {
        let own = || Some(self.known.iter().find(|a| a.address == address)?.index);
        let index = self.plan.find(address).map(|p| p.index).or_else(own)?;
        Some(&self.links.iter().find(|link| link.index == index)?.name)
    }

    /// Returns the first placement error. Address conflicts are reported separately.
    fn check_placement(&mut self) -> Result<(), VipError> {
        let at = self
            .errors
            .iter()
            .position(|e| !matches!(e, VipError::Own { .. } | VipError::NoIpv6 { .. }));
        at.map_or(Ok(()), |at| Err(self.errors.swap_remove(at)))
    }
}

/// Assigns `vips` to interfaces as the agent does.
pub(crate) fn vip_plan(settings: &VipSettings, vips: &[Vip]) -> Result<VipPlan, VipError> {
    let mut network = snapshot(settings, vips)?;
    network.check_placement()?;
    Ok(network.plan)
}

/// Returns all interfaces, and the index of the interface that reaches each IPv4 address.
///
/// # Errors
/// A netlink request failed.
pub(crate) fn neighbours(
    settings: &VipSettings,
    addresses: &[Vip],
) -> Result<(Vec<links::Link>, BTreeMap<Ipv4Addr, u32>), VipError> {
    let network = snapshot(settings, addresses)?;
    let placed = network.plan.placed.iter().filter_map(|p| match p.address {
        IpAddr::V4(address) => Some((address, p.index)),
        IpAddr::V6(_) => None,
    });
    Ok((network.links, placed.collect()))
}

/// Finds the `vips` that are static addresses of this machine or need IPv6 where it is disabled.
///
/// # Errors
/// A netlink request failed.
pub fn local_conflicts(
    settings: &VipSettings,
    vips: &[Vip],
) -> Result<Vec<(IpAddr, AddressInUse)>, VipError> {
    let network = snapshot(settings, vips)?;
    let own = network.errors.iter().filter_map(|e| match e {
        VipError::Own { address } => Some((*address, AddressInUse::Own)),
        VipError::NoIpv6 { address, interface } => {
            let interface = interface.clone();
            Some((*address, AddressInUse::NoIpv6 { interface }))
        }
        _ => None,
    });
    Ok(own.chain(network.plan.static_vips()).collect())
}

/// Returns the interfaces of `vips`, or the default interface if `vips` is empty.
///
/// # Errors
/// A VIP has no suitable interface, or a netlink request failed.
pub fn interfaces(settings: &VipSettings, vips: &[Vip]) -> Result<Vec<Interface>, VipError> {
    let mut network = snapshot(settings, vips)?;
    network.check_placement()?;
    let carrier = |index| network.links.iter().any(|l| l.index == index && l.carrier);
    Ok(network
        .plan
        .interfaces()
        .into_iter()
        .map(|(index, name)| Interface {
            carrier: carrier(index),
            name,
        })
        .collect())
}

/// Checks that this machine accepts the rules of the fence.
///
/// # Errors
/// The error from `nft` or the kernel.
pub fn fence(settings: &VipSettings) -> Result<(), VipError> {
    let nft = Nft::new(&settings.nft);
    let loopback = BTreeMap::from([(1, "lo".to_owned())]);
    let mut fence = Ok(());
    for features in Features::TRIES {
        fence = nft.check(&format!(
            "{}{}",
            fence_sets(features),
            fence_rules(&loopback, features)
        ));
        if fence.is_ok() {
            break;
        }
    }
    fence
}

/// Checks that this machine accepts the rules that send clients to the proxy.
///
/// # Errors
/// The error from `nft` or the kernel.
pub fn interception(settings: &VipSettings, proxy_port: u16) -> Result<(), VipError> {
    Nft::new(&settings.nft).check(&intercept(
        &Targets::new(),
        &Targets::from([(true, proxy_port), (false, proxy_port)]),
    ))
}

/// Finds a bridge setting that keeps this machine from serving one of `vips`.
pub fn bridge_problem(
    settings: &VipSettings,
    vips: &[Vip],
    proxy_port: u16,
) -> Option<Interference> {
    let mut route = Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(500)).ok()?;
    let problem = bridge::find_filtering(&mut route, &snapshot(settings, vips).ok()?.plan)?;
    let targets = vips
        .iter()
        .map(|v| (v.address.is_ipv4(), proxy_port))
        .collect();
    let check = || Nft::new(&settings.nft).check(&reinjection(&targets));
    let reinjects =
        bridge::kernel_can_reinject() && matches!(check(), Ok(()) | Err(VipError::TimedOut(_)));
    (!reinjects).then_some(problem)
}

/// Returns what prevents `source = "clientip"` on this machine, if anything.
pub fn clientip(settings: &VipSettings) -> Option<ClientIpProblem> {
    super::clientip::preflight(settings)
}

/// Finds the `vips` that another machine answers for. Blocks for `wait` per 32 addresses.
///
/// # Errors
/// `CAP_NET_RAW` is missing, or as [`interfaces`].
pub fn remote_conflicts(
    settings: &VipSettings,
    vips: &[Vip],
    wait: Duration,
) -> Result<Vec<(IpAddr, AddressInUse)>, VipError> {
    let mut network = snapshot(settings, vips)?;
    network.check_placement()?;
    let managed = |p: &&PlacedVip| {
        let mut here = network.known.iter().filter(|a| a.address == p.address);
        here.any(|a| a.mark == Some(settings.mark))
    };
    let unmanaged: Vec<&PlacedVip> = network.plan.on_segment().filter(|p| !managed(p)).collect();
    let mut found = Vec::new();
    for some in unmanaged.chunks(MAX_PROBES) {
        let answers = probe::answers(some, &network.links, &[], wait)
            .map_err(VipError::kernel("probe for an address conflict"))?;
        found.extend(some.iter().filter_map(|p| {
            let mac = *answers.get(&p.address)?;
            Some((p.address, AddressInUse::Other { mac }))
        }));
    }
    Ok(found)
}

/// Whether one of `hosts` answers within `wait`.
pub(crate) fn is_any_up(
    shared: &super::shared::Shared,
    hosts: &[Vip],
    wait: Duration,
) -> io::Result<bool> {
    let NetworkSnapshot { plan, links, .. } =
        snapshot(&shared.settings, hosts).map_err(io::Error::other)?;
    let (placed, sources) = (
        Vec::from_iter(&plan.placed),
        probe::sources(shared, &links)?,
    );
    Ok(!probe::answers(&placed, &links, &sources, wait)?.is_empty())
}

/// Finds a host that answers on the segment of `vips`. Blocks for a few times `query.within`.
pub fn find_host(
    settings: &VipSettings,
    vips: &[Vip],
    query: &SegmentQuery,
) -> Result<Option<LiveHost>, QueryError> {
    let network = snapshot(settings, vips).map_err(io::Error::other)?;
    probe::find_host(settings, &network.plan, vips, query)
}

/// Finds a NAT rule for one of these direct ports.
///
/// # Errors
/// As [`firewall_problems`].
pub fn nat_problem(
    settings: &VipSettings,
    vips: &[Vip],
    ports: &[(IpAddr, &[PortRange])],
) -> Result<Option<Interference>, VipError> {
    let plan = vip_plan(settings, vips)?;
    let rules = ForeignRules::load(&Nft::new(&settings.nft))?;
    Ok(ports.iter().find_map(|(vip, ports)| {
        firewall::find_nat(&rules, *vip, &plan.find(*vip)?.interface, ports)
    }))
}

/// Finds firewall rules and kernel settings that drop traffic for these ports, whose addresses are
/// among `vips` or belong to this machine.
///
/// # Errors
/// As [`interfaces`], or `nft` cannot list the rules.
pub fn firewall_problems(
    settings: &VipSettings,
    vips: &[Vip],
    ports: &[OpenPorts],
) -> Result<Vec<FirewallProblem>, VipError> {
    let mut network = snapshot(settings, vips)?;
    network.check_placement()?;
    let rules = ForeignRules::load(&Nft::new(&settings.nft))?;
    let placed = ports
        .iter()
        .filter_map(|p| Some((p, network.interface_of(p.address)?)));
    let mut found = firewall::find_drops(&rules, &Vec::from_iter(placed));
    found.extend(network.plan.interfaces().iter().filter_map(|(index, name)| {
        let strict = has_strict_rp_filter(name) && network.default_interface.is_some_and(|default| default != *index);
        strict.then(|| FirewallProblem {
            closed: None,
            found: format!("{name} drops packets from clients behind a router: strict rp_filter is on and the default route uses another interface"),
            remedy: format!("run `sysctl net.ipv4.conf.{name}.rp_filter=2` and save the setting in /etc/sysctl.d"),
        })
    }));
    Ok(found)
}

/// Whether `rp_filter` is strict (1). The kernel uses the higher of `all` and the interface's
/// value.
pub(crate) fn has_strict_rp_filter(interface: &str) -> bool {
    let of = |name: &str| {
        let path = format!("/proc/sys/net/ipv4/conf/{name}/rp_filter");
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.trim().parse::<u8>().unwrap_or(0)
    };
    of("all").max(of(interface)) == 1
}
