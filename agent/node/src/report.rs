//! Builds this node's report: the health of its data plane and local servers, and whether it can
//! own the virtual IP. The report goes to the local controller and to the leader.
//!
//! ```text
//!   SelfCheck --every second--> SelfCheckResult --+
//!                                                 +--4 per second--> consensus, driver
//!   LocalChecks --per check--> LocalHealth -------+  and when one of these two changes
//!   forwarder --> DirectReport -------------------+
//! ```

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::{Environment, SelfCheck};
use crate::forwarder::ForwarderLink;
use crate::local_checks::{LocalChecks, LocalHealth};
use crate::timers::TimerKeeper;
use crate::voter_ping::PingTracker;
use ha_core::base::id::ServerId;
use ha_core::base::time::{Instant, format_duration};
use ha_core::base::version::VersionRange;
use ha_core::control::controller::{Controller, Event, NodeReport, SurvivorVerdict};
use ha_core::control::survivor::{PathFaults, SegmentFault};
use ha_core::control::vip_check::{
    self, ApplicationPhase, CheckObstacle, NEVER_OWNS_VIP, ObstacleKind,
};
use ha_core::model::Role;
use ha_core::model::check::{CheckKind, HealthReason};
use ha_core::model::node_address;
use ha_core::routing::clientip;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between reports.
const INTERVAL: Duration = Duration::from_millis(250);
/// How long startup waits for the first checks of local servers. Slower ones are reported later.
const FIRST_CHECK_TIMEOUT: Duration = Duration::from_millis(900);
/// The data plane is checked once per this many reports.
const SELF_CHECK_EVERY: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifecycle {
    Running,
    /// The node still works, and reports that it is about to stop.
    Leaving,
    /// The node is handing over and no longer updates its report.
    HandingOver,
    Stopping,
}

/// Publishes the node's report while the node runs.
pub(crate) struct Reporter<R: Runtime> {
    pub(crate) timers: Arc<TimerKeeper>,
    pub(crate) role: Role,
    pub(crate) agent_version: String,
    pub(crate) record_versions: VersionRange,
    pub(crate) env: Environment,
    pub(crate) self_check: Arc<dyn SelfCheck>,
    pub(crate) consensus: Consensus<R>,
    pub(crate) driver: DriverHandle,
    pub(crate) forwarder: Arc<ForwarderLink>,
    pub(crate) stage: watch::Receiver<Lifecycle>,
    pub(crate) pings: PingTracker,
    pub(crate) ping_interval: Duration,
}

/// The latest check results.
#[derive(Clone, Default)]
pub(crate) struct SelfCheckResult {
    fault: Option<String>,
    servers: LocalHealth,
    /// Why the checks of the virtual IPs make this node ineligible, for the configuration version
    /// in `servers`.
    vip_check: (Option<CheckObstacle>, ApplicationPhase),
    segment_fault: Option<SegmentFault>,
    paths: PathFaults,
    verdicts: BTreeMap<ServerId, SurvivorVerdict>,
}

impl<R: Runtime> Reporter<R> {
    /// Runs all checks once and publishes the report.
    pub(crate) async fn check_all(&self, servers: &mut LocalChecks) -> SelfCheckResult {
        let fault = self.self_check.data_plane().await;
        self.begin_due(servers);
        servers.finish(FIRST_CHECK_TIMEOUT).await;
        let found = SelfCheckResult {
            fault,
            servers: servers.health(),
            vip_check: self.vip_check(servers),
            ..SelfCheckResult::default()
        };
        self.publish(&found);
        found
    }

    pub(crate) fn local_checks(&self) -> LocalChecks {
        LocalChecks::new(self.env.prober.clone(), self.env.clock.clone())
    }

    fn vip_check(&self, servers: &LocalChecks) -> (Option<CheckObstacle>, ApplicationPhase) {
        (
            servers.vips.obstacle(self.self_check.owns_vip()),
            servers.vips.phase(),
        )
    }

    fn observe_vip_checks(&self, servers: &mut LocalChecks) {
        if let Some(seen) = servers.vips.take_change() {
            self.driver.observe(seen.at, seen.kind);
            let since = servers.vips.failing_since();
            self.driver.send(Event::VipCheckFailing(since));
        }
    }

    fn begin_due(&self, servers: &mut LocalChecks) {
        let facts = self.consensus.facts();
        servers.begin_due(&facts, self.consensus.me());
    }

