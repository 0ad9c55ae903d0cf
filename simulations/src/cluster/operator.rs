//! A user who drains nodes and changes the configuration during the faults.
//!
//! Like `ha-cli`, it retries under one request ID ([`RequestRetry`]) with the version that it last
//! saw. An abandoned attempt may still arrive after a later command.

use super::agent::stamped;
use super::configuration;
use super::invariants::ideal::{RegisterKey, Value};
use super::invariants::once::Change;
use super::machine::Running;
use super::plan::Theme;
use super::planted::Planted;
use super::scheduler::{self, WORLD, world_now};
use super::trace;
use super::universe::Universe;
use super::world::wall_of;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::{Event, HandoverReason};
use ha_core::model::{AdminState, StickyPolicy};
use ha_core::state::Facts;
use ha_core::state::command::{
    AdminChange, AdminTarget, Command, CommandResult, Outcome, Rejection, StampedCommand,
};
use ha_core::state::request::{AttemptFailure, Request, RequestId, RequestRetry, RetryDecision};
use ha_node::consensus::ProposeError;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// How long the user waits for an answer in total.
const PATIENCE: Duration = Duration::from_secs(2);
const ATTEMPT_MS: u64 = 600;
const AGAIN_AFTER_MS: u64 = 100;
/// Attempts per thousand that are delayed, as by a paused node.
const HELD_UP: u64 = 150;

/// Issues one command at a time until the faults end.
pub fn start(universe: &Arc<Universe>) {
    let universe = universe.clone();
    let drains = universe.theme == Theme::Draining;
    scheduler::spawn_on(WORLD, async move {
        loop {
            scheduler::world_ms(if drains {
                scheduler::between(1000, 9000)
            } else {
                scheduler::between(800, 4000)
            })
            .await;
            let desk = universe.command_lock.lock().await;
            if universe.is_calm() {
                return;
            }
            give_order(&universe).await;
            drop(desk);
        }
    });
}

/// Sets every node to ready, and returns whether all commands were answered.
pub async fn make_ready(universe: &Arc<Universe>) -> bool {
    let _desk = universe.command_lock.lock().await;
    let mut answered = true;
    for node in 1..=universe.size() {
        answered &= order(universe, |u, facts| {
            Some(set_admin(u, facts, node, AdminState::Ready))
        })
        .await;
    }
    answered
}

async fn give_order(universe: &Arc<Universe>) {
    let node = 1 + scheduler::below(universe.size() as u64) as usize;
    let what = if universe.theme == Theme::Draining {
        [0, 0, 0, 2][scheduler::below(4) as usize]
    } else {
        scheduler::below(9)
    };
    let state = match what {
        0 => Some(AdminState::Drain),
        1 => Some(AdminState::Maintenance),
        2..=5 => Some(AdminState::Ready),
        _ => None,
    };
    order(universe, |u, facts| match (state, what) {
        (Some(state), _) => Some(set_admin(u, facts, node, state)),
        (None, 6) => roll_back(facts),
        (None, _) => Some(configure(u, facts)),
    })
    .await;
}

struct Intent {
    subject: RegisterKey,
    value: Value,
    /// The version that the command is based on.
    expect: u64,
    command: Command,
}

fn configure(universe: &Universe, facts: &Facts) -> Intent {
    let (config, text) = configuration::of(universe, 1 + scheduler::below(20));
    Intent {
        subject: RegisterKey::Configuration,
        value: Value::Text(text.clone()),
        expect: facts.config_version,
        command: Command::Configure {
            config,
            text,
            expect: Some(facts.config_version),
        },
    }
}

/// Returns `None` if there is no earlier configuration.
fn roll_back(facts: &Facts) -> Option<Intent> {
    let before = facts.history.iter().rev().nth(1)?;
    Some(Intent {
        subject: RegisterKey::Configuration,
        value: Value::Text(before.text.clone()),
        expect: facts.config_version,
        command: Command::Rollback {
            version: None,
            expect: Some(facts.config_version),
        },
    })
}

