//! The kinds of health check and their settings.

use super::{CheckClose, ConnectOptions, KindName, Probe, ProbeOrigin};
use crate::model::secrets::without_query;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// How a check tests a server. A `port` of `None` means the server's own port.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum CheckKind {
    /// Opens and closes a connection.
    Tcp {
        port: Option<u16>,
        close: CheckClose,
    },
    /// Connects and runs send/expect steps in order.
    Exchange {
        port: Option<u16>,
        steps: Vec<ExchangeStep>,
    },
    /// Sends an HTTP request and checks the response.
    Http(HttpCheck),
    /// Performs a TLS handshake and inspects the certificate.
    Tls {
        port: Option<u16>,
        sni: Option<String>,
        /// The result mentions an expiry within this many days, but the check still passes.
        days: u16,
    },
    /// Sends a ClientHello and reads the start of the reply (HAProxy's `ssl-hello-chk`).
    TlsHello {
        port: Option<u16>,
        sni: Option<String>,
    },
    /// A simple network check with options for its connection.
    Connect(Box<ConnectOptions>, Box<CheckKind>),
    /// Sends one datagram.
    Udp {
        port: Option<u16>,
        send: Vec<u8>,
        /// The pattern for the reply. `None`: the check passes unless the port is reported closed.
        expect: Option<String>,
    },
    /// Sends an echo request.
    Icmp,
    /// Tests that a service is running. Only the server's own node can run it.
    Service { name: String },
    /// Runs an action. Only the server's own node can run it.
    Command { action: String },
    /// Reads the server's own report into the result's text; see [`super::AgentCheckState`].
    Agent { port: u16 },
    /// A fixed result, for tests and for servers whose state is set manually.
    Always { up: bool },
    /// Passes if every part passes.
    All(Vec<CheckKind>),
    /// Passes if any part passes.
    Any(Vec<CheckKind>),
    /// A kind from another release. It is preserved as written, but never run.
    Other { name: String, settings: String },
}

/// One step of an exchange: sends, then waits for a match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ExchangeStep {
    /// May be empty.
    pub send: Vec<u8>,
    /// A regular expression; `None`: the step does not wait.
    pub expect: Option<String>,
    /// The number of response bytes to search.
    pub within: u32,
}

pub const WITHIN_DEFAULT: u32 = 4096;
/// The largest [`ExchangeStep::within`].
pub const WITHIN_MAX: u32 = 65_536;

/// The request and expected response of an `http` or `https` check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HttpCheck {
    pub port: Option<u16>,
    /// Set for `https`.
    pub tls: Option<HttpsCheck>,
    pub method: String,
    pub path: String,
    /// The `Host` header; `None`: the server's address.
    pub host: Option<String>,
    /// The inclusive ranges of passing statuses.
    pub status: Vec<(u16, u16)>,
    /// The pattern that the start of the body must match.
    pub expect: Option<String>,
    /// The name of the secret whose value replaces `{secret}` in the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HttpsCheck {
    /// Whether the certificate must be trusted by this machine and valid for the requested name.
    pub verify: bool,
    /// `None`: the value of `host`.
    pub sni: Option<String>,
}

impl Default for HttpCheck {
    fn default() -> Self {
        HttpCheck {
            port: None,
            tls: None,
            method: "GET".to_owned(),
            path: "/".to_owned(),
            host: None,
            status: vec![(200, 399)],
            expect: None,
            secret: None,
        }
    }
}

impl CheckKind {
    pub const DEFAULT_TLS_DAYS: u16 = 14;

    /// The names of the kinds that this release supports, for a member's entry.
    pub fn known_set() -> BTreeSet<String> {
        KindName::KNOWN
            .iter()
            .map(|name| name.word().to_owned())
            .collect()
    }

    /// The name in the configuration file and in records.
    pub fn name(&self) -> &str {
        match self.known_name() {
            Ok(known) => known.word(),
            Err(other) => other,
        }
    }

