//! Lists, adds, refreshes and deletes IP addresses (rtnetlink).
//!
//! A managed address is a /32 or /128 whose `IFA_PROTO` is the agent's mark. Kernels before 5.18 do
//! not store that attribute, so a known VIP that is a /32 or /128 with a preferred lifetime of zero
//! also counts as managed.
//!
//! A *silent* address is the copy of a VIP that direct mode keeps on loopback. It is recognised by
//! its metric, which all kernels store, and only [`list_silent`] reports it.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::message::{Message, Messages, attributes};
use super::{NLM_F_CREATE, NLM_F_EXCL, NLM_F_REPLACE, Netlink};

pub(crate) const RTM_NEWADDR: u16 = 20;
pub(crate) const RTM_DELADDR: u16 = 21;
const RTM_GETADDR: u16 = 22;
const RTM_GETROUTE: u16 = 26;
const RTA_DST: u16 = 1;
const RTA_SRC: u16 = 2;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PREFSRC: u16 = 7;
const RTN_LOCAL: u8 = 2;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
const IFA_RT_PRIORITY: u16 = 9;
const IFA_PROTO: u16 = 11;
const SILENT_METRIC: u32 = 0x4870_0000;
const SCOPE_HOST: u8 = 254;
const IFA_F_SECONDARY: u32 = 0x01;
const IFA_F_NODAD: u32 = 0x02;
const IFA_F_NOPREFIXROUTE: u32 = 0x200;
const FOREVER: u32 = u32::MAX;
const HEAD: usize = 8;

/// How long an address lives in the kernel unless it is refreshed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AddressLifetime {
    /// `valid_lft 1`: the address expires after 1.00 to 1.28 s.
    OneSecond,
    /// Until it is deleted.
    Permanent,
}

/// One address as the kernel reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KernelAddress {
    pub(crate) index: u32,
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
    pub(crate) preferred: u32,
    pub(crate) mark: Option<u8>,
    /// A secondary address of its subnet (IPv4), or a temporary address (IPv6).
    pub(crate) is_secondary: bool,
    /// Duplicate address detection is running or has failed.
    pub(crate) is_tentative: bool,
}

impl KernelAddress {
    pub(crate) const fn is_preferred_source(&self) -> bool {
        self.preferred != 0 && !self.is_secondary && !self.is_tentative
    }

    /// Whether this or an earlier agent process added the address.
    pub(crate) fn is_managed(&self, mark: u8, known: &BTreeSet<IpAddr>) -> bool {
        self.mark == Some(mark)
            || (known.contains(&self.address)
                && self.prefix == full_prefix(self.address)
                && self.preferred == 0)
    }
}

/// The route that locally generated traffic takes to a destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct OutboundRoute {
    pub(crate) source: Option<IpAddr>,
    pub(crate) index: Option<u32>,
    pub(crate) gateway: Option<IpAddr>,
}

/// Looks up the route to `destination`.
pub(crate) fn route_to(netlink: &mut Netlink, destination: IpAddr) -> Option<OutboundRoute> {
    let mut route = [0; 12];
    route[..2].copy_from_slice(&head(0, destination)[..2]);
    let found = netlink.get(
        RTM_GETROUTE,
        &route,
        |out| with_bytes(destination, |bytes| out.put(RTA_DST, bytes)),
        |m| read_route(m.payload),
    );
    // The kernel reports an unreachable destination as an error.
    found.ok().flatten()
}

fn read_route(payload: &[u8]) -> Option<OutboundRoute> {
    let mut outbound = OutboundRoute::default();
    for (kind, value) in attributes(payload.get(12..)?) {
        match kind {
            RTA_PREFSRC => outbound.source = ip(value),
            RTA_GATEWAY => outbound.gateway = ip(value),
            RTA_OIF => outbound.index = value.first_chunk().map(|b| u32::from_ne_bytes(*b)),
            _ => {}
        }
    }
    Some(outbound)
}

/// The first few gateways of any routes through the interface `index`, default gateways first.
pub(crate) fn gateways(netlink: &mut Netlink, index: u32) -> Vec<IpAddr> {
    const GATEWAYS_MAX: usize = 16;
    let mut all = default_gateways(netlink, index);
    let others = netlink.dump(
        RTM_GETROUTE,
        &[0; 12],
        |_| {},
        |m| {
            read_route(m.payload)
                .filter(|r| r.index == Some(index))?
                .gateway
        },
    );
    for gateway in others.unwrap_or_default() {
        if all.len() < GATEWAYS_MAX && !all.contains(&gateway) {
            all.push(gateway);
        }
    }
    all
}

