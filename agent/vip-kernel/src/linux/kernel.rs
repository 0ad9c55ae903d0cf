//! The handle that starts the kernel-facing threads, sends them requests and stops them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::sync::mpsc;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use ha_core::base::sync::lock;
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::ClientPath;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_vip::DirectUnsupported;
use ha_vip::frames::Mac;
use tokio::sync::mpsc::Sender;

use super::address::host::HostAddresses;
use super::address::plan::{VipPlan, place};
use super::carry_over::Delivery;
use super::cleanup::remove_leftovers;
use super::clientip::{self, ClientIpControl};
use super::clock::boot_now;
use super::direct::Direct;
use super::fence::detect::choose_fence;
use super::fence::parking;
use super::fence::parking::Parking;
use super::instance_lock::InstanceLock;
use super::monitor::{MonitorSockets, notification_socket, update_carrier};
use super::netlink::{Netlink, links};
use super::nftables::elements::{ElementSocket, NFPROTO_INET};
use super::nftables::ruleset::INTERCEPT;
use super::nftables::{DesiredConfig, Request};
use super::packet::{PacketFilter, PacketSocket};
use super::shared::Shared;
use super::{address, fence, monitor, nftables, probe};
use crate::types::{
    ActiveFence, AddressInUse, DoneCallback, Intercept, Vip, VipError, VipEvent, VipSettings,
};
use crate::{DirectKernel, ReleaseReason, validate};

const TIMEOUT: Duration = Duration::from_millis(500);
/// Allows for two runs of `nft` that reach their timeout.
const CONFIGURE: Duration = Duration::from_secs(5);
/// Total time limit of `shutdown`, and the part of it reserved for deleting the tables.
const SHUTDOWN: Duration = Duration::from_secs(1);
const TABLES_END: Duration = Duration::from_millis(400);
const TABLES: &str = "ha-tables";
const MAX_REQUESTS: usize = 16;

/// Owns the agent's part of the kernel's network state.
pub struct Kernel {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// Closed to stop the monitor thread.
    stop: Option<UnixStream>,
    clientip: Arc<ClientIpControl>,
    /// `None` without the nftables fence.
    direct: Option<Arc<Direct>>,
    /// Stays open, because closing a netfilter socket can block the lease renewals.
    reader: Mutex<Netlink>,
    /// Released last, after the tables have been deleted.
    _lock: InstanceLock,
}

impl Kernel {
    /// Removes the leftovers of a crashed run, selects the fence and starts the threads.
    ///
    /// Needs `CAP_NET_ADMIN` and `CAP_NET_RAW`. Takes about 50 ms, and at most about 10 s. Sending
    /// to `events` never blocks. Changes nothing if another process manages the VIPs.
    pub fn start(settings: VipSettings, events: Sender<VipEvent>) -> Result<Kernel, VipError> {
        let lock = InstanceLock::take()?;
        remove_leftovers(&lock, &settings, &[])?;
        let (fence, features) = choose_fence(&settings)?;
        // This node cannot take part in direct mode, so nothing else would remove its rules.
        if !fence.nftables()
            && let Err(error) = super::direct::remove_rules(&settings)
        {
            tracing::warn!(%error, "cannot remove the rules of direct mode");
        }
        let route = || {
            Netlink::open(libc::NETLINK_ROUTE, TIMEOUT).map_err(VipError::kernel("open rtnetlink"))
        };
        let packet = |filter| {
            PacketSocket::open(filter, None).map_err(VipError::kernel("open a packet socket"))
        };
        let elements = match fence.nftables() {
            true => {
                Some(ElementSocket::open(features).map_err(VipError::kernel("open nfnetlink"))?)
            }
            false => None,
        };
        let netfilter = || {
            Netlink::open(libc::NETLINK_NETFILTER, TIMEOUT)
                .map_err(VipError::kernel("open nfnetlink"))
        };
        let for_rules = netfilter()?;
        let (stop, stopped) = UnixStream::pair().map_err(VipError::kernel("open a socket pair"))?;
        let sockets = MonitorSockets {
            route: route()?,
            notifications: notification_socket()
                .map_err(VipError::kernel("subscribe to rtnetlink notifications"))?,
            arp: packet(PacketFilter::Arp)?,
            relayed: packet(PacketFilter::RelayedBeacons)?,
            advertisements: packet(PacketFilter::Advertisements).ok(),
            stop: stopped,
        };
        let (parking_mailbox, waker) =
            Parking::new().map_err(VipError::kernel("open a socket pair"))?;
        let (for_addresses, for_tables, sender) =
            (route()?, route()?, packet(PacketFilter::Nothing)?);
        let shared = Arc::new(Shared::new(settings, fence, events, parking_mailbox));
        if features.carry_over {
            let delivery = Delivery::new(route()?, netfilter()?);
            shared.delivery.get_or_init(|| Mutex::new(delivery));
        }
        shared.set_plan(first_plan(&shared.settings, &mut route()?)?);
        update_carrier(&shared, &shared.plan().interfaces());
        let direct = fence.nftables().then(|| Direct::adopt(&shared));
        let mut kernel = Kernel {
            shared,
            threads: Vec::new(),
            stop: Some(stop),
            clientip: Arc::default(),
            direct: direct.transpose()?.map(Arc::new),
            reader: Mutex::new(netfilter()?),
            _lock: lock,
        };
        kernel.spawn("ha-fence", move |s| fence::run(s, elements))?;
        kernel.spawn("ha-address", move |s| {
            address::run(s, for_addresses, sender)
        })?;
        kernel.spawn(TABLES, move |s| {
            nftables::run(s, for_rules, for_tables, features)
        })?;
        kernel.spawn("ha-parking", move |s| parking::run(s, waker))?;
        kernel.spawn("ha-watch", move |s| monitor::run(s, sockets))?;
        let (clientip, tables, routing) = (kernel.clientip.clone(), netfilter()?, route()?);
        kernel.spawn("ha-clientip", move |s| {
            clientip::run(s, &clientip, tables, routing)
        })?;
        if let Some(direct) = kernel.direct.clone() {
            kernel.spawn("ha-direct", move |_| direct.run())?;
        }
        Ok(kernel)
    }