    /// The error is the name of a kind from another release.
    fn known_name(&self) -> Result<KindName, &str> {
        Ok(match self {
            CheckKind::Tcp { .. } => KindName::Tcp,
            CheckKind::Exchange { .. } => KindName::Exchange,
            CheckKind::Http(HttpCheck { tls: None, .. }) => KindName::Http,
            CheckKind::Http(_) => KindName::Https,
            CheckKind::Tls { .. } => KindName::Tls,
            CheckKind::TlsHello { .. } => KindName::TlsHello,
            CheckKind::Connect(..) => KindName::Connect,
            CheckKind::Udp { .. } => KindName::Udp,
            CheckKind::Icmp => KindName::Icmp,
            CheckKind::Service { .. } => KindName::Service,
            CheckKind::Command { .. } => KindName::Command,
            CheckKind::Agent { .. } => KindName::Agent,
            CheckKind::Always { .. } => KindName::Always,
            CheckKind::All(_) => KindName::All,
            CheckKind::Any(_) => KindName::Any,
            CheckKind::Other { name, .. } => return Err(name),
        })
    }

    /// Returns its name and those of all nested kinds.
    pub fn names(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> = self.parts().iter().flat_map(CheckKind::names).collect();
        names.extend([self.name(), self.plain().name()]);
        names
    }

    /// Returns the kind without its connection options.
    pub fn plain(&self) -> &CheckKind {
        match self {
            CheckKind::Connect(_, kind) => kind,
            kind => kind,
        }
    }

    pub fn options(&self) -> Option<&ConnectOptions> {
        match self {
            CheckKind::Connect(options, _) => Some(options),
            _ => None,
        }
    }

    /// Returns the address that overrides the server's.
    pub fn addr(&self) -> Option<IpAddr> {
        self.options()?.addr
    }

    /// Returns the direct parts of an `all` or `any`, and nothing for other kinds.
    pub fn parts(&self) -> &[CheckKind] {
        match self {
            CheckKind::All(parts) | CheckKind::Any(parts) => parts,
            _ => &[],
        }
    }

    /// Returns the simple kinds that it consists of, or itself.
    pub fn leaves(&self) -> Vec<&CheckKind> {
        if matches!(self, CheckKind::All(_) | CheckKind::Any(_)) {
            return self.parts().iter().flat_map(CheckKind::leaves).collect();
        }
        vec![self]
    }

    /// Whether the details of a combined check name this part as failed. They have the form
    /// `PART: CAUSE`, because the released records have no field for the part.
    pub fn is_blamed_in(&self, details: &str) -> bool {
        details.contains(&format!("{self}: "))
    }

    /// Returns a TCP check that must pass for this check to pass, if there is one.
    pub fn connects(&self) -> Option<CheckKind> {
        match self {
            CheckKind::Tcp { .. } => Some(self.clone()),
            CheckKind::Exchange { port, .. }
            | CheckKind::Tls { port, .. }
            | CheckKind::TlsHello { port, .. }
            | CheckKind::Http(HttpCheck { port, .. }) => Some(CheckKind::Tcp {
                port: *port,
                close: CheckClose::Rst,
            }),
            CheckKind::Connect(options, kind) if options.addr.is_none() => kind.connects(),
            CheckKind::All(parts) => parts.iter().find_map(CheckKind::connects),
            CheckKind::Any(parts) if parts.len() == 1 => parts[0].connects(),
            CheckKind::Connect(..)
            | CheckKind::Any(..)
            | CheckKind::Udp { .. }
            | CheckKind::Icmp
            | CheckKind::Service { .. }
            | CheckKind::Command { .. }
            | CheckKind::Agent { .. }
            | CheckKind::Always { .. }
            | CheckKind::Other { .. } => None,
        }
    }

