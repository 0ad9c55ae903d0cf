//! Imports the fixtures: some convert completely, and others mark their unsupported lines.

use super::{
    assert_haproxy_accepts, files, haproxy_is_installed, import_haproxy, imported, read, refused,
    root,
};
use ha_import::InputFile;

#[test]
#[ignore = "needs haproxy: use tests/run"]
fn complete_conversions_are_valid_for_haproxy_and_the_agent() {
    let fixtures = files(&root().join("cli/import/fixtures/whole"));
    assert!(fixtures.len() >= 25, "{} fixtures", fixtures.len());
    let haproxy = haproxy_is_installed();
    for (name, text) in &fixtures {
        let found = import_haproxy(name, text);
        assert_eq!(refused(&found), [] as [&ha_import::Finding; 0], "{name}");
        read(name, &found.cluster);
        let output = format!("{found:?}");
        assert!(!output.contains("geheim"), "{name} leaks a password");
        if haproxy {
            assert_haproxy_accepts(name, text);
        }
    }
}

#[test]
fn only_marked_lines_are_refused_and_the_rest_is_valid() {
    for (name, text) in files(&root().join("cli/import/fixtures/partly")) {
        let found = import_haproxy(&name, &text);
        let mut lost: Vec<u32> = refused(&found)
            .iter()
            .flat_map(|f| f.lines.clone())
            .collect();
        lost.sort_unstable();
        lost.dedup();
        let marked = (1..)
            .zip(text.lines())
            .filter(|(_, line)| line.ends_with("# lost"));
        let marked: Vec<u32> = marked.map(|(number, _)| number).collect();
        assert_eq!(lost, marked, "{name}: {:#?}", refused(&found));
        assert!(
            refused(&found).iter().all(|f| !f.remedy.is_empty()),
            "{name}"
        );
        read(&name, &found.cluster);
    }
}

/// The sample sets `balance` twice and uses HTTP options in mode tcp.
#[test]
fn the_white_papers_sample_is_explained() {
    let text =
        std::fs::read_to_string(root().join("cli/import/fixtures/whole/white-paper.cfg")).unwrap();
    let found = import_haproxy("haproxy.cfg", &text);
    let assert_finding = |line: &str, word: &str| {
        let number = text.lines().position(|l| l.trim() == line).unwrap() as u32 + 1;
        let found = found
            .findings
            .iter()
            .find(|f| f.lines.contains(&number))
            .unwrap();
        assert!(found.message.contains(word), "{found:?}");
    };
    assert_finding("balance source", "overridden by line");
    assert_finding("option http-server-close", "in mode tcp");
    assert_finding("option forwardfor", "in mode tcp");
    let config = read("white paper", &found.cluster);
    let auth = &config.backends[0];
    assert_eq!(auth.balance, ha_core::model::Balance::RoundRobin);
    assert_eq!(auth.persistence.as_ref().unwrap().expire.as_secs(), 1800);
    assert_eq!(config.bindings_max, 200 * 1024);
    assert_eq!(config.frontends[0].listeners.len(), 3);
}

#[test]
fn keepalived_gives_the_addresses_on_which_haproxy_listens() {
    let fixtures = files(&root().join("cli/import/fixtures/keepalived"));
    for (name, text) in &fixtures {
        let found = imported(&[], &[InputFile { name, text }]);
        assert_eq!(refused(&found), [] as [&ha_import::Finding; 0], "{name}");
        let config = read(name, &found.cluster);
        assert_eq!(config.virtual_ips[0].prefix, 24, "{name}");
        assert!(
            !format!("{found:?}").contains("geheim"),
            "{name} leaks a password"
        );
    }
    let pair = &fixtures[0].1;
    let haproxy = "listen a\n bind *:80\n balance first\n timeout client 5s\n server s 10.0.0.1\n";
    let found = ha_import::import(&ha_import::ImportRequest {
        haproxy: &[InputFile {
            name: "haproxy.cfg",
            text: haproxy,
        }],
        keepalived: &[InputFile {
            name: "keepalived.conf",
            text: pair,
        }],
        virtual_ips: &[],
        nodes: &[ha_import::Node {
            name: "node-1".to_owned(),
            address: [10, 0, 0, 1].into(),
        }],
        variable: &|_| None,
    });
    let config = read("both", &found.cluster);
    assert_eq!(config.frontends[0].virtual_ips, ["print"]);
    assert_eq!(
        config.backends[0].servers[0].node.as_deref(),
        Some("node-1")
    );
}
