//! Delivers notifications. `ha_core::control::notify` decides what to send and when.

mod attempts;
mod lead;
mod message;
mod sources;

pub(crate) use sources::Sources;

use crate::conditions::ConditionWatch;
use crate::context::{Context, internal_command};
use crate::error::RequestError;
use crate::member_client::{MemberClient, Members, channel_pool};
use crate::permissions::{Caller, Permission, authorize};
use crate::trust::secrets::open_secret;
use attempts::{AttemptLog, RunningTest};
use ha_config::zone::minute_of_day;
use ha_core::base::sync::lock;
use ha_core::base::units::millis;
use ha_core::control::conditions::Condition;
use ha_core::control::notify::{
    ATTEMPT_TIMEOUT, CLAIM_TIMEOUT, DeliveryAttempt, Failure, FailureKind, Notifier, NotifyAction,
    NotifyContext, Receipt,
};
use ha_core::model::{Destination, EventFilter, NotifyChannel};
use ha_core::state::command::Command;
use ha_core::state::events::typed::TypedEvent;
use ha_core::state::notify::{AuditHead, Lane, LaneKey, NotifyStep};
use ha_core::state::trust::Digest;
use ha_node_transport::pool::ChannelPool;
use ha_notify::{Delivered, DeliveryError, Message, SEND_MAX, Sender};
use ha_proto::control as pb;
use sources::SOURCE_WITHIN;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Poll interval for pending notifications.
const EVERY: Duration = Duration::from_millis(500);
/// How long shutdown waits for deliveries in flight, and how often it polls.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(2);
const SHUTDOWN_POLL: Duration = Duration::from_millis(50);
/// Commit timeout for delivery progress.
const COMMIT_WITHIN: Duration = Duration::from_secs(5);
/// Timeout for reporting a delivery to the leader.
const REPORT_WITHIN: Duration = Duration::from_secs(1);

// A claim must outlast its attempt, or a slow receiver would get a second copy.
const _: () =
    assert!(CLAIM_TIMEOUT.as_millis() > SEND_MAX.as_millis() + 2 * SOURCE_WITHIN.as_millis());

#[derive(Clone, Copy)]
enum Purpose {
    Delivery,
    ManualTest,
    PeriodicTest,
}

/// The delivery state of the notification channels.
pub(crate) struct Notifications {
    cx: Arc<Context>,
    condition_watch: Arc<ConditionWatch>,
    notifier: Mutex<Notifier>,
    attempts: Mutex<AttemptLog>,
    members: Members,
}

impl Notifications {
    pub(crate) fn new(cx: Arc<Context>, condition_watch: Arc<ConditionWatch>) -> Self {
        Notifications {
            notifier: Mutex::default(),
            attempts: Mutex::default(),
            members: Members::new(cx.clone()),
            condition_watch,
            cx,
        }
    }

