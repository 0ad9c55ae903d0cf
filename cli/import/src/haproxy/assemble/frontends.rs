//! Builds frontends: listeners, timeouts and HTTP mode.

use super::{Assembler, FrontendInfo};
use crate::findings::LineId;
use crate::haproxy::binds::{self, Bind, BindTarget};
use crate::haproxy::proxy::{Proxy, ProxySide};
use crate::haproxy::routing::{BackendRoute, Target, routes};
use crate::haproxy::server::Server;
use crate::position::OutputTable;
use crate::value::{IntoToml as _, Table, TableExt as _, Value, as_duration};
use crate::vips::merged;
use ha_core::model::{FIN_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, REQUEST_TIMEOUT};
use std::collections::BTreeMap;
use std::time::Duration;

const HTTPS: u16 = 443;

/// A frontend whose `backend` key is not resolved yet.
pub(super) struct PendingFrontend {
    pub at: LineId,
    pub keys: Table,
    pub to: Target,
}

/// Sets a duration unless it equals the default.
pub(super) fn set_duration(keys: &mut Table, key: &str, found: Duration, default: Duration) {
    if found != default {
        keys.set(key, found);
    }
}

/// Sets `keepalive`, where zero means that the file disables it.
pub(super) fn set_keepalive(p: &Proxy<'_>, side: ProxySide, keys: &mut Table) {
    let time = p.key(side, "keepalive").and_then(|s| as_duration(&s.value));
    set_duration(keys, "keepalive", time.unwrap_or(KEEPALIVE), KEEPALIVE);
}

fn listener((first, last): (u16, u16)) -> Value {
    match first == last {
        true => first.into_toml(),
        false => format!("{first}-{last}").into_toml(),
    }
}

