//! Coordinates the kernel and the data plane so that a VIP move disturbs clients least.
//!
//! ```text
//!   hold(until) --> open the data plane; then fence, add and announce the addresses
//!   release ------> pause or close the data plane; remove the addresses; then call `done`
//!                   a handover first blocks new connections and drains sessions briefly
//! ```

mod carry_over;
mod drain;

use super::clock::boot_now;
use super::kernel::Kernel;
use super::preflight;
use super::probe::Prober;
use crate::types::{
    ActiveFence, AddressInUse, ConflictPolicy, DoneCallback, Intercept, Vip, VipError, VipEvent,
    VipSettings, format_mac,
};
use crate::{CarryOverLink, ReleaseReason, Traffic, VirtualIps};
use drain::HandoverDrain;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::PERMIT;
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery};
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::ClientPath;
use ha_core::model::OwnerProbe;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_core::routing::refusal::RefusedPorts;
use ha_vip::ProbeFence;
use ha_vip::conflict::ConflictTracker;
use ha_vip::gateway::GatewayStatus;
use ha_vip::probe::{CONFIG_PROBE, VIP_PROBE};
use ha_vip::query::{QueryBeacons, QueryError};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::mpsc;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::mpsc::Sender;

/// Interval between checks of whether an obstacle has cleared.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Maximum number of queued requests. Each configuration replaces the previous one.
const QUEUE_MAX: usize = 64;

/// Starts managing the VIPs in the kernel. `traffic` is opened and closed with them.
///
/// # Errors
/// As [`Kernel::start`], or a thread could not be started.
pub fn start(
    settings: VipSettings,
    traffic: Arc<dyn Traffic>,
    events: Sender<VipEvent>,
) -> Result<(Arc<dyn VirtualIps>, ActiveFence), VipError> {
    let kernel = Kernel::start(settings, events)?;
    let fence = kernel.fence();
    let addresses =
        VipManager::new(traffic, Arc::new(kernel)).map_err(VipError::kernel("start a thread"))?;
    Ok((Arc::new(addresses), fence))
}

/// Implements [`VirtualIps`] with interface addresses that the kernel fences.
struct VipManager {
    traffic: Arc<dyn Traffic>,
    kernel: Arc<Kernel>,
    state: Arc<Mutex<State>>,
    requests: mpsc::SyncSender<WorkerRequest>,
    gateway: Arc<GatewayStatus>,
    prober: Prober,
}

#[derive(Default)]
struct State {
    /// The kernel has accepted the configuration.
    configured: bool,
    /// The VIPs of that configuration.
    vips: Arc<[Vip]>,
    probe: ProbeState,
    /// Why this node cannot own the VIPs. Empty if it can.
    obstacle: String,
    /// Counts holds and releases.
    generation: u64,
    /// Whether the latest of these was a hold.
    held: bool,
    /// The proxy's sessions continue after a move, or are paused and may do so.
    is_finishing: bool,
}

/// State of the conflict probe that precedes the cluster's first use of the VIPs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ProbeState {
    /// No probe was requested, because a node of this cluster has owned the VIPs before.
    #[default]
    NotNeeded,
    /// The probe is running, or another machine has answered it.
    Pending,
    Free,
}

enum WorkerRequest {
    Configure(Vec<Vip>, Vec<Intercept>),
    Probe,
}

impl VipManager {
    fn new(traffic: Arc<dyn Traffic>, kernel: Arc<Kernel>) -> std::io::Result<Self> {
        let state = Arc::new(Mutex::new(State {
            obstacle: "the virtual IPs are not configured yet".to_owned(),
            ..State::default()
        }));
        let (requests, inbox) = mpsc::sync_channel(QUEUE_MAX);
        let worker = Worker {
            kernel: kernel.clone(),
            state: state.clone(),
            vips: Vec::new(),
            intercepts: Vec::new(),
        };
        std::thread::Builder::new()
            .name("ha-configure".to_owned())
            .spawn(move || worker.run(&inbox))?;
        let shared = kernel.shared().clone();
        let gateway = GatewayStatus::watch(kernel.settings(), move |gateways, wait| {
            preflight::is_any_up(&shared, gateways, wait).unwrap_or(false)
        })?;
        Ok(VipManager {
            prober: Prober::new(kernel.shared().clone())?,
            traffic,
            gateway,
            kernel,
            state,
            requests,
        })
    }

    fn request(&self, request: WorkerRequest) {
        if self.requests.try_send(request).is_err() {
            tracing::error!(
                "cannot queue a virtual IP request: the worker thread is stuck or has stopped"
            );
        }
    }
}

/// Runs the blocking operations on a separate thread.
struct Worker {
    kernel: Arc<Kernel>,
    state: Arc<Mutex<State>>,
    vips: Vec<Vip>,
    intercepts: Vec<Intercept>,
}

