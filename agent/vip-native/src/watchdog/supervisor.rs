//! The agent's side of the watchdog: starts the process, sends it orders and replaces it.

use super::{COMMAND, Order};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_os::boot_now;
use ha_vip_packet::sync::spawn;
use std::io::{self, Read as _, Write as _};
use std::process::{Child, Stdio};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

/// A watchdog that takes longer to reply is replaced before its outdated lease ends.
const REPLY_WITHIN: Duration = Duration::from_millis(1500);
/// A virus scanner can delay the start of a process.
const START_WITHIN: Duration = Duration::from_secs(10);
/// An unchanged order is repeated this often, which reveals a dead watchdog on a standby.
const REPEAT_EVERY: Duration = Duration::from_secs(5);
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Keeps a watchdog process running. When this value is dropped, the process removes the addresses
/// and exits.
pub struct Watchdog(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    order: Order,
    /// The last order that the running process has acknowledged.
    acknowledged: Option<Order>,
    child: Option<Child>,
    reply_due: Option<Instant>,
    /// Why the last process never replied.
    fault: Option<String>,
    /// The supervisor is creating a process, which is not yet in `child`.
    is_spawning: bool,
    is_stopping: bool,
}

impl Watchdog {
    /// Starts this program with [`COMMAND`] in the background.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start() -> io::Result<Watchdog> {
        let shared = Arc::<Shared>::default();
        let supervised = shared.clone();
        spawn("ha-watchdog", move || supervised.supervise())?;
        Ok(Watchdog(shared))
    }

    /// Replaces the order. Returns whether the process has acknowledged it within `wait`.
    pub fn send(&self, order: Order, wait: Duration) -> bool {
        let mut state = lock(&self.0.state);
        if state.reply_due.is_some_and(|due| due < boot_now())
            && let Some(child) = &mut state.child
        {
            child.kill().ok();
        }
        if state.order != order {
            state.order = order;
            self.0.changed.notify_all();
        }
        let waited = self
            .0
            .changed
            .wait_timeout_while(state, wait, |state| !state.is_acknowledged());
        waited.is_ok_and(|(state, _)| state.is_acknowledged())
    }

    /// Why no watchdog process can be started, with the remedy.
    pub fn fault(&self) -> Option<String> {
        lock(&self.0.state).fault.clone()
    }

    /// Tells the process to remove the addresses and exit, and returns it.
    pub(crate) fn stop(&self) -> Option<Child> {
        let mut state = lock(&self.0.state);
        state.is_stopping = true;
        self.0.changed.notify_all();
        // Windows creates a process suspended. If the parent exits before it has resumed the
        // process, that stays for ever and locks the program's file.
        let waited = self
            .0
            .changed
            .wait_timeout_while(state, START_WITHIN, |state| state.is_spawning);
        waited
            .unwrap_or_else(PoisonError::into_inner)
            .0
            .child
            .take()
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop();
    }
}

impl State {
    fn is_acknowledged(&self) -> bool {
        self.acknowledged.as_ref() == Some(&self.order)
    }
}

impl Shared {
    fn supervise(&self) {
        while let Err(error) = self.run_process() {
            let mut state = lock(&self.state);
            if let Some(mut child) = state.child.take() {
                child.kill().ok();
            }
            if state.is_stopping {
                return;
            }
            if state.acknowledged.take().is_some() {
                drop(state);
                tracing::warn!("the address watchdog has stopped; starting another");
            } else {
                state.fault = Some(format!(
                    "its address watchdog does not start ({error}): allow `ha-agent {COMMAND}` in the security software"
                ));
                drop(state);
                std::thread::sleep(RESTART_DELAY);
            }
        }
    }

    /// Starts one process, and sends it orders until it fails or the agent stops.
    fn run_process(&self) -> io::Result<()> {
        let mut command = ha_os::fault::helper_command()?;
        command
            .arg(COMMAND)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        let mut state = lock(&self.state);
        if state.is_stopping {
            return Ok(());
        }
        state.is_spawning = true;
        drop(state);
        let spawned = command.spawn();
        state = lock(&self.state);
        state.is_spawning = false;
        self.changed.notify_all();
        let mut child = spawned?;
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (mut orders, mut replies) = pipes.ok_or(io::ErrorKind::BrokenPipe)?;
        state.child = Some(child);
        let mut within = START_WITHIN;
        while !state.is_stopping {
            let order = state.order.clone();
            state.reply_due = Some(boot_now() + std::mem::replace(&mut within, REPLY_WITHIN));
            drop(state);
            let replied = orders
                .write_all(format!("{order}\n").as_bytes())
                .and_then(|()| replies.read_exact(&mut [0]));
            replied.map_err(|_| io::Error::other("the process did not reply"))?;
            state = lock(&self.state);
            (state.acknowledged, state.reply_due, state.fault) = (Some(order), None, None);
            self.changed.notify_all();
            let is_idle = |state: &mut State| state.is_acknowledged() && !state.is_stopping;
            let waited = self
                .changed
                .wait_timeout_while(state, REPEAT_EVERY, is_idle);
            state = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_waits_for_the_creation_of_the_process_and_prevents_another() {
        let watchdog = Watchdog(Arc::default());
        let shared = &watchdog.0;
        lock(&shared.state).is_spawning = true;
        std::thread::scope(|scope| {
            scope.spawn(|| {
                drop(
                    shared
                        .changed
                        .wait_while(lock(&shared.state), |state| !state.is_stopping),
                );
                std::thread::sleep(Duration::from_millis(50));
                lock(&shared.state).is_spawning = false;
                shared.changed.notify_all();
            });
            watchdog.stop();
            assert!(!lock(&shared.state).is_spawning);
        });
        shared.run_process().unwrap();
        assert!(watchdog.stop().is_none());
    }
}
