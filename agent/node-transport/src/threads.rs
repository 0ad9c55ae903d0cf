//! The agent's runtimes. The lease has its own threads, so that no API client can delay it.
//!
//! | name | threads | priority | work |
//! |---|---|---|---|
//! | `ha-lease` | 1 | highest | driver, reporter, lease calls, connections from nodes |
//! | `ha-consensus` | 10 | high | Raft, which waits for the disk; binder; large peer messages |
//! | `ha-entrance` | 1 | normal | accepts connections and assigns them to a runtime |
//! | `ha-control` | 4 | normal | API clients, other handshakes, probes, renewal, preflight |
//!
//! The fence and VIP (`ha-vip-kernel`, high priority), the Raft log writer (`ha-node-store`) and
//! the data plane (`ha-proxy`) have their own threads. Priorities apply only where the system
//! permits them.

use ha_os::process::{Priority, set_thread_priority};
use std::io;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;

/// While the disk stalls, Raft, its state machine and each peer's log reader block one thread each.
/// This covers seven voters, plus two threads for incoming messages. Idle threads cost nothing.
const CONSENSUS_THREADS: usize = 10;
const CONTROL_THREADS: usize = 4;
/// How long a shutdown waits for a runtime before abandoning it.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles for spawning tasks on each runtime.
#[derive(Clone, Debug)]
pub struct Handles {
    /// For lease work only. Nothing here may block or compute for long.
    pub lease: Handle,
    pub consensus: Handle,
    /// For everything that a client can request.
    pub others: Handle,
}

impl Handles {
    /// Uses the current runtime for everything, for programs that own no VIP.
    ///
    /// # Panics
    /// Panics outside a Tokio runtime.
    pub fn current() -> Handles {
        let here = Handle::current();
        Handles {
            lease: here.clone(),
            consensus: here.clone(),
            others: here,
        }
    }
}

/// The lease and consensus runtimes. Dropping this shuts them down in the background.
pub struct Threads {
    handles: Handles,
    consensus: Option<Runtime>,
    /// Stops the lease thread, also when dropped. The thread drops the inner sender when it is
    /// done.
    end_lease: Option<oneshot::Sender<oneshot::Sender<()>>>,
}

impl Threads {
    /// Starts the runtimes. The current runtime does all other work.
    ///
    /// # Errors
    /// Fails if the process has no threads or file descriptors left.
    pub fn start() -> io::Result<Threads> {
        let (end_lease, end) = oneshot::channel();
        let lease = lease_thread(end)?;
        let mut builder = Builder::new_multi_thread();
        let consensus =
            high_priority_runtime("ha-consensus", builder.worker_threads(CONSENSUS_THREADS))?;
        let handles = Handles {
            lease,
            consensus: consensus.handle().clone(),
            others: Handle::current(),
        };
        Ok(Threads {
            handles,
            consensus: Some(consensus),
            end_lease: Some(end_lease),
        })
    }

    pub const fn handles(&self) -> &Handles {
        &self.handles
    }

    /// Stops the runtimes and their tasks, waiting at most a second for each.
    pub async fn end(mut self) {
        if let Some(end) = self.end_lease.take() {
            let (done, ended) = oneshot::channel();
            end.send(done).ok();
            tokio::time::timeout(SHUTDOWN_TIMEOUT, ended).await.ok();
        }
        if let Some(runtime) = self.consensus.take() {
            let ending = tokio::task::spawn_blocking(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
            ending.await.ok();
        }
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.consensus.take() {
            // This may run on a Tokio thread, which must not block.
            runtime.shutdown_background();
        }
    }
}

/// One thread suffices, because nothing on it blocks, and two would wake each other for every
/// message. Tasks run in the order they were woken, so related messages are sent together.
fn lease_thread(end: oneshot::Receiver<oneshot::Sender<()>>) -> io::Result<Handle> {
    const NAME: &str = "ha-lease";
    let (sender, started) = std::sync::mpsc::sync_channel(1);
    // Build the runtime on the new thread. If spawning failed, a runtime built here would be
    // dropped on a Tokio thread, which panics.
    let run = move || match high_priority_runtime(NAME, &mut Builder::new_current_thread()) {
        Ok(runtime) => {
            raise_priority();
            // Many new clients keep the consensus threads busy, and they must not compete with it.
            set_thread_priority(Priority::Highest).ok();
            sender.send(Ok(runtime.handle().clone())).ok();
            let _done = runtime.block_on(end);
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        }
        Err(error) => drop(sender.send(Err(error))),
    };
    std::thread::Builder::new()
        .name(NAME.to_owned())
        .spawn(run)?;
    started.recv().map_err(io::Error::other)?
}

fn high_priority_runtime(name: &str, builder: &mut Builder) -> io::Result<Runtime> {
    builder
        .thread_name(name)
        .on_thread_start(raise_priority)
        .enable_all()
        .build()
}

fn raise_priority() {
    if let Err(error) = set_thread_priority(Priority::High) {
        tracing::debug!(%error, "cannot raise the priority of a lease or consensus thread (RLIMIT_NICE, CAP_SYS_NICE)");
    }
}

/// The runtime for everything except the lease and consensus.
///
/// # Errors
/// Fails if the process has no threads or file descriptors left.
pub fn control() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .worker_threads(CONTROL_THREADS)
        .thread_name("ha-control")
        .enable_all()
        .build()
}
