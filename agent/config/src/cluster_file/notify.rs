//! `[[notify]]`: notification channels.

mod options;

use crate::problems::Checker;
use crate::time_text::daily_range;
use crate::validate::{is_address, is_url};
use crate::values::{NAME_REMEDY, RawNames, is_name};
use ha_core::model::{Destination, EventFilter, NotifyChannel, Severity, TimeWindow, Transport};
use ha_core::state::events::filter::EVENT_NAMES;
use options::{RawHeaders, RawOAuth};
use serde::Deserialize;
use toml::Spanned;

/// Each channel may have two messages in flight.
pub(crate) const NOTIFIES_MAX: usize = 32;
/// The limit for a channel's email addresses, and for its `events`.
const LISTED_MAX: usize = 64;
const HOURS_REMEDY: &str = "write a time range and a time zone (or UTC), e.g. \"07:00-18:00 Europe/Berlin\" or \"7 AM-6 PM UTC\"";

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawNotify {
    /// Unique name.
    pub name: Spanned<String>,
    /// Email recipient, or a list.
    mail: Option<Spanned<RawNames>>,
    /// HTTP or HTTPS URL that receives a JSON POST.
    webhook: Option<Spanned<String>>,
    /// `"udp/HOST:PORT"`, `"tcp/HOST:PORT"` or `"tls/HOST:PORT"`.
    syslog: Option<Spanned<String>>,
    /// Action to run. Define it on every node that can become the leader.
    action: Option<Spanned<String>>,
    /// SMTP server as `"HOST:PORT"`. Required with `mail`.
    mailer: Option<Spanned<String>>,
    /// Sender as `"address"` or `"Name <address>"`. Required with `mail`.
    from: Option<Spanned<String>>,
    /// SMTP login, used with `secret`. Default: the `from` address.
    user: Option<Spanned<String>>,
    /// Send only this event, or this list of events.
    events: Option<Spanned<RawNames>>,
    /// Without `events`, the lowest severity to send: `"info"`, `"notice"`, `"warning"` or
    /// `"crit"`. Default: `"warning"`.
    severity: Option<Spanned<String>>,
    /// Messages per period of 1s to 1d; `"0"` means no limit. Later events wait and are combined
    /// into one message. Default: `"10/1h"`.
    rate_limit: Option<Spanned<String>>,
    /// Events wait for this window, which can span midnight: `"07:00-18:00 Europe/Berlin"`.
    /// Default: always.
    hours: Option<Spanned<String>>,
    /// Name of the secret with the SMTP password, OAuth client secret, PagerDuty integration key,
    /// value of `{secret}`, or webhook signing key.
    secret: Option<Spanned<String>>,
    /// Body of a webhook: `"json"`, `"teams"`, `"slack"` or `"pagerduty"`. Default: `"json"`.
    format: Option<Spanned<String>>,
    /// Up to 16 HTTP headers of a webhook: `{ NAME = "VALUE" }`.
    #[serde(default)]
    headers: RawHeaders,
    /// `"http://HOST:PORT"` of a proxy for a webhook or the OAuth token request.
    proxy: Option<Spanned<String>>,
    /// User name for the proxy's Basic authentication, used with `proxy_secret`.
    proxy_user: Option<Spanned<String>>,
    /// Name of the secret with the password of `proxy_user`.
    proxy_secret: Option<Spanned<String>>,
    /// How syslog messages are separated over TCP and TLS: `"octet-counting"`, or `"line"` for a
    /// line feed after each. Default: `"octet-counting"`.
    framing: Option<Spanned<String>>,
    /// OAuth 2.0 login for SMTP.
    oauth: Option<RawOAuth>,
    /// Time between periodic tests, from 1h to 14d. An email channel sends nothing; other channels
    /// send a message. PagerDuty does not support it. Default: no tests.
    test_interval: Option<Spanned<String>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawNotify) -> Option<NotifyChannel> {
    let name = raw.name.get_ref().clone();
    let to = parse_destination(checker, raw)?;
    let at_most = match &raw.rate_limit {
        Some(found) => checker.rate("notify.rate_limit", found),
        None => Some(NotifyChannel::DEFAULT_RATE_LIMIT),
    };
    let hours = raw
        .hours
        .as_ref()
        .and_then(|found| parse_hours(checker, found));
    let secret = parse_secret_name(checker, "notify.secret", raw.secret.as_ref());
    let notify = NotifyChannel {
        name,
        to,
        wants: parse_event_filter(checker, raw),
        at_most,
        hours,
        secret,
        options: options::parse(checker, raw),
    };
    Some(if notify.is_line_stream() {
        parse_syslog_channel(checker, raw, notify)
    } else {
        notify
    })
}

