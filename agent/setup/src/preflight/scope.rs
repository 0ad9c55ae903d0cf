//! Finds the services whose virtual IP admits clients that this machine's firewall refuses.
//!
//! Behind the proxy, a server's firewall sees only the VIP owner's address. In kernel mode, the
//! owner's firewall sees the client instead, so the same rules can cover the virtual IP.

use super::{CheckOutcome, Finding, PreflightContext, finding, source_filter};
use ha_config::{AgentConfig, VipMode};
use ha_core::base::network::Network;
use ha_core::control::source_scope::{Arrival, SourceFilter, SourceScope, is_wider};
use ha_core::model::{ClusterConfig, Frontend, PortRange, Role, VirtualIp};
use ha_vip_packet::host::{self, Adapter};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

const CHECK: &str = "allow";
const PAGE: &str = "docs/tasks/limit-the-clients.md";

/// A limit of the firewall that a frontend lacks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LostLimit {
    pub frontend: String,
    /// The listeners with at least one port that has this limit.
    pub ports: BTreeSet<PortRange>,
    pub networks: Vec<Network>,
}

/// How the frontends compare with the firewall.
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    pub lost: Vec<LostLimit>,
    /// The rules say nothing certain about some port.
    is_incomplete: bool,
}

/// This machine, as a server of the application.
struct Server<'a> {
    firewall: &'a dyn SourceFilter,
    adapters: &'a [Adapter],
    mode: VipMode,
    /// The node's address, if it is known.
    address: Option<IpAddr>,
}

pub(super) fn check(context: &PreflightContext) -> Vec<Finding> {
    let found = context
        .cluster
        .and_then(|cluster| compare_node(context.config, cluster));
    match found {
        None => Vec::new(),
        Some(found) if !found.lost.is_empty() => found.lost.iter().map(warning).collect(),
        Some(found) if found.is_incomplete => {
            let why = "the firewall's rules do not show which clients may reach some of the ports";
            vec![finding(CHECK, CheckOutcome::skipped(why))]
        }
        Some(_) => {
            let found = "the virtual IPs bypass no limit of this machine's firewall";
            vec![finding(CHECK, CheckOutcome::ok(found))]
        }
    }
}

/// The warnings of `check`, for a node that has just learned its cluster's configuration.
pub fn warnings(config: &AgentConfig, cluster: &ClusterConfig) -> Vec<Finding> {
    let found = compare_node(config, cluster).unwrap_or_default();
    found.lost.iter().map(warning).collect()
}

/// `None` if the node runs no application, or the cluster has no frontend.
fn compare_node(config: &AgentConfig, cluster: &ClusterConfig) -> Option<Comparison> {
    // In bind mode, the virtual IP is an ordinary address of the machine.
    let is_server = config.role == Role::Server && config.vip != VipMode::Bind;
    (is_server && !cluster.frontends.is_empty())
        .then(|| compare(cluster, config.vip, Some(config.address)))
}

/// Reads the firewall, which can block for some seconds.
pub(crate) fn compare(
    cluster: &ClusterConfig,
    mode: VipMode,
    address: Option<IpAddr>,
) -> Comparison {
    let adapters = host::adapters().unwrap_or_default();
    let Some(firewall) = source_filter(&adapters) else {
        return Comparison {
            lost: Vec::new(),
            is_incomplete: true,
        };
    };
    let server = Server {
        firewall: firewall.as_ref(),
        adapters: &adapters,
        mode,
        address,
    };
    server.compare(cluster)
}

fn warning(lost: &LostLimit) -> Finding {
    let found = format!(
        "{}, but the virtual IP also admits other clients",
        lost.describe()
    );
    let networks = Vec::from_iter(lost.networks.iter().map(Network::to_string));
    let remedy = format!(
        "if those are all your clients, set `allow = {networks:?}` in that frontend; see {PAGE}"
    );
    finding(CHECK, CheckOutcome::warning(found, remedy))
}

impl LostLimit {
    pub(crate) fn describe(&self) -> String {
        let ports = Vec::from_iter(self.ports.iter().map(PortRange::to_string)).join(", ");
        let networks = Vec::from_iter(self.networks.iter().map(Network::to_string)).join(", ");
        let frontend = &self.frontend;
        format!("this machine's firewall limits port {ports} of frontend {frontend} to {networks}")
    }
}

