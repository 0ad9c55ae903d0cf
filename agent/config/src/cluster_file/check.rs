//! `[backend.check]`, and `check` of a server: the kind of health check and its schedule.

use super::check_connect::{self, RawVerifyHost};
use super::notify::parse_secret_name;
use crate::bounded_list::BoundedList;
use crate::problems::Checker;
use crate::secret_values::is_secret_value;
use crate::units::ConfigDuration;
use ha_core::base::hex;
use ha_core::model::check::{
    CheckClose, CheckKind, ExchangeStep, HttpCheck, HttpsCheck, KindName, ProbeOrigin,
    WITHIN_DEFAULT, WITHIN_MAX,
};
use ha_core::model::secrets::PLACEHOLDER;
use ha_core::model::{AgentCheck, Check, SeenBy};
use serde::Deserialize;
use std::net::IpAddr;
use toml::Spanned;

/// The limit for the parts of an `all` or `any`, and for the steps of an exchange.
pub const PARTS_MAX: usize = 16;
/// Allows `all` of `any`, or `any` of `all`.
const NESTED_MAX: usize = 2;
/// The maximum bytes sent in one step.
const SEND_MAX: usize = 4096;
/// HAProxy's limit for `spread-checks`.
const SPREAD_MAX: u8 = 50;

/// The options of a kind, or `None` if no key of the file selects it.
pub const fn kind_options(kind: KindName) -> Option<&'static [&'static str]> {
    Some(match kind {
        KindName::Tcp => &["close", "send_proxy"],
        KindName::Exchange => &[
            "steps",
            "send",
            "send_hex",
            "expect",
            "within",
            "send_proxy",
            "ssl",
            "sni",
            "verify",
            "ca_file",
            "verifyhost",
        ],
        KindName::Http => &[
            "method",
            "path",
            "secret",
            "secret_value",
            "host",
            "status",
            "expect",
            "send_proxy",
        ],
        KindName::Https => &[
            "method",
            "path",
            "secret",
            "secret_value",
            "host",
            "status",
            "expect",
            "verify",
            "sni",
            "ca_file",
            "verifyhost",
            "send_proxy",
        ],
        KindName::Tls => &[
            "sni",
            "days",
            "verify",
            "ca_file",
            "verifyhost",
            "send_proxy",
        ],
        KindName::TlsHello => &["sni", "send_proxy"],
        KindName::Udp => &["send", "send_hex", "expect"],
        KindName::Icmp
        | KindName::Service
        | KindName::Command
        | KindName::Always
        | KindName::All
        | KindName::Any => &[],
        KindName::Agent | KindName::Connect => return None,
    })
}

/// Boxed, because a check is large and most servers have none.
pub type SpannedCheck = Spanned<Box<RawCheck>>;

