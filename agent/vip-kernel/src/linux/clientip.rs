//! The `ha-clientip` thread, which routes replies back to the proxy for `source = "clientip"`.
//!
//! Every node installs the same rules, because each can be the VIP owner, host a server, or both.
//! [`rules`] shows the path of a packet. The thread reconciles the kernel's state once a second.
//!
//! ```text
//!  member addresses --> MAC addresses (neighbour table) --> marks --> one routing table per node
//! ```
//!
//! Neither the fence nor the interception waits for this thread. The rules outlive the agent,
//! because sessions to local servers continue through other nodes. The next agent adopts them, and
//! [`remove_rules`] deletes them. Node numbers are recovered from the routing tables, so
//! connections that are already marked keep their return path.

mod prerequisites;
mod rules;

pub(crate) use prerequisites::preflight;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_core::base::sync::lock;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};

use super::clock::boot_now;
use super::netlink::routing::{self, NextHop, Route, Rule, Selector};
use super::netlink::{Netlink, addresses, links};
use super::nftables::elements::{self, NFPROTO_INET};
use super::nftables::nft::{self, Nft, NftObject};
use super::nftables::sets::{self, SetContents};
use super::packet::frames::Mac;
use super::shared::{Mailbox, Shared};
use crate::types::{VipError, VipEvent, VipSettings};
use rules::{BY_NODE, BY_NODE_MASK, DELIVER_LOCALLY, LOCAL_ORIGIN, MARK_BASE, TABLE};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Check interval while a node's MAC address is unresolved, for at most `FAST_CHECKS` checks.
const FAST_CHECK_INTERVAL: Duration = Duration::from_millis(50);
const FAST_CHECKS: u32 = 20;
/// How long the rules stay for existing sessions after the feature is turned off.
const LINGER: Duration = Duration::from_secs(3600);
/// Check interval while the feature is off.
const IDLE: Duration = Duration::from_secs(3600);
const LOOPBACK: u32 = 1;
const TIMEOUT: Duration = Duration::from_millis(500);

/// The mailbox and the status of the thread.
#[derive(Default)]
pub(crate) struct ClientIpControl {
    requests: Mailbox<(u64, Option<ClientIpConfig>)>,
    problem: Mutex<Option<ClientIpProblem>>,
}

impl ClientIpControl {
    /// Queues a configuration without waiting for the kernel.
    pub(crate) fn configure(&self, wanted: ClientIpConfig) {
        self.requests.change(|o| *o = (o.0 + 1, Some(wanted)));
    }

    /// Wakes the thread so that it notices a shutdown.
    pub(crate) fn wake(&self) {
        self.requests.change(|_| ());
    }

    /// Returns what prevents the feature on this machine, if anything.
    pub(crate) fn problem(&self) -> Option<ClientIpProblem> {
        let problem = lock(&self.problem);
        problem.clone()
    }

    fn set_problem(&self, problem: Option<ClientIpProblem>) {
        *lock(&self.problem) = problem;
    }
}

/// Runs until shutdown.
pub(crate) fn run(
    shared: &Arc<Shared>,
    control: &ClientIpControl,
    netfilter: Netlink,
    route: Netlink,
) {
    let mut task = ClientIpThread {
        shared: shared.clone(),
        nft: Nft::new(&shared.settings.nft),
        netfilter,
        route,
        numbers: None,
        neighbours: Vec::new(),
        macs: BTreeMap::new(),
        objects: Vec::new(),
        checks: 0,
        remove_at: None,
    };
    control.set_problem(prerequisites::preflight(&shared.settings));
    let (mut seen, mut wanted, mut timeout) = (0, None, IDLE);
    loop {
        let request = control.requests.wait(timeout, |o| {
            (o.0 != seen || shared.is_stopping()).then(|| o.clone())
        });
        if shared.is_stopping() {
            return;
        }
        if let Some(request) = request {
            (seen, wanted) = request;
            task.checks = 0;
        }
        let Some(wanted) = &wanted else { continue };
        let outcome = if wanted.servers.is_empty() {
            task.clear()
        } else {
            let applied = task.configure(wanted);
            control.set_problem(prerequisites::diagnose(&mut task.route, shared, &applied));
            applied.map(|routed| routed.is_empty() && task.is_resolving(wanted))
        };
        timeout = match outcome {
            Ok(true) if wanted.servers.is_empty() => IDLE,
            Ok(true) => FAST_CHECK_INTERVAL,
            Ok(false) => CHECK_INTERVAL,
            Err(error) => {
                shared.report_failure(format!(
                    "cannot install the rules for source = \"clientip\": {error}"
                ));
                CHECK_INTERVAL
            }
        };
    }
}

