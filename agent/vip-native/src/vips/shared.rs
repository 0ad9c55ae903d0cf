//! What the threads of native mode share.

use super::state::State;
use crate::stack::IpStack;
use crate::watchdog::Watchdog;
use ha_vip::{Traffic, VipEvent, VipSettings};
use ha_vip_packet::sync::Alarm;
use std::sync::{Arc, Mutex};
use tokio::sync::mpsc::Sender;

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
