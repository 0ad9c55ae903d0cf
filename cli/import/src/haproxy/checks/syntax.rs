//! Parses what `tcp-check` and `http-check` rules have in common: `connect` and `expect`.

use crate::haproxy::words::{Listed, NONE, ONE, Parsed, SEE_MANUAL, Words, invalid, unsupported};
use crate::pattern;
use std::net::IpAddr;

pub(super) const REMEDY: &str = "simplify the check if it still detects the same failures, or run it as a `command` check (docs/advanced/custom-checks.md#command-checks)";

const REPORTING: &str = "changes only how HAProxy reports the result";
pub(super) const COMMENT: &[Listed] = &[("comment", ONE, REPORTING)];

const EXPECT_NO_EFFECT: &[Listed] = &[
    ("comment", ONE, REPORTING),
    ("error-status", ONE, REPORTING),
    ("ok-status L4OK", NONE, REPORTING),
    ("ok-status L6OK", NONE, REPORTING),
    ("ok-status L7OK", NONE, REPORTING),
    ("on-error", ONE, REPORTING),
    ("on-success", ONE, REPORTING),
    ("status-code", ONE, REPORTING),
    ("tout-status", ONE, REPORTING),
];
const EXPECT_DIFFERS: &[Listed] = &[
    (
        "min-recv",
        ONE,
        "the check passes as soon as the data matches",
    ),
    (
        "ok-status L7OKC",
        NONE,
        "a match leaves the server up instead of draining it",
    ),
];

pub(super) const ALPN: &str = "checks do not offer ALPN, and use HTTP/1.1";

#[derive(Clone, Debug, Default)]
pub(super) struct Connect {
    pub port: Option<u16>,
    pub addr: Option<IpAddr>,
    pub ssl: bool,
    pub sni: Option<String>,
    pub send_proxy: bool,
    pub linger: bool,
    /// Whether the server's TLS and PROXY options apply. An explicit rule needs `default` for that.
    pub uses_server_options: bool,
}

impl Connect {
    pub(super) fn read(words: &mut Words<'_>) -> Parsed<Connect> {
        let mut connect = Connect::default();
        while words.peek().is_some() {
            if words.skip_option(COMMENT, &[("alpn", ONE, ALPN)])? {
                continue;
            }
            match words.value("connect")? {
                "default" => connect.uses_server_options = true,
                "linger" => connect.linger = true,
                "send-proxy" => connect.send_proxy = true,
                "ssl" => connect.ssl = true,
                "sni" => connect.sni = Some(words.value("sni")?.to_owned()),
                "port" => connect.port = Some(words.port("port")?),
                "addr" => connect.addr = Some(words.parsed("addr")?),
                "proto" if words.eat("h1") => {}
                word @ ("proto" | "via-socks4") => {
                    return unsupported(format!("`connect {word}` is not supported"), REMEDY);
                }
                word => return invalid(format!("unknown `connect` option `{word}`"), SEE_MANUAL),
            }
        }
        Ok(connect)
    }
}

/// Parses `[!] MATCH PATTERN` between options. Returns whether it is negated, and both words.
pub(super) fn expectation<'a>(words: &mut Words<'a>) -> Parsed<(bool, &'a str, &'a str)> {
    while words.skip_option(EXPECT_NO_EFFECT, EXPECT_DIFFERS)? {}
    let not = words.eat("!");
    let word = words.value("expect")?;
    let kind = word.strip_prefix('!').unwrap_or(word);
    if matches!(kind, "hdr" | "fhdr") {
        return unsupported("checks cannot match response headers", REMEDY);
    }
    let pattern = words.value(kind)?;
    while words.skip_option(EXPECT_NO_EFFECT, EXPECT_DIFFERS)? {}
    Ok((not != (kind != word), kind, pattern))
}

/// Converts a `string`, `string-lf` or `rstring` match to a regular expression.
pub(super) fn text_pattern(kind: &str, text: &str) -> Parsed<String> {
    let found = match kind {
        "string" => pattern::from_string(text),
        "string-lf" if !text.contains('%') => pattern::from_string(text),
        "rstring" => pattern::from_rstring(text),
        "string-lf" | "binary-lf" | "rbinary" => {
            return unsupported(format!("`expect {kind}` is not supported"), REMEDY);
        }
        _ => return invalid("unknown `expect` match", SEE_MANUAL),
    };
    found.or_else(|error| unsupported(error.to_string(), REMEDY))
}

/// Warns if a check appears to send a password, because the configuration is stored unencrypted.
pub(super) fn warn_about_secrets(sent: &str, words: &mut Words<'_>) {
    let lower = sent.to_ascii_lowercase();
    if ["auth", "pass", "secret"].iter().any(|s| lower.contains(s)) {
        words.note("every node stores the credentials that this check sends as plain text, so use an account with no other permissions");
    }
}