/// Removes the table, routing rules and routes. Returns whether any existed.
pub(crate) fn remove_rules(settings: &VipSettings) -> Result<bool, VipError> {
    let open = |protocol, what| Netlink::open(protocol, TIMEOUT).map_err(VipError::kernel(what));
    let mut route = open(libc::NETLINK_ROUTE, "open rtnetlink")?;
    let mut netfilter = open(libc::NETLINK_NETFILTER, "open nfnetlink")?;
    // A kernel without netfilter has no such table.
    let objects = table(&mut netfilter).unwrap_or_default();
    if !objects.is_empty() {
        Nft::new(&settings.nft).run(&delete())?;
    }
    let routing_entries = VipError::kernel("list routing rules");
    let found = !routing::list_rules(&mut route, MARK_BASE)
        .map_err(routing_entries)?
        .is_empty();
    let (no_rules, no_routes) = (BTreeSet::new(), BTreeSet::new());
    routing::apply(&mut route, MARK_BASE, &no_rules, &no_routes)
        .map_err(VipError::kernel("remove routing rules"))?;
    Ok(found || !objects.is_empty())
}

fn table(netfilter: &mut Netlink) -> std::io::Result<Vec<NftObject>> {
    nft::objects_of(netfilter, &[(NFPROTO_INET, TABLE)])
}

fn delete() -> String {
    format!("add table inet {TABLE}\ndelete table inet {TABLE}\n")
}

/// A node on the same segment.
#[derive(Clone)]
struct Neighbour {
    address: IpAddr,
    index: u32,
    interface: String,
    /// False while the interface is down or has lost its address.
    has_route: bool,
}

struct ClientIpThread {
    shared: Arc<Shared>,
    nft: Nft,
    netfilter: Netlink,
    route: Netlink,
    /// The number in each node's connection mark. `None` until read from the kernel.
    numbers: Option<BTreeMap<IpAddr, u32>>,
    /// The result of the previous check.
    neighbours: Vec<Neighbour>,
    macs: BTreeMap<IpAddr, Mac>,
    /// The chains and rules of the table after the last write.
    objects: Vec<NftObject>,
    checks: u32,
    /// When the rules are removed, once the feature has been turned off.
    remove_at: Option<Duration>,
}

impl ClientIpThread {
    /// Reconciles the kernel with `wanted`. Returns the nodes that replies cannot be routed to.
    fn configure(&mut self, wanted: &ClientIpConfig) -> Result<Vec<IpAddr>, VipError> {
        self.checks = self.checks.saturating_add(1);
        self.remove_at = None;
        let (local, routed) = self.locate(&wanted.nodes)?;
        self.number(wanted)?;
        self.resolve(&local)?;
        let (rules, routes) = self.routing_entries(wanted, &local);
        // Routes come first: a marked reply without a route would bypass the VIP owner.
        routing::apply(&mut self.route, MARK_BASE, &rules, &routes)
            .map_err(VipError::kernel("change routing rules"))?;
        self.write()?;
        let numbers = self.numbers.iter().flatten();
        let marks = numbers.filter_map(|(a, n)| Some((*self.macs.get(a)?, BY_NODE + n)));
        let marks = marks.collect();
        self.fill(&rules::contents(wanted, &marks))?;
        Ok(routed)
    }

