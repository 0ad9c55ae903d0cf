//! What the threads of native mode share.

use crate::owner::Lease;
use crate::plan::Plan;
use crate::stack::{Binding, IpStack};
use crate::watchdog::Watchdog;
use ha_core::base::time::Instant;
use ha_packet::sync::Alarm;
use ha_segment::frames::Mac;
use ha_segment::{Traffic, Vip, VipEvent, VipSettings};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc::Sender;

/// A standby cannot repeat the call that failed, so it stays ineligible for this long.
const FAILURE_HOLD_DOWN: Duration = Duration::from_secs(60);

pub struct Shared {
    pub stack: Arc<dyn IpStack>,
    pub settings: VipSettings,
    pub traffic: Arc<dyn Traffic>,
    pub events: Sender<VipEvent>,
    pub watchdog: Watchdog,
    /// The lease thread takes this lock, so no thread holds it during a call to Windows.
    pub state: Mutex<State>,
    pub fence: Alarm,
    pub monitor: Alarm,
}

impl Shared {
    pub fn report(&self, event: VipEvent) {
        self.events.try_send(event).ok();
    }
}

#[derive(Default)]
pub struct State {
    pub vips: Option<Arc<[Vip]>>,
    pub plan: Option<Arc<Plan>>,
    pub lease: Option<Lease>,
    /// The callers that wait for the addresses to be removed.
    pub releases: Vec<Box<dyn FnOnce() + Send>>,
    /// The addresses that the agent has added, or is adding.
    pub assigned: BTreeSet<Binding>,
    pub usable: BTreeSet<Binding>,
    pub duplicates: BTreeSet<Binding>,
    /// The machines that answer for the duplicates.
    pub claims: Vec<(IpAddr, Mac)>,
    /// A call that keeps failing, and when it last did.
    pub failure: Option<(String, Instant)>,
    pub must_announce: bool,
    pub is_stopping: bool,
}

impl State {
    pub fn obstacle(&self, now: Instant) -> Option<String> {
        let Some(plan) = &self.plan else {
            return Some("its virtual IPs are not configured yet".to_owned());
        };
        let failure = self
            .failure
            .as_ref()
            .filter(|(_, at)| now < *at + FAILURE_HOLD_DOWN);
        plan.obstacles
            .first()
            .or(failure.map(|(text, _)| text))
            .cloned()
    }
}
