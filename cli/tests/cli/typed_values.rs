//! Arguments as people type or paste them.

use crate::common::Mock;

#[test]
fn a_pasted_client_reaches_the_agent_as_an_address() {
    let mock = Mock::new();
    for command in [
        &["whereis"][..],
        &["sessions", "--client"],
        &["history", "--client"],
        &["clear-sticky", "--yes"],
    ] {
        let before = mock.count("\"10.99.1.1\"");
        mock.run(&[command, &[" 10.099.001.001:9100 "]].concat());
        assert!(mock.count("\"10.99.1.1\"") > before, "{command:?}");
    }
}

#[test]
fn a_detached_optional_value_is_named() {
    let mock = Mock::new();
    mock.run(&["drain", "node-2", "--wait", "2h"])
        .assert_failure(2, &["`--wait=2h`"]);
    mock.run(&["server", "set", "app/alpha", "--backup", "false"])
        .assert_failure(2, &["`--backup=false`"]);
    let ran = mock.run(&["token", "create", "--wait", "2h"]);
    assert!(ran.code == 2 && !ran.err.contains("--wait="), "{ran:?}");
}

#[test]
fn yes_is_a_global_option() {
    let mock = Mock::with(|state| state.status = crate::common::sample_status());
    for line in [
        "member list --yes",
        "maintenance node-2 --at now --for 2h --yes",
        "maintenance node-2 --cancel --yes",
        "--yes clear-sticky 10.0.7.1",
        "actions --yes forget 12",
    ] {
        mock.run(&Vec::from_iter(line.split(' '))).assert_code(0);
    }
}

#[test]
fn an_age_with_a_fraction_gets_its_whole_form() {
    let ran = Mock::new().run(&["events", "--since", "1.5h"]);
    ran.assert_failure(2, &["write 90m"]);
}
