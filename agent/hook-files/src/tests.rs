//! Tests with the vendor's documented files, and with thousands of generated ones.

mod java;
mod vendor_files;

use super::*;
use rand::rngs::StdRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};
use std::collections::BTreeSet;

fn node(name: &str, address: &str, guid: &str) -> NodeEntry {
    let facts = [("name", name), ("address", address), ("paragon_guid", guid)];
    let owned = |(k, v): (&str, &str)| (k.to_owned(), v.to_owned());
    NodeEntry {
        facts: facts.into_iter().map(owned).collect(),
    }
}

fn spoc() -> Editor {
    let lines = [
        "serverGUID{n}={paragon_guid}",
        "serverPORT{n}=6010",
        "serverIP{n}={address}",
    ];
    Editor::numbered(&lines.map(str::to_owned)).unwrap()
}

fn known(names: &[&str]) -> BTreeSet<String> {
    names.iter().map(|n| (*n).to_owned()).collect()
}

fn text(edited: &EditResult) -> &str {
    std::str::from_utf8(&edited.content).unwrap()
}

const CONF: &str = "# SPOC\r\nspocPort = 5555\r\n\r\n# Connections to CML server nodes: GUID, IP and PORT\r\nserverGUID=aaaa\r\nserverPORT=6010\r\nserverIP=10.0.20.10\r\n";

#[test]
fn duplicate_node_ids_are_rejected() {
    let copied = [
        node("m1", "10.0.0.1", "aaaa"),
        node("m2", "10.0.0.2", "aaaa"),
    ];
    let wrong = spoc()
        .edit(CONF.as_bytes(), &copied, &known(&[]))
        .unwrap_err();
    assert!(
        wrong
            .to_string()
            .starts_with("m1 and m2 both have \"aaaa\""),
        "{wrong}"
    );
}

/// As the vendor documents it: the second Management Server has the suffix 2, the third 3.
#[test]
fn a_second_and_a_third_management_server_are_added_and_taken_back() {
    let (a, b, c) = (
        node("m1", "10.0.20.10", "aaaa"),
        node("m2", "10.0.20.30", "bbbb"),
        node("m3", "10.0.20.40", "cccc"),
    );
    let two = spoc()
        .edit(CONF.as_bytes(), &[a.clone(), b.clone()], &known(&[]))
        .unwrap();
    let second = "serverGUID2=bbbb\r\nserverPORT2=6010\r\nserverIP2=10.0.20.30\r\n";
    assert_eq!(text(&two), format!("{CONF}{second}"));
    assert_eq!(
        two.diff,
        "+serverGUID2=bbbb\n+serverPORT2=6010\n+serverIP2=10.0.20.30\n"
    );
    let again = spoc()
        .edit(&two.content, &[a.clone(), b.clone()], &two.ours)
        .unwrap();
    assert_eq!(
        (again.content, again.diff.as_str()),
        (two.content.clone(), "")
    );

    // The third server replaces the second, and must not reuse its number.
    let third = spoc()
        .edit(&two.content, &[a.clone(), c], &two.ours)
        .unwrap();
    let lines = "serverGUID3=cccc\r\nserverPORT3=6010\r\nserverIP3=10.0.20.40\r\n";
    assert_eq!(text(&third), format!("{CONF}{lines}"));
    let one = spoc().edit(&third.content, &[a], &third.ours).unwrap();
    assert_eq!(text(&one), CONF, "the original is restored");
}

#[test]
fn the_installers_entry_is_never_removed() {
    let second = node("m2", "10.0.20.30", "bbbb");
    let ours = known(&["aaaa", "bbbb"]);
    let edited = spoc().edit(CONF.as_bytes(), &[second], &ours).unwrap();
    let lines = "serverGUID2=bbbb\r\nserverPORT2=6010\r\nserverIP2=10.0.20.30\r\n";
    assert_eq!(text(&edited), format!("{CONF}{lines}"));
}

#[test]
fn a_moved_node_keeps_its_number_and_foreign_lines_stay() {
    let conf = format!(
        "{CONF}serverGUID7=theirs\r\nserverIP7 =  10.9.9.9  \r\nserverGUID4=bbbb\r\nserverIP4 =  10.0.20.30  \r\n"
    );
    let moved = node("m2", "10.0.20.31", "bbbb");
    let edited = spoc()
        .edit(conf.as_bytes(), &[moved], &known(&["bbbb", "cccc"]))
        .unwrap();
    let wanted = conf.replace("10.0.20.30", "10.0.20.31") + "serverPORT4=6010\r\n";
    assert_eq!(text(&edited), wanted);
}

#[test]
fn a_list_in_one_line_keeps_its_order_and_its_blanks() {
    let editor = Editor::list("infrastructureServiceAddresses={address}").unwrap();
    let nodes = [node("m1", "10.0.0.1", "a"), node("m3", "10.0.0.3", "c")];
    for (before, after) in [
        (
            "x=1",
            "x=1\ninfrastructureServiceAddresses=10.0.0.1,10.0.0.3",
        ),
        (
            "infrastructureServiceAddresses = 10.0.0.9, 10.0.0.2, 10.0.0.1\ny=2\n",
            "infrastructureServiceAddresses = 10.0.0.9, 10.0.0.1, 10.0.0.3\ny=2\n",
        ),
        (
            "infrastructureServiceAddresses=\n",
            "infrastructureServiceAddresses=10.0.0.1,10.0.0.3\n",
        ),
        (
            "infrastructureServiceAddresses=10.0.0.3,10.0.0.1,\n",
            "infrastructureServiceAddresses=10.0.0.3,10.0.0.1,\n",
        ),
    ] {
        let edited = editor
            .edit(before.as_bytes(), &nodes, &known(&["10.0.0.2"]))
            .unwrap();
        assert_eq!(text(&edited), after);
    }
    let is_continued = b"infrastructureServiceAddresses=10.0.0.3,\\\n  10.0.0.1\n";
    let edited = editor.edit(is_continued, &nodes, &known(&[])).unwrap();
    assert_eq!(edited.content, is_continued);
}

