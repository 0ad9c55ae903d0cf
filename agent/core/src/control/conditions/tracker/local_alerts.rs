//! The alerts that bypass the event log. A survivor and a leader on full disks cannot write it, and
//! a cut-off leader would deliver its events only after it has reconnected.

use super::survivors::CUT_OFF_PAGES_AFTER;
use super::{
    Change, Key, RESTART, STEP_EVERY, Seen, Tracker, Viewpoint, beginning, eased_text, end,
    end_text,
};
use crate::base::time::{Instant, outlasting};
use crate::control::availability::CRITICAL_AFTER;
use crate::control::conditions::{Condition, ConditionKind, ServerPhase};
use crate::model::Severity;
use crate::routing::view::Routes;
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement};
use std::time::Duration;

/// Time for a new owner to find and record an outage that persists.
const OUTAGE_KNOWN_WITHIN: Duration = outlasting(15, &[CRITICAL_AFTER, super::CONFIRMED]);
/// Precedes the alerts in [`Tracker::raised`] that are not critical.
const WARNING: &str = "warning ";

impl Tracker {
    /// The alerts that this node announced itself and has not yet ended, one on each line.
    pub fn raised(&self) -> String {
        let lines = self.raised.iter().map(|((kind, subject), severity)| {
            let prefix = match severity {
                Severity::Critical => "",
                _ => WARNING,
            };
            format!("{prefix}{}/{subject}", kind.word())
        });
        Vec::from_iter(lines).join("\n")
    }

    /// Restores [`Tracker::raised`] after a restart.
    pub fn resume_raised(&mut self, text: &str) {
        self.raised.extend(text.lines().filter_map(parse_alert));
    }

    /// This alert is repeated when a survivor begins or ceases to serve the clients.
    pub(super) fn raise_quorum_alert(&mut self, now: Instant, facts: &Facts) -> Option<Change> {
        let key = self.own_loss_of_quorum();
        let seen = self.seen.get(&key)?;
        let severity = seen.condition.severity;
        let is_steady = now >= seen.steady_since + super::CONFIRMED;
        let is_news = self.announced.is_none_or(|a| a != severity && is_steady);
        let is_held = !self.raised.contains_key(&key) && self.awaits_switch_port(seen, now, facts);
        if !is_news || is_held || !self.has_lasted(seen, now) {
            return None;
        }
        // Every update and the end must reach the channels that got the first alert.
        let alert = Condition {
            severity: Severity::Critical,
            ..seen.condition.clone()
        };
        self.announced = Some(severity);
        self.raised.insert(key, Severity::Critical);
        Some(Change::Raise(beginning(&alert)))
    }

    pub(super) fn raise_alerts(&mut self, now: Instant, facts: &Facts) -> Vec<Change> {
        self.adopt_ends(now, facts);
        let mut changes = Vec::new();
        for (key, seen) in &self.seen {
            let Some(severity) = self.local_severity(key, seen, now, facts) else {
                continue;
            };
            if self.has_lasted(seen, now) && self.raised.get(key) < Some(&severity) {
                self.raised.insert(key.clone(), severity);
                self.taken_over.insert(key.clone());
                let alert = Condition {
                    severity,
                    ..seen.condition.clone()
                };
                changes.push(Change::Raise(beginning(&alert)));
            }
        }
        changes
    }

    /// Whether the disks have failed for longer than a handover or a restart takes to mend that.
    fn has_lost_log(&self, now: Instant) -> bool {
        self.log_lost_at.is_some_and(|at| now >= at + RESTART)
    }

