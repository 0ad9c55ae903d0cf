//! Connects `ha-node` to `ha-vip-kernel`, `ha-vip-packet` or `ha-vip-native`, and opens and closes the data
//! plane with the virtual IP.

mod beacons;
mod known_gateway;

use known_gateway::KnownGateway;

use crate::forwarding::{self, KernelForwarding};
use crate::platform;
use beacons::Beacons;
use ha_config::{AgentConfig, VipMode};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::controller::ControllerSettings;
use ha_core::control::revert_guard::{Beacon, SegmentProbe};
use ha_core::control::survivor::{BeaconKind, SegmentAnswer, SegmentQuery, VipBeacon};
use ha_core::model::native::{Unsupported, unsupported};
use ha_core::model::{ClusterConfig, LocalPorts, PortRange, Protocol, Role, VirtualIp};
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_core::routing::refusal::RefusedPorts;
use ha_node::environment::{
    Addresses, Boxed, Forwarding, ForwardingUnsupported, InterceptedPorts, ReleaseReason,
};
use ha_node_transport::beacons::SegmentBeacon;
use ha_proxy::{ListenMode, WatchedGate};
use ha_trust::store::TrustStore;
use ha_vip_kernel::{
    BindAddresses, Intercept, ReleaseReason as VipReleaseReason, Traffic, Vip, VipError, VipEvent,
    VipSettings, VirtualIps,
};
use ha_vip_native::NativeVips;
use ha_vip_packet::{Clients, PacketVips};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// The shortest failover timeout that address lifetimes, which are whole seconds, can enforce.
pub const LIFETIME_FAILOVER_TIMEOUT_MIN: Duration = Duration::from_millis(1600);
/// The fraction of the margin between lease and grant that the fence may use. The rest covers
/// drift.
const OVERRUN_FRACTION: (u32, u32) = (9, 10);
/// The capacity of the queue of kernel events.
const EVENTS_MAX: usize = 256;
/// How long a stopping agent waits for its sessions to be reset, and how often it checks.
const RESET_WITHIN: Duration = Duration::from_millis(100);
const RESET_POLL: Duration = Duration::from_millis(1);

/// Why this node cannot manage virtual IPs.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Vip(#[from] VipError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(
        "{0}: managing the virtual IP needs root, or CAP_NET_ADMIN and CAP_NET_RAW; otherwise set vip = \"bind\""
    )]
    KernelMode(VipError),
    #[error("the only fence available is the address lifetime, which needs a failover timeout of at least {LIFETIME_FAILOVER_TIMEOUT_MIN:?}, but the cluster's is {0:?}. Install nftables {nft} or later and set `fence = \"auto\"` in agent.toml; `ha-agent preflight` shows what is missing", nft = ha_vip_kernel::NFT_MIN)]
    FenceTooSlow(Duration),
}

/// Manages the virtual IPs on this node.
#[derive(Clone)]
pub struct VipManager {
    beacons: Arc<Beacons>,
    expects_survivors: Arc<AtomicBool>,
    gateway: Arc<KnownGateway>,
    addresses: Arc<dyn VirtualIps>,
    gate: Arc<WatchedGate>,
    proxy_port: u16,
    interfaces: Arc<BTreeMap<String, String>>,
    /// The `vip` key, which a witness ignores.
    mode: VipMode,
    /// The same object as `addresses`, in packet mode.
    packet: Option<Arc<PacketVips>>,
    /// The same object as `addresses`, in native mode.
    native: Option<Arc<NativeVips>>,
    /// This node is a server with `vip = "none"`.
    never_owns: bool,
    fence_minimum: Duration,
    forwarding: Result<Arc<KernelForwarding>, ForwardingUnsupported>,
    /// The agent is stopping and has released the virtual IPs. The driver may still renew its lease.
    is_stopped: Arc<Mutex<bool>>,
}

/// The role in elections and leases. A server with `vip = "none"` acts as a witness.
pub fn election_role(config: &AgentConfig) -> Role {
    match config.vip_mode() {
        VipMode::None => Role::Witness,
        VipMode::Kernel | VipMode::Packet | VipMode::Native | VipMode::Bind => Role::Server,
    }
}

