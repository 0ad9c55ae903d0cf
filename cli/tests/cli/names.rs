//! Display names in the output and in arguments.

use crate::common::{Mock, assert_with_some_limit, sample_status};
use crate::width::on_terminal;
use ha_proto::control::{ConfigVersion, DisplayName};

/// Phoenix is up on node-1, and is warming up on node-2.
fn site() -> Mock {
    let mut status = sample_status();
    for (server, number) in status.servers.iter_mut().zip(1..) {
        server.id = number;
        server.node = format!("node-{number}");
        server.check = "L4OK".into();
    }
    status.servers[1].status = "DOWN (warmup)".into();
    status.holder_reason = "elected in term 3, node-2 is unreachable".into();
    status.display_names = vec![DisplayName {
        table: "backend".into(),
        name: "app".into(),
        port: 0,
        text: "Phoenix".into(),
    }];
    Mock::with(|state| state.status = status)
}

#[test]
fn only_the_wide_status_has_identifiers() {
    let mock = site();
    let shown = on_terminal(&mock.address, 120, &["status"]);
    for words in ["Phoenix on node-2  Warming up", "node-2 was unreachable"] {
        assert!(shown.contains(words), "{words}: {shown}");
    }
    let technical = ["app/beta", "DOWN (warmup)", "L4OK", "term 3", "epoch 3"];
    assert!(
        !technical.iter().any(|word| shown.contains(word)),
        "{shown}"
    );
    let piped = mock.run(&["status"]).out;
    assert!(
        piped.split_whitespace().eq(shown.split_whitespace()),
        "{piped}{shown}"
    );
    mock.run(&["status", "--wide"]).assert_success(&technical);
    let drained = on_terminal(&mock.address, 120, &["drain", "app/beta"]);
    assert!(drained.starts_with("Phoenix on node-2 is"), "{drained}");
}

#[test]
fn a_command_accepts_a_name_unless_it_is_ambiguous() {
    let mock = site();
    mock.run(&["weight", "Phoenix on node-2", "5"])
        .assert_code(0);
    mock.assert_last_request(&["\"app/beta\""]);
    let unpinned = mock.run(&["unpin", "10.0.7.1", "Phoenix"]);
    unpinned.assert_failure(7, &["not pinned"]);
    mock.assert_last_request(&["\"app\""]);

    mock.state().status.servers[0].node = "node-2".into();
    mock.run(&["drain", "Phoenix on node-2"])
        .assert_failure(2, &["ambiguous", "app/alpha, app/beta"]);
    mock.run(&["drain", "Phoenix on node-3"])
        .assert_failure(7, &["unknown server"]);
    assert_eq!(mock.count("SetState"), 0);
}

#[test]
fn a_target_with_a_slash_accepts_the_name_of_its_backend() {
    let mock = site();
    for name in ["Phoenix", "Scan/Print on Demand"] {
        mock.state().status.display_names[0].text = name.into();
        for (typed, meant) in [
            (format!("node-2/{name}"), "node-2/app"),
            (format!("{name}/beta"), "app/beta"),
            (format!("{name} on node-2"), "app/beta"),
            (format!("{name} on node-2").to_uppercase(), "app/beta"),
            (format!("node-2/{name}").to_lowercase(), "node-2/app"),
            ("node-2/app".to_owned(), "node-2/app"),
        ] {
            assert_eq!(mock.json(&["drain", &typed]).1["target"], meant, "{typed}");
        }
    }
}

#[test]
fn a_removal_needs_the_exact_case_of_a_possible_identifier() {
    let mock = site();
    let text = "cluster.name = 'site'
        [[backend]]
        name = 'app'
        server = [{ name = 'alpha', node = 'node-1' }, { name = 'beta', node = 'node-2' }]";
    mock.state().history = vec![ConfigVersion {
        version: sample_status().config_version,
        text: text.into(),
        ..ConfigVersion::default()
    }];
    for (server, code) in [
        ("phoenix/beta", 7),
        ("Phoenix/beta", 0),
        ("phoenix on node-2", 0),
    ] {
        mock.run(&["server", "remove", server, "--dry-run"])
            .assert_code(code);
    }
}

#[test]
fn a_failed_lookup_does_not_prevent_a_change() {
    let mock = Mock::with(|state| state.no_leader = u32::MAX);
    assert_with_some_limit(
        |limit| mock.run(&["weight", "app/alpha", "5", "--timeout", limit]),
        |ran| ran.code == 9,
    );
    assert!(mock.count("Adjust") > 0);
}
