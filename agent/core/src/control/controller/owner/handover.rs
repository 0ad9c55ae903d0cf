//! Hands the VIP over in the only safe order: drop the VIP, send `Release`, transfer leadership.
//!
//! ```text
//!   Dropping --dropped--> Releasing --target and quorum, or 50 ms--> Transferring --new term--> done
//!                             `--target only--> MovingVote --target is sole voter--^
//! ```
//!
//! A transfer cannot be cancelled within its term, so it is repeated every 200 ms until the term
//! ends. A sole voter first moves its vote in one membership change. While that membership is
//! joint, both nodes must agree and neither has a lease, so the target must have answered first.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::Action;
use crate::control::lease::{Lease, VoterSets};
use crate::model::AdminState;
use crate::state::events::typed::HandoverCause;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

/// Timeout for the replies to `Release`.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(50);
/// Interval between transfer attempts.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(200);
/// If moving the vote has not begun within this time, this node keeps the vote and the VIP.
const VOTE_MOVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the kernel to drop the VIP. The wait also lasts until the old lease has expired.
const DROP_TIMEOUT: Duration = Duration::from_millis(2500);

/// Why a leader hands over to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    Operator(String),
    Shutdown,
    /// This node cannot own the VIP, for the given reason.
    NotEligible(String),
    /// This node cannot open connections, for the given reason.
    Shortage(String),
    /// This node is a witness.
    Witness,
    /// A user put this node into maintenance.
    Administrative {
        who: String,
        node: String,
    },
    /// This node of a failover-only cluster is drained.
    Drained,
    /// This node was elected during its warm-up.
    Warming,
    /// This node is draining, and maintenance follows.
    Patch,
    /// This node's machine is about to shut down.
    Restart,
    /// The target serves without quorum.
    Survivor,
    /// The preferred node is back.
    Failback,
    /// The Raft log has stalled for too long.
    LogStuck,
    /// This node leads but gets no quorum of lease grants.
    NoLeaseQuorum,
    /// No standby reaches the VIP on this node. The text names the likely cause.
    Unreachable(String),
}

impl HandoverReason {
    pub const fn cause(&self) -> HandoverCause {
        match self {
            Self::Operator(_) => HandoverCause::Requested,
            Self::Shutdown
            | Self::Administrative { .. }
            | Self::Drained
            | Self::Warming
            | Self::Patch
            | Self::Restart
            | Self::Failback => HandoverCause::Planned,
            Self::Shortage(_) => HandoverCause::Shortage,
            Self::NotEligible(_)
            | Self::Survivor
            | Self::Witness
            | Self::LogStuck
            | Self::NoLeaseQuorum
            | Self::Unreachable(_) => HandoverCause::Fault,
        }
    }
}

impl fmt::Display for HandoverReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandoverReason::Operator(who) => write!(f, "requested by {who}"),
            HandoverReason::Shutdown => f.write_str("the agent is stopping"),
            HandoverReason::NotEligible(why) | HandoverReason::Shortage(why) => {
                write!(f, "this node cannot own the VIP: {why}")
            }
            HandoverReason::Restart => f.write_str("this machine is shutting down"),
            HandoverReason::Witness => f.write_str("a witness cannot own the VIP"),
            HandoverReason::Administrative { who, node } => write!(
                f,
                "{} set {node} to {}",
                if who.is_empty() { "a user" } else { who },
                AdminState::Maintenance.word()
            ),
            HandoverReason::Unreachable(fault) => f.write_str(fault),
            HandoverReason::Drained => f.write_str("this node is drained"),
            HandoverReason::Patch => f.write_str("this node is draining for maintenance"),
            HandoverReason::Warming => f.write_str("this node is still warming up"),
            HandoverReason::Survivor => {
                f.write_str("that node took the VIP while there was no quorum")
            }
            HandoverReason::Failback => f.write_str("the preferred node is healthy again"),
            HandoverReason::LogStuck => f.write_str("the Raft log is stalled: check the disks"),
            HandoverReason::NoLeaseQuorum => f.write_str("no quorum grants the lease"),
        }
    }
}

/// A handover in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    to: NodeId,
    reason: HandoverReason,
    stage: HandoverStage,
    /// The target is a last resort, which was chosen although its disk seemed full.
    ignores_disk: bool,
    /// Whether each voter that has answered a ping during the transfer can write.
    can_write: BTreeMap<NodeId, bool>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
enum HandoverStage {
    /// Waiting for the drop with this number.
    Dropping {
        number: u64,
        dropped: bool,
        deadline: Instant,
    },
    Releasing {
        release: Lease,
        answered: BTreeSet<NodeId>,
        deadline: Instant,
    },
    MovingVote {
        began: Instant,
        retry_at: Instant,
    },
    Transferring {
        began: Instant,
        retry_at: Instant,
    },
}

impl Handover {
    /// `gone` is when this node can no longer answer for the VIP, even if the drop fails.
    pub fn start(
        now: Instant,
        to: NodeId,
        reason: HandoverReason,
        number: u64,
        gone: Instant,
        ignores_disk: bool,
    ) -> Self {
        Handover {
            to,
            reason,
            ignores_disk,
            can_write: BTreeMap::new(),
            stage: HandoverStage::Dropping {
                number,
                dropped: false,
                deadline: gone.max(now + DROP_TIMEOUT),
            },
        }
    }

