//! A stub of the `base2histogram` crate that records nothing.
//!
//! openraft records its batch sizes in these histograms, but nothing reads them because its
//! `runtime-stats` feature is off. The real crate builds the tables for all sixteen precisions on
//! first use: 25 MiB, or half the memory of an idle agent. This stub has the same API and no tables.

use std::fmt;
use std::marker::PhantomData;

/// A histogram that is always empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

impl<T> Histogram<T> {
    /// Creates an empty instance.
    pub const fn new() -> Self {
        Histogram(PhantomData)
    }

    /// Discards the value.
    pub const fn record(&mut self, _value: u64) {}

    /// Discards the values.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns all zeros.
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

/// The percentiles that openraft prints in its statistics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields mirror the real crate")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}

/// A chart that is always empty.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// Creates an empty instance.
    pub const fn new() -> Self {
        AsciiChart
    }

    /// Discards the histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }

    /// Has no effect.
    #[must_use]
    pub const fn detailed(self) -> Self {
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not counted")
    }
}
