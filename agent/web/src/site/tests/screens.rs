//! Tests the pages that show the cluster's state, and their live updates.

use super::{fetch, port, text_of, tunnel};
use crate::Site;
use crate::testing::{MockAgent, add_servers, lose_quorum};
use ha_core::state::trust::Access;
use ha_proto::control::FrontendStatus;
use http_body_util::BodyExt as _;
use std::sync::Arc;

const PATHS: [&str; 4] = ["/", "/statistics", "/nodes/node-1", "/servers/ts/primary-1"];

fn with_service() -> Arc<MockAgent> {
    let agent = MockAgent::new();
    agent.status.lock().unwrap().frontends = vec![FrontendStatus {
        name: "auth".into(),
        virtual_ip: "print".into(),
        listeners: "5022,5014-5019".into(),
        backend: "ts".into(),
        status: "OPEN".into(),
        ..FrontendStatus::default()
    }];
    agent
}

async fn page(agent: &Arc<MockAgent>, path: &str, role: Access) -> String {
    let site = Site::new(agent.clone());
    text_of(fetch(&site, path, &[], tunnel(agent, role)).await).await
}

#[tokio::test]
async fn each_subject_is_on_its_page() {
    let agent = with_service();
    let first = page(&agent, "/", Access::Viewer).await;
    for part in [
        "data-health=\"ok\"",
        ">10.0.0.100<",
        "5022, 5014-5019",
        "2 of 2 up",
        "id=\"machine-node-2\"",
        "tag\">VIP owner",
        "spoc-knows-management",
    ] {
        assert!(first.contains(part), "{part}: {first}");
    }
    for (path, part) in [
        ("/statistics", "Throughput"),
        ("/statistics", "Failed connections"),
        ("/statistics?view=haproxy", "LbTot"),
        (
            "/statistics?view=haproxy&scope=primary-1&up=1",
            "ts/Backend",
        ),
        ("/events", "&lt;b&gt;elected"),
        ("/nodes/node-1", "Fence"),
        ("/nodes/node-1", "epoch"),
    ] {
        let page = page(&agent, path, Access::Viewer).await;
        assert!(
            page.contains(part) && !first.contains(part),
            "{path}: {part}"
        );
    }
    for path in PATHS {
        let page = page(&agent, path, Access::Admin).await;
        // The last one is a webhook's token.
        for part in [
            " style=",
            "<style",
            " onclick=",
            "<script>",
            "<b>elected",
            "xoxb",
        ] {
            assert!(!page.contains(part), "{path}: {part}");
        }
    }
}

#[tokio::test]
async fn the_buttons_follow_the_role() {
    let agent = with_service();
    agent.status.lock().unwrap().nodes[1].admin = "maint".into();
    for role in [Access::Viewer, Access::Operator, Access::Admin] {
        let page = page(&agent, "/", role).await;
        for (link, needs) in [
            ("do=patch&amp;target=node-1", Access::Operator),
            ("do=return&amp;target=node-2", Access::Operator),
            ("/edit/", Access::Admin),
        ] {
            assert_eq!(page.contains(link), role >= needs, "{role:?}: {link}");
        }
    }
}

#[tokio::test]
async fn only_an_unexpected_absence_offers_a_replacement() {
    for (admin, is_restarting, is_offered) in [
        ("ready", false, true),
        ("ready", true, false),
        ("maint", false, false),
    ] {
        let agent = with_service();
        {
            let node = &mut agent.status.lock().unwrap().nodes[1];
            node.state = "unreachable".into();
            node.admin = admin.into();
            node.restarting = is_restarting;
        }
        let page = page(&agent, "/", Access::Admin).await;
        assert_eq!(page.contains("/join?replace=node-2"), is_offered, "{admin}");
    }
}

#[tokio::test]
async fn each_machine_has_one_row_and_one_patch_button() {
    // Six backends share a column.
    for (backends, columns) in [(2, 4), (6, 3)] {
        let agent = with_service();
        {
            let mut status = agent.status.lock().unwrap();
            let model = std::mem::take(&mut status.servers).remove(0);
            for backend in 0..backends {
                for (node, host) in [("node-1", ""), ("unjoined", ""), ("", "10.0.0.9")] {
                    status.servers.push(ha_proto::control::ServerStatus {
                        backend: format!("backend-{backend}"),
                        server: format!("on-{node}{host}"),
                        node: node.into(),
                        host: host.into(),
                        ..model.clone()
                    });
                }
            }
        }
        let page = page(&agent, "/", Access::Operator).await;
        let (page, _) = page.split_once("</table>").unwrap();
        for (part, times) in [
            ("id=\"machine-", 4),
            ("scope=\"col\"", columns),
            ("data-server=", 3 * backends),
            ("do=patch", 3),
            ("do=patch&amp;target=10.0.0.9", 1),
            ("VIP owner", 1),
        ] {
            assert_eq!(page.matches(part).count(), times, "{part}: {page}");
        }
    }
}

