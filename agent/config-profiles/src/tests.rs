//! Tests profile headers, rendering and the validation of values.
use super::template::{EACH, END, HEADER_PREFIX};
use super::*;

fn given(values: &[(&str, &str)]) -> Vec<(String, String)> {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    values.iter().map(owned).collect()
}

#[test]
fn every_profile_has_a_description_and_valid_settings() {
    for profile in all() {
        let name = profile.name;
        assert!(
            !profile.title().is_empty() && !profile.about().is_empty(),
            "{name}"
        );
        let settings = profile.settings();
        let lines = profile.manual().header().count();
        assert_eq!(settings.len() + 3, lines, "{name}: invalid header line");
        assert!(!profile.default_labels().is_empty(), "{name}");
        // Servers are either listed by node or selected by label.
        let named = settings.iter().any(|s| s.kind == SettingKind::Names);
        let by_label = profile.text.contains("\nlabel = ");
        assert!(named || by_label, "{name}: no servers");
        for setting in settings {
            setting.value(Some(setting.example)).expect(name);
        }
    }
}

#[test]
fn no_placeholder_is_left() {
    for profile in all() {
        let settings = profile.settings();
        let examples: Vec<_> = settings.iter().map(|s| (s.name, s.example)).collect();
        let text = profile.write(&given(&examples)).expect(profile.name);
        for placeholder in settings.iter().map(|s| s.name).chain(["node", "number"]) {
            assert!(
                !text.contains(&format!("{{{placeholder}}}")),
                "{placeholder}: {text}"
            );
        }
        assert!(!text.contains(HEADER_PREFIX) && !text.contains(EACH) && !text.contains(END));
        let mut comments = text.lines().filter_map(|line| line.split_once("# "));
        let is_source = |comment: &str| comment.starts_with('[') && !comment.starts_with("[[");
        assert!(!comments.any(|(_, comment)| is_source(comment)), "{text}");
    }
}

#[test]
fn there_is_a_server_for_each_node() {
    let profile = find("paragon").unwrap();
    let values = given(&[("virtual_ip", "10.0.0.100/24"), ("nodes", "east,west")]);
    let text = profile.write(&values).unwrap();
    assert!(
        text.contains("name = \"primary-1\"\nnode = \"east\""),
        "{text}"
    );
    assert!(
        text.contains("name = \"primary-2\"\nnode = \"west\""),
        "{text}"
    );
    assert!(!text.contains("primary-3"), "{text}");
}

#[test]
fn all_problems_are_reported_together() {
    let profile = find("paragon").unwrap();
    let values = given(&[
        ("virtual_ip", "10.0.0.100"),
        ("nodse", "a,b"),
        ("cluster", "a"),
        ("cluster", "b"),
    ]);
    let Err(ProfileError(problems)) = profile.write(&values) else {
        panic!("the settings are invalid");
    };
    assert_eq!(
        problems,
        [
            "nodse: profile paragon has no such setting; use one of virtual_ip, nodes, cluster",
            "cluster: set more than once; remove the duplicate",
            "virtual_ip: found \"10.0.0.100\"; use an IP address with a prefix length, for example 10.0.0.100/24",
            "nodes: missing; set it to the node names of the servers (`name` in agent.toml), for example nodes=node-1,node-2,node-3",
        ]
    );
    assert!(
        find("paragom")
            .unwrap_err()
            .to_string()
            .contains("use one of dispatcher-suite, paragon,")
    );
}

/// Values may come from an untrusted form and must not inject configuration.
#[test]
fn a_value_cannot_inject_configuration() {
    let profile = find("paragon").unwrap();
    for bad in [
        "a\"\n[[frontend]]",
        "a b",
        "",
        "a,,b",
        "a,a",
        "-a",
        "{node}",
    ] {
        let values = given(&[("virtual_ip", "10.0.0.100/24"), ("nodes", bad)]);
        assert!(profile.write(&values).is_err(), "{bad:?}");
    }
    for bad in [
        "10.0.0.1/33",
        "10.0.0.1/+8",
        "fe80::1/129",
        "10.0.0.1/24\"",
        "x/24",
        "/24",
        "10.0.0.1/",
    ] {
        let values = given(&[("virtual_ip", bad), ("nodes", "a")]);
        assert!(profile.write(&values).is_err(), "{bad:?}");
    }
}

