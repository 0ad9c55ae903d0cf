//! The thread `ha-native`, which runs the [`Owner`] and informs the watchdog.

use super::shared::Shared;
use crate::owner::{Lease, Outcome, Owner};
use crate::plan::Plan;
use crate::watchdog::Order;
use ha_core::base::sync::lock;
use ha_os::boot_now;
use ha_os::process::{Priority, set_thread_priority};
use ha_vip::VipEvent;
use std::time::Duration;

/// The interval between steps while the node has a lease or an address.
const OWNER_INTERVAL: Duration = Duration::from_millis(200);
const STANDBY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new address waits for the watchdog. After that, its lifetime must suffice.
const WATCHDOG_WAIT: Duration = Duration::from_millis(100);

pub fn run(shared: &Shared) {
    set_thread_priority(Priority::Highest).ok();
    let mut fence = Fence {
        shared,
        owner: Owner::default(),
        is_serving: false,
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
    /// An address has been usable since the lease began.
    is_serving: bool,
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
        self.is_serving =
            lease.is_some() && (self.is_serving || has_no_vips || !outcome.usable.is_empty());
        match lease.filter(|_| self.is_serving) {
            Some(lease) => shared.traffic.open(lease.until),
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
        self.publish(plan, outcome);
    }

    fn inform_watchdog(&self, plan: &Plan, lease: Option<Lease>) {
        let mut state = lock(&self.shared.state);
        let wanted = plan
            .placed
            .iter()
            .map(|vip| vip.binding)
            .filter(|binding| lease.is_some() && !state.outcome.foreign.contains(binding));
        let order = Order {
            until: lease.map(|lease| lease.until).unwrap_or_default(),
            bindings: self.owner.assigned().chain(wanted).collect(),
        };
        let known = std::mem::replace(&mut state.assigned, order.bindings.clone());
        drop(state);
        let wait = match order.bindings.is_subset(&known) {
            true => Duration::ZERO,
            false => WATCHDOG_WAIT,
        };
        self.shared.watchdog.send(order, wait);
    }

    fn publish(&self, plan: &Plan, outcome: Outcome) {
        let (shared, now) = (self.shared, boot_now());
        let mut state = lock(&shared.state);
        let new_failure = outcome
            .failure
            .clone()
            .filter(|_| state.outcome.failure.is_none());
        let has_returned =
            !outcome.restored.is_empty() || !outcome.usable.is_disjoint(&state.outcome.duplicates);
        let has_gained = state.record(now, plan, outcome);
        drop(state);
        if has_returned {
            shared.traffic.rebind();
        }
        if let Some(what) = new_failure {
            shared.report(VipEvent::Failed { what });
        }
        if has_gained {
            shared.monitor.ring();
            shared.report(VipEvent::Announced {
                at: now.since_boot(),
            });
        }
    }
}
