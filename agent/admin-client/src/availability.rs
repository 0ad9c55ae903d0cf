//! The monthly availability report, which is computed from the reply to `Outages`.

mod csv;
mod incidents;
mod servers;
#[cfg(test)]
mod tests;

pub use incidents::Incident;
pub use servers::{ServerReport, devices, fault_label, fault_ms, fault_summary};

use ha_config::month::{Month, zone_name};
use ha_config::time_text::TimeZone;
use ha_proto::control::{
    Fault, OutagePeriod, OutagesReply, OutagesRequest, ServiceOutages, StatusReply,
};
use serde::Serialize;
use servers::total;

/// The number of months that have a report, including the current one.
const MONTHS: usize = 13;
/// The text of a report without services.
pub const NO_HISTORY: &str = "The cluster has no history for this month. A service's history begins when the service is added and all nodes run release 0.5.0 or later.";

/// The months that have a report, newest first.
pub fn months(now_ms: u64, zone: &TimeZone) -> impl Iterator<Item = Month> + use<> {
    std::iter::successors(Some(Month::containing(now_ms, zone)), |m| m.previous()).take(MONTHS)
}

/// What a report covers.
#[derive(Debug)]
pub struct Scope {
    pub month: Month,
    pub zone: TimeZone,
    /// Empty for all services.
    pub service: String,
}

impl Scope {
    /// The default is the current month.
    ///
    /// # Errors
    /// The month is in the future, or too long ago.
    pub fn new(
        month: Option<Month>,
        zone: TimeZone,
        service: String,
        now_ms: u64,
    ) -> Result<Scope, String> {
        let current = Month::containing(now_ms, &zone);
        let oldest = months(now_ms, &zone).last().unwrap_or(current);
        let month = month.unwrap_or(current);
        if !(oldest..=current).contains(&month) {
            return Err(format!(
                "there is no report for {month}: choose a month from {oldest} to {current}"
            ));
        }
        Ok(Scope {
            month,
            zone,
            service,
        })
    }

    pub fn request(&self) -> OutagesRequest {
        let bounds = self.month.bounds(&self.zone);
        OutagesRequest {
            since_ms: bounds.start,
            until_ms: bounds.end,
            service: self.service.clone(),
        }
    }
}

#[derive(Debug, Serialize)]
pub struct Report {
    pub month: String,
    pub time_zone: String,
    /// The bounds of the month, even if it has not ended.
    pub since_ms: u64,
    pub until_ms: u64,
    /// Why the agent cannot confirm the data. Empty if it can.
    pub may_be_old: String,
    pub services: Vec<ServiceReport>,
    /// The servers and nodes that had a fault.
    pub servers: Vec<ServerReport>,
    #[serde(skip)]
    zone: TimeZone,
}

#[derive(Debug, Serialize)]
pub struct ServiceReport {
    /// The display name.
    pub name: String,
    /// The share of the recorded time that is neither downtime nor unknown. It is rounded down to
    /// three decimals, so that the shortest outage keeps it below 100.
    pub availability_percent: f64,
    pub downtime_ms: u64,
    pub unknown_ms: u64,
    /// The part of the downtime that an administrator ordered.
    pub planned_ms: u64,
    /// The availability if planned downtime counts as available.
    pub availability_without_planned_percent: f64,
    /// The number of outages. An outage whose cause changed has several periods, and counts once.
    pub outages: u64,
    #[serde(flatten)]
    pub history: ServiceOutages,
}

impl Report {
    /// `status` supplies the display names.
    pub fn new(scope: &Scope, reply: OutagesReply, status: &StatusReply) -> Report {
        let bounds = scope.month.bounds(&scope.zone);
        let recorded = reply
            .services
            .into_iter()
            .filter(|s| s.since_ms < s.until_ms);
        Report {
            month: scope.month.to_string(),
            time_zone: zone_name(&scope.zone, bounds.start),
            since_ms: bounds.start,
            until_ms: bounds.end,
            may_be_old: reply.may_be_old,
            services: recorded
                .map(|s| ServiceReport::new(s, bounds.end, status))
                .collect(),
            servers: ServerReport::all(reply.faults, &bounds, status),
            zone: scope.zone.clone(),
        }
    }

    /// The faults of the servers and nodes, either of the drills or all others, oldest first.
    pub fn faults(&self, of_drills: bool) -> Vec<(&ServerReport, &Fault)> {
        let mut all = Vec::new();
        for server in &self.servers {
            let faults = server.faults.iter().filter(|f| f.is_drill == of_drills);
            all.extend(faults.map(|fault| (server, fault)));
        }
        all.sort_by_key(|(_, fault)| fault.start_ms);
        all
    }

