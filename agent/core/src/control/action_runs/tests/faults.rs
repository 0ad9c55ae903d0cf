//! Thousands of seeded runs in which agents are killed, partitioned or lagging. An action that is
//! not idempotent never runs twice, none runs on two nodes at once, and no incident is lost.

use super::*;
use crate::base::hash::mix;
use crate::state::Facts;
use std::sync::Arc;

struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = mix(self.0);
        self.0 % bound
    }
}

/// A node's possibly stale state, and its running actions with their end times.
struct Place {
    log: Arc<Facts>,
    runs: Vec<(ActionRun, u64)>,
}

/// The number of runs started, and whether an outcome is unknown at the end.
fn live(seed: u64, idempotent: bool) -> (u32, bool) {
    let mut dice = Dice(seed);
    let mut site = site(triggers());
    site.idempotent = idempotent;
    let place = || Place {
        log: site.state.facts.clone(),
        runs: Vec::new(),
    };
    let mut places = [place(), place(), place()];
    let mut begun = 0;
    site.health(3, false, false);
    site.later(120);
    for round in 0..400 {
        let calm = round > 300;
        site.now += 100 + dice.below(if calm { 30_000 } else { 4000 });
        let who = dice.below(3) as u8;
        match dice.below(8) {
            _ if calm => site.silent.clear(),
            0 => {
                // The agent is killed together with its actions.
                places[usize::from(who)].runs.clear();
                site.start(who + 1);
            }
            1 => drop(site.silent.insert(node(who + 1))),
            2 => drop(site.silent.remove(&node(who + 1))),
            _ => {}
        }
        site.lead();
        let (now, clock) = (site.now, site.clock());
        for (place, i) in places.iter_mut().zip(1..) {
            if !site.silent.contains(&node(i)) && (calm || dice.below(3) > 0) {
                place.log = site.state.facts.clone();
            }
            let runner = site.runners.get_mut(&node(i)).expect("all have one");
            place.runs.retain(|(run, until)| {
                if *until <= now {
                    let (how, text) = (RunOutcome::Done, String::new());
                    runner.ended(run.number, run.turn, RunResult { how, text });
                }
                *until > now
            });
            for run in runner.step(&place.log, clock) {
                begun += 1;
                // The action takes at most its timeout.
                place.runs.push((run, now + dice.below(30_000)));
            }
        }
        let at_a_time: usize = places.iter().map(|p| p.runs.len()).sum();
        assert!(at_a_time <= 1, "seed {seed}: {at_a_time} at a time");
    }
    assert!(idempotent || begun <= 1, "seed {seed}: run {begun} times");
    let open: Vec<_> = site.state.facts.incidents.open.values().collect();
    let [incident] = open.as_slice() else {
        panic!("seed {seed}: {open:?}");
    };
    let settled = matches!(
        incident.stands,
        IncidentState::Done | IncidentState::Unknown
    );
    assert!(settled, "seed {seed}: {incident:?}");
    assert!(
        begun > 0 || incident.stands == IncidentState::Unknown,
        "{seed}"
    );
    (begun, incident.stands == IncidentState::Unknown)
}

#[test]
fn actions_are_never_repeated_concurrent_or_lost() {
    const SEEDS: u32 = 2000;
    let (mut runs, mut unknown) = (0, 0);
    for seed in 0..SEEDS {
        unknown += u32::from(live(u64::from(seed), false).1);
        let (begun, is_unknown) = live(u64::from(seed), true);
        assert!(!is_unknown, "seed {seed}: it is run until it is done");
        runs += begun;
    }
    println!("{unknown} runners died in the middle; {runs} runs of {SEEDS} idempotent actions");
    assert!(unknown > SEEDS / 50 && runs > SEEDS + SEEDS / 50);
}
