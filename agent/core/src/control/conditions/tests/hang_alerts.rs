//! Tests of when the tracker announces a hung server.

use super::*;

/// The changes after a mark has lasted for two seconds.
fn changes(viewpoint: Viewpoint, severity: Severity) -> Vec<Change> {
    let mut site = Site::new();
    let mark = Condition::new(
        ConditionKind::ServerHung,
        "b/s:515",
        severity,
        "hung".into(),
    );
    let mut changes = Vec::new();
    for second in 0..=2 {
        let time = (at_ms(second * 1000), site.wall());
        changes.extend(
            site.tracker
                .step(time, &site.state.facts, viewpoint, vec![mark.clone()]),
        );
    }
    changes
}

#[test]
fn a_hang_enters_the_event_log() {
    assert!(matches!(
        changes(Viewpoint::Leader, Warning)[..],
        [Change::Record(_)]
    ));
}

#[test]
fn a_survivor_announces_every_hang() {
    for severity in [Warning, Critical] {
        assert!(matches!(
            changes(Viewpoint::Survivor, severity)[..],
            [Change::Raise(_)]
        ));
    }
}
