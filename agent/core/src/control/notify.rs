//! Schedules notifications. `ha-notify` sends them.
//!
//! ```text
//!   events --wanted, due, within hours and rate limit--> claim (committed) --> send
//!      ^                                                   |                    |
//!      +---- cursor advanced (committed) <-----------------|-- sent or dropped -+
//!                                                          +<--- failed: retry after a backoff
//! ```
//!
//! The leader sends the event log, and a replicated cursor records the progress of each lane of
//! each channel. A node that loses leadership while sending finishes the attempt and reports the
//! result to the new leader. If it becomes unreachable instead, the leader takes the claim over and
//! sends the message again under the same identifier. A node without quorum, or without the disks
//! for a commit, cannot claim anything, so it sends its own alerts from a local queue.
//!
//! Email and chat get a [`Briefing`] in addition. If it has no news, the cursor advances without a
//! message.

mod briefing;
mod channel;
mod deferred;
mod drills;
mod gathering;
mod health;
mod history;
mod lane;
mod ledger;
mod outbox;
mod quorum_loss;
mod repeats;

pub use briefing::{Briefing, News, OpenProblem};

use crate::base::id::NodeId;
use crate::base::time::{Instant, Timestamp};
use crate::control::conditions::{Condition, ConditionKind};
use crate::control::problem::Problem;
use crate::model::{NotifyChannel, Severity, TimeWindow};
use crate::state::Facts;
use crate::state::events::rating::Rated;
use crate::state::events::typed::TypedEvent;
use crate::state::events::{EventKind, EventRecord};
use crate::state::faults::Faults;
use crate::state::notify::{AuditHead, ConditionKey, Lane, LaneKey, NotifyStep};
use channel::{ChannelState, Hold, Verdict};
use deferred::Deferred;
use lane::{LaneState, LaneView};
use ledger::Ledger;
use outbox::Outbox;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// Timeout for a channel that runs a program.
pub const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the leader waits for the claim of a node that is reachable. A mail server may take ten
/// minutes to accept a message.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(16 * 60);

pub struct NotifyContext<'a> {
    pub now: Instant,
    pub wall: Timestamp,
    pub me: NodeId,
    pub leads: bool,
    pub facts: &'a Facts,
    /// The record of faults, with those that only this node knows.
    pub faults: &'a Faults,
    /// The nodes that the leader cannot reach.
    pub lost: &'a BTreeSet<NodeId>,
    /// The loss of a node or of a service is about to be announced. Its message accounts for the
    /// failures of its servers, which come first.
    pub awaits_condition: bool,
    /// Returns the minute of the day in a time zone, or `None` if the zone is unknown.
    pub minute: &'a dyn Fn(&str) -> Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotifyAction {
    Propose(NotifyStep),
    /// Call [`Notifier::brief`], send this message unless it is silent, and call
    /// [`Notifier::ended`].
    Send(DeliveryAttempt),
    /// Test the channel with this name, then call [`Notifier::periodic_test_ended`].
    Test(String),
    /// Report a result to the leader's notifier.
    Report {
        key: LaneKey,
        /// The message's last event.
        up_to: u64,
        /// The audit head after the message. `None` if it was not delivered.
        delivered: Option<AuditHead>,
    },
}

/// One message to a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeliveryAttempt {
    pub key: LaneKey,
    pub route: Route,
    /// The message's last event.
    pub up_to: u64,
    pub events: Vec<Outgoing>,
    /// The number of events that were evicted before they could be sent.
    pub forgotten: u64,
    /// The audit head before the message.
    pub audit_head: AuditHead,
    /// Set if this message reaches the rate limit. Events until then are combined into one message.
    pub silent_until: Option<Timestamp>,
    /// The receiver found the only event too large, so its text must be cut.
    pub shortened: bool,
    /// If not empty, the other recipients have the message already, and it goes only to these.
    pub only_to: Vec<String>,
    /// Set by [`Notifier::brief`] if people read the channel.
    pub briefing: Option<Briefing>,
}

/// How a message came to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Under the lane's committed claim.
    Claimed,
    /// Urgent events that overtake a slow message.
    Ahead,
    /// From this node's own queue. Its events are not in the log and have the number 0.
    Local,
}

/// An event in a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub event: EventRecord,
    pub severity: Severity,
    /// The condition as `KIND/SUBJECT`, and whether the event ends it.
    pub condition: Option<(String, bool)>,
    pub is_during_drill: bool,
}

impl Outgoing {
    fn key(&self) -> Option<&str> {
        self.condition.as_ref().map(|(key, _)| key.as_str())
    }

