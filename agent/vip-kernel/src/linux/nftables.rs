//! The `ha-tables` thread, which computes the VIP plan and maintains the nftables tables for it.
//!
//! It is level-triggered: once a second, and whenever the fence finds its table missing, it
//! compares the tables with what it wrote and repairs them. Changes are ordered to keep two
//! invariants: an address never exists without its rules, and an owned address never has rules
//! without its lease element.
//!
//! ```text
//!  add:     tables, rules -> lease elements (ha-fence) -> set elements -> addresses (ha-address)
//!  remove:  the reverse order
//! ```

mod arp_filter;
pub(crate) mod bridge;
pub(crate) mod clients;
mod counter;
pub(crate) mod deadline;
pub(crate) mod elements;
pub(crate) mod family;
pub(crate) mod flush_guard;
pub(crate) mod nft;
mod owner_probe;
mod refusals;
pub(crate) mod rule;
pub(crate) mod ruleset;
pub(crate) mod sets;
mod source_filter;
pub(crate) mod ufw;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use ha_core::base::sync::lock;
use ha_core::control::owner_probe::PollTarget;
use ha_core::model::{OwnerProbe, Protocol};
use ha_core::routing::refusal::RefusedPorts;
use ha_vip::ProbeFence;

use super::address::host::HostAddresses;
use super::address::plan::{VipPlan, place, without_ipv6};
use super::address::return_routes;
use super::address::service_ports::ServicePorts;
use super::carry_over::{self, rules::CHAIN_PREFIX};
use super::clock::boot_now;
use super::direct::ports::DirectPorts;
use super::netlink::{Netlink, addresses, links};
use super::shared::Shared;
use crate::types::{Intercept, Interference, Vip, VipError, VipEvent};
use counter::Counter;
use elements::NFPROTO_NETDEV;
use flush_guard::FlushGuard;
use nft::{Nft, NftObject};
use ruleset::{FENCE, Features, INTERCEPT, INTERCEPT_GUARD, REFUSALS, Targets};
use sets::SetContents;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a node without working nftables tries to install the source filter or the ARP filter.
const FILTER_RETRY: Duration = Duration::from_secs(60);
/// How long to wait for the other threads, which need about 1 ms.
const TIMEOUT: Duration = Duration::from_millis(200);

/// The latest configuration from the caller.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DesiredConfig {
    pub(crate) vips: Vec<Vip>,
    pub(crate) intercepts: Vec<Intercept>,
}

/// A configuration and the channel for its result.
pub(crate) struct Request {
    pub(crate) wanted: DesiredConfig,
    pub(crate) reply: SyncSender<Result<(), VipError>>,
}

/// The mailbox of this thread.
#[derive(Default)]
pub(crate) struct TableRequests {
    pub(crate) requests: VecDeque<Request>,
    pub(crate) check: bool,
    /// Tells the thread to delete the tables within this time and exit.
    pub(crate) stop: Option<Duration>,
    /// Set by this thread while a bridge setting keeps the node from serving a virtual IP.
    pub(crate) bridge_problem: Option<Interference>,
    /// Set by this thread while the interface of a virtual IP is missing or lacks IPv6, with the
    /// time at which that began.
    pub(crate) interface_problem: Option<(String, Duration)>,
    /// Set by this thread before it applies a configuration.
    pub(crate) service_ports: Arc<ServicePorts>,
    /// The ports that the interception table must leave to direct mode.
    pub(crate) direct_ports: Arc<DirectPorts>,
    /// Set by this thread to `direct_ports` once the table does.
    pub(crate) opened: Arc<DirectPorts>,
    pub(crate) refused: RefusedPorts,
    /// Set by this thread to the number of SYNs that the `refused` ports have reset.
    pub(crate) refused_connections: u64,
    /// See [`crate::VirtualIps::allow_in_arp`].
    pub(crate) allowed_in_arp: BTreeSet<IpAddr>,
    /// Set by this thread while the ARP filter is installed and up to date.
    pub(crate) filters_arp: bool,
    /// The TCP probe to fence.
    pub(crate) owner_probe: Option<OwnerProbe>,
    /// Set by this thread.
    pub(crate) probe_fence: ProbeFence,
    /// Tells the thread to delete its flush guard. The thread clears this when it has.
    pub(crate) retire_guard: bool,
}