    /// Turns the feature off. Returns whether everything has been removed.
    fn clear(&mut self) -> Result<bool, VipError> {
        let now = boot_now();
        // Leftovers of an earlier run are removed immediately.
        let linger = if self.objects.is_empty() {
            Duration::ZERO
        } else {
            LINGER
        };
        if self.remove_at.is_none() && !self.objects.is_empty() {
            // Empty sets stop new connections from being marked. Marked connections continue.
            self.fill(&rules::contents(
                &ClientIpConfig::default(),
                &BTreeMap::new(),
            ))?;
        }
        let remove_at = *self.remove_at.get_or_insert(now + linger);
        // Deleting rules delays lease renewals (see `nftables::sets`).
        let held = self.shared.address.read(|o| o.held);
        if remove_at > now || held.is_some_and(|until| until > now) {
            return Ok(false);
        }
        if remove_rules(&self.shared.settings)? {
            tracing::info!("client IP rules removed");
        }
        (self.numbers, self.objects) = (None, Vec::new());
        Ok(true)
    }

    /// Splits `nodes` into those on a local segment and those behind a router.
    fn locate(&mut self, nodes: &[IpAddr]) -> Result<(Vec<Neighbour>, Vec<IpAddr>), VipError> {
        let links = links::list(&mut self.route).map_err(VipError::kernel("list interfaces"))?;
        let (mut local, mut routed) = (Vec::new(), Vec::new());
        for &address in nodes {
            // The route returns when its interface comes up.
            let Some(outbound) = addresses::route_to(&mut self.route, address) else {
                continue;
            };
            let link = links.iter().find(|l| Some(l.index) == outbound.index);
            match link {
                _ if outbound.gateway.is_some() => routed.push(address),
                Some(link) if link.index != LOOPBACK => local.push(Neighbour {
                    address,
                    index: link.index,
                    interface: link.name.clone(),
                    has_route: true,
                }),
                _ => {}
            }
        }
        // A network manager removes the interface's address for a moment. The rules and MAC addresses
        // stay, because packets flow again before the next check.
        for mut known in std::mem::take(&mut self.neighbours) {
            if nodes.contains(&known.address) && local.iter().all(|n| n.address != known.address) {
                known.has_route = false;
                local.push(known);
            }
        }
        self.neighbours.clone_from(&local);
        Ok((local, routed))
    }

