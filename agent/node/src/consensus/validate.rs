//! Validates Raft messages beyond openraft's own checks, so that a member can neither impersonate
//! another nor stop the cluster permanently with an extreme number.
//!
//! | field | accepted | why |
//! |---|---|---|
//! | term | up to [`TERM_AHEAD_MAX`] ahead, more after a delay (`terms`) | terms could run out |
//! | index | up to [`INDEX_MAX`] | the index could overflow |
//! | vote | the sender's own: committed for a leader, not for a candidate | impersonation |
//! | acknowledgement | entries that were sent, never retracted | fatal to openraft |
//! | entries | consecutive, with terms up to the sender's | a log with a gap is unreadable |

use ha_core::base::id::NodeId;
use ha_format::peer::{
    Append, AppendAnswer, Snapshot, SnapshotAnswer, Transfer, TransferAnswer, VoteAnswer,
    VoteRequest,
};
use ha_format::vote::{LogId, Vote};
use std::io;

/// How far a term may be ahead of the local one to be accepted at once. This exceeds the elections
/// that a node can miss, yet thousands of such jumps per second would need centuries to exhaust the
/// terms. Larger jumps are accepted after a delay; see `terms`.
pub const TERM_AHEAD_MAX: u64 = 1 << 10;
/// More entries than can ever be written.
pub const INDEX_MAX: u64 = 1 << 60;

/// A peer message that can be checked for impossible values.
pub trait Validate {
    /// Checks a message from `from` against the local `term`.
    ///
    /// # Errors
    /// The message is impossible.
    fn check(&self, from: NodeId, term: u64) -> Result<(), InvalidMessage>;
}

/// Why a peer message was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMessage {
    /// Elections cannot have reached this term.
    #[error("term {0} is too far ahead of this node's term {1}")]
    Term(u64, u64),
    /// The index exceeds [`INDEX_MAX`].
    #[error("log index {0} is out of range")]
    Index(u64),
    /// The vote belongs to another node.
    #[error("the message carries the vote of another node, {0}")]
    ForeignVote(NodeId),
    /// A leader sent an uncommitted vote, or a candidate a committed one.
    #[error("a leader sent an uncommitted vote, or a candidate sent a committed one")]
    Vote,
    /// The peer reports a conflict although the request had no previous entry.
    #[error("the peer reported a conflict before the first log entry")]
    ConflictAtStart,
    /// The peer acknowledges an entry that the request did not contain.
    #[error("the peer acknowledged entry {0}, which was not sent")]
    NotSent(u64),
    /// The entries have a gap, or a term above the sender's.
    #[error("log entries are out of order at index {0}")]
    Order(u64),
}

impl From<InvalidMessage> for io::Error {
    fn from(what: InvalidMessage) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, what)
    }
}

fn check_term(term: u64, known: u64) -> Result<(), InvalidMessage> {
    if term <= known.saturating_add(TERM_AHEAD_MAX) && term < u64::MAX {
        Ok(())
    } else {
        Err(InvalidMessage::Term(term, known))
    }
}

fn check_log_id(id: Option<&LogId>, known: u64) -> Result<(), InvalidMessage> {
    match id {
        Some(id) if id.index > INDEX_MAX => Err(InvalidMessage::Index(id.index)),
        Some(id) => check_term(id.term, known),
        None => Ok(()),
    }
}

/// Checks the sender's own vote, which is committed exactly if the sender `leads`.
fn check_vote(vote: &Vote, leads: bool, from: NodeId, known: u64) -> Result<(), InvalidMessage> {
    if vote.node != from {
        return Err(InvalidMessage::ForeignVote(vote.node));
    }
    // Openraft treats any sender of entries as the leader, whatever its vote says.
    if vote.committed != leads {
        return Err(InvalidMessage::Vote);
    }
    check_term(vote.term, known)
}

impl Validate for Append {
    fn check(&self, from: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_vote(&self.vote, true, from, term)?;
        check_log_id(self.previous.as_ref(), term)?;
        check_log_id(self.committed.as_ref(), term)?;
        let first = self.previous.map_or(0, |id| id.index + 1);
        for (next, entry) in (first..).zip(&self.entries) {
            if entry.id.index != next || entry.id.term > self.vote.term {
                return Err(InvalidMessage::Order(entry.id.index));
            }
        }
        Ok(())
    }
}

impl Validate for VoteRequest {
    fn check(&self, from: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_vote(&self.vote, false, from, term)?;
        check_log_id(self.last.as_ref(), term)
    }
}

impl Validate for Transfer {
    fn check(&self, from: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_vote(&self.from, true, from, term)?;
        check_log_id(self.last.as_ref(), term)
    }
}

impl Validate for Snapshot {
    fn check(&self, from: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_vote(&self.vote, true, from, term)?;
        check_log_id(self.header.last.as_ref(), term)?;
        check_log_id(self.header.membership.at.as_ref(), term)
    }
}

// A response carries the responder's current vote, which may be for another node.

impl Validate for AppendAnswer {
    fn check(&self, _: NodeId, term: u64) -> Result<(), InvalidMessage> {
        match self {
            AppendAnswer::HigherVote(vote) => check_term(vote.term, term),
            AppendAnswer::Partial(upto) => check_log_id(upto.as_ref(), term),
            AppendAnswer::Success | AppendAnswer::Conflict => Ok(()),
        }
    }
}

impl Validate for VoteAnswer {
    fn check(&self, _: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_term(self.vote.term, term)?;
        check_log_id(self.last.as_ref(), term)
    }
}

