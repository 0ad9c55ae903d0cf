//! The traits that each `vip` mode implements.

use crate::conflict::ConflictTracker;
use crate::direct_error::{DirectError, DirectUnsupported};
use crate::query::{QueryBeacons, QueryError};
use crate::types::{AddressInUse, ArpAnswer, Intercept, ProbeFence, Vip};
use ha_core::base::time::Instant;
use ha_core::control::carry_over::Remainder;
use ha_core::control::direct::{DirectFault, DirectProbe, DirectProbeResult};
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery};
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::ClientPath;
use ha_core::model::OwnerProbe;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_core::routing::direct::{DirectConnection, DirectPlan, SeenClient, StickyChange};
use ha_core::routing::refusal::RefusedPorts;
use ha_core::state::direct::{Link, Mac};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, MutexGuard};

/// The virtual IPs of one node. Methods do not block unless documented.
pub trait VirtualIps: Send + Sync + 'static {
    /// Sets the managed addresses and their intercepted ports. Called on every change.
    fn configure(&self, vips: Vec<Vip>, intercepts: Vec<Intercept>);
    /// Owns the VIPs until `until`. The first call after a release acquires them; later calls renew
    /// the lease. Set `probe_first` when no other node of the cluster can own them: the network is
    /// then checked for an address conflict before the VIPs are acquired.
    fn hold(&self, until: Instant, probe_first: bool);
    /// Checks which of these not yet managed addresses are in use on this or another machine.
    /// Blocks for about 300 ms per 32 addresses.
    fn find_conflicts(&self, vips: &[Vip]) -> Vec<(IpAddr, AddressInUse)>;
    /// Releases the VIPs immediately. `done` is called once this node no longer answers for them.
    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>);
    /// Answers each SYN for these ports with a reset, unless it comes from a source port of the VIP
    /// probe. A mode that does not control the handshake does nothing.
    fn refuse(&self, _: RefusedPorts) {}
    /// The number of SYNs that [`VirtualIps::refuse`] has had reset. It may be a second old.
    fn refused_connections(&self) -> u64 {
        0
    }
    /// Has the kernel refuse connections to the port of this TCP probe, except from its networks during
    /// the lease. Returns the present state, or `None` without the nftables fence.
    fn fence_owner_probe(&self, _: Option<&OwnerProbe>) -> Option<ProbeFence> {
        None
    }
    /// A routed VIP stays out of ARP and neighbour discovery unless it is one of these addresses.
    fn allow_in_arp(&self, _: BTreeSet<IpAddr>) {}
    /// Whether [`Self::allow_in_arp`] is in effect.
    fn can_hide_from_arp(&self) -> bool {
        true
    }
    /// Runs [`crate::probe::has_balancer`] for a managed address. Blocks for up to a second.
    ///
    /// # Errors
    /// The address's interface is not ready.
    fn has_balancer(&self, _vip: IpAddr, _members: &[IpAddr]) -> std::io::Result<bool> {
        Ok(false)
    }
    /// Sends gratuitous ARP and unsolicited neighbour advertisements again.
    fn announce(&self);
    /// Probes the segment for the virtual IPs, and `neighbours` for signs of life. Blocks for up
    /// to 1.5 s.
    fn probe_segment(&self, neighbours: &[IpAddr]) -> SegmentProbe;
    /// Queries the segment of the VIPs. Blocks for about `query.within` at most.
    fn query_segment(
        &self,
        _query: &SegmentQuery,
        _beacons: &QueryBeacons,
    ) -> Result<SegmentAnswer, QueryError> {
        Err(std::io::Error::from(std::io::ErrorKind::Unsupported).into())
    }
    /// The IP address conflicts, in the modes that detect them.
    fn conflicts(&self) -> Option<MutexGuard<'_, ConflictTracker>> {
        None
    }
    /// Sends an ARP probe for the managed `address` every [`crate::ARP_WATCH_INTERVAL`], and blocks until
    /// `report` returns false. After each interval, `report` gets the replies and announcements
    /// that other machines have sent for the address, in order of arrival.
    ///
    /// # Errors
    /// This node cannot send or receive frames on the address's segment.
    fn watch_arp(
        &self,
        _address: IpAddr,
        _report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
    ) -> std::io::Result<()> {
        let text = "the agent has no access to the network adapter in this `vip` mode";
        Err(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
    }
    /// Tickles each connection while this node owns the VIPs, and returns how many packets it has
    /// queued. May block briefly.
    ///
    /// # Errors
    /// None could be sent.
    fn tickle(&self, _connections: &[ClientConnection]) -> std::io::Result<usize> {
        let text = "the agent cannot send raw packets in this `vip` mode";
        Err(std::io::Error::new(std::io::ErrorKind::Unsupported, text))
    }
    /// Ends the guards that would outlive the agent, before it exits: the watchdog of native mode, or
    /// the tables that survive `nft flush ruleset` and would drop an older release's traffic. Blocks.
    fn retire_guards(&self) {}
    /// One recent client of the local TCP ports for each network. May block briefly.
    ///
    /// # Errors
    /// The kernel did not answer.
    fn local_port_clients(&self) -> std::io::Result<Vec<ClientPath>> {
        Ok(Vec::new())
    }
    /// Sends up to 128 bytes that other agents receive as [`crate::VipEvent::Beacon`]. May block briefly.
    fn broadcast(&self, payload: &[u8]);
    /// Describes the mechanisms that enforce the lease.
    fn fence(&self) -> String;
    /// Returns the reason why this node is not eligible to own the VIPs, if any.
    fn obstacle(&self) -> Option<String>;
    /// The same for the configured gateways, which [`VirtualIps::obstacle`] leaves out.
    fn lost_gateway(&self) -> Option<String> {
        None
    }
    /// Whether every interface with a VIP lacks its carrier. Must not block.
    fn is_unplugged(&self) -> bool {
        false
    }
    /// Sets the servers that see client addresses, and the nodes that connect to them.
    fn configure_clientip(&self, wanted: ClientIpConfig);
    /// Returns what prevents `source = "clientip"` on this machine, if anything.
    fn clientip_problem(&self) -> Option<ClientIpProblem>;
    /// `None` if this mode or this kernel cannot carry connections over a move.
    fn carry_over(self: Arc<Self>) -> Option<Arc<dyn CarryOverLink>> {
        None
    }
    /// Returns the kernel side of direct mode.
    ///
    /// # Errors
    /// Why this node can never forward or accept packets. The result never changes.
    fn direct(&self) -> Result<Arc<dyn DirectKernel>, DirectUnsupported> {
        Err(DirectUnsupported::VipMode)
    }
}

