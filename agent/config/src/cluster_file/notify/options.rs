//! The keys of a notification channel that become its `ChannelOptions`.

use super::{RawNotify, is_host_port, parse_secret_name};
use crate::problems::Checker;
use crate::validate::is_url;
use ha_core::base::units::parse_duration;
use ha_core::model::{ChannelOptions, OAuthClient, SyslogFraming, WebhookFormat};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use toml::Spanned;

const HEADERS_MAX: usize = 16;
/// The limit in bytes for the name or value of a header, and for an OAuth setting.
const VALUE_MAX: usize = 1024;
/// Headers that frame, route or sign the request.
const RESERVED: &str = "connection content-length expect host proxy-authorization te trailer transfer-encoding upgrade webhook-id webhook-signature webhook-timestamp";
/// The endings of header names that carry credentials.
const CREDENTIALS: &str = "authorization cookie api-key apikey token secret password";
/// The scope of Exchange Online.
const DEFAULT_SCOPE: &str = "https://outlook.office365.com/.default";
const SECRET_REMEDY: &str =
    "add `secret = \"NAME\"`, and store its value with `ha-cli secret set NAME`";

pub(super) type RawHeaders = BTreeMap<String, Spanned<String>>;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawOAuth {
    /// HTTPS URL of the token endpoint. HTTP is accepted only on loopback.
    token_url: Spanned<String>,
    /// Application ID.
    client_id: Spanned<String>,
    /// Scope of the token. Default: `"https://outlook.office365.com/.default"`.
    scope: Option<Spanned<String>>,
}

pub(super) fn parse(checker: &mut Checker<'_>, raw: &RawNotify) -> ChannelOptions {
    refuse_misplaced(checker, raw);
    let framings = SyslogFraming::ALL.map(|framing| (framing.word(), framing));
    let words = WebhookFormat::ALL.map(|format| (format.word(), format));
    let found = raw.format.as_ref();
    let format = checker.choice("notify.format", found, &words, WebhookFormat::default());
    let lacks_key = format == WebhookFormat::PagerDuty && raw.secret.is_none();
    if let Some(found) = found.filter(|_| lacks_key) {
        let what = "\"pagerduty\" without a secret for the integration key";
        checker.problem(found.span().start, "notify.format", what, SECRET_REMEDY);
    }
    ChannelOptions {
        format,
        headers: parse_webhook_headers(checker, raw),
        test_interval: parse_test_interval(checker, raw, format),
        proxy: raw
            .proxy
            .as_ref()
            .map(|found| parse_http_proxy(checker, found)),
        proxy_user: parse_proxy_user(checker, raw),
        proxy_secret: parse_secret_name(checker, "notify.proxy_secret", raw.proxy_secret.as_ref()),
        framing: checker.choice(
            "notify.framing",
            raw.framing.as_ref(),
            &framings,
            SyslogFraming::default(),
        ),
        oauth: raw
            .oauth
            .as_ref()
            .map(|oauth| parse_oauth(checker, raw, oauth)),
    }
}

fn parse_test_interval(
    checker: &mut Checker<'_>,
    raw: &RawNotify,
    format: WebhookFormat,
) -> Option<Duration> {
    let (key, found) = ("notify.test_interval", raw.test_interval.as_ref()?);
    let allowed = Duration::from_secs(3600)..=Duration::from_secs(14 * 86_400);
    let interval = parse_duration(found.get_ref())
        .ok()
        .filter(|interval| allowed.contains(interval));
    if format == WebhookFormat::PagerDuty {
        checker.invalid(key, found, "remove the key: each test would page somebody");
    } else if interval.is_none() {
        checker.invalid(
            key,
            found,
            "write a duration from 1h to 14d, or remove the key",
        );
    }
    interval
}

fn refuse_misplaced(checker: &mut Checker<'_>, raw: &RawNotify) {
    let (is_webhook, is_mail) = (raw.webhook.is_some(), raw.mail.is_some());
    let uses_http = is_webhook || raw.oauth.is_some();
    let token_url = raw.oauth.as_ref().map(|oauth| &oauth.token_url);
    let syslog = raw
        .syslog
        .as_ref()
        .and_then(|s| s.get_ref().split_once('/'));
    let is_stream = matches!(syslog, Some(("tcp" | "tls", _)));
    let first_header = raw.headers.values().next();
    for (key, found, applies, needs) in [
        ("format", raw.format.as_ref(), is_webhook, "`webhook`"),
        ("headers", first_header, is_webhook, "`webhook`"),
        (
            "proxy",
            raw.proxy.as_ref(),
            uses_http,
            "`webhook` or `oauth`",
        ),
        ("oauth", token_url, is_mail, "`mail`"),
        (
            "proxy_user",
            raw.proxy_user.as_ref(),
            raw.proxy.is_some(),
            "`proxy`",
        ),
        (
            "proxy_secret",
            raw.proxy_secret.as_ref(),
            raw.proxy_user.is_some(),
            "`proxy_user`",
        ),
        (
            "framing",
            raw.framing.as_ref(),
            is_stream,
            "`syslog` over TCP or TLS",
        ),
    ] {
        if let Some(found) = found.filter(|_| !applies) {
            let (key, what) = (
                format!("notify.{key}"),
                format!("no {needs} in this channel"),
            );
            checker.problem(found.span().start, &key, what, "remove the key");
        }
    }
}

