//! Decides where the web UI listens, what its CA may certify, and when its certificate is renewed.

use crate::base::network::Network;
use crate::base::time::{Timestamp, outlasting};
use crate::model::{Backend, ClusterConfig, Frontend, LocalPorts, PortRange, Protocol, Server};
use crate::state::Facts;
use crate::state::web_ui::{WebAuthority, WebUiState};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

const DAY: u64 = 86_400;
pub const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3650 * DAY);
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * DAY);
const RENEW_BEFORE: Duration = outlasting(60 * DAY, &[WARN_BEFORE]);
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(3600);
const WARN_BEFORE: Duration = Duration::from_secs(30 * DAY);

/// The addresses of the virtual IPs and the nodes.
pub fn addresses(facts: &Facts, config: &ClusterConfig) -> BTreeSet<IpAddr> {
    let nodes = facts.members.values();
    let nodes = nodes.flat_map(|member| [member.address, member.listen.ip()]);
    let all = nodes.chain(config.virtual_ips.iter().map(|v| v.address));
    all.map(|address| address.to_canonical()).collect()
}

/// The name constraints of a new CA: the subnets in which further nodes and VIPs are likely.
pub fn permitted_networks(facts: &Facts) -> Vec<Network> {
    let subnet = |address: IpAddr, prefix: u8| match address {
        IpAddr::V4(_) => Network::of(address, prefix.clamp(16, 24)),
        IpAddr::V6(_) => Network::of(address, 64),
    };
    let vips = facts.config.virtual_ips.iter();
    let mut networks: BTreeSet<Network> = vips.map(|v| subnet(v.address, v.prefix)).collect();
    for address in addresses(facts, &facts.config) {
        if !networks.iter().any(|network| network.contains(address)) {
            networks.insert(subnet(address, u8::MAX));
        }
    }
    Vec::from_iter(networks)
}

/// The cluster's addresses that the CA may certify, and the others. One of the others in a
/// certificate would make it invalid for all addresses.
pub fn certifiable(facts: &Facts, authority: &WebAuthority) -> (Vec<IpAddr>, Vec<IpAddr>) {
    let all = addresses(facts, &facts.config).into_iter();
    all.partition(|address| authority.networks.iter().any(|n| n.contains(*address)))
}

/// Whether the CA must issue a certificate. A surplus address is no reason, because each new
/// certificate ends the exceptions that users have made in their browsers.
pub fn needs_certificate(facts: &Facts, web: &WebUiState, now: Timestamp) -> bool {
    let Some(authority) = web.authority.as_ref().filter(|_| web.enabled) else {
        return false;
    };
    let (wanted, _) = certifiable(facts, authority);
    // A certificate from a clock that was ahead is not valid yet. If the CA seems to start in the
    // future too, this clock is behind, and a new certificate would not help.
    let starts_later = web.certificate.expires > now + CERTIFICATE_LIFETIME + CLOCK_SKEW_MAX
        && authority.expires <= now + AUTHORITY_LIFETIME;
    starts_later
        || now + RENEW_BEFORE >= web.certificate.expires
        || wanted
            .iter()
            .any(|a| !web.certificate.addresses.contains(a))
}

/// Warns of an expiry that the cluster cannot prevent.
pub fn expiry_warning(web: &WebUiState, now: Timestamp) -> Option<String> {
    let (what, at, options) = match &web.authority {
        Some(authority) => ("CA", authority.expires, "--new-ca"),
        None => (
            "certificate",
            web.certificate.expires,
            "--certificate FILE --key FILE",
        ),
    };
    let verb = if at <= now { "expired" } else { "expires" };
    (web.enabled && now + WARN_BEFORE >= at)
        .then(|| format!("the web UI's {what} {verb} at {at}: run `ha-cli ui enable {options}`"))
}

/// The addresses at which a service has TCP port `port`, each with that service.
///
/// The web UI must not listen there. It would take the port from the application, and the clients
/// of a frontend would reach it from a node's address, which may be in an allowed network.
pub fn port_conflicts(
    facts: &Facts,
    config: &ClusterConfig,
    port: u16,
) -> BTreeMap<IpAddr, String> {
    let has_port = |ranges: &[PortRange]| ranges.iter().any(|r| r.contains(Protocol::Tcp, port));
    let listening = Vec::from_iter(config.frontends.iter().filter(|f| has_port(&f.listeners)));
    let mut found = BTreeMap::new();
    for vip in &config.virtual_ips {
        if let Some(frontend) = listening.iter().find(|f| f.virtual_ips.contains(&vip.name)) {
            found.insert(vip.address, format!("frontend {}", frontend.name));
        } else if matches!(&vip.floating.local_ports, LocalPorts::Listed(ports) if has_port(ports))
        {
            found.insert(
                vip.address,
                format!("`local_ports` of virtual_ip {}", vip.name),
            );
        }
    }
    let own = addresses(facts, config);
    if config
        .owner_probe
        .as_ref()
        .is_some_and(|probe| probe.port == port)
    {
        found.extend(
            own.iter()
                .map(|address| (*address, "the owner probe".to_owned())),
        );
    }
    for backend in &config.backends {
        let may_have_port = |s: &&Server| s.port.map_or(!listening.is_empty(), |p| p == port);
        for server in backend.servers.iter().filter(may_have_port) {
            if let Some(address) = address_of(facts, server)
                && own.contains(&address)
                && !found.contains_key(&address)
                && forwards_to(config, backend, server, port)
            {
                found.insert(address, format!("server {}/{}", backend.name, server.name));
            }
        }
    }
    found
}

/// The web UI's port, if a frontend would forward to it once the DNS name `name` has `address`.
pub(crate) fn port_reached_by_name(facts: &Facts, name: &str, address: IpAddr) -> Option<u16> {
    let (config, port) = (&facts.config, facts.trust.enabled_web_ui()?.port);
    let reaches = |backend: &Backend| {
        let mut servers = backend.servers.iter();
        servers
            .any(|s| s.dns_name.as_deref() == Some(name) && forwards_to(config, backend, s, port))
    };
    (addresses(facts, config).contains(&address) && config.backends.iter().any(reaches))
        .then_some(port)
}

/// Whether a frontend forwards clients to TCP port `port` of `server`.
fn forwards_to(config: &ClusterConfig, backend: &Backend, server: &Server, port: u16) -> bool {
    let leads_there = |listener: &PortRange| match server.port {
        Some(own) => own == port && listener.protocol == Protocol::Tcp,
        None => listener.contains(Protocol::Tcp, port),
    };
    let forwards = |frontend: &Frontend| frontend.listeners.iter().any(leads_there);
    config.frontends_of(&backend.name).any(forwards)
}

fn address_of(facts: &Facts, server: &Server) -> Option<IpAddr> {
    let of_node = || Some(facts.member_named(server.node.as_ref()?)?.address);
    let of_name = || facts.dns.get(server.dns_name.as_ref()?)?.address;
    let address = server.address.or_else(of_node).or_else(of_name)?;
    Some(address.to_canonical())
}
