//! Runs many seeds in parallel, and reports progress, coverage and replay commands.

use crate::cluster::counts::Counts;
use crate::cluster::plan::{KINDS, Theme, is_for_a_theme, word};
use crate::cluster::planted::{self, Bug, Planted};
use crate::cluster::site::Scenario;
use crate::cluster::{Outcome, Run, direct, run};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A planted bug must be detected within this many seeds.
const PLANTED_WITHIN: u64 = 200;
/// Coverage is checked only in sweeps of at least this many seeds.
const COVERAGE_FROM: u64 = 100;
/// The events that a sweep must cover, besides every kind of fault.
const MUST_HAPPEN: [&str; 17] = [
    "elections",
    "claims",
    "sessions",
    "clients bound",
    "user commands done",
    "snapshots installed",
    "transfers received",
    "log truncations",
    "nodes replaced",
    "memberships shrunk",
    "takeovers within bounds",
    "long-lived sessions",
    "sessions cut",
    "versions activated",
    "downgrades refused",
    "waits for a slot",
    "waits for any slot",
];
/// The events that a sweep of one theme must cover.
const MUST_HAPPEN_IN_A_THEME: [&str; 5] = [
    "elections",
    "claims",
    "sessions",
    "clients bound",
    "recoveries",
];

#[derive(Clone, Copy, Debug)]
pub struct Sweep {
    pub from: u64,
    pub seeds: u64,
    pub jobs: usize,
    /// The theme of all runs, if it is fixed.
    pub theme: Option<Theme>,
    /// No new run begins after this time.
    pub within: Option<Duration>,
}

/// The command that replays a run.
pub fn replay(run: &Run) -> String {
    let planted = run
        .planted
        .word()
        .map_or(String::new(), |word| format!(" --planted {word}"));
    let theme = if run.theme == Theme::of(run.seed) {
        String::new()
    } else {
        format!(" --theme {}", run.theme.word())
    };
    let usual = Run::themed(run.seed, run.length, run.theme);
    let scenario = if run.theme == Theme::Site && run.scenario != usual.scenario {
        format!(" --scenario {}", run.scenario.word())
    } else {
        String::new()
    };
    let is_usual = (run.nodes, run.witness) == (usual.nodes, usual.witness);
    let sized = match (is_usual, run.witness) {
        (true, _) => String::new(),
        (false, false) => format!(" --nodes {}", run.nodes),
        (false, true) => format!(" --nodes {} --witness", run.nodes),
    };
    // Some planted bugs set their own failover timeout.
    let failover_timeout = if run.theme == Theme::Site
        || (run.failover_timeout == usual.failover_timeout && run.planted == Planted::Nothing)
    {
        String::new()
    } else {
        format!(" --promise {}", run.failover_timeout)
    };
    format!(
        "cargo run --release -p ha-simulations -- --seed {}{sized} --seconds {}{theme}{scenario}{failover_timeout}{planted} --trace",
        run.seed,
        run.length / 1000
    )
}

/// Runs one seed, and prints its trace hash and any violation.
pub fn one(what: &Run) -> ExitCode {
    let outcome = run(what.clone());
    let (hash, lines) = outcome.trace;
    println!(
        "seed {}, {} nodes{}: trace {hash:016x}, {lines} lines, {} simulated ms",
        what.seed,
        what.nodes,
        if what.witness { ", one a witness" } else { "" },
        outcome.simulated
    );
    match outcome.violation {
        None => ExitCode::SUCCESS,
        Some(violation) => {
            println!(
                "VIOLATION {violation}\nreplay: {}\nfewer faults: add --shrink",
                replay(what)
            );
            ExitCode::from(1)
        }
    }
}

#[derive(Default)]
struct Total {
    counts: Counts,
    runs: u64,
    simulated: u64,
    failed: Vec<(Run, String)>,
    /// The names of the planned faults.
    planned: BTreeSet<&'static str>,
}

