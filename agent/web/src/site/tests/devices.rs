//! Tests the list of devices and its export.

use super::{fetch, text_of, tunnel};
use crate::Site;
use crate::testing::MockAgent;
use ha_core::state::trust::Access;
use std::sync::Arc;

async fn get(agent: &Arc<MockAgent>, path: &str, role: Access) -> (u16, String) {
    let site = Site::new(agent.clone());
    let answer = fetch(&site, path, &[], tunnel(agent, role)).await;
    (answer.status().as_u16(), text_of(answer).await)
}

#[tokio::test]
async fn the_history_is_read_only_on_request_and_with_permission() {
    let agent = MockAgent::new();
    let (_, page) = get(&agent, "/clients", Access::Admin).await;
    assert!(page.contains("=&lt;b&gt;printer"), "{page}");
    assert!(page.contains("&amp;contacts=1\">Show last"), "{page}");
    assert!(!agent.calls.lock().unwrap().contains(&"Journal".to_owned()));

    let (_, page) = get(&agent, "/clients?contacts=1", Access::Admin).await;
    for part in ["2027-01-15 07:59:00 UTC", "/servers/ts/primary-2"] {
        assert!(page.contains(part), "{part}: {page}");
    }
    let (_, page) = get(&agent, "/clients?contacts=1", Access::Viewer).await;
    assert!(page.contains("Permission denied."), "{page}");
    let (code, _) = get(&agent, "/clients.csv?since=1h", Access::Viewer).await;
    assert_eq!(code, 403);
}

#[tokio::test]
async fn the_export_has_the_time_that_the_page_has_shown() {
    let agent = MockAgent::new();
    let path = "/clients?since=9:30&zone=Asia%2FTokyo";
    let (_, page) = get(&agent, path, Access::Admin).await;
    let query = "client=&server=&since=2027-01-15%2000%3A30%3A00Z";
    let link = format!("/clients.csv?{}\"", query.replace('&', "&amp;"));
    assert!(page.contains(&link), "{page}");
    let (_, again) = get(&agent, &format!("/clients?{query}"), Access::Admin).await;
    assert!(again.contains(&link), "{again}");

    let (_, file) = get(&agent, &format!("/clients.csv?{query}"), Access::Admin).await;
    let row =
        r#""10.0.7.21","'=<b>printer","ts/primary-1","0","2027-01-15 07:59:00","ts/primary-2","""#;
    let period = r#""","","","","","","The history covers the time since 2027-01-14 08:00:00 UTC. Devices that went silent before then may be missing.""#;
    assert_eq!(Vec::from_iter(file.lines().skip(1)), [row, period]);
}

#[tokio::test]
async fn an_invalid_time_is_shown_beside_its_field() {
    let agent = MockAgent::new();
    let (_, page) = get(&agent, "/clients?since=%3Cb%3E", Access::Admin).await;
    assert!(
        page.contains("id=\"notes-since\"><p class=\"error\""),
        "{page}"
    );
    assert!(!page.contains("<b>"), "{page}");
    let (code, _) = get(&agent, "/clients.csv?since=x", Access::Admin).await;
    assert_eq!(code, 400);
}

#[tokio::test]
async fn a_time_is_refused_together_with_one_device() {
    let agent = MockAgent::new();
    let (_, page) = get(&agent, "/clients?client=10.0.7.21&since=1h", Access::Admin).await;
    let error = "id=\"notes-since\"><p class=\"error\"";
    assert!(page.contains(error), "{page}");
    let (_, page) = get(&agent, "/clients?client=10.0.7&since=1h", Access::Admin).await;
    assert!(!page.contains(error), "{page}");
}
