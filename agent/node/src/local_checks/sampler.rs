//! Repeats a query of this machine, without making the node's report wait for it.

use super::EARLY;
use crate::environment::Boxed;
use futures_util::FutureExt;
use ha_core::base::time::Instant;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Sampler<T> {
    running: Option<Boxed<T>>,
    due: Instant,
}

impl<T> Sampler<T> {
    /// The result of the running query, once it has finished.
    pub(super) fn take(&mut self) -> Option<T> {
        let result = self.running.as_mut().and_then(FutureExt::now_or_never)?;
        self.running = None;
        Some(result)
    }

    /// Starts a query if one is due and none is running.
    pub(super) fn begin_due(
        &mut self,
        now: Instant,
        every: Duration,
        query: impl FnOnce() -> Boxed<T>,
    ) {
        if self.running.is_none() && self.due <= now + EARLY {
            self.due = now + every;
            self.running = Some(query());
        }
    }
}
