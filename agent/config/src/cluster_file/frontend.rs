//! `[[frontend]]`: listening ports, protocol mode, client limits and logging.

use super::KnownNames;
use super::backend::RawBackend;
use crate::bounded_list::BoundedList;
use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::{RawNames, RawNetworks};
use ha_core::base::network::Network;
use ha_core::base::time::format_duration;
use ha_core::model::check::CheckKind;
use ha_core::model::check::KindName;
use ha_core::model::{
    Backend, ClientLimit, ClusterConfig, ForwardFor, ForwardMode, Frontend, HttpMode, Mode,
    PortRange, Protocol, SessionLog,
};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use toml::Spanned;

pub(crate) const FRONTENDS_MAX: usize = 1024;
/// The total of ports and ranges in all frontends.
pub(crate) const LISTENERS_MAX: usize = 4096;
/// The limit for `accept_proxy`: each connection is compared with every entry.
const PROXY_NETWORKS_MAX: usize = 256;
const HTTPS_PORT: u16 = 443;
const TLS_REMEDY: &str = "use mode \"tcp\", which passes TLS through to the servers";

const NAMES_MAX: usize = 16;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawFrontend {
    /// Unique name.
    pub name: Spanned<String>,
    /// Name of the service for people, up to 63 characters. JSON and metrics use `name`.
    pub display_name: Option<Spanned<String>>,
    /// Name of a virtual IP, or a list.
    pub virtual_ip: Spanned<RawNames>,
    /// Ports and ranges: `[5012, "5014-5019", "udp/137"]`. Each port of an address can belong to
    /// one frontend.
    pub listeners: Spanned<BoundedList<Spanned<RawPorts>, LISTENERS_MAX>>,
    /// Backend or group that serves the clients.
    pub backend: Spanned<String>,
    /// Concurrent sessions, including UDP flows; 0 means no limit. Up to 1024 further clients wait
    /// for `queue_timeout` (the longest in a group) and are then reset. With `vip = "bind"`, TCP
    /// clients wait in the kernel's backlog. Default: `0`.
    pub maxconn: Option<Spanned<u32>>,
    /// Limits per client.
    pub limit: Option<RawLimit>,
    /// Idle timeout on the client side. 0 disables it. Default: `"35m"`.
    pub client_timeout: Option<ConfigDuration>,
    /// Unless 0, it replaces `client_timeout` once the server has half-closed and the client has
    /// received everything. Default: `0`.
    pub client_fin_timeout: Option<ConfigDuration>,
    /// TCP keepalive, 1s to 9h; 0 disables it. A client that is idle for this long is probed. The
    /// session ends after the same time again without a reply, or if the client acknowledges no
    /// data. Default: `"1m"`.
    pub keepalive: Option<Spanned<ConfigDuration>>,
    /// Idle timeout of a UDP flow, above 0. Default: `"30s"`.
    pub udp_timeout: Option<Spanned<ConfigDuration>>,
    /// `"tcp"` forwards bytes unchanged. `"http"` validates each request and adds the client
    /// address; it does not work with TLS. Default: `"tcp"`.
    pub mode: Option<Spanned<String>>,
    /// Networks whose clients are accepted. Default: all.
    pub allow: Option<Spanned<RawNetworks>>,
    /// Networks whose new connections are reset, regardless of `allow`. Open sessions continue.
    pub deny: Option<Spanned<RawNetworks>>,
    /// In HTTP mode, `"add"`, `"replace"` or `"keep"` the headers `X-Forwarded-For`,
    /// `X-Forwarded-Proto`, `X-Forwarded-Port` and `Forwarded`. Default: `"add"`.
    pub forwardfor: Option<Spanned<String>>,
    /// In HTTP mode, networks whose headers stay unchanged.
    pub forwardfor_except: Option<Spanned<RawNetworks>>,
    /// In HTTP mode, time for the request headers, counted from the previous response. 0 means
    /// `client_timeout`, which is the maximum. Default: `"10s"`.
    pub http_request_timeout: Option<Spanned<ConfigDuration>>,
    /// Up to 256 networks of proxies that must send a PROXY protocol header. All other clients are
    /// reset.
    pub accept_proxy: Option<Spanned<RawNetworks>>,
    /// Session log: `"tcplog"` writes a line per session, and `"httplog"` per request.
    /// Default: `"off"`.
    pub log: Option<Spanned<String>>,
    /// Share of sessions to log, from 1%. Default: `"100%"`.
    pub log_sample: Option<Spanned<String>>,
    /// Up to 16 DNS names that clients use. The status warns if one resolves to another address.
    pub names: Option<Spanned<RawNames>>,
    /// With `"direct"`, the kernel forwards the packets, and connections survive a failover.
    /// `apply` refuses keys that cannot work there, and notes those that it ignores.
    /// Default: `"proxy"`.
    pub forward: Option<Spanned<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawLimit {
    /// Concurrent sessions per client; 0 means no limit. Lowering it ends no session, and sessions
    /// that started without a limit are not counted. Default: a quarter of `sessions_max`.
    pub sessions: Option<Spanned<u32>>,
    /// New sessions per client in a sliding window of 1s to 1d: `"100/10s"`. Refused connections do
    /// not count. The count restarts after a failover, and for clients without a session once there
    /// are about 65 000 of them. Default: no limit.
    pub rate: Option<Spanned<String>>,
    /// IPv4 prefix length that identifies a client. Default: `32`.
    pub mask: Option<Spanned<u8>>,
    /// The same for IPv6. Default: `64`.
    pub mask6: Option<Spanned<u8>>,
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a port such as 515, or a range such as \"9100-9102\""
)]
pub enum RawPorts {
    One(i64),
    Text(String),
}

