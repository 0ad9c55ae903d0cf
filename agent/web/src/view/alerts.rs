//! The notification channels, each with its state and buttons.

use super::edit::allows;
use super::fields::hidden;
use super::{Frame, page, prose, time};
use crate::form::encoded;
use ha_config_edit::SEVERITIES;
use ha_core::base::units::{count, span};
use ha_core::state::trust::Access;
use ha_proto::control::{NotifiesReply, NotifyAttempt, NotifyAttemptsReply, NotifyInfo};
use maud::{Html, html};

/// The query parameter with the channel whose test the page reports.
pub const TESTED: &str = "tested";
/// The field and the query parameter with the time of that channel's previous test.
pub const AFTER: &str = "after";

/// The test that the user has just asked for.
#[derive(Clone, Copy)]
pub enum Tested<'a> {
    Nothing,
    /// The agent's reason for having no result.
    Refused(&'a str),
    /// The test is the channel's latest, unless that is no newer than `after_ms`.
    Channel {
        channel: &'a str,
        after_ms: u64,
    },
}

pub fn result_url(channel: &str, after_ms: u64) -> String {
    format!("/alerts?{TESTED}={}&{AFTER}={after_ms}", encoded(channel))
}

/// The recent messages that a card lists.
const MESSAGES_MAX: usize = 10;

/// The form, the name and the description of each kind of channel.
const KINDS: [(&str, &str, &str); 4] = [
    (
        "/edit/email",
        "email",
        "The cluster sends mail through your mail server. You need its address and the recipients.",
    ),
    (
        "/edit/microsoft365",
        "Microsoft 365",
        "The cluster logs in to Exchange Online with OAuth. You need an application in Microsoft Entra. For the relay that scanners use, choose email.",
    ),
    (
        "/edit/webhook",
        "webhook, Teams or Slack",
        "The cluster posts to a chat channel or a ticket system. You need the URL of its webhook.",
    ),
    (
        "/edit/pagerduty",
        "PagerDuty",
        "The cluster opens an incident, and resolves it when the fault ends. You need an integration key.",
    ),
];

