//! The availability report as CSV (RFC 4180).

use super::servers::is_hang;
use super::{PeriodKind, Report, ServerReport, fault_ms, length_ms};
use crate::csv::quoted;
use ha_config::month::rfc3339;

const HEADER: &str = "service,name,record,start,end,downtime_ms,unknown_ms,availability_percent,ongoing,cause,description,planned_ms,availability_without_planned_percent,machine,hung_ms,devices,jobs_cut\r\n";

impl Report {
    /// Each service has a `total` row, and then a row for each period. The servers follow.
    pub fn csv(&self) -> String {
        let mut text = HEADER.to_owned();
        let range = |start, end| [start, end].map(|at| rfc3339(at, &self.zone)).join(",");
        let warning = match self.may_be_old.as_str() {
            "" => String::new(),
            why => quoted(&[&format!("May be stale: {why}")]),
        };
        for service in &self.services {
            let history = &service.history;
            let names = quoted(&[&history.service, &service.name]);
            text += &format!(
                "{names},total,{},{},{},{},,,{warning},{},{},,,,\r\n",
                range(history.since_ms, history.until_ms),
                service.downtime_ms,
                service.unknown_ms,
                service.availability_percent,
                service.planned_ms,
                service.availability_without_planned_percent
            );
            for period in &history.periods {
                let kind = PeriodKind::of(period);
                let (record, down, unknown) = match kind {
                    PeriodKind::Removed => ("removed", 0, 0),
                    PeriodKind::Unknown => ("unknown", 0, length_ms(period)),
                    _ => ("outage", length_ms(period), 0),
                };
                let planned = if kind == PeriodKind::Planned { down } else { 0 };
                text += &format!(
                    "{names},{record},{},{down},{unknown},,{},{},{planned},,,,,\r\n",
                    range(period.start_ms, period.end_ms),
                    period.is_ongoing,
                    quoted(&[&period.cause, &period.text])
                );
            }
        }
        for server in &self.servers {
            text += &self.server_rows(server);
        }
        text
    }

    /// A `server-total` row, and then a row for each fault.
    fn server_rows(&self, server: &ServerReport) -> String {
        let range = |start, end| [start, end].map(|at| rfc3339(at, &self.zone)).join(",");
        let names = quoted(&[&server.backend, &server.name]);
        let machine = quoted(&[&server.machine]);
        let mut text = format!(
            "{names},server-total,{},{},,,,,,{},,{machine},{},{},{}\r\n",
            range(self.since_ms, self.until_ms),
            server.downtime_ms,
            server.planned_ms,
            server.hung_ms,
            number(server.devices),
            server.jobs_cut
        );
        for fault in &server.faults {
            let record = if fault.is_drill {
                "server-drill"
            } else {
                "server-fault"
            };
            let hung = if is_hang(fault) { fault_ms(fault) } else { 0 };
            let down = fault_ms(fault) - hung;
            let planned = if fault.is_planned { down } else { 0 };
            text += &format!(
                "{names},{record},{},{down},,,{},{},{planned},,{machine},{hung},{},{}\r\n",
                range(fault.start_ms, fault.end_ms),
                fault.is_ongoing,
                quoted(&[&fault.kind, &fault.cause]),
                number(fault.devices),
                fault.jobs_cut
            );
        }
        text
    }
}

fn number(known: Option<u32>) -> String {
    known.map(|number| number.to_string()).unwrap_or_default()
}