    pub const fn target(&self) -> NodeId {
        self.to
    }

    /// Whether the transfer has been requested from the Raft library.
    pub const fn is_transferring(&self) -> bool {
        matches!(self.stage, HandoverStage::Transferring { .. })
    }

    /// When the transfer to the present target began.
    pub const fn transfer_began(&self) -> Option<Instant> {
        match self.stage {
            HandoverStage::Transferring { began, .. } => Some(began),
            _ => None,
        }
    }

    pub fn on_ping_answered(&mut self, from: NodeId, can_write: bool) {
        if self.is_transferring() {
            self.can_write.insert(from, can_write);
        }
    }

    pub fn has_target_failed(&self) -> bool {
        !self.ignores_disk && self.can_write(self.to) == Some(false)
    }

    /// `None` if `node` has answered no ping during the transfer.
    pub fn can_write(&self, node: NodeId) -> Option<bool> {
        self.can_write.get(&node).copied()
    }

    /// Gives a running transfer another target. Every voter has been sent the `Release` already.
    pub fn redirect(&mut self, now: Instant, to: NodeId) {
        if self.is_transferring() {
            self.to = to;
            self.stage = HandoverStage::Transferring {
                began: now,
                retry_at: now,
            };
        }
    }

    /// Whether the membership change that moves the vote has been requested.
    pub const fn is_moving_vote(&self) -> bool {
        matches!(self.stage, HandoverStage::MovingVote { .. })
    }

    /// Whether that change has not begun in time, because the target is down or another change is
    /// in progress.
    pub fn is_refused(&self, now: Instant, target_votes: bool, alone: bool) -> bool {
        match self.stage {
            HandoverStage::MovingVote { began, .. }
            | HandoverStage::Releasing {
                release: Lease { sent: began, .. },
                ..
            } => alone && !target_votes && now.saturating_since(began) > VOTE_MOVE_TIMEOUT,
            _ => false,
        }
    }

    pub fn on_dropped(&mut self, drop: u64) {
        if let HandoverStage::Dropping {
            number, dropped, ..
        } = &mut self.stage
            && *number == drop
        {
            *dropped = true;
        }
    }

    pub fn on_release_answered(&mut self, from: NodeId, release: Lease) {
        if let HandoverStage::Releasing {
            release: ours,
            answered,
            ..
        } = &mut self.stage
            && *ours == release
        {
            answered.insert(from);
        }
    }

    pub fn advance(
        &mut self,
        now: Instant,
        term: u64,
        me: NodeId,
        others: &BTreeSet<NodeId>,
        voters: &VoterSets,
        actions: &mut Vec<Action>,
    ) {
        if let HandoverStage::Dropping {
            dropped, deadline, ..
        } = &self.stage
            && (*dropped || now >= *deadline)
        {
            let release = Lease { term, sent: now };
            actions.push(Action::SendRelease {
                release,
                to: others.clone(),
            });
            self.stage = HandoverStage::Releasing {
                release,
                answered: BTreeSet::from([me]),
                deadline: now + RELEASE_TIMEOUT,
            };
        }
        if let HandoverStage::Releasing {
            release,
            answered,
            deadline,
        } = &mut self.stage
        {
            let quorum = voters
                .iter()
                .all(|set| set.intersection(answered).count() > set.len() / 2);
            let (has_answered, is_late) = (answered.contains(&self.to), now >= *deadline);
            if voters.iter().all(|set| set.contains(&self.to)) {
                if (quorum && has_answered) || is_late {
                    self.stage = HandoverStage::Transferring {
                        began: now,
                        retry_at: now,
                    };
                }
            } else if has_answered {
                self.stage = HandoverStage::MovingVote {
                    began: now,
                    retry_at: now,
                };
            } else if is_late {
                *deadline = now + RELEASE_TIMEOUT;
                actions.push(Action::SendRelease {
                    release: *release,
                    to: others.clone(),
                });
            }
        }
        if let HandoverStage::MovingVote { retry_at, .. } = &mut self.stage {
            if matches!(voters.as_slice(), [set] if set.contains(&self.to)) {
                self.stage = HandoverStage::Transferring {
                    began: now,
                    retry_at: now,
                };
            } else if now >= *retry_at {
                *retry_at = now + TRANSFER_INTERVAL;
                actions.push(match voters.as_slice() {
                    [set] => Action::ChangeVoters {
                        from: set.clone(),
                        to: BTreeSet::from([self.to]),
                    },
                    // The task that began the change may have given up, and the library does not
                    // resume it.
                    _ => Action::SettleMembership { forward: true },
                });
            }
        }
        if let HandoverStage::Transferring { began, retry_at } = &mut self.stage
            && now >= *retry_at
        {
            *retry_at = now + TRANSFER_INTERVAL;
            actions.push(Action::Transfer { to: self.to });
            if now > *began {
                // The target's write may have failed, and no lease brings its report any more.
                let ping = Lease { term: 0, sent: now };
                actions.push(Action::Ping {
                    ping,
                    to: others.clone(),
                });
            }
        }
    }

    pub fn next_deadline(&self) -> Instant {
        match &self.stage {
            HandoverStage::Dropping { deadline, .. }
            | HandoverStage::Releasing { deadline, .. } => *deadline,
            HandoverStage::MovingVote { retry_at, .. }
            | HandoverStage::Transferring { retry_at, .. } => *retry_at,
        }
    }
}
