//! Erasures from the connection history. Each is retained until every member has applied it,
//! including members that were offline.

use super::Facts;
use crate::base::id::NodeId;
use crate::base::network::Network;
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::{EventKind, EventLog};
use crate::state::stored_text;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

/// Limit on pending erasures. A member that is this far behind must return or be removed before
/// more are accepted.
pub const ERASURES_MAX: usize = 1024;

/// The kind of the events about queries and erasures.
pub const HISTORY_EVENT: &str = "journal";
/// Takes the place of an address in an event. The state stores this text.
const ERASED: &str = "(client)";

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
        self.erase_from_events(&[clients]);
        let what = EventKind::Note {
            kind: HISTORY_EVENT.to_owned(),
            text: stored_text::HISTORY_ERASED.fill(&[&clients]),
        };
        self.event(at, what, by);
        Ok(Outcome::Done)
    }

    /// Drops the erasures up to `up_to`, which every member has applied.
    pub(super) fn erased(&mut self, up_to: u64) -> Outcome {
        let erasures = Arc::make_mut(&mut self.erasures);
        let done = erasures.open.iter().filter(|e| e.number <= up_to);
        let done = Vec::from_iter(done.map(|erasure| erasure.clients));
        erasures.open.retain(|e| e.number > up_to);
        // The erasure's own event has kept the address, so that each node's audit log gets it.
        self.erase_from_events(&done);
        Outcome::Done
    }

    fn erase_from_events(&mut self, erased: &[Network]) {
        if self.active_version < RecordVersion(7) {
            return;
        }
        let mut events = Vec::from_iter(self.events.kept().cloned());
        for event in &mut events {
            let text = match &mut event.what {
                EventKind::Unbound { client, .. } => client,
                EventKind::Pinned { clients, .. } | EventKind::Unpinned { clients, .. } => clients,
                EventKind::Note { kind, text } if kind == HISTORY_EVENT => text,
                _ => continue,
            };
            let words = text.split(' ').map(|word| without_client(word, erased));
            *text = Vec::from_iter(words).join(" ");
        }
        self.events = Arc::new(EventLog::of(self.events.last_seq(), events));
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

/// A wider network stays, because it does not identify the client.
fn without_client(word: &str, erased: &[Network]) -> String {
    // A colon may continue the sentence, or end an IPv6 address.
    for address in [word, word.strip_suffix(':').unwrap_or(word)] {
        if let Ok(named) = address.parse::<Network>()
            && erased
                .iter()
                .any(|e| e.prefix <= named.prefix && e.overlaps(named))
        {
            return word.replacen(address, ERASED, 1);
        }
    }
    word.to_owned()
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
    fn an_erasure_removes_the_address_from_the_events_and_finally_from_its_own() {
        let mut state = three_members();
        let before = state.facts.events.last_seq();
        for client in ["10.0.7.2", "10.0.7.21", "10.0.7.0/24"] {
            let kind = HISTORY_EVENT.to_owned();
            let text = format!("client {client}: server b/s");
            apply(&mut state, Command::Note { kind, text });
        }
        let texts =
            |facts: &Facts| Vec::from_iter(facts.events.after(before).map(|e| e.what.to_string()));
        let clients = "10.0.7.2".parse().unwrap();
        let mut expected = [
            "client (client): server b/s",
            "client 10.0.7.21: server b/s",
            "client 10.0.7.0/24: server b/s",
            "10.0.7.2 erased from the connection history",
        ];
        assert_eq!(
            texts(&apply(&mut state, Command::Erase { clients })),
            expected
        );
        expected[3] = "(client) erased from the connection history";
        assert_eq!(
            texts(&apply(&mut state, Command::Erased { up_to: 1 })),
            expected
        );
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