#[tokio::test]
async fn the_header_and_the_sign_in_page_name_the_cluster() {
    let agent = with_service();
    let form = page(&agent, "/account", Access::Viewer).await;
    assert!(
        form.contains(">site</a>") && form.contains("/help"),
        "{form}"
    );
    let guest = fetch(&Site::new(agent), "/sign-in", &[], port(false)).await;
    assert!(text_of(guest).await.contains("Sign in to site"));
}

#[tokio::test]
async fn return_undoes_only_what_a_user_did() {
    for (node, server, since_ms, wanted) in [
        ("maint", "maint", 1, &["return"][..]),
        ("drain", "drain", 1, &["return", "patch"]),
        ("ready", "maint", 1, &["ready", "patch"]),
        ("ready", "maint", 0, &["patch"]),
    ] {
        let agent = with_service();
        {
            let mut status = agent.status.lock().unwrap();
            status.nodes[1].admin = node.into();
            status.servers[1].admin = server.into();
            status.servers[1].admin_since_ms = since_ms;
        }
        for path in ["/", "/servers/ts/primary-2"] {
            let page = page(&agent, path, Access::Operator).await;
            let unfolded = page.split("more-actions").next().unwrap();
            let mut found = vec!["return", "ready", "patch", "drain", "maint", "down"];
            found.retain(|action| {
                let links = ["node-2", "ts%2Fprimary-2"]
                    .map(|target| format!("do={action}&amp;target={target}"));
                links.iter().any(|link| unfolded.contains(link))
            });
            assert_eq!(found, wanted, "{path}: {node} {server} {since_ms}");
        }
    }
}

#[tokio::test]
async fn return_says_that_the_node_is_cut_off() {
    let agent = with_service();
    {
        let mut status = agent.status.lock().unwrap();
        status.answered_by = "node-1".into();
        status.holder.clear();
        status.nodes.truncate(2);
        status.nodes[1].state = "unreachable".into();
        status.conditions = vec![ha_proto::control::Condition {
            kind: "vip-down".into(),
            ..Default::default()
        }];
    }
    for (path, says_so) in [
        ("/change?do=return&target=node-2", true),
        ("/change?do=return&target=node-1", false),
        ("/patch/node-2", true),
    ] {
        let page = page(&agent, path, Access::Operator).await;
        assert_eq!(page.contains("is cut off"), says_so, "{path}: {page}");
    }
}

#[tokio::test]
async fn a_failed_check_does_not_date_the_admin_state() {
    let agent = with_service();
    agent.status.lock().unwrap().servers[0].since_ms = 1;
    let path = "/servers/ts/primary-1";
    let is_dated = async || {
        page(&agent, path, Access::Viewer)
            .await
            .contains("Ready</strong> for")
    };
    assert!(!is_dated().await);
    agent.status.lock().unwrap().servers[0].admin_since_ms = 1;
    assert!(is_dated().await);
}

#[tokio::test]
async fn a_long_list_begins_with_the_servers_that_are_not_up() {
    let agent = MockAgent::new();
    add_servers(&agent, 50);
    agent.status.lock().unwrap().servers[49].status = "DOWN".into();
    let page = page(&agent, "/", Access::Viewer).await;
    assert!(page.contains("primary-49") && page.contains("All 50 servers"));
    assert!(!page.contains("primary-48"));
}