/// The keys that are set, with their byte offsets.
pub type PresentKeys = Vec<(&'static str, usize)>;

macro_rules! present {
    ($raw:ident: $($key:ident),* $(,)?) => {
        [$((stringify!($key), $raw.$key.as_ref().map(|v| v.span().start))),*]
            .into_iter()
            .filter_map(|(name, at)| Some((name, at?)))
            .collect()
    };
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawCheck {
    // Kinds.
    /// Port that must accept a connection.
    pub tcp: Option<Spanned<u16>>,
    /// Port that must answer `send` with `expect`.
    pub exchange: Option<Spanned<u16>>,
    /// Port that must answer an HTTP request with `status` and `expect`.
    pub http: Option<Spanned<u16>>,
    /// The same over TLS.
    pub https: Option<Spanned<u16>>,
    /// Port that must complete a TLS handshake.
    pub tls: Option<Spanned<u16>>,
    /// Port that must answer a TLS hello with a hello or an alert.
    pub tls_hello: Option<Spanned<u16>>,
    /// Port that must answer `send` with `expect`. Without `expect`, it passes unless ICMP reports
    /// the port closed within 300 ms.
    pub udp: Option<Spanned<u16>>,
    /// With `true`, the machine must answer a ping.
    pub icmp: Option<Spanned<bool>>,
    /// Windows service or systemd unit that must run on the server's `node`.
    pub service: Option<Spanned<String>>,
    /// Action that must exit with 0 on the server's `node`.
    pub command: Option<Spanned<String>>,
    /// Fixed result: `"up"` or `"down"`.
    pub always: Option<Spanned<String>>,
    /// List of up to 16 concurrent checks that must all pass. Lists can be nested once.
    pub all: Option<Spanned<BoundedList<SpannedCheck, PARTS_MAX>>>,
    /// Like `all`, but one must pass.
    pub any: Option<Spanned<BoundedList<SpannedCheck, PARTS_MAX>>>,
    // Options of the kinds.
    /// How `tcp` closes: `"rst"` or `"fin"`. Default: `"rst"`.
    pub close: Option<Spanned<String>>,
    /// For a longer `exchange`: a list of tables with `send`, `send_hex`, `expect` and `within`.
    pub steps: Option<Spanned<BoundedList<Spanned<RawStep>, PARTS_MAX>>>,
    /// Text to send.
    pub send: Option<Spanned<String>>,
    /// In place of `send`: bytes in hexadecimal.
    pub send_hex: Option<Spanned<String>>,
    /// Regular expression that can match anywhere in the response, or in the first 64 KiB of an
    /// HTTP body.
    pub expect: Option<Spanned<String>>,
    /// Bytes that `exchange` searches, up to 65536. Default: `4096`.
    pub within: Option<Spanned<u32>>,
    /// HTTP method. Default: `"GET"`.
    pub method: Option<Spanned<String>>,
    /// HTTP path. Default: `"/"`.
    pub path: Option<Spanned<String>>,
    /// Name of the secret whose value replaces `{secret}` in `path`.
    pub secret: Option<Spanned<String>>,
    /// In place of `secret`: the value itself. The cluster stores it as a secret, and keeps only
    /// that secret's name in the configuration.
    pub secret_value: Option<Spanned<String>>,
    /// HTTP `Host` header. Default: the address.
    pub host: Option<Spanned<String>>,
    /// HTTP status, range, or a list of them. Default: `"200-399"`.
    pub status: Option<Spanned<RawStatuses>>,
    /// Verify the certificate's chain, dates and name against the system CA trust store. An unknown
    /// issuer reloads the store, at most once a minute. Default: `false`.
    pub verify: Option<Spanned<bool>>,
    /// Server name in the TLS handshake. Default: `host`.
    pub sni: Option<Spanned<String>>,
    /// If the certificate expires sooner, `tls` passes with a note in the status. Default: `14`.
    pub days: Option<Spanned<u16>>,
    /// PROXY protocol header: `"off"`, `"v1"` or `"v2"`. Default: the backend's, on ports with
    /// client traffic.
    pub send_proxy: Option<Spanned<String>>,
    /// Run `exchange` inside TLS. Default: `false`.
    pub ssl: Option<Spanned<bool>>,
    /// Verify against these CA or self-signed certificates, in PEM, DER or PKCS #7. Every node
    /// needs the file at this absolute path, and reloads it when it changes.
    pub ca_file: Option<Spanned<String>>,
    /// Name that the certificate must have, or `false` for any. The common name counts only without
    /// alternative names and name constraints. Default: `sni`, or the address.
    pub verifyhost: Option<Spanned<RawVerifyHost>>,
    // Schedule and origin.
    /// Port of an additional agent check, on which the server reports its own state.
    pub agent: Option<Spanned<u16>>,
    /// Interval of the agent check. Default: `"2s"`.
    pub agent_inter: Option<Spanned<ConfigDuration>>,
    /// Interval while the server is fully up. Default: `"2s"`.
    #[serde(alias = "interval", alias = "probe_interval")]
    pub inter: Option<Spanned<ConfigDuration>>,
    /// Interval while the state is changing. Default: `inter`.
    pub fastinter: Option<Spanned<ConfigDuration>>,
    /// Interval while the server is fully down. Default: `inter`.
    #[serde(alias = "pass_detect_interval", alias = "passdetect_interval")]
    pub downinter: Option<Spanned<ConfigDuration>>,
    /// Timeout of one check. Default: `inter`.
    #[serde(alias = "receive")]
    pub timeout: Option<Spanned<ConfigDuration>>,
    /// Separate timeout for the TCP connection and its TLS handshake. If it is set, `timeout`
    /// starts once the check is connected, like HAProxy's `timeout check`.
    /// `tcp` and `tls` then use only this timeout. Kinds without a TCP connection ignore it.
    pub connect_timeout: Option<Spanned<ConfigDuration>>,
    /// Consecutive passes that mark the server up, 1 to 1000. Default: `2`.
    #[serde(alias = "pass_detect_count", alias = "passdetect_count")]
    pub rise: Option<Spanned<u16>>,
    /// Consecutive failures that mark the server down, 1 to 1000. Default: `3`.
    #[serde(alias = "fail_detect_count", alias = "faildetect")]
    pub fall: Option<Spanned<u16>>,
    /// Random variation of each interval, up to 50%. First checks are always 7 ms apart.
    /// Default: `"0%"`.
    pub spread: Option<Spanned<String>>,
    /// Whose results count: the server's `"node"`, the VIP owner (`"holder"`), or `"both"`.
    /// Default: `"both"`.
    pub seen_by: Option<Spanned<String>>,
    /// IP address to check. A part of `all` or `any` can have its own. Default: the server's.
    pub addr: Option<Spanned<String>>,
}

impl RawCheck {
    /// The kinds whose keys are set, with their byte offsets. A valid check has at most one.
    fn kinds(&self) -> Vec<(KindName, usize)> {
        let present = |kind: &KindName| {
            let span = match kind {
                KindName::Tcp => self.tcp.as_ref()?.span(),
                KindName::Exchange => self.exchange.as_ref()?.span(),
                KindName::Http => self.http.as_ref()?.span(),
                KindName::Https => self.https.as_ref()?.span(),
                KindName::Tls => self.tls.as_ref()?.span(),
                KindName::TlsHello => self.tls_hello.as_ref()?.span(),
                KindName::Udp => self.udp.as_ref()?.span(),
                KindName::Icmp => self.icmp.as_ref()?.span(),
                KindName::Service => self.service.as_ref()?.span(),
                KindName::Command => self.command.as_ref()?.span(),
                KindName::Always => self.always.as_ref()?.span(),
                KindName::All => self.all.as_ref()?.span(),
                KindName::Any => self.any.as_ref()?.span(),
                KindName::Agent | KindName::Connect => return None,
            };
            Some((*kind, span.start))
        };
        KindName::KNOWN.iter().filter_map(present).collect()
    }

    pub fn options(&self) -> PresentKeys {
        present!(
            self: close, steps, send, send_hex, expect, within, method, path, host, status, verify, sni, days,
            send_proxy, ssl, ca_file, verifyhost, secret, secret_value,
        )
    }

    /// The keys that only the outermost check may have.
    pub fn schedule(&self) -> PresentKeys {
        present!(
            self: agent, agent_inter, inter, fastinter, downinter, timeout, rise, fall, spread, seen_by,
            connect_timeout,
        )
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawStep {
    pub send: Option<Spanned<String>>,
    pub send_hex: Option<Spanned<String>>,
    pub expect: Option<Spanned<String>>,
    pub within: Option<Spanned<u32>>,
}

/// HTTP statuses: `200`, `"200-399"`, or a list of these.
#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a status, a range or a list of them, such as [\"200-399\", 401]"
)]
pub enum RawStatuses {
    Several(Vec<RawStatus>),
    One(RawStatus),
}

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a status such as 200, or a range such as \"200-399\""
)]
pub enum RawStatus {
    Number(u16),
    Range(String),
}