pub(crate) fn parse(checker: &mut Checker<'_>, f: &RawFrontend, known: &KnownNames) -> Frontend {
    let default = Frontend::default();
    let virtual_ips = parse_virtual_ips(checker, f, known);
    checker.require_known("frontend.backend", &f.backend, &known.targets, "backend");
    let mut listeners: Vec<PortRange> = Vec::new();
    let mut ports = PortMap::default();
    if f.listeners.get_ref().is_empty() {
        checker.problem(
            f.listeners.span().start,
            "frontend.listeners",
            "[]",
            "list at least one port, e.g. [5012, \"5014-5019\"]",
        );
    }
    for l in f.listeners.get_ref().iter() {
        match port_range(l.get_ref()) {
            Ok(range) => {
                if let Err((existing, ())) = ports.take(range, ()) {
                    checker.problem(
                        l.span().start,
                        "frontend.listeners",
                        format!("{range}, which overlaps {existing}"),
                        "list each port once",
                    );
                }
                listeners.push(range);
            }
            Err(found) => checker.problem(
                l.span().start,
                "frontend.listeners",
                found,
                "write a port (1 to 65535) or a range such as \"5014-5019\"; for UDP, \"udp/137\" or \"udp/5000-5010\"",
            ),
        }
    }
    listeners.sort_unstable();
    let client_timeout = f.client_timeout.map_or(default.client_timeout, |d| d.0);
    check_request_timeout(checker, f, client_timeout);
    let mode = parse_mode(checker, f);
    Frontend {
        name: f.name.get_ref().clone(),
        virtual_ips,
        listeners,
        backend: f.backend.get_ref().clone(),
        maxconn: f.maxconn.as_ref().map_or(default.maxconn, |n| *n.get_ref()),
        limit: parse_limit(checker, f.limit.as_ref()),
        client_timeout,
        client_fin_timeout: f
            .client_fin_timeout
            .map_or(default.client_fin_timeout, |d| d.0),
        keepalive: checker.keepalive(
            "frontend.keepalive",
            f.keepalive.as_ref(),
            default.keepalive,
        ),
        allow: checker.optional_networks("frontend.allow", f.allow.as_ref()),
        deny: checker.optional_networks("frontend.deny", f.deny.as_ref()),
        mode,
        accept_proxy: parse_accept_proxy(checker, f),
        udp_timeout: checker.positive(
            "frontend.udp_timeout",
            f.udp_timeout.as_ref(),
            default.udp_timeout,
        ),
        log: parse_log(checker, f, mode),
        log_sample: parse_log_sample(checker, f).unwrap_or(default.log_sample),
        names: parse_names(checker, f),
        forward: checker.choice(
            "frontend.forward",
            f.forward.as_ref(),
            &ForwardMode::ALL.map(|m| (m.word(), m)),
            default.forward,
        ),
        forwardfor_except: checker
            .optional_networks("frontend.forwardfor_except", f.forwardfor_except.as_ref()),
    }
}

