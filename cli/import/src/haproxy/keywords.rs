//! Lists the proxy keywords that have no `cluster.toml` key: those that are not needed, and those
//! that are not supported.

use super::words::{Listed, NONE, ONE, Outcome, Parsed, SOME, Words, invalid, unsupported};
use crate::findings::{MAIL, UNKNOWN, UNKNOWN_REMEDY};

pub(super) const LOGS: &str = "logging is not imported: use `ha-cli history`, or set `log = \"tcplog\"` or \"httplog\" on the frontend for HAProxy's log format";
pub(super) const TUNING: &str = "tunes HAProxy's own sockets and buffers";
pub(super) const PROCESS: &str =
    "configures the HAProxy process (the agent uses agent.toml and its systemd unit)";
pub(super) const TLS: &str = "configures TLS termination, which is left to the servers";
pub(super) const STATE: &str = "server state is always replicated to every node";
const KEEPALIVE: &str = "TCP keepalive is on by default (`keepalive`)";
const FULL_SERVER: &str = "clients that hash to a full server queue for that server";
const PAGES: &str = "the agent uses its own short error pages";
pub(super) const NAMES: &str = "only a descriptive label";
pub(super) const HTTP: &str = "tunes HAProxy's HTTP connection handling (for the agent's, see docs/advanced/client-addresses.md)";

/// The finding for an HTTP-only keyword in a TCP proxy.
pub(super) const IN_TCP: &str = "HAProxy also ignores this in mode tcp";

/// Keywords that are not needed, with the reason.
const INERT: &[Listed] = &[
    ("backlog", ONE, TUNING),
    ("bind-process", SOME, PROCESS),
    ("capture", SOME, LOGS),
    ("clitcpka-cnt", ONE, TUNING),
    ("clitcpka-intvl", ONE, TUNING),
    (
        "compression",
        SOME,
        "responses are forwarded without compression",
    ),
    ("declare capture", SOME, LOGS),
    ("description", SOME, NAMES),
    ("email-alert", SOME, MAIL),
    ("error-log-format", SOME, LOGS),
    ("errorfile", 2..=2, PAGES),
    ("errorfiles", SOME, PAGES),
    ("errorloc", 2..=2, PAGES),
    ("errorloc302", 2..=2, PAGES),
    ("errorloc303", 2..=2, PAGES),
    (
        "external-check",
        SOME,
        "applies only to `option external-check`",
    ),
    ("grace", ONE, PROCESS),
    ("guid", ONE, NAMES),
    ("hash-balance-factor", ONE, FULL_SERVER),
    ("hash-preserve-affinity", ONE, FULL_SERVER),
    ("http-error", SOME, PAGES),
    ("http-reuse", ONE, HTTP),
    ("id", ONE, NAMES),
    ("load-server-state-from-file", ONE, STATE),
    ("log", SOME, LOGS),
    ("log-format", SOME, LOGS),
    ("log-format-sd", SOME, LOGS),
    ("log-steps", SOME, LOGS),
    ("log-tag", SOME, LOGS),
    ("max-keep-alive-queue", SOME, HTTP),
    ("max-session-srv-conns", SOME, HTTP),
    ("no log", NONE, LOGS),
    (
        "option abortonclose",
        NONE,
        "clients that disconnect always leave the queue",
    ),
    ("option clitcpka", NONE, KEEPALIVE),
    ("option contstats", NONE, LOGS),
    ("option disable-h2-upgrade", NONE, HTTP),
    ("option dontlog-normal", NONE, LOGS),
    ("option dontlognull", NONE, LOGS),
    ("option h1-case-adjust-bogus-client", NONE, HTTP),
    ("option h1-case-adjust-bogus-server", NONE, HTTP),
    ("option http-buffer-request", NONE, HTTP),
    ("option http-drop-request-trailers", NONE, HTTP),
    ("option http-drop-response-trailers", NONE, HTTP),
    ("option http-ignore-probes", NONE, HTTP),
    ("option http-no-delay", NONE, HTTP),
    ("option http-pretend-keepalive", NONE, HTTP),
    ("option http-restrict-req-hdr-names", ONE, HTTP),
    ("option http-use-htx", NONE, HTTP),
    ("option httplog clf", NONE, LOGS),
    ("option httplog", NONE, LOGS),
    ("option httpslog", NONE, LOGS),
    ("option idle-close-on-response", NONE, HTTP),
    ("option independent-streams", NONE, TUNING),
    (
        "option log-health-checks",
        NONE,
        "health changes are shown by `ha-cli events`",
    ),
    ("option log-separate-errors", NONE, LOGS),
    ("option logasap", NONE, LOGS),
    ("option nolinger", NONE, TUNING),
    ("option prefer-last-server", NONE, HTTP),
    ("option socket-stats", NONE, LOGS),
    ("option splice-auto", NONE, TUNING),
    ("option splice-request", NONE, TUNING),
    ("option splice-response", NONE, TUNING),
    ("option srvtcpka", NONE, KEEPALIVE),
    ("option tcp-smart-accept", NONE, TUNING),
    ("option tcp-smart-connect", NONE, TUNING),
    ("option tcpka", NONE, KEEPALIVE),
    ("option tcplog", NONE, LOGS),
    ("server-state-file-name", 0..=1, STATE),
    ("srvtcpka-cnt", ONE, TUNING),
    ("srvtcpka-intvl", ONE, TUNING),
    ("unique-id-format", SOME, LOGS),
];

