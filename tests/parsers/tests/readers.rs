//! Runs the fuzz targets on mutated samples and on past findings (`tests/fuzz/inputs`).

#![allow(clippy::unwrap_used, reason = "a panic fails the test that caused it")]

use ha_test_parsers::{READERS, Reader, samples};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::path::{Path, PathBuf};

/// The seeds of each sample's mutations. `.ci/full` sets `HA_READERS_FROM` to get new ones.
fn changes() -> std::ops::Range<u64> {
    let chosen = std::env::var("HA_READERS_FROM").ok();
    let count = if std::env::var_os("HA_FULL").is_some() {
        30_000
    } else if chosen.is_some() {
        3000
    } else {
        500
    };
    let from = chosen.map_or(0, |seed| seed.parse().unwrap());
    from..from + count
}

fn findings() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/inputs")
}

fn reader(name: &str) -> Reader {
    READERS
        .iter()
        .find(|(n, _)| *n == name)
        .unwrap_or_else(|| panic!("unknown fuzz target {name}"))
        .1
}

#[test]
fn mutated_samples_never_panic() {
    let samples = samples().unwrap();
    assert!(
        READERS
            .iter()
            .all(|(name, _)| samples.iter().any(|(n, _)| n == name)),
        "each reader has a sample"
    );
    for (at, (name, sample)) in samples.iter().enumerate() {
        reader(name)(sample);
        for change in changes() {
            let mut random = SmallRng::seed_from_u64((at as u64) << 48 | change);
            let changed = mutate(
                sample,
                &samples[random.random_range(0..samples.len())].1,
                &mut random,
            );
            let read = std::panic::catch_unwind(|| reader(name)(&changed));
            if read.is_err() {
                // A mutation changes with the samples, so the input itself joins the fixed ones.
                let kept = findings()
                    .join(name)
                    .join(format!("mutation-{at}-{change}"));
                std::fs::create_dir_all(findings().join(name)).unwrap();
                std::fs::write(&kept, changed).unwrap();
                panic!("{name}: sample {at}, HA_READERS_FROM={change}: commit {kept:?}");
            }
        }
    }
}

/// Overwrites, removes or duplicates a few bytes, or splices them in from another sample.
fn mutate(sample: &[u8], other: &[u8], random: &mut SmallRng) -> Vec<u8> {
    let mut bytes = sample.to_vec();
    for _ in 0..random.random_range(1..6) {
        let at = random.random_range(0..=bytes.len());
        let end = (at + random.random_range(0..16)).min(bytes.len());
        match random.random_range(0..6) {
            0 => bytes.truncate(at),
            1 => drop(bytes.drain(at..end)),
            2 => bytes.splice(at..at, bytes[at..end].to_vec()).for_each(drop),
            3 if !other.is_empty() => {
                let from = random.random_range(0..other.len());
                let piece = other[from..(from + 16).min(other.len())].to_vec();
                bytes.splice(at..end, piece).for_each(drop);
            }
            _ if at < bytes.len() => {
                bytes[at] = [
                    0,
                    1,
                    127,
                    128,
                    250,
                    251,
                    252,
                    253,
                    254,
                    255,
                    random.random(),
                ][random.random_range(0..11)]
            }
            _ => bytes.push(random.random()),
        }
    }
    bytes
}

#[test]
fn past_findings_never_panic() {
    for target in std::fs::read_dir(findings()).unwrap() {
        let target = target.unwrap();
        for input in std::fs::read_dir(target.path()).unwrap() {
            let input = input.unwrap().path();
            println!("{}", input.display());
            reader(&target.file_name().to_string_lossy())(&std::fs::read(&input).unwrap());
        }
    }
}
