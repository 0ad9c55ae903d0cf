//! Answers whether the cluster can count on a node. The status, the fault tolerance, the alerts and
//! the changes of the voters use this answer.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;

/// What the leader can expect of a node, least first. Each does all that those before it do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Standing {
    /// It has not answered for a failover timeout.
    Silent,
    /// Its agent has just started, and refuses leases and votes.
    Starting,
    /// The same, but the last grant of its previous agent still counts for the lease.
    Restarted,
    /// It grants the lease, but can store neither a vote nor a change.
    CannotWrite,
    /// It votes, but commits nothing until it has caught up.
    Lagging,
    Sound,
}

impl Standing {
    /// The words of the API.
    const WORDS: [(Self, &str); 6] = [
        (Self::Silent, "silent"),
        (Self::Starting, "starting"),
        (Self::Restarted, "restarted"),
        (Self::CannotWrite, "cannot-write"),
        (Self::Lagging, "lagging"),
        (Self::Sound, "sound"),
    ];

    pub fn counts_for_lease(self) -> bool {
        self >= Self::Restarted
    }

    /// The last grant of a restarted node expires before the node grants again, so nothing may rely
    /// on it.
    pub fn keeps_granting(self) -> bool {
        self >= Self::CannotWrite
    }

    pub fn can_vote(self) -> bool {
        self >= Self::Lagging
    }

    pub fn can_commit(self) -> bool {
        self == Self::Sound
    }

    /// Whether it runs, and will grant the lease again by itself.
    pub const fn is_starting(self) -> bool {
        matches!(self, Self::Starting | Self::Restarted)
    }

    pub fn word(self) -> &'static str {
        let found = Self::WORDS.iter().find(|(known, _)| *known == self);
        found.map_or("", |(_, word)| word)
    }

    pub fn from_word(word: &str) -> Option<Standing> {
        Some(Self::WORDS.iter().find(|(_, known)| *known == word)?.0)
    }
}

impl Context<'_> {
    pub fn standing(&self, now: Instant, node: NodeId) -> Standing {
        let is_me = node == self.settings.me;
        let heard = self.term.grants.heard(node);
        let has_grant = is_me
            || heard.is_some_and(|at| now.saturating_since(at) < self.settings.failover_timeout);
        match (has_grant, !is_me && self.has_just_started(node)) {
            (false, false) => Standing::Silent,
            (false, true) => Standing::Starting,
            (true, true) => Standing::Restarted,
            _ if self.cannot_write(node) => Standing::CannotWrite,
            _ if !self.is_caught_up(node) => Standing::Lagging,
            _ => Standing::Sound,
        }
    }

    /// Whether `node` is this node or grants the lease.
    pub fn is_reachable(&self, now: Instant, node: NodeId) -> bool {
        self.standing(now, node).keeps_granting()
    }
}
