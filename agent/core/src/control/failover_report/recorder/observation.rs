//! Failover observations, their wire format and their in-memory log.

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::Instant;
use crate::base::units::millis;
use crate::control::controller::DropReason;
use std::collections::VecDeque;
use std::time::Duration;

/// An observation, timed by the observer's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observation {
    pub at: Instant,
    pub kind: ObservationKind,
}

/// What a node observed directly during a failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObservationKind {
    /// The last `Lease` from a leader before it fell silent or was replaced.
    LastHeard(NodeId),
    /// A `Lease` from a new leader, or from one that had been silent.
    Heard(NodeId),
    /// The leader's lease connection closed, because its agent stopped or reconnected.
    Disconnected(NodeId),
    /// The leader reported that it released the VIP.
    Released(NodeId),
    /// This node started an election.
    Campaigned,
    /// This node became the leader in this term.
    Elected(u64),
    /// This node acquired the VIP with a quorum of grants.
    Held(Epoch),
    /// This node acquired the VIP as a survivor.
    Survived {
        /// The last node that it knew to answer for the VIP, and how long ago.
        after: Option<(NodeId, Duration)>,
        /// It would have heard any other owner since then.
        is_measured: bool,
        /// The last other owner that it heard had no quorum either.
        follows_survivor: bool,
    },
    /// This survivor yielded to a node that already owned the VIP with a quorum.
    MetOwner(NodeId),
    /// The last count of sessions that a leader had sent when this node lost contact with it.
    LastSessions(NodeId, u32),
    /// This node added the VIP to its interface and sent gratuitous ARP.
    Announced,
    /// That node's last reply to a `Lease` from this node.
    AnsweredLast(NodeId),
    /// This node began to release the VIP.
    Releasing {
        why: DropReason,
        /// Open sessions at that moment, or 0 if the node finishes them.
        sessions: u32,
        /// The target of the handover.
        to: Option<NodeId>,
    },
    /// How many sessions of the simultaneous `Releasing` belong to former owners, and outlast it.
    PassedOn(u32),
    /// This node stopped answering for the VIP.
    Gone,
    /// The VIP's last answer to this node before an outage.
    AddressSilent,
    /// The VIP answered this node again.
    AddressAnswers,
    /// The first of the failed checks that took a server down.
    CheckFailed(ServerId),
    /// A check of a virtual IP began to fail on this node.
    VipCheckFailed {
        /// Half the time since its last pass. The application probably stopped that long ago.
        margin: Duration,
    },
    /// All checks of the virtual IPs passed again on this node.
    VipCheckPassed,
    /// This node's last step before a freeze that cost it the VIP.
    Frozen,
    /// The last reply to this sole voter before the silence of the network cost it the VIP.
    Isolated,
}