    /// The condition that the event begins.
    fn begins(&self) -> Option<ConditionKey> {
        self.typed_key()
            .filter(|_| matches!(self.condition, Some((_, false))))
    }

    /// The condition that the event ends.
    fn ends(&self) -> Option<ConditionKey> {
        self.typed_key()
            .filter(|_| matches!(self.condition, Some((_, true))))
    }

    fn typed_key(&self) -> Option<ConditionKey> {
        let change = Rated::alone(&self.event).change?;
        Some((change.kind, change.subject.to_owned()))
    }

    fn of(rated: &Rated<'_>) -> Outgoing {
        let condition = rated.change;
        Outgoing {
            event: rated.event.clone(),
            severity: rated.severity,
            condition: condition.map(|c| (format!("{}/{}", c.kind.word(), c.subject), c.has_ended)),
            is_during_drill: rated.is_during_drill,
        }
    }
}

impl DeliveryAttempt {
    /// Whether earlier messages have said everything that this one would say.
    pub fn is_silent(&self) -> bool {
        self.forgotten == 0 && self.briefing.as_ref().is_some_and(|b| b.news.is_empty())
    }

    fn new(key: LaneKey, route: Route, events: Vec<Outgoing>) -> DeliveryAttempt {
        DeliveryAttempt {
            key,
            route,
            up_to: events.last().map_or(0, |last| last.event.seq),
            events,
            forgotten: 0,
            audit_head: AuditHead::default(),
            silent_until: None,
            shortened: false,
            only_to: Vec::new(),
            briefing: None,
        }
    }
}

/// A message that the receiver accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Receipt {
    /// The audit head after the message.
    pub audit_head: AuditHead,
    /// Names the recipients that were refused for good, if any.
    pub refused: Option<String>,
    /// The recipients that were refused temporarily, as the channel spells them.
    pub deferred: Vec<String>,
}

/// A message that the receiver did not accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub kind: FailureKind,
    pub why: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The receiver may name the least time to wait.
    Temporary {
        retry_after: Option<Duration>,
    },
    Permanent,
    TooLarge,
    LoginRefused,
}

/// A setting of a channel that holds back events which are not urgent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restriction {
    Hours(TimeWindow),
    /// The limit is reached until this time.
    RateLimit(Timestamp),
}

impl Restriction {
    /// Returns `None` unless an event of the channel is being held.
    pub fn of(notify: &NotifyChannel, m: &NotifyContext<'_>) -> Option<Restriction> {
        LaneView::of(notify, Lane::Usual, m)?.held()
    }
}

impl fmt::Display for Restriction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hours(hours) => write!(f, "outside the channel's hours, {hours}"),
            Self::RateLimit(until) => write!(f, "rate limit reached until {until}"),
        }
    }
}

/// A channel's queue, for `ha-cli notify list`. Empty texts mean that there is nothing to say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStatus {
    pub waiting: usize,
    pub waits_for: String,
    pub last_error: String,
    pub dropped: u64,
    pub last_dropped: String,
}

/// One node's unreplicated delivery state, by channel name.
#[derive(Debug, Default)]
pub struct Notifier(BTreeMap<String, Queues>);

#[derive(Debug, Default)]
struct Queues {
    channel: ChannelState,
    /// Indexed by [`Lane`].
    lanes: [LaneState; 2],
    outbox: Outbox,
    deferred: Deferred,
    ledger: Ledger,
}