    /// See [`VirtualIps::local_port_clients`](crate::VirtualIps::local_port_clients).
    ///
    /// # Errors
    /// The kernel did not answer.
    pub fn local_port_clients(&self) -> std::io::Result<Vec<ClientPath>> {
        let mut reader = lock(&self.reader);
        let mut clients = nftables::clients::read(&mut reader, INTERCEPT, [NFPROTO_INET; 2])?;
        clients.sort();
        clients.dedup_by_key(|path| (path.vip, path.network()));
        Ok(clients)
    }

    /// The settings passed to `start`.
    pub fn settings(&self) -> &VipSettings {
        &self.shared.settings
    }

    pub(crate) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    pub(crate) fn plan(&self) -> Arc<VipPlan> {
        self.shared.plan()
    }

    /// The fence in use.
    pub fn fence(&self) -> ActiveFence {
        self.shared.fence
    }

    /// Sets the managed addresses (at most 256) and the intercepted ports.
    ///
    /// The call is idempotent and does not disturb unchanged entries. After an external error, such
    /// as a missing interface or a failure of `nft`, the configuration is retried every second.
    /// Blocks for at most 5 s: about 2 ms if addresses or ports changed, and 10 to 50 ms if `nft`
    /// must write rules for a new interface or proxy port.
    pub fn configure(&self, vips: Vec<Vip>, intercepts: Vec<Intercept>) -> Result<(), VipError> {
        validate(&vips, &intercepts)?;
        let (reply, answer) = mpsc::sync_channel(1);
        let request = Request {
            wanted: DesiredConfig { vips, intercepts },
            reply,
        };
        let accepted = self.shared.tables.change(|o| {
            let room = o.requests.len() < MAX_REQUESTS;
            if room {
                o.requests.push_back(request);
            }
            room
        });
        if !accepted {
            return Err(VipError::TimedOut("the previous virtual IP configuration"));
        }
        match answer.recv_timeout(CONFIGURE) {
            Ok(outcome) => outcome,
            Err(mpsc::RecvTimeoutError::Timeout) => {
                Err(VipError::TimedOut("configuring the virtual IPs"))
            }
            Err(mpsc::RecvTimeoutError::Disconnected) => Err(VipError::Stopped),
        }
    }

    /// Owns the VIPs until `until` (time since boot). Never blocks.
    ///
    /// The first call after `release` acquires them and later calls renew the lease. A deadline
    /// earlier than the previous one is ignored, and one less than about 25 ms away is not sent.
    pub fn hold(&self, until: Duration) {
        self.shared.lease.change(|o| {
            if o.until.is_none_or(|before| before < until) {
                o.until = Some(until);
                o.finish_until = None;
                o.parking = false;
                o.requested += 1;
            }
        });
    }

    /// Buffers SYNs for the next owner instead of answering them, for at most 200 ms or until the
    /// next `hold`. Open connections continue. Call it before `release_for_handover`. Never blocks.
    pub fn prepare_handover(&self) {
        self.shared.lease.change(|o| {
            if o.until.is_some() {
                o.parking = true;
                o.requested += 1;
            }
        });
    }

