//! Decides whether the sessions outlast a loss of the VIP.
//!
//! A node that loses its lease often regains it, as after a snapshot. Its sessions therefore pause
//! until it learns of another owner, through which it then finishes them if it can. The
//! [gate](crate::routing::gate) limits the length of the pause.

use crate::base::time::Instant;
use crate::control::controller::{DropReason, SessionFate};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sessions {
    None,
    Running {
        until: Instant,
    },
    /// The lease has expired or a rival has won, and the VIP has not been dropped yet.
    Lapsed,
    Paused,
    /// The next owner passes their packets on.
    Finishing,
}

#[derive(Debug)]
pub struct SessionPause {
    sessions: Sessions,
    /// Another node has been seen to own the VIP since this node's last renewal.
    has_successor: bool,
    /// This node and the configuration allow finishing.
    can_finish: bool,
    /// Nothing answered this node on the segment when it handed over, so no packet would be passed.
    is_stranded: bool,
}

impl SessionPause {
    pub const fn new() -> Self {
        SessionPause {
            sessions: Sessions::None,
            has_successor: false,
            can_finish: false,
            is_stranded: false,
        }
    }

    pub fn is_paused(&self) -> bool {
        self.sessions == Sessions::Paused
    }

    pub fn on_step(&mut self, now: Instant, can_finish: bool) {
        self.can_finish = can_finish;
        if matches!(self.sessions, Sessions::Running { until } if until <= now) {
            self.sessions = Sessions::Lapsed;
        }
    }

    pub const fn on_hold(&mut self, until: Instant) {
        self.sessions = Sessions::Running { until };
        self.has_successor = false;
        self.is_stranded = false;
    }

    pub const fn strand(&mut self) {
        self.is_stranded = true;
    }

    const fn may_finish(&self) -> bool {
        self.can_finish && !self.is_stranded
    }

    /// Lets running sessions continue after the next drop.
    pub const fn carry_over(&mut self) {
        if matches!(self.sessions, Sessions::Running { .. }) {
            self.sessions = Sessions::Finishing;
        }
    }

    /// Has running sessions pause at the next drop, if they can be finished through another owner.
    pub const fn give_way(&mut self) {
        if matches!(self.sessions, Sessions::Running { .. }) && self.may_finish() {
            self.sessions = Sessions::Lapsed;
        }
    }

    pub const fn on_drop(&mut self, why: DropReason) -> SessionFate {
        let may_resume = match self.sessions {
            // A former owner can win an election and hand over again without taking the VIP.
            Sessions::Finishing => return SessionFate::Finish,
            Sessions::None => false,
            Sessions::Running { .. } => {
                matches!(why, DropReason::LeaseRanOut | DropReason::NotLeader)
            }
            // No reset could pass the fence. A leader without quorum also steps down by a handover,
            // and may then serve as a survivor.
            Sessions::Lapsed | Sessions::Paused => true,
        };
        if may_resume && !self.has_successor {
            self.sessions = Sessions::Paused;
            SessionFate::Pause
        } else if may_resume && self.may_finish() {
            // Unlike after a handover, they may send only once an owner has answered their list.
            self.sessions = Sessions::Finishing;
            SessionFate::Pause
        } else {
            self.sessions = Sessions::None;
            SessionFate::Reset
        }
    }

    /// Returns whether paused sessions must be reset.
    pub fn on_other_owner(&mut self) -> bool {
        self.has_successor = true;
        if self.sessions != Sessions::Paused {
            return false;
        }
        self.sessions = if self.may_finish() {
            Sessions::Finishing
        } else {
            Sessions::None
        };
        self.sessions == Sessions::None
    }
}
