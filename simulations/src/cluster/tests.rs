//! A fixed sweep, seeds that once failed, the same seed twice, and a few planted bugs that must be found.

use super::plan::Kind;
use super::*;

const SECONDS: u64 = 1000;

fn short(seed: u64) -> Run {
    Run::of(seed, 20 * SECONDS)
}

#[test]
fn no_seed_of_the_fixed_sweep_violates_an_invariant() {
    for seed in 0..20 {
        let outcome = run(short(seed));
        assert_eq!(
            outcome.violation,
            None,
            "replay: {}",
            crate::sweep::replay(&short(seed))
        );
    }
}

#[test]
fn seeds_that_once_failed_do_not_fail_again() {
    let lines = include_str!("../../seeds.txt")
        .lines()
        .filter(|l| !l.starts_with('#'));
    let mut replayed = 0;
    for line in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<u64>().expect("two numbers in a line");
        let mut again = Run::of(number(0), number(1) * SECONDS);
        if let Some(theme) = words.get(2) {
            again.theme = Theme::named(theme).expect("a theme");
        }
        if words.len() > 3 {
            again.promise = number(3);
        }
        assert_eq!(
            run(again.clone()).violation,
            None,
            "replay: {}",
            crate::sweep::replay(&again)
        );
        replayed += 1;
    }
    assert!(replayed > 0, "the file has none");
}

#[test]
fn the_same_seed_is_the_same_story_also_beside_another() {
    for seed in 0..3 {
        let alone = run(short(seed));
        let beside = std::thread::spawn(move || run(short(seed + 100)));
        let again = run(short(seed));
        beside.join().expect("the other run ends");
        assert_eq!(alone, again);
        assert_ne!(
            alone.story,
            run(short(seed + 5)).story,
            "another seed is another story"
        );
    }
}

/// In so many plans each of the quick ones shows; most do in the first.
const SEEDS: u64 = 200;

/// The quick ones; `-- --planted` has them all.
#[test]
fn planted_bugs_are_found() {
    for word in [
        "released-before-away",
        "acknowledges-before-flush",
        "forwards-before-commit",
        "proxy-ignores-lease",
        "transfer-before-release",
        "order-on-one-node",
        "own-clock",
        "writes-at-newest",
        "speaks-for-others",
        "drain-moves-address",
        "leaves-at-first-refusal",
        "suspicion-rebinds",
        "dies-early",
        "waits-for-one",
        "override-ignored",
        "pin-ignored",
        "spill-over-stays",
        "group-ignored",
        "requests-forgotten",
        "expected-unchecked",
        "stale-reads",
        "own-lease-counts",
        "snapshot-without-answers",
        "relocations-lost",
        "removes-unasked",
        "snapshot-not-awaited",
        "votes-for-target-only",
        "lease-waits-for-state",
        "large-in-a-hurry",
        "track-ignored",
        "begun-not-committed",
        "done-lost",
        "two-runners",
        "returns-unasked",
        "claims-on-silence",
        "histories-not-compared",
        "beacons-lost",
        "vote-not-surrendered",
        "original-not-asked",
        "unconfirmed-defends",
        "no-wait-after-restart",
        "releases-from-anyone",
    ] {
        let bug = Planted::named(word).expect("it is in the table");
        let found = (0..SEEDS).find(|seed| {
            run(bug.run(*seed, 30 * SECONDS))
                .violation
                .is_some_and(|v| bug.is_found_by(&v))
        });
        assert!(found.is_some(), "{word} escaped {SEEDS} seeds");
    }
}

/// Both versions of the program in one cluster, upgraded and downgraded among the faults.
#[test]
fn clusters_go_from_one_version_to_the_next() {
    let mut counts = counts::Counts::default();
    for seed in 0..10 {
        let upgrading = Run {
            theme: Theme::Upgrading,
            ..Run::of(seed, 40 * SECONDS)
        };
        let outcome = run(upgrading.clone());
        assert_eq!(
            outcome.violation,
            None,
            "replay: {}",
            crate::sweep::replay(&upgrading)
        );
        for (what, many) in outcome.counts.of {
            counts.add_many(what, many);
        }
    }
    let mut must = vec![
        "upgrade",
        "downgrade",
        "versions activated",
        "downgrades refused",
        "snapshots installed",
        "memberships shrunk",
    ];
    if cfg!(feature = "next") {
        must.push("rehearsals");
    }
    for what in must {
        assert!(
            counts.of.contains_key(what),
            "{what} never happened: {counts:?}"
        );
    }
}

#[test]
fn five_voters_and_many_learners_agree() {
    let run_of_many = Run {
        nodes: 30,
        witness: false,
        faults: Some(Vec::new()),
        ..Run::of(1, SECONDS)
    };
    assert_eq!(run(run_of_many).violation, None);
}

/// One member says whatever it likes: there are never two holders, and once it is silent or replaced all is well again.
#[test]
fn a_cluster_lives_through_an_evil_member() {
    let mut counts = counts::Counts::default();
    for seed in 0..15 {
        let evil = Run {
            theme: Theme::Evil,
            ..Run::of(seed, 20 * SECONDS)
        };
        let outcome = run(evil.clone());
        assert_eq!(
            outcome.violation,
            None,
            "replay: {}",
            crate::sweep::replay(&evil)
        );
        for (what, many) in outcome.counts.of {
            counts.add_many(what, many);
        }
    }
    for what in [
        "evil words",
        "claims",
        "sessions",
        "nodes replaced",
        "recoveries",
    ] {
        assert!(
            counts.of.contains_key(what),
            "{what} never happened: {counts:?}"
        );
    }
}

