//! The queue of one lane of a channel: what is due, who sends it, and how urgent events get past a
//! message that is slow or failing.
//!
//! The beginning and the end of one condition never arrive out of order:
//! - the usual lane leaves out an event that a later urgent event of its condition supersedes;
//! - it does not pass an urgent event of a condition that is still pending;
//! - no event is sent while an earlier one of its condition is under way.

use super::channel::{Backoff, Hold, Verdict};
use super::drills::is_step;
use super::repeats::has_news;
use super::{
    CLAIM_TIMEOUT, DeliveryAttempt, NotifyAction, NotifyContext, Outgoing, Restriction, Route,
    gathering,
};
use crate::base::time::{Instant, Timestamp, outlasting};
use crate::model::{Destination, NotifyChannel, Rate, Severity};
use crate::state::events::condition::{ConditionKind, ConditionNote};
use crate::state::events::rating::{Rated, rated};
use crate::state::events::typed::TypedEvent;
use crate::state::notify::{AuditHead, DeliveryClaim, DeliveryCursor, Lane, LaneKey, NotifyStep};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Related events share a message, which waits until no event has arrived for this long.
const BATCH_QUIET: Duration = Duration::from_secs(2);
/// Upper bound on that wait.
const BATCH_WAIT_MAX: Duration = outlasting(10, &[BATCH_QUIET]);
/// Urgent events overtake a message that has been under way for this long.
const OVERTAKE_AFTER: Duration = Duration::from_secs(2);
/// An urgent change of a condition waits this long for a former leader's message.
const IN_FLIGHT_MAX: Duration = outlasting(30, &[super::ATTEMPT_TIMEOUT]);
/// No further events overtake while this many are under way.
const AHEAD_MAX: usize = 16;
/// The replicated cursor advances past filtered events only once there are this many.
const SKIP_BATCH: u64 = 500;
/// Events count again this long after a drill's last step, because a lock that expires leaves no
/// event that would end the drill.
const DRILL_STEP_MAX: Duration = outlasting(300, &[crate::control::drill::WATCH_MAX]);
/// Limit on the lines in one syslog batch.
const LINES_MAX: usize = 200;

/// A lane in the replicated state.
pub(super) struct LaneView<'a> {
    notify: &'a NotifyChannel,
    key: LaneKey,
    cursor: &'a DeliveryCursor,
    m: &'a NotifyContext<'a>,
}

impl<'a> LaneView<'a> {
    pub(super) fn of(
        notify: &'a NotifyChannel,
        lane: Lane,
        m: &'a NotifyContext<'a>,
    ) -> Option<Self> {
        let key = (notify.name.clone(), lane);
        let cursor = m.facts.delivery_cursors.get(&key)?;
        Some(LaneView {
            notify,
            key,
            cursor,
            m,
        })
    }

