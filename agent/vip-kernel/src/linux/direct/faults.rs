//! Finds what fails the clients of this node's servers although the rules are in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ha_core::base::network::Network;
use ha_core::control::direct::DirectFault;
use ha_core::control::vip_probe::ClientPath;
use ha_core::routing::direct::{BackendPlan, DirectListener, DirectPlan};

use super::prerequisites::{is_likely_server, narrow_listeners};
use super::site::is_link_local;
use crate::linux::address::plan::VipPlan;
use crate::linux::clock::boot_now;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{self, KernelAddress};
use crate::linux::nftables::nft::{self, Nft, NftObject};
use crate::linux::preflight::firewall::{self, ForeignRules};

/// Reading the firewall's rules starts programs, which can delay a lease renewal. They are read when
/// they have changed, but at most this often.
const RULES_INTERVAL: Duration = Duration::from_secs(6);
/// Changes of the legacy tables of iptables cannot be seen, so the rules are also read this often.
const RULES_VALID_FOR: Duration = Duration::from_secs(300);

/// How this node reaches a client.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    OnLink,
    Present,
    Missing,
}

pub(super) struct Faults {
    nft: Nft,
    route: Netlink,
    netfilter: Netlink,
    rules: ForeignRules,
    /// The rules of other programs when they were last read.
    handles: Vec<NftObject>,
    /// Whether IPv4, and whether IPv6, has had a default route.
    had_default_route: [bool; 2],
    check_at: Duration,
    reread_at: Duration,
}

impl Faults {
    pub(super) fn new(nft: Nft, (netfilter, route): (Netlink, Netlink)) -> Faults {
        Faults {
            nft,
            route,
            netfilter,
            rules: ForeignRules::default(),
            handles: Vec::new(),
            had_default_route: [false; 2],
            check_at: Duration::ZERO,
            reread_at: Duration::ZERO,
        }
    }

    /// The first fault of each backend that has a server on this node.
    pub(super) fn find(
        &mut self,
        plan: &DirectPlan,
        placed: &VipPlan,
        clients: &[ClientPath],
    ) -> io::Result<BTreeMap<String, DirectFault>> {
        if boot_now() >= self.check_at {
            self.refresh_rules()?;
            self.check_at = boot_now() + RULES_INTERVAL;
        }
        let routes = addresses::default_routes(&mut self.route);
        for (had, route) in self.had_default_route.iter_mut().zip(routes) {
            *had |= route.is_some();
        }
        let own = addresses::list(&mut self.route)?;
        let routes = self.look_up_routes(placed, &own, clients);
        let mut faults = BTreeMap::new();
        for backend in plan.backends.iter().filter(|b| !b.local.is_empty()) {
            let mut found = None;
            for listener in &backend.listeners {
                found = found.or_else(|| self.nat_rule(listener, placed));
                found = found.or(narrow_listener(listener)?);
            }
            let found = found
                .map(DirectFault::Major)
                .or_else(|| self.missing_route(backend, &routes));
            faults.extend(found.map(|fault| (backend.name.clone(), fault)));
        }
        Ok(faults)
    }

    fn refresh_rules(&mut self) -> io::Result<()> {
        let handles = nft::foreign_rules(&mut self.netfilter)?;
        if handles != self.handles || boot_now() >= self.reread_at {
            match ForeignRules::load(&self.nft) {
                Ok(rules) => {
                    (self.rules, self.handles) = (rules, handles);
                    self.reread_at = boot_now() + RULES_VALID_FOR;
                }
                Err(error) => tracing::debug!(%error, "cannot read the NAT rules"),
            }
        }
        Ok(())
    }

    fn nat_rule(&self, listener: &DirectListener, placed: &VipPlan) -> Option<String> {
        let interface = &placed.find(listener.vip)?.interface;
        let problem = firewall::find_nat(&self.rules, listener.vip, interface, &listener.ports)?;
        Some(format!("{}: {}", problem.found, problem.remedy))
    }

    /// Makes one lookup for each routed client, however many backends share its virtual IP.
    fn look_up_routes(
        &mut self,
        placed: &VipPlan,
        own: &[KernelAddress],
        clients: &[ClientPath],
    ) -> Vec<(ClientPath, Route)> {
        let subnets = own.iter().map(|a| Network::of(a.address, a.prefix));
        let subnets: Vec<Network> = subnets.chain(placed.unrouted.values().copied()).collect();
        let is_on_link = |client: IpAddr| {
            matches!(client, IpAddr::V4(client) if client.is_link_local())
                || is_link_local(client)
                || subnets.iter().any(|subnet| subnet.contains(client))
        };
        let mut route_to = |path: &ClientPath| {
            if is_on_link(path.client) {
                Route::OnLink
            } else if addresses::lacks_route(&mut self.route, path.vip, path.client) {
                Route::Missing
            } else {
                Route::Present
            }
        };
        clients.iter().map(|path| (*path, route_to(path))).collect()
    }

    /// The fault is major if at least half of the routed client networks have no route. A single such
    /// client among several others is ignored on a node that has never had a default route, because
    /// it may be a scanner.
    fn missing_route(
        &self,
        backend: &BackendPlan,
        routes: &[(ClientPath, Route)],
    ) -> Option<DirectFault> {
        let all = routes
            .iter()
            .filter(|(path, _)| backend.listeners.iter().any(|l| l.vip == path.vip));
        let routed = all.clone().filter(|(_, route)| *route != Route::OnLink);
        let networks: BTreeSet<Network> = routed.map(|(path, _)| path.network()).collect();
        let unrouted = all.clone().filter(|(_, route)| *route == Route::Missing);
        let unrouted: Vec<Network> = unrouted.map(|(path, _)| path.network()).collect();
        if let [only] = unrouted[..]
            && !self.had_default_route[usize::from(only.address.is_ipv6())]
            && all.count() > 2
        {
            return None;
        }
        let unrouted = BTreeSet::from_iter(unrouted);
        let network = unrouted.first()?;
        let rated = match unrouted.len() * 2 >= networks.len() {
            true => DirectFault::Major,
            false => DirectFault::Minor,
        };
        Some(rated(format!(
            "its node has no route to clients in {network}: check the default gateway and the static routes there (`ip route`)"
        )))
    }
}

fn narrow_listener(listener: &DirectListener) -> io::Result<Option<String>> {
    let mut narrow = narrow_listeners(listener.vip, &listener.ports)?.into_iter();
    Ok(narrow.find(|at| is_likely_server(*at, &listener.ports)).map(|at| {
        let to = SocketAddr::new(listener.vip, at.port());
        format!(
            "its program listens only on {at}, so it refuses the clients of {to}: make it listen on all addresses (0.0.0.0, and :: for an IPv6 VIP)"
        )
    }))
}