impl Notifier {
    /// The actions that are due. A proposal is repeated until it is committed.
    pub fn step(&mut self, m: &NotifyContext<'_>) -> Vec<NotifyAction> {
        let notifies = &m.facts.config.notifies;
        self.0
            .retain(|name, _| notifies.iter().any(|n| n.name == *name));
        let mut steps = Vec::new();
        for notify in notifies {
            let queues = self.0.entry(notify.name.clone()).or_default();
            if queues.channel.follow_settings(notify, m) {
                queues.retry_now(m.now);
            }
            let lanes = queues.lanes.iter().filter(|lane| lane.is_busy());
            let under_way = lanes.count() + usize::from(queues.outbox.is_busy());
            queues.channel.outdated_attempts = queues.channel.outdated_attempts.min(under_way);
            queues.channel.follow_leadership(notify, m);
            queues.channel.follow_refusal(notify, m);
            let hold = queues.channel.hold(notify, m.now);
            // Until the checks have run, a message would call recovered servers a problem.
            let awaits_checks = queues.ledger.awaits_checks(m);
            let view = LaneView::of(notify, Lane::Usual, m);
            if !awaits_checks || queues.outbox.has_beginning() {
                let rule = view.as_ref().and_then(LaneView::rule);
                let is_outside_hours = matches!(rule, Some(Restriction::Hours(_)));
                let alert = queues.outbox.step(notify, hold, is_outside_hours, m.now);
                steps.extend(alert.map(NotifyAction::Send));
            }
            if hold == Hold::Nothing {
                let retries = queues.deferred.step(notify, m.now);
                steps.extend(retries.into_iter().map(NotifyAction::Send));
            }
            // This comes first, so that no cursor passes an alert that is not stored.
            steps.extend(queues.ledger.step(notify, m));
            let [urgent, usual] = &mut queues.lanes;
            let urgent_hold = match &view {
                Some(view) if usual.could_contradict_urgent(view) => Hold::Everything,
                _ => hold,
            };
            let urgent_view = LaneView::of(notify, Lane::Urgent, m);
            steps.extend(urgent_view.and_then(|view| urgent.step(&view, urgent_hold)));
            let usual_hold = if awaits_checks {
                Hold::Everything
            } else {
                hold
            };
            steps.extend(view.and_then(|view| usual.step(&view, usual_hold)));
            // A message that is under way or will be retried tests the channel by itself.
            let is_idle =
                hold == Hold::Nothing && !queues.is_busy() && queues.backoffs().next().is_none();
            steps.extend(queues.channel.health.step(notify, is_idle, m));
        }
        steps
    }

    /// Queues a note that cannot go through the event log, for each channel that wants it.
    pub fn send_directly(&mut self, what: TypedEvent, m: &NotifyContext<'_>) {
        let event = EventRecord {
            seq: 0,
            at: m.wall,
            by: String::new(),
            what: EventKind::Typed(what),
        };
        let rated = Rated::alone(&event);
        // A line that only one node knows would break the hash chain of the audit log.
        let wants = |n: &&NotifyChannel| rated.is_wanted_by(n) && !n.receives_audit_log();
        for notify in m.facts.config.notifies.iter().filter(wants) {
            let queues = self.0.entry(notify.name.clone()).or_default();
            let alert = Outgoing::of(&rated);
            queues.deferred.forget_local(&alert);
            queues.ledger.on_queued(&alert, m);
            queues.outbox.push(alert);
        }
    }

    /// Finds the news in a message to people. `problems` is `None` if this node does not know the
    /// current ones. A retry for some recipients keeps its briefing.
    pub fn brief(
        &mut self,
        attempt: &mut DeliveryAttempt,
        problems: Option<&[Problem]>,
        m: &NotifyContext<'_>,
    ) {
        let name = &attempt.key.0;
        let notify = m.facts.config.notifies.iter().find(|n| n.name == *name);
        if let Some(notify) = notify.filter(|n| n.is_read_by_people())
            && let Some(queues) = self.0.get_mut(name)
            && attempt.briefing.is_none()
        {
            attempt.briefing = Some(queues.ledger.brief(notify, attempt, problems, m));
        }
    }

    /// Records the result of an attempt. If the message is dropped, returns the event that says so.
    pub fn ended(
        &mut self,
        attempt: &DeliveryAttempt,
        outcome: Result<Receipt, Failure>,
        m: &NotifyContext<'_>,
    ) -> Option<TypedEvent> {
        let name = &attempt.key.0;
        let notify = m.facts.config.notifies.iter().find(|n| n.name == *name)?;
        let queues = self.0.get_mut(name)?;
        match queues.ended(notify, attempt, outcome, m)? {
            Verdict::Dropped(text) => {
                let channel = name.clone();
                Some(TypedEvent::Dropped { channel, text })
            }
            _ => None,
        }
    }

    /// Records another node's result for a message that it had claimed. `None` means not delivered.
    pub fn on_peer_result(
        &mut self,
        key: LaneKey,
        up_to: u64,
        delivered: Option<AuditHead>,
        now: Instant,
    ) {
        let queues = self.0.entry(key.0).or_default();
        queues.lanes[key.1 as usize].on_peer_result(up_to, delivered, now);
    }

    /// Ends the channel's backoff and its warnings after a successful test.
    pub fn tested(&mut self, notify: &str, refused: Option<String>, now: Instant) {
        if let Some(queues) = self.0.get_mut(notify) {
            queues.channel.accepted(refused);
            queues.retry_now(now);
        }
    }

    /// Records the result of a periodic test, unless it is outdated.
    pub fn periodic_test_ended(
        &mut self,
        notify: &NotifyChannel,
        outcome: Result<(), Failure>,
        m: &NotifyContext<'_>,
    ) {
        if let Some(queues) = self.0.get_mut(&notify.name)
            && std::mem::take(&mut queues.channel.health.awaits_test)
        {
            queues.channel.test_ended(notify, outcome, m);
        }
    }