#[tokio::test]
async fn without_quorum_pages_show_no_owner_green_server_or_button() {
    let agent = with_service();
    lose_quorum(&mut agent.status.lock().unwrap());
    for path in PATHS {
        let page = page(&agent, path, Access::Admin).await;
        assert_eq!(page.matches("Start node-1").count(), 1, "{path}: {page}");
        for part in [
            "tag\">VIP owner",
            ">Up<",
            ">Available<",
            "primary-1\" class=\"up",
            "/change",
            "/edit",
            "`",
        ] {
            assert!(!page.contains(part), "{path}: {part}");
        }
    }
    assert!(
        page(&agent, "/events", Access::Viewer)
            .await
            .contains("had no quorum")
    );
    let page = page(&agent, "/", Access::Viewer).await;
    for part in [
        "data-kind=\"quorum-lost\" data-severity=\"critical\"",
        "last known owner: node-1",
        "last known state: up",
    ] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[tokio::test(start_paused = true)]
async fn live_updates_send_the_page_and_then_what_changes() {
    let agent = with_service();
    let site = Site::new(agent.clone());
    let mut body = fetch(&site, "/live", &[], port(true)).await.into_body();
    let mut next = async || loop {
        let message = next_message(&mut body).await;
        if !message.starts_with("event: heartbeat") {
            break message;
        }
    };
    assert!(next().await.starts_with("retry:"));
    assert!(next().await.contains("{\"main\":"));
    assert!(next().await.starts_with("event: alive"));
    agent.status.lock().unwrap().holder = "node-2".to_owned();
    let news = next().await;
    assert!(
        news.contains("\"machines\":") && news.contains("node-2"),
        "{news}"
    );
    assert!(!news.contains("service-auth"), "{news}");
    agent.status.lock().unwrap().frontends.clear();
    let news = next().await;
    assert!(
        news.contains("{\"main\":") && news.contains("floating IP"),
        "{news}"
    );
    agent.revoked.lock().unwrap().push("reader".to_owned());
    assert!(next().await.starts_with("event: out"));
}

async fn next_message(body: &mut crate::Body) -> String {
    let frame = body.frame().await.unwrap().unwrap();
    String::from_utf8(frame.into_data().unwrap().to_vec()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_stream_names_the_nodes_and_is_never_silent_for_long() {
    let site = Site::new(with_service());
    let mut body = fetch(&site, "/live", &[], port(true)).await.into_body();
    let hello = next_message(&mut body).await;
    assert!(hello.contains("https://10.0.0.1:8404"), "{hello}");
    for _ in 0..6 {
        let began = tokio::time::Instant::now();
        next_message(&mut body).await;
        assert!(began.elapsed().as_millis() < 600);
    }
}

#[tokio::test(start_paused = true)]
async fn one_user_cannot_take_all_streams_and_still_gets_updates() {
    let agent = with_service();
    let site = Site::new(agent.clone());
    let mut held = Vec::new();
    for _ in 0..64 {
        held.push(fetch(&site, "/live", &[], port(true)).await);
    }
    let once = text_of(held.pop().unwrap()).await;
    assert!(
        once.contains("{\"main\":") && once.contains("event: later"),
        "{once}"
    );
    // Another user gets a stream at once, and the first user after closing some.
    for via in [tunnel(&agent, Access::Admin), port(true)] {
        let mut body = fetch(&site, "/live", &[], via).await.into_body();
        assert!(next_message(&mut body).await.contains("\"limited\":false"));
        held.clear();
    }
}

#[tokio::test]
async fn the_header_has_the_status_and_a_form_does_not_wait_for_it() {
    let agent = with_service();
    let form = page(&agent, "/account", Access::Viewer).await;
    assert!(form.contains("top-status") && !form.contains("data-tone"));
    assert!(!agent.calls.lock().unwrap().contains(&"Status".to_owned()));
    assert!(
        page(&agent, "/summary", Access::Viewer)
            .await
            .contains("badge good")
    );
    agent.status.lock().unwrap().holder.clear();
    assert!(
        page(&agent, "/summary", Access::Viewer)
            .await
            .contains("badge bad")
    );
    for path in PATHS {
        assert!(
            page(&agent, path, Access::Viewer)
                .await
                .contains(">Outage · "),
            "{path}"
        );
    }
    let guest = fetch(&Site::new(agent), "/sign-in", &[], port(false)).await;
    assert!(!text_of(guest).await.contains("top-status"));
}

#[tokio::test]
async fn a_warming_server_has_the_same_state_on_each_page() {
    let agent = with_service();
    agent.status.lock().unwrap().servers[0].status = "DOWN (warmup)".into();
    agent.status.lock().unwrap().servers[0].warmup_left_ms = 90_000;
    let leader = agent.status.lock().unwrap().leader.clone();
    agent.status.lock().unwrap().answered_by = leader;
    for path in ["/", "/statistics", "/servers/ts/primary-1", "/patch/node-1"] {
        let page = page(&agent, path, Access::Viewer).await;
        assert!(page.contains("planned\">Warming up<"), "{path}: {page}");
        assert!(
            path == "/statistics" || page.contains("1m 30s left"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn the_severity_filters_the_events_their_stream_and_their_export() {
    let agent = with_service();
    for (path, part) in [
        ("/events?", ">Warning<"),
        ("/events/live?", ">Warning<"),
        ("/events?format=csv&", "'=alice"),
    ] {
        for (least, is_shown) in [("", true), ("warning", true), ("crit", false)] {
            let text = page(&agent, &format!("{path}severity={least}"), Access::Viewer).await;
            assert_eq!(text.contains(part), is_shown, "{path} {least}: {text}");
        }
    }
}

#[tokio::test]
async fn the_events_of_an_incident_end_with_it() {
    let agent = with_service();
    for (age_ms, is_shown) in [(0, true), (6000, false)] {
        let path = format!("/events?since=1..{}", crate::testing::NOW - age_ms);
        let text = page(&agent, &path, Access::Viewer).await;
        assert_eq!(text.contains("event-7"), is_shown, "{text}");
        assert!(!text.contains("data-live"), "{text}");
    }
}

#[tokio::test]
async fn a_first_page_with_many_services_fetches_no_history() {
    for (services, is_fetched) in [(50, true), (51, false)] {
        let agent = with_service();
        let frontend = agent.status.lock().unwrap().frontends[0].clone();
        agent.status.lock().unwrap().frontends = vec![frontend; services];
        page(&agent, "/", Access::Viewer).await;
        let calls = agent.calls.lock().unwrap().clone();
        assert_eq!(calls.contains(&"Outages".to_owned()), is_fetched);
    }
}

#[tokio::test]
async fn an_unknown_backend_cannot_be_rebalanced() {
    let site = Site::new(with_service());
    for (backend, code) in [("ts", 200), ("unknown", 404)] {
        let path = format!("/rebalance?backend={backend}");
        assert_eq!(fetch(&site, &path, &[], port(true)).await.status(), code);
    }
}
