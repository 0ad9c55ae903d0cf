//! Translates one connection of a health check.

use super::servers::Instance;
use super::writer::{Lines, bracketed, quoted};
use crate::pattern::{Expect, PatternError, Subject, to_haproxy};
use ha_core::base::network::host_without_port;
use ha_core::model::check::{
    CheckClose, CheckKind, ConnectOptions, ExchangeStep, HttpCheck, VerifyHost, WITHIN_DEFAULT,
};
use ha_core::model::{Check, Protocol, SendProxy};
use std::fmt::Write as _;
use std::net::IpAddr;

/// HAProxy's default `tune.bufsize`.
const BUFFER: u32 = 16_384;

/// A check as HAProxy runs it: rules in a backend, and options on a `server` line.
pub(super) struct Method {
    pub rules: Lines,
    pub options: String,
    /// HAProxy takes the version of a check's PROXY header from the server.
    pub header: SendProxy,
}

enum Dialogue {
    /// `tcp-check` rules. Only these can follow another connection.
    Steps(Vec<String>),
    /// A check option with its rules.
    Whole(Lines),
}

struct Tls {
    sni: Option<String>,
    /// Server options, which apply to all connections of a check.
    verification: String,
}

pub(super) struct Connection {
    port: u16,
    /// The `server` line needs no `port`, which also turns off the implicit PROXY header.
    is_port_implied: bool,
    addr: Option<IpAddr>,
    header: SendProxy,
    tls: Option<Tls>,
    lingers: bool,
    dialogue: Dialogue,
}

impl Connection {
    /// Returns `None` for a kind that HAProxy lacks. Smaller differences are added to `notes`.
    pub(super) fn new(
        kind: &CheckKind,
        check: &Check,
        server: &Instance<'_>,
        notes: &mut Vec<String>,
    ) -> Option<Connection> {
        let options = kind.options().cloned().unwrap_or_default();
        let (port, addr) = (
            kind.port().or(server.server.port)?,
            options.addr.or(check.addr),
        );
        let (dialogue, tls) = match kind.plain() {
            CheckKind::Tcp { .. } => (Dialogue::Steps(Vec::new()), None),
            CheckKind::Tls { sni, .. } => {
                (Dialogue::Steps(Vec::new()), Some((sni.as_deref(), false)))
            }
            CheckKind::Exchange { steps, .. } => (
                exchange(steps, notes),
                options.ssl.then_some((options.sni.as_deref(), false)),
            ),
            CheckKind::Http(check) => {
                let host = check.host.as_deref().map(host_without_port);
                let tls = check
                    .tls
                    .as_ref()
                    .map(|tls| (tls.sni.as_deref().or(host), tls.verify));
                (http(check, addr.or(server.ip()), notes), tls)
            }
            CheckKind::TlsHello { sni, .. } => {
                notes.extend(
                    sni.as_ref()
                        .map(|sni| format!("HAProxy sends the TLS hello without the name {sni}")),
                );
                let mut rules = Lines::default();
                rules.line("option ssl-hello-chk");
                (Dialogue::Whole(rules), None)
            }
            CheckKind::Udp { .. }
            | CheckKind::Icmp
            | CheckKind::Service { .. }
            | CheckKind::Command { .. }
            | CheckKind::Agent { .. }
            | CheckKind::Always { .. }
            | CheckKind::All(..)
            | CheckKind::Any(..)
            | CheckKind::Connect(..)
            | CheckKind::Other { .. } => return None,
        };
        let gets_clients = addr.is_none()
            && server
                .client_ports
                .iter()
                .any(|p| p.contains(Protocol::Tcp, port));
        let inherited = gets_clients.then_some(server.backend.send_proxy);
        Some(Connection {
            port,
            is_port_implied: kind.port().is_none() && options.send_proxy.is_none(),
            addr,
            header: options.send_proxy.or(inherited).unwrap_or_default(),
            tls: tls.map(|(sni, verify)| Tls {
                sni: sni.map(quoted),
                verification: verification(&options, sni, verify, notes),
            }),
            lingers: matches!(
                kind.plain(),
                CheckKind::Tcp {
                    close: CheckClose::Fin,
                    ..
                }
            ),
            dialogue,
        })
    }

