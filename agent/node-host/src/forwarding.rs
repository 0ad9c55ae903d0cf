//! Gives `ha-node` non-blocking access to the kernel's part in direct mode.
//!
//! Each call runs on a thread of the control runtime's blocking pool, so it has normal priority,
//! and no thread exists while there is no call.

use ha_config::{AgentConfig, VipMode};
use ha_core::base::sync::lock;
use ha_core::control::direct::{DirectFault, DirectProbe, DirectProbeError, DirectProbeResult};
use ha_core::model::Role;
use ha_core::routing::direct::{DirectConnection, DirectPlan, SeenClient, StickyChange};
use ha_core::state::direct::Link;
use ha_node::environment::{Boxed, Forwarding, ForwardingError, ForwardingUnsupported};
use ha_vip_kernel::{DirectError, DirectKernel, VipError, VipSettings, VirtualIps};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

/// Probes that run at once. Each occupies its thread for less than a second.
const PROBE_THREADS: usize = 32;
/// The same for requests that API clients can cause.
const SOCKET_THREADS: usize = 2;
/// Calls of one kind that may run or wait.
const CALLS_MAX: usize = 1024;

/// Implements [`Forwarding`]. Installs, probes and each kind of query never wait for each other.
pub struct KernelForwarding {
    kernel: Arc<dyn DirectKernel>,
    runtime: Handle,
    installs: Mutex<Installs>,
    probes: Lane,
    sockets: Lane,
    seen: Lane,
    faults: Lane,
}

#[derive(Default)]
struct Installs {
    /// Closes when the latest install has ended.
    latest: Option<oneshot::Receiver<()>>,
    is_retired: bool,
}

/// Limits the calls of one kind.
struct Lane {
    threads: Arc<Semaphore>,
    calls: Arc<Semaphore>,
}

impl Lane {
    fn new(threads: usize) -> Lane {
        Lane {
            threads: Arc::new(Semaphore::new(threads)),
            calls: Arc::new(Semaphore::new(CALLS_MAX)),
        }
    }
}

/// Returns the node's interface for direct mode, or why it has none.
pub(crate) fn for_node(
    config: &AgentConfig,
    addresses: &dyn VirtualIps,
    runtime: Handle,
) -> Result<Arc<KernelForwarding>, ForwardingUnsupported> {
    match unsupported(config) {
        Some(why) => Err(why),
        None => Ok(Arc::new(KernelForwarding::new(
            addresses
                .direct()
                .map_err(|e| ForwardingUnsupported::Platform(e.to_string()))?,
            runtime,
        ))),
    }
}

/// Why `agent.toml` or the operating system rules out direct mode on this node.
pub fn unsupported(config: &AgentConfig) -> Option<ForwardingUnsupported> {
    match config.vip_mode() {
        _ if config.role == Role::Witness => Some(ForwardingUnsupported::Witness),
        _ if !crate::platform::HAS_KERNEL_MODE => Some(ForwardingUnsupported::Windows),
        VipMode::Kernel => None,
        mode => Some(ForwardingUnsupported::VipMode(mode.word())),
    }
}

/// Removes the rules that an earlier run left on a node that will not adopt them.
pub fn remove_rules(settings: &VipSettings) {
    if !crate::platform::HAS_KERNEL_MODE
        || ha_os::process::missing_network_privileges().contains(&"CAP_NET_ADMIN")
    {
        return;
    }
    match crate::platform::remove_direct_rules(settings) {
        Ok(true) => {
            tracing::info!("leftover rules of direct mode removed")
        }
        // Rules that are in use belong to another agent on this machine.
        Ok(false) | Err(VipError::InUse(_)) => {}
        Err(error) => log_leftovers(&error.to_string()),
    }
}

/// Reports that a node could not remove the rules that it no longer needs.
pub(crate) fn log_leftovers(error: &str) {
    tracing::warn!(
        error,
        "the rules of direct mode may remain; stop the agent and run `ha-agent cleanup`"
    );
}

