//! The replicated progress of hook rollouts.

use super::{Facts, plain};
use crate::base::id::NodeId;
use crate::base::time::Timestamp;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::stored_text;
use serde::Serialize;
use std::sync::Arc;

/// The latest turn of a hook's rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HookTurn {
    /// The start time in milliseconds. It exceeds every earlier turn, including forgotten ones.
    pub turn: u64,
    pub node: NodeId,
    pub since: Timestamp,
    /// `None` while the turn is in progress.
    pub ended: Option<Timestamp>,
    /// Why the rollout stopped, or empty.
    pub failed: String,
    /// The rollout resumes on the same node. Its file may be correct by now, but the steps after
    /// writing it may not have run.
    pub again: bool,
}

/// A step of a hook's rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum HookCommand {
    Begin {
        turn: u64,
        node: NodeId,
    },
    End {
        turn: u64,
        /// Why the rollout stops here. Empty if it continues.
        failed: String,
    },
    /// A user resumes a stopped rollout.
    GoOn,
}

/// The kind of hook events.
const KIND: &str = "hook";

impl Facts {
    pub(super) fn hook(
        &mut self,
        name: &str,
        order: &HookCommand,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let hook = self.config.hooks.iter().find(|h| h.name == name).cloned();
        let hook = hook.ok_or_else(|| Rejection::HookUnknown(name.to_owned()))?;
        let last = self.hooks.get(name).cloned();
        let owner = owner(name);
        let (turn, text) = match (order, last) {
            (HookCommand::Begin { turn, node }, last) => {
                let follows = last.as_ref().is_none_or(|l| l.ended.is_some());
                if !follows || *turn <= last.map_or(0, |l| l.turn) {
                    return Err(Rejection::TurnOver(name.to_owned()));
                }
                if !self.members.contains_key(node) {
                    return Err(Rejection::NodeUnknown(node.to_string()));
                }
                let purpose = format!("{owner} on {}", self.node_name(*node));
                // The lock outlasts the turn, whose end releases it.
                let who = if by.is_empty() { "ha-agent" } else { by };
                self.lock(&owner, &purpose, at + hook.wait * 2, at, who)?;
                let begun = HookTurn {
                    turn: *turn,
                    node: *node,
                    since: at,
                    ended: None,
                    failed: String::new(),
                    again: false,
                };
                let file = &hook.file;
                let text = stored_text::HOOK_STARTED.fill(&[&name, &self.node_name(*node), file]);
                (begun, text)
            }
            (HookCommand::End { turn, failed }, Some(open))
                if open.turn == *turn && open.ended.is_none() =>
            {
                self.unlock(&owner, at, by);
                let (node, failed) = (self.node_name(open.node), plain(failed));
                let text = if failed.is_empty() {
                    format!("{name}: {node} is done")
                } else {
                    format!("{name}: stopped at {node}: {failed}")
                };
                let ended = HookTurn {
                    ended: Some(at),
                    failed,
                    ..open
                };
                (ended, text)
            }
            (HookCommand::GoOn, Some(stands)) if !stands.failed.is_empty() => {
                let goes_on = HookTurn {
                    failed: String::new(),
                    again: true,
                    ..stands
                };
                (goes_on, stored_text::HOOK_RESUMED.fill(&[&name]))
            }
            _ => return Err(Rejection::TurnOver(name.to_owned())),
        };
        Arc::make_mut(&mut self.hooks).insert(name.to_owned(), turn);
        let kind = KIND.to_owned();
        self.event(at, EventKind::Note { kind, text }, by);
        Ok(Outcome::Done)
    }

    /// Drops the state of removed hooks and nodes.
    pub(super) fn prune_hooks(&mut self, at: Timestamp) {
        let members = self.members.clone();
        let gone = |turn: &HookTurn| turn.ended.is_none() && !members.contains_key(&turn.node);
        let config = self.config.clone();
        let is_known = |name: &String| config.hooks.iter().any(|h| h.name == *name);
        if self.hooks.iter().any(|(n, t)| !is_known(n) || gone(t)) {
            let mut hooks = self.hooks.as_ref().clone();
            for (name, turn) in &mut hooks {
                if turn.ended.is_none() && (!is_known(name) || gone(turn)) {
                    turn.ended = Some(at);
                    self.unlock(&owner(name), at, "");
                }
            }
            hooks.retain(|name, _| is_known(name));
            self.hooks = Arc::new(hooks);
        }
        if !self.node_labels.keys().all(|n| members.contains_key(n)) {
            Arc::make_mut(&mut self.node_labels).retain(|n, _| members.contains_key(n));
        }
    }
}

/// The owner of the maintenance lock during a hook's turn.
fn owner(hook: &str) -> String {
    format!("hook {hook}")
}
