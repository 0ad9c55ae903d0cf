//! The `ha-adapters` thread, which applies the configuration, keeps the adapters open and finds out
//! what prevents this node from owning the VIPs.

use crate::adapter::{self, Adapter, Plan};
use crate::drops::DropWatch;
use crate::engine::{Service, Setup};
use crate::error::DeviceError;
use crate::link::Link;
use crate::plane::Plane;
use crate::platform::{self, Watcher};
use crate::probe::{self, Target};
use ha_core::base::sync::lock;
use ha_os::boot_now;
use ha_vip::probe::VIP_PROBE;
use ha_vip::{Intercept, Vip, VipEvent, format_mac};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The interval between checks. The system reports most changes at once, but not the installation
/// of a driver or a change of IP forwarding.
const INTERVAL: Duration = Duration::from_secs(2);
/// An adapter that keeps failing is opened at most this often.
const REOPEN_INTERVAL: Duration = Duration::from_secs(1);

/// What the callers of [`VirtualIps`](ha_vip::VirtualIps) share with this thread. The lock is
/// held only to copy data.
#[derive(Default)]
pub(crate) struct Status {
    pub(crate) wanted: Option<Arc<(Vec<Vip>, Vec<Intercept>)>>,
    /// See [`ha_vip::VirtualIps::allow_in_arp`].
    pub(crate) allowed_in_arp: BTreeSet<IpAddr>,
    /// All adapters of the machine.
    pub(crate) adapters: Arc<[Adapter]>,
    /// Every VIP has an adapter.
    pub(crate) is_configured: bool,
    /// These adapters are also open.
    pub(crate) is_open: bool,
    /// None of them has a carrier.
    pub(crate) is_unplugged: bool,
    pub(crate) first_use: FirstUse,
    pub(crate) obstacle: Option<String>,
    pub(crate) adapter_fault: Option<String>,
    pub(crate) is_stopping: bool,
}

/// The state of the conflict probe that precedes the cluster's first use of the VIPs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum FirstUse {
    #[default]
    NotRequested,
    /// The probe is running, or another machine has answered it.
    Pending,
    Free,
}

pub(crate) const NOT_CONFIGURED: &str = "the virtual IPs are not configured yet";

pub(crate) fn run(plane: Arc<Plane>, status: &Mutex<Status>) {
    let woken = plane.clone();
    let _watcher = Watcher::start(Box::new(move || woken.monitor.ring())).inspect_err(|error| {
        tracing::warn!(%error, "cannot subscribe to adapter changes; polling instead");
    });
    let mut monitor = Monitor {
        plane,
        numbers: Vec::new(),
        carriers: BTreeMap::new(),
        bad_checksums: DropWatch::default(),
        other_vlan: DropWatch::default(),
    };
    while !lock(status).is_stopping {
        monitor.check(status);
        monitor.report_drops(status);
        std::thread::park_timeout(INTERVAL);
    }
    monitor.replace_links(Vec::new());
}

struct Monitor {
    plane: Arc<Plane>,
    /// The names of the adapters used so far. Connections refer to an adapter by its position
    /// here, so they survive when it is opened again.
    numbers: Vec<String>,
    /// The carrier of the adapters in use.
    carriers: BTreeMap<String, bool>,
    bad_checksums: DropWatch,
    other_vlan: DropWatch,
}

impl Monitor {
    fn check(&mut self, status: &Mutex<Status>) {
        let wanted = lock(status).wanted.clone();
        let is_wanted = wanted.is_some();
        let (vips, intercepts) = &*wanted.unwrap_or_default();
        let listed = ha_vip::validate(vips, intercepts)
            .map_err(|error| format!("cannot configure the virtual IPs: {error}"))
            .and_then(|()| platform::adapters().map_err(|error| error.to_string()));
        let adapters = match listed {
            Ok(adapters) => Arc::<[Adapter]>::from(adapters),
            Err(obstacle) => return publish(status, Some(obstacle)),
        };
        lock(status).adapters = adapters.clone();
        let plan = adapter::plan(&self.plane.settings, vips, &adapters);
        let allowed_in_arp = lock(status).allowed_in_arp.clone();
        let setup = self.setup(&plan, vips, intercepts, &adapters, allowed_in_arp);
        self.plane.configure(setup);
        let failure = platform::driver()
            .map_err(DeviceError::Driver)
            .and_then(|_| self.open(&plan, vips))
            .err()
            .map(|error| error.to_string());
        self.report_carriers(&plan, &adapters);
        let is_configured = is_wanted && plan.is_complete;
        let is_open = is_configured && failure.is_none();
        let has_carrier = self.carriers.values().any(|up| *up);
        let first_use = {
            let mut status = lock(status);
            (status.is_configured, status.is_open) = (is_configured, is_open);
            status.is_unplugged = !self.carriers.is_empty() && !has_carrier;
            status.first_use
        };
        let mut obstacle = failure.or(plan.obstacles.into_iter().next());
        if !is_wanted {
            obstacle.get_or_insert_with(|| NOT_CONFIGURED.to_owned());
        }
        if obstacle.is_none() && first_use == FirstUse::Pending {
            obstacle = self.probe_first_use(vips, &adapters);
            if obstacle.is_none() {
                lock(status).first_use = FirstUse::Free;
            }
        }
        publish(status, obstacle);
        self.recheck_conflicts(&adapters);
    }

