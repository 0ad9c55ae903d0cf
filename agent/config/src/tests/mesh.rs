//! Connectivity checks and consistency checks.

use super::*;
use ha_core::model::DigestSource;

#[test]
fn invalid_checks_are_rejected() {
    let same = "[[same]]\nname = \"a\"\nlabel = \"l\"\n";
    let mesh = "[[mesh]]\nname = \"a\"\nlabel = \"l\"\n";
    let many: Vec<String> = (1..=17).map(|port| port.to_string()).collect();
    let many = format!("{mesh}ports = [{}]", many.join(", "));
    for (text, key, remedy) in [
        (same.to_owned(), "consistency_check", "either `action`"),
        (
            format!("{same}action = \"x\"\nfile = \"y\""),
            "consistency_check",
            "either `action`",
        ),
        (
            format!("{same}file = \"/etc/x\""),
            "consistency_check.file",
            "letters",
        ),
        (
            format!("{same}file = \"x\"\nevery = \"10ms\""),
            "consistency_check.every",
            "1s",
        ),
        (format!("{mesh}ports = []"), "mesh.ports", "1 to 16"),
        (format!("{mesh}ports = [0, 1]"), "mesh.ports", "1 to 16"),
        (many, "mesh.ports", "1 to 16"),
        (
            "[[mesh]]\nname = \"a\"\nlabel = \"a b\"\nports = 1".to_owned(),
            "mesh.label",
            "letters",
        ),
    ] {
        assert_first(
            &parse_cluster("c", &text).expect_err(&text),
            key,
            "",
            remedy,
        );
    }
}

#[test]
fn per_node_items_are_limited() {
    let meshes = |count: usize| {
        let ports: Vec<String> = (1..=16).map(|port| port.to_string()).collect();
        let ports = ports.join(", ");
        let one = |n| format!("[[mesh]]\nname = \"m{n}\"\nlabel = \"l\"\nports = [{ports}]\n");
        (0..count).map(one).collect::<String>()
    };
    let servers = |count: usize| {
        let one = |n| format!("[[backend.server]]\nname = \"s{n}\"\nlabel = \"l\"\n");
        let servers = (0..count).map(one).collect::<String>();
        format!("[[backend]]\nname = \"b\"\n{servers}")
    };
    for (text, many, key) in [
        (meshes(4), meshes(5), "mesh.ports"),
        (servers(64), servers(65), "backend.server.label"),
    ] {
        parse_cluster("c", &text).unwrap();
        let wrong = parse_cluster("c", &many).unwrap_err();
        assert_eq!(wrong.0[0].key, key);
        assert_eq!(wrong.0[0].remedy, "use at most 64");
    }
}

#[test]
fn mesh_ports_are_sorted_and_deduplicated() {
    for (written, read) in [
        ("7200", vec![7200]),
        ("[7200, 6000, 7200]", vec![6000, 7200]),
    ] {
        let text = format!(
            "[[mesh]]\nname = \"a\"\nlabel = \"l\"\nports = {written}\n[[same]]\nname = \"b\"\nlabel = \"l\"\naction = \"x\""
        );
        let config = valid(&text);
        assert_eq!(config.meshes[0].ports, read);
        assert_eq!(
            config.consistency_checks[0].copy,
            DigestSource::Action("x".to_owned())
        );
    }
}