    /// Lets the proxy's open connections pass without a lease until `until`. Any `hold` or plain
    /// `release` ends that. Never blocks.
    pub(crate) fn finish_until(&self, until: Duration) {
        self.shared.lease.change(|o| {
            o.finish_until = Some(until);
            o.requested += 1;
        });
    }

    /// Has [`maintain_delivery`](super::carry_over::maintain_delivery) prepare for paused connections,
    /// without letting any pass.
    pub(crate) fn expect_finishing(&self) {
        self.shared
            .lease
            .change(|o| o.finish_until = o.finish_until.or_else(|| Some(boot_now())));
    }

    /// See [`CarryOverLink::pass_on`](crate::CarryOverLink::pass_on).
    pub(crate) fn pass_on(&self, connections: BTreeMap<ClientConnection, Mac>) {
        lock(&self.shared.passed).set(&self.shared, &mut lock(&self.reader), connections);
    }

    /// Closes the fence and then removes the addresses. Never blocks. A background thread calls
    /// `done` once the kernel no longer answers, typically within 1 ms.
    pub fn release(&self, done: DoneCallback) {
        self.request_release(ReleaseReason::Ended, done);
    }

    /// Like `release`, but the connections of local programs wait for the next `hold`, as they do
    /// after an expired lease.
    pub fn release_for_pause(&self, done: DoneCallback) {
        self.request_release(ReleaseReason::Paused, done);
    }

    /// Like `release`, but forwards connection attempts to the next owner.
    ///
    /// SYNs that still arrive are buffered for up to 500 ms. Until 1 s after the release they are
    /// forwarded to the node that announces the address, provided that this handle is still alive.
    /// Nothing is forwarded after the next `hold`, after `shutdown`, or if the lease had already
    /// ended. A later plain `release` has no effect on the forwarding.
    pub fn release_for_handover(&self, done: DoneCallback) {
        self.request_release(ReleaseReason::Handover, done);
    }

    fn request_release(&self, why: ReleaseReason, done: DoneCallback) {
        self.shared.lease.change(|o| {
            o.until = None;
            o.finish_until.take_if(|_| why == ReleaseReason::Ended);
            o.parking = false;
            // Only the first of several queued releases removes the addresses.
            o.handover |= why == ReleaseReason::Handover && o.releases.is_empty();
            o.ends_connections |= why != ReleaseReason::Paused;
            o.releases.push(done);
            o.requested += 1;
        });
    }

    /// Announces the owned VIPs immediately. Never blocks.
    pub fn announce(&self) {
        self.shared.address.change(|o| {
            o.announce = true;
            o.requested += 1;
        });
    }

    /// Probes for a managed address and returns the MAC address of another machine that answers.
    /// Blocks for up to `wait`. Do not use it for an address that this node owns.
    pub fn probe_duplicate(
        &self,
        address: IpAddr,
        wait: Duration,
    ) -> Result<Option<[u8; 6]>, VipError> {
        let plan = self.shared.plan();
        let missing = || VipError::NoInterface {
            address,
            reason: "it is not configured".to_owned(),
        };
        let placed = plan.find(address).ok_or_else(missing)?;
        if plan.routed_vips.contains(&address) {
            return Ok(None);
        }
        let mut route = Netlink::open(libc::NETLINK_ROUTE, TIMEOUT)
            .map_err(VipError::kernel("open rtnetlink"))?;
        let links = links::list(&mut route).map_err(VipError::kernel("list interfaces"))?;
        if !links.iter().any(|l| l.index == placed.index) {
            return Err(missing());
        }
        probe::answers(&[placed], &links, &[], wait)
            .map(|mut found| found.remove(&address))
            .map_err(VipError::kernel("probe for an address conflict"))
    }

    /// Whether no interface with a virtual IP has a carrier.
    pub fn is_unplugged(&self) -> bool {
        self.shared.is_unplugged.load(Ordering::Relaxed)
    }

    /// Whether every interface that carries a virtual IP is up and has its carrier.
    pub fn carrier(&self) -> bool {
        self.shared.carrier.load(Ordering::Relaxed)
    }

    /// Describes the bridge setting that keeps this node from serving a virtual IP, if any.
    pub fn bridge_problem(&self) -> Option<String> {
        let problem = self.shared.tables.read(|o| o.bridge_problem.clone())?;
        Some(format!("{}: {}", problem.found, problem.remedy))
    }

    /// Describes why an interface cannot take its virtual IP at present, if one cannot.
    pub fn interface_problem(&self) -> Option<String> {
        /// A network manager can disable IPv6 for a moment, which is not worth a handover.
        const GRACE: Duration = Duration::from_secs(2);
        let (problem, since) = self.shared.tables.read(|o| o.interface_problem.clone())?;
        (boot_now() >= since + GRACE).then_some(problem)
    }

