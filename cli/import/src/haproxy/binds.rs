//! Converts `bind` lines to virtual IPs and ports.

use super::address::{self, Host, Ports};
use super::keywords::{NAMES, PROCESS, TUNING};
use super::words::{Listed, NONE, ONE, Parsed, Refusal, Words, invalid, unsupported};
use crate::findings::{Ledger, LineId, UNKNOWN_REMEDY};
use crate::vips::{VipTable, invalid_vip_reason};

#[derive(Debug)]
pub(super) struct Bind<'a> {
    pub at: LineId,
    pub addresses: Vec<(Host<'a>, (u16, u16))>,
    pub accept_proxy: bool,
    v6only: bool,
}

/// A port range on one virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BindTarget {
    pub at: LineId,
    pub virtual_ip: usize,
    pub ports: (u16, u16),
    /// Clients connect through a proxy that sends a PROXY header.
    pub accept_proxy: bool,
}

const UNIX: &str = "applies only to Unix sockets and the runtime socket";

const NO_EFFECT: &[Listed] = &[
    ("alpn", ONE, "applies only with `ssl`"),
    ("backlog", ONE, TUNING),
    ("defer-accept", NONE, TUNING),
    ("expose-fd", ONE, UNIX),
    ("gid", ONE, UNIX),
    ("group", ONE, UNIX),
    ("guid-prefix", ONE, NAMES),
    ("id", ONE, NAMES),
    ("label", ONE, NAMES),
    ("level", ONE, UNIX),
    ("mode", ONE, UNIX),
    ("name", ONE, NAMES),
    ("nice", ONE, PROCESS),
    ("process", ONE, PROCESS),
    ("proto h1", NONE, "this is the default"),
    ("severity-output", ONE, UNIX),
    ("shards", ONE, PROCESS),
    ("tfo", NONE, TUNING),
    ("thread", ONE, PROCESS),
    (
        "transparent",
        NONE,
        "the agent adds the virtual IP to the node itself",
    ),
    ("uid", ONE, UNIX),
    ("user", ONE, UNIX),
    ("v4v6", NONE, "an IPv6 wildcard includes IPv4 by default"),
];

const DIFFERS: &[Listed] = &[
    (
        "maxconn",
        ONE,
        "only the `maxconn` of the whole frontend limits connections",
    ),
    ("mss", ONE, "the kernel chooses the segment size"),
    ("tcp-ut", ONE, "`keepalive` decides when a client is dead"),
];

const ADDRESSES_MAX: usize = 64;

