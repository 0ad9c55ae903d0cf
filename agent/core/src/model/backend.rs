//! Backends: load balancing, sticky sessions, and what servers learn about the client.

use super::{Check, FIN_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, Server};
use crate::base::network::Network;
use serde::Serialize;
use std::net::IpAddr;
use std::time::Duration;

/// The default of [`Backend::connect_timeout`], and through it of [`Backend::queue_timeout`].
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A named set of servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Backend {
    pub name: String,
    /// Applies to clients without a sticky session.
    pub balance: Balance,
    pub persistence: Option<Persistence>,
    /// `None`: the servers count as up.
    pub check: Option<Check>,
    pub on_down: OnDown,
    /// The delay before `on_down` takes effect.
    pub down_for: Duration,
    /// The load at which servers reach their `maxconn`; 0: see [`super::ClusterConfig::fullconn`].
    pub fullconn: u32,
    /// Applies to each connection attempt.
    pub connect_timeout: Duration,
    /// The server's idle timeout. Zero: none.
    pub server_timeout: Duration,
    /// The idle timeout after a half-close. Zero: `server_timeout`.
    pub server_fin_timeout: Duration,
    /// Like [`super::Frontend::keepalive`], towards the server.
    pub keepalive: Duration,
    /// How long a session may wait for a free slot.
    pub queue_timeout: Duration,
    /// The queue length per server, beyond which sessions go to another server; 0: unlimited.
    pub maxqueue: u32,
    /// Further attempts after a failed connection.
    pub retries: u32,
    /// Whether the last retry goes to another server. For a client without affinity, every retry
    /// does.
    pub redispatch: bool,
    /// This many consecutive failed client connections count as one failed check; `None`: disabled.
    pub observe: Option<u32>,
    /// Whether new connections avoid a server that is marked as hung.
    pub avoid_hung: bool,
    /// While this many servers are up, those that fail their checks are passive; 0: none is.
    pub expected_up: u32,
    /// In the order of the file.
    pub servers: Vec<Server>,
    pub send_proxy: SendProxy,
    /// In HTTP mode, closes the server connection after each response.
    pub server_close: bool,
    pub pins: Vec<Pin>,
    pub on_up: OnUp,
    pub source: Source,
    /// `None`: the servers' certificates are not monitored.
    pub certificate: Option<CertificateRule>,
}

impl Default for Backend {
    fn default() -> Self {
        Backend {
            name: String::new(),
            balance: Balance::default(),
            persistence: None,
            check: None,
            on_down: OnDown::default(),
            down_for: Duration::ZERO,
            fullconn: 0,
            connect_timeout: CONNECT_TIMEOUT,
            server_timeout: IDLE_TIMEOUT,
            server_fin_timeout: FIN_TIMEOUT,
            keepalive: KEEPALIVE,
            queue_timeout: CONNECT_TIMEOUT,
            maxqueue: 0,
            retries: 3,
            redispatch: true,
            observe: None,
            avoid_hung: true,
            expected_up: 0,
            servers: Vec::new(),
            send_proxy: SendProxy::default(),
            server_close: false,
            pins: Vec::new(),
            on_up: OnUp::default(),
            source: Source::default(),
            certificate: None,
        }
    }
}

/// Sticky sessions: a client returns to the same server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Persistence {
    /// How long a sticky session lasts after its last use.
    pub expire: Duration,
    /// Backends with the same table share sticky sessions.
    pub table: String,
    /// The prefix length that identifies an IPv4 client.
    pub mask_v4: u8,
    /// The prefix length that identifies an IPv6 client.
    pub mask_v6: u8,
    pub mode: BindingMode,
}

impl Default for Persistence {
    fn default() -> Self {
        Persistence {
            expire: Duration::from_secs(30 * 60),
            table: String::new(),
            mask_v4: 32,
            mask_v6: 128,
            mode: BindingMode::default(),
        }
    }
}

/// When the first byte of a new sticky session is forwarded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum BindingMode {
    /// After a majority has stored the sticky session on disk.
    #[default]
    Commit,
    /// Immediately. The sticky session is lost if the leader fails within milliseconds.
    Async,
}

/// The load-balancing algorithm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Balance {
    /// Smooth weighted round robin.
    #[default]
    RoundRobin,
    /// The fewest sessions relative to weight.
    LeastConn,
    /// A consistent hash of the client's address.
    Source,
    /// The first server with a free slot, in file order. Ignores weights.
    First,
    /// The less loaded of two servers drawn at random by weight.
    Random,
    /// A consistent hash of the given addresses.
    Hash(HashKey),
    /// One server for all clients, without failback. The replicated state names it.
    ActivePassive,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum HashKey {
    /// The client's address, as in [`Balance::Source`].
    Src,
    /// The destination address: all clients of a virtual IP use one server.
    Dst,
    Both,
}

impl Balance {
    pub const fn word(self) -> &'static str {
        match self {
            Balance::RoundRobin => "roundrobin",
            Balance::LeastConn => "leastconn",
            Balance::Source => "source",
            Balance::First => "first",
            Balance::Random => "random",
            Balance::Hash(_) => "hash",
            Balance::ActivePassive => "active-passive",
        }
    }

    /// Whether a client's addresses determine its server, so that it queues for that server.
    pub const fn is_by_hash(self) -> bool {
        matches!(self, Balance::Source | Balance::Hash(_))
    }
}

