//! A trigger can name an action but never a command.

use super::*;

#[test]
fn the_examples_in_the_manual_are_valid() {
    let page = include_str!("../../../../docs/advanced/triggers.md");
    let page = ha_test_support::manual::section(page, "## Setting up a trigger");
    let blocks = examples(page);
    let agent = agent(blocks[0]).unwrap();
    let cluster = parse_cluster("cluster.toml", blocks[1]).unwrap();
    let when = &cluster.config.triggers[0];
    assert_eq!(agent.actions[0].name, when.action);
    assert!(agent.actions[0].idempotent);
    let label = when.label.as_ref().unwrap();
    assert!(agent.node_labels.labels.contains(label));
    assert!(when.on.has("collectors", "BPCollector2") && !when.on.has("other", "BPCollector2"));
    assert_eq!(when.on.to_string(), "collectors/* is down for 2m");
}

#[test]
fn invalid_triggers_are_reported() {
    // `head` follows the trigger's name, and each row adds its own lines.
    let rejects = |head: &str, rows: &[(&str, &str, &str, &str)]| {
        for (lines, key, found, remedy) in rows {
            let text = format!("{GOOD}[[trigger]]\nname = \"w\"\n{head}\n{lines}\n");
            let problems = parse_cluster("cluster.toml", &text).expect_err(lines);
            assert_first(&problems, key, found, remedy);
        }
    };
    let rows = [
        ("", "trigger", "neither of", "holder-changed"),
        (
            "on = 'server-down'\nserver = 'ts/*'",
            "trigger",
            "both",
            "down_for",
        ),
        ("on = 'dns'", "trigger.on", "dns", "node-joined"),
        (
            "on = 'server-up'\nundo = 'y'",
            "trigger.undo",
            "does not apply",
            "BACKEND/*",
        ),
        (
            "server = 'ts/other'",
            "trigger.server",
            "ts/other",
            "BACKEND/*",
        ),
        ("server = '*'", "trigger.server", "*", "BACKEND/*"),
    ];
    rejects("do = 'x'", &rows);
    let rows = [
        (
            "do = 'x'\ndown_for = 0",
            "trigger.down_for",
            "0",
            "above zero",
        ),
        // Permission to change cluster.toml must not allow running arbitrary commands.
        ("do = '/bin/sh'", "trigger.do", "/bin/sh", "letters"),
        ("do = '../../bin/sh'", "trigger.do", "..", "letters"),
        ("do = 'sh -c id'", "trigger.do", "sh -c id", "letters"),
        (
            "do = 'x'\nundo = '$(id)'",
            "trigger.undo",
            "$(id)",
            "letters",
        ),
        ("do = 'x'\nlabel = 'a b'", "trigger.label", "a b", "letters"),
    ];
    rejects("server = 'ts/*'", &rows);
    for key in [
        "command = [\"/bin/sh\"]",
        "environment = { PATH = \"/tmp\" }",
    ] {
        let text =
            format!("{GOOD}[[trigger]]\nname = \"w\"\nserver = \"ts/*\"\ndo = \"x\"\n{key}\n");
        assert!(parse_cluster("cluster.toml", &text).is_err(), "{key}");
    }
}
