//! `outages`: prints the monthly availability report of `ha-admin-client`.

use ha_admin_client::availability::{
    NO_HISTORY, PeriodKind, Report, Scope, devices, fault_label, fault_ms, is_drill, length_ms,
};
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
    let headings = ["SERVICE", "TYPE", "START", "END", ">LENGTH", "CAUSE"];
    let mut periods = Table::new(&headings);
    let mut drills = Table::new(&headings);
    let mut has_drills = false;
    for service in &report.services {
        let history = &service.history;
        let name = if out.is_terminal() {
            &service.name
        } else {
            &history.service
        };
        let cells = [name.clone()].into_iter().chain(service.figures());
        let mut until = time(history.until_ms, scope);
        if history.is_removed {
            until.push_str(" (removed)");
        }
        totals.row(
            cells
                .chain([time(history.since_ms, scope), until])
                .map(Cell::from),
        );
        for period in &history.periods {
            let cells = [
                name.clone(),
                PeriodKind::of(period).label().to_lowercase(),
                time(period.start_ms, scope),
                end(period.end_ms, period.is_ongoing, scope),
                measured(length_ms(period)),
                period.text.clone(),
            ];
            has_drills |= is_drill(period);
            let table = if is_drill(period) {
                &mut drills
            } else {
                &mut periods
            };
            table.row(cells.map(Cell::from));
        }
    }
    let none = if has_drills {
        "No outage was recorded outside a drill."
    } else {
        "No outage was recorded."
    };
    for table in [totals, periods] {
        out.line("")?;
        out.table(&table, none)?;
    }
    if report.servers.iter().any(|server| server.has_figures()) {
        for table in [server_totals(report), faults(report, scope, false)] {
            out.line("")?;
            out.table(&table, "")?;
        }
    }
    if has_drills || !report.faults(true).is_empty() {
        out.line("")?;
        out.line("Drills")?;
        out.table(&drills, "No service had an outage.")?;
        out.line("")?;
        out.table(&faults(report, scope, true), "No server had a fault.")?;
    }
    out.line("")?;
    out.line(&report.method())
}

fn server_totals(report: &Report) -> Table {
    let mut table = Table::new(&[
        "SERVER",
        ">FAILURES",
        ">DOWNTIME",
        ">PLANNED",
        ">HANGS",
        ">HUNG",
        ">DEVICES",
        ">JOBS CUT",
    ]);
    for server in report.servers.iter().filter(|server| server.has_figures()) {
        let cells = [server.name.clone()].into_iter().chain(server.figures());
        table.row(cells.map(Cell::from));
    }
    table
}

fn faults(report: &Report, scope: &Scope, of_drills: bool) -> Table {
    let mut table = Table::new(&[
        "SERVER", "TYPE", "START", "END", ">LENGTH", ">DEVICES", "CAUSE",
    ]);
    for (server, fault) in report.faults(of_drills) {
        let cells = [
            server.name.clone(),
            fault_label(fault).to_lowercase(),
            time(fault.start_ms, scope),
            end(fault.end_ms, fault.is_ongoing, scope),
            measured(fault_ms(fault)),
            devices(fault.devices),
            fault.cause.clone(),
        ];
        table.row(cells.map(Cell::from));
    }
    table
}

fn time(at_ms: u64, scope: &Scope) -> String {
    rfc3339(at_ms, &scope.zone).replace('T', " ")
}

fn end(at_ms: u64, is_ongoing: bool, scope: &Scope) -> String {
    if is_ongoing {
        "ongoing".to_owned()
    } else {
        time(at_ms, scope)
    }
}
