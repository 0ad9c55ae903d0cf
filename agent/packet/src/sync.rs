//! Small tools for threads.

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;

/// No critical section in this crate leaves its value half updated.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Wakes a parked thread without taking a lock.
#[derive(Debug, Default)]
pub(crate) struct Alarm(OnceLock<Thread>);

impl Alarm {
    /// Starts the thread that this alarm wakes.
    pub(crate) fn spawn(
        &self,
        name: &str,
        run: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        let builder = std::thread::Builder::new().name(name.to_owned());
        let thread = builder.spawn(run)?.thread().clone();
        // This covers a call of `ring` since the thread started.
        self.0.get_or_init(|| thread).unpark();
        Ok(())
    }

    pub(crate) fn ring(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}