impl Validate for TransferAnswer {
    fn check(&self, _: NodeId, term: u64) -> Result<(), InvalidMessage> {
        match self {
            TransferAnswer::Begun => Ok(()),
            TransferAnswer::VoteChanged { actual, .. } => check_term(actual.term, term),
            TransferAnswer::LogNotFlushed { actual, .. } => check_log_id(actual.as_ref(), term),
        }
    }
}

impl Validate for SnapshotAnswer {
    fn check(&self, _: NodeId, term: u64) -> Result<(), InvalidMessage> {
        check_term(self.vote.term, term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::version::RecordVersion;
    use ha_format::entry::{Entry, Payload};
    use ha_format::snapshot::Header;

    const KNOWN: u64 = 7;

    fn node(i: u128) -> NodeId {
        NodeId::from_random(i)
    }

    fn vote(term: u64) -> Vote {
        Vote {
            term,
            node: node(1),
            committed: true,
        }
    }

    fn at(term: u64, index: u64) -> LogId {
        LogId { term, index }
    }

    fn append(previous: Option<LogId>, ids: &[LogId]) -> Append {
        let entry = |id: &LogId| Entry {
            version: RecordVersion(1),
            id: *id,
            payload: Payload::Blank,
        };
        Append {
            vote: vote(KNOWN),
            previous,
            committed: None,
            entries: ids.iter().map(entry).collect(),
        }
    }

    fn requests(vote: Vote, last: Option<LogId>) -> Vec<(&'static str, Box<dyn Validate>)> {
        let header = Header {
            last,
            ..Header::default()
        };
        vec![
            (
                "append",
                Box::new(Append {
                    vote,
                    previous: last,
                    committed: last,
                    entries: Vec::new(),
                }),
            ),
            (
                "vote",
                Box::new(VoteRequest {
                    vote: Vote {
                        committed: !vote.committed,
                        ..vote
                    },
                    last,
                    transfer: true,
                }),
            ),
            (
                "transfer",
                Box::new(Transfer {
                    from: vote,
                    to: node(2),
                    last,
                }),
            ),
            (
                "snapshot",
                Box::new(Snapshot {
                    vote,
                    header,
                    state: Vec::new(),
                }),
            ),
        ]
    }

    #[test]
    fn requests_with_foreign_votes_or_impossible_numbers_are_rejected() {
        let far = KNOWN + TERM_AHEAD_MAX + 1;
        let (good, beyond) = (Some(at(KNOWN, 9)), Some(at(KNOWN, u64::MAX)));
        for (what, message) in requests(vote(KNOWN + 1), good) {
            assert_eq!(message.check(node(1), KNOWN), Ok(()), "{what}");
            let refused = message.check(node(2), KNOWN);
            assert_eq!(refused, Err(InvalidMessage::ForeignVote(node(1))), "{what}");
            assert_eq!(message.check(node(1), 0), Ok(()), "{what}: a new node");
        }
        let not_given = Vote {
            committed: false,
            ..vote(KNOWN + 1)
        };
        for (what, message) in requests(not_given, good) {
            assert_eq!(
                message.check(node(1), KNOWN),
                Err(InvalidMessage::Vote),
                "{what}"
            );
        }
        for term in [far, u64::MAX] {
            for (what, message) in requests(vote(term), None) {
                let refused = message.check(node(1), KNOWN);
                assert_eq!(refused, Err(InvalidMessage::Term(term, KNOWN)), "{what}");
            }
        }
        for (what, message) in requests(vote(KNOWN), beyond) {
            let refused = message.check(node(1), KNOWN);
            assert_eq!(refused, Err(InvalidMessage::Index(u64::MAX)), "{what}");
        }
        assert!(
            InvalidMessage::Term(u64::MAX, u64::MAX)
                .to_string()
                .contains("18446744073709551615")
        );
        assert!(check_term(u64::MAX, u64::MAX).is_err());
    }

    #[test]
    fn entries_must_be_consecutive() {
        let before = Some(at(6, 3));
        let good = append(before, &[at(6, 4), at(7, 5)]);
        assert_eq!(good.check(node(1), KNOWN), Ok(()));
        assert_eq!(append(None, &[at(1, 0)]).check(node(1), KNOWN), Ok(()));
        for (previous, ids) in [
            (before, vec![at(6, 5)]),
            (before, vec![at(6, 4), at(6, 6)]),
            (before, vec![at(6, 4), at(6, 4)]),
            (before, vec![at(8, 4)]),
            (None, vec![at(1, 1)]),
        ] {
            let refused = append(previous, &ids).check(node(1), KNOWN);
            assert!(matches!(refused, Err(InvalidMessage::Order(_))), "{ids:?}");
        }
    }

    #[test]
    fn responses_with_extreme_terms_are_rejected() {
        let (near, far) = (vote(KNOWN + 1), vote(u64::MAX));
        let answers = |vote: Vote, id: LogId| -> Vec<Box<dyn Validate>> {
            vec![
                Box::new(AppendAnswer::HigherVote(vote)),
                Box::new(VoteAnswer {
                    vote,
                    granted: true,
                    last: Some(id),
                }),
                Box::new(TransferAnswer::VoteChanged {
                    expected: Vote::default(),
                    actual: vote,
                }),
                Box::new(SnapshotAnswer { vote }),
            ]
        };
        for (n, answer) in answers(near, at(KNOWN, 1)).iter().enumerate() {
            assert_eq!(answer.check(node(2), KNOWN), Ok(()), "{n}");
        }
        for (n, answer) in answers(far, at(KNOWN, 1)).iter().enumerate() {
            assert!(answer.check(node(2), KNOWN).is_err(), "{n}");
        }
        let beyond = Some(at(KNOWN, u64::MAX));
        assert!(AppendAnswer::Partial(beyond).check(node(2), KNOWN).is_err());
    }
}