impl KernelForwarding {
    fn new(kernel: Arc<dyn DirectKernel>, runtime: Handle) -> KernelForwarding {
        KernelForwarding {
            kernel,
            runtime,
            installs: Mutex::default(),
            probes: Lane::new(PROBE_THREADS),
            sockets: Lane::new(SOCKET_THREADS),
            seen: Lane::new(1),
            faults: Lane::new(1),
        }
    }

    /// Removes the rules, and refuses all later plans.
    pub(crate) fn retire(&self) -> Boxed<Result<(), ForwardingError>> {
        self.queue_install(Arc::default(), Vec::new(), true)
    }

    /// The install runs even if the result is dropped, because no caller repeats `sticky`. The
    /// queue is short, because the node waits for each install.
    fn queue_install(
        &self,
        plan: Arc<DirectPlan>,
        sticky: Vec<StickyChange>,
        is_last: bool,
    ) -> Boxed<Result<(), ForwardingError>> {
        let mut installs = lock(&self.installs);
        if installs.is_retired {
            return refused(ForwardingError::Retired);
        }
        installs.is_retired = is_last;
        let (ended, end) = oneshot::channel();
        let earlier = installs.latest.replace(end);
        let turn = async move {
            if let Some(earlier) = earlier {
                earlier.await.ok();
            }
            ended
        };
        self.run_after(turn, move |kernel| kernel.install(plan, sticky))
    }

    fn run_in<T: Send + 'static>(
        &self,
        lane: &Lane,
        work: impl FnOnce(&dyn DirectKernel) -> Result<T, DirectError> + Send + 'static,
    ) -> Boxed<Result<T, ForwardingError>> {
        let Ok(call) = lane.calls.clone().try_acquire_owned() else {
            return refused(ForwardingError::Busy);
        };
        let thread = lane.threads.clone().acquire_owned();
        self.run_after(async move { (call, thread.await) }, work)
    }

    /// Runs `work` once `turn` is ready, and drops the output of `turn` afterwards.
    fn run_after<T: Send + 'static>(
        &self,
        turn: impl Future<Output: Send> + Send + 'static,
        work: impl FnOnce(&dyn DirectKernel) -> Result<T, DirectError> + Send + 'static,
    ) -> Boxed<Result<T, ForwardingError>> {
        let kernel = self.kernel.clone();
        // The caller may be the lease thread, which must not start a thread or pass on its priority.
        let task = self.runtime.spawn(async move {
            let _turn = turn.await;
            tokio::task::spawn_blocking(move || work(&*kernel)).await
        });
        Box::pin(async move {
            match task.await {
                Ok(Ok(result)) => result.map_err(|e| ForwardingError::Kernel(e.to_string())),
                _ => Err(ForwardingError::Aborted),
            }
        })
    }
}

fn refused<T: Send + 'static>(why: ForwardingError) -> Boxed<Result<T, ForwardingError>> {
    Box::pin(std::future::ready(Err(why)))
}

impl Forwarding for KernelForwarding {
    fn install(
        &self,
        plan: Arc<DirectPlan>,
        sticky: Vec<StickyChange>,
    ) -> Boxed<Result<(), ForwardingError>> {
        self.queue_install(plan, sticky, false)
    }

    fn progress(&self) -> u64 {
        self.kernel.progress()
    }

    fn links(&self) -> Vec<Link> {
        self.kernel.links()
    }

    fn problem(&self) -> Option<String> {
        self.kernel.problem()
    }

    fn omission(&self) -> Option<String> {
        self.kernel.omission()
    }

    fn seen_clients(&self) -> Boxed<Result<Vec<SeenClient>, ForwardingError>> {
        self.run_in(&self.seen, |kernel| kernel.seen_clients())
    }

    fn connections(&self) -> Boxed<Result<Vec<DirectConnection>, ForwardingError>> {
        self.run_in(&self.sockets, |kernel| kernel.connections())
    }

    fn reset(&self, connections: Vec<DirectConnection>) -> Boxed<Result<usize, ForwardingError>> {
        self.run_in(&self.sockets, move |kernel| kernel.reset(&connections))
    }