fn parse_limit(checker: &mut Checker<'_>, raw: Option<&RawLimit>) -> ClientLimit {
    let default = ClientLimit::default();
    let Some(raw) = raw else { return default };
    let (mask, mask6) = (raw.mask.as_ref(), raw.mask6.as_ref());
    ClientLimit {
        sessions: raw.sessions.as_ref().map(|n| *n.get_ref()),
        rate: raw
            .rate
            .as_ref()
            .and_then(|r| checker.rate("frontend.limit.rate", r)),
        mask_v4: checker.leading_bits("frontend.limit.mask", mask, 32, default.mask_v4),
        mask_v6: checker.leading_bits("frontend.limit.mask6", mask6, 128, default.mask_v6),
    }
}

/// The list must be non-empty, and its names distinct and defined.
fn parse_virtual_ips(
    checker: &mut Checker<'_>,
    f: &RawFrontend,
    known: &KnownNames,
) -> Vec<String> {
    let (key, span) = ("frontend.virtual_ip", f.virtual_ip.span());
    let names = f.virtual_ip.get_ref().all();
    if names.is_empty() {
        let remedy = "list at least one, e.g. [\"print\", \"print6\"]";
        checker.problem(span.start, key, "[]", remedy);
    }
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let found = format!("{name:?} twice");
            checker.problem(span.start, key, found, "list each virtual_ip once");
        }
        let name = Spanned::new(span.clone(), name.clone());
        checker.require_known(key, &name, &known.virtual_ips, "virtual_ip");
    }
    names.to_vec()
}

fn parse_mode(checker: &mut Checker<'_>, f: &RawFrontend) -> Mode {
    let words = [("tcp", false), ("http", true)];
    let http = checker.choice("frontend.mode", f.mode.as_ref(), &words, false);
    let default = HttpMode::default();
    let words = ForwardFor::ALL.map(|f| (f.word(), f));
    let settings = HttpMode {
        forwardfor: checker.choice(
            "frontend.forwardfor",
            f.forwardfor.as_ref(),
            &words,
            default.forwardfor,
        ),
        request_timeout: f
            .http_request_timeout
            .as_ref()
            .map_or(default.request_timeout, |s| s.get_ref().0),
    };
    if http {
        return Mode::Http(settings);
    }
    let forwardfor = f.forwardfor.as_ref().map(|s| s.span().start);
    let timeout = f.http_request_timeout.as_ref().map(|s| s.span().start);
    let except = f.forwardfor_except.as_ref().map(|s| s.span().start);
    for (key, at) in [
        ("frontend.forwardfor", forwardfor),
        ("frontend.forwardfor_except", except),
        ("frontend.http_request_timeout", timeout),
    ] {
        if let Some(at) = at {
            let remedy = "add `mode = \"http\"`, or remove this line";
            checker.problem(at, key, "an HTTP key in mode \"tcp\"", remedy);
        }
    }
    Mode::Tcp
}

fn parse_accept_proxy(checker: &mut Checker<'_>, f: &RawFrontend) -> Vec<Network> {
    let (key, Some(raw)) = ("frontend.accept_proxy", &f.accept_proxy) else {
        return Vec::new();
    };
    let (at, texts) = (raw.span().start, raw.get_ref().all());
    if texts.is_empty() || texts.len() > PROXY_NETWORKS_MAX {
        let remedy = format!(
            "list 1 to {PROXY_NETWORKS_MAX} addresses or networks, e.g. [\"10.0.0.5\"], or remove the key"
        );
        checker.problem(at, key, format!("{} networks", texts.len()), remedy);
    }
    let mut networks = Vec::new();
    for text in texts.iter().take(PROXY_NETWORKS_MAX) {
        match text.parse::<Network>() {
            Ok(network) => networks.push(network),
            Err(why) => checker.problem(
                at,
                key,
                format!("{text:?}, which {why}"),
                "write an address or a network, e.g. \"10.0.0.5\" or \"10.9.0.0/16\"",
            ),
        }
    }
    networks.sort_unstable();
    networks.dedup();
    networks
}

/// An `http_request_timeout` above the client's idle timeout would never expire.
fn check_request_timeout(checker: &mut Checker<'_>, f: &RawFrontend, idle: Duration) {
    let Some(found) = &f.http_request_timeout else {
        return;
    };
    let ConfigDuration(timeout) = *Spanned::get_ref(found);
    if !idle.is_zero() && timeout > idle {
        checker.problem(
            found.span().start,
            "frontend.http_request_timeout",
            format!("{}, longer than client_timeout", format_duration(timeout)),
            format!(
                "use at most {}, or 0 to apply only client_timeout",
                format_duration(idle)
            ),
        );
    }
}