/// The properties of a server that decide whether a check can run against it.
#[derive(Clone, Copy)]
pub(crate) struct CheckTarget<'a> {
    pub name: &'a str,
    pub has_port: bool,
    pub on_a_node: bool,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    spanned: &SpannedCheck,
    servers: &[CheckTarget<'_>],
) -> Check {
    let raw = spanned.get_ref();
    let default = Check::default();
    let inter = checker.positive("backend.check.inter", raw.inter.as_ref(), default.inter);
    let kind = parse_kind(checker, spanned, 0);
    let seen_by = parse_seen_by(checker, raw, &kind);
    let check = Check {
        kind,
        inter,
        fastinter: checker.positive("backend.check.fastinter", raw.fastinter.as_ref(), inter),
        downinter: checker.positive("backend.check.downinter", raw.downinter.as_ref(), inter),
        timeout: checker.positive("backend.check.timeout", raw.timeout.as_ref(), inter),
        connect_timeout: raw
            .connect_timeout
            .as_ref()
            .map(|found| checker.positive("backend.check.connect_timeout", Some(found), inter)),
        rise: parse_count(
            checker,
            "backend.check.rise",
            raw.rise.as_ref(),
            default.rise,
        ),
        fall: parse_count(
            checker,
            "backend.check.fall",
            raw.fall.as_ref(),
            default.fall,
        ),
        spread: raw
            .spread
            .as_ref()
            .map_or(default.spread, |s| parse_spread(checker, s)),
        seen_by,
        addr: raw.addr.as_ref().and_then(|a| parse_addr(checker, a)),
        agent: parse_agent(checker, raw.agent.as_ref(), raw.agent_inter.as_ref()),
    };
    check_targets(checker, spanned.span().start, &check, servers);
    check
}

