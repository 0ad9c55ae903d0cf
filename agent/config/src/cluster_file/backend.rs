//! `[[backend]]`: load balancing, timeouts and what servers learn about the client.

use super::NETWORKS_MAX;
use super::certificate::{self, RawCertificate};
use super::check::{self, CheckTarget, SpannedCheck};
use super::persistence::{self, RawPersistence};
use super::pin::{self, RawPin};
use super::server::{self, RawServer, RawServerSettings, SERVERS_MAX, check_target};
use crate::bounded_list::BoundedList;
use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::RawNames;
use ha_core::model::{
    Backend, Balance, ClusterConfig, HashKey, OnDown, OnUp, Protocol, SendProxy, Server, Source,
};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use toml::Spanned;

pub(crate) const BACKENDS_MAX: usize = 1024;
const SOURCE_KEY: &str = "backend.source";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawBackend {
    /// Unique name.
    pub name: Spanned<String>,
    /// Name of the application for people, as in a frontend.
    pub display_name: Option<Spanned<String>>,
    /// Names of the programs behind up to 32 checked ports: `{ 5555 = "Spooler Controller" }`.
    #[serde(default)]
    pub port_names: BTreeMap<String, Spanned<String>>,
    /// Algorithm for clients without a sticky session: `"roundrobin"`, `"leastconn"`, `"source"`,
    /// `"first"`, `"random"`, `"hash"` or `"active-passive"`. Default: `"roundrobin"`.
    pub balance: Option<Spanned<String>>,
    /// Sticky sessions.
    pub persistence: Option<Spanned<RawPersistence>>,
    /// Health check. Without one, servers count as up.
    pub check: Option<SpannedCheck>,
    /// What happens to the sessions of a server that goes down. `"finish"` lets jobs end and resets
    /// the other sessions, `"purge"` resets all, and `"keep"` none. Maintenance resets all, unless
    /// the value is `"keep"`. Default: `"finish"`.
    pub on_down: Option<Spanned<String>>,
    /// Timeout of one connection attempt, above 0. Default: `"5s"`.
    pub connect_timeout: Option<Spanned<ConfigDuration>>,
    /// Idle timeout on the server side, while no data waits for the server. 0 disables it. Default:
    /// `"35m"`.
    pub server_timeout: Option<ConfigDuration>,
    /// Unless 0, it replaces `server_timeout` once the client has half-closed and the server has
    /// received everything. Default: `0`.
    pub server_fin_timeout: Option<ConfigDuration>,
    /// TCP keepalive towards the server, as in a frontend. Default: `"1m"`.
    pub keepalive: Option<Spanned<ConfigDuration>>,
    /// How long a session waits for a free slot. Default: `connect_timeout`.
    pub queue_timeout: Option<Spanned<ConfigDuration>>,
    /// Queue length per server; further sessions go to another server. 0 means no limit. Clients
    /// that wait for any server are not counted. Default: `0`.
    pub maxqueue: Option<Spanned<u32>>,
    /// Retries after a failed connection attempt, up to 100. Default: `3`.
    pub retries: Option<Spanned<u32>>,
    /// Send the last retry to another server. Default: `true`.
    pub redispatch: Option<bool>,
    /// This many consecutive failed client connections count as one failed check.
    pub observe: Option<Spanned<u32>>,
    /// New TCP connections avoid a server that accepts requests and answers none, while another
    /// server answers. Otherwise such a server is only reported (`server-hung`). Default: `true`.
    pub avoid_hung: Option<bool>,
    /// For an application that chooses its own active server. While this many servers are up, those
    /// that answer their check with the wrong status, content or exit code are `passive`, and the
    /// status stays OK.
    /// If more are up, the status warns (`extra-active`). 0 expects all to be up. Default: `0`.
    pub expected_up: Option<u32>,
    /// Defaults for all server keys except `name`, `node`, `label`, `address` and `backup_server`.
    #[serde(default)]
    pub default_server: RawServerSettings,
    /// 1 to 4095 servers.
    #[serde(default)]
    pub server: BoundedList<RawServer, SERVERS_MAX>,
    /// PROXY protocol header for the servers: `"v1"` or `"v2"`. Default: `"off"`.
    pub send_proxy: Option<Spanned<String>>,
    /// In HTTP mode, close the server connection after each response. Default: `false`.
    pub server_close: Option<Spanned<bool>>,
    /// Clients that use one server only.
    #[serde(default)]
    pub pin: BoundedList<RawPin, NETWORKS_MAX>,
    /// `"src"`, `"dst"` or a list of both. Required with `balance = "hash"`.
    pub hash: Option<Spanned<RawNames>>,
    /// When an active server recovers, clients of backup servers stay (`"keep"`), move with their
    /// next connection (`"return"`), or are also reset (`"shutdown-backup-sessions"`, which
    /// includes a `backup_server`). Default: `"keep"`.
    pub on_up: Option<Spanned<String>>,
    /// Delay before `on_down`, so that sessions can survive a short interruption. New connections,
    /// UDP flows and maintenance do not wait. Default: `0`.
    pub down_for: Option<Spanned<ConfigDuration>>,
    /// Number of sessions, including queued ones, at which servers with `minconn` reach their
    /// `maxconn`. Default: a tenth of the frontends' `maxconn`.
    pub fullconn: Option<Spanned<u32>>,
    /// Servers see the VIP owner's address, or with `"clientip"` (experimental) the client's.
    /// Default: `"auto"`.
    pub source: Option<Spanned<String>>,
    /// Monitoring of the servers' TLS certificates.
    pub certificate: Option<RawCertificate>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, b: &RawBackend) -> Backend {
    checker.unique("backend.server.name", b.server.iter().map(|s| &s.name));
    let default = Backend::default();
    let balance = parse_balance(checker, b);
    let on_up = parse_on_up(checker, b);
    let (on_down, down_for) = parse_on_down(checker, b);
    let name = b.name.get_ref();
    if b.server.is_empty() {
        checker.problem(
            b.name.span().start,
            "backend.server",
            format!("no servers in backend {name}"),
            "add a [[backend.server]] table",
        );
    }
    let mut servers: Vec<Server> = b
        .server
        .iter()
        .map(|s| server::parse(checker, s, b))
        .collect();
    let check = b.check.as_ref().map(|check| {
        // The backend's check does not apply to servers that have their own or track another.
        let follow = b.server.iter().zip(&servers);
        let follow: Vec<CheckTarget<'_>> = follow
            .filter(|(_, s)| s.check.is_none() && s.track.is_none())
            .map(|(raw, s)| check_target(raw.name.get_ref(), s))
            .collect();
        check::parse(checker, check, &follow)
    });
    servers.extend(server::parse_backup_servers(
        checker,
        b,
        &servers,
        check.as_ref(),
    ));
    let persistence = b
        .persistence
        .as_ref()
        .map(|p| persistence::parse(checker, p.get_ref(), name));
    let connect_timeout = checker.positive(
        "backend.connect_timeout",
        b.connect_timeout.as_ref(),
        default.connect_timeout,
    );
    if let Some(o) = &b.observe
        && *o.get_ref() == 0
    {
        checker.problem(
            o.span().start,
            "backend.observe",
            0,
            "use at least 1, or remove the key",
        );
    }
    if let Some(r) = &b.retries
        && *r.get_ref() > 100
    {
        checker.problem(
            r.span().start,
            "backend.retries",
            r.get_ref(),
            "use 0 to 100",
        );
    }
    Backend {
        name: name.clone(),
        balance,
        persistence,
        check,
        on_down,
        down_for: down_for.unwrap_or(default.down_for),
        fullconn: b
            .fullconn
            .as_ref()
            .map_or(default.fullconn, |n| *n.get_ref()),
        connect_timeout,
        server_timeout: b.server_timeout.map_or(default.server_timeout, |d| d.0),
        server_fin_timeout: b
            .server_fin_timeout
            .map_or(default.server_fin_timeout, |d| d.0),
        keepalive: checker.keepalive("backend.keepalive", b.keepalive.as_ref(), default.keepalive),
        queue_timeout: b
            .queue_timeout
            .as_ref()
            .map_or(connect_timeout, |s| s.get_ref().0),
        maxqueue: b
            .maxqueue
            .as_ref()
            .map_or(default.maxqueue, |n| *n.get_ref()),
        retries: b.retries.as_ref().map_or(default.retries, |r| *r.get_ref()),
        redispatch: b.redispatch.unwrap_or(default.redispatch),
        observe: b.observe.as_ref().map(|o| *o.get_ref()),
        avoid_hung: b.avoid_hung.unwrap_or(default.avoid_hung),
        expected_up: b.expected_up.unwrap_or(default.expected_up),
        pins: pin::parse_all(checker, b, &servers),
        on_up,
        servers,
        send_proxy: parse_send_proxy(checker, b),
        server_close: b
            .server_close
            .as_ref()
            .map_or(default.server_close, |c| *c.get_ref()),
        source: parse_source(checker, b),
        certificate: certificate::parse(checker, b),
    }
}

