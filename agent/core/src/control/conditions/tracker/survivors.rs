//! The alerts that differ with `on_quorum_loss = "serve"`.

use super::{CLEAR_AFTER, Change, Tracker, Viewpoint, beginning, eased_text, end, end_text};
use crate::base::time::{Instant, outlasting};
use crate::control::availability::CRITICAL_AFTER;
use crate::control::conditions::ConditionKind;
use crate::control::survivor::{IDLE_INTERVAL, SegmentTiming};
use crate::model::Severity;
use crate::state::Facts;
use crate::state::events::rating::open_conditions;
use std::time::Duration;

/// A node that does not own the VIP needs three idle rounds to find that no host answers it.
const CUT_OFF_KNOWN_WITHIN: Duration = outlasting(20, &[IDLE_INTERVAL; 3]);
/// Time for a new owner to find and record an outage that persists.
const OUTAGE_KNOWN_WITHIN: Duration = outlasting(15, &[CRITICAL_AFTER, super::CONFIRMED]);
/// A leader that stays cut off for this long tries to page, in case nobody serves.
const CUT_OFF_PAGES_AFTER: Duration = outlasting(120, &[CUT_OFF_KNOWN_WITHIN]);

impl Tracker {
    /// The outages that this node announced itself and has not yet ended, one on each line.
    pub fn raised(&self) -> String {
        let lines = self
            .raised
            .iter()
            .map(|(kind, subject)| format!("{}/{subject}", kind.word()));
        Vec::from_iter(lines).join("\n")
    }

    /// Restores [`Tracker::raised`] after a restart.
    pub fn resume_raised(&mut self, text: &str) {
        self.raised.extend(text.lines().filter_map(|line| {
            let (word, subject) = line.split_once('/')?;
            let kind = ConditionKind::TRACKED
                .into_iter()
                .find(|k| k.word() == word)?;
            Some((kind, subject.to_owned()))
        }));
    }

    /// Whether this leader lost another server together with the VIP. The fault is then probably
    /// its own connection. If that server runs and does not take over, it sends its own alert.
    pub(super) fn may_have_unheard_survivor(&self, facts: &Facts) -> bool {
        let Some(vip_down) = self.seen.get(&(ConditionKind::VipDown, String::new())) else {
            return false;
        };
        // An owner keeps the VIP for one segment lease after it is cut off.
        let together = SegmentTiming::of(self.failover_timeout).lease + CLEAR_AFTER;
        self.seen.iter().any(|((kind, name), seen)| {
            *kind == ConditionKind::NodeDown
                && facts
                    .member_named(name)
                    .is_some_and(|m| facts.is_server(m.id))
                && Duration::from_millis(vip_down.first.0.abs_diff(seen.first.0)) <= together
        })
    }

    /// The leader's wait is a part of an ordinary start.
    pub(super) fn vip_down_delay(&self, facts: &Facts) -> Duration {
        let delay = self.fails_over_in() + SegmentTiming::of(self.failover_timeout).leader_wait;
        match self.may_have_unheard_survivor(facts) {
            true => delay.max(CUT_OFF_KNOWN_WITHIN),
            false => delay,
        }
    }

    /// Begins the alerts that bypass the event log. A survivor cannot write it, and a cut-off leader
    /// would deliver its events after it has reconnected.
    pub(super) fn raise_outages(&mut self, now: Instant) -> Vec<Change> {
        let mut changes = Vec::new();
        for (key, seen) in &self.seen {
            let is_due = match (key.0, seen.condition.severity) {
                (
                    ConditionKind::BackendDown
                    | ConditionKind::PortDown
                    | ConditionKind::JobsWaiting
                    | ConditionKind::ServerHung
                    | ConditionKind::VipDown,
                    Severity::Critical,
                ) => self.viewpoint.0 == Viewpoint::Survivor,
                (ConditionKind::VipDown, Severity::Warning) => {
                    now >= seen.since + CUT_OFF_PAGES_AFTER
                }
                _ => false,
            };
            if is_due && self.has_lasted(seen, now) && self.raised.insert(key.clone()) {
                let mut alert = seen.condition.clone();
                alert.severity = Severity::Critical;
                changes.push(Change::Raise(beginning(&alert)));
            }
        }
        changes
    }

    /// Ends those alerts. They have the same keys as a leader's, so an outage that outlasts the
    /// return of quorum remains one incident. This node ends it even if the leader does too, because
    /// its own beginning may have been delivered later.
    pub(super) fn resolve_outages(&mut self, now: Instant, facts: &Facts) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.raised.is_empty() || now < self.started + OUTAGE_KNOWN_WITHIN {
            return changes;
        }
        let ((viewpoint, since), recorded) = (self.viewpoint, open_conditions(facts));
        let knows_backends = viewpoint != Viewpoint::Stale && now >= since + OUTAGE_KNOWN_WITHIN;
        let mut raised = std::mem::take(&mut self.raised);
        raised.retain(|key| {
            let seen = self.seen.get(key).map(|seen| &seen.condition);
            let persists = match key.0 {
                // A survivor's log may be outdated.
                ConditionKind::VipDown if viewpoint == Viewpoint::Survivor => seen.is_some(),
                ConditionKind::VipDown => {
                    let is_observed = viewpoint == Viewpoint::Leader || knows_backends;
                    !is_observed || seen.is_some() || recorded.get(key) == Some(&Severity::Critical)
                }
                ConditionKind::BackendDown if self.awaits_port_down(now, facts, &key.1) => true,
                _ => {
                    !knows_backends
                        || seen.is_some_and(|c| c.severity == Severity::Critical)
                        || (viewpoint != Viewpoint::Survivor && recorded.contains_key(key))
                }
            };
            if !persists {
                let text = seen.map_or_else(|| end_text(facts, key), eased_text);
                changes.push(Change::Resolve(end(key, Severity::Critical, &text)));
            }
            persists
        });
        self.raised = raised;
        changes
    }
}