/// Events from the network. `vip = "bind"` and `"none"` have none.
pub type VipEvents = Option<mpsc::Receiver<VipEvent>>;

impl VipManager {
    /// The blocking calls of direct mode will run on `control`.
    ///
    /// # Errors
    /// A privilege is missing, no available fence suits the failover timeout, or another agent
    /// manages this machine's addresses.
    pub fn start(
        config: &AgentConfig,
        gate: Arc<WatchedGate>,
        trust: Arc<TrustStore>,
        failover_timeout: Duration,
        control: Handle,
    ) -> Result<(VipManager, VipEvents), StartError> {
        let traffic = Arc::new(ProxyTraffic(gate.clone()));
        // The failover timeout may fall to this minimum while the agent runs.
        let margin = LIFETIME_FAILOVER_TIMEOUT_MIN
            - ControllerSettings::lease_of(LIFETIME_FAILOVER_TIMEOUT_MIN);
        let settings = VipSettings {
            // This path names the running program even after an upgrade has replaced the file.
            warden: Some("/proc/self/exe".into()),
            overrun: margin * OVERRUN_FRACTION.0 / OVERRUN_FRACTION.1,
            fence: config.fence,
            on_conflict: config.on_claim,
            ..settings(config)
        };
        let mode = config.vip_mode();
        let (mut packet, mut native, mut fence_minimum) = (None, None, Duration::ZERO);
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        let (addresses, events): (Arc<dyn VirtualIps>, _) = match mode {
            VipMode::Packet => {
                let vips = PacketVips::start(settings, traffic, events, Clients::new())?;
                packet = Some(vips.clone());
                (vips, Some(receiver))
            }
            VipMode::Native => {
                let vips = NativeVips::start(ha_vip_native::system()?, settings, traffic, events)?;
                (native, fence_minimum) = (Some(vips.clone()), ha_vip_native::FAILOVER_TIMEOUT_MIN);
                (vips, Some(receiver))
            }
            VipMode::Kernel => {
                let (vips, minimum) =
                    start_kernel_mode(settings, traffic, events, failover_timeout)?;
                fence_minimum = minimum;
                (vips, Some(receiver))
            }
            // These nodes never answer ARP for an address, so they need no privileges.
            VipMode::Bind | VipMode::None => (Arc::new(BindAddresses::new(traffic)), None),
        };
        let manager = VipManager {
            forwarding: forwarding::for_node(config, &*addresses, control),
            beacons: Arc::new(Beacons::start(trust, &addresses)?),
            expects_survivors: Arc::default(),
            gateway: Arc::new(KnownGateway::load(&config.data_dir)),
            addresses,
            gate,
            proxy_port: config.proxy_port,
            interfaces: Arc::new(config.interfaces.clone()),
            mode,
            packet,
            native,
            never_owns: mode == VipMode::None && config.role == Role::Server,
            fence_minimum,
            is_stopped: Arc::default(),
        };
        Ok((manager, events))
    }

    /// The virtual IPs of packet mode, if this node uses it.
    pub fn packet_mode(&self) -> Option<Arc<PacketVips>> {
        self.packet.clone()
    }

    /// The virtual IPs of native mode, if this node uses it.
    pub fn native_mode(&self) -> Option<&NativeVips> {
        self.native.as_deref()
    }

    /// Whether this node's `vip` mode can send tickle ACKs.
    pub const fn sends_tickles(&self) -> bool {
        matches!(self.mode, VipMode::Kernel | VipMode::Packet)
    }

    /// How clients reach the proxy.
    pub fn listen_mode(&self) -> ListenMode {
        match (self.mode, &self.packet) {
            (_, Some(vips)) => ListenMode::Packet(vips.clients()),
            (VipMode::Kernel, _) => ListenMode::Transparent {
                port: self.proxy_port,
            },
            (VipMode::Native, _) => ListenMode::Off,
            _ => ListenMode::Bind,
        }
    }

    /// Releases the virtual IPs for good, and waits at most `within` for their removal.
    pub async fn release_and_wait(&self, within: Duration) {
        self.reset_sessions().await;
        *lock(&self.is_stopped) = true;
        let (done, removed) = tokio::sync::oneshot::channel();
        self.release(
            ReleaseReason::Ended,
            Box::new(move || done.send(()).unwrap_or(())),
        );
        tokio::time::timeout(within, removed).await.ok();
    }

