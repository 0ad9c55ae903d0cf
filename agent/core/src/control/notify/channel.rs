//! What follows from the result of an attempt: a retry, a pause of the whole channel, a smaller
//! message, or giving up.

use super::health::{Finding, HealthKeeper, stored_health};
use super::{DeliveryAttempt, Failure, FailureKind, NotifyContext, Outgoing, Receipt, Route};
use crate::base::time::{Instant, Timestamp, format_duration};
use crate::model::{Destination, NotifyChannel, Severity};
use crate::state::events::condition::ConditionKind;
use crate::state::notify::{AuditHead, Lane};
use crate::state::trust::SecretRecord;
use std::time::Duration;

/// Upper bounds on the retry backoff.
const BACKOFF_MAX: Duration = Duration::from_secs(300);
const URGENT_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// A message that has failed for this long is dropped, once the faults that it reports have ended.
pub(super) const GIVE_UP_AFTER: Duration = Duration::from_secs(4 * 3600);
/// The pause after a refused login. Directories lock an account after a few failures in half an
/// hour.
pub(super) const LOGIN_PAUSE: Duration = Duration::from_secs(3600);

/// The failures of one message.
#[derive(Debug)]
pub(super) struct Backoff {
    pub(super) times: u32,
    pub(super) since: Timestamp,
    first: Instant,
    pub(super) again: Instant,
    pub(super) why: String,
}

impl Backoff {
    pub(super) fn describe(&self, m: &NotifyContext<'_>) -> String {
        let at = m.wall + self.again.saturating_since(m.now);
        format!("retry at {at}, after: {}", self.why)
    }
}

/// What happens to a message after an attempt.
#[derive(Debug)]
pub(super) enum Verdict {
    Sent(AuditHead),
    /// It had no news, so it neither tests the channel nor counts for the rate limit.
    Silent,
    Retry,
    /// Send fewer events, or a shorter text if there is only one.
    Shrink,
    /// The text says what was dropped and why.
    Dropped(String),
}

/// What a channel's pause holds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Hold {
    Nothing,
    /// Everything but the first attempt of each urgent event.
    Routine,
    /// A mail login was refused, and further attempts could lock the account.
    Everything,
}

/// The state that all queues of a channel share.
#[derive(Debug, Default)]
pub(super) struct ChannelState {
    /// The configuration version, the channel and its secrets, as last seen.
    settings: Option<(u64, NotifyChannel, Vec<SecretRecord>)>,
    /// Messages are held until then. The flag is set after a refused login.
    paused: Option<(Instant, bool)>,
    /// A fault that no retry repairs.
    pub(super) problem: Option<String>,
    pub(super) dropped: u64,
    pub(super) last_dropped: String,
    delivered_at: Option<Instant>,
    was_leader: bool,
    /// The problem concerns a message or a recipient, so a mere login does not disprove it.
    has_lost_message: bool,
    /// The replicated time of a refused login, as last seen.
    seen_refusal: Option<Timestamp>,
    /// At most this many attempts are still under way with earlier settings. The refusal of an old
    /// password must not pause the channel after its correction.
    pub(super) outdated_attempts: usize,
    pub(super) health: HealthKeeper,
}

impl ChannelState {
    /// Returns whether the configuration or the secret has changed, which may have fixed a failure.
    /// Only a change of this channel or of its secret ends a pause.
    pub(super) fn follow_settings(
        &mut self,
        notify: &NotifyChannel,
        m: &NotifyContext<'_>,
    ) -> bool {
        let stored = &m.facts.trust.secrets;
        let secrets = || notify.secrets().filter_map(|name| stored.get(name));
        let known = self.settings.as_ref();
        let known = known.filter(|(_, channel, s)| channel == notify && s.iter().eq(secrets()));
        match known {
            Some((version, ..)) if *version == m.facts.config_version => return false,
            Some(_) => {}
            None => {
                (self.paused, self.problem, self.has_lost_message) = (None, None, false);
                if self.settings.is_some() {
                    self.health.note(Finding::SettingsChanged);
                    self.outdated_attempts = usize::MAX;
                }
            }
        }
        self.settings = Some((
            m.facts.config_version,
            notify.clone(),
            secrets().cloned().collect(),
        ));
        true
    }

