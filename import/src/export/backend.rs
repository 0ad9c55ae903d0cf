//! Exports backends and their servers.

use super::ExportContext;
use super::frontend::{ipmask, keepalive, number, positive_number, strings, time, timeout};
use super::writer::Lines;
use crate::draft::{Backend, STICKY_SESSIONS_MAX_KEYS};
use crate::value::{Table, TableExt as _};
use ha_core::base::time::format_duration;
use ha_core::model::{self, BINDINGS_MAX, FIN_TIMEOUT, IDLE_TIMEOUT};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

fn persistence(backend: &Backend) -> Option<&Table> {
    backend.keys.table("persistence")
}

fn name_of(backend: &Backend) -> &str {
    backend.keys.text("name").unwrap_or_default()
}

impl ExportContext<'_> {
    /// The name of the stick table that a backend uses.
    fn table_of<'s>(&'s self, backend: &'s Backend, persistence: &'s Table) -> &'s str {
        let name = name_of(backend);
        let explicit = persistence.text("table").or(persistence.text("group"));
        let is_in = |group: &&Table| {
            let members = crate::draft::tables(group.get("member").cloned());
            members.iter().any(|m| m.text("backend") == Some(name))
        };
        let group = || {
            self.draft
                .groups
                .iter()
                .find(is_in)
                .and_then(|g| g.text("name"))
        };
        explicit.or_else(group).unwrap_or(name)
    }

    /// The longest expiry of each stick table.
    fn all_tables(&self) -> BTreeMap<&str, Duration> {
        let mut found = BTreeMap::new();
        for backend in &self.draft.backends {
            let Some(persistence) = persistence(backend) else {
                continue;
            };
            let expire = time(persistence, "expire", model::Persistence::default().expire);
            let longest = found
                .entry(self.table_of(backend, persistence))
                .or_insert(expire);
            *longest = expire.max(*longest);
        }
        found
    }

    fn table_line(&self, expire: Duration) -> String {
        let cluster = self.draft.top.table("cluster");
        let max = STICKY_SESSIONS_MAX_KEYS
            .iter()
            .find_map(|key| positive_number(cluster?, key));
        let max = max.unwrap_or(i64::from(BINDINGS_MAX));
        let kind = self.stick_table_type();
        format!(
            "stick-table type {kind} size {max} expire {}",
            format_duration(expire)
        )
    }

    /// Writes a section for each stick table that is not named after a backend.
    pub(super) fn shared_tables(&self, lines: &mut Lines) {
        for (name, expire) in self.all_tables() {
            if self.draft.backends.iter().all(|b| name_of(b) != name) {
                lines.head(&format!("backend {name}"));
                lines.line(self.table_line(expire));
            }
        }
    }

    pub(super) fn backend(&mut self, index: usize, backend: &Backend, lines: &mut Lines) {
        let (name, keys) = (name_of(backend), &backend.keys);
        lines.head(&format!("backend {name}"));
        let http = self.has_http_frontend(name);
        lines.line(if http { "mode http" } else { "mode tcp" });
        balance(keys, lines);
        if let Some(expire) = self.all_tables().get(name) {
            lines.line(self.table_line(*expire));
        }
        if let Some(persistence) = persistence(backend) {
            let table = self.table_of(backend, persistence);
            let mask = ipmask(persistence);
            let of = if table == name {
                String::new()
            } else {
                format!(" table {table}")
            };
            lines.line(format!("stick on src{mask}{of}"));
        }
        let defaults = model::Backend::default();
        let connect = time(keys, "connect_timeout", defaults.connect_timeout);
        timeout(lines, "connect", connect);
        timeout(lines, "queue", time(keys, "queue_timeout", connect));
        timeout(lines, "server", time(keys, "server_timeout", IDLE_TIMEOUT));
        timeout(
            lines,
            "server-fin",
            time(keys, "server_fin_timeout", FIN_TIMEOUT),
        );
        keepalive(lines, "srv", keys);
        let retries = keys
            .get("retries")
            .map_or(i64::from(defaults.retries), |_| number(keys, "retries"));
        lines.line(format!("retries {retries}"));
        if keys.flag("redispatch") != Some(false) {
            lines.line("option redispatch");
        }
        if keys.flag("server_close") == Some(true) {
            lines.line("option http-server-close");
        }
        if let Some(n) = positive_number(keys, "fullconn") {
            lines.line(format!("fullconn {n}"));
        }
        if keys.text("source") == Some("clientip") {
            lines.line("source 0.0.0.0 usesrc clientip");
        }
        let has_method = super::check::method(backend, lines);
        for pin in &backend.pins {
            let server = pin.text("server").unwrap_or_default();
            let acl = format!("{server}-pinned");
            let clients = strings(pin.get("clients"));
            lines.networks(&format!("use-server {server}"), true, &acl, &clients);
        }
        let (annotation, server_annotations) = self
            .annotation
            .backends
            .get(index)
            .cloned()
            .unwrap_or_default();
        for (number, server) in backend.servers.iter().enumerate() {
            let mut line = self.server(backend, server, has_method);
            if let Some(annotation) = server_annotations
                .get(number)
                .filter(|annotation| !annotation.is_empty())
            {
                let _ = write!(
                    line,
                    " #{}{}",
                    crate::haproxy::ANNOTATION_PREFIX,
                    annotation.pairs()
                );
            }
            lines.line(line);
        }
        lines.annotation(&annotation);
    }

    /// Whether a frontend in HTTP mode routes to the backend, directly or through a group.
    fn has_http_frontend(&self, backend: &str) -> bool {
        let has = |group: &Table| {
            let members = crate::draft::tables(group.get("member").cloned());
            members.iter().any(|m| m.text("backend") == Some(backend))
        };
        let mut http = self
            .draft
            .frontends
            .iter()
            .filter(|f| f.text("mode") == Some("http"));
        http.any(|f| {
            let to = f.text("backend").unwrap_or_default();
            let mut groups = self
                .draft
                .groups
                .iter()
                .filter(|g| g.text("name") == Some(to));
            to == backend || groups.any(has)
        })
    }

    fn server(&mut self, backend: &Backend, server: &Table, has_method: bool) -> String {
        let (of, name) = (name_of(backend), server.text("name").unwrap_or_default());
        let port = positive_number(server, "port");
        let resolved = match server.text("address") {
            Some(address) => Some(address.to_owned()),
            None => (self.address)(of, name).map(|at| match port {
                Some(port) => at
                    .strip_suffix(&format!(":{port}"))
                    .unwrap_or(&at)
                    .to_owned(),
                None => at,
            }),
        };
        let resolved = resolved.filter(|at| !at.is_empty() && at != "?");
        // An `.invalid` name never resolves, so HAProxy treats the server as not yet available.
        let address = resolved.unwrap_or_else(|| {
            self.unresolved.push(format!("{of}/{name}"));
            format!("{name}.invalid")
        });
        let is_name = address.parse::<std::net::IpAddr>().is_err();
        let port = port.map_or_else(String::new, |port| format!(":{port}"));
        let mut line = match address.contains(':') {
            true => format!("server {name} [{address}]{port}"),
            false => format!("server {name} {address}{port}"),
        };
        if is_name {
            line += " init-addr last,libc,none";
        }
        for key in ["weight", "maxconn", "minconn"] {
            if server.get(key).is_some() {
                let _ = write!(line, " {key} {}", number(server, key));
            }
        }
        if server.flag("backup") == Some(true) {
            line += " backup";
        }
        let slowstart = time(server, "slowstart", Duration::ZERO);
        if !slowstart.is_zero() {
            let _ = write!(line, " slowstart {}", format_duration(slowstart));
        }
        if let Some(track) = server.text("track") {
            let _ = write!(line, " track {track}");
        }
        backend_options(&backend.keys, server, &mut line);
        super::check::server_options(backend, server, has_method, &mut line);
        line
    }
}