    /// The severity at which this node must announce a condition itself, if it must.
    fn local_severity(
        &self,
        key: &Key,
        seen: &Seen,
        now: Instant,
        facts: &Facts,
    ) -> Option<Severity> {
        use ConditionKind::*;
        let (kind, severity) = (seen.condition.kind, seen.condition.severity);
        let is_survivor = self.viewpoint.0 == Viewpoint::Survivor;
        let is_unannounced = facts.announced(key) < Some(severity);
        let is_due = match (kind, severity) {
            (VipDown, Severity::Warning) if now >= seen.since + CUT_OFF_PAGES_AFTER => {
                return Some(Severity::Critical);
            }
            (BackendDown | PortDown | JobsWaiting | ServerHung | VipDown, Severity::Critical)
                if is_survivor =>
            {
                true
            }
            (ServerHung, _) if is_survivor => is_unannounced,
            // The alert about the quorum covers the servers of the nodes that are missing.
            (ServerDown, _) if is_survivor => {
                // The agent of a returning machine answers before its application does.
                let has_failed = seen.condition.phase == ServerPhase::Failed
                    && now >= seen.phase_since + RESTART;
                is_unannounced && has_failed && seen.condition.is_verdict
            }
            _ if !self.has_lost_log(now) => false,
            // The log may have the beginning already, but a message needs a write too.
            (VipDown, _) => !self.awaits_survivor(seen, now, facts),
            // As with a log, a server needs the verdict of its checks.
            (ServerDown, _) => seen.condition.is_verdict,
            _ => is_local_kind(kind),
        };
        (is_due && severity >= Severity::Warning).then_some(severity)
    }

    /// Takes over the logged alerts whose conditions have ended since the last write.
    fn adopt_ends(&mut self, now: Instant, facts: &Facts) {
        if !self.has_lost_log(now) {
            return;
        }
        for (key, open) in facts.open_conditions() {
            let present = self.seen.get(key).map(|seen| seen.condition.severity);
            let is_alert = open.severity >= Severity::Warning && is_local_kind(key.0);
            if is_alert && present < Some(open.severity) && self.taken_over.insert(key.clone()) {
                self.raised.entry(key.clone()).or_insert(open.severity);
            }
        }
    }