    /// Releases the VIPs before the agent exits. Each of the two steps takes at most `within`.
    pub async fn release_for_exit(&self, within: Duration) {
        self.release_and_wait(within).await;
        let addresses = self.addresses();
        let retired = tokio::task::spawn_blocking(move || addresses.retire_guards());
        tokio::time::timeout(within, retired).await.ok();
    }

    /// Removes the rules of direct mode for good, and waits at most `within` for that.
    pub async fn retire_direct_mode(&self, within: Duration) {
        let Ok(forwarding) = &self.forwarding else {
            return;
        };
        let removed = tokio::time::timeout(within, forwarding.retire()).await;
        match removed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => forwarding::log_leftovers(&error.to_string()),
            Err(elapsed) => forwarding::log_leftovers(&elapsed.to_string()),
        }
    }

    /// Resets all sessions while the fence is still open. A closed fence drops the resets, and
    /// clients would wait for their own timeouts.
    async fn reset_sessions(&self) {
        if self.gate.sessions() == 0 {
            return;
        }
        let reset = async {
            while self.gate.sessions() > 0 {
                // A lease renewal may have reopened the gate.
                self.gate.close();
                tokio::time::sleep(RESET_POLL).await;
            }
            // A session's sockets close just after it leaves the count.
            tokio::time::sleep(RESET_POLL).await;
        };
        tokio::time::timeout(RESET_WITHIN, reset).await.ok();
    }

    fn vips(&self, virtual_ips: &[VirtualIp]) -> Vec<Vip> {
        vips(&self.interfaces, virtual_ips)
    }

    /// The implementation for this node's `vip` mode.
    pub fn addresses(&self) -> Arc<dyn VirtualIps> {
        self.addresses.clone()
    }

    pub fn beacons(&self) -> &Beacons {
        &self.beacons
    }

    /// Whether another member may claim the virtual IPs without a quorum.
    pub fn expects_survivors(&self) -> bool {
        self.expects_survivors.load(Relaxed)
    }

    /// Whether this node sends and receives frames on the segment of the virtual IPs.
    pub fn is_on_segment(&self) -> bool {
        self.mode == VipMode::Kernel || self.packet.as_ref().is_some_and(|vips| vips.is_open())
    }

    /// Whether this is a server with `vip = "none"`.
    pub const fn never_owns(&self) -> bool {
        self.never_owns
    }

    /// Why this node cannot own the virtual IP at present, if it cannot.
    pub fn obstacle(&self) -> Option<String> {
        if self.must_not_hold() {
            return Some(Unsupported::ServingWithoutQuorum.to_string());
        }
        if self.mode == VipMode::Bind && self.expects_survivors() {
            return Some("a node with `vip = \"bind\"` cannot probe the network, which `on_quorum_loss = \"serve\"` needs: change `vip` in agent.toml".to_owned());
        }
        self.addresses.obstacle()
    }

    /// A node in native mode cannot hear that a survivor has the virtual IPs, so it is no last resort.
    fn must_not_hold(&self) -> bool {
        self.mode == VipMode::Native && self.expects_survivors()
    }

    /// The gate that is open while this node owns the virtual IPs.
    pub fn gate(&self) -> Arc<WatchedGate> {
        self.gate.clone()
    }
}

/// Also returns the shortest failover timeout that the fence can enforce.
fn start_kernel_mode(
    settings: VipSettings,
    traffic: Arc<dyn Traffic>,
    events: mpsc::Sender<VipEvent>,
    failover_timeout: Duration,
) -> Result<(Arc<dyn VirtualIps>, Duration), StartError> {
    let (addresses, fence) =
        platform::start_vips(settings, traffic, events).map_err(|e| match e {
            VipError::InUse(_) => StartError::Vip(e),
            e => StartError::KernelMode(e),
        })?;
    let minimum = match fence.nftables() {
        true => Duration::ZERO,
        false => LIFETIME_FAILOVER_TIMEOUT_MIN,
    };
    if failover_timeout < minimum {
        return Err(StartError::FenceTooSlow(failover_timeout));
    }
    Ok((addresses, minimum))
}

