//! The kernel side of direct mode (`forward = "direct"`), and the `ha-direct` thread that restores
//! it. [`ha_core::routing::direct`] describes the path of a packet.
//!
//! | part | on | lives in | outlives the agent |
//! |---|---|---|---|
//! | `steering` | the VIP owner; prepared on all nodes | `netdev ha_fence` | no |
//! | `delivery` | all nodes | `ha_direct` in the families `ip`, `ip6` and `arp` | yes |
//! | `routes` | nodes with a server | routing rules, an address on `lo` | yes |
//!
//! The fence knows nothing about the plan. It lets through what carries a [`marker`], so a new
//! agent can create it before it has a plan. For the interception table, direct ports are local
//! ports.

pub(crate) mod delivery;
mod fallback;
mod faults;
pub(crate) mod marker;
pub(crate) mod ports;
pub mod prerequisites;
pub(crate) mod probe;
mod routes;
mod site;
pub(crate) mod sockets;
mod steering;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_core::base::id::ServerId;
use ha_core::base::network::Network;
use ha_core::base::sync::lock;
use ha_core::control::direct::{DirectFault, DirectProbe, DirectProbeResult};
use ha_core::model::PortRange;
use ha_core::routing::direct::{
    BackendPlan, DirectConnection, DirectListener, DirectPlan, SeenClient, StickyChange,
};
use ha_core::state::direct::{Destination, Link};
use ha_vip::{DirectError, InstallError};

use super::netlink::Netlink;
use super::nftables::clients;
use super::nftables::flush_guard::{FlushGuard, FlushGuardSpec};
use super::nftables::nft::Nft;
use super::nftables::ruleset::{Features, fence_sets};
use super::shared::Shared;
use crate::DirectKernel;
use crate::linux::nftables::family::FAMILIES;
use crate::types::{VipError, VipEvent, VipSettings};
use delivery::{Delivery, PortKind};
use fallback::Fallback;
use faults::Faults;
use ports::DirectPorts;
use site::{LOOPBACK, Segment, Site};
use steering::Steering;

/// Guards the input chain of `ha_direct`.
pub(crate) const GUARD: FlushGuardSpec = FlushGuardSpec {
    name: "ha_guard_direct",
    priority: -509,
    stamp: 0x4870,
};
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The thread's wait while there is nothing to check.
const IDLE: Duration = Duration::from_secs(3600);
const TIMEOUT: Duration = Duration::from_millis(500);
/// A first failure is retried, because the `ha-tables` thread may be about to place a new virtual
/// IP or to restore the fence.
const TRIES: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Implements [`DirectKernel`].
pub(crate) struct Direct {
    shared: Arc<Shared>,
    installer: Mutex<Installer>,
    status: Mutex<Status>,
    /// Stays open, because closing a netfilter socket can block the lease renewals.
    reader: Mutex<Netlink>,
    faults: Mutex<Faults>,
    /// See [`Steering::progress`].
    progress: Arc<AtomicU64>,
}

#[derive(Default)]
struct Status {
    plan: Arc<DirectPlan>,
    links: Vec<Link>,
    problem: Option<String>,
    omission: Option<String>,
    omitted_backends: BTreeMap<String, String>,
}

struct Installer {
    nft: Nft,
    netfilter: Netlink,
    route: Netlink,
    /// `None` until the first plan: the rules of an earlier agent stay as they are.
    plan: Option<Arc<DirectPlan>>,
    /// The machine as it was when the plan was last installed. `None` after a failure.
    site: Option<Site>,
    /// The ports on which local servers may have connections.
    served: DirectPorts,
    delivery: Delivery,
    steering: Steering,
    fallback: Fallback,
    guard: FlushGuard,
    /// The last attempt left the rules that let packets pass the guard.
    is_stamping: bool,
}

fn open_sockets() -> Result<(Netlink, Netlink), VipError> {
    let open = |protocol, what| Netlink::open(protocol, TIMEOUT).map_err(VipError::kernel(what));
    let netfilter = open(libc::NETLINK_NETFILTER, "open nfnetlink")?;
    Ok((netfilter, open(libc::NETLINK_ROUTE, "open rtnetlink")?))
}