    /// Ends this node's alerts. They have the same keys as a leader's, so a fault that outlasts the
    /// return of the log remains one incident. This node ends it even if the leader does too,
    /// because its own beginning may have been delivered later.
    pub(super) fn resolve_alerts(&mut self, now: Instant, facts: &Facts) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut raised = std::mem::take(&mut self.raised);
        raised.retain(|key, severity| {
            let persists = self.persists(key, *severity, now, facts);
            if !persists {
                let seen = self.seen.get(key).map(|seen| &seen.condition);
                let text = seen.map_or_else(|| self.dated_end_text(facts, key), eased_text);
                changes.push(Change::Resolve(end(key, *severity, &text)));
            }
            persists
        });
        self.raised = raised;
        if !self.raised.contains_key(&self.own_loss_of_quorum()) {
            self.announced = None;
        }
        changes
    }

    /// No event dates a loss of quorum, so its end does.
    fn dated_end_text(&self, facts: &Facts, key: &Key) -> String {
        let text = end_text(facts, key);
        let faults = self.faults(facts);
        let loss = faults.latest(key.0, &key.1);
        // After a restart, the record may have only an earlier loss.
        match loss.filter(|_| key.0 == ConditionKind::QuorumLost && self.announced.is_some()) {
            Some(loss) => format!("{text}, which it lost at {}", loss.start),
            None => text,
        }
    }

    /// Whether an outage may outlast the loss of quorum, whose end would then announce a recovery.
    fn may_follow_quorum_loss(&self, now: Instant, facts: &Facts) -> bool {
        let (viewpoint, since) = self.viewpoint;
        // A new leader needs a failover timeout to find the nodes that are still missing.
        let is_searching =
            viewpoint.leads() && now < since + self.failover_timeout + STEP_EVERY / 2;
        let is_unannounced = |(key, seen): (&Key, &Seen)| {
            matches!(key.0, ConditionKind::BackendDown | ConditionKind::PortDown)
                && seen.condition.severity == Severity::Critical
                && facts.announced(key).is_none()
                && !self.has_lasted(seen, now)
        };
        let has_just_started = now < self.started + self.settles_in();
        let is_unjudged = viewpoint.follows()
            && now < since + OUTAGE_KNOWN_WITHIN
            && self.has_new_owner_since_loss(facts)
            && !self.has_working_servers(facts);
        has_just_started || is_searching || is_unjudged || self.seen.iter().any(is_unannounced)
    }

    /// Such an owner may have booted before its application, and has yet to find that out.
    fn has_new_owner_since_loss(&self, facts: &Facts) -> bool {
        let faults = self.faults(facts);
        let loss = faults.latest(ConditionKind::QuorumLost, &self.me);
        let both = facts.owner.as_ref().zip(loss);
        both.is_some_and(|(owner, loss)| loss.start < owner.since)
    }

    /// If so, the clients are served whatever the owner finds on its own machine.
    fn has_working_servers(&self, facts: &Facts) -> bool {
        let Some(me) = facts.member_named(&self.me) else {
            return false;
        };
        if let (Viewpoint::Follower { has_closed_port }, _) = self.viewpoint
            && has_closed_port
        {
            return false;
        }
        let usabilities = Routes::from_facts(facts, &Overlay::default()).usabilities();
        let mut own = placement::on_node(facts, me.id).peekable();
        !facts.is_restarting(me.id)
            && own.peek().is_some()
            && own.all(|place| usabilities.get(&place.id).is_some_and(|u| u.works()))
    }

    fn persists(&self, key: &Key, announced: Severity, now: Instant, facts: &Facts) -> bool {
        let (viewpoint, since) = self.viewpoint;
        let present = self.seen.get(key).map(|seen| seen.condition.severity);
        let recorded = facts.announced(key);
        let knows_backends = viewpoint != Viewpoint::Stale && now >= since + OUTAGE_KNOWN_WITHIN;
        let is_log_current =
            !matches!(viewpoint, Viewpoint::Survivor | Viewpoint::LeaderWithoutLog);
        match key.0 {
            ConditionKind::QuorumLost => {
                present.is_some() || self.may_follow_quorum_loss(now, facts)
            }
            _ if now < self.started + OUTAGE_KNOWN_WITHIN => true,
            ConditionKind::VipDown if !is_log_current => present.is_some(),
            ConditionKind::VipDown => {
                let is_observed = viewpoint == Viewpoint::Leader || knows_backends;
                !is_observed || present.is_some() || recorded >= Some(announced)
            }
            ConditionKind::BackendDown if self.awaits_port_down(now, facts, &key.1) => true,
            // The next leader may have yet to log a warning that a leader without a log has raised.
            kind if viewpoint.follows()
                && announced < Severity::Critical
                && now < since + OUTAGE_KNOWN_WITHIN + self.hold_time(kind).unwrap_or_default() =>
            {
                true
            }
            _ if viewpoint.leads() && !self.is_observable(key, now, facts) => true,
            _ => {
                !knows_backends
                    || present >= Some(announced)
                    || (is_log_current && recorded.is_some())
            }
        }
    }
}

/// A loss of quorum has its own alert, and a node that is left out has only reminders. A local alert
/// about a channel would go to that channel too.
const fn is_local_kind(kind: ConditionKind) -> bool {
    !matches!(
        kind,
        ConditionKind::QuorumLost | ConditionKind::LeftOut | ConditionKind::ChannelFailed
    )
}

fn parse_alert(line: &str) -> Option<(Key, Severity)> {
    let (key, severity) = match line.strip_prefix(WARNING) {
        Some(key) => (key, Severity::Warning),
        None => (line, Severity::Critical),
    };
    let (word, subject) = key.split_once('/')?;
    let mut kinds = ConditionKind::TRACKED.into_iter();
    let kind = kinds.find(|kind| kind.word() == word)?;
    Some(((kind, subject.to_owned()), severity))
}