/// The problem omits the name, which may be the secret's value by mistake.
pub(super) fn parse_secret_name(
    checker: &mut Checker<'_>,
    key: &str,
    found: Option<&Spanned<String>>,
) -> Option<String> {
    let found = found?;
    if !is_name(found.get_ref()) {
        let remedy = "write the name of a secret, not its value; store the value with `ha-cli secret set NAME`";
        checker.problem(found.span().start, key, "an invalid name", remedy);
    }
    Some(found.get_ref().clone())
}

/// Rejects the keys that do not apply to syslog, which receives each event immediately.
fn parse_syslog_channel(
    checker: &mut Checker<'_>,
    raw: &RawNotify,
    notify: NotifyChannel,
) -> NotifyChannel {
    for (key, found) in [
        ("notify.rate_limit", &raw.rate_limit),
        ("notify.hours", &raw.hours),
        ("notify.secret", &raw.secret),
    ] {
        if let Some(found) = found {
            let remedy = "remove it: syslog receives each event separately and immediately";
            checker.problem(
                found.span().start,
                key,
                "a key that syslog channels do not support",
                remedy,
            );
        }
    }
    NotifyChannel {
        at_most: None,
        hours: None,
        ..notify
    }
}

fn parse_destination(checker: &mut Checker<'_>, raw: &RawNotify) -> Option<Destination> {
    let destinations = [
        raw.mail.is_some(),
        raw.webhook.is_some(),
        raw.syslog.is_some(),
        raw.action.is_some(),
    ];
    let at = raw.name.span().start;
    let destinations = destinations.iter().filter(|w| **w).count();
    if destinations != 1 {
        let found = format!("{destinations} destinations in {:?}", raw.name.get_ref());
        let remedy = "write exactly one of mail = [\"ops@example.org\"], webhook = \"https://..\", syslog = \"udp/10.0.0.5:514\", action = \"NAME\"";
        checker.problem(at, "notify", found, remedy);
        return None;
    }
    if let Some(to) = &raw.mail {
        return parse_mail(checker, raw, to);
    }
    for (key, found) in [
        ("notify.mailer", &raw.mailer),
        ("notify.from", &raw.from),
        ("notify.user", &raw.user),
    ] {
        if let Some(found) = found {
            let remedy =
                "remove it, or replace the destination with `mail = [\"ops@example.org\"]`";
            checker.problem(
                found.span().start,
                key,
                "an email key without `mail`",
                remedy,
            );
        }
    }
    if let Some(url) = &raw.webhook {
        if !is_url(url.get_ref()) {
            let remedy = "write an http:// or https:// URL without a password; put {secret} in place of a token: \"https://hooks.example.org/{secret}\" with secret = \"NAME\"";
            // The problem omits the URL, which may contain a password.
            checker.problem(url.span().start, "notify.webhook", "an invalid URL", remedy);
        }
        if url.get_ref().contains("{secret}") && raw.secret.is_none() {
            let remedy =
                "add `secret = \"NAME\"`, and store its value with `ha-cli secret set NAME`";
            let at = url.span().start;
            checker.problem(at, "notify.webhook", "{secret} without a secret", remedy);
        }
        let url = url.get_ref().clone();
        return Some(Destination::Webhook { url });
    }
    if let Some(found) = &raw.syslog {
        return parse_syslog_destination(checker, found);
    }
    let action = raw.action.as_ref()?;
    if !is_name(action.get_ref()) {
        checker.invalid("notify.action", action, NAME_REMEDY);
    }
    let name = action.get_ref().clone();
    Some(Destination::Action { name })
}

