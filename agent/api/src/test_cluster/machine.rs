//! What a node of a test cluster runs on. A machine outlives its agent.

mod disk;

use crate::data_plane::DataPlane;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery};
use ha_core::model::check::{CheckResult, Probe};
use ha_core::model::{Member, VirtualIp};
use ha_core::routing::proxy_stats::{ProxyCounters, SessionFilter, SessionInfo};
use ha_core::state::trust::Credentials;
use ha_node::environment::{
    Addresses, Boxed, Clock, DiskHealth, Environment, InterceptedPorts, Prober, ReleaseReason,
    SelfCheck, Tasks,
};
use ha_node_transport::channels::{PeerChannels, SharedPeers};
use ha_trust::store::TrustStore;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::task::JoinSet;

/// The wall-clock time at which each test begins.
const FIRST_WALL: Timestamp = Timestamp(1_800_000_000_000);
const FIRST_UPTIME: Duration = Duration::from_secs(3600);

/// Tokio's clock, which all machines share.
pub struct PausedClock;

impl PausedClock {
    fn elapsed() -> Duration {
        thread_local! {
            static START: tokio::time::Instant = tokio::time::Instant::now();
        }
        START.with(tokio::time::Instant::elapsed)
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Instant {
        Instant::ZERO + FIRST_UPTIME + PausedClock::elapsed()
    }

    fn wall(&self) -> Timestamp {
        FIRST_WALL + PausedClock::elapsed()
    }

    fn sleep(&self, duration: Duration) -> Boxed<()> {
        Box::pin(tokio::time::sleep(duration))
    }
}

thread_local! {
    /// The machine that has the VIP, and when its fence stops it from answering.
    static LEASE: Cell<Option<(NodeId, Instant)>> = const { Cell::new(None) };
}

fn vip_owner() -> Option<NodeId> {
    let (owner, until) = LEASE.get()?;
    (PausedClock.now() < until).then_some(owner)
}

pub struct Machine {
    pub member: Member,
    pub timers: Mutex<Option<ha_core::model::StoredTimers>>,
    pub fence_minimum: Mutex<Duration>,
    pub clock_ahead: Mutex<Duration>,
    /// The machine reaches some host, but not the segment of the other machines.
    pub has_own_segment: Mutex<bool>,
    dir: tempfile::TempDir,
    log: Arc<disk::Disk>,
    trust: OnceLock<Arc<TrustStore>>,
    tasks: Mutex<JoinSet<()>>,
    /// The servers whose health checks fail.
    failing: Mutex<BTreeSet<IpAddr>>,
}

impl Machine {
    pub fn new(member: Member) -> Arc<Machine> {
        Arc::new(Machine {
            member,
            timers: Mutex::default(),
            fence_minimum: Mutex::default(),
            clock_ahead: Mutex::default(),
            has_own_segment: Mutex::default(),
            dir: tempfile::tempdir().unwrap(),
            log: Arc::default(),
            trust: OnceLock::new(),
            tasks: Mutex::default(),
            failing: Mutex::default(),
        })
    }

    /// The data directory, which has everything but the Raft log.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The keyring must have been written.
    pub fn trust(&self) -> Arc<TrustStore> {
        let open = || Arc::new(TrustStore::open(self.dir()).unwrap());
        self.trust.get_or_init(open).clone()
    }

    pub fn environment(self: &Arc<Self>) -> Environment {
        let peers = PeerChannels::new(self.member.id, self.trust());
        Environment {
            clock: self.clone(),
            tasks: self.clone(),
            peers: Arc::new(SharedPeers::new(peers)),
            prober: self.clone(),
            store: self.log.clone(),
            addresses: self.clone(),
        }
    }

    /// Ends the agent's tasks, and passes on the panic of any that has failed.
    pub fn abort_tasks(&self) {
        let mut tasks = std::mem::take(&mut *lock(&self.tasks));
        while let Some(ended) = tasks.try_join_next() {
            assert!(ended.is_ok() || std::thread::panicking(), "{ended:?}");
        }
    }

