//! The `ha-address` thread, which adds, removes and announces the VIPs on their interfaces.
//!
//! It is level-triggered: on every change, and two to four times a second while the node owns the
//! VIPs, it reconciles the kernel's addresses with the plan. It never waits for the `nft` program,
//! and the fence never waits for it.

pub(crate) mod announce;
pub(crate) mod host;
pub(crate) mod local_clients;
pub(crate) mod plan;
pub(crate) mod return_routes;
pub(crate) mod service_ports;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::clock::boot_now;
use super::netlink::addresses::{self, AddressLifetime, KernelAddress, full_prefix};
use super::netlink::{Netlink, links};
use super::packet::PacketSocket;
use super::shared::Shared;
use super::watchdog::WatchdogHandle;
use crate::types::{ActiveFence, DoneCallback, VipError, VipEvent};
use announce::announce;
use ha_vip::announce::AnnounceSchedule;
use plan::{PlacedVip, VipPlan};

/// Refreshes are one to two ticks apart, so that several fit into an address's lifetime of 1 s.
const TICK: Duration = Duration::from_millis(250);
/// Longest wait for the kernel to accept packets before an announcement. Measured: below 1 ms.
const SETTLE: Duration = Duration::from_millis(20);
const IDLE: Duration = Duration::from_secs(1);
/// Longest real lifetime of an address with `valid_lft 1`. The kernel may delay the timer by a
/// quarter of a second to coalesce wake-ups (`ADDRCONF_TIMER_FUZZ`).
const KERNEL_SECOND: Duration = Duration::from_millis(1280);

/// The mailbox of this thread.
#[derive(Default)]
pub(crate) struct AddressRequests {
    pub(crate) held: Option<Duration>,
    /// Until when the connections of local programs wait for the VIPs to return.
    pub(crate) pause_end: Duration,
    pub(crate) releases: Vec<DoneCallback>,
    pub(crate) announce: bool,
    /// Incremented for each request; `done` catches up when it has been handled.
    pub(crate) requested: u64,
    pub(crate) done: u64,
}

/// Runs until shutdown, then removes the addresses and completes pending releases.
pub(crate) fn run(shared: &Arc<Shared>, netlink: Netlink, socket: PacketSocket) {
    let mut worker = AddressThread {
        shared: shared.clone(),
        netlink,
        socket,
        present: BTreeSet::new(),
        routed: BTreeMap::new(),
        known: BTreeSet::new(),
        absent: BTreeSet::new(),
        schedule: None,
        next_check: Duration::ZERO,
    };
    let mut watchdog = WatchdogHandle::new(shared.settings.warden.clone(), shared.settings.mark);
    while !shared.is_stopping() {
        let timeout = worker.timeout();
        let request = shared.address.wait(timeout, |o| {
            (o.requested != o.done).then(|| AddressRequests {
                releases: std::mem::take(&mut o.releases),
                announce: std::mem::take(&mut o.announce),
                ..*o
            })
        });
        if request.is_some() {
            worker.next_check = Duration::ZERO;
        }
        let request = request.unwrap_or_default();
        worker.step(request.releases, request.announce);
        worker.abort_local_clients();
        watchdog.heartbeat(
            shared,
            worker.held().unwrap_or_default(),
            worker.present.iter().map(|(_, address)| address),
        );
        shared.address.change_and_wake_if(|o| {
            let is_news = request.requested > o.done;
            o.done = o.done.max(request.requested);
            is_news
        });
    }
    worker.step_down();
    let last = shared.address.change(|o| std::mem::take(&mut o.releases));
    worker.release(last);
}

struct AddressThread {
    shared: Arc<Shared>,
    netlink: Netlink,
    socket: PacketSocket,
    /// The VIPs that were present at the last check.
    present: BTreeSet<(u32, IpAddr)>,
    /// Whether each VIP was routed when it was last written, which decides its flags.
    routed: BTreeMap<IpAddr, bool>,
    /// Every address that was ever in a plan.
    known: BTreeSet<IpAddr>,
    /// Known addresses that are not on this node and whose local clients were aborted.
    absent: BTreeSet<IpAddr>,
    schedule: Option<AnnounceSchedule>,
    /// Limits the checks: the thread also wakes at each lease deadline, which is usually renewed.
    next_check: Duration,
}

