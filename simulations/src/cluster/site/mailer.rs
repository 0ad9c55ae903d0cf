//! Runs the product's notifier on each node, for an email channel with the default settings.

use super::machines::Trouble;
use super::{Site, mailbox, monitor, tamper};
use crate::cluster::machine::Running;
use crate::cluster::world::{node_now, wall_of};
use crate::cluster::{agent, scheduler};
use ha_api::status::simulated::Snapshot;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::control::conditions::{Change, Tracker};
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::notify::{
    DeliveryAttempt, Failure, FailureKind, Notifier, NotifyAction, NotifyContext, Receipt,
};
use ha_core::control::problem::Problem;
use ha_core::state::command::Command;
use ha_core::state::faults::Faults;
use ha_core::state::notify::{AuditHead, LaneKey, NotifyStep};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const CHANNEL: &str = r#"
[[notify]]
name = "mail"
mail = ["admin@example.org"]
mailer = "mail.example.org:25"
from = "ha@example.org"
"#;

/// As in the agent.
const EVERY: Duration = Duration::from_millis(500);
const COMMIT_WITHIN: Duration = Duration::from_secs(5);
/// How long the mail server takes to accept a message.
const SENDS_IN: Duration = Duration::from_millis(100);

/// What one process of an agent remembers.
#[derive(Default)]
pub(super) struct Memory {
    notifier: Notifier,
    lost: BTreeSet<NodeId>,
    faults: Arc<Faults>,
    awaits_condition: bool,
}

pub(super) struct Mailer<'a> {
    pub site: &'a Site,
    pub node: usize,
    pub running: &'a Running,
    pub tracker: &'a Mutex<Tracker>,
}

impl Mailer<'_> {
    pub async fn run(&self) {
        self.site.with(|m| m.mailers[self.node] = Memory::default());
        loop {
            let mut has_committed = false;
            for action in self.with_notifier(Notifier::step) {
                match action {
                    NotifyAction::Propose(step) => has_committed |= self.commit(step).await,
                    NotifyAction::Send(attempt) => self.send(attempt).await,
                    NotifyAction::Report {
                        key,
                        up_to,
                        delivered,
                    } => self.report(key, up_to, delivered),
                    NotifyAction::Test(_) => unreachable!("the channel has no periodic test"),
                }
            }
            if !has_committed {
                scheduler::sleep(EVERY).await;
            }
        }
    }

    /// Takes the result of a round of the tracker.
    pub fn follow(&self, tracker: &Tracker, changes: &[Change]) {
        let facts = self.running.consensus.facts();
        let lost = tracker
            .lost_nodes()
            .filter_map(|name| facts.member_named(name));
        self.site.with(|m| {
            let memory = &mut m.mailers[self.node];
            memory.lost = lost.map(|member| member.id).collect();
            memory.awaits_condition = tracker.awaits_condition(&facts);
            memory.faults = tracker.faults(&facts);
        });
        for change in changes {
            if let Change::Raise(alert) | Change::Resolve(alert) = change {
                self.with_notifier(|notifier, m| notifier.send_directly(alert.clone(), m));
            }
        }
    }

    pub fn with_notifier<T>(&self, f: impl FnOnce(&mut Notifier, &NotifyContext<'_>) -> T) -> T {
        let consensus = &self.running.consensus;
        let context = NotifyContext {
            now: node_now(),
            wall: wall_of(self.node),
            me: self.site.universe.id_of(self.node),
            leads: consensus.raft_status().role == RaftRole::Leader,
            facts: &consensus.facts(),
            faults: &self.site.with(|m| m.mailers[self.node].faults.clone()),
            lost: &self.site.with(|m| m.mailers[self.node].lost.clone()),
            awaits_condition: self.site.with(|m| m.mailers[self.node].awaits_condition),
            minute: &|_| None,
        };
        self.site
            .with(|m| f(&mut m.mailers[self.node].notifier, &context))
    }

    async fn commit(&self, step: NotifyStep) -> bool {
        let mut command = agent::stamped(self.running, Command::Notify(step));
        command.at = wall_of(self.node);
        let proposal = self.running.consensus.propose(command);
        matches!(
            tokio::time::timeout(COMMIT_WITHIN, proposal).await,
            Ok(Ok(Ok(_)))
        )
    }

    /// `None` on a follower that serves no clients.
    async fn problems(&self) -> Option<Vec<Problem>> {
        let site = self.site;
        let (now, wall) = (node_now(), wall_of(self.node));
        let answers = |other| site.universe.is_started(other) && site.reaches(self.node, other);
        let missing = site.nodes().filter(|n| *n != self.node && !answers(*n));
        let missing = BTreeSet::from_iter(missing.map(|node| site.universe.id_of(node)));
        let read = move |c: &Controller| {
            let (conditions, _) = monitor::observe_service(c, (now, wall))?;
            Some((conditions, Snapshot::of(c, now, missing)))
        };
        let (conditions, snapshot) = self.running.driver.ask(read).await??;
        Some(snapshot.problems(conditions, &lock(self.tracker), wall))
    }

    async fn send(&self, mut attempt: DeliveryAttempt) {
        let problems = self.problems().await;
        self.with_notifier(|notifier, m| notifier.brief(&mut attempt, problems.as_deref(), m));
        tamper::mail(self.site.universe.planted, &mut attempt);
        let outcome = if attempt.is_silent() {
            Ok(Receipt::default())
        } else if can_send(self.site, self.node) {
            mailbox::receive(
                self.site,
                self.node,
                &attempt,
                &problems.unwrap_or_default(),
            );
            scheduler::sleep(SENDS_IN).await;
            Ok(Receipt::default())
        } else {
            Err(Failure {
                kind: FailureKind::Temporary { retry_after: None },
                why: "the mail server is unreachable".to_owned(),
            })
        };
        self.with_notifier(|notifier, m| notifier.ended(&attempt, outcome, m));
    }

    fn report(&self, key: LaneKey, up_to: u64, delivered: Option<AuditHead>) {
        let site = self.site;
        if let Some((leader, _)) = site.universe.leader()
            && can_send(site, self.node)
            && site.machine(leader, |m| m.is_heard())
        {
            let now = ha_core::base::time::Instant(scheduler::clock_of(leader));
            site.with(|m| {
                m.mailers[leader]
                    .notifier
                    .on_peer_result(key, up_to, delivered, now)
            });
        }
    }
}

/// Whether the node's agent can reach the mail server.
pub(super) fn can_send(site: &Site, node: usize) -> bool {
    site.universe.is_started(node)
        && site.machine(node, |m| m.is_heard() && !m.has(Trouble::NoSourcePorts))
}
