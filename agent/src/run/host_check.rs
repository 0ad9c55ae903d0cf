//! This machine's health, as the node reports it to the leader.

use super::disk_watch::DiskWatch;
use super::hooks::SharedDetails;
use super::services::{OwnerProbeStatus, Services};
use super::stalls::SharedStalls;
use ha_api::backup::BackupStatus;
use ha_api::journal::LocalJournal;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::controller::Stalls;
use ha_core::control::cut_jobs::Job;
use ha_core::control::emptying::OpenSession;
use ha_core::control::hooks::NodeDetails;
use ha_core::control::owner_probe::Polling;
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::VipObservation;
use ha_core::routing::close::CloseReason;
use ha_core::routing::jobs::LocalTraffic;
use ha_core::routing::waiting::WaitingJobs;
use ha_core::state::Facts;
use ha_core::state::trust::Credentials;
use ha_node::action_runs::ActionRuns;
use ha_node::environment::CarryOverHost;
use ha_node::environment::{Boxed, DiskHealth, SelfCheck};
use ha_node_host::local_address;
use ha_node_host::vip::VipManager;
use ha_proxy::Proxy;
use ha_trust::store::TrustStore;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// A network manager removes the node's address for a moment when it activates a connection. A
/// handover would reset sessions that otherwise only pause.
const ADDRESS_GRACE: Duration = Duration::from_secs(1);

/// Collects this machine's health for the node's report.
pub struct HostCheck {
    listen: SocketAddr,
    address_lost_at: Mutex<Option<Instant>>,
    journal: Arc<LocalJournal>,
    disk: Arc<DiskWatch>,
    stalls: SharedStalls,
    proxy: Arc<Proxy>,
    vips: VipManager,
    trust: Arc<TrustStore>,
    details: SharedDetails,
    action_runs: Arc<ActionRuns>,
    backups: BackupStatus,
    vip_probe: watch::Receiver<VipObservation>,
    owner_probe: watch::Receiver<OwnerProbeStatus>,
}

impl HostCheck {
    pub(super) fn new(
        services: &Services,
        disk: Arc<DiskWatch>,
        stalls: SharedStalls,
    ) -> HostCheck {
        HostCheck {
            listen: services.config.listen,
            address_lost_at: Mutex::default(),
            disk,
            stalls,
            journal: services.journal.clone(),
            proxy: services.proxy.clone(),
            vips: services.vips.clone(),
            trust: services.trust.clone(),
            details: services.details.clone(),
            action_runs: services.action_runs.clone(),
            backups: services.backups.clone(),
            vip_probe: services.probe_results.subscribe(),
            owner_probe: services.owner_probe.subscribe(),
        }
    }

    fn lost_address(&self) -> Option<String> {
        let (loss, now) = (local_address::describe_loss(self.listen), ha_os::boot_now());
        let mut since = lock(&self.address_lost_at);
        *since = loss.is_some().then_some(since.unwrap_or(now));
        loss.filter(|_| since.is_some_and(|at| now >= at + ADDRESS_GRACE))
    }
}

impl SelfCheck for HostCheck {
    fn data_plane(&self) -> Boxed<Option<String>> {
        let proxy = self.proxy.clone();
        Box::pin(async move { proxy.self_check().await.err().map(|e| e.to_string()) })
    }

    fn obstacle(&self) -> Option<String> {
        let lost = self.lost_address();
        let probe = self.owner_probe.borrow().obstacle.clone();
        let probe = probe.map(|why| format!("{why}: {}", why.remedy()));
        self.vips.obstacle().or(lost).or(probe)
    }

    fn never_owns_vip(&self) -> bool {
        self.vips.never_owns()
    }

    fn disk(&self) -> DiskHealth {
        let mut health = self.disk.health();
        // A disk that takes no writes is more urgent, and would make a rejoin fail.
        if let Some(fault) = self.trust.cluster_key_fault()
            && !health.cannot_write
        {
            health.problem = Some(fault.to_owned());
        }
        health
    }

    fn can_restart(&self) -> bool {
        self.disk.can_restart()
    }

    fn owns_vip(&self) -> bool {
        self.proxy.gate().is_open(ha_os::boot_now())
    }

    fn carry_over(&self) -> Option<Arc<dyn CarryOverHost>> {
        ha_node_host::carry_over::host(&self.vips, self.proxy.clone())
    }

    fn sessions(&self) -> BTreeMap<ServerId, u32> {
        self.proxy.sessions_by_server()
    }

    fn open_sessions(&self) -> Vec<OpenSession> {
        self.proxy.open_sessions()
    }

    fn close_idle(&self, connections: &BTreeSet<ClientConnection>) {
        self.proxy.close_idle(connections);
    }

    fn running_jobs(&self) -> Vec<Job> {
        self.proxy.running_jobs()
    }

    fn take_ended_jobs(&self) -> Vec<(Job, CloseReason)> {
        self.proxy.take_ended_jobs()
    }

    fn waiting_jobs(&self) -> BTreeMap<SocketAddr, WaitingJobs> {
        self.proxy.waiting_jobs()
    }

    fn local_connections(&self, facts: &Facts) -> Vec<(ClientConnection, Option<LocalTraffic>)> {
        if !self.owns_vip() {
            return Vec::new();
        }
        super::local_connections::list(facts)
    }

    fn credentials(&self) -> Credentials {
        self.trust.live().credentials()
    }

    fn backup(&self) -> String {
        self.backups.get()
    }

    fn vip_probe(&self) -> VipObservation {
        let mut seen = self.vip_probe.borrow().clone();
        seen.overloaded = self.proxy.is_overloaded();
        let native = self.vips.native_mode();
        seen.is_proxy_only = ha_os::WINDOWS && native.is_none();
        if let Some(outage) = native.and_then(|vips| vips.outage()) {
            seen.native.get_or_insert_default().outage = Some(outage);
        }
        seen.served = self.proxy.served_ports();
        seen
    }

    fn owner_probe(&self) -> Polling {
        self.owner_probe.borrow().polling
    }

    fn stalls(&self) -> Stalls {
        self.stalls.get()
    }

    fn details(&self) -> NodeDetails {
        NodeDetails {
            runs: self.action_runs.report(),
            ..self.details.read()
        }
    }

    fn unwritten(&self) -> String {
        self.journal.problem()
    }

    fn adapter_fault(&self) -> Option<String> {
        match self.vips.native_mode() {
            Some(native) => native.adapter_fault(),
            None => self.vips.packet_mode()?.adapter_fault(),
        }
    }

    fn erased(&self) -> u64 {
        self.journal.erased()
    }
}
