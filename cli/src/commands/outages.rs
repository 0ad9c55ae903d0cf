//! `outages`: prints the monthly availability report of `ha-admin-client`.

use ha_admin_client::availability::{NO_HISTORY, PeriodKind, Report, Scope, length_ms};
use ha_config::month::rfc3339;
use ha_core::base::units::measured;
use jiff::tz::TimeZone;

use super::Context;
use crate::args::OutagesArgs;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use crate::table::{Cell, Table};

pub(super) async fn run(ctx: &mut Context, args: OutagesArgs) -> Result<Exit, Failure> {
    if args.csv && ctx.out.is_json() {
        return Err(Failure::usage("--csv cannot be used with --output json"));
    }
    let zone = args.time_zone.unwrap_or_else(TimeZone::system);
    let service = args.service.unwrap_or_default();
    let scope = Scope::new(args.month, zone, service, clock::unix_ms()).map_err(Failure::usage)?;
    let request = scope.request();
    let reply = ctx
        .cluster
        .outages(request.since_ms, request.until_ms, request.service)
        .await?;
    // Without the status, the report has identifiers instead of display names.
    let status = ctx.cluster.status().await.unwrap_or_default();
    let report = Report::new(&scope, reply, &status);
    if report.services.is_empty() && !scope.service.is_empty() {
        let message = format!(
            "service {} has no history in {}",
            scope.service, scope.month
        );
        return Err(
            Failure::new(Exit::NotFound, message).remedy("omit --service to list all services")
        );
    }
    if args.csv {
        ctx.out.csv(&report.csv())?;
    } else if ctx.out.is_json() {
        ctx.out.json(&report)?;
    } else {
        print(&ctx.out, &scope, &report)?;
    }
    if report.may_be_old.is_empty() {
        return Ok(Exit::Done);
    }
    note(&format!("MAY BE STALE: {}", report.may_be_old));
    // A full or failed disk causes the warning too, although the cluster has quorum.
    let has_quorum = !status.answered_by.is_empty() && status.cut_off.is_empty();
    Ok(if has_quorum {
        Exit::Done
    } else {
        Exit::NoMajority
    })
}

fn print(out: &Output, scope: &Scope, report: &Report) -> Result<(), Failure> {
    out.line(&format!("Availability in {}", scope.month.name()))?;
    if report.services.is_empty() {
        return out.line(NO_HISTORY);
    }
    let time = |at_ms| rfc3339(at_ms, &scope.zone).replace('T', " ");
    let mut totals = Table::new(&[
        "SERVICE",
        ">AVAILABILITY",
        ">OUTAGES",
        ">DOWNTIME",
        ">UNKNOWN",
        ">PLANNED",
        ">WITHOUT PLANNED",
        "RECORDED FROM",
        "UNTIL",
    ]);
    let mut periods = Table::new(&["SERVICE", "TYPE", "START", "END", ">LENGTH", "CAUSE"]);
    for service in &report.services {
        let history = &service.history;
        let name = if out.is_terminal() {
            &service.name
        } else {
            &history.service
        };
        let cells = [name.clone()].into_iter().chain(service.figures());
        let mut until = time(history.until_ms);
        if history.is_removed {
            until.push_str(" (removed)");
        }
        totals.row(cells.chain([time(history.since_ms), until]).map(Cell::from));
        for period in &history.periods {
            let cells = [
                name.clone(),
                PeriodKind::of(period).label().to_lowercase(),
                time(period.start_ms),
                match period.is_ongoing {
                    true => "ongoing".to_owned(),
                    false => time(period.end_ms),
                },
                measured(length_ms(period)),
                period.text.clone(),
            ];
            periods.row(cells.map(Cell::from));
        }
    }
    for table in [totals, periods] {
        out.line("")?;
        out.table(&table, "No outage was recorded.")?;
    }
    out.line("")?;
    out.line(&report.method())
}
