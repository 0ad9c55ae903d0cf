//! Raises the alert about clients that `allow` or `deny` has rejected.

use super::CounterService;
use super::recent::{Fault, RecentFaults};
use ha_core::base::time::Instant;
use ha_core::model::Frontend;
use ha_core::state::events::filter::CLIENTS_REJECTED;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A scanner or a forgotten device is rejected for weeks, and must not flood the mailboxes.
const REPEATS_AFTER: Duration = Duration::from_hours(24);
const INTERVAL: Duration = Duration::from_secs(10);

/// When this node has last alerted for each frontend.
#[derive(Default)]
struct Alerts(BTreeMap<String, Instant>);

/// Runs until the agent stops.
pub(crate) async fn report_rejections(counters: Arc<CounterService>) {
    let cx = &counters.cx;
    let mut alerts = Alerts::default();
    loop {
        cx.env.clock.rest(INTERVAL).await;
        let facts = cx.consensus.facts();
        let recent = counters.recent_faults();
        for name in alerts.due(cx.env.clock.now(), &facts.config.frontends, &recent) {
            // The text names no client, because every viewer reads the events.
            let node = &cx.member.name;
            let text = format!(
                "frontend {name} has rejected clients by `allow` or `deny`: the log of {node} names them"
            );
            cx.record_event(CLIENTS_REJECTED, text).await;
        }
    }
}

impl Alerts {
    /// The names of the frontends that need an alert now.
    fn due(&mut self, now: Instant, frontends: &[Frontend], recent: &RecentFaults) -> Vec<String> {
        self.0.retain(|_, at| now < *at + REPEATS_AFTER);
        let mut due = Vec::new();
        for Frontend { name, .. } in frontends {
            if recent.bursts(&Fault::Denied(name.clone())) > 0 && !self.0.contains_key(name) {
                self.0.insert(name.clone(), now);
                due.push(name.clone());
            }
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::routing::proxy_stats::{FrontendCounters, ProxyCounters};

    #[test]
    fn rejections_raise_one_alert_a_day() {
        let frontends = [Frontend {
            name: "print".to_owned(),
            ..Frontend::default()
        }];
        let mut alerts = Alerts::default();
        let mut recent = RecentFaults::default();
        let mut alerted_at = Vec::new();
        for hour in 0..30 {
            let mut count = FrontendCounters::default();
            count.denied.connections = hour;
            let counters = ProxyCounters {
                frontends: [("print".to_owned(), count)].into(),
                ..ProxyCounters::default()
            };
            let now = Instant::ZERO + Duration::from_hours(hour);
            recent.record(now, &counters);
            alerted_at.extend(alerts.due(now, &frontends, &recent).iter().map(|_| hour));
        }
        assert_eq!(alerted_at, [1, 25]);
    }
}