    /// Assigns a number to each node. Existing numbers do not change.
    fn number(&mut self, wanted: &ClientIpConfig) -> Result<(), VipError> {
        if self.numbers.is_none() {
            let routes = routing::list_routes(&mut self.route, MARK_BASE)
                .map_err(VipError::kernel("list routing tables"))?;
            let known = routes
                .into_iter()
                .map(|(route, _)| route)
                .filter(|r| r.table & BY_NODE_MASK == BY_NODE);
            let known = known.filter_map(|r| match r.next_hop {
                NextHop::Gateway(node) => Some((node, r.table - BY_NODE)),
                _ => None,
            });
            self.numbers = Some(known.collect());
        }
        let numbers = self.numbers.get_or_insert_default();
        numbers.retain(|address, _| wanted.nodes.contains(address));
        for node in &wanted.nodes {
            if !numbers.contains_key(node) {
                let free = (1..).find(|n| numbers.values().all(|taken| taken != n));
                numbers.insert(*node, free.unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Resolves MAC addresses. A node that does not respond keeps its last known address.
    fn resolve(&mut self, local: &[Neighbour]) -> Result<(), VipError> {
        for node in local.iter().filter(|n| n.has_route) {
            crate::linux::netlink::neighbours::resolve(&mut self.route, node.index, node.address)
                .map_err(VipError::kernel("resolve a node's MAC address"))?;
        }
        let found = crate::linux::netlink::neighbours::list(&mut self.route, None)
            .map_err(VipError::kernel("list neighbours"))?;
        self.macs
            .retain(|a, _| local.iter().any(|n| n.address == *a));
        let of_nodes = found
            .into_iter()
            .filter(|(a, _)| local.iter().any(|n| n.address == *a));
        self.macs.extend(of_nodes);
        Ok(())
    }

    /// Builds the rules and routes for each address family that a server uses.
    fn routing_entries(
        &self,
        wanted: &ClientIpConfig,
        local: &[Neighbour],
    ) -> (BTreeSet<Rule>, BTreeSet<Route>) {
        let (mut rules, mut routes) = (BTreeSet::new(), BTreeSet::new());
        for ipv4 in [true, false] {
            if wanted.servers.iter().all(|(a, _)| a.is_ipv4() != ipv4) {
                continue;
            }
            // The kernel deletes routes with their interface's last address. By the main table, a
            // reply would then reach the client directly, which would reset the connection.
            let (mark, mask) = (BY_NODE, BY_NODE_MASK);
            rules.insert(Rule {
                ipv4,
                selector: Selector::Unrouted { mark, mask },
                table: BY_NODE,
            });
            let mut rule = |mark, iif: &str, table| {
                let iif = iif.to_owned();
                rules.insert(Rule {
                    ipv4,
                    selector: Selector::Mark { mark, iif },
                    table,
                })
            };
            rule(LOCAL_ORIGIN, "lo", DELIVER_LOCALLY);
            routes.insert(Route {
                ipv4,
                table: DELIVER_LOCALLY,
                index: LOOPBACK,
                next_hop: NextHop::Local,
            });
            for node in local.iter().filter(|n| n.address.is_ipv4() == ipv4) {
                // Match the interface, or the rule would also apply to the kernel's reverse path
                // check.
                rule(DELIVER_LOCALLY, &node.interface, DELIVER_LOCALLY);
                let number = self.numbers.as_ref().and_then(|n| n.get(&node.address));
                if let Some(table) = number.map(|n| BY_NODE + n) {
                    rule(table, "lo", table);
                    if !node.has_route {
                        continue;
                    }
                    let (index, next_hop) = (node.index, NextHop::Gateway(node.address));
                    routes.insert(Route {
                        ipv4,
                        table,
                        index,
                        next_hop,
                    });
                }
            }
        }
        (rules, routes)
    }

    /// Writes the table unless it is unchanged since the last write.
    fn write(&mut self) -> Result<(), VipError> {
        let read = |netfilter: &mut Netlink| {
            table(netfilter).map_err(VipError::kernel("read the client IP table"))
        };
        let found = read(&mut self.netfilter)?;
        if !found.is_empty() && found == self.objects {
            return Ok(());
        }
        let was_lost = !self.objects.is_empty();
        // Another release may have left chains with other names.
        let stale = nft::delete_chains(
            "inet",
            found
                .iter()
                .filter(|p| !rules::CHAINS.contains(&p.chain.as_str())),
        );
        if let Err(error) = self.nft.run(&format!("{}{stale}", rules::text())) {
            tracing::warn!(%error, "cannot update the client IP table; recreating it");
            self.nft.run(&format!("{}{}", delete(), rules::text()))?;
        }
        self.objects = read(&mut self.netfilter)?;
        if was_lost {
            let what = format!("nftables table {TABLE}, which another program had changed");
            self.shared.emit(VipEvent::Restored { what });
        } else {
            tracing::info!("client IP rules installed");
        }
        Ok(())
    }

    fn fill(&mut self, wanted: &SetContents) -> Result<(), VipError> {
        let have = sets::read(&mut self.netfilter, wanted)
            .map_err(VipError::kernel("list the client IP sets"))?;
        let changes = sets::changes(&have, wanted);
        if changes.is_empty() {
            return Ok(());
        }
        elements::change(&mut self.netfilter, &changes)
            .map_err(VipError::kernel("update the client IP sets"))
    }

    /// Whether a node's MAC address is unresolved and fast checks remain.
    fn is_resolving(&self, wanted: &ClientIpConfig) -> bool {
        let own = self.shared.settings.node_address;
        let mut others = wanted.nodes.iter().filter(|n| **n != own);
        self.checks < FAST_CHECKS && others.any(|n| !self.macs.contains_key(n))
    }
}
