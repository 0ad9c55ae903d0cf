//! The end-to-end probe of the virtual IPs: standby nodes connect to them as clients do.
//!
//! ```text
//!   standby: Schedule --targets--> sockets --outcomes--> Schedule --VipObservation--> report
//!   VIP owner: reports --> VipVerdict --> status, alerts, handover
//! ```
//!
//! Standbys on the owner's segment cannot see a missing route to other networks. The owner
//! therefore looks up its routes to recent clients. If at least half of their networks have none,
//! that counts as a failed probe.
//!
//! A probe is a TCP connection from a member's address and one of [`SOURCE_PORTS`]:
//!
//! ```text
//!   standby --SMALL_REQUEST or FULL_REQUEST--> proxy
//!           <--GREETING--
//!           --PADDING--> <--PADDING--              after FULL_REQUEST only
//!           --reset-->
//! ```
//!
//! No agent answers on a direct or local port. There the standby resets the connection before the
//! handshake is complete, so that the application does not see it. Windows cannot do that, so a
//! standby in native mode resets the established connection, and other Windows nodes do not probe.

mod route;
mod schedule;
mod segment_watch;
mod targets;

pub use route::{RouteFault, RouteReport, is_probably_routed, is_route_unchecked, may_be_routed};
pub(crate) use schedule::UNTIL_REPORTED;
pub use schedule::{ProbeContext, ProbeOutcome, ProbeTarget, Schedule};
pub use segment_watch::{SegmentRound, SegmentWatch};
pub use targets::{PortKind, RANGE_MAX, can_probe, ports, sample_ports, source};

use crate::base::id::Epoch;
use crate::base::network::Network;
use crate::control::vip_segment::SegmentReport;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::Duration;

/// Below the ephemeral ports of Linux and Windows, so that the proxy never has to wait for the
/// first bytes of a real client to tell it from a probe.
pub const SOURCE_PORTS: Range<u16> = 27400..27432;
/// The TTL or hop limit by which the VIP owner recognises a member's probe of a direct port.
pub const DIRECT_TTL: u8 = 210;
pub const SMALL_REQUEST: &[u8; 16] = b"\0ha-agent probe\x01";
pub const FULL_REQUEST: &[u8; 16] = b"\0ha-agent probe\x02";
pub const GREETING: &[u8; 16] = b"\0ha-agent owner\x01";
/// The sizes of the writes in each direction, in bytes. The second exceeds the largest jumbo frame.
/// The first fits into one, because a virtual switch may pass a longer write without splitting it.
pub const PADDING: [usize; 2] = [8192, 9216];
/// The timeout of each step of a probe. It allows one retransmission of the SYN.
pub const STEP_TIMEOUT: Duration = Duration::from_millis(1250);
/// Shorter than a standby takes to report a failure, so that such a client came after the fault.
pub const SERVED_FOR: Duration = Duration::from_millis(1500);
/// A node tracks and reports only this many failures, those with the lowest addresses and ports.
const FAILURES_MAX: usize = 12;
/// Limit on the addresses in a report.
const ADDRESSES_MAX: usize = 256;
/// Limit on the clients in a report, which should fit into one packet.
const CLIENTS_MAX: usize = 8;
/// Limit on the text in a report, in bytes.
const OUTAGE_MAX: usize = 512;
/// Failures that a message lists.
const LISTED_MAX: usize = 3;
/// The port of a [`ProbeFault::NoReturnRoute`] while most networks have a route. Otherwise it is 0.
const ISOLATED: u16 = 1;

/// A client that has completed a TCP handshake with a virtual IP, so that a route to it existed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ClientPath {
    pub vip: IpAddr,
    pub client: IpAddr,
}

impl ClientPath {
    /// The network that this client stands for. Messages name it in place of the client.
    pub fn network(&self) -> Network {
        network_of(self.client)
    }
}

fn network_of(client: IpAddr) -> Network {
    Network::of(client, if client.is_ipv4() { 24 } else { 64 })
}

/// How a probe failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ProbeFault {
    Refused,
    /// The handshake timed out.
    NoAnswer,
    /// No route, no ARP reply, or an ICMP error.
    NoRoute,
    /// The handshake succeeded, but the greeting timed out.
    Silent,
    /// The greeting arrived, but the padding timed out.
    LargePackets,
    /// The reply was not the greeting.
    Foreign,
    /// The owner has no route to a recent client. The failure's address is the client's network.
    NoReturnRoute,
    /// Any failure of a direct or local port that has not passed since the agent started. The port
    /// may be unused or closed to the nodes on purpose, so this only warns.
    NeverOpen,
}

impl ProbeFault {
    /// Whether an overloaded proxy can cause this fault.
    pub const fn is_timeout(self) -> bool {
        matches!(self, Self::NoAnswer | Self::Silent | Self::LargePackets)
    }

    /// Whether a standby's own fault looks the same as the owner's.
    pub const fn is_ambiguous(self) -> bool {
        matches!(self, Self::NoRoute | Self::LargePackets)
    }

