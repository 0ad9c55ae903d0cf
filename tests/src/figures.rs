//! Summarises measured durations.

use std::time::Duration;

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

#[cfg(test)]
mod tests {
    use super::*;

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
