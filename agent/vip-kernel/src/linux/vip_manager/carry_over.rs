//! Implements [`CarryOverLink`] for kernel mode.

use super::VipManager;
use crate::linux::carry_over;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::Remainder;
use ha_core::control::tickle::ClientConnection;
use ha_vip::CarryOverLink;
use ha_vip::frames::Mac;
use std::collections::BTreeMap;

impl CarryOverLink for VipManager {
    fn remainder(&self) -> Option<Remainder> {
        let state = lock(&self.state);
        if !state.is_finishing {
            return None;
        }
        self.kernel.expect_finishing();
        drop(state);
        // After a pause, no handover has added the routes. A failure is reported and tried again.
        carry_over::maintain_delivery(self.kernel.shared());
        Some(carry_over::remainder(self.kernel.shared()))
    }

    fn prolong(&self, until: Instant) {
        let state = lock(&self.state);
        if state.is_finishing {
            self.kernel.finish_until(until.since_boot());
            self.traffic.finish(until);
        }
    }

    fn misdirected_since(&self) -> Option<Instant> {
        self.kernel.shared().parking.misdirected_since()
    }

    fn reset_remainder(&self) {
        let mut state = lock(&self.state);
        if std::mem::take(&mut state.is_finishing) {
            // The fence's elements expire by themselves, and let the resets out until then.
            self.traffic.close();
            self.kernel.shared().parking.keep_forwarding(false);
        }
    }

    fn withhold_resets(&self, until: Option<Instant>) {
        self.kernel.shared().lease.change(|o| {
            o.withhold_until = until.map(Instant::since_boot);
            o.requested += 1;
        });
    }

    fn pass_on(&self, connections: BTreeMap<ClientConnection, Mac>) {
        self.kernel.pass_on(connections);
    }
}
