//! Builds servers: address, limits and health check.

use super::Assembler;
use crate::haproxy::checks::CheckContext;
use crate::haproxy::proxy::{Proxy, ProxySide};
use crate::haproxy::server::{Server, ServerHost};
use crate::names::{NameAllocator, clean};
use crate::position::OutputTable;
use crate::value::{Table, TableExt as _, Value};
use ha_core::base::network::{is_dns_name, is_mistyped_address};
use std::collections::BTreeSet;

/// The limits of `cluster.toml`: servers per backend, and DNS names in total.
const SERVERS_MAX: usize = 4095;
const DNS_MAX: usize = 256;

impl<'a> Assembler<'a, '_> {
    /// The node that a server runs on, according to `--node` or an annotation.
    pub(super) fn node_of(&self, server: &Server) -> Option<&'a str> {
        if server.annotation.text("node").is_some() {
            return Some("");
        }
        let ServerHost::Ip(ip) = server.address else {
            return None;
        };
        let node = self.nodes.iter().find(|n| n.address == ip)?;
        Some(node.name.as_str())
    }

    pub(super) fn servers(&mut self, p: &Proxy<'a>) -> Vec<Table> {
        let parts = if p.servers.iter().any(|s| s.options.has("check")) {
            p.checks.parts(self.ledger)
        } else {
            p.checks
                .unused("no server in this backend has `check`", self.ledger);
            Vec::new()
        };
        let checks = CheckContext {
            parts,
            timeout: p.duration(ProxySide::Back, "check"),
            connect_timeout: p.duration(ProxySide::Back, "connect_timeout"),
            global: self.global,
        };
        let (mut seen, mut ids) = (BTreeSet::new(), BTreeSet::new());
        let mut names = NameAllocator::default();
        let mut found = Vec::new();
        for server in &p.servers {
            if found.len() >= SERVERS_MAX {
                let message = format!("a backend can have at most {SERVERS_MAX} servers");
                self.ledger.refuse(server.at, message, "split the backend");
                break;
            }
            let name = names.allocate(&server.name);
            let id = server.options.number::<u32>("id");
            let is_new_name = seen.insert(&server.name);
            // HAProxy accepts a repeated name if the server has its own ID.
            if !id.map_or(is_new_name, |id| ids.insert(id)) {
                let message = "another server in this section has the same name or `id`";
                self.ledger.refuse(server.at, message, "change one of them");
            } else if name != server.name {
                let message = format!("the server is renamed to {name}");
                self.ledger.note(server.at, message);
            }
            if server.options.has("disabled") {
                let name = format!("{}/{name}", clean(p.name));
                self.ledger.command(format!(
                    "ha-cli maintenance {name} --reason \"disabled in haproxy.cfg\""
                ));
                self.ledger.note(
                    server.at,
                    "`disabled` becomes a `ha-cli maintenance` command, to run once the cluster is up",
                );
            }
            let table = OutputTable::Server {
                backend: clean(p.name),
                name: name.clone(),
            };
            self.ledger.origin(table, server.at);
            let mut keys = Table::of("name", name);
            self.set_host(server, &mut keys);
            if let Some(port) = server.port {
                keys.set("port", port);
            }
            for key in ["weight", "maxconn", "minconn", "backup", "slowstart"] {
                server
                    .options
                    .get(key)
                    .into_iter()
                    .for_each(|value| keys.set(key, value.clone()));
            }
            if let Some(state) = server.options.text("init-state").filter(|s| *s != "none") {
                keys.set("init_state", state);
            }
            match (checks.of(server, self.ledger), server.options.text("track")) {
                (Some(_), Some(_)) => {
                    let message = "a server that tracks another cannot have its own check";
                    self.ledger
                        .refuse(server.at, message, "remove `track` or the check");
                }
                (Some(check), None) => keys.set("check", check),
                (None, Some(track)) => self.track(p, server, track, &mut keys),
                (None, None) => {}
            }
            if server.annotation.get("node").is_some() {
                keys.remove("address");
            }
            keys.merge(&server.annotation);
            found.push(keys);
        }
        omit_check_ports(&mut found);
        found
    }

    fn set_host(&mut self, server: &Server, keys: &mut Table) {
        if let Some(node) = self.node_of(server) {
            return keys.set("node", node);
        }
        match &server.address {
            ServerHost::Ip(ip) if ip.is_loopback() => self.set_loopback(server, Some(*ip), keys),
            ServerHost::Name(name) if name.eq_ignore_ascii_case("localhost") => {
                self.set_loopback(server, None, keys);
            }
            ServerHost::Ip(ip) => {
                if self.vips.has(*ip) {
                    let message = format!("{ip} is a virtual IP, which moves between nodes");
                    let remedy = "use the server's own address, or choose another virtual IP with --virtual-ip";
                    self.ledger.refuse(server.at, message, remedy);
                }
                keys.set("address", ip.to_string());
            }
            ServerHost::Name(name) => {
                let name = name.to_ascii_lowercase();
                if !is_dns_name(&name) || is_mistyped_address(&name) {
                    let message = format!(
                        "{name:?} is neither an IP address nor the DNS name of another host"
                    );
                    self.ledger
                        .refuse(server.at, message, "use the server's IP address");
                    keys.set("address", "unknown.invalid");
                    return;
                }
                self.dns.insert(name.clone());
                if self.dns.len() > DNS_MAX {
                    let message = format!("the configuration has more than {DNS_MAX} DNS names");
                    self.ledger.refuse(server.at, message, "use IP addresses");
                }
                keys.set("address", name);
            }
        }
    }

    /// Converts `track BACKEND/SERVER`, or `track SERVER` within the same backend.
    fn track(&mut self, p: &Proxy<'a>, server: &Server, track: &str, keys: &mut Table) {
        let (backend, name) = track.split_once('/').unwrap_or((p.name, track));
        let of = self.proxies.get(backend);
        let tracked = of.and_then(|b| b.servers.iter().find(|s| s.name == name));
        if tracked.is_some_and(|s| s.options.has("check") || s.options.has("agent-check")) {
            let track = format!("{}/{}", clean(backend), clean(name));
            keys.set("track", track);
            return;
        }
        let message = "the tracked server does not exist, or has no check of its own";
        self.ledger
            .refuse(server.at, message, "track a server that has its own check");
    }
}

/// Omits the check port if every server is checked on its own port and those ports differ. The
/// servers can then share one check.
fn omit_check_ports(servers: &mut [Table]) {
    let port = |server: &Table| server.get("port").and_then(Value::as_integer);
    let uses_own_port = |server: &Table| {
        let checked = server
            .table("check")
            .and_then(|c| c.get("tcp")?.as_integer());
        checked.is_some() && checked == port(server)
    };
    let checked = || servers.iter().filter(|s| s.get("check").is_some());
    let first = checked().next().and_then(port);
    let differ = checked().any(|s| port(s) != first);
    if !differ || !checked().all(uses_own_port) {
        return;
    }
    for server in servers {
        if let Some(Value::InlineTable(mut check)) = server.remove("check") {
            check.remove("tcp");
            server.set("check", check);
        }
    }
}
