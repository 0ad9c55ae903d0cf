//! The availability report as CSV (RFC 4180).

use super::{PeriodKind, Report, length_ms};
use crate::csv::quoted;
use ha_config::month::rfc3339;

const HEADER: &str = "service,name,record,start,end,downtime_ms,unknown_ms,availability_percent,ongoing,cause,description,planned_ms,availability_without_planned_percent\r\n";

impl Report {
    /// Each service has a `total` row, and then a row for each period.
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
                "{names},total,{},{},{},{},,,{warning},{},{}\r\n",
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
                    "{names},{record},{},{down},{unknown},,{},{},{planned},\r\n",
                    range(period.start_ms, period.end_ms),
                    period.is_ongoing,
                    quoted(&[&period.cause, &period.text])
                );
            }
        }
        text
    }
}
