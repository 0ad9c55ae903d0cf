//! Keeps the working frontends in service when the rules for a changed configuration fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ha_core::routing::direct::{BackendPlan, DirectPlan};

use crate::linux::clock::boot_now;

/// The whole plan is tried again after this time, or when it changes.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Fallback {
    /// The last plan that was installed whole.
    working: Arc<DirectPlan>,
    in_use: Option<Reduced>,
}

struct Reduced {
    whole: Arc<DirectPlan>,
    plan: Arc<DirectPlan>,
    /// Why the whole plan failed.
    problem: String,
    retry_at: Duration,
}

impl Fallback {
    /// The reduced plan that stands in for `whole`, unless it is time to try that again.
    pub(super) fn substitute(&self, whole: &Arc<DirectPlan>) -> Option<Arc<DirectPlan>> {
        let reduced = self.in_use.as_ref()?;
        let is_current = Arc::ptr_eq(&reduced.whole, whole) && boot_now() < reduced.retry_at;
        is_current.then(|| reduced.plan.clone())
    }

    /// Why some frontends are left out.
    pub(super) fn problem(&self) -> Option<&str> {
        Some(&self.in_use.as_ref()?.problem)
    }

    /// The backends of the frontends that are left out, each with the reason.
    pub(super) fn faults(&self) -> BTreeMap<String, String> {
        let Some(Reduced {
            whole,
            plan,
            problem,
            ..
        }) = &self.in_use
        else {
            return BTreeMap::new();
        };
        let omitted = whole.backends.iter().filter(|b| {
            plan.backend(&b.name)
                .is_none_or(|kept| kept.listeners != b.listeners)
        });
        omitted.map(|b| (b.name.clone(), problem.clone())).collect()
    }

    pub(super) fn on_installed(&mut self, whole: &Arc<DirectPlan>) {
        (self.working, self.in_use) = (whole.clone(), None);
    }

    /// Returns `whole` without the frontends that are new or have changed, if that leaves a part.
    pub(super) fn reduce(
        &mut self,
        whole: &Arc<DirectPlan>,
        problem: &str,
    ) -> Option<Arc<DirectPlan>> {
        let persistence = |b: &BackendPlan| (b.sticky.is_some(), b.mask_v4, b.mask_v6);
        let reduce = |backend: &BackendPlan| {
            let working = self.working.backend(&backend.name);
            let working = working.filter(|working| persistence(working) == persistence(backend))?;
            let mut backend = backend.clone();
            backend.listeners.retain(|l| working.listeners.contains(l));
            (!backend.listeners.is_empty()).then_some(backend)
        };
        let plan = DirectPlan {
            number: whole.number,
            peers: whole.peers.clone(),
            backends: whole.backends.iter().filter_map(reduce).collect(),
        };
        self.in_use = (!plan.backends.is_empty() && plan != **whole).then(|| Reduced {
            whole: whole.clone(),
            plan: Arc::new(plan),
            problem: problem.to_owned(),
            retry_at: boot_now() + RETRY_INTERVAL,
        });
        Some(self.in_use.as_ref()?.plan.clone())
    }
}
