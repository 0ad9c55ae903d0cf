//! The sign-in with Active Directory, against Samba's domain controller.

use ha_tests::application::served_by;
use ha_tests::cluster::{Cluster, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::servers::samba::{DOMAIN, DomainController, PASSWORD, SPECIAL_USER};
use ha_tests::system::System;
use ha_tests::wait;

use super::{HOSTILE, WebUi};

/// She is a viewer, and through a nested group an admin.
const ALICE: &str = "alice@example.test";

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn domain_accounts_sign_in_through_a_failover_and_a_dead_controller() {
    require_root!(
        "chromium",
        "chromedriver",
        "curl",
        "samba",
        "samba-tool",
        "openssl"
    );
    let mut plan = Plan::beside_others();
    plan.clients = 3;
    plan.config.timing = Timing::Wan;
    let mut cluster = Cluster::start(plan);
    let machine = cluster.topology().client(2);
    let controller = DomainController::start(machine, machine.ip4());
    let dead = cluster.topology().client(3);
    dead.unplug();
    let live = machine.ip4().to_string();
    let dead_first = format!("{}, {live}, {live}:1636", dead.ip4());
    let ui = WebUi::start(&cluster);

    set_up(&ui, &controller, &live);
    groups_give_roles(&ui);
    refusals_look_alike(&ui, &cluster);

    // The session and the tested review outlive the node that served them.
    sign_in(&ui, ALICE, "admin");
    ui.visit("/edit/directory");
    test(&ui, &[("servers", &dead_first)]);
    ui.wait_for(".unusable", &dead.ip4().to_string());
    ui.wait_for(".unusable + .unusable", ":1636");
    ui.fail_over(&mut cluster);
    ui.submit(&[]);
    ui.visit("/settings");
    ui.wait_for("#directory", &dead_first);
    // The count of failures has outlived that node too.
    refusal(&ui, "victor@example.test", PASSWORD);

    // The change of her own mapping ends her session.
    sign_in(&ui, ALICE, "admin");
    ui.visit("/edit/directory");
    test(&ui, &[("admin", "")]);
    ui.wait_for("#tested", "gets the viewer role");
    ui.submit(&[]);
    ui.visit("/");
    ui.wait_for("main", "Your session has ended");
    sign_in(&ui, ALICE, "viewer");

    // The first controller is dead, and now the second hangs.
    controller.process.signal(libc::SIGSTOP);
    ui.run(&format!(
        "const body = new URLSearchParams({{ name: '{ALICE}', password: '{PASSWORD}' }});
        window.pending = fetch('/sign-in', {{ method: 'POST', body }}).then(page => page.text())"
    ));
    served_by(&cluster, SOON).expect("a job during the sign-in");
    let page = ui.run("return window.pending").to_string();
    assert!(page.contains("Sign in as a local user"), "{page}");
    ui.sign_in("admin");
    ui.visit("/settings");
    ui.follow("#directory a.danger");
    ui.submit(&[]);
    ui.visit("/settings");
    ui.wait_for("#directory", "Off");
}

fn set_up(ui: &WebUi, controller: &DomainController, server: &str) {
    ui.sign_in("admin");
    ui.visit("/settings");
    ui.follow("#directory a");
    test(
        ui,
        &[
            ("domain", DOMAIN),
            ("servers", server),
            ("admin", "example\\print-admins"),
            ("operator", HOSTILE),
            ("viewer", "Domain Users"),
            ("history", "Print-History"),
        ],
    );
    ui.wait_for("#notes-ca .error", "does not trust");
    ui.inspect("directory-untrusted");

    let binary_ca = controller.ca_file().with_extension("p7b");
    ui.write("input[type=file]", &binary_ca.to_string_lossy());
    wait::until("the browser to read the file", SOON, || {
        let text = ui.value("ca");
        text.contains("CERTIFICATE").then_some(()).ok_or(text)
    });
    test(ui, &[]);
    ui.assert_field_error("operator", HOSTILE);
    test(ui, &[("operator", "OTHER\\Print-Operators")]);
    ui.wait_for("#notes-operator .error", "no security group");
    test(ui, &[("operator", "Print-Operators")]);
    ui.assert_field_error("viewer", "Domain Users");
    test(
        ui,
        &[
            ("viewer", "Print-Viewers"),
            ("test_name", "nora@example.test"),
        ],
    );
    ui.wait_for("#notes-test_name .error", "none of these groups");
    test(ui, &[("test_name", "dora@example.test")]);
    ui.wait_for("#notes-test_password .error", "is disabled");

    // A test vouches only for the settings that it has used.
    test(ui, &[]);
    ui.run("document.querySelector('[name=servers]').value += ':3269'");
    ui.submit(&[]);
    ui.wait_for("#notes-test_password .error", "need a test sign-in");

    test(ui, &[("servers", server)]);
    ui.wait_for("#tested", "alice@example.test gets the admin role");
    ui.inspect("directory-review");
    ui.submit(&[]);
    ui.wait_for("#applied", "The change was applied");
    ui.wait_for("#directory", "Print-Operators: operator");
    ui.inspect("directory-settings");
}

fn groups_give_roles(ui: &WebUi) {
    sign_in(ui, &format!("EXAMPLE\\{SPECIAL_USER}"), "viewer");
    ui.wait_for("main", SPECIAL_USER);
    assert!(!ui.has("[type=password]"));
    ui.assert_denied("/change");
    sign_in(ui, "example\\OLGA", "operator");
    ui.assert_denied("/edit/directory");
    sign_in(ui, "Alice@Example.TEST", "admin");

    ui.visit("/users");
    ui.inspect("directory-users");
    ui.follow("a[href^='/users/sign-out?name=olga']");
    ui.submit(&[]);
    ui.wait_for("main", "The sessions have ended");
    assert!(!ui.has("a[href*=olga]"));
    ui.follow("a[href='/users/remove?name=admin']");
    ui.submit(&[]);
    ui.wait_for("main [role=alert]", "last local admin");
}

fn refusals_look_alike(ui: &WebUi, cluster: &Cluster) {
    let first = refusal(ui, "victor@example.test", "mistyped");
    ui.inspect("directory-refused");
    for (name, password) in [
        ("EXAMPLE\\victor", "mistyped"),
        ("VICTOR@example.test", "mistyped"),
        ("dora@example.test", PASSWORD),
        ("luke@example.test", PASSWORD),
        ("nora@example.test", PASSWORD),
    ] {
        assert_eq!(refusal(ui, name, password), first, "{name}");
    }
    wait::until("the reasons in the audit log", SOON, || {
        let log = cluster.cli(&["audit", "show"])?;
        // The controller gives a wrong password and an unknown name the same answer.
        assert!(!log.contains("victor"), "{log}");
        let has = |(name, why): (&str, &str)| {
            log.lines()
                .any(|line| line.contains(name) && line.contains(why))
        };
        let reasons = [
            ("dora", "disabled"),
            ("luke", "locked"),
            ("nora", "not in a group"),
        ];
        reasons.into_iter().all(has).then_some(()).ok_or(log)
    });
}

/// Sends the settings form, by default with Alice as the test account.
#[track_caller]
fn test(ui: &WebUi, fields: &[(&str, &str)]) {
    ui.fill(&[("test_name", ALICE), ("test_password", PASSWORD)]);
    ui.submit(fields);
    let page = ui.run("return document.body.innerHTML").to_string();
    assert!(!page.contains(PASSWORD), "{page}");
}

/// Ends on the account page.
#[track_caller]
fn sign_in(ui: &WebUi, name: &str, role: &str) {
    ui.try_sign_in(name, PASSWORD);
    assert!(ui.has("#verdict"), "{name}: {:?}", ui.text("main"));
    ui.visit("/account");
    ui.wait_for("main", &format!("with the {role} role"));
}

/// Returns the text of the page that refuses the sign-in.
#[track_caller]
fn refusal(ui: &WebUi, name: &str, password: &str) -> String {
    ui.try_sign_in(name, password);
    ui.wait_for("main", "Wrong user name or password");
    ui.text("main").expect("a page")
}
