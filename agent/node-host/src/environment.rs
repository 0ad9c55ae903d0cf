//! The production [`Environment`] of a node: clocks, tasks, peers and health checks.

use crate::saved_listeners;
use ha_core::base::id::NodeId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::warm_up::ListenerRecord;
use ha_core::model::check::{CheckResult, Probe, Shortage};
use ha_health_check::CheckContext;
use ha_node::environment::{
    Addresses, Alarm, Boxed, Clock, Environment, Prober, Tasks, ThreadUsage,
};
use ha_node::log_store::LogStore;
use ha_node_transport::channels::{PeerChannels, SharedPeers};
use ha_node_transport::threads::Handles;
use ha_os::{boot_now, wall_now};
use ha_trust::store::TrustStore;
use openraft_rt_tokio::TokioRuntime;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tracing::Instrument as _;

pub type Node = ha_node::Node<TokioRuntime>;
/// The Raft node on the tokio runtime.
pub type Consensus = ha_node::consensus::Consensus<TokioRuntime>;

/// An environment that runs everything on the current runtime.
pub fn on_current_runtime(
    me: NodeId,
    trust: Arc<TrustStore>,
    store: Arc<dyn LogStore>,
    addresses: Arc<dyn Addresses>,
) -> Environment {
    let checks = Arc::default();
    on_threads(
        &Handles::current(),
        me,
        trust,
        store,
        addresses,
        checks,
        None,
    )
}

/// An environment that runs tasks and peer calls on the lease thread, and health checks elsewhere.
pub fn on_threads(
    threads: &Handles,
    me: NodeId,
    trust: Arc<TrustStore>,
    store: Arc<dyn LogStore>,
    addresses: Arc<dyn Addresses>,
    checks: Arc<CheckContext>,
    data_dir: Option<PathBuf>,
) -> Environment {
    let peers = PeerChannels::on(&threads.lease, me, trust);
    Environment {
        clock: Arc::new(SystemClock),
        tasks: Arc::new(TokioTasks {
            on: threads.lease.clone(),
            aside: threads.consensus.clone(),
        }),
        peers: Arc::new(SharedPeers::new(peers)),
        prober: Arc::new(SystemProber {
            threads: threads.others.clone(),
            checks,
            data_dir,
        }),
        store,
        addresses,
    }
}

/// The same environment with its tasks on other threads.
pub fn with_tasks_on(threads: &Handle, environment: &Environment) -> Environment {
    Environment {
        tasks: Arc::new(TokioTasks {
            on: threads.clone(),
            aside: threads.clone(),
        }),
        ..environment.clone()
    }
}

/// The clocks of this machine: boot time and Unix time.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Instant {
        boot_now()
    }

    fn wall(&self) -> Timestamp {
        wall_now()
    }

    fn expiry_time(&self) -> Timestamp {
        ha_os::expiry_now()
    }

    fn thread_use(&self) -> ThreadUsage {
        let (processor, slept) = ha_os::process::thread_usage();
        ThreadUsage { processor, slept }
    }

    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn alarm(&self) -> Option<Box<dyn Alarm>> {
        crate::alarm::alarm()
    }

    fn rest(&self, duration: Duration) -> Boxed<()> {
        self.sleep(aligned_sleep(boot_now(), duration))
    }
}

/// Periodic tasks wake at multiples of this interval, so that they share wakeups.
const WAKEUP_INTERVAL: Duration = Duration::from_millis(250);

/// The time from `now` to the shared wakeup that is nearest to the end of `duration`.
fn aligned_sleep(now: Instant, duration: Duration) -> Duration {
    let (now, every) = (u128::from(now.0), WAKEUP_INTERVAL.as_nanos());
    let nearest = (now + duration.as_nanos() + every / 2) / every * every;
    let at = if nearest > now {
        nearest
    } else {
        nearest + every
    };
    // This saturates only after centuries.
    Duration::from_nanos(u64::try_from(at - now).unwrap_or(u64::MAX))
}