/// The wire format: a name, an optional node and a number.
pub type WireObservation = (&'static str, Option<NodeId>, u64);

const RELEASE_NAMES: [(&str, DropReason); 4] = [
    ("let-go-lease", DropReason::LeaseRanOut),
    ("let-go-leader", DropReason::NotLeader),
    ("let-go-handover", DropReason::Handover),
    ("let-go-unfit", DropReason::NotEligible),
];

impl ObservationKind {
    pub fn to_wire(&self) -> WireObservation {
        match *self {
            ObservationKind::LastHeard(node) => ("last-heard", Some(node), 0),
            ObservationKind::Heard(node) => ("heard", Some(node), 0),
            ObservationKind::Disconnected(node) => ("hung-up", Some(node), 0),
            ObservationKind::Released(node) => ("released", Some(node), 0),
            ObservationKind::Campaigned => ("campaigned", None, 0),
            ObservationKind::Elected(term) => ("elected", None, term),
            ObservationKind::Held(epoch) => ("held", None, epoch.0),
            // A survivor writes its own report, so no peer decodes this.
            ObservationKind::Survived { .. } => ("survived", None, 0),
            ObservationKind::MetOwner(node) => ("met-owner", Some(node), 0),
            ObservationKind::LastSessions(node, count) => {
                ("last-sessions", Some(node), count.into())
            }
            ObservationKind::Announced => ("announced", None, 0),
            ObservationKind::AnsweredLast(node) => ("answered-last", Some(node), 0),
            ObservationKind::Releasing { why, sessions, to } => {
                let word = RELEASE_NAMES.iter().find(|(_, w)| *w == why);
                (word.map_or("", |(word, _)| word), to, sessions.into())
            }
            ObservationKind::VipCheckFailed { margin } => {
                ("application-failed", None, millis(margin))
            }
            ObservationKind::VipCheckPassed => ("application-passed", None, 0),
            ObservationKind::Frozen => ("frozen", None, 0),
            ObservationKind::Isolated => ("isolated", None, 0),
            ObservationKind::PassedOn(count) => ("passed-on", None, count.into()),
            ObservationKind::Gone => ("gone", None, 0),
            ObservationKind::AddressSilent => ("address-silent", None, 0),
            ObservationKind::AddressAnswers => ("address-answers", None, 0),
            ObservationKind::CheckFailed(server) => ("check-failed", None, server.0.into()),
        }
    }

    /// Decodes an observation. `None` if it is invalid or comes from a newer agent.
    pub fn from_wire(word: &str, node: Option<NodeId>, number: u64) -> Option<ObservationKind> {
        Some(match word {
            "last-heard" => ObservationKind::LastHeard(node?),
            "heard" => ObservationKind::Heard(node?),
            "hung-up" => ObservationKind::Disconnected(node?),
            "released" => ObservationKind::Released(node?),
            "campaigned" => ObservationKind::Campaigned,
            "elected" => ObservationKind::Elected(number),
            "held" => ObservationKind::Held(Epoch(number)),
            "met-owner" => ObservationKind::MetOwner(node?),
            "last-sessions" => ObservationKind::LastSessions(node?, u32::try_from(number).ok()?),
            "announced" => ObservationKind::Announced,
            "answered-last" => ObservationKind::AnsweredLast(node?),
            "application-failed" => ObservationKind::VipCheckFailed {
                margin: Duration::from_millis(u32::try_from(number).ok()?.into()),
            },
            "application-passed" => ObservationKind::VipCheckPassed,
            "frozen" => ObservationKind::Frozen,
            "isolated" => ObservationKind::Isolated,
            "passed-on" => ObservationKind::PassedOn(u32::try_from(number).ok()?),
            "gone" => ObservationKind::Gone,
            "address-silent" => ObservationKind::AddressSilent,
            "address-answers" => ObservationKind::AddressAnswers,
            "check-failed" => ObservationKind::CheckFailed(ServerId(u32::try_from(number).ok()?)),
            other => {
                let (_, why) = RELEASE_NAMES.iter().find(|(word, _)| *word == other)?;
                ObservationKind::Releasing {
                    why: *why,
                    sessions: u32::try_from(number).ok()?,
                    to: node,
                }
            }
        })
    }
}

/// Limit on retained observations. The oldest are dropped first.
pub const OBSERVATIONS_MAX: usize = 128;
/// Retention of observations. By then the report is complete or no node is left to complete it.
pub const OBSERVATION_RETENTION: Duration = Duration::from_secs(900);

/// One node's latest observations, in memory and in the order of recording.
#[derive(Clone, Debug, Default)]
pub struct ObservationLog {
    kept: VecDeque<Observation>,
    /// Total number ever recorded.
    noted: u64,
}

impl ObservationLog {
    /// Adds an observation, and drops the oldest if the log is full.
    pub fn note(&mut self, sighting: Observation) {
        if self.kept.len() >= OBSERVATIONS_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(sighting);
        self.noted += 1;
    }

    /// Drops expired observations.
    pub fn forget(&mut self, now: Instant) {
        self.kept
            .retain(|s| now.saturating_since(s.at) <= OBSERVATION_RETENTION);
    }

    /// The total number ever recorded, which is the cursor for [`ObservationLog::after`].
    pub const fn noted(&self) -> u64 {
        self.noted
    }

    /// The observations after the first `seen`.
    pub fn after(&self, seen: u64) -> impl Iterator<Item = &Observation> {
        let new = usize::try_from(self.noted.saturating_sub(seen)).unwrap_or(usize::MAX);
        self.kept.iter().skip(self.kept.len().saturating_sub(new))
    }

    pub fn all(&self) -> impl Iterator<Item = &Observation> {
        self.kept.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::node;

    #[test]
    fn wire_format_round_trips() {
        let let_go = |why| ObservationKind::Releasing {
            why,
            sessions: 7,
            to: Some(node(2)),
        };
        let all = [
            ObservationKind::LastHeard(node(1)),
            ObservationKind::Heard(node(1)),
            ObservationKind::Disconnected(node(1)),
            ObservationKind::Released(node(1)),
            ObservationKind::Campaigned,
            ObservationKind::Elected(9),
            ObservationKind::Held(Epoch(9)),
            ObservationKind::Announced,
            ObservationKind::AnsweredLast(node(3)),
            ObservationKind::MetOwner(node(1)),
            ObservationKind::LastSessions(node(1), 9),
            ObservationKind::PassedOn(3),
            ObservationKind::Gone,
            ObservationKind::AddressSilent,
            ObservationKind::AddressAnswers,
            ObservationKind::CheckFailed(ServerId(4)),
            ObservationKind::VipCheckFailed {
                margin: Duration::from_secs(2),
            },
            ObservationKind::VipCheckPassed,
            ObservationKind::Frozen,
            ObservationKind::Isolated,
        ];
        let reasons = RELEASE_NAMES.map(|(_, why)| let_go(why));
        for sight in all.into_iter().chain(reasons) {
            let (word, node, number) = sight.to_wire();
            assert_eq!(
                ObservationKind::from_wire(word, node, number),
                Some(sight),
                "{word}"
            );
        }
        for (word, number) in [("heard", 0), ("", 0), ("x", 0), ("let-go-lease", u64::MAX)] {
            assert_eq!(
                ObservationKind::from_wire(word, None, number),
                None,
                "{word}"
            );
        }
    }

    #[test]
    fn log_retains_the_newest_and_returns_each_once() {
        let mut book = ObservationLog::default();
        let at = |s| Instant::from(Duration::from_secs(s));
        for s in 0..OBSERVATIONS_MAX as u64 + 10 {
            book.note(Observation {
                at: at(s),
                kind: ObservationKind::Campaigned,
            });
        }
        assert_eq!(book.all().count(), OBSERVATIONS_MAX);
        let noted = book.noted();
        assert_eq!(book.after(noted).count(), 0);
        assert_eq!(book.after(noted - 3).count(), 3);
        assert_eq!(book.after(0).count(), OBSERVATIONS_MAX);
        book.forget(at(100) + OBSERVATION_RETENTION);
        assert_eq!(book.all().next().map(|s| s.at), Some(at(100)));
        assert_eq!(book.after(noted - 3).count(), 3, "those are young enough");
        assert_eq!(book.after(noted + 7).count(), 0);
    }
}