    /// The wanted events of a lane that have not been sent, oldest first.
    fn pending_in(&self, lane: Lane) -> Vec<Rated<'a>> {
        let (notify, facts) = (self.notify, self.m.facts);
        let passed = |lane| {
            facts
                .delivery_cursors
                .get(&(notify.name.clone(), lane))
                .map_or(0, |c| c.up_to)
        };
        let (own, usual) = (passed(lane), passed(Lane::Usual));
        // A syslog channel uses one lane, to keep all events in order.
        let is_urgent = |r: &Rated<'_>| r.is_urgent && !notify.is_line_stream();
        let is_about_itself = |r: &Rated<'_>| match r.event.what.typed() {
            Some(TypedEvent::Dropped { channel, .. }) => channel == notify.name,
            Some(TypedEvent::Condition(note)) if !notify.is_line_stream() => {
                (note.kind, note.subject) == (ConditionKind::ChannelFailed, &notify.name)
            }
            _ => false,
        };
        // The audit log has one mark for all events that have expired.
        let expired = facts.events.last_seq() - facts.events.len() as u64;
        let own = if notify.receives_audit_log() {
            own.max(expired)
        } else {
            own
        };
        let wanted = rated(facts).filter(|r| r.event.seq > own && r.is_wanted_by(notify));
        let mut wanted: Vec<Rated<'a>> = wanted.collect();
        // To people, CRITICAL means an outage. Programs keep the event's released severity.
        if notify.is_read_by_people() {
            for alarm in wanted.iter_mut().filter(|r| r.is_flapping_alarm()) {
                alarm.severity = Severity::Warning;
            }
        }
        let urgent = wanted.iter().filter(|r| is_urgent(r));
        let last_urgent: BTreeMap<_, _> = urgent
            .filter_map(|r| Some((r.change?.key(), r.event.seq)))
            .collect();
        wanted.retain(|r| {
            let is_superseded = || {
                r.change
                    .is_some_and(|c| last_urgent.get(&c.key()) > Some(&r.event.seq))
            };
            let belongs = match lane {
                // In the stored cursors of release 0.2.0, only the usual lane has passed a sent failover.
                Lane::Urgent => is_urgent(r) && !(r.is_failover() && r.event.seq <= usual),
                Lane::Usual => !is_urgent(r) && !is_superseded(),
            };
            belongs && !is_about_itself(r)
        });
        wanted
    }

    /// The last event that this lane may pass. The usual lane stops before a pending failover, which
    /// would otherwise count as sent, and before a pending urgent change of a condition.
    fn horizon(&self) -> u64 {
        let urgent = match self.key.1 {
            Lane::Usual => self.pending_in(Lane::Urgent),
            Lane::Urgent => Vec::new(),
        };
        let first = urgent
            .iter()
            .find(|r| r.is_failover() || r.change.is_some());
        first.map_or(self.m.facts.events.last_seq(), |r| r.event.seq - 1)
    }

    /// The number of events that were evicted before the cursor reached them.
    fn evicted(&self) -> u64 {
        let first = self.m.facts.events.kept().next();
        first.map_or(0, |first| first.seq.saturating_sub(self.cursor.up_to + 1))
    }

    /// Whether the receiver may close an alert. Email closes none, and its attempts can take minutes.
    const fn tracks_alerts(&self) -> bool {
        !matches!(self.notify.to, Destination::Mail { .. })
    }

    fn rate(&self) -> Option<Rate> {
        self.notify.at_most.filter(|_| self.key.1 == Lane::Usual)
    }

    /// A limit that the user chose may protect a paid gateway, so only the default one makes
    /// exceptions for new problems and drills.
    fn has_default_rate(&self) -> bool {
        self.rate() == Some(NotifyChannel::DEFAULT_RATE_LIMIT)
    }

    /// The rule that is in force, whether or not any event waits.
    pub(super) fn rule(&self) -> Option<Restriction> {
        let (cursor, m) = (self.cursor, self.m);
        if self.key.1 == Lane::Urgent || self.notify.is_line_stream() {
            return None;
        }
        if let Some(hours) = &self.notify.hours
            && (m.minute)(&hours.zone).is_some_and(|minute| !hours.has(minute))
        {
            return Some(Restriction::Hours(hours.clone()));
        }
        let rate = self.rate()?;
        (cursor.counts(rate, m.wall) && cursor.counted >= rate.count)
            .then(|| Restriction::RateLimit(cursor.counted_since + rate.per))
    }

    /// Says which rule holds back the `pending` events, if one does.
    fn restriction(&self, pending: &[Rated<'_>]) -> Option<Restriction> {
        let is_loss = |r: &Rated<'_>| {
            let kinds = [ConditionKind::NodeDown, ConditionKind::RedundancyLost];
            r.severity >= Severity::Warning && r.change.is_some_and(|c| kinds.contains(&c.kind))
        };
        let rule = self.rule()?;
        let is_exempt = matches!(rule, Restriction::RateLimit(_))
            && (pending.iter().any(is_loss)
                || (self.has_default_rate()
                    && has_news(self.notify, self.cursor, pending, self.m)));
        (!is_exempt).then_some(rule)
    }

    /// The rule that holds back events which no message has claimed.
    pub(super) fn held(&self) -> Option<Restriction> {
        // Every status asks, so an unrestricted channel must not cost a pass over the events.
        self.rule()?;
        let mut pending = self.pending_in(self.key.1);
        pending.retain(|r| self.cursor.taken.is_none_or(|t| r.event.seq > t.up_to));
        self.restriction(&pending).filter(|_| !pending.is_empty())
    }

    /// Whether the message that ends at `up_to` is free, because it reports only a drill.
    fn is_free(&self, up_to: u64) -> bool {
        if !self.has_default_rate() {
            return false;
        }

        let Some(step) = rated(self.m.facts).filter(|r| is_step(r.event)).last() else {
            return false;
        };
        let is_drill = |r: &Rated<'_>| {
            (r.is_during_drill || is_step(r.event)) && r.event.at <= step.event.at + DRILL_STEP_MAX
        };
        let mut events = self.pending_in(self.key.1);
        events.retain(|r| r.event.seq <= up_to);
        !events.is_empty() && events.iter().all(is_drill)
    }

    /// Advances the cursor past a delivered message.
    fn sent(&self, up_to: u64, audit_head: AuditHead) -> NotifyAction {
        let mut now = self
            .cursor
            .with(self.rate(), up_to, audit_head, self.m.wall);
        if self.is_free(up_to) {
            (now.counted_since, now.counted) = (self.cursor.counted_since, self.cursor.counted);
        }
        self.write(now)
    }

    /// Whether no more related events are expected.
    fn is_settled(&self, batch: &[Rated<'_>]) -> bool {
        if self.notify.is_read_by_people() {
            // An urgent message may account for these events too.
            let awaits_urgent = self.horizon() < self.m.facts.events.last_seq();
            if awaits_urgent || gathering::waits(self.notify, batch, self.m) {
                return false;
            }
        }
        let now = self.m.wall;
        let waited = |r: &Rated<'_>, time| now.saturating_since(r.event.at) >= time;
        // A condition has been debounced already, and its alert has a deadline.
        let is_condition = |r: &Rated<'_>| ConditionNote::of(&r.event.what).is_some();
        // The event may have been stamped by a node with a different clock.
        let is_ahead = batch.last().is_some_and(|r| r.event.at > now);
        let is_quiet = batch.last().is_some_and(|r| waited(r, BATCH_QUIET))
            || batch
                .iter()
                .any(|r| is_condition(r) && waited(r, BATCH_QUIET));
        self.key.1 == Lane::Urgent
            || self.notify.is_line_stream()
            || is_ahead
            || gathering::lead_event(batch).is_some_and(|r| waited(r, BATCH_WAIT_MAX))
            || (is_quiet && !self.m.awaits_condition)
    }

    fn write(&self, now: DeliveryCursor) -> NotifyAction {
        NotifyAction::Propose(NotifyStep {
            notify: self.key.0.clone(),
            lane: self.key.1,
            was: self.cursor.clone(),
            now,
        })
    }

    fn claim(&self, up_to: u64) -> NotifyAction {
        let node = self.m.me;
        self.write(DeliveryCursor {
            taken: Some(DeliveryClaim { node, up_to }),
            ..self.cursor.clone()
        })
    }

    /// Advances the cursor without counting a message.
    fn skip(&self, up_to: u64) -> NotifyAction {
        self.write(DeliveryCursor {
            up_to,
            taken: self.cursor.taken.filter(|t| t.up_to > up_to),
            ..self.cursor.clone()
        })
    }

    /// When the rate limit ends, if one more message reaches it.
    fn silent_until(&self) -> Option<Timestamp> {
        let (cursor, rate) = (self.cursor, self.rate()?);
        let after = cursor.with(Some(rate), cursor.up_to, cursor.audit_head, self.m.wall);
        (after.counted >= rate.count).then(|| after.counted_since + rate.per)
    }
}