/// What happens to the sessions of a server that goes down. A file without the key gets
/// `Finish`, whereas `Default` is a value that every record version can store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum OnDown {
    /// They are closed, so that clients reconnect.
    #[default]
    Purge,
    /// They continue.
    Keep,
    /// Those that are delivering a job continue until it is over. The others are closed.
    Finish,
}

/// What happens to the clients of backup servers when an active server is up again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum OnUp {
    /// They keep their sticky sessions.
    #[default]
    Keep,
    /// Their next connection goes to an active server.
    Return,
    /// Like `Return`, and their sessions are closed immediately.
    ShutdownBackupSessions,
}

impl OnDown {
    pub const ALL: [OnDown; 3] = [OnDown::Finish, OnDown::Purge, OnDown::Keep];

    pub const fn word(self) -> &'static str {
        match self {
            OnDown::Purge => "purge",
            OnDown::Keep => "keep",
            OnDown::Finish => "finish",
        }
    }
}

impl OnUp {
    pub const ALL: [OnUp; 3] = [OnUp::Keep, OnUp::Return, OnUp::ShutdownBackupSessions];

    pub const fn word(self) -> &'static str {
        match self {
            OnUp::Keep => "keep",
            OnUp::Return => "return",
            OnUp::ShutdownBackupSessions => "shutdown-backup-sessions",
        }
    }
}

/// Clients that always use one server of the backend.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Pin {
    /// The longest matching prefix among all pins wins. No network is in two pins.
    pub clients: Vec<Network>,
    pub server: String,
}

/// The largest [`CertificateRule::days`]: public CAs do not issue longer certificates.
pub const CERTIFICATE_DAYS_MAX: u16 = 398;

/// Monitors the certificates that servers present to clients through the virtual IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct CertificateRule {
    /// The TLS port; `None`: the first port that clients use.
    pub port: Option<u16>,
    /// A certificate that expires within this many days causes a warning.
    pub days: u16,
    /// Whether a wildcard such as `*.example.org` may cover a name.
    pub wildcard: bool,
}

impl Default for CertificateRule {
    fn default() -> Self {
        CertificateRule {
            port: None,
            days: 30,
            wildcard: false,
        }
    }
}

/// The PROXY header that precedes each connection to a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SendProxy {
    #[default]
    Off,
    /// Text.
    V1,
    /// Binary.
    V2,
}

impl SendProxy {
    pub const ALL: [SendProxy; 3] = [SendProxy::Off, SendProxy::V1, SendProxy::V2];

    pub const fn word(self) -> &'static str {
        match self {
            SendProxy::Off => "off",
            SendProxy::V1 => "v1",
            SendProxy::V2 => "v2",
        }
    }
}

/// The source address that servers see (HAProxy's `source`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum Source {
    /// The VIP owner's address.
    #[default]
    Auto,
    /// The client's address (`usesrc clientip`).
    ClientIp,
}

impl Source {
    pub const ALL: [Source; 2] = [Source::Auto, Source::ClientIp];

    pub const fn word(self) -> &'static str {
        match self {
            Source::Auto => "auto",
            Source::ClientIp => "clientip",
        }
    }

    /// Returns the source address for a connection to `server` on behalf of a client that connected
    /// to `local`. `None` means the node's own address.
    ///
    /// The client's address cannot be used if the client is the server's machine (which drops
    /// outside packets with its own address), is the VIP owner itself, or has a link-local address
    /// or one of the other family.
    pub fn address(self, client: IpAddr, local: IpAddr, server: IpAddr) -> Option<IpAddr> {
        let client = client.to_canonical();
        let on_link = matches!(client, IpAddr::V6(six) if six.is_unicast_link_local());
        let arrives = client.is_ipv4() == server.is_ipv4()
            && client != server
            && client != local.to_canonical()
            && !on_link
            && !client.is_loopback();
        (self == Source::ClientIp && arrives).then_some(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clientip_applies_only_to_routable_clients() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let (vip, server) = (ip("10.0.0.100"), ip("10.0.0.2"));
        let rows = [
            ("10.0.0.50", "10.0.0.100", "10.0.0.2", true),
            ("10.9.0.50", "10.0.0.100", "10.0.0.2", true),
            ("::ffff:10.0.0.50", "10.0.0.100", "10.0.0.2", true),
            ("fd00::50", "fd00::100", "fd00::2", true),
            ("10.0.0.2", "10.0.0.100", "10.0.0.2", false),
            ("10.0.0.100", "10.0.0.100", "10.0.0.2", false),
            ("127.0.0.1", "10.0.0.100", "10.0.0.2", false),
            ("fd00::50", "fd00::100", "10.0.0.2", false),
            ("10.0.0.50", "10.0.0.100", "fd00::2", false),
            ("fe80::50", "fd00::100", "fd00::2", false),
        ];
        for (client, local, server, shown) in rows {
            let seen = Source::ClientIp.address(ip(client), ip(local), ip(server));
            let expected = shown.then(|| ip(client).to_canonical());
            assert_eq!(seen, expected, "{client} by {local} at {server}");
        }
        assert_eq!(Source::Auto.address(ip("10.0.0.50"), vip, server), None);
    }
}