    /// Whether a client that connects disproves this fault of the owner.
    pub const fn prevents_handshake(self) -> bool {
        matches!(self, Self::Refused | Self::NoAnswer | Self::NoRoute)
    }

    const fn symptom(self) -> &'static str {
        match self {
            Self::Refused => "connection refused",
            Self::NoAnswer => "no answer",
            Self::NoRoute => "host unreachable",
            Self::Silent => "the connection opens but carries no data",
            Self::LargePackets => "small packets pass but full-size packets do not",
            Self::Foreign => "another program answers",
            Self::NoReturnRoute => "no route to clients",
            Self::NeverOpen => "the port has not been seen open",
        }
    }

    fn remedy(self, nodes: &str) -> String {
        let opt_out =
            "If only clients may use the port, set `probe_vip = false` in each agent.toml";
        match self {
            Self::Refused => format!(
                "Check whether the firewall on {nodes} rejects the port (`ha-agent preflight`), and for a local port whether its program listens. {opt_out}"
            ),
            Self::NoAnswer => format!(
                "Check whether the firewall on {nodes} drops the port, or a route is missing (`ha-agent preflight`). {opt_out}"
            ),
            Self::NeverOpen => format!(
                "Check that the firewall on {nodes} admits the nodes (`ha-agent preflight`). For a local port, check that its program listens, or remove it from `local_ports`. {opt_out}"
            ),
            Self::NoRoute => {
                format!("Check the routes, the VLAN and the firewall on {nodes}. {opt_out}")
            }
            Self::Silent => format!(
                "Check for an IP address conflict, and for a firewall that drops established connections on {nodes}"
            ),
            Self::LargePackets => {
                format!(
                    "Check that the MTU of {nodes} matches the MTU of the switch ports. On Windows, also disable receive segment coalescing (`Disable-NetAdapterRsc`)"
                )
            }
            Self::NoReturnRoute => {
                format!("Check the default gateway and the static routes on {nodes} (`ip route`)")
            }
            Self::Foreign => {
                "Check for an IP address conflict (`ha-cli events --grep claim`)".to_owned()
            }
        }
    }
}

/// A port that a node has failed to reach for several seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ProbeFailure {
    pub at: SocketAddr,
    pub fault: ProbeFault,
    /// The epoch of the last owner that failed. A failure outlasts a change of owner until the port
    /// is reached, so that an outage does not appear to end with each handover.
    pub epoch: Epoch,
}

impl ProbeFailure {
    /// Whether this is a missing route to one of a minority of the clients' networks, which may
    /// have been withdrawn on purpose.
    pub fn is_isolated(&self) -> bool {
        self.fault == ProbeFault::NoReturnRoute && self.at.port() == ISOLATED
    }
}

/// The part of a node's report that concerns the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct VipObservation {
    /// The epoch of the owner that the node knew at its last round of probes.
    pub epoch: Epoch,
    /// The virtual IPs that the node can judge. It reaches their ports, except for `failures`.
    pub watched: BTreeSet<IpAddr>,
    pub failures: Vec<ProbeFailure>,
    /// Some of the clients that the node has served, so that the next owner can check its routes.
    pub clients: Vec<ClientPath>,
    /// The node has recently handed the VIP over because the others could not reach it.
    pub gave_up: bool,
    /// The node's proxy has more connections waiting than it can accept.
    pub overloaded: bool,
    /// The node's system cannot probe direct and local ports.
    pub is_proxy_only: bool,
    /// No probe of this node has passed since its failures began, as if its own firewall stopped them.
    pub reaches_nothing: bool,
    /// The node was the first to give up and did so only on the standbys' word, or it handed over to
    /// a node that had failed before.
    pub wants_vip_back: bool,
    /// The node gave up only because the standbys could not connect.
    pub may_have_routes: bool,
    /// The proxied ports on which a client other than a member has connected within [`SERVED_FOR`].
    pub served: Vec<SocketAddr>,
    /// Present on a VIP owner in native mode.
    pub native: Option<NativeObservation>,
    pub segment: SegmentReport,
    /// For each VIP that [`may_be_routed`].
    pub routes: BTreeMap<IpAddr, RouteReport>,
}

/// What a VIP owner in native mode knows about itself, and no probe can tell.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NativeObservation {
    /// Why the node has the lease but not the address.
    pub outage: Option<String>,
    /// The probed ports on which no program listens. Windows Firewall suppresses the reset, so such
    /// a port looks like a blocked one.
    pub closed: BTreeSet<SocketAddr>,
}

impl VipObservation {
    /// See [`NativeObservation::outage`].
    pub fn outage(&self) -> Option<&str> {
        self.native.as_ref()?.outage.as_deref()
    }

