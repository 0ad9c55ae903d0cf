//! Exports backends and their servers.

use super::ExportContext;
use super::annotations::Place;
use super::difference::Differences;
use super::frontend::{keepalive, timeout};
use super::health::Health;
use super::servers::Instance;
use super::writer::{Lines, capped};
use ha_core::base::time::format_duration;
use ha_core::model::{Backend, Balance, Frontend, HashKey, Mode, OnDown, OnUp, SendProxy, Source};
use std::fmt::Write as _;

impl ExportContext<'_> {
    pub(super) fn backend(
        &self,
        backend: &Backend,
        lines: &mut Lines,
        differences: &mut Differences,
    ) {
        let name = &backend.name;
        lines.head(&format!("backend {name}"));
        self.mode(name, lines, differences);
        balance(backend, lines, differences);
        connections(backend, lines);
        super::routing::pins(backend, &self.tracking, lines);
        self.sticky.rules(backend, lines, differences);
        let (mut health, mut servers) = (Health::new(self, backend), Lines::default());
        for server in self.servers.of(name) {
            self.server_differences(server, differences);
            let line = self.server(server) + &health.options(server, differences);
            let place = Place::Server(name.clone(), server.server.name.clone());
            match server.is_derived {
                true => servers.derived(line),
                false => servers.annotated(&line, &self.annotations.get(&place)),
            }
        }
        lines.append(health.rules());
        lines.append(servers);
        lines.annotation(&self.annotations.get(&Place::Backend(name.clone())));
        lines.append_derived(health.helper_sections());
    }

    /// HAProxy requires HTTP mode in a backend that any frontend in HTTP mode uses.
    fn mode(&self, backend: &str, lines: &mut Lines, differences: &mut Differences) {
        let frontends = self.frontends.of(self.config, backend).into_iter();
        let (tcp, http): (Vec<&Frontend>, Vec<&Frontend>) =
            frontends.partition(|f| f.mode == Mode::Tcp);
        if http.is_empty() {
            return lines.line("mode tcp");
        }
        lines.line("mode http");
        for frontend in tcp {
            let effect = format!(
                "HAProxy accepts only plain HTTP here, because a frontend in HTTP mode also uses backend {backend}; give this one a copy of the backend in `mode tcp`"
            );
            differences.add(&format!("frontend {}", frontend.name), "mode", &effect);
        }
    }

    /// A `server` line without its check.
    fn server(&self, instance: &Instance<'_>) -> String {
        let Instance {
            backend,
            server,
            name,
            ..
        } = instance;
        let mut line = format!("server {name} {}", instance.target());
        line.extend(self.sticky.id(instance).map(|id| format!(" id {id}")));
        for (key, number, default) in [
            ("weight", server.weight.into(), 1),
            ("maxconn", server.maxconn, 0),
            ("minconn", server.minconn, 0),
            ("maxqueue", backend.maxqueue, 0),
        ] {
            if number != default {
                let _ = write!(line, " {key} {}", capped(number));
            }
        }
        if !server.slowstart.is_zero() {
            let _ = write!(line, " slowstart {}", format_duration(server.slowstart));
        }
        if backend.on_down != OnDown::Keep {
            line += " on-marked-down shutdown-sessions";
        }
        line += match (server.backup, backend.on_up) {
            _ if server.instead_of.is_some() => " backup non-stick",
            (true, OnUp::Keep) => " backup",
            (true, _) => " backup non-stick",
            (false, OnUp::ShutdownBackupSessions) => " on-marked-up shutdown-backup-sessions",
            (false, _) => "",
        };
        line + send_proxy(backend.send_proxy)
    }

    fn server_differences(&self, instance: &Instance<'_>, differences: &mut Differences) {
        let Instance {
            backend,
            server,
            name,
            ..
        } = instance;
        if let Some(keys) = self.written.get(&(&backend.name, &server.name)) {
            differences.add_server_settings(&backend.name, name, keys);
        }
        let can_go_down =
            backend.check.is_some() || server.check.is_some() || server.track.is_some();
        if can_go_down
            && backend.on_down == OnDown::Finish
            && backend.balance != Balance::ActivePassive
        {
            let effect = "HAProxy also resets the jobs of a server that goes down";
            differences.add(&format!("backend {}", backend.name), "on_down", effect);
        }
        let mut differs =
            |setting, effect: &str| differences.add_server(&backend.name, name, setting, effect);
        match (&server.label, instance.is_unresolved()) {
            (Some(label), true) if instance.active.is_none() => {
                differs(
                    "label",
                    &format!(
                        "no node has the label {label}, so HAProxy has a placeholder that gets no clients"
                    ),
                );
            }
            (_, true) => differs(
                "node",
                "the node has not joined, so HAProxy has a placeholder that gets no clients",
            ),
            (_, false) => {}
        }
        let is_first = self
            .servers
            .of(&backend.name)
            .first()
            .is_some_and(|first| first.name == *name);
        if !is_first && instance.active.is_some_and(|active| active.is_chosen) {
            differs(
                "state",
                "this server is active, but HAProxy starts with the first usable one; move its line to the top",
            );
        }
        if server.dns_name.is_some() {
            differs(
                "address",
                "HAProxy resolves the name only when it starts, until you add `resolvers`",
            );
        }
        if instance
            .active
            .is_some_and(|active| active.is_out_of_service)
        {
            differs(
                "state",
                "the drain or maintenance is not exported, so HAProxy sends clients until you add `disabled`",
            );
        }
    }
}

pub(super) const fn send_proxy(version: SendProxy) -> &'static str {
    match version {
        SendProxy::Off => "",
        SendProxy::V1 => " send-proxy",
        SendProxy::V2 => " send-proxy-v2",
    }
}

fn connections(backend: &Backend, lines: &mut Lines) {
    timeout(lines, "connect", backend.connect_timeout);
    timeout(lines, "queue", backend.queue_timeout);
    timeout(lines, "server", backend.server_timeout);
    timeout(lines, "server-fin", backend.server_fin_timeout);
    keepalive(lines, "srv", backend.keepalive);
    lines.line(format!("retries {}", backend.retries));
    if backend.redispatch {
        lines.line("option redispatch");
    }
    if backend.server_close {
        lines.line("option http-server-close");
    }
    if backend.fullconn > 0 {
        lines.line(format!("fullconn {}", capped(backend.fullconn)));
    }
    if backend.source == Source::ClientIp {
        lines.line("source 0.0.0.0 usesrc clientip");
    }
}

fn balance(backend: &Backend, lines: &mut Lines, differences: &mut Differences) {
    match backend.balance {
        Balance::Hash(HashKey::Dst) => lines.line("balance hash dst"),
        Balance::Source | Balance::Hash(_) => lines.line("balance source"),
        Balance::ActivePassive => {
            lines.line("balance first");
            // Unlike `dst`, a constant key is the same on every virtual IP.
            lines.line("stick-table type integer size 1");
            return lines.line("stick on int(1)");
        }
        other => return lines.line(format!("balance {}", other.word())),
    }
    lines.line("hash-type consistent");
    let object = format!("backend {}", backend.name);
    differences.add(
        &object,
        "balance",
        "HAProxy has another hash function, so clients may change their server once",
    );
    if backend.balance == Balance::Hash(HashKey::Both) {
        differences.add(&object, "hash", "HAProxy hashes only the client's address");
    }
}
