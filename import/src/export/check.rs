//! Exports health checks.
//!
//! HAProxy has one check method per backend. A server whose check differs from it, or has no
//! HAProxy equivalent, gets a connect check, and its real check goes into a `#@` annotation.

use super::frontend::{positive_number, strings, time};
use super::writer::{Lines, quoted};
use crate::draft::{Backend, tables};
use crate::value::{Table, TableExt as _};
use ha_core::base::time::format_duration;
use std::fmt::Write as _;
use std::time::Duration;

const TIMES: [&str; 3] = ["inter", "fastinter", "downinter"];

/// A check's kind and port, for example `("tcp", Some(80))`.
fn kind(check: &Table) -> (&'static str, Option<i64>) {
    const KINDS: [&str; 13] = [
        "exchange",
        "http",
        "https",
        "tls",
        "tls_hello",
        "udp",
        "icmp",
        "service",
        "command",
        "always",
        "all",
        "any",
        "tcp",
    ];
    let found = KINDS.into_iter().find(|kind| check.get(kind).is_some());
    let kind = found.unwrap_or("tcp");
    (kind, positive_number(check, kind))
}

/// Whether HAProxy accepts the regular expression. It lacks the flags for matching raw bytes.
fn is_portable(expression: &str) -> bool {
    !expression.contains("(?")
}

/// Writes the check method of the first checked server. Returns false for a plain connect check.
pub(super) fn method(backend: &Backend, lines: &mut Lines) -> bool {
    let mut checked = backend
        .servers
        .iter()
        .filter_map(|s| Some((s, s.table("check")?)));
    let Some((server, check)) = checked.next() else {
        return false;
    };
    let timeout = time(check, "timeout", Duration::ZERO);
    if !timeout.is_zero() {
        lines.line(format!("timeout check {}", format_duration(timeout)));
    }
    match kind(check).0 {
        "http" | "https" => http(check, lines),
        "exchange" => {
            let Some(steps) = exchange(check) else {
                return false;
            };
            lines.line("option tcp-check");
            lines.line("tcp-check connect default");
            steps.iter().for_each(|step| lines.line(step));
            true
        }
        "all" => all(backend, server, check, lines),
        "tls_hello" => {
            lines.line("option ssl-hello-chk");
            true
        }
        "tcp" if check.text("close") == Some("fin") => {
            lines.line("option tcp-check");
            lines.line("tcp-check connect default linger");
            true
        }
        _ => false,
    }
}

/// Writes an `all` check as a sequence of connections, unless a part has another type.
fn all(backend: &Backend, server: &Table, check: &Table, lines: &mut Lines) -> bool {
    let mut found = Vec::new();
    for part in &tables(check.get("all").cloned()) {
        let (kind, port) = kind(part);
        let (Some(port), "tcp" | "tls" | "exchange") = (port, kind) else {
            return false;
        };
        let mut line = format!("tcp-check connect port {port}");
        for key in ["addr", "sni"] {
            if let Some(value) = part.text(key) {
                let _ = write!(line, " {key} {}", quoted(value));
            }
        }
        let flags = [
            (" ssl", uses_tls(part)),
            (" send-proxy", sends_proxy(backend, server, check, part)),
            (" linger", part.text("close") == Some("fin")),
        ];
        line.extend(
            flags
                .iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(flag, _)| *flag),
        );
        found.push(line);
        if kind == "exchange" {
            let Some(steps) = exchange(part) else {
                return false;
            };
            found.extend(steps);
        }
    }
    lines.line("option tcp-check");
    found.iter().for_each(|line| lines.line(line));
    true
}

fn uses_tls(part: &Table) -> bool {
    matches!(kind(part).0, "tls" | "https") || part.flag("ssl") == Some(true)
}

/// Whether a check, or one part of it, starts with a PROXY header.
fn sends_proxy(backend: &Backend, server: &Table, check: &Table, part: &Table) -> bool {
    if let Some(version) = part.text("send_proxy") {
        return version != "off";
    }
    let ports = (kind(part).1, positive_number(server, "port"));
    let is_other_port = matches!(ports, (Some(checked), Some(own)) if checked != own);
    let is_elsewhere = is_other_port || check.contains_key("addr") || part.contains_key("addr");
    !is_elsewhere && backend.keys.text("send_proxy").is_some_and(|v| v != "off")
}

