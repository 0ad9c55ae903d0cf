//! Frontends: their listeners, protocol mode and client limits.

use super::{FIN_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, PortRange, Protocol, Rate, SessionLog};
use crate::base::network::{Network, mask};
use serde::Serialize;
use std::net::IpAddr;
use std::time::Duration;

/// An application opens the ports of a wider range only on demand.
const STANDING_RANGE_MAX: usize = 16;
/// On these ports, FTP, FTPS and the two kinds of RPC tell a client which port they have just opened.
const NEGOTIATING_PORTS: [u16; 4] = [21, 990, 111, 135];

/// The default of [`Frontend::udp_timeout`].
pub const UDP_TIMEOUT: Duration = Duration::from_secs(30);

/// The addresses and ports on which clients connect, and the backend that serves them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Frontend {
    pub name: String,
    /// The names of at least one virtual IP; `virtual_ip` in the file.
    pub virtual_ips: Vec<String>,
    /// Sorted, TCP first, without overlap.
    pub listeners: Vec<PortRange>,
    /// The name of a backend or a group.
    pub backend: String,
    /// Concurrent sessions, including UDP flows; 0: unlimited. Further connections wait.
    pub maxconn: u32,
    /// Beyond this limit, a client's new connections are reset and its new UDP flows dropped.
    pub limit: ClientLimit,
    /// The client's idle timeout. Zero: none.
    pub client_timeout: Duration,
    /// The idle timeout after a half-close. Zero: `client_timeout`.
    pub client_fin_timeout: Duration,
    /// Keepalive probes start after this idle time, and the connection is dropped after the same
    /// time again. Zero: disabled.
    pub keepalive: Duration,
    pub mode: Mode,
    /// If not empty, only these peers may connect, and they must send a PROXY header.
    pub accept_proxy: Vec<Network>,
    /// The idle timeout of a UDP flow, counting both directions. Greater than zero.
    pub udp_timeout: Duration,
    /// If not empty, only these clients are admitted.
    pub allow: Vec<Network>,
    /// Takes precedence over `allow`.
    pub deny: Vec<Network>,
    pub log: SessionLog,
    /// The percentage of sessions that are logged.
    pub log_sample: u8,
    /// The DNS names that clients use.
    pub names: Vec<String>,
    /// In HTTP mode, the requests of these clients are treated as with [`ForwardFor::Keep`].
    pub forwardfor_except: Vec<Network>,
    pub forward: ForwardMode,
}

impl Default for Frontend {
    fn default() -> Self {
        Frontend {
            name: String::new(),
            virtual_ips: Vec::new(),
            listeners: Vec::new(),
            backend: String::new(),
            maxconn: 0,
            limit: ClientLimit::default(),
            client_timeout: IDLE_TIMEOUT,
            client_fin_timeout: FIN_TIMEOUT,
            keepalive: KEEPALIVE,
            mode: Mode::default(),
            accept_proxy: Vec::new(),
            udp_timeout: UDP_TIMEOUT,
            allow: Vec::new(),
            deny: Vec::new(),
            log: SessionLog::default(),
            log_sample: 100,
            names: Vec::new(),
            forwardfor_except: Vec::new(),
            forward: ForwardMode::default(),
        }
    }
}

impl Frontend {
    pub fn is_direct(&self) -> bool {
        self.forward == ForwardMode::Direct
    }

    /// Whether its protocol tells each client which further port to use.
    pub fn negotiates_ports(&self) -> bool {
        let mut ports = NEGOTIATING_PORTS.into_iter();
        ports.any(|port| self.listeners.contains(&PortRange::tcp(port)))
    }

    pub fn is_standing(&self, port: u16) -> bool {
        self.standing_ports().any(|standing| standing == port)
    }

    /// The TCP ports on which the application listens all the time, so that a closed one is a fault.
    /// It opens the others on demand, and the VIP would learn that too late for their client.
    pub fn standing_ports(&self) -> impl Iterator<Item = u16> {
        let ranges = self
            .listeners
            .iter()
            .filter(|l| l.protocol == Protocol::Tcp);
        let widest = if self.negotiates_ports() {
            1
        } else {
            STANDING_RANGE_MAX
        };
        let ranges = ranges.map(|range| range.first..=range.last);
        ranges.filter(move |ports| ports.len() <= widest).flatten()
    }
}

