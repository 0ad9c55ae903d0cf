//! Connection and byte counts of the last 24 hours, for the graphs.
//!
//! Every node samples the cluster's counters, so a new VIP owner already has the history. Times are
//! monotonic: setting the clock does not disturb it.

use ha_core::base::time::Instant;
use ha_proto::control::{Stats, StatsReply};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(15);
/// Samples that are further apart than this give no rate.
const RATE_SPAN_MAX: Duration = Duration::from_secs(60);
/// Each server takes about 6 kB.
const SERVERS_MAX: usize = 4096;

/// The time that a graph covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    Hour,
    Day,
}

impl Range {
    pub const ALL: [Range; 2] = [Range::Hour, Range::Day];

    /// The value of the query parameter `range`.
    pub const fn word(self) -> &'static str {
        match self {
            Range::Hour => "1h",
            Range::Day => "24h",
        }
    }

    /// The time that one point covers, in seconds.
    pub const fn step_s(self) -> u64 {
        match self {
            Range::Hour => 60,
            Range::Day => 300,
        }
    }

    const fn points(self) -> usize {
        match self {
            Range::Hour => 60,
            Range::Day => 288,
        }
    }

    /// The number of points that begin after `from` and until `to`, at most those of one graph.
    fn steps(self, from: Instant, to: Instant) -> usize {
        let slot = |at: Instant| at.saturating_since(Instant::ZERO).as_secs() / self.step_s();
        (slot(to).saturating_sub(slot(from)) as usize).min(self.points())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Cluster,
    Server(u32),
}

/// The samples of one step. The default is a gap.
#[derive(Clone, Copy, Debug, Default)]
pub struct Point {
    is_sampled: bool,
    peak: u32,
    /// The connections that were opened in `seconds`.
    opened: u32,
    /// The bytes of both directions in `seconds`.
    bytes: f32,
    seconds: u16,
}

impl Point {
    /// The highest sample of open connections.
    pub fn open(self) -> Option<f64> {
        self.is_sampled.then_some(self.peak.into())
    }

    pub fn kbit_per_second(self) -> Option<f64> {
        (self.seconds > 0).then(|| f64::from(self.bytes) * 8.0 / 1000.0 / f64::from(self.seconds))
    }

    pub fn new_per_minute(self) -> Option<f64> {
        (self.seconds > 0).then(|| f64::from(self.opened) * 60.0 / f64::from(self.seconds))
    }
}

#[derive(Debug)]
struct Series {
    /// The counter of all connections at the last sample.
    total: Option<u64>,
    /// The counter of all bytes at the last sample.
    bytes: u64,
    /// The points of each [`Range`], up to the last sample.
    points: [VecDeque<Point>; 2],
}

impl Default for Series {
    fn default() -> Series {
        Series {
            total: None,
            bytes: 0,
            points: Range::ALL.map(|range| vec![Point::default(); range.points()].into()),
        }
    }
}