fn parse_seen_by(checker: &mut Checker<'_>, raw: &RawCheck, kind: &CheckKind) -> SeenBy {
    let words = [SeenBy::Both, SeenBy::Node, SeenBy::Owner].map(|s| (s.word(), s));
    let found = raw.seen_by.as_ref();
    let seen_by = checker.choice("backend.check.seen_by", found, &words, SeenBy::default());
    if let Some(found) = found
        && seen_by == SeenBy::Owner
        && let Some(leaf) = kind.leaves().into_iter().find(|k| k.needs_local_agent())
    {
        checker.problem(
            found.span().start,
            "backend.check.seen_by",
            format!("\"holder\", but only the agent on the server's node can run the check {leaf}"),
            "use \"both\" or \"node\"",
        );
    }
    seen_by
}

/// Verifies that the check can run against each of `servers`.
fn check_targets(checker: &mut Checker<'_>, at: usize, check: &Check, servers: &[CheckTarget<'_>]) {
    let leaves = check.kind.leaves();
    let no_port = leaves.iter().any(|k| k.has_a_port() && k.port().is_none());
    if no_port && let Some(s) = servers.iter().find(|s| !s.has_port) {
        checker.problem(
            at,
            "backend.check",
            format!("no port in the check or in server {}", s.name),
            "add the port to the check, e.g. `tcp = 5022`",
        );
    }
    let needs_agent = check.seen_by == SeenBy::Node
        || check.kind.seen_from(ProbeOrigin::Owner).is_none()
        || leaves.iter().any(|k| k.needs_local_agent());
    if needs_agent && let Some(s) = servers.iter().find(|s| !s.on_a_node) {
        checker.problem(
            at,
            "backend.check",
            format!(
                "{}, which needs an agent on the server's machine, but server {} is not on a node",
                check.kind, s.name
            ),
            "give the server a `node`, or use a network check",
        );
    }
}

fn parse_spread(checker: &mut Checker<'_>, found: &Spanned<String>) -> u8 {
    let percent = found.get_ref().strip_suffix('%');
    let percent = percent.and_then(|p| p.parse::<u8>().ok());
    percent.filter(|p| *p <= SPREAD_MAX).unwrap_or_else(|| {
        checker.invalid(
            "backend.check.spread",
            found,
            "use \"0%\" to \"50%\", the random variation of the check interval",
        );
        0
    })
}

pub(super) fn parse_addr(checker: &mut Checker<'_>, found: &Spanned<String>) -> Option<IpAddr> {
    let address = found.get_ref().parse().ok();
    if address.is_none() {
        checker.invalid(
            "backend.check.addr",
            found,
            "write an IP address without a port, e.g. \"10.0.0.40\"",
        );
    }
    address
}

fn parse_agent(
    checker: &mut Checker<'_>,
    port: Option<&Spanned<u16>>,
    inter: Option<&Spanned<ConfigDuration>>,
) -> Option<AgentCheck> {
    let every = checker.positive("backend.check.agent_inter", inter, Check::default().inter);
    let Some(port) = port else {
        if let Some(inter) = inter {
            checker.problem(
                inter.span().start,
                "backend.check.agent_inter",
                "an interval without `agent`",
                "add `agent = PORT`, the port on which the servers report their state",
            );
        }
        return None;
    };
    let port = checker.port("backend.check.agent", port);
    Some(AgentCheck {
        port: port.unwrap_or(1),
        inter: every,
    })
}