fn balance(keys: &Table, lines: &mut Lines) {
    let balance = keys.text("balance").unwrap_or("roundrobin");
    let hash = strings(keys.get("hash"));
    match (balance, hash.as_slice()) {
        ("hash", [dst]) if dst == "dst" => lines.line("balance hash dst"),
        ("active-passive", _) => {
            lines.line("balance first");
            // Unlike `dst`, a constant key is the same on every virtual IP.
            lines.line("stick-table type integer size 1");
            return lines.line("stick on int(1)");
        }
        ("source" | "hash", _) => lines.line("balance source"),
        _ => return lines.line(format!("balance {balance}")),
    }
    lines.line("hash-type consistent");
}

/// Appends the backend's settings that HAProxy expects on each `server` line.
fn backend_options(keys: &Table, server: &Table, line: &mut String) {
    let backup = server.flag("backup") == Some(true);
    let checked = server.get("check").is_some();
    if keys.text("on_down").unwrap_or("purge") == "purge" {
        *line += " on-marked-down shutdown-sessions";
    }
    match keys.text("on_up") {
        Some("shutdown-backup-sessions") if !backup => {
            *line += " on-marked-up shutdown-backup-sessions";
        }
        Some("return") if backup => *line += " non-stick",
        _ => {}
    }
    if let Some(n) = positive_number(keys, "maxqueue") {
        let _ = write!(line, " maxqueue {n}");
    }
    if let Some(n) = positive_number(keys, "observe").filter(|_| checked) {
        let _ = write!(line, " observe layer4 error-limit {n}");
    }
    match keys.text("send_proxy") {
        Some("v1") => *line += " send-proxy",
        Some("v2") => *line += " send-proxy-v2",
        _ => {}
    }
}