    /// Whether a message is being sent or its result is not yet committed.
    pub fn is_busy(&self) -> bool {
        self.0.values().any(Queues::is_busy)
    }

    /// What waits for a channel, and why.
    pub fn queue(&self, notify: &NotifyChannel, m: &NotifyContext<'_>) -> QueueStatus {
        let unused = Queues::default();
        let queues = self.0.get(&notify.name).unwrap_or(&unused);
        let mut waiting = queues.outbox.len() + queues.deferred.events();
        let mut reasons = Vec::from_iter(queues.outbox.backoff.as_ref().map(|b| b.describe(m)));
        for (lane, state) in Lane::ALL.into_iter().zip(&queues.lanes) {
            if let Some((events, why)) =
                LaneView::of(notify, lane, m).and_then(|v| state.waiting(&v))
            {
                waiting += events;
                reasons.push(why);
            }
        }
        reasons.extend(queues.deferred.backoffs().next().map(|b| b.describe(m)));
        reasons.dedup();
        let pause = queues.channel.pause(m).filter(|_| waiting > 0);
        let failing = queues.backoffs().next().map(|b| b.why.clone());
        QueueStatus {
            waiting,
            waits_for: pause.unwrap_or_else(|| reasons.join("; ")),
            last_error: failing
                .or_else(|| queues.channel.problem.clone())
                .unwrap_or_default(),
            dropped: queues.channel.dropped,
            last_dropped: queues.channel.last_dropped.clone(),
        }
    }

    /// The channels that lose messages or have failed more than once in a row.
    pub fn conditions(&self) -> Vec<Condition> {
        let condition = |(name, queues): (&String, &Queues)| {
            let test = format!("`ha-cli notify test {name}`");
            let text = match queues.backoffs().find(|b| b.times > 1) {
                Some(failed) => format!(
                    "notification channel {name} has been failing since {} ({}): delivery is retried automatically; run {test} to retry now",
                    failed.since, failed.why
                ),
                None => {
                    let problem = queues.channel.problem.as_ref()?;
                    format!("notification channel {name}: {problem}; correct this, then run {test}")
                }
            };
            Some(Condition::new(
                ConditionKind::ChannelFailed,
                name,
                Severity::Warning,
                text,
            ))
        };
        self.0.iter().filter_map(condition).collect()
    }
}

impl Queues {
    fn is_busy(&self) -> bool {
        self.outbox.is_busy() || self.lanes.iter().any(LaneState::is_busy)
    }

    fn ended(
        &mut self,
        notify: &NotifyChannel,
        attempt: &DeliveryAttempt,
        outcome: Result<Receipt, Failure>,
        m: &NotifyContext<'_>,
    ) -> Option<Verdict> {
        let channel = &mut self.channel;
        if !attempt.only_to.is_empty() {
            return self.deferred.ended(channel, notify, attempt, outcome, m);
        }
        let only_to = outcome.as_ref().map_or(Vec::new(), |r| r.deferred.clone());
        let lane = &mut self.lanes[attempt.key.1 as usize];
        let backoff = match attempt.route {
            Route::Claimed => &mut lane.backoff,
            Route::Ahead => &mut None,
            Route::Local => &mut self.outbox.backoff,
        };
        let verdict = channel.judge(notify, attempt, outcome, backoff, m);
        if matches!(verdict, Verdict::Sent(_) | Verdict::Silent) {
            self.ledger.record(notify, attempt, m);
        }
        match attempt.route {
            Route::Local => self.outbox.ended(&verdict),
            Route::Claimed | Route::Ahead => lane.ended(attempt, &verdict),
        }
        if only_to.is_empty() {
            return Some(verdict);
        }
        let rest = DeliveryAttempt {
            only_to,
            ..attempt.clone()
        };
        self.deferred.push(channel, notify, rest, m)
    }

    fn backoffs(&self) -> impl Iterator<Item = &channel::Backoff> {
        let lanes = self.lanes.iter().map(|lane| &lane.backoff);
        let whole = lanes.chain([&self.outbox.backoff]).flatten();
        whole.chain(self.deferred.backoffs())
    }

    fn retry_now(&mut self, now: Instant) {
        self.deferred.retry_now(now);
        let lanes = self.lanes.iter_mut().map(|lane| &mut lane.backoff);
        for backoff in lanes.chain([&mut self.outbox.backoff]).flatten() {
            backoff.again = now;
        }
    }
}

#[cfg(test)]
mod tests;
