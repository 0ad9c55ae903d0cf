//! Remembers when the counters of faults last grew, so that their warnings end.

use ha_core::base::time::Instant;
use ha_core::routing::proxy_stats::ProxyCounters;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a burst is remembered.
const WINDOW: Duration = Duration::from_secs(600);
/// Faults within this time of the first one belong to one burst.
const BURST: Duration = Duration::from_secs(60);

/// A fault that the data plane counts. The text is the name of a frontend.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Uncommitted,
    Shed,
    Limited(String),
    Denied(String),
}

#[derive(Clone, Default)]
struct History {
    total: u64,
    bursts: Vec<Instant>,
}

/// The bursts of each fault on this node in the last ten minutes.
#[derive(Clone, Default)]
pub(crate) struct RecentFaults(BTreeMap<Fault, History>);

impl RecentFaults {
    /// Takes a sample of the data plane's counters, which start at zero with the agent.
    pub(crate) fn record(&mut self, now: Instant, counters: &ProxyCounters) {
        let mut before = std::mem::take(&mut self.0);
        let mut record = |total: u64, fault: &dyn Fn() -> Fault| {
            if total == 0 {
                return;
            }
            let fault = fault();
            let mut history = before.remove(&fault).unwrap_or_default();
            let age = |at: &Instant| now.saturating_since(*at);
            history.bursts.retain(|at| age(at) < WINDOW);
            if total != history.total && history.bursts.last().is_none_or(|at| age(at) >= BURST) {
                history.bursts.push(now);
            }
            history.total = total;
            self.0.insert(fault, history);
        };
        record(counters.bindings_uncommitted, &|| Fault::Uncommitted);
        record(counters.shed, &|| Fault::Shed);
        for (name, count) in &counters.frontends {
            record(count.limited.connections, &|| Fault::Limited(name.clone()));
            record(count.denied.connections, &|| Fault::Denied(name.clone()));
        }
    }

    pub(crate) fn bursts(&self, fault: &Fault) -> usize {
        self.0.get(fault).map_or(0, |history| history.bursts.len())
    }
}
