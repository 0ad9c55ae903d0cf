//! Checks the settings of the machine that direct mode depends on, without changing anything.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use ha_core::control::direct::{DirectProbe, DirectProbeResult};
use ha_core::control::vip_probe::RANGE_MAX;
use ha_core::model::{PortRange, Protocol};
use socket2::{Domain, Socket, Type};

use super::probe::{Host, ProbeProblem};
use super::sockets;
use crate::linux::netlink::{Netlink, sock_diag};
use crate::linux::packet::PacketSocket;
use crate::linux::preflight::vip_plan;
use crate::types::{Vip, VipError, VipSettings};

const RTM_GETRULE: u16 = 34;
const ETHTOOL_GFLAGS: u32 = 0x25;
const ETH_FLAG_LRO: u32 = 1 << 15;
/// Machines that are probed at once.
const THREADS_MAX: usize = 32;

/// Tries the kernel features that direct mode needs for `vips`.
///
/// # Errors
/// The first one that is missing.
pub fn kernel(settings: &VipSettings, vips: &[IpAddr]) -> Result<(), VipError> {
    super::check_rules(settings, vips)?;
    let family = |vip: &IpAddr| match vip {
        IpAddr::V4(_) => (
            libc::AF_INET,
            "list the routing rules (CONFIG_IP_MULTIPLE_TABLES)",
        ),
        IpAddr::V6(_) => (
            libc::AF_INET6,
            "list the routing rules (CONFIG_IPV6_MULTIPLE_TABLES)",
        ),
    };
    for (family, what) in vips.iter().map(family).collect::<BTreeSet<_>>() {
        let mut head = [0; 12];
        head[0] = family as u8;
        Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(500))
            .and_then(|mut route| route.dump(RTM_GETRULE, &head, |_| {}, |_| Some(())))
            .map_err(VipError::kernel(what))?;
    }
    sockets::check_support().map_err(VipError::kernel("use the socket diagnostics"))
}

/// Returns those of `interface` and the adapters below it that have large receive offload on. It
/// merges segments in a way that cannot be undone for forwarding.
///
/// # Errors
/// The interface does not exist.
pub fn with_lro(interface: &str) -> io::Result<Vec<String>> {
    let mut found = Vec::from_iter(has_lro(interface)?.then(|| interface.to_owned()));
    // A VLAN or a bond has a link to each of its adapters. The kernel allows no cycle.
    let entries = std::fs::read_dir(format!("/sys/class/net/{interface}"));
    for entry in entries.into_iter().flatten().flatten() {
        let name = entry.file_name();
        if let Some(lower) = name.to_str().and_then(|name| name.strip_prefix("lower_")) {
            found.extend(with_lro(lower)?);
        }
    }
    Ok(found)
}

fn has_lro(interface: &str) -> io::Result<bool> {
    if interface.len() >= libc::IFNAMSIZ {
        return Err(io::Error::from_raw_os_error(libc::ENODEV));
    }
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, None)?;
    // `struct ethtool_value`: the command and its result.
    let mut value = [ETHTOOL_GFLAGS, 0];
    // SAFETY: zero is valid for every field of `ifreq`.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    for (to, byte) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_data = value.as_mut_ptr().cast();
    // SAFETY: the name ends with a zero, and `request` and `value` outlive the call.
    match unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCETHTOOL as _, &raw mut request) } {
        0 => Ok(value[1] & ETH_FLAG_LRO != 0),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Where a machine is, as seen from the interface of a virtual IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// It answers ARP or neighbour discovery there, or it is this machine.
    OnSegment,
    /// It does not answer, and the route to it leads through this router.
    Routed(IpAddr),
    Silent,
    /// The interface is not Ethernet, or has no address of its own in a family that is needed.
    UnusableInterface,
}