/// Keywords that are left out, with the difference that this causes.
const DIFFERS: &[Listed] = &[(
    "retry-on",
    SOME,
    "the agent retries failed connects, and in mode http requests that are safe to repeat",
)];

const COOKIES: &str = "cookie persistence is not supported";
pub(super) const DOWN_SERVERS: &str = "sending clients to servers that are down is not supported";
pub(super) const DOWN_REMEDY: &str = "remove the line if such clients may move to another server";
const MONITOR: &str = "frontends cannot answer monitoring requests";
pub(super) const MONITOR_REMEDY: &str = "monitor /check on the agent's `web` listener, which answers 503 in an outage (docs/reference/http-api.md)";
const ANY_DESTINATION: &str =
    "forwarding to a destination that the client chooses is not supported";
const LIST_SERVERS: &str = "list the servers explicitly";
pub(super) const BY_CONTENT: &str = "inspecting or changing traffic is not supported";
pub(super) const CONTENT_REMEDY: &str =
    "do this on the servers, or keep an HTTP proxy for this service behind the virtual IP";
pub(super) const PERSISTENCE_REMEDY: &str = "if one server per client address is acceptable, use `stick-table type ip` with `stick on src`; clients behind NAT then share a server";

/// Keywords that are not supported, with the finding and the remedy.
const UNSUPPORTED: &[(&str, &str, &str)] = &[
    ("cookie", COOKIES, PERSISTENCE_REMEDY),
    ("appsession", COOKIES, PERSISTENCE_REMEDY),
    (
        "persist",
        "persistence by RDP cookie is not supported",
        PERSISTENCE_REMEDY,
    ),
    ("force-persist", DOWN_SERVERS, DOWN_REMEDY),
    (
        "ignore-persist",
        "exempting some clients from persistence is not supported",
        "give those clients their own frontend and backend",
    ),
    ("filter", BY_CONTENT, CONTENT_REMEDY),
    ("http-after-response", BY_CONTENT, CONTENT_REMEDY),
    ("http-response", BY_CONTENT, CONTENT_REMEDY),
    ("http-send-name-header", BY_CONTENT, CONTENT_REMEDY),
    ("monitor", MONITOR, MONITOR_REMEDY),
    ("monitor-net", MONITOR, MONITOR_REMEDY),
    ("monitor-uri", MONITOR, MONITOR_REMEDY),
    (
        "option accept-invalid-http-request",
        "invalid HTTP requests are always rejected",
        "use mode tcp",
    ),
    (
        "option accept-invalid-http-response",
        "invalid HTTP responses are always rejected",
        "use mode tcp",
    ),
    (
        "option accept-unsafe-violations-in-http-request",
        "invalid HTTP requests are always rejected",
        "use mode tcp",
    ),
    (
        "option accept-unsafe-violations-in-http-response",
        "invalid HTTP responses are always rejected",
        "use mode tcp",
    ),
    ("option checkcache", BY_CONTENT, CONTENT_REMEDY),
    ("option http-use-proxy-header", BY_CONTENT, CONTENT_REMEDY),
    ("option http_proxy", ANY_DESTINATION, "use a forward proxy"),
    (
        "option originalto",
        "the X-Original-To header is not supported",
        "use `send-proxy` in mode tcp",
    ),
    ("option transparent", ANY_DESTINATION, LIST_SERVERS),
    (
        "rate-limit",
        "a rate limit for all clients together is not supported",
        "remove the line if `maxconn`, or a `limit` for each client, protects the servers well enough",
    ),
    ("redirect", BY_CONTENT, CONTENT_REMEDY),
    ("reqadd", BY_CONTENT, CONTENT_REMEDY),
    ("rspadd", BY_CONTENT, CONTENT_REMEDY),
    ("tcp-response", BY_CONTENT, CONTENT_REMEDY),
    ("transparent", ANY_DESTINATION, LIST_SERVERS),
    ("unique-id-header", BY_CONTENT, CONTENT_REMEDY),
    (
        "use-fcgi-app",
        "FastCGI is not supported",
        "put a web server in front of the application",
    ),
];