/// The network's part in [carrying connections over](ha_core::control::carry_over) a move. Methods
/// do not block unless documented.
pub trait CarryOverLink: Send + Sync + 'static {
    /// Lists the TCP stack after [`ReleaseReason::Finish`] or [`ReleaseReason::Paused`], or returns
    /// `None` if its connections were reset after all. Blocks.
    fn remainder(&self) -> Option<Remainder>;
    /// Lets those connections continue until `until`.
    fn prolong(&self, until: Instant);
    /// See [`ha_core::control::carry_over::MisdirectedClients::since`].
    fn misdirected_since(&self) -> Option<Instant>;
    /// Resets the connections that remain, unless this node has regained the VIPs.
    fn reset_remainder(&self);
    /// Drops unknown segments without a reset until `until`, or ends that. A connection that is
    /// [tickled](VirtualIps::tickle) meanwhile gets its reset.
    fn withhold_resets(&self, until: Option<Instant>);
    /// Sets the connections whose segments go to a former owner while this node has the lease. A new
    /// connection with the same ports stays on this node. Blocks until packets follow the change.
    fn pass_on(&self, connections: BTreeMap<ClientConnection, Mac>);
}

/// The kernel's part in direct mode. The rules outlive the agent, so that the local servers keep
/// their connections. Every method except `links` and `problem` blocks, and each error is a
/// sentence for the administrator.
pub trait DirectKernel: Send + Sync + 'static {
    /// A counter that rises while an install makes progress.
    fn progress(&self) -> u64 {
        0
    }

    /// Replaces the rules atomically, and returns once packets follow them. `sticky` is applied to
    /// the sticky sessions of the earlier calls; the first call replaces those of an earlier run.
    /// After an error, both are kept and tried again every second and at the next call.
    ///
    /// Connections on ports that the node no longer accepts are reset first.
    fn install(&self, plan: Arc<DirectPlan>, sticky: Vec<StickyChange>) -> Result<(), DirectError>;
    /// This node's link for each virtual IP of the last plan.
    fn links(&self) -> Vec<Link>;
    /// Why the last plan is not in effect, while it cannot be restored.
    fn problem(&self) -> Option<String>;
    /// Why the new or changed frontends of the last plan are not in effect, while the others are.
    fn omission(&self) -> Option<String> {
        None
    }
    /// The clients that the kernel has recorded and not yet forgotten.
    fn seen_clients(&self) -> Result<Vec<SeenClient>, DirectError>;
    /// The local connections on the direct ports of the last plan, including those in their
    /// handshake and excluding those that only wait for their timers.
    fn connections(&self) -> Result<Vec<DirectConnection>, DirectError>;
    /// Resets connections at both ends. Returns how many still existed.
    fn reset(&self, connections: &[DirectConnection]) -> Result<usize, DirectError>;
    /// By backend, why clients fail on this node's server although the rules are in effect.
    fn faults(&self) -> Result<BTreeMap<String, DirectFault>, DirectError>;
    /// Probes a server. Returns within about a second.
    fn probe(&self, probe: &DirectProbe) -> DirectProbeResult;
}

/// Why the addresses are released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseReason {
    /// Another node takes over immediately. SYNs that still arrive here are forwarded to it.
    Handover,
    /// The ownership has ended, and the sessions end with it.
    Ended,
    /// The lease is lost, and the sessions wait for this node to regain it, or for
    /// [`CarryOverLink::prolong`].
    Paused,
    /// Like `Handover`, but the TCP sessions continue. Only a mode with a [`CarryOverLink`] gets this.
    Finish,
}

/// The data plane behind the VIPs, which is opened and closed with them.
pub trait Traffic: Send + Sync + 'static {
    /// Allows traffic until `until`. It then stops without a further call.
    fn open(&self, until: Instant);
    /// Stops all traffic and resets open sessions.
    fn close(&self);
    /// Stops all traffic, and keeps the sessions that can resume at the next `open`.
    fn pause(&self) {
        self.close();
    }
    /// Takes no more clients, and lets the TCP sessions run until `until`. They then pause.
    fn finish(&self, _until: Instant) {
        self.close();
    }
    /// Has the listeners on the VIPs bind again, because an address was lost and added again.
    fn rebind(&self) {}
    /// Returns the number of open sessions.
    fn sessions(&self) -> u64;
}
