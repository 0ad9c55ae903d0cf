//! Counts the established connections that survive deaths and planned moves of the VIP owner.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::faults::Fault;
use ha_tests::figures::Figures;
use ha_tests::streams::{Streams, wait_for_servers};
use ha_tests::system::System;

const BOUND: Duration = Duration::from_secs(40);
/// A connection that is silent for this long after a takeover counts as lost. It is longer than
/// the retransmission timeout that Linux reaches in an outage of 12 s.
const HUNG: Duration = Duration::from_secs(15);
/// The interval between the messages of one connection.
const EVERY: Duration = Duration::from_millis(200);

/// One fault and its repair.
#[derive(Clone, Debug, Serialize)]
pub struct Round {
    pub fault: Fault,
    /// The VIP owner before and after.
    pub moved: (u8, u8),
    /// Connections to servers that the fault left running.
    pub to_living_servers: usize,
    /// How many of those were reset, closed or hung.
    pub lost: usize,
    /// The number of lost connections, by cause.
    pub causes: BTreeMap<String, usize>,
    pub verified_bytes: u64,
    pub corrupt_bytes: u64,
    /// The longest wait of a surviving connection for an echo, in milliseconds.
    pub silence_ms: f64,
    /// How often a node answered for the VIP again after another one had.
    pub second_answers: usize,
}

/// The sums of the rounds with one kind of fault.
#[derive(Clone, Debug, Serialize)]
pub struct Series {
    pub to_living_servers: usize,
    pub lost: usize,
    pub verified_bytes: u64,
    pub corrupt_bytes: u64,
    pub silence: Figures,
    pub second_answers: usize,
    pub runs: Vec<Round>,
}

/// Series, by the name of the fault.
pub type Results = BTreeMap<&'static str, Series>;

impl Series {
    fn of(runs: Vec<Round>) -> Series {
        let silence = |round: &Round| Duration::from_secs_f64(round.silence_ms / 1000.0);
        Series {
            to_living_servers: runs.iter().map(|round| round.to_living_servers).sum(),
            lost: runs.iter().map(|round| round.lost).sum(),
            verified_bytes: runs.iter().map(|round| round.verified_bytes).sum(),
            corrupt_bytes: runs.iter().map(|round| round.corrupt_bytes).sum(),
            silence: Figures::of(runs.iter().map(silence)),
            second_answers: runs.iter().map(|round| round.second_answers).sum(),
            runs,
        }
    }

    pub fn is_faultless(&self) -> bool {
        self.lost == 0 && self.corrupt_bytes == 0 && self.second_answers == 0
    }
}

/// `runs` deaths, which take the kinds in `faults` in turn, each followed by a planned move.
pub fn schedule(faults: &[Fault], runs: usize) -> Vec<Fault> {
    let (moves, deaths): (Vec<Fault>, Vec<Fault>) =
        faults.iter().partition(|f| **f == Fault::GracefulMove);
    let mut deaths = deaths.into_iter().cycle();
    let pairs = (0..runs).flat_map(|_| [deaths.next(), moves.first().copied()]);
    pairs.flatten().collect()
}

/// Keeps the same connections open through all faults, and replaces only those that end. Reports
/// each round on standard error.
pub fn measure(system: &mut dyn System, connections: u32, faults: &[Fault]) -> Results {
    eprintln!("{}", system.name());
    wait_for_all_servers(system);
    let client = system.topology().client(1);
    let streams = Streams::open(client, system.address(), connections, EVERY);
    let mut rounds = BTreeMap::<_, Vec<_>>::new();
    for (number, &fault) in (1..).zip(faults) {
        let round = once(system, &streams, fault);
        eprintln!(
            "  {number:>3}/{} {:<15} node-{} -> node-{}  lost {} of {}, silence {:.0} ms, {} corrupt bytes, {} second answers {:?}",
            faults.len(),
            fault.name(),
            round.moved.0,
            round.moved.1,
            round.lost,
            round.to_living_servers,
            round.silence_ms,
            round.corrupt_bytes,
            round.second_answers,
            round.causes,
        );
        rounds.entry(fault.name()).or_default().push(round);
        wait_for_all_servers(system);
        streams.refill();
    }
    let series = |(name, runs)| (name, Series::of(runs));
    rounds.into_iter().map(series).collect()
}

