//! The controller's outputs.

use super::CheckPurpose;
use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::direct::DirectProbe;
use crate::control::lease::Lease;
use crate::control::lineage::StaleReason;
use crate::control::survivor::{Round, SegmentQuery, VipBeacon};
use crate::model::check::Probe;
use crate::state::command::Command;
use std::collections::BTreeSet;

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Apply this `Lease` to the local grant, then send it. The replies come as events.
    SendLease {
        lease: Lease,
        to: BTreeSet<NodeId>,
    },
    /// Send a `Lease` of term 0, which every peer refuses. The replies come as events.
    Ping {
        ping: Lease,
        to: BTreeSet<NodeId>,
    },
    /// Send no entries, heartbeats or snapshots as leader of this term. `None` resumes sending.
    PauseReplication(Option<u64>),
    /// End the local grant, then send `Release` to the peers. The replies come as events.
    SendRelease {
        release: Lease,
        to: BTreeSet<NodeId>,
    },
    /// Acquire the VIPs, or extend their ownership.
    Hold {
        epoch: Epoch,
        /// The lease expires at this instant, unconditionally.
        until: Instant,
    },
    /// Release the VIPs now. [`super::Event::Dropped`] follows.
    Drop {
        /// For events and logs only.
        why: DropReason,
        /// A sequence number, so that the confirmation of an earlier drop cannot confirm this one.
        number: u64,
        sessions: SessionFate,
    },
    /// Reset the paused sessions, because another node owns the VIPs and cannot pass them on.
    ResetSessions,
    /// Store whether a gateway answers this machine, for the next start.
    RememberGateway(bool),
    /// Start an election with a pre-vote, because the leader is silent and it is this node's turn.
    Campaign,
    Transfer {
        to: NodeId,
    },
    /// Send gratuitous ARP again.
    Announce,
    /// Broadcast a beacon on the VIPs' segment, and with `to_peers` also send it to each member.
    SendBeacon {
        beacon: VipBeacon,
        to_peers: bool,
    },
    /// Send a beacon to one member over the peer port.
    SendBeaconTo {
        to: NodeId,
        beacon: VipBeacon,
    },
    /// Probe the VIPs' segment. [`super::Event::SegmentAnswered`] follows.
    QuerySegment {
        round: Round,
        query: SegmentQuery,
    },
    /// Ask whether any host answers on that segment. [`super::Event::Surveyed`] follows.
    Survey,
    /// Stop this node for good.
    Fence(StaleReason),
    Probe {
        server: ServerId,
        probe: Probe,
        purpose: CheckPurpose,
    },
    /// Test whether a server accepts forwarded packets. [`super::Event::DirectProbed`] follows.
    ProbeDirect {
        server: ServerId,
        probe: DirectProbe,
    },
    /// Propose a command to the Raft log.
    Propose(Command),
    /// Replace the voters in one membership change, if they are still `from`. Removed voters become
    /// learners.
    ChangeVoters {
        from: BTreeSet<NodeId>,
        /// The new voters, chosen from the current voters and learners.
        to: BTreeSet<NodeId>,
    },
    /// End a joint membership that a former leader left unfinished.
    SettleMembership {
        /// Complete the change if true, otherwise revert it.
        forward: bool,
    },
    /// The overlay has changed, so rebuild the view.
    Refresh,
}

/// What becomes of the TCP sessions when this node releases the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionFate {
    Reset,
    /// They wait until this node regains the VIP, or another owner passes them on.
    Pause,
    /// They [continue](crate::control::carry_over) through the next owner.
    Finish,
}

/// Why this node released the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropReason {
    /// No quorum renewed the lease in time.
    LeaseRanOut,
    /// This node is no longer the leader.
    NotLeader,
    /// The VIP is being handed over.
    Handover,
    /// This node is not eligible to own the VIP.
    NotEligible,
}
