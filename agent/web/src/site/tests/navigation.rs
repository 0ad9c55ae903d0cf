//! Tests the tabs, and the page to which a change returns.

use super::settings::{get, post};
use super::{fetch, text_of, tunnel};
use crate::Site;
use crate::testing::MockAgent;
use ha_core::state::trust::Access;

const BANNER: &str = "The change was applied";

/// The links of the navigation with this label.
fn links<'a>(page: &'a str, label: &str) -> Vec<&'a str> {
    let (_, rest) = page
        .split_once(&format!("aria-label=\"{label}\">"))
        .expect(label);
    let (nav, _) = rest.split_once("</nav>").unwrap();
    let links = nav.split("href=\"").skip(1);
    links.map(|link| link.split('"').next().unwrap()).collect()
}

#[tokio::test]
async fn six_tabs_lead_to_every_page_that_a_role_may_open() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    for (role, settings) in [(Access::Viewer, 2), (Access::Admin, 4)] {
        let history = get(&agent, "/events", role).await;
        let general = get(&agent, "/settings", role).await;
        let rows = [
            links(&history, "Pages"),
            links(&history, "History"),
            links(&general, "Settings"),
        ];
        assert_eq!(rows.each_ref().map(Vec::len), [6, 4, settings]);
        for path in rows.concat().into_iter().filter(|path| *path != "/help") {
            let answer = fetch(&site, path, &[], tunnel(&agent, role)).await;
            assert_eq!(answer.status(), 200, "{role:?}: {path}");
            let marked = format!("href=\"{path}\" aria-current");
            assert!(text_of(answer).await.contains(&marked), "{path}");
        }
    }
}

#[tokio::test]
async fn an_owner_change_has_its_report_or_a_link_to_it() {
    let agent = MockAgent::new();
    let events = get(&agent, "/events?grep=VIP+owner", Access::Viewer).await;
    assert!(
        events.contains("Downtime 310 ms, 12 sessions lost"),
        "{events}"
    );
    for path in ["/events/live", "/nodes/node-1", "/"] {
        let page = get(&agent, path, Access::Viewer).await;
        assert!(page.contains("/events?grep=VIP+owner"), "{path}: {page}");
    }
}

#[tokio::test]
async fn apply_returns_to_where_the_change_began() {
    const BACKUPS: &str =
        "version=1&step=apply&every=1d&keep=3&passphrase=correct-horse&repeat=correct-horse";
    const TEXT: &str = "version=1&step=apply&text=x";
    for (path, form, origin, next) in [
        ("/edit/backups", BACKUPS, "", "/tools"),
        ("/edit/text", TEXT, "/configuration", "/configuration"),
        ("/edit/text", TEXT, "/tools%23backup", "/tools"),
        ("/edit/text", TEXT, "//example.org", "/"),
        ("/edit/text", TEXT, "https://example.org", "/"),
        (
            "/configuration/1/rollback",
            "version=1",
            "",
            "/configuration",
        ),
    ] {
        let agent = MockAgent::new();
        // The body of a redirect is its target.
        let target = post(&agent, path, &format!("{form}&origin={origin}")).await;
        assert_eq!(target.trim(), format!("{next}?applied=2"), "{path}");
        let page = get(&agent, target.trim(), Access::Admin).await;
        assert!(
            page.contains(BANNER) && page.contains("version 2"),
            "{page}"
        );
        assert!(!get(&agent, next, Access::Admin).await.contains(BANNER));
    }
}

#[tokio::test]
async fn a_page_that_fails_still_confirms_the_change() {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let path = "/servers/ts/gone?applied=2";
    let via = tunnel(&agent, Access::Admin);
    let answer = fetch(&site, path, &[("accept", "text/html")], via).await;
    assert_eq!(answer.status(), 404);
    assert!(text_of(answer).await.contains(BANNER));
}

#[tokio::test]
async fn backups_are_only_under_tools() {
    let agent = MockAgent::new();
    for (path, is_there) in [("/tools", true), ("/settings", false)] {
        let page = get(&agent, path, Access::Admin).await;
        for part in ["Scheduled backups", "/edit/backups"] {
            assert_eq!(page.contains(part), is_there, "{path}: {part}");
        }
    }
}