fn parse_count(
    checker: &mut Checker<'_>,
    key: &str,
    found: Option<&Spanned<u16>>,
    default: u16,
) -> u16 {
    let Some(n) = found else { return default };
    if !(1..=1000).contains(n.get_ref()) {
        checker.problem(n.span().start, key, n.get_ref(), "use 1 to 1000");
    }
    *n.get_ref()
}

/// Without a kind, the check is `tcp` to the server's own port.
fn parse_kind(checker: &mut Checker<'_>, spanned: &SpannedCheck, depth: usize) -> CheckKind {
    let raw = spanned.get_ref();
    let kinds = raw.kinds();
    if let [(first, _), (second, at), ..] = kinds[..] {
        let [first, second] = [first, second].map(KindName::word);
        checker.problem(
            at,
            &key(second),
            format!("a second kind of check in addition to {first}"),
            format!("keep one, or write `all = [{{ {first} = .. }}, {{ {second} = .. }}]`"),
        );
    }
    let selected = kinds.first().map_or(KindName::Tcp, |(kind, _)| *kind);
    let name = selected.word();
    let allowed = kind_options(selected).unwrap_or_default();
    for (option, at) in raw.options() {
        if !allowed.contains(&option) {
            let remedy = match allowed {
                [] => format!("remove it: {name} checks have no options"),
                keys => format!("remove it: {name} checks accept {}", keys.join(", ")),
            };
            checker.problem(
                at,
                &key(option),
                format!("a key that {name} checks do not support"),
                remedy,
            );
        }
    }
    if depth > 0
        && let Some((time, at)) = raw.schedule().first()
    {
        checker.problem(
            *at,
            &key(time),
            "a schedule key inside a nested check",
            "move it up, next to `all` or `any`",
        );
    }
    let kind = parse_kind_named(checker, selected, spanned, depth);
    if let Some(addr) = raw.addr.as_ref().filter(|_| depth > 0)
        && !kind.has_a_port()
        && kind != CheckKind::Icmp
    {
        checker.problem(
            addr.span().start,
            "backend.check.addr",
            format!("`addr` in a nested {name} check"),
            "set it in each network check that needs it, or move it to the outermost check",
        );
    }
    check_connect::with_connect_options(checker, raw, kind, depth > 0)
}

fn parse_kind_named(
    checker: &mut Checker<'_>,
    name: KindName,
    spanned: &SpannedCheck,
    depth: usize,
) -> CheckKind {
    let raw = spanned.get_ref();
    match name {
        KindName::Exchange => {
            let port = parse_port(checker, "exchange", raw.exchange.as_ref());
            let steps = parse_steps(checker, spanned);
            CheckKind::Exchange { port, steps }
        }
        KindName::Http => CheckKind::Http(parse_http(checker, raw, false)),
        KindName::Https => CheckKind::Http(parse_http(checker, raw, true)),
        KindName::Tls => CheckKind::Tls {
            port: parse_port(checker, "tls", raw.tls.as_ref()),
            sni: raw.sni.as_ref().map(|s| s.get_ref().clone()),
            days: raw
                .days
                .as_ref()
                .map_or(CheckKind::DEFAULT_TLS_DAYS, |d| *d.get_ref()),
        },
        KindName::TlsHello => CheckKind::TlsHello {
            port: parse_port(checker, "tls_hello", raw.tls_hello.as_ref()),
            sni: parse_server_name(checker, "sni", raw.sni.as_ref()),
        },
        KindName::Udp => {
            let port = parse_port(checker, "udp", raw.udp.as_ref());
            let send = parse_payload(checker, raw.send.as_ref(), raw.send_hex.as_ref());
            if send.is_empty() {
                checker.problem(
                    spanned.span().start,
                    "backend.check.udp",
                    "nothing to send",
                    "add `send = \"..\"` or `send_hex = \"..\"`: a UDP server replies only to a request",
                );
            }
            let expect = parse_pattern(checker, raw.expect.as_ref());
            CheckKind::Udp { port, send, expect }
        }
        KindName::Icmp => {
            if let Some(icmp) = raw.icmp.as_ref().filter(|i| !i.get_ref()) {
                let remedy = "write `icmp = true`, or remove the key";
                checker.problem(icmp.span().start, "backend.check.icmp", "false", remedy);
            }
            CheckKind::Icmp
        }
        KindName::Service => CheckKind::Service {
            name: parse_name(checker, "service", raw.service.as_ref()),
        },
        KindName::Command => CheckKind::Command {
            action: parse_name(checker, "command", raw.command.as_ref()),
        },
        KindName::Always => {
            let words = [("up", true), ("down", false)];
            let found = raw.always.as_ref();
            CheckKind::Always {
                up: checker.choice("backend.check.always", found, &words, true),
            }
        }
        KindName::All => CheckKind::All(parse_parts(checker, "all", raw.all.as_ref(), depth)),
        KindName::Any => CheckKind::Any(parse_parts(checker, "any", raw.any.as_ref(), depth)),
        // No key selects the last two.
        KindName::Tcp | KindName::Agent | KindName::Connect => {
            let closes = [CheckClose::Rst, CheckClose::Fin].map(|c| (c.word(), c));
            let found = raw.close.as_ref();
            CheckKind::Tcp {
                port: parse_port(checker, "tcp", raw.tcp.as_ref()),
                close: checker.choice("backend.check.close", found, &closes, CheckClose::default()),
            }
        }
    }
}