impl Server<'_> {
    fn compare(&self, cluster: &ClusterConfig) -> Comparison {
        let mut found = Comparison::default();
        // In direct mode, the server's firewall sees the client itself. With `accept_proxy`, `allow`
        // is about the addresses in the PROXY headers, which no firewall sees.
        let proxied = cluster.frontends.iter().filter(|f| !f.is_direct());
        for frontend in proxied.filter(|f| f.accept_proxy.is_empty()) {
            let vips = cluster.virtual_ips.iter();
            for vip in vips.filter(|vip| frontend.virtual_ips.contains(&vip.name)) {
                self.compare_frontend(frontend, vip, &mut found);
            }
        }
        found
    }

    fn compare_frontend(&self, frontend: &Frontend, vip: &VirtualIp, found: &mut Comparison) {
        let Some((interface, address)) = self.own_address(vip) else {
            found.is_incomplete = true;
            return;
        };
        let mut lost: BTreeMap<Vec<Network>, BTreeSet<PortRange>> = BTreeMap::new();
        for &range in &frontend.listeners {
            for port in self.firewall.distinct_ports(range) {
                let arrival = Arrival {
                    interface,
                    address,
                    protocol: range.protocol,
                    port,
                    is_tracked: true,
                };
                match self.firewall.scope(arrival) {
                    SourceScope::Limited(limit)
                        if is_wider(address, &frontend.allow, &frontend.deny, &limit)
                            && !self.covers_vip(arrival, vip, &limit) =>
                    {
                        lost.entry(limit).or_default().insert(range);
                    }
                    scope => found.is_incomplete |= scope == SourceScope::Unknown,
                }
            }
        }
        for (networks, ports) in lost {
            let limit = LostLimit {
                frontend: frontend.name.clone(),
                ports,
                networks,
            };
            // Several virtual IPs usually have the same result.
            if !found.lost.contains(&limit) {
                found.lost.push(limit);
            }
        }
    }

    /// Whether the firewall applies `limit` to the virtual IP too. A port that is closed there does
    /// not count, because setup opens it for everybody.
    fn covers_vip(&self, at_server: Arrival<'_>, vip: &VirtualIp, limit: &[Network]) -> bool {
        let at_vip = Arrival {
            address: vip.address,
            is_tracked: false,
            ..at_server
        };
        self.mode == VipMode::Kernel
            && matches!(
                self.firewall.scope(at_vip),
                SourceScope::Limited(admitted) if !is_wider(vip.address, &admitted, &[], limit)
            )
    }

    /// The interface and the address at which the clients of `vip` would reach this server.
    fn own_address(&self, vip: &VirtualIp) -> Option<(&str, IpAddr)> {
        let subnet = Network::of(vip.address, vip.prefix);
        let mut all = Vec::new();
        for adapter in self.adapters {
            all.extend(
                adapter
                    .addresses
                    .iter()
                    .map(|(ip, _)| (adapter.name.as_str(), *ip)),
            );
        }
        all.retain(|(_, ip)| ip.is_ipv4() == vip.address.is_ipv4());
        all.retain(|(_, ip)| !ip.is_loopback() && *ip != vip.address);
        let ranked = all.into_iter();
        ranked.min_by_key(|(_, ip)| (!subnet.contains(*ip), Some(*ip) != self.address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: [u8; 4] = [10, 0, 0, 1];

    /// Limits port 9100 to 10.9.0.0/16.
    struct OneRule {
        names_own_address: bool,
    }

    impl SourceFilter for OneRule {
        fn distinct_ports(&self, range: PortRange) -> Vec<u16> {
            (range.first..=range.last).collect()
        }

        fn scope(&self, arrival: Arrival<'_>) -> SourceScope {
            let is_for_address = !self.names_own_address || arrival.address == IpAddr::from(OWN);
            if arrival.port == 9100 && is_for_address {
                return SourceScope::Limited(vec!["10.9.0.0/16".parse().unwrap()]);
            }
            SourceScope::Unlimited
        }
    }

    #[test]
    fn a_limit_is_lost_unless_allow_or_the_firewall_of_kernel_mode_keeps_it() {
        let adapter = Adapter {
            addresses: vec![([192, 168, 0, 1].into(), 24), (OWN.into(), 24)],
            ..Adapter::default()
        };
        for (mode, names_own_address, keys, is_lost) in [
            (VipMode::Packet, false, "", true),
            (VipMode::None, false, "", true),
            (VipMode::Kernel, false, "", false),
            (VipMode::Kernel, true, "", true),
            (VipMode::Packet, false, "allow = '10.9.1.0/24'", false),
            (VipMode::Packet, false, "allow = '10.0.0.0/8'", true),
            (VipMode::Packet, false, "accept_proxy = '10.0.0.9'", false),
        ] {
            let text = format!(
                "virtual_ip = [{{ name = 'v', address = '10.0.0.100/24' }}]
                backend = [{{ name = 'b', server = [{{ name = 's', address = '10.0.0.1' }}] }}]
                [[frontend]]\nname = 'raw'\nvirtual_ip = 'v'\nlisteners = [515, 9100]\nbackend = 'b'\n{keys}"
            );
            let server = Server {
                firewall: &OneRule { names_own_address },
                adapters: std::slice::from_ref(&adapter),
                mode,
                address: None,
            };
            let found = server.compare(&ha_config::parse_cluster("c", &text).unwrap().config);
            let expected =
                "this machine's firewall limits port 9100 of frontend raw to 10.9.0.0/16";
            assert_eq!(
                Vec::from_iter(found.lost.iter().map(LostLimit::describe)),
                Vec::from_iter(is_lost.then_some(expected)),
                "{mode:?} {names_own_address} {keys}"
            );
        }
    }
}