fn parse_mail(
    checker: &mut Checker<'_>,
    raw: &RawNotify,
    to: &Spanned<RawNames>,
) -> Option<Destination> {
    let at = to.span().start;
    let all = to.get_ref().all();
    let wrong = all.iter().find(|a| !is_address(a));
    if all.is_empty() || all.len() > LISTED_MAX || wrong.is_some() {
        let found = wrong.map_or(format!("{} addresses", all.len()), |w| format!("{w:?}"));
        let remedy = format!("write 1 to {LISTED_MAX} addresses, e.g. [\"ops@example.org\"]");
        checker.problem(at, "notify.mail", found, remedy);
    }
    let mut needed = |key: &str, found: &Option<Spanned<String>>, good: bool, remedy: &str| {
        if !good {
            let (at, found) = match found {
                Some(found) => (found.span().start, format!("{:?}", found.get_ref())),
                None => (at, "none".to_owned()),
            };
            checker.problem(at, key, found, remedy);
        }
        Some(found.as_ref()?.get_ref().clone())
    };
    let is = |found: &Option<Spanned<String>>, good: fn(&str) -> bool| {
        found.as_ref().is_some_and(|f| good(f.get_ref()))
    };
    let remedy = "set the SMTP server and port: mailer = \"mail.example.org:587\"";
    let mailer = needed(
        "notify.mailer",
        &raw.mailer,
        is(&raw.mailer, is_host_port),
        remedy,
    );
    let remedy =
        "set a sender address that the SMTP server accepts: from = \"ha-agent@example.org\"";
    let from = needed("notify.from", &raw.from, is(&raw.from, is_address), remedy);
    if let Some(user) = raw.user.as_ref().filter(|_| raw.secret.is_none()) {
        let remedy =
            "add `secret = \"NAME\"`, and store the password with `ha-cli secret set NAME`";
        checker.problem(
            user.span().start,
            "notify.user",
            "a user without a password",
            remedy,
        );
    }
    Some(Destination::Mail {
        to: all.to_vec(),
        from: from?,
        mailer: mailer?,
        user: raw.user.as_ref().map(|u| u.get_ref().clone()),
    })
}

fn parse_syslog_destination(
    checker: &mut Checker<'_>,
    found: &Spanned<String>,
) -> Option<Destination> {
    let text = found.get_ref().as_str();
    let (word, at) = text.split_once('/').unwrap_or(("udp", text));
    let over = Transport::ALL.into_iter().find(|t| t.word() == word);
    let over = over.filter(|_| is_host_port(at));
    if over.is_none() {
        let remedy = "write the transport, host and port: \"udp/10.0.0.5:514\", \"tcp/..\" or \"tls/log.example.org:6514\"";
        let at = found.span().start;
        checker.problem(at, "notify.syslog", format!("{text:?}"), remedy);
    }
    let at = at.to_owned();
    over.map(|over| Destination::Syslog { over, at })
}

fn parse_event_filter(checker: &mut Checker<'_>, raw: &RawNotify) -> EventFilter {
    let severity = raw.severity.as_ref();
    let words = Severity::ALL.map(|s| (s.word(), s));
    let from = checker.choice(
        "notify.severity",
        severity,
        &words,
        NotifyChannel::DEFAULT_SEVERITY,
    );
    let Some(events) = &raw.events else {
        return EventFilter::From(from);
    };
    let (at, named) = (events.span().start, events.get_ref().all());
    if let Some(severity) = severity {
        let remedy = "keep one of the two: `events` selects events by name, `severity` by level";
        let at = severity.span().start;
        checker.problem(at, "notify.severity", "both severity and events", remedy);
    }
    let known: Vec<&str> = EVENT_NAMES.iter().map(|(word, _)| *word).collect();
    let wrong = named.iter().find(|w| !known.contains(&w.as_str()));
    if named.is_empty() || named.len() > LISTED_MAX || wrong.is_some() {
        let found = wrong.map_or(format!("{} events", named.len()), |w| format!("{w:?}"));
        checker.problem(
            at,
            "notify.events",
            found,
            format!("use {}", known.join(", ")),
        );
    }
    EventFilter::Events(named.to_vec())
}

fn parse_hours(checker: &mut Checker<'_>, found: &Spanned<String>) -> Option<TimeWindow> {
    let hours = read_hours(found.get_ref());
    if hours.is_none() {
        let (at, text) = (found.span().start, format!("{:?}", found.get_ref()));
        checker.problem(at, "notify.hours", text, HOURS_REMEDY);
    }
    hours
}

/// Parses a range such as `07:00-18:00 Europe/Berlin`.
fn read_hours(text: &str) -> Option<TimeWindow> {
    let (hours, zone) = text.trim().rsplit_once(' ')?;
    let (from, to) = daily_range(hours)?;
    (from != to && crate::zone::named(zone).is_some()).then(|| TimeWindow {
        from,
        to,
        zone: zone.to_owned(),
    })
}

