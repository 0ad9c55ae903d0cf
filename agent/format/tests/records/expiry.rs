//! Nodes of different releases must keep the same conditions when events leave the event log.
//!
//! The code of release 0.4.0 wrote the golden file. The scenario uses numbers in place of the
//! product's limits, because those are part of the format too.

use ha_core::base::time::Timestamp;
use ha_core::base::version::RecordVersion;
use ha_core::model::{Frontend, Severity};
use ha_core::state::command::Command;
use ha_core::state::events::EventKind;
use ha_core::state::events::condition::{ConditionKind, ConditionNote};
use ha_core::state::events::typed::TypedEvent;
use ha_core::state::notify::Lane;
use ha_core::state::{ClusterState, Facts};
use std::sync::Arc;

const V3: RecordVersion = RecordVersion(3);
const NOW: Timestamp = Timestamp(1_800_000_000_000);

#[test]
fn conditions_expire_as_in_record_version_3() {
    assert_eq!(stages(), include_str!("../../golden/expiry/v3.txt"));
}

/// A line for each stage, with the number and a checksum of the kept changes.
pub fn stages() -> String {
    let mut state = with_conditions();
    let mut lines = String::new();
    let mut stage = |name: &str, passed: u64, commands: Vec<Command>| {
        // The slower of the two lanes decides.
        let cursors = Arc::make_mut(&mut Arc::make_mut(&mut state.facts).delivery_cursors);
        for (lane, up_to) in [(Lane::Urgent, u64::MAX), (Lane::Usual, passed)] {
            cursors.entry(("mail".to_owned(), lane)).or_default().up_to = up_to;
        }
        for command in commands {
            state.apply(&command.stamp(NOW, "")).unwrap();
        }
        lines += &format!("{name} {}\n", summary(&state.facts));
    };
    let notes = |count| {
        vec![
            Command::Note {
                kind: "member".to_owned(),
                text: "filler".to_owned()
            };
            count
        ]
    };
    stage("log-full", 0, notes(2000 - 8));
    stage("first-expired", 0, notes(1));
    stage("nothing-delivered", 0, notes(127));
    stage("before-pruning", 2, notes(127));
    stage("first-end-delivered", 2, notes(1));
    stage("all-delivered", 8, notes(128));
    let flood = |numbers: std::ops::Range<u32>, ends: bool| {
        numbers
            .map(|n| Command::Record(node_down(n / 2, ends && n % 2 == 1)))
            .collect()
    };
    stage("ended-beyond-the-limit", 8, flood(100..10_600, true));
    stage("open-beyond-the-limit", 8, flood(20_000..30_500, false));
    lines
}

/// A state with eight events, one for each way in which a condition begins or ends.
fn with_conditions() -> ClusterState {
    let mut state = ClusterState::default();
    let facts = Arc::make_mut(&mut state.facts);
    facts.active_version = V3;
    Arc::make_mut(&mut facts.config).frontends.push(Frontend {
        backend: "used".to_owned(),
        ..Frontend::default()
    });
    for what in [
        EventKind::Typed(node_down(1, false)),
        EventKind::Typed(node_down(1, true)),
        EventKind::Typed(node_down(1, false)),
        EventKind::ServerWentDown {
            server: "used/a".to_owned(),
            why: "L4CON".into(),
        },
        EventKind::ServerWentDown {
            server: "used/b".to_owned(),
            why: "L4CON".into(),
        },
        EventKind::BackendWentDown {
            backend: "used".to_owned(),
        },
        EventKind::BackendWentDown {
            backend: "unused".to_owned(),
        },
        EventKind::ServerWentUp {
            server: "used/a".to_owned(),
            why: "L4OK".into(),
        },
    ] {
        Arc::make_mut(&mut facts.events).add(NOW, what, "");
    }
    state
}

fn node_down(node: u32, has_ended: bool) -> TypedEvent {
    TypedEvent::Condition(ConditionNote {
        kind: ConditionKind::NodeDown,
        subject: format!("node-{node}"),
        severity: Severity::Warning,
        has_ended,
        text: String::new(),
    })
}

fn summary(facts: &Facts) -> String {
    let kept = Facts {
        expired_changes: facts.expired_changes.clone(),
        ..Facts::default()
    };
    let bytes = ha_format::encode(V3, &kept).unwrap();
    let checksum = bytes.iter().fold(0_u64, |sum, byte| {
        sum.wrapping_mul(257).wrapping_add(u64::from(*byte))
    });
    format!("{} {checksum:016x}", kept.expired_changes.len())
}
