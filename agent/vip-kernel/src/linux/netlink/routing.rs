//! Policy routing: the agent's routing tables and the rules that select them (rtnetlink).
//!
//! Each caller owns a range of table numbers and passes the first of them as `owner`.
//!
//! Network managers delete the entries of other programs, also while no agent runs to restore them.
//! systemd-networkd spares only the protocol `kernel`. NetworkManager spares all rules. If a profile
//! sets `route-table`, it deletes the interface's routes from every table, including those with the
//! protocol `kernel`, but ignores protocols that it does not use (`ip_route_is_tracked` in its
//! source). Rules therefore have the protocol `kernel`, and each route exists once with each protocol.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ha_core::base::network::Network;

use super::addresses::{full_prefix, ip, with_bytes};
use super::message::{Message, Messages, attributes, text};
use super::{NLM_F_CREATE, NLM_F_REPLACE, Netlink};

const NEWROUTE: u16 = 24;
const DELROUTE: u16 = 25;
const GETROUTE: u16 = 26;
const NEWRULE: u16 = 32;
const DELRULE: u16 = 33;
const GETRULE: u16 = 34;
const RULE_DESTINATION: u16 = 1;
const RULE_SOURCE: u16 = 2;
const RULE_IIF: u16 = 3;
const RULE_PRIORITY: u16 = 6;
const RULE_MARK: u16 = 10;
const RULE_TABLE: u16 = 15;
const RULE_MARK_MASK: u16 = 16;
const RULE_PROTOCOL: u16 = 21;
const ROUTE_DESTINATION: u16 = 1;
const ROUTE_OIF: u16 = 4;
const ROUTE_GATEWAY: u16 = 5;
const ROUTE_METRIC: u16 = 6;
const ROUTE_SOURCE: u16 = 7;
const ROUTE_TABLE: u16 = 15;
const TABLE_LOCAL: u8 = 255;
const SCOPE_ANY: u8 = 255;
const TO_TABLE: u8 = 1;
const BLACKHOLE: u8 = 6;
const UNICAST: u8 = 1;
const LOCAL: u8 = 2;
const SCOPE_LINK: u8 = 253;
const SCOPE_HOST: u8 = 254;
/// Shown by `ip route` as `proto 72`.
const PROTOCOL: u8 = 0x48;
const KERNEL: u8 = 2;
/// Differs from the default metrics (0 and 1024), or one copy of a route would replace the other.
const KERNEL_METRIC: u32 = 2048;
const HEAD: usize = 12;
/// Rules by mark come before the administrator's rules, because only the agent sets these marks.
const MARK_PRIORITY: u32 = 48;
/// Rules by address come just before the main table (32766), so that the administrator's rules win.
const ADDRESS_PRIORITY: u32 = 32765;
/// The bits of a table number that identify its owner.
pub(crate) const OWNER_MASK: u32 = 0xfff0_0000;

/// Routes the selected packets by `table`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rule {
    pub(crate) ipv4: bool,
    pub(crate) selector: Selector,
    pub(crate) table: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Selector {
    /// Packets with this mark that arrive on `iif`. `lo` selects locally generated packets.
    Mark { mark: u32, iif: String },
    /// Local packets whose mark is in this range, and for which no `Mark` rule has found a route.
    /// They are dropped, and the rule's table only identifies its owner.
    Unrouted { mark: u32, mask: u32 },
    /// Packets from this address.
    Source(IpAddr),
    /// Packets to this address.
    Destination(IpAddr),
}

/// A route in `table` through the interface `index`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) ipv4: bool,
    pub(crate) table: u32,
    pub(crate) index: u32,
    pub(crate) next_hop: NextHop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextHop {
    /// All packets are delivered to this machine.
    Local,
    /// All packets go to this gateway.
    Gateway(IpAddr),
    /// Packets for this subnet go directly to their destination.
    OnLink(Network),
    /// Packets for `host` go directly to it, by default from `source`.
    Host { host: IpAddr, source: IpAddr },
}

/// Makes the kernel's rules and routes of `owner` equal to the given ones.
pub(crate) fn apply(
    netlink: &mut Netlink,
    owner: u32,
    rules: &BTreeSet<Rule>,
    routes: &BTreeSet<Route>,
) -> io::Result<()> {
    let (old_rules, old_routes) = (list_rules(netlink, owner)?, list_routes(netlink, owner)?);
    let rules = BTreeSet::from_iter(rules.iter().map(|rule| (rule.clone(), KERNEL)));
    let copies = |route: &Route| [PROTOCOL, KERNEL].map(|protocol| (route.clone(), protocol));
    let routes = BTreeSet::from_iter(routes.iter().flat_map(copies));
    for (route, protocol) in routes.difference(&old_routes) {
        let added = route.request(netlink, NEWROUTE, NLM_F_CREATE | NLM_F_REPLACE, *protocol);
        match added.as_ref().err().and_then(io::Error::raw_os_error) {
            // The interface has lost its address since the caller looked. The next check adds the route.
            Some(libc::ENETUNREACH | libc::EHOSTUNREACH) => {}
            _ => added?,
        }
    }
    for (rule, protocol) in rules.difference(&old_rules) {
        rule.request(netlink, NEWRULE, NLM_F_CREATE, *protocol)?;
    }
    // Rules of 0.4.0 have the protocol 0, which matches any rule in a deletion. The kernel deletes
    // the oldest match, so the replacement stays.
    for (rule, protocol) in old_rules.difference(&rules) {
        unless_missing(rule.request(netlink, DELRULE, 0, *protocol))?;
    }
    for (route, protocol) in old_routes.difference(&routes) {
        unless_missing(route.request(netlink, DELROUTE, 0, *protocol))?;
    }
    Ok(())
}