    /// The check that consists of this connection alone.
    pub(super) fn method(&self) -> Method {
        let mut rules = Lines::default();
        match &self.dialogue {
            Dialogue::Whole(whole) => rules = whole.clone(),
            Dialogue::Steps(steps) if steps.is_empty() && !self.lingers => {}
            Dialogue::Steps(steps) => {
                rules.line("option tcp-check");
                rules.line(format!("tcp-check connect default{}", self.linger()));
                steps.iter().for_each(|step| rules.line(step));
            }
        }
        let mut options = match self.is_port_implied {
            true => String::new(),
            false => format!(" port {}", self.port),
        };
        options += &self.options("check-");
        options.extend(self.tls.as_ref().map(|tls| tls.verification.as_str()));
        Method {
            rules,
            options,
            header: self.header,
        }
    }

    const fn linger(&self) -> &'static str {
        if self.lingers { " linger" } else { "" }
    }

    /// The options of a `connect` rule. On a `server` line, most have a prefix.
    fn options(&self, prefix: &str) -> String {
        let mut text = String::new();
        text.extend(self.addr.map(|addr| format!(" addr {}", bracketed(addr))));
        if self.header != SendProxy::Off {
            let _ = write!(text, " {prefix}send-proxy");
        }
        if let Some(tls) = &self.tls {
            let _ = write!(text, " {prefix}ssl");
            text.extend(tls.sni.as_ref().map(|sni| format!(" {prefix}sni {sni}")));
        }
        text
    }
}

/// One check that makes the connections in turn, unless they need different server options.
pub(super) fn sequence(connections: &[&Connection]) -> Option<Method> {
    let (mut rules, mut header, mut verification) = (Lines::default(), None, None);
    rules.line("option tcp-check");
    for c in connections {
        let Dialogue::Steps(steps) = &c.dialogue else {
            return None;
        };
        if c.header != SendProxy::Off && *header.get_or_insert(c.header) != c.header {
            return None;
        }
        if let Some(tls) = &c.tls
            && *verification.get_or_insert(&tls.verification) != &tls.verification
        {
            return None;
        }
        rules.line(format!(
            "tcp-check connect port {}{}{}",
            c.port,
            c.options(""),
            c.linger()
        ));
        steps.iter().for_each(|step| rules.line(step));
    }
    if verification.is_some() {
        // With `connect ssl`, HAProxy demands `verify` even of servers that run no check.
        rules.derived("default-server verify none");
    }
    Some(Method {
        rules,
        options: verification.cloned().unwrap_or_default(),
        header: header.unwrap_or_default(),
    })
}

fn verification(
    options: &ConnectOptions,
    sni: Option<&str>,
    verify: bool,
    notes: &mut Vec<String>,
) -> String {
    let system = (verify || options.verify).then_some("@system-ca");
    let Some(file) = options.ca_file.as_deref().or(system) else {
        return " verify none".to_owned();
    };
    let mut text = format!(" verify required ca-file {}", quoted(file));
    match (&options.verify_host, sni) {
        (VerifyHost::Requested, Some(_)) | (VerifyHost::Any, None) => {}
        (VerifyHost::Named(name), _) if sni.is_none_or(|sni| sni == name) => {
            let _ = write!(text, " verifyhost {}", quoted(name));
        }
        (_, Some(sni)) => notes.push(format!(
            "HAProxy ignores `verifyhost` and requires a certificate for {sni}"
        )),
        (_, None) => notes.push(
            "HAProxy verifies the certificate, but not that it is for the server's IP address"
                .to_owned(),
        ),
    }
    text
}