    fn number(&mut self, adapter: &Adapter) -> u16 {
        let known = self.numbers.iter().position(|name| *name == adapter.name);
        known.unwrap_or_else(|| {
            self.numbers.push(adapter.name.clone());
            self.numbers.len() - 1
        }) as u16
    }

    fn setup(
        &mut self,
        plan: &Plan,
        configured: &[Vip],
        intercepts: &[Intercept],
        adapters: &[Adapter],
        allowed_in_arp: BTreeSet<IpAddr>,
    ) -> Setup {
        let addresses = adapters.iter().flat_map(|adapter| &adapter.addresses);
        let mut setup = Setup {
            vips: BTreeMap::new(),
            allowed_in_arp,
            trusts_coalesced: ha_os::WINDOWS,
            own_macs: adapters.iter().filter_map(|adapter| adapter.mac).collect(),
            own_addresses: addresses.map(|(address, _)| *address).collect(),
        };
        for (adapter, vips) in &plan.adapters {
            for vip in vips {
                let own = intercepts.iter().filter(|i| i.address == *vip);
                let service = Service {
                    adapter: self.number(adapter),
                    tcp: own.clone().flat_map(|i| i.ports.clone()).collect(),
                    udp: own.flat_map(|i| i.udp_ports.clone()).collect(),
                    is_routed: configured.iter().any(|v| v.address == *vip && v.is_routed),
                };
                setup.vips.insert(*vip, service);
            }
        }
        setup
    }

    /// Opens the adapters that are new, have changed or have failed. Returns the first problem.
    fn open(&mut self, plan: &Plan, configured: &[Vip]) -> Result<(), DeviceError> {
        let before = self.plane.egress.links();
        let (mut links, mut problems) = (Vec::new(), Vec::new());
        let mut captures = Vec::new();
        for (adapter, vips) in &plan.adapters {
            let (name, number) = (&adapter.name, self.number(adapter));
            let old = before.iter().find(|link| link.own.adapter == number);
            if let Some(link) = old.filter(|link| link.is_for(adapter) && link.vips == *vips) {
                link.set_routed_vips(adapter, configured);
                let is_recent = boot_now().saturating_since(link.opened) < REOPEN_INTERVAL;
                match link.failure() {
                    None => {
                        links.push(link.clone());
                        continue;
                    }
                    Some(error) if is_recent => {
                        problems.push(DeviceError::Reopening {
                            interface: name.clone(),
                            failure: error.clone(),
                        });
                        links.push(link.clone());
                        continue;
                    }
                    Some(error) => tracing::warn!(
                        interface = name,
                        error = error.to_string(),
                        "interface failed"
                    ),
                }
            }
            match Link::open(number, adapter, vips) {
                Ok((link, capture)) => {
                    if old.is_some_and(|old| old.vips == *vips) {
                        tracing::info!(interface = name, "interface opened again");
                        self.plane.egress.totals.reopened.add(1);
                    }
                    link.set_routed_vips(adapter, configured);
                    captures.push((link.clone(), capture));
                    links.push(link);
                }
                Err(problem) => problems.push(problem),
            }
        }
        self.replace_links(links);
        self.plane.read_routes(configured);
        for (link, capture) in captures {
            link.start(capture, self.plane.clone());
            self.plane.announce();
        }
        problems.into_iter().next().map_or(Ok(()), Err)
    }