/// Combines the virtual IPs with the interfaces that `agent.toml` assigns to them.
pub fn vips(interfaces: &BTreeMap<String, String>, virtual_ips: &[VirtualIp]) -> Vec<Vip> {
    let vip = |v: &VirtualIp| Vip {
        name: v.name.clone(),
        address: v.address,
        // The subnet of a routed VIP need not be on this node's segment.
        prefix: (!v.is_routed()).then_some(v.prefix),
        interface: interfaces.get(&v.name).cloned(),
        is_routed: v.is_routed(),
    };
    virtual_ips.iter().map(vip).collect()
}

/// Divides the ports of `vip` between the proxy, local programs and rejection. Returns `None` if
/// everything goes to local programs, so that only the fence sees the traffic.
fn intercept(vip: &VirtualIp, listeners: &[PortRange], to_port: u16) -> Option<Intercept> {
    let is_open = vip.floating.local_ports == LocalPorts::All;
    let local = vip.floating.local_ports.ranges(listeners);
    let of = |ranges: &[PortRange], protocol| -> Vec<RangeInclusive<u16>> {
        let ranges = ranges.iter().filter(|r| r.protocol == protocol);
        ranges.map(|r| r.first..=r.last).collect()
    };
    (!is_open || !listeners.is_empty()).then(|| Intercept {
        address: vip.address,
        ports: of(listeners, Protocol::Tcp),
        udp_ports: of(listeners, Protocol::Udp),
        to_port,
        local: ha_vip_kernel::LocalTraffic {
            tcp: of(&local, Protocol::Tcp),
            udp: of(&local, Protocol::Udp),
            other_protocols: is_open,
        },
    })
}

impl Addresses for VipManager {
    fn configure(&self, virtual_ips: &[VirtualIp], intercepted: &[InterceptedPorts]) {
        let vips = self.vips(virtual_ips);
        let intercepts = virtual_ips.iter().filter_map(|vip| {
            let ports = intercepted.iter().find(|i| i.address == vip.address)?;
            intercept(vip, &ports.ports, self.proxy_port)
        });
        self.addresses.configure(vips, intercepts.collect());
    }

    fn is_unplugged(&self) -> bool {
        self.addresses.is_unplugged()
    }

    fn cannot_serve(&self, config: &ClusterConfig) -> Option<String> {
        match self.mode {
            VipMode::Kernel => None,
            // `fence_minimum` covers the timing.
            VipMode::Native => unsupported(config, None)
                .first()
                .map(Unsupported::to_string),
            VipMode::Packet | VipMode::Bind | VipMode::None => {
                let mut vips = config.virtual_ips.iter();
                let name = &vips
                    .find(|v| v.floating.local_ports != LocalPorts::None)?
                    .name;
                Some(format!(
                    "virtual IP {name} has `local_ports`, which need `vip = \"kernel\"` on Linux or `vip = \"native\"` on Windows: change `vip` in agent.toml, or use a frontend for these ports"
                ))
            }
        }
    }

    fn taken(&self, virtual_ips: &[VirtualIp]) -> Vec<(String, String)> {
        let taken = self.addresses.find_conflicts(&self.vips(virtual_ips));
        let name_of = |address: IpAddr| {
            let named = virtual_ips.iter().find(|v| v.address == address);
            named.map_or_else(String::new, |v| v.name.clone())
        };
        let conflicts = taken.into_iter().map(|(address, taken)| {
            let (found, remedy) = taken.describe(address);
            (name_of(address), format!("{found}; {remedy}"))
        });
        conflicts.collect()
    }