fn parse_log(checker: &mut Checker<'_>, f: &RawFrontend, mode: Mode) -> SessionLog {
    let words = [SessionLog::Off, SessionLog::Tcp, SessionLog::Http].map(|l| (l.word(), l));
    let log = checker.choice(
        "frontend.log",
        f.log.as_ref(),
        &words,
        SessionLog::default(),
    );
    if let Some(found) = &f.log
        && (log, mode) == (SessionLog::Http, Mode::Tcp)
    {
        let remedy = "use \"tcplog\", or add `mode = \"http\"` so that requests are parsed";
        checker.problem(
            found.span().start,
            "frontend.log",
            "\"httplog\" in mode \"tcp\"",
            remedy,
        );
    }
    log
}

fn parse_log_sample(checker: &mut Checker<'_>, f: &RawFrontend) -> Option<u8> {
    let found = f.log_sample.as_ref()?;
    let percent = found.get_ref().strip_suffix('%');
    let percent = percent.and_then(|p| p.parse().ok());
    let percent = percent.filter(|p| (1..=100).contains(p));
    if percent.is_none() {
        let (at, found) = (found.span().start, format!("{:?}", found.get_ref()));
        let remedy = "use \"1%\" to \"100%\"; `log = \"off\"` disables the log";
        checker.problem(at, "frontend.log_sample", found, remedy);
    }
    percent
}

fn parse_names(checker: &mut Checker<'_>, f: &RawFrontend) -> Vec<String> {
    let Some(found) = &f.names else {
        return Vec::new();
    };
    let (at, names) = (found.span().start, found.get_ref().all().to_vec());
    if names.len() > NAMES_MAX {
        let remedy = "list at most 16, starting with the names that most clients use";
        checker.problem(at, "frontend.names", names.len(), remedy);
        return Vec::new();
    }
    for name in names.iter().filter(|name| !is_host(name)) {
        let remedy = "write the DNS name that clients use, e.g. \"print.example.org\"";
        checker.problem(at, "frontend.names", format!("{name:?}"), remedy);
    }
    names
}

/// Reports frontends that listen on the same port of the same virtual IP.
pub(crate) fn check_port_overlap(
    checker: &mut Checker<'_>,
    raw: &[RawFrontend],
    frontends: &[Frontend],
) {
    let mut taken: BTreeMap<&str, PortMap<usize>> = BTreeMap::new();
    let each = frontends.iter().zip(raw).enumerate();
    let each = each.flat_map(|(i, (f, raw))| f.virtual_ips.iter().map(move |v| (i, f, raw, v)));
    for (index, f, raw, virtual_ip) in each {
        let ports = taken.entry(virtual_ip).or_default();
        let took = f.listeners.iter().map(|b| (*b, ports.take(*b, index)));
        let twice: Vec<_> = took
            .filter_map(|(b, took)| Some((b, took.err()?)))
            .filter(|(_, (_, owner))| *owner != index)
            .collect();
        // One problem per frontend is enough.
        if let Some((b, (a, owner))) = twice.first() {
            let found = format!(
                "{b} on virtual_ip {virtual_ip}, where frontend {} already listens on {a}",
                frontends[*owner].name
            );
            checker.problem(
                raw.listeners.span().start,
                "frontend.listeners",
                found,
                "assign each port of a virtual IP to one frontend",
            );
        }
    }
}

