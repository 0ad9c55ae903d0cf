//! `profile`, which needs no agent.

use crate::common::run;

#[test]
fn a_profile_is_listed_shown_and_written() {
    let listed = run("", &["profile", "list"]);
    listed.assert_success(&["paragon"]);
    let shown = run("", &["profile", "show", "paragon"]);
    let command = "ha-cli profile new paragon --set virtual_ip=10.0.0.100/24 --set nodes=";
    shown.assert_out(&[command]);
    let asked = [
        "profile",
        "new",
        "paragon",
        "--set",
        "virtual_ip=10.0.0.100/24",
        "--set",
        "nodes=a,b,c",
    ];
    let written = run("", &asked);
    assert!(
        written.code == 0 && written.out.starts_with("# "),
        "{written:?}"
    );
    written.assert_out(&["address = \"10.0.0.100/24\""]);
    let json = run("", &[&asked[..], &["--output", "json"]].concat());
    let value: serde_json::Value = serde_json::from_str(&json.out).unwrap();
    assert_eq!(value["text"], written.out);
}

#[test]
fn the_failover_only_form_needs_no_nodes() {
    let line = "profile new paragon --failover-only --set virtual_ip=10.0.0.100/24";
    let asked = Vec::from_iter(line.split(' '));
    run("", &asked).assert_success(&["local_ports", "Terminal Server"]);
    let with_nodes = run("", &[&asked[..], &["--set", "nodes=a"]].concat());
    with_nodes.assert_failure(2, &["nodes: the failover-only form"]);
}

#[test]
fn the_hooks_are_included_or_reported_as_missing() {
    let line = "profile new dispatcher-suite --set virtual_ip=10.0.0.100/24 --set nodes=a";
    let asked = Vec::from_iter(line.split(' '));
    run("", &asked).assert_err(&["spoc-knows-management", "--hooks"]);
    let with_hooks = run("", &[&asked[..], &["--hooks"]].concat());
    with_hooks.assert_out(&["[[hook]]"]);
    with_hooks.assert_err(&["agent.toml"]);
}

#[test]
fn missing_settings_are_reported_with_an_example() {
    let ran = run("", &["profile", "new", "imagenow", "--set", "nodes=a b"]);
    ran.assert_exactly(2, "");
    ran.assert_err(&[
        "virtual_ip=10.0.0.100/24",
        "\"a b\"",
        "profile show imagenow",
    ]);
    let ran = run("", &["profile", "new", "paperless"]);
    ran.assert_failure(7, &["imagenow"]);
}

#[test]
fn the_output_file_gets_the_result_and_survives_a_failure() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("Büro.txt");
    let show = |name| {
        run(
            "",
            &[
                "profile",
                "show",
                name,
                "--output-file",
                path.to_str().unwrap(),
            ],
        )
    };
    show("paperless").assert_code(7);
    assert!(!path.exists());

    let old = "old\n".repeat(10_000);
    std::fs::write(&path, &old).unwrap();
    show("paperless").assert_code(7);
    assert_eq!(std::fs::read_to_string(&path).unwrap(), old);

    show("paragon").assert_exactly(0, "");
    let printed = run("", &["profile", "show", "paragon"]).out;
    assert_eq!(std::fs::read_to_string(&path).unwrap(), printed);

    dir.close().unwrap();
    show("paragon").assert_failure(2, &["Büro.txt", "writable directory"]);
}

#[test]
fn an_existing_output_file_gets_no_secret_and_no_failed_result() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("haproxy.cfg");
    let (file, old) = (
        path.to_str().unwrap(),
        "listen a\n bind 10.0.0.9:80\n nonsense\n",
    );
    std::fs::write(file, old).unwrap();
    for (command, cause) in [
        (&["import", "--haproxy", file][..], "cannot be converted"),
        (&["token", "create"], "name a new file"),
        (&["support-bundle"], "its own file"),
    ] {
        let ran = run("", &[command, &["--output-file", file]].concat());
        assert!(ran.err.contains(cause), "{}", ran.err);
        assert_eq!(std::fs::read_to_string(file).unwrap(), old);
    }
}
