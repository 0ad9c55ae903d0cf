//! The load generators, statistics and options that the benchmarks in `bin` share.

pub mod crowd;
pub mod direct_speed;
pub mod echo;
pub mod exchanges;
pub mod faults;
pub mod http;
pub mod iterations;
pub mod load;
pub mod proxies;
pub mod report;
pub mod survival;

use ha_tests::arguments::option;
use ha_tests::cluster::Timing;
use ha_tests::figures::quantile;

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

/// Whether `--forward direct` is given. Exits with a message if its value is unknown, or if an
/// option of `proxy_only` is given with it.
pub fn forwards_directly(proxy_only: &[&str], usage: &str) -> bool {
    let refuse = |why: String| -> ! {
        eprintln!("{why}\n{usage}");
        std::process::exit(2)
    };
    let mode = option("--forward").unwrap_or_else(|| "proxy".into());
    let foreign = match mode.as_str() {
        "proxy" => return false,
        "direct" => proxy_only,
        _ => refuse(format!("--forward {mode}: use proxy or direct")),
    };
    if let Some(name) = foreign.iter().find(|name| option(name).is_some()) {
        refuse(format!("{name} does not apply to --forward {mode}"));
    }
    true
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
}