/// What an operator says of servers holds, whoever leads, and ends by itself.
#[test]
fn who_is_forced_down_gets_nobody_and_comes_back() {
    let mut overrides = 0;
    for seed in 0..6 {
        let overridden = Run {
            theme: Theme::Overridden,
            ..Run::of(seed, 30 * SECONDS)
        };
        let outcome = run(overridden.clone());
        let replay = crate::sweep::replay(&overridden);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        overrides += outcome
            .counts
            .of
            .get("overrides")
            .copied()
            .unwrap_or_default();
    }
    assert!(overrides > 50, "{overrides}");
}

/// Pins, and a group of two backends whose servers grow when they come up, under all faults.
#[test]
fn who_is_pinned_stays_and_who_spilled_over_comes_back() {
    for seed in 0..10 {
        let grouped = Run {
            theme: Theme::Grouped,
            ..Run::of(seed, 30 * SECONDS)
        };
        let outcome = run(grouped.clone());
        let replay = crate::sweep::replay(&grouped);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        let sessions = outcome.counts.of.get("sessions").copied();
        assert!(sessions.is_some_and(|n| n > 100), "{sessions:?}");
    }
}

/// All are lost, one goes on with what was acknowledged, and the others come back: a majority that must not serve.
#[test]
fn one_goes_on_alone_and_nobody_beside_it() {
    let (mut taken_over, mut told) = (0, 0);
    for seed in 0..10 {
        let alone = Run {
            theme: Theme::Alone,
            ..Run::of(seed, 20 * SECONDS)
        };
        let outcome = run(alone.clone());
        let replay = crate::sweep::replay(&alone);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        let count = |what| outcome.counts.of.get(what).copied().unwrap_or(0);
        taken_over += count("logs taken over");
        told += count("former members told");
    }
    assert!(taken_over >= 10 && told > 20, "{taken_over} {told}");
}

/// Whoever dies while it runs an action for the cluster: it is not run twice, and not lost.
#[test]
fn one_node_acts_for_all_once() {
    let (mut actions, mut ordered) = (0, 0);
    for seed in 0..10 {
        let once = Run {
            theme: Theme::Once,
            ..Run::of(seed, 30 * SECONDS)
        };
        let outcome = run(once.clone());
        let replay = crate::sweep::replay(&once);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        let count = |what| outcome.counts.of.get(what).copied().unwrap_or(0);
        actions += count("actions run");
        ordered += count("actions ordered");
    }
    assert!(actions > 50 && ordered > 50, "{actions} {ordered}");
}

/// The heartbeats of a leader do not wait for its next `Lease`: while none is answered it may decide nothing.
#[test]
fn who_leads_decides_however_long_the_promise_is() {
    let (mut done, mut refused) = (0, 0);
    for seed in 0..8 {
        // Nothing happens before that.
        let late = Fault {
            at: 60 * SECONDS,
            kind: Kind::SlowDisk,
            lasts: 500,
            node: Some(2),
            into: 0,
        };
        let calm = Run {
            nodes: 3,
            witness: false,
            promise: LONG_PROMISE,
            // No message is lost.
            theme: Theme::Draining,
            faults: Some(vec![late]),
            ..Run::of(seed, 60 * SECONDS)
        };
        let outcome = run(calm);
        assert_eq!(outcome.violation, None, "seed {seed}");
        let count = |what| outcome.counts.of.get(what).copied().unwrap_or(0);
        done += count("operator's orders done");
        refused += count("orders refused by who leads");
    }
    assert!(done > 40 && refused == 0, "{refused} beside {done}");
}

/// The leader's messages arrive, but most or all of the replies are lost.
#[test]
fn a_leader_that_receives_no_replies_is_replaced() {
    // An even `into` selects inbound loss: 66 drops 96 % and 70 drops everything.
    for (nodes, promise, into) in [(3, PROMISE, 70), (3, LONG_PROMISE, 70), (5, PROMISE, 66)] {
        let loss = Fault {
            at: 5 * SECONDS,
            kind: Kind::OneWayLoss,
            lasts: 13 * SECONDS,
            node: None,
            into,
        };
        let outcome = run(Run {
            nodes,
            promise,
            theme: Theme::OneWay,
            faults: Some(vec![loss]),
            ..short(0)
        });
        assert_eq!(outcome.violation, None, "{nodes} nodes, {promise} ms");
        assert!(outcome.counts.of["elections"] > 1);
    }
}

#[test]
fn reverted_and_cloned_nodes_do_no_harm() {
    let mut exercised = std::collections::BTreeSet::new();
    for (theme, seeds) in [(Theme::Reverts, 40), (Theme::Clones, 15)] {
        for seed in 0..seeds {
            let outcome = run(Run {
                theme,
                ..short(seed)
            });
            assert_eq!(outcome.violation, None, "{theme:?}, seed {seed}");
            exercised.extend(outcome.counts.of.into_keys());
        }
    }
    for case in [
        "memory snapshots",
        "disk snapshots",
        "sole voters reverted",
        "votes surrendered",
        "sole voters cloned",
        "other nodes cloned",
    ] {
        assert!(exercised.contains(case), "no seed covers: {case}");
    }
}