    /// Runs `f` with the notifier locked.
    pub fn with_notifier<T>(&self, f: impl FnOnce(&mut Notifier, &NotifyContext<'_>) -> T) -> T {
        let facts = self.cx.consensus.facts();
        let wall = self.cx.env.clock.wall();
        let moment = NotifyContext {
            now: self.cx.env.clock.now(),
            wall,
            me: self.cx.member.id,
            leads: self.cx.is_leader(),
            facts: &facts,
            faults: &self.condition_watch.faults(&facts),
            lost: &self.condition_watch.lost_nodes(&facts),
            awaits_condition: self.condition_watch.awaits_condition(&facts),
            minute: &|zone: &str| minute_of_day(zone, wall),
        };
        f(&mut lock(&self.notifier), &moment)
    }

    /// The channels that cannot deliver.
    pub(crate) fn conditions(&self) -> Vec<Condition> {
        lock(&self.notifier).conditions()
    }

    /// Sends an alert from this node, without the Raft log.
    pub(crate) fn send_directly(&self, alert: TypedEvent) {
        self.with_notifier(|notifier, moment| notifier.send_directly(alert, moment));
    }

    /// Makes one delivery attempt.
    async fn deliver(
        &self,
        attempt: &mut DeliveryAttempt,
        sources: &Sources,
    ) -> Result<Receipt, DeliveryError> {
        let facts = self.cx.consensus.facts();
        let mut notifies = facts.config.notifies.iter();
        let notify = notifies.find(|n| n.name == attempt.key.0);
        let gone = || DeliveryError::temporary("the channel is no longer configured".to_owned());
        let notify = notify.ok_or_else(gone)?;
        let (mut message, audit_head) =
            message::for_attempt(&self.cx, &self.condition_watch, &facts, notify, attempt);
        if notify.is_read_by_people() {
            let problems = sources.problems(attempt).await;
            self.with_notifier(|notifier, m| notifier.brief(attempt, problems.as_deref(), m));
            if attempt.is_silent() {
                return Ok(Receipt::default());
            }
            message.lead = sources.lead(attempt, &message.lines).await;
        } else if message::wants_advice(notify, attempt) {
            let problems = sources.problems(attempt).await;
            message::add_advice(&mut message.lines, &problems.unwrap_or_default());
        }
        let recipients = narrowed(notify, &attempt.only_to);
        let sent = self.send(&recipients, &message, Purpose::Delivery).await;
        self.remember(notify, &message, Purpose::Delivery, &sent);
        let delivered = sent?;
        let (channel, events) = (&notify.name, attempt.events.len());
        match delivered.warning() {
            None => tracing::info!(channel, events, "notification sent"),
            Some(error) => tracing::warn!(
                channel,
                events,
                error,
                "notification sent to only some recipients"
            ),
        }
        Ok(receipt(&recipients, delivered, audit_head))
    }

    async fn send(
        &self,
        notify: &NotifyChannel,
        message: &Message,
        purpose: Purpose,
    ) -> Result<Delivered, DeliveryError> {
        let cx = &self.cx;
        let secret = notify.secret.as_ref().map(|name| open_secret(cx, name));
        let secret = secret.transpose().map_err(DeliveryError::temporary)?;
        if let Destination::Action { name } = &notify.to {
            let variables = message.variables();
            let run = cx.actions.run(name, &variables, ATTEMPT_TIMEOUT);
            let why = match tokio::time::timeout(ATTEMPT_TIMEOUT, run).await {
                Ok(Ok(())) => return Ok(Delivered::default()),
                Ok(Err(why)) => format!("{}: {why}", cx.member.name),
                Err(_) => format!("no response within {ATTEMPT_TIMEOUT:?}"),
            };
            return Err(DeliveryError::temporary(why));
        }
        let proxy_secret = notify.options.proxy_secret.as_ref();
        let proxy_password = proxy_secret.map(|name| open_secret(cx, name)).transpose();
        let proxy_password = proxy_password.map_err(DeliveryError::temporary)?;
        let sender = Sender {
            address: cx.member.address,
            secret: secret.as_ref().map(|s| s.as_str()),
            proxy_password: proxy_password.as_ref().map(|s| s.as_str()),
        };
        match purpose {
            Purpose::Delivery | Purpose::ManualTest => {
                ha_notify::send(message, notify, sender).await
            }
            Purpose::PeriodicTest => ha_notify::probe(message, notify, sender).await,
        }
    }

    fn remember(
        &self,
        notify: &NotifyChannel,
        message: &Message,
        purpose: Purpose,
        sent: &Result<Delivered, DeliveryError>,
    ) {
        let attempt = pb::NotifyAttempt {
            is_accepted: sent.is_ok(),
            error: match sent {
                Ok(delivered) => delivered.warning().unwrap_or_default(),
                Err(error) => error.text.clone(),
            },
            ..self.without_result(notify, message, purpose)
        };
        self.record(notify, attempt);
    }

    fn without_result(
        &self,
        notify: &NotifyChannel,
        message: &Message,
        purpose: Purpose,
    ) -> pb::NotifyAttempt {
        pb::NotifyAttempt {
            channel: notify.name.clone(),
            at_ms: self.cx.env.clock.wall().0,
            node: self.cx.member.name.clone(),
            subject: message.subject(),
            is_test: !matches!(purpose, Purpose::Delivery),
            is_accepted: false,
            error: String::new(),
        }
    }

    fn record(&self, notify: &NotifyChannel, attempt: pb::NotifyAttempt) {
        let facts = self.cx.consensus.facts();
        let mut log = lock(&self.attempts);
        log.retain(&facts.config.notifies);
        log.record(&notify.to, attempt);
    }

    pub async fn attempts(
        &self,
        r: pb::NotifiesRequest,
    ) -> Result<pb::NotifyAttemptsReply, RequestError> {
        let mut all = self.attempts_of_node(r).await?;
        attempts::add_other_nodes(&self.cx, &self.members, &mut all).await;
        Ok(all)
    }

    pub async fn attempts_of_node(
        &self,
        _: pb::NotifiesRequest,
    ) -> Result<pb::NotifyAttemptsReply, RequestError> {
        let facts = self.cx.consensus.facts();
        let mut log = lock(&self.attempts);
        log.retain(&facts.config.notifies);
        Ok(pb::NotifyAttemptsReply {
            attempts: log.list(),
            silent: Vec::new(),
        })
    }

    pub async fn notifies(
        &self,
        _: pb::NotifiesRequest,
    ) -> Result<pb::NotifiesReply, RequestError> {
        let may_be_old = self.cx.staleness().await?;
        let notifies = self.with_notifier(|notifier, m| {
            let each = m.facts.config.notifies.iter().map(|n| {
                let queue = notifier.queue(n, m);
                let (severity, events) = match &n.wants {
                    EventFilter::From(least) => (least.word().to_owned(), Vec::new()),
                    EventFilter::Events(names) => (String::new(), names.clone()),
                };
                pb::NotifyInfo {
                    name: n.name.clone(),
                    to: n.to.redacted(),
                    waiting: queue.waiting as u64,
                    failed: queue.last_error,
                    waits_for: queue.waits_for,
                    dropped: queue.dropped,
                    last_dropped: queue.last_dropped,
                    severity,
                    events,
                    hours: n
                        .hours
                        .as_ref()
                        .map(ToString::to_string)
                        .unwrap_or_default(),
                    test_interval_ms: n.options.test_interval.map_or(0, millis),
                }
            });
            each.collect()
        });
        Ok(pb::NotifiesReply {
            may_be_old,
            notifies,
        })
    }

    pub async fn notify_test(
        &self,
        r: pb::NotifyTestRequest,
    ) -> Result<pb::NotifyTestReply, RequestError> {
        let facts = self.cx.consensus.facts();
        let mut notifies = facts.config.notifies.iter();
        let notify = notifies.find(|n| n.name == r.name).ok_or_else(|| {
            let channels = facts.config.notifies.iter();
            let names: Vec<&str> = channels.map(|n| n.name.as_str()).collect();
            let known = match names.as_slice() {
                [] => "no [[notify]] is configured".to_owned(),
                names => format!("use one of {}", names.join(", ")),
            };
            RequestError::not_found(format!("unknown notification channel {}: {known}", r.name))
        })?;
        let began = self.cx.env.clock.now();
        let message = message::for_test(&self.cx, &facts, notify, r.by);
        self.record(
            notify,
            self.without_result(notify, &message, Purpose::ManualTest),
        );
        let _running = RunningTest {
            log: &self.attempts,
            channel: &notify.name,
        };
        let sent = self.send(notify, &message, Purpose::ManualTest).await;
        self.remember(notify, &message, Purpose::ManualTest, &sent);
        let failed = match sent {
            Ok(delivered) => {
                let refused = delivered.warning();
                self.with_notifier(|notifier, m| {
                    notifier.tested(&notify.name, refused.clone(), m.now)
                });
                refused.unwrap_or_default()
            }
            Err(error) => error.text,
        };
        let took = self.cx.env.clock.now().saturating_since(began);
        Ok(pb::NotifyTestReply {
            to: notify.to.redacted(),
            node: self.cx.member.name.clone(),
            took_ms: millis(took),
            failed,
        })
    }

    /// Receives the result of a delivery that a previous leader started.
    pub fn notify_ended(
        &self,
        caller: &Caller,
        r: &pb::NotifyEndedRequest,
    ) -> Result<pb::NotifyEndedReply, RequestError> {
        authorize(caller, Permission::Member)?;
        let wrong = || RequestError::invalid_argument("invalid lane or hash");
        let lane = Lane::ALL.into_iter().find(|l| l.word() == r.lane);
        let key: LaneKey = (r.notify.clone(), lane.ok_or_else(wrong)?);
        let delivered = if r.told {
            let last = r.trail_last.as_slice().try_into().map_err(|_| wrong())?;
            let (lines, last) = (r.trail_lines, Digest(last));
            Some(AuditHead { lines, last })
        } else {
            None
        };
        let heard = self.with_notifier(|notifier, m| {
            let is_so = m.leads && m.facts.delivery_cursors.contains_key(&key);
            // Events that do not exist yet cannot have been delivered.
            let is_so = is_so && r.up_to <= m.facts.events.last_seq();
            is_so.then(|| notifier.on_peer_result(key, r.up_to, delivered, m.now))
        });
        heard.ok_or_else(|| RequestError::unavailable("the leader is changing: try again"))?;
        Ok(pb::NotifyEndedReply {})
    }
}

/// Carries out the notifier's decisions. Each delivery has its own task, so that a slow receiver
/// does not delay the others.
pub(crate) async fn run_notifier(service: Arc<Notifications>, sources: Sources) {
    let channels = channel_pool(&service.cx);
    loop {
        let mut goes_on = false;
        for step in service.with_notifier(|notifier, moment| notifier.step(moment)) {
            match step {
                NotifyAction::Propose(step) => goes_on |= commit_step(&service, step).await,
                NotifyAction::Send(attempt) => spawn_delivery(&service, attempt, sources.clone()),
                NotifyAction::Test(name) => {
                    let test = Box::pin(test_channel(service.clone(), name));
                    service.cx.env.tasks.spawn("notify", test);
                }
                NotifyAction::Report {
                    key,
                    up_to,
                    delivered,
                } => {
                    report(&service, &channels, key, up_to, delivered).await;
                }
            }
        }
        // A committed step may enable the next one at once.
        if !goes_on {
            service.cx.env.clock.rest(EVERY).await;
        }
    }
}

/// At shutdown, waits until the new leader knows the result of deliveries in flight. It would
/// otherwise send them again.
pub(crate) async fn finish_deliveries(service: &Notifications) {
    let ended = async {
        while service.with_notifier(|notifier, _| notifier.is_busy()) {
            service.cx.env.clock.sleep(SHUTDOWN_POLL).await;
        }
    };
    tokio::time::timeout(SHUTDOWN_WITHIN, ended).await.ok();
}

async fn commit_step(service: &Notifications, step: NotifyStep) -> bool {
    let stamped = internal_command(service.cx.env.clock.wall(), Command::Notify(step));
    let written = tokio::time::timeout(COMMIT_WITHIN, service.cx.consensus.propose(stamped)).await;
    let is_done = matches!(written, Ok(Ok(Ok(_))));
    if !is_done {
        tracing::debug!(?written, "notification progress not committed yet");
    }
    is_done
}

async fn test_channel(service: Arc<Notifications>, name: String) {
    let facts = service.cx.consensus.facts();
    let Some(notify) = facts.config.notifies.iter().find(|n| n.name == name) else {
        return;
    };
    let mut message = message::for_test(&service.cx, &facts, notify, String::new());
    for line in &mut message.lines {
        line.text = format!("periodic test of notification channel {name}: no action is needed");
    }
    let sent = service.send(notify, &message, Purpose::PeriodicTest).await;
    service.remember(notify, &message, Purpose::PeriodicTest, &sent);
    match &sent {
        Ok(_) => tracing::info!(channel = name, "periodic test passed"),
        Err(error) => tracing::warn!(channel = name, %error, "periodic test failed"),
    }
    let outcome = sent.map(drop).map_err(failure);
    service.with_notifier(|notifier, m| notifier.periodic_test_ended(notify, outcome, m));
}

fn spawn_delivery(service: &Arc<Notifications>, mut attempt: DeliveryAttempt, sources: Sources) {
    let (service, tasks) = (service.clone(), service.cx.env.tasks.clone());
    let notifier = async move {
        let outcome = service
            .deliver(&mut attempt, &sources)
            .await
            .map_err(failure);
        if let Err(failed) = &outcome {
            let (channel, events) = (&attempt.key.0, attempt.events.len());
            tracing::warn!(channel, events, error = failed.why, "notification failed");
        }
        let dropped =
            service.with_notifier(|notifier, moment| notifier.ended(&attempt, outcome, moment));
        if let Some(dropped) = dropped {
            tracing::error!("{}", dropped.display());
            // Two broken channels must not report each other for ever.
            let mut typed = attempt.events.iter().map(|e| e.event.what.typed());
            if !typed.all(|event| matches!(event, Some(TypedEvent::Dropped { .. }))) {
                service.cx.record(dropped).await;
            }
        }
    };
    tasks.spawn("notify", Box::pin(notifier));
}

/// The channel with the recipients `only_to`, unless that is empty.
fn narrowed(notify: &NotifyChannel, only_to: &[String]) -> NotifyChannel {
    let mut notify = notify.clone();
    if let Destination::Mail { to, .. } = &mut notify.to
        && !only_to.is_empty()
    {
        *to = only_to.to_vec();
    }
    notify
}

fn receipt(notify: &NotifyChannel, mut delivered: Delivered, audit_head: AuditHead) -> Receipt {
    let deferred = match &notify.to {
        Destination::Mail { to, .. } => delivered.take_deferred(to),
        _ => Vec::new(),
    };
    Receipt {
        audit_head,
        refused: delivered.warning(),
        deferred,
    }
}

fn failure(error: DeliveryError) -> Failure {
    let retry_after = error.retry_after;
    Failure {
        kind: match error.kind {
            ha_notify::FailureKind::Temporary => FailureKind::Temporary { retry_after },
            ha_notify::FailureKind::Permanent => FailureKind::Permanent,
            ha_notify::FailureKind::TooLarge => FailureKind::TooLarge,
            ha_notify::FailureKind::LoginRefused => FailureKind::LoginRefused,
        },
        why: error.text,
    }
}

/// Reports the result of a delivery to the current leader. A failed report is repeated later.
async fn report(
    service: &Notifications,
    channels: &ChannelPool,
    (notify, lane): LaneKey,
    up_to: u64,
    delivered: Option<AuditHead>,
) {
    let news = service.cx.consensus.raft_status();
    let leader = news.leader.filter(|l| *l != service.cx.member.id);
    let Some((leader, at)) = leader.and_then(|l| Some((l, news.addresses.get(&l)?))) else {
        return;
    };
    let Ok(client) = MemberClient::new(channels, leader, at) else {
        return;
    };
    let end = delivered.unwrap_or_default();
    let request = pb::NotifyEndedRequest {
        notify,
        lane: lane.word().to_owned(),
        up_to,
        told: delivered.is_some(),
        trail_lines: end.lines,
        trail_last: end.last.0.to_vec(),
    };
    let reply =
        client.call_within::<_, pb::NotifyEndedReply>("NotifyEnded", request, REPORT_WITHIN);
    if let Err(error) = reply.await {
        tracing::debug!(%error, "delivery result not reported to the leader");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_notify::Refusal;

    #[test]
    fn a_retry_goes_only_to_the_temporarily_refused_recipients() {
        let text = r#"[[notify]]
            name = "n"
            mail = ["ok@example.org", "Grey <grey@example.org>", "gone@example.org"]
            mailer = "m:25"
            from = "ha@example.org""#;
        let config = ha_config::parse_cluster("c", text).unwrap().config;
        let channel = &config.notifies[0];
        let refusal = |name: &str, is_permanent| Refusal {
            recipient: format!("{name}@example.org"),
            is_permanent,
            reply: String::new(),
        };
        let refused = vec![refusal("grey", false), refusal("gone", true)];
        let receipt = receipt(channel, Delivered { refused }, AuditHead::default());
        assert!(
            receipt
                .refused
                .unwrap()
                .contains("refused gone@example.org (")
        );
        let Destination::Mail { to, .. } = narrowed(channel, &receipt.deferred).to else {
            panic!("the channel is not an email channel");
        };
        assert_eq!(to, ["Grey <grey@example.org>"]);
        assert_eq!(narrowed(channel, &[]), *channel);
    }
}
