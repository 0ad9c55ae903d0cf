//! Tests the pages that show, schedule and cancel maintenance windows.

use super::settings::{get, post, was_called};
use crate::testing::{MockAgent, NOW};
use ha_core::state::trust::Access;
use ha_proto::control::PlannedMaintenance;

fn add_window(agent: &MockAgent, target: &str) {
    agent
        .status
        .lock()
        .unwrap()
        .planned
        .push(PlannedMaintenance {
            target: target.into(),
            drain_at_ms: NOW,
            from_ms: NOW,
            until_ms: NOW + 3_600_000,
            state: "planned".into(),
            ..PlannedMaintenance::default()
        });
}

#[tokio::test]
async fn windows_are_shown_with_their_overlaps() {
    let agent = MockAgent::new();
    for (target, overlaps) in [("node-1", false), ("ts/primary-2", true)] {
        add_window(&agent, target);
        for path in ["/", "/patch/node-1/windows"] {
            let page = get(&agent, path, Access::Viewer).await;
            assert!(page.contains("2027-01-15 09:00:00 UTC"), "{page}");
            assert_eq!(page.to_lowercase().contains("overlap"), overlaps, "{page}");
            assert!(!page.contains("Cancel this window"), "{page}");
        }
    }
}

#[tokio::test]
async fn only_a_valid_form_changes_a_window() {
    for (path, form, is_sent) in [
        ("", "at=22:00&zone=UTC&for=2h&drain=30m", true),
        ("", "at=tonight&zone=UTC&for=2h&drain=30m", false),
        ("/cancel", &format!("from={NOW}"), true),
        ("/cancel", "from=1", false),
    ] {
        let agent = MockAgent::new();
        add_window(&agent, "node-1");
        let page = post(&agent, &format!("/patch/node-1/windows{path}"), form).await;
        assert_eq!(was_called(&agent, "Plan"), is_sent, "{form}: {page}");
    }
}

#[tokio::test]
async fn a_refused_form_points_to_its_field_and_keeps_its_choices() {
    let form = "at=tonight&zone=UTC&for=4h&drain=5m";
    let page = post(&MockAgent::new(), "/patch/node-1/windows", form).await;
    for part in ["href=\"#notes-at\"", "\"4h\" selected", "\"5m\" selected"] {
        assert!(page.contains(part), "{part}: {page}");
    }
}