/// How a frontend's traffic reaches the servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ForwardMode {
    /// The VIP owner accepts each connection and opens another one to the server.
    #[default]
    Proxy,
    /// The VIP owner's kernel forwards the packets, and the server answers the client itself.
    Direct,
}

impl ForwardMode {
    pub const ALL: [ForwardMode; 2] = [ForwardMode::Proxy, ForwardMode::Direct];

    pub const fn word(self) -> &'static str {
        match self {
            ForwardMode::Proxy => "proxy",
            ForwardMode::Direct => "direct",
        }
    }
}

/// How a frontend treats a connection's bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Mode {
    /// Forwards them unchanged.
    #[default]
    Tcp,
    /// Parses, validates and forwards HTTP/1 requests.
    Http(HttpMode),
}

impl Mode {
    pub const fn word(self) -> &'static str {
        match self {
            Mode::Tcp => "tcp",
            Mode::Http(_) => "http",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct HttpMode {
    pub forwardfor: ForwardFor,
    /// The time allowed for a request's headers, from the end of the previous response. Zero: the
    /// client's idle timeout.
    pub request_timeout: Duration,
}

/// The default of [`HttpMode::request_timeout`].
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

impl Default for HttpMode {
    fn default() -> Self {
        HttpMode {
            forwardfor: ForwardFor::Add,
            request_timeout: REQUEST_TIMEOUT,
        }
    }
}

/// How the headers that identify the client, such as `X-Forwarded-For`, are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum ForwardFor {
    /// Appends to the existing headers.
    #[default]
    Add,
    /// Discards the client's own headers as untrusted.
    Replace,
    /// Leaves the headers unchanged.
    Keep,
}

impl ForwardFor {
    pub const ALL: [ForwardFor; 3] = [ForwardFor::Add, ForwardFor::Replace, ForwardFor::Keep];

    pub const fn word(self) -> &'static str {
        match self {
            ForwardFor::Add => "add",
            ForwardFor::Replace => "replace",
            ForwardFor::Keep => "keep",
        }
    }
}

/// The default IPv6 prefix that counts as one client: a typical site allocation.
const MASK6: u8 = 64;
/// By default, one client may use 1/`SHARE` of a node's sessions.
const SHARE: u64 = 4;

/// Limits per client or client network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ClientLimit {
    /// Concurrent sessions; 0: unlimited; `None`: a quarter of the node's capacity.
    pub sessions: Option<u32>,
    /// New sessions; `None`: unlimited.
    pub rate: Option<Rate>,
    /// The prefix length that identifies an IPv4 client.
    pub mask_v4: u8,
    /// The prefix length that identifies an IPv6 client.
    pub mask_v6: u8,
}

impl Default for ClientLimit {
    fn default() -> Self {
        ClientLimit {
            sessions: None,
            rate: None,
            mask_v4: 32,
            mask_v6: MASK6,
        }
    }
}

impl ClientLimit {
    pub const NONE: ClientLimit = ClientLimit {
        sessions: Some(0),
        rate: None,
        mask_v4: 32,
        mask_v6: MASK6,
    };

    /// Returns the limit on a node with a capacity of `sessions_max`; `None`: unlimited.
    pub fn of_node(&self, sessions_max: u64) -> Option<u64> {
        match self.sessions {
            Some(0) => None,
            Some(sessions) => Some(u64::from(sessions)),
            None => Some((sessions_max / SHARE).max(1)),
        }
    }

    /// Returns the key under which the sessions of `client` are counted.
    pub fn network_of(&self, client: IpAddr) -> IpAddr {
        mask(client, self.mask_v4, self.mask_v6)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limit_is_a_quarter_of_the_node() {
        let with = |sessions| ClientLimit {
            sessions,
            ..ClientLimit::default()
        };
        assert_eq!(with(None).of_node(393_120), Some(98_280));
        assert_eq!(with(None).of_node(3), Some(1), "the limit is at least 1");
        assert_eq!(with(Some(7)).of_node(3), Some(7));
        assert_eq!(with(Some(0)).of_node(3), None);
        assert_eq!(ClientLimit::NONE.of_node(3), None);
    }

    #[test]
    fn an_ipv6_network_counts_as_one_client() {
        let limit = ClientLimit::default();
        let network = |a: &str| limit.network_of(a.parse().unwrap());
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:1"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
        assert_eq!(network("10.0.0.1"), network("::ffff:10.0.0.1"));
    }
}