/// Translates a pattern exactly, or else so that it is exact for responses in ASCII.
fn translate(
    pattern: &str,
    subject: Subject,
    notes: &mut Vec<String>,
) -> Result<Expect, PatternError> {
    let exact = to_haproxy(pattern, subject);
    if let Err(why @ PatternError::Unicode(_)) = &exact
        && let Ok(ascii) = to_haproxy(&format!("(?-u){pattern}"), subject)
    {
        notes.push(format!("`expect` is exact only for ASCII responses: {why}"));
        return Ok(ascii);
    }
    exact
}

fn exchange(steps: &[ExchangeStep], notes: &mut Vec<String>) -> Dialogue {
    let (mut rules, mut has_response) = (Vec::new(), false);
    for (number, step) in (1..).zip(steps) {
        match std::str::from_utf8(&step.send) {
            Ok("") => {}
            Ok(text)
                if text
                    .chars()
                    .all(|c| c.is_ascii_graphic() || " \t\r\n".contains(c)) =>
            {
                rules.push(format!("tcp-check send {}", quoted(text)));
            }
            _ => {
                let digits = ha_core::base::hex::encode(&step.send);
                rules.push(format!("tcp-check send-binary {digits}"));
            }
        }
        has_response &= step.send.is_empty();
        let Some(pattern) = &step.expect else {
            continue;
        };
        if std::mem::replace(&mut has_response, true) {
            notes.push(format!(
                "in step {number}, HAProxy searches from the start of the previous response"
            ));
        }
        match translate(pattern, Subject::Stream, notes) {
            Ok(expect) => {
                if ![WITHIN_DEFAULT, BUFFER].contains(&step.within) {
                    notes.push(format!("in step {number}, HAProxy searches its whole buffer (`tune.bufsize`) instead of {} bytes", step.within));
                }
                rules.push(format!(
                    "tcp-check expect {} {}",
                    expect.kind,
                    quoted(&expect.text)
                ));
            }
            Err(why) => {
                notes.push(format!("in step {number}, HAProxy accepts any response, because `expect` cannot be translated: {why}"));
                rules.push("tcp-check expect rbinary .".to_owned());
            }
        }
    }
    Dialogue::Steps(rules)
}

/// Like the agent, sends HTTP/1.1 with a `Host` header.
fn http(check: &HttpCheck, to: Option<IpAddr>, notes: &mut Vec<String>) -> Dialogue {
    if let Some(name) = &check.secret {
        notes.push(format!(
            "HAProxy cannot read secret {name}: write its value in place of {{secret}} in `option httpchk`"
        ));
    }
    let mut rules = Lines::default();
    rules.line(format!(
        "option httpchk {} {}",
        quoted(&check.method),
        quoted(&check.path)
    ));
    let send = |host: &str| format!("http-check send ver HTTP/1.1 hdr Host {}", quoted(host));
    match (&check.host, to) {
        (Some(host), _) => rules.line(send(&host.replace('%', "%%"))),
        (None, Some(IpAddr::V6(_))) => rules.derived(send("[%[bc_dst]]:%[bc_dst_port]")),
        (None, _) => rules.derived(send("%[bc_dst]:%[bc_dst_port]")),
    }
    let range = |(first, last): &(u16, u16)| match first == last {
        true => first.to_string(),
        false => format!("{first}-{last}"),
    };
    let statuses: Vec<String> = check.status.iter().map(range).collect();
    rules.line(format!("http-check expect status {}", statuses.join(",")));
    match check
        .expect
        .as_ref()
        .map(|pattern| translate(pattern, Subject::Body, notes))
    {
        None => {}
        Some(Ok(expect)) => rules.line(format!(
            "http-check expect {} {}",
            expect.kind,
            quoted(&expect.text)
        )),
        Some(Err(why)) => notes.push(format!(
            "HAProxy tests only the HTTP status, because `expect` cannot be translated: {why}"
        )),
    }
    Dialogue::Whole(rules)
}
