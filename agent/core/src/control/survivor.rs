//! Serving without quorum (`on_quorum_loss = "serve"`).
//!
//! Lease grants cannot exclude a node that has no quorum, so the VIP's network segment does. Every
//! owner, with or without quorum, needs a permit from its `Arbiter`. See "Serving without quorum"
//! in `docs/dev/design.md`.

mod arbiter;
mod beacon;
mod faults;
mod paths;

pub(crate) use arbiter::IDLE_INTERVAL;
pub(crate) use arbiter::{Arbiter, Reaction};
pub use beacon::{BeaconKind, SegmentRole, VipBeacon};
pub use faults::SegmentFault;
pub use paths::{ARP_SUPPRESSION_REMEDY, PathFaults, PathTest};

use crate::base::time::Instant;
use std::net::IpAddr;
use std::time::Duration;

/// What a query finds out, besides whether the segment is live.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryTopic {
    /// Nothing else. The query ends at the first answer.
    Hosts,
    /// Whether another machine answers for a VIP.
    Vip,
    /// How frames travel to the VIP owner. See [`PathTest`].
    Paths,
}

/// A query of the VIPs' segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentQuery {
    /// All addresses of the other members.
    pub members: Vec<IpAddr>,
    /// Those of the leader, which owns the VIP during a query about [`QueryTopic::Paths`].
    pub leader: Vec<IpAddr>,
    /// Further hosts that may be on the segment.
    pub servers: Vec<IpAddr>,
    /// Whether a member's answer shows that the segment is live.
    pub members_count: bool,
    /// Whether a gateway must be asked even if another host answers.
    pub asks_gateway: bool,
    pub topic: QueryTopic,
    pub within: Duration,
    /// A beacon to send to the members through the gateway, in case their ports are isolated.
    pub relayed: Option<VipBeacon>,
}

/// The result of a [`SegmentQuery`]. The default stands for silence or an error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentAnswer {
    /// A host answered this node after the query began.
    pub is_live: bool,
    /// A gateway did.
    pub gateway_answered: bool,
    /// Another machine answered for a VIP, or announced one.
    pub vip_answered: bool,
    /// Each such answer had the MAC address of a member.
    pub has_member_mac: bool,
    /// Only for [`QueryTopic::Paths`].
    pub paths: Option<PathTest>,
}

/// Identifies the round to which an answer belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Round {
    pub sent: Instant,
    /// The role in the round's beacon, if it had one.
    pub announced: Option<SegmentRole>,
    /// Whether the beacon also goes through the gateway.
    pub is_relayed: bool,
    pub members_count: bool,
    pub asks_gateway: bool,
    /// `None` if the round needs no query.
    pub topic: Option<QueryTopic>,
}

/// The durations of the protocol, which all derive from the failover timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTiming {
    /// The interval between rounds. The lower limit keeps a node under the 15 ARP frames a second
    /// that switches commonly allow. The upper limit ends a split brain within 2 s.
    pub round: Duration,
    /// A node becomes a candidate when it has heard no owner for this long.
    pub silence: Duration,
    /// How long a node may answer after it sent a probe that a host answered.
    pub lease: Duration,
    /// How long a leader probes if it knows of no recent owner. It outlasts a survivor's lease.
    pub leader_wait: Duration,
    /// How long a candidate probes. It outlasts `beacon_validity`.
    pub survivor_wait: Duration,
    /// How long a leader may answer after the last beacon that made the candidates wait again.
    pub beacon_validity: Duration,
    /// How long after a candidate's beacon a peer's statement about the owner counts.
    pub reply_validity: Duration,
    /// A node that has heard no other for this long has clearly lost them, and not just one message.
    pub alone_after: Duration,
}

impl SegmentTiming {
    pub fn of(failover_timeout: Duration) -> Self {
        let round = failover_timeout.clamp(Duration::from_millis(250), Duration::from_millis(500));
        // Four units cover an election and the age of the last beacon. Each wait has one to spare.
        let unit = (failover_timeout.max(round) + round * 2) / 3;
        let survivor_wait = (unit * 5).max(round * 8);
        SegmentTiming {
            round,
            silence: round * 2,
            lease: unit * 4,
            leader_wait: unit * 5,
            survivor_wait,
            beacon_validity: survivor_wait - unit,
            reply_validity: failover_timeout,
            alone_after: failover_timeout.max(round * 3 / 2),
        }
    }

    /// The longest time between two good rounds of one wait. It tolerates a lost round.
    fn gap_max(self) -> Duration {
        (self.lease + self.round) / 2
    }
}

/// Whether `at` was less than `time` ago.
fn is_within(now: Instant, at: Option<Instant>, time: Duration) -> bool {
    at.is_some_and(|at| now < at + time)
}