/// The gateways of the default routes through the interface `index`.
pub(crate) fn default_gateways(netlink: &mut Netlink, index: u32) -> Vec<IpAddr> {
    let routes = default_routes(netlink).into_iter().flatten();
    let routes = routes.filter(|route| route.index == Some(index));
    routes.filter_map(|route| route.gateway).collect()
}

/// Finds the default routes of IPv4 and IPv6 by looking up documentation addresses, which no other
/// route covers.
pub(crate) fn default_routes(netlink: &mut Netlink) -> [Option<OutboundRoute>; 2] {
    ["192.0.2.1", "2001:db8::1"].map(|to| route_to(netlink, to.parse().ok()?))
}

/// Whether no route leads from `source` to `destination`. `prohibit` and `blackhole` routes are
/// deliberate, and do not count as missing.
pub(crate) fn lacks_route(netlink: &mut Netlink, source: IpAddr, destination: IpAddr) -> bool {
    let mut route = [0; 12];
    route[..2].copy_from_slice(&head(0, destination)[..2]);
    route[2] = full_prefix(source);
    let ends = |out: &mut Messages| {
        with_bytes(destination, |bytes| out.put(RTA_DST, bytes));
        with_bytes(source, |bytes| out.put(RTA_SRC, bytes));
    };
    let error = netlink.get(RTM_GETROUTE, &route, ends, |_| Some(())).err();
    let code = error.and_then(|error| error.raw_os_error());
    matches!(code, Some(libc::ENETUNREACH | libc::EHOSTUNREACH))
}

/// All addresses of this network namespace.
pub(crate) fn list(netlink: &mut Netlink) -> io::Result<Vec<KernelAddress>> {
    netlink.dump(RTM_GETADDR, &[0; HEAD], |_| {}, read)
}

/// Lists the addresses that an agent added.
pub(crate) fn managed(
    netlink: &mut Netlink,
    mark: u8,
    known: &BTreeSet<IpAddr>,
) -> io::Result<Vec<KernelAddress>> {
    let mut listed = list(netlink)?;
    listed.retain(|a| a.is_managed(mark, known));
    Ok(listed)
}

/// Adds the address or resets its lifetime.
pub(crate) fn put(
    netlink: &mut Netlink,
    index: u32,
    address: IpAddr,
    lifetime: AddressLifetime,
    mark: u8,
    is_routed: bool,
) -> io::Result<()> {
    let valid = match lifetime {
        AddressLifetime::OneSecond => 1,
        AddressLifetime::Permanent => FOREVER,
    };
    // With a preferred lifetime of zero, the VIP is never the source of the node's own traffic.
    let mut cache = [0; 16];
    cache[4..8].copy_from_slice(&u32::to_ne_bytes(valid));
    // From release 10, FRR does not redistribute an address with `noprefixroute`. The kernel adds
    // no prefix route for an IPv4 /32 in any case. That of an IPv6 /128 can outlast its address by
    // a second, so only a routed VIP gets one.
    let flags = if address.is_ipv4() || is_routed {
        IFA_F_NODAD
    } else {
        IFA_F_NODAD | IFA_F_NOPREFIXROUTE
    };
    netlink.request(
        RTM_NEWADDR,
        NLM_F_CREATE | NLM_F_REPLACE,
        &head(index, address),
        |out| {
            with_bytes(address, |bytes| {
                out.put(IFA_LOCAL, bytes);
                out.put(IFA_ADDRESS, bytes);
            });
            out.put(IFA_FLAGS, &flags.to_ne_bytes());
            out.put(IFA_CACHEINFO, &cache);
            out.put(IFA_PROTO, &[mark]);
        },
    )
}

/// Adds a silent address, which the kernel never chooses as a source for other destinations. Fails
/// if another program has added the address to this interface.
pub(crate) fn add_silent(netlink: &mut Netlink, index: u32, address: IpAddr) -> io::Result<()> {
    let mut head = head(index, address);
    head[3] = SCOPE_HOST;
    let mut cache = [0; 16];
    cache[4..8].copy_from_slice(&FOREVER.to_ne_bytes());
    let flags = IFA_F_NODAD | IFA_F_NOPREFIXROUTE;
    netlink.request(RTM_NEWADDR, NLM_F_CREATE | NLM_F_EXCL, &head, |out| {
        with_bytes(address, |bytes| {
            out.put(IFA_LOCAL, bytes);
            out.put(IFA_ADDRESS, bytes);
        });
        out.put(IFA_FLAGS, &flags.to_ne_bytes());
        out.put(IFA_CACHEINFO, &cache);
        out.put(IFA_RT_PRIORITY, &SILENT_METRIC.to_ne_bytes());
    })
}