    fn replace_links(&self, links: Vec<Arc<Link>>) {
        for old in self.plane.egress.links().iter() {
            if !links.iter().any(|link| Arc::ptr_eq(link, old)) {
                old.close();
            }
        }
        self.plane.egress.set_links(links.into());
    }

    fn report_carriers(&mut self, plan: &Plan, adapters: &[Adapter]) {
        for (interface, was_up) in &self.carriers {
            let up = adapters.iter().any(|a| a.name == *interface && a.carrier);
            if up != *was_up {
                tracing::info!(interface, up, "carrier changed");
                let interface = interface.clone();
                self.plane.emit(VipEvent::Carrier { interface, up });
                self.plane.announce();
            }
        }
        let used = plan.adapters.iter();
        self.carriers = used.map(|(a, _)| (a.name.clone(), a.carrier)).collect();
    }

    fn targets(&self) -> Vec<Target> {
        let links = self.plane.egress.links();
        let of_link = |link: &Arc<Link>| -> Vec<Target> {
            let vips = link.vips_on_segment().into_iter();
            vips.map(|vip| (link.clone(), IpAddr::V4(vip))).collect()
        };
        links.iter().flat_map(of_link).collect()
    }

    fn probe_first_use(&self, vips: &[Vip], adapters: &[Adapter]) -> Option<String> {
        let found = match probe::answers(&self.targets(), adapters, &[], VIP_PROBE) {
            Ok(found) => found,
            Err(error) => {
                return Some(format!(
                    "cannot check whether the virtual IPs are free: {error}"
                ));
            }
        };
        vips.iter().find_map(|Vip { name, address, .. }| {
            let mac = format_mac(*found.get(address)?);
            Some(format!("{address} is used by another machine ({mac}): remove it from that machine, or give virtual_ip {name} another address"))
        })
    }

    /// Checks whether the machines to which this node has yielded still use the addresses.
    fn recheck_conflicts(&self, adapters: &[Adapter]) {
        let due = lock(&self.plane.conflicts).due(boot_now().since_boot());
        for (address, mac) in due {
            let mut targets = self.targets();
            targets.retain(|(_, vip)| *vip == address);
            // A reply from a different MAC address comes from the member that owns the VIP.
            let persists = probe::answers(&targets, adapters, &[], VIP_PROBE)
                .map_or(true, |found| found.get(&address) == Some(&mac));
            let now = boot_now().since_boot();
            lock(&self.plane.conflicts).record_probe(address, persists, now);
        }
    }

    fn report_drops(&mut self, status: &Mutex<Status>) {
        let (egress, now) = (&self.plane.egress, boot_now().since_boot());
        let has_bad_checksums = self
            .bad_checksums
            .is_faulty(egress.totals.bad_checksums.get(), now);
        let has_other_vlan = self
            .other_vlan
            .is_faulty(egress.totals.other_vlan.get(), now);
        let fault = if has_bad_checksums {
            let adapters = lock(status).adapters.clone();
            let mut used = adapters
                .iter()
                .filter(|a| self.carriers.contains_key(&a.name));
            let command = used.find_map(|a| platform::settings(a)?.disable_coalescing(&a.name));
            let remedy = match command {
                Some(command) => format!("disable RSC (the adapter restarts) with `{command}`"),
                None if ha_os::WINDOWS => "disable receive segment coalescing (RSC) on the adapter, its team members and the hypervisor's switch".to_owned(),
                None => "check the cable, the switch port and the adapter's offloads".to_owned(),
            };
            Some(format!("wrong checksums can stall jobs: {remedy}"))
        } else {
            has_other_vlan.then(|| "frames for the VIP arrive with an unknown VLAN tag and get no answer: set the VLAN on the switch port or in the hypervisor, or set `interface` in agent.toml to that VLAN's adapter".to_owned())
        };
        let before = std::mem::replace(&mut lock(status).adapter_fault, fault.clone());
        if let Some(fault) = fault.filter(|fault| Some(fault) != before.as_ref()) {
            tracing::warn!(%fault, "packet mode drops frames");
        }
    }
}

fn publish(status: &Mutex<Status>, obstacle: Option<String>) {
    let before = std::mem::replace(&mut lock(status).obstacle, obstacle.clone());
    if let Some(obstacle) = obstacle.filter(|o| o != NOT_CONFIGURED && Some(o) != before.as_ref()) {
        tracing::warn!(%obstacle, "this node cannot own the virtual IP");
    }
}
