//! `forward = "direct"`: the keys that cannot work without the proxy, and those that have no effect.
//!
//! A key is an error if clients or servers would rely on it, such as a limit or a header. A key that
//! only tunes the proxy, such as a timeout, causes a note.

use super::backend::RawBackend;
use super::frontend::RawFrontend;
use crate::document::leaves;
use crate::problems::{Checker, Problem};
use ha_core::model::{
    Backend, Balance, ClusterConfig, ForwardMode, Frontend, HashKey, Mode, SendProxy, SessionLog,
    Source,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use toml::Spanned;

const KEY: &str = "frontend.forward";
/// Each takes 4096 elements of an nftables map on every node.
const DIRECT_BACKENDS_MAX: usize = 256;
/// With more, loading the rules stalled the nodes. See "Many direct backends" in
/// `docs/dev/performance.md`.
const DIRECT_BACKENDS_SUPPORTED: usize = 32;
/// The VIP owner probes each every two seconds, and each change replicates the whole table.
const DIRECT_SERVERS_MAX: usize = 1024;
const FEWER_BACKENDS: &str = "use forward = \"proxy\", or let frontends share a backend";
const NO_HEADER: &str =
    "direct mode does not change the data, and the servers see the client's address anyway";
const NO_COUNT: &str = "the VIP owner forwards packets without counting or queueing connections";

/// A backend and the frontends that use it.
struct DirectUse<'a> {
    raw: &'a RawBackend,
    backend: &'a Backend,
    /// At least one.
    direct: Vec<&'a Frontend>,
    is_also_proxied: bool,
}

fn start<T>(value: &Spanned<T>) -> usize {
    value.span().start
}

/// The position of a limit, unless it is absent or 0, which means no limit.
fn limit_at(value: Option<&Spanned<u32>>) -> Option<usize> {
    value.filter(|v| *v.get_ref() > 0).map(start)
}

/// Names the keys that are set, as in "`a`, `b`". `None` if there is none.
fn set_keys<const N: usize>(keys: [(&str, bool); N]) -> Option<String> {
    let set = keys.iter().filter(|(_, is_set)| *is_set);
    let set: Vec<String> = set.map(|(key, _)| format!("`{key}`")).collect();
    (!set.is_empty()).then(|| set.join(", "))
}

/// The line of the first `forward = "direct"`, or 0.
pub fn direct_line(text: &str) -> u32 {
    let mut all = leaves(text).into_iter();
    let leaf = all.find(|l| l.key == "forward" && l.value == ForwardMode::Direct.word());
    let before = leaf.and_then(|leaf| text.get(..leaf.span.start));
    before.map_or(0, |before| {
        u32::try_from(before.split('\n').count()).unwrap_or(u32::MAX)
    })
}

/// The problem of a node that may own the virtual IPs but cannot forward packets.
pub fn direct_owner_problem(file: &str, line: u32, node: &str, why: &str) -> Problem {
    Problem {
        file: file.to_owned(),
        line,
        key: KEY.to_owned(),
        found: format!("\"direct\", but {node} may own the VIP and cannot forward packets: {why}"),
        remedy: format!(
            "use forward = \"proxy\", or change agent.toml on {node} and restart its agent: vip = \"kernel\" forwards on Linux with nftables, and vip = \"none\" keeps the VIP off that node"
        ),
    }
}

