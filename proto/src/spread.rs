//! The states of a rebalancing, and the sentences that `ha-cli` and the web UI share.

use crate::control::{ServerShare, Spread};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RebalanceState {
    Running,
    Complete,
    Cancelled,
    Expired,
    /// A server failed or was taken out, or the configuration changed.
    Stopped,
}

impl RebalanceState {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
            Self::Stopped => "stopped",
        }
    }
}

/// Whether a rebalancing can use a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShareState {
    Ready,
    Awaited,
    Out,
}

impl ShareState {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Awaited => "awaited",
            Self::Out => "out",
        }
    }
}

impl ServerShare {
    pub fn is(&self, state: ShareState) -> bool {
        self.state == state.word()
    }

    /// Explains a server that is not ready.
    pub fn note(&self) -> String {
        if self.is(ShareState::Awaited) {
            format!("{} is not ready yet", self.state_of)
        } else if self.is(ShareState::Out) {
            format!("left alone: {} is down or taken out", self.state_of)
        } else {
            String::new()
        }
    }
}

impl Spread {
    /// The backend by which commands name this table.
    pub fn backend(&self) -> &str {
        self.backends.first().unwrap_or(&self.table)
    }

    pub fn title(&self) -> String {
        self.backends.join(" and ")
    }

    /// Whether the latest rebalancing is in this state.
    pub fn is(&self, state: RebalanceState) -> bool {
        self.rebalancing
            .as_ref()
            .is_some_and(|r| r.state == state.word())
    }

    pub fn is_running(&self) -> bool {
        self.is(RebalanceState::Running)
    }

    /// Whether starting a rebalancing would move a client.
    pub fn can_improve(&self) -> bool {
        self.moves > 0 && self.refusal.is_empty() && !self.is_running()
    }

    /// Whether to suggest a rebalancing after maintenance. A few moves among many devices are noise.
    pub fn deserves_offer(&self) -> bool {
        self.can_improve()
            && (self.uneven || self.moves * 20 >= self.servers.iter().map(|s| s.clients).sum())
    }

    /// Names the server that lacks the most clients.
    pub fn imbalance(&self) -> String {
        let lacking = self.servers.iter().filter(|s| s.target > s.clients);
        let example = lacking
            .max_by_key(|s| s.target - s.clients)
            .map(|s| format!(" ({} has {} instead of {})", s.server, s.clients, s.target));
        format!(
            "the devices of {} are spread unevenly{}",
            self.title(),
            example.unwrap_or_default()
        )
    }

    /// Says what a rebalancing would do, or how far the running one is.
    pub fn summary(&self) -> String {
        let (title, all) = (self.title(), self.servers.iter().map(|s| s.clients).sum());
        match self.moves {
            _ if self.is_running() => self.progress(),
            _ if !self.refusal.is_empty() => {
                format!("{title} cannot be rebalanced: {}", self.refusal)
            }
            0 if self.servers.iter().any(|s| s.is(ShareState::Out)) => {
                format!("{title}: no device can move until more servers are in service")
            }
            0 => format!("{title}: no device needs to move"),
            moves => format!("{title}: {moves} of {} should move", devices(all)),
        }
    }

    /// Describes the latest rebalancing.
    pub fn progress(&self) -> String {
        let state = match &self.rebalancing {
            Some(latest) if !self.is_running() => latest.end.clone(),
            _ => {
                let awaited = self
                    .servers
                    .iter()
                    .find(|s| s.is(ShareState::Awaited) && s.target > 0);
                let wait = awaited.map(|s| format!(", and waits until {} is ready", s.state_of));
                format!(
                    "has {} left to move{}",
                    devices(self.moves),
                    wait.unwrap_or_default()
                )
            }
        };
        format!("the rebalancing of {} {state}", self.title())
    }
}

fn devices(count: u64) -> String {
    format!("{count} device{}", if count == 1 { "" } else { "s" })
}
