//! Erasures from the connection history. Each is retained until every member has applied it,
//! including members that were offline.

use super::Facts;
use crate::base::id::NodeId;
use crate::base::network::Network;
use crate::base::time::Timestamp;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::stored_text;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

/// Limit on pending erasures. A member that is this far behind must return or be removed before
/// more are accepted.
pub const ERASURES_MAX: usize = 1024;

/// The erasures that some member has not applied yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Erasures {
    /// The highest number assigned so far.
    pub last: u64,
    /// The oldest first, at most [`ERASURES_MAX`].
    pub open: VecDeque<Erasure>,
}

/// A request to delete all earlier history of some clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Erasure {
    /// Sequence number.
    pub number: u64,
    pub clients: Network,
    /// When it was requested.
    pub at: Timestamp,
}

impl Facts {
    pub(super) fn erase(&mut self, clients: Network, at: Timestamp, by: &str) -> CommandResult {
        if self.erasures.open.len() >= ERASURES_MAX {
            let what = stored_text::TABLE_ERASURES.stored;
            return Err(Rejection::TooMany(what.to_owned(), ERASURES_MAX as u64));
        }
        let erasures = Arc::make_mut(&mut self.erasures);
        erasures.last += 1;
        erasures.open.push_back(Erasure {
            number: erasures.last,
            clients,
            at,
        });
        Arc::make_mut(&mut self.cut_jobs).forget_clients(|job| job.is_of(clients));
        let what = EventKind::Note {
            kind: "journal".to_owned(),
            text: stored_text::HISTORY_ERASED.fill(&[&clients]),
        };
        self.event(at, what, by);
        Ok(Outcome::Done)
    }

    /// Drops the erasures up to `up_to`, which every member has applied.
    pub(super) fn erased(&mut self, up_to: u64) -> Outcome {
        let erasures = Arc::make_mut(&mut self.erasures);
        erasures.open.retain(|e| e.number > up_to);
        Outcome::Done
    }

    /// Whether history of `clients` up to `until` must be hidden, although a member may still have
    /// it.
    pub fn is_erased(&self, clients: Network, until: Timestamp) -> bool {
        let mut open = self.erasures.open.iter();
        open.any(|e| until <= e.at && e.clients.overlaps(clients))
    }

    /// The number up to which every member has applied the erasures, if that completes any. `done`
    /// returns each member's progress.
    pub fn erased_everywhere(&self, done: impl Fn(NodeId) -> Option<u64>) -> Option<u64> {
        let first = self.erasures.open.front()?.number;
        let each = self.members.keys().map(|node| done(*node).unwrap_or(0));
        each.min().filter(|up_to| *up_to >= first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::ClusterState;
    use crate::state::command::Command;
    use crate::testing::{apply, member, node, three_members};

    #[test]
    fn erasure_is_pending_until_every_member_applies_it() {
        let mut state = three_members();
        let clients = |n: u8| Command::Erase {
            clients: crate::base::network::Network::of([10, 0, 7, n].into(), 32),
        };
        apply(&mut state, clients(1));
        let facts = apply(&mut state, clients(2));
        let away = |id| (id != node(3)).then_some(2);
        assert_eq!(facts.erased_everywhere(away), None);
        let behind = |id| Some(if id == node(3) { 1 } else { 2 });
        assert_eq!(facts.erased_everywhere(behind), Some(1));
        let facts = apply(&mut state, Command::Erased { up_to: 1 });
        let open: Vec<u64> = facts.erasures.open.iter().map(|e| e.number).collect();
        assert_eq!((open, facts.erased_everywhere(behind)), (vec![2], None));
        let client = |n| crate::base::network::Network::of([10, 0, 7, n].into(), 32);
        let at = facts.erasures.open[0].at;
        let later = crate::base::time::Timestamp(at.0 + 1);
        assert!(facts.is_erased(client(2), at));
        assert!(!facts.is_erased(client(2), later) && !facts.is_erased(client(1), at));
        let text = facts.events.kept().last().unwrap().what.to_string();
        assert_eq!(text, "10.0.7.2 erased from the connection history");
    }

    #[test]
    fn pending_erasures_are_bounded() {
        let mut state = ClusterState::default();
        apply(&mut state, Command::AddMember(member(1)));
        let command = Command::Erase {
            clients: "10.0.0.0/8".parse().unwrap(),
        };
        for _ in 0..ERASURES_MAX {
            apply(&mut state, command.clone());
        }
        let one_more = command.stamp(crate::base::time::Timestamp(1), "");
        let refused = state.apply(&one_more);
        assert!(
            matches!(refused, Err(Rejection::TooMany(..))),
            "{refused:?}"
        );
    }
}