/// Keywords that HAProxy ignores in mode tcp.
const HTTP_ONLY: &[&str] = &[
    "appsession",
    "capture",
    "compression",
    "cookie",
    "errorfile",
    "errorfiles",
    "errorloc",
    "http-error",
    "monitor fail",
    "option accept-invalid-http-request",
    "option accept-invalid-http-response",
    "option http-use-proxy-header",
    "http-after-response",
    "http-response",
    "http-reuse",
    "http-send-name-header",
    "monitor-uri",
    "option checkcache",
    "option forceclose",
    "option forwardfor",
    "option http-keep-alive",
    "option http-pretend-keepalive",
    "option http-server-close",
    "option httpclose",
    "option httplog",
    "option originalto",
    "redirect",
    "timeout http-keep-alive",
    "timeout http-request",
    "unique-id-header",
];

/// The options that HAProxy accepts only without `no`.
const NEVER_NEGATED: [&str; 8] = [
    "option forwardfor",
    "option httpchk",
    "option httplog",
    "option httpslog",
    "option originalto",
    "option tcp-check",
    "option tcpka",
    "option tcplog",
];

pub(super) fn is_http_only(words: &Words<'_>) -> bool {
    HTTP_ONLY.iter().any(|known| words.starts_with(known))
}

/// The outcome of a proxy line that has no `cluster.toml` key.
pub(super) fn classify(words: &mut Words<'_>) -> Parsed<Outcome> {
    if let Some(why) = words.listed(INERT)? {
        return Ok(Outcome::NoEffect(why));
    }
    if words.skip_option(&[], DIFFERS)? {
        return Ok(Outcome::Converted);
    }
    match UNSUPPORTED
        .iter()
        .find(|(known, ..)| words.starts_with(known))
    {
        Some((_, finding, remedy)) => unsupported(*finding, remedy),
        None => invalid(UNKNOWN, UNKNOWN_REMEDY),
    }
}

/// The outcome of what follows `no` or `default`, for an option that has no `cluster.toml` key.
pub(super) fn classify_negated(words: &mut Words<'_>) -> Parsed<Outcome> {
    if NEVER_NEGATED.iter().any(|known| words.starts_with(known)) {
        let remedy = "move the option from `defaults` to the sections that need it";
        return invalid("HAProxy cannot negate this option", remedy);
    }
    if UNSUPPORTED.iter().any(|(known, ..)| words.eat(known)) {
        return Ok(Outcome::NoEffect("this is the default"));
    }
    classify(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_keyword_is_in_two_lists() {
        for (known, ..) in UNSUPPORTED {
            let begins = |inert: &str| format!("{known} ").starts_with(&format!("{inert} "));
            assert!(!INERT.iter().any(|(inert, ..)| begins(inert)), "{known}");
        }
    }
}