    /// Returns a part that can run frequently because it opens no connection, and its interval. If
    /// that part fails, the whole check fails.
    pub fn quick(&self) -> Option<(CheckKind, Duration)> {
        const ASK_EVERY: Duration = Duration::from_millis(250);
        match self.plain() {
            CheckKind::Service { .. } => Some((self.clone(), ASK_EVERY)),
            CheckKind::All(parts) => {
                let services = parts
                    .iter()
                    .filter(|k| matches!(k, CheckKind::Service { .. }));
                let services: Vec<CheckKind> = services.cloned().collect();
                (!services.is_empty()).then_some((CheckKind::All(services), ASK_EVERY))
            }
            _ => None,
        }
    }

    /// Whether only the agent on the server's machine can run it.
    pub fn needs_local_agent(&self) -> bool {
        self.known_name().is_ok_and(KindName::needs_local_agent)
    }

    /// Returns the part that can run from `side`, if any. The other side evaluates the rest.
    pub fn seen_from(&self, side: ProbeOrigin) -> Option<CheckKind> {
        if side == ProbeOrigin::Node {
            return Some(self.clone());
        }
        match self {
            CheckKind::All(parts) => {
                let seen: Vec<CheckKind> = parts.iter().filter_map(|k| k.seen_from(side)).collect();
                (!seen.is_empty()).then_some(CheckKind::All(seen))
            }
            // A part that cannot run here may be the one that passes.
            CheckKind::Any(parts) => {
                let seen: Vec<CheckKind> = parts.iter().filter_map(|k| k.seen_from(side)).collect();
                (seen.len() == parts.len()).then_some(CheckKind::Any(seen))
            }
            kind if kind.needs_local_agent() => None,
            kind => Some(kind.clone()),
        }
    }

    /// Returns the port that overrides the server's.
    pub fn port(&self) -> Option<u16> {
        match self.plain() {
            CheckKind::Tcp { port, .. }
            | CheckKind::Exchange { port, .. }
            | CheckKind::Tls { port, .. }
            | CheckKind::TlsHello { port, .. }
            | CheckKind::Udp { port, .. } => *port,
            CheckKind::Http(http) => http.port,
            CheckKind::Agent { port } => Some(*port),
            CheckKind::Connect(..)
            | CheckKind::Icmp
            | CheckKind::Service { .. }
            | CheckKind::Command { .. }
            | CheckKind::Always { .. }
            | CheckKind::All(..)
            | CheckKind::Any(..)
            | CheckKind::Other { .. } => None,
        }
    }

    /// Whether the kind uses a port.
    pub fn has_a_port(&self) -> bool {
        self.plain().known_name().is_ok_and(KindName::has_a_port)
    }

    /// Builds the probe for a server. Returns `None` if a port is missing or the kind is unknown.
    pub fn probe(
        &self,
        address: IpAddr,
        server_port: Option<u16>,
        within: Duration,
    ) -> Option<Probe> {
        let can = |leaf: &CheckKind| match leaf {
            CheckKind::Other { .. } => false,
            leaf => !leaf.has_a_port() || leaf.port().or(server_port).is_some(),
        };
        let leaves = self.leaves();
        if leaves.is_empty() || !leaves.into_iter().all(can) {
            return None;
        }
        Some(Probe {
            kind: self.clone(),
            address,
            port: self.port().or(server_port).unwrap_or(0),
            within,
            connect_within: None,
            header: None,
        })
    }
}