fn parse_parts(
    checker: &mut Checker<'_>,
    name: &str,
    found: Option<&Spanned<BoundedList<SpannedCheck, PARTS_MAX>>>,
    depth: usize,
) -> Vec<CheckKind> {
    let Some(found) = found else {
        return Vec::new();
    };
    let (at, parts) = (found.span().start, found.get_ref());
    if !(1..=PARTS_MAX).contains(&parts.found()) {
        let remedy = format!("use 1 to {PARTS_MAX}, e.g. [{{ tcp = 5555 }}, {{ tcp = 5022 }}]");
        checker.problem(at, &key(name), format!("{} checks", parts.found()), remedy);
    }
    if depth >= NESTED_MAX {
        let remedy = "nest only once: `all` of `any`, or `any` of `all`";
        checker.problem(at, &key(name), "a third level of nesting", remedy);
        return Vec::new();
    }
    let parts = parts.iter();
    parts
        .map(|part| parse_kind(checker, part, depth + 1))
        .collect()
}

fn parse_http(checker: &mut Checker<'_>, raw: &RawCheck, tls: bool) -> HttpCheck {
    let default = HttpCheck::default();
    let (name, port) = if tls {
        ("https", raw.https.as_ref())
    } else {
        ("http", raw.http.as_ref())
    };
    let text = |found: &Option<Spanned<String>>| found.as_ref().map(|f| f.get_ref().clone());
    if let Some(path) = &raw.path
        && (!path.get_ref().starts_with('/') || !is_visible(path.get_ref()))
    {
        let remedy = "write a path such as \"/health\", without spaces";
        checker.invalid(&key("path"), path, remedy);
    }
    if let Some(method) = &raw.method
        && !method.get_ref().chars().all(|c| c.is_ascii_uppercase())
    {
        let remedy = "write a method such as GET, HEAD or OPTIONS";
        checker.invalid(&key("method"), method, remedy);
    }
    let host = parse_server_name(checker, "host", raw.host.as_ref());
    let sni = parse_server_name(checker, "sni", raw.sni.as_ref());
    let status = raw.status.as_ref().map(|s| parse_statuses(checker, s));
    let mut path = text(&raw.path).unwrap_or(default.path);
    let secret = parse_secret(checker, raw, &mut path);
    HttpCheck {
        port: parse_port(checker, name, port),
        tls: tls.then(|| HttpsCheck {
            verify: raw.verify.as_ref().is_some_and(|v| *v.get_ref()),
            sni,
        }),
        method: text(&raw.method).unwrap_or(default.method),
        path,
        secret,
        host,
        status: status.unwrap_or(default.status),
        expect: parse_pattern(checker, raw.expect.as_ref()),
    }
}