    /// See [`NativeObservation::closed`].
    pub fn is_closed(&self, at: SocketAddr) -> bool {
        self.native
            .as_ref()
            .is_some_and(|native| native.closed.contains(&at))
    }

    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        self.failures.truncate(FAILURES_MAX);
        self.clients.truncate(CLIENTS_MAX);
        self.served.truncate(ADDRESSES_MAX);
        if let Some(NativeObservation { outage, closed }) = &mut self.native {
            if let Some(text) = outage {
                text.truncate(text.floor_char_boundary(OUTAGE_MAX));
            }
            while closed.len() > ADDRESSES_MAX {
                closed.pop_last();
            }
        }
        while self.segment.confirmed.len() > ADDRESSES_MAX {
            self.segment.confirmed.pop_last();
        }
        while self.segment.hears.len() > ADDRESSES_MAX {
            self.segment.hears.pop_last();
        }
        while self.routes.len() > ADDRESSES_MAX {
            self.routes.pop_last();
        }
        while self.watched.len() > ADDRESSES_MAX {
            self.watched.pop_last();
        }
        self
    }
}

/// Whether clients can reach the virtual IPs, as far as a node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum VipVerdict {
    /// No node probes the VIP.
    #[default]
    Unknown,
    /// The standbys that could probe are down, or have not yet probed every port since their
    /// return. An announced fault counts as lasting.
    Unobserved,
    Reachable,
    /// Some nodes fail, and the fault may be their own.
    Doubtful(VipFault),
    /// Every node that probes fails. Only the VIP owner can know this.
    Unreachable(VipFault),
}

/// Who fails to reach the VIP, and how. It displays as a message with the cause and the remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VipFault {
    pub owner: String,
    pub observers: Vec<String>,
    /// One for each address and port.
    pub failures: Vec<ProbeFailure>,
    /// No node reaches these ports, so the owner is the likely cause.
    pub is_unanimous: bool,
    /// Whether a program listens on the first port. Only an owner in native mode knows.
    pub is_listening: Option<bool>,
    /// The recent pause that explains all of the failures.
    pub pause: Option<MachinePause>,
    /// Present if the route to the VIP, or an outer balancer, is the likely cause.
    pub route: Option<RouteFault>,
}

/// A period in which a node's machine ran nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachinePause {
    pub node: String,
    pub length: Duration,
}

impl VipFault {
    /// Whether the fault is in the owner's routes, which no standby checks.
    pub fn is_about_routes(&self) -> bool {
        let mut faults = self.failures.iter().map(|failure| failure.fault);
        faults.any(|fault| fault == ProbeFault::NoReturnRoute)
    }
}

impl fmt::Display for VipFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let owner = &self.owner;
        let unrouted = |failure: &&ProbeFailure| failure.fault == ProbeFault::NoReturnRoute;
        if let Some(ProbeFailure { at, fault, .. }) = self.failures.iter().find(unrouted) {
            let (symptom, network) = (fault.symptom(), network_of(at.ip()));
            let remedy = fault.remedy(owner);
            return write!(
                f,
                "the VIP owner {owner} has {symptom} in {network}. {remedy}"
            );
        }
        // A new owner may know the fault only from its own probes of its predecessor.
        let observers = match self.observers.is_empty() {
            true => "clients".to_owned(),
            false => self.observers.join(", "),
        };
        write!(f, "{observers} cannot reach the VIP on {owner}")?;
        let Some(fault) = self.failures.first().map(|first| first.fault) else {
            return Ok(());
        };
        let listed = self.failures.iter().take(LISTED_MAX);
        let listed: Vec<String> = listed.map(|failure| failure.at.to_string()).collect();
        write!(f, " at {}", listed.join(", "))?;
        if self.failures.len() > LISTED_MAX {
            f.write_str(" and other ports")?;
        }
        if let Some(MachinePause { node, length }) = &self.pause {
            return write!(
                f,
                ": no answer in time. The machine of {node} recently paused for {:.1} s, so it is probably overloaded. Check its CPU and memory, and those of its virtualisation host",
                length.as_secs_f64()
            );
        }
        if let Some(route) = self.route {
            let cause = match route {
                RouteFault::NotFollowed => "has not followed the VIP to",
                RouteFault::Lost => "no longer leads to",
            };
            return write!(
                f,
                ": {}. The route or the outer balancer {cause} {owner}, or the firewall on {owner} blocks the port",
                fault.symptom()
            );
        }
        let suspects = match (self.is_unanimous, self.observers.as_slice()) {
            (true, [only]) if fault.is_ambiguous() => format!("{owner} and {only}"),
            (true, _) => owner.clone(),
            (false, _) if fault == ProbeFault::NeverOpen => owner.clone(),
            (false, _) => observers,
        };
        let port = self.failures[0].at.port();
        let remedy = match self.is_listening {
            Some(false) => format!(
                "No program on {owner} listens on port {port} of the VIP or of 0.0.0.0: start it, or remove the port from `local_ports`"
            ),
            Some(true) if matches!(fault, ProbeFault::NoAnswer | ProbeFault::NeverOpen) => format!(
                "Check that Windows Firewall on {suspects} allows TCP port {port} for the clients and the nodes (`ha-agent preflight`), and that the listening program accepts IPv4 connections. If only clients may use the port, set `probe_vip = false` in each agent.toml, which also prevents drills"
            ),
            _ => fault.remedy(&suspects),
        };
        write!(f, ": {}. {remedy}", fault.symptom())
    }
}

#[cfg(test)]
mod tests;
