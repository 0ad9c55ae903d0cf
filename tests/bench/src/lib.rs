//! Statistics and argument parsing shared by the benchmarks.

pub mod application;
pub mod crowd;
pub mod direct_speed;
pub mod echo;
pub mod exchanges;
pub mod faults;
pub mod http;
pub mod iterations;
pub mod load;
pub mod proxies;
pub mod random_faults;
pub mod report;
pub mod streams;
pub mod survival;
pub mod usage;

use std::time::Duration;

use crate::cluster::Timing;

use serde::Serialize;

/// The median, 99th percentile and maximum, in milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Figures {
    pub median: f64,
    /// The maximum if there are fewer than 100 samples.
    pub p99: f64,
    pub max: f64,
}

impl Figures {
    /// All zeros for no samples.
    pub fn of(samples: impl IntoIterator<Item = Duration>) -> Figures {
        let mut sorted: Vec<_> = samples
            .into_iter()
            .map(|sample| sample.as_secs_f64() * 1000.0)
            .collect();
        sorted.sort_by(f64::total_cmp);
        Figures {
            median: quantile(&sorted, 0.5),
            p99: quantile(&sorted, 0.99),
            max: quantile(&sorted, 1.0),
        }
    }
}

/// The nearest-rank quantile, or 0 for no samples.
pub fn quantile(sorted: &[f64], share: f64) -> f64 {
    let rank = (share * sorted.len() as f64).ceil() as usize;
    sorted.get(rank.max(1) - 1).copied().unwrap_or_default()
}

/// 0 for no samples.
pub fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    quantile(&sorted, 0.5)
}

/// Measures every side, and begins with another one in each round. The results keep the order of
/// `sides`.
pub fn rotated<S, R, const N: usize>(
    round: usize,
    mut sides: [S; N],
    measure: impl FnMut(S) -> R,
) -> [R; N] {
    sides.rotate_left(round % N);
    let mut results = sides.map(measure);
    results.rotate_right(round % N);
    results
}

/// Whether an option is `yes`, which is its default. Exits with a message unless it is `yes` or `no`.
pub fn is_enabled(name: &str) -> bool {
    let value = option(name).unwrap_or_else(|| "yes".into());
    if value != "yes" && value != "no" {
        eprintln!("{name} {value}: use yes or no");
        std::process::exit(2);
    }
    value == "yes"
}

/// The value of `--timing`, which defaults to `lan`. Exits with a message if it names no timing.
pub fn timing() -> Timing {
    let word = option("--timing").unwrap_or_else(|| "lan".into());
    let mut timings = [Timing::Lan, Timing::Wan, Timing::Fast].into_iter();
    let found = timings.find(|timing| timing.word() == word);
    found.unwrap_or_else(|| {
        eprintln!("--timing {word}: use lan, wan or fast");
        std::process::exit(2)
    })
}

pub fn option(name: &str) -> Option<String> {
    let mut args = std::env::args().skip(1);
    args.find(|arg| arg == name).and_then(|_| args.next())
}

/// Whether `--forward direct` is given. Exits with a message if its value is unknown, or if an
/// option that only the other mode has is given.
pub fn forwards_directly(proxy_only: &[&str], direct_only: &[&str], usage: &str) -> bool {
    let refuse = |why: String| -> ! {
        eprintln!("{why}\n{usage}");
        std::process::exit(2)
    };
    let mode = option("--forward").unwrap_or_else(|| "proxy".into());
    let foreign = match mode.as_str() {
        "proxy" => direct_only,
        "direct" => proxy_only,
        _ => refuse(format!("--forward {mode}: use proxy or direct")),
    };
    if let Some(name) = foreign.iter().find(|name| option(name).is_some()) {
        refuse(format!("{name} does not apply to --forward {mode}"));
    }
    mode == "direct"
}

/// Exits with a message if an argument is unknown.
pub fn refuse_unknown(known: &[&str], usage: &str) {
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        if arg == "--help" || arg == "-h" {
            println!("{usage}");
            std::process::exit(0);
        }
        if !known.contains(&arg.as_str()) || args.next().is_none() {
            eprintln!("{arg}: unknown, or without its value\n{usage}");
            std::process::exit(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotation_changes_the_order_of_measurements_but_not_of_results() {
        let mut turn = 1..;
        let results = rotated(4, ['a', 'b', 'c'], |side| (side, turn.next().unwrap()));
        assert_eq!(results, [('a', 3), ('b', 1), ('c', 2)]);
    }

    #[test]
    fn quantiles_are_samples() {
        let sorted: Vec<_> = (1..=50).map(f64::from).collect();
        assert_eq!(
            (
                quantile(&sorted, 0.5),
                quantile(&sorted, 0.99),
                quantile(&sorted, 1.0)
            ),
            (25.0, 50.0, 50.0)
        );
        assert_eq!(quantile(&[], 0.5), 0.0);
    }
}