    /// Checks and reports until Raft has failed and the agent should exit. Without Raft, the node
    /// neither votes nor acknowledges entries.
    pub(crate) async fn run(self, mut found: SelfCheckResult, mut servers: LocalChecks) {
        let mut changed = self.env.prober.changed();
        let mut direct = self.forwarder.subscribe();
        // The forwarder may have reported before this task began.
        direct.mark_changed();
        let mut stage = self.stage.clone();
        let mut has_warned = false;
        let mut carried_job_at = None;
        for round in 1u32.. {
            let mut pause = self.env.clock.rest(INTERVAL);
            loop {
                let has_changed = tokio::select! {
                    biased;
                    () = &mut pause => break,
                    _ = servers.next() => false,
                    () = &mut changed => true,
                    Ok(()) = stage.changed() => {
                        self.publish(&found);
                        continue;
                    }
                    // A takeover may be waiting for this report.
                    Ok(()) = direct.changed() => {
                        self.publish(&found);
                        continue;
                    }
                };
                if has_changed {
                    changed = self.env.prober.changed();
                    servers.probe_now();
                    self.begin_due(&mut servers);
                    continue;
                }
                let (health, vip_check) = (servers.health(), self.vip_check(&servers));
                self.observe_vip_checks(&mut servers);
                if health != found.servers || vip_check != found.vip_check {
                    (found.servers, found.vip_check) = (health, vip_check);
                    self.publish(&found);
                }
            }
            if round.is_multiple_of(SELF_CHECK_EVERY) {
                found.fault = self.self_check.data_plane().await;
                (found.segment_fault, found.paths, found.verdicts) =
                    self.survival().await.unwrap_or_default();
                servers.restarts.hears_survivor =
                    servers.restarts.is_watching() && self.hears_survivor().await;
            }
            self.begin_due(&mut servers);
            // The failing check may have left the configuration.
            self.observe_vip_checks(&mut servers);
            (found.servers, found.vip_check) = (servers.health(), self.vip_check(&servers));
            self.timers.poll(&self.consensus, &self.env);
            // The controller must have a report of the failure before it is asked about it.
            let failure = self.consensus.failure();
            self.publish(&found);
            self.count_sessions();
            if let Some(error) = failure {
                if self.consensus.carry_over().next_owner.passes_jobs() {
                    carried_job_at = Some(self.env.clock.now());
                }
                if !self.is_needed_without_log(carried_job_at).await {
                    return;
                }
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        error,
                        "cannot write the Raft log; the agent keeps running for the lease, and exits once it is not needed or can restart. A survivor keeps serving, and votes again only after you restart its agent"
                    );
                }
            }
        }
    }

    fn count_sessions(&self) {
        let next_owner = &self.consensus.carry_over().next_owner;
        // Without the former owner's sessions, a drain would look empty.
        if next_owner.awaits_list() {
            return;
        }
        if next_owner.has_host() {
            let nodes = next_owner.sessions_by_node().into_keys();
            self.driver.send(Event::FormerOwners(nodes.collect()));
        }
        self.driver
            .send(Event::Sessions(self.self_check.sessions()));
    }

    async fn survival(
        &self,
    ) -> Option<(
        Option<SegmentFault>,
        PathFaults,
        BTreeMap<ServerId, SurvivorVerdict>,
    )> {
        if !self.consensus.facts().survivors_possible() {
            return None;
        }
        let now = self.env.clock.now();
        self.driver
            .ask(move |c| (c.segment_fault(now), c.path_faults(), c.survivor_verdicts()))
            .await
    }

    async fn hears_survivor(&self) -> bool {
        if !self.consensus.facts().survivors_possible() {
            return false;
        }
        let now = self.env.clock.now();
        let survivor = self.driver.ask(move |c| c.heard_survivor(now)).await;
        survivor.flatten().is_some()
    }

    async fn is_needed_without_log(&self, carried_job_at: Option<Instant>) -> bool {
        let (now, can_restart) = (self.env.clock.now(), self.self_check.can_restart());
        let is_needed = move |c: &Controller| {
            c.is_needed_without_log(now, can_restart)
                || carried_job_at.is_some_and(|at| c.awaits_former_owner(now, at))
        };
        if !self.consensus.has_storage_failed() {
            return false;
        }
        // The controller comes first, because its last step may have begun the handover.
        let former_owner = &self.consensus.carry_over().former_owner;
        self.driver.ask(is_needed).await == Some(true)
            || former_owner.has_jobs()
            || (!can_restart && (former_owner.is_finishing() || former_owner.has_paused_jobs()))
    }

    fn publish(&self, found: &SelfCheckResult) {
        let stage = *self.stage.borrow();
        if matches!(stage, Lifecycle::HandingOver | Lifecycle::Stopping) {
            // During a handover, `Node::hand_over` sets the report.
            return;
        }
        // A server with `vip = "none"` also runs as a witness.
        let witness =
            (self.role == Role::Witness).then(|| match self.self_check.never_owns_vip() {
                true => (ObstacleKind::NeverOwnsVip, NEVER_OWNS_VIP.to_owned()),
                false => (ObstacleKind::Other, "it is a witness".to_owned()),
            });
        let disk = self.self_check.disk();
        let has_failed = self.consensus.has_storage_failed();
        let cannot_write = disk.cannot_write || has_failed;
        let has_slow_disk = disk.is_slow;
        let failure = || "it cannot write its Raft log: see the agent's log".to_owned();
        let disk = disk.problem.or_else(|| has_failed.then(failure));
        let (direct, cannot_forward) = self.forwarder.report(&self.consensus.facts());
        let timers = self.timers.report(&self.env);
        let slow_fence = (timers.stored.shortest_grant < timers.fence_minimum).then(|| {
            let minimum = format_duration(timers.fence_minimum);
            format!(
                "its fence needs a failover_timeout of at least {minimum}: raise it in cluster.toml"
            )
        });
        let fault = found.fault.as_ref();
        let other = fault
            .map(|f| format!("its proxy has failed: {f}"))
            .or_else(|| self.own_address())
            .or_else(|| {
                self.env
                    .addresses
                    .cannot_serve(&self.consensus.facts().config)
            })
            .or_else(|| self.self_check.obstacle())
            .or(slow_fence)
            .or(cannot_forward);
        let lacks_only_gateway = other.is_none() && witness.is_none();
        let other = other.or_else(|| self.env.addresses.lost_gateway());
        let can_carry_over = other.is_none() && self.consensus.carry_over().next_owner.has_host();
        let (check, mut application) = found.vip_check.clone();
        if witness.is_some() || other.is_some() {
            // A passive application must not hide another obstacle.
            application = ApplicationPhase::Normal;
        }
        let why_not = witness
            .or_else(|| vip_check::why_not(check, other))
            .or_else(|| Some((ObstacleKind::Disk, disk.clone().filter(|_| cannot_write)?)));
        let why_not = why_not.map(|(kind, why)| match kind {
            ObstacleKind::Other if lacks_only_gateway => (ObstacleKind::Gateway, why),
            _ => (kind, why),
        });
        // This obstacle comes last, because it must not delay a handover for another one.
        let shortage = found.servers.shortage.filter(|_| why_not.is_none());
        let why_not = why_not.or_else(|| Some((ObstacleKind::Other, shortage?.to_string())));
        let lacks = self.env.addresses.lacks_for_clientip();
        let mut down = found.servers.down.clone();
        if let Some(lacks) = lacks.as_ref().filter(|l| l.for_all) {
            // These servers pass their checks, but their responses would not reach any client.
            let facts = self.consensus.facts();
            for server in clientip::on_node(&facts, self.consensus.me()) {
                let why = || {
                    HealthReason::from_text(&format!("no return path to clients: {}", lacks.why))
                };
                down.entry(server).or_insert_with(why);
            }
        }
        let report = NodeReport {
            eligible: why_not.is_none(),
            application,
            obstacle: why_not.as_ref().map(|(kind, _)| *kind).unwrap_or_default(),
            why_not: why_not.map(|(_, text)| text).unwrap_or_default(),
            disk: disk.unwrap_or_default(),
            cannot_write,
            can_carry_over,
            lacks_sockets: shortage.is_some(),
            closed_ports: found.servers.ports.closed_ports.clone(),
            absent_ports: found.servers.ports.absent_ports.clone(),
            new_ports: found.servers.ports.new_ports.clone(),
            waiting_jobs: self.self_check.waiting_jobs(),
            is_stopping: stage == Lifecycle::Leaving,
            is_shutting_down: self.consensus.is_shutting_down(),
            has_slow_disk,
            segment_fault: found.segment_fault,
            paths: found.paths,
            verdicts: found.verdicts.clone(),
            timers: Some(timers),
            fence: self.env.addresses.fence(),
            down,
            failing: found.servers.failing.clone(),
            warmth: found.servers.warmth.clone(),
            config_version: found.servers.config_version,
            credentials: self.self_check.credentials(),
            agent_version: self.agent_version.clone(),
            record_versions: self.record_versions,
            checks: CheckKind::known_set(),
            stalls: self.self_check.stalls(),
            unheard: self.pings.unheard(self.env.clock.now(), self.ping_interval),
            clientip: lacks.map_or_else(String::new, |l| l.why),
            details: self.self_check.details(),
            backup: self.self_check.backup(),
            unwritten: self.self_check.unwritten(),
            adapter: self.self_check.adapter_fault().unwrap_or_default(),
            erased: self.self_check.erased(),
            vip_probe: self.self_check.vip_probe(),
            owner_probe: self.self_check.owner_probe(),
            direct,
        };
        // The report is sent with each lease reply, so its size is limited.
        let report = Arc::new(report.bounded());
        self.consensus.set_report(&report);
        self.driver.send(Event::Own(report));
    }

    /// Describes a virtual IP that equals a member's own address. An agent without that check may
    /// have accepted it.
    fn own_address(&self) -> Option<String> {
        let facts = self.consensus.facts();
        let members = facts.members.values().flat_map(node_address::of);
        let own = node_address::clashes(&facts.config.virtual_ips, members);
        let own = own.first()?;
        Some(format!(
            "virtual_ip {}: {own}: {}",
            own.virtual_ip,
            node_address::REMEDY
        ))
    }
}
