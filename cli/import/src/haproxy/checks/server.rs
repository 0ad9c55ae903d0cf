//! Combines a backend's probes with the check options of one server.

use super::CheckPart;
use super::syntax::{ALPN, REMEDY};
use crate::findings::Ledger;
use crate::haproxy::global::Global;
use crate::haproxy::server::{Needs, Server};
use crate::value::{Table, TableExt as _, as_duration};
use std::time::Duration;

/// HAProxy's default `inter`.
const INTER: Duration = Duration::from_secs(2);

/// What the checks of all servers in a backend have in common.
pub(in crate::haproxy) struct CheckContext<'a> {
    pub parts: Vec<CheckPart>,
    /// The value of `timeout check`.
    pub timeout: Option<Duration>,
    pub connect_timeout: Option<Duration>,
    pub global: &'a Global,
}

impl CheckContext<'_> {
    /// The check of one server, if it has one.
    pub(in crate::haproxy) fn of(&self, server: &Server, ledger: &mut Ledger) -> Option<Table> {
        let o = &server.options;
        let mut check = Table::default();
        if o.has("check") {
            self.health(server, &mut check, ledger);
        } else {
            server.lacks(Needs::Check, "the server has no `check`", ledger);
            server.lacks(Needs::Tls, "the server has no `check`", ledger);
        }
        if !o.has("agent-check") {
            server.lacks(Needs::Agent, "the server has no `agent-check`", ledger);
            return (!check.is_empty()).then_some(check);
        }
        if check.is_empty() {
            check.set("always", "up");
        }
        let (port, inter) = (o.number::<u16>("agent-port"), o.get("agent-inter"));
        match port {
            Some(port) => {
                check.set("agent", port);
                inter
                    .into_iter()
                    .for_each(|inter| check.set("agent_inter", inter.clone()));
            }
            None => ledger.refuse(
                server.at,
                "`agent-check` has no port",
                "add `agent-port PORT`",
            ),
        }
        Some(check)
    }

    fn health(&self, server: &Server, check: &mut Table, ledger: &mut Ledger) {
        let o = &server.options;
        let probes: Vec<Table> = self
            .parts
            .iter()
            .map(|p| self.probe(p, server, ledger))
            .collect();
        match probes.as_slice() {
            [one] => check.merge(one),
            _ => check.set("all", probes),
        }
        // The address of a `connect` rule takes precedence.
        if let Some(addr) = o.text("addr").filter(|_| !check.contains_key("addr")) {
            check.set("addr", addr);
        }
        if !self.parts.iter().any(|part| uses_tls(part, server)) {
            server.lacks(Needs::Tls, "the check does not use TLS", ledger);
        }
        for name in ["check-ssl", "check-sni", "check-alpn", "check-send-proxy"] {
            let applies = self
                .parts
                .iter()
                .any(|part| part.connect.uses_server_options);
            if !applies && o.has(name) {
                ledger.unneeded(
                    server.at,
                    &format!(
                        "`{name}`: HAProxy applies it to a `connect` rule only with `default`"
                    ),
                );
            }
        }
        for key in ["inter", "fastinter", "downinter", "rise", "fall"] {
            o.get(key)
                .into_iter()
                .for_each(|value| check.set(key, value.clone()));
        }
        // In HAProxy, connecting is limited by the shorter of `timeout connect` and `inter`, and
        // `timeout check` applies only to the response.
        let inter = o.get("inter").and_then(as_duration).unwrap_or(INTER);
        let only_connects = self.parts.iter().all(|part| part.kind == "tcp");
        let connect = self.connect_timeout.unwrap_or(inter).min(inter);
        match self.timeout {
            Some(response) if !only_connects => {
                check.set("connect_timeout", connect);
                check.set("timeout", response);
            }
            Some(_) if connect < inter => check.set("timeout", connect),
            // `inter` limits the whole check, which is also the agent's default.
            _ => {}
        }
        if self.global.spread > 0 {
            check.set("spread", format!("{}%", self.global.spread));
        }
    }

    fn probe(&self, part: &CheckPart, server: &Server, ledger: &mut Ledger) -> Table {
        let (o, connect) = (&server.options, &part.connect);
        let Some(port) = connect.port.or(o.number("port")).or(server.port) else {
            ledger.refuse(
                server.at,
                "the check has no port",
                "add `port PORT` after `check`",
            );
            // A placeholder keeps the partial output valid.
            return Table::of("icmp", true);
        };
        let is_tls = uses_tls(part, server);
        let kind = match part.kind {
            "tcp" if is_tls => "tls",
            "http" if is_tls => "https",
            kind => kind,
        };
        let mut probe = Table::of(kind, port);
        probe.merge(&part.keys);
        if let Some(addr) = connect.addr {
            probe.set("addr", addr.to_string());
        }
        match kind {
            "tcp" if connect.linger => probe.set("close", "fin"),
            _ if connect.linger => ledger.note(
                server.at,
                "`linger` is imported only for a check that sends and expects nothing",
            ),
            _ => {}
        }
        match kind {
            "tls_hello" if is_tls => {
                let message =
                    "`option ssl-hello-chk` with `check-ssl` sends a second hello inside TLS";
                ledger.refuse(server.at, message, "remove one of them");
            }
            _ if is_tls => self.tls(part, server, &mut probe, ledger),
            _ => {}
        }
        send_proxy(part, server, port, &mut probe);
        probe
    }

    fn tls(&self, part: &CheckPart, server: &Server, probe: &mut Table, ledger: &mut Ledger) {
        let (o, at) = (&server.options, server.at);
        if part.kind == "exchange" {
            probe.set("ssl", true);
        }
        let inherited = |name| o.text(name).filter(|_| part.connect.uses_server_options);
        let sni = part.connect.sni.as_deref().or(inherited("check-sni"));
        if let Some(sni) = sni {
            probe.set("sni", sni);
        }
        if inherited("check-alpn").is_some() {
            ledger.note(at, ALPN);
        }
        if o.has("crt") {
            ledger.refuse(at, "checks cannot present a client certificate", REMEDY);
        }
        let (ca_file, name, has_crl) = (o.text("ca-file"), o.text("verifyhost"), o.has("crl-file"));
        if o.text("verify")
            .map_or(self.global.skips_verification, |verify| verify == "none")
        {
            if ca_file.is_some() || name.is_some() || has_crl {
                ledger.unneeded(
                    at,
                    "`ca-file`, `crl-file` and `verifyhost` apply only with `verify required`",
                );
            }
            return;
        }
        if has_crl {
            ledger.refuse(
                at,
                "checks cannot use a certificate revocation list",
                REMEDY,
            );
        }
        let path = match (ca_file, &self.global.ca_base) {
            (Some(file), Some(base)) if !file.starts_with(['/', '@']) => {
                format!("{}/{file}", base.trim_end_matches('/'))
            }
            (Some(file), _) => file.to_owned(),
            (None, _) => {
                let message =
                    "HAProxy verifies the certificate by default, and no `ca-file` is set";
                return ledger.refuse(at, message, "add `ca-file FILE` or `verify none`");
            }
        };
        if path == "@system-ca" {
            probe.set("verify", true);
        } else if path.starts_with('/') {
            ledger.note(
                at,
                format!(
                    "copy {path} to every node, where the agent's user must be able to read it"
                ),
            );
            probe.set("ca_file", path);
        } else {
            return ledger.refuse(
                at,
                "`ca-file` is not an absolute path",
                "write the whole path",
            );
        }
        // HAProxy compares the certificate with the SNI if it sends one.
        match (sni, name) {
            (Some(_), _) => {}
            (None, Some(name)) => probe.set("verifyhost", name),
            (None, None) => probe.set("verifyhost", false),
        }
    }
}

fn uses_tls(part: &CheckPart, server: &Server) -> bool {
    part.connect.uses_server_options && server.options.has("check-ssl") || part.connect.ssl
}

/// Sets `send_proxy` unless the agent's default is the same as HAProxy's choice.
fn send_proxy(part: &CheckPart, server: &Server, port: u16, probe: &mut Table) {
    let (o, connect) = (&server.options, &part.connect);
    let version = o.send_proxy();
    let is_implied = version.is_some() && !o.has("port") && !o.has("addr");
    let by_server = connect.uses_server_options && (o.has("check-send-proxy") || is_implied);
    let sends = by_server || connect.send_proxy;
    // The agent sends the backend's header to the ports that get client traffic.
    let by_default = if version.is_none() || o.has("addr") || connect.addr.is_some() {
        Some(false)
    } else {
        server.port.map(|own| own == port)
    };
    if by_default != Some(sends) {
        probe.set(
            "send_proxy",
            if sends {
                version.unwrap_or("v1")
            } else {
                "off"
            },
        );
    }
}
