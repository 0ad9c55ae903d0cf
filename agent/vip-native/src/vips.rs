//! Implements [`VirtualIps`] for native mode.

mod fence;
mod monitor;
mod shared;
mod state;
mod watch;

use crate::neighbours;
use crate::plan::preflight;
use crate::stack::IpStack;
use crate::watchdog::Watchdog;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_os::boot_now;
use ha_vip::gateway::GatewayStatus;
use ha_vip::{
    AddressInUse, ArpAnswer, Intercept, ReleaseReason, Traffic, Vip, VipEvent, VipSettings,
    VirtualIps,
};
use ha_vip_packet::sync::Alarm;
use shared::Shared;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc::Sender;

/// The VIPs of a node in native mode. Dropping it removes them and ends its threads.
pub struct NativeVips {
    shared: Arc<Shared>,
    gateway: Arc<GatewayStatus>,
}

impl NativeVips {
    /// Starts the threads and the watchdog process.
    ///
    /// # Errors
    /// A thread cannot be started.
    pub fn start(
        stack: Arc<dyn IpStack>,
        settings: VipSettings,
        traffic: Arc<dyn Traffic>,
        events: Sender<VipEvent>,
    ) -> io::Result<Arc<NativeVips>> {
        let (prober, probed) = (stack.clone(), settings.clone());
        let gateway = GatewayStatus::watch(&settings, move |gateways, wait| {
            let placed = preflight(&*prober, &probed, gateways)
                .unwrap_or_default()
                .placed;
            neighbours::is_any_up(&prober, placed.iter().map(|host| host.binding), wait)
        })?;
        let shared = Arc::new(Shared {
            stack,
            settings,
            traffic,
            events,
            watchdog: Watchdog::start()?,
            state: Mutex::default(),
            fence: Alarm::default(),
            monitor: Alarm::default(),
        });
        let (fenced, monitored) = (shared.clone(), shared.clone());
        let vips = Arc::new(NativeVips { shared, gateway });
        vips.shared
            .fence
            .spawn("ha-native", move || fence::run(&fenced))?;
        vips.shared
            .monitor
            .spawn("ha-adapters", move || monitor::run(&monitored))?;
        Ok(vips)
    }

    /// Why this node has the lease but does not answer for a VIP, with the remedy.
    ///
    /// A duplicate address is no [obstacle](VirtualIps::obstacle), because the next owner would
    /// meet the same machine.
    pub fn outage(&self) -> Option<String> {
        lock(&self.shared.state).outage(boot_now())
    }

    /// Whether Windows has found a VIP to be a duplicate, and it has not been usable since.
    pub fn has_duplicate(&self) -> bool {
        !lock(&self.shared.state).outcome.duplicates.is_empty()
    }

    /// Why the fence or the announcement is weaker than documented. Every node is likely to have
    /// the same fault, so it moves nothing.
    pub fn adapter_fault(&self) -> Option<String> {
        lock(&self.shared.state).adapter_fault()
    }
}

impl Drop for NativeVips {
    fn drop(&mut self) {
        self.release(ReleaseReason::Ended, Box::new(|| {}));
        lock(&self.shared.state).is_stopping = true;
        self.shared.fence.ring();
        self.shared.monitor.ring();
        // The threads would drop the watchdog too, but the program may exit before they do.
        self.shared.watchdog.stop();
    }
}

impl VirtualIps for NativeVips {
    fn configure(&self, vips: Vec<Vip>, _: Vec<Intercept>) {
        lock(&self.shared.state).vips = Some(vips.into());
        self.shared.monitor.ring();
    }

    fn hold(&self, until: Instant, probe_first: bool) {
        lock(&self.shared.state).hold(boot_now(), until, probe_first);
        self.shared.fence.ring();
    }

    fn find_conflicts(&self, vips: &[Vip]) -> Vec<(IpAddr, AddressInUse)> {
        let Shared {
            stack, settings, ..
        } = &*self.shared;
        let found = preflight(&**stack, settings, vips)
            .and_then(|plan| neighbours::conflicts(stack, &plan));
        found.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot check whether another machine uses the virtual IPs");
            Vec::new()
        })
    }

    fn release(&self, _: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        let mut state = lock(&self.shared.state);
        state.lease = None;
        state.releases.push(done);
        drop(state);
        self.shared.fence.ring();
    }

    fn announce(&self) {
        lock(&self.shared.state).must_announce = true;
        self.shared.monitor.ring();
    }

    fn probe_segment(&self, neighbours: &[IpAddr]) -> SegmentProbe {
        let Some(plan) = lock(&self.shared.state).plan.clone() else {
            return SegmentProbe::Failed;
        };
        match plan.placed.first() {
            Some(vip) => neighbours::survey(&self.shared.stack, vip, neighbours),
            None if plan.obstacles.is_empty() => SegmentProbe::NoSegment,
            None => SegmentProbe::Failed,
        }
    }

    fn watch_arp(
        &self,
        address: IpAddr,
        report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
    ) -> io::Result<()> {
        watch::run(&self.shared, address, report)
    }

    /// An installer cannot replace the program while the watchdog runs.
    fn retire_guards(&self) {
        let Some(mut process) = self.shared.watchdog.stop() else {
            return;
        };
        // The process may hang, and is needed only while an address remains.
        let is_needed = {
            let state = lock(&self.shared.state);
            state.lease.is_some() || !state.assigned.is_empty()
        };
        if !is_needed {
            process.kill().ok();
        }
        process.wait().ok();
    }

    /// Windows sends no raw frames without a driver.
    fn broadcast(&self, _: &[u8]) {}

    fn fence(&self) -> String {
        "agent, watchdog, address lifetime (vip = \"native\", experimental)".to_owned()
    }

    fn is_unplugged(&self) -> bool {
        let plan = lock(&self.shared.state).plan.clone();
        plan.is_some_and(|plan| {
            !plan.placed.is_empty() && plan.placed.iter().all(|vip| !vip.adapter.carrier)
        })
    }

    fn lost_gateway(&self) -> Option<String> {
        self.gateway.obstacle()
    }

    fn obstacle(&self) -> Option<String> {
        let obstacle = lock(&self.shared.state).obstacle(boot_now());
        obstacle.or_else(|| self.shared.watchdog.fault())
    }

    fn configure_clientip(&self, _: ClientIpConfig) {}

    fn clientip_problem(&self) -> Option<ClientIpProblem> {
        Some(ClientIpProblem {
            why: "its agent has vip = \"native\", which does not support source = \"clientip\""
                .to_owned(),
            for_all: true,
        })
    }
}