/// Problems never quote a value, which may be a token.
fn parse_webhook_headers(checker: &mut Checker<'_>, raw: &RawNotify) -> BTreeMap<String, String> {
    let count_remedy = format!("use at most {HEADERS_MAX}");
    let value_remedy = format!("write one line of at most {VALUE_MAX} ASCII characters");
    let mut names = BTreeSet::new();
    for (name, found) in &raw.headers {
        let (lower, value) = (name.to_ascii_lowercase(), found.get_ref());
        let is_plain = |b: u8| b == b' ' || b.is_ascii_graphic();
        let has_secret = value.contains("{secret}");
        let is_credential = CREDENTIALS.split(' ').any(|end| lower.ends_with(end));
        let is_name = name.len() <= VALUE_MAX && name.parse::<http::HeaderName>().is_ok();
        let (what, remedy): (&str, &str) = if !is_name {
            (
                "an invalid name",
                "use letters (A-Z, a-z), digits and hyphens",
            )
        } else if RESERVED.split(' ').any(|reserved| reserved == lower) {
            ("a header that the agent controls", "remove it")
        } else if !names.insert(lower) {
            ("the same name twice", "keep one: names ignore case")
        } else if names.len() > HEADERS_MAX {
            ("too many headers", &count_remedy)
        } else if value.len() > VALUE_MAX || !value.bytes().all(is_plain) {
            ("an invalid value", &value_remedy)
        } else if is_credential && !has_secret {
            (
                "a credential that every node would store as plain text",
                "write {secret} in its place, add `secret = \"NAME\"`, and store it with `ha-cli secret set NAME`",
            )
        } else if has_secret && raw.secret.is_none() {
            ("{secret} without a secret", SECRET_REMEDY)
        } else {
            continue;
        };
        let what = format!("{what} ({name:?})");
        checker.problem(found.span().start, "notify.headers", what, remedy);
    }
    let each = raw.headers.iter();
    each.map(|(name, value)| (name.clone(), value.get_ref().clone()))
        .collect()
}

fn parse_http_proxy(checker: &mut Checker<'_>, found: &Spanned<String>) -> String {
    let url = found.get_ref().trim_end_matches('/');
    if !(url.strip_prefix("http://").is_some_and(is_host_port) && is_url(url)) {
        let remedy = "write \"http://HOST:PORT\", and put a user name and password in `proxy_user` and `proxy_secret`";
        // The problem omits the URL, which may contain a password.
        checker.problem(found.span().start, "notify.proxy", "an invalid URL", remedy);
    }
    url.to_owned()
}

fn parse_proxy_user(checker: &mut Checker<'_>, raw: &RawNotify) -> Option<String> {
    let found = raw.proxy_user.as_ref()?;
    let (at, user) = (found.span().start, found.get_ref());
    // In Basic authentication, a colon begins the password, so the problem omits the value.
    if user.is_empty()
        || user.len() > VALUE_MAX
        || user.contains(|c: char| c == ':' || c.is_control())
    {
        let remedy = "write only the user name, without a colon";
        checker.problem(at, "notify.proxy_user", "an invalid user name", remedy);
    }
    if raw.proxy_secret.is_none() {
        let remedy =
            "add `proxy_secret = \"NAME\"`, and store the password with `ha-cli secret set NAME`";
        checker.problem(at, "notify.proxy_user", "a user without a password", remedy);
    }
    Some(user.clone())
}

fn parse_oauth(checker: &mut Checker<'_>, raw: &RawNotify, oauth: &RawOAuth) -> OAuthClient {
    let (at, token_url) = (oauth.token_url.span().start, oauth.token_url.get_ref());
    if !protects_secret(token_url) {
        let remedy = "write an https:// URL, e.g. \"https://login.microsoftonline.com/TENANT/oauth2/v2.0/token\"";
        checker.problem(at, "notify.oauth.token_url", "an invalid URL", remedy);
    }
    if raw.secret.is_none() {
        checker.problem(at, "notify.oauth", "no client secret", SECRET_REMEDY);
    }
    let mut text = |key: &str, found: &Spanned<String>| {
        let text = found.get_ref();
        if text.is_empty() || text.len() > VALUE_MAX || text.contains(char::is_control) {
            checker.invalid(key, found, "copy the value from the app registration");
        }
        text.clone()
    };
    OAuthClient {
        token_url: token_url.clone(),
        client_id: text("notify.oauth.client_id", &oauth.client_id),
        scope: match &oauth.scope {
            Some(scope) => text("notify.oauth.scope", scope),
            None => DEFAULT_SCOPE.to_owned(),
        },
    }
}