/// Runs until it is told to delete the tables.
pub(crate) fn run(shared: &Arc<Shared>, netfilter: Netlink, route: Netlink, features: Features) {
    let mut tables = TablesThread {
        node_address: None,
        shared: shared.clone(),
        nft: Nft::new(&shared.settings.nft),
        netfilter,
        route,
        features,
        wanted: DesiredConfig::default(),
        written: InstalledTables::default(),
        guard: FlushGuard::new(INTERCEPT_GUARD),
        refusals: Counter::new(INTERCEPT, REFUSALS),
        polls: owner_probe::COUNTERS,
    };
    loop {
        if let Some(within) = shared.tables.change(|o| o.stop) {
            tables.guard.cover(&mut tables.netfilter, &BTreeSet::new());
            return_routes::remove_all(&mut tables.route);
            carry_over::remove_leftovers(&mut tables.route, &mut tables.netfilter);
            delete_all(&tables.nft, within);
            return;
        }
        let request = shared.tables.wait(CHECK_INTERVAL, |o| {
            if let Some(request) = o.requests.pop_front() {
                return Some(Some(request));
            }
            (std::mem::take(&mut o.check) || o.stop.is_some()).then_some(None)
        });
        if shared.tables.read(|o| o.retire_guard) {
            tables.guard.retire(&mut tables.netfilter);
            carry_over::maintain_delivery(shared);
            shared.tables.change(|o| o.retire_guard = false);
        }
        match request.flatten() {
            // Do not restore anything during shutdown.
            _ if shared.is_stopping() => {}
            Some(request) => {
                tables.wanted = request.wanted;
                let mut ports = shared.tables.read(|o| o.service_ports.clone());
                Arc::make_mut(&mut ports).add(&tables.wanted.vips, &tables.wanted.intercepts);
                shared.tables.change(|o| o.service_ports = ports);
                // The send fails if the caller has timed out.
                let _ = request.reply.try_send(tables.reconcile());
            }
            None => {
                if let Err(error) = tables.reconcile() {
                    shared.report_failure(error.to_string());
                }
            }
        }
    }
}

/// What was last written, and the resulting state in the kernel.
#[derive(Default)]
struct InstalledTables {
    fence: String,
    /// `None` until the chain is needed, and empty if it may have been lost.
    owner_probe: Option<String>,
    /// When the source filter last could not be written.
    filter_failed: Option<Duration>,
    has_arp_filter: bool,
    /// When the ARP filter last could not be written.
    arp_filter_failed: Option<Duration>,
    /// The targets of the interception table. `None` until the table is needed.
    intercept: Option<Targets>,
    /// The reinjection tables are in place and work on this kernel.
    reinjects: bool,
    /// Return routes may exist in the kernel.
    has_routes: bool,
    objects: Vec<NftObject>,
    contents: SetContents,
    /// Another program changed the tables, and they have not been rewritten yet.
    is_damaged: bool,
    /// Another program changed the sets. This is reported once they are refilled.
    is_emptied: bool,
    /// The last check found no differences, and nothing has been written since.
    agrees: bool,
    /// [`TablesThread::generation`] before that check.
    generation: Option<u32>,
}

struct TablesThread {
    shared: Arc<Shared>,
    nft: Nft,
    netfilter: Netlink,
    route: Netlink,
    features: Features,
    wanted: DesiredConfig,
    written: InstalledTables,
    guard: FlushGuard,
    refusals: Counter,
    polls: [(PollTarget, Counter); 2],
    /// The node's own address, and when it was last listed.
    node_address: Option<(addresses::KernelAddress, Duration)>,
}

impl TablesThread {
    /// Lists the addresses, including the node's own if it has only just disappeared. A network
    /// manager removes it for a moment, and the VIPs would lose their interface with it.
    fn list_addresses(&mut self) -> Result<Vec<addresses::KernelAddress>, VipError> {
        const REMEMBERED: Duration = Duration::from_secs(2);
        let mut all =
            addresses::list(&mut self.route).map_err(VipError::kernel("list addresses"))?;
        let (own, now) = (self.shared.settings.node_address, boot_now());
        if let Some(found) = all.iter().find(|a| a.address == own) {
            self.node_address = Some((found.clone(), now));
        } else if let Some((last, at)) = &self.node_address
            && now < *at + REMEMBERED
        {
            all.push(last.clone());
        }
        Ok(all)
    }