    /// A new leader adopts what has been announced about the channel, until its own next attempt.
    pub(super) fn follow_leadership(&mut self, notify: &NotifyChannel, m: &NotifyContext<'_>) {
        let is_new = !std::mem::replace(&mut self.was_leader, m.leads) && m.leads;
        if is_new && (self.pause(m).is_none() || self.problem.is_none()) {
            let key = (ConditionKind::ChannelFailed, notify.name.clone());
            let problem =
                || "the previous leader could not deliver (see `ha-cli events`)".to_owned();
            self.problem = m.facts.announced(&key).map(|_| problem());
            let health = stored_health(notify, m);
            self.has_lost_message = self.problem.is_some()
                && !health.is_unconfirmed
                && health.login_refused_at.is_none();
        }
    }

    /// Every node observes the pause after a refused mail login, also after a restart. Each new
    /// leader would otherwise try the wrong password again.
    pub(super) fn follow_refusal(&mut self, notify: &NotifyChannel, m: &NotifyContext<'_>) {
        let health = stored_health(notify, m);
        let refusal = health
            .login_refused_at
            .filter(|at| Some(*at) != health.tested_at);
        let is_news = std::mem::replace(&mut self.seen_refusal, refusal) != refusal;
        // This node's own finding is at least as recent.
        if is_news && self.health.finding.is_none() {
            let rest = refusal.map(|at| LOGIN_PAUSE.saturating_sub(m.wall.saturating_since(at)));
            self.paused = rest.map(|rest| (m.now + rest, true));
        }
    }

    fn login_refused(&mut self, notify: &NotifyChannel, m: &NotifyContext<'_>) {
        self.paused = Some((m.now + LOGIN_PAUSE, true));
        if matches!(notify.to, Destination::Mail { .. }) && notify.secret.is_some() {
            self.health.note(Finding::LoginRefused(m.wall));
        }
    }

    /// Records the result of a periodic test.
    pub(super) fn test_ended(
        &mut self,
        notify: &NotifyChannel,
        outcome: Result<(), Failure>,
        m: &NotifyContext<'_>,
    ) {
        let is_mail = matches!(notify.to, Destination::Mail { .. });
        match &outcome {
            Ok(()) => self.health.note(Finding::Works),
            // This postpones only the next test. An alert is worth one more login.
            Err(failure)
                if failure.kind == FailureKind::LoginRefused
                    && is_mail
                    && notify.secret.is_some() =>
            {
                self.health.finding = stored_health(notify, m)
                    .tested_at
                    .map(Finding::LoginRefused);
            }
            Err(_) => {}
        }
        if !(is_mail && self.has_lost_message) {
            self.problem = outcome
                .err()
                .map(|failure| format!("the periodic test failed ({})", failure.why));
        }
    }

    pub(super) fn hold(&self, notify: &NotifyChannel, now: Instant) -> Hold {
        match (self.paused.filter(|(until, _)| *until > now), &notify.to) {
            (None, _) => Hold::Nothing,
            (Some((_, true)), Destination::Mail { .. }) => Hold::Everything,
            (Some(_), _) => Hold::Routine,
        }
    }

    /// Says why messages are held now, if that is so.
    pub(super) fn pause(&self, m: &NotifyContext<'_>) -> Option<String> {
        let (until, is_login) = self.paused.filter(|(until, _)| *until > m.now)?;
        let at = m.wall + until.saturating_since(m.now);
        Some(match is_login {
            true => {
                format!("login refused: retry at {at}, or when the secret or the channel changes")
            }
            false => {
                format!("retry at {at}, as the receiver asked (Retry-After or a deferred login)")
            }
        })
    }

