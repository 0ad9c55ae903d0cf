//! Probes the configured gateways every second on the segment of the virtual IP.

use ha_core::base::sync::lock;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use crate::types::{Vip, VipSettings};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(300);
/// One lost frame or a busy router must not cause a failover.
const FALL: u32 = 3;
const RISE: u32 = 2;

/// Debounces probe results. Does no I/O.
#[derive(Debug, Default, PartialEq, Eq)]
struct GatewayMonitor {
    is_lost: bool,
    /// Consecutive results that contradict the current state.
    streak: u32,
}

impl GatewayMonitor {
    /// Records a probe result. Returns whether the state changed.
    fn record(&mut self, has_answered: bool) -> bool {
        if has_answered != self.is_lost {
            self.streak = 0;
            return false;
        }
        self.streak += 1;
        let enough = if self.is_lost { RISE } else { FALL };
        let changes = self.streak >= enough;
        if changes {
            *self = GatewayMonitor {
                is_lost: !self.is_lost,
                streak: 0,
            };
        }
        changes
    }
}

/// The latest result of the gateway check.
#[derive(Default)]
pub struct GatewayStatus(Mutex<Option<String>>);

impl GatewayStatus {
    /// Starts a thread that probes until the result is dropped. Starts none without gateways.
    /// `probe` returns whether one of the addresses answers within the given time.
    pub fn watch(
        settings: &VipSettings,
        probe: impl Fn(&[Vip], Duration) -> bool + Send + 'static,
    ) -> std::io::Result<Arc<GatewayStatus>> {
        let gateway = Arc::<GatewayStatus>::default();
        if !settings.gateways.is_empty() {
            let (settings, found) = (settings.clone(), Arc::downgrade(&gateway));
            std::thread::Builder::new()
                .name("ha-gateway".to_owned())
                .spawn(move || run(&settings, &found, probe))?;
        }
        Ok(gateway)
    }

    /// Returns the reason why this node cannot reach its clients, if any.
    pub fn obstacle(&self) -> Option<String> {
        lock(&self.0).clone()
    }
}

fn run(
    settings: &VipSettings,
    found: &Weak<GatewayStatus>,
    probe: impl Fn(&[Vip], Duration) -> bool,
) {
    let names: Vec<String> = settings.gateways.iter().map(ToString::to_string).collect();
    let vips: Vec<Vip> = settings
        .gateways
        .iter()
        .map(|address| Vip {
            name: "gateway".to_owned(),
            address: *address,
            prefix: None,
            interface: None,
            is_routed: false,
        })
        .collect();
    let mut monitor = GatewayMonitor::default();
    while let Some(gateway) = found.upgrade() {
        let answered = probe(&vips, PROBE_TIMEOUT);
        if monitor.record(answered) {
            tracing::info!(gateways = ?names, reached = answered, "gateway reachability changed");
            let message = format!(
                "no gateway answers ({}, `gateway` in agent.toml): check that router, and this node's network connection",
                names.join(", ")
            );
            *lock(&gateway.0) = monitor.is_lost.then_some(message);
        }
        drop(gateway);
        std::thread::sleep(PROBE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn down_after_three_misses_and_up_after_two_replies() {
        let mut monitor = GatewayMonitor::default();
        let rows = [
            (true, false),
            (false, false),
            (false, false),
            (true, false),
            (false, false),
            (false, false),
            (false, true),
            (true, true),
            (false, true),
            (true, true),
            (true, false),
        ];
        for (at, (answered, lost)) in rows.into_iter().enumerate() {
            monitor.record(answered);
            assert_eq!(monitor.is_lost, lost, "after probe {at}");
        }
    }
}