impl<'a> Assembler<'a, '_> {
    pub(super) fn frontends(&mut self, p: &'a Proxy<'a>) -> Vec<PendingFrontend> {
        if !p.listens && p.annotation.get("listeners").is_none() {
            let why = "the section has no `bind` line";
            p.uses
                .iter()
                .for_each(|rule| self.ledger.inert(rule.at, why));
            self.unreached_rules(p, p.is_backend);
            return Vec::new();
        }
        let endpoints = binds::endpoints(&p.binds, self.vips, self.ledger);
        let mut found = Vec::new();
        for route in routes(p, endpoints, &self.defined, self.ledger) {
            self.frontend(p, &route, &mut found);
        }
        if found.is_empty() {
            self.unreached_rules(p, false);
        } else if !self.ledger.has_refusals() {
            p.refuse_unread(ProxySide::Front, self.ledger);
        }
        if found.len() > 1 {
            let each: Vec<&str> = found.iter().filter_map(|w| w.keys.text("name")).collect();
            let message = format!("split into {} frontends: {}", each.len(), each.join(", "));
            let remedy = "`maxconn` applies to each separately, and each listens on all its ports on all its addresses";
            self.ledger.advise(p.at, message, remedy);
        }
        found
    }

    /// Adds one frontend for each set of virtual IPs that have the same ports.
    fn frontend(
        &mut self,
        p: &'a Proxy<'a>,
        route: &BackendRoute,
        found: &mut Vec<PendingFrontend>,
    ) {
        let mut by_ip: BTreeMap<usize, Vec<(u16, u16)>> = BTreeMap::new();
        for endpoint in &route.endpoints {
            by_ip
                .entry(endpoint.virtual_ip)
                .or_default()
                .push(endpoint.ports);
        }
        let mut by_ports: BTreeMap<Vec<(u16, u16)>, Vec<usize>> = BTreeMap::new();
        for (ip, ports) in by_ip {
            by_ports.entry(merged(ports)).or_default().push(ip);
        }
        if by_ports.is_empty() && p.annotation.get("listeners").is_some() {
            by_ports.insert(Vec::new(), Vec::new());
        }
        for (mut ports, ips) in by_ports {
            let name = self.names.allocate(p.name);
            self.ledger
                .origin(OutputTable::Frontend(name.clone()), p.at);
            let before = ports.len();
            ports.retain(|range| self.reserve_ports(p, route, &ips, *range, &name));
            if ports.is_empty() && before > 0 {
                continue;
            }
            let mut keys = Table::of("name", name);
            let ips: Vec<&str> = ips.iter().map(|ip| self.vips.name(*ip)).collect();
            match ips.as_slice() {
                [one] => keys.set("virtual_ip", *one),
                several => keys.set("virtual_ip", several.to_vec()),
            }
            let listeners: Vec<Value> = ports.iter().map(|r| listener(*r)).collect();
            keys.set("listeners", listeners);
            keys.set("backend", "");
            self.client_settings(p, route, &ports, &mut keys);
            keys.merge(&p.annotation);
            if keys.text("mode") != Some("http") {
                let of_http = [
                    "mode",
                    "forwardfor",
                    "forwardfor_except",
                    "http_request_timeout",
                ];
                of_http.iter().for_each(|key| drop(keys.remove(key)));
            }
            found.push(PendingFrontend {
                at: p.at,
                keys,
                to: route.to.clone(),
            });
        }
    }

    /// Reserves a port range on all the addresses, or refuses it if another frontend overlaps.
    fn reserve_ports(
        &mut self,
        p: &'a Proxy<'a>,
        route: &BackendRoute,
        ips: &[usize],
        range: (u16, u16),
        name: &str,
    ) -> bool {
        for ip in ips {
            let Err(owner) = self.vips.reserve(*ip, false, range, name) else {
                continue;
            };
            let is =
                |endpoint: &&BindTarget| endpoint.virtual_ip == *ip && endpoint.ports.0 <= range.1;
            let endpoint = route.endpoints.iter().rev().find(is);
            let at = endpoint.map_or(p.at, |endpoint| endpoint.at);
            let message = format!("frontend {owner} already uses some of these ports");
            let remedy = "use each port of an address in only one frontend";
            self.ledger.refuse(at, message, remedy);
            return false;
        }
        true
    }

    fn client_settings(
        &mut self,
        p: &'a Proxy<'a>,
        route: &BackendRoute,
        ports: &[(u16, u16)],
        keys: &mut Table,
    ) {
        let backends = route.to.backends();
        let backends: Vec<&'a Proxy<'a>> = backends
            .iter()
            .filter_map(|b| self.proxies.get(*b).copied())
            .collect();
        let tls = |(first, last): &(u16, u16)| (*first..=*last).contains(&HTTPS);
        let mut http = p.http || backends.iter().any(|b| b.http);
        if http && !p.http && backends.iter().any(|b| !b.http) {
            let message = "the backends of this frontend have different modes";
            self.ledger
                .refuse(p.at, message, "give each mode its own frontend");
        }
        if http && (ports.iter().any(tls) || backends.iter().any(|b| uses_tls(b))) {
            let message = "`mode http` is not supported for TLS traffic, on port 443, or with checks that use TLS";
            self.ledger
                .refuse(p.at, message, "use `mode tcp`, which passes TLS through but applies no HTTP rules and adds no X-Forwarded-For");
            http = false;
        }
        let maxconn = p.key(ProxySide::Front, "maxconn");
        let maxconn = maxconn.and_then(|s| u32::try_from(s.value.as_integer()?).ok());
        let limits = [maxconn.filter(|n| *n > 0), self.global.maxconn];
        if let Some(n) = limits.into_iter().flatten().min() {
            keys.set("maxconn", n);
        }
        let client = p
            .duration(ProxySide::Front, "client_timeout")
            .unwrap_or_default();
        // In mode tcp, a backend's `timeout tunnel` replaces the client's timeout.
        let of_backend = |b: &&Proxy<'a>| {
            b.duration(ProxySide::Back, "tunnel")
                .filter(|_| !http)
                .unwrap_or(client)
        };
        let timeouts: Vec<Duration> = backends.iter().map(of_backend).collect();
        let longest = timeouts.iter().max_by_key(|time| (time.is_zero(), **time));
        let client = longest.copied().unwrap_or(client);
        if timeouts.iter().any(|time| *time != client) {
            let message = "the backends differ in `timeout tunnel`, so `client_timeout` is the longest of their timeouts";
            self.ledger.note(p.at, message);
        }
        set_duration(keys, "client_timeout", client, IDLE_TIMEOUT);
        let fin = p
            .duration(ProxySide::Front, "client_fin_timeout")
            .unwrap_or_default();
        set_duration(keys, "client_fin_timeout", fin, FIN_TIMEOUT);
        set_keepalive(p, ProxySide::Front, keys);
        if http {
            self.http(p, &backends, client, keys);
        }
        self.access_rules(p, route, &backends, keys);
        for name in route.to.backends() {
            let closes = p.enabled(ProxySide::Both, "server_close").is_some();
            let info = FrontendInfo {
                http,
                closes,
                maxconn: maxconn.or(self.global.maxconn),
            };
            self.reached.entry(name.to_owned()).or_default().push(info);
        }
    }

    fn http(
        &mut self,
        p: &'a Proxy<'a>,
        backends: &[&Proxy<'a>],
        client: Duration,
        keys: &mut Table,
    ) {
        keys.set("mode", "http");
        let mut each = backends.iter().map(|back| forwardfor(&[p, back]));
        let (word, except, only_removes) = each.next().unwrap_or_else(|| forwardfor(&[p]));
        if each.any(|other| (other.0, &other.1) != (word, &except)) {
            let message = "the backends of this frontend treat X-Forwarded-For differently";
            self.ledger.refuse(
                p.at,
                message,
                "set the header in the frontend, for all of them",
            );
        }
        if only_removes {
            let message =
                "X-Forwarded-For is replaced with the client's address instead of being removed";
            self.ledger.note(p.at, message);
        }
        let sections = || backends.iter().copied().chain([p]);
        let adds = |s: &Proxy<'a>| s.enabled(ProxySide::Both, "adds_forwardfor").is_some();
        if sections().any(|s| s.key(ProxySide::Both, "forwardfor").is_some())
            && sections().any(adds)
        {
            let message = "the client's address is added to X-Forwarded-For once, whereas HAProxy adds it for the option and for the rule";
            self.ledger.note(p.at, message);
        }
        if !except.is_empty() && p.binds.iter().any(Bind::is_dual_stack) {
            let message = "`except` also applies to IPv4 clients of the IPv6 wildcard, which HAProxy 2.6 does not exempt";
            self.ledger.note(p.at, message);
        }
        if word != "add" {
            keys.set("forwardfor", word);
        }
        if !except.is_empty() {
            keys.set("forwardfor_except", except);
        }
        // `http_request_timeout` covers both reading a request and waiting for the next one.
        let request = p.duration(ProxySide::Front, "http_request_timeout");
        let between = p.duration(ProxySide::Front, "between_requests");
        let timeout = request.max(between).unwrap_or_default();
        let timeout = match client {
            Duration::ZERO => timeout,
            client => timeout.min(client),
        };
        set_duration(keys, "http_request_timeout", timeout, REQUEST_TIMEOUT);
    }
}

