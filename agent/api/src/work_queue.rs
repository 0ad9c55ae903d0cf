//! Runs slow jobs, such as parsing a configuration or searching the connection history, one at a
//! time on a low-priority thread (`ha-reader`).
//!
//! A caller that gives up keeps its slot until its job has finished.

use crate::error::RequestError;
use ha_os::process::lower_thread_priority;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Queued jobs, including the running one. Changes have their own quota, so that reads cannot block
/// them.
const WAITING_MAX: usize = 8;

pub(crate) struct WorkQueue {
    one: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    changes: Arc<Semaphore>,
    spare: Arc<Semaphore>,
}

impl Default for WorkQueue {
    fn default() -> Self {
        WorkQueue {
            one: Arc::new(Semaphore::new(1)),
            reads: Arc::new(Semaphore::new(WAITING_MAX)),
            changes: Arc::new(Semaphore::new(WAITING_MAX)),
            spare: Arc::new(Semaphore::new(WAITING_MAX)),
        }
    }
}

/// A slot in the queue, released on drop.
pub(crate) struct QueuePermit {
    _permit: OwnedSemaphorePermit,
}

impl WorkQueue {
    /// Reserves a slot for a read or for a change. Fails if the queue is full.
    pub(crate) fn reserve(&self, reads: bool) -> Result<QueuePermit, RequestError> {
        Self::take(if reads { &self.reads } else { &self.changes })
    }

    /// Reserves a slot for a read that the other reads must not keep out.
    pub(crate) fn reserve_preferred(&self) -> Result<QueuePermit, RequestError> {
        Self::take(&self.reads).or_else(|_| Self::take(&self.spare))
    }

    fn take(places: &Arc<Semaphore>) -> Result<QueuePermit, RequestError> {
        let permit = places.clone().try_acquire_owned().map_err(|_| {
            RequestError::resource_exhausted(format!(
                "the agent is busy with {WAITING_MAX} other requests: try again in a moment"
            ))
        })?;
        Ok(QueuePermit { _permit: permit })
    }

    /// Runs `work` when its turn comes. Fails if no thread can be started or `work` panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        permit: QueuePermit,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, QueuePermit), RequestError> {
        let failed = |e: String| RequestError::internal(format!("cannot process the request: {e}"));
        let turn = self.one.clone().acquire_owned().await;
        let turn = turn.map_err(|e| failed(e.to_string()))?;
        let (sender, receiver) = oneshot::channel();
        let read = move || {
            lower_thread_priority();
            let result = work();
            drop(turn);
            // The caller may have disconnected.
            sender.send((result, permit)).ok();
        };
        let thread = std::thread::Builder::new().name("ha-reader".to_owned());
        let _thread = thread.spawn(read).map_err(|e| failed(e.to_string()))?;
        // A paused clock waits for a blocking task, but would run ahead of this thread.
        #[cfg(test)]
        tokio::task::spawn_blocking(move || _thread.join());
        receiver.await.map_err(|e| failed(e.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorKind;
    use std::sync::mpsc;

    #[tokio::test(flavor = "current_thread")]
    async fn jobs_run_serially_and_an_abandoned_job_keeps_its_slot() {
        let queue = Arc::new(WorkQueue::default());
        let (go, gone) = mpsc::channel::<()>();
        let (began, begun) = oneshot::channel();
        let slow = queue.run(queue.reserve(true).unwrap(), move || {
            began.send(()).unwrap();
            gone.recv().unwrap();
        });
        // The job runs while this single-threaded runtime stays free. Then the caller gives up.
        tokio::select! {
            biased;
            _ = slow => panic!("the job is blocked"),
            begun = begun => begun.unwrap(),
        }
        let places: Vec<_> = std::iter::from_fn(|| queue.reserve(true).ok()).collect();
        assert_eq!(places.len(), WAITING_MAX - 1);
        let refused = queue.reserve(true).err().map(|e| e.kind);
        assert_eq!(refused, Some(ErrorKind::ResourceExhausted));
        // A change still gets a slot, and runs after the current job.
        let change = queue.run(queue.reserve(false).unwrap(), || 7);
        tokio::pin!(change);
        assert!(futures_util::poll!(&mut change).is_pending());
        go.send(()).unwrap();
        assert_eq!(change.await.unwrap().0, 7);
        drop(places);
    }
}
