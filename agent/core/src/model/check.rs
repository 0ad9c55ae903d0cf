//! Health checks: their kinds and schedule, the probes that run them, and the resulting state.
//!
//! A [`CheckKind`] and a server's address make a [`Probe`]. A prober returns a [`CheckResult`],
//! which updates the [`ServerHealth`]. Records store a kind as a name and a settings text.

mod agent_line;
mod connect;
mod health;
mod kind;
mod name;
mod reason;
mod record_form;
mod result;
mod run;
mod settings;
mod shortage;
mod summary;

pub use agent_line::{AGENT_LINE_MAX, AgentCheckState};
pub use connect::{ConnectOptions, VerifyHost};
pub use health::{ServerHealth, Transition};
pub use kind::{CheckKind, ExchangeStep, HttpCheck, HttpsCheck, WITHIN_DEFAULT, WITHIN_MAX};
pub use name::KindName;
pub use reason::HealthReason;
pub use result::{CheckResult, CheckStatus};
pub use run::{CheckRun, LOST_AFTER};
pub use shortage::{Shortage, ShortageWatch};

use crate::model::proxy_header::{ProxiedAddresses, for_client, for_local};
use crate::model::{PortRange, Protocol, SendProxy};
use serde::Serialize;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The memory limit of a compiled `expect` pattern, in bytes.
pub const PATTERN_SIZE_MAX: usize = 1 << 20;

/// A health check and its schedule, as in HAProxy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Check {
    pub kind: CheckKind,
    /// The interval while the server is up.
    pub inter: Duration,
    /// The interval while its state is changing.
    pub fastinter: Duration,
    pub downinter: Duration,
    /// The limit for the whole check, or only for the response if `connect_timeout` is set.
    pub timeout: Duration,
    /// A separate limit for connecting, including the TLS handshake.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connect_timeout: Option<Duration>,
    /// Consecutive passes that mark the server up. At least 1.
    pub rise: u16,
    /// Consecutive failures that mark it down. At least 1.
    pub fall: u16,
    /// The random variation of the interval in percent, at most 50 (HAProxy's `spread-checks`).
    pub spread: u8,
    pub seen_by: SeenBy,
    /// The address to check instead of the server's.
    pub addr: Option<IpAddr>,
    /// An additional check in which the server reports its own state (HAProxy's `agent-check`).
    pub agent: Option<AgentCheck>,
}

impl Check {
    /// Returns a check with HAProxy's default schedule.
    pub const fn of(kind: CheckKind) -> Check {
        const INTER: Duration = Duration::from_secs(2);
        Check {
            kind,
            inter: INTER,
            fastinter: INTER,
            downinter: INTER,
            timeout: INTER,
            connect_timeout: None,
            rise: 2,
            fall: 3,
            spread: 0,
            seen_by: SeenBy::Both,
            addr: None,
            agent: None,
        }
    }

    /// Returns the longest time that one check can take.
    pub fn total_timeout(&self) -> Duration {
        self.connect_timeout.unwrap_or_default() + self.timeout
    }
}

impl Default for Check {
    /// A TCP connect to the server's own port.
    fn default() -> Self {
        Check::of(CheckKind::Tcp {
            port: None,
            close: CheckClose::default(),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct AgentCheck {
    pub port: u16,
    pub inter: Duration,
}

/// The nodes that check a server. It is down if either of them finds it down.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SeenBy {
    /// The server's own node and the VIP owner.
    #[default]
    Both,
    /// Only the server's own node.
    Node,
    /// Only the VIP owner.
    #[serde(rename = "Holder")]
    Owner,
}

impl SeenBy {
    pub const fn word(self) -> &'static str {
        match self {
            SeenBy::Both => "both",
            SeenBy::Node => "node",
            SeenBy::Owner => "holder",
        }
    }

    /// Returns whether results from `side` count.
    pub const fn counts(self, side: ProbeOrigin) -> bool {
        match side {
            ProbeOrigin::Node => matches!(self, SeenBy::Both | SeenBy::Node),
            ProbeOrigin::Owner => matches!(self, SeenBy::Both | SeenBy::Owner),
        }
    }
}

/// How a TCP check closes its connection (HAProxy's `linger`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum CheckClose {
    /// Sends RST, which leaves no state on the server.
    #[default]
    Rst,
    /// Sends FIN, like a normal client.
    Fin,
}

impl CheckClose {
    /// The value in the configuration file and in records.
    pub const fn word(self) -> &'static str {
        match self {
            CheckClose::Rst => "rst",
            CheckClose::Fin => "fin",
        }
    }

    pub fn from_word(word: &str) -> Option<CheckClose> {
        [CheckClose::Rst, CheckClose::Fin]
            .into_iter()
            .find(|c| c.word() == word)
    }
}

/// The node that runs a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum ProbeOrigin {
    /// The server's own node.
    Node,
    /// The VIP owner, over the network.
    #[serde(rename = "Holder")]
    Owner,
}

/// One run of a check against one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    pub kind: CheckKind,
    pub address: IpAddr,
    /// The check's port, or else the server's; 0 for a kind without a port.
    pub port: u16,
    /// The timeout.
    pub within: Duration,
    /// A separate timeout for connecting. If it is set, `within` starts once the probe is connected.
    pub connect_within: Option<Duration>,
    /// Set if the server expects a PROXY header.
    pub header: Option<ProbeHeader>,
}

/// The PROXY header of a probe whose check sets none of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeHeader {
    pub version: SendProxy,
    /// The ports that expect the header: those for clients, but not a separate health port.
    pub ports: Vec<PortRange>,
}

impl Probe {
    /// Returns a plain TCP connect probe.
    pub const fn connect(to: SocketAddr, within: Duration) -> Probe {
        Probe {
            kind: CheckKind::Tcp {
                port: None,
                close: CheckClose::Rst,
            },
            address: to.ip(),
            port: to.port(),
            within,
            connect_within: None,
            header: None,
        }
    }

    /// Returns the bytes to send first on a connection from `source`: a PROXY header, or nothing.
    /// As in HAProxy, version 1 has the connection's own addresses and version 2 has none.
    pub fn greeting(&self, source: SocketAddr) -> Vec<u8> {
        let here = |ports: &PortRange| ports.contains(Protocol::Tcp, self.port);
        let header = self.header.as_ref();
        let header = header.filter(|h| h.ports.iter().any(here));
        let own = self.kind.options().and_then(|o| o.send_proxy);
        let ends = ProxiedAddresses {
            source,
            destination: self.to(),
        };
        match own.or(header.map(|h| h.version)).unwrap_or_default() {
            SendProxy::V1 => for_client(SendProxy::V1, ends),
            other => for_local(other),
        }
    }

    /// Returns the longest time that the probe can take.
    pub fn total_timeout(&self) -> Duration {
        self.connect_within.unwrap_or_default() + self.within
    }

    /// Gives the whole probe one timeout of at most `bound`.
    #[must_use]
    pub fn at_most(self, bound: Duration) -> Probe {
        Probe {
            within: self.total_timeout().min(bound),
            connect_within: None,
            ..self
        }
    }

    /// Returns the probes of an `all` or `any` check, in order.
    pub fn parts(&self) -> impl Iterator<Item = Probe> + '_ {
        self.kind.parts().iter().map(|kind| Probe {
            kind: kind.clone(),
            port: kind.port().unwrap_or(self.port),
            address: kind.addr().unwrap_or(self.address),
            header: self.header.clone().filter(|_| kind.addr().is_none()),
            ..*self
        })
    }

    pub const fn to(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}