/// Deletes the local route that the kernel has made for an address of the interface `index`.
/// Returns whether it existed.
pub(crate) fn delete_local(netlink: &mut Netlink, index: u32, address: IpAddr) -> io::Result<bool> {
    let (family, prefix) = (family(address.is_ipv4()), full_prefix(address));
    let head = [
        family,
        prefix,
        0,
        0,
        TABLE_LOCAL,
        0,
        SCOPE_ANY,
        LOCAL,
        0,
        0,
        0,
        0,
    ];
    let outcome = netlink.request(DELROUTE, 0, &head, |out| {
        with_bytes(address, |bytes| out.put(ROUTE_DESTINATION, bytes));
        out.put(ROUTE_OIF, &index.to_ne_bytes());
    });
    let existed = outcome.is_ok();
    unless_missing(outcome).map(|()| existed)
}

/// Ignores entries that were replaced or that disappeared with their interface.
fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    match outcome.as_ref().err().and_then(io::Error::raw_os_error) {
        Some(libc::ESRCH | libc::ENOENT) => Ok(()),
        _ => outcome,
    }
}

/// Lists the rules that select a table of `owner`, each with its protocol.
pub(crate) fn list_rules(netlink: &mut Netlink, owner: u32) -> io::Result<BTreeSet<(Rule, u8)>> {
    list(netlink, GETRULE, |m| {
        let head: &[u8; HEAD] = m.payload.first_chunk()?;
        let (mut mark, mut iif, mut by_address, mut table) = (0, String::new(), None, 0);
        // Linux before 4.17 stores no protocol, so replacing a rule would change nothing.
        let (mut mask, mut protocol) = (0, KERNEL);
        for (kind, value) in attributes(&m.payload[HEAD..]) {
            match kind {
                RULE_MARK => mark = number(value),
                RULE_MARK_MASK => mask = number(value),
                RULE_PROTOCOL => protocol = *value.first()?,
                RULE_TABLE => table = number(value),
                RULE_IIF => iif = text(value),
                RULE_SOURCE => by_address = ip(value).map(Selector::Source),
                RULE_DESTINATION => by_address = ip(value).map(Selector::Destination),
                _ => {}
            }
        }
        let rule = Rule {
            ipv4: i32::from(head[0]) == libc::AF_INET,
            selector: match head[7] {
                BLACKHOLE => Selector::Unrouted { mark, mask },
                _ => by_address.unwrap_or(Selector::Mark { mark, iif }),
            },
            table,
        };
        (table & OWNER_MASK == owner).then_some((rule, protocol))
    })
}

/// Lists the routes in the tables of `owner`, each with its protocol.
pub(crate) fn list_routes(netlink: &mut Netlink, owner: u32) -> io::Result<BTreeSet<(Route, u8)>> {
    list(netlink, GETROUTE, |m| {
        let head: &[u8; HEAD] = m.payload.first_chunk()?;
        let mut route = Route {
            ipv4: i32::from(head[0]) == libc::AF_INET,
            table: 0,
            index: 0,
            next_hop: NextHop::Local,
        };
        let mut source = None;
        for (kind, value) in attributes(&m.payload[HEAD..]) {
            match kind {
                ROUTE_SOURCE => source = ip(value),
                ROUTE_TABLE => route.table = number(value),
                ROUTE_OIF => route.index = number(value),
                ROUTE_GATEWAY => route.next_hop = NextHop::Gateway(ip(value)?),
                ROUTE_DESTINATION => {
                    route.next_hop = NextHop::OnLink(Network::of(ip(value)?, head[1]))
                }
                _ => {}
            }
        }
        if let (NextHop::OnLink(subnet), Some(source)) = (route.next_hop, source) {
            let host = subnet.address;
            route.next_hop = NextHop::Host { host, source };
        }
        (route.table & OWNER_MASK == owner).then_some((route, head[5]))
    })
}

