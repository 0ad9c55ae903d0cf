//! Schedules the periodic test of a channel, and keeps its replicated health up to date.
//!
//! The leader commits the time of a test before it begins, so the next leader does not repeat it.

use super::{NotifyAction, NotifyContext};
use crate::base::time::Timestamp;
use crate::model::{Destination, NotifyChannel};
use crate::state::notify::{ChannelHealth, DeliveryCursor, Lane, NotifyStep};
use std::time::Duration;

/// The wait after a test that failed, or whose result was lost.
const RETEST_AFTER: Duration = Duration::from_secs(3600);
/// The wait after a refused mail login. A test is not worth the risk of a locked account.
const RELOGIN_AFTER: Duration = Duration::from_secs(24 * 3600);

/// What this node has learnt about a channel.
#[derive(Clone, Copy, Debug)]
pub(super) enum Finding {
    Works,
    LoginRefused(Timestamp),
    SettingsChanged,
}

#[derive(Debug, Default)]
pub(super) struct HealthKeeper {
    /// The latest finding, until it is committed.
    pub(super) finding: Option<Finding>,
    /// The time in this node's proposal to begin a test.
    claim: Option<Timestamp>,
    /// A test is under way, and no later finding has made its result obsolete.
    pub(super) awaits_test: bool,
}

fn cursor<'a>(notify: &NotifyChannel, m: &NotifyContext<'a>) -> Option<&'a DeliveryCursor> {
    m.facts
        .delivery_cursors
        .get(&(notify.name.clone(), Lane::Usual))
}

pub(super) fn stored_health(notify: &NotifyChannel, m: &NotifyContext<'_>) -> ChannelHealth {
    cursor(notify, m).map(|c| c.health).unwrap_or_default()
}

impl HealthKeeper {
    pub(super) const fn note(&mut self, finding: Finding) {
        self.finding = Some(finding);
        self.awaits_test = false;
    }

    /// A test begins only if the channel `is_idle`.
    pub(super) fn step(
        &mut self,
        notify: &NotifyChannel,
        is_idle: bool,
        m: &NotifyContext<'_>,
    ) -> Option<NotifyAction> {
        if !m.leads {
            *self = HealthKeeper::default();
            return None;
        }
        let was = cursor(notify, m)?;
        let (mut health, claim) = (was.health, self.claim.take());
        if claim.is_some() && claim == health.tested_at {
            self.awaits_test = true;
            return Some(NotifyAction::Test(notify.name.clone()));
        }
        match self.finding {
            Some(Finding::Works) => {
                (health.is_unconfirmed, health.login_refused_at) = (false, None)
            }
            Some(Finding::LoginRefused(at)) => health.login_refused_at = Some(at),
            Some(Finding::SettingsChanged) => health.login_refused_at = None,
            None => {}
        }
        if health == was.health {
            self.finding = None;
            // A clock that was set back must not suspend the tests.
            let is_ahead = |at: Timestamp| at > m.wall + RETEST_AFTER;
            if health.login_refused_at.is_some_and(is_ahead) {
                health.login_refused_at = Some(m.wall);
            } else if health.tested_at.is_none_or(is_ahead) {
                health.tested_at = notify.options.test_interval.map(|_| m.wall);
            } else if is_idle && is_due(notify, health, m) {
                self.claim = claim.or(Some(m.wall));
                (health.tested_at, health.is_unconfirmed) = (self.claim, true);
            }
        }
        (health != was.health).then(|| {
            NotifyAction::Propose(NotifyStep {
                notify: notify.name.clone(),
                lane: Lane::Usual,
                was: was.clone(),
                now: DeliveryCursor {
                    health,
                    ..was.clone()
                },
            })
        })
    }
}

fn is_due(notify: &NotifyChannel, health: ChannelHealth, m: &NotifyContext<'_>) -> bool {
    let Some(interval) = notify.options.test_interval else {
        return false;
    };
    let wait = if health.is_unconfirmed {
        RETEST_AFTER
    } else {
        interval
    };
    let has_passed = |since: Option<Timestamp>, wait: Duration| {
        since.is_none_or(|at| m.wall.saturating_since(at) >= wait)
    };
    // The test of an email channel sends nothing, so it disturbs nobody.
    let is_silent = matches!(notify.to, Destination::Mail { .. });
    let hours = notify.hours.as_ref().filter(|_| !is_silent);
    has_passed(health.tested_at, wait)
        && has_passed(health.login_refused_at, RELOGIN_AFTER)
        && hours.is_none_or(|h| (m.minute)(&h.zone).is_none_or(|minute| h.has(minute)))
}