pub fn alerts(
    frame: Frame<'_>,
    channels: Result<&NotifiesReply, &str>,
    recent: &NotifyAttemptsReply,
    tested: Tested<'_>,
) -> Html {
    let mut poll = String::new();
    let banner = match tested {
        Tested::Nothing => html! {},
        Tested::Refused(why) => {
            html! { p #tested .note.bad role="alert" { "The test failed: " (text(why)) "." } }
        }
        Tested::Channel { channel, after_ms } => {
            let mut attempts = recent.attempts.iter();
            let test = attempts.find(|a| a.is_test && a.channel == channel && a.at_ms > after_ms);
            if test.is_some_and(is_running) {
                poll = result_url(channel, after_ms);
            }
            test_result(test)
        }
    };
    let main = html! {
        div.head {
            h1 { "Alerts" }
            @if allows(frame, Access::Admin) && !channels.is_ok_and(|reply| reply.notifies.is_empty()) {
                a.button.go href="/alerts/add" { "Add channel" }
            }
        }
        (banner)
        @match channels {
            Err(why) => { p.note.bad { "The state of the channels is unknown: " (prose(why)) } }
            Ok(reply) => {
                @if let Some(old) = &reply.may_be_old { p.note.bad { (prose(&old.why)) } }
                @if reply.notifies.is_empty() { (introduction(frame)) } @else {
                    @if !recent.silent.is_empty() {
                        p.note { "This page lacks the messages and tests that were sent by " (recent.silent.join(", ")) "." }
                    }
                    div #channels .two { @for channel in &reply.notifies { (card(frame, channel, &recent.attempts)) } }
                    p.quiet { "A node remembers its messages and tests until its agent restarts." }
                }
            }
        }
    };
    let frame = Frame {
        poll: &poll,
        auto_reload: !poll.is_empty(),
        ..frame
    };
    page(frame, main)
}

fn is_running(attempt: &NotifyAttempt) -> bool {
    !attempt.is_accepted && attempt.error.is_empty()
}

fn test_result(test: Option<&NotifyAttempt>) -> Html {
    html! {
        @match test {
            None => { p #tested .note.bad role="alert" { "The result of the test is unknown. Send another test." } }
            // The script loads the whole page again once this element is gone.
            Some(test) if is_running(test) => {
                div #progress { p #tested .note role="status" { (test.node) " is waiting for the receiver. This can take more than a minute." } }
            }
            Some(test) if test.error.is_empty() => {
                p #tested .note.good role="status" { "Test message sent by " (test.node) " to the channel " (test.channel) "." }
            }
            Some(test) => { p #tested .note.bad role="alert" {
                "The test from " (test.node)
                @if test.is_accepted { " failed for some recipients: " } @else { " failed: " }
                (text(&test.error))
            } }
        }
    }
}

fn introduction(frame: Frame<'_>) -> Html {
    html! {
        p.lead { "An alert tells you when a service, a server or a node fails, and when it has recovered." }
        p.note { "No channel is set up, so an outage sends no alert." }
        (choices(frame))
    }
}

/// The page on which an admin chooses the kind of a new channel.
pub fn kinds(frame: Frame<'_>) -> Html {
    page(frame, html! { h1 { "Add channel" } (choices(frame)) })
}

fn choices(frame: Frame<'_>) -> Html {
    html! {
        div.cards { @for (url, name, about) in KINDS { section.card {
            h2 { "By " (name) }
            p { (about) }
            @if allows(frame, Access::Admin) { p.buttons { a.button.go href=(url) { "Add " (name) } } }
            @else { p.quiet { "An admin can add this channel." } }
        } } }
    }
}

/// `attempts` has those of all channels, newest first.
fn card(frame: Frame<'_>, channel: &NotifyInfo, attempts: &[NotifyAttempt]) -> Html {
    let own = || attempts.iter().filter(|a| a.channel == channel.name);
    let messages = Vec::from_iter(own().filter(|a| !a.is_test));
    let delivery = messages.iter().find(|a| a.is_accepted);
    let test = own().find(|a| a.is_test);
    html! {
        section.card.channel data-channel=(channel.name) {
            h2 { (channel.name) " " (badge(channel, own().next())) }
            p { (text(&channel.to)) }
            @if !channel.failed.is_empty() { p.bad { (text(&channel.failed)) } }
            @if !channel.waits_for.is_empty() { p.quiet { (text(&channel.waits_for)) } }
            @if channel.dropped > 0 {
                p.bad { (count(channel.dropped, "message")) " dropped, most recently at " (text(&channel.last_dropped)) }
            }
            dl.row {
                div { dt { "Sends" } dd { (selection(channel)) } }
                div { dt { "Last delivery" } dd {
                    @if let Some(delivery) = delivery { (time(delivery.at_ms)) span.line { "from " (delivery.node) } }
                    @else { "None recorded" }
                } }
                div { dt { "Last test" } dd {
                    @if let Some(test) = test { (time(test.at_ms)) (outcome(test)) } @else { "None recorded" }
                    @if channel.test_interval_ms > 0 { span.line { "Periodic test every " (span(channel.test_interval_ms)) } }
                } }
            }
            @if allows(frame, Access::Operator) {
                form.buttons method="post" action="/alerts" {
                    (hidden("token", frame.token)) (hidden("name", &channel.name))
                    (hidden(AFTER, &test.map_or(0, |test| test.at_ms).to_string()))
                    button { "Send a test" }
                    @if allows(frame, Access::Admin) {
                        a.button href={ "/edit/channel?name=" (encoded(&channel.name)) } { "Edit" }
                    }
                }
            }
            @if !messages.is_empty() {
                details open {
                    summary { "Recent messages" }
                    ol { @for message in messages.iter().take(MESSAGES_MAX) { li {
                        span.line.quiet { (time(message.at_ms)) }
                        (without_url_secrets(&message.subject))
                        @if !message.error.is_empty() { (outcome(message)) }
                    } } }
                }
            }
        }
    }
}

fn badge(channel: &NotifyInfo, latest: Option<&NotifyAttempt>) -> Html {
    // `failed` does not cover a test that a user sent.
    let is_failing =
        !channel.failed.is_empty() || latest.is_some_and(|a| a.is_test && !a.error.is_empty());
    html! {
        @if is_failing { span.badge.bad { "Failing" } }
        @else if latest.is_some_and(is_running) { span.badge { "Testing" } }
        @else if channel.waiting > 0 { span.badge.warning { (count(channel.waiting, "event")) " queued" } }
        @else if latest.is_some_and(|a| !a.error.is_empty()) { span.badge.warning { "Last attempt had an error" } }
        @else if latest.is_some() { span.badge.good { "Working" } }
        @else { span.badge { "No recent message" } }
    }
}

/// What a channel sends, in the words of its form.
fn selection(channel: &NotifyInfo) -> Html {
    let level = SEVERITIES
        .iter()
        .find(|(word, _)| *word == channel.severity);
    html! {
        @if let Some((_, words)) = level { (words) }
        @else { (channel.events.join(", ")) }
        @if !channel.hours.is_empty() { span.line { (channel.hours) "; outages at any time" } }
    }
}

fn outcome(attempt: &NotifyAttempt) -> Html {
    html! {
        span.line.bad[!attempt.error.is_empty()] {
            @if is_running(attempt) { "Running" }
            @else if attempt.error.is_empty() { "Passed" }
            @else if attempt.is_accepted { "Failed for some recipients" }
            @else { "Failed" }
            " on " (attempt.node)
            @if !attempt.error.is_empty() { ": " (text(&attempt.error)) }
        }
    }
}

fn text(message: &str) -> Html {
    prose(&without_url_secrets(message))
}

/// Reduces each URL to its scheme and host. Teams and Slack have the token in the path or query.
fn without_url_secrets(text: &str) -> String {
    let reduce = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else {
            return word.to_owned();
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let host = authority.rsplit('@').next().unwrap_or_default();
        format!("{scheme}://{host}/…")
    };
    text.split(' ').map(reduce).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_card_follows_the_latest_attempt_of_its_channel() {
        let channel = NotifyInfo {
            severity: "crit".into(),
            ..NotifyInfo::default()
        };
        let attempts = [
            NotifyAttempt {
                is_test: true,
                error: "https://h/key refused".into(),
                ..NotifyAttempt::default()
            },
            NotifyAttempt {
                is_accepted: true,
                subject: "<down>".into(),
                ..NotifyAttempt::default()
            },
            NotifyAttempt {
                channel: "other".into(),
                ..NotifyAttempt::default()
            },
        ];
        for (skipped, words) in [
            (0, "Failing"),
            (0, "https://h/… refused"),
            (1, "Working"),
            (1, "&lt;down&gt;"),
            (2, "No recent message"),
            (2, "Outages only"),
        ] {
            let card = card(Frame::default(), &channel, &attempts[skipped..]).into_string();
            assert!(card.contains(words), "{words}: {card}");
        }
    }

    #[test]
    fn the_banner_and_the_card_agree_about_a_test() {
        let channels = NotifiesReply {
            notifies: vec![NotifyInfo::default()],
            may_be_old: None,
        };
        for (is_accepted, error, after_ms, banner, card) in [
            (true, "", 0, "message sent", "Working"),
            (true, "", 7, "is unknown", "Passed"),
            (false, "", 0, "is waiting", "Testing"),
            (false, "no answer", 0, "failed: no answer", "Failing"),
            (true, "550", 0, "failed for some", "Failed for some"),
        ] {
            let test = NotifyAttempt {
                at_ms: 7,
                is_test: true,
                is_accepted,
                error: error.into(),
                ..NotifyAttempt::default()
            };
            let is_polled = is_running(&test);
            let recent = NotifyAttemptsReply {
                attempts: vec![test],
                silent: Vec::new(),
            };
            let tested = Tested::Channel {
                channel: "",
                after_ms,
            };
            let page = alerts(Frame::default(), Ok(&channels), &recent, tested).into_string();
            assert!(page.contains(banner) && page.contains(card), "{page}");
            assert_eq!(page.contains("data-poll=\"/alerts"), is_polled, "{page}");
        }
    }

    #[test]
    fn only_the_host_of_a_url_is_shown() {
        for (text, shown) in [
            (
                "webhook https://h.example/T0/key",
                "webhook https://h.example/…",
            ),
            (
                "https://u:key@h:8443?sig=key failed",
                "https://h:8443/… failed",
            ),
            ("mail to a@example.org", "mail to a@example.org"),
        ] {
            assert_eq!(without_url_secrets(text), shown);
        }
    }
}
