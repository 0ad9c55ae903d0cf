//! Tests of the golden files in both directions, and of malformed input.

#![allow(clippy::unwrap_used, reason = "a panic fails the test that caused it")]

mod expiry;

use ha_core::base::hex;
use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use ha_format::entry::{Entry, Payload};
use ha_format::samples::{Sample, all};
use ha_format::vote::{LogId, Vote};
use ha_format::*;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const V1: RecordVersion = RecordVersion(1);

fn golden(version: RecordVersion) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("golden/v{version}"))
}

/// Returns the contents of each record's golden file: a line with the name and bytes of each
/// sample.
fn files(samples: &[Sample]) -> BTreeMap<&'static str, String> {
    let mut files = BTreeMap::<&'static str, String>::new();
    for sample in samples {
        let line = format!("{} {}\n", sample.name, hex::encode(&sample.bytes));
        files.entry(sample.record).or_default().push_str(&line);
    }
    files
}

fn bytes_of(hex: &str) -> Vec<u8> {
    (0..hex.len() / 2)
        .map(|i| u8::from_str_radix(&hex[2 * i..2 * i + 2], 16).unwrap())
        .collect()
}

/// Released encodings must stay readable, and encoding at their version must not change.
#[test]
fn golden_files_match_in_both_directions() {
    let mut versions = 0;
    for version in (V1.0..=CURRENT.max.0).map(RecordVersion) {
        let dir = golden(version);
        let samples = all(version).unwrap();
        let files = files(&samples);
        let there = fs::read_dir(&dir)
            .unwrap_or_else(|e| {
                panic!(
                    "{}: {e}: .ci/regenerate writes the files of a new version",
                    dir.display()
                )
            })
            .count();
        assert_eq!(there, files.len(), "files in {}", dir.display());
        for (record, lines) in files {
            let kept = fs::read_to_string(dir.join(format!("{record}.txt"))).unwrap();
            assert_eq!(
                kept, lines,
                "the encoding of {record} at version {version} has changed: put the change in an unreleased version, and run .ci/regenerate"
            );
            for line in kept.lines() {
                let (name, bytes) = line.split_once(' ').unwrap();
                let sample = samples
                    .iter()
                    .find(|s| s.record == record && s.name == name)
                    .unwrap();
                assert_eq!(
                    (sample.reads)(&bytes_of(bytes)),
                    Ok(true),
                    "{record} {name}"
                );
            }
        }
        versions += 1;
    }
    assert!(versions > 0);
}

/// Existing files are never replaced.
#[test]
#[ignore = "writes the golden files of a new version"]
fn golden_files_of_a_new_version_are_written_once() {
    let dir = golden(CURRENT.max);
    fs::create_dir(&dir).unwrap_or_else(|e| panic!("{}: {e}: golden files never change; raise CURRENT in ha-core's version.rs for a new version", dir.display()));
    for (record, lines) in files(&all(CURRENT.max).unwrap()) {
        fs::write(dir.join(format!("{record}.txt")), lines).unwrap();
    }
}

/// The truncation points: every byte for a short record or with `HA_FULL=1`, otherwise about 300.
fn ends(length: usize) -> impl Iterator<Item = usize> {
    let every = match std::env::var_os("HA_FULL") {
        Some(_) => 1,
        None => length / 300 + 1,
    };
    (0..length).step_by(every).chain(length.checked_sub(1))
}

#[test]
fn samples_round_trip_and_fail_when_truncated() {
    for version in (V1.0..=CURRENT.max.0).map(RecordVersion) {
        for sample in all(version).unwrap() {
            let what = format!("{} {} at {version}", sample.record, sample.name);
            assert_eq!((sample.reads)(&sample.bytes), Ok(true), "{what}");
            for end in ends(sample.bytes.len()) {
                assert!(
                    (sample.reads)(&sample.bytes[..end]).is_err(),
                    "{what}, {end}"
                );
            }
            let longer = [sample.bytes.as_slice(), &[0]].concat();
            assert!((sample.reads)(&longer).is_err(), "{what}");
        }
    }
}