fn parse_balance(checker: &mut Checker<'_>, b: &RawBackend) -> Balance {
    let of = parse_hash(checker, b);
    let words = [
        ("roundrobin", Balance::RoundRobin),
        ("leastconn", Balance::LeastConn),
        ("source", Balance::Source),
        ("first", Balance::First),
        ("random", Balance::Random),
        ("active-passive", Balance::ActivePassive),
        ("hash", Balance::Hash(of.unwrap_or(HashKey::Src))),
    ];
    let found = b.balance.as_ref();
    let balance = checker.choice("backend.balance", found, &words, Balance::default());
    let at = found.map_or_else(|| b.name.span().start, |f| f.span().start);
    match (balance, &b.hash) {
        (Balance::Hash(_), None) => checker.problem(
            at,
            "backend.hash",
            "nothing",
            "set the addresses to hash, e.g. hash = [\"src\", \"dst\"]",
        ),
        (Balance::Hash(_), Some(_)) | (_, None) => {}
        (_, Some(hash)) => checker.problem(
            hash.span().start,
            "backend.hash",
            "`hash` with a different `balance`",
            "set balance = \"hash\", or remove `hash`",
        ),
    }
    balance
}

fn parse_hash(checker: &mut Checker<'_>, b: &RawBackend) -> Option<HashKey> {
    let raw = b.hash.as_ref()?;
    let mut words: Vec<&str> = raw.get_ref().all().iter().map(String::as_str).collect();
    words.sort_unstable();
    let of = match words.as_slice() {
        ["src"] => Some(HashKey::Src),
        ["dst"] => Some(HashKey::Dst),
        ["dst", "src"] => Some(HashKey::Both),
        _ => None,
    };
    if of.is_none() {
        checker.problem(
            raw.span().start,
            "backend.hash",
            format!("{:?}", raw.get_ref().all()),
            "use \"src\" (the client's address), \"dst\" (the virtual IP), or a list of both",
        );
    }
    of
}