impl Worker {
    fn run(mut self, inbox: &mpsc::Receiver<WorkerRequest>) {
        loop {
            let is_blocked = !lock(&self.state).obstacle.is_empty() && !self.vips.is_empty();
            let yields = self.kernel.settings().on_conflict == ConflictPolicy::Yield;
            let next = if is_blocked || yields {
                inbox.recv_timeout(RETRY_INTERVAL)
            } else {
                inbox
                    .recv()
                    .map_err(|_| mpsc::RecvTimeoutError::Disconnected)
            };
            match next {
                Ok(WorkerRequest::Configure(vips, intercepts)) => {
                    (self.vips, self.intercepts) = (vips, intercepts)
                }
                Ok(WorkerRequest::Probe) => {}
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    self.kernel.recheck_conflicts(VIP_PROBE);
                    if !is_blocked {
                        continue;
                    }
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
            }
            self.apply();
        }
    }

    fn apply(&self) {
        let configured = self
            .kernel
            .configure(self.vips.clone(), self.intercepts.clone())
            .map_err(|e| format!("cannot configure the virtual IPs: {e}"));
        let must_probe = lock(&self.state).probe == ProbeState::Pending;
        let free = if configured.is_ok() && must_probe {
            self.probe_for_conflicts()
        } else {
            Ok(())
        };
        let mut state = lock(&self.state);
        state.configured = configured.is_ok();
        state.vips = self.vips[..].into();
        if must_probe && configured.is_ok() && free.is_ok() {
            state.probe = ProbeState::Free;
        }
        let obstacle = configured.and(free).err().unwrap_or_default();
        if !obstacle.is_empty() && obstacle != state.obstacle {
            tracing::warn!(%obstacle, "this node cannot own the virtual IP");
        }
        state.obstacle = obstacle;
    }

    fn probe_for_conflicts(&self) -> Result<(), String> {
        for vip in &self.vips {
            match self.kernel.probe_duplicate(vip.address, VIP_PROBE) {
                Ok(None) => {}
                Ok(Some(mac)) => {
                    return Err(format!(
                        "{} is used by another machine ({}): remove it from that machine, or give virtual_ip {} another address",
                        vip.address,
                        format_mac(mac),
                        vip.name
                    ));
                }
                Err(e) => {
                    return Err(format!("cannot check whether {} is free: {e}", vip.address));
                }
            }
        }
        Ok(())
    }
}

impl VirtualIps for VipManager {
    fn configure(&self, vips: Vec<Vip>, intercepts: Vec<Intercept>) {
        self.request(WorkerRequest::Configure(vips, intercepts));
    }