/// Refuses what direct mode cannot do. Returns notes on the keys that it ignores.
pub(crate) fn check(
    checker: &mut Checker<'_>,
    (raw_frontends, raw_backends): (&[RawFrontend], &[RawBackend]),
    config: &ClusterConfig,
) -> Vec<String> {
    let mut notes = Vec::new();
    let mut users: BTreeMap<&str, Vec<&Frontend>> = BTreeMap::new();
    let frontends = raw_frontends.iter().zip(&config.frontends);
    for (raw, f) in frontends.filter(|(_, f)| f.is_direct()) {
        check_frontend(checker, raw, f, config);
        notes.extend(ignored_in_frontend(raw, f));
        let known = users.len();
        users.entry(&f.backend).or_default().push(f);
        if known == DIRECT_BACKENDS_MAX && users.len() > known {
            let found = format!("\"direct\" for more than {DIRECT_BACKENDS_MAX} backends");
            checker.problem(start(&raw.name), KEY, found, FEWER_BACKENDS);
        }
    }
    let mut servers = 0;
    for (raw, backend) in raw_backends.iter().zip(&config.backends) {
        let Some(direct) = users.remove(backend.name.as_str()) else {
            continue;
        };
        let known = servers;
        servers += backend.servers.len();
        if known <= DIRECT_SERVERS_MAX && servers > DIRECT_SERVERS_MAX {
            let found = format!("more than {DIRECT_SERVERS_MAX} servers behind direct frontends");
            let remedy = "remove servers, or use forward = \"proxy\" for some backends";
            checker.problem(start(&raw.name), "backend.server", found, remedy);
        }
        let used = DirectUse {
            raw,
            backend,
            direct,
            is_also_proxied: config.frontends_of(&backend.name).any(|f| !f.is_direct()),
        };
        check_backend(checker, &used);
        check_servers(checker, &used);
        notes.extend(used.notes());
    }
    notes
}

/// Warns at the first frontend that exceeds the supported number of direct backends.
pub(super) fn warn_of_many_backends(checker: &mut Checker<'_>, frontends: &[RawFrontend]) {
    let mut backends = BTreeSet::new();
    let mut first_excess = None;
    for frontend in frontends {
        let forward = frontend.forward.as_ref();
        if let Some(forward) = forward.filter(|f| f.get_ref() == ForwardMode::Direct.word()) {
            backends.insert(frontend.backend.get_ref());
            if backends.len() > DIRECT_BACKENDS_SUPPORTED {
                first_excess.get_or_insert(start(forward));
            }
        }
    }
    if let Some(at) = first_excess {
        let found = format!(
            "\"direct\" for {} backends, but with more than {DIRECT_BACKENDS_SUPPORTED}, loading the kernel rules can interrupt all services or fail",
            backends.len()
        );
        checker.problem(at, KEY, found, FEWER_BACKENDS);
    }
}

fn check_frontend(
    checker: &mut Checker<'_>,
    raw: &RawFrontend,
    f: &Frontend,
    config: &ClusterConfig,
) {
    let limit = raw.limit.as_ref();
    let is_group = config.groups.iter().any(|g| g.name == f.backend);
    for (key, at, what, why) in [
        (
            "mode",
            raw.mode.as_ref().filter(|_| f.mode != Mode::Tcp).map(start),
            "\"http\"",
            NO_HEADER,
        ),
        (
            "accept_proxy",
            raw.accept_proxy.as_ref().map(start),
            "PROXY headers",
            "direct mode neither reads nor removes a header",
        ),
        (
            "maxconn",
            limit_at(raw.maxconn.as_ref()),
            "a limit",
            NO_COUNT,
        ),
        (
            "limit.sessions",
            limit_at(limit.and_then(|l| l.sessions.as_ref())),
            "a limit",
            NO_COUNT,
        ),
        (
            "limit.rate",
            limit.and_then(|l| l.rate.as_ref()).map(start),
            "a limit",
            NO_COUNT,
        ),
    ] {
        if let Some(at) = at {
            let found = format!("{what} with forward = \"direct\"");
            let remedy = format!("{why}: remove the key, or use forward = \"proxy\"");
            checker.problem(at, &format!("frontend.{key}"), found, remedy);
        }
    }
    if is_group {
        checker.problem(
            start(&raw.backend),
            "frontend.backend",
            format!("the group {} with forward = \"direct\"", f.backend),
            "direct mode balances over one backend: name a backend, which can have servers with `backup = true`, or use forward = \"proxy\"",
        );
    }
}