/// The progress of an event that overtakes the claimed message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ahead {
    Sending,
    Sent,
    /// The lane sends it in its turn.
    Failed,
}

/// One node's unreplicated state of a lane.
#[derive(Debug, Default)]
pub(super) struct LaneState {
    /// The last event of the message that this node is sending, and when the attempt began.
    attempt: Option<(u64, Instant)>,
    /// A finished message that may not be committed yet. An unsent one has no audit head.
    done: Option<(u64, Option<AuditHead>)>,
    pub(super) backoff: Option<Backoff>,
    /// Another node's claim, since when it is known, and how long to wait for its result.
    waits: Option<(DeliveryClaim, Instant, Instant)>,
    /// The last event and the cursor when there was last nothing to send.
    nothing: Option<(u64, u64)>,
    /// By event number.
    ahead: BTreeMap<u64, Ahead>,
    /// The newest urgent event that has ended a backoff or been attempted.
    hurried: u64,
    /// The events per message since the receiver found one too large, until the queue is empty.
    events_max: Option<usize>,
    shortened: bool,
}

impl LaneState {
    /// Results are recorded whatever the `hold` is.
    pub(super) fn step(&mut self, lane: &LaneView<'_>, hold: Hold) -> Option<NotifyAction> {
        let (cursor, m) = (lane.cursor, lane.m);
        let report = |up_to, delivered| {
            let key = lane.key.clone();
            NotifyAction::Report {
                key,
                up_to,
                delivered,
            }
        };
        self.ahead.retain(|seq, _| *seq > cursor.up_to);
        self.done = self.done.filter(|(up_to, _)| cursor.up_to < *up_to);
        // The claim lasts while an event overtakes it, so that the next leader waits for that too.
        let keeps_claim = lane.tracks_alerts() && self.is_overtaking();
        if let Some((up_to, audit_head)) = self.done {
            if keeps_claim {
                return (m.leads && hold != Hold::Everything)
                    .then(|| self.overtake(lane, up_to, Instant::ZERO))?;
            }
            return Some(match audit_head {
                _ if !m.leads => report(up_to, Some(audit_head.unwrap_or(cursor.audit_head))),
                Some(audit_head) => lane.sent(up_to, audit_head),
                None => lane.skip(up_to),
            });
        }
        if !m.leads {
            (self.backoff, self.waits, self.nothing) = (None, None, None);
            let abandoned = cursor
                .taken
                .filter(|t| t.node == m.me && self.attempt.is_none() && !keeps_claim);
            return abandoned.map(|taken| report(taken.up_to, None));
        }
        // The urgent lane's wait counts from here, also while this lane is held.
        if let Some(taken) = cursor.taken.filter(|taken| taken.node != m.me) {
            let known = self.waits.filter(|(known, ..)| *known == taken);
            self.waits = known.or(Some((taken, m.now, m.now + CLAIM_TIMEOUT)));
        }
        let is_untried = |r: &Rated<'_>| {
            r.is_urgent && r.event.seq > self.hurried && !self.ahead.contains_key(&r.event.seq)
        };
        let is_held = match hold {
            Hold::Nothing => false,
            Hold::Routine => !self.pending(lane).iter().any(is_untried),
            Hold::Everything => true,
        };
        if is_held {
            return None;
        }
        match (self.attempt, cursor.taken) {
            (Some((up_to, since)), _) => self.overtake(lane, up_to, since),
            (None, Some(taken)) if taken.node == m.me => self.send(lane, taken.up_to),
            (None, Some(taken)) => {
                let (_, since, until) = self.waits?;
                let is_gone =
                    m.lost.contains(&taken.node) || !m.facts.members.contains_key(&taken.node);
                match is_gone || until <= m.now {
                    true => Some(lane.claim(taken.up_to)),
                    false => self.overtake(lane, taken.up_to, since),
                }
            }
            (None, None) => self.due(lane),
        }
    }

    /// Whether this lane's message, on this node or on a former leader, could reach the receiver after
    /// the urgent lane's next message and contradict it.
    pub(super) fn could_contradict_urgent(&self, lane: &LaneView<'_>) -> bool {
        let m = lane.m;
        let is_awaited = |taken: &DeliveryClaim| {
            let known = self.waits.filter(|(known, ..)| known == taken);
            taken.node != m.me && known.is_none_or(|(_, since, _)| m.now < since + IN_FLIGHT_MAX)
        };
        let elsewhere = lane.cursor.taken.filter(is_awaited).map(|t| t.up_to);
        let up_to = self.attempt.map(|(up_to, _)| up_to).or(elsewhere);
        up_to
            .filter(|_| m.leads && lane.tracks_alerts())
            .is_some_and(|up_to| {
                let sent = rated(m.facts)
                    .filter(|r| (lane.cursor.up_to + 1..=up_to).contains(&r.event.seq));
                let sent: BTreeSet<_> = sent.filter_map(|r| Some(r.change?.key())).collect();
                let mut urgent = lane.pending_in(Lane::Urgent).into_iter();
                urgent.any(|r| r.change.is_some_and(|c| sent.contains(&c.key())))
            })
    }

    /// The events that the lane has yet to send.
    fn pending<'a>(&self, lane: &LaneView<'a>) -> Vec<Rated<'a>> {
        let unsent = |r: &Rated<'_>| self.ahead.get(&r.event.seq) != Some(&Ahead::Sent);
        lane.pending_in(lane.key.1)
            .into_iter()
            .filter(unsent)
            .collect()
    }

    /// The last event of the next message: as many as fit, before any that is under way.
    fn message_end(&self, lane: &LaneView<'_>, pending: &[Rated<'_>]) -> Option<u64> {
        let lines = lane.notify.is_line_stream().then_some(LINES_MAX);
        let most = self.events_max.or(lines).unwrap_or(usize::MAX);
        let numbers = pending.iter().map(|r| r.event.seq).take(most);
        numbers
            .take_while(|seq| self.ahead.get(seq) != Some(&Ahead::Sending))
            .last()
    }

    /// The next claim, if one is due.
    fn due(&mut self, lane: &LaneView<'_>) -> Option<NotifyAction> {
        let (last, passed) = (lane.m.facts.events.last_seq(), lane.cursor.up_to);
        if self.nothing == Some((last, passed)) {
            return None;
        }
        let horizon = lane.horizon();
        let mut pending = self.pending(lane);
        pending.retain(|r| r.event.seq <= horizon);
        if !pending.is_empty() {
            let is_due = lane.is_settled(&pending) && lane.restriction(&pending).is_none();
            let end = self.message_end(lane, &pending).filter(|_| is_due);
            return end.map(|up_to| lane.claim(up_to));
        }
        if horizon < last {
            return None;
        }
        if lane.evicted() > 0 {
            return Some(lane.claim(last));
        }
        self.events_max = None;
        // The next leader does not know which events overtook.
        if last.saturating_sub(passed) >= SKIP_BATCH || !self.ahead.is_empty() {
            return Some(lane.skip(last));
        }
        self.nothing = Some((last, passed));
        None
    }

    /// The next attempt under this node's claim, or a change of that claim.
    fn send(&mut self, lane: &LaneView<'_>, up_to: u64) -> Option<NotifyAction> {
        let mut pending = self.pending(lane);
        let urgent = pending
            .iter()
            .rfind(|r| r.is_urgent)
            .map_or(0, |r| r.event.seq);
        let end = self.message_end(lane, &pending).unwrap_or(up_to);
        // A failing message takes newer urgent events along, and a large one is split.
        let grows = self.backoff.is_some() && urgent > up_to && end > up_to;
        let shrinks = self.events_max.is_some()
            && pending
                .iter()
                .any(|r| (end + 1..=up_to).contains(&r.event.seq));
        if grows || shrinks {
            return Some(lane.claim(end));
        }
        let has_news = urgent > self.hurried;
        if !has_news && self.backoff.as_ref().is_some_and(|b| b.again > lane.m.now) {
            return None;
        }
        // An event that came just after the claim is not in this message and keeps its attempt.
        self.hurried = self.hurried.max(match self.backoff {
            Some(_) => urgent,
            None => urgent.min(up_to),
        });
        pending.retain(|r| r.event.seq <= up_to);
        let forgotten = lane.evicted();
        if pending.is_empty() && forgotten == 0 {
            self.backoff = None;
            return Some(lane.skip(up_to));
        }
        self.attempt = Some((up_to, lane.m.now));
        let events = pending.iter().map(Outgoing::of).collect();
        Some(NotifyAction::Send(DeliveryAttempt {
            up_to,
            forgotten,
            audit_head: lane.cursor.audit_head,
            silent_until: lane.silent_until().filter(|_| !lane.is_free(up_to)),
            shortened: self.shortened,
            ..DeliveryAttempt::new(lane.key.clone(), Route::Claimed, events)
        }))
    }

    /// Sends new urgent events while the message up to `claimed` has been under way `since` then.
    fn overtake(
        &mut self,
        lane: &LaneView<'_>,
        claimed: u64,
        since: Instant,
    ) -> Option<NotifyAction> {
        let sending = self.ahead.values().filter(|a| **a == Ahead::Sending);
        if lane.m.now.saturating_since(since) < OVERTAKE_AFTER
            || sending.count() >= AHEAD_MAX
            || lane.notify.receives_audit_log()
        {
            return None;
        }
        // Only the node with the claim sends conditions, because no other knows what is under way.
        let holds_changes = lane.tracks_alerts()
            && lane.m.now < since + IN_FLIGHT_MAX
            && lane.cursor.taken.is_some_and(|t| t.node != lane.m.me);
        let (mut new, mut behind) = (self.pending(lane), BTreeSet::new());
        new.retain(|r| {
            let key = r.change.map(|c| c.key());
            let overtakes = r.is_urgent
                && r.event.seq > claimed
                && !(holds_changes && r.change.is_some())
                && !self.ahead.contains_key(&r.event.seq)
                && key.is_none_or(|key| !behind.contains(&key));
            behind.extend(key.filter(|_| !overtakes));
            overtakes
        });
        // An end alone is not urgent enough.
        if new.iter().all(|r| r.change.is_some_and(|c| c.has_ended)) {
            return None;
        }
        self.ahead
            .extend(new.iter().map(|r| (r.event.seq, Ahead::Sending)));
        let events = new.iter().map(Outgoing::of).collect();
        let attempt = DeliveryAttempt::new(lane.key.clone(), Route::Ahead, events);
        Some(NotifyAction::Send(attempt))
    }

    pub(super) fn ended(&mut self, attempt: &DeliveryAttempt, verdict: &Verdict) {
        if attempt.route == Route::Ahead {
            let state = match verdict {
                Verdict::Sent(_) | Verdict::Silent => Ahead::Sent,
                _ => Ahead::Failed,
            };
            return self
                .ahead
                .extend(attempt.events.iter().map(|e| (e.event.seq, state)));
        }
        if self
            .attempt
            .take_if(|(up_to, _)| *up_to == attempt.up_to)
            .is_none()
        {
            return;
        }
        match verdict {
            Verdict::Sent(audit_head) => {
                (self.done, self.shortened) = (Some((attempt.up_to, Some(*audit_head))), false)
            }
            Verdict::Dropped(_) | Verdict::Silent => {
                (self.done, self.shortened) = (Some((attempt.up_to, None)), false)
            }
            Verdict::Shrink if attempt.events.len() > 1 => {
                self.events_max = Some(attempt.events.len() / 2)
            }
            Verdict::Shrink => self.shortened = true,
            Verdict::Retry => {}
        }
    }

    pub(super) fn on_peer_result(
        &mut self,
        up_to: u64,
        delivered: Option<AuditHead>,
        now: Instant,
    ) {
        if delivered.is_some() {
            self.done = Some((up_to, delivered));
        } else if let Some((_, _, until)) = self.waits.as_mut().filter(|(t, ..)| t.up_to == up_to) {
            *until = now;
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.attempt.is_some() || self.done.is_some() || self.is_overtaking()
    }

    fn is_overtaking(&self) -> bool {
        self.ahead.values().any(|a| *a == Ahead::Sending)
    }

    /// The number of events that wait and the reason, if any wait.
    pub(super) fn waiting(&self, lane: &LaneView<'_>) -> Option<(usize, String)> {
        let pending = self.pending(lane);
        let first = pending.first()?.event.seq;
        let why = match (&self.backoff, lane.cursor.taken) {
            (Some(backoff), _) if self.attempt.is_none() => backoff.describe(lane.m),
            (_, Some(taken)) => {
                let node = lane.m.facts.node_name(taken.node);
                format!("{node} is sending, and the receiver has not replied yet")
            }
            _ => lane
                .restriction(&pending)
                .map(|rule| rule.to_string())
                .unwrap_or_else(|| match first > lane.horizon() {
                    true => "an urgent alert is sent first".to_owned(),
                    false => "related events are being collected".to_owned(),
                }),
        };
        Some((pending.len(), why))
    }
}