/// Returns the name of the secret that `path` needs. A `secret_value` is written into the path: a
/// cluster extracts it before it parses the file, so only tools without a cluster get here.
fn parse_secret(checker: &mut Checker<'_>, raw: &RawCheck, path: &mut String) -> Option<String> {
    let name = parse_secret_name(checker, &key("secret"), raw.secret.as_ref());
    if let Some(value) = &raw.secret_value {
        let at = value.span().start;
        if name.is_some() {
            let found = "both `secret` and `secret_value`";
            checker.problem(at, &key("secret_value"), found, "keep one of them");
        } else if !is_secret_value(value.get_ref()) {
            let remedy = "write the value as it appears in a URL, without spaces";
            checker.problem(at, &key("secret_value"), "an invalid value", remedy);
        }
        *path = path.replace(PLACEHOLDER, value.get_ref());
        return None;
    }
    if !path.contains(PLACEHOLDER) {
        return None;
    }
    if name.is_none() {
        let at = raw.path.as_ref().map_or(0, |path| path.span().start);
        let remedy = "add `secret = \"NAME\"`, and store its value with `ha-cli secret set NAME`";
        checker.problem(at, &key("path"), "{secret} without a secret", remedy);
    }
    name
}

pub(super) fn parse_server_name(
    checker: &mut Checker<'_>,
    field: &str,
    found: Option<&Spanned<String>>,
) -> Option<String> {
    let name = found?;
    if name.get_ref().is_empty() || !is_visible(name.get_ref()) {
        let remedy = "write a name such as \"print.example.org\"";
        checker.invalid(&key(field), name, remedy);
    }
    Some(name.get_ref().clone())
}

fn parse_statuses(checker: &mut Checker<'_>, found: &Spanned<RawStatuses>) -> Vec<(u16, u16)> {
    let range = |status: &RawStatus| match status {
        RawStatus::Number(n) => Some((*n, *n)),
        RawStatus::Range(text) => {
            let (from, to) = text.split_once('-').unwrap_or((text, text));
            from.trim().parse().ok().zip(to.trim().parse().ok())
        }
    };
    let ranges: Option<Vec<(u16, u16)>> = match found.get_ref() {
        RawStatuses::One(status) => range(status).map(|r| vec![r]),
        RawStatuses::Several(list) => list.iter().map(range).collect(),
    };
    let good = |(from, to): &(u16, u16)| 100 <= *from && from <= to && *to <= 599;
    match ranges.filter(|r| (1..=PARTS_MAX).contains(&r.len()) && r.iter().all(good)) {
        Some(ranges) => ranges,
        None => {
            checker.problem(
                found.span().start,
                "backend.check.status",
                "an invalid HTTP status",
                "use 100 to 599: 200, \"200-399\", or a list such as [\"200-299\", 401]",
            );
            Vec::new()
        }
    }
}

fn parse_steps(checker: &mut Checker<'_>, spanned: &SpannedCheck) -> Vec<ExchangeStep> {
    let raw = spanned.get_ref();
    let single = raw.send.is_some() || raw.send_hex.is_some() || raw.expect.is_some();
    match &raw.steps {
        Some(steps) if single => {
            checker.problem(
                steps.span().start,
                "backend.check.steps",
                "`steps` together with `send` or `expect`",
                "move them into an additional step",
            );
            Vec::new()
        }
        Some(steps) if (1..=PARTS_MAX).contains(&steps.get_ref().found()) => {
            let steps = steps.get_ref().iter();
            steps
                .map(|s| parse_step(checker, s.span().start, s.get_ref()))
                .collect()
        }
        Some(steps) => {
            let found = format!("{} steps", steps.get_ref().found());
            let remedy = format!("use 1 to {PARTS_MAX}");
            checker.problem(steps.span().start, "backend.check.steps", found, remedy);
            Vec::new()
        }
        None if single => vec![parse_one_step(checker, raw)],
        None => {
            checker.problem(
                spanned.span().start,
                "backend.check.exchange",
                "nothing to send or expect",
                "add `steps`, or `expect = \"..\"` (with `send = \"..\"` if the server waits for a request)",
            );
            Vec::new()
        }
    }
}