#[test]
fn missing_facts_and_line_breaks_are_rejected() {
    let mut silent = node("m2", "10.0.0.2", "");
    let why = spoc()
        .edit(b"", &[silent.clone()], &known(&[]))
        .unwrap_err();
    assert_eq!(
        why.to_string(),
        "node m2 has no value for `paragon_guid`: add it to `facts` in its agent.toml"
    );
    for evil in ["a\nserverGUID9=x", "a,b", "\u{0}"] {
        silent.facts.insert("paragon_guid".into(), evil.into());
        assert!(spoc().edit(b"", &[silent.clone()], &known(&[])).is_err());
    }
    for none in ["serverGUID={a}", "{n}=1", "x", "a{n}={b", "a{n}="] {
        assert!(Editor::numbered(&[none.to_owned()]).is_err(), "{none}");
    }
}

/// 2000 files with varied encodings, line endings, duplicate keys and missing sections. Lines
/// outside the list are preserved, and a second edit changes nothing.
#[test]
fn unrelated_bytes_are_preserved() {
    let mut rng = StdRng::seed_from_u64(7);
    let pieces = [
        "# a comment",
        "! another",
        "",
        "   ",
        "key=value",
        "key : value",
        "serverGUIDx=1",
        "serverGUID2",
        "größe=10",
        "[section]",
        "serverGUID2=bbbb",
        "serverIP2=10.0.0.9",
        "serverPORT2=6010",
        "serverGUID3=zzzz",
        "serverGUID3=bbbb",
        "serverIP99999999999=1",
        "serverGUID = aaaa ",
        "\u{feff}odd",
        "=",
        "serverPORT=",
    ];
    let nodes = [
        node("m1", "10.0.0.1", "aaaa"),
        node("m2", "10.0.0.2", "bbbb"),
    ];
    let is_ours = |line: &str| {
        ["serverGUID", "serverIP", "serverPORT"]
            .iter()
            .any(|k| line.trim_start().starts_with(k))
    };
    for _ in 0..2000 {
        let end = ["\n", "\r\n"][rng.random_range(0..2)];
        let count = rng.random_range(0..12);
        let mut file: String = (0..count)
            .map(|_| format!("{}{end}", pieces[rng.random_range(0..pieces.len())]))
            .collect();
        if rng.random_bool(0.3) {
            file.truncate(file.trim_end_matches(['\r', '\n']).len());
        }
        let others = |text: &str| -> Vec<String> {
            text.split('\n')
                .filter(|l| !is_ours(l) && !l.trim().is_empty())
                .map(|l| l.trim_end_matches('\r').to_owned())
                .collect()
        };
        let utf16 = |text: &str| -> Vec<u8> {
            let units = text.encode_utf16().flat_map(u16::to_le_bytes);
            [0xff, 0xfe].into_iter().chain(units).collect()
        };
        let wide = rng.random_bool(0.3);
        let bytes = if wide {
            utf16(&file)
        } else {
            file.clone().into_bytes()
        };
        let edited = spoc().edit(&bytes, &nodes, &known(&["zzzz"])).unwrap();
        let again = spoc().edit(&edited.content, &nodes, &edited.ours).unwrap();
        assert_eq!(again.content, edited.content, "{file:?}");
        let plain = spoc()
            .edit(file.as_bytes(), &nodes, &known(&["zzzz"]))
            .unwrap();
        let after = text(&plain);
        if wide {
            assert_eq!(edited.content, utf16(after), "{file:?}");
        }
        assert_eq!(others(after), others(&file), "{file:?}");
        for guid in ["aaaa", "bbbb"] {
            assert!(
                after.lines().any(|l| l.trim().ends_with(guid)),
                "{guid}: {file:?} -> {after:?}"
            );
        }
        assert!(!edited.diff.contains("comment"));
    }
    // Arbitrary bytes.
    for _ in 0..2000 {
        let mut bytes = vec![0; rng.random_range(0..200)];
        rng.fill_bytes(&mut bytes);
        let _ = spoc().edit(&bytes, &nodes, &known(&[]));
    }
}

#[test]
fn a_file_is_replaced_atomically() {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    let dir = tempfile::tempdir().unwrap();
    let (real, link) = (dir.path().join("spoc.conf"), dir.path().join("link"));
    fs::write(&real, "old").unwrap();
    fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
    symlink(&real, &link).unwrap();
    let undo = dir.path().join("undo");
    file::replace(&link, b"old", b"new", &undo).unwrap();
    assert_eq!(fs::read(&real).unwrap(), b"new");
    assert!(link.is_symlink());
    assert_eq!(
        fs::metadata(&real).unwrap().permissions().mode() & 0o777,
        0o640
    );
    assert_eq!(
        fs::read(dir.path().join("spoc.conf.before-ha")).unwrap(),
        b"old"
    );

    let changed = file::replace(&real, b"old", b"newer", &undo).unwrap_err();
    assert!(changed.to_string().contains("another program"), "{changed}");
    assert_eq!(fs::read(&real).unwrap(), b"new");
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        3,
        "nothing is left behind"
    );
    assert!(file::read(dir.path()).is_err());
}