impl AddressThread {
    fn held(&self) -> Option<Duration> {
        self.shared
            .address
            .read(|o| o.held)
            .filter(|until| *until > boot_now())
    }

    fn timeout(&self) -> Duration {
        let now = boot_now();
        let Some(until) = self.held() else {
            return IDLE;
        };
        let due = self.schedule.map_or(TICK, |t| t.due().saturating_sub(now));
        TICK.min(due)
            .min(until.saturating_sub(now))
            .max(Duration::from_millis(1))
    }

    fn step(&mut self, releases: Vec<DoneCallback>, announce_now: bool) {
        let plan = self.shared.plan();
        self.known.extend(plan.addresses());
        if !releases.is_empty() {
            self.release(releases);
        }
        let Some(until) = self.held() else {
            return self.step_down();
        };
        if let Err(error) = self.reconcile(&plan, until) {
            self.shared
                .report_failure(format!("cannot list the kernel's addresses: {error}"));
        }
        if let Some(schedule) = &mut self.schedule {
            if announce_now {
                schedule.restart_burst(boot_now());
            }
            schedule.thin_out(boot_now(), &self.shared.conflicts());
        }
        let due = self.schedule.is_some_and(|t| t.due() <= boot_now());
        if due && self.is_settled(&plan) {
            self.announce(&plan);
        }
    }

    fn reconcile(&mut self, plan: &VipPlan, until: Duration) -> io::Result<()> {
        let now = boot_now();
        if now < self.next_check {
            return Ok(());
        }
        let listed = addresses::list(&mut self.netlink)?;
        self.next_check = now + TICK;
        self.remove_unplanned(&listed, plan);
        for placed in &plan.placed {
            let key = (placed.index, placed.address);
            let full = full_prefix(placed.address);
            let exists = listed
                .iter()
                .any(|a| (a.index, a.address, a.prefix) == (key.0, key.1, full));
            let existed = self.present.contains(&key);
            if !exists && existed {
                self.present.remove(&key);
                self.shared.emit(VipEvent::AddressGone {
                    address: placed.address,
                    interface: placed.interface.clone(),
                });
            }
            let is_routed = plan.routed_vips.contains(&placed.address);
            let is_current = exists
                && self
                    .routed
                    .get(&placed.address)
                    .is_none_or(|was| *was == is_routed);
            if (is_current && !self.shared.fence.lifetime()) || !self.may_refresh(until) {
                continue;
            }
            match self.put(placed, is_routed) {
                Ok(()) if exists && existed => {}
                Ok(()) => {
                    self.present.insert(key);
                    self.schedule = Some(AnnounceSchedule::claimed(boot_now()));
                    if existed {
                        let what = format!("{} on {}", placed.address, placed.interface);
                        self.shared.emit(VipEvent::Restored { what });
                    }
                }
                Err(error) => self.shared.report_failure(format!(
                    "cannot add {} to {}: {error}",
                    placed.address, placed.interface
                )),
            }
        }
        Ok(())
    }

    /// Whether the kernel accepts packets for the VIPs. Neighbours send traffic as soon as they
    /// receive an announcement.
    fn is_settled(&mut self, plan: &VipPlan) -> bool {
        if self.schedule.is_none_or(|t| t.age(boot_now()) >= SETTLE) {
            return true;
        }
        let mut added = plan
            .placed
            .iter()
            .filter(|p| p.address.is_ipv6() && self.present.contains(&(p.index, p.address)));
        added.all(|p| addresses::is_local(&mut self.netlink, p.address).unwrap_or(false))
    }

    /// Whether an address that is added or refreshed now stops answering in time.
    fn may_refresh(&self, until: Duration) -> bool {
        let now = boot_now();
        match self.shared.fence {
            ActiveFence::Lifetime => until + self.shared.settings.overrun >= now + KERNEL_SECOND,
            ActiveFence::Nftables | ActiveFence::NftablesAndLifetime => now < until,
        }
    }

    fn put(&mut self, placed: &PlacedVip, is_routed: bool) -> io::Result<()> {
        let life = if self.shared.fence.lifetime() {
            AddressLifetime::OneSecond
        } else {
            AddressLifetime::Permanent
        };
        let mark = self.shared.settings.mark;
        addresses::put(
            &mut self.netlink,
            placed.index,
            placed.address,
            life,
            mark,
            is_routed,
        )?;
        self.routed.insert(placed.address, is_routed);
        Ok(())
    }

