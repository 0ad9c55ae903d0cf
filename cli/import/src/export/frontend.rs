//! Exports frontends.

use super::ExportContext;
use super::annotations::Place;
use super::difference::Differences;
use super::writer::Lines;
use crate::value::{Table, TableExt as _, Value, as_duration, parse_duration};
use ha_core::base::time::format_duration;
use ha_core::model::{FIN_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, Protocol, REQUEST_TIMEOUT};
use std::time::Duration;

/// The size of the stick table that counts clients for `limit`.
const LIMIT_TABLE_SIZE: &str = "100k";

/// A single value or a list, as strings.
pub(super) fn strings(value: Option<&Value>) -> Vec<String> {
    let one = |value: &Value| match value {
        Value::String(text) => text.value().clone(),
        other => other.to_string(),
    };
    match value {
        Some(Value::Array(list)) => list.iter().map(one).collect(),
        Some(value) => vec![one(value)],
        None => Vec::new(),
    }
}

fn time(table: &Table, key: &str, default: Duration) -> Duration {
    table.get(key).and_then(as_duration).unwrap_or(default)
}

/// Writes a `timeout` line, unless the timeout is unlimited.
pub(super) fn timeout(lines: &mut Lines, name: &str, time: Duration) {
    if !time.is_zero() {
        lines.line(format!("timeout {name} {}", format_duration(time)));
    }
}

/// Writes the TCP keepalive options for one side, `cli` or `srv`.
pub(super) fn keepalive(lines: &mut Lines, side: &str, idle: Duration) {
    match idle {
        Duration::ZERO => lines.line(format!("no option {side}tcpka")),
        time => {
            lines.line(format!("option {side}tcpka"));
            lines.line(format!("{side}tcpka-idle {}", format_duration(time)));
        }
    }
}

/// The limit and the period of `rate = "100/10s"`.
fn rate(limit: &Table) -> Option<(&str, Duration)> {
    let (count, period) = limit.text("rate")?.split_once('/')?;
    Some((count.trim(), parse_duration(period)?))
}

/// The section with a frontend's client counters. No name in `cluster.toml` contains `:`.
fn limit_table(frontend: &str) -> String {
    format!("{frontend}:limit")
}

