//! The banner that says whether clients are served, with a card for each problem.

use super::problems::card;
use super::states::{Tone, of_service};
use crate::health::Health;
use ha_admin_client::verdict::{has_failed_service, headline, may_be_electing};
use ha_proto::control::{NodeOffers, Problem, StatusReply};
use ha_proto::{Service, Verdict};
use maud::{Html, html};

/// The number of problems that are visible without a click.
const SHOWN_MAX: usize = 3;
/// The number of services whose state the banner shows in an outage.
const SERVICES_MAX: usize = 6;

/// The banner in one or two words, for the header of every page.
pub fn summary(status: &StatusReply, now_ms: u64) -> (Tone, &'static str) {
    match Verdict::without_conditions(status).service {
        Service::Well if !has_failed_service(status) => (Tone::Good, "Healthy"),
        Service::Well | Service::Degraded => (Tone::Warning, "Needs attention"),
        Service::None => (Tone::Bad, "Outage"),
        Service::CutOff if may_be_electing(status, now_ms) => (Tone::Warning, "Failing over"),
        Service::CutOff => (Tone::Bad, "No quorum"),
        Service::Unknown => (Tone::Warning, "Unknown"),
    }
}

pub fn verdict(status: &StatusReply, offers: &[NodeOffers], now_ms: u64, is_admin: bool) -> Html {
    let service = Verdict::without_conditions(status).service;
    let title = headline(status, now_ms);
    let is_electing = service == Service::CutOff && may_be_electing(status, now_ms);
    let shown_max = if is_electing { 0 } else { SHOWN_MAX };
    let (tone, _) = summary(status, now_ms);
    let all = status.problems_with_findings();
    let (first, rest) = all.split_at(all.len().min(shown_max));
    // Alerts are most likely held when there are many problems, so that notice is never folded.
    let (held, more): (Vec<_>, Vec<_>) = rest.iter().partition(|p| p.kind == Problem::ALERTS_HELD);
    let shown: Vec<_> = first.iter().chain(held).collect();
    html! {
        section #verdict class={ "verdict " (tone.class()) } data-health=(Health::of(service).word()) {
            h1 aria-live="polite" { (title) }
            @if service == Service::None { (service_states(status)) }
            @if !shown.is_empty() { ul { @for problem in &shown { (card(status, offers, problem, now_ms, is_admin)) } } }
            @if !more.is_empty() { details #more-findings {
                summary { @if shown.is_empty() { "Details" } @else { (more.len()) " more" } }
                ul { @for problem in more { (card(status, offers, problem, now_ms, is_admin)) } }
            } }
        }
    }
}