    fn hold(&self, until: Instant, probe_first: bool) {
        // The lock keeps this call from overtaking the final release.
        let is_stopped = lock(&self.is_stopped);
        if !*is_stopped && !self.must_not_hold() {
            self.addresses.hold(until, probe_first);
        }
    }

    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        let why = match why {
            ReleaseReason::Handover => VipReleaseReason::Handover,
            ReleaseReason::Ended => VipReleaseReason::Ended,
            ReleaseReason::Paused => VipReleaseReason::Paused,
            ReleaseReason::Finish => VipReleaseReason::Finish,
        };
        self.addresses.release(why, done);
    }

    fn refuse(&self, ports: &RefusedPorts) {
        self.addresses.refuse(ports.clone());
    }

    fn announce(&self) {
        self.addresses.announce();
    }

    fn survey(&self, neighbours: Vec<IpAddr>) -> Boxed<SegmentProbe> {
        let addresses = self.addresses.clone();
        let probing = tokio::task::spawn_blocking(move || addresses.probe_segment(&neighbours));
        Box::pin(async { probing.await.unwrap_or(SegmentProbe::Failed) })
    }

    fn broadcast(&self, beacon: Beacon) {
        self.beacons.send(SegmentBeacon::History(beacon));
    }

    fn send_beacon(&self, beacon: VipBeacon) {
        self.beacons.send(SegmentBeacon::Vip(beacon));
        if let (BeaconKind::Role(role), Some(mut conflicts)) =
            (beacon.kind, self.addresses.conflicts())
        {
            conflicts.may_have_unheard_rival = self.beacons.survives_without_relay(role);
        }
    }

    fn query_segment(&self, query: SegmentQuery) -> Boxed<SegmentAnswer> {
        let (addresses, beacons) = (self.addresses(), self.beacons.for_query(&query));
        let asking = tokio::task::spawn_blocking(move || {
            let answer = addresses.query_segment(&query, &beacons);
            answer
                .inspect_err(|error| tracing::debug!(%error, "segment query failed"))
                .unwrap_or_default()
        });
        Box::pin(async { asking.await.unwrap_or_default() })
    }

    fn expect_survivors(&self, are_possible: bool) {
        self.expects_survivors.store(are_possible, Relaxed);
        if let Some(mut conflicts) = self.addresses.conflicts() {
            conflicts.expects_survivors = are_possible;
            conflicts.may_have_unheard_rival = false;
        }
    }

    fn lost_gateway(&self) -> Option<String> {
        self.addresses.lost_gateway()
    }

    fn knows_gateway(&self) -> bool {
        self.gateway.is_known.load(Relaxed)
    }

    fn remember_gateway(&self, is_known: bool) {
        tracing::info!(
            is_known,
            "changed whether serving without quorum needs the gateway"
        );
        self.gateway.is_known.store(is_known, Relaxed);
        let gateway = self.gateway.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = gateway.store() {
                tracing::warn!(%error, "cannot store whether the gateway answers: check the disk of data_dir");
            }
        });
    }

    fn fence_minimum(&self) -> Duration {
        self.fence_minimum
    }

    fn fence(&self) -> String {
        if self.never_owns {
            return String::new();
        }
        self.addresses.fence()
    }

    fn show_clients(&self, wanted: &ClientIpConfig) {
        self.addresses.configure_clientip(wanted.clone());
    }

    fn forwarding(&self) -> Result<Arc<dyn Forwarding>, ForwardingUnsupported> {
        Ok(self.forwarding.clone()?)
    }

    fn lacks_for_clientip(&self) -> Option<ClientIpProblem> {
        if self.never_owns {
            return Some(ClientIpProblem {
                why: "source = \"clientip\" needs a Linux node with vip = \"kernel\"".to_owned(),
                for_all: true,
            });
        }
        self.addresses.clientip_problem()
    }
}

/// Lets `ha-vip-kernel` open and close the data plane.
struct ProxyTraffic(Arc<WatchedGate>);

impl Traffic for ProxyTraffic {
    fn open(&self, until: Instant) {
        self.0.open(until);
    }

    fn close(&self) {
        self.0.close();
    }

    fn pause(&self) {
        self.0.pause();
    }

    fn finish(&self, until: Instant) {
        self.0.finish(until);
    }

    fn rebind(&self) {
        self.0.rebind();
    }

    fn sessions(&self) -> u64 {
        self.0.sessions()
    }
}

/// Returns the VIP settings with this node's address, interface, proxy port and gateways.
pub fn settings(config: &AgentConfig) -> VipSettings {
    VipSettings {
        interface: config.interface.clone(),
        proxy_port: config.proxy_port,
        gateways: config.gateways.clone(),
        ..VipSettings::new(config.address)
    }
}