fn set_admin(universe: &Universe, facts: &Facts, node: usize, state: AdminState) -> Intent {
    let sticky = if scheduler::happens(500) {
        StickyPolicy::Honour
    } else {
        StickyPolicy::Move
    };
    let drains = state == AdminState::Drain;
    let deadline = (drains && scheduler::happens(500))
        .then(|| Timestamp(wall_of(WORLD).0 + scheduler::between(1000, 6000)));
    let then = (drains && scheduler::happens(500)).then_some(AdminState::Maintenance);
    let order = AdminChange {
        state,
        sticky,
        deadline,
        then,
        reason: String::new(),
        ..AdminChange::default()
    };
    let id = universe.id_of(node);
    let target = AdminTarget::Node(id);
    let expect = facts.order_of(&target);
    Intent {
        subject: RegisterKey::Node(id),
        value: Value::Order(order.clone()),
        expect,
        command: Command::SetAdmin {
            target,
            order,
            force: node.is_multiple_of(2),
            expect: Some(expect),
        },
    }
}

/// Waits for a task and aborts it on timeout, so that it cannot propose anything later.
pub async fn within_patience<T>(asked: JoinHandle<T>) -> Option<T> {
    let abort = asked.abort_handle();
    let answer = tokio::time::timeout(PATIENCE, asked).await;
    abort.abort();
    answer.ok()?.ok()
}

/// Issues a command based on the leader's state, with retries. Returns whether it was answered.
async fn order(
    universe: &Arc<Universe>,
    intent: impl FnOnce(&Universe, &Facts) -> Option<Intent>,
) -> bool {
    let Some((leader, running)) = universe.leader() else {
        return false;
    };
    let Some(intent) = intent(universe, &running.consensus.facts()) else {
        return true;
    };
    let bits = u128::from(scheduler::draw()) << 64 | u128::from(scheduler::draw());
    let id = RequestId(bits.to_be_bytes());
    universe.with(|s| {
        s.invariants
            .ideal
            .on_given(intent.subject, intent.value.clone())
    });
    let drains_leader = intent.subject == RegisterKey::Node(universe.id_of(leader))
        && matches!(&intent.value, Value::Order(order) if order.state == AdminState::Drain);
    let (answer, attempts) = ask(universe, id, &intent).await;
    if universe.planted == Planted::DrainMovesAddress && drains_leader {
        running.driver.send(Event::MoveLeader {
            to: None,
            reason: HandoverReason::Operator("the bug".to_owned()),
        });
    }
    let reported = match &answer {
        Ok(Ok(outcome)) => format!("done: {outcome:?}"),
        Ok(Err(why)) => format!("refused: {why}"),
        Err(next) => format!("{next:?}"),
    };
    let what = describe(universe, &intent);
    trace::note(&format!(
        "operator: {what}: {reported} after {attempts} attempts"
    ));
    universe.with(|s| {
        let (ideal, now) = (&mut s.invariants.ideal, world_now());
        let (subject, value) = (intent.subject, &intent.value);
        match &answer {
            // Nothing changed, so commands in doubt may still apply.
            Ok(Ok(Outcome::Configured(version))) if *version == intent.expect => {
                ideal.on_answered(now, subject, value, false);
            }
            Ok(Ok(_)) => ideal.on_answered(now, subject, value, true),
            Ok(Err(Rejection::AskedTooLongAgo))
            | Err(RetryDecision::InDoubt | RetryDecision::Again) => {}
            Ok(Err(_)) | Err(RetryDecision::NotDone) => {
                ideal.on_answered(now, subject, value, false)
            }
        }
        match &answer {
            Ok(Ok(_)) => s.counts.add("user commands done"),
            Err(RetryDecision::InDoubt) => s.counts.add("user commands in doubt"),
            _ => {}
        }
        if attempts > 1 {
            s.counts.add("user commands retried");
        }
    });
    answer.is_ok()
}

fn describe(universe: &Universe, intent: &Intent) -> String {
    let (Value::Order(order), RegisterKey::Node(id)) = (&intent.value, intent.subject) else {
        return format!("a configuration after version {}", intent.expect);
    };
    let node = (1..=universe.size())
        .find(|n| universe.id_of(*n) == id)
        .unwrap_or_default();
    format!(
        "node-{node} {:?} until {:?}, then {:?}, based on version {}",
        order.state, order.deadline, order.then, intent.expect
    )
}

