//! Decides whether resource use levels off, and prints the result.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::resources::Resources;
use crate::workload::Totals;

struct Measure {
    name: &'static str,
    read: fn(&Resources) -> f64,
    /// Absolute, so that a longer run finds a slower leak.
    tolerance: f64,
}

const MEASURES: [Measure; 4] = [
    Measure {
        name: "memory_mib",
        read: |used| used.memory_mib,
        tolerance: 6.0,
    },
    Measure {
        name: "descriptors",
        read: |used| used.descriptors.into(),
        tolerance: 4.0,
    },
    Measure {
        name: "threads",
        read: |used| used.threads.into(),
        tolerance: 3.0,
    },
    Measure {
        name: "data_mib",
        read: |used| used.data_mib,
        tolerance: 4.0,
    },
];

#[derive(Serialize)]
pub struct Round {
    pub nodes: [Resources; 3],
}

impl Round {
    fn highest(&self, measure: &Measure) -> f64 {
        self.nodes.iter().map(measure.read).fold(0.0, f64::max)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for measure in &MEASURES {
            write!(
                f,
                "{} {:.0?}, ",
                measure.name,
                self.nodes.each_ref().map(measure.read)
            )?;
        }
        write!(
            f,
            "compactions {:?}",
            self.nodes.map(|node| node.compactions)
        )
    }
}

/// Each round counts with its highest node, because the leadership rotates.
#[derive(Serialize)]
struct Trend {
    measure: &'static str,
    /// The median round of the middle third.
    middle: f64,
    /// The median round of the last third.
    last: f64,
    limit: f64,
    /// The highest round of the run.
    peak: f64,
    levels_off: bool,
}

impl Trend {
    fn of(measure: &Measure, rounds: &[Round]) -> Trend {
        let values = Vec::from_iter(rounds.iter().map(|round| round.highest(measure)));
        let [middle, last] = later_thirds(&values).map(ha_bench::median);
        let limit = middle + measure.tolerance;
        Trend {
            measure: measure.name,
            middle,
            last,
            limit,
            peak: values.into_iter().fold(0.0, f64::max),
            levels_off: last <= limit,
        }
    }
}

#[derive(Serialize)]
pub struct Report {
    seconds: f64,
    #[serde(flatten)]
    totals: Totals,
    /// Of the node with the fewest.
    compactions: u32,
    pub levels_off: bool,
    pub problems: Vec<String>,
    trends: [Trend; 4],
    rounds: Vec<Round>,
}

impl Report {
    pub fn new(took: Duration, totals: Totals, rounds: Vec<Round>) -> Report {
        let trends = MEASURES.map(|measure| Trend::of(&measure, &rounds));
        let growing = trends.iter().filter(|trend| !trend.levels_off);
        let mut problems = Vec::from_iter(
            growing.map(|t| format!("{} grew from {:.1} to {:.1}", t.measure, t.middle, t.last)),
        );
        if later_thirds(&rounds).map(compactions).contains(&0) {
            problems.push("too few log compactions for a verdict: raise --rounds".to_owned());
        }
        Report {
            seconds: took.as_secs_f64(),
            totals,
            compactions: compactions(&rounds),
            levels_off: problems.is_empty(),
            problems,
            trends,
            rounds,
        }
    }

    pub fn print_table(&self) {
        let Totals {
            changes,
            clients,
            moves,
            failovers,
        } = self.totals;
        println!(
            "{changes} changes, {clients} clients, {moves} moves, {failovers} failovers and {} compactions in {:.0} s\n",
            self.compactions, self.seconds
        );
        println!("measure      middle third  last third   limit    peak  result");
        for t in &self.trends {
            let result = if t.levels_off { "level" } else { "GROWS" };
            println!(
                "{:<12} {:>12.1} {:>11.1} {:>7.1} {:>7.1}  {result}",
                t.measure, t.middle, t.last, t.limit, t.peak
            );
        }
    }
}

fn later_thirds<T>(all: &[T]) -> [&[T]; 2] {
    let third = all.len() / 3;
    all[all.len() - 2 * third..].split_at(third).into()
}

fn compactions(rounds: &[Round]) -> u32 {
    let of_node = |node: usize| rounds.iter().map(|r| r.nodes[node].compactions).sum();
    (0..3).map(of_node).min().unwrap_or_default()
}