    /// Reconciles the kernel with the configuration. Cheap when nothing has changed.
    fn reconcile(&mut self) -> Result<(), VipError> {
        let links = links::list(&mut self.route).map_err(VipError::kernel("list interfaces"))?;
        let have = self.list_addresses()?;
        let old = self.shared.plan();
        let host = HostAddresses::read(self.shared.settings.node_address, &mut self.route);
        let (plan, mut errors) = place(
            &self.shared.settings,
            &self.wanted.vips,
            &links,
            &have,
            &host,
            &old.addresses(),
        );
        let staying = old.common(&plan);
        if staying.placed.len() < old.placed.len() {
            self.apply_plan(&staying);
        }
        let lost = self.detect_damage();
        // Complete the fence before anything else can fail: with empty sets its rules drop nothing.
        if self.shared.fence.nftables() {
            self.write_fence(&plan, lost)?;
            self.fill(&plan, sets::of_fence(&plan, self.features))?;
            // This precedes the interception table, with which the proxy would reset these connections.
            lock(&self.shared.passed).retry(&self.shared, &mut self.netfilter);
            carry_over::maintain_delivery(&self.shared);
            self.write_owner_probe(&plan);
            self.count_polls();
        } else {
            self.write_source_filter(&plan, lost)?;
        }
        let filters_arp = self.write_arp_filter(&plan, &have, lost);
        self.shared.tables.change(|o| o.filters_arp = filters_arp);
        self.write_intercept(lost)?;
        let direct = self.shared.tables.read(|o| o.direct_ports.clone());
        if self.written.intercept.is_some() {
            let mut intercepts = self.wanted.intercepts.clone();
            for Intercept { address, local, .. } in &mut intercepts {
                local.tcp.extend(direct.on(*address, Protocol::Tcp));
                local.udp.extend(direct.on(*address, Protocol::Udp));
            }
            let guarded = intercepts.iter().map(|i| i.address).collect();
            self.guard.restrict(&mut self.netfilter, &guarded);
            let refused = self.shared.tables.read(|o| o.refused.clone());
            let mut contents = sets::of_intercepts(&intercepts);
            contents.extend(refusals::contents(&refused));
            self.fill(&plan, contents)?;
            self.guard.cover(&mut self.netfilter, &guarded);
            self.check_bridges(&plan);
            // After a failed read, the next one includes these refusals.
            if let Ok(count @ 1..) = self.refusals.take(&mut self.netfilter) {
                self.shared
                    .tables
                    .change(|o| o.refused_connections += count);
            }
        }
        self.shared.tables.change(|o| o.opened = direct);
        let routed = self.write_routes(&plan, &links);
        if lost || std::mem::take(&mut self.written.is_emptied) {
            self.written.is_damaged = false;
            let what = "nftables tables".to_owned();
            self.shared.emit(VipEvent::Restored { what });
        }
        if plan != *self.shared.plan() {
            self.apply_plan(&plan);
        }
        errors.extend(without_ipv6(&plan));
        // An interface can change long after the configuration was accepted.
        let problem = errors
            .iter()
            .find(|e| matches!(e, VipError::NoInterface { .. } | VipError::NoIpv6 { .. }))
            .map(ToString::to_string);
        self.shared.tables.change(|o| {
            let since = o
                .interface_problem
                .take()
                .map_or_else(boot_now, |(_, at)| at);
            o.interface_problem = problem.map(|text| (text, since));
        });
        errors.drain(..).next().map_or(routed, Err)
    }

    fn write_routes(&mut self, plan: &VipPlan, links: &[links::Link]) -> Result<(), VipError> {
        self.written.has_routes |= !plan.unrouted.is_empty();
        if self.written.has_routes {
            return_routes::apply(&mut self.route, plan, links).map_err(VipError::kernel(
                "add a route to the subnet of a virtual IP",
            ))?;
            self.written.has_routes = !plan.unrouted.is_empty();
        }
        Ok(())
    }