/// Retries as `ha-cli` does. Also returns the number of attempts.
async fn ask(
    universe: &Arc<Universe>,
    id: RequestId,
    intent: &Intent,
) -> (Result<CommandResult, RetryDecision>, u32) {
    // Some users do not retry.
    let patience = if scheduler::happens(200) {
        Duration::ZERO
    } else {
        PATIENCE
    };
    let mut asking = RequestRetry::new(id, Instant(world_now()), patience);
    for attempt in 1.. {
        let (send, receive) = oneshot::channel();
        let age = asking.age(Instant(world_now()));
        let change = Change {
            id,
            subject: intent.subject,
            expect: intent.expect,
        };
        let (whole, command) = (universe.clone(), intent.command.clone());
        scheduler::spawn_on(WORLD, async move {
            if scheduler::happens(HELD_UP) {
                scheduler::world_ms(scheduler::between(500, 6000)).await;
            }
            send.send(whole.deliver(change, age, command).await).ok();
        });
        let silence = tokio::select! {
            biased;
            answer = receive => match answer {
                Ok(Ok(answer)) => return (Ok(answer), attempt),
                Ok(Err(silence)) => silence,
                Err(_) => AttemptFailure::Unknown,
            },
            () = scheduler::world_ms(ATTEMPT_MS) => AttemptFailure::Unknown,
        };
        match asking.on_no_response(Instant(world_now()), silence) {
            RetryDecision::Again => scheduler::world_ms(AGAIN_AFTER_MS).await,
            over => return (Err(over), attempt),
        }
    }
    unreachable!("the retries time out");
}

impl Universe {
    /// Delivers one attempt to the leader.
    async fn deliver(
        self: &Arc<Self>,
        change: Change,
        age: Duration,
        command: Command,
    ) -> Result<CommandResult, AttemptFailure> {
        let Some((at, leader)) = self.leader() else {
            return Err(AttemptFailure::NothingDone);
        };
        if self.planted == Planted::OrderOnOneNode && matches!(command, Command::SetAdmin { .. }) {
            return Ok(Ok(Outcome::Done));
        }
        let stamped = self.attempt(stamped(&leader, command), change.id, age);
        let asked = scheduler::spawn_on(at, async move { leader.consensus.propose(stamped).await });
        let answer = match asked.await {
            Ok(Ok(answer)) => answer,
            Ok(Err(ProposeError::NotLeader(_) | ProposeError::NotYet(_))) => {
                self.with(|s| s.counts.add("commands refused by the leader"));
                return Err(AttemptFailure::NothingDone);
            }
            Ok(Err(_)) | Err(_) => return Err(AttemptFailure::Unknown),
        };
        self.with(|s| {
            let outcome = s.invariants.once.on_answer(change, &answer);
            s.check(outcome);
        });
        Ok(answer)
    }

    fn attempt(&self, stamped: StampedCommand, id: RequestId, age: Duration) -> StampedCommand {
        let age = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
        let mut attempt = StampedCommand {
            request: Some(Request {
                id,
                asked: Timestamp(stamped.at.0.saturating_sub(age)),
            }),
            ..stamped
        };
        match (self.planted, &mut attempt.command) {
            (Planted::RequestsForgotten, _) => attempt.request = None,
            (
                Planted::ExpectedUnchecked,
                Command::Configure { expect, .. }
                | Command::Rollback { expect, .. }
                | Command::SetAdmin { expect, .. },
            ) => *expect = None,
            _ => {}
        }
        attempt
    }

    /// Submits a membership command to the cluster and the model. `None` means no answer.
    pub async fn submit_membership(
        &self,
        subject: RegisterKey,
        value: Value,
        leader: &Running,
        command: Command,
    ) -> Option<CommandResult> {
        let ticket = self.with(|s| {
            if let Command::RemoveMember(member) = &command {
                s.invariants.once.on_given_up(*member);
            }
            s.invariants.ideal.on_given(subject, value.clone())
        });
        let answer = leader
            .consensus
            .propose(stamped(leader, command))
            .await
            .ok()?;
        self.with(|s| {
            s.invariants
                .ideal
                .on_answer_to(ticket, world_now(), subject, &value, answer.is_ok())
        });
        Some(answer)
    }
}
