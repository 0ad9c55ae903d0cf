//! Groups the outages that several services had together.

use super::{PeriodKind, Report, is_drill, length_ms, runs};
use ha_proto::control::OutagePeriod;
use std::collections::BTreeMap;

/// Each service has its own health checks, which notice one fault at different times. An outage
/// that begins later than this is another incident, so that a long outage hides no other.
const BEGINS_WITHIN_MS: u64 = 15_000;

/// An outage, an unknown period or a removal, with all services that it affected.
#[derive(Debug)]
pub struct Incident<'a> {
    pub start_ms: u64,
    /// When the last service returned.
    pub end_ms: u64,
    /// The most prominent kind among its periods.
    pub kind: PeriodKind,
    pub is_ongoing: bool,
    /// A drill explains all its periods.
    pub is_drill: bool,
    /// The time that each service lost, by its index in [`Report::services`].
    pub lost_ms: BTreeMap<usize, u64>,
    /// The different causes, as sentences.
    pub causes: Vec<&'a str>,
    began_as: PeriodKind,
}

impl Report {
    /// Oldest first.
    pub fn incidents(&self) -> Vec<Incident<'_>> {
        let mut all_runs = Vec::new();
        for (index, service) in self.services.iter().enumerate() {
            all_runs.extend(runs(&service.history).map(|run| (index, run)));
        }
        all_runs.sort_by_key(|(_, run)| run[0].start_ms);
        let mut incidents: Vec<Incident<'_>> = Vec::new();
        for (service, run) in all_runs {
            let first = &run[0];
            let shared = incidents
                .iter_mut()
                .rev()
                .take_while(|incident| first.start_ms - incident.start_ms <= BEGINS_WITHIN_MS)
                .find(|incident| incident.extends_to(service, first));
            match shared {
                Some(incident) => incident.add(service, run),
                None => incidents.push(Incident::new(service, run)),
            }
        }
        incidents
    }
}

impl<'a> Incident<'a> {
    fn new(service: usize, run: &'a [OutagePeriod]) -> Self {
        let kind = PeriodKind::of(&run[0]);
        let mut incident = Incident {
            start_ms: run[0].start_ms,
            end_ms: run[0].start_ms,
            kind,
            is_ongoing: false,
            is_drill: true,
            lost_ms: BTreeMap::new(),
            causes: Vec::new(),
            began_as: kind,
        };
        incident.add(service, run);
        incident
    }

    /// Whether the outage of `service` that begins with `first` is a part of this incident.
    fn extends_to(&self, service: usize, first: &OutagePeriod) -> bool {
        first.start_ms < self.end_ms
            && PeriodKind::of(first) == self.began_as
            && !self.lost_ms.contains_key(&service)
    }

    fn add(&mut self, service: usize, run: &'a [OutagePeriod]) {
        self.lost_ms
            .insert(service, run.iter().map(length_ms).sum());
        for period in run {
            self.end_ms = self.end_ms.max(period.end_ms);
            self.kind = self.kind.max(PeriodKind::of(period));
            self.is_ongoing |= period.is_ongoing;
            self.is_drill &= is_drill(period);
            if !self.causes.contains(&period.text.as_str()) {
                self.causes.push(&period.text);
            }
        }
    }
}