/// Returns `on_down` and, if it is set, `down_for`.
fn parse_on_down(checker: &mut Checker<'_>, b: &RawBackend) -> (OnDown, Option<Duration>) {
    let words = OnDown::ALL.map(|o| (o.word(), o));
    let on_down = checker.choice(
        "backend.on_down",
        b.on_down.as_ref(),
        &words,
        OnDown::Finish,
    );
    let Some(down_for) = &b.down_for else {
        return (on_down, None);
    };
    if on_down == OnDown::Keep {
        checker.problem(
            down_for.span().start,
            "backend.down_for",
            "`down_for` with on_down = \"keep\", which never ends a session",
            "remove `on_down`, or remove `down_for`",
        );
    }
    (on_down, Some(down_for.get_ref().0))
}

fn parse_on_up(checker: &mut Checker<'_>, b: &RawBackend) -> OnUp {
    let words = OnUp::ALL.map(|o| (o.word(), o));
    checker.choice("backend.on_up", b.on_up.as_ref(), &words, OnUp::default())
}

fn parse_send_proxy(checker: &mut Checker<'_>, b: &RawBackend) -> SendProxy {
    let words = SendProxy::ALL.map(|s| (s.word(), s));
    let found = b.send_proxy.as_ref();
    checker.choice("backend.send_proxy", found, &words, SendProxy::default())
}

fn parse_source(checker: &mut Checker<'_>, b: &RawBackend) -> Source {
    let words = Source::ALL.map(|s| (s.word(), s));
    checker.choice(SOURCE_KEY, b.source.as_ref(), &words, Source::default())
}

/// Refuses everything that could send a client of an active/passive backend to a second server.
pub(crate) fn check_active_passive(
    checker: &mut Checker<'_>,
    raw: &[RawBackend],
    config: &ClusterConfig,
) {
    for (raw, b) in raw.iter().zip(&config.backends) {
        let found = raw.balance.as_ref();
        let Some(found) = found.filter(|_| b.balance == Balance::ActivePassive) else {
            continue;
        };
        let has_substitute = b.servers.iter().any(|s| s.instead_of.is_some());
        let in_group = (config.groups.iter().flat_map(|g| &g.members)).any(|m| m.backend == b.name);
        for (conflicts, what, remedy) in [
            (
                b.persistence.is_some(),
                "`persistence`",
                "remove `persistence`: all clients already stay on one server",
            ),
            (
                !b.pins.is_empty(),
                "a pin",
                "remove [[backend.pin]]; `ha-cli activate` moves all clients",
            ),
            (
                b.on_up != OnUp::Keep,
                "`on_up`",
                "remove `on_up`: there is no failback, but `ha-cli activate` moves all clients",
            ),
            (
                has_substitute,
                "`backup_server`",
                "list that server as a [[backend.server]] with `backup = true`",
            ),
            (
                in_group,
                "membership of a group",
                "put all servers into this backend, and name it in the frontend",
            ),
        ] {
            if conflicts {
                let text = format!("\"active-passive\" together with {what}");
                checker.problem(found.span().start, "backend.balance", text, remedy);
            }
        }
    }
}