/// What the sections that a request passes through do to X-Forwarded-For: the value of
/// `forwardfor`, the exempt networks, and whether some requests lose the header and get no new one.
fn forwardfor(sections: &[&Proxy<'_>]) -> (&'static str, Vec<String>, bool) {
    let (mut has_option, mut adds, mut removes, mut except) = (false, false, false, Vec::new());
    for p in sections {
        adds |= p.enabled(ProxySide::Both, "adds_forwardfor").is_some();
        removes |= p.enabled(ProxySide::Both, "removes_forwardfor").is_some();
        if let Some(setting) = p.key(ProxySide::Both, "forwardfor") {
            has_option = true;
            let networks = setting.value.as_array().into_iter().flatten();
            except.extend(networks.filter_map(Value::as_str).map(str::to_owned));
        }
    }
    except.dedup();
    match (removes, adds) {
        (true, _) => (
            "replace",
            Vec::new(),
            !adds && (!has_option || !except.is_empty()),
        ),
        (false, true) => ("add", Vec::new(), false),
        (false, false) if has_option => ("add", except, false),
        (false, false) => ("keep", Vec::new(), false),
    }
}

/// Whether the backend's servers are known to use TLS.
fn uses_tls(back: &Proxy<'_>) -> bool {
    let of_server = |s: &Server| s.port == Some(HTTPS) || s.options.has("check-ssl");
    back.checks.uses_tls() || back.servers.iter().any(of_server)
}