impl<'a> Bind<'a> {
    /// Parses a list of addresses that are separated by commas.
    pub(super) fn of(at: LineId, list: &'a str) -> Parsed<Bind<'a>> {
        let mut addresses = Vec::new();
        for address in list.split(',') {
            addresses.push(match address::read(address) {
                Some((host, Ports::Range(first, last))) => (host, (first, last)),
                Some((Host::Other, _)) => (Host::Other, (0, 0)),
                _ => {
                    let message = format!("{address:?} is not an address with a port");
                    return invalid(message, "write `bind ADDRESS:PORT`");
                }
            });
        }
        if addresses.len() > ADDRESSES_MAX {
            let message = format!("the line has more than {ADDRESSES_MAX} addresses");
            return unsupported(message, "use a port range, or several `bind` lines");
        }
        Ok(Bind {
            at,
            addresses,
            accept_proxy: false,
            v6only: false,
        })
    }

    /// Whether HAProxy sees IPv4 clients as IPv6 addresses.
    pub(super) fn is_dual_stack(&self) -> bool {
        !self.v6only && self.addresses.iter().any(|(host, _)| *host == Host::Any6)
    }

    pub(super) fn read_options(&mut self, words: &mut Words<'a>) -> Parsed<()> {
        while words.peek().is_some() {
            if words.skip_option(NO_EFFECT, DIFFERS)? {
                continue;
            }
            match words.value("bind")? {
                "accept-proxy" => self.accept_proxy = true,
                "v6only" => self.v6only = true,
                "interface" => {
                    words.value("interface")?;
                    words.refuse(Refusal::unsupported(
                        "the agent accepts clients on every interface, whereas HAProxy rejects those that arrive on another one",
                        "remove `interface`, and admit the clients by address with `tcp-request connection reject unless { src NETWORK }` or in the host's firewall",
                    ));
                }
                word if word == "ssl" || words.remainder().contains(&"ssl") => {
                    let remedy = "install the certificate on the servers and pass TLS through with `mode tcp`, or keep a proxy that terminates TLS behind the virtual IP";
                    return unsupported("TLS termination is not supported", remedy);
                }
                word @ ("accept-netscaler-cip" | "namespace" | "proto") => {
                    return unsupported(format!("`{word}` is not supported"), UNKNOWN_REMEDY);
                }
                word => return invalid(format!("unknown option `{word}`"), UNKNOWN_REMEDY),
            }
        }
        Ok(())
    }
}

/// The virtual IPs and ports that the `bind` lines of a section listen on.
pub(super) fn endpoints(
    binds: &[Bind<'_>],
    vips: &mut VipTable,
    ledger: &mut Ledger,
) -> Vec<BindTarget> {
    let is_loopback = |host: &Host<'_>| matches!(host, Host::Ip(ip) if ip.is_loopback());
    let mut hosts = binds.iter().flat_map(|b| &b.addresses);
    let has_other_hosts = hosts.any(|(host, _)| !is_loopback(host));
    let mut found = Vec::new();
    for bind in binds {
        for (host, ports) in &bind.addresses {
            if is_loopback(host) && has_other_hosts {
                let message = "the loopback address is not imported, so local programs must connect to the virtual IP";
                ledger.note(bind.at, message);
                continue;
            }
            for virtual_ip in virtual_ips(bind, host, vips, ledger) {
                ledger.taken(bind.at);
                found.push(BindTarget {
                    at: bind.at,
                    virtual_ip,
                    ports: *ports,
                    accept_proxy: bind.accept_proxy,
                });
            }
        }
    }
    found
}

fn virtual_ips(
    bind: &Bind<'_>,
    host: &Host<'_>,
    vips: &mut VipTable,
    ledger: &mut Ledger,
) -> Vec<usize> {
    let at = bind.at;
    let found = match host {
        Host::Any4 => vips.wildcard(true),
        // Linux accepts IPv4 clients on an IPv6 wildcard, unless `net.ipv6.bindv6only` is set.
        Host::Any6 if !bind.v6only => [vips.wildcard(true), vips.wildcard(false)].concat(),
        Host::Any6 => {
            let ipv6 = vips.wildcard(false);
            if ipv6.is_empty() && !vips.wildcard(true).is_empty() {
                let message = "IPv6 clients are not served, because no IPv6 virtual IP is defined";
                ledger.advise(at, message, "if there are any, pass one with --virtual-ip");
                return ipv6;
            }
            ipv6
        }
        Host::Ip(ip) => {
            if let Some(why) = invalid_vip_reason(*ip) {
                let message = format!("cannot use {ip} as a virtual IP: {why}");
                ledger.refuse(at, message, "remove the line, or bind to the virtual IP");
                return Vec::new();
            }
            let found = vips.find_or_add(*ip);
            let declared = vips.wildcard(ip.is_ipv4());
            match found {
                None => ledger.refuse(
                    at,
                    "the limit of 256 virtual IPs is exceeded",
                    "use different ports instead of more addresses",
                ),
                Some(found) if !declared.is_empty() && !declared.contains(&found) => {
                    let message = format!(
                        "{ip} becomes a further virtual IP, on which wildcard binds do not listen"
                    );
                    let remedy = "to include it in them, pass it with --virtual-ip";
                    ledger.advise(at, message, remedy);
                }
                Some(_) => {}
            }
            return found.into_iter().collect();
        }
        Host::Name(_) | Host::Other => {
            let message = "`bind` is supported only with an IP address";
            ledger.refuse(at, message, "bind to the virtual IP and a port");
            return Vec::new();
        }
    };
    if found.is_empty() {
        let message = "a wildcard `bind` needs a virtual IP, and none is defined";
        let remedy =
            "pass the address that clients connect to, for example --virtual-ip 10.0.0.100/24";
        ledger.refuse(at, message, remedy);
    }
    found
}