/// Looks for each address on the segment of the virtual IP that it is paired with, as `(vip,
/// address)`. Blocks for up to 300 ms per 32 pairs.
///
/// # Errors
/// `CAP_NET_RAW` is missing, or a virtual IP has no interface.
pub fn placements(
    settings: &VipSettings,
    vips: &[Vip],
    pairs: &[(IpAddr, IpAddr)],
) -> Result<Vec<Placement>, VipError> {
    let plan = vip_plan(settings, vips)?;
    let find = |vip, address| -> Result<(), ProbeProblem> {
        let mut host = Host::read()?;
        let segment = host.segment(&plan, vip)?;
        segment.source(vip)?;
        if host.has(address) {
            return Ok(());
        }
        host.resolve(&PacketSocket::for_probe(0)?, &segment, address)
            .map(drop)
    };
    let place = |&(vip, address): &(IpAddr, IpAddr)| match find(vip, address) {
        Ok(()) => Ok(Placement::OnSegment),
        Err(ProbeProblem::Routed { router, .. }) => Ok(Placement::Routed(router)),
        Err(ProbeProblem::Absent { .. }) => Ok(Placement::Silent),
        Err(ProbeProblem::Io(error)) => Err(error),
        Err(_) => Ok(Placement::UnusableInterface),
    };
    let found = concurrently(pairs, place).and_then(|found| found.into_iter().collect());
    found.map_err(VipError::kernel("look for machines on the segment"))
}

/// Probes receive-only servers as the VIP owner does. Blocks for up to a second per 32 servers.
///
/// # Errors
/// A virtual IP has no interface.
pub fn probe_servers(
    settings: &VipSettings,
    vips: &[Vip],
    probes: &[DirectProbe],
) -> Result<Vec<DirectProbeResult>, VipError> {
    let plan = vip_plan(settings, vips)?;
    concurrently(probes, |probe| super::probe::probe(&plan, probe))
        .map_err(VipError::kernel("probe the servers"))
}

fn concurrently<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> R + Sync,
) -> io::Result<Vec<R>> {
    let (mut results, work) = (Vec::new(), &work);
    for some in items.chunks(THREADS_MAX) {
        std::thread::scope(|scope| -> io::Result<()> {
            let start = |item| std::thread::Builder::new().spawn_scoped(scope, move || work(item));
            for thread in some.iter().map(start).collect::<Vec<_>>() {
                let panicked = |_| io::Error::other("the probe thread panicked");
                results.push(thread?.join().map_err(panicked)?);
            }
            Ok(())
        })?;
    }
    Ok(results)
}

/// Finds the TCP `ports` on which local programs listen, but none on `vip` or on all addresses of
/// its family. Returns one listener for each.
///
/// # Errors
/// The kernel cannot list sockets.
pub fn narrow_listeners(vip: IpAddr, ports: &[PortRange]) -> io::Result<Vec<SocketAddr>> {
    let tcp = ports.iter().filter(|r| r.protocol == Protocol::Tcp);
    let filter: Vec<_> = tcp
        .map(|r| sock_diag::has_port(&(r.first..=r.last)))
        .collect();
    let listeners = sock_diag::list(&mut sock_diag::open()?, sock_diag::LISTEN, &filter, |s| {
        let has_family = match vip {
            IpAddr::V4(_) => !s.is_v6_only(),
            IpAddr::V6(_) => s.local.is_ipv6(),
        };
        let is_wide = has_family && s.local.ip().is_unspecified();
        Some((s.local, is_wide || s.local.ip() == vip))
    })?;
    let mut narrow: BTreeMap<_, _> = listeners.iter().map(|(at, _)| (at.port(), *at)).collect();
    for (at, _) in listeners.iter().filter(|(_, accepts)| *accepts) {
        narrow.remove(&at.port());
    }
    Ok(narrow.into_values().collect())
}

/// Whether the listener `at` belongs to the server of a frontend with these ports. Several ports may
/// include those of unrelated programs, so a long range and a listener on loopback are left out.
pub fn is_likely_server(at: SocketAddr, ports: &[PortRange]) -> bool {
    let is_only_port = matches!(ports, [only] if only.first == only.last);
    let mut short = ports.iter().filter(|r| r.last - r.first < RANGE_MAX);
    short.any(|r| r.contains(Protocol::Tcp, at.port())) && (is_only_port || !at.ip().is_loopback())
}