fn is_host_port(text: &str) -> bool {
    let parts = text.rsplit_once(':');
    parts.is_some_and(|(host, port)| {
        let letters = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
        let port: Option<u16> = port.parse().ok();
        !host.is_empty() && host.chars().all(letters) && port.is_some_and(|p| p > 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse_cluster;
    use ha_core::model::Rate;
    use std::time::Duration;

    pub(super) fn read(lines: &str) -> Result<NotifyChannel, String> {
        let text = format!("[[notify]]\nname = \"on-call\"\n{lines}\n");
        let parsed = parse_cluster("c", &text);
        parsed
            .map(|parsed| parsed.config.notifies[0].clone())
            .map_err(|problems| problems.to_string())
    }

    #[test]
    fn each_destination_is_parsed() {
        let mail = read("mail = \"ops@example.org\"\nmailer = \"mail:25\"\nfrom = \"ha@example.org\"\nhours = \"07:00-18:00 Europe/Berlin\"").unwrap();
        assert_eq!(mail.to.to_string(), "mail to ops@example.org via mail:25");
        assert_eq!(mail.hours.unwrap().to_string(), "07:00-18:00 Europe/Berlin");
        assert_eq!(
            mail.at_most,
            Some(Rate {
                count: 10,
                per: Duration::from_secs(3600)
            })
        );
        assert_eq!(mail.wants, EventFilter::From(Severity::Warning));
        let hook = read("webhook = \"https://a.example.org/{secret}\"\nsecret = \"chat\"\nrate_limit = \"0\"\nevents = \"server-down\"").unwrap();
        assert_eq!((hook.at_most, hook.secret.as_deref()), (None, Some("chat")));
        let syslog = read("syslog = \"tls/log.example.org:6514\"\nevents = [\"audit\"]").unwrap();
        assert!(syslog.receives_audit_log() && syslog.at_most.is_none());
        let to = Destination::Syslog {
            over: Transport::Udp,
            at: "10.0.0.5:514".into(),
        };
        assert_eq!(read("syslog = \"10.0.0.5:514\"").unwrap().to, to);
        assert!(read("action = \"page\"\nseverity = \"crit\"").is_ok());
    }

    #[test]
    fn invalid_values_are_reported_with_a_remedy() {
        let hook = "webhook = \"https://a.example.org/x\"\n";
        let mail = "mail = [\"ops@example.org\"]\n";
        for (lines, message) in [
            (String::new(), "exactly one of mail"),
            (format!("{hook}action = \"x\""), "exactly one of mail"),
            (mail.to_owned(), "mailer = \"mail.example.org:587\""),
            (
                format!("{mail}mailer = \"mail\""),
                "mailer = \"mail.example.org:587\"",
            ),
            (
                "mail = \"ops\"\nmailer = \"m:25\"\nfrom = \"a@b.c\"".to_owned(),
                "\"ops\"",
            ),
            (
                format!("{mail}mailer = \"m:25\"\nfrom = \"a@b.c\"\nuser = \"u\""),
                "without a password",
            ),
            (
                format!("{hook}mailer = \"m:25\""),
                "an email key without `mail`",
            ),
            (format!("{hook}events = [\"server-dwn\"]"), "server-down"),
            (
                format!("{hook}events = \"dns\"\nseverity = \"crit\""),
                "keep one of the two",
            ),
            (
                format!("{hook}hours = \"7-18\""),
                "07:00-18:00 Europe/Berlin",
            ),
            (
                format!("{hook}hours = \"07:00-18:00 Europe/Entenhausen\""),
                "07:00-18:00",
            ),
            (
                format!("{hook}hours = \"07:00-1093:00 UTC\""),
                "07:00-18:00",
            ),
            (format!("{hook}rate_limit = \"many\""), "notify.rate_limit"),
            (
                format!("{hook}secret = \"pass word\""),
                "ha-cli secret set NAME",
            ),
            (
                "webhook = \"https://me:word@example.org/\"".to_owned(),
                "without a password",
            ),
            (
                "syslog = \"tcp/host\"".to_owned(),
                "tls/log.example.org:6514",
            ),
            (
                "syslog = \"udp/h:514\"\nrate_limit = \"1/1h\"".to_owned(),
                "remove it",
            ),
        ] {
            let problems = read(&lines).unwrap_err();
            assert!(problems.contains(message), "{lines}\n{problems}");
            assert!(!problems.contains("me:word"), "{problems}");
        }
    }
}
