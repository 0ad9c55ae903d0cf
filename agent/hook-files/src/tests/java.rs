//! Edits generated files, and has `java.util.Properties` read them before and after.

use super::*;
use std::collections::BTreeMap;
use std::io::{Seek as _, Write as _};
use std::process::Command;

type Properties = BTreeMap<String, String>;

#[rustfmt::skip]
const KEYS: &[&str] = &[
    "servers", "servers", r"s\ervers", r"\u0073ervers", "ser\\\n vers", r"servers\ ", r"servers\:",
    "serverGUID2", "serverGUID2", "serverGUID3", "serverIP2", r"server\IP3", "repo", "",
    "#servers", "! servers", ";servers",
];
const SEPARATORS: &[&str] = &["=", "=", ":", " ", " = ", "\t:\x0c", " \\\n =", ""];
#[rustfmt::skip]
const VALUES: &[&str] = &[
    "10.0.0.1", "10.0.0.2", r"10\.0.0.9", r"\:\:1", "AAAA", "zzzz", ",", ",", ", ", r"\,",
    r"\u002c", r"D:\ims", "\\", r"\\", r"\ ", " ", "#", "=", "\\\n  ", "\\\r\n",
];
const ENDINGS: &[&str] = &["\n", "\n", "\r\n", "\r", "\n\n", "\n  "];

/// The nodes that an earlier edit added and that have left.
const REMOVED: &[&str] = &["10.0.0.2", "zzzz"];

fn generate(rng: &mut StdRng) -> String {
    let mut file = String::new();
    for _ in 0..rng.random_range(0..6) {
        let values = std::iter::repeat_n(VALUES, rng.random_range(0..5));
        for pieces in [KEYS, SEPARATORS]
            .into_iter()
            .chain(values)
            .chain([ENDINGS])
        {
            file += pieces[rng.random_range(0..pieces.len())];
        }
    }
    if rng.random_bool(0.3) {
        file.truncate(file.trim_end_matches(['\r', '\n']).len());
    }
    file
}

/// What Java reads from each file.
fn load(files: &[Vec<u8>]) -> Vec<Properties> {
    let mut input = tempfile::tempfile().unwrap();
    for file in files {
        let hex: String = file.iter().map(|byte| format!("{byte:02x}")).collect();
        input.write_all((hex + "\n").as_bytes()).unwrap();
    }
    input.rewind().unwrap();
    let program = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/Load.java");
    let ran = Command::new("java")
        .arg(program)
        .stdin(input)
        .output()
        .unwrap();
    let errors = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{errors}");
    let text = |hex: &str| -> String {
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        (0..hex.len())
            .step_by(2)
            .map(byte)
            .map(char::from)
            .collect()
    };
    let properties = |line: &str| {
        let pairs = line.split_whitespace().map(|w| w.split_once(':').unwrap());
        let mut read: Properties = pairs.map(|(k, v)| (text(k), text(v))).collect();
        // Java gives an empty key to a lone backslash, but only at the end of the file.
        read.retain(|key, value| !key.is_empty() || !value.is_empty());
        read
    };
    let printed = String::from_utf8(ran.stdout).unwrap();
    printed.lines().map(properties).collect()
}

fn servers(properties: &mut Properties) -> Vec<String> {
    let list = properties.remove("servers").unwrap_or_default();
    let items = list.split(',').map(str::trim).filter(|i| !i.is_empty());
    items.map(str::to_owned).collect()
}

fn check_list(mut before: Properties, mut after: Properties, case: &str) {
    let mut expected = servers(&mut before);
    expected.retain(|item| !REMOVED.contains(&item.as_str()));
    for address in ["::1", "10.0.0.1"].map(str::to_owned) {
        if !expected.contains(&address) {
            expected.push(address);
        }
    }
    assert_eq!(servers(&mut after), expected, "{case}");
    after.remove("");
    before.remove("");
    assert_eq!(after, before, "{case}");
}

fn check_numbered(before: &Properties, after: &Properties, case: &str) {
    let is = |value: &String, guid: &str| value.trim().eq_ignore_ascii_case(guid);
    let guid_of = |key: &str| {
        let mut prefixes = ["serverGUID", "serverIP", "serverPORT"].iter();
        let number = prefixes.find_map(|prefix| key.strip_prefix(prefix))?;
        before.get(&format!("serverGUID{}", number.parse::<u32>().ok()?))
    };
    for (key, value) in before.iter().filter(|(key, _)| !key.is_empty()) {
        match guid_of(key) {
            Some(guid) if REMOVED.iter().any(|id| is(guid, id)) => {
                assert_eq!(after.get(key), None, "{case}")
            }
            Some(guid) if is(guid, "aaaa") => {}
            _ => assert_eq!(after.get(key), Some(value), "{case}"),
        }
    }
    assert!(after.values().any(|value| is(value, "aaaa")), "{case}");
    let (key, _) = after.iter().find(|(_, v)| is(v, "bbbb")).expect(case);
    assert_eq!(after[&key.replace("GUID", "IP")], "10.0.0.1", "{case}");
}

#[test]
#[ignore = "needs java: use tests/run"]
fn java_reads_the_nodes_and_the_same_other_properties() {
    if !ha_test_support::require_programs(&["java"]) {
        return;
    }
    let mut rng = StdRng::seed_from_u64(11);
    let nodes = [node("m1", "::1", "aaaa"), node("m2", "10.0.0.1", "bbbb")];
    let ours = known(REMOVED);
    let is_full = std::env::var_os("HA_FULL").is_some();
    let mut files = Vec::new();
    for _ in 0..if is_full { 100_000 } else { 3000 } {
        let file = generate(&mut rng).into_bytes();
        let edits = [Editor::list("servers={address}").unwrap(), spoc()].map(|editor| {
            let edited = editor.edit(&file, &nodes, &ours).unwrap();
            let again = editor.edit(&edited.content, &nodes, &edited.ours).unwrap();
            assert_eq!(again.diff, "", "{:?}", String::from_utf8_lossy(&file));
            edited.content
        });
        files.push(file);
        files.extend(edits);
    }
    let loaded = load(&files);
    assert_eq!(loaded.len(), files.len());
    for (files, read) in files.chunks(3).zip(loaded.chunks(3)) {
        let case: Vec<_> = files.iter().map(|f| String::from_utf8_lossy(f)).collect();
        let case = format!("{case:?}");
        check_list(read[0].clone(), read[1].clone(), &case);
        check_numbered(&read[0], &read[2], &case);
    }
}