/// A server with `minconn` needs a `fullconn`, explicit or derived, at which it reaches
/// `maxconn`.
pub(crate) fn check_fullconn(
    checker: &mut Checker<'_>,
    raw: &[RawBackend],
    config: &ClusterConfig,
) {
    for (raw, backend) in raw.iter().zip(&config.backends) {
        let mut servers = backend.servers.iter();
        let Some(server) = servers.find(|s| s.minconn > 0 && s.minconn < s.maxconn) else {
            continue;
        };
        if backend.fullconn > 0 {
            continue;
        }
        let mut frontends = config.frontends_of(&backend.name);
        let why = match frontends.find(|f| f.maxconn == 0) {
            Some(f) => format!("and frontend {} has no `maxconn`", f.name),
            None if config.fullconn(backend) == 0 => "and no frontend uses the backend".to_owned(),
            None => continue,
        };
        checker.problem(
            raw.name.span().start,
            "backend.fullconn",
            format!(
                "no value in backend {}, whose server {} has a `minconn`, {why}",
                backend.name, server.name
            ),
            "set the number of sessions at which the backend is at full load, e.g. fullconn = 500",
        );
    }
}

/// `source = "clientip"` needs an agent on each server's machine to route replies through the
/// VIP owner, and supports only TCP.
pub(crate) fn check_client_source(
    checker: &mut Checker<'_>,
    raw: &[RawBackend],
    config: &ClusterConfig,
) {
    for (raw, b) in raw.iter().zip(&config.backends) {
        let Some(at) = raw.source.as_ref().map(|s| s.span().start) else {
            continue;
        };
        if b.source == Source::Auto {
            continue;
        }
        if let Some(s) = b.servers.iter().find(|s| s.node.is_none()) {
            checker.problem(
                at,
                SOURCE_KEY,
                format!("\"clientip\", but server {} is not on a node", s.name),
                "its replies would bypass the VIP owner: give the server a `node`, or use `send_proxy` or a frontend with `mode = \"http\"`",
            );
        }
        let by_udp = config.frontends.iter().find(|f| {
            let has_udp = f.listeners.iter().any(|l| l.protocol == Protocol::Udp);
            has_udp && config.backends_behind(f).contains(&b.name.as_str())
        });
        if let Some(f) = by_udp {
            checker.problem(
                at,
                SOURCE_KEY,
                format!("\"clientip\" behind the UDP ports of frontend {}", f.name),
                "\"clientip\" supports TCP only: move the UDP ports to a separate frontend and backend",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::parse_cluster;
    use ha_core::model::Source;

    fn source(listeners: &str, source: &str, server: &str) -> Result<Source, String> {
        let text = format!(
            "[[virtual_ip]]\nname = \"print\"\naddress = \"10.0.0.100/24\"\n\
             [[frontend]]\nname = \"f\"\nvirtual_ip = \"print\"\nlisteners = [{listeners}]\nbackend = \"b\"\n\
             [[backend]]\nname = \"b\"\n{source}\n[[backend.server]]\nname = \"s\"\n{server}\n"
        );
        let parsed = parse_cluster("c", &text);
        let parsed = parsed.map_err(|problems| problems.to_string())?;
        Ok(parsed.config.backends[0].source)
    }

    #[test]
    fn clientip_requires_tcp_and_servers_on_nodes() {
        let (own, clientip) = ("node = \"node-1\"", "source = \"clientip\"");
        assert_eq!(source("80", "", own), Ok(Source::Auto));
        assert_eq!(source("80", "source = \"auto\"", own), Ok(Source::Auto));
        assert_eq!(source("80", clientip, own), Ok(Source::ClientIp));
        let elsewhere = "address = \"10.0.0.9\"";
        let with_backup = "node = \"node-1\"\nbackup_server = \"10.0.0.9:80\"";
        for (listeners, word, server, words) in [
            (
                "80",
                "source = \"client\"",
                own,
                ["c:11: backend.source", "clientip"],
            ),
            (
                "80",
                clientip,
                elsewhere,
                ["server s is not on a node", "send_proxy"],
            ),
            ("80", clientip, with_backup, ["server s.backup", "`node`"]),
            (
                "80, \"udp/137\"",
                clientip,
                own,
                ["UDP ports of frontend f", "TCP only"],
            ),
        ] {
            let found = source(listeners, word, server).unwrap_err();
            for word in words {
                assert!(found.contains(word), "{found}");
            }
        }
    }
}
