//! Small tools for the threads of packet mode and native mode.

use ha_os::process::{Priority, set_thread_priority};
use std::sync::OnceLock;
use std::thread::Thread;

/// Starts a thread that runs before the applications' threads, if the agent has that privilege.
pub fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<Thread> {
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(|| {
        set_thread_priority(Priority::High).ok();
        run();
    });
    Ok(started?.thread().clone())
}

/// Wakes a parked thread without taking a lock.
#[derive(Debug, Default)]
pub struct Alarm(OnceLock<Thread>);

impl Alarm {
    /// Starts the thread that this alarm wakes.
    pub fn spawn(&self, name: &str, run: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        let thread = spawn(name, run)?;
        // This covers a call of `ring` since the thread started.
        self.0.get_or_init(|| thread).unpark();
        Ok(())
    }

    pub fn ring(&self) {
        if let Some(thread) = self.0.get() {
            thread.unpark();
        }
    }
}