    /// Explains the figures.
    pub fn method(&self) -> String {
        format!(
            "The month begins and ends at midnight in the time zone {}. Availability is the share of the recorded time in which the service was known to be up, rounded down. Time that no node observed is unknown, and does not count as available. Planned time is the part of the downtime that was caused by a drill, a drain or maintenance. A server is down from its first failure until it gets clients again, and its devices are those with a sticky session on it.",
            self.time_zone
        )
    }
}

impl ServiceReport {
    fn new(mut history: ServiceOutages, month_end_ms: u64, status: &StatusReply) -> ServiceReport {
        for period in &mut history.periods {
            // The rest of the period belongs to the next month.
            period.is_ongoing &= period.end_ms < month_end_ms;
        }
        let total = |kind| total_ms(&history, |other| other == kind);
        let planned_ms = total(PeriodKind::Planned);
        let downtime_ms = planned_ms + total(PeriodKind::Failover) + total(PeriodKind::Outage);
        let unknown_ms = total(PeriodKind::Unknown);
        let count = outages(&history).count() as u64;
        let name = if !history.last_name.is_empty() {
            history.last_name.as_str()
        } else if history.is_floating_ip {
            status.virtual_ip_name(&history.service)
        } else {
            status.service_name(&history.service)
        };
        ServiceReport {
            name: name.to_owned(),
            availability_percent: availability_percent(&history),
            downtime_ms,
            unknown_ms,
            planned_ms,
            availability_without_planned_percent: percent(
                &history,
                downtime_ms - planned_ms + unknown_ms,
            ),
            outages: count,
            history,
        }
    }

    /// The availability, the number of outages, the downtime, the unknown time, the planned
    /// downtime, and the availability without it.
    pub fn figures(&self) -> [String; 6] {
        [
            format!("{}%", self.availability_percent),
            self.outages.to_string(),
            total(self.downtime_ms),
            total(self.unknown_ms),
            total(self.planned_ms),
            format!("{}%", self.availability_without_planned_percent),
        ]
    }
}

/// See [`ServiceReport::availability_percent`].
pub fn availability_percent(history: &ServiceOutages) -> f64 {
    percent(
        history,
        total_ms(history, |kind| kind != PeriodKind::Removed),
    )
}

/// The share of the recorded time that remains without `lost_ms`.
fn percent(history: &ServiceOutages, lost_ms: u64) -> f64 {
    let removed_ms = total_ms(history, |kind| kind == PeriodKind::Removed);
    let recorded_ms = history
        .until_ms
        .saturating_sub(history.since_ms + removed_ms);
    let available_ms = recorded_ms.saturating_sub(lost_ms);
    let thousandths = available_ms
        .saturating_mul(100_000)
        .checked_div(recorded_ms);
    thousandths.map_or(100.0, |n| n as f64 / 1000.0)
}

fn total_ms(history: &ServiceOutages, counts: impl Fn(PeriodKind) -> bool) -> u64 {
    let periods = history.periods.iter();
    periods
        .filter(|p| counts(PeriodKind::of(p)))
        .map(length_ms)
        .sum()
}

/// Groups the periods of downtime that follow each other without a pause, oldest first.
pub fn outages(history: &ServiceOutages) -> impl DoubleEndedIterator<Item = &[OutagePeriod]> {
    runs(history).filter(|run| is_downtime(&run[0]))
}

/// The outages, and each other period by itself.
fn runs(history: &ServiceOutages) -> impl DoubleEndedIterator<Item = &[OutagePeriod]> {
    history
        .periods
        .chunk_by(|a, b| a.end_ms == b.start_ms && is_downtime(a) && is_downtime(b))
}

fn is_downtime(period: &OutagePeriod) -> bool {
    !matches!(
        PeriodKind::of(period),
        PeriodKind::Removed | PeriodKind::Unknown
    )
}

pub fn is_drill(period: &OutagePeriod) -> bool {
    period.cause == "drill"
}

pub fn length_ms(period: &OutagePeriod) -> u64 {
    period.end_ms.saturating_sub(period.start_ms)
}

/// The ways in which a period is shown, from the least to the most prominent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeriodKind {
    Removed,
    Unknown,
    Planned,
    Failover,
    Outage,
}

impl PeriodKind {
    pub fn of(period: &OutagePeriod) -> PeriodKind {
        match period.cause.as_str() {
            "removed" => PeriodKind::Removed,
            _ if period.is_unknown => PeriodKind::Unknown,
            _ if period.is_planned => PeriodKind::Planned,
            "failover" => PeriodKind::Failover,
            _ => PeriodKind::Outage,
        }
    }

    pub const fn label(self) -> &'static str {
        match self {
            PeriodKind::Removed => "Removed",
            PeriodKind::Unknown => "Unknown",
            PeriodKind::Planned => "Planned",
            PeriodKind::Failover => "Failover",
            PeriodKind::Outage => "Outage",
        }
    }
}