    fn announce(&mut self, plan: &VipPlan) {
        let links = match links::list(&mut self.netlink) {
            Ok(links) => links,
            Err(error) => {
                return self
                    .shared
                    .report_failure(format!("cannot list interfaces: {error}"));
            }
        };
        let is_in_burst = self.schedule.is_some_and(|t| t.is_in_burst(boot_now()));
        let mut gateways = BTreeMap::new();
        for placed in plan.on_segment() {
            let gateways = gateways
                .entry(placed.index)
                .or_insert_with(|| match is_in_burst {
                    true => self.gateways(placed.index),
                    false => Vec::new(),
                });
            if let Err(error) = announce(&self.socket, placed, &links, gateways) {
                self.shared.report_failure(format!(
                    "cannot announce the virtual IP {}: {error}",
                    placed.address
                ));
            }
        }
        let at = boot_now();
        if plan.has_vip_on_segment() && self.schedule.is_some_and(|t| t.is_first()) {
            self.shared.emit(VipEvent::Announced { at });
        }
        if let Some(schedule) = &mut self.schedule {
            schedule.announced(at);
        }
    }

    /// The configured gateways, and those of the interface's default routes.
    fn gateways(&mut self, index: u32) -> Vec<IpAddr> {
        let mut all = addresses::default_gateways(&mut self.netlink, index);
        all.extend(&self.shared.settings.gateways);
        all.sort();
        all.dedup();
        all
    }

    /// Removes all managed addresses because the node has no lease.
    fn step_down(&mut self) {
        if let Err(error) = self.remove_all() {
            self.shared
                .report_failure(format!("cannot remove the virtual IPs: {error}"));
        }
    }

    fn release(&mut self, releases: Vec<DoneCallback>) {
        let error = self.remove_all().err();
        for done in releases {
            done(match &error {
                None => Ok(()),
                Some(error) => {
                    let source = match error.raw_os_error() {
                        Some(code) => io::Error::from_raw_os_error(code),
                        None => error.kind().into(),
                    };
                    Err(VipError::Kernel {
                        what: "remove the virtual IPs",
                        source,
                    })
                }
            });
        }
        // This comes last because the next active node waits for the callbacks above.
        self.abort_local_clients();
    }

    /// Aborts local connections to each address that has left the node since the last call. A newly
    /// configured address counts too, because a crashed agent may have left connections to it.
    fn abort_local_clients(&mut self) {
        let present = self.present.iter().map(|(_, address)| *address).collect();
        let mut absent = &self.known - &present;
        let pause_end = self.shared.address.read(|o| o.pause_end);
        if boot_now() < pause_end && !self.shared.is_stopping() {
            // A VIP that is no longer configured will not return.
            absent = &absent - &self.shared.plan().addresses();
        }
        let tables = &self.shared.tables;
        let (services, direct) = tables.read(|o| (o.service_ports.clone(), o.direct_ports.clone()));
        let services = services.without(&direct);
        if let Err(error) = local_clients::abort(&(&absent - &self.absent), &services) {
            self.shared.report_failure(error.to_string());
        }
        self.absent = absent;
    }

    fn remove_all(&mut self) -> io::Result<()> {
        self.schedule = None;
        self.present.clear();
        let listed = addresses::list(&mut self.netlink)?;
        self.remove_unplanned(&listed, &VipPlan::default())
            .map_or(Ok(()), Err)
    }

    /// Deletes managed addresses that are not in the plan. Returns the last error, if any.
    fn remove_unplanned(&mut self, listed: &[KernelAddress], plan: &VipPlan) -> Option<io::Error> {
        let mark = self.shared.settings.mark;
        let mut last = None;
        for a in listed.iter().filter(|a| a.is_managed(mark, &self.known)) {
            let wanted = plan.find(a.address).is_some_and(|p| p.index == a.index);
            if wanted {
                continue;
            }
            self.present.remove(&(a.index, a.address));
            if let Err(error) = addresses::delete(&mut self.netlink, a.index, a.address, a.prefix) {
                self.shared.report_failure(format!(
                    "cannot remove the virtual IP {}: {error}",
                    a.address
                ));
                last = Some(error);
            }
        }
        last
    }
}