impl Direct {
    /// Reads the ports that an earlier agent has left. Call it before the other threads start, so
    /// that they spare the connections on these ports.
    pub(crate) fn adopt(shared: &Arc<Shared>) -> Result<Direct, VipError> {
        let ((mut netfilter, route), (reader, _)) = (open_sockets()?, open_sockets()?);
        // Without the privilege, the default size is enough for most plans.
        let _ = netfilter.set_send_buffer(steering::SEND_BUFFER);
        let mut read = |kind| {
            delivery::installed(&mut netfilter, kind)
                .map_err(VipError::kernel("list the nftables sets"))
        };
        let (direct, served) = (read(PortKind::Direct)?, read(PortKind::Served)?);
        shared.tables.change(|o| o.direct_ports = Arc::new(direct));
        let installer = Installer {
            nft: Nft::new(&shared.settings.nft),
            netfilter,
            route,
            plan: None,
            site: None,
            served,
            delivery: Delivery::default(),
            steering: Steering::default(),
            fallback: Fallback::default(),
            guard: FlushGuard::new(GUARD),
            is_stamping: false,
        };
        Ok(Direct {
            shared: shared.clone(),
            progress: installer.steering.progress.clone(),
            installer: Mutex::new(installer),
            status: Mutex::default(),
            reader: Mutex::new(reader),
            faults: Mutex::new(Faults::new(Nft::new(&shared.settings.nft), open_sockets()?)),
        })
    }

    pub(crate) fn retire_guard(&self) {
        let installer = &mut *lock(&self.installer);
        installer.guard.retire(&mut installer.netfilter);
    }

    /// Runs until shutdown.
    pub(crate) fn run(&self) {
        let shared = &self.shared;
        let mut interval = IDLE;
        while !shared.is_stopping() {
            let is_due =
                |check: &mut bool| (std::mem::take(check) || shared.is_stopping()).then_some(());
            shared.direct.wait(interval, is_due);
            let mut installer = lock(&self.installer);
            let Some(plan) = installer.plan_to_check() else {
                interval = IDLE;
                continue;
            };
            interval = CHECK_INTERVAL;
            if let Err(problem) = self.reconcile(&mut installer, &plan)
                && !shared.is_stopping()
            {
                shared.report_failure(problem.to_string());
            }
        }
        lock(&self.installer).drop_guard();
    }

    fn reconcile(
        &self,
        installer: &mut Installer,
        whole: &Arc<DirectPlan>,
    ) -> Result<(), DirectError> {
        let substitute = installer.fallback.substitute(whole);
        let mut plan = substitute.clone().unwrap_or_else(|| whole.clone());
        let is_retry = substitute.is_none() && installer.fallback.problem().is_some();
        let tries = if self.problem().is_some() { 1 } else { TRIES };
        let mut outcome =
            self.install_repeatedly(installer, &plan, if is_retry { 1 } else { tries });
        if substitute.is_none() {
            match outcome.as_ref().map_err(DirectError::to_string) {
                Ok(_) => installer.fallback.on_installed(whole),
                Err(problem) => {
                    if let Some(reduced) = installer.fallback.reduce(whole, &problem) {
                        self.shared.report_failure(problem);
                        plan = reduced;
                        outcome = self.install_repeatedly(installer, &plan, tries);
                    }
                }
            }
        }
        if !installer.is_stamping {
            // The other ports of the virtual IPs must stay reachable.
            installer.drop_guard();
        }
        let mut status = lock(&self.status);
        status.plan = plan;
        status.omitted_backends = installer.fallback.faults();
        status.problem = outcome.as_ref().err().map(DirectError::to_string);
        status.omission = installer.fallback.problem().map(str::to_owned);
        if let Ok(site) = &outcome {
            status.links = site.links();
        }
        installer.site = outcome.as_ref().ok().cloned();
        outcome.map(drop)
    }

    fn install_repeatedly(
        &self,
        installer: &mut Installer,
        plan: &Arc<DirectPlan>,
        tries: usize,
    ) -> Result<Site, DirectError> {
        let mut outcome = Err(VipError::Stopped.into());
        for attempt in 0..tries {
            if attempt > 0 {
                self.shared.tables.change(|o| o.check = true);
                std::thread::sleep(RETRY_INTERVAL);
            }
            if self.shared.is_stopping() {
                break;
            }
            outcome = installer.apply(&self.shared, plan);
            match &outcome {
                Ok(_) => break,
                Err(error) => tracing::debug!(%error, "cannot install the rules of direct mode"),
            }
        }
        outcome.map_err(DirectError::Install)
    }
}

impl Installer {
    /// The plan, if it has rules or has failed to remove some.
    fn plan_to_check(&self) -> Option<Arc<DirectPlan>> {
        let plan = self.plan.clone()?;
        (!plan.backends.is_empty() || self.site.is_none()).then_some(plan)
    }

