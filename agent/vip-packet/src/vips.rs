//! Implements [`VirtualIps`] for packet mode.

use crate::clients::Clients;
use crate::counters::{self, Counters};
use crate::monitor::{self, FirstUse, Status};
use crate::ownership::Ownership;
use crate::plane::Plane;
use crate::probe;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::Remainder;
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery};
use ha_core::control::tickle::ClientConnection;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_core::routing::refusal::RefusedPorts;
use ha_vip::conflict::ConflictTracker;
use ha_vip::frames;
use ha_vip::gateway::GatewayStatus;
use ha_vip::query::{Querier, QueryBeacons, QueryError, Slots};
use ha_vip::{
    AddressInUse, ArpAnswer, CarryOverLink, Intercept, ReleaseReason, Traffic, Vip, VipError,
    VipEvent, VipSettings, VirtualIps,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::mpsc::Sender;

/// The VIPs of a node in packet mode. Dropping it silences the node and ends its threads.
pub struct PacketVips {
    plane: Arc<Plane>,
    ownership: Arc<Ownership>,
    status: Arc<Mutex<Status>>,
    gateway: Arc<GatewayStatus>,
    needs_clientip: AtomicBool,
    querier: Slots<Querier>,
}

impl PacketVips {
    /// Starts the threads, which deliver connections and datagrams to `clients`.
    ///
    /// It also succeeds without the driver or the privileges. [`VirtualIps::obstacle`] then names
    /// what is missing, until a later check finds it.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(
        settings: VipSettings,
        traffic: Arc<dyn Traffic>,
        events: Sender<VipEvent>,
        clients: Clients,
    ) -> Result<Arc<PacketVips>, VipError> {
        let failed = |source| VipError::Kernel {
            what: "start a thread",
            source,
        };
        let plane = Arc::new(Plane::new(settings, clients, events));
        let prober = plane.clone();
        let gateway = GatewayStatus::watch(&plane.settings, move |gateways, wait| {
            probe::is_any_up(&prober.settings, gateways, &prober.egress.links(), wait)
        });
        let vips = Arc::new(PacketVips {
            ownership: Arc::new(Ownership::new(plane.clone(), traffic)),
            status: Arc::new(Mutex::new(Status {
                obstacle: Some(monitor::NOT_CONFIGURED.to_owned()),
                ..Status::default()
            })),
            gateway: gateway.map_err(failed)?,
            needs_clientip: AtomicBool::new(false),
            querier: Slots::default(),
            plane: plane.clone(),
        });
        let (ownership, status) = (vips.ownership.clone(), vips.status.clone());
        let (timer, adapters) = (&vips.plane.egress.timer, &vips.plane.monitor);
        let (sender, sending) = (&vips.plane.egress.sender, ownership.clone());
        timer
            .spawn("ha-packet-timer", move || ownership.run_timer_thread())
            .and_then(|()| sender.spawn("ha-packet-send", move || sending.run_sender_thread()))
            .and_then(|()| adapters.spawn("ha-adapters", move || monitor::run(plane, &status)))
            .map_err(failed)?;
        Ok(vips)
    }

    /// The queues that were passed to [`PacketVips::start`].
    pub fn clients(&self) -> Clients {
        self.plane.clients.clone()
    }

    /// Whether the adapters of the VIPs are open.
    pub fn is_open(&self) -> bool {
        lock(&self.status).is_open
    }

    /// Why frames for the VIPs are being dropped, with the remedy.
    pub fn adapter_fault(&self) -> Option<String> {
        lock(&self.status).adapter_fault.clone()
    }

    /// Ignores duplicate address detection and sends no extra announcements, so that a machine which
    /// starts with one of the addresses keeps it.
    pub fn never_defend(&self) {
        self.plane.never_defend();
    }

    /// The totals of frames.
    pub fn counters(&self) -> Counters {
        counters::read(&self.plane.egress.totals)
    }

    /// The gauges and totals of the TCP stack.
    pub fn tcp_counters(&self) -> ha_vip_packet_tcp::Counters {
        self.plane.stack.counters()
    }
}

impl Drop for PacketVips {
    fn drop(&mut self) {
        self.ownership.stop();
        lock(&self.status).is_stopping = true;
        self.plane.monitor.ring();
    }
}

impl VirtualIps for PacketVips {
    fn configure(&self, vips: Vec<Vip>, intercepts: Vec<Intercept>) {
        let wanted = Arc::new((vips, intercepts));
        lock(&self.status).wanted = Some(wanted);
        self.plane.monitor.ring();
    }

    fn hold(&self, until: Instant, probe_first: bool) {
        let mut status = lock(&self.status);
        if !status.is_configured || status.first_use == FirstUse::Pending {
            return;
        }
        if probe_first && status.first_use == FirstUse::NotRequested {
            status.first_use = FirstUse::Pending;
            return self.plane.monitor.ring();
        }
        drop(status);
        self.ownership.hold(until);
    }

