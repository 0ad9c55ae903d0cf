//! Fixed seeds, determinism and the planted bugs of direct mode.

use ha_simulations::cluster::plan::Theme;
use ha_simulations::cluster::{Run, planted, run};
use ha_simulations::sweep::replay;

/// The length of each run, in milliseconds.
const LENGTH: u64 = 10_000;

fn direct(seed: u64) -> Run {
    Run::themed(seed, LENGTH, Theme::Direct)
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn connections_survive_faults_and_changes() {
    let (mut searched, mut moved) = (0, 0);
    for seed in 0..5 {
        let outcome = run(direct(seed));
        assert_eq!(outcome.violation, None, "replay: {}", replay(&direct(seed)));
        searched += outcome.counts.get("connections found by a search");
        moved += outcome.counts.get("connections that outlived a VIP owner");
    }
    assert!(searched > 50 && moved > 10, "{searched} {moved}");
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_seed_gives_the_same_trace() {
    assert_eq!(run(direct(0)), run(direct(0)));
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn every_planted_bug_is_found() {
    for bug in planted::ALL.iter().filter(|b| b.theme == Theme::Direct) {
        // About one seed in 60 shows `deleted-before-leaving`. The search ends at the first.
        let is_found = (0..300).any(|seed| {
            let violation = run(bug.run(seed, LENGTH)).violation;
            violation.is_some_and(|v| bug.is_found_by(&v))
        });
        assert!(is_found, "{} was not found", bug.word);
    }
}