/// Lists the silent addresses.
pub(crate) fn list_silent(netlink: &mut Netlink) -> io::Result<BTreeSet<IpAddr>> {
    let silent =
        |message: Message<'_>| Some(read_any(message).filter(|_| is_silent(message))?.address);
    let found = netlink.dump(RTM_GETADDR, &[0; HEAD], |_| {}, silent)?;
    Ok(found.into_iter().collect())
}

fn is_silent(message: Message<'_>) -> bool {
    attributes(message.payload.get(HEAD..).unwrap_or_default())
        .any(|(kind, value)| kind == IFA_RT_PRIORITY && value == SILENT_METRIC.to_ne_bytes())
}

/// Whether the kernel delivers packets for the address locally. The local route of an IPv6 address
/// appears shortly after the kernel has acknowledged the address.
pub(crate) fn is_local(netlink: &mut Netlink, address: IpAddr) -> io::Result<bool> {
    let mut route = [0; 12];
    route[..2].copy_from_slice(&head(0, address)[..2]);
    let found = netlink.get(
        RTM_GETROUTE,
        &route,
        |out| with_bytes(address, |bytes| out.put(RTA_DST, bytes)),
        |m| m.payload.get(7).copied(),
    )?;
    Ok(found == Some(RTN_LOCAL))
}

/// Deletes the address. A missing address is not an error.
pub(crate) fn delete(
    netlink: &mut Netlink,
    index: u32,
    address: IpAddr,
    prefix: u8,
) -> io::Result<()> {
    let mut head = head(index, address);
    head[1] = prefix;
    let outcome = netlink.request(RTM_DELADDR, 0, &head, |out| {
        with_bytes(address, |bytes| {
            out.put(IFA_LOCAL, bytes);
            out.put(IFA_ADDRESS, bytes);
        });
    });
    match outcome.as_ref().err().and_then(io::Error::raw_os_error) {
        Some(libc::EADDRNOTAVAIL | libc::ENODEV) => Ok(()),
        _ => outcome,
    }
}

/// Parses an address message from a dump or a notification.
pub(crate) fn read(message: Message<'_>) -> Option<KernelAddress> {
    read_any(message).filter(|_| !is_silent(message))
}

fn read_any(message: Message<'_>) -> Option<KernelAddress> {
    if !matches!(message.kind, RTM_NEWADDR | RTM_DELADDR) {
        return None;
    }
    let head: &[u8; HEAD] = message.payload.first_chunk()?;
    let (mut local, mut peer, mut preferred, mut mark) = (None, None, FOREVER, None);
    let mut flags = u32::from(head[2]);
    for (kind, value) in attributes(&message.payload[HEAD..]) {
        match kind {
            IFA_LOCAL => local = ip(value),
            IFA_ADDRESS => peer = ip(value),
            IFA_CACHEINFO => {
                preferred = value
                    .first_chunk()
                    .map_or(FOREVER, |b| u32::from_ne_bytes(*b));
            }
            IFA_FLAGS => {
                flags = value
                    .first_chunk()
                    .map_or(flags, |b| u32::from_ne_bytes(*b))
            }
            IFA_PROTO => mark = value.first().copied(),
            _ => {}
        }
    }
    Some(KernelAddress {
        index: u32::from_ne_bytes([head[4], head[5], head[6], head[7]]),
        address: local.or(peer)?,
        prefix: head[1],
        preferred,
        mark,
        is_secondary: flags & IFA_F_SECONDARY != 0,
        is_tentative: flags & libc::IFA_F_TENTATIVE != 0,
    })
}

/// The length of a host prefix: 32 or 128.
pub(crate) fn full_prefix(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// Calls `with` with the address in network order.
pub(crate) fn with_bytes<T>(address: IpAddr, with: impl FnOnce(&[u8]) -> T) -> T {
    match address {
        IpAddr::V4(v4) => with(&v4.octets()),
        IpAddr::V6(v6) => with(&v6.octets()),
    }
}

fn head(index: u32, address: IpAddr) -> [u8; HEAD] {
    let family = if address.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    let mut head = [0; HEAD];
    head[0] = family as u8;
    head[1] = full_prefix(address);
    head[4..8].copy_from_slice(&index.to_ne_bytes());
    head
}

pub(crate) fn ip(value: &[u8]) -> Option<IpAddr> {
    if let Ok(v4) = <[u8; 4]>::try_from(value) {
        return Some(IpAddr::V4(Ipv4Addr::from(v4)));
    }
    let v6 = <[u8; 16]>::try_from(value).ok()?;
    Some(IpAddr::V6(Ipv6Addr::from(v6)))
}