    /// Describes the address conflict because of which this node has yielded, if any.
    pub fn yielded(&self) -> Option<String> {
        self.shared.conflicts().obstacle()
    }

    /// Checks whether yielded addresses are still in conflict. Blocks for `wait` per address.
    pub fn recheck_conflicts(&self, wait: Duration) {
        let due = self.shared.conflicts().due(boot_now());
        for (address, mac) in due {
            let there = self.probe_duplicate(address, wait);
            // A reply from a different MAC address comes from the member that now owns the VIP.
            let persists = there.map_or(true, |found| found == Some(mac));
            let now = boot_now();
            self.shared.conflicts().record_probe(address, persists, now);
        }
    }

    /// Returns the VIPs that another program has added to this machine. They are fenced only while
    /// this handle is alive and the fence uses nftables.
    pub fn static_vips(&self) -> Vec<(IpAddr, AddressInUse)> {
        self.shared.plan().static_vips().collect()
    }

    /// Sets the servers that see client addresses. Never blocks: the change takes about 50 ms in
    /// the background and is retried after an error.
    pub fn configure_clientip(&self, wanted: ClientIpConfig) {
        self.clientip.configure(wanted);
    }

    /// Returns what prevents `source = "clientip"` on this machine, if anything.
    pub fn clientip_problem(&self) -> Option<ClientIpProblem> {
        self.clientip.problem()
    }

    /// Returns the kernel side of direct mode. Call its methods in this handle's network namespace.
    ///
    /// # Errors
    /// The fence does not use nftables.
    pub fn direct(&self) -> Result<Arc<dyn DirectKernel>, DirectUnsupported> {
        match &self.direct {
            Some(direct) => Ok(direct.clone()),
            None => Err(DirectUnsupported::NoFence),
        }
    }

    /// See [`VirtualIps::retire_guards`](crate::VirtualIps::retire_guards).
    pub fn retire_guards(&self) {
        let tables = &self.shared.tables;
        tables.change(|o| (o.retire_guard, o.check) = (true, true));
        if let Some(direct) = &self.direct {
            direct.retire_guard();
        }
        tables.wait(SHUTDOWN, |o| (!o.retire_guard).then_some(()));
    }

    /// Releases the VIPs, removes the tables and stops the threads. Blocks for at most about 1 s.
    pub fn shutdown(self) {
        drop(self);
    }

    fn spawn(
        &mut self,
        name: &'static str,
        run: impl FnOnce(&Arc<Shared>) + Send + 'static,
    ) -> Result<(), VipError> {
        let shared = self.shared.clone();
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || run(&shared))
            .map_err(VipError::kernel("start a thread"))?;
        self.threads.push(thread);
        Ok(())
    }
}

impl Drop for Kernel {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        // Wake the threads, which check `stopping` after each wait. The order does not matter,
        // because the address thread always removes the addresses when it exits.
        self.shared.lease.change(|o| o.requested += 1);
        self.shared.address.change(|o| o.requested += 1);
        self.shared.parking.end();
        self.shared.parking.wake();
        self.clientip.wake();
        self.shared.direct.change(|_| ());
        self.stop = None;
        let end = boot_now() + SHUTDOWN;
        let tables = self
            .threads
            .iter()
            .position(|t| t.thread().name() == Some(TABLES));
        let tables = tables.map(|at| self.threads.swap_remove(at));
        wait_for_end(&self.threads, end - TABLES_END);
        let lease = self
            .shared
            .lease
            .change(|o| std::mem::take(&mut o.releases));
        let address = self
            .shared
            .address
            .change(|o| std::mem::take(&mut o.releases));
        for done in lease.into_iter().chain(address) {
            done(Err(VipError::Stopped));
        }
        let left = end.saturating_sub(boot_now());
        self.shared.tables.change(|o| o.stop = Some(left));
        wait_for_end(tables.as_slice(), end);
    }
}

fn wait_for_end(threads: &[JoinHandle<()>], end: Duration) {
    while boot_now() < end && threads.iter().any(|t| !t.is_finished()) {
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn first_plan(settings: &VipSettings, route: &mut Netlink) -> Result<VipPlan, VipError> {
    let links = links::list(route).map_err(VipError::kernel("list interfaces"))?;
    let have =
        super::netlink::addresses::list(route).map_err(VipError::kernel("list addresses"))?;
    let (no_vips, no_addresses) = (BTreeSet::new(), HostAddresses::default());
    Ok(place(settings, &[], &links, &have, &no_addresses, &no_vips).0)
}
