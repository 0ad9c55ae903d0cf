//! Runs blocking Windows calls on threads of their own.
//!
//! A call that hangs must not occupy the runtime's blocking pool, or delay its shutdown.

use std::io;
use tokio::sync::{Semaphore, oneshot};

/// Runs `work` as soon as `limit` has a permit. The permit is held until `work` returns, even if
/// this future is dropped.
pub(super) async fn run<T: Send + 'static>(
    name: &str,
    limit: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let permit = limit.acquire().await.map_err(io::Error::other)?;
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(move || {
        // The caller may have timed out.
        let _ = sender.send(work());
        drop(permit);
    })?;
    result.await.map_err(io::Error::other)
}