#[test]
fn setup_selects_servers_by_label_and_names_its_profile() {
    let profile = find("dispatcher-suite").unwrap();
    let address = ("virtual_ip", "10.0.0.100/24");
    let text = profile.write_by_label(&given(&[address])).unwrap();
    let server = "name = \"primary\"\nlabel = \"dispatcher\"\n";
    assert_eq!(text.matches(server).count(), 2, "{text}");
    assert_eq!(text.matches("[[hook]]").count(), 2, "{text}");
    assert_eq!(origin(&text).unwrap().name, "dispatcher-suite");
    let manual = profile.write(&given(&[address, ("nodes", "a")])).unwrap();
    assert!(!manual.contains("[[hook]]") && origin(&manual).is_none());
}

#[test]
fn a_windows_node_gets_the_vendors_paths_and_services() {
    let windows = Platform::Windows {
        system_dir: r"C:\Windows\System32".to_owned(),
    };
    let labels = ["spoc", "management", "repository"].map(str::to_owned);
    let template = NodeTemplate::new(&labels, &windows);
    let values = [
        ("install_dir", r"D:\Paragon"),
        ("guid", "guid-1"),
        ("repository", r"\\nas\ims"),
    ];
    let text = template.write(&given(&values)).unwrap();
    for expected in [
        r"path = 'D:\Paragon\SPOC\conf\modules\spoc.conf'",
        "service = 'Dispatcher Paragon Spooler Controller'\nports = [5555]",
        "guid = \"guid-1\"",
        "serverGUID{n}={guid}",
        r"directory = '\\nas\ims'",
        r"['C:\Windows\System32\WindowsPowerShell",
    ] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(!text.contains("/bin/sh"), "{text}");
    for bad in ["/x'\ny = '", "/{guid}", "/%h", ""] {
        let values = [("install_dir", bad), values[1], values[2]];
        assert!(template.write(&given(&values)).is_err(), "{bad:?}");
    }
}

#[test]
fn yes_or_no_is_no_guid_path_or_key() {
    let labels = ["spoc", "management", "repository"].map(str::to_owned);
    let mut settings = NodeTemplate::new(&labels, &Platform::Linux).settings();
    settings.extend(find("papercut").unwrap().settings());
    for name in ["guid", "install_dir", "repository", "health_key"] {
        let setting = settings.iter().find(|s| s.name == name).expect(name);
        setting.value(Some(setting.example)).expect(name);
        for answer in ["y", "n", "yes", "no", "none"] {
            assert!(setting.value(Some(answer)).is_err(), "{name}={answer}");
        }
    }
}

#[test]
fn the_custom_profile_checks_its_first_tcp_port() {
    let write = |ports| {
        let values = given(&[("virtual_ip", "10.0.0.100/24"), ("ports", ports)]);
        find("custom").unwrap().write_by_label(&values)
    };
    let text = write("udp/515, 9100-9102 515").unwrap();
    assert!(text.contains(r#"["udp/515", "9100-9102", 515]"#), "{text}");
    assert!(text.contains("{ tcp = 9100,"), "{text}");
    for bad in [
        "", "0", "080", "+80", "65536", "9-1", "1-9,5", "udp/161", "80]\n",
    ] {
        assert!(write(bad).is_err(), "{bad:?}");
    }
}

#[test]
fn text_in_a_join_command_stays_text() {
    let join = JoinCommand {
        member: "[fd00::1]:7400",
        name: "a'\u{2019};$(x)\"\n",
        labels: "a,b",
        ..JoinCommand::default()
    };
    for (shell, name) in [
        (Shell::Posix, "'a'\\''\u{2019};$(x)??'"),
        (Shell::PowerShell, "'a''\u{2019}\u{2019};$(x)??'"),
    ] {
        let line = format!("ha-agent setup --join '[fd00::1]:7400' --name {name} --labels 'a,b'");
        assert_eq!(join.setup(shell), line);
    }
}

#[test]
fn blueprint_monitors_the_certificates_that_its_terminals_need() {
    let profile = all()
        .iter()
        .find(|p| p.name == "blueprint-release")
        .unwrap();
    assert!(profile.text.contains("\ncertificate = { port = 443 }"));
}