/// Reports a key of a backend or server. `fix` is the remedy that keeps direct mode.
fn refuse(
    checker: &mut Checker<'_>,
    used: &DirectUse<'_>,
    at: usize,
    key: &str,
    what: &str,
    fix: &str,
) {
    let frontend = &used.direct[0].name;
    let found = format!("{what} behind the direct frontend {frontend}");
    let remedy = match used.is_also_proxied {
        true => format!("{fix}, or give the direct frontends a backend of their own"),
        false => format!("{fix}, or use forward = \"proxy\""),
    };
    checker.problem(at, &format!("backend.{key}"), found, remedy);
}

fn check_backend(checker: &mut Checker<'_>, used: &DirectUse<'_>) {
    let (raw, b) = (used.raw, used.backend);
    let hashes = "direct mode selects the server by a hash of the client's address";
    match (b.balance, &raw.balance, &raw.hash) {
        (Balance::Hash(HashKey::Dst | HashKey::Both), _, Some(hash)) => {
            let fix = format!("{hashes}: use hash = \"src\"");
            refuse(checker, used, start(hash), "hash", "\"dst\"", &fix);
        }
        (Balance::LeastConn | Balance::First | Balance::ActivePassive, Some(word), _) => {
            let fix = format!("{hashes}: use \"source\", with `backup = true` on standby servers");
            let what = format!("{:?}", word.get_ref());
            refuse(checker, used, start(word), "balance", &what, &fix);
        }
        _ => {}
    }
    let send_proxy = raw.send_proxy.as_ref();
    // The clients that wait for a proxied frontend's `maxconn` use `queue_timeout`.
    let queue_timeout = raw.queue_timeout.as_ref().filter(|_| !used.is_also_proxied);
    for (key, at, what, why) in [
        (
            "send_proxy",
            send_proxy
                .filter(|_| b.send_proxy != SendProxy::Off)
                .map(start),
            "PROXY headers",
            NO_HEADER,
        ),
        (
            "observe",
            raw.observe.as_ref().map(start),
            "a passive check",
            "the VIP owner does not see the servers' replies, so only `check` detects failures",
        ),
        (
            "maxqueue",
            limit_at(raw.maxqueue.as_ref()),
            "a queue",
            NO_COUNT,
        ),
        (
            "queue_timeout",
            queue_timeout.map(start),
            "a queue",
            NO_COUNT,
        ),
        (
            "fullconn",
            limit_at(raw.fullconn.as_ref()),
            "a limit",
            NO_COUNT,
        ),
    ] {
        if let Some(at) = at {
            refuse(
                checker,
                used,
                at,
                key,
                what,
                &format!("{why}: remove the key"),
            );
        }
    }
}

fn check_servers(checker: &mut Checker<'_>, used: &DirectUse<'_>) {
    let all = &used.raw.default_server;
    // Several servers can inherit one line of `default_server`.
    let mut reported = BTreeSet::new();
    let mut hosts: BTreeMap<(&str, String), &str> = BTreeMap::new();
    for (raw, server) in used.raw.server.iter().zip(&used.backend.servers) {
        for (key, limit) in [
            (
                "server.maxconn",
                raw.maxconn.as_ref().or(all.maxconn.as_ref()),
            ),
            (
                "server.minconn",
                raw.minconn.as_ref().or(all.minconn.as_ref()),
            ),
        ] {
            if let Some(at) = limit_at(limit).filter(|at| reported.insert(*at)) {
                let fix = format!("{NO_COUNT}: remove the key");
                refuse(checker, used, at, key, "a limit", &fix);
            }
        }
        let port = raw.port.as_ref().or(all.port.as_ref());
        if let Some(port) = port.filter(|port| reported.insert(start(port))) {
            let fix = "remove `port`, and let the server listen on the frontend's ports";
            require_same_port(
                checker,
                used,
                (start(port), "server.port"),
                *port.get_ref(),
                fix,
            );
        }
        let substitute = raw.backup_server.as_ref();
        let substitute = substitute.and_then(|s| Some((s, s.get_ref().parse().ok()?)));
        if let Some((text, address)) = substitute {
            let (at, key) = (start(text), "server.backup_server");
            let fix = "list that server as a [[backend.server]] with `backup = true`";
            require_same_port(checker, used, (at, key), SocketAddr::port(&address), fix);
        }
        let address = server.address.map(|address| address.to_string());
        let places = [
            ("server.node", &raw.node, server.node.clone()),
            ("server.label", &raw.label, server.label.clone()),
            (
                "server.address",
                &raw.address,
                address.or(server.dns_name.clone()),
            ),
        ];
        for (key, written, place) in places {
            let (Some(written), Some(place)) = (written, place) else {
                continue;
            };
            if server.address.as_ref().is_some_and(IpAddr::is_loopback) {
                let fix = "direct mode forwards to a MAC address: use `node`, or the server's address on the VIP's segment";
                refuse(checker, used, start(written), key, &place, fix);
            } else if let Some(first) = hosts.insert((key, place.clone()), &server.name) {
                let what = format!("{place} for both {first} and {}", server.name);
                let fix =
                    "direct mode cannot tell two servers on one machine apart: keep one of them";
                refuse(checker, used, start(written), key, &what, fix);
            }
        }
    }
}

