//! Tests the text editor for `cluster.toml`.

use super::settings::{get, post, was_called};
use crate::form::encoded;
use crate::testing::MockAgent;
use crate::view::editor::URL;
use ha_core::state::trust::Access;

#[tokio::test]
async fn only_an_admin_gets_the_editor() {
    for role in [Access::Viewer, Access::Operator, Access::Admin] {
        let page = get(&MockAgent::new(), URL, role).await;
        assert_eq!(page.contains("[cluster]"), role == Access::Admin, "{page}");
    }
}

#[tokio::test]
async fn every_answer_keeps_the_draft_as_text() {
    for (fields, padding, expected) in [
        ("version=1&step=review", 0, "value=\"back\""),
        ("version=1&step=back", 0, "<textarea"),
        ("version=7&step=review", 0, "changed while you were editing"),
        ("version=0&step=apply", 0, "changed while you were editing"),
        (
            "version=1&step=apply",
            64_600,
            "too large for the web UI. Shorten it, or apply it as a file with <code",
        ),
    ] {
        let agent = MockAgent::new();
        let text = encoded("\n # </textarea>\"\n") + &"x".repeat(padding);
        let page = post(&agent, URL, &format!("{fields}&text={text}")).await;
        assert!(page.contains(expected), "{fields}: {page}");
        assert!(page.contains("\n # &lt;/textarea&gt;&quot;\n"), "{page}");
        assert!(!was_called(&agent, "Apply"));
    }
}