/// For example `tcp 5022`, `http 80 /health` or `service spooler`.
impl fmt::Display for CheckKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let CheckKind::Connect(options, kind) = self {
            write!(f, "{kind}{}", if options.ssl { " ssl" } else { "" })?;
            return options.addr.map_or(Ok(()), |addr| write!(f, " at {addr}"));
        }
        f.write_str(self.name())?;
        if let Some(port) = self.port() {
            write!(f, " {port}")?;
        }
        match self {
            CheckKind::Http(http) => {
                write!(f, " {}", without_query(&http.path, || "...".to_owned()))
            }
            CheckKind::Service { name } => write!(f, " {name}"),
            CheckKind::Command { action } => write!(f, " {action}"),
            CheckKind::Always { up } => f.write_str(if *up { " up" } else { " down" }),
            CheckKind::All(parts) | CheckKind::Any(parts) => {
                f.write_str(" of")?;
                for (i, part) in parts.iter().enumerate() {
                    write!(f, "{} {part}", if i == 0 { "" } else { "," })?;
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHIN: Duration = Duration::from_secs(1);

    fn tcp(port: Option<u16>) -> CheckKind {
        CheckKind::Tcp {
            port,
            close: CheckClose::Rst,
        }
    }

    fn service() -> CheckKind {
        CheckKind::Service {
            name: "spooler".to_owned(),
        }
    }

    #[test]
    fn the_check_port_overrides_the_server_port() {
        let ip = IpAddr::from([10, 0, 0, 1]);
        let port =
            |kind: CheckKind, own: Option<u16>| kind.probe(ip, own, WITHIN).map(|p| p.to().port());
        assert_eq!(port(tcp(Some(1)), Some(2)), Some(1));
        assert_eq!(port(tcp(None), Some(2)), Some(2));
        assert_eq!(port(tcp(None), None), None);
        assert_eq!(port(CheckKind::from_record("later", ""), Some(2)), None);
        assert_eq!(
            port(CheckKind::Always { up: true }, None),
            Some(0),
            "none needed"
        );
        assert_eq!(port(CheckKind::Icmp, None), Some(0));
        let both = |own| CheckKind::All(vec![tcp(own), service()]);
        assert_eq!(port(both(None), None), None, "a part has no port");
        assert_eq!(port(both(Some(5)), None), Some(0), "each part has its own");
        assert_eq!(port(CheckKind::All(vec![]), Some(1)), None);
    }

    #[test]
    fn parts_use_their_own_ports() {
        let kind = CheckKind::Any(vec![tcp(Some(5)), tcp(None)]);
        let probe = kind.probe([10, 0, 0, 1].into(), Some(7), WITHIN).unwrap();
        let ports: Vec<u16> = probe.parts().map(|p| p.port).collect();
        assert_eq!(ports, [5, 7]);
    }

    #[test]
    fn the_vip_owner_runs_only_network_checks() {
        let far = |kind: CheckKind| kind.seen_from(ProbeOrigin::Owner);
        assert_eq!(far(tcp(Some(1))), Some(tcp(Some(1))));
        assert_eq!(far(service()), None);
        assert_eq!(
            far(CheckKind::All(vec![tcp(Some(1)), service()])),
            Some(CheckKind::All(vec![tcp(Some(1))]))
        );
        assert_eq!(far(CheckKind::All(vec![service()])), None);
        let either = CheckKind::Any(vec![tcp(Some(1)), service()]);
        assert_eq!(far(either.clone()), None, "the service may be what passes");
        let nested = CheckKind::All(vec![CheckKind::Icmp, either.clone()]);
        assert_eq!(
            far(nested.clone()),
            Some(CheckKind::All(vec![CheckKind::Icmp]))
        );
        assert_eq!(nested.seen_from(ProbeOrigin::Node), Some(nested));
    }

    #[test]
    fn display_lists_the_parts() {
        let http = HttpCheck {
            port: Some(80),
            path: "/health".to_owned(),
            ..HttpCheck::default()
        };
        let all = CheckKind::All(vec![tcp(Some(5022)), CheckKind::Http(http), service()]);
        assert_eq!(
            all.to_string(),
            "all of tcp 5022, http 80 /health, service spooler"
        );
        let names: Vec<&str> = all.names().into_iter().collect();
        assert_eq!(names, ["all", "http", "service", "tcp"]);
    }
}
