//! Collects gRPC definitions and golden records from a source tree.

use std::fs;
use std::path::{Path, PathBuf};

use crate::Items;

/// `HA_SOURCE_DIR`, or this checkout.
pub fn root() -> PathBuf {
    let checkout = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    std::env::var_os("HA_SOURCE_DIR").map_or(checkout, PathBuf::from)
}

/// The definitions of both protocols. `ha-proto` exports the Rust code of each.
pub fn proto() -> Items {
    let mut items = definitions("proto/control.proto");
    let consensus = definitions("proto/consensus.proto").into_iter();
    items.extend(consensus.map(|item| item.replacen("proto", "proto consensus:", 1)));
    items
}

/// The package, the methods, and the type, name and number of each field.
fn definitions(file: &str) -> Items {
    let text = fs::read_to_string(root().join(file)).unwrap();
    let code: Vec<_> = text
        .lines()
        .filter_map(|line| line.split("//").next())
        .collect();
    let code = code.join(" ");
    let (mut items, mut scope) = (Items::new(), Vec::new());
    for statement in code.split_inclusive(['{', '}', ';']) {
        let words: Vec<_> = statement
            .trim_end_matches(['{', '}', ';'])
            .split_whitespace()
            .collect();
        let owner = scope.join(".");
        match (statement.chars().last(), words.as_slice()) {
            (Some('{'), [_, name]) => scope.push(*name),
            (Some('}'), []) => drop(scope.pop()),
            (_, [] | ["syntax" | "reserved", ..]) => {}
            (_, ["package", name]) => items.extend([format!("proto package {name}")]),
            (_, ["rpc", ..]) => items.extend([format!("proto {owner} {}", words.join(" "))]),
            (_, [kind @ .., name, "=", number]) => {
                let kind = kind.join(" ");
                items.insert(format!("proto {owner} {kind} {name} = {number}"));
            }
            _ => panic!("cannot parse {statement:?}"),
        }
    }
    items
}

/// A checksum of each golden line. The tests of `ha-format` compare the lines with the code.
pub fn golden() -> Items {
    let golden = root().join("agent/format/golden");
    let mut items = Items::new();
    for version in fs::read_dir(&golden).unwrap() {
        for file in fs::read_dir(version.unwrap().path()).unwrap() {
            let path = file.unwrap().path();
            let file = path.strip_prefix(&golden).unwrap().display();
            for line in fs::read_to_string(&path).unwrap().lines() {
                let (name, bytes) = line.split_once(' ').unwrap();
                items.insert(format!("golden {file} {name} {:016x}", fnv1a(bytes)));
            }
        }
    }
    items
}

fn fnv1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