    pub fn set_failing(&self, server: IpAddr, is_failing: bool) {
        match is_failing {
            true => lock(&self.failing).insert(server),
            false => lock(&self.failing).remove(&server),
        };
    }

    pub fn answers_for_vip(&self) -> bool {
        vip_owner() == Some(self.member.id)
    }
}

impl Clock for Machine {
    fn now(&self) -> Instant {
        PausedClock.now()
    }

    fn wall(&self) -> Timestamp {
        PausedClock.wall() + *lock(&self.clock_ahead)
    }

    fn sleep(&self, duration: Duration) -> Boxed<()> {
        PausedClock.sleep(duration)
    }
}

impl Tasks for Machine {
    fn spawn(&self, _: &'static str, task: Boxed<()>) {
        lock(&self.tasks).spawn(task);
    }
}

impl Prober for Machine {
    fn probe(&self, probe: Probe) -> Boxed<CheckResult> {
        let result = match lock(&self.failing).contains(&probe.address) {
            true => CheckResult::refused(),
            false => CheckResult::connected(),
        };
        Box::pin(std::future::ready(result))
    }
}

impl Addresses for Machine {
    fn configure(&self, _: &[VirtualIp], _: &[InterceptedPorts]) {}

    /// Fails the test if another machine still answers for the VIP.
    fn hold(&self, until: Instant, _: bool) {
        if *lock(&self.has_own_segment) {
            return;
        }
        let me = self.member.id;
        assert_eq!(vip_owner().unwrap_or(me), me, "two nodes own the VIP");
        LEASE.set(Some((me, until)));
    }

    fn release(&self, _: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        LEASE.set(LEASE.get().filter(|(owner, _)| *owner != self.member.id));
        done();
    }

    fn announce(&self) {}

    fn survey(&self, _: Vec<IpAddr>) -> Boxed<SegmentProbe> {
        Box::pin(std::future::ready(match vip_owner() {
            Some(owner) if owner != self.member.id => SegmentProbe::Claimed,
            _ => SegmentProbe::Free,
        }))
    }

    fn query_segment(&self, _: SegmentQuery) -> Boxed<SegmentAnswer> {
        Box::pin(std::future::ready(SegmentAnswer {
            is_live: true,
            vip_answered: !*lock(&self.has_own_segment)
                && vip_owner().is_some_and(|owner| owner != self.member.id),
            has_member_mac: true,
            gateway_answered: false,
            paths: None,
        }))
    }

    fn fence_minimum(&self) -> Duration {
        *self.fence_minimum.lock().unwrap()
    }

    fn fence(&self) -> String {
        "test".to_owned()
    }
}

impl SelfCheck for Machine {
    fn disk(&self) -> DiskHealth {
        DiskHealth {
            is_slow: self.log.is_slow(),
            ..DiskHealth::default()
        }
    }

    fn data_plane(&self) -> Boxed<Option<String>> {
        Box::pin(std::future::ready(None))
    }

    fn obstacle(&self) -> Option<String> {
        None
    }

    fn owns_vip(&self) -> bool {
        self.answers_for_vip()
    }

    fn sessions(&self) -> BTreeMap<ServerId, u32> {
        BTreeMap::new()
    }

    fn credentials(&self) -> Credentials {
        self.trust().live().credentials()
    }
}

/// A proxy that no client uses.
impl DataPlane for Machine {
    fn counters(&self) -> ProxyCounters {
        ProxyCounters::default()
    }

    fn packet_events(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    fn open_clients(&self) -> Vec<IpAddr> {
        Vec::new()
    }

    fn reset_peaks(&self) {}

    fn heaviest(&self) -> BTreeMap<String, (IpAddr, u64)> {
        BTreeMap::new()
    }

    fn sessions(&self, _: SessionFilter, _: usize) -> (Vec<SessionInfo>, usize) {
        (Vec::new(), 0)
    }

    fn count_sessions(&self, _: Option<u64>, _: Option<ServerId>) -> usize {
        0
    }

    fn end_sessions(&self, _: Option<u64>, _: Option<ServerId>) -> usize {
        0
    }
}