impl Sweep {
    /// Runs the sweep and prints its summary.
    #[allow(
        clippy::disallowed_methods,
        reason = "a sweep reports its rate in real time"
    )]
    pub fn main(&self, make: impl Fn(u64) -> Run + Sync) -> ExitCode {
        let began = Instant::now();
        let total = self.carry_out(&make, began);
        for (run, violation) in &total.failed {
            println!(
                "seed {}, {} nodes: {violation}\n  replay: {}",
                run.seed,
                run.nodes,
                replay(run)
            );
        }
        let wall = began.elapsed().as_secs_f64().max(0.001);
        let seconds = total.simulated as f64 / 1000.0;
        println!(
            "{} seeds from {}: {seconds:.0} simulated seconds in {wall:.0} s, {:.0} per second and job; {} violations",
            total.runs,
            self.from,
            seconds / wall / self.jobs as f64,
            total.failed.len()
        );
        for (what, count) in &total.counts.of {
            println!("  {count:>8} {what}");
        }
        if !total.failed.is_empty() {
            return ExitCode::from(1);
        }
        let mut excuses = crate::cluster::site::EXCUSES.iter();
        if let Some(excuse) = excuses.find(|e| total.counts.get(e.name) > e.limit(total.runs)) {
            println!(
                "more than {} % of the runs are excused: {}",
                excuse.percent, excuse.name
            );
            return ExitCode::from(1);
        }
        let missing = total.missing(self.theme, make(self.from).scenario);
        if total.runs >= COVERAGE_FROM && !missing.is_empty() {
            println!(
                "the sweep never covered: {}; check the weights in cluster/fault_kinds.rs",
                missing.join(", ")
            );
            return ExitCode::from(3);
        }
        ExitCode::SUCCESS
    }

    #[allow(
        clippy::disallowed_methods,
        reason = "a sweep's time limit is in real time"
    )]
    fn carry_out(&self, make: &(impl Fn(u64) -> Run + Sync), began: Instant) -> Total {
        let (next, total) = (AtomicU64::new(0), Mutex::new(Total::default()));
        std::thread::scope(|scope| {
            for _ in 0..self.jobs.max(1) {
                scope.spawn(|| {
                    loop {
                        let number = next.fetch_add(1, Ordering::Relaxed);
                        if number >= self.seeds || self.within.is_some_and(|w| began.elapsed() >= w) {
                            return;
                        }
                        let what = make(self.from + number);
                        let outcome = run(what.clone());
                        if let Some(violation) = outcome.violation.as_ref().filter(|_| what.planted == Planted::Nothing) {
                            // Report at once, because a sweep can be long.
                            eprintln!("VIOLATION seed {}, {} nodes: {violation}", what.seed, what.nodes);
                        }
                        let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
                        total.take(what, outcome);
                        if total.runs.is_multiple_of(20) {
                            let rate = total.simulated as f64 / 1000.0 / began.elapsed().as_secs_f64().max(0.001);
                            eprintln!("{} of {} seeds, {rate:.0} simulated seconds per second, {} violations", total.runs, self.seeds, total.failed.len());
                        }
                    }
                });
            }
        });
        let mut total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
        total.failed.sort_by_key(|(run, _)| run.seed);
        total
    }
}

impl Total {
    fn take(&mut self, run: Run, outcome: Outcome) {
        self.runs += 1;
        self.simulated += outcome.simulated;
        for (what, count) in outcome.counts.of {
            *self.counts.of.entry(what).or_default() += count;
        }
        self.failed.extend(outcome.violation.map(|v| (run, v)));
        self.planned
            .extend(outcome.faults.iter().map(|f| word(f.kind)));
    }

    /// The missing coverage. A theme needs only the faults that it planned.
    fn missing(&self, theme: Option<Theme>, scenario: Scenario) -> Vec<&'static str> {
        let all = KINDS.iter().filter(|(kind, ..)| !is_for_a_theme(*kind));
        let wanted: Vec<&str> = match theme {
            None => all
                .map(|(_, _, word, _)| *word)
                .chain(MUST_HAPPEN)
                .collect(),
            Some(theme) if theme.copies_machines() => vec!["claims", "recoveries"],
            Some(Theme::Timing) => crate::cluster::timing::MUST_HAPPEN.to_vec(),
            Some(Theme::Survivors) => crate::cluster::survivors::MUST_HAPPEN.to_vec(),
            Some(Theme::StoppedUpgrade) => crate::cluster::stopped_upgrade::MUST_HAPPEN.to_vec(),
            Some(Theme::Site) => crate::cluster::site::must_happen(scenario),
            Some(Theme::Direct) => {
                let planned = self.planned.iter().copied();
                planned.chain(direct::MUST_HAPPEN).collect()
            }
            Some(_) => {
                let planned = self.planned.iter().copied();
                planned.chain(MUST_HAPPEN_IN_A_THEME).collect()
            }
        };
        let happened = |what: &&str| self.counts.of.contains_key(what);
        wanted.into_iter().filter(|what| !happened(what)).collect()
    }
}

/// Plants each bug and prints what found it, after how many seeds.
pub fn table_of_planted(length: u64, jobs: usize) -> ExitCode {
    let mut escaped = 0;
    println!("{:<26} {:<12} {:>6}  found by", "planted", "theme", "seeds");
    for bug in planted::ALL {
        let (word, theme) = (bug.word, bug.theme.word());
        match find(*bug, length, jobs) {
            Some((run, violation)) => println!(
                "{word:<26} {theme:<12} {:>6}  {violation}, {} nodes",
                run.seed + 1,
                run.nodes
            ),
            None => {
                escaped += 1;
                println!(
                    "{word:<26} {theme:<12} {PLANTED_WITHIN:>6}  UNDETECTED, expected: {}",
                    bug.found_by.join(" or ")
                );
            }
        }
    }
    if escaped == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    }
}

/// The first run in which an intended invariant detects the bug.
#[allow(
    clippy::disallowed_methods,
    reason = "progress is reported in real time"
)]
fn find(bug: Bug, length: u64, jobs: usize) -> Option<(Run, String)> {
    let at_once = 4 * jobs as u64;
    for from in (0..PLANTED_WITHIN).step_by(at_once as usize) {
        let sweep = Sweep {
            from,
            seeds: at_once.min(PLANTED_WITHIN - from),
            jobs,
            theme: Some(bug.theme),
            within: None,
        };
        let total = sweep.carry_out(&|seed| bug.run(seed, length), Instant::now());
        if let Some(found) = total
            .failed
            .into_iter()
            .find(|(_, violation)| bug.is_found_by(violation))
        {
            return Some(found);
        }
    }
    None
}