impl Series {
    fn record(&mut self, (last, now): (Instant, Instant), rows: &[Stats]) {
        let sum = |of: fn(&Stats) -> u64| rows.iter().map(of).fold(0, u64::saturating_add);
        let open = rows.iter().map(|s| s.sessions).fold(0, u32::saturating_add);
        let total = sum(|s| s.sessions_total);
        let bytes = sum(|s| s.bytes_in.saturating_add(s.bytes_out));
        let moved = bytes.saturating_sub(std::mem::replace(&mut self.bytes, bytes));
        let elapsed = now.saturating_since(last);
        // A counter that has decreased was cleared, or lost its last seconds in a failover.
        let opened = self.total.replace(total).and_then(|t| total.checked_sub(t));
        for (range, points) in Range::ALL.into_iter().zip(&mut self.points) {
            points.drain(..range.steps(last, now));
            points.resize(range.points(), Point::default());
            let point = &mut points[range.points() - 1];
            (point.is_sampled, point.peak) = (true, point.peak.max(open));
            if let Some(opened) = opened.filter(|_| elapsed <= RATE_SPAN_MAX) {
                let opened = u32::try_from(opened).unwrap_or(u32::MAX);
                point.opened = point.opened.saturating_add(opened);
                point.bytes += moved as f32;
                point.seconds += elapsed.as_secs_f32().round() as u16;
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct History {
    series: BTreeMap<Subject, Series>,
    last: Option<Instant>,
}

impl History {
    /// Records a sample, and drops the history of removed servers.
    pub fn record(&mut self, now: Instant, stats: &StatsReply) {
        let last = self.last.replace(now).unwrap_or(now);
        let cluster = (Subject::Cluster, stats.frontends.as_slice());
        let servers = stats.backends.iter().flat_map(|b| &b.servers);
        let servers = servers.map(|s| (Subject::Server(s.id), std::slice::from_ref(s)));
        let mut before = std::mem::take(&mut self.series);
        for (subject, rows) in servers.take(SERVERS_MAX).chain([cluster]) {
            let mut series = before.remove(&subject).unwrap_or_default();
            series.record((last, now), rows);
            self.series.insert(subject, series);
        }
    }

    /// Returns all points of the range that ends at `now`, oldest first.
    pub fn of(&self, subject: Subject, range: Range, now: Instant) -> Vec<Point> {
        let series = self.series.get(&subject).into_iter();
        let stored = series.flat_map(|series| &series.points[range as usize]);
        // A step whose first sample is still to come is no gap.
        let overdue = self
            .last
            .filter(|last| now.saturating_since(*last) > 2 * SAMPLE_INTERVAL);
        let expired = overdue.map_or(0, |last| range.steps(last, now));
        let mut points: Vec<Point> = stored.skip(expired).copied().collect();
        points.resize(range.points(), Point::default());
        points
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::BackendStats;

    const PER_HOUR: u32 = 240;

    fn stats(id: u32, sessions: u32, total: u32) -> StatsReply {
        let row = Stats {
            id,
            sessions,
            sessions_total: total.into(),
            ..Stats::default()
        };
        StatsReply {
            frontends: vec![row.clone(); 2],
            backends: vec![BackendStats {
                backend: None,
                servers: vec![row],
            }],
            ..StatsReply::default()
        }
    }

    fn at(sample: u32) -> Instant {
        Instant::ZERO + SAMPLE_INTERVAL * sample
    }

    #[test]
    fn history_covers_a_day_and_drops_removed_servers() {
        let mut history = History::default();
        let end = 30 * PER_HOUR - 1;
        for n in 0..=end {
            history.record(at(n), &stats(7, n / PER_HOUR, n * 5));
        }
        let day = history.of(Subject::Server(7), Range::Day, at(end));
        assert_eq!((day[0].open(), day[287].open()), (Some(6.0), Some(29.0)));
        assert!(day.iter().all(|p| p.new_per_minute() == Some(20.0)));
        let hour = history.of(Subject::Cluster, Range::Hour, at(end));
        assert!(hour.iter().all(|p| p.open() == Some(58.0)));
        assert_eq!(history.series[&Subject::Cluster].points[1].capacity(), 288);
        history.record(at(end + 1), &stats(8, 1, 1));
        assert!(!history.series.contains_key(&Subject::Server(7)));
    }

    #[test]
    fn missing_samples_and_cleared_counters_leave_gaps() {
        let mut history = History::default();
        history.record(at(0), &stats(7, 3, 100));
        history.record(at(12), &stats(7, 0, 9000));
        history.record(at(13), &stats(7, 0, 2));
        let hour = history.of(Subject::Server(7), Range::Hour, at(16));
        let open: Vec<_> = hour[54..].iter().map(|p| p.open()).collect();
        assert_eq!(open, [None, Some(3.0), None, None, Some(0.0), None]);
        assert!(hour.iter().all(|p| p.new_per_minute().is_none()));
        let later = history.of(Subject::Server(7), Range::Day, at(99 * PER_HOUR));
        assert!(later.iter().all(|p| p.open().is_none()));
    }
}
