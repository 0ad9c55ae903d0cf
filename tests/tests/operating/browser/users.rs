//! Signing in, and the Users and account pages.

use ha_tests::cluster::{CUT_OFF, Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

use super::{HOSTILE, WebUi};

const SIGN_OUT: &str = "form[action='/leave'] button";
const IS_ERROR_ON_SCREEN: &str = "
    const { top, bottom } = document.querySelector('#notes-repeat .error').getBoundingClientRect();
    return top >= 0 && bottom <= innerHeight";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn users_sign_in_and_are_managed_through_a_failover_and_an_outage() {
    require_root!("chromium", "chromedriver", "curl");
    let mut cluster = Cluster::start(Plan::beside_others());
    let mut ui = WebUi::start(&cluster);
    ui.visit("/users");
    ui.inspect("sign-in");
    ui.submit(&[("name", HOSTILE), ("password", HOSTILE)]);
    ui.wait_for("main", "Wrong user name or password");
    assert_eq!([ui.value("name"), ui.value("password")], [HOSTILE, ""]);
    ui.click("main summary");
    ui.inspect("sign-in-failed");
    ui.submit(&[("name", "admin"), ("password", ui.password("admin"))]);
    ui.wait_for("h1", "Users");

    ui.follow("main a.go");
    ui.submit(&[
        ("name", HOSTILE),
        ("role", "operator"),
        ("password", "short"),
    ]);
    ui.assert_field_error("name", HOSTILE);
    ui.assert_field_error("password", "");
    ui.inspect("users-add");
    let add = |name| ui.submit(&[("name", name), ("password", HOSTILE), ("repeat", HOSTILE)]);
    add("viewer");
    ui.assert_field_error("name", "viewer");
    assert!(!ui.text("main").expect("a page").contains("ha-cli"));
    // The session and the open form outlive the node that served them.
    ui.fail_over(&mut cluster);
    add("bob");
    ui.wait_for("main", "The user was added");
    ui.inspect("users");
    ui.follow("a[href='/users/role?name=bob']");
    assert_eq!(ui.value("role"), "operator");
    ui.submit(&[]);
    ui.wait_for("main", "already has these permissions");
    ui.submit(&[("role", "admin")]);
    ui.wait_for("main", "The role was saved");
    ui.look_as(390, 400, "light");
    ui.visit("/users/add");
    ui.submit(&[("name", "carol"), ("password", HOSTILE)]);
    assert_eq!(ui.run(IS_ERROR_ON_SCREEN), true);
    ui.look_as(1440, 1200, "light");
    ui.visit("/users/remove?name=admin");
    ui.submit(&[]);
    ui.wait_for("main", "You cannot remove yourself");
    ui.inspect("users-remove");

    for role in ["viewer", "operator"] {
        ui.sign_in(role);
        ui.assert_denied("/users");
    }
    ui.visit("/account");
    let change = |current| {
        ui.submit(&[
            ("current", current),
            ("password", HOSTILE),
            ("repeat", HOSTILE),
        ])
    };
    change("a mistyped password");
    ui.assert_field_error("current", "");
    ui.inspect("account");
    change(ui.password("operator"));
    ui.wait_for("main", "The change was saved");

    ui.submit(&[("name", "bob"), ("password", HOSTILE)]);
    ui.visit("/users/password?name=viewer");
    ui.submit(&[("password", HOSTILE), ("repeat", HOSTILE)]);
    ui.follow("a[href='/users/remove?name=operator']");
    ui.submit(&[]);
    ui.wait_for("main", "The user was removed");
    ui.visit("/");
    cluster
        .cli(&["user", "passwd", "bob", "--generate"])
        .expect("a new password");
    ui.wait_for("main", "Your session has ended");
    wait::until("the audit log", SOON, || {
        let log = cluster.cli(&["audit", "show"])?;
        let lines = [
            "user admin signed in",
            "failed sign-ins on",
            "user bob changed: new password",
        ];
        lines
            .iter()
            .all(|line| log.contains(line))
            .then_some(())
            .ok_or(log)
    });

    let last = cluster.wait_for_agreed_owner(SOON);
    for node in (1..=3).filter(|node| *node != last) {
        cluster.kill_process(node);
    }
    wait::until("the loss of quorum", SOON, || {
        let status = cluster.cli_at(last, &["status"], SOON);
        let is_lost = status.code == Some(CUT_OFF);
        is_lost.then_some(()).ok_or(status.stderr)
    });
    ui.base = format!("https://{}:8404", cluster.topology().node(last).ip4());
    ui.visit("/");
    ui.submit(&[("name", "viewer"), ("password", HOSTILE)]);
    ui.wait_for("#verdict [data-kind=quorum-lost]", "");
    ui.follow(SIGN_OUT);
    ui.wait_for("h1", "Sign in");
}
