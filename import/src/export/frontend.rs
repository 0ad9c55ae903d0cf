//! Exports frontends.

use super::ExportContext;
use super::writer::Lines;
use crate::value::{Table, TableExt as _, Value, as_duration, parse_duration};
use ha_core::base::time::format_duration;
use ha_core::model::{FIN_TIMEOUT, IDLE_TIMEOUT, KEEPALIVE, REQUEST_TIMEOUT};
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

pub(super) fn time(table: &Table, key: &str, default: Duration) -> Duration {
    table.get(key).and_then(as_duration).unwrap_or(default)
}

pub(super) fn number(table: &Table, key: &str) -> i64 {
    table.get(key).and_then(Value::as_integer).unwrap_or(0)
}

/// Writes a `timeout` line, unless the timeout is unlimited.
pub(super) fn timeout(lines: &mut Lines, name: &str, time: Duration) {
    if !time.is_zero() {
        lines.line(format!("timeout {name} {}", format_duration(time)));
    }
}

/// Writes the TCP keepalive options for one side, `cli` or `srv`.
pub(super) fn keepalive(lines: &mut Lines, side: &str, table: &Table) {
    match time(table, "keepalive", KEEPALIVE) {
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

impl ExportContext<'_> {
    /// Writes the sections that contain only a stick table: client counters and shared persistence.
    pub(super) fn tables(&self, lines: &mut Lines) {
        for frontend in &self.draft.frontends {
            let Some(limit) = frontend.table("limit") else {
                continue;
            };
            let name = frontend.text("name").unwrap_or_default();
            let period =
                rate(limit).map_or_else(|| "10s".to_owned(), |(_, period)| format_duration(period));
            lines.head(&format!("backend {name}.limit"));
            let kind = self.stick_table_type();
            lines.line(format!(
                "stick-table type {kind} size {LIMIT_TABLE_SIZE} expire {period} store conn_cur,conn_rate({period})"
            ));
        }
        self.shared_tables(lines);
    }

    /// The stick table type. HAProxy's type `ip` cannot store IPv6 addresses.
    pub(super) fn stick_table_type(&self) -> &'static str {
        let is_ipv6 = |ip: &Table| ip.text("address").is_some_and(|a| a.contains(':'));
        if self.draft.virtual_ips.iter().any(is_ipv6) {
            "ipv6"
        } else {
            "ip"
        }
    }

    pub(super) fn frontend(&mut self, number: usize, frontend: &Table, lines: &mut Lines) {
        let name = frontend.text("name").unwrap_or_default();
        let http = frontend.text("mode") == Some("http");
        lines.head(&format!("frontend {name}"));
        lines.line(if http { "mode http" } else { "mode tcp" });
        self.binds(frontend, lines);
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
        keepalive(lines, "cli", frontend);
        access_rules(frontend, lines);
        if let Some(limit) = frontend.table("limit") {
            limits(name, client_stage(frontend), limit, lines);
        }
        if http {
            let request = time(frontend, "http_request_timeout", REQUEST_TIMEOUT);
            timeout(lines, "http-request", request);
            let forwardfor = frontend.text("forwardfor").unwrap_or("add");
            if forwardfor != "keep" {
                forwarding_header(frontend, forwardfor == "replace", lines);
            }
        }
        self.routing_rules(frontend, lines);
        if let Some(annotation) = self.annotation.frontends.get(number) {
            lines.annotation(annotation);
        }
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

    /// Writes the rules that select the backend, or the members of a group in evaluation order.
    fn routing_rules(&self, frontend: &Table, lines: &mut Lines) {
        let to = frontend.text("backend").unwrap_or_default();
        let group = self
            .draft
            .groups
            .iter()
            .find(|g| g.text("name") == Some(to));
        let Some(group) = group else {
            return lines.line(format!("default_backend {to}"));
        };
        let members = crate::draft::tables(group.get("member").cloned());
        let backend = |m: &Table| m.text("backend").unwrap_or_default().to_owned();
        let balance = group
            .text("balance")
            .or(group.text("policy"))
            .unwrap_or("roundrobin");
        let mut last = members.last().map(&backend).unwrap_or_default();
        match balance {
            "priority" => {
                for member in members.iter().rev().skip(1).rev() {
                    let name = backend(member);
                    lines.line(format!("use_backend {name} if {{ nbsrv({name}) gt 0 }}"));
                }
            }
            "geo" => {
                // Longest prefix first, because HAProxy uses the first matching rule.
                let mut routes: Vec<(u8, String, String)> = Vec::new();
                for member in &members {
                    for network in strings(member.get("clients")) {
                        let length = network.split_once('/').and_then(|(_, l)| l.parse().ok());
                        routes.push((length.unwrap_or(u8::MAX), backend(member), network));
                    }
                }
                routes.sort_by_key(|route| std::cmp::Reverse(route.0));
                for same in routes.chunk_by(|a, b| (a.0, &a.1) == (b.0, &b.1)) {
                    let networks: Vec<String> = same.iter().map(|(.., n)| n.clone()).collect();
                    let name = &same[0].1;
                    let acl = format!("{name}-{}", same[0].0);
                    lines.networks(&format!("use_backend {name}"), true, &acl, &networks);
                }
                let rest = members.iter().find(|m| m.get("clients").is_none());
                last = rest.or(members.first()).map(&backend).unwrap_or_default();
            }
            _ => {
                let weight = |m: &Table| number(m, "weight").max(1);
                let mut left: i64 = members.iter().map(weight).sum();
                for member in members.iter().rev().skip(1).rev() {
                    let name = backend(member);
                    let share = weight(member);
                    lines.line(format!(
                        "use_backend {name} if {{ rand({left}) lt {share} }}"
                    ));
                    left -= share;
                }
            }
        }
        lines.line(format!("default_backend {last}"));
    }
}

pub(super) fn positive_number(table: &Table, key: &str) -> Option<i64> {
    Some(number(table, key)).filter(|n| *n > 0)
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

/// The `ipmask` converter for a table's `mask` and `mask6`, or nothing if it has neither.
pub(super) fn ipmask(table: &Table) -> String {
    match (
        positive_number(table, "mask"),
        positive_number(table, "mask6"),
    ) {
        (None, None) => String::new(),
        (v4, None) => format!(",ipmask({})", v4.unwrap_or(32)),
        (v4, Some(v6)) => format!(",ipmask({},{v6})", v4.unwrap_or(32)),
    }
}

fn limits(name: &str, stage: &str, limit: &Table, lines: &mut Lines) {
    let table = format!("{name}.limit");
    let mask = ipmask(limit);
    lines.line(format!("{stage} track-sc0 src{mask} table {table}"));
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
