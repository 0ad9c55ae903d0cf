//! The one operation that takes a machine or some servers out of service, and returns them.
//!
//! ```text
//!   request + status --> Scope --+--> effects     what it would do
//!                                +--> turns       what forbids it, besides the leader's guards
//!                                +--> changes     the states and windows that it sets
//!                                `--> progress    how far it is
//! ```
//!
//! The leader runs it. It does no IO, so [`call`] can also run it for a leader of the previous
//! release.

mod changes;
pub mod effects;
mod progress;
mod run;
mod scope;
#[cfg(test)]
mod tests;
mod turns;

pub use progress::{Outcome, Phase};
pub use run::{Change, Run, call, preview};

use crate::schedule::windows_of;
use ha_proto::control::{MaintainRefusal, MaintainReply, MaintainRequest, StatusReply};
use ha_proto::{AdminMode, Machine, NodeState};
use scope::Scope;
use tonic::Status;

/// The values of [`MaintainRequest::action`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Drain,
    Maintenance,
    Patch,
    /// A patch that ends drained, so that the health checks show when the servers are back.
    Restart,
    Ready,
    Return,
    Window,
    CancelWindow,
}

impl Action {
    const WORDS: [(Self, &str); 8] = [
        (Self::Drain, "drain"),
        (Self::Maintenance, "maintenance"),
        (Self::Patch, "patch"),
        (Self::Restart, "restart"),
        (Self::Ready, "ready"),
        (Self::Return, "return"),
        (Self::Window, "window"),
        (Self::CancelWindow, "cancel-window"),
    ];

    pub fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, word)| word)
    }

    pub fn from_word(word: &str) -> Option<Action> {
        Some(Self::WORDS.iter().find(|(_, known)| *known == word)?.0)
    }

    /// A request without options.
    pub fn on(self, target: &str) -> MaintainRequest {
        MaintainRequest {
            action: self.word().to_owned(),
            target: target.to_owned(),
            ..MaintainRequest::default()
        }
    }

    const fn returns(self) -> bool {
        matches!(self, Self::Ready | Self::Return | Self::CancelWindow)
    }

    /// Whether its target is meant to be stopped, so that the VIP and the vote must leave too.
    const fn frees_machine(self) -> bool {
        matches!(self, Self::Patch | Self::Restart | Self::Window)
    }
}

/// A valid request, with the status on which it acts.
#[derive(Debug)]
pub struct Operation<'a> {
    status: &'a StatusReply,
    request: &'a MaintainRequest,
    action: Action,
    scope: Scope<'a>,
}

impl<'a> Operation<'a> {
    /// # Errors
    /// The action or the target is unknown.
    pub fn new(status: &'a StatusReply, request: &'a MaintainRequest) -> Result<Self, Status> {
        let action = Action::from_word(&request.action).ok_or_else(|| {
            let known = Action::WORDS.map(|(_, word)| word).join(", ");
            Status::invalid_argument(format!("invalid action {:?}: use {known}", request.action))
        })?;
        Ok(Operation {
            status,
            request,
            action,
            scope: Scope::find(status, request, action)?,
        })
    }

    /// The reply to `PreviewMaintenance`, without the refusals of the leader's guards.
    pub fn preview(&self) -> MaintainReply {
        let mut reply = self.reply();
        reply.progress = Some(self.progress());
        if self.request.started.is_none() {
            reply.refusal = self.refusal();
        }
        reply
    }

    fn reply(&self) -> MaintainReply {
        let effects::Effects { effects, risks } = match self.request.started {
            Some(_) => effects::Effects::default(),
            None => self.effects(),
        };
        MaintainReply {
            target: self.scope.name.clone(),
            servers: self.scope.servers.iter().map(|s| s.path()).collect(),
            effects,
            risks,
            order: self.scope.order(),
            ..MaintainReply::default()
        }
    }

    fn refusal(&self) -> Option<MaintainRefusal> {
        let status = self.status;
        let machine = &self.scope.machine;
        let refused = |text| MaintainRefusal {
            text,
            ..MaintainRefusal::default()
        };
        let turn = match self.action {
            _ if status.is_stale() => return Some(refused(status.cut_off.clone())),
            // The last node's own maintenance may be the reason why the VIP is down.
            Action::Return if machine.name != status.answered_by => {
                return isolation(status).map(refused);
            }
            Action::CancelWindow
                if self
                    .request
                    .expect_order
                    .is_some_and(|seen| seen < self.scope.order()) =>
            {
                return Some(refused(format!(
                    "the state of {} was changed meanwhile, so its window may have begun",
                    self.scope.name
                )));
            }
            Action::Patch if self.request.take_turns && !self.request.force => {
                turns::check(status, machine)
            }
            // A retry may find the cluster in the handover that its first attempt has caused.
            Action::Restart if !machine.is_out() => turns::check_rolling(status, machine),
            _ => Ok(()),
        };
        turn.err().map(|obstacle| MaintainRefusal {
            lasting: obstacle.is_permanent(),
            ..refused(obstacle.to_string())
        })
    }
}

/// Says that the responding node is cut off, if that is so. An only voter keeps its quorum when it
/// loses the network. It would accept a change that no other node would learn.
fn isolation(status: &StatusReply) -> Option<String> {
    let node = &status.answered_by;
    let mut others = status.nodes.iter().filter(|n| n.name != *node);
    let is_cut_off = status.nodes.len() > 1
        && others.all(|n| n.state() == NodeState::Unreachable)
        && status.holder.is_empty()
        && crate::states::has_condition(status, "vip-down");
    is_cut_off.then(|| {
        format!(
            "{node} is cut off: it reaches no other node and does not serve the virtual IP. Repair the network, or run `ha-cli return` on the node that serves the clients"
        )
    })
}

/// Whether a patch would change anything. During a window, it keeps the machine out afterwards.
pub fn can_patch(status: &StatusReply, machine: &Machine<'_>) -> bool {
    !is_in_maintenance(machine) || is_in_window(status, machine)
}

pub fn is_in_maintenance(machine: &Machine<'_>) -> bool {
    let own = machine.by_address().map(|s| s.own_admin());
    let mut states = own.chain(machine.node.map(|node| node.admin()));
    states.all(|state| state == AdminMode::Maintenance)
}

fn is_in_window(status: &StatusReply, machine: &Machine<'_>) -> bool {
    let windows = windows_of(status, &machine.name);
    windows.iter().any(|window| window.state != "planned")
}