/// Validates frontends against their backends: HTTP mode cannot parse TLS or UDP, PROXY headers
/// need TCP, and `server_close` needs HTTP mode.
pub(crate) fn check_http_mode(
    checker: &mut Checker<'_>,
    raw: &[RawFrontend],
    raw_backends: &[RawBackend],
    config: &ClusterConfig,
) {
    let mut reached: BTreeSet<&str> = BTreeSet::new();
    let backends = config.backends.iter();
    let by_name: BTreeMap<&str, &Backend> = backends.map(|b| (b.name.as_str(), b)).collect();
    for (f, raw) in config.frontends.iter().zip(raw) {
        let has_udp = f.listeners.iter().any(|l| l.protocol == Protocol::Udp);
        if let Some(found) = raw.accept_proxy.as_ref().filter(|_| has_udp) {
            checker.problem(
                found.span().start,
                "frontend.accept_proxy",
                "PROXY headers on a UDP port",
                "move the UDP ports to a separate frontend",
            );
        }
        if f.mode == Mode::Tcp {
            continue;
        }
        let at = raw.mode.as_ref().map_or(0, |m| m.span().start);
        if f.listeners
            .iter()
            .any(|l| l.contains(Protocol::Tcp, HTTPS_PORT))
        {
            let found = format!("\"http\" on port {HTTPS_PORT}, which carries TLS");
            checker.problem(at, "frontend.mode", found, TLS_REMEDY);
        }
        if f.listeners.iter().any(|l| l.protocol == Protocol::Udp) {
            let found = "\"http\" on a UDP port";
            let remedy = "move the UDP ports to a separate frontend";
            checker.problem(at, "frontend.mode", found, remedy);
        }
        for name in config.backends_behind(f) {
            reached.insert(name);
            if let Some(why) = by_name.get(name).and_then(|b| tls_evidence(b)) {
                let found = format!("\"http\" in front of backend {name}, {why}");
                checker.problem(at, "frontend.mode", found, TLS_REMEDY);
            }
        }
    }
    for raw in raw_backends {
        if let Some(close) = &raw.server_close
            && *close.get_ref()
            && !reached.contains(raw.name.get_ref().as_str())
        {
            checker.problem(
                close.span().start,
                "backend.server_close",
                "true, but no frontend in mode \"http\" uses this backend",
                "add `mode = \"http\"` to a frontend of this backend, or remove this line",
            );
        }
    }
}

/// Returns the reason to believe that a backend's servers use TLS, if there is one.
fn tls_evidence(backend: &Backend) -> Option<String> {
    if let Some(s) = backend.servers.iter().find(|s| s.port == Some(HTTPS_PORT)) {
        return Some(format!("whose server {} has port {HTTPS_PORT}", s.name));
    }
    let of_servers = backend.servers.iter().filter_map(|s| s.check.as_ref());
    let checks = backend.check.as_ref().into_iter().chain(of_servers);
    let leaves = checks.flat_map(|c| c.kind.leaves());
    let mut kinds = leaves.map(CheckKind::plain).map(CheckKind::name);
    let kind = kinds
        .find(|kind| KindName::from_word(kind).is_some_and(KindName::completes_tls_handshake))?;
    Some(format!("which is checked by {kind}"))
}

/// Parses a port or range, which is TCP unless it has a protocol prefix. The error is the invalid
/// value.
pub(crate) fn port_range(raw: &RawPorts) -> Result<PortRange, String> {
    let port = |n: i64| u16::try_from(n).ok().filter(|p| *p > 0);
    match raw {
        RawPorts::One(n) => port(*n).map(PortRange::tcp).ok_or_else(|| n.to_string()),
        RawPorts::Text(text) => {
            let (protocol, ports) = text.split_once('/').unwrap_or(("tcp", text));
            let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
            let parse = |s: &str| s.trim().parse::<i64>().ok().and_then(port);
            match (Protocol::from_word(protocol), parse(first), parse(last)) {
                (Some(protocol), Some(first), Some(last)) if first <= last => Ok(PortRange {
                    protocol,
                    first,
                    last,
                }),
                _ => Err(format!("{text:?}")),
            }
        }
    }
}