    fn find_conflicts(&self, vips: &[Vip]) -> Vec<(IpAddr, AddressInUse)> {
        let links = self.plane.egress.links();
        let (found, error) = probe::conflicts(&self.plane.settings, vips, &links);
        if let Some(error) = error {
            tracing::warn!(%error, "cannot check whether another machine uses the virtual IPs");
        }
        found
    }

    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        self.ownership.release(why, done);
    }

    fn refuse(&self, ports: RefusedPorts) {
        self.plane.refusals.set(ports);
    }

    fn refused_connections(&self) -> u64 {
        self.plane.refusals.count()
    }

    fn announce(&self) {
        self.plane.announce();
    }

    fn probe_segment(&self, neighbours: &[IpAddr]) -> SegmentProbe {
        if !lock(&self.status).is_open {
            return SegmentProbe::Failed;
        }
        probe::survey(&self.plane.settings, &self.plane.egress.links(), neighbours).unwrap_or_else(
            |error| {
                tracing::warn!(%error, "cannot probe the network for the virtual IP");
                SegmentProbe::Failed
            },
        )
    }

    fn allow_in_arp(&self, vips: BTreeSet<IpAddr>) {
        let mut status = lock(&self.status);
        if status.allowed_in_arp != vips {
            status.allowed_in_arp = vips;
            self.plane.monitor.ring();
        }
    }

    fn has_balancer(&self, vip: IpAddr, members: &[IpAddr]) -> std::io::Result<bool> {
        probe::has_balancer(&self.plane.egress.links(), vip, members)
    }

    fn watch_arp(
        &self,
        address: IpAddr,
        report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
    ) -> std::io::Result<()> {
        probe::watch(&self.plane.egress.links(), address, report)
    }

    fn tickle(&self, connections: &[ClientConnection]) -> std::io::Result<usize> {
        let wanted = lock(&self.status).wanted.clone().unwrap_or_default();
        Ok(self.plane.tickle(&wanted.0, connections))
    }

    fn broadcast(&self, payload: &[u8]) {
        let links = self.plane.egress.links();
        for link in links.iter().filter(|link| !link.vips.is_empty()) {
            if let Err(error) = link.send_unfenced(&frames::beacon(link.own.mac, payload)) {
                tracing::debug!(
                    interface = link.name,
                    error = error.to_string(),
                    "cannot send a beacon"
                );
            }
        }
    }

    fn query_segment(
        &self,
        query: &SegmentQuery,
        beacons: &QueryBeacons,
    ) -> Result<SegmentAnswer, QueryError> {
        let mut querier = self.querier.take()?;
        lock(&self.plane.conflicts).has_steady_gateway = querier.has_steady_gateway();
        let wanted = lock(&self.status).wanted.clone().unwrap_or_default();
        let adapters = lock(&self.status).adapters.clone();
        let Plane {
            settings, egress, ..
        } = &*self.plane;
        probe::attach(settings, &wanted.0, (&egress.links(), &adapters), |at| {
            querier.query(at, query, beacons)
        })
    }

    fn conflicts(&self) -> Option<MutexGuard<'_, ConflictTracker>> {
        Some(lock(&self.plane.conflicts))
    }

    fn carry_over(self: Arc<Self>) -> Option<Arc<dyn CarryOverLink>> {
        Some(self)
    }

    fn fence(&self) -> String {
        "agent (vip = \"packet\": the lease is checked before each frame)".to_owned()
    }

    fn is_unplugged(&self) -> bool {
        lock(&self.status).is_unplugged
    }

    fn lost_gateway(&self) -> Option<String> {
        self.gateway.obstacle()
    }

    fn obstacle(&self) -> Option<String> {
        let obstacle = lock(&self.status).obstacle.clone();
        let clientip = "packet mode does not support source = \"clientip\": remove that setting, or let a Linux node in kernel mode own the virtual IPs";
        obstacle
            .or_else(|| {
                self.needs_clientip
                    .load(Relaxed)
                    .then(|| clientip.to_owned())
            })
            .or_else(|| lock(&self.plane.conflicts).obstacle())
    }

    fn configure_clientip(&self, wanted: ClientIpConfig) {
        let is_needed = !wanted.servers.is_empty();
        self.needs_clientip.store(is_needed, Relaxed);
    }

    fn clientip_problem(&self) -> Option<ClientIpProblem> {
        Some(ClientIpProblem {
            why: "its agent has vip = \"packet\", which does not support source = \"clientip\""
                .to_owned(),
            for_all: true,
        })
    }
}

impl CarryOverLink for PacketVips {
    fn remainder(&self) -> Option<Remainder> {
        self.ownership
            .has_remainder()
            .then(|| self.plane.remainder())
    }

    fn prolong(&self, until: Instant) {
        self.ownership.prolong(until);
    }

    fn misdirected_since(&self) -> Option<Instant> {
        self.plane.misdirected_since()
    }

    fn reset_remainder(&self) {
        self.ownership.reset_remainder();
    }

    fn withhold_resets(&self, until: Option<Instant>) {
        self.plane.withhold_resets(until);
    }

    fn pass_on(&self, connections: BTreeMap<ClientConnection, frames::Mac>) {
        self.plane.pass_on(connections);
    }
}
