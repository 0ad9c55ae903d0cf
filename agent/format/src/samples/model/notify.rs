//! Samples of notification channels and their delivery progress.

use super::*;
use ha_core::state::events::condition::ConditionKind;
use ha_core::state::notify::{
    AuditHead, ChannelHealth, DeliveryClaim, DeliveryCursor, Lane, LaneKey, NotifyStep, SentAlert,
};

/// A channel for each destination.
pub(super) fn notifies(at: RecordVersion) -> Vec<NotifyChannel> {
    let text = |text: &str| text.to_owned();
    let ways = [
        Destination::Mail {
            to: vec![text("ops@example.org")],
            from: text("ha-agent@example.org"),
            mailer: text("mail.example.org:587"),
            user: Some(text("ha-agent")),
        },
        Destination::Webhook {
            url: text("https://hooks.example.org/{secret}"),
        },
        Destination::Syslog {
            over: Transport::Udp,
            at: text("10.0.0.5:514"),
        },
        Destination::Syslog {
            over: Transport::Tcp,
            at: text("10.0.0.5:514"),
        },
        Destination::Syslog {
            over: Transport::Tls,
            at: text("log.example.org:6514"),
        },
        Destination::Action { name: text("page") },
    ];
    let each = ways.into_iter().enumerate().map(|(n, to)| NotifyChannel {
        name: format!("notify-{n}"),
        to,
        wants: match Severity::ALL.get(n) {
            Some(severity) => EventFilter::From(*severity),
            None => EventFilter::Events(vec![text("audit"), text("server-down")]),
        },
        at_most: (n == 0).then_some(Rate {
            count: 10,
            per: 60 * MINUTE,
        }),
        hours: (n == 0).then(|| TimeWindow {
            from: 7 * 60,
            to: 18 * 60,
            zone: text("Europe/Berlin"),
        }),
        secret: (n < 2).then(|| text("smtp")),
        options: if at >= RecordVersion(2) {
            options(n, at)
        } else {
            ChannelOptions::default()
        },
    });
    each.collect()
}

/// Each webhook format, and each other option once.
fn options(n: usize, at: RecordVersion) -> ChannelOptions {
    ChannelOptions {
        format: WebhookFormat::ALL.get(n).copied().unwrap_or_default(),
        headers: match n {
            1 => [("X-Api-Key".to_owned(), "{secret}".to_owned())].into(),
            _ => BTreeMap::new(),
        },
        proxy: (n == 1).then(|| "http://proxy.example.org:3128".to_owned()),
        test_interval: (n == 0 && at >= RecordVersion(4)).then_some(60 * MINUTE),
        proxy_user: (n == 1 && at >= RecordVersion(4)).then(|| "alerts".to_owned()),
        proxy_secret: (n == 1 && at >= RecordVersion(4)).then(|| "proxy".to_owned()),
        framing: match n {
            3 if at >= RecordVersion(4) => SyslogFraming::Line,
            _ => SyslogFraming::OctetCounting,
        },
        oauth: (n == 0).then(|| OAuthClient {
            token_url: "https://login.example.org/token".to_owned(),
            client_id: "ha-agent".to_owned(),
            scope: "https://mail.example.org/.default".to_owned(),
        }),
    }
}

fn lane(up_to: u64, at: RecordVersion) -> DeliveryCursor {
    DeliveryCursor {
        up_to,
        taken: Some(DeliveryClaim {
            node: node(2),
            up_to: up_to + 3,
        }),
        counted_since: NOW,
        counted: 4,
        alerts: Vec::from_iter((at >= RecordVersion(5)).then(alert)),
        health: if at >= RecordVersion(4) {
            ChannelHealth {
                tested_at: Some(NOW),
                is_unconfirmed: true,
                login_refused_at: Some(NOW + MINUTE),
            }
        } else {
            ChannelHealth::default()
        },
        audit_head: AuditHead {
            lines: 17,
            last: digest(8),
        },
    }
}

fn alert() -> SentAlert {
    let cause = (ConditionKind::NodeDown, "node-2".to_owned());
    SentAlert {
        conditions: BTreeMap::from([(cause.clone(), 4)]),
        cause,
        headline: "node-2 is unreachable.".to_owned(),
        severity: Severity::Warning,
        since: NOW,
        sent_at: NOW + MINUTE,
        has_ended: true,
    }
}

/// The delivery position of each lane.
pub(super) fn delivery_cursors(at: RecordVersion) -> BTreeMap<LaneKey, DeliveryCursor> {
    let each = Lane::ALL.into_iter().zip([5, 300]);
    each.map(|(l, up_to)| (("notify-0".to_owned(), l), lane(up_to, at)))
        .collect()
}

/// Advances one lane.
pub(super) fn step(at: RecordVersion) -> NotifyStep {
    NotifyStep {
        notify: "notify-0".to_owned(),
        lane: Lane::Urgent,
        was: DeliveryCursor::default(),
        now: lane(7, at),
    }
}
