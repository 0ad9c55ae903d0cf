//! Holds back the quorum alert of a node that boots during its maintenance or its restart.
//!
//! A patched machine that has yet to reach the others must not page anybody. If the others are
//! down, however, no other node can report the outage. A survey of the segment finds that case.

use super::{Seen, Tracker};
use crate::base::time::Instant;
use crate::control::revert_guard::SegmentProbe;
use crate::model::{AdminState, Severity};
use crate::state::Facts;
use std::time::Duration;

/// Longer than a switch port takes to forward after a boot, with the spanning tree protocol.
const PORT_OPENS_WITHIN: Duration = Duration::from_secs(90);
/// Switches limit the rate of ARP requests.
const SURVEY_EVERY: Duration = Duration::from_secs(5);

impl Tracker {
    /// Whether the caller should survey the VIPs' segment, and pass on the result. `now` is the time
    /// of the last step.
    pub fn needs_survey(&self, now: Instant, facts: &Facts) -> bool {
        let key = self.own_loss_of_quorum();
        let Some(loss) = self.seen.get(&key) else {
            return false;
        };
        // The loss is only a warning while a survivor serves.
        let is_alert_due = loss.condition.severity == Severity::Critical
            && !self.raised.contains_key(&key)
            && self.has_lasted(loss, now);
        is_alert_due && now >= self.next_survey && self.awaits_switch_port(loss, now, facts)
    }

    pub fn on_survey(&mut self, now: Instant, result: SegmentProbe) {
        self.next_survey = now + SURVEY_EVERY;
        self.has_found_vip_free = result == SegmentProbe::Free;
    }

    pub(super) fn awaits_switch_port(&self, loss: &Seen, now: Instant, facts: &Facts) -> bool {
        let me = facts.member_named(&self.me);
        let admin = me.and_then(|me| facts.node_admin.get(&me.id));
        // The node may remember only the drain, because a power loss can lose the last commit index.
        let is_taken_out = admin.is_some_and(|admin| admin.state != AdminState::Ready);
        let began_at_start = loss.since <= self.started + self.settles_in();
        let is_restarting = me.is_some_and(|me| facts.is_restarting(me.id));
        (is_taken_out || is_restarting)
            && began_at_start
            && !self.has_found_vip_free
            && now < self.started + PORT_OPENS_WITHIN
    }
}
