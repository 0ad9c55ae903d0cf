//! Tests of dry runs, labels, invalid steps and limits.

use super::*;
use crate::state::incidents::OUTPUT_MAX;

#[test]
fn dry_run_only_logs() {
    let mut triggers = triggers();
    triggers.iter_mut().for_each(|w| w.dry_run = true);
    let mut site = site(triggers);
    site.health(3, false, false);
    site.later(120);
    for _ in 0..4 {
        site.lead();
        site.run();
    }
    site.health(3, true, false);
    site.lead();
    assert!(site.begun.is_empty() && site.is_quiet());
    let reported = site.state.facts.events.kept().map(|e| e.what.to_string());
    assert_eq!(
        reported
            .filter(|l| l.contains("purge would be run"))
            .count(),
        1
    );
    assert!(site.state.facts.incidents.open.is_empty());
}

#[test]
fn runner_needs_the_label_and_the_action() {
    let mut triggers = triggers();
    triggers[0].label = Some("sql".into());
    let mut site = site(triggers);
    site.health(3, false, false);
    site.later(120);
    site.lead();
    assert!(site.is_quiet(), "nobody may");
    let labels = ["sql".to_owned()].into();
    let node_labels = crate::state::labels::NodeLabels {
        labels,
        ..Default::default()
    };
    let node = node(2);
    site.apply(Command::SetLabels { node, node_labels })
        .unwrap();
    site.one(RunOutcome::Done);
    assert_eq!(site.begun[0].0, node);
}

#[test]
fn invalid_steps_change_nothing() {
    let mut site = site(triggers());
    let number = 1;
    let unknown = Err(Rejection::IncidentUnknown(1));
    assert_eq!(site.order(IncidentCommand::Retry { number }), unknown);
    site.assign_purge();
    let facts = site.state.facts.clone();
    let (when, server) = ("purge".to_owned(), ServerId(3));
    let ended = RunResult {
        how: RunOutcome::Done,
        text: String::new(),
    };
    let turn = site.incident().turn.unwrap();
    let offer = ActionOffer {
        is_service: false,
        idempotent: true,
        timeout: Duration::ZERO,
    };
    let (other, ticket) = (node(1), turn.ticket);
    for order in [
        IncidentCommand::Open { when, server },
        IncidentCommand::Begin {
            number,
            node: other,
            ticket,
            offer,
        },
        IncidentCommand::End {
            number,
            turn: 2,
            ended,
        },
        IncidentCommand::Over { number },
        IncidentCommand::Say { number },
        IncidentCommand::Retry { number },
        IncidentCommand::Forget { number },
    ] {
        assert!(site.order(order.clone()).is_err(), "{order:?}");
        assert_eq!(site.state.facts, facts);
    }
}

#[test]
fn incidents_and_reports_are_bounded() {
    let mut site = site(triggers());
    (2..600).for_each(|epoch| site.holds(1, epoch));
    assert_eq!(site.state.facts.incidents.open.len(), INCIDENTS_MAX);
    let reported = site.state.facts.events.kept().map(|e| e.what.to_string());
    assert!(
        reported
            .last()
            .unwrap()
            .contains("was not run for holder-changed")
    );
    assert_eq!(one_line("a\r\nb\x1b\n"), "a | b\\u{1b}");
    assert_eq!(one_line(&"é\n".repeat(5000)).chars().count(), OUTPUT_MAX);
}
