//! Exported files are valid for HAProxy, and importing them restores the original configuration.

use super::{
    assert_haproxy_accepts, files, haproxy_is_installed, import_haproxy, read, refused, root,
};
use ha_config::parse_cluster;
use ha_import::{ActiveServer, InputFile, export};

/// Exports a configuration and imports the result without any options.
fn assert_round_trip(name: &str, cluster: &str, haproxy: bool) {
    let config = read(name, cluster);
    let mut active = Vec::new();
    for backend in &config.backends {
        active.extend(
            (1..)
                .zip(&backend.servers)
                .map(|(host, server)| ActiveServer {
                    backend: backend.name.clone(),
                    name: server.name.clone() + server.label.as_ref().map_or("", |_| "-node"),
                    node: "node".to_owned(),
                    address: Some([10, 0, 9, host].into()),
                    ..ActiveServer::default()
                }),
        );
    }
    let exported = export(cluster, &active).unwrap();
    // HAProxy opens the CA files, and the manual's example of one does not exist.
    if haproxy && (!config.frontends.is_empty() || !cluster.contains("ca_file")) {
        assert_haproxy_accepts(name, &exported.haproxy);
    }
    let file = InputFile {
        name: "haproxy.cfg",
        text: &exported.haproxy,
    };
    let back = ha_import::import(&ha_import::ImportRequest {
        haproxy: &[file],
        keepalived: &[],
        virtual_ips: &[],
        nodes: &[],
        variable: &|_| None,
    });
    assert!(refused(&back).is_empty(), "{name}: {:?}", refused(&back));
    let again = read(name, &back.cluster);
    assert_eq!(
        again, config,
        "{name}:\n{cluster}\n{}\n{}",
        exported.haproxy, back.cluster
    );
}

#[test]
fn direct_mode_is_reported_and_survives_the_round_trip() {
    for (forward, annotated) in [("direct", &["frontend f: forward"][..]), ("proxy", &[])] {
        let cluster = format!(
            "[[virtual_ip]]\nname = 'v'\naddress = '10.0.0.100/24'\n\
             [[frontend]]\nname = 'f'\nvirtual_ip = 'v'\nlisteners = [515]\nbackend = 'b'\nforward = '{forward}'\n\
             [[backend]]\nname = 'b'\n[[backend.server]]\nname = 's'\naddress = '10.0.9.1'\n"
        );
        assert_eq!(export(&cluster, &[]).unwrap().annotated, annotated);
        assert_round_trip(forward, &cluster, false);
    }
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn imported_fixtures_round_trip() {
    let haproxy = haproxy_is_installed();
    for (name, text) in files(&root().join("cli/import/fixtures/whole")) {
        let found = import_haproxy(&name, &text);
        assert_round_trip(&name, &found.cluster, haproxy);
    }
}

/// The manual's examples cover every key, including those with no HAProxy equivalent.
#[test]
#[ignore = "needs haproxy: use tests/run"]
fn every_example_in_the_manual_round_trips() {
    let haproxy = haproxy_is_installed();
    let mut pages = ha_test_support::manual::pages();
    pages.extend(
        files(&root().join("packaging/examples"))
            .into_iter()
            .map(|(name, text)| (name, format!("```toml\n{text}\n```"))),
    );
    let mut seen = 0;
    for (page, text) in pages {
        for example in text.split("```toml\n").skip(1) {
            let example = example.split("```").next().unwrap_or_default();
            if example.contains("[[backend]]") && parse_cluster("example", example).is_ok() {
                assert_round_trip(&page, example, haproxy);
                seen += 1;
            }
        }
    }
    assert!(seen >= 8, "{seen} examples");
}

/// A configuration that uses the given key names, and durations that HAProxy cannot parse.
fn with_key_names(sticky_max: &str, failover: &str, history: &str, retention: &str) -> String {
    format!(
        r#"[cluster]
name = "print"
{sticky_max} = 5000
{failover} = "2s"
[cluster.{history}]
{retention} = "1d12h"
[[virtual_ip]]
name = "print"
address = "10.0.0.100/24"
[[frontend]]
name = "print"
virtual_ip = "print"
listeners = [9100]
backend = "print"
client_timeout = "1h30m"
limit = {{ rate = "100/1m30s" }}
[[backend]]
name = "print"
persistence = {{ by = "client-ip", expire = "2h 30min" }}
check = {{ tcp = 9100, inter = "1m10s" }}
[[backend.server]]
name = "one"
address = "10.0.0.1"
"#
    )
}

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn export_understands_aliases_and_compound_durations() {
    let haproxy = haproxy_is_installed();
    for cluster in [
        with_key_names("bindings_max", "promise", "journal", "keep"),
        with_key_names(
            "sticky_sessions_max",
            "failover_timeout",
            "history",
            "retention",
        ),
    ] {
        let exported = export(&cluster, &[]).unwrap().haproxy;
        for expected in [
            "size 5000 expire 150m\n",
            "timeout client 90m\n",
            "conn_rate(90s)\n",
            " inter 70s",
        ] {
            assert!(exported.contains(expected), "{expected}: {exported}");
        }
        assert_round_trip("aliases", &cluster, haproxy);
        // Above the default limit, import would add its own key beside the annotated one.
        assert_round_trip("aliases", &cluster.replace("= 5000", "= 500000"), haproxy);
    }
}

#[test]
fn old_key_names_in_a_configuration_or_an_exported_file_are_converted() {
    let old = with_key_names("bindings_max", "promise", "journal", "keep");
    // Above the default limit, import would add its own key beside an old one.
    let old = old.replace("= 5000", "= 500000");
    let exported = export(&old, &[]).unwrap().haproxy;
    assert!(exported.contains("sticky_sessions_max"), "{exported}");
    let old_export = exported.replace("sticky_sessions_max", "bindings_max");
    let back = import_haproxy("haproxy.cfg", &old_export).cluster;
    assert!(!back.contains("bindings_max"), "{back}");
    assert_eq!(read("back", &back), read("old", &old));
}

#[test]
fn the_timeouts_of_a_check_survive_the_round_trip() {
    let base = with_key_names("bindings_max", "promise", "journal", "keep");
    for (keys, differs) in [
        ("timeout = '9s'", true),
        ("connect_timeout = '5s'", false),
        ("connect_timeout = '1s', timeout = '9s'", true),
    ] {
        let cluster = base.replace("tcp = 9100", &format!("http = 80, {keys}"));
        let exported = export(&cluster, &[]).unwrap().haproxy;
        assert!(exported.contains("timeout check"), "{exported}");
        assert_eq!(exported.contains("5s to connect"), differs, "{exported}");
        assert_round_trip(keys, &cluster, false);
    }
}
