//! The graphs of sessions and throughput. The axes are HTML, so their text does not scale.

use super::grouped;
use crate::traffic_samples::{History, Point, Range, Subject};
use ha_core::base::time::Instant;
use ha_core::base::units::utc;
use maud::{Html, html};

/// The height in SVG units. The stylesheet scales the drawing.
const HEIGHT: f64 = 100.0;
/// The number of parts into which the labels divide the time axis.
const TIME_PARTS: u64 = 4;
/// The fewest points of a graph. In the longer range, they cover the shorter one.
const POINTS_MIN: usize = 12;

/// The data of the graphs.
pub struct Graphs {
    pub points: Vec<Point>,
    pub range: Range,
    pub now_ms: u64,
    /// Whether there are direct connections, which are counted only while they are open.
    pub has_direct: bool,
}

impl Graphs {
    /// Returns the points since the first sample. The default range is the shortest that has all.
    pub fn fit(
        history: &History,
        subject: Subject,
        range: Option<Range>,
        now: Instant,
    ) -> (Range, Vec<Point>) {
        let sampled = |range: Range| {
            let mut points = history.of(subject, range, now);
            let used = points.iter().skip_while(|p| p.open().is_none()).count();
            let shown = used.max(POINTS_MIN).next_multiple_of(TIME_PARTS as usize);
            points.split_off(points.len().saturating_sub(shown))
        };
        let range = match range {
            Some(range) => range,
            None if sampled(Range::Day).len() > POINTS_MIN => Range::Day,
            None => Range::Hour,
        };
        (range, sampled(range))
    }

    pub(super) fn render(&self) -> Html {
        let open_unit = match self.range {
            Range::Hour => "maximum per minute",
            Range::Day => "maximum per 5 minutes",
        };
        let scope = if self.has_direct {
            ", without direct mode"
        } else {
            ""
        };
        html! {
            section #graphs {
                div.head {
                    h2 { "Traffic" }
                    p.switch { @for range in Range::ALL {
                        a href={ "?range=" (range.word()) "#graphs" } aria-current=[(range == self.range).then_some("true")] { (label(range)) }
                    } }
                }
                div.packed {
                    (self.graph("Open sessions", open_unit, Point::open))
                    (self.graph("New sessions", &format!("per minute{scope}"), Point::new_per_minute))
                    (self.graph("Throughput", &format!("kbit/s{scope}"), Point::kbit_per_second))
                }
            }
        }
    }

    fn graph(&self, title: &str, unit: &str, value: fn(Point) -> Option<f64>) -> Html {
        let values: Vec<Option<f64>> = self.points.iter().copied().map(value).collect();
        let peak = values.iter().flatten().map(|v| v.ceil() as u64).max();
        let top = axis_top(peak.unwrap_or(0));
        let summary = peak.map_or("no data yet".to_owned(), |n| format!("peak {}", grouped(n)));
        let (width, step_ms) = (values.len(), self.range.step_s() * 1000);
        let part_ms = width as u64 * step_ms / TIME_PARTS;
        let end_ms = self.now_ms / step_ms * step_ms;
        html! {
            figure.card.graph {
                figcaption { span { strong { (title) } " " span.quiet { (unit) } } span.quiet { (summary) } }
                div.y aria-hidden="true" { @for n in [top, top / 2, 0] { span { (grouped(n)) } } }
                svg viewBox={ "0 0 " (width) " " (HEIGHT) } preserveAspectRatio="none" role="img"
                    aria-label={ (title) " " (unit) ". " (label(self.range)) ": " (summary) } {
                    (plot(&values, top))
                    path.grid d={ @for y in [0.0, HEIGHT / 2.0] { "M0 " (y) "H" (width) } } {}
                }
                div.x aria-hidden="true" {
                    @for n in (1..=TIME_PARTS).rev() { (clock(end_ms.saturating_sub(n * part_ms))) }
                    span { "now" }
                }
                p.key { i {} "no data" }
            }
        }
    }
}

const fn label(range: Range) -> &'static str {
    match range {
        Range::Hour => "Last hour",
        Range::Day => "Last 24 hours",
    }
}

pub(super) fn clock(at_ms: u64) -> Html {
    let utc = utc(at_ms);
    html! { time data-local="clock" datetime=(utc.replace(' ', "T")) { (utc[11..16]) " UTC" } }
}

/// The smallest round and even number that is at least `peak`.
fn axis_top(peak: u64) -> u64 {
    let mut tops = (0..18).flat_map(|power| [2, 4, 6, 10].map(|n| n * 10u64.pow(power)));
    tops.find(|top| *top >= peak).unwrap_or(peak)
}

/// Draws each run of values as steps, and shades the gaps between them.
fn plot(values: &[Option<f64>], top: u64) -> Html {
    let (mut x, mut line, mut area, mut gaps) = (0, String::new(), String::new(), String::new());
    let y = |value: f64| (HEIGHT - HEIGHT * value / top as f64).round();
    for run in values.chunk_by(|a, b| a.is_some() == b.is_some()) {
        if let Some(first) = run[0] {
            let steps: Vec<String> = run
                .iter()
                .flatten()
                .map(|v| format!("V{}h1", y(*v)))
                .collect();
            let path = format!("M{x} {}{}", y(first), steps.concat());
            area += &format!("{path}V{HEIGHT}H{x}Z");
            line += &path;
        } else {
            gaps += &format!("M{x} 0h{}V{HEIGHT}H{x}Z", run.len());
        }
        x += run.len();
    }
    html! { path.gap d=(gaps) {} path.area d=(area) {} path.curve d=(line) {} }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_grows_with_the_data() {
        use ha_proto::control::{Stats, StatsReply};
        for (minutes, range, length) in [
            (3, Range::Hour, 12),
            (30, Range::Hour, 32),
            (119, Range::Day, 24),
        ] {
            let at = |minute: u64| Instant::ZERO + std::time::Duration::from_secs(60 * minute);
            let mut history = History::default();
            for minute in 0..=minutes {
                let frontends = vec![Stats {
                    bytes_in: 60_000 * minute,
                    ..Stats::default()
                }];
                history.record(
                    at(minute),
                    &StatsReply {
                        frontends,
                        ..StatsReply::default()
                    },
                );
            }
            let (found, points) = Graphs::fit(&history, Subject::Cluster, None, at(minutes));
            assert_eq!((found, points.len()), (range, length));
            assert_eq!(points[length - 1].kbit_per_second(), Some(8.0));
        }
    }

    #[test]
    fn the_line_is_interrupted_at_a_gap_but_not_at_zero() {
        let svg = plot(&[Some(2.0), Some(0.0), None, None, Some(4.0)], 4).into_string();
        assert!(
            svg.contains(r#""curve" d="M0 50V50h1V100h1M4 0V0h1""#),
            "{svg}"
        );
        assert!(svg.contains(r#""gap" d="M2 0h2V100H2Z""#), "{svg}");
        assert_eq!([0, 3, 10, 11, 601].map(axis_top), [2, 4, 10, 20, 1000]);
    }
}
