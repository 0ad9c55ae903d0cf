//! Shares one lookup among all callers that wait for it, so that its rate does not depend on theirs.

use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The shortest time between the starts of two lookups.
const INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Default)]
pub(super) struct Batch<T>(Arc<Mutex<Latest<T>>>);

#[derive(Default)]
struct Latest<T> {
    started: Option<Instant>,
    result: Option<T>,
}

impl<T: Clone + Send + 'static> Batch<T> {
    /// Returns the result of a lookup that started after this call, so it is never outdated. A
    /// lookup runs on `threads`, and finishes even if its caller gives up.
    pub(super) async fn run(
        &self,
        threads: &Handle,
        lookup: impl Future<Output = Option<T>> + Send + 'static,
    ) -> Option<T> {
        let called = Instant::now();
        let mut latest = self.0.clone().lock_owned().await;
        if latest.started > Some(called) {
            return latest.result.clone();
        }
        let task = threads.spawn(async move {
            if let Some(previous) = latest.started {
                sleep_until(previous + INTERVAL).await;
            }
            (latest.started, latest.result) = (Some(Instant::now()), lookup.await);
            latest.result.clone()
        });
        task.await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    #[tokio::test(start_paused = true)]
    async fn waiting_callers_share_a_lookup_and_later_ones_get_a_new_one() {
        let (batch, threads) = (Batch::default(), Handle::current());
        let call = |number: u32| batch.run(&threads, async move { Some(number) });
        assert_eq!(call(0).await, Some(0));
        assert_eq!(join_all((1..=20).map(call)).await, [Some(1); 20]);
        assert_eq!(call(21).await, Some(21));
    }
}