    fn drop_guard(&mut self) {
        self.guard.cover(&mut self.netfilter, &BTreeSet::new());
    }

    fn apply(&mut self, shared: &Shared, plan: &Arc<DirectPlan>) -> Result<Site, InstallError> {
        let (direct, served) = (DirectPorts::of(&plan.backends), delivery::served(plan));
        self.is_stamping = false;
        let site = Site::read(&mut self.route, &shared.plan(), direct.vips())?;
        if served != self.served {
            // The resets need the rules that are about to go.
            if let Err(error) = reset_unserved(&self.served, &served) {
                let what = "cannot reset the connections of a removed server in direct mode";
                shared.report_failure(format!("{what}: {error}"));
            }
            self.served = served;
        }
        let routed = routes::apply(&mut self.route, &site, &self.served);
        let (vips, proxy_port) = (direct.vips().collect(), shared.settings.proxy_port);
        self.guard.restrict(&mut self.netfilter, &vips);
        let delivered =
            self.delivery
                .apply(&self.nft, &mut self.netfilter, plan, &site, proxy_port);
        let was_damaged = delivered?;
        self.is_stamping = true;
        self.guard.cover(&mut self.netfilter, &vips);
        let serves_ipv4 = self.served.vips().any(|vip| vip.is_ipv4());
        adjust_ufw(&mut self.netfilter, serves_ipv4);
        open_ports(shared, direct);
        let was_damaged = self.steering.detect_damage(&mut self.netfilter, &site) || was_damaged;
        self.steering
            .apply(&self.nft, &mut self.netfilter, plan, &site)?;
        routed.map_err(InstallError::Routes)?;
        if was_damaged {
            let what = "nftables rules of direct mode".to_owned();
            shared.emit(VipEvent::Restored { what });
        }
        Ok(site)
    }
}

/// A failure is no error here: ufw may be reloading, and the VIP owner's probe finds a lasting one.
fn adjust_ufw(netfilter: &mut Netlink, serves_ipv4: bool) {
    if let Err(error) = super::nftables::ufw::apply(
        netfilter,
        marker::SERVED,
        "ha-agent direct mode",
        serves_ipv4,
    ) {
        tracing::debug!(%error, "cannot change the rule for direct mode in ufw");
    }
}

/// Has the interception table leave these ports alone, and waits until it does.
fn open_ports(shared: &Shared, ports: DirectPorts) {
    if shared.tables.read(|o| *o.direct_ports == ports) {
        return;
    }
    let ports = Arc::new(ports);
    shared
        .tables
        .change(|o| (o.direct_ports, o.check) = (ports.clone(), true));
    // That thread reports its own failures.
    let is_done = |o: &mut super::nftables::TableRequests| (o.opened == ports).then_some(());
    shared.tables.wait(TIMEOUT, is_done);
}

fn reset_unserved(before: &DirectPorts, now: &DirectPorts) -> io::Result<()> {
    let mut connections = sockets::connections(&before.to_vec())?;
    connections.retain(|connection| !now.has_tcp(connection.local));
    sockets::reset(&connections).map(drop)
}

impl DirectKernel for Direct {
    fn install(&self, plan: Arc<DirectPlan>, sticky: Vec<StickyChange>) -> Result<(), DirectError> {
        let mut guard = lock(&self.installer);
        let installer = &mut *guard;
        let was_idle = installer.plan_to_check().is_none();
        installer.steering.stick(sticky);
        let current = installer
            .fallback
            .substitute(&plan)
            .unwrap_or_else(|| plan.clone());
        let installed = std::mem::replace(&mut lock(&self.status).plan, current.clone());
        installer.plan = Some(plan.clone());
        if let Some(site) = &installer.site
            && Arc::ptr_eq(&installed, &current)
        {
            let (nft, netfilter) = (&installer.nft, &mut installer.netfilter);
            if installer
                .steering
                .apply(nft, netfilter, &current, site)
                .is_ok()
            {
                return Ok(());
            }
        }
        let outcome = self.reconcile(installer, &plan);
        if was_idle && installer.plan_to_check().is_some() {
            self.shared.direct.change(|check| *check = true);
        }
        outcome
    }

    fn progress(&self) -> u64 {
        self.progress.load(Ordering::Relaxed)
    }

    fn links(&self) -> Vec<Link> {
        lock(&self.status).links.clone()
    }

    fn problem(&self) -> Option<String> {
        lock(&self.status).problem.clone()
    }

    fn omission(&self) -> Option<String> {
        lock(&self.status).omission.clone()
    }