/// Accepts a host name as it appears in certificates, but not an IP address.
fn is_host(name: &str) -> bool {
    let label = |label: &str| {
        let inner = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
        (1..=63).contains(&label.len())
            && label.chars().all(inner)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    name.len() <= 253
        && name.split('.').all(label)
        && !name.chars().all(|c| c.is_ascii_digit() || c == '.')
}

/// Disjoint port ranges, each with an owner.
pub(crate) struct PortMap<T>(BTreeMap<(Protocol, u16), (PortRange, T)>);

impl<T> Default for PortMap<T> {
    fn default() -> Self {
        PortMap(BTreeMap::new())
    }
}

impl<T: Copy> PortMap<T> {
    /// Adds a range, or returns the existing range that overlaps it.
    pub(crate) fn take(&mut self, range: PortRange, owner: T) -> Result<(), (PortRange, T)> {
        let last = (range.protocol, range.last);
        match self.0.range(..=last).next_back() {
            Some((_, (taken, has))) if taken.overlaps(range) => Err((*taken, *has)),
            _ => {
                self.0.insert((range.protocol, range.first), (range, owner));
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::parse_cluster;
    use ha_core::model::{ClientLimit, Frontend, Protocol, Rate};
    use std::time::Duration;

    fn frontend(listeners: &str, line: &str) -> Result<Frontend, String> {
        let text = format!(
            "[[virtual_ip]]\nname = \"print\"\naddress = \"10.0.0.100/24\"\n\
             [[frontend]]\nname = \"f\"\nvirtual_ip = \"print\"\nlisteners = {listeners}\nbackend = \"b\"\n{line}\n\
             [[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\n"
        );
        parse_cluster("c", &text)
            .map(|parsed| parsed.config.frontends[0].clone())
            .map_err(|problems| format!("{:?}", problems.0))
    }

    fn limit(line: &str) -> Result<ClientLimit, String> {
        frontend("[5012]", line).map(|f| f.limit)
    }

    #[test]
    fn listeners_default_to_tcp() {
        let read = |listeners: &str| {
            let shown = |f: Frontend| f.listeners.iter().map(ToString::to_string).collect();
            frontend(listeners, "").map(shown)
        };
        for (written, read_as) in [
            (
                "[\"udp/138\", 445, \"udp/137\", 139]",
                "139,445,udp/137,udp/138",
            ),
            (
                "[\"udp/5000-5010\", \"tcp/53\", \"udp/53\"]",
                "53,udp/53,udp/5000-5010",
            ),
            ("[\"1-65535\", \"udp/1-65535\"]", "1-65535,udp/1-65535"),
        ] {
            let found: Vec<String> = read(written).unwrap();
            assert_eq!(found.join(","), read_as, "{written}");
        }
        for (written, word) in [
            ("[\"udp/0\"]", "udp/0"),
            ("[\"udp/70000\"]", "udp/70000"),
            ("[\"udp/\"]", "udp/"),
            ("[\"udp\"]", "udp/137"),
            ("[\"UDP/137\"]", "UDP/137"),
            ("[\"sctp/137\"]", "sctp/137"),
            ("[\"137/udp\"]", "137/udp"),
            ("[\"udp/139-137\"]", "139-137"),
            ("[\"udp/137\", \"udp/130-140\"]", "overlaps udp/137"),
        ] {
            let found = read(written).unwrap_err();
            assert!(found.contains(word), "{written}: {found}");
        }
    }

    #[test]
    fn udp_timeout_must_be_positive() {
        let timeout = |line: &str| frontend("[\"udp/137\"]", line).map(|f| f.udp_timeout);
        assert_eq!(timeout(""), Ok(Duration::from_secs(30)));
        let minute = Ok(Duration::from_secs(60));
        assert_eq!(timeout("udp_timeout = \"1m\""), minute);
        let found = timeout("udp_timeout = 0").unwrap_err();
        assert!(found.contains("frontend.udp_timeout"), "{found}");
        assert_eq!(Protocol::default(), Protocol::Tcp);
    }

    #[test]
    fn client_limits_are_validated() {
        assert_eq!(limit(""), Ok(ClientLimit::default()));
        assert_eq!(limit("limit = {}"), Ok(ClientLimit::default()));
        assert_eq!(limit("limit = { sessions = 0 }"), Ok(ClientLimit::NONE));
        let whole = ClientLimit {
            sessions: Some(200),
            rate: Some(Rate {
                count: 100,
                per: Duration::from_secs(10),
            }),
            mask_v4: 24,
            mask_v6: 128,
        };
        let line = "limit = { sessions = 200, rate = \"100/10s\", mask = 24, mask6 = 128 }";
        assert_eq!(limit(line), Ok(whole));
        for (line, word) in [
            ("limit = { mask = 33 }", "frontend.limit.mask"),
            ("limit = { mask6 = 129 }", "frontend.limit.mask6"),
            ("limit = { sessions = -1 }", "-1"),
            ("limit = { hosts = 1 }", "hosts"),
            ("limit = { rate = \"100\" }", "100/10s"),
            ("limit = { rate = \"0/10s\" }", "0/10s"),
            ("limit = { rate = \"10/25h\" }", "1s to 1d"),
            ("limit = { rate = \"10/5ms\" }", "1s to 1d"),
            ("limit = { rate = \"-1/5s\" }", "-1/5s"),
        ] {
            let found = limit(line).unwrap_err();
            assert!(found.contains(word), "{line}: {found}");
        }
    }
}
