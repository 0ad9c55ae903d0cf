//! Gives the last leader the first turn after a pause of the network or of its followers.
//!
//! Only that node can resume the paused sessions. A follower that misses a `Lease` therefore pings
//! the voters. If a quorum answers, the silence is the leader's, and the election begins on time.
//! Otherwise the silence says nothing about the leader, and the follower campaigns only once the leader
//! has had the time to reach it again. It still votes, so safety does not depend on this module.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::{Action, RaftRole};
use crate::control::lease::Lease;
use crate::routing::gate::PAUSE_MAX;
use std::collections::BTreeSet;
use std::time::Duration;

/// Two links can return this far apart, because a kernel repeats an ARP request once a second.
const RECONNECT: Duration = Duration::from_millis(1200);
/// A busy voter may take this long to answer a ping.
const REPLY_TIME: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub struct FirstTurn {
    /// When this node last heard its leader or a quorum.
    contact_at: Instant,
    /// The voters that have answered since then.
    answered: BTreeSet<NodeId>,
    next_ping: Instant,
    /// Only a new grant permits another turn, so a flapping link cannot prevent the election.
    turn: Option<Turn>,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    began: Instant,
    /// The length of the pause.
    isolated_for: Duration,
    /// The leader has been heard since the pause, and can own the VIP.
    has_eligible_leader: bool,
}

impl FirstTurn {
    /// Call this before the grant is recorded in `cx`.
    pub fn on_grant(&mut self, cx: &Context<'_>, now: Instant, to: NodeId) {
        if followed(cx, now).is_none_or(|(leader, _)| leader != to) {
            self.turn = None;
        } else if self.is_isolated(cx, now) {
            // This `Lease` may have waited in a buffer, so only a later one ends the turn.
            self.turn = Some(Turn {
                began: now,
                isolated_for: now - self.contact_at,
                has_eligible_leader: true,
            });
        } else {
            self.turn
                .take_if(|turn| now >= turn.began + cx.settings.lease_every);
        }
        self.on_contact(now);
    }

    pub fn on_ping_answered(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        from: NodeId,
        is_eligible: bool,
    ) {
        self.answered.insert(from);
        let is_quorum =
            cx.is_quorum(|node| node == cx.settings.me || self.answered.contains(&node));
        if is_quorum && self.turn.is_none() && self.is_isolated(cx, now) {
            self.turn = Some(Turn {
                began: now,
                isolated_for: now - self.contact_at,
                has_eligible_leader: false,
            });
        }
        if let Some(turn) = &mut self.turn
            && cx.raft.leader == Some(from)
        {
            turn.has_eligible_leader = is_eligible;
        }
        if is_quorum {
            self.on_contact(now);
        }
    }

    fn on_contact(&mut self, now: Instant) {
        self.contact_at = now;
        self.answered.clear();
    }

    pub fn ping(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        if self.next_ping(cx, now).is_some_and(|at| at <= now) {
            self.next_ping = now + cx.settings.lease_every;
            actions.push(Action::Ping {
                ping: Lease { term: 0, sent: now },
                to: cx.other_voters().collect(),
            });
        }
    }

    pub fn next_ping(&self, cx: &Context<'_>, now: Instant) -> Option<Instant> {
        let (_, granted_at) = followed(cx, now)?;
        Some(
            self.next_ping
                .max(granted_at + cx.settings.lease_overdue_after()),
        )
    }

    /// The time before which this node does not campaign. `None` unless it has been isolated.
    pub fn ends_at(&self, cx: &Context<'_>, now: Instant) -> Option<Instant> {
        let (_, granted_at) = followed(cx, now)?;
        let Some(turn) = self.turn else {
            // A pre-vote that waited in a buffer would race the leader's first `Lease`.
            return self
                .is_isolated(cx, now)
                .then(|| sessions_end_at(cx, granted_at));
        };
        // TCP's next retransmission is at most as far off as the pause was long.
        let mut end = turn.began + RECONNECT.min(turn.isolated_for) + cx.settings.lease_every;
        if turn.has_eligible_leader {
            // A paused leader first waits until its links are stable.
            end = end + cx.settings.failover_timeout;
        }
        Some(end)
    }

    /// Whether a `Lease` and two pings have had no reply. That is known by the expiry of the grant.
    fn is_isolated(&self, cx: &Context<'_>, now: Instant) -> bool {
        let limit = cx.settings.lease_overdue_after() + REPLY_TIME.max(cx.settings.lease_every * 2);
        now >= self.contact_at + limit.min(cx.settings.failover_timeout)
    }
}

/// The leader of this voter and the time of the last grant, while that leader may have paused sessions.
fn followed(cx: &Context<'_>, now: Instant) -> Option<(NodeId, Instant)> {
    let (leader, granted_at) = cx.leaders.heard()?;
    let follows = cx.raft.role == RaftRole::Follower && cx.raft.leader == Some(leader);
    let can_resume = cx.raft.votes_throughout(leader)
        && !cx.leaders.has_released(leader, cx.raft.term)
        && now < sessions_end_at(cx, granted_at);
    (follows && can_resume).then_some((leader, granted_at))
}

fn sessions_end_at(cx: &Context<'_>, granted_at: Instant) -> Instant {
    granted_at + cx.settings.lease + PAUSE_MAX
}