    fn faults(&self) -> Boxed<Result<BTreeMap<String, DirectFault>, ForwardingError>> {
        self.run_in(&self.faults, |kernel| kernel.faults())
    }

    fn probe(&self, probe: DirectProbe) -> Boxed<DirectProbeResult> {
        let probed = self.run_in(&self.probes, move |kernel| Ok(kernel.probe(&probe)));
        Box::pin(async {
            probed
                .await
                .map_err(|e| DirectProbeError::local(e.to_string()))?
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::RwLock;
    use std::time::Duration;

    #[derive(Default)]
    struct FakeKernel {
        installed: Mutex<Vec<u64>>,
        /// Probes block while a test has the write lock.
        probe_gate: RwLock<()>,
    }

    impl DirectKernel for FakeKernel {
        /// A plan's number is the time that it takes, in milliseconds.
        fn install(&self, plan: Arc<DirectPlan>, _: Vec<StickyChange>) -> Result<(), DirectError> {
            std::thread::sleep(Duration::from_millis(plan.number));
            self.installed.lock().unwrap().push(plan.number);
            Ok(())
        }
        fn links(&self) -> Vec<Link> {
            Vec::new()
        }
        fn problem(&self) -> Option<String> {
            None
        }
        fn seen_clients(&self) -> Result<Vec<SeenClient>, DirectError> {
            Ok(Vec::new())
        }
        fn connections(&self) -> Result<Vec<DirectConnection>, DirectError> {
            Ok(Vec::new())
        }
        fn reset(&self, connections: &[DirectConnection]) -> Result<usize, DirectError> {
            Ok(connections.len())
        }
        fn faults(&self) -> Result<BTreeMap<String, DirectFault>, DirectError> {
            Ok(BTreeMap::new())
        }
        fn probe(&self, _: &DirectProbe) -> DirectProbeResult {
            drop(self.probe_gate.read());
            Ok([2; 6])
        }
    }

    fn start() -> (tokio::runtime::Runtime, Arc<FakeKernel>, KernelForwarding) {
        let runtime = ha_node_transport::threads::control().unwrap();
        let kernel = Arc::<FakeKernel>::default();
        let forwarding = KernelForwarding::new(kernel.clone(), runtime.handle().clone());
        (runtime, kernel, forwarding)
    }

    fn plan(number: u64) -> Arc<DirectPlan> {
        Arc::new(DirectPlan {
            number,
            ..DirectPlan::default()
        })
    }

    #[test]
    fn installs_run_in_order_and_none_follows_retirement() {
        let (runtime, kernel, forwarding) = start();
        for number in [30, 10, 1] {
            drop(forwarding.install(plan(number), Vec::new()));
        }
        let retired = forwarding.retire();
        let late = forwarding.install(plan(2), Vec::new());
        assert_eq!(runtime.block_on(late), Err(ForwardingError::Retired));
        assert_eq!(runtime.block_on(retired), Ok(()));
        assert_eq!(*kernel.installed.lock().unwrap(), [30, 10, 1, 0]);
    }

    #[test]
    fn blocked_probes_are_limited_and_delay_nothing_else() {
        let (runtime, kernel, forwarding) = start();
        let gate = kernel.probe_gate.write().unwrap();
        let probe = || {
            let (address, links, targets) = ([10, 0, 0, 2].into(), Vec::new(), Vec::new());
            forwarding.probe(DirectProbe {
                address,
                links,
                targets,
            })
        };
        let waiting: Vec<_> = (0..CALLS_MAX).map(|_| probe()).collect();
        assert_eq!(
            runtime.block_on(probe()),
            Err(DirectProbeError::local(ForwardingError::Busy.to_string()))
        );
        assert_eq!(
            runtime.block_on(forwarding.install(plan(1), Vec::new())),
            Ok(())
        );
        assert_eq!(runtime.block_on(forwarding.connections()), Ok(Vec::new()));
        drop(gate);
        for probe in waiting {
            assert_eq!(runtime.block_on(probe), Ok([2; 6]));
        }
    }
}
