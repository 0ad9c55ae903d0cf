//! Imports fixtures with random edits. The output must always be valid, and HAProxy must accept
//! every input that converts completely.

use super::{files, import_haproxy, imported, read, refused, root};
use ha_config::parse_cluster;
use ha_import::{ImportRequest, InputFile, Selection, import_selected, sections_to_skip};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

/// The number of cases. `HA_READERS_CHANGES` overrides it; `HA_READERS_FROM` is the first seed.
const CHANGES: u64 = 2000;
/// The seeds that have failed in `.ci/full`. Every run repeats them.
const FAILED_SEEDS: &[u64] = &[];

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn fixtures() -> Vec<String> {
    let directories =
        ["whole", "partly"].map(|d| files(&root().join("cli/import/fixtures").join(d)));
    directories
        .into_iter()
        .flatten()
        .map(|(_, text)| text)
        .collect()
}

/// A fixture with a few random edits.
fn mutated(fixtures: &[String], random: &mut SmallRng) -> String {
    let any = |random: &mut SmallRng| &fixtures[random.random_range(0..fixtures.len())];
    let mut lines: Vec<String> = any(random).lines().map(str::to_owned).collect();
    for _ in 0..random.random_range(1..5) {
        let (at, to) = (
            random.random_range(0..lines.len()),
            random.random_range(0..lines.len()),
        );
        match random.random_range(0..6) {
            0 if lines.len() > 2 => drop(lines.remove(at)),
            1 => lines.insert(to, lines[at].clone()),
            2 => lines.swap(at, to),
            3 | 4 => {
                let other: Vec<&str> = any(random).lines().collect();
                let line = other[random.random_range(0..other.len())];
                lines.insert(at, line.to_owned());
            }
            _ => {
                let digit = |c: char| c.is_ascii_digit();
                let numbers = ["0", "1", "443", "65535", "4294967296", "x"];
                let other = numbers[random.random_range(0..numbers.len())];
                if let Some(begin) = lines[at].rfind(digit) {
                    lines[at].replace_range(begin..=begin, other);
                }
            }
        }
    }
    lines.join("\n") + "\n"
}

#[test]
fn output_is_valid_for_any_mutated_input() {
    let fixtures = fixtures();
    let from = number("HA_READERS_FROM").unwrap_or(0);
    let seeds = from..from + number("HA_READERS_CHANGES").unwrap_or(CHANGES);
    for seed in FAILED_SEEDS.iter().copied().chain(seeds) {
        let text = mutated(&fixtures, &mut SmallRng::seed_from_u64(seed));
        let found = import_haproxy("haproxy.cfg", &text);
        if let Err(problems) = parse_cluster("cluster.toml", &found.cluster) {
            let lost = refused(&found).len();
            panic!(
                "HA_READERS_FROM={seed}, {lost} lines lost: {problems}\n{text}\n{}",
                found.cluster
            );
        }
        assert!(found.is_valid, "HA_READERS_FROM={seed}");
        if std::env::var("HA_WITH_HAPROXY").is_ok() && refused(&found).is_empty() {
            super::assert_haproxy_accepts(&format!("HA_READERS_FROM={seed}"), &text);
        }
    }
}

#[test]
fn mutated_keepalived_file_is_valid_or_refused() {
    let fixtures = files(&root().join("cli/import/fixtures/keepalived"));
    let fixtures: Vec<String> = fixtures.into_iter().map(|(_, text)| text).collect();
    for seed in 0..number("HA_READERS_CHANGES").unwrap_or(CHANGES) / 5 {
        let text = &mutated(&fixtures, &mut SmallRng::seed_from_u64(seed));
        let found = imported(&[], &[InputFile { name: "k", text }]);
        if found.is_valid || refused(&found).is_empty() {
            read(text, &found.cluster);
        }
    }
}

#[test]
fn suggested_selection_is_complete_and_valid() {
    let (fixtures, mut suggested) = (fixtures(), 0);
    for seed in 0..number("HA_READERS_CHANGES").unwrap_or(CHANGES) / 10 {
        let text = &(mutated(&fixtures, &mut SmallRng::seed_from_u64(seed))
            + "defaults\nlisten plain\n bind 10.0.0.99:9\n server s 10.0.1.1\n");
        let request = ImportRequest {
            haproxy: &[InputFile { name: "h", text }],
            keepalived: &[],
            virtual_ips: &[],
            nodes: &[],
            variable: &|_| None,
        };
        let Some(skip) = sections_to_skip(&request, &Selection::default()) else {
            continue;
        };
        suggested += usize::from(!skip.is_empty());
        let found = import_selected(
            &request,
            &Selection {
                only: Vec::new(),
                skip,
            },
        )
        .unwrap();
        assert_eq!(found.count.refused, 0, "{text}");
        assert!(found.left_out.iter().all(|s| s.name != "plain"), "{text}");
        read(text, &found.cluster);
    }
    assert!(suggested > 0);
}
