//! The connection options of a check: its PROXY header, TLS and certificate verification.

use super::check::{self, RawCheck};
use crate::problems::Checker;
use ha_core::model::SendProxy;
use ha_core::model::check::{CheckKind, ConnectOptions, VerifyHost};
use serde::Deserialize;
use toml::Spanned;

#[derive(Debug, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a name such as \"ldap.example.org\", or false to accept any name"
)]
pub enum RawVerifyHost {
    Name(String),
    Flag(bool),
}

/// Wraps `kind` only if it has an option, so that other checks equal their stored
/// form. `is_part` is true inside `all` and `any`.
pub(super) fn with_connect_options(
    checker: &mut Checker<'_>,
    raw: &RawCheck,
    kind: CheckKind,
    is_part: bool,
) -> CheckKind {
    let is_set = |flag: &Option<Spanned<bool>>| flag.as_ref().is_some_and(|f| *f.get_ref());
    let (ssl, verify) = (is_set(&raw.ssl), is_set(&raw.verify));
    let is_exchange = matches!(kind, CheckKind::Exchange { .. });
    check_tls_keys(checker, raw, is_exchange && !ssl);
    let words = SendProxy::ALL.map(|s| (s.word(), Some(s)));
    let send_proxy = raw.send_proxy.as_ref();
    let addr = raw.addr.as_ref().filter(|_| is_part);
    let sni = raw.sni.as_ref().filter(|_| is_exchange);
    let options = ConnectOptions {
        addr: addr.and_then(|a| check::parse_addr(checker, a)),
        send_proxy: checker.choice("backend.check.send_proxy", send_proxy, &words, None),
        ssl,
        sni: check::parse_server_name(checker, "sni", sni),
        // An `https` check stores `verify` itself.
        verify: raw.ca_file.is_some() || (verify && !matches!(kind, CheckKind::Http(_))),
        ca_file: raw
            .ca_file
            .as_ref()
            .map(|path| parse_ca_file(checker, path)),
        verify_host: parse_verify_host(checker, raw.verifyhost.as_ref()),
    };
    if options == ConnectOptions::default() {
        return kind;
    }
    CheckKind::Connect(Box::new(options), Box::new(kind))
}

/// Refuses TLS keys that would have no effect.
fn check_tls_keys(checker: &mut Checker<'_>, raw: &RawCheck, is_plain_text: bool) {
    let verify = raw.verify.as_ref().map(|v| *v.get_ref());
    for (key, at) in raw.options() {
        let (found, remedy) = match key {
            "sni" | "verify" | "ca_file" | "verifyhost" if is_plain_text => (
                "a TLS key in an exchange without TLS",
                "add `ssl = true`, or remove the key",
            ),
            "ca_file" if verify == Some(false) => (
                "`ca_file` with `verify = false`",
                "remove one of them: `ca_file` turns verification on",
            ),
            "verifyhost" if verify != Some(true) && raw.ca_file.is_none() => (
                "`verifyhost`, but the certificate is not verified",
                "add `verify = true` or `ca_file`, or remove the key",
            ),
            _ => continue,
        };
        checker.problem(at, &format!("backend.check.{key}"), found, remedy);
    }
}

/// The file is read by each node, whose platform may differ from that of the reader here.
fn parse_ca_file(checker: &mut Checker<'_>, found: &Spanned<String>) -> String {
    let path = found.get_ref();
    let is_absolute = match path.as_bytes() {
        [b'/', b'/' | b'\\', ..] => false,
        [b'/', ..] => true,
        [drive, b':', b'\\' | b'/', ..] => drive.is_ascii_alphabetic(),
        _ => false,
    };
    if !is_absolute || path.contains(char::is_control) {
        let remedy = "write the absolute path of a local file that every node has, e.g. \"/etc/ha-agent/ca.pem\" or 'C:\\certs\\ca.pem'";
        checker.invalid("backend.check.ca_file", found, remedy);
    }
    path.clone()
}

fn parse_verify_host(
    checker: &mut Checker<'_>,
    found: Option<&Spanned<RawVerifyHost>>,
) -> VerifyHost {
    let Some(found) = found else {
        return VerifyHost::Requested;
    };
    match found.get_ref() {
        RawVerifyHost::Flag(true) => VerifyHost::Requested,
        RawVerifyHost::Flag(false) => VerifyHost::Any,
        RawVerifyHost::Name(name) => {
            let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
            if name.is_empty() || !name.chars().all(is_valid) {
                checker.problem(
                    found.span().start,
                    "backend.check.verifyhost",
                    format!("{name:?}"),
                    "write a name such as \"ldap.example.org\", or false to accept any name",
                );
            }
            VerifyHost::Named(name.clone())
        }
    }
}
