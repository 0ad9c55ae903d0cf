//! The thread `ha-native`, which runs the [`Owner`] and informs the watchdog.

use super::shared::Shared;
use crate::owner::{Lease, Outcome, Owner};
use crate::plan::Plan;
use crate::watchdog::Order;
use ha_core::base::time::Instant;
use ha_os::boot_now;
use ha_os::process::{Priority, set_thread_priority};
use ha_packet::sync::lock;
use ha_segment::VipEvent;
use std::time::Duration;

/// The interval between steps while the node has a lease or an address.
const OWNER_INTERVAL: Duration = Duration::from_millis(200);
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new address waits for the watchdog. After that, its lifetime must suffice.
const WATCHDOG_WAIT: Duration = Duration::from_millis(100);
/// A single failed call, as during an adapter reset, must not move the VIPs.
const FAILURE_AFTER: Duration = Duration::from_secs(1);

pub fn run(shared: &Shared) {
    set_thread_priority(Priority::Highest).ok();
    let mut fence = Fence {
        shared,
        owner: Owner::default(),
        failing_since: None,
    };
    let mut releases = Vec::new();
    loop {
        let mut state = lock(&shared.state);
        releases.append(&mut state.releases);
        let (plan, is_stopping) = (state.plan.clone().unwrap_or_default(), state.is_stopping);
        let lease = state
            .lease
            .filter(|lease| releases.is_empty() && boot_now() < lease.until);
        drop(state);
        let before = fence.owner.assigned().count();
        fence.step(&plan, lease);
        let assigned = fence.owner.assigned().count();
        let wait = match lease {
            // The next step finds an optimistic address usable.
            Some(_) if assigned > before => Duration::ZERO,
            Some(lease) => lease.until.saturating_since(boot_now()).min(OWNER_INTERVAL),
            None if assigned > 0 => OWNER_INTERVAL,
            None if releases.is_empty() => STANDBY_INTERVAL,
            None => {
                releases.drain(..).for_each(|done| done());
                Duration::ZERO
            }
        };
        if is_stopping {
            return;
        }
        std::thread::park_timeout(wait);
    }
}

struct Fence<'a> {
    shared: &'a Shared,
    owner: Owner,
    failing_since: Option<Instant>,
}

impl Fence<'_> {
    fn step(&mut self, plan: &Plan, lease: Option<Lease>) {
        let shared = self.shared;
        self.inform_watchdog(plan, lease);
        let outcome = self
            .owner
            .step(&*shared.stack, &boot_now, &plan.placed, lease);
        if lease.is_none() {
            self.inform_watchdog(plan, None);
        }
        // The gate starts `on_gain` and `on_loss`. It stays open while an address is restored.
        let has_no_vips = plan.placed.is_empty() && plan.obstacles.is_empty();
        match lease {
            Some(lease) if has_no_vips || !outcome.usable.is_empty() => {
                shared.traffic.open(lease.until)
            }
            Some(_) => {}
            None => shared.traffic.close(),
        }
        for vip in plan
            .placed
            .iter()
            .filter(|vip| outcome.restored.contains(&vip.binding))
        {
            shared.report(VipEvent::AddressGone {
                address: vip.binding.address.into(),
                interface: vip.adapter.name.clone(),
            });
        }
        self.publish(outcome);
    }

    fn inform_watchdog(&self, plan: &Plan, lease: Option<Lease>) {
        let wanted = plan
            .placed
            .iter()
            .filter(|_| lease.is_some())
            .map(|vip| vip.binding);
        let order = Order {
            until: lease.map(|lease| lease.until).unwrap_or_default(),
            bindings: self.owner.assigned().chain(wanted).collect(),
        };
        let known = std::mem::replace(
            &mut lock(&self.shared.state).assigned,
            order.bindings.clone(),
        );
        let wait = match order.bindings.is_subset(&known) {
            true => Duration::ZERO,
            false => WATCHDOG_WAIT,
        };
        self.shared.watchdog.send(order, wait);
    }

    fn publish(&mut self, outcome: Outcome) {
        let (shared, now) = (self.shared, boot_now());
        if let (Some(what), None) = (outcome.failure.clone(), self.failing_since) {
            shared.report(VipEvent::Failed { what });
        }
        self.failing_since = outcome
            .failure
            .as_ref()
            .map(|_| self.failing_since.unwrap_or(now));
        let persists = self
            .failing_since
            .is_some_and(|since| now >= since + FAILURE_AFTER);
        let mut state = lock(&shared.state);
        match outcome.failure {
            Some(text) if persists => state.failure = Some((text, now)),
            None if !outcome.usable.is_empty() => state.failure = None,
            _ => {}
        }
        let has_gained = !outcome.usable.is_subset(&state.usable);
        state.must_announce |= has_gained;
        (state.usable, state.duplicates) = (outcome.usable, outcome.duplicates);
        drop(state);
        if has_gained {
            shared.monitor.ring();
            shared.report(VipEvent::Announced {
                at: now.since_boot(),
            });
        }
    }
}