struct TokioTasks {
    on: Handle,
    aside: Handle,
}

impl Tasks for TokioTasks {
    fn spawn(&self, name: &'static str, task: Boxed<()>) {
        spawn(&self.on, name, task);
    }

    fn spawn_background(&self, name: &'static str, task: Boxed<()>) {
        spawn(&self.aside, name, task);
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.aside.spawn_blocking(work);
    }
}

fn spawn(threads: &Handle, name: &'static str, task: Boxed<()>) {
    threads.spawn(task.instrument(tracing::debug_span!("task", name)));
}

/// Runs health checks away from the lease thread, since their cost depends on the configuration.
struct SystemProber {
    threads: Handle,
    checks: Arc<CheckContext>,
    /// Without it, the listeners are not saved.
    data_dir: Option<PathBuf>,
}

impl Prober for SystemProber {
    fn probe(&self, probe: Probe) -> Boxed<CheckResult> {
        let (threads, checks) = (self.threads.clone(), self.checks.clone());
        Box::pin(async move {
            let began = boot_now();
            let probing = threads.spawn(ha_health_check::probe(probe, checks));
            // A check that panicked counts as failed.
            let result = probing.await.unwrap_or(CheckResult::timed_out());
            result.after(boot_now().saturating_since(began))
        })
    }

    fn listeners(&self) -> Boxed<Option<Vec<std::net::SocketAddr>>> {
        let listing = self.threads.spawn_blocking(crate::platform::tcp_listeners);
        Box::pin(async move { listing.await.ok()?.ok() })
    }

    fn identify_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        let listing = self.threads.spawn_blocking(saved_listeners::identify);
        Box::pin(async move { listing.await.ok()? })
    }

    fn saved_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        let data_dir = self.data_dir.clone();
        let loading = self
            .threads
            .spawn_blocking(move || saved_listeners::load(&data_dir?));
        Box::pin(async move { loading.await.ok()? })
    }

    fn save_listeners(&self, record: ListenerRecord) -> Boxed<()> {
        let data_dir = self.data_dir.clone();
        let saving = self
            .threads
            .spawn_blocking(move || data_dir.map(|dir| saved_listeners::save(&dir, &record)));
        Box::pin(async move {
            // A failing disk has its own condition.
            if let Ok(Some(Err(error))) = saving.await {
                tracing::debug!(%error, "cannot save the listeners");
            }
        })
    }

    fn shortage(&self) -> Boxed<Option<Shortage>> {
        let test = self
            .threads
            .spawn(async { ha_health_check::find_shortage() });
        Box::pin(async move { test.await.ok()? })
    }

    fn reserve_ports(&self, ports: std::collections::BTreeSet<u16>) {
        ha_os::source_ports::reserve(&ports);
    }

    fn lost_address(&self, listen: std::net::SocketAddr) -> Option<String> {
        crate::local_address::describe_loss(listen)
    }

    fn changed(&self) -> Boxed<()> {
        let checks = self.checks.clone();
        Box::pin(async move { checks.changed().await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn aligned_sleeps_share_wakeups_and_keep_their_period() {
        let ms = Duration::from_millis;
        for every in [250, 500, 1000, 5000].map(ms) {
            for start in (0..500).map(ms) {
                let first = start + aligned_sleep(Instant::ZERO + start, every);
                assert_eq!(
                    first.as_nanos() % WAKEUP_INTERVAL.as_nanos(),
                    0,
                    "{start:?}"
                );
                assert!(
                    first.abs_diff(start + every) <= WAKEUP_INTERVAL / 2,
                    "{start:?}"
                );
                // The task runs for 3 ms.
                let second = first + ms(3) + aligned_sleep(Instant::ZERO + first + ms(3), every);
                assert_eq!(second, first + every);
            }
        }
        assert!(aligned_sleep(Instant::ZERO + ms(250), Duration::ZERO) > Duration::ZERO);
        assert!(aligned_sleep(Instant(u64::MAX), Duration::MAX) > ms(1));
    }
}