    /// Writes the reinjection tables. Only filtering bridges need them, so a failure is no error.
    fn write_reinjection(&mut self) {
        if bridge::kernel_can_reinject() {
            let targets = ruleset::targets(&self.wanted.intercepts);
            let result = self.nft.run(&ruleset::reinjection(&targets));
            self.written.reinjects = result
                .inspect_err(|error| tracing::debug!(%error, "cannot write the reinjection tables"))
                .is_ok();
        }
    }

    /// Reports a filtering bridge while reinjection is unavailable, and retries the reinjection.
    fn check_bridges(&mut self, plan: &VipPlan) {
        let mut problem = None;
        if !self.written.reinjects
            && let Some(found) = bridge::find_filtering(&mut self.route, plan)
        {
            self.write_reinjection();
            if self.written.reinjects {
                self.record_objects();
            } else {
                problem = Some(found);
            }
        }
        self.shared.tables.change(|o| o.bridge_problem = problem);
    }

    /// Passes the plan to the fence and then to the address thread, and waits for each.
    fn apply_plan(&self, plan: &VipPlan) {
        self.sync_fence(plan);
        self.shared.set_plan(plan.clone());
        let requested = self.shared.address.change(|o| {
            o.requested += 1;
            o.requested
        });
        self.shared
            .address
            .wait(TIMEOUT, |o| (o.done >= requested).then_some(()));
        super::monitor::update_carrier(&self.shared, &plan.interfaces());
    }

    fn sync_fence(&self, plan: &VipPlan) {
        let members = plan.addresses();
        let requested = self.shared.lease.change(|o| {
            o.members = members;
            o.requested += 1;
            o.requested
        });
        self.shared
            .lease
            .wait(TIMEOUT, |o| (o.done >= requested).then_some(()));
    }

    /// Returns the ruleset generation minus the number of lease renewals, so that renewals do not
    /// force the owner to reread all tables. Returns `None` if the fence was active meanwhile,
    /// because the two counters may then be inconsistent.
    fn generation(&mut self) -> Option<u32> {
        let fence = &self.shared.lease;
        let at_rest = || fence.read(|o| (o.requested == o.done).then_some((o.done, o.renewals)));
        let (done, renewals) = at_rest()?;
        let all = elements::generation(&mut self.netfilter).ok()?;
        (at_rest()? == (done, renewals)).then(|| all.wrapping_sub(renewals))
    }

    /// Whether another program changed the tables since they were last written in full.
    fn detect_damage(&mut self) -> bool {
        let generation = self.generation();
        let before = std::mem::replace(&mut self.written.generation, generation);
        if self.written.agrees && generation.is_some() && generation == before {
            return false;
        }
        self.written.agrees = false;
        // A failed read proves nothing, and a kernel without netfilter has nothing to lose. Do not
        // rewrite on suspicion: replacing rules is not harmless (see `sets`).
        let Ok(objects) = nft::objects(&mut self.netfilter) else {
            return self.written.is_damaged;
        };
        self.written.is_damaged |= objects != self.written.objects;
        self.written.objects = objects;
        if let Ok(contents) = sets::read(&mut self.netfilter, &self.written.contents) {
            let agree = sets::agree(&contents, &self.written.contents);
            self.written.is_emptied |= !agree;
            self.written.agrees = agree && !self.written.is_damaged;
        }
        self.written.is_damaged
    }

    fn write_fence(&mut self, plan: &VipPlan, lost: bool) -> Result<(), VipError> {
        let interfaces = if plan.placed.is_empty() {
            BTreeMap::new()
        } else {
            plan.interfaces()
        };
        let text = ruleset::fence_rules(&interfaces, self.features);
        if text == self.written.fence && !lost {
            return Ok(());
        }
        if lost || self.written.fence.is_empty() {
            self.nft.run(&ruleset::fence_sets(self.features))?;
        }
        self.sync_fence(plan);
        let script = format!("{text}{}", self.stale_chains(&interfaces));
        if let Err(error) = self.nft.run(&script) {
            // An incompatible object exists, such as a chain for a renamed device.
            tracing::warn!(%error, "cannot update the fence tables; recreating them");
            self.nft.run(&format!(
                "{}{}",
                delete(),
                ruleset::fence_sets(self.features)
            ))?;
            self.sync_fence(plan);
            self.nft.run(&text)?;
        }
        self.written.fence = text;
        if let Some(rules) = &mut self.written.owner_probe {
            rules.clear();
        }
        lock(&self.shared.passed).invalidate();
        // The steering rules of direct mode are lost with the table.
        self.shared.direct.change(|check| *check = true);
        self.record_objects();
        Ok(())
    }