/// Says which services still work. On a phone, the cards push everything else off the screen.
fn service_states(status: &StatusReply) -> Html {
    let mut states = Vec::from_iter(
        status
            .frontends
            .iter()
            .map(|f| (&f.name, of_service(status, f))),
    );
    states.sort_by_key(|(_, state)| state.0 != Tone::Bad);
    html! {
        @if states.len() > 1 { p #service-states {
            @for (name, state) in states.iter().take(SERVICES_MAX) { span { (status.service_name(name)) " " (state) } }
            @if states.len() > SERVICES_MAX { span { "and " (states.len() - SERVICES_MAX) " more" } }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{cluster, lose_quorum};
    use ha_proto::control::{Condition, FrontendStatus};

    fn critical(status: &mut StatusReply, kind: &str, subject: &str) {
        status.conditions.push(Condition {
            kind: kind.into(),
            subject: subject.into(),
            severity: "crit".into(),
            ..Condition::default()
        });
    }

    fn survive(status: &mut StatusReply, answered_by: &str) {
        lose_quorum(status);
        status.conditions[0].severity = "warning".into();
        (status.survivor, status.holder) = ("node-2".into(), "node-2".into());
        status.answered_by = answered_by.into();
    }

    #[track_caller]
    fn says(health: &str, words: &str, change: impl Fn(&mut StatusReply)) {
        let frontend = |name: &str| FrontendStatus {
            name: name.into(),
            backend: name.into(),
            status: "OPEN".into(),
            ..FrontendStatus::default()
        };
        let mut status = cluster();
        status.frontends = vec![frontend("auth"), frontend("best")];
        change(&mut status);
        let html = verdict(&status.observed(), &[], u64::MAX, false).into_string();
        assert!(
            html.contains(&format!("data-health=\"{health}\"")),
            "{html}"
        );
        assert!(html.contains(&format!("{words}</h1>")), "{html}");
    }

    #[test]
    fn held_alerts_are_not_folded_away() {
        let problem = |kind: &str| Problem {
            kind: kind.into(),
            ..Problem::default()
        };
        let mut status = cluster();
        status.problems = ["a", "b", "c", "d", Problem::ALERTS_HELD]
            .map(problem)
            .into();
        let html = verdict(&status, &[], u64::MAX, false).into_string();
        let (shown, folded) = html.split_once("more-findings").unwrap();
        assert!(shown.contains("href=\"/alerts\""), "{html}");
        assert!(!folded.contains(Problem::ALERTS_HELD), "{html}");
    }

    #[test]
    fn a_card_says_when_its_problem_began() {
        let mut status = cluster();
        status.problems = vec![Problem {
            since_ms: 134 * 60_000,
            ..Problem::default()
        }];
        for (minutes, start, length) in [
            (12, ">02:14 UTC<", ">12m<"),
            (2880, ">1970-01-01 02:14", ">2d<"),
        ] {
            let html = verdict(&status, &[], (134 + minutes) * 60_000, false).into_string();
            assert!(html.contains(start) && html.contains(length), "{html}");
        }
    }

    #[test]
    fn the_headline_agrees_with_the_health() {
        says("ok", "All services are available", |_| {});
        says("ok", "The floating IP is active on node-1", |s| {
            s.frontends.clear()
        });
        says("ok", "No service is configured yet", |s| {
            *s = StatusReply::default()
        });
        says("warning", "but the cluster needs attention", |s| {
            s.servers[0].status = "DOWN".into()
        });
        says("warning", "at its connection limit", |s| {
            s.frontends[0].status = "FULL".into()
        });
        says("warning", "but most changes are refused", |s| {
            survive(s, "node-2")
        });
        says("unknown", "its services is unknown", |s| {
            survive(s, "node-3")
        });
        says("critical", "service auth is not available", |s| {
            survive(s, "node-2");
            s.frontends[0].status = "NO SERVER".into();
        });
        says("critical", "service best is not available", |s| {
            critical(s, "backend-down", "best");
            s.frontends[1].availability = "no-server".into();
        });
        says("critical", "service auth is not available", |s| {
            critical(s, "port-down", "auth:9100");
            s.frontends[0].availability = "port-down".into();
        });
        says("critical", "no service is available", |s| {
            critical(s, "vip-down", "")
        });
        says("critical", "cannot reach the virtual IP", |s| {
            critical(s, "vip-unreachable", "")
        });
        says("critical", "no node owns the virtual IP", |s| {
            s.holder.clear()
        });
        says(
            "critical",
            "auth and best have probably stopped: this node has no quorum",
            lose_quorum,
        );
    }

    #[test]
    fn an_election_is_not_yet_a_loss_of_quorum() {
        let mut status = cluster();
        lose_quorum(&mut status);
        status.cut_off_since_ms = 1000;
        for (election_ms, now_ms, words) in [
            (6000, 5000, "waiting for a failover"),
            (2600, 3600, "probably stopped"),
        ] {
            status.election_ms = election_ms;
            let html = verdict(&status, &[], now_ms, false).into_string();
            assert!(html.contains(words), "{html}");
        }
    }

    #[test]
    fn the_loss_of_quorum_is_explained_once_and_without_backticks() {
        let mut status = cluster();
        lose_quorum(&mut status);
        status.conditions[0].text += ". node-2 does not serve the virtual IP";
        status.problems = vec![Problem::of(status.conditions[0].clone())];
        let html = verdict(&status.observed(), &[], u64::MAX, false).into_string();
        assert_eq!(
            html.matches("<code>ha-agent recover --help</code>").count(),
            1,
            "{html}"
        );
        assert!(!html.contains('`'), "{html}");
    }
}