/// Returns whether a client secret sent to this URL is encrypted or stays on the machine.
fn protects_secret(url: &str) -> bool {
    let is_safe = |uri: http::Uri| {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        uri.scheme_str() == Some("https") || host.parse().is_ok_and(|a: IpAddr| a.is_loopback())
    };
    is_url(url) && !url.contains("{secret}") && url.parse().is_ok_and(is_safe)
}

#[cfg(test)]
mod tests {
    use super::super::tests::read;
    use super::*;
    use ha_core::model::diff::changes;

    const HOOK: &str = "webhook = \"https://a.example.org/x\"\n";
    const MAIL: &str = "mail = \"a@b.c\"\nmailer = \"m:587\"\nfrom = \"HA <ha@b.c>\"\n";
    const OAUTH: &str =
        "oauth = { token_url = \"https://l.example.org/t\", client_id = \"app\" }\n";
    const SECRET: &str = "secret = \"s\"\n";

    #[test]
    fn options_are_parsed_and_default_to_those_of_version_1() {
        assert_eq!(read(HOOK).unwrap().options, ChannelOptions::default());
        let lines = "format = \"teams\"\nproxy = \"http://p:3128/\"\n[notify.headers]\nAuthorization = \"Bearer {secret}\"";
        let expected = ChannelOptions {
            format: WebhookFormat::Teams,
            headers: [("Authorization".into(), "Bearer {secret}".into())].into(),
            proxy: Some("http://p:3128".into()),
            ..ChannelOptions::default()
        };
        assert_eq!(
            read(&[HOOK, SECRET, lines].concat()).unwrap().options,
            expected
        );
        let mail = read(&[MAIL, SECRET, OAUTH, "proxy = \"http://p:80\""].concat());
        assert_eq!(mail.unwrap().options.oauth.unwrap().scope, DEFAULT_SCOPE);
    }

    /// Every node hashes these lines into its audit log.
    #[test]
    fn a_change_lists_the_options_without_header_values() {
        let config = |lines: &str| ha_core::model::ClusterConfig {
            notifies: vec![read(&[HOOK, lines].concat()).unwrap()],
            ..Default::default()
        };
        let old = config("headers = { A = \"1\", B = \"1\", C = \"1\" }");
        let new = config("format = \"slack\"\nheaders = { A = \"1\", B = \"2\", D = \"1\" }");
        let expected = "~ notify on-call: format: json -> slack, headers.B: changed, headers.C: removed, headers.D: added";
        assert_eq!(changes(&old, &new), [expected]);
    }

    #[test]
    fn invalid_options_are_reported_without_their_secrets() {
        let plain_http = OAUTH.replace("https", "http");
        let no_client = OAUTH.replace("app", "");
        let many: String = (0..17).map(|n| format!("headers.h{n} = \"1\"\n")).collect();
        for (lines, message) in [
            ([HOOK, "test_interval = '1m'", ""], "from 1h to 14d"),
            (
                [HOOK, SECRET, "format = 'pagerduty'\ntest_interval = '7d'"],
                "would page",
            ),
            ([HOOK, "format = \"discord\"", ""], "pagerduty"),
            ([HOOK, "format = \"pagerduty\"", ""], "integration key"),
            ([MAIL, "format = \"slack\"", ""], "no `webhook`"),
            ([MAIL, "headers.A = \"1\"", ""], "no `webhook`"),
            ([MAIL, "proxy = \"http://p:80\"", ""], "`oauth`"),
            ([HOOK, SECRET, OAUTH], "no `mail`"),
            ([HOOK, "headers.\"A: b\" = \"1\"", ""], "an invalid name"),
            ([HOOK, "headers.A = \"t0ken\\r\\nB: 2\"", ""], "one line"),
            ([HOOK, "headers.Content-Length = \"1\"", ""], "controls"),
            ([HOOK, "headers = { a = \"1\", A = \"2\" }", ""], "twice"),
            ([HOOK, &many, ""], "at most 16"),
            ([HOOK, "headers.X-Api-Key = \"t0ken\"", ""], "plain text"),
            ([HOOK, "headers.A = \"{secret}\"", ""], "without a secret"),
            ([HOOK, "proxy = \"p:3128\"", ""], "http://HOST:PORT"),
            ([HOOK, "proxy = \"http://u:t0ken@p:80\"", ""], "password"),
            ([HOOK, "proxy_user = 'u:t0ken'", ""], "without a colon"),
            ([HOOK, "proxy_user = 'u'", ""], "without a password"),
            ([HOOK, "proxy_secret = 's'", ""], "no `proxy_user`"),
            (["syslog = 'h:514'\n", "framing = 'line'", ""], "TCP or TLS"),
            ([MAIL, OAUTH, ""], "no client secret"),
            ([MAIL, SECRET, &plain_http], "https://"),
            ([MAIL, SECRET, &no_client], "notify.oauth.client_id"),
        ] {
            let problems = read(&lines.concat()).unwrap_err();
            assert!(problems.contains(message), "{lines:?}\n{problems}");
            assert!(!problems.contains("t0ken"), "{problems}");
        }
    }
}
