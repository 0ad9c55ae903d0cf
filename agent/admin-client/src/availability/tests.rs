//! Tests the arithmetic and the CSV of the availability report.

use super::*;

/// 2026-11-01 in UTC.
const START: u64 = 1_793_491_200_000;
const DAY: u64 = 86_400_000;

fn scope(month: &str) -> Result<Scope, String> {
    Scope::new(month.parse().ok(), TimeZone::UTC, String::new(), START)
}

/// Each period has its start and end within the month, and whether it is unknown.
fn report(days: u64, periods: &[(u64, u64, bool)]) -> Report {
    let periods = periods
        .iter()
        .map(|&(start, end, is_unknown)| OutagePeriod {
            start_ms: START + start,
            end_ms: START + end,
            is_unknown,
            cause: "no-server".into(),
            text: "=a, \"b\"".into(),
            ..OutagePeriod::default()
        });
    let reply = OutagesReply {
        services: vec![ServiceOutages {
            service: "print".into(),
            since_ms: START,
            until_ms: START + days * DAY,
            periods: periods.collect(),
            ..ServiceOutages::default()
        }],
        ..OutagesReply::default()
    };
    Report::new(&scope("").unwrap(), reply, &StatusReply::default())
}

#[test]
fn only_a_month_without_downtime_or_unknown_time_has_100_percent() {
    let figures = |report: Report| report.services[0].figures().join("|");
    assert_eq!(figures(report(30, &[])), "100%|0|none|none|none|100%");
    assert_eq!(
        figures(report(30, &[(5, 6, false)])),
        "99.999%|1|1 ms|none|none|99.999%"
    );
    assert_eq!(
        figures(report(3, &[(0, DAY, true)])),
        "66.666%|0|none|1d|none|66.666%"
    );
    assert!(report(0, &[]).services.is_empty());
}

#[test]
fn an_outage_whose_cause_changes_counts_once() {
    let report = report(
        1,
        &[(0, 5, true), (5, 7, false), (7, 9, false), (20, 21, false)],
    );
    assert_eq!(
        (report.services[0].outages, report.services[0].downtime_ms),
        (2, 5)
    );
}

#[test]
fn planned_time_is_a_part_of_the_downtime_and_a_removal_does_not_count() {
    let days = [0, 1, 2].map(|day| (day * DAY, (day + 1) * DAY, day == 1));
    let mut history = report(5, &days).services.remove(0).history;
    for (period, cause) in history.periods.iter_mut().zip(["drained", "removed"]) {
        period.cause = cause.to_owned();
        period.is_planned = true;
    }
    let service = ServiceReport::new(history, u64::MAX, &StatusReply::default());
    assert_eq!(service.figures().join("|"), "50%|2|2d|none|1d|75%");
}

#[test]
fn thirteen_months_have_a_report() {
    let found = ["2025-10", "2025-11", "2026-11", "2026-12"].map(|month| scope(month).is_ok());
    assert_eq!(found, [false, true, true, false]);
}

#[test]
fn the_csv_has_totals_and_periods_and_no_formula() {
    let csv = report(1, &[(0, 2000, false)]).csv();
    assert_eq!(
        Vec::from_iter(csv.lines().skip(1)),
        [
            r#""print","print",total,2026-11-01T00:00:00+00:00,2026-11-02T00:00:00+00:00,2000,0,99.997,,,,0,99.997,,,,"#,
            r#""print","print",outage,2026-11-01T00:00:00+00:00,2026-11-01T00:00:02+00:00,2000,0,,false,"no-server","'=a, ""b""",0,,,,,"#,
        ]
    );
}

#[test]
fn a_server_has_its_downtime_and_hangs_within_the_month_and_drills_apart() {
    let fault = |kind: &str, start_ms, end_ms, devices| Fault {
        kind: kind.into(),
        machine: "node-2".into(),
        backend: "print".into(),
        start_ms,
        end_ms,
        devices: Some(devices),
        cause: "=cause".into(),
        ..Fault::default()
    };
    let faults = vec![
        Fault {
            jobs_cut: 7,
            ..fault("server-down", START - DAY, START + 5000, 30)
        },
        fault("server-hung", START + 10_000, START + 20_000, 40),
        fault("server-hung", START + 11_000, START + 22_000, 40),
        Fault {
            is_planned: true,
            jobs_cut: 2,
            ..fault("server-down", START + 30_000, START + 33_000, 50)
        },
        Fault {
            is_drill: true,
            ..fault("server-down", START + 40_000, START + 49_000, 60)
        },
        fault("backend-down", START, START + DAY, 70),
    ];
    let reply = OutagesReply {
        faults,
        ..OutagesReply::default()
    };
    let report = Report::new(&scope("").unwrap(), reply, &StatusReply::default());
    let figures = report.servers[0].figures().join("|");
    assert_eq!(figures, "1|8.0 s|3.0 s|1|12.0 s|40|2");
    assert_eq!(
        [false, true].map(|drills| report.faults(drills).len()),
        [3, 1]
    );
    let csv = report.csv();
    let rows = Vec::from_iter(csv.lines());
    assert!(rows.iter().all(|row| row.split(',').count() == 17), "{csv}");
    assert!(
        rows[1].ends_with(r#",8000,,,,,,3000,,"node-2",12000,40,2"#),
        "{csv}"
    );
    assert!(
        rows[3].ends_with(r#",0,,,false,"server-hung","'=cause",0,,"node-2",12000,40,0"#),
        "{csv}"
    );
    assert!(
        rows[5].starts_with(r#""print","print on node-2",server-drill,"#),
        "{csv}"
    );
}

#[test]
fn outages_that_begin_together_are_one_incident() {
    let mut both = report(2, &[(0, 5, false), (5, 9, false), (100, DAY, false)]);
    // The last two lie within the other service's long outage.
    let periods = [(2, 12, false), (100, 200, true), (60_000, 62_000, false)];
    both.services.extend(report(2, &periods).services);
    let incidents = both.incidents();
    let lost = incidents.iter().map(|i| Vec::from_iter(i.lost_ms.clone()));
    assert_eq!(
        Vec::from_iter(lost),
        [
            vec![(0, 9), (1, 10)],
            vec![(0, DAY - 100)],
            vec![(1, 100)],
            vec![(1, 2000)]
        ]
    );
    assert_eq!(incidents[0].end_ms, START + 12);
    assert_eq!(incidents[0].causes.len(), 1);
}