/// Reports a server port that differs from a port of the direct frontends.
fn require_same_port(
    checker: &mut Checker<'_>,
    used: &DirectUse<'_>,
    (at, key): (usize, &str),
    port: u16,
    fix: &str,
) {
    let mut listeners = used.direct.iter().flat_map(|f| &f.listeners);
    if let Some(other) = listeners.find(|l| (l.first, l.last) != (port, port)) {
        let what = format!("port {port} for the listener {other}");
        let fix = format!("direct mode does not translate ports: {fix}");
        refuse(checker, used, at, key, &what, &fix);
    }
}

fn ignored_in_frontend(raw: &RawFrontend, f: &Frontend) -> Option<String> {
    let has_masks = |l: &super::frontend::RawLimit| l.mask.is_some() || l.mask6.is_some();
    let keys = set_keys([
        ("client_timeout", raw.client_timeout.is_some()),
        ("client_fin_timeout", raw.client_fin_timeout.is_some()),
        ("keepalive", raw.keepalive.is_some()),
        ("udp_timeout", raw.udp_timeout.is_some()),
        ("limit", raw.limit.as_ref().is_some_and(has_masks)),
        ("log", f.log != SessionLog::Off),
        ("log_sample", raw.log_sample.is_some()),
    ])?;
    Some(format!(
        "frontend {}: direct mode ignores {keys}, because its connections do not pass through the proxy",
        f.name
    ))
}

impl DirectUse<'_> {
    fn notes(&self) -> impl Iterator<Item = String> {
        let (raw, b) = (self.raw, self.backend);
        let hashes = matches!(b.balance, Balance::RoundRobin | Balance::Random);
        let hashes = (hashes && (b.servers.len() > 1 || b.servers.iter().any(|s| s.label.is_some()))).then(|| {
            format!(
                "in direct mode, balance = {:?} acts as \"source\": a weighted hash of the client's address selects the server",
                b.balance.word()
            )
        });
        let ignored = set_keys([
            ("connect_timeout", raw.connect_timeout.is_some()),
            ("server_timeout", raw.server_timeout.is_some()),
            ("server_fin_timeout", raw.server_fin_timeout.is_some()),
            ("keepalive", raw.keepalive.is_some()),
            ("retries", raw.retries.is_some()),
            ("redispatch", raw.redispatch.is_some()),
            ("source", b.source != Source::Auto),
        ]);
        let ignored = ignored.map(|keys| match self.is_also_proxied {
            true => format!("only its proxied frontends use {keys}"),
            false => format!(
                "direct mode ignores {keys}, because the clients connect to the servers themselves"
            ),
        });
        let mode = raw
            .persistence
            .as_ref()
            .and_then(|p| p.get_ref().mode.as_ref());
        let commits = mode.is_some_and(|mode| mode.get_ref() == "commit").then(|| {
            "in direct mode, persistence.mode = \"commit\" acts as \"async\": a sticky session is replicated after the client's first packet".to_owned()
        });
        let notes = [hashes, ignored, commits].into_iter().flatten();
        notes.map(move |note| format!("backend {}: {note}", b.name))
    }
}
