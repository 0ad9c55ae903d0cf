//! Tests the restart of a service. The tests of `ha-api` cover its refusals, with a real cluster.

use super::settings::{get, post, was_called};
use crate::testing::MockAgent;
use ha_core::state::trust::Access;
use ha_proto::control::{FailedService, IncidentStatus, Problem};

#[tokio::test]
async fn a_card_offers_only_the_action_of_the_port() {
    for (role, port, expected) in [
        (Access::Operator, 5555, &["spoc\">Restart"][..]),
        (Access::Operator, 5022, &[]),
        (Access::Viewer, 5555, &[]),
    ] {
        let agent = MockAgent::new();
        get(&agent, "/", role).await;
        assert!(!was_called(&agent, "Offers"), "nothing fails yet");
        agent.status.lock().unwrap().problems = vec![Problem {
            failed_services: vec![FailedService {
                node: "node-1".into(),
                ports: vec![port],
            }],
            ..Problem::default()
        }];
        let page = get(&agent, "/", role).await;
        let links = page.split("do=restart&amp;target=node-1&amp;name=").skip(1);
        let buttons = Vec::from_iter(links.filter_map(|link| link.split('<').next()));
        assert_eq!(buttons, expected);
    }
}

#[tokio::test]
async fn only_a_confirmed_service_action_runs() {
    let agent = MockAgent::new();
    let page = get(
        &agent,
        "/change?do=restart&target=node-1&name=spoc",
        Access::Operator,
    )
    .await;
    for part in ["up to 2 open jobs", "depend on this one restart too"] {
        assert!(page.contains(part), "{page}");
    }
    assert!(!page.contains("Proceed anyway"), "{page}");
    for (name, runs) in [("script", false), ("Proxy:stop", false), ("spoc", true)] {
        post(
            &agent,
            "/change",
            &format!("do=restart&target=node-1&name={name}"),
        )
        .await;
        assert_eq!(was_called(&agent, "Adjust"), runs, "{name}");
    }
}

#[tokio::test]
async fn the_result_names_each_outcome() {
    let agent = MockAgent::new();
    for (state, words) in [
        ("waits", "is in progress"),
        ("done", "has succeeded"),
        ("failed", "has failed"),
        ("dropped", "did not start"),
        ("unknown", "unknown result"),
    ] {
        agent.status.lock().unwrap().incidents = vec![IncidentStatus {
            number: 7,
            manual: true,
            state: state.into(),
            said: "<denied>".into(),
            ..IncidentStatus::default()
        }];
        let page = get(&agent, "/restarts/7", Access::Viewer).await;
        assert!(
            page.contains(words) && page.contains("&lt;denied"),
            "{page}"
        );
    }
}
