//! Prepares the state that a recovery or restore carries into the next generation.
//!
//! This runs once, before the state is written to the new Raft log, and is no part of `apply`.

use crate::base::id::{Epoch, NodeId};
use crate::base::time::Timestamp;
use crate::model::check::HealthReason;
use crate::state::command::{Command, HealthChange};
use crate::state::failover_report::{FailoverSubject, FailoverTimeline, TimelineEntry};
use crate::state::{Facts, placement};
use std::sync::Arc;

/// How a new generation begins.
#[derive(Clone, Copy, Debug)]
pub struct NewGeneration<'a> {
    /// The name of its only member.
    pub node: &'a str,
    /// That member's new id.
    pub id: NodeId,
    /// The reason in the failover report.
    pub reason: &'a str,
    /// The time of the newest change in the carried state.
    pub data_from: Timestamp,
    pub now: Timestamp,
}

impl NewGeneration<'_> {
    /// Adds a failover report for the outage, and forgets which servers were up, so that the first
    /// failed check takes a server down. Also carries the hook rollouts over.
    pub fn prepare(&self, facts: &mut Facts) {
        self.carry_hook_turns(facts);
        Arc::make_mut(&mut facts.faults).end_all(self.data_from);
        Arc::make_mut(&mut facts.health).retain(|_, health| !health.up);
        let owner = facts.owner.as_ref().map(|h| facts.node_name(h.node));
        let subject = FailoverSubject::Owner {
            from: owner.unwrap_or_else(|| "unknown".to_owned()),
            to: self.node.to_owned(),
            // The epoch is not known until the agent starts.
            epoch: Epoch::default(),
            reason: self.reason.to_owned(),
        };
        let line = |at, text: &str| TimelineEntry {
            at,
            node: self.node.to_owned(),
            text: text.to_owned(),
        };
        let last_change = "last change that was kept; the outage began after it";
        let timeline = FailoverTimeline {
            began: self.now,
            lines: vec![
                line(self.data_from.min(self.now), last_change),
                line(self.now, self.reason),
            ],
            ..FailoverTimeline::default()
        };
        let reports = Arc::make_mut(&mut facts.failovers);
        reports.begin(self.now, subject);
        reports.set_timeline(reports.last, &timeline);
    }

    /// Ends the open turns, whose node ids are about to be banned. This node keeps its turns under
    /// its new id, and repeats an interrupted one, because the action may not have run.
    fn carry_hook_turns(&self, facts: &mut Facts) {
        let was = facts.member_named(self.node).map(|member| member.id);
        for turn in Arc::make_mut(&mut facts.hooks).values_mut() {
            if Some(turn.node) == was {
                turn.node = self.id;
                turn.again |= turn.ended.is_none();
            }
            turn.ended.get_or_insert(self.now);
        }
    }

    /// The command that marks the checked servers of all other nodes down. Those nodes are powered
    /// off, and their servers must pass a check before they get clients again.
    pub fn mark_servers_down(&self, facts: &Facts) -> Option<Command> {
        let elsewhere = placement::all(facts).filter(|place| {
            let node = place.server.node.as_deref();
            place.check().is_some() && node.is_some_and(|node| node != self.node)
        });
        let down = elsewhere.map(|place| HealthChange {
            server: place.id,
            up: false,
            warms: false,
            why: HealthReason::from_text("it has not been up since the recovery"),
        });
        let changes: Vec<HealthChange> = down.collect();
        (!changes.is_empty()).then_some(Command::Health(changes))
    }
}