impl ExportContext<'_> {
    /// Writes the sections that contain only a stick table of client counters.
    pub(super) fn limit_tables(&self, lines: &mut Lines) {
        for frontend in &self.draft.frontends {
            let Some(limit) = frontend.table("limit") else {
                continue;
            };
            let name = frontend.text("name").unwrap_or_default();
            let period =
                rate(limit).map_or_else(|| "10s".to_owned(), |(_, period)| format_duration(period));
            lines.head(&format!("backend {}", limit_table(name)));
            let kind = self.sticky.table_type();
            lines.line(format!(
                "stick-table type {kind} size {LIMIT_TABLE_SIZE} expire {period} store conn_cur,conn_rate({period})"
            ));
        }
    }

    /// Writes a listener if there is no other, because HAProxy does not start without one.
    pub(super) fn idle_listener(&self, lines: &mut Lines, differences: &mut Differences) {
        let mut listeners = self.config.frontends.iter().flat_map(|f| &f.listeners);
        if listeners.any(|ports| ports.protocol == Protocol::Tcp) {
            return;
        }
        let effect = "no frontend has a TCP port, so HAProxy serves no clients";
        differences.add(Differences::CLUSTER, "frontend", effect);
        let mut idle = Lines::default();
        idle.head("frontend export:idle");
        idle.line(format!("bind {}", self.local_socket("idle")));
        idle.line("timeout client 1s");
        idle.line("tcp-request connection reject");
        lines.append_derived(idle);
    }

    pub(super) fn frontend(
        &self,
        frontend: &Table,
        lines: &mut Lines,
        differences: &mut Differences,
    ) {
        let name = frontend.text("name").unwrap_or_default();
        let http = frontend.text("mode") == Some("http");
        lines.head(&format!("frontend {name}"));
        lines.line(if http { "mode http" } else { "mode tcp" });
        self.binds(frontend, lines);
        let object = format!("frontend {name}");
        let mut udp = strings(frontend.get("listeners"));
        udp.retain(|ports| ports.starts_with("udp/"));
        if !udp.is_empty() {
            let effect = format!(
                "HAProxy does not forward UDP, so nothing serves {}",
                udp.join(", ")
            );
            differences.add(&object, "listeners", &effect);
        }
        let maxconn = positive_number(frontend, "maxconn");
        if let Some(n) = maxconn {
            lines.line(format!("maxconn {n}"));
        }
        timeout(
            lines,
            "client",
            time(frontend, "client_timeout", IDLE_TIMEOUT),
        );
        timeout(
            lines,
            "client-fin",
            time(frontend, "client_fin_timeout", FIN_TIMEOUT),
        );
        keepalive(lines, "cli", time(frontend, "keepalive", KEEPALIVE));
        access_rules(frontend, lines);
        if let Some(limit) = frontend.table("limit") {
            let mask = |key| u8::try_from(limit.get(key)?.as_integer()?).ok();
            let key = self
                .sticky
                .client_key(mask("mask").unwrap_or(32), mask("mask6").unwrap_or(64));
            limits(name, client_stage(frontend), &key, limit, lines);
            if rate(limit).is_some() {
                differences.add(
                    &object,
                    "limit",
                    "HAProxy also counts refused connections towards the rate",
                );
            }
        }
        if http {
            let request = time(frontend, "http_request_timeout", REQUEST_TIMEOUT);
            timeout(lines, "http-request", request);
            let forwardfor = frontend.text("forwardfor").unwrap_or("add");
            if forwardfor != "keep" {
                forwarding_header(frontend, forwardfor == "replace", lines);
                let effect = "HAProxy sets only X-Forwarded-For, and passes on the client's X-Forwarded-Proto, X-Forwarded-Port and Forwarded";
                differences.add(&object, "forwardfor", effect);
            }
        }
        self.routing_rules(
            frontend.text("backend").unwrap_or_default(),
            lines,
            differences,
        );
        lines.annotation(&self.annotations.get(&Place::Frontend(name.to_owned())));
    }

    fn binds(&self, frontend: &Table, lines: &mut Lines) {
        let accept_proxy = frontend.get("accept_proxy").is_some();
        for name in strings(frontend.get("virtual_ip")) {
            let ip = self
                .draft
                .virtual_ips
                .iter()
                .find(|ip| ip.text("name") == Some(&name));
            let address = ip.and_then(|ip| ip.text("address")).unwrap_or_default();
            let address = address.split('/').next().unwrap_or_default();
            let address = match address.contains(':') {
                true => format!("[{address}]"),
                false => address.to_owned(),
            };
            for ports in strings(frontend.get("listeners")) {
                let ports = ports.strip_prefix("tcp/").unwrap_or(&ports);
                // HAProxy does not forward UDP.
                if !ports.contains('/') {
                    let accept_proxy = if accept_proxy { " accept-proxy" } else { "" };
                    lines.line(format!("bind {address}:{ports}{accept_proxy}"));
                }
            }
        }
    }
}

fn positive_number(table: &Table, key: &str) -> Option<i64> {
    table.get(key)?.as_integer().filter(|n| *n > 0)
}

fn forwarding_header(frontend: &Table, replaces: bool, lines: &mut Lines) {
    let except = strings(frontend.get("forwardfor_except"));
    match except.as_slice() {
        [] => {
            lines.line("option forwardfor");
            if replaces {
                lines.line("http-request del-header X-Forwarded-For");
            }
        }
        [one] if !replaces => lines.line(format!("option forwardfor except {one}")),
        _ => {
            let action = if replaces { "set-header" } else { "add-header" };
            let rule = format!("http-request {action} X-Forwarded-For %[src]");
            lines.networks(&rule, false, "forwardfor_except", &except);
        }
    }
}

/// The first stage at which HAProxy knows the client, which may be in a PROXY header.
fn client_stage(frontend: &Table) -> &'static str {
    match frontend.get("accept_proxy") {
        Some(_) => "tcp-request session",
        None => "tcp-request connection",
    }
}

fn access_rules(frontend: &Table, lines: &mut Lines) {
    let client = client_stage(frontend);
    for (stage, key, inside) in [
        ("tcp-request connection", "accept_proxy", false),
        (client, "deny", true),
        (client, "allow", false),
    ] {
        let networks = strings(frontend.get(key));
        if !networks.is_empty() {
            lines.networks(&format!("{stage} reject"), inside, key, &networks);
        }
    }
}

fn limits(name: &str, stage: &str, key: &str, limit: &Table, lines: &mut Lines) {
    let table = limit_table(name);
    lines.line(format!("{stage} track-sc0 {key} table {table}"));
    if let Some((max, _)) = rate(limit) {
        lines.line(format!(
            "{stage} reject if {{ sc0_conn_rate({table}) gt {max} }}"
        ));
    }
    if let Some(max) = positive_number(limit, "sessions") {
        lines.line(format!(
            "{stage} reject if {{ sc0_conn_cur({table}) gt {max} }}"
        ));
    }
}