fn wait_for_all_servers(system: &dyn System) {
    let topology = system.topology();
    let nodes: Vec<_> = topology.nodes().iter().map(|node| node.number).collect();
    wait_for_servers(topology.client(1), system.address(), &nodes);
}

fn once(system: &mut dyn System, streams: &Streams, fault: Fault) -> Round {
    let old = system.wait_for_owner(BOUND);
    let observer = system.observe();
    let asking = system.topology().keep_asking(system.address().ip());
    let before = streams.settle(HUNG);
    let mut living = streams.servers();

    let at = fault.inject(system, old);
    if fault == Fault::MachineLost {
        let dead = format!("server-{old}");
        streams.abandon(&dead, at);
        living.remove(&dead);
    }
    let new = system.wait_for_other_owner(old, BOUND);
    let during = streams.settle(HUNG);
    system.restore(old);
    let to_living_servers = living.values().sum::<usize>() + before.lost.len();
    let tallies = [before, during, streams.settle(HUNG)];

    drop(asking);
    let report = observer.finish();
    assert_eq!(report.lost, 0, "the observer lost packets: no verdict");
    let mut causes = BTreeMap::new();
    for lost in tallies.iter().flat_map(|tally| &tally.lost) {
        *causes.entry(format!("{:?}", lost.cause)).or_default() += 1;
    }
    let silence = tallies.iter().map(|tally| tally.silence).max();
    Round {
        fault,
        moved: (old, new),
        to_living_servers,
        lost: causes.values().sum(),
        causes,
        verified_bytes: tallies.iter().map(|tally| tally.verified_bytes).sum(),
        corrupt_bytes: tallies.iter().map(|tally| tally.corrupt_bytes).sum(),
        silence_ms: silence.unwrap_or_default().as_secs_f64() * 1000.0,
        second_answers: report.violations().len(),
    }
}

/// Prints one row for each fault and system.
pub fn print_table(results: &BTreeMap<&str, Results>) {
    let row = |fault: &str, system: &str, cells: [String; 8]| {
        let cells = cells.map(|cell| format!("{cell:>15}")).concat();
        println!("{fault:<15} {system:<6}{cells}");
    };
    let head = [
        "runs",
        "connections",
        "lost",
        "verified MB",
        "corrupt bytes",
        "silence median",
        "silence max",
        "second answers",
    ];
    row("fault", "system", head.map(String::from));
    for fault in Fault::ALL.map(Fault::name) {
        for (system, results) in results {
            let Some(series) = results.get(fault) else {
                continue;
            };
            let silence = |ms: f64| match series.lost < series.to_living_servers {
                true => format!("{ms:.0} ms"),
                false => "-".to_owned(),
            };
            let cells = [
                series.runs.len().to_string(),
                series.to_living_servers.to_string(),
                series.lost.to_string(),
                format!("{:.1}", series.verified_bytes as f64 / 1e6),
                series.corrupt_bytes.to_string(),
                silence(series.silence.median),
                silence(series.silence.max),
                series.second_answers.to_string(),
            ];
            row(fault, system, cells);
        }
    }
    println!(
        "connections: those to servers that stayed up, summed over the runs; silence: the longest wait of a surviving connection for an echo in each run; second answers: how often a node answered for the VIP again after another one had"
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use Fault::{GracefulMove, MachineLost, ProcessKilled};

    #[test]
    fn a_schedule_has_as_many_deaths_as_moves() {
        assert_eq!(
            schedule(&[MachineLost, ProcessKilled, GracefulMove], 3),
            [
                MachineLost,
                GracefulMove,
                ProcessKilled,
                GracefulMove,
                MachineLost,
                GracefulMove
            ]
        );
        assert_eq!(schedule(&[GracefulMove], 2), [GracefulMove; 2]);
        assert_eq!(schedule(&[ProcessKilled], 2), [ProcessKilled; 2]);
    }
}
