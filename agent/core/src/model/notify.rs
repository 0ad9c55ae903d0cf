//! Notification channels.

use super::Rate;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;

/// A recipient of notifications. Exactly one node sends each notification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NotifyChannel {
    pub name: String,
    pub to: Destination,
    pub wants: EventFilter,
    /// The rate limit. Further events are held and then sent as one message. `None`: unlimited.
    pub at_most: Option<Rate>,
    /// The hours in which non-critical events are sent; `None`: at any time.
    pub hours: Option<TimeWindow>,
    /// The name of the secret that holds a password or signing key.
    pub secret: Option<String>,
    pub options: ChannelOptions,
}

/// The optional settings of a channel. Each field is named after its key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ChannelOptions {
    pub format: WebhookFormat,
    /// Additional HTTP headers of a webhook. A value may contain `{secret}`.
    pub headers: BTreeMap<String, String>,
    /// The HTTP proxy for a webhook or a token request, as `http://HOST:PORT`.
    pub proxy: Option<String>,
    /// Replaces the SMTP password with an access token. The channel's secret is the client secret.
    pub oauth: Option<OAuthClient>,
    /// The user name for the proxy's Basic authentication.
    pub proxy_user: Option<String>,
    /// The name of the secret that holds the password of `proxy_user`.
    pub proxy_secret: Option<String>,
    pub framing: SyslogFraming,
    /// The time between periodic tests; `None`: never.
    pub test_interval: Option<std::time::Duration>,
}

/// How syslog messages are separated over TCP and TLS (RFC 6587, section 3.4).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum SyslogFraming {
    /// Each message begins with its length.
    #[default]
    OctetCounting,
    /// Each message ends with a line feed.
    Line,
}

impl SyslogFraming {
    pub const ALL: [SyslogFraming; 2] = [SyslogFraming::OctetCounting, SyslogFraming::Line];

    pub const fn word(self) -> &'static str {
        match self {
            SyslogFraming::OctetCounting => "octet-counting",
            SyslogFraming::Line => "line",
        }
    }
}

/// The request body that a webhook receives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub enum WebhookFormat {
    /// The agent's own document.
    #[default]
    Json,
    Teams,
    Slack,
    PagerDuty,
}

impl WebhookFormat {
    pub const ALL: [WebhookFormat; 4] = [
        WebhookFormat::Json,
        WebhookFormat::Teams,
        WebhookFormat::Slack,
        WebhookFormat::PagerDuty,
    ];

    pub const fn word(self) -> &'static str {
        match self {
            WebhookFormat::Json => "json",
            WebhookFormat::Teams => "teams",
            WebhookFormat::Slack => "slack",
            WebhookFormat::PagerDuty => "pagerduty",
        }
    }
}

/// A client of the OAuth 2.0 client credentials grant (RFC 6749, section 4.4).
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OAuthClient {
    pub token_url: String,
    pub client_id: String,
    pub scope: String,
}

impl NotifyChannel {
    /// The default rate limit: nobody reads more messages than this.
    pub const DEFAULT_RATE_LIMIT: Rate = Rate {
        count: 10,
        per: std::time::Duration::from_secs(3600),
    };
    /// The default of [`EventFilter::From`].
    pub const DEFAULT_SEVERITY: Severity = Severity::Warning;

    /// Whether the channel gets one message for each problem, in place of every event.
    pub const fn is_read_by_people(&self) -> bool {
        let is_chat = matches!(
            self.options.format,
            WebhookFormat::Teams | WebhookFormat::Slack
        );
        is_chat || matches!(self.to, Destination::Mail { .. })
    }

    /// The names of the secrets that the channel uses.
    pub fn secrets(&self) -> impl Iterator<Item = &String> {
        self.secret.iter().chain(&self.options.proxy_secret)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Destination {
    Mail {
        to: Vec<String>,
        from: String,
        /// The SMTP server, as `HOST:PORT`.
        mailer: String,
        /// The SMTP user name.
        user: Option<String>,
    },
    Webhook {
        /// May contain `{secret}`.
        url: String,
    },
    Syslog {
        over: Transport,
        /// The server, as `HOST:PORT`.
        at: String,
    },
    /// An `[[action]]` on the sending node.
    Action { name: String },
}

/// UDP may lose messages. Over TCP and TLS, a message is sent again until it has been read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Transport {
    Udp,
    Tcp,
    Tls,
}

impl Transport {
    pub const ALL: [Transport; 3] = [Transport::Udp, Transport::Tcp, Transport::Tls];

    pub const fn word(self) -> &'static str {
        match self {
            Transport::Udp => "udp",
            Transport::Tcp => "tcp",
            Transport::Tls => "tls",
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Destination::Mail { to, mailer, .. } => {
                write!(f, "mail to {} via {mailer}", to.join(", "))
            }
            Destination::Webhook { url } => write!(f, "webhook {url}"),
            Destination::Syslog { over, at } => write!(f, "syslog {}/{at}", over.word()),
            Destination::Action { name } => write!(f, "action {name}"),
        }
    }
}

/// The events that a channel receives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum EventFilter {
    /// Events with one of these names.
    Events(Vec<String>),
    /// Events of this severity or higher.
    From(Severity),
}

/// The levels of syslog and of HAProxy's `email-alert level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Severity {
    Info,
    Notice,
    Warning,
    /// Sent even outside a channel's `hours`.
    Critical,
}

impl Severity {
    /// In ascending order.
    pub const ALL: [Severity; 4] = [
        Severity::Info,
        Severity::Notice,
        Severity::Warning,
        Severity::Critical,
    ];

    pub const fn word(self) -> &'static str {
        match self {
            Severity::Info => "info",
            Severity::Notice => "notice",
            Severity::Warning => "warning",
            Severity::Critical => "crit",
        }
    }

    /// The syslog severity code.
    pub const fn number(self) -> u8 {
        match self {
            Severity::Info => 6,
            Severity::Notice => 5,
            Severity::Warning => 4,
            Severity::Critical => 2,
        }
    }
}

/// A daily period in local time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct TimeWindow {
    /// Minutes since midnight, below 1440.
    pub from: u16,
    /// The end, exclusive. A value before `from` is on the next day.
    pub to: u16,
    /// An IANA time zone, such as `Europe/Berlin`.
    pub zone: String,
}

impl TimeWindow {
    /// Returns whether the period contains a local minute of the day.
    pub const fn has(&self, minute: u16) -> bool {
        if self.from <= self.to {
            self.from <= minute && minute < self.to
        } else {
            self.from <= minute || minute < self.to
        }
    }
}

/// The syntax of the file: `07:00-18:00 Europe/Berlin`.
impl fmt::Display for TimeWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TimeWindow { from, to, zone } = self;
        let (h, m) = (from / 60, from % 60);
        write!(f, "{h:02}:{m:02}-{:02}:{:02} {zone}", to / 60, to % 60)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_may_go_over_midnight() {
        let hours = |from: u16, to: u16| TimeWindow {
            from: from * 60,
            to: to * 60,
            zone: "Europe/Berlin".into(),
        };
        let (day, night) = (hours(7, 18), hours(22, 6));
        assert_eq!(day.to_string(), "07:00-18:00 Europe/Berlin");
        for (hour, by_day, by_night) in [
            (0, false, true),
            (6, false, false),
            (7, true, false),
            (17, true, false),
            (18, false, false),
            (22, false, true),
        ] {
            let found = (day.has(hour * 60), night.has(hour * 60));
            assert_eq!(found, (by_day, by_night), "{hour}:00");
        }
    }
}