    fn seen_clients(&self) -> Result<Vec<SeenClient>, DirectError> {
        let plan = lock(&self.status).plan.clone();
        steering::seen_clients(&mut lock(&self.reader), &plan).map_err(DirectError::SeenClients)
    }

    fn connections(&self) -> Result<Vec<DirectConnection>, DirectError> {
        let ports = DirectPorts::of(&lock(&self.status).plan.backends);
        sockets::connections(&ports.to_vec()).map_err(DirectError::Kernel)
    }

    fn reset(&self, connections: &[DirectConnection]) -> Result<usize, DirectError> {
        sockets::reset(connections).map_err(DirectError::Kernel)
    }

    fn faults(&self) -> Result<BTreeMap<String, DirectFault>, DirectError> {
        let plan = lock(&self.status).plan.clone();
        let families = FAMILIES.each_ref().map(|family| family.number);
        let clients = clients::read(&mut lock(&self.reader), delivery::TABLE, families);
        let find = |clients: Vec<_>| lock(&self.faults).find(&plan, &self.shared.plan(), &clients);
        let mut faults = clients.and_then(find).map_err(DirectError::Kernel)?;
        let omitted = lock(&self.status).omitted_backends.clone().into_iter();
        faults.extend(omitted.map(|(backend, why)| (backend, DirectFault::Major(why))));
        Ok(faults)
    }

    fn probe(&self, probe: &DirectProbe) -> DirectProbeResult {
        probe::probe(&self.shared.plan(), probe)
    }
}

/// Whether an agent has left tables, addresses or routing rules. A failed read finds none.
pub(crate) fn has_rules() -> bool {
    open_sockets().is_ok_and(|(mut netfilter, mut route)| {
        delivery::exists(&mut netfilter) || routes::exist(&mut route)
    })
}

/// Resets the connections of the local servers, and removes what outlives the agent. Returns
/// whether anything existed.
pub(crate) fn remove_rules(settings: &VipSettings) -> Result<bool, VipError> {
    let (mut netfilter, mut route) = open_sockets()?;
    let (no_site, no_ports) = (Site::default(), DirectPorts::default());
    let has_tables = delivery::exists(&mut netfilter);
    if has_tables {
        let served = delivery::installed(&mut netfilter, PortKind::Served);
        if let Err(error) = served.and_then(|served| reset_unserved(&served, &no_ports)) {
            tracing::warn!(%error, "cannot reset the connections of direct mode");
        }
    }
    let had_address = routes::apply(&mut route, &no_site, &no_ports)
        .map_err(VipError::kernel("remove the routes of direct mode"))?;
    if has_tables {
        let (nft, no_plan) = (Nft::new(&settings.nft), DirectPlan::default());
        let port = settings.proxy_port;
        Delivery::default().apply(&nft, &mut netfilter, &no_plan, &no_site, port)?;
    }
    adjust_ufw(&mut netfilter, false);
    Ok(has_tables || had_address)
}

/// Has the kernel check every kind of rule for the families of `vips`, without changing anything.
pub(crate) fn check_rules(settings: &VipSettings, vips: &[IpAddr]) -> Result<(), VipError> {
    let segment = Segment {
        index: LOOPBACK,
        name: "lo".to_owned(),
        mac: [0; 6],
        carrier: true,
        address: None,
        unrouted: None,
        others: Vec::new(),
    };
    let site = Site {
        segments: vips.iter().map(|vip| (*vip, segment.clone())).collect(),
        ..Site::default()
    };
    let listener = |&vip: &IpAddr| DirectListener {
        frontend: String::new(),
        vip,
        ports: vec![PortRange::tcp(1)],
        allow: vec![Network::of(vip, 8)],
        deny: Vec::new(),
    };
    let backend = BackendPlan {
        listeners: vips.iter().map(listener).collect(),
        sticky: Some([(ServerId(0), Destination::Wait)].into()),
        mask_v4: 24,
        mask_v6: 64,
        ..BackendPlan::default()
    };
    let plan = DirectPlan {
        backends: vec![backend],
        ..DirectPlan::default()
    };
    let mut script = fence_sets(Features::TRIES[Features::TRIES.len() - 1]);
    script += &steering::script(&plan, &site);
    for family in FAMILIES.iter().filter(|f| vips.iter().any(|v| f.has(*v))) {
        script += &delivery::rules::script(family, settings.proxy_port);
        if family.ipv4 {
            script += &delivery::arp::script();
        }
    }
    Nft::new(&settings.nft).check(&script)
}
