//! A fixed sweep, recorded seeds, determinism, themes and the quick planted bugs.

use ha_simulations::cluster::counts::Counts;
use ha_simulations::cluster::plan::{Fault, Kind, Theme};
use ha_simulations::cluster::site::Scenario;
use ha_simulations::cluster::stopped_upgrade;
use ha_simulations::cluster::{FAILOVER_TIMEOUT, LONG_FAILOVER_TIMEOUT, Run, planted, run};
use ha_simulations::sweep::replay;

const SECONDS: u64 = 1000;

fn short(seed: u64) -> Run {
    Run::of(seed, 20 * SECONDS)
}

/// Runs the seeds in a theme, requires that none fails, and returns their total counts.
fn passing_runs(theme: Theme, seeds: impl IntoIterator<Item = u64>, seconds: u64) -> Counts {
    let mut counts = Counts::default();
    for seed in seeds {
        let themed = Run {
            theme,
            ..Run::of(seed, seconds * SECONDS)
        };
        let replay = replay(&themed);
        let outcome = run(themed);
        assert_eq!(outcome.violation, None, "replay: {replay}");
        for (what, count) in outcome.counts.of {
            counts.add_many(what, count);
        }
    }
    counts
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn no_seed_of_the_fixed_sweep_violates_an_invariant() {
    for seed in 0..20 {
        let outcome = run(short(seed));
        assert_eq!(outcome.violation, None, "replay: {}", replay(&short(seed)));
    }
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn seeds_that_once_failed_do_not_fail_again() {
    let lines = include_str!("../../seeds.txt")
        .lines()
        .filter(|l| !l.starts_with('#'));
    let mut replayed = 0;
    for line in lines {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<u64>().expect("two numbers in a line");
        let named = words.get(2).map(|t| Theme::named(t).expect("a theme"));
        let theme = named.unwrap_or(Theme::of(number(0)));
        let mut again = Run::themed(number(0), number(1) * SECONDS, theme);
        match words.get(3) {
            Some(word) if theme == Theme::Site => {
                again.scenario = Scenario::named(word).expect("a scenario");
            }
            Some(_) => again.failover_timeout = number(3),
            None => {}
        }
        assert_eq!(
            run(again.clone()).violation,
            None,
            "replay: {}",
            replay(&again)
        );
        replayed += 1;
    }
    assert!(replayed > 0, "seeds.txt has no seeds");
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_seed_gives_the_same_trace_even_beside_another_run() {
    for seed in 0..3 {
        let alone = run(short(seed));
        let beside = std::thread::spawn(move || run(short(seed + 100)));
        let again = run(short(seed));
        beside.join().expect("the other run ends");
        assert_eq!(alone, again);
        assert_ne!(
            alone.trace,
            run(short(seed + 5)).trace,
            "different seeds give different traces"
        );
    }
}

/// Each quick bug is found within this many seeds, and most with the first.
const SEEDS: u64 = 400;

/// Only the quick bugs. `--planted` runs them all.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn planted_bugs_are_found() {
    // The module `direct` has the bugs of direct mode.
    let quick = |bug: &&planted::Bug| !bug.is_slow && bug.theme != Theme::Direct;
    for bug in planted::ALL.iter().filter(quick) {
        assert_found(bug);
    }
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_planted_split_brain_is_found() {
    let bug = planted::ALL.iter().find(|bug| bug.word == "lease-too-long");
    assert_found(bug.expect("the table has this bug"));
}

fn assert_found(bug: &planted::Bug) {
    let is_found = (0..SEEDS).any(|seed| {
        let violation = run(bug.run(seed, 30 * SECONDS)).violation;
        violation.is_some_and(|v| bug.is_found_by(&v))
    });
    assert!(is_found, "{} escaped {SEEDS} seeds", bug.word);
}

/// Nodes are upgraded and downgraded during faults.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn clusters_go_from_one_version_to_the_next() {
    let counts = passing_runs(Theme::Upgrading, 0..10, 40);
    let must = [
        "upgrade",
        "downgrade",
        "versions activated",
        "downgrades refused",
        "snapshots installed",
        "memberships shrunk",
    ];
    for what in must {
        assert!(
            counts.of.contains_key(what),
            "{what} never happened: {counts:?}"
        );
    }
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_stopped_old_cluster_serves_again_once_a_majority_is_upgraded() {
    let counts = passing_runs(Theme::StoppedUpgrade, 0..20, 20);
    for what in stopped_upgrade::MUST_HAPPEN {
        assert!(counts.get(what) > 0, "{what} never happened: {counts:?}");
    }
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn five_voters_and_many_learners_agree() {
    let run_of_many = Run {
        nodes: 30,
        witness: false,
        faults: Some(Vec::new()),
        ..Run::of(1, SECONDS)
    };
    assert_eq!(run(run_of_many).violation, None);
}

/// A compromised member causes no split brain, and the cluster recovers afterwards.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_cluster_survives_a_compromised_member() {
    let counts = passing_runs(Theme::Evil, 0..15, 20);
    for what in [
        "forged messages",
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

/// Overrides survive leader changes and expire.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_server_forced_down_gets_no_clients_and_returns() {
    let counts = passing_runs(Theme::Overridden, 0..6, 30);
    let overrides = counts.get("overrides");
    assert!(overrides > 50, "{overrides}");
}

/// Pins and a group of two backends with slow start, under all faults.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn pins_hold_and_spill_over_ends() {
    for seed in 0..10 {
        let sessions = passing_runs(Theme::Grouped, [seed], 30).get("sessions");
        assert!(sessions > 100, "{sessions}");
    }
}

/// Recovery keeps acknowledged writes, and the returning old majority does not serve.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn only_the_recovered_node_serves() {
    let counts = passing_runs(Theme::Alone, 0..10, 20);
    let taken_over = counts.get("nodes recovered alone");
    let reported = counts.get("former members refused");
    assert!(taken_over >= 10 && reported > 20, "{taken_over} {reported}");
}

/// An action is neither repeated nor lost when a node fails during it.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_cluster_wide_action_runs_once() {
    let counts = passing_runs(Theme::Once, 0..10, 30);
    let (actions, ordered) = (counts.get("actions run"), counts.get("actions requested"));
    assert!(actions > 50 && ordered > 50, "{actions} {ordered}");
}

/// Heartbeats must not wait for the next `Lease`, because a leader without replies refuses writes.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn the_leader_accepts_writes_with_a_long_failover_timeout() {
    let (mut done, mut refused) = (0, 0);
    for seed in 0..8 {
        // The only fault comes at the end.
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
            failover_timeout: LONG_FAILOVER_TIMEOUT,
            // This theme has no packet loss.
            theme: Theme::Draining,
            faults: Some(vec![late]),
            ..Run::of(seed, 60 * SECONDS)
        };
        let outcome = run(calm);
        assert_eq!(outcome.violation, None, "seed {seed}");
        let count = |what| outcome.counts.of.get(what).copied().unwrap_or(0);
        done += count("user commands done");
        refused += count("commands refused by the leader");
    }
    assert!(done > 40 && refused == 0, "{refused} refused, {done} done");
}

/// The leader's messages arrive, but most or all of the replies are lost.
#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
fn a_leader_that_receives_no_replies_is_replaced() {
    // An even `into` selects inbound loss: 66 drops 96 % and 70 drops everything.
    for (nodes, failover_timeout, into) in [
        (3, FAILOVER_TIMEOUT, 70),
        (3, LONG_FAILOVER_TIMEOUT, 70),
        (5, FAILOVER_TIMEOUT, 66),
    ] {
        let loss = Fault {
            at: 5 * SECONDS,
            kind: Kind::OneWayLoss,
            lasts: 13 * SECONDS,
            node: None,
            into,
        };
        let outcome = run(Run {
            nodes,
            failover_timeout,
            theme: Theme::OneWay,
            faults: Some(vec![loss]),
            ..short(0)
        });
        assert_eq!(
            outcome.violation, None,
            "{nodes} nodes, {failover_timeout} ms"
        );
        assert!(outcome.counts.of["elections"] > 1);
    }
}

#[test]
#[ignore = "takes minutes: use tests/run --simulation"]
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
