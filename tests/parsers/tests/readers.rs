//! Runs the fuzz targets on mutated samples and on past findings (`tests/fuzz/inputs`).

#![allow(clippy::unwrap_used, reason = "a panic fails the test that caused it")]

use ha_inputs::{READERS, Reader, samples};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::path::Path;

/// Mutations per sample; ten times as many with `HA_FULL=1`.
const MUTATIONS: u64 = 3000;

/// The mutation seeds. CI uses new ones in each run, and prints them for reproduction.
fn changes() -> std::ops::Range<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|n| n.parse::<u64>().unwrap());
    let from = number("HA_READERS_FROM").unwrap_or(0);
    let many = if std::env::var_os("HA_FULL").is_some() {
        10 * MUTATIONS
    } else {
        MUTATIONS
    };
    from..from + many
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
            assert!(
                read.is_ok(),
                "{name}: sample {at}, HA_READERS_FROM={change}: {changed:?}"
            );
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
    let inputs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/inputs");
    for target in std::fs::read_dir(&inputs).unwrap() {
        let target = target.unwrap();
        for input in std::fs::read_dir(target.path()).unwrap() {
            let input = input.unwrap().path();
            println!("{}", input.display());
            reader(&target.file_name().to_string_lossy())(&std::fs::read(&input).unwrap());
        }
    }
}
