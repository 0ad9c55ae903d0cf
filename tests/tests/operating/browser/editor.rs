//! Editing `cluster.toml` as text in the browser.

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use serde_json::json;

use super::editing::{active, change};
use super::{HOSTILE, WebUi};

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_draft_survives_until_it_is_applied() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::machines_only(Plan::beside_others());
    for node in 1..=3 {
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();
    let ui = WebUi::start(&cluster);
    ui.sign_in("admin");
    ui.visit("/settings");
    ui.follow("a[href='/edit/text']");
    let original = active(&cluster).1;
    assert_eq!(ui.value("text"), original);
    let draft = format!(
        "\n{original}\n# </textarea>{HOSTILE}\n[[backend]]\nname = 'spare'\n[[backend.server]]\nname = 'one'\nnode = 'node-1'\nwarmup = '7s'\nweight = 7\n"
    );
    let submit = |css: &str, words: &str| {
        let typed = ui.value("text");
        ui.click("main button.go");
        ui.wait_for(css, words);
        assert_eq!(ui.value("text"), typed);
    };

    ui.fill(&[("text", &"#".repeat(30_000))]);
    submit("#not-sent", "too large");
    ui.fill(&[("text", &draft.replace("weight = 7", "wieght = 7"))]);
    submit("#line-numbers mark", &draft.lines().count().to_string());
    ui.inspect("editor-error");

    ui.fill(&[("text", &draft)]);
    submit("#changes", "spare");
    ui.run("history.back()");
    ui.wait_for("textarea", "");

    ui.devtools("Network.clearBrowserCookies", json!({}));
    submit("#not-sent", "Your session has ended");
    let account = json!({ "name": "admin", "password": ui.password("admin") });
    ui.run(&format!(
        "return fetch('/sign-in', {{ method: 'POST', body: new URLSearchParams({account}) }}).then(answer => answer.ok)"
    ));
    submit("#changes", "spare");

    change(&cluster, "service add other --ports 5099 --servers node-1");
    submit("[role=alert] ~ pre.changed", "5099");
    ui.inspect("editor-conflict");
    submit("#changes", "Remove service other");
    ui.wait_for("main", "was applied while you were editing");
    let kept =
        ui.run("return JSON.stringify([location, history.state, localStorage, sessionStorage])");
    assert!(!kept.to_string().contains("spare"), "{kept}");

    // Without the script, the browser sends each line break as CR LF.
    ui.run("addEventListener('submit', event => event.stopPropagation(), true)");
    ui.submit(&[]);
    assert_eq!(active(&cluster).1, draft);

    ui.visit("/edit/server?backend=spare&name=one");
    assert_eq!(ui.value("warmup"), "7s");
    ui.submit(&[]);
    ui.wait_for("#changes", "This changes nothing");

    ui.visit("/edit/text");
    assert_eq!(ui.value("text"), draft);
    ui.fill(&[("text", &original)]);
    submit("#changes", "spare");
    ui.submit(&[]);
    ui.wait_for("#applied ~ main h1", "Settings");
    assert_eq!(active(&cluster).1, original);
}
