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

/// Imports the white paper's file, with agents on its three servers.
fn import_white_paper(more: &[&str]) -> CliOutput {
    let file = fixture("whole/white-paper.cfg");
    let args = [
        "--haproxy",
        &file,
        "--virtual-ip=10.0.0.100/24",
        "--node=a=10.0.0.1",
        "--node=b=10.0.0.2",
        "--node=c=10.0.0.3",
    ];
    import(&[&args[..], more].concat())
}

#[test]
fn the_report_names_the_quorum_policy_and_offers_the_profile() {
    let ran = import_white_paper(&[]);
    ran.assert_success(&["on_down = \"keep\""]);
    assert!(!ran.out.contains("warmup"), "{ran:?}");
    ran.assert_err(&[
        "quorum policy: \"stop\"",
        "the ports of Dispatcher Suite",
        "warmup",
        "hook: adds spoc-knows-management",
        "--node=c=10.0.0.3 --profile dispatcher-suite\n",
        "ha-agent setup --profile dispatcher-suite --cluster cluster.toml\n",
    ]);
    let other = import(&["--haproxy", &fixture("whole/smb.cfg")]);
    other.assert_err(&["quorum policy", "ha-agent setup --cluster cluster.toml\n"]);
}

#[test]
fn with_its_profile_the_white_papers_file_equals_the_guides_site() {
    let ran = import_white_paper(&["--profile", "dispatcher-suite"]);
    ran.assert_err(&["--cluster cluster.toml --labels 'dispatcher,spoc,management'"]);
    let profile = ha_config_profiles::origin(&ran.out).expect("the file names its profile");
    let address = ("virtual_ip".to_owned(), "10.0.0.100/24".to_owned());
    // The backends keep the names that they have in HAProxy.
    let guide = profile.write_by_label(&[address]).unwrap();
    let guide = guide.replace("\"terminal-servers\"", "\"auth\"");
    let guide = guide.replace("\"phoenix\"", "\"best\"");
    let guide = ha_config::parse_cluster("guide", &guide).unwrap().config;
    let site = ha_config::parse_cluster("site", &ran.out).unwrap().config;
    assert_eq!(site.backends, guide.backends);
    assert_eq!(site.hooks, guide.hooks);
    assert_eq!(site.meshes, guide.meshes);
    assert_eq!(site.consistency_checks, guide.consistency_checks);
    assert_eq!(site.display_names, guide.display_names);
    assert_eq!(site.frontends[0].maxconn, 262_116);
}

#[test]
fn a_profile_keeps_the_servers_that_are_no_nodes() {
    let file = fixture("whole/white-paper.cfg");
    let args = [
        "--haproxy",
        &file,
        "--virtual-ip=10.0.0.100/24",
        "--profile=paragon",
    ];
    import(&args).assert_success(&[
        "address = \"10.0.0.3\"",
        "warmup = \"2m\"",
        "on_down = \"keep\"",
    ]);
}

#[test]
fn a_profile_with_other_ports_is_refused() {
    for (name, reason) in [("imagenow", "does not fit"), ("paragom", "unknown profile")] {
        let ran = import_white_paper(&["--profile", name]);
        ran.assert_exactly(2, "");
        ran.assert_err(&[reason]);
    }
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
