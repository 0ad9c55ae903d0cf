//! `import`, which needs no agent, and `export`.

use ha_proto::control::ConfigVersion;

use crate::common::{CliOutput, Mock, MockState, run, sample_status};

fn fixture(name: &str) -> String {
    format!("{}/import/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs `import` with no agent reachable.
fn import(args: &[&str]) -> CliOutput {
    run("unix:/nowhere", &[&["import"], args].concat())
}

#[test]
fn import_prints_the_file_on_stdout_and_the_report_on_stderr() {
    let file = fixture("whole/white-paper.cfg");
    let ran = import(&["--haproxy", &file, "--virtual-ip", "print=10.0.0.100/24"]);
    ran.assert_success(&["[[frontend]]\nname = \"auth\"\nvirtual_ip = \"print\""]);
    ran.assert_err(&[
        "overridden by line",
        "in mode tcp",
        "runtime_socket = ",
        "0 lost",
        "--node",
    ]);
}

#[test]
fn lossy_import_exits_8_unless_partial() {
    let file = fixture("partly/tls.cfg");
    let ran = import(&["--haproxy", &file]);
    ran.assert_exactly(8, "");
    ran.assert_err(&["tls.cfg:17: bind", "--partial"]);
    let ran = import(&["--haproxy", &file, "--partial"]);
    ran.assert_code(0);
    assert!(
        ran.out.starts_with("# ") && ran.out.contains("NOT CONVERTED"),
        "{}",
        ran.out
    );
}

#[test]
fn json_output_is_one_document() {
    for (name, code) in [("partly/tls.cfg", 8), ("whole/smb.cfg", 0)] {
        let ran = import(&["--haproxy", &fixture(name), "--output", "json"]);
        let value: serde_json::Value = serde_json::from_str(&ran.out).unwrap();
        assert_eq!(
            (ran.code, value["cluster"].is_string()),
            (code, code == 0),
            "{ran:?}"
        );
        assert!(value["findings"][0]["lines"][0].is_number(), "{value}");
    }
}

#[test]
fn unreadable_files_and_invalid_addresses_are_usage_errors() {
    for args in [
        &["--haproxy", "/nowhere/haproxy.cfg"][..],
        &["--haproxy", "/dev/null", "--virtual-ip", "10.0.0.100/33"],
        &["--haproxy", "/dev/null", "--node", "10.0.0.1"],
        &[],
    ] {
        assert_eq!(import(args).code, 2, "{args:?}");
    }
}

#[test]
fn active_configuration_is_exported_for_haproxy() {
    let text = "[[virtual_ip]]\nname = \"v\"\naddress = \"10.0.0.100/24\"\n\
        [[frontend]]\nname = \"f\"\nvirtual_ip = \"v\"\nlisteners = [80]\nbackend = \"app\"\n\
        [[backend]]\nname = \"app\"\n[[backend.server]]\nname = \"alpha\"\nnode = \"node-1\"\n\
        [[backend.server]]\nname = \"gone\"\nnode = \"node-9\"\n";
    let version = ConfigVersion {
        version: 7,
        text: text.into(),
        ..Default::default()
    };
    let mock = Mock::start(MockState {
        status: sample_status(),
        history: vec![version],
        ..MockState::default()
    });
    let ran = mock.run(&["export", "--haproxy"]);
    ran.assert_success(&["bind 10.0.0.100:80", "server alpha "]);
    ran.assert_err(&["app/gone"]);
    let (code, value) = mock.json(&["export", "--haproxy"]);
    assert_eq!((code, &value["version"]), (0, &7.into()));
    assert_eq!(mock.run(&["export"]).code, 2);
}
