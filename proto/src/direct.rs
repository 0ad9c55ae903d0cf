//! Reads the fields of direct mode, in which a number of sessions can be unknown.

use crate::control::{FrontendStatus, ServerStatus, StatusReply};
use std::fmt::Display;

/// Formats a number of open sessions. A lower bound reads `3+`, or `?` instead of 0.
pub fn open_sessions(count: impl Display, is_lower_bound: bool) -> String {
    match (count.to_string(), is_lower_bound) {
        (count, false) => count,
        (count, true) if count == "0" => "?".to_owned(),
        (count, true) => count + "+",
    }
}

impl ServerStatus {
    /// Why `sessions` leaves out the server's direct connections, if it does.
    pub fn uncounted(&self) -> Option<&str> {
        let direct = self.direct.as_ref().filter(|d| d.connections.is_none())?;
        Some(&direct.uncounted)
    }

    /// Whether `sessions` is complete and was counted after the server's last change of state.
    pub fn is_count_settled(&self) -> bool {
        self.direct.as_ref().is_none_or(|direct| direct.settled)
    }

    /// Why the server gets no clients in direct mode, if something is wrong.
    pub fn direct_problem(&self) -> Option<&str> {
        let direct = self.direct.as_ref().filter(|d| !d.problem.is_empty())?;
        Some(&direct.problem)
    }
}

impl FrontendStatus {
    pub fn is_direct(&self) -> bool {
        self.forward == "direct"
    }
}

impl StatusReply {
    /// The sessions that pass through a proxy.
    pub fn proxied_sessions(&self) -> u64 {
        self.sessions.saturating_sub(self.direct_sessions)
    }

    pub fn has_direct_frontend(&self) -> bool {
        self.frontends.iter().any(FrontendStatus::is_direct)
    }
}
