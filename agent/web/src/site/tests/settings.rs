//! Tests the Settings page, the removal of a node and the checklist.

use super::{ORIGIN, fetch, request, text_of, tunnel};
use crate::Site;
use crate::testing::MockAgent;
use ha_core::state::trust::Access;
use ha_proto::control::{FirstSteps, NodeStatus};
use std::sync::Arc;

pub(super) async fn get(agent: &Arc<MockAgent>, path: &str, role: Access) -> String {
    let site = Site::new(agent.clone());
    text_of(fetch(&site, path, &[], tunnel(agent, role)).await).await
}

pub(super) async fn post(agent: &Arc<MockAgent>, path: &str, form: &str) -> String {
    let site = Site::new(agent.clone());
    let body = format!("token={}&{form}", site.sign_in.token("secret"));
    let post = request("POST", path, &[ORIGIN], &body);
    text_of(site.handle(post, tunnel(agent, Access::Admin)).await).await
}

pub(super) fn was_called(agent: &MockAgent, method: &str) -> bool {
    agent.calls.lock().unwrap().iter().any(|m| m == method)
}

#[tokio::test]
async fn settings_offers_what_the_role_allows() {
    for role in [Access::Viewer, Access::Operator, Access::Admin] {
        let page = get(&MockAgent::new(), "/settings", role).await;
        for (link, needs) in [
            ("/alerts", Access::Viewer),
            ("/settings/ca", Access::Operator),
            ("/settings/certificate/", Access::Admin),
            ("/edit/", Access::Admin),
            ("/users", Access::Admin),
        ] {
            assert_eq!(page.contains(link), role >= needs, "{role:?}: {link}");
        }
    }
}

#[tokio::test]
async fn a_backup_passphrase_is_never_sent_back() {
    for (repeat, is_reviewed) in [("c2VjcmV0-phrase", true), ("c2VjcmV0-typo", false)] {
        let agent = MockAgent::new();
        let form = format!("version=1&every=1d&keep=3&passphrase=c2VjcmV0-phrase&repeat={repeat}");
        let page = post(&agent, "/edit/backups", &form).await;
        assert!(!page.contains("c2VjcmV0"), "{page}");
        assert_eq!(was_called(&agent, "Diff"), is_reviewed, "{page}");
    }
}

#[tokio::test]
async fn a_private_key_is_never_sent_back() {
    const KEY: &str = "-----BEGIN+PRIVATE+KEY-----c2VjcmV0-----END+PRIVATE+KEY-----";
    let chain = &*ha_test_support::CA_CERTIFICATE.replace('+', "%2B");
    for (certificate, key, is_sent) in [
        ("", KEY, false),
        (KEY, "", false),
        (chain, &KEY[..40], false),
        (chain, KEY, true),
    ] {
        let agent = MockAgent::new();
        let form = format!("certificate={certificate}&key={key}");
        let page = post(&agent, "/settings/certificate/own", &form).await;
        assert!(!page.contains("c2VjcmV0"), "{page}");
        assert_eq!(was_called(&agent, "EnableWebUi"), is_sent);
    }
}

#[tokio::test]
async fn a_removal_states_its_consequences_and_spares_the_vip_owner() {
    let agent = MockAgent::new();
    for (other_server, is_outage) in [("UP", false), ("DOWN", true)] {
        agent.status.lock().unwrap().servers[0].status = other_server.into();
        let page = get(&agent, "/nodes/node-2/remove", Access::Admin).await;
        assert!(page.contains("One node remains"), "{page}");
        assert_eq!(page.contains("no usable server"), is_outage, "{page}");
    }
    let page = get(&MockAgent::new(), "/nodes/node-2/remove", Access::Admin).await;
    assert!(page.contains("do=patch&amp;target=node-2"), "{page}");
    let page = post(&agent, "/nodes/node-1/remove", "").await;
    assert!(page.contains("Move the VIP away") && !was_called(&agent, "RemoveMember"));
    let page = post(&agent, "/nodes/node-2/remove", "").await;
    assert!(page.contains("Stop-Service") && was_called(&agent, "RemoveMember"));
}

#[tokio::test]
async fn a_removal_that_would_end_the_quorum_is_not_offered() {
    let agent = MockAgent::new();
    agent.status.lock().unwrap().nodes.push(NodeStatus {
        name: "node-3".into(),
        state: "unreachable".into(),
        voter: true,
        ..NodeStatus::default()
    });
    for (node, is_offered) in [("node-2", false), ("node-3", true)] {
        let page = get(&agent, &format!("/nodes/{node}/remove"), Access::Admin).await;
        assert_eq!(
            page.contains(&format!(">Remove {node}<")),
            is_offered,
            "{page}"
        );
        assert_eq!(
            page.contains("bring back or remove node-3"),
            !is_offered,
            "{page}"
        );
    }
}

#[tokio::test]
async fn a_failed_replacement_starts_again_as_one() {
    let path = "/join/progress?id=unknown&replace=node-2";
    let page = get(&MockAgent::new(), path, Access::Admin).await;
    assert!(page.contains("href=\"/join?replace=node-2\""), "{page}");
}

#[tokio::test]
async fn tools_shows_the_latest_scheduled_backup() {
    let page = get(&MockAgent::new(), "/tools", Access::Viewer).await;
    assert!(page.contains("2027-01-15 07:00:00 UTC"), "{page}");
}

#[tokio::test]
async fn a_reload_after_a_refused_form_leads_to_its_page() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    for (path, page) in [
        ("/tools/backup", "/tools"),
        ("/patch/node-1/windows/cancel", "/patch/node-1/windows"),
        ("/leave", "/"),
    ] {
        let headers = [("accept", "text/html")];
        let answer = fetch(&site, path, &headers, tunnel(&agent, Access::Admin)).await;
        assert_eq!(answer.headers()["location"], page);
    }
}

#[tokio::test]
async fn only_the_admin_of_an_unfinished_cluster_gets_the_checklist() {
    let agent = MockAgent::new();
    for (has_drill, role, is_shown) in [
        (None, Access::Admin, false),
        (Some(false), Access::Admin, true),
        (Some(false), Access::Operator, false),
        (Some(true), Access::Admin, false),
    ] {
        agent.status.lock().unwrap().first_steps = has_drill.map(|has_drill| FirstSteps {
            has_backup: true,
            has_drill,
        });
        let page = get(&agent, "/", role).await;
        assert_eq!(
            page.contains("Finish the setup"),
            is_shown,
            "{has_drill:?} {role:?}"
        );
    }
}

#[tokio::test]
async fn a_node_from_before_a_recovery_rejoins_or_is_removed() {
    let agent = MockAgent::new();
    agent.status.lock().unwrap().awaited_nodes = vec!["node-3".into()];
    let page = get(&agent, "/", Access::Admin).await;
    assert!(
        page.contains("Rejoin node-3") && page.contains("/nodes/node-3/remove"),
        "{page}"
    );
}

#[tokio::test]
async fn the_admin_of_a_single_node_is_asked_to_add_another() {
    let agent = MockAgent::new();
    for nodes in [2, 1] {
        agent.status.lock().unwrap().nodes.truncate(nodes);
        let page = get(&agent, "/", Access::Admin).await;
        assert_eq!(page.contains("has only one node"), nodes == 1, "{page}");
    }
}