    pub(super) fn accepted(&mut self, refused: Option<String>) {
        self.paused = None;
        self.delivered(refused);
    }

    fn delivered(&mut self, refused: Option<String>) {
        self.has_lost_message = refused.is_some();
        self.problem = refused;
        self.health.note(Finding::Works);
    }

    /// Decides on a message, and updates its `backoff`.
    pub(super) fn judge(
        &mut self,
        notify: &NotifyChannel,
        attempt: &DeliveryAttempt,
        outcome: Result<Receipt, Failure>,
        backoff: &mut Option<Backoff>,
        m: &NotifyContext<'_>,
    ) -> Verdict {
        let before = backoff.take();
        if attempt.is_silent() {
            return Verdict::Silent;
        }
        let Failure { kind, why } = match outcome {
            Ok(receipt) => {
                // A pause stays: a concurrent attempt may just have caused it.
                self.delivered(receipt.refused);
                self.delivered_at = Some(m.now);
                return Verdict::Sent(receipt.audit_head);
            }
            Err(failure) => failure,
        };
        // The audit log must have no unmarked gap, and the lane repeats what overtook it in vain.
        let lane_repeats = attempt.route == Route::Ahead && attempt.only_to.is_empty();
        let may_drop = !notify.receives_audit_log() && !lane_repeats;
        match kind {
            FailureKind::TooLarge if may_drop && !attempt.shortened => return Verdict::Shrink,
            FailureKind::TooLarge | FailureKind::Permanent if may_drop => {
                return self.give_up(attempt, &why, m.wall);
            }
            FailureKind::LoginRefused if self.outdated_attempts > 0 => self.outdated_attempts -= 1,
            FailureKind::LoginRefused => {
                self.login_refused(notify, m);
                self.problem = Some(format!("login refused ({why})"));
            }
            FailureKind::Temporary {
                retry_after: Some(wait),
            } => {
                self.paused = self.paused.max(Some((m.now + wait, false)));
            }
            _ => {}
        }
        let first = before.as_ref().map_or(m.now, |b| b.first);
        // If the receiver accepts other messages, this one only blocks those behind it.
        let is_kept = self.delivered_at <= Some(first) && reports_open_fault(attempt, m);
        if may_drop && m.now.saturating_since(first) >= GIVE_UP_AFTER && !is_kept {
            let why = format!(
                "delivery failed for {}: {why}",
                format_duration(GIVE_UP_AFTER)
            );
            return self.give_up(attempt, &why, m.wall);
        }
        let times = before.as_ref().map_or(1, |b| b.times.saturating_add(1));
        let longest = match attempt.key.1 {
            Lane::Urgent => URGENT_BACKOFF_MAX,
            Lane::Usual => BACKOFF_MAX,
        };
        *backoff = Some(Backoff {
            times,
            since: before.map_or(m.wall, |b| b.since),
            first,
            again: m.now + Duration::from_secs(1 << (times - 1).min(9)).min(longest),
            why,
        });
        Verdict::Retry
    }

    pub(super) fn give_up(
        &mut self,
        attempt: &DeliveryAttempt,
        why: &str,
        wall: Timestamp,
    ) -> Verdict {
        let events = match attempt.events.len() {
            1 => "1 event".to_owned(),
            n => format!("{n} events"),
        };
        let text = format!("a message with {events} was dropped ({why})");
        self.dropped += 1;
        self.has_lost_message = true;
        self.last_dropped = format!("{wall}: {text}");
        self.problem = Some(text.clone());
        Verdict::Dropped(text)
    }
}

fn reports_open_fault(attempt: &DeliveryAttempt, m: &NotifyContext<'_>) -> bool {
    let open = m.facts.open_conditions();
    let faults = attempt
        .events
        .iter()
        .filter(|e| e.severity >= Severity::Warning);
    // The end of a node's own alert replaces its beginning in the queue.
    faults
        .filter_map(Outgoing::begins)
        .any(|key| attempt.route == Route::Local || open.contains_key(&key))
}