fn parse_one_step(checker: &mut Checker<'_>, raw: &RawCheck) -> ExchangeStep {
    ExchangeStep {
        send: parse_payload(checker, raw.send.as_ref(), raw.send_hex.as_ref()),
        expect: parse_pattern(checker, raw.expect.as_ref()),
        within: parse_within(checker, raw.within.as_ref()),
    }
}

fn parse_step(checker: &mut Checker<'_>, at: usize, raw: &RawStep) -> ExchangeStep {
    let step = ExchangeStep {
        send: parse_payload(checker, raw.send.as_ref(), raw.send_hex.as_ref()),
        expect: parse_pattern(checker, raw.expect.as_ref()),
        within: parse_within(checker, raw.within.as_ref()),
    };
    if step.send.is_empty() && step.expect.is_none() {
        let remedy = "add `send`, `expect` or both";
        checker.problem(
            at,
            "backend.check.steps",
            "a step that does nothing",
            remedy,
        );
    }
    step
}

fn parse_within(checker: &mut Checker<'_>, found: Option<&Spanned<u32>>) -> u32 {
    let Some(found) = found else {
        return WITHIN_DEFAULT;
    };
    let bytes = *found.get_ref();
    if !(1..=WITHIN_MAX).contains(&bytes) {
        let remedy = format!("use 1 to {WITHIN_MAX}, the number of response bytes to search");
        checker.problem(found.span().start, "backend.check.within", bytes, remedy);
    }
    bytes
}

fn parse_payload(
    checker: &mut Checker<'_>,
    text: Option<&Spanned<String>>,
    digits: Option<&Spanned<String>>,
) -> Vec<u8> {
    let bytes = match (text, digits) {
        (Some(_), Some(digits)) => {
            let remedy = "keep one of `send` and `send_hex`";
            let at = digits.span().start;
            checker.problem(
                at,
                "backend.check.send_hex",
                "both `send` and `send_hex`",
                remedy,
            );
            return Vec::new();
        }
        (Some(text), None) => text.get_ref().clone().into_bytes(),
        (None, None) => return Vec::new(),
        (None, Some(digits)) => match hex::read(digits.get_ref()) {
            Some(bytes) => bytes,
            None => {
                let remedy = "write two hexadecimal digits for each byte, e.g. \"00 ff 1a\"";
                checker.invalid("backend.check.send_hex", digits, remedy);
                Vec::new()
            }
        },
    };
    if bytes.len() > SEND_MAX {
        let at = text.or(digits).map_or(0, |t| t.span().start);
        let remedy = format!("use at most {SEND_MAX}");
        checker.problem(
            at,
            "backend.check.send",
            format!("{} bytes", bytes.len()),
            remedy,
        );
    }
    bytes
}

fn parse_pattern(checker: &mut Checker<'_>, found: Option<&Spanned<String>>) -> Option<String> {
    let found = found?;
    if let Err(why) = crate::validate::check_pattern(found.get_ref()) {
        checker.problem(
            found.span().start,
            "backend.check.expect",
            format!("{:?}: {why}", found.get_ref()),
            "write a regular expression that the response must match, e.g. \"SUCCESS\"",
        );
    }
    Some(found.get_ref().clone())
}

fn parse_name(checker: &mut Checker<'_>, name: &str, found: Option<&Spanned<String>>) -> String {
    let Some(found) = found else {
        return String::new();
    };
    let text = found.get_ref();
    let (is_valid, remedy) = match name {
        // The name of a Windows service may contain spaces and any letters.
        "service" => (
            text.trim() == text && !text.contains(char::is_control),
            "write its name as for `systemctl status` or `Get-Service`",
        ),
        _ => (is_visible(text), "write its name, without spaces"),
    };
    if text.is_empty() || text.len() > 255 || !is_valid {
        checker.problem(found.span().start, &key(name), format!("{text:?}"), remedy);
    }
    text.clone()
}

fn parse_port(checker: &mut Checker<'_>, name: &str, found: Option<&Spanned<u16>>) -> Option<u16> {
    checker.port(&key(name), found?)
}

fn key(name: &str) -> String {
    format!("backend.check.{name}")
}

fn is_visible(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_graphic())
}