/// Appends the options for verifying the server's certificate.
fn verification(part: &Table, line: &mut String) {
    let system = (part.flag("verify") == Some(true)).then_some("@system-ca");
    let Some(file) = part.text("ca_file").or(system) else {
        return *line += " verify none";
    };
    let _ = write!(line, " verify required ca-file {}", quoted(file));
    let name = part.text("verifyhost").or(part.text("host"));
    if let Some(name) = name.filter(|_| part.flag("verifyhost") != Some(false)) {
        let _ = write!(line, " verifyhost {}", quoted(name));
    }
}

/// The send and expect lines of an exchange, or `None` if HAProxy cannot express one of them.
fn exchange(check: &Table) -> Option<Vec<String>> {
    let mut steps = tables(check.get("steps").cloned());
    if steps.is_empty() {
        steps.push(check.clone());
    }
    let mut found = Vec::new();
    for step in &steps {
        if let Some(text) = step.text("send") {
            found.push(format!("tcp-check send {}", quoted(text)));
        }
        if let Some(digits) = step.text("send_hex") {
            let digits: String = digits.split_whitespace().collect();
            found.push(format!("tcp-check send-binary {digits}"));
        }
        if let Some(expect) = step.text("expect") {
            if !is_portable(expect) {
                return None;
            }
            found.push(format!("tcp-check expect rstring {}", quoted(expect)));
        }
    }
    Some(found)
}

fn http(check: &Table, lines: &mut Lines) -> bool {
    let method = check.text("method").unwrap_or("GET");
    let path = check.text("path").unwrap_or("/");
    lines.line(format!("option httpchk {method} {}", quoted(path)));
    if let Some(host) = check.text("host") {
        let host = host.replace('%', "%%");
        lines.line(format!("http-check send hdr Host {}", quoted(&host)));
    }
    let expect = check.text("expect").filter(|e| is_portable(e));
    let status = strings(check.get("status")).join(",");
    if !status.is_empty() || expect.is_some() {
        let status = if status.is_empty() {
            "200-399"
        } else {
            &status
        };
        lines.line(format!("http-check expect status {status}"));
    }
    if let Some(expect) = expect {
        lines.line(format!("http-check expect rstring {}", quoted(expect)));
    }
    true
}

/// Appends the check options of a `server` line. `has_method` is the result of [`method`].
pub(super) fn server_options(
    backend: &Backend,
    server: &Table,
    has_method: bool,
    line: &mut String,
) {
    let Some(check) = server.table("check") else {
        return;
    };
    let (kind, port) = kind(check);
    let leaf = match kind {
        "all" | "any" => {
            let parts = tables(check.get(kind).cloned());
            parts.iter().find_map(|part| self::kind(part).1)
        }
        _ => port,
    };
    let agent = positive_number(check, "agent");
    // A check without a port has nothing to connect to, and `always` needs no check.
    let is_checked = kind != "always" && (kind == "tcp" || leaf.is_some());
    if is_checked {
        *line += " check";
        let is_sequence = has_method && kind == "all";
        // With `port`, HAProxy sends a PROXY header only if `check-send-proxy` says so.
        let port =
            leaf.or(
                positive_number(server, "port").filter(|_| check.text("send_proxy") == Some("off"))
            );
        if let Some(port) = port.filter(|_| !is_sequence) {
            let _ = write!(line, " port {port}");
        }
        if !is_sequence && sends_proxy(backend, server, check, check) {
            *line += " check-send-proxy";
        }
        if uses_tls(check) {
            *line += " check-ssl";
            if let Some(sni) = check.text("sni") {
                let _ = write!(line, " check-sni {}", quoted(sni));
            }
            verification(check, line);
        } else if let Some(part) = tables(check.get("all").cloned())
            .iter()
            .find(|p| uses_tls(p))
        {
            verification(part, line);
        }
        if let Some(addr) = check.text("addr") {
            let _ = write!(line, " addr {addr}");
        }
        for key in ["rise", "fall"] {
            if let Some(n) = positive_number(check, key) {
                let _ = write!(line, " {key} {n}");
            }
        }
    }
    if is_checked || agent.is_some() {
        for key in TIMES {
            let every = time(check, key, Duration::ZERO);
            if !every.is_zero() {
                let _ = write!(line, " {key} {}", format_duration(every));
            }
        }
    }
    if let Some(port) = agent {
        let _ = write!(line, " agent-check agent-port {port}");
        let every = time(check, "agent_inter", Duration::ZERO);
        if !every.is_zero() {
            let _ = write!(line, " agent-inter {}", format_duration(every));
        }
    }
}