fn list<T: Ord>(
    netlink: &mut Netlink,
    kind: u16,
    read: impl Fn(Message<'_>) -> Option<T>,
) -> io::Result<BTreeSet<T>> {
    let mut all = BTreeSet::new();
    for family in [libc::AF_INET, libc::AF_INET6] {
        let mut head = [0; HEAD];
        head[0] = family as u8;
        // A kernel without this family returns the entries of the other families.
        let of_family = |m: Message<'_>| {
            let is = m.payload.first().copied() == Some(family as u8);
            if is { read(m) } else { None }
        };
        match netlink.dump(kind, &head, |_| {}, of_family) {
            Err(e)
                if matches!(
                    e.raw_os_error(),
                    Some(libc::EAFNOSUPPORT | libc::EOPNOTSUPP)
                ) => {}
            found => all.extend(found?),
        }
    }
    Ok(all)
}

impl Rule {
    fn request(
        &self,
        netlink: &mut Netlink,
        kind: u16,
        flags: u16,
        protocol: u8,
    ) -> io::Result<()> {
        netlink.request(kind, flags, &self.head(), |out| {
            self.write(out);
            out.put(RULE_PROTOCOL, &[protocol]);
        })
    }

    fn head(&self) -> [u8; HEAD] {
        let mut head = [0; HEAD];
        head[0] = family(self.ipv4);
        head[7] = TO_TABLE;
        match self.selector {
            Selector::Mark { .. } => {}
            Selector::Unrouted { .. } => head[7] = BLACKHOLE,
            Selector::Destination(address) => head[1] = full_prefix(address),
            Selector::Source(address) => head[2] = full_prefix(address),
        }
        head
    }

    fn write(&self, out: &mut Messages) {
        out.put(RULE_TABLE, &self.table.to_ne_bytes());
        match &self.selector {
            Selector::Mark { mark, iif } => {
                out.put(RULE_PRIORITY, &MARK_PRIORITY.to_ne_bytes());
                out.put(RULE_MARK, &mark.to_ne_bytes());
                out.put_str(RULE_IIF, iif);
            }
            Selector::Unrouted { mark, mask } => {
                out.put(RULE_PRIORITY, &(MARK_PRIORITY + 1).to_ne_bytes());
                out.put(RULE_MARK, &mark.to_ne_bytes());
                out.put(RULE_MARK_MASK, &mask.to_ne_bytes());
                out.put_str(RULE_IIF, "lo");
            }
            Selector::Source(address) => {
                out.put(RULE_PRIORITY, &ADDRESS_PRIORITY.to_ne_bytes());
                with_bytes(*address, |bytes| out.put(RULE_SOURCE, bytes));
            }
            Selector::Destination(address) => {
                out.put(RULE_PRIORITY, &ADDRESS_PRIORITY.to_ne_bytes());
                with_bytes(*address, |bytes| out.put(RULE_DESTINATION, bytes));
            }
        }
    }
}

impl Route {
    fn request(
        &self,
        netlink: &mut Netlink,
        kind: u16,
        flags: u16,
        protocol: u8,
    ) -> io::Result<()> {
        netlink.request(kind, flags, &self.head(protocol), |out| {
            self.write(out);
            if protocol == KERNEL {
                out.put(ROUTE_METRIC, &KERNEL_METRIC.to_ne_bytes());
            }
        })
    }

    fn head(&self, protocol: u8) -> [u8; HEAD] {
        let (prefix, scope, kind) = match self.next_hop {
            NextHop::Local if self.ipv4 => (0, SCOPE_HOST, LOCAL),
            NextHop::Local => (0, 0, LOCAL),
            NextHop::Gateway(_) => (0, 0, UNICAST),
            NextHop::OnLink(subnet) => (subnet.prefix, SCOPE_LINK, UNICAST),
            NextHop::Host { host, .. } => (full_prefix(host), SCOPE_LINK, UNICAST),
        };
        let family = family(self.ipv4);
        [family, prefix, 0, 0, 0, protocol, scope, kind, 0, 0, 0, 0]
    }

    fn write(&self, out: &mut Messages) {
        out.put(ROUTE_TABLE, &self.table.to_ne_bytes());
        out.put(ROUTE_OIF, &self.index.to_ne_bytes());
        match self.next_hop {
            NextHop::Local => {}
            NextHop::Gateway(via) => with_bytes(via, |bytes| out.put(ROUTE_GATEWAY, bytes)),
            NextHop::OnLink(subnet) => {
                with_bytes(subnet.address, |bytes| out.put(ROUTE_DESTINATION, bytes));
            }
            NextHop::Host { host, source } => {
                with_bytes(host, |bytes| out.put(ROUTE_DESTINATION, bytes));
                with_bytes(source, |bytes| out.put(ROUTE_SOURCE, bytes));
            }
        }
    }
}

const fn family(ipv4: bool) -> u8 {
    if ipv4 {
        libc::AF_INET as u8
    } else {
        libc::AF_INET6 as u8
    }
}

fn number(value: &[u8]) -> u32 {
    value.first_chunk().map_or(0, |b| u32::from_ne_bytes(*b))
}
