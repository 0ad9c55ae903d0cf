//! Tests of record version activation.
use super::*;
use crate::base::version::{RecordVersion, VersionRange};

fn speaking(i: u8, min: u32, max: u32) -> Member {
    Member {
        record_versions: VersionRange {
            min: RecordVersion(min),
            max: RecordVersion(max),
        },
        ..member(i)
    }
}
fn describe(i: u8, version: &str, min: u32, max: u32) -> Command {
    let Member {
        record_versions,
        checks,
        ..
    } = speaking(i, min, max);
    Command::Describe {
        node: node(i),
        agent_version: version.into(),
        record_versions,
        checks,
    }
}
fn activate(version: u32) -> Command {
    Command::Activate(RecordVersion(version))
}
/// Created at version 2 by an agent that supports 1 to 3. The second member is a witness.
fn created() -> Log {
    let mut log = Log::default();
    log.ok(Command::Found {
        cluster_id: node(99),
        timing: Timing::Lan,
        version: RecordVersion(2),
    });
    log.ok(Command::AddMember(speaking(1, 1, 3)));
    log.ok(Command::AddMember(Member {
        role: Role::Witness,
        ..speaking(2, 2, 2)
    }));
    log
}

#[test]
fn activation_needs_support_by_every_member() {
    let mut log = created();
    assert_eq!(
        log.apply(activate(3)),
        Err(Rejection::VersionUnsupported {
            version: RecordVersion(3),
            node: "node-2".into()
        }),
        "a witness has a log too"
    );
    log.ok(describe(2, "3", 2, 3));
    log.ok(activate(3));
    assert_eq!(log.state.facts.active_version, RecordVersion(3));
}

#[test]
fn the_active_version_is_never_lowered() {
    let mut log = created();
    let before = log.state.facts.clone();
    for version in [0, 1, 2] {
        assert_eq!(
            log.apply(activate(version)),
            Err(Rejection::VersionNotHigher {
                version: RecordVersion(version),
                active: RecordVersion(2)
            })
        );
    }
    assert_eq!(log.state.facts, before);
}

#[test]
fn node_without_the_active_version_is_rejected() {
    let mut log = created();
    for (min, max) in [(1, 1), (3, 4), (0, 0)] {
        let refused = log.apply(Command::AddMember(speaking(3, min, max)));
        let words = refused.unwrap_err().to_string();
        assert!(words.contains("supports version 2"), "{words}");
    }
    log.ok(Command::AddMember(speaking(3, 1, 2)));
}

#[test]
fn describe_updates_only_the_agent_fields() {
    let mut log = created();
    log.ok(describe(1, "9.9", 1, 4));
    let expected = Member {
        version: "9.9".into(),
        ..speaking(1, 1, 4)
    };
    assert_eq!(log.state.facts.members[&node(1)], expected);
    let events = log.state.facts.events.last_seq();
    log.ok(describe(1, "9.9", 1, 4));
    assert_eq!(log.state.facts.events.last_seq(), events, "nothing changed");
    assert!(log.apply(describe(7, "9.9", 1, 4)).is_err());
    assert_rejected!(log, describe(1, "9.9", 3, 4), VersionUnsuitable);
}

#[test]
fn a_rebase_waits_for_no_member_and_never_lowers_the_version() {
    let mut log = created();
    log.ok(Command::Rebase(RecordVersion(7)));
    assert_eq!(log.state.facts.active_version, RecordVersion(7));
    let lower = log.apply(Command::Rebase(RecordVersion(6)));
    assert!(matches!(lower, Err(Rejection::VersionNotHigher { .. })));
}