#[test]
fn record_kinds_are_not_interchangeable() {
    let mut samples = all(V1).unwrap();
    // `replay` has the same kind as `state`.
    samples.retain(|s| s.record != "replay");
    for a in &samples {
        for b in samples.iter().filter(|b| a.record != b.record) {
            assert!(
                (a.reads)(&b.bytes).is_err(),
                "{} taken for {}",
                b.record,
                a.record
            );
        }
    }
}

#[test]
fn a_newer_record_is_reported_with_its_version_and_a_remedy() {
    let newer = RecordVersion(CURRENT.max.0 + 1);
    let bytes = encode(newer, &Vote::default()).unwrap();
    let refused = decode::<Vote>(CURRENT, &bytes).unwrap_err();
    let words = refused.to_string();
    assert!(
        words.contains(&format!("supports version {newer}")) && words.contains("Install"),
        "{words}"
    );
    // A nested entry has its own version.
    let entry = Entry {
        version: newer,
        id: LogId::default(),
        payload: Payload::Blank,
    };
    let bytes = encode(V1, &entry).unwrap();
    assert!(matches!(
        decode::<Entry>(CURRENT, &bytes),
        Err(RecordError::Newer { found, .. }) if found == newer
    ));
    assert!(
        decode::<Vote>(CURRENT, &[0, 2, 0, 0, 0]).is_err(),
        "no version 0"
    );
}

#[test]
fn the_senders_versions_are_readable_in_a_newer_message() {
    let later = VersionRange {
        min: RecordVersion(7),
        max: RecordVersion(900),
    };
    let bytes = encode_message(RecordVersion(900), later, &ha_format::lease::Released).unwrap();
    assert!(decode_message::<ha_format::lease::Released>(CURRENT, &bytes).is_err());
    assert_eq!(sender_versions(&bytes), Some(later));
    assert_eq!(sender_versions(&bytes[..3]), None);
    assert_eq!(
        sender_versions(&[1, 26, 9, 8]),
        None,
        "the newest is before the oldest"
    );
}

/// A large count must not cause an allocation.
#[test]
fn an_excessive_length_fails_without_allocating() {
    let mut bytes = encode(V1, &None::<LogId>).unwrap();
    bytes.truncate(2);
    bytes[1] = 4;
    bytes.extend([0, 0, 253, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 0, 0]);
    assert_eq!(
        decode::<snapshot::Header>(CURRENT, &bytes),
        Err(RecordError::Malformed("unexpected end of data"))
    );
}

#[test]
fn newer_values_cannot_be_encoded_at_an_older_version() {
    use ha_core::state::Facts;
    use ha_core::state::command::{Command, StampedCommand};
    let stamped = StampedCommand {
        at: ha_core::base::time::Timestamp(1),
        by: String::new(),
        command: Command::ForgetMember(ha_core::base::id::NodeId::from_random(1)),
        request: None,
    };
    let refused = encode(V1, &stamped).unwrap_err();
    assert!(matches!(
        refused,
        RecordError::NotYet {
            what: "ForgetMember",
            needs: RecordVersion(2),
            at: V1
        }
    ));
    let next = encode(CURRENT.max, &stamped).unwrap();
    assert_eq!(decode::<StampedCommand>(CURRENT, &next), Ok(stamped));
    // A record must not contain values that are newer than its version.
    let lies = [&[1], &next[1..]].concat();
    assert!(matches!(
        decode::<StampedCommand>(CURRENT, &lies),
        Err(RecordError::Malformed(_))
    ));
    let mut facts = Facts::default();
    assert!(encode(V1, &facts).is_ok());
    std::sync::Arc::make_mut(&mut facts.direct).number = 1;
    assert!(matches!(
        encode(V1, &facts),
        Err(RecordError::NotYet { what: "direct", .. })
    ));
    let next = encode(CURRENT.max, &facts).unwrap();
    assert_eq!(decode::<Facts>(CURRENT, &next), Ok(facts));
}
