//! The state that the threads share: mailboxes, the event channel and the plan.

use ha_core::base::sync::lock;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc::Sender;

use super::address::plan::VipPlan;
use super::carry_over::{Delivery, PassedSets};
use super::clock::boot_now;
use super::fence::parking::Parking;
use crate::types::{ActiveFence, VipEvent, VipSettings};
use ha_vip::conflict::ConflictTracker;

/// Minimum interval between reports of the same failure.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of distinct failures reported in that interval.
const MAX_REPORTED: usize = 64;

/// A value that one thread waits on and others change. The lock is held only to copy data.
#[derive(Debug, Default)]
pub(crate) struct Mailbox<T> {
    value: Mutex<T>,
    changed: Condvar,
}

impl<T> Mailbox<T> {
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.lock());
        self.changed.notify_all();
        result
    }

    /// Reads the value without waking anyone.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.lock())
    }

    /// Changes the value, and wakes the waiting thread only if `change` returns true.
    pub(crate) fn change_and_wake_if(&self, change: impl FnOnce(&mut T) -> bool) {
        let is_urgent = change(&mut self.lock());
        if is_urgent {
            self.changed.notify_all();
        }
    }

    /// Waits up to `timeout` for `take` to return a value.
    pub(crate) fn wait<R>(
        &self,
        timeout: Duration,
        mut take: impl FnMut(&mut T) -> Option<R>,
    ) -> Option<R> {
        let end = boot_now() + timeout;
        let mut value = self.lock();
        loop {
            if let Some(result) = take(&mut value) {
                return Some(result);
            }
            let left = end.saturating_sub(boot_now());
            if left.is_zero() {
                return None;
            }
            value = self
                .changed
                .wait_timeout(value, left)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    fn lock(&self) -> MutexGuard<'_, T> {
        // No critical section can panic with the value half updated.
        lock(&self.value)
    }
}

/// State shared by all threads.
pub(crate) struct Shared {
    pub(crate) settings: VipSettings,
    pub(crate) fence: ActiveFence,
    pub(crate) lease: Mailbox<super::fence::FenceRequests>,
    pub(crate) address: Mailbox<super::address::AddressRequests>,
    pub(crate) tables: Mailbox<super::nftables::TableRequests>,
    /// Set to have the rules of direct mode checked at once.
    pub(crate) direct: Mailbox<bool>,
    pub(crate) parking: Parking,
    pub(crate) passed: Mutex<PassedSets>,
    /// Set if the fence has the rules of a carry-over.
    pub(crate) delivery: OnceLock<Mutex<Delivery>>,
    pub(crate) conflicts: Mutex<ConflictTracker>,
    pub(crate) plan: Mutex<Arc<VipPlan>>,
    /// The interfaces, as of their last change.
    pub(crate) links: Mailbox<Arc<[super::netlink::links::Link]>>,
    pub(crate) carrier: AtomicBool,
    pub(crate) is_unplugged: AtomicBool,
    pub(crate) stopping: AtomicBool,
    events: Sender<VipEvent>,
    reported: Mutex<BTreeMap<String, Duration>>,
}

impl Shared {
    pub(crate) fn new(
        settings: VipSettings,
        fence: ActiveFence,
        events: Sender<VipEvent>,
        parking: Parking,
    ) -> Self {
        Self {
            settings,
            fence,
            lease: Mailbox::default(),
            address: Mailbox::default(),
            tables: Mailbox::default(),
            direct: Mailbox::default(),
            parking,
            passed: Mutex::default(),
            delivery: OnceLock::new(),
            conflicts: Mutex::default(),
            plan: Mutex::default(),
            links: Mailbox::default(),
            carrier: AtomicBool::new(false),
            is_unplugged: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            events,
            reported: Mutex::default(),
        }
    }

    /// Sends an event to the agent without blocking.
    pub(crate) fn emit(&self, event: VipEvent) {
        if let Err(error) = self.events.try_send(event) {
            tracing::debug!(%error, "virtual IP event dropped");
        }
    }

    /// Reports a failure to the agent. Identical messages are sent at most every 5 s.
    pub(crate) fn report_failure(&self, what: String) {
        let now = boot_now();
        let mut reported = lock(&self.reported);
        reported.retain(|_, at| now.saturating_sub(*at) < REPEAT_INTERVAL);
        if reported.len() < MAX_REPORTED && !reported.contains_key(&what) {
            reported.insert(what.clone(), now);
            drop(reported);
            self.emit(VipEvent::Failed { what });
        }
    }

    pub(crate) fn conflicts(&self) -> MutexGuard<'_, ConflictTracker> {
        lock(&self.conflicts)
    }

    pub(crate) fn plan(&self) -> Arc<VipPlan> {
        lock(&self.plan).clone()
    }

    pub(crate) fn set_plan(&self, plan: VipPlan) {
        *lock(&self.plan) = Arc::new(plan);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}