    /// A failure closes the probe's port, and leaves the VIPs alone.
    fn write_owner_probe(&mut self, plan: &VipPlan) {
        let probe = self.shared.tables.read(|o| o.owner_probe.clone());
        if probe.is_none() && self.written.owner_probe.is_none() {
            return;
        }
        let text = owner_probe::rules(probe.as_ref(), &plan.addresses());
        let mut port = probe.map(|probe| probe.port);
        if self.written.owner_probe.as_ref() != Some(&text) {
            if let Err(error) = self.nft.run(&text) {
                self.shared
                    .report_failure(format!("cannot fence the owner probe: {error}"));
                port = None;
            } else {
                self.written.owner_probe = Some(text);
                self.record_objects();
            }
        }
        self.shared.tables.change(|o| o.probe_fence.port = port);
    }

    fn count_polls(&mut self) {
        if self.written.owner_probe.is_none() {
            return;
        }
        for (target, counter) in &mut self.polls {
            let is_known = self
                .shared
                .tables
                .read(|o| o.probe_fence.polls.contains(target));
            if !is_known && let Ok(1..) = counter.take(&mut self.netfilter) {
                self.shared
                    .tables
                    .change(|o| o.probe_fence.polls.push(*target));
            }
        }
    }

    /// A node without nftables may still own VIPs that it does not intercept.
    fn write_source_filter(&mut self, plan: &VipPlan, lost: bool) -> Result<(), VipError> {
        if lost || self.written.fence.is_empty() {
            self.written.fence.clear();
            let failed_recently = self
                .written
                .filter_failed
                .is_some_and(|at| boot_now() < at + FILTER_RETRY);
            if failed_recently && !lost && self.wanted.intercepts.is_empty() {
                return Ok(());
            }
            let text = source_filter::rules();
            match self.nft.run(&text) {
                Err(error) if self.wanted.intercepts.is_empty() => {
                    if self.written.filter_failed.replace(boot_now()).is_none() {
                        tracing::warn!(%error, "cannot filter outgoing packets, so open connections may send from a virtual IP that has moved");
                    }
                    return Ok(());
                }
                result => result?,
            }
            self.written.fence = text;
            self.record_objects();
        }
        self.fill(plan, source_filter::contents(plan))
    }

    /// Most networks do not need this filter, so a node that cannot install it may still own the VIPs.
    /// Returns whether it is in effect.
    fn write_arp_filter(
        &mut self,
        plan: &VipPlan,
        addresses: &[addresses::KernelAddress],
        lost: bool,
    ) -> bool {
        let allowed = self.shared.tables.read(|o| o.allowed_in_arp.clone());
        if lost || !self.written.has_arp_filter {
            let is_needed = self.written.has_arp_filter || !plan.routed_vips.is_subset(&allowed);
            let failed_recently = self
                .written
                .arp_filter_failed
                .is_some_and(|at| boot_now() < at + FILTER_RETRY);
            if !is_needed || failed_recently {
                return false;
            }
            let result = self.nft.run(&arp_filter::rules());
            self.written.has_arp_filter = result.is_ok();
            if let Err(error) = result {
                self.written
                    .contents
                    .retain(|set, _| set.table != arp_filter::TABLE);
                if self.written.arp_filter_failed.replace(boot_now()).is_none() {
                    tracing::warn!(%error, "cannot keep routed virtual IPs out of ARP, which a one-armed load balancer requires");
                }
                return false;
            }
            self.record_objects();
        }
        self.fill(plan, arp_filter::contents(plan, &allowed, addresses))
            .inspect_err(|error| {
                self.shared
                    .report_failure(format!("cannot update the ARP filter: {error}"));
            })
            .is_ok()
    }