    fn find_conflicts(&self, vips: &[Vip]) -> Vec<(IpAddr, AddressInUse)> {
        let settings = self.kernel.settings();
        let find = || {
            let mut taken = preflight::local_conflicts(settings, vips)?;
            taken.extend(preflight::remote_conflicts(settings, vips, CONFIG_PROBE)?);
            Ok::<_, VipError>(taken)
        };
        find().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check whether another machine uses the virtual IPs");
            Vec::new()
        })
    }

    fn hold(&self, until: Instant, probe_first: bool) {
        let mut state = lock(&self.state);
        if probe_first && state.configured && state.probe == ProbeState::NotNeeded {
            state.probe = ProbeState::Pending;
            drop(state);
            return self.request(WorkerRequest::Probe);
        }
        if state.configured && state.probe != ProbeState::Pending {
            state.generation += 1;
            state.held = true;
            state.is_finishing = false;
            self.traffic.open(until);
            self.kernel.hold(until.since_boot());
        }
    }

    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        let mut state = lock(&self.state);
        state.generation += 1;
        let was_held = std::mem::take(&mut state.held);
        let generation = state.generation;
        let done: DoneCallback = Box::new(move |result| {
            match result {
                Ok(()) => done(),
                // Do not report the VIP as released. The waiting node proceeds when the lease
                // expires.
                Err(error) => {
                    tracing::warn!(%error, "cannot release the virtual IP cleanly; the kernel stops answering when the lease expires")
                }
            }
        });
        if why == ReleaseReason::Finish && state.is_finishing {
            return self.kernel.release_for_handover(done);
        }
        if why == ReleaseReason::Paused && state.is_finishing {
            return self.kernel.release_for_pause(done);
        }
        state.is_finishing = why == ReleaseReason::Paused;
        let finishes = why == ReleaseReason::Finish && was_held;
        self.kernel.shared().parking.keep_forwarding(finishes);
        if why == ReleaseReason::Paused {
            self.traffic.pause();
            return self.kernel.release_for_pause(done);
        }
        if why == ReleaseReason::Ended {
            self.traffic.close();
            return self.kernel.release(done);
        }
        let finish_until = finishes.then(|| Instant::from(boot_now() + PERMIT));
        if let Some(until) = finish_until {
            self.kernel.finish_until(until.since_boot());
        }
        self.kernel.prepare_handover();
        let drain = HandoverDrain {
            traffic: self.traffic.clone(),
            kernel: self.kernel.clone(),
            state: self.state.clone(),
            generation,
            finish_until,
        };
        let started = std::thread::Builder::new()
            .name("ha-handover".to_owned())
            .spawn(move || drain.run(done));
        if let Err(error) = started {
            tracing::warn!(%error, "cannot start the handover thread; the next owner waits for the lease to expire");
            self.traffic.close();
            self.kernel.release(Box::new(|_| {}));
        }
    }

    fn is_unplugged(&self) -> bool {
        self.kernel.is_unplugged()
    }

    fn lost_gateway(&self) -> Option<String> {
        self.gateway.obstacle()
    }

    fn obstacle(&self) -> Option<String> {
        if !self.kernel.carrier() {
            return Some(
                "the interface of the virtual IP has no carrier: check the cable, the switch port and the link state"
                    .to_owned(),
            );
        }
        if let Some(problem) = self.kernel.bridge_problem() {
            return Some(problem);
        }
        let state = lock(&self.state);
        if !state.obstacle.is_empty() {
            return Some(state.obstacle.clone());
        }
        if let Some(problem) = self.kernel.interface_problem() {
            return Some(problem);
        }
        if let Some(conflict) = self.kernel.yielded() {
            return Some(conflict);
        }
        // A static copy of the VIP does not disqualify the current owner: a failover would not
        // help.
        let static_vip = self.kernel.static_vips().into_iter().find(|_| !state.held);
        let (found, remedy) = static_vip.map(|(address, taken)| taken.describe(address))?;
        Some(format!("{found}: {remedy}"))
    }

    fn refuse(&self, ports: RefusedPorts) {
        self.kernel.shared().tables.change(|o| {
            o.refused = ports;
            o.check = true;
        });
    }

    fn refused_connections(&self) -> u64 {
        self.kernel.shared().tables.read(|o| o.refused_connections)
    }

    fn fence_owner_probe(&self, probe: Option<&OwnerProbe>) -> Option<ProbeFence> {
        let mut fence = ProbeFence::default();
        self.kernel.shared().tables.change_and_wake_if(|o| {
            fence.port = o.probe_fence.port;
            fence.polls = std::mem::take(&mut o.probe_fence.polls);
            if o.owner_probe.as_ref() != probe {
                o.owner_probe = probe.cloned();
                o.check = true;
            }
            o.check
        });
        self.kernel.fence().nftables().then_some(fence)
    }

    fn announce(&self) {
        self.kernel.announce();
    }

    fn probe_segment(&self, neighbours: &[IpAddr]) -> SegmentProbe {
        if !lock(&self.state).configured {
            return SegmentProbe::Failed;
        }
        self.prober.survey(neighbours).unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot probe the network for the virtual IP");
            SegmentProbe::Failed
        })
    }

    fn allow_in_arp(&self, vips: BTreeSet<IpAddr>) {
        self.kernel.shared().tables.change_and_wake_if(|o| {
            o.check |= o.allowed_in_arp != vips;
            o.allowed_in_arp = vips;
            o.check
        });
    }

    fn can_hide_from_arp(&self) -> bool {
        self.kernel.shared().tables.read(|o| o.filters_arp)
    }

    fn has_balancer(&self, vip: IpAddr, members: &[IpAddr]) -> std::io::Result<bool> {
        self.prober.has_balancer(vip, members)
    }

    fn watch_arp(
        &self,
        address: IpAddr,
        report: &mut dyn FnMut(&[crate::ArpAnswer]) -> bool,
    ) -> std::io::Result<()> {
        self.prober.watch(address, report)
    }

    fn tickle(&self, connections: &[ClientConnection]) -> std::io::Result<usize> {
        super::tickle::send(&self.kernel.plan(), connections)
    }

    fn retire_guards(&self) {
        self.kernel.retire_guards();
    }

    fn local_port_clients(&self) -> std::io::Result<Vec<ClientPath>> {
        self.kernel.local_port_clients()
    }

    fn broadcast(&self, payload: &[u8]) {
        self.prober.broadcast(payload);
    }

    fn query_segment(
        &self,
        query: &SegmentQuery,
        beacons: &QueryBeacons,
    ) -> Result<SegmentAnswer, QueryError> {
        let vips = lock(&self.state).vips.clone();
        self.prober.query(&vips, query, beacons)
    }

    fn conflicts(&self) -> Option<MutexGuard<'_, ConflictTracker>> {
        Some(self.kernel.shared().conflicts())
    }

    fn configure_clientip(&self, wanted: ClientIpConfig) {
        self.kernel.configure_clientip(wanted);
    }

    fn clientip_problem(&self) -> Option<ClientIpProblem> {
        self.kernel.clientip_problem()
    }

    fn carry_over(self: Arc<Self>) -> Option<Arc<dyn CarryOverLink>> {
        self.kernel.shared().delivery.get()?;
        Some(self)
    }

    fn direct(&self) -> Result<Arc<dyn crate::DirectKernel>, crate::DirectUnsupported> {
        self.kernel.direct()
    }

    fn fence(&self) -> String {
        let active = self.kernel.fence();
        let mut by = vec!["agent"];
        if active.nftables() {
            by.push("nftables");
        }
        if active.lifetime() {
            by.push("address lifetime");
        }
        by.join(", ")
    }
}