    fn write_intercept(&mut self, lost: bool) -> Result<(), VipError> {
        let targets = ruleset::targets(&self.wanted.intercepts);
        let never_needed = self.written.intercept.is_none() && targets.is_empty();
        if never_needed || (self.written.intercept.as_ref() == Some(&targets) && !lost) {
            return Ok(());
        }
        let before = if lost {
            Targets::new()
        } else {
            self.written.intercept.clone().unwrap_or_default()
        };
        if let Err(error) = self.nft.run(&ruleset::intercept(&before, &targets)) {
            tracing::warn!(%error, "cannot update the interception table; recreating it");
            self.nft.run(&format!(
                "{}{}",
                delete_tables(&[("inet", INTERCEPT)]),
                ruleset::intercept(&Targets::new(), &targets)
            ))?;
        }
        self.written.intercept = Some(targets);
        self.write_reinjection();
        self.record_objects();
        Ok(())
    }

    /// Updates the elements of these sets to `wanted`.
    fn fill(&mut self, plan: &VipPlan, wanted: SetContents) -> Result<(), VipError> {
        let is_written = |(set, elements)| self.written.contents.get(set) == Some(elements);
        if self.written.agrees && wanted.iter().all(is_written) {
            return Ok(());
        }
        self.written.agrees = false;
        let have = sets::read(&mut self.netfilter, &wanted)
            .map_err(VipError::kernel("list the nftables sets"))?;
        let changes = sets::changes(&have, &wanted);
        if !changes.is_empty() {
            // The lease element must exist before the fence rules look for it.
            self.sync_fence(plan);
            elements::change(&mut self.netfilter, &changes)
                .map_err(VipError::kernel("update the nftables sets"))?;
        }
        // Stop tracking sets that were deleted with their rules.
        let tables: BTreeSet<&str> = wanted.keys().map(|set| set.table).collect();
        self.written
            .contents
            .retain(|set, _| !tables.contains(set.table));
        self.written.contents.extend(wanted);
        Ok(())
    }

    fn record_objects(&mut self) {
        self.written.agrees = false;
        match nft::objects(&mut self.netfilter) {
            Ok(objects) => self.written.objects = objects,
            Err(error) => self
                .shared
                .report_failure(format!("cannot read the nftables tables: {error}")),
        }
    }

    /// Deletes chains of interfaces that carry no virtual IP any more.
    fn stale_chains(&self, interfaces: &BTreeMap<u32, String>) -> String {
        let wanted: BTreeSet<String> = interfaces
            .keys()
            .flat_map(|index| ruleset::fence_chains(*index, self.features))
            .map(|(chain, _)| chain)
            .collect();
        let is_stale = |p: &&NftObject| {
            p.family == NFPROTO_NETDEV
                && !wanted.contains(&p.chain)
                && !p.chain.starts_with(CHAIN_PREFIX)
        };
        nft::delete_chains("netdev", self.written.objects.iter().filter(is_stale))
    }
}

const FENCE_TABLES: [(&str, &str); 3] = [("netdev", FENCE), ("inet", FENCE), ("arp", FENCE)];

/// Returns a script that deletes the fence tables if they exist.
fn delete() -> String {
    delete_tables(&FENCE_TABLES)
}

/// Deletes the tables of the fence, the interception and the ARP filter, within about `within`.
pub(crate) fn delete_all(nft: &Nft, within: Duration) {
    let end = boot_now() + within;
    let delete = |families: &[&str]| {
        let mut tables = vec![("inet", INTERCEPT), ("ip", INTERCEPT), ("ip6", INTERCEPT)];
        tables.extend(families.iter().map(|family| (*family, FENCE)));
        if families.contains(&"arp") {
            tables.extend([("arp", arp_filter::TABLE), ("ip6", arp_filter::TABLE)]);
        }
        nft.run_within(&delete_tables(&tables), end.saturating_sub(boot_now()))
    };
    let all = FENCE_TABLES.map(|(family, _)| family);
    // A kernel that lacks one of the families rejects the whole transaction.
    let outcome = delete(&all).or_else(|_| delete(&["netdev", "inet"]));
    if let Err(error) = outcome.or_else(|_| delete(&["inet"])) {
        tracing::debug!(%error, "no tables removed");
    }
}

fn delete_tables(tables: &[(&str, &str)]) -> String {
    let line = |(family, name): &(&str, &str)| {
        format!("add table {family} {name}\ndelete table {family} {name}\n")
    };
    tables.iter().map(line).collect()
}
